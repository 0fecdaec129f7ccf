//! `GET /v1/problems` and `GET /v1/runbooks/{name}`, and the task that keeps the problems current.
//!
//! An answer can be incomplete:
//!
//! - Each server answers from what it sees. Only the leader knows the state of databases, so a follower that has any
//!   passes on the leader's answer. If that takes more than 2 s, or you authenticate by certificate, it gives its own
//!   with a warning.
//! - The configuration directory and the token files are compared once a minute, and only while problems are being
//!   requested. The first answer after a pause lacks those results.

use super::auth::Caller;
use super::extract::PathParams;
use super::forward::Incomplete;
use super::{Embedded, HttpError, JsonResult, Shared, checks, render, task_failed, tokens};
use crate::app::App;
use crate::problems::{Activity, SlowChecks};
use crate::readiness::processor_time;
use crate::runtime::clock;
use axum::Json;
use axum::response::{IntoResponse, Response};
use std::sync::Arc;
use std::time::Duration;
use tidegate_api::problems::Problems;
use tidegate_api::render::requests;
use tidegate_api::runbooks::{self, Runbook};
use tidegate_api::{ApiError, FailingRequests};
use tidegate_conditions::problems::{DatabaseState, Inputs, find};
use tidegate_controller::Model;
use tidegate_domain::{Millis, Mono};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

/// Interval between the background rounds, unless the last one was costly.
const ROUND_INTERVAL: Duration = Duration::from_secs(1);

#[cfg_attr(feature = "openapi", utoipa::path(get, path = "/v1/problems", responses((status = 200, body = Problems))))]
pub(super) async fn problems(_: Caller, app: Shared) -> Result<Response, HttpError> {
    app.problems.note_request(clock::mono());
    let found = current(&app, true).await?;
    let mut response = Json(Problems::clone(&found)).into_response();
    // Only the leader knows that a database takes no writes, and what blocks its failover.
    if app.model.leader_term().is_none() && app.databases.is_any_configured() {
        response.extensions_mut().insert(Incomplete);
    }
    Ok(response)
}

#[cfg_attr(feature = "openapi", utoipa::path(get, path = "/v1/runbooks/{name}", params(("name" = String, Path)), responses((status = 200, body = Runbook))))]
pub(super) async fn runbook(_: Caller, assets: Embedded, name: PathParams<String>) -> JsonResult<Runbook> {
    let name = name.0;
    let unknown =
        || HttpError::not_found(format!("there is no runbook `{name}`"), "GET /v1/runbooks/README lists them");
    runbooks::find(&assets.runbooks, &name).map(Json).ok_or_else(unknown)
}

/// Keeps `app.problems` current for the incident timeline. Never returns.
pub(crate) async fn watch_problems(app: Arc<App>) {
    let rounds = async {
        loop {
            sleep(ROUND_INTERVAL).await;
            if let Err(error) = current(&app, false).await {
                tracing::debug!(?error, "the problems could not be determined");
            }
        }
    };
    // Loading a large configuration takes seconds, and must not delay the rounds.
    let slow_checks = async {
        loop {
            sleep(ROUND_INTERVAL).await;
            run_slow_checks(&app).await;
        }
    };
    tokio::select! {
        () = rounds => {}
        () = slow_checks => {}
    }
}

async fn run_slow_checks(app: &App) {
    let Some(model) = app.model.latest() else { return };
    let revision = model.fleet.revision;
    let started = clock::mono();
    if app.problems.are_slow_checks_due(revision, started) {
        let directory = checks::directory(app, &model).await;
        let lines = tokens::checks(app).await;
        app.problems.set_slow_checks(SlowChecks { revision, started, directory, lines });
    }
}

/// The latest problems, from a new round if one is due.
async fn current(app: &Arc<App>, is_requested: bool) -> Result<Arc<Problems>, Box<ApiError>> {
    let round_lock = Arc::clone(&app.problems.round_lock).lock_owned().await;
    let model = app.model()?;
    let activity = activity(app, &model);
    if let Some(latest) = app.problems.reusable(activity, is_requested, clock::mono()) {
        return Ok(latest);
    }
    let app = Arc::clone(app);
    // The work keeps the lock and stores its result, even if the request stops waiting.
    let round = move || {
        let started = processor_time();
        let found = observe(&app, &model);
        let spent = processor_time().saturating_sub(started);
        let cost = Millis(u64::try_from(spent.as_millis()).unwrap_or(u64::MAX));
        let published = app.problems.publish(found, activity, cost, clock::mono());
        drop(round_lock);
        published
    };
    spawn_blocking(round).await.map_err(|error| Box::new(task_failed(&error)))
}

fn activity(app: &App, model: &Model) -> Activity {
    let state = &model.state;
    Activity {
        generation: model.generation,
        alarms: model.alarms.len(),
        findings: state.paths.len() + state.passive_failures.len() + state.cut_off.len(),
        failing_services: app.impact.failing_services(clock::mono()).len(),
    }
}

/// Gathers all that `status` and `check` show, and groups it.
fn observe(app: &App, model: &Model) -> Problems {
    let now = clock::now();
    let readiness = app.assessor.latest();
    let mut conditions = render::conditions(app, model);
    let status = render::status_with(app, model, &readiness, &conditions);
    let slow = app.problems.slow_checks(model.fleet.revision, now.mono).unwrap_or_default();
    let check_inputs = checks::inputs(app, model, &readiness, slow.directory);
    conditions.extend(tidegate_conditions::checks::of_fleet(&status, &check_inputs));
    conditions.extend(slow.lines);
    find(&Inputs {
        model,
        now,
        status: &status,
        failing: &app.impact.failing_services(now.mono),
        with_errors: &app.impact.services_with_errors(now.mono),
        failing_tries: &failing_tries(model, now.mono),
        overloads: &app.impact.overloads(),
        has_requests: app.impact.fleet_now(now.mono).requests > 0,
        restarts: &app.restarts.latest(),
        dns: check_inputs.dns.as_ref(),
        readiness: &readiness,
        control_plane: &app.control_plane.evidence(),
        databases: &databases(app, model),
        volumes: &app.volumes.lines(model),
        conditions: &conditions,
    })
}

fn failing_tries(model: &Model, now: Mono) -> Vec<FailingRequests> {
    let by_service = model.loads.by_service(now);
    requests::failing(by_service.iter().map(|(name, sum)| requests::service(name, sum.issued, sum.errors)).collect())
}

fn databases(app: &App, model: &Model) -> Vec<DatabaseState> {
    // A follower does not know their state, and one of its checks says so.
    let Ok(status) = app.databases.status(model, &[]) else { return Vec::new() };
    let definitions = app.databases.definitions();
    let mut all = Vec::new();
    for line in status.databases {
        let definition = definitions.iter().find(|database| database.name.as_str() == line.name);
        let class = definition.and_then(|database| database.class.as_deref());
        let service = class.and_then(|class| model.fleet.service_named(class.split('/').next()?));
        all.push(DatabaseState { line, service });
    }
    all
}
