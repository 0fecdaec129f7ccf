//! What happens to a request whose class is known: forwarding with its timeouts, retries and rewrites, or a redirect.
//!
//! GET, HEAD and OPTIONS are retried after a reset, a per-try timeout, or a 502, 503 or 504. Other methods are retried only if no byte can have
//! reached a backend: the connection failed or the stream was refused. Envoy's `reset-before-request` is not used,
//! because the gain is less than the cost of one wrongly repeated request. These methods also have no per-try timeout:
//! they cannot be repeated, so giving up early only loses them.

use crate::body_limit;
use crate::matchers;
use crate::redirect_ports;
use crate::retry_search;
use crate::selection::Conditions;
use crate::values::{any, header, millis, string_matcher, text, tidegate, uint};
use envoy_types::pb::envoy::config::core::v3::{
    HeaderValueOption, RoutingPriority, header_value_option::HeaderAppendAction,
};
use envoy_types::pb::envoy::config::route::v3::{
    HeaderMatcher, QueryParameterMatcher, RedirectAction, RetryPolicy, Route, RouteAction, RouteMatch,
    query_parameter_matcher::QueryParameterMatchSpecifier,
    redirect_action::{PathRewriteSpecifier, RedirectResponseCode, SchemeRewriteSpecifier},
    retry_policy::{RetryBackOff, RetryHostPredicate, RetryPriority, retry_host_predicate, retry_priority},
    route::Action,
    route_action::{ClusterSpecifier, HashPolicy, HostRewriteSpecifier, UpgradeConfig, hash_policy},
    route_match::PathSpecifier,
};
use envoy_types::pb::envoy::extensions::retry::host::previous_hosts::v3::PreviousHostsPredicate;
use envoy_types::pb::envoy::extensions::retry::priority::previous_priorities::v3::PreviousPrioritiesConfig;
use envoy_types::pb::envoy::r#type::matcher::v3::{
    RegexMatchAndSubstitute, RegexMatcher, string_matcher::MatchPattern,
};
use envoy_types::pb::google::protobuf::{Duration, UInt64Value};
use tidegate_domain::{
    Affinity, ClassIx, Fleet, Header, HeaderEdits, QueryParam, Redirect, Route as FleetRoute, UrlChange,
};
use tidegate_proto::metadata;
use tidegate_proto::request::{IDLE_DEFAULT_MS, IDLE_MARGIN_MS, WHOLE_PATH};
use tidegate_xds::message;

/// One of the Envoy matches that together select the requests of a route.
pub(crate) struct PathMatch {
    pub(crate) matched: RouteMatch,
    /// Replaces the matched prefix, if the route rewrites or redirects it.
    new_prefix: Option<String>,
}

/// The matches of `route` among the requests that meet `conditions`.
///
/// A prefix that is replaced matches whole path segments only, as in the Gateway API. Otherwise `/api..` could be
/// rewritten to `/..`.
pub(crate) fn matches(route: &FleetRoute, conditions: &Conditions) -> Vec<PathMatch> {
    let options = &route.options;
    let prefix = route.prefix.clone();
    let url = options.redirect.as_ref().map(|redirect| &redirect.url).or(options.rewrite.as_ref());
    let replacement = url.and_then(|url| url.prefix.clone());
    let paths = match replacement {
        new if options.exact => vec![(PathSpecifier::Path(prefix), new)],
        None => vec![(PathSpecifier::Prefix(prefix), None)],
        Some(new) => {
            let directory = |path: &str| format!("{}/", path.trim_end_matches('/'));
            let below = (PathSpecifier::Prefix(directory(&prefix)), Some(directory(&new)));
            let itself = (!prefix.ends_with('/')).then_some((PathSpecifier::Path(prefix), Some(new)));
            itself.into_iter().chain([below]).collect()
        }
    };
    let mut headers = conditions.headers.clone();
    if !options.methods.is_empty() {
        headers.push(matchers::methods(&options.methods.join("|")));
    }
    headers.extend(options.headers.iter().map(|Header { name, value }| matchers::exact(name, value)));
    let with_path = |path| {
        message!(RouteMatch {
            path_specifier: Some(path),
            headers: headers.clone(),
            query_parameters: options.query_params.iter().map(query_matcher).collect(),
            dynamic_metadata: conditions.claims.clone()
        })
    };
    paths.into_iter().map(|(path, new_prefix)| PathMatch { matched: with_path(path), new_prefix }).collect()
}

/// Proxies compare the first parameter of that name, without decoding it.
fn query_matcher(QueryParam { name, value }: &QueryParam) -> QueryParameterMatcher {
    let exact = QueryParameterMatchSpecifier::StringMatch(string_matcher(MatchPattern::Exact(value.clone()), false));
    message!(QueryParameterMatcher { name: name.clone(), query_parameter_match_specifier: Some(exact) })
}

