//! Rewrites the headers of a routed request and of its response for the next hop.
//!
//! Forwarding loops are counted in `CDN-Loop`, and end with 508. A loop through a CDN or a second service is not
//! detected.
//!
//! Envoy retries that 508 only if the endpoint drops its header `x-envoy-ratelimited`.
//!
//! Envoy differs in these cases:
//!
//! - A trusted hop states `X-Forwarded-Proto: http` on an HTTPS listener, and gets a redirect. Envoy: to `https`.
//!   `edge-proxy`: to `http`.
//! - A trusted hop's `X-Forwarded-Proto` is empty. Envoy: 404. `edge-proxy`: serves the request.
//! - A trusted hop states `https` on a plain listener. Envoy: an HTTP/2 backend gets that as `:scheme`. `edge-proxy`:
//!   it gets `http`.
//! - A trusted hop's last entry in `X-Forwarded-For` has a port, or the header is empty. Envoy: backends get the bare
//!   address, or `unknown`. `edge-proxy`: they get what the hop sent.
//! - That entry has an IPv6 zone (`%1`), or an empty header line follows it. Envoy: it names the client. `edge-proxy`:
//!   it names no address.
//! - The client is 127.0.0.1. Envoy: `X-Forwarded-For` gets the host's own address. `edge-proxy`: it gets 127.0.0.1.

use super::LocalReply;
use crate::accept::Peer;
use crate::added_headers::{AddedHeaders, FORWARDED_FOR, FORWARDED_PROTO, REQUEST_ID};
use crate::balance::random;
use crate::model::{Affinity, Forward, Redirect};
use http::header::{self, HeaderMap, HeaderName, HeaderValue};
use http::{StatusCode, Version};
use ipnet::IpNet;
use pingora::http::{RequestHeader, ResponseHeader};
use pingora::protocols::http::ServerSession;
use pingora::{ErrorType, OrErr};
use std::net::IpAddr;
use tidegate_proto::reason;
use tidegate_proto::request::{LOOP_HEADER, RESERVED_HEADER_PREFIXES};

static CLIENT_CERTIFICATE: HeaderName = HeaderName::from_static("x-forwarded-client-cert");
/// Most header fields in a request. This is Envoy's default.
pub(super) const FIELDS_MAX: usize = 100;
/// The method, scheme, authority and path of an HTTP/2 request, which count as fields.
const PSEUDO_HEADERS: usize = 4;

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

/// Refuses an HTTP/2 request with too many fields. Those of HTTP/1 are counted before they are parsed.
pub(super) fn check_count(session: &ServerSession) -> Result<(), LocalReply> {
    if session.is_http2() && session.req_header().headers.len() + PSEUDO_HEADERS > FIELDS_MAX {
        return Err(LocalReply::refusal(431, reason::MALFORMED, "the request has more than 100 header fields"));
    }
    Ok(())
}

/// Removes the headers that only a trusted hop may send.
pub(super) fn remove_forwarding(head: &mut RequestHeader, names: &[HeaderName]) {
    if names.is_empty() {
        return;
    }
    let sent: Vec<HeaderName> = head.headers.keys().filter(|name| names.contains(name)).cloned().collect();
    for name in sent {
        head.remove_header(&name);
    }
}

/// Removes an offer to upgrade that will be ignored, as Envoy does, so that no route takes the request for a WebSocket.
pub(super) fn remove_other_upgrades(head: &mut RequestHeader) {
    if head.headers.contains_key(header::UPGRADE) && !offers_websocket(head) {
        head.remove_header(&header::UPGRADE);
    }
}

