//! Tests moves whose users do not arrive at the receiving edge.

use super::{answer, lose, report, share, shop};
use crate::world::*;
use tidegate_controller::*;
use tidegate_domain::*;

/// For `seconds`, 100 requests a second follow the plan. Those that go to the group `closed` reach no proxy.
fn visit(w: &mut World, seconds: u64, closed: Option<&str>) {
    for _ in 0..seconds {
        let rate = |group| (group, if closed == Some(group) { 0 } else { u64::from(share(w, group)) / 100 });
        let rates = [rate("edge-de"), rate("edge-nl")];
        report(w, 1, &rates);
    }
}

fn with_reserve() -> World {
    let mut w = World::settled(shop(&[("{ edge-de: 1, edge-nl: 1 }", "{ edge-de: 1 }, { edge-nl: 1 }")]));
    visit(&mut w, 15, None);
    w
}

fn start_drill(w: &mut World) {
    let command = DrillCommand { location: "one".to_owned(), service: None, duration: Millis::HOUR, dry_run: false };
    w.command(OperatorCommand::Drill(command)).unwrap();
}

#[test]
fn drain_is_undone_and_held_until_its_receiver_is_restored() {
    let mut w = with_reserve();
    w.command(drain("group:edge-de")).unwrap();
    visit(&mut w, 140, Some("edge-nl"));
    assert_eq!(share(&w, "edge-nl"), 0);
    assert_eq!(w.model().missing_users[0].receivers, ["edge-nl"]);
    w.command(restore("group:edge-nl")).unwrap();
    visit(&mut w, 25, None);
    assert_eq!(share(&w, "edge-nl"), 10_000);
    assert_eq!(w.model().missing_users, []);
    checks::all_invariants(&w).unwrap();
}

#[test]
fn few_stray_requests_before_a_drain_hold_no_step() {
    let mut w = World::settled(shop(&[("{ edge-de: 1, edge-nl: 1 }", "{ edge-de: 1 }, { edge-nl: 1 }")]));
    report(&mut w, 4, &[("edge-de", 2), ("edge-nl", 0)]);
    w.command(drain("group:edge-de")).unwrap();
    report(&mut w, 60, &[("edge-de", 0), ("edge-nl", 0)]);
    assert_eq!(share(&w, "edge-nl"), 10_000);
}

/// Starts a drain during a surge, which both edges feel. The surge ends, so the drain's first step is undone.
fn held_after_surge() -> World {
    let mut w = World::settled(shop(&[("{ edge-de: 1, edge-nl: 1 }", "{ edge-de: 1 }, { edge-nl: 1 }")]));
    report(&mut w, 60, &[("edge-de", 120), ("edge-nl", 80)]);
    w.command(drain("group:edge-de")).unwrap();
    report(&mut w, 60, &[("edge-de", 55), ("edge-nl", 45)]);
    assert_eq!(w.model().missing_users.len(), 1);
    w
}

#[test]
fn hold_for_a_change_of_demand_ends_although_most_clients_keep_their_connections() {
    for (source, receiver) in [(55, 45), (105, 95)] {
        let mut w = held_after_surge();
        report(&mut w, 150, &[("edge-de", source), ("edge-nl", receiver)]);
        assert_eq!(share(&w, "edge-nl"), 10_000, "{source} and {receiver} requests a second");
    }
}

#[test]
fn hold_lasts_while_the_receiver_gains_nobody_or_loses_its_own_users() {
    for (source, receiver) in [(90, 80), (90, 10)] {
        let mut w = held_after_surge();
        let held_at = share(&w, "edge-nl");
        report(&mut w, 150, &[("edge-de", source), ("edge-nl", receiver)]);
        assert_eq!(share(&w, "edge-nl"), held_at, "{source} and {receiver} requests a second");
    }
}

/// Starts a drain whose receiver serves its own users, but none of those that are moved.
fn held_by_lockout() -> World {
    let mut w = World::settled(shop(&[("{ edge-de: 1, edge-nl: 1 }", "{ edge-de: 1 }, { edge-nl: 1 }")]));
    report(&mut w, 60, &[("edge-de", 120), ("edge-nl", 80)]);
    w.command(drain("group:edge-de")).unwrap();
    report(&mut w, 60, &[("edge-de", 70), ("edge-nl", 80)]);
    assert_eq!(w.model().missing_users.len(), 1);
    w
}