/// The Envoy routes for one of the [`matches()`] of `route`, whose requests belong to `class`. An Envoy route has one
/// retry policy and one circuit breaker, so forwarding takes one for each [`RequestKind`].
pub(crate) fn routes(fleet: &Fleet, class: ClassIx, route: &FleetRoute, name: &str, path: PathMatch) -> Vec<Route> {
    let PathMatch { matched, new_prefix } = path;
    let options = &route.options;
    let mut own_metadata = vec![(metadata::CLASS, text(fleet.class_name(class)))];
    if let Some(limit) = options.response_headers_timeout {
        own_metadata.push((metadata::RESPONSE_HEADERS_TIMEOUT, text(limit.0.to_string())));
    }
    let common = message!(Route {
        metadata: tidegate(own_metadata),
        request_headers_to_add: additions(&options.request_headers),
        request_headers_to_remove: options.request_headers.remove.clone(),
        response_headers_to_add: additions(&options.response_headers),
        response_headers_to_remove: options.response_headers.remove.clone(),
        request_body_buffer_limit: options
            .retry_buffer_bytes
            .map(|bytes| message!(UInt64Value { value: bytes.into() }))
    });
    if let Some(to) = &options.redirect {
        let action = Some(Action::Redirect(redirect(to, new_prefix)));
        let mark = if redirect_ports::keeps_port(route) { redirect_ports::MARK } else { "" };
        return vec![message!(Route {
            name: format!("{name}.redirect{mark}"),
            r#match: Some(matched),
            action,
            ..common
        })];
    }
    let spec = &fleet.classes[class.at()];
    let of_kind = |kind: RequestKind| {
        let mut matched = matched.clone();
        matched.headers.extend(kind.matchers());
        let action = message!(RouteAction {
            prefix_rewrite: new_prefix.clone().unwrap_or_default(),
            ..forward(fleet, class, route, kind)
        });
        let mut own = message!(Route {
            name: format!("{name}.{}", kind.name()),
            r#match: Some(matched),
            // Envoy counts the route's requests in `vhost.HOST.route.PREFIX.upstream_rq_*`.
            stat_prefix: format!("{}.{}.{}", fleet.services[spec.service.at()].name, spec.name, kind.name()),
            action: Some(Action::Route(action)),
            ..common.clone()
        });
        // A handshake has no body. Envoy would take the WebSocket's data for one, and wait for its end.
        if let Some(bytes) = options.max_body_bytes
            && kind != RequestKind::WebSocket
        {
            body_limit::set(&mut own, bytes);
        }
        own
    };
    [RequestKind::WebSocket, RequestKind::Safe, RequestKind::Other].map(of_kind).into()
}

/// The requests of a route that are forwarded alike.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RequestKind {
    WebSocket,
    /// GET, HEAD and OPTIONS.
    Safe,
    Other,
}

impl RequestKind {
    fn name(self) -> &'static str {
        match self {
            Self::WebSocket => "websocket",
            Self::Safe => "safe",
            Self::Other => "other",
        }
    }

    pub(crate) fn matchers(self) -> Vec<HeaderMatcher> {
        match self {
            // Both proxies remove this header before routing, unless it is part of a WebSocket's handshake.
            Self::WebSocket => vec![matchers::presence("upgrade", true), matchers::exact(":method", "GET")],
            Self::Safe => vec![matchers::methods("GET|HEAD|OPTIONS")],
            Self::Other => Vec::new(),
        }
    }

    fn may_be_repeated(self) -> bool {
        self != Self::Other
    }
}

pub(crate) fn websocket_upgrade() -> UpgradeConfig {
    message!(UpgradeConfig { upgrade_type: "websocket".to_owned() })
}

fn additions(edits: &HeaderEdits) -> Vec<HeaderValueOption> {
    // Envoy reads `%` in a header's value as the start of a variable, so a literal one is doubled.
    let set = |Header { name, value }: &Header| header(name, &value.replace('%', "%%"));
    let add = |new: &Header| {
        message!(HeaderValueOption { append_action: HeaderAppendAction::AppendIfExistsOrAdd as i32, ..set(new) })
    };
    edits.set.iter().map(set).chain(edits.add.iter().map(add)).collect()
}

pub(crate) fn redirect(to: &Redirect, new_prefix: Option<String>) -> RedirectAction {
    let whole_path = to.url.path.clone().map(PathRewriteSpecifier::PathRedirect);
    message!(RedirectAction {
        scheme_rewrite_specifier: to.scheme.clone().map(SchemeRewriteSpecifier::SchemeRedirect),
        host_redirect: to.url.hostname.clone().unwrap_or_default(),
        port_redirect: to.port.map_or(0, u32::from),
        path_rewrite_specifier: new_prefix.map(PathRewriteSpecifier::PrefixRewrite).or(whole_path),
        response_code: match to.status {
            301 => RedirectResponseCode::MovedPermanently,
            303 => RedirectResponseCode::SeeOther,
            307 => RedirectResponseCode::TemporaryRedirect,
            308 => RedirectResponseCode::PermanentRedirect,
            _ => RedirectResponseCode::Found,
        } as i32
    })
}

