//! Runs one probe on a fresh connection, so a black hole is noticed at once. The result comes from the HTTP status line
//! or the gRPC health status. A user path's response must also reach its end.
//!
//! Probes do not follow redirects or inspect what a body says. They verify certificates only for a service that
//! configures TLS for its proxies; otherwise they send no secrets and only check that the endpoint answers.

pub(crate) mod body;
mod grpc;

use crate::local_errors::{is_local_error, is_out_of_descriptors, log_descriptor_shortage};
use crate::log_limit::OncePerMinute;
use grpc::GrpcRequest;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, InvalidDnsNameError, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, SignatureScheme};
use std::io::ErrorKind;
use std::net::{Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tidegate_detector::gossip::task::Clock;
use tidegate_detector::probe::{ProbeResult, ProbeTimeouts, SkipReason, Target};
use tidegate_domain::{CheckKind, CheckOptions, Millis, Mono, UserPath};
use tidegate_identity::traffic::{BackendSettings, BackendTls, KeyPairPaths};
use tidegate_proto::v1::VerifiedTls;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_rustls::{TlsConnector, client::TlsStream};

pub(crate) const USER_AGENT: &str = "tidegate-health-prober";
/// Maximum size of a response head.
const HEAD_MAX: usize = 8 * 1024;
/// Limits on draining the response after the result is known.
const DRAIN_MAX: u64 = 64 * 1024;
const DRAIN_TIMEOUT: Duration = Duration::from_millis(50);

/// A probe request, prepared once per target.
#[derive(Debug, Clone)]
pub(crate) enum ProbeRequest {
    Tcp,
    Http {
        request: Arc<[u8]>,
        tls: Option<ServerName<'static>>,
        /// If empty, 200 to 299.
        expected_statuses: Arc<[u16]>,
        /// The response must also reach its end, and may pause for as long as its status may take.
        reads_body: bool,
    },
    Grpc {
        request: Arc<GrpcRequest>,
        tls: Option<ServerName<'static>>,
    },
}

impl ProbeRequest {
    /// Returns `None` if the check's host is not a valid server name or authority.
    pub(crate) fn new(kind: &CheckKind, options: &CheckOptions, host: &str, port: u16) -> Option<Self> {
        let port = options.port.unwrap_or(port);
        let headers: Vec<_> = options.headers.iter().map(|header| (&*header.name, &*header.value)).collect();
        match kind {
            CheckKind::Tcp => Some(Self::Tcp),
            CheckKind::Http { path, tls, host: named } => Some(Self::Http {
                request: get(path, &headers, &authority(named.as_deref(), host, port, *tls)),
                tls: server_name(*tls, named.as_deref().unwrap_or(host)).ok()?,
                expected_statuses: options.expected_statuses.as_slice().into(),
                reads_body: false,
            }),
            CheckKind::Grpc { service, tls, host: named } => {
                let authority = authority(named.as_deref(), host, port, *tls);
                let request = Arc::new(GrpcRequest::new(&authority, *tls, service)?);
                Some(Self::Grpc { request, tls: server_name(*tls, named.as_deref().unwrap_or(host)).ok()? })
            }
        }
    }

    /// Builds a user-path request. Returns `None` as [`ProbeRequest::new`] does.
    pub(crate) fn of_user_path(user: &UserPath, host: &str, port: u16) -> Option<Self> {
        let UserPath { path, tls, host: named, header, interval: _, timeout: _ } = user;
        let header = header.as_ref().map(|(name, value)| (name.as_str(), value.as_str()));
        Some(Self::Http {
            request: get(path, header.as_slice(), &authority(named.as_deref(), host, port, *tls)),
            tls: server_name(*tls, named.as_deref().unwrap_or(host)).ok()?,
            expected_statuses: Arc::default(),
            reads_body: true,
        })
    }

    /// The same request, whose probe ends with the status.
    pub(crate) fn without_body(mut self) -> Self {
        if let Self::Http { reads_body, .. } = &mut self {
            *reads_body = false;
        }
        self
    }
}

fn get(path: &str, extra_headers: &[(&str, &str)], authority: &str) -> Arc<[u8]> {
    let mut headers = vec![("host", authority), ("user-agent", USER_AGENT)];
    if extra_headers.iter().all(|(name, _)| *name != "accept") {
        headers.push(("accept", "*/*"));
    }
    headers.extend(extra_headers);
    headers.push(("connection", "close"));
    let lines: Vec<String> = headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
    Arc::from(format!("GET {path} HTTP/1.1\r\n{}\r\n", lines.concat()).into_bytes())
}

/// A configured name is sent as is. The target's own host gets its port appended unless that is the default.
fn authority(named: Option<&str>, host: &str, port: u16, tls: bool) -> String {
    let name = named.unwrap_or(host);
    let bracketed = if name.parse::<Ipv6Addr>().is_ok() { format!("[{name}]") } else { name.to_owned() };
    let default_port = if tls { 443 } else { 80 };
    if named.is_some() || port == default_port { bracketed } else { format!("{bracketed}:{port}") }
}

/// The TLS server name, without a port. `None` without TLS.
fn server_name(tls: bool, name: &str) -> Result<Option<ServerName<'static>>, InvalidDnsNameError> {
    if !tls {
        return Ok(None);
    }
    let bare = match name.rsplit_once(':') {
        // The last group of an IPv6 address can look like a port.
        Some((host, port)) if port.parse::<u16>().is_ok() && name.parse::<Ipv6Addr>().is_err() => host,
        Some(_) | None => name,
    };
    ServerName::try_from(bare.to_owned()).map(Some)
}

