//! The agent's Prometheus metrics.

use crate::engine::{Engine, Role};
use anyhow::Context;
use axum::Router;
use axum::http::StatusCode;
use axum::routing::get;
use std::sync::Arc;
use tidegate_identity::Identity;
use tidegate_process::metrics::Registry;
use tokio::net::TcpListener;

fn text(engine: &impl Engine, identity: Option<&Identity>) -> prometheus::Result<String> {
    let registry = Registry::new("tidegate_database")?;
    let (current, epoch) = engine.role();
    let role = registry.gauges("role", "1 for the database server's current role on this member.", &["role"])?;
    for (known, name) in [(Role::Stopped, "stopped"), (Role::Standby, "standby"), (Role::Primary, "primary")] {
        role.with_label_values(&[name]).set(i64::from(known == current));
    }
    registry.gauge_of("epoch", "Newest epoch that this member has seen.", epoch.0)?;
    engine.register_metrics(&registry)?;
    Ok(registry.page()? + &identity.map_or_else(String::new, Identity::page))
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
