//! The prober's metrics and their HTTP endpoint.

use anyhow::Context;
use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::get;
use prometheus::{Counter, Histogram, IntCounter, IntCounterVec, IntGauge, IntGaugeVec};
use std::sync::Arc;
use tidegate_detector::gossip::task::Snapshot;
use tidegate_detector::probe::ProbeKind;
use tidegate_detector::probe::ProbeList;
use tidegate_identity::Identity;
use tidegate_process::metrics::Registry;
use tokio::net::TcpListener;
use tokio::sync::watch;

#[derive(Debug)]
pub(crate) struct Metrics {
    registry: Registry,
    pub(crate) probes: IntCounterVec,
    pub(crate) user_path_probes: IntCounterVec,
    pub(crate) lateness: Histogram,
    pub(crate) targets: IntGaugeVec,
    pub(crate) self_doubt: IntGauge,
    pub(crate) self_doubt_seconds: Counter,
    pub(crate) pauses: IntCounter,
    pub(crate) references: IntGauge,
}

impl Metrics {
    pub(crate) fn new() -> prometheus::Result<Self> {
        let registry = Registry::new("tidegate")?;
        let by_result = |name, help| registry.counters(name, help, &["result"]);
        let help = "Delay between a probe's scheduled and actual start.";
        let buckets = [0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 2.0];
        let lateness = registry.histogram("prober_start_lateness_seconds", help, &buckets)?;
        let help = "Time during which the vantage distrusted its own results.";
        let self_doubt_seconds = Counter::new("prober_self_doubt_seconds_total", help)?;
        Ok(Self {
            probes: by_result("prober_probes_total", "Probes by result.")?,
            user_path_probes: by_result("prober_user_path_probes_total", "Probes of user paths by result.")?,
            lateness,
            targets: registry.gauges("prober_targets", "Targets by state.", &["state"])?,
            self_doubt: registry.gauge("prober_self_doubt", "1 while the vantage distrusts its own results.")?,
            self_doubt_seconds: registry.register(self_doubt_seconds)?,
            pauses: registry.counter("prober_pauses_total", "Pauses of the probe loop over 500 ms.")?,
            references: registry.gauge("prober_references_reached", "References reached.")?,
            registry,
        })
    }

    /// The counter for probes of this kind.
    pub(crate) fn of(&self, kind: ProbeKind) -> &IntCounterVec {
        match kind {
            ProbeKind::Health => &self.probes,
            ProbeKind::UserPath => &self.user_path_probes,
        }
    }

    fn text(&self, gossip: &Snapshot) -> prometheus::Result<String> {
        Ok(self.registry.page()? + &gossip_page(gossip)?)
    }
}

/// Renders the gossip node's own counters, on each scrape.
fn gossip_page(gossip: &Snapshot) -> prometheus::Result<String> {
    let registry = Registry::new("tidegate")?;
    registry.gauge_of("gossip_members", "Other members, up or suspect.", gossip.members.len())?;
    let help = "1 while poor local health makes the node extend its suspicions.";
    registry.gauge_of("gossip_doubts_itself", help, gossip.locally_degraded)?;
    for family in gossip.counters.families() {
        let made = registry.counters(family.name, family.help, family.label.as_slice())?;
        for (value, count) in &family.series {
            made.with_label_values(value.as_slice()).inc_by(*count);
        }
    }
    registry.page()
}

type Shared = (Arc<Metrics>, watch::Receiver<Snapshot>, Option<Arc<Identity>>);

async fn page(State((metrics, gossip, identity)): State<Shared>) -> Result<String, (StatusCode, String)> {
    let certificates = identity.map_or_else(String::new, |identity| identity.page());
    let text = metrics.text(&gossip.borrow()).map(|text| text + &certificates);
    text.map_err(|error| (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))
}

type Lists = watch::Receiver<Option<Arc<ProbeList>>>;

async fn ready(State(lists): State<Lists>) -> (StatusCode, &'static str) {
    if lists.borrow().is_some() {
        (StatusCode::OK, "ready\n")
    } else {
        (StatusCode::SERVICE_UNAVAILABLE, "no target list yet: check --server, --name and the prober's log\n")
    }
}

/// Serves `/metrics`, `/healthz` and `/readyz` until it is dropped.
pub(crate) async fn serve(listener: TcpListener, shared: Shared, lists: Lists) -> anyhow::Result<()> {
    let routes = Router::new().route("/metrics", get(page)).route("/healthz", get(async || "ok\n")).with_state(shared);
    axum::serve(listener, routes.route("/readyz", get(ready).with_state(lists))).await.context("metrics page")
}

#[cfg(test)]
mod tests {
    use super::Metrics;
    use tidegate_detector::gossip::task::Snapshot;

    #[test]
    fn page_shows_gossip_counters_on_every_scrape() {
        let metrics = Metrics::new().unwrap();
        let mut snapshot = Snapshot::default();
        snapshot.counters.rejoins = 3;
        snapshot.locally_degraded = true;
        for _ in 0..2 {
            let page = metrics.text(&snapshot).unwrap();
            for line in [
                "# TYPE tidegate_gossip_rejoins_total counter",
                "tidegate_gossip_rejoins_total 3",
                "tidegate_gossip_doubts_itself 1",
                "tidegate_gossip_dropped_total{reason=\"flood\"} 0",
                "tidegate_gossip_datagrams_total{direction=\"sent\"} 0",
                "tidegate_prober_pauses_total 0",
                "tidegate_prober_self_doubt_seconds_total 0",
                "tidegate_gossip_suspicions_total{event=\"confirmed\"} 0",
            ] {
                assert!(page.lines().any(|l| l == line), "{line}: {page}");
            }
        }
    }
}
