//! Matchers for what the token filters have found out about a request.

use crate::values::string_matcher;
use envoy_types::pb::envoy::r#type::matcher::v3::{
    ListMatcher, MetadataMatcher, OrMatcher, RegexMatcher, ValueMatcher, list_matcher,
    metadata_matcher::{PathSegment, path_segment::Segment},
    string_matcher::MatchPattern,
    value_matcher,
};
use tidegate_proto::extensions::JWT;
use tidegate_proto::tokens::{ANY_STRING, Location, NAMES, plain_name};
use tidegate_xds::message;

/// Matches if `location` has a verified token whose claim at `path` fits `value`.
pub(crate) fn claim(location: Location, path: &[&str], value: ValueMatcher) -> MetadataMatcher {
    let mut keys = vec![location.claims_key()];
    keys.extend_from_slice(path);
    matcher(JWT, &keys, value)
}

/// Matches if `location` has a verified token. Each of those has an issuer.
pub(crate) fn verified(location: Location) -> MetadataMatcher {
    let value = match location {
        Location::Header => string(MatchPattern::SafeRegex(message!(RegexMatcher { regex: ANY_STRING.to_owned() }))),
        Location::Cookie | Location::Query => present(),
    };
    claim(location, &["iss"], value)
}

/// Matches once the names of the request's cookies or query parameters are listed.
pub(crate) fn names_are_listed(location: Location) -> MetadataMatcher {
    matcher(NAMES, &[location.name()], present())
}

/// Matches a request with at least `count` cookies or query parameters that a backend may read as `name`.
pub(crate) fn named(location: Location, name: &str, count: usize) -> MetadataMatcher {
    let names = format!("{};", plain_name(name.as_bytes())).repeat(count);
    matcher(NAMES, &[location.name()], string(MatchPattern::Contains(format!(";{names}"))))
}

/// Inverts a matcher, so that it also matches if the value is missing.
pub(crate) fn not(matcher: MetadataMatcher) -> MetadataMatcher {
    message!(MetadataMatcher { invert: true, ..matcher })
}

pub(crate) fn equal_to(text: &str) -> ValueMatcher {
    string(MatchPattern::Exact(text.to_owned()))
}

pub(crate) fn array_with(text: &str) -> ValueMatcher {
    let element = list_matcher::MatchPattern::OneOf(Box::new(equal_to(text)));
    let list = message!(ListMatcher { match_pattern: Some(element) });
    message!(ValueMatcher { match_pattern: Some(value_matcher::MatchPattern::ListMatch(Box::new(list))) })
}

/// `value_matchers` must not be empty.
pub(crate) fn any_of(mut value_matchers: Vec<ValueMatcher>) -> ValueMatcher {
    // Envoy rejects an `OrMatcher` with only one alternative.
    if value_matchers.len() == 1 {
        return value_matchers.remove(0);
    }
    message!(ValueMatcher {
        match_pattern: Some(value_matcher::MatchPattern::OrMatch(message!(OrMatcher { value_matchers })))
    })
}

fn present() -> ValueMatcher {
    message!(ValueMatcher { match_pattern: Some(value_matcher::MatchPattern::PresentMatch(true)) })
}

fn string(pattern: MatchPattern) -> ValueMatcher {
    message!(ValueMatcher {
        match_pattern: Some(value_matcher::MatchPattern::StringMatch(string_matcher(pattern, false)))
    })
}

fn matcher(namespace: &str, keys: &[&str], value: ValueMatcher) -> MetadataMatcher {
    let segment = |key: &&str| message!(PathSegment { segment: Some(Segment::Key((*key).to_owned())) });
    let path = keys.iter().map(segment).collect();
    message!(MetadataMatcher { filter: namespace.to_owned(), path, value: Some(value), invert: false })
}