/// Edits the session's request head and fills `added`, which together are what backends get. Returns whether the client
/// waits for 100 Continue.
pub(super) fn prepare_request(
    session: &mut ServerSession,
    added: &mut AddedHeaders,
    route: &Forward,
    peer: &Peer,
    trusted: bool,
) -> Result<bool, LocalReply> {
    // On its first call, this getter makes Pingora decide from the headers how the body is framed. It must therefore
    // run before `Transfer-Encoding` is removed below.
    let has_body = !session.is_body_empty();
    // Pingora reads only the first `Connection` line.
    if lists(&session.req_header().headers, &header::CONNECTION, "close") {
        session.set_keepalive(None);
    }
    let head = session.req_header_mut();
    let is_websocket = offers_websocket(head);
    if is_websocket && (!route.websocket || has_body) {
        return Err(LocalReply::refusal(403, "upgrade", "this request may not open a WebSocket"));
    }
    let expects_continue =
        has_body && head.version != Version::HTTP_10 && lists(&head.headers, &header::EXPECT, "100-continue");
    let malformed = |_| LocalReply::malformed("a header is malformed");
    remove_hop_by_hop(head, is_websocket).map_err(malformed)?;
    add_forwarding(head, added, peer, trusted).map_err(malformed)?;
    apply_route(head, added, route).map_err(malformed)?;
    Ok(expects_continue)
}

/// Whether a request offers an upgrade to a WebSocket. An offer of any other protocol is ignored, as is one that the
/// `Connection` header does not list, so that such a request is forwarded as a normal one.
fn offers_websocket(head: &RequestHeader) -> bool {
    head.version == Version::HTTP_11
        && lists(&head.headers, &header::UPGRADE, "websocket")
        && lists(&head.headers, &header::CONNECTION, "upgrade")
}

fn remove_hop_by_hop(head: &mut RequestHeader, is_websocket: bool) -> pingora::Result<()> {
    let has_connection = head.headers.contains_key(header::CONNECTION);
    let is_removed = |name: &&HeaderName| {
        // A client must not be able to remove these by naming them in `Connection`.
        let is_protected = *name == header::HOST || name.as_str().starts_with("x-forwarded-");
        is_hop_by_hop(name)
            || matches!(name.as_str(), "expect" | "proxy-authorization")
            || **name == CLIENT_CERTIFICATE
            || RESERVED_HEADER_PREFIXES.iter().any(|prefix| name.as_str().starts_with(prefix))
            || (has_connection && !is_protected && lists(&head.headers, &header::CONNECTION, name.as_str()))
    };
    let removed: Vec<HeaderName> = head.headers.keys().filter(is_removed).cloned().collect();
    // gRPC servers refuse a request without this.
    let accepts_trailers = removed.contains(&header::TE) && lists(&head.headers, &header::TE, "trailers");
    for name in removed {
        head.remove_header(&name);
    }
    if is_websocket {
        head.insert_header(header::CONNECTION, "upgrade")?;
        head.insert_header(header::UPGRADE, "websocket")?;
    }
    if accepts_trailers {
        head.insert_header("te", HeaderValue::from_static("trailers"))?;
    }
    // HTTP/2 clients send each cookie as its own header, which HTTP/1.1 does not allow.
    if head.headers.get_all(header::COOKIE).iter().nth(1).is_some() {
        let cookies: Vec<&[u8]> = head.headers.get_all(header::COOKIE).iter().map(HeaderValue::as_bytes).collect();
        head.insert_header(header::COOKIE, cookies.join(&b"; "[..]))?;
    }
    Ok(())
}

