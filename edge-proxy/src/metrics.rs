//! Prometheus metrics. Label cardinality is bounded, and no label value comes from a client.

use crate::load::Loads;
use crate::requests::ClientRequests;
use prometheus::{Histogram, HistogramVec, IntCounter, IntCounterVec, IntGauge, IntGaugeVec};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use tidegate_process::metrics::Registry;

/// Maximum class and region pairs with their own labels. The rest share `other`.
const LABEL_PAIRS_MAX: usize = 4_000;
const CODES: [&str; 5] = ["1xx", "2xx", "3xx", "4xx", "5xx"];
/// Upper bounds of the latency histogram's buckets, in seconds.
const DURATION_BUCKETS: [f64; 13] = [0.001, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0];

/// The position of a status's class in `CODES`. It is out of range for a status of 600 or more.
fn code_index(status: u16) -> Option<usize> {
    usize::from(status / 100).checked_sub(1)
}

/// The label of a status's class.
fn code_label(status: u16) -> &'static str {
    code_index(status).and_then(|at| CODES.get(at)).copied().unwrap_or("none")
}

/// Metrics of the requests that one class's backends were asked to serve. Its regions share the series.
#[derive(Debug)]
pub(crate) struct ClassMeters {
    pub(crate) name: String,
    pub(crate) duration: Histogram,
    requests: IntCounterVec,
    /// The series of `requests` for each of `CODES`, once that has been used.
    codes: [OnceLock<IntCounter>; 5],
}

impl ClassMeters {
    pub(crate) fn answered(&self, status: u16) {
        let look_up = || self.requests.with_label_values(&[self.name.as_str(), code_label(status)]);
        match code_index(status).and_then(|at| self.codes.get(at)) {
            Some(counter) => counter.get_or_init(look_up).inc(),
            None => look_up().inc(),
        }
    }
}

/// Metrics for one class in one region. Looked up when a cluster is built, never per request.
#[derive(Debug)]
pub(crate) struct RegionMeters {
    pub(crate) class: ClassMeters,
    codes: [IntCounter; 5],
    pub(crate) failed: IntCounter,
    pub(crate) picked: IntCounter,
    tries: IntCounter,
    active: IntGauge,
    streams: IntGauge,
    pub(crate) ejections: IntCounter,
    ejected_endpoints: IntGauge,
    pub(crate) wanted: IntGauge,
}

impl RegionMeters {
    pub(crate) fn answered(&self, status: u16) {
        if let Some(counter) = code_index(status).and_then(|at| self.codes.get(at)) {
            counter.inc();
        }
    }
    pub(crate) fn enter(&self, stream: bool) {
        self.tries.inc();
        self.active.inc();
        if stream {
            self.streams.inc();
        }
    }
    pub(crate) fn leave(&self, stream: bool) {
        self.active.dec();
        if stream {
            self.streams.dec();
        }
    }
    pub(crate) fn set_ejected(&self, count: usize) {
        self.ejected_endpoints.set(i64::try_from(count).unwrap_or(i64::MAX));
    }
}

#[derive(Debug)]
pub(crate) struct Metrics {
    registry: Registry,
    upstream: IntCounterVec,
    upstream_failed: IntCounterVec,
    picked: IntCounterVec,
    tries: IntCounterVec,
    active: IntGaugeVec,
    streams: IntGaugeVec,
    ejections: IntCounterVec,
    ejected_endpoints: IntGaugeVec,
    wanted: IntGaugeVec,
    regions: Mutex<BTreeMap<(String, String), Arc<RegionMeters>>>,
    /// Counters for load reports; not exported to Prometheus.
    pub(crate) loads: Loads,
    pub(crate) client_requests: ClientRequests,
    /// Requests answered to clients, by status class.
    requests: IntCounterVec,
    durations: HistogramVec,
    /// By the region that took the request, and by what its own is failing at.
    pub(crate) detours: IntCounterVec,
    /// By kind: connect, reset, per_try_timeout, status, overdue.
    pub(crate) retries: IntCounterVec,
    pub(crate) retries_denied: IntCounterVec,
    /// By reason and class.
    pub(crate) refusals: IntCounterVec,
    pub(crate) shed: IntCounterVec,
    pub(crate) forbidden_endpoints: IntGaugeVec,
    pub(crate) updates: IntCounterVec,
    pub(crate) ads_connected: IntGauge,
    pub(crate) ads_generation: IntGauge,
    pub(crate) last_update: IntGauge,
    pub(crate) lkg_written: IntGauge,
    pub(crate) lkg_errors: IntCounter,
    pub(crate) from_disk: IntGauge,
    pub(crate) older_refused: IntCounter,
    pub(crate) unbound: IntGauge,
    pub(crate) stalls: IntCounter,
    pub(crate) access_log_dropped: IntCounter,
    pub(crate) connections: IntGauge,
    pub(crate) connections_refused: IntCounter,
}

