//! The deletion of old backups, and the copies that remain where they may not be.

use super::*;
use tidegate_proto::v1::{BackupInventory, VolumeOrder};

impl World {
    fn order_for(&self, cluster: &str) -> VolumeOrder {
        order(Some(&self.record), &self.facts.settings, cluster, false)
    }

    fn deletes_backups(&self) -> bool {
        self.order_for("a").delete_older_than_ms.is_some()
    }

    fn take_next_backup(&mut self) {
        self.wait(MINUTE);
        self.step();
        self.finish_backup();
    }

    fn with_three_backups() -> Self {
        let mut world = Self::backed_up();
        for _ in 0..2 {
            assert!(!world.deletes_backups());
            world.take_next_backup();
        }
        assert!(world.deletes_backups());
        world
    }
}

#[test]
fn only_permitted_clusters_delete_backups_and_only_with_three_recovery_points() {
    let mut world = World::with_three_backups();
    assert_eq!(world.order_for("a").delete_older_than_ms, Some(MINUTE.0));
    assert_eq!(world.order_for("a").recovery_points[0], world.record.backups[0].name);
    assert_eq!(order(Some(&world.record), &world.facts.settings, "b", true).delete_older_than_ms, None);

    world.holder().claims[0].volume_handle = "other".into();
    world.step();
    assert!(!world.deletes_backups());
    world.holder().claims[0].replaces = "disk-a".into();
    world.step();
    world.take_next_backup();
    assert_eq!((world.record.backups.len(), world.deletes_backups()), (1, false));
}

#[test]
fn series_outlasts_a_restore_of_the_store_but_not_its_loss() {
    let mut world = World::with_three_backups();
    assert_eq!(world.order_for("a").backup_series, Some(0));
    world.facts.incarnation += 1;
    world.step();
    world.step();
    assert_eq!((world.order_for("a").backup_series, world.deletes_backups()), (Some(0), false));

    world.record = Coordinator::default().step(None, &world.facts).record.unwrap();
    world.step();
    assert_eq!(world.order_for("a").backup_series, Some(world.facts.wall.0));
}

#[test]
fn forbidden_bucket_is_a_risk_and_nothing_in_it_is_deleted() {
    for is_moving in [false, true] {
        let mut world = World::with_three_backups();
        if is_moving {
            world.record = world.request(&planned_move()).unwrap();
        }
        world.facts.bucket_forbidden = Some("residency forbids the bucket".into());
        assert!(world.has_risk("residency forbids the bucket"));
        world.step();
        assert_eq!((world.record.phase, world.deletes_backups()), (Phase::Serving, false));
    }
}

#[test]
fn backup_that_velero_would_delete_is_a_risk() {
    let mut world = World::backed_up();
    assert!(world.has_risk("even if it is the last copy"));
    world.record.backups[0].is_kept = true;
    assert!(!world.has_risk("even if it is the last copy"));
}

#[test]
fn volume_in_a_forbidden_cluster_is_a_risk_after_its_claim_is_gone() {
    let mut world = World::backed_up();
    world.cluster("b").report.as_mut().unwrap().claims.clear();
    world.volumes("b").persistent_volumes = vec!["pvc-1".into()];
    assert!(!world.has_risk("has a copy"));
    world.cluster("b").permitted = false;
    assert!(world.has_risk("has a copy in pvc-1"));
}

#[test]
fn backups_in_an_earlier_location_are_a_risk() {
    let mut world = World::backed_up();
    let other_locations = vec!["us".into()];
    world.volumes("b").backups = Some(BackupInventory { other_locations, ..BackupInventory::default() });
    assert!(world.has_risk("backups remain in location us"));
}
