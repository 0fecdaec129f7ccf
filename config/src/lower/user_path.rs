//! Validates a service's user-path probe, a realistic request sent in addition to the health check.

use super::PartialFleet;
use super::api::time;
use super::service::{host, path};
use crate::diagnostic::{Sink, Src};
use crate::raw::{HeaderSpec, Raw, UserPathSpec};
use std::collections::BTreeSet;
use tidegate_domain::{CheckKind, ClassMatch, HealthCheck, Millis, ServiceIx, UserPath};

/// Longer than for health checks, because the probe is more expensive and the reaction is not urgent.
const INTERVAL: Millis = Millis(2_000);
const TIMEOUT: Millis = Millis(1_000);
const KEY: &str = "spec.healthCheck.userPath";

/// `health` is the service's health check, which supplies the defaults.
pub(super) fn lower(spec: &UserPathSpec, health: &CheckKind, src: &Src, sink: &mut Sink) -> UserPath {
    let page = &spec.path;
    let (default_tls, default_host) = match health {
        CheckKind::Tcp => (false, None),
        CheckKind::Http { tls, host, .. } | CheckKind::Grpc { tls, host, .. } => (*tls, host.clone()),
    };
    let key = |k: &str| format!("{KEY}.{k}");
    path(page, &key("path"), src, sink);
    let bounds = HealthCheck::INTERVAL_MIN..=HealthCheck::INTERVAL_MAX;
    let interval = time(spec.interval.as_ref(), &key("interval"), INTERVAL, &bounds, src, sink);
    let bounds = HealthCheck::TIMEOUT_MIN..=HealthCheck::TIMEOUT_MAX;
    let timeout = time(spec.timeout.as_ref(), &key("timeout"), TIMEOUT, &bounds, src, sink);
    // Check only if both are in range, to avoid a follow-up error.
    let in_range = interval >= HealthCheck::INTERVAL_MIN && timeout <= HealthCheck::TIMEOUT_MAX;
    if in_range && timeout.0 > interval.0.saturating_mul(2) {
        let what = format!("{timeout} is more than twice the interval of {interval}: probes would pile up");
        let line = spec.timeout.as_ref().or(spec.interval.as_ref()).map_or(page.line, |t| t.line);
        sink.error(src, line, &key("timeout"), what, "lower the timeout or raise the interval");
    }
    UserPath {
        path: page.value.clone(),
        tls: spec.tls.unwrap_or(default_tls),
        host: host(spec.host.as_ref(), &key("host"), src, sink).or(default_host),
        header: spec.header.as_ref().map(|extra| header(extra, src, sink)),
        interval,
        timeout,
    }
}

fn header(HeaderSpec { name, value }: &HeaderSpec, src: &Src, sink: &mut Sink) -> (String, String) {
    if !UserPath::is_header_name(&name.value) {
        let what = format!("a probe cannot add the header `{}`", name.value);
        let hint = "write a lower-case header name; set the host with `host`";
        sink.error(src, name.line, &format!("{KEY}.header.name"), what, hint);
    }
    if !UserPath::is_header_value(&value.value) {
        let what = format!("`{}` is not a valid header value", value.value);
        let hint = "write 1 to 1024 visible ASCII characters, without leading or trailing spaces";
        sink.error(src, value.line, &format!("{KEY}.header.value"), what, hint);
    }
    (name.value.clone(), value.value.clone())
}

/// Warns if the probe selects a class that some endpoints may not serve. The probe goes to every
/// endpoint, and an endpoint that rejects it would stay degraded.
pub(super) fn check_class_residency(raw: &Raw, built: &PartialFleet, sink: &mut Sink) {
    let fleet = &built.fleet;
    for (i, (doc, service)) in raw.services.iter().zip(&fleet.services).enumerate() {
        let user_path = doc.spec.health_check.as_ref().and_then(|check| check.value.user_path.as_ref());
        let Some(spec) = user_path.and_then(|u| u.value.header.as_ref()) else {
            continue;
        };
        let name = spec.name.value.clone();
        let value = spec.value.value.clone();
        let selector = ClassMatch::Header { name, value };
        let Some(class) = service.classes.iter().find(|c| fleet.classes[c.at()].matched_by == selector) else {
            continue;
        };
        let forbidden = fleet.endpoints_of(ServiceIx::from(i)).filter(|e| !fleet.permits(*class, e.region));
        let regions: BTreeSet<String> = forbidden.map(|e| fleet.regions[e.region.at()].name.to_string()).collect();
        if let Some(first) = regions.first() {
            let class = fleet.class_name(*class);
            let what = format!(
                "it selects class {class}, which is not permitted in `{first}`: an endpoint that rejects it is marked degraded"
            );
            let hint = "select a class permitted wherever the service runs, or use a path that needs none";
            sink.warn(&doc.src, spec.value.line, &format!("{KEY}.header.value"), what, hint);
        }
    }
}
