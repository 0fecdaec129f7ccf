//! Discovered pods and gateways in the assignments.

use super::fixture::{AWS_DE, AZURE_NL, EDGE_DE, EU, GCP_BE, fleet, plan};
use super::socket;
use crate::endpoints::{EndpointsByRegion, assignment};
use crate::{Encoder, ResolvedHosts};
use std::net::SocketAddr;
use std::sync::Arc;
use tidegate_domain::*;

/// The fixture, where the class `eu` also runs in three clusters. The last is in a forbidden country.
fn with_clusters() -> Fleet {
    let mut fleet = fleet();
    let service = ServicePort { namespace: "pay".to_owned(), name: "api".to_owned(), port: String::new() };
    fleet.kubernetes.placements.push(Placement {
        name: "payroll/eu".to_owned(),
        classes: vec![EU],
        deployment: DeploymentName { namespace: "pay".to_owned(), name: "api".to_owned() },
        role: WorkloadRole::Server { service, per_pod: MilliRps(10_000), standby: Bps::ZERO },
        scaled_by: Scaler::Tidegate,
        min_replicas: 0,
        zero_minimum: false,
        is_estimated: false,
        is_optional: false,
        has_local_data: false,
        move_within: None,
        start_time: Millis(0),
        ready_timeout: Millis(0),
        scale_down_after: Millis(0),
        stateful_set: false,
        volumes: None,
    });
    let clusters = [(AWS_DE, Reach::Pods), (AZURE_NL, Reach::Gateway(None)), (GCP_BE, Reach::Pods)];
    for (i, (region, reach)) in clusters.into_iter().enumerate() {
        let (name, endpoint) = (Name::new(&format!("c{i}")).unwrap(), Some(fleet.endpoints.len().into()));
        let (service, host) = (ServiceIx(0), String::new());
        fleet.endpoints.push(Endpoint { name: name.clone(), service, region, host, port: 0 });
        let cluster = Cluster {
            name,
            region,
            pods_max: 100,
            start_rate: 20,
            reach,
            node_autoscaling: false,
            storage: Default::default(),
        };
        fleet.kubernetes.clusters.push(cluster);
        fleet.kubernetes.pools.push(PodPool { placement: PlacementIx(0), cluster: i.into(), endpoint });
    }
    fleet
}

/// Two addresses for each pool, and `ready` pods.
fn discovered(fleet: &Fleet, ready: u32) -> Discovered {
    let addresses = |pool: PoolIx| {
        let all = [1, 2].map(|host| SocketAddr::from(([10, 0, pool.0 as u8, host], 80))).to_vec();
        Arc::new(PoolAddresses { all, sample: Vec::new(), ready })
    };
    fleet.pools().map(|(pool, _)| (fleet.pool_key(pool), addresses(pool))).collect()
}

/// The discovered hosts of a split, with their weights.
fn hosts(fleet: &Fleet, plan: &Plan, split: usize) -> Vec<(String, Option<u32>)> {
    let by_region =
        EndpointsByRegion::of(fleet, plan, &ResolvedHosts::new(), &discovered(fleet, 14), |_| true).unwrap();
    let all = assignment(fleet, &plan.splits[split], &by_region).endpoints.into_iter().flat_map(|l| l.lb_endpoints);
    let weighted = all.map(|host| (socket(&host), host.load_balancing_weight.map(|weight| weight.value)));
    weighted.filter(|(address, _)| address.starts_with("10.")).collect()
}

#[test]
fn gateway_counts_for_its_pods_and_forbidden_pods_are_not_listed() {
    let fleet = with_clusters();
    let plan = plan(&fleet);
    assert_eq!((plan.splits[0].class, plan.splits[0].group), (EU, EDGE_DE));
    let expected = [("10.0.0.1:80", None), ("10.0.0.2:80", None), ("10.0.1.1:80", Some(7)), ("10.0.1.2:80", Some(7))];
    assert_eq!(hosts(&fleet, &plan, 0), expected.map(|(address, weight)| (address.to_owned(), weight)));
    assert_eq!(hosts(&fleet, &plan, 4), [], "another class does not get these pods");
}

#[test]
fn gateway_that_is_also_listed_appears_once() {
    let mut fleet = with_clusters();
    let expected = hosts(&fleet, &plan(&fleet), 0);
    (fleet.endpoints[2].host, fleet.endpoints[2].port) = ("10.0.1.1".to_owned(), 80);
    assert_eq!(hosts(&fleet, &plan(&fleet), 0), expected);
}

#[test]
fn excluded_pool_is_not_listed() {
    let fleet = with_clusters();
    let mut plan = plan(&fleet);
    plan.excluded_endpoints.extend(fleet.kubernetes.pools[1].endpoint);
    assert!(hosts(&fleet, &plan, 0).iter().map(|host| &host.0).eq(["10.0.0.1:80", "10.0.0.2:80"]));
}

#[test]
fn pod_change_encodes_only_the_assignments_of_its_class() {
    let (fleet, mut encoder) = (with_clusters(), Encoder::default());
    let mut encode = |ready: u32| {
        encoder.discovered = discovered(&fleet, ready);
        encoder.encode(&fleet, &plan(&fleet), &ResolvedHosts::new()).unwrap();
        encoder.encoded()
    };
    assert!(encode(14) > 2);
    assert_eq!(encode(14), 0);
    assert!((1..=fleet.groups.len()).contains(&encode(20)));
}

#[test]
fn discovered_address_outside_the_ranges_is_left_out_with_an_alarm() {
    let mut fleet = with_clusters();
    assert!(crate::addresses::misplaced_pools(&fleet, &discovered(&fleet, 14)).is_empty());
    fleet.regions[AWS_DE.at()].address_ranges = vec!["10.0.0.1/32".parse().unwrap()];
    let listed: Vec<String> = hosts(&fleet, &plan(&fleet), 0).into_iter().map(|(address, _)| address).collect();
    assert_eq!(listed, ["10.0.0.1:80", "10.0.1.1:80", "10.0.1.2:80"]);
    let [alarm] = crate::addresses::misplaced_pools(&fleet, &discovered(&fleet, 14)).try_into().unwrap();
    assert!(alarm.contains("10.0.0.2, which is outside the address ranges of aws/eu-central-1"), "{alarm}");
}
