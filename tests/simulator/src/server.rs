//! A server in virtual time: the shipped controller, and what it does on threads of its own where others share its store.
//!
//! Owns that work, each piece as the function that ships, and what stands around it. Refuses to decide, and to know when the store
//! answers.

use crate::shelf::VERSION;
use crate::steps::{Answer, Question};
use crate::subscribers::Offer;
use crate::units::Nanos;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tidegate_controller::persist::{self, Heads, Stands};
use tidegate_controller::{Candidate, Claim, Controller, Effect, Head, Identity, Input, Now, ReportIn};
use tidegate_store::Store;
use tidegate_store::record::{BlobHash, Driver};
use tidegate_xds::server::Behind;
use tidegate_xds::server::{Elsewhere, Vouched};

pub(crate) struct Server {
    pub(crate) controller: Controller,
    pub(crate) shell: Shell,
}

impl Server {
    /// Each asks the member of the store first that stands beside it.
    pub(crate) fn numbered(number: usize) -> Self {
        let shell = Shell { member: number, ..Shell::default() };
        Self { controller: Controller::new(), shell }
    }

    /// Hands one input over and steps.
    pub(crate) fn feed(&mut self, input: Input, now: Now) -> Vec<Effect> {
        let mut effects = self.controller.handle(input, now);
        effects.extend(self.controller.step(now));
        effects
    }
}

/// What a server does on a thread of its own.
#[derive(Debug)]
pub(crate) enum Work {
    /// Reads everything at its start.
    Load,
    /// Sees what others wrote; `anew`: even if it drives, for it may have lost its term just now.
    Look { anew: bool },
    /// Writes what the loop has decided.
    Write {
        number: u64,
        end_revision: u64,
        puts: Vec<(String, Vec<u8>)>,
        blobs: Vec<(BlobHash, Vec<u8>)>,
        safety: bool,
        term: Option<u64>,
    },
    /// Reads the end of the journal after a write without an answer.
    Head { number: u64 },
    /// Reads which generation stands, for the streams of edges up to this number.
    Vouch { streams: u64 },
    /// Takes over.
    Lead { seen: Claim, me: Identity },
    /// Gives its sign of life.
    Beat { number: u64, row: Driver },
}

impl Work {
    /// Under which term it writes; none: it only reads, or takes one.
    pub(crate) fn term(&self) -> Option<u64> {
        match self {
            Self::Write { term, .. } => *term,
            Self::Beat { row, .. } => Some(row.term),
            Self::Load | Self::Look { .. } | Self::Head { .. } | Self::Lead { .. } | Self::Vouch { .. } => None,
        }
    }

    /// Does it, as far as the store answers: what the loop is told of it, or why it was for nothing.
    pub(crate) fn run(
        &self,
        store: &dyn Store,
        candidate: &Candidate,
        (heads, drives): (&mut Heads, bool),
    ) -> Result<Vec<Input>, String> {
        let read = || persist::load(store, candidate.clone(), VERSION);
        let follow = |names: &Stands| persist::load_of(store, names, candidate.clone(), VERSION);
        let done = match self {
            Self::Load => Input::Loaded(Box::new(read().map_err(|e| e.to_string())?)),
            Self::Look { anew } => return heads.news(store, || *anew || !drives, follow).map_err(|e| e.to_string()),
            Self::Write { number, end_revision, puts, blobs, safety, term } => {
                let answer = persist::write(store, *end_revision, puts.clone(), blobs, *safety, *term);
                Input::Stored { number: *number, answer }
            }
            Self::Head { number } => {
                Input::Head { number: *number, head: persist::head(store).unwrap_or(Head::Unreadable) }
            }
            // The loop is told nothing of it.
            Self::Vouch { .. } => return Ok(Vec::new()),
            Self::Lead { seen, me } => Input::Led(persist::take_over(store, *seen, me, read)),
            Self::Beat { number, row } => Input::Beaten { number: *number, answer: persist::beat(store, row) },
        };
        Ok(vec![done])
    }
}

/// Work that waits for the store.
#[derive(Debug)]
pub(crate) struct Call {
    pub(crate) work: Work,
    pub(crate) answers: Vec<Answer>,
    /// Blobs that the process had read when this began.
    pub(crate) known: Arc<BTreeSet<BlobHash>>,
    /// The question that is open, and since when.
    pub(crate) open: Option<(Question, Nanos)>,
}

/// How a server's own way to the store is shut.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Shut {
    /// Nothing gets there.
    Both,
    /// What it asks for is done, and no answer comes.
    Back,
}

/// What stands around the controller of one of several servers, as `xds-server` has it.
#[derive(Debug, Default)]
pub(crate) struct Shell {
    /// It has read what stands: it takes subscribers.
    pub(crate) loaded: bool,
    /// Reports that came before: they wait in line for the loop.
    pub(crate) early: Vec<ReportIn>,
    pub(crate) heads: Heads,
    pub(crate) calls: BTreeMap<u64, Call>,
    /// Blobs that this process has read or written: it keeps them.
    pub(crate) known: Arc<BTreeSet<BlobHash>>,
    /// Numbers calls over all lives.
    pub(crate) numbers: u64,
    /// A look is under way.
    pub(crate) looks: bool,
    /// Counts them: a regular one that is no longer due is left out.
    pub(crate) looked: u64,
    /// There was word of a change while it looked.
    pub(crate) told: bool,
    /// The next look counts everything as news.
    pub(crate) anew: bool,
    /// The last look got no answer.
    pub(crate) away: bool,
    /// The member of the store that is asked, and whether a connection stands to it.
    pub(crate) member: usize,
    pub(crate) connected: bool,
    /// Raised after a write without an answer: what carries a lower one can then no longer happen.
    pub(crate) fence: u64,
    pub(crate) shut: Option<Shut>,
    /// What its subscribers get.
    pub(crate) published: Option<Offer>,
    /// Whether others serve something newer, and what of that its subscribers are to know.
    pub(crate) behind: Behind,
    pub(crate) elsewhere: Elsewhere,
    /// Counts the streams of edges; what is known of those that came with another plan, and whether one waits for more.
    pub(crate) streams: u64,
    pub(crate) vouched: Vouched,
    pub(crate) doubted: bool,
}

impl Shell {
    /// Others serve something newer than this one's subscribers would be told.
    pub(crate) fn is_behind(&self) -> bool {
        self.elsewhere.tag > self.published.as_ref().map_or(0, |p| p.held.generation)
    }

    /// What others wrote is being read.
    pub(crate) fn reads(&self) -> bool {
        self.calls.values().any(|call| matches!(call.work, Work::Look { .. }) && !call.answers.is_empty())
    }

    /// The process has ended. What it had sent may still be done; nobody is told.
    pub(crate) fn end(&mut self) {
        let Self { numbers, looked, member, fence, shut, .. } = *self;
        *self = Self { numbers, looked, member, fence, shut, ..Self::default() };
    }
}
