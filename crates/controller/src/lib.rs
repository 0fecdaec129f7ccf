//! The one loop: `handle(Input, now)` takes what happened, `step(now)` decides once and says what to do.
//!
//! Owns the order of things: policy's mask before the cycle, the kernel's cycle, authorisation, the record, and only then
//! publication. Refuses sockets, threads and clocks: the server and the simulator drive the same code. It decides
//! nothing itself: every weight and every refusal of a weight is the kernel's.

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
