//! Operator intents: resolving their scope, ending them, and expiry.

use crate::protocol::effect::{Denial, DenialKind};
use crate::storage::journal::event;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::{
    Alarm, Automation, AutomationSwitch, Drain, EdgeIx, Fleet, Intents, Millis, MoveKind, Name, Principal, ProviderIx,
    RegionName, Restore, Scope, ServiceIx, Wall,
};
use tidegate_store::record::{Event, EventKind, Location};

/// How long voluntary and economic moves are blocked after a ramp is aborted.
pub(crate) const ABORT_DURATION: Millis = Millis(3_600_000);
/// Maximum active drains and restores. Together they must fit in one store value.
pub(crate) const DRAINS_MAX: usize = tidegate_cells::DRAINS_MAX;
const RESTORES_MAX: usize = 50;
/// Maximum bytes of a drain's reason. All intents must fit in one store value. The journal has the whole reason.
pub(crate) const REASON_MAX: usize = 200;
/// Maximum drains expired per write. The rest expire with the next write.
const EXPIRED_MAX: usize = 8;
/// The longest `--for` of a drain or pause.
const DURATION_MAX: Millis = Millis(3_650 * 24 * Millis::HOUR.0);
/// Maximum drains that an alarm names.
const NAMED_MAX: usize = 3;
/// Advance notice of an override's expiry.
const ANNOUNCE: Millis = Millis(15 * 60_000);

/// Resolves `aws` or `aws/us-east-1` against the fleet.
pub(crate) fn scope(fleet: &Fleet, location: &str) -> Result<Scope, Denial> {
    let found = if location.contains('/') {
        RegionName::new(location).ok().and_then(|n| fleet.region(&n)).map(Scope::Region)
    } else {
        Name::new(location).ok().and_then(|n| fleet.provider(&n)).map(Scope::Provider)
    };
    found.ok_or_else(|| {
        let providers = fleet.providers.iter().map(|p| p.name.to_string());
        Denial::unknown_name("place", location, providers.chain(fleet.regions.iter().map(|r| r.name.to_string())))
    })
}

/// Resolves the target of a drain or restore. A plain name is a provider or, if there is none, an endpoint. An endpoint
/// implies its service.
pub(crate) fn target(
    fleet: &Fleet,
    location: &str,
    service: Option<&str>,
) -> Result<(Scope, Option<ServiceIx>), Denial> {
    let service = service.map(|name| {
        let found = Name::new(name).ok().and_then(|n| fleet.service(&n));
        found.ok_or_else(|| Denial::unknown_name("service", name, fleet.services.iter().map(|s| &s.name)))
    });
    let service = service.transpose()?;
    if let Some(group) = location.strip_prefix(Scope::GROUP_PREFIX) {
        return Ok((Scope::Edge(edge(fleet, group)?), service));
    }
    let unknown = match scope(fleet, location) {
        Ok(scope) => return Ok((scope, service)),
        Err(unknown) => unknown,
    };
    let name = location.strip_prefix(Scope::ENDPOINT_PREFIX).unwrap_or(location);
    let Some((index, endpoint)) = fleet.endpoints.iter().enumerate().find(|(_, e)| e.name.as_str() == name) else {
        if fleet.ingress.edge(location).is_some() {
            let remedy = format!("write a client group as {}{location}", Scope::GROUP_PREFIX);
            return Err(Denial { remedy, ..unknown });
        }
        let remedy = format!("{}; or an endpoint from `tidegate verdicts --all`", unknown.remedy);
        return Err(Denial { remedy, ..unknown });
    };
    let its_service = &fleet.services[endpoint.service.at()].name;
    let region = &fleet.regions[endpoint.region.at()].name;
    if endpoint.is_discovered() {
        let why = format!("{name} represents the pods of a cluster, which cannot be drained as one endpoint");
        let remedy = format!("name {region} and pass --service {its_service}");
        return Err(Denial::new(DenialKind::BadRequest, why, remedy));
    }
    if service.is_some_and(|service| service != endpoint.service) {
        let why = format!("{name} is an endpoint of {its_service}");
        return Err(Denial::new(DenialKind::BadRequest, why, "omit --service"));
    }
    Ok((Scope::Endpoint(index.into()), Some(endpoint.service)))
}

