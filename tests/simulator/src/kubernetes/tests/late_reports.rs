//! Decisions that are made before an agent has reported the result of its last write.

use super::*;

#[test]
fn pods_that_were_just_removed_get_no_traffic() {
    let world = &mut settled(&[]).0;
    world.drain("aws").unwrap();
    assert!(world.run_until(120, |w| w.rps(0, GCP) == 400).is_some());
    world.restore("aws").unwrap();
    let is_at_last_step = |w: &mut World| w.rps(0, GCP) == 0 && w.deployment("eu", "gcp-nl").replicas <= 4;
    assert!(world.run_until(600, is_at_last_step).is_some());

    world.clusters.get_mut(&Name::new("gcp-nl").unwrap()).unwrap().repeats_report = true;
    assert!(world.run_until(10, |w| w.deployment("eu", "gcp-nl").replicas == 0).is_some());
    world.drain("aws").unwrap();
    assert_eq!(world.run_until(2, |w| w.rps(0, GCP) > 0), None, "the report still has the removed pods");
    assert!(world.deployment("eu", "gcp-nl").replicas > 0);

    world.clusters.get_mut(&Name::new("gcp-nl").unwrap()).unwrap().repeats_report = false;
    assert!(world.run_until(120, |w| w.rps(0, GCP) == 400).is_some());
}
