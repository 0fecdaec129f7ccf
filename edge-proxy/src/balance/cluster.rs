//! A cluster with its assignment, and endpoint selection. Immutable except for counters and ejection state.
//!
//! Shares between localities are exact (see [`Sequence`]). Within a locality, the less loaded of two random endpoints
//! wins. A retry prefers another provider (in the weights, then in the spill rings), then another endpoint, then any.
//! If every permitted endpoint is ejected, all are tried, so that ejection cannot itself cause an outage. For the same
//! reason, ejections for error responses are short while the rest hang, and those of whole localities end together.

use super::error_budget::ErrorRetryBudget;
use super::hang::HangDetector;
use super::{Host, Sequence, SharedHealth, affinity, random_below};
use crate::load::LocalityCounters;
use crate::metrics::{Metrics, RegionMeters};
use crate::model::{Assignment, ClusterSpec, RetryBudget};
use arc_swap::ArcSwap;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime};

/// Fixed-point scale for computed shares.
const SCALE: u64 = 1 << 32;
/// 100% in parts per million.
const FULL_PPM: u64 = 1_000_000;
/// The length of an ejection while the remaining hosts hang.
const SHORT_EJECTION_MS: u64 = 500;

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
    host_weights: Vec<u32>,
    /// Number of draining endpoints. They are not in `hosts`, so they can never be picked.
    pub(crate) draining: usize,
    pub(crate) load: Arc<LocalityCounters>,
    pub(crate) meters: Arc<RegionMeters>,
    pub(crate) hang: Arc<HangDetector>,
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

/// Locality shares, adjusted for ejected hosts.
#[derive(Debug, Default)]
struct EffectiveShares {
    /// (end of its range, locality index)
    ranges: Vec<(u64, usize)>,
    total: u64,
    /// Every endpoint is ejected, so ejection is ignored.
    fail_open: bool,
    /// Ejection flags when these shares were computed, in locality and host order.
    ejected: Vec<bool>,
}

/// Hosts and providers that a request has already tried.
#[derive(Debug, Default, Clone)]
pub(crate) struct TriedUpstreams {
    pub(crate) hosts: Vec<SocketAddr>,
    pub(crate) providers: Vec<Arc<str>>,
}

/// A locality filter and a host filter.
type PickFilter<'a> = (&'a dyn Fn(&BalancedLocality) -> bool, &'a dyn Fn(&Host) -> bool);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PickError {
    /// The permitted set is empty.
    Empty,
    /// Every endpoint is at its limit.
    Full,
}

#[derive(Debug)]
pub(crate) struct Cluster {
    pub(crate) spec: Arc<ClusterSpec>,
    pub(crate) localities: Vec<BalancedLocality>,
    pub(crate) shed_ppm: u32,
    overprovisioning: u64,
    hostnames: BTreeMap<SocketAddr, String>,
    /// The endpoints that the servers have found down, and when this proxy learned of it.
    down_since: BTreeMap<SocketAddr, Instant>,
    pub(crate) runtime: Arc<ClusterRuntime>,
    shares: ArcSwap<EffectiveShares>,
    /// Number of endpoints in the assignment that the class does not permit. They were dropped.
    pub(crate) forbidden: usize,
    pub(crate) cluster_version: String,
    pub(crate) assignment_version: String,
    pub(crate) since: SystemTime,
    /// Request count per locality when this assignment took effect.
    pub(crate) baseline: Vec<u64>,
}

