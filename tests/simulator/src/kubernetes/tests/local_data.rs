//! An application whose data exists only in its own cluster is served by one cluster at a time (I21).

use super::measured::last_input;
use super::{AWS, Checked, EU, GCP, World, fresh};
use crate::kubernetes::scenarios::{FOLLOWERS, NO_QUORUM};
use tidegate_domain::RegionName;
use tidegate_planner::lint::{self, LintRule};

fn application(data: &str, edits: &[(&str, &str)]) -> Checked {
    let follower = format!("service: eu }}\n  followers: [{{ deployment: redis, data: {data} }}]");
    let own = [
        (FOLLOWERS.0, &*follower),
        (EU, "scaledBy: tidegate\n  estimated: true\n  minReplicas: 1\n  clusters: [aws-de, gcp-nl]"),
    ];
    let mut checked = fresh(&[&own, edits].concat());
    for cluster in ["aws-de", "gcp-nl"] {
        checked.0.deployment("redis", cluster).scale(1);
    }
    super::start_in_aws(&mut checked.0, "eu", 40);
    checked.0.run(200);
    assert_eq!(checked.0.rps(0, AWS), 400);
    checked
}

fn reaches_two_clusters(world: &mut World) -> bool {
    let split = &world.applied.as_ref().unwrap().1.splits[0];
    split.weights.len() + split.spill.len() > 1
}

#[test]
fn surge_reaches_the_other_cluster_only_if_the_data_is_a_cache() {
    for data in ["local", "cache"] {
        let world = &mut application(data, &[]).0;
        world.deployment("eu", "aws-de").quota = Some(40);
        world.demand_percent = 150;
        world.run(60);
        assert_eq!(reaches_two_clusters(world), data == "cache");
        assert!(world.rps(0, AWS) + world.rps(0, GCP) >= 599);
        assert_eq!(world.replicas("redis"), [1, 0, 1, 0]);
    }
}

#[test]
fn failover_moves_it_whole_and_only_an_operator_moves_it_back() {
    for edits in [&[][..], &NO_QUORUM] {
        let world = &mut application("local", edits).0;
        world.set_provider_down("aws", true);
        assert_eq!(world.run_until(10, reaches_two_clusters), None);
        assert_eq!(world.rps(0, GCP), 400);
        assert!(world.logged("the data of shop/redis stays behind in aws/eu-central-1"));
        world.set_provider_down("aws", false);
        world.restart_server().unwrap();
        assert_eq!(world.run_until(300, |world| world.rps(0, GCP) < 400), None);
        let answer = world.drain(GCP).unwrap();
        assert!(answer.messages.concat().contains("stays behind in gcp/europe-west4"), "{answer:?}");
        assert!(world.run_until(30, |world| world.rps(0, AWS) > 0).is_some());
        let now = world.now;
        assert_eq!((world.rps(0, AWS), world.deployment("eu", "aws-de").ready(now)), (400, 40));
        assert!(world.replay().unwrap() > 0);
    }
}

#[test]
fn short_fault_is_a_detour_only_if_the_data_is_a_cache() {
    for data in ["local", "cache"] {
        let world = &mut application(data, &[]).0;
        world.set_provider_down("aws", true);
        world.run(10);
        assert_eq!(world.rps(0, AWS), 0);
        world.set_provider_down("aws", false);
        assert_eq!(world.run_until(25, |world| world.rps(0, AWS) > 0).is_some(), data == "cache");
    }
}

#[test]
fn cluster_without_the_data_store_gets_neither_a_drain_nor_a_failover() {
    let world = &mut application("local", &[]).0;
    world.deployment("redis", "gcp-nl").scale(0);
    world.run(5);
    assert!(format!("{:?}", world.drain("aws").unwrap_err()).contains("has local data"));
    world.set_provider_down("aws", true);
    assert_eq!(world.run_until(20, |world| world.rps(0, GCP) > 0), None);
    world.set_provider_down("aws", false);
    world.run(15);
    assert_eq!(world.rps(0, AWS), 400);
}

#[test]
fn i21_detects_a_second_cluster() {
    let input = last_input(&application("local", &[]).0);
    let mut output = tidegate_planner::cycle(&input);
    assert_eq!(lint::check(&input, &output), []);
    let other = input.fleet.region(&RegionName::new(GCP).unwrap()).unwrap();
    output.state.plan.as_mut().unwrap().splits[0].spill.push(vec![other]);
    assert!(lint::check(&input, &output).iter().any(|violation| violation.rule == LintRule::LocalData));
}
