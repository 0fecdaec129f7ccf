//! Operator intents: resolving their scope, ending them, and expiry.

use crate::protocol::effect::{Denial, DenialKind};
use crate::storage::journal::event;
use std::collections::BTreeMap;
use tidegate_domain::{
    ApiOverride, Automation, AutomationSwitch, Drain, Fleet, Intents, Millis, MoveKind, Name, Principal, ProviderIx,
    RegionName, Restore, Scope, ServiceIx, Wall,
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
        let mut known: Vec<String> = fleet.providers.iter().map(|p| p.name.to_string()).collect();
        known.extend(fleet.regions.iter().map(|r| r.name.to_string()));
        Denial::new(
            DenialKind::NotFound,
            format!("the fleet has no place `{location}`"),
            format!("name one of: {}", known.join(", ")),
        )
    })
}

/// Resolves a service name against the fleet.
pub(crate) fn service(fleet: &Fleet, name: Option<&str>) -> Result<Option<ServiceIx>, Denial> {
    let Some(name) = name else { return Ok(None) };
    Name::new(name).ok().and_then(|n| fleet.service(&n)).map(Some).ok_or_else(|| {
        let known: Vec<String> = fleet.services.iter().map(|s| s.name.to_string()).collect();
        Denial::new(
            DenialKind::NotFound,
            format!("the fleet has no service `{name}`"),
            format!("name one of: {}", known.join(", ")),
        )
    })
}

pub(crate) fn scope_name(fleet: &Fleet, scope: Scope) -> String {
    match scope {
        Scope::Provider(p) => fleet.providers[p.at()].name.to_string(),
        Scope::Region(r) => fleet.regions[r.at()].name.to_string(),
    }
}

/// Whether a restore ends the drain: it must cover the same location or a region within it, and the same service or all
/// services.
pub(crate) fn ended_by(fleet: &Fleet, drain: &Drain, scope: Scope, service: Option<ServiceIx>) -> bool {
    let inside = match (scope, drain.scope) {
        (a, b) if a == b => true,
        (Scope::Provider(p), Scope::Region(r)) => fleet.provider_of(r) == p,
        (Scope::Provider(_) | Scope::Region(_), _) => false,
    };
    inside && (service.is_none() || service == drain.service)
}

/// Finds a drain that covers all of `scope` but that restoring `scope` would not end.
pub(crate) fn broader_drain<'a>(
    fleet: &Fleet,
    drains: &'a [Drain],
    scope: Scope,
    service: Option<ServiceIx>,
) -> Option<&'a Drain> {
    drains.iter().find(|d| {
        let covers = match (d.scope, scope) {
            (a, b) if a == b => true,
            (Scope::Provider(p), Scope::Region(r)) => fleet.provider_of(r) == p,
            (Scope::Provider(_) | Scope::Region(_), _) => false,
        };
        covers && (d.service.is_none() || d.service == service) && !ended_by(fleet, d, scope, service)
    })
}

/// Records a restore, then ends and returns the drains that it covers.
pub(crate) fn restore(
    fleet: &Fleet,
    intents: &mut Intents,
    scope: Scope,
    service: Option<ServiceIx>,
    at: Wall,
) -> Vec<Drain> {
    let (ended, remaining_drains) = intents.drains.drain(..).partition(|d| ended_by(fleet, d, scope, service));
    intents.drains = remaining_drains;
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
            let location = Location::new(&scope_name(fleet, drain.scope)).ok()?;
            let service = drain.service.map(|s| fleet.services[s.at()].name.clone());
            Some(event("expiry", &drain.reason, EventKind::DrainExpired { id: drain.id, location, service }))
        });
        let resumed =
            |kind: &MoveKind| event("expiry", "the pause expired", EventKind::AutomationResumed { kind: *kind });
        let api_event = |of: &ProviderIx| {
            let provider = fleet.providers[of.at()].name.clone();
            event("expiry", "the override expired", EventKind::ApiOverrideEnded { provider })
        };
        drains.chain(self.pauses.iter().map(resumed)).chain(self.api_overrides.iter().map(api_event)).collect()
    }
}

