//! SWIM membership for probers and servers over encrypted datagrams, and delivery of vantage reports.
//!
//! Wraps foca and adds encryption, key rotation and replay protection. No verdict is made here: `MemberDown` describes
//! the path to a member, never a target. [`Node`] is the state machine; [`shell`] gives it a socket and a clock.

mod acquaintance;
mod counters;
mod flood;
#[cfg(any(test, feature = "fuzzing"))]
#[doc(hidden)]
pub mod fuzzing;
mod identity;
pub mod join;
mod keyring;
mod lifeguard;
mod names;
mod node;
mod pass;
mod post;
mod probing;
mod report;
mod seal;
pub mod shell;
mod spread;
mod squeeze;
#[cfg(test)]
mod tests;
mod tuning;
mod wire;
mod words;

pub use counters::{CounterFamily, Counters};
pub use identity::{Role, next_start};
pub use keyring::{KeyFile, Keyring, KeyringError};
pub use lifeguard::CONFIRM_ATTEMPTS;
pub use node::Node;
pub use report::{OwnReport, ReceivedReport};
pub use seal::{DropReason, MAX_DATAGRAM};
pub use words::{Config, Effect, Event, GossipOutput, MemberInfo, PublishError};
