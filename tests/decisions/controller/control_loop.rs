//! Tests what the control loop publishes, persists, rejects and announces when the store may fail.

use crate::world::store::StoreFault;
use crate::world::*;
use tidegate_controller::*;
use tidegate_domain::*;
use tidegate_store::record::*;

fn settled() -> World {
    World::settled(payroll(&[]))
}
/// Pauses safety moves, or else economic ones.
fn pause(safety: bool, duration: Option<Millis>) -> OperatorCommand {
    OperatorCommand::Automation { pause: true, safety, economic: !safety, duration }
}

fn preview_drain() -> OperatorCommand {
    OperatorCommand::Drain(DrainCommand { location: "azure".to_owned(), dry_run: true, ..DrainCommand::default() })
}
fn nack(generation: u64, message: String) -> Input {
    Input::Nacked { node: "envoy-1".to_owned(), resource_type: "CDS".to_owned(), generation, message }
}
/// The kinds of the events in the verified journal.
fn journalled_events(w: &World) -> Vec<EventKind> {
    let kind = |entry: Entry| if let EntryBody::Event(event) = entry.body { Some(event.kind) } else { None };
    checks::journal(&w.sim_store).unwrap().into_iter().filter_map(kind).collect()
}

#[test]
fn first_plan_is_published_only_after_it_is_persisted() {
    let mut w = World::new(payroll(&[]));
    w.start();
    assert!(w.published.is_empty() && w.sim_store.writes == 1, "written, not yet answered");
    let took = w.until(1_000, "first plan", |w| !w.published.is_empty());
    assert_eq!((took, w.published[0].generation, w.sim_store.committed().unwrap().generation), (STEP_MS, 1, 1));
    assert!(w.sim_store.load(w.candidate.clone()).documents.is_some());
    w.run(20_000);
    assert_eq!(w.generation(), w.sim_store.committed().unwrap().generation);
    checks::all_invariants(&w).unwrap();
}

#[test]
fn a_restart_publishes_the_committed_plan_at_once() {
    let mut w = settled();
    let (before, initial) = (w.published.len(), w.plan());
    w.restart();
    assert_eq!(w.published.len(), before + 1, "before any write");
    assert_eq!((w.plan(), w.model().term), (initial.clone(), 2));
    w.run(40_000);
    assert_eq!(w.plan(), initial, "a restart moves nothing");
    // The dwell time restarts in full, because move times are not persisted.
    assert!(w.model().state.moved.iter().all(Option::is_some));
    checks::all_invariants(&w).unwrap();
}

#[test]
fn decisions_share_the_fleet_and_the_mask_they_were_made_under() {
    let mut w = settled();
    w.kill("aws");
    w.run(5_000);
    let decisions: Vec<Decision> = w.sim_store.entries().into_iter().filter_map(decision_of).collect();
    assert!(decisions.len() >= 2, "{}", decisions.len());
    let parts = |d: &Decision| decode_input_parts(&w.sim_store.body(d.input)).unwrap();
    let first = parts(&decisions[0]);
    for decision in &decisions {
        let (own, blob) = (w.sim_store.body(decision.input), |h| w.sim_store.store.get_blob(h).unwrap());
        let whole = encode_cycle_input(&read_input(decision.input, blob).unwrap());
        println!("decision {}: {} bytes of its own, {} with what it shares", decision.id, own.len(), whole.len());
        let parts = parts(decision);
        assert_eq!((parts.fleet, parts.mask), (first.fleet, first.mask));
        assert!(own.len() < whole.len());
    }
    assert_eq!(w.sim_store.committed().unwrap().fleet_blob, first.fleet, "the committed plan names the same fleet");
    checks::all_invariants(&w).unwrap();
}
fn decision_of(entry: Entry) -> Option<Decision> {
    match entry.body {
        EntryBody::Decision(decision) => Some(decision),
        EntryBody::Event(_) => None,
    }
}

