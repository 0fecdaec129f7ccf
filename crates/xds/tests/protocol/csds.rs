//! Black-box tests of the client status service (CSDS).

use std::sync::Arc;
use std::time::SystemTime;
use tidegate_xds::message;

use envoy_types::pb::envoy::config::core::v3::Node;
use envoy_types::pb::envoy::service::discovery::v3::DiscoveryRequest;
use envoy_types::pb::envoy::service::status::v3::client_status_discovery_service_client::ClientStatusDiscoveryServiceClient;
use envoy_types::pb::envoy::service::status::v3::{ClientStatusRequest, ClientStatusResponse, ConfigStatus};
use envoy_types::pb::envoy::r#type::matcher::v3::string_matcher::MatchPattern;
use envoy_types::pb::envoy::r#type::matcher::v3::{NodeMatcher, RegexMatcher, StringMatcher, StructMatcher};
use tidegate_xds::TypeUrl::{Cds, Eds, Rds};
use tidegate_xds::server::{Admission, AdmissionError, EngineConfig, Limits, NodeInfo, PeerInfo, Variant};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::sotw_support::{SotwStream, listing, publish, server_of};
use crate::support::*;

async fn connect(server: &Server) -> ClientStatusDiscoveryServiceClient<Channel> {
    ClientStatusDiscoveryServiceClient::connect(format!("http://{}", server.address)).await.unwrap()
}

pub(crate) async fn fetch(server: &Server, request: ClientStatusRequest) -> Result<ClientStatusResponse, Status> {
    connect(server).await.fetch_client_status(request).await.map(tonic::Response::into_inner)
}

fn ids(response: &ClientStatusResponse) -> Vec<&str> {
    response.config.iter().map(|client| client.node.as_ref().unwrap().id.as_str()).collect()
}

fn statuses(response: &ClientStatusResponse) -> Vec<(&str, ConfigStatus)> {
    response.config[0].generic_xds_configs.iter().map(|config| (&*config.name, config.config_status())).collect()
}

/// Opens a stream for each `(id, cluster)`, and waits for its clusters.
async fn subscribers(server: &Server, nodes: &[(&str, &str)]) -> Vec<SotwStream> {
    let mut streams = Vec::new();
    for &(id, cluster) in nodes {
        let node = Some(message!(Node { id: id.into(), cluster: cluster.into() }));
        let mut stream = SotwStream::open(server, message!(DiscoveryRequest { node, ..listing(Cds, &[]) })).await;
        stream.raw.next().await;
        streams.push(stream);
    }
    streams
}

#[tokio::test]
async fn row_42_each_resource_has_its_version_status_and_nack() {
    use ConfigStatus::{Error, NotSent, Stale, Synced};
    let server = server(&[(Cds, "X", "good"), (Cds, "Y", "bad"), (Eds, "X", "e"), (Rds, "r", "to Y")]).await;
    let mut raw = RawStream::open(&server, "n", request(Cds)).await;
    let clusters = raw.next_of(Cds).await;
    raw.nack(&clusters, "cluster Y: invalid").await;
    raw.send(subscribe(Rds, &["r"])).await;
    raw.send(subscribe(Eds, &["X", "missing"])).await;
    raw.next_of(Eds).await;

    let response = fetch(&server, ClientStatusRequest::default()).await.unwrap();
    assert_eq!(statuses(&response), [("X", Synced), ("Y", Error), ("X", Stale), ("missing", NotSent), ("r", NotSent)]);
    let [good, bad, _, missing, _] = &response.config[0].generic_xds_configs[..] else { panic!("five resources") };
    assert_eq!((&*good.type_url, &good.version_info, &good.error_state), (Cds.as_str(), &version("good"), &None));
    assert_eq!(good.xds_config, clusters.resources[0].resource);
    assert_eq!((&*missing.version_info, &missing.xds_config), ("", &None));
    let failure = bad.error_state.as_ref().unwrap();
    assert_eq!((&*failure.details, &failure.version_info), ("cluster Y: invalid", &version("bad")));
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs();
    assert!(now.abs_diff(failure.last_update_attempt.unwrap().seconds.unsigned_abs()) < 60);

    let request = message!(ClientStatusRequest { exclude_resource_contents: true });
    let brief = fetch(&server, request).await.unwrap();
    assert_eq!(statuses(&brief), statuses(&response));
    assert!(brief.config[0].generic_xds_configs.iter().all(|config| config.xds_config.is_none()));
}

#[tokio::test]
async fn stream_answers_each_request_with_the_current_status() {
    let server = server_of([&["a1"], &[], &[], &[]]).await;
    let (requests, outgoing) = mpsc::channel(1);
    let responses = connect(&server).await.stream_client_status(ReceiverStream::new(outgoing)).await.unwrap();
    let mut csds = Exchange { requests, responses: responses.into_inner() };
    let mut status = async || {
        csds.send(ClientStatusRequest::default()).await;
        csds.next().await
    };
    let mut stream = SotwStream::open(&server, listing(Cds, &[])).await;
    let clusters = stream.expect(Cds, &["a1"]).await;
    assert_eq!(statuses(&status().await), [("a", ConfigStatus::Stale)]);
    stream.nack(&clusters, "invalid").await;
    until("the NACK has arrived", || server.engine.nodes()[0].types[0].nacked.is_some()).await;
    assert_eq!(statuses(&status().await), [("a", ConfigStatus::Error)]);
    publish(&server, [&["a2"], &[], &[], &[]]);
    stream.accept(Cds, &["a2"]).await;
    until("the ACK has arrived", || server.engine.acked_by_all(2).acked == 1).await;
    assert_eq!(statuses(&status().await), [("a", ConfigStatus::Synced)]);
    drop(stream);
    until("the node has disconnected", || server.engine.connected() == 0).await;
    assert_eq!(status().await.config, []);
}