/// What is left of a connection once the status is known.
enum Cleanup {
    /// The response as far as it has been read, from its final status line on, and the unread rest.
    Answer { received: Vec<u8>, unread: Box<dyn AsyncRead + Send + Unpin> },
    /// Tasks that close a connection.
    Closing(JoinSet<()>),
}

/// A probe's result and timestamps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TimedResult {
    pub(crate) ended: ProbeResult,
    /// When the status was known. It excludes a user path's body, whose time depends on its size.
    pub(crate) at: Mono,
    /// When the connection opened, even if the probe then timed out.
    pub(crate) opened: Option<Mono>,
}

/// How an attempt to connect ended.
pub(crate) enum Connection {
    Open(TcpStream),
    Failed(ProbeResult),
}

/// Fails if a local error prevented the attempt.
pub(crate) async fn connect(to: SocketAddr, limit: Millis) -> Result<Connection, SkipReason> {
    match timeout(Duration::from_millis(limit.0), TcpStream::connect(to)).await {
        Ok(Ok(stream)) => Ok(Connection::Open(stream)),
        Ok(Err(error)) if is_local_error(&error, to.ip()) => {
            tracing::debug!(%error, %to, "probe not sent");
            log_descriptor_shortage(&error);
            Err(if is_out_of_descriptors(&error) { SkipReason::Exhausted } else { SkipReason::LocalError })
        }
        Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => Ok(Connection::Failed(ProbeResult::Refused)),
        Ok(Err(_)) => Ok(Connection::Failed(ProbeResult::Connect)),
        Err(_) => Ok(Connection::Failed(ProbeResult::Timeout)),
    }
}

/// Runs one probe. Its TLS handshake counts as part of the answer, because a busy worker delays that too. Fails if a
/// local error prevented the probe.
pub(crate) async fn probe(
    probe_request: ProbeRequest,
    to: SocketAddr,
    tls: Connectors,
    timeouts: ProbeTimeouts,
    clock: Clock,
) -> Result<TimedResult, SkipReason> {
    if tls.verified.as_ref().is_some_and(|verified| !verified.is_loaded()) {
        return Err(SkipReason::LocalError);
    }
    let stream = match connect(to, timeouts.connect).await? {
        Connection::Open(stream) => stream,
        Connection::Failed(ended) => return Ok(TimedResult { ended, at: clock.now(), opened: None }),
    };
    let opened = Some(clock.now());
    let reads_body = matches!(probe_request, ProbeRequest::Http { reads_body: true, .. });
    let limit = Duration::from_millis(timeouts.answer.0);
    let answered = timeout(limit, answer(probe_request, stream, tls, limit)).await;
    let (mut ended, mut rest) = answered.unwrap_or((ProbeResult::Timeout, None));
    let at = clock.now();
    if reads_body
        && ended == ProbeResult::Ok
        && let Some(Cleanup::Answer { received, unread }) = &mut rest
    {
        ended = body::check(unread, received, limit).await;
    }
    // Closing with unread bytes or an open stream resets the connection, which the endpoint would log as an error.
    // Drain it first, within limits.
    match rest {
        Some(Cleanup::Answer { unread, .. }) => {
            let mut rest = unread.take(DRAIN_MAX);
            let _ = timeout(DRAIN_TIMEOUT, tokio::io::copy(&mut rest, &mut tokio::io::sink())).await;
        }
        Some(Cleanup::Closing(mut tasks)) => {
            let _ = timeout(DRAIN_TIMEOUT, async { while tasks.join_next().await.is_some() {} }).await;
        }
        None => {}
    }
    Ok(TimedResult { ended, at, opened })
}

