//! Header matchers that select a request's class, and that catch other spellings of a class's header or host.
//!
//! A spelling that a backend or gateway may read as one class must never be routed as a wider one. It gets that class
//! or a refusal.
//!
//! Envoy 1.38 joins the values of a repeated header with commas, while later versions and `edge-proxy` test each value.
//! The matchers are safe under both rules. They use no general regex, because older edges reject those.

use crate::values::string_matcher;
use envoy_types::pb::envoy::config::route::v3::{HeaderMatcher, header_matcher::HeaderMatchSpecifier};
use envoy_types::pb::envoy::r#type::matcher::v3::{RegexMatcher, string_matcher::MatchPattern};
use std::collections::BTreeSet;

/// The name and value of the header that selects a class.
pub(crate) type ClassHeader<'a> = (&'a str, &'a str);

/// Matches a request that has the header `own` and mentions no other class in `all`.
pub(crate) fn only_class(own: ClassHeader<'_>, all: &[ClassHeader<'_>]) -> Vec<HeaderMatcher> {
    let (own_name, own_value) = own;
    let mut matchers = vec![value(own_name, MatchPattern::Exact(own_value.to_owned()), false)];
    for &(name, other) in all.iter().filter(|other| **other != own) {
        let is_part_of_own = name == own_name && own_value.to_ascii_lowercase().contains(&other.to_ascii_lowercase());
        if !is_part_of_own {
            matchers.push(not(value(name, MatchPattern::Contains(other.to_owned()), true)));
            continue;
        }
        // `eu-de` contains `eu`, so only a whole value or a list can be ruled out.
        matchers.push(not(value(name, MatchPattern::Exact(other.to_owned()), !own_value.eq_ignore_ascii_case(other))));
        let no_list = not(value(name, MatchPattern::Contains(",".to_owned()), false));
        if !own_value.contains(',') && !matchers.contains(&no_list) {
            matchers.push(no_list);
        }
    }
    matchers
}

/// Matches a request without any class header.
pub(crate) fn no_class_header(all: &[ClassHeader<'_>]) -> Vec<HeaderMatcher> {
    let names: BTreeSet<&str> = all.iter().map(|(name, _)| *name).collect();
    names.into_iter().map(|name| presence(name, false)).collect()
}

/// One matcher for each spelling of a class header with underscores and hyphens exchanged. CGI, WSGI and PHP give
/// `x_class` and `x-class` the same name.
pub(crate) fn misspelled_class_headers(all: &[ClassHeader<'_>]) -> Vec<HeaderMatcher> {
    /// The number of spellings doubles with each separator, so later separators are exchanged only all together.
    const SEPARATORS_MAX: usize = 3;
    let mut spellings = BTreeSet::new();
    for (name, _) in all {
        let mut variants = vec![name.replace('_', "-"), name.replace('-', "_")];
        for (at, _) in name.match_indices(['-', '_']).take(SEPARATORS_MAX) {
            let with = |variant: &String, separator: &str| [&variant[..at], separator, &variant[at + 1..]].concat();
            variants = variants.iter().flat_map(|variant| [with(variant, "-"), with(variant, "_")]).collect();
        }
        spellings.extend(variants);
    }
    spellings.retain(|spelling| all.iter().all(|(name, _)| name != spelling));
    spellings.iter().map(|spelling| presence(spelling, true)).collect()
}

/// One matcher for each kind of malformed host that a wildcard in `own` would accept, although a backend may read it as
/// one of the `listener`'s other domains.
pub(crate) fn malformed_hosts(own: &[String], listener: &BTreeSet<String>) -> Vec<HeaderMatcher> {
    let covers = |wildcard: &str, domain: &str| wildcard.strip_prefix('*').is_some_and(|tail| domain.ends_with(tail));
    if !own.iter().any(|domain| domain.starts_with('*')) {
        return Vec::new();
    }
    // User information, a list of hosts, percent-encoding, and empty labels. One trailing dot is already removed.
    let mut patterns = ["@", ",", "%", "..", ".:"].map(|part| MatchPattern::Contains(part.to_owned())).to_vec();
    patterns.extend([MatchPattern::Prefix(".".to_owned()), MatchPattern::Suffix(".".to_owned())]);
    patterns.push(MatchPattern::Exact(String::new()));
    let is_more_specific = |domain: &&String| {
        own.iter().any(|wildcard| covers(wildcard, domain))
            && !own.iter().any(|mine| mine == *domain || covers(domain, mine))
    };
    for domain in listener.iter().filter(is_more_specific) {
        // With a single port, such a host would have matched its own domain.
        patterns.push(match domain.strip_prefix('*') {
            Some(tail) => MatchPattern::Contains(format!("{tail}:")),
            None => MatchPattern::Prefix(format!("{domain}:")),
        });
        // Some parsers remove the brackets of an IPv6 address from any host.
        patterns.push(MatchPattern::Contains(format!("{}]", domain.trim_start_matches('*'))));
    }
    patterns.into_iter().map(|pattern| value(":authority", pattern, true)).collect()
}

pub(crate) fn safe_methods() -> HeaderMatcher {
    let regex = RegexMatcher { regex: "GET|HEAD|OPTIONS".to_owned(), ..RegexMatcher::default() };
    value(":method", MatchPattern::SafeRegex(regex), false)
}

fn value(name: &str, pattern: MatchPattern, ignore_case: bool) -> HeaderMatcher {
    header(name, HeaderMatchSpecifier::StringMatch(string_matcher(pattern, ignore_case)))
}

fn presence(name: &str, present: bool) -> HeaderMatcher {
    header(name, HeaderMatchSpecifier::PresentMatch(present))
}

fn header(name: &str, specifier: HeaderMatchSpecifier) -> HeaderMatcher {
    HeaderMatcher {
        name: name.to_ascii_lowercase(),
        header_match_specifier: Some(specifier),
        ..HeaderMatcher::default()
    }
}

/// Inverts a value matcher, so that it also matches a request without the header.
fn not(matcher: HeaderMatcher) -> HeaderMatcher {
    HeaderMatcher { invert_match: true, treat_missing_header_as_empty: true, ..matcher }
}
