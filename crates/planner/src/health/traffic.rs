//! Passive health checks: evaluates a service in a region from the edges' real requests, regardless of probes.
//!
//! A passive failure concerns one service and never produces a verdict on a region or provider.

use super::quorum::{EndpointVotes, VoteOutcome};
use super::slowdown::{self, Extent, Probed, Slowdowns};
use std::collections::BTreeMap;
use tidegate_domain::{
    Bps, Diversion, EndpointHealth, EndpointIx, Fleet, FollowedFailure, Health, Millis, Mono, Observations, Outlier,
    PassiveFailure, PathFailure, PathFrom, PlannerState, RegionIx, ServiceIx, SharedSlowdown, Slowness, TrafficStats,
};

/// How long to wait before evaluating a region that took over traffic: one statistics window, so that no data from
/// before the move remains, plus one report interval.
pub(super) const OBSERVATION_TIME: Millis = Millis(TrafficStats::WINDOW.0 + 1_000);
/// A single edge's report never moves traffic.
const EDGES_MIN: u32 = 2;
/// Minimum number of failed requests. A few failures among few requests are noise.
pub(crate) const ERRORS_MIN: u64 = 5;
/// A region without traffic cannot be seen to recover, so it is retried after this long.
const HOLD: Millis = Millis(60_000);
/// Each relapse doubles [`HOLD`], at most this many times.
const RELAPSES_MAX: u8 = 5;

/// A shared slowdown causes timeouts, but a region with this error rate has a problem of its own.
const OUTAGE_RATE: Bps = Bps::clamped(9_000);
/// The error rate that starts the wait for a shared slowdown. It is low so that the wait overlaps with detection.
const FIRST_SIGNS_RATE: Bps = Bps::clamped(100);

/// Statistics from all edges by service and region, excluding endpoints that have their own rows.
pub(super) type RegionStats = BTreeMap<(ServiceIx, RegionIx), EdgeStats>;
/// Statistics from all edges for individual endpoints.
pub(super) type EndpointStats = BTreeMap<EndpointIx, EdgeStats>;

/// Statistics from all edges for one service in one region, or for one endpoint.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct EdgeStats {
    pub(super) edges: u32,
    degraded: u32,
    failing: u32,
    succeeding: u32,
    slow: u32,
    pub(super) issued: u64,
    pub(super) errors: u64,
    slow_requests: u64,
    slow_duration: u64,
    slow_baseline: u64,
    /// Most edges of some group see significantly fewer errors than the rest, so the region is not the cause.
    errors_contradicted: bool,
    /// Most edges of some group see it healthy and fast, so it is not slow either.
    slowness_contradicted: bool,
    /// The region shares a slowdown with all others, or may turn out to.
    is_excused: bool,
}

/// The problem that edges report for a region or endpoint, and how many report it.
pub(super) struct EdgeProblem {
    health: Health,
    affected: u32,
    pub(super) slowness: Option<Slowness>,
}

impl EdgeProblem {
    /// Merges this report with the previous failure. Returns `None` if the previous one stays unchanged.
    pub(super) fn merge(
        &self,
        previous: Option<&PassiveFailure>,
        service: ServiceIx,
        region: RegionIx,
        sum: &EdgeStats,
        now: Mono,
    ) -> Option<PassiveFailure> {
        let mut previous = previous.copied();
        // Slowness does not extend a Down that was caused by errors.
        if let Some(old) = previous.as_mut().filter(|old| self.slowness.is_some() && old.health == Health::Down) {
            if now < old.last_seen + hold(old) {
                return None;
            }
            old.health = Health::Healthy;
        }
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
        Some(PassiveFailure {
            service,
            region,
            health,
            since,
            last_seen: now,
            relapses,
            affected: self.affected,
            edges: sum.edges,
            rate: sum.rate(),
            slowness: self.slowness,
        })
    }
}

/// Ages a failure: it ends when it has not been seen for its hold time, and is dropped after twice that. Lowers `wake`
/// to the time of the next change.
pub(super) fn aged(failure: PassiveFailure, now: Mono, wake: &mut Option<Mono>) -> Option<PassiveFailure> {
    let hold = hold(&failure);
    let over = failure.last_seen + hold;
    let forgotten = failure.last_seen + Millis(2 * hold.0);
    if now >= forgotten {
        return None;
    }
    let has_ended = now >= over;
    let health = if has_ended { Health::Healthy } else { failure.health };
    let next_change = if has_ended { forgotten } else { over };
    *wake = Some(wake.map_or(next_change, |at| at.min(next_change)));
    Some(PassiveFailure { health, ..failure })
}

