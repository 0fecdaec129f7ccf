//! Encodes the store's own records: rows, change batches, leases and the leader row.

use crate::record::codec::{Field, RecordError, Wire, mirror, parse, record, values};
use tidegate_domain::Millis;
use tidegate_proto::record as w;

/// A key's value and metadata.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Row {
    pub value: Vec<u8>,
    /// Revision that created the key.
    pub created: u64,
    /// Revision that last wrote it.
    pub modified: u64,
    /// Writes since it was created, from 1.
    pub version: u64,
    /// Always `None` in a row that a store returns. Format 1 has the field, and decoding is strict, so it must survive
    /// a round trip.
    pub lease: Option<u64>,
}

/// The changes made by one revision.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Batch {
    pub revision: u64,
    /// Keys in transaction order. `None` means deleted.
    pub changes: Vec<(String, Option<Row>)>,
}

/// A lease record of format 1. No store grants leases, so none is written; the golden bytes pin the encoding.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeaseRow {
    /// Lease id, never reused.
    pub id: u64,
    /// Lifetime after each keep-alive.
    pub ttl: Millis,
}

/// The leader row of servers that share a store.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LeaderRow {
    /// The leader's term, which increases with every takeover.
    pub term: u64,
    /// Changes with every heartbeat. The value has no other meaning.
    pub heartbeat: u64,
    /// The leader's name.
    pub name: String,
    /// Its operator API, as a URL.
    pub api: String,
    /// Set when the leader gets too few prober reports to see an outage. A server that gets them should take over
    /// immediately.
    pub stepping_down: bool,
}

record! {
    encode_leader_row, decode_leader_row, LeaderRow, LeaderRow, "leader row";
    encode_row, decode_row, Row, Row, "store row";
    encode_batch, decode_batch, Batch, Batch, "batch of changes";
    encode_lease, decode_lease, LeaseRow, Lease, "lease";
}

mirror! {
    Batch => w::Batch { revision, changes }
    LeaseRow => w::Lease { id, ttl as ttl_ms }
    LeaderRow => w::LeaderRow { term, heartbeat, name, api, stepping_down }
}

values! {
    (String, Option<Row>) => w::RowChange, |(key, row)| w::RowChange { key: key.clone(), row: row.to_wire() },
        |field, w::RowChange { key, row }| Ok((key, parse(field, row)?));
}

impl Wire<w::Row> for Row {
    fn to_wire(&self) -> w::Row {
        let Self { value, created, modified, version, lease } = self;
        w::Row { value: value.clone(), created: *created, modified: *modified, version: *version, lease: *lease }
    }
    fn from_wire(_: Field, w::Row { value, created, modified, version, lease }: w::Row) -> Result<Self, RecordError> {
        Ok(Self { value, created, modified, version, lease })
    }
}
