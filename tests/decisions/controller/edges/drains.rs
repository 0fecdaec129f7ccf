//! Tests drains of client groups, and of the regions that host them.

use super::{NAME, report, share, shop};
use crate::world::*;
use tidegate_controller::*;
use tidegate_domain::*;

const GRACE: Millis = Millis(30_000);

fn drain_with_grace(location: &str) -> OperatorCommand {
    OperatorCommand::Drain(DrainCommand { location: location.to_owned(), grace: GRACE, ..DrainCommand::default() })
}

/// The progress of the newest drain.
fn progress(w: &World) -> DrainProgress {
    let model = w.model();
    model.drain_progress(model.intents.drains.last().unwrap(), &ConnectedEdges::default(), w.now().mono)
}

fn acknowledge(w: &mut World) {
    let generation = w.generation();
    w.feed(vec![Input::Progress { generation, acked: 2, outstanding: Vec::new() }]);
}

/// Drains `location` under load, until edge-de has no share and that plan is acknowledged.
fn drained(location: &str) -> World {
    let mut w = World::settled(shop(&[]));
    report(&mut w, 2, &[("edge-de", 110)]);
    w.command(drain_with_grace(location)).unwrap();
    for _ in 0..60 {
        acknowledge(&mut w);
        if progress(&w).phase == DrainPhase::Emptying {
            return w;
        }
        report(&mut w, 1, &[("edge-de", 110)]);
    }
    panic!("{:?}", progress(&w));
}

#[test]
fn group_drain_steps_survives_a_restart_and_is_restored() {
    let mut w = World::settled(shop(&[]));
    let reply = w.command(drain_with_grace("group:edge-de")).unwrap();
    assert_eq!(reply.messages.iter().filter(|line| line.starts_with("DNS step")).count(), 2, "{reply:?}");
    w.until(10_000, "the first step", |w| share(w, "edge-de") == 2_500);
    assert_eq!(progress(&w).phase, DrainPhase::Stepping);
    assert_eq!(progress(&w).names_left[0].share.get(), 2_500);
    assert!(progress(&w).waits.iter().all(|line| line.contains(NAME)), "{:?}", progress(&w));

    w.restart();
    let waited = w.until(30_000, "the second step", |w| share(w, "edge-de") == 0);
    assert!(waited >= 5_000, "a restart does not skip the TTL: {waited} ms");
    assert_eq!(progress(&w).phase, DrainPhase::Acking);
    assert!(!w.split("shop/eu", "edge-de").weights.is_empty(), "the group keeps serving");

    w.command(restore("group:edge-de")).unwrap();
    w.until(30_000, "the group is back", |w| share(w, "edge-de") == 5_000);
    checks::all_invariants(&w).unwrap();
}

#[test]
fn group_drain_is_done_below_one_percent_of_its_load() {
    let mut w = drained("group:edge-de");
    report(&mut w, 8, &[("edge-de", 2)]);
    assert_eq!(progress(&w).phase, DrainPhase::Emptying);
    assert!(progress(&w).waits[0].contains("2 of its earlier 110"), "{:?}", progress(&w));
    report(&mut w, 1, &[("edge-de", 1)]);
    assert_eq!(progress(&w).phase, DrainPhase::Done);
}

#[test]
fn idle_group_is_not_done_before_one_ttl() {
    let mut w = drained("group:edge-de");
    report(&mut w, 4, &[("edge-de", 0)]);
    assert_eq!(progress(&w).phase, DrainPhase::Emptying);
    report(&mut w, 1, &[("edge-de", 0)]);
    assert_eq!(progress(&w).phase, DrainPhase::Done);
}

#[test]
fn grace_period_covers_neither_a_silent_group_nor_new_requests() {
    let mut w = drained("group:edge-de");
    w.run(GRACE.0 + 1_000);
    assert_eq!(progress(&w).phase, DrainPhase::Emptying);
    assert!(progress(&w).waits[0].contains("sends no load reports"), "{:?}", progress(&w));
    report(&mut w, 2, &[("edge-de", 50)]);
    assert_eq!(progress(&w).phase, DrainPhase::Emptying);
}

