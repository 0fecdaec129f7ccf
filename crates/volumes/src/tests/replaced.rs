//! Volumes that are replaced under their claims, and data that was there before Tidegate.

use super::*;

const REPLACED: &str = "claim data in a has volume other instead of disk-a";

#[test]
fn replaced_volume_blocks_backups_and_moves_until_it_is_bound_again() {
    let mut world = World::backed_up();
    let recovery_points = world.record.backups.clone();
    let original = world.holder().claims.remove(0);
    world.step();
    world.holder().claims.push(VolumeClaim { volume_handle: "other".into(), ..original.clone() });
    world.facts.wall = Wall(0) + MINUTE + MINUTE;
    assert!(world.step().unwrap().starts_with(REPLACED));
    assert_eq!((&world.record.task, &world.record.backups), (&None, &recovery_points));
    for request in [planned_move(), failover(None)] {
        assert!(world.request(&request).unwrap_err().starts_with(REPLACED));
    }
    assert_eq!(world.request(&failover(Some(Millis::HOUR))).unwrap().phase, Phase::Fencing);

    world.holder().claims = vec![original];
    assert_eq!(world.step(), None);
    assert!(world.request(&planned_move()).is_ok());
}

#[test]
fn claim_may_return_empty_once_no_recovery_point_has_it() {
    let is_blocked_after = |backups: usize| {
        let mut world = World::new();
        let second =
            VolumeClaim { name: "data-1".into(), volume_handle: "disk-1".into(), ..world.holder().claims[0].clone() };
        world.holder().claims.push(second.clone());
        for _ in 0..=backups {
            world.step();
            world.finish_backup();
            world.holder().claims.truncate(1);
            world.facts.wall = world.facts.wall + MINUTE;
        }
        world.holder().claims.push(VolumeClaim { volume_handle: "other".into(), ..second });
        world.step().is_some()
    };
    assert!(is_blocked_after(2));
    assert!(!is_blocked_after(3));
}

#[test]
fn accepted_volume_has_no_loss_bound_until_its_first_backup() {
    let mut world = World::backed_up();
    world.holder().claims[0].volume_handle = "other".into();
    world.holder().claims[0].replaces = "an earlier disk".into();
    assert!(world.step().is_some());
    world.holder().claims[0].replaces = "disk-a".into();
    assert_eq!(world.step(), None);
    assert!(world.request(&failover(None)).unwrap_err().contains("no backup has completed"));
    world.finish_backup();
    assert!(world.request(&failover(None)).is_ok());
}

#[test]
fn move_is_abandoned_if_its_final_backup_is_of_another_volume() {
    let mut world = World::backed_up();
    world.record = world.request(&planned_move()).unwrap();
    world.finish_backup();
    world.holder().replicas = 0;
    world.step();
    world.step();
    assert_eq!(world.record.phase, Phase::FinalBackup);
    world.holder().claims[0].volume_handle = "other".into();
    world.finish_backup();
    assert!(world.record.last.unwrap().error.unwrap().starts_with(REPLACED));
}

#[test]
fn failover_is_abandoned_only_for_a_holder_that_returns_with_its_volumes() {
    let continues_after = |change: fn(&mut Vec<VolumeClaim>)| {
        let mut world = World::backed_up();
        world.record = world.request(&failover(None)).unwrap();
        change(&mut world.holder().claims);
        world.step();
        world.record.migration.is_some()
    };
    assert!(!continues_after(|_| {}));
    assert!(!continues_after(|claims| claims[0].volume_handle.clear()), "an older agent reports no handle");
    assert!(continues_after(|claims| claims[0].volume_handle = "other".into()));
    assert!(continues_after(|claims| claims[0].bound = false));
    assert!(continues_after(Vec::clear));
}

#[test]
fn replacement_is_remembered_across_a_restore_of_the_store() {
    let mut world = World::backed_up();
    world.holder().claims[0].volume_handle = "other".into();
    world.facts.incarnation += 1;
    world.step();
    assert!(world.step().unwrap().starts_with(REPLACED));
}

#[test]
fn no_holder_is_guessed_if_two_clusters_have_data_from_before() {
    let mut world = World::new();
    world.holder().replicas = 0;
    let step = Coordinator::default().step(None, &world.facts);
    assert!(step.record.is_none() && step.blocked.unwrap().contains("which of a and b has the real data"));
}
