//! Reads and writes a workload's record in the global store. Every call blocks for a bounded time.

use crate::fence::LeaseError;
use crate::record::VolumeRecord;
use serde::{Deserialize, Serialize};
use tidegate_domain::{Fencing, Incarnation};
use tidegate_global::backup::VOLUMES;
use tidegate_global::lock::Guard;
use tidegate_global::{GlobalStore, incarnation, incarnation_is};
use tidegate_proto::v1::{LeaseGrant, LeaseRequest};
use tidegate_store::{Condition, Op, StoreError, Txn};

/// A workload's migration lock is named by this prefix and `NAMESPACE/NAME`.
pub const LOCK_PREFIX: &str = "volume/";
/// How often a lease request is repeated when other writers change the record.
const ATTEMPTS: usize = 8;

#[derive(Serialize, Deserialize)]
#[serde(tag = "format")]
enum Format {
    #[serde(rename = "1")]
    First(VolumeRecord),
    /// The same fields. A server that does not know `fencing` would ignore it, find no sessions, and take the fence for
    /// proven. It refuses this format instead.
    #[serde(rename = "2")]
    Second(VolumeRecord),
}

pub(crate) fn encode(record: VolumeRecord) -> Vec<u8> {
    let tagged = match record.fencing {
        Fencing::Lease => Format::First(record),
        Fencing::Unmount => Format::Second(record),
    };
    serde_json::to_vec(&tagged).expect("a record has only string keys")
}

pub(crate) fn decode(bytes: &[u8]) -> serde_json::Result<VolumeRecord> {
    let (Format::First(record) | Format::Second(record)) = serde_json::from_slice::<Format>(bytes)?;
    Ok(record)
}

/// One read of a record.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Stored {
    pub record: Option<VolumeRecord>,
    /// The store's incarnation at that time.
    pub incarnation: u64,
    modified: Option<u64>,
}

impl Stored {
    /// The record, unless the store has been restored since it was created.
    #[must_use]
    pub fn current(&self) -> Option<&VolumeRecord> {
        self.record.as_ref().filter(|record| record.incarnation == self.incarnation)
    }
}

/// The record of one workload.
#[derive(Debug, Clone, Copy)]
pub struct RecordStore<'a> {
    pub store: &'a dyn GlobalStore,
    /// `NAMESPACE/NAME`.
    pub workload: &'a str,
}

impl RecordStore<'_> {
    fn key(self) -> String {
        format!("{VOLUMES}{}", self.workload)
    }

    pub fn read(self) -> Result<Stored, StoreError> {
        let Incarnation(incarnation) = incarnation(self.store)?;
        let row = self.store.get(&self.key())?;
        let record = row.as_ref().map(|row| decode(&row.value)).transpose().map_err(|error| {
            let hint = "use the newest build that wrote it, or restore a backup of the global store";
            StoreError::Corrupt { file: format!("the record `{}`", self.key()), what: error.to_string(), hint }
        })?;
        Ok(Stored { record, incarnation, modified: row.map(|row| row.modified) })
    }

    /// Replaces the record that was read as `before`. Returns `None` if it has changed, or if `guard` is out of date.
    pub fn write(
        self,
        before: &Stored,
        next: VolumeRecord,
        guard: Option<&Guard>,
    ) -> Result<Option<Stored>, StoreError> {
        let bytes = encode(next.clone());
        let unchanged = before.modified.map_or(Condition::Absent, Condition::Modified);
        let mut txn = Txn::of(vec![Op::put(self.key(), bytes)]).when(self.key(), unchanged).urgent();
        txn.compares.push(incarnation_is(Incarnation(before.incarnation)));
        if let Some(guard) = guard {
            txn = guard.apply(txn);
        }
        let outcome = self.store.txn(txn)?;
        let stored = Stored { record: Some(next), incarnation: before.incarnation, modified: Some(outcome.revision) };
        Ok(outcome.succeeded.then_some(stored))
    }

    /// Answers a node's renewal. It writes only if the session is new or has learned of new witnesses, so most renewals
    /// need only a read.
    pub fn renew(self, request: &LeaseRequest) -> Result<LeaseGrant, LeaseError> {
        let unknown = || LeaseError::Unavailable(format!("the volumes of {} have no record yet", self.workload));
        self.update(|record, incarnation| record.ok_or_else(unknown)?.renew(incarnation, request))
    }

    pub fn release(self, request: &LeaseRequest) -> Result<(), LeaseError> {
        self.update(|record, _| Ok(((), record.and_then(|record| record.release(request)))))
    }

    /// Reads the record, and stores the one that `change` returns, if any. Any server may answer a node, so this takes
    /// no lock, and starts again if another writer came first.
    fn update<T>(
        self,
        change: impl Fn(Option<&VolumeRecord>, u64) -> Result<(T, Option<VolumeRecord>), LeaseError>,
    ) -> Result<T, LeaseError> {
        let unavailable = |error: StoreError| LeaseError::Unavailable(error.to_string());
        for _ in 0..ATTEMPTS {
            let stored = self.read().map_err(unavailable)?;
            let (answer, next) = change(stored.record.as_ref(), stored.incarnation)?;
            let Some(next) = next else { return Ok(answer) };
            let written = self.write(&stored, next, None).map_err(unavailable)?;
            if written.is_some() {
                return Ok(answer);
            }
        }
        Err(LeaseError::Unavailable("the record keeps changing; try again".to_owned()))
    }
}
