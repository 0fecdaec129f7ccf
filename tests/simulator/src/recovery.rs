//! Checks recovery: after a repair, a location must be declared healthy and get its traffic back. Applies only while
//! neither the location nor its observers have a fault.

use crate::detection::{Detection, LAG, after_or_never};
use crate::faults::{FaultTarget, PlannedFault, impairs};
use crate::scenario::{Expect, FaultKind};
use crate::traffic_reduction::carried;
use crate::units::{MILLI, Nanos, SECOND};
use std::collections::BTreeMap;
use tidegate_domain::{Fleet, Health, Plan, ProviderIx, RegionIx, Subject, Verdict};

/// Number of results over which a prober keeps treating a target as intermittent.
const RESULTS: u64 = 20;
/// Time from a probe result to the server's verdict, including stalls on both sides.
const VERDICT_DELAY: Nanos = 3 * SECOND;
/// The edges' observation window, and how long a passive health check failure lasts after it. The latter doubles with
/// each relapse.
const SEEN_FOR: Nanos = 5 * SECOND;
const PASSIVE_EJECTION: Nanos = 60 * SECOND;
const RELAPSES_MAX: u64 = 5;

/// The state of one provider and everything in it.
#[derive(Debug, Clone, Copy)]
struct ProviderRecovery {
    /// Since when it has had no fault. `None` while it has one.
    healthy_since: Option<Nanos>,
    /// Possible passive health check failures so far, one per minute of fault. Each lengthens the next ejection.
    passive_failures: u64,
    /// How much longer than usual its endpoints may be held down, because they failed repeatedly.
    hold_down: Nanos,
}

/// A server's unhealthy verdict on a subject.
#[derive(Debug, Clone, Copy)]
struct UnhealthyVerdict {
    health: Health,
    since: Nanos,
    /// Whether it was already counted as false.
    wrong: bool,
}

/// A provider's recovery after its own repair or that of its observers.
#[derive(Debug, Clone)]
struct RecoveryPeriod {
    provider: ProviderIx,
    from: Nanos,
    to: Nanos,
    /// When the leader no longer had an unhealthy verdict on it.
    healthy_at: Option<Nanos>,
    /// The leader's last unhealthy verdict.
    last: Option<(Subject, Health)>,
}

/// The traffic a location carried when a fault began there.
#[derive(Debug, Clone)]
struct TrafficBaseline {
    target: FaultTarget,
    /// The end of the fault.
    repaired_at: Nanos,
    before: u64,
    /// Whether its traffic dropped.
    dropped: bool,
    /// How long the fleet was fault-free without the traffic returning.
    waited: Nanos,
    /// Whether its traffic is back at the baseline.
    regained: bool,
}

#[derive(Debug, Default)]
pub(crate) struct RecoveryChecker {
    end: Nanos,
    /// By provider index.
    providers: Vec<ProviderRecovery>,
    /// Since when all servers and all but at most one prober have been healthy.
    observers_healthy_since: Option<Nanos>,
    /// By server.
    verdicts: Vec<BTreeMap<Subject, UnhealthyVerdict>>,
    returns: Vec<RecoveryPeriod>,
    /// By fault index.
    loads: BTreeMap<usize, TrafficBaseline>,
}

/// Whether a fault affects part of a provider or the paths to it.
fn affects(f: &PlannedFault, fleet: &Fleet, provider: ProviderIx) -> bool {
    use FaultKind::{Cut, Down, Errors, Lies, Path, Slow, Split, Stall};
    let affects_locations = matches!(f.fault.what, Down | Slow | Errors | Lies | Cut | Split | Path | Stall);
    let own = |r: RegionIx| fleet.provider_of(r) == provider;
    let endpoint = match f.target {
        FaultTarget::Endpoint(e) => own(fleet.endpoints[e.at()].region),
        FaultTarget::Service(_, r) => own(r),
        _ => false,
    };
    let here = || (0..fleet.regions.len()).map(RegionIx::from).any(|r| own(r) && f.touches(fleet, r));
    // A fault that follows the traffic can affect any provider.
    f.fault.what == FaultKind::Follows || affects_locations && (endpoint || here())
}

