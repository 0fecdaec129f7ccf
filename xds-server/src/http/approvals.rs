//! Endpoints that list, show, approve and reject the changes that wait for a second admin.

use super::auth::Caller;
use super::config_diff;
use super::extract::{JsonBody, PathParams};
use super::history::read;
use super::rollouts::{self, ApplyOptions};
use super::writes::AuditedWrite;
use super::{HttpError, JsonResult, Shared};
use crate::app::App;
use crate::approvals::stored::{self, StoredRequest};
use crate::approvals::{Action, Request, RequestState, RequestedRollout, Situation};
use crate::runtime::{clock, require_leader};
use axum::Json;
use std::sync::Arc;
use tidegate_api as api;
use tidegate_api::tokens::Role;
use tidegate_api::{ApiError, Code};
use tidegate_cells::{Approval, Author};
use tidegate_controller::{CommandReply, GivenApproval, Model, OperatorCommand, ReloadCommand, RolloutMode, persist};
use tidegate_store::BlobHash;
use tidegate_store::record::AuditRecord;

fn line(request: Request, situation: &Situation) -> api::ApprovalLine {
    let kind = match request.action {
        Action::Rollout(_) => "rollout",
        Action::Lift { .. } => "lift",
    };
    api::ApprovalLine {
        state: request.state(situation).as_str().to_owned(),
        kind: kind.to_owned(),
        description: request.action.description(),
        id: request.id,
        by: request.subject,
        user: request.user,
        reason: request.reason,
        at_ms: request.at_ms,
        until_ms: request.until_ms,
        from: request.basis.revision,
        changes: request.changes,
    }
}

async fn find(app: &Arc<App>, id: &str) -> Result<StoredRequest, HttpError> {
    let found = read(app, stored::list).await?.into_iter().find(|stored| stored.request.id == id);
    let remedy = "`tidegate approval list` shows the requests, and `tidegate audit` those approved or rejected";
    found.ok_or_else(|| HttpError::not_found(format!("there is no request {id:.32}"), remedy))
}

/// The configuration of a request, while it can be approved. Afterwards its files may have been deleted.
fn pending_rollout<'a>(request: &'a Request, situation: &Situation) -> Option<&'a RequestedRollout> {
    match &request.action {
        Action::Rollout(rollout) if request.state(situation) == RequestState::Pending => Some(rollout),
        Action::Rollout(_) | Action::Lift { .. } => None,
    }
}

async fn files_of(app: &Arc<App>, rollout: &RequestedRollout) -> Result<Vec<(String, Vec<u8>)>, HttpError> {
    let root = BlobHash(rollout.documents);
    read(app, move |store| Ok(persist::documents_of(store, root)?)).await
}

/// The snapshot of the leader, which alone may change a request.
fn leader_model(app: &App) -> Result<Arc<Model>, HttpError> {
    let model = app.model()?;
    if let Err(redirect) = require_leader(&model) {
        return Err(ApiError { message: "this server is a follower".to_owned(), ..*redirect }.into());
    }
    Ok(model)
}

#[cfg_attr(feature = "openapi", utoipa::path(get, path = "/v1/approvals", responses((status = 200, body = api::Approvals))))]
pub(super) async fn list_approvals(_: Caller, app: Shared) -> JsonResult<api::Approvals> {
    let all = read(&app, stored::list).await?;
    let model = app.model()?;
    let situation = Situation::of(&model, clock::wall());
    let requests = all.into_iter().map(|stored| line(stored.request, &situation)).collect();
    let required = model.whole_fleet.needs_residency_approval();
    Ok(Json(api::Approvals { api_version: api::VERSION.to_owned(), required, requests }))
}

#[cfg_attr(feature = "openapi", utoipa::path(get, path = "/v1/approvals/{id}", params(("id" = String, Path)), responses((status = 200, body = api::ApprovalDetail))))]
pub(super) async fn show_approval(
    _: Caller,
    app: Shared,
    PathParams(id): PathParams<String>,
) -> JsonResult<api::ApprovalDetail> {
    let request = find(&app, &id).await?.request;
    let situation = Situation::of(&*app.model()?, clock::wall());
    let mut diff = None;
    if let Some(rollout) = pending_rollout(&request, &situation) {
        let active = rollouts::stored_documents(&app).await?;
        let requested = files_of(&app, rollout).await?;
        let compared = config_diff::compare(active, requested).await;
        let remedy = "ask a server of the leader's version";
        diff = Some(compared.map_err(|error| ApiError::new(Code::ConfigFaults, format!("{error:#}"), remedy))?);
    }
    Ok(Json(api::ApprovalDetail { api_version: api::VERSION.to_owned(), request: line(request, &situation), diff }))
}

#[cfg_attr(feature = "openapi", utoipa::path(get, path = "/v1/approvals/{id}/documents", params(("id" = String, Path)), responses((status = 200, body = api::Configuration))))]
pub(super) async fn approval_documents(
    _: Caller,
    app: Shared,
    PathParams(id): PathParams<String>,
) -> JsonResult<api::Configuration> {
    let request = find(&app, &id).await?.request;
    let situation = Situation::of(&*app.model()?, clock::wall());
    let Some(rollout) = pending_rollout(&request, &situation) else {
        return Err(HttpError::not_found(format!("request {id} has no files"), "only a pending rollout has them"));
    };
    let files = files_of(&app, rollout).await?;
    Ok(rollouts::configuration(&rollout.revision, files))
}

