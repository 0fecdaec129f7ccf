//! Checks recovery: after a repair, a location must be declared healthy and get its traffic back. Applies only while
//! neither the location nor its observers have a fault.

use crate::faults::{Planned, Whom};
use crate::lighter::carried;
use crate::run::Lasted;
use crate::scenario::{Expect, What};
use crate::units::{MILLI, Nanos, SECOND};
use crate::watch::hinders;
use crate::world::World;
use std::collections::BTreeMap;
use std::sync::Arc;
use tidegate_domain::{Accused, Fleet, Health, Plan, ProviderIx, RegionIx, Verdict};

/// Number of results over which a prober keeps treating a target as intermittent.
const RESULTS: u64 = 20;
/// Time from a probe result to the server's verdict, including stalls on both sides.
const TOLD: Nanos = 3 * SECOND;
/// The edges' observation window, and how long a passive health check failure lasts after it. The latter doubles with
/// each relapse.
const SEEN_FOR: Nanos = 5 * SECOND;
const BLAMED_FOR: Nanos = 60 * SECOND;
const RELAPSES_MAX: u64 = 5;

/// The state of one provider and everything in it.
#[derive(Debug, Clone, Copy)]
struct Place {
    /// Since when it has had no fault. `None` while it has one.
    well: Option<Nanos>,
    /// Possible passive health check failures so far, one per minute of fault. Each lengthens the next ejection.
    blamed: u64,
}

/// A server's unhealthy verdict on a subject.
#[derive(Debug, Clone, Copy)]
struct Said {
    health: Health,
    since: Nanos,
    /// Whether it was already counted as false.
    wrong: bool,
}

/// A provider's recovery after its own repair or that of its observers.
#[derive(Debug, Clone)]
struct Return {
    provider: ProviderIx,
    from: Nanos,
    to: Nanos,
    /// When the leader no longer had an unhealthy verdict on it.
    well: Option<Nanos>,
    /// The leader's last unhealthy verdict.
    last: Option<(Accused, Health)>,
}

/// The traffic a location carried when a fault began there.
#[derive(Debug, Clone)]
struct Load {
    whom: Whom,
    /// The end of the fault.
    mended: Nanos,
    before: u64,
    /// Whether its traffic dropped.
    left: bool,
    /// How long the fleet was fault-free without the traffic returning.
    waited: Nanos,
    again: bool,
}

#[derive(Debug)]
pub(crate) struct Recovery {
    end: Nanos,
    /// By provider index.
    places: Vec<Place>,
    /// Since when all servers and all but at most one prober have been healthy.
    eyes: Option<Nanos>,
    /// By server.
    said: Vec<BTreeMap<Accused, Said>>,
    returns: Vec<Return>,
    /// By fault index.
    loads: BTreeMap<usize, Load>,
}

/// Whether a fault affects part of a provider or the paths to it.
fn ails(f: &Planned, fleet: &Fleet, provider: ProviderIx) -> bool {
    let of_places = matches!(
        f.fault.what,
        What::Down | What::Slow | What::Errs | What::Lies | What::Cut | What::Split | What::Path
    );
    let own = |r: RegionIx| fleet.provider_of(r) == provider;
    let endpoint = match f.whom {
        Whom::Endpoint(e) => own(fleet.endpoints[e.at()].region),
        Whom::Service(_, r) => own(r),
        _ => false,
    };
    let here = || (0..fleet.regions.len()).map(RegionIx::from).any(|r| own(r) && f.touches(fleet, r));
    // A fault that follows the traffic can affect any provider.
    f.fault.what == What::Follows || of_places && (endpoint || here())
}

/// Whether the fault can trip passive health checks, which outlast the probers' findings.
fn is_blamed(f: &Planned) -> bool {
    // Edges may see errors in a region before the probers find the one dead endpoint.
    let one = f.fault.what == What::Down && matches!(f.whom, Whom::Endpoint(_));
    one || matches!(f.fault.what, What::Slow | What::Errs | What::Lies | What::Follows | What::Path)
}

/// The provider that a subject belongs to.
fn provider(fleet: &Fleet, accused: Accused) -> ProviderIx {
    match accused {
        Accused::Provider(p) => p,
        Accused::Region(r) => fleet.provider_of(r),
        Accused::Endpoint(e) => fleet.provider_of(fleet.endpoints[e.at()].region),
    }
}

impl Recovery {
    pub(crate) fn new(fleet: &Fleet, servers: usize, settled: Nanos, end: Nanos) -> Self {
        let place = Place { well: Some(settled), blamed: 0 };
        Self {
            end,
            places: vec![place; fleet.providers.len()],
            eyes: Some(settled),
            said: vec![BTreeMap::new(); servers],
            returns: Vec::new(),
            loads: BTreeMap::new(),
        }
    }

