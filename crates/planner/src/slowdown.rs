//! Detects a slowdown of a service that all its regions share, such as that of a common dependency, network or host.
//!
//! It never hits all regions equally at any one moment, so some region always looks worse than some other. No comparison
//! between regions means anything until it is over, and `health::traffic` discards them. Probers and edges each miss
//! some: a starved host can answer its few probes in time while real requests time out.

use crate::health::{PRESUMED_HEALTHY, not_eligible};
use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::{
    Endpoint, EndpointHealth, Finding, Fleet, Health, Millis, Mono, Observations, PlannerState, ProbeFailure, RegionIx,
    ServiceIx, SharedSlowdown, TargetState, TrafficStats, VantageReport,
};

/// How long a slowdown outlasts its last sign: two windows for the backlog to clear, and one to leave the statistics.
const AFTERMATH: Millis = Millis(3 * TrafficStats::WINDOW.0);
/// For this long, a slowdown that was seen everywhere goes on while several domains have symptoms, since its weaker
/// bursts miss some. After that they must be everywhere again, or those domains are to blame after all.
pub(crate) const PARTIAL_MAX: Millis = Millis(120_000);
/// A failure domain is affected if one in this many of the responses to its probes is slow.
const SLOW_ONE_IN: u64 = 10;
/// An endpoint whose probes time out for longer than this is failing, even if all others are too.
const STALL_MAX: Millis = Millis(10_000);
/// Timeouts count again this long after other endpoints came out of a stall. Not all do at the same moment.
const TIMEOUT_AFTERMATH: Millis = Millis(2_000);

/// The region and the report of a prober that may vote.
type Prober<'a> = (RegionIx, &'a VantageReport);

/// What the probers see of an endpoint.
pub(crate) struct Probed {
    /// Most of them get a response.
    pub(crate) responds: bool,
    /// At least one sees a problem.
    pub(crate) is_suspect: bool,
}

/// The result of [`evaluate`].
pub(crate) struct Slowdowns {
    pub(crate) services: Vec<SharedSlowdown>,
    /// The services for which probers see it everywhere now.
    pub(crate) probed: BTreeSet<ServiceIx>,
    /// The indexes of the endpoints whose only failures are timeouts that a slowdown explains.
    pub(crate) stalled: Vec<usize>,
    /// When either list could next change.
    pub(crate) wake: Option<Mono>,
}

