//! Coordination among servers that share a store: the member list, exchange of edge state and load reports, store
//! watching, events and host name resolution.
//!
//! Leader election and all other decisions belong to the controller.

mod edges;
mod events;
mod follow;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
mod greetings;
mod names;
mod namesake;
mod news;
mod others;
mod refusal;
mod share;
mod shell;
#[cfg(test)]
mod tests;
mod vouch;
mod wire;

pub use events::{Events, decision_head, event_line};
pub use follow::{FollowerState, ServerContext, emit_journal, lead, outdated_servers, resign, watch};
pub use greetings::ProberHandshakes;
pub use names::HostResolver;
pub use refusal::refusal;
pub use shell::{LocalServer, Peers};
pub use vouch::confirm_freshness;
