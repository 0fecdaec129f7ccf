//! Authoritative DNS answers, without I/O. Time and randomness are passed in.
//!
//! A server turns its plan into a [`table`], which holds only the edges that each name may lead to. `dns-server` makes
//! a [`choice`] among them, by the plan or, if [`leadership`] has lapsed, by its own probes. It encodes that choice
//! once as [`answers`], from which [`answer()`] responds to each query without allocating.

pub mod answers;
pub mod choice;
mod encode;
#[cfg(any(test, feature = "fuzzing"))]
mod fixtures;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
pub mod geography;
pub mod leadership;
mod query;
pub mod rate_limit;
mod respond;
pub mod table;
#[cfg(test)]
mod tests;

pub use leadership::HEARTBEAT_INTERVAL;
pub use respond::{Outcome, Request, Transport, UDP_PAYLOAD_MAX, answer};
