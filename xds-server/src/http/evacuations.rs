//! Lists the evacuations, and takes an admin's attestations.

use super::auth::Caller;
use super::extract::{JsonBody, PathParams};
use super::writes::AuditedWrite;
use super::{HttpError, JsonResult, Shared};
use crate::audit::save_evacuations;
use crate::runtime::{clock, require_leader};
use axum::Json;
use tidegate_api::evacuations::{Evacuation, Evacuations, ItemActionRequest, ItemAttestation};
use tidegate_api::tokens::Role;
use tidegate_api::{self as api, ApiError, Code};
use tidegate_controller::OperatorCommand;

/// The most items in one request. Their statements must fit one journal entry.
const ITEMS_MAX: usize = 20;

/// The evacuations of the active drains and drills, and that of residency.
#[cfg_attr(feature = "openapi", utoipa::path(get, path = "/v1/evacuations", responses((status = 200, body = Evacuations))))]
pub(super) async fn evacuations(_: Caller, app: Shared) -> JsonResult<Evacuations> {
    require_leader(&*app.model()?)?;
    Ok(Json(Evacuations { api_version: api::VERSION.to_owned(), evacuations: app.evacuations.current().await? }))
}

#[cfg_attr(feature = "openapi", utoipa::path(get, path = "/v1/evacuations/{id}", params(("id" = String, Path)), responses((status = 200, body = Evacuation))))]
pub(super) async fn evacuation(_: Caller, app: Shared, PathParams(id): PathParams<String>) -> JsonResult<Evacuation> {
    require_leader(&*app.model()?)?;
    let found = app.evacuations.current().await?.into_iter().find(|evacuation| evacuation.id == id);
    let missing =
        || HttpError::not_found(format!("there is no evacuation `{id}`"), "`tidegate evacuation show` lists them");
    found.map(Json).ok_or_else(missing)
}

/// Attests that items are gone, or confirms that Tidegate may take database members out. Needs an admin.
#[cfg_attr(feature = "openapi", utoipa::path(post, path = "/v1/evacuations/{id}/actions", params(("id" = String, Path)), request_body = ItemActionRequest, responses((status = 200, body = api::Done))))]
pub(super) async fn act_on_items(
    caller: Caller,
    app: Shared,
    PathParams(id): PathParams<String>,
    JsonBody(request): JsonBody<ItemActionRequest>,
) -> JsonResult<api::Done> {
    let ItemActionRequest { action, items, reason } = request;
    let description = format!("an attestation for the evacuation {id}");
    let write = AuditedWrite::new(&app, &caller, Role::Admin, description, &reason).await?;
    if items.is_empty() || items.len() > ITEMS_MAX {
        let why = format!("a request names 1 to {ITEMS_MAX} items, and this one names {}", items.len());
        return Err(write.bad_request(why, "`tidegate evacuation show` lists them").await);
    }
    require_leader(&*app.model()?)?;
    // No round may change the items between their check and the attestation.
    let mut slot = app.evacuations.tracker.lock().await;
    let Some(tracker) = &mut *slot else {
        let why = "the leader has not observed the fleet yet";
        return Err(ApiError::new(Code::NotReady, why, "try again in a moment").retryable().into());
    };
    let statements = write.check(tracker.statements(&id, action, &items)).await?;
    write.submit(OperatorCommand::Attest { evacuation: id.clone(), statements: statements.clone() }).await?;
    let by = caller.subject.clone();
    let attestation = ItemAttestation { by, reason: write.given_reason().to_owned(), at_ms: clock::wall().0 };
    tracker.act(&id, action, &items, &attestation);
    app.evacuations.republish(tracker);
    if let Err(error) = save_evacuations(&app, tracker).await {
        let why = format!("the attestation is in force, but the next leader may not know it: {error}");
        let remedy = "repeat it if `tidegate evacuation show` lists the items again";
        return Err(ApiError { state_changed: true, ..ApiError::new(Code::StoreUnavailable, why, remedy) }.into());
    }
    drop(slot);
    app.evacuations.await_journal().await;
    Ok(Json(api::Done { api_version: api::VERSION.to_owned(), changed: true, messages: statements }))
}
