//! Validates providers, areas, regions, client groups, vantages and references.

use super::text::{country, host_port, unit};
use super::{PartialFleet, SourcePosition, Tables, name, placeholder_name};
use crate::diagnostic::Sink;
use crate::faults::country_fault;
use crate::raw::{AreaSpec, Doc, Raw, RegionSpec, VantageSpec};
use crate::units;
use std::collections::BTreeMap;
use tidegate_domain::{
    Area, AreaIx, Bps, ClientGroup, Jurisdiction, MilliRps, PicoDollars, Provider, ProviderIx, ReferenceHost, Region,
    RegionIx, RegionName, Vantage,
};

/// Default safe utilisation of a region, in basis points.
const SAFE_UTILISATION: u64 = 8_000;

pub(super) fn lower(raw: &Raw, tables: &Tables, built: &mut PartialFleet, sink: &mut Sink) {
    for (i, doc) in raw.providers.iter().enumerate() {
        built.fleet.providers.push(Provider { name: name(&doc.name, &doc.src, "name", sink) });
        if let Some(spec) = &doc.spec.api_status {
            super::api::lower(ProviderIx::from(i), spec, &doc.src, built, sink);
        }
        let prefix = format!("{}/", doc.name.value);
        let used = raw.regions.iter().any(|r| r.name.value.starts_with(&prefix));
        if !used && !raw.may_have_unparsed("Region") {
            sink.warn(&doc.src, doc.name.line, "name", "the provider has no region", "declare one or remove it");
        }
    }
    for (i, doc) in raw.areas.iter().enumerate() {
        built.fleet.areas.push(area(i, doc, tables, sink));
    }
    for doc in &raw.regions {
        let region = region(doc, tables, built, sink);
        built.fleet.regions.push(region);
    }
    for doc in &raw.groups {
        let name = name(&doc.name, &doc.src, "name", sink);
        let area = tables.areas.at(&doc.spec.area, &doc.src, "spec.area", sink);
        let code = country(&doc.spec.jurisdiction, &doc.src, "spec.jurisdiction", sink);
        built.incomplete |= area.is_none() || code.is_none();
        let area = AreaIx::from(area.unwrap_or(0));
        built.fleet.groups.push(ClientGroup { name, area, jurisdiction: code.unwrap_or_else(placeholder_country) });
    }
    vantages(raw, tables, built, sink);
    references(raw, built, sink);
}

/// The placeholder for an invalid country. `ZZ` is a user-assigned ISO 3166 code.
fn placeholder_country() -> Jurisdiction {
    Jurisdiction::new("ZZ").unwrap_or_else(|_| unreachable!("two upper-case letters"))
}

fn area(own_index: usize, doc: &Doc<AreaSpec>, tables: &Tables, sink: &mut Sink) -> Area {
    let src = &doc.src;
    let spec = &doc.spec.rings;
    let mut ring_by_area: BTreeMap<usize, usize> = BTreeMap::new();
    let mut rings = Vec::new();
    for (i, ring) in spec.value.iter().enumerate() {
        let mut found = Vec::new();
        if ring.is_empty() {
            let hint = "add an area, or remove the ring";
            sink.error(src, spec.line, &format!("spec.rings[{i}]"), "the ring is empty", hint);
        }
        for (j, entry) in ring.iter().enumerate() {
            let key = format!("spec.rings[{i}][{j}]");
            let Some(at) = tables.areas.at(entry, src, &key, sink) else { continue };
            if let Some(before) = ring_by_area.insert(at, i) {
                let what = format!("`{}` is already in ring {before}", entry.value);
                sink.error(src, entry.line, &key, what, "keep it only in the nearest ring");
            } else {
                found.push(AreaIx::from(at));
            }
        }
        found.sort();
        rings.push(found);
    }
    if ring_by_area.get(&own_index) != Some(&0) {
        let what = format!("the first ring does not contain `{}` itself", doc.name.value);
        sink.error(src, spec.line, "spec.rings", what, &format!("start with the ring `[{}]`", doc.name.value));
    }
    Area { name: name(&doc.name, src, "name", sink), rings }
}

fn region(doc: &Doc<RegionSpec>, tables: &Tables, built: &mut PartialFleet, sink: &mut Sink) -> Region {
    let src = &doc.src;
    let spec = &doc.spec;
    let region_name = RegionName::new(&doc.name.value);
    if let Err(error) = &region_name {
        let what = format!("`{}` is not a valid region name", doc.name.value);
        sink.error(src, doc.name.line, "name", what, &format!("write {}", error.expected));
    }
    let find_provider =
        |name: &RegionName| tables.providers.find(name.provider.as_str(), src, doc.name.line, "name", sink);
    let provider = region_name.as_ref().ok().and_then(find_provider);
    let area = tables.areas.at(&spec.area, src, "spec.area", sink);
    let code = country(&spec.jurisdiction, src, "spec.jurisdiction", sink);
    built.incomplete |= provider.is_none() || area.is_none() || code.is_none();
    let zone = spec.zone.as_ref().map(|z| name(z, src, "spec.zone", sink));
    let (capacity, cost) = capacity_and_cost(doc, sink);
    let safe = spec.safe_utilisation.as_ref();
    let safe_utilisation = safe.map_or(Bps::clamped(SAFE_UTILISATION), |text| {
        let read = unit(text, units::share, src, "spec.safeUtilisation", sink);
        if units::share(&text.value.0) == Ok(Bps::ZERO) {
            let hint = "write a share above 0 %; the default is 80 %";
            sink.error(src, text.line, "spec.safeUtilisation", "with 0 % the region could serve no traffic", hint);
        }
        read
    });
    let region = Region {
        name: region_name.unwrap_or_else(|_| RegionName { provider: placeholder_name(), region: placeholder_name() }),
        provider: ProviderIx::from(provider.unwrap_or(0)),
        jurisdiction: code.unwrap_or_else(placeholder_country),
        area: AreaIx::from(area.unwrap_or(0)),
        zone,
        capacity,
        safe_utilisation,
        cost_per_million: cost,
        vantage_only: spec.vantage_only,
        is_estimated: spec.estimated,
        address_ranges: super::upstream::address_ranges(&spec.address_ranges, src, "spec.addressRanges", sink),
    };
    if code.is_some()
        && let Some(fault) = country_fault(&region)
    {
        sink.fault(src, spec.jurisdiction.line, "spec.jurisdiction", fault.what, &fault.hint);
    }
    region
}