impl EdgeStats {
    fn add(&mut self, row: &TrafficStats) {
        self.edges = self.edges.saturating_add(row.edges);
        self.degraded = self.degraded.saturating_add(row.degraded);
        self.failing = self.failing.saturating_add(row.failing);
        self.succeeding = self.succeeding.saturating_add(row.succeeding);
        self.issued = self.issued.saturating_add(row.issued);
        self.errors = self.errors.saturating_add(row.errors);
        self.slow = self.slow.saturating_add(row.slow);
        self.slow_requests = self.slow_requests.saturating_add(row.slow_requests);
        self.slow_duration = self.slow_duration.saturating_add(row.slow_duration.0);
        self.slow_baseline = self.slow_baseline.saturating_add(row.slow_baseline.0);
        let with_errors = row.degraded.saturating_add(row.failing);
        self.slowness_contradicted |= row.edges > 0 && !is_majority(with_errors.saturating_add(row.slow), row.edges);
    }
    /// Compares one group's edges, which are included in this sum, with all the others. The difference must be
    /// significant, because among many groups a few requests will always succeed somewhere by chance.
    fn compare_group(&mut self, row: &TrafficStats) {
        let others = (self.issued.saturating_sub(row.issued), self.errors.saturating_sub(row.errors));
        let healthy = !is_majority(row.degraded.saturating_add(row.failing), row.edges);
        self.errors_contradicted |= healthy && TrafficStats::is_low_outlier((row.issued, row.errors), others);
    }
    pub(super) fn rate(&self) -> Bps {
        TrafficStats::rate(self.issued, self.errors)
    }
    /// Whether most requests succeed overall, so that it is at worst degraded.
    fn gets_through(&self) -> bool {
        self.edges >= EDGES_MIN && self.rate() < TrafficStats::FAILING_RATE && !self.admits_down()
    }
    /// Whether the edges' results are consistent with a Down verdict: of the edges that sent enough requests, at most
    /// half are currently succeeding. Also true if no edge sent enough requests.
    pub(super) fn admits_down(&self) -> bool {
        !is_majority(self.succeeding, self.edges)
    }
    /// Most edges find it slow.
    pub(super) fn is_slow(&self) -> bool {
        is_majority(self.slow, self.edges)
    }
    /// Whether it is slow, or has errors that may grow into a problem.
    fn has_first_signs(&self) -> bool {
        self.is_slow() || (self.errors > 1 && self.rate() >= FIRST_SIGNS_RATE)
    }
    /// Whether it is healthy enough to take over traffic, by error rate and, if `check_latency`, also by latency.
    pub(super) fn is_healthy(&self, check_latency: bool) -> bool {
        self.edges > 0 && self.rate() < TrafficStats::DEGRADED_RATE && !(check_latency && self.is_slow())
    }
    /// The problem that these statistics show on their own, if any. Slowness never makes anything Down.
    pub(super) fn problem(&self) -> Option<EdgeProblem> {
        let enough_errors = self.errors >= ERRORS_MIN;
        let with_errors = self.degraded.saturating_add(self.failing);
        let slow_or_failing = self.slow.saturating_add(if enough_errors { with_errors } else { 0 });
        let shows_errors = |affected: u32, rate: Bps| {
            enough_errors && !self.errors_contradicted && is_majority(affected, self.edges) && self.rate() >= rate
        };
        let is_outage = self.rate() >= OUTAGE_RATE && self.issued >= TrafficStats::SAMPLES_MIN;
        if self.edges < EDGES_MIN || (self.is_excused && !is_outage) {
            None
        } else if shows_errors(self.failing, TrafficStats::FAILING_RATE) {
            Some(EdgeProblem { health: Health::Down, affected: self.failing, slowness: None })
        } else if shows_errors(with_errors, TrafficStats::DEGRADED_RATE) {
            Some(EdgeProblem { health: Health::Degraded, affected: with_errors, slowness: None })
        } else if self.slow > 0 && !self.slowness_contradicted && is_majority(slow_or_failing, self.edges) {
            Some(EdgeProblem { health: Health::Degraded, affected: self.slow, slowness: Some(self.slowness()) })
        } else {
            None
        }
    }
    fn slowness(&self) -> Slowness {
        let requests = self.slow_requests.max(1);
        let mean = Millis(self.slow_duration / requests);
        let baseline = Millis(self.slow_baseline.div_ceil(requests));
        Slowness { mean, baseline }
    }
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
pub(super) fn hold(failure: &PassiveFailure) -> Millis {
    Millis(HOLD.0 << failure.relapses.min(RELAPSES_MAX))
}

/// When a failure ends, unless edges observe it again.
pub(crate) fn ends(failure: &PassiveFailure) -> Mono {
    failure.last_seen + hold(failure)
}

fn is_majority(count: u32, total: u32) -> bool {
    u64::from(count) * 2 > u64::from(total)
}

/// Aggregates edge statistics by region and by endpoint. Skips groups with a failed or suspected path to the region,
/// since their errors say nothing about the region itself.
pub(super) fn measured(view: &Observations, before: &PlannerState) -> (RegionStats, EndpointStats) {
    let lost = |t: &TrafficStats| {
        let here = (PathFrom::Group(t.group), t.region);
        PathFailure::blocking(&before.paths, t.group, t.service, t.region).is_some()
            || before.suspected_paths.iter().any(|p| (p.from, p.to) == here)
    };
    let regions = view.traffic.iter().map(|t| ((t.service, t.region), t));
    let endpoints = view.endpoints.iter().map(|row| (row.endpoint, &row.traffic));
    (summed(regions.filter(|(_, t)| !lost(t))), summed(endpoints.filter(|(_, t)| !lost(t))))
}

/// Sums all groups for each key, and notes whether any group contradicts the rest.
fn summed<'a, K: Ord>(rows: impl Iterator<Item = (K, &'a TrafficStats)> + Clone) -> BTreeMap<K, EdgeStats> {
    let mut sums: BTreeMap<K, EdgeStats> = BTreeMap::new();
    for (key, row) in rows.clone() {
        sums.entry(key).or_default().add(row);
    }
    for (key, row) in rows {
        if let Some(sum) = sums.get_mut(&key) {
            sum.compare_group(row);
        }
    }
    sums
}

