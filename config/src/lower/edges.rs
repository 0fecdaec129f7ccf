//! Converts the client groups that declare a region or a public address to edges, and chooses how each is probed.

use super::dns_names::host_of;
use super::service::{HEALTHY_AFTER, ProbeTiming, UNHEALTHY_AFTER, probe_timing};
use super::text::{dns_name, port, public_addresses};
use super::{PartialFleet, Tables};
use crate::diagnostic::Sink;
use crate::raw::{ClientGroupSpec, Doc, EdgeProbeSpec, Raw};
use crate::spelling::suggestion;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use tidegate_domain::{
    ALIVE_PATH, CheckKind, CheckOptions, ClassDemand, Edge, EdgeLocation, Fleet, GroupIx, HealthCheck, Listener,
    Millis, PublicAddress, RegionIx,
};

/// Two probes of a black-holed edge time out within about a second. That is faster than for an endpoint, because no
/// proxy retries the requests elsewhere, and clients must still wait for the TTL afterwards.
const TIMING: ProbeTiming = ProbeTiming { interval: Millis(300), timeout: Millis(500) };

type Document = Doc<ClientGroupSpec>;

pub(super) fn lower(raw: &Raw, tables: &Tables, built: &PartialFleet, sink: &mut Sink) -> Vec<Edge> {
    let fleet = &built.fleet;
    let mut edges = Vec::new();
    let mut group_by_host: BTreeMap<String, &str> = BTreeMap::new();
    for (index, (doc, group)) in raw.groups.iter().zip(&fleet.groups).enumerate() {
        let region = region(doc, index.into(), tables, built, sink);
        let public = location(doc, sink).and_then(|location| public_address(doc, location, raw, fleet, sink));
        if region.is_none() && public.is_none() {
            continue;
        }
        let key = if doc.spec.hostname.is_some() { "spec.hostname" } else { "spec.addresses" };
        for host in public.iter().flat_map(|public| public.location.hosts()) {
            if let Some(other) = group_by_host.insert(host.clone(), &doc.name.value) {
                let what = format!("client group `{other}` also has `{host}`, so DNS could not choose between them");
                sink.error(&doc.src, doc.name.line, key, what, "give each group an address of its own");
            }
        }
        edges.push(Edge {
            group: group.name.clone(),
            area: group.area,
            jurisdiction: group.jurisdiction,
            region,
            public,
            demand: declared_demand(fleet, index.into()),
        });
    }
    edges
}

fn region(doc: &Document, group: GroupIx, tables: &Tables, built: &PartialFleet, sink: &mut Sink) -> Option<RegionIx> {
    let name = doc.spec.region.as_ref()?;
    let index = tables.regions.at(name, &doc.src, "spec.region", sink)?;
    let region_country = built.fleet.regions[index].jurisdiction;
    let group_country = built.fleet.groups[group.at()].jurisdiction;
    if region_country != group_country && !built.incomplete {
        let what = format!("`{}` is in {region_country}, but the group's jurisdiction is {group_country}", name.value);
        let hint = format!("write `jurisdiction: {region_country}`, or name the region that hosts the edges");
        sink.error(&doc.src, name.line, "spec.region", what, &hint);
    }
    Some(index.into())
}

/// `None` if the group declares no public address, and also if it declares no valid one, which is reported.
fn location(doc: &Document, sink: &mut Sink) -> Option<EdgeLocation> {
    let src = &doc.src;
    match (&doc.spec.addresses, &doc.spec.hostname) {
        (Some(list), None) => {
            if list.value.is_empty() {
                sink.error(src, list.line, "spec.addresses", "the list is empty", "add an address, or remove the key");
            }
            let addresses = public_addresses(&list.value, src, "spec.addresses", sink);
            if addresses.is_empty() { None } else { Some(EdgeLocation::Addresses(addresses)) }
        }
        (None, Some(hostname)) => Some(EdgeLocation::Hostname(dns_name(hostname, src, "spec.hostname", sink))),
        (Some(_), Some(hostname)) => {
            let what = "both `addresses` and `hostname` are set";
            sink.error(src, hostname.line, "spec.hostname", what, "keep one of them");
            None
        }
        (None, None) => {
            if let Some(probe) = &doc.spec.probe {
                let hint = "add `addresses` or `hostname`, or remove `probe`";
                sink.error(src, probe.line, "spec.probe", "the group has no address to probe", hint);
            }
            None
        }
    }
}

