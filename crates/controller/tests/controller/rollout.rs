//! Tests canary rollouts: promotion, rollback, and the work that never waits for a canary.

use crate::world::shell::Fault;
use crate::world::{World, checks, drain, payroll, reload_first};
use std::sync::Arc;
use tidegate_controller::*;
use tidegate_domain::*;
use tidegate_store::record::{Entry, Rollout};

/// A configuration with a higher price that moves no traffic.
fn dearer() -> Candidate {
    payroll(&[("costPerMillion: $0.18", "costPerMillion: $0.19")])
}

fn edges() -> Vec<EdgeHere> {
    let here = |name: &str| EdgeHere { name: name.to_owned(), group: "edge-de".to_owned(), elsewhere: false };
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
    let answer = w.ask(reload_first(new, from, First::Edge { named: None, edges: edges() })).unwrap();
    let trial = on_trial(w).expect("an edge tries it");
    assert!(answer.sentences[0].contains(&format!("{} tries it first", trial.edge)), "{:?}", answer.sentences);
    assert_eq!((trial.id, trial.group.as_str()), (answer.id, "edge-de"));
    assert_eq!((trial.fleet.revision, trial.plan.fleet), (new.fleet.revision, new.fleet.revision));
    assert_eq!(w.model().fleet.revision, from, "all other edges keep the current configuration");
    answer.id
}

fn on_trial(w: &World) -> Option<Trial> {
    w.trials.last().and_then(|(_, trial)| trial.clone())
}

fn takes(w: &mut World, id: u64) {
    w.feed(vec![Input::Trial { id, seen: Tried::Taken }]);
}

fn row(w: &World) -> Rollout {
    w.shelf.rollout().expect("a row")
}

/// Asserts that the canary was rolled back and that the record is consistent.
#[track_caller]
fn is_back(w: &mut World, old: Revision, word: &str) {
    assert!(on_trial(w).is_none(), "the edge is served as all others");
    w.run(1_500);
    let row = row(w);
    assert_eq!(row.stage, RolloutStage::Back);
    assert!(row.why.contains(word) && row.ended.is_some(), "{row:?}");
    assert_eq!(w.model().fleet.revision, old);
    assert!(w.published.iter().all(|p| p.fleet.revision == old), "no other edge has seen it");
    checks::whole(w).unwrap();
}

#[test]
fn what_one_edge_takes_and_lives_with_goes_to_all() {
    let (mut w, new) = (settled(), dearer());
    let (generation, published) = (w.model().generation, w.published.len());
    let id = begin(&mut w, &new);
    assert_eq!(row(&w).stage, RolloutStage::Trying, "written ahead");
    takes(&mut w, id);
    let took = w.until(20_000, "all have it", |w| w.model().fleet.revision == new.fleet.revision);
    assert!((9_000..=12_000).contains(&took), "watched for a settle time, not {took} ms");
    assert_eq!((w.published.len(), w.model().generation), (published + 1, generation + 1));
    let stands = row(&w);
    assert_eq!((stands.id, stands.stage, stands.to), (id, RolloutStage::Taken, new.fleet.revision));
    assert_eq!(stands.changes, ["it is new"]);
    let told = format!("Configuration {} of rollout {id} is taken by all", new.fleet.revision);
    let told = |e: &Entry| e.sentence().starts_with(&told);
    assert_eq!(checks::journal(&w.shelf).unwrap().iter().filter(|e| told(e)).count(), 1, "the journal says so");
    assert!(w.targets >= 2, "probers are given the new list");
    checks::whole(&w).unwrap();
    let rows = persist::rollouts(&*w.shelf.store).unwrap();
    assert_eq!(rows.len(), 2, "the initial configuration has a row too: {rows:?}");
    let old = persist::documents_of(&*w.shelf.store, rows[0].documents).unwrap();
    assert_eq!(old, payroll(&[]).sources, "and can be sent again");
}

#[test]
fn what_the_edge_refuses_no_other_edge_sees() {
    let (mut w, old) = (settled(), payroll(&[]).fleet.revision);
    begin(&mut w, &dearer());
    let (node, resource_type, words) = ("edge-de-1".to_owned(), "LDS".to_owned(), "cannot bind".to_owned());
    let generation = w.model().generation;
    // Another edge's rejection does not affect the canary.
    let other = Input::Nacked { node: "edge-de-2".into(), resource_type: "CDS".into(), generation, words: "no".into() };
    w.feed(vec![other]);
    assert!(on_trial(&w).is_some());
    w.feed(vec![Input::Nacked { node, resource_type, generation, words }]);
    is_back(&mut w, old, "the edge refused it: LDS: cannot bind");
    begin(&mut w, &dearer());
}

