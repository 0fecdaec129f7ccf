//! The HTTP/JSON operator API, the web console and the Prometheus endpoint.

mod abridge;
mod auth;
mod backup;
mod cells;
mod checks;
mod console;
mod cost;
mod dns;
mod drills;
mod extract;
mod fleet;
mod history;
mod journal;
mod kubernetes;
mod listener;
mod locks;
mod opa;
mod readiness;
mod reads;
mod rejections;
mod reload;
mod render;
mod rollouts;
mod volumes;
mod writes;

pub(crate) use drills::DatabaseAccess;
pub(crate) use listener::ApiListener;
pub(crate) use opa::BundleRollout;

use crate::app::App;
use crate::metrics::ScrapeInputs;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use std::sync::Arc;
use tidegate_api::document::AuthAndErrors;
use tidegate_api::{ApiError, Code};
use utoipa::OpenApi;

/// Maximum request body size, large enough for a configuration.
const BODY_MAX: usize = 32 << 20;

/// An API error as an HTTP response.
#[derive(Debug)]
pub(crate) struct HttpError(Box<ApiError>);

impl HttpError {
    fn not_found(message: String, remedy: &str) -> Self {
        ApiError::new(Code::NotFound, message, remedy).into()
    }
}

impl From<ApiError> for HttpError {
    fn from(error: ApiError) -> Self {
        Self(Box::new(error))
    }
}

impl From<Box<ApiError>> for HttpError {
    fn from(error: Box<ApiError>) -> Self {
        Self(error)
    }
}

impl IntoResponse for HttpError {
    fn into_response(self) -> Response {
        let status = StatusCode::from_u16(self.0.catalogued().status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        (status, Json(*self.0)).into_response()
    }
}

/// The error for a background task that panicked or was cancelled.
fn task_failed(error: &tokio::task::JoinError) -> ApiError {
    ApiError::new(Code::Internal, error.to_string(), "check the server log")
}

/// The state extractor of every handler.
type Shared = State<Arc<App>>;

/// Result type of JSON handlers.
pub(crate) type JsonResult<T> = Result<Json<T>, HttpError>;

#[derive(OpenApi)]
#[openapi(
    info(title = "Tidegate operator API", description = "See, explain and steer where traffic goes."),
    paths(
        reads::status,
        reads::verdicts,
        reads::members,
        reads::edges,
        dns::dns,
        reads::databases, locks::locks, kubernetes::clusters, kubernetes::workloads,
        volumes::volumes,
        volumes::migrate,
        cells::cells,
        cells::deny,
        cells::lift,
        cells::evict,
        reads::splits,
        fleet::whoami,
        fleet::regions,
        fleet::services,
        fleet::service_history,
        reads::what_if,
        checks::checks,
        readiness::readiness,
        reads::explain_service,
        reads::explain_provider,
        reads::explain_region,
        reads::explain_endpoint,
        dns::explain_name,
        cost::explain,
        cost::report,
        cost::feeds,
        cost::export,
        cost::notice,
        cost::watcher_report,
        history::events,
        history::audit,
        history::decisions,
        history::decision,
        history::replay,
        journal::journal_head,
        journal::journal_page,
        backup::backup,
        writes::drain,
        writes::restore,
        writes::drains,
        writes::drain_state,
        drills::start_drill,
        drills::stop_drill,
        drills::drills,
        drills::drill_report,
        writes::automation,
        writes::ramp,
        writes::database,
        writes::provider_api,
        writes::reload,
        rollouts::standing,
        rollouts::all,
        rollouts::one,
        rollouts::sent,
        rollouts::begin,
        rollouts::withdraw,
        opa::bundle_status,
        opa::approve_bundle,
        opa::decision_log,
        writes::join,
    ),
    modifiers(&AuthAndErrors)
)]
struct Document;

pub(crate) fn openapi() -> utoipa::openapi::OpenApi {
    Document::openapi()
}

