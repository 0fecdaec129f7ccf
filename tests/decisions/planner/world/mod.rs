//! A simulated world for planner tests: time advances, regions fail and recover, and operators issue intents. Every
//! plan is linted.

use crate::fixtures::failing_if;
use crate::support::*;
use std::sync::Arc;
use tidegate_domain::*;
use tidegate_planner::{authorize, cycle, lint, why};

/// The real planner, or a deliberately broken one.
pub(crate) type Planner = fn(&CycleInput) -> CycleOutput;

pub(crate) struct World {
    pub(crate) fleet: Fleet,
    pub(crate) mask: PolicyMask,
    pub(crate) state: PlannerState,
    pub(crate) intents: Intents,
    pub(crate) demand: Vec<(ClassIx, GroupIx, MilliRps)>,
    /// Regions that are dead.
    pub(crate) dead: Vec<RegionIx>,
    /// Edge statistics by region.
    pub(crate) traffic: Vec<TrafficStats>,
    /// Edge statistics for individual endpoints.
    pub(crate) endpoints: Vec<EndpointTraffic>,
    /// Regions that these probers see failing, regardless of their real state.
    pub(crate) blind: Vec<(VantageIx, RegionIx)>,
    /// Providers whose API these probers see failing.
    pub(crate) api_failing: Vec<(VantageIx, ProviderIx)>,
    /// Milliseconds since the start.
    pub(crate) clock: u64,
    pub(crate) planner: Planner,
    /// Whether a gray failure first waits for a shared slowdown. Otherwise every cycle starts after that wait.
    pub(crate) onsets: bool,
    pub(crate) last: Option<(CycleInput, CycleOutput)>,
}

/// The state as if every service had already waited for a shared slowdown.
pub(crate) fn after_onsets(fleet: &Fleet, mut state: PlannerState) -> PlannerState {
    let known = |service| state.slowdowns.iter().find(|s| s.service == service).copied();
    let services = (0..fleet.services.len()).map(ServiceIx::from);
    state.slowdowns = services.map(|service| known(service).unwrap_or(SharedSlowdown::after_onset(service))).collect();
    state
}