fn add_forwarding(
    head: &mut RequestHeader,
    added: &mut AddedHeaders,
    peer: &Peer,
    trusted: bool,
) -> pingora::Result<()> {
    if head.headers.contains_key(&FORWARDED_FOR) {
        let all = head.headers.get_all(&FORWARDED_FOR).iter().chain([&peer.address_text]).map(HeaderValue::as_bytes);
        head.insert_header(FORWARDED_FOR.as_str(), all.collect::<Vec<_>>().join(&b", "[..]))?;
    } else {
        added.push(&FORWARDED_FOR, peer.address_text.clone());
    }
    added.push(&FORWARDED_PROTO, HeaderValue::from_static(scheme(head, peer, trusted)));
    head.remove_header(&FORWARDED_PROTO);
    // With an empty ID, nobody could find the request in the logs of the proxy and the backend.
    if head.headers.get(&REQUEST_ID).is_some_and(HeaderValue::is_empty) {
        head.remove_header(&REQUEST_ID);
    }
    if !head.headers.contains_key(&REQUEST_ID) {
        let mut id =
            HeaderValue::from_bytes(&new_request_id()).or_err(ErrorType::InternalError, "invalid request id")?;
        // This keeps it out of HTTP/2's compression table, where it would only displace values that do repeat.
        id.set_sensitive(true);
        added.push(&REQUEST_ID, id);
    }
    if let Some(certificate) = &peer.certificate {
        added.push(&CLIENT_CERTIFICATE, certificate.header.clone());
    }
    Ok(())
}

/// 128 random bits in hexadecimal.
fn new_request_id() -> [u8; 32] {
    let bits = (u128::from(random()) << 64) | u128::from(random());
    std::array::from_fn(|at| b"0123456789abcdef"[(bits >> (4 * at)) as usize % 16])
}

/// The scheme that the user's client used. Only a trusted hop can state another than that of its own connection.
fn scheme(head: &RequestHeader, peer: &Peer, trusted: bool) -> &'static str {
    let stated = if trusted { head.headers.get(&FORWARDED_PROTO) } else { None };
    let is_https = match stated {
        Some(stated) => stated.as_bytes().eq_ignore_ascii_case(b"https"),
        None => peer.uses_tls,
    };
    if is_https { "https" } else { "http" }
}

/// What a peer says about its client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ForwardedClient {
    /// The request is the peer's own.
    Absent,
    Address(IpAddr),
    /// The hop forwards a request, but names no address.
    Unnamed,
}

/// The client of a trusted hop, before this edge adds its own entry to `X-Forwarded-For`. That is the last entry outside
/// `chained_hops`, or else the first.
pub(super) fn forwarded_client(head: &RequestHeader, chained_hops: &[IpNet]) -> ForwardedClient {
    let mut client = ForwardedClient::Absent;
    let lines = head.headers.get_all(&FORWARDED_FOR).iter().rev();
    // The earliest entries are the client's own, and need not be text.
    for entry in lines.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b',')) {
        let Some(address) = std::str::from_utf8(entry.trim_ascii()).ok().and_then(entry_address) else {
            return ForwardedClient::Unnamed;
        };
        client = ForwardedClient::Address(address);
        if !chained_hops.iter().any(|range| range.contains(&address.to_canonical())) {
            break;
        }
    }
    client
}

/// Reads an address that may have a port, such as `192.0.2.1:4711` or `[2001:db8::1]:4711`.
fn entry_address(entry: &str) -> Option<IpAddr> {
    if let Ok(address) = entry.parse::<IpAddr>() {
        return Some(address);
    }
    let host = match split_port(entry) {
        Some((host, port)) if !port.is_empty() && port.bytes().all(|byte| byte.is_ascii_digit()) => host,
        _ => entry,
    };
    match host.strip_prefix('[') {
        Some(rest) => rest.strip_suffix(']')?.parse().ok().map(IpAddr::V6),
        None => host.parse().ok().map(IpAddr::V4),
    }
}

fn apply_route(head: &mut RequestHeader, added: &mut AddedHeaders, route: &Forward) -> pingora::Result<()> {
    for name in &route.request_headers.remove {
        head.remove_header(name);
        added.remove(name);
    }
    for (name, value) in &route.request_headers.add {
        // The lines of one header must stay in order. Other headers go into the head, where Pingora sees them.
        if name.as_str() == LOOP_HEADER || added.get(name.as_str()).is_some() {
            added.push(name, value.clone());
        } else {
            head.append_header(name.clone(), value)?;
        }
    }
    if let Some(host) = &route.new_host {
        head.insert_header(header::HOST, host)?;
    }
    if let Some(edit) = &route.new_path {
        let target = edit.apply(head.raw_path());
        head.set_raw_path(&target)?;
    }
    Ok(())
}