#[test]
fn an_edge_that_is_silent_or_leaves_ends_it() {
    let (mut w, old) = (settled(), payroll(&[]).fleet.revision);
    begin(&mut w, &dearer());
    let took = w.until(15_000, "it was taken back", |w| on_trial(w).is_none());
    assert!((9_500..=11_500).contains(&took), "{took}");
    is_back(&mut w, old, "did not take it in time");
    let id = begin(&mut w, &dearer());
    w.feed(vec![Input::Trial { id: id + 1, seen: Tried::Gone }]);
    assert!(on_trial(&w).is_some(), "an event for another rollout is ignored");
    w.feed(vec![Input::Trial { id, seen: Tried::Gone }]);
    is_back(&mut w, old, "went away");
}

/// One second of the canary edge's requests, with `errors` failures in every region.
fn erring(fleet: &Fleet, errors: u64) -> Input {
    let place = |r: &Region| PlaceLoad {
        region: r.name.to_string(),
        issued: 50,
        errors,
        open: 0,
        timed: 50 - errors,
        took: Millis(1_000),
    };
    let places = fleet.regions.iter().filter(|r| !r.vantage_only).map(place).collect();
    let class = ClassLoad { class: "payroll/eu".to_owned(), interval: Millis(1_000), dropped: 0, places };
    Input::Load(LoadIn::Reported {
        edge: "edge-de-1".to_owned(),
        group: "edge-de".to_owned(),
        stream: 1,
        classes: vec![class],
        endpoints: EndpointLoads::default(),
    })
}

#[test]
fn worse_health_is_taken_back_at_once_and_held_against_no_place() {
    let (mut w, old) = (settled(), payroll(&[]).fleet.revision);
    let fleet = w.fleet();
    let id = begin(&mut w, &dearer());
    takes(&mut w, id);
    w.run(2_000);
    assert!(on_trial(&w).is_some());
    w.feed(vec![erring(&fleet, 50)]);
    w.run(100);
    is_back(&mut w, old, "requests failed");
    // Late reports that cover the canary do not count either.
    w.feed(vec![erring(&fleet, 50)]);
    w.run(4_000);
    assert!(w.model().at_edges.traffic.iter().all(|t| t.errors == 0), "{:?}", w.model().at_edges.traffic);
}

#[test]
fn a_small_class_that_fails_is_not_hidden_by_a_large_one() {
    let (mut w, old) = (settled(), payroll(&[]).fleet.revision);
    let id = begin(&mut w, &dearer());
    takes(&mut w, id);
    w.run(2_000);
    let mut report = erring(&w.fleet(), 50);
    let Input::Load(LoadIn::Reported { classes, .. }) = &mut report else { panic!("a report") };
    let places = vec![PlaceLoad { issued: 1_000_000, errors: 0, ..classes[0].places[0].clone() }];
    classes.push(ClassLoad { class: "another/large".to_owned(), places, ..classes[0].clone() });
    w.feed(vec![report]);
    w.run(100);
    is_back(&mut w, old, "payroll/eu: ");
}

#[test]
fn an_outage_never_waits_for_a_trial() {
    let killed = |trial: bool| {
        let mut w = settled();
        let old = w.model().fleet.revision;
        if trial {
            let id = begin(&mut w, &dearer());
            takes(&mut w, id);
        }
        w.kill("aws");
        let took = w.until(10_000, "aws is left", |w| w.carried("aws") == 0);
        if trial {
            is_back(&mut w, old, "had to be published to all edges meanwhile");
        }
        took
    };
    let (with, without) = (killed(true), killed(false));
    assert!(with <= without + 2 * crate::world::STEP_MS, "{with} ms with a canary, {without} ms without");
}

#[test]
fn a_person_does_not_wait_for_a_trial_and_a_second_one_does() {
    let (mut w, old) = (settled(), payroll(&[]).fleet.revision);
    begin(&mut w, &dearer());
    let second = reload_first(&dearer(), old, First::Edge { named: None, edges: edges() });
    assert_eq!(w.ask(second).unwrap_err().kind, DenialKind::OnTrial);
    w.ask(drain("azure")).unwrap();
    is_back(&mut w, old, "had to be published to all edges meanwhile");
    let id = begin(&mut w, &dearer());
    assert_eq!(w.ask(Ask::Withdraw { id: Some(id + 1) }).unwrap_err().kind, DenialKind::NotFound);
    w.ask(Ask::Withdraw { id: None }).unwrap();
    is_back(&mut w, old, "taken back on request: ann: test");
    let nobody = reload_first(&dearer(), old, First::Edge { named: None, edges: Vec::new() });
    assert_eq!(w.ask(nobody).unwrap_err().kind, DenialKind::NobodyTries);
}

