//! The runs of CronJobs, and an admin's attestation that one has stopped.

use super::auth::Caller;
use super::extract::{JsonBody, PathParams};
use super::writes::AuditedWrite;
use super::{JsonResult, Shared};
use crate::runs::AttestRequest;
use crate::{audit, run_views};
use axum::Json;
use tidegate_api::runs::{AttestRunAnswer, AttestRunRequest, Runs};
use tidegate_api::tokens::Role;
use tidegate_api::{ApiError, Code};
use tidegate_store::record::AuditRecord;

#[cfg_attr(feature = "openapi", utoipa::path(get, path = "/v1/runs", responses((status = 200, body = Runs))))]
pub(super) async fn runs(_: Caller, app: Shared) -> JsonResult<Runs> {
    let model = app.model()?;
    Ok(Json(run_views::status(&model.fleet, &app.runs.snapshot())))
}

/// Attests that no copy of a run is running, so that it may start from the beginning. Needs an admin.
#[cfg_attr(feature = "openapi", utoipa::path(post, path = "/v1/runs/{batch}/{job}/attest", params(("batch" = String, Path), ("job" = String, Path)), request_body = AttestRunRequest, responses((status = 200, body = AttestRunAnswer))))]
pub(super) async fn attest(
    caller: Caller,
    app: Shared,
    PathParams((batch, job)): PathParams<(String, String)>,
    JsonBody(body): JsonBody<AttestRunRequest>,
) -> JsonResult<AttestRunAnswer> {
    let AttestRunRequest { stopped_in, reason } = body;
    let description = format!("the attestation that the run {job} of {batch} has stopped");
    let write = AuditedWrite::new(&app, &caller, Role::Admin, description, &reason).await?;
    let request = AttestRequest {
        placement: batch.clone(),
        run: job.clone(),
        stopped_in: stopped_in.clone(),
        by: caller.subject.clone(),
        reason: write.given_reason().to_owned(),
    };
    write.check(app.runs.attest(request, false).await).await?;
    let record = AuditRecord::RunAttested {
        placement: batch.clone(),
        run: job.clone(),
        cluster: stopped_in.clone(),
        reason: write.given_reason().to_owned(),
    };
    if let Err(error) = audit::submit_or_fail(&app, caller.subject.clone(), record).await {
        let why = format!("the attestation is in force, but is missing from the audit log: {error:#}");
        let remedy = "do not repeat it; `tidegate runs` shows its effect";
        return Err(ApiError { state_changed: true, ..ApiError::new(Code::StoreUnavailable, why, remedy) }.into());
    }
    Ok(Json(AttestRunAnswer { api_version: tidegate_api::VERSION.to_owned(), batch, job, stopped_in }))
}
