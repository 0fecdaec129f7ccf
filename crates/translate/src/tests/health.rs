//! The health URLs of public edges, and the recycling of their connections.

use super::envoy::{envoy_installed, params};
use super::fixture::{self, EDGE_DE, EDGE_US, EU, OPEN, country};
use super::live::{http_request, launch, send};
use super::translate_group;
use crate::backend_checks::BackendChecks;
use crate::bootstrap::{Source, envoy, files};
use crate::{Encoder, GroupResources, ResolvedHosts};
use envoy_types::pb::envoy::config::route::v3::{Route, route::Action, route_match::PathSpecifier};
use std::collections::BTreeSet;
use std::io::Read;
use tidegate_domain::{
    Bps, CheckKind, ClassIx, DnsName, DnsNameIx, Edge, EdgeIx, EdgeLocation, EdgeShare, EdgeStatus, EdgeWeight, Fleet,
    Header, KeyPairFiles, ListenerTls, Millis, Name, NamePlan, Permitted, Plan, PublicAddress, ServiceIx, Sidecar,
    SidecarOutbound, TrustedHops, UpstreamProtocol,
};
use tidegate_proto::backend_check::BackendCheck;

const GERMANY: EdgeIx = EdgeIx(0);
const SERVE_EU: &str = "/.tidegate/serve/eu.gslb.example";

/// The fixture with a public address for the German group, and two names that list it.
fn fleet() -> Fleet {
    let mut fleet = fixture::fleet();
    let location = EdgeLocation::Addresses(vec!["192.0.2.10".parse().unwrap()]);
    let public = PublicAddress { location, port: 18080, check: fleet.services[0].check.clone() };
    let group = &fleet.groups[EDGE_DE.at()];
    fleet.ingress.edges = vec![Edge {
        group: group.name.clone(),
        area: group.area,
        jurisdiction: group.jurisdiction,
        region: None,
        public: Some(public),
        demand: Vec::new(),
    }];
    let dns_name = |name: &str, class: ClassIx| DnsName {
        name: name.to_owned(),
        host: name.to_owned(),
        ttl: Millis(10_000),
        classes: vec![class],
        lists_classes: true,
        provider_delay: None,
        probe: Default::default(),
        tiers: vec![vec![EdgeWeight { edge: GERMANY, weight: 1 }]],
    };
    fleet.ingress.names = vec![dns_name("eu.gslb.example", EU), dns_name("open.gslb.example", OPEN)];
    fleet
}

/// A plan in which the first name has this status and share for the German edge, and the second is drained from it.
fn plan(fleet: &Fleet, status: EdgeStatus, share: Bps) -> Plan {
    let name_plan = |name, status, share| NamePlan {
        name: DnsNameIx(name),
        edges: vec![EdgeShare { edge: GERMANY, status, share }],
    };
    let mut plan = fixture::plan(fleet);
    plan.dns.names = vec![name_plan(0, status, share), name_plan(1, EdgeStatus::Drained, Bps::ZERO)];
    plan
}

fn withdrawn(fleet: &Fleet) -> Plan {
    let mut plan = plan(fleet, EdgeStatus::Drained, Bps::ZERO);
    plan.dns.recycling = vec![GERMANY];
    plan
}

/// The status of the first route that matches `path`, if that is a health URL.
fn health_status(routes: &[Route], path: &str) -> Option<u32> {
    let matches = |route: &&Route| match route.r#match.as_ref().and_then(|matched| matched.path_specifier.as_ref()) {
        Some(PathSpecifier::Path(whole)) => path == whole.as_str(),
        Some(PathSpecifier::Prefix(prefix)) => path.starts_with(prefix.as_str()),
        _ => false,
    };
    let route = routes.iter().find(matches)?;
    match &route.action {
        Some(Action::DirectResponse(response)) if route.name.ends_with("!health") => Some(response.status),
        _ => None,
    }
}

/// The status for `path`, which must be the same in all virtual hosts of all listeners.
fn status_everywhere(resources: &GroupResources, path: &str) -> Option<u32> {
    let hosts = resources.routes.iter().flat_map(|(_, config)| &config.virtual_hosts);
    let mut statuses: BTreeSet<Option<u32>> = hosts.map(|host| health_status(&host.routes, path)).collect();
    assert_eq!(statuses.len(), 1, "{path}: {statuses:?}");
    statuses.pop_first().flatten()
}

