//! Tests of write requests through the handler and controller, and of the resulting state and audit log.

use super::{ASSETS, TestServer, status_and_text};
use crate::http;
use crate::runtime::clock;
use anyhow::{Context, Result};
use axum::body::Body;
use axum::http::{Request, StatusCode};
use serde_json::{Value, json};
use std::pin::pin;
use tidegate_api::tokens::{Role, new_token};
use tidegate_api::{ApiError, Audit, Done, Verdicts};
use tidegate_controller::{Input, persist};
use tidegate_domain::{Millis, ProviderIx};
use tower::ServiceExt;

impl TestServer {
    /// Posts a request and runs the controller until the response arrives.
    pub(super) async fn post(&mut self, path: &str, token: Option<&str>, body: &Value) -> Result<(StatusCode, String)> {
        let mut request = Request::post(path).header("content-type", "application/json");
        if let Some(token) = token {
            request = request.header("authorization", format!("Bearer {token}"));
        }
        let request = request.body(Body::from(body.to_string()))?;
        let mut call = pin!(http::router(self.app.clone(), &ASSETS).oneshot(request));
        let response = loop {
            tokio::select! {
                response = &mut call => break response?,
                input = self.inputs.recv() => self.process(input.context("the input channel closed")?)?,
            }
        };
        // A denial is returned without waiting for it to be journaled.
        while let Ok(input) = self.inputs.try_recv() {
            self.process(input)?;
        }
        // The controller journals its own denials on the next step.
        self.process(Input::Tick)?;
        status_and_text(response).await
    }

    async fn post_override(&mut self, provider: &str, body: &Value) -> Result<(StatusCode, String)> {
        let token = self.token.clone();
        self.post(&format!("/v1/providers/{provider}/api"), Some(&token), body).await
    }

    async fn done(&mut self, provider: &str, body: &Value) -> Result<Done> {
        let (status, text) = self.post_override(provider, body).await?;
        anyhow::ensure!(status == StatusCode::OK, "{status}: {text}");
        Ok(serde_json::from_str(&text)?)
    }

    async fn impaired_apis(&self) -> Result<Vec<String>> {
        let verdicts: Verdicts = self.get("/v1/verdicts").await?;
        Ok(verdicts.findings.into_iter().filter(|f| f.kind == "api").map(|f| f.name).collect())
    }

    /// Remaining duration of the override for a provider's API.
    fn remaining(&self, provider: &str) -> Option<Millis> {
        let model = self.app.model.latest()?;
        let is_named = |p: ProviderIx| model.fleet.providers[p.at()].name.as_str() == provider;
        model.intents.api_overrides.iter().find(|w| is_named(w.provider)).map(|w| w.until - clock::wall())
    }
}

#[tokio::test]
async fn provider_api_override_is_applied_shown_and_cleared() -> Result<()> {
    let mut server = TestServer::new()?;
    let impaired = json!({"word": "trouble", "for_ms": 3_600_000, "reason": "  their page says so "});
    let done = server.done("aws", &impaired).await?;
    assert_eq!(done.messages, ["aws keeps its current traffic; only safety moves can change its share"]);
    assert!(done.changed && done.api_version == "tidegate/v1", "{done:?}");
    assert_eq!(server.impaired_apis().await?, ["aws"]);
    let remaining = server.remaining("aws").context("no active override")?;
    assert!(remaining <= Millis(3_600_000) && remaining > Millis(3_500_000), "{remaining}");
    // A new override replaces the previous one and defaults to four hours.
    server.done("gcp", &json!({"word": "trouble", "reason": "a test"})).await?;
    let remaining = server.remaining("gcp").context("no active override")?;
    assert!(remaining <= Millis(14_400_000) && remaining > Millis(14_300_000), "{remaining}");
    let done = server.done("aws", &json!({"word": "well", "reason": "we asked them"})).await?;
    assert_eq!(done.messages, ["the API of aws counts as healthy, whatever the probes see"]);
    assert_eq!(server.impaired_apis().await?, ["gcp"]);
    let forget = json!({"word": "forget", "reason": "it is over"});
    assert!(server.done("gcp", &forget).await?.changed && server.impaired_apis().await?.is_empty());
    assert_eq!(server.remaining("gcp"), None);
    assert!(!server.done("gcp", &forget).await?.changed, "there is no override to clear");
    // The audit log has each operator and reason, in order.
    let audit: Audit = server.get("/v1/audit").await?;
    let recorded: Vec<(&str, &str)> = audit.actions.iter().map(|a| (a.kind.as_str(), a.about.as_str())).collect();
    assert_eq!(recorded, [("api", "aws"), ("api", "gcp"), ("api", "aws"), ("api", "gcp")]);
    assert!(audit.actions.iter().all(|a| a.by.as_deref() == Some("anna")), "{audit:?}");
    assert!(audit.actions[0].text.ends_with(": their page says so."), "{}", audit.actions[0].text);
    Ok(())
}

