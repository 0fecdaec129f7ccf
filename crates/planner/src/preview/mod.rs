//! Previews: plans for something that has not happened, such as a drain or an outage. They are never published.
//!
//! Each runs the real planning cycle on a changed input instead of keeping a model of its own.

mod clients;
pub(crate) mod contingency;
pub(crate) mod drain;
pub(crate) mod gap;
