//! What the shell must do. Effects of one input are run in order.

use crate::protocol::input::Ticket;
use std::sync::Arc;
use tidegate_domain::{Fleet, Millis, Mono, Plan, Wall};
use tidegate_store::record::{BlobHash, Driver};

/// One thing to do.
#[derive(Debug)]
pub enum Effect {
    /// Write in one transaction, then answer with `Input::Stored`. At most one is under way.
    Persist {
        /// Names it.
        number: u64,
        /// Revision of [`crate::keys::END`] that must still hold, else nothing is written; 0: the key must not be there.
        end_revision: u64,
        /// Written together.
        puts: Vec<(String, Vec<u8>)>,
        /// Blobs to write first; content-addressed, so that a left-over one does no harm.
        blobs: Vec<(BlobHash, Vec<u8>)>,
        /// Safety moves may use the reserve of a full disk.
        safety: bool,
        /// The term that must still stand, where several servers share the store.
        term: Option<u64>,
    },
    /// Read [`crate::keys::END`] and the revision that wrote it, then answer with `Input::Head`: a write got no clear
    /// answer, and nothing goes on before it is known whether it was kept.
    ReadHead {
        /// `Persist::number` of that write.
        number: u64,
    },
    /// Translate and publish to all subscribers. Ends a trial.
    Publish {
        /// Whose indexes the plan uses.
        fleet: Arc<Fleet>,
        /// The committed plan.
        plan: Arc<Plan>,
        /// Its generation: the tag of the snapshot.
        generation: u64,
        /// The decision it comes from.
        decision: u64,
    },
    /// Serve one edge another plan than all others, until the next [`Self::Publish`]. None: nobody any more.
    Try(Option<Trial>),
    /// Hand the target lists of a new revision to the probers.
    Targets(Arc<Fleet>),
    /// Tell followers of events; already in the journal, or about to be.
    Tell(Told),
    /// All edges hold the plan of a decision: for the metrics.
    Acked {
        /// Which.
        decision: u64,
        /// After the cycle that made it.
        after: Millis,
    },
    /// Something that lived is found down or gray: for the metrics.
    Detected(Detected),
    /// Answer a person.
    Answer {
        /// Whose question.
        ticket: Ticket,
        /// The answer.
        answer: Result<Answer, Denial>,
    },
    /// Take over from a driver that has fallen silent, or yields: one transaction that writes the end of the journal anew. Answer with
    /// `Input::Led`.
    Lead {
        /// What must still hold, and the term above which the next one is.
        seen: Claim,
        /// For the new row.
        me: Identity,
    },
    /// Write the driver's row if its term still stands, and answer with `Input::Beaten`.
    Beat {
        /// Names the question.
        number: u64,
        /// The row.
        row: Driver,
    },
    /// This server has lost its term and follows: read the driver's row and what stands, as at a start, and answer with
    /// `Input::Driver` and `Input::Followed`.
    Follow,
    /// Another server has taken the store that this one had alone: stop deciding.
    Stop {
        /// In words.
        why: String,
    },
}

/// What a server is called, and where people ask it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Identity {
    /// Its name, unique among the servers of a store.
    pub name: String,
    /// Its operator API: `http://10.0.0.1:8400`.
    pub api: String,
}

/// On what a wish to take over is built.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Claim {
    /// The revision that must still be the one of the driver's row; 0: there must be none; none: whatever it is, for the driver yields.
    pub row: Option<u64>,
    /// The highest term that was ever seen: a store that was emptied has forgotten it, and who had it may still write.
    pub above: u64,
}

/// How long a finding took.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Detected {
    /// `provider`, `region`, `endpoint`; a service in a region: `place`; a region that one side does not reach: `path`.
    pub kind: &'static str,
    /// `down` or `gray`.
    pub found: &'static str,
    /// `probers` or `edges`.
    pub by: &'static str,
    /// Since vantages of two providers, two vantages near the clients of a path, or two edges have agreed on it. Who could not
    /// vote then does not count.
    pub after: Millis,
}

/// What one edge tries.
#[derive(Debug, Clone)]
pub struct Trial {
    /// The rollout.
    pub id: u64,
    /// The edge's name.
    pub edge: String,
    /// Its client group.
    pub group: String,
    /// Whose indexes the plan uses.
    pub fleet: Arc<Fleet>,
    /// The plan.
    pub plan: Arc<Plan>,
}

impl Trial {
    /// Names what the edge is served, beside what the groups are, which are called by their names.
    #[must_use]
    pub fn variant(&self) -> String {
        format!("{}/rollout-{}", self.group, self.id)
    }
}

/// An event for followers and the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Told {
    /// Journal sequence: where it stands, or will stand if the write under way is kept; 0 if it stands nowhere.
    pub sequence: u64,
    /// When.
    pub at: Wall,
    /// When, for measurements on this machine.
    pub mono: Mono,
    /// Its decision.
    pub decision: Option<u64>,
    /// `verdict`, `decision`, `acked`, ...
    pub kind: &'static str,
    /// What it is about.
    pub about: String,
    /// Who.
    pub by: Option<String>,
    /// In a sentence.
    pub text: String,
}

/// A granted request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Answer {
    /// Id of a drain or of a rollout; 0 otherwise.
    pub id: u64,
    /// What happens, in sentences.
    pub sentences: Vec<String>,
    /// Shares now and at the end, where the request moves traffic.
    pub plans: Option<(Arc<Plan>, Arc<Plan>)>,
    /// Whether anything changed.
    pub changed: bool,
}

impl Answer {
    pub(crate) fn applied(id: u64, sentences: Vec<String>) -> Self {
        Self { id, sentences, plans: None, changed: true }
    }

    pub(crate) fn unchanged(sentences: Vec<String>) -> Self {
        Self { id: 0, sentences, plans: None, changed: false }
    }
}

/// Why a request was refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DenialKind {
    /// Nothing of that name.
    NotFound,
    /// The request makes no sense as it is.
    BadRequest,
    /// A safety rule would break.
    Unsafe,
    /// A wider drain stands over what is to be restored.
    Covered,
    /// Too many stand already.
    TooMany,
    /// The plan that it leads to did not pass the independent check.
    Checker,
    /// A reload would drop a class or too many endpoints.
    Removes,
    /// Another configuration was taken since this one was compared.
    Raced,
    /// Another configuration is being tried.
    OnTrial,
    /// No edge can try a configuration.
    NobodyTries,
    /// A loss would have no authorised plan.
    Gap,
    /// The store is full.
    Full,
    /// The store did not answer.
    Unavailable,
    /// Not loaded yet.
    NotReady,
    /// This server follows: another one decides.
    Follows,
}

/// A refused request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Denial {
    /// Of what kind.
    pub kind: DenialKind,
    /// Why.
    pub why: String,
    /// What would lift it.
    pub lift: String,
    /// Single faults.
    pub details: Vec<String>,
    /// The operator API of the server that can say yes.
    pub elsewhere: Option<String>,
}

impl Denial {
    pub(crate) fn new(kind: DenialKind, why: impl Into<String>, lift: impl Into<String>) -> Self {
        Self { kind, why: why.into(), lift: lift.into(), details: Vec::new(), elsewhere: None }
    }

    /// The reason, details and remedy in one line.
    pub(crate) fn describe(&self) -> String {
        let details = if self.details.is_empty() { String::new() } else { format!(": {}", self.details.join("; ")) };
        let lift = if self.lift.is_empty() { String::new() } else { format!(" ({})", self.lift) };
        format!("{}{details}{lift}", self.why)
    }
}
