//! I6 for whole requests: whatever the selectors, redirects and policy, a client that follows the translated routes
//! never reaches a country that one of its request's classes forbids.

use super::fixture::{self, AWS_DE, EDGE_DE, country};
use super::{field, translate_group};
use crate::GroupResources;
use envoy_types::pb::envoy::config::route::v3::{
    HeaderMatcher, RedirectAction, RouteMatch, header_matcher::HeaderMatchSpecifier,
    redirect_action::PathRewriteSpecifier, route::Action, route_action::ClusterSpecifier, route_match::PathSpecifier,
};
use envoy_types::pb::envoy::r#type::matcher::v3::{
    MetadataMatcher, ValueMatcher, list_matcher, metadata_matcher::path_segment::Segment, string_matcher::MatchPattern,
    value_matcher,
};
use proptest::prelude::*;
use proptest::sample::{select, subsequence};
use regex::bytes::Regex;
use serde_json::{Value, json};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::{
    Class, ClassIx, ClassMatch, Fleet, JwtProvider, Name, Permitted, Plan, PolicyMask, Redirect, Route, RouteOptions,
    TokenLocations, UrlChange,
};
use tidegate_proto::extensions::JWT;
use tidegate_proto::tokens::{Location, NAMES};

const HOSTS: [&str; 3] = ["eu.test", "open.test", "www.test"];
const PATHS: [&str; 8] = ["/", "/eu", "/eu/v1", "/eu/v1/open", "/europe", "/old", "/old/open", "/open"];

/// Where a request carries a token of the class that tokens select.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Token {
    Absent,
    Bearer,
    Query,
    Cookie,
}

#[derive(Debug, Clone)]
struct Request {
    host: String,
    path: String,
    class_header: Option<&'static str>,
    /// Whether `Connection` names the class header. The hop that reads it removes the header.
    drops_header: bool,
    token: Token,
    /// The metadata that the token filters have stored, by namespace.
    metadata: Value,
}

impl Request {
    fn header(&self, name: &str) -> Option<String> {
        let text = match (name, self.token) {
            (":method", _) => "POST",
            (":authority", _) => &self.host,
            (":path", Token::Query) => return Some(format!("{}?a=1&access_token=a.b.c", self.path)),
            (":path", _) => &self.path,
            ("authorization", Token::Bearer) => "Bearer a.b.c",
            ("cookie", Token::Cookie) => "theme=dark; session=a.b.c",
            ("connection", _) if self.drops_header => "keep-alive, X-Class",
            ("x-class", _) if !self.drops_header => self.class_header?,
            _ => return None,
        };
        Some(text.to_owned())
    }

    /// Whether the sender meant this selector, even if a proxy cannot use it.
    fn claims(&self, selector: &ClassMatch) -> bool {
        match selector {
            ClassMatch::Host(host) => self.host == *host,
            ClassMatch::PathPrefix(prefix) => format!("{}/", self.path).starts_with(&format!("{prefix}/")),
            ClassMatch::Header { value, .. } => self.class_header == Some(value),
            ClassMatch::Claim { .. } => self.token != Token::Absent,
            ClassMatch::ClientCertificate(_) | ClassMatch::All => false,
        }
    }

    fn follow(&mut self, matched: &RouteMatch, redirect: &RedirectAction) {
        let Some(PathSpecifier::Prefix(old) | PathSpecifier::Path(old)) = &matched.path_specifier else { return };
        match &redirect.path_rewrite_specifier {
            Some(PathRewriteSpecifier::PrefixRewrite(new)) => self.path = format!("{new}{}", &self.path[old.len()..]),
            Some(PathRewriteSpecifier::PathRedirect(new)) => self.path.clone_from(new),
            _ => {}
        }
        if !redirect.host_redirect.is_empty() && redirect.host_redirect != self.host {
            self.host.clone_from(&redirect.host_redirect);
            if self.token == Token::Bearer {
                self.token = Token::Absent;
                self.metadata = Value::Null;
            }
        }
    }
}

