//! Failback after an outage: the earlier shares are restored whatever the demand was and whatever else moved meanwhile,
//! and any delay has a reported reason.

use crate::fixtures::runner;
use crate::support::*;
use crate::world::World;
use proptest::prelude::*;
use tidegate_domain::*;

/// Scales all demand to `percent` of what the clouds other than AWS can carry.
fn raise_demand(w: &mut World, percent: u64) {
    let aws = provider(&w.fleet, "aws");
    let left = w.fleet.regions.iter().filter(|r| r.provider != aws);
    let left: u64 = left.map(|r| r.safe_utilisation.of(r.capacity.0)).sum();
    let all: u64 = w.fleet.classes.iter().flat_map(|c| &c.demand).map(|d| d.load.0).sum();
    let mut demand = Vec::new();
    for (c, class) in w.fleet.classes.iter().enumerate() {
        let each = class.demand.iter().map(|d| (ClassIx::from(c), d.group, d.load.0 * left * percent / 100 / all));
        demand.extend(each.map(|(c, g, load)| (c, g, MilliRps(load))));
    }
    w.demand = demand;
}

/// Describes each split whose weights differ from `then`, and what it is waiting for.
fn missing(w: &World, then: &[Vec<Weight>]) -> Vec<String> {
    let mut missing = Vec::new();
    for (i, s) in w.plan().splits.iter().enumerate().filter(|(i, s)| s.weights != then[*i]) {
        let waits = &w.report().splits[i].waits;
        let name = w.fleet.class_name(s.class);
        missing.push(format!("{name} for {}: {:?}, was {:?}, waits {waits:?}", s.group.0, s.weights, then[i]));
    }
    missing
}

#[test]
fn shares_are_restored_after_an_outage_under_raised_demand() {
    for percent in [60, 80, 90, 95, 98, 100, 102, 105] {
        let short = [(4_000, 6_000), (8_000, 20_000), (12_000, 45_000), (30_000, 12_500), (20_000, 33_000)];
        let long = short.map(|(lowered, repaired)| (lowered + 60_000, repaired + 60_000));
        for (lowered, repaired) in short.into_iter().chain(long) {
            let mut w = World::with_short_dwell(shipped());
            let then = w.weights();
            raise_demand(&mut w, percent);
            w.run(4_000);
            w.kill("aws");
            let died = w.clock;
            let last = lowered.max(repaired);
            while w.clock < died + last {
                w.tick(500);
                if w.clock >= died + lowered {
                    w.demand.clear();
                }
                if w.clock >= died + repaired {
                    w.dead.clear();
                }
            }
            w.run(120_000);
            let missing = missing(&w, &then);
            assert!(missing.is_empty(), "{percent} %, {lowered}, {repaired}: {missing:#?}");
            assert_eq!((&w.state.returning, &w.state.displaced), (&Vec::new(), &Vec::new()));
        }
    }
}

/// After random outages, demand changes, drains and server restarts, the earlier shares are restored once everything is
/// healthy and has settled.
#[test]
fn shares_are_restored_after_any_sequence_of_events() {
    let duration = prop_oneof![4 => 500_u64..20_000, 1 => 60_000_u64..70_000];
    let actions = prop::collection::vec((0_u8..8, any::<u8>(), duration), 1..12);
    let scenario = |actions: Vec<(u8, u8, u64)>| {
        let mut w = World::with_short_dwell(shipped());
        let then = w.weights();
        for (id, (kind, target, duration)) in actions.into_iter().enumerate() {
            let region = RegionIx::from(usize::from(target) % 9);
            match kind {
                0 => w.kill(["aws", "azure", "gcp"][usize::from(target) % 3]),
                1 => w.dead.push(region),
                2 => w.dead.clear(),
                3 => raise_demand(&mut w, 40 + u64::from(target) % 80),
                4 => w.demand.clear(),
                5 => drop(w.drain(id as u64 + 1, Scope::Region(region))),
                6 => w.intents.drains.clear(),
                _ => w.restart(),
            }
            w.run(duration);
        }
        w.dead.clear();
        w.demand.clear();
        w.intents.drains.clear();
        w.run(240_000);
        let missing = missing(&w, &then);
        if missing.is_empty() { Ok(()) } else { Err(TestCaseError::fail(format!("{missing:#?}"))) }
    };
    runner(64, 200).run(&actions, scenario).unwrap();
}

#[test]
fn restart_during_failback_does_not_change_the_outcome() {
    let mut fleet = shipped();
    // Make the price difference so small that a return would not pay off by itself.
    for region in &mut fleet.regions {
        region.cost_per_million.0 += 10_000;
    }
    let mut w = World::with_short_dwell(fleet);
    let then = w.weights();
    raise_demand(&mut w, 102);
    w.run(4_000);
    w.kill("aws");
    w.run(72_000);
    w.demand.clear();
    w.dead.clear();
    let eu = class(&w.fleet, "payroll/eu");
    let mut restarts = 0;
    let end = w.clock + 240_000;
    let mut steps: Vec<(u64, u16)> = Vec::new();
    while w.clock < end {
        w.tick(500);
        let ours = w.report().moves.iter().filter(|m| m.class == eu && m.kind != MoveKind::Safety);
        let before = steps.len();
        steps.extend(ours.map(|m| (w.clock, m.share.get())));
        // Restart after the first step, while the ramp is running and the region is partly filled.
        if restarts == 0 && steps.len() > before {
            restarts += 1;
            w.restart();
            // For a moment there are no reports.
            w.try_tick_with(500, |input| input.view.reports.fill(None));
        }
    }
    assert_eq!(restarts, 1);
    assert!(steps.iter().all(|s| s.1 <= 3400) && steps.windows(2).all(|s| s[0].0 + 10_000 <= s[1].0), "{steps:?}");
    let missing = missing(&w, &then);
    assert!(missing.is_empty(), "{missing:#?}");
    assert_eq!((&w.state.returning, &w.state.displaced, &w.state.ramps), (&Vec::new(), &Vec::new(), &Vec::new()));
}
