//! Reads one database's record from the store and updates it by compare-and-set.
//!
//! INVARIANT: a change is written only if neither the record nor the store's incarnation has changed since the read:
//! rules 1 and 23 of `docs/concepts/database-failover.md`.

use crate::core::{Claim, Denied, Standing, renew};
use std::sync::Arc;
use tidegate_domain::{Incarnation, Record};
use tidegate_store::record::{INCARNATION, RecordError, database_key, decode_database, encode_database};
use tidegate_store::{Condition, Op, Store, StoreError, Txn, off_runtime};

/// A record as read at one revision.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Kept {
    pub record: Record,
    /// The store's incarnation at that time.
    pub store: Incarnation,
    modified: u64,
}
impl Kept {
    /// Returns the part of the record that agents need.
    #[must_use]
    pub fn standing(&self) -> Option<Standing> {
        Standing::of(&self.record, self.store)
    }
}

/// Why a record could not be read or written.
#[derive(Debug, thiserror::Error)]
pub enum KeptError {
    /// A store error, which says whether anything changed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The stored record cannot be decoded. Nothing was changed.
    #[error("the record of the database `{database}` cannot be read: {why}")]
    Record {
        /// The database's name.
        database: String,
        why: RecordError,
    },
    /// There is no such database. Nothing was changed.
    #[error("the store has no database `{0}`: `replica-agent found` makes the first record")]
    Unknown(String),
    /// Another writer changed the record since it was read. Nothing was changed here; read it again.
    #[error("the record has changed meanwhile")]
    Overtaken,
    /// The record grants no lease. Nothing was changed.
    #[error("no lease: {0}")]
    Denied(#[from] Denied),
}

/// Access to one database's record. Every call blocks for a bounded time.
#[derive(Debug, Clone)]
pub struct Ledger {
    store: Arc<dyn Store>,
    database: String,
}

impl Ledger {
    /// The record of `database` in `store`.
    #[must_use]
    pub fn new(store: Arc<dyn Store>, database: &str) -> Self {
        Self { store, database: database.to_owned() }
    }

    /// Runs blocking work beside the async runtime.
    ///
    /// # Errors
    /// Those of `work`.
    pub async fn with<T, F>(&self, work: F) -> Result<T, KeptError>
    where
        T: Send + 'static,
        F: FnOnce(&Self) -> Result<T, KeptError> + Send + 'static,
    {
        let ledger = self.clone();
        let done = off_runtime(Arc::clone(&self.store), move |_| Ok(work(&ledger))).await;
        done.unwrap_or_else(|error| Err(error.into()))
    }

    /// Reads the current record.
    ///
    /// # Errors
    /// When there is none, it cannot be decoded, or the store is unavailable.
    pub fn read(&self) -> Result<Kept, KeptError> {
        // Read the incarnation first, so that a write based on this read fails if the store is restored in between.
        let store = self.incarnation()?;
        let row = self.store.get(&database_key(&self.database))?;
        let row = row.ok_or_else(|| KeptError::Unknown(self.database.clone()))?;
        let record =
            decode_database(&row.value).map_err(|why| KeptError::Record { database: self.database.clone(), why })?;
        Ok(Kept { record, store, modified: row.modified })
    }

    fn incarnation(&self) -> Result<Incarnation, KeptError> {
        let row = self.store.get(INCARNATION)?;
        let bytes = row.and_then(|row| <[u8; 8]>::try_from(row.value.as_slice()).ok());
        Ok(Incarnation(bytes.map_or(0, u64::from_be_bytes)))
    }

    /// Replaces the record that was read as `before` with `next`.
    ///
    /// # Errors
    /// [`KeptError::Overtaken`] when the record has changed. If the store is unavailable, the write may have succeeded
    /// anyway.
    pub fn keep(&self, before: &Kept, next: Record) -> Result<Kept, KeptError> {
        let key = database_key(&self.database);
        let txn = Txn::of(vec![Op::put(key.clone(), encode_database(&next))]);
        let txn = txn.when(key, Condition::Modified(before.modified)).urgent();
        let outcome = self.store.txn(self.in_this_life(txn, before.store))?;
        if !outcome.succeeded {
            return Err(KeptError::Overtaken);
        }
        Ok(Kept { record: next, store: before.store, modified: outcome.revision })
    }

    /// Writes the first record of a database.
    ///
    /// # Errors
    /// [`KeptError::Overtaken`] when it has one.
    pub fn found(&self, first: impl FnOnce(Incarnation) -> Record) -> Result<Kept, KeptError> {
        let (key, store) = (database_key(&self.database), self.incarnation()?);
        let record = first(store);
        let txn = Txn::of(vec![Op::put(key.clone(), encode_database(&record))]).when(key, Condition::Absent);
        let outcome = self.store.txn(self.in_this_life(txn, store))?;
        if !outcome.succeeded {
            return Err(KeptError::Overtaken);
        }
        Ok(Kept { record, store, modified: outcome.revision })
    }

    /// Renews a primary's lease. `known` is the last record read or written. If it is still current, one store request
    /// is enough.
    ///
    /// # Errors
    /// [`KeptError::Denied`] when the record grants no lease.
    pub fn renew(&self, known: Option<Kept>, claim: &Claim) -> Result<Kept, KeptError> {
        if let Some(known) = known
            && let Ok(next) = renew(&known.record, known.store, claim)
        {
            match self.keep(&known, next) {
                Err(KeptError::Overtaken) => {}
                kept => return kept,
            }
        }
        let stands = self.read()?;
        let next = renew(&stands.record, stands.store, claim)?;
        self.keep(&stands, next)
    }

    fn in_this_life(&self, txn: Txn, store: Incarnation) -> Txn {
        let condition = match store {
            Incarnation(0) => Condition::Absent,
            Incarnation(life) => Condition::Value(life.to_be_bytes().to_vec()),
        };
        txn.when(INCARNATION, condition)
    }
}
