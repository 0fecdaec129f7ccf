//! Tests of `/v1/tokens` through the handlers, the store and the audit log.

use super::{ASSETS, TestServer};
use crate::http;
use anyhow::{Context, Result};
use axum::body::Body;
use axum::http::{Request, StatusCode};
use futures::FutureExt;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tidegate_api::Audit;
use tidegate_api::stored_tokens::{TokenChange, TokenList};
use tidegate_api::tokens::{Role, new_token};
use tidegate_controller::Input;
use tower::ServiceExt;

fn post_as_anna(server: &TestServer, path: &str, body: Body) -> Result<Request<Body>> {
    let request = Request::post(path).header("content-type", "application/json");
    Ok(request.header("authorization", format!("Bearer {}", server.token)).body(body)?)
}

#[tokio::test]
async fn token_works_from_its_creation_to_its_revocation_and_both_are_audited() -> Result<()> {
    let mut server = TestServer::new()?;
    let anna = server.token.clone();
    let request = json!({"name": "ci", "role": "operator", "services": ["payroll"], "reason": "deploys"});
    let (status, text) = server.post("/v1/tokens", Some(&anna), &request).await?;
    assert_eq!(status, StatusCode::OK, "{text}");
    let created: TokenChange = serde_json::from_str(&text)?;
    assert!(created.confirmed, "{text}");
    server.token = created.secret.context("the new token")?;

    let (_, text) = server.text("/v1/tokens").await?;
    let list: TokenList = serde_json::from_str(&text)?;
    assert_eq!(list.tokens, created.tokens);
    assert_eq!(list.file_tokens[0].subject, "anna");
    let longest_hex = text.split(|c: char| !c.is_ascii_hexdigit()).map(str::len).max();
    assert_eq!(longest_hex, Some(16), "the ID, and neither a token nor a hash: {text}");

    let request = json!({"token": "ci", "reason": "leaked"});
    let (status, text) = server.post("/v1/tokens/revoke", Some(&anna), &request).await?;
    assert_eq!(status, StatusCode::OK, "{text}");
    assert_eq!(server.text("/v1/tokens").await?.0, StatusCode::UNAUTHORIZED);

    server.token = anna;
    let audit: Audit = server.get("/v1/audit").await?;
    let texts: Vec<&str> = audit.actions.iter().map(|action| action.text.as_str()).collect();
    assert_eq!(texts.len(), 2, "{texts:?}");
    assert!(texts[0].starts_with("anna created token:ci/anna") && texts[0].contains("deploys"), "{texts:?}");
    assert!(texts[1].starts_with("anna revoked token:ci/anna") && texts[1].contains("leaked"), "{texts:?}");
    Ok(())
}

#[tokio::test]
async fn refused_creation_stores_nothing_and_is_audited() -> Result<()> {
    let mut server = TestServer::new()?;
    let anna = server.token.clone();
    let cases = [
        (json!({"name": "ci", "role": "admin", "reason": "r"}), StatusCode::FORBIDDEN),
        (json!({"name": "ci", "role": "operator", "services": ["typo"], "reason": "r"}), StatusCode::NOT_FOUND),
    ];
    for (request, expected) in &cases {
        let (status, text) = server.post("/v1/tokens", Some(&anna), request).await?;
        assert_eq!(status, *expected, "{text}");
    }
    let list: TokenList = server.get("/v1/tokens").await?;
    assert!(list.tokens.is_empty(), "{list:?}");
    let audit: Audit = server.get("/v1/audit").await?;
    assert_eq!(audit.actions.iter().filter(|action| action.kind == "refused").count(), cases.len());
    Ok(())
}

#[tokio::test]
async fn revocation_is_audited_although_its_client_disconnects() -> Result<()> {
    let mut server = TestServer::new()?;
    let anna = server.token.clone();
    server.post("/v1/tokens", Some(&anna), &json!({"name": "ci", "role": "viewer", "reason": "r"})).await?;

    let body = Body::from(json!({"token": "ci", "reason": "leaked"}).to_string());
    let call =
        http::router(Arc::clone(&server.app), &ASSETS).oneshot(post_as_anna(&server, "/v1/tokens/revoke", body)?);
    // The HTTP server drops an unfinished call in the same way when its connection closes.
    assert!(call.now_or_never().is_none());

    let record = tokio::time::timeout(Duration::from_secs(60), server.inputs.recv()).await?;
    server.process(record.context("the input channel closed")?)?;
    server.process(Input::Tick)?;
    let (_, audit) = server.text("/v1/audit").await?;
    assert!(audit.contains("anna revoked token:ci/anna"), "{audit}");
    Ok(())
}

#[tokio::test]
async fn write_is_refused_if_its_credential_ends_before_its_body_arrives() -> Result<()> {
    let server = TestServer::new()?;
    let app = Arc::clone(&server.app);
    let late_body = futures::stream::once(async move {
        app.replace_tokens(&new_token("adam", Role::Admin, None)?.1)?;
        anyhow::Ok(json!({"name": "ci", "role": "operator", "reason": "r"}).to_string())
    });
    let request = post_as_anna(&server, "/v1/tokens", Body::from_stream(late_body))?;
    let response = http::router(Arc::clone(&server.app), &ASSETS).oneshot(request).await?;
    assert_eq!(response.status(), StatusCode::UNAUTHORIZED);
    assert!(server.app.stored_tokens.list().await.tokens.is_empty());
    Ok(())
}
