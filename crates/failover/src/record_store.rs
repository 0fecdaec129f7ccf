//! Reads one database's record from the store and updates it by compare-and-set.
//!
//! INVARIANT: a change is written only if neither the record nor the store's incarnation has changed since the read:
//! rules 1 and 23 of [`crate::core`].

use crate::core::{LeaseClaim, LeaseDeniedError, RecordSummary, renew};
use std::sync::Arc;
use tidegate_domain::{DatabaseRecord, Incarnation};
use tidegate_global::{GlobalStore, incarnation, incarnation_is};
use tidegate_store::record::{
    RecordError, database_key, decode_database, decode_notes_into, encode_database, encode_notes, notes_prefix,
};
use tidegate_store::{Condition, Op, StoreError, Txn, UnavailableReason, WriteEffect};

/// A record as read at one revision.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredDatabaseRecord {
    pub record: DatabaseRecord,
    /// The store's incarnation at that time.
    pub store: Incarnation,
    modified: u64,
}
impl StoredDatabaseRecord {
    /// Returns the part of the record that agents need.
    #[must_use]
    pub fn summary(&self) -> Option<RecordSummary> {
        RecordSummary::of(&self.record, self.store)
    }

    /// Whether `other` has replaced this record. Responses of the store can overtake each other.
    #[must_use]
    pub fn precedes(&self, other: &Self) -> bool {
        self.store == other.store && self.modified < other.modified
    }
}

/// Why a record could not be read or written.
#[derive(Debug, thiserror::Error)]
pub enum DatabaseRecordError {
    /// A store error, which says whether anything changed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The stored record cannot be decoded. Nothing was changed.
    #[error("the record of the database `{database}` cannot be read: {why}")]
    Record { database: String, why: RecordError },
    /// There is no such database. Nothing was changed.
    #[error("the store has no database `{0}`: `replica-agent found` makes the first record")]
    Unknown(String),
    /// Another writer changed the record since it was read. Nothing was changed here; read it again.
    #[error("the record was changed by another writer")]
    Conflict,
    /// The record grants no lease. Nothing was changed.
    #[error("no lease: {0}")]
    Denied(#[from] LeaseDeniedError),
}

/// Access to one database's record. Every call blocks for a bounded time.
#[derive(Debug, Clone)]
pub struct DatabaseRecordStore {
    store: Arc<dyn GlobalStore>,
    database: String,
}

impl DatabaseRecordStore {
    #[must_use]
    pub fn new(store: Arc<dyn GlobalStore>, database: &str) -> Self {
        Self { store, database: database.to_owned() }
    }

    /// Runs blocking work off the async runtime.
    pub async fn with<T, F>(&self, work: F) -> Result<T, DatabaseRecordError>
    where
        T: Send + 'static,
        F: FnOnce(&Self) -> Result<T, DatabaseRecordError> + Send + 'static,
    {
        let records = self.clone();
        let done = tokio::task::spawn_blocking(move || work(&records)).await;
        done.map_err(|error| {
            StoreError::unavailable(UnavailableReason::Closed, error.to_string(), WriteEffect::Perhaps)
        })?
    }

    /// Reads the record without its notes, which only an election needs.
    pub fn read(&self) -> Result<StoredDatabaseRecord, DatabaseRecordError> {
        // Read the incarnation first, so that a write based on this read fails if the store is restored in between.
        let store = incarnation(&*self.store)?;
        let row = self.store.get(&database_key(&self.database))?;
        let row = row.ok_or_else(|| DatabaseRecordError::Unknown(self.database.clone()))?;
        let record = decode_database(&row.value)
            .map_err(|why| DatabaseRecordError::Record { database: self.database.clone(), why })?;
        Ok(StoredDatabaseRecord { record, store, modified: row.modified })
    }

    /// Reads the record, and during a failover its notes too. `last` is this function's previous result, which saves a
    /// request if the record is unchanged.
    pub fn read_with_notes(
        &self,
        last: Option<StoredDatabaseRecord>,
    ) -> Result<StoredDatabaseRecord, DatabaseRecordError> {
        let mut stored = self.read()?;
        if stored.record.is_serving() {
            return Ok(stored);
        }
        if let Some(last) = last.filter(|last| last.store == stored.store && last.modified == stored.modified) {
            stored.record.notes = last.record.notes;
            return Ok(stored);
        }
        for (_, row) in self.store.range(&notes_prefix(&self.database))? {
            decode_notes_into(&mut stored.record, &row.value)
                .map_err(|why| DatabaseRecordError::Record { database: self.database.clone(), why })?;
        }
        Ok(stored)
    }

    /// Replaces the record that was read as `before` with `next`, or fails with [`DatabaseRecordError::Conflict`] if it
    /// has changed. If the store is unavailable, the write may still have succeeded.
    pub fn update(
        &self,
        before: &StoredDatabaseRecord,
        next: DatabaseRecord,
    ) -> Result<StoredDatabaseRecord, DatabaseRecordError> {
        let key = database_key(&self.database);
        let mut puts = vec![Op::put(key.clone(), encode_database(&next))];
        puts.extend(encode_notes(&self.database, &next).into_iter().map(|(key, value)| Op::put(key, value)));
        let txn = Txn::of(puts).when(key, Condition::Modified(before.modified)).urgent();
        self.commit(txn, next, before.store)
    }

    /// Writes the first record of a database, or fails with [`DatabaseRecordError::Conflict`] if it has one.
    pub fn create(
        &self,
        first: impl FnOnce(Incarnation) -> DatabaseRecord,
    ) -> Result<StoredDatabaseRecord, DatabaseRecordError> {
        let key = database_key(&self.database);
        let store = incarnation(&*self.store)?;
        let record = first(store);
        let txn = Txn::of(vec![Op::put(key.clone(), encode_database(&record))]).when(key, Condition::Absent);
        self.commit(txn, record, store)
    }

    /// Renews a primary's lease. `known` is the last record read or written; if still current, one request is enough.
    pub fn renew(
        &self,
        known: Option<StoredDatabaseRecord>,
        claim: &LeaseClaim,
    ) -> Result<StoredDatabaseRecord, DatabaseRecordError> {
        if let Some(known) = known
            && let Ok(next) = renew(&known.record, known.store, claim)
        {
            match self.update(&known, next) {
                Err(DatabaseRecordError::Conflict) => {}
                result => return result,
            }
        }
        let current = self.read()?;
        let next = renew(&current.record, current.store, claim)?;
        self.update(&current, next)
    }

    /// Runs `txn`, which writes `record`, unless the store has left the incarnation `store`.
    fn commit(
        &self,
        mut txn: Txn,
        record: DatabaseRecord,
        store: Incarnation,
    ) -> Result<StoredDatabaseRecord, DatabaseRecordError> {
        txn.compares.push(incarnation_is(store));
        let outcome = self.store.txn(txn)?;
        if !outcome.succeeded {
            return Err(DatabaseRecordError::Conflict);
        }
        Ok(StoredDatabaseRecord { record, store, modified: outcome.revision })
    }
}
