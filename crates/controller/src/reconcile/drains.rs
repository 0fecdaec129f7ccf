//! The `drain` and `restore` commands. Each operator's drain is separate, and holds until it ends.
//!
//! A reason has at most 1,024 bytes. A drain lowers the weights (`stepping` in JSON), waits for proxies to acknowledge
//! them (`acking`), and waits for everything else in its evacuation to leave (`emptying`). A proxy that sends no load
//! reports makes it take the whole `--grace`. `--wait` exits with 5 after `--timeout`, leaving the drain active, and with 1 if the drain is
//! restored or expires first.
//!
//! A drain of a dead location is never refused. A location is dead if none of its endpoints is known to be alive and a
//! prober sees them failing. Traffic that no other permitted region can take stays.
//!
//! `restore` ends an endpoint's drain only if it names the endpoint. Traffic returns only to a healthy region, and not
//! during a freeze.

use crate::protocol::effect::{CommandReply, Denial, DenialKind};
use crate::protocol::input::{DrainCommand, DrainOwner, Now, RestoreCommand};
use crate::reconcile::limited_drains;
use crate::reconcile::transaction::describe_move;
use crate::state::change::{CommandAction, Requester, StateChange};
use crate::state::context::Context;
use crate::state::current::ActiveConfig;
use crate::state::intents::{self, REASON_MAX};
use crate::state::subject;
use crate::storage::drill_end::{EndCause, EndedDrill};
use crate::storage::journal::clip;
use std::sync::Arc;
use tidegate_domain::{
    Bps, Drain, EndpointHealth, Fleet, Health, Intents, Name, Observations, PlannerState, Principal, RegionIx, Scope,
    ServiceIx, TargetState, Wall,
};
use tidegate_planner::{DrainError, DrainPreview};
use tidegate_store::record::{EventKind, Location};

pub(crate) fn request_drain(
    cx: Context,
    live: &ActiveConfig,
    requester: &Requester,
    command: &DrainCommand,
    now: Now,
) -> Result<CommandAction, Denial> {
    let fleet = &*live.fleet;
    let active = &cx.current.intents.drains;
    let (scope, service) = intents::target(fleet, &command.location, command.service.as_deref())?;
    let until = intents::expiry_time(command.duration, now.wall)?;
    let by = caller(requester);
    let existing = active.iter().find(|d| !d.drill && (d.scope, d.service, &d.by) == (scope, service, &by));
    let break_glass = command.break_glass || existing.is_some_and(|d| d.break_glass);
    // A drain that is repeated to change its expiry must not begin to move databases.
    let may_move_databases = existing.map_or(takes_whole_location(scope, service), |d| d.moves_databases);
    let moves_databases = may_move_databases && !command.keep_databases;
    let is_same = |d: &&Drain| {
        d.until == until
            && d.grace == command.grace
            && d.break_glass == break_glass
            && d.moves_databases == moves_databases
    };
    if let Some(same) = existing.filter(is_same) {
        let message = format!("already active: {}", describe(fleet, same, now.wall));
        return Ok(CommandAction::Reply(CommandReply { id: same.id, ..CommandReply::unchanged(vec![message]) }));
    }
    if existing.is_none() && active.len() >= intents::DRAINS_MAX {
        let why = format!("{} drains are already active", intents::DRAINS_MAX);
        return Err(Denial::new(DenialKind::TooMany, why, "restore a location, or drain a provider as a whole"));
    }
    if existing.is_none() && command.limited {
        limited_drains::check_count(active.len())?;
    }
    if command.limited {
        limited_drains::check_entries(shared_entries(cx))?;
    }
    // Repeating a drain changes the caller's existing one, which keeps its id and start.
    let id = existing.map_or(next_id(cx, fleet), |drain| drain.id);
    let at = existing.map_or(now.wall, |drain| drain.at);
    let reason = clip(&requester.reason, REASON_MAX);
    let mut drain = Drain {
        id,
        scope,
        service,
        until,
        grace: command.grace,
        break_glass,
        drill: false,
        moves_databases,
        reason,
        by,
        at,
    };
    let (mut messages, plans) = match existing {
        // A new expiry moves no traffic, so no rule may refuse it.
        Some(existing) if existing.break_glass == break_glass => (Vec::new(), None),
        Some(_) | None => {
            let (messages, preview) = admit(cx, live, &mut drain, now)?;
            if command.limited {
                limited_drains::check_moves(fleet, &drain, &preview)?;
            }
            (messages, cx.decisions.published.clone().map(|current| (current, Arc::new(preview.plan))))
        }
    };
    if existing.is_some() {
        let end = command.duration.map_or("lasts until restored".to_owned(), |left| format!("ends in {left}"));
        messages.insert(0, format!("drain #{id} of {} is already active; it now {end}", scope.name(fleet)));
    }
    let others = active.iter().filter(|d| d.id != id && overlaps(fleet, d, scope, service));
    messages.extend(others.map(|d| format!("also active: {}", describe(fleet, d, now.wall))));
    if command.dry_run {
        return Ok(CommandAction::Reply(CommandReply { plans, ..CommandReply::unchanged(messages) }));
    }
    let (location, service_name) = names(fleet, scope, service)?;
    let kind = EventKind::DrainRequested { id, location, service: service_name, until, break_glass: drain.break_glass };
    let mut intents = cx.current.intents.clone();
    intents.restores.retain(|r| r.scope != scope || r.service != service);
    intents.drains.retain(|d| d.id != id);
    intents.drains.push(drain);
    intents.drains.sort_by_key(|d| d.id);
    let answer = CommandReply { id, messages, plans, changed: true };
    Ok(CommandAction::set_intents(intents, vec![requester.event(kind)], answer))
}

