//! Starts and ends drills. A drill is a drain with a mark and an end time, so any leader can end it.
//!
//! One drill runs at a time, for at most 24 hours. It ends with `errors` in these cases:
//!
//! - Over 5 s, a class's error rate was one percentage point above its rate before the drill, and more than chance
//!   explains.
//! - A region failed five requests of a class without serving most of them in between, even if proxies then avoided it,
//!   or a proxy has a verdict on it.
//! - A class's share of redirects or of client errors is clearly above its share before the drill.
//! - An edge could not serve, or the users that left one edge did not arrive at another.
//!
//! Failed requests in the 10 s after a switchover is requested do not count. After `errors`, traffic returns in one
//! step, provided that the location is healthy, permitted and not drained. Otherwise only load that would be shed
//! returns at once. The rest returns in steps, which a pause or a freeze window holds. No return waits for `minDwell`.
//!
//! With `dns-server`, a name's first step is at most 10 %. Workers with `safeToRunTwice` start elsewhere too, and
//! afterwards the most expensive replicas stop. Workers that Tidegate does not scale, and services with an accepted
//! gap, stay and are listed as not drilled.
//!
//! With cells, every cell evacuates, can end the drill, and keeps a report on its own client groups. Only the databases
//! of the cell that starts the drill are switched over.

use crate::protocol::effect::{CommandReply, Denial, DenialKind};
use crate::protocol::input::{DrillCommand, Now};
use crate::reconcile::drains;
use crate::reconcile::findings::Findings;
use crate::state::change::{CommandAction, Requester, StateChange};
use crate::state::context::Context;
use crate::state::current::ActiveConfig;
use crate::state::drills::{last_step, new_drill};
use crate::state::intents::{self, REASON_MAX};
use crate::storage::drill_end::{EndCause, EndedDrill};
use crate::storage::journal::{clip, event};
use std::collections::BTreeMap;
use std::sync::Arc;
use tidegate_domain::{Alarm, Bps, Drain, EndpointIx, Fleet, Health, Millis, PathFrom, PlannerState, Serving, Wall};
use tidegate_planner::DrainPreview;
use tidegate_store::record::{Event, EventKind};

const DURATION_MAX: Millis = Millis(24 * Millis::HOUR.0);
/// Maximum bytes of the stored cause of an end.
const WHY_MAX: usize = 1_024;

pub(crate) fn request_drill(
    cx: Context,
    findings: &Findings,
    live: &ActiveConfig,
    requester: &Requester,
    command: &DrillCommand,
    now: Now,
) -> Result<CommandAction, Denial> {
    let fleet = &*live.fleet;
    if command.duration == Millis(0) || command.duration > DURATION_MAX {
        let why = "a drill must last more than 0 and at most 24 hours";
        return Err(Denial::new(DenialKind::BadRequest, why, "change --for"));
    }
    let drill = Drain {
        id: drains::next_id(cx, fleet),
        reason: clip(&requester.reason, REASON_MAX),
        by: drains::caller(requester),
        ..new_drill(fleet, command, now.wall)?
    };
    if let Some(service) = drill.service
        && !drill.applies_to(fleet, service)
    {
        let why = format!(
            "{} accepts the loss of {}, so it would not move",
            fleet.services[service.at()].name,
            command.location
        );
        return Err(refusal(why, "remove that entry of its `acceptedGaps` first"));
    }
    check_overrides(cx, fleet, &drill, now)?;
    check_health(cx, findings, fleet)?;
    let view = cx.view(&cx.current.intents, now);
    let preview = tidegate_planner::drain_check(fleet, &live.mask, &cx.current.state, &view, &drill, now.mono);
    let preview = preview.map_err(|refusal| drains::unsafe_drain(&refusal, "")).map_err(suggest_exception)?;
    check_preview(fleet, &preview, command.duration, now.wall)?;
    if command.dry_run {
        return Ok(CommandAction::Reply(CommandReply::unchanged(Vec::new())));
    }

    let id = drill.id;
    let (location, service) = drains::names(fleet, drill.scope, drill.service)?;
    let requested = EventKind::DrainRequested { id, location, service, until: drill.until, break_glass: false };
    let started = finding(fleet, &drill, "running", format!("for {}", command.duration));
    let events = vec![requester.event(requested), requester.event(started)];
    let mut intents = cx.current.intents.clone();
    intents.restores.retain(|restore| restore.scope != drill.scope);
    intents.drains.push(drill);
    intents.drains.sort_by_key(|drain| drain.id);
    let plans = cx.decisions.published.clone().map(|current| (current, Arc::new(preview.plan)));
    Ok(CommandAction::set_intents(intents, events, CommandReply { plans, ..CommandReply::applied(id, Vec::new()) }))
}