/// Discards the timeouts, slow votes and edges' problems of each service that is impaired everywhere. Returns those
/// slowdowns.
///
/// INVARIANT: a shared slowdown makes no region Degraded (test `shared_stalls_during_a_drain_and_restore_move_nothing`).
pub(super) fn discard_shared(
    fleet: &Fleet,
    view: &Observations,
    sums: &mut RegionStats,
    endpoint_stats: &mut EndpointStats,
    counts: &mut [EndpointVotes],
    before: &PlannerState,
    now: Mono,
) -> Slowdowns {
    let state = |i: usize| {
        let responds = matches!(counts[i].outside_region, VoteOutcome::Healthy | VoteOutcome::Slow);
        (!counts[i].idle).then_some(Probed { responds, is_suspect: !counts[i].all_healthy })
    };
    let voted_slow = fleet.endpoints.iter().zip(&*counts).filter(|(_, c)| c.outside_region == VoteOutcome::Slow);
    let sites = sums.iter().filter(|(_, sum)| sum.has_first_signs()).map(|((service, _), _)| *service);
    let outliers = endpoint_stats.keys().filter_map(|e| Some(fleet.endpoints.get(e.at())?.service));
    let first_signs = voted_slow.map(|(e, _)| e.service).chain(sites).chain(outliers).collect();
    let slowdowns = slowdown::evaluate(fleet, view, before, state, &measured_extents(fleet, sums), &first_signs, now);
    for i in &slowdowns.stalled {
        counts[*i].excuse_timeouts();
    }
    if slowdowns.services.is_empty() {
        return slowdowns;
    }
    let active = |service| {
        let at = slowdowns.services.binary_search_by_key(&service, |s| s.service).ok()?;
        Some(slowdowns.services[at]).filter(|s| s.until > now)
    };
    for ((service, _), sum) in sums {
        // Lasting errors of a few percent elsewhere must not hide a region that fails most requests.
        let applies = |s: SharedSlowdown| {
            s.stalled_until > now || now < s.since + slowdown::PARTIAL_MAX || sum.rate() < TrafficStats::FAILING_RATE
        };
        sum.is_excused = active(*service).is_some_and(applies);
    }
    for (endpoint, sum) in endpoint_stats {
        sum.is_excused = fleet.endpoints.get(endpoint.at()).is_some_and(|e| active(e.service).is_some());
    }
    for (_, count) in fleet.endpoints.iter().zip(counts).filter(|(e, _)| active(e.service).is_some()) {
        for outcome in [&mut count.outside_region, &mut count.outside_provider] {
            if *outcome == VoteOutcome::Slow {
                *outcome = VoteOutcome::Healthy;
            }
        }
    }
    slowdowns
}

