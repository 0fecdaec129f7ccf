//! Reads the records of batches, and writes them by compare-and-set. Every call blocks.

use std::collections::BTreeMap;
use tidegate_domain::{Batch, Incarnation};
use tidegate_global::backup::RUNS;
use tidegate_global::lock::Guard;
use tidegate_global::{GlobalStore, incarnation, incarnation_is};
use tidegate_runs::{DecodeError, Record};
use tidegate_store::{Condition, Op, Row, StoreError, Txn};

/// Key prefix of the time at which a cell's leader last began to use a separate global store. Both stores have it.
const LAST_USE: &str = "runs-last-use/";
/// No store has this incarnation, so the next step treats a record that has it as restored.
const OUTDATED: u64 = u64::MAX;

/// It names the CronJob, so that renaming a Placement keeps its grants.
pub(super) fn key(batch: &Batch) -> String {
    format!("{RUNS}{}/{}", batch.cron_job.namespace, batch.cron_job.name)
}

/// All records, as of one read.
#[derive(Debug)]
pub(super) struct Records {
    pub(super) incarnation: Incarnation,
    rows: BTreeMap<String, Row>,
}

impl Records {
    pub(super) fn read(store: &dyn GlobalStore) -> Result<Self, StoreError> {
        let incarnation = incarnation(store)?;
        Ok(Self { incarnation, rows: store.range(RUNS)?.into_iter().collect() })
    }

    pub(super) fn get(&self, key: &str) -> Result<Option<Record>, DecodeError> {
        self.rows.get(key).map(|row| Record::decode(&row.value)).transpose()
    }

    /// Returns false if, since the read, the record has changed, the store was restored or the lock was lost.
    pub(super) fn write(
        &self,
        store: &dyn GlobalStore,
        key: &str,
        record: &Record,
        guard: Option<&Guard>,
    ) -> Result<bool, StoreError> {
        let mut txn = Txn::of(vec![Op::put(key, record.encode())]).when(key, unchanged(self.rows.get(key))).urgent();
        txn.compares.push(incarnation_is(self.incarnation));
        if let Some(guard) = guard {
            txn = guard.apply(txn);
        }
        Ok(store.txn(txn)?.succeeded)
    }

    /// Marks the records of removed batches as observing. Their runs start without grants from now on, so a batch that
    /// returns must get a new mark. Returns whether all are marked.
    pub(super) fn retire_removed(&self, store: &dyn GlobalStore, batches: &[Batch]) -> Result<bool, StoreError> {
        let configured: Vec<String> = batches.iter().map(key).collect();
        let mut is_done = true;
        for removed in self.rows.keys().filter(|stored| !configured.contains(stored)) {
            if let Ok(Some(record)) = self.get(removed)
                && !record.observing
            {
                is_done &= self.write(store, removed, &Record { observing: true, ..record }, None)?;
            }
        }
        Ok(is_done)
    }

    /// Makes the next step of every batch set a new mark. Returns whether all records are written.
    fn outdate(&self, store: &dyn GlobalStore) -> Result<bool, StoreError> {
        let mut is_done = true;
        for key in self.rows.keys() {
            if let Ok(Some(record)) = self.get(key) {
                is_done &= self.write(store, key, &Record { incarnation: OUTDATED, ..record }, None)?;
            }
        }
        Ok(is_done)
    }

    fn has_current(&self) -> bool {
        self.rows.keys().any(|key| matches!(self.get(key), Ok(Some(record)) if record.incarnation != OUTDATED))
    }
}

fn unchanged(read: Option<&Row>) -> Condition {
    read.map_or(Condition::Absent, |row| Condition::Modified(row.modified))
}

/// Zero if there is no row.
fn time_in(row: Option<&Row>) -> i64 {
    row.and_then(|row| row.value.as_slice().try_into().ok()).map_or(0, i64::from_be_bytes)
}

