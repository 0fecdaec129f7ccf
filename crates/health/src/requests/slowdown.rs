//! Detects a slowdown of a service that all its regions share, such as that of a common dependency, network or host.
//!
//! It never hits all regions equally at any one moment, so some region always looks worse than some other. No comparison
//! between regions means anything until it is over, and `shared` discards them. Probers and edges each miss
//! some: a starved host can answer its few probes in time while real requests time out.
//!
//! A *stall* is a slowdown in which probes time out. A failure *domain* is a provider or, for a service in only one
//! provider, a region.
//!
//! The first slowness or errors of a service get 2 s to appear elsewhere before anything is Degraded. A stall that
//! outlasts the limit is an outage, and so is a stall of the only live region. The regions may then recover at
//! different times, and traffic moves to those that are first.

use crate::inputs::Inputs;
use crate::voters::eligibility::not_eligible;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::{
    EndpointHealth, Finding, Fleet, Health, Millis, Mono, PlannerState, ProbeFailure, RegionIx, ServiceIx,
    SharedSlowdown, TargetState, TrafficStats, VantageReport,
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
/// Timeouts count again this long after the probers last saw a stall everywhere. Not all endpoints recover together.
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
    /// The indexes of the endpoints whose only failures are timeouts that a slowdown explains.
    pub(crate) stalled: Vec<usize>,
}

/// The extent of the symptoms that probers see.
#[derive(Default)]
struct Extents {
    /// [`Extent::Local`] for those that are missing.
    services: BTreeMap<ServiceIx, Extent>,
    /// With all services pooled, if most of them have symptoms in several providers or their only one. A stall of hosts or
    /// networks reaches every service, but a small one has too few endpoints to show it everywhere.
    fleet: Extent,
}

/// `probed` describes the endpoint of that index, or is `None` for one that does not count. `measured` is what
/// the edges see. `first_signs` has the services with a sign that could soon make a region or endpoint Degraded.
pub(crate) fn evaluate(
    inputs: &Inputs<'_>,
    probed: impl Fn(usize) -> Option<Probed>,
    measured: &BTreeMap<ServiceIx, Extent>,
    first_signs: &BTreeSet<ServiceIx>,
) -> Slowdowns {
    let Inputs { fleet, view, before, now, .. } = *inputs;
    let reports = view.reports.iter().map(Option::as_ref).zip(&fleet.vantages);
    let eligible = reports.filter(|(report, _)| not_eligible(fleet, *report, now).is_none());
    let probers: Vec<Prober<'_>> = eligible.filter_map(|(report, vantage)| Some((vantage.region, report?))).collect();
    let excused = |e: usize| {
        let until = excused_until(before.endpoints.get(e), now)?;
        // A swept endpoint may fail by presumption alone, and then has no cause of its own.
        let is_failing = if inputs.swept[e] { probed(e)?.is_suspect } else { failures(&probers, e).next().is_some() };
        let only_times_out = is_failing && failures(&probers, e).all(|report| times_out(report, e));
        only_times_out.then_some(until)
    };
    // Sites that were unreachable already are no sign of a stall, just as those that are Down.
    let unreachable: BTreeSet<(RegionIx, ServiceIx)> =
        before.paths.iter().filter_map(|path| Some((path.to, path.service?))).collect();
    let is_unreachable = |e: usize| unreachable.contains(&(fleet.endpoints[e].region, fleet.endpoints[e].service));
    let may_stall = |e: usize| excused(e).is_some() && !is_unreachable(e);
    let is_suspect = |e: usize| probed(e).filter(|p| p.responds || may_stall(e)).map(|p| p.is_suspect);
    let has_signs = |(_, report): &Prober<'_>| {
        report.causes.iter().any(|(_, cause)| cause.is_timeout())
            || report.targets.iter().fold(false, |any, state| any | (*state == TargetState::Slow))
    };
    let mut seen = Extents::default();
    if probers.iter().any(has_signs) {
        seen = probed_extents(fleet, &probers, &is_suspect);
        if fleet.probing.has_sweep() {
            // Most results of the sweep are older than the stall, and would hide it in the fleet as a whole.
            let of_sample = |e: usize| if inputs.swept[e] { None } else { is_suspect(e) };
            seen.fleet = probed_extents(fleet, &probers, &of_sample).fleet;
        }
    }
    let next = |service: ServiceIx| {
        let earlier = before.slowdowns.binary_search_by_key(&service, |s| s.service).ok();
        let of = |extents: &BTreeMap<ServiceIx, Extent>| extents.get(&service).copied().unwrap_or_default();
        let by_probers = of(&seen.services).max(seen.fleet);
        advance(
            service,
            earlier.map(|at| before.slowdowns[at]),
            by_probers,
            of(measured),
            first_signs.contains(&service),
            now,
        )
    };
    let services: Vec<SharedSlowdown> = (0..fleet.services.len()).map(ServiceIx::from).filter_map(next).collect();
    for end in services.iter().flat_map(|s| [s.until, s.stalled_until]) {
        inputs.wake_at(end);
    }
    let mut stalled = Vec::new();
    // Errors that only edges see everywhere may be the retries of a real outage, so they excuse no timeouts.
    let stalling: BTreeSet<ServiceIx> = services.iter().filter(|s| s.stalled_until > now).map(|s| s.service).collect();
    if stalling.is_empty() {
        return Slowdowns { services, stalled };
    }
    for (i, e) in fleet.endpoints.iter().enumerate() {
        if stalling.contains(&e.service)
            && probed(i).is_some()
            && let Some(until) = excused(i)
        {
            stalled.push(i);
            inputs.wake_at(until);
        }
    }
    Slowdowns { services, stalled }
}

