//! Running request totals by cluster and locality, for load reports.
//!
//! A locality's counters last while anything references them. One that has left the routing table is still reported
//! until its last request ends, which is what a drain waits for.

use crate::shared::Shared;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use tidegate_proto::load::RESPONSE_MS;
use tidegate_xds::client::{ClusterTotals, EndpointTotals, LoadSource, LocalityTotals, MetricTotals};

/// Maximum localities tracked. Any beyond this are served but not reported.
const LOCALITIES_MAX: usize = 20_000;

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct LocalityKey {
    cluster: String,
    region: String,
    zone: String,
}

/// Request counts by result, and the latency of successful responses, for one endpoint or one locality.
#[derive(Debug, Default)]
pub(crate) struct RequestCounts {
    issued: AtomicU64,
    successful: AtomicU64,
    errors: AtomicU64,
    /// Number of responses whose latency is summed in `took_ms`.
    timed: AtomicU64,
    took_ms: AtomicU64,
}

impl RequestCounts {
    fn end(&self, good: Option<bool>) {
        match good {
            Some(true) => drop(self.successful.fetch_add(1, Ordering::Relaxed)),
            Some(false) => drop(self.errors.fetch_add(1, Ordering::Relaxed)),
            None => {}
        }
    }

    fn answered(&self, took_ms: u64) {
        self.took_ms.fetch_add(took_ms, Ordering::Relaxed);
        self.timed.fetch_add(1, Ordering::Release);
    }

    /// Reads the count first, so every counted request has its time in the sum.
    fn latency(&self) -> MetricTotals {
        let finished = self.timed.load(Ordering::Acquire);
        MetricTotals { name: RESPONSE_MS, finished, total: self.took_ms.load(Ordering::Relaxed) }
    }

    fn totals(&self, address: SocketAddr) -> EndpointTotals {
        let Self { issued, successful, errors, .. } = self;
        EndpointTotals {
            address,
            issued: issued.load(Ordering::Relaxed),
            successful: successful.load(Ordering::Relaxed),
            errors: errors.load(Ordering::Relaxed),
            metrics: vec![self.latency()],
        }
    }
}

/// Counters for one cluster in one locality.
#[derive(Debug, Default)]
pub(crate) struct LocalityCounters {
    all: RequestCounts,
    ended: AtomicU64,
    hosts: Mutex<BTreeMap<SocketAddr, Entry<RequestCounts>>>,
}

impl LocalityCounters {
    /// An endpoint's counters. The same instance is returned while it is referenced.
    pub(crate) fn host(&self, address: SocketAddr) -> Arc<RequestCounts> {
        let mut hosts = self.hosts.lock().unwrap_or_else(PoisonError::into_inner);
        hosts.entry(address).or_default().acquire()
    }

    pub(crate) fn begin(&self, host: &RequestCounts) {
        self.all.issued.fetch_add(1, Ordering::Relaxed);
        host.issued.fetch_add(1, Ordering::Relaxed);
    }

    /// Records the end of a request. `good` is `None` if the client disconnected before a result.
    pub(crate) fn end(&self, host: &RequestCounts, good: Option<bool>) {
        host.end(good);
        self.all.end(good);
        self.ended.fetch_add(1, Ordering::Relaxed);
    }

    /// Records the time from sending a request to the headers of a successful response.
    pub(crate) fn answered(&self, host: &RequestCounts, took_ms: u64) {
        host.answered(took_ms);
        self.all.answered(took_ms);
    }

    fn totals(&self, region: &str, zone: &str) -> LocalityTotals {
        // Read `ended` first, so a concurrent request counts as in flight and the difference is never negative.
        let ended = self.ended.load(Ordering::Acquire);
        let issued = self.all.issued.load(Ordering::Relaxed);
        let mut hosts = self.hosts.lock().unwrap_or_else(PoisonError::into_inner);
        hosts.retain(|_, entry| !entry.is_final);
        LocalityTotals {
            region: region.to_owned(),
            zone: zone.to_owned(),
            issued,
            successful: self.all.successful.load(Ordering::Relaxed),
            errors: self.all.errors.load(Ordering::Relaxed),
            in_progress: issued.saturating_sub(ended),
            metrics: vec![self.all.latency()],
            endpoints: hosts.iter_mut().map(|(address, entry)| entry.read().totals(*address)).collect(),
        }
    }
}

/// Counters that are kept while referenced, and reported once more afterwards.
#[derive(Debug, Default)]
struct Entry<T> {
    load: Arc<T>,
    /// Unreferenced when the totals were last read, so those totals were final.
    is_final: bool,
}

impl<T> Entry<T> {
    fn acquire(&mut self) -> Arc<T> {
        self.is_final = false;
        Arc::clone(&self.load)
    }

    /// Returns the counters, and marks them as final if only this entry references them. No new reference can appear
    /// meanwhile, because [`Self::acquire`] is called under the same lock.
    fn read(&mut self) -> &T {
        self.is_final = Arc::strong_count(&self.load) == 1;
        &self.load
    }
}

