//! A service's listener, and the TLS files that the configuration names.

use super::text::{port, positive_duration, unit};
use super::{PartialFleet, SourcePosition, limits, name, upstream};
use crate::diagnostic::{Sink, Src};
use crate::raw::{At, Doc, KeyPairSpec, ListenerProtocolSpec, ListenerSpec, ListenerTlsSpec, ServiceSpec};
use crate::units;
use tidegate_domain::{IpNet, KeyPairFiles, Listener, ListenerSettings, ListenerTls, TrustedHops};

const KEY: &str = "spec.listener";

pub(super) fn lower(doc: &Doc<ServiceSpec>, built: &mut PartialFleet, sink: &mut Sink) -> Listener {
    let src = &doc.src;
    let spec = &doc.spec.listener;
    let address = ip_address(&spec.address, src, "spec.listener.address", sink);
    let nested_lines = [(".name", spec.name.line), (".address", spec.address.line), (".port", spec.port.line)];
    let mut nested_lines = nested_lines.map(|(key, line)| (key.to_owned(), line)).to_vec();
    nested_lines.extend(spec.health_port.as_ref().map(|number| (".healthPort".to_owned(), number.line)));
    nested_lines.extend(spec.normalize_path.as_ref().map(|stated| (".normalizePath".to_owned(), stated.line)));
    built.listener_at.push(SourcePosition {
        src: src.clone(),
        line: spec.name.line,
        key: KEY.to_owned(),
        nested_lines,
    });
    let listener = Listener {
        port: port(&spec.port, src, "spec.listener.port", sink),
        name: name(&spec.name, src, "spec.listener.name", sink),
        address,
        settings: settings(spec, src, sink),
    };
    warn_about_conflicts(spec, &listener.settings, src, sink);
    listener
}

/// Warns about settings that are valid alone, but defeat each other.
fn warn_about_conflicts(spec: &ListenerSpec, settings: &ListenerSettings, src: &Src, sink: &mut Sink) {
    if let Some(lists) = &settings.addresses {
        let line = spec.name.line;
        let is_denied = |allowed: &IpNet| lists.deny.iter().any(|denied| denied.contains(allowed));
        if !lists.allow.is_empty() && lists.allow.iter().all(is_denied) {
            let what = "`deny` covers all of `allow`, so every client is refused";
            let hint = "remove the wider `deny` range; `allow` already refuses all other clients";
            sink.warn(src, line, "spec.listener.addresses", what, hint);
        }
        let mut hops = settings.trusted_hops.iter().flat_map(|hops| &hops.ranges);
        if hops.any(|range| range.prefix_len() == 0) {
            let what = "every client is a trusted hop, so it can pass `addresses` by sending X-Forwarded-For";
            sink.warn(src, line, "spec.listener.trustedHops", what, "list only your load balancers");
        }
    }
    if let (Some(log), Some(tls)) = (&spec.access_log, &settings.tls) {
        let in_pair = |pair: &KeyPairFiles| pair.certificate_file == log.value || pair.key_file == log.value;
        if tls.certificates.iter().any(in_pair) || tls.client_ca_file.as_ref() == Some(&log.value) {
            let what = "proxies would append the log to a file of `tls`";
            sink.warn(src, log.line, "spec.listener.accessLog", what, "give the log a file of its own");
        }
    }
}

pub(super) fn ip_address(text: &At<String>, src: &Src, key: &str, sink: &mut Sink) -> String {
    if text.value.parse::<std::net::IpAddr>().is_err() {
        let what = format!("`{}` is not an IP address", text.value);
        sink.error(src, text.line, key, what, "write an IP address, or `0.0.0.0` for all interfaces");
    }
    text.value.clone()
}