    /// Since when a provider and its observers have been fault-free.
    fn clear(&self, provider: ProviderIx) -> Option<Nanos> {
        Some(self.places[provider.at()].well?.max(self.eyes?))
    }

    /// Since when all providers and observers have been fault-free.
    fn calm(&self) -> Option<Nanos> {
        let all = (0..self.places.len()).map(|p| self.clear(p.into()));
        all.collect::<Option<Vec<Nanos>>>()?.into_iter().max()
    }

    /// How long an unhealthy verdict may outlast its fault, or persist on a healthy subject.
    fn time(&self, fleet: &Fleet, provider: ProviderIx) -> Nanos {
        let check = |s: &tidegate_domain::Service| s.check.interval.0 * RESULTS + s.check.timeout.0;
        let probed = fleet.services.iter().map(check).max().unwrap_or(0) + fleet.rules.up_after.0;
        let blamed = match self.places[provider.at()].blamed {
            0 => 0,
            n => SEEN_FOR + (BLAMED_FOR << (n - 1).min(RELAPSES_MAX)),
        };
        probed * MILLI + TOLD + blamed
    }

    /// Called when faults begin or end.
    pub(crate) fn turn(
        &mut self,
        fleet: &Fleet,
        servers: &[RegionIx],
        (all, plan): (&[Planned], Option<&Plan>),
        now: Nanos,
    ) {
        let before: Vec<Option<Nanos>> = (0..self.places.len()).map(|p| self.clear(p.into())).collect();
        let lasts = |f: &Planned| f.begins <= now && (f.ends > now || f.ends == f.begins);
        let hindered = |p: usize| all.iter().any(|f| lasts(f) && hinders(f, fleet, servers, p));
        let probers = fleet.vantages.len();
        let store = |f: &Planned| matches!(f.fault.what, What::StoreAway | What::StoreFull | What::StoreStall);
        let blind = (0..probers).filter(|p| hindered(*p)).count() > 1
            || (probers..probers + servers.len()).any(hindered)
            || all.iter().any(|f| f.active && store(f));
        self.eyes = if blind { None } else { self.eyes.or(Some(now)) };
        for (p, place) in self.places.iter_mut().enumerate() {
            let own = || all.iter().filter(|f| f.begins <= now && ails(f, fleet, p.into()));
            place.well = if own().any(|f| f.active) { None } else { place.well.or(Some(now)) };
            place.blamed = own().filter(|f| is_blamed(f)).map(|f| 1 + (f.ends - f.begins) / BLAMED_FOR).sum();
        }
        for (p, before) in before.into_iter().enumerate() {
            let clear = self.clear(p.into());
            if clear == before {
                continue;
            }
            if let Some(open) = self.returns.iter_mut().rfind(|r| r.provider.at() == p && r.to == self.end) {
                open.to = now;
            }
            let new = |from| Return { provider: p.into(), from, to: self.end, well: None, last: None };
            self.returns.extend(clear.map(new));
        }
        if let Some(plan) = plan {
            self.begin_loads(fleet, all, plan);
        }
    }

    /// Records the traffic of newly faulty locations. Skipped while another location is still recovering, since there
    /// is no baseline then.
    fn begin_loads(&mut self, fleet: &Fleet, all: &[Planned], plan: &Plan) {
        let ill = |f: &Planned| matches!(f.fault.what, What::Down | What::Cut | What::Slow | What::Errs | What::Lies);
        let usual = self.loads.values().all(|l| !l.left || l.again);
        for (i, f) in all.iter().enumerate().filter(|(_, f)| usual && f.active && ill(f)) {
            let before = carried(fleet, plan, f.whom, None);
            if f.whom.is_place() && before > 0 {
                let (whom, mended) = (f.whom, f.ends);
                let load = Load { whom, mended, before, left: false, waited: 0, again: false };
                self.loads.entry(i).or_insert(load);
            }
        }
    }

    /// Updates traffic recovery after a plan is published or time passes.
    pub(crate) fn weigh(&mut self, fleet: &Fleet, plan: &Plan, now: Nanos) {
        let calm = self.calm();
        for load in self.loads.values_mut().filter(|l| !l.again) {
            let carries = carried(fleet, plan, load.whom, None);
            load.left |= carries < load.before;
            if let Some(since) = calm.filter(|_| load.left && now >= load.mended) {
                load.waited = load.waited.max(now - since);
                load.again = carries >= load.before;
            }
        }
    }

