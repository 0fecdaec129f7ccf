//! Tests backends on loopback: capacity limits, residency rejections and fault modes.

use super::*;
use crate::raw::read_lines;

fn spec(dir: &Path, workers: usize) -> BackendSpec {
    let port = std::net::TcpListener::bind("127.0.0.1:0").and_then(|l| l.local_addr()).expect("port");
    let set = |names: &[&str]| names.iter().map(|n| (*n).to_owned()).collect::<BTreeSet<_>>();
    BackendSpec {
        region: "gcp/europe-west1".into(),
        jurisdiction: "BE".into(),
        endpoints: BTreeMap::from([("one".to_owned(), port)]),
        classes: BTreeMap::from([("eu".to_owned(), set(&["DE", "NL"])), ("open".to_owned(), set(&[]))]),
        workers,
        service_ms: 20,
        raw: dir.join("backend.jsonl"),
        control: dir.join("control"),
        gateway_of: None,
        calls: Vec::new(),
        tls: None,
    }
}

async fn get(http: &reqwest::Client, address: SocketAddr, path: &str, class: &str, id: &str) -> u16 {
    let request = http.get(format!("http://{address}{path}")).header(CLASS_HEADER, class);
    let response = request.header(ID_HEADER, id).header(PROXY_HEADER, "envoy").send().await;
    response.map_or(0, |a| a.status().as_u16())
}

async fn start_backend(workers: usize) -> (tempfile::TempDir, BackendSpec, SocketAddr) {
    let dir = tempfile::tempdir().expect("dir");
    let spec = spec(dir.path(), workers);
    let address = spec.endpoints["one"];
    let running = spec.clone();
    tokio::spawn(async move { serve(running).await.expect("serve") });
    let control = spec.control.clone();
    let poll = || async { send_command(&control, "erring off").await.ok() };
    crate::wait::until_some("the backend", std::time::Duration::from_secs(10), poll).await.expect("the backend starts");
    (dir, spec, address)
}

async fn health(address: SocketAddr) -> u16 {
    let http = reqwest::Client::builder().no_proxy().build().expect("client");
    http.get(format!("http://{address}/healthz")).send().await.map_or(0, |response| response.status().as_u16())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejects_and_records_forbidden_classes() {
    let (_dir, spec, address) = start_backend(4).await;
    let http = reqwest::Client::new();
    assert_eq!(get(&http, address, "/", "open", "a").await, 200);
    assert_eq!(get(&http, address, "/", "eu", "b").await, 421);
    assert_eq!(get(&http, address, "/", "", "c").await, 421, "an unknown class is forbidden if any class is");
    send_command(&spec.control, "erring on").await.expect("command");
    assert_eq!(get(&http, address, "/", "open", "d").await, 503);
    assert_eq!(health(address).await, 503, "error mode returns 503 for health checks too");
    send_command(&spec.control, "erring off").await.expect("command");
    send_command(&spec.control, "health /elsewhere").await.expect("command");
    assert_eq!(health(address).await, 404);
    let lines: Vec<BackendLine> = read_lines(&spec.raw).expect("lines");
    let served: Vec<(String, u16, bool)> = lines
        .into_iter()
        .filter_map(|l| if let BackendLine::Request(s) = l { Some((s.id, s.status, s.forbidden)) } else { None })
        .collect();
    let expected = [("a", 200, false), ("b", 421, true), ("c", 421, true), ("d", 503, false)];
    assert_eq!(served, expected.map(|(i, s, f)| (i.to_owned(), s, f)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn queues_above_its_workers_and_refuses_above_the_queue() {
    let (_dir, _, address) = start_backend(1).await;
    // One worker, 20 ms per request and a queue of 25: about half of 60 concurrent requests succeed.
    let http = reqwest::Client::new();
    let request = async |n: usize| get(&http, address, "/", "open", &n.to_string()).await;
    let statuses = futures::future::join_all((0..60).map(request)).await;
    let (good, full) = (statuses.iter().filter(|s| **s == 200).count(), statuses.iter().filter(|s| **s == 503).count());
    assert!((10..=40).contains(&good), "{good} succeeded");
    assert_eq!(good + full, 60);
}

#[tokio::test]
async fn capacity_survives_cancelled_requests() {
    let pool = WorkerPool::new(&BackendSpec { workers: 3, service_ms: 11, ..BackendSpec::default() });
    let burst = || futures::future::join_all((0..200).map(|_| pool.work()));
    for _ in 0..5 {
        assert!(futures::FutureExt::now_or_never(burst()).is_none());
    }
    // One request starts every 4 ms, for as long as the others may wait.
    let served = burst().await.iter().filter(|served| **served).count();
    assert!(served >= 120, "{served}");
}

#[test]
fn gray_mode_fails_12_percent_and_slows_one_in_twelve() {
    for start in [0_u64, 700] {
        assert_eq!((start..start + 100).filter(|n| fails_when_gray(*n)).count(), 12);
        assert_eq!((start..start + 300).filter(|n| is_slow_when_gray(*n)).count(), 25);
    }
    let in_a_row = |n: &u64| (*n..n + 3).all(fails_when_gray);
    assert!((0..10_000).any(|n| in_a_row(&n)), "three failures in a row, which eject an endpoint, must occur");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shallow_mode_fails_data_but_passes_health_checks() {
    let (_dir, spec, address) = start_backend(4).await;
    let http = reqwest::Client::builder().no_proxy().build().expect("client");
    for (command, expected) in [("shallow on", 503), ("shallow off", 200)] {
        send_command(&spec.control, command).await.expect("command");
        assert_eq!(get(&http, address, "/", "open", command).await, expected, "{command}");
        assert_eq!(health(address).await, 200, "{command}");
    }
    send_command(&spec.control, "gray on").await.expect("command");
    let mut failed = 0;
    for n in 0..100 {
        failed += u64::from(get(&http, address, "/", "open", &format!("gray-{n}")).await == 500);
        assert_eq!(health(address).await, 200);
    }
    assert_eq!(failed, 12, "failures per hundred requests");
}
