//! `GET /v1/checks`: the results shown by `tidegate check`.

use super::auth::Caller;
use super::{JsonResult, Shared, render, tokens};
use crate::app::App;
use crate::problems::Compared;
use crate::start;
use axum::Json;
use std::sync::Arc;
use tidegate_api as api;
use tidegate_conditions::checks::{CheckInputs, of_fleet, view};
use tidegate_conditions::outages;
use tidegate_config::ConfigFiles;
use tidegate_controller::Model;
use tidegate_domain::{Health, Subject};
use tidegate_planner::health::unhandled_losses;

#[cfg_attr(feature = "openapi", utoipa::path(get, path = "/v1/checks", responses((status = 200, body = api::Checks))))]
pub(super) async fn checks(_: Caller, app: Shared) -> JsonResult<api::Checks> {
    let (readiness, token_checks) = tokio::join!(app.readiness(), tokens::checks(&app));
    let model = app.model()?;
    let mut conditions = render::conditions(&app, &model);
    let status = render::status_with(&app, &model, &readiness, &conditions);
    let inputs = inputs(&app, &model, &readiness, directory(&app, &model).await);
    conditions.extend(of_fleet(&status, &inputs));
    conditions.extend(token_checks);
    Ok(Json(view(conditions, inputs.dns)))
}

/// `directory` is the result of [`directory`].
pub(super) fn inputs(app: &App, model: &Model, readiness: &api::Readiness, directory: Option<String>) -> CheckInputs {
    let is_location = |a: Subject| !matches!(a, Subject::Endpoint(_));
    let down = model.verdicts.iter().filter(|v| v.health == Health::Down && is_location(v.subject)).count();
    let regions = outages::unreachable_regions(model);
    // A service in an unreachable region is already counted with that region.
    let services = outages::unreachable_services(model).into_iter().filter(|(r, _)| !regions.contains(r)).count();
    let nodes = app.peers.nodes();
    let ingress = &model.fleet.ingress;
    let uses_dns = !ingress.names.is_empty() || !ingress.zones.is_empty();
    let runs_outside = app.flags.outside_fleet && !app.store.is_shared();
    let control_plane_declared = model.fleet.control_plane.is_some() || !model.fleet.cells.is_empty() || runs_outside;
    CheckInputs {
        planned: model.plan.is_some(),
        edges_rejecting: nodes.iter().filter(|(_, n)| n.types.iter().any(|t| t.nacked.is_some())).count(),
        locations_down: down + regions.len() + services,
        directory,
        servers: render::servers(app, model),
        components: super::versions::components(app),
        certificate_days: app.identity.as_ref().and_then(|identity| identity.days_left()),
        alertmanagers: app.paging.statuses(),
        endpoints_down: outages::down_endpoints(model).len(),
        unhandled_losses: unhandled_losses(&model.whole_fleet).collect(),
        readiness: api::Readiness::clone(readiness),
        control_plane_declared,
        dns: uses_dns.then(|| super::dns::snapshot(app, model)),
    }
}

/// Compares the configuration directory with the active configuration. Each call reads the files, but parses them only
/// if either side has changed.
pub(super) async fn directory(app: &App, model: &Model) -> Option<String> {
    let dir = app.flags.config.clone()?;
    let active = Arc::clone(&model.whole_fleet);
    let revision = active.revision;
    let policy = model.bundle.clone();
    let problems = Arc::clone(&app.problems);
    let compare = move || {
        let files = ConfigFiles::read(&dir);
        let Some(digest) = files.digest() else { return start::differs(&dir, files.load(), &active, &policy) };
        let compared = Compared { files: digest, active_revision: revision, active_policy: policy.hash() };
        let other = problems.last_comparison.reuse_or(compared, || start::compare(files.load(), &active, &policy));
        start::describe_difference(&dir, other, revision)
    };
    tokio::task::spawn_blocking(compare).await.unwrap_or_else(|error| Some(format!("comparison failed: {error}")))
}
