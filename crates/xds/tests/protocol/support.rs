//! A server on loopback, and a raw client that can break every rule.

use std::fmt::Debug;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tidegate_xds::message;

use envoy_types::pb::envoy::config::core::v3::Node;
use envoy_types::pb::envoy::service::discovery::v3::aggregated_discovery_service_client::AggregatedDiscoveryServiceClient;
use envoy_types::pb::envoy::service::discovery::v3::{DeltaDiscoveryRequest, DeltaDiscoveryResponse};
use envoy_types::pb::google::rpc::Status as RpcStatus;
use tidegate_xds::TypeUrl;
use tidegate_xds::server::{AdmitAll, Engine, EngineConfig, Limits, Resource, Snapshot, Variant};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::{ReceiverStream, TcpListenerStream};
use tonic::{Status, Streaming};

/// Timeout for an expected event.
pub(crate) const SOON: Duration = Duration::from_secs(10);
/// How long to wait to confirm that nothing arrives.
pub(crate) const QUIET: Duration = Duration::from_millis(120);

pub(crate) fn variant() -> Variant {
    Variant::new("all")
}

/// (type, name, content)
pub(crate) type Item<'a> = (TypeUrl, &'a str, &'a str);

pub(crate) fn snapshot(items: &[Item<'_>]) -> Snapshot {
    let mut builder = Snapshot::builder();
    builder.variant(&variant());
    for (type_url, name, content) in items {
        builder.insert(&variant(), Resource::from_any_bytes(*type_url, name, content.as_bytes()).unwrap());
    }
    builder.build()
}

pub(crate) fn version(content: &str) -> String {
    Resource::from_any_bytes(TypeUrl::Cds, "any", content.as_bytes()).unwrap().version().to_string()
}

pub(crate) struct Server {
    pub(crate) engine: Engine,
    pub(crate) address: SocketAddr,
    task: tokio::task::JoinHandle<()>,
}

impl Drop for Server {
    fn drop(&mut self) {
        self.task.abort();
    }
}

pub(crate) fn config() -> EngineConfig {
    EngineConfig::new("gate-1", Arc::new(AdmitAll(variant())))
}

pub(crate) async fn serve(config: EngineConfig) -> Server {
    let engine = Engine::new(config);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let server = engine.transport().add_service(engine.service()).add_service(engine.status_service());
    let task = tokio::spawn(async move {
        server.serve_with_incoming(TcpListenerStream::new(listener)).await.unwrap();
    });
    Server { engine, address, task }
}

pub(crate) async fn server(items: &[Item<'_>]) -> Server {
    server_with(Limits::default(), items).await
}

pub(crate) async fn server_with(limits: Limits, items: &[Item<'_>]) -> Server {
    let server = serve(EngineConfig { limits, ..config() }).await;
    server.engine.publish(snapshot(items), 1).unwrap();
    server
}

pub(crate) fn node(id: &str) -> Option<Node> {
    Some(message!(Node { id: id.into() }))
}

pub(crate) fn request(type_url: TypeUrl) -> DeltaDiscoveryRequest {
    message!(DeltaDiscoveryRequest { type_url: type_url.as_str().into() })
}

pub(crate) fn subscribe(type_url: TypeUrl, names: &[&str]) -> DeltaDiscoveryRequest {
    let names = names.iter().map(|n| (*n).to_owned()).collect();
    message!(DeltaDiscoveryRequest { resource_names_subscribe: names, ..request(type_url) })
}

pub(crate) fn unsubscribe(type_url: TypeUrl, names: &[&str]) -> DeltaDiscoveryRequest {
    let names = names.iter().map(|n| (*n).to_owned()).collect();
    message!(DeltaDiscoveryRequest { resource_names_unsubscribe: names, ..request(type_url) })
}

pub(crate) fn with_versions(mut request: DeltaDiscoveryRequest, versions: &[(&str, &str)]) -> DeltaDiscoveryRequest {
    request.initial_resource_versions = versions.iter().map(|(n, v)| ((*n).into(), (*v).into())).collect();
    request
}

/// A stream that sends exactly the requests a test gives it.
pub(crate) struct Exchange<Request, Response> {
    pub(crate) requests: mpsc::Sender<Request>,
    pub(crate) responses: Streaming<Response>,
}

impl<Request, Response: Debug> Exchange<Request, Response> {
    pub(crate) async fn send(&mut self, request: Request) {
        // Sending fails once the server has closed the stream; the test then reads the status.
        let _ = self.requests.send(request).await;
    }

    pub(crate) async fn next(&mut self) -> Response {
        timeout(SOON, self.responses.message()).await.expect("no response came").unwrap().expect("the stream ended")
    }

    /// Asserts that no response arrives within [`QUIET`].
    pub(crate) async fn assert_quiet(&mut self) {
        let received = timeout(QUIET, self.responses.message()).await;
        assert!(received.is_err(), "unexpected response: {received:?}");
    }

    /// How the server ends the stream; responses before that are skipped.
    pub(crate) async fn end(&mut self) -> Status {
        loop {
            match timeout(SOON, self.responses.message()).await.expect("the stream did not end") {
                Ok(Some(_)) => {}
                Ok(None) => return Status::ok(""),
                Err(status) => return status,
            }
        }
    }
}

/// A delta stream.
pub(crate) type RawStream = Exchange<DeltaDiscoveryRequest, DeltaDiscoveryResponse>;

impl RawStream {
    pub(crate) async fn open_bare(server: &Server) -> Result<Self, Status> {
        let rpc = AggregatedDiscoveryServiceClient::connect(format!("http://{}", server.address)).await.unwrap();
        let mut rpc = rpc.max_decoding_message_size(64 << 20);
        let (requests, outgoing) = mpsc::channel(16_384);
        let responses = rpc.delta_aggregated_resources(ReceiverStream::new(outgoing)).await?.into_inner();
        Ok(Self { requests, responses })
    }

    /// Opens a stream as node `id` with `first` as its first request.
    pub(crate) async fn open(server: &Server, id: &str, first: DeltaDiscoveryRequest) -> Self {
        let mut raw = Self::open_bare(server).await.unwrap();
        raw.send(message!(DeltaDiscoveryRequest { node: node(id), ..first })).await;
        raw
    }

    /// The next response, which must be of this type.
    pub(crate) async fn next_of(&mut self, type_url: TypeUrl) -> DeltaDiscoveryResponse {
        let response = self.next().await;
        assert_eq!(response.type_url, type_url.as_str(), "{response:?}");
        response
    }

    /// Receives the next response, which must be of this type, and ACKs it.
    pub(crate) async fn accept(&mut self, type_url: TypeUrl) -> DeltaDiscoveryResponse {
        let response = self.next_of(type_url).await;
        self.ack(&response).await;
        response
    }

    /// Receives the next response of any type and ACKs it.
    pub(crate) async fn accept_any(&mut self) -> DeltaDiscoveryResponse {
        let response = self.next().await;
        self.ack(&response).await;
        response
    }

    pub(crate) async fn ack(&mut self, response: &DeltaDiscoveryResponse) {
        self.send(reply_to(response)).await;
    }

    pub(crate) async fn nack(&mut self, response: &DeltaDiscoveryResponse, message: &str) {
        let error_detail = Some(message!(RpcStatus { code: 3, message: message.into() }));
        self.send(message!(DeltaDiscoveryRequest { error_detail, ..reply_to(response) })).await;
    }
}

fn reply_to(response: &DeltaDiscoveryResponse) -> DeltaDiscoveryRequest {
    let (type_url, response_nonce) = (response.type_url.clone(), response.nonce.clone());
    message!(DeltaDiscoveryRequest { type_url, response_nonce })
}

pub(crate) fn names(response: &DeltaDiscoveryResponse) -> Vec<&str> {
    response.resources.iter().map(|r| r.name.as_str()).collect()
}

/// Waits until `condition` returns true. Panics with `what` on timeout.
pub(crate) async fn until(what: &str, mut condition: impl FnMut() -> bool) {
    tidegate_wait::until_some(what, SOON, || std::future::ready(condition().then_some(()))).await.unwrap();
}
