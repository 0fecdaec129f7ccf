//! Managed volumes: their state, and requests to move them.

use super::auth::Caller;
use super::extract::{JsonBody, PathParams};
use super::permission::Scope;
use super::writes::AuditedWrite;
use super::{JsonResult, Shared};
use crate::volumes::render;
use crate::volumes::unlisted::failover_warning;
use axum::Json;
use tidegate_api::{self as api, MigrateAction};
use tidegate_controller::{Model, OperatorCommand};
use tidegate_domain::{DeploymentName, Millis};
use tidegate_volumes::{Cause, Facts, NOT_PRESERVED, Request, VolumeRecord, target_warnings};

const ATTESTATION_MAX_BYTES: usize = 400;

#[cfg_attr(feature = "openapi", utoipa::path(get, path = "/v1/volumes", responses((status = 200, body = api::Volumes))))]
pub(super) async fn volumes(_: Caller, app: Shared) -> JsonResult<api::Volumes> {
    Ok(Json(app.volumes.status(&*app.model()?)))
}

#[cfg_attr(feature = "openapi", utoipa::path(post, path = "/v1/volumes/{namespace}/{name}/migrate", params(("namespace" = String, Path), ("name" = String, Path)), request_body = api::MigrateRequest, responses((status = 200, body = api::MigrateAnswer))))]
pub(super) async fn migrate(
    caller: Caller,
    app: Shared,
    PathParams((namespace, name)): PathParams<(String, String)>,
    JsonBody(body): JsonBody<api::MigrateRequest>,
) -> JsonResult<api::MigrateAnswer> {
    let workload = DeploymentName { namespace, name };
    let description = body.description(&workload.to_string());
    let scope = Scope::of_workload(&app.model()?.whole_fleet, &workload);
    let write = AuditedWrite::scoped(&app, &caller, body.role(), &scope, description.clone(), &body.reason).await?;
    let cause = Cause::Operator(format!("{}: {}", caller.subject, body.reason.trim()));
    let wanted = match body.action.clone() {
        MigrateAction::Move { to } => Request::Move { to, cause },
        MigrateAction::Failover { to, accept_loss_ms, fenced } => {
            let attestation = fenced.map(|how| how.trim().to_owned());
            if let Some(why) = attestation.as_deref().and_then(attestation_error) {
                let remedy = "say briefly how you know that the holder's nodes are off";
                return Err(write.bad_request(why, remedy).await);
            }
            Request::Failover { to, cause, accept_loss: accept_loss_ms.map(Millis), attestation }
        }
        MigrateAction::Abort => Request::Abort { cause },
    };
    // A dry run comes first, so that only a request that passes it is journaled as a command, and then carried out.
    let mut result = app.volumes.request(&workload, &wanted, true).await;
    if !body.dry_run {
        write.check(result).await?;
        let command = OperatorCommand::Volumes { workload: workload.to_string(), command: description };
        app.submit(&caller.subject, body.reason.trim(), command).await?;
        result = Ok(write.check(app.volumes.request(&workload, &wanted, false).await).await?);
    }
    let (record, facts) = result?;
    let migration = render::running(&record, &facts).or_else(|| record.last.as_ref().map(render::ended));
    let mut warnings = Vec::new();
    let mut not_preserved = Vec::new();
    if let Some(begun) = &record.migration {
        warnings = target_warnings(&record, &facts, &begun.to, begun.snapshots);
        if begun.loss_max_ms.is_some() {
            warnings.extend(failover_warning(&record, &facts, &begun.to));
        }
        if !begun.snapshots {
            not_preserved = Vec::from(NOT_PRESERVED.map(String::from));
        }
    }
    Ok(Json(api::MigrateAnswer {
        api_version: api::VERSION.to_owned(),
        dry_run: body.dry_run,
        migration: migration.unwrap_or_default(),
        estimate: estimate(&*app.model()?, &workload, &record, &facts),
        warnings,
        not_preserved,
    }))
}

fn attestation_error(attestation: &str) -> Option<String> {
    match attestation.len() {
        0 => Some("the attestation is empty".to_owned()),
        1..=ATTESTATION_MAX_BYTES => None,
        bytes => Some(format!("the attestation has {bytes} bytes, and the limit is {ATTESTATION_MAX_BYTES}")),
    }
}

fn estimate(
    model: &Model,
    workload: &DeploymentName,
    record: &VolumeRecord,
    facts: &Facts,
) -> Option<api::MigrationEstimate> {
    let fleet = &model.fleet;
    let to = &record.migration.as_ref()?.to;
    let times = tidegate_volumes::estimate(record, facts);
    let is_own =
        |placement: usize| fleet.kubernetes.placements.get(placement).is_some_and(|p| p.deployment == *workload);
    let site = model.pods.volumes.iter().find(|site| is_own(site.placement.at()));
    let target = fleet.kubernetes.clusters.iter().find(|cluster| cluster.name.as_str() == to);
    let cost = site.zip(target).and_then(|(site, to)| tidegate_planner::cost::volume_move_cost(fleet, site, to.region));
    Some(api::MigrationEstimate {
        bytes: record.bytes(),
        duration_ms: times.duration.0,
        write_pause_ms: times.write_pause.0,
        loss_ms: times.loss.0,
        is_measured: times.is_measured,
        cost: cost.map(|cost| cost.to_string()),
    })
}
