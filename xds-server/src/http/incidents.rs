//! Incidents and the markers of charts. Every server answers from the journal.

use super::auth::Caller;
use super::extract::{PathParams, QueryParams, bad_request};
use super::history::read;
use super::{HttpError, JsonResult, Shared};
use crate::app::App;
use crate::runtime::clock;
use axum::Json;
use serde::Deserialize;
use std::sync::Arc;
use tidegate_api::incidents::{IncidentDetail, Incidents, Markers};
use tidegate_api::{ApiError, Code};
use tidegate_incidents::{DatabaseOwner, Period, Topology};

const DEFAULT_LIMIT: usize = 50;
const DEFAULT_PERIOD_MS: i64 = 3_600_000;

#[derive(Debug, Clone, Copy, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(super) struct IncidentQuery {
    /// Maximum number of incidents, up to 1,000. The default is 50.
    limit: Option<usize>,
}

#[cfg_attr(feature = "openapi", utoipa::path(get, path = "/v1/incidents", params(IncidentQuery), responses((status = 200, body = Incidents))))]
pub(super) async fn incidents(_: Caller, app: Shared, query: QueryParams<IncidentQuery>) -> JsonResult<Incidents> {
    catch_up(&app).await?;
    Ok(Json(app.incidents.list(query.0.limit.unwrap_or(DEFAULT_LIMIT))))
}

#[cfg_attr(feature = "openapi", utoipa::path(get, path = "/v1/incidents/{id}", params(("id" = String, Path)), responses((status = 200, body = IncidentDetail))))]
pub(super) async fn incident(_: Caller, app: Shared, PathParams(id): PathParams<String>) -> JsonResult<IncidentDetail> {
    let model = app.model()?;
    catch_up(&app).await?;
    let journal = Arc::clone(&app.incidents);
    let databases = database_owners(&app);
    let wanted = id.clone();
    let found = read(&app, move |store| {
        let topology = Topology { fleet: &model.fleet, databases: &databases };
        journal.detail(store, &wanted, topology)
    });
    let remedy = "`tidegate incidents` lists those that the store retains";
    let detail = found.await?.ok_or_else(|| HttpError::not_found(format!("there is no incident `{id}`"), remedy))?;
    Ok(Json(detail))
}

#[derive(Debug, Clone, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(super) struct MarkerQuery {
    /// Start of the period, in Unix milliseconds. The default is an hour before its end.
    from_ms: Option<i64>,
    /// End of the period, in Unix milliseconds. The default is now.
    to_ms: Option<i64>,
    /// Return only what concerns this service, and include the verdicts on its endpoints.
    service: Option<String>,
}

#[cfg_attr(feature = "openapi", utoipa::path(get, path = "/v1/markers", params(MarkerQuery), responses((status = 200, body = Markers))))]
pub(super) async fn markers(
    _: Caller,
    app: Shared,
    QueryParams(query): QueryParams<MarkerQuery>,
) -> JsonResult<Markers> {
    let model = app.model()?;
    let to_ms = query.to_ms.unwrap_or_else(|| clock::wall().0);
    let from_ms = query.from_ms.unwrap_or(to_ms.saturating_sub(DEFAULT_PERIOD_MS));
    if from_ms > to_ms {
        let message = format!("the period starts at {from_ms}, after its end at {to_ms}");
        return Err(bad_request(message, "give `from_ms` and `to_ms` in Unix milliseconds").into());
    }
    let service = query.service;
    if let Some(name) = &service
        && model.fleet.service_named(name).is_none()
    {
        return Err(HttpError::unknown_service(name));
    }
    catch_up(&app).await?;
    let journal = Arc::clone(&app.incidents);
    let databases = database_owners(&app);
    let found = read(&app, move |store| {
        let topology = Topology { fleet: &model.fleet, databases: &databases };
        journal.markers(store, Period { from_ms, to_ms }, service.as_deref(), topology)
    });
    Ok(Json(found.await?))
}

/// Reads the journal to its end, so that all servers give the same answer.
pub(super) async fn catch_up(app: &Arc<App>) -> Result<(), HttpError> {
    let journal = Arc::clone(&app.incidents);
    if read(app, move |store| journal.catch_up(store)).await? {
        return Ok(());
    }
    let error = ApiError::new(Code::NotReady, "this server is still reading the journal", "retry in a few seconds");
    Err(error.retryable().into())
}

fn database_owners(app: &App) -> Vec<DatabaseOwner> {
    let mut owners = Vec::new();
    for database in app.databases.definitions() {
        if let Some(service) = database.class.as_deref().and_then(|class| class.split('/').next()) {
            owners.push(DatabaseOwner { database: database.name.to_string(), service: service.to_owned() });
        }
    }
    owners
}
