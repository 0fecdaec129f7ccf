//! Detects a slowdown of a service that all its regions share, such as that of a common dependency, network or host.
//!
//! It never hits all regions equally at any one moment, so some region always looks worse than some other. No comparison
//! between regions means anything until it is over, and `health::traffic` discards them.

use crate::health::not_eligible;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::{
    Finding, Fleet, Millis, Mono, Observations, PlannerState, RegionIx, ServiceIx, SharedSlowdown, TargetState,
    TrafficStats,
};

/// How long a slowdown outlasts its last sign: one window for the backlog to clear, and one to leave the statistics.
const AFTERMATH: Millis = Millis(2 * TrafficStats::WINDOW.0);
/// A failure domain is affected if one in this many of the responses to its probes is slow.
const SLOW_ONE_IN: u64 = 10;

/// The current slowdowns, and the next time at which one ends. `is_suspect` says whether any prober sees a problem with
/// the endpoint of that index; it is `None` for an endpoint that does not count.
pub(crate) fn evaluate(
    fleet: &Fleet,
    view: &Observations,
    before: &[SharedSlowdown],
    is_suspect: impl Fn(usize) -> Option<bool>,
    now: Mono,
) -> (Vec<SharedSlowdown>, Option<Mono>) {
    let mut found: BTreeMap<ServiceIx, SharedSlowdown> =
        before.iter().filter(|s| s.until > now).map(|s| (s.service, *s)).collect();
    let candidates = candidates(fleet, &is_suspect);
    if !candidates.is_empty() {
        let reports = view.reports.iter().take(fleet.vantages.len()).map(Option::as_ref).zip(&fleet.vantages);
        let eligible = reports.filter(|(report, _)| not_eligible(fleet, *report, now).is_none());
        let probers: Vec<_> = eligible.filter_map(|(report, v)| Some((v.region, report?.targets.as_slice()))).collect();
        for (service, endpoints) in candidates {
            if is_shared(fleet, &endpoints, &probers) {
                let until = now + AFTERMATH;
                found.entry(service).or_insert(SharedSlowdown { service, since: now, until }).until = until;
            }
        }
    }
    let wake = found.values().map(|s| s.until).min();
    (found.into_values().collect(), wake)
}

/// The endpoints of the services that have a suspect one in each of their providers. This keeps the check cheap.
fn candidates(fleet: &Fleet, is_suspect: &impl Fn(usize) -> Option<bool>) -> BTreeMap<ServiceIx, Vec<usize>> {
    let width = fleet.providers.len().max(1);
    let mut cells: Vec<Option<bool>> = vec![None; fleet.services.len() * width];
    for (i, e) in fleet.endpoints.iter().enumerate() {
        let cell = &mut cells[e.service.at() * width + fleet.provider_of(e.region).at()];
        *cell = is_suspect(i).max(*cell);
    }
    let suspect: Vec<bool> = cells.chunks(width).map(|own| !own.contains(&Some(false))).collect();
    let mut found: BTreeMap<ServiceIx, Vec<usize>> = BTreeMap::new();
    if suspect.contains(&true) {
        for (i, e) in fleet.endpoints.iter().enumerate().filter(|(_, e)| suspect[e.service.at()]) {
            found.entry(e.service).or_default().extend(is_suspect(i).map(|_| i));
        }
    }
    found
}

/// Whether the endpoints respond slowly in every failure domain in which they respond. The domains are the providers,
/// or the regions of a service that has only one provider.
///
/// INVARIANT: the probers of one domain alone never make another look slow, since the problem could be their own
/// (test `slow_provider_is_left_although_its_probers_see_everything_slow`).
fn is_shared(fleet: &Fleet, endpoints: &[usize], probers: &[(RegionIx, &[TargetState])]) -> bool {
    let providers: BTreeSet<_> = endpoints.iter().map(|e| fleet.provider_of(fleet.endpoints[*e].region)).collect();
    let domain = |region: RegionIx| if providers.len() > 1 { fleet.provider_of(region).at() } else { region.at() };
    // By the endpoints' domain and the probers': slow responses, and all responses.
    let mut counts: BTreeMap<usize, BTreeMap<usize, (u64, u64)>> = BTreeMap::new();
    for e in endpoints {
        for (region, targets) in probers {
            let slow = match targets.get(*e) {
                Some(TargetState::Slow) => 1,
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
    counts.len() > 1 && counts.values().all(is_affected)
}

pub(crate) fn findings(state: &PlannerState, fleet: &Fleet) -> Vec<Finding> {
    let finding = |s: &SharedSlowdown| {
        let name = fleet.services.get(s.service.at())?.name.to_string();
        let evidence =
            "probers see slow responses wherever it runs, so no region loses traffic for being slow".to_owned();
        Some(Finding { kind: "service", name, status: "slow everywhere", since: s.since, evidence })
    };
    state.slowdowns.iter().filter_map(finding).collect()
}
