//! The inputs and the plan of a fleet with over 4,000 targets, which are stored as deltas.

use super::V0_3;
use super::backup::Backup;
use anyhow::{Context, Result};
use tidegate_global::GlobalStore;
use tidegate_store::record::{BlobHash, assemble, base_of, decode_committed_plan, decode_fleet};

const BACKUP: &str = "large/store.backup.zst";

#[test]
fn decisions_replay_identically_from_a_chain_of_deltas() -> Result<()> {
    let store = Backup::read(V0_3, BACKUP)?;
    let decisions = store.replay_journal(18)?;
    assert_eq!(decisions.len(), 5);
    assert!(decisions[1].summary.contains("drained by drain 13"));
    let mut previous_input = None;
    for decision in decisions {
        assert_eq!(base_of(decision.input, |hash| store.blob(hash))?, previous_input);
        previous_input = Some(decision.input);
    }
    Ok(())
}

#[test]
fn committed_plan_is_rebuilt_from_its_deltas() -> Result<()> {
    let store = Backup::read(V0_3, BACKUP)?;
    let blob = |hash| store.blob(hash);
    let row = store.get("tidegate/v1/plan")?.context("no plan")?;
    let root = BlobHash(row.value.as_slice().try_into()?);
    assert!(base_of(root, blob)?.is_some());
    let committed = decode_committed_plan(&assemble(root, blob)?)?;
    assert_eq!((committed.generation, committed.decision), (5, 5));
    let fleet = decode_fleet(&assemble(committed.fleet_blob, blob)?)?;
    assert_eq!(fleet.revision, committed.fleet);
    assert_eq!(fleet.endpoints.len(), 4_002);
    Ok(())
}
