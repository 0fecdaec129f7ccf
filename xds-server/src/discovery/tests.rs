//! Tests of the pod discovery index.

use super::*;
use std::net::SocketAddr;
use tidegate_proto::v1::{HeldAddresses, WorkloadProblem};

fn cluster() -> Name {
    Name::new("one").unwrap()
}

/// An index in which the cluster's newest stream has the number 2.
fn connected() -> Discovery {
    let discovery = Discovery::default();
    discovery.agents.insert(cluster(), Agent { stream: 2, connected: true, ..Agent::default() });
    discovery
}

fn workload(name: &str, addresses: &[&str]) -> WorkloadReport {
    WorkloadReport {
        namespace: "shop".to_owned(),
        deployment: name.to_owned(),
        ready: addresses.len() as u32,
        addresses_reset: true,
        added: addresses.iter().map(|address| wire::encode_address(&address.parse().unwrap())).collect(),
        ..WorkloadReport::default()
    }
}

fn report(workloads: Vec<WorkloadReport>) -> ClusterReport {
    ClusterReport { workloads, ..ClusterReport::default() }
}

fn published(discovery: &Discovery) -> Vec<String> {
    let all = |pool: &Pool| pool.addresses.published().all.iter().map(SocketAddr::to_string).collect::<Vec<_>>();
    discovery.pools.iter().flat_map(|pool| all(&pool)).collect()
}

#[test]
fn addresses_of_both_families_are_published() {
    let (discovery, addresses) = (connected(), ["10.0.0.1:80", "[2001:db8::1]:8080"]);
    let update = discovery.apply(&cluster(), 2, report(vec![workload("api", &addresses)])).unwrap();
    assert!(update.pools[0].1.has_address && discovery.is_dirty());
    assert_eq!(published(&discovery), addresses);
}

#[test]
fn malformed_report_is_not_half_applied() {
    let discovery = connected();
    for address in [vec![], vec![1, 2, 3], vec![10, 0, 0, 1, 0, 0]] {
        let bad = WorkloadReport { added: vec![address], ..workload("web", &[]) };
        let error = discovery.apply(&cluster(), 2, report(vec![workload("api", &["10.0.0.1:80"]), bad])).unwrap_err();
        assert!(error.to_string().starts_with("an address of shop/web is malformed"), "{error}");
    }
    assert!(discovery.pools.is_empty());
}

#[test]
fn replaced_stream_neither_writes_nor_disconnects_its_successor() {
    let discovery = connected();
    let result = discovery.apply(&cluster(), 1, report(vec![workload("api", &["10.0.0.1:80"])]));
    assert_eq!(result.unwrap_err(), ReportError::Replaced);
    discovery.close(&cluster(), 1);
    assert!(discovery.agent(&cluster()).connected && discovery.pools.is_empty());
}

#[test]
fn saved_addresses_replace_reported_ones_only_after_the_agent_has_left() {
    let discovery = connected();
    let saved = || wire::workload(workload("api", &["10.0.0.9:80"])).unwrap();
    assert!(discovery.set(&cluster(), saved(), false).is_some_and(|(_, observed)| !observed.fresh));
    discovery.apply(&cluster(), 2, report(vec![workload("api", &["10.0.0.1:80"])])).unwrap();
    let restore = |after: u64| {
        discovery.expire(&(cluster(), saved().deployment), Millis(30_000), clock::mono() + Millis(after));
        discovery.set(&cluster(), saved(), false);
        published(&discovery)
    };
    assert_eq!(restore(60_000), ["10.0.0.1:80"]);
    discovery.close(&cluster(), 2);
    assert_eq!(restore(0), ["10.0.0.1:80"]);
    assert_eq!(restore(60_000), ["10.0.0.9:80"]);
}

