//! Requests for a second admin's approval, and the widenings of residency that need one.

mod reach;
mod request;

pub use reach::Reach;
pub use request::{Action, Basis, Request, RequestState, RequestedRollout, Situation};
