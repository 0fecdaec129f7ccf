//! Matches the paths that a backend could read as those of another class than the proxy does.
//!
//! Backends differ: they may decode a path several times, treat `%2F` and `%5C` as slashes, drop `;parameters` and empty
//! segments, and resolve dot segments after any of that. A path's class depends only on how it starts. So it is safe
//! if no reading can produce a `..` segment, and if it differs from each prefix, or is below it, before its first
//! character that has several readings.
//!
//! The matchers see the normalised path, in which letters, digits and `-._~` are already decoded once. Each regex must
//! stay within Envoy's limit on its size, so no regex contains a class's prefix.

use crate::matchers::{not, regex, value};
use envoy_types::pb::envoy::config::route::v3::HeaderMatcher;
use envoy_types::pb::envoy::r#type::matcher::v3::string_matcher::MatchPattern;
use std::collections::BTreeSet;

/// A regex matches only valid UTF-8, so other bytes would hide a path from the ones below.
const TEXT: &str = "/.*";
/// Two dots at the start of a segment, however often they and the slash are encoded.
const PARENT_SEGMENT: &str = r"(?i)[^?]*(/|%(25)*(2f|5c))(\.|%(25)*2e){2}([/?;%].*)?";
/// An escape whose own digits are encoded, as in `%25%2532e`, or one of the form `%u002e`. It could hide a dot.
const DISGUISED_ESCAPE: &str = r"(?i)[^?]*%(25)*([0-9a-f]?%(25)*(3[0-9]|[46][1-6])|u[0-9a-f]{4}).*";
/// An escaped letter, digit or one of `-._~`. It remains only if normalising made it, as from `%%36%35`.
const NEW_ESCAPE: &str = r"(?i)[^?]*%(2[de]|3[0-9]|[46][1-9a-f]|5[0-9af]|7[0-9ae]).*";

/// A percent sign, which a second decoding can turn into any character.
const ENCODED_PERCENT: &str = "%25";
/// Texts that end a segment for some backends only.
const SEGMENT_ENDS: [&str; 5] = [";", "%2f", "%5c", "%3b", ENCODED_PERCENT];

/// One matcher for each kind of path that is ambiguous on a service whose classes have these `prefixes`.
pub(crate) fn matchers(prefixes: &[&str]) -> Vec<HeaderMatcher> {
    if prefixes.is_empty() {
        return Vec::new();
    }
    let mut all = vec![not(regex(":path", TEXT))];
    all.extend([PARENT_SEGMENT, DISGUISED_ESCAPE, NEW_ESCAPE].map(|pattern| regex(":path", pattern)));
    let starts: BTreeSet<String> = prefixes.iter().flat_map(|prefix| unclear_starts(prefix)).collect();
    all.extend(starts.into_iter().map(|start| value(":path", MatchPattern::Prefix(start), true)));
    all
}

/// The starts of the paths that are not below `prefix` as written, but may be under another reading.
fn unclear_starts(prefix: &str) -> Vec<String> {
    // Rails reads `/eu.json` as `/eu`, and IIS drops a trailing dot or space.
    let mut starts: Vec<String> = [".", "%", ";"].map(|next| format!("{prefix}{next}")).into();
    for (at, next) in prefix.char_indices().skip(1) {
        let start = &prefix[..at];
        if start.ends_with('/') {
            // An empty segment or `.` may be dropped here.
            starts.push(format!("{start}/"));
            starts.extend(SEGMENT_ENDS.map(|end| format!("{start}{end}")));
            starts.extend(SEGMENT_ENDS.map(|end| format!("{start}.{end}")));
        } else if next == '/' {
            starts.extend(SEGMENT_ENDS.map(|end| format!("{start}{end}")));
        } else {
            starts.push(format!("{start}{ENCODED_PERCENT}"));
        }
    }
    starts
}

#[cfg(test)]
mod tests {
    use super::*;
    use ::regex::Regex;
    use envoy_types::pb::envoy::config::route::v3::header_matcher::HeaderMatchSpecifier;

    fn is_refused(path: &str) -> bool {
        matchers(&["/eu", "/api/us"]).into_iter().any(|matcher| {
            let Some(HeaderMatchSpecifier::StringMatch(text)) = matcher.header_match_specifier else { panic!() };
            let is_match = match text.match_pattern.unwrap() {
                MatchPattern::Prefix(start) => path.to_ascii_lowercase().starts_with(&start),
                MatchPattern::SafeRegex(found) => Regex::new(&format!("^(?:{})$", found.regex)).unwrap().is_match(path),
                other => panic!("{other:?}"),
            };
            is_match != matcher.invert_match
        })
    }

    #[test]
    fn path_is_served_if_every_reading_has_the_same_class() {
        let paths = "/ /eu/files/50%25.pdf /eu/a%2Fb /eu//a /eu/a;v=1 /eu/a%2520b /eu/main...topic%2Fa /50%25.pdf \
                     /europe%2Fa /%40scope%2Fname /.well-known/a%2Fb /api/other%2Fa /api/us/a%5Cb /a?b=/../%252e";
        for path in paths.split(' ') {
            assert!(!is_refused(path), "{path}");
        }
    }

    #[test]
    fn path_is_refused_if_some_reading_has_another_class() {
        let paths = "//eu /%2Feu /.%2Feu /;a/eu /eu;a/b /eu%2Fa /eu.json /%2565u /e%2575 /%65u /api//us /api;a/us \
                     /api%252Fus /eu/..%2Fa /eu/..;/a /eu/a%5C..%5C..%5Cb /eu/%252E%25252e/a /eu/%2525%2532e./a \
                     /a/%2e%2e/eu /a/%25u002e./eu";
        for path in paths.split(' ') {
            assert!(is_refused(path), "{path}");
        }
    }
}