/// Whether the fault can trip passive health checks, which outlast the probers' findings.
fn trips_passive_checks(f: &PlannedFault) -> bool {
    // Edges may see errors in a region before the probers find the one dead endpoint.
    let is_dead_endpoint = f.fault.what == FaultKind::Down && matches!(f.target, FaultTarget::Endpoint(_));
    is_dead_endpoint || f.fault.what.is_degradation() || matches!(f.fault.what, FaultKind::Follows | FaultKind::Path)
}

/// The longest hold-down after these faults, which are in order, beyond the usual `up_after`. It starts at four times
/// `up_after` and doubles with each recovery up to 64 times. Serving for 16 times `up_after` cancels one recovery.
fn hold_down<'a>(faults: impl Iterator<Item = &'a PlannedFault>, up_after: Nanos) -> Nanos {
    let extra = |recoveries: u64| if recoveries == 0 { 0 } else { (up_after << (recoveries + 1)) - up_after };
    let (mut recoveries, mut serves_from) = (0_u64, None);
    for f in faults {
        if let Some(from) = serves_from {
            recoveries = (recoveries + 1).min(5).saturating_sub(f.begins.saturating_sub(from) / (16 * up_after).max(1));
        }
        serves_from = serves_from.max(Some(f.ends + LAG + extra(recoveries)));
    }
    extra(recoveries)
}

/// The provider that a subject belongs to.
fn provider(fleet: &Fleet, subject: Subject) -> ProviderIx {
    match subject {
        Subject::Provider(p) => p,
        Subject::Region(r) => fleet.provider_of(r),
        Subject::Endpoint(e) => fleet.provider_of(fleet.endpoints[e.at()].region),
    }
}

impl RecoveryChecker {
    pub(crate) fn new(fleet: &Fleet, servers: usize, settled: Nanos, end: Nanos) -> Self {
        let recovery = ProviderRecovery { healthy_since: Some(settled), passive_failures: 0, hold_down: 0 };
        Self {
            end,
            providers: vec![recovery; fleet.providers.len()],
            observers_healthy_since: Some(settled),
            verdicts: vec![BTreeMap::new(); servers],
            ..Self::default()
        }
    }

    /// Since when a provider and its observers have been fault-free.
    fn clear_since(&self, provider: ProviderIx) -> Option<Nanos> {
        Some(self.providers[provider.at()].healthy_since?.max(self.observers_healthy_since?))
    }

    /// Since when all providers and observers have been fault-free.
    fn all_clear_since(&self) -> Option<Nanos> {
        let all = (0..self.providers.len()).map(|p| self.clear_since(p.into()));
        all.collect::<Option<Vec<Nanos>>>()?.into_iter().max()
    }

    /// How long an unhealthy verdict may outlast its fault, or persist on a healthy subject.
    fn grace(&self, fleet: &Fleet, provider: ProviderIx) -> Nanos {
        let check = |s: &tidegate_domain::Service| s.check.interval.0 * RESULTS + s.check.timeout.0;
        let probed = fleet.services.iter().map(check).max().unwrap_or(0) + fleet.rules.up_after.0;
        let ejection = match self.providers[provider.at()].passive_failures {
            0 => 0,
            n => SEEN_FOR + (PASSIVE_EJECTION << (n - 1).min(RELAPSES_MAX)),
        };
        probed * MILLI + VERDICT_DELAY + ejection + self.providers[provider.at()].hold_down
    }