/// The extent of each service's errors and slowness at the edges. Slowness does not count beside a failing region,
/// whose retries may be its cause.
fn measured_extents(fleet: &Fleet, sums: &RegionStats) -> BTreeMap<ServiceIx, Extent> {
    let sums: Vec<_> = sums.iter().collect();
    let extent = |own: &[(&(ServiceIx, RegionIx), &EdgeStats)]| {
        let check_latency = own.iter().all(|(_, sum)| sum.rate() < TrafficStats::FAILING_RATE);
        let is_affected =
            |sum: &EdgeStats| (sum.errors >= ERRORS_MIN && !sum.is_healthy(false)) || (check_latency && sum.is_slow());
        let regions: Vec<_> = own.iter().map(|((_, region), sum)| (*region, is_affected(sum))).collect();
        let ((service, _), _) = own[0];
        (*service, slowdown::measured(fleet, &regions))
    };
    sums.chunk_by(|((service, _), _), ((next_service, _), _)| service == next_service).map(extent).collect()
}

/// The result of [`evaluate`].
pub(super) struct PassiveFailures {
    pub(super) failures: Vec<PassiveFailure>,
    /// The next time at which they could change without new input.
    pub(super) wake: Option<Mono>,
}

/// Returns the current passive failures.
///
/// INVARIANT: a new failure needs all of these (test `passive_failure_requires_all_conditions`):
/// - At least two edges sent enough requests, and most of them see the problem.
/// - No client group has significantly better results.
/// - A sibling region is healthy, and not only for other edges.
pub(super) fn evaluate(
    fleet: &Fleet,
    sums: &RegionStats,
    rows: &[TrafficStats],
    counts: &[EndpointVotes],
    before: &PlannerState,
    followed: &[FollowedFailure],
    now: Mono,
) -> PassiveFailures {
    let endpoints = &before.endpoints;
    let received = &before.diversions;
    let before = &before.passive_failures;
    let mut found: BTreeMap<(ServiceIx, RegionIx), PassiveFailure> =
        before.iter().map(|f| ((f.service, f.region), *f)).collect();
    // If probers see it failing, they will see it recover too, so it need not wait out the hold time.
    found.retain(|&(service, region), _| {
        let through = sums.get(&(service, region)).is_some_and(EdgeStats::gets_through);
        !is_seen_down(fleet, counts, service, region, through)
    });
    for (&key, sum) in sums {
        let (service, region) = key;
        let Some(problem) = sum.problem() else { continue };
        let stored = before.iter().find(|f| (f.service, f.region) == key);
        let is_active = stored.is_some_and(|f| f.health != Health::Healthy);
        let is_slow = problem.slowness.is_some();
        if is_seen_down(fleet, counts, service, region, sum.gets_through())
            || (!is_active && suppresses_failure(followed, received, service, region, problem.health, now))
            // Endpoints with a stored failure are recovering from that, not from failed health checks.
            || (stored.is_none() && has_just_recovered(fleet, endpoints, counts, key, now))
            || !has_healthy_sibling(fleet, counts, sums, before, service, region, is_slow)
            || (sum.rate() < OUTAGE_RATE && fails_everywhere(fleet, rows, service, region, is_slow))
        {
            continue;
        }
        if let Some(failure) = problem.merge(found.get(&key), service, region, sum, now) {
            found.insert(key, failure);
        }
    }
    // If the requests fail wherever they go, the original region is no worse than the others and may be refilled.
    for failure in found.values_mut().filter(|f| f.health == Health::Degraded) {
        if followed.iter().any(|f| (f.service, f.from) == (failure.service, failure.region)) {
            failure.health = Health::Healthy;
        }
    }
    let mut wake = None;
    let failures = found.into_values().filter_map(|f| aged(f, now, &mut wake)).collect();
    PassiveFailures { failures, wake }
}

