//! Matches query parameters as Envoy does: only the first of a name counts, and nothing is decoded.

use super::{InvalidResourceError, refused};
use envoy_types::pb::envoy::config::route::v3::{
    QueryParameterMatcher, query_parameter_matcher::QueryParameterMatchSpecifier,
};
use envoy_types::pb::envoy::r#type::matcher::v3::{StringMatcher, string_matcher::MatchPattern};

#[derive(Debug, Clone)]
pub(super) struct QueryParam {
    pub(super) name: String,
    pub(super) value: String,
}

impl QueryParam {
    pub(super) fn parse(matcher: &QueryParameterMatcher) -> Result<Self, InvalidResourceError> {
        match &matcher.query_parameter_match_specifier {
            Some(QueryParameterMatchSpecifier::StringMatch(StringMatcher {
                match_pattern: Some(MatchPattern::Exact(value)),
                ignore_case: false,
                ..
            })) => Ok(Self { name: matcher.name.clone(), value: value.clone() }),
            _ => refused(format!("query parameter `{}` can only be matched exactly", matcher.name)),
        }
    }

    /// `target` is a path with its query.
    pub(super) fn is_in(&self, target: &[u8]) -> bool {
        let (_, query) = split_at_first(target, b'?');
        let mut params = query.split(|byte| *byte == b'&').map(|param| split_at_first(param, b'='));
        let first = params.find(|(name, _)| *name == self.name.as_bytes());
        first.is_some_and(|(_, value)| value == self.value.as_bytes())
    }
}

/// The parts before and after `separator`. Without one, the second part is empty.
pub(super) fn split_at_first(text: &[u8], separator: u8) -> (&[u8], &[u8]) {
    match text.iter().position(|byte| *byte == separator) {
        Some(at) => (&text[..at], &text[at + 1..]),
        None => (text, &[]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_parameter_is_compared_as_sent() {
        let param = QueryParam { name: "a".to_owned(), value: "x%20y".to_owned() };
        for target in ["/?a=x%20y", "/?b&&a=x%20y&a=1"] {
            assert!(param.is_in(target.as_bytes()), "{target}");
        }
        for target in ["/a=x%20y", "/?a=x+y", "/?%61=x%20y", "/?a&a=x%20y", "/?b=1;a=x%20y", "/?A=x%20y"] {
            assert!(!param.is_in(target.as_bytes()), "{target}");
        }
    }
}
