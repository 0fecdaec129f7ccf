//! Tests of route targets in each phase and of the wait for proxies.

use super::acks::{ACK_TIMEOUT, Acks};
use super::target::Target;
use super::{RoutedDatabase, STALE};
use std::sync::Arc;
use tidegate_config::{Database, load_database};
use tidegate_domain::*;
use tidegate_proto::v1::PeerRoute;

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
    load(&text)
}

pub(crate) fn load(text: &str) -> Database {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), text).unwrap();
    load_database(file.path()).unwrap()
}

/// A record in which the first member last held the lease.
pub(crate) fn record(phase: FailoverPhase) -> DatabaseRecord {
    let members: MemberSet = [A, B, C].into_iter().collect();
    DatabaseRecord {
        stamp: EpochStamp { incarnation: STORE, epoch: Epoch(2) },
        phase,
        primary: Some(A),
        tried: MemberSet::NONE,
        membership: DatabaseMembership { members, acknowledged: members, ..DatabaseMembership::default() },
        sample: None,
        sync: SyncMode { quorum: 1, standbys: members.difference(MemberSet::only(A)) },
        fenced_by: FencedBy::Lease,
        accepted_loss: None,
        switchover_target: None,
        last_promotion: None,
        peak_rate: 0,
        notes: tidegate_domain::FailoverNotes::default(),
    }
}

fn target(phase: FailoverPhase) -> Target {
    Target::of(&record(phase), STORE)
}

/// The hosts of the writer route, and of the reader route.
fn hosts(target: Target, permitted: &[MemberId]) -> Vec<String> {
    let routes = target.routes(&database(), permitted.iter().copied().collect());
    routes.iter().map(|route| route.upstreams.iter().map(|to| to.host.as_str()).collect::<Vec<_>>().join(" ")).collect()
}

#[test]
fn i5_writer_route_is_closed_until_primary_has_lease() {
    let all = [A, B, C];
    let blocked = FailoverPhase::Blocked(FailoverBlocker::NoCandidate(Vec::new()));
    for phase in [FailoverPhase::Fencing, FailoverPhase::Promoting(B), blocked] {
        assert_eq!(hosts(target(phase), &all), ["", "r1 r2"]);
    }
    for phase in [FailoverPhase::Routing, FailoverPhase::Rebuilding, FailoverPhase::Steady] {
        assert_eq!(hosts(target(phase), &all), ["w0", "r1 r2"]);
    }
    let after_restore = Target::of(&record(FailoverPhase::Steady), Incarnation(2));
    assert_eq!(hosts(after_restore, &all)[0], "", "the store was restored");
}

#[test]
fn readers_use_permitted_standbys_or_fall_back_to_primary() {
    assert_eq!(hosts(target(FailoverPhase::Steady), &[A, C])[1], "r2");
    assert_eq!(hosts(target(FailoverPhase::Steady), &[A])[1], "r0");
    assert_eq!(hosts(target(FailoverPhase::Fencing), &[A])[1], "");
}

#[test]
fn routing_ends_when_all_proxies_ack_or_time_out() {
    let (closed, open) = (target(FailoverPhase::Fencing), target(FailoverPhase::Routing));
    let report = |target: Target| PeerRoute { proxies: 1, acked: 1, ..target.to_report(&database()) };
    let (switched, behind) = (report(open), report(closed));
    let routed = |acks: &Acks| acks.proxies().switched >= acks.proxies().all;
    let mut acks = Acks::new(closed.writer, Mono(0));
    assert!(acks.count([("a", &behind)].into_iter(), Mono(0)));
    assert!(!routed(&acks) && acks.proxies().cut == 0, "a closed route has no target and does not prove fencing");
    for (then, at) in [(&switched, Mono(0)), (&behind, Mono(0) + ACK_TIMEOUT)] {
        let mut acks = Acks::new(open.writer, Mono(0));
        assert!(!routed(&acks), "no proxy was counted yet");
        assert!(!acks.count([("a", &switched), ("b", &behind)].into_iter(), Mono(0)) && !routed(&acks));
        assert_eq!(acks.summary(), "acknowledged by 1 of 2 proxies, not by those of b");
        assert!(acks.count([("a", &switched), ("b", then)].into_iter(), at) && routed(&acks));
        assert!(!acks.count([("b", then)].into_iter(), at), "the wait ends only once");
    }
}

#[test]
fn server_without_store_adopts_only_newer_routes() {
    let (closed, open) = (target(FailoverPhase::Fencing), target(FailoverPhase::Routing));
    let reported = |target: Target| [Target::from_report(&target.to_report(&database()))].into_iter();
    let mut routed = RoutedDatabase::new(Arc::new(database()), closed, Mono(0));
    assert!(!routed.catch_up(reported(open), Mono(0)), "the store has just answered");
    assert!(routed.catch_up(reported(open), Mono(0) + STALE));
    assert!(!routed.catch_up(reported(closed), Mono(0) + STALE));
    assert_eq!(routed.target, open);
}

#[test]
fn routes_are_current_once_the_writer_of_the_store_is_published() {
    let store: Arc<dyn tidegate_store::Store> = Arc::new(tidegate_store::Memory::new(100));
    let records = tidegate_failover::DatabaseRecordStore::new(tidegate_global::over(Arc::clone(&store)), "payroll");
    let stamp = |incarnation| EpochStamp { incarnation, epoch: Epoch(2) };
    records.create(|current| DatabaseRecord { stamp: stamp(current), ..record(FailoverPhase::Steady) }).unwrap();
    let stored = super::stored_target(&records).unwrap();
    let mut closed = stored;
    closed.writer.primary = None;
    let current = |published: Target| {
        let routed = RoutedDatabase {
            published: Some((published, 1)),
            ..RoutedDatabase::new(Arc::new(database()), stored, Mono(0))
        };
        super::Routes(vec![routed].into()).are_current(&store, false)
    };
    assert_eq!([closed, stored].map(current), [false, true]);
}

#[test]
fn saved_target_follows_the_global_store_and_only_advances_without_it() {
    let store: Arc<dyn tidegate_store::Store> = Arc::new(tidegate_store::Memory::new(100));
    let (closed, open) = (target(FailoverPhase::Fencing), target(FailoverPhase::Routing));
    let update = |here, global| {
        super::saved::update(&*store, &database(), here, || global).unwrap();
        super::saved::read(&*store, &database()).unwrap().unwrap()
    };
    let is_current = |published: Target| {
        let routed = RoutedDatabase {
            published: Some((published, 1)),
            ..RoutedDatabase::new(Arc::new(database()), open, Mono(0))
        };
        super::Routes(vec![routed].into()).are_current(&store, true)
    };
    assert_eq!([update(closed, Some(closed)), update(open, None), update(closed, None)], [closed, open, open]);
    assert_eq!([closed, open].map(is_current), [false, true]);
    assert_eq!(update(closed, Some(closed)), closed, "the global store was rolled back");
}
