//! The sweep on loopback, with real backends and a real stream.

use super::{SweepServers, SweepService};
use crate::feed::Server;
use crate::metrics::Metrics;
use crate::targets;
use crate::tests::listener;
use axum::routing::get;
use http::StatusCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tidegate_detector::probe::{ProbeList, SweepResults, Trust, Tuning};
use tidegate_domain::{Name, ProbeFailure, TargetState};
use tidegate_proto::v1;
use tidegate_proto::v1::prober_sweep_server::{ProberSweep, ProberSweepServer};
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::{ReceiverStream, TcpListenerStream};
use tonic::{Request, Response, Status, Streaming};

const ENDPOINTS: usize = 10;

/// A list that sweeps these ports as the endpoints 1, 2 and so on. The sweep reaches each only once in ten minutes.
fn swept_list(revision: u8, ports: &[u16]) -> v1::TargetList {
    let kind = Some(v1::check::Kind::Http(v1::HttpCheck { path: "/up".to_owned(), ..Default::default() }));
    let check = v1::Check { kind, interval_ms: 600_000, timeout_ms: 30_000, ..Default::default() };
    let mut group = v1::SweptGroup { check: Some(check), ..Default::default() };
    for (index, port) in (1..).zip(ports) {
        group.endpoints.push(index);
        group.names.push(format!("e{index}"));
        group.hosts.push("127.0.0.1".to_owned());
        group.ports.push(u32::from(*port));
    }
    let sweep = Some(v1::Sweep { budget: 200, groups: vec![group], servers: Vec::new() });
    v1::TargetList { format: 2, revision: vec![revision; 32], sweep, ..Default::default() }
}

/// The server's side of one stream.
struct ServerStream {
    updates: Streaming<v1::SweepUpdate>,
    suspects: mpsc::Sender<Result<v1::Suspects, Status>>,
    results: SweepResults,
}

impl ServerStream {
    async fn apply_next(&mut self) -> v1::SweepUpdate {
        let update = self.updates.message().await.unwrap().expect("the stream is open");
        self.results.apply(&update, ENDPOINTS).unwrap();
        update
    }

    async fn until(&mut self, expected: &[(u32, TargetState, Option<ProbeFailure>)]) {
        while self.results.iter().collect::<Vec<_>>() != expected {
            self.apply_next().await;
        }
    }
}

/// Hands each stream to the test.
struct FakeServer(mpsc::Sender<ServerStream>);

#[tonic::async_trait]
impl ProberSweep for FakeServer {
    type ExchangeStream = ReceiverStream<Result<v1::Suspects, Status>>;

    async fn exchange(
        &self,
        request: Request<Streaming<v1::SweepUpdate>>,
    ) -> Result<Response<Self::ExchangeStream>, Status> {
        let (suspects, outbound) = mpsc::channel(1);
        let stream = ServerStream { updates: request.into_inner(), suspects, results: SweepResults::default() };
        self.0.send(stream).await.map_err(|_| Status::unavailable("the test is over"))?;
        Ok(Response::new(ReceiverStream::new(outbound)))
    }
}

async fn fake_server() -> (Server, mpsc::Receiver<ServerStream>) {
    let (listener, address) = listener().await;
    let (streams_tx, streams) = mpsc::channel(1);
    let router = tonic::transport::Server::builder().add_service(ProberSweepServer::new(FakeServer(streams_tx)));
    tokio::spawn(router.serve_with_incoming(TcpListenerStream::new(listener)));
    (Server::new(&format!("http://{address}"), None, false).unwrap(), streams)
}

/// Answers with 200 while `is_up` holds, and otherwise with 503.
async fn backend(is_up: Arc<AtomicBool>) -> u16 {
    let (listener, address) = listener().await;
    let status = move || {
        let status = if is_up.load(Ordering::Relaxed) { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
        std::future::ready(status)
    };
    let routes = axum::Router::new().route("/up", get(status));
    tokio::spawn(async { axum::serve(listener, routes).await });
    address.port()
}

#[tokio::test]
async fn results_reach_every_server_and_suspects_are_probed() {
    let is_up = Arc::new(AtomicBool::new(true));
    let ports = [backend(Arc::clone(&is_up)).await, backend(Arc::new(AtomicBool::new(false))).await];
    let (first_server, mut first_streams) = fake_server().await;
    let (second_server, mut second_streams) = fake_server().await;
    // The second server is in another cell, so only the list names it.
    let mut wire = swept_list(7, &ports);
    wire.sweep.as_mut().unwrap().servers = vec![second_server.uri().to_string()];
    let (lists_out, lists) = watch::channel(Some(Arc::new(ProbeList::try_from(&wire).unwrap())));
    let service = SweepService {
        vantage: Name::new("v1").unwrap(),
        incarnation: 5,
        servers: SweepServers { from_flags: vec![first_server], identity: None, insecure_plaintext: false },
        lists,
        trust: watch::channel(Trust::Trusted).1,
        tuning: Tuning::default(),
        metrics: Arc::new(Metrics::new().unwrap()),
        descriptor_limit: 256,
    };
    let running = tokio::spawn(service.run());
    let failing = |endpoint: u32| (endpoint, TargetState::Failing, Some(ProbeFailure::Status(503)));

    let scenario = async {
        let mut first = first_streams.recv().await.unwrap();
        let mut second = second_streams.recv().await.unwrap();
        first.until(&[(1, TargetState::Ok, None), failing(2)]).await;

        is_up.store(false, Ordering::Relaxed);
        first.suspects.send(Ok(v1::Suspects { revision: vec![7; 32], endpoints: vec![1] })).await.unwrap();
        second.until(&[failing(1), failing(2)]).await;

        drop(first);
        let mut reopened = first_streams.recv().await.unwrap();
        let update = reopened.apply_next().await;
        assert_eq!((update.complete, update.vantage.as_str(), update.incarnation), (true, "v1", 5));
        assert_eq!(reopened.results, second.results);

        let heartbeat = reopened.apply_next().await;
        assert!(!heartbeat.complete && heartbeat.results.is_empty());

        // The next revision has no cells. That ends the second stream, and the first goes on.
        lists_out.send_replace(Some(Arc::new(ProbeList::try_from(&swept_list(8, &ports)).unwrap())));
        while let Ok(Some(_)) = second.updates.message().await {}
        while reopened.apply_next().await.revision != [8; 32] {}
    };
    tokio::time::timeout(Duration::from_secs(60), scenario).await.expect("every step completes");
    running.abort();
}

#[test]
fn cache_combines_a_sweep_with_the_latest_list_of_its_revision() {
    let folder = tempfile::tempdir().unwrap();
    let whole = swept_list(7, &[80, 81]);
    targets::accept(None, whole.clone(), Some(folder.path())).unwrap();
    let current = targets::load_cache(folder.path()).unwrap().unwrap();
    assert_eq!(current, ProbeList::try_from(&whole).unwrap());

    let resent = v1::TargetList { peers: vec!["127.0.0.1:7".to_owned()], ..whole.clone() };
    let latest = targets::accept(Some(&current), resent, Some(folder.path())).unwrap();
    assert_eq!(latest.peers.len(), 1);
    assert_eq!(targets::load_cache(folder.path()).unwrap(), Some(latest));

    // After a rollback, the list that was resent earlier is out of date.
    let other = targets::accept(Some(&current), swept_list(8, &[80]), Some(folder.path())).unwrap();
    targets::accept(Some(&other), whole, Some(folder.path())).unwrap();
    assert_eq!(targets::load_cache(folder.path()).unwrap(), Some(current));
}