#[cfg_attr(feature = "openapi", utoipa::path(post, path = "/v1/approvals/{id}/approve", params(("id" = String, Path)), request_body = api::ReasonRequest, responses((status = 200, body = api::RolloutBegun))))]
pub(super) async fn approve_request(
    caller: Caller,
    app: Shared,
    PathParams(id): PathParams<String>,
    JsonBody(body): JsonBody<api::ReasonRequest>,
) -> JsonResult<api::RolloutBegun> {
    let description = format!("the approval of request {id:.32}");
    let write = AuditedWrite::new(&app, &caller, Role::Admin, description, &body.reason).await?;
    let model = leader_model(&app)?;
    let found = find(&app, &id).await?;
    let request = found.request.clone();
    let situation = Situation::of(&model, clock::wall());
    write.check(request.check_approver(&caller.user, &situation)).await?;

    // Probes take some seconds. Without the mark, a rejection could succeed meanwhile and the change still be made.
    let marked = request.applying(situation.now);
    let marked = read(&app, move |store| stored::replace(store, &found, marked)).await?;
    let marked = marked.ok_or_else(|| request.busy())?;
    let approver = Author { by: caller.subject.clone(), reason: write.given_reason().to_owned() };
    let result = carry_out(&app, &model, &request, approver).await;

    // If this write fails, the request of a change that was made is outdated, and any other loses its mark in time.
    let _ = if result.is_ok() {
        read(&app, move |store| stored::remove(store, &marked).map(drop)).await
    } else {
        read(&app, move |store| stored::replace(store, &marked, request).map(drop)).await
    };
    let CommandReply { id, changed, messages, .. } = result?;
    Ok(Json(api::RolloutBegun { api_version: api::VERSION.to_owned(), id, changed, narrowed_to: None, messages }))
}

/// Makes the change in its requester's name, with all the checks and steps that it would have had without an approval.
async fn carry_out(
    app: &Arc<App>,
    model: &Arc<Model>,
    request: &Request,
    approver: Author,
) -> Result<CommandReply, HttpError> {
    let requester = Caller::internal(&request.subject);
    let description = format!("the approved request {}", request.id);
    let write = AuditedWrite::new(app, &requester, Role::Admin, description, &request.reason).await?;
    let requested_by = request.subject.clone();
    let record = Approval { request: request.id.clone(), requested_by, approver };
    let approval = Some(GivenApproval { record, rollout: request.basis.rollout });
    let rollout = match &request.action {
        Action::Lift { deny } => return write.submit(OperatorCommand::Lift { deny: deny.clone(), approval }).await,
        Action::Rollout(rollout) => rollout,
    };

    let files = files_of(app, rollout).await?;
    let Json(api::Configuration { documents, .. }) = rollouts::configuration(&rollout.revision, files);
    let mode = if rollout.at_once {
        RolloutMode::All
    } else {
        RolloutMode::Canary { named: rollout.edge.clone(), edges: app.peers.canary_candidates() }
    };
    let &RequestedRollout { yes_remove, accept_gap, accept_refusals, skip_probes, is_rollback, .. } = rollout;
    let options = ReloadCommand { yes_remove, accept_gap, accept_refusals, mode, approval, ..ReloadCommand::default() };
    // The stored files have the policy that was reviewed, so the active bundle must not be added to them.
    let steps = ApplyOptions { skip_probes, drop_bundle: true, is_rollback };
    let (reply, _) = rollouts::apply(app, &write, model, documents, options, steps).await?;
    Ok(reply)
}

#[cfg_attr(feature = "openapi", utoipa::path(post, path = "/v1/approvals/{id}/reject", params(("id" = String, Path)), request_body = api::ReasonRequest, responses((status = 200, body = api::Done))))]
pub(super) async fn reject_request(
    caller: Caller,
    app: Shared,
    PathParams(id): PathParams<String>,
    JsonBody(body): JsonBody<api::ReasonRequest>,
) -> JsonResult<api::Done> {
    let description = format!("the rejection of request {id:.32}");
    let write = AuditedWrite::new(&app, &caller, Role::Admin, description, &body.reason).await?;
    let model = leader_model(&app)?;
    let found = find(&app, &id).await?;
    let request = found.request.clone();
    let is_applying = request.state(&Situation::of(&model, clock::wall())) == RequestState::Applying;
    let is_removed = !is_applying && read(&app, move |store| stored::remove(store, &found)).await?;
    if !is_removed {
        return Err(write.refused(*request.busy()).await);
    }
    let messages = vec![format!("request {id} for {} is rejected", request.action.description())];
    let requested_by = request.subject.clone();
    let record = AuditRecord::ApprovalRejected { request: id, requested_by, reason: write.given_reason().to_owned() };
    crate::audit::submit(&app, caller.subject.clone(), record).await;
    Ok(Json(api::Done { api_version: api::VERSION.to_owned(), changed: true, messages }))
}
