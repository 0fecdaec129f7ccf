//! Tests canary rollouts: promotion, rollback, and the work that never waits for a canary.

use crate::world::store::StoreFault;
use crate::world::*;
use std::sync::Arc;
use tidegate_controller::*;
use tidegate_domain::*;
use tidegate_store::record::{Entry, Rollout};

/// A configuration with a higher price that moves no traffic.
fn repriced() -> Candidate {
    payroll(&[("costPerMillion: $0.18", "costPerMillion: $0.19")])
}

fn edges() -> Vec<ConnectedEdge> {
    let here = |name: &str| ConnectedEdge {
        name: name.to_owned(),
        group: "edge-de".to_owned(),
        profile: String::new(),
        has_own_routes: false,
        remote: false,
    };
    vec![here("edge-de-1"), here("edge-de-2")]
}

fn settled() -> World {
    let mut w = World::settled(payroll(&[]));
    w.edges = true;
    w.run(6_000);
    w
}

/// Submits a configuration and returns once its canary has started.
#[track_caller]
fn begin(w: &mut World, new: &Candidate) -> u64 {
    let from = w.model().fleet.revision;
    let answer = w.command(reload_with_canary(new, from, edges())).unwrap();
    let canary = running_canary(w).expect("a canary is running");
    assert!(answer.messages[0].contains(&format!("{} tries it first", canary.edge)), "{:?}", answer.messages);
    assert_eq!((canary.id, canary.group.as_str()), (answer.id, "edge-de"));
    assert_eq!((canary.fleet.revision, canary.plan.fleet), (new.fleet.revision, new.fleet.revision));
    assert_eq!(w.model().fleet.revision, from, "all other edges keep the current configuration");
    answer.id
}

fn running_canary(w: &World) -> Option<CanaryPlan> {
    w.canaries.last().cloned().flatten()
}

fn acknowledge(w: &mut World, id: u64) {
    w.feed(vec![Input::Canary { id, state: CanaryEdgeState::Acked }]);
}

fn row(w: &World) -> Rollout {
    w.sim_store.rollout().expect("a row")
}

/// Asserts that the canary was rolled back and that the record is consistent.
#[track_caller]
fn assert_rolled_back(w: &mut World, old: Revision, fragment: &str) {
    assert!(running_canary(w).is_none(), "the edge is back on the common plan");
    w.run(1_500);
    let row = row(w);
    assert_eq!(row.stage, RolloutStage::RolledBack);
    assert!(row.why.contains(fragment) && row.ended.is_some(), "{row:?}");
    assert_eq!(w.model().fleet.revision, old);
    assert!(w.published.iter().all(|p| p.fleet.revision == old), "no other edge has seen it");
    checks::all_invariants(w).unwrap();
}

#[test]
fn errors_of_the_canary_edge_make_a_swept_endpoint_a_suspect() {
    let swept = EndpointIx(0);
    let with_sweep = |mut candidate: Candidate| {
        let fleet = Arc::make_mut(&mut candidate.fleet);
        fleet.probing.sample = (1..fleet.endpoints.len()).map(EndpointIx::from).collect();
        candidate
    };
    let mut w = World::settled(with_sweep(payroll(&[])));
    w.edges = true;
    w.run(6_000);
    begin(&mut w, &with_sweep(repriced()));
    assert!(w.suspects.is_empty());

    let edge = running_canary(&w).unwrap().edge;
    let row = EndpointLoad { endpoint: swept, issued: 5, errors: 5, is_failing: false };
    let endpoints = EndpointLoads { revision: w.fleet().revision, rows: vec![row] };
    let report = LoadEvent::Reported { edge, group: "edge-de".to_owned(), stream: 1, classes: Vec::new(), endpoints };
    w.feed(vec![Input::Load(report)]);
    assert!(w.suspects.contains(&swept));
}

