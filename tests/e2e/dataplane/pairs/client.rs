//! Builds a case's request, and sends it from the right address with the right protocols.

use super::case::Case;
use super::features::{Feature, Selector};
use crate::dataplane::certificates::Authority;
use crate::dataplane::{Connection, Duplex, Reply, get, selectors};
use anyhow::{Context, Result};
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::json;
use std::net::{Ipv4Addr, SocketAddr};
use tidegate_e2e::testbed::TIMEOUT;
use tidegate_identity::ca::generate_key;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpSocket, TcpStream};

pub(super) const ORIGIN: &str = "https://app.test";
pub(super) const IDENTITY: &str = "spiffe://test/eu/caller";
/// A value of the headers that only a trusted hop may set.
pub(super) const FORGED: &str = "192.0.2.66";

const HOP: Ipv4Addr = Ipv4Addr::new(127, 0, 72, 2);
const BALANCER: Ipv4Addr = Ipv4Addr::new(127, 0, 72, 3);

struct Request {
    method: &'static str,
    host: String,
    target: String,
    headers: Vec<(&'static str, String)>,
    body: &'static str,
}

impl Request {
    fn add(&mut self, name: &'static str, value: &str) {
        self.headers.push((name, value.to_owned()));
    }
}

/// The certificates and tokens of all cases.
pub(super) struct Client {
    pub(super) ca: Authority,
    pub(super) jwks: String,
    pub(super) valid_token: String,
    pub(super) invalid_token: String,
}

impl Client {
    pub(super) fn new() -> Result<Self> {
        let ca = Authority::new()?;
        ca.issue("pairs", &["*.pairs.test"])?;
        ca.issue("caller", &[IDENTITY])?;
        let key = generate_key()?;
        let nested = json!({ "org": { "regions": ["trial", "eu"] } });
        Ok(Self {
            ca,
            jwks: selectors::jwks(&key).to_string(),
            valid_token: selectors::token(&key, &json!("eu"), &nested),
            invalid_token: selectors::token(&generate_key()?, &json!("eu"), &nested),
        })
    }

    /// Sends the case's request on a new connection, with `id` as its `X-Request-Id`.
    pub(super) async fn send(&self, case: &Case, service: &str, proxy: SocketAddr, id: &str) -> Result<Reply> {
        let mut request = self.request(case, service);
        request.add("x-request-id", id);
        let peer = if case.has(Feature::TrustedHop) { HOP } else { case.client() };
        let socket = connect(case, peer, proxy).await?;
        let stream: Box<dyn Duplex> = if case.has(Feature::Tls) {
            let certificate = case.has(Feature::CertificateClass).then_some((&self.ca, "caller"));
            let alpn = if case.has(Feature::Http2) { "h2" } else { "http/1.1" };
            let connector = self.ca.connector(certificate, alpn)?;
            Box::new(connector.connect(request.host.clone().try_into()?, socket).await?)
        } else {
            Box::new(socket)
        };
        if case.has(Feature::Http2) {
            let scheme = if case.has(Feature::Tls) { "https" } else { "http" };
            return tokio::time::timeout(TIMEOUT, send_http2(stream, scheme, &request)).await?;
        }
        send_http1(stream, &request).await
    }

    /// Sends a request that selects no class to the case's service.
    pub(super) async fn send_unclassified(&self, case: &Case, service: &str, proxy: SocketAddr) -> Result<Reply> {
        let host = format!("{service}.pairs.test");
        let request = get("/unclassified", &format!("host: {host}"));
        let socket = connect(case, case.other_client(), proxy).await?;
        let mut connection = if case.has(Feature::Tls) {
            let connector = self.ca.connector(None, "http/1.1")?;
            Connection::over(connector.connect(host.try_into()?, socket).await?)
        } else {
            Connection::over(socket)
        };
        connection.send(&request).await
    }

    fn token(&self, case: &Case) -> &str {
        if case.has(Feature::InvalidToken) { &self.invalid_token } else { &self.valid_token }
    }

    fn request(&self, case: &Case, service: &str) -> Request {
        let mut target = format!("/eu/v1/{}?page=2", case.file());
        if case.has(Feature::QueryToken) {
            target += &format!("&access_token={}", self.token(case));
        }
        if case.has(Feature::QueryMatch) {
            target += "&beta=on";
        }
        let mut request = Request { method: "GET", host: case.host(service), target, headers: Vec::new(), body: "" };
        if case.has(Feature::Preflight) {
            // A browser sends neither cookies nor the page's own headers in a preflight.
            request.method = "OPTIONS";
            request.add("access-control-request-method", "PUT");
        } else {
            self.add_selectors(case, &mut request);
            add_body(case, &mut request);
        }
        if case.has(Feature::ForeignOrigin) {
            request.add("origin", "https://foreign.test");
        } else if case.has(Feature::Cors) || case.has(Feature::WebSocket) {
            request.add("origin", ORIGIN);
        }
        add_hop_headers(case, &mut request);
        request
    }