fn suggest_exception(mut denial: Denial) -> Denial {
    let hint = "to leave a service out, list the location in its `acceptedGaps`, or drill another with --service";
    denial.details.push(hint.to_owned());
    denial
}

fn refusal(why: impl Into<String>, remedy: impl Into<String>) -> Denial {
    Denial::new(DenialKind::Drill, why, remedy)
}

/// Refuses a drill that would interfere with an operator's override.
fn check_overrides(cx: Context, fleet: &Fleet, drill: &Drain, now: Now) -> Result<(), Denial> {
    let intents = &cx.current.intents;
    if let Some(running) = intents.drains.iter().find(|drain| drain.drill) {
        let why = format!("drill #{} of {} is running", running.id, running.scope.name(fleet));
        return Err(refusal(why, "wait for its end, or run `tidegate drill stop`"));
    }
    if intents.drains.len() >= intents::DRAINS_MAX {
        return Err(refusal(format!("{} drains are already active", intents::DRAINS_MAX), "restore a location"));
    }
    let mut drains = intents.drains.iter();
    if let Some(drain) = drains.find(|drain| leaves_nothing_to_drill(fleet, drain, drill)) {
        let why = format!("{} is drained already, by drain #{}", drain.scope.name(fleet), drain.id);
        return Err(refusal(why, format!("run {} first", intents::restore_command(fleet, drain))));
    }
    if !intents.automation.safety.is_on(now.wall) {
        return Err(refusal("safety automation is paused", "run `tidegate automation resume --reason \"...\"` first"));
    }
    if intents.ramps_paused || intents.ramps_aborted_until.is_some_and(|until| until > now.wall) {
        return Err(refusal("ramps are paused", "run `tidegate ramp resume --reason \"...\"` first"));
    }
    // This catches an open window before the preview does. `check_preview` allows for the return too.
    check_freeze(fleet, now.wall, drill.until.unwrap_or(now.wall))
}

/// Whether `drain` already takes all traffic out of the drill's location. A drain for one service does so only if no
/// other service runs there, so that one team cannot keep the others from drilling.
fn leaves_nothing_to_drill(fleet: &Fleet, drain: &Drain, drill: &Drain) -> bool {
    if !drain.scope.contains(fleet, drill.scope) {
        return false;
    }
    let Some(service) = drain.service else { return true };
    let mut inside = fleet.endpoints.iter().filter(|endpoint| drill.scope.covers(fleet, endpoint.region));
    drill.service == Some(service) || inside.all(|endpoint| endpoint.service == service)
}

/// Refuses a drill that a freeze window would interrupt. The traffic could not return during it.
fn check_freeze(fleet: &Fleet, from: Wall, until: Wall) -> Result<(), Denial> {
    let mut windows = fleet.rules.freeze.iter();
    let Some(window) = windows.find(|window| window.from <= until && from < window.until) else { return Ok(()) };
    let when = if window.from <= from { "is open" } else { "opens before the traffic would be back" };
    let why = format!("a freeze window {when} ({})", window.reason);
    Err(refusal(why, format!("try again when it has ended, in {}", window.until - from)))
}