async fn answer(
    probe_request: ProbeRequest,
    stream: TcpStream,
    tls: Connectors,
    limit: Duration,
) -> (ProbeResult, Option<Cleanup>) {
    match probe_request {
        ProbeRequest::Tcp => (ProbeResult::Ok, None),
        ProbeRequest::Http { request, tls: name, expected_statuses, .. } => {
            let Some(name) = name else { return exchange(stream, &request, &expected_statuses).await };
            match tls.connect(&tls.http, name, stream).await {
                Ok(stream) => exchange(stream, &request, &expected_statuses).await,
                Err(_) => (ProbeResult::Tls, None),
            }
        }
        ProbeRequest::Grpc { request: health_check, tls: name } => {
            // HTTP/2 opens with several small writes, which Nagle's algorithm would delay.
            let _ = stream.set_nodelay(true);
            let Some(name) = name else { return grpc::check(stream, &health_check, limit).await };
            match tls.connect(&tls.grpc, name, stream).await {
                Ok(stream) => grpc::check(stream, &health_check, limit).await,
                Err(_) => (ProbeResult::Tls, None),
            }
        }
    }
}

async fn exchange<S>(mut stream: S, request: &[u8], expected_statuses: &[u16]) -> (ProbeResult, Option<Cleanup>)
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    if stream.write_all(request).await.is_err() {
        return (ProbeResult::Protocol, None);
    }
    let mut head = Vec::with_capacity(512);
    loop {
        match stream.read_buf(&mut head).await {
            Ok(0) | Err(_) => return (ProbeResult::Protocol, None),
            Ok(_) => {}
        }
        if let Some(ended) = status(&mut head, expected_statuses) {
            return (ended, Some(Cleanup::Answer { received: head, unread: Box::new(stream) }));
        }
        if head.len() > HEAD_MAX {
            return (ProbeResult::Protocol, None);
        }
    }
}

/// Parses the final status line once it is complete, skipping interim (1xx) responses. Returns `None` if more bytes are
/// needed. Without `expected` statuses, those from 200 to 299 pass.
pub(crate) fn status(head: &mut Vec<u8>, expected: &[u16]) -> Option<ProbeResult> {
    loop {
        let line = head.windows(2).position(|pair| pair == b"\r\n")?;
        let Some(code) = code(&head[..line]) else { return Some(ProbeResult::Protocol) };
        match code {
            100..=199 => {
                let end = head.windows(4).position(|four| four == b"\r\n\r\n")?;
                head.drain(..end + 4);
            }
            200..=299 if expected.is_empty() => return Some(ProbeResult::Ok),
            _ if expected.contains(&code) => return Some(ProbeResult::Ok),
            _ => return Some(ProbeResult::Status(code)),
        }
    }
}

/// `HTTP/1.x`, a code of three digits, and a reason, which may hold any byte (RFC 9112, section 4).
fn code(line: &[u8]) -> Option<u16> {
    let [minor, b' ', code @ ..] = line.strip_prefix(b"HTTP/1.")? else { return None };
    let (code, reason) = code.split_at_checked(3)?;
    let has_digits = minor.is_ascii_digit() && code.iter().all(u8::is_ascii_digit);
    let code_ends = reason.first().is_none_or(|b| *b == b' ');
    let code = code.iter().fold(0, |code, digit| 10 * code + u16::from(digit.wrapping_sub(b'0')));
    (has_digits && code_ends && code >= 100).then_some(code)
}

/// TLS connectors. Unless `verified` is set, they accept any certificate with a valid handshake signature.
#[derive(Clone)]
pub(crate) struct Connectors {
    http: TlsConnector,
    /// Offers HTTP/2 alone: gRPC servers refuse a session without it.
    grpc: TlsConnector,
    verified: Option<BackendTls>,
}

impl Connectors {
    pub(crate) fn with(&self, verified: Option<BackendTls>) -> Self {
        Self { verified, ..self.clone() }
    }

    async fn connect(
        &self,
        unverified: &TlsConnector,
        name: ServerName<'static>,
        stream: TcpStream,
    ) -> std::io::Result<TlsStream<TcpStream>> {
        let Some(verified) = &self.verified else { return unverified.connect(name, stream).await };
        let peer = stream.peer_addr()?;
        verified.connect(stream, &name.to_str()).await.inspect_err(|error| log_rejection(peer, error))
    }
}

