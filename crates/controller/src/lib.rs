//! The one loop: `handle(Input, now)` takes what happened, `step(now)` decides once and says what to do.
//!
//! Owns the order of things: policy's mask before the cycle, the kernel's cycle, authorisation, the record, and only then
//! publication. Refuses sockets, threads and clocks: the server and the simulator drive the same code. It decides
//! nothing itself: every weight and every refusal of a weight is the kernel's.

mod apart;
mod asks;
mod changed;
mod commit;
mod controller;
mod demand;
mod economy;
mod effect;
pub mod history;
mod input;
mod intents;
mod journal;
pub mod keys;
mod latency;
mod loads;
mod members;
mod model;
mod names;
mod observe;
pub mod persist;
pub mod policy;
mod reload;
mod reports;
mod rollout;
mod senses;
mod solver;
mod sorted;
pub mod stages;
mod stand;
mod stored;
mod switches;
mod term;
mod tried;
mod usual;
mod what_if;
mod window;

pub use controller::Controller;
pub use economy::Economy;
pub use effect::{Answer, Denial, DenialKind, Detected, Effect, Told, Trial};
pub use input::{
    Ask, Candidate, ClassLoad, EdgeHere, EndpointLoad, EndpointLoads, First, Head, Input, Led, LoadIn, Loaded, Now,
    PlaceLoad, RampAsk, ReportIn, Stored, Ticket, Tried,
};
pub use journal::told_again;
pub use loads::{Connected, DrainPhase, DrainProgress, Loads};
pub use model::{AlarmLine, AtEdges, LastDecision, Model, StoreState};
pub use observe::clusters::ClusterUpdate;
pub use observe::endpoints::{AddressChange, AddressSet};
pub use reports::Unused;
pub use term::{Claim, Identity};
pub use what_if::{Foreseen, Later, Repriced, WhatIf};
