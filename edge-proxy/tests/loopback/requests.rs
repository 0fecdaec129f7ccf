//! Request handling when all backends are healthy.

use crate::resources as xds;
use crate::support::*;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn split_is_exact_and_reweights_lose_no_request() {
    let (a, b) = (Backend::healthy().await, Backend::healthy().await);
    let split = |at_a, at_b| [aws(at_a, a.address), azure(at_b, b.address)];
    let server = Server::with_payroll(&split(7_000, 3_000)).await;
    let (_state, edge) = fresh_edge(&server).await;
    let mut sender = connect(public(&edge)).await;
    for _ in 0..1_000 {
        assert_eq!(send_on(&mut sender, "GET", "/x", &[CLAIM], "").await.status, 200);
    }
    assert!((694..=706).contains(&a.count()), "{} of 1000 instead of 700", a.count());
    let dumped = dump(&edge).await;
    let localities = &dumped["clusters"][EU]["places"];
    assert_eq!(localities[0]["wanted_bps"], 7_000);
    assert_eq!(localities[0]["picked"], a.count());

    // Forty reweights while eight clients send requests as fast as they can.
    let stop = Arc::new(AtomicBool::new(false));
    let mut clients = tokio::task::JoinSet::new();
    for _ in 0..8 {
        let (stop, to) = (Arc::clone(&stop), public(&edge));
        clients.spawn(async move {
            let (mut sender, mut answered) = (connect(to).await, 0_u64);
            while !stop.load(Ordering::Relaxed) {
                assert_eq!(send_on(&mut sender, "GET", "/x", &[CLAIM], "").await.status, 200);
                answered += 1;
            }
            answered
        });
    }
    for round in 0..40_u32 {
        let share = 800 + 200 * round;
        server.set(EU, &xds::assignment(EU, &split(share, 10_000 - share), 0));
        server.publish_and_wait().await;
        let seen = a.count() + b.count();
        until("requests pass under each weight", || async { a.count() + b.count() > seen + 10 }).await;
    }
    stop.store(true, Ordering::Relaxed);
    let answered: u64 = clients.join_all().await.iter().sum();
    println!("{answered} requests answered during 40 reweights, none failed");
    assert!(answered > 400, "{answered}");
    let before = (a.count(), b.count());
    for _ in 0..500 {
        assert_eq!(send_on(&mut sender, "GET", "/x", &[CLAIM], "").await.status, 200);
    }
    let got = a.count() - before.0;
    assert!((424..=436).contains(&got), "{got} of 500 instead of 430 after the last reweight");
    assert!(metric(&edge, &["split_wanted_bps", "aws/eu-central-1"]).await == 8_600);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_are_classified_by_header_and_host() {
    let a = Backend::healthy().await;
    let server = Server::with_payroll(&[aws(10_000, a.address)]).await;
    let (_state, edge) = fresh_edge(&server).await;
    let to = public(&edge);
    let expect = async |headers: &[(&str, &str)], status: u16, refusal: &str| {
        let got = get(to, "/x", headers).await;
        assert_eq!((got.status, got.header("x-tidegate-refusal")), (status, refusal), "{headers:?}: {}", got.body);
    };
    let host = |name| ("host", name);
    let class = |name| ("x-residency-class", name);
    expect(&[class("eu")], 200, "").await;
    expect(&[host("PAYROLL.example:8080"), class("eu")], 200, "").await;
    expect(&[host("a.wide.example"), class("eu")], 200, "").await;
    expect(&[host("own.payroll.example")], 200, "").await;
    expect(&[host("own.payroll.example"), class("us")], 200, "").await;
    expect(&[class("us")], 451, "jurisdiction").await;
    expect(&[], 451, "no-class").await;
    expect(&[class("nobody")], 451, "no-class").await;
    // Claiming two classes counts as claiming none, in either order or within one value.
    expect(&[class("eu"), class("us")], 451, "no-class").await;
    expect(&[class("us"), class("eu")], 451, "no-class").await;
    expect(&[class("eu,us")], 451, "no-class").await;
    expect(&[host("elsewhere.example"), class("eu")], 404, "no-route").await;
    assert_eq!(metric(&edge, &["refusals_total", "jurisdiction", "payroll/us"]).await, 1);
    assert_eq!(metric(&edge, &["refusals_total", "no-class"]).await, 5);
    assert_eq!(a.count(), 5);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn internal_headers_are_stripped_and_ambiguous_framing_is_rejected() {
    let a = Backend::healthy().await;
    let server = Server::with_payroll(&[aws(10_000, a.address)]).await;
    let (_state, edge) = fresh_edge(&server).await;
    let spoofed = [CLAIM, ("x-tidegate-refusal", "no"), ("x-envoy-retry-on", "5xx"), ("x-forwarded-for", "192.0.2.1")];
    let got = send(public(&edge), "POST", "/a/../b", &spoofed, "hello").await;
    assert_eq!((got.status, got.body.ends_with("/b 5")), (200, true), "{}", got.body);
    let seen = a.last_headers.lock().unwrap().clone();
    assert!(!seen.contains_key("x-tidegate-refusal") && !seen.contains_key("x-envoy-retry-on"));
    assert_eq!(seen["x-forwarded-for"], "192.0.2.1, 127.0.0.1");
    assert_eq!(seen["x-residency-class"], "eu");
    assert!(seen.contains_key("x-request-id"));

    let mut raw = TcpStream::connect(public(&edge)).await.unwrap();
    let request = "POST /x HTTP/1.1\r\nHost: payroll.example\r\nX-Residency-Class: eu\r\nContent-Length: 4\r\n\
                   Transfer-Encoding: chunked\r\n\r\n0\r\n\r\nGET /smuggled HTTP/1.1\r\nHost: payroll.example\r\n\r\n";
    raw.write_all(request.as_bytes()).await.unwrap();
    let mut answer = String::new();
    tokio::time::timeout(SOON, raw.read_to_string(&mut answer)).await.expect("the connection ends").unwrap();
    assert!(answer.starts_with("HTTP/1.1 400"), "{answer}");
    assert_eq!(answer.matches("HTTP/1.1").count(), 1, "{answer}");
    assert_eq!((a.count(), a.posts.load(Ordering::SeqCst)), (0, 1));
}

/// A backend that accepts a WebSocket upgrade and then echoes its input.
async fn echo() -> std::net::SocketAddr {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((mut socket, _)) = listener.accept().await {
            tokio::spawn(async move {
                let head = read_head(&mut socket).await.to_ascii_lowercase();
                let is_upgrade = head.contains("upgrade: websocket\r\n") && head.contains("connection: upgrade\r\n");
                assert!(is_upgrade, "{head}");
                let answer = "HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\r\n";
                socket.write_all(answer.as_bytes()).await.unwrap();
                let (mut reads, mut writes) = socket.split();
                let _ = tokio::io::copy(&mut reads, &mut writes).await;
            });
        }
    });
    address
}

