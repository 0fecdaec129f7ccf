//! Endpoints for canary rollouts, their history and the active configuration.

use super::auth::Caller;
use super::extract::{JsonBody, PathParams};
use super::history::read;
use super::writes::{AuditedWrite, done, prepare};
use super::{HttpError, JsonResult, Shared};
use crate::app::App;
use axum::Json;
use std::sync::Arc;
use tidegate_api as api;
use tidegate_api::tokens::Role;
use tidegate_api::{ApiError, Code};
use tidegate_controller::{Model, OperatorCommand, ReloadCommand, RolloutMode, persist};
use tidegate_domain::Revision;
use tidegate_store::record::Rollout;

fn line(rollout: &Rollout, active: Option<u64>) -> api::RolloutLine {
    let Rollout { id, at, by, reason, from, to, documents, changes, edge, stage, why, ended, .. } = rollout.clone();
    api::RolloutLine {
        id,
        at_ms: at.0,
        by: by.0,
        reason,
        from: if from == Revision::default() { String::new() } else { from.to_string() },
        to: to.to_string(),
        documents: documents.to_string().chars().take(12).collect(),
        changes,
        edge,
        stage: stage.as_str().to_owned(),
        why,
        ended_ms: ended.map(|e| e.0),
        active: active == Some(id),
    }
}

/// Returns the stored rollouts and the ID of the active one. On the leader, the latest rollout comes from the
/// controller instead of the store.
async fn rows(app: &Arc<App>, model: &Model) -> Result<(Vec<Rollout>, Option<u64>), HttpError> {
    let mut rows = read(app, |store| Ok(persist::rollouts(store)?)).await?;
    if let Some(newest) = model.rollout.as_ref().filter(|_| model.is_leader) {
        rows.retain(|r| r.id != newest.id);
        rows.push(newest.clone());
    }
    let applied = |r: &&Rollout| r.to == model.fleet.revision && r.stage == tidegate_domain::RolloutStage::Complete;
    let active = rows.iter().rfind(applied).map(|r| r.id);
    Ok((rows, active))
}

fn configuration(revision: Revision, files: Vec<(String, Vec<u8>)>) -> Json<api::Configuration> {
    let document = |(name, text): (_, Vec<u8>)| api::Document { name, text: String::from_utf8_lossy(&text).into() };
    let documents = files.into_iter().map(document).collect();
    Json(api::Configuration { api_version: api::VERSION.to_owned(), revision: revision.to_string(), documents })
}

fn rollout_not_found(id: u64) -> HttpError {
    HttpError::not_found(format!("there is no rollout {id}"), "`tidegate config history` lists them")
}

#[utoipa::path(get, path = "/v1/config", responses((status = 200, body = api::Configuration)))]
pub(super) async fn standing(_: Caller, app: Shared) -> JsonResult<api::Configuration> {
    let revision = app.model()?.fleet.revision;
    Ok(configuration(revision, read(&app, |store| Ok(persist::documents(store)?)).await?.unwrap_or_default()))
}

#[utoipa::path(get, path = "/v1/config/rollouts/{id}/documents", params(("id" = u64, Path)), responses((status = 200, body = api::Configuration)))]
pub(super) async fn sent(_: Caller, app: Shared, PathParams(id): PathParams<u64>) -> JsonResult<api::Configuration> {
    let (rows, _) = rows(&app, &*app.model()?).await?;
    let row = rows.into_iter().find(|r| r.id == id).ok_or_else(|| rollout_not_found(id))?;
    Ok(configuration(row.to, read(&app, move |store| Ok(persist::documents_of(store, row.documents)?)).await?))
}

#[utoipa::path(get, path = "/v1/config/rollouts", responses((status = 200, body = api::Rollouts)))]
pub(super) async fn all(_: Caller, app: Shared) -> JsonResult<api::Rollouts> {
    let (rows, active) = rows(&app, &*app.model()?).await?;
    let rollouts = rows.iter().map(|r| line(r, active)).collect();
    Ok(Json(api::Rollouts { api_version: api::VERSION.to_owned(), rollouts }))
}

#[utoipa::path(get, path = "/v1/config/rollouts/{id}", params(("id" = u64, Path)), responses((status = 200, body = api::RolloutLine)))]
pub(super) async fn one(_: Caller, app: Shared, PathParams(id): PathParams<u64>) -> JsonResult<api::RolloutLine> {
    let (rows, active) = rows(&app, &*app.model()?).await?;
    let row = rows.iter().find(|r| r.id == id).ok_or_else(|| rollout_not_found(id))?;
    Ok(Json(line(row, active)))
}

#[utoipa::path(post, path = "/v1/config/rollouts", request_body = api::RolloutRequest, responses((status = 200, body = api::RolloutBegun)))]
pub(super) async fn begin(
    caller: Caller,
    app: Shared,
    JsonBody(request): JsonBody<api::RolloutRequest>,
) -> JsonResult<api::RolloutBegun> {
    let api::RolloutRequest { documents, from, edge, at_once, yes_remove, accept_gap, dry_run, reason } = request;
    let description = if dry_run { "a preview of a configuration" } else { "a configuration" };
    let write = AuditedWrite::new(&app, &caller, Role::Admin, description.to_owned(), &reason).await?;
    let model = app.model()?;
    let active = model.fleet.revision.to_string();
    if let Some(from) = from.filter(|from| *from != active) {
        let why = format!("revision {active} was applied concurrently; this configuration was compared with {from}");
        let error =
            ApiError::new(Code::ReloadRaced, why, "review the active configuration, then try again").retryable();
        return Err(write.refused(error).await);
    }
    if documents.is_empty() {
        return Err(write.bad_request("no document was sent", "send the configuration files").await);
    }
    let canary = || RolloutMode::Canary { named: edge, edges: app.peers.canary_candidates() };
    let mode = if at_once { RolloutMode::All } else { canary() };
    let options = ReloadCommand { yes_remove, accept_gap, dry_run, mode, ..ReloadCommand::default() };
    let (command, notes) = write.check(prepare(&app, documents, &model, options).await).await?;
    let answer = write.submit(command).await?;
    let (id, changed) = (answer.id, answer.changed);
    let messages = answer.messages.into_iter().chain(notes).collect();
    Ok(Json(api::RolloutBegun { api_version: api::VERSION.to_owned(), id, changed, messages }))
}

#[utoipa::path(post, path = "/v1/config/withdraw", request_body = api::WithdrawRequest, responses((status = 200, body = api::Done)))]
pub(super) async fn withdraw(
    caller: Caller,
    app: Shared,
    JsonBody(request): JsonBody<api::WithdrawRequest>,
) -> JsonResult<api::Done> {
    let api::WithdrawRequest { id, reason } = request;
    let command = OperatorCommand::Withdraw { id };
    let write = AuditedWrite::new(&app, &caller, Role::Operator, command.description(), &reason).await?;
    done(write.submit(command).await?)
}