/// The target of a redirect. A new scheme drops the old one's default port, or any port if the host changes too.
pub(super) fn location(head: &RequestHeader, to: &Redirect, peer: &Peer, trusted: bool) -> Vec<u8> {
    let old_scheme = scheme(head, peer, trusted);
    let old_host = super::request::host(head);
    let scheme = to.scheme.as_deref().unwrap_or(old_scheme);
    let default_port = if old_scheme == "https" { "443" } else { "80" };
    let drops_port = |old_port: &str| to.port.is_some() || (scheme != old_scheme && old_port == default_port);
    let host = match (to.host.as_deref(), split_port(old_host)) {
        (Some(new_host), _) => new_host,
        (None, Some((name, old_port))) if drops_port(old_port) => name,
        (None, _) => old_host,
    };
    let changes_only_host = to.host.is_some() && to.scheme.is_none();
    let port = match (to.port, split_port(old_host)) {
        (Some(port), _) => format!(":{port}"),
        (None, Some((_, old_port))) if changes_only_host && old_port.parse::<u16>().is_ok() => format!(":{old_port}"),
        (None, _) => String::new(),
    };
    let old_target = if to.strips_query { head.uri.path().as_bytes() } else { head.raw_path() };
    let target = to.path.as_ref().map_or_else(|| old_target.to_vec(), |edit| edit.apply(old_target));
    [format!("{scheme}://{host}{port}").into_bytes(), target].concat()
}

/// Splits `name:port`. Returns `None` if there is no port, as in `[::1]`, whose last colon is inside the brackets.
fn split_port(host: &str) -> Option<(&str, &str)> {
    host.rsplit_once(':').filter(|(_, port)| !port.contains(']'))
}

/// The value of the request's cookie `name`, without any quotes around it.
fn cookie_value<'a>(head: &'a RequestHeader, name: &str) -> Option<&'a [u8]> {
    let line = head.headers.get(header::COOKIE)?;
    let mut cookies = line.as_bytes().split(|byte| *byte == b';');
    let value = cookies.find_map(|cookie| cookie.trim_ascii().strip_prefix(name.as_bytes())?.strip_prefix(b"="))?;
    let unquoted = value.strip_prefix(b"\"").and_then(|inner| inner.strip_suffix(b"\""));
    Some(unquoted.unwrap_or(value))
}

/// The value by which requests of one session reach the same endpoint.
pub(super) struct SessionKey {
    pub(super) value: Vec<u8>,
    /// The `Set-Cookie` value, if the session starts with this request.
    pub(super) new_cookie: Option<String>,
}

pub(super) fn session_key(head: &RequestHeader, added: &AddedHeaders, affinity: &Affinity) -> Option<SessionKey> {
    let existing = |value: &[u8]| SessionKey { value: value.to_vec(), new_cookie: None };
    let (name, lifetime, secure) = match affinity {
        Affinity::Header(name) => {
            let value = head.headers.get(name).or_else(|| added.get(name))?;
            return Some(existing(value.as_bytes()));
        }
        Affinity::Cookie { name, lifetime, secure } => (name, lifetime, *secure),
    };
    if let Some(value) = cookie_value(head, name) {
        return Some(existing(value));
    }
    let value = format!("{:016x}", random());
    let age = if lifetime.is_zero() { String::new() } else { format!("; Max-Age={}", lifetime.as_secs()) };
    let secure = if secure { "; Secure" } else { "" };
    Some(SessionKey {
        new_cookie: Some(format!("{name}=\"{value}\"{age}; Path=/{secure}; HttpOnly")),
        value: value.into_bytes(),
    })
}

