//! Request handling when backends fail in various ways.

use crate::resources::{self as xds, TestLocality, at};
use crate::support::*;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// Two equally weighted localities at different providers, behind one edge.
async fn two_providers(first: BackendBehavior) -> (Backend, Backend, Server, tempfile::TempDir, edge_proxy::Edge) {
    let (a, b) = (Backend::start(first).await, Backend::healthy().await);
    let server = Server::with_payroll(&[aws(5_000, a.address), azure(5_000, b.address)]).await;
    let (state, edge) = fresh_edge(&server).await;
    (a, b, server, state, edge)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_backend_fails_no_get_and_is_ejected() {
    let (a, b, _server, _state, edge) = two_providers(BackendBehavior::Answer).await;
    assert_gets(&edge, 20, 200).await;
    a.kill();
    assert_gets(&edge, 100, 200).await;
    assert_eq!(b.count() + a.count(), 120, "each request was answered once");
    assert!(metric(&edge, &["ejections_total", "aws/eu-central-1"]).await >= 1);
    let retries = metric(&edge, &["retries_total"]).await;
    assert!((1..=6).contains(&retries), "{retries} retries: three failures eject an endpoint");
    assert_eq!(metric(&edge, &["ejected_endpoints", "aws/eu-central-1"]).await, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn retried_request_is_reported_once_by_its_final_response() {
    let (a, b, server, _state, edge) = two_providers(BackendBehavior::Answer).await;
    a.kill();
    assert_gets(&edge, 20, 200).await;
    assert!(metric(&edge, &["retries_total"]).await >= 1);
    b.set_behavior(BackendBehavior::Status(500));
    for _ in 0..5 {
        assert!(send(public(&edge), "GET", "/x", &[CLAIM], "").await.status >= 500);
    }
    until("each request is reported once", || async { server.loads.requests() == (25, 5) }).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn grpc_error_of_the_server_is_reported_as_a_failure() {
    const NOT_FOUND: u16 = 5;
    const UNAVAILABLE: u16 = 14;
    let (a, b, server, _state, edge) = two_providers(BackendBehavior::Answer).await;
    for grpc_status in [NOT_FOUND, UNAVAILABLE] {
        a.set_behavior(BackendBehavior::GrpcStatus(grpc_status));
        b.set_behavior(BackendBehavior::GrpcStatus(grpc_status));
        let headers = [CLAIM, ("content-type", "application/grpc")];
        assert_eq!(send(public(&edge), "POST", "/x", &headers, "").await.status, 200);
    }
    until("one of two calls is reported as failed", || async { server.loads.requests() == (2, 1) }).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_post_that_may_have_been_executed_is_not_sent_again() {
    for behavior in [BackendBehavior::Close, BackendBehavior::Status(503)] {
        let (a, b, _server, _state, edge) = two_providers(behavior).await;
        let mut failed = 0;
        for _ in 0..20 {
            let got = send(public(&edge), "POST", "/x", &[CLAIM], "body").await;
            failed += u64::from(got.status != 200);
        }
        let (at_a, at_b) = (a.posts.load(Ordering::SeqCst), b.posts.load(Ordering::SeqCst));
        assert!(at_a >= 1, "{behavior:?}");
        assert_eq!((at_a, at_a + at_b), (failed, 20), "{behavior:?}: requests that reached A must not be retried");
        assert_eq!(metric(&edge, &["retries_total"]).await, 0);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_post_goes_elsewhere_when_no_connection_was_made() {
    let (a, b, _server, _state, edge) = two_providers(BackendBehavior::Answer).await;
    a.kill();
    for _ in 0..20 {
        assert_eq!(send(public(&edge), "POST", "/x", &[CLAIM], "body").await.status, 200);
    }
    assert_eq!(b.posts.load(Ordering::SeqCst), 20);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hung_failing_and_closing_backends_fail_no_get() {
    for (behavior, kind) in [
        (BackendBehavior::Hang, "per_try_timeout"),
        (BackendBehavior::Status(503), "status"),
        (BackendBehavior::Close, "reset"),
    ] {
        let (a, b, _server, _state, edge) = two_providers(behavior).await;
        for _ in 0..40 {
            assert_eq!(get_eu(&edge).await.status, 200, "{behavior:?}");
        }
        assert_eq!(b.count(), 40);
        assert!(a.count() <= 3, "{behavior:?}: {} attempts before it was ejected", a.count());
        assert_eq!(metric(&edge, &["retries_total", kind]).await, a.count(), "{behavior:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn black_hole_delays_by_the_connect_timeout_but_fails_no_request() {
    // A listening socket with a full queue ignores SYNs, which looks like dropped packets.
    let hole = tokio::net::TcpSocket::new_v4().unwrap();
    hole.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let hole = hole.listen(0).unwrap();
    let address = hole.local_addr().unwrap();
    let mut fillers = Vec::new();
    while let Ok(Ok(filler)) =
        tokio::time::timeout(Duration::from_millis(200), tokio::net::TcpStream::connect(address)).await
    {
        fillers.push(filler);
    }
    let b = Backend::healthy().await;
    // Without a timeout for each try, only the connect timeout can end an attempt before its request fails.
    let times = xds::RouteTimeouts { per_try_ms: 0, ..xds::TIMES };
    let server = Server::with_timeouts(&[aws(9_000, address), azure(1_000, b.address)], times).await;
    let (_state, edge) = fresh_edge(&server).await;
    for n in 0..30 {
        let method = if n % 2 == 0 { "GET" } else { "POST" };
        assert_eq!(send(public(&edge), method, "/x", &[CLAIM], "").await.status, 200);
    }
    let retries = metric(&edge, &["retries_total", "connect"]).await;
    assert!((1..=4).contains(&retries), "{retries} retries");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn retry_avoids_the_failed_provider_and_uses_the_spill_ring() {
    let failing = BackendBehavior::Status(503);
    let (a1, a2, b) = (Backend::start(failing).await, Backend::start(failing).await, Backend::healthy().await);
    let ring = TestLocality { priority: 1, ..azure(10_000, b.address) };
    let times = xds::RouteTimeouts { retries: 1, ..xds::TIMES };
    let server =
        Server::with_timeouts(&[aws(5_000, a1.address), at("aws/eu-west-9", "NL", 5_000, &[a2.address]), ring], times)
            .await;
    let (_state, edge) = fresh_edge(&server).await;
    for _ in 0..30 {
        assert_eq!(get_eu(&edge).await.status, 200, "one retry is enough, because it goes to another provider");
    }
    assert_eq!(b.count(), 30);
    assert!(a1.count() + a2.count() <= 6);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fails_open_when_all_permitted_endpoints_are_ejected() {
    let (a, b, _server, _state, edge) = two_providers(BackendBehavior::Status(503)).await;
    b.set_behavior(BackendBehavior::Status(503));
    assert_gets(&edge, 20, 503).await;
    assert_eq!(metric(&edge, &["ejected_endpoints"]).await, 2);
    a.set_behavior(BackendBehavior::Answer);
    b.set_behavior(BackendBehavior::Answer);
    assert_eq!(get_eu(&edge).await.status, 200, "they are tried although still ejected");
}

/// A backend stops reading in the middle of an upload, before any response timer has started.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stalled_upload_ends_at_the_route_timeout() {
    // Connections wait in its accept queue and take only what fits in their buffers.
    let stalled = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let times = xds::RouteTimeouts { timeout_ms: 1_000, ..xds::TIMES };
    let server = Server::with_timeouts(&[aws(10_000, stalled.local_addr().unwrap())], times).await;
    let (_state, edge) = fresh_edge(&server).await;
    let (mut reads, mut writes) = tokio::net::TcpStream::connect(public(&edge)).await.unwrap().into_split();
    let began = Instant::now();
    let upload = tokio::spawn(async move {
        // Far more than the edge can discard after its response.
        let length = 1_u64 << 40;
        let head = format!(
            "POST /x HTTP/1.1\r\nHost: payroll.example\r\nX-Residency-Class: eu\r\nContent-Length: {length}\r\n\r\n"
        );
        writes.write_all(head.as_bytes()).await.unwrap();
        let written = tokio::io::copy(&mut tokio::io::repeat(b'x').take(length), &mut writes).await;
        assert!(written.is_err(), "the upload must not complete");
    });
    let mut response = vec![0; 64];
    let read = tokio::time::timeout(SOON, reads.read(&mut response)).await.expect("a response").unwrap();
    let (response, took) = (String::from_utf8_lossy(&response[..read]).into_owned(), began.elapsed());
    assert!(response.starts_with("HTTP/1.1 504"), "{response}");
    assert!(took >= Duration::from_millis(900), "an earlier timer ended it after {took:?}");
    tokio::time::timeout(SOON, upload).await.expect("the upload is aborted").unwrap();
    assert_eq!(metric(&edge, &["retries_total"]).await, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn request_timeout_applies_except_to_streams() {
    let a = Backend::start(BackendBehavior::Slow(1_200)).await;
    let times = xds::RouteTimeouts { timeout_ms: 400, per_try_ms: 0, retries: 1 };
    let server = Server::with_timeouts(&[aws(10_000, a.address)], times).await;
    let (_state, edge) = fresh_edge(&server).await;
    let began = Instant::now();
    for method in ["GET", "POST"] {
        assert_eq!(send(public(&edge), method, "/x", &[CLAIM], "a body").await.status, 504, "{method}");
    }
    assert!(began.elapsed() >= Duration::from_millis(800));
    assert_eq!(get(public(&edge), "/stream", &[CLAIM]).await.status, 200);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiting_requests_send_nobody_to_another_region() {
    let (serving, standby) = (Backend::start(BackendBehavior::Hang).await, Backend::healthy().await);
    let ring = TestLocality { priority: 1, ..azure(10_000, standby.address) };
    let times = xds::RouteTimeouts { timeout_ms: 600_000, per_try_ms: 0, retries: 2 };
    let server = Server::with_timeouts(&[aws(10_000, serving.address), ring], times).await;
    let (_state, edge) = fresh_edge(&server).await;
    let to = public(&edge);
    let mut slow_pages = tokio::task::JoinSet::new();
    for _ in 0..3 {
        slow_pages.spawn(get(to, "/report", &[CLAIM]));
    }
    until("the slow pages have arrived", || async { serving.count() == 3 }).await;
    // The region must have been silent for a while, which is no condition that could be awaited.
    tokio::time::sleep(Duration::from_millis(1_200)).await;
    serving.set_behavior(BackendBehavior::Answer);
    assert_gets(&edge, 16, 200).await;
    assert_eq!(standby.count(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn late_headers_are_not_retried_and_grpc_may_wait() {
    let slow = Backend::start(BackendBehavior::Hang).await;
    let server = Server::with_default_routes(&[aws(10_000, slow.address)], 300).await;
    let (_state, edge) = fresh_edge(&server).await;
    assert_eq!(get_eu(&edge).await.status, 504);
    until("the request has arrived once", || async { slow.count() == 1 }).await;
    assert_eq!(metric(&edge, &["retries_total"]).await, 0);
    slow.set_behavior(BackendBehavior::Slow(900));
    let call = [CLAIM, ("content-type", "application/grpc+proto")];
    assert_eq!(send(public(&edge), "POST", "/x", &call, "a message").await.status, 200);
}