#[test]
fn lockout_stays_held_while_demand_drifts() {
    for (source, receiver) in [(62, 71), (35, 40), (105, 120)] {
        let mut w = held_by_lockout();
        let held_at = share(&w, "edge-nl");
        report(&mut w, 90, &[("edge-de", 62), ("edge-nl", 71)]);
        report(&mut w, 90, &[("edge-de", source), ("edge-nl", receiver)]);
        assert_eq!(share(&w, "edge-nl"), held_at, "{source} and {receiver} requests a second");
    }
}

#[test]
fn lockout_stays_held_while_load_reports_of_the_receiver_are_lost() {
    let mut w = held_by_lockout();
    let held_at = share(&w, "edge-nl");
    for _ in 0..6 {
        report(&mut w, 12, &[("edge-de", 70)]);
        report(&mut w, 18, &[("edge-de", 70), ("edge-nl", 80)]);
    }
    assert_eq!(share(&w, "edge-nl"), held_at);
}

#[test]
fn break_glass_does_not_hold() {
    let mut w = with_reserve();
    w.command(drain("group:edge-de")).unwrap();
    visit(&mut w, 10, Some("edge-nl"));
    let command = DrainCommand { location: "group:edge-de".to_owned(), break_glass: true, ..DrainCommand::default() };
    w.command(OperatorCommand::Drain(command)).unwrap();
    assert_eq!(share(&w, "edge-nl"), 10_000);
}

#[test]
fn failback_is_undone_at_its_first_step() {
    let w = undone_failback();
    let mut newest_first = w.published.iter().rev().map(|later| answer(&later.fleet, &later.plan, "edge-de").share);
    assert_eq!(newest_first.find(|share| *share > Bps::ZERO), Some(Bps::clamped(2_500)));
    assert_eq!(share(&w, "edge-de"), 0);
}

/// Fails back to edge-de, which admits only probers.
fn undone_failback() -> World {
    let mut w = with_reserve();
    lose(&mut w, "edge-de");
    visit(&mut w, 15, None);
    w.dead_groups.clear();
    visit(&mut w, 90, Some("edge-de"));
    assert_eq!(w.plan().dns.lockouts.len(), 1);
    w
}

#[test]
fn hold_and_its_alarm_survive_a_restart() {
    let mut w = undone_failback();
    let missing = w.model().missing_users;
    let publications = w.published.len();
    w.restart();
    visit(&mut w, 60, Some("edge-de"));
    for later in &w.published[publications..] {
        assert_eq!(answer(&later.fleet, &later.plan, "edge-de").share, Bps::ZERO);
    }
    assert_eq!(w.model().missing_users, missing);
    w.command(restore("group:edge-de")).unwrap();
    visit(&mut w, 30, None);
    assert_eq!(share(&w, "edge-de"), 10_000);
    checks::all_invariants(&w).unwrap();
}

#[test]
fn second_attempt_that_locks_users_out_is_undone_too() {
    let mut w = undone_failback();
    let first = w.plan().dns.lockouts[0].at;
    w.command(restore("group:edge-de")).unwrap();
    visit(&mut w, 30, Some("edge-de"));
    assert_eq!(share(&w, "edge-de"), 0);
    assert!(w.plan().dns.lockouts[0].at > first);
}

#[test]
fn hold_keeps_no_user_at_an_edge_that_becomes_forbidden() {
    let mut w = undone_failback();
    let narrowed = shop(&[
        ("{ edge-de: 1, edge-nl: 1 }", "{ edge-de: 1 }, { edge-nl: 1 }"),
        ("permitted: [DE, NL]", "permitted: [DE]"),
        (", edge-nl: 100 rps", ""),
    ]);
    let options = ReloadCommand { from: w.model().fleet.revision, accept_gap: true, ..ReloadCommand::default() };
    w.command(reload_with(&narrowed, options)).unwrap();
    assert_eq!(share(&w, "edge-de"), 10_000);
    assert!(w.plan().dns.lockouts.is_empty());
    checks::all_invariants(&w).unwrap();
}

