//! A raw state-of-the-world client. Its responses carry no resource names, so test resources start with their own:
//! `a1` is version 1 of the resource `a`.

use std::collections::BTreeMap;
use tidegate_xds::message;

use envoy_types::pb::envoy::service::discovery::v3::aggregated_discovery_service_client::AggregatedDiscoveryServiceClient;
use envoy_types::pb::envoy::service::discovery::v3::{DiscoveryRequest, DiscoveryResponse};
use envoy_types::pb::google::rpc::Status as RpcStatus;
use tidegate_xds::TypeUrl;
use tidegate_xds::server::Snapshot;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use crate::support::{Exchange, Item, Server, config, node, serve, snapshot};

/// The contents of the clusters, assignments, listeners and routes. A resource's name is its first letter.
pub(crate) type World<'a> = [&'a [&'a str]; 4];

pub(crate) fn items<'a>(world: World<'a>) -> Vec<Item<'a>> {
    let types = TypeUrl::ALL.into_iter().zip(world);
    types.flat_map(|(type_url, all)| all.iter().map(move |content| (type_url, &content[..1], *content))).collect()
}

pub(crate) fn snapshot_of(world: World<'_>) -> Snapshot {
    snapshot(&items(world))
}

pub(crate) async fn server_of(world: World<'_>) -> Server {
    let server = serve(config()).await;
    publish(&server, world);
    server
}

/// Publishes `world` as the next generation.
pub(crate) fn publish(server: &Server, world: World<'_>) {
    server.engine.publish(snapshot_of(world), server.engine.tag().unwrap_or(0) + 1).unwrap();
}

/// A request without version or nonce.
pub(crate) fn listing(type_url: TypeUrl, names: &[&str]) -> DiscoveryRequest {
    let resource_names = names.iter().map(|name| (*name).to_owned()).collect();
    message!(DiscoveryRequest { type_url: type_url.as_str().into(), resource_names })
}

/// The contents of a response's resources, sorted.
pub(crate) fn contents(response: &DiscoveryResponse) -> Vec<&str> {
    assert!(response.resources.iter().all(|any| any.type_url == response.type_url), "{response:?}");
    let mut all: Vec<_> = response.resources.iter().map(|any| str::from_utf8(&any.value).unwrap()).collect();
    all.sort_unstable();
    all
}

pub(crate) struct SotwStream {
    pub(crate) raw: Exchange<DiscoveryRequest, DiscoveryResponse>,
    /// The names, version and nonce that the next request of each type repeats.
    latest: BTreeMap<String, DiscoveryRequest>,
}

impl SotwStream {
    pub(crate) async fn open_bare(server: &Server) -> Result<Self, Status> {
        let mut rpc = AggregatedDiscoveryServiceClient::connect(format!("http://{}", server.address)).await.unwrap();
        let (requests, outgoing) = mpsc::channel(2_048);
        let responses = rpc.stream_aggregated_resources(ReceiverStream::new(outgoing)).await?.into_inner();
        Ok(Self { raw: Exchange { requests, responses }, latest: BTreeMap::new() })
    }

    /// Opens a stream with `first` as its first request, as node `n` unless that names a node.
    pub(crate) async fn open(server: &Server, mut first: DiscoveryRequest) -> Self {
        let mut stream = Self::open_bare(server).await.unwrap();
        let node = first.node.take().or_else(|| node("n"));
        stream.latest.insert(first.type_url.clone(), first.clone());
        stream.raw.send(message!(DiscoveryRequest { node, ..first })).await;
        stream
    }

    /// Replaces the list of names, at the version and nonce of the last reply.
    pub(crate) async fn list(&mut self, type_url: TypeUrl, names: &[&str]) {
        let new = listing(type_url, names);
        let latest = self.latest.entry(new.type_url.clone()).or_insert_with(|| new.clone());
        latest.resource_names = new.resource_names;
        self.raw.send(latest.clone()).await;
    }

    /// The next response, which must have this type and these contents.
    pub(crate) async fn expect(&mut self, type_url: TypeUrl, expected: &[&str]) -> DiscoveryResponse {
        let response = self.raw.next().await;
        assert_eq!((response.type_url.as_str(), &contents(&response)[..]), (type_url.as_str(), expected));
        response
    }

    /// Like [`Self::expect`], and ACKs the response.
    pub(crate) async fn accept(&mut self, type_url: TypeUrl, expected: &[&str]) -> DiscoveryResponse {
        let response = self.expect(type_url, expected).await;
        self.ack(&response).await;
        response
    }

    pub(crate) async fn ack(&mut self, response: &DiscoveryResponse) {
        let latest = self.latest.get_mut(&response.type_url).unwrap();
        (latest.version_info, latest.response_nonce) = (response.version_info.clone(), response.nonce.clone());
        self.raw.send(latest.clone()).await;
    }

    pub(crate) async fn nack(&mut self, response: &DiscoveryResponse, message: &str) {
        let latest = self.latest.get_mut(&response.type_url).unwrap();
        latest.response_nonce.clone_from(&response.nonce);
        let error_detail = Some(message!(RpcStatus { code: 13, message: message.into() }));
        self.raw.send(message!(DiscoveryRequest { error_detail, ..latest.clone() })).await;
    }
}
