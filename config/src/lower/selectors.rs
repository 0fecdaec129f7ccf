//! What selects a request's class: a host, header, path, client certificate or token claim.

use super::check::{error, warn};
use super::text::{covers, is_host};
use super::{PartialFleet, tokens};
use crate::diagnostic::{Sink, Src};
use crate::hosts::accepts_class_header;
use crate::raw::{At, ClassSpec, Doc, HeaderSpec, MatchSpec, ServiceSpec};
use std::mem::discriminant;
use tidegate_domain::redirect::is_below;
use tidegate_domain::{ClassMatch, HealthCheck, Service};

/// Maximum combinations of selectors of different kinds in one service. Each combination needs its own routes.
const COMBINATIONS_MAX: usize = 1_000;

/// Whether Envoy removes or rewrites this header before it routes a request.
pub(super) fn is_proxy_header(name: &str) -> bool {
    const NAMES: &str = "connection expect http2-settings keep-alive proxy-connection te transfer-encoding upgrade \
        x-forwarded-client-cert x-forwarded-for x-forwarded-proto x-tidegate-client-names";
    name.starts_with("x-envoy-") || NAMES.split(' ').any(|known| known == name)
}

pub(super) fn lower(class: &ClassSpec, doc: &Doc<ServiceSpec>, key: &str, sink: &mut Sink) -> ClassMatch {
    let src = &doc.src;
    let key = format!("{key}.match");
    let Some(At { value: spec, line }) = &class.matched_by else {
        if doc.spec.declared_classes().len() > 1 {
            sink.error(src, class.name.line, &key, "missing", "add it; only a service's single class needs none");
        }
        return ClassMatch::All;
    };
    let MatchSpec { header, host, path_prefix, client_certificate, jwt_claim } = spec;
    let mut stated = Vec::new();
    stated.extend(header.iter().map(|spec| ("`header`", by_header(spec, src, &key, sink))));
    stated.extend(host.iter().map(|host| ("`host`", by_host(host, doc, &key, sink))));
    stated.extend(path_prefix.iter().map(|prefix| ("`pathPrefix`", by_path(prefix, src, &key, sink))));
    stated.extend(client_certificate.iter().map(|name| ("`clientCertificate`", by_certificate(name, doc, &key, sink))));
    stated.extend(jwt_claim.iter().map(|claim| ("`jwtClaim`", tokens::claim(claim, doc, &key, sink))));
    let what = match stated.as_slice() {
        [(_, only)] => return only.clone(),
        [] => "the match is empty".to_owned(),
        [(first, _), (second, _), ..] => format!("both {first} and {second} are set"),
    };
    sink.error(
        src,
        *line,
        &key,
        what,
        "set exactly one of `header`, `host`, `pathPrefix`, `clientCertificate` and `jwtClaim`",
    );
    // A placeholder. The error above rejects the configuration.
    ClassMatch::Host(String::new())
}

fn by_header(HeaderSpec { name, value }: &HeaderSpec, src: &Src, key: &str, sink: &mut Sink) -> ClassMatch {
    if !HealthCheck::is_header(&name.value) {
        let what = format!("`{}` is not a valid header name", name.value);
        sink.error(src, name.line, &format!("{key}.header.name"), what, "write an HTTP token in lower case");
    } else if is_proxy_header(&name.value) {
        let what = format!("proxies remove or rewrite `{}`, so requests would lose their class", name.value);
        let hint = "choose a header of your own, such as `x-residency-class`";
        sink.error(src, name.line, &format!("{key}.header.name"), what, hint);
    }
    let At { value, line } = value;
    if value.is_empty() || value.trim() != value || value.chars().any(char::is_control) {
        let what = "the value is empty, or has surrounding whitespace or control characters";
        sink.error(src, *line, &format!("{key}.header.value"), what, "write the exact value");
    }
    ClassMatch::Header { name: name.value.clone(), value: value.clone() }
}

fn by_host(host: &At<String>, doc: &Doc<ServiceSpec>, key: &str, sink: &mut Sink) -> ClassMatch {
    let covered = doc.spec.domains.as_ref().is_none_or(|all| all.value.iter().any(|d| covers(&d.value, &host.value)));
    if !is_host(&host.value) {
        let what = format!("`{}` is not a single host", host.value);
        sink.error(&doc.src, host.line, &format!("{key}.host"), what, "write one host name, without `*`");
    } else if !covered {
        let what = format!("unreachable: `{}` is outside the service's domains", host.value);
        sink.error(&doc.src, host.line, &format!("{key}.host"), what, "add it to `spec.domains` or correct it");
    }
    ClassMatch::Host(host.value.clone())
}

fn by_path(prefix: &At<String>, src: &Src, key: &str, sink: &mut Sink) -> ClassMatch {
    let path = prefix.value.strip_suffix('/').unwrap_or(&prefix.value).to_ascii_lowercase();
    let is_plain = |segment: &str| {
        !segment.trim_matches('.').is_empty()
            && segment.bytes().all(|b| b.is_ascii_alphanumeric() || b"-._~".contains(&b))
    };
    if !path.strip_prefix('/').is_some_and(|segments| segments.split('/').all(is_plain)) {
        let what = format!("`{}` cannot select a class", prefix.value);
        let hint =
            "write a path such as `/eu`, with only letters, digits and `-._~`; use `unmatched` for all other paths";
        sink.error(src, prefix.line, &format!("{key}.pathPrefix"), what, hint);
    }
    ClassMatch::PathPrefix(path)
}

