//! Success rate, requests and latency as clients saw them.

use super::auth::Caller;
use super::extract::QueryParams;
use super::{HttpError, JsonResult, Shared};
use crate::app::App;
use crate::impact::{Period, Selection};
use crate::runtime::clock;
use axum::Json;
use serde::Deserialize;
use std::collections::BTreeSet;
use tidegate_api as api;
use tidegate_api::render::readiness::abridged;
use tidegate_api::render::requests as thresholds;
use tidegate_controller::Model;
use tidegate_domain::{Mono, Serving};

const PAGE_DEFAULT: usize = 100;
const PAGE_MAX: usize = 1_000;
/// Lines of each kind in `status`.
const SUMMARY_LINES: usize = 5;

#[derive(Debug, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(super) struct ImpactQuery {
    /// Select only this service.
    service: Option<String>,
    /// Select only services whose name contains this text, in any case.
    search: Option<String>,
    /// Cover the last 10 to 15 seconds instead of the last minute.
    #[serde(default)]
    recent: bool,
    /// Skip this many services.
    offset: Option<usize>,
    /// Maximum number of services, up to 1,000. The default is 100.
    limit: Option<usize>,
}

#[cfg_attr(feature = "openapi", utoipa::path(get, path = "/v1/impact", params(ImpactQuery), responses((status = 200, body = api::Impact))))]
pub(super) async fn impact(_: Caller, app: Shared, query: QueryParams<ImpactQuery>) -> JsonResult<api::Impact> {
    let model = app.model()?;
    let ImpactQuery { service, search, recent, offset, limit } = query.0;
    require_service(&model, service.as_deref())?;
    let search = search.unwrap_or_default().to_lowercase();
    let selection = Selection {
        service: service.as_deref(),
        search: &search,
        is_busy_only: false,
        offset: offset.unwrap_or(0),
        limit: limit.unwrap_or(PAGE_DEFAULT).min(PAGE_MAX),
    };
    let period = if recent { Period::Recent } else { Period::Minute };
    let mut report = app.impact.report(period, selection, clock::mono());
    report.notes = notes(&app, &model, &report.fleet);
    Ok(Json(report))
}

#[derive(Debug, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(super) struct ImpactHistoryQuery {
    /// The default is the whole fleet.
    service: Option<String>,
}

#[cfg_attr(feature = "openapi", utoipa::path(get, path = "/v1/impact/history", params(ImpactHistoryQuery), responses((status = 200, body = api::ImpactHistory))))]
pub(super) async fn impact_history(
    _: Caller,
    app: Shared,
    query: QueryParams<ImpactHistoryQuery>,
) -> JsonResult<api::ImpactHistory> {
    let model = app.model()?;
    let service = query.0.service.as_deref();
    require_service(&model, service)?;
    let points = app.impact.history(service);
    Ok(Json(api::ImpactHistory { api_version: api::VERSION.to_owned(), now_ms: clock::wall().0, points }))
}

fn require_service(model: &Model, name: Option<&str>) -> Result<(), HttpError> {
    match name {
        Some(name) if model.fleet.service_named(name).is_none() => Err(HttpError::unknown_service(name)),
        Some(_) | None => Ok(()),
    }
}

/// The last minute, for `status`.
pub(super) fn summary(app: &App, model: &Model, now: Mono) -> api::ImpactSummary {
    let report = app.impact.report(Period::Minute, Selection::BUSY, now);
    let failing_total = report.services.iter().filter(|line| line.is_failing()).count();
    // With one class to each service, the classes would only repeat the services.
    let has_classes = report.classes.len() > report.services.len();
    api::ImpactSummary {
        window_ms: report.window_ms,
        fleet: report.fleet,
        failing_total: u32::try_from(failing_total).unwrap_or(u32::MAX),
        services: worst(report.services),
        classes: if has_classes { worst(report.classes) } else { Vec::new() },
        regions: worst(report.regions),
        notes: notes(app, model, &report.fleet),
    }
}

