//! `notice watch` against mock metadata services, which follow the providers' documentation, and a mock server.

use crate::tidegate;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::{Child, Stdio};
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::mpsc::{self, Receiver};
use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(30);
const NOTICES: &str = "/v1/notices";
const REPORTS: &str = "/v1/notices/watchers";

/// The target and the body of a request.
fn read_request(stream: &TcpStream) -> Option<(String, String)> {
    let mut reader = BufReader::new(stream);
    let head: Vec<String> = reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let body = std::io::read_to_string(reader.take(length.unwrap_or(0))).ok()?;
    Some((head.first()?.split(' ').nth(1)?.to_owned(), body))
}

/// Serves each connection on its own thread. `answer` returns the status and the body, which is also the ETag if it is
/// one word.
fn serve(answer: impl Fn(&str, &str) -> (u16, String) + Send + Sync + 'static) -> String {
    let (listener, answer) = (TcpListener::bind("127.0.0.1:0").unwrap(), Arc::new(answer));
    let url = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for mut stream in listener.incoming().map_while(Result::ok) {
            let answer = Arc::clone(&answer);
            std::thread::spawn(move || {
                let (target, body) = read_request(&stream)?;
                let (status, body) = answer(&target, &body);
                let etag = if body.chars().all(char::is_alphabetic) { body.as_str() } else { "0" };
                let head = format!("etag: {etag}\r\ncontent-length: {}", body.len());
                write!(stream, "HTTP/1.1 {status} X\r\nconnection: close\r\n{head}\r\n\r\n{body}").ok()
            });
        }
    });
    url
}

struct Watcher {
    process: Child,
    /// Requests that the mock server received, without dry runs.
    requests: Receiver<(String, Value)>,
}

impl Watcher {
    fn start(cloud: &str, metadata: &str) -> Self {
        let (sender, requests) = mpsc::channel();
        let server = serve(move |target, body| {
            let body: Value = serde_json::from_str(body).unwrap();
            if body["dry_run"] != true {
                let _ = sender.send((target.to_owned(), body));
            }
            (200, json!({ "api_version": "tidegate/v1", "changed": false, "sentences": [] }).to_string())
        });
        let args = ["notice", "watch", "web-1", "--cloud", cloud, "--metadata", metadata, "--server", &server];
        Self { process: tidegate(&args).stderr(Stdio::null()).spawn().unwrap(), requests }
    }

    /// The next notice, or the next report that has a finding.
    fn next(&self) -> (String, Value) {
        let mut requests = std::iter::repeat_with(|| self.requests.recv_timeout(TIMEOUT).expect("a request"));
        requests.find(|(path, body)| path == NOTICES || body["clear"] == true || body["error"].is_string()).unwrap()
    }

    #[track_caller]
    fn expect_clear(&self) {
        let (path, body) = self.next();
        assert!(path == REPORTS && body["clear"] == true, "{path}: {body}");
    }

