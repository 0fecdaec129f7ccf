//! The etcd backend of the store, for servers on several hosts. It implements the same trait and passes the same
//! conformance suite as `embedded`.
//!
//! Handles member selection, timeouts and writes with unknown outcomes. Reads are linearizable, and only immutable
//! blobs are cached.
//!
//! Keys under the prefix: `k/KEY`, `b/HASH` (blobs), `format`, and `fence`, which blocks late writes.
//!
//! Credentials are read again for each connection.

mod blob_cache;
mod connection;
mod convert;
mod error;
mod location;
mod members;
mod quota;
mod snapshot;
mod store;
mod survey;
mod watch;

pub use location::{EtcdAccess, EtcdLocation, EtcdLocationError};
pub use store::Etcd;
