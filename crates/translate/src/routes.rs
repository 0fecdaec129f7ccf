//! Route configurations: one virtual host per service and one per host that selects a class, and the refusals.
//!
//! [`crate::selection`] decides the class, and [`crate::actions`] what happens to a request of that class. A class header
//! is forwarded unless its name is reserved (`x-tidegate-*`) or it comes from an untrusted client.
//!
//! A route's keys have these details:
//!
//! - `queryParams` compares the first parameter of that name as the client sent it, without decoding: `a%20b` does not
//!   match `a+b`. gRPC clients without a proxy skip such routes.
//! - `timeout` runs from the end of the request to the end of the response. `idleTimeout` ends a request, stream or
//!   WebSocket that passes no data in either direction. By default it never ends a request before its `timeout`.
//! - Without `timeout`, `edge-proxy` limits the wait for response headers, and Envoy has only the idle timeout.
//! - A redirect keeps the parts that it does not set, except that a new `scheme` with a new `hostname` drops the port.
//! - `retries` is at most 8. `edge-proxy` retries a 508 only if `retryStatuses` lists it, because that status reports a
//!   forwarding loop.
//! - Headers that proxies manage, such as `host`, cannot be matched or edited, and no route may rewrite a request into
//!   another class.

mod size;
mod tokens;

pub(crate) use size::exceeds;

use crate::backend_checks::{BackendChecks, CheckRoute};
use crate::backends::Backends;
use crate::frontends::{Frontend, Profile};
use crate::health::PublicEdge;
use crate::index::FleetIndex;
use crate::selection::{self, Conditions, Selected};
use crate::values::{header, in_key_order, inline, text, tidegate};
use crate::{RouteOutcome, actions, client_headers, cors, filters, matchers, names, secure_cookies, serving};
use envoy_types::pb::envoy::config::core::v3::HeaderValueOption;
use envoy_types::pb::envoy::config::core::v3::header_value_option::HeaderAppendAction;
use envoy_types::pb::envoy::config::route::v3::{
    DirectResponseAction, Route, RouteConfiguration, RouteMatch, VirtualHost, route::Action, route_match::PathSpecifier,
};
use envoy_types::pb::envoy::r#type::matcher::v3::string_matcher::MatchPattern;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::redirect::covers;
use tidegate_domain::{
    ClassIx, ClassMatch, Fleet, GroupIx, Permitted, Plan, Redirect, RedirectOutcome, Route as FleetRoute, Service,
    ServiceIx,
};
use tidegate_proto::request::LOOP_HEADER;
use tidegate_proto::request::{PREFLIGHT_ROUTE, RECYCLING_ROUTE_PREFIX};
use tidegate_proto::{metadata, refusal as refusal_header};
use tidegate_xds::message;

const REMOVED_SELECTOR: &str = "`Connection` must not name a header that selects the residency class";
const UNVERIFIED_TOKEN: &str = "the token selects the residency class, so it must be sent as `Authorization: Bearer`";

