//! Read-only endpoints for the current state.

use super::auth::Caller;
use super::extract::{PathParams, QueryParams};
use super::{JsonResult, Shared, abridge, render, task_failed};
use crate::app::App;
use crate::cost::WhatIfQuery;
use crate::runtime::clock;
use axum::Json;
use std::sync::Arc;
use tidegate_api as api;
use tidegate_api::render as api_render;
use tidegate_api::{ApiError, Code};
use tidegate_controller::{Denial, Model};
use tidegate_domain::{Endpoint, Fleet, ServiceIx, SplitReport, Subject, Verdict};

#[derive(Debug, serde::Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(super) struct StatusQuery {
    /// Do not wait for the losses to be assessed again. `unprotected` and `unverified` may then lag behind a change.
    #[serde(default)]
    quick: bool,
}

#[cfg_attr(feature = "openapi", utoipa::path(get, path = "/v1/status", params(StatusQuery), responses((status = 200, body = api::Status))))]
pub(super) async fn status(_: Caller, app: Shared, query: QueryParams<StatusQuery>) -> JsonResult<api::Status> {
    let readiness = if query.0.quick { app.assessor.latest() } else { app.readiness().await };
    let model = app.model()?;
    Ok(Json(render::status(&app, &model, &readiness)))
}

#[cfg_attr(feature = "openapi", utoipa::path(get, path = "/v1/verdicts", responses((status = 200, body = api::Verdicts))))]
pub(super) async fn verdicts(_: Caller, app: Shared) -> JsonResult<api::Verdicts> {
    let model = app.model()?;
    let fleet = &model.fleet;
    let selection = abridge::verdicts(&model, |_| true);
    let listed: Vec<Verdict> = selection.listed.into_iter().cloned().collect();
    let mut verdicts = api_render::verdicts(fleet, &listed, &model.reports, &abridge::findings(&model), clock::mono());
    verdicts.omitted = selection.omitted;
    for line in verdicts.verdicts.iter_mut().filter(|line| line.kind != "endpoint") {
        line.for_ms = app.impact.outage_ms(&format!("{} {}", line.kind, line.name), &line.health, line.for_ms);
    }
    verdicts.verdicts.extend(api_render::dns::unhealthy_verdicts(fleet, super::dns::evidence(&model)));
    Ok(Json(verdicts))
}

#[cfg_attr(feature = "openapi", utoipa::path(get, path = "/v1/members", responses((status = 200, body = api::Members))))]
pub(super) async fn members(_: Caller, app: Shared) -> JsonResult<api::Members> {
    let model = app.model()?;
    let gossip = app.gossip.load_full();
    let now = clock::mono();
    let gossip_members: Vec<(&str, bool)> = gossip.members.iter().map(|m| (m.name.as_str(), m.suspect)).collect();
    let signed_reports = app.signed_reports(&model);
    let ineligible_reason = |vantage: usize| {
        let reason = model.ineligible_reason(vantage, now)?;
        // The controller never sees a refused report, so it takes the prober for silent.
        Some(signed_reports.refusal(&model.fleet.vantages[vantage].name).unwrap_or(reason))
    };
    let mut members = api_render::members(&model.fleet, &gossip_members, &model.reports, ineligible_reason, now);
    app.peers.handshakes.fill(&mut members.members, now);
    Ok(Json(api::Members { servers: render::servers(&app, &model), ..members }))
}

#[cfg_attr(feature = "openapi", utoipa::path(get, path = "/v1/edges", responses((status = 200, body = api::Edges))))]
pub(super) async fn edges(_: Caller, app: Shared) -> JsonResult<api::Edges> {
    let model = app.model()?;
    let edges = app.peers.edge_lines(model.generation);
    Ok(Json(api::Edges { api_version: api::VERSION.to_owned(), generation: model.generation, edges }))
}

#[cfg_attr(feature = "openapi", utoipa::path(get, path = "/v1/databases", responses((status = 200, body = api::Databases))))]
pub(super) async fn databases(_: Caller, app: Shared) -> JsonResult<api::Databases> {
    Ok(Json(app.databases.status(&*app.model()?, &app.events.all().0)?))
}

#[cfg_attr(feature = "openapi", utoipa::path(get, path = "/v1/splits", responses((status = 200, body = api::Splits))))]
pub(super) async fn splits(_: Caller, app: Shared) -> JsonResult<api::Splits> {
    let model = app.model()?;
    let splits = model.plan.as_ref().map_or_else(Vec::new, |p| api_render::splits(&model.fleet, p));
    let mode = model.fleet.rules.mode.into();
    Ok(Json(api::Splits { api_version: api::VERSION.to_owned(), generation: model.generation, mode, splits }))
}