/// The service's slowdown, if any, given the `earlier` one and the extent that probers and edges see now.
fn advance(
    service: ServiceIx,
    earlier: Option<SharedSlowdown>,
    probed: Extent,
    measured: Extent,
    has_first_signs: bool,
    now: Mono,
) -> Option<SharedSlowdown> {
    let active = earlier.filter(|s| s.until > now);
    let onset = SharedSlowdown { service, since: now, until: now + SharedSlowdown::ONSET, stalled_until: Mono(0) };
    let goes_on = active.is_some_and(|s| s.is_confirmed() && now < s.since + PARTIAL_MAX);
    let required = if goes_on { Extent::Partial } else { Extent::Everywhere };
    if probed.max(measured) >= required {
        let earlier = active.unwrap_or(onset);
        let stalled_until = if probed == Extent::Stalled { now + TIMEOUT_AFTERMATH } else { earlier.stalled_until };
        return Some(SharedSlowdown { until: now + AFTERMATH, stalled_until, ..earlier });
    }
    // Keep an expired onset while the signs last, so that it delays verdicts only once.
    if active.is_some() || !has_first_signs {
        return active;
    }
    Some(if earlier.is_some() { SharedSlowdown::after_onset(service) } else { onset })
}

/// The extent of the problem that edges see in a service's measured `regions`, each with whether it is affected. It is
/// everywhere if it is in half of them and in each of their providers or, with one provider, in every region.
pub(crate) fn measured(fleet: &Fleet, regions: &[(RegionIx, bool)]) -> Extent {
    let affected = regions.iter().filter(|(_, affected)| *affected).count();
    if affected < 2 {
        return Extent::Local;
    }
    let mut providers: BTreeMap<_, bool> = BTreeMap::new();
    for (region, is_affected) in regions {
        *providers.entry(fleet.provider_of(*region)).or_default() |= is_affected;
    }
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

/// The reports in which the endpoint fails.
fn failures<'a>(probers: &[Prober<'a>], endpoint: usize) -> impl Iterator<Item = &'a VantageReport> {
    let reports = probers.iter().map(|(_, report)| *report);
    reports.filter(move |report| report.targets.get(endpoint) == Some(&TargetState::Failing))
}

fn times_out(report: &VantageReport, endpoint: usize) -> bool {
    report.cause(endpoint).is_some_and(ProbeFailure::is_timeout)
}

/// What the probers see. To keep it cheap, only services with suspects in two providers, or in their only one, are
/// compared.
fn probed_extents(fleet: &Fleet, probers: &[Prober<'_>], is_suspect: &impl Fn(usize) -> Option<bool>) -> Extents {
    let width = fleet.providers.len().max(1);
    let suspects: Vec<Option<bool>> = (0..fleet.endpoints.len()).map(is_suspect).collect();
    // Service × provider: whether any endpoint there is suspect, or `None` if none counts.
    let mut by_service = vec![None; fleet.services.len() * width];
    for (e, suspect) in fleet.endpoints.iter().zip(&suspects) {
        let cell = &mut by_service[e.service.at() * width + fleet.provider_of(e.region).at()];
        *cell = (*suspect).max(*cell);
    }
    let is_candidate = |own: &[Option<bool>]| {
        let providers = || own.iter().flatten();
        providers().filter(|suspect| **suspect).count() >= providers().count().clamp(1, 2)
    };
    let counted = || (0..suspects.len()).filter(|i| suspects[*i].is_some());
    let is_compared: Vec<bool> = by_service.chunks(width).map(is_candidate).collect();
    let mut candidates: BTreeMap<ServiceIx, Vec<usize>> = BTreeMap::new();
    for i in counted().filter(|i| is_compared[fleet.endpoints[*i].service.at()]) {
        candidates.entry(fleet.endpoints[i].service).or_default().push(i);
    }
    let responding = by_service.chunks(width).filter(|own| own.iter().any(Option::is_some)).count();
    let is_pooled = candidates.len() * 2 > responding;
    Extents {
        services: candidates.iter().map(|(service, own)| (*service, extent(fleet, own, probers))).collect(),
        fleet: if is_pooled { extent(fleet, &counted().collect::<Vec<_>>(), probers) } else { Extent::Local },
    }
}

/// How many failure domains have slow responses or timeouts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Extent {
    /// At most one.
    #[default]
    Local,
    Partial,
    /// All that respond, and they are several.
    Everywhere,
    /// Everywhere, and half of the probes of every region are affected. Only probers see this.
    Stalled,
}

