//! Checks that the zones, names, hosts and name servers can all be resolved, as far as the configuration shows it.
//!
//! `dns-server` answers only for its names, its name servers and `GROUP.edge.ZONE`. Anything else that lies in its zone
//! does not exist, and the parent zone can hold no record for it.

use super::dns_names::host_of;
use super::text::is_dns_name;
use crate::diagnostic::Sink;
use crate::raw::{At, DnsNameSpec, DnsZoneSpec, Doc, Raw};
use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::{DnsName, DnsZone, Edge, EdgeLocation, Fleet, Ingress};

pub(super) fn check(raw: &Raw, fleet: &Fleet, sink: &mut Sink) {
    let ingress = &fleet.ingress;
    for (doc, zone) in raw.dns_zones.iter().zip(&ingress.zones) {
        if let Some(outer) = ingress.zones.iter().find(|other| other.name != zone.name && other.contains(&zone.name)) {
            let what = format!("the zone lies in `{}`, and `dns-server` delegates no zone", outer.name);
            sink.error(&doc.src, doc.name.line, "name", what, "remove this zone; the outer one covers its names");
        }
        check_server_hosts(doc, zone, ingress, sink);
        warn_without_redundancy(doc, zone, fleet, sink);
    }
    let mut name_by_host: BTreeMap<&str, &str> = BTreeMap::new();
    for (doc, name) in raw.dns_names.iter().zip(&ingress.names) {
        if let Some(other) = name_by_host.insert(&name.host, &name.name) {
            let what = format!("`{}` is also the host of `{other}`, but can lead to only one name", name.host);
            sink.error(&doc.src, host_of(doc).line, "spec.host", what, "keep one DnsName for each host");
        }
        check_host(doc, name, ingress, sink);
        if let Some(zone) = zone_holding(ingress, &name.name) {
            check_name_in_zone(doc, name, zone, ingress, sink);
        }
    }
    for doc in &raw.groups {
        let Some(At { value: hostname, line }) = &doc.spec.hostname else { continue };
        let is_own_name = ingress.names.iter().any(|name| name.name == *hostname || name.host == *hostname);
        if is_own_name || zone_holding(ingress, hostname).is_some() {
            let what = format!("`{hostname}` belongs to the fleet's own DNS names or zones, so it would never resolve");
            sink.error(&doc.src, *line, "spec.hostname", what, "write the load balancer's own name, or `addresses`");
        }
    }
}

fn zone_holding<'a>(ingress: &'a Ingress, name: &str) -> Option<&'a DnsZone> {
    ingress.zones.iter().find(|zone| zone.contains(name))
}

/// Whether `name` is `edge.ZONE` or lies below it.
fn is_reserved_for_edges(zone: &DnsZone, name: &str) -> bool {
    format!(".{name}").ends_with(&format!(".edge.{}", zone.name))
}

fn check_server_hosts(doc: &Doc<DnsZoneSpec>, zone: &DnsZone, ingress: &Ingress, sink: &mut Sink) {
    let src = &doc.src;
    for (i, server) in doc.spec.servers.value.iter().enumerate() {
        let At { value: host, line } = &server.host;
        let key = format!("spec.servers[{i}].host");
        if is_reserved_for_edges(zone, host) {
            let what = format!("`edge.{}` is reserved for the addresses of client groups", zone.name);
            sink.error(src, *line, &key, what, &format!("write a host such as `ns1.{}`", zone.name));
        } else if zone.contains(host) {
            if server.addresses.is_empty() {
                let what = format!("`{host}` lies in the zone, so resolvers can find it only by its glue records");
                sink.error(src, *line, &key, what, "add the server's `addresses`");
            }
        } else if let Some(name) = ingress.names.iter().find(|name| name.host == *host || name.name == *host) {
            let what = format!("`{host}` leads to the edges of the DnsName `{}`", name.name);
            sink.error(src, *line, &key, what, &format!("write a host such as `ns1.{}`", zone.name));
        } else if let Some(other) = zone_holding(ingress, host)
            && other.servers.iter().all(|theirs| theirs.host != *host)
        {
            let what = format!("`{host}` lies in the zone `{}`, which has no record for it", other.name);
            sink.error(src, *line, &key, what, "use the host of one of that zone's servers, or one outside it");
        }
    }
}

