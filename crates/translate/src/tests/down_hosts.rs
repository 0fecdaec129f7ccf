//! Which hosts an assignment names as down.

use super::field;
use super::fixture::{AWS_DE, AZURE_NL, EDGE_DE, EU, fleet, plan, routed};
use crate::{DownEndpoints, Encoder, ResolvedHosts};
use envoy_types::pb::envoy::config::endpoint::v3::ClusterLoadAssignment;
use envoy_types::pb::envoy::service::discovery::v3::DeltaDiscoveryResponse;
use prost::Message;
use tidegate_domain::{EndpointHealth, Health, Mono, PathFailure, PathFrom, Plan, PlannerState};
use tidegate_xds::TypeUrl;

const FAILING: EndpointHealth =
    EndpointHealth { health: Health::Down, since: Mono(1), healthy_since: None, recoveries: 0 };

/// The hosts that `payroll/eu` names as down, if the two endpoints in aws have these verdicts.
fn named(encoder: &mut Encoder, plan: &Plan, aws: [EndpointHealth; 2]) -> Vec<String> {
    let fleet = fleet();
    encoder.down = DownEndpoints::of(&fleet, &PlannerState { endpoints: aws.into(), ..PlannerState::default() });
    let group = encoder.encode(&fleet, plan, &ResolvedHosts::new()).unwrap().swap_remove(EDGE_DE.at());
    let resource = group.resources.iter().find(|r| r.type_url() == TypeUrl::Eds && &**r.name() == "payroll/eu");
    let mut response = DeltaDiscoveryResponse::decode(resource.unwrap().encoded().clone()).unwrap();
    let assignment = ClusterLoadAssignment::decode(&response.resources.remove(0).resource.unwrap().value[..]).unwrap();
    assignment.endpoints.iter().filter_map(|locality| field(locality.metadata.as_ref(), "down")).collect()
}

#[test]
fn host_is_named_while_it_fails_and_gets_no_requests() {
    let mut encoder = Encoder::default();
    let mut plan = plan(&fleet());
    assert_eq!(named(&mut encoder, &plan, [FAILING; 2]), ["127.0.1.2:19000"], "the plan excludes only this one");
    plan.splits[0] = routed(EU, EDGE_DE, &[(AZURE_NL, 10_000)], vec![]);
    assert_eq!(named(&mut encoder, &plan, [FAILING; 2]), ["127.0.1.1:19000+127.0.1.2:19000"]);
    let responding = EndpointHealth { healthy_since: Some(Mono(2)), ..FAILING };
    let drained = EndpointHealth { health: Health::Healthy, ..FAILING };
    assert_eq!(named(&mut encoder, &plan, [responding, drained]), [""; 0]);
}

#[test]
fn unreachable_region_counts_without_a_verdict() {
    let fleet = fleet();
    let path = PathFailure {
        from: PathFrom::Group(EDGE_DE),
        to: AWS_DE,
        service: None,
        since: Mono(1),
        healthy_since: None,
        recoveries: 0,
        failing: 1,
        near: 1,
        healthy: 0,
        elsewhere: 1,
    };
    let down = |path| {
        let endpoints = vec![EndpointHealth::default(); fleet.endpoints.len()];
        let state = PlannerState { endpoints, paths: vec![path], ..PlannerState::default() };
        DownEndpoints::of(&fleet, &state).in_fleet(&fleet).len()
    };
    assert_eq!(down(path), 2);
    assert_eq!(down(PathFailure { healthy_since: Some(Mono(2)), ..path }), 0);
}