    fn terminate(&mut self) -> Option<i32> {
        kill(Pid::from_raw(self.process.id() as i32), Signal::SIGTERM).unwrap();
        self.process.wait().unwrap().code()
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// A mock of `instance/preempted`, whose long polls report themselves and wait for [`Self::preempt`].
struct MockGce {
    url: String,
    preempted: Arc<(Mutex<bool>, Condvar)>,
    long_polls: Receiver<()>,
}

impl MockGce {
    fn start() -> Self {
        let (preempted, (waiting, long_polls)) = (Arc::<(Mutex<bool>, Condvar)>::default(), mpsc::channel());
        let shared = Arc::clone(&preempted);
        let url = serve(move |target, _| {
            let mut value = shared.0.lock().unwrap();
            if target.contains("wait_for_change=true&last_etag=FALSE&timeout_sec=") && !*value {
                let _ = waiting.send(());
                value = shared.1.wait_timeout(value, TIMEOUT).unwrap().0;
            }
            (200, if *value { "TRUE" } else { "FALSE" }.to_owned())
        });
        Self { url, preempted, long_polls }
    }

    /// Sets the value once a long poll is waiting, and ends that poll if `answers`.
    fn preempt(&self, answers: bool) {
        self.long_polls.recv_timeout(TIMEOUT).expect("a long poll");
        *self.preempted.0.lock().unwrap() = true;
        if answers {
            self.preempted.1.notify_all();
        }
    }
}

#[test]
fn gcp_preemption_arrives_by_long_poll() {
    let gce = MockGce::start();
    let watcher = Watcher::start("gcp", &gce.url);
    watcher.expect_clear();
    gce.preempt(true);
    let (path, notice) = watcher.next();
    assert!(path == NOTICES && notice["for_ms"].as_u64() > Some(300_000), "{notice}");
}

#[test]
fn gcp_preemption_with_immediate_shutdown_is_never_missed() {
    let runs: Vec<_> = (0..18).map(|_| MockGce::start()).map(|gce| (Watcher::start("gcp", &gce.url), gce)).collect();
    for (run, (mut watcher, gce)) in runs.into_iter().enumerate() {
        // In every second run the long poll never returns, so only the last poll can find the notice.
        gce.preempt(run % 2 == 0);
        assert_eq!(watcher.terminate(), Some(0), "run {run}");
        assert!(watcher.requests.try_iter().any(|(path, _)| path == NOTICES), "run {run}");
    }
}

#[test]
fn ordinary_shutdown_sends_no_notice() {
    let mut watcher = Watcher::start("gcp", &MockGce::start().url);
    watcher.expect_clear();
    assert_eq!(watcher.terminate(), Some(0));
    assert!(watcher.requests.try_iter().all(|(path, _)| path == REPORTS));
}

/// The answer of any of the three services, with a notice due at `(AWS time, Azure time)` or without one. Azure's is empty
/// once the event has started.
fn metadata(target: &str, due: Option<(&str, &str)>) -> (u16, String) {
    let event = |(_, date)| json!({ "EventType": "Reboot", "Resources": ["vm1"], "NotBefore": date });
    match (target.split('?').next().unwrap(), due) {
        ("/latest/api/token" | "/metadata/instance/compute/name", _) => (200, "vm1".to_owned()),
        ("/latest/meta-data/spot/instance-action", Some((time, _))) => {
            (200, json!({ "action": "stop", "time": time }).to_string())
        }
        ("/metadata/scheduledevents", _) => (200, json!({ "Events": Vec::from_iter(due.map(event)) }).to_string()),
        ("/computeMetadata/v1/instance/preempted", _) => (200, due.map_or("FALSE", |_| "TRUE").to_owned()),
        _ => (404, String::new()),
    }
}

#[test]
fn withdrawn_notice_is_reported_as_clear() {
    let scheduled = Arc::new(AtomicBool::new(true));
    let due = Some(("2099-01-01T00:00:00Z", ""));
    let shared = Arc::clone(&scheduled);
    let url = serve(move |target, _| metadata(target, due.filter(|_| shared.load(SeqCst))));
    let watchers = ["aws", "azure", "gcp"].map(|cloud| Watcher::start(cloud, &url));
    watchers.iter().for_each(|watcher| assert_eq!(watcher.next().0, NOTICES));
    scheduled.store(false, SeqCst);
    for mut watcher in watchers {
        let report = std::iter::repeat_with(|| watcher.next()).take(30).find(|(path, _)| path == REPORTS);
        assert_eq!(report.unwrap().1["clear"], true);
        assert_eq!(watcher.terminate(), Some(0));
    }
}

#[test]
fn notice_from_months_ago_is_reported_as_stale_and_not_relayed() {
    let url = serve(|target, _| metadata(target, Some(("2024-11-01T12:00:00Z", "Fri, 01 Nov 2024 12:00:00 GMT"))));
    for cloud in ["aws", "azure"] {
        let mut watcher = Watcher::start(cloud, &url);
        let (_, report) = watcher.next();
        assert!(report["error"].as_str().unwrap().contains("stale: it was due at 2024-11-01T12:00:00Z"), "{report}");
        watcher.terminate();
        assert!(watcher.requests.try_iter().all(|(path, _)| path == REPORTS));
    }
}

#[test]
fn slow_first_answer_of_azure_is_waited_for() {
    let url = serve(|target, _| {
        if target.contains("scheduledevents") {
            // Longer than the timeout of later polls.
            std::thread::park_timeout(Duration::from_secs(3));
        }
        metadata(target, None)
    });
    let watcher = Watcher::start("azure", &url);
    let (path, report) = watcher.next();
    assert!(path == REPORTS && report["clear"] == true, "{report}");
    let error = watcher.next().1["error"].to_string();
    assert!(error.contains("in time") && !error.contains("`timeout`"), "{error}");
}

#[test]
fn refusal_is_reported_with_a_hint_that_applies_to_a_watcher() {
    let url = serve(|_, _| (403, String::new()));
    for (cloud, hint) in [("aws", "--http-endpoint enabled"), ("azure", "proxy"), ("gcp", "proxy")] {
        let error = Watcher::start(cloud, &url).next().1["error"].to_string();
        assert!(error.contains("403") && error.contains(hint) && !error.contains("keyFile"), "{error}");
    }
}
