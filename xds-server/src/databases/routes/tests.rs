//! Tests of route targets in each phase and of the wait for proxies.

use super::acks::{Acks, PATIENCE};
use super::target::Target;
use super::{Routed, STALE};
use std::sync::Arc;
use tidegate_config::{Database, load_database};
use tidegate_domain::*;
use tidegate_proto::v1::ToldRoute;

const A: MemberId = MemberId(0);
pub(crate) const B: MemberId = MemberId(1);
pub(crate) const C: MemberId = MemberId(2);
const STORE: Incarnation = Incarnation(1);

/// A database with a member in each of three clouds, and both routes.
pub(crate) fn database() -> Database {
    let mut text = "apiVersion: tidegate/v1\nkind: Database\nname: payroll\nspec:\n  writesWaitFor: 1\n  \
        routes: { writer: \"127.0.0.1:6432\", reader: \"127.0.0.1:6433\" }\n  members:\n"
        .to_owned();
    for (i, region) in ["aws/eu-central-1", "azure/westeurope", "gcp/europe-west3"].iter().enumerate() {
        text += &format!(
            "    - {{ name: pg-{i}, number: {i}, region: {region}, agent: \"http://a:1\", writer: \"w{i}:1\", \
             replication: \"a:2\", reader: \"r{i}:3\" }}\n"
        );
    }
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), text).unwrap();
    load_database(file.path()).unwrap()
}

/// A record in which the first member last held the lease.
pub(crate) fn record(phase: Phase) -> Record {
    let members: Members = [A, B, C].into_iter().collect();
    Record {
        stamp: Stamp { incarnation: STORE, epoch: Epoch(2) },
        phase,
        primary: Some(A),
        tried: Members::NONE,
        roster: Roster { members, acknowledged: members, leaving: Members::NONE },
        sample: None,
        sync: SyncMode { quorum: 1, of: members.but(Members::only(A)) },
        fenced_by: FencedBy::Lease,
        glass: None,
        heir: None,
        choice: None,
        peak_rate: 0,
    }
}

fn target(phase: Phase) -> Target {
    Target::of(&record(phase), STORE)
}

/// The hosts of the writer route, and of the reader route.
fn hosts(target: Target, permitted: &[MemberId]) -> Vec<String> {
    let routes = target.routes(&database(), permitted.iter().copied().collect());
    routes.iter().map(|route| route.upstreams.iter().map(|to| to.host.as_str()).collect::<Vec<_>>().join(" ")).collect()
}

#[test]
fn i5_writers_are_led_to_nobody_until_a_primary_has_its_lease() {
    let all = [A, B, C];
    for phase in [Phase::Fencing, Phase::Promoting(B), Phase::Blocked(Obstacle::NoCandidate(Vec::new()))] {
        assert_eq!(hosts(target(phase), &all), ["", "r1 r2"]);
    }
    for phase in [Phase::Routing, Phase::Rebuilding, Phase::Steady] {
        assert_eq!(hosts(target(phase), &all), ["w0", "r1 r2"]);
    }
    assert_eq!(hosts(Target::of(&record(Phase::Steady), Incarnation(2)), &all)[0], "", "the store was restored");
}

#[test]
fn readers_go_to_permitted_standbys_and_else_to_a_primary_that_serves() {
    assert_eq!(hosts(target(Phase::Steady), &[A, C])[1], "r2");
    assert_eq!(hosts(target(Phase::Steady), &[A])[1], "r0");
    assert_eq!(hosts(target(Phase::Fencing), &[A])[1], "");
}

#[test]
fn routing_ends_when_the_proxies_of_all_servers_have_turned_or_are_given_up() {
    let (closed, open) = (target(Phase::Fencing), target(Phase::Routing));
    let told = |target: Target| ToldRoute { proxies: 1, acked: 1, ..target.told(&database()) };
    let (turned, behind) = (told(open), told(closed));
    let routed = |acks: &Acks| acks.proxies().led >= acks.proxies().all;
    let mut acks = Acks::new(closed.turn, Mono(0));
    assert!(acks.count([("a", &behind)].into_iter(), Mono(0)));
    assert!(!routed(&acks) && acks.proxies().cut == 0, "a closed route has no target and does not prove fencing");
    for (then, at) in [(&turned, Mono(0)), (&behind, Mono(0) + PATIENCE)] {
        let mut acks = Acks::new(open.turn, Mono(0));
        assert!(!routed(&acks), "no proxy was counted yet");
        assert!(!acks.count([("a", &turned), ("b", &behind)].into_iter(), Mono(0)) && !routed(&acks));
        assert_eq!(acks.sentence(), "acknowledged by 1 of 2 proxies, not by those of b");
        assert!(acks.count([("a", &turned), ("b", then)].into_iter(), at) && routed(&acks));
        assert!(!acks.count([("b", then)].into_iter(), at), "the wait ends only once");
    }
}

#[test]
fn a_server_without_the_store_takes_newer_routes_from_others_and_never_older_ones() {
    let (closed, open) = (target(Phase::Fencing), target(Phase::Routing));
    let heard = |target: Target| [Target::heard(&target.told(&database()))].into_iter();
    let mut routed = Routed::new(Arc::new(database()), closed, Mono(0));
    assert!(!routed.catch_up(heard(open), Mono(0)), "the store has just answered");
    assert!(routed.catch_up(heard(open), Mono(0) + STALE));
    assert!(!routed.catch_up(heard(closed), Mono(0) + STALE));
    assert_eq!(routed.target, open);
}

#[test]
fn routes_are_current_once_the_writer_of_the_store_is_published() {
    let store: Arc<dyn tidegate_store::Store> = Arc::new(tidegate_store::Memory::new(Arc::new(|| Mono(0)), 100));
    let ledger = tidegate_failover::Ledger::new(Arc::clone(&store), "payroll");
    ledger
        .found(|incarnation| Record { stamp: Stamp { incarnation, epoch: Epoch(2) }, ..record(Phase::Steady) })
        .unwrap();
    let stands = super::kept(&ledger).unwrap();
    let mut closed = stands;
    closed.turn.primary = None;
    let current = |published: Target| {
        let routed = Routed { published: Some((published, 1)), ..Routed::new(Arc::new(database()), stands, Mono(0)) };
        super::Routes(vec![routed].into()).are_current(&store)
    };
    assert_eq!([closed, stands].map(current), [false, true]);
}
