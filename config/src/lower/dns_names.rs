//! Converts DnsName documents to the fleet's names, and checks that each leads to an edge that its classes permit.

use super::text::{dns_name, is_dns_name, port, unit};
use super::{PartialFleet, Tables};
use crate::diagnostic::Sink;
use crate::hosts::selectable_classes;
use crate::raw::{At, DnsNameSpec, Doc, Raw};
use crate::spelling::suggestion;
use crate::{facts, units};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;
use tidegate_domain::{
    ClassIx, DnsName, DnsNameIx, EdgeIx, EdgeLocation, EdgeWeight, EntryProbe, Fleet, Jurisdiction, Millis, Name,
    Permitted,
};

const TTL: Millis = Millis(10_000);
const TTL_RANGE: RangeInclusive<Millis> = Millis(1_000)..=Millis::HOUR;

type Document = Doc<DnsNameSpec>;

/// One name for each document, in the same order.
pub(super) fn lower(raw: &Raw, tables: &Tables, built: &PartialFleet, sink: &mut Sink) -> Vec<DnsName> {
    let fleet = &built.fleet;
    let mut names = Vec::new();
    for doc in &raw.dns_names {
        let name = own_name(doc, sink);
        let host = match &doc.spec.host {
            Some(host) if is_valid_host(&host.value) => host.value.clone(),
            Some(host) => dns_name(host, &doc.src, "spec.host", sink),
            None => name.clone(),
        };
        // In an incomplete fleet, the service or class that a message would call missing may only have an error.
        let classes = if !built.incomplete && is_valid_host(&host) { classes(doc, fleet, sink) } else { Vec::new() };
        let tiers = tiers(doc, raw, tables, fleet, sink);
        warn_partial_ipv6(doc, &tiers, fleet, sink);
        warn_without_ipv4(doc, &tiers, fleet, sink);
        let lists_classes = doc.spec.classes.is_some();
        names.push(DnsName {
            name,
            host,
            ttl: ttl(doc, sink),
            classes,
            lists_classes,
            tiers,
            provider_delay: provider_delay(doc, sink),
            probe: probe(doc, sink),
        });
    }
    names
}

fn own_name(doc: &Document, sink: &mut Sink) -> String {
    let Some(parent) = doc.name.value.strip_prefix("*.") else { return dns_name(&doc.name, &doc.src, "name", sink) };
    let hint = format!("write the wildcard as `host`, and give the document a name such as `tenants.{parent}`");
    sink.error(&doc.src, doc.name.line, "name", "the name is the target of a CNAME, which cannot be a wildcard", &hint);
    doc.name.value.clone()
}

fn is_valid_host(host: &str) -> bool {
    is_dns_name(host.strip_prefix("*.").unwrap_or(host))
}

fn provider_delay(doc: &Document, sink: &mut Sink) -> Option<Millis> {
    let text = doc.spec.provider_delay.as_ref()?;
    let delay = unit(text, units::duration, &doc.src, "spec.providerDelay", sink);
    if delay > Millis::HOUR {
        sink.error(&doc.src, text.line, "spec.providerDelay", "the delay is too long", "write at most 1h");
    }
    Some(delay)
}

fn probe(doc: &Document, sink: &mut Sink) -> EntryProbe {
    let Some(spec) = &doc.spec.probe else { return EntryProbe::default() };
    let src = &doc.src;
    EntryProbe {
        host: spec.host.as_ref().map(|host| dns_name(host, src, "spec.probe.host", sink)),
        ca_file: spec.ca_file.as_ref().map(|path| super::listener::file(path, src, "spec.probe.caFile", sink)),
        resolver: spec.resolver.as_ref().and_then(|text| resolver(doc, text, sink)),
        port: spec.port.as_ref().map(|number| port(number, src, "spec.probe.port", sink)),
    }
}