#[test]
fn health_urls_answer_at_every_host_and_port_of_a_public_group() {
    let mut fleet = fleet();
    let settings = &mut fleet.services[0].listener.settings;
    let certificates = vec![KeyPairFiles { certificate_file: "/a.pem".to_owned(), key_file: "/a.key".to_owned() }];
    settings.tls = Some(ListenerTls { certificates, redirect_port: Some(18081), ..ListenerTls::default() });
    settings.trusted_hops = Some(TrustedHops { is_chained: false, ranges: vec!["10.0.0.0/8".parse().unwrap()] });
    settings.health_port = Some(18082);
    let plan = plan(&fleet, EdgeStatus::Usable, Bps::FULL);

    let german = translate_group(&fleet, &plan, EDGE_DE);
    let names: Vec<&str> = german.routes.iter().map(|(name, _)| name.as_str()).collect();
    assert_eq!(names, ["edge", "edge/untrusted", "edge/redirect", "edge/health"]);
    for (name, config) in &german.routes {
        let domains = config.virtual_hosts.iter().flat_map(|host| &host.domains);
        assert_eq!(domains.filter(|domain| *domain == "*").count(), 1, "{name}");
    }
    let american = translate_group(&fleet, &plan, EDGE_US);
    for (path, status) in [
        ("/.tidegate/alive", 200),
        ("/.tidegate/alive/edge-de", 200),
        ("/.tidegate/alive/edge-us", 404),
        (SERVE_EU, 200),
        ("/.tidegate/serve/open.gslb.example", 503),
        ("/.tidegate/serve/unknown.example", 503),
        ("/.tidegate/other", 404),
    ] {
        assert_eq!(status_everywhere(&german, path), Some(status), "{path}");
        assert_eq!(status_everywhere(&american, path), None, "{path} at a group without a public address");
    }
    assert_eq!(status_everywhere(&german, "/"), None);
}

#[test]
fn name_is_served_while_the_edge_has_a_share_or_is_in_reserve() {
    let fleet = fleet();
    for (status, share, expected) in [
        (EdgeStatus::Usable, Bps::ZERO, 200),
        (EdgeStatus::Drained, Bps::clamped(2_500), 200),
        (EdgeStatus::Drained, Bps::ZERO, 503),
        (EdgeStatus::Down, Bps::ZERO, 503),
        (EdgeStatus::NoRoute, Bps::ZERO, 503),
    ] {
        let resources = translate_group(&fleet, &plan(&fleet, status, share), EDGE_DE);
        assert_eq!(status_everywhere(&resources, SERVE_EU), Some(expected), "{status:?} with {share:?}");
        assert_eq!(status_everywhere(&resources, "/.tidegate/alive/edge-de"), Some(200), "{status:?}");
    }
}

#[test]
fn forbidden_edge_is_not_offered_whatever_the_plan_says() {
    let mut fleet = fleet();
    fleet.classes[EU.at()].permitted = Permitted::Only([country("NL")].into());
    let resources = translate_group(&fleet, &plan(&fleet, EdgeStatus::Usable, Bps::FULL), EDGE_DE);
    assert_eq!(status_everywhere(&resources, SERVE_EU), Some(503));
}

#[test]
fn health_port_of_a_tcp_listener_needs_no_proxy_protocol() {
    let mut fleet = fleet();
    let settings = &mut fleet.services[0].listener.settings;
    settings.tcp = true;
    settings.proxy_protocol_from = vec!["10.0.0.0/8".parse().unwrap()];
    settings.health_port = Some(18082);
    let resources = translate_group(&fleet, &plan(&fleet, EdgeStatus::Usable, Bps::FULL), EDGE_DE);
    let (name, listener) = &resources.listeners[1];
    assert_eq!(name, "edge/health");
    assert!(listener.listener_filters.is_empty() && listener.filter_chains[0].filter_chain_match.is_none());
    assert_eq!(resources.routes.len(), 1);
    assert_eq!(status_everywhere(&resources, SERVE_EU), Some(200));
}

/// `variant type name version` for each resource that `encoder` gives.
fn versions(encoder: &mut Encoder, fleet: &Fleet, plan: &Plan) -> BTreeSet<String> {
    let mut all = BTreeSet::new();
    for encoded in encoder.encode(fleet, plan, &ResolvedHosts::new()).unwrap() {
        let variant = format!("{}{}", fleet.groups[encoded.group.at()].name, encoded.suffix);
        for resource in &encoded.resources {
            all.insert(format!("{variant} {} {} {}", resource.type_url().short(), resource.name(), resource.version()));
        }
    }
    all
}