fn public_address(
    doc: &Document,
    location: EdgeLocation,
    raw: &Raw,
    fleet: &Fleet,
    sink: &mut Sink,
) -> Option<PublicAddress> {
    let src = &doc.src;
    let default = EdgeProbeSpec::default();
    let spec = doc.spec.probe.as_ref().map_or(&default, |probe| &probe.value);
    let ProbeTiming { interval, timeout } =
        probe_timing(spec.interval.as_ref(), spec.timeout.as_ref(), TIMING, "spec.probe", src, sink);
    let stated_port = spec.port.as_ref().map(|number| port(number, src, "spec.probe.port", sink));
    // A service that failed to parse may have the listener to probe, and the configuration is rejected anyway.
    if raw.may_have_unparsed("Service") {
        return None;
    }
    let listener = probed_listener(doc, spec, raw, fleet, sink)?;
    let mut listening_port = listener.port;
    let mut tls = listener.settings.tls.is_some();
    if let Some(reason) = why_unprobeable(listener) {
        let Some(health_port) = listener.settings.health_port else {
            let what = format!("probers cannot send a request to listener `{}`, because it {reason}", listener.name);
            let hint = "give the listener a `healthPort`, or name another one in `probe.listener`";
            sink.error(src, doc.name.line, "spec.probe", what, hint);
            return None;
        };
        listening_port = health_port;
        tls = false;
    }
    // Edges answer the path for any `Host`, and probers accept any certificate, so the probe names no host.
    let kind = CheckKind::Http { path: format!("{ALIVE_PATH}/{}", doc.name.value), tls, host: None };
    let check = HealthCheck {
        kind,
        interval,
        timeout,
        unhealthy_after: UNHEALTHY_AFTER,
        healthy_after: HEALTHY_AFTER,
        user_path: None,
        options: CheckOptions::default(),
    };
    Some(PublicAddress { location, port: stated_port.unwrap_or(listening_port), check })
}

/// The listener that `probe.listener` names, or else the best of those that the group's clients use.
fn probed_listener<'a>(
    doc: &Document,
    spec: &EdgeProbeSpec,
    raw: &Raw,
    fleet: &'a Fleet,
    sink: &mut Sink,
) -> Option<&'a Listener> {
    let all: Vec<&Listener> = fleet.services.iter().map(|service| &service.listener).collect();
    let Some(wanted) = &spec.listener else {
        let of_names = listeners_of_names(&doc.name.value, raw, fleet);
        let candidates = if of_names.is_empty() { all } else { of_names };
        return candidates.into_iter().min_by_key(|listener| Rank::of(listener));
    };
    let found = all.iter().copied().find(|listener| listener.name.as_str() == wanted.value);
    if found.is_none() {
        let known: BTreeSet<&str> = all.iter().map(|listener| listener.name.as_str()).collect();
        let what = format!("no service has a listener `{}`", wanted.value);
        let hint = suggestion(&wanted.value, &Vec::from_iter(known));
        sink.error(&doc.src, wanted.line, "spec.probe.listener", what, &hint);
    }
    found
}

/// The listeners that serve the hosts of the DNS names which list `group`.
fn listeners_of_names<'a>(group: &str, raw: &Raw, fleet: &'a Fleet) -> Vec<&'a Listener> {
    let mut services = BTreeSet::new();
    for doc in &raw.dns_names {
        if doc.spec.groups.value.iter().any(|tier| tier.contains_key(group)) {
            services.extend(fleet.receiving_services(&host_of(doc).value));
        }
    }
    services.into_iter().map(|service| &fleet.services[service.at()].listener).collect()
}

/// How well a listener suits a probe. The lowest rank is best, and the first field counts most.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    is_loopback: bool,
    needs_health_port: bool,
    lacks_needed_health_port: bool,
}

impl Rank {
    fn of(listener: &Listener) -> Self {
        let needs_health_port = why_unprobeable(listener).is_some();
        Self {
            is_loopback: listener.address.parse::<IpAddr>().is_ok_and(|address| address.is_loopback()),
            needs_health_port,
            lacks_needed_health_port: needs_health_port && listener.settings.health_port.is_none(),
        }
    }
}

/// The reason why a plain HTTP or HTTPS request to the listener's own port would fail, if any.
fn why_unprobeable(listener: &Listener) -> Option<&'static str> {
    let settings = &listener.settings;
    let requires_certificate =
        settings.tls.as_ref().is_some_and(|tls| tls.client_ca_file.is_some() && !tls.client_certificate_optional);
    if settings.tcp {
        Some("relays TCP")
    } else if requires_certificate {
        Some("requires a client certificate")
    } else if !settings.proxy_protocol_from.is_empty() {
        Some("requires the PROXY protocol")
    } else {
        None
    }
}

fn declared_demand(fleet: &Fleet, group: GroupIx) -> Vec<ClassDemand> {
    let mut all = Vec::new();
    for (index, class) in fleet.classes.iter().enumerate() {
        if let Some(demand) = class.demand.iter().find(|demand| demand.group == group) {
            all.push(ClassDemand { class: index.into(), load: demand.load });
        }
    }
    all
}
