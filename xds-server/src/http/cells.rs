//! Endpoints for cells and emergency denies.

use super::approval_requests;
use super::auth::Caller;
use super::extract::{JsonBody, PathParams};
use super::writes::{AuditedWrite, done};
use super::{HttpError, JsonResult, Shared};
use crate::approvals::{Action, Basis};
use crate::cells::render::Snapshot;
use axum::Json;
use tidegate_api as api;
use tidegate_api::Code;
use tidegate_api::tokens::Role;
use tidegate_controller::{CommandReply, OperatorCommand};
use tidegate_domain::{Deny, Jurisdiction};

#[cfg_attr(feature = "openapi", utoipa::path(get, path = "/v1/cells", responses((status = 200, body = api::Cells))))]
pub(super) async fn cells(_: Caller, app: Shared) -> JsonResult<api::Cells> {
    Ok(Json(app.cells.status(&*app.model()?, app.global_health.problem().is_some())))
}

#[cfg_attr(feature = "openapi", utoipa::path(post, path = "/v1/denies", request_body = api::DenyRequest, responses((status = 200, body = api::DenyAnswer))))]
pub(super) async fn deny(
    caller: Caller,
    app: Shared,
    JsonBody(request): JsonBody<api::DenyRequest>,
) -> JsonResult<api::DenyAnswer> {
    let api::DenyRequest { country, scope, dry_run, reason } = request;
    let command = OperatorCommand::Deny { country: country.clone(), scope: scope.clone(), dry_run };
    let role = if dry_run { Role::Viewer } else { Role::Operator };
    let write = AuditedWrite::new(&app, &caller, role, command.description(), &reason).await?;
    let before = app.model()?;
    let mut effects = Vec::new();
    if let (Some(cell), Ok(country)) = (&before.fleet.local_cell, Jurisdiction::new(&country.to_uppercase())) {
        let denied = before.whole_fleet.for_cell(cell, &[Deny { country, scope: scope.clone() }]);
        effects.extend(app.databases.writes_stopped_by(&before.fleet, &denied));
        effects.extend(app.evacuations.preview_narrowing(&denied, &before.mask));
    }
    let CommandReply { mut messages, changed, .. } = write.submit(command).await?;
    messages.extend(effects);
    let model = app.model()?;
    let denies = Snapshot::of(&model).map(|snapshot| snapshot.denies()).unwrap_or_default();
    let deny = denies.into_iter().find(|deny| deny.country.eq_ignore_ascii_case(&country) && deny.scope == scope);
    Ok(Json(api::DenyAnswer { api_version: api::VERSION.to_owned(), deny, changed, messages }))
}

#[cfg_attr(feature = "openapi", utoipa::path(post, path = "/v1/denies/{id}/lift", params(("id" = String, Path)), request_body = api::ReasonRequest, responses((status = 200, body = api::Done))))]
pub(super) async fn lift(
    caller: Caller,
    app: Shared,
    PathParams(deny): PathParams<String>,
    JsonBody(request): JsonBody<api::ReasonRequest>,
) -> JsonResult<api::Done> {
    let command = OperatorCommand::Lift { deny: deny.clone(), approval: None };
    let write = AuditedWrite::new(&app, &caller, Role::Admin, command.description(), &request.reason).await?;
    match write.submit(command).await {
        Err(HttpError(refusal)) if refusal.catalogued() == Code::ApprovalNeeded => {
            let basis = Basis::of(&*app.model()?);
            let change = approval_requests::Change { action: Action::Lift { deny }, basis, lines: refusal.details };
            Err(approval_requests::file(&app, &write, change, Vec::new()).await)
        }
        result => done(result?),
    }
}

#[cfg_attr(feature = "openapi", utoipa::path(post, path = "/v1/cells/{name}/evict", params(("name" = String, Path)), request_body = api::ReasonRequest, responses((status = 200, body = api::Done))))]
pub(super) async fn evict(
    caller: Caller,
    app: Shared,
    PathParams(cell): PathParams<String>,
    JsonBody(request): JsonBody<api::ReasonRequest>,
) -> JsonResult<api::Done> {
    let command = OperatorCommand::Evict { cell };
    let write = AuditedWrite::new(&app, &caller, Role::Admin, command.description(), &request.reason).await?;
    done(write.submit(command).await?)
}
