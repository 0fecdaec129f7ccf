//! Operator commands: resolved against the fleet, validated by the planner, recorded, then answered.

use crate::protocol::effect::{CommandReply, Denial, DenialKind};
use crate::protocol::input::{DrainCommand, Now};
use crate::reconcile::transaction::describe_move;
use crate::state::change::{CommandAction, Requester};
use crate::state::context::Context;
use crate::state::current::ActiveConfig;
use crate::state::intents::{self, REASON_MAX, SUBJECT_MAX};
use crate::storage::journal::clip;
use crate::storage::outbox::Outbox;
use std::sync::Arc;
use tidegate_domain::{Drain, Fleet, Principal, Wall};
use tidegate_planner::{DrainError, DrainPreview, DrainStep};
use tidegate_store::record::{EventKind, Location};

pub(crate) fn request_drain(
    cx: Context,
    live: &ActiveConfig,
    requester: &Requester,
    command: &DrainCommand,
    now: Now,
) -> Result<CommandAction, Denial> {
    let DrainCommand { ref location, ref service, duration, grace, dry_run } = *command;
    let scope = intents::scope(&live.fleet, location)?;
    let service = intents::service(&live.fleet, service.as_deref())?;
    let existing = cx.current.intents.drains.iter().find(|d| d.scope == scope && d.service == service);
    if let Some(existing) = existing.filter(|d| d.until.is_none() && duration.is_none()) {
        let (id, by, why) = (existing.id, &existing.by.0, &existing.reason);
        let message = format!("drain #{id} of {location} is already active (by {by}: {why})");
        return Ok(CommandAction::Reply(CommandReply { id, ..CommandReply::unchanged(vec![message]) }));
    }
    if existing.is_none() && cx.current.intents.drains.len() >= intents::DRAINS_MAX {
        let why = format!("{} drains are already active", intents::DRAINS_MAX);
        return Err(Denial::new(DenialKind::TooMany, why, "restore a location, or drain a provider as a whole"));
    }
    let until = duration.map(|duration| now.wall + duration);
    let drain = Drain {
        // The journal sequence grows with every persisted drain, so ids are unique.
        id: existing.map_or(cx.journal.end.sequence + 1, |d| d.id),
        scope,
        service,
        until,
        grace,
        reason: clip(&requester.reason, REASON_MAX),
        by: Principal(clip(&requester.by, SUBJECT_MAX)),
        at: existing.map_or(now.wall, |d| d.at),
    };
    let view = cx.view(&cx.current.intents, now);
    let preview = tidegate_planner::drain_check(&live.fleet, &live.mask, &cx.current.state, &view, &drain, now.mono)
        .map_err(|refusal| unsafe_drain(&refusal))?;
    let mut messages = steps(&preview, &live.fleet, location);
    if existing.is_some() {
        messages.insert(0, extension_message(&drain, location, now.wall));
    }
    let plans = cx.decisions.published.clone().map(|current| (current, Arc::new(preview.plan)));
    if dry_run {
        return Ok(CommandAction::Reply(CommandReply { plans, ..CommandReply::unchanged(messages) }));
    }
    let location = parse_location(location)?;
    let service_name = service.map(|s| live.fleet.services[s.at()].name.clone());
    let kind = EventKind::DrainRequested { id: drain.id, location, service: service_name, until };
    let mut intents = cx.current.intents.clone();
    intents.restores.retain(|r| r.scope != scope || r.service != service);
    intents.drains.retain(|d| d.id != drain.id);
    let answer = CommandReply { id: drain.id, messages, plans, changed: true };
    intents.drains.push(drain);
    intents.drains.sort_by_key(|d| d.id);
    Ok(CommandAction::set_intents(intents, vec![requester.event(kind)], answer))
}

/// Records the invitation without changing the plan. The I/O task creates the token.
pub(crate) fn request_invite(
    fleet: &Fleet,
    requester: &Requester,
    vantage: &str,
    until: Wall,
    out: &mut Outbox,
    now: Now,
) -> Result<CommandAction, Denial> {
    let found = fleet.vantages.iter().find(|v| v.name.as_str() == vantage).map(|v| v.name.clone());
    let Some(vantage) = found else {
        let known: Vec<&str> = fleet.vantages.iter().map(|v| v.name.as_str()).collect();
        let remedy = format!("name one of: {}; add a new vantage to the configuration first", known.join(", "));
        return Err(Denial::new(DenialKind::NotFound, format!("the fleet has no vantage `{vantage}`"), remedy));
    };
    let message = format!("the token lets one prober join as {vantage}, once");
    out.note(now, &requester.by, &requester.reason, EventKind::ProberInvited { vantage, until });
    Ok(CommandAction::Reply(CommandReply::applied(0, vec![message])))
}

