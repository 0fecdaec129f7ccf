//! A service's routes, and the checks that keep a route from changing a request's class.

use super::service::{host, path};
use super::text::{covers, is_method, port, positive_duration, unit};
use super::{PartialFleet, backends, cors, name, selectors};
use crate::diagnostic::{Sink, Src};
use crate::raw::{At, HeaderModifierSpec, HeaderSpec, PathModifierSpec, QueryParamSpec, Raw, RedirectSpec, RouteSpec};
use crate::{redirects, units};
use tidegate_domain::redirect::is_below;
use tidegate_domain::{
    ClassMatch, Fleet, Header, HeaderEdits, HealthCheck, Millis, Name, Permitted, QueryParam, Redirect, RetryStatuses,
    Route, RouteOptions, Service, UrlChange,
};

/// Retries of a route that states none.
pub(super) const DEFAULT_RETRIES: u8 = 2;
/// How long a route without `timeout` waits for response headers. Nothing limits its total time, which would cut
/// downloads and streams.
const RESPONSE_HEADERS_TIMEOUT: Millis = Millis(60_000);
/// Maximum retries per request. The retry budget limits retries overall; this limits one client's wait.
const RETRIES_MAX: u8 = 8;
/// Largest `maxBodySize`. Proxies hold such bodies in memory.
const BODY_MAX: u64 = 100 << 20;

pub(super) fn lower(specs: Option<&At<Vec<At<RouteSpec>>>>, src: &Src, sink: &mut Sink) -> Vec<Route> {
    let Some(specs) = specs else { return vec![route(&RouteSpec::default(), "/", src, "spec.routes", sink)] };
    if specs.value.is_empty() {
        sink.error(src, specs.line, "spec.routes", "a service needs a route", "add one with `prefix: /`");
    }
    let mut routes: Vec<Route> = Vec::new();
    for (i, At { value: spec, line }) in specs.value.iter().enumerate() {
        let key = format!("spec.routes[{i}]");
        let (matched, match_key) = match (&spec.prefix, &spec.path) {
            (Some(prefix), None) => (prefix, format!("{key}.prefix")),
            (None, Some(path)) => (path, format!("{key}.path")),
            _ => {
                sink.error(src, *line, &key, "a route matches by `prefix` or by `path`", "set exactly one of them");
                continue;
            }
        };
        let route = route(spec, &matched.value, src, &key, sink);
        let prefix = &matched.value;
        if !prefix.starts_with('/') || prefix.contains(|c: char| c.is_whitespace() || c.is_control()) {
            let what = format!("`{prefix}` is not a valid path prefix");
            sink.error(src, matched.line, &match_key, what, "start with `/` and use no whitespace");
        } else if let Some(before) = routes.iter().find(|before| before.covers(&route)) {
            let what = format!("unreachable: the earlier prefix `{}` matches all such requests", before.prefix);
            sink.error(src, matched.line, &match_key, what, "put the more specific prefix first");
        } else if looks_like_a_pattern(prefix) {
            let what = format!("`{prefix}` looks like a pattern, but is matched literally");
            let hint = "write only the fixed start as a `prefix`, such as `/api/` for `/api/*`";
            sink.warn(src, matched.line, &match_key, what, hint);
        }
        routes.push(route);
    }
    routes
}

/// Whether `path` has the syntax of a glob, a regex or a template. Real paths have parentheses and `$`, as in OData's
/// `/Orders(1)/$value`.
fn looks_like_a_pattern(path: &str) -> bool {
    path.contains(['*', '|', '^', '[', '{', '\\']) || path.contains(".+") || path.ends_with('$')
}