impl Metrics {
    pub(crate) fn new() -> prometheus::Result<Self> {
        let make = Registry::new("tidegate_edge")?;
        let region_counter = |name, help| make.counters(name, help, &["class", "region"]);
        let region_gauge = |name, help| make.gauges(name, help, &["class", "region"]);
        let code_labels = ["class", "region", "code"];
        Ok(Self {
            upstream: make.counters("upstream_responses_total", "Responses from backends.", &code_labels)?,
            upstream_failed: region_counter("upstream_failures_total", "Attempts that got no complete response.")?,
            picked: region_counter("split_picked_total", "First attempts, by the region that the split chose.")?,
            tries: region_counter("upstream_tries_total", "Attempts started, including retries.")?,
            active: region_gauge("upstream_active_requests", "Attempts in flight.")?,
            streams: region_gauge("upstream_active_streams", "Attempts in flight on routes without a timeout.")?,
            ejections: region_counter("ejections_total", "Endpoint ejections.")?,
            ejected_endpoints: region_gauge("ejected_endpoints", "Endpoints currently ejected.")?,
            wanted: region_gauge("split_wanted_bps", "Target traffic share from the control plane, in basis points.")?,
            regions: Mutex::default(),
            loads: Loads::default(),
            client_requests: ClientRequests::default(),
            requests: make.counters("requests_total", "Requests answered.", &["class", "code"])?,
            durations: make.histograms(
                "request_duration_seconds",
                "Time from a forwarded request's headers to the end of its response.",
                &["class"],
                &DURATION_BUCKETS,
            )?,
            detours: make.counters(
                "detours_total",
                "Requests sent to this region because their own is failing at connections, reads or writes.",
                &["class", "region", "verdict"],
            )?,
            retries: make.counters("retries_total", "Retries.", &["class", "kind"])?,
            retries_denied: make.counters("retries_denied_total", "Retries that were not made.", &["class", "why"])?,
            refusals: make.counters("refusals_total", "Requests that the edge refused.", &["class", "reason"])?,
            shed: make.counters("shed_total", "Requests shed.", &["class"])?,
            forbidden_endpoints: make.gauges(
                "forbidden_endpoints",
                "Endpoints of the assignment that the class does not permit; never used.",
                &["class"],
            )?,
            updates: make.counters("ads_updates_total", "Responses from the control plane.", &["type", "answer"])?,
            ads_connected: make.gauge("ads_connected", "1 while a control-plane stream is connected.")?,
            ads_generation: make.gauge("ads_generation", "Newest accepted generation.")?,
            last_update: make.gauge("last_update_timestamp_seconds", "When a response was last accepted.")?,
            lkg_written: make
                .gauge("last_known_good_timestamp_seconds", "When the state on disk was last known to be good.")?,
            lkg_errors: make.counter("last_known_good_errors_total", "Failed writes of the state.")?,
            from_disk: make.gauge("booted_from_disk", "1: no server has confirmed the state since the start.")?,
            older_refused: make.counter(
                "older_generation_refused_total",
                "Responses rejected because their generation is older than the current one.",
            )?,
            unbound: make
                .gauge("listeners_unbound", "Listeners whose address could not be bound; binding is retried.")?,
            stalls: make.counter("stalls_total", "Stalls of the whole process.")?,
            access_log_dropped: make
                .counter("access_log_dropped_total", "Access log lines that could not be written.")?,
            connections: make.gauge("downstream_connections", "Open client connections.")?,
            connections_refused: make.counter("downstream_connections_refused_total", "Connections over the limit.")?,
            registry: make,
        })
    }

    pub(crate) fn region_meters(&self, class: &str, region: &str) -> Arc<RegionMeters> {
        let mut regions = self.regions.lock().unwrap_or_else(PoisonError::into_inner);
        let known = regions.contains_key(&(class.to_owned(), region.to_owned()));
        let has_own_labels = known || regions.len() < LABEL_PAIRS_MAX;
        let class = if has_own_labels { class } else { "other" };
        let region = if has_own_labels { region } else { "other" };
        let key = (class.to_owned(), region.to_owned());
        let make = || {
            let labels = [class, region];
            Arc::new(RegionMeters {
                class: ClassMeters {
                    name: class.to_owned(),
                    duration: self.durations.with_label_values(&[class]),
                    requests: self.requests.clone(),
                    codes: Default::default(),
                },
                codes: CODES.map(|code| self.upstream.with_label_values(&[class, region, code])),
                failed: self.upstream_failed.with_label_values(&labels),
                picked: self.picked.with_label_values(&labels),
                tries: self.tries.with_label_values(&labels),
                active: self.active.with_label_values(&labels),
                streams: self.streams.with_label_values(&labels),
                ejections: self.ejections.with_label_values(&labels),
                ejected_endpoints: self.ejected_endpoints.with_label_values(&labels),
                wanted: self.wanted.with_label_values(&labels),
            })
        };
        Arc::clone(regions.entry(key).or_insert_with(make))
    }

    pub(crate) fn answered(&self, class: &str, status: u16) {
        self.requests.with_label_values(&[class, code_label(status)]).inc();
    }

    /// Renders the Prometheus text format.
    pub(crate) fn text(&self) -> String {
        self.registry.page().unwrap_or_default()
    }
}
