//! Parses and evaluates route configurations: select the virtual host, then the first route whose matchers all pass.
//!
//! Implements the Envoy matching rules that the control plane uses: exact host, then the longest `*.suffix`, then `*`;
//! routes in order. A missing header fails every value matcher, even an inverted one, unless it is treated as empty.
//! Each value of a repeated header is checked separately. Other matchers and actions are rejected.

use super::backends::{self, WeightedCluster};
use super::cors::CorsTable;
use super::edits::{self, Affinity, HeaderEdits, PathEdit, Redirect};
use super::field_name::{self, FieldName};
use super::metadata_match::MetadataMatch;
use super::query::QueryParam;
use super::{InvalidResourceError, decode, duration, only_fields, refused, text};
use crate::jwt::Tokens;
use envoy_types::pb::envoy::config::core::v3::{RoutingPriority, data_source};
use envoy_types::pb::envoy::config::route::v3::{
    self as pb, DirectResponseAction, RetryPolicy, RouteAction, RouteConfiguration,
    header_matcher::HeaderMatchSpecifier, route::Action as PbAction, route_action::UpgradeConfig,
    route_match::PathSpecifier,
};
use envoy_types::pb::envoy::extensions::filters::http::buffer::v3::{BufferPerRoute, buffer_per_route::Override};
use envoy_types::pb::envoy::extensions::filters::http::jwt_authn::v3::{
    PerRouteConfig, per_route_config::RequirementSpecifier,
};
use envoy_types::pb::envoy::r#type::matcher::v3::{StringMatcher, string_matcher::MatchPattern};
use envoy_types::pb::google::protobuf::Any;
use envoy_types::pb::google::protobuf::value::Kind;
use regex::bytes::Regex;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tidegate_proto::backend_check::{self, BackendCheck};
use tidegate_proto::request::{IDLE_DEFAULT_MS, IDLE_MARGIN_MS, PREFLIGHT_ROUTE, RECYCLING_ROUTE_PREFIX};
use tidegate_proto::{extensions, metadata, refusal};

/// Failures that trigger a retry. In addition, only safe methods are ever sent twice.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct RetryOn {
    pub(crate) connect_failure: bool,
    pub(crate) reset: bool,
    pub(crate) gateway_error: bool,
    pub(crate) any_5xx: bool,
    /// Further statuses: bit 0 is 500, bit 1 is 501, and so on.
    pub(crate) statuses: u128,
}

/// Sends a request to a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Forward {
    pub(crate) class: String,
    /// The route's only cluster, or the first of `weighted_clusters`.
    pub(crate) cluster: String,
    /// Empty if the route has no weights.
    pub(crate) weighted_clusters: Vec<WeightedCluster>,
    /// The time from the end of the request to the end of the response, if there is a limit.
    pub(crate) timeout: Option<Duration>,
    /// The time from the end of the request to the response's headers, over all attempts. gRPC calls do not have it.
    pub(crate) response_headers_timeout: Option<Duration>,
    /// The longest time without data in either direction, if there is a limit.
    pub(crate) idle_timeout: Option<Duration>,
    /// Timeout for the response headers of one attempt.
    pub(crate) per_try_timeout: Option<Duration>,
    pub(crate) retries: u32,
    pub(crate) retry_on: RetryOn,
    /// Whether WebSocket upgrades are allowed. No other upgrade ever is.
    pub(crate) websocket: bool,
    /// Whether requests count against the cluster's limit for streams (the high priority).
    pub(crate) is_stream: bool,
    pub(crate) body_max: Option<usize>,
    pub(crate) affinity: Option<Affinity>,
    pub(crate) new_host: Option<String>,
    pub(crate) new_path: Option<PathEdit>,
    pub(crate) request_headers: HeaderEdits,
    pub(crate) response_headers: HeaderEdits,
}

impl Forward {
    /// Whether it has `timeout: none`, so that its requests may wait and stay open for any time.
    pub(crate) fn is_for_streams(&self) -> bool {
        self.timeout.is_none() && self.response_headers_timeout.is_none()
    }
}