async fn read_head(from: &mut TcpStream) -> String {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(tokio::time::timeout(SOON, from.read_u8()).await.expect("a head").unwrap());
    }
    String::from_utf8(head).unwrap()
}

/// Whether the data is echoed back. False if the tunnel closed instead.
async fn echoes(through: &mut TcpStream, payload: &[u8; 5]) -> bool {
    let mut back = [0; 5];
    let sent = through.write_all(payload).await.is_ok();
    let received = tokio::time::timeout(SOON, through.read_exact(&mut back)).await.expect("an echo or an end").is_ok();
    assert!(!received || back == *payload, "{back:?}");
    sent && received
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn websocket_opens_only_on_routes_without_a_timeout() {
    let server = Server::with_payroll(&[aws(10_000, echo().await)]).await;
    let (_state, edge) = fresh_edge(&server).await;
    let upgrade = async |path: &str, protocol: &str| {
        let mut client = TcpStream::connect(public(&edge)).await.unwrap();
        let request = format!(
            "GET {path} HTTP/1.1\r\nHost: payroll.example\r\nX-Residency-Class: eu\r\nConnection: Upgrade\r\n\
             Upgrade: {protocol}\r\n\r\n"
        );
        client.write_all(request.as_bytes()).await.unwrap();
        let head = read_head(&mut client).await;
        (client, head)
    };
    // Pingora 0.9.1 mistakes the end of the empty request for the end of the tunnel if the 101 arrives first. That
    // happens about once in thirty on loopback, where a backend responds within microseconds, so reconnect.
    let mut opened = false;
    for _ in 0..10 {
        let (mut open, head) = upgrade("/stream", "websocket").await;
        assert!(head.starts_with("HTTP/1.1 101"), "{head}");
        opened = echoes(&mut open, b"hello").await && echoes(&mut open, b"again").await;
        if opened {
            break;
        }
    }
    assert!(opened, "no tunnel stayed open");
    for (path, protocol) in [("/x", "websocket"), ("/x", "foo, WebSocket")] {
        let (_, head) = upgrade(path, protocol).await;
        assert!(head.starts_with("HTTP/1.1 403") && head.contains("x-tidegate-refusal: upgrade"), "{head}");
    }
    assert_eq!(metric(&edge, &["refusals_total", "upgrade"]).await, 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shed_share_is_exact_and_sets_retry_after() {
    let a = Backend::healthy().await;
    let server = Server::start().await;
    let localities = [aws(10_000, a.address)];
    server.payroll(&localities);
    server.set(EU, &xds::assignment(EU, &localities, 2_500));
    server.publish();
    let (_state, edge) = fresh_edge(&server).await;
    let mut shed = 0;
    for _ in 0..400 {
        let got = get_eu(&edge).await;
        if got.status == 503 {
            assert_eq!((got.header("x-tidegate-refusal"), got.header("retry-after")), ("shed", "5"));
            shed += 1;
        }
    }
    assert!((96..=104).contains(&shed), "{shed} of 400 instead of 100");
    assert_eq!(metric(&edge, &["shed_total"]).await, shed);
    assert_eq!(a.count(), 400 - shed);
}
