//! Parses and evaluates a route's conditions on dynamic metadata. The edge has only the metadata of the token filters.

use super::{InvalidResourceError, refused};
use crate::jwt::Tokens;
use envoy_types::pb::envoy::r#type::matcher::v3::{
    MetadataMatcher, StringMatcher, ValueMatcher, list_matcher, metadata_matcher::path_segment::Segment,
    string_matcher::MatchPattern, value_matcher,
};
use serde_json::Value;
use tidegate_proto::extensions::JWT;
use tidegate_proto::tokens::{ANY_STRING, Location, NAMES};

#[derive(Debug, Clone)]
pub(super) struct MetadataMatch {
    source: Source,
    /// The keys that lead from the source to the value.
    path: Vec<String>,
    pattern: Pattern,
    invert: bool,
}

#[derive(Debug, Clone, Copy)]
enum Source {
    Claims(Location),
    Names(Location),
}

#[derive(Debug, Clone)]
enum Pattern {
    /// A string, number or boolean. Envoy does not count arrays and objects as present.
    Present,
    AnyString,
    Exact(String),
    Contains(String),
    /// An array with an element that fits.
    Element(Box<Pattern>),
    AnyOf(Vec<Pattern>),
}

impl MetadataMatch {
    pub(super) fn parse(matcher: &MetadataMatcher) -> Result<Self, InvalidResourceError> {
        let segments = matcher.path.iter().filter_map(|part| part.segment.as_ref());
        let keys = segments.map(|segment| match segment {
            Segment::Key(key) => Ok(key.clone()),
            _ => refused("a metadata path can only name keys"),
        });
        let mut keys = keys.collect::<Result<Vec<String>, _>>()?.into_iter();
        let first_key = keys.next().unwrap_or_default();
        let mut locations = Location::ALL.into_iter();
        let source = match matcher.filter.as_str() {
            JWT => locations.find(|location| location.claims_key() == first_key).map(Source::Claims),
            NAMES => locations.find(|location| location.name() == first_key).map(Source::Names),
            _ => None,
        };
        let Some(source) = source else { return refused("the only supported metadata is that of the token filters") };
        let Some(pattern) = matcher.value.as_ref().and_then(Pattern::parse) else {
            return refused("this kind of match on metadata is not supported");
        };
        Ok(Self { source, path: keys.collect(), pattern, invert: matcher.invert })
    }

    pub(super) fn matches(&self, tokens: Option<&Tokens>) -> bool {
        let value = tokens.and_then(|tokens| self.value(tokens));
        value.is_some_and(|value| self.pattern.matches(value)) != self.invert
    }

    fn value<'a>(&self, tokens: &'a Tokens) -> Option<&'a Value> {
        let root = match self.source {
            Source::Claims(location) => tokens.claims(location)?,
            Source::Names(location) => tokens.names(location)?,
        };
        self.path.iter().try_fold(root, |value, key| value.get(key))
    }
}

impl Pattern {
    fn parse(matcher: &ValueMatcher) -> Option<Self> {
        match matcher.match_pattern.as_ref()? {
            value_matcher::MatchPattern::PresentMatch(true) => Some(Self::Present),
            value_matcher::MatchPattern::StringMatch(text) => Self::parse_string(text),
            value_matcher::MatchPattern::ListMatch(list) => {
                let list_matcher::MatchPattern::OneOf(element) = list.match_pattern.as_ref()? else { return None };
                Some(Self::Element(Box::new(Self::parse(element)?)))
            }
            value_matcher::MatchPattern::OrMatch(alternatives) => {
                let patterns: Option<Vec<Self>> = alternatives.value_matchers.iter().map(Self::parse).collect();
                patterns.map(Self::AnyOf)
            }
            _ => None,
        }
    }

    fn parse_string(matcher: &StringMatcher) -> Option<Self> {
        if matcher.ignore_case {
            return None;
        }
        match matcher.match_pattern.as_ref()? {
            MatchPattern::Exact(text) => Some(Self::Exact(text.clone())),
            MatchPattern::Contains(text) => Some(Self::Contains(text.clone())),
            MatchPattern::SafeRegex(regex) if regex.regex == ANY_STRING => Some(Self::AnyString),
            _ => None,
        }
    }

    fn matches(&self, value: &Value) -> bool {
        match self {
            Self::Present => value.is_string() || value.is_number() || value.is_boolean(),
            Self::AnyString => value.is_string(),
            Self::Exact(text) => value.as_str() == Some(text.as_str()),
            Self::Contains(part) => value.as_str().is_some_and(|text| text.contains(part.as_str())),
            Self::Element(pattern) => value.as_array().into_iter().flatten().any(|element| pattern.matches(element)),
            Self::AnyOf(patterns) => patterns.iter().any(|pattern| pattern.matches(value)),
        }
    }
}
