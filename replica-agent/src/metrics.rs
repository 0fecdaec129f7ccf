//! The agent's Prometheus metrics.

use crate::clock;
use crate::gate::{Gate, GateState};
use anyhow::Context;
use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::get;
use prometheus::{Encoder, IntCounter, IntGauge, IntGaugeVec, Opts, Registry, TextEncoder};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tidegate_failover::core::agent::PostgresRole;
use tidegate_identity::Identity;
use tokio::net::TcpListener;

type MetricsSources = (Arc<GateState>, Arc<Gate>, Option<Arc<Identity>>);

fn text((gate_state, gate, identity): &MetricsSources) -> prometheus::Result<String> {
    let registry = Registry::new_custom(Some("tidegate_database".to_owned()), None)?;
    let gauge = |name: &str, help: &str, value: u64| {
        let metric = IntGauge::new(name, help)?;
        metric.set(i64::try_from(value).unwrap_or(i64::MAX));
        registry.register(Box::new(metric))
    };
    let counter = |name: &str, help: &str, value: &AtomicU64| {
        let metric = IntCounter::new(name, help)?;
        metric.inc_by(value.load(Ordering::Relaxed));
        registry.register(Box::new(metric))
    };
    let agent = gate_state.agent();
    let role = IntGaugeVec::new(Opts::new("role", "1 for PostgreSQL's current role on this member."), &["role"])?;
    let current = match agent.postgres {
        PostgresRole::Stopped => "stopped",
        PostgresRole::Standby => "standby",
        PostgresRole::Primary(_) => "primary",
    };
    for known in ["stopped", "standby", "primary"] {
        role.with_label_values(&[known]).set(i64::from(known == current));
    }
    registry.register(Box::new(role))?;
    let lease_left_ms = agent.lease.map_or(0, |lease| lease.until.since(clock::now()).0);
    gauge("epoch", "Newest epoch that this member has seen.", agent.seen.epoch.0)?;
    gauge(
        "lease_left_milliseconds",
        "Time until the lease expires unless renewed; 0 if writers are not being served.",
        lease_left_ms,
    )?;
    gauge(
        "members_counted",
        "Members whose confirmation this primary needs while the store is unavailable.",
        agent.required.len().into(),
    )?;
    gauge("sessions", "Open writer and reader sessions at the gate.", gate.sessions() as u64)?;
    let counts = gate.counts();
    counter("sessions_total", "Sessions admitted by the gate.", &counts.admitted)?;
    counter("refused_total", "Connections refused by the gate.", &counts.refused)?;
    counter("cut_total", "Sessions terminated because this member may no longer serve them.", &counts.cut)?;
    counter(
        "held_back_bytes_total",
        "Bytes of PostgreSQL replies withheld because they arrived after the lease ended.",
        &counts.held_back,
    )?;
    let mut page = Vec::new();
    TextEncoder::new().encode(&registry.gather(), &mut page)?;
    let certificates = identity.as_ref().map_or_else(String::new, |identity| identity.page());
    Ok(String::from_utf8_lossy(&page).into_owned() + &certificates)
}

async fn page(State(shared): State<MetricsSources>) -> Result<String, (StatusCode, String)> {
    text(&shared).map_err(|error| (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))
}

/// Serves `/metrics` and `/healthz` until it is dropped.
pub(crate) async fn serve(listener: TcpListener, shared: MetricsSources) -> anyhow::Result<()> {
    let routes = Router::new().route("/metrics", get(page)).route("/healthz", get(async || "ok\n")).with_state(shared);
    axum::serve(listener, routes).await.context("metrics page")
}