/// Evaluates routes by Envoy's rules.
#[derive(Default)]
struct Proxy {
    regexes: BTreeMap<String, Regex>,
}

impl Proxy {
    fn passes(&mut self, matcher: &HeaderMatcher, request: &Request) -> bool {
        let value = request.header(&matcher.name);
        let text = match matcher.header_match_specifier.as_ref().unwrap() {
            HeaderMatchSpecifier::PresentMatch(present) => return value.is_some() == *present,
            HeaderMatchSpecifier::StringMatch(text) => text,
            other => panic!("{other:?}"),
        };
        if value.is_none() && !matcher.treat_missing_header_as_empty {
            return false;
        }
        let fold = |value: &str| if text.ignore_case { value.to_ascii_lowercase() } else { value.to_owned() };
        let value = fold(&value.unwrap_or_default());
        let found = match text.match_pattern.as_ref().unwrap() {
            MatchPattern::Exact(pattern) => value == fold(pattern),
            MatchPattern::Prefix(pattern) => value.starts_with(&fold(pattern)),
            MatchPattern::Suffix(pattern) => value.ends_with(&fold(pattern)),
            MatchPattern::Contains(pattern) => value.contains(&fold(pattern)),
            MatchPattern::SafeRegex(pattern) => {
                let compile = || Regex::new(&format!("(?-u)^(?:{})$", pattern.regex)).unwrap();
                self.regexes.entry(pattern.regex.clone()).or_insert_with(compile).is_match(value.as_bytes())
            }
            other => panic!("{other:?}"),
        };
        found != matcher.invert_match
    }

    fn matches(&mut self, matched: &RouteMatch, request: &Request) -> bool {
        let has_path = match matched.path_specifier.as_ref().unwrap() {
            PathSpecifier::Prefix(prefix) => request.path.starts_with(prefix),
            PathSpecifier::Path(path) => request.path == *path,
            other => panic!("{other:?}"),
        };
        let has_claims = matched.dynamic_metadata.iter().all(|matcher| has_metadata(matcher, &request.metadata));
        has_path && has_claims && matched.headers.iter().all(|matcher| self.passes(matcher, request))
    }

