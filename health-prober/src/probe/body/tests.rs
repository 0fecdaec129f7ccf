//! Tests of responses that end, break off, hang or pause.

use super::{READ_MAX, check};
use crate::probe::ProbeRequest;
use crate::probe::tests::ended;
use crate::tests::listener;
use std::time::Duration;
use tidegate_detector::probe::ProbeResult;
use tidegate_domain::{CheckKind, CheckOptions, Millis, UserPath};
use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, sleep};

const LIMIT: Duration = Duration::from_secs(1);
const HALF_A_PAGE: &str = "HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\nhello";
const CHUNKED: &str = "HTTP/1.1 200 OK\r\nTransfer-Encoding: Chunked\r\n\r\n";

/// The results when the backend sends `response` and then closes, and when it then hangs.
async fn closed_and_hung(response: &str) -> [ProbeResult; 2] {
    let closed = check(&mut response.as_bytes(), &mut Vec::new(), LIMIT).await;
    let (mut backend, mut stream) = duplex(2 * READ_MAX);
    backend.write_all(response.as_bytes()).await.unwrap();
    let hung = check(&mut stream, &mut Vec::new(), LIMIT).await;
    [closed, hung]
}

#[tokio::test(start_paused = true)]
async fn response_that_stops_before_its_end_fails() {
    let chunked = format!("{CHUNKED}5;note=x\r\nhello\r\nA\r\n0\r\n\r\nworld\r\n0\r\n");
    let sized = format!("{HALF_A_PAGE}world");
    for whole in [chunked, sized] {
        for length in "HTTP/1.1 200 OK\r\n".len()..whole.len() {
            let part = &whole[..length];
            assert_eq!(closed_and_hung(part).await, [ProbeResult::Protocol, ProbeResult::Timeout], "{part:?}");
        }
        assert_eq!(closed_and_hung(&whole).await, [ProbeResult::Ok; 2], "{whole:?}");
    }
    let endless_chunk = format!("{CHUNKED}ffffffffffffffff\r\nhello");
    assert_eq!(closed_and_hung(&endless_chunk).await, [ProbeResult::Protocol, ProbeResult::Timeout]);
}

#[tokio::test(start_paused = true)]
async fn response_without_a_length_ends_with_its_connection() {
    let results = closed_and_hung("HTTP/1.0 200 OK\r\n\r\nhello").await;
    assert_eq!(results, [ProbeResult::Ok, ProbeResult::Timeout]);
}

#[tokio::test(start_paused = true)]
async fn response_without_an_end_to_wait_for_passes() {
    let large = format!("HTTP/1.1 200 OK\r\ncontent-length: 1000000\r\n\r\n{}", "x".repeat(READ_MAX));
    let responses = [
        "HTTP/1.1 204 No Content\r\n\r\n",
        "HTTP/1.1 200 OK\r\ncontent-type: text/event-stream; charset=utf-8\r\ntransfer-encoding: chunked\r\n\r\n",
        "HTTP/1.1 200 OK\r\nnot a header\r\n\r\n",
        "HTTP/1.1 200 OK\r\ncontent-length: many\r\n\r\n",
        &large,
    ];
    for response in responses {
        assert_eq!(closed_and_hung(response).await, [ProbeResult::Ok; 2], "{response:.80}");
    }
}

#[tokio::test(start_paused = true)]
async fn body_that_keeps_arriving_passes_within_twice_the_timeout() {
    let (mut backend, mut stream) = duplex(READ_MAX);
    tokio::spawn(async move {
        while backend.write_all(b"1\r\nx\r\n").await.is_ok() {
            sleep(LIMIT * 9 / 10).await;
        }
    });
    let start = Instant::now();
    assert_eq!(check(&mut stream, &mut CHUNKED.as_bytes().to_vec(), LIMIT).await, ProbeResult::Ok);
    assert!(start.elapsed() <= 2 * LIMIT);
}

fn user_path() -> ProbeRequest {
    let time = Millis(60_000);
    let user =
        UserPath { path: "/page".to_owned(), tls: false, host: None, header: None, interval: time, timeout: time };
    ProbeRequest::of_user_path(&user, "127.0.0.1", 80).unwrap()
}

async fn accept_request(listener: TcpListener) -> TcpStream {
    let (mut stream, _) = listener.accept().await.unwrap();
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") && stream.read_buf(&mut head).await.unwrap() > 0 {}
    stream
}

/// Probes a backend that sends `response` and closes.
async fn probed(request: ProbeRequest, response: &str) -> ProbeResult {
    let (listener, at) = listener().await;
    let backend = async move {
        let mut stream = accept_request(listener).await;
        stream.write_all(response.as_bytes()).await.unwrap();
    };
    tokio::join!(ended(request, at, Duration::from_secs(30)), backend).0
}

#[tokio::test]
async fn only_the_user_path_reads_the_body() {
    let health = CheckKind::Http { path: "/page".to_owned(), tls: false, host: None };
    let health = ProbeRequest::new(&health, &CheckOptions::default(), "127.0.0.1", 80).unwrap();
    let user = user_path();

    assert_eq!(probed(health, HALF_A_PAGE).await, ProbeResult::Ok);
    assert_eq!(probed(user.clone(), HALF_A_PAGE).await, ProbeResult::Protocol);
    assert_eq!(probed(user.clone().without_body(), HALF_A_PAGE).await, ProbeResult::Ok);
    let after_early_hints = format!("HTTP/1.1 103 Early Hints\r\n\r\n{HALF_A_PAGE}");
    assert_eq!(probed(user.clone(), &after_early_hints).await, ProbeResult::Protocol);
    assert_eq!(probed(user.clone(), &format!("{after_early_hints}world")).await, ProbeResult::Ok);
    let refusal = HALF_A_PAGE.replace("200 OK", "503 Busy");
    assert_eq!(probed(user, &refusal).await, ProbeResult::Status(503));
}

/// Probes a page that pauses for three seconds in its body.
async fn probed_with_pause(limit: Duration) -> ProbeResult {
    let (listener, at) = listener().await;
    let backend = async move {
        let mut stream = accept_request(listener).await;
        stream.write_all(HALF_A_PAGE.as_bytes()).await.unwrap();
        sleep(Duration::from_secs(3)).await;
        stream.write_all(b"world").await.unwrap();
    };
    tokio::join!(ended(user_path(), at, limit), backend).0
}

#[tokio::test]
async fn body_may_pause_for_as_long_as_the_status_may_take() {
    let patient = probed_with_pause(Duration::from_secs(60));
    let impatient = probed_with_pause(Duration::from_secs(1));
    assert_eq!(tokio::join!(patient, impatient), (ProbeResult::Ok, ProbeResult::Timeout));
}

#[tokio::test]
async fn reset_does_not_end_a_response_without_a_length() {
    let (listener, at) = listener().await;
    let mut stream = TcpStream::connect(at).await.unwrap();
    let (mut backend, _) = listener.accept().await.unwrap();
    // Closing a connection with unread bytes resets it.
    stream.write_all(b"two").await.unwrap();
    backend.read_u8().await.unwrap();
    drop(backend);
    let mut received = b"HTTP/1.0 200 OK\r\n\r\nhello".to_vec();
    assert_eq!(check(&mut stream, &mut received, Duration::from_secs(30)).await, ProbeResult::Protocol);
}
