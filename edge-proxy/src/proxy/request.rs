//! Validates a request and normalises its host and path as Envoy does, so that routes see what a backend will.
//!
//! Envoy differs in these cases:
//!
//! | Case | Envoy | `edge-proxy` |
//! |---|---|---|
//! | A WebSocket upgrade without a token matches a refusal | Usually 403 | The refusal's status |
//! | The class header is repeated with the same value | Served from version 1.39 on; 451 before | Served |
//! | An absolute URL and `Host` disagree | Uses the URL | 400 |
//! | HTTP/2 `:authority` and `host` disagree | Uses `:authority` | 400 |
//! | Raw non-ASCII characters in an HTTP/1 URL | 400 | Passed on |
//! | Characters such as `{` in a path | Percent-encoded before routing | Passed on |
//! | A fragment (`#…`) in the URL | 400 | Removes it |
//! | An HTTP/2 request has too many header fields | Resets the stream | 431 |
//! | Raw `"`, `<`, `>` or a backtick in a query | Passed on as it is | Percent-encoded on HTTP/1 |
//! | Raw `"`, `<` or `>` in an HTTP/2 query, or `<` or a backtick in its path | Served | Resets the stream |
//! | A backtick in a method | 400 | Percent-encoded |

use super::LocalReply;
use crate::accept::Peer;
use crate::jwt::{TokenVerifier, Tokens};
use crate::model::{FieldName, HttpSettings, RequestHeaders};
use http::uri::Authority;
use http::{HeaderValue, Method, Version, header};
use pingora::http::RequestHeader;
use pingora::http::authority::{RawTargetAuthority, raw_target_authority};
use pingora::protocols::http::ServerSession;
use tidegate_proto::request::CLIENT_NAMES_HEADER;
use tidegate_proto::request::LOOP_HEADER;
use tidegate_proto::tokens::FILTERS_HEADER;

/// Rejects an ambiguous request. Any other gets an origin-form target, one `Host` header, and a normalised path unless
/// the listener keeps paths.
pub(super) fn normalise(session: &mut ServerSession, settings: &HttpSettings) -> Result<(), LocalReply> {
    check_framing(session)?;
    let head = session.req_header_mut();
    if head.method == Method::CONNECT {
        return Err(LocalReply::refusal(405, "malformed", "CONNECT is not supported"));
    }
    // Pingora has already rejected a request whose URL and `Host` header disagree.
    let (authority, target) = match raw_target_authority(head.raw_path()) {
        RawTargetAuthority::Absolute { authority, path_and_query, .. } => (Some(authority), path_and_query),
        RawTargetAuthority::None | RawTargetAuthority::AmbiguousAuthority => {
            (head.uri.authority().map(|authority| authority.as_str().as_bytes()), head.raw_path())
        }
    };
    let may_omit_host = head.version == Version::HTTP_10 && !head.headers.contains_key(header::HOST);
    let default_host = if may_omit_host { settings.default_host.as_deref().map(str::as_bytes) } else { None };
    let authority = authority.or(default_host);
    let requested_host = authority.or(head.headers.get(header::HOST).map(|host| host.as_bytes()));
    let requested_host = requested_host.and_then(|host| Authority::try_from(host).ok());
    let requested_host = requested_host.ok_or_else(|| LocalReply::malformed("the host is missing or malformed"))?;
    // The `Host` header is rewritten if it ends in a dot, or if the host came from elsewhere.
    let new_host =
        without_trailing_dot(requested_host.as_str()).or_else(|| authority.map(|_| requested_host.to_string()));
    let (path, query) = target.split_at(target.iter().position(|byte| *byte == b'?').unwrap_or(target.len()));
    if !settings.keeps_paths && path.windows(3).any(|part| part == b"%00") {
        return Err(LocalReply::malformed("the path has a NUL"));
    }
    let needs_work = path.iter().any(|byte| matches!(byte, b'%' | b'\\' | b'.')) && path.starts_with(b"/");
    if needs_work || authority.is_some() {
        // An absolute URL may have an empty path, which means `/`.
        let path = if settings.keeps_paths && !path.is_empty() { path.to_vec() } else { normal_path(path) };
        let target = [&path, query].concat();
        head.set_raw_path(&target).map_err(|_| LocalReply::malformed("the path is malformed"))?;
    }
    if let Some(host) = new_host {
        head.insert_header(header::HOST, host).map_err(|_| LocalReply::malformed("the host is malformed"))?;
    }
    Ok(())
}

fn check_framing(session: &ServerSession) -> Result<(), LocalReply> {
    let mut encodings = session.req_header().headers.get_all(header::TRANSFER_ENCODING).iter();
    let (Some(encoding), ServerSession::H1(raw)) = (encodings.next(), session) else { return Ok(()) };
    // The parser has already dropped Content-Length, so check the raw headers.
    if has_content_length(&raw.get_headers_raw_bytes()) {
        return Err(LocalReply::malformed("a request must not have both Content-Length and Transfer-Encoding"));
    }
    if encodings.next().is_some() || !encoding.as_bytes().eq_ignore_ascii_case(b"chunked") {
        return Err(LocalReply::refusal(501, "malformed", "the only supported Transfer-Encoding is `chunked`"));
    }
    Ok(())
}