/// Whether a drain takes a provider or region away from all services. Only then can it move a database, which any
/// service may use.
#[must_use]
pub fn takes_whole_location(scope: Scope, service: Option<ServiceIx>) -> bool {
    service.is_none() && matches!(scope, Scope::Provider(_) | Scope::Region(_))
}

/// The entries that the cells share, ended ones included. A fleet without cells has none.
fn shared_entries(cx: Context) -> usize {
    cx.current.own_cell().map_or(0, |cell| cell.shared.entries())
}

/// The journal sequence grows with every persisted drain, so ids are unique. With cells, the last two digits name the cell.
pub(crate) fn next_id(cx: Context, fleet: &Fleet) -> u64 {
    let next = cx.journal.end.sequence + 1;
    // A silent cell's last report may still confirm a drain that has ended. A new drain with the same id would look
    // confirmed by that cell, so those ids are skipped too.
    let reports = cx.current.cell.iter().flat_map(|cell| cell.peers.values().chain([&cell.own]));
    let confirmed = reports.flat_map(|report| report.confirmed.drains.iter().copied());
    let newest = cx.current.intents.drains.iter().map(|drain| drain.id).chain(confirmed).max().unwrap_or(0);
    match fleet.cells.iter().position(|cell| Some(&cell.name) == fleet.local_cell.as_ref()) {
        Some(cell) => next.max(newest / 100 + 1) * 100 + cell as u64,
        None => next.max(newest + 1),
    }
}

/// Checks a drain against the safety rules, and returns a description of its steps and its preview. A drain of a
/// dead location becomes a break-glass drain if it has traffic to move or would be refused.
fn admit(cx: Context, live: &ActiveConfig, drain: &mut Drain, now: Now) -> Result<(Vec<String>, DrainPreview), Denial> {
    let fleet = &*live.fleet;
    let state = &*cx.current.state;
    let view = cx.view(&cx.current.intents, now);
    let check = |drain: &Drain| tidegate_planner::drain_check(fleet, &live.mask, state, &view, drain, now.mono);
    let is_dead = appears_dead(fleet, state, &view, drain, now);
    let moves_nothing = |preview: &DrainPreview| preview.steps.is_empty() && preview.dns_steps.is_empty();
    let mut messages = Vec::new();
    let preview = match check(drain) {
        Ok(preview) if drain.break_glass || !is_dead || moves_nothing(&preview) => preview,
        Err(refusal) if drain.break_glass => return Err(unsafe_drain(&refusal, "")),
        // Break-glass would only send the traffic to regions that fail.
        Err(refusal @ DrainError::OthersFailing { .. }) if !is_dead => return Err(unsafe_drain(&refusal, "")),
        // Try it as a break-glass drain. For a dead location that is what happens. For a live one, it only shows
        // whether the refusal should suggest --break-glass.
        ordinary_result => {
            drain.break_glass = true;
            let forced = check(drain).map_err(|refusal| unsafe_drain(&refusal, ""))?;
            if !is_dead && let Err(refusal) = ordinary_result {
                return Err(unsafe_drain(&refusal, ", or add --break-glass (role admin) to move the traffic at once"));
            }
            messages.push(format!("probers see {} failing, so the drain uses break-glass", drain.scope.name(fleet)));
            forced
        }
    };
    messages.extend(steps(&preview, fleet, drain));
    Ok((messages, preview))
}

