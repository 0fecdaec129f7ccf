//! Passes requests from a follower to the leader.
//!
//! The follower repeats the caller's request with the caller's own token, and adds no identity. So the leader
//! authenticates, authorises and audits it like any other request. A certificate proves an identity only to the
//! server that it was shown to, so its holder is redirected instead.
//!
//! Each server handles eviction notices, stored tokens and sign-ins itself. Other requests have these outcomes:
//!
//! - The leader answers: its response, with its name in the header `tidegate-answered-by`.
//! - The caller authenticates by certificate, or sends the header `tidegate-no-forward`: TG-1007 with the leader's URL,
//!   which the CLI follows.
//! - The follower cannot connect within 2 s, or cannot protect the token: the same, with the reason.
//! - Only the follower accepts the token: a change gets TG-1002, which names the leader. A read gets the follower's own
//!   answer, or TG-1007.
//! - No leader is known: TG-1007, which can be retried. The follower previews drains and restores from its own state,
//!   and says so.
//! - A change was sent, and no answer came: TG-2050. It may have been applied, so neither the follower nor the CLI
//!   repeats it.

mod leader;

use super::auth::Caller;
use super::extract::bad_request;
use super::{BODY_MAX, HttpError};
use crate::app::App;
use axum::body::{Body, Bytes};
use axum::extract::{Request, State};
use axum::http::request::Parts;
use axum::http::{Method, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use leader::{ForwardError, NO_FORWARD};
use std::sync::Arc;
use std::time::Duration;
use tidegate_api::access::AuthMethod;
use tidegate_api::{ApiError, Code};
use tidegate_store::record::LeaderRow;

/// The paths of POST requests that each server answers itself. The one `*` matches any text. Every server keeps
/// its own eviction notices, a replay shows what the queried server's planner computes, and a token must be revocable
/// while the leader is dead. Users must be able to sign in then, too.
const LOCAL_WRITES: [&str; 4] = ["/v1/notices*", "/v1/decisions/*/replay", "/v1/tokens*", "/v1/sign-in/*"];

/// How long a leader that has been replaced may still answer. One that hands over finishes its requests. One whose
/// cloud has died leaves the connection open, and the caller would wait for minutes.
const REPLACED_LEADER_GRACE: Duration = Duration::from_secs(5);

/// How long an [`Incomplete`] response waits for the leader's. The CLI tries another server after 3 s.
const COMPLETE_ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// The extension of a response that lacks something that only the leader knows. The leader's response replaces it, if
/// that arrives in time.
#[derive(Debug, Clone, Copy)]
pub(super) struct Incomplete;

/// The layer around all routes. It does nothing on the leader, or while no leader is known.
pub(super) async fn to_leader(State(app): State<Arc<App>>, request: Request, next: Next) -> Response {
    let leader = app.model.other_leader();
    let Some(leader) = leader else { return next.run(request).await };
    if request.headers().contains_key(NO_FORWARD) {
        return next.run(request).await;
    }
    let (parts, body) = request.into_parts();
    if parts.method == Method::GET {
        return read(&app, &leader, parts, body, next).await;
    }
    if parts.method == Method::POST && needs_leader(parts.uri.path()) && has_valid_token(&app, &parts) {
        return write(&app, &leader, parts, body, next).await;
    }
    next.run(Request::from_parts(parts, body)).await
}

/// Answers a read here if possible. Whether it needs the leader can depend on its query and on the fleet, so the
/// handler decides.
async fn read(app: &App, leader: &LeaderRow, parts: Parts, body: Body, next: Next) -> Response {
    let own = next.run(Request::from_parts(parts.clone(), body)).await;
    let is_incomplete = own.extensions().get::<Incomplete>().is_some();
    if is_incomplete && has_valid_token(app, &parts) {
        return complete_answer(app, leader, &parts).await.unwrap_or(own);
    }
    // A client asks for a drain as soon as the leader has started it, which may be before this server has loaded it.
    let is_unknown_drain = own.status() == StatusCode::NOT_FOUND && parts.uri.path().starts_with("/v1/drains/");
    let wants_leader = is_redirect(&own) || is_unknown_drain;
    if !wants_leader || !has_valid_token(app, &parts) {
        return own;
    }
    match send(app, leader, &parts, Bytes::new()).await {
        // This server has accepted the token, and a client would take the leader's 401 for the end of its session.
        Ok(response) if matches!(response.status(), StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) => own,
        Ok(response) => response,
        Err(error) => explain_redirect(own, leader, &error),
    }
}

/// The leader's successful response to a read.
async fn complete_answer(app: &App, leader: &LeaderRow, parts: &Parts) -> Option<Response> {
    let sent = tokio::time::timeout(COMPLETE_ANSWER_TIMEOUT, send(app, leader, parts, Bytes::new())).await;
    let response = sent.ok()?.ok()?;
    response.status().is_success().then_some(response)
}

/// Sends a write to the leader, once. It is handled here only if the leader cannot have applied it.
async fn write(app: &App, leader: &LeaderRow, parts: Parts, body: Body, next: Next) -> Response {
    let Ok(body) = axum::body::to_bytes(body, BODY_MAX).await else {
        let why = format!("the request was cut off, or exceeds the limit of {} MiB", BODY_MAX >> 20);
        return HttpError::from(bad_request(why, "send it again, or send less")).into_response();
    };
    let error = match send(app, leader, &parts, body.clone()).await {
        Ok(response) if response.status() == StatusCode::UNAUTHORIZED => {
            return HttpError::from(token_refused(leader, response).await).into_response();
        }
        Ok(response) => return response,
        Err(error) => error,
    };
    if matches!(error, ForwardError::NoAnswer(_)) && !is_preview(&body) {
        tracing::warn!(leader = leader.name, path = parts.uri.path(), "a forwarded change has no answer: {error}");
        return HttpError::from(outcome_unknown(leader, &error)).into_response();
    }
    let own = next.run(Request::from_parts(parts, Body::from(body))).await;
    explain_redirect(own, leader, &error)
}

async fn send(app: &App, leader: &LeaderRow, parts: &Parts, body: Bytes) -> Result<Response, ForwardError> {
    let identity = app.identity.as_deref();
    let replaced = async {
        app.model.leader_replaced(&leader.name).await;
        tokio::time::sleep(REPLACED_LEADER_GRACE).await;
    };
    tokio::select! {
        answer = leader::send(leader, identity, app.flags.insecure_plaintext, parts, body) => answer,
        () = replaced => Err(ForwardError::NoAnswer("another server has taken over".to_owned())),
    }
}

/// Whether this server accepts the request's token. The leader checks it again. This check keeps unauthenticated
/// clients from making this server buffer bodies and open connections.
fn has_valid_token(app: &App, parts: &Parts) -> bool {
    Caller::authenticate(app, parts).is_ok_and(|caller| !matches!(caller.method, AuthMethod::Certificate))
}

/// Whether a POST to `path` is for the leader.
fn needs_leader(path: &str) -> bool {
    path.starts_with("/v1/") && !LOCAL_WRITES.iter().any(|pattern| matches_pattern(path, pattern))
}

fn matches_pattern(path: &str, pattern: &str) -> bool {
    pattern.split_once('*').is_some_and(|(start, end)| path.starts_with(start) && path.ends_with(end))
}

/// Whether the body asks for a dry run, which changes nothing wherever it runs.
fn is_preview(body: &[u8]) -> bool {
    #[derive(serde::Deserialize)]
    struct AnyRequest {
        dry_run: bool,
    }
    serde_json::from_slice::<AnyRequest>(body).is_ok_and(|request| request.dry_run)
}

fn is_redirect(response: &Response) -> bool {
    response.status().as_u16() == Code::NotLeader.status()
}

/// Adds the reason why the request was not forwarded to this server's `own` response, if that is a redirect. The
/// redirect stays, because the client may reach a leader that this server cannot.
fn explain_redirect(own: Response, leader: &LeaderRow, error: &ForwardError) -> Response {
    if !is_redirect(&own) {
        return own;
    }
    let LeaderRow { name, api, .. } = leader;
    let why = format!("this server is a follower and cannot reach the leader, {name}: {error}; nothing was changed");
    let remedy = format!("if {name} has failed, try again in a few seconds; otherwise send the request to {api}");
    let error = ApiError::new(Code::NotLeader, why, remedy).with_redirect(Some(api.clone()));
    HttpError::from(error.retryable()).into_response()
}

/// It is not a 401, because the token still works for what this server answers itself.
/// But a session can expire on its way to the leader, and the client must learn that to renew it.
async fn token_refused(leader: &LeaderRow, response: Response) -> ApiError {
    let body = axum::body::to_bytes(response.into_body(), BODY_MAX).await.unwrap_or_default();
    if let Ok(error) = serde_json::from_slice::<ApiError>(&body)
        && error.catalogued() == Code::SessionExpired
    {
        return error;
    }
    let why = format!("the leader, {}, does not accept this token; nothing was changed", leader.name);
    let remedy = "use a token from the leader's token file; `tidegate check` shows whether the servers' files differ";
    ApiError::new(Code::Forbidden, why, remedy)
}

/// It names no other server and is not retryable, so that no client repeats the change by itself.
fn outcome_unknown(leader: &LeaderRow, error: &ForwardError) -> ApiError {
    let why = format!("the change was sent to the leader, {}, and may have been applied: {error}", leader.name);
    ApiError::new(Code::OutcomeUnknown, why, "check `tidegate audit` before you send it again")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_write_needs_the_leader_except_notices_replays_and_tokens() {
        for path in ["/v1/drains", "/v1/config/reload", "/v1/databases/replay/orders"] {
            assert!(needs_leader(path), "{path}");
        }
        for path in ["/v1/notices", "/v1/notices/watchers", "/v1/decisions/7/replay", "/v1/tokens/revoke", "/metrics"] {
            assert!(!needs_leader(path), "{path}");
        }
    }

    #[test]
    fn only_an_explicit_dry_run_is_a_preview() {
        assert!(is_preview(br#"{"place":"aws","dry_run":true}"#));
        for body in [r#"{"dry_run":false}"#, r#"{"reason":"dry_run"}"#, r#"{"dry_run":"true"}"#, ""] {
            assert!(!is_preview(body.as_bytes()), "{body}");
        }
    }
}