/// Resolves the name of a client group, in any cell.
fn edge(fleet: &Fleet, group: &str) -> Result<EdgeIx, Denial> {
    if let Some(edge) = fleet.ingress.edge(group) {
        return Ok(edge);
    }
    let own = fleet.groups.iter().map(|group| &group.name);
    let known: BTreeSet<&Name> = own.chain(fleet.cells.iter().flat_map(|cell| &cell.groups)).collect();
    if !known.iter().any(|name| name.as_str() == group) {
        return Err(Denial::unknown_name("client group", group, known.into_iter()));
    }
    let why = format!("client group {group} has no public address, so no DNS name leads to it");
    Err(Denial::new(DenialKind::BadRequest, why, "give it `addresses` or a `hostname`, and list it in a DnsName"))
}

/// The end of a drain or pause that lasts for `duration`.
pub(crate) fn expiry_time(duration: Option<Millis>, wall: Wall) -> Result<Option<Wall>, Denial> {
    if duration.is_some_and(|duration| duration == Millis(0) || duration > DURATION_MAX) {
        let why = "the duration must be more than 0 and at most 3650 days";
        return Err(Denial::new(DenialKind::BadRequest, why, "change --for, or omit it to set no end"));
    }
    Ok(duration.map(|duration| wall + duration))
}

/// Whether a restore applies to the drain: it must name the same location or the region's provider, and the same
/// service or all services. A host or client group under maintenance stays drained when its region is restored.
pub(crate) fn ended_by(fleet: &Fleet, drain: &Drain, scope: Scope, service: Option<ServiceIx>) -> bool {
    match drain.scope {
        Scope::Endpoint(_) => drain.scope == scope,
        Scope::Edge(_) => drain.scope == scope && (service.is_none() || service == drain.service),
        Scope::Provider(_) | Scope::Region(_) => {
            scope.contains(fleet, drain.scope) && (service.is_none() || service == drain.service)
        }
    }
}

/// Records a restore, which lets the location refill without waiting for the dwell time.
pub(crate) fn waive_dwell(fleet: &Fleet, intents: &mut Intents, scope: Scope, service: Option<ServiceIx>, at: Wall) {
    let scope = if let Scope::Endpoint(e) = scope { Scope::Region(fleet.endpoints[e.at()].region) } else { scope };
    intents.restores.retain(|r| (r.scope, r.service) != (scope, service));
    if intents.restores.len() >= RESTORES_MAX {
        // Dropping one of the same service keeps one team's restores from ending those of the others.
        let oldest = intents.restores.iter().position(|r| r.service == service).unwrap_or(0);
        intents.restores.remove(oldest);
    }
    intents.restores.push(Restore { scope, service, at });
}

/// The command, in backticks, with which any operator ends the drain.
pub(crate) fn restore_command(fleet: &Fleet, drain: &Drain) -> String {
    let mut target = drain.scope.name(fleet);
    if let Some(service) = drain.service
        && !matches!(drain.scope, Scope::Endpoint(_))
    {
        target = format!("{target} --service {}", fleet.services[service.at()].name);
    }
    let mut owner = drain.by.0.clone();
    // Quote the name for a shell if it needs that.
    if !owner.chars().all(|c| c.is_alphanumeric() || "-_.@:/".contains(c)) {
        owner = format!("'{}'", owner.replace('\'', "'\\''"));
    }
    format!("`tidegate restore {target} --owner {owner} --reason \"...\"`")
}

