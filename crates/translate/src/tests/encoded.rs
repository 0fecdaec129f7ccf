//! Compares the encoder's cached output with translating from scratch.

use super::any_plan;
use super::fixture::{AWS_DE, AZURE_NL, EDGE_DE, EDGE_US, EU, OPEN, fleet, plan, routed};
use crate::{EncodedGroup, Encoder, GroupResources, Publisher, ResolvedHosts, translate_resolved};
use proptest::prelude::*;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tidegate_domain::{
    Cell, Class, ClassIx, Deny, Endpoint, EndpointIx, Fleet, GroupIx, Name, Plan, RegionIx, Service, ServiceIx,
};
use tidegate_xds::TypeUrl;
use tidegate_xds::server::{AdmitAll, Engine, EngineConfig, Resource, Variant};

/// The type, name and version of every resource, per group.
type ResourceKeys = Vec<Vec<(String, String, String)>>;

fn key(resource: &Resource) -> (String, String, String) {
    (resource.type_url().short().to_owned(), resource.name().to_string(), resource.version().to_string())
}

fn sorted_keys<'a>(resources: impl Iterator<Item = &'a Resource>) -> Vec<(String, String, String)> {
    let mut keys: Vec<_> = resources.map(key).collect();
    keys.sort();
    keys
}

fn resource_keys(groups: &[EncodedGroup]) -> ResourceKeys {
    groups.iter().map(|group| sorted_keys(group.resources.iter().map(Arc::as_ref))).collect()
}

fn uncached(fleet: &Fleet, plan: &Plan, resolved: &ResolvedHosts) -> Vec<Vec<Resource>> {
    let encode = |group: &GroupResources| {
        let clusters = group.clusters.iter().map(|(n, m)| Resource::from_message(n, m));
        let endpoints = group.endpoints.iter().map(|(n, m)| Resource::from_message(n, m));
        let listeners = group.listeners.iter().map(|(n, m)| Resource::from_message(n, m));
        let routes = group.routes.iter().map(|(n, m)| Resource::from_message(n, m));
        clusters.chain(endpoints).chain(listeners).chain(routes).collect::<Result<_, _>>().expect("valid names")
    };
    translate_resolved(fleet, plan, resolved).expect("translates").iter().map(encode).collect()
}

fn uncached_keys(fleet: &Fleet, plan: &Plan, resolved: &ResolvedHosts) -> ResourceKeys {
    uncached(fleet, plan, resolved).iter().map(|resources| sorted_keys(resources.iter())).collect()
}

proptest! {
    #[test]
    fn cached_encoding_equals_uncached(plans in prop::collection::vec(any_plan(), 1..8)) {
        let (fleet, none) = (fleet(), ResolvedHosts::new());
        let mut encoder = Encoder::default();
        for plan in &plans {
            let got = encoder.encode(&fleet, plan, &none).expect("encodes");
            prop_assert_eq!(resource_keys(&got), uncached_keys(&fleet, plan, &none));
            encoder.encode(&fleet, plan, &none).expect("encodes");
            prop_assert_eq!(encoder.encoded(), 0, "an unchanged plan encodes nothing");
        }
    }

    #[test]
    fn incremental_snapshots_equal_full_translation(plans in prop::collection::vec(any_plan(), 1..5)) {
        let (fleet, none) = (fleet(), ResolvedHosts::new());
        let engine = Engine::new(EngineConfig::new("test", Arc::new(AdmitAll(Variant::new("unused")))));
        let mut publisher = Publisher::default();
        for plan in &plans {
            publisher.publish(&engine, &fleet, plan, 1, None, &none).expect("publishes");
            prop_assert_eq!(published_keys(&engine, &fleet), uncached_keys(&fleet, plan, &none));
        }
    }
}

fn published_keys(engine: &Engine, fleet: &Fleet) -> ResourceKeys {
    let published = engine.published().expect("a snapshot");
    let mut keys = Vec::new();
    for group in &fleet.groups {
        let variant = Variant::new(group.name.as_str());
        let resources = TypeUrl::ALL.into_iter().flat_map(|type_url| published.snapshot.resources(&variant, type_url));
        keys.push(sorted_keys(resources.map(Arc::as_ref)));
    }
    keys
}