#[test]
fn drain_that_a_fall_in_demand_undid_continues_by_itself() {
    let mut w = with_reserve();
    let visit_less = |w: &mut World, seconds: u64| {
        for _ in 0..seconds {
            let rates = ["edge-de", "edge-nl"].map(|group| (group, u64::from(share(w, group)) / 250));
            report(w, 1, &rates);
        }
    };
    w.command(drain("group:edge-de")).unwrap();
    visit_less(&mut w, 60);
    assert_eq!(share(&w, "edge-nl"), 0);
    visit_less(&mut w, 120);
    assert_eq!(share(&w, "edge-nl"), 10_000);
    assert_eq!(w.model().missing_users, []);
}

#[test]
fn drill_starts_small_and_ends_if_those_users_are_missing() {
    let mut w = with_reserve();
    start_drill(&mut w);
    assert_eq!(share(&w, "edge-nl"), 1_000);
    visit(&mut w, 5, Some("edge-nl"));
    assert!(w.model().drill().is_none());
    assert_eq!(share(&w, "edge-nl"), 0);
    checks::all_invariants(&w).unwrap();
}

#[test]
fn aborted_drill_returns_in_one_step_unless_its_source_is_drained() {
    for (is_drained, expected) in [(false, 10_000), (true, 0)] {
        let mut w = with_reserve();
        start_drill(&mut w);
        visit(&mut w, 40, None);
        assert_eq!(share(&w, "edge-de"), 0);
        if is_drained {
            w.command(drain("group:edge-de")).unwrap();
        }
        visit(&mut w, 5, Some("edge-nl"));
        assert!(w.model().drill().is_none());
        assert_eq!(share(&w, "edge-de"), expected);
        checks::all_invariants(&w).unwrap();
    }
}

#[test]
fn uneven_traffic_and_a_slow_resolver_end_no_drill() {
    let mut w = with_reserve();
    let uneven = [104, 81, 93, 122, 88, 79, 85, 117, 99, 131, 90].into_iter().cycle();
    for (second, rate) in uneven.take(70).enumerate() {
        if second == 20 {
            start_drill(&mut w);
        }
        let moved = if second < 50 { 0 } else { rate };
        report(&mut w, 1, &[("edge-de", rate - moved), ("edge-nl", moved)]);
    }
    assert!(w.model().drill().is_some());
}

#[test]
fn lockout_of_users_who_come_in_bursts_never_looks_like_an_empty_location() {
    let mut w = World::settled(shop(&[]));
    for second in 0..30 {
        report(&mut w, 1, &[("edge-de", if second % 15 == 0 { 300 } else { 1 }), ("edge-nl", 0)]);
    }
    start_drill(&mut w);
    // The firewall admits one monitor.
    report(&mut w, 40, &[("edge-de", 0), ("edge-nl", 1)]);
    let model = w.model();
    let remaining = model.remaining_load(model.drill().unwrap(), w.now().mono);
    assert!(remaining.unwrap().contains("too few of the users"));
}

#[test]
fn drain_of_little_uneven_traffic_is_undone_at_its_first_step() {
    let default_steps = ("shareCap: 25 %, settle: 2s", "shareCap: 34 %, settle: 10s");
    let mut w =
        World::settled(shop(&[default_steps, ("{ edge-de: 1, edge-nl: 1 }", "{ edge-de: 1 }, { edge-nl: 1 }")]));
    for (second, rate) in [12, 20, 16, 12, 20].into_iter().cycle().take(100).enumerate() {
        if second == 60 {
            w.command(drain("group:edge-de")).unwrap();
        }
        let served = rate * u64::from(share(&w, "edge-de")) / 10_000;
        report(&mut w, 1, &[("edge-de", served), ("edge-nl", 0)]);
    }
    let shares = w.published.iter().map(|later| answer(&later.fleet, &later.plan, "edge-nl").share);
    assert_eq!(shares.max(), Some(Bps::clamped(3_400)));
    assert_eq!(share(&w, "edge-nl"), 0);
    assert_eq!(w.model().missing_users.len(), 1);
}