#[test]
fn waits_start_again_in_full_after_a_restart() {
    let mut w = World::settled(payroll(&[("minDwell: 30min", "minDwell: 20s")]));
    w.command(drain("aws")).unwrap();
    w.run(8_000);
    w.restart();
    w.run(9_500);
    assert_eq!(w.share("payroll/eu", "edge-de", "aws"), 2600, "the settle time between two steps (I9)");
    w.until(2_000, "second step", |w| w.share("payroll/eu", "edge-de", "aws") == 0);
    let mut w = World::settled(payroll(&[("minDwell: 30min", "minDwell: 80s")]));
    w.kill("aws");
    w.until_empty(3_000, "aws");
    w.run(60_000);
    w.dead.clear();
    w.run(15_000);
    w.restart();
    w.run(79_500);
    assert_eq!(w.carried("aws"), 0, "dwell time (I10)");
    w.until(40_000, "back", |w| w.share("payroll/eu", "edge-de", "aws") == 6000);
    checks::all_invariants(&w).unwrap();
}

#[test]
fn failback_resumes_after_restart() {
    let mut w = World::settled(payroll(&[("minDwell: 30min", "minDwell: 20s")]));
    let initial = w.plan();
    w.kill("aws");
    w.until_empty(3_000, "aws");
    let committed = w.sim_store.committed().unwrap();
    assert!(!committed.returning.is_empty() && !committed.displaced.is_empty());
    w.run(60_000);
    w.dead.clear();
    w.until(60_000, "first step", |w| w.share("payroll/eu", "edge-de", "aws") > 0);
    let committed = w.sim_store.committed().unwrap();
    assert!(committed.ramps.iter().any(|r| r.kind == MoveKind::Economic), "{:?}", committed.ramps);
    w.restart();
    let state = w.model().state;
    assert_eq!((&state.returning, &state.displaced), (&committed.returning, &committed.displaced));
    w.run(9_000);
    assert!(w.share("payroll/eu", "edge-de", "aws") < 6000, "the settle time starts again in full");
    w.until(5_000, "second step", |w| w.share("payroll/eu", "edge-de", "aws") == 6000);
    w.run(60_000);
    for (now, then) in w.plan().splits.iter().zip(&initial.splits) {
        assert_eq!(now.weights, then.weights);
    }
    checks::all_invariants(&w).unwrap();
}

#[test]
fn a_restart_under_another_fleet_commits_and_publishes_before_anything_happens() {
    let mut w = settled();
    let generation = w.generation();
    w.candidate = payroll(&[("costPerMillion: $0.18", "costPerMillion: $0.19")]);
    w.fault(StoreFault::Full);
    w.restart();
    assert_eq!(w.generation(), generation, "the old plan is not published for the new fleet");
    w.run(1_000);
    let last = w.published.last().unwrap();
    assert_eq!((last.generation, last.plan.fleet), (generation + 1, w.candidate.fleet.revision), "from the reserve");
    checks::all_invariants(&w).unwrap();
}

#[test]
fn policy_only_change_persists_its_documents() {
    let mut w = settled();
    let before = w.sim_store.load(w.candidate.clone()).documents;
    w.candidate = payroll(&[("default decision :=", "# a comment\ndefault decision :=")]);
    w.restart();
    w.command(pause(true, None)).unwrap();
    assert_ne!(w.sim_store.load(w.candidate.clone()).documents, before);
}

#[test]
fn policy_only_reload_is_named_in_the_reply_the_journal_and_the_history() {
    let mut w = settled();
    let revision = w.model().fleet.revision;
    let reply = w.reload(&payroll(&[("default decision :=", "# a comment\ndefault decision :=")])).unwrap();
    assert_eq!(reply.messages[0], format!("a new policy replaces the old one in revision {revision}"));

    let sentence = format!("replaced the policy of configuration {revision}");
    let says_so =
        |entry: &Entry| matches!(&entry.body, EntryBody::Event(event) if event.sentence().contains(&sentence));
    assert!(checks::journal(&w.sim_store).unwrap().iter().any(says_so));

    let rollout = persist::rollouts(&*w.sim_store.store).unwrap().pop().unwrap();
    assert!(rollout.changes.iter().any(|change| change.starts_with("policy: ")), "{rollout:?}");
}

