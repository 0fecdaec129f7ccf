//! The demand that follows clients to other edges, and the weights, shedding and pods that follow from it.

use super::*;
use crate::fixtures::shed_bps;
use tidegate_planner::{demand_after_loss, planned_demand, remap_state};

fn replicas(world: &EdgeWorld) -> [u32; 3] {
    [0, 1, 2].map(|pool| world.w.plan().replicas_of(PoolIx(pool)).unwrap_or(0))
}

fn sheds(world: &EdgeWorld) -> bool {
    world.w.plan().splits.iter().any(|split| shed_bps(split) > 0)
}

/// A fleet in which only azure serves, and can safely take this many requests a second.
fn with_one_region(mut fleet: Fleet, limit: u64) -> Fleet {
    fleet.endpoints.retain(|endpoint| endpoint.region == RegionIx(1));
    fleet.regions[1].capacity = rps(limit);
    fleet.regions[1].safe_utilisation = Bps::FULL;
    fleet
}

#[test]
fn plan_that_withdraws_an_edge_moves_its_demand_by_weight() {
    let mut fleet = fleet_with_tiers(&[&["de", "nl", "spare"]]);
    fleet.ingress.names[0].tiers[0][0].weight = 4;
    fleet.ingress.names[0].tiers[0][1].weight = 3;
    let mut world = EdgeWorld::steady(fleet);
    world.failing = vec!["de"];
    world.tick();
    assert_eq!(["de", "nl", "spare"].map(|group| world.demand(group)), [Some(0), Some(175), Some(25)]);
}

#[test]
fn inherited_demand_overflows_the_receivers_region_in_the_same_plan() {
    let mut fleet = fleet();
    fleet.regions[1].capacity = rps(200);
    let mut world = EdgeWorld::steady(fleet);
    assert_eq!(world.w.share("shop/eu", "nl", "azure/a"), 10_000);
    world.failing = vec!["de"];
    world.tick();
    assert_eq!(world.w.share("shop/eu", "nl", "azure/a"), 8_000);
    assert!(!sheds(&world));
}

#[test]
fn arrived_clients_are_counted_once_even_by_a_new_leader() {
    let mut world = EdgeWorld::steady(fleet());
    world.w.demand = vec![(EU, GroupIx(0), rps(150))];
    world.failing = vec!["de"];
    world.tick();
    assert_eq!(world.demand("nl"), Some(250));
    world.w.demand = vec![(EU, GroupIx(1), rps(240))];
    world.w.restart();
    world.tick();
    assert_eq!(world.demand("nl"), Some(250));
    world.w.demand = vec![(EU, GroupIx(1), rps(300))];
    world.tick();
    assert_eq!(world.demand("nl"), Some(300));
}

#[test]
fn demand_that_an_operator_moves_to_the_receiver_is_not_inherited_too() {
    let mut world = EdgeWorld::steady(fleet());
    world.failing = vec!["de"];
    world.tick();
    let mut new = world.w.fleet.clone();
    new.classes[0].demand = vec![Demand { group: GroupIx(1), load: rps(200) }];
    world.w.state = remap_state(&world.w.fleet, &world.w.state, &new);
    world.w.fleet = new;
    world.tick();
    assert_eq!(world.demand("nl"), Some(200));
}

#[test]
fn dead_edge_keeps_the_load_that_it_reports() {
    let mut world = EdgeWorld::steady(fleet());
    world.loads = vec![("de", 40), ("nl", 100)];
    world.failing = vec!["de"];
    world.tick();
    assert_eq!(["de", "nl"].map(|group| world.demand(group)), [Some(40), Some(200)]);
    world.loads.remove(0);
    world.tick();
    assert_eq!(world.demand("de"), Some(0));
}

#[test]
fn lagging_measurements_shed_nothing_during_a_drain() {
    let mut world = EdgeWorld::steady(with_one_region(fleet(), 210));
    world.loads = vec![("de", 100), ("nl", 100)];
    world.drain("de");
    for _ in 0..=TTL_MS / 500 {
        world.tick();
        assert!(!sheds(&world));
    }
    assert_eq!(world.shares(), [0, 10_000, 0]);
    assert!(world.dns().demand.iter().all(|entry| entry.is_estimate));
}

