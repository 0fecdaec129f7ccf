//! Responses that begin with a 200 and never finish.

use crate::resources as xds;
use crate::support::*;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

const TIMES: xds::RouteTimeouts = xds::RouteTimeouts { timeout_ms: 2_000, per_try_ms: 0, retries: 0 };

/// What a backend does after the start of its response.
#[derive(Debug, Clone, Copy)]
enum Sequel {
    Close,
    Silence,
    /// Keeps sending, but too slowly to finish in time.
    Trickle,
}

struct UnfinishedBackend {
    address: SocketAddr,
    _task: JoinSet<()>,
}

impl UnfinishedBackend {
    async fn start(content_type: &'static str, sequel: Sequel) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let mut task = JoinSet::new();
        task.spawn(async move {
            let mut connections = JoinSet::new();
            loop {
                connections.spawn(respond(listener.accept().await.unwrap().0, content_type, sequel));
            }
        });
        Self { address, _task: task }
    }
}

async fn respond(mut socket: TcpStream, content_type: &str, sequel: Sequel) {
    let mut lines = BufReader::new(&mut socket).lines();
    while !lines.next_line().await.unwrap().unwrap().is_empty() {}
    let start = format!("HTTP/1.1 200 OK\r\ncontent-type: {content_type}\r\ncontent-length: 9999\r\n\r\nthe start");
    socket.write_all(start.as_bytes()).await.unwrap();
    match sequel {
        Sequel::Close => {}
        Sequel::Silence => std::future::pending().await,
        Sequel::Trickle => {
            let mut ticks = tokio::time::interval(Duration::from_millis(20));
            while socket.write_all(b".").await.is_ok() {
                ticks.tick().await;
            }
        }
    }
}

/// Sends a request, and waits until its response has begun.
async fn begin_response(edge: &edge_proxy::Edge) -> TcpStream {
    let mut client = TcpStream::connect(public(edge)).await.unwrap();
    let request = format!("GET /x HTTP/1.1\r\nhost: payroll.example\r\n{}: {}\r\n\r\n", CLAIM.0, CLAIM.1);
    client.write_all(request.as_bytes()).await.unwrap();
    tokio::time::timeout(SOON, client.peek(&mut [0])).await.expect("a response begins").unwrap();
    client
}

/// Sends `count` requests, each once the previous response has begun. Returns when the edge has cut them all.
async fn get_unfinished(edge: &edge_proxy::Edge, count: usize) {
    let mut clients = Vec::new();
    for _ in 0..count {
        clients.push(begin_response(edge).await);
    }
    for mut client in clients {
        let mut response = String::new();
        tokio::time::timeout(SOON, client.read_to_string(&mut response)).await.expect("the response ends").unwrap();
        assert!(response.trim_end_matches('.').ends_with("the start"), "{response}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn timeout_of_a_response_under_way_is_no_failure_of_the_backend() {
    for (content_type, sequel) in [("text/html", Sequel::Trickle), ("Text/Event-Stream", Sequel::Silence)] {
        let backend = UnfinishedBackend::start(content_type, sequel).await;
        let server = Server::with_timeouts(&[aws(10_000, backend.address)], TIMES).await;
        let (_state, edge) = fresh_edge(&server).await;
        get_unfinished(&edge, 4).await;
        assert_eq!(metric(&edge, &["ejections_total"]).await, 0, "{content_type}");
        until("no request is reported as failed", || async { server.loads.requests() == (4, 0) }).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backend_that_finishes_no_response_is_left_and_reported() {
    for sequel in [Sequel::Close, Sequel::Silence] {
        let broken = UnfinishedBackend::start("text/html", sequel).await;
        let spare = Backend::healthy().await;
        let ring = xds::TestLocality { priority: 1, ..azure(10_000, spare.address) };
        let server = Server::with_timeouts(&[aws(10_000, broken.address), ring], TIMES).await;
        let (_state, edge) = fresh_edge(&server).await;
        // Three failures eject it, but one during a stall of this process does not count.
        let mut failed = 0;
        while metric(&edge, &["ejections_total"]).await == 0 {
            assert!(failed < 10, "{sequel:?}: the backend keeps its traffic");
            get_unfinished(&edge, 1).await;
            failed += 1;
        }
        assert_gets(&edge, 1, 200).await;
        assert_eq!(spare.count(), 1, "{sequel:?}");
        until("failed requests are reported", || async { server.loads.requests() == (failed + 1, failed) }).await;
        until("failed tries are reported", || async { server.loads.of("aws/eu-central-1").errors == failed }).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hang_counts_although_the_client_gives_up_first() {
    const CLIENT_TIMEOUT: Duration = Duration::from_secs(4);
    let broken = UnfinishedBackend::start("text/html", Sequel::Silence).await;
    let times = xds::RouteTimeouts { timeout_ms: 600_000, ..TIMES };
    let server = Server::with_timeouts(&[aws(10_000, broken.address)], times).await;
    let (_state, edge) = fresh_edge(&server).await;
    let mut client = begin_response(&edge).await;
    assert!(tokio::time::timeout(CLIENT_TIMEOUT, client.read_to_end(&mut Vec::new())).await.is_err());
    drop(client);
    until("the request is reported as failed", || async { server.loads.requests() == (1, 1) }).await;
    until("the try is reported as failed", || async { server.loads.of("aws/eu-central-1").errors == 1 }).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn response_outlasts_the_wait_for_its_headers() {
    let backend = UnfinishedBackend::start("application/zip", Sequel::Trickle).await;
    let server = Server::with_default_routes(&[aws(10_000, backend.address)], 2_000).await;
    let (_state, edge) = fresh_edge(&server).await;
    let mut client = begin_response(&edge).await;
    let ended = tokio::time::timeout(Duration::from_secs(3), client.read_to_end(&mut Vec::new())).await;
    assert!(ended.is_err(), "the download was cut");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cut_event_streams_are_no_failure_by_default_but_cut_pages_are() {
    for (content_type, failed) in [("text/event-stream", 0), ("text/html", 2)] {
        let backend = UnfinishedBackend::start(content_type, Sequel::Close).await;
        let server = Server::with_default_routes(&[aws(10_000, backend.address)], 60_000).await;
        let (_state, edge) = fresh_edge(&server).await;
        get_unfinished(&edge, 2).await;
        until("the requests are reported", || async { server.loads.requests() == (2, failed) }).await;
        until("the tries are reported", || async { server.loads.of("aws/eu-central-1").errors == failed }).await;
    }
}