/// Counters of all localities.
#[derive(Debug, Default)]
pub(crate) struct Loads(Mutex<BTreeMap<LocalityKey, Entry<LocalityCounters>>>);

impl Loads {
    /// A locality's counters. The same instance is returned while it is referenced.
    pub(crate) fn locality(&self, cluster: &str, region: &str, zone: &str) -> Arc<LocalityCounters> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let key = LocalityKey { cluster: cluster.to_owned(), region: region.to_owned(), zone: zone.to_owned() };
        if let Some(entry) = all.get_mut(&key) {
            return entry.acquire();
        }
        let load = Arc::new(LocalityCounters::default());
        if all.len() < LOCALITIES_MAX {
            all.insert(key, Entry { load: Arc::clone(&load), is_final: false });
        }
        load
    }

    fn totals(&self) -> BTreeMap<String, Vec<LocalityTotals>> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|_, entry| !entry.is_final);
        let mut by_cluster: BTreeMap<String, Vec<LocalityTotals>> = BTreeMap::new();
        for (LocalityKey { cluster, region, zone }, entry) in all.iter_mut() {
            // The routing table and requests in flight hold the references.
            by_cluster.entry(cluster.clone()).or_default().push(entry.read().totals(region, zone));
        }
        by_cluster
    }
}

impl LoadSource for Shared {
    fn totals(&self) -> Vec<ClusterTotals> {
        let mut localities = self.metrics.loads.totals();
        let table = self.table.load();
        let dropped = |cluster: &str| {
            table.clusters.get(cluster).map_or(0, |slot| slot.load().runtime.dropped.load(Ordering::Relaxed))
        };
        for cluster in table.clusters.keys() {
            localities.entry(cluster.clone()).or_default();
        }
        let all = localities.into_iter();
        all.map(|(cluster, localities)| ClusterTotals { dropped: dropped(&cluster), cluster, localities }).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unused_locality_is_reported_once_more_then_dropped() {
        let loads = Loads::default();
        let table = loads.locality("c", "aws/a", "1");
        let request = loads.locality("c", "aws/a", "1");
        let host = request.host("10.0.0.1:80".parse().unwrap());
        request.begin(&host);
        request.begin(&host);
        request.end(&host, Some(true));
        drop(table);
        let read = || loads.totals().get("c").map(|p| (p[0].issued, p[0].successful, p[0].errors, p[0].in_progress));
        assert_eq!(read(), Some((2, 1, 0, 1)));
        assert_eq!(read(), Some((2, 1, 0, 1)), "a request is still in flight");
        request.end(&host, Some(false));
        drop(request);
        assert_eq!(read(), Some((2, 1, 1, 0)), "the final counts");
        assert_eq!(read(), None);
    }

    #[test]
    fn unused_endpoint_is_reported_once_more_then_dropped() {
        let loads = Loads::default();
        let locality = loads.locality("c", "aws/a", "");
        let address = |n: u8| SocketAddr::from(([10, 0, 0, n], 80));
        let (good, bad) = (locality.host(address(1)), locality.host(address(2)));
        for (host, outcome) in [(&good, Some(true)), (&bad, Some(false)), (&bad, Some(false)), (&bad, None)] {
            locality.begin(host);
            locality.end(host, outcome);
        }
        locality.answered(&good, 30);
        let read = || {
            let counts = |e: &EndpointTotals| (e.address, e.issued, e.successful, e.errors, e.metrics[0].total);
            loads.totals()["c"][0].endpoints.iter().map(counts).collect::<Vec<_>>()
        };
        let all = [(address(1), 1, 1, 0, 30), (address(2), 3, 0, 2, 0)];
        assert_eq!(read(), all);
        assert_eq!(loads.totals()["c"][0].issued, 4);
        drop(bad);
        assert_eq!((read(), read()), (all.to_vec(), all[..1].to_vec()), "the final counts, once");
        drop(locality.host(address(1)));
        assert_eq!(read(), all[..1], "the endpoint is still referenced");
    }

    #[test]
    fn reused_locality_keeps_counts_and_localities_are_bounded() {
        let loads = Loads::default();
        let host = RequestCounts::default();
        loads.locality("c", "aws/a", "").begin(&host);
        assert_eq!(loads.totals()["c"].len(), 1);
        let again = loads.locality("c", "aws/a", "");
        again.end(&host, None);
        assert_eq!((loads.totals()["c"][0].issued, loads.totals()["c"][0].in_progress), (1, 0));
        let held: Vec<_> = (0..LOCALITIES_MAX + 5).map(|i| loads.locality("d", &i.to_string(), "")).collect();
        assert_eq!(loads.totals()["d"].len(), LOCALITIES_MAX - 1);
        held[LOCALITIES_MAX + 4].begin(&host);
    }
}