/// Adapts a response head to the route and to the client's HTTP version. `end` means that no body follows.
pub(super) fn prepare_response(head: &mut ResponseHeader, route: &Forward, client: Version, end: bool) {
    route.response_headers.remove.iter().for_each(|name| drop(head.remove_header(name)));
    for (name, value) in &route.response_headers.add {
        // Both were validated when the route was parsed.
        let _ = head.append_header(name.clone(), value);
    }
    head.set_version(Version::HTTP_11);
    if head.status == StatusCode::SWITCHING_PROTOCOLS {
        return;
    }
    for name in head.headers.keys().filter(|name| is_hop_by_hop(name)).cloned().collect::<Vec<_>>() {
        head.remove_header(&name);
    }
    // If a body has neither a length nor chunking, Pingora marks its end by closing the connection. HTTP/1.0 has no
    // other way, but an HTTP/1.1 client gets chunks, so that it can keep its connection.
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
    fn last_forwarded_entry_names_the_client_with_or_without_a_port() {
        let client = |value: &[u8]| {
            let mut head = RequestHeader::build("GET", b"/", None).unwrap();
            head.insert_header(FORWARDED_FOR.as_str(), HeaderValue::from_bytes(value).unwrap()).unwrap();
            forwarded_client(&head, &[])
        };
        let named = |address: &str| ForwardedClient::Address(address.parse().unwrap());
        assert_eq!(client(b"192.0.2.9, 192.0.2.1:4711"), named("192.0.2.1"));
        assert_eq!(client(b"\xff, 192.0.2.1"), named("192.0.2.1"));
        for value in ["2001:db8::1", "[2001:db8::1]", "[2001:db8::1]:4711"] {
            assert_eq!(client(value.as_bytes()), named("2001:db8::1"), "{value}");
        }
        for value in ["", "unknown", "192.0.2.1,", "192.0.2.1:", "192.0.2.1:x", "[192.0.2.1]:1", "[::1"] {
            assert_eq!(client(value.as_bytes()), ForwardedClient::Unnamed, "{value}");
        }
    }

    #[test]
    fn empty_request_id_is_replaced() {
        let peer = Peer {
            address: "192.0.2.1".parse().unwrap(),
            address_text: HeaderValue::from_static("192.0.2.1"),
            uses_tls: false,
            names: String::new(),
            certificate: None,
        };
        let mut head = RequestHeader::build("GET", b"/", None).unwrap();
        head.insert_header(REQUEST_ID.as_str(), "").unwrap();
        let mut added = AddedHeaders::default();
        add_forwarding(&mut head, &mut added, &peer, false).unwrap();
        assert!(!head.headers.contains_key(&REQUEST_ID));
        assert_eq!(added.get(REQUEST_ID.as_str()).unwrap().len(), 32);
    }

    #[test]
    fn session_can_follow_a_header_that_the_edge_adds() {
        let head = RequestHeader::build("GET", b"/", None).unwrap();
        let mut added = AddedHeaders::default();
        added.push(&FORWARDED_FOR, HeaderValue::from_static("192.0.2.1"));
        let key = session_key(&head, &added, &Affinity::Header("X-Forwarded-For".into())).unwrap();
        assert_eq!(key.value, b"192.0.2.1");
    }

    #[test]
    fn only_websocket_offers_with_both_headers_are_passed_on() {
        let resolve = |upgrade: &str, connection: &str| {
            let mut head = RequestHeader::build("GET", b"/", None).unwrap();
            head.insert_header("upgrade", upgrade).unwrap();
            head.insert_header("connection", connection).unwrap();
            let is_websocket = offers_websocket(&head);
            remove_hop_by_hop(&mut head, is_websocket).unwrap();
            head.headers.get("upgrade").is_some_and(|protocol| protocol == "websocket")
        };
        assert!(resolve("websocket", "keep-alive, Upgrade"));
        assert!(resolve("TLS/1.2, WebSocket", "upgrade"));
        assert!(!resolve("h2c", "Upgrade, HTTP2-Settings"));
        assert!(!resolve("TLS/1.2", "Upgrade"));
        assert!(!resolve("websocket", "keep-alive"));
    }
}
