//! Converts the controller's snapshot to API responses.

use super::abridge;
use crate::app::App;
use crate::runtime::clock;
use tidegate_api as api;
use tidegate_api::conditions::{Condition, Kind};
use tidegate_api::evacuations::{EvacuationItem, EvacuationResult, ItemKind, ItemState};
use tidegate_api::render;
use tidegate_api::tokens::hex;
use tidegate_conditions::{outages, status};
use tidegate_controller::{DrainPhase, DrainProgress, Model, StoreState};
use tidegate_domain::{Drain, Health, Mono, Subject};

/// The most items of its evacuation that the state of a drain names.
const DRAIN_ITEMS_MAX: usize = 10;

pub(super) fn store(state: &StoreState) -> String {
    match state {
        StoreState::Healthy => "ok".to_owned(),
        StoreState::Full { message } => format!("FULL: {message}"),
        StoreState::Unavailable { message } => format!("does not answer: {message}"),
        StoreState::RolledBack { message } => format!("OLDER than what edges know: {message}"),
    }
}

/// Everything that is down or degraded, with durations that reach back before a restart of this server.
pub(crate) fn unhealthy(app: &App, model: &Model) -> Vec<api::UnhealthySubject> {
    let fleet = &model.fleet;
    let now = clock::mono();
    let mut all = status::unhealthy(model, now);
    all.extend(render::dns::unhealthy_edges(&super::dns::snapshot(app, model)));
    if let Some(plan) = &model.plan {
        all.extend(render::dns::dead_addresses(fleet, &plan.dns, &model.state.edges, now));
    }
    for subject in &mut all {
        subject.for_ms = app.impact.outage_ms(&subject.what, &subject.health, subject.for_ms);
    }
    all
}

/// All reported conditions. Unlike the alerts' frequent poll, this also reads every proxy's stream.
pub(super) fn conditions(app: &App, model: &Model) -> Vec<Condition> {
    let mut all = app.conditions(model);
    let mut proxies = app.peers.edge_lines(model.generation);
    // A rollout reports the rejections of its canary.
    proxies.retain(|proxy| !model.is_canary(&proxy.node));
    all.extend(super::rejections::alarm(&proxies).map(|alarm| Condition::failed(Kind::ConfigurationRejected, alarm)));
    all
}

fn moves(app: &App, model: &Model) -> Vec<String> {
    // Only the leader knows the databases.
    let databases = app.databases.status(model, &[]).map(|status| status.databases).unwrap_or_default();
    status::moves(model, databases.iter(), &app.volumes.lines(model))
}

pub(super) fn status(app: &App, model: &Model, readiness: &api::Readiness) -> api::Status {
    status_with(app, model, readiness, &conditions(app, model))
}

pub(super) fn status_with(
    app: &App,
    model: &Model,
    readiness: &api::Readiness,
    conditions: &[Condition],
) -> api::Status {
    let fleet = &model.fleet;
    let now = clock::mono();
    let wall = clock::wall();
    let unhealthy = unhealthy(app, model);
    let dns = super::dns::snapshot(app, model);
    let progress = app.peers.progress(model.generation);
    // DNS servers acknowledge plans too, but `dns` counts them.
    let edges_behind = progress.proxies_behind();
    let edges = u32::try_from(progress.acked + edges_behind).unwrap_or(u32::MAX);
    let is_location_down =
        model.verdicts.iter().any(|v| !matches!(v.subject, Subject::Endpoint(_)) && v.health == Health::Down);
    let is_edge_down = model.edge_verdicts.iter().any(|verdict| verdict.health == Health::Down);
    let error_bps = render::requests::error_bps(&[requests("", app.impact.fleet_now(now))]);
    let failing = failing_requests(app, now);
    let is_service_down = failing.iter().any(render::requests::is_outage);
    let has_outage =
        is_service_down || is_location_down || is_edge_down || !outages::unreachable_regions(model).is_empty();
    let alarms = status::alarms(conditions, abridge::limit(fleet));
    let leader_status = leader(app, model);
    let is_leaderless = leader_status.as_ref().is_some_and(api::LeaderStatus::is_vacant);
    let can_decide = app.control_plane.store_state(model) == StoreState::Healthy && !is_leaderless;
    let has_lost_all_proxies = edges == 0 && model.loads.has_had_proxies() && !fleet.is_observing();
    let summary = if !alarms.is_empty() || !can_decide {
        "alarm"
    } else if has_outage {
        "outage"
    } else if unhealthy.is_empty()
        && failing.is_empty()
        && !has_lost_all_proxies
        && model.intents.automation.safety.is_on(wall)
        && !super::readiness::is_control_plane_impaired(model, readiness)
    {
        "ok"
    } else {
        "degraded"
    };
    let eligible = (0..fleet.vantages.len()).filter(|i| model.ineligible_reason(*i, now).is_none()).count();
    api::Status {
        api_version: api::VERSION.to_owned(),
        server_version: env!("CARGO_PKG_VERSION").to_owned(),
        other_versions: abridge::messages(fleet, super::versions::others(app)),
        summary: summary.to_owned(),
        mode: fleet.rules.mode.into(),
        impact: Some(super::impact::summary(app, model, now)),
        failing,
        error_bps,
        unhealthy: abridge::unhealthy(fleet, unhealthy),
        decision: decision_line(model),
        term: model.leader.as_ref().map_or(model.term, |leader| leader.term.max(model.term)),
        leader: leader_status,
        generation: model.generation,
        fleet: fleet.revision.to_string(),
        policy: hex(&model.mask.bundle[..6]),
        automation_safety: render::switch(&model.intents.automation.safety, wall),
        automation_economic: render::switch(&model.intents.automation.economic, wall),
        drains: model.intents.drains.iter().map(|d| drain(app, model, d)).collect(),
        freezes: render::freezes(fleet, wall),
        overrides: render::overrides(fleet, &model.intents, wall),
        moves: moves(app, model),
        waits: abridge::messages(fleet, model.waits()),
        alarms,
        unprotected: render::readiness::loss_lines(readiness, api::Protection::Unprotected),
        unverified: super::readiness::unverified(readiness),
        losses: render::readiness::summaries(readiness),
        vantages_eligible: u32::try_from(eligible).unwrap_or(u32::MAX),
        vantages_configured: u32::try_from(fleet.vantages.len()).unwrap_or(u32::MAX),
        edges,
        edges_acked: u32::try_from(progress.acked).unwrap_or(u32::MAX),
        shed: render::shed(fleet, model.plan.as_deref()),
        insecure_plaintext: !app.flags.exposed().is_empty(),
        store: store(&app.control_plane.store_state(model)),
        last_cycle_age_ms: now.since(model.cycled).0,
        cost: app.market.status(model),
        dns: render::dns::summary(&dns),
    }
}

