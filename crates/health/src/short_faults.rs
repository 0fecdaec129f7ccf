//! Stage 6: times the faults of each service in each region, for as long as they are short.
//!
//! A fault begins when an endpoint's verdict leaves Healthy, or when a client group's path fails. It lasts until all
//! that failed since then passes its checks again. An endpoint that was failing before does not prolong it.
//!
//! A fault has no entry once it has lasted a minute, or if this server did not see it begin. Whatever reads the entries
//! is more cautious without one, so a restart never shortens a wait.

use crate::inputs::Inputs;
use crate::transition::{PRESUMED_HEALTHY, never_had_quorum};
use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::{
    Detour, EndpointHealth, GroupIx, Health, Millis, Mono, PathFailure, PathFrom, RegionIx, ServiceIx, ShortFault,
};

/// Clients give up on a hung backend after about this long. Proxies report no error for their requests, so a longer fault
/// is assumed to have failed some.
const CLIENT_TIMEOUT: Millis = Millis(10_000);

/// One service in one region.
type Site = (ServiceIx, RegionIx);

/// How far something has recovered, best first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Progress {
    Recovered,
    /// It passes its checks, and waits out its recovery delay.
    Passing,
    Failing,
}

/// Returns the current short faults, given this evaluation's verdicts and path failures.
pub(crate) fn evaluate(inputs: &Inputs<'_>, endpoints: &[EndpointHealth], paths: &[PathFailure]) -> Vec<ShortFault> {
    let Inputs { fleet, view, before, now, .. } = *inputs;
    let site_of = |detour: &Detour| (fleet.classes[detour.class.at()].service, detour.region);
    let awaited: BTreeSet<Site> = before.detours.iter().map(site_of).collect();
    let next = |fault: ShortFault| {
        let site = (fault.service, fault.region);
        let progress = progress(inputs, &fault, endpoints, paths);
        Some((site, advance(inputs, fault, progress, awaited.contains(&site))?))
    };
    let mut faults: BTreeMap<Site, ShortFault> = before.short_faults.iter().copied().filter_map(next).collect();
    // Without load reports, nobody knows whether requests fail.
    let is_harmless = !view.measured_load.is_empty();
    for (service, region) in newly_failing(inputs, endpoints, paths) {
        if !faults.contains_key(&(service, region)) {
            faults.extend(next(ShortFault { service, region, since: now, passing_since: None, is_harmless }));
        }
    }
    if !faults.is_empty() {
        for site in sites_with_errors(inputs) {
            if let Some(fault) = faults.get_mut(&site) {
                fault.is_harmless = false;
            }
        }
    }
    faults.into_values().collect()
}

/// Whether what has failed at the site since `since` is part of a short fault in which no request failed.
pub(crate) fn is_harmless(inputs: &Inputs<'_>, service: ServiceIx, region: RegionIx, since: Mono) -> bool {
    let fault = ShortFault::find(&inputs.before.short_faults, service, region);
    fault.is_some_and(|fault| fault.is_harmless && fault.since <= since)
}

/// The sites at which an endpoint or a path has just begun to fail.
fn newly_failing(inputs: &Inputs<'_>, endpoints: &[EndpointHealth], paths: &[PathFailure]) -> BTreeSet<Site> {
    let Inputs { before, now, .. } = *inputs;
    let site_of = |endpoint: usize| (inputs.service_of(endpoint), inputs.region_of(endpoint));
    let mut sites = BTreeSet::new();
    for (endpoint, (was, is)) in before.endpoints.iter().zip(endpoints).enumerate() {
        if was.health == Health::Healthy && is.health != Health::Healthy && !never_had_quorum(is) {
            sites.insert(site_of(endpoint));
        }
    }
    // A server that has just started finds an old path failure in the same way as a new one.
    let was_watched = |endpoint: &usize| {
        let was = inputs.was(*endpoint);
        was.health == Health::Healthy && was.since + ShortFault::LENGTH_MAX <= now
    };
    let is_new = |path: &&PathFailure| PathFailure::find(&before.paths, path.from, path.to, path.service).is_none();
    for path in paths.iter().filter(|path| matches!(path.from, PathFrom::Group(_))).filter(is_new) {
        let affected: Vec<usize> = match path.service {
            Some(service) => inputs.endpoints_at(service, path.to).collect(),
            None => (0..endpoints.len()).filter(|endpoint| inputs.region_of(*endpoint) == path.to).collect(),
        };
        sites.extend(affected.into_iter().filter(was_watched).map(site_of));
    }
    sites
}

