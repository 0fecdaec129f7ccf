//! The checks before a move stops the writers, and its estimate.

use super::*;
use tidegate_proto::v1::{BackupInventory, RestoreNodes};

impl World {
    /// Begins a planned move, and finishes its first backup.
    fn copy(&mut self) {
        self.record = self.request(&planned_move()).unwrap();
        self.finish_backup();
    }

    fn stop_blocker(&self) -> String {
        assert_eq!(self.record.phase, Phase::Copying);
        stop_blocker(&self.record, &self.facts, self.record.migration.as_ref().unwrap()).unwrap()
    }

    fn has_warning(&self, text: &str) -> bool {
        target_warnings(&self.record, &self.facts, "b", false).iter().any(|warning| warning.contains(text))
    }

    fn restore_nodes(&mut self) -> &mut RestoreNodes {
        self.volumes("b").restore_nodes.get_or_insert_default()
    }
}

/// The fault must refuse a planned move, hold back one that has begun, and only warn about a failover.
fn check_node_fault(fault: fn(&mut World), text: &str) {
    let mut world = World::backed_up();
    let begun = world.request(&planned_move()).unwrap();
    fault(&mut world);
    assert!(world.request(&planned_move()).unwrap_err().contains(text));
    assert!(world.request(&failover(None)).is_ok());
    assert!(world.has_warning(text) && world.has_risk(text));
    world.record = begun;
    world.finish_backup();
    assert!(world.stop_blocker().contains(text));
}

#[test]
fn full_nodes_hold_back_a_move_but_not_a_failover() {
    check_node_fault(|world| world.cluster("b").report.as_mut().unwrap().node_headroom = Some(0), "fit 0 of 1 pods");
}

#[test]
fn tainted_nodes_hold_back_a_move_but_not_a_failover() {
    check_node_fault(|world| world.restore_nodes().velero_problem = "tainted".into(), "cluster b: tainted");
}

#[test]
fn misconfigured_gate_holds_back_a_move_but_not_a_failover() {
    let fault = |world: &mut World| {
        world.restore_nodes().pod_nodes = vec!["n1".into()];
        world.cluster("b").gates.insert("n1".into(), "no watchdog".into());
    };
    check_node_fault(fault, "csi-gate on node n1 of b: no watchdog");
}

#[test]
fn writers_run_until_the_targets_gate_reports() {
    let mut world = World::backed_up();
    world.cluster("a").gates.insert("n0".into(), String::new());
    world.restore_nodes().pod_nodes = vec!["n1".into()];
    world.copy();
    assert!(world.stop_blocker().contains("no csi-gate reports from node n1 of b"));
    world.cluster("b").gates.insert("n1".into(), String::new());
    world.step();
    assert_eq!(world.record.phase, Phase::Stopping);
}

#[test]
fn automatic_failover_prefers_a_target_without_known_faults() {
    let target = |faulty: &[&str]| {
        let mut world = World::backed_up();
        world.facts.clusters.extend([cluster("c")]);
        world.step();
        for name in faulty {
            world.volumes(name).restore_nodes.get_or_insert_default().velero_problem = "tainted".into();
        }
        let mut draft = crate::draft::Draft::new(&world.record, &world.facts);
        draft.follow("c", &Cause::Outage).unwrap();
        draft.next.migration.unwrap().to
    };
    assert_eq!([target(&[]), target(&["c"]), target(&["b", "c"])], ["c", "b", "c"]);
}

#[test]
fn failover_tries_a_recovery_point_twice_if_the_target_has_it() {
    let mut world = World::backed_up();
    for _ in 0..2 {
        world.wait(MINUTE);
        world.step();
        world.finish_backup();
    }
    let [newest, deleted, oldest] = [0, 1, 2].map(|i| world.record.backups[i].name.clone());
    let visible = vec![newest.clone(), oldest.clone()];
    world.volumes("b").backups = Some(BackupInventory { visible, ..BackupInventory::default() });
    world.cluster("a").report = None;
    world.record = world.request(&failover(None)).unwrap();
    world.step();
    let mut tried = Vec::new();
    while let Some(migration) = &world.record.migration {
        tried.push(migration.source.as_ref().unwrap().name.clone());
        let name = world.record.task.clone().unwrap().name;
        world.volumes("b").task = Some(TaskReport { name, state: State::Failed.into(), ..TaskReport::default() });
        world.step();
    }
    assert_eq!(tried, [newest.clone(), newest.clone(), deleted.clone(), oldest.clone(), oldest.clone()]);
    assert_eq!(world.record.last.unwrap().migration.failed_backups, [newest, deleted, oldest]);
}