#[tokio::test]
async fn node_matchers_select_by_id_or_are_refused() {
    use MatchPattern::{Contains, Exact, Prefix, SafeRegex, Suffix};
    let server = server(&[]).await;
    let _streams = subscribers(&server, &[("de-1", ""), ("de-12", ""), ("us.1", "")]).await;
    let by = |pattern, ignore_case| {
        let node_id = Some(message!(StringMatcher { match_pattern: Some(pattern), ignore_case }));
        message!(NodeMatcher { node_id })
    };
    let regex = |text: &str| SafeRegex(message!(RegexMatcher { regex: text.into() }));
    let select = |node_matchers| fetch(&server, message!(ClientStatusRequest { node_matchers }));
    for (matchers, expected) in [
        (vec![NodeMatcher::default()], &["de-1", "de-12", "us.1"][..]),
        (vec![by(Exact("de-1".into()), false)], &["de-1"]),
        (vec![by(Prefix("DE".into()), false), by(Prefix("1".into()), false)], &[]),
        (vec![by(Prefix("DE".into()), true)], &["de-1", "de-12"]),
        (vec![by(Suffix("1".into()), false)], &["de-1", "us.1"]),
        (vec![by(Contains(".".into()), false), by(Contains("12".into()), false)], &["de-12", "us.1"]),
        (vec![by(regex(r"de-\d|US.*"), true)], &["de-1"]),
    ] {
        assert_eq!(ids(&select(matchers.clone()).await.unwrap()), expected, "{matchers:?}");
    }
    for (matcher, code) in [
        (by(regex("("), false), Code::InvalidArgument),
        (by(regex(&"a".repeat(1_025)), false), Code::InvalidArgument),
        (by(regex("(a{1000}){1000}"), false), Code::InvalidArgument),
        (message!(NodeMatcher { node_id: Some(StringMatcher::default()) }), Code::InvalidArgument),
        (message!(NodeMatcher { node_metadatas: vec![StructMatcher::default()] }), Code::Unimplemented),
    ] {
        assert_eq!(select(vec![matcher]).await.unwrap_err().code(), code);
    }
}

/// Admits a peer only as a node of the cluster that its identity names. The identity `prober` may not call CSDS.
struct OwnCluster;

impl Admission for OwnCluster {
    fn admit(&self, node: &NodeInfo) -> Result<Variant, AdmissionError> {
        let own = node.peer.identity.as_ref().is_none_or(|identity| *identity == node.cluster);
        own.then(variant).ok_or_else(|| AdmissionError::Permission("another cluster".into()))
    }

    fn admit_status_reader(&self, peer: &PeerInfo) -> Result<(), AdmissionError> {
        let allowed = peer.identity.as_deref() != Some("prober");
        allowed.then_some(()).ok_or_else(|| AdmissionError::Permission("not an edge".into()))
    }
}

#[tokio::test]
async fn row_45_caller_sees_only_the_nodes_that_it_could_subscribe_as() {
    let server = serve(EngineConfig::new("gate-1", Arc::new(OwnCluster))).await;
    publish(&server, [&["a1"], &[], &[], &[]]);
    let _streams = subscribers(&server, &[("de-1", "de"), ("us-1", "us"), ("de-2", "de")]).await;
    // The client calls the service directly, so that the test can supply what a TLS listener would.
    let mut client = ClientStatusDiscoveryServiceClient::new(server.engine.status_service());
    fn from<T>(identity: &str, message: T) -> tonic::Request<T> {
        let mut request = tonic::Request::new(message);
        request.extensions_mut().insert(PeerInfo { address: None, identity: Some(identity.into()) });
        request
    }
    // The node in the request is the caller's own claim, and grants nothing.
    let claim = Some(message!(Node { id: "us-1".into(), cluster: "us".into() }));
    let request = message!(ClientStatusRequest { node: claim });
    let once = || tokio_stream::once(request.clone());
    let fetched = client.fetch_client_status(from("de", request.clone())).await.unwrap().into_inner();
    assert_eq!(ids(&fetched), ["de-1", "de-2"]);
    let mut streamed = client.stream_client_status(from("de", once())).await.unwrap().into_inner();
    assert_eq!(streamed.message().await.unwrap(), Some(fetched));
    let refused = client.fetch_client_status(from("prober", request.clone())).await.unwrap_err();
    assert_eq!(refused.code(), Code::PermissionDenied);
    assert_eq!(client.stream_client_status(from("prober", once())).await.unwrap_err().code(), Code::PermissionDenied);
}

#[tokio::test]
async fn large_status_and_too_many_streams_are_refused() {
    let limits = Limits { response_bytes_max: 1_000, ..Limits::default() };
    let server = server_with(limits, &[(Cds, "a", &"x".repeat(600))]).await;
    let _streams = subscribers(&server, &[("one", ""), ("two", "")]).await;
    assert_eq!(fetch(&server, ClientStatusRequest::default()).await.unwrap_err().code(), Code::ResourceExhausted);
    let brief = message!(ClientStatusRequest { exclude_resource_contents: true });
    assert_eq!(ids(&fetch(&server, brief).await.unwrap()), ["one", "two"]);

    let (mut client, mut open) = (connect(&server).await, Vec::new());
    for _ in 0..64 {
        open.push(client.stream_client_status(tokio_stream::pending()).await.unwrap());
    }
    assert_eq!(client.stream_client_status(tokio_stream::pending()).await.unwrap_err().code(), Code::ResourceExhausted);
}
