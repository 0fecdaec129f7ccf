//! Coordination among servers that share a store: the member list, exchange of edge state and load reports, store
//! watching, events and host name resolution.
//!
//! Leader election and all other decisions belong to the controller.

mod duplicate_name;
mod edges;
mod events;
mod fitness;
mod follow;
mod freshness;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
mod handshakes;
mod names;
mod progress;
mod rebalance;
mod refusal;
mod report_relay;
mod requests;
mod service;
mod table;
#[cfg(test)]
mod tests;
mod updates;
mod wire;

pub use events::{Events, decision_head, event_line};
pub use follow::{FollowerState, ServerContext, emit_journal, lead, resign, watch};
pub use freshness::confirm_freshness;
pub use handshakes::ProberHandshakes;
pub use names::HostResolver;
pub use progress::GenerationProgress;
pub use refusal::refusal;
pub(crate) use requests::{RemoteRequests, try_rows};

pub use service::{LocalServer, Peers};
