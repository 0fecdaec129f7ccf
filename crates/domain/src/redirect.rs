//! Follows a route's redirect as a client would, to find the class in which the request ends up.
//!
//! A redirect changes the URL, so a request can lose the host or path that selected its class. Clients also drop
//! `Authorization` when the origin changes, and may drop a cookie then. A token in the query is lost in every redirect.
//! Class headers and client certificates are taken to arrive again.

use crate::fleet::{ClassMatch, Fleet, Service};
use crate::ids::{ClassIx, ServiceIx};
use crate::route::{Header, Redirect, Route};

/// Where a redirect takes the requests of one class.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RedirectOutcome {
    /// They stay within the class's countries, or are refused.
    Contained,
    /// The fleet does not list the new host, so nothing is known about where they are served.
    Outside,
    /// Some get this class, which permits a country that their own does not.
    Wider(ClassIx),
}

impl Redirect {
    /// Whether clients must send the request's body again to the new URL.
    #[must_use]
    pub fn repeats_body(&self) -> bool {
        matches!(self.status, 307 | 308)
    }

    fn changes_origin(&self) -> bool {
        self.url.hostname.is_some() || self.scheme.is_some() || self.port.is_some()
    }

    /// The redirect that a response with this `Location` header is to a client.
    fn of_location(location: &str, status: u16) -> Self {
        let mut redirect = Self { status, ..Self::default() };
        let mut rest = location.split(['?', '#']).next().unwrap_or_default();
        if let Some((scheme, after_scheme)) = rest.split_once(':')
            && !scheme.contains('/')
        {
            redirect.scheme = Some(scheme.to_ascii_lowercase());
            rest = after_scheme;
        }
        if let Some(url) = rest.strip_prefix("//") {
            let authority = url.split('/').next().unwrap_or_default();
            let (host, port) = authority.rsplit_once(':').unwrap_or((authority, ""));
            redirect.url.hostname = Some(host.to_ascii_lowercase());
            redirect.port = port.parse().ok();
            rest = url.find('/').map_or("/", |start| &url[start..]);
        }
        // A relative path may lead anywhere, like one with a dot segment.
        let path = if rest.starts_with('/') { rest.to_owned() } else { format!("/./{rest}") };
        redirect.url.path = Some(path);
        redirect
    }
}

impl Route {
    /// Where the route's redirect sends clients, after its changes to the `Location` header. Empty if it has none.
    #[must_use]
    pub fn redirects(&self) -> Vec<Redirect> {
        let Some(own) = &self.options.redirect else { return Vec::new() };
        let edits = &self.options.response_headers;
        let is_location = |header: &&Header| header.name == "location";
        let locations = edits.set.iter().chain(&edits.add).filter(is_location);
        let mut all: Vec<Redirect> = locations.map(|header| Redirect::of_location(&header.value, own.status)).collect();
        if !edits.set.iter().any(|header| is_location(&header)) {
            all.push(own.clone());
        }
        all
    }
}

/// Whether a domain, which may start with `*`, matches `host`.
#[must_use]
pub fn covers(domain: &str, host: &str) -> bool {
    match domain.strip_prefix('*') {
        Some("") => true,
        Some(tail) => host.len() > tail.len() && host.ends_with(tail),
        None => domain == host,
    }
}

