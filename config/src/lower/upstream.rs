//! Connections to endpoints: a service's upstream settings, and the address ranges of regions.

use super::PartialFleet;
use super::text::unit;
use crate::diagnostic::{Sink, Src};
use crate::raw::{At, Raw, UpstreamProtocolSpec, UpstreamSpec};
use crate::units;
use std::collections::BTreeSet;
use std::net::IpAddr;
use tidegate_domain::{IpNet, Millis, UpstreamProtocol, UpstreamSettings};

pub(super) fn settings(spec: &UpstreamSpec, src: &Src, sink: &mut Sink) -> UpstreamSettings {
    let protocol = spec.protocol.map(|protocol| match protocol {
        UpstreamProtocolSpec::Http1 => UpstreamProtocol::Http1,
        UpstreamProtocolSpec::Http2 => UpstreamProtocol::Http2,
    });
    let idle_timeout = spec.idle_timeout.as_ref().map(|text| {
        let key = "spec.upstream.idleTimeout";
        if units::duration(&text.value.0) == Ok(Millis(0)) {
            let hint = "write a duration just below the endpoints' keep-alive time, such as `4s`";
            sink.error(src, text.line, key, "the idle timeout must not be 0", hint);
        }
        unit(text, units::duration, src, key, sink)
    });
    UpstreamSettings { protocol, idle_timeout }
}

/// Parses a region's ranges and sorts them.
pub(super) fn address_ranges(texts: &[At<String>], src: &Src, sink: &mut Sink) -> Vec<IpNet> {
    let mut ranges = BTreeSet::new();
    for (i, text) in texts.iter().enumerate() {
        let key = format!("spec.addressRanges[{i}]");
        match parse_range(&text.value) {
            Some(range) if range == range.trunc() => drop(ranges.insert(range)),
            Some(range) => {
                let what = format!("`{range}` has address bits set beyond its prefix");
                sink.error(src, text.line, &key, what, &format!("write `{}`", range.trunc()));
            }
            None => {
                let what = format!("`{}` is not an address range", text.value);
                sink.error(src, text.line, &key, what, "write it in CIDR notation, such as `10.1.0.0/16`");
            }
        }
    }
    ranges.into_iter().collect()
}

/// A single address counts as a range.
fn parse_range(text: &str) -> Option<IpNet> {
    text.parse().ok().or_else(|| text.parse::<IpAddr>().ok().map(IpNet::from))
}

/// Checks that no range belongs to two countries, and that listed addresses are in the right ranges.
pub(super) fn check_address_ranges(raw: &Raw, built: &PartialFleet, sink: &mut Sink) {
    let fleet = &built.fleet;
    for (i, (region, doc)) in fleet.regions.iter().zip(&raw.regions).enumerate() {
        for (n, text) in doc.spec.address_ranges.iter().enumerate() {
            let Some(range) = parse_range(&text.value) else { continue };
            let overlaps = |other: &IpNet| other.contains(&range) || range.contains(other);
            let mut abroad = fleet.regions[..i].iter().filter(|other| other.jurisdiction != region.jurisdiction);
            if let Some(other) = abroad.find(|other| other.address_ranges.iter().any(overlaps)) {
                let what = format!("`{range}` overlaps a range of {} ({})", other.name, other.jurisdiction);
                let hint = "narrow the ranges, so that each address belongs to one country";
                sink.error(&doc.src, text.line, &format!("spec.addressRanges[{n}]"), what, hint);
            }
        }
    }
    for (endpoint, position) in fleet.endpoints.iter().zip(&built.endpoint_at) {
        let literal = endpoint.host.parse().ok();
        if let Some(why) = literal.and_then(|address| fleet.range_violation(endpoint.region, address)) {
            let (key, what) = (format!("{}.host", position.key), format!("{} {why}", endpoint.host));
            let hint = "correct the endpoint's host or region, or the region's `addressRanges`";
            sink.error(&position.src, position.line_of(".host"), &key, what, hint);
        }
    }
}
