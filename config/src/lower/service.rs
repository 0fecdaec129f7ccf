//! Services: listener, domains, routes, health check, classes, endpoints.

use super::text::{country, covers, is_domain, is_host, unit};
use super::{PartialFleet, SourcePosition, Tables, name, upstream, user_path};
use crate::diagnostic::{Sink, Src};
use crate::parse::suggestion;
use crate::raw::{
    At, ClassSpec, Doc, DurationText, EndpointSpec, GrpcSpec, HealthCheckSpec, HttpSpec, MatchSpec, Raw, RouteSpec,
    ServiceSpec,
};
use crate::units;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::{
    Bps, CheckKind, Class, ClassIx, ClassMatch, Demand, Endpoint, GroupIx, HealthCheck, Listener, Millis, Permitted,
    PicoDollars, RegionIx, Route, Service, ServiceIx,
};

/// Maximum retries per request. The retry budget limits retries overall; this limits one client's wait.
const RETRIES_MAX: u8 = 8;

/// Headers that Envoy removes or rewrites before it routes a request, besides `x-envoy-*`.
const PROXY_HEADERS: [&str; 11] = [
    "connection",
    "expect",
    "http2-settings",
    "keep-alive",
    "proxy-connection",
    "te",
    "transfer-encoding",
    "upgrade",
    "x-forwarded-client-cert",
    "x-forwarded-for",
    "x-forwarded-proto",
];

pub(super) fn lower(raw: &Raw, tables: &Tables, built: &mut PartialFleet, sink: &mut Sink) {
    for (i, doc) in raw.services.iter().enumerate() {
        let at = ServiceIx::from(i);
        let (src, spec) = (&doc.src, &doc.spec);
        let listener = listener(doc, built, sink);
        domains(&spec.domains, src, sink);
        let routes = routes(&spec.routes, src, sink);
        let check = check(&spec.health_check, src, sink);
        let classes = classes(doc, at, tables, built, sink);
        let unmatched = unmatched(spec, &classes, src, built, sink);
        let placed = |name: &str| name.split_once('/').is_some_and(|(service, _)| service == doc.name.value);
        match spec.endpoints.as_ref().filter(|listed| !listed.value.is_empty()) {
            Some(listed) => endpoints(doc, listed, at, tables, built, sink),
            None if raw.may_be_missing("Placement") || raw.placements.iter().any(|p| placed(&p.name.value)) => {}
            None => {
                let line = spec.endpoints.as_ref().map_or(doc.name.line, |listed| listed.line);
                let fix = "add endpoints, or a Placement for each class";
                sink.error(src, line, "spec.endpoints", "the service has no endpoints", fix);
            }
        }
        built.fleet.services.push(Service {
            name: name(&doc.name, src, "name", sink),
            listener,
            domains: spec.domains.value.iter().map(|d| d.value.clone()).collect(),
            routes,
            classes,
            unmatched,
            upstream: spec.upstream.as_ref().map(|spec| upstream::settings(spec, src, sink)).unwrap_or_default(),
            check,
        });
    }
}

fn listener(doc: &Doc<ServiceSpec>, built: &mut PartialFleet, sink: &mut Sink) -> Listener {
    let (src, spec) = (&doc.src, &doc.spec.listener);
    if spec.address.value.parse::<std::net::IpAddr>().is_err() {
        let what = format!("`{}` is not an IP address", spec.address.value);
        let hint = "write an IP address, or `0.0.0.0` for all interfaces";
        sink.error(src, spec.address.line, "spec.listener.address", what, hint);
    }
    port(&spec.port, src, "spec.listener.port", sink);
    let key = "spec.listener".to_owned();
    let subs = [(".name", spec.name.line), (".address", spec.address.line), (".port", spec.port.line)];
    let subs = subs.map(|(key, line)| (key.to_owned(), line)).to_vec();
    built.listener_at.push(SourcePosition { src: src.clone(), line: spec.name.line, key, subs });
    let name = name(&spec.name, src, "spec.listener.name", sink);
    Listener { name, address: spec.address.value.clone(), port: spec.port.value }
}

