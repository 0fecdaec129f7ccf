//! One route configuration per listener, with one virtual host per service and one per host that selects a class.
//!
//! Defines retry policies and refusal responses. A request without a class header gets 451 unless there is a fallback
//! class ([`crate::names::unmatched`]).
//!
//! - A class is selected by its host or its header ([`crate::matchers`]). A request with a class header never gets the
//!   fallback, so an unknown value or two classes get 451. On a host that selects a class, headers are ignored.
//! - The class header is forwarded unless its name is reserved (`x-tidegate-*`). If clients must not set it, a proxy in
//!   front of the edge has to set and strip it; the edge cannot distinguish the two sources.
//! - GET, HEAD and OPTIONS are retried after any upstream failure. Other methods are retried only if no byte can have
//!   reached a backend: the connection failed or the stream was refused. Envoy's `reset-before-request` is not used,
//!   because the gain is less than the cost of one wrongly repeated request. These methods also have no per-try
//!   timeout: they cannot be repeated, so giving up early only loses them.

use crate::matchers::{self, ClassHeader};
use crate::values::{any, header, inline, millis, text, tidegate, uint};
use crate::{RouteOutcome, names, serving};
use envoy_types::pb::envoy::config::core::v3::{HeaderValueOption, RoutingPriority};
use envoy_types::pb::envoy::config::route::v3::{
    DirectResponseAction, HeaderMatcher, RetryPolicy, Route, RouteAction, RouteConfiguration, RouteMatch, VirtualHost,
    retry_policy::{RetryBackOff, RetryHostPredicate, RetryPriority, retry_host_predicate, retry_priority},
    route::Action,
    route_action::{ClusterSpecifier, UpgradeConfig},
    route_match::PathSpecifier,
};
use envoy_types::pb::envoy::extensions::retry::host::previous_hosts::v3::PreviousHostsPredicate;
use envoy_types::pb::envoy::extensions::retry::priority::previous_priorities::v3::PreviousPrioritiesConfig;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::{ClassIx, ClassMatch, Fleet, GroupIx, Listener, Permitted, Plan, ServiceIx};
use tidegate_proto::{metadata, refusal as refusal_header};

/// Reason the edge responds locally: the value of [`refusal::HEADER`](tidegate_proto::refusal::HEADER).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Refusal {
    /// 451: the class may not be served from this edge's jurisdiction.
    Jurisdiction,
    /// 451: the class header names no class or several, or is missing and there is no fallback.
    NoClass,
    /// 400: the host is malformed.
    Malformed,
    /// 503: no permitted location is available for the class.
    NoLocation,
    /// 404: the class has no such path.
    NoRoute,
    /// 503: shed, because the remaining locations lack capacity.
    Shed,
}
impl Refusal {
    /// The header's value.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Jurisdiction => "jurisdiction",
            Self::NoClass => "no-class",
            Self::Malformed => "malformed",
            Self::NoLocation => "no-place",
            Self::NoRoute => "no-route",
            Self::Shed => "shed",
        }
    }
    /// Response headers for this refusal.
    pub(crate) fn headers(self) -> Vec<HeaderValueOption> {
        let mut all = vec![header(refusal_header::HEADER, self.as_str())];
        if matches!(self, Self::NoLocation | Self::Shed) {
            all.push(header("retry-after", refusal_header::RETRY_AFTER_SECONDS));
        }
        all
    }
}