/// Logs why an endpoint's certificate was rejected, at most once a minute across all endpoints.
fn log_rejection(endpoint: SocketAddr, error: &std::io::Error) {
    static LIMIT: OncePerMinute = OncePerMinute::new();
    let Some(why) = BackendTls::rejection(error) else { return };
    if LIMIT.admits(SystemTime::now()) {
        tracing::warn!(%endpoint, "the probe failed: {why}");
    }
}

/// The TLS settings with which `request` verifies the target, if it does.
pub(crate) fn backend_settings(target: &Target, request: &ProbeRequest) -> Option<BackendSettings> {
    let is_grpc = match request {
        ProbeRequest::Tcp => return None,
        ProbeRequest::Http { .. } => false,
        ProbeRequest::Grpc { .. } => true,
    };
    let VerifiedTls { ca_file, sni, names, certificate_file, key_file: key } = target.tls.clone()?;
    let client_certificate = certificate_file.map(|certificate| KeyPairPaths { certificate, key });
    Some(BackendSettings {
        ca_file,
        sni,
        names,
        client_certificate,
        alpn: Vec::from_iter(is_grpc.then(|| "h2".to_owned())),
    })
}

pub(crate) fn connectors() -> anyhow::Result<Connectors> {
    let provider = tidegate_identity::crypto::provider();
    let builder = ClientConfig::builder_with_provider(provider.clone()).with_safe_default_protocol_versions()?;
    let any = Arc::new(AnyCertificate(provider));
    let http = builder.dangerous().with_custom_certificate_verifier(any).with_no_client_auth();
    let mut grpc = http.clone();
    grpc.alpn_protocols = vec![b"h2".to_vec()];
    Ok(Connectors {
        http: TlsConnector::from(Arc::new(http)),
        grpc: TlsConnector::from(Arc::new(grpc)),
        verified: None,
    })
}

