//! Tests the routing table as a whole: given resources, where requests go.

#[expect(dead_code, reason = "TCP routes are tested on loopback")]
#[path = "../tests/loopback/resources.rs"]
pub(crate) mod resources;

mod verdicts;

use crate::balance::{Cluster, Judges, PickError, Picked, TriedUpstreams};
use crate::metrics::Metrics;
use crate::model::{self, Action, InvalidResourceError, RequestHeaders, RouteTable};
use crate::shared::Shared;
use crate::state::State;
use proptest::prelude::*;
use prost::Message;
use resources as xds;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tidegate_balance::{Access, Attempt, Client, Failure, Kind, Request};
use tidegate_xds::TypeUrl;
use tidegate_xds::client::AddedResource;

const EU: &str = "payroll/eu";
const US: &str = "payroll/us";

fn incoming<M: Message>(name: &str, message: &M) -> AddedResource {
    AddedResource { name: name.into(), version: "1".into(), value: message.encode_to_vec().into() }
}

fn address(n: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], n))
}

fn build(permitted: &[&str], localities: &[xds::TestLocality]) -> Cluster {
    build_from(permitted, &xds::assignment(EU, localities, 0))
}

fn build_from(permitted: &[&str], assignment: &impl Message) -> Cluster {
    let spec = Arc::new(model::cluster(EU, &xds::cluster(EU, permitted).encode_to_vec()).unwrap());
    let assignment = model::assignment(EU, &assignment.encode_to_vec()).unwrap();
    Cluster::build(spec, &assignment, None, &Judges::default(), &Metrics::new().unwrap(), Default::default())
}

fn count(cluster: &Cluster, n: usize) -> BTreeMap<String, usize> {
    let mut got = BTreeMap::new();
    for _ in 0..n {
        let Picked { locality, .. } = pick(cluster, &TriedUpstreams::default()).unwrap();
        *got.entry(cluster.localities[locality].region.to_string()).or_default() += 1;
    }
    got
}

fn request(access: Access) -> Request {
    Request { kind: Kind::of("GET", "/"), client: Client::of(0), access }
}

fn pick(cluster: &Cluster, tried: &TriedUpstreams) -> Result<Picked, PickError> {
    cluster.pick(&request(Access::Read), tried, Duration::ZERO)
}

fn convict(cluster: &Cluster, access: Access, failure: Failure, fits: impl Fn(u16) -> bool) {
    let rules = cluster.spec.ejection.as_ref().unwrap().rules;
    for host in cluster.hosts().filter(|host| fits(host.address.port())) {
        let attempt =
            Attempt { request: request(access), place: host.place, sent: Duration::ZERO, is_last_resort: false };
        for _ in 0..3 {
            cluster.judge(|judge| judge.failed(&attempt, failure, &rules, Duration::from_secs(1)));
        }
    }
}

fn eject(cluster: &Cluster, fits: impl Fn(u16) -> bool) {
    convict(cluster, Access::Read, Failure::Refused, fits);
}

#[derive(Default)]
struct TestRequest(Vec<(&'static str, &'static str)>);

impl RequestHeaders for TestRequest {
    fn any_value(&self, name: &model::FieldName, predicate: &mut dyn FnMut(&[u8]) -> bool) -> Option<bool> {
        let name = name.as_str();
        let mut values = self.0.iter().filter(|(n, _)| *n == name).map(|(_, v)| v.as_bytes()).peekable();
        values.peek()?;
        Some(values.any(predicate))
    }
}

fn routes() -> RouteTable {
    model::route_table("public", &xds::routes("public", &[EU, "payroll/open"], &[US], xds::TIMES).encode_to_vec())
        .unwrap()
}

/// The class, timeout and `retry_on.reset` of the matching route, or the status and reason of a direct response.
fn route_summary(host: &str, path: &str, headers: &[(&'static str, &'static str)]) -> String {
    match routes().find(host, path, &TestRequest(headers.to_vec())) {
        None | Some(Action::Redirect(_)) => "none".into(),
        Some(Action::Forward(f)) => format!("{} {:?} {}", f.class, f.timeout.map(|t| t.as_millis()), f.retry_on.reset),
        Some(Action::Direct(d)) => format!("{} {}", d.status, d.headers[0].1.to_str().unwrap()),
    }
}

