//! TCP routes of databases: sessions are cut before the ACK, and no writer route comes from disk or from an older epoch.

use crate::control::refusal;
use crate::resources as xds;
use crate::support::*;
use edge_proxy::Edge;
use std::io::{ErrorKind, Read};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::time::timeout;

const WRITER: &str = "database/payroll/writer";
const READER: &str = "database/payroll/reader";

async fn member() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}

fn route(server: &Server, name: &str, epoch: Option<u64>, members: &[(SocketAddr, &str)]) {
    let cluster = epoch.map_or_else(|| name.to_owned(), |epoch| format!("{name}/{epoch}"));
    server.set(&cluster, &xds::tcp_cluster(&cluster, members));
    server.set(name, &xds::tcp_listener(name, &cluster, epoch));
}

/// Starts an edge that routes both writers (epoch 2) and readers to `to`.
async fn start(to: SocketAddr) -> (Server, Edge, tempfile::TempDir) {
    let (server, state) = (Server::start().await, tempfile::tempdir().unwrap());
    server.payroll(&[aws(10_000, to)]);
    route(&server, WRITER, Some(2), &[(to, "DE")]);
    route(&server, READER, None, &[(to, "DE")]);
    server.publish();
    let edge = edge(&server, state.path()).await;
    server.publish_and_wait().await;
    (server, edge, state)
}

/// Opens a session and sends a byte each way. Returns the client's end and the member's end.
async fn session(edge: &Edge, route: &str, listener: &TcpListener) -> (TcpStream, TcpStream) {
    let mut client = TcpStream::connect(edge.listeners()[route]).await.unwrap();
    let mut member = timeout(SOON, listener.accept()).await.expect("the route leads to this member").unwrap().0;
    assert_relays(&mut client, &mut member).await;
    assert_relays(&mut member, &mut client).await;
    (client, member)
}

async fn assert_relays(from: &mut TcpStream, to: &mut TcpStream) {
    from.write_u8(7).await.unwrap();
    assert_eq!(timeout(SOON, to.read_u8()).await.unwrap().unwrap(), 7);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writers_are_reset_by_the_time_of_the_ack_and_readers_stay() {
    let (listener, a) = member().await;
    let (server, edge, _state) = start(a).await;
    let mut reader = session(&edge, READER, &listener).await;
    // Even if the same member is primary again, because a session belongs to one epoch.
    for (epoch, primary) in [(3, vec![(a, "DE")]), (4, Vec::new())] {
        let (client, member) = session(&edge, WRITER, &listener).await;
        route(&server, WRITER, Some(epoch), &primary);
        server.publish_and_wait().await;
        for end in [client, member] {
            let without_waiting = end.into_std().unwrap().read(&mut [0]);
            assert_eq!(without_waiting.map_err(|e| e.kind()), Err(ErrorKind::ConnectionReset));
        }
    }
    assert_relays(&mut reader.0, &mut reader.1).await;
    let mut late = TcpStream::connect(edge.listeners()[WRITER]).await.unwrap();
    assert!(timeout(SOON, late.read_u8()).await.expect("a route without members closes new connections").is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn saved_state_restores_reader_routes_but_not_writer_routes() {
    let (listener, a) = member().await;
    let (server, first, state) = start(a).await;
    assert!(first.shutdown(SOON).await);
    let silent = Server::start().await;
    let alone = Edge::start(&args(silent.address, state.path())).await.unwrap();
    assert_eq!(alone.listeners().into_keys().collect::<Vec<_>>(), [READER, "public"]);
    session(&alone, READER, &listener).await;
    alone.shutdown(Duration::ZERO).await;
    let again = edge(&server, state.path()).await;
    until("a server gives the writer route", || async { again.listeners().contains_key(WRITER) }).await;
    session(&again, WRITER, &listener).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_older_epoch_and_a_member_abroad_are_refused() {
    let ((listener, a), (_other, b)) = (member().await, member().await);
    let cases = [(WRITER, Some(1), "DE", "epoch 1 is older than 2"), (READER, None, "US", "is in US")];
    for (name, epoch, country, fragment) in cases {
        let (server, edge, _state) = start(a).await;
        route(&server, name, epoch, &[(b, country)]);
        server.publish();
        until(fragment, || async { refusal(&server).is_some_and(|why| why.contains(fragment)) }).await;
        session(&edge, name, &listener).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reader_skips_a_dead_standby() {
    let (listener, a) = member().await;
    let (server, edge, _state) = start(a).await;
    let mut before = session(&edge, READER, &listener).await;
    let dead = TcpSocket::new_v4().unwrap();
    dead.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    route(&server, READER, None, &[(dead.local_addr().unwrap(), "DE"), (a, "DE")]);
    server.publish_and_wait().await;
    for _ in 0..2 {
        session(&edge, READER, &listener).await;
    }
    assert_relays(&mut before.0, &mut before.1).await;
}
