//! The controller's output: effects for the caller, and events that wait for the journal.

use crate::protocol::effect::Effect;
use crate::protocol::input::Now;
use crate::storage::journal::{Journal, event};
use tidegate_store::record::{Event, EventKind};

/// Collects effects in the order in which they must run.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    pub(crate) journal: Journal,
    /// Effects that the next call returns.
    effects: Vec<Effect>,
    /// The last number given to a write or a heartbeat.
    numbers: u64,
}

impl Outbox {
    pub(crate) fn push(&mut self, effect: Effect) {
        self.effects.push(effect);
    }

    pub(crate) fn extend(&mut self, effects: impl IntoIterator<Item = Effect>) {
        self.effects.extend(effects);
    }

    /// Removes and returns the effects collected so far.
    pub(crate) fn take(&mut self) -> Vec<Effect> {
        std::mem::take(&mut self.effects)
    }

    pub(crate) fn next_number(&mut self) -> u64 {
        self.numbers += 1;
        self.numbers
    }

    /// Queues an event for the journal and notifies subscribers.
    pub(crate) fn note(&mut self, now: Now, subject: &str, reason: &str, kind: EventKind) {
        let notification = self.journal.note(now, event(subject, reason, kind));
        self.effects.push(Effect::Notify(notification));
    }

    /// Like `note`, for an event that belongs to a decision.
    pub(crate) fn note_of(&mut self, now: Now, subject: &str, decision: Option<u64>, kind: EventKind) {
        let notification = self.journal.note(now, Event { decision, ..event(subject, "", kind) });
        self.effects.push(Effect::Notify(notification));
    }
}
