//! Random and scripted faults in the simulation, and proof that it notices each missing rule.

use super::sim::{Fault, Invariant, Mutation, Outcome, Request, TEN_MINUTES, World};
use crate::rules::Rule;

#[expect(clippy::disallowed_methods, reason = "it selects the runs, and no run reads it")]
fn setting(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().expect("a whole number"))
}

/// `TIDEGATE_PARTITIONS` sets the length of the run, and `TIDEGATE_SEED` traces one seed instead.
#[test]
fn random_partitions_break_no_invariant() {
    let (traced, wanted) = (setting("TIDEGATE_SEED"), setting("TIDEGATE_PARTITIONS").unwrap_or(300));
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

/// Each rule must be caught by a run that passes with all rules. A random run must do more than fail to converge.
#[test]
fn removing_any_rule_breaks_an_invariant() {
    let scripts: [(Rule, Script); 3] = [
        (Rule::AdoptOnlyNewer, restart_on_an_old_global_store),
        (Rule::HearAllAfterRestore, commit_on_an_old_global_store),
        (Rule::RememberEnded, restore_a_cell_after_a_compaction),
    ];
    for mutation in Rule::ALL.map(Mutation::Without).into_iter().chain([Mutation::SendBeforeStoring]) {
        let script = scripts.iter().find(|(rule, _)| mutation == Mutation::Without(*rule));
        let run =
            |seed, mutation| script.map_or(World::explore as Script, |found| found.1)(&mut World::new(seed, mutation));
        let is_caught = |seed: &u64| {
            run(*seed, Some(mutation)).is_err_and(|(broken, _)| script.is_some() || broken != Invariant::Converges)
                && run(*seed, None).is_ok()
        };
        assert!(
            (0..if script.is_some() { 1 } else { 150 }).any(|seed| is_caught(&seed)),
            "{mutation:?} goes unnoticed"
        );
    }
}

type Script = fn(&mut World) -> Outcome;

fn restart_on_an_old_global_store(world: &mut World) -> Outcome {
    world.converge()?;
    world.back_up();
    world.request(0, Request::Narrow(1))?;
    world.converge()?;
    world.inject(0, Fault::RestoreGlobalStore, 0);
    (0..3).for_each(|cell| world.inject(cell, Fault::Stop, 10));
    world.run(20)?;
    world.converge()
}

fn commit_on_an_old_global_store(world: &mut World) -> Outcome {
    world.converge()?;
    world.back_up();
    world.inject(0, Fault::CutFromCells, 40);
    (1..3).for_each(|cell| world.inject(cell, Fault::CutFromGlobalStore, 10));
    world.request(0, Request::Narrow(1))?;
    world.run(5)?;
    world.inject(0, Fault::RestoreGlobalStore, 0);
    world.inject(0, Fault::Isolate, 40);
    world.run(15)?;
    world.request(1, Request::Edit)?;
    world.converge()
}

fn restore_a_cell_after_a_compaction(world: &mut World) -> Outcome {
    world.converge()?;
    world.request(0, Request::Drain(0))?;
    world.converge()?;
    world.back_up();
    for request in [Request::Drain(0), Request::Restore(0)].repeat(20) {
        world.request(0, request)?;
        world.run(1)?;
    }
    world.converge()?;
    world.inject(1, Fault::RestoreCell, 0);
    world.converge()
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