fn has_content_length(raw: &[u8]) -> bool {
    const NAME: &[u8] = b"content-length";
    raw.split(|b| *b == b'\n').any(|line| {
        line.len() > NAME.len()
            && line[..NAME.len()].eq_ignore_ascii_case(NAME)
            && line[NAME.len()..].trim_ascii_start().starts_with(b":")
    })
}

/// Removes one dot from the end of the host name, which may be followed by a port. `None` if there is no such dot.
fn without_trailing_dot(host: &str) -> Option<String> {
    let (name, rest) = host.rsplit_once('.')?;
    (rest.is_empty() || rest.starts_with(':')).then(|| [name, rest].concat())
}

/// Decodes needlessly percent-encoded characters, turns backslashes into slashes, and resolves `.` and `..`. A path
/// cannot climb above the root.
fn normal_path(path: &[u8]) -> Vec<u8> {
    let mut plain = Vec::with_capacity(path.len());
    let mut rest = path;
    while let [byte, tail @ ..] = rest {
        let decoded = if *byte == b'%' { tail.get(..2).and_then(decode_unreserved) } else { None };
        plain.push(decoded.unwrap_or(if *byte == b'\\' { b'/' } else { *byte }));
        rest = if decoded.is_some() { &tail[2..] } else { tail };
    }
    let mut segments: Vec<&[u8]> = Vec::new();
    let mut ends_in_dots = false;
    for segment in plain.split(|byte| *byte == b'/').skip(1) {
        ends_in_dots = matches!(segment, b"." | b"..");
        match segment {
            b".." => drop(segments.pop()),
            b"." => {}
            _ => segments.push(segment),
        }
    }
    if ends_in_dots {
        segments.push(b"");
    }
    [&b"/"[..], &segments.join(&b'/')].concat()
}

/// The character that two hex digits encode, if a URL never needs to escape it.
fn decode_unreserved(hex: &[u8]) -> Option<u8> {
    let byte = hex.iter().try_fold(0, |value, digit| Some(value * 16 + char::from(*digit).to_digit(16)? as u8))?;
    (byte.is_ascii_alphanumeric() || b"-._~".contains(&byte)).then_some(byte)
}

/// The host of a normalised request.
pub(super) fn host(head: &RequestHeader) -> &str {
    head.headers.get(header::HOST).and_then(|host| host.to_str().ok()).unwrap_or_default()
}

/// A normalised request as the matchers of a route see it.
pub(super) struct View<'a> {
    pub(super) head: &'a RequestHeader,
    pub(super) peer: &'a Peer,
    pub(super) tokens: Tokens,
}

/// The request's verified tokens. Without a verifier it has none.
pub(super) fn tokens(head: &RequestHeader, verifier: Option<&TokenVerifier>) -> Result<Tokens, LocalReply> {
    let Some(verifier) = verifier else { return Ok(Tokens::default()) };
    let tokens = verifier.tokens(&head.headers, head.raw_path(), jsonwebtoken::get_current_timestamp());
    tokens.ok_or_else(|| LocalReply::refusal(401, "token", "the token is not valid"))
}

impl RequestHeaders for View<'_> {
    fn any_value(&self, name: &FieldName, predicate: &mut dyn FnMut(&[u8]) -> bool) -> Option<bool> {
        match name.as_str() {
            ":method" => Some(predicate(self.head.method.as_str().as_bytes())),
            ":path" => Some(predicate(self.head.raw_path())),
            ":authority" => Some(predicate(host(self.head).as_bytes())),
            CLIENT_NAMES_HEADER => Some(predicate(self.peer.names.as_bytes())),
            // The edge verifies tokens before it selects a route, so the routes that wait for a filter never apply.
            FILTERS_HEADER => None,
            text => {
                let lines = self.head.headers.get_all(name.header()?);
                // An absent header gives `None`, not `Some(false)`.
                lines.iter().next()?;
                // Envoy joins the lines of these, so that one acceptable line cannot hide another.
                if matches!(text, "authorization" | "origin" | LOOP_HEADER) && lines.iter().nth(1).is_some() {
                    let lines: Vec<&[u8]> = lines.iter().map(HeaderValue::as_bytes).collect();
                    return Some(predicate(&lines.join(&b',')));
                }
                Some(lines.iter().any(|line| predicate(line.as_bytes())))
            }
        }
    }

    fn tokens(&self) -> Option<&Tokens> {
        Some(&self.tokens)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dots_are_resolved_also_when_encoded() {
        for (path, normal) in [
            ("/a/b", "/a/b"),
            ("/stream/../admin", "/admin"),
            ("/a/./b/%2e%2E/c", "/a/c"),
            ("/a/b/..", "/a/"),
            ("/a//b/..", "/a//"),
            ("/a/..b/...", "/a/..b/..."),
            ("/../x", "/x"),
            ("/%73tream%2Fa%2", "/stream%2Fa%2"),
            ("/a\\..\\b", "/b"),
            ("", "/"),
        ] {
            assert_eq!(String::from_utf8(normal_path(path.as_bytes())).unwrap(), normal, "{path}");
        }
    }

    #[test]
    fn content_length_is_detected_in_any_spelling() {
        assert!(has_content_length(b"POST / HTTP/1.1\r\nCoNtent-LENGTH: 3\r\nTransfer-Encoding: chunked\r\n\r\n"));
        assert!(has_content_length(b"content-length : 3\n"));
        assert!(!has_content_length(b"x-content-length: 3\r\ncontent-length-x: 3\r\n"));
    }
}
