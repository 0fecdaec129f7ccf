//! Verdicts on edges.

use super::*;
use tidegate_planner::health::undetectable_edges;

/// Sets what one prober sees of the first address of an edge.
fn set(input: &mut CycleInput, prober: &str, group: &str, state: TargetState) {
    let fleet = &input.fleet;
    let target = fleet.first_edge_target() + fleet.ingress.target_range(edge(fleet, group)).start;
    input.view.reports[vantage(fleet, prober).at()].as_mut().unwrap().targets[target] = state;
}

fn add_prober(fleet: Fleet, prober: &str, location: &str) -> Fleet {
    FleetBuilder { fleet }.vantage(prober, location).build()
}

/// Adds two probers in another region of aws.
fn with_neighbours(fleet: Fleet) -> Fleet {
    let fleet = FleetBuilder { fleet }.outside("aws/b", "DE", "europe").build();
    add_prober(add_prober(fleet, "aws-2", "aws/b"), "aws-3", "aws/b")
}

#[test]
fn dead_edge_is_left_in_one_cycle_and_takes_no_region_down() {
    let mut world = EdgeWorld::steady(fleet());
    world.failing = vec!["de"];
    world.tick();
    assert_eq!(world.health("de"), Health::Down);
    assert_eq!(world.shares(), [0, 10_000, 0]);
    assert!(world.has_alarm(&Alarm::EdgeDown { edge: world.edge("de") }));
    assert!(world.w.output().verdicts.iter().all(|verdict| verdict.health == Health::Healthy));
}

#[test]
fn one_false_prober_moves_no_clients() {
    let mut world = EdgeWorld::steady(fleet());
    for prober in ["aws-1", "azure-1"] {
        world.tick_with(500, |input| set(input, prober, "de", TargetState::Failing));
        assert_ne!(world.health("de"), Health::Down);
        assert_eq!(world.shares(), [5_000, 5_000, 0]);
    }
}

#[test]
fn last_reports_of_a_dead_cloud_do_not_delay_the_verdict() {
    let mut world = EdgeWorld::steady(with_neighbours(fleet()));
    world.tick_with(500, |input| {
        set(input, "azure-1", "de", TargetState::Failing);
        set(input, "gcp-1", "de", TargetState::Failing);
    });
    assert_eq!(world.shares(), [0, 10_000, 0]);
}

#[test]
fn only_surviving_prober_is_enough_once_the_edges_own_cloud_is_silent() {
    let mut fleet = fleet();
    fleet.vantages.pop();
    let mut world = EdgeWorld::steady(with_neighbours(fleet));
    let last_reports = world.input().view.reports;
    let died = at(world.w.clock);
    let black_hole = |input: &mut CycleInput| {
        set(input, "azure-1", "de", TargetState::Failing);
        for prober in ["aws-1", "aws-2", "aws-3"] {
            let index = vantage(&input.fleet, prober).at();
            input.view.reports[index] = last_reports[index].clone();
        }
    };
    world.tick_with(1_000, black_hole);
    assert_eq!(world.shares(), [5_000, 5_000, 0]);
    assert_eq!(world.w.output().wake, Some(died + Millis(1_500)));
    world.tick_with(500, black_hole);
    assert_eq!(world.shares(), [0, 10_000, 0]);
}

#[test]
fn lone_voter_moves_clients_only_if_the_prober_beside_the_edge_agrees() {
    let mut fleet = fleet();
    fleet.vantages.pop();
    let mut world = EdgeWorld::steady(fleet);
    world.failing = vec!["de"];
    for _ in 0..6 {
        world.tick_with(500, |input| set(input, "aws-1", "de", TargetState::Ok));
    }
    assert_eq!(world.health("de"), Health::Unknown);
    assert_eq!(world.shares(), [5_000, 5_000, 0]);
    world.tick_with(500, |input| set(input, "azure-1", "de", TargetState::Ok));
    assert_eq!(world.health("de"), Health::Healthy);
    world.tick();
    assert_eq!(world.shares(), [0, 10_000, 0]);
}