#[test]
fn one_name_is_one_kubernetes_cluster() {
    let (discovery, other, now) = (connected(), Name::new("two").unwrap(), clock::mono());
    discovery.identify(&cluster(), "a", now).unwrap();
    discovery.close(&cluster(), 2);
    let taken = discovery.identify(&cluster(), "b", now).unwrap_err();
    assert!(taken.to_string().contains("the name of another Kubernetes cluster"));
    assert!(discovery.identify(&other, "a", now).unwrap_err().to_string().contains("already known as `one`"));
    for (name, id) in [(cluster(), "a"), (cluster(), ""), (other, "b")] {
        discovery.identify(&name, id, now).unwrap();
    }
    discovery.identify(&cluster(), "rebuilt", now + ID_RETENTION + ID_RETENTION).unwrap();
}

#[test]
fn text_from_a_cluster_loses_its_control_characters() {
    let problems = vec![WorkloadProblem { message: "a\x1b[2J\nb".to_owned(), ..WorkloadProblem::default() }];
    let update = connected().apply(&cluster(), 2, report(vec![WorkloadReport { problems, ..workload("api", &[]) }]));
    assert_eq!(update.unwrap().pools[0].1.problems[0].message, "a [2J b");
}

#[test]
fn address_that_was_given_up_does_not_return_from_the_saved_state() {
    let discovery = connected();
    discovery.apply(&cluster(), 2, report(vec![workload("api", &["10.0.0.1:80"])])).unwrap();
    let replaced = WorkloadReport { replicas: 1, held: Some(HeldAddresses::default()), ..workload("api", &[]) };
    let update = discovery.apply(&cluster(), 2, report(vec![replaced])).unwrap();
    let key = (cluster(), update.pools[0].0.clone());
    assert!(published(&discovery).is_empty() && discovery.pools.get(&key).unwrap().has_lost_address);

    let row = saved::encode(&discovery, &key).expect("the row with the old address is replaced");
    let follower = Discovery::default();
    for saved in [workload("api", &["10.0.0.1:80"]), prost::Message::decode(row.as_slice()).unwrap()] {
        follower.set(&cluster(), wire::workload(saved).unwrap(), false);
    }
    assert!(published(&follower).is_empty());
}

#[test]
fn pool_that_has_left_the_fleet_is_forgotten_after_a_while() {
    let discovery = connected();
    discovery.apply(&cluster(), 2, report(vec![workload("api", &["10.0.0.1:80"])])).unwrap();
    discovery.forget_unconfigured(&BTreeSet::new(), Mono(0));
    assert_eq!(published(&discovery), ["10.0.0.1:80"]);
    discovery.forget_unconfigured(&BTreeSet::new(), Mono(0) + UNCONFIGURED_RETENTION);
    assert!(discovery.pools.is_empty());
}

#[test]
fn rehearsal_is_dated_by_the_agents_clock_and_its_text_is_printable() {
    use tidegate_proto::v1::{PrerequisiteCheck, ScalingPrerequisites};
    use tidegate_readiness::capacity::Outcome;

    let discovery = connected();
    let check = PrerequisiteCheck { message: "no\u{1b}answer".to_owned(), uptime_ms: 2_000, ..Default::default() };
    let prerequisites = Some(ScalingPrerequisites { scale_up: Some(check), ..Default::default() });
    let workloads = vec![WorkloadReport { prerequisites, ..workload("api", &[]) }];
    discovery.apply(&cluster(), 2, report(workloads)).unwrap();
    assert!(discovery.capacity_evidence().pools.is_empty(), "the API has never answered");

    let heartbeat = ClusterReport { api_age_ms: Some(0), uptime_ms: 9_000, ..ClusterReport::default() };
    discovery.apply(&cluster(), 2, heartbeat).unwrap();
    let pool = discovery.capacity_evidence().pools.into_values().next().unwrap();
    let rehearsal = pool.prerequisites.unwrap().scale_up.unwrap();
    assert_eq!(rehearsal.at, evidence::before(pool.observed, Millis(7_000)));
    assert_eq!(rehearsal.outcome, Outcome::Unknown { reason: "no answer".to_owned() });
}