fn route(spec: &RouteSpec, prefix: &str, src: &Src, route_key: &str, sink: &mut Sink) -> Route {
    let key = |name: &str| format!("{route_key}.{name}");
    let mut time =
        |text: &Option<At<_>>, name| text.as_ref().map(|t| unit(t, units::duration_or_none, src, &key(name), sink));
    let stated_timeout = time(&spec.timeout, "timeout");
    let timeout = stated_timeout.unwrap_or(RESPONSE_HEADERS_TIMEOUT);
    let per_try = time(&spec.per_try_timeout, "perTryTimeout").unwrap_or_default();
    if let Some(text) = &spec.per_try_timeout
        && timeout.0 > 0
        && per_try > timeout
    {
        let what = format!("the per-try timeout ({per_try}) exceeds the request timeout ({timeout})");
        sink.error(src, text.line, &key("perTryTimeout"), what, "lower it to `timeout` or less");
    }
    if let Some(retries) = spec.retries.as_ref().filter(|retries| retries.value > RETRIES_MAX) {
        let hint = format!("write at most {RETRIES_MAX}");
        sink.error(src, retries.line, &key("retries"), "this many retries can cause a retry storm", &hint);
    }
    let retries = spec.retries.as_ref().map_or(DEFAULT_RETRIES, |retries| retries.value);
    let options = options(spec, stated_timeout, src, route_key, sink);
    Route {
        prefix: prefix.to_owned(),
        timeout: stated_timeout.unwrap_or_default(),
        per_try_timeout: per_try,
        retries,
        options,
    }
}

fn options(spec: &RouteSpec, timeout: Option<Millis>, src: &Src, route_key: &str, sink: &mut Sink) -> RouteOptions {
    let key = |name: &str| format!("{route_key}.{name}");
    for method in spec.methods.iter().filter(|method| !is_method(&method.value)) {
        let what = format!("`{}` is not an HTTP method", method.value);
        sink.error(src, method.line, &key("methods"), what, "write it in upper case, such as `GET`");
    }
    let max_body_bytes = spec.max_body_size.as_ref().map(|text| {
        if units::size(&text.value.0).is_ok_and(|bytes| !(1..=BODY_MAX).contains(&bytes)) {
            sink.error(src, text.line, &key("maxBodySize"), "the size is out of range", "write from 1 B to 100 MB");
        } else if timeout == Some(Millis(0)) {
            let what = "a body with a limit is held until it is complete, so the route cannot stream";
            sink.error(src, text.line, &key("maxBodySize"), what, "remove it, or set a `timeout`");
        }
        unit(text, units::size, src, &key("maxBodySize"), sink) as u32
    });
    let retry_buffer_bytes = spec.retry_buffer_size.as_ref().map(|text| {
        if units::size(&text.value.0).is_ok_and(|bytes| !(1..=BODY_MAX).contains(&bytes)) {
            sink.error(src, text.line, &key("retryBufferSize"), "the size is out of range", "write from 1 B to 100 MB");
        }
        unit(text, units::size, src, &key("retryBufferSize"), sink) as u32
    });
    let has_backend = spec.backend_ref.is_some() || spec.backend_refs.is_some();
    let forwards = spec.url_rewrite.is_some() || has_backend || spec.request_header_modifier.is_some();
    if let Some(redirect) = &spec.request_redirect
        && (forwards || max_body_bytes.is_some())
    {
        let hint = "remove `urlRewrite`, `backendRef`, `backendRefs`, `requestHeaderModifier` and `maxBodySize` from \
                    this route";
        sink.error(src, redirect.line, &key("requestRedirect"), "a redirect never reaches a backend", hint);
    }
    if let (Some(_), Some(edits)) = (&spec.cors, &spec.response_header_modifier) {
        cors::check_edits(edits, src, &key("responseHeaderModifier"), sink);
    }
    let rewrite = spec.url_rewrite.as_ref().map(|rewrite| &rewrite.value);
    RouteOptions {
        exact: spec.path.is_some(),
        methods: spec.methods.iter().map(|method| method.value.clone()).collect(),
        headers: headers(&spec.headers, src, &key("headers"), sink),
        request_headers: edits(spec.request_header_modifier.as_ref(), src, &key("requestHeaderModifier"), sink),
        response_headers: edits(spec.response_header_modifier.as_ref(), src, &key("responseHeaderModifier"), sink),
        rewrite: rewrite.map(|to| url(to.hostname.as_ref(), to.path.as_ref(), src, &key("urlRewrite"), sink)),
        redirect: spec.request_redirect.as_ref().map(|to| redirect(to, src, &key("requestRedirect"), sink)),
        max_body_bytes,
        retry_statuses: spec
            .retry_statuses
            .as_ref()
            .map(|codes| retry_statuses(codes, src, &key("retryStatuses"), sink)),
        retry_buffer_bytes,
        backend: spec.backend_ref.as_ref().map(|to| name(&to.name, src, &key("backendRef.name"), sink)),
        weighted_backends: backends::lower(spec, src, &key("backendRefs"), sink),
        query_params: query_params(&spec.query_params, src, &key("queryParams"), sink),
        idle_timeout: positive_duration(spec.idle_timeout.as_ref(), src, &key("idleTimeout"), sink),
        response_headers_timeout: timeout.is_none().then_some(RESPONSE_HEADERS_TIMEOUT),
        cors: spec.cors.as_ref().map(|policy| cors::lower(policy, src, &key("cors"), sink)),
    }
}

