//! Stores the report of each drill as JSON, under a key of its own.
//!
//! The store keeps the last 100 reports, and each location's last completed one. If the leader changes, the report says
//! how much time was not measured. A drill of one service does not count as the location's last drill. After a drill
//! that `errors` ended, the loss is at best unverified until another is completed.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use tidegate_controller::{EndedDrill, keys};
use tidegate_incidents::drills::DrillRecord;
use tidegate_store::{Condition, Op, Store, StoreError, Txn};

/// This many reports are kept, and the last completed one of each location besides.
const REPORTS_MAX: usize = 100;
/// Deletions per transaction. Each drill adds only one report.
const DELETIONS_MAX: usize = 20;

fn key(id: u64) -> String {
    format!("{}{id:016x}", keys::DRILL)
}

/// A report that cannot be read is skipped, because it must not prevent the next drill.
fn decode(key: &str, bytes: &[u8]) -> Option<DrillRecord> {
    serde_json::from_slice(bytes)
        .inspect_err(|error| tracing::warn!("cannot read the drill report {key}: {error}"))
        .ok()
}

pub(super) fn read(store: &dyn Store, id: u64) -> Result<Option<DrillRecord>, StoreError> {
    let key = key(id);
    Ok(store.get(&key)?.and_then(|row| decode(&key, &row.value)))
}

/// Newest first.
pub(super) fn read_all(store: &dyn Store) -> Result<Vec<DrillRecord>, StoreError> {
    let (_, rows) = store.range(keys::DRILL)?;
    let mut records: Vec<DrillRecord> = rows.iter().filter_map(|(key, row)| decode(key, &row.value)).collect();
    // Each cell numbers its own drills, so the IDs are not in order.
    records.sort_by_key(|record| Reverse(record.report.started_ms));
    Ok(records)
}

pub(super) fn read_end(store: &dyn Store) -> Result<Option<EndedDrill>, StoreError> {
    Ok(store.get(keys::DRILL_END)?.and_then(|row| EndedDrill::decode(&row.value)))
}

/// Writes nothing if `term` has ended, because the report is then the next leader's.
pub(super) fn write(store: &dyn Store, record: &DrillRecord, term: u64) -> Result<(), StoreError> {
    let bytes = serde_json::to_vec(record).map_err(|error| StoreError::Invalid { what: error.to_string() })?;
    let put = Txn::of(vec![Op::put(key(record.report.id), bytes)]);
    let outcome = store.txn(put.when(keys::TERM, Condition::Value(term.to_be_bytes().to_vec())))?;
    if !outcome.succeeded {
        return Err(StoreError::Invalid { what: format!("a report from term {term}, which has ended") });
    }
    Ok(())
}

pub(super) fn prune(store: &dyn Store) -> Result<(), StoreError> {
    let mut completed = BTreeSet::new();
    let mut deletions = Vec::new();
    for (index, DrillRecord { report, .. }) in read_all(store)?.into_iter().enumerate() {
        let is_last_completed = report.completed_at_ms().is_some() && completed.insert(report.location);
        if index >= REPORTS_MAX && !is_last_completed && deletions.len() < DELETIONS_MAX {
            deletions.push(Op::delete(key(report.id)));
        }
    }
    if !deletions.is_empty() {
        store.txn(Txn::of(deletions))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_api::{DrillEnd, DrillOutcome, DrillPhase, DrillReport};
    use tidegate_incidents::drills::histories;
    use tidegate_store::Memory;

    fn finished(id: u64, location: &str, outcome: DrillOutcome) -> DrillRecord {
        let report = DrillReport {
            id,
            location: location.to_owned(),
            started_ms: id as i64,
            phase: DrillPhase::Finished,
            end: Some(DrillEnd { at_ms: id as i64, outcome, why: String::new() }),
            ..DrillReport::default()
        };
        DrillRecord { report, ..DrillRecord::default() }
    }

    fn store_in_term(term: u64) -> Memory {
        let store = Memory::new(1);
        store.txn(Txn::of(vec![Op::put(keys::TERM, term.to_be_bytes())])).unwrap();
        store
    }

    #[test]
    fn former_leader_cannot_write_a_report() {
        let store = store_in_term(2);
        let record = finished(7, "aws", DrillOutcome::Completed);
        assert!(write(&store, &record, 1).is_err());
        assert_eq!(read(&store, 7).unwrap(), None);
        write(&store, &record, 2).unwrap();
        assert_eq!(read(&store, 7).unwrap(), Some(record));
    }

    #[test]
    fn pruning_keeps_the_last_completed_drill_of_each_location() {
        let store = store_in_term(1);
        for id in 1..=REPORTS_MAX as u64 + 3 {
            let outcome = if id <= 2 { DrillOutcome::Completed } else { DrillOutcome::Errors };
            write(&store, &finished(id, "aws", outcome), 1).unwrap();
        }
        prune(&store).unwrap();

        let records = read_all(&store).unwrap();
        assert_eq!(records.len(), REPORTS_MAX + 1);
        assert_eq!(histories(&records)["aws"].completed_at_ms, Some(2));
    }
}
