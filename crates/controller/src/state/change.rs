//! A change that waits to be committed, and the request that caused it.

use crate::protocol::effect::{Answer, Denial, Effect};
use crate::protocol::input::{Ask, Now, Ticket};
use crate::state::current::Live;
use crate::storage::outbox::Outbox;
use tidegate_domain::Intents;
use tidegate_store::record::{Event, EventKind, Rollout};

/// The caller of a command and their reason.
#[derive(Debug)]
pub(crate) struct Asker {
    /// Identifies the reply. `None` when a canary configuration is being promoted to all edges.
    pub(crate) ticket: Option<Ticket>,
    pub(crate) by: String,
    pub(crate) reason: String,
    /// The command as a noun phrase.
    pub(crate) asked: String,
}

impl Asker {
    pub(crate) fn grant(&self, answer: Answer, out: &mut Outbox) {
        out.extend(self.ticket.map(|ticket| Effect::Answer { ticket, answer: Ok(answer) }));
    }

    pub(crate) fn deny(&self, denial: Denial, out: &mut Outbox) {
        out.extend(self.ticket.map(|ticket| Effect::Answer { ticket, answer: Err(denial) }));
    }

    /// Rejects the command and records the rejection.
    pub(crate) fn refuse(&self, denial: Denial, out: &mut Outbox, now: Now) {
        let (asked, why) = (self.asked.clone(), denial.describe());
        out.note(now, &self.by, &self.reason, EventKind::Refused { asked, why });
        self.deny(denial, out);
    }
}

/// A queued command.
#[derive(Debug)]
pub(crate) struct Waiting {
    pub(crate) asker: Asker,
    pub(crate) ask: Ask,
}

/// The result of evaluating a command.
pub(crate) enum Asked {
    /// Nothing changes; reply immediately.
    Told(Answer),
    /// Persist the change, then reply.
    Changes(Box<Change>, Answer),
    /// Start a canary on one edge, then reply. The change would apply it to all edges.
    Tries(Box<(Passed, Change)>, Answer),
}

impl Asked {
    /// Stores `intents` and journals `events`, then gives `answer`.
    pub(crate) fn set_intents(intents: Intents, events: Vec<Event>, answer: Answer) -> Self {
        Self::Changes(Box::new(Change { intents: Some(intents), events, ..Change::default() }), answer)
    }
}

/// Changes that a command or an expiry adds to a cycle.
#[derive(Debug, Default)]
pub(crate) struct Change {
    pub(crate) turn: Option<Turn>,
    pub(crate) intents: Option<Intents>,
    /// The rollout row, if the configuration changes.
    pub(crate) rollout: Option<Rollout>,
    /// Events that are written and announced only together with the change.
    pub(crate) events: Vec<Event>,
    /// The caller waiting for a reply.
    pub(crate) asked: Option<(Asker, Answer)>,
}

/// A configuration change: the new fleet and all of its documents.
#[derive(Debug, Clone)]
pub(crate) struct Turn {
    pub(crate) live: Live,
    pub(crate) documents: Vec<(String, Vec<u8>)>,
}

/// A configuration that passed every check, and the override flags used.
#[derive(Debug, Clone)]
pub(crate) struct Passed {
    pub(crate) turn: Turn,
    pub(crate) row: Rollout,
    pub(crate) yes_remove: bool,
    pub(crate) accept_gap: bool,
}