pub(crate) fn request_restore(
    cx: Context,
    live: &ActiveConfig,
    requester: &Requester,
    (location, service): (&str, Option<&str>),
    dry_run: bool,
    now: Now,
) -> Result<CommandAction, Denial> {
    let scope = intents::scope(&live.fleet, location)?;
    let service = intents::service(&live.fleet, service)?;
    if let Some(wider) = intents::broader_drain(&live.fleet, &cx.current.intents.drains, scope, service) {
        let whole = live.fleet.subject_name(wider.scope.into());
        let why = format!("{location} stays drained by drain #{} of {whole}, which covers more", wider.id);
        let services = if wider.service.is_none() { "all its services" } else { "that service" };
        let remedy = format!("restore {whole} for {services}, then drain the rest again");
        return Err(Denial::new(DenialKind::Covered, why, remedy));
    }
    let mut intents = cx.current.intents.clone();
    let ended = intents::restore(&live.fleet, &mut intents, scope, service, now.wall);
    let describe = |drain: &Drain| {
        let Drain { id, scope, by, reason, .. } = drain;
        format!("drain #{id} of {} ends ({}: {reason})", live.fleet.subject_name((*scope).into()), by.0)
    };
    let mut messages: Vec<String> = ended.iter().map(describe).collect();
    if ended.is_empty() {
        messages.push(format!("no drain of {location} is active"));
    }
    let outcome = "may receive traffic again once it is healthy; it refills in steps and skips the dwell time";
    messages.push(format!("{location} {outcome}"));
    if dry_run {
        return Ok(CommandAction::Reply(CommandReply::unchanged(messages)));
    }
    let service_name = service.map(|s| live.fleet.services[s.at()].name.clone());
    let event = requester.event(EventKind::Restored { location: parse_location(location)?, service: service_name });
    Ok(CommandAction::set_intents(intents, vec![event], CommandReply::applied(0, messages)))
}

/// Journals a database command; the caller forwards it once it is stored.
pub(crate) fn request_database(cx: Context, requester: &Requester, database: String, command: String) -> CommandAction {
    let events = vec![requester.event(EventKind::DatabaseCommand { database, command })];
    // Include the unchanged intents, because only a change with intents is answered after its write.
    CommandAction::set_intents(cx.current.intents.clone(), events, CommandReply::unchanged(Vec::new()))
}

fn parse_location(location: &str) -> Result<Location, Denial> {
    Location::new(location)
        .map_err(|e| Denial::new(DenialKind::BadRequest, e.to_string(), "name a provider or a region"))
}

fn extension_message(drain: &Drain, location: &str, now: Wall) -> String {
    match drain.until {
        Some(until) => format!("drain #{} of {location} is already active; it now ends in {}", drain.id, until - now),
        None => format!("drain #{} of {location} is already active; it now lasts until restored", drain.id),
    }
}

/// Splits the refusal at its last semicolon into the reason and the remedy.
fn unsafe_drain(refusal: &DrainError) -> Denial {
    let text = refusal.to_string();
    let (why, remedy) = text.rsplit_once("; ").unwrap_or((&text, ""));
    Denial::new(DenialKind::Unsafe, why, remedy)
}

/// Describes the steps of a drain.
fn steps(preview: &DrainPreview, fleet: &Fleet, location: &str) -> Vec<String> {
    if preview.steps.is_empty() {
        return vec![format!("{location} carries no traffic now; the drain keeps it empty")];
    }
    let describe = |(number, step): (usize, &DrainStep)| {
        let moves: Vec<String> = step.moves.iter().map(|made| describe_move(fleet, made)).collect();
        format!("step {number} after {}: {}", step.after, moves.join(", "))
    };
    (1..).zip(&preview.steps).map(describe).collect()
}