/// One configuration per listener, by name.
pub(crate) fn all(fleet: &Fleet, plan: &Plan, group: GroupIx) -> Vec<(String, RouteConfiguration)> {
    let mut by_listener: BTreeMap<String, Vec<VirtualHost>> = BTreeMap::new();
    let mut domains: BTreeMap<&Listener, BTreeSet<String>> = BTreeMap::new();
    for service in &fleet.services {
        let class_hosts = service.classes.iter().filter_map(|class| match &fleet.classes[class.at()].matched_by {
            ClassMatch::Host(host) => Some(host),
            ClassMatch::Header { .. } => None,
        });
        let all = service.domains.iter().chain(class_hosts).map(|domain| domain.to_ascii_lowercase());
        domains.entry(&service.listener).or_default().extend(all);
    }
    for (i, service) in fleet.services.iter().enumerate() {
        let listener_domains = &domains[&service.listener];
        let inputs = ServiceRouteInputs { fleet, plan, group, service: ServiceIx::from(i), listener_domains };
        by_listener.entry(names::listener(&service.listener)).or_default().extend(virtual_hosts(&inputs));
    }
    let config = |(name, virtual_hosts): (String, Vec<VirtualHost>)| {
        let config = RouteConfiguration {
            name: name.clone(),
            virtual_hosts,
            // `example.org:8080` is `example.org`.
            ignore_port_in_host_matching: true,
            ..RouteConfiguration::default()
        };
        (name, config)
    };
    by_listener.into_iter().map(config).collect()
}

/// Inputs for building one service's routes.
struct ServiceRouteInputs<'a> {
    fleet: &'a Fleet,
    plan: &'a Plan,
    group: GroupIx,
    service: ServiceIx,
    /// The domains and class hosts of all services on its listener.
    listener_domains: &'a BTreeSet<String>,
}

fn virtual_hosts(inputs: &ServiceRouteInputs<'_>) -> Vec<VirtualHost> {
    let service = &inputs.fleet.services[inputs.service.at()];
    let mut by_host: BTreeMap<String, ClassIx> = BTreeMap::new();
    let mut by_header = Vec::new();
    for class in &service.classes {
        match &inputs.fleet.classes[class.at()].matched_by {
            ClassMatch::Host(host) => {
                by_host.insert(host.to_ascii_lowercase(), *class);
            }
            ClassMatch::Header { name, value } => by_header.push((*class, (name.as_str(), value.as_str()))),
        }
    }
    let mut all = Vec::new();
    let shared: BTreeSet<String> = service.domains.iter().map(|d| d.to_ascii_lowercase()).collect();
    let domains: Vec<String> = shared.into_iter().filter(|d| !by_host.contains_key(d)).collect();
    if !domains.is_empty() {
        let malformed = |matcher: HeaderMatcher| {
            let body = "400: the host is malformed.\n".to_owned();
            refusal(inputs, None, &[matcher], &format!("{}/host", service.name), 400, Refusal::Malformed, body)
        };
        let mut routes: Vec<Route> =
            matchers::malformed_hosts(&domains, inputs.listener_domains).into_iter().map(malformed).collect();
        routes.extend(routes_by_header(inputs, &by_header));
        all.push(VirtualHost { name: service.name.to_string(), domains, routes, ..VirtualHost::default() });
    }
    for (host, class) in by_host {
        all.push(VirtualHost {
            name: format!("{}@{host}", service.name),
            domains: vec![host],
            routes: class_routes(inputs, class, &[], ""),
            ..VirtualHost::default()
        });
    }
    all
}

/// The routes of a virtual host on which a header selects the class.
fn routes_by_header(inputs: &ServiceRouteInputs<'_>, by_header: &[(ClassIx, ClassHeader<'_>)]) -> Vec<Route> {
    let headers: Vec<ClassHeader<'_>> = by_header.iter().map(|(_, header)| *header).collect();
    let misspelled = matchers::misspelled_class_headers(&headers).into_iter();
    let mut routes: Vec<Route> = misspelled.map(|matcher| no_class(inputs, &[matcher])).collect();
    for (class, header) in by_header {
        routes.extend(class_routes(inputs, *class, &matchers::only_class(*header, &headers), ""));
    }
    if let Some(class) = names::unmatched(inputs.fleet, inputs.service) {
        routes.extend(class_routes(inputs, class, &matchers::no_class_header(&headers), "unmatched:"));
    }
    routes.push(no_class(inputs, &[]));
    routes
}

