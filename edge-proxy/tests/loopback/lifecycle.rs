//! Server loss, state on disk, listener changes and shutdown.

use crate::control::refusal;
use crate::resources::{self as xds, at};
use crate::support::*;
use edge_proxy::Edge;
use nix::sys::signal::Signal;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;
use tidegate_xds::TypeUrl;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

const GET_EU: &str = "GET /x HTTP/1.1\r\nHost: payroll.example\r\nX-Residency-Class: eu\r\n\r\n";
const ANY_PORT: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

fn only(backend: &Backend) -> [xds::TestLocality; 1] {
    [aws(10_000, backend.address)]
}

/// A healthy backend, and a server that routes all traffic to it.
async fn backend_and_server() -> (Backend, Server) {
    let backend = Backend::healthy().await;
    let server = Server::with_payroll(&only(&backend)).await;
    (backend, server)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dead_server_changes_nothing_and_the_disk_carries_over_a_restart() {
    let (_backend, server) = backend_and_server().await;
    let (state, first) = fresh_edge(&server).await;
    let address = server.address;
    drop(server);
    until("the edge notices", || async { dump(&first).await["connected"] == false }).await;
    assert_eq!(get_eu(&first).await.status, 200);
    assert!(first.shutdown(Duration::from_secs(5)).await);

    // No server listens at that address, so the edge can only use the state on disk.
    let second = Edge::start(&args(address, state.path())).await.unwrap();
    assert_eq!(get(second.admin_addr(), "/ready", &[]).await.status, 200);
    assert_eq!(get_eu(&second).await.status, 200);
    let dumped = dump(&second).await;
    assert_eq!(dumped["booted_from_disk"], true);
    assert!(dumped["disk_state_age_seconds"].as_f64().unwrap() < 60.0);
    assert_eq!(metric(&second, &["booted_from_disk "]).await, 1);
    let abroad = get(public(&second), "/x", &[("x-residency-class", "us")]).await;
    assert_eq!(abroad.status, 451, "the saved state includes the refusals");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarted_edge_resumes_from_saved_versions() {
    let (a, b) = (Backend::healthy().await, Backend::healthy().await);
    let server = Server::with_payroll(&only(&a)).await;
    let (state, first) = fresh_edge(&server).await;
    assert!(first.shutdown(Duration::from_secs(5)).await);
    server.set(EU, &xds::assignment(EU, &only(&b), 0));
    server.publish();
    let second = edge(&server, state.path()).await;
    until("the update arrives", || async { dump(&second).await["booted_from_disk"] == false }).await;
    assert_eq!(metric(&second, &["ads_updates_total", "\"EDS\"", "\"ack\""]).await, 1);
    let clusters = &dump(&second).await["clusters"][EU];
    assert!(clusters["age_seconds"].as_f64().is_some());
    assert_eq!(metric(&second, &["ads_updates_total", "\"RDS\""]).await, 0, "saved resources were not resent");
    assert_eq!(get_eu(&second).await.status, 200);
    assert_eq!((a.count(), b.count()), (0, 1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_state_is_refused_and_set_aside() {
    let (_backend, server) = backend_and_server().await;
    let state = tempfile::tempdir().unwrap();
    assert!(edge(&server, state.path()).await.shutdown(Duration::from_secs(5)).await);
    let file = state.path().join("last-known-good");
    let mut content = std::fs::read(&file).unwrap();
    let middle = content.len() / 2;
    content[middle] ^= 0x40;
    std::fs::write(&file, &content).unwrap();
    let address = server.address;
    drop(server);
    let edge = Edge::start(&args(address, state.path())).await.unwrap();
    assert_eq!(get(edge.admin_addr(), "/ready", &[]).await.status, 503);
    assert!(edge.listeners().is_empty());
    let names: Vec<String> =
        std::fs::read_dir(state.path()).unwrap().map(|e| e.unwrap().file_name().into_string().unwrap()).collect();
    assert!(names.iter().any(|n| n.starts_with("last-known-good.refused-")), "{names:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_endpoint_in_the_wrong_country_is_refused_and_the_last_good_stays() {
    let (a, b) = (Backend::healthy().await, Backend::healthy().await);
    let server = Server::with_payroll(&only(&a)).await;
    let (_state, edge) = fresh_edge(&server).await;
    let wrong = [aws(1, a.address), at("gcp/europe-west1", "BE", 9_999, &[b.address])];
    server.set(EU, &xds::assignment(EU, &wrong, 0));
    server.publish();
    until("the refusal reaches the server", || async { refusal(&server).is_some() }).await;
    let message = refusal(&server).unwrap();
    assert!(message.contains("is in BE; class `payroll/eu` is permitted in DE, NL only"), "{message}");
    assert_gets(&edge, 50, 200).await;
    assert_eq!((a.count(), b.count()), (50, 0));
    assert!(dump(&edge).await["last_refusal"].as_str().unwrap().contains("BE"));

    // A narrower permitted set applies immediately to the existing endpoints.
    server.set(EU, &xds::assignment(EU, &only(&a), 0));
    server.set(EU, &xds::cluster(EU, &["NL"]));
    server.publish();
    until("nothing permitted is left", || async { get_eu(&edge).await.status == 503 }).await;
    let refused = get_eu(&edge).await;
    assert_eq!((refused.status, refused.header("x-tidegate-refusal")), (503, "no-place"));
    assert!(metric(&edge, &["refusals_total", "no-place"]).await >= 1);
    assert_eq!(b.count(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn listeners_come_and_go() {
    let (_backend, server) = backend_and_server().await;
    let (_state, edge) = fresh_edge(&server).await;
    let old = public(&edge);
    // Port 0: the OS picks a port, and the edge reports it.
    server.set("other", &xds::listener("other", "127.0.0.1:0".parse().unwrap()));
    server.set("other", &xds::routes("other", &[EU], &[], xds::TIMES));
    server.publish_and_wait().await;
    until("the new listener serves", || async {
        let Some(to) = edge.listeners().get("other").copied() else { return false };
        get(to, "/x", &[CLAIM]).await.status == 200
    })
    .await;
    server.unset(TypeUrl::Lds, "public");
    server.unset(TypeUrl::Rds, "public");
    server.publish_and_wait().await;
    until("the old one is closed", || async { TcpStream::connect(old).await.is_err() }).await;
    assert_eq!(get(edge.listeners()["other"], "/x", &[CLAIM]).await.status, 200);
}

/// The edge binary, run as a child process.
struct EdgeProcess {
    child: tokio::process::Child,
    public: SocketAddr,
    admin: SocketAddr,
}

impl EdgeProcess {
    async fn start(server: &Server, state: &Path) -> Self {
        Self::start_with(server, state, ANY_PORT, ANY_PORT, &[]).await
    }

    async fn start_with(server: &Server, state: &Path, at: SocketAddr, admin: SocketAddr, more: &[&str]) -> Self {
        let mut child = tokio::process::Command::new(env!("CARGO_BIN_EXE_edge-proxy"))
            .args(["--node", "edge-9", "--group", "edge-de", "--admin", &admin.to_string()])
            .args(["--log-format", "json", "--worker-threads", "2", "--listen-override", &format!("public={at}")])
            .args(["--server", &format!("http://{}", server.address), "--state-dir"])
            .arg(state)
            .args(more)
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        let mut log = BufReader::new(child.stderr.take().unwrap()).lines();
        let (mut public, mut admin) = (None, None);
        while public.is_none() || admin.is_none() {
            let line = tokio::time::timeout(SOON, log.next_line()).await.unwrap().unwrap().expect("a log line");
            let fields = serde_json::from_str::<serde_json::Value>(&line).unwrap()["fields"].clone();
            let address = |key: &str| fields[key].as_str().and_then(|a| a.parse::<SocketAddr>().ok());
            match fields["message"].as_str() {
                Some("listening") => public = address("address"),
                Some("edge started") => admin = address("admin"),
                _ => {}
            }
        }
        // A full pipe would stop the program.
        tokio::spawn(async move { while let Ok(Some(_)) = log.next_line().await {} });
        Self { child, public: public.unwrap(), admin: admin.unwrap() }
    }
}

fn signal(child: &tokio::process::Child, signal: Signal) {
    let pid = nix::unistd::Pid::from_raw(i32::try_from(child.id().unwrap()).unwrap());
    nix::sys::signal::kill(pid, signal).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stalled_process_ejects_no_endpoint() {
    let (a, b) = (Backend::start(BackendBehavior::Slow(200)).await, Backend::start(BackendBehavior::Slow(200)).await);
    let server = Server::with_payroll(&[aws(5_000, a.address), azure(5_000, b.address)]).await;
    let state = tempfile::tempdir().unwrap();
    let edge = EdgeProcess::start(&server, state.path()).await;
    let mut requests = tokio::task::JoinSet::new();
    for _ in 0..16 {
        requests.spawn(async move { get(edge.public, "/x", &[CLAIM]).await.status });
    }
    until("all are under way", || async { a.count() + b.count() == 16 }).await;
    signal(&edge.child, Signal::SIGSTOP);
    // Longer than the per-try timeout, so every timer has expired when it resumes. The stall itself is under test.
    tokio::time::sleep(Duration::from_millis(1_200)).await;
    signal(&edge.child, Signal::SIGCONT);
    assert!(requests.join_all().await.iter().all(|s| *s == 200));
    assert_eq!(metric_at(edge.admin, &["tidegate_edge_stalls_total"]).await, 1);
    assert_eq!(metric_at(edge.admin, &["tidegate_edge_ejections_total"]).await, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sigterm_finishes_requests_in_flight_and_exits_cleanly() {
    let a = Backend::start(BackendBehavior::Slow(600)).await;
    let times = xds::RouteTimeouts { per_try_ms: 2_000, ..xds::TIMES };
    let server = Server::with_timeouts(&only(&a), times).await;
    let state = tempfile::tempdir().unwrap();
    let EdgeProcess { mut child, public: to, .. } = EdgeProcess::start(&server, state.path()).await;
    let mut client = TcpStream::connect(to).await.unwrap();
    client.write_all(GET_EU.as_bytes()).await.unwrap();
    until("the backend has the request", || async { a.count() == 1 }).await;
    signal(&child, Signal::SIGTERM);
    let mut answer = String::new();
    tokio::time::timeout(SOON, client.read_to_string(&mut answer)).await.expect("the connection closes").unwrap();
    assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
    assert!(answer.to_ascii_lowercase().contains("connection: close"), "{answer}");
    let status = tokio::time::timeout(SOON, child.wait()).await.expect("the edge exits").unwrap();
    assert_eq!(status.code(), Some(0));
    assert!(TcpStream::connect(to).await.is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn drained_locality_is_reported_until_its_last_stream_ends() {
    let (a, b) = (Backend::healthy().await, Backend::healthy().await);
    let server = Server::with_payroll(&only(&a)).await;
    let (_state, edge) = fresh_edge(&server).await;
    assert_gets(&edge, 5, 200).await;
    a.set_behavior(BackendBehavior::Status(500));
    assert_eq!(get_eu(&edge).await.status, 500);
    let reported = || server.loads.of("aws/eu-central-1");
    until("six requests are reported", || async {
        let ReportedLoad { issued, successful, errors, open, timed, .. } = reported();
        (issued, successful, errors, open, timed) == (6, 5, 1, 0, 5)
    })
    .await;
    let before = reported().took_ms;
    a.set_behavior(BackendBehavior::Slow(80));
    let began = std::time::Instant::now();
    assert_gets(&edge, 3, 200).await;
    until("three slow answers are reported", || async { reported().timed == 8 }).await;
    let took = reported().took_ms - before;
    // The edge rounds each of the three times.
    let took_max = began.elapsed().as_millis() as u64 + 3;
    assert!((237..=took_max).contains(&took), "three times 80 ms took {took} ms, of at most {took_max}");
    a.set_behavior(BackendBehavior::Hang);
    let to = public(&edge);
    let stream = tokio::spawn(async move { get(to, "/stream", &[CLAIM]).await });
    until("the stream is reported", || async { reported().open == 1 }).await;

    // First drained (listed last, without a weight), then removed from the table.
    let active = azure(10_000, b.address);
    let drained = xds::TestLocality { priority: 1, ..aws(0, a.address) };
    for localities in [vec![active.clone(), drained], vec![active]] {
        server.set(EU, &xds::assignment(EU, &localities, 0));
        server.publish_and_wait().await;
        let before = server.loads.of("azure/westeurope").issued;
        assert_eq!(get_eu(&edge).await.status, 200);
        until("the other region gets traffic", || async { server.loads.of("azure/westeurope").issued > before }).await;
        assert_eq!((reported().issued, reported().open), (10, 1), "nothing new, and the stream is still seen");
    }
    assert_eq!(a.count(), 10);
    assert!(!stream.is_finished());
    stream.abort();
    until("its end is reported", || async { reported().open == 0 }).await;
    assert_eq!((reported().issued, reported().timed), (10, 8));

    let everything = xds::assignment(EU, &[azure(10_000, b.address)], 10_000);
    server.set(EU, &everything);
    server.publish_and_wait().await;
    assert_eq!(get_eu(&edge).await.status, 503);
    until("the shed request is reported", || async { server.loads.dropped() == 1 }).await;
}

/// Clients already connected at SIGTERM are served, even if their connections were not yet accepted.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sigterm_serves_connections_in_the_accept_queue() {
    let (_backend, server) = backend_and_server().await;
    let state = tempfile::tempdir().unwrap();
    let EdgeProcess { mut child, public: to, .. } = EdgeProcess::start(&server, state.path()).await;
    // While stopped it accepts nothing: connections wait in the accept queue, with their requests buffered.
    signal(&child, Signal::SIGSTOP);
    let mut clients = Vec::new();
    for _ in 0..100 {
        let mut client = TcpStream::connect(to).await.unwrap();
        client.write_all(GET_EU.as_bytes()).await.unwrap();
        clients.push(client);
    }
    signal(&child, Signal::SIGTERM);
    signal(&child, Signal::SIGCONT);
    for (n, mut client) in clients.into_iter().enumerate() {
        let mut answer = String::new();
        let read = tokio::time::timeout(SOON, client.read_to_string(&mut answer)).await.expect("the connection closes");
        assert!(read.is_ok() && answer.starts_with("HTTP/1.1 200"), "client {n}: {read:?} {answer}");
    }
    assert!(tokio::time::timeout(SOON, child.wait()).await.expect("the edge exits").unwrap().success());
}

/// With a shared port, something is listening throughout a restart. One connection may still be lost: if its handshake
/// completes between the last accept and closing the old socket, Linux resets it unless `net.ipv4.tcp_migrate_req` is
/// set (see ip-sysctl in the Linux documentation).
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_successor_on_a_shared_port_takes_over_without_a_refusal() {
    let (_backend, server) = backend_and_server().await;
    let (old_state, new_state) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let share = ["--reuse-port"];
    let mut old = EdgeProcess::start_with(&server, old_state.path(), ANY_PORT, ANY_PORT, &share).await;
    let to = old.public;
    let stop = std::sync::Arc::new(std::sync::atomic::AtomicBool::new(false));
    let stopped = std::sync::Arc::clone(&stop);
    let client_loop = tokio::spawn(async move {
        let (mut answered, mut lost) = (0, 0);
        while !stopped.load(std::sync::atomic::Ordering::Relaxed) {
            match tokio::spawn(get(to, "/x", &[CLAIM])).await {
                Ok(got) => {
                    assert_eq!(got.status, 200);
                    answered += 1;
                }
                Err(_) => lost += 1,
            }
        }
        (answered, lost)
    });
    let new = EdgeProcess::start_with(&server, new_state.path(), to, ANY_PORT, &share).await;
    signal(&old.child, Signal::SIGTERM);
    assert!(tokio::time::timeout(SOON, old.child.wait()).await.expect("the edge exits").unwrap().success());
    let served = get(new.admin, "/metrics", &[]).await.body;
    assert_eq!(get(to, "/x", &[CLAIM]).await.status, 200);
    stop.store(true, std::sync::atomic::Ordering::Relaxed);
    let (answered, lost): (u32, u32) = client_loop.await.unwrap();
    println!("{answered} requests over the change, {lost} lost");
    assert!(answered > 0 && lost <= 1 && served.contains("tidegate_edge_requests_total"), "{answered} {lost}");
}

/// Streams that are still open in the old process do not delay its successor. The default grace period is longer than
/// [`SOON`], so a process that exits in time did not wait for it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_successor_serves_while_its_predecessor_ends_its_streams() {
    let (a, server) = backend_and_server().await;
    let state = tempfile::tempdir().unwrap();
    let EdgeProcess { child: mut idle, public: to, admin } = EdgeProcess::start(&server, state.path()).await;
    // With only idle keep-alive connections, it exits immediately.
    let mut keep_alive = connect(to).await;
    assert_eq!(send_on(&mut keep_alive, "GET", "/x", &[CLAIM], "").await.status, 200);
    signal(&idle, Signal::SIGTERM);
    assert!(tokio::time::timeout(SOON, idle.wait()).await.expect("the edge exits").unwrap().success());

    let EdgeProcess { child: mut old, .. } = EdgeProcess::start_with(&server, state.path(), to, admin, &[]).await;
    a.set_behavior(BackendBehavior::Hang);
    let stream = tokio::spawn(async move { get(to, "/stream", &[CLAIM]).await });
    until("the stream is open", || async { a.count() == 2 }).await;
    a.set_behavior(BackendBehavior::Answer);
    signal(&old, Signal::SIGTERM);
    let new = EdgeProcess::start_with(&server, state.path(), to, admin, &[]).await;
    until("the successor serves", || async { TcpStream::connect(to).await.is_ok() }).await;
    assert_eq!(get(to, "/x", &[CLAIM]).await.status, 200);
    assert!(old.try_wait().unwrap().is_none() && !stream.is_finished(), "the old one still has its stream");
    a.kill();
    assert!(tokio::time::timeout(SOON, old.wait()).await.expect("the edge exits").unwrap().success());
    until("the admin pages are back", || async { TcpStream::connect(admin).await.is_ok() }).await;
    assert_eq!(get(new.admin, "/ready", &[]).await.status, 200);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stream_that_never_ends_is_closed_after_the_grace_period() {
    let (a, server) = backend_and_server().await;
    let state = tempfile::tempdir().unwrap();
    let mut edge = EdgeProcess::start_with(&server, state.path(), ANY_PORT, ANY_PORT, &["--drain-grace", "1s"]).await;
    a.set_behavior(BackendBehavior::Hang);
    let mut client = TcpStream::connect(edge.public).await.unwrap();
    client.write_all(GET_EU.replace("/x", "/stream").as_bytes()).await.unwrap();
    until("the stream is open", || async { a.count() == 1 }).await;
    signal(&edge.child, Signal::SIGTERM);
    assert!(tokio::time::timeout(SOON, edge.child.wait()).await.expect("the edge exits").unwrap().success());
}