/// Reason the edge responds locally: the value of [`refusal::HEADER`](tidegate_proto::refusal::HEADER).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Refusal {
    /// 451: the class may not be served from this edge's jurisdiction.
    Jurisdiction,
    /// 451: the request does not select exactly one class, and gets no fallback.
    NoClass,
    /// 451: the route's redirect would make the client send the request's body to a wider class.
    Redirect,
    /// 400: the host is malformed, or the path is ambiguous.
    Malformed,
    /// 503: no permitted location is available for the class.
    NoLocation,
    /// 404: the class has no such path.
    NoRoute,
    /// 503: shed, because the remaining locations lack capacity.
    Shed,
    /// 401: the request has a token that was not verified.
    Token,
    /// 403: a WebSocket with the token's cookie comes from a page that is not allowed.
    Origin,
    /// 508: the request has passed Tidegate's proxies too often.
    Loop,
}
impl Refusal {
    /// The header's value.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Jurisdiction => "jurisdiction",
            Self::NoClass => "no-class",
            Self::Redirect => "redirect",
            Self::Malformed => "malformed",
            Self::NoLocation => "no-place",
            Self::NoRoute => "no-route",
            Self::Shed => "shed",
            Self::Token => "token",
            Self::Origin => "origin",
            Self::Loop => "loop",
        }
    }
    /// Response headers for this refusal.
    pub(crate) fn headers(self) -> Vec<HeaderValueOption> {
        let mut all = vec![header(refusal_header::HEADER, self.as_str())];
        if self == Self::Token {
            all.push(header("www-authenticate", "Bearer error=\"invalid_token\""));
        }
        if self == Self::Loop {
            // Envoy retries no response with this header. Each pass would otherwise multiply the requests.
            all.push(header("x-envoy-ratelimited", "true"));
        }
        if matches!(self, Self::NoLocation | Self::Shed) {
            all.push(header("retry-after", refusal_header::RETRY_AFTER_SECONDS));
        }
        all
    }
}

