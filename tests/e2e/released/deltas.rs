//! The inputs and the plan of a fleet with over 4,000 targets, which are stored as deltas.

use super::backup::Backup;
use super::{Release, V0_3, V0_4};
use anyhow::{Context, Result};
use tidegate_global::GlobalStore;
use tidegate_store::record::{BlobHash, assemble, base_of, decode_committed_plan, decode_fleet};

const BACKUP: &str = "large/store.backup.zst";

/// A release's run, in which `two/b` was drained and restored.
struct Run {
    release: Release,
    journal_entries: usize,
    decisions: u64,
    drain: u64,
}

const RUNS: [Run; 2] = [
    Run { release: V0_3, journal_entries: 18, decisions: 5, drain: 13 },
    Run { release: V0_4, journal_entries: 8, decisions: 3, drain: 5 },
];

#[test]
fn decisions_replay_from_a_chain_of_deltas() -> Result<()> {
    for run in RUNS {
        let store = Backup::read(run.release, BACKUP)?;
        let decisions = store.replay_journal(run.journal_entries)?;
        assert_eq!(decisions.len() as u64, run.decisions);
        assert!(decisions[1].summary.contains(&format!("drained by drain {}", run.drain)));
        let mut previous_input = None;
        for decision in decisions {
            assert_eq!(base_of(decision.input, |hash| store.blob(hash))?, previous_input);
            previous_input = Some(decision.input);
        }
    }
    Ok(())
}

#[test]
fn committed_plan_is_rebuilt_from_its_deltas() -> Result<()> {
    for run in RUNS {
        let store = Backup::read(run.release, BACKUP)?;
        let blob = |hash| store.blob(hash);
        let row = store.get("tidegate/v1/plan")?.context("no plan")?;
        let root = BlobHash(row.value.as_slice().try_into()?);
        assert!(base_of(root, blob)?.is_some());
        let committed = decode_committed_plan(&assemble(root, blob)?)?;
        assert_eq!((committed.generation, committed.decision), (run.decisions, run.decisions));
        let fleet = decode_fleet(&assemble(committed.fleet_blob, blob)?)?;
        assert_eq!(fleet.revision, committed.fleet);
        assert_eq!(fleet.endpoints.len(), 4_002);
    }
    Ok(())
}
