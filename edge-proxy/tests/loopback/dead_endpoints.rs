//! Open requests to an endpoint that the servers have found down.

use crate::resources as xds;
use crate::support::*;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::timeout;

const EVENTS: &str = "GET /stream/events HTTP/1.1";
const TICKS: &str = "GET /stream/ticks HTTP/1.1";
const SOCKET: &str = "GET /stream/socket HTTP/1.1\r\nconnection: upgrade\r\nupgrade: websocket";
const WRITE: &str = "POST /stream/write HTTP/1.1\r\ncontent-length: 0";
const PUSH: &str = "POST /stream/push HTTP/1.1\r\ncontent-length: 0";

/// Opens the stream that a request asks for. Only `ticks` sends more, and a write is never answered.
async fn respond(mut socket: TcpStream, received: Arc<AtomicUsize>) {
    let mut lines = BufReader::new(&mut socket).lines();
    let request = lines.next_line().await.unwrap().unwrap();
    while !lines.next_line().await.unwrap().unwrap().is_empty() {}
    let head = if request.contains("socket") {
        "HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n"
    } else if request.contains("write") {
        ""
    } else if request.contains("push") {
        "HTTP/1.1 200 OK\r\ncontent-type: text/plain\r\n\r\n"
    } else {
        "HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\n\r\n"
    };
    socket.write_all(head.as_bytes()).await.unwrap();
    received.fetch_add(1, Ordering::SeqCst);
    while request.contains("ticks") && socket.write_all(b":\n").await.is_ok() {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    std::future::pending().await
}

struct StreamBackend {
    address: SocketAddr,
    received: Arc<AtomicUsize>,
    _task: JoinSet<()>,
}

impl StreamBackend {
    async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let received = Arc::<AtomicUsize>::default();
        let counter = Arc::clone(&received);
        let mut task = JoinSet::new();
        task.spawn(async move {
            let mut connections = JoinSet::new();
            loop {
                connections.spawn(respond(listener.accept().await.unwrap().0, Arc::clone(&counter)));
            }
        });
        Self { address, received, _task: task }
    }

    /// Sends a request through the edge, and waits until it has arrived here.
    async fn open(&self, edge: &edge_proxy::Edge, start: &str) -> TcpStream {
        let before = self.received.load(Ordering::SeqCst);
        let mut client = TcpStream::connect(public(edge)).await.unwrap();
        let request = format!("{start}\r\nhost: payroll.example\r\n{}: {}\r\n\r\n", CLAIM.0, CLAIM.1);
        client.write_all(request.as_bytes()).await.unwrap();
        until("the request arrives", || async { self.received.load(Ordering::SeqCst) > before }).await;
        client
    }
}

async fn is_closed_within(client: &mut TcpStream, limit: Duration) -> bool {
    timeout(limit, client.read_to_end(&mut Vec::new())).await.is_ok()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_silent_streams_to_a_dead_endpoint_are_closed() {
    let (drained, dead) = (StreamBackend::start().await, StreamBackend::start().await);
    let server = Server::with_payroll(&[aws(10_000, drained.address)]).await;
    let (_state, edge) = fresh_edge(&server).await;
    let mut kept = vec![drained.open(&edge, EVENTS).await, drained.open(&edge, SOCKET).await];
    server.set(EU, &xds::assignment(EU, &[aws(10_000, dead.address)], 0));
    server.publish_and_wait().await;
    kept.extend([dead.open(&edge, TICKS).await, dead.open(&edge, WRITE).await, dead.open(&edge, PUSH).await]);
    let mut events = dead.open(&edge, EVENTS).await;
    let mut socket = dead.open(&edge, SOCKET).await;

    let standby = Backend::healthy().await;
    let left =
        xds::TestLocality { priority: 1, ..xds::at("aws/eu-central-1", "DE", 0, &[drained.address, dead.address]) };
    let verdict = Instant::now();
    server.set(EU, &xds::with_down(xds::assignment(EU, &[azure(10_000, standby.address), left], 0), &[dead.address]));
    server.publish_and_wait().await;
    // A client's own pings say nothing about the backend.
    let pings = async {
        while socket.write_all(b"ping").await.is_ok() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    timeout(3 * SOON, pings).await.expect("the WebSocket is closed");
    assert!(verdict.elapsed() >= Duration::from_secs(4), "a short pause must leave it open");
    assert!(is_closed_within(&mut events, 3 * SOON).await);
    for (at, client) in kept.iter_mut().enumerate() {
        assert!(!is_closed_within(client, Duration::from_millis(400)).await, "stream {at} was closed");
    }
}