#[derive(Debug)]
pub(crate) struct AnyCertificate(pub(crate) Arc<CryptoProvider>);

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }
    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        rustls::crypto::verify_tls12_signature(message, cert, signed, &self.0.signature_verification_algorithms)
    }
    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        rustls::crypto::verify_tls13_signature(message, cert, signed, &self.0.signature_verification_algorithms)
    }
    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::listener;
    use rustls::ServerConfig;
    use rustls::pki_types::PrivateKeyDer;
    use tokio::net::TcpListener;
    use tokio_rustls::TlsAcceptor;

    /// A server configuration with a self-signed certificate for `name`.
    pub(super) fn server_config(name: &str) -> ServerConfig {
        let own = rcgen::generate_simple_self_signed(vec![name.to_owned()]).expect("a certificate");
        let key = PrivateKeyDer::try_from(own.signing_key.serialize_der()).expect("a key");
        ServerConfig::builder_with_provider(tidegate_identity::crypto::provider())
            .with_safe_default_protocol_versions()
            .expect("versions")
            .with_no_client_auth()
            .with_single_cert(vec![own.cert.der().clone()], key)
            .expect("a server")
    }

    /// Answers one request with `status` behind a self-signed certificate, and returns the SNI.
    async fn behind_tls(listener: TcpListener, status: &'static str) -> Option<String> {
        let config = server_config("elsewhere.example");
        let (stream, _) = listener.accept().await.expect("a probe");
        let mut stream = TlsAcceptor::from(Arc::new(config)).accept(stream).await.ok()?;
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") && stream.read_buf(&mut head).await.is_ok_and(|n| n > 0) {}
        let _ = stream.write_all(format!("HTTP/1.1 {status}\r\ncontent-length: 0\r\n\r\n").as_bytes()).await;
        let _ = stream.shutdown().await;
        stream.get_ref().1.server_name().map(str::to_owned)
    }

    fn https(host: Option<&str>) -> ProbeRequest {
        let kind = CheckKind::Http { path: "/healthz".to_owned(), tls: true, host: host.map(str::to_owned) };
        ProbeRequest::new(&kind, &CheckOptions::default(), "127.0.0.1", 443).expect("a valid request")
    }

    /// Probes `to`, and waits at most `limit` for the result.
    pub(super) async fn ended(request: ProbeRequest, to: SocketAddr, limit: Duration) -> ProbeResult {
        let limit = Millis(limit.as_millis() as u64);
        let timeouts = ProbeTimeouts { connect: limit, answer: limit };
        probe(request, to, connectors().expect("connectors"), timeouts, Clock::start()).await.expect("sent").ended
    }

    /// Answers one request with `status` after `delay`, and returns the request.
    async fn answer_once(listener: TcpListener, status: u16, delay: Duration) -> String {
        let (mut stream, _) = listener.accept().await.expect("a probe");
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") && stream.read_buf(&mut head).await.is_ok_and(|n| n > 0) {}
        tokio::time::sleep(delay).await;
        let _ = stream.write_all(format!("HTTP/1.1 {status} x\r\n\r\n").as_bytes()).await;
        String::from_utf8(head).expect("text")
    }

    fn http(options: &CheckOptions) -> ProbeRequest {
        let kind = CheckKind::Http { path: "/healthz".to_owned(), tls: false, host: None };
        ProbeRequest::new(&kind, options, "127.0.0.1", 80).expect("a valid request")
    }

    #[tokio::test]
    async fn answer_may_take_longer_than_the_connect_timeout() {
        let (listener, at) = listener().await;
        let timeouts = ProbeTimeouts { connect: Millis(1_000), answer: Millis(60_000) };
        let tls = connectors().expect("connectors");
        let probing = probe(http(&CheckOptions::default()), at, tls, timeouts, Clock::start());
        let (result, _) = tokio::join!(probing, answer_once(listener, 200, Duration::from_millis(1_500)));
        assert_eq!(result.expect("sent").ended, ProbeResult::Ok);
    }

    #[tokio::test]
    async fn check_sends_its_headers_and_passes_only_with_an_expected_status() {
        let header = |name: &str, value: &str| tidegate_domain::Header { name: name.into(), value: value.into() };
        let headers = vec![header("accept", "application/json"), header("x-key", "a b")];
        let options = CheckOptions { port: Some(9_000), headers, expected_statuses: vec![204, 302] };
        for (status, expected) in [(302, ProbeResult::Ok), (204, ProbeResult::Ok), (200, ProbeResult::Status(200))] {
            let (listener, at) = listener().await;
            let probing = ended(http(&options), at, Duration::from_secs(30));
            let (result, request) = tokio::join!(probing, answer_once(listener, status, Duration::ZERO));
            assert_eq!(result, expected);
            assert!(request.contains("\r\naccept: application/json\r\nx-key: a b\r\n"), "{request}");
            assert!(request.contains("host: 127.0.0.1:9000") && !request.contains("*/*"), "{request}");
        }
    }

    #[tokio::test]
    async fn https_probe_checks_status_but_not_certificate() {
        for (status, result) in [("200 OK", ProbeResult::Ok), ("503 Service Unavailable", ProbeResult::Status(503))] {
            let (listener, at) = listener().await;
            let probing = ended(https(Some("payroll.example")), at, Duration::from_secs(5));
            let (probed, sni) = tokio::join!(probing, behind_tls(listener, status));
            assert_eq!((probed, sni.as_deref()), (result, Some("payroll.example")));
        }
    }

    #[tokio::test]
    async fn plaintext_server_fails_an_https_probe() {
        let (listener, at) = listener().await;
        let plain = async move {
            let (mut stream, _) = listener.accept().await.expect("a probe");
            let _ = stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await;
        };
        assert_eq!(tokio::join!(ended(https(None), at, Duration::from_secs(5)), plain).0, ProbeResult::Tls);
    }

    #[tokio::test]
    async fn reset_after_the_request_is_named() {
        let (listener, at) = listener().await;
        // Closing a connection with unread bytes resets it.
        let reset = async move {
            let (mut stream, _) = listener.accept().await.expect("a probe");
            stream.read_u8().await.expect("a request");
        };
        let kind = CheckKind::Http { path: "/healthz".to_owned(), tls: false, host: None };
        let request = ProbeRequest::new(&kind, &CheckOptions::default(), "127.0.0.1", 80).expect("a valid request");
        let (result, ()) = tokio::join!(ended(request, at, Duration::from_secs(5)), reset);
        let cause = result.cause(true).expect("a failure").to_string();
        assert!(cause.starts_with("connection reset"), "{cause}");
    }

    #[test]
    fn authority_and_server_name_formats() {
        assert_eq!(authority(None, "a.example", 8080, false), "a.example:8080");
        assert_eq!(authority(None, "a.example", 443, true), "a.example");
        assert_eq!(authority(Some("b.example:9"), "a.example", 8080, false), "b.example:9");
        assert_eq!(authority(None, "::1", 8080, false), "[::1]:8080");
        assert_eq!(authority(Some("::1"), "::1", 8080, false), "[::1]", "the form that servers send");
        let name = |name| server_name(true, name).ok().flatten().map(|name| name.to_str().into_owned());
        assert_eq!(name("b.example:9"), name("b.example"));
        assert_eq!(name("::1").as_deref(), Some("::1"));
        assert_eq!(name("no name"), None);
        assert!(server_name(false, "no name").is_ok_and(|name| name.is_none()));
    }
}
