//! Tests where requests go while places have verdicts.

use super::{EU, US, address, apply, build, convict, count, eject, eu_state, incoming, pick, request, shared, xds};
use crate::balance::{Cluster, Picked, TriedUpstreams};
use crate::upkeep::Upkeep;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tidegate_balance::{Access, Aspect, Attempt, Failure};
use tidegate_xds::TypeUrl;

const TRIAL_DUE: Duration = Duration::from_secs(6);

/// Hosts 10 and 11, and a standby with 20 and 21.
fn with_standby() -> Cluster {
    let main = xds::at("aws/a", "DE", 10_000, &[address(10), address(11)]);
    let standby = xds::TestLocality { priority: 1, ..xds::at("azure/b", "DE", 10_000, &[address(20), address(21)]) };
    build(&["DE"], &[main, standby])
}

fn first_attempt(cluster: &Cluster, access: Access, now: Duration) -> Picked {
    cluster.pick(&request(access), &TriedUpstreams::default(), now).unwrap()
}

fn ports_used(cluster: &Cluster, access: Access) -> BTreeSet<u16> {
    (0..100).map(|_| first_attempt(cluster, access, Duration::ZERO).host.address.port()).collect()
}

fn answer(cluster: &Cluster, port: u16, sent: Duration) {
    let place = cluster.hosts().find(|host| host.address.port() == port).unwrap().place;
    let attempt = Attempt { request: request(Access::Read), place, sent, is_last_resort: false };
    cluster.judge(|judge| judge.answered(&attempt, Duration::ZERO, sent));
}

#[test]
fn siblings_come_before_the_split_and_the_split_before_a_standby() {
    let ring = xds::TestLocality { priority: 1, ..xds::at("gcp/c", "NL", 10_000, &[address(30)]) };
    let localities = [
        xds::at("aws/a", "DE", 6_000, &[address(10), address(11)]),
        xds::at("azure/b", "NL", 4_000, &[address(20), address(21)]),
        ring,
    ];
    let cluster = build(&["DE", "NL"], &localities);
    let follows_the_split = || {
        let got = count(&cluster, 1_000);
        (595..=605).contains(&got["aws/a"]) && !got.contains_key("gcp/c")
    };
    eject(&cluster, |port| port == 10);
    assert!(follows_the_split());
    eject(&cluster, |port| port < 20);
    assert_eq!(count(&cluster, 100), BTreeMap::from([("azure/b".to_owned(), 100)]));
    eject(&cluster, |port| port < 30);
    assert_eq!(count(&cluster, 100), BTreeMap::from([("gcp/c".to_owned(), 100)]));
    eject(&cluster, |_| true);
    assert!(follows_the_split());
    assert!(first_attempt(&cluster, Access::Read, Duration::ZERO).is_last_resort);
}

#[test]
fn failing_writes_take_a_detour_and_reads_stay() {
    let cluster = with_standby();
    convict(&cluster, Access::Write, Failure::Broken, |port| port < 20);
    assert_eq!(ports_used(&cluster, Access::Read), [10, 11].into());
    assert_eq!(ports_used(&cluster, Access::Write), [20, 21].into());
    assert_eq!(first_attempt(&cluster, Access::Write, Duration::ZERO).detour, Some(Aspect::Writes));
    assert_eq!(first_attempt(&cluster, Access::Read, Duration::ZERO).detour, None);
}

#[test]
fn idle_host_whose_request_failed_gets_only_an_even_share() {
    let cluster = with_standby();
    let hosts = &cluster.localities[0].hosts;
    hosts[0].enter();
    let picks_of_idle = || {
        let picked = (0..2_000).map(|_| first_attempt(&cluster, Access::Read, Duration::ZERO).host);
        picked.filter(|host| host.address == hosts[1].address).count()
    };
    assert_eq!(picks_of_idle(), 2_000);
    hosts[1].set_failed(true);
    assert!((800..1_200).contains(&picks_of_idle()));
}