#[test]
fn excluded_endpoint_encodes_only_its_service() {
    let ((fleet, mut plan), none) = (large(5), ResolvedHosts::new());
    let mut encoder = Encoder::default();
    encoder.encode(&fleet, &plan, &none).expect("encodes");
    plan.excluded_endpoints = vec![EndpointIx::from(fleet.endpoints.len() / 2)];
    let got = encoder.encode(&fleet, &plan, &none).expect("encodes");
    assert_eq!(encoder.encoded(), 1);
    assert_eq!(resource_keys(&got), uncached_keys(&fleet, &plan, &none));
}

#[test]
fn large_fleet_marks_localities_instead_of_endpoints() {
    let mut fleet = fleet();
    for (sample, endpoints_are_marked) in [(Vec::new(), true), (vec![EndpointIx(0)], false)] {
        fleet.probing.sample = sample;
        let group = super::translate_group(&fleet, &plan(&fleet), EDGE_DE);
        let (_, assignment) = &group.endpoints[0];
        assert!(!assignment.endpoints.is_empty());
        for locality in &assignment.endpoints {
            assert!(super::field(locality.metadata.as_ref(), "jurisdiction").is_some());
            assert!(locality.lb_endpoints.iter().all(|host| host.metadata.is_some() == endpoints_are_marked));
        }
    }
}

#[test]
fn only_what_changed_is_encoded() {
    let (mut fleet, mut resolved) = (fleet(), ResolvedHosts::new());
    fleet.endpoints[0].host = "Pay.example".to_owned();
    let mut plan = plan(&fleet);
    let mut encoder = Encoder::default();
    assert!(encoder.encode(&fleet, &plan, &resolved).is_err(), "a name without an address");
    resolved.insert("pay.example".to_owned(), vec!["10.0.0.1".parse().expect("ip")]);
    let mut steps = Vec::new();
    let mut step = |encoder: &mut Encoder, plan: &Plan, resolved: &ResolvedHosts| {
        let got = encoder.encode(&fleet, plan, resolved).expect("encodes");
        assert_eq!(resource_keys(&got), uncached_keys(&fleet, plan, resolved));
        steps.push(encoder.encoded());
    };
    step(&mut encoder, &plan, &resolved);
    plan.splits[0] = routed(EU, EDGE_DE, &[(AWS_DE, 5_000), (AZURE_NL, 5_000)], vec![]);
    step(&mut encoder, &plan, &resolved);
    // The second group gets the same assignment as the first, so only its routes are encoded.
    plan.splits[5] = tidegate_domain::ClassSplit { group: EDGE_US, ..plan.splits[4].clone() };
    assert_eq!(plan.splits[5].class, OPEN);
    step(&mut encoder, &plan, &resolved);
    // An endpoint that comes back, and an address that changes, touch the assignments of their service.
    plan.excluded_endpoints = vec![EndpointIx(2)];
    step(&mut encoder, &plan, &resolved);
    resolved.insert("pay.example".to_owned(), vec!["10.0.0.2".parse().expect("ip")]);
    step(&mut encoder, &plan, &resolved);
    // First step: three assignments and two groups' routes (the failed call built the clusters and listener).
    assert_eq!(steps, [5, 1, 1, 3, 3]);
}

#[test]
fn new_fleet_revision_resets_the_cache() {
    let mut encoder = Encoder::default();
    let (old, none) = (fleet(), ResolvedHosts::new());
    encoder.encode(&old, &plan(&old), &none).expect("encodes");
    let mut new = fleet();
    new.revision.0[0] = 7;
    new.endpoints[0].port = 1;
    let plan = plan(&new);
    let got = encoder.encode(&new, &plan, &none).expect("encodes");
    assert_eq!(resource_keys(&got), uncached_keys(&new, &plan, &none));
}

