//! The instance's metrics, and the HTTP endpoints for them and for its health.

use anyhow::Context;
use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::get;
use prometheus::{IntCounter, IntCounterVec, IntGauge, IntGaugeVec};
use std::sync::Arc;
use tidegate_dns::Outcome;
use tidegate_identity::Identity;
use tidegate_process::metrics::Registry;
use tokio::net::TcpListener;

#[derive(Debug)]
pub(crate) struct Metrics {
    registry: Registry,
    pub(crate) udp_queries: QueryCounters,
    pub(crate) tcp_queries: QueryCounters,
    pub(crate) limit_dropped: IntCounter,
    pub(crate) limit_truncated: IntCounter,
    pub(crate) tcp_connections: IntGauge,
    pub(crate) tcp_evicted: IntCounter,
    pub(crate) table_loaded: IntGauge,
    pub(crate) generation: IntGauge,
    pub(crate) older_tables: IntCounter,
    pub(crate) invalid_tables: IntCounter,
    pub(crate) damaged_tables: IntCounter,
    pub(crate) save_failures: IntCounter,
    pub(crate) servers_connected: IntGauge,
    pub(crate) own_probes_in_use: IntGauge,
    pub(crate) targets: IntGaugeVec,
    pub(crate) geography_missing: IntGauge,
}

/// One counter for each outcome. They are looked up once, because hashing labels would cost more than the answer.
#[derive(Debug)]
pub(crate) struct QueryCounters([IntCounter; Outcome::ALL.len()]);

impl QueryCounters {
    fn new(queries: &IntCounterVec, transport: &str) -> Self {
        Self(Outcome::ALL.map(|outcome| queries.with_label_values(&[transport, outcome.as_str()])))
    }

    pub(crate) fn count(&self, outcome: Outcome) {
        self.0[outcome as usize].inc();
    }
}

impl Metrics {
    pub(crate) fn new() -> prometheus::Result<Self> {
        let registry = Registry::new("tidegate_dns")?;
        let help = "Queries by transport and response, except those that the rate limit dropped.";
        let queries = registry.counters("queries_total", help, &["transport", "result"])?;
        let limited = registry.counters("rate_limited_total", "UDP queries over the rate limit.", &["action"])?;
        let help = "Tables that were not served: older or invalid ones from a server, and damaged saved ones.";
        let refused = registry.counters("tables_refused_total", help, &["reason"])?;
        let help = "Addresses and host names of edges, by the result of this instance's own probes.";
        let targets = registry.gauges("targets", help, &["state"])?;
        Ok(Self {
            udp_queries: QueryCounters::new(&queries, "udp"),
            tcp_queries: QueryCounters::new(&queries, "tcp"),
            limit_dropped: limited.with_label_values(&["dropped"]),
            limit_truncated: limited.with_label_values(&["truncated"]),
            tcp_connections: registry.gauge("tcp_connections", "Open TCP connections of clients.")?,
            tcp_evicted: registry.counter("tcp_evicted_total", "TCP connections closed to admit a new one.")?,
            table_loaded: registry.gauge("table_loaded", "1 while the instance has a table with a zone.")?,
            generation: registry.gauge("table_generation", "Generation of the table that is served.")?,
            older_tables: refused.with_label_values(&["older"]),
            invalid_tables: refused.with_label_values(&["invalid"]),
            damaged_tables: refused.with_label_values(&["damaged"]),
            save_failures: registry.counter("save_failures_total", "Failed attempts to save the table.")?,
            servers_connected: registry.gauge("servers_connected", "Servers whose feed is open.")?,
            own_probes_in_use: registry.gauge(
                "own_probes_in_use",
                "1 while answers depend on the instance's own probes, because there is no leader or a new one.",
            )?,
            targets,
            geography_missing: registry.gauge(
                "geography_missing",
                "1 while a zone has `geography`, but the instance was started without --geography.",
            )?,
            registry,
        })
    }
}

/// Raises a gauge by one until it is dropped.
pub(crate) struct GaugeGuard(IntGauge);

impl GaugeGuard {
    pub(crate) fn new(gauge: &IntGauge) -> Self {
        gauge.inc();
        Self(gauge.clone())
    }
}

impl Drop for GaugeGuard {
    fn drop(&mut self) {
        self.0.dec();
    }
}

/// The sources of the HTTP endpoints.
#[derive(Clone)]
pub(crate) struct Pages {
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) identity: Option<Arc<Identity>>,
}

impl Pages {
    /// Serves `/metrics`, `/healthz` and `/readyz` until it is dropped.
    pub(crate) async fn serve(self, listener: TcpListener) -> anyhow::Result<()> {
        let routes = Router::new()
            .route("/metrics", get(metrics_page))
            .route("/healthz", get(async || "ok\n"))
            .route("/readyz", get(readiness))
            .with_state(self);
        axum::serve(listener, routes).await.context("metrics page")
    }
}

async fn metrics_page(State(pages): State<Pages>) -> (StatusCode, String) {
    let certificates = pages.identity.map_or_else(String::new, |identity| identity.page());
    match pages.metrics.registry.page() {
        Ok(text) => (StatusCode::OK, text + &certificates),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
    }
}

async fn readiness(State(pages): State<Pages>) -> (StatusCode, &'static str) {
    if pages.metrics.table_loaded.get() == 1 {
        (StatusCode::OK, "ready\n")
    } else {
        (StatusCode::SERVICE_UNAVAILABLE, "no zone to serve yet: check --server, --name and the log\n")
    }
}
