//! A cluster with its assignment. Immutable except for counters and verdicts.

use super::error_budget::ErrorRetryBudget;
use super::verdicts::{Judges, SharedJudge};
use super::{Host, Sequence};
use crate::load::LocalityCounters;
use crate::metrics::{Metrics, RegionMeters};
use crate::model::{Assignment, ClusterSpec, RetryBudget};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime};

/// 100% in parts per million.
const FULL_PPM: u64 = 1_000_000;

/// A region in one priority, with the endpoints that may be used.
#[derive(Debug)]
pub(crate) struct BalancedLocality {
    pub(crate) region: Arc<str>,
    zone: String,
    pub(crate) provider: Arc<str>,
    pub(crate) jurisdiction: String,
    pub(crate) priority: u32,
    pub(crate) weight: u32,
    pub(crate) hosts: Vec<Arc<Host>>,
    /// Weight per host. Empty if all are equal.
    pub(super) host_weights: Vec<u32>,
    /// Number of draining endpoints. They are not in `hosts`, so they can never be picked.
    pub(crate) draining: usize,
    pub(crate) load: Arc<LocalityCounters>,
    pub(crate) meters: Arc<RegionMeters>,
}

impl BalancedLocality {
    pub(super) fn is_usable(&self) -> bool {
        self.weight > 0 && !self.hosts.is_empty()
    }
}

/// A locality's part of the split. It starts where the previous one ends.
#[derive(Debug)]
struct Range {
    end: u64,
    locality: usize,
}

/// Cluster state that persists across assignments.
#[derive(Debug, Default)]
pub(crate) struct ClusterRuntime {
    pub(crate) requests: AtomicU32,
    streams: AtomicU32,
    pub(crate) retries: AtomicU32,
    pub(crate) error_retries: ErrorRetryBudget,
    /// Requests refused because they were shed or over a limit.
    pub(crate) dropped: AtomicU64,
    picks: Sequence,
    sheds: Sequence,
}

impl ClusterRuntime {
    /// The number of open streams, or of other requests in flight.
    pub(crate) fn in_flight(&self, streams: bool) -> &AtomicU32 {
        if streams { &self.streams } else { &self.requests }
    }

    /// Reserves one retry from the budget, if available. Release it with [`ClusterRuntime::end_retry`].
    pub(crate) fn begin_retry(&self, budget: RetryBudget) -> bool {
        let limit = match budget {
            RetryBudget::Fixed(limit) => limit,
            RetryBudget::Share { percent, floor } => {
                let share = f64::from(self.requests.load(Ordering::Relaxed)) * percent / 100.0;
                (share as u32).max(floor)
            }
        };
        let reserved = self.retries.fetch_add(1, Ordering::Relaxed) < limit;
        if !reserved {
            self.end_retry();
        }
        reserved
    }

    pub(crate) fn end_retry(&self) {
        self.retries.fetch_sub(1, Ordering::Relaxed);
    }
}

#[derive(Debug)]
pub(crate) struct Cluster {
    pub(crate) spec: Arc<ClusterSpec>,
    pub(crate) localities: Vec<BalancedLocality>,
    pub(crate) shed_ppm: u32,
    hostnames: BTreeMap<SocketAddr, String>,
    /// The endpoints that the servers have found down, and when this proxy learned of it.
    down_since: BTreeMap<SocketAddr, Instant>,
    pub(crate) runtime: Arc<ClusterRuntime>,
    split: Vec<Range>,
    pub(super) judge: Arc<SharedJudge>,
    /// The judge's version when its verdicts were last copied to the hosts.
    pub(super) judged_version: AtomicU64,
    /// Number of endpoints in the assignment that the class does not permit. They were dropped.
    pub(crate) forbidden: usize,
    pub(crate) cluster_version: String,
    pub(crate) assignment_version: String,
    pub(crate) since: SystemTime,
    /// Request count per locality when this assignment took effect.
    pub(crate) baseline: Vec<u64>,
}