#[test]
fn healthy_canary_is_promoted_to_all_edges() {
    let (mut w, new) = (settled(), repriced());
    let (generation, published) = (w.model().generation, w.published.len());
    let id = begin(&mut w, &new);
    assert_eq!(row(&w).stage, RolloutStage::CanarySent, "the row is written before the canary is served");
    acknowledge(&mut w, id);
    let took = w.until(20_000, "all have it", |w| w.model().fleet.revision == new.fleet.revision);
    assert!((9_000..=12_000).contains(&took), "watched for a settle time, not {took} ms");
    assert_eq!((w.published.len(), w.model().generation), (published + 1, generation + 1));
    let stored = row(&w);
    assert_eq!((stored.id, stored.stage, stored.to), (id, RolloutStage::Complete, new.fleet.revision));
    assert_eq!(stored.changes, ["it is new"]);
    let expected = format!("Configuration {} of rollout {id} was promoted to all edges", new.fleet.revision);
    let expected = |e: &Entry| e.sentence().starts_with(&expected);
    assert_eq!(checks::journal(&w.sim_store).unwrap().iter().filter(|e| expected(e)).count(), 1, "journal entries");
    assert!(w.targets >= 2, "probers are given the new list");
    checks::all_invariants(&w).unwrap();
    let rows = persist::rollouts(&*w.sim_store.store).unwrap();
    assert_eq!(rows.len(), 2, "the initial configuration has a row too: {rows:?}");
    let old = persist::documents_of(&*w.sim_store.store, rows[0].documents).unwrap();
    assert_eq!(old, payroll(&[]).sources, "its documents can be submitted again");
}

#[test]
fn quiet_canary_with_a_few_new_refusals_waits_for_envoys_next_export() {
    for later_refusals in [5, 0] {
        // This world's edges report no load, which would make a few refusals insignificant.
        let mut w = World::settled(payroll(&[]));
        let (old, new) = (w.model().fleet.revision, repriced());
        let id = begin(&mut w, &new);
        acknowledge(&mut w, id);
        let proxy = running_canary(&w).unwrap().edge;
        for (wait, client_errors) in [(6_000, 4), (5_500, later_refusals)] {
            w.run(wait);
            assert!(running_canary(&w).is_some() && w.model().fleet.revision == old);
            let statuses = ProxyStatuses { proxy: proxy.clone(), client_errors, ..ProxyStatuses::default() };
            w.feed(vec![Input::Statuses(vec![statuses])]);
        }
        w.run(1_000);
        if later_refusals > 0 {
            assert_rolled_back(&mut w, old, "answered 9 requests with 4xx");
        } else {
            w.until(7_000, "all have it", |w| w.model().fleet.revision == new.fleet.revision);
        }
    }
}

#[test]
fn configuration_rejected_by_the_canary_reaches_no_other_edge() {
    let (mut w, old) = (settled(), payroll(&[]).fleet.revision);
    begin(&mut w, &repriced());
    let (node, resource_type, message) = ("edge-de-1".to_owned(), "LDS".to_owned(), "cannot bind".to_owned());
    let generation = w.model().generation;
    // Another edge's rejection does not affect the canary.
    let other =
        Input::Nacked { node: "edge-de-2".into(), resource_type: "CDS".into(), generation, message: "no".into() };
    w.feed(vec![other]);
    assert!(running_canary(&w).is_some());
    w.feed(vec![Input::Nacked { node, resource_type, generation, message }]);
    assert_rolled_back(&mut w, old, "the edge refused it: LDS: cannot bind");
    begin(&mut w, &repriced());
}

#[test]
fn silent_or_disconnected_canary_is_rolled_back() {
    let (mut w, old) = (settled(), payroll(&[]).fleet.revision);
    begin(&mut w, &repriced());
    let took = w.until(15_000, "the canary is rolled back", |w| running_canary(w).is_none());
    assert!((9_500..=11_500).contains(&took), "{took}");
    assert_rolled_back(&mut w, old, "did not take it in time");
    let id = begin(&mut w, &repriced());
    w.feed(vec![Input::Canary { id: id + 1, state: CanaryEdgeState::Disconnected }]);
    assert!(running_canary(&w).is_some(), "an event for another rollout is ignored");
    w.feed(vec![Input::Canary { id, state: CanaryEdgeState::Disconnected }]);
    assert_rolled_back(&mut w, old, "went away");
}