/// Whether `path` is the class prefix `prefix` or below it.
#[must_use]
pub fn is_below(path: &str, prefix: &str) -> bool {
    path.to_ascii_lowercase().strip_prefix(prefix).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

impl Fleet {
    /// Where the redirect of `route`, one of the routes of the class's service, takes requests of `class`.
    #[must_use]
    pub fn redirect_outcome(&self, class: ClassIx, route: &Route) -> RedirectOutcome {
        let redirects = route.redirects();
        let own = &self.classes[class.at()];
        let mut selectors = vec![Some(&own.matched_by)];
        if self.fallback_class(own.service) == Some(class) {
            selectors.push(None);
        }
        let mut outcome = RedirectOutcome::Contained;
        for selector in selectors {
            if self.has_conflicting_header(own.service, route, selector) {
                continue;
            }
            let Some(paths) = Paths::matching(route, selector) else { continue };
            for redirect in &redirects {
                let paths = paths.clone().redirected(route, redirect);
                let request = Followed { fleet: self, class, selector, redirect, paths };
                match request.outcome() {
                    RedirectOutcome::Contained => {}
                    RedirectOutcome::Outside => outcome = RedirectOutcome::Outside,
                    wider @ RedirectOutcome::Wider(_) => return wider,
                }
            }
        }
        outcome
    }

    /// Whether `route` requires a class header that the requests with `selector` cannot have.
    fn has_conflicting_header(&self, service: ServiceIx, route: &Route, selector: Option<&ClassMatch>) -> bool {
        let is_class_header = |wanted: &str| {
            let mut selectors = self.services[service.at()].classes.iter().map(|c| &self.classes[c.at()].matched_by);
            selectors.any(|selector| matches!(selector, ClassMatch::Header { name, .. } if name == wanted))
        };
        route.options.headers.iter().any(|required| match selector {
            Some(ClassMatch::Header { name, value }) => required.name == *name && required.value != *value,
            Some(_) => false,
            None => is_class_header(&required.name),
        })
    }

    /// Whether a service's `domains` or a host selector names a host under the same second-level domain as `host`.
    fn names_site_of(&self, host: &str) -> bool {
        let domains = self.services.iter().flat_map(|service| &service.domains);
        let selected = self.classes.iter().filter_map(|class| match &class.matched_by {
            ClassMatch::Host(selected) => Some(selected),
            _ => None,
        });
        let mut named = domains.chain(selected).filter(|named| *named != "*");
        named.any(|named| covers(named, host) || named.rsplit('.').take(2).eq(host.rsplit('.').take(2)))
    }
}

/// How many of a set of requests a selector matches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Matches {
    All,
    Some,
    None,
}

/// The requests of one class and selector, after their clients have followed a redirect.
struct Followed<'a> {
    fleet: &'a Fleet,
    class: ClassIx,
    /// What gave them their class. `None` for the requests that matched no selector.
    selector: Option<&'a ClassMatch>,
    redirect: &'a Redirect,
    paths: Paths,
}

