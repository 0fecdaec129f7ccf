//! `/metrics` and `/healthz` of the proxy.

use crate::gate::Gate;
use crate::state::now;
use axum::Router;
use axum::http::StatusCode;
use axum::routing::get;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tidegate_identity::Identity;
use tidegate_process::metrics::Registry;
use tokio::net::TcpListener;

fn page(gate: &Gate, identity: Option<&Identity>) -> prometheus::Result<String> {
    let registry = Registry::new("tidegate_csi_gate")?;
    let refusals = registry.counter("refusals_total", "Stage and publish calls that were refused.")?;
    refusals.inc_by(gate.refusals.load(Ordering::Relaxed));
    let state = gate.state.borrow().clone();
    let now = now();
    let managed = state.mounts.values().filter(|mount| mount.session.is_some()).count();
    let fenced = state.mounts.values().filter(|mount| state.must_stop(mount, now)).count();
    let failing = state.sessions.values().filter(|session| !session.ended && !session.error.is_empty()).count();
    for (name, help, value) in [
        ("watchdog_up", "1 while the watchdog is running.", usize::from(gate.directory.watchdog_is_alive())),
        ("mounts_managed", "Mounts of managed volumes.", managed),
        ("mounts_fenced", "Mounts whose lease has expired or was denied.", fenced),
        ("sessions_without_server", "Sessions whose last renewal no server answered.", failing),
    ] {
        registry.gauge_of(name, help, value)?;
    }
    Ok(registry.page()? + &identity.map(Identity::page).unwrap_or_default())
}

pub(crate) async fn serve(listener: TcpListener, gate: Arc<Gate>, identity: Option<Arc<Identity>>) {
    let metrics = async move || {
        page(&gate, identity.as_deref()).map_err(|error| (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))
    };
    let routes = Router::new().route("/metrics", get(metrics)).route("/healthz", get(async || "ok\n"));
    if let Err(error) = axum::serve(listener, routes).await {
        tracing::error!(%error, "the metrics listener failed");
    }
}