/// Gives all batches a new mark if the separate `global` store may lack grants, because this cell has since used its
/// `own` store or another global one. Returns false if a concurrent write interfered.
///
/// Each leader writes a later time to both stores, so a global store with an earlier time has missed a leader. Unlike
/// an identity, that also tells a store from its copy. `cell` is empty in a fleet without cells.
pub(super) fn check_for_switch(
    own: &dyn GlobalStore,
    global: &dyn GlobalStore,
    cell: &str,
    now_ms: i64,
) -> Result<bool, StoreError> {
    let key = format!("{LAST_USE}cell-{cell}");
    let own_row = own.get(&key)?;
    let global_row = global.get(&key)?;
    let own_ms = time_in(own_row.as_ref());
    let global_ms = time_in(global_row.as_ref());
    let left = Records::read(own)?;
    // The own store always goes last, so that a crash in between hides no switch and feigns none.
    if global_ms < own_ms || left.has_current() {
        let is_done = Records::read(global)?.outdate(global)? && left.outdate(own)?;
        if !is_done {
            return Ok(false);
        }
    }
    let next_ms = now_ms.max(own_ms.max(global_ms).saturating_add(1));
    let put = || Txn::of(vec![Op::put(key.as_str(), next_ms.to_be_bytes())]).urgent();
    if !global.txn(put().when(key.as_str(), unchanged(global_row.as_ref())))?.succeeded {
        return Ok(false);
    }
    let is_written = own.txn(put().when(key.as_str(), unchanged(own_row.as_ref())))?.succeeded;
    // Both flags may name one store.
    Ok(is_written || time_in(own.get(&key)?.as_ref()) == next_ms)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use tidegate_runs::{Facts, step};
    use tidegate_store::Memory;
    use tidegate_store::record::INCARNATION;

    const KEY: &str = "runs/pay/monthly";

    #[test]
    fn write_fails_after_another_write_or_a_restore() {
        let store = tidegate_global::over(Arc::new(Memory::new(8)));
        let write = |read: &Records| read.write(&*store, KEY, &Record::default(), None).unwrap();
        for _ in 0..2 {
            let read = Records::read(&*store).unwrap();
            assert!(write(&read));
            assert!(!write(&read));
        }
        let read = Records::read(&*store).unwrap();
        store.txn(Txn::of(vec![Op::put(INCARNATION, 7_u64.to_be_bytes())])).unwrap();
        assert!(!write(&read));
    }

    fn empty() -> Arc<dyn GlobalStore> {
        tidegate_global::over(Arc::new(Memory::new(8)))
    }

    /// Stores a step at `now_ms`, and returns whether it set a new mark.
    fn sets_mark(store: &dyn GlobalStore, now_ms: i64) -> bool {
        let read = Records::read(store).unwrap();
        let next = step(read.get(KEY).unwrap().as_ref(), &Facts { now_ms, ..Facts::default() });
        assert!(read.write(store, KEY, &next, None).unwrap());
        next.mark_ms > now_ms
    }

    #[test]
    fn every_switch_of_stores_sets_a_new_mark_and_a_new_leader_does_not() {
        const OWN: usize = 0;
        let stores = [empty(), empty(), empty()];
        let mut previous = None;
        for (used, minute) in [1, 1, 2, 1, 1, OWN, 1, 2, 2, OWN].into_iter().zip(1_i64..) {
            // The check must not depend on a clock that advances.
            assert!(used == OWN || check_for_switch(&*stores[OWN], &*stores[used], "", 0).unwrap());
            assert_eq!(sets_mark(&*stores[used], minute * 60_000), previous != Some(used), "minute {minute}");
            previous = Some(used);
        }
    }

    #[test]
    fn cell_that_joins_sets_no_new_mark() {
        let global = empty();
        assert!(check_for_switch(&*empty(), &*global, "west", 0).unwrap());
        assert!(sets_mark(&*global, 0));
        assert!(check_for_switch(&*empty(), &*global, "east", 60_000).unwrap());
        assert!(!sets_mark(&*global, 60_000));
    }

    #[test]
    fn record_of_a_removed_batch_is_marked_as_observing() {
        let store = tidegate_global::over(Arc::new(Memory::new(8)));
        let read = || Records::read(&*store).unwrap();
        assert!(read().write(&*store, KEY, &Record::default(), None).unwrap());
        assert!(read().retire_removed(&*store, &[]).unwrap());
        assert!(read().get(KEY).unwrap().unwrap().observing);
    }
}
