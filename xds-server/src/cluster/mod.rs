//! One server among several on a store: who they are, what their edges say, and what the others wrote.
//!
//! Owns the roster, the exchange of news between servers, the watching of the store, what readers are told of all that, and what host names
//! stand for: machines, and a shell that drives them. Refuses to decide, and to say whose turn it is to drive: that is the controller's.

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
pub use follow::{Followed, Home, behind, lead, resign, tell_journal, watch};
pub use greetings::Greetings;
pub use names::Names;
pub use refusal::refusal;
pub use shell::{Me, Peers};
pub use vouch::vouch;