impl Cluster {
    /// Combines a cluster and its assignment. Hosts, counters and verdicts carry over from `old`.
    pub(crate) fn build(
        spec: Arc<ClusterSpec>,
        assignment: &Assignment,
        old: Option<&Cluster>,
        judges: &Judges,
        metrics: &Metrics,
        versions: (String, String),
    ) -> Self {
        // An address that moves to another region is another endpoint: its requests are reported there.
        let mut known: BTreeMap<(&str, SocketAddr), Arc<Host>> = BTreeMap::new();
        for locality in old.iter().flat_map(|c| &c.localities) {
            known.extend(locality.hosts.iter().map(|h| ((&*locality.region, h.address), Arc::clone(h))));
        }
        // Taking counters from the old localities saves looking them up among those of all clusters.
        let same_class = old.filter(|old| old.spec.class == spec.class);
        let old_localities: BTreeMap<(&str, &str), &BalancedLocality> =
            same_class.into_iter().flat_map(|c| &c.localities).map(|l| ((&*l.region, l.zone.as_str()), l)).collect();
        let mut forbidden = 0;
        let mut localities = Vec::new();
        for locality in &assignment.localities {
            // Residency filter: a forbidden locality never becomes a candidate, whatever the server sent.
            if !spec.permits(&locality.jurisdiction) {
                forbidden += locality.endpoints.len() + locality.draining;
                continue;
            }
            let region = locality.region.as_str();
            let (load, meters) = match old_localities.get(&(region, locality.zone.as_str())) {
                Some(old) => (Arc::clone(&old.load), Arc::clone(&old.meters)),
                None => (
                    metrics.loads.locality(&spec.name, region, &locality.zone),
                    metrics.region_meters(&spec.class, region),
                ),
            };
            let host = |address: &SocketAddr| {
                let create = || Arc::new(Host::new(region, *address, load.host(*address)));
                Arc::clone(known.entry((region, *address)).or_insert_with(create))
            };
            localities.push(BalancedLocality {
                region: region.into(),
                zone: locality.zone.clone(),
                provider: locality.provider.as_str().into(),
                jurisdiction: locality.jurisdiction.clone(),
                priority: locality.priority,
                weight: locality.weight,
                hosts: locality.endpoints.iter().map(host).collect(),
                host_weights: locality.host_weights.clone(),
                draining: locality.draining,
                load: Arc::clone(&load),
                meters,
            });
        }
        let baseline = localities.iter().map(|l| l.meters.picked.get()).collect();
        let runtime = old.map(|old| Arc::clone(&old.runtime)).unwrap_or_default();
        let (cluster_version, assignment_version) = versions;
        let since = |address| old.and_then(|old| old.down_since.get(address)).copied().unwrap_or_else(Instant::now);
        let cluster = Self {
            judge: judges.of(spec.service()),
            spec,
            split: split(&localities),
            localities,
            shed_ppm: assignment.shed_ppm,
            hostnames: assignment.hostnames.clone(),
            down_since: assignment.down.iter().map(|address| (*address, since(address))).collect(),
            runtime,
            judged_version: AtomicU64::new(0),
            forbidden,
            cluster_version,
            assignment_version,
            since: SystemTime::now(),
            baseline,
        };
        if let Some(old) = old {
            cluster.retire_hosts_of(old);
        }
        cluster.catch_up();
        cluster
    }

    /// Whether this request is among those to shed.
    pub(crate) fn should_shed(&self) -> bool {
        self.shed_ppm > 0 && self.runtime.sheds.next_below(FULL_PPM) < u64::from(self.shed_ppm)
    }

    /// The locality that the split gives the next request. Shares are exact: see [`Sequence`].
    pub(super) fn next_in_split(&self) -> Option<usize> {
        let position = self.runtime.picks.next_below(self.split.last()?.end);
        let range = self.split.partition_point(|range| range.end <= position);
        Some(self.split.get(range)?.locality)
    }

    /// How long the servers have said that the endpoint is down. Zero if they do not.
    pub(crate) fn down_time(&self, host: &Host) -> Duration {
        self.down_since.get(&host.address).map_or(Duration::ZERO, Instant::elapsed)
    }

    /// The name that the endpoint's address was resolved from, or an empty string.
    pub(crate) fn hostname(&self, host: &Host) -> &str {
        self.hostnames.get(&host.address).map_or("", String::as_str)
    }

    /// Target shares per region, in basis points, excluding spill.
    pub(crate) fn wanted_bps(&self) -> BTreeMap<String, u32> {
        let first = || self.localities.iter().filter(|l| l.priority == 0);
        let total: u64 = first().map(|l| u64::from(l.weight)).sum();
        let share = |l: &BalancedLocality| u32::try_from(u64::from(l.weight) * 10_000 / total.max(1)).unwrap_or(0);
        first().map(|l| (l.region.to_string(), share(l))).collect()
    }

    pub(crate) fn close_idle_connections(&self, now_ms: u64) {
        for host in self.hosts() {
            host.pool.close_idle(&self.spec, now_ms);
        }
    }

    pub(crate) fn hosts(&self) -> impl Iterator<Item = &Arc<Host>> {
        self.localities.iter().flat_map(|locality| &locality.hosts)
    }

    /// The number of endpoints that may be used.
    pub(crate) fn host_count(&self) -> usize {
        self.localities.iter().map(|locality| locality.hosts.len()).sum()
    }
}

/// The localities of the first priority that has any endpoint. Earlier ones may have none that is permitted.
fn split(localities: &[BalancedLocality]) -> Vec<Range> {
    let usable = || localities.iter().enumerate().filter(|(_, locality)| locality.is_usable());
    let first = usable().map(|(_, locality)| locality.priority).min();
    let mut end = 0;
    let mut ranges = Vec::new();
    for (at, locality) in usable().filter(|(_, locality)| Some(locality.priority) == first) {
        end += u64::from(locality.weight);
        ranges.push(Range { end, locality: at });
    }
    ranges
}
