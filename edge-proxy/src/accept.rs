//! The start of a client's connection: the PROXY protocol header and the TLS handshake.
//!
//! Envoy differs in these cases:
//!
//! | Case | Envoy | `edge-proxy` |
//! |---|---|---|
//! | Its own certificate is expired | Loads it | Refuses the configuration, or keeps the previous file |
//! | Its own certificate is not valid yet | Serves it | Refuses the configuration, or keeps the previous file |
//! | A certificate is X.509 version 1 | Accepted | The handshake fails |
//! | A client offers only `http/1.0` by ALPN | Served | The handshake fails |
//! | A PROXY v2 header names no address family | Closed | Served, with the load balancer's address |

use crate::client_certificate::ClientCertificate;
use crate::model::ServiceListener;
use crate::transport::Transport;
use http::HeaderValue;
use ppp::{HeaderResult, PartialResult, v1, v2};
use std::net::IpAddr;
use std::time::Duration;
use tidegate_identity::Certificate;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

/// Largest PROXY protocol header. Cloud load balancers add less than 100 bytes to the addresses.
const PROXY_HEADER_MAX: usize = 4_096;

/// What is known about the other end of a connection.
#[derive(Debug)]
pub(crate) struct Peer {
    /// With the PROXY protocol, the address that the load balancer reported.
    pub(crate) address: IpAddr,
    /// The address as text, for `X-Forwarded-For`.
    pub(crate) address_text: HeaderValue,
    pub(crate) uses_tls: bool,
    /// The URIs and DNS names of its verified certificate, with a comma before and after each.
    pub(crate) names: String,
    pub(crate) certificate: Option<ClientCertificate>,
}

impl Peer {
    /// The client at `address`, before any TLS handshake.
    pub(crate) fn new(address: IpAddr, listener: &ServiceListener) -> Option<Self> {
        let address_text = HeaderValue::try_from(address.to_string()).ok()?;
        Some(Self { address, address_text, uses_tls: listener.tls.is_some(), names: String::new(), certificate: None })
    }
}

/// Where a connection comes from.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Source {
    /// With the PROXY protocol, the address that the load balancer reported.
    pub(crate) address: IpAddr,
    /// The load balancer named no client, as in its own health check.
    pub(crate) is_load_balancer: bool,
}

/// Reads the PROXY protocol header, if the listener needs one. Returns `None` if the sender may not connect, or its
/// header is invalid.
pub(crate) async fn source(socket: &mut TcpStream, listener: &ServiceListener) -> Option<Source> {
    let address = socket.peer_addr().ok()?.ip().to_canonical();
    if listener.load_balancers.is_empty() {
        return Some(Source { address, is_load_balancer: false });
    }
    if !listener.load_balancers.iter().any(|range| range.contains(&address)) {
        return None;
    }
    let client = read_proxy_header(socket).await?;
    Some(Source { address: client.unwrap_or(address).to_canonical(), is_load_balancer: client.is_none() })
}

/// Completes the connection of the client at `address`. Returns `None` if it fails the handshake.
pub(crate) async fn accept(
    socket: TcpStream,
    address: IpAddr,
    listener: &ServiceListener,
) -> Option<(Transport, Peer)> {
    let _ = socket.set_nodelay(true);
    let peer = Peer::new(address, listener)?;
    let Some(tls) = &listener.tls else { return Some((Transport::plain(socket), peer)) };
    let stream = tls
        .acceptor()
        .accept(socket)
        .await
        .inspect_err(|error| tracing::debug!(%address, %error, "TLS handshake failed"))
        .ok()?;
    let (_, session) = stream.get_ref();
    let leaf = session.peer_certificates().and_then(<[_]>::first);
    let certificate = match leaf {
        Some(leaf) => Some(ClientCertificate::read(leaf)?),
        None => None,
    };
    let names = match leaf {
        Some(leaf) => {
            let leaf = Certificate::read(leaf)?;
            format!(",{},{},", leaf.ids.join(","), leaf.hosts.join(","))
        }
        None => String::new(),
    };
    Some((Transport::tls(stream), Peer { names, certificate, ..peer }))
}

/// Consumes exactly the header, and returns the client's address. Returns `None` if there is no valid header, and
/// `Some(None)` for a header without an address, as in a load balancer's own health check.
async fn read_proxy_header(socket: &mut TcpStream) -> Option<Option<IpAddr>> {
    let mut start = vec![0; PROXY_HEADER_MAX];
    let (length, source) = loop {
        let count = socket.peek(&mut start).await.ok().filter(|count| *count > 0)?;
        match HeaderResult::parse(&start[..count]) {
            HeaderResult::V1(Ok(header)) => {
                let source = match header.addresses {
                    v1::Addresses::Tcp4(both) => Some(IpAddr::from(both.source_address)),
                    v1::Addresses::Tcp6(both) => Some(IpAddr::from(both.source_address)),
                    v1::Addresses::Unknown => None,
                };
                break (header.header.len(), source);
            }
            HeaderResult::V2(Ok(header)) => {
                let length = header.len();
                let source = match (header.command, header.addresses) {
                    (v2::Command::Proxy, v2::Addresses::IPv4(both)) => Some(IpAddr::from(both.source_address)),
                    (v2::Command::Proxy, v2::Addresses::IPv6(both)) => Some(IpAddr::from(both.source_address)),
                    _ => None,
                };
                break (length, source);
            }
            // A peek cannot wait for more bytes than have already arrived.
            partial if partial.is_incomplete() && count < PROXY_HEADER_MAX => {
                tokio::time::sleep(Duration::from_millis(10)).await
            }
            _ => return None,
        }
    };
    socket.read_exact(&mut start[..length]).await.ok().map(|_| source)
}