fn port(port: &At<u16>, src: &Src, key: &str, sink: &mut Sink) {
    if port.value == 0 {
        sink.error(src, port.line, key, "0 is not a valid port", "write a port from 1 to 65535");
    }
}

fn domains(domains: &At<Vec<At<String>>>, src: &Src, sink: &mut Sink) {
    if domains.value.is_empty() {
        let hint = "list at least one host, or `*` for all";
        sink.error(src, domains.line, "spec.domains", "a service without a domain gets no requests", hint);
    }
    let mut seen = BTreeSet::new();
    for (i, domain) in domains.value.iter().enumerate() {
        let key = format!("spec.domains[{i}]");
        if !is_domain(&domain.value) {
            let what = format!("`{}` is not a valid domain", domain.value);
            sink.error(src, domain.line, &key, what, "write a lower-case host name, `*.NAME` or `*`");
        } else if !seen.insert(&domain.value) {
            sink.error(src, domain.line, &key, format!("`{}` is listed twice", domain.value), "remove one of them");
        }
    }
}

fn routes(specs: &At<Vec<RouteSpec>>, src: &Src, sink: &mut Sink) -> Vec<Route> {
    if specs.value.is_empty() {
        sink.error(src, specs.line, "spec.routes", "a service needs a route", "add one with `prefix: /`");
    }
    let mut routes: Vec<Route> = Vec::new();
    for (i, spec) in specs.value.iter().enumerate() {
        let key = |k: &str| format!("spec.routes[{i}].{k}");
        let (prefix, line) = (&spec.prefix.value, spec.prefix.line);
        if !prefix.starts_with('/') || prefix.contains(|c: char| c.is_whitespace() || c.is_control()) {
            let what = format!("`{prefix}` is not a valid path prefix");
            sink.error(src, line, &key("prefix"), what, "start with `/` and use no whitespace");
        } else if let Some(before) = routes.iter().find(|r| prefix.starts_with(&r.prefix)) {
            let what = format!("unreachable: the earlier prefix `{}` matches all such requests", before.prefix);
            sink.error(src, line, &key("prefix"), what, "put the more specific prefix first");
        }
        let timeout = unit(&spec.timeout, units::duration_or_none, src, &key("timeout"), sink);
        let per_try = unit(&spec.per_try_timeout, units::duration_or_none, src, &key("perTryTimeout"), sink);
        if timeout.0 > 0 && per_try > timeout {
            let what = format!("the per-try timeout ({per_try}) exceeds the request timeout ({timeout})");
            sink.error(src, spec.per_try_timeout.line, &key("perTryTimeout"), what, "lower it to `timeout` or less");
        }
        if spec.retries.value > RETRIES_MAX {
            let hint = format!("write at most {RETRIES_MAX}");
            sink.error(src, spec.retries.line, &key("retries"), "this many retries can cause a retry storm", &hint);
        }
        let prefix = prefix.clone();
        routes.push(Route { prefix, timeout, per_try_timeout: per_try, retries: spec.retries.value });
    }
    routes
}

