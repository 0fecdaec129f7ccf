//! Operator intents: resolving their scope, ending them, and expiry.

use crate::protocol::effect::Denial;
use crate::storage::journal::event;
use std::collections::BTreeMap;
use tidegate_domain::{
    Automation, AutomationSwitch, Drain, Fleet, Intents, Millis, MoveKind, Name, Principal, ProviderIx, RegionName,
    Restore, Scope, ServiceIx, Wall,
};
use tidegate_store::record::{Event, EventKind, Location};

/// How long voluntary and economic moves are blocked after a ramp is aborted.
pub(crate) const ABORT_DURATION: Millis = Millis(3_600_000);
/// Maximum active drains and restores. Together they must fit in one store value.
pub(crate) const DRAINS_MAX: usize = 100;
const RESTORES_MAX: usize = 50;
/// Maximum bytes of a drain's reason and subject. All intents must fit in one store value.
pub(crate) const REASON_MAX: usize = 200;
pub(crate) const SUBJECT_MAX: usize = 64;
/// Maximum drains expired per write. The rest expire with the next write.
const EXPIRED_MAX: usize = 8;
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

/// Resolves a service name against the fleet.
pub(crate) fn service(fleet: &Fleet, name: Option<&str>) -> Result<Option<ServiceIx>, Denial> {
    let Some(name) = name else { return Ok(None) };
    let found = Name::new(name).ok().and_then(|n| fleet.service(&n));
    found.map(Some).ok_or_else(|| Denial::unknown_name("service", name, fleet.services.iter().map(|s| &s.name)))
}

/// Whether `inner` is `outer` or one of its regions.
fn contains(fleet: &Fleet, outer: Scope, inner: Scope) -> bool {
    outer == inner || matches!(inner, Scope::Region(r) if outer == Scope::Provider(fleet.provider_of(r)))
}

/// Whether a restore ends the drain: it must cover the same location or a region within it, and the same service or all
/// services.
pub(crate) fn ended_by(fleet: &Fleet, drain: &Drain, scope: Scope, service: Option<ServiceIx>) -> bool {
    contains(fleet, scope, drain.scope) && (service.is_none() || service == drain.service)
}

/// Finds a drain that covers all of `scope` but that restoring `scope` would not end.
pub(crate) fn broader_drain<'a>(
    fleet: &Fleet,
    drains: &'a [Drain],
    scope: Scope,
    service: Option<ServiceIx>,
) -> Option<&'a Drain> {
    let covers = |d: &Drain| contains(fleet, d.scope, scope) && (d.service.is_none() || d.service == service);
    drains.iter().find(|d| covers(d) && !ended_by(fleet, d, scope, service))
}

/// Records a restore, then ends and returns the drains that it covers.
pub(crate) fn restore(
    fleet: &Fleet,
    intents: &mut Intents,
    scope: Scope,
    service: Option<ServiceIx>,
    at: Wall,
) -> Vec<Drain> {
    let ended = intents.drains.extract_if(.., |d| ended_by(fleet, d, scope, service)).collect();
    intents.restores.retain(|r| (r.scope, r.service) != (scope, service));
    if intents.restores.len() >= RESTORES_MAX {
        intents.restores.remove(0);
    }
    intents.restores.push(Restore { scope, service, at });
    ended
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
        let drains = self.drains.iter().filter_map(|drain| {
            let location = Location::new(&fleet.subject_name(drain.scope.into())).ok()?;
            let service = drain.service.map(|s| fleet.services[s.at()].name.clone());
            Some(event("expiry", &drain.reason, EventKind::DrainExpired { id: drain.id, location, service }))
        });
        let resumed =
            |kind: &MoveKind| event("expiry", "the pause expired", EventKind::AutomationResumed { kind: *kind });
        let api_event = |index: &ProviderIx| {
            let provider = fleet.providers[index.at()].name.clone();
            event("expiry", "the override expired", EventKind::ApiOverrideEnded { provider })
        };
        drains.chain(self.pauses.iter().map(resumed)).chain(self.api_overrides.iter().map(api_event)).collect()
    }
}