impl Followed<'_> {
    fn source(&self) -> &Service {
        &self.fleet.services[self.fleet.classes[self.class.at()].service.at()]
    }

    /// Their host, if all have the same one.
    fn host(&self) -> Option<String> {
        let host = match (&self.redirect.url.hostname, self.selector) {
            (Some(host), _) | (None, Some(ClassMatch::Host(host))) => host,
            (None, _) => return None,
        };
        Some(host.trim_end_matches('.').to_ascii_lowercase())
    }

    fn outcome(&self) -> RedirectOutcome {
        let host = self.host();
        // The domain `*` covers every host, such as that of an identity provider, whose requests never reach the fleet.
        if self.redirect.url.hostname.is_some() && host.as_ref().is_some_and(|host| !self.fleet.names_site_of(host)) {
            return RedirectOutcome::Outside;
        }
        let targets = self.targets(host.as_deref());
        if let Some(wider) = targets.iter().find_map(|target| self.wider_class(*target, host.as_deref())) {
            return RedirectOutcome::Wider(wider);
        }
        let is_listed = |host: &String| targets.iter().any(|target| self.lists(*target, host));
        if self.redirect.url.hostname.is_none() || host.as_ref().is_some_and(is_listed) {
            RedirectOutcome::Contained
        } else {
            RedirectOutcome::Outside
        }
    }

    /// Whether the service names `host`. The domain `*` does not count, because it also covers hosts outside the fleet.
    fn lists(&self, service: ServiceIx, host: &str) -> bool {
        let service = &self.fleet.services[service.at()];
        let selects = |class: &ClassIx| is_host_selector(&self.fleet.classes[class.at()].matched_by, host);
        service.domains.iter().any(|domain| domain != "*" && covers(domain, host))
            || service.classes.iter().any(selects)
    }

    /// The services that may receive them.
    fn targets(&self, host: Option<&str>) -> Vec<ServiceIx> {
        if !self.redirect.changes_origin() {
            return vec![self.fleet.classes[self.class.at()].service];
        }
        let service = |index: &ServiceIx| &self.fleet.services[index.at()];
        let all = (0..self.fleet.services.len()).map(ServiceIx::from);
        let receivers: Vec<ServiceIx> = all.filter(|index| self.receives(service(index), host)).collect();
        let at_port: Vec<ServiceIx> = receivers.iter().copied().filter(|index| self.has_port(service(index))).collect();
        // A load balancer may map the URL's port to any listener, so one that lists the host counts at any port.
        let is_listed = |index: &ServiceIx| match host {
            Some(host) => self.lists(*index, host),
            None => service(index).domains.iter().any(|domain| domain != "*"),
        };
        if at_port.iter().any(is_listed) {
            // A TCP listener with the same port has another address, to which that host does not lead.
            return at_port.into_iter().filter(|index| !service(index).listener.settings.tcp).collect();
        }
        let is_source = |index: &ServiceIx| service(index).name == self.source().name;
        let may_be_mapped = |index: &ServiceIx| is_listed(index) || (host.is_none() && is_source(index));
        receivers.into_iter().filter(|index| at_port.contains(index) || may_be_mapped(index)).collect()
    }

    /// Whether the listener of `service` would give it some of the requests.
    fn receives(&self, service: &Service, host: Option<&str>) -> bool {
        let source = self.source();
        // A TCP listener relays every request that reaches its port, whatever the host.
        if service.listener.settings.tcp {
            return self.has_port(service);
        }
        let Some(host) = host else {
            if service.listener.name == source.listener.name {
                return service.name == source.name;
            }
            let overlaps = |own: &String| source.domains.iter().any(|other| covers(own, other) || covers(other, own));
            return service.domains.iter().any(overlaps);
        };
        // An exact domain beats a wildcard, and a longer wildcard beats a shorter one.
        let specificity = |domain: &String| if domain.starts_with('*') { domain.len() } else { usize::MAX };
        let best = |service: &Service| service.domains.iter().filter(|d| covers(d, host)).map(specificity).max();
        let Some(own) = best(service) else { return false };
        let mut neighbours = self.fleet.services.iter().filter(|other| other.listener.name == service.listener.name);
        neighbours.all(|other| best(other) <= Some(own))
    }

    /// Whether the new URL names the port of the service's listener.
    fn has_port(&self, service: &Service) -> bool {
        let listener = &service.listener;
        let tls = listener.settings.tls.as_ref();
        let listens = |port: u16| listener.port == port || tls.is_some_and(|tls| tls.redirect_port == Some(port));
        let source = &self.source().listener;
        let is_own = listener.name == source.name;
        match (self.redirect.port, self.redirect.scheme.as_deref()) {
            (Some(port), _) => listens(port),
            (None, Some("https")) => listens(443) || (is_own && tls.is_some()),
            (None, Some(_)) => listens(80) || (is_own && tls.is_none()),
            (None, None) => is_own || listens(if source.settings.tls.is_some() { 443 } else { 80 }),
        }
    }

    /// A class of `target` that some of them would get, and that is not within their own.
    fn wider_class(&self, target: ServiceIx, host: Option<&str>) -> Option<ClassIx> {
        let fleet = self.fleet;
        let classes = &fleet.services[target.at()].classes;
        let with = |wanted: Matches| -> Vec<ClassIx> {
            let has_wanted =
                |class: &ClassIx| self.matches(target, &fleet.classes[class.at()].matched_by, host) == wanted;
            classes.iter().copied().filter(has_wanted).collect()
        };
        let is_wider = |class: &ClassIx| !fleet.is_class_within(*class, self.class);
        let certain = with(Matches::All);
        // Of several classes the strictest wins, so one that is certain to match and strict enough settles it.
        if !certain.iter().all(is_wider) {
            return None;
        }
        let fallback = if certain.is_empty() { fleet.fallback_class(target) } else { None };
        certain.into_iter().chain(fallback).chain(with(Matches::Some)).find(is_wider)
    }

    /// Whether some clients arrive at the new URL without their token.
    fn may_lose_token(&self) -> bool {
        let reads_query = self.source().jwt.as_ref().is_some_and(|jwt| jwt.from.query_param.is_some());
        reads_query || self.redirect.changes_origin()
    }

    /// How many of them match `theirs`, a selector of `target` that wants another value of their own claim, or the same
    /// value only as a string.
    fn matches_same_claim(&self, target: ServiceIx, own: &ClassMatch, theirs: &ClassMatch) -> Matches {
        let accepts_arrays = |selector: &ClassMatch| matches!(selector, ClassMatch::Claim { in_array: true, .. });
        let classes = &self.fleet.services[target.at()].classes;
        let target_has_own = classes.iter().any(|class| self.fleet.classes[class.at()].matched_by == *own);
        // An array can hold their value too. That matters only if their own value selects nothing at the target,
        // because the stricter of two classes wins.
        let may_hold_both = accepts_arrays(own) && accepts_arrays(theirs) && !target_has_own;
        if may_hold_both || own.includes(theirs) { Matches::Some } else { Matches::None }
    }

    /// How many of them the selector `theirs` of `target` matches.
    fn matches(&self, target: ServiceIx, theirs: &ClassMatch, host: Option<&str>) -> Matches {
        let is_own = self.selector.is_some_and(|own| theirs.includes(own));
        let keeps_path = self.redirect.url.path.is_none() && self.redirect.url.prefix.is_none();
        // Requests that matched no selector still match none of the same service's, unless that part has changed.
        let mut source_selectors = self.source().classes.iter().map(|class| &self.fleet.classes[class.at()].matched_by);
        let was_ruled_out = self.selector.is_none() && source_selectors.any(|selector| selector == theirs);
        match (theirs, self.selector) {
            (ClassMatch::All, _) => Matches::All,
            (ClassMatch::Host(selected), _) => match host {
                Some(host) if is_host_selector(theirs, host) => Matches::All,
                None if !was_ruled_out && self.source().domains.iter().any(|d| covers(d, selected)) => Matches::Some,
                Some(_) | None => Matches::None,
            },
            (ClassMatch::PathPrefix(_), _) if was_ruled_out && keeps_path => Matches::None,
            (ClassMatch::PathPrefix(prefix), _) => self.paths.below(prefix),
            // Most clients drop the token, but not all.
            (ClassMatch::Claim { .. }, _) if is_own && self.may_lose_token() => Matches::Some,
            _ if is_own => Matches::All,
            // A header has one value, and the requests have another.
            (ClassMatch::Header { name, .. }, Some(ClassMatch::Header { name: own, .. })) if name == own => {
                Matches::None
            }
            (_, Some(own)) if own.reads_same_claim(theirs) => self.matches_same_claim(target, own, theirs),
            _ if was_ruled_out => Matches::None,
            (ClassMatch::Header { .. } | ClassMatch::Claim { .. } | ClassMatch::ClientCertificate(_), _) => {
                Matches::Some
            }
        }
    }
}