/// Enforces the probers' timing limits. If one check breaks them, probers reject their whole target list.
fn check_probe_timing(spec: &HealthCheckSpec, interval: Millis, timeout: Millis, src: &Src, sink: &mut Sink) {
    let (interval_text, line) = (&spec.interval, spec.timeout.line);
    let parse = |text: &At<DurationText>| units::duration(&text.value.0);
    if parse(interval_text).is_ok_and(|t| t < HealthCheck::INTERVAL_MIN) {
        let hint = format!("write {} or more", HealthCheck::INTERVAL_MIN);
        let what = format!("an interval of {interval} would flood the endpoint with probes");
        sink.error(src, interval_text.line, "spec.healthCheck.interval", what, &hint);
    } else if interval > HealthCheck::INTERVAL_MAX {
        let hint = format!("write {} or less", HealthCheck::INTERVAL_MAX);
        let what = format!("an interval of {interval} is too long to detect an outage");
        sink.error(src, interval_text.line, "spec.healthCheck.interval", what, &hint);
    }
    let key = "spec.healthCheck.timeout";
    if parse(&spec.timeout) == Ok(Millis(0)) {
        sink.error(src, line, key, "a timeout of 0 fails every probe", "write a duration above 0");
    } else if parse(&spec.timeout).is_ok_and(|t| t < HealthCheck::TIMEOUT_MIN) {
        let hint = format!("write {} or more", HealthCheck::TIMEOUT_MIN);
        sink.error(src, line, key, format!("{timeout} is too short for any network"), &hint);
    } else if timeout > HealthCheck::TIMEOUT_MAX {
        let hint = format!("write {} or less", HealthCheck::TIMEOUT_MAX);
        sink.error(src, line, key, format!("a timeout of {timeout} is too long to detect an outage"), &hint);
    } else if timeout.0 > interval.0.saturating_mul(2) && interval >= HealthCheck::INTERVAL_MIN {
        let what = format!("{timeout} is more than twice the interval of {interval}: probes would pile up");
        sink.error(src, line, key, what, "lower the timeout or raise the interval");
    }
}

fn http(spec: &HttpSpec, src: &Src, sink: &mut Sink) -> CheckKind {
    path(&spec.path, "spec.healthCheck.http.path", src, sink);
    let host = host(spec.host.as_ref(), "spec.healthCheck.http.host", src, sink);
    CheckKind::Http { path: spec.path.value.clone(), tls: spec.tls, host }
}

pub(super) fn path(path: &At<String>, key: &str, src: &Src, sink: &mut Sink) {
    if !path.value.starts_with('/') {
        sink.error(src, path.line, key, format!("`{}` is not a valid path", path.value), "start with `/`");
    } else if !HealthCheck::is_sendable(&path.value) {
        let text = &path.value;
        let what =
            format!("`{text}` contains a space or another character that is not allowed in an HTTP request line");
        sink.error(src, path.line, key, what, "write it percent-encoded, such as `%20`");
    }
}

fn grpc(spec: &GrpcSpec, src: &Src, sink: &mut Sink) -> CheckKind {
    if let Some(service) = spec.service.as_ref().filter(|s| !HealthCheck::is_sendable(&s.value)) {
        let what = format!("`{}` is not a valid gRPC service name", service.value);
        let hint = "write its full name, such as `payroll.v1.Payroll`";
        sink.error(src, service.line, "spec.healthCheck.grpc.service", what, hint);
    }
    let host = host(spec.host.as_ref(), "spec.healthCheck.grpc.host", src, sink);
    let service = spec.service.as_ref().map_or_else(String::new, |s| s.value.clone());
    CheckKind::Grpc { service, tls: spec.tls, host }
}

pub(super) fn host(stated: Option<&At<String>>, key: &str, src: &Src, sink: &mut Sink) -> Option<String> {
    if let Some(host) = stated.filter(|h| !is_host(&h.value)) {
        let what = format!("`{}` is not a valid host", host.value);
        sink.error(src, host.line, key, what, "write a host name or an IP address");
    }
    stated.map(|host| host.value.clone())
}