#[test]
fn provider_drain_waits_for_the_clients_of_its_group() {
    let mut w = drained("one");
    assert_eq!((share(&w, "edge-de"), w.carried("one")), (0, 0));
    report(&mut w, 8, &[("edge-de", 110)]);
    assert_eq!(progress(&w).phase, DrainPhase::Emptying);
    report(&mut w, 1, &[("edge-de", 0)]);
    assert_eq!(progress(&w).phase, DrainPhase::Done);
}

#[test]
fn last_group_of_a_name_is_refused_but_its_region_drains() {
    let mut w = World::settled(shop(&[("{ edge-de: 1, edge-nl: 1 }", "{ edge-de: 1 }")]));
    let refusal = w.command(drain_with_grace("group:edge-de")).unwrap_err();
    assert!(refusal.kind == DenialKind::Unsafe && refusal.why.contains(NAME), "{refusal:?}");
    assert!(w.model().intents.drains.is_empty());

    let reply = w.command(drain_with_grace("one/a")).unwrap();
    assert!(reply.messages.iter().any(|line| line.contains(NAME)), "{reply:?}");
    w.until_empty(60_000, "one");
    acknowledge(&mut w);
    assert_eq!(share(&w, "edge-de"), 10_000);
    assert_eq!(progress(&w).phase, DrainPhase::Done);
    assert!(progress(&w).waits[0].contains("still leads to group edge-de"), "{:?}", progress(&w));
}

#[test]
fn restore_of_a_region_leaves_the_drain_of_its_group() {
    let mut w = World::settled(shop(&[]));
    w.command(drain("group:edge-de")).unwrap();
    let reply = w.command(restore("one/a")).unwrap();
    assert!(reply.messages.iter().any(|line| line.starts_with("remains: ")), "{reply:?}");
    assert_eq!(w.model().intents.drains.len(), 1);
}

#[test]
fn drain_of_a_group_that_dns_cannot_move_names_the_fix() {
    let mut w = World::settled(shop(&[]));
    let mut remedy = |location: &str| w.command(drain(location)).unwrap_err().remedy;
    assert_eq!(remedy("group:edge-fr"), "name one of: edge-de, edge-nl, office");
    assert!(remedy("group:office").contains("`addresses`"));
    assert_eq!(remedy("edge-de"), "write a client group as group:edge-de");
}

#[test]
fn idle_group_is_not_done_before_its_provider_has_noticed() {
    let mut w = World::settled(shop(&[("ttl: 5s", "ttl: 5s, providerDelay: 90s"), ("25 %", "50 %")]));
    w.command(drain_with_grace("group:edge-de")).unwrap();
    w.until(100_000, "the group has no share", |w| share(w, "edge-de") == 0);
    for (seconds, phase) in [(90, DrainPhase::Emptying), (10, DrainPhase::Done)] {
        acknowledge(&mut w);
        report(&mut w, seconds, &[("edge-de", 0)]);
        assert_eq!(progress(&w).phase, phase);
    }
}

#[test]
fn group_that_a_provider_still_gives_out_is_not_done() {
    let at_a_provider = [("kind: DnsZone\nname: gslb.test", "kind: DnsZone\nname: other.test"), ("25 %", "50 %")];
    let mut w = World::settled(shop(&at_a_provider));
    w.command(drain_with_grace("group:edge-de")).unwrap();
    w.until(100_000, "the group has no share", |w| share(w, "edge-de") == 0);
    acknowledge(&mut w);
    report(&mut w, 100, &[("edge-de", 0)]);
    assert_eq!(progress(&w).phase, DrainPhase::Emptying, "no `providerDelay` is no promise of speed");

    for (seconds, given_out, phase) in [(40, "127.0.1.10", DrainPhase::Emptying), (10, "127.0.2.10", DrainPhase::Done)]
    {
        for _ in 0..seconds {
            let name = NameReport { given_out: vec![given_out.to_owned()], ..NameReport::default() };
            let vantage = w.fleet().vantages[0].name.to_string();
            w.feed(vec![Input::Entries(EntryReport { vantage, names: [(NAME.to_owned(), name)].into() })]);
            report(&mut w, 1, &[("edge-de", 0)]);
        }
        assert_eq!(progress(&w).phase, phase, "{:?}", progress(&w));
    }
}
