//! The HTTP/JSON operator API, the web console and the Prometheus endpoint.

mod abridge;
mod approval_requests;
mod approvals;
mod auth;
mod backup;
mod cells;
mod checks;
mod config_diff;
mod console;
mod cost;
mod dns;
mod drills;
mod endpoints;
mod evacuations;
mod extract;
mod fleet;
mod forward;
mod hand_back;
mod history;
mod impact;
mod incidents;
mod journal;
mod kubernetes;
mod listener;
mod locks;
mod modes;
mod observed;
mod only_server;
mod opa;
#[cfg(feature = "openapi")]
pub(crate) mod openapi;
mod permission;
mod problems;
mod readiness;
mod reads;
mod rejections;
mod reload;
mod render;
mod rollouts;
mod route;
mod runs;
mod servers;
mod sign_in;
mod stores;
mod tokens;
mod versions;
mod volumes;
mod writes;

pub(crate) use drills::DatabaseAccess;
pub(crate) use listener::ApiListener;
pub(crate) use opa::BundleRollout;
pub(crate) use problems::watch_problems;
pub(crate) use render::unhealthy;

use crate::app::App;
use crate::metrics::ScrapeInputs;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json, Router};
use include_dir::Dir;
use route::Route;
use std::sync::Arc;
use tidegate_api::access::Needs;
use tidegate_api::tokens::Role;
use tidegate_api::{ApiError, Code};

/// Maximum request body size, large enough for a configuration.
const BODY_MAX: usize = 32 << 20;

/// The files that the server serves as they are. The program embeds them.
#[derive(Debug)]
pub struct Assets {
    /// `docs/runbooks`.
    pub runbooks: Dir<'static>,
    /// `console/dist`.
    pub console: Dir<'static>,
    /// `docs/openapi.json`.
    pub openapi: &'static str,
}

/// An API error as an HTTP response.
#[derive(Debug)]
pub(crate) struct HttpError(Box<ApiError>);

impl HttpError {
    fn not_found(message: String, remedy: &str) -> Self {
        ApiError::new(Code::NotFound, message, remedy).into()
    }