fn resolver(doc: &Document, text: &At<String>, sink: &mut Sink) -> Option<String> {
    let address = text.value.parse().map(|ip| SocketAddr::new(ip, 53)).or_else(|_| text.value.parse());
    let address = address.ok().filter(|address| address.port() != 0);
    if address.is_none() {
        let what = format!("`{}` is not the address of a resolver", text.value.escape_debug());
        sink.error(&doc.src, text.line, "spec.probe.resolver", what, "write `192.0.2.53` or `192.0.2.53:5353`");
    }
    address.map(|address| address.to_string())
}

/// The host as written, which is the name itself unless the document has `host`.
pub(super) fn host_of(doc: &Document) -> &At<String> {
    doc.spec.host.as_ref().unwrap_or(&doc.name)
}

fn ttl(doc: &Document, sink: &mut Sink) -> Millis {
    let Some(text) = &doc.spec.ttl else { return TTL };
    let is_supported = |ttl: Millis| TTL_RANGE.contains(&ttl) && ttl.0.is_multiple_of(1_000);
    if units::duration(&text.value.0).is_ok_and(|ttl| !is_supported(ttl)) {
        let what = format!("`{}` is not supported", text.value.0);
        sink.error(&doc.src, text.line, "spec.ttl", what, "write whole seconds, from 1s to 1h");
    }
    unit(text, units::duration, &doc.src, "spec.ttl", sink)
}

/// The listed classes, or else all that the host can select. Empty after an error.
fn classes(doc: &Document, fleet: &Fleet, sink: &mut Sink) -> Vec<ClassIx> {
    let src = &doc.src;
    let At { value: host, line } = host_of(doc);
    if fleet.receiving_services(host).is_empty() {
        let hint = "add it to a service's `domains`, or set `host` to the one that clients ask for";
        sink.error(src, *line, "spec.host", format!("no service has the host `{host}`"), hint);
        return Vec::new();
    }
    let selectable = selectable_classes(fleet, host);
    if selectable.is_empty() {
        let what = format!("requests for `{host}` can select no class, so all of them get HTTP 451");
        sink.error(src, *line, "spec.host", what, "give a class a `match` for this host");
        return Vec::new();
    }
    let Some(listed) = &doc.spec.classes else { return selectable };
    if listed.value.is_empty() {
        sink.error(src, listed.line, "spec.classes", "the list is empty", "add a class, or remove the key");
    }
    let by_name: BTreeMap<String, ClassIx> =
        selectable.iter().map(|class| (fleet.class_name(*class), *class)).collect();
    let mut found = BTreeSet::new();
    for (i, wanted) in listed.value.iter().enumerate() {
        if let Some(class) = by_name.get(&wanted.value) {
            found.insert(*class);
            continue;
        }
        let known: Vec<&str> = by_name.keys().map(String::as_str).collect();
        let what = format!("`{}` is not a class that requests for `{host}` can select", wanted.value);
        sink.error(src, wanted.line, &format!("spec.classes[{i}]"), what, &suggestion(&wanted.value, &known));
    }
    found.into_iter().collect()
}

/// The tiers, without the groups that have an error.
fn tiers(doc: &Document, raw: &Raw, tables: &Tables, fleet: &Fleet, sink: &mut Sink) -> Vec<Vec<EdgeWeight>> {
    let src = &doc.src;
    let specs = &doc.spec.groups;
    if specs.value.is_empty() {
        let hint = "write tiers of client groups with weights, such as `[{ edge-de: 1 }, { edge-nl: 1 }]`";
        sink.error(src, specs.line, "spec.groups", "the name has no group", hint);
    }
    let mut seen = BTreeSet::new();
    let mut tiers = Vec::new();
    for (i, spec) in specs.value.iter().enumerate() {
        if spec.is_empty() {
            let hint = "add a client group, or remove the tier";
            sink.error(src, specs.line, &format!("spec.groups[{i}]"), "the tier is empty", hint);
        }
        // The map and the edges are both sorted by the group's name, so the tier is sorted by edge.
        let mut tier = Vec::new();
        for (group, weight) in spec {
            let key = format!("spec.groups[{i}].{group}");
            let Some(index) = tables.groups.find(group, src, weight.line, &key, sink) else { continue };
            let declared = &raw.groups[index].spec;
            if declared.addresses.is_none() && declared.hostname.is_none() {
                let what = format!("client group `{group}` has no public address");
                sink.error(src, weight.line, &key, what, "give it `addresses` or a `hostname`");
            } else if !seen.insert(group) {
                sink.error(src, weight.line, &key, "the group is already in an earlier tier", "keep it in one tier");
            } else if weight.value == 0 {
                let hint = "write 1 or more; to hold the group in reserve, move it to a later tier";
                sink.error(src, weight.line, &key, "the weight must not be 0", hint);
            } else if let Some(edge) = fleet.ingress.edge(group) {
                tier.push(EdgeWeight { edge, weight: u32::from(weight.value) });
            }
        }
        tiers.push(tier);
    }
    tiers
}

