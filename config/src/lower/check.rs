//! Fleet-wide validation: conflicts, unsatisfiable residency, and too few vantages or references.

use super::text::{covers, host_port};
use super::{PartialFleet, SourcePosition, last_of};
use crate::diagnostic::{Severity, Sink};
use crate::faults::lost_selectors;
use crate::hosts::DomainIndex;
use crate::raw::Raw;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use tidegate_domain::{
    Backends, Class, ClassIx, ClassMatch, ClientGroup, Endpoint, Fleet, Listener, Name, ProviderIx, RegionIx, Service,
};

/// Minimum number of references, so that two remain after losing one.
const REFERENCES_MIN: usize = 3;

pub(super) fn check_fleet(raw: &Raw, built: &PartialFleet, sink: &mut Sink) {
    listeners(built, sink);
    let backends = Backends::of(&built.fleet);
    let members = members_by_service(&built.fleet, &backends);
    for (service, members) in built.fleet.services.iter().zip(&members) {
        super::selectors::check(service, built, sink);
        if !built.incomplete {
            residency(service, members, &backends, built, sink);
        }
    }
    endpoints(built, sink);
    references(raw, built, sink);
    super::delegation::check(raw, &built.fleet, sink);
    if !built.incomplete {
        vantages(raw, &built.fleet, sink);
        super::api::check_detectable(raw, built, sink);
        super::user_path::check_class_residency(raw, built, sink);
        super::upstream::check_address_ranges(raw, built, sink);
        super::upstream::check_tls_names(raw, built, sink);
        super::routes::check_residency(raw, built, sink);
        wider_classes(raw, &built.fleet, sink);
        super::raw_paths::check(built, sink);
        super::dns_names::check_residency(raw, &built.fleet, sink);
        demand(built, sink);
    }
}

/// Reports an error at `nested_key` (such as `.port`) of the object at `position`.
pub(super) fn error(position: &SourcePosition, nested_key: &str, what: String, hint: &str, sink: &mut Sink) {
    sink.error(&position.src, position.line_of(nested_key), &format!("{}{nested_key}", position.key), what, hint);
}
pub(super) fn warn(position: &SourcePosition, nested_key: &str, what: String, hint: &str, sink: &mut Sink) {
    sink.warn(&position.src, position.line_of(nested_key), &format!("{}{nested_key}", position.key), what, hint);
}

/// Warns about plain text that leaves a region, class headers that any client can set, and limits that Envoy lacks.
pub(super) fn exposures(raw: &Raw, built: &PartialFleet, sink: &mut Sink) {
    let fleet = &built.fleet;
    super::limits::envoy_warnings(raw, fleet, sink);
    for (i, (doc, service)) in raw.services.iter().zip(&fleet.services).enumerate() {
        let regions: BTreeSet<_> = fleet.endpoints_of(i.into()).map(|e| e.region).collect();
        let is_abroad =
            |group: &ClientGroup| regions.iter().any(|r| fleet.regions[r.at()].jurisdiction != group.jurisdiction);
        let is_served = |group: &&ClientGroup| {
            service.classes.iter().any(|c| fleet.classes[c.at()].permitted.contains(group.jurisdiction))
        };
        let crosses_regions = regions.len() > 1 || fleet.groups.iter().filter(is_served).any(is_abroad);
        if crosses_regions && !service.uses_upstream_tls() {
            let what = format!("traffic of `{}` crosses between regions in plain text", service.name);
            sink.warn(
                &doc.src,
                doc.name.line,
                "spec.upstream.tls",
                what,
                "set it, unless the network encrypts that traffic",
            );
        }
        let header = service.classes.iter().find_map(|class| match &fleet.classes[class.at()].matched_by {
            ClassMatch::Header { name, .. } => Some(name),
            _ => None,
        });
        if let Some(header) = header
            && service.listener.settings.lets_anyone_set_class()
        {
            let what = format!("anyone who can reach the listener can choose a class with the header `{header}`");
            warn(&built.listener_at[i], ".trustedHops", what, "list the gateways that set the header", sink);
        }
    }
}

/// Reports the classes that a lost selector widens.
fn wider_classes(raw: &Raw, fleet: &Fleet, sink: &mut Sink) {
    for (index, doc) in raw.services.iter().enumerate() {
        if let Some(unmatched) = &doc.spec.unmatched
            && let Some(fault) = lost_selectors::wider_fallback(fleet, index.into())
        {
            sink.fault(&doc.src, unmatched.line, "spec.unmatched", fault.what, &fault.hint);
        }
        for fault in lost_selectors::wider_selectors(fleet, index.into()) {
            sink.fault(&doc.src, doc.name.line, "spec.classes", fault.what, &fault.hint);
        }
    }
}