#[test]
fn failing_host_gets_one_trial_and_an_unused_standby_none() {
    let cluster = with_standby();
    eject(&cluster, |port| port == 10 || port == 20);
    let ports: Vec<u16> =
        (0..4).map(|_| first_attempt(&cluster, Access::Read, TRIAL_DUE).host.address.port()).collect();
    assert_eq!(ports, [10, 11, 11, 11]);
    answer(&cluster, 10, TRIAL_DUE);
    assert_eq!(ports_used(&cluster, Access::Read), [10, 11].into());
}

#[test]
fn overloaded_standby_is_preferred_to_a_broken_region_only_if_nothing_else_is_left() {
    let cluster = with_standby();
    convict(&cluster, Access::Read, Failure::Broken, |port| port <= 20);
    answer(&cluster, 20, Duration::ZERO);
    assert_eq!(ports_used(&cluster, Access::Read), [21].into());
    let tried = TriedUpstreams { hosts: vec![address(21)], providers: vec!["azure".into()], only_region: None };
    assert_eq!(pick(&cluster, &tried).unwrap().host.address, address(20));
    eject(&cluster, |port| port == 21);
    assert_eq!(ports_used(&cluster, Access::Read), [20].into());
}

#[test]
fn region_gets_its_traffic_back_if_the_standby_fails_too() {
    let cluster = with_standby();
    convict(&cluster, Access::Read, Failure::Broken, |_| true);
    assert_eq!(ports_used(&cluster, Access::Read), [10, 11].into());
}

#[test]
fn only_the_sessions_of_a_failing_host_move_and_they_stay_in_their_region() {
    let cluster = with_standby();
    let port_of = |user: u32, now| {
        let picked = cluster.pick_for_session(&user.to_be_bytes(), &request(Access::Read), now);
        picked.unwrap().host.address.port()
    };
    let of_failing = (0..100).find(|user| port_of(*user, Duration::ZERO) == 10).unwrap();
    let of_sibling = (0..100).find(|user| port_of(*user, Duration::ZERO) == 11).unwrap();
    eject(&cluster, |port| port == 10);
    assert!((0..100).all(|user| port_of(user, Duration::ZERO) == 11));
    assert_eq!(port_of(of_sibling, TRIAL_DUE), 11, "another host's session is no trial");
    assert_eq!(port_of(of_failing, TRIAL_DUE), 10);
}

#[test]
fn verdict_from_before_an_assignment_reaches_its_new_hosts_and_lapses() {
    let shared = shared();
    let mut state = eu_state(&shared);
    let mut assign = |ports: &[u16]| {
        let hosts: Vec<_> = ports.iter().copied().map(address).collect();
        let standby = xds::TestLocality { priority: 1, ..xds::at("azure/b", "DE", 1, &[address(20)]) };
        let assignment = xds::assignment(EU, &[xds::at("aws/a", "DE", 1, &hosts), standby], 0);
        apply(&mut state, &shared, TypeUrl::Eds, &[incoming(EU, &assignment)]).unwrap();
        shared.cluster(EU).unwrap()
    };
    let earlier = assign(&[1, 2, 3]);
    let latest = assign(&[1, 2, 3, 4]);
    eject(&earlier, |port| port < 20);
    assert_eq!(ports_used(&latest, Access::Read), [20].into());
    Upkeep::default().tick(&shared, 60_000);
    assert_eq!(ports_used(&latest, Access::Read), [1, 2, 3, 4].into());
}

#[test]
fn classes_of_a_service_share_a_verdict_until_its_endpoint_leaves_the_plan() {
    let shared = shared();
    let mut state = eu_state(&shared);
    let mut assign = |class: &str, country, ports: &[u16]| {
        let hosts: Vec<_> = ports.iter().copied().map(address).collect();
        let assignment = xds::assignment(class, &[xds::at("aws/a", country, 1, &hosts)], 0);
        apply(&mut state, &shared, TypeUrl::Eds, &[incoming(class, &assignment)]).unwrap();
        shared.cluster(class).unwrap()
    };
    let eu = assign(EU, "DE", &[1, 2]);
    let us = assign(US, "US", &[1, 2]);
    eject(&eu, |port| port == 1);
    assert_eq!(ports_used(&us, Access::Read), [2].into());
    assign(EU, "DE", &[2]);
    assert_eq!(ports_used(&assign(EU, "DE", &[1, 2]), Access::Read), [1, 2].into());
}
