//! Converts Service documents to the fleet's services, with their domains, health check, classes and endpoints.
//!
//! Each problem is reported to the `sink` with its line, and a default takes the value's place so that the remaining
//! checks still run. An [`At`] is a value with the line on which it was written.
//!
//! A health check's `interval` ranges from 50 ms to 10 min, and `timeout` from 10 ms to 1 min and at most twice the
//! interval. Probers add time for network distance themselves.

use super::text::{country, is_domain, is_host, port, unit};
use super::{
    PartialFleet, SourcePosition, Tables, check_options, limits, listener, name, routes, selectors, tokens, upstream,
    user_path,
};
use crate::diagnostic::{NO_LINE, Sink, Src};
use crate::raw::{
    At, ClassSpec, Doc, DurationText, EndpointSpec, GrpcSpec, HealthCheckSpec, HttpSpec, Raw, ServiceSpec, TcpSpec,
};
use crate::spelling::suggestion;
use crate::units;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::{
    AcceptedGap, Bps, CheckKind, Class, ClassIx, ClassMatch, Demand, Endpoint, GroupIx, HealthCheck, Millis, Permitted,
    PicoDollars, RegionIx, Route, Service, ServiceIx,
};

/// Health check defaults. They detect a dead endpoint in about a second.
const TIMING: ProbeTiming = ProbeTiming { interval: Millis(500), timeout: Millis(1_000) };
pub(super) const UNHEALTHY_AFTER: u8 = 2;
pub(super) const HEALTHY_AFTER: u8 = 3;

#[derive(Debug, Clone, Copy)]
pub(super) struct ProbeTiming {
    pub(super) interval: Millis,
    pub(super) timeout: Millis,
}

pub(super) fn lower(raw: &Raw, tables: &Tables, built: &mut PartialFleet, sink: &mut Sink) {
    // A service that failed to parse is not converted. Its lack of endpoints is still reported, so that the operator
    // learns of both errors in one run.
    for (src, name) in &raw.unparsed_services_without_endpoints {
        require_placement(raw, &name.value, src, name.line, sink);
    }
    for (i, doc) in raw.services.iter().enumerate() {
        let at = ServiceIx::from(i);
        let src = &doc.src;
        let spec = &doc.spec;
        let listener = listener::lower(doc, built, sink);
        let (domains, routes) = if listener.settings.tcp { tcp_routing(doc, sink) } else { http_routing(doc, sink) };
        let check = health_check(spec.health_check.as_ref(), src, sink);
        let classes = classes(doc, at, tables, built, sink);
        let unmatched = unmatched(spec, &classes, src, built, sink);
        match spec.endpoints.as_ref().filter(|listed| !listed.value.is_empty()) {
            Some(listed) => endpoints(doc, listed, at, tables, built, sink),
            None => {
                let line = spec.endpoints.as_ref().map_or(doc.name.line, |listed| listed.line);
                require_placement(raw, &doc.name.value, src, line, sink);
            }
        }
        built.fleet.services.push(Service {
            name: name(&doc.name, src, "name", sink),
            listener,
            domains,
            jwt: tokens::provider(doc, sink),
            routes,
            classes,
            unmatched,
            accepted_gaps: accepted_gaps(doc, tables, sink),
            upstream: spec.upstream.as_ref().map(|spec| upstream::settings(spec, src, sink)).unwrap_or_default(),
            check,
        });
    }
}

fn accepted_gaps(doc: &Doc<ServiceSpec>, tables: &Tables, sink: &mut Sink) -> Vec<AcceptedGap> {
    const REASON_MAX: usize = 200;
    let mut gaps: Vec<AcceptedGap> = Vec::new();
    for (i, spec) in doc.spec.accepted_gaps.iter().enumerate() {
        let key = format!("spec.acceptedGaps[{i}].location");
        let location = spec.location.value.clone();
        let known = if location.contains('/') { &tables.regions } else { &tables.providers };
        known.at(&spec.location, &doc.src, &key, sink);
        if gaps.iter().any(|gap| gap.location == location) {
            sink.error(&doc.src, spec.location.line, &key, "the location is listed twice", "keep one entry");
        }
        let reason = spec.reason.value.trim().to_owned();
        if !(1..=REASON_MAX).contains(&reason.chars().count()) || reason.contains(char::is_control) {
            let what = format!("the reason must be one line of 1 to {REASON_MAX} characters");
            let key = format!("spec.acceptedGaps[{i}].reason");
            sink.error(&doc.src, spec.reason.line, &key, what, "say why the service may be lost with this location");
        }
        gaps.push(AcceptedGap { location, reason });
    }
    gaps
}