#[test]
fn an_inverted_match_needs_the_header_unless_missing_counts_as_empty() {
    for (missing_is_empty, expected) in [(false, "451 no-class"), (true, "payroll/eu")] {
        let mut config = xds::routes("public", &[EU], &[], xds::TIMES);
        for route in config.virtual_hosts[0].routes.iter_mut().filter(|r| r.name.starts_with(EU)) {
            let matcher = &mut route.r#match.as_mut().unwrap().headers[0];
            (matcher.invert_match, matcher.treat_missing_header_as_empty) = (true, missing_is_empty);
        }
        let table = model::route_table("public", &config.encode_to_vec()).unwrap();
        let got = match table.find("payroll.example", "/x", &TestRequest(vec![(":method", "POST")])) {
            Some(Action::Forward(f)) => f.class.clone(),
            Some(Action::Direct(d)) => format!("{} {}", d.status, d.headers[0].1.to_str().unwrap()),
            None | Some(Action::Redirect(_)) => "none".into(),
        };
        assert_eq!(got, expected);
    }
}

/// Host, path, headers and expected result.
type Row = (&'static str, &'static str, &'static [(&'static str, &'static str)], &'static str);

#[test]
fn requests_match_routes_in_order() {
    const GET: (&str, &str) = (":method", "GET");
    const fn class(c: &'static str) -> (&'static str, &'static str) {
        ("x-residency-class", c)
    }
    const TABLE: &[Row] = &[
        ("payroll.example", "/x", &[GET, class("eu")], "payroll/eu Some(3000) true"),
        ("payroll.example", "/x", &[(":method", "POST"), class("eu")], "payroll/eu Some(3000) false"),
        ("payroll.example", "/x", &[(":method", "GETX"), class("eu")], "payroll/eu Some(3000) false"),
        ("payroll.example", "/stream/1", &[GET, class("open")], "payroll/open None false"),
        ("PAYROLL.example:443", "/?a=/stream", &[GET, class("eu")], "payroll/eu Some(3000) true"),
        ("x.wide.example", "/x", &[GET, class("eu")], "payroll/eu Some(3000) true"),
        (".wide.example", "/x", &[GET, class("eu")], "none"),
        ("own.payroll.example", "/x", &[GET, class("us")], "payroll/eu Some(3000) true"),
        ("payroll.example", "/x", &[GET, class("us")], "451 jurisdiction"),
        ("payroll.example", "/x", &[GET], "451 no-class"),
        ("payroll.example", "/x", &[GET, class("eu"), class("open")], "451 no-class"),
        ("payroll.example", "/x", &[GET, class("open"), class("eu")], "451 no-class"),
        ("payroll.example", "/x", &[GET, class("eu"), class("us")], "451 no-class"),
        ("payroll.example", "/x", &[GET, class("eu"), class("eu")], "payroll/eu Some(3000) true"),
        ("payroll.example", "/x", &[GET, class("eu,open")], "451 no-class"),
        ("other.example", "/x", &[GET, class("eu")], "none"),
    ];
    for (host, path, headers, expected) in TABLE {
        assert_eq!(route_summary(host, path, headers), *expected, "{host}{path} {headers:?}");
    }
}

