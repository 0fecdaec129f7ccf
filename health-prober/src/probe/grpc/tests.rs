//! Probes of real gRPC servers on loopback.

use crate::probe::ProbeRequest;
use crate::probe::tests::{ended, server_config};
use crate::tests::listener;
use std::time::Duration;
use tidegate_detector::probe::ProbeResult;
use tidegate_domain::{CheckKind, CheckOptions};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::transport::Server;
use tonic::{Request, Response, Status};
use tonic_health::ServingStatus;
use tonic_health::pb::health_server::{Health, HealthServer};
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};
use tonic_health::server::health_reporter;

/// Longer than any answer on loopback takes.
const LONG: Duration = Duration::from_secs(20);

fn grpc_request(service: &str, tls: bool) -> ProbeRequest {
    let kind = CheckKind::Grpc { service: service.to_owned(), tls, host: Some("grpc.example".to_owned()) };
    ProbeRequest::new(&kind, &CheckOptions::default(), "127.0.0.1", 80).expect("a valid request")
}

#[tokio::test]
async fn only_serving_is_healthy() {
    let (listener, at) = listener().await;
    let (reporter, service) = health_reporter();
    reporter.set_service_status("a.Up", ServingStatus::Serving).await;
    reporter.set_service_status("a.Down", ServingStatus::NotServing).await;
    reporter.set_service_status("a.Unknown", ServingStatus::Unknown).await;
    tokio::spawn(Server::builder().add_service(service).serve_with_incoming(TcpListenerStream::new(listener)));
    for (service, expected) in [
        ("", ProbeResult::Ok),
        ("a.Up", ProbeResult::Ok),
        ("a.Down", ProbeResult::NotServing),
        ("a.Unknown", ProbeResult::NotServing),
        ("a.Missing", ProbeResult::NotServing),
    ] {
        assert_eq!(ended(grpc_request(service, false), at, LONG).await, expected, "{service}");
    }
    reporter.set_service_status("a.Down", ServingStatus::Serving).await;
    assert_eq!(ended(grpc_request("a.Down", false), at, LONG).await, ProbeResult::Ok, "each probe makes a new request");
}

#[tokio::test]
async fn a_server_without_the_health_service_fails() {
    let (listener, at) = listener().await;
    let router = Server::builder().add_routes(tonic::service::Routes::default());
    tokio::spawn(router.serve_with_incoming(TcpListenerStream::new(listener)));
    assert_eq!(ended(grpc_request("", false), at, LONG).await, ProbeResult::NotServing);
}

/// Speaks the protocol and never answers.
struct Silent;

#[tonic::async_trait]
impl Health for Silent {
    async fn check(&self, _: Request<HealthCheckRequest>) -> Result<Response<HealthCheckResponse>, Status> {
        std::future::pending().await
    }
    type WatchStream = tokio_stream::Pending<Result<HealthCheckResponse, Status>>;
    async fn watch(&self, _: Request<HealthCheckRequest>) -> Result<Response<Self::WatchStream>, Status> {
        Ok(Response::new(tokio_stream::pending()))
    }
}

#[tokio::test]
async fn timeout_leaks_no_tasks() {
    let limit = Duration::from_millis(200);
    // A server that accepts and stays silent, like a frozen process.
    let (frozen, at) = listener().await;
    let alive = || tokio::runtime::Handle::current().metrics().num_alive_tasks();
    let before = alive();
    assert_eq!(ended(grpc_request("", false), at, limit).await, ProbeResult::Timeout);
    let gone = async {
        while alive() > before {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(LONG, gone).await.expect("the connection's tasks have ended");
    drop(frozen);
    // A server that speaks HTTP/2 but never answers the check.
    let (listener, at) = listener().await;
    let server = Server::builder().add_service(HealthServer::new(Silent));
    tokio::spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));
    assert_eq!(ended(grpc_request("", false), at, limit).await, ProbeResult::Timeout);
}

#[tokio::test]
async fn refused_connection_is_reported() {
    let (listener, at) = listener().await;
    drop(listener);
    assert_eq!(ended(grpc_request("", false), at, LONG).await, ProbeResult::Refused);
}

#[tokio::test]
async fn http1_server_fails() {
    let (listener, at) = listener().await;
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let _ = stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n").await;
        }
    });
    assert_eq!(ended(grpc_request("", false), at, LONG).await, ProbeResult::Protocol);
    assert_eq!(ended(grpc_request("", true), at, LONG).await, ProbeResult::Tls);
}

/// Closing without an answer is a protocol error, not NOT_SERVING.
#[tokio::test]
async fn a_connection_that_is_closed_fails() {
    let (listener, at) = listener().await;
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            drop::<TcpStream>(stream)
        }
    });
    assert_eq!(ended(grpc_request("", false), at, LONG).await, ProbeResult::Protocol);
}

#[tokio::test]
async fn tls_probe_checks_status_but_not_certificate() {
    let (listener, at) = listener().await;
    let mut config = server_config("elsewhere.example");
    config.alpn_protocols = vec![b"h2".to_vec()];
    let acceptor = TlsAcceptor::from(std::sync::Arc::new(config));
    let incoming = TcpListenerStream::new(listener).then(move |stream| {
        let acceptor = acceptor.clone();
        async move { acceptor.accept(stream?).await }
    });
    let (reporter, service) = health_reporter();
    reporter.set_service_status("a.Down", ServingStatus::NotServing).await;
    tokio::spawn(Server::builder().add_service(service).serve_with_incoming(incoming));
    assert_eq!(ended(grpc_request("", true), at, LONG).await, ProbeResult::Ok);
    assert_eq!(ended(grpc_request("a.Down", true), at, LONG).await, ProbeResult::NotServing);
}
