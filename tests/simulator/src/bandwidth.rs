//! Measures gossip bandwidth per member, in steady state and after a loss. Includes encryption overhead and 28 bytes of
//! IP and UDP headers, but not probes.

use crate::faults::{PlannedFault, SETTLE};
use crate::scenario::FaultKind;
use crate::units::{Nanos, SECOND};

/// Bytes of IPv4 and UDP headers per datagram.
pub(crate) const HEADERS: u64 = 28;
/// The measurement window after a loss.
const AFTER_LOSS: Nanos = 10 * SECOND;
/// Time after a fault that is excluded from the steady state.
const AFTER_FAULT: Nanos = 30 * SECOND;

/// Bytes per second.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ByteRate {
    /// Mean over all members.
    pub mean: u64,
    /// The busiest member.
    pub most: u64,
}

#[derive(Debug)]
pub(crate) struct BandwidthMeter {
    /// Start and end of every fault.
    faults: Vec<(Nanos, Nanos)>,
    /// Start of every fault that removes members.
    losses: Vec<Nanos>,
    /// Bytes by member, in the current second and in all steady seconds.
    second: Vec<u64>,
    steady: Vec<u64>,
    steady_seconds: u64,
    /// Bytes by loss and member, in the window after that loss.
    after: Vec<Vec<u64>>,
}

impl BandwidthMeter {
    pub(crate) fn new(members: usize, faults: &[PlannedFault]) -> Self {
        let loss = |f: &&PlannedFault| {
            matches!(f.fault.what, FaultKind::Down | FaultKind::Cut | FaultKind::Crash | FaultKind::Split)
        };
        let losses: Vec<Nanos> = faults.iter().filter(loss).map(|f| f.begins).collect();
        let zero = vec![0; members];
        Self {
            faults: faults.iter().map(|f| (f.begins, f.ends)).collect(),
            after: vec![zero.clone(); losses.len()],
            losses,
            second: zero.clone(),
            steady: zero,
            steady_seconds: 0,
        }
    }

    pub(crate) fn sent(&mut self, member: usize, bytes: usize) {
        self.second[member] += bytes as u64 + HEADERS;
    }

    /// Closes the second that ends at `now`.
    pub(crate) fn end_second(&mut self, now: Nanos) {
        let add = |sums: &mut Vec<u64>, bytes: &[u64]| sums.iter_mut().zip(bytes).for_each(|(sum, n)| *sum += n);
        for (at, sums) in self.losses.iter().zip(&mut self.after) {
            if now > *at && now <= at + AFTER_LOSS {
                add(sums, &self.second);
            }
        }
        let busy = |(from, to): &(Nanos, Nanos)| now + SECOND > *from && now <= to + AFTER_FAULT;
        if now > SETTLE && !self.faults.iter().any(busy) {
            add(&mut self.steady, &self.second);
            self.steady_seconds += 1;
        }
        self.second.fill(0);
    }

    /// The rate in undisturbed seconds, if there are any.
    pub(crate) fn steady(&self) -> Option<ByteRate> {
        byte_rate(&self.steady, self.steady_seconds)
    }

    /// The rate in the 10 s after the worst loss.
    pub(crate) fn after_loss(&self) -> Option<ByteRate> {
        self.after.iter().filter_map(|sums| byte_rate(sums, AFTER_LOSS / SECOND)).max_by_key(|p| p.most)
    }
}

fn byte_rate(sums: &[u64], seconds: u64) -> Option<ByteRate> {
    let most = sums.iter().max()?.checked_div(seconds)?;
    Some(ByteRate { mean: sums.iter().sum::<u64>() / seconds / sums.len() as u64, most })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_counted_by_member_and_second() {
        let mut bytes = BandwidthMeter::new(2, &[]);
        assert_eq!(bytes.steady(), None);
        bytes.sent(0, 72);
        bytes.end_second(SETTLE);
        for second in 1..=4 {
            bytes.sent(0, 72);
            bytes.sent(1, 172);
            bytes.end_second(SETTLE + second * SECOND);
        }
        assert_eq!(bytes.steady(), Some(ByteRate { mean: 150, most: 200 }), "the start does not count");
        assert_eq!(bytes.after_loss(), None);
    }

    #[test]
    fn a_loss_has_ten_seconds_and_is_not_steady() {
        let mut bytes = BandwidthMeter::new(1, &[]);
        (bytes.losses, bytes.after, bytes.faults) =
            (vec![40 * SECOND], vec![vec![0]], vec![(40 * SECOND, 50 * SECOND)]);
        for second in 1..=100 {
            bytes.sent(0, if (42..=45).contains(&second) { 972 } else { 72 });
            bytes.end_second(second * SECOND);
        }
        assert_eq!(bytes.after_loss(), Some(ByteRate { mean: 460, most: 460 }), "4 of 1,000 and 6 of 100: {bytes:?}");
        assert_eq!(bytes.steady(), Some(ByteRate { mean: 100, most: 100 }));
    }
}