fn retry_statuses(listed: &[At<u32>], src: &Src, key: &str, sink: &mut Sink) -> RetryStatuses {
    for code in listed.iter().filter(|code| !(500..600).contains(&code.value)) {
        sink.error(
            src,
            code.line,
            key,
            format!("{} is not a server error", code.value),
            "list statuses from 500 to 599",
        );
    }
    let mut codes: Vec<u32> = listed.iter().map(|code| code.value).collect();
    codes.sort_unstable();
    codes.dedup();
    RetryStatuses { codes }
}

fn query_params(specs: &[QueryParamSpec], src: &Src, key: &str, sink: &mut Sink) -> Vec<QueryParam> {
    let mut params: Vec<QueryParam> = Vec::new();
    for (i, QueryParamSpec { name, value }) in specs.iter().enumerate() {
        let name_key = format!("{key}[{i}].name");
        if params.iter().any(|earlier| earlier.name == name.value) {
            let what = format!("`{}` is listed twice, but proxies compare only a parameter's first value", name.value);
            sink.error(src, name.line, &name_key, what, "use one route for each value");
        }
        params.push(QueryParam {
            name: query_text(name, b"&#=", src, &name_key, sink),
            value: query_text(value, b"&#", src, &format!("{key}[{i}].value"), sink),
        });
    }
    params
}

/// Proxies compare a query as it was sent, so this reports a text that cannot appear in a URL, or that has one of the
/// `separators` that would end it there.
fn query_text(text: &At<String>, separators: &[u8], src: &Src, key: &str, sink: &mut Sink) -> String {
    let is_literal = |byte: u8| byte.is_ascii_graphic() && !separators.contains(&byte);
    if !(1..=1_024).contains(&text.value.len()) || !text.value.bytes().all(is_literal) {
        let what = format!("proxies cannot match `{}` in a query", text.value);
        sink.error(src, text.line, key, what, "write 1 to 1,024 characters, percent-encoded as clients send them");
    }
    text.value.clone()
}

/// Lowers the case of a header name, and refuses one that proxies manage themselves.
pub(super) fn header_name(text: &At<String>, src: &Src, key: &str, sink: &mut Sink) -> String {
    let name = text.value.to_ascii_lowercase();
    if !HealthCheck::is_header(&name) {
        sink.error(src, text.line, key, format!("`{}` is not a valid header name", text.value), "write an HTTP token");
    } else if selectors::is_proxy_header(&name)
        || name.starts_with("x-tidegate-")
        || ["host", "content-length"].contains(&&*name)
    {
        let hint = "use another header; `domains` matches the host, and `urlRewrite.hostname` changes it";
        sink.error(src, text.line, key, format!("proxies manage `{name}` themselves"), hint);
    }
    name
}