fn by_certificate(name: &At<String>, doc: &Doc<ServiceSpec>, key: &str, sink: &mut Sink) -> ClassMatch {
    let text = &name.value;
    let key = format!("{key}.clientCertificate");
    let is_name = is_uri_pattern(text) || is_host(text.strip_prefix("*.").unwrap_or(text));
    let is_ip_address = text.parse::<std::net::IpAddr>().is_ok();
    if !is_name || is_ip_address {
        let hint = "write a DNS name, which may start with `*.`, or a URI, which may end with `/*`";
        sink.error(&doc.src, name.line, &key, format!("`{text}` is not a name in a certificate"), hint);
    } else if doc.spec.listener.tls.as_ref().is_none_or(|tls| tls.value.client_validation.is_none()) {
        let what = "the listener does not ask clients for a certificate";
        sink.error(&doc.src, name.line, &key, what, "set `spec.listener.tls.clientValidation`");
    }
    ClassMatch::ClientCertificate(text.to_ascii_lowercase())
}

/// Whether `text` is a URI such as a SPIFFE ID, or the start of one followed by `/*`.
pub(super) fn is_uri_pattern(text: &str) -> bool {
    let fixed = text.strip_suffix("/*").unwrap_or(text);
    let has_parts = fixed.split_once("://").is_some_and(|(scheme, rest)| !scheme.is_empty() && !rest.is_empty());
    has_parts && HealthCheck::is_sendable(fixed) && !fixed.contains([',', '*'])
}

/// Checks that selectors of one kind exclude each other. Between kinds, the stricter class wins.
pub(super) fn check(service: &Service, built: &PartialFleet, sink: &mut Sink) {
    let selector = |class: &tidegate_domain::ClassIx| &built.fleet.classes[class.at()].matched_by;
    let mut combinations = 1_usize;
    let mut kinds = Vec::new();
    for (i, class) in service.classes.iter().enumerate() {
        let position = &built.class_at[class.at()];
        let own = selector(class);
        let first_conflict =
            service.classes[..i].iter().find_map(|other| conflict(selector(other), own).map(|why| (other, why)));
        if let Some((other, why)) = first_conflict {
            let hint = "use one header or claim with different values, and names or paths that do not overlap";
            error(position, ".match", format!("class `{}` {why}", built.fleet.classes[other.at()].name), hint, sink);
        }
        let is_refused = !accepts_class_header(&service.listener.settings);
        if matches!(own, ClassMatch::Header { .. }) && is_refused && built.fleet.sidecars.is_empty() {
            let what = "the listener trusts no hop, so every request with this header gets HTTP 451".to_owned();
            warn(
                position,
                ".match",
                what,
                "list the gateway in `trustedHops`, set `clientsSetClass`, or select the class in another way",
                sink,
            );
        }
        if !kinds.contains(&discriminant(own)) {
            kinds.push(discriminant(own));
            let count =
                service.classes.iter().filter(|other| discriminant(selector(other)) == discriminant(own)).count();
            // A request matches one selector of this kind, or none of them.
            combinations = combinations.saturating_mul(count + 1);
            if kinds.len() > 1 && combinations > COMBINATIONS_MAX {
                let what = format!("the service has more than {COMBINATIONS_MAX} combinations of selectors");
                error(position, ".match", what, "use fewer kinds of match, or split the service", sink);
            }
        }
    }
}

fn conflict(first: &ClassMatch, second: &ClassMatch) -> Option<&'static str> {
    let includes = |pattern: &str, name: &str| match (pattern.strip_prefix('*'), pattern.strip_suffix('*')) {
        (Some(suffix), _) => name.ends_with(suffix),
        (_, prefix) => prefix.is_some_and(|prefix| name.starts_with(prefix)),
    };
    let overlap = match (first, second) {
        (ClassMatch::All, _) | (_, ClassMatch::All) => false,
        _ if first == second => return Some("has the same match: this class is unreachable"),
        // One header has one value, but a request can carry two with different names.
        (ClassMatch::Header { name: a, .. }, ClassMatch::Header { name: b, .. }) => a != b,
        // An array may hold the values of several classes, and the strictest of those wins.
        (ClassMatch::Claim { value: a, .. }, ClassMatch::Claim { value: b, .. }) => {
            !first.reads_same_claim(second) || a == b
        }
        (ClassMatch::ClientCertificate(a), ClassMatch::ClientCertificate(b)) => includes(a, b) || includes(b, a),
        (ClassMatch::PathPrefix(a), ClassMatch::PathPrefix(b)) => is_below(a, b) || is_below(b, a),
        _ => false,
    };
    overlap.then_some("can match the same request")
}
