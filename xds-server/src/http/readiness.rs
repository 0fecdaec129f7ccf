//! `GET /v1/readiness`, and the parts of the status that rest on it.

use super::auth::Caller;
use super::extract::QueryParams;
use super::{HttpError, JsonResult, Shared};
use axum::Json;
use std::collections::BTreeSet;
use tidegate_api::render::readiness::{loss_lines, protection};
use tidegate_api::{self as api, ApiError, Code, ItemKind, Protection, ReadinessItem};
use tidegate_controller::Model;
use tidegate_planner::health::detectability;

#[derive(Debug, serde::Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(super) struct ReadinessQuery {
    /// Return only the loss of this provider or region.
    location: Option<String>,
    /// Let a follower answer from its own evidence, instead of redirecting to the leader. It cannot verify databases.
    #[serde(default)]
    local: bool,
}

#[cfg_attr(feature = "openapi", utoipa::path(get, path = "/v1/readiness", params(ReadinessQuery), responses((status = 200, body = api::Readiness))))]
pub(super) async fn readiness(
    _: Caller,
    app: Shared,
    query: QueryParams<ReadinessQuery>,
) -> JsonResult<api::Readiness> {
    let ReadinessQuery { location, local } = query.0;
    let model = app.model()?;
    if let Some(leader) = &model.leader
        && !model.is_leader
        && !local
    {
        let why = format!("only the leader, {}, has all the evidence", leader.name);
        let error = ApiError::new(Code::NotLeader, why, format!("ask {}", leader.api));
        return Err(error.with_redirect(Some(leader.api.clone())).into());
    }
    let all = app.readiness().await;
    let mut losses = all.losses.clone();
    if let Some(location) = location {
        losses.retain(|loss| loss.location == location);
        if losses.is_empty() {
            return Err(not_assessed(&location, &all));
        }
    }
    Ok(Json(api::Readiness { api_version: api::VERSION.to_owned(), losses }))
}

fn not_assessed(location: &str, all: &api::Readiness) -> HttpError {
    let known: Vec<&str> = all.losses.iter().map(|loss| loss.location.as_str()).collect();
    if known.is_empty() {
        return ApiError::new(Code::NotReady, NOT_ASSESSED, "try again in a few seconds").retryable().into();
    }
    let remedy = format!("use one of: {}", known.join(", "));
    HttpError::not_found(format!("`{location}` is not a provider or region whose loss is assessed"), &remedy)
}

const NOT_ASSESSED: &str = "no loss has been assessed yet";

/// The status's `unverified`. An empty list would claim that every loss is protected, so it needs an assessment.
pub(super) fn unverified(readiness: &api::Readiness) -> Vec<String> {
    if readiness.losses.is_empty() {
        return vec![NOT_ASSESSED.to_owned()];
    }
    loss_lines(readiness, Protection::Unverified)
}

/// Whether the control plane would not survive a loss that it is configured to survive. A limit of the configuration
/// itself is permanent, so it does not count: the fleet would never be `ok`.
pub(super) fn is_control_plane_impaired(model: &Model, readiness: &api::Readiness) -> bool {
    let is_broken = |item: &ReadinessItem| {
        let kinds = [ItemKind::Probers, ItemKind::Servers, ItemKind::Store, ItemKind::Certificates];
        kinds.contains(&item.kind) && protection(item) == Protection::Unprotected
    };
    let affected = readiness.losses.iter().filter(|loss| loss.items.iter().any(is_broken));
    let affected: BTreeSet<&str> = affected.map(|loss| loss.location.as_str()).collect();
    if affected.is_empty() {
        return false;
    }
    let fleet = &model.whole_fleet;
    let mut configured = detectability(fleet).losses();
    configured.any(|(lost, is_handled, _)| is_handled && affected.contains(fleet.subject_name(lost).as_str()))
}
