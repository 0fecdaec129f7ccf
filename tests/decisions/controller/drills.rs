//! Drills start only in a quiet fleet, and end by themselves.

use crate::world::store::StoreFault;
use crate::world::*;
use tidegate_controller::*;
use tidegate_domain::*;

const QUICK_STEPS: (&str, &str) = ("settle: 10s", "settle: 1s");
/// Azure alone can then not serve the class that must stay in the US.
const SMALL_AZURE: (&str, &str) =
    ("capacity: 240 rps, costPerMillion: $0.36", "capacity: 50 rps, costPerMillion: $0.36");

fn drill(location: &str, seconds: u64) -> OperatorCommand {
    let duration = Millis(seconds * 1_000);
    OperatorCommand::Drill(DrillCommand { location: location.to_owned(), service: None, duration, dry_run: false })
}

/// A fleet under load in which a drill of this many seconds has emptied aws.
fn holding(seconds: u64) -> World {
    let mut w = World::settled(payroll(&[QUICK_STEPS]));
    w.edges = true;
    w.command(drill("aws", seconds)).unwrap();
    w.until_empty(10_000, "aws");
    w
}

#[track_caller]
fn await_end(w: &mut World, ms: u64) -> EndedDrill {
    w.until(ms, "the drill ends", |w| w.model().drill().is_none());
    EndedDrill::decode(&w.sim_store.store.get(keys::DRILL_END).unwrap().unwrap().value).unwrap()
}

#[track_caller]
fn assert_refused(w: &mut World, command: OperatorCommand, cause: &str) {
    let drains = w.model().intents.drains.clone();
    let refused = w.command(command).unwrap_err();
    assert!(refused.why.contains(cause), "{refused:?}");
    assert_eq!(w.model().intents.drains, drains);
}

#[test]
fn drill_ends_on_time_after_a_restart_and_returns_without_the_dwell_time() {
    let mut w = holding(20);
    let scope = Scope::Provider(w.provider("aws"));
    let model = w.model();
    assert!(!model.is_evacuated(model.drill().unwrap(), w.now().mono), "no proxy has the plan yet");
    w.feed(vec![Input::Progress { generation: model.generation, acked: 4, outstanding: Vec::new() }]);
    assert!(w.model().is_evacuated(model.drill().unwrap(), w.now().mono));

    w.restart();
    let ended = await_end(&mut w, 21_000);
    assert_eq!(ended.cause, EndCause::TimeUp);
    assert!(ended.at >= model.drill().unwrap().until.unwrap());
    w.until(20_000, "the traffic is back", |w| w.carried("aws") > 0 && w.model().has_returned(scope));
}

#[test]
fn drill_ends_when_errors_rise_even_if_the_store_is_full() {
    let mut w = holding(600);
    w.fault(StoreFault::Full);
    w.error_rates = (0..w.fleet().regions.len()).map(|region| (RegionIx::from(region), 100)).collect();
    let ended = await_end(&mut w, 5_000);
    assert_eq!(ended.cause, EndCause::Errors, "{ended:?}");
}

#[test]
fn drill_ends_when_an_outage_begins_and_its_location_serves_again() {
    let mut w = holding(600);
    w.kill("gcp");
    let ended = await_end(&mut w, 5_000);
    assert_eq!(ended.cause, EndCause::Outage, "{ended:?}");
    let sheds = |split: &ClassSplit| matches!(split.serving, Serving::Routed { shed } if shed > Bps::ZERO);
    w.until(10_000, "aws takes the load", |w| w.carried("aws") > 0 && !w.plan().splits.iter().any(sheds));
}

#[test]
fn stop_or_restore_ends_a_drill_and_a_drain_by_the_same_operator_stays() {
    let mut w = holding(600);
    w.command(restore("aws")).unwrap();
    assert_eq!(await_end(&mut w, 0).cause, EndCause::Operator);

    let id = w.command(drill("aws", 600)).unwrap().id;
    let real = w.command(drain("aws")).unwrap().id;
    w.command(OperatorCommand::StopDrill).unwrap();
    assert_eq!(await_end(&mut w, 0).id, id);
    assert_eq!(w.model().intents.drains.iter().map(|drain| drain.id).collect::<Vec<_>>(), [real]);
    assert!(!w.command(OperatorCommand::StopDrill).unwrap().changed);
    assert_refused(&mut w, drill("aws/eu-central-1", 600), "drained already");
}

#[test]
fn drill_is_refused_unless_the_fleet_is_quiet() {
    let mut w = World::settled(payroll(&[]));
    assert_refused(&mut w, drill("aws", 0), "more than 0");
    assert_refused(&mut w, drill("aws", 1), "steps take");
    assert_refused(&mut w, drill("endpoint:web-1", 600), "the fleet has no");

    w.command(OperatorCommand::Ramp(RampCommand::Pause)).unwrap();
    assert_refused(&mut w, drill("aws", 600), "ramps are paused");
    w.command(OperatorCommand::Ramp(RampCommand::Resume)).unwrap();

    w.command(drill("aws", 600)).unwrap();
    assert_refused(&mut w, drill("gcp", 600), "is running");
    w.command(OperatorCommand::StopDrill).unwrap();

    w.kill("gcp");
    w.run(5_000);
    assert_eq!(w.command(drill("aws", 600)).unwrap_err().kind, DenialKind::Drill);
}

#[test]
fn drill_is_refused_if_a_freeze_would_keep_its_traffic_away() {
    // The world starts at 22:13:20, and has settled 15 s later.
    let freeze = "  freeze: [{ from: 2023-11-14T22:23:40Z, until: 2023-11-15T00:00:00Z, reason: payday }]\n  #";
    let mut w = World::settled(payroll(&[("  # freeze:", freeze)]));
    assert_refused(&mut w, drill("aws", 3_600), "freeze window opens");
    assert_refused(&mut w, drill("aws", 600), "freeze window opens");
    w.command(drill("aws", 300)).unwrap();
}

#[test]
fn drill_is_refused_if_the_other_locations_cannot_take_the_load() {
    let mut w = World::settled(payroll(&[QUICK_STEPS, SMALL_AZURE]));
    w.command(drain("gcp")).unwrap();
    w.until_empty(20_000, "gcp");
    assert_refused(&mut w, drill("aws", 600), "cannot hold");
}

#[test]
fn loss_during_a_drill_is_planned_with_the_drilled_location() {
    let mut w = World::settled(payroll(&[QUICK_STEPS, SMALL_AZURE]));
    w.command(drill("aws", 600)).unwrap();
    w.until_empty(20_000, "aws");
    let loss = w.model().what_if(&["gcp".to_owned()], w.now()).unwrap();
    assert!(loss.gaps.is_empty(), "{:?}", loss.gaps);
}