    /// The countries that may get the request's body, after any redirects. Empty if it is refused.
    fn countries(&mut self, resources: &GroupResources, mut request: Request) -> BTreeSet<String> {
        for _ in 0..4 {
            let hosts = &resources.routes[0].1.virtual_hosts;
            let host = hosts.iter().find(|host| host.domains.contains(&request.host)).unwrap();
            let route = host.routes.iter().find(|r| self.matches(r.r#match.as_ref().unwrap(), &request)).unwrap();
            let forward = match route.action.as_ref().unwrap() {
                Action::Route(forward) => forward,
                Action::Redirect(redirect) => {
                    request.follow(route.r#match.as_ref().unwrap(), redirect);
                    continue;
                }
                _ => break,
            };
            let Some(ClusterSpecifier::Cluster(cluster)) = &forward.cluster_specifier else { panic!("{forward:?}") };
            let (_, assignment) = resources.endpoints.iter().find(|(name, _)| name == cluster).unwrap();
            return assignment.endpoints.iter().filter_map(|l| field(l.metadata.as_ref(), "jurisdiction")).collect();
        }
        BTreeSet::new()
    }
}

fn has_metadata(matcher: &MetadataMatcher, metadata: &Value) -> bool {
    let segments = matcher.path.iter().filter_map(|part| part.segment.as_ref());
    let value = segments.fold(&metadata[&matcher.filter], |value, segment| match segment {
        Segment::Key(key) => &value[key],
        other => panic!("{other:?}"),
    });
    fits(matcher.value.as_ref().unwrap(), value) != matcher.invert
}

fn fits(matcher: &ValueMatcher, value: &Value) -> bool {
    match matcher.match_pattern.as_ref().unwrap() {
        value_matcher::MatchPattern::PresentMatch(_) => value.is_string(),
        value_matcher::MatchPattern::BoolMatch(wanted) => value.as_bool() == Some(*wanted),
        value_matcher::MatchPattern::OrMatch(any) => any.value_matchers.iter().any(|one| fits(one, value)),
        value_matcher::MatchPattern::ListMatch(list) => {
            let list_matcher::MatchPattern::OneOf(one) = list.match_pattern.as_ref().unwrap() else {
                panic!("{list:?}")
            };
            value.as_array().into_iter().flatten().any(|element| fits(one, element))
        }
        value_matcher::MatchPattern::StringMatch(text) => {
            match (text.match_pattern.as_ref().unwrap(), value.as_str()) {
                (_, None) => false,
                (MatchPattern::Exact(wanted), Some(found)) => found == wanted,
                (MatchPattern::Contains(part), Some(found)) => found.contains(part.as_str()),
                (MatchPattern::SafeRegex(any), Some(_)) => any.regex == tidegate_proto::tokens::ANY_STRING,
                (other, Some(_)) => panic!("{other:?}"),
            }
        }
        other => panic!("{other:?}"),
    }
}

fn selectors() -> Vec<ClassMatch> {
    let header = |value: &str| ClassMatch::Header { name: "x-class".to_owned(), value: value.to_owned() };
    vec![
        ClassMatch::Host("eu.test".to_owned()),
        ClassMatch::Host("open.test".to_owned()),
        ClassMatch::PathPrefix("/eu".to_owned()),
        ClassMatch::PathPrefix("/open".to_owned()),
        header("eu"),
        header("open"),
        ClassMatch::Claim { parents: Vec::new(), name: "region".to_owned(), value: "eu".to_owned(), in_array: false },
    ]
}

fn any_permitted() -> impl Strategy<Value = Permitted> {
    let only = |codes: &[&str]| Permitted::Only(codes.iter().map(|code| country(code)).collect());
    select(vec![only(&["DE"]), only(&["DE", "NL"]), only(&["DE", "BE"]), only(&["BE", "NL"]), Permitted::Anywhere])
}

fn any_redirect() -> impl Strategy<Value = Route> {
    let new_host = prop::option::of(select(&HOSTS[..]).prop_map(str::to_owned));
    let new_path = prop::option::of(select(&PATHS[..]).prop_map(str::to_owned));
    let prefix = select(vec!["/", "/e", "/eu", "/eu/v1", "/old"]);
    let parts = (prefix, prop::bool::weighted(0.2), new_host, new_path, any::<bool>(), 307_u16..=308);
    parts.prop_map(|(prefix, exact, hostname, new_path, is_whole_path, status)| {
        let url = if is_whole_path {
            UrlChange { hostname, path: new_path, prefix: None }
        } else {
            UrlChange { hostname, path: None, prefix: new_path }
        };
        let redirect = Some(Redirect { url, status, ..Redirect::default() });
        let options = RouteOptions { exact, redirect, ..RouteOptions::default() };
        Route { prefix: prefix.to_owned(), options, ..Route::default() }
    })
}

fn any_fleet() -> impl Strategy<Value = Fleet> {
    let sets = prop::collection::vec(any_permitted(), 4);
    let redirects = prop::collection::vec(any_redirect(), 0..3);
    let parts = (subsequence(selectors(), 2..=4), sets, prop::option::of(0_usize..4), redirects);
    parts.prop_map(|(selectors, sets, unmatched, redirects)| {
        let mut fleet = fixture::fleet();
        let template = fleet.classes[0].clone();
        fleet.classes.clear();
        for (matched_by, permitted) in selectors.into_iter().zip(sets) {
            let name = Name::new(&format!("class-{}", fleet.classes.len())).unwrap();
            fleet.classes.push(Class { name, permitted, matched_by, ..template.clone() });
        }
        let count = fleet.classes.len();
        let service = &mut fleet.services[0];
        service.classes = (0..count).map(ClassIx::from).collect();
        service.unmatched = unmatched.map(|index| ClassIx::from(index % count));
        service.domains = HOSTS.map(str::to_owned).into();
        service.jwt = Some(JwtProvider { cookie: Some("session".to_owned()), ..JwtProvider::default() });
        service.routes.splice(..0, redirects);
        fleet
    })
}

fn any_request() -> impl Strategy<Value = Request> {
    let class_header = prop::option::of(select(vec!["eu", "open"]));
    let token = select(vec![Token::Absent, Token::Absent, Token::Bearer, Token::Query, Token::Cookie]);
    let parts = (select(&HOSTS[..]), select(&PATHS[..]), class_header, prop::bool::weighted(0.2), token);
    parts.prop_map(|(host, path, class_header, drops_header, token)| Request {
        host: host.to_owned(),
        path: path.to_owned(),
        class_header,
        drops_header,
        token,
        metadata: match token {
            Token::Bearer => json!({ JWT: { "claims": { "iss": "id", "region": "eu" } } }),
            Token::Absent | Token::Query | Token::Cookie => Value::Null,
        },
    })
}

/// The resources of the German edges. Every permitted region is listed in an assignment, whatever its weight.
fn resources(fleet: &Fleet) -> GroupResources {
    let split = |class: usize| fixture::routed(class.into(), EDGE_DE, &[(AWS_DE, 10_000)], Vec::new());
    let plan = Plan { fleet: fleet.revision, splits: (0..fleet.classes.len()).map(split).collect(), ..Plan::default() };
    translate_group(fleet, &plan, EDGE_DE)
}

#[test]
fn no_redirect_lost_selector_or_policy_denial_can_violate_residency() {
    let denials = prop::collection::vec((0_usize..4, select(vec!["DE", "NL", "BE", "US"])), 0..3);
    let cases = (any_fleet(), denials, prop::collection::vec(any_request(), 40));
    let proxy = RefCell::new(Proxy::default());
    let served = Cell::new(0);
    proptest!(|((fleet, denials, requests) in cases)| {
        let mut mask = PolicyMask::default();
        for (class, code) in denials {
            mask.excluded.insert((ClassIx::from(class % fleet.classes.len()), country(code)), String::new());
        }
        let resources = resources(&fleet.restricted(&mask, &[]));
        let allows = |class: usize, code: &str| {
            let is_denied = mask.excluded.contains_key(&(class.into(), country(code)));
            fleet.classes[class].permitted.contains(country(code)) && !is_denied
        };
        for request in requests {
            let mut countries = proxy.borrow_mut().countries(&resources, request.clone());
            if countries.is_empty() {
                continue;
            }
            served.set(served.get() + 1);
            // The edge itself has seen the request.
            countries.insert("DE".to_owned());
            for (class, Class { matched_by, .. }) in fleet.classes.iter().enumerate() {
                if request.claims(matched_by) {
                    let is_contained = countries.iter().all(|code| allows(class, code));
                    prop_assert!(is_contained, "{request:?} of class {class} may reach {countries:?}");
                }
            }
        }
    });
    assert!(served.get() > 0, "every request was refused");
}

/// The values of the classes that [`fleet_with_array_claims`] selects by token.
const VALUES: [&str; 3] = ["a", "b", "c"];

/// One class for each of [`VALUES`], and last one for the path `/eu`.
fn fleet_with_array_claims(sets: &[Permitted]) -> Fleet {
    let claim = |value: &str| ClassMatch::Claim {
        parents: vec!["org".to_owned()],
        name: "regions".to_owned(),
        value: value.to_owned(),
        in_array: true,
    };
    let selectors = VALUES.map(claim).into_iter().chain([ClassMatch::PathPrefix("/eu".to_owned())]);
    let mut fleet = fixture::fleet();
    let template = fleet.classes[0].clone();
    fleet.classes.clear();
    for (matched_by, permitted) in selectors.zip(sets.iter().cloned()) {
        let name = Name::new(&format!("class-{}", fleet.classes.len())).unwrap();
        fleet.classes.push(Class { name, permitted, matched_by, ..template.clone() });
    }
    let service = &mut fleet.services[0];
    service.classes = (0..sets.len()).map(ClassIx::from).collect();
    service.unmatched = None;
    service.domains = vec!["www.test".to_owned()];
    let from = TokenLocations { cookie: Some("session".to_owned()), ..TokenLocations::default() };
    service.jwt = Some(JwtProvider { from, ..JwtProvider::default() });
    fleet
}

/// A request with a bearer token and a cookie token, which have these indexes into [`VALUES`].
fn request_with_two_tokens(path: &str, bearer: &[usize], cookie: &[usize]) -> Request {
    let claims = |indexes: &[usize]| {
        let regions: Vec<&str> = indexes.iter().map(|index| VALUES[*index]).chain(["unknown"]).collect();
        json!({ "iss": "id", "org": { "regions": regions } })
    };
    let mut metadata = json!({ NAMES: { "cookie": ";session;" } });
    metadata[JWT][Location::Header.claims_key()] = claims(bearer);
    metadata[JWT][Location::Cookie.claims_key()] = claims(cookie);
    let host = "www.test".to_owned();
    Request { host, path: path.to_owned(), class_header: None, drops_header: false, token: Token::Bearer, metadata }
}

#[test]
fn several_tokens_and_values_get_the_class_within_all_others_or_a_refusal() {
    let values = || subsequence(vec![0_usize, 1, 2], 0..=3);
    let requests = prop::collection::vec((values(), values(), select(vec!["/", "/eu"])), 20);
    let proxy = RefCell::new(Proxy::default());
    proptest!(|(sets in prop::collection::vec(any_permitted(), 4), requests in requests)| {
        let resources = resources(&fleet_with_array_claims(&sets));
        let routes = &resources.routes[0].1.virtual_hosts[0].routes;
        for (bearer, cookie, path) in requests {
            let request = request_with_two_tokens(path, &bearer, &cookie);
            let route = routes.iter().find(|r| proxy.borrow_mut().matches(r.r#match.as_ref().unwrap(), &request));
            let class = field(route.unwrap().metadata.as_ref(), "class");
            let served = class.map(|name| &sets[name.rsplit('-').next().unwrap().parse::<usize>().unwrap()]);

            let mut selected = [bearer.clone(), cookie.clone()].concat();
            if path == "/eu" {
                selected.push(VALUES.len());
            }
            let is_strictest = |own: &&Permitted| selected.iter().all(|other| own.is_within(&sets[*other]));
            let strictest = selected.iter().map(|index| &sets[*index]).find(is_strictest);
            let has_token_without_class = bearer.is_empty() || cookie.is_empty();
            let expected = if has_token_without_class { None } else { strictest };
            prop_assert_eq!(served, expected, "{:?}", request);
        }
    });
}

#[test]
fn class_header_that_is_part_of_an_ordinary_connection_option_matches_only_as_a_word() {
    let matcher = crate::matchers::named_in_connection("live");
    let Some(HeaderMatchSpecifier::StringMatch(text)) = matcher.header_match_specifier else { panic!("{matcher:?}") };
    let Some(MatchPattern::SafeRegex(pattern)) = text.match_pattern else { panic!("{text:?}") };
    let whole = Regex::new(&format!("^(?:{})$", pattern.regex)).unwrap();
    assert!(!whole.is_match(b"keep-alive"));
    assert!(whole.is_match(b"keep-alive,\tLive"));
}
