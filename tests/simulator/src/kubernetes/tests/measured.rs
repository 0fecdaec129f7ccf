//! Shedding and overflow by the measured load. The class `eu` declares 400 rps, and a pod takes 10.

use super::{AWS, AZURE, Checked, EU, GCP, World, fresh, settled};
use tidegate_controller::history;
use tidegate_domain::{Bps, CycleInput, PoolProblem, ProblemKind, Serving};
use tidegate_planner::lint::{self, LintRule};
use tidegate_store::Store as _;
use tidegate_store::record::read_input;

fn shed_percent(world: &World, class: usize) -> u16 {
    let (_, plan) = world.applied.as_ref().unwrap();
    let Serving::Routed { shed } = plan.splits[class].serving else { panic!("the class is not routed") };
    shed.get() / 100
}

/// The stored input of the newest decision.
pub(super) fn last_input(world: &World) -> CycleInput {
    let decision = history::decision(&world.store, world.model().decision.unwrap().id).unwrap().unwrap();
    read_input(decision.input, |hash| world.store.get_blob(hash).unwrap()).unwrap()
}

/// Only Azure is left for `eu`, with 16 pods, and the real load is a fifth of the declared demand.
fn after_an_outage() -> Checked {
    let mut checked = settled(&[(EU, "scaledBy: tidegate\n  clusters: [aws-de, azure-nl]")]);
    let world = &mut checked.0;
    world.deployment("eu", "azure-nl").quota = Some(16);
    world.demand_percent = 20;
    world.run(40);
    world.set_provider_down("aws", true);
    world.run(20);
    checked
}

#[test]
fn shedding_follows_the_measured_load_while_reports_are_fresh() {
    let world = &mut after_an_outage().0;
    assert_eq!((shed_percent(world, 0), world.rps(0, AZURE)), (0, 80));
    assert!(!world.alarms().contains("is shed"), "{}", world.alarms());
    world.demand_percent = 80;
    world.run(20);
    // The measured level ignores a rise of up to 1/32.
    assert!((150..=165).contains(&world.rps(0, AZURE)), "{}", world.rps(0, AZURE));
    assert!(world.alarms().contains("is shed"), "{}", world.alarms());
    world.proxies_report = false;
    world.run(10);
    assert_eq!(shed_percent(world, 0), 60);
    assert!(world.replay().unwrap() > 0);
}

#[test]
fn restarted_server_does_not_shed_by_the_declared_demand_until_it_knows_the_load() {
    let world = &mut after_an_outage().0;
    world.restart_server().unwrap();
    for second in 0..30 {
        world.run(1);
        assert_eq!(shed_percent(world, 0), 0, "after {second} s");
    }
}

#[test]
fn pool_with_pods_on_a_forbidden_node_is_not_scaled_down() {
    let world = &mut settled(&[]).0;
    let in_aws = world.deployment("eu", "aws-de");
    // The agent leaves the new pods out of the ready ones.
    in_aws.broken_image = true;
    in_aws.problems.push(PoolProblem { kind: ProblemKind::Forbidden, message: "a node is abroad".to_owned() });
    world.demand_percent = 150;
    assert!(world.run_until(100, |world| world.alarms().contains("did not become ready")).is_some());
    let raised = world.deployment("eu", "aws-de").replicas;
    assert!(raised > 40, "{raised}");
    world.run(60);
    assert!(world.deployment("eu", "aws-de").replicas >= raised);
}

#[test]
fn outage_passes_over_a_cluster_whose_gateway_is_closed_by_a_forbidden_node() {
    let world = &mut settled(&[]).0;
    let in_gcp = world.deployment("eu", "gcp-nl");
    in_gcp.canaries = 1;
    in_gcp.withdrawn = true;
    in_gcp.problems.push(PoolProblem { kind: ProblemKind::Forbidden, message: "a node is abroad".to_owned() });
    world.run(5);
    world.set_provider_down("aws", true);
    assert!(world.run_until(60, |world| world.rps(0, AZURE) > 0).is_some());
    assert_eq!(world.replicas("eu")[2], 0);
}

#[test]
fn region_limit_sheds_no_lower_priority_for_declared_load_that_nobody_sends() {
    let everywhere_small = ("capacity: 1000000 rps", "capacity: 100 rps");
    let world = &mut settled(&[everywhere_small, ("permitted: [anywhere]", "permitted: [DE, NL]")]).0;
    assert!(shed_percent(world, 1) >= 99);
    // Pods are planned for the share that the demand leaves, so `open` has only one in each of its regions.
    world.demand_percent = 5;
    world.run(60);
    assert_eq!(shed_percent(world, 0), 0);
    assert_eq!(shed_percent(world, 1), 0);
}

#[test]
fn linter_refuses_to_admit_more_than_the_measured_load_allows() {
    let world = &mut after_an_outage().0;
    world.demand_percent = 80;
    world.run(20);
    let input = last_input(world);
    let mut output = tidegate_planner::cycle(&input);
    assert_eq!(lint::check(&input, &output), []);
    output.state.plan.as_mut().unwrap().measured_shed[0].shed = Bps::ZERO;
    assert!(lint::check(&input, &output).iter().any(|violation| violation.rule == LintRule::Limit));
}

#[test]
fn load_beyond_unscaled_pods_overflows_and_raises_an_alarm_only_without_spare_pods() {
    let world = &mut fresh(&[(EU, "")]).0;
    world.deployment("eu", "aws-de").scale(40);
    world.run(30);
    world.deployment("eu", "gcp-nl").scale(40);
    world.run(30);
    assert_eq!(world.rps(0, AWS), 400);
    world.deployment("eu", "aws-de").scale(10);
    world.run(5);
    assert_eq!((world.rps(0, AWS), world.rps(0, GCP)), (100, 300));
    assert_eq!(world.alarms(), "");
    world.deployment("eu", "gcp-nl").scale(10);
    world.run(5);
    assert_eq!(world.rps(0, AWS) + world.rps(0, GCP), 400, "an overload is not shed");
    let alarm = "shop/eu in gcp-nl: Deployment shop/eu gets more requests than its ready pods can take";
    assert!(world.alarms().contains(alarm), "{}", world.alarms());
    assert!(world.replay().unwrap() > 0);
}
