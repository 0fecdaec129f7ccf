//! Black-box tests of clients that vanish or reconnect all at once, on both protocols.

use envoy_types::pb::envoy::service::discovery::v3::aggregated_discovery_service_client::AggregatedDiscoveryServiceClient;
use envoy_types::pb::envoy::service::discovery::v3::{DeltaDiscoveryRequest, DiscoveryRequest};
use tidegate_xds::TypeUrl::Cds;
use tidegate_xds::message;
use tidegate_xds::server::Limits;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio_stream::{StreamExt, once, pending};
use tonic::transport::Channel;

use crate::sotw_support::listing;
use crate::support::*;

type Client = AggregatedDiscoveryServiceClient<Channel>;

/// Subscribes to all clusters, by delta if `n` is even, and keeps the stream open. Reports the first response's size.
async fn subscribe_and_hold(mut client: Client, n: usize, received: oneshot::Sender<usize>) {
    let node = node(&format!("n{n}"));
    if n.is_multiple_of(2) {
        let requests = once(message!(DeltaDiscoveryRequest { node, ..request(Cds) })).chain(pending());
        let mut responses = client.delta_aggregated_resources(requests).await.unwrap().into_inner();
        received.send(responses.message().await.unwrap().unwrap().resources.len()).unwrap();
        std::future::pending::<()>().await;
    } else {
        let requests = once(message!(DiscoveryRequest { node, ..listing(Cds, &[]) })).chain(pending());
        let mut responses = client.stream_aggregated_resources(requests).await.unwrap().into_inner();
        received.send(responses.message().await.unwrap().unwrap().resources.len()).unwrap();
        std::future::pending::<()>().await;
    }
}

/// Opens one stream for each id at once, through a relay, and waits until each has the one cluster. The relay stops
/// forwarding when the returned sender is dropped, and closes its connections when the tasks are dropped.
async fn connect_through_relay(server: &Server, ids: std::ops::Range<usize>) -> (JoinSet<()>, oneshot::Sender<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (relay, upstream) = (listener.local_addr().unwrap(), server.address);
    let (mut tasks, (forwarding, stopped)) = (JoinSet::new(), oneshot::channel());
    tasks.spawn(async move {
        let (mut near, mut far) = (listener.accept().await.unwrap().0, TcpStream::connect(upstream).await.unwrap());
        tokio::select! {
            _ = tokio::io::copy_bidirectional(&mut near, &mut far) => {}
            _ = stopped => std::future::pending().await,
        }
    });
    let client = Client::connect(format!("http://{relay}")).await.unwrap();
    let mut answers = Vec::new();
    for n in ids {
        let (received, answer) = oneshot::channel();
        tasks.spawn(subscribe_and_hold(client.clone(), n, received));
        answers.push(answer);
    }
    for answer in answers {
        assert_eq!(tokio::time::timeout(SOON, answer).await.unwrap(), Ok(1));
    }
    (tasks, forwarding)
}

#[tokio::test]
async fn row_36_a_thousand_streams_reconnect_and_leave_nothing_behind() {
    // There is no spare slot, so one that leaks fails the second round.
    let server = server_with(Limits { streams_max: 1_000, ..Limits::default() }, &[(Cds, "a", "ca")]).await;
    for _ in 0..2 {
        let connections = connect_through_relay(&server, 0..1_000).await;
        assert_eq!((server.engine.connected(), server.engine.nodes().len()), (1_000, 1_000));
        drop(connections);
        until("all streams are closed", || server.engine.connected() == 0).await;
    }
}

#[tokio::test]
async fn row_47_connection_that_stops_answering_pings_is_closed() {
    let server = server_with(Limits { keepalive_ms: 2_000, ..Limits::default() }, &[(Cds, "a", "ca")]).await;
    let _healthy = connect_through_relay(&server, 0..2).await;
    let (_open_sockets, forwarding) = connect_through_relay(&server, 2..4).await;
    drop(forwarding);
    until("the silent connection is closed", || server.engine.connected() == 2).await;
    let connected: Vec<bool> = server.engine.nodes().iter().map(|node| node.connected).collect();
    assert_eq!(connected, [true, true, false, false]);
}