/// Whether the site's endpoints are recovering from failed health checks, or just have. The statistics then still hold
/// the errors of that outage.
fn has_just_recovered(
    fleet: &Fleet,
    healths: &[EndpointHealth],
    counts: &[EndpointVotes],
    site: (ServiceIx, RegionIx),
    now: Mono,
) -> bool {
    let all = fleet.endpoints.iter().zip(healths.iter().zip(counts));
    let mut own = all.filter(|(e, _)| (e.service, e.region) == site).map(|(_, state)| state);
    let recovers = |(h, votes): (&EndpointHealth, &EndpointVotes)| match h.health {
        Health::Down => h.healthy_since.is_some() || !votes.outside_region.is_down(),
        Health::Healthy => h.recoveries > 0 && now < h.since + TrafficStats::WINDOW,
        // Probers disagree for a moment when an endpoint comes back.
        Health::Unknown => super::transition::has_failed(h) && now < h.since + TrafficStats::WINDOW,
        Health::Degraded => false,
    };
    // Endpoints are probed at different moments, so some may still be voted Down.
    own.clone().any(recovers) && own.all(|state| state.0.health == Health::Down || recovers(state))
}

/// Whether the probers see every endpoint of the service in the region failing. If requests are getting
/// through, the vote must be strong (nearly unanimous). The quorum can come from the voters outside the region or from
/// those outside its provider, because with two clouds down the first set may be unable to reach one.
fn is_seen_down(fleet: &Fleet, counts: &[EndpointVotes], service: ServiceIx, region: RegionIx, through: bool) -> bool {
    let all = fleet.endpoints.iter().zip(counts);
    let mut own = all.filter(|(e, c)| (e.service, e.region) == (service, region) && !c.idle).peekable();
    own.peek().is_some()
        && own.all(|(_, c)| {
            let found = [c.outside_region, c.outside_provider];
            if through {
                found.iter().any(|f| f.is_strong())
            } else {
                found.iter().any(|f| f.is_down()) || c.outside_region == VoteOutcome::Unconfirmed
            }
        })
}

/// Whether the service is healthy in another region according to the edges (and not slow, if `check_latency`). If they
/// measured no other region, it is enough that probers see another region healthy and that it has no passive failure.
/// If every measured region has errors, the service or its requests are the cause, and moving would not help.
fn has_healthy_sibling(
    fleet: &Fleet,
    counts: &[EndpointVotes],
    sums: &RegionStats,
    before: &[PassiveFailure],
    service: ServiceIx,
    region: RegionIx,
    check_latency: bool,
) -> bool {
    let mut others = sums.iter().filter(|((s, r), _)| *s == service && *r != region).peekable();
    if others.peek().is_some() {
        return others.any(|(_, sum)| sum.is_healthy(check_latency));
    }
    let has_failure = |r: RegionIx| before.iter().any(|b| (b.service, b.region) == (service, r));
    let seen_healthy = |(e, c): (&tidegate_domain::Endpoint, &EndpointVotes)| {
        let elsewhere = e.service == service && e.region != region && !has_failure(e.region);
        elsewhere && matches!(c.outside_region, VoteOutcome::Healthy)
    };
    fleet.endpoints.iter().zip(counts).any(seen_healthy)
}

/// Whether the client groups that use the region have the problem in every region that they use, in several providers.
/// Their own edges are then the likely cause, whatever other groups see.
fn fails_everywhere(
    fleet: &Fleet,
    rows: &[TrafficStats],
    service: ServiceIx,
    region: RegionIx,
    check_latency: bool,
) -> bool {
    let own = rows.iter().filter(|t| t.service == service);
    let groups: Vec<_> = own.clone().filter(|t| t.region == region).map(|t| t.group).collect();
    let others = summed(own.filter(|t| t.region != region && groups.contains(&t.group)).map(|t| (t.region, t)));
    others.keys().any(|other| fleet.provider_of(*other) != fleet.provider_of(region))
        && !others.values().any(|sum| sum.is_healthy(check_latency))
}

