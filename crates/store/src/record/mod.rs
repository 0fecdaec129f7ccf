//! Versioned protobuf encodings of every value that is persisted or replayed, the hash-chained journal, and replay.
//!
//! The module does no I/O. Decoding is strict: bytes that this build would not have written are an error. Indexes are
//! stored only together with their fleet revision, and the journal uses names.

#![deny(clippy::float_arithmetic, clippy::lossy_float_literal)]

mod access;
mod audit;
mod backup;
mod blob;
mod codec;
mod cost;
mod database;
mod describe;
mod diff;
mod edge;
mod failover_notes;
mod fleet;
mod incident;
mod input;
mod journal;
pub mod journal_text;
mod kubernetes;
mod named;
mod observed;
mod patch;
mod planned;
mod proxies;
mod recorder;
mod replay;
mod report;
mod retired;
mod rollout;
mod rows;
mod scalars;

pub use audit::{AuditRecord, ClassUses, CountryUse, IN_USE_HEARTBEAT, RunGrant, UseKind};
pub use backup::{BackupError, BackupHeader, BackupPart, BackupReader, BackupWriter};
pub use blob::{
    BLOB_MAX, BlobError, BlobHash, Chunked, DELTAS_MAX, VALUE_MAX, assemble, base_of, chunk, parts_of, sha256,
};
pub use codec::{FORMAT, RecordError};
pub use cost::{SavedCostState, decode_cost_state, encode_cost_state};
pub use database::{DATABASES, INCARNATION, database_key, decode_database, encode_database};
pub use failover_notes::{decode_notes_into, encode_notes, notes_prefix};
pub use fleet::{decode_fleet, encode_fleet};
pub use incident::{IncidentRecord, IncidentStep, IncidentSubject, ServiceFailures};
pub use input::{
    ChunkedInput, InputError, InputParts, chunk_input, decode_input_parts, encode_input_parts, input_values, read_input,
};
pub use journal::{
    BrokenChainError, ChainBreak, ChainLink, CommittedPlan, CommittedRamp, Decision, Entry, EntryBody, Event,
    EventKind, MoveSummary, decode_committed_plan, decode_decision, decode_entry, encode_committed_plan,
    encode_decision, encode_entry, verify_chain, verify_chain_from,
};
pub use named::{
    Location, NamedApiOverride, NamedDrain, NamedIntents, NamedRestore, decode_named_intents, encode_named_intents,
};
pub use observed::{decode_intents, decode_mask, decode_view, encode_intents, encode_mask, encode_view};
pub use planned::{
    decode_cycle_input, decode_cycle_output, decode_plan, decode_state, decode_verdict, encode_cycle_input,
    encode_cycle_output, encode_plan, encode_state, encode_verdict,
};
pub use recorder::Recorder;
pub use replay::{ReplayError, ReplayOutcome, output_hash, replay};
pub use report::{decode_report, encode_report};
pub use retired::without_retired_fields;
pub use rollout::{Rollout, decode_rollout, encode_rollout};
pub use rows::{
    Batch, LeaderRow, LeaseRow, Row, decode_batch, decode_leader_row, decode_lease, decode_row, encode_batch,
    encode_leader_row, encode_lease, encode_row,
};