fn check(spec: &HealthCheckSpec, src: &Src, sink: &mut Sink) -> HealthCheck {
    let key = |k: &str| format!("spec.healthCheck.{k}");
    let interval = unit(&spec.interval, units::duration, src, &key("interval"), sink);
    let timeout = unit(&spec.timeout, units::duration, src, &key("timeout"), sink);
    check_probe_timing(spec, interval, timeout, src, sink);
    for (count, k) in [(&spec.unhealthy_after, "unhealthyAfter"), (&spec.healthy_after, "healthyAfter")] {
        if count.value == 0 {
            sink.error(src, count.line, &key(k), "the count must not be 0", "write 1 or more");
        }
    }
    let kind = match (&spec.tcp, &spec.http, &spec.grpc) {
        (Some(_), None, None) => CheckKind::Tcp,
        (None, Some(spec), None) => http(&spec.value, src, sink),
        (None, None, Some(spec)) => grpc(&spec.value, src, sink),
        (None, None, None) => {
            let what = "none of `tcp`, `http` or `grpc` is set";
            let hint = "add `tcp: {}`, `http:` with a path or `grpc: {}`";
            sink.error(src, spec.interval.line, "spec.healthCheck", what, hint);
            CheckKind::Tcp
        }
        (tcp, http, grpc) => {
            let tcp = tcp.as_ref().map(|tcp| (tcp.line, "tcp"));
            let http = http.as_ref().map(|http| (http.line, "http"));
            let grpc = grpc.as_ref().map(|grpc| (grpc.line, "grpc"));
            let stated: Vec<(usize, &str)> = [tcp, http, grpc].into_iter().flatten().collect();
            let quoted: Vec<String> = stated.iter().map(|(_, kind)| format!("`{kind}`")).collect();
            let what = format!("{} are set together", quoted.join(" and "));
            let (line, kind) = stated.last().copied().unwrap_or((spec.interval.line, "tcp"));
            sink.error(src, line, &key(kind), what, "keep one of them");
            CheckKind::Tcp
        }
    };
    let (unhealthy_after, healthy_after) = (spec.unhealthy_after.value, spec.healthy_after.value);
    let user_path = spec.user_path.as_ref().map(|user| user_path::lower(&user.value, &kind, src, sink));
    HealthCheck { kind, interval, timeout, unhealthy_after, healthy_after, user_path }
}

fn classes(
    doc: &Doc<ServiceSpec>,
    service: ServiceIx,
    tables: &Tables,
    built: &mut PartialFleet,
    sink: &mut Sink,
) -> Vec<ClassIx> {
    let (src, specs) = (&doc.src, &doc.spec.classes);
    if specs.value.is_empty() {
        let hint = "add one, with `permitted: [anywhere]` if it has no residency requirement";
        sink.error(src, specs.line, "spec.classes", "a service needs a residency class", hint);
    }
    let mut found = Vec::new();
    let mut names = BTreeSet::new();
    for (i, spec) in specs.value.iter().enumerate() {
        let key = format!("spec.classes[{i}]");
        if !names.insert(&spec.name.value) {
            let what = format!("class `{}` is declared twice", spec.name.value);
            sink.error(src, spec.name.line, &format!("{key}.name"), what, "rename one of them");
        }
        let class = class(spec, doc, service, &key, tables, built, sink);
        found.push(ClassIx::from(built.fleet.classes.len()));
        let subs = class_lines(spec);
        built.class_at.push(SourcePosition { src: src.clone(), line: spec.name.line, key, subs });
        built.fleet.classes.push(class);
    }
    found
}

/// Lines of the keys that later checks may report.
fn class_lines(spec: &ClassSpec) -> Vec<(String, usize)> {
    let mut lines = vec![(".permitted".to_owned(), spec.permitted.line), (".match".to_owned(), spec.matched_by.line)];
    lines.extend(spec.matched_by.value.host.as_ref().map(|h| (".match.host".to_owned(), h.line)));
    lines.extend(spec.provider_share_max.as_ref().map(|s| (".providerShareMax".to_owned(), s.line)));
    lines.extend(spec.demand.iter().map(|(group, load)| (format!(".demand.{group}"), load.line)));
    lines
}