impl Cluster {
    /// Combines a cluster and its assignment. Hosts, counters and ejection state carry over from `old`.
    pub(crate) fn build(
        spec: Arc<ClusterSpec>,
        assignment: &Assignment,
        old: Option<&Cluster>,
        health: &SharedHealth,
        metrics: &Metrics,
        versions: (String, String),
    ) -> Self {
        let name: Arc<str> = spec.name.as_str().into();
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
            let (load, hang, meters) = match old_localities.get(&(region, locality.zone.as_str())) {
                Some(old) => (Arc::clone(&old.load), Arc::clone(&old.hang), Arc::clone(&old.meters)),
                None => (
                    metrics.loads.locality(&spec.name, region, &locality.zone),
                    health.site(spec.service(), region),
                    metrics.region_meters(&spec.class, region),
                ),
            };
            let host = |address: &SocketAddr| {
                let create = || Arc::new(Host::new(*address, health.address(*address, &name), load.host(*address)));
                Arc::clone(known.entry((region, *address)).or_insert_with(create))
            };
            localities.push(BalancedLocality {
                hang,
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
            spec,
            localities,
            shed_ppm: assignment.shed_ppm,
            overprovisioning: u64::from(assignment.overprovisioning),
            hostnames: assignment.hostnames.clone(),
            down_since: assignment.down.iter().map(|address| (*address, since(address))).collect(),
            runtime,
            shares: ArcSwap::default(),
            forbidden,
            cluster_version,
            assignment_version,
            since: SystemTime::now(),
            baseline,
        };
        cluster.refresh();
        cluster
    }

    /// Recomputes the shares after a host is ejected or readmitted.
    pub(crate) fn refresh(&self) {
        self.shares.store(Arc::new(self.compute()));
    }

    /// Divides the traffic as Envoy does. Each priority in turn takes as much as its health allows, and the rest spills
    /// to the next. Within a priority, a locality's weight is scaled by its health. Health is the fraction of hosts
    /// that are not ejected, times the overprovisioning factor, and at most 100%.
    fn compute(&self) -> EffectiveShares {
        let usable = |l: &BalancedLocality| l.hosts.iter().filter(|h| !h.is_ejected()).count() as u64;
        let health_ppm = |usable_hosts: u64, all: u64| {
            let overprovisioning_ppm = self.overprovisioning * (FULL_PPM / 100);
            (usable_hosts * overprovisioning_ppm).checked_div(all).unwrap_or(0).min(FULL_PPM)
        };
        let last = self.localities.iter().map(|l| l.priority).max().unwrap_or(0);
        let mut loads = Vec::new();
        let mut remaining = FULL_PPM;
        for priority in 0..=last {
            let members = || self.localities.iter().filter(|l| l.priority == priority);
            let usable_hosts = members().map(usable).sum();
            let all_hosts = members().map(|l| l.hosts.len() as u64).sum();
            let load = health_ppm(usable_hosts, all_hosts).min(remaining);
            remaining -= load;
            loads.push(load);
        }
        let fail_open = loads.iter().all(|l| *l == 0);
        if fail_open {
            // Use the first priority with any host. Earlier ones may have no permitted host.
            let first = self.localities.iter().filter(|l| !l.hosts.is_empty()).map(|l| l.priority).min();
            if let Some(priority) = first
                && let Some(load) = loads.get_mut(usize::try_from(priority).unwrap_or(usize::MAX))
            {
                *load = FULL_PPM;
            }
        }
        let single_priority = loads.iter().filter(|l| **l > 0).count() <= 1;
        let mut shares = EffectiveShares { fail_open, ejected: self.ejection_flags(), ..EffectiveShares::default() };
        for (priority, load) in (0_u32..).zip(loads) {
            let weight = |l: &BalancedLocality| {
                let health_ppm = if fail_open { FULL_PPM } else { health_ppm(usable(l), l.hosts.len() as u64) };
                if l.priority == priority && !l.hosts.is_empty() { u64::from(l.weight) * health_ppm } else { 0 }
            };
            let total: u64 = self.localities.iter().map(weight).sum();
            if load == 0 || total == 0 {
                continue;
            }
            for (at, locality) in self.localities.iter().enumerate() {
                // A single priority keeps its exact weights; several are scaled by their loads.
                let share = match weight(locality) {
                    0 => continue,
                    share if single_priority => share,
                    share => {
                        let scaled_load = u128::from(load * SCALE / FULL_PPM);
                        u64::try_from(u128::from(share) * scaled_load / u128::from(total)).unwrap_or(0)
                    }
                };
                shares.total += share;
                shares.ranges.push((shares.total, at));
            }
        }
        shares
    }

    /// Whether this request is among those to shed.
    pub(crate) fn should_shed(&self) -> bool {
        self.shed_ppm > 0 && self.runtime.sheds.next_below(FULL_PPM) < u64::from(self.shed_ppm)
    }

    /// Picks the locality and endpoint for the next attempt.
    pub(crate) fn pick(&self, tried: &TriedUpstreams) -> Result<(usize, Arc<Host>), PickError> {
        let shares = self.shares.load();
        if shares.total == 0 {
            return Err(PickError::Empty);
        }
        if tried.hosts.is_empty() {
            let position = self.runtime.picks.next_below(shares.total);
            let range = shares.ranges.partition_point(|(end, _)| *end <= position);
            let (_, locality) = shares.ranges[range.min(shares.ranges.len() - 1)];
            if let Some(host) = self.pick_host(locality, &|h| shares.fail_open || !h.is_ejected()) {
                return Ok((locality, host));
            }
        }
        self.pick_fallback(tried, shares.fail_open)
    }

    /// The locality and endpoint for the first attempt of a session with this affinity `key`, if they can take it.
    pub(crate) fn pick_for_session(&self, key: &[u8]) -> Option<(usize, Arc<Host>)> {
        let shares = self.shares.load();
        // A locality's share is the width of its range, which starts where the previous one ends.
        let starts = [0].into_iter().chain(shares.ranges.iter().map(|(end, _)| *end));
        let regions = shares
            .ranges
            .iter()
            .zip(starts)
            .map(|((end, at), start)| (*at, &*self.localities[*at].region, end - start));
        let at = affinity::preferred(key, regions)?;
        let locality = &self.localities[at];
        let usable = locality.hosts.iter().enumerate().filter(|(_, host)| !host.is_ejected());
        let weight = |index: usize| locality.host_weights.get(index).map_or(1, |weight| u64::from(*weight));
        let candidates = usable.map(|(index, host)| (index, host.address.to_string(), weight(index)));
        let host = &locality.hosts[affinity::preferred(key, candidates)?];
        self.has_capacity(host).then(|| (at, Arc::clone(host)))
    }

    /// The locality of `host`, if a new request could go to that host now.
    pub(crate) fn serving_locality_of(&self, host: &Arc<Host>) -> Option<usize> {
        let shares = self.shares.load();
        if host.is_ejected() && !shares.fail_open {
            return None;
        }
        let mut serving = shares.ranges.iter().map(|(_, locality)| *locality);
        serving.find(|locality| self.localities[*locality].hosts.iter().any(|own| Arc::ptr_eq(own, host)))
    }

    /// How long the servers have said that the endpoint is down. Zero if they do not.
    pub(crate) fn down_time(&self, host: &Host) -> Duration {
        self.down_since.get(&host.address).map_or(Duration::ZERO, Instant::elapsed)
    }

    /// The name that the endpoint's address was resolved from, or an empty string.
    pub(crate) fn hostname(&self, host: &Host) -> &str {
        self.hostnames.get(&host.address).map_or("", String::as_str)
    }

    /// Prefers another provider, then another endpoint, then any.
    fn pick_fallback(&self, tried: &TriedUpstreams, fail_open: bool) -> Result<(usize, Arc<Host>), PickError> {
        let untried = |h: &Host| (fail_open || !h.is_ejected()) && !tried.hosts.contains(&h.address);
        let other_provider = |l: &BalancedLocality| !tried.providers.contains(&l.provider);
        let steps: [PickFilter<'_>; 5] = [
            (&other_provider, &untried),
            (&|_| true, &untried),
            // The last steps also accept ejected hosts, the merely overloaded first, and then hosts that were tried.
            (&|_| true, &|h| !tried.hosts.contains(&h.address) && h.has_just_succeeded()),
            (&|_| true, &|h| !tried.hosts.contains(&h.address)),
            (&|_| true, &|_| true),
        ];
        let last = self.localities.iter().map(|l| l.priority).max().unwrap_or(0);
        for (locality_fits, host_fits) in steps {
            for priority in 0..=last {
                let fits = |l: &BalancedLocality| {
                    l.priority == priority
                        && locality_fits(l)
                        && l.hosts.iter().any(|h| host_fits(h) && self.has_capacity(h))
                };
                let total: u64 = self.localities.iter().filter(|l| fits(l)).map(|l| u64::from(l.weight)).sum();
                if total == 0 {
                    continue;
                }
                // Draw a locality by weight. If its hosts have filled up meanwhile, the next one is taken.
                let mut at = random_below(total);
                for (locality, candidate) in self.localities.iter().enumerate().filter(|(_, l)| fits(l)) {
                    let weight = u64::from(candidate.weight);
                    if at < weight
                        && let Some(host) = self.pick_host(locality, host_fits)
                    {
                        return Ok((locality, host));
                    }
                    at = at.saturating_sub(weight);
                }
            }
        }
        Err(PickError::Full)
    }

    fn has_capacity(&self, host: &Host) -> bool {
        host.in_flight() < self.spec.per_host_max
    }

    /// Picks the less loaded of two eligible hosts, or by weight if the hosts' weights differ.
    fn pick_host(&self, locality: usize, fits: &dyn Fn(&Host) -> bool) -> Option<Arc<Host>> {
        let hosts = &self.localities[locality].hosts;
        let fits = |h: &Arc<Host>| fits(h) && self.has_capacity(h);
        let weighted = || hosts.iter().zip(&self.localities[locality].host_weights).filter(|(host, _)| fits(host));
        let total: u64 = weighted().map(|(_, weight)| u64::from(*weight)).sum();
        if total > 0 {
            let drawn = random_below(total);
            let mut sum = 0;
            let found = weighted().find(|(_, weight)| {
                sum += u64::from(**weight);
                drawn < sum
            });
            return found.or_else(|| weighted().next()).map(|(host, _)| Arc::clone(host));
        }
        let count = hosts.iter().filter(|h| fits(h)).count();
        let nth = |n: u64| hosts.iter().filter(|h| fits(h)).nth(usize::try_from(n).unwrap_or(0));
        match count {
            0 => None,
            1 => nth(0).cloned(),
            many => {
                let many = many as u64;
                let first = random_below(many);
                // Any host but the first, with equal chances.
                let second = (first + 1 + random_below(many - 1)) % many;
                // A host may have reached its limit since the count.
                let a = nth(first)?;
                let b = nth(second).or_else(|| nth(first))?;
                // A host that fails at once is always idle. It must get no more than an even share.
                let prefers_second = b.in_flight() < a.in_flight() && !b.keeps_failing();
                Some(Arc::clone(if prefers_second { b } else { a }))
            }
        }
    }

    /// Target shares per region, in basis points, excluding spill.
    pub(crate) fn wanted_bps(&self) -> BTreeMap<String, u32> {
        let first = || self.localities.iter().filter(|l| l.priority == 0);
        let total: u64 = first().map(|l| u64::from(l.weight)).sum();
        let share = |l: &BalancedLocality| u32::try_from(u64::from(l.weight) * 10_000 / total.max(1)).unwrap_or(0);
        first().map(|l| (l.region.to_string(), share(l))).collect()
    }

    /// Readmits hosts whose ejection has expired, and closes idle connections. Every cluster does this, because classes
    /// can share an ejection.
    pub(crate) fn tick(&self, now_ms: u64) {
        if self.shares.load().fail_open {
            self.release_serving_localities();
        }
        let is_stuck = self.remaining_hosts_hang(now_ms);
        for host in self.localities.iter().flat_map(|l| &l.hosts) {
            if is_stuck {
                host.shorten_ejection(SHORT_EJECTION_MS);
            }
            host.tick(now_ms);
            host.pool.close_idle(&self.spec, now_ms);
        }
    }

    /// Lets the hosts of emptied localities return with the first of them. That one would otherwise get most of their
    /// traffic, be overloaded and be ejected before the next returns. The hosts could then take turns without end.
    pub(crate) fn align_returns(&self, now_ms: u64) {
        let emptied = self.localities.iter().filter(|locality| locality.hosts.iter().all(|host| host.is_ejected()));
        let hosts: Vec<&Arc<Host>> = emptied.flat_map(|locality| &locality.hosts).collect();
        if hosts.iter().any(|host| host.is_due_after_errors(now_ms)) {
            for host in hosts {
                host.shorten_ejection(0);
            }
        }
    }

    /// With every host ejected, requests go to the first priority. That may fail them all, while a standby was only
    /// overloaded for a moment.
    fn release_serving_localities(&self) {
        let is_serving = |locality: &&BalancedLocality| locality.hosts.iter().any(|host| host.has_just_succeeded());
        for host in self.localities.iter().filter(is_serving).flat_map(|locality| &locality.hosts) {
            host.shorten_ejection(0);
        }
    }

    /// A hung host is ejected only when its requests time out. If the others fail quickly meanwhile, it is the only one
    /// left, and would keep every request after they have recovered.
    fn remaining_hosts_hang(&self, now_ms: u64) -> bool {
        let all = self.localities.iter().flat_map(|locality| locality.hosts.iter().map(move |host| (locality, host)));
        let mut remaining = all.filter(|(_, host)| !host.is_ejected()).peekable();
        remaining.peek().is_some()
            && remaining.all(|(locality, host)| host.in_flight() > 0 && locality.hang.has_hung(now_ms))
    }

    /// The number of endpoints that may be used.
    pub(crate) fn host_count(&self) -> usize {
        self.localities.iter().map(|locality| locality.hosts.len()).sum()
    }

    /// Recomputes the shares if the set of ejected hosts has changed. Returns whether it had.
    pub(crate) fn refresh_if_stale(&self) -> bool {
        let stale = self.shares.load().ejected != self.ejection_flags();
        if stale {
            self.refresh();
        }
        stale
    }

    fn ejection_flags(&self) -> Vec<bool> {
        self.localities.iter().flat_map(|l| &l.hosts).map(|h| h.is_ejected()).collect()
    }
}