/// Describes each alarm. If it is about a class that lacks regions, names the drains that withhold some.
pub(crate) fn alarm_messages(alarms: &[Alarm], fleet: &Fleet, drains: &[Drain]) -> Vec<String> {
    let with_notes = alarms.iter().zip(drain_notes(alarms, fleet, drains));
    with_notes.map(|(alarm, note)| tidegate_planner::why::alarm_message(alarm, fleet) + &note).collect()
}

/// For each alarm, the text to append about the drains that withhold regions from its class. Empty if none does.
pub(crate) fn drain_notes(alarms: &[Alarm], fleet: &Fleet, drains: &[Drain]) -> Vec<String> {
    let mut by_service: Vec<Vec<usize>> = Vec::new();
    if !alarms.is_empty() && !drains.is_empty() {
        by_service = vec![Vec::new(); fleet.services.len()];
        for (index, endpoint) in fleet.endpoints.iter().enumerate() {
            by_service[endpoint.service.at()].push(index);
        }
    }
    alarms.iter().map(|alarm| drain_note(alarm, fleet, drains, &by_service)).collect()
}

/// `by_service` has the indexes of each service's endpoints. It is read only if there are drains.
fn drain_note(alarm: &Alarm, fleet: &Fleet, drains: &[Drain], by_service: &[Vec<usize>]) -> String {
    let mut message = String::new();
    let (Alarm::AllDown { class } | Alarm::Shedding { class, .. }) = *alarm else { return message };
    let service = fleet.classes[class.at()].service;
    let withholds = |drain: &&Drain| {
        let endpoints = by_service[service.at()].iter().map(|index| (*index, &fleet.endpoints[*index]));
        let mut usable = endpoints.filter(|(_, endpoint)| fleet.permits(class, endpoint.region));
        usable.any(|(index, endpoint)| {
            drain.scope == Scope::Endpoint(index.into()) || drain.covers(fleet, service, endpoint.region)
        })
    };
    for drain in drains.iter().filter(withholds).take(NAMED_MAX) {
        let location = drain.scope.name(fleet);
        let command = restore_command(fleet, drain);
        message += &format!(". {location} is drained by drain #{}; to use it, run {command}", drain.id);
    }
    message
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct ExpiredIntents {
    pub(crate) drains: Vec<Drain>,
    pub(crate) pauses: Vec<MoveKind>,
    /// Providers whose API override expired.
    pub(crate) api_overrides: Vec<ProviderIx>,
    /// Whether restores or ramp aborts expired. These have no event of their own.
    pub(crate) others: bool,
}
impl ExpiredIntents {
    pub(crate) fn is_empty(&self) -> bool {
        self.drains.is_empty() && self.pauses.is_empty() && self.api_overrides.is_empty() && !self.others
    }
    /// Returns the events to journal.
    pub(crate) fn events(&self, fleet: &Fleet) -> Vec<Event> {
        let mut events = Vec::new();
        for drain in &self.drains {
            let Ok(location) = Location::new(&drain.scope.name(fleet)) else { continue };
            let service = drain.service.map(|s| fleet.services[s.at()].name.clone());
            events.push(event("expiry", &drain.reason, EventKind::DrainExpired { id: drain.id, location, service }));
        }
        for kind in &self.pauses {
            events.push(event("expiry", "the pause expired", EventKind::AutomationResumed { kind: *kind }));
        }
        for index in &self.api_overrides {
            let provider = fleet.providers[index.at()].name.clone();
            events.push(event("expiry", "the override expired", EventKind::ApiOverrideEnded { provider }));
        }
        events
    }
}

/// Removes the intents that have expired by `wall`, except drills, whose end is recorded with its cause.
pub(crate) fn expire(intents: &mut Intents, wall: Wall) -> ExpiredIntents {
    let expired_drains = intents.drains.extract_if(.., |d| !d.drill && !d.is_active(wall));
    let mut ended = ExpiredIntents { drains: expired_drains.take(EXPIRED_MAX).collect(), ..ExpiredIntents::default() };
    let Automation { safety, economic } = &mut intents.automation;
    for (kind, switch) in [(MoveKind::Safety, safety), (MoveKind::Economic, economic)] {
        // A pause whose time has passed already counts as on.
        if matches!(switch, AutomationSwitch::Paused { .. }) && switch.is_on(wall) {
            *switch = AutomationSwitch::On;
            ended.pauses.push(kind);
        }
    }
    ended.api_overrides = intents.api_overrides.extract_if(.., |o| o.until <= wall).map(|o| o.provider).collect();
    let before = intents.restores.len();
    intents.restores.retain(|r| r.expires_at() > wall);
    ended.others = intents.restores.len() != before;
    if intents.ramps_aborted_until.is_some_and(|until| until <= wall) {
        intents.ramps_aborted_until = None;
        ended.others = true;
    }
    ended
}

/// An override and its expiry time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Override {
    Drain(u64, Wall),
    Pause(MoveKind, Wall),
    Abort(Wall),
    ProviderApi(ProviderIx, Wall),
}