/// `probed` describes the endpoint of that index, or is `None` for one that does not count. `measured` is what
/// the edges see.
pub(crate) fn evaluate(
    fleet: &Fleet,
    view: &Observations,
    before: &PlannerState,
    (probed, measured): (impl Fn(usize) -> Option<Probed>, Vec<(ServiceIx, Extent)>),
    now: Mono,
) -> Slowdowns {
    let reports = view.reports.iter().map(Option::as_ref).zip(&fleet.vantages);
    let eligible = reports.filter(|(report, _)| not_eligible(fleet, *report, now).is_none());
    let probers: Vec<Prober<'_>> = eligible.filter_map(|(report, vantage)| Some((vantage.region, report?))).collect();
    let excused = |e: usize| excused_until(before.endpoints.get(e), now).filter(|_| only_times_out(&probers, e));
    let is_suspect = |e: usize| probed(e).filter(|p| p.responds || excused(e).is_some()).map(|p| p.is_suspect);
    let earlier: BTreeMap<ServiceIx, SharedSlowdown> = before.slowdowns.iter().map(|s| (s.service, *s)).collect();
    let mut found = earlier.clone();
    found.retain(|_, s| s.until > now);
    let has_signs = |(_, report): &Prober<'_>| {
        report.causes.iter().any(|(_, cause)| cause.is_timeout())
            || report.targets.iter().fold(false, |any, state| any | (*state == TargetState::Slow))
    };
    let candidates = if probers.iter().any(has_signs) { candidates(fleet, &is_suspect) } else { BTreeMap::new() };
    let extents: Vec<_> = candidates.iter().map(|(service, own)| (*service, extent(fleet, own, &probers))).collect();
    let everywhere: BTreeSet<_> =
        extents.iter().filter(|(_, e)| matches!(e, Extent::Everywhere)).map(|e| e.0).collect();
    for (service, extent) in measured.into_iter().chain(extents) {
        let new = SharedSlowdown { service, since: now, until: now + SharedSlowdown::ONSET };
        let goes_on = found.get(&service).is_some_and(|s| s.is_confirmed() && now < s.since + PARTIAL_MAX);
        match if goes_on && matches!(extent, Extent::Partial) { Extent::Everywhere } else { extent } {
            Extent::Local => {}
            // Keep an expired onset while it is partial, so that it delays verdicts only once.
            Extent::Partial => {
                let expired = earlier
                    .get(&service)
                    .filter(|s| !s.is_confirmed())
                    .map(|s| SharedSlowdown { until: s.since, ..*s });
                found.entry(service).or_insert(expired.unwrap_or(new));
            }
            Extent::Everywhere => {
                let since = found.get(&service).filter(|s| s.until > now).map_or(now, |s| s.since);
                found.insert(service, SharedSlowdown { service, since, until: now + AFTERMATH });
            }
        }
    }
    share_onset(fleet, &mut found, now);
    let (mut stalled, mut wake) = (Vec::new(), found.values().map(|s| s.until).filter(|until| *until > now).min());
    // By service: until when timeouts are excused. Errors that only edges see everywhere may be the retries of a real
    // outage, so this needs the probers: they see the slowdown now, or saw other endpoints come out of it just before.
    let mut excuses: BTreeMap<ServiceIx, Mono> = everywhere.iter().map(|s| (*s, now + TIMEOUT_AFTERMATH)).collect();
    let in_slowdown = |(_, e): &(usize, &Endpoint)| found.get(&e.service).is_some_and(SharedSlowdown::is_confirmed);
    let affected = || fleet.endpoints.iter().enumerate().take_while(|_| !found.is_empty()).filter(in_slowdown);
    for (i, e) in affected() {
        let returned = match before.endpoints.get(i) {
            Some(was) if was.health == Health::Healthy => was.since,
            Some(was) if was.healthy_since == Some(PRESUMED_HEALTHY) && probed(i).is_some_and(|p| p.responds) => now,
            _ => continue,
        };
        let until = excuses.entry(e.service).or_default();
        *until = (*until).max(returned + TIMEOUT_AFTERMATH);
    }
    for (i, e) in affected().filter(|(i, _)| probed(*i).is_some()) {
        if let Some((own, shared)) = excused(i).zip(excuses.get(&e.service).filter(|until| **until > now)) {
            stalled.push(i);
            wake = wake.into_iter().chain([own, *shared]).min();
        }
    }
    Slowdowns { services: found.into_values().collect(), probed: everywhere, stalled, wake }
}

/// Starts the onset for every service when one becomes slow everywhere. A stall of hosts or networks reaches them all,
/// but not at the same moment.
fn share_onset(fleet: &Fleet, found: &mut BTreeMap<ServiceIx, SharedSlowdown>, now: Mono) {
    let beginning = found.values().filter(|s| s.is_confirmed() && now < s.since + SharedSlowdown::ONSET);
    let Some(since) = beginning.map(|s| s.since).min() else { return };
    for service in (0..fleet.services.len()).map(ServiceIx::from) {
        found.entry(service).or_insert(SharedSlowdown { service, since, until: since + SharedSlowdown::ONSET });
    }
}

/// The extent of the problem that edges see in a service's measured `regions`, each with whether it is affected. It is
/// everywhere if it is in half of them and in each of their providers or, with one provider, in every region.
pub(crate) fn measured(fleet: &Fleet, regions: &[(RegionIx, bool)]) -> Extent {
    let affected = regions.iter().filter(|(_, affected)| *affected).count();
    if affected < 2 {
        return Extent::Local;
    }
    let mut providers: BTreeMap<_, bool> = BTreeMap::new();
    regions.iter().for_each(|(r, affected)| *providers.entry(fleet.provider_of(*r)).or_default() |= affected);
    let domains = match providers.len() {
        1 => (affected, regions.len()),
        all => (providers.values().filter(|affected| **affected).count(), all),
    };
    match domains {
        (1, _) => Extent::Local,
        (some, all) if some == all && affected * 2 >= regions.len() => Extent::Everywhere,
        _ => Extent::Partial,
    }
}

/// Until when the timeouts of an endpoint with this verdict may be put down to a stall.
fn excused_until(verdict: Option<&EndpointHealth>, now: Mono) -> Option<Mono> {
    match verdict {
        Some(was) if was.health == Health::Down => None,
        Some(was) if was.health == Health::Unknown => Some(was.since + STALL_MAX).filter(|until| *until > now),
        _ => Some(now + STALL_MAX),
    }
}