fn redirect_port(listener: &Listener) -> Option<u16> {
    listener.settings.tls.as_ref().and_then(|tls| tls.redirect_port)
}

const WILDCARD_ADDRESSES: [&str; 2] = ["0.0.0.0", "::"];

fn is_wildcard(listener: &Listener) -> bool {
    WILDCARD_ADDRESSES.contains(&listener.address.as_str())
}

/// Every port that a listener binds.
fn bound_ports(listener: &Listener) -> Vec<u16> {
    [Some(listener.port), redirect_port(listener), listener.settings.health_port].into_iter().flatten().collect()
}

/// A port that both listeners would bind.
fn clashing_port(first: &Listener, second: &Listener) -> Option<u16> {
    let addresses_overlap = first.address == second.address || is_wildcard(first) || is_wildcard(second);
    if !addresses_overlap {
        return None;
    }
    let second_ports = bound_ports(second);
    bound_ports(first).into_iter().find(|port| second_ports.contains(port))
}

/// The first service that used each listener name, address and domain, by its position in the fleet.
#[derive(Default)]
struct FirstUsers<'a> {
    of_listener: BTreeMap<&'a Name, usize>,
    /// By port, then by address.
    of_address: BTreeMap<u16, BTreeMap<&'a str, usize>>,
    /// By listener name and domain.
    of_domain: BTreeMap<(&'a Name, &'a str), usize>,
}

impl<'a> FirstUsers<'a> {
    /// Adds the service at `index`, and returns the earlier services with which it may conflict. If it conflicts with
    /// any other, that one has a conflict of its own with one of these.
    fn add(&mut self, services: &'a [Service], index: usize) -> BTreeSet<usize> {
        let service = &services[index];
        let listener = &service.listener;
        let mut earlier = BTreeSet::new();
        earlier.insert(*self.of_listener.entry(&listener.name).or_insert(index));
        for domain in &service.domains {
            earlier.insert(*self.of_domain.entry((&listener.name, domain.as_str())).or_insert(index));
        }
        for port in bound_ports(listener) {
            let by_address = self.of_address.entry(port).or_default();
            if is_wildcard(listener) {
                earlier.extend(by_address.values().copied().find(|i| services[*i].listener.name != listener.name));
            } else {
                earlier.extend(WILDCARD_ADDRESSES.iter().filter_map(|address| by_address.get(*address).copied()));
            }
            earlier.insert(*by_address.entry(listener.address.as_str()).or_insert(index));
        }
        earlier.remove(&index);
        earlier
    }
}

/// Listeners with different names must not clash, and those with the same name are one shared listener, so they must
/// agree.
fn listeners(built: &PartialFleet, sink: &mut Sink) {
    let services = &built.fleet.services;
    let mut first_users = FirstUsers::default();
    for (i, later) in services.iter().enumerate() {
        let second = &later.listener;
        let position = &built.listener_at[i];
        if redirect_port(second) == Some(second.port) {
            error(position, ".tls.redirectPort", "it is the listener's own port".to_owned(), "choose another", sink);
        }
        let health_port = second.settings.health_port;
        if health_port.is_some_and(|port| port == second.port || Some(port) == redirect_port(second)) {
            error(position, ".healthPort", "the listener already uses this port".to_owned(), "choose another", sink);
        }
        for index in first_users.add(services, i) {
            let earlier = &services[index];
            let first = &earlier.listener;
            let other = &earlier.name;
            let Listener { name, address, port, .. } = first;
            if *name != second.name {
                if let Some(port) = clashing_port(first, second) {
                    let what = format!("port {port} is already used by listener `{name}` of service `{other}`");
                    if health_port == Some(port) {
                        error(position, ".healthPort", what, "choose another", sink);
                    } else {
                        error(position, ".port", what, "use the same listener name to share it, or another port", sink);
                    }
                }
            } else if (address, *port) != (&second.address, second.port) {
                let what = format!("listener `{name}` is at {address}:{port} in service `{other}`");
                error(position, ".name", what, "use the same address and port, or another name", sink);
            } else if first.settings.tcp || second.settings.tcp {
                let what =
                    format!("service `{other}` also uses listener `{name}`, but a TCP listener cannot be shared");
                error(position, ".name", what, "use another name and port", sink);
            } else if !super::listener::agree(first, second) {
                let what = format!("listener `{name}` has other settings in service `{other}`");
                error(
                    position,
                    "",
                    what,
                    "give it the same settings in both; only `tls.certificates` may differ",
                    sink,
                );
            } else if let Some(domain) = earlier.domains.iter().find(|domain| later.domains.contains(*domain)) {
                let what = format!("service `{other}` has domain `{domain}` on the same listener");
                error(position, "", what, "keep the domain in only one of the two services", sink);
            }
        }
    }
}

