//! `GET /v1/store/members`: the stores and their members.

use super::auth::Caller;
use super::{JsonResult, Shared};
use crate::runtime::clock;
use axum::Json;
use tidegate_api::stores::{StoreLine, StoreMemberLine, Stores};
use tidegate_domain::{Fleet, Mono};
use tidegate_readiness::control_plane::{ComponentHealth, Member, StoreEvidence, region_of};

#[cfg_attr(feature = "openapi", utoipa::path(get, path = "/v1/store/members", responses((status = 200, body = Stores))))]
pub(super) async fn store_members(_: Caller, app: Shared) -> JsonResult<Stores> {
    let model = app.model()?;
    let evidence = app.control_plane.evidence();
    let now = clock::mono();
    Ok(Json(Stores {
        api_version: tidegate_api::VERSION.to_owned(),
        store: evidence.store.map(|store| store_line(&model.fleet, store, now)),
        global_store: evidence.global_store.map(|store| store_line(&model.fleet, store, now)),
    }))
}

fn store_line(fleet: &Fleet, store: StoreEvidence, now: Mono) -> StoreLine {
    StoreLine {
        state: state(&store.condition).to_owned(),
        problem: store.condition.problem().map(str::to_owned),
        age_ms: now.since(store.observed).0,
        members: store.members.iter().map(|member| member_line(fleet, member, now)).collect(),
        outdated: store.outdated,
    }
}

fn member_line(fleet: &Fleet, member: &Member, now: Mono) -> StoreMemberLine {
    let failed_for_ms = match &member.condition {
        ComponentHealth::Broken { since, .. } => Some(now.since(*since).0),
        ComponentHealth::Working | ComponentHealth::Unknown(_) => None,
    };
    StoreMemberLine {
        name: member.name.clone(),
        address: member.address.clone(),
        region: region_of(fleet, member).map(|region| fleet.regions[region.at()].name.to_string()),
        state: state(&member.condition).to_owned(),
        problem: member.condition.problem().map(str::to_owned),
        failed_for_ms,
    }
}

fn state(condition: &ComponentHealth) -> &'static str {
    match condition {
        ComponentHealth::Working => "ok",
        ComponentHealth::Broken { .. } => "failed",
        ComponentHealth::Unknown(_) => "unknown",
    }
}