#[test]
fn edge_without_enough_probers_is_named_with_the_fix() {
    let mut fleet = fleet_with_tiers(&[&["de", "nl"]]);
    fleet.vantages.pop();
    assert_eq!(undetectable_edges(&fleet), [""; 0]);
    fleet.vantages.pop();
    let expected = [
        "the death of group de alone would get no verdict; add a prober outside aws/a",
        "the death of group nl alone would get no verdict; add a second prober",
    ];
    assert_eq!(undetectable_edges(&fleet), expected);
}

#[test]
fn silence_and_a_restart_change_no_answer() {
    let mut world = EdgeWorld::steady(fleet());
    world.failing = vec!["de"];
    world.tick();
    let before = world.dns().clone();
    world.unseen = vec!["de", "nl", "spare", "us"];
    world.w.restart();
    world.run(20_000);
    assert_eq!(world.health("de"), Health::Unknown);
    assert_eq!(*world.dns(), before);
}

#[test]
fn edge_that_was_never_probed_takes_clients_only_from_dead_ones() {
    let mut world = EdgeWorld::new(fleet_with_tiers(&[&["de", "nl"]]));
    world.unseen = vec!["nl"];
    world.run(20_000);
    assert_eq!(world.shares(), [10_000, 0, 0]);
    world.failing = vec!["de"];
    world.tick();
    assert_eq!(world.shares(), [0, 10_000, 0]);
}

#[test]
fn failure_of_most_edges_waits_one_probe_interval() {
    let mut world = EdgeWorld::steady(fleet());
    world.failing = vec!["de", "nl", "us"];
    world.tick();
    assert_eq!(world.shares(), [5_000, 5_000, 0]);
    assert_eq!(world.w.output().wake, Some(at(world.w.clock + 500)));
    world.tick();
    assert_eq!(world.shares(), [0, 0, 10_000]);
}

#[test]
fn failure_of_most_edges_needs_a_strong_vote() {
    let fleet = FleetBuilder { fleet: fleet() }.outside("outside/a", "DE", "europe").build();
    let mut world = EdgeWorld::steady(add_prober(fleet, "outside-1", "outside/a"));
    world.failing = vec!["de", "nl", "us"];
    for _ in 0..6 {
        world.tick_with(500, |input| {
            for group in ["de", "nl", "us"] {
                set(input, "outside-1", group, TargetState::Ok);
            }
        });
    }
    assert_eq!(world.shares(), [5_000, 5_000, 0]);
}

#[test]
fn flapping_edge_is_held_down_unless_the_name_needs_it() {
    let mut world = EdgeWorld::steady(fleet_with_tiers(&[&["de", "nl"]]));
    for expected in [Health::Healthy, Health::Down] {
        world.failing = vec!["de"];
        world.tick();
        world.failing.clear();
        world.run(6_000);
        assert_eq!(world.health("de"), expected);
    }
    world.failing = vec!["nl"];
    world.tick();
    assert_eq!(world.shares(), [10_000, 0, 0]);
}

#[test]
fn dead_address_is_omitted_until_it_is_the_last() {
    let mut fleet = fleet();
    let addresses = vec![[192, 0, 2, 1].into(), [192, 0, 2, 2].into()];
    fleet.ingress.edges[0].public.as_mut().unwrap().location = EdgeLocation::Addresses(addresses);
    let mut world = EdgeWorld::steady(fleet);
    world.failing = vec!["192.0.2.2"];
    world.tick();
    assert_eq!(world.dns().excluded_targets, [1]);
    assert_eq!(world.shares(), [5_000, 5_000, 0]);
    world.failing = vec!["de"];
    world.tick();
    assert!(world.dns().excluded_targets.is_empty());
    assert_eq!(world.status("de"), EdgeStatus::Down);
}
