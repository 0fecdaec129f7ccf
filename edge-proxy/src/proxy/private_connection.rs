//! Keeps a backend connection that has carried NTLM or Negotiate to the client that signed in on it.
//!
//! These schemes sign in the connection, so the backend takes every later request on it for the same user. Their
//! handshake also needs its requests to arrive on one connection. Such a connection therefore never enters a pool, and
//! ends with the client's own.
//!
//! A request without credentials gets it only from a client that is connected directly, over HTTP/1. Any other
//! connection may mix the requests of several users, so the backend must ask for them again.

use crate::added_headers::FORWARDED_FOR;
use crate::balance::{Cluster, Host};
use crate::model::ClusterSpec;
use crate::pool;
use crate::shared::Shared;
use crate::transport;
use http::header;
use pingora::http::RequestHeader;
use pingora::protocols::Stream;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};
use tidegate_proto::request::CONNECTION_SCHEMES;

/// Whether the request may sign in the connection that carries it.
pub(super) fn signs_in(head: &RequestHeader) -> bool {
    let lines = head.headers.get_all(header::AUTHORIZATION).into_iter();
    let mut credentials = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b','));
    credentials.any(|sent| CONNECTION_SCHEMES.iter().any(|scheme| has_scheme(sent.trim_ascii_start(), scheme)))
}

fn has_scheme(credentials: &[u8], scheme: &str) -> bool {
    let Some((start, rest)) = credentials.split_at_checked(scheme.len()) else { return false };
    start.eq_ignore_ascii_case(scheme.as_bytes()) && rest.first().is_some_and(u8::is_ascii_whitespace)
}

/// Whether the request shows that it has passed a gateway, whose connection may carry the requests of many users.
pub(super) fn is_forwarded(head: &RequestHeader) -> bool {
    [&FORWARDED_FOR, &header::FORWARDED, &header::VIA].into_iter().any(|name| head.headers.contains_key(name))
}

/// An unused HTTP/1.1 connection to a backend.
pub(super) struct PrivateConnection {
    /// A gateway sends the requests of many clients on one connection.
    pub(super) client_address: IpAddr,
    /// The settings with which it was opened.
    pub(super) spec: Arc<ClusterSpec>,
    pub(super) host: Arc<Host>,
    pub(super) stream: Stream,
    pub(super) used_ms: u64,
}

/// The private connection of one client connection, if it has any.
#[derive(Default)]
pub(super) struct PrivateSlot(Mutex<Option<PrivateConnection>>);

impl PrivateSlot {
    pub(super) fn put(&self, connection: PrivateConnection) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(connection);
    }

    /// The connection, if it is this client's, leads to `cluster` and is still open.
    pub(super) fn take(&self, client_address: IpAddr, cluster: &Cluster, shared: &Shared) -> Option<PrivateConnection> {
        let fits = |kept: &mut PrivateConnection| {
            kept.client_address == client_address && Arc::ptr_eq(&kept.spec, &cluster.spec)
        };
        let mut kept = self.0.lock().unwrap_or_else(PoisonError::into_inner).take_if(fits)?;
        let is_usable =
            pool::is_recent(&kept.spec, kept.used_ms, shared.now_ms()) && transport::is_quiet(&mut kept.stream);
        is_usable.then_some(kept)
    }
}
