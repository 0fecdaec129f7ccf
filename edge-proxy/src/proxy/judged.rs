//! Describes a request to the judge of failing places.

use crate::retry;
use http::{HeaderValue, header};
use pingora::http::RequestHeader;
use std::net::IpAddr;
use tidegate_balance::{Access, Client, Kind, Request};

/// Many users can share an address, so anything that the request says about its sender comes first.
pub(super) fn request(head: &RequestHeader, session_key: Option<&[u8]>, address: IpAddr) -> Request {
    let stated = |name| head.headers.get(name).map(HeaderValue::as_bytes);
    let identity = session_key.or_else(|| stated(header::AUTHORIZATION)).or_else(|| stated(header::COOKIE));
    Request {
        kind: Kind::of(head.method.as_str(), head.uri.path()),
        client: identity.map_or_else(|| Client::of(address), Client::of),
        access: if retry::is_safe(&head.method) { Access::Read } else { Access::Write },
    }
}