/// An endpoint in one of its backends.
#[derive(Debug, Clone, Copy)]
struct Member {
    endpoint: usize,
    region: RegionIx,
    backend: usize,
}

fn members_by_service(fleet: &Fleet, backends: &Backends) -> Vec<Vec<Member>> {
    let mut all = vec![Vec::new(); fleet.services.len()];
    for (index, endpoint, backend) in backends.members(fleet) {
        all[endpoint.service.at()].push(Member { endpoint: index, region: endpoint.region, backend });
    }
    all
}

fn residency(service: &Service, members: &[Member], backends: &Backends, built: &PartialFleet, sink: &mut Sink) {
    let fleet = &built.fleet;
    for class in &service.classes {
        let serving = members.iter().filter(|m| m.backend == backends.of_class(*class)).map(|m| &m.region);
        let permitted: Vec<_> = serving.filter(|r| fleet.permits(*class, **r)).collect();
        let providers: BTreeSet<ProviderIx> = permitted.iter().map(|r| fleet.provider_of(**r)).collect();
        let position = &built.class_at[class.at()];
        let settings = &fleet.classes[class.at()];
        if permitted.is_empty() {
            let what = "no region with endpoints of this service is in the permitted set".to_owned();
            let hint = "add an endpoint in a permitted country (or a Cluster with a Placement for this class), \
                        or permit a country that has one";
            error(position, ".permitted", what, hint, sink);
            continue;
        }
        // An invalid share is stored as 0, and has its own error.
        let total_bps = providers.len() * usize::from(settings.provider_share_max.get());
        if (1..10_000).contains(&total_bps) {
            let share = settings.provider_share_max;
            let count = providers.len();
            let what = format!("{share} at each of {count} providers adds up to less than 100 %");
            let hint = "raise the share, or serve the class from one more provider";
            warn(position, ".providerShareMax", what, hint, sink);
        }
    }
    let mut first_by_region: BTreeMap<RegionIx, usize> = BTreeMap::new();
    for member in members {
        first_by_region.entry(member.region).or_insert(member.endpoint);
    }
    for (region, first) in first_by_region {
        let permitted_by_any = service.classes.iter().any(|c| fleet.permits(*c, region));
        if !permitted_by_any && !fleet.regions[region.at()].vantage_only {
            let what = format!("no class of the service permits `{}`: it stays idle", fleet.regions[region.at()].name);
            warn(&built.endpoint_at[first], ".region", what, "permit its country in a class, or remove it", sink);
        }
    }
}

fn endpoints(built: &PartialFleet, sink: &mut Sink) {
    let fleet = &built.fleet;
    let mut names = BTreeMap::new();
    let mut addresses = BTreeMap::new();
    for (endpoint, position) in fleet.endpoints.iter().zip(&built.endpoint_at) {
        let region = fleet.regions.get(endpoint.region.at());
        if let Some(region) = region.filter(|r| r.vantage_only) {
            let what = format!("`{}` is a vantage-only region", region.name);
            error(position, ".region", what, "move the endpoint, or remove `vantageOnly` from the region", sink);
        }
        if let Some(other) = names.insert(&endpoint.name, position) {
            let what = format!("the endpoint name `{}` is already used in {}", endpoint.name, other.src.file);
            error(position, ".name", what, "give each endpoint a unique name", sink);
        }
        let address = (endpoint.service, &endpoint.host, endpoint.port);
        if let Some(other) = addresses.insert(address, endpoint)
            && !endpoint.is_discovered()
        {
            let what = format!("{}:{} is already used by endpoint `{}`", endpoint.host, endpoint.port, other.name);
            error(position, ".host", what, "remove one of them", sink);
        }
        let listener = fleet.services.get(endpoint.service.at()).map(|service| &service.listener);
        if listener.is_some_and(|listener| !endpoint.is_discovered() && listens_at(listener, endpoint)) {
            let host = &endpoint.host;
            let port = endpoint.port;
            let what = format!("{host}:{port} is the service's own listener, so a proxy would forward to itself");
            warn(position, ".port", what, "write the backend's address and port", sink);
        }
    }
}

/// Whether a proxy that connects to the endpoint would reach its own listener.
fn listens_at(listener: &Listener, endpoint: &Endpoint) -> bool {
    let is_local = endpoint.host == "localhost" || endpoint.host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
    listener.port == endpoint.port && (listener.address == endpoint.host || (is_wildcard(listener) && is_local))
}