#[test]
fn unsupported_resources_are_rejected_with_a_reason() {
    let message = |result: Result<(), InvalidResourceError>| result.unwrap_err().to_string();
    let mut routes = xds::routes("public", &[EU], &[], xds::TIMES);
    routes.virtual_hosts[0].domains = vec!["payroll.*".into()];
    let refused = model::route_table("public", &routes.encode_to_vec()).map(drop);
    assert_eq!(message(refused), "routes `public`: domain `payroll.*` has an unsupported wildcard");
    let mut cluster = xds::cluster(EU, &["DE"]);
    cluster.cluster_discovery_type = None;
    let refused = model::cluster(EU, &cluster.encode_to_vec()).map(drop);
    assert_eq!(message(refused), "cluster `payroll/eu`: only endpoint discovery (EDS) is supported");
    let refused = model::cluster(EU, &xds::cluster(EU, &[]).encode_to_vec()).map(drop);
    assert_eq!(message(refused), "cluster `payroll/eu`: the permitted countries are missing (use `*` for anywhere)");
    let refused = model::cluster(EU, &xds::cluster(EU, &["*", "DE"]).encode_to_vec()).map(drop);
    assert!(message(refused).contains("cannot be combined with individual countries"));
    assert_eq!(model::cluster(EU, &xds::cluster(EU, &["*"]).encode_to_vec()).unwrap().permitted, None);
    let mut gap = xds::at("aws/eu-central-1", "DE", 1, &[address(1)]);
    gap.priority = 2;
    let refused = model::assignment(EU, &xds::assignment(EU, &[gap], 0).encode_to_vec()).map(drop);
    assert_eq!(message(refused), "assignment `payroll/eu`: priority 0 is missing below 2");
    let mut two = xds::assignment(EU, &[xds::at("aws/eu-central-1", "DE", 1, &[address(1)])], 0);
    two.endpoints[0].metadata = xds::assignment(EU, &[xds::at("x/y", "BE", 1, &[])], 0).endpoints[0].metadata.clone();
    let refused = model::assignment(EU, &two.encode_to_vec()).map(drop);
    assert!(message(refused).contains("is marked as in DE, but its locality aws/eu-central-1 is in BE"));
    assert!(message(model::listener("public", b"\xff").map(drop)).contains("not a Listener"));
}

#[test]
fn pick_fails_when_no_endpoint_is_permitted() {
    let cluster = build(&["DE"], &[xds::at("gcp/europe-west1", "BE", 10_000, &[address(1)])]);
    assert_eq!(pick(&cluster, &TriedUpstreams::default()).unwrap_err(), PickError::Empty);
    assert_eq!(cluster.forbidden, 1);
    let nowhere = build(&["DE"], &[xds::at("gcp/europe-west1", "", 10_000, &[address(1)])]);
    let error = pick(&nowhere, &TriedUpstreams::default()).unwrap_err();
    assert_eq!(error, PickError::Empty, "an endpoint without a jurisdiction is not permitted");
}

#[test]
fn draining_endpoints_are_counted_but_never_picked() {
    let all = [xds::at("aws/a", "DE", 1, &[address(1)]), xds::at("gcp/b", "NL", 0, &[address(2), address(3)])];
    let mut mixed = xds::assignment(EU, &all, 0);
    mixed.endpoints[1].priority = 1;
    let cluster = build_from(&["DE", "NL"], &mixed);
    assert_eq!(cluster.localities.iter().map(|p| (p.hosts.len(), p.draining)).collect::<Vec<_>>(), [(1, 0), (0, 2)]);
    eject(&cluster, |port| port == 1);
    let tried = TriedUpstreams { hosts: vec![address(1)], ..TriedUpstreams::default() };
    for tried in [TriedUpstreams::default(), tried] {
        let Picked { host, .. } = pick(&cluster, &tried).unwrap();
        assert_eq!(host.address.port(), 1, "fail-open never picks a draining endpoint");
    }
    let alone = build(&["NL"], &all[1..]);
    assert_eq!(pick(&alone, &TriedUpstreams::default()).map(drop), Err(PickError::Empty));
    // Other health statuses are still rejected, since partial support would mislead.
    mixed.endpoints[0].lb_endpoints[0].health_status = 2;
    assert!(model::assignment(EU, &mixed.encode_to_vec()).unwrap_err().to_string().contains("has a health status"));
}

#[test]
fn hosts_are_picked_by_their_weights() {
    let mut weighted = xds::assignment(EU, &[xds::at("aws/a", "DE", 1, &[address(1), address(2)])], 0);
    weighted.endpoints[0].lb_endpoints[1].load_balancing_weight.get_or_insert_default().value = 9;
    let cluster = build_from(&["DE"], &weighted);
    let light =
        || (0..10_000).filter(|_| pick(&cluster, &TriedUpstreams::default()).unwrap().host.address.port() == 1).count();
    assert!((700..1_300).contains(&light()), "ten standard deviations");
    eject(&cluster, |port| port == 2);
    assert_eq!(light(), 10_000);
}