/// The passive health check signal for one endpoint, or for its service and region.
#[derive(Debug, Clone, Copy)]
pub(super) struct PassiveSignal {
    /// The status of its passive failure: Healthy if one has ended, `None` if none is stored.
    pub(super) status: Option<Health>,
    /// The failure concerns only this endpoint, not its region.
    pub(super) is_outlier: bool,
    /// Requests are getting through, so it is at worst degraded.
    through: bool,
    /// The edges do not contradict a Down.
    pub(super) admits_down: bool,
    /// Some recent request to the region failed.
    pub(super) has_errors: bool,
}

impl PassiveSignal {
    const NONE: Self = Self { status: None, is_outlier: false, through: false, admits_down: true, has_errors: false };
    /// Lowers Down to Degraded, for when it would be part of a mass failure, so that traffic leaves in steps. Returns
    /// `None` if nothing changes.
    pub(super) fn softened(self) -> Option<Self> {
        (self.status == Some(Health::Down)).then_some(Self { status: Some(Health::Degraded), through: true, ..self })
    }
}

/// The signal for each endpoint, by index.
pub(super) fn by_endpoint(
    fleet: &Fleet,
    failures: &[PassiveFailure],
    outliers: &[Outlier],
    sums: &RegionStats,
    endpoint_stats: &EndpointStats,
) -> Vec<PassiveSignal> {
    if failures.is_empty() && outliers.is_empty() && sums.is_empty() && endpoint_stats.is_empty() {
        return vec![PassiveSignal::NONE; fleet.endpoints.len()];
    }
    let statuses: BTreeMap<(ServiceIx, RegionIx), Health> =
        failures.iter().map(|b| ((b.service, b.region), b.health)).collect();
    let signal = |e: &tidegate_domain::Endpoint| {
        let site = (e.service, e.region);
        let sum = sums.get(&(e.service, e.region));
        PassiveSignal {
            status: statuses.get(&site).copied(),
            is_outlier: false,
            through: sum.is_some_and(EdgeStats::gets_through),
            admits_down: sum.is_none_or(EdgeStats::admits_down),
            has_errors: sum.is_some_and(|sum| sum.errors > 0),
        }
    };
    let mut signals: Vec<PassiveSignal> = fleet.endpoints.iter().map(signal).collect();
    for (endpoint, sum) in endpoint_stats {
        if let Some(signal) = signals.get_mut(endpoint.at()) {
            signal.through = sum.gets_through();
            signal.admits_down = sum.admits_down();
            signal.has_errors |= sum.errors > 0;
        }
    }
    for Outlier { endpoint, failure } in outliers {
        let Some(signal) = signals.get_mut(endpoint.at()) else { continue };
        // A region's failure applies to all of its endpoints.
        if !matches!(signal.status, Some(Health::Degraded | Health::Down)) {
            signal.status = Some(failure.health);
            signal.is_outlier = true;
        }
    }
    signals
}

/// The worse of the vote outcome and the passive signal. A passive Down is never strong, because a mass failure also
/// needs the probers. When some requests fail at random and most succeed, the probers' votes are random too and are
/// treated as Slow; otherwise a region with one third errors would flap between Down and Unknown.
pub(super) fn worse(finding: VoteOutcome, edges: PassiveSignal) -> VoteOutcome {
    match (edges.status, finding) {
        (
            Some(Health::Degraded),
            VoteOutcome::Down { strong: false } | VoteOutcome::NoQuorum | VoteOutcome::Unconfirmed,
        ) if edges.through => VoteOutcome::Slow,
        (None | Some(Health::Healthy | Health::Unknown), _) | (Some(_), VoteOutcome::Down { .. }) => finding,
        (Some(Health::Down), _) => VoteOutcome::Down { strong: false },
        (Some(Health::Degraded), VoteOutcome::Healthy | VoteOutcome::Slow) => VoteOutcome::Slow,
        (Some(Health::Degraded), VoteOutcome::NoQuorum | VoteOutcome::Unconfirmed) => finding,
    }
}