    fn add_selectors(&self, case: &Case, request: &mut Request) {
        if case.has(Feature::HeaderClass) {
            request.add("x-class", "eu");
        }
        if case.has(Feature::CookieToken) {
            request.add("cookie", &format!("theme=dark; session={}", self.token(case)));
        }
        let is_elsewhere = case.has(Feature::CookieToken) || case.has(Feature::QueryToken);
        let needs_token = case.selectors().contains(&Selector::Token) && !is_elsewhere;
        if case.has(Feature::BearerToken) || needs_token {
            request.add("authorization", &format!("Bearer {}", self.token(case)));
        }
    }
}

fn add_body(case: &Case, request: &mut Request) {
    if case.has(Feature::BodyLimit) && !case.has(Feature::WebSocket) {
        request.method = "POST";
        request.body = if case.has(Feature::BodyTooLarge) { "123456789" } else { "12345678" };
        let length = request.body.len().to_string();
        request.add("content-length", &length);
    }
}

/// Adds the headers that are meant for the proxy rather than the backend.
fn add_hop_headers(case: &Case, request: &mut Request) {
    for (feature, protocol) in [(Feature::WebSocket, "websocket"), (Feature::UnknownUpgrade, "TLS/1.2")] {
        if case.has(feature) {
            request.add("connection", "Upgrade");
            request.add("upgrade", protocol);
        }
    }
    if case.has(Feature::TrustedHop) {
        request.add("x-forwarded-for", &case.client().to_string());
        request.add("x-real-ip", &case.client().to_string());
    }
    if case.has(Feature::UntrustedPeer) {
        request.add("forwarded", &format!("for={FORGED}"));
        for name in ["x-forwarded-for", "x-forwarded-host", "x-real-ip"] {
            request.add(name, FORGED);
        }
    }
}

/// Connects so that the proxy sees `peer`: either from that address, or from a load balancer that names it.
async fn connect(case: &Case, peer: Ipv4Addr, proxy: SocketAddr) -> Result<TcpStream> {
    let source = if case.has(Feature::ProxyProtocol) { BALANCER } else { peer };
    let socket = TcpSocket::new_v4()?;
    socket.bind(SocketAddr::from((source, 0)))?;
    let mut socket = socket.connect(proxy).await?;
    socket.set_nodelay(true)?;
    if case.has(Feature::ProxyProtocol) {
        let header = format!("PROXY TCP4 {peer} {} 4000 {}\r\n", proxy.ip(), proxy.port());
        socket.write_all(header.as_bytes()).await?;
    }
    Ok(socket)
}

async fn send_http1(stream: Box<dyn Duplex>, request: &Request) -> Result<Reply> {
    let mut head = format!("{} {} HTTP/1.1\nhost: {}\n", request.method, request.target, request.host);
    for (name, value) in &request.headers {
        head += &format!("{name}: {value}\n");
    }
    let mut connection = Connection::over(stream);
    let reply = connection.send(&format!("{head}\n{}", request.body)).await?;
    if reply.status == 101 {
        connection.ping().await.context("the WebSocket carries no data")?;
    }
    Ok(reply)
}

async fn send_http2(stream: Box<dyn Duplex>, scheme: &str, request: &Request) -> Result<Reply> {
    let (mut sender, driver) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await?;
    tokio::spawn(driver);
    let url = format!("{scheme}://{}{}", request.host, request.target);
    let mut builder = hyper::Request::builder().method(request.method).uri(url);
    for (name, value) in &request.headers {
        builder = builder.header(*name, value.as_str());
    }
    let response = sender.send_request(builder.body(request.body.to_owned())?).await?;
    let (head, body) = response.into_parts();
    // Dropping an unread body would reset the stream, which the access log would record.
    http_body_util::BodyExt::collect(body).await?;
    let mut headers = Vec::new();
    for (name, value) in &head.headers {
        headers.push((name.to_string(), value.to_str()?.to_owned()));
    }
    Ok(Reply { status: head.status.as_u16(), headers })
}
