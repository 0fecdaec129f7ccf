//! A client for the parts of the operator API that scenarios use.

use crate::clock::{monotonic_ns, now_ns};
use crate::raw::{LineWriter, ServerLine};
use futures::StreamExt;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tidegate_api::{
    DatabaseLine, Databases, DecisionDetail, Document, Done, DrainAnswer, DrainRequest, DrainState, Drains, Edges,
    EventLine, ReloadRequest, Replay, RestoreRequest, RolloutLine, Rollouts, Splits, Status, Verdicts, WorkloadLine,
    Workloads,
};

/// Traffic split of one class for one client group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Split {
    /// For example `payroll/eu`.
    pub class: String,
    pub group: String,
    /// `routed`, `wrong-jurisdiction`, `no-place`.
    pub serving: String,
    /// Share that is shed, in basis points.
    pub shed_bps: u64,
    /// Region → basis points.
    pub shares: BTreeMap<String, u64>,
}

impl Split {
    pub(crate) fn share(&self, region: &str) -> u64 {
        self.shares.get(region).copied().unwrap_or(0)
    }

    /// The split of the same class and client group in another plan.
    pub(crate) fn counterpart<'a>(&self, plan: &'a [Self]) -> Option<&'a Self> {
        plan.iter().find(|other| other.class == self.class && other.group == self.group)
    }
}

/// Operator API client. With several servers, it queries the currently selected one.
#[derive(Debug, Clone)]
pub struct ApiClient {
    bases: Arc<[String]>,
    selected: Arc<AtomicUsize>,
    token: String,
    http: reqwest::Client,
}