#[test]
fn change_in_dns_changes_only_the_routes_of_that_edge() {
    let fleet = fleet();
    let mut encoder = Encoder::default();
    let offered = plan(&fleet, EdgeStatus::Usable, Bps::FULL);
    let mut before = versions(&mut encoder, &fleet, &offered);
    for next in [plan(&fleet, EdgeStatus::Drained, Bps::ZERO), withdrawn(&fleet), offered] {
        let after = versions(&mut encoder, &fleet, &next);
        assert_eq!(after, versions(&mut Encoder::default(), &fleet, &next), "the cache is stale");
        let changed: Vec<&String> = after.difference(&before).collect();
        assert!(matches!(changed[..], [only] if only.starts_with("edge-de RDS edge ")), "{changed:?}");
        before = after;
    }
    // A step that leaves the edge offered concerns only DNS servers.
    versions(&mut encoder, &fleet, &plan(&fleet, EdgeStatus::Drained, Bps::clamped(5_000)));
    assert_eq!(encoder.encoded(), 0);
}

#[test]
fn sidecars_and_grpc_clients_get_the_same_resources_as_without_edges() {
    let mut public = fleet();
    public.services[0].listener.settings.health_port = Some(18082);
    public.services[0].upstream.protocol = Some(UpstreamProtocol::Http2);
    let outbound = vec![SidecarOutbound { service: ServiceIx(0), port: 9000, class: None, filters: Vec::new() }];
    let name = Name::new("app").unwrap();
    public.sidecars = vec![Sidecar { name, identity: None, outbound, inbound: None, access_log: None }];
    let mut private = Fleet { ingress: Default::default(), ..public.clone() };
    private.services[0].listener.settings.health_port = None;

    let without_edges = |fleet: &Fleet, plan: &Plan| {
        let mut all = versions(&mut Encoder::default(), fleet, plan);
        all.retain(|line| line.starts_with("edge-de/"));
        all
    };
    let expected = without_edges(&private, &fixture::plan(&private));
    for variant in ["edge-de/grpc RDS", "edge-de/sidecar/app RDS"] {
        assert!(expected.iter().any(|line| line.starts_with(variant)), "{expected:?}");
    }
    assert_eq!(without_edges(&public, &withdrawn(&public)), expected);
}

#[test]
fn edge_with_only_a_region_changes_no_resource() {
    let mut fleet = fleet();
    fleet.ingress.edges[0].public = None;
    fleet.ingress.names.clear();
    let plan = fixture::plan(&fleet);
    assert_eq!(translate_group(&fleet, &plan, EDGE_DE), translate_group(&fixture::fleet(), &plan, EDGE_DE));
}

#[test]
fn withdrawn_envoy_answers_health_urls_and_closes_connections_even_after_a_refusal() {
    if !envoy_installed() {
        return;
    }
    let mut fleet = fleet();
    fleet.services[0].listener.port = 0;
    let dir = tempfile::tempdir().unwrap();
    for (name, content) in files(&translate_group(&fleet, &withdrawn(&fleet), EDGE_DE)) {
        std::fs::write(dir.path().join(name), content).unwrap();
    }
    let by_file = envoy(&params(Source::Files(dir.path().display().to_string())));
    let (_running, _, edge) = launch(dir.path(), &by_file);

    let (head, body) = http_request(edge, "GET", "/.tidegate/alive?a=1", "host: 192.0.2.10:443\r\n").unwrap();
    assert!(head.starts_with("HTTP/1.1 200") && head.contains("cache-control: no-store"), "{head}");
    assert_eq!(body, "edge-de\n");
    let (head, _) = http_request(edge, "HEAD", SERVE_EU, "host: payroll.example\r\n").unwrap();
    assert!(head.starts_with("HTTP/1.1 503"), "{head}");

    let until_closed = |request: &str| {
        let mut response = String::new();
        send(edge, request).unwrap().read_to_string(&mut response).expect("Envoy closes the connection");
        response
    };
    let response = until_closed("GET /.tidegate/alive HTTP/1.0\r\n\r\n");
    assert!(response.ends_with("edge-de\n"), "{response}");
    let response = until_closed("GET / HTTP/1.1\r\nhost: payroll.example\r\nx-residency: us-ca\r\n\r\n");
    assert!(response.starts_with("HTTP/1.1 451") && response.contains("connection: close"), "{response}");
}

#[test]
fn backend_check_sends_the_headers_of_a_health_check_but_only_connects_if_that_has_its_own_port() {
    let mut fleet = fleet();
    let first_check = |fleet: &Fleet| BackendChecks::of(fleet).of_class(EU)[0].clone();
    fleet.services[0].check.kind = CheckKind::Http { path: "/up".to_owned(), tls: false, host: None };
    fleet.services[0].check.options.headers = vec![Header { name: "x-key".to_owned(), value: "a b".to_owned() }];
    let check = first_check(&fleet);
    assert_eq!(check.headers, [("x-key".to_owned(), "a b".to_owned())]);
    assert_eq!(BackendCheck::decode(&check.encode()), Some(check));

    fleet.services[0].check.options.port = Some(9_000);
    let check = first_check(&fleet);
    assert!(check.path.is_empty() && check.headers.is_empty(), "{check:?}");
}