/// Warns about a tier in which only some groups have IPv6. AAAA answers can name only those, whatever the weights.
fn warn_partial_ipv6(doc: &Document, tiers: &[Vec<EdgeWeight>], fleet: &Fleet, sink: &mut Sink) {
    let mut public = tiers.iter().flatten().filter_map(|member| fleet.ingress.edges[member.edge.at()].public.as_ref());
    // With a host name in any tier, every answer is a CNAME that is drawn by weight.
    if public.any(|address| matches!(address.location, EdgeLocation::Hostname(_))) {
        return;
    }
    let has_ipv6 = |member: &EdgeWeight| match fleet.ingress.edges[member.edge.at()].public.as_ref() {
        Some(public) => matches!(&public.location, EdgeLocation::Addresses(all) if all.iter().any(IpAddr::is_ipv6)),
        None => false,
    };
    for (i, tier) in tiers.iter().enumerate() {
        if tier.iter().any(has_ipv6) && !tier.iter().all(has_ipv6) {
            let what = "only some groups of the tier have an IPv6 address, so they get every IPv6 client";
            let key = format!("spec.groups[{i}]");
            sink.warn(&doc.src, doc.spec.groups.line, &key, what, "give all of them one, or none");
        }
    }
}

/// Warns about each group that has only IPv6, unless the whole name does. A host name is assumed to have IPv4.
fn warn_without_ipv4(doc: &Document, tiers: &[Vec<EdgeWeight>], fleet: &Fleet, sink: &mut Sink) {
    let mut without_ipv4 = Vec::new();
    for member in tiers.iter().flatten() {
        let edge = &fleet.ingress.edges[member.edge.at()];
        if let Some(public) = &edge.public
            && let EdgeLocation::Addresses(addresses) = &public.location
            && addresses.iter().all(IpAddr::is_ipv6)
        {
            without_ipv4.push(&edge.group);
        }
    }
    if without_ipv4.len() == tiers.iter().flatten().count() {
        return;
    }
    for group in without_ipv4 {
        let what = format!("`{group}` has no IPv4 address, so it cannot take over the other groups' IPv4 clients");
        sink.warn(&doc.src, doc.spec.groups.line, "spec.groups", what, "give it one");
    }
}

/// Refuses a name whose groups are all forbidden, and warns about single groups that are.
pub(super) fn check_residency(raw: &Raw, fleet: &Fleet, sink: &mut Sink) {
    for (index, (doc, name)) in raw.dns_names.iter().zip(&fleet.ingress.names).enumerate() {
        let index = DnsNameIx::from(index);
        let declared: usize = doc.spec.groups.value.iter().map(BTreeMap::len).sum();
        // A name without classes, or one that lost a group, has an error already.
        if name.classes.is_empty() || declared == 0 || name.edges().count() != declared {
            continue;
        }
        if !name.edges().any(|edge| fleet.is_eligible(index, edge)) {
            refuse_without_permitted_group(doc, name, fleet, sink);
            continue;
        }
        for edge in name.edges() {
            let Some(class) = fleet.forbidding_class(index, edge) else { continue };
            let what = format!("{}, so the name never leads there", forbidden(fleet, edge, class));
            sink.warn(&doc.src, doc.spec.groups.line, "spec.groups", what, "remove the group");
        }
    }
    warn_shared_certificates(raw, fleet, sink);
}

