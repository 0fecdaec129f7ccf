//! The state that cells replicate, and the rules that keep it safe under partition (`docs/concepts/cells.md`).
//!
//! A [`CellState`] changes only by pure functions that return its successor. The caller stores the successor before it
//! acts on it or sends it to another cell. Otherwise a crash could make the cell forget something that others rely on,
//! such as a grant. Only [`global`] blocks, on the store that it is given.

pub mod codec;
pub mod global;
mod gossip;
mod head;
mod intents;
mod quota;
mod report;
mod rules;
mod shared;
mod state;
#[cfg(test)]
mod tests;
mod version;
pub mod workers;

pub use gossip::{Inbox, Message};
pub use head::{Approval, Author, Configuration, Head, HeadChange, Lift, Member, Owner};
pub use intents::{DRAINS_MAX, ENTRIES_MAX, SharedSetFull};
pub use quota::{Grant, Ledger, Quota, Resource, Want};
pub use report::{Confirmed, Report};
pub use rules::Rules;
pub use shared::{Body, Record, SharedSet};
pub use state::{Acknowledged, CellState, Enforcement, Facts, Phase};
pub use version::Version;
