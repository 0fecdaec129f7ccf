//! Runs random histories of reports, drains, restores, pauses, reloads, store failures and restarts. The checks of
//! `world::checks` run after every step, and each publication is checked as it happens.

use crate::world::store::StoreFault;
use crate::world::*;
use proptest::prelude::*;
use proptest::test_runner::{Config, TestCaseError, TestRng, TestRunner};
use tidegate_controller::*;
use tidegate_domain::*;

/// (action, location, milliseconds to run afterwards)
type RandomAction = (u8, u8, u16);

const LOCATIONS: [&str; 6] = ["aws", "azure", "gcp", "aws/eu-central-1", "azure/westeurope", "gcp/europe-west4"];

const RAMP_COMMANDS: [RampCommand; 3] = [RampCommand::Pause, RampCommand::Resume, RampCommand::Abort];

fn apply(w: &mut World, (what, target, _): RandomAction) {
    let at = usize::from(target);
    let name = LOCATIONS[at % LOCATIONS.len()];
    let duration = (target % 2 == 0).then_some(Millis(4_000 + 100 * u64::from(target)));
    match what {
        0 => w.kill(["aws", "azure", "gcp"][at % 3]),
        1 => _ = w.dead.insert(w.region(LOCATIONS[3 + at % 3])),
        2 | 3 => w.dead.clear(),
        4 | 5 => _ = w.send_command(drain_for(name, duration)),
        6 => _ = w.send_command(restore(name)),
        7 => {
            let (pause, safety) = (target % 3 > 0, target % 2 == 0);
            w.send_command(OperatorCommand::Automation { pause, safety, economic: !safety, duration });
        }
        8 => _ = w.send_command(OperatorCommand::Ramp(RAMP_COMMANDS[at % 3])),
        9 => {
            let faults = [
                StoreFault::Full,
                StoreFault::FullForAll,
                StoreFault::Timeout { persisted: true, head: true },
                StoreFault::Timeout { persisted: false, head: true },
                StoreFault::Timeout { persisted: true, head: false },
                StoreFault::Timeout { persisted: false, head: false },
            ];
            w.fault(faults[at % faults.len()]);
        }
        10 | 11 => w.fault(StoreFault::None),
        12 => w.restart(),
        13 => {
            let new = if w.candidate.fleet.rules.settle == Millis(10_000) {
                payroll(&[("settle: 10s", "settle: 5s"), ("minDwell: 30min", "minDwell: 20s")])
            } else {
                payroll(&[])
            };
            // The directory has changed even if the server rejects the reload, and a later restart picks it up.
            let from = w.model().fleet.revision;
            w.send_command(reload_with(&new, ReloadCommand { from, accept_gap: true, ..ReloadCommand::default() }));
            w.candidate = new;
        }
        14 => w.wrong_path = !w.wrong_path,
        _ => _ = w.silent.insert(at % 8),
    }
}

fn history(actions: &[RandomAction], inject_defect: fn(&mut World)) -> Result<(), TestCaseError> {
    let mut w = World::settled(payroll(&[]));
    inject_defect(&mut w);
    let mut sent = 0;
    for action in actions {
        apply(&mut w, *action);
        sent += usize::from((4..=8).contains(&action.0) || action.0 == 13);
        w.run(u64::from(action.2));
        checks::journal(&w.sim_store).map_err(TestCaseError::fail)?;
        prop_assert!(!w.stopped, "only another server stops this one");
    }
    // After all failures end, everything must be recorded, published and answered.
    if w.sim_store.fault != StoreFault::Torn {
        w.fault(StoreFault::None);
    }
    w.wrong_path = false;
    w.dead.clear();
    w.silent.clear();
    w.run(8_000);
    checks::all_invariants(&w).map_err(TestCaseError::fail)?;
    let (last, committed) = (w.published.last().unwrap(), w.sim_store.committed().unwrap());
    prop_assert_eq!((last.generation, &*last.plan), (committed.generation, &committed.plan));
    prop_assert_eq!(w.model().store, StoreState::Healthy);
    let restarts = actions.iter().filter(|d| d.0 == 12).count();
    prop_assert!(restarts > 0 || w.answers.len() == sent, "{} of {} were answered", w.answers.len(), sent);
    let stored = w.sim_store.intents().unwrap_or_default();
    let named = tidegate_store::record::NamedIntents::of(&w.model().intents, &w.model().fleet);
    prop_assert_eq!(stored, named, "stored intents match the active ones");
    Ok(())
}

fn config() -> Config {
    Config { cases: 64, max_shrink_iters: 0, source_file: Some(file!()), ..Config::default() }
}

fn run(mut runner: TestRunner, inject_defect: fn(&mut World)) -> Result<(), String> {
    let actions = prop::collection::vec((0_u8..16, any::<u8>(), 20_u16..6_000), 5..25);
    runner.run(&actions, |actions| history(&actions, inject_defect)).map_err(|e| e.to_string())
}

/// Returns the failure that a defect causes. This saves no case, and ignores `PROPTEST_RNG_SEED`, because the cases of
/// another seed might miss the defect.
fn detect(inject_defect: fn(&mut World)) -> String {
    let config = Config { failure_persistence: None, ..config() };
    let rng = TestRng::deterministic_rng(config.rng_algorithm);
    run(TestRunner::new_with_rng(config, rng), inject_defect).unwrap_err()
}

#[test]
fn published_plans_are_always_recorded_and_permitted() {
    run(TestRunner::new(config()), |_| {}).unwrap();
}

#[test]
fn checker_detects_intents_lost_on_restart() {
    let found = detect(|w| w.ignores_stored_intents = true);
    assert!(found.contains("stored intents match the active ones"), "{found}");
}

#[test]
fn checker_detects_torn_writes() {
    let found = detect(|w| w.fault(StoreFault::Torn));
    assert!(found.contains("committed is"), "{found}");
}