/// Removes the intents that have expired by `wall`.
pub(crate) fn expire(intents: &mut Intents, wall: Wall) -> ExpiredIntents {
    let mut ended = ExpiredIntents::default();
    let mut remaining = EXPIRED_MAX;
    let over = |d: &Drain| d.until.is_some_and(|u| u <= wall);
    let (gone, remaining_drains) = intents.drains.drain(..).partition(|d| {
        let ends = over(d) && remaining > 0;
        remaining -= usize::from(ends);
        ends
    });
    intents.drains = remaining_drains;
    ended.drains = gone;
    let Automation { safety, economic } = &mut intents.automation;
    for (kind, switch) in [(MoveKind::Safety, safety), (MoveKind::Economic, economic)] {
        if matches!(switch, AutomationSwitch::Paused { .. }) && switch.is_on(wall) {
            *switch = AutomationSwitch::On;
            ended.pauses.push(kind);
        }
    }
    let over = |w: &ApiOverride| w.until <= wall;
    ended.api_overrides = intents.api_overrides.iter().filter(|w| over(w)).map(|w| w.provider).collect();
    intents.api_overrides.retain(|w| !over(w));
    let before = intents.restores.len();
    intents.restores.retain(|r| r.expires_at() > wall);
    ended.others = intents.restores.len() != before;
    if intents.ramps_aborted_until.is_some_and(|u| u <= wall) {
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

/// Returns the next expiry time of each kind of override.
pub(crate) fn next_ends(intents: &Intents, wall: Wall) -> BTreeMap<&'static str, Option<Wall>> {
    let until = |switch: &AutomationSwitch| match switch {
        AutomationSwitch::Paused { until, .. } => *until,
        AutomationSwitch::On => None,
    };
    let Intents {
        drains,
        restores: _,
        automation: Automation { safety, economic },
        ramps_paused: _,
        ramps_aborted_until,
        api_overrides,
    } = intents;
    let overrides = api_overrides.iter().map(|w| ("api_word", Some(w.until)));
    let drains = drains.iter().map(|d| ("drain", d.until)).chain(overrides);
    let others = [
        ("drain", None),
        ("safety_pause", until(safety)),
        ("economic_pause", until(economic)),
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
        let until = soon(d.until)?;
        Some((
            Override::Drain(d.id, until),
            format!("the drain of {} ends in {}", scope_name(fleet, d.scope), until - wall),
        ))
    });
    let Automation { safety, economic } = &intents.automation;
    let switches = [(MoveKind::Safety, safety), (MoveKind::Economic, economic)];
    let pauses = switches.into_iter().filter_map(|(kind, switch)| match switch {
        AutomationSwitch::Paused { until, .. } => {
            let until = soon(*until)?;
            let text = format!("the pause of {} automation ends in {}", kind.as_str(), until - wall);
            Some((Override::Pause(kind, until), text))
        }
        AutomationSwitch::On => None,
    });
    let api_overrides = intents.api_overrides.iter().filter_map(|w| {
        let (until, name) = (soon(Some(w.until))?, &fleet.providers[w.provider.at()].name);
        Some((
            Override::ProviderApi(w.provider, until),
            format!("the override for the API of {name} ends in {}", until - wall),
        ))
    });
    let abort = soon(intents.ramps_aborted_until)
        .map(|until| (Override::Abort(until), format!("the hold on ramps after an abort ends in {}", until - wall)));
    drains.chain(pauses).chain(api_overrides).chain(abort).collect()
}

pub(crate) fn paused(reason: &str, by: &str, until: Option<Wall>) -> AutomationSwitch {
    AutomationSwitch::Paused { reason: reason.to_owned(), by: Principal(by.to_owned()), until }
}