/// All routes of one class. `select` holds the header matchers that identify it, and is empty if it has its own host.
fn class_routes(inputs: &ServiceRouteInputs<'_>, class: ClassIx, select: &[HeaderMatcher], tag: &str) -> Vec<Route> {
    let name = format!("{tag}{}", inputs.fleet.class_name(class));
    match serving(inputs.fleet, inputs.plan, class, inputs.group) {
        RouteOutcome::Routed => routed(inputs, class, select, &name),
        RouteOutcome::WrongJurisdiction => {
            let body = wrong_jurisdiction(inputs.fleet, class, inputs.group);
            vec![refusal(inputs, Some(class), select, &name, 451, Refusal::Jurisdiction, body)]
        }
        RouteOutcome::NoLocation => {
            let (class_name, seconds) = (inputs.fleet.class_name(class), refusal_header::RETRY_AFTER_SECONDS);
            let body = format!(
                "503: no permitted place can serve class `{class_name}` now. Try again in {seconds} seconds.\n"
            );
            vec![refusal(inputs, Some(class), select, &name, 503, Refusal::NoLocation, body)]
        }
    }
}

fn routed(inputs: &ServiceRouteInputs<'_>, class: ClassIx, select: &[HeaderMatcher], name: &str) -> Vec<Route> {
    let service = &inputs.fleet.services[inputs.service.at()];
    let mut all = Vec::new();
    for (i, route) in service.routes.iter().enumerate() {
        for (kind, retries) in [("safe", Retries::AnyFailure), ("other", Retries::NeverSent)] {
            let mut headers = select.to_vec();
            if retries == Retries::AnyFailure {
                headers.push(matchers::safe_methods());
            }
            let action = RouteAction {
                cluster_specifier: Some(ClusterSpecifier::Cluster(names::cluster(inputs.fleet, class))),
                // 0 disables the timeout, in Envoy as in Tidegate.
                timeout: millis(route.timeout.0),
                // A stream with no timeout may also be idle indefinitely.
                idle_timeout: if route.timeout.0 == 0 { millis(0) } else { None },
                // Streams have their own circuit breaker.
                priority: if route.timeout.0 == 0 { RoutingPriority::High } else { RoutingPriority::Default } as i32,
                // The policy also holds the per-try timeout, which applies without retries too.
                retry_policy: Some(retry_policy(route, retries))
                    .filter(|policy| route.retries > 0 || policy.per_try_timeout.is_some()),
                // WebSockets are long-lived, so only a route without a timeout may open one. On other routes, and for
                // other upgrade protocols, Envoy returns 403.
                upgrade_configs: if route.timeout.0 == 0 { vec![websocket()] } else { Vec::new() },
                ..RouteAction::default()
            };
            all.push(Route {
                name: format!("{name}#{i}.{kind}"),
                r#match: matching(&route.prefix, headers),
                metadata: tidegate([(metadata::CLASS, text(inputs.fleet.class_name(class)))]),
                stat_prefix: stat_prefix(inputs.fleet, class, kind),
                action: Some(Action::Route(action)),
                ..Route::default()
            });
        }
    }
    if !service.routes.iter().any(|r| r.prefix == "/") {
        let body = "404: no route has this path.\n".to_owned();
        all.push(refusal(inputs, Some(class), select, &format!("{name}#none"), 404, Refusal::NoRoute, body));
    }
    all
}

