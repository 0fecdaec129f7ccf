//! Tests of the server with a store that is unavailable or was rolled back.

use super::Stand;
use crate::http;
use anyhow::{Context, Result, bail};
use axum::body::Body;
use axum::http::{Request, StatusCode};
use std::sync::Arc;
use tidegate_api::{ApiError, Checks, Status};
use tidegate_controller::{Claim, Identity, Input, Led, StoreState, persist};
use tidegate_xds::server::{Snapshot, Variant};
use tokio::sync::mpsc;
use tower::ServiceExt;

/// Publishes `generation` to edges.
fn publish(stand: &Stand, generation: u64) -> Result<()> {
    let mut snapshot = Snapshot::builder();
    snapshot.variant(&Variant::new("edge-de"));
    stand.app.engine.publish(snapshot.build(), generation)?;
    Ok(())
}

/// Simulates an etcd restored from its own snapshot.
#[tokio::test]
async fn nobody_drives_on_a_store_that_holds_less_than_edges_were_told() -> Result<()> {
    let stand = Stand::new()?;
    let store = &*stand.app.store;
    let stands = persist::committed(store)?.context("a committed plan")?.generation;
    let me = Identity { name: "server-1".to_owned(), api: "http://10.0.0.1:8400".to_owned() };
    publish(&stand, stands)?;
    let led = crate::cluster::lead(&*stand.app, Claim::default(), &me);
    assert!(matches!(led, Led::Taken { .. }), "{led:?}");
    let term = persist::term(store)?;
    publish(&stand, stands + 1)?;
    let led = crate::cluster::lead(&*stand.app, Claim::default(), &me);
    let Led::Unavailable { words } = &led else { bail!("{led:?}") };
    assert!(words.contains("an older copy") && words.contains("xds-server --restore"), "{words}");
    assert_eq!(persist::term(store)?, term, "no term was taken");
    // A follower reports the same state.
    let (inputs, mut told) = mpsc::channel(16);
    let watching = tokio::spawn(crate::cluster::watch(Arc::clone(&stand.app), inputs));
    let first = told.recv().await;
    watching.abort();
    assert!(matches!(first, Some(Input::Looked(StoreState::Older { .. }))), "{first:?}");
    Ok(())
}

#[tokio::test]
async fn nothing_is_ok_where_the_store_is_not() -> Result<()> {
    let stand = Stand::new()?;
    let mut model = (*stand.app.model.load_full().context("a snapshot")?).clone();
    model.alarms.clear();
    let words = "no leader".to_owned();
    for store in [
        StoreState::Well,
        StoreState::Full { words: words.clone() },
        StoreState::Unavailable { words: words.clone() },
        StoreState::Older { words: words.clone() },
    ] {
        let well = store == StoreState::Well;
        model.store = store;
        stand.app.model.store(Some(Arc::new(model.clone())));
        let status: Status = stand.get("/v1/status").await?;
        assert_eq!((status.summary == "alarm", status.store.ends_with(&words)), (!well, !well), "{status:?}");
        let checks: Checks = stand.get("/v1/checks").await?;
        let line = checks.checks.iter().find(|c| c.name == "the store keeps writes").context("no such check")?;
        assert_eq!(line.grade == "failed", !well, "{line:?}");
    }
    Ok(())
}

#[tokio::test]
async fn the_api_says_that_it_waits_until_there_is_a_server_behind_it() -> Result<()> {
    let stand = Stand::new()?;
    let front = http::Front::default();
    let ask = async |path: &str| -> Result<(StatusCode, String)> {
        let response = front.clone().routes().oneshot(Request::get(path).body(Body::empty())?).await?;
        let status = response.status();
        let body = axum::body::to_bytes(response.into_body(), usize::MAX).await?;
        Ok((status, String::from_utf8(body.to_vec())?))
    };
    for path in ["/healthz", "/v1/status", "/metrics"] {
        let (status, text) = ask(path).await?;
        let error: ApiError = serde_json::from_str(&text).with_context(|| format!("{path}: {text}"))?;
        assert_eq!((status, error.code.as_str()), (StatusCode::SERVICE_UNAVAILABLE, "TG-1005"), "{path}");
        assert!(error.retry && error.message.contains("store") && !error.lift.is_empty(), "{error:?}");
    }
    front.open(&stand.app);
    assert_eq!(ask("/healthz").await?, (StatusCode::OK, "alive\n".to_owned()));
    assert_eq!(ask("/v1/status").await?.0, StatusCode::UNAUTHORIZED, "the full API requires a token");
    Ok(())
}
