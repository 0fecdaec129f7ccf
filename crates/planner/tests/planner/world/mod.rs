//! A simulated world for planner tests: time advances, regions fail and recover, and operators issue intents. Every
//! plan is linted.
#![allow(dead_code, unreachable_pub)] // shared with other crates, each of which uses a part of it

use crate::support::*;
use std::sync::Arc;
use tidegate_domain::*;
use tidegate_planner::{authorize, cycle, lint};

/// The real planner, or a deliberately broken one.
pub type Planner = fn(&CycleInput) -> CycleOutput;

pub struct World {
    pub fleet: Fleet,
    pub mask: PolicyMask,
    pub state: PlannerState,
    pub intents: Intents,
    pub demand: Vec<(ClassIx, GroupIx, MilliRps)>,
    /// Regions that are dead.
    pub dead: Vec<RegionIx>,
    /// Edge statistics by region.
    pub traffic: Vec<TrafficStats>,
    /// Edge statistics for individual endpoints.
    pub endpoints: Vec<EndpointTraffic>,
    /// Regions that these probers see failing, regardless of their real state.
    pub blind: Vec<(VantageIx, RegionIx)>,
    /// Providers whose API these probers see failing.
    pub api_failing: Vec<(VantageIx, ProviderIx)>,
    /// Milliseconds since the start.
    pub clock: u64,
    pub planner: Planner,
    pub last: Option<(CycleInput, CycleOutput)>,
}

