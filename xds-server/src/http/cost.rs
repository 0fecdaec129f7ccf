//! Cost, carbon and eviction notice endpoints. Each server answers from its own state, whether or not it is the leader.

use super::extract::{JsonBody, PathParams, QueryParams};
use super::{HttpError, JsonResult, Shared, auth::Caller, task_failed, writes::AuditedWrite};
use crate::cost::{self as market, Span};
use crate::runtime::clock;
use axum::Json;
use axum::response::{IntoResponse, Response};
use tidegate_api as api;
use tidegate_api::tokens::Role;

#[cfg_attr(feature = "openapi", utoipa::path(get, path = "/v1/cost/explain/{service}", params(("service" = String, Path)), responses((status = 200, body = api::CostExplanation))))]
pub(super) async fn explain(_: Caller, app: Shared, service: PathParams<String>) -> JsonResult<api::CostExplanation> {
    let model = app.model()?;
    let breakdowns = app.market.run_exclusive(move || market::explain(&model, &service.0, clock::now()));
    Ok(Json(breakdowns.await.map_err(|e| task_failed(&e))??))
}

#[cfg_attr(feature = "openapi", utoipa::path(get, path = "/v1/cost/report", responses((status = 200, body = api::CostReport))))]
pub(super) async fn report(_: Caller, app: Shared) -> JsonResult<api::CostReport> {
    Ok(Json(market::report(&*app.model()?)?))
}

#[cfg_attr(feature = "openapi", utoipa::path(get, path = "/v1/cost/feeds", responses((status = 200, body = api::CostFeeds))))]
pub(super) async fn feeds(_: Caller, app: Shared) -> JsonResult<api::CostFeeds> {
    Ok(Json(app.market.feeds(&*app.model()?)))
}

/// Exports `costs` or `readings` for up to one day. Times are Unix milliseconds. Without `to`, the export runs until
/// now and includes the current hour.
#[cfg_attr(feature = "openapi", utoipa::path(get, path = "/v1/cost/export/{what}", params(("what" = String, Path), ("from" = i64, Query), ("to" = Option<i64>, Query)), responses((status = 200, body = String, content_type = "text/csv"))))]
pub(super) async fn export(
    _: Caller,
    app: Shared,
    what: PathParams<String>,
    span: QueryParams<Span>,
) -> Result<Response, HttpError> {
    Ok(([("content-type", "text/csv")], app.market.export(&what.0, span.0).await?).into_response())
}

#[cfg_attr(feature = "openapi", utoipa::path(post, path = "/v1/notices", request_body = api::NoticeRequest, responses((status = 200, body = api::Done))))]
pub(super) async fn notice(
    caller: Caller,
    app: Shared,
    JsonBody(request): JsonBody<api::NoticeRequest>,
) -> JsonResult<api::Done> {
    // A notice forces a failover without a drain's checks, which can displace other services. So it needs an unlimited
    // role even for the caller's own endpoint.
    let role = market::role_for(&request, &caller.subject, fleet_role(&caller));
    let write =
        AuditedWrite::new(&app, &caller, role, format!("a notice for {}", request.endpoint), &request.reason).await?;
    Ok(Json(write.check(app.market.notice(&*app.model()?, &caller.subject, &request).await).await?))
}

#[cfg_attr(feature = "openapi", utoipa::path(post, path = "/v1/notices/watchers", request_body = api::WatcherReport, responses((status = 200, body = api::Done))))]
pub(super) async fn watcher_report(
    caller: Caller,
    app: Shared,
    JsonBody(report): JsonBody<api::WatcherReport>,
) -> JsonResult<api::Done> {
    // Reports repeat every few seconds, so refusals are not journaled.
    let role = market::instance_role(&report.endpoint, &caller.subject, fleet_role(&caller));
    caller.needs(role, "a watcher's report")?;
    Ok(Json(app.market.watcher_report(&*app.model()?, &caller.subject, &report).await?))
}

/// The caller's role for the whole fleet. It only selects the role to demand, so a caller who has none gains nothing.
fn fleet_role(caller: &Caller) -> Role {
    caller.grants.unlimited_role().unwrap_or(Role::Viewer)
}
