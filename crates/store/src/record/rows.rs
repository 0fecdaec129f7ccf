//! Encodes the store's own records: rows, change batches, leases and the leader row.

use crate::record::codec::{RecordError, Wire, record};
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
    /// The lease that the key is attached to.
    pub lease: Option<u64>,
}

/// The changes made by one revision.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Batch {
    pub revision: u64,
    /// Keys in transaction order. `None` means deleted.
    pub changes: Vec<(String, Option<Row>)>,
}

/// A stored lease. Only the TTL is stored, not a deadline, so it restarts in full.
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
    encode_leader_row, decode_leader_row, LeaderRow, LeaderRow, "driver";
    encode_row, decode_row, Row, Row, "store row";
    encode_batch, decode_batch, Batch, Batch, "batch of changes";
    encode_lease, decode_lease, LeaseRow, Lease, "lease";
}

impl Wire for Row {
    type Msg = w::Row;
    fn to_wire(&self) -> w::Row {
        let Self { value, created, modified, version, lease } = self;
        w::Row { value: value.clone(), created: *created, modified: *modified, version: *version, lease: *lease }
    }
    fn from_wire(w::Row { value, created, modified, version, lease }: w::Row) -> Result<Self, RecordError> {
        Ok(Self { value, created, modified, version, lease })
    }
}

impl Wire for Batch {
    type Msg = w::Batch;
    fn to_wire(&self) -> w::Batch {
        let Self { revision, changes } = self;
        let change = |(key, row): &(String, Option<Row>)| w::RowChange {
            key: key.clone(),
            row: row.as_ref().map(Wire::to_wire),
        };
        w::Batch { revision: *revision, changes: changes.iter().map(change).collect() }
    }
    fn from_wire(w::Batch { revision, changes }: w::Batch) -> Result<Self, RecordError> {
        let change = |w::RowChange { key, row }| Ok((key, row.map(Row::from_wire).transpose()?));
        Ok(Self { revision, changes: changes.into_iter().map(change).collect::<Result<_, RecordError>>()? })
    }
}

impl Wire for LeaseRow {
    type Msg = w::Lease;
    fn to_wire(&self) -> w::Lease {
        let Self { id, ttl } = self;
        w::Lease { id: *id, ttl_ms: ttl.0 }
    }
    fn from_wire(w::Lease { id, ttl_ms }: w::Lease) -> Result<Self, RecordError> {
        Ok(Self { id, ttl: Millis(ttl_ms) })
    }
}

impl Wire for LeaderRow {
    type Msg = w::LeaderRow;
    fn to_wire(&self) -> w::LeaderRow {
        let Self { term, heartbeat, name, api, stepping_down } = self;
        w::LeaderRow {
            term: *term,
            heartbeat: *heartbeat,
            name: name.clone(),
            api: api.clone(),
            stepping_down: *stepping_down,
        }
    }
    fn from_wire(
        w::LeaderRow { term, heartbeat, name, api, stepping_down }: w::LeaderRow,
    ) -> Result<Self, RecordError> {
        Ok(Self { term, heartbeat, name, api, stepping_down })
    }
}
