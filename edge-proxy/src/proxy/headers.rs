//! Rewrites the headers of a routed request and of its response for the next hop.

use super::LocalReply;
use crate::balance::random;
use crate::model::Forward;
use http::header::{self, HeaderMap, HeaderName, HeaderValue};
use http::{StatusCode, Version};
use pingora::http::{RequestHeader, ResponseHeader};
use pingora::protocols::http::ServerSession;
use std::net::IpAddr;
use tidegate_proto::request::RESERVED_HEADER_PREFIXES;

const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
const REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");

/// Whether a header describes only one connection, in either direction.
fn is_hop_by_hop(name: &HeaderName) -> bool {
    matches!(
        name.as_str(),
        "connection" | "keep-alive" | "proxy-connection" | "te" | "transfer-encoding" | "upgrade" | "http2-settings"
    )
}

/// Whether the comma-separated header `name` lists `token`.
fn lists(headers: &HeaderMap, name: &HeaderName, token: &str) -> bool {
    let mut tokens = headers.get_all(name).into_iter().flat_map(|line| line.as_bytes().split(|byte| *byte == b','));
    tokens.any(|listed| listed.trim_ascii().eq_ignore_ascii_case(token.as_bytes()))
}

/// Turns the session's request head into the one that backends get. Returns whether the client waits for 100 Continue.
pub(super) fn prepare_request(session: &mut ServerSession, route: &Forward) -> Result<bool, LocalReply> {
    let client = session.client_addr().and_then(|address| address.as_inet()).map(|address| address.ip().to_canonical());
    // This fixes the session's framing, before the headers that define it are removed.
    let has_body = !session.is_body_empty();
    // Pingora reads only the first `Connection` line.
    if lists(&session.req_header().headers, &header::CONNECTION, "close") {
        session.set_keepalive(None);
    }
    let head = session.req_header_mut();
    let is_websocket = match requested_upgrade(head) {
        None => false,
        Some(protocol) if route.websocket && protocol.as_bytes().eq_ignore_ascii_case(b"websocket") && !has_body => {
            true
        }
        Some(_) => return Err(LocalReply::refusal(403, "upgrade", "this path does not allow protocol upgrades")),
    };
    let expects_continue = lists(&head.headers, &header::EXPECT, "100-continue") && head.version != Version::HTTP_10;
    rewrite_request(head, client, is_websocket).map_err(|_| LocalReply::malformed("a header is malformed"))?;
    Ok(expects_continue && has_body)
}

/// The protocol that a request wants to upgrade to. Like Envoy, this ignores an upgrade to HTTP/2 or one that the
/// `Connection` header does not list, so that such a request is forwarded as a normal one.
fn requested_upgrade(head: &RequestHeader) -> Option<&HeaderValue> {
    let protocol =
        head.headers.get(header::UPGRADE).filter(|protocol| !protocol.as_bytes().eq_ignore_ascii_case(b"h2c"))?;
    (head.version == Version::HTTP_11 && lists(&head.headers, &header::CONNECTION, "upgrade")).then_some(protocol)
}

fn rewrite_request(head: &mut RequestHeader, client: Option<IpAddr>, is_websocket: bool) -> pingora::Result<()> {
    // gRPC servers refuse a request without this.
    let accepts_trailers = lists(&head.headers, &header::TE, "trailers");
    let is_removed = |name: &&HeaderName| {
        // A client must not be able to remove these by naming them in `Connection`.
        let is_protected = *name == header::HOST || name.as_str().starts_with("x-forwarded-");
        is_hop_by_hop(name)
            || [header::EXPECT, header::PROXY_AUTHORIZATION].contains(name)
            || RESERVED_HEADER_PREFIXES.iter().any(|prefix| name.as_str().starts_with(prefix))
            || (!is_protected && lists(&head.headers, &header::CONNECTION, name.as_str()))
    };
    for name in head.headers.keys().filter(is_removed).cloned().collect::<Vec<_>>() {
        head.remove_header(&name);
    }
    if is_websocket {
        head.insert_header(header::CONNECTION, "upgrade")?;
        head.insert_header(header::UPGRADE, "websocket")?;
    }
    if accepts_trailers {
        head.insert_header(header::TE, "trailers")?;
    }
    // HTTP/2 clients send each cookie as its own header, which HTTP/1.1 does not allow.
    if head.headers.get_all(header::COOKIE).iter().nth(1).is_some() {
        let cookies: Vec<&[u8]> = head.headers.get_all(header::COOKIE).iter().map(HeaderValue::as_bytes).collect();
        head.insert_header(header::COOKIE, cookies.join(&b"; "[..]))?;
    }
    if let Some(client) = client.map(|client| client.to_string()) {
        let earlier = head.headers.get_all(FORWARDED_FOR).iter().map(HeaderValue::as_bytes);
        head.insert_header(FORWARDED_FOR, earlier.chain([client.as_bytes()]).collect::<Vec<_>>().join(&b", "[..]))?;
    }
    head.insert_header(FORWARDED_PROTO, HeaderValue::from_static("http"))?;
    if !head.headers.contains_key(REQUEST_ID) {
        head.insert_header(REQUEST_ID, format!("{:016x}{:016x}", random(), random()))?;
    }
    Ok(())
}

/// Adapts a response head to the client's HTTP version. `end` means that no body follows.
pub(super) fn prepare_response(head: &mut ResponseHeader, client: Version, end: bool) {
    head.set_version(Version::HTTP_11);
    if head.status == StatusCode::SWITCHING_PROTOCOLS {
        return;
    }
    for name in head.headers.keys().filter(|name| is_hop_by_hop(name)).cloned().collect::<Vec<_>>() {
        head.remove_header(&name);
    }
    // Pingora ends a body without any framing by closing the connection, which is all that HTTP/1.0 understands.
    let is_bodiless = end && matches!(head.status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED);
    if client == Version::HTTP_11 && !is_bodiless && !head.headers.contains_key(header::CONTENT_LENGTH) {
        // A constant name and value are always valid.
        let _ = head.insert_header(header::TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn upgrade_requires_both_headers() {
        let resolve = |upgrade: &str, connection: &str| {
            let mut head = RequestHeader::build("GET", b"/", None).unwrap();
            head.insert_header("upgrade", upgrade).unwrap();
            head.insert_header("connection", connection).unwrap();
            let protocol = requested_upgrade(&head).map(|protocol| protocol.to_str().unwrap().to_owned());
            rewrite_request(&mut head, None, protocol.is_some()).unwrap();
            (protocol, head.headers.contains_key("upgrade"))
        };
        assert_eq!(resolve("websocket", "keep-alive, Upgrade"), (Some("websocket".into()), true));
        assert_eq!(resolve("WebSocket", "upgrade"), (Some("WebSocket".into()), true));
        assert_eq!(resolve("h2c", "Upgrade, HTTP2-Settings"), (None, false));
        assert_eq!(resolve("websocket", "keep-alive"), (None, false));
    }
}