#[test]
fn deleted_newest_backup_is_a_risk_until_it_is_replaced() {
    let mut world = World::new();
    world.facts.settings.backup_every = Millis::HOUR;
    world.step();
    world.finish_backup();
    let deleted = world.record.backups[0].name.clone();
    let risk = format!("no longer has the newest backup {deleted}");

    world.volumes("a").backups = Some(BackupInventory::default());
    assert!(!world.has_risk(&risk), "the agent may not have its next order yet");
    world.volumes("a").backups.as_mut().unwrap().visible = vec![deleted.clone()];
    world.wait(Millis(2 * MINUTE.0));
    world.step();
    assert!(!world.has_risk(&risk) && world.record.task.is_none());

    world.volumes("a").backups = Some(BackupInventory::default());
    world.step();
    assert!(world.has_risk(&risk));
    let name = world.record.task.clone().expect("no replacement was ordered").name;
    world.volumes("a").task = Some(TaskReport { name, state: State::Failed.into(), ..TaskReport::default() });
    world.step();
    world.step();
    assert_eq!(world.record.task, None, "a failed replacement waits like any other backup");

    world.wait(MINUTE);
    world.step();
    world.finish_backup();
    assert!(!world.has_risk("no longer has"));
    assert_eq!(world.record.backups[1].name, deleted, "it may still be in the bucket");

    world.wait(Millis(2 * MINUTE.0));
    world.step();
    assert!(world.has_risk("no longer has"));
    assert_eq!(world.record.task, None, "a deleted replacement waits for the schedule");
}

#[test]
fn backup_that_is_stuck_in_the_queue_is_a_risk() {
    let mut world = World::new();
    world.facts.settings.copy_timeout = Millis::HOUR;
    world.step();
    world.volumes("a").backups = Some(BackupInventory { queued: "nightly".into(), ..BackupInventory::default() });
    assert!(!world.has_risk("backups are late"));
    world.wait(Millis(4 * MINUTE.0));
    assert!(world.has_risk("busy with backup nightly"));
}

#[test]
fn older_gates_and_an_older_agent_only_warn() {
    let mut world = World::backed_up();
    assert!(world.has_warning("has not checked its nodes") && world.has_warning("Velero finds the backups"));
    world.restore_nodes().pod_nodes = vec!["n1".into()];
    assert!(world.has_risk("no csi-gate reports from node n1 of b"));
    world.copy();
    assert_eq!(world.record.phase, Phase::Stopping);
}

#[test]
fn writers_run_until_the_queue_is_free() {
    let mut world = World::backed_up();
    world.volumes("a").backups = Some(BackupInventory { queued: "nightly".into(), ..BackupInventory::default() });
    world.copy();
    assert!(world.stop_blocker().contains("backup nightly"));
    assert_eq!(order(Some(&world.record), &world.facts.settings, "a", false).replicas, Some(1));
    world.volumes("a").backups = Some(BackupInventory::default());
    world.step();
    assert_eq!(world.record.phase, Phase::Stopping);
}

#[test]
fn writers_run_until_the_target_has_no_pods() {
    const LEFTOVER: &str = "cluster b still has pods of shop/db";
    for pods in [[2, 0], [0, 1]] {
        let mut world = World::backed_up();
        let set_pods = |world: &mut World, [running, unschedulable]: [u32; 2]| {
            let report = world.cluster("b").report.as_mut().unwrap();
            report.running = running;
            report.unschedulable = unschedulable;
        };
        set_pods(&mut world, pods);
        assert!(world.has_risk(LEFTOVER) && world.has_warning(LEFTOVER));
        assert!(world.request(&failover(None)).is_ok());
        world.copy();
        assert!(world.stop_blocker().contains(LEFTOVER));
        set_pods(&mut world, [0, 0]);
        world.step();
        assert_eq!(world.record.phase, Phase::Stopping);
    }
}