#[test]
fn an_outage_is_recorded_as_a_safety_move_on_a_full_disk_and_a_drain_is_refused() {
    let mut w = settled();
    w.fault(StoreFault::Full);
    let denied = w.command(drain("azure")).unwrap_err();
    assert_eq!(denied.kind, DenialKind::Full);
    assert!(w.model().intents.drains.is_empty() && matches!(w.model().store, StoreState::Full { .. }));
    let initial = w.plan();
    w.run(3_000);
    assert_eq!(w.plan(), initial, "keeps serving");
    w.kill("aws");
    w.until_empty(3_000, "aws");
    assert!(matches!(w.model().store, StoreState::Full { .. }), "a write to the reserve leaves the store full");
    w.fault(StoreFault::None);
    w.run(10_000);
    assert_eq!(w.model().store, StoreState::Healthy);
    // No event from the full-disk period is lost, and the journal has the rejection but not the drain.
    let has = |wanted: fn(&EventKind) -> bool| journalled_events(&w).iter().any(wanted);
    assert!(has(|k| matches!(k, EventKind::Refused { .. })) && !has(|k| matches!(k, EventKind::DrainRequested { .. })));
    assert!(has(|k| matches!(k, EventKind::VerdictChanged { subject, to: Health::Down, .. } if subject == "aws")));
    assert_eq!(w.model().journal_dropped, 0);
    checks::all_invariants(&w).unwrap();
}

#[test]
fn writes_to_a_store_without_reserve_back_off() {
    let mut w = settled();
    let initial = w.plan();
    w.fault(StoreFault::FullForAll);
    w.kill("aws");
    w.run(4_000);
    let writes = w.sim_store.writes;
    w.run(10_000);
    assert!((10..=25).contains(&(w.sim_store.writes - writes)), "{} tries in 10 s", w.sim_store.writes - writes);
    assert_eq!(w.plan(), initial, "an unrecorded plan is not published");
    assert!(w.model().verdicts.iter().any(|v| v.health == Health::Down), "health evaluation continues");
    w.fault(StoreFault::None);
    // Without new input, the retry comes with the next periodic cycle.
    w.until_empty(1_200, "aws");
    checks::all_invariants(&w).unwrap();
}

#[test]
fn unknown_write_outcome_is_resolved_before_the_next_write() {
    for persisted in [true, false] {
        let mut w = settled();
        w.fault(StoreFault::Timeout { persisted, head: false });
        let denied = w.command(drain("azure")).unwrap_err();
        assert_eq!(denied.kind, DenialKind::Unavailable);
        let writes = w.sim_store.writes;
        w.kill("aws");
        w.run(5_000);
        assert_eq!(w.sim_store.writes, writes, "nothing is written while the outcome is unknown");
        assert!(w.model().verdicts.iter().any(|v| v.health == Health::Down), "health evaluation continues");
        assert_eq!(w.command(drain("gcp")).unwrap_err().kind, DenialKind::Unavailable);
        w.fault(StoreFault::None);
        w.until_empty(8_000, "aws");
        assert!(!w.stopped);
        assert_eq!(w.model().intents.drains.len(), usize::from(persisted), "persisted: {persisted}");
        w.run(6_000);
        assert_eq!(w.model().store, StoreState::Healthy);
        checks::all_invariants(&w).unwrap();
    }
}

#[test]
fn foreign_write_stops_a_standalone_server() {
    for unreachable in [false, true] {
        let mut w = settled();
        if unreachable {
            w.fault(StoreFault::Timeout { persisted: false, head: true });
        }
        w.sim_store.foreign_write();
        let first = w.send_command(drain("azure"));
        let second = w.send_command(drain("gcp"));
        w.run(200);
        assert!(w.stopped);
        for ticket in [first, second] {
            assert_eq!(w.answers[&ticket].clone().unwrap_err().kind, DenialKind::Unavailable, "both are answered");
        }
        let (writes, published) = (w.sim_store.writes, w.published.len());
        w.kill("aws");
        w.run(5_000);
        assert_eq!((w.sim_store.writes, w.published.len()), (writes, published));
        assert_eq!(w.command(drain("gcp")).unwrap_err().kind, DenialKind::Unavailable);
    }
}