/// Removes the intents that have expired by `wall`.
pub(crate) fn expire(intents: &mut Intents, wall: Wall) -> ExpiredIntents {
    let expired_drains = intents.drains.extract_if(.., |d| d.until.is_some_and(|until| until <= wall));
    let mut ended = ExpiredIntents { drains: expired_drains.take(EXPIRED_MAX).collect(), ..ExpiredIntents::default() };
    let Automation { safety, economic } = &mut intents.automation;
    for (kind, switch) in [(MoveKind::Safety, safety), (MoveKind::Economic, economic)] {
        if matches!(switch, AutomationSwitch::Paused { .. }) && switch.is_on(wall) {
            *switch = AutomationSwitch::On;
            ended.pauses.push(kind);
        }
    }
    ended.api_overrides = intents.api_overrides.extract_if(.., |o| o.until <= wall).map(|o| o.provider).collect();
    let before = intents.restores.len();
    intents.restores.retain(|r| r.expires_at() > wall);
    ended.others = intents.restores.len() != before;
    ended.others |= intents.ramps_aborted_until.take_if(|until| *until <= wall).is_some();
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
    let overrides = api_overrides.iter().map(|api| ("api_word", Some(api.until)));
    let drains = drains.iter().map(|d| ("drain", d.until)).chain(overrides);
    let others = [
        ("drain", None),
        ("safety_pause", pause_end(&automation.safety)),
        ("economic_pause", pause_end(&automation.economic)),
        ("ramp_abort", *ramps_aborted_until),
        ("api_word", None),
    ];
    let mut next = BTreeMap::new();
    for (kind, end) in drains.chain(others) {
        // Skip overrides that have already expired and are only waiting for the store.
        let end = end.filter(|e| *e > wall);
        let first: &mut Option<Wall> = next.entry(kind).or_default();
        *first = first.iter().copied().chain(end).min();
    }
    next
}

/// Returns the overrides that expire within 15 minutes, with a message for each.
pub(crate) fn ending_soon(fleet: &Fleet, intents: &Intents, wall: Wall) -> Vec<(Override, String)> {
    let soon = |until: Option<Wall>| until.filter(|u| *u > wall && *u - wall <= ANNOUNCE);
    let drains = intents.drains.iter().filter_map(|d| {
        let (until, location) = (soon(d.until)?, fleet.subject_name(d.scope.into()));
        Some((Override::Drain(d.id, until), format!("the drain of {location} ends in {}", until - wall)))
    });
    let Automation { safety, economic } = &intents.automation;
    let switches = [(MoveKind::Safety, safety), (MoveKind::Economic, economic)];
    let pauses = switches.into_iter().filter_map(|(kind, switch)| {
        let until = soon(pause_end(switch))?;
        Some((
            Override::Pause(kind, until),
            format!("the pause of {} automation ends in {}", kind.as_str(), until - wall),
        ))
    });
    let api_overrides = intents.api_overrides.iter().filter_map(|api| {
        let (until, name) = (soon(Some(api.until))?, &fleet.providers[api.provider.at()].name);
        let text = format!("the override for the API of {name} ends in {}", until - wall);
        Some((Override::ProviderApi(api.provider, until), text))
    });
    let abort = soon(intents.ramps_aborted_until)
        .map(|until| (Override::Abort(until), format!("the hold on ramps after an abort ends in {}", until - wall)));
    drains.chain(pauses).chain(api_overrides).chain(abort).collect()
}

pub(crate) fn paused(reason: &str, by: &str, until: Option<Wall>) -> AutomationSwitch {
    AutomationSwitch::Paused { reason: reason.to_owned(), by: Principal(by.to_owned()), until }
}