const COUNTRIES: [&str; 5] = ["DE", "NL", "BE", "US", ""];
const REGIONS: [&str; 6] = ["aws/a", "aws/b", "azure/a", "azure/b", "gcp/a", "gcp/b"];

fn any_localities() -> impl Strategy<Value = Vec<xds::TestLocality>> {
    // A locality with a weight of 0 is draining.
    let weight = prop_oneof![1 => Just(0), 4 => 1_u32..10_000];
    let locality = (0..COUNTRIES.len(), weight, 0_u32..3, 1_usize..4);
    prop::collection::vec(locality, 1..=REGIONS.len()).prop_map(|all| {
        let (mut ports, mut localities) = (2.., Vec::new());
        for ((country, weight, priority, hosts), region) in all.into_iter().zip(REGIONS) {
            let endpoints: Vec<SocketAddr> = ports.by_ref().take(hosts).map(address).collect();
            localities.push(xds::TestLocality { priority, ..xds::at(region, COUNTRIES[country], weight, &endpoints) });
        }
        // Renumber the priorities so that there is no gap.
        let used: BTreeSet<u32> = localities.iter().map(|p| p.priority).collect();
        for locality in &mut localities {
            locality.priority = used.range(..locality.priority).count() as u32;
        }
        localities
    })
}

/// Runs a cluster through ejections and retries, and returns every endpoint that was picked.
fn ever_picked(cluster: &Cluster, ejections: &[bool]) -> BTreeSet<u16> {
    let mut picked = BTreeSet::new();
    for round in 0..4 {
        eject(cluster, |port| {
            ejections.get(usize::from(port) * round % ejections.len().max(1)).copied().unwrap_or(false)
        });
        for _ in 0..20 {
            let mut tried = TriedUpstreams::default();
            for _ in 0..6 {
                let Ok(Picked { locality, host, .. }) = pick(cluster, &tried) else { break };
                picked.insert(host.address.port());
                tried.hosts.push(host.address);
                tried.providers.push(Arc::clone(&cluster.localities[locality].provider));
            }
        }
    }
    picked
}

proptest! {
    /// Weights, spill, ejection, fail-open and retries: none of them leads outside the permitted countries, nor to an
    /// endpoint that is draining.
    #[test]
    fn nothing_ever_leaves_the_permitted_countries(
        localities in any_localities(),
        permitted in prop::collection::btree_set(0..4_usize, 1..4),
        ejections in prop::collection::vec(any::<bool>(), 1..24),
    ) {
        let permitted: Vec<&str> = permitted.into_iter().map(|c| COUNTRIES[c]).collect();
        let allowed: BTreeSet<u16> = localities.iter().filter(|p| p.weight > 0 && permitted.contains(&p.jurisdiction))
            .flat_map(|p| &p.endpoints).map(SocketAddr::port).collect();
        let picked = ever_picked(&build(&permitted, &localities), &ejections);
        prop_assert!(picked.is_subset(&allowed), "{picked:?} outside {allowed:?}");
        prop_assert_eq!(picked.is_empty(), allowed.is_empty());
    }
}

/// Control: without residency rules the same run reaches forbidden locations, so the property above can fail.
#[test]
fn without_residency_rules_the_same_run_reaches_other_countries() {
    let localities = [
        xds::at("aws/a", "DE", 9_000, &[address(1)]),
        xds::TestLocality { priority: 1, ..xds::at("gcp/a", "BE", 10_000, &[address(2)]) },
    ];
    assert_eq!(ever_picked(&build(&["DE"], &localities), &[false]), BTreeSet::from([1]));
    assert_eq!(ever_picked(&build(&["*"], &localities), &[false]), BTreeSet::from([1, 2]));
}

#[test]
fn retry_prefers_another_provider_then_another_endpoint_then_any() {
    let ring = xds::TestLocality { priority: 1, ..xds::at("gcp/a", "NL", 10_000, &[address(5)]) };
    let localities =
        [xds::at("aws/a", "DE", 9_000, &[address(1), address(2)]), xds::at("aws/b", "DE", 1_000, &[address(3)]), ring];
    let cluster = build(&["DE", "NL"], &localities);
    for _ in 0..50 {
        let mut tried = TriedUpstreams { hosts: vec![address(1)], providers: vec!["aws".into()], only_region: None };
        let Picked { host, .. } = pick(&cluster, &tried).unwrap();
        assert_eq!(host.address, address(5), "another provider is preferred, even in a spill ring");
        tried.hosts.push(address(5));
        tried.providers.push("gcp".into());
        assert!([address(2), address(3)].contains(&pick(&cluster, &tried).unwrap().host.address), "another endpoint");
        tried.hosts.extend([address(2), address(3)]);
        assert!(pick(&cluster, &tried).is_ok(), "any");
    }
}

