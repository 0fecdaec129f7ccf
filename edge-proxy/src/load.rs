//! Running request totals by cluster and locality, for load reports.
//!
//! A locality's counters last while anything references them. One that has left the routing table is still reported
//! until its last request ends, which is what a drain waits for.
//!
//! Only localities and endpoints with traffic are listed. The reporter forgets the others, so their totals start from
//! zero when they are listed again.

use crate::finished_requests::FinishedRequests;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use tidegate_proto::load::RESPONSE_MS;
use tidegate_proto::v1::RequestRow;
use tidegate_xds::client::{EndpointTotals, LocalityTotals, MetricTotals};

/// Maximum localities tracked. Any beyond this are served but not reported.
const LOCALITIES_MAX: usize = 500_000;

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct LocalityKey {
    cluster: String,
    region: String,
    zone: String,
}

/// Request counts by result, for one endpoint or one locality. Only a locality's have the latency of successful responses.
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

    fn read(&self) -> Reading {
        // Read the count first, so every counted request has its time in the sum.
        let timed = self.timed.load(Ordering::Acquire);
        Reading {
            issued: self.issued.load(Ordering::Relaxed),
            successful: self.successful.load(Ordering::Relaxed),
            errors: self.errors.load(Ordering::Relaxed),
            timed,
            took_ms: self.took_ms.load(Ordering::Relaxed),
        }
    }
}

/// The values of [`RequestCounts`] at one time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Reading {
    issued: u64,
    successful: u64,
    errors: u64,
    timed: u64,
    took_ms: u64,
}

impl Reading {
    fn since(self, earlier: Self) -> Self {
        Self {
            issued: self.issued.saturating_sub(earlier.issued),
            successful: self.successful.saturating_sub(earlier.successful),
            errors: self.errors.saturating_sub(earlier.errors),
            timed: self.timed.saturating_sub(earlier.timed),
            took_ms: self.took_ms.saturating_sub(earlier.took_ms),
        }
    }

    fn metrics(self) -> Vec<MetricTotals> {
        vec![MetricTotals { name: RESPONSE_MS, finished: self.timed, total: self.took_ms }]
    }
}

/// Counters for one cluster in one locality.
#[derive(Debug, Default)]
pub(crate) struct LocalityCounters {
    all: RequestCounts,
    ended: AtomicU64,
    pub(crate) finished: FinishedRequests,
    hosts: Mutex<BTreeMap<SocketAddr, Entry<RequestCounts>>>,
    /// Hosts were added since the last report, and may have replaced others.
    has_new_hosts: AtomicBool,
}

impl LocalityCounters {
    /// An endpoint's counters. The same instance is returned while it is referenced.
    pub(crate) fn host(&self, address: SocketAddr) -> Arc<RequestCounts> {
        let mut hosts = self.hosts.lock().unwrap_or_else(PoisonError::into_inner);
        self.has_new_hosts.store(true, Ordering::Relaxed);
        Arc::clone(&hosts.entry(address).or_default().load)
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
    pub(crate) fn answered(&self, took_ms: u64) {
        self.all.answered(took_ms);
    }

    /// The totals of the endpoints that had traffic since the last call. Forgets the others if they are unused.
    fn endpoint_totals(&self) -> Vec<EndpointTotals> {
        let mut endpoints = Vec::new();
        self.hosts.lock().unwrap_or_else(PoisonError::into_inner).retain(|address, entry| {
            let is_referenced = entry.is_referenced();
            let reading = entry.load.read();
            let is_listed = reading != entry.last;
            let Some(totals) = entry.advance(reading, is_listed) else { return is_referenced };
            let Reading { issued, successful, errors, .. } = totals;
            endpoints.push(EndpointTotals { address: *address, issued, successful, errors, gauges: Vec::new() });
            true
        });
        endpoints
    }

    /// Keeps the endpoints of an idle locality from piling up while they are being replaced.
    fn forget_replaced_hosts(&self) {
        if self.has_new_hosts.load(Ordering::Relaxed) {
            let mut hosts = self.hosts.lock().unwrap_or_else(PoisonError::into_inner);
            self.has_new_hosts.store(false, Ordering::Relaxed);
            hosts.retain(|_, entry| entry.is_referenced());
        }
    }
}

/// Counters, and how much of them has been reported.
#[derive(Debug, Default)]
struct Entry<T> {
    load: Arc<T>,
    /// The reading for the latest report.
    last: Reading,
    /// The reading for the latest report that left these counters out. Totals count from there.
    base: Reading,
    /// The latest report found traffic. Only localities use this.
    was_busy: bool,
}

impl<T> Entry<T> {
    /// Whether the routing table or a request holds the counters. If not, the next reading is final, because new
    /// references are made only under the lock that the caller holds.
    fn is_referenced(&self) -> bool {
        Arc::strong_count(&self.load) > 1
    }