/// One second of the canary edge's requests, with `errors` failures in every region.
fn failing_report(fleet: &Fleet, errors: u64) -> Input {
    let load = RegionLoad { issued: 50, errors, timed: 50 - errors, took: Millis(1_000), ..RegionLoad::default() };
    let region_load = |r: &Region| RegionLoad { region: r.name.to_string(), ..load };
    let regions = fleet.regions.iter().filter(|r| !r.vantage_only).map(region_load).collect();
    Input::Load(load_report("edge-de", 1, vec![class_load("payroll/eu".to_owned(), regions)]))
}

#[test]
fn regression_rolls_back_immediately_and_counts_against_no_site() {
    let (mut w, old) = (settled(), payroll(&[]).fleet.revision);
    let fleet = w.fleet();
    let id = begin(&mut w, &repriced());
    acknowledge(&mut w, id);
    w.run(2_000);
    assert!(running_canary(&w).is_some());
    w.feed(vec![failing_report(&fleet, 50)]);
    w.run(100);
    assert_rolled_back(&mut w, old, "requests failed");
    // Late reports that cover the canary do not count either.
    w.feed(vec![failing_report(&fleet, 50)]);
    w.run(4_000);
    let traffic = &w.model().edge_measurements.traffic;
    assert!(traffic.iter().all(|t| t.errors == 0), "{traffic:?}");
}

#[test]
fn rollback_is_confirmed_only_if_its_errors_end_with_it() {
    for do_errors_continue in [false, true] {
        let mut w = settled();
        let fleet = w.fleet();
        let id = begin(&mut w, &repriced());
        acknowledge(&mut w, id);
        w.edges = false;
        w.run(1_500);
        w.feed(vec![failing_report(&fleet, 50)]);
        w.run(3_500);
        assert!(!w.model().is_rollback_confirmed, "no report has covered the time after the rollback");
        for _ in 0..3 {
            w.feed(vec![failing_report(&fleet, if do_errors_continue { 50 } else { 0 })]);
        }
        w.edges = true;
        w.run(10_000);
        assert_eq!(w.model().is_rollback_confirmed, !do_errors_continue);
    }
}

#[test]
fn a_small_class_that_fails_is_not_hidden_by_a_large_one() {
    let (mut w, old) = (settled(), payroll(&[]).fleet.revision);
    let id = begin(&mut w, &repriced());
    acknowledge(&mut w, id);
    w.run(2_000);
    let mut report = failing_report(&w.fleet(), 50);
    let Input::Load(LoadEvent::Reported { classes, .. }) = &mut report else { panic!("a report") };
    let regions = vec![RegionLoad { issued: 1_000_000, errors: 0, ..classes[0].regions[0].clone() }];
    classes.push(ClassLoad { class: "another/large".to_owned(), regions, ..classes[0].clone() });
    w.feed(vec![report]);
    w.run(100);
    assert_rolled_back(&mut w, old, "payroll/eu: ");
}

#[test]
fn failover_never_waits_for_a_canary() {
    let killed = |canary: bool| {
        let mut w = settled();
        let old = w.model().fleet.revision;
        if canary {
            let id = begin(&mut w, &repriced());
            acknowledge(&mut w, id);
        }
        w.kill("aws");
        let took = w.until_empty(10_000, "aws");
        if canary {
            assert_rolled_back(&mut w, old, "had to be published to all edges meanwhile");
        }
        took
    };
    let (with, without) = (killed(true), killed(false));
    assert!(with <= without + 2 * STEP_MS, "{with} ms with a canary, {without} ms without");
}

/// With two clouds, one prober survives, and only the requests of the group's one proxy can confirm what it sees.
#[test]
fn canary_is_rolled_back_before_its_requests_confirm_the_only_prober_left() {
    let fleet = include_str!("../../simulator/scenarios/fleets/two-clouds/fleet.yaml");
    let two_clouds = |changes: &[(&str, &str)]| candidate(vec![("fleet.yaml".to_owned(), fleet.to_owned())], changes);
    let mut w = World::settled(two_clouds(&[]));
    let proxy = ConnectedEdge { name: "edge-1".to_owned(), group: "edge".to_owned(), ..edges().remove(0) };
    let rollout = reload_with_canary(&two_clouds(&[("$0.34", "$0.35")]), w.fleet().revision, vec![proxy]);
    let id = w.command(rollout).unwrap().id;
    acknowledge(&mut w, id);
    w.kill("aws");
    w.run(2_000);
    assert!(running_canary(&w).is_some() && w.carried("aws") > 0, "one prober alone moves nothing");

    let hanging = RegionLoad {
        region: "aws/eu-central-1".to_owned(),
        issued: 15,
        open: 15,
        successful: Some(0),
        ..RegionLoad::default()
    };
    let report = || Input::Load(load_report("edge", 1, vec![class_load("web/all".to_owned(), vec![hanging.clone()])]));
    for _ in 0..3 {
        w.feed(vec![report()]);
        w.run(1_000);
        assert!(running_canary(&w).is_none() && w.carried("aws") > 0, "the canary may have caused that");
    }
    assert!(row(&w).why.contains("where a prober reports a failure"), "{:?}", row(&w));
    w.run(500);
    w.feed(vec![report()]);
    w.until_empty(1_000, "aws");
}

