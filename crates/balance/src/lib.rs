//! Judges the places that a proxy sends requests to. A place is an endpoint or a region.
//!
//! Healthy applications have slow reports, long polls and broken pages, and a trip to another cloud can cost a user's
//! session. So a single request proves nothing, and a place is left only on a verdict:
//!
//! - `usual` remembers how each kind of request normally ends, and gives a failure points for being unusual.
//! - `score` adds up the points against one place. It gives the verdict, and ends it when trials succeed.
//! - `witnesses` keeps one client or one kind from convicting a place alone.
//! - [`Judge`] holds all three for one service, in a proxy.
//! - [`Tally`] follows a place for the server, from a proxy's reports. For Envoy, it is the only judge.
//! - [`Pods`] compares the tallies of discovered pods, which the server's plan does not know one by one.
//!
//! Times are durations since any fixed start. Paths and clients are kept only as hashes, and only in bounded tables.

mod judge;
mod pods;
mod request;
mod rules;
mod score;
mod tally;
mod usual;
mod witnesses;

#[cfg(test)]
mod tests;

pub use judge::{Aspect, Judge, Verdict};
pub use pods::Pods;
pub use request::{Access, Attempt, Client, Failure, Kind, Place, Request};
pub use rules::Rules;
pub use tally::{Opinion, Results, Tally};