    /// Records the reading for a report. Returns the totals if the report lists them.
    fn advance(&mut self, reading: Reading, is_listed: bool) -> Option<Reading> {
        self.last = reading;
        if !is_listed {
            self.base = reading;
        }
        is_listed.then(|| reading.since(self.base))
    }
}

impl Entry<LocalityCounters> {
    /// `None` if the locality is idle. It is listed once more after its traffic ends, to report that end.
    fn totals(&mut self, key: &LocalityKey) -> Option<LocalityTotals> {
        // Read `ended` first, so a concurrent request counts as in flight and the difference is never negative.
        let ended = self.load.ended.load(Ordering::Acquire);
        let reading = self.load.all.read();
        let in_progress = reading.issued.saturating_sub(ended);
        let is_busy = in_progress > 0 || reading != self.last;
        let was_busy = std::mem::replace(&mut self.was_busy, is_busy);
        let totals = self.advance(reading, is_busy || was_busy)?;
        Some(LocalityTotals {
            region: key.region.clone(),
            zone: key.zone.clone(),
            issued: totals.issued,
            successful: totals.successful,
            errors: totals.errors,
            in_progress,
            metrics: totals.metrics(),
            gauges: Vec::new(),
            endpoints: self.load.endpoint_totals(),
        })
    }
}

/// Counters of all localities.
#[derive(Debug)]
pub(crate) struct Loads {
    localities: Mutex<BTreeMap<LocalityKey, Entry<LocalityCounters>>>,
    localities_max: usize,
}

impl Default for Loads {
    fn default() -> Self {
        Self { localities: Mutex::default(), localities_max: LOCALITIES_MAX }
    }
}

impl Loads {
    /// A locality's counters. The same instance is returned while it is referenced.
    pub(crate) fn locality(&self, cluster: &str, region: &str, zone: &str) -> Arc<LocalityCounters> {
        let mut all = self.localities.lock().unwrap_or_else(PoisonError::into_inner);
        let key = LocalityKey { cluster: cluster.to_owned(), region: region.to_owned(), zone: zone.to_owned() };
        if all.len() >= self.localities_max && !all.contains_key(&key) {
            return Arc::default();
        }
        Arc::clone(&all.entry(key).or_default().load)
    }

    /// Takes the requests that have finished since the last call.
    pub(crate) fn take_finished(&self) -> Vec<RequestRow> {
        let all = self.localities.lock().unwrap_or_else(PoisonError::into_inner);
        all.iter().filter_map(|(key, entry)| entry.load.finished.take(&key.cluster, &key.region)).collect()
    }