#[tokio::test]
async fn invalid_provider_api_override_is_rejected_and_audited() -> Result<()> {
    let (viewer, line) = new_token("vera", Role::Viewer, None)?;
    let mut server = TestServer::with_tokens(&line)?;
    let request = |state: &str, reason: &str| json!({"word": state, "reason": reason});
    let with_duration = |ms: u64| json!({"word": "trouble", "for_ms": ms, "reason": "a test"});
    let (bad, unknown) = ((StatusCode::BAD_REQUEST, "TG-1003"), (StatusCode::NOT_FOUND, "TG-1004"));
    for (provider, body, (status, code), remedy, recorded) in [
        ("aws", request("broken", "a test"), bad, "trouble, well or forget", true),
        ("aws", request("trouble", "  "), bad, "give a short reason", true),
        ("awz", request("trouble", "a test"), unknown, "name one of: aws, azure, gcp", true),
        ("aws", with_duration(999), bad, "1s to 7d", true),
        ("aws", with_duration(7 * 86_400_000 + 1), bad, "1s to 7d", true),
        ("aws", json!({"word": "trouble", "reason": "a test", "for": "2h"}), bad, "openapi.json", false),
    ] {
        let records = server.end()?;
        let (got, text) = server.post_override(provider, &body).await?;
        let error: ApiError = serde_json::from_str(&text).with_context(|| format!("{body}: {text}"))?;
        assert_eq!((got, error.code.as_str()), (status, code), "{body}: {error:?}");
        assert!(error.remedy.contains(remedy), "{body}: {error:?}");
        assert_eq!(server.end()? > records, recorded, "{body}");
    }
    let path = "/v1/providers/aws/api";
    let (status, text) = server.post(path, Some(&viewer), &request("trouble", "a test")).await?;
    assert!(status == StatusCode::FORBIDDEN && text.contains("needs the role operator"), "{status}: {text}");
    let (status, _) = server.post(path, None, &request("trouble", "a test")).await?;
    assert_eq!(status, StatusCode::UNAUTHORIZED);
    assert!(server.impaired_apis().await?.is_empty() && server.remaining("aws").is_none(), "no override is active");
    let denied = server.events("from=0&denied=true").await?;
    let by: Vec<&str> = denied.iter().filter_map(|e| e.by.as_deref()).collect();
    assert_eq!(by, ["anna", "anna", "anna", "anna", "anna", "vera"], "{denied:?}");
    Ok(())
}

#[tokio::test]
async fn host_names_are_resolved_before_reload() -> Result<()> {
    let (admin, line) = new_token("root", Role::Admin, None)?;
    let mut server = TestServer::with_tokens(&line)?;
    let swapped = |swaps: [(&str, &str); 2]| {
        let documents = tidegate_config::example_payroll().into_iter().map(|(name, text)| {
            let text = swaps.iter().fold(text, |text, (from, to)| text.replace(from, to));
            json!({"name": name, "text": text})
        });
        let documents: Vec<Value> = documents.collect();
        json!({"documents": documents, "yes_remove": true, "accept_gap": true, "reason": "a test"})
    };
    let revision = |server: &TestServer| server.app.model.latest().map(|model| model.fleet.revision);
    let before = revision(&server);
    let nowhere = swapped([("host: 127.0.", "host: x."), (", port: 8080", ".invalid, port: 8080")]);
    let (status, text) = server.post("/v1/config/reload", Some(&admin), &nowhere).await?;
    let error: ApiError = serde_json::from_str(&text).with_context(|| text.clone())?;
    assert_eq!((status, error.code.as_str()), (StatusCode::UNPROCESSABLE_ENTITY, "TG-2003"), "{error:?}");
    assert!(error.details.len() == 1 && error.details[0].contains("x.11.11.invalid"), "{error:?}");
    assert_eq!(revision(&server), before, "a service without any address was accepted");
    let mixed = swapped([("host: 127.0.11.11", "host: LocalHost"), ("host: 127.0.11.12", "host: typo.invalid")]);
    let (status, text) = server.post("/v1/config/reload", Some(&admin), &mixed).await?;
    assert!(
        status == StatusCode::OK && text.contains("no requests until they resolve: typo.invalid"),
        "{status}: {text}"
    );
    assert_ne!(revision(&server), before);
    let stored = persist::resolved(&*server.app.store);
    assert!(stored.get("localhost").is_some_and(|found| !found.is_empty()), "{stored:?}");
    Ok(())
}

#[tokio::test]
async fn removed_token_is_revoked_and_invalid_file_is_ignored() -> Result<()> {
    let server = TestServer::new()?;
    let (_, other) = new_token("bert", Role::Viewer, None)?;
    let refused = server.app.replace_tokens(&format!("{other}\nanna operator\n"));
    assert!(refused.is_err_and(|why| why.to_string().starts_with("line 2")));
    assert_eq!(server.text("/v1/status").await?.0, StatusCode::OK);
    server.app.replace_tokens(&other)?;
    assert_eq!(server.text("/v1/status").await?.0, StatusCode::UNAUTHORIZED);
    Ok(())
}