/// Parses capacity and cost, which are required for serving regions and forbidden for vantage-only ones.
fn capacity_and_cost(doc: &Doc<RegionSpec>, sink: &mut Sink) -> (MilliRps, PicoDollars) {
    let src = &doc.src;
    let spec = &doc.spec;
    let capacity = spec.capacity.as_ref().map(|t| unit(t, units::load, src, "spec.capacity", sink));
    let cost = spec.cost_per_million.as_ref().map(|t| unit(t, units::money, src, "spec.costPerMillion", sink));
    let stated = [
        ("spec.capacity", spec.capacity.as_ref().map(|t| t.line)),
        ("spec.costPerMillion", spec.cost_per_million.as_ref().map(|t| t.line)),
    ];
    for (key, line) in stated {
        match (line, spec.vantage_only) {
            (Some(line), true) => {
                sink.error(src, line, key, "a vantage-only region serves no traffic", "remove the key");
            }
            (None, false) => {
                let hint = "set it, or set `vantageOnly: true` for a region that serves no traffic";
                sink.error(src, doc.name.line, key, "missing", hint);
            }
            _ => {}
        }
    }
    if let Some(text) = &spec.capacity
        && !spec.vantage_only
        && units::load(&text.value.0) == Ok(MilliRps(0))
    {
        let hint = "set the region's capacity, or `vantageOnly: true`";
        sink.error(src, text.line, "spec.capacity", "a region with a capacity of 0 can serve no traffic", hint);
    }
    (capacity.unwrap_or(MilliRps(0)), cost.unwrap_or_default())
}

fn vantages(raw: &Raw, tables: &Tables, built: &mut PartialFleet, sink: &mut Sink) {
    let mut gossip: BTreeMap<&str, &Doc<VantageSpec>> = BTreeMap::new();
    for doc in &raw.vantages {
        let src = &doc.src;
        let spec = &doc.spec;
        let region = tables.regions.at(&spec.region, src, "spec.region", sink);
        built.incomplete |= region.is_none();
        let address = &spec.gossip;
        if !is_gossip_address(&address.value) {
            let what = format!("`{}` is not a valid address", address.value);
            sink.error(src, address.line, "spec.gossip", what, "write `ip:port` or `host:port` with a port above 0");
        }
        if let Some(other) = gossip.insert(&address.value, doc) {
            let what = format!("vantage `{}` has the same gossip address", other.name.value);
            sink.error(src, address.line, "spec.gossip", what, "give each vantage a unique address");
        }
        built.fleet.vantages.push(Vantage {
            name: name(&doc.name, src, "name", sink),
            region: RegionIx::from(region.unwrap_or(0)),
            gossip: address.value.clone(),
        });
    }
}

fn is_gossip_address(text: &str) -> bool {
    if let Ok(address) = text.parse::<std::net::SocketAddr>() {
        return address.port() > 0;
    }
    // Brackets and colons belong to IPv6 addresses, and a valid one would have parsed.
    host_port(text).is_some_and(|(host, _)| !host.contains(':') && !text.starts_with('['))
}

fn references(raw: &Raw, built: &mut PartialFleet, sink: &mut Sink) {
    for doc in &raw.references {
        let src = &doc.src;
        let spec = &doc.spec;
        if host_port(&spec.address.value).is_none() {
            let what = format!("`{}` is not a valid address", spec.address.value);
            sink.error(src, spec.address.line, "spec.address", what, "write `host:port` with a port above 0");
        }
        built.fleet.references.push(ReferenceHost {
            name: name(&doc.name, src, "name", sink),
            address: spec.address.value.clone(),
            network: name(&spec.network, src, "spec.network", sink),
        });
        let nested_lines = vec![(".address".to_owned(), spec.address.line), (".network".to_owned(), spec.network.line)];
        let src = src.clone();
        let key = "spec".to_owned();
        built.reference_at.push(SourcePosition { src, line: spec.address.line, key, nested_lines });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gossip_address_is_an_ip_address_or_a_host_name_with_a_port() {
        for good in ["10.0.1.5:7946", "[2001:db8::7]:7946", "probers.example:7946"] {
            assert!(is_gossip_address(good), "{good}");
        }
        for bad in ["10.0.1.5:0", "10.0.1.500:7946", "2001:db8::7:7946", "[probers.example]:7946", "probers.example"] {
            assert!(!is_gossip_address(bad), "{bad}");
        }
    }
}