fn settings(spec: &ListenerSpec, src: &Src, sink: &mut Sink) -> ListenerSettings {
    let key = |name: &str| format!("{KEY}.{name}");
    if let Some(At { value, line }) = spec.protocol {
        if value == ListenerProtocolSpec::Https && spec.tls.is_none() {
            sink.error(src, line, &key("protocol"), "HTTPS needs a certificate", "add `tls.certificates`");
        } else if value == ListenerProtocolSpec::Http && spec.tls.is_some() {
            sink.error(src, line, &key("protocol"), "a listener with `tls` cannot speak plain HTTP", "write `HTTPS`");
        }
    }
    let balancers = spec.proxy_protocol.as_ref().map(|protocol| &protocol.from);
    if let Some(from) = balancers.filter(|from| from.value.is_empty()) {
        sink.error(src, from.line, &key("proxyProtocol.from"), "nobody could connect", "list the load balancers");
    }
    let max_header_kib = spec.max_header_size.as_ref().map(|text| {
        let is_supported = |bytes: u64| bytes.is_multiple_of(1024) && (1..=1024).contains(&(bytes / 1024));
        if units::size(&text.value.0).is_ok_and(|bytes| !is_supported(bytes)) {
            let what = format!("`{}` is not supported", text.value.0);
            sink.error(src, text.line, &key("maxHeaderSize"), what, "write a whole number of KB, from 1 KB to 1 MB");
        }
        (unit(text, units::size, src, &key("maxHeaderSize"), sink) / 1024) as u32
    });
    let hops = spec.trusted_hops.as_ref().map(|hops| upstream::address_ranges(hops, src, &key("trustedHops"), sink));
    let chained = spec.chained_hops.as_ref().filter(|chained| chained.value);
    if let Some(chained) = chained
        && hops.as_ref().is_none_or(Vec::is_empty)
    {
        sink.error(src, chained.line, &key("chainedHops"), "no hop is trusted", "list the gateways in `trustedHops`");
    }
    let balancers = balancers.map_or(&[][..], |from| &from.value);
    ListenerSettings {
        tcp: spec.protocol.as_ref().is_some_and(|protocol| protocol.value == ListenerProtocolSpec::Tcp),
        tls: spec.tls.as_ref().map(|spec| tls(spec, src, sink)),
        trusted_hops: hops.map(|ranges| TrustedHops { ranges, is_chained: chained.is_some() }),
        clients_set_class: spec.clients_set_class.as_ref().is_some_and(|stated| stated.value),
        keeps_paths: spec.normalize_path.as_ref().is_some_and(|stated| !stated.value),
        proxy_protocol_from: upstream::address_ranges(balancers, src, &key("proxyProtocol.from"), sink),
        access_log: spec.access_log.as_ref().map(|path| file(path, src, &key("accessLog"), sink)),
        max_header_kib,
        headers_timeout: positive_duration(spec.headers_timeout.as_ref(), src, &key("headersTimeout"), sink),
        idle_timeout: positive_duration(spec.idle_timeout.as_ref(), src, &key("idleTimeout"), sink),
        health_port: spec.health_port.as_ref().map(|number| port(number, src, &key("healthPort"), sink)),
        client_limits: spec.client_limits.as_ref().map(|spec| limits::for_clients(spec, src, sink)),
        addresses: spec.addresses.as_ref().and_then(|spec| limits::addresses(spec, src, sink)),
    }
}

fn tls(spec: &At<ListenerTlsSpec>, src: &Src, sink: &mut Sink) -> ListenerTls {
    let At { value: spec, line } = spec;
    let key = |name: &str| format!("{KEY}.tls.{name}");
    if spec.certificates.is_empty() {
        sink.error(
            src,
            *line,
            &key("certificates"),
            "TLS needs a certificate",
            "add a `certificateFile` and `keyFile`",
        );
    }
    let pairs = spec.certificates.iter().enumerate();
    let validation = spec.client_validation.as_ref();
    ListenerTls {
        certificates: pairs.map(|(i, pair)| key_pair(pair, src, &key(&format!("certificates[{i}]")), sink)).collect(),
        client_ca_file: validation.map(|client| ca_file(&client.ca_file, src, &key("clientValidation.caFile"), sink)),
        client_certificate_optional: validation.is_some_and(|client| client.optional),
        redirect_port: spec.redirect_port.as_ref().map(|number| port(number, src, &key("redirectPort"), sink)),
    }
}

pub(super) fn key_pair(spec: &KeyPairSpec, src: &Src, key: &str, sink: &mut Sink) -> KeyPairFiles {
    let certificate_file = file(&spec.certificate_file, src, &format!("{key}.certificateFile"), sink);
    let key_file = spec.key_file.as_ref().map(|path| file(path, src, &format!("{key}.keyFile"), sink));
    let key_file = key_file.unwrap_or_else(|| certificate_file.clone());
    sink.tls_file(src, spec.certificate_file.line, key, &certificate_file, Some(&key_file));
    KeyPairFiles { certificate_file, key_file }
}

pub(super) fn ca_file(path: &At<String>, src: &Src, key: &str, sink: &mut Sink) -> String {
    sink.tls_file(src, path.line, key, &path.value, None);
    file(path, src, key, sink)
}

/// A path on another host. The error does not repeat the value, which may be a pasted private key.
pub(super) fn file(path: &At<String>, src: &Src, key: &str, sink: &mut Sink) -> String {
    let text = &path.value;
    // `|` separates the paths in the name of an SDS secret.
    if !text.starts_with('/') || text.len() > 400 || text.contains(|c: char| c.is_control() || c == '|') {
        let hint = "write the file's absolute path on the hosts that use it, in at most 400 bytes and without `|`";
        sink.error(src, path.line, key, "the value is not an absolute path", hint);
    } else if text.ends_with('/') {
        sink.error(src, path.line, key, "the path names a directory", "add the file's name");
    }
    text.clone()
}

/// Whether two services describe their shared listener alike. Each may bring its own certificates.
pub(super) fn agree(first: &Listener, second: &Listener) -> bool {
    let shared = |listener: &Listener| {
        let mut listener = listener.clone();
        listener.settings.tls.iter_mut().for_each(|tls| tls.certificates.clear());
        listener
    };
    shared(first) == shared(second)
}
