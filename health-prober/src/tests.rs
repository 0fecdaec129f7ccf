//! Cached lists, the target feed, and probes on loopback.

use crate::engine::{Engine, EngineSinks};
use crate::feed::{Server, TargetFeed};
use crate::join;
use crate::measure::loopback_target;
use crate::metrics::Metrics;
use crate::probe::{connectors, status};
use crate::targets::{self, TargetFileError};
use prost::Message;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tidegate_detector::gossip::OwnReport;
use tidegate_detector::gossip::join::{JoinTokens, RedeemTokenError, TOKEN_BYTES};
use tidegate_detector::gossip::task::Clock;
use tidegate_detector::probe::{PAUSE, ProbeList, ProbeResult, Reference, Target, Tuning};
use tidegate_domain::{CheckKind, CheckOptions, HealthCheck, Millis, Mono, Name, Revision, TargetState, UserPath};
use tidegate_proto::v1;
use tidegate_proto::v1::check::Kind;
use tidegate_proto::v1::prober_feed_server::{ProberFeed, ProberFeedServer};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tokio_stream::StreamExt;
use tokio_stream::wrappers::{TcpListenerStream, WatchStream};
use tonic::{Request, Response, Status};

fn check() -> HealthCheck {
    let kind = CheckKind::Http { path: "/up".to_owned(), tls: false, host: None };
    let (interval, timeout) = (Millis(50), Millis(1_000));
    HealthCheck {
        kind,
        interval,
        timeout,
        unhealthy_after: 3,
        healthy_after: 2,
        user_path: None,
        options: CheckOptions::default(),
    }
}

/// A listener on a free loopback port, and its address.
pub(crate) async fn listener() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}
#[test]
fn status_lines_are_read_as_soon_as_they_are_whole() {
    let read = |text: &str| status(&mut text.as_bytes().to_vec(), &[]);
    assert_eq!(read("HTTP/1.1 200 OK\r\n"), Some(ProbeResult::Ok));
    assert_eq!(read("HTTP/1.0 204\r\n"), Some(ProbeResult::Ok));
    assert_eq!(read("HTTP/1.1 200 O"), None);
    assert_eq!(read("HTTP/1.1 503 x\r\n"), Some(ProbeResult::Status(503)));
    assert_eq!(read("HTTP/1.1 302 x\r\n"), Some(ProbeResult::Status(302)));
    assert_eq!(read("HTTP/1.1 103 Early Hints\r\nlink: a\r\n"), None);
    assert_eq!(read("HTTP/1.1 103 Early Hints\r\nlink: a\r\n\r\nHTTP/1.1 200 OK\r\n"), Some(ProbeResult::Ok));
    let latin1 = b"HTTP/1.1 200 Tr\xe8s bien\r\n";
    assert_eq!(status(&mut latin1.to_vec(), &[]), Some(ProbeResult::Ok), "a reason may hold any byte");
    let broken =
        ["SSH-2.0-x\r\n", "\r\n", "HTTP/1.1 99\r\n", "HTTP/2 200\r\n", "HTTP/1.1 2000 x\r\n", "HTTP/1.1 +20 x\r\n"];
    for text in broken.into_iter().chain(["HTTP/1.1 099 x\r\n", "HTTP/1.1x 200 OK\r\n", "HTTP/1. 200 OK\r\n"]) {
        assert_eq!(read(text), Some(ProbeResult::Protocol), "{text:?}");
    }
}

const TCP: Kind = Kind::Tcp(v1::TcpCheck {});

/// An assigned target. `streaks` are the probes until it is unhealthy and until it is healthy.
fn wire_target(endpoint: &str, host: &str, port: u32, kind: Kind, interval_ms: u32, streaks: (u32, u32)) -> v1::Target {
    let (kind, (unhealthy_after, healthy_after)) = (Some(kind), streaks);
    let check = v1::Check {
        kind,
        interval_ms,
        timeout_ms: 1_000,
        unhealthy_after,
        healthy_after,
        user_path: None,
        options: None,
    };
    let (endpoint, host) = (endpoint.to_owned(), host.to_owned());
    v1::Target { endpoint, host, port, check: Some(check), assigned: true, sample: Vec::new(), tls: None }
}

