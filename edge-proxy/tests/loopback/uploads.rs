//! Uploads to an HTTP/1 backend that stall, or get their response early.

use crate::resources::{self as xds, RouteTimeouts};
use crate::support::*;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::OwnedWriteHalf;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};

/// Far more than the sockets on the way can hold.
const LENGTH: usize = 48 << 20;
const WAIT_MAX: Duration = Duration::from_secs(60);
/// No timeout of the route ends a wait before the test does.
const NO_HURRY: RouteTimeouts = RouteTimeouts { timeout_ms: 600_000, per_try_ms: 0, retries: 0 };

/// Its period is prime, so that a lost or repeated part shows.
fn body() -> Vec<u8> {
    let period: Vec<u8> = (0..251).collect();
    let mut body = period.repeat(LENGTH / period.len() + 1);
    body.truncate(LENGTH);
    body
}

async fn read_head(stream: &mut (impl AsyncRead + Unpin)) -> String {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap());
    }
    String::from_utf8(head).unwrap()
}

async fn read_body(stream: &mut (impl AsyncRead + Unpin)) -> Vec<u8> {
    let mut body = vec![0; LENGTH];
    stream.read_exact(&mut body).await.unwrap();
    body
}

/// Returns the connection, which would otherwise be half closed.
async fn upload(mut stream: OwnedWriteHalf) -> std::io::Result<OwnedWriteHalf> {
    let head = format!(
        "POST /x HTTP/1.1\r\nHost: payroll.example\r\nX-Residency-Class: eu\r\nContent-Length: {LENGTH}\r\n\r\n"
    );
    stream.write_all(head.as_bytes()).await?;
    stream.write_all(&body()).await?;
    Ok(stream)
}

/// Accepts the request, and leaves its body unread until no more of it arrives.
async fn accept_and_stall(backend: &TcpListener) -> TcpStream {
    let (mut stream, _) = backend.accept().await.unwrap();
    read_head(&mut stream).await;
    // If the sockets are not yet full after this, the test only checks less.
    sleep(Duration::from_millis(500)).await;
    stream
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_bodies_pass_in_both_directions_at_once() {
    let backend = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let server = Server::with_timeouts(&[aws(10_000, backend.local_addr().unwrap())], NO_HURRY).await;
    let (_state, edge) = fresh_edge(&server).await;
    let (mut reads, writes) = TcpStream::connect(public(&edge)).await.unwrap().into_split();
    let _upload = tokio::spawn(upload(writes));

    let respond_first = async {
        let mut stream = accept_and_stall(&backend).await;
        let head = format!("HTTP/1.1 200 OK\r\nContent-Length: {LENGTH}\r\n\r\n");
        stream.write_all(head.as_bytes()).await.unwrap();
        let response = body();
        let (most, last) = response.split_at(LENGTH - 1);
        stream.write_all(most).await.unwrap();
        let received = read_body(&mut stream).await;
        stream.write_all(last).await.unwrap();
        received
    };
    let download = async {
        read_head(&mut reads).await;
        read_body(&mut reads).await
    };
    let both = timeout(WAIT_MAX, async { tokio::join!(respond_first, download) });
    let (uploaded, downloaded) = both.await.expect("the exchange ends");
    assert!(uploaded == body(), "the upload has changed");
    assert!(downloaded == body(), "the response has changed");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refusal_arrives_while_the_backend_reads_nothing() {
    let backend = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let server = Server::with_timeouts(&[aws(10_000, backend.local_addr().unwrap())], NO_HURRY).await;
    let (_state, edge) = fresh_edge(&server).await;
    let (mut reads, writes) = TcpStream::connect(public(&edge)).await.unwrap().into_split();
    let _upload = tokio::spawn(upload(writes));

    let mut stream = accept_and_stall(&backend).await;
    stream.write_all(b"HTTP/1.1 413 Too Large\r\nContent-Length: 0\r\n\r\n").await.unwrap();
    let head = timeout(WAIT_MAX, read_head(&mut reads)).await.expect("a response");
    assert!(head.starts_with("HTTP/1.1 413"), "{head}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn upload_that_its_client_stalls_is_neither_success_nor_failure() {
    let backend = Backend::healthy().await;
    let server = Server::with_timeouts(&[aws(10_000, backend.address)], NO_HURRY).await;
    let (_state, edge) = fresh_edge(&server).await;
    server.set("public", &xds::with_idle_timeout(xds::routes("public", &[EU], &[], NO_HURRY), 1_000));
    server.publish_and_wait().await;

    let mut client = TcpStream::connect(public(&edge)).await.unwrap();
    let head = "POST /x HTTP/1.1\r\nhost: payroll.example\r\nx-residency-class: eu\r\ncontent-length: 9\r\n\r\n";
    client.write_all(head.as_bytes()).await.unwrap();
    let response = timeout(WAIT_MAX, read_head(&mut client)).await.unwrap();
    assert!(response.starts_with("HTTP/1.1 408"), "{response}");

    // A report that has this later failure would also have the upload.
    backend.set_behavior(BackendBehavior::Status(500));
    assert_gets(&edge, 1, 500).await;
    until("only the failure is reported", || async { server.loads.requests() == (1, 1) }).await;
}