fn websocket() -> UpgradeConfig {
    UpgradeConfig { upgrade_type: "websocket".to_owned(), ..UpgradeConfig::default() }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Retries {
    AnyFailure,
    NeverSent,
}

fn retry_policy(route: &tidegate_domain::Route, retries: Retries) -> RetryPolicy {
    let predicate = RetryHostPredicate {
        name: "envoy.retry_host_predicates.previous_hosts".to_owned(),
        config_type: Some(retry_host_predicate::ConfigType::TypedConfig(any(&PreviousHostsPredicate {}))),
    };
    // A cloud outage takes all its hosts, so another host in the split is likely dead too, while a location outside the
    // split rarely is. Each retry therefore goes to another priority: the split, then the spill rings in their
    // authorized order, then the split again. All of these are permitted locations.
    let every_retry = PreviousPrioritiesConfig { update_frequency: 1 };
    let elsewhere = RetryPriority {
        name: "envoy.retry_priorities.previous_priorities".to_owned(),
        config_type: Some(retry_priority::ConfigType::TypedConfig(any(&every_retry))),
    };
    let (retry_on, per_try_timeout) = match retries {
        // Includes 500: a gray location returns it for some requests while other locations do not. If all do, the retry
        // budget bounds the wasted attempts.
        Retries::AnyFailure => {
            ("connect-failure,refused-stream,reset,5xx", Some(route.per_try_timeout.0).filter(|ms| *ms > 0))
        }
        Retries::NeverSent => ("connect-failure,refused-stream", None),
    };
    RetryPolicy {
        retry_on: retry_on.to_owned(),
        num_retries: uint(u32::from(route.retries)),
        per_try_timeout: per_try_timeout.and_then(millis),
        retry_host_predicate: vec![predicate],
        retry_priority: Some(elsewhere),
        // Number of draws to find a host that has not been tried. Draws follow the weights, so finding a healthy
        // location with a few percent of the traffic takes many. A draw costs under a microsecond and happens only on
        // retries.
        host_selection_retry_max_attempts: 64,
        // The retry goes to another location, so waiting gains nothing.
        retry_back_off: Some(RetryBackOff { base_interval: millis(5), max_interval: millis(50) }),
        ..RetryPolicy::default()
    }
}

fn no_class(inputs: &ServiceRouteInputs<'_>, select: &[HeaderMatcher]) -> Route {
    let service = &inputs.fleet.services[inputs.service.at()];
    let body = format!("451: the request does not name exactly one residency class of service `{}`.\n", service.name);
    let name = format!("{}/none", service.name);
    refusal(inputs, None, select, &name, 451, Refusal::NoClass, body)
}

fn wrong_jurisdiction(fleet: &Fleet, class: ClassIx, group: GroupIx) -> String {
    let permitted = match &fleet.classes[class.at()].permitted {
        Permitted::Anywhere => "anywhere".to_owned(),
        Permitted::Only(set) => set.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "),
    };
    let (class, here) = (fleet.class_name(class), fleet.groups[group.at()].jurisdiction);
    format!("451: class `{class}` may not be served from here ({here}). Permitted: {permitted}.\n")
}

fn refusal(
    inputs: &ServiceRouteInputs<'_>,
    class: Option<ClassIx>,
    select: &[HeaderMatcher],
    name: &str,
    status: u32,
    reason: Refusal,
    body: String,
) -> Route {
    let response = DirectResponseAction { status, body: inline(body), ..DirectResponseAction::default() };
    Route {
        name: format!("{name}!{}", reason.as_str()),
        r#match: matching("/", select.to_vec()),
        metadata: class.and_then(|class| tidegate([(metadata::CLASS, text(inputs.fleet.class_name(class)))])),
        response_headers_to_add: reason.headers(),
        action: Some(Action::DirectResponse(response)),
        ..Route::default()
    }
}

/// A prefix such as `payroll.eu.safe`. Envoy counts the route's requests in `vhost.HOST.route.PREFIX.upstream_rq_*`.
fn stat_prefix(fleet: &Fleet, class: ClassIx, kind: &str) -> String {
    let class = &fleet.classes[class.at()];
    format!("{}.{}.{kind}", fleet.services[class.service.at()].name, class.name)
}

fn matching(prefix: &str, headers: Vec<HeaderMatcher>) -> Option<RouteMatch> {
    let path_specifier = Some(PathSpecifier::Prefix(prefix.to_owned()));
    Some(RouteMatch { path_specifier, headers, ..RouteMatch::default() })
}
