//! The canary rollout's state transition table, with a message for each transition. `rollouts` produces the events.

use tidegate_domain::RolloutStage::{self, CanaryRunning, CanarySent, Complete, RolledBack};

/// An event in a canary rollout.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum CanaryEvent {
    /// The edge acknowledged the whole configuration.
    Acked,
    /// The configuration cannot be translated to xDS.
    Untranslatable,
    /// The edge rejected part of it.
    Refused,
    /// The edge has not answered in time.
    Silent,
    /// The edge is no longer connected.
    Left,
    /// More of the edge's requests fail, or far fewer succeed.
    Worse,
    /// The edge's requests were no worse than before for one settle time.
    Healthy,
    /// Another plan had to be published.
    Overtaken,
    /// An operator withdrew it.
    Withdrawn,
    /// Its promotion to all edges was rejected or could not be recorded.
    Declined,
    /// The server that started it is no longer the leader.
    Orphaned,
}
impl CanaryEvent {
    pub const ALL: [Self; 11] = [
        Self::Acked,
        Self::Untranslatable,
        Self::Refused,
        Self::Silent,
        Self::Left,
        Self::Worse,
        Self::Healthy,
        Self::Overtaken,
        Self::Withdrawn,
        Self::Declined,
        Self::Orphaned,
    ];
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CanaryTransition {
    pub from: RolloutStage,
    pub event: CanaryEvent,
    pub to: RolloutStage,
    pub message: &'static str,
}

const fn step(from: RolloutStage, event: CanaryEvent, to: RolloutStage, message: &'static str) -> CanaryTransition {
    CanaryTransition { from, event, to, message }
}

const REFUSED: &str = "the edge refused it";
const LEFT: &str = "the edge went away";
const OVERTAKEN: &str = "another plan had to be published to all edges meanwhile";
const WITHDRAWN: &str = "it was taken back on request";
const ORPHANED: &str = "the server that started it stopped, or is no longer the leader";

/// All transitions. Any other event is ignored.
pub const TRANSITIONS: [CanaryTransition; 16] = [
    step(CanarySent, CanaryEvent::Acked, CanaryRunning, "the canary is running on the edge"),
    step(CanarySent, CanaryEvent::Untranslatable, RolledBack, "it cannot be translated for the edge"),
    step(CanarySent, CanaryEvent::Refused, RolledBack, REFUSED),
    step(CanarySent, CanaryEvent::Silent, RolledBack, "the edge did not take it in time"),
    step(CanarySent, CanaryEvent::Left, RolledBack, LEFT),
    step(CanarySent, CanaryEvent::Overtaken, RolledBack, OVERTAKEN),
    step(CanarySent, CanaryEvent::Withdrawn, RolledBack, WITHDRAWN),
    step(CanarySent, CanaryEvent::Orphaned, RolledBack, ORPHANED),
    // An edge may reject a configuration after acknowledging it.
    step(CanaryRunning, CanaryEvent::Refused, RolledBack, REFUSED),
    step(CanaryRunning, CanaryEvent::Left, RolledBack, LEFT),
    step(CanaryRunning, CanaryEvent::Worse, RolledBack, "the edge's requests got worse"),
    step(CanaryRunning, CanaryEvent::Overtaken, RolledBack, OVERTAKEN),
    step(CanaryRunning, CanaryEvent::Withdrawn, RolledBack, WITHDRAWN),
    step(CanaryRunning, CanaryEvent::Orphaned, RolledBack, ORPHANED),
    step(CanaryRunning, CanaryEvent::Declined, RolledBack, "it was refused on its way to all edges"),
    step(CanaryRunning, CanaryEvent::Healthy, Complete, "the canary was healthy, and all edges take it"),
];

/// Returns the transition for `event`, if there is one.
#[must_use]
pub fn next(from: RolloutStage, event: CanaryEvent) -> Option<CanaryTransition> {
    TRANSITIONS.into_iter().find(|s| (s.from, s.event) == (from, event))
}

/// The event behind a rollout's stored reason. The reason begins with the transition's message, and may add details.
#[must_use]
pub fn event_of(why: &str) -> Option<CanaryEvent> {
    TRANSITIONS.into_iter().find(|s| why.starts_with(s.message)).map(|s| s.event)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Compares the table with its readable snapshot. Update the snapshot only deliberately.
    #[test]
    fn transition_table_matches_snapshot() {
        let drawn: String = TRANSITIONS
            .iter()
            .map(|s| {
                format!("{:<8} {:<10} {:<12} {}\n", s.from.as_str(), format!("{:?}", s.event), s.to.as_str(), s.message)
            })
            .collect();
        assert_eq!(drawn, include_str!("stages.txt"), "found:\n{drawn}");
    }

    #[test]
    fn transitions_are_unique_and_never_leave_a_terminal_stage() {
        for from in RolloutStage::ALL {
            for event in CanaryEvent::ALL {
                let rows: Vec<&CanaryTransition> =
                    TRANSITIONS.iter().filter(|s| (s.from, s.event) == (from, event)).collect();
                assert!(rows.len() <= 1, "{from:?} {event:?} has two transitions");
                assert_eq!(next(from, event).as_ref(), rows.first().copied());
                assert!(rows.iter().all(|s| s.to > from), "{from:?} {event:?} does not advance");
                assert!(from.is_canary() || rows.is_empty(), "{from:?} is terminal");
            }
            let ways_back = TRANSITIONS.iter().filter(|s| s.from == from && s.to == RolledBack).count();
            assert_eq!(from.is_canary(), ways_back > 0, "{from:?} must have a rollback");
        }
        // Only a healthy canary is promoted.
        let taken: Vec<_> = TRANSITIONS.iter().filter(|s| s.to == Complete).map(|s| (s.from, s.event)).collect();
        assert_eq!(taken, [(CanaryRunning, CanaryEvent::Healthy)]);
    }
}