#[test]
fn canary_whose_edge_keeps_avoiding_an_endpoint_is_rolled_back() {
    for (avoided_for, failed_trials, is_rolled_back) in [(5, 0, false), (20, 0, false), (20, 1, true)] {
        let mut w = World::settled(payroll(&[]));
        let id = begin(&mut w, &repriced());
        acknowledge(&mut w, id);
        let edge = running_canary(&w).unwrap().edge;
        for second in 0..20 {
            let errors = if second == 7 { failed_trials } else { 0 };
            let judgement =
                Some(Judgement { endpoints: 2, failing: u64::from(second < avoided_for), ..Default::default() });
            let load = RegionLoad {
                region: "aws/eu-central-1".to_owned(),
                issued: 50,
                errors,
                judgement,
                ..Default::default()
            };
            let classes = vec![class_load("payroll/eu".to_owned(), vec![load])];
            let (edge, group) = (edge.clone(), "edge-de".to_owned());
            let endpoints = EndpointLoads::default();
            w.feed(vec![Input::Load(LoadEvent::Reported { edge, group, stream: 1, classes, endpoints })]);
            w.run(1_000);
        }
        assert_eq!(row(&w).why.contains("it avoids endpoints of payroll"), is_rolled_back, "{:?}", row(&w));
        assert_eq!(row(&w).stage == RolloutStage::Complete, !is_rolled_back);
    }
}

#[test]
fn commands_preempt_a_canary_but_a_second_canary_is_rejected() {
    let (mut w, old) = (settled(), payroll(&[]).fleet.revision);
    begin(&mut w, &repriced());
    let second = reload_with_canary(&repriced(), old, edges());
    assert_eq!(w.command(second).unwrap_err().kind, DenialKind::CanaryRunning);
    w.command(drain("azure")).unwrap();
    assert_rolled_back(&mut w, old, "had to be published to all edges meanwhile");
    let id = begin(&mut w, &repriced());
    assert_eq!(w.command(OperatorCommand::Withdraw { id: Some(id + 1) }).unwrap_err().kind, DenialKind::NotFound);
    w.command(OperatorCommand::Withdraw { id: None }).unwrap();
    assert_rolled_back(&mut w, old, "taken back on request: ann: test");
    let nobody = reload_with_canary(&repriced(), old, Vec::new());
    assert_eq!(w.command(nobody).unwrap_err().kind, DenialKind::NoCanaryEdge);
}

#[test]
fn canary_without_reports_is_rolled_back_only_at_the_end_of_its_watch() {
    let (mut w, old) = (settled(), payroll(&[]).fleet.revision);
    let id = begin(&mut w, &repriced());
    acknowledge(&mut w, id);
    w.edges = false;
    w.run(4_900);
    assert!(running_canary(&w).is_some());
    w.run(1_100);
    assert_rolled_back(&mut w, old, "0 requests were passed on");
}

#[test]
fn rollback_needs_no_store() {
    let (mut w, old) = (settled(), payroll(&[]).fleet.revision);
    let id = begin(&mut w, &repriced());
    acknowledge(&mut w, id);
    w.run(200);
    w.fault(StoreFault::Timeout { persisted: false, head: false });
    w.feed(vec![failing_report(&w.fleet(), 50)]);
    w.run(2_500);
    w.feed(vec![failing_report(&w.fleet(), 50)]);
    w.run(100);
    assert!(running_canary(&w).is_none(), "at once, though nothing can be recorded");
    w.fault(StoreFault::None);
    w.run(8_000);
    assert_rolled_back(&mut w, old, "got worse");
}