    /// Called when faults begin or end.
    pub(crate) fn faults_changed(
        &mut self,
        fleet: &Fleet,
        servers: &[RegionIx],
        (all, plan): (&[PlannedFault], Option<&Plan>),
        now: Nanos,
    ) {
        let before: Vec<Option<Nanos>> = (0..self.providers.len()).map(|p| self.clear_since(p.into())).collect();
        let lasts = |f: &PlannedFault| f.begins <= now && (f.ends > now || f.ends == f.begins);
        let impaired = |p: usize| all.iter().any(|f| lasts(f) && impairs(f, fleet, servers, p));
        let probers = fleet.vantages.len();
        let store = |f: &PlannedFault| {
            matches!(f.fault.what, FaultKind::StoreAway | FaultKind::StoreFull | FaultKind::StoreStall)
        };
        let blind = (0..probers).filter(|p| impaired(*p)).count() > 1
            || (probers..probers + servers.len()).any(impaired)
            || all.iter().any(|f| f.active && store(f));
        self.observers_healthy_since = if blind { None } else { self.observers_healthy_since.or(Some(now)) };
        for (p, recovery) in self.providers.iter_mut().enumerate() {
            let own = || all.iter().filter(|f| f.begins <= now && affects(f, fleet, p.into()));
            recovery.healthy_since = if own().any(|f| f.active) { None } else { recovery.healthy_since.or(Some(now)) };
            recovery.hold_down = hold_down(own(), fleet.rules.up_after.0 * MILLI);
            recovery.passive_failures =
                own().filter(|f| trips_passive_checks(f)).map(|f| 1 + (f.ends - f.begins) / PASSIVE_EJECTION).sum();
        }
        for (p, before) in before.into_iter().enumerate() {
            let clear = self.clear_since(p.into());
            if clear == before {
                continue;
            }
            if let Some(open) = self.returns.iter_mut().rfind(|r| r.provider.at() == p && r.to == self.end) {
                open.to = now;
            }
            let new = |from| RecoveryPeriod { provider: p.into(), from, to: self.end, healthy_at: None, last: None };
            self.returns.extend(clear.map(new));
        }
        if let Some(plan) = plan {
            self.begin_loads(fleet, all, plan);
        }
    }

    /// Records the traffic of newly faulty locations. Skipped while another location is still recovering, since there
    /// is no baseline then.
    fn begin_loads(&mut self, fleet: &Fleet, all: &[PlannedFault], plan: &Plan) {
        let degrades = |f: &PlannedFault| f.fault.what.is_outage() || f.fault.what.is_degradation();
        let has_baseline = self.loads.values().all(|l| !l.dropped || l.regained);
        for (i, f) in all.iter().enumerate().filter(|(_, f)| has_baseline && f.active && degrades(f)) {
            let before = carried(fleet, plan, f.target, None);
            if f.target.is_location() && before > 0 {
                let (target, repaired_at) = (f.target, f.ends);
                let load = TrafficBaseline { target, repaired_at, before, dropped: false, waited: 0, regained: false };
                self.loads.entry(i).or_insert(load);
            }
        }
    }

    /// Updates traffic recovery after a plan is published or time passes.
    pub(crate) fn observe_plan(&mut self, fleet: &Fleet, plan: &Plan, now: Nanos) {
        let fault_free_since = self.all_clear_since();
        for load in self.loads.values_mut().filter(|l| !l.regained) {
            let carries = carried(fleet, plan, load.target, None);
            load.dropped |= carries < load.before;
            if let Some(since) = fault_free_since.filter(|_| load.dropped && now >= load.repaired_at) {
                load.waited = load.waited.max(now - since);
                load.regained = carries >= load.before;
            }
        }
    }

    /// Records a server's current verdicts. Returns the subjects that are still marked unhealthy long after recovery,
    /// once each.
    pub(crate) fn observe_verdicts(
        &mut self,
        fleet: &Fleet,
        (server, is_leader): (usize, bool),
        all: &[Verdict],
        now: Nanos,
    ) -> Vec<Subject> {
        let mut wrong = Vec::new();
        for verdict in all {
            let (subject, health) = (verdict.subject, verdict.health);
            if health == Health::Healthy {
                self.verdicts[server].remove(&subject);
                continue;
            }
            let new = UnhealthyVerdict { health, since: now, wrong: false };
            let seen = *self.verdicts[server]
                .entry(subject)
                .and_modify(|s| *s = if s.health == health { *s } else { new })
                .or_insert(new);
            let provider = provider(fleet, subject);
            let late = |since: Nanos| since + self.grace(fleet, provider) <= now;
            let persists = !seen.wrong && health != Health::Unknown && late(seen.since);
            if persists && self.clear_since(provider).is_some_and(late) {
                self.verdicts[server].insert(subject, UnhealthyVerdict { wrong: true, ..seen });
                wrong.push(subject);
            }
        }
        if is_leader {
            self.mark_recovered(fleet, server, now);
        }
        wrong
    }

