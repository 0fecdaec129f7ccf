//! The deletion of old backups, and the copies that remain where they may not be.

use super::*;
use tidegate_proto::v1::BackupInventory;

impl World {
    fn delete_before(&self, cluster: &str) -> Option<i64> {
        order(Some(&self.record), &self.facts.settings, cluster, false).delete_before_ms
    }
}

#[test]
fn deletion_follows_the_newest_backup_and_not_the_clock() {
    let mut world = World::backed_up();
    assert_eq!(world.delete_before("a"), Some(-60_000));
    assert_eq!(world.delete_before("b"), None);
    let holder = world.cluster("a").report.take();
    world.wait(Millis::HOUR);
    world.step();
    assert_eq!(world.delete_before("a"), Some(-60_000));

    world.cluster("a").report = holder;
    world.step();
    world.finish_backup();
    assert_eq!(world.delete_before("a"), Some(3_540_000));
    assert_eq!(order(Some(&world.record), &world.facts.settings, "a", false).recovery_points.len(), 2);
}

#[test]
fn forbidden_bucket_is_a_risk_and_nothing_in_it_is_deleted() {
    let mut world = World::backed_up();
    world.facts.bucket_forbidden = Some("residency forbids the bucket".into());
    assert!(world.has_risk("residency forbids the bucket"));
    world.step();
    assert_eq!(world.delete_before("a"), None);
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