/// A probed address that a drain covers.
struct DrainedTarget {
    /// Its position in a vantage report.
    index: usize,
    region: Option<RegionIx>,
    health: Health,
}

/// The addresses of the client group that the drain names, or else the endpoints that it covers.
fn drained_targets(fleet: &Fleet, state: &PlannerState, drain: &Drain) -> Vec<DrainedTarget> {
    let health = |verdict: Option<&EndpointHealth>| verdict.map_or(Health::Unknown, |verdict| verdict.health);
    if let Scope::Edge(edge) = drain.scope {
        let address = |at: usize| DrainedTarget {
            index: fleet.first_edge_target() + at,
            region: fleet.ingress.edges[edge.at()].region,
            health: health(state.edges.targets.get(at)),
        };
        return fleet.ingress.target_range(edge).map(address).collect();
    }
    let mut targets = Vec::new();
    for (index, endpoint) in fleet.endpoints.iter().enumerate() {
        if drain.scope == Scope::Endpoint(index.into()) || drain.covers(fleet, endpoint.service, endpoint.region) {
            let region = Some(endpoint.region);
            targets.push(DrainedTarget { index, region, health: health(state.endpoints.get(index)) });
        }
    }
    targets
}

/// Whether the drain's targets have failed: none is known to be alive, and those that a prober sees are down or
/// failing. One prober suffices, because an operator has asked for the move. Silence alone does not.
///
/// This asks less than the health crate's `Failures`. It covers edges, and counts probers that may not vote. It also
/// accepts a target that only its own region still reaches, since a cut at the region's border is a reason to drain.
fn appears_dead(fleet: &Fleet, state: &PlannerState, view: &Observations, drain: &Drain, now: Now) -> bool {
    let recent_reports =
        || view.reports.iter().flatten().filter(|report| now.mono.since(report.arrived) <= fleet.rules.report_max_age);
    let is_seen_as =
        |index: usize, target: TargetState| recent_reports().any(|report| report.targets.get(index) == Some(&target));
    let mut any_failed = false;
    for DrainedTarget { index, region, health } in drained_targets(fleet, state, drain) {
        let is_reached_from_outside = recent_reports()
            .filter(|report| Some(fleet.vantages[report.vantage.at()].region) != region)
            .any(|report| report.targets.get(index) == Some(&TargetState::Ok));
        match health {
            Health::Down => any_failed = true,
            Health::Unknown if is_reached_from_outside => return false,
            Health::Unknown if is_seen_as(index, TargetState::Failing) => any_failed = true,
            Health::Unknown if !is_seen_as(index, TargetState::Ok) => {}
            Health::Unknown | Health::Healthy | Health::Degraded => return false,
        }
    }
    any_failed
}