fn warn_without_redundancy(doc: &Doc<DnsZoneSpec>, zone: &DnsZone, fleet: &Fleet, sink: &mut Sink) {
    // A server without a region gives `None`, because it may be in any provider.
    let providers: BTreeSet<_> =
        zone.servers.iter().map(|server| server.region.map(|region| fleet.provider_of(region))).collect();
    let what = if zone.servers.len() == 1 {
        "the zone has one server, and none of its names resolves without it"
    } else if providers.len() == 1 && !providers.contains(&None) {
        "all servers are in one provider, and none of the zone's names resolves without it"
    } else {
        return;
    };
    sink.warn(&doc.src, doc.spec.servers.line, "spec.servers", what, "add a server in another provider");
}

/// A host that differs from its name is a CNAME, which the operator creates at their DNS provider.
fn check_host(doc: &Doc<DnsNameSpec>, name: &DnsName, ingress: &Ingress, sink: &mut Sink) {
    let host = &name.host;
    let line = host_of(doc).line;
    if *host == name.name {
        return;
    }
    if let Some(zone) = zone_holding(ingress, host) {
        let what = format!("`{host}` lies in the zone `{}`, where no CNAME can be created for it", zone.name);
        let hint = format!("name this document `{host}`, or use a host outside the zone");
        sink.error(&doc.src, line, "spec.host", what, &hint);
    } else if ingress.name(host).is_some() {
        let what = format!("`{host}` is another DnsName, so it cannot also be a CNAME to this one");
        sink.error(&doc.src, line, "spec.host", what, "keep one DnsName for each host");
    } else if ingress.zones.iter().any(|zone| zone.name.split_once('.').is_some_and(|(_, parent)| parent == host)) {
        let what = format!("`{host}` is a zone's parent, so it is probably an apex, which cannot be a CNAME");
        let hint = format!("name this document `{host}`, so that your DNS provider serves it");
        sink.warn(&doc.src, line, "spec.host", what, &hint);
    }
}

fn check_name_in_zone(doc: &Doc<DnsNameSpec>, name: &DnsName, zone: &DnsZone, ingress: &Ingress, sink: &mut Sink) {
    let src = &doc.src;
    if let Some(server) = zone.servers.iter().find(|server| server.host == name.name) {
        let what = format!("this is also the host of the DNS server `{}`", server.name);
        sink.error(src, doc.name.line, "name", what, "rename one of them");
    }
    if is_reserved_for_edges(zone, &name.name) {
        let what = format!("`edge.{}` is reserved for the addresses of client groups", zone.name);
        sink.error(src, doc.name.line, "name", what, "choose a name outside it");
    }
    let edges: Vec<&Edge> = name.edges().map(|edge| &ingress.edges[edge.at()]).collect();
    let Some(balanced) = edges.iter().find(|edge| has_hostname(edge)) else { return };
    // With one such group, every answer for the name is a CNAME.
    let line = doc.spec.groups.line;
    if name.name == zone.name {
        let what =
            format!("`{}` has a `hostname`, which needs a CNAME, but a zone's apex cannot be one", balanced.group);
        let hint = format!("use a name such as `www.{}`, or give the group `addresses`", zone.name);
        sink.error(src, line, "spec.groups", what, &hint);
    }
    for edge in edges.iter().filter(|edge| !has_hostname(edge)) {
        let target = format!("{}.edge.{}", edge.group, zone.name);
        if !is_dns_name(&target) {
            let what = format!("answers would be a CNAME to `{target}`, which is not a valid DNS name");
            sink.error(src, line, "spec.groups", what, "give the group a short name of letters, digits and `-`");
        }
    }
}

fn has_hostname(edge: &Edge) -> bool {
    edge.public.as_ref().is_some_and(|public| matches!(public.location, EdgeLocation::Hostname(_)))
}
