//! Schedules calls to agents: one at a time per agent, a new command immediately, and a repeated one after a pause.

use crate::wire::Order;
use std::collections::BTreeMap;
use std::time::Duration;
use tidegate_domain::{MemberId, Phase, Record};
use tokio::time::Instant;

/// Retry delay after a failed call.
const AGAIN: Duration = Duration::from_millis(100);

/// Polling interval for `member`. The more depends on its answer, the shorter it is.
pub(crate) fn pause(record: &Record, member: MemberId) -> Duration {
    Duration::from_millis(match record.phase {
        Phase::Fencing if record.heir.is_some() => 20,
        Phase::Fencing => 50,
        Phase::Promoting(_) | Phase::Blocked(_) => 250,
        Phase::Steady | Phase::Routing | Phase::Rebuilding if record.primary == Some(member) => 500,
        Phase::Steady | Phase::Routing | Phase::Rebuilding => 1000,
    })
}

struct Last {
    order: Order,
    at: Instant,
    pause: Duration,
    under_way: bool,
}

/// The last call to each member.
#[derive(Default)]
pub(crate) struct Turns(BTreeMap<MemberId, Last>);

impl Turns {
    /// Returns whether to send `order` to `member` now, and if so marks it as in flight.
    pub(crate) fn take(&mut self, member: MemberId, order: Order, pause: Duration, now: Instant) -> bool {
        let is_due = |last: &Last| !last.under_way && (last.order != order || last.at + last.pause <= now);
        let due = self.0.get(&member).is_none_or(is_due);
        if due {
            self.0.insert(member, Last { order, at: now, pause, under_way: true });
        }
        due
    }

    pub(crate) fn ended<T, E>(&mut self, member: MemberId, answer: &Result<T, E>) {
        if let Some(last) = self.0.get_mut(&member) {
            last.under_way = false;
            if answer.is_err() {
                last.pause = AGAIN;
            }
        }
    }

    /// Time until the next scheduled call.
    pub(crate) fn next(&self, now: Instant) -> Option<Duration> {
        let waiting = self.0.values().filter(|last| !last.under_way);
        waiting.filter_map(|last| (last.at + last.pause).checked_duration_since(now)).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_domain::Stamp;

    #[test]
    fn a_new_order_waits_for_no_pause() {
        let (mut turns, now, calm) = (Turns::default(), Instant::now(), Duration::from_secs(1));
        let (member, seal) = (MemberId(1), Order::Seal(Stamp::default()));
        assert!(turns.take(member, Order::Hear, calm, now));
        assert!(!turns.take(member, seal, calm, now), "one at a time");
        turns.ended(member, &Ok::<(), ()>(()));
        assert!(!turns.take(member, Order::Hear, calm, now));
        assert_eq!(turns.next(now), Some(calm));
        assert!(turns.take(member, seal, calm, now));
        turns.ended(member, &Err::<(), ()>(()));
        assert_eq!(turns.next(now), Some(AGAIN));
    }
}
