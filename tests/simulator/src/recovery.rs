//! After the repair: what is well again is called so, and carries what it did before.
//!
//! Owns since when nothing ails a place and those who look at it, and what is said against it all the same. Refuses to judge while
//! anything is wrong there: that is the watch's.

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

/// A prober calls a target erring until so many of its results tell otherwise.
const RESULTS: u64 = 20;
/// From a result to a server that has judged it, stalls of both included.
const TOLD: Nanos = 3 * SECOND;
/// Edges look at what came of their requests for so long, and what they blame stands for so long after that, twice as long with each
/// relapse.
const SEEN_FOR: Nanos = 5 * SECOND;
const BLAMED_FOR: Nanos = 60 * SECOND;
const RELAPSES_MAX: u64 = 5;

/// One provider and all that stands there.
#[derive(Debug, Clone, Copy)]
struct Place {
    /// Since when nothing ails it; none: something does.
    well: Option<Nanos>,
    /// So many times, one a minute of a fault, its requests may have begun to fail or to be late: each makes a blame stand longer.
    blamed: u64,
}

/// What a server says against a place.
#[derive(Debug, Clone, Copy)]
struct Said {
    health: Health,
    since: Nanos,
    /// It was counted.
    wrong: bool,
}

/// A provider after a repair there, or after one of the eyes of the server.
#[derive(Debug, Clone)]
struct Return {
    provider: ProviderIx,
    from: Nanos,
    to: Nanos,
    /// When the driver had nothing to say against it any more.
    well: Option<Nanos>,
    /// What it said last.
    last: Option<(Accused, Health)>,
}

/// What a place carried when a fault began there.
#[derive(Debug, Clone)]
struct Load {
    whom: Whom,
    /// The end of the fault.
    mended: Nanos,
    before: u64,
    /// It carried less.
    left: bool,
    /// For how long nothing was wrong with any place, and it did not have that again.
    waited: Nanos,
    again: bool,
}

#[derive(Debug)]
pub(crate) struct Recovery {
    end: Nanos,
    /// By index.
    places: Vec<Place>,
    /// Since when all servers and all probers but one are well.
    eyes: Option<Nanos>,
    /// By server.
    said: Vec<BTreeMap<Accused, Said>>,
    returns: Vec<Return>,
    /// By the number of the fault.
    loads: BTreeMap<usize, Load>,
}

/// Whether a fault makes something of a provider ill while it lasts, or the ways there.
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
    // Wherever the traffic goes it may be ill.
    f.fault.what == What::Follows || of_places && (endpoint || here())
}

/// Whether edges may blame a place for it, which stands longer than what probers see.
fn is_blamed(f: &Planned) -> bool {
    // Before the probers find one endpoint dead, the edges may find its place erring.
    let one = f.fault.what == What::Down && matches!(f.whom, Whom::Endpoint(_));
    one || matches!(f.fault.what, What::Slow | What::Errs | What::Lies | What::Follows | What::Path)
}

