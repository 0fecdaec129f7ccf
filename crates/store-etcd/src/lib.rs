//! The store on etcd: the same trait and the same conformance suite as `embedded`, for servers on more than one machine.
//!
//! Owns which member is asked, for how long, and what a missing answer means. Refuses to decide, and to keep anything
//! that is not in etcd: every answer is read from a majority. Needs `protoc` to build, so it stands behind the feature
//! `etcd` of the programs.
//!
//! Under the prefix stand `k/KEY`, `b/HASH` (blobs), `l/LEASE` (signs of life), `format`, and `fence`, which shuts out late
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

pub use place::{Access, Place, PlaceError};
pub use store::Etcd;