fn forbidden(fleet: &Fleet, edge: EdgeIx, class: ClassIx) -> String {
    let edge = &fleet.ingress.edges[edge.at()];
    format!("`{}` is in {}, which `{}` does not permit", edge.group, edge.jurisdiction, fleet.class_name(class))
}

fn refuse_without_permitted_group(doc: &Document, name: &DnsName, fleet: &Fleet, sink: &mut Sink) {
    let mut restricted = Vec::new();
    let mut shared: Option<BTreeSet<Jurisdiction>> = None;
    for class in &name.classes {
        let permitted = &fleet.classes[class.at()].permitted;
        let Permitted::Only(countries) = permitted else { continue };
        restricted.push(format!("`{}` ({})", fleet.class_name(*class), facts::permitted(permitted)));
        shared.get_or_insert_with(|| countries.clone()).retain(|country| countries.contains(country));
    }
    let shared = shared.unwrap_or_default();
    let what = format!("no group is permitted, because `{}` must serve {}", name.host, restricted.join(", "));
    let hint = if shared.is_empty() {
        "these classes share no country, and DNS sees only the host: give each class a host and a DnsName of its own, \
         and select the class by `match.host` or name it in `classes`"
            .to_owned()
    } else {
        let countries = facts::permitted(&Permitted::Only(shared));
        format!("list a group in one of {countries}, or give each class a host and a DnsName of its own")
    };
    sink.error(&doc.src, doc.spec.groups.line, "spec.groups", what, &hint);
}

/// A certificate that a listener presents.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct PresentedCertificate<'a> {
    listener: &'a Name,
    file: &'a str,
}

/// The certificates that clients of `host` get. The files are not read, so a service with several is left out: which
/// of them covers the host is unknown.
fn certificates<'a>(fleet: &'a Fleet, host: &str) -> Vec<PresentedCertificate<'a>> {
    let mut all = Vec::new();
    for service in fleet.receiving_services(host) {
        let listener = &fleet.services[service.at()].listener;
        if let Some(tls) = &listener.settings.tls
            && let [only] = tls.certificates.as_slice()
            && !listener.settings.tcp
        {
            all.push(PresentedCertificate { listener: &listener.name, file: &only.certificate_file });
        }
    }
    all
}

/// A browser may send requests for one host over its HTTP/2 connection for another, if the certificate covers both.
/// They then reach an edge to which their own name would never lead.
fn warn_shared_certificates(raw: &Raw, fleet: &Fleet, sink: &mut Sink) {
    let names = &fleet.ingress.names;
    let mut names_by_certificate: BTreeMap<PresentedCertificate, Vec<DnsNameIx>> = BTreeMap::new();
    for (index, name) in names.iter().enumerate() {
        for certificate in certificates(fleet, &name.host) {
            names_by_certificate.entry(certificate).or_default().push(index.into());
        }
    }
    for sharing in names_by_certificate.values() {
        for own in sharing {
            let Some(what) = sharing.iter().find_map(|other| reuse_leak(fleet, *own, *other)) else { continue };
            let doc = &raw.dns_names[own.at()];
            let hint = "give this host a certificate of its own, which covers no other host";
            sink.warn(&doc.src, host_of(doc).line, "spec.host", what, hint);
        }
    }
}

/// Describes an edge to which `other` leads, and which `own` forbids.
fn reuse_leak(fleet: &Fleet, own: DnsNameIx, other: DnsNameIx) -> Option<String> {
    let other_name = &fleet.ingress.names[other.at()];
    for edge in other_name.edges().filter(|edge| fleet.is_eligible(other, *edge)) {
        if let Some(class) = fleet.forbidding_class(own, edge) {
            return Some(format!(
                "the host shares a certificate with `{}`, so browsers may reuse their HTTP/2 connections to it, but {}",
                other_name.host,
                forbidden(fleet, edge, class)
            ));
        }
    }
    None
}
