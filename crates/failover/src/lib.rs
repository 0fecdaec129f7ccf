//! The shell of a failover: the record in the store, calls to agents, and the driver's loop.
//!
//! Owns what driver and agents both need to reach each other and the record. Refuses to decide: who becomes primary is the kernel's
//! word, when a member serves is its agent's.

mod asking;
mod calls;
pub mod core;
mod drive;
mod kept;
pub mod wire;

pub use calls::{Agents, Member};
pub use drive::{Drive, Moved, Picture, Request, Unmet};
pub use kept::{Kept, KeptError, Ledger};
