//! The global store, which one cell at a time uses through a link that may fail.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use tidegate_domain::{Mono, Wall};
use tidegate_global::{GlobalStore, backup, over};
use tidegate_store::record::BackupHeader;
use tidegate_store::{Clock, Memory, Row, StoreError, Txn, TxnOutcome, UnavailableReason, WriteEffect};

#[derive(Debug)]
pub(super) struct Global {
    store: Mutex<Arc<dyn GlobalStore>>,
    now_ms: AtomicU64,
    /// The calls that still reach the store before the link fails. The last of them loses its answer.
    calls_left: AtomicU64,
}

fn empty() -> Arc<dyn GlobalStore> {
    over(Arc::new(Memory::new(1)))
}

fn unreachable(changed: WriteEffect) -> StoreError {
    StoreError::Unavailable { reason: UnavailableReason::Unreachable, why: "cut off".to_owned(), changed }
}

impl Global {
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self { store: Mutex::new(empty()), now_ms: AtomicU64::new(0), calls_left: AtomicU64::new(0) })
    }

    /// The store itself, which always answers.
    pub(super) fn direct(&self) -> Arc<dyn GlobalStore> {
        Arc::clone(&self.store.lock().unwrap())
    }

    pub(super) fn set_time(&self, ms: u64) {
        self.now_ms.store(ms, Ordering::Relaxed);
    }

    pub(super) fn clock(self: &Arc<Self>) -> Clock {
        let global = Arc::clone(self);
        Arc::new(move || Mono(global.now_ms.load(Ordering::Relaxed) * 1_000_000))
    }

    /// Lets this many calls through. The last one loses its answer.
    pub(super) fn allow(&self, calls: u64) {
        self.calls_left.store(calls, Ordering::Relaxed);
    }

    pub(super) fn back_up(&self, at: Wall) -> Option<Vec<u8>> {
        let mut bytes = Vec::new();
        backup::write(&*self.direct(), &BackupHeader { at, version: String::new() }, &mut bytes).ok()?;
        Some(bytes)
    }

    pub(super) fn restore(&self, bytes: &[u8], now: Wall) {
        let store = empty();
        backup::restore(bytes, &*store, now).unwrap();
        *self.store.lock().unwrap() = store;
    }

    fn call<T>(&self, call: impl FnOnce(&dyn GlobalStore) -> Result<T, StoreError>) -> Result<T, StoreError> {
        let left = self.calls_left.load(Ordering::Relaxed);
        self.allow(left.saturating_sub(1));
        match left {
            0 => Err(unreachable(WriteEffect::No)),
            1 => call(&*self.direct()).and(Err(unreachable(WriteEffect::Perhaps))),
            _ => call(&*self.direct()),
        }
    }
}

impl GlobalStore for Global {
    fn get(&self, key: &str) -> Result<Option<Row>, StoreError> {
        self.call(|store| store.get(key))
    }
    fn range(&self, prefix: &str) -> Result<Vec<(String, Row)>, StoreError> {
        self.call(|store| store.range(prefix))
    }
    fn txn(&self, txn: Txn) -> Result<TxnOutcome, StoreError> {
        self.call(|store| store.txn(txn))
    }
}