fn class(
    spec: &ClassSpec,
    doc: &Doc<ServiceSpec>,
    service: ServiceIx,
    key: &str,
    tables: &Tables,
    built: &mut PartialFleet,
    sink: &mut Sink,
) -> Class {
    let src = &doc.src;
    let permitted = permitted(&spec.permitted, src, &format!("{key}.permitted"), built, sink);
    let matched_by = matched_by(&spec.matched_by, doc, key, sink);
    let client_can_set = match (&spec.client_can_set, &spec.matched_by.value.header) {
        (Some(stated), _) => stated.value,
        (None, Some(header)) => {
            let hint = "set `clientCanSet`; use false only if something in front of the edge sets or strips the header";
            let what = "required for a class selected by a header";
            sink.error(src, header.name.line, &format!("{key}.clientCanSet"), what, hint);
            true
        }
        // A client can always choose the host.
        (None, None) => true,
    };
    let mut demand = Vec::new();
    for (group, load) in &spec.demand {
        let key = format!("{key}.demand.{group}");
        let at = tables.groups.find(group, src, load.line, &key, sink);
        let load = unit(load, units::load, src, &key, sink);
        if let Some(at) = at {
            demand.push(Demand { group: GroupIx::from(at), load });
        }
    }
    demand.sort_by_key(|d| d.group);
    let share = spec.provider_share_max.as_ref();
    let share_key = format!("{key}.providerShareMax");
    if let Some(text) = share.filter(|t| units::share(&t.value.0) == Ok(Bps::ZERO)) {
        sink.error(src, text.line, &share_key, "with 0 % no provider could serve the class", "write a share above 0 %");
    }
    let (cost, cost_key) = (spec.migration_cost.as_ref(), format!("{key}.migrationCost"));
    Class {
        name: name(&spec.name, src, &format!("{key}.name"), sink),
        service,
        permitted,
        matched_by,
        client_can_set,
        priority: spec.priority.value,
        demand,
        provider_share_max: share.map_or(Bps::FULL, |t| unit(t, units::share, src, &share_key, sink)),
        migration_cost: cost.map_or(PicoDollars(0), |t| unit(t, units::money, src, &cost_key, sink)),
    }
}

fn permitted(list: &At<Vec<At<String>>>, src: &Src, key: &str, built: &mut PartialFleet, sink: &mut Sink) -> Permitted {
    if let Some(anywhere) = list.value.iter().find(|w| w.value == "anywhere") {
        if list.value.len() > 1 {
            let what = "`anywhere` cannot be combined with countries";
            sink.error(src, anywhere.line, key, what, "keep either the countries or `anywhere`");
        }
        return Permitted::Anywhere;
    }
    if list.value.is_empty() {
        let hint = "list countries, such as `[DE, NL]`, or write `[anywhere]`";
        sink.error(src, list.line, key, "an empty set permits no region", hint);
        built.incomplete = true;
    }
    let mut set = BTreeSet::new();
    for (i, text) in list.value.iter().enumerate() {
        let code = country(text, src, &format!("{key}[{i}]"), sink);
        built.incomplete |= code.is_none();
        set.extend(code);
    }
    Permitted::Only(set)
}

fn matched_by(spec: &At<MatchSpec>, doc: &Doc<ServiceSpec>, key: &str, sink: &mut Sink) -> ClassMatch {
    let (src, key) = (&doc.src, format!("{key}.match"));
    match (&spec.value.header, &spec.value.host) {
        (Some(header), None) => {
            if !HealthCheck::is_header(&header.name.value) {
                let what = format!("`{}` is not a valid header name", header.name.value);
                let hint = "write an HTTP token in lower case";
                sink.error(src, header.name.line, &format!("{key}.header.name"), what, hint);
            } else if header.name.value.starts_with("x-envoy-") || PROXY_HEADERS.contains(&header.name.value.as_str()) {
                let what =
                    format!("proxies remove or rewrite `{}`, so requests would lose their class", header.name.value);
                let hint = "choose a header of your own, such as `x-residency-class`";
                sink.error(src, header.name.line, &format!("{key}.header.name"), what, hint);
            }
            let At { value, line } = &header.value;
            if value.is_empty() || value.trim() != value || value.chars().any(char::is_control) {
                let what = "the value is empty, or has surrounding whitespace or control characters";
                sink.error(src, *line, &format!("{key}.header.value"), what, "write the exact value");
            }
            ClassMatch::Header { name: header.name.value.clone(), value: value.clone() }
        }
        (None, Some(host)) => {
            let covered = doc.spec.domains.value.iter().any(|d| covers(&d.value, &host.value));
            if !is_host(&host.value) {
                let what = format!("`{}` is not a single host", host.value);
                sink.error(src, host.line, &format!("{key}.host"), what, "write one host name, without `*`");
            } else if !covered {
                let what = format!("unreachable: `{}` is outside the service's domains", host.value);
                sink.error(src, host.line, &format!("{key}.host"), what, "add it to `spec.domains` or correct it");
            }
            ClassMatch::Host(host.value.clone())
        }
        (header, _) => {
            let what = if header.is_some() { "both `header` and `host` are set" } else { "the match is empty" };
            sink.error(src, spec.line, &key, what, "set exactly one of `header` and `host`");
            ClassMatch::Host(String::new())
        }
    }
}