#[cfg_attr(feature = "openapi", utoipa::path(get, path = "/v1/plan", params(("lose" = Option<String>, Query), ("price" = Option<String>, Query)), responses((status = 200, body = api::WhatIf))))]
pub(super) async fn what_if(_: Caller, app: Shared, query: QueryParams<WhatIfQuery>) -> JsonResult<api::WhatIf> {
    let model = app.model()?;
    // Computing a full plan takes too long for an I/O thread.
    let shared_app = Arc::clone(&app.0);
    let planned = move || (assessed_plan(&shared_app, &model, &query.0), model);
    let (traffic, model) = app.market.run_exclusive(planned).await.map_err(|e| task_failed(&e))?;
    let mut traffic = traffic.map_err(crate::cluster::refusal)?;
    crate::run_views::add_to_preview(&model.fleet, &app.runs.snapshot(), clock::mono(), &mut traffic);
    Ok(Json(app.databases.what_if(&model, app.volumes.what_if(&model, traffic))?))
}

/// Plans the query, and checks the prerequisites of the failover if something is lost. May take seconds.
fn assessed_plan(app: &App, model: &Arc<Model>, query: &WhatIfQuery) -> Result<api::WhatIf, Denial> {
    let mut plan = query.answer(model, clock::now())?;
    if !plan.lost.is_empty() {
        plan.readiness = Some(app.readiness_for(model, &plan.lost)?);
    }
    Ok(plan)
}

fn not_found(what: &str, name: &str, known: &[String]) -> ApiError {
    let remedy = format!("use one of: {}", known.join(", "));
    ApiError::new(Code::NotFound, format!("the fleet has no {what} `{name}`"), remedy)
}

#[cfg_attr(feature = "openapi", utoipa::path(get, path = "/v1/explain/service/{name}", params(("name" = String, Path)), responses((status = 200, body = api::Explanation))))]
pub(super) async fn explain_service(_: Caller, app: Shared, name: PathParams<String>) -> JsonResult<api::Explanation> {
    let model = app.model()?;
    let name = name.0;
    let fleet = &model.fleet;
    let Some(at) = fleet.service_named(&name).map(ServiceIx::at) else {
        let known = abridge::messages(fleet, fleet.services.iter().map(|s| s.name.to_string()).collect());
        return Err(not_found("service", &name, &known).into());
    };
    let in_service = |split: &SplitReport, fleet: &Fleet| fleet.classes[split.class.at()].service.at() == at;
    let locations = api_render::locations(fleet, &model.report, in_service, tidegate_planner::why::reason_message);
    let mut messages = fleet_messages(&model, model.waits_of(ServiceIx::from(at)));
    messages.extend(app.impact.detours(&name, clock::mono()));
    for ((class, country), reason) in &model.mask.excluded {
        if fleet.classes[class.at()].service.at() == at {
            messages.push(format!("the policy denies {country} to {}: {reason}", fleet.class_name(*class)));
        }
    }
    let excluded = locations.iter().filter(|line| line.disposition == "excluded").count();
    let all = locations.len();
    if excluded > 0 {
        messages.push(format!("{excluded} of {all} class and region pairs are excluded; see the reasons below"));
    }
    let is_relevant = |subject: Subject| match subject {
        Subject::Endpoint(e) if fleet.probing.is_swept(e) => fleet.endpoints[e.at()].service.at() == at,
        Subject::Endpoint(_) | Subject::Region(_) | Subject::Provider(_) => true,
    };
    Ok(Json(explanation(&model, format!("service {name}"), messages, locations, is_relevant)))
}

#[cfg_attr(feature = "openapi", utoipa::path(get, path = "/v1/explain/provider/{name}", params(("name" = String, Path)), responses((status = 200, body = api::Explanation))))]
pub(super) async fn explain_provider(_: Caller, app: Shared, name: PathParams<String>) -> JsonResult<api::Explanation> {
    explain_subject(&app, "provider", &name.0).await
}

#[cfg_attr(feature = "openapi", utoipa::path(get, path = "/v1/explain/region/{provider}/{region}", params(("provider" = String, Path), ("region" = String, Path)), responses((status = 200, body = api::Explanation))))]
pub(super) async fn explain_region(
    _: Caller,
    app: Shared,
    PathParams((provider, region)): PathParams<(String, String)>,
) -> JsonResult<api::Explanation> {
    explain_subject(&app, "region", &format!("{provider}/{region}")).await
}