pub(crate) fn request_restore(
    cx: Context,
    live: &ActiveConfig,
    requester: &Requester,
    command: &RestoreCommand,
    now: Now,
) -> Result<CommandAction, Denial> {
    let fleet = &*live.fleet;
    let me = caller(requester);
    let (scope, service) = intents::target(fleet, &command.location, command.service.as_deref())?;
    let is_selected = |d: &Drain| match &command.owner {
        DrainOwner::Caller => d.by == me,
        DrainOwner::Named(owner) => d.by.0 == subject::short(owner),
        DrainOwner::Anyone => true,
    };
    let mut intents = cx.current.intents.clone();
    let ends = |d: &mut Drain| is_selected(d) && intents::ended_by(fleet, d, scope, service);
    let ended: Vec<Drain> = intents.drains.extract_if(.., ends).collect();
    let remaining: Vec<Drain> = intents.drains.iter().filter(|d| overlaps(fleet, d, scope, service)).cloned().collect();
    let covering =
        remaining.iter().find(|d| d.scope.contains(fleet, scope) && (d.service.is_none() || d.service == service));
    let location = scope.name(fleet);
    // If the caller ends nothing, a drain that the command seems to name must not be passed over silently.
    let passed_over = remaining.iter().find(|d| intents::ended_by(fleet, d, scope, service));
    if ended.is_empty()
        && let Some(drain) = covering.or(passed_over)
    {
        let why = format!("{location} is still drained: {}", describe(fleet, drain, now.wall));
        let remedy = format!("to end that drain, run {}", intents::restore_command(fleet, drain));
        return Err(Denial::new(DenialKind::Covered, why, remedy));
    }
    let mut messages: Vec<String> = ended.iter().map(|d| format!("ends: {}", describe(fleet, d, now.wall))).collect();
    if ended.is_empty() {
        messages.push(format!("no drain of {location} is active"));
    }
    let remains = |d: &Drain| {
        format!("remains: {}; to end it, run {}", describe(fleet, d, now.wall), intents::restore_command(fleet, d))
    };
    messages.extend(remaining.iter().map(remains));
    // Ending a drain adds no shared entry, but waiving the dwell time does. A limited operator can repeat the restore of
    // a service at will, so it must leave the reserved entries alone.
    let waives_dwell = service.is_none() || limited_drains::may_add_entry(shared_entries(cx));
    messages.push(match covering {
        Some(_) => format!("{location} stays drained"),
        None if !waives_dwell => {
            format!("the dwell time still applies to {location}, because too many changes wait for a silent cell")
        }
        None => outlook(fleet, &intents, scope, !remaining.is_empty(), now.wall),
    });
    if command.dry_run {
        return Ok(CommandAction::Reply(CommandReply::unchanged(messages)));
    }
    if waives_dwell {
        intents::waive_dwell(fleet, &mut intents, scope, service, now.wall);
    }
    let lifted = ended.iter().filter(|d| d.by != me).map(|d| format!("drain {} by {}", d.id, d.by.0)).collect();
    let (location, service) = names(fleet, scope, service)?;
    let events = vec![requester.event(EventKind::Restored { location, service, lifted })];
    let ended_drill = ended.iter().find(|d| d.drill).map(|drill| stopped_drill(drill, requester, now));
    let change = StateChange { intents: Some(intents), ended_drill, events, ..StateChange::default() };
    Ok(CommandAction::Persist(Box::new(change), CommandReply::applied(0, messages)))
}

/// The end of a drill that an operator stops or restores.
pub(crate) fn stopped_drill(drill: &Drain, requester: &Requester, now: Now) -> EndedDrill {
    let why = format!("{} stopped it ({})", caller(requester).0, clip(&requester.reason, REASON_MAX));
    EndedDrill { id: drill.id, at: now.wall, cause: EndCause::Operator, why }
}

/// Describes when traffic returns to a restored location.
fn outlook(fleet: &Fleet, intents: &Intents, scope: Scope, partly: bool, wall: Wall) -> String {
    let location = format!("{}{}", if partly { "the rest of " } else { "" }, scope.name(fleet));
    let freeze = fleet.rules.freeze.iter().find(|window| (window.from..window.until).contains(&wall));
    let ramps_held = intents.ramps_paused || intents.ramps_aborted_until.is_some_and(|until| until > wall);
    let how = match (scope, freeze) {
        (Scope::Endpoint(_), _) => String::new(),
        (_, Some(freeze)) => format!("; it refills only after the freeze window ends, in {}", freeze.until - wall),
        (_, None) if ramps_held => "; it refills only after ramps are resumed".to_owned(),
        (Scope::Edge(_), None) => "; its DNS names then lead to it again".to_owned(),
        (_, None) => "; it refills in steps and skips the dwell time".to_owned(),
    };
    format!("{location} may receive traffic again once it is healthy{how}")
}

