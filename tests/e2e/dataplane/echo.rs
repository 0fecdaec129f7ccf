//! A backend that reports what it received. It speaks HTTP/1.1, HTTP/2, WebSocket and gRPC's health service.

use anyhow::Result;
use axum::body::Body;
use axum::http::{HeaderName, Request, Response};
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::task::{JoinHandle, JoinSet};
use tokio_rustls::{TlsAcceptor, server::TlsStream};
use tonic_health::server::HealthReporter;
use tower::ServiceExt;

/// A response has `x-country`, `x-target`, `x-version` and `x-connection`, and each request header as `x-seen-NAME`.
///
/// The path selects special behaviour: `/status/N`, `/slow` (400 ms), `/stream/echo` (returns the body as it arrives),
/// `/slow/events` (never ends), `/stream/trailers`,
/// `/close`, `/once` (never responds) and `/upload` (returns the body's length).
pub(super) struct Echo {
    pub(super) address: SocketAddr,
    pub(super) health: HealthReporter,
    hits: Arc<Mutex<BTreeMap<String, usize>>>,
    task: JoinHandle<()>,
}

impl Echo {
    pub(super) async fn start(country: &'static str, ip: &str) -> Result<Self> {
        Self::with_tls(country, ip, None).await
    }

    /// With TLS, a response also has `x-sni`, `x-key-exchange`, and `x-caller` with the client's SPIFFE ID.
    pub(super) async fn with_tls(country: &'static str, ip: &str, tls: Option<TlsAcceptor>) -> Result<Self> {
        let socket = tokio::net::TcpSocket::new_v4()?;
        socket.bind(format!("{ip}:0").parse()?)?;
        let listener = socket.listen(4096)?;
        let (address, hits) = (listener.local_addr()?, Arc::<Mutex<BTreeMap<String, usize>>>::default());
        let (health, grpc) = tonic_health::server::health_reporter();
        let (counted, accepted) = (Arc::clone(&hits), AtomicUsize::new(0));
        let task = tokio::spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((socket, _)) = listener.accept().await {
                let _ = socket.set_nodelay(true);
                let (grpc, hits, tls) = (grpc.clone(), Arc::clone(&counted), tls.clone());
                let number = accepted.fetch_add(1, Ordering::Relaxed);
                connections.spawn(async move {
                    let mut common =
                        vec![("x-country", country.to_owned()), ("x-connection", format!("{country}-{number}"))];
                    let stream: Box<dyn super::Duplex> = match tls {
                        None => Box::new(socket),
                        Some(tls) => Box::new(accept(&tls, socket, &mut common).await?),
                    };
                    let service = hyper::service::service_fn(move |request: Request<Incoming>| {
                        *hits.lock().unwrap().entry(target(&request)).or_default() += 1;
                        let (grpc, common) = (grpc.clone(), common.clone());
                        async move {
                            let is_grpc = request.uri().path().starts_with("/grpc.health.v1.Health/");
                            let mut response = if is_grpc {
                                grpc.oneshot(request).await?.map(Body::new)
                            } else {
                                respond(request).await?
                            };
                            for (name, value) in common {
                                response.headers_mut().insert(name, value.parse()?);
                            }
                            anyhow::Ok(response)
                        }
                    });
                    let server = auto::Builder::new(TokioExecutor::new());
                    drop(server.serve_connection_with_upgrades(TokioIo::new(stream), service).await);
                    anyhow::Ok(())
                });
                while connections.try_join_next().is_some() {}
            }
        });
        Ok(Self { address, health, hits, task })
    }

    /// The number of requests that had this path and query.
    pub(super) fn hits(&self, target: &str) -> usize {
        self.hits.lock().unwrap().get(target).copied().unwrap_or(0)
    }
}

impl Drop for Echo {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn accept(
    tls: &TlsAcceptor,
    socket: TcpStream,
    headers: &mut Vec<(&str, String)>,
) -> Result<TlsStream<TcpStream>> {
    let stream = tls.accept(socket).await?;
    let session = stream.get_ref().1;
    let caller = session.peer_certificates().and_then(|chain| tidegate_identity::Certificate::read(chain.first()?));
    headers.extend(caller.map(|caller| ("x-caller", caller.ids.concat())));
    headers.extend(session.server_name().map(|name| ("x-sni", name.to_owned())));
    let group = session.negotiated_key_exchange_group();
    headers.extend(group.map(|group| ("x-key-exchange", format!("{:?}", group.name()))));
    Ok(stream)
}

/// The target as an HTTP/1.1 request line has it.
fn target(request: &Request<Incoming>) -> String {
    let is_http2 = request.version() == axum::http::Version::HTTP_2;
    request.uri().path_and_query().filter(|_| is_http2).map_or_else(|| request.uri().to_string(), ToString::to_string)
}

async fn respond(mut request: Request<Incoming>) -> Result<Response<Body>> {
    let mut response = Response::builder()
        .header("x-target", target(&request))
        .header("x-version", format!("{:?}", request.version()));
    for (name, value) in request.headers().iter().filter(|(_, value)| value.len() < 200) {
        response = response.header(HeaderName::try_from(format!("x-seen-{name}"))?, value);
    }
    if request.headers().contains_key("upgrade") {
        let upgrade = hyper::upgrade::on(&mut request);
        tokio::spawn(async move {
            let (mut from, mut to) = tokio::io::split(TokioIo::new(upgrade.await?));
            anyhow::Ok(tokio::io::copy(&mut from, &mut to).await?)
        });
        let response = response.status(101).header("connection", "upgrade").header("upgrade", "websocket");
        return Ok(response.body(Body::empty())?);
    }
    let path = request.uri().path().to_owned();
    let body = match path.as_str() {
        "/stream/echo" => Body::new(request.into_body()),
        "/stream/trailers" => {
            let trailers = axum::http::HeaderMap::from_iter([("x-checksum".parse()?, "42".parse()?)]);
            Body::new(http_body_util::BodyExt::with_trailers(Body::new(request.into_body()), async {
                Some(Ok(trailers))
            }))
        }
        "/upload" | "/stream/upload" => {
            let length = axum::body::to_bytes(Body::new(request.into_body()), usize::MAX).await?.len();
            response = response.header("x-length", length);
            Body::empty()
        }
        "/slow" => {
            tokio::time::sleep(Duration::from_millis(400)).await;
            Body::empty()
        }
        "/slow/events" => Body::from_stream(futures::stream::unfold((), |()| async {
            tokio::time::sleep(Duration::from_millis(100)).await;
            Some((anyhow::Ok("data: tick\n\n"), ()))
        })),
        "/close" => {
            response = response.header("connection", "close");
            Body::empty()
        }
        "/once" => std::future::pending().await,
        _ => Body::from("ok"),
    };
    Ok(response.status(path.strip_prefix("/status/").map_or(Ok(200), str::parse::<u16>)?).body(body)?)
}
