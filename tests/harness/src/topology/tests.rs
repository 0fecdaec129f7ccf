//! Tests the layout of a hand-built fleet shaped like the payroll example.

use super::*;
use tidegate_domain::{
    Area, AreaIx, Bps, CheckKind, CheckOptions, ClassIx, ClientGroup, Demand, Endpoint, GroupIx, HealthCheck,
    Jurisdiction, Listener, MilliRps, Millis, Name, PicoDollars, Provider, ProviderIx, ReferenceHost, RegionIx,
    RegionName, Revision, Route, SafetyRules, Service, ServiceIx,
};

fn name(text: &str) -> Name {
    Name::new(text).expect("name")
}
fn jurisdiction_code(text: &str) -> Jurisdiction {
    Jurisdiction::new(text).expect("jurisdiction")
}

const REGIONS: [(&str, &str, usize, u64); 9] = [
    ("aws/eu-central-1", "DE", 0, 500),
    ("aws/us-east-1", "US", 1, 400),
    ("aws/ap-southeast-1", "SG", 2, 200),
    ("azure/westeurope", "NL", 0, 350),
    ("azure/eastus", "US", 1, 250),
    ("gcp/europe-west1", "BE", 0, 150),
    ("gcp/europe-west4", "NL", 0, 350),
    ("gcp/us-east4", "US", 1, 250),
    ("gcp/asia-southeast1", "SG", 2, 150),
];

const PROVIDERS: [&str; 4] = ["aws", "azure", "gcp", "outside"];

fn regions() -> Vec<tidegate_domain::Region> {
    let provider_index = |p: &str| ProviderIx::from(PROVIDERS.iter().position(|x| *x == p).expect("provider"));
    let mut regions: Vec<tidegate_domain::Region> = Vec::new();
    for (region, jurisdiction, area, rps) in REGIONS.into_iter().chain([("outside/fra", "DE", 0, 0)]) {
        let (provider, own) = region.split_once('/').expect("region");
        regions.push(tidegate_domain::Region {
            name: RegionName { provider: name(provider), region: name(own) },
            provider: provider_index(provider),
            jurisdiction: jurisdiction_code(jurisdiction),
            area: AreaIx::from(area),
            zone: None,
            capacity: MilliRps(rps * 1000),
            is_estimated: false,
            safe_utilisation: Bps::clamped(8000),
            cost_per_million: PicoDollars(350_000_000_000),
            vantage_only: provider == "outside",
            address_ranges: Vec::new(),
        });
    }
    regions
}

fn classes() -> Vec<tidegate_domain::Class> {
    let class = |n: &str, permitted: &[&str], priority: u8, demand: [u64; 2]| tidegate_domain::Class {
        name: name(n),
        service: ServiceIx(0),
        permitted: match permitted {
            [] => Permitted::Anywhere,
            set => Permitted::Only(set.iter().map(|j| jurisdiction_code(j)).collect()),
        },
        matched_by: ClassMatch::Header { name: "x-residency-class".into(), value: n.into() },
        client_can_set: false,
        priority,
        demand: [0, 1].map(|group| Demand { group: GroupIx::from(group), load: MilliRps(demand[group] * 1000) }).into(),
        provider_share_max: Bps::FULL,
        migration_cost: PicoDollars(0),
        rate_limit: None,
    };
    vec![
        class("eu", &["DE", "NL"], 0, [180, 0]),
        class("us-ca", &["US"], 0, [0, 80]),
        class("us", &["US", "DE", "NL"], 1, [80, 80]),
        class("apac", &["SG", "US", "DE", "NL"], 1, [60, 0]),
        class("open", &[], 2, [80, 40]),
    ]
}

fn endpoints(regions: &[tidegate_domain::Region]) -> Vec<Endpoint> {
    let mut endpoints = Vec::new();
    for (r, region) in regions.iter().enumerate().filter(|(_, r)| !r.vantage_only) {
        for n in 0..2 {
            endpoints.push(Endpoint {
                name: name(&format!("payroll-{}-{}-{n}", region.name.provider, region.name.region)),
                service: ServiceIx(0),
                region: RegionIx::from(r),
                host: "192.0.2.1".into(),
                port: 8080,
            });
        }
    }
    endpoints
}