fn headers(specs: &[HeaderSpec], src: &Src, key: &str, sink: &mut Sink) -> Vec<Header> {
    let header = |(i, HeaderSpec { name, value }): (usize, &HeaderSpec)| {
        let text = &value.value;
        if !(1..=4_096).contains(&text.len()) || text.trim() != text || text.chars().any(char::is_control) {
            let what = "the value is empty or over 4,096 bytes, or has surrounding whitespace or control characters";
            sink.error(src, value.line, &format!("{key}[{i}].value"), what, "write the exact value");
        }
        Header { name: header_name(name, src, &format!("{key}[{i}].name"), sink), value: text.clone() }
    };
    specs.iter().enumerate().map(header).collect()
}

fn edits(spec: Option<&HeaderModifierSpec>, src: &Src, key: &str, sink: &mut Sink) -> HeaderEdits {
    let Some(spec) = spec else { return HeaderEdits::default() };
    HeaderEdits {
        remove: spec.remove.iter().map(|name| header_name(name, src, &format!("{key}.remove"), sink)).collect(),
        set: headers(&spec.set, src, &format!("{key}.set"), sink),
        add: headers(&spec.add, src, &format!("{key}.add"), sink),
    }
}

fn url(
    hostname: Option<&At<String>>,
    new: Option<&At<PathModifierSpec>>,
    src: &Src,
    key: &str,
    sink: &mut Sink,
) -> UrlChange {
    let hostname = host(hostname, &format!("{key}.hostname"), src, sink).map(|name| name.to_ascii_lowercase());
    let Some(At { value: new, line }) = new else {
        return UrlChange { hostname, ..UrlChange::default() };
    };
    let key = format!("{key}.path");
    if new.replace_prefix_match.is_some() == new.replace_full_path.is_some() {
        let hint = "set exactly one of `replacePrefixMatch` and `replaceFullPath`";
        sink.error(src, *line, &key, "the new path is ambiguous", hint);
    }
    let mut checked = |text: &At<String>| {
        path(text, &key, src, sink);
        if text.value.contains(['?', '#', '\\']) {
            sink.error(src, text.line, &key, "a path cannot contain `?`, `#` or `\\`", "write it percent-encoded");
        }
        text.value.clone()
    };
    let prefix = new.replace_prefix_match.as_ref().map(&mut checked);
    UrlChange { hostname, prefix, path: new.replace_full_path.as_ref().map(checked) }
}

fn redirect(spec: &At<RedirectSpec>, src: &Src, key: &str, sink: &mut Sink) -> Redirect {
    let At { value: spec, line } = spec;
    if spec.scheme.is_none() && spec.hostname.is_none() && spec.port.is_none() && spec.path.is_none() {
        sink.error(src, *line, key, "the redirect leads to the same URL", "set `scheme`, `hostname`, `port` or `path`");
    }
    if let Some(scheme) = spec.scheme.as_ref().filter(|scheme| !["http", "https"].contains(&scheme.value.as_str())) {
        let what = format!("unknown scheme `{}`", scheme.value);
        sink.error(src, scheme.line, &format!("{key}.scheme"), what, "write `http` or `https`");
    }
    if let Some(code) = spec.status_code.as_ref().filter(|code| ![301, 302, 303, 307, 308].contains(&code.value)) {
        let what = format!("{} is not a redirect", code.value);
        sink.error(src, code.line, &format!("{key}.statusCode"), what, "write 301, 302, 303, 307 or 308");
    }
    Redirect {
        scheme: spec.scheme.as_ref().map(|scheme| scheme.value.clone()),
        port: spec.port.as_ref().map(|number| port(number, src, &format!("{key}.port"), sink)),
        url: url(spec.hostname.as_ref(), spec.path.as_ref(), src, key, sink),
        status: spec.status_code.as_ref().map_or(302, |code| code.value),
    }
}