#[test]
fn a_paused_automation_holds_until_it_is_resumed_or_expires() {
    let mut w = settled();
    let initial = w.plan();
    assert!(w.command(pause(true, Some(Millis(20_000)))).unwrap().changed);
    w.kill("aws");
    w.run(10_000);
    assert_eq!(w.plan(), initial);
    w.until_empty(12_000, "aws");
    let resumed = journalled_events(&w).into_iter().filter(|k| matches!(k, EventKind::AutomationResumed { .. }));
    assert_eq!(resumed.count(), 1);
    assert_eq!(w.model().intents.automation, Automation::default());
    let neither = OperatorCommand::Automation { pause: true, safety: false, economic: false, duration: None };
    assert_eq!(w.command(neither).unwrap_err().kind, DenialKind::BadRequest);
    checks::all_invariants(&w).unwrap();
}

#[test]
fn drain_moves_in_steps_and_its_expiry_is_announced() {
    let mut w = settled();
    let duration = Millis(16 * 60_000);
    let answer = w.command(drain_for("aws", Some(duration))).unwrap();
    assert!(answer.changed && answer.id > 0 && answer.plans.is_some());
    assert!(answer.messages.len() >= 2 && answer.messages[0].starts_with("step 1 after 0 ms"), "{answer:?}");
    let half = w.share("payroll/eu", "edge-de", "aws");
    assert!(half > 0 && half < 6000, "one step was taken, {half} left");
    assert_eq!(w.share("payroll/eu", "edge-de", "aws"), half);
    w.until(40_000, "drained", |w| w.carried("aws") == 0);
    assert!(!w.command(drain_for("aws", None)).is_err_and(|d| d.kind != DenialKind::Unsafe));
    let longer = w.command(drain_for("aws", Some(duration))).unwrap();
    assert_eq!(longer.id, answer.id, "repeating the command extends the same drain");
    assert!(!w.command(restore("aws/us-east-1")).unwrap_err().why.is_empty(), "a region of a drained provider");
    w.run(30_000);
    assert_eq!(w.notifications_of("alarm").iter().filter(|t| t.text.contains("drain of aws ends")).count(), 0);
    w.run(60_000);
    assert_eq!(w.notifications_of("alarm").iter().filter(|t| t.text.contains("drain of aws ends")).count(), 1);
    w.fault(StoreFault::Full);
    w.run(15 * 60_000);
    assert_eq!(w.model().intents.drains.len(), 1, "its end could not be recorded yet");
    w.kill("azure");
    w.until(4_000, "azure empty", |w| w.carried("azure") == 0);
    w.fault(StoreFault::None);
    w.run(10_000);
    assert!(w.model().intents.drains.is_empty());
    assert_eq!(w.notifications_of("expiry").len(), 1);
    checks::all_invariants(&w).unwrap();
}

#[test]
fn the_first_end_of_each_kind_of_override_is_shown() {
    let mut w = settled();
    let ends = |w: &World| w.model().override_ends(w.now().wall);
    let kinds = ["api_word", "drain", "economic_pause", "ramp_abort", "safety_pause"];
    assert_eq!(ends(&w), kinds.map(|kind| (kind, None)).into());
    let start = w.now().wall;
    w.command(drain_for("azure/eastus", Some(Millis(90 * 60_000)))).unwrap();
    w.command(drain_for("gcp/us-east4", Some(Millis(60 * 60_000)))).unwrap();
    w.command(pause(false, Some(Millis(5 * 60_000)))).unwrap();
    w.command(OperatorCommand::Ramp(RampCommand::Abort)).unwrap();
    let minutes = |w: &World| -> Vec<(&str, Option<u64>)> {
        ends(w).into_iter().map(|(kind, end)| (kind, end.map(|e| (e - start).0 / 60_000))).collect()
    };
    assert_eq!(minutes(&w), Vec::from_iter(kinds.into_iter().zip([None, Some(60), Some(5), Some(60), None])));
    w.run(5 * 60_000);
    assert_eq!(minutes(&w)[2], ("economic_pause", None), "it has ended");
}