#[test]
fn deny_resets_the_cache_within_a_revision() {
    let (mut whole, none, mut encoder) = (fleet(), ResolvedHosts::new(), Encoder::default());
    let (name, groups) = (Name::new("a").expect("a name"), whole.groups.iter().map(|g| g.name.clone()).collect());
    whole.cells.push(Cell { name: name.clone(), groups, regions: Vec::new(), servers: Vec::new() });
    let deny = [Deny { country: whole.regions[AZURE_NL.at()].jurisdiction, scope: None }];
    let plan = plan(&whole);
    let [before, denied, lifted] = [&[][..], &deny, &[]].map(|denies| {
        let fleet = whole.for_cell(&name, denies);
        let got = resource_keys(&encoder.encode(&fleet, &plan, &none).expect("encodes"));
        assert_eq!(got, uncached_keys(&fleet, &plan, &none));
        got
    });
    assert!(before != denied && before == lifted);
}

#[test]
fn cell_without_client_groups_has_no_resources() {
    let fleet = fleet().for_cell(&Name::new("a").expect("a name"), &[]);
    let (plan, none) = (Plan { fleet: fleet.revision, ..Plan::default() }, ResolvedHosts::new());
    assert!(Encoder::default().encode(&fleet, &plan, &none).expect("encodes").is_empty());
    assert!(uncached(&fleet, &plan, &none).is_empty());
}

/// `count` services of one class each, across the fixture's regions, routed for both groups.
fn large(count: usize) -> (Fleet, Plan) {
    let mut fleet = fleet();
    let (service, class, endpoints) =
        (fleet.services[0].clone(), fleet.classes[OPEN.at()].clone(), fleet.endpoints.clone());
    (fleet.services, fleet.classes, fleet.endpoints) = Default::default();
    let mut splits = Vec::new();
    for at in 0..count {
        let (ix, own) = (ServiceIx::from(at), ClassIx::from(at));
        let name = tidegate_domain::Name::new(&format!("s{at}")).expect("a name");
        let host = tidegate_domain::ClassMatch::Host(format!("s{at}.example"));
        fleet.services.push(Service { name, classes: vec![own], domains: Vec::new(), ..service.clone() });
        fleet.classes.push(Class { service: ix, matched_by: host, ..class.clone() });
        fleet.endpoints.extend(endpoints.iter().map(|e| Endpoint { service: ix, ..e.clone() }));
        for group in [EDGE_DE, EDGE_US] {
            let spill = vec![vec![RegionIx(2)], vec![RegionIx(3)]];
            splits.push(routed(own, group, &[(AWS_DE, 6_000), (AZURE_NL, 4_000)], spill));
        }
    }
    let plan = Plan { fleet: fleet.revision, splits, ..Plan::default() };
    (fleet, plan)
}

/// Reweights one class among a thousand services for two groups, and compares cached with uncached encoding time.
#[test]
fn a_reweight_among_a_thousand_services_is_cheap() {
    let ((fleet, mut plan), none) = (large(1_000), ResolvedHosts::new());
    let mut encoder = Encoder::default();
    let first = encoder.encode(&fleet, &plan, &none).expect("encodes");
    assert_eq!(first.len(), 2);
    let (mut cached_time, mut uncached_time) = (Duration::MAX, Duration::MAX);
    for round in 0..3_u32 {
        let at = round as usize * 2;
        for (split, group) in [(at, EDGE_DE), (at + 1, EDGE_US)] {
            plan.splits[split] = routed(ClassIx(round), group, &[(AWS_DE, 1_000), (AZURE_NL, 9_000)], vec![]);
        }
        let began = Instant::now();
        let got = encoder.encode(&fleet, &plan, &none).expect("encodes");
        cached_time = cached_time.min(began.elapsed());
        assert_eq!(encoder.encoded(), 1, "both groups share it");
        let began = Instant::now();
        let all = uncached(&fleet, &plan, &none);
        uncached_time = uncached_time.min(began.elapsed());
        assert_eq!(all.iter().map(Vec::len).sum::<usize>(), got.iter().map(|g| g.resources.len()).sum::<usize>());
        let shared =
            |group: GroupIx| got[group.at()].resources.iter().find(|r| key(r).1 == "s0/open" && key(r).0 == "EDS");
        assert!(Arc::ptr_eq(shared(EDGE_DE).unwrap(), shared(EDGE_US).unwrap()));
    }
    println!("a reweight of 1 in 1,000 services, 2 groups: {cached_time:?} cached, {uncached_time:?} from scratch");
    assert!(cached_time * 5 < uncached_time, "{cached_time:?} against {uncached_time:?}");
}
