//! Starts, stops and lists drills, and gives them access to the databases.

use super::auth::Caller;
use super::extract::{JsonBody, PathParams};
use super::writes::{AuditedWrite, done};
use super::{HttpError, JsonResult, Shared, render, task_failed};
use crate::app::App;
use crate::cluster::refusal;
use crate::drills::{DrillDatabases, NewDrill, Switchover, SwitchoverStart};
use crate::runtime::clock;
use axum::Json;
use std::sync::Arc;
use tidegate_api::tokens::Role;
use tidegate_api::{self as api, ApiError, Code};
use tidegate_controller::{DrillCommand, OperatorCommand};
use tidegate_domain::Millis;

/// Starts a drill, or with `dry_run` only checks and predicts it, which a viewer may do.
#[cfg_attr(feature = "openapi", utoipa::path(post, path = "/v1/drills", request_body = api::DrillRequest, responses((status = 200, body = api::DrillReport))))]
pub(super) async fn start_drill(
    caller: Caller,
    app: Shared,
    JsonBody(request): JsonBody<api::DrillRequest>,
) -> JsonResult<api::DrillReport> {
    let duration = Millis(request.for_ms);
    let command = DrillCommand {
        location: request.location.clone(),
        service: request.service.clone(),
        duration,
        dry_run: request.dry_run,
    };
    let role = if request.dry_run { Role::Viewer } else { Role::Operator };
    let description = OperatorCommand::Drill(command.clone()).description();
    let write = AuditedWrite::new(&app, &caller, role, description, &request.reason).await?;
    if request.databases && request.service.is_some() {
        let why = "a drill of one service switches no database over, because other services may use it";
        write
            .check::<()>(Err(Box::new(ApiError::new(Code::DrillRefused, why, "leave out --databases or --service"))))
            .await?;
    }
    // The controller's checks come first, because they redirect to the leader and explain a bad request.
    write.submit(OperatorCommand::Drill(DrillCommand { dry_run: true, ..command.clone() })).await?;

    let model = app.model()?;
    write.check(check_status(render::status(&app, &model, &api::Readiness::default()))).await?;

    let snapshot = Arc::clone(&model);
    let to_predict = command.clone();
    let forecast = tokio::task::spawn_blocking(move || snapshot.drill_forecast(&to_predict, clock::now())).await;
    let forecast = forecast.map_err(|error| task_failed(&error))?;
    let forecast = write.check(forecast.map_err(|denial| Box::new(refusal(denial)))).await?;
    let new = NewDrill { model, request: &request, by: &caller.subject, forecast };
    let report = write.check(app.drills.predict(&new, &DatabaseAccess(Arc::clone(&app.0))).await).await?;
    if request.dry_run {
        return Ok(Json(report));
    }

    // This runs as a task, so that a client that disconnects cannot separate the drill from its report.
    let app = Arc::clone(&app.0);
    let started = tokio::spawn(async move {
        let by = report.by.clone();
        let reason = report.reason.clone();
        let submit = async { app.submit(&by, &reason, OperatorCommand::Drill(command)).await.map(|reply| reply.id) };
        app.drills.start(app.model()?, report, submit).await
    });
    Ok(Json(started.await.map_err(|error| task_failed(&error))??))
}

/// Refuses a drill for the causes that the controller does not know: the other subsystems' alarms, the store's state,
/// and the lack of proxies.
fn check_status(status: api::Status) -> Result<(), Box<ApiError>> {
    if status.summary == "alarm" {
        let error = ApiError::new(Code::DrillRefused, "an alarm is active", "resolve it first; see `tidegate status`");
        return Err(Box::new(error.with_details(status.alarms)));
    }
    if status.edges == 0 {
        let why = "no proxy is connected, so no traffic would move and no errors would be seen";
        return Err(Box::new(ApiError::new(Code::DrillRefused, why, "see `tidegate edges`")));
    }
    Ok(())
}

/// Ends the running drill. Its traffic and databases then return.
#[cfg_attr(feature = "openapi", utoipa::path(post, path = "/v1/drills/stop", request_body = api::StopDrillRequest, responses((status = 200, body = api::Done))))]
pub(super) async fn stop_drill(
    caller: Caller,
    app: Shared,
    JsonBody(request): JsonBody<api::StopDrillRequest>,
) -> JsonResult<api::Done> {
    let command = OperatorCommand::StopDrill;
    let write = AuditedWrite::new(&app, &caller, Role::Operator, command.description(), &request.reason).await?;
    done(write.submit(command).await?)
}

#[cfg_attr(feature = "openapi", utoipa::path(get, path = "/v1/drills", responses((status = 200, body = api::Drills))))]
pub(super) async fn drills(_: Caller, app: Shared) -> JsonResult<api::Drills> {
    Ok(Json(api::Drills { api_version: api::VERSION.to_owned(), drills: app.drills.reports().await? }))
}

#[cfg_attr(feature = "openapi", utoipa::path(get, path = "/v1/drills/{id}", params(("id" = u64, Path)), responses((status = 200, body = api::DrillReport))))]
pub(super) async fn drill_report(
    _: Caller,
    app: Shared,
    PathParams(id): PathParams<u64>,
) -> JsonResult<api::DrillReport> {
    match app.drills.report(id).await? {
        Some(report) => Ok(Json(report)),
        None => Err(HttpError::not_found(format!("drill #{id} has no report"), "`tidegate drill list` lists them")),
    }
}

/// Sends a drill's switchovers down the same path as an operator's.
pub(crate) struct DatabaseAccess(pub(crate) Arc<App>);

#[tonic::async_trait]
impl DrillDatabases for DatabaseAccess {
    fn status(&self) -> Result<api::Databases, Box<ApiError>> {
        let model = self.0.model()?;
        self.0.databases.status(&model, &[])
    }

    async fn switch_over(&self, switchover: Switchover) -> Result<SwitchoverStart, Box<ApiError>> {
        let Switchover { database: name, to, by, reason, dry_run } = switchover;
        let request = api::DatabaseRequest { command: api::DatabaseOrder::Switchover { to }, reason, dry_run };
        let model = self.0.model()?;
        let database = self.0.databases.named(&model, &name)?;
        database.check_policy(&model, &request.command)?;
        let command = OperatorCommand::Database { command: request.description(&name), database: name };
        let mut at = clock::mono();
        // `execute` awaits this after the checkpoint, as its last step before writes pause.
        let audit = async {
            let journaled = self.0.submit(&by, &request.reason, command).await;
            at = clock::mono();
            journaled
        };
        let answer = database.execute(&request, audit).await?;
        Ok(SwitchoverStart { at, epoch: answer.epoch })
    }
}