    /// Records a server's current verdicts. Returns the subjects that are still marked unhealthy long after recovery,
    /// once each.
    fn look(&mut self, fleet: &Fleet, (server, drives): (usize, bool), all: &[Verdict], now: Nanos) -> Vec<Accused> {
        let mut wrong = Vec::new();
        for verdict in all {
            let (accused, health) = (verdict.accused, verdict.health);
            if health == Health::Healthy {
                self.said[server].remove(&accused);
                continue;
            }
            let new = Said { health, since: now, wrong: false };
            let said = *self.said[server]
                .entry(accused)
                .and_modify(|s| *s = if s.health == health { *s } else { new })
                .or_insert(new);
            let provider = provider(fleet, accused);
            let late = |since: Nanos| since + self.time(fleet, provider) <= now;
            let stands = !said.wrong && health != Health::Unknown && late(said.since);
            if stands && self.clear(provider).is_some_and(late) {
                self.said[server].insert(accused, Said { wrong: true, ..said });
                wrong.push(accused);
            }
        }
        if drives {
            self.come_back(fleet, server, now);
        }
        wrong
    }

    /// Marks a Down verdict as already counted false.
    pub(crate) fn counted(&mut self, server: usize, accused: Accused, now: Nanos) {
        self.said[server].insert(accused, Said { health: Health::Down, since: now, wrong: true });
    }

    /// Marks providers as recovered once the leader has no unhealthy verdict on them.
    fn come_back(&mut self, fleet: &Fleet, server: usize, now: Nanos) {
        let said = &self.said[server];
        for back in self.returns.iter_mut().filter(|r| r.to == self.end && r.well.is_none()) {
            match said.iter().find(|(accused, _)| provider(fleet, **accused) == back.provider) {
                Some((accused, said)) => back.last = Some((*accused, said.health)),
                None => back.well = Some(now),
            }
        }
    }

    /// For each provider that was unhealthy when its last fault ended: the fault-free duration, and the time until all
    /// of it was declared healthy.
    pub(crate) fn returns(&self) -> Vec<Lasted> {
        let of = |r: &Return| Lasted { lasted: r.to - r.from, found: r.well.map(|at| at - r.from) };
        self.returns.iter().filter(|r| r.last.is_some()).map(of).collect()
    }

    /// For each location that lost weight to a fault: the fault-free time until it got it back.
    pub(crate) fn loads(&self) -> Vec<Lasted> {
        let of = |l: &Load| Lasted { lasted: l.waited, found: l.again.then_some(l.waited) };
        self.loads.values().filter(|l| l.left).map(of).collect()
    }

    /// Messages for the expectations that were not met.
    pub(crate) fn unmet(&self, fleet: &Fleet, expect: &Expect) -> Vec<String> {
        let mut out = Vec::new();
        let after = |found: Option<Nanos>| found.map_or("never".to_owned(), |t| format!("after {} ms", t / MILLI));
        if let Some(limit) = expect.well_again_within {
            let returns = self.returns.iter().filter_map(|r| Some((r, r.last?)));
            for ((back, (accused, health)), lasted) in returns.zip(self.returns()).filter(|(_, l)| l.is_late(limit.0)) {
                let (name, at) = (&fleet.providers[back.provider.at()].name, back.from / SECOND);
                let (said, ms) = (format!("{} {health:?}", fleet.accused_name(accused)), limit.0 / MILLI);
                let after = after(lasted.found);
                out.push(format!(
                    "{name}, repaired at {at} s, was declared healthy {after} (last: {said}), expected within {ms} ms"
                ));
            }
        }
        if let Some(limit) = expect.carries_again_within {
            let loads = self.loads.values().filter(|l| l.left);
            for (load, lasted) in loads.zip(self.loads()).filter(|(_, l)| l.is_late(limit.0)) {
                let (name, at, ms) = (load.whom.name(fleet), load.mended / SECOND, limit.0 / MILLI);
                let after = after(lasted.found);
                out.push(format!(
                    "{name}, repaired at {at} s, regained its traffic {after}, expected within {ms} ms"
                ));
            }
        }
        out
    }
}