fn wire(revision: u8, ports: &[u32]) -> v1::TargetList {
    let target = |(i, port): (usize, &u32)| wire_target(&format!("e{i}"), "127.0.0.1", *port, TCP, 500, (3, 2));
    let targets = ports.iter().enumerate().map(target).collect();
    v1::TargetList { format: 1, revision: vec![revision; 32], targets, ..Default::default() }
}

#[test]
fn cached_list_loads_and_corrupt_cache_is_rejected() {
    let folder = tempfile::tempdir().unwrap();
    assert_eq!(targets::load_cache(folder.path()).unwrap(), None);
    let list = wire(3, &[80, 81]);
    targets::save_cache(folder.path(), &list).unwrap();
    assert_eq!(targets::load_cache(folder.path()).unwrap(), Some(ProbeList::try_from(&list).unwrap()));
    let path = folder.path().join("targets.bin");
    let whole = std::fs::read(&path).unwrap();
    for cut in [0, 10, 32, whole.len() - 1] {
        std::fs::write(&path, &whole[..cut]).unwrap();
        assert!(matches!(targets::load_cache(folder.path()), Err(TargetFileError::Hash(_))), "cut to {cut} bytes");
    }
    let mut changed = whole.clone();
    changed[40] ^= 1;
    std::fs::write(&path, changed).unwrap();
    assert!(matches!(targets::read(&path), Err(TargetFileError::Hash(_))));
}

/// The wire and cache formats must match `golden/target-list.txt`.
#[test]
fn target_lists_keep_their_bytes() {
    let reference = |name: &str, address: &str, network: &str| v1::ReferenceHost {
        name: name.to_owned(),
        address: address.to_owned(),
        network: network.to_owned(),
    };
    let (path, host) = ("/up".to_owned(), "payroll.example".to_owned());
    let http = Kind::Http(v1::HttpCheck { path, tls: true, host });
    let (service, host) = ("a.Health".to_owned(), "h.example".to_owned());
    let grpc = Kind::Grpc(v1::GrpcCheck { service, tls: true, host });
    let list = v1::TargetList {
        format: 1,
        revision: (0..32).collect(),
        targets: vec![
            wire_target("payroll-aws-1", "192.0.2.1", 443, http, 500, (3, 2)),
            v1::Target {
                assigned: false,
                ..wire_target("ledger-gcp-1", "ledger.example", 50_051, grpc, 1_000, (3, 2))
            },
            wire_target("api/aws", "2001:db8::7", 8080, TCP, 500, (1, 1)),
        ],
        references: vec![
            reference("dns", "198.51.100.1:53", "outside-1"),
            reference("v6", "[2001:db8::9]:53", "outside-2"),
        ],
        peers: vec!["192.0.2.7:7946".to_owned(), "[2001:db8::7]:8402".to_owned()],
        sweep: None,
    };
    let folder = tempfile::tempdir().unwrap();
    targets::save_cache(folder.path(), &list).unwrap();
    let path = folder.path().join("targets.bin");
    let line = |name: &str, bytes: &[u8]| {
        let hex = hex::encode(bytes);
        format!("{name} {hex}\n")
    };
    let mut variant = v1::TargetList { targets: list.targets[..1].to_vec(), ..list.clone() };
    let http = Some(v1::HttpCheck { path: "/pay".to_owned(), tls: true, host: "payroll.example".to_owned() });
    let (header_name, header_value) = ("x-class".to_owned(), "eu".to_owned());
    let user_path = v1::UserPath { http, header_name, header_value, interval_ms: 2_000, timeout_ms: 1_000 };
    variant.targets[0].check.as_mut().unwrap().user_path = Some(user_path);
    let made = line("wire", &list.encode_to_vec())
        + &line("kept", &std::fs::read(&path).unwrap())
        + &line("user-path", &variant.encode_to_vec());
    let golden = include_str!("../golden/target-list.txt");
    assert_eq!(made, golden);
    let stored: Vec<Vec<u8>> =
        golden.lines().map(|line| hex::decode(line.split_once(' ').unwrap().1).unwrap()).collect();
    assert_eq!(v1::TargetList::decode(&stored[0][..]).unwrap(), list);
    assert_eq!(v1::TargetList::decode(&stored[2][..]).unwrap(), variant);
    std::fs::write(&path, &stored[1]).unwrap();
    assert_eq!(targets::load_cache(folder.path()).unwrap(), Some(ProbeList::try_from(&list).unwrap()));
}

