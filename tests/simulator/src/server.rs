//! A simulated server: the real controller, plus the background store work it does when servers share a store. Each
//! piece of work runs the production function.

use crate::steps::{StoreOp, StoreOpResult};
use crate::store::VERSION;
use crate::subscribers::Offer;
use crate::units::Nanos;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tidegate_controller::persist::{self, HeadPoller, HeadSnapshot};
use tidegate_controller::{
    Candidate, Controller, Effect, HeadRead, IncomingReport, Input, LeaderClaim, Now, ServerIdentity,
};
use tidegate_store::Store;
use tidegate_store::record::{BlobHash, LeaderRow};
use tidegate_xds::server::{FreshnessBound, LagDetector, PeerGeneration};

pub(crate) struct Server {
    pub(crate) controller: Controller,
    pub(crate) io: ServerIo,
}

impl Server {
    /// Creates a server that contacts its co-located store member first.
    pub(crate) fn numbered(number: usize) -> Self {
        let io = ServerIo { member: number, ..ServerIo::default() };
        Self { controller: Controller::new(), io }
    }

    /// Handles one input and steps the controller.
    pub(crate) fn feed(&mut self, input: Input, now: Now) -> Vec<Effect> {
        let mut effects = self.controller.handle(input, now);
        effects.extend(self.controller.step(now));
        effects
    }
}

/// Background work against the store.
#[derive(Debug)]
pub(crate) enum StoreWork {
    /// Loads all state at startup.
    Load,
    /// Polls for other servers' writes. With `reload`, does so even as leader, since it may just have lost its term.
    Poll { reload: bool },
    /// Writes the control loop's decisions.
    Write {
        number: u64,
        end_revision: u64,
        puts: Vec<(String, Vec<u8>)>,
        blobs: Vec<(BlobHash, Vec<u8>)>,
        safety: bool,
        term: Option<u64>,
    },
    /// Reads the journal head after a write with an unknown outcome.
    Head { number: u64 },
    /// Reads the committed generation, to confirm freshness for edge streams up to this number.
    ConfirmFresh { streams: u64 },
    /// Takes over leadership.
    Lead { seen: LeaderClaim, me: ServerIdentity },
    /// Writes the leader's heartbeat.
    Heartbeat { number: u64, row: LeaderRow },
}

impl StoreWork {
    /// The term it writes under. `None` if it only reads or acquires a term.
    pub(crate) fn term(&self) -> Option<u64> {
        match self {
            Self::Write { term, .. } => *term,
            Self::Heartbeat { row, .. } => Some(row.term),
            Self::Load | Self::Poll { .. } | Self::Head { .. } | Self::Lead { .. } | Self::ConfirmFresh { .. } => None,
        }
    }

    /// Runs the work as far as the store has answered. Returns inputs for the control loop, or an error.
    pub(crate) fn run(
        &self,
        store: &dyn Store,
        candidate: &Candidate,
        (heads, is_leader): (&mut HeadPoller, bool),
    ) -> Result<Vec<Input>, String> {
        let read = || persist::load(store, candidate.clone(), VERSION);
        let follow = |names: &HeadSnapshot| persist::load_of(store, names, candidate.clone(), VERSION);
        let done = match self {
            Self::Load => Input::Loaded(Box::new(read().map_err(|e| e.to_string())?)),
            Self::Poll { reload } => {
                return heads.poll_inputs(store, || *reload || !is_leader, follow).map_err(|e| e.to_string());
            }
            Self::Write { number, end_revision, puts, blobs, safety, term } => {
                let answer = persist::write(store, *end_revision, puts.clone(), blobs, *safety, *term);
                Input::Stored { number: *number, answer }
            }
            Self::Head { number } => {
                Input::Head { number: *number, head: persist::head(store).unwrap_or(HeadRead::Unreadable) }
            }
            // Produces no input for the control loop.
            Self::ConfirmFresh { .. } => return Ok(Vec::new()),
            Self::Lead { seen, me } => Input::CampaignResult(persist::take_over(store, *seen, me, read)),
            Self::Heartbeat { number, row } => {
                Input::HeartbeatResult { number: *number, answer: persist::heartbeat(store, row) }
            }
        };
        Ok(vec![done])
    }
}

/// Work that waits for the store.
#[derive(Debug)]
pub(crate) struct Call {
    pub(crate) work: StoreWork,
    pub(crate) answers: Vec<StoreOpResult>,
    /// Blobs that the process had cached when the call began.
    pub(crate) known: Arc<BTreeSet<BlobHash>>,
    /// The pending request and its start time.
    pub(crate) open: Option<(StoreOp, Nanos)>,
}

/// How a server's path to the store is blocked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StoreBlock {
    /// Requests are dropped.
    Both,
    /// Requests are executed, but responses are dropped.
    Responses,
}

/// The I/O state around one server's controller, mirroring `xds-server`.
#[derive(Debug, Default)]
pub(crate) struct ServerIo {
    /// Whether it has loaded the stored state and so accepts subscribers.
    pub(crate) loaded: bool,
    /// Reports that arrived before loading, queued for the control loop.
    pub(crate) early: Vec<IncomingReport>,
    pub(crate) heads: HeadPoller,
    pub(crate) calls: BTreeMap<u64, Call>,
    /// Blobs that this process has read or written, and so cached.
    pub(crate) known: Arc<BTreeSet<BlobHash>>,
    /// Call counter, continuous across restarts.
    pub(crate) numbers: u64,
    /// Whether a poll is in flight.
    pub(crate) polling: bool,
    /// Poll counter, used to skip a periodic poll that has been superseded.
    pub(crate) polls: u64,
    /// Whether a change notification arrived during the poll.
    pub(crate) notified: bool,
    /// Whether the next poll reloads everything.
    pub(crate) reload: bool,
    /// Whether the last poll got no answer.
    pub(crate) unavailable: bool,
    /// The store member in use, and whether a connection to it is open.
    pub(crate) member: usize,
    pub(crate) connected: bool,
    /// Raised after a write with an unknown outcome, so that writes with a lower fence can no longer succeed.
    pub(crate) fence: u64,
    pub(crate) blocked: Option<StoreBlock>,
    /// The plan offered to its subscribers.
    pub(crate) published: Option<Offer>,
    /// Detects that other servers serve a newer plan. `elsewhere` holds its latest result.
    pub(crate) behind: LagDetector,
    pub(crate) elsewhere: PeerGeneration,
    /// Edge stream counter, the streams whose freshness is confirmed, and whether any is still waiting.
    pub(crate) streams: u64,
    pub(crate) confirmed: FreshnessBound,
    pub(crate) confirm_pending: bool,
}

impl ServerIo {
    /// Whether other servers serve a newer plan than this one.
    pub(crate) fn is_behind(&self) -> bool {
        self.elsewhere.tag > self.published.as_ref().map_or(0, |p| p.held.generation)
    }

    /// Whether it is reading other servers' writes.
    pub(crate) fn reads(&self) -> bool {
        self.calls.values().any(|call| matches!(call.work, StoreWork::Poll { .. }) && !call.answers.is_empty())
    }

    /// Resets the state when the process ends. Requests already sent may still execute.
    pub(crate) fn end(&mut self) {
        let Self { numbers, polls, member, fence, blocked, .. } = *self;
        *self = Self { numbers, polls, member, fence, blocked, ..Self::default() };
    }
}