impl World {
    pub fn new(fleet: Fleet) -> Self {
        let mask = allow_all(&fleet);
        Self {
            fleet,
            mask,
            state: PlannerState::default(),
            intents: Intents::default(),
            demand: Vec::new(),
            dead: Vec::new(),
            blind: Vec::new(),
            traffic: Vec::new(),
            endpoints: Vec::new(),
            api_failing: Vec::new(),
            clock: 0,
            planner: cycle,
            last: None,
        }
    }
    /// A world with established verdicts and a first plan.
    pub fn settled(fleet: Fleet) -> Self {
        let mut world = Self::new(fleet);
        for _ in 0..14 {
            world.tick(500);
        }
        world
    }
    pub fn wall(&self) -> Wall {
        Wall(1_700_000_000_000 + i64::try_from(self.clock).unwrap())
    }
    pub fn input(&self) -> CycleInput {
        let now = at(self.clock);
        let mut view = dead_regions(&self.fleet, now, &self.dead);
        // A vantage keeps running while its region's endpoints are dead, unless its whole provider is.
        for (v, vantage) in self.fleet.vantages.iter().enumerate() {
            let provider = self.fleet.provider_of(vantage.region);
            let whole = (0..self.fleet.regions.len())
                .map(RegionIx::from)
                .filter(|r| self.fleet.provider_of(*r) == provider)
                .all(|r| self.dead.contains(&r));
            if !whole && view.reports[v].is_none() {
                let sees = |e: EndpointIx| match self.dead.contains(&self.fleet.endpoints[e.at()].region) {
                    true => TargetState::Failing,
                    false => TargetState::Ok,
                };
                view.reports[v] = Some(report(&self.fleet, VantageIx::from(v), now, sees));
            }
        }
        for (v, r) in &self.blind {
            for e in endpoints_in(&self.fleet, *r) {
                if let Some(report) = &mut view.reports[v.at()] {
                    report.targets[e.at()] = TargetState::Failing;
                }
            }
        }
        for (v, p) in &self.api_failing {
            let at = self.fleet.apis.iter().position(|a| a.provider == *p).unwrap();
            if let Some(report) = &mut view.reports[v.at()] {
                report.targets[self.fleet.endpoints.len() + at] = TargetState::Failing;
            }
        }
        view.traffic = self.traffic.clone();
        view.endpoints = self.endpoints.clone();
        view.intents = self.intents.clone();
        view.measured_demand = self.demand.clone();
        view.wall = self.wall();
        let (fleet, mask) = (Arc::new(self.fleet.clone()), Arc::new(self.mask.clone()));
        CycleInput { fleet, mask, state: self.state.clone(), view, now }
    }
    /// Advances time, runs one cycle and returns the linter's violations. The plan is applied regardless.
    pub fn try_tick(&mut self, ms: u64) -> Vec<lint::Violation> {
        self.clock += ms;
        let input = self.input();
        let output = (self.planner)(&input);
        let violations = lint::check(&input, &output);
        self.state = output.state.clone();
        self.last = Some((input, output));
        violations
    }
    /// Runs one cycle in which every prober sees exactly the `dead` endpoints fail. Returns the linter's violations.
    pub fn tick_failing(&mut self, ms: u64, dead: impl Fn(usize) -> bool) -> Vec<lint::Violation> {
        self.tick_failing_per_prober(ms, |_, e| dead(e))
    }
    /// Like [`Self::tick_failing`], with failures given per prober and endpoint.
    pub fn tick_failing_per_prober(&mut self, ms: u64, dead: impl Fn(usize, usize) -> bool) -> Vec<lint::Violation> {
        self.clock += ms;
        let mut input = self.input();
        let view = view_of(&self.fleet, input.now, |v, e| match dead(v.at(), e.at()) {
            true => TargetState::Failing,
            false => TargetState::Ok,
        });
        input.view.reports = view.reports;
        let output = (self.planner)(&input);
        let violations = lint::check(&input, &output);
        self.state = output.state.clone();
        self.last = Some((input, output));
        violations
    }
    /// Like [`Self::try_tick`], but asserts that the plan passes.
    pub fn tick(&mut self, ms: u64) -> &CycleOutput {
        let violations = self.try_tick(ms);
        assert!(violations.is_empty(), "at {} ms: {violations:#?}", self.clock);
        let (input, output) = self.last.as_ref().unwrap();
        assert!(authorize(input, output.clone()).is_ok());
        output
    }
    /// Ticks every 500 ms for `ms`.
    pub fn run(&mut self, ms: u64) {
        for _ in 0..ms / 500 {
            self.tick(500);
        }
    }
    /// Restarts the server. It keeps the committed plan and the state recorded with it, and every wait starts again.
    pub fn restart(&mut self) {
        let now = at(self.clock);
        let before = std::mem::take(&mut self.state);
        let moved = vec![Some(now); self.fleet.classes.len()];
        self.state = PlannerState {
            plan: before.plan,
            returning: before.returning,
            displaced: before.displaced,
            ramps: before.ramps.into_iter().map(|r| Ramp { started: now, stepped: now, ..r }).collect(),
            forced: moved.clone(),
            moved,
            ..PlannerState::default()
        };
    }
    pub fn plan(&self) -> &Plan {
        self.state.plan.as_ref().unwrap()
    }
    pub fn report(&self) -> &CycleReport {
        &self.last.as_ref().unwrap().1.report
    }
    pub fn split(&self, class_name: &str, group_name: &str) -> &ClassSplit {
        self.plan().split(class(&self.fleet, class_name), group(&self.fleet, group_name)).unwrap()
    }
    /// A region's share in basis points.
    pub fn share(&self, class_name: &str, group_name: &str, location: &str) -> u16 {
        self.split(class_name, group_name).share(region(&self.fleet, location)).get()
    }
    pub fn provider_share(&self, class_name: &str, group_name: &str, cloud: &str) -> u16 {
        let cloud = provider(&self.fleet, cloud);
        let split = self.split(class_name, group_name);
        split.weights.iter().filter(|w| self.fleet.provider_of(w.region) == cloud).map(|w| w.share.get()).sum()
    }
    pub fn kill(&mut self, cloud: &str) {
        let cloud = provider(&self.fleet, cloud);
        let regions = (0..self.fleet.regions.len()).map(RegionIx::from);
        self.dead.extend(regions.filter(|r| self.fleet.provider_of(*r) == cloud));
    }
    /// Makes every outside prober see the provider's API fail.
    pub fn break_api(&mut self, cloud: &str) {
        let p = provider(&self.fleet, cloud);
        let outside = (0..self.fleet.vantages.len()).filter(|v| {
            let region = self.fleet.vantages[*v].region;
            self.fleet.provider_of(region) != p
        });
        self.api_failing = outside.map(|v| (VantageIx::from(v), p)).collect();
    }
    /// Sets an operator override on the provider's API for `ms`.
    pub fn override_api(&mut self, cloud: &str, impaired: bool, ms: u64) {
        let (of, until) = (provider(&self.fleet, cloud), self.wall() + Millis(ms));
        let (reason, by) = ("their status page".to_owned(), Principal("ann".to_owned()));
        self.intents.api_overrides = vec![ApiOverride { provider: of, impaired, reason, by, until }];
    }
    pub fn drain(&mut self, id: u64, scope: Scope) -> Drain {
        let drain = Drain {
            id,
            scope,
            service: None,
            until: None,
            grace: Millis(0),
            reason: "test".to_owned(),
            by: Principal("tester".to_owned()),
            at: self.wall(),
        };
        self.intents.drains.push(drain.clone());
        drain
    }
}