/// Refuses a drill while something is wrong, including anything that would end it at once.
fn check_health(cx: Context, findings: &Findings, fleet: &Fleet) -> Result<(), Denial> {
    if !findings.alarms.is_empty() {
        let details = findings.alarms.iter().map(|alarm| alarm.text.clone()).collect();
        return Err(Denial { details, ..refusal("an alarm is active", "resolve it first; see `tidegate status`") });
    }
    match outage(fleet, &cx.current.state).or_else(|| cx.observed.errors.risen()).or_else(|| lockout(cx)) {
        Some(why) => Err(refusal(why, "try again when `tidegate status` shows that it is over")),
        None => Ok(()),
    }
}

fn check_preview(fleet: &Fleet, preview: &DrainPreview, duration: Millis, wall: Wall) -> Result<(), Denial> {
    for split in &preview.plan.splits {
        if let Serving::Routed { shed } = split.serving
            && shed > Bps::ZERO
        {
            let group = &fleet.groups[split.group.at()].name;
            let why = format!("{shed} of {} for {group} would be shed", fleet.class_name(split.class));
            return Err(refusal(why, "add capacity in the other regions, or drill a single region"));
        }
    }
    let evacuation = last_step(preview);
    if evacuation >= duration {
        let why = format!("the evacuation's steps take {evacuation}, and the drill would end after {duration}");
        return Err(refusal(why, "raise --for"));
    }
    // The return takes the same steps, and first waits for the last move to settle.
    check_freeze(fleet, wall, wall + duration + fleet.rules.settle + evacuation)
}

/// Describes a location that is down or cannot be reached, if there is one. A single dead endpoint is no outage.
fn outage(fleet: &Fleet, state: &PlannerState) -> Option<String> {
    if let Some(index) = state.providers.iter().position(|(health, _)| *health == Health::Down) {
        return Some(format!("{} is down", fleet.providers.get(index)?.name));
    }
    if let Some(index) = state.regions.iter().position(|(health, _)| *health == Health::Down) {
        return Some(format!("{} is down", fleet.regions.get(index)?.name));
    }
    if let Some(path) = state.paths.iter().find(|path| matches!(path.from, PathFrom::Group(_))) {
        return Some(format!("some clients cannot reach {}", fleet.regions.get(path.to.at())?.name));
    }
    if state.endpoints.iter().all(|verdict| verdict.health != Health::Down) {
        return None;
    }
    // The endpoint of a pool without pods fails its probes, but nothing depends on it.
    let idle_pools = fleet.kubernetes.pools.iter().zip(&state.pools).filter(|(_, pool)| pool.idle);
    let idle: Vec<EndpointIx> = idle_pools.filter_map(|(pool, _)| pool.endpoint).collect();
    let mut is_all_down = BTreeMap::new();
    for (index, (endpoint, verdict)) in fleet.endpoints.iter().zip(&state.endpoints).enumerate() {
        if !idle.contains(&EndpointIx::from(index)) {
            *is_all_down.entry((endpoint.service, endpoint.region)).or_insert(true) &= verdict.health == Health::Down;
        }
    }
    let ((service, region), _) = is_all_down.into_iter().find(|(_, is_down)| *is_down)?;
    Some(format!("{} is down in {}", fleet.services[service.at()].name, fleet.regions[region.at()].name))
}

/// Whether users may be affected, so that the drilled location is needed back.
fn ends_drills(alarm: &Alarm) -> bool {
    match alarm {
        Alarm::AllDown { .. }
        | Alarm::NoRegion { .. }
        | Alarm::MassFailureHold { .. }
        | Alarm::Shedding { .. }
        | Alarm::FailureFollowed { .. }
        | Alarm::EdgeDown { .. }
        | Alarm::NameFailsOpen { .. }
        | Alarm::NameForbidden { .. }
        | Alarm::Partition => true,
        // Weights follow ready pods, so a cluster's problem only holds up the evacuation, which the report then shows.
        Alarm::ClusterUnreachable { .. }
        | Alarm::Workload { .. }
        | Alarm::LongUnknown { .. }
        | Alarm::CutOff { .. }
        | Alarm::ApiImpaired { .. }
        | Alarm::PlanRefused { .. } => false,
    }
}