    /// Marks a Down verdict as already counted false.
    pub(crate) fn counted(&mut self, server: usize, subject: Subject, now: Nanos) {
        self.verdicts[server].insert(subject, UnhealthyVerdict { health: Health::Down, since: now, wrong: true });
    }

    /// Marks providers as recovered once the leader has no unhealthy verdict on them.
    fn mark_recovered(&mut self, fleet: &Fleet, server: usize, now: Nanos) {
        let seen = &self.verdicts[server];
        for period in self.returns.iter_mut().filter(|r| r.to == self.end && r.healthy_at.is_none()) {
            match seen.iter().find(|(subject, _)| provider(fleet, **subject) == period.provider) {
                Some((subject, seen)) => period.last = Some((*subject, seen.health)),
                None => period.healthy_at = Some(now),
            }
        }
    }

    /// For each provider that was unhealthy when its last fault ended: the fault-free duration, and the time until all
    /// of it was declared healthy.
    pub(crate) fn returns(&self) -> Vec<Detection> {
        let detection = |period: &RecoveryPeriod| Detection::between(period.from, period.to, period.healthy_at);
        self.returns.iter().filter(|r| r.last.is_some()).map(detection).collect()
    }

    /// For each location that lost weight to a fault: the fault-free time until it got it back.
    pub(crate) fn loads(&self) -> Vec<Detection> {
        let detection = |l: &TrafficBaseline| Detection { lasted: l.waited, found: l.regained.then_some(l.waited) };
        self.loads.values().filter(|l| l.dropped).map(detection).collect()
    }