impl ApiClient {
    /// Selects the first of `apis`.
    pub fn new(apis: &[SocketAddr], token: &str) -> anyhow::Result<Self> {
        let http = crate::http_client(Duration::from_secs(5))?;
        let bases = apis.iter().map(|api| format!("http://{api}")).collect();
        Ok(Self { bases, selected: Arc::default(), token: token.to_owned(), http })
    }
    /// Like [`Self::new`], for servers with certificates from `ca`.
    pub(crate) fn with_ca(apis: &[SocketAddr], token: &str, ca: &Path) -> anyhow::Result<Self> {
        let client = reqwest::Client::builder().timeout(Duration::from_secs(5)).no_proxy();
        let http = client.tls_certs_only(reqwest::Certificate::from_pem_bundle(&std::fs::read(ca)?)?).build()?;
        let bases = apis.iter().map(|api| format!("https://{api}")).collect();
        Ok(Self { bases, selected: Arc::default(), token: token.to_owned(), http })
    }
    /// Selects server `i` for this client and all its clones.
    pub(crate) fn select(&self, i: usize) {
        self.selected.store(i.min(self.bases.len().saturating_sub(1)), Ordering::Relaxed);
    }
    /// Returns an independent client for server `i`.
    pub(crate) fn at(&self, i: usize) -> Self {
        let client = Self { selected: Arc::default(), ..self.clone() };
        client.select(i);
        client
    }
    fn base(&self) -> &str {
        &self.bases[self.selected.load(Ordering::Relaxed)]
    }
    pub async fn get<T: DeserializeOwned>(&self, path: &str) -> anyhow::Result<T> {
        let response = self.http.get(format!("{}{path}", self.base())).bearer_auth(&self.token).send().await?;
        read(path, response).await
    }
    pub async fn post<B: Serialize + Sync, T: DeserializeOwned>(&self, path: &str, body: &B) -> anyhow::Result<T> {
        let request = self.http.post(format!("{}{path}", self.base())).bearer_auth(&self.token);
        // A reload plans every contingency before it responds.
        read(path, request.json(body).timeout(Duration::from_secs(30)).send().await?).await
    }
    /// The server's Prometheus metrics.
    pub async fn metrics(&self) -> anyhow::Result<String> {
        let response = self.http.get(format!("{}/metrics", self.base())).bearer_auth(&self.token).send().await?;
        Ok(response.error_for_status()?.text().await?)
    }
    pub async fn status(&self) -> anyhow::Result<Status> {
        self.get("/v1/status").await
    }
    pub(crate) async fn edges(&self) -> anyhow::Result<Edges> {
        self.get("/v1/edges").await
    }
    pub(crate) async fn database(&self, name: &str) -> anyhow::Result<DatabaseLine> {
        // Callers find the coordinator by which server answers, so a follower must not ask the leader.
        let request = self.http.get(format!("{}/v1/databases", self.base())).header("tidegate-no-forward", "true");
        let all: Databases = read("/v1/databases", request.bearer_auth(&self.token).send().await?).await?;
        all.databases.into_iter().find(|d| d.name == name).ok_or_else(|| anyhow::anyhow!("no database `{name}`"))
    }
    pub async fn workloads(&self) -> anyhow::Result<Vec<WorkloadLine>> {
        Ok(self.get::<Workloads>("/v1/workloads").await?.workloads)
    }
    pub async fn splits(&self) -> anyhow::Result<(u64, Vec<Split>)> {
        let all: Splits = self.get("/v1/splits").await?;
        let splits = all.splits.into_iter().map(|s| Split {
            class: s.class,
            group: s.group,
            serving: s.serving,
            shed_bps: u64::from(s.shed_bps),
            shares: s.weights.into_iter().map(|w| (w.region, u64::from(w.share_bps))).filter(|(_, b)| *b > 0).collect(),
        });
        Ok((all.generation, splits.collect()))
    }
    /// Providers whose current verdict is Down.
    pub(crate) async fn providers_down(&self) -> anyhow::Result<Vec<String>> {
        let all: Verdicts = self.get("/v1/verdicts").await?;
        let down = all.verdicts.into_iter().filter(|v| v.kind == "provider" && v.health == "down");
        Ok(down.map(|v| v.name).collect())
    }
    /// Number of endpoints that are Down.
    pub(crate) async fn endpoints_down(&self) -> anyhow::Result<usize> {
        let all: Verdicts = self.get("/v1/verdicts").await?;
        Ok(all.verdicts.iter().filter(|v| v.kind == "endpoint" && v.health == "down").count())
    }
    pub async fn drain(&self, location: &str, reason: &str) -> anyhow::Result<DrainAnswer> {
        let (location, reason) = (location.to_owned(), reason.to_owned());
        let request = DrainRequest { location, grace_ms: Some(2_000), reason, ..DrainRequest::default() };
        self.post("/v1/drains", &request).await
    }
    pub(crate) async fn drains(&self) -> anyhow::Result<Vec<DrainState>> {
        Ok(self.get::<Drains>("/v1/drains").await?.drains)
    }
    pub async fn restore(&self, location: &str, reason: &str) -> anyhow::Result<DrainAnswer> {
        let request =
            RestoreRequest { location: location.to_owned(), reason: reason.to_owned(), ..RestoreRequest::default() };
        self.post("/v1/restores", &request).await
    }
    /// Submits a complete configuration.
    pub(crate) async fn reload(&self, documents: Vec<Document>, reason: &str) -> anyhow::Result<Done> {
        let request = ReloadRequest {
            documents,
            yes_remove: false,
            accept_gap: true,
            skip_probes: true,
            undo_narrowing: false,
            dry_run: false,
            reason: reason.to_owned(),
        };
        self.post("/v1/config/reload", &request).await
    }
    /// The most recent rollout.
    pub(crate) async fn rollout(&self) -> anyhow::Result<Option<RolloutLine>> {
        Ok(self.get::<Rollouts>("/v1/config/rollouts").await?.rollouts.pop())
    }
    /// Fetches all pages of recorded decisions.
    pub(crate) async fn decisions(&self) -> anyhow::Result<Vec<DecisionDetail>> {
        #[derive(serde::Deserialize)]
        struct Page {
            decisions: Vec<DecisionDetail>,
        }
        let mut all: Vec<DecisionDetail> = Vec::new();
        loop {
            let after = all.last().map_or(0, |d| d.line.id);
            let page: Page = self.get(&format!("/v1/decisions?after={after}")).await?;
            let before = all.len();
            all.extend(page.decisions.into_iter().filter(|d| d.line.id > after));
            if all.len() == before {
                return Ok(all);
            }
        }
    }
    pub(crate) async fn replay(&self, id: u64) -> anyhow::Result<Replay> {
        self.post(&format!("/v1/decisions/{id}/replay"), &serde_json::json!({})).await
    }
    /// Follows the event stream forever, resuming after a disconnect.
    pub(crate) async fn follow(self, event_log: Arc<EventLog>) {
        let mut next = 0_u64;
        loop {
            let url = format!("{}/v1/events?follow=true&from={next}", self.base());
            // The stream stays open, so the client's timeout must not apply.
            let request = self.http.get(&url).bearer_auth(&self.token).timeout(Duration::from_hours(24));
            if let Ok(response) = request.send().await {
                let (mut bytes, mut rest) = (response.bytes_stream(), Vec::<u8>::new());
                while let Some(Ok(chunk)) = bytes.next().await {
                    rest.extend_from_slice(&chunk);
                    while let Some(end) = rest.iter().position(|b| *b == b'\n') {
                        let line: Vec<u8> = rest.drain(..=end).collect();
                        if let Ok(event) = serde_json::from_slice::<EventLine>(&line) {
                            next = next.max(event.sequence);
                            event_log.put(event);
                        }
                    }
                }
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}

async fn read<T: DeserializeOwned>(path: &str, response: reqwest::Response) -> anyhow::Result<T> {
    let status = response.status();
    let body = response.bytes().await?;
    if !status.is_success() {
        let excerpt = String::from_utf8_lossy(&body).chars().take(600).collect::<String>();
        anyhow::bail!("{path}: {status}: {excerpt}");
    }
    serde_json::from_slice(&body).map_err(|e| anyhow::anyhow!("{path}: {e}"))
}

/// Server events in arrival order, timestamped on the harness clock.
#[derive(Debug)]
pub struct EventLog {
    events: Mutex<Vec<(u64, EventLine)>>,
    lines: LineWriter,
    providers: Vec<String>,
    /// Sequence numbers and texts already seen, to deduplicate events from several servers.
    seen: Mutex<BTreeMap<u64, String>>,
}

impl EventLog {
    /// Creates a log that writes verdicts on `providers` and other API observations to `path`.
    pub(crate) fn create(path: &Path, providers: Vec<String>) -> std::io::Result<Self> {
        Ok(Self { events: Mutex::default(), lines: LineWriter::append(path)?, providers, seen: Mutex::default() })
    }
    pub(crate) fn write(&self, line: &ServerLine) {
        self.lines.write(line);
    }
    fn put(&self, event: EventLine) {
        let arrived = now_ns();
        let mut seen = crate::lock(&self.seen);
        if event.sequence > 0 && seen.insert(event.sequence, event.text.clone()).is_some_and(|was| was == event.text) {
            return;
        }
        drop(seen);
        // The server's timestamp is more accurate than the arrival time, provided it is from this boot.
        let stamped = event.mono_ns.saturating_add(arrived.saturating_sub(monotonic_ns()));
        let at = if arrived.abs_diff(stamped) < 2_000_000_000 { stamped.min(arrived) } else { arrived };
        let named = event.about.strip_prefix("provider ").unwrap_or(&event.about);
        if let (true, Some(provider)) = (event.kind == "verdict", self.providers.iter().find(|p| *p == named)) {
            let down = is_down_verdict(&event, provider);
            self.write(&ServerLine::Verdict { t_ns: at, provider: provider.clone(), down });
        }
        if let Some((server, term)) = parse_leader(&event) {
            self.write(&ServerLine::LeaderElected { t_ns: at, server, term });
        }
        crate::lock(&self.events).push((at, event));
    }
    /// The first `wanted` event since `since_ns`, and its time.
    pub(crate) fn first_since(&self, since_ns: u64, wanted: impl Fn(&EventLine) -> bool) -> Option<(u64, EventLine)> {
        let events = crate::lock(&self.events);
        events.iter().find(|(at_ns, event)| *at_ns >= since_ns && wanted(event)).cloned()
    }
    /// Time of the first down verdict on `provider` (or a region) since `since_ns`.
    pub fn provider_down(&self, provider: &str, since_ns: u64) -> Option<u64> {
        let events = crate::lock(&self.events);
        events.iter().find(|(t, e)| *t >= since_ns && is_down_verdict(e, provider)).map(|(t, _)| *t)
    }
    /// Time, name and term of the first leader elected since `since_ns`.
    pub(crate) fn leader_since(&self, since_ns: u64) -> Option<(u64, String, u64)> {
        let events = crate::lock(&self.events);
        let mut recent = events.iter().filter(|(t, _)| *t >= since_ns);
        recent.find_map(|(t, event)| parse_leader(event).map(|(name, term)| (*t, name, term)))
    }
    /// Subjects reported down, degraded or unreachable since `since_ns`.
    pub(crate) fn unhealthy_since(&self, since_ns: u64) -> Vec<String> {
        let events = crate::lock(&self.events);
        events.iter().filter(|(t, e)| *t >= since_ns && is_unhealthy_verdict(e)).map(|(_, e)| e.about.clone()).collect()
    }
}

/// Parses the server name and term from a leader election event.
fn parse_leader(event: &EventLine) -> Option<(String, u64)> {
    let (name, rest) = event.text.split_once(" became leader in term ").filter(|_| event.kind == "server")?;
    let digits: String = rest.chars().take_while(char::is_ascii_digit).collect();
    Some((name.to_owned(), digits.parse().ok()?))
}

fn is_unhealthy_verdict(event: &EventLine) -> bool {
    let text = event.text.to_lowercase();
    event.kind == "verdict" && [" to down", " to degraded", " to unknown"].iter().any(|end| text.contains(end))
}

fn is_down_verdict(event: &EventLine, provider: &str) -> bool {
    let about = ["provider ", "region "].iter().find_map(|kind| event.about.strip_prefix(kind)).unwrap_or(&event.about);
    event.kind == "verdict" && about == provider && event.text.to_lowercase().contains("down")
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// A split of `payroll/eu` between two regions, in basis points.
    pub(crate) fn split(aws: u64, azure: u64) -> Split {
        let shares = [("aws/eu-central-1".to_owned(), aws), ("azure/westeurope".to_owned(), azure)].into();
        Split { class: "payroll/eu".into(), group: "de".into(), serving: "routed".into(), shed_bps: 0, shares }
    }

    #[test]
    fn a_provider_is_not_its_region() {
        let event = |about: &str, text: &str| EventLine {
            sequence: 1,
            at_ms: 0,
            mono_ns: 0,
            kind: "verdict".into(),
            decision: None,
            about: about.into(),
            by: None,
            text: text.into(),
        };
        assert!(is_down_verdict(&event("provider aws", "provider aws is down"), "aws"));
        assert!(is_down_verdict(&event("aws", "healthy → Down"), "aws"));
        assert!(!is_down_verdict(&event("region aws/us-east-1", "down"), "aws"));
        assert!(!is_down_verdict(&event("provider aws", "healthy again"), "aws"));
    }
}