    fn unknown_service(name: &str) -> Self {
        Self::not_found(format!("the fleet has no service `{name}`"), "`tidegate services` lists them")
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

/// The extractor of the handlers that serve an embedded file.
type Embedded = Extension<&'static Assets>;

/// Result type of JSON handlers.
pub(crate) type JsonResult<T> = Result<Json<T>, HttpError>;

/// Every route of the API, with the role that it needs. The router and the roles in the OpenAPI document are made from
/// this table, and `tests/roles.rs` calls each row with each role.
pub(crate) fn routes() -> Vec<Route> {
    fleet_routes().into_iter().chain(credential_routes()).collect()
}

fn credential_routes() -> Vec<Route> {
    use Needs::{Public, Read, ServiceWrite, Write};
    use Role::{Admin, Operator, Viewer};
    vec![
        Route::get("/v1/sign-in", Public, sign_in::sign_in_settings),
        Route::post("/v1/sign-in/start", Public, sign_in::start_sign_in),
        Route::post("/v1/sign-in/finish", Public, sign_in::finish_sign_in),
        Route::post("/v1/sign-in/renew", Public, sign_in::renew_sign_in).uninterrupted(),
        Route::get("/v1/tokens", Read(Viewer), tokens::list_tokens),
        Route::post("/v1/tokens", ServiceWrite(Operator), tokens::create_token).uninterrupted(),
        Route::post("/v1/tokens/revoke", ServiceWrite(Operator), tokens::revoke_token).uninterrupted(),
        Route::post("/v1/tokens/resume", Write(Admin), tokens::resume_tokens).uninterrupted(),
    ]
}

fn fleet_routes() -> Vec<Route> {
    use Needs::{Instance, Public, Read, ServiceWrite, Write};
    use Role::{Admin, Operator, Viewer};
    vec![
        Route::get("/v1/status", Read(Viewer), reads::status),
        Route::get("/v1/verdicts", Read(Viewer), reads::verdicts),
        Route::get("/v1/members", Read(Viewer), reads::members),
        Route::get("/v1/edges", Read(Viewer), reads::edges),
        Route::get("/v1/dns", Read(Viewer), dns::dns),
        Route::get("/v1/databases", Read(Viewer), reads::databases),
        Route::post("/v1/databases/{name}/orders", Write(Operator), writes::database),
        Route::get("/v1/locks", Read(Viewer), locks::locks),
        Route::get("/v1/cells", Read(Viewer), cells::cells),
        Route::post("/v1/cells/{name}/evict", Write(Admin), cells::evict),
        Route::post("/v1/denies", Write(Operator), cells::deny),
        Route::post("/v1/denies/{id}/lift", Write(Admin), cells::lift),
        Route::get("/v1/clusters", Read(Viewer), kubernetes::clusters),
        Route::get("/v1/workloads", Read(Viewer), kubernetes::workloads),
        Route::get("/v1/hand-back", Read(Viewer), hand_back::evidence),
        Route::get("/v1/volumes", Read(Viewer), volumes::volumes),
        Route::post("/v1/volumes/{namespace}/{name}/migrate", ServiceWrite(Operator), volumes::migrate),
        Route::get("/v1/runs", Read(Viewer), runs::runs),
        Route::post("/v1/runs/{batch}/{job}/attest", Write(Admin), runs::attest).uninterrupted(),
        Route::get("/v1/evacuations", Read(Viewer), evacuations::evacuations),
        Route::get("/v1/evacuations/{id}", Read(Viewer), evacuations::evacuation),
        Route::post("/v1/evacuations/{id}/actions", Write(Admin), evacuations::act_on_items).uninterrupted(),
        Route::get("/v1/splits", Read(Viewer), reads::splits),
        Route::get("/v1/whoami", Read(Viewer), fleet::whoami),
        Route::get("/v1/regions", Read(Viewer), fleet::regions),
        Route::get("/v1/services", Read(Viewer), fleet::services),
        Route::get("/v1/services/{name}/history", Read(Viewer), fleet::service_history),
        Route::get("/v1/plan", Read(Viewer), reads::what_if),
        Route::get("/v1/checks", Read(Viewer), checks::checks),
        Route::get("/v1/readiness", Read(Viewer), readiness::readiness),
        Route::get("/v1/explain/service/{name}", Read(Viewer), reads::explain_service),
        Route::get("/v1/explain/provider/{name}", Read(Viewer), reads::explain_provider),
        Route::get("/v1/explain/region/{provider}/{region}", Read(Viewer), reads::explain_region),
        Route::get("/v1/explain/endpoint/{name}", Read(Viewer), reads::explain_endpoint),
        Route::get("/v1/explain/name/{name}", Read(Viewer), dns::explain_name),
        Route::get("/v1/cost/explain/{service}", Read(Viewer), cost::explain),
        Route::get("/v1/cost/report", Read(Viewer), cost::report),
        Route::get("/v1/cost/feeds", Read(Viewer), cost::feeds),
        Route::get("/v1/cost/export/{what}", Read(Viewer), cost::export),
        Route::post("/v1/notices", Instance, cost::notice),
        Route::post("/v1/notices/watchers", Instance, cost::watcher_report),
        Route::get("/v1/events", Read(Viewer), history::events),
        Route::get("/v1/audit", Read(Viewer), history::audit),
        Route::get("/v1/decisions", Read(Viewer), history::decisions),
        Route::get("/v1/decisions/{id}", Read(Viewer), history::decision),
        Route::post("/v1/decisions/{id}/replay", Read(Viewer), history::replay),
        Route::get("/v1/journal", Read(Viewer), journal::journal_page),
        Route::get("/v1/journal/head", Read(Viewer), journal::journal_head),
        Route::get("/v1/store/backup", Read(Operator), backup::backup),
        Route::get("/v1/drains", Read(Viewer), writes::drains),
        Route::post("/v1/drains", ServiceWrite(Operator), writes::drain),
        Route::get("/v1/drains/{id}", Read(Viewer), writes::drain_state),
        Route::get("/v1/drills", Read(Viewer), drills::drills),
        Route::post("/v1/drills", Write(Operator), drills::start_drill),
        Route::post("/v1/drills/stop", Write(Operator), drills::stop_drill),
        Route::get("/v1/drills/{id}", Read(Viewer), drills::drill_report),
        Route::post("/v1/restores", ServiceWrite(Operator), writes::restore),
        Route::post("/v1/automation", Write(Operator), writes::automation),
        Route::post("/v1/ramp", Write(Operator), writes::ramp),
        Route::post("/v1/providers/{name}/api", Write(Operator), writes::provider_api),
        Route::get("/v1/config", Read(Viewer), rollouts::standing),
        Route::post("/v1/config/reload", Write(Admin), writes::reload),
        Route::get("/v1/config/rollouts", Read(Viewer), rollouts::all),
        Route::post("/v1/config/rollouts", Write(Admin), rollouts::begin),
        Route::get("/v1/config/rollouts/{id}", Read(Viewer), rollouts::one),
        Route::get("/v1/config/rollouts/{id}/documents", Read(Viewer), rollouts::sent),
        Route::post("/v1/config/withdraw", Write(Operator), rollouts::withdraw),
        Route::get("/v1/bundle", Read(Viewer), opa::bundle_status),
        Route::post("/v1/bundle/approve", Write(Admin), opa::approve_bundle),
        Route::get("/v1/decision-log", Read(Viewer), opa::decision_log),
        Route::post("/v1/joins", Write(Admin), writes::join),
        Route::get("/metrics", Public, metrics),
        Route::get("/readyz", Public, ready),
        Route::get("/v1/config/rollouts/{id}/diff", Read(Viewer), config_diff::rollout_diff),
        Route::get("/v1/approvals", Read(Viewer), approvals::list_approvals),
        Route::get("/v1/approvals/{id}", Read(Viewer), approvals::show_approval),
        Route::get("/v1/approvals/{id}/documents", Read(Viewer), approvals::approval_documents),
        Route::post("/v1/approvals/{id}/approve", Write(Admin), approvals::approve_request),
        Route::post("/v1/approvals/{id}/reject", Write(Admin), approvals::reject_request).uninterrupted(),
        Route::get("/v1/servers", Read(Viewer), servers::servers),
        Route::get("/v1/impact", Read(Viewer), impact::impact),
        Route::get("/v1/impact/history", Read(Viewer), impact::impact_history),
        Route::get("/v1/problems", Read(Viewer), problems::problems),
        Route::get("/v1/runbooks/{name}", Read(Viewer), problems::runbook),
        Route::get("/v1/endpoints", Read(Viewer), endpoints::endpoints),
        Route::get("/v1/store/members", Read(Viewer), stores::store_members),
        Route::get("/v1/incidents", Read(Viewer), incidents::incidents),
        Route::get("/v1/incidents/{id}", Read(Viewer), incidents::incident),
        Route::get("/v1/markers", Read(Viewer), incidents::markers),
        Route::get("/v1/observed", Read(Viewer), observed::observed),
        Route::get("/v1/openapi.json", Public, openapi_document),
        Route::get("/healthz", Public, || async { "alive\n" }),
    ]
}

pub(crate) fn router(app: Arc<App>, assets: &'static Assets) -> Router {
    route::router(&app, routes())
        .fallback(unknown_path)
        .method_not_allowed_fallback(method_not_allowed)
        .layer(axum::extract::DefaultBodyLimit::max(BODY_MAX))
        .layer(Extension(assets))
        .with_state(app)
}

async fn unknown_path(uri: axum::http::Uri) -> HttpError {
    HttpError::not_found(format!("unknown path {uri}"), "GET /v1/openapi.json lists the endpoints")
}

async fn method_not_allowed(method: axum::http::Method, uri: axum::http::Uri) -> HttpError {
    let why = format!("{} does not support {method}", uri.path());
    HttpError::from(ApiError::new(Code::MethodNotAllowed, why, "GET /v1/openapi.json lists the endpoints"))
}

async fn openapi_document(assets: Embedded) -> Response {
    ([(header::CONTENT_TYPE, "application/json")], assets.openapi).into_response()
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
        components: &versions::components(&app),
        dns_servers: &app.dns.connections(),
        failing_services: &app.impact.failing_services(crate::runtime::clock::mono()),
        readiness: &app.assessor.latest(),
        broken_store_members: app.broken_store_members().len(),
        has_store_alarm: model.is_some_and(|model| app.control_plane.problem(model).is_some()),
        cell_problems: &model.map(|model| app.cells.conditions(model)).unwrap_or_default(),
        evacuation_problems: &model
            .map(|model| app.evacuations.conditions(model, crate::runtime::clock::wall()))
            .unwrap_or_default(),
    });
    let pages = [
        scraped.map_err(|error| ApiError::new(Code::Internal, error.to_string(), "report this as a bug"))?,
        app.identity.as_ref().map_or_else(String::new, |identity| identity.page()),
        app.paging.page(),
        app.databases.page(),
        app.market.page(model),
        app.volumes.page(model),
        app.runs.page(model),
        app.opa.page(model),
        app.issuer_keys.page(),
    ];
    Ok(pages.concat())
}

async fn ready(app: Shared) -> Result<&'static str, HttpError> {
    let model = app.model()?;
    let has_plan = if model.fleet.is_observing() { model.plan.is_some() } else { app.engine.tag().is_some() };
    if !has_plan {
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
