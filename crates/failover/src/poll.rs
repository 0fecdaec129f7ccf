//! Schedules calls to agents: one at a time per agent, a new command immediately, and a repeated one after a pause.

use crate::wire::AgentCommand;
use std::collections::BTreeMap;
use std::time::Duration;
use tidegate_domain::MemberId;
use tokio::time::Instant;

/// Retry delay after a failed call.
const RETRY_DELAY: Duration = Duration::from_millis(100);

struct LastCall {
    command: AgentCommand,
    at: Instant,
    pause: Duration,
    in_flight: bool,
}

/// The last call to each member.
#[derive(Default)]
pub(crate) struct PollSchedule(BTreeMap<MemberId, LastCall>);

impl PollSchedule {
    /// Returns whether to send `command` to `member` now, and if so marks it as in flight.
    pub(crate) fn take(&mut self, member: MemberId, command: AgentCommand, pause: Duration, now: Instant) -> bool {
        let is_due = |last: &LastCall| !last.in_flight && (last.command != command || last.at + last.pause <= now);
        let due = self.0.get(&member).is_none_or(is_due);
        if due {
            self.0.insert(member, LastCall { command, at: now, pause, in_flight: true });
        }
        due
    }

    pub(crate) fn ended<T, E>(&mut self, member: MemberId, answer: &Result<T, E>) {
        if let Some(last) = self.0.get_mut(&member) {
            last.in_flight = false;
            if answer.is_err() {
                last.pause = RETRY_DELAY;
            }
        }
    }

    /// Time until the next scheduled call.
    pub(crate) fn next(&self, now: Instant) -> Option<Duration> {
        let waiting = self.0.values().filter(|last| !last.in_flight);
        waiting.filter_map(|last| (last.at + last.pause).checked_duration_since(now)).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_domain::EpochStamp;

    #[test]
    fn new_command_is_sent_without_pause() {
        let (mut schedule, now, pause) = (PollSchedule::default(), Instant::now(), Duration::from_secs(1));
        let (member, seal) = (MemberId(1), AgentCommand::Seal(EpochStamp::default()));
        assert!(schedule.take(member, AgentCommand::Status, pause, now));
        assert!(!schedule.take(member, seal, pause, now), "one at a time");
        schedule.ended(member, &Ok::<(), ()>(()));
        assert!(!schedule.take(member, AgentCommand::Status, pause, now));
        assert_eq!(schedule.next(now), Some(pause));
        assert!(schedule.take(member, seal, pause, now));
        schedule.ended(member, &Err::<(), ()>(()));
        assert_eq!(schedule.next(now), Some(RETRY_DELAY));
    }
}
