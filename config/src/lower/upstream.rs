//! Connections to endpoints: a service's upstream settings, and the address ranges of regions.

use super::listener::{ca_file, key_pair};
use super::text::{is_host, positive_duration, unit};
use super::{PartialFleet, routes, selectors, service};
use crate::diagnostic::{Sink, Src};
use crate::raw::{AffinitySpec, At, Raw, UpstreamProtocolSpec, UpstreamSpec, UpstreamTlsSpec};
use crate::units;
use std::collections::BTreeSet;
use std::net::IpAddr;
use tidegate_domain::{Affinity, HealthCheck, IpNet, Millis, UpstreamProtocol, UpstreamSettings, UpstreamTls};

pub(super) fn settings(spec: &UpstreamSpec, src: &Src, sink: &mut Sink) -> UpstreamSettings {
    let key = |name: &str| format!("spec.upstream.{name}");
    let protocol = spec.protocol.map(|protocol| match protocol {
        UpstreamProtocolSpec::Http1 => UpstreamProtocol::Http1,
        UpstreamProtocolSpec::Http2 => UpstreamProtocol::Http2,
    });
    let idle_timeout = spec.idle_timeout.as_ref().map(|text| {
        if units::duration(&text.value.0) == Ok(Millis(0)) {
            let hint = "write a duration just below the endpoints' keep-alive time, such as `4s`";
            sink.error(src, text.line, &key("idleTimeout"), "the idle timeout must not be 0", hint);
        }
        unit(text, units::duration, src, &key("idleTimeout"), sink)
    });
    let mut limit = |count: Option<&At<u32>>, name: &str| {
        if let Some(zero) = count.filter(|count| count.value == 0) {
            sink.error(src, zero.line, &key(name), "a limit of 0 refuses every request", "write 1 or more");
        }
        count.map(|count| count.value)
    };
    let breaker = spec.circuit_breaker.as_ref();
    let ejection = spec.ejection.as_ref();
    UpstreamSettings {
        protocol,
        idle_timeout,
        max_requests: limit(breaker.and_then(|b| b.max_requests.as_ref()), "circuitBreaker.maxRequests"),
        max_streams: limit(breaker.and_then(|b| b.max_streams.as_ref()), "circuitBreaker.maxStreams"),
        tls: spec.tls.as_ref().map(|spec| tls(spec, src, sink)),
        affinity: spec.session_affinity.as_ref().map(|spec| affinity(spec, src, sink)),
        connect_timeout: positive_duration(spec.connect_timeout.as_ref(), src, &key("connectTimeout"), sink),
        eject_after: ejection.and_then(|ejection| ejection.consecutive_failures),
        ejects_for_any_5xx: ejection.is_some_and(|ejection| ejection.any5xx),
        ejection_time: positive_duration(
            ejection.and_then(|e| e.duration.as_ref()),
            src,
            &key("ejection.duration"),
            sink,
        ),
    }
}

fn tls(spec: &At<UpstreamTlsSpec>, src: &Src, sink: &mut Sink) -> UpstreamTls {
    let At { value: spec, line } = spec;
    let key = |name: &str| format!("spec.upstream.tls.{name}");
    let is_valid_name = |name: &str| is_host(name) || selectors::is_uri_pattern(name);
    for name in spec.subject_alt_names.iter().filter(|name| !is_valid_name(&name.value)) {
        let what = format!("`{}` is not a name in a certificate", name.value);
        sink.error(src, name.line, &key("subjectAltNames"), what, "write a DNS name, an IP address or a URI");
    }
    let tls = UpstreamTls {
        disabled: spec.enabled == Some(false),
        ca_file: spec.ca_file.as_ref().map(|path| ca_file(path, src, &key("caFile"), sink)),
        hostname: service::host(spec.hostname.as_ref(), &key("hostname"), src, sink)
            .map(|name| name.to_ascii_lowercase()),
        subject_alt_names: spec.subject_alt_names.iter().map(|name| name.value.clone()).collect(),
        client_certificate: spec
            .client_certificate
            .as_ref()
            .map(|pair| key_pair(pair, src, &key("clientCertificate"), sink)),
    };
    if tls.disabled && tls != (UpstreamTls { disabled: true, ..UpstreamTls::default() }) {
        sink.error(src, *line, &key("enabled"), "the other TLS keys would have no effect", "remove them, or `enabled`");
    }
    tls
}

fn affinity(spec: &At<AffinitySpec>, src: &Src, sink: &mut Sink) -> Affinity {
    let At { value: spec, line } = spec;
    let key = "spec.upstream.sessionAffinity";
    let lifetime = positive_duration(spec.absolute_timeout.as_ref(), src, &format!("{key}.absoluteTimeout"), sink);
    match (&spec.cookie, &spec.header) {
        (Some(cookie), None) if HealthCheck::is_header(&cookie.value.to_ascii_lowercase()) => {
            // `Max-Age` is in seconds.
            let lifetime = Millis(lifetime.unwrap_or_default().0.next_multiple_of(1_000));
            Affinity { name: cookie.value.clone(), cookie_lifetime: Some(lifetime) }
        }
        (None, Some(header)) if lifetime.is_none() => {
            Affinity { name: routes::header_name(header, src, &format!("{key}.header"), sink), cookie_lifetime: None }
        }
        _ => {
            let hint = "set either `header`, or `cookie` to a name without spaces or separators";
            sink.error(src, *line, key, "it does not name exactly one cookie or header", hint);
            Affinity::default()
        }
    }
}

/// Parses the list of ranges at `key` and sorts it.
pub(super) fn address_ranges(texts: &[At<String>], src: &Src, key: &str, sink: &mut Sink) -> Vec<IpNet> {
    let mut ranges = BTreeSet::new();
    for (i, text) in texts.iter().enumerate() {
        let key = format!("{key}[{i}]");
        match parse_range(&text.value) {
            Some(range) if range == range.trunc() => {
                ranges.insert(range);
            }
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

/// Checks that each service with TLS has a name to verify.
pub(super) fn check_tls_names(raw: &Raw, built: &PartialFleet, sink: &mut Sink) {
    for (doc, service) in raw.services.iter().zip(&built.fleet.services) {
        if service.classes.iter().filter_map(|class| built.fleet.upstream_tls(*class)).any(|tls| tls.names.is_empty()) {
            let what = "the endpoints use TLS, but there is no name to verify, so every request would fail";
            let hint = "set `hostname` or `subjectAltNames`";
            // Without `upstream.tls`, TLS is only implied. An error would reject such fleets, which are valid in
            // `tidegate/v1`, so they get a warning.
            match doc.spec.upstream.as_ref().and_then(|upstream| upstream.tls.as_ref()) {
                Some(stated) => sink.error(&doc.src, stated.line, "spec.upstream.tls", what, hint),
                None => sink.warn(&doc.src, doc.name.line, "spec.upstream.tls", what, hint),
            }
        }
    }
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
            let key = format!("{}.host", position.key);
            let what = format!("{} {why}", endpoint.host);
            let hint = "correct the endpoint's host or region, or the region's `addressRanges`";
            sink.error(&position.src, position.line_of(".host"), &key, what, hint);
        }
    }
}
