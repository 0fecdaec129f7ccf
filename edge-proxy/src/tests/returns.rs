//! Tests when ejected hosts return.

use super::{EU, US, address, apply, incoming, shared, xds};
use crate::balance::Outcome::{self, Gateway, Good, NoResponse};
use crate::balance::TriedUpstreams;
use crate::shared::Shared;
use crate::state::State;
use crate::upkeep::Upkeep;
use std::collections::BTreeSet;
use tidegate_xds::TypeUrl;

/// Two classes on the same hosts: 10 and 11, and a standby with 20 and 21. A first ejection lasts for 5 s.
fn two_classes() -> Shared {
    let shared = shared();
    let mut state = State::default();
    let main = xds::at("aws/a", "DE", 10_000, &[address(10), address(11)]);
    let standby = xds::TestLocality { priority: 1, ..xds::at("azure/b", "DE", 10_000, &[address(20), address(21)]) };
    let localities = [main, standby];
    let clusters = [EU, US].map(|class| incoming(class, &xds::cluster(class, &["DE"])));
    apply(&mut state, &shared, TypeUrl::Cds, &clusters).unwrap();
    let assignments = [EU, US].map(|class| incoming(class, &xds::assignment(class, &localities, 0)));
    apply(&mut state, &shared, TypeUrl::Eds, &assignments).unwrap();
    shared
}

fn record(shared: &Shared, class: &str, port: u16, outcome: Outcome, now_ms: u64) {
    let cluster = shared.cluster(class).unwrap();
    let host = cluster.localities.iter().flat_map(|l| &l.hosts).find(|host| host.address == address(port)).unwrap();
    host.record(outcome, cluster.spec.ejection.as_ref().unwrap(), now_ms);
}

fn eject(shared: &Shared, class: &str, port: u16, outcome: Outcome, now_ms: u64) {
    for _ in 0..3 {
        record(shared, class, port, outcome, now_ms);
    }
    shared.on_ejected(address(port));
}

/// The ports that are ejected in either class.
fn ejected_at(shared: &Shared, now_ms: u64) -> BTreeSet<u16> {
    Upkeep::default().tick(shared, now_ms);
    let clusters = [EU, US].map(|class| shared.cluster(class).unwrap());
    let hosts = clusters.iter().flat_map(|cluster| &cluster.localities).flat_map(|locality| &locality.hosts);
    hosts.filter(|host| host.is_ejected()).map(|host| host.address.port()).collect()
}

#[test]
fn hosts_of_an_emptied_region_return_together_whichever_class_ejected_them() {
    for (first, second) in [(EU, EU), (EU, US), (US, EU)] {
        let shared = two_classes();
        eject(&shared, first, 10, Gateway, 1_000);
        eject(&shared, second, 11, Gateway, 5_000);
        assert_eq!(ejected_at(&shared, 5_999), [10, 11].into());
        assert_eq!(ejected_at(&shared, 6_000), [].into(), "ejected by {first} and {second}");
    }
}

#[test]
fn standby_does_not_return_before_the_region_after_a_shared_fault() {
    let shared = two_classes();
    for (port, now_ms) in [(20, 1_000), (21, 2_000), (10, 3_000), (11, 4_000)] {
        eject(&shared, EU, port, Gateway, now_ms);
    }
    assert_eq!(ejected_at(&shared, 6_000), [].into());
}

#[test]
fn host_that_did_not_respond_neither_follows_nor_leads() {
    for (first, second) in [(Gateway, NoResponse), (NoResponse, Gateway)] {
        let shared = two_classes();
        eject(&shared, EU, 10, first, 1_000);
        eject(&shared, EU, 11, second, 5_000);
        assert_eq!(ejected_at(&shared, 6_000), [11].into(), "{first:?}, then {second:?}");
    }
}

#[test]
fn overloaded_standby_returns_at_once_if_nothing_else_is_left() {
    let shared = two_classes();
    for port in [10, 11, 20] {
        eject(&shared, EU, port, Gateway, 1_000);
    }
    record(&shared, EU, 20, Good, 1_010);
    assert_eq!(ejected_at(&shared, 1_100), [10, 11, 20].into(), "one host is left");

    eject(&shared, EU, 21, Gateway, 1_150);
    assert_eq!(ejected_at(&shared, 1_200), [10, 11].into());

    record(&shared, EU, 20, Gateway, 1_210);
    record(&shared, EU, 21, Gateway, 1_210);
    assert_eq!(ejected_at(&shared, 1_300), [10, 11, 21].into(), "only the one without a success is on probation");
}

#[test]
fn last_retry_prefers_an_overloaded_host_to_a_broken_one() {
    let shared = two_classes();
    for port in [10, 11, 20] {
        eject(&shared, EU, port, Gateway, 1_000);
    }
    record(&shared, EU, 20, Good, 1_010);
    let tried = TriedUpstreams { hosts: vec![address(21)], providers: vec!["azure".into()] };
    let (_, host) = shared.cluster(EU).unwrap().pick(&tried).unwrap();
    assert_eq!(host.address, address(20));
}

#[test]
fn success_in_another_class_readmits_nothing_for_one_that_fails() {
    let shared = two_classes();
    for port in [10, 11, 20, 21] {
        eject(&shared, EU, port, Gateway, 1_000);
    }
    record(&shared, US, 20, Good, 1_010);
    ejected_at(&shared, 1_100);
    let eu = shared.cluster(EU).unwrap();
    assert!(eu.localities.iter().flat_map(|locality| &locality.hosts).all(|host| host.is_ejected()));
}

#[test]
fn host_with_a_working_sibling_stays_out_for_its_whole_time() {
    let shared = two_classes();
    eject(&shared, EU, 20, Gateway, 1_000);
    eject(&shared, EU, 21, Gateway, 1_000);
    eject(&shared, EU, 10, Gateway, 5_000);
    assert_eq!(ejected_at(&shared, 6_000), [10].into());
}