#[test]
fn retry_budget_is_enforced_and_released() {
    let runtime = crate::balance::ClusterRuntime::default();
    let budget = model::RetryBudget::Share { percent: 50.0, floor: 3 };
    assert_eq!((0..10).filter(|_| runtime.begin_retry(budget)).count(), 3, "the floor");
    runtime.requests.store(20, std::sync::atomic::Ordering::Relaxed);
    assert_eq!((0..20).filter(|_| runtime.begin_retry(budget)).count(), 7, "half of 20");
    runtime.end_retry();
    assert_eq!((0..20).filter(|_| runtime.begin_retry(budget)).count(), 1);
}

#[test]
fn the_number_of_labels_is_bounded() {
    let metrics = Metrics::new().unwrap();
    for n in 0..10_000 {
        metrics.region_meters(&format!("class-{n}"), "aws/a").picked.inc();
    }
    let lines = metrics.text().lines().filter(|l| l.starts_with("tidegate_edge_split_picked_total")).count();
    assert_eq!(lines, 4_001);
    let overflow = metrics.region_meters("class-99999", "aws/a");
    assert_eq!(overflow.picked.get(), 6_000, "the remaining classes share one label");
}

fn shared() -> Shared {
    Shared::new(Arc::new(Metrics::new().unwrap()))
}

fn apply(
    state: &mut State,
    shared: &Shared,
    type_url: TypeUrl,
    added: &[AddedResource],
) -> Result<(), InvalidResourceError> {
    let mut change = state.validate(type_url, added, &[]);
    let refused = change.refused.pop_first();
    state.commit(change, shared);
    refused.map_or(Ok(()), |(_, why)| Err(why))
}

fn eu_state(shared: &Shared) -> State {
    let mut state = State::default();
    let clusters = [incoming(EU, &xds::cluster(EU, &["DE", "NL"])), incoming(US, &xds::cluster(US, &["US"]))];
    apply(&mut state, shared, TypeUrl::Cds, &clusters).unwrap();
    let eu = xds::assignment(EU, &[xds::at("aws/a", "DE", 1, &[address(1)])], 0);
    let us = xds::assignment(US, &[xds::at("aws/c", "US", 1, &[address(9)])], 0);
    apply(&mut state, shared, TypeUrl::Eds, &[incoming(EU, &eu), incoming(US, &us)]).unwrap();
    apply(&mut state, shared, TypeUrl::Lds, &[incoming("public", &xds::listener("public", address(80)))]).unwrap();
    apply(&mut state, shared, TypeUrl::Rds, &[incoming("public", &xds::routes("public", &[EU, US], &[], xds::TIMES))])
        .unwrap();
    state
}

#[test]
fn reweight_swaps_one_cluster_and_keeps_host_state() {
    let shared = shared();
    let mut state = eu_state(&shared);
    let table = shared.table.load_full();
    let (eu, us) = (table.clusters[EU].load_full(), table.clusters[US].load_full());
    eu.localities[0].hosts[0].enter();
    eject(&eu, |port| port == 1);
    let new = xds::assignment(EU, &[xds::at("aws/a", "DE", 5, &[address(1), address(2)])], 0);
    apply(&mut state, &shared, TypeUrl::Eds, &[incoming(EU, &new)]).unwrap();
    assert!(Arc::ptr_eq(&table, &shared.table.load_full()), "the table itself stays");
    assert!(Arc::ptr_eq(&us, &table.clusters[US].load_full()));
    let now = table.clusters[EU].load_full();
    assert!(!Arc::ptr_eq(&eu, &now));
    let known = &now.localities[0].hosts[0];
    assert!(known.is_ejected() && known.in_flight() == 1, "an ejected host stays ejected");
    assert_eq!(pick(&now, &TriedUpstreams::default()).unwrap().host.address, address(2));
}

