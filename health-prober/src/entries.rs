//! Entry probes: for each DNS name, the steps that a user takes to reach a backend.
//!
//! The results name certificates, DNS servers and regions, which do not fit in a gossiped report. So they go to every
//! server over gRPC.
//!
//! A round takes the longest health check interval of the name's edges and services, and at least 1 s. DNS is probed in
//! every fifth round, and the delegation in every thirtieth. Rounds slow down to fit in a tenth of `probeBudget`.
//!
//! For a wildcard, the probed host is `tidegate-probe` in place of `*`.

mod certificate;
mod dns;
mod edge;

use crate::feed::{Server, backoff};
use crate::sweep::SweepServers;
use futures::future::join_all;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tidegate_detector::probe::ProbeList;
use tidegate_domain::Name;
use tidegate_domain::entry::DNS_EVERY_ROUNDS;
use tidegate_proto::v1::prober_entries_client::ProberEntriesClient;
use tidegate_proto::v1::{EntryList, EntryName, EntryNameResult, EntryReport};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// The pause after each report, in which further changes gather.
const REPORT_SPACING: Duration = Duration::from_millis(50);
const REPORT_TIMEOUT: Duration = Duration::from_secs(3);
const INTERVAL_MIN_MS: u64 = 1_000;

type Results = watch::Sender<HashMap<String, EntryNameResult>>;

/// Fetches the names to probe from a server, and reports the results to it.
#[derive(Clone)]
struct Reporter {
    vantage: Name,
    targets: watch::Receiver<Option<Arc<ProbeList>>>,
    list: watch::Sender<EntryList>,
    results: Results,
}

/// The probes of one name. Dropping it ends them.
struct RunningName {
    settings: EntryName,
    _tasks: JoinSet<()>,
}

pub(crate) async fn run(
    vantage: Name,
    servers: SweepServers,
    targets: watch::Receiver<Option<Arc<ProbeList>>>,
) -> anyhow::Result<()> {
    let reporter = Reporter { vantage, targets, list: watch::Sender::default(), results: Results::default() };
    let results = &reporter.results;
    let mut lists = reporter.list.subscribe();
    let mut links: BTreeMap<String, JoinSet<()>> = BTreeMap::new();
    let mut running: BTreeMap<String, RunningName> = BTreeMap::new();
    loop {
        let list = lists.borrow_and_update().clone();
        let wanted = servers.by_url(&list.servers);
        links.retain(|url, _| wanted.contains_key(url));
        for (url, server) in wanted {
            links.entry(url).or_insert_with(|| JoinSet::from_iter([reporter.clone().run(server)]));
        }

        running.retain(|_, name| list.names.contains(&name.settings));
        results.send_modify(|results| results.retain(|name, _| running.contains_key(name)));
        let count = list.names.len() as u32;
        for (position, settings) in (0..).zip(list.names) {
            // The names' rounds are spread over one interval.
            let delay = interval(&settings) * position / count;
            running.entry(settings.name.clone()).or_insert_with(|| {
                let mut tasks = JoinSet::new();
                tasks.spawn(probe_edges(settings.clone(), delay, results.clone()));
                tasks.spawn(probe_dns(settings.clone(), delay, results.clone()));
                RunningName { settings, _tasks: tasks }
            });
        }
        lists.changed().await?;
    }
}

fn interval(name: &EntryName) -> Duration {
    Duration::from_millis(name.interval_ms.max(INTERVAL_MIN_MS))
}

fn update(results: &Results, name: &EntryName, change: impl FnOnce(&mut EntryNameResult)) {
    results.send_if_modified(|results| {
        let result = results.entry(name.name.clone()).or_default();
        let before = result.clone();
        change(result);
        *result != before
    });
}

/// All edges are probed at the same moment and reported together, so that a fault which they share looks shared.
async fn probe_edges(name: EntryName, delay: Duration, results: Results) {
    let mut probes: Vec<edge::EdgeProbe> =
        name.targets.iter().map(|target| edge::EdgeProbe::new(&name, target)).collect();
    sleep(delay).await;
    loop {
        let next_round = sleep(interval(&name));
        let found = join_all(probes.iter_mut().map(edge::EdgeProbe::round)).await;
        let hosts = name.targets.iter().map(|target| target.host.clone());
        update(&results, &name, |result| result.targets = hosts.zip(found).collect());
        next_round.await;
    }
}

async fn probe_dns(name: EntryName, delay: Duration, results: Results) {
    let mut probe = dns::DnsProbe::new(&name);
    sleep(delay).await;
    loop {
        let next_round = sleep(interval(&name) * DNS_EVERY_ROUNDS);
        let found = probe.round().await;
        update(&results, &name, |result| {
            result.host = found.host;
            result.dns_servers = found.dns_servers;
            result.given_out = found.given_out;
        });
        next_round.await;
    }
}

impl Reporter {
    async fn run(mut self, server: Server) {
        let mut delays = backoff();
        loop {
            let result = self.report_to(&server).await;
            // The feed already warns about unreachable servers.
            tracing::debug!(server = %server.uri(), ?result, "entry reports ended");
            sleep(delays.next().unwrap_or(REPORT_INTERVAL).min(REPORT_TIMEOUT)).await;
        }
    }

    async fn report_to(&mut self, server: &Server) -> anyhow::Result<()> {
        let mut client = ProberEntriesClient::new(server.connect().await?);
        let mut results = self.results.subscribe();
        loop {
            let names = results.borrow_and_update().clone();
            let wanted_revision = self.wanted_revision().unwrap_or_default();
            if !names.is_empty() || !wanted_revision.is_empty() {
                let report = EntryReport { vantage: self.vantage.to_string(), wanted_revision, names };
                let reply = timeout(REPORT_TIMEOUT, client.exchange(report)).await??.into_inner();
                if let Some(list) = reply.list
                    && self.wanted_revision().as_ref() == Some(&list.revision)
                {
                    self.list.send_replace(list);
                }
            }
            sleep(REPORT_SPACING).await;
            let _ = timeout(REPORT_INTERVAL, results.changed()).await;
        }
    }

    /// The names follow the target list, so that servers with different revisions cannot make them flap.
    fn wanted_revision(&self) -> Option<Vec<u8>> {
        let revision = self.targets.borrow().as_ref()?.revision.0.to_vec();
        (revision != self.list.borrow().revision).then_some(revision)
    }
}
