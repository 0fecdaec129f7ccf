//! A change that waits to be committed, and the request that caused it.

use crate::protocol::effect::{CommandReply, Denial, Effect};
use crate::protocol::input::{Now, OperatorCommand, Ticket};
use crate::state::current::ActiveConfig;
use crate::state::intents::REASON_MAX;
use crate::state::subject;
use crate::storage::drill_end::EndedDrill;
use crate::storage::journal::{clip, event};
use crate::storage::outbox::Outbox;
use std::collections::VecDeque;
use std::sync::Arc;
use tidegate_cells::{Approval, Author, CellState, HeadChange};
use tidegate_domain::Intents;
use tidegate_store::record::{Event, EventKind, Rollout};

/// The caller of a command and their reason.
#[derive(Debug)]
pub(crate) struct Requester {
    /// Identifies the reply. `None` when a canary configuration is being promoted to all edges.
    pub(crate) ticket: Option<Ticket>,
    pub(crate) by: String,
    pub(crate) reason: String,
    /// The command as a noun phrase.
    pub(crate) description: String,
}

impl Requester {
    /// A journal event that this caller caused.
    pub(crate) fn event(&self, kind: EventKind) -> Event {
        event(&self.by, &self.reason, kind)
    }

    pub(crate) fn author(&self) -> Author {
        Author { by: subject::short(&self.by), reason: clip(&self.reason, REASON_MAX) }
    }

    pub(crate) fn grant(&self, answer: CommandReply, out: &mut Outbox) {
        out.extend(self.ticket.map(|ticket| Effect::Reply { ticket, answer: Ok(answer) }));
    }

    pub(crate) fn deny(&self, denial: Denial, out: &mut Outbox) {
        out.extend(self.ticket.map(|ticket| Effect::Reply { ticket, answer: Err(denial) }));
    }

    /// Rejects the command and records the rejection.
    pub(crate) fn refuse(&self, denial: Denial, out: &mut Outbox, now: Now) {
        let why = denial.describe();
        out.note(now, &self.by, &self.reason, EventKind::Refused { request: self.description.clone(), why });
        self.deny(denial, out);
    }
}

/// Commands that wait for their turn, oldest first.
pub(crate) type CommandQueue = VecDeque<(Requester, OperatorCommand)>;

/// The result of evaluating a command.
pub(crate) enum CommandAction {
    /// Nothing changes; reply immediately.
    Reply(CommandReply),
    /// Persist the change, then reply.
    Persist(Box<StateChange>, CommandReply),
    /// Start a canary on one edge, then reply. The `StateChange` is what applying the configuration to all edges
    /// would change.
    Canary(Box<(ValidatedConfig, StateChange)>, CommandReply),
    /// Commit the change in the global store, and reply once this cell has adopted it.
    Propose(Box<ProposedChange>, CommandReply),
}

/// A change of the head, which is the record in the global store that all cells follow.
pub(crate) struct ProposedChange {
    pub(crate) change: HeadChange,
    /// The new configuration, if the change brings one.
    pub(crate) config: Option<ValidatedConfig>,
}

impl CommandAction {
    /// Replies that nothing was changed.
    pub(crate) fn unchanged(message: impl Into<String>) -> Self {
        Self::Reply(CommandReply::unchanged(vec![message.into()]))
    }

    /// Commits `change` in the global store, then replies with `answer`.
    pub(crate) fn propose(change: HeadChange, config: Option<ValidatedConfig>, answer: CommandReply) -> Self {
        Self::Propose(Box::new(ProposedChange { change, config }), answer)
    }

    /// Stores `intents` and journals `events`, then replies with `answer`.
    pub(crate) fn set_intents(intents: Intents, events: Vec<Event>, answer: CommandReply) -> Self {
        Self::Persist(Box::new(StateChange { intents: Some(intents), events, ..StateChange::default() }), answer)
    }
}

/// Changes that a command or an expiry adds to a cycle.
#[derive(Debug, Default)]
pub(crate) struct StateChange {
    pub(crate) config_change: Option<ConfigSwitch>,
    pub(crate) intents: Option<Intents>,
    /// The drill that `intents` no longer has.
    pub(crate) ended_drill: Option<EndedDrill>,
    pub(crate) cell: Option<Arc<CellState>>,
    /// The rollout row, if the configuration changes.
    pub(crate) rollout: Option<Rollout>,
    /// Events that are written and announced only together with the change.
    pub(crate) events: Vec<Event>,
    pub(crate) reply: Option<(Requester, CommandReply)>,
    /// Whether the change narrows residency. It may then use the reserve of a full store.
    pub(crate) is_narrowing: bool,
}

/// A configuration change: the new fleet and all of its documents.
#[derive(Debug, Clone)]
pub(crate) struct ConfigSwitch {
    pub(crate) live: ActiveConfig,
    pub(crate) documents: Vec<(String, Vec<u8>)>,
}

/// A configuration that passed every check, and the override flags used.
#[derive(Debug, Clone)]
pub(crate) struct ValidatedConfig {
    pub(crate) config_change: ConfigSwitch,
    pub(crate) row: Rollout,
    pub(crate) yes_remove: bool,
    pub(crate) accept_gap: bool,
    /// The changes that let data go somewhere new.
    pub(crate) widenings: Vec<String>,
    pub(crate) accept_refusals: bool,
    pub(crate) is_narrowing: bool,
    pub(crate) approval: Option<Approval>,
}
