//! The etcd backend of the store, for servers on several hosts. It implements the same trait and passes the same
//! conformance suite as `embedded`.
//!
//! Handles member selection, timeouts and writes with unknown outcomes. Reads are linearizable, and only immutable
//! blobs are cached. Building needs `protoc`, so programs include it behind their `etcd` feature.
//!
//! Keys under the prefix: `k/KEY`, `b/HASH` (blobs), `l/LEASE` (keep-alives), `format`, and `fence`, which blocks late
//! writes.

mod fault;
mod kept;
mod members;
mod place;
mod room;
mod still;
mod store;
mod watch;
mod words;

pub use place::{EtcdAccess, EtcdLocation, EtcdLocationError};
pub use store::Etcd;
