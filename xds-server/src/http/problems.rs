//! `GET /v1/problems` and `GET /v1/runbooks/{name}`, and the task that keeps the problems current.

use super::auth::Caller;
use super::extract::PathParams;
use super::forward::Incomplete;
use super::{HttpError, JsonResult, Shared, abridge, checks, rejections, render, task_failed, tokens};
use crate::app::App;
use crate::problems::{Activity, DatabaseState, Inputs, SlowChecks, find};
use crate::readiness::processor_time;
use crate::runtime::{Problem as Alert, clock};
use axum::Json;
use axum::response::{IntoResponse, Response};
use std::sync::Arc;
use std::time::Duration;
use tidegate_api::problems::Problems;
use tidegate_api::render::requests;
use tidegate_api::runbooks::{self, Runbook};
use tidegate_api::{ApiError, FailingRequests};
use tidegate_controller::Model;
use tidegate_domain::{Millis, Mono};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

/// Interval between the background rounds, unless the last one was costly.
const ROUND_INTERVAL: Duration = Duration::from_secs(1);

#[utoipa::path(get, path = "/v1/problems", responses((status = 200, body = Problems)))]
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

#[utoipa::path(get, path = "/v1/runbooks/{name}", params(("name" = String, Path)), responses((status = 200, body = Runbook)))]
pub(super) async fn runbook(_: Caller, name: PathParams<String>) -> JsonResult<Runbook> {
    let name = name.0;
    let unknown =
        || HttpError::not_found(format!("there is no runbook `{name}`"), "GET /v1/runbooks/README lists them");
    runbooks::find(&name).map(Json).ok_or_else(unknown)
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
    let mut status = render::status(app, model, &readiness);
    let slow = app.problems.slow_checks(model.fleet.revision, now.mono).unwrap_or_default();
    let checks = checks::all_checks(app, model, &status, &readiness, slow.directory, slow.lines);

    let planner_alarms = abridge::messages(&model.fleet, model.alarms.iter().map(|line| line.text.clone()).collect());
    status.alarms.retain(|alarm| !planner_alarms.contains(alarm));
    let mut alerts = app.problems(model);
    if !status.alarms.is_empty() {
        alerts.extend(alarms_without_alerts(app, model));
    }
    find(&Inputs {
        model,
        now,
        status: &status,
        failing: &app.impact.failing_services(now.mono),
        failing_tries: &failing_tries(model, now.mono),
        has_requests: app.impact.fleet_now(now.mono).requests > 0,
        checks: &checks,
        readiness: &readiness,
        control_plane: &app.control_plane.evidence(),
        databases: &databases(app, model),
        volumes: &app.volumes.lines(model),
        alerts: &alerts,
    })
}

fn failing_tries(model: &Model, now: Mono) -> Vec<FailingRequests> {
    let by_service = model.loads.by_service(now);
    requests::failing(by_service.iter().map(|(name, sum)| requests::service(name, sum.issued, sum.errors)).collect())
}

/// The alarms of `status` that only Prometheus alerts on, each under its rule.
fn alarms_without_alerts(app: &App, model: &Model) -> Vec<Alert> {
    let mut edges = app.peers.edge_lines(model.generation);
    edges.retain(|edge| !model.is_canary(&edge.node));
    let by_rule = [
        ("TidegatePlacesUnresolved", app.unresolved.load().to_vec()),
        ("TidegateAddressRefused", app.misplaced.load().to_vec()),
        ("TidegateDatabaseAtRisk", app.databases.alarms(model)),
        ("TidegateNack", Vec::from_iter(rejections::alarm(&edges))),
    ];
    let mut alerts = Vec::new();
    for (alert, messages) in by_rule {
        alerts.extend(messages.into_iter().map(|message| Alert { alert, message }));
    }
    alerts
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