/// The worst progress among the endpoints and paths that have failed since the fault began.
fn progress(inputs: &Inputs<'_>, fault: &ShortFault, endpoints: &[EndpointHealth], paths: &[PathFailure]) -> Progress {
    let verdicts = inputs.endpoints_at(fault.service, fault.region).map(|endpoint| &endpoints[endpoint]);
    let involved = verdicts.filter(|verdict| verdict.since >= fault.since && !never_had_quorum(verdict));
    let of_endpoints = involved.map(|verdict| endpoint_progress(inputs, fault, verdict));

    let groups = (0..inputs.fleet.groups.len()).map(GroupIx::from);
    let failed_paths = groups.filter_map(|group| PathFailure::blocking(paths, group, fault.service, fault.region));
    let of_path = |path: &PathFailure| if path.healthy_since.is_some() { Progress::Passing } else { Progress::Failing };
    let of_paths = failed_paths.filter(|path| path.since >= fault.since).map(of_path);
    of_endpoints.chain(of_paths).max().unwrap_or(Progress::Recovered)
}

fn endpoint_progress(inputs: &Inputs<'_>, fault: &ShortFault, verdict: &EndpointHealth) -> Progress {
    if verdict.health == Health::Healthy {
        return Progress::Recovered;
    }
    // An endpoint that has recovered stays Down until the rest of its region has too. That is no relapse, unless the
    // region's own fault turns out to be long.
    let region_is_due = fault.since + ShortFault::LENGTH_MAX + inputs.fleet.rules.up_after;
    let awaits_region = verdict.health == Health::Down && fault.passing_since.is_some() && inputs.now < region_is_due;
    match verdict.healthy_since {
        None => Progress::Failing,
        Some(PRESUMED_HEALTHY) if !awaits_region => Progress::Failing,
        Some(_) => {
            inputs.wake_at(region_is_due);
            Progress::Passing
        }
    }
}

/// The fault's next state, or `None` if it has become long or nothing needs it any more.
fn advance(inputs: &Inputs<'_>, fault: ShortFault, progress: Progress, is_awaited: bool) -> Option<ShortFault> {
    let now = inputs.now;
    let rules = &inputs.fleet.rules;
    let passing_since = if progress == Progress::Failing { None } else { fault.passing_since.or(Some(now)) };
    let long_at = fault.since + ShortFault::LENGTH_MAX;
    if passing_since.unwrap_or(now) >= long_at {
        return None;
    }
    let is_harmless = fault.is_harmless && passing_since.unwrap_or(now) < fault.since + CLIENT_TIMEOUT;
    let fault = ShortFault { passing_since, is_harmless, ..fault };
    let forgotten_at = match fault.ends(rules.up_after) {
        None => long_at,
        Some(_) if progress == Progress::Passing => return Some(fault),
        // Traffic that cannot return yet, as during a pause, may do so until an ordinary failback takes over.
        Some(ends) if is_awaited => ends + rules.min_dwell.max(ShortFault::LENGTH_MAX),
        Some(ends) => ends,
    };
    inputs.wake_at(forgotten_at);
    (now < forgotten_at).then_some(fault)
}

/// The sites at which a clear share of some proxy's requests has just failed.
fn sites_with_errors<'a>(inputs: &Inputs<'a>) -> impl Iterator<Item = Site> + 'a {
    let view = inputs.view;
    let rows = view.traffic.iter().chain(view.endpoints.iter().map(|endpoint| &endpoint.traffic));
    let busy = rows.filter(|row| row.has_errors()).map(|row| (row.service, row.region));
    let suspected = view.signals.iter().filter(|signal| signal.has_errors);
    busy.chain(suspected.map(|signal| (signal.service, signal.region)))
}
