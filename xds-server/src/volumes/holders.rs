//! Tells the controller which cluster holds each workload's volumes, and whether its pods are away on purpose.

use super::Records;
use std::collections::BTreeMap;
use tidegate_controller::{Model, VolumeHolder};
use tidegate_domain::{DeploymentName, Millis, Wall};
use tidegate_volumes::VolumeRecord;

/// The part of each record that the controller plans with.
pub(super) fn holders(records: &Records, model: Option<&Model>, now: Wall) -> BTreeMap<DeploymentName, VolumeHolder> {
    let mut holders = BTreeMap::new();
    for (workload, record) in records {
        let time_to_start = model.and_then(|model| time_to_start(model, workload, &record.holder));
        let stopped = record.is_stopped() || time_to_start.is_some_and(|limit| is_restarting(record, limit, now));
        let holder = VolumeHolder { cluster: record.holder.clone(), bytes: record.bytes(), stopped };
        holders.insert(workload.clone(), holder);
    }
    holders
}

/// How long the workload's pods may take to become ready in `cluster`. `None` while its agent is silent: the cluster
/// may be lost, and only probes can show that.
fn time_to_start(model: &Model, workload: &DeploymentName, cluster: &str) -> Option<Millis> {
    let fleet = &model.fleet;
    let is_holder =
        |pool| fleet.placement_of(pool).deployment == *workload && fleet.cluster_of(pool).name.as_str() == cluster;
    let (pool, _) = fleet.pools().find(|(pool, _)| is_holder(*pool))?;
    let observed = model.pods.pools.get(pool.at())?;
    observed.fresh.then(|| fleet.placement_of(pool).ready_timeout)
}

/// Whether a move stopped the holder's pods, and was abandoned less than `limit` ago. Probes fail until the pods are
/// back. If those failures counted, a provider that runs nothing else would be declared down.
fn is_restarting(record: &VolumeRecord, limit: Millis, now: Wall) -> bool {
    let Some(last) = &record.last else { return false };
    let is_abandoned = last.error.is_some();
    let had_stopped_pods = last.migration.stopped_ms.is_some();
    is_abandoned && had_stopped_pods && now - Wall(last.ended_ms) < limit
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_volumes::{Cause, Migration, Outcome};

    fn after_move(stopped_ms: Option<i64>, error: Option<&str>) -> VolumeRecord {
        let migration = Migration {
            from: "de".to_owned(),
            to: "nl".to_owned(),
            cause: Cause::Drain,
            loss_max_ms: None,
            attestation: None,
            snapshots: false,
            began_ms: 0,
            stopped_ms,
            fenced_ms: None,
            source: None,
            is_retry: false,
            failed_backups: Vec::new(),
            loss_ms: None,
            copy_ms: 0,
        };
        let last = Outcome { migration, ended_ms: 1_000, error: error.map(str::to_owned) };
        VolumeRecord { last: Some(last), ..VolumeRecord::default() }
    }

    #[test]
    fn write_pause_is_unknown_after_the_clock_was_set_back() {
        let pause = |stopped_ms| {
            let outcome = after_move(Some(stopped_ms), None).last.unwrap();
            crate::volumes::render::ended(&outcome).write_pause_ms
        };
        assert_eq!([pause(400), pause(7_200_000)], [Some(600), None]);
    }

    #[test]
    fn pods_that_an_abandoned_move_stopped_get_a_limited_time_to_return() {
        let limit = Millis(60_000);
        let abandoned = after_move(Some(500), Some("the restore failed"));
        assert!(is_restarting(&abandoned, limit, Wall(2_000)));
        assert!(!is_restarting(&abandoned, limit, Wall(61_000)));
        assert!(!is_restarting(&after_move(None, Some("the backup failed")), limit, Wall(2_000)));
        assert!(!is_restarting(&after_move(Some(500), None), limit, Wall(2_000)));
    }
}