#[test]
fn move_is_abandoned_with_running_writers_if_the_target_finds_no_backup() {
    let mut world = World::backed_up();
    world.volumes("b").backups = Some(BackupInventory::default());
    world.copy();
    assert!(world.stop_blocker().contains("has not found any"));
    world.wait(Millis(5 * MINUTE.0));
    world.step();
    let outcome = world.record.last.clone().unwrap();
    assert!(outcome.error.unwrap().contains("has not found backup"));
    assert_eq!(outcome.migration.stopped_ms, None);
    assert!(world.has_risk("has not found backup") && world.request(&failover(None)).is_ok());
}

#[test]
fn move_does_not_wait_for_a_target_that_has_the_previous_backup() {
    let mut world = World::backed_up();
    let visible = vec![world.record.backups[0].name.clone()];
    world.volumes("b").backups = Some(BackupInventory { visible, ..BackupInventory::default() });
    world.wait(Millis(10 * MINUTE.0));
    world.copy();
    assert_eq!(world.record.phase, Phase::Stopping);
}

#[test]
fn backups_and_moves_stay_within_the_providers_snapshot_limit() {
    let mut world = World::new();
    world.facts.settings.backup_every = Millis(20 * MINUTE.0);
    world.volumes("a").snapshots_per_hour = 2;
    for _ in 0..2 {
        world.step();
        world.finish_backup();
        world.wait(Millis(20 * MINUTE.0));
    }
    world.step();
    assert_eq!(world.record.task, None);
    world.wait(Millis(4 * MINUTE.0));
    assert!(world.has_risk("backups are late, because the provider of a"));
    world.record = world.request(&planned_move()).unwrap();
    world.step();
    assert!(world.stop_blocker().contains("no further snapshot"));
    world.wait(Millis(16 * MINUTE.0));
    world.step();
    assert_eq!(world.record.phase, Phase::Stopping);
}

#[test]
fn snapshots_are_used_only_within_their_scope() {
    let uses_snapshots = |target: &str| {
        let mut world = World::backed_up();
        world.cluster("a").snapshot_scope = Some("aws/eu-central-1".into());
        world.cluster("b").snapshot_scope = Some(target.into());
        world.request(&planned_move()).unwrap().migration.unwrap().snapshots
    };
    assert!(uses_snapshots("aws/eu-central-1"));
    assert!(!uses_snapshots("aws/eu-west-1"));
}

#[test]
fn source_keeps_the_volumes_if_the_restored_ones_cannot_be_fenced() {
    let mut world = World::backed_up();
    world.copy();
    world.holder().replicas = 0;
    world.step();
    world.step();
    world.finish_backup();
    assert_eq!(world.record.phase, Phase::Restoring);
    let name = world.record.task.clone().unwrap().name;
    let claims = vec![VolumeClaim { pinned: "is not a CSI volume".into(), ..world.holder().claims[0].clone() }];
    world.volumes("b").task = Some(TaskReport { name, state: State::Done.into(), claims, ..TaskReport::default() });
    world.step();
    assert_eq!(world.record.holder, "a");
    assert!(world.record.last.unwrap().error.unwrap().contains("in b is not a CSI volume"));
}

#[test]
fn estimate_uses_the_measured_backup_and_velero_sync() {
    let mut world = World::new();
    world.facts.settings.copy_rate = 1_000;
    world.holder().claims[0].bytes = 1_000_000;
    world.step();
    let estimated = |world: &World| estimate(&world.request(&planned_move()).unwrap(), &world.facts);
    // Two copies of the full claim, and a minute until the target finds the backup.
    assert_eq!(estimated(&world).write_pause, Millis(2_060_000));
    assert!(!estimated(&world).is_measured);

    world.wait(Millis(30_000));
    world.finish_backup();
    world.record.backups[0].bytes = 100_000;
    // The backup took 30 s, and its files take 100 s to download.
    assert_eq!(estimated(&world).write_pause, Millis(190_000));
    assert_eq!(estimated(&world).duration, Millis(220_000));
    assert!(estimated(&world).is_measured);
}