fn is_host_selector(selector: &ClassMatch, host: &str) -> bool {
    matches!(selector, ClassMatch::Host(selected) if selected.eq_ignore_ascii_case(host))
}

/// A set of paths, in lower case because class prefixes ignore case.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Paths {
    Exact(String),
    /// This path, which does not end with `/`, and those below it.
    Tree(String),
    /// Every path that starts with this text.
    StartingWith(String),
}

impl Paths {
    /// The paths that match both `route` and `selector`. `None` if there are none.
    fn matching(route: &Route, selector: Option<&ClassMatch>) -> Option<Self> {
        let start = route.prefix.to_ascii_lowercase();
        let replaces_prefix = route.options.redirect.as_ref().is_some_and(|to| to.url.prefix.is_some());
        let of_route = if route.options.exact {
            Self::Exact(start)
        } else if replaces_prefix {
            Self::Tree(start.trim_end_matches('/').to_owned())
        } else {
            Self::StartingWith(start)
        };
        let Some(ClassMatch::PathPrefix(prefix)) = selector else { return Some(of_route) };
        match of_route.below(prefix) {
            Matches::All => Some(of_route),
            Matches::Some => Some(Self::Tree(prefix.clone())),
            Matches::None => None,
        }
    }

    /// The paths after the redirect of `route`.
    fn redirected(self, route: &Route, redirect: &Redirect) -> Self {
        let Some(new) = redirect.url.path.as_ref().or(redirect.url.prefix.as_ref()) else { return self };
        let new = new.to_ascii_lowercase();
        // Clients and proxies resolve dot segments and escapes, so such a path may turn into any other.
        if new.contains('%') || new.split('/').any(|segment| matches!(segment, "." | "..")) {
            return Self::StartingWith("/".to_owned());
        }
        match self {
            Self::Tree(start) if redirect.url.path.is_none() => {
                let rest = start.get(route.prefix.trim_end_matches('/').len()..).unwrap_or_default();
                Self::Tree(format!("{}{rest}", new.trim_end_matches('/')))
            }
            Self::Exact(_) | Self::Tree(_) | Self::StartingWith(_) => Self::Exact(new),
        }
    }

    /// How many of the paths are the class prefix `prefix` or below it.
    fn below(&self, prefix: &str) -> Matches {
        match self {
            Self::Exact(path) | Self::Tree(path) if is_below(path, prefix) => Matches::All,
            Self::StartingWith(start) if start != prefix && is_below(start, prefix) => Matches::All,
            Self::Tree(path) if is_below(prefix, path) => Matches::Some,
            Self::StartingWith(start) if prefix.starts_with(start) => Matches::Some,
            Self::Exact(_) | Self::Tree(_) | Self::StartingWith(_) => Matches::None,
        }
    }
}