pub(crate) fn router(app: Arc<App>) -> Router {
    Router::new()
        .route("/v1/status", get(reads::status))
        .route("/v1/verdicts", get(reads::verdicts))
        .route("/v1/members", get(reads::members))
        .route("/v1/edges", get(reads::edges))
        .route("/v1/dns", get(dns::dns))
        .route("/v1/databases", get(reads::databases))
        .route("/v1/databases/{name}/orders", post(writes::database))
        .route("/v1/locks", get(locks::locks))
        .route("/v1/cells", get(cells::cells))
        .route("/v1/cells/{name}/evict", post(cells::evict))
        .route("/v1/denies", post(cells::deny))
        .route("/v1/denies/{id}/lift", post(cells::lift))
        .route("/v1/clusters", get(kubernetes::clusters))
        .route("/v1/workloads", get(kubernetes::workloads))
        .route("/v1/volumes", get(volumes::volumes))
        .route("/v1/volumes/{namespace}/{name}/migrate", post(volumes::migrate))
        .route("/v1/splits", get(reads::splits))
        .route("/v1/whoami", get(fleet::whoami))
        .route("/v1/regions", get(fleet::regions))
        .route("/v1/services", get(fleet::services))
        .route("/v1/services/{name}/history", get(fleet::service_history))
        .route("/v1/plan", get(reads::what_if))
        .route("/v1/checks", get(checks::checks))
        .route("/v1/readiness", get(readiness::readiness))
        .route("/v1/explain/service/{name}", get(reads::explain_service))
        .route("/v1/explain/provider/{name}", get(reads::explain_provider))
        .route("/v1/explain/region/{provider}/{region}", get(reads::explain_region))
        .route("/v1/explain/endpoint/{name}", get(reads::explain_endpoint))
        .route("/v1/explain/name/{name}", get(dns::explain_name))
        .route("/v1/cost/explain/{service}", get(cost::explain))
        .route("/v1/cost/report", get(cost::report))
        .route("/v1/cost/feeds", get(cost::feeds))
        .route("/v1/cost/export/{what}", get(cost::export))
        .route("/v1/notices", post(cost::notice))
        .route("/v1/notices/watchers", post(cost::watcher_report))
        .route("/v1/events", get(history::events))
        .route("/v1/audit", get(history::audit))
        .route("/v1/decisions", get(history::decisions))
        .route("/v1/decisions/{id}", get(history::decision))
        .route("/v1/decisions/{id}/replay", post(history::replay))
        .route("/v1/journal", get(journal::journal_page))
        .route("/v1/journal/head", get(journal::journal_head))
        .route("/v1/store/backup", get(backup::backup))
        .route("/v1/drains", get(writes::drains).post(writes::drain))
        .route("/v1/drains/{id}", get(writes::drain_state))
        .route("/v1/drills", get(drills::drills).post(drills::start_drill))
        .route("/v1/drills/stop", post(drills::stop_drill))
        .route("/v1/drills/{id}", get(drills::drill_report))
        .route("/v1/restores", post(writes::restore))
        .route("/v1/automation", post(writes::automation))
        .route("/v1/ramp", post(writes::ramp))
        .route("/v1/providers/{name}/api", post(writes::provider_api))
        .route("/v1/config", get(rollouts::standing))
        .route("/v1/config/reload", post(writes::reload))
        .route("/v1/config/rollouts", get(rollouts::all).post(rollouts::begin))
        .route("/v1/config/rollouts/{id}", get(rollouts::one))
        .route("/v1/config/rollouts/{id}/documents", get(rollouts::sent))
        .route("/v1/config/withdraw", post(rollouts::withdraw))
        .route("/v1/bundle", get(opa::bundle_status))
        .route("/v1/bundle/approve", post(opa::approve_bundle))
        .route("/v1/decision-log", get(opa::decision_log))
        .route("/v1/joins", post(writes::join))
        .route("/v1/openapi.json", get(|| async { Json(openapi()) }))
        .route("/metrics", get(metrics))
        .route("/healthz", get(|| async { "alive\n" }))
        .route("/readyz", get(ready))
        .fallback(unknown_path)
        .method_not_allowed_fallback(method_not_allowed)
        .layer(axum::extract::DefaultBodyLimit::max(BODY_MAX))
        .with_state(app)
}

async fn unknown_path(uri: axum::http::Uri) -> HttpError {
    HttpError::not_found(format!("unknown path {uri}"), "GET /v1/openapi.json lists the endpoints")
}

async fn method_not_allowed(method: axum::http::Method, uri: axum::http::Uri) -> HttpError {
    let why = format!("{} does not support {method}", uri.path());
    HttpError::from(ApiError::new(Code::MethodNotAllowed, why, "GET /v1/openapi.json lists the endpoints"))
}

async fn metrics(app: Shared) -> Result<String, HttpError> {
    let model = app.model.latest();
    let model = model.as_deref();
    let scraped = app.metrics.page(&ScrapeInputs {
        model,
        engine: &app.engine,
        store: &app.store.health(),
        unresolved: app.unresolved.load().len(),
        misplaced: app.misplaced.load().len(),
        gossip: &app.gossip.load_full(),
        sweeps: &app.sweeps,
        servers: &app.peers.lines(""),
        components: &app.peers.components(),
        dns_servers: &app.dns.connections(),
        readiness: &app.assessor.latest(),
        broken_store_members: app.broken_store_members().len(),
        has_store_alarm: model.is_some_and(|model| app.control_plane.problem(model).is_some()),
        cell_problems: &model.map(|model| app.cells.problems(model)).unwrap_or_default(),
    });
    let pages = [
        scraped.map_err(|error| ApiError::new(Code::Internal, error.to_string(), "report this as a bug"))?,
        app.identity.as_ref().map_or_else(String::new, |identity| identity.page()),
        app.paging.page(),
        app.databases.page(),
        app.market.page(model),
        app.volumes.page(model),
        app.opa.page(model),
        app.issuer_keys.page(),
    ];
    Ok(pages.concat())
}

async fn ready(app: Shared) -> Result<&'static str, HttpError> {
    app.model()?;
    if app.engine.tag().is_none() {
        let why = "no plan is committed yet";
        return Err(ApiError::new(Code::NotReady, why, "retry after the first planning cycle").retryable().into());
    }
    let expiry = app.identity.as_ref().and_then(|identity| identity.expiry());
    if expiry.is_some_and(|seconds| seconds < crate::runtime::clock::wall().0 / 1_000) {
        let fix = "run `tidegate pki rotate` where it was issued, then replace the old file";
        return Err(ApiError::new(Code::NotReady, "this server's certificate has expired", fix).into());
    }
    Ok("ready\n")
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_shipped_openapi_document_is_current() -> Result<(), serde_json::Error> {
        let shipped: serde_json::Value = serde_json::from_str(include_str!("../../../docs/openapi.json"))?;
        assert!(shipped == serde_json::to_value(super::openapi())?, "run `cargo xtask schemas`");
        Ok(())
    }
}
