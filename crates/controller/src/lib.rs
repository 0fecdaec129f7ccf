//! The control loop as a state machine: `handle(Input, now)` applies an input, and `step(now)` runs one decision and
//! returns effects.
//!
//! Each decision follows a fixed order: apply the policy mask, run the planner, authorise the plan, persist it, then
//! publish it. The crate uses no sockets, threads or clocks, so the server and the simulator run the same code. All
//! weights are computed and validated by the planner.

mod controller;
mod observe;
pub mod policy;
mod protocol;
mod reconcile;
mod state;
mod storage;

pub use controller::Controller;
pub use observe::economy::Economy;
pub use observe::endpoints::{AddressChange, AddressSet};
pub use observe::loads::{Connected, DrainPhase, DrainProgress, Loads};
pub use observe::reports::Unused;
pub use protocol::effect::{Answer, Claim, Denial, DenialKind, Detected, Effect, Identity, Told, Trial};
pub use protocol::input::{
    Ask, Candidate, ClassLoad, ClusterUpdate, EdgeHere, EndpointLoad, EndpointLoads, First, Head, Input, Led, LoadIn,
    Loaded, Now, PlaceLoad, RampAsk, ReportIn, StoreState, Stored, Ticket, Tried,
};
pub use state::decisions::LastDecision;
pub use state::model::{AlarmLine, AtEdges, Model};
pub use state::stages;
pub use state::what_if::{Foreseen, Later, Repriced, WhatIf};
pub use storage::journal::told_again;
pub use storage::{history, keys, persist};