#[cfg_attr(feature = "openapi", utoipa::path(get, path = "/v1/explain/endpoint/{name}", params(("name" = String, Path)), responses((status = 200, body = api::Explanation))))]
pub(super) async fn explain_endpoint(_: Caller, app: Shared, name: PathParams<String>) -> JsonResult<api::Explanation> {
    explain_subject(&app, "endpoint", &name.0).await
}

/// Explains a provider, region or endpoint: the evidence for its verdict, what would change it, and recent events.
async fn explain_subject(app: &Arc<App>, kind: &str, name: &str) -> JsonResult<api::Explanation> {
    let model = app.model()?;
    let fleet = &model.fleet;
    let now = clock::mono();
    let about = api_render::find_subject(fleet, kind, name).map_err(|known| not_found(kind, name, &known))?;
    let mut locations = api_render::locations(fleet, &model.report, |_, _| true, tidegate_planner::why::reason_message);
    let service = |e: &Endpoint| format!("{}/", fleet.services[e.service.at()].name);
    locations.retain(|p| match about {
        Subject::Provider(_) => p.region.strip_prefix(name).is_some_and(|rest| rest.starts_with('/')),
        Subject::Region(_) => p.region == name,
        Subject::Endpoint(e) => {
            let endpoint = &fleet.endpoints[e.at()];
            p.region == fleet.regions[endpoint.region.at()].name.to_string() && p.class.starts_with(&service(endpoint))
        }
    });
    // A location without endpoints has no verdict.
    let verdict = model.verdicts.iter().find(|v| v.subject == about);
    let note = tidegate_conditions::diagnosis::note(&model, about, now);
    let describe = |v: &Verdict| format!("it is {}: {}{note}", v.health.as_str(), v.evidence(fleet, &model.findings()));
    let mut messages = vec![verdict.map_or_else(|| "it has no endpoints, so there is no verdict".to_owned(), describe)];
    let waits = match about {
        Subject::Endpoint(e) => model.waits_of(fleet.endpoints[e.at()].service),
        Subject::Provider(_) | Subject::Region(_) => model.waits(),
    };
    messages.extend(fleet_messages(&model, waits));
    let is_relevant = |subject: Subject| api_render::concerns(fleet, about, subject);
    let drains = model.intents.drains.iter().filter(|d| d.scope.subject().is_some_and(is_relevant));
    messages.extend(drains.map(|d| format!("drain #{} of {} by {}: {}", d.id, d.scope.name(fleet), d.by.0, d.reason)));
    let changes = |v| tidegate_planner::why::would_change(v, &model.state, fleet, now);
    let would_change = verdict.map(changes).unwrap_or_default();
    let recent_events = api_render::recent_events(fleet, about, &super::history::newest(app).await);
    let explanation = explanation(&model, format!("{kind} {name}"), messages, locations, is_relevant);
    Ok(Json(api::Explanation { would_change, recent_events, ..explanation }))
}

/// The alarms, the findings and the last decision, followed by `waits`.
fn fleet_messages(model: &Model, waits: Vec<String>) -> Vec<String> {
    let fleet = &model.fleet;
    let mut messages = abridge::messages(fleet, model.alarms.iter().map(|a| format!("alarm: {}", a.text)).collect());
    if fleet.is_observing() {
        messages.insert(0, format!("mode {}", api::FleetMode::Observe.describe()));
    }
    messages.extend(api_render::finding_messages(&abridge::findings(model)));
    if let Some(last) = &model.decision {
        messages.push(format!("last decision #{}: {}", last.id, api_render::short_summary(last.id, &last.summary)));
    }
    messages.extend(abridge::messages(fleet, waits).into_iter().map(|w| format!("waiting: {w}")));
    messages
}

fn explanation(
    model: &Model,
    about: String,
    mut messages: Vec<String>,
    locations: Vec<api::LocationLine>,
    concerns: impl Fn(Subject) -> bool,
) -> api::Explanation {
    let now = clock::mono();
    let selection = abridge::verdicts(model, concerns);
    for (health, count) in &selection.omitted {
        messages.push(format!("not listed: {}, {health}", api_render::counted(*count, "swept endpoint")));
    }
    let verdicts = selection.listed.into_iter().map(|v| api_render::verdict(&model.fleet, v, &model.reports, now));
    api::Explanation {
        api_version: api::VERSION.to_owned(),
        about,
        messages,
        locations,
        verdicts: verdicts.collect(),
        would_change: Vec::new(),
        recent_events: Vec::new(),
    }
}
