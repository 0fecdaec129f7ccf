//! An etcd-like store: small keys under one global revision, transactions, watches, and content-addressed
//! blobs. `embedded` serves a single host. Other backends implement the same [`Store`] and pass the checks of
//! `tidegate-store-conformance`.
//!
//! A damaged file is an error with a hint, never an empty store. Time comes from an injected clock. Every call blocks
//! on the disk, so async code must use [`off_runtime`].

mod api;
pub mod archive;
pub mod embedded;
mod error;
mod memory;
pub mod record;
mod watch;

pub use crate::record::{BLOB_MAX, Batch, BlobHash, Row};
pub use api::{
    Compare, Condition, HealthMode, KEY_MAX, MemberState, OPS_MAX, Op, Snapshot, Store, StoreHealth, StoreMember,
    StoreSurvey, TXN_MAX, Txn, TxnOutcome, Urgency, VALUE_MAX, check_blob, check_keys, off_runtime,
};
pub use embedded::{Embedded, Options};
pub use error::{StoreError, UnavailableReason, WriteEffect};
pub use memory::Memory;
pub use watch::{Watch, WatchEndedError, WatchSender};

use std::sync::Arc;
use tidegate_domain::Mono;

/// A monotonic clock, injected by the program or a test.
pub type Clock = Arc<dyn Fn() -> Mono + Send + Sync>;
