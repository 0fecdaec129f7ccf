//! A guess refuses no request. The class `eu` has 400 rps, and a pod is said to take 10.

use super::{AWS, AZURE, Checked, EU, GCP, World, fresh, settled};
use crate::kubernetes::scenarios::{FOLLOWERS, NO_QUORUM};

const TWO_CLUSTERS: (&str, &str) = (EU, "scaledBy: tidegate\n  clusters: [aws-de, gcp-nl]");

#[test]
fn estimated_pods_take_all_the_load_and_declared_ones_do_not() {
    for (estimated, served) in [(true, 400..=400), (false, 95..=100)] {
        let placement = format!("{}\n  estimated: {estimated}", TWO_CLUSTERS.1);
        let world = &mut settled(&[(EU, &placement)]).0;
        world.deployment("eu", "gcp-nl").quota = Some(10);
        world.set_provider_down("aws", true);
        world.run(20);
        assert!(served.contains(&world.rps(0, GCP)), "{}", world.rps(0, GCP));
        assert_eq!(world.alarms().contains("is shed"), !estimated, "{}", world.alarms());
        assert!(world.replay().unwrap() > 0);
    }
}

#[test]
fn estimated_region_takes_what_a_declared_one_cannot() {
    let declared = ("1000000 rps, costPerMillion: $0.34", "125 rps, costPerMillion: $0.34");
    let estimated = ("1000000 rps, costPerMillion: $0.38", "125 rps, estimated: true, costPerMillion: $0.38");
    let world = &mut settled(&[declared, estimated, (EU, "scaledBy: tidegate\n  minReplicas: 40")]).0;
    world.set_provider_down("aws", true);
    world.run(20);
    assert!((98..=100).contains(&world.rps(0, GCP)), "{}", world.rps(0, GCP));
    assert!(world.rps(0, AZURE) >= 300, "{}", world.rps(0, AZURE));
    assert!(world.replay().unwrap() > 0);
}

#[test]
fn nodes_that_seem_full_still_get_pods_requested() {
    let world = &mut settled(&[TWO_CLUSTERS]).0;
    world.deployment("eu", "gcp-nl").node_headroom = Some(0);
    world.run(5);
    world.set_provider_down("aws", true);
    assert!(world.run_until(20, |world| world.rps(0, GCP) == 400).is_some());
}

#[test]
fn follower_that_is_broken_everywhere_stops_neither_failover_nor_recovery() {
    let world = &mut settled(&[FOLLOWERS, TWO_CLUSTERS]).0;
    world.run(20);
    for cluster in ["aws-de", "gcp-nl"] {
        world.deployment("search", cluster).readiness_lost = true;
    }
    world.run(5);
    world.set_provider_down("aws", true);
    assert!(world.run_until(30, |world| world.rps(0, GCP) == 400).is_some());
    world.set_provider_down("aws", false);
    assert_eq!(world.run_until(200, |world| !world.serves_everything()), None);
}

/// Both clusters run the whole application, and Tidegate scales nothing. `ads` has these further keys.
fn observed(ads: &str) -> Checked {
    let follower = format!("service: eu }}\n  followers: [{{ deployment: ads, {ads} }}]");
    let mut checked = fresh(&[(FOLLOWERS.0, &follower), (EU, "clusters: [aws-de, gcp-nl]")]);
    for cluster in ["aws-de", "gcp-nl"] {
        checked.0.deployment("eu", cluster).scale(50);
        checked.0.deployment("ads", cluster).scale(1);
    }
    checked.0.run(200);
    assert_eq!(checked.0.rps(0, AWS), 400);
    checked
}

#[test]
fn unscaled_follower_has_its_ready_timeout_to_return() {
    let world = &mut observed("fixed: true").0;
    world.deployment("ads", "aws-de").readiness_lost = true;
    assert_eq!(world.run_until(35, |world| world.rps(0, AWS) < 400), None);
    assert!(world.run_until(15, |world| world.rps(0, GCP) >= 395).is_some());
}

#[test]
fn optional_follower_moves_nothing() {
    let world = &mut observed("optional: true").0;
    world.deployment("ads", "aws-de").readiness_lost = true;
    assert_eq!(world.run_until(100, |world| world.rps(0, AWS) < 400), None);
}

#[test]
fn worker_follows_its_traffic_without_a_quorum() {
    let worker = ("replicas: 6", "replicas: 6, safeToRunTwice: true");
    let world = &mut settled(&[NO_QUORUM[0], NO_QUORUM[1], worker]).0;
    assert_eq!(world.replicas("mailer"), [6, 0, 0, 0]);
    world.set_provider_down("aws", true);
    assert!(world.run_until(30, |world: &mut World| world.replicas("mailer")[2] == 6).is_some());
}