fn references(raw: &Raw, built: &PartialFleet, sink: &mut Sink) {
    let fleet = &built.fleet;
    let networks: BTreeSet<_> = fleet.references.iter().map(|r| &r.network).collect();
    if !raw.may_have_unparsed("Reference") && !fleet.references.is_empty() {
        if fleet.references.len() < REFERENCES_MIN {
            let what = match fleet.references.len() {
                1 => "1 reference is too few".to_owned(),
                n => format!("{n} references are too few"),
            };
            let hint = "declare three documents of kind Reference, or none: a vantage must reach two to confirm its own connectivity";
            sink.fleet_wide(Severity::Error, last_of(raw, "Reference"), "Reference", what, hint);
        } else if networks.len() < 2 {
            let hint = "spread them over at least two networks, so that one network's outage does not look like lost connectivity";
            let what = "all references are in one network";
            sink.fleet_wide(Severity::Error, last_of(raw, "Reference"), "Reference", what, hint);
        } else {
            check_network_redundancy(built, sink);
        }
    }
    let mut fleet_hosts: BTreeMap<&str, String> = BTreeMap::new();
    for endpoint in &fleet.endpoints {
        fleet_hosts.insert(&endpoint.host, format!("endpoint `{}`", endpoint.name));
    }
    for vantage in &fleet.vantages {
        if let Some((host, _)) = host_port(&vantage.gossip) {
            fleet_hosts.insert(host, format!("vantage `{}`", vantage.name));
        }
    }
    for (reference, position) in fleet.references.iter().zip(&built.reference_at) {
        if let Some(owner) = host_port(&reference.address).and_then(|(host, _)| fleet_hosts.get(host)) {
            let what = format!("the reference is inside the fleet: {owner} has the same host");
            error(position, ".address", what, "use a host that an outage of the fleet cannot affect", sink);
        }
    }
}

/// A vantage must reach two references in two networks. If all but one share a network, losing that one makes every
/// vantage ineligible.
fn check_network_redundancy(built: &PartialFleet, sink: &mut Sink) {
    let references = &built.fleet.references;
    for (i, (reference, position)) in references.iter().zip(&built.reference_at).enumerate() {
        let others: BTreeSet<_> =
            references.iter().enumerate().filter(|(j, _)| *j != i).map(|(_, r)| &r.network).collect();
        if others.len() < 2 {
            let name = &reference.name;
            let what = format!("without reference `{name}`, all others are in one network and no vantage could vote");
            warn(position, ".network", what, "declare one more reference in another network", sink);
        }
    }
}

/// Requires one vantage. Too few to detect an outage are no error, because `config check` reports which
/// losses the vantages can detect.
fn vantages(raw: &Raw, fleet: &Fleet, sink: &mut Sink) {
    if fleet.vantages.is_empty() {
        let hint = "declare a document of kind Vantage for each region, and run a health-prober there";
        sink.fleet_wide(Severity::Error, last_of(raw, "Vantage"), "Vantage", "the fleet has no vantage", hint);
    }
}

fn demand(built: &PartialFleet, sink: &mut Sink) {
    let fleet = &built.fleet;
    let domains = DomainIndex::of(fleet);
    for (i, class) in fleet.classes.iter().enumerate() {
        let ix = ClassIx::from(i);
        let position = &built.class_at[i];
        let groups = 0..fleet.groups.len();
        let served = |g: usize| fleet.permits_group(ix, g.into());
        if !groups.clone().any(served) {
            let what = "no client group is in a permitted country: every request gets HTTP 451".to_owned();
            warn(position, ".permitted", what, "declare a client group there, or permit the country of one", sink);
        }
        for demand in class.demand.iter().filter(|d| d.load.0 > 0 && !served(d.group.at())) {
            let group = &fleet.groups[demand.group.at()];
            let what = format!("clients of `{}` are in {} and get HTTP 451", group.name, group.jurisdiction);
            warn(position, &format!(".demand.{}", group.name), what, "remove the demand, or permit the country", sink);
        }
        unreachable_host(class, fleet, &domains, position, sink);
    }
}

/// A host match is unreachable if another service on the listener has a more specific domain for that host.
fn unreachable_host<'a>(
    class: &Class,
    fleet: &'a Fleet,
    domains: &DomainIndex<'a>,
    position: &SourcePosition,
    sink: &mut Sink,
) {
    let ClassMatch::Host(host) = &class.matched_by else { return };
    let own = &fleet.services[class.service.at()];
    // An exact domain beats a wildcard, and a longer wildcard beats a shorter one.
    let specificity = |domain: &String| (!domain.contains('*'), domain.len());
    let best = |service: &Service| service.domains.iter().filter(|domain| covers(domain, host)).map(specificity).max();
    let Some(other) = domains.receiver(&own.listener.address, own.listener.port, host) else { return };
    if other.listener.name == own.listener.name && best(other) > best(own) {
        let what = format!("unreachable: service `{}` handles host `{host}` on the same listener", other.name);
        error(position, ".match.host", what, "add the host to this service's domains", sink);
    }
}
