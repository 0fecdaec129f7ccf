//! A running Envoy on loopback, configured from files. Skipped, with a message, if Envoy is not installed.

use super::envoy::{envoy_installed, params};
use super::fixture::{EDGE_DE, EDGE_US, PER_REGION, fleet, plan};
use crate::bootstrap::{Source, envoy, files};
use crate::translate;
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

/// Kills the process on drop.
pub(super) struct EnvoyProcess(Child);
impl Drop for EnvoyProcess {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Retries until `attempt` returns a value, for at most ten seconds.
pub(super) fn until<T>(what: &str, mut attempt: impl FnMut() -> Option<T>) -> T {
    for _ in 0..500 {
        if let Some(found) = attempt() {
            return found;
        }
        std::thread::park_timeout(Duration::from_millis(20));
    }
    panic!("timed out after ten seconds waiting for {what}")
}

/// A region's backend. Counts requests, holds `/stream` open until `end`, and drops all connections when `dead`.
#[derive(Default)]
pub(super) struct RegionBackend {
    pub(super) requests: AtomicUsize,
    pub(super) end: AtomicBool,
    pub(super) dead: AtomicBool,
}

impl RegionBackend {
    /// Serves on a free port and returns it. The body of each response is `region`.
    pub(super) fn start(self: &Arc<Self>, region: usize) -> u16 {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let port = listener.local_addr().expect("bound").port();
        let backend = Arc::clone(self);
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let backend = Arc::clone(&backend);
                std::thread::spawn(move || backend.serve(stream, region));
            }
        });
        port
    }

    fn serve(&self, mut stream: TcpStream, region: usize) -> Option<()> {
        let mut reader = BufReader::new(stream.try_clone().ok()?);
        loop {
            let mut head = String::new();
            while !head.ends_with("\r\n\r\n") {
                if reader.read_line(&mut head).unwrap_or(0) == 0 {
                    return None;
                }
            }
            self.requests.fetch_add(1, Ordering::SeqCst);
            if self.dead.load(Ordering::SeqCst) {
                return None;
            }
            if head.starts_with("GET /stream") && !self.end.load(Ordering::SeqCst) {
                stream.write_all(b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n").ok()?;
                while !self.end.load(Ordering::SeqCst) {
                    stream.write_all(format!("1\r\n{region}\r\n").as_bytes()).ok()?;
                    std::thread::park_timeout(Duration::from_millis(20));
                }
                stream.write_all(b"0\r\n\r\n").ok()?;
            } else {
                // One write: several small ones would each wait for the other side's delayed acknowledgement.
                stream.write_all(format!("HTTP/1.1 200 OK\r\ncontent-length: 1\r\n\r\n{region}").as_bytes()).ok()?;
            }
        }
    }
}

/// Connects and sends `request`. Reads from the returned stream time out after five seconds.
pub(super) fn send(to: SocketAddr, request: &str) -> Option<TcpStream> {
    let mut stream = TcpStream::connect(to).ok()?;
    stream.set_read_timeout(Some(Duration::from_secs(5))).ok()?;
    stream.write_all(request.as_bytes()).ok()?;
    Some(stream)
}

/// Sends one request and returns the head and the body of the response.
pub(super) fn http_request(to: SocketAddr, method: &str, path: &str, headers: &str) -> Option<(String, String)> {
    let request = format!("{method} {path} HTTP/1.1\r\n{headers}connection: close\r\ncontent-length: 0\r\n\r\n");
    let mut all = String::new();
    send(to, &request)?.read_to_string(&mut all).ok()?;
    let (head, body) = all.split_once("\r\n\r\n")?;
    Some((head.to_owned(), body.to_owned()))
}

