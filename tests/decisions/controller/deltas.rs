//! Tests the journal of a fleet with a sweep, whose decisions are stored as deltas.

use crate::world::store::StoreFault;
use crate::world::*;
use std::sync::Arc;
use tidegate_controller::{Candidate, persist};
use tidegate_domain::{Cell, EndpointIx, Health, Name, Revision};
use tidegate_store::record::{BlobHash, Decision, EntryBody, EventKind, base_of, read_input};

/// Every endpoint is in the sample, so that the simulated probers need not sweep.
fn sampled_payroll() -> Candidate {
    let mut candidate = payroll(&[]);
    let fleet = Arc::make_mut(&mut candidate.fleet);
    fleet.probing.sample = (0..fleet.endpoints.len()).map(EndpointIx::from).collect();
    candidate
}

fn settled() -> World {
    World::settled(sampled_payroll())
}

fn decisions(world: &World) -> Vec<Decision> {
    let decision = |body| match body {
        EntryBody::Decision(decision) => Some(decision),
        EntryBody::Event(_) => None,
    };
    world.sim_store.entries().into_iter().map(|entry| entry.body).filter_map(decision).collect()
}

fn blob(world: &World, hash: BlobHash) -> Option<Vec<u8>> {
    world.sim_store.store.get_blob(hash).unwrap()
}

fn base(world: &World, decision: &Decision) -> Option<BlobHash> {
    base_of(decision.input, |hash| blob(world, hash)).unwrap()
}

#[test]
fn refused_decision_is_no_base_of_the_next() {
    let mut world = settled();
    world.fault(StoreFault::FullForAll);
    world.kill("aws");
    world.until(10_000, "a decision is refused", |world| world.model().held > 0);
    world.fault(StoreFault::None);
    world.until_empty(20_000, "aws");
    let all = decisions(&world);
    assert!(all.len() >= 2);
    for pair in all.windows(2) {
        assert_eq!(base(&world, &pair[1]), Some(pair[0].input));
    }
    checks::all_invariants(&world).unwrap();
}

#[test]
fn restarted_server_reads_the_plan_from_deltas_and_writes_a_checkpoint() {
    let mut world = settled();
    world.kill("aws");
    world.until_empty(20_000, "aws");
    world.run(2_000);
    let plan = world.plan();
    let before = decisions(&world).len();
    let published = world.published.len();
    world.restart();
    assert_eq!(world.published[published].plan, plan);
    world.dead.clear();
    world.until(120_000, "another decision", |world| world.published.len() > published + 1);
    assert_eq!(base(&world, &decisions(&world)[before]), None);
    checks::all_invariants(&world).unwrap();
}

#[test]
fn stored_fleet_is_decoded_only_for_another_revision_even_with_cells() {
    let world = settled();
    let load = |candidate| persist::load(&*world.sim_store.store, candidate, "test").unwrap();
    let mut candidate = sampled_payroll();
    let name = Name::new("aws").unwrap();
    let cell = Cell { name, groups: Vec::new(), regions: Vec::new(), servers: Vec::new() };
    Arc::make_mut(&mut candidate.fleet).cells.push(cell);
    let loaded = load(candidate.clone());
    assert!(loaded.committed.is_some() && loaded.committed_fleet.is_none());

    Arc::make_mut(&mut candidate.fleet).revision = Revision([7; 32]);
    assert!(load(candidate).committed_fleet.is_some());
}

#[test]
fn decision_without_its_round_trips_replays() {
    let mut world = settled();
    world.edges = true;
    world.run(3_000);
    let generation = world.generation();
    world.gone.insert(EndpointIx(0));
    world.until(20_000, "the endpoint is removed", |world| world.generation() > generation);
    let newest = decisions(&world).pop().unwrap();
    let input = read_input(newest.input, |hash| blob(&world, hash)).unwrap();
    let reports: Vec<_> = input.view.reports.iter().flatten().collect();
    assert!(!reports.is_empty() && reports.iter().all(|report| report.rtt.is_empty()));
    checks::all_invariants(&world).unwrap();
}

#[test]
fn healthy_endpoints_get_no_events() {
    let world = settled();
    let fleet = world.fleet();
    assert!(world.model().state.endpoints.iter().all(|endpoint| endpoint.health == Health::Healthy));
    let mut subjects = Vec::new();
    for entry in world.sim_store.entries() {
        if let EntryBody::Event(event) = entry.body
            && let EventKind::VerdictChanged { subject, .. } = event.kind
        {
            subjects.push(subject);
        }
    }
    assert!(subjects.iter().any(|subject| subject == "aws"), "{subjects:?}");
    for endpoint in &fleet.endpoints {
        assert!(!subjects.contains(&endpoint.name.to_string()), "{subjects:?}");
    }
}