#[test]
fn json_lists_are_read_and_unknown_keys_refused() {
    let text = r#"{"format":1,"targets":[{"endpoint":"a","host":"127.0.0.1","port":80,"check":{"kind":{"http":{"path":"/up"}},
        "interval_ms":500,"timeout_ms":1000,"unhealthy_after":3,"healthy_after":2}},
        {"endpoint":"b","host":"::1","port":81,"assigned":false,"check":{"kind":{"tcp":{}},
        "interval_ms":500,"timeout_ms":1000,"unhealthy_after":3,"healthy_after":2}}],
        "references":[{"name":"r","address":"127.0.0.1:9","network":"n"}],"peers":["127.0.0.1:7"]}"#;
    let list = targets::from_json(text.as_bytes()).unwrap();
    assert_eq!((list.targets.len(), list.references.len(), list.peers.len()), (2, 1, 1));
    assert!(!list.targets[1].assigned);
    assert!(targets::from_json(text.replace("assigned", "asigned").as_bytes()).is_err());
    let more = r#""healthy_after":2,"user_path":{"path":"/ping","interval_ms":2000,"timeout_ms":1000}"#;
    let variant = targets::from_json(text.replacen(r#""healthy_after":2"#, more, 1).as_bytes()).unwrap();
    let user_paths: Vec<_> =
        variant.targets.iter().map(|t| t.check.user_path.as_ref().map(|u| u.path.as_str())).collect();
    assert_eq!(user_paths, [Some("/ping"), None]);
    let revision_of = |digits: &str| {
        let text = text.replacen("\"format\":1,", &format!("\"format\":1,\"revision\":\"{digits}\","), 1);
        targets::from_json(text.as_bytes()).map(|list| list.revision)
    };
    assert_eq!(revision_of(&"0aF9".repeat(16)).unwrap(), Revision(std::array::from_fn(|i| [0x0a, 0xf9][i % 2])));
    for bad in ["0".repeat(63), "+f".repeat(32), "é".repeat(32), String::new()] {
        assert!(matches!(revision_of(&bad), Err(TargetFileError::Revision)), "{bad}");
    }
}

fn server(address: &str, insecure: bool) -> anyhow::Result<Server> {
    Server::new(address, None, insecure)
}

#[test]
fn plain_text_is_for_loopback() {
    assert!(server("http://127.0.0.1:1", false).is_ok() && server("http://[::1]:1", false).is_ok());
    assert!(server("http://10.0.0.1:1", false).unwrap_err().to_string().contains("--insecure-plaintext"));
    assert!(server("http://10.0.0.1:1", true).is_ok());
    for (address, fragment) in [("https://127.0.0.1:1", "--tls-cert"), ("10.0.0.1:1", "https://HOST:PORT")] {
        let message = server(address, true).unwrap_err().to_string();
        assert!(message.contains(fragment), "{message}");
    }
}

/// Answers every connection with `answer`. If it is empty, holds the connection open without answering.
async fn backend(answer: watch::Receiver<&'static str>) -> u16 {
    let (listener, address) = listener().await;
    tokio::spawn(async move {
        let mut held = Vec::new();
        while let Ok((mut stream, _)) = listener.accept().await {
            let text = *answer.borrow();
            let _ = stream.read(&mut [0; 1024]).await;
            if text.is_empty() {
                held.push(stream);
            } else {
                let _ = stream.write_all(text.as_bytes()).await;
            }
        }
    });
    address.port()
}

async fn until(
    reports: &mut mpsc::UnboundedReceiver<OwnReport>,
    what: &str,
    holds: impl Fn(&OwnReport) -> bool,
) -> OwnReport {
    let wait = async {
        loop {
            let report = reports.recv().await.expect("the engine is running");
            if holds(&report) {
                return report;
            }
        }
    };
    tokio::time::timeout(Duration::from_secs(10), wait)
        .await
        .unwrap_or_else(|_| panic!("timed out waiting for: {what}"))
}

fn engine() -> (Engine, mpsc::UnboundedReceiver<OwnReport>) {
    let (reports_tx, received) = mpsc::unbounded_channel();
    let report = Box::new(move |report| _ = reports_tx.send(report));
    let sinks = EngineSinks { report, lateness: Box::new(|_| {}) };
    let metrics = Arc::new(Metrics::new().unwrap());
    (Engine::new(Clock::start(), Tuning::default(), metrics, connectors().unwrap(), sinks), received)
}

#[tokio::test]
async fn refused_hung_and_5xx_targets_fail_and_recover() {
    const UP: &str = "HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n";
    let (first, first_in) = watch::channel(UP);
    let (second, second_in) = watch::channel(UP);
    let (first_port, second_port) = (backend(first_in).await, backend(second_in).await);
    let refused = listener().await.1.port();
    let target =
        |host: &str, port| Target { host: host.to_owned(), ..loopback_target(format!("e{port}"), port, check()) };
    // The second target is addressed by host name.
    let targets = vec![target("127.0.0.1", first_port), target("localhost", second_port), target("127.0.0.1", refused)];
    let references = vec![Reference { host: "127.0.0.1".to_owned(), port: first_port, network: "n".to_owned() }];
    let list = ProbeList { revision: Revision([9; 32]), targets, references, ..ProbeList::default() };
    let (lists, lists_in) = watch::channel(Some(Arc::new(list.clone())));
    let (engine, mut reports) = engine();
    let running = tokio::spawn(engine.run(lists_in));
    use TargetState::{Failing, Ok, Unseen};
    let seen = until(&mut reports, "all seen", |r| r.states == [Ok, Ok, Failing]).await;
    assert_eq!(seen.revision_short, list.revision.short());
    until(&mut reports, "the reference", |r| r.own.references_reached == 1).await;
    first.send_replace("HTTP/1.1 503 x\r\n\r\n");
    second.send_replace("");
    until(&mut reports, "returning errors and hung", |r| r.states == [Failing, Failing, Failing]).await;
    first.send_replace(UP);
    second.send_replace(UP);
    until(&mut reports, "back", |r| r.states == [Ok, Ok, Failing]).await;
    // With a new list, unchanged targets keep their state and changed ones are unseen.
    let mut next = list.clone();
    next.revision = Revision([10; 32]);
    next.targets.swap(0, 2);
    next.targets[1].assigned = false;
    lists.send_replace(Some(Arc::new(next)));
    let switched = until(&mut reports, "the new list", |r| r.revision_short == Revision([10; 32]).short()).await;
    assert_eq!(switched.states, [Failing, Unseen, Ok]);
    running.abort();
}

/// A prober sleeps until its first list, and does not count that as a pause.
#[tokio::test]
async fn loop_sleeps_until_first_list() {
    let (engine, mut reports) = engine();
    let metrics = engine.metrics();
    let (lists, lists_in) = watch::channel(None);
    let mut running = Box::pin(engine.run(lists_in));
    let mut polled = 0;
    let counted = std::future::poll_fn(|context| {
        polled += 1;
        running.as_mut().poll(context)
    });
    let waited = tokio::time::timeout(Duration::from_millis(PAUSE.0 + 100), counted).await;
    // Polled once at the start and once at the timeout.
    assert!(waited.is_err() && polled <= 2, "woken {polled} times");
    let list = ProbeList { revision: Revision([9; 32]), ..ProbeList::default() };
    lists.send_replace(Some(Arc::new(list)));
    let running = tokio::spawn(running);
    let received = until(&mut reports, "the list", |_| true).await;
    assert_eq!((received.own.unreliable, metrics.pauses.get()), (false, 0));
    running.abort();
}

/// A service whose health path always succeeds, and whose `/pay` returns `pay` to requests with the class header.
async fn shallow(pay: watch::Receiver<&'static str>) -> u16 {
    let (listener, address) = listener().await;
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut head = Vec::new();
            while !head.ends_with(b"\r\n\r\n") && stream.read_buf(&mut head).await.is_ok_and(|n| n > 0) {}
            let head = String::from_utf8_lossy(&head).into_owned();
            let is_user_request =
                head.starts_with("GET /pay HTTP/1.1\r\nhost: pay.example\r\n") && head.contains("\r\nx-class: eu\r\n");
            let status = match is_user_request {
                true => *pay.borrow(),
                false if head.starts_with("GET /up ") => "200 OK",
                false => "400 Bad Request",
            };
            let _ = stream.write_all(format!("HTTP/1.1 {status}\r\ncontent-length: 0\r\n\r\n").as_bytes()).await;
        }
    });
    address.port()
}