/// Starts Envoy. Returns the process and its admin and listener addresses.
pub(super) fn launch(dir: &Path, bootstrap: &serde_json::Value) -> (EnvoyProcess, SocketAddr, SocketAddr) {
    let config = dir.join("bootstrap.json");
    std::fs::write(&config, bootstrap.to_string()).expect("written");
    let admin_at = dir.join("admin");
    let child = Command::new("envoy")
        .args(["--concurrency", "1", "--use-dynamic-base-id", "--log-level", "error"])
        .arg("-c")
        .arg(&config)
        .arg("--admin-address-path")
        .arg(&admin_at)
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .expect("starts");
    let running = EnvoyProcess(child);
    let admin: SocketAddr = until("an admin address", || std::fs::read_to_string(&admin_at).ok()?.trim().parse().ok());
    // Envoy lists a listener before its workers serve it, so also wait for a response.
    let edge = until("a listener that takes requests", || {
        let (_, body) = http_request(admin, "GET", "/listeners", "host: admin\r\n")?;
        let edge = body.lines().find_map(|line| line.strip_prefix("edge::")?.trim().parse().ok())?;
        http_request(edge, "GET", "/", "host: nobody.example\r\n").map(|_| edge)
    });
    (running, admin, edge)
}

/// Weights are honoured and refusals give a reason. When all of priority 0 is down, the first spill ring takes the
/// traffic, and no later ring or forbidden location sees a request.
#[test]
fn a_running_envoy_follows_the_plan_and_its_spill_order() {
    if !envoy_installed() {
        return;
    }
    let mut fleet = fleet();
    fleet.services[0].listener.port = 0;
    for (i, endpoint) in fleet.endpoints.iter_mut().enumerate() {
        endpoint.host = "127.0.0.1".to_owned();
        let region = i / PER_REGION;
        // Belgium is down: its port is bound and released at once.
        endpoint.port = match region {
            3 => TcpListener::bind("127.0.0.1:0").and_then(|l| l.local_addr()).expect("a port").port(),
            _ => Arc::new(RegionBackend { end: true.into(), ..RegionBackend::default() }).start(region),
        };
    }
    let resources = translate(&fleet, &plan(&fleet)).expect("translates");
    let dir = tempfile::tempdir().expect("a directory");
    for (name, content) in files(&resources[EDGE_DE.at()]) {
        std::fs::write(dir.path().join(name), content).expect("written");
    }
    let by_file = envoy(&params(Source::Files(dir.path().display().to_string())));
    let (_running, _, edge) = launch(dir.path(), &by_file);
    let eu = "host: payroll.example:8080\r\nx-residency: eu\r\n";
    let mut seen: BTreeMap<String, usize> = BTreeMap::new();
    for _ in 0..100 {
        let (head, body) = http_request(edge, "GET", "/", eu).expect("an answer");
        assert!(head.starts_with("HTTP/1.1 200"), "{head}");
        *seen.entry(body).or_default() += 1;
    }
    // Envoy picks localities by weighted round robin, from an arbitrary starting point.
    let first = seen.get("0").copied().unwrap_or(0);
    assert!(first.abs_diff(60) <= 3 && seen.keys().all(|k| k == "0" || k == "1"), "60 % and 40 %: {seen:?}");

    let open = "host: open.example\r\n";
    // Priority 0 of `open` is only Belgium. Some requests fail until both its hosts are ejected; then the spill ring
    // takes over.
    until("the spill ring", || http_request(edge, "POST", "/", open).filter(|(head, _)| head.contains(" 200")));
    for method in ["GET", "POST"].repeat(20) {
        let (head, body) = http_request(edge, method, "/", open).expect("an answer");
        assert!(head.starts_with("HTTP/1.1 200") && (body == "0" || body == "1"), "{head} {body}");
    }
    // A WebSocket's handshake reaches the backend on every route, but only as a GET.
    let upgrade = format!("{eu}connection: upgrade\r\nupgrade: websocket\r\n");
    for (method, path, status) in [("GET", "/", 200), ("GET", "/stream", 200), ("POST", "/", 403)] {
        let (head, _) = http_request(edge, method, path, &upgrade).expect("an answer");
        assert!(head.starts_with(&format!("HTTP/1.1 {status}")), "{method} {path}: {head}");
    }
    let (head, _) = http_request(edge, "GET", "/", "host: payroll.example\r\nx-residency: us-ca\r\n").unwrap();
    assert!(head.starts_with("HTTP/1.1 451") && head.contains("x-tidegate-refusal: jurisdiction"), "{head}");
    let two_classes = "host: payroll.example\r\nx-residency: eu\r\nx-residency: us-ca\r\n";
    let (head, _) = http_request(edge, "GET", "/", two_classes).unwrap();
    assert!(head.contains("x-tidegate-refusal: no-class"), "{head}");
    assert_eq!(resources[EDGE_US.at()].clusters.len(), 1);
}