/// The responses that some probers got from some endpoints. Ordered by `slow` first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Responses {
    /// Slow responses and timeouts.
    slow: u64,
    all: u64,
}

impl Responses {
    fn include(&mut self, other: Self) {
        self.slow += other.slow;
        self.all += other.all;
    }

    fn are_slow(self) -> bool {
        self.slow > 0 && self.slow * SLOW_ONE_IN >= self.all
    }
}

/// Whether `domain` is slow for its own probers, or for all probers without the domain that sees most slow responses.
fn is_affected(domain: usize, by_prober: &BTreeMap<usize, Responses>) -> bool {
    let worst = by_prober.values().max().copied().unwrap_or_default();
    let slow: u64 = by_prober.values().map(|responses| responses.slow).sum();
    let all: u64 = by_prober.values().map(|responses| responses.all).sum();
    let without_worst = Responses { slow: slow - worst.slow, all: all - worst.all };
    without_worst.are_slow() || by_prober.get(&domain).is_some_and(|own| own.are_slow())
}

/// By the region of the `endpoints`: the responses that each of the `probers` got.
fn responses_by_region(
    fleet: &Fleet,
    endpoints: &[usize],
    probers: &[Prober<'_>],
) -> BTreeMap<RegionIx, Vec<Responses>> {
    let mut by_region: BTreeMap<RegionIx, Vec<Responses>> = BTreeMap::new();
    for &endpoint in endpoints {
        let region = fleet.endpoints[endpoint].region;
        let by_prober = by_region.entry(region).or_insert_with(|| vec![Responses::default(); probers.len()]);
        for ((_, report), responses) in probers.iter().zip(by_prober) {
            responses.slow += match report.targets.get(endpoint) {
                Some(TargetState::Slow) => 1,
                Some(TargetState::Failing) if times_out(report, endpoint) => 1,
                Some(TargetState::Ok | TargetState::UserPath) => 0,
                Some(TargetState::Failing | TargetState::Unseen) | None => continue,
            };
            responses.all += 1;
        }
    }
    by_region
}

/// The domains are the providers, or the regions of a service that responds in only one provider.
///
/// INVARIANT: the probers of one domain alone never show that another is affected, since the problem could be their own
/// (test `slow_provider_is_left_although_its_probers_see_everything_slow`).
fn extent(fleet: &Fleet, endpoints: &[usize], probers: &[Prober<'_>]) -> Extent {
    let by_region = responses_by_region(fleet, endpoints, probers);
    let providers: BTreeSet<_> = by_region.keys().map(|region| fleet.provider_of(*region)).collect();
    let domain = |region: RegionIx| if providers.len() > 1 { fleet.provider_of(region).at() } else { region.at() };
    // By the endpoints' domain and the probers'.
    let mut counts: BTreeMap<usize, BTreeMap<usize, Responses>> = BTreeMap::new();
    let mut is_every_region_half_slow = true;
    for (region, by_prober) in &by_region {
        let mut total = Responses::default();
        for ((from, _), responses) in probers.iter().zip(by_prober).filter(|(_, responses)| responses.all > 0) {
            counts.entry(domain(*region)).or_default().entry(domain(*from)).or_default().include(*responses);
            total.include(*responses);
        }
        is_every_region_half_slow &= total.slow * 2 >= total.all;
    }

    let slow_domains = counts.values().filter(|by_prober| by_prober.values().any(|responses| responses.slow > 0));
    if slow_domains.count() < 2 {
        Extent::Local
    } else if !counts.iter().all(|(domain, by_prober)| is_affected(*domain, by_prober)) {
        Extent::Partial
    } else if is_every_region_half_slow {
        Extent::Stalled
    } else {
        Extent::Everywhere
    }
}

/// A stall of hosts or networks reaches every service. In a fleet with a sweep, more than this many are one finding.
const LISTED_SERVICES_MAX: usize = 16;

/// One finding for each service that is impaired everywhere, or one for many.
#[must_use]
pub fn findings(state: &PlannerState, fleet: &Fleet) -> Vec<Finding> {
    let finding = |name: String, since: Mono, evidence: &str| Finding {
        kind: "service",
        site: None,
        name,
        status: "impaired everywhere",
        since,
        evidence: format!("{evidence}, so no region loses traffic for that"),
    };
    let impaired: Vec<&SharedSlowdown> = state.slowdowns.iter().filter(|s| s.is_confirmed()).collect();
    if fleet.probing.has_sweep() && impaired.len() > LISTED_SERVICES_MAX {
        let since = impaired.iter().map(|s| s.since).min().unwrap_or_default();
        let evidence = format!("responses of {} services are slow or fail in all their providers", impaired.len());
        return vec![finding("traffic as a whole".to_owned(), since, &evidence)];
    }
    let of_service = |s: &SharedSlowdown| {
        let name = fleet.services.get(s.service.at())?.name.to_string();
        Some(finding(name, s.since, "responses are slow or fail in all its providers"))
    };
    impaired.into_iter().filter_map(of_service).collect()
}
