//! Passive health checks: finds the services whose requests fail in one region, regardless of probes.
//!
//! Response times are no evidence here. They change with the mix of requests, as when a few users open a slow report.
//!
//! One proxy's verdict degrades a region whose probes pass, even if no request has tested another region. Traffic then
//! leaves in steps, and `followed` undoes the first step if the errors go with it. This moves no application with local
//! data.

use super::stats::{EDGES_MIN, EdgeProblem, EdgeStats, OUTAGE_RATE, RegionStats, summed};
use crate::inputs::Inputs;
use crate::transition::has_failed;
use crate::votes::panel::EndpointVotes;
use crate::votes::tally::VoteOutcome;
use std::collections::BTreeMap;
use tidegate_domain::{
    Diversion, EndpointHealth, Fleet, FollowedFailure, Health, Millis, Mono, PassiveFailure, RegionIx, ServiceIx,
    TrafficStats,
};

/// How long to wait before evaluating a region that took over traffic: one statistics window, so that no data from
/// before the move remains, plus one report interval.
pub(crate) const OBSERVATION_TIME: Millis = Millis(TrafficStats::WINDOW.0 + 1_000);
/// A region without traffic cannot be seen to recover, so it is retried after this long.
const HOLD: Millis = Millis(60_000);
/// Each relapse doubles [`HOLD`], at most this many times.
const RELAPSES_MAX: u8 = 5;

/// One service in one region.
type Site = (ServiceIx, RegionIx);

impl EdgeProblem {
    /// Merges this report with the previous failure.
    pub(crate) fn merge(
        &self,
        previous: Option<&PassiveFailure>,
        service: ServiceIx,
        region: RegionIx,
        sum: &EdgeStats,
        now: Mono,
    ) -> PassiveFailure {
        let (since, relapses, health) = match previous {
            // Keep the worse status until it expires.
            Some(old) if old.health == Health::Down => (old.since, old.relapses, Health::Down),
            Some(old) if old.health == Health::Degraded && self.health == Health::Degraded => {
                (old.since, old.relapses, self.health)
            }
            Some(old) if old.health == Health::Degraded => (now, old.relapses, self.health),
            Some(old) => (now, (old.relapses + 1).min(RELAPSES_MAX), self.health),
            None => (now, 0, self.health),
        };
        PassiveFailure {
            service,
            region,
            health,
            since,
            last_seen: now,
            relapses,
            affected: self.affected,
            edges: sum.edges,
            rate: sum.rate(),
        }
    }
}

/// Ages a failure: it ends when it has not been seen for its hold time, and is dropped after twice that.
pub(crate) fn aged(failure: PassiveFailure, now: Mono) -> Option<PassiveFailure> {
    if now >= forgotten_at(&failure) {
        return None;
    }
    let health = if now >= ends(&failure) { Health::Healthy } else { failure.health };
    Some(PassiveFailure { health, ..failure })
}

fn forgotten_at(failure: &PassiveFailure) -> Mono {
    ends(failure) + hold(failure)
}

/// Requests an evaluation for when [`aged`] next changes the failure.
pub(crate) fn wake_to_age(inputs: &Inputs<'_>, failure: &PassiveFailure) {
    inputs.wake_at(ends(failure));
    inputs.wake_at(forgotten_at(failure));
}

/// Whether to suppress a new passive failure for the region: either it took over traffic too recently to be evaluated,
/// or the service's failure is known to follow its traffic.
fn suppresses_failure(
    followed: &[FollowedFailure],
    received: &[Diversion],
    service: ServiceIx,
    region: RegionIx,
    health: Health,
    now: Mono,
) -> bool {
    let mut diversions = received.iter().filter(|r| (r.service, r.to) == (service, region)).peekable();
    let follows = followed.iter().any(|f| f.service == service);
    // A region that took over no traffic and fails outright has a problem of its own.
    let own = health == Health::Down && diversions.peek().is_none();
    (follows && !own) || diversions.any(|r| r.at + OBSERVATION_TIME > now)
}

/// How long a failure stays active after edges last observed it.
pub(crate) fn hold(failure: &PassiveFailure) -> Millis {
    Millis(HOLD.0 << failure.relapses.min(RELAPSES_MAX))
}

/// When a failure ends, unless edges observe it again.
#[must_use]
pub fn ends(failure: &PassiveFailure) -> Mono {
    failure.last_seen + hold(failure)
}

/// Returns the current passive failures.
///
/// INVARIANT: a new failure needs all of these (test `passive_failure_requires_all_conditions`):
/// - Most edges see the problem, and they are at least two, or the only one has a verdict and the probes pass.
/// - No client group has significantly better results.
/// - A sibling region is healthy, and not only for other edges.
pub(crate) fn evaluate(
    inputs: &Inputs<'_>,
    sums: &RegionStats,
    counts: &[EndpointVotes],
    followed: &[FollowedFailure],
) -> Vec<PassiveFailure> {
    let Inputs { fleet, view, before, now, .. } = *inputs;
    let stored: BTreeMap<Site, PassiveFailure> =
        before.passive_failures.iter().map(|f| ((f.service, f.region), *f)).collect();
    let mut found = stored.clone();
    // If probers see it failing, they will see it recover too, so it need not wait out the hold time.
    found.retain(|site, _| !is_seen_down(inputs, counts, *site, sums.get(site).is_some_and(EdgeStats::gets_through)));
    for (&site, sum) in sums {
        let (service, region) = site;
        let Some(problem) = sum.problem() else { continue };
        let is_active = stored.get(&site).is_some_and(|f| f.health != Health::Healthy);
        if is_seen_down(inputs, counts, site, sum.gets_through())
            || (sum.edges < EDGES_MIN && !passes_checks(inputs, counts, site))
            || (!is_active && suppresses_failure(followed, &before.diversions, service, region, problem.health, now))
            // Endpoints with a stored failure are recovering from that, not from failed health checks.
            || (!stored.contains_key(&site) && has_just_recovered(inputs, counts, site))
            || !has_healthy_sibling(inputs, counts, sums, &stored, site)
            || (sum.rate() < OUTAGE_RATE && fails_everywhere(fleet, &view.traffic, service, region))
        {
            continue;
        }
        let failure = problem.merge(found.get(&site), service, region, sum, now);
        found.insert(site, failure);
    }
    // If the requests fail wherever they go, the original region is no worse than the others and may be refilled.
    for failure in found.values_mut().filter(|f| f.health == Health::Degraded) {
        if followed.iter().any(|f| (f.service, f.from) == (failure.service, failure.region)) {
            failure.health = Health::Healthy;
        }
    }
    let failures: Vec<PassiveFailure> = found.into_values().filter_map(|failure| aged(failure, now)).collect();
    for failure in &failures {
        wake_to_age(inputs, failure);
    }
    failures
}