#[test]
fn longest_wildcard_domain_wins() {
    let mut config = xds::routes("public", &[EU], &[], xds::TIMES);
    config.virtual_hosts.truncate(1);
    config.virtual_hosts[0].domains = vec!["*.example".to_owned()];
    let mut without_routes = config.virtual_hosts[0].clone();
    without_routes.domains = vec!["*.deep.example".to_owned()];
    without_routes.routes.clear();
    config.virtual_hosts.push(without_routes);
    let table = model::route_table("public", &config.encode_to_vec()).unwrap();
    let has_route = |host: &str| table.find(host, "/x", &TestRequest::default()).is_some();
    assert!(has_route("a.example") && has_route("deep.example") && has_route("a-long-name.of.another.example"));
    assert!(table.host("a.deep.example").is_some() && !has_route("a.deep.example"));
    assert!(table.host(".example").is_none());
}

#[test]
fn bad_resource_keeps_last_good_version_and_others_apply() {
    let shared = shared();
    let mut state = eu_state(&shared);
    let (table, known) = (shared.table.load_full(), state.known());
    let us = table.clusters[US].load_full();
    let good = xds::assignment(EU, &[xds::at("aws/a", "NL", 1, &[address(3)])], 0);
    let bad = xds::assignment(US, &[xds::at("aws/d", "DE", 1, &[address(4)])], 0);
    let newer = |name, message| AddedResource { version: "2".into(), ..incoming(name, message) };
    let error = apply(&mut state, &shared, TypeUrl::Eds, &[newer(US, &bad), newer(EU, &good)]).unwrap_err();
    assert!(error.to_string().contains("is in DE; class `payroll/us` is permitted in US only"), "{error}");
    assert!(Arc::ptr_eq(&us, &table.clusters[US].load_full()));
    assert_eq!(pick(&table.clusters[EU].load(), &TriedUpstreams::default()).unwrap().host.address, address(3));
    let versions =
        |known: &BTreeMap<TypeUrl, BTreeMap<String, String>>| [EU, US].map(|name| known[&TypeUrl::Eds][name].clone());
    assert_eq!([versions(&known), versions(&state.known())], [["1", "1"], ["2", "1"]]);
}

#[test]
fn a_removed_assignment_or_route_that_is_still_wanted_is_kept() {
    let shared = shared();
    let mut state = eu_state(&shared);
    for (type_url, name) in [(TypeUrl::Eds, EU), (TypeUrl::Rds, "public")] {
        let change = state.validate(type_url, &[], &[name.to_owned()]);
        state.commit(change, &shared);
    }
    assert!(state.is_complete());
    assert!(pick(&shared.table.load().clusters[EU].load(), &TriedUpstreams::default()).is_ok());
    let change = state.validate(TypeUrl::Cds, &[], &[US.to_owned()]);
    state.commit(change, &shared);
    assert!(!shared.table.load().clusters.contains_key(US));
    assert!(!state.is_complete(), "a route leads to a cluster that is gone");
}

#[test]
fn a_saved_state_restores_to_the_same_table_and_the_same_versions() {
    let state = eu_state(&shared());
    let saved = state.save("edge-de", "gate-1", Some(7));
    let restored = State::restore(&saved).unwrap().next;
    assert!(restored.is_complete());
    assert_eq!(restored.known(), state.known());
    let mut partial = saved.clone();
    partial.resources.retain(|r| r.type_url != TypeUrl::Rds.as_str());
    assert_eq!(State::restore(&partial).unwrap_err().to_string(), "the saved state is incomplete");
    // A tampered file with a recomputed hash cannot bypass residency.
    let mut tampered = saved;
    let bad = xds::assignment(EU, &[xds::at("gcp/x", "BE", 1, &[address(4)])], 0).encode_to_vec();
    for resource in tampered.resources.iter_mut().filter(|r| r.type_url == TypeUrl::Eds.as_str() && r.name == EU) {
        resource.value = bad.clone().into();
    }
    assert!(State::restore(&tampered).unwrap_err().to_string().contains("is in BE"));
}