fn unmatched(
    spec: &ServiceSpec,
    classes: &[ClassIx],
    src: &Src,
    built: &PartialFleet,
    sink: &mut Sink,
) -> Option<ClassIx> {
    let wanted = spec.unmatched.as_ref()?;
    let named = |c: &&ClassIx| built.fleet.classes[c.at()].name.as_str() == wanted.value;
    let found = classes.iter().find(named).copied();
    if found.is_none() {
        let known: Vec<&str> = spec.classes.value.iter().map(|c| c.name.value.as_str()).collect();
        let what = format!("the service has no class `{}`", wanted.value);
        sink.error(src, wanted.line, "spec.unmatched", what, &suggestion(&wanted.value, &known));
    }
    found
}

fn endpoints(
    doc: &Doc<ServiceSpec>,
    specs: &At<Vec<EndpointSpec>>,
    service: ServiceIx,
    tables: &Tables,
    built: &mut PartialFleet,
    sink: &mut Sink,
) {
    let src = &doc.src;
    let mut count = BTreeMap::<&str, usize>::new();
    let mut declared: Vec<(Endpoint, SourcePosition)> = Vec::new();
    for (i, spec) in specs.value.iter().enumerate() {
        let key = format!("spec.endpoints[{i}]");
        let region = tables.regions.at(&spec.region, src, &format!("{key}.region"), sink);
        built.incomplete |= region.is_none();
        if !is_host(&spec.host.value) {
            let what = format!("`{}` is not a valid host", spec.host.value);
            sink.error(src, spec.host.line, &format!("{key}.host"), what, "write an IP address or a host name");
        }
        port(&spec.port, src, &format!("{key}.port"), sink);
        let nth = count.entry(&spec.region.value).or_default();
        let text = spec.name.clone().unwrap_or_else(|| At {
            value: format!("{}-{}-{nth}", doc.name.value, spec.region.value.replace('/', "-")),
            line: spec.region.line,
        });
        *nth += 1;
        let name = name(&text, src, &format!("{key}.name"), sink);
        // An unknown region is already reported. Skip the endpoint so that later checks do not rely on it.
        let Some(region) = region.map(RegionIx::from) else { continue };
        let endpoint = Endpoint { name, service, region, host: spec.host.value.clone(), port: spec.port.value };
        let subs = [(".region", spec.region.line), (".host", spec.host.line), (".port", spec.port.line)];
        let mut subs = subs.map(|(key, line)| (key.to_owned(), line)).to_vec();
        subs.extend(spec.name.as_ref().map(|n| (".name".to_owned(), n.line)));
        declared.push((endpoint, SourcePosition { src: src.clone(), line: spec.region.line, key, subs }));
    }
    let targets = built.fleet.targets();
    if targets <= HealthCheck::TARGETS_MAX && targets + declared.len() > HealthCheck::TARGETS_MAX {
        let what = format!(
            "a prober supports at most {} targets, counting all services' endpoints and provider APIs",
            HealthCheck::TARGETS_MAX
        );
        let hint = "declare each load balancer as one endpoint instead of the hosts behind it";
        sink.error(src, specs.line, "spec.endpoints", what, hint);
    }
    // Sort by region and name, so that file order does not affect target indexes.
    declared.sort_by(|a, b| (a.0.region, &a.0.name, &a.0.host).cmp(&(b.0.region, &b.0.name, &b.0.host)));
    for (endpoint, position) in declared {
        built.fleet.endpoints.push(endpoint);
        built.endpoint_at.push(position);
    }
}