#[test]
fn reserve_without_measured_load_admits_the_clients_that_arrive() {
    let mut world = EdgeWorld::new(with_one_region(fleet_with_tiers(&[&["de"], &["spare"]]), 90));
    world.loads = vec![("de", 20), ("nl", 20), ("spare", 0)];
    world.run(2_000);
    world.failing = vec!["de"];
    world.tick();
    assert!(shed_bps(world.w.split("shop/eu", "spare")) > 0, "the declared demand does not fit");
    let enforced = std::sync::Arc::new(world.w.plan().clone()).enforced();
    assert_eq!(shed_bps(enforced.split(EU, GroupIx(2)).unwrap()), 0);
}

#[test]
fn with_geography_demand_stays_in_its_area_if_that_has_another_edge() {
    for (shares_area, expected) in [(true, [Some(200), Some(0)]), (false, [Some(150), Some(50)])] {
        let mut fleet = fleet_with_tiers(&[&["de", "nl", "spare"]]);
        let europe = fleet.ingress.edges[0].area;
        let clients = AreaLocations { area: europe, continents: vec!["EU".to_owned()], countries: Vec::new() };
        fleet.ingress.zones[0].geography.push(clients);
        if shares_area {
            fleet.ingress.edges[1].area = europe;
        }
        let mut world = EdgeWorld::steady(fleet);
        world.failing = vec!["de"];
        world.tick();
        assert_eq!(["nl", "spare"].map(|group| world.demand(group)), expected);
    }
}

#[test]
fn cell_inherits_the_declared_demand_of_another_cells_edge() {
    let mut fleet = fleet();
    let regions = vec![RegionIx(1)];
    fleet.cells.push(Cell { name: name("azure"), groups: vec![name("nl")], regions, servers: Vec::new() });
    let mut world = EdgeWorld::new(fleet.for_cell(&name("azure"), &[]));
    world.quotas = Some(CellView { quotas: vec![rps(0), rps(120), rps(0)], places_workers: false });
    world.run(20_000);
    let input = world.input();
    let pair = (EU, GroupIx(0));
    assert_eq!(planned_demand(&input.fleet, &input.state, &input.view)[&pair], rps(100));
    assert_eq!(demand_after_loss(&input.fleet, &input.state, &input.view, ProviderIx(0))[&pair], rps(200));

    // A drain asks for the quota first, and waits for it.
    world.drain("de");
    world.tick();
    assert_eq!(world.shares(), [5_000, 5_000, 0]);
    let input = world.input();
    assert_eq!(planned_demand(&input.fleet, &input.state, &input.view)[&pair], rps(200));

    world.failing = vec!["de"];
    world.tick();
    assert_eq!(world.demand("nl"), Some(200));
}

#[test]
fn standby_pods_wait_where_a_lost_edges_clients_would_go() {
    let world = EdgeWorld::steady(with_pods(fleet_with_tiers(&[&["de"], &["spare"]]), Bps::FULL));
    let [_, _, behind_spare] = replicas(&world);
    assert!(behind_spare >= 10, "{:?}", replicas(&world));
}

#[test]
fn drain_moves_clients_only_when_the_receivers_pods_are_ready() {
    let mut world = EdgeWorld::steady(with_pods(fleet(), Bps::ZERO));
    world.starts_pods = false;
    world.drain("de");
    world.run(3_000);
    assert_eq!(world.shares(), [5_000, 5_000, 0]);
    assert_eq!(world.wait(), Some(&Reason::ReadyPods { region: RegionIx(1), ready: 10 }));
    assert_eq!(replicas(&world)[..2], [10, 20]);
    world.starts_pods = true;
    world.tick();
    assert_eq!(world.shares(), [1_600, 8_400, 0]);
}

#[test]
fn i17_silent_group_blocks_scale_down_only_while_it_may_be_alive() {
    let mut world = EdgeWorld::steady(with_pods(fleet(), Bps::ZERO));
    world.loads = vec![("nl", 100)];
    world.w.demand = vec![(EU, GroupIx(1), rps(300))];
    world.run(2_000);
    world.w.demand.clear();
    world.run(15_000);
    assert_eq!(replicas(&world)[1], 30);
    world.failing = vec!["de"];
    world.run(5_000);
    assert_eq!(replicas(&world)[1], 30);
    // The controller reports a dead, silent and withdrawn group as having no load.
    world.loads.insert(0, ("de", 0));
    world.run(25_000);
    assert_eq!(replicas(&world)[1], 20);
}