/// Checks that no route makes a request look like one of another class, or sends it where its class is forbidden.
pub(super) fn check_residency(raw: &Raw, built: &PartialFleet, sink: &mut Sink) {
    let fleet = &built.fleet;
    for (doc, service) in raw.services.iter().zip(&fleet.services) {
        let specs = doc.spec.routes.iter().flat_map(|routes| &routes.value);
        for (i, (spec, route)) in specs.zip(&service.routes).enumerate() {
            let mut problems = Vec::from_iter(class_change(fleet, service, route));
            if problems.is_empty() {
                // A backend with a weight of 0 is checked too, so that raising the weight is always safe.
                let names = route.options.backend_names();
                problems.extend(names.filter_map(|name| bad_backend(fleet, service, route, name)));
            }
            for Problem { key, what, hint } in problems {
                sink.error(&doc.src, spec.line, &format!("spec.routes[{i}].{key}"), what, hint);
            }
        }
    }
    for leak in redirects::leaks(fleet) {
        let doc = &raw.services[leak.service.at()];
        let spec = doc.spec.routes.as_ref().and_then(|routes| routes.value.get(leak.route));
        let line = spec.map_or(doc.name.line, |spec| spec.line);
        let key = format!("spec.routes[{}].requestRedirect", leak.route);
        if let Some(fault) = leak.fault(fleet) {
            sink.fault(&doc.src, line, &key, fault.what, &fault.hint);
        } else {
            let hint = "make sure that this host stays in the class's countries, and list it in `domains` if the fleet \
                        serves it";
            sink.warn(&doc.src, line, &key, leak.describe(fleet), hint);
        }
    }
}

/// An error in a route.
struct Problem {
    /// The route's key that causes it.
    key: &'static str,
    what: String,
    hint: &'static str,
}

/// Whether rewriting the route's path could make a request look like one below `class_prefix`, which selects a class.
fn rewrite_enters_prefix(fleet: &Fleet, service: &Service, route: &Route, class_prefix: &str) -> bool {
    let Some(rewrite) = &route.options.rewrite else { return false };
    let route_is_in_a_class = service.classes.iter().any(|class| match &fleet.classes[class.at()].matched_by {
        ClassMatch::PathPrefix(prefix) => is_below(&route.prefix, prefix),
        _ => false,
    });
    let replaces_class_prefix = |other: &Route| {
        let replaces_prefix = other.options.rewrite.as_ref().is_some_and(|to| to.prefix.is_some());
        replaces_prefix && other.prefix.trim_end_matches('/') == class_prefix
    };
    // After a replacement such as `/`, the client supplies the rest of the path, so it could spell the class's prefix.
    // That is harmless only if the backend never sees that prefix on the class's own requests either.
    let is_stripped = route_is_in_a_class && service.routes.iter().any(replaces_class_prefix);
    let client_can_complete =
        rewrite.prefix.as_ref().is_some_and(|new| class_prefix.starts_with(&new.to_ascii_lowercase()));
    if client_can_complete && !is_stripped {
        return true;
    }
    let starts_inside = is_below(&route.prefix, class_prefix);
    let ends_inside = rewrite.prefix.iter().chain(&rewrite.path).any(|new| is_below(new, class_prefix));
    ends_inside && !starts_inside
}

/// Finds a header edit or URL rewrite of `route` that changes what selects one of the service's classes.
fn class_change(fleet: &Fleet, service: &Service, route: &Route) -> Option<Problem> {
    let RouteOptions { request_headers: HeaderEdits { remove, set, add }, rewrite, .. } = &route.options;
    let edited = || remove.iter().chain(set.iter().chain(add).map(|header| &header.name));
    let mut classes = service.classes.iter().map(|class| &fleet.classes[class.at()]);
    let new_host = rewrite.as_ref().and_then(|to| to.hostname.as_ref());
    classes.find_map(|class| {
        let what = |how: &str| format!("{how} would change what selects class `{}`", class.name);
        match &class.matched_by {
            ClassMatch::Header { name, .. }
                if edited().any(|other| other.replace('_', "-") == name.replace('_', "-")) =>
            {
                let what = what(&format!("editing `{name}`"));
                Some(Problem { key: "requestHeaderModifier", what, hint: "edit only other headers" })
            }
            ClassMatch::Host(host)
                if service.classes.len() > 1 && new_host.is_some_and(|new| new.eq_ignore_ascii_case(host)) =>
            {
                Some(Problem {
                    key: "urlRewrite",
                    what: what("this host"),
                    hint: "rewrite to a host that selects no class",
                })
            }
            ClassMatch::PathPrefix(prefix) if rewrite_enters_prefix(fleet, service, route, prefix) => {
                let hint = "rewrite to a path that cannot start with a class's prefix";
                Some(Problem { key: "urlRewrite", what: what("this path"), hint })
            }
            _ => None,
        }
    })
}