/// Whether some probers see the endpoint failing, and all of those by timeouts.
fn only_times_out(probers: &[Prober<'_>], endpoint: usize) -> bool {
    let failing = probers.iter().filter(|(_, report)| report.targets.get(endpoint) == Some(&TargetState::Failing));
    failing.map(|(_, report)| times_out(report, endpoint)).reduce(|a, b| a && b) == Some(true)
}

fn times_out(report: &VantageReport, endpoint: usize) -> bool {
    report.cause(endpoint).is_some_and(ProbeFailure::is_timeout)
}

/// The endpoints of the services that have suspect ones in two providers, or in their only one. This keeps the check
/// cheap.
fn candidates(fleet: &Fleet, is_suspect: &impl Fn(usize) -> Option<bool>) -> BTreeMap<ServiceIx, Vec<usize>> {
    let width = fleet.providers.len().max(1);
    let mut cells: Vec<Option<bool>> = vec![None; fleet.services.len() * width];
    for (i, e) in fleet.endpoints.iter().enumerate() {
        let cell = &mut cells[e.service.at() * width + fleet.provider_of(e.region).at()];
        *cell = is_suspect(i).max(*cell);
    }
    let is_candidate = |own: &[Option<bool>]| {
        let providers = || own.iter().flatten();
        providers().filter(|suspect| **suspect).count() >= providers().count().clamp(1, 2)
    };
    let suspect: Vec<bool> = cells.chunks(width).map(is_candidate).collect();
    let mut found: BTreeMap<ServiceIx, Vec<usize>> = BTreeMap::new();
    if suspect.contains(&true) {
        for (i, e) in fleet.endpoints.iter().enumerate().filter(|(_, e)| suspect[e.service.at()]) {
            found.entry(e.service).or_default().extend(is_suspect(i).map(|_| i));
        }
    }
    found
}

/// How many failure domains have slow responses or timeouts.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Extent {
    /// At most one.
    Local,
    Partial,
    /// All that respond, and they are several.
    Everywhere,
}

/// The domains are the providers, or the regions of a service that responds in only one provider.
///
/// INVARIANT: the probers of one domain alone never make a slowdown shared, since the problem could be their own
/// (test `slow_provider_is_left_although_its_probers_see_everything_slow`).
fn extent(fleet: &Fleet, endpoints: &[usize], probers: &[Prober<'_>]) -> Extent {
    let providers: BTreeSet<_> = endpoints.iter().map(|e| fleet.provider_of(fleet.endpoints[*e].region)).collect();
    let domain = |region: RegionIx| if providers.len() > 1 { fleet.provider_of(region).at() } else { region.at() };
    // By the endpoints' domain and the probers': slow responses, and all responses.
    let mut counts: BTreeMap<usize, BTreeMap<usize, (u64, u64)>> = BTreeMap::new();
    for e in endpoints {
        for (region, report) in probers {
            let slow = match report.targets.get(*e) {
                Some(TargetState::Slow) => 1,
                Some(TargetState::Failing) if times_out(report, *e) => 1,
                Some(TargetState::Ok | TargetState::UserPath) => 0,
                Some(TargetState::Failing | TargetState::Unseen) | None => continue,
            };
            let by_prober = counts.entry(domain(fleet.endpoints[*e].region)).or_default();
            let count = by_prober.entry(domain(*region)).or_default();
            *count = (count.0 + slow, count.1 + 1);
        }
    }
    let is_affected = |by_prober: &BTreeMap<usize, (u64, u64)>| {
        let worst = by_prober.values().max().copied().unwrap_or_default();
        let (slow, all) = by_prober.values().fold((0, 0), |sum, count| (sum.0 + count.0, sum.1 + count.1));
        slow > worst.0 && (slow - worst.0) * SLOW_ONE_IN >= all - worst.1
    };
    if counts.values().filter(|by_prober| by_prober.values().any(|(slow, _)| *slow > 0)).count() < 2 {
        Extent::Local
    } else if counts.values().all(is_affected) {
        Extent::Everywhere
    } else {
        Extent::Partial
    }
}

pub(crate) fn findings(state: &PlannerState, fleet: &Fleet) -> Vec<Finding> {
    let finding = |s: &SharedSlowdown| {
        let name = fleet.services.get(s.service.at())?.name.to_string();
        let evidence =
            "responses are slow or fail in all its providers, so no region loses traffic for that".to_owned();
        Some(Finding { kind: "service", name, status: "impaired everywhere", since: s.since, evidence })
    };
    state.slowdowns.iter().filter(|s| s.is_confirmed()).filter_map(finding).collect()
}