/// Reports a service that lists no endpoints, unless a Placement provides them. A Placement that failed to parse may
/// be the one that does, so nothing is reported then.
fn require_placement(raw: &Raw, service: &str, src: &Src, line: usize, sink: &mut Sink) {
    if raw.may_have_unparsed("Placement") {
        return;
    }
    // A Placement is named `service/class`.
    let is_for_service = |name: &str| name.split_once('/').is_some_and(|(owner, _)| owner == service);
    let has_placement = raw.placements.iter().any(|placement| is_for_service(&placement.name.value));
    if !has_placement {
        let fix = "add endpoints, or a Placement for each class";
        sink.error(src, line, "spec.endpoints", "the service has no endpoints", fix);
    }
}

/// The domains and routes of an HTTP service.
fn http_routing(doc: &Doc<ServiceSpec>, sink: &mut Sink) -> (Vec<String>, Vec<Route>) {
    let routes = routes::lower(doc.spec.routes.as_ref(), &doc.src, sink);
    let Some(hosts) = &doc.spec.domains else { return (vec!["*".to_owned()], routes) };
    check_domains(hosts, &doc.src, sink);
    (hosts.value.iter().map(|domain| domain.value.clone()).collect(), routes)
}

/// The domains and routes of a TCP service, after reporting any key that applies only to HTTP.
///
/// TCP has no hosts or paths, but the fleet describes every service by domains and routes. A TCP service therefore gets
/// one of each that matches everything. The route has the default retries and no timeout.
fn tcp_routing(doc: &Doc<ServiceSpec>, sink: &mut Sink) -> (Vec<String>, Vec<Route>) {
    let spec = &doc.spec;
    let listener = &doc.spec.listener;
    let upstream = doc.spec.upstream.as_ref();
    let client_limits = listener.client_limits.as_ref();
    let http_keys = [
        ("domains", spec.domains.is_some()),
        ("routes", spec.routes.is_some()),
        ("jwt", spec.jwt.is_some()),
        ("classes[0].match", spec.declared_classes().iter().any(|class| class.matched_by.is_some())),
        ("classes[0].rateLimit", spec.declared_classes().iter().any(|class| class.rate_limit.is_some())),
        ("listener.clientLimits.requests", client_limits.is_some_and(|limits| limits.value.requests.is_some())),
        ("listener.trustedHops", listener.trusted_hops.is_some()),
        ("listener.clientsSetClass", listener.clients_set_class.is_some()),
        ("listener.normalizePath", listener.normalize_path.is_some()),
        ("listener.maxHeaderSize", listener.max_header_size.is_some()),
        ("listener.headersTimeout", listener.headers_timeout.is_some()),
        ("listener.tls.redirectPort", listener.tls.as_ref().is_some_and(|tls| tls.value.redirect_port.is_some())),
        ("upstream.protocol", upstream.is_some_and(|upstream| upstream.protocol.is_some())),
        ("upstream.idleTimeout", upstream.is_some_and(|upstream| upstream.idle_timeout.is_some())),
        ("upstream.sessionAffinity", upstream.is_some_and(|upstream| upstream.session_affinity.is_some())),
    ];
    for (key, _) in http_keys.into_iter().filter(|(_, is_set)| *is_set) {
        let hint = "remove it; a TCP service has one class, and each further class needs its own service and port";
        sink.error(&doc.src, listener.name.line, &format!("spec.{key}"), "this key applies only to HTTP", hint);
    }
    let catch_all = Route { prefix: "/".to_owned(), retries: routes::DEFAULT_RETRIES, ..Route::default() };
    (vec!["*".to_owned()], vec![catch_all])
}

