//! The agent's Prometheus metrics.

use crate::engine::{Engine, Role};
use anyhow::Context;
use axum::Router;
use axum::http::StatusCode;
use axum::routing::get;
use prometheus::{IntCounter, IntGauge, IntGaugeVec, Opts, Registry, TextEncoder};
use std::sync::Arc;
use tidegate_identity::Identity;
use tokio::net::TcpListener;

pub(crate) fn gauge(registry: &Registry, name: &str, help: &str, value: u64) -> prometheus::Result<()> {
    let metric = IntGauge::new(name, help)?;
    metric.set(i64::try_from(value).unwrap_or(i64::MAX));
    registry.register(Box::new(metric))
}

pub(crate) fn counter(registry: &Registry, name: &str, help: &str, value: u64) -> prometheus::Result<()> {
    let metric = IntCounter::new(name, help)?;
    metric.inc_by(value);
    registry.register(Box::new(metric))
}

fn text(engine: &impl Engine, identity: Option<&Identity>) -> prometheus::Result<String> {
    let registry = Registry::new_custom(Some("tidegate_database".to_owned()), None)?;
    let (current, epoch) = engine.role();
    let role =
        IntGaugeVec::new(Opts::new("role", "1 for the database server's current role on this member."), &["role"])?;
    for (known, name) in [(Role::Stopped, "stopped"), (Role::Standby, "standby"), (Role::Primary, "primary")] {
        role.with_label_values(&[name]).set(i64::from(known == current));
    }
    registry.register(Box::new(role))?;
    gauge(&registry, "epoch", "Newest epoch that this member has seen.", epoch.0)?;
    engine.register_metrics(&registry)?;
    Ok(TextEncoder::new().encode_to_string(&registry.gather())? + &identity.map_or_else(String::new, Identity::page))
}

/// Serves `/metrics` and `/healthz` until it is dropped.
pub(crate) async fn serve(
    listener: TcpListener,
    engine: Arc<impl Engine>,
    identity: Option<Arc<Identity>>,
) -> anyhow::Result<()> {
    let page = move || async move {
        text(&*engine, identity.as_deref()).map_err(|error| (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))
    };
    let routes = Router::new().route("/metrics", get(page)).route("/healthz", get(async || "ok\n"));
    axum::serve(listener, routes).await.context("metrics page")
}