#[test]
fn taking_it_back_needs_no_store() {
    let (mut w, old) = (settled(), payroll(&[]).fleet.revision);
    let id = begin(&mut w, &dearer());
    takes(&mut w, id);
    w.run(200);
    w.fault(Fault::Away { kept: false, head: false });
    w.feed(vec![erring(&w.fleet(), 50)]);
    w.run(2_500);
    w.feed(vec![erring(&w.fleet(), 50)]);
    w.run(100);
    assert!(on_trial(&w).is_none(), "at once, though nothing can be recorded");
    w.fault(Fault::None);
    w.run(8_000);
    is_back(&mut w, old, "got worse");
}

/// Kills the server at each write of a rollout, with the write either persisted or lost.
#[test]
fn a_kill_at_any_write_leaves_the_old_or_the_new() {
    let (old, new) = (payroll(&[]), dearer());
    let (mut olds, mut news) = (0, 0);
    for at in 1..=8 {
        for kept in [false, true] {
            let mut w = settled();
            w.shelf.cut = Some((w.shelf.writes + at, kept));
            let from = w.model().fleet.revision;
            w.ask_only(reload_first(&new, from, First::Edge { named: None, edges: edges() }));
            w.run(200);
            if let Some(trial) = on_trial(&w) {
                takes(&mut w, trial.id);
            }
            w.run(14_000);
            w.shelf.cut = None;
            // A restart uses the committed configuration, given by the stored documents.
            let stands = persist::documents(&*w.shelf.store).unwrap().unwrap();
            let is_new = stands == new.sources;
            assert!(is_new || stands == old.sources, "write {at}, kept {kept}: half a configuration");
            w.candidate = if is_new { new.clone() } else { old.clone() };
            w.restart();
            w.run(3_000);
            let row = row(&w);
            let ended = if is_new { RolloutStage::Taken } else { RolloutStage::Back };
            if row.to == new.fleet.revision {
                assert_eq!((row.stage, row.ended.is_some()), (ended, true), "write {at}, kept {kept}: {row:?}");
            }
            assert!(on_trial(&w).is_none());
            assert_eq!(w.published.last().unwrap().fleet.revision, w.candidate.fleet.revision);
            checks::whole(&w).unwrap();
            (olds, news) = (olds + i32::from(!is_new), news + i32::from(is_new));
        }
    }
    assert!(olds > 0 && news > 0, "{olds} times the old one, {news} times the new one: the kills missed something");
}

#[test]
fn a_reload_for_all_at_once_has_a_row_too() {
    let (mut w, new) = (settled(), dearer());
    w.reload(&new).unwrap();
    let row = row(&w);
    assert_eq!((row.edge.as_str(), row.stage, row.to), ("", RolloutStage::Taken, new.fleet.revision));
    assert!(w.trials.iter().all(|(_, trial)| trial.is_none()));
    assert!(Arc::ptr_eq(&w.fleet(), &new.fleet));
}

/// Returns the reply to submitting the edited example, with one eligible edge per group.
fn offered(edit: (&str, &str), named: Option<&str>) -> Vec<String> {
    let mut w = settled();
    let here = |group: &str| EdgeHere { name: format!("{group}-1"), group: group.to_owned(), elsewhere: false };
    let first = First::Edge { named: named.map(str::to_owned), edges: vec![here("edge-de"), here("edge-us")] };
    let from = w.model().fleet.revision;
    w.ask(reload_first(&payroll(&[edit]), from, first)).unwrap().sentences
}

#[test]
fn the_edge_that_tries_has_requests_that_meet_the_change_or_that_is_said() {
    for (edit, edge, other, what) in [
        (("value: eu }", "value: ue }"), "edge-de-1", "edge-us-1", "class payroll/eu"),
        (("value: us-ca }", "value: ca }"), "edge-us-1", "edge-de-1", "class payroll/us-ca"),
        (("127.0.11.11,", "127.0.11.99,"), "edge-de-1", "edge-us-1", "the endpoints of payroll in aws/eu-central-1"),
        (("127.0.12.11,", "127.0.12.99,"), "edge-us-1", "edge-de-1", "the endpoints of payroll in aws/us-east-1"),
    ] {
        let said = offered(edit, None);
        assert_eq!(said[0], format!("edge {edge} tries it first"), "{what}");
        assert!(!said.iter().any(|s| s.starts_with("not tried")), "{said:?}");
        let said = offered(edit, Some(other));
        assert!(said.contains(&format!("not tried: edge {other} has too few requests for {what}")), "{said:?}");
    }
}