pub(crate) fn fleet() -> Fleet {
    let regions = regions();
    let endpoints = endpoints(&regions);
    let vantage = |(site, region): (&str, usize)| tidegate_domain::Vantage {
        name: name(site),
        region: RegionIx::from(region),
        gossip: "192.0.2.1:7946".into(),
    };
    let in_clouds = [("aws-1", 0), ("aws-2", 1), ("azure-1", 3), ("azure-2", 4), ("gcp-1", 6), ("gcp-2", 7)];
    let area = |(i, area): (usize, &str)| Area { name: name(area), rings: vec![vec![AreaIx::from(i)]] };
    let reference = |i: u8| ReferenceHost {
        name: name(&format!("ref-{i}")),
        address: "192.0.2.1:443".into(),
        network: name(&format!("net-{i}")),
    };
    let group = |group: &str, code: &str, area: usize| ClientGroup {
        name: name(group),
        area: AreaIx::from(area),
        jurisdiction: jurisdiction_code(code),
    };
    Fleet {
        economics: None,
        apis: Vec::new(),
        revision: Revision::default(),
        providers: PROVIDERS.iter().map(|p| Provider { name: name(p) }).collect(),
        areas: ["europe", "america", "asia"].into_iter().enumerate().map(area).collect(),
        regions,
        services: vec![service()],
        classes: classes(),
        endpoints,
        vantages: in_clouds.into_iter().chain([("out-1", 9), ("out-2", 9)]).map(vantage).collect(),
        references: (1..=3).map(reference).collect(),
        groups: vec![group("de", "DE", 0), group("us", "US", 1)],
        ingress: Default::default(),
        rules: SafetyRules::default(),
        kubernetes: Default::default(),
        sidecars: Vec::new(),
        control_plane: None,
        access: None,
        cells: Vec::new(),
        local_cell: None,
        probing: Default::default(),
    }
}

fn service() -> Service {
    let route = |prefix: &str, timeout: u64, per_try: u64| Route {
        prefix: prefix.into(),
        timeout: Millis(timeout),
        per_try_timeout: Millis(per_try),
        retries: 2,
        options: Default::default(),
    };
    Service {
        name: name("payroll"),
        listener: Listener {
            name: name("public"),
            address: "0.0.0.0".into(),
            port: 10_000,
            settings: Default::default(),
        },
        domains: vec!["payroll.example".into()],
        routes: vec![route("/stream", 0, 0), route("/", 2000, 250)],
        classes: (0..5_usize).map(ClassIx::from).collect(),
        unmatched: None,
        accepted_gaps: Vec::new(),
        upstream: Default::default(),
        jwt: None,
        check: HealthCheck {
            kind: CheckKind::Http { path: "/healthz".into(), tls: false, host: None },
            interval: Millis(500),
            timeout: Millis(250),
            unhealthy_after: 2,
            healthy_after: 2,
            user_path: None,
            options: CheckOptions::default(),
        },
    }
}

pub(crate) fn topology() -> Topology {
    laid_out(&fleet(), ControlPlane::Single)
}

/// The same with a server in each provider.
pub(crate) fn several() -> Topology {
    laid_out(&fleet(), ControlPlane::EachProvider)
}

fn laid_out(fleet: &Fleet, control: ControlPlane) -> Topology {
    let layout = Layout { groups: Groups::of(fleet).ok(), site_per: Sites::Provider, control };
    lay_out(fleet, &Network::Loopback { slot: 0 }, &layout).expect("laid out")
}

/// Asserts that all addresses in a topology are distinct.
fn all_differ(topology: &Topology) {
    let mut all: Vec<SocketAddr> = topology.regions.iter().flat_map(|r| r.endpoints.values().copied()).collect();
    all.extend(topology.vantages.iter().map(|v| v.gossip));
    all.extend(topology.references.values());
    all.extend(topology.proxies.iter().map(|p| p.address));
    all.extend(topology.servers.iter().map(|s| s.api));
    let unique: BTreeSet<std::net::IpAddr> = all.iter().map(SocketAddr::ip).collect();
    assert_eq!(unique.len(), all.len());
}

#[test]
fn addresses_are_unique() {
    let topology = topology();
    all_differ(&topology);
    assert_eq!(topology.sites()["aws"].len(), 6 + 2, "six endpoints and two probers die with AWS");
    assert_eq!(topology.providers(), ["aws", "azure", "gcp"]);
}

#[test]
fn each_provider_site_hosts_one_server() {
    let topology = several();
    all_differ(&topology);
    let sites: Vec<(&str, &str)> = topology.servers.iter().map(|s| (s.name.as_str(), s.site.as_str())).collect();
    assert_eq!(sites, [("server-aws", "aws"), ("server-azure", "azure"), ("server-gcp", "gcp")]);
    assert_eq!(topology.sites()["aws"].len(), 6 + 2 + 1, "AWS also hosts a server");
}

#[test]
fn proxy_load_follows_demand_and_includes_forbidden_classes() {
    let topology = topology();
    for (proxy, expected) in [("envoy", &["us-ca"][..]), ("edge-us", &["eu"]), ("anchor", &[])] {
        let shares = topology.class_shares(topology.proxy(proxy).expect(proxy));
        let refused: Vec<String> = shares.into_iter().filter(|share| share.refused).map(|share| share.class).collect();
        assert_eq!(refused, expected, "{proxy}");
    }
}