/// Kills the server at each write of a rollout, with the write either persisted or lost.
#[test]
fn crash_at_any_write_leaves_old_or_new_configuration() {
    let (old, new) = (payroll(&[]), repriced());
    let (mut olds, mut news) = (0, 0);
    for at in 1..=8 {
        for persisted in [false, true] {
            let mut w = settled();
            w.sim_store.cut = Some((w.sim_store.writes + at, persisted));
            let from = w.model().fleet.revision;
            w.send_command(reload_with_canary(&new, from, edges()));
            w.run(200);
            if let Some(canary) = running_canary(&w) {
                acknowledge(&mut w, canary.id);
            }
            w.run(14_000);
            w.sim_store.cut = None;
            // A restart uses the committed configuration, given by the stored documents.
            let stored = persist::documents(&*w.sim_store.store).unwrap().unwrap();
            let is_new = stored == new.sources;
            assert!(is_new || stored == old.sources, "write {at}, persisted {persisted}: half a configuration");
            w.candidate = if is_new { new.clone() } else { old.clone() };
            w.restart();
            w.run(3_000);
            let row = row(&w);
            let ended = if is_new { RolloutStage::Complete } else { RolloutStage::RolledBack };
            if row.to == new.fleet.revision {
                assert_eq!(
                    (row.stage, row.ended.is_some()),
                    (ended, true),
                    "write {at}, persisted {persisted}: {row:?}"
                );
            }
            assert!(running_canary(&w).is_none());
            assert_eq!(w.published.last().unwrap().fleet.revision, w.candidate.fleet.revision);
            checks::all_invariants(&w).unwrap();
            (olds, news) = (olds + i32::from(!is_new), news + i32::from(is_new));
        }
    }
    assert!(olds > 0 && news > 0, "{olds} times the old one, {news} times the new one: the kills missed something");
}

#[test]
fn a_reload_for_all_at_once_has_a_row_too() {
    let (mut w, new) = (settled(), repriced());
    w.reload(&new).unwrap();
    let row = row(&w);
    assert_eq!((row.edge.as_str(), row.stage, row.to), ("", RolloutStage::Complete, new.fleet.revision));
    assert!(w.canaries.iter().all(Option::is_none));
    assert!(Arc::ptr_eq(&w.fleet(), &new.fleet));
}

/// Returns the reply to submitting the edited example, with one eligible edge per group.
fn reply_to_edit(edit: (&str, &str), named: Option<&str>) -> Vec<String> {
    let mut w = settled();
    let here = |group: &str| ConnectedEdge {
        name: format!("{group}-1"),
        group: group.to_owned(),
        profile: String::new(),
        has_own_routes: false,
        remote: false,
    };
    let mode = RolloutMode::Canary { named: named.map(str::to_owned), edges: vec![here("edge-de"), here("edge-us")] };
    let from = w.model().fleet.revision;
    w.command(reload_with(&payroll(&[edit]), ReloadCommand { from, mode, ..ReloadCommand::default() }))
        .unwrap()
        .messages
}

#[test]
fn canary_exercises_the_change_or_the_reply_warns() {
    for (edit, edge, other, what) in [
        (("value: eu }", "value: ue }"), "edge-de-1", "edge-us-1", "class payroll/eu"),
        (("value: us-ca }", "value: ca }"), "edge-us-1", "edge-de-1", "class payroll/us-ca"),
        (("127.0.11.11,", "127.0.11.99,"), "edge-de-1", "edge-us-1", "the endpoints of payroll in aws/eu-central-1"),
        (("127.0.12.11,", "127.0.12.99,"), "edge-us-1", "edge-de-1", "the endpoints of payroll in aws/us-east-1"),
    ] {
        let reply = reply_to_edit(edit, None);
        assert_eq!(reply[0], format!("proxy {edge} tries it first"), "{what}");
        assert!(!reply.iter().any(|s| s.starts_with("not tried")), "{reply:?}");
        let reply = reply_to_edit(edit, Some(other));
        assert!(reply.contains(&format!("not tried: edge {other} has too few requests for {what}")), "{reply:?}");
    }
}