/// A response that the edge sends without contacting a backend.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DirectResponse {
    pub(crate) class: Option<String>,
    pub(crate) status: u16,
    pub(crate) headers: Vec<(http::HeaderName, http::HeaderValue)>,
    pub(crate) body: bytes::Bytes,
    pub(crate) checks: RouteChecks,
}

/// The checks of backends that a health URL reads.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct RouteChecks {
    /// The response reports their results.
    pub(crate) reported: Vec<BackendCheck>,
    /// See [`backend_check::IDS_KEY`].
    pub(crate) required_ids: Vec<u64>,
}

impl DirectResponse {
    /// Why the request is refused. `None` for the response of a health URL.
    pub(crate) fn refusal(&self) -> Option<&str> {
        let (_, reason) = self.headers.iter().find(|(name, _)| name == refusal::HEADER)?;
        reason.to_str().ok()
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Action {
    Forward(Arc<Forward>),
    Direct(Arc<DirectResponse>),
    Redirect(Arc<Redirect>),
}

impl Action {
    pub(crate) fn class(&self) -> Option<&str> {
        match self {
            Self::Forward(forward) => Some(&forward.class),
            Self::Direct(direct) => direct.class.as_deref(),
            Self::Redirect(redirect) => redirect.class.as_deref(),
        }
    }
}

#[derive(Debug, Clone)]
enum Pattern {
    Present,
    Exact(String),
    Prefix(String),
    Suffix(String),
    Contains(String),
    /// A regular expression that is a list of plain words.
    OneOf(Vec<String>),
    Regex(Arc<Regex>),
}

#[derive(Debug, Clone)]
struct Matcher {
    name: FieldName,
    pattern: Pattern,
    ignore_case: bool,
    invert: bool,
    missing_is_empty: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Path {
    Prefix(String),
    Exact(String),
}

#[derive(Debug, Clone)]
struct Route {
    path: Path,
    case_sensitive: bool,
    matchers: Vec<Matcher>,
    metadata: Vec<MetadataMatch>,
    query: Vec<QueryParam>,
    action: Action,
}

/// Access to a request's headers, for route matching.
pub(crate) trait RequestHeaders {
    /// Tests each value of a header, or of `:method`, `:path` or `:authority`, stopping at the first match.
    /// Returns whether any matched, or `None` if the header is absent.
    fn any_value(&self, name: &FieldName, predicate: &mut dyn FnMut(&[u8]) -> bool) -> Option<bool>;

    /// The request's verified tokens.
    fn tokens(&self) -> Option<&Tokens> {
        None
    }
}

#[derive(Debug, Clone)]
pub(crate) struct VirtualHost {
    routes: Vec<Route>,
    pub(crate) cors: Option<CorsTable>,
    /// Name of the listener's verifier for the bearer tokens of its requests.
    pub(crate) token_verifier: Option<String>,
}

impl VirtualHost {
    /// The action of the first route that matches. `path` has no query.
    pub(crate) fn find(&self, path: &str, request: &dyn RequestHeaders) -> Option<&Action> {
        self.routes.iter().find(|route| route.matches(path, request)).map(|route| &route.action)
    }
}

/// The routes of one listener.
#[derive(Debug, Clone, Default)]
pub(crate) struct RouteTable {
    hosts: Vec<VirtualHost>,
    /// This and the next two fields map domains to indexes into `hosts`.
    exact: BTreeMap<String, usize>,
    /// With the dot: `.example.org`.
    suffixes: BTreeMap<String, usize>,
    any: Option<usize>,
    /// Length of the longest suffix, which bounds the lookups that a client's host can cause.
    suffix_bytes_max: usize,
    ignore_port: bool,
    /// Whether each request ends its client's connection. The control plane marks either all routes or none.
    pub(crate) recycles: bool,
    /// Whether some virtual host has a CORS policy.
    pub(crate) has_cors: bool,
}

impl RouteTable {
    #[cfg(any(test, feature = "fuzzing"))]
    pub(crate) fn find(&self, host: &str, target: &str, request: &dyn RequestHeaders) -> Option<&Action> {
        self.host(host)?.find(target.split('?').next()?, request)
    }

    pub(crate) fn host(&self, host: &str) -> Option<&VirtualHost> {
        let host = if self.ignore_port { without_port(host) } else { host };
        let lower_case;
        let host = if host.bytes().any(|byte| byte.is_ascii_uppercase()) {
            lower_case = host.to_ascii_lowercase();
            lower_case.as_str()
        } else {
            host
        };
        let by_suffix = || {
            // The longest suffix wins, and the wildcard matches at least one character.
            let first = host.len().saturating_sub(self.suffix_bytes_max).max(1);
            (first..host.len()).find_map(|at| self.suffixes.get(host.get(at..)?)).copied()
        };
        let index = self.exact.get(host).copied().or_else(by_suffix).or(self.any)?;
        self.hosts.get(index)
    }

    /// The names of all clusters that a route leads to.
    pub(crate) fn clusters(&self) -> impl Iterator<Item = &str> {
        let forwards = self.hosts.iter().flat_map(|host| &host.routes).filter_map(|route| match &route.action {
            Action::Forward(forward) => Some(forward),
            Action::Direct(_) | Action::Redirect(_) => None,
        });
        forwards.flat_map(|forward| {
            let others = forward.weighted_clusters.iter().skip(1).map(|cluster| cluster.name.as_str());
            std::iter::once(forward.cluster.as_str()).chain(others)
        })
    }
}

/// Removes the port, if there is one. The colons inside an IPv6 address, as in `[::1]`, do not start a port.
fn without_port(host: &str) -> &str {
    match host.rsplit_once(':') {
        Some((name, _)) if !name.contains(':') || name.ends_with(']') => name,
        Some(_) | None => host,
    }
}

impl Route {
    fn matches(&self, path: &str, request: &dyn RequestHeaders) -> bool {
        let fits = match (&self.path, self.case_sensitive) {
            (Path::Prefix(prefix), true) => path.starts_with(prefix.as_str()),
            (Path::Exact(whole), true) => path == whole,
            (Path::Prefix(prefix), false) => {
                path.get(..prefix.len()).is_some_and(|start| start.eq_ignore_ascii_case(prefix))
            }
            (Path::Exact(whole), false) => path.eq_ignore_ascii_case(whole),
        };
        let has_param =
            |param: &QueryParam| request.any_value(&field_name::PATH, &mut |target| param.is_in(target)) == Some(true);
        fits && self.metadata.iter().all(|m| m.matches(request.tokens()))
            && self.matchers.iter().all(|m| m.matches(request))
            && self.query.iter().all(has_param)
    }
}

impl Matcher {
    fn matches(&self, request: &dyn RequestHeaders) -> bool {
        let found = request.any_value(&self.name, &mut |value| self.value_matches(value));
        match (&self.pattern, found) {
            (Pattern::Present, found) => found.is_some() != self.invert,
            (_, Some(matched)) => matched != self.invert,
            (_, None) if self.missing_is_empty => self.value_matches(b"") != self.invert,
            (_, None) => false,
        }
    }

    fn value_matches(&self, value: &[u8]) -> bool {
        // A service with path classes tests many prefixes on each request, so this case must not allocate.
        if let (Pattern::Prefix(text), true) = (&self.pattern, self.ignore_case) {
            return value.get(..text.len()).is_some_and(|start| start.eq_ignore_ascii_case(text.as_bytes()));
        }
        let folded;
        let value = if self.ignore_case {
            folded = value.to_ascii_lowercase();
            folded.as_slice()
        } else {
            value
        };
        match &self.pattern {
            Pattern::Present => true,
            Pattern::Exact(text) => value == text.as_bytes(),
            Pattern::Prefix(text) => value.starts_with(text.as_bytes()),
            Pattern::Suffix(text) => value.ends_with(text.as_bytes()),
            Pattern::Contains(text) => {
                text.is_empty() || value.windows(text.len().max(1)).any(|part| part == text.as_bytes())
            }
            Pattern::OneOf(alternatives) => alternatives.iter().any(|w| value == w.as_bytes()),
            Pattern::Regex(regex) => regex.is_match(value),
        }
    }
}

pub(crate) fn route_table(name: &str, value: &[u8]) -> Result<RouteTable, InvalidResourceError> {
    let config: RouteConfiguration = decode("routes", name, value)?;
    if config.name != name {
        return refused(format!("routes `{name}`: the resource is named `{}`", config.name));
    }
    let prefix = format!("routes `{name}`: ");
    only_fields!(prefix, &config; name, virtual_hosts, ignore_port_in_host_matching, request_headers_to_remove)?;
    let mut parser = RouteParser { removed_headers: &config.request_headers_to_remove, regexes: BTreeMap::new() };
    let mut table = RouteTable { ignore_port: config.ignore_port_in_host_matching, ..RouteTable::default() };
    for (at, host) in config.virtual_hosts.iter().enumerate() {
        if host.matcher.is_some() {
            let host = &host.name;
            return refused(format!("routes `{name}`: host `{host}` has a matcher tree, which is not supported"));
        }
        only_fields!(prefix, host; name, domains, routes, typed_per_filter_config)?;
        for domain in &host.domains {
            let domain = domain.to_ascii_lowercase();
            let is_duplicate = match domain.as_str() {
                "*" => table.any.replace(at).is_some(),
                suffix if suffix.starts_with('*') => {
                    let suffix = suffix[1..].to_owned();
                    table.suffix_bytes_max = table.suffix_bytes_max.max(suffix.len());
                    table.suffixes.insert(suffix, at).is_some()
                }
                wild if wild.contains('*') => {
                    return refused(format!("routes `{name}`: domain `{wild}` has an unsupported wildcard"));
                }
                _ => table.exact.insert(domain.clone(), at).is_some(),
            };
            if is_duplicate {
                return refused(format!("routes `{name}`: domain `{domain}` is listed twice"));
            }
        }
        table.recycles |= host.routes.iter().any(|route| route.name.starts_with(RECYCLING_ROUTE_PREFIX));
        let mut filter_configs = host.typed_per_filter_config.clone();
        let cors = filter_configs.remove(extensions::CORS).map(|config| CorsTable::parse(&config)).transpose()?;
        table.has_cors |= cors.is_some();
        // Only Envoy needs a route for preflights. The edge answers them from the CORS table.
        let own_routes = host.routes.iter().filter(|route| !route.name.ends_with(PREFLIGHT_ROUTE));
        let routes = own_routes.map(|r| parser.route(r).map_err(|e| in_route(name, &r.name, &e)));
        let token_verifier = match filter_config::<PerRouteConfig>(&filter_configs, extensions::JWT)? {
            None => None,
            Some(PerRouteConfig {
                requirement_specifier: Some(RequirementSpecifier::RequirementName(name)), ..
            }) => Some(name),
            Some(_) => return refused(format!("{prefix}only a named token requirement is supported")),
        };
        table.hosts.push(VirtualHost { routes: routes.collect::<Result<_, _>>()?, cors, token_verifier });
    }
    Ok(table)
}

fn in_route(table: &str, route: &str, error: &InvalidResourceError) -> InvalidResourceError {
    InvalidResourceError(format!("routes `{table}`, route `{route}`: {error}"))
}

/// The settings for the filter `name`, which must be the only one that has any.
fn filter_config<M: prost::Name + Default>(
    configs: &HashMap<String, Any>,
    name: &str,
) -> Result<Option<M>, InvalidResourceError> {
    if let Some(other) = configs.keys().find(|other| *other != name) {
        return refused(format!("the setting `typed_per_filter_config` is not supported for `{other}`"));
    }
    configs.get(name).map(|config| decode("filter", name, &config.value)).transpose()
}

struct RouteParser<'a> {
    /// Removed from every forwarded request.
    removed_headers: &'a [String],
    /// Compiled regexes by their text. They are shared, because many routes repeat the same few and each is large.
    regexes: BTreeMap<String, Arc<Regex>>,
}

impl RouteParser<'_> {
    fn route(&mut self, route: &pb::Route) -> Result<Route, InvalidResourceError> {
        let Some(matching) = &route.r#match else { return refused("it has no `match`") };
        let (path, length) = match &matching.path_specifier {
            Some(PathSpecifier::Prefix(prefix)) => (Path::Prefix(prefix.clone()), prefix.len()),
            Some(PathSpecifier::Path(path)) => (Path::Exact(path.clone()), path.len()),
            _ => return refused("this kind of path match is not supported"),
        };
        if only_fields!(matching; path_specifier, case_sensitive, headers, query_parameters, dynamic_metadata).is_err()
        {
            return refused("only path, query and header matching is supported");
        }
        let class = text(route.metadata.as_ref(), metadata::CLASS);
        let action = match &route.action {
            Some(PbAction::Route(action)) => {
                Action::Forward(Arc::new(forward(route, action, class, length, self.removed_headers)?))
            }
            Some(PbAction::DirectResponse(direct)) => Action::Direct(Arc::new(direct_response(route, direct, class)?)),
            Some(PbAction::Redirect(redirect)) => {
                let headers = edits::headers(&route.response_headers_to_add, &route.response_headers_to_remove)?;
                Action::Redirect(Arc::new(edits::redirect(redirect, length, class, headers)?))
            }
            _ => return refused("this kind of action is not supported"),
        };
        only_fields!(route; name, r#match, metadata, stat_prefix, action, typed_per_filter_config,
            request_headers_to_add, request_headers_to_remove, response_headers_to_add, response_headers_to_remove,
            request_body_buffer_limit)?;
        let headers = matching.headers.iter().map(|header| matcher(header, &mut self.regexes));
        let matchers = headers.collect::<Result<_, _>>()?;
        let metadata = matching.dynamic_metadata.iter().map(MetadataMatch::parse).collect::<Result<_, _>>()?;
        let query = matching.query_parameters.iter().map(QueryParam::parse).collect::<Result<_, _>>()?;
        let case_sensitive = matching.case_sensitive.as_ref().is_none_or(|v| v.value);
        Ok(Route { path, case_sensitive, matchers, metadata, query, action })
    }
}

fn websocket(upgrade: &UpgradeConfig) -> bool {
    upgrade.upgrade_type.eq_ignore_ascii_case("websocket") && upgrade.enabled.as_ref().is_none_or(|e| e.value)
}

/// `matched` is the length of the route's path or prefix.
fn forward(
    route: &pb::Route,
    action: &RouteAction,
    class: Option<String>,
    matched: usize,
    removed_headers: &[String],
) -> Result<Forward, InvalidResourceError> {
    let (cluster, weighted_clusters) = backends::clusters(action)?;
    only_fields!(action; cluster_specifier, timeout, idle_timeout, flush_timeout, priority, retry_policy, upgrade_configs,
        prefix_rewrite, regex_rewrite, host_rewrite_specifier, hash_policy)?;
    let (new_host, new_path) = edits::rewrite(action, matched)?;
    let buffer_config = filter_config::<BufferPerRoute>(&route.typed_per_filter_config, extensions::BUFFER)?;
    let body_max = match buffer_config.and_then(|config| config.r#override) {
        Some(Override::Buffer(buffer)) => buffer.max_request_bytes.map(|bytes| bytes.value as usize),
        Some(Override::Disabled(_)) | None => None,
        Some(_) => return refused("a route can only set or disable its buffer"),
    };
    let policy = action.retry_policy.as_ref();
    let timeout = duration(action.timeout.as_ref()).unwrap_or(Duration::from_secs(15));
    Ok(Forward {
        class: class.unwrap_or_else(|| cluster.clone()),
        cluster,
        weighted_clusters,
        idle_timeout: idle_timeout(action, timeout),
        timeout: (!timeout.is_zero()).then_some(timeout),
        response_headers_timeout: response_headers_timeout(route)?,
        is_stream: action.priority == RoutingPriority::High as i32,
        websocket: action.upgrade_configs.iter().any(websocket),
        per_try_timeout: duration(policy.and_then(|p| p.per_try_timeout.as_ref())).filter(|d| !d.is_zero()),
        retries: policy.map_or(0, |p| p.num_retries.as_ref().map_or(1, |n| n.value)),
        retry_on: policy.map_or(Ok(RetryOn::default()), retry_on)?,
        body_max,
        affinity: edits::affinity(&action.hash_policy)?,
        new_host,
        new_path,
        request_headers: edits::headers(
            &route.request_headers_to_add,
            &[removed_headers, &route.request_headers_to_remove].concat(),
        )?,
        response_headers: edits::headers(&route.response_headers_to_add, &route.response_headers_to_remove)?,
    })
}

fn response_headers_timeout(route: &pb::Route) -> Result<Option<Duration>, InvalidResourceError> {
    let Some(stated) = text(route.metadata.as_ref(), metadata::RESPONSE_HEADERS_TIMEOUT) else { return Ok(None) };
    match stated.parse::<u32>() {
        Ok(ms) => Ok(Some(Duration::from_millis(ms.into()))),
        Err(_) => refused(format!("`{stated}` is no number of milliseconds")),
    }
}

/// The route's idle timeout. If it states none, the default never ends a request before its `timeout` does.
fn idle_timeout(action: &RouteAction, timeout: Duration) -> Option<Duration> {
    match duration(action.idle_timeout.as_ref()) {
        Some(stated) => (!stated.is_zero()).then_some(stated),
        None if timeout.is_zero() => None,
        None => Some(Duration::from_millis(IDLE_DEFAULT_MS).max(timeout + Duration::from_millis(IDLE_MARGIN_MS))),
    }
}

fn retry_on(policy: &RetryPolicy) -> Result<RetryOn, InvalidResourceError> {
    // A retry always goes to another provider or host at once, which is the purpose of the last four fields.
    only_fields!(policy; retry_on, retriable_status_codes, num_retries, per_try_timeout,
        retry_host_predicate, retry_priority, host_selection_retry_max_attempts, retry_back_off)?;
    let mut on = RetryOn::default();
    for condition in policy.retry_on.split(',').map(str::trim).filter(|w| !w.is_empty()) {
        match condition {
            "connect-failure" | "refused-stream" => on.connect_failure = true,
            "reset" => on.reset = true,
            "gateway-error" => on.gateway_error = true,
            "5xx" => on.any_5xx = true,
            "retriable-status-codes" => {
                for status in &policy.retriable_status_codes {
                    if !(500..600).contains(status) {
                        return refused(format!("retries on the status {status} are not supported"));
                    }
                    on.statuses |= 1 << (status - 500);
                }
            }
            other => return refused(format!("retries on `{other}` are not supported")),
        }
    }
    Ok(on)
}

fn direct_response(
    route: &pb::Route,
    direct: &DirectResponseAction,
    class: Option<String>,
) -> Result<DirectResponse, InvalidResourceError> {
    let status = u16::try_from(direct.status).ok().filter(|s| (200..600).contains(s));
    let Some(status) = status else { return refused(format!("{} is not a valid status", direct.status)) };
    let body = match direct.body.as_ref().and_then(|b| b.specifier.as_ref()) {
        None => bytes::Bytes::new(),
        Some(data_source::Specifier::InlineString(text)) => bytes::Bytes::copy_from_slice(text.as_bytes()),
        Some(data_source::Specifier::InlineBytes(all)) => bytes::Bytes::copy_from_slice(all),
        Some(_) => return refused("only inline bodies are supported"),
    };
    let headers = edits::headers(&route.response_headers_to_add, &[])?.add;
    let checks = RouteChecks {
        reported: backend_checks(route).unwrap_or_default(),
        required_ids: required_ids(route).unwrap_or_default(),
    };
    Ok(DirectResponse { class, status, headers, body, checks })
}

fn required_ids(route: &pb::Route) -> Option<Vec<u64>> {
    let fields = &route.metadata.as_ref()?.filter_metadata.get(backend_check::NAMESPACE)?.fields;
    let Kind::StringValue(ids) = fields.get(backend_check::IDS_KEY)?.kind.as_ref()? else { return None };
    ids.split(',').map(|id| u64::from_str_radix(id, 16).ok()).collect()
}

fn backend_checks(route: &pb::Route) -> Option<Vec<BackendCheck>> {
    let fields = &route.metadata.as_ref()?.filter_metadata.get(backend_check::NAMESPACE)?.fields;
    let Kind::ListValue(list) = fields.get(backend_check::KEY)?.kind.as_ref()? else { return None };
    let checks = list.values.iter().map(|value| match &value.kind {
        Some(Kind::StringValue(text)) => BackendCheck::decode(text),
        _ => None,
    });
    checks.collect()
}

fn matcher(
    header: &pb::HeaderMatcher,
    regexes: &mut BTreeMap<String, Arc<Regex>>,
) -> Result<Matcher, InvalidResourceError> {
    let mut ignore_case = false;
    let mut invert = header.invert_match;
    let pattern = match &header.header_match_specifier {
        None => Pattern::Present,
        Some(HeaderMatchSpecifier::PresentMatch(present)) => {
            // `present_match: false` asks for the header to be absent, which is the inverted test.
            invert ^= !present;
            Pattern::Present
        }
        Some(HeaderMatchSpecifier::StringMatch(matcher)) => {
            ignore_case = matcher.ignore_case;
            string_pattern(matcher, regexes)?
        }
        Some(_) => return refused(format!("the matcher for header `{}` is not supported", header.name)),
    };
    Ok(Matcher {
        name: FieldName::new(header.name.to_ascii_lowercase()),
        pattern,
        ignore_case,
        invert,
        missing_is_empty: header.treat_missing_header_as_empty,
    })
}

fn string_pattern(
    matcher: &StringMatcher,
    regexes: &mut BTreeMap<String, Arc<Regex>>,
) -> Result<Pattern, InvalidResourceError> {
    let fold = |text: &String| if matcher.ignore_case { text.to_ascii_lowercase() } else { text.clone() };
    match &matcher.match_pattern {
        Some(MatchPattern::Exact(text)) => Ok(Pattern::Exact(fold(text))),
        Some(MatchPattern::Prefix(text)) => Ok(Pattern::Prefix(fold(text))),
        Some(MatchPattern::Suffix(text)) => Ok(Pattern::Suffix(fold(text))),
        Some(MatchPattern::Contains(text)) => Ok(Pattern::Contains(fold(text))),
        Some(MatchPattern::SafeRegex(regex)) => {
            let alternatives: Vec<String> = regex.regex.split('|').map(str::to_owned).collect();
            let plain =
                |w: &String| !w.is_empty() && w.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_/ ".contains(&b));
            if alternatives.iter().all(plain) {
                return Ok(Pattern::OneOf(alternatives));
            }
            let text = &regex.regex;
            if !regexes.contains_key(text) {
                let whole = regex::bytes::RegexBuilder::new(&format!("^(?:{text})$")).size_limit(1 << 20).build();
                let whole = whole.or_else(|_| refused(format!("the regex `{text}` is invalid or too large")))?;
                regexes.insert(text.clone(), Arc::new(whole));
            }
            Ok(Pattern::Regex(Arc::clone(&regexes[text])))
        }
        _ => refused("this kind of string match is not supported"),
    }
}