#[tokio::test]
async fn user_path_detects_service_with_only_a_working_health_path() {
    let (pay, pay_in) = watch::channel("200 OK");
    let port = shallow(pay_in).await;
    let user_path = UserPath {
        path: "/pay".to_owned(),
        tls: false,
        host: Some("pay.example".to_owned()),
        header: Some(("x-class".to_owned(), "eu".to_owned())),
        interval: Millis(60),
        timeout: Millis(1_000),
    };
    let check = HealthCheck { user_path: Some(user_path), ..check() };
    let target = loopback_target("e".to_owned(), port, check);
    let list = ProbeList { revision: Revision([9; 32]), targets: vec![target], ..ProbeList::default() };
    let (_lists, lists_in) = watch::channel(Some(Arc::new(list)));
    let (engine, mut reports) = engine();
    let metrics = engine.metrics();
    let running = tokio::spawn(engine.run(lists_in));
    until(&mut reports, "healthy", |r| r.states == [TargetState::Ok]).await;
    let errors = |counter: &prometheus::IntCounterVec| counter.with_label_values(&["status"]).get();
    // Both requests are valid before the failure is injected.
    let healthy = async {
        while metrics.user_path_probes.with_label_values(&["ok"]).get() < 3 {
            reports.recv().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(10), healthy).await.expect("the user path is probed");
    assert_eq!((errors(&metrics.probes), errors(&metrics.user_path_probes)), (0, 0));
    pay.send_replace("503 Service Unavailable");
    until(&mut reports, "gray by its user path", |r| r.states == [TargetState::UserPath]).await;
    assert_eq!(errors(&metrics.probes), 0, "the health path answers");
    assert!(errors(&metrics.user_path_probes) >= 3, "its own counter, after its own streak");
    assert_eq!(metrics.targets.with_label_values(&["user_path"]).get(), 1);
    pay.send_replace("200 OK");
    until(&mut reports, "healthy again", |r| r.states == [TargetState::Ok]).await;
    running.abort();
}

/// A fake server feed: its list, its join tokens, and whether it turns away probers that have another server.
struct FakeFeed(watch::Receiver<v1::TargetList>, Mutex<JoinTokens>, watch::Receiver<bool>);

const RING: &str = "00112233445566778899aabbccddeeff00112233445566778899aabbccddeeff\n";

#[tonic::async_trait]
impl ProberFeed for FakeFeed {
    type WatchStream = tonic::codegen::BoxStream<v1::TargetList>;
    async fn watch(&self, request: Request<v1::WatchTargets>) -> Result<Response<Self::WatchStream>, Status> {
        let v1::WatchTargets { have_revision, only, .. } = request.into_inner();
        let redirect = move |behind: bool| (behind && !only).then(|| Status::unavailable("ask another one"));
        if let Some(refusal) = redirect(*self.2.borrow()) {
            return Err(refusal);
        }
        let list = self.0.borrow().clone();
        let first = (have_revision != list.revision).then_some(Ok(list));
        let end = WatchStream::new(self.2.clone()).filter_map(move |behind| redirect(behind).map(Err));
        Ok(Response::new(Box::pin(tokio_stream::iter(first).chain(end))))
    }

    async fn join(&self, request: Request<v1::JoinRequest>) -> Result<Response<v1::JoinReply>, Status> {
        let redeemed = self.1.lock().unwrap().redeem(&request.into_inner(), RING, Mono(1));
        let refused = |e: RedeemTokenError| Status::permission_denied(e.to_string());
        redeemed.map(|(_, reply)| Response::new(reply)).map_err(refused)
    }

    async fn greet(&self, _: Request<v1::HandshakeRequest>) -> Result<Response<v1::HandshakeReply>, Status> {
        Err(Status::unimplemented("this fake takes no handshake"))
    }
}

/// Serves `lists` and returns the address.
async fn listen(lists: FakeFeed) -> SocketAddr {
    let (listener, address) = listener().await;
    let service = ProberFeedServer::new(lists);
    let incoming = TcpListenerStream::new(listener);
    tokio::spawn(tonic::transport::Server::builder().add_service(service).serve_with_incoming(incoming));
    address
}

/// Starts a server that has issued a join token for `v1`. Returns its address and the token.
async fn serve() -> (SocketAddr, String) {
    let mut open = JoinTokens::default();
    let token = open.issue(Name::new("v1").unwrap(), Millis(60_000), [3; TOKEN_BYTES], Mono(0)).unwrap();
    let (_, lists) = watch::channel(wire(7, &[80]));
    (listen(FakeFeed(lists, Mutex::new(open), watch::channel(false).1)).await, token)
}

#[tokio::test]
async fn join_token_fetches_keyring_once() {
    let folder = tempfile::tempdir().unwrap();
    let file = |name: &str| folder.path().join(name);
    let (address, token) = serve().await;
    let dead = listener().await.1;
    let servers: Vec<_> = [dead, address].iter().map(|a| server(&format!("http://{a}"), false).unwrap()).collect();
    let write = |name: &str, text: &str, mode: u32| {
        std::fs::write(file(name), text).unwrap();
        std::fs::set_permissions(file(name), std::fs::Permissions::from_mode(mode)).unwrap();
    };
    let (v1, v2) = (Name::new("v1").unwrap(), Name::new("v2").unwrap());
    let refusal = async |keyring: &str, token: &str, vantage: &Name| {
        let joined = join::keyring(&file(keyring), &file(token), vantage, &servers[1..]).await;
        assert!(!file(keyring).exists(), "nothing is written");
        format!("{:#}", joined.expect_err("the join must fail"))
    };
    write("open", &token, 0o644);
    assert!(refusal("a", "open", &v1).await.contains("chmod 600"));
    write("cut", &token[..40], 0o600);
    assert!(refusal("a", "cut", &v1).await.contains("invalid join token"));
    write("token", &format!("{token}\n"), 0o600);
    assert!(refusal("a", "token", &v2).await.contains("not valid for vantage `v2`"));

    join::keyring(&file("a"), &file("token"), &v1, &servers).await.expect("joins despite the dead server");
    assert_eq!(std::fs::read_to_string(file("a")).unwrap(), RING);
    assert_eq!(std::fs::metadata(file("a")).unwrap().permissions().mode() & 0o777, 0o600);
    assert!(refusal("b", "token", &v1).await.contains("used already"));
    join::keyring(&file("a"), &file("token"), &v1, &servers).await.expect("a keyring that is there needs no token");
}

#[tokio::test]
async fn feed_skips_dead_server_and_caches_list() {
    let folder = tempfile::tempdir().unwrap();
    let (_behind, is_behind) = watch::channel(false);
    let (_lists, lists_in) = watch::channel(wire(7, &[80]));
    let address = listen(FakeFeed(lists_in, Mutex::default(), is_behind)).await;
    let dead = listener().await.1;
    let (running, mut seen) = follow(&[dead, address], Some(folder.path().to_owned()));
    let list = next(&mut seen).await;
    assert_eq!(list.revision, Revision([7; 32]));
    assert_eq!(targets::load_cache(folder.path()).unwrap().as_ref(), Some(&*list));
    running.abort();
}

/// Starts a target feed from these servers and returns the lists it accepts.
fn follow(
    servers: &[SocketAddr],
    state_dir: Option<PathBuf>,
) -> (tokio::task::JoinHandle<()>, watch::Receiver<Option<Arc<ProbeList>>>) {
    let (lists, seen) = watch::channel(None);
    let servers = servers.iter().map(|a| server(&format!("http://{a}"), false).unwrap()).collect();
    let feed = TargetFeed { vantage: Name::new("v1").unwrap(), servers, state_dir, lists };
    (tokio::spawn(feed.run()), seen)
}

/// Waits for the next list, which is never `None`.
async fn next(seen: &mut watch::Receiver<Option<Arc<ProbeList>>>) -> Arc<ProbeList> {
    tokio::time::timeout(Duration::from_secs(10), seen.changed()).await.expect("in time").unwrap();
    seen.borrow_and_update().clone().expect("a list")
}

#[tokio::test]
async fn feed_switches_server_when_turned_away_and_keeps_its_list() {
    let (behind, is_behind) = watch::channel(false);
    let (_current, is_current) = watch::channel(false);
    let old = listen(FakeFeed(watch::channel(wire(7, &[80])).1, Mutex::default(), is_behind)).await;
    let new = listen(FakeFeed(watch::channel(wire(8, &[80, 81])).1, Mutex::default(), is_current)).await;
    let (running, mut seen) = follow(&[old, new], None);
    assert_eq!(next(&mut seen).await.revision, Revision([7; 32]));
    behind.send_replace(true);
    assert_eq!(next(&mut seen).await.revision, Revision([8; 32]), "the other server's list, with nothing in between");
    running.abort();
    // A prober with no other server keeps being served.
    let (running, mut seen) = follow(&[old], None);
    assert_eq!(next(&mut seen).await.revision, Revision([7; 32]));
    running.abort();
}