/// Describes users who cannot get in, and whom no proxy therefore counts as errors.
fn lockout(cx: Context) -> Option<String> {
    let entries = &cx.observed.entries;
    let mut failures = entries.names.iter().flat_map(|(name, entry)| entry.failure_messages(name));
    failures.next().or_else(|| {
        let missing = entries.arrivals.missing(cx.current.fleet()?, cx.current.state.plan.as_ref());
        missing.first().map(ToString::to_string)
    })
}

/// The change that ends a running drill, if an outage has begun, errors have risen or its time is up.
pub(crate) fn automatic_end(cx: Context, findings: &Findings, now: Now) -> Option<StateChange> {
    let drill = cx.current.intents.drains.iter().find(|drain| drain.drill)?;
    let fleet = cx.current.fleet()?;
    let alarm = || findings.alarms.iter().find(|line| ends_drills(&line.alarm)).map(|line| line.text.clone());
    let (cause, why) = if let Some(why) = outage(fleet, &cx.current.state).or_else(alarm) {
        (EndCause::Outage, why)
    } else if let Some(why) = cx.observed.errors.risen().or_else(|| lockout(cx)) {
        (EndCause::Errors, why)
    } else if !drill.is_active(now.wall) {
        (EndCause::TimeUp, "its time was up".to_owned())
    } else {
        return None;
    };
    let ended = EndedDrill { id: drill.id, at: now.wall, cause, why: clip(&why, WHY_MAX) };
    let actor = if cause == EndCause::TimeUp { "expiry" } else { "server" };
    Some(end(cx, fleet, drill, ended, |kind| event(actor, &why, kind)))
}

pub(crate) fn request_stop(cx: Context, fleet: &Fleet, requester: &Requester, now: Now) -> CommandAction {
    let Some(drill) = cx.current.intents.drains.iter().find(|drain| drain.drill) else {
        return CommandAction::unchanged("no drill is running");
    };
    let change = end(cx, fleet, drill, drains::stopped_drill(drill, requester, now), |kind| requester.event(kind));
    let message = format!("drill #{} is stopped, and traffic returns to {}", drill.id, drill.scope.name(fleet));
    CommandAction::Persist(Box::new(change), CommandReply::applied(drill.id, vec![message]))
}

/// Removes the drill, and lets the traffic return without waiting for the dwell time.
fn end(
    cx: Context,
    fleet: &Fleet,
    drill: &Drain,
    ended: EndedDrill,
    as_event: impl Fn(EventKind) -> Event,
) -> StateChange {
    let mut intents = cx.current.intents.clone();
    intents.drains.retain(|drain| drain.id != drill.id);
    intents::waive_dwell(fleet, &mut intents, drill.scope, drill.service, ended.at);
    let mut events = Vec::new();
    if let Ok((location, service)) = drains::names(fleet, drill.scope, drill.service) {
        events.push(as_event(match ended.cause {
            EndCause::TimeUp => EventKind::DrainExpired { id: drill.id, location, service },
            EndCause::Errors | EndCause::Outage | EndCause::Operator => {
                let lifted = vec![format!("drain {} by {}", drill.id, drill.by.0)];
                EventKind::Restored { location, service, lifted }
            }
        }));
    }
    events.push(as_event(finding(fleet, drill, "over", ended.why.clone())));
    StateChange { intents: Some(intents), ended_drill: Some(ended), events, ..StateChange::default() }
}

fn finding(fleet: &Fleet, drill: &Drain, state: &str, evidence: String) -> EventKind {
    let about = format!("drill #{} of {}", drill.id, drill.scope.name(fleet));
    EventKind::FindingChanged { about, finding: state.to_owned(), active: true, evidence }
}