#[test]
fn reload_is_atomic() {
    let mut w = settled();
    let new = payroll(&[
        ("    - { region: aws/ap-southeast-1, host: 127.0.13.12, port: 8080 }\n", ""),
        ("name: outside-2", "name: outside-3"),
    ]);
    let revision = w.candidate.fleet.revision;
    w.fault(StoreFault::Full);
    assert_eq!(w.reload(&new).unwrap_err().kind, DenialKind::Full);
    assert_eq!((w.model().fleet.revision, w.plan().fleet), (revision, revision));
    let known = w.model().reports.iter().flatten().filter(|r| r.revision == revision).count();
    assert_eq!(known, 8, "no report was lost to the attempt");
    w.fault(StoreFault::None);
    w.run(6_000);
    // Reports of the old list arrive while the new one is being written.
    let ticket = w.send_command(reload(&new, w.model().fleet.revision));
    let reports: Vec<Input> =
        (0..8).map(|v| Input::Report(IncomingReport { sequence: 1 << 30, ..w.report(v) })).collect();
    w.feed(reports);
    w.run(100);
    assert!(w.answers[&ticket].as_ref().unwrap().changed);
    assert_eq!((w.model().fleet.revision, w.plan().fleet), (new.fleet.revision, new.fleet.revision));
    assert_eq!(w.targets, 2);
    let is_recent = |t: &EventNotification| w.clock - 200 < t.at.0 as u64 % 1_700_000_000_000;
    let unknown = w.notifications_of("verdict").iter().filter(|t| t.text.contains("nknown") && is_recent(t)).count();
    assert_eq!(unknown, 0, "known health is carried over");
    // A candidate with a gap, and one whose policy fails.
    let gap = payroll(&[("capacity: 240 rps", "capacity: 30 rps")]);
    assert_eq!(w.reload(&gap).unwrap_err().kind, DenialKind::Gap);
    let nonsense =
        payroll(&[(r#"decision := {"allow": true, "reason": ""} if permitted"#, "decision := 7 if permitted")]);
    assert_eq!(w.reload(&nonsense).unwrap_err().kind, DenialKind::BadRequest);
    assert_eq!(w.model().fleet.revision, new.fleet.revision);
    checks::all_invariants(&w).unwrap();
}

#[test]
fn nacks_are_recorded_and_an_ack_is_announced_once() {
    let mut w = settled();
    let generation = w.generation();
    w.feed(vec![nack(generation, "é".repeat(60_000))]);
    for (acked, outstanding, behind) in [(0, 0, 0), (1, 1, 0), (2, 0, 0), (3, 0, 0), (2, 0, 1)] {
        let outstanding = vec!["envoy-9".to_owned(); outstanding];
        w.feed(vec![Input::Progress { generation: generation - behind, acked, outstanding }]);
    }
    w.run(2_000);
    assert_eq!((w.notifications_of("acked").len(), w.notifications_of("nacked").len()), (1, 1));
    assert_eq!(w.notifications_of("acked")[0].decision, w.published.last().map(|p| p.decision));
    let nacked = journalled_events(&w).into_iter().find_map(|kind| match kind {
        EventKind::Nacked { message, .. } => Some(message.len()),
        _ => None,
    });
    assert!(nacked.is_some_and(|n| n > 1_000 && n <= 1_024), "bounded, so that it fits: {nacked:?}");
}

#[test]
fn notifications_match_journal_entries_by_sequence() {
    let mut w = settled();
    w.command(drain("aws/eu-central-1")).unwrap();
    w.kill("azure");
    w.run(5_000);
    w.dead.clear();
    w.run(20_000);
    let entries = checks::journal(&w.sim_store).unwrap();
    for notice in w.notifications.iter().map(|t| &t.1) {
        let entry = entries.iter().find(|e| e.sequence == notice.sequence).unwrap();
        match &entry.body {
            EntryBody::Event(event) => assert_eq!(event.sentence(), notice.text),
            EntryBody::Decision(decision) => assert_eq!(notice.decision, Some(decision.id)),
        }
    }
    let numbers: Vec<u64> = w.notifications.iter().map(|t| t.1.sequence).collect();
    let distinct: std::collections::BTreeSet<u64> = numbers.iter().copied().collect();
    assert_eq!(distinct.len(), numbers.len());
}

#[test]
fn commands_beyond_the_queue_limit_are_rejected_and_all_get_replies() {
    let mut w = settled();
    w.fault(StoreFault::FullForAll);
    let tickets: Vec<u64> = (0..80).map(|_| w.send_command(drain("azure"))).collect();
    w.run(5_000);
    let kinds: Vec<DenialKind> = tickets.iter().map(|t| w.answers[t].clone().unwrap_err().kind).collect();
    assert!(kinds.contains(&DenialKind::Full) && kinds.contains(&DenialKind::Unavailable));
    assert!(!w.command(preview_drain()).unwrap().changed, "a preview needs no store");
    assert_eq!(w.command(drain("mars")).unwrap_err().kind, DenialKind::NotFound);
    let effects = Controller::new().handle(command_input(1, drain("aws")), w.now());
    assert!(matches!(&effects[..], [Effect::Reply { answer: Err(d), .. }] if d.kind == DenialKind::NotReady));
}

#[test]
fn deadline_during_a_write_is_its_timeout() {
    let mut w = settled();
    w.send_command(drain("azure"));
    let overdue = w.now().mono + Millis(2_000);
    assert_eq!(w.controller.next_deadline(), Some(overdue), "a deadline in the past would make the I/O task spin");
    w.run(100);
    assert!(w.controller.next_deadline().is_some());
}

#[test]
fn one_decision_id_leads_from_the_verdict_to_the_acknowledgement() {
    let mut w = settled();
    w.kill("aws");
    w.until_empty(4_000, "aws");
    let Published { decision, generation, .. } = w.published.last().unwrap().clone();
    let verdict = w.notifications_of("verdict").into_iter().find(|t| t.about == "aws").unwrap().decision;
    let decided = w.notifications_of("decision").last().unwrap().decision;
    w.run(700);
    w.feed(vec![nack(generation, "no".to_owned())]);
    w.feed(vec![Input::Progress { generation, acked: 2, outstanding: Vec::new() }]);
    let (nacked, acked) =
        (w.notifications_of("nacked")[0].decision, w.notifications_of("acked").last().unwrap().decision);
    assert_eq!([verdict, decided, nacked, acked], [Some(decision); 4]);
    // Latency is measured from the cycle, which ran before the write.
    let (acked_decision, after) = *w.acked.last().unwrap();
    assert!(acked_decision == decision && after >= Millis(700 + STEP_MS), "{after}");
    // The same notifications can be rebuilt from the journal.
    w.run(2_000);
    let entries = checks::journal(&w.sim_store).unwrap();
    let notice: Vec<EventNotification> =
        entries.iter().map(notification_from_entry).filter(|t| t.decision == Some(decision)).collect();
    let kinds: Vec<&str> = notice.iter().map(|t| t.kind).collect();
    assert!(["verdict", "decision", "nacked", "acked"].iter().all(|k| kinds.contains(k)), "{kinds:?}");
    for again in notice {
        let first = w.notifications.iter().find(|t| t.1.sequence == again.sequence).unwrap().1.clone();
        assert_eq!(EventNotification { mono: first.mono, ..again }, first);
    }
}

#[test]
fn unacknowledged_decision_counts_as_superseded() {
    let mut w = settled();
    let before = w.model().superseded;
    w.kill("aws");
    w.until_empty(4_000, "aws");
    w.command(drain("azure")).unwrap();
    assert!(w.model().superseded > before && w.acked.is_empty());
}

#[test]
fn the_last_decision_is_known_after_a_restart_and_not_measured_again() {
    let mut w = settled();
    w.kill("aws");
    w.until_empty(4_000, "aws");
    let before = w.model().decision.unwrap();
    w.restart();
    let after = w.model().decision.unwrap();
    assert_eq!((after.id, after.at, after.summary), (before.id, before.at, before.summary));
    let generation = w.generation();
    w.feed(vec![Input::Progress { generation, acked: 2, outstanding: Vec::new() }]);
    assert!(w.acked.is_empty() && w.model().decision.unwrap().acked.is_some());
}

#[test]
fn rejection_records_the_command() {
    let mut w = settled();
    w.command(drain("mars")).unwrap_err();
    let [by, reason, request, why] =
        ["bob", "cheaper", "a configuration reload", "it needs the role admin"].map(str::to_owned);
    w.feed(vec![Input::Refused { by, reason, request, why }]);
    w.run(2_000);
    let entries = checks::journal(&w.sim_store).unwrap();
    let replies: Vec<String> = entries.iter().map(Entry::sentence).filter(|s| s.contains("was refused")).collect();
    let no_such_location = "ann was refused the drain of mars (reason given: test): the fleet has no place";
    assert!(replies[0].starts_with(no_such_location));
    let wrong_role = "bob was refused a configuration reload (reason given: cheaper): it needs the role admin.";
    assert_eq!(replies[1], wrong_role);
}

#[test]
fn reload_is_validated_against_the_current_revision() {
    let mut w = settled();
    let (old, new) = (w.model().fleet.revision, payroll(&[("costPerMillion: $0.18", "costPerMillion: $0.19")]));
    let command = |from, yes_remove| {
        let removals = vec!["payroll/open: the reload drops this residency class".to_owned()];
        reload_with(&new, ReloadCommand { from, removals, yes_remove, accept_gap: true, ..ReloadCommand::default() })
    };
    assert_eq!(w.command(command(Revision([3; 32]), true)).unwrap_err().kind, DenialKind::Raced);
    let denied = w.command(command(old, false)).unwrap_err();
    assert_eq!((denied.kind, denied.details.len()), (DenialKind::Removes, 1));
    w.command(command(old, true)).unwrap();
    let flags = journalled_events(&w).into_iter().find_map(|kind| match kind {
        EventKind::ConfigReloaded { yes_remove, accept_gap, .. } => Some((yes_remove, accept_gap)),
        _ => None,
    });
    assert_eq!(flags, Some((true, true)));
}

#[test]
fn refusal_names_every_missing_flag_and_what_would_leave() {
    let mut w = settled();
    let new = payroll(&[("costPerMillion: $0.18", "costPerMillion: $0.19")]);
    let options = ReloadCommand {
        from: w.model().fleet.revision,
        removals: vec!["a class is dropped".to_owned()],
        stopped_writes: vec!["writes would wait".to_owned()],
        evacuated: vec!["the primary must leave".to_owned()],
        ..ReloadCommand::default()
    };
    let denied = w.command(reload_with(&new, options)).unwrap_err();
    assert!(denied.remedy.ends_with("pass --yes-remove and --accept-gap"), "{denied:?}");
    for detail in ["a class is dropped", "writes would wait", "the primary must leave"] {
        assert!(denied.details.iter().any(|found| found == detail), "{denied:?}");
    }
}

#[test]
fn due_work_precedes_commands_which_run_one_per_step() {
    let mut w = settled();
    let (now, controller) = (w.now(), &mut w.controller);
    let mut replies = 0;
    for ticket in 900..903 {
        assert!(controller.handle(command_input(ticket, preview_drain()), now).is_empty());
    }
    for left in (0..3).rev() {
        let effects = controller.step(now);
        replies += effects.iter().filter(|e| matches!(e, Effect::Reply { .. })).count();
        assert_eq!(replies, 3 - left);
        assert_eq!(controller.next_deadline().is_some_and(|d| d <= now.mono), left > 0, "the next step is due at once");
    }
    // An expired pause is written first, and the command waits for that write.
    w.command(pause(true, Some(Millis(5_000)))).unwrap();
    w.run(200);
    w.clock += 6_000;
    let now = w.now();
    w.controller.handle(command_input(900, preview_drain()), now);
    let effects = w.controller.step(now);
    assert!(effects.iter().any(|e| matches!(e, Effect::Persist { .. })));
    assert!(!effects.iter().any(|e| matches!(e, Effect::Reply { .. })));
}

/// Verifies that each check fails on the defect that it exists for.
mod mutations {
    use super::*;

    #[test]
    #[should_panic(expected = "nothing is committed")]
    fn checker_detects_a_write_acknowledged_but_not_stored() {
        let mut w = World::new(payroll(&[]));
        w.fault(StoreFault::DropsWrites);
        w.start();
        w.run(1_000);
    }

    #[test]
    fn checks_detect_injected_defects() {
        let mut w = settled();
        w.command(drain("aws")).unwrap();
        w.run(30_000);
        assert!(checks::all_invariants(&w).unwrap() >= 3);
        let last = w.published.last().unwrap().clone();
        assert!(checks::generation_is_monotonic(Some(last.generation), last.generation - 1).is_err());
        assert!(checks::publish(&w.sim_store, last.generation + 1, &last.plan).is_err());
        let (eu, belgium) = (ClassIx(0), w.region("gcp/europe-west1"));
        let mut plan = (*last.plan).clone();
        plan.splits.iter_mut().find(|s| s.class == eu).unwrap().spill = vec![vec![belgium]];
        assert!(checks::permitted(&last.fleet, &plan).unwrap_err().starts_with("I6"));
        assert!(checks::publish(&w.sim_store, last.generation, &plan).is_err());
        let other = |input: &CycleInput| CycleOutput { wake: None, ..tidegate_planner::cycle(input) };
        assert!(checks::replays(&w.sim_store, other).unwrap_err().starts_with("I12"));
        for at in [3, w.sim_store.end().sequence] {
            let w = w.sim_store.clone();
            let mut entry = decode_entry(&w.store.get(&keys::journal(at)).unwrap().unwrap().value).unwrap();
            let original = encode_entry(&entry);
            entry.at = Wall(0);
            let put =
                |bytes| w.store.txn(tidegate_store::Txn::of(vec![tidegate_store::Op::put(keys::journal(at), bytes)]));
            put(encode_entry(&entry)).unwrap();
            assert!(checks::journal(&w).is_err(), "entry {at}");
            put(original).unwrap();
        }
        checks::all_invariants(&w).unwrap();
    }
}

#[test]
fn hung_disk_does_not_stop_health_evaluation() {
    let mut w = settled();
    let initial = w.plan();
    w.fault(StoreFault::Hung);
    let ticket = w.send_command(drain("azure"));
    w.run(1_900);
    assert!(!w.answers.contains_key(&ticket), "not yet late");
    w.until(200, "the command is answered", |w| w.answers.contains_key(&ticket));
    assert_eq!(w.answers[&ticket].clone().unwrap_err().kind, DenialKind::Unavailable);
    assert!(matches!(w.model().store, StoreState::Unavailable { .. }));
    w.kill("aws");
    let verdicts = |w: &World| w.notifications_of("verdict").iter().filter(|t| t.about == "aws").count();
    w.until(4_000, "the verdict", |w| verdicts(w) > 0);
    w.run(10_000);
    let cycled = w.model().cycled;
    assert!(w.now().mono.since(cycled).0 <= 1_000, "cycles continue");
    assert_eq!(w.plan(), initial, "nothing is published before it is persisted");
    // The disk recovers: the drain was persisted after all, and the outage is handled immediately.
    w.unhang();
    w.until_empty(200, "aws");
    assert_eq!((w.model().store, w.model().intents.drains.len()), (StoreState::Healthy, 1));
    let before = verdicts(&w);
    w.run(5_000);
    assert_eq!(verdicts(&w), before, "no verdict is announced twice");
    checks::all_invariants(&w).unwrap();
}