impl World {
    /// Checks recovery every second and when a verdict changes.
    pub(crate) fn recover(&mut self) {
        let (fleet, now, driver) = (Arc::clone(&self.fleet), self.now, self.driver());
        for server in 0..self.servers.len() {
            let process = self.processes.get(self.server_at() + server);
            let runs = process.is_some_and(|p| p.node.is_some() && p.paused == 0);
            let Some(model) = self.servers[server].controller.model().filter(|_| runs) else { continue };
            for accused in self.watch.recovery.look(&fleet, (server, server == driver), &model.verdicts, now) {
                self.watch.outlived += 1;
                self.watch.count_false(accused);
                let name = fleet.accused_name(accused);
                self.trace.note(now, || format!("FALSE verdict: {name} recovered long ago"));
            }
        }
        if let Some(plan) = self.watch.plan.clone() {
            self.watch.recovery.weigh(&fleet, &plan, now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::run;
    use crate::scenario::Scenario;
    use std::path::Path;
    use tidegate_domain::{Millis, Mono};

    const TEXT: &str = "apiVersion: tidegate/v1
kind: Scenario
name: again
spec:
  about: for tests
  lasts: 150s
  network: { delay: 1ms..2ms }
  faults: [ { at: 35s, lasts: 20s, what: WHAT } ]
  expect: { EXPECT }
";

    fn scenario(what: &str, expect: &str) -> Scenario {
        Scenario::parse(&TEXT.replace("WHAT", what).replace("EXPECT", expect), Path::new("again.yaml")).unwrap()
    }

    /// Runs with backends that stay broken after the repair, so the verdicts persist as if the product never
    /// re-evaluated them. Returns the violations.
    fn stuck(what: &str, expect: &str) -> Vec<String> {
        let scenario = scenario(what, expect);
        let mut world = World::new(&scenario, run::fleet(&scenario).unwrap(), 1, false).unwrap();
        world.run_until(56 * SECOND).unwrap();
        assert!(!world.faults[0].active);
        world.faults[0].active = true;
        world.run_until(scenario.spec.lasts.0).unwrap();
        run::outcome(&scenario, &mut world, 1).broken
    }

    const DOWN: &str = "down, of: aws, how: refuse";

    #[test]
    fn what_is_said_long_after_the_repair_is_false() {
        for expect in ["falseVerdicts: 0", "falseRegionVerdicts: 0"] {
            let scenario = scenario(DOWN, expect);
            let outcome = run::run(&scenario, &run::fleet(&scenario).unwrap(), 1, false).unwrap();
            assert_eq!(outcome.broken, Vec::<String>::new());
            assert!(!stuck(DOWN, expect).is_empty(), "{expect}");
        }
        // A provider, its three regions and two endpoints in each. Each counts once, however long it lasts.
        let said = stuck(DOWN, "falseVerdicts: 0");
        assert!(said[0].starts_with("10 false verdicts, 10 of them long after the repair"), "{said:?}");
    }

    #[test]
    fn less_than_down_is_false_too_where_nothing_is_wrong_for_long() {
        let scenario = scenario("errs, of: gcp, share: 9 %", "falseVerdicts: 0");
        let fleet = run::fleet(&scenario).unwrap().fleet;
        let mut recovery = Recovery::new(&fleet, 1, 30 * SECOND, scenario.spec.lasts.0);
        let mut at = |second: u64, health| {
            let (accused, since, votes) = (Accused::Region(RegionIx(0)), Mono(0), Vec::new());
            let (electorate, eligible, agreeing, agreeing_providers) = (7, 7, 7, 3);
            let verdict = Verdict { accused, health, since, electorate, eligible, agreeing, agreeing_providers, votes };
            recovery.look(&fleet, (0, true), &[verdict], second * SECOND).len()
        };
        // Twenty probes, `upAfter` and report delivery add up to 18 s.
        assert_eq!([31, 48, 49, 50].map(|second| at(second, Health::Degraded)), [0, 0, 1, 0]);
        assert_eq!([51, 68, 69].map(|second| at(second, Health::Down)), [0, 0, 1], "a different verdict restarts the timer");
        assert_eq!([70, 71, 88].map(|second| at(second, Health::Healthy)), [0; 3]);
        assert_eq!([89, 120].map(|second| at(second, Health::Unknown)), [0; 2], "Unknown is not an unhealthy verdict");
    }

    #[test]
    fn a_place_that_is_not_called_well_in_time_is_named() {
        let expect = "wellAgainWithin: 10s";
        let scenario = scenario(DOWN, expect);
        let outcome = run::run(&scenario, &run::fleet(&scenario).unwrap(), 1, false).unwrap();
        assert_eq!((outcome.broken, outcome.again.len()), (vec![], 1));
        let took = outcome.again[0].found.unwrap();
        assert!(took > 4 * SECOND, "up slow: {took} ns");
        let said = stuck(DOWN, expect).join("; ");
        assert!(said.contains("aws, repaired at 55 s, was declared healthy never (last: "), "{said}");
    }

    #[test]
    fn a_place_that_does_not_get_its_weight_back_is_named() {
        let scenario = scenario(DOWN, "carriesAgainWithin: 80s");
        let played = |min_residency: u64| {
            let mut candidate = run::fleet(&scenario).unwrap();
            Arc::make_mut(&mut candidate.fleet).rules.min_residency = Millis(min_residency);
            run::run(&scenario, &candidate, 1, false).unwrap()
        };
        let soon = played(30_000);
        assert_eq!((soon.broken, soon.refilled.len()), (vec![], 1));
        let said = played(1_800_000).broken.join("; ");
        assert!(
            said.contains("aws, repaired at 55 s, regained its traffic never, expected within 80000 ms"),
            "{said}"
        );
    }
}
