//! Sidecars: their ports, identities and Envoy filters.
//!
//! If the service has a class that is not permitted everywhere, only filters that cannot reroute, mirror or call out
//! are accepted: `adaptive_concurrency`, `admission_control`, `bandwidth_limit`, `basic_auth`, `buffer`, `compressor`,
//! `csrf`, `decompressor`, `fault`, `grpc_stats`, `local_ratelimit` and `rbac`. Envoy ignores unknown fields in their
//! settings without `--reject-unknown-dynamic-fields`.

use super::listener::{ca_file, file, ip_address, key_pair};
use super::text::port;
use super::{PartialFleet, Table, name, names, selectors};
use crate::diagnostic::{Sink, Src};
use crate::raw::{At, Doc, FilterSpec, InboundSpec, OutboundSpec, Raw, SidecarSpec};
use crate::spelling::suggestion;
use serde_json::Value;
use std::collections::BTreeSet;
use tidegate_domain::{ClassMatch, EnvoyFilter, Fleet, Permitted, ServiceIx, Sidecar, SidecarInbound, SidecarOutbound};

const FILTER_TYPES: &str = "type.googleapis.com/envoy.extensions.filters.http.";

/// The filters that cannot reroute a request, copy it, or send any part of it to another host.
const LOCAL_FILTERS: [&str; 12] = [
    "adaptive_concurrency",
    "admission_control",
    "bandwidth_limit",
    "basic_auth",
    "buffer",
    "compressor",
    "csrf",
    "decompressor",
    "fault",
    "grpc_stats",
    "local_ratelimit",
    "rbac",
];

pub(super) fn lower(raw: &Raw, built: &mut PartialFleet, sink: &mut Sink) {
    let services = Table::new("Service", names(&raw.services), raw);
    built.fleet.sidecars = raw.sidecars.iter().map(|doc| sidecar(doc, &services, &built.fleet, sink)).collect();
}

fn sidecar(doc: &Doc<SidecarSpec>, services: &Table, fleet: &Fleet, sink: &mut Sink) -> Sidecar {
    let src = &doc.src;
    let spec = &doc.spec;
    if spec.outbound.is_empty() && spec.inbound.is_none() {
        sink.error(src, doc.name.line, "spec", "the sidecar has no port", "add `outbound` or `inbound`");
    }
    if let Some(inbound) = &spec.inbound
        && spec.identity.is_none()
    {
        sink.error(src, inbound.port.line, "spec.inbound", "mTLS needs a certificate", "set `spec.identity`");
    }
    let inbound_ports = spec.inbound.iter().flat_map(|inbound| [&inbound.port, &inbound.application_port]);
    let mut used = BTreeSet::new();
    for number in spec.outbound.iter().map(|outbound| &outbound.port).chain(inbound_ports) {
        if !used.insert(number.value) {
            sink.error(src, number.line, "spec", format!("port {} is used twice", number.value), "choose another port");
        }
    }
    let mut outbound_ports = Vec::new();
    for (i, spec) in spec.outbound.iter().enumerate() {
        let key = format!("spec.outbound[{i}]");
        let service = services.at(&spec.service, src, &format!("{key}.service"), sink);
        outbound_ports.extend(service.map(|service| outbound(spec, service.into(), fleet, src, &key, sink)));
    }
    let inbound_port = spec.inbound.as_ref().and_then(|spec| {
        let service = services.at(&spec.service, src, "spec.inbound.service", sink)?;
        Some(inbound(spec, service.into(), fleet, src, sink))
    });
    Sidecar {
        name: name(&doc.name, src, "name", sink),
        identity: spec.identity.as_ref().map(|pair| key_pair(pair, src, "spec.identity", sink)),
        outbound: outbound_ports,
        inbound: inbound_port,
        access_log: spec.access_log.as_ref().map(|path| file(path, src, "spec.accessLog", sink)),
    }
}

fn outbound(
    spec: &OutboundSpec,
    service: ServiceIx,
    fleet: &Fleet,
    src: &Src,
    key: &str,
    sink: &mut Sink,
) -> SidecarOutbound {
    let class = spec.class.as_ref().and_then(|wanted| {
        let found = fleet.class_of(service, &wanted.value);
        if found.is_none() {
            let classes = fleet.services[service.at()].classes.iter();
            let known: Vec<&str> = classes.map(|class| fleet.classes[class.at()].name.as_str()).collect();
            let what = format!("the service has no class `{}`", wanted.value);
            sink.error(src, wanted.line, &format!("{key}.class"), what, &suggestion(&wanted.value, &known));
        }
        found
    });
    let mut selectors = fleet.services[service.at()].classes.iter().map(|class| &fleet.classes[class.at()].matched_by);
    if spec.class.is_none() && selectors.any(|selector| matches!(selector, ClassMatch::ClientCertificate(_))) {
        let what =
            "the service selects classes by client certificate, but the application presents none to its sidecar";
        sink.error(
            src,
            spec.service.line,
            &format!("{key}.class"),
            what,
            "name the class of the application's requests",
        );
    }
    let filters = filters(&spec.filters, service, fleet, src, key, sink);
    SidecarOutbound { service, port: port(&spec.port, src, &format!("{key}.port"), sink), class, filters }
}