pub(crate) fn caller(requester: &Requester) -> Principal {
    Principal(subject::short(&requester.by))
}

/// Whether the drain affects any part of the target.
fn overlaps(fleet: &Fleet, drain: &Drain, scope: Scope, service: Option<ServiceIx>) -> bool {
    (drain.scope.contains(fleet, scope) || scope.contains(fleet, drain.scope))
        && (drain.service.is_none() || service.is_none() || drain.service == service)
}

/// For example `drain #7 of aws for payroll by bob, with no end (kernel upgrade)`.
fn describe(fleet: &Fleet, drain: &Drain, wall: Wall) -> String {
    let Drain { id, scope, service, until, by, reason, .. } = drain;
    let service = service.map_or(String::new(), |s| format!(" for {}", fleet.services[s.at()].name));
    let end = until.map_or("with no end".to_owned(), |until| format!("with {} left", until - wall));
    let kind = if drain.drill { "drill" } else { "drain" };
    format!("{kind} #{id} of {}{service} by {}, {end} ({reason})", scope.name(fleet), by.0)
}

/// The target by name, for the journal.
pub(crate) fn names(
    fleet: &Fleet,
    scope: Scope,
    service: Option<ServiceIx>,
) -> Result<(Location, Option<Name>), Denial> {
    let invalid =
        |error| Denial::new(DenialKind::BadRequest, format!("{error}"), "name a provider, region, endpoint or group");
    let location = Location::new(&scope.name(fleet)).map_err(invalid)?;
    Ok((location, service.map(|s| fleet.services[s.at()].name.clone())))
}

/// Converts the planner's refusal, and appends `alternative` to its remedy.
pub(crate) fn unsafe_drain(refusal: &DrainError, alternative: &str) -> Denial {
    Denial::new(DenialKind::Unsafe, refusal.reason(), refusal.remedy() + alternative)
}

/// Describes the steps of a drain, and the traffic that cannot leave.
fn steps(preview: &DrainPreview, fleet: &Fleet, drain: &Drain) -> Vec<String> {
    let location = drain.scope.name(fleet);
    let mut messages = Vec::new();
    for (index, step) in preview.steps.iter().enumerate() {
        let moves: Vec<String> = step.moves.iter().map(|made| describe_move(fleet, made)).collect();
        messages.push(format!("step {} after {}: {}", index + 1, step.after, moves.join(", ")));
    }
    for (index, step) in preview.dns_steps.iter().enumerate() {
        messages.push(format!("DNS step {} after {}: {}", index + 1, step.after, step.message));
    }
    messages.extend(preview.dns_notes.iter().cloned());
    messages.extend(preview.data_note.clone());
    for split in &preview.plan.splits {
        let service = fleet.classes[split.class.at()].service;
        let inside = split.weights.iter().filter(|w| drain.covers(fleet, service, w.region));
        let share = Bps::clamped(inside.map(|w| u64::from(w.share.get())).sum());
        if share > Bps::ZERO {
            let class = fleet.class_name(split.class);
            let group = &fleet.groups[split.group.at()].name;
            messages.push(format!(
                "{share} of {class} at {group} stays on {location} until another permitted region can take it"
            ));
        }
    }
    match drain.scope {
        Scope::Endpoint(_) => messages.insert(0, format!("{location} leaves routing at once")),
        Scope::Edge(_) if messages.is_empty() => {
            messages.push(format!("no DNS name leads to {location} now; the drain keeps it so"));
        }
        Scope::Edge(_) => messages.push(format!("{location} keeps serving the clients that still reach it")),
        Scope::Provider(_) | Scope::Region(_) if messages.is_empty() => {
            messages.push(format!("{location} carries no traffic now; the drain keeps it empty"));
        }
        Scope::Provider(_) | Scope::Region(_) => {}
    }
    messages
}