fn forward(fleet: &Fleet, class: ClassIx, route: &FleetRoute, kind: RequestKind) -> RouteAction {
    let service = &fleet.services[fleet.classes[class.at()].service.at()];
    let UrlChange { hostname, path, prefix: _ } = route.options.rewrite.clone().unwrap_or_default();
    let whole_path = message!(RegexMatcher { regex: WHOLE_PATH.to_owned() });
    let is_websocket = kind == RequestKind::WebSocket;
    let is_stream = is_websocket || route.is_for_streams();
    let policy = retry_policy(route, kind);
    // The policy also holds the per-try timeout, which applies without retries too.
    let needs_policy = route.retries > 0 || policy.per_try_timeout.is_some();
    message!(RouteAction {
        cluster_specifier: Some(ClusterSpecifier::Cluster(crate::names::cluster(fleet, class))),
        // 0 disables the timeout, in Envoy as in Tidegate.
        timeout: millis(route.timeout.0),
        idle_timeout: idle_timeout(route),
        // This repeats Envoy's default.
        flush_timeout: route.options.idle_timeout.and_then(|time| millis(time.0)),
        // Open streams could use up the limit on requests. Envoy keeps one circuit breaker per priority, so streams get
        // the high one.
        priority: if is_stream { RoutingPriority::High } else { RoutingPriority::Default } as i32,
        retry_policy: needs_policy.then_some(policy),
        // Both proxies stop the route's timeouts once the handshake has succeeded.
        upgrade_configs: Vec::from_iter(is_websocket.then(websocket_upgrade)),
        host_rewrite_specifier: hostname.map(HostRewriteSpecifier::HostRewriteLiteral),
        regex_rewrite: path
            .map(|substitution| message!(RegexMatchAndSubstitute { pattern: Some(whole_path), substitution })),
        hash_policy: service.upstream.affinity.iter().map(hash_policy).collect()
    })
}

/// How long a request may pass no data in either direction. `None` leaves Envoy's default.
fn idle_timeout(route: &FleetRoute) -> Option<Duration> {
    match (route.options.idle_timeout, route.timeout.0) {
        (Some(configured), _) => millis(configured.0),
        // Streams may be quiet for long.
        (None, 0) if route.is_for_streams() => millis(0),
        (None, 0) => millis(IDLE_DEFAULT_MS),
        // The default would end a silent request before the route's timeout does.
        (None, timeout) if timeout >= IDLE_DEFAULT_MS => millis(timeout.saturating_add(IDLE_MARGIN_MS)),
        (None, _) => None,
    }
}

pub(crate) fn hash_policy(Affinity { name, cookie_lifetime }: &Affinity) -> HashPolicy {
    let source = match cookie_lifetime {
        Some(lifetime) => hash_policy::PolicySpecifier::Cookie(message!(hash_policy::Cookie {
            name: name.clone(),
            ttl: millis(lifetime.0),
            path: "/".to_owned()
        })),
        None => hash_policy::PolicySpecifier::Header(message!(hash_policy::Header {
            header_name: name.clone(),
            regex_rewrite: None
        })),
    };
    message!(HashPolicy { policy_specifier: Some(source), terminal: false })
}

fn retry_policy(route: &FleetRoute, kind: RequestKind) -> RetryPolicy {
    let predicate = message!(RetryHostPredicate {
        name: "envoy.retry_host_predicates.previous_hosts".to_owned(),
        config_type: Some(retry_host_predicate::ConfigType::TypedConfig(any(&message!(PreviousHostsPredicate {})))),
    });
    // A cloud outage takes all its hosts, so another host in the split is likely dead too, while a location outside the
    // split rarely is. Each retry therefore goes to another priority: the split, then the spill rings in their
    // authorized order, then the split again. All of these are permitted locations.
    let every_retry = message!(PreviousPrioritiesConfig { update_frequency: 1 });
    let elsewhere = message!(RetryPriority {
        name: "envoy.retry_priorities.previous_priorities".to_owned(),
        config_type: Some(retry_priority::ConfigType::TypedConfig(any(&every_retry))),
    });
    let (retry_on, retriable_status_codes) = match &route.options.retry_statuses {
        _ if !kind.may_be_repeated() => ("connect-failure,refused-stream", Vec::new()),
        // A 500 comes from a page that has done its work, and would do it again in every region.
        None => ("connect-failure,refused-stream,reset,gateway-error", Vec::new()),
        Some(statuses) => ("connect-failure,refused-stream,reset,retriable-status-codes", statuses.codes.clone()),
    };
    let has_per_try_timeout = kind.may_be_repeated() && route.per_try_timeout.0 > 0;
    message!(RetryPolicy {
        retry_on: retry_on.to_owned(),
        num_retries: uint(u32::from(route.retries)),
        retriable_status_codes,
        per_try_timeout: if has_per_try_timeout { millis(route.per_try_timeout.0) } else { None },
        retry_host_predicate: vec![predicate],
        retry_priority: Some(elsewhere),
        host_selection_retry_max_attempts: retry_search::SHORT,
        // The retry goes to another location, so waiting gains nothing.
        retry_back_off: Some(message!(RetryBackOff { base_interval: millis(5), max_interval: millis(50) }))
    })
}
