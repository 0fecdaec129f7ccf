//! Converts DnsZone documents to the fleet's zones: their servers, mailbox and geography.
//!
//! A zone holds only its names, its servers' hosts and `edge.ZONE`. So a `host` in the zone must be the name itself, a
//! server in the zone needs `addresses`, and zones cannot be nested. A name that lists a group with a `hostname`
//! answers with a CNAME, and cannot be the zone's apex.

use super::text::{country, dns_name, is_dns_name, public_addresses};
use super::{Tables, name};
use crate::diagnostic::{Sink, Src};
use crate::raw::{DnsServerSpec, DnsZoneSpec, Doc, GeographySpec, Raw};
use std::collections::BTreeSet;
use tidegate_domain::{AreaIx, AreaLocations, DnsServer, DnsZone, Jurisdiction, RegionIx};

const CONTINENTS: [&str; 7] = ["AF", "AN", "AS", "EU", "NA", "OC", "SA"];

type Document = Doc<DnsZoneSpec>;

/// One zone for each document, in the same order.
pub(super) fn lower(raw: &Raw, tables: &Tables, sink: &mut Sink) -> Vec<DnsZone> {
    let mut zones = Vec::new();
    for doc in &raw.dns_zones {
        zones.push(DnsZone {
            name: dns_name(&doc.name, &doc.src, "name", sink),
            hostmaster: hostmaster(doc, sink),
            servers: servers(doc, tables, sink),
            geography: geography(doc, tables, sink),
        });
    }
    zones
}

/// The mailbox as a DNS name, whose first label is the part before the `@`.
fn hostmaster(doc: &Document, sink: &mut Sink) -> String {
    let Some(stated) = &doc.spec.hostmaster else {
        let mailbox = format!("hostmaster.{}", doc.name.value);
        if is_dns_name(&doc.name.value) && !is_dns_name(&mailbox) {
            let what = "the zone's name is too long for the default mailbox";
            sink.error(&doc.src, doc.name.line, "spec.hostmaster", what, "set it to a shorter one");
        }
        return mailbox;
    };
    let mailbox = stated.value.replacen('@', ".", 1);
    // A dot before the `@` would be read as the end of that part.
    let has_dotted_user = stated.value.split_once('@').is_some_and(|(user, _)| user.contains('.'));
    if has_dotted_user || !mailbox.contains('.') || !is_dns_name(&mailbox) {
        let what = format!("`{}` cannot be the mailbox of an SOA record", stated.value);
        let hint =
            "write an address such as `dns@shop.example`, with only lower-case letters, digits and `-` before `@`";
        sink.error(&doc.src, stated.line, "spec.hostmaster", what, hint);
    }
    mailbox
}

fn servers(doc: &Document, tables: &Tables, sink: &mut Sink) -> Vec<DnsServer> {
    let src = &doc.src;
    let specs = &doc.spec.servers;
    if specs.value.is_empty() {
        sink.error(src, specs.line, "spec.servers", "the zone has no server", "list each instance of `dns-server`");
    }
    let mut servers: Vec<DnsServer> = Vec::new();
    for (i, spec) in specs.value.iter().enumerate() {
        let key = format!("spec.servers[{i}]");
        let server = server(spec, tables, src, &key, sink);
        for other in &servers {
            if let Some(part) = shared_part(other, &server) {
                let what = format!("server `{}` has the same {part}", other.name);
                sink.error(src, spec.name.line, &key, what, &format!("give each server its own {part}"));
            }
        }
        servers.push(server);
    }
    servers.sort_by(|a, b| a.name.cmp(&b.name));
    servers
}

fn server(spec: &DnsServerSpec, tables: &Tables, src: &Src, key: &str, sink: &mut Sink) -> DnsServer {
    let region = spec.region.as_ref().and_then(|region| tables.regions.at(region, src, &format!("{key}.region"), sink));
    DnsServer {
        name: name(&spec.name, src, &format!("{key}.name"), sink),
        host: dns_name(&spec.host, src, &format!("{key}.host"), sink),
        addresses: public_addresses(&spec.addresses, src, &format!("{key}.addresses"), sink),
        region: region.map(RegionIx::from),
    }
}

fn shared_part(first: &DnsServer, second: &DnsServer) -> Option<&'static str> {
    if first.name == second.name {
        Some("name")
    } else if first.host == second.host {
        Some("host")
    } else if first.addresses.iter().any(|address| second.addresses.contains(address)) {
        Some("address")
    } else {
        None
    }
}

fn geography(doc: &Document, tables: &Tables, sink: &mut Sink) -> Vec<AreaLocations> {
    let src = &doc.src;
    let mut assigned = AssignedLocations::default();
    let mut all: Vec<AreaLocations> = Vec::new();
    for (i, spec) in doc.spec.geography.iter().enumerate() {
        let key = format!("spec.geography[{i}]");
        if spec.continents.is_empty() && spec.countries.is_empty() {
            sink.error(src, spec.area.line, &key, "no client belongs to the area", "add `continents` or `countries`");
        }
        let continents = assigned.add_continents(spec, src, &format!("{key}.continents"), sink);
        let countries = assigned.add_countries(spec, src, &format!("{key}.countries"), sink);
        let area_key = format!("{key}.area");
        let Some(area) = tables.areas.at(&spec.area, src, &area_key, sink).map(AreaIx::from) else { continue };
        if all.iter().any(|earlier| earlier.area == area) {
            let what = format!("`{}` is listed twice", spec.area.value);
            sink.error(src, spec.area.line, &area_key, what, "merge the two entries");
        }
        all.push(AreaLocations { area, continents, countries });
    }
    all.sort_by_key(|locations| locations.area);
    all
}

/// The continents and countries that belong to an area already. Each method returns the entry's own, sorted.
#[derive(Default)]
struct AssignedLocations {
    continents: BTreeSet<String>,
    countries: BTreeSet<Jurisdiction>,
}

impl AssignedLocations {
    fn add_continents(&mut self, spec: &GeographySpec, src: &Src, key: &str, sink: &mut Sink) -> Vec<String> {
        let mut added = Vec::new();
        for text in &spec.continents {
            if !CONTINENTS.contains(&text.value.as_str()) {
                let what = format!("`{}` is not a continent code", text.value);
                sink.error(src, text.line, key, what, &format!("use one of {}", CONTINENTS.join(", ")));
            } else if self.continents.insert(text.value.clone()) {
                added.push(text.value.clone());
            } else {
                sink.error(src, text.line, key, format!("`{}` is listed twice", text.value), "keep it in one area");
            }
        }
        added.sort();
        added
    }

    fn add_countries(&mut self, spec: &GeographySpec, src: &Src, key: &str, sink: &mut Sink) -> Vec<Jurisdiction> {
        let mut added = Vec::new();
        for text in &spec.countries {
            let Some(code) = country(text, src, key, sink) else { continue };
            if self.countries.insert(code) {
                added.push(code);
            } else {
                sink.error(src, text.line, key, format!("`{code}` is listed twice"), "keep it in one area");
            }
        }
        added.sort();
        added
    }
}