    /// The totals of the localities with traffic, by cluster. Forgets the others if they are unused.
    pub(crate) fn totals(&self) -> BTreeMap<String, Vec<LocalityTotals>> {
        let mut by_cluster: BTreeMap<String, Vec<LocalityTotals>> = BTreeMap::new();
        self.localities.lock().unwrap_or_else(PoisonError::into_inner).retain(|key, entry| {
            let is_referenced = entry.is_referenced();
            let Some(totals) = entry.totals(key) else {
                entry.load.forget_replaced_hosts();
                return is_referenced;
            };
            by_cluster.entry(key.cluster.clone()).or_default().push(totals);
            true
        });
        by_cluster
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use envoy_types::pb::envoy::service::load_stats::v3::LoadStatsResponse;
    use std::time::Duration;
    use tidegate_xds::client::ClusterTotals;
    use tidegate_xds::client::{LoadReportState, NodeIdentity};
    use tidegate_xds::message;

    #[test]
    fn unused_locality_is_reported_until_it_is_idle_then_dropped() {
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
        assert_eq!(read(), Some((2, 1, 1, 0)), "the same again, which the server gets as a row of zeros");
        assert_eq!(read(), None);
        assert!(loads.localities.lock().unwrap().is_empty());
    }

    #[test]
    fn only_endpoints_with_traffic_are_listed() {
        let loads = Loads::default();
        let locality = loads.locality("c", "aws/a", "");
        let address = |n: u8| SocketAddr::from(([10, 0, 0, n], 80));
        let (good, bad) = (locality.host(address(1)), locality.host(address(2)));
        for (host, outcome) in [(&good, Some(true)), (&bad, Some(false)), (&bad, Some(false)), (&bad, None)] {
            locality.begin(host);
            locality.end(host, outcome);
        }
        let _idle = locality.host(address(3));
        let read = || {
            let counts = |e: &EndpointTotals| (e.address, e.issued, e.successful, e.errors);
            loads.totals()["c"][0].endpoints.iter().map(counts).collect::<Vec<_>>()
        };
        drop(bad);
        assert_eq!(read(), [(address(1), 1, 1, 0), (address(2), 3, 0, 2)]);
        locality.begin(&good);
        assert_eq!(read(), [(address(1), 2, 1, 0)]);
        assert_eq!(locality.hosts.lock().unwrap().len(), 2, "the unused endpoint is forgotten");
    }

    #[test]
    fn every_request_is_reported_once_across_idle_periods() {
        let loads = Loads::default();
        let locality = loads.locality("c", "aws/a", "");
        let host = locality.host(SocketAddr::from(([10, 0, 0, 1], 80)));
        let mut reporter = LoadReportState::new(NodeIdentity::default());
        reporter
            .on_response(message!(LoadStatsResponse { send_all_clusters: true, report_endpoint_granularity: true }));
        for requests in [0, 2, 3, 0, 4, 0, 0, 9, 0, 0, 0, 1_u64] {
            for _ in 0..requests {
                locality.begin(&host);
                locality.end(&host, Some(true));
            }
            let localities = loads.totals().remove("c").unwrap_or_default();
            let cluster = ClusterTotals { cluster: "c".to_owned(), localities, dropped: 0 };
            let report = reporter.report(vec![cluster], Duration::from_secs(1));
            let rows: Vec<_> = report.cluster_stats.iter().flat_map(|stats| &stats.upstream_locality_stats).collect();
            let endpoints = rows.iter().flat_map(|row| &row.upstream_endpoint_stats);
            assert_eq!(rows.iter().map(|row| row.total_issued_requests).sum::<u64>(), requests);
            assert_eq!(endpoints.map(|endpoint| endpoint.total_issued_requests).sum::<u64>(), requests);
        }
    }

    #[test]
    fn idle_locality_forgets_replaced_endpoints() {
        let loads = Loads::default();
        let locality = loads.locality("c", "aws/a", "");
        drop(locality.host(SocketAddr::from(([10, 0, 0, 1], 80))));
        let _current = locality.host(SocketAddr::from(([10, 0, 0, 2], 80)));
        assert!(loads.totals().is_empty());
        assert_eq!(locality.hosts.lock().unwrap().len(), 1);
    }

    #[test]
    fn reused_locality_keeps_counts_and_localities_are_bounded() {
        let loads = Loads { localities_max: 3, ..Loads::default() };
        let host = RequestCounts::default();
        loads.locality("c", "aws/a", "").begin(&host);
        assert_eq!(loads.totals()["c"].len(), 1);
        let again = loads.locality("c", "aws/a", "");
        again.end(&host, None);
        let totals = loads.totals();
        assert_eq!((totals["c"][0].issued, totals["c"][0].in_progress), (1, 0));
        for region in ["1", "2", "3", "4"] {
            loads.locality("d", region, "").begin(&host);
        }
        assert_eq!(loads.totals()["d"].len(), 2);
    }
}