/// The cookie or query parameter in which only `backend` finds the tokens that select a restricted class.
fn unread_token_location<'a>(fleet: &Fleet, service: &Service, backend: &'a Service) -> Option<&'a String> {
    let mut classes = backend.classes.iter().map(|class| &fleet.classes[class.at()]);
    let depends_on_token = classes
        .any(|class| matches!(class.matched_by, ClassMatch::Claim { .. }) && class.permitted != Permitted::Anywhere);
    if !depends_on_token {
        return None;
    }
    let theirs = &backend.jwt.as_ref()?.from;
    let own = &service.jwt.as_ref()?.from;
    if theirs.cookie.is_some() && own.cookie != theirs.cookie {
        theirs.cookie.as_ref()
    } else if own.query_param != theirs.query_param {
        theirs.query_param.as_ref()
    } else {
        None
    }
}

/// Checks the route's backend `name`: that service must exist, speak HTTP, and keep every request's residency.
fn bad_backend(fleet: &Fleet, service: &Service, route: &Route, name: &Name) -> Option<Problem> {
    let key = if route.options.backend.is_some() { "backendRef" } else { "backendRefs" };
    let Some(target) = fleet.service(name).filter(|target| !fleet.services[target.at()].listener.settings.tcp) else {
        let what = format!("there is no HTTP service `{name}`");
        return Some(Problem { key, what, hint: "declare it, or correct the name" });
    };
    let backend = &fleet.services[target.at()];
    // Only this service's selectors are evaluated, so it must recognise every restricted class that the backend would.
    let is_ignored = |theirs: &&tidegate_domain::Class| {
        let can_arrive = match &theirs.matched_by {
            ClassMatch::Host(host) => service.domains.iter().any(|domain| covers(domain, host)),
            selector => *selector != ClassMatch::All,
        };
        let mut own = service.classes.iter().map(|class| &fleet.classes[class.at()]);
        let is_same = |own: &tidegate_domain::Class| {
            (&own.name, &own.matched_by, &own.permitted) == (&theirs.name, &theirs.matched_by, &theirs.permitted)
        };
        can_arrive && theirs.permitted != Permitted::Anywhere && !own.any(is_same)
    };
    if let Some(class) = backend.classes.iter().map(|class| &fleet.classes[class.at()]).find(is_ignored) {
        let what = format!("requests of class `{name}/{}` would lose their class on this route", class.name);
        return Some(Problem { key, what, hint: "give this service a class with the same name, match and countries" });
    }
    if let Some(location) = unread_token_location(fleet, service, backend) {
        let what = format!("requests for `{name}` with a token in `{location}` would lose their class on this route");
        return Some(Problem { key, what, hint: "give this service the same `jwt.from`" });
    }
    if let Some(problem) = class_change(fleet, backend, route) {
        return Some(problem);
    }
    let is_covered = |class: &&tidegate_domain::Class| {
        let theirs = fleet.class_of(target, class.name.as_str());
        theirs.is_some_and(|theirs| fleet.classes[theirs.at()].permitted.is_within(&class.permitted))
    };
    let class = service.classes.iter().map(|class| &fleet.classes[class.at()]).find(|class| !is_covered(class))?;
    let what =
        format!("service `{name}` has no class `{}` that stays within this one's permitted countries", class.name);
    Some(Problem { key, what, hint: "give it a class of that name, with the same countries or fewer" })
}