/// Whether the site's live endpoints pass their checks. If not, the probers will see its recovery, which one edge cannot.
fn passes_checks(inputs: &Inputs<'_>, counts: &[EndpointVotes], (service, region): Site) -> bool {
    // The errors of an endpoint that went down earlier have left the window, unless a hold keeps it in the plan.
    let is_out = |endpoint: usize| {
        let was = inputs.was(endpoint);
        let out_at = was.since + TrafficStats::WINDOW;
        inputs.wake_at(out_at);
        was.health == Health::Down && out_at <= inputs.now
    };
    let mut in_use = inputs.endpoints_at(service, region).filter(|e| counts[*e].all_healthy || !is_out(*e)).peekable();
    in_use.peek().is_some() && in_use.all(|e| counts[e].idle || counts[e].all_healthy)
}

/// Whether the site's endpoints are recovering from failed health checks, or just have. The statistics then still hold
/// the errors of that outage.
fn has_just_recovered(inputs: &Inputs<'_>, counts: &[EndpointVotes], (service, region): Site) -> bool {
    let now = inputs.now;
    let mut own = inputs.endpoints_at(service, region).map(|endpoint| (inputs.was(endpoint), &counts[endpoint]));
    let recovers = |(h, votes): (EndpointHealth, &EndpointVotes)| match h.health {
        Health::Down => h.healthy_since.is_some() || !votes.outside_region.is_down(),
        Health::Healthy => h.recoveries > 0 && now < h.since + TrafficStats::WINDOW,
        // Probers disagree for a moment when an endpoint comes back.
        Health::Unknown => has_failed(&h) && now < h.since + TrafficStats::WINDOW,
        Health::Degraded => false,
    };
    // Endpoints are probed at different moments, so some may still be voted Down.
    own.clone().any(recovers) && own.all(|state| state.0.health == Health::Down || recovers(state))
}

/// Whether the probers see every endpoint of the service in the region failing. If requests are getting
/// through, the vote must be strong (nearly unanimous). The quorum can come from the voters outside the region or from
/// those outside its provider, because with two clouds down the first set may be unable to reach one.
fn is_seen_down(inputs: &Inputs<'_>, counts: &[EndpointVotes], (service, region): Site, through: bool) -> bool {
    let all = inputs.endpoints_at(service, region).map(|endpoint| &counts[endpoint]);
    let mut own = all.filter(|c| !c.idle).peekable();
    own.peek().is_some()
        && own.all(|c| {
            let found = [c.outside_region, c.outside_provider];
            if through {
                found.iter().any(|f| f.is_strong())
            } else {
                found.iter().any(|f| f.is_down()) || c.outside_region == VoteOutcome::Unconfirmed
            }
        })
}

/// Whether the service is healthy in another region according to the edges. If they measured no other region, it is
/// enough that probers see another region healthy and that it has no passive failure.
/// If every measured region has errors, the service or its requests are the cause, and moving would not help.
fn has_healthy_sibling(
    inputs: &Inputs<'_>,
    counts: &[EndpointVotes],
    sums: &RegionStats,
    stored: &BTreeMap<Site, PassiveFailure>,
    (service, region): Site,
) -> bool {
    let of_service = sums.range((service, RegionIx(0))..).take_while(|((other, _), _)| *other == service);
    let mut others = of_service.filter(|((_, other), _)| *other != region).peekable();
    if others.peek().is_some() {
        return others.any(|(_, sum)| sum.is_healthy());
    }
    inputs.endpoints_of(service).iter().any(|&endpoint| {
        let other = inputs.fleet.endpoints[endpoint].region;
        let is_elsewhere = other != region && !stored.contains_key(&(service, other));
        is_elsewhere && counts[endpoint].outside_region == VoteOutcome::Healthy
    })
}

/// Whether the client groups that use the region have the problem in every region that they use, in several providers.
/// Their own edges are then the likely cause, whatever other groups see.
fn fails_everywhere(fleet: &Fleet, rows: &[TrafficStats], service: ServiceIx, region: RegionIx) -> bool {
    let own = rows.iter().filter(|t| t.service == service);
    let groups: Vec<_> = own.clone().filter(|t| t.region == region).map(|t| t.group).collect();
    let others = summed(own.filter(|t| t.region != region && groups.contains(&t.group)).map(|t| (t.region, t)));
    others.keys().any(|other| fleet.provider_of(*other) != fleet.provider_of(region))
        && !others.values().any(EdgeStats::is_healthy)
}