fn check_domains(domains: &At<Vec<At<String>>>, src: &Src, sink: &mut Sink) {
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

/// Parses an optional duration. Returns `None` if it is omitted, and also if it is invalid, which is reported.
fn optional_duration(stated: Option<&At<DurationText>>, key: &str, src: &Src, sink: &mut Sink) -> Option<Millis> {
    let stated = stated?;
    let duration = unit(stated, units::duration, src, key, sink);
    let is_valid = units::duration(&stated.value.0).is_ok();
    is_valid.then_some(duration)
}

/// Parses the `interval` and `timeout` under `parent_key`. Enforces the probers' limits: if one check breaks them,
/// probers reject their whole target list.
pub(super) fn probe_timing(
    interval_text: Option<&At<DurationText>>,
    timeout_text: Option<&At<DurationText>>,
    defaults: ProbeTiming,
    parent_key: &str,
    src: &Src,
    sink: &mut Sink,
) -> ProbeTiming {
    let interval_key = &format!("{parent_key}.interval");
    let timeout_key = &format!("{parent_key}.timeout");
    let stated_interval = optional_duration(interval_text, interval_key, src, sink);
    let stated_timeout = optional_duration(timeout_text, timeout_key, src, sink);
    // The timeout may be at most twice the interval. If only one of them is stated, the plain default of the other
    // could break that rule, so an omitted interval grows to half the timeout, and an omitted timeout shrinks to twice
    // the interval.
    let half_timeout = Millis(stated_timeout.map_or(0, |timeout| timeout.0.div_ceil(2)));
    let interval = stated_interval.unwrap_or(half_timeout.clamp(defaults.interval, HealthCheck::INTERVAL_MAX));
    let timeout = stated_timeout.unwrap_or(defaults.timeout.min(Millis(interval.0 * 2)));
    let interval_line = interval_text.map_or(NO_LINE, |text| text.line);
    let timeout_line = timeout_text.map_or(NO_LINE, |text| text.line);
    if stated_interval.is_some_and(|t| t < HealthCheck::INTERVAL_MIN) {
        let hint = format!("write {} or more", HealthCheck::INTERVAL_MIN);
        let what = format!("an interval of {interval} would flood the endpoint with probes");
        sink.error(src, interval_line, interval_key, what, &hint);
    } else if interval > HealthCheck::INTERVAL_MAX {
        let hint = format!("write {} or less", HealthCheck::INTERVAL_MAX);
        let what = format!("an interval of {interval} is too long to detect an outage");
        sink.error(src, interval_line, interval_key, what, &hint);
    }
    if stated_timeout == Some(Millis(0)) {
        sink.error(src, timeout_line, timeout_key, "a timeout of 0 fails every probe", "write a duration above 0");
    } else if stated_timeout.is_some_and(|t| t < HealthCheck::TIMEOUT_MIN) {
        let hint = format!("write {} or more", HealthCheck::TIMEOUT_MIN);
        sink.error(src, timeout_line, timeout_key, format!("{timeout} is too short for any network"), &hint);
    } else if timeout > HealthCheck::TIMEOUT_MAX {
        let hint = format!("write {} or less", HealthCheck::TIMEOUT_MAX);
        let what = format!("a timeout of {timeout} is too long to detect an outage");
        sink.error(src, timeout_line, timeout_key, what, &hint);
    } else if timeout.0 > interval.0.saturating_mul(2) && interval >= HealthCheck::INTERVAL_MIN {
        let what = format!("{timeout} is more than twice the interval of {interval}: probes would pile up");
        sink.error(src, timeout_line, timeout_key, what, "lower the timeout or raise the interval");
    }
    ProbeTiming { interval, timeout }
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

/// The service's health check. A service that states none gets a TCP check.
fn health_check(stated: Option<&At<HealthCheckSpec>>, src: &Src, sink: &mut Sink) -> HealthCheck {
    let tcp_check = At { value: TcpSpec { port: None }, line: NO_LINE };
    let default = At { value: HealthCheckSpec { tcp: Some(tcp_check), ..Default::default() }, line: NO_LINE };
    let At { value: spec, line } = stated.unwrap_or(&default);
    let key = |field: &str| format!("spec.healthCheck.{field}");
    let ProbeTiming { interval, timeout } =
        probe_timing(spec.interval.as_ref(), spec.timeout.as_ref(), TIMING, "spec.healthCheck", src, sink);
    let mut count = |stated: &Option<At<u8>>, field| {
        let count = stated.as_ref()?;
        if count.value == 0 {
            sink.error(src, count.line, &key(field), "the count must not be 0", "write 1 or more");
        }
        Some(count.value)
    };
    let unhealthy_after = count(&spec.unhealthy_after, "unhealthyAfter").unwrap_or(UNHEALTHY_AFTER);
    let healthy_after = count(&spec.healthy_after, "healthyAfter").unwrap_or(HEALTHY_AFTER);
    let kind = match (&spec.tcp, &spec.http, &spec.grpc) {
        (Some(_), None, None) => CheckKind::Tcp,
        (None, Some(spec), None) => http(&spec.value, src, sink),
        (None, None, Some(spec)) => grpc(&spec.value, src, sink),
        (None, None, None) => {
            let what = "none of `tcp`, `http` or `grpc` is set";
            let hint = "add `tcp: {}`, `http:` with a path or `grpc: {}`";
            sink.error(src, *line, "spec.healthCheck", what, hint);
            CheckKind::Tcp
        }
        (tcp, http, grpc) => {
            let tcp = tcp.as_ref().map(|tcp| (tcp.line, "tcp"));
            let http = http.as_ref().map(|http| (http.line, "http"));
            let grpc = grpc.as_ref().map(|grpc| (grpc.line, "grpc"));
            let stated: Vec<(usize, &str)> = [tcp, http, grpc].into_iter().flatten().collect();
            let quoted: Vec<String> = stated.iter().map(|(_, kind)| format!("`{kind}`")).collect();
            let what = format!("{} are set together", quoted.join(" and "));
            let (line, kind) = stated.last().copied().unwrap_or((*line, "tcp"));
            sink.error(src, line, &key(kind), what, "keep one of them");
            CheckKind::Tcp
        }
    };
    let user_path = spec.user_path.as_ref().map(|user| user_path::lower(&user.value, &kind, src, sink));
    let options = check_options::lower(spec, src, sink);
    HealthCheck { kind, interval, timeout, unhealthy_after, healthy_after, user_path, options }
}

fn classes(
    doc: &Doc<ServiceSpec>,
    service: ServiceIx,
    tables: &Tables,
    built: &mut PartialFleet,
    sink: &mut Sink,
) -> Vec<ClassIx> {
    let src = &doc.src;
    let line = doc.name.line;
    let default = At { value: vec![unrestricted_class(line)], line };
    let specs = doc.spec.classes.as_ref().unwrap_or_else(|| {
        let what =
            format!("service `{}` has no classes, so it is unrestricted: any country may serve it", doc.name.value);
        sink.warn(src, line, "spec.classes", what, "to restrict it, add a class with `permitted`");
        &default
    });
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
        let nested_lines = class_lines(spec);
        built.class_at.push(SourcePosition { src: src.clone(), line: spec.name.line, key, nested_lines });
        built.fleet.classes.push(class);
    }
    found
}

/// The only class of a service that declares none.
fn unrestricted_class(line: usize) -> ClassSpec {
    let at = |text: &str| At { value: text.to_owned(), line };
    ClassSpec {
        name: at("default"),
        permitted: At { value: vec![at("anywhere")], line },
        matched_by: None,
        client_can_set: None,
        priority: None,
        demand: BTreeMap::new(),
        provider_share_max: None,
        migration_cost: None,
        rate_limit: None,
    }
}

/// Lines of the keys that later checks may report.
fn class_lines(spec: &ClassSpec) -> Vec<(String, usize)> {
    let mut lines = vec![(".permitted".to_owned(), spec.permitted.line)];
    if let Some(selector) = &spec.matched_by {
        lines.push((".match".to_owned(), selector.line));
        lines.extend(selector.value.host.as_ref().map(|h| (".match.host".to_owned(), h.line)));
    }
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
    let matched_by = selectors::lower(spec, doc, key, sink);
    let client_can_set = client_can_set(spec, doc, &matched_by, key, sink);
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
    let cost = spec.migration_cost.as_ref();
    let cost_key = format!("{key}.migrationCost");
    Class {
        name: name(&spec.name, src, &format!("{key}.name"), sink),
        service,
        permitted,
        matched_by,
        client_can_set,
        priority: spec.priority.as_ref().map_or(0, |priority| priority.value),
        demand,
        provider_share_max: share.map_or(Bps::FULL, |t| unit(t, units::share, src, &share_key, sink)),
        migration_cost: cost.map_or(PicoDollars(0), |t| unit(t, units::money, src, &cost_key, sink)),
        rate_limit: spec.rate_limit.as_ref().map(|rate| limits::rate(rate, src, &format!("{key}.rateLimit"), sink)),
    }
}

fn client_can_set(
    spec: &ClassSpec,
    doc: &Doc<ServiceSpec>,
    matched_by: &ClassMatch,
    key: &str,
    sink: &mut Sink,
) -> bool {
    let stated = spec.client_can_set.as_ref();
    let Some(header) = spec.header() else {
        // A client can always choose the host and the path.
        let is_in_url = matches!(matched_by, ClassMatch::Host(_) | ClassMatch::PathPrefix(_));
        return stated.map_or(is_in_url, |stated| stated.value);
    };
    let key = format!("{key}.clientCanSet");
    let listener = &doc.spec.listener;
    let clients_set_class = listener.clients_set_class.as_ref().is_some_and(|stated| stated.value);
    match stated {
        Some(At { value: false, line }) if clients_set_class => {
            let what = "the listener's `clientsSetClass` lets every client send this header";
            sink.error(&doc.src, *line, &key, what, "remove that key, or give this service another listener");
            false
        }
        Some(stated) => stated.value,
        None if listener.trusted_hops.is_some() => clients_set_class,
        None => {
            let what = "required for a class selected by a header";
            let hint = "write `clientCanSet: true`, or list the gateways that set the header in `listener.trustedHops`";
            sink.error(&doc.src, header.name.line, &key, what, hint);
            true
        }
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
        let known: Vec<&str> = spec.declared_classes().iter().map(|c| c.name.value.as_str()).collect();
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
    let mut count_by_region = BTreeMap::<&str, usize>::new();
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
        // An endpoint without a name is numbered within its region.
        let nth = count_by_region.entry(&spec.region.value).or_default();
        let text = spec.name.clone().unwrap_or_else(|| At {
            value: format!("{}-{}-{nth}", doc.name.value, spec.region.value.replace('/', "-")),
            line: spec.region.line,
        });
        *nth += 1;
        let name = name(&text, src, &format!("{key}.name"), sink);
        // An unknown region is already reported. Skip the endpoint so that later checks do not rely on it.
        let Some(region) = region.map(RegionIx::from) else { continue };
        let endpoint = Endpoint { name, service, region, host: spec.host.value.clone(), port: spec.port.value };
        let nested_lines = [(".region", spec.region.line), (".host", spec.host.line), (".port", spec.port.line)];
        let mut nested_lines = nested_lines.map(|(key, line)| (key.to_owned(), line)).to_vec();
        nested_lines.extend(spec.name.as_ref().map(|n| (".name".to_owned(), n.line)));
        declared.push((endpoint, SourcePosition { src: src.clone(), line: spec.region.line, key, nested_lines }));
    }
    // Sort by region and name, so that file order does not affect target indexes.
    declared.sort_by(|(a, _), (b, _)| (a.region, &a.name, &a.host).cmp(&(b.region, &b.name, &b.host)));
    for (endpoint, position) in declared {
        built.fleet.endpoints.push(endpoint);
        built.endpoint_at.push(position);
    }
}
