//! The Consul backend of the global store. It uses only `/v1/txn`, with consistent reads and without sessions.
//!
//! Keys under the prefix: `k/KEY`, `fence`, which blocks late writes, `revision`, which every write sets to learn its
//! index, and `format`, which is absent in the first format.

mod agents;
mod location;
mod store;
mod wire;

pub use location::{ConsulAccess, ConsulLocation, ConsulLocationError};
pub use store::Consul;
