//! A change that waits to be committed, and the request that caused it.

use crate::protocol::effect::{Answer, Denial, Effect};
use crate::protocol::input::{Ask, Now, Ticket};
use crate::state::current::Live;
use crate::storage::outbox::Outbox;
use tidegate_domain::Intents;
use tidegate_store::record::{Event, EventKind, Rollout};

/// Who asks, and why.
#[derive(Debug)]
pub(crate) struct Asker {
    /// For the answer; none: a configuration on its way from one edge to all.
    pub(crate) ticket: Option<Ticket>,
    pub(crate) by: String,
    pub(crate) reason: String,
    /// What is asked, as a noun.
    pub(crate) asked: String,
}

impl Asker {
    pub(crate) fn grant(&self, answer: Answer, out: &mut Outbox) {
        out.extend(self.ticket.map(|ticket| Effect::Answer { ticket, answer: Ok(answer) }));
    }

    pub(crate) fn deny(&self, denial: Denial, out: &mut Outbox) {
        out.extend(self.ticket.map(|ticket| Effect::Answer { ticket, answer: Err(denial) }));
    }

    /// Denies, and puts it on record.
    pub(crate) fn refuse(&self, denial: Denial, out: &mut Outbox, now: Now) {
        let (asked, why) = (self.asked.clone(), denial.describe());
        out.note(now, &self.by, &self.reason, EventKind::Refused { asked, why });
        self.deny(denial, out);
    }
}

/// A question in line.
#[derive(Debug)]
pub(crate) struct Waiting {
    pub(crate) asker: Asker,
    pub(crate) ask: Ask,
}

/// What a question comes to.
pub(crate) enum Asked {
    /// Nothing changes.
    Told(Answer),
    /// This is to be written, then answered so.
    Changes(Box<Change>, Answer),
    /// One edge is to have this, then it is answered so. The change is what would make it everybody's.
    Tries(Box<(Passed, Change)>, Answer),
}

impl Asked {
    /// Stores `intents` and journals `events`, then gives `answer`.
    pub(crate) fn set_intents(intents: Intents, events: Vec<Event>, answer: Answer) -> Self {
        Self::Changes(Box::new(Change { intents: Some(intents), events, ..Change::default() }), answer)
    }
}

/// What people or time add to a cycle.
#[derive(Debug, Default)]
pub(crate) struct Change {
    pub(crate) turn: Option<Turn>,
    pub(crate) intents: Option<Intents>,
    /// The configuration's row, where it turns.
    pub(crate) rollout: Option<Rollout>,
    /// Written and told only with the change itself.
    pub(crate) events: Vec<Event>,
    /// Who waits for the answer.
    pub(crate) asked: Option<(Asker, Answer)>,
}

/// A new fleet and its documents, whole.
#[derive(Debug, Clone)]
pub(crate) struct Turn {
    pub(crate) live: Live,
    pub(crate) documents: Vec<(String, Vec<u8>)>,
}

/// A configuration that passed every check, and with what leave.
#[derive(Debug, Clone)]
pub(crate) struct Passed {
    pub(crate) turn: Turn,
    pub(crate) row: Rollout,
    pub(crate) yes_remove: bool,
    pub(crate) accept_gap: bool,
}
