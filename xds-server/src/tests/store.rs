//! Tests of the server with a store that is unavailable or was rolled back.

use super::{ASSETS, TestServer, status_and_text};
use crate::http;
use anyhow::{Context, Result, bail};
use axum::body::Body;
use axum::http::{Request, StatusCode};
use std::sync::Arc;
use tidegate_api::{ApiError, Checks, Status};
use tidegate_controller::{CampaignResult, Input, LeaderClaim, ServerIdentity, StoreState, persist};
use tidegate_xds::server::{Snapshot, Variant};
use tokio::sync::mpsc;
use tower::ServiceExt;

/// Publishes `generation` to edges.
fn publish(server: &TestServer, generation: u64) -> Result<()> {
    let mut snapshot = Snapshot::builder();
    snapshot.variant(&Variant::new("edge-de"));
    server.app.engine.publish(snapshot.build(), generation)?;
    Ok(())
}

/// Simulates an etcd restored from its own snapshot.
#[tokio::test]
async fn no_leader_is_elected_on_a_rolled_back_store() -> Result<()> {
    let server = TestServer::new()?;
    let store = &*server.app.store;
    let committed = persist::committed(store)?.context("a committed plan")?.generation;
    let me = ServerIdentity { name: "server-1".to_owned(), api: "http://10.0.0.1:8400".to_owned() };
    publish(&server, committed)?;
    let result = crate::cluster::lead(&*server.app, LeaderClaim::default(), &me);
    assert!(matches!(result, CampaignResult::Won { .. }), "{result:?}");
    let term = persist::term(store)?;
    publish(&server, committed + 1)?;
    let result = crate::cluster::lead(&*server.app, LeaderClaim::default(), &me);
    let CampaignResult::Unavailable { message } = &result else { bail!("{result:?}") };
    assert!(message.contains("an older copy") && message.contains("xds-server --restore"), "{message}");
    assert_eq!(persist::term(store)?, term, "no term was taken");
    // A follower reports the same state.
    let (inputs, mut received) = mpsc::channel(16);
    let watching = tokio::spawn(crate::cluster::watch(Arc::clone(&server.app), inputs));
    let first = received.recv().await;
    watching.abort();
    assert!(matches!(first, Some(Input::StoreHealth(StoreState::RolledBack { .. }))), "{first:?}");
    Ok(())
}

#[tokio::test]
async fn unhealthy_store_fails_status_and_checks() -> Result<()> {
    let server = TestServer::new()?;
    let mut model = (*server.app.model.latest().context("a snapshot")?).clone();
    model.alarms.clear();
    let message = "no leader".to_owned();
    for store in [
        StoreState::Healthy,
        StoreState::Full { message: message.clone() },
        StoreState::Unavailable { message: message.clone() },
        StoreState::RolledBack { message: message.clone() },
    ] {
        let healthy = store == StoreState::Healthy;
        model.store = store;
        server.app.publish_model(Some(Arc::new(model.clone())));
        let status: Status = server.get("/v1/status").await?;
        assert_eq!((status.summary == "alarm", status.store.ends_with(&message)), (!healthy, !healthy), "{status:?}");
        let checks: Checks = server.get("/v1/checks").await?;
        let line = checks.checks.iter().find(|c| c.name == "the store keeps writes").context("no such check")?;
        assert_eq!(line.grade == "failed", !healthy, "{line:?}");
    }
    Ok(())
}

#[tokio::test]
async fn api_reports_not_ready_during_startup() -> Result<()> {
    let server = TestServer::new()?;
    let listener = http::ApiListener::new(&ASSETS);
    let get = async |path: &str| -> Result<(StatusCode, String)> {
        status_and_text(listener.clone().routes().oneshot(Request::get(path).body(Body::empty())?).await?).await
    };
    for path in ["/healthz", "/v1/status", "/metrics"] {
        let (status, text) = get(path).await?;
        let error: ApiError = serde_json::from_str(&text).with_context(|| format!("{path}: {text}"))?;
        assert_eq!((status, error.code.as_str()), (StatusCode::SERVICE_UNAVAILABLE, "TG-1005"), "{path}");
        assert!(error.retry && error.message.contains("store") && !error.remedy.is_empty(), "{error:?}");
    }
    listener.open(&server.app);
    assert_eq!(get("/healthz").await?, (StatusCode::OK, "alive\n".to_owned()));
    assert_eq!(get("/v1/status").await?.0, StatusCode::UNAUTHORIZED, "the full API requires a token");
    Ok(())
}
