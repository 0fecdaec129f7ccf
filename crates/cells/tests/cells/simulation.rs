//! Random and scripted faults in the simulation, and proof that it notices each missing rule.

use crate::sim::{Fault, Invariant, Mutation, Outcome, TEN_MINUTES, World};
use tidegate_cells::Rule;

#[expect(clippy::disallowed_methods, reason = "it selects the runs, and no run reads it")]
fn setting(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().expect("a whole number"))
}

/// `TIDEGATE_PARTITIONS` sets the length of the run, and `TIDEGATE_SEED` traces one seed instead.
#[test]
fn random_partitions_break_no_invariant() {
    let (traced, wanted) = (setting("TIDEGATE_SEED"), setting("TIDEGATE_PARTITIONS").unwrap_or(500));
    let (mut partitions, mut runs, mut failures) = (0, 0, Vec::new());
    for seed in traced.map_or(0..=u64::MAX, |seed| seed..=seed) {
        let mut world = World::new(seed, None);
        world.traces = traced.is_some();
        failures.extend(world.explore().err().map(|failure| format!("seed {seed}: {failure:?}")));
        (partitions, runs) = (partitions + world.partitions, runs + 1);
        if partitions >= wanted {
            break;
        }
    }
    println!("{partitions} partitions in {runs} runs");
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn removing_any_rule_breaks_an_invariant() {
    let mut missed = Vec::new();
    for mutation in Rule::ALL.map(Mutation::Without).into_iter().chain([Mutation::SendBeforeStoring]) {
        let from = setting("FROM").unwrap_or(0);
        let found = (from..from + 150).find_map(|seed| {
            let (invariant, _) = World::new(seed, Some(mutation)).explore().err()?;
            (invariant != Invariant::Converges && World::new(seed, None).explore().is_ok()).then_some((seed, invariant))
        });
        println!("{mutation:?}: {found:?}");
        missed.extend(found.is_none().then_some(mutation));
    }
    assert_eq!(missed, []);
}

fn settled() -> Outcome<World> {
    let mut world = World::new(0, None);
    world.converge().map(|()| world)
}

#[test]
fn worker_runs_once_whatever_is_cut_at_any_step_of_its_move() -> Outcome {
    let faults = [Fault::Isolate, Fault::CutFromCells, Fault::CutFromGlobalStore, Fault::Stop, Fault::PauseLockHolder];
    for (cell, fault) in (0..3).flat_map(|cell| faults.map(|fault| (cell, fault))) {
        for steps in 0.. {
            let mut world = settled()?;
            world.place_workers([0, 0, 2]);
            world.run(steps)?;
            if world.workers() == [0, 0, 2] {
                assert!(steps > 3, "the move had only {steps} steps");
                break;
            }
            world.inject(cell, fault, 40);
            world.run(50)?;
            world.converge()?;
        }
    }
    Ok(())
}

#[test]
fn ten_minutes_without_the_global_store_move_traffic_but_no_worker() -> Outcome {
    let mut world = settled()?;
    world.inject(0, Fault::GlobalOutage, TEN_MINUTES);
    world.place_workers([0, 2, 0]);
    world.set_demand(1, 0, 0);
    world.set_demand(2, 0, 50);
    world.run(10)?;
    assert_eq!([0, 1, 2].map(|cell| world.load(cell, 0)), [25, 0, 50]);
    world.run(TEN_MINUTES - 11)?;
    assert_eq!(world.workers(), [2, 0, 0]);
    world.converge()?;
    assert_eq!(world.workers(), [0, 2, 0]);
    Ok(())
}