/// The provider of what is accused.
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

    /// Since when nothing is wrong with a provider nor with those who look at it.
    fn clear(&self, provider: ProviderIx) -> Option<Nanos> {
        Some(self.places[provider.at()].well?.max(self.eyes?))
    }

    /// Since when that is so of all.
    fn calm(&self) -> Option<Nanos> {
        let all = (0..self.places.len()).map(|p| self.clear(p.into()));
        all.collect::<Option<Vec<Nanos>>>()?.into_iter().max()
    }

    /// How long what is said against a place may outlast its illness, and anything be said against what is well.
    fn time(&self, fleet: &Fleet, provider: ProviderIx) -> Nanos {
        let check = |s: &tidegate_domain::Service| s.check.interval.0 * RESULTS + s.check.timeout.0;
        let probed = fleet.services.iter().map(check).max().unwrap_or(0) + fleet.rules.up_after.0;
        let blamed = match self.places[provider.at()].blamed {
            0 => 0,
            n => SEEN_FOR + (BLAMED_FOR << (n - 1).min(RELAPSES_MAX)),
        };
        probed * MILLI + TOLD + blamed
    }

    /// Faults began or ended.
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

    /// Places that have just fallen ill, with what they carry. Where another has not got back yet what it lost, nobody can tell
    /// what is usual.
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

    /// A plan was published, or time went by.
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

    /// What a server says now. What is against a place that has been well for long enough, told once as long as it stands.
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

    /// A Down verdict of a server was false from the first: it need not be counted again.
    pub(crate) fn counted(&mut self, server: usize, accused: Accused, now: Nanos) {
        self.said[server].insert(accused, Said { health: Health::Down, since: now, wrong: true });
    }

    /// Of whom the driver has nothing to say any more is back.
    fn come_back(&mut self, fleet: &Fleet, server: usize, now: Nanos) {
        let said = &self.said[server];
        for back in self.returns.iter_mut().filter(|r| r.to == self.end && r.well.is_none()) {
            match said.iter().find(|(accused, _)| provider(fleet, **accused) == back.provider) {
                Some((accused, said)) => back.last = Some((*accused, said.health)),
                None => back.well = Some(now),
            }
        }
    }

    /// Of each provider that was called anything but well when the last fault there ended, for how long nothing was wrong then, and
    /// after how long all there was called well.
    pub(crate) fn returns(&self) -> Vec<Lasted> {
        let of = |r: &Return| Lasted { lasted: r.to - r.from, found: r.well.map(|at| at - r.from) };
        self.returns.iter().filter(|r| r.last.is_some()).map(of).collect()
    }

    /// Of each place that lost weight to a fault, for how long nothing was wrong anywhere after it, until it had that again.
    pub(crate) fn loads(&self) -> Vec<Lasted> {
        let of = |l: &Load| Lasted { lasted: l.waited, found: l.again.then_some(l.waited) };
        self.loads.values().filter(|l| l.left).map(of).collect()
    }

    /// What does not meet the expectations, in sentences.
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
                    "{name}, mended at {at} s, was called well {after} (last: {said}), expected within {ms} ms"
                ));
            }
        }
        if let Some(limit) = expect.carries_again_within {
            let loads = self.loads.values().filter(|l| l.left);
            for (load, lasted) in loads.zip(self.loads()).filter(|(_, l)| l.is_late(limit.0)) {
                let (name, at, ms) = (load.whom.name(fleet), load.mended / SECOND, limit.0 / MILLI);
                let after = after(lasted.found);
                out.push(format!(
                    "{name}, mended at {at} s, carried what it had before {after}, expected within {ms} ms"
                ));
            }
        }
        out
    }
}

impl World {
    /// A second is over, or a verdict has changed.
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
                self.trace.note(now, || format!("FALSE verdict: {name} is well, and has been for long"));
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

    /// What a run says in which backends go on as they are after the repair: the product calls them down for ever, as it does here
    /// with good reason, and as a product that forgets to look again would.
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
        // A provider, its three regions, and two endpoints in each; each counts once, however long it stands.
        let said = stuck(DOWN, "falseVerdicts: 0");
        assert!(said[0].starts_with("10 verdicts on what was not so, 10 of them long after the repair"), "{said:?}");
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
        // Twenty probes, `upAfter` and the way of the reports are 18 s.
        assert_eq!([31, 48, 49, 50].map(|second| at(second, Health::Degraded)), [0, 0, 1, 0]);
        assert_eq!([51, 68, 69].map(|second| at(second, Health::Down)), [0, 0, 1], "something else is said");
        assert_eq!([70, 71, 88].map(|second| at(second, Health::Healthy)), [0; 3]);
        assert_eq!([89, 120].map(|second| at(second, Health::Unknown)), [0; 2], "that is no accusation");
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
        assert!(said.contains("aws, mended at 55 s, was called well never (last: "), "{said}");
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
            said.contains("aws, mended at 55 s, carried what it had before never, expected within 80000 ms"),
            "{said}"
        );
    }
}
