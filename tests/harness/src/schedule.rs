//! Deterministic request schedule: the class, method and send time of the n-th request. Uses no clock or randomness.

use serde::{Deserialize, Serialize};

/// A class and its share of the load.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClassShare {
    /// Value of the class header.
    pub class: String,
    #[serde(rename = "part")]
    pub weight: u64,
    /// This proxy answers the class with 451. Such requests are still sent, and counted separately.
    pub refused: bool,
}

/// A scheduled request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ScheduledRequest {
    pub number: u64,
    /// Nanoseconds since the current rate took effect.
    pub after_ns: u64,
    /// Index of the class.
    pub class: usize,
    /// POST rather than GET.
    pub post: bool,
    /// Requests the slow path.
    pub slow: bool,
}

/// One proxy's request sequence. Classes are interleaved by smooth weighted round robin.
#[derive(Debug, Clone)]
pub(crate) struct Schedule {
    parts: Vec<ClassShare>,
    credit: Vec<i64>,
    /// Requests taken so far, by class.
    seen: Vec<u64>,
    number: u64,
    /// Requests taken or skipped since the current rate took effect.
    at_this_rate: u64,
    rate: u64,
}

impl Schedule {
    /// `rate` in requests per second, at least 1.
    pub(crate) fn new(parts: Vec<ClassShare>, rate: u64) -> Self {
        let n = parts.len();
        Self { parts, credit: vec![0; n], seen: vec![0; n], number: 0, at_this_rate: 0, rate: rate.max(1) }
    }
    /// Changes the rate from the next request on, and restarts the time origin.
    pub(crate) fn set_rate(&mut self, rate: u64) {
        self.rate = rate.max(1);
        self.at_this_rate = 0;
    }
    pub(crate) fn class(&self, due: &ScheduledRequest) -> &ClassShare {
        &self.parts[due.class]
    }
    /// Due time of the next request, in nanoseconds since the current rate took effect.
    pub(crate) fn next_after_ns(&self) -> u64 {
        self.at_this_rate * 1_000_000_000 / self.rate
    }
    /// Skips all requests due before `after_ns` and returns how many.
    pub(crate) fn skip_to(&mut self, after_ns: u64) -> u64 {
        let due = after_ns * self.rate / 1_000_000_000;
        let left_out = due.saturating_sub(self.at_this_rate);
        self.at_this_rate = self.at_this_rate.max(due);
        left_out
    }
    pub(crate) fn take(&mut self) -> ScheduledRequest {
        let total: i64 = self.parts.iter().map(|p| i64::try_from(p.weight).unwrap_or(0)).sum();
        let mut best = 0;
        for (i, share) in self.parts.iter().enumerate() {
            self.credit[i] += i64::try_from(share.weight).unwrap_or(0);
            if self.credit[i] > self.credit[best] {
                best = i;
            }
        }
        self.credit[best] -= total;
        // Count per class, so that the method pattern cannot align with the class pattern.
        let k = self.seen[best];
        self.seen[best] += 1;
        let due = ScheduledRequest {
            number: self.number,
            after_ns: self.next_after_ns(),
            class: best,
            post: k % 5 == 3,
            slow: k % 20 == 7,
        };
        self.number += 1;
        self.at_this_rate += 1;
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parts() -> Vec<ClassShare> {
        let weight = |class: &str, weight| ClassShare { class: class.into(), weight, refused: false };
        vec![weight("eu", 45), weight("us", 20), weight("apac", 15), weight("open", 20)]
    }

    #[test]
    fn arrivals_are_fixed_and_shares_exact() {
        let mut schedule = Schedule::new(parts(), 200);
        let all: Vec<ScheduledRequest> = (0..2000).map(|_| schedule.take()).collect();
        for (n, due) in all.iter().enumerate() {
            assert_eq!(due.after_ns, n as u64 * 5_000_000, "request {n}");
        }
        for (class, expected) in [900, 400, 300, 400].into_iter().enumerate() {
            assert_eq!(all.iter().filter(|d| d.class == class).count(), expected);
            let posts = all.iter().filter(|d| d.class == class && d.post).count();
            assert_eq!(posts, expected / 5);
            let slow = all.iter().filter(|d| d.class == class && d.slow).count();
            assert_eq!(slow, expected / 20);
        }
        assert!(all.iter().all(|d| !(d.post && d.slow)), "slow requests are GETs");
    }
    #[test]
    fn stall_skips_due_requests_and_keeps_the_schedule() {
        let mut schedule = Schedule::new(parts(), 200);
        for _ in 0..10 {
            schedule.take();
        }
        assert_eq!(schedule.skip_to(2_050_000_000), 400);
        assert_eq!(schedule.take().after_ns, 2_050_000_000);
        assert_eq!(schedule.skip_to(1_000), 0, "never skips backwards");
    }
    #[test]
    fn new_rate_restarts_at_zero() {
        let mut schedule = Schedule::new(parts(), 200);
        schedule.take();
        schedule.set_rate(400);
        assert_eq!((schedule.take().after_ns, schedule.take().after_ns), (0, 2_500_000));
    }
}
