//! Header matchers that select a request's class, and that catch other spellings of a class's header or host.
//!
//! A spelling that a backend or gateway may read as one class must never be routed as a wider one. It gets that class
//! or a refusal.
//!
//! Envoy 1.38 joins the values of a repeated header with commas, while later versions and `edge-proxy` test each value.
//! The matchers are safe under both rules.

pub(crate) mod metadata;

use crate::values::string_matcher;
use envoy_types::pb::envoy::config::route::v3::{HeaderMatcher, header_matcher::HeaderMatchSpecifier};
use envoy_types::pb::envoy::r#type::matcher::v3::{RegexMatcher, string_matcher::MatchPattern};
use std::collections::BTreeSet;
use tidegate_proto::request::CLIENT_NAMES_HEADER;
use tidegate_proto::tokens::FILTERS_HEADER;
use tidegate_xds::message;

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
        // The own value contains the other, as `eu-de` does `eu`, so ruling out that substring would rule out the class
        // itself. Only the other value as a whole, and any list of values, can be ruled out.
        // If the two differ only in case, ignoring case would rule out the class too.
        let ignore_case = !own_value.eq_ignore_ascii_case(other);
        matchers.push(not(value(name, MatchPattern::Exact(other.to_owned()), ignore_case)));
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

/// Matches a request whose `Connection` header names `header`, which tells each hop to remove it.
///
/// On Envoy only protocol upgrades match. For other requests its HTTP/1 codec removes both the header and its name in
/// `Connection`, before any extension runs, even an early header mutation.
pub(crate) fn named_in_connection(header: &str) -> HeaderMatcher {
    const ORDINARY_OPTIONS: [&str; 4] = ["close", "http2-settings", "keep-alive", "upgrade"];
    // A header such as `live` is part of an option that most requests send, so it must match as a whole word.
    if ORDINARY_OPTIONS.iter().any(|option| option.contains(header)) {
        return regex("connection", &format!(r"(?i)(.*[, \t])?{header}([, \t].*)?"));
    }
    value("connection", MatchPattern::Contains(header.to_owned()), true)
}

/// One matcher for each way to send a token that proxies do not verify: in the query parameter of RFC 6750, or in the
/// `cookie` that the service names.
pub(crate) fn unverified_tokens(cookie: Option<&str>) -> Vec<HeaderMatcher> {
    const PARAMETER: &str = r"(?i).*[?&;]access(_|%5f)token=.*";
    /// A parameter's name with one of that name's letters percent-encoded. Listing every such spelling would exceed
    /// Envoy's limit on the size of a regex.
    const ENCODED_PARAMETER: &str = r"(?i).*[?&;]([a-z_]|%5f)*%(6[135bef]|7[34]).*";
    let mut all = vec![regex(":path", PARAMETER), regex(":path", ENCODED_PARAMETER)];
    if let Some(name) = cookie {
        all.push(value("cookie", MatchPattern::Prefix(format!("{name}=")), false));
        for separator in [' ', ';', ','] {
            all.push(value("cookie", MatchPattern::Contains(format!("{separator}{name}=")), false));
        }
    }
    all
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
        let is_under_own_wildcard = own.iter().any(|wildcard| covers(wildcard, domain));
        let includes_own_domain = || own.iter().any(|mine| mine == *domain || covers(domain, mine));
        is_under_own_wildcard && !includes_own_domain()
    };
    for domain in listener.iter().filter(is_more_specific) {
        // Envoy removes one port before it matches hosts, so `domain:80` goes to its own virtual host. If such a host
        // reaches the wildcard, it has more after the colon, which a backend may ignore.
        patterns.push(match domain.strip_prefix('*') {
            Some(tail) => MatchPattern::Contains(format!("{tail}:")),
            None => MatchPattern::Prefix(format!("{domain}:")),
        });
        // Some parsers remove the brackets of an IPv6 address from any host.
        patterns.push(MatchPattern::Contains(format!("{}]", domain.trim_start_matches('*'))));
    }
    patterns.into_iter().map(|pattern| value(":authority", pattern, true)).collect()
}

/// The three ways in which a path can be `prefix` or below it. Some backends ignore case, so these do too.
pub(crate) fn paths_below(prefix: &str) -> [HeaderMatcher; 3] {
    let patterns = [
        MatchPattern::Prefix(format!("{prefix}/")),
        MatchPattern::Prefix(format!("{prefix}?")),
        MatchPattern::Exact(prefix.to_owned()),
    ];
    patterns.map(|pattern| value(":path", pattern, true))
}

/// Matches a client whose certificate has, or lacks, a name that fits `pattern`.
pub(crate) fn client_name(pattern: &str, present: bool) -> HeaderMatcher {
    // The header has a comma on both sides of every name, so with commas the text matches a whole name. A `*` at either
    // end removes the comma on that side.
    let text = format!(",{pattern},").replace(",*", "").replace("*,", "");
    let has_name = value(CLIENT_NAMES_HEADER, MatchPattern::Contains(text), true);
    if present { has_name } else { not(has_name) }
}

/// Matches a request on an Envoy listener that has this one of the token filters.
pub(crate) fn filter_will_run(filter: &str) -> HeaderMatcher {
    value(FILTERS_HEADER, MatchPattern::Contains(filter.to_owned()), false)
}

/// One matcher for each way in which a query may have a parameter that is read as one of `names`.
pub(crate) fn query_parameters(names: &BTreeSet<&str>) -> Vec<HeaderMatcher> {
    /// Any name in which a character is percent-encoded without need.
    const ENCODED_NAME: &str = r"(?i).*[?&;][^&;=]*%(2[de]|3[0-9]|[46][1-9a-f]|[57][0-9a]|5f|7e).*";
    let mut all = Vec::new();
    for name in names {
        for separator in ['?', '&', ';'] {
            all.push(value(":path", MatchPattern::Contains(format!("{separator}{name}=")), true));
        }
    }
    if !names.is_empty() {
        all.push(regex(":path", ENCODED_NAME));
    }
    all
}

/// Rules out a second token, which Envoy would not verify but a backend might use.
pub(crate) fn single_token() -> HeaderMatcher {
    regex("authorization", "[Bb]earer [A-Za-z0-9._=-]+")
}

/// Matches the methods in a list such as `GET|HEAD`.
pub(crate) fn methods(list: &str) -> HeaderMatcher {
    regex(":method", list)
}

pub(crate) fn exact(name: &str, text: &str) -> HeaderMatcher {
    value(name, MatchPattern::Exact(text.to_owned()), false)
}

pub(crate) fn regex(name: &str, regex: &str) -> HeaderMatcher {
    value(name, MatchPattern::SafeRegex(message!(RegexMatcher { regex: regex.to_owned() })), false)
}

pub(crate) fn value(name: &str, pattern: MatchPattern, ignore_case: bool) -> HeaderMatcher {
    header(name, HeaderMatchSpecifier::StringMatch(string_matcher(pattern, ignore_case)))
}

pub(crate) fn presence(name: &str, present: bool) -> HeaderMatcher {
    header(name, HeaderMatchSpecifier::PresentMatch(present))
}

fn header(name: &str, specifier: HeaderMatchSpecifier) -> HeaderMatcher {
    message!(HeaderMatcher { name: name.to_ascii_lowercase(), header_match_specifier: Some(specifier) })
}

/// Inverts a value matcher, so that it also matches a request without the header.
pub(crate) fn not(matcher: HeaderMatcher) -> HeaderMatcher {
    message!(HeaderMatcher { invert_match: true, treat_missing_header_as_empty: true, ..matcher })
}