fn pause_end(switch: &AutomationSwitch) -> Option<Wall> {
    match switch {
        AutomationSwitch::Paused { until, .. } => *until,
        AutomationSwitch::On => None,
    }
}

/// Returns the next expiry time of each kind of override.
pub(crate) fn next_ends(intents: &Intents, wall: Wall) -> BTreeMap<&'static str, Option<Wall>> {
    let Intents { drains, restores: _, automation, ramps_paused: _, ramps_aborted_until, api_overrides } = intents;
    // Skip overrides that have already expired and are only waiting for the store.
    let is_ahead = |end: &Wall| *end > wall;
    BTreeMap::from([
        ("drain", drains.iter().filter(|drain| !drain.drill).filter_map(|drain| drain.until).filter(is_ahead).min()),
        ("safety_pause", pause_end(&automation.safety).filter(is_ahead)),
        ("economic_pause", pause_end(&automation.economic).filter(is_ahead)),
        ("ramp_abort", ramps_aborted_until.filter(is_ahead)),
        ("api_word", api_overrides.iter().map(|api| api.until).filter(is_ahead).min()),
    ])
}

/// Returns the overrides that expire within 15 minutes, with a message for each.
pub(crate) fn ending_soon(fleet: &Fleet, intents: &Intents, wall: Wall) -> Vec<(Override, String)> {
    let soon = |until: Option<Wall>| until.filter(|u| *u > wall && *u - wall <= ANNOUNCE);
    let mut ending = Vec::new();
    for drain in intents.drains.iter().filter(|drain| !drain.drill) {
        let Some(until) = soon(drain.until) else { continue };
        let message = format!("the drain of {} ends in {}", drain.scope.name(fleet), until - wall);
        ending.push((Override::Drain(drain.id, until), message));
    }
    let Automation { safety, economic } = &intents.automation;
    for (kind, switch) in [(MoveKind::Safety, safety), (MoveKind::Economic, economic)] {
        let Some(until) = soon(pause_end(switch)) else { continue };
        let message = format!("the pause of {} automation ends in {}", kind.as_str(), until - wall);
        ending.push((Override::Pause(kind, until), message));
    }
    for api in &intents.api_overrides {
        let Some(until) = soon(Some(api.until)) else { continue };
        let name = &fleet.providers[api.provider.at()].name;
        let message = format!("the override for the API of {name} ends in {}", until - wall);
        ending.push((Override::ProviderApi(api.provider, until), message));
    }
    if let Some(until) = soon(intents.ramps_aborted_until) {
        let message = format!("the hold on ramps after an abort ends in {}", until - wall);
        ending.push((Override::Abort(until), message));
    }
    ending
}

pub(crate) fn paused(reason: &str, by: &str, until: Option<Wall>) -> AutomationSwitch {
    AutomationSwitch::Paused { reason: reason.to_owned(), by: Principal(by.to_owned()), until }
}