impl World {
    pub(crate) fn new(fleet: Fleet) -> Self {
        Self {
            mask: allow_all(&fleet),
            fleet,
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
            onsets: false,
            last: None,
        }
    }
    /// A world with established verdicts and a first plan.
    pub(crate) fn settled(fleet: Fleet) -> Self {
        let mut world = Self::new(fleet);
        world.run(7_000);
        world
    }
    /// Like [`Self::settled`], thirty seconds later.
    pub(crate) fn steady(fleet: Fleet) -> Self {
        let mut world = Self::settled(fleet);
        world.run(30_000);
        world
    }
    /// Like [`Self::settled`], with the demo's dwell time of twenty seconds.
    pub(crate) fn with_short_dwell(mut fleet: Fleet) -> Self {
        fleet.rules.min_dwell = Millis(20_000);
        Self::settled(fleet)
    }
    pub(crate) fn with_onsets(self) -> Self {
        Self { onsets: true, ..self }
    }
    pub(crate) fn wall(&self) -> Wall {
        Wall(1_700_000_000_000 + i64::try_from(self.clock).unwrap())
    }
    pub(crate) fn input(&self) -> CycleInput {
        let now = at(self.clock);
        let mut view = dead_regions(&self.fleet, now, &self.dead);
        // A vantage keeps running while its region's endpoints are dead, unless its whole provider is.
        for (v, vantage) in self.fleet.vantages.iter().enumerate() {
            let provider = self.fleet.provider_of(vantage.region);
            let provider_dead = self.regions_of(provider).iter().all(|r| self.dead.contains(r));
            if !provider_dead && view.reports[v].is_none() {
                let sees = |e: EndpointIx| failing_if(self.dead.contains(&self.fleet.endpoints[e.at()].region));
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
        let state = if self.onsets { self.state.clone() } else { after_onsets(&fleet, self.state.clone()) };
        CycleInput { fleet, mask, state, view, now }
    }
    fn regions_of(&self, provider: ProviderIx) -> Vec<RegionIx> {
        (0..self.fleet.regions.len()).map(RegionIx::from).filter(|r| self.fleet.provider_of(*r) == provider).collect()
    }
    /// Advances time, runs one cycle on the input as `edit` leaves it, and returns the linter's violations. The plan is
    /// applied regardless.
    pub(crate) fn try_tick_with(&mut self, ms: u64, edit: impl FnOnce(&mut CycleInput)) -> Vec<lint::Violation> {
        self.clock += ms;
        let mut input = self.input();
        edit(&mut input);
        let output = (self.planner)(&input);
        let violations = lint::check(&input, &output);
        self.state = output.state.clone();
        self.last = Some((input, output));
        violations
    }
    pub(crate) fn try_tick(&mut self, ms: u64) -> Vec<lint::Violation> {
        self.try_tick_with(ms, |_| ())
    }
    /// Runs one cycle in which every prober sees exactly the `dead` endpoints fail. Returns the linter's violations.
    pub(crate) fn tick_failing(&mut self, ms: u64, dead: impl Fn(usize) -> bool) -> Vec<lint::Violation> {
        self.tick_failing_per_prober(ms, |_, e| dead(e))
    }
    /// Like [`Self::tick_failing`], with failures given per prober and endpoint.
    pub(crate) fn tick_failing_per_prober(
        &mut self,
        ms: u64,
        dead: impl Fn(usize, usize) -> bool,
    ) -> Vec<lint::Violation> {
        let sees = |v: VantageIx, e: EndpointIx| failing_if(dead(v.at(), e.at()));
        self.try_tick_with(ms, |input| input.view.reports = view_of(&input.fleet, input.now, sees).reports)
    }
    /// Repeats [`Self::tick_failing`] every 100 ms for `ms`, and asserts that every plan passes.
    pub(crate) fn run_failing(&mut self, ms: u64, dead: impl Fn(usize) -> bool) {
        (0..ms / 100).for_each(|_| assert_eq!(self.tick_failing(100, &dead), []));
    }
    /// Like [`Self::try_tick_with`], but asserts that the plan passes.
    pub(crate) fn tick_with(&mut self, ms: u64, edit: impl FnOnce(&mut CycleInput)) -> &CycleOutput {
        let violations = self.try_tick_with(ms, edit);
        assert!(violations.is_empty(), "at {} ms: {violations:#?}", self.clock);
        let (input, output) = self.last.as_ref().unwrap();
        assert!(authorize(input, output.clone()).is_ok());
        output
    }
    pub(crate) fn tick(&mut self, ms: u64) -> &CycleOutput {
        self.tick_with(ms, |_| ())
    }
    /// Runs one cycle in which every prober reports the states given by `sees`.
    pub(crate) fn tick_seeing(&mut self, ms: u64, sees: impl Fn(VantageIx, &Endpoint) -> TargetState) -> &CycleOutput {
        self.tick_with(ms, |CycleInput { fleet, view, now, .. }| {
            view.reports = view_of(fleet, *now, |v, e| sees(v, &fleet.endpoints[e.at()])).reports;
        })
    }
    /// Runs the last cycle again from its resulting state, and asserts that the plan stays the same.
    pub(crate) fn repeat_cycle(&self) -> CycleOutput {
        let again = cycle(&CycleInput { state: self.state.clone(), ..self.last.as_ref().unwrap().0.clone() });
        assert_eq!(again.state.plan, self.state.plan, "repeating a cycle must not change the plan");
        again
    }
    /// Calls `tick` until `payroll/eu` has left the region, which must happen in voluntary steps with this reason.
    pub(crate) fn assert_leaves_in_steps(&mut self, location: &str, reason: &str, tick: impl Fn(&mut Self)) {
        let cap = self.fleet.rules.share_cap.get();
        let (mut was, start) = (self.share("payroll/eu", "edge-de", location), self.clock);
        assert!(was > cap, "the move must take more than one step");
        while was > 0 {
            tick(self);
            let is = self.share("payroll/eu", "edge-de", location);
            assert!(is <= was && was - is <= cap, "{was} to {is}");
            if is < was {
                let step = self.report().moves.iter().find(|m| self.fleet.class_name(m.class) == "payroll/eu").unwrap();
                assert_eq!(step.kind, MoveKind::Voluntary);
                assert_eq!(why::reason_message(&step.cause, &self.fleet), reason);
            }
            was = is;
            assert!(self.clock - start <= 12_000, "{was} basis points are left");
        }
    }
    /// Ticks every 500 ms for `ms`.
    pub(crate) fn run(&mut self, ms: u64) {
        for _ in 0..ms / 500 {
            self.tick(500);
        }
    }
    /// Restarts the server. It keeps the committed plan and the state recorded with it, and every wait starts again.
    pub(crate) fn restart(&mut self) {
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
    pub(crate) fn plan(&self) -> &Plan {
        self.state.plan.as_ref().unwrap()
    }
    pub(crate) fn output(&self) -> &CycleOutput {
        &self.last.as_ref().unwrap().1
    }
    pub(crate) fn report(&self) -> &CycleReport {
        &self.output().report
    }
    pub(crate) fn split_report(&self, class_name: &str, group_name: &str) -> &SplitReport {
        let key = (class(&self.fleet, class_name), group(&self.fleet, group_name));
        self.report().splits.iter().find(|s| (s.class, s.group) == key).unwrap()
    }
    /// The weights of every split.
    pub(crate) fn weights(&self) -> Vec<Vec<Weight>> {
        self.plan().splits.iter().map(|s| s.weights.clone()).collect()
    }
    /// The verdict on the region's first endpoint.
    pub(crate) fn health(&self, location: &str) -> Health {
        self.state.endpoints[endpoints_in(&self.fleet, region(&self.fleet, location))[0].at()].health
    }
    /// Makes the region by far the cheapest.
    pub(crate) fn make_cheap(&mut self, location: &str) {
        let at = region(&self.fleet, location).at();
        self.fleet.regions[at].cost_per_million = PicoDollars(10);
    }
    pub(crate) fn split(&self, class_name: &str, group_name: &str) -> &ClassSplit {
        self.plan().split(class(&self.fleet, class_name), group(&self.fleet, group_name)).unwrap()
    }
    /// A region's share in basis points.
    pub(crate) fn share(&self, class_name: &str, group_name: &str, location: &str) -> u16 {
        self.split(class_name, group_name).share(region(&self.fleet, location)).get()
    }
    pub(crate) fn provider_share(&self, class_name: &str, group_name: &str, cloud: &str) -> u16 {
        let cloud = provider(&self.fleet, cloud);
        let split = self.split(class_name, group_name);
        split.weights.iter().filter(|w| self.fleet.provider_of(w.region) == cloud).map(|w| w.share.get()).sum()
    }
    pub(crate) fn kill(&mut self, cloud: &str) {
        self.dead.extend(self.regions_of(provider(&self.fleet, cloud)));
    }
    /// Makes every outside prober see the provider's API fail.
    pub(crate) fn break_api(&mut self, cloud: &str) {
        let p = provider(&self.fleet, cloud);
        let outside =
            (0..self.fleet.vantages.len()).filter(|v| self.fleet.provider_of(self.fleet.vantages[*v].region) != p);
        self.api_failing = outside.map(|v| (VantageIx::from(v), p)).collect();
    }
    /// Sets an operator override on the provider's API for `ms`.
    pub(crate) fn override_api(&mut self, cloud: &str, impaired: bool, ms: u64) {
        let (provider, until) = (provider(&self.fleet, cloud), self.wall() + Millis(ms));
        let (reason, by) = ("their status page".to_owned(), Principal("ann".to_owned()));
        self.intents.api_overrides = vec![ApiOverride { provider, impaired, reason, by, until }];
    }
    pub(crate) fn drain(&mut self, id: u64, scope: Scope) -> Drain {
        let (reason, by) = ("test".to_owned(), Principal("tester".to_owned()));
        let drain = Drain {
            id,
            scope,
            service: None,
            until: None,
            grace: Millis(0),
            break_glass: false,
            drill: false,
            moves_databases: false,
            reason,
            by,
            at: self.wall(),
        };
        self.intents.drains.push(drain.clone());
        drain
    }
}
