//! Turns a provider's API status URL into a probe target.

use super::PartialFleet;
use super::text::{host_port, is_host, unit};
use crate::diagnostic::{Sink, Src};
use crate::raw::{ApiStatusSpec, At, DurationText, Raw};
use crate::units;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use tidegate_domain::{CheckKind, CheckOptions, HealthCheck, Millis, ProviderApi, ProviderIx};

/// Provider APIs are probed infrequently: they belong to a third party, and the reaction is not urgent.
const INTERVAL: Millis = Millis(5_000);
const TIMEOUT: Millis = Millis(3_000);
const DEFAULT_THRESHOLD: u8 = 3;
const URL: &str = "spec.apiStatus.url";

pub(super) fn lower(
    provider: ProviderIx,
    spec: &At<ApiStatusSpec>,
    src: &Src,
    built: &mut PartialFleet,
    sink: &mut Sink,
) {
    let ApiStatusSpec { url, interval, timeout, unhealthy_after, healthy_after } = &spec.value;
    let bounds = HealthCheck::INTERVAL_MIN.max(Millis(1_000))..=HealthCheck::INTERVAL_MAX;
    let interval = time(interval.as_ref(), "spec.apiStatus.interval", INTERVAL, &bounds, src, sink);
    let bounds = HealthCheck::TIMEOUT_MIN..=HealthCheck::TIMEOUT_MAX;
    let timeout = time(timeout.as_ref(), "spec.apiStatus.timeout", TIMEOUT, &bounds, src, sink);
    let mut count = |stated: &Option<At<u8>>, key: &str| {
        if let Some(zero) = stated.as_ref().filter(|c| c.value == 0) {
            let key = format!("spec.apiStatus.{key}");
            sink.error(src, zero.line, &key, "the count must not be 0", "write 1 or more");
        }
        stated.as_ref().map_or(DEFAULT_THRESHOLD, |c| c.value)
    };
    let unhealthy_after = count(unhealthy_after, "unhealthyAfter");
    let healthy_after = count(healthy_after, "healthyAfter");
    let Some((host, port, kind)) = parse_url(url, src, sink) else { return };
    let check = HealthCheck {
        kind,
        interval,
        timeout,
        unhealthy_after,
        healthy_after,
        user_path: None,
        options: CheckOptions::default(),
    };
    built.fleet.apis.push(ProviderApi { provider, host, port, check });
}

/// Parses an optional duration and checks its bounds.
pub(super) fn time(
    stated: Option<&At<DurationText>>,
    key: &str,
    default: Millis,
    bounds: &RangeInclusive<Millis>,
    src: &Src,
    sink: &mut Sink,
) -> Millis {
    let Some(text) = stated else { return default };
    let time = unit(text, units::duration, src, key, sink);
    if units::duration(&text.value.0).is_ok() && !bounds.contains(&time) {
        let hint = format!("write {} to {}", bounds.start(), bounds.end());
        sink.error(src, text.line, key, format!("{time} is out of range"), &hint);
    }
    time
}

/// Splits `https://host:port/path` into its parts.
fn parse_url(url: &At<String>, src: &Src, sink: &mut Sink) -> Option<(String, u16, CheckKind)> {
    let mut reject = |what: String, hint: &str| {
        sink.error(src, url.line, URL, what, hint);
        None
    };
    let text = url.value.as_str();
    let (tls, rest) = if let Some(rest) = text.strip_prefix("https://") {
        (true, rest)
    } else if let Some(rest) = text.strip_prefix("http://") {
        (false, rest)
    } else {
        return reject(format!("`{text}` is not a URL"), "write `https://host/path`");
    };
    let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let path = if path.is_empty() { "/" } else { path };
    if authority.contains('@') {
        let hint = "use a path that needs no authentication";
        return reject("a probe URL must not contain credentials".to_owned(), hint);
    }
    if path.contains('#') || !HealthCheck::is_sendable(path) {
        let what = format!("`{path}` contains a character that is not allowed in an HTTP request line");
        return reject(what, "write it percent-encoded, without `#`");
    }
    let default = if tls { 443 } else { 80 };
    let (host, port) = match host_port(authority) {
        Some(pair) => pair,
        None if is_host(authority) => (authority, default),
        None => {
            let hint = "write a host name or IP address, optionally with `:PORT`";
            return reject(format!("`{authority}` is not a valid host"), hint);
        }
    };
    Some((host.to_owned(), port, CheckKind::Http { path: path.to_owned(), tls, host: None }))
}

/// Warns about APIs with too few vantages to ever be declared impaired.
pub(super) fn check_detectable(raw: &Raw, built: &PartialFleet, sink: &mut Sink) {
    let fleet = &built.fleet;
    for api in &fleet.apis {
        let provider_of = |v: &tidegate_domain::Vantage| fleet.provider_of(v.region);
        let other_providers: BTreeSet<ProviderIx> =
            fleet.vantages.iter().map(provider_of).filter(|p| *p != api.provider).collect();
        if other_providers.len() < 2
            && let Some(doc) = raw.providers.get(api.provider.at())
            && let Some(spec) = &doc.spec.api_status
        {
            let what = "fewer than two other providers have vantages, so an outage of this API is never detected";
            sink.warn(&doc.src, spec.line, "spec.apiStatus", what, "add a prober in another provider");
        }
    }
}