/// The route configurations of all `frontends` of a profile, for the subscribers of `group`.
pub(crate) fn all(
    fleet: &Fleet,
    index: &FleetIndex,
    plan: &Plan,
    group: GroupIx,
    profile: Profile<'_>,
    frontends: &[Frontend<'_>],
) -> Vec<RouteConfiguration> {
    let edge = PublicEdge::of(fleet, plan, group, profile);
    let mut health_routes = edge.as_ref().map(PublicEdge::health_routes).unwrap_or_default();
    let mut check_routes = Vec::new();
    if edge.is_some() {
        let checks = BackendChecks::of(fleet);
        checks.guard(fleet, &mut health_routes);
        check_routes = checks.routes(fleet, group);
    }
    let recycles = edge.is_some_and(|edge| edge.recycles);
    let mut all = Vec::new();
    for frontend in frontends {
        let with_health = |mut config: RouteConfiguration| {
            if frontend.is_public {
                add_health_routes(&mut config, &health_routes, &check_routes);
            }
            config
        };
        if !frontend.settings.tcp {
            for mut config in service_routes(fleet, index, plan, group, frontend) {
                if !matches!(profile, Profile::Grpc) {
                    config.virtual_hosts.iter_mut().for_each(end_loops);
                }
                let mut config = with_health(config);
                if recycles {
                    mark_for_recycling(&mut config);
                }
                all.push(config);
            }
            if let Some(port) = frontend.redirect_port() {
                let mut config = redirect_to_https(frontend, port);
                tokens::adapt_https_redirect(fleet, frontend, &mut config);
                all.push(with_health(config));
            }
        }
        if frontend.settings.health_port.is_some() {
            let name = names::health_listener(&frontend.name);
            all.push(with_health(message!(RouteConfiguration { name })));
        }
    }
    if let Profile::Grpc = profile {
        // gRPC rejects the whole configuration for a setting of a filter that it does not have, or for a retry policy
        // without retries. So its routes get no filter settings and no retry policy.
        for host in all.iter_mut().flat_map(|config| &mut config.virtual_hosts) {
            host.typed_per_filter_config.clear();
            // gRPC ignores conditions on metadata, so this route would match every call.
            host.routes.retain(|route| route.name != PREFLIGHT_ROUTE);
            for route in &mut host.routes {
                route.typed_per_filter_config.clear();
                if let Some(Action::Route(action)) = &mut route.action {
                    action.retry_policy = None;
                }
            }
        }
    }
    for host in all.iter_mut().flat_map(|config| &mut config.virtual_hosts) {
        in_key_order(&mut host.typed_per_filter_config);
        for route in &mut host.routes {
            in_key_order(&mut route.typed_per_filter_config);
        }
    }
    all
}

/// The routes to a frontend's services: for trusted hops, for other clients, or both.
fn service_routes(
    fleet: &Fleet,
    index: &FleetIndex,
    plan: &Plan,
    group: GroupIx,
    frontend: &Frontend<'_>,
) -> Vec<RouteConfiguration> {
    let services = || frontend.services.iter().map(|service| &fleet.services[service.at()]);
    let hosts = |service| domains(frontend, service).into_iter().chain(class_hosts(fleet, service).into_keys());
    let listener_domains = &services().flat_map(hosts).collect();
    let build = |name: String, trusted: bool| {
        let builder = |&service| Builder { fleet, index, plan, group, frontend, service, trusted, listener_domains };
        let mut removed = client_headers::certificate_lookalikes(frontend);
        if !trusted {
            removed.extend(client_headers::reserved_for_hops(fleet, frontend));
        }
        message!(RouteConfiguration {
            name,
            virtual_hosts: frontend.services.iter().flat_map(|service| builder(service).virtual_hosts()).collect(),
            // Clients may put the port into the host, and `example.org:8080` must select the same class as
            // `example.org`.
            ignore_port_in_host_matching: true,
            request_headers_to_remove: removed
        })
    };
    let mut configs = Vec::new();
    let declares_hops = frontend.settings.trusted_hops.is_some();
    if !declares_hops || frontend.has_trusted_hops() {
        configs.push(build(frontend.name.clone(), true));
    }
    if declares_hops {
        configs.push(build(names::untrusted_routes(&frontend.name), false));
    }
    configs
}

/// Marks each forwarded request, and refuses one that has too many marks. An endpoint that is a gateway may route
/// requests back to the proxy. Each service has its own mark, because applications may pass their headers on to others.
fn end_loops(host: &mut VirtualHost) {
    const PASSES_MAX: usize = 8;
    let service = host.name.split('@').next().unwrap_or_default();
    let text = format!("tidegate-{service}");
    let mark = message!(HeaderValueOption {
        append_action: HeaderAppendAction::AppendIfExistsOrAdd as i32,
        ..header(LOOP_HEADER, &text)
    });
    for route in host.routes.iter_mut().filter(|route| matches!(route.action, Some(Action::Route(_)))) {
        route.request_headers_to_add.push(mark.clone());
    }
    // Gateways join header lines in either way. Released versions of `edge-proxy` reject a regular expression here.
    for separator in [",", ", "] {
        let marks =
            matchers::value(LOOP_HEADER, MatchPattern::Contains([text.as_str(); PASSES_MAX].join(separator)), false);
        let message = "an endpoint sends this request back to Tidegate. Point its route at the application".to_owned();
        let reply = Reply { status: 508, reason: Refusal::Loop, message };
        host.routes.insert(0, reply.into_route(any_path(&vec![marks].into()), "passes"));
    }
}

/// Serves `health_routes` at every host, also at hosts that no service has.
fn add_health_routes(config: &mut RouteConfiguration, health_routes: &[Route], check_routes: &[CheckRoute]) {
    let virtual_host = |name: &str, domain: &str, routes: Vec<Route>| {
        message!(VirtualHost { name: name.to_owned(), domains: vec![domain.to_owned()], routes })
    };
    let has_wildcard = config.virtual_hosts.iter().flat_map(|host| &host.domains).any(|domain| domain == "*");
    if !has_wildcard {
        config.virtual_hosts.push(virtual_host("@any", "*", Vec::new()));
    }
    // The listener's default host is only for the health URLs. A service with a wildcard must not get such a request.
    let reply = Reply { status: 400, reason: Refusal::Malformed, message: "the host is missing".to_owned() };
    let refusal = reply.into_route(any_path(&Conditions::default()), "host");
    config.virtual_hosts.push(virtual_host("@missing", names::MISSING_HOST, vec![refusal]));
    for host in &mut config.virtual_hosts {
        let is_for_host = |check: &&CheckRoute| host.domains.iter().any(|domain| covers(domain, &check.host));
        let checks: Vec<Route> = check_routes.iter().filter(is_for_host).map(|check| check.route.clone()).collect();
        host.routes = [checks.as_slice(), health_routes, host.routes.as_slice()].concat();
    }
}

/// Makes proxies end each client's connection after its next request. See [`filters::public_edge`].
fn mark_for_recycling(config: &mut RouteConfiguration) {
    for route in config.virtual_hosts.iter_mut().flat_map(|host| &mut host.routes) {
        route.name.insert_str(0, RECYCLING_ROUTE_PREFIX);
    }
}

fn redirect_to_https(frontend: &Frontend<'_>, from: u16) -> RouteConfiguration {
    let has_default_ports = from == 80 && frontend.port == 443;
    let port = if has_default_ports { None } else { Some(frontend.port) };
    let to = Redirect { scheme: Some("https".to_owned()), port, status: 308, ..Redirect::default() };
    let action = Some(Action::Redirect(actions::redirect(&to, None)));
    let routes = vec![message!(Route { r#match: Some(any_path(&Conditions::default())), action })];
    let name = names::redirect_listener(&frontend.name);
    let host = message!(VirtualHost { name: name.clone(), domains: vec!["*".to_owned()], routes });
    message!(RouteConfiguration { name, virtual_hosts: vec![host] })
}

fn domains(frontend: &Frontend<'_>, service: &Service) -> BTreeSet<String> {
    if frontend.any_host {
        ["*".to_owned()].into()
    } else {
        service.domains.iter().map(|domain| domain.to_ascii_lowercase()).collect()
    }
}

fn class_hosts(fleet: &Fleet, service: &Service) -> BTreeMap<String, ClassIx> {
    let host = |class: &ClassIx| match &fleet.classes[class.at()].matched_by {
        ClassMatch::Host(host) => Some((host.to_ascii_lowercase(), *class)),
        _ => None,
    };
    service.classes.iter().filter_map(host).collect()
}

/// The response that a proxy gives instead of forwarding a request.
struct Reply {
    status: u32,
    reason: Refusal,
    message: String,
}

impl Reply {
    fn into_route(self, matched: RouteMatch, name: &str) -> Route {
        let Self { status, reason, message } = self;
        let response = message!(DirectResponseAction { status, body: inline(format!("{status}: {message}.\n")) });
        message!(Route {
            name: format!("{name}!{}", reason.as_str()),
            r#match: Some(matched),
            response_headers_to_add: reason.headers(),
            action: Some(Action::DirectResponse(response))
        })
    }
}

/// A virtual host without its routes.
struct HostPlan {
    name: String,
    domains: Vec<String>,
    /// The class that its domain selects.
    class: Option<ClassIx>,
}

/// Builds one service's routes.
struct Builder<'a> {
    fleet: &'a Fleet,
    index: &'a FleetIndex,
    plan: &'a Plan,
    group: GroupIx,
    frontend: &'a Frontend<'a>,
    service: ServiceIx,
    /// Whether the peer may send forwarding headers and any class header.
    trusted: bool,
    /// The domains and class hosts of all services on its listener.
    listener_domains: &'a BTreeSet<String>,
}

impl Builder<'_> {
    fn service(&self) -> &Service {
        &self.fleet.services[self.service.at()]
    }

    /// One virtual host for the domains that select no class, and one for each that does.
    fn virtual_hosts(&self) -> Vec<VirtualHost> {
        let service = self.service();
        let build = |HostPlan { name, domains, class }| {
            let malformed = matchers::malformed_hosts(&domains, self.listener_domains).into_iter();
            let mut routes: Vec<Route> =
                malformed.map(|matcher| self.malformed(&vec![matcher].into(), "host", "malformed")).collect();
            routes.extend(self.selecting_routes(class));
            let routes = tokens::adapt(service, routes);
            let typed_per_filter_config = filters::token_requirement(service).into_iter().collect();
            let routes = secure_cookies::apply(routes, self.frontend, self.trusted);
            let mut host = message!(VirtualHost { name, domains, routes, typed_per_filter_config });
            cors::add_policies(&mut host, service);
            host
        };
        self.host_plans().into_iter().map(build).collect()
    }

    fn host_plans(&self) -> Vec<HostPlan> {
        let service = self.service();
        let by_host = class_hosts(self.fleet, service);
        let mut hosts = Vec::new();
        let general_domains: Vec<String> =
            domains(self.frontend, service).into_iter().filter(|domain| !by_host.contains_key(domain)).collect();
        if !general_domains.is_empty() {
            hosts.push(HostPlan { name: service.name.to_string(), domains: general_domains, class: None });
        }
        for (domain, class) in by_host {
            let name = format!("{}@{domain}", service.name);
            hosts.push(HostPlan { name, domains: vec![domain], class: Some(class) });
        }
        hosts
    }

    /// The routes of a virtual host, which may select `host_class` by itself. They are built one rule at a time.
    fn selecting_routes(&self, host_class: Option<ClassIx>) -> impl Iterator<Item = Route> {
        let fixed: Vec<ClassIx> = self.frontend.class.into_iter().chain(host_class).collect();
        let may_set_class = self.trusted || self.frontend.settings.clients_set_class;
        let rules = selection::rules(self.fleet, self.service, &fixed, may_set_class);
        rules.into_iter().flat_map(|(conditions, selected)| self.rule_routes(&conditions, selected))
    }

    fn rule_routes(&self, conditions: &Conditions, selected: Selected) -> Vec<Route> {
        match selected {
            Selected::Class(class) => self.class_routes(class, conditions, ""),
            Selected::Unmatched(class) => self.class_routes(class, conditions, "unmatched:"),
            Selected::NoClass => vec![self.no_class(conditions)],
            Selected::AmbiguousPath => vec![self.malformed(conditions, "path", "ambiguous")],
            Selected::RemovedSelector => vec![self.lost_selector(conditions, REMOVED_SELECTOR)],
            Selected::InvalidToken => vec![self.invalid_token(conditions)],
            Selected::ForbiddenOrigin => vec![self.forbidden_origin(conditions)],
            Selected::Provisional => self.provisional_routes(conditions),
            Selected::UnverifiedToken => vec![self.lost_selector(conditions, UNVERIFIED_TOKEN)],
        }
    }

    /// All routes for the requests that meet `conditions`, which belong to `class`.
    fn class_routes(&self, class: ClassIx, conditions: &Conditions, tag: &str) -> Vec<Route> {
        let fleet = self.fleet;
        let routes = &self.service().routes;
        let name = format!("{tag}{}", fleet.class_name(class));
        // Normally one refusal covers all paths of an unavailable class. But a route may pass requests to another
        // service that is available, and then each route is decided by itself.
        let names_backend = routes.iter().any(|route| route.options.backend_names().next().is_some());
        let uses_others = names_backend && fleet.permits_group(class, self.group);
        if !uses_others && let Some(refusal) = self.unavailable(class, any_path(conditions), &name) {
            return vec![refusal];
        }
        let mut all = Vec::new();
        for (i, route) in routes.iter().enumerate() {
            let backends = Backends::of(fleet, self.plan, self.group, class, route);
            let class = backends.class;
            let name = format!("{name}#{i}");
            for path in actions::matches(route, conditions) {
                let refusal =
                    if backends.is_shared() { None } else { self.unavailable(class, path.matched.clone(), &name) };
                match refusal.or_else(|| self.closed_redirect(class, route, &path.matched, &name)) {
                    Some(refusal) => all.push(refusal),
                    None => {
                        let own_routes = actions::routes(fleet, class, route, &name, path);
                        all.extend(own_routes.into_iter().map(|own| backends.apply(fleet, self.index, own)));
                    }
                }
            }
        }
        let everything = FleetRoute { prefix: "/".to_owned(), ..Default::default() };
        if !routes.iter().any(|route| route.covers(&everything)) {
            let reply = Reply { status: 404, reason: Refusal::NoRoute, message: "no route has this path".to_owned() };
            all.push(self.refusal(Some(class), any_path(conditions), &format!("{name}#none"), reply));
        }
        all
    }

    /// The refusal for requests of `class`, or `None` if this group's subscribers forward them.
    fn unavailable(&self, class: ClassIx, matched: RouteMatch, name: &str) -> Option<Route> {
        let class_name = self.fleet.class_name(class);
        let reply = match serving(self.fleet, self.plan, class, self.group) {
            RouteOutcome::Routed => return None,
            RouteOutcome::WrongJurisdiction => {
                let permitted = match &self.fleet.classes[class.at()].permitted {
                    Permitted::Anywhere => "anywhere".to_owned(),
                    Permitted::Only(set) => set.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "),
                };
                let here = self.fleet.groups[self.group.at()].jurisdiction;
                let message =
                    format!("class `{class_name}` may not be served from here ({here}). Permitted: {permitted}");
                Reply { status: 451, reason: Refusal::Jurisdiction, message }
            }
            RouteOutcome::NoLocation => {
                let seconds = refusal_header::RETRY_AFTER_SECONDS;
                let message =
                    format!("no permitted place can serve class `{class_name}` now. Try again in {seconds} seconds");
                Reply { status: 503, reason: Refusal::NoLocation, message }
            }
        };
        Some(self.refusal(Some(class), matched, name, reply))
    }

    /// The refusal that replaces a redirect with which clients would send their bodies to a wider class. A new
    /// configuration cannot have one, but a stored one can, and the policy or a deny can narrow a class at any time.
    fn closed_redirect(&self, class: ClassIx, route: &FleetRoute, matched: &RouteMatch, name: &str) -> Option<Route> {
        if !route.options.redirect.as_ref()?.repeats_body() {
            return None;
        }
        let RedirectOutcome::Wider(_) = self.fleet.redirect_outcome(class, route) else { return None };
        let class_name = self.fleet.class_name(class);
        let message = format!("this path's redirect would take class `{class_name}` out of its permitted countries");
        let reply = Reply { status: 451, reason: Refusal::Redirect, message };
        Some(self.refusal(Some(class), matched.clone(), name, reply))
    }

    fn lost_selector(&self, conditions: &Conditions, message: &str) -> Route {
        let reply = Reply { status: 451, reason: Refusal::NoClass, message: message.to_owned() };
        self.refusal(None, any_path(conditions), &format!("{}/selector", self.service().name), reply)
    }

    fn no_class(&self, conditions: &Conditions) -> Route {
        let service = &self.service().name;
        let message = format!("the request does not name exactly one residency class of service `{service}`");
        let reply = Reply { status: 451, reason: Refusal::NoClass, message };
        self.refusal(None, any_path(conditions), &format!("{service}/none"), reply)
    }

    fn malformed(&self, conditions: &Conditions, part: &str, problem: &str) -> Route {
        let reply = Reply { status: 400, reason: Refusal::Malformed, message: format!("the {part} is {problem}") };
        self.refusal(None, any_path(conditions), &format!("{}/{part}", self.service().name), reply)
    }

    fn refusal(&self, class: Option<ClassIx>, matched: RouteMatch, name: &str, reply: Reply) -> Route {
        let metadata = class.and_then(|class| tidegate([(metadata::CLASS, text(self.fleet.class_name(class)))]));
        message!(Route { metadata, ..reply.into_route(matched, name) })
    }
}

fn any_path(conditions: &Conditions) -> RouteMatch {
    let Conditions { headers, claims: dynamic_metadata } = conditions.clone();
    message!(RouteMatch { path_specifier: Some(PathSpecifier::Prefix("/".to_owned())), headers, dynamic_metadata })
}
