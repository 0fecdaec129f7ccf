//! The rules that protect a service whose tokens may come in a cookie or query parameter.

use super::{Conditions, Selected};
use crate::matchers::{self, metadata};
use envoy_types::pb::envoy::config::route::v3::HeaderMatcher;
use envoy_types::pb::envoy::r#type::matcher::v3::string_matcher::MatchPattern;
use std::collections::BTreeMap;
use tidegate_domain::TokenLocations;
use tidegate_proto::tokens::{Location, NAMES_FILTER};

/// The rules that precede those of the classes.
pub(super) fn rules(from: &TokenLocations) -> Vec<(Conditions, Selected)> {
    if from.cookie.is_none() && from.query_param.is_none() {
        return Vec::new();
    }
    // Whether a request has a token is not known until the filters have run.
    let location = if from.cookie.is_some() { Location::Cookie } else { Location::Query };
    let before_filters = Conditions {
        headers: vec![matchers::filter_will_run(NAMES_FILTER)],
        claims: vec![metadata::not(metadata::names_are_listed(location))],
    };
    let mut rules = vec![(before_filters, Selected::Provisional)];
    if let Some(name) = &from.cookie {
        rules.extend(unverified(Location::Cookie, "cookie", name));
    }
    if let Some(name) = &from.query_param {
        rules.extend(unverified(Location::Query, ":path", name));
    }
    if from.cookie.is_some() {
        // Browsers send cookies with a WebSocket that any page opens, and do not apply CORS to it.
        for mut headers in forbidden_origins(&from.allowed_origins) {
            headers.push(matchers::value("upgrade", MatchPattern::Contains("websocket".to_owned()), true));
            let claims = vec![metadata::verified(Location::Cookie)];
            rules.push((Conditions { headers, claims }, Selected::ForbiddenOrigin));
        }
    }
    rules
}

/// Refuses the tokens that proxies do not verify but a backend might use: a second one, one under another spelling, and
/// any on a connection to a listener's previous version that lacks the filters. `header` is the one that holds them.
fn unverified(location: Location, header: &str, name: &str) -> [(Conditions, Selected); 3] {
    let without_filters = Conditions {
        headers: vec![matchers::value(header, MatchPattern::Contains(format!("{name}=")), false)],
        claims: vec![metadata::not(metadata::names_are_listed(location))],
    };
    let repeated = Conditions { headers: Vec::new(), claims: vec![metadata::named(location, name, 2)] };
    let misspelled = Conditions {
        headers: Vec::new(),
        claims: vec![metadata::named(location, name, 1), metadata::not(metadata::verified(location))],
    };
    [without_filters, repeated, misspelled].map(|conditions| (conditions, Selected::InvalidToken))
}

/// An origin is forbidden if it passes all matchers of one of these lists. A missing one is forbidden too.
///
/// A regex with the names in it could exceed Envoy's limit on the size of a regex, so wildcards are tested by prefix
/// and suffix, with one list for each scheme.
fn forbidden_origins(allowed: &[String]) -> Vec<Vec<HeaderMatcher>> {
    const WELL_FORMED: &str = r"[a-z][a-z0-9+.-]*://[a-z0-9_.:\[\]-]+";
    let origin = |pattern: MatchPattern| matchers::value("origin", pattern, false);
    let mut none_exactly = Vec::new();
    let mut suffixes_by_scheme: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for pattern in allowed {
        match pattern.split_once('*') {
            Some((scheme, suffix)) => suffixes_by_scheme.entry(scheme).or_default().push(suffix),
            None => none_exactly.push(matchers::not(origin(MatchPattern::Exact(pattern.clone())))),
        }
    }
    let mut lists = vec![vec![matchers::not(matchers::regex("origin", WELL_FORMED))]];
    let mut other_scheme = none_exactly.clone();
    for (scheme, suffixes) in suffixes_by_scheme {
        let has_scheme = origin(MatchPattern::Prefix(scheme.to_owned()));
        other_scheme.push(matchers::not(has_scheme.clone()));
        let mut other_host = none_exactly.clone();
        other_host.push(has_scheme);
        for suffix in suffixes {
            other_host.push(matchers::not(origin(MatchPattern::Suffix(suffix.to_owned()))));
        }
        lists.push(other_host);
    }
    lists.push(other_scheme);
    lists
}