fn inbound(spec: &InboundSpec, service: ServiceIx, fleet: &Fleet, src: &Src, sink: &mut Sink) -> SidecarInbound {
    let key = |name: &str| format!("spec.inbound.{name}");
    let allowed = &spec.allowed_identities;
    let invalid =
        allowed.value.iter().find(|id| !id.value.starts_with("spiffe://") || !selectors::is_uri_pattern(&id.value));
    if allowed.value.is_empty() || invalid.is_some() {
        let what = invalid.map_or("nobody could connect".to_owned(), |id| format!("`{}` is not a SPIFFE ID", id.value));
        let hint = "list IDs such as `spiffe://example.org/checkout` or `spiffe://example.org/edge/*`";
        sink.error(src, invalid.map_or(allowed.line, |id| id.line), &key("allowedIdentities"), what, hint);
    }
    if fleet.services[service.at()].upstream.tls.as_ref().is_none_or(|tls| tls.client_certificate.is_none()) {
        let what =
            format!("probers have no client certificate for service `{}`, so they cannot connect", spec.service.value);
        sink.warn(src, spec.service.line, &key("service"), what, "set the service's `upstream.tls.clientCertificate`");
    }
    let address = spec.address.as_ref().map(|address| ip_address(address, src, &key("address"), sink));
    SidecarInbound {
        service,
        address: address.unwrap_or_else(|| "0.0.0.0".to_owned()),
        port: port(&spec.port, src, &key("port"), sink),
        application_port: port(&spec.application_port, src, &key("applicationPort"), sink),
        ca_file: ca_file(&spec.ca_file, src, &key("caFile"), sink),
        allowed_identities: allowed.value.iter().map(|id| id.value.clone()).collect(),
        filters: filters(&spec.filters, service, fleet, src, "spec.inbound", sink),
    }
}

fn filters(
    specs: &[FilterSpec],
    service: ServiceIx,
    fleet: &Fleet,
    src: &Src,
    key: &str,
    sink: &mut Sink,
) -> Vec<EnvoyFilter> {
    let service = &fleet.services[service.at()];
    // A route may pass requests on to another service, whose classes can be stricter.
    let backend_names = service.routes.iter().flat_map(|route| route.options.backend_names());
    let backends = backend_names.filter_map(|name| fleet.service(name));
    let mut classes = service.classes.iter().chain(backends.flat_map(|backend| &fleet.services[backend.at()].classes));
    let restricted_class = classes.find(|class| fleet.classes[class.at()].permitted != Permitted::Anywhere);
    let filter = |(i, FilterSpec { name, typed_config }): (usize, &FilterSpec)| {
        let At { value: config, line } = typed_config;
        let key = format!("{key}.filters[{i}]");
        let mut config = config.clone();
        let type_url = config.remove("@type").and_then(|url| url.as_str().map(str::to_owned)).unwrap_or_default();
        // Envoy reads the type after the last slash.
        let kind = type_url
            .strip_prefix(FILTER_TYPES)
            .filter(|rest| !rest.contains('/'))
            .and_then(|rest| rest.split('.').next());
        if service.listener.settings.tcp {
            sink.error(src, *line, &key, "a TCP service has no HTTP filters", "remove the filter");
        } else if kind.is_none_or(|kind| kind == "router") || name.value.is_empty() {
            let hint = format!("name it, and set `typedConfig.@type` to `{FILTER_TYPES}...`; Tidegate adds the router");
            sink.error(src, *line, &key, "this is not an Envoy HTTP filter that can be added", &hint);
        } else if let Some(class) = restricted_class
            && kind.is_some_and(|kind| !LOCAL_FILTERS.contains(&kind))
        {
            let kind = kind.unwrap_or_default();
            let class = fleet.class_name(*class);
            let what =
                format!("`{kind}` is unknown or can reroute, mirror or call out, and class {class} is restricted");
            sink.error(src, *line, &key, what, &format!("use one of {}", LOCAL_FILTERS.join(", ")));
        }
        let mut config = Value::Object(config);
        config.sort_all_objects();
        EnvoyFilter { name: name.value.clone(), type_url, config: config.to_string() }
    };
    specs.iter().enumerate().map(filter).collect()
}
