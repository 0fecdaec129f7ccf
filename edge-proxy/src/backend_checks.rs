//! Checks whether this proxy reaches backends, for the probers. See [`tidegate_proto::backend_check`].
//!
//! A request only reads the last results. Each check runs at its own interval for as long as someone reads it, so callers
//! can neither send anything to a backend nor add load.

use crate::model::ClusterSpec;
use crate::pool::{self, Multiplexed};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tidegate_proto::backend_check::{BackendCheck, USER_AGENT};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// A check ends after this many rounds without a reader.
const UNREAD_ROUNDS_MAX: u32 = 400;
const INTERVAL_MIN_MS: u64 = 100;
/// Limits on reading the rest of a response. Closing sooner would reset the connection, which backends log.
const DRAIN_BYTES: u64 = 64 * 1024;
const DRAIN_TIME: Duration = Duration::from_millis(50);

#[derive(Debug)]
struct RunningCheck {
    settings: BackendCheck,
    has_passed: Option<bool>,
    unread_rounds: u32,
}

/// By ID.
#[derive(Debug, Default, Clone)]
pub(crate) struct BackendChecks(Arc<Mutex<BTreeMap<u64, RunningCheck>>>);

/// The hosts that one round tries.
pub(crate) struct CheckedHosts {
    pub(crate) spec: Arc<ClusterSpec>,
    pub(crate) hostnames: BTreeMap<SocketAddr, String>,
}

/// Returns `None` while the check's cluster is unknown.
pub(crate) type FindHosts = Arc<dyn Fn(&BackendCheck) -> Option<CheckedHosts> + Send + Sync>;

impl BackendChecks {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, RunningCheck>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The header with the results of `checks`. Starts those that are not running.
    pub(crate) fn results(&self, checks: &[BackendCheck], find_hosts: &FindHosts) -> String {
        let mut all = self.lock();
        let mut results = Vec::new();
        for check in checks {
            let running = all.entry(check.id).or_insert_with(|| {
                tokio::spawn(self.clone().run(check.clone(), Arc::clone(find_hosts)));
                RunningCheck { settings: check.clone(), has_passed: None, unread_rounds: 0 }
            });
            running.settings.clone_from(check);
            running.unread_rounds = 0;
            results.extend(running.has_passed.map(|has_passed| format!("{:x}={}", check.id, u8::from(has_passed))));
        }
        results.join(",")
    }

    /// A check that no prober has started has not failed. Reading keeps the others running, should the probers be gone.
    pub(crate) fn have_all_failed(&self, ids: &[u64]) -> bool {
        let mut all = self.lock();
        let mut failures = 0;
        for id in ids {
            if let Some(running) = all.get_mut(id) {
                running.unread_rounds = 0;
                failures += usize::from(running.has_passed == Some(false));
            }
        }
        failures == ids.len()
    }

    async fn run(self, mut check: BackendCheck, find_hosts: FindHosts) {
        loop {
            let has_passed = match find_hosts(&check) {
                Some(hosts) => Some(reaches_any(&check, hosts).await),
                None => None,
            };
            let Some(latest) = self.record(check.id, has_passed) else { return };
            check = latest;
            sleep(Duration::from_millis(check.interval_ms.max(INTERVAL_MIN_MS))).await;
        }
    }

    /// Returns the settings for the next round, or `None` if the check has ended.
    fn record(&self, id: u64, has_passed: Option<bool>) -> Option<BackendCheck> {
        let mut all = self.lock();
        let running = all.get_mut(&id)?;
        running.has_passed = has_passed;
        running.unread_rounds += 1;
        if running.unread_rounds < UNREAD_ROUNDS_MAX {
            return Some(running.settings.clone());
        }
        all.remove(&id);
        None
    }
}

async fn reaches_any(check: &BackendCheck, hosts: CheckedHosts) -> bool {
    let limit = Duration::from_millis(check.timeout_ms);
    let mut attempts = JoinSet::new();
    for (address, hostname) in hosts.hostnames {
        let attempt = try_host(check.clone(), address, hostname, Arc::clone(&hosts.spec));
        attempts.spawn(timeout(limit, attempt));
    }
    attempts.join_all().await.contains(&Ok(Some(())))
}

/// Returns `Some` for any response. It opens a new connection, because firewalls and new certificates spare open ones.
async fn try_host(check: BackendCheck, address: SocketAddr, hostname: String, spec: Arc<ClusterSpec>) -> Option<()> {
    let mut connection = pool::connect(address, &hostname, &spec).await.ok()?;
    let path = &check.path;
    if path.is_empty() {
        return Some(());
    }
    let host = [check.host, hostname, address.to_string()].into_iter().find(|name| !name.is_empty())?;
    if spec.http2 {
        let scheme = if spec.tls.is_some() { "https" } else { "http" };
        let mut request = http::Request::get(format!("{scheme}://{host}{path}")).header("user-agent", USER_AGENT);
        for (name, value) in &check.headers {
            request = request.header(name, value);
        }
        let mut connection = Multiplexed::start(connection).await.ok()?;
        let (response, _) = connection.sender.send_request(request.body(()).ok()?, true).ok()?;
        return response.await.ok().map(drop);
    }
    let extra: Vec<String> = check.headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
    let extra = extra.concat();
    let request =
        format!("GET {path} HTTP/1.1\r\nhost: {host}\r\nuser-agent: {USER_AGENT}\r\n{extra}connection: close\r\n\r\n");
    connection.write_all(request.as_bytes()).await.ok()?;
    connection.flush().await.ok()?;
    let mut start = [0; 5];
    connection.read_exact(&mut start).await.ok()?;
    let _ = timeout(DRAIN_TIME, tokio::io::copy(&mut connection.take(DRAIN_BYTES), &mut tokio::io::sink())).await;
    (start == *b"HTTP/").then_some(())
}