    /// Messages for the expectations that were not met.
    pub(crate) fn unmet(&self, fleet: &Fleet, expect: &Expect) -> Vec<String> {
        let mut out = Vec::new();
        if let Some(limit) = expect.healthy_again_within {
            let returns = self.returns.iter().filter_map(|r| Some((r, r.last?)));
            for ((period, (subject, health)), detection) in
                returns.zip(self.returns()).filter(|(_, l)| l.is_late(limit.0))
            {
                let (name, at) = (&fleet.providers[period.provider.at()].name, period.from / SECOND);
                let (seen, ms) = (format!("{} {health:?}", fleet.subject_name(subject)), limit.0 / MILLI);
                let after = after_or_never(detection.found);
                out.push(format!(
                    "{name}, repaired at {at} s, was declared healthy {after} (last: {seen}), expected within {ms} ms"
                ));
            }
        }
        if let Some(limit) = expect.carries_again_within {
            let loads = self.loads.values().filter(|l| l.dropped);
            for (load, detection) in loads.zip(self.loads()).filter(|(_, l)| l.is_late(limit.0)) {
                let (name, at, ms) = (load.target.name(fleet), load.repaired_at / SECOND, limit.0 / MILLI);
                let after = after_or_never(detection.found);
                out.push(format!("{name}, repaired at {at} s, regained its traffic {after}, expected within {ms} ms"));
            }
        }
        out
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{assert_mentions, one_fault, play, verdict, world_at};
    use crate::run;
    use crate::scenario::Scenario;
    use std::sync::Arc;
    use tidegate_domain::Millis;

    fn scenario(what: &str, expect: &str) -> Scenario {
        one_fault("150s", &format!("at: 35s, lasts: 20s, what: {what}"), expect)
    }

    /// Runs with backends that stay broken after the repair, so the verdicts persist as if the product never
    /// re-evaluated them. Returns the violations.
    fn stuck(what: &str, expect: &str) -> Vec<String> {
        let scenario = scenario(what, expect);
        let mut world = world_at(&scenario, 1, 56 * SECOND);
        assert!(!world.faults[0].active);
        world.faults[0].active = true;
        world.run_until(scenario.spec.lasts.0).unwrap();
        run::outcome(&scenario, &mut world, 1).broken
    }

    const DOWN: &str = "down, of: aws, how: refuse";

    #[test]
    fn verdict_long_after_repair_is_false() {
        for expect in ["falseVerdicts: 0", "falseRegionVerdicts: 0"] {
            assert_eq!(play(&scenario(DOWN, expect), 1).broken, Vec::<String>::new());
            assert!(!stuck(DOWN, expect).is_empty(), "{expect}");
        }
        // A provider, its three regions and two endpoints in each. Each counts once, however long it lasts.
        let seen = stuck(DOWN, "falseVerdicts: 0");
        assert!(seen[0].starts_with("10 false verdicts, 10 of them long after the repair"), "{seen:?}");
    }

    #[test]
    fn lasting_degraded_verdict_on_healthy_region_is_false() {
        let scenario = scenario("errs, of: gcp, share: 9 %", "falseVerdicts: 0");
        let fleet = run::fleet(&scenario).unwrap().fleet;
        let mut recovery = RecoveryChecker::new(&fleet, 1, 30 * SECOND, scenario.spec.lasts.0);
        let mut at = |second: u64, health| {
            let verdict = verdict(Subject::Region(RegionIx(0)), health);
            recovery.observe_verdicts(&fleet, (0, true), &[verdict], second * SECOND).len()
        };
        // Twenty probes, `upAfter` and report delivery add up to 18 s.
        assert_eq!([31, 48, 49, 50].map(|second| at(second, Health::Degraded)), [0, 0, 1, 0]);
        assert_eq!([51, 68, 69].map(|second| at(second, Health::Down)), [0, 0, 1], "a new verdict restarts the timer");
        assert_eq!([70, 71, 88].map(|second| at(second, Health::Healthy)), [0; 3]);
        assert_eq!([89, 120].map(|second| at(second, Health::Unknown)), [0; 2], "Unknown is not an unhealthy verdict");
    }

    #[test]
    fn late_healthy_verdict_is_reported() {
        let expect = "wellAgainWithin: 10s";
        let outcome = play(&scenario(DOWN, expect), 1);
        assert_eq!((outcome.broken, outcome.recoveries.len()), (vec![], 1));
        let took = outcome.recoveries[0].found.unwrap();
        assert!(took > 4 * SECOND, "recovery must wait for `upAfter`: {took} ns");
        assert_mentions(&stuck(DOWN, expect), "aws, repaired at 55 s, was declared healthy never (last: ");
    }

    #[test]
    fn unrestored_weight_is_reported() {
        let scenario = one_fault("200s", &format!("at: 35s, lasts: 70s, what: {DOWN}"), "carriesAgainWithin: 80s");
        let played = |min_dwell: u64| {
            let mut candidate = run::fleet(&scenario).unwrap();
            Arc::make_mut(&mut candidate.fleet).rules.min_dwell = Millis(min_dwell);
            run::run(&scenario, &candidate, 1, false).unwrap()
        };
        let soon = played(30_000);
        assert_eq!((soon.broken, soon.refilled.len()), (vec![], 1));
        let seen = played(1_800_000).broken;
        assert_mentions(&seen, "aws, repaired at 105 s, regained its traffic never, expected within 80000 ms");
    }

    #[test]
    fn traffic_returns_from_a_short_fault_whatever_the_dwell_time() {
        let scenario = scenario(DOWN, "carriesAgainWithin: 20s");
        let mut candidate = run::fleet(&scenario).unwrap();
        Arc::make_mut(&mut candidate.fleet).rules.min_dwell = Millis(1_800_000);
        let outcome = run::run(&scenario, &candidate, 1, false).unwrap();
        assert_eq!((outcome.broken, outcome.refilled.len()), (vec![], 1));
    }
}
