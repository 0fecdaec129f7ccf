//! Endpoints for DNS names, edges and DNS servers.

use super::auth::Caller;
use super::extract::PathParams;
use super::{HttpError, JsonResult, Shared};
use crate::app::App;
use crate::dns::DnsConnection;
use crate::runtime::clock;
use axum::Json;
use tidegate_api as api;
use tidegate_api::render::dns::EdgeEvidence;
use tidegate_api::render::{self, counted};
use tidegate_controller::Model;
use tidegate_domain::{Alarm, DnsNameIx, SERVE_PATH, Scope};

#[cfg_attr(feature = "openapi", utoipa::path(get, path = "/v1/dns", responses((status = 200, body = api::Dns))))]
pub(super) async fn dns(_: Caller, app: Shared) -> JsonResult<api::Dns> {
    Ok(Json(snapshot(&app, &*app.model()?)))
}

pub(super) fn evidence(model: &Model) -> EdgeEvidence<'_> {
    EdgeEvidence { verdicts: &model.edge_verdicts, reports: &model.reports, now: clock::mono() }
}

pub(super) fn snapshot(app: &App, model: &Model) -> api::Dns {
    let plan = model.plan.as_ref().map(|plan| &plan.dns);
    let mut snapshot = render::dns::dns(&model.fleet, plan, Some(evidence(model)));
    snapshot.generation = model.generation;
    let connections = app.dns.connections();
    for line in &mut snapshot.servers {
        if let Some(connection) = connections.iter().find(|connection| connection.name == line.name) {
            add_connection(line, connection, model.generation);
        } else if may_follow_other_cell(model, line) {
            line.state = api::DnsServerLine::ELSEWHERE.to_owned();
        }
    }
    snapshot
}

/// A DNS server follows one cell, and the others never hear of it. This cell expects only those in its own regions.
fn may_follow_other_cell(model: &Model, server: &api::DnsServerLine) -> bool {
    let fleet = &model.whole_fleet;
    let Some(own) = fleet.cells.iter().find(|cell| Some(&cell.name) == model.fleet.local_cell.as_ref()) else {
        return false;
    };
    !own.regions.iter().any(|region| server.region == Some(fleet.regions[region.at()].name.to_string()))
}

fn add_connection(line: &mut api::DnsServerLine, connection: &DnsConnection, generation: u64) {
    let state = if connection.error.is_some() {
        "nacked"
    } else if connection.acked_generation.is_some_and(|acked| acked >= generation) {
        "synced"
    } else {
        "stale"
    };
    line.state = state.to_owned();
    line.connected_to.clone_from(&connection.servers);
    line.version = Some(connection.version.clone());
    line.acked_generation = connection.acked_generation;
    line.error.clone_from(&connection.error);
}

#[cfg_attr(feature = "openapi", utoipa::path(get, path = "/v1/explain/name/{name}", params(("name" = String, Path)), responses((status = 200, body = api::NameExplanation))))]
pub(super) async fn explain_name(_: Caller, app: Shared, name: PathParams<String>) -> JsonResult<api::NameExplanation> {
    let model = app.model()?;
    let mut all = snapshot(&app, &model);
    let line = all.name(&name.0).cloned().ok_or_else(|| unknown_name(&all, &name.0))?;
    let mut messages = vec![describe_serving(&line)];
    if let Some(index) = model.fleet.ingress.name(&line.name) {
        messages.extend(name_messages(&model, index));
    }
    all.edges.retain(|edge| line.edge(&edge.group).is_some());
    all.servers.retain(|server| line.zone.as_ref().is_some_and(|zone| server.zones.contains(zone)));
    let mut subjects = vec![format!("name {}", line.name)];
    subjects.extend(line.edges.iter().map(|edge| format!("{}{}", Scope::GROUP_PREFIX, edge.group)));
    let events = super::history::newest(&app).await;
    Ok(Json(api::NameExplanation {
        api_version: api::VERSION.to_owned(),
        name: line,
        messages,
        edges: all.edges,
        servers: all.servers,
        recent_events: render::latest_events(&events, |event| subjects.contains(&event.about)),
    }))
}

fn unknown_name(all: &api::Dns, name: &str) -> HttpError {
    let remedy = if all.names.is_empty() {
        "add a document of kind DnsName: docs/concepts/edges.md".to_owned()
    } else {
        format!("`tidegate dns` lists its {}", counted(all.names.len(), "name"))
    };
    HttpError::not_found(format!("the fleet has no DNS name or host `{name}`"), &remedy)
}

fn describe_serving(line: &api::DnsNameLine) -> String {
    let server = match &line.zone {
        Some(zone) => format!("dns-server answers for the zone {zone}"),
        None => format!("the DNS provider must poll {SERVE_PATH}/{} at each edge", line.name),
    };
    format!("Clients ask for {}, and {server}", line.host)
}

/// The planner's reasons for a name's shares, and the alarms and drains that concern the name.
fn name_messages(model: &Model, name: DnsNameIx) -> Vec<String> {
    let fleet = &model.fleet;
    let mut messages = match &model.plan {
        Some(plan) => tidegate_planner::why::name_messages(fleet, name, plan, &model.edge_verdicts, &model.report),
        None => vec!["no plan is committed yet".to_owned()],
    };
    let config = &fleet.ingress.names[name.at()];
    if let Some(entry) = model.entries.get(&config.name) {
        messages.push(format!("Probes of the host {}: {}", config.host, entry.host.description()));
        for (server, finding) in &entry.dns_servers {
            messages.push(format!("Probes of DNS server {server}: {}", finding.description()));
        }
        for (group, edge) in &entry.edges {
            let backends = if edge.serves { "it is seen to serve" } else { "it is not seen to serve" };
            let listener =
                format!("Probes of the listener of {group}: {}, and {backends}", edge.listener.description());
            messages.push(
                edge.failure_message(group, &config.name).map_or(listener, |failure| format!("alarm: {failure}")),
            );
        }
    }
    let own_alarms = [Alarm::NameFailsOpen { name }, Alarm::NameForbidden { name }];
    for active in model.alarms.iter().filter(|active| own_alarms.contains(&active.alarm)) {
        messages.push(format!("alarm: {}", active.text));
    }
    for drain in &model.intents.drains {
        if fleet.ingress.names[name.at()].edges().any(|edge| drain.covers_edge(fleet, name, edge)) {
            let target = drain.scope.name(fleet);
            messages.push(format!("drain #{} of {target} by {}: {}", drain.id, drain.by.0, drain.reason));
        }
    }
    messages
}
