//! The events and requests of several servers on one store.

use crate::steps::{StoreOp, StoreOpResult};
use crate::units::Nanos;

/// The kind of store call at which a process is to be paused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PausePoint {
    /// Any write, including a heartbeat or takeover.
    AnyWrite,
    /// A write of the control loop's decisions.
    DecisionWrite,
}

/// An event for one server's I/O task.
#[derive(Debug)]
pub(crate) enum ServerIoEvent {
    /// The store answered request number `step` of a call.
    Answered { call: u64, step: usize, answer: StoreOpResult },
    /// This member timed out, and may have executed the request if `maybe_executed` is set.
    Missed { call: u64, step: usize, member: usize, maybe_executed: bool },
    /// Send this request now: the process was paused before sending it, or the store rejected its fence.
    Unsent { call: u64, step: usize },
    /// Time to try again to open the store.
    Load,
    /// Time for a periodic poll, unless there has been one since this number.
    Poll(u64),
    /// A watch reported a change.
    WatchEvent,
    /// A subscriber that arrived with a plan may be waiting for confirmation.
    ConfirmPending,
    /// A subscriber acknowledged a plan, connected or left.
    Acked,
}

/// A request in flight or held by a member.
#[derive(Debug)]
pub(crate) struct StoreCallRequest {
    pub(crate) server: usize,
    pub(crate) incarnation: u64,
    pub(crate) call: u64,
    pub(crate) step: usize,
    pub(crate) member: usize,
    pub(crate) sent: Nanos,
    pub(crate) fence: u64,
    pub(crate) term: Option<u64>,
    pub(crate) op: StoreOp,
    /// Whether it arrived while the member was frozen.
    pub(crate) queued: bool,
}

#[cfg(test)]
mod tests;