fn failing_requests(app: &App, now: Mono) -> Vec<api::FailingRequests> {
    app.impact.failing_services(now).iter().map(|line| requests(&line.name, line.figures)).collect()
}

fn requests(service: &str, figures: api::RequestFigures) -> api::FailingRequests {
    render::requests::service(service, figures.requests, figures.failed)
}

/// The current leader, if the store is shared.
fn leader(app: &App, model: &Model) -> Option<api::LeaderStatus> {
    let row = model.leader.clone();
    app.store.is_shared().then(|| {
        let (name, api) = row.map_or_else(Default::default, |row| (row.name, row.api));
        api::LeaderStatus { here: model.is_leader, name, api }
    })
}

/// All servers of the store, as this one sees them.
pub(super) fn servers(app: &App, model: &Model) -> Vec<api::ServerLine> {
    app.peers.lines(model.leader.as_ref().map_or("", |leader| leader.name.as_str()))
}

pub(super) fn decision_line(model: &Model) -> Option<api::DecisionLine> {
    let last = model.decision.as_ref()?;
    let summary = last.summary.clone();
    Some(api::DecisionLine { id: last.id, at_ms: last.at.0, generation: model.generation, summary })
}

pub(super) fn drain(app: &App, model: &Model, drain: &Drain) -> api::DrainState {
    let fleet = &model.fleet;
    let DrainProgress { phase, left, names_left, milli_rps, open, waits, .. } =
        model.drain_progress(drain, &app.peers.connected(), clock::mono());
    let evacuation = app.evacuations.watch().of_drain(drain.id);
    let is_done = evacuation.as_ref().is_some_and(|evacuation| evacuation.result == EvacuationResult::Done);
    let phase = match phase {
        DrainPhase::Stepping => "stepping",
        DrainPhase::Acking => "acking",
        DrainPhase::Emptying | DrainPhase::Done if is_done => "done",
        DrainPhase::Emptying | DrainPhase::Done => "emptying",
    };
    let items = evacuation.as_ref().map_or(&[][..], |evacuation| evacuation.items.as_slice());
    let waits = drain_waits(waits, items, phase);
    let left = left.into_iter().map(|(class, group, share)| api::ClassShare {
        class: fleet.class_name(class),
        group: fleet.groups[group.at()].name.to_string(),
        share_bps: share.get(),
    });
    let names_left = names_left.iter().map(|remaining| api::NameShare {
        name: fleet.ingress.names[remaining.name.at()].name.clone(),
        group: fleet.ingress.edges[remaining.edge.at()].group.to_string(),
        share_bps: remaining.share.get(),
    });
    api::DrainState {
        id: drain.id,
        location: drain.scope.name(fleet),
        service: drain.service.map(|s| fleet.services[s.at()].name.to_string()),
        by: drain.by.0.clone(),
        reason: drain.reason.clone(),
        until_ms: drain.until.map(|u| u.0),
        grace_ms: drain.grace.0,
        break_glass: drain.break_glass,
        drill: drain.drill,
        left: left.collect(),
        names_left: names_left.collect(),
        edges_behind: app.peers.progress(model.generation).outstanding,
        new_requests_milli_rps: milli_rps,
        in_progress: open,
        waits,
        phase: phase.to_owned(),
    }
}

/// Adds to the `traffic`'s waits the other items that keep a drain from being done or, once it is, those that stay.
fn drain_waits(traffic: Vec<String>, items: &[EvacuationItem], phase: &str) -> Vec<String> {
    let is_shown = |item: &&EvacuationItem| {
        let is_traffic = matches!(item.kind, ItemKind::Requests | ItemKind::DnsAnswers);
        !is_traffic && if phase == "done" { item.state == ItemState::Staying } else { item.is_unfinished() }
    };
    let mut shown = Vec::from_iter(items.iter().filter(is_shown));
    shown.sort_by_key(|item| (item.state, item.kind != ItemKind::DatabaseMember));
    let mut others = Vec::from_iter(shown.iter().take(DRAIN_ITEMS_MAX).map(|item| item.message()));
    if shown.len() > DRAIN_ITEMS_MAX {
        others.push(format!("`tidegate evacuation show` lists {} more", shown.len() - DRAIN_ITEMS_MAX));
    }
    if phase == "emptying" { [others, traffic].concat() } else { [traffic, others].concat() }
}