fn worst(lines: Vec<api::ImpactLine>) -> Vec<api::ImpactLine> {
    lines.into_iter().filter(|line| line.figures.requests > 0).take(SUMMARY_LINES).collect()
}

/// The reasons why the figures are inexact or incomplete.
fn notes(app: &App, model: &Model, fleet: &api::RequestFigures) -> Vec<String> {
    let mut notes = Vec::new();
    let progress = app.peers.progress(model.generation);
    let has_proxy = progress.acked > 0 || progress.proxies_behind() > 0;
    notes.extend(stale_figures_note(has_proxy, fleet).map(str::to_owned));
    if fleet.tries > 0 {
        notes.push(format!(
            "{} of the {} requests are tries, so each retry counts: gRPC clients and an Envoy without the \
             current bootstrap report nothing else, and Envoy reports gRPC errors only that way",
            fleet.tries, fleet.requests
        ));
    }
    let tries = model.loads.by_service(clock::mono());
    let tries = tries.iter().map(|(service, sum)| thresholds::service(service, sum.issued, sum.errors));
    notes.extend(hidden_failures_note(tries.collect(), fleet));
    let splits = model.plan.iter().flat_map(|plan| &plan.splits);
    let refused = splits.filter(|split| split.serving == Serving::NoRegion);
    let refused: BTreeSet<String> = refused.map(|split| model.fleet.class_name(split.class)).collect();
    if !refused.is_empty() {
        let names = Vec::from_iter(refused);
        notes.push(format!(
            "requests to {} get 503 where no region is permitted, and only this release's edge-proxy counts them",
            abridged(&names, ", ")
        ));
    }
    let unreachable = app.peers.unreachable_servers();
    if !unreachable.is_empty() {
        notes.push(format!("requests that proxies report to {} are missing: no answer", unreachable.join(", ")));
    }
    if let Some(cell) = &app.flags.cell {
        notes.push(format!("only the proxies of cell {cell} are counted"));
    }
    notes
}

/// Warns that the figures of the last minute have outlasted the proxies that reported them.
fn stale_figures_note(has_proxy: bool, fleet: &api::RequestFigures) -> Option<&'static str> {
    let note = "no proxy is connected now: these figures are from before that, and clients may be failing unseen";
    (!has_proxy && fleet.requests > 0).then_some(note)
}

/// Warns that retries can make a failing region look healthy. `tries` has the tries of each service.
fn hidden_failures_note(tries: Vec<api::FailingRequests>, fleet: &api::RequestFigures) -> Option<String> {
    let names: Vec<String> = thresholds::failing(tries).into_iter().map(|failing| failing.service).collect();
    // If all figures are tries, each failure counts in its own region.
    if names.is_empty() || fleet.tries >= fleet.requests {
        return None;
    }
    Some(format!(
        "tries to {} are failing; a retried request counts only in its last region, so a failing region can look \
         healthy here: see `tidegate problems`",
        abridged(&names, ", ")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_that_outlast_every_proxy_get_a_note() {
        let busy = api::RequestFigures { requests: 500, ..Default::default() };
        assert!(stale_figures_note(false, &busy).is_some());
        assert_eq!(stale_figures_note(true, &busy), None);
        assert_eq!(stale_figures_note(false, &api::RequestFigures::default()), None);
    }

    #[test]
    fn failing_tries_get_a_note_if_retries_can_hide_them() {
        let note = |failed_tries: u64, counted_as_tries: u64| {
            let fleet = api::RequestFigures { requests: 500, tries: counted_as_tries, ..Default::default() };
            hidden_failures_note(vec![thresholds::service("shop", 1_000, failed_tries)], &fleet)
        };
        assert!(note(500, 0).is_some_and(|text| text.starts_with("tries to shop are failing")));
        assert_eq!(note(0, 0), None);
        assert_eq!(note(500, 500), None);
    }
}
