//! The event loop: clusters, probers and one proxy per client group feed the controller, and follow its plans.

use super::cluster::{FakeCluster, FakeDeployment};
use super::volumes::Volumes;
use anyhow::{Result, anyhow};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use tidegate_controller::{
    Candidate, ClassLoad, ClusterUpdate, CommandReply, Controller, Denial, DrainCommand, Effect, EndpointLoads,
    IncomingReport, Input, LoadEvent, Model, Now, OperatorCommand, RegionLoad, ReloadCommand, Ticket, persist,
};
use tidegate_domain::{
    ClassSplit, Fleet, Millis, Mono, Name, Plan, PoolIx, PoolObservation, RegionIx, RttClass, Serving, TargetState,
    VantageHealth, Wall,
};
use tidegate_store::Memory;

const FLEET: &str = include_str!("../../scenarios/fleets/kubernetes/fleet.yaml");
/// Virtual time advances by this much. Proxies and agents follow a plan one step after it is published.
pub(super) const STEP_MS: u64 = 250;

/// The shipped fleet with some text replaced.
pub(super) fn candidate(edits: &[(&str, &str)]) -> Result<Candidate> {
    let text = edits.iter().try_fold(FLEET.to_owned(), |text, (from, to)| {
        text.contains(from).then(|| text.replace(from, to)).ok_or_else(|| anyhow!("the fleet has no `{from}`"))
    })?;
    let loaded = tidegate_config::load_documents(vec![("fleet.yaml".to_owned(), text)])?;
    let bundle = Arc::new(tidegate_controller::policy::Bundle::compile(loaded.policy)?);
    Ok(Candidate { fleet: Arc::new(loaded.fleet), bundle, sources: loaded.sources })
}

pub(super) struct World {
    /// Virtual milliseconds.
    pub(super) now: u64,
    pub(super) store: Memory,
    pub(super) clusters: BTreeMap<Name, FakeCluster>,
    /// The real demand, in per cent of the declared one.
    pub(super) demand_percent: u64,
    /// Whether proxies report their load.
    pub(super) proxies_report: bool,
    /// The last published plan, and the one that proxies and agents currently follow.
    pub(super) published: Option<(Arc<Fleet>, Arc<Plan>)>,
    pub(super) applied: Option<(Arc<Fleet>, Arc<Plan>)>,
    /// The journal, as lines.
    pub(super) events: Vec<String>,
    /// Broken invariants.
    pub(super) violations: Vec<String>,
    /// The managed volumes of `shop/eu`, if it has any.
    pub(super) volumes: Option<Volumes>,
    candidate: Candidate,
    controller: Controller,
    answer: Option<Result<CommandReply, Denial>>,
    /// By endpoint name: the state that probers report, and the results in a row that contradict it.
    probes: BTreeMap<Name, (TargetState, u8)>,
}

impl World {
    pub(super) fn new(edits: &[(&str, &str)]) -> Result<Self> {
        let candidate = candidate(edits)?;
        let clusters = &candidate.fleet.kubernetes.clusters;
        let mut world = Self {
            now: 0,
            store: Memory::new(64),
            clusters: clusters.iter().map(|cluster| (cluster.name.clone(), FakeCluster::default())).collect(),
            demand_percent: 100,
            proxies_report: true,
            published: None,
            applied: None,
            events: Vec::new(),
            violations: Vec::new(),
            volumes: None,
            candidate,
            controller: Controller::new(),
            answer: None,
            probes: BTreeMap::new(),
        };
        world.restart_server()?;
        Ok(world)
    }

    /// Starts a new controller on the same store.
    pub(super) fn restart_server(&mut self) -> Result<()> {
        let loaded = persist::load(&self.store, self.candidate.clone(), "simulated")?;
        self.controller = Controller::new();
        let saved = self.clusters.iter().map(|(name, cluster)| {
            let reports = cluster.reported.1.iter();
            let pools =
                reports.map(|(name, report)| (name.clone(), PoolObservation { fresh: false, ..report.clone() }));
            let (cluster, api_error) = (name.clone(), String::new());
            Input::Cluster(ClusterUpdate { cluster, first: false, api_age: None, api_error, pools: pools.collect() })
        });
        let inputs = std::iter::once(Input::Loaded(Box::new(loaded))).chain(saved).collect();
        self.feed(inputs);
        Ok(())
    }

    pub(super) fn model(&self) -> Model {
        self.controller.model().unwrap_or_else(|| unreachable!("the store is loaded in `new`"))
    }

    /// Sends an operator's request and waits for its answer.
    pub(super) fn request(&mut self, command: OperatorCommand) -> Result<CommandReply, Denial> {
        let (by, reason) = ("sre".to_owned(), "test".to_owned());
        self.feed(vec![Input::Command { ticket: Ticket(self.now), by, reason, command }]);
        loop {
            match self.answer.take() {
                Some(answer) => return answer,
                None => self.step(),
            }
        }
    }

    /// Reports a region's spot price, which stays fresh for a day.
    #[cfg(test)]
    pub(super) fn quote(&mut self, region: &str, cents: u64) {
        use tidegate_domain::{FeedFact, FeedReading, FeedValue, PicoDollars, RegionName};
        let price = FeedValue::Spot(PicoDollars::DOLLAR.mul_div(cents, 100));
        let fact = FeedFact::Region(RegionName::new(region).unwrap(), price);
        let at = self.model().cycled_at;
        let reading = FeedReading { fact, at, available_at: at, fresh_until: at + Millis(86_400_000) };
        self.feed(vec![Input::Readings(vec![reading.arrive(at).unwrap()])]);
    }

    pub(super) fn drain(&mut self, location: &str) -> Result<CommandReply, Denial> {
        self.request(OperatorCommand::Drain(DrainCommand { location: location.to_owned(), ..DrainCommand::default() }))
    }

    pub(super) fn restore(&mut self, location: &str) -> Result<CommandReply, Denial> {
        self.request(OperatorCommand::Restore(tidegate_controller::RestoreCommand {
            location: location.to_owned(),
            ..Default::default()
        }))
    }

    /// Replaces the configuration by the shipped fleet with these edits.
    pub(super) fn reconfigure(&mut self, edits: &[(&str, &str)]) -> Result<()> {
        let (next, from) = (candidate(edits)?, self.candidate.fleet.revision);
        let (candidate, yes_remove, accept_gap) = (next.clone(), true, true);
        let command = ReloadCommand { candidate, from, yes_remove, accept_gap, ..ReloadCommand::default() };
        let reload = OperatorCommand::Reload(Box::new(command));
        self.request(reload).map_err(|denial| anyhow!("the configuration was refused: {}", denial.why))?;
        self.candidate = next;
        Ok(())
    }

    pub(super) fn set_provider_down(&mut self, provider: &str, down: bool) {
        let own = self.clusters.iter_mut().filter(|(name, _)| name.as_str().starts_with(provider));
        own.for_each(|(_, cluster)| cluster.down = down);
    }

    pub(super) fn pods(&mut self, fleet: &Fleet, pool: PoolIx) -> &mut FakeDeployment {
        let (cluster, deployment) = fleet.pool_key(pool);
        self.clusters.entry(cluster).or_default().deployments.entry(deployment).or_default()
    }

    pub(super) fn run(&mut self, seconds: u64) {
        (0..seconds * 1_000 / STEP_MS).for_each(|_| self.step());
    }

    /// Runs until `done`, for at most `seconds`. Returns the milliseconds that it took.
    pub(super) fn run_until(&mut self, seconds: u64, mut done: impl FnMut(&mut Self) -> bool) -> Option<u64> {
        let began = self.now;
        while !done(self) {
            if self.now - began >= seconds * 1_000 {
                return None;
            }
            self.step();
        }
        Some(self.now - began)
    }

    /// The requests per second, in thousandths, that the proxies of a split send to `region`.
    pub(super) fn sent(&self, fleet: &Fleet, split: &ClassSplit, region: RegionIx) -> u64 {
        let Serving::Routed { shed } = split.serving else { return 0 };
        let demand = fleet.demand(split.class, split.group).0 * self.demand_percent / 100;
        split.share(region).of(demand - shed.of(demand))
    }

    fn step(&mut self) {
        self.now += STEP_MS;
        self.applied.clone_from(&self.published);
        let model = self.model();
        let mut inputs = vec![Input::Progress { generation: model.generation, acked: 1, outstanding: Vec::new() }];
        inputs.extend(self.run_volumes(&model));
        inputs.extend(self.run_agents(&model.fleet));
        if self.now.is_multiple_of(500) {
            inputs.extend(self.probe(&model));
        }
        if self.now.is_multiple_of(1_000) && self.proxies_report {
            inputs.extend(self.load_reports());
        }
        self.feed(inputs);
    }

    fn run_agents(&mut self, fleet: &Fleet) -> Vec<Input> {
        let reachable = |world: &Self, name: &Name| world.clusters.get(name).is_some_and(|c| !c.down && !c.agent_down);
        for (pool, _) in fleet.pools() {
            self.pods(fleet, pool);
            let plan = self.applied.as_ref().filter(|(old, _)| old.revision == fleet.revision).map(|(_, plan)| plan);
            let wanted = plan.and_then(|plan| plan.replicas_of(pool));
            if let Some(wanted) = wanted.filter(|_| reachable(self, &fleet.cluster_of(pool).name)) {
                let pods = self.pods(fleet, pool);
                pods.externally_scaled &= wanted != pods.replicas;
                if pods.externally_scaled {
                    continue;
                }
                self.check_write(fleet, pool, wanted);
                self.pods(fleet, pool).scale(wanted);
            }
        }
        let start_time =
            |name: &_| fleet.kubernetes.placements.iter().find(|p| p.deployment == *name).map_or(0, |p| p.start_time.0);
        let mut reports = Vec::new();
        for declared in &fleet.kubernetes.clusters {
            let (now, cluster) = (self.now, self.clusters.entry(declared.name.clone()).or_default());
            if !cluster.down {
                cluster.create_pods(now, STEP_MS, declared.start_rate, start_time);
            }
            if !cluster.down && !cluster.agent_down {
                if !cluster.repeats_report {
                    let observed = cluster.deployments.iter_mut().map(|(name, d)| (name.clone(), d.observe(now)));
                    cluster.reported = (now, observed.collect());
                }
                let (pools, api_error) = (cluster.reported.1.clone().into_iter().collect(), String::new());
                let (cluster, api_age) = (declared.name.clone(), Some(Millis(0)));
                reports.push(Input::Cluster(ClusterUpdate { cluster, first: false, api_age, api_error, pools }));
            }
        }
        reports
    }

    fn answers(&self, fleet: &Fleet, pool: PoolIx) -> bool {
        let (name, deployment) = fleet.pool_key(pool);
        let cluster = &self.clusters[&name];
        !cluster.down && cluster.deployments.get(&deployment).is_some_and(|pods| pods.ready(self.now) > 0)
    }

    fn probe(&mut self, model: &Model) -> Vec<Input> {
        let (fleet, now) = (&*model.fleet, self.now);
        let is_down = |world: &Self, region: RegionIx| {
            let provider = fleet.providers[fleet.provider_of(region).at()].name.as_str();
            let mut own = world.clusters.iter().filter(|(name, _)| name.as_str().starts_with(provider)).peekable();
            own.peek().is_some() && own.all(|(_, cluster)| cluster.down)
        };
        let listed = |e: &tidegate_domain::Endpoint| {
            if is_down(self, e.region) { TargetState::Failing } else { TargetState::Ok }
        };
        let mut targets: Vec<TargetState> = fleet.endpoints.iter().map(listed).collect();
        for (pool, endpoint) in fleet.pools().filter_map(|(index, pool)| Some((index, pool.endpoint?))) {
            let (name, deployment) = fleet.pool_key(pool);
            let cluster = &self.clusters[&name];
            let seen = cluster.reported.1.get(&deployment).cloned().unwrap_or_default();
            let idle = seen.ready == 0 && model.state.pools.get(pool.at()).is_some_and(|state| state.idle);
            let (found, needed) =
                if self.answers(fleet, pool) { (TargetState::Ok, 3) } else { (TargetState::Failing, 2) };
            let (state, streak) = self.probes.entry(fleet.endpoints[endpoint.at()].name.clone()).or_default();
            *streak = if *state == found { 0 } else { *streak + 1 };
            let is_withdrawn = cluster.deployments.get(&deployment).is_some_and(|pods| pods.withdrawn);
            if idle || !(seen.has_address || is_withdrawn) {
                (*state, *streak) = (TargetState::Unseen, 0);
            } else if *streak >= needed {
                (*state, *streak) = (found, 0);
            }
            targets[endpoint.at()] = *state;
        }
        let alive = fleet.vantages.iter().filter(|vantage| !is_down(self, vantage.region));
        let report = |vantage: &tidegate_domain::Vantage| IncomingReport {
            is_signed: false,
            vantage: vantage.name.to_string(),
            incarnation: 1,
            sequence: now,
            revision: fleet.revision.short(),
            local_health: VantageHealth { references_reached: 3, reference_networks: 3, unreliable: false },
            rtt: vec![RttClass(3); targets.len()],
            targets: targets.clone(),
            causes: Vec::new(),
        };
        alive.map(report).map(Input::Report).collect()
    }

    fn load_reports(&self) -> Vec<Input> {
        let Some((fleet, plan)) = &self.applied else { return Vec::new() };
        let class = |split: &ClassSplit| {
            let location = |region: RegionIx| {
                let pools = fleet.pools().filter(|(pool, spec)| {
                    spec.endpoint.is_some() && fleet.placement_of(*pool).classes.contains(&split.class)
                });
                let mut here = pools.map(|(pool, _)| pool).filter(|pool| fleet.cluster_of(*pool).region == region);
                let listed = fleet.endpoints.iter().any(|e| e.region == region && !e.is_discovered());
                let lost = !listed && !here.any(|pool| self.answers(fleet, pool));
                let (issued, region) =
                    (self.sent(fleet, split, region) / 1_000, fleet.regions[region.at()].name.to_string());
                RegionLoad { region, issued, errors: if lost { issued } else { 0 }, ..RegionLoad::default() }
            };
            let regions: Vec<RegionLoad> = split.receivers().map(location).collect();
            let demand = fleet.demand(split.class, split.group).0 * self.demand_percent / 100_000;
            let dropped = demand.saturating_sub(regions.iter().map(|location| location.issued).sum());
            ClassLoad { class: fleet.class_name(split.class), interval: Millis(1_000), dropped, regions }
        };
        let report = |(i, group): (usize, &tidegate_domain::ClientGroup)| {
            let classes = plan.splits.iter().filter(|split| split.group.at() == i).map(class).collect();
            let (edge, group) = (group.name.to_string(), group.name.to_string());
            Input::Load(LoadEvent::Reported { edge, group, stream: 1, classes, endpoints: EndpointLoads::default() })
        };
        fleet.groups.iter().enumerate().map(report).collect()
    }

    pub(super) fn clock(&self) -> Now {
        Now { mono: Mono(1 << 50) + Millis(self.now), wall: Wall(1_800_000_000_000) + Millis(self.now) }
    }

    /// Gives the controller the inputs, and carries out its effects until it has none.
    pub(super) fn feed(&mut self, inputs: Vec<Input>) {
        let now = self.clock();
        let mut inputs = VecDeque::from(inputs);
        while !inputs.is_empty() {
            let mut effects: Vec<Effect> =
                inputs.drain(..).flat_map(|input| self.controller.handle(input, now)).collect();
            effects.extend(self.controller.step(now));
            for effect in effects {
                match effect {
                    Effect::Persist { number, end_revision, puts, blobs, safety, term } => {
                        let answer = persist::write(&self.store, end_revision, puts, &blobs, safety, term);
                        inputs.push_back(Input::Stored { number, answer });
                    }
                    Effect::Publish { fleet, plan, .. } => {
                        self.check_plan(&fleet, &plan);
                        self.published = Some((fleet, plan));
                    }
                    Effect::Notify(event) if event.kind != "acked" => {
                        self.record(&format!("{} {}", event.kind, event.text))
                    }
                    Effect::Reply { answer, .. } => self.answer = Some(answer),
                    _ => {}
                }
            }
        }
    }

    pub(super) fn record(&mut self, line: &str) {
        if line.contains("the plan was refused") {
            self.violations.push(line.to_owned());
        }
        self.events.push(format!("{:>4}.{:03} {line}", self.now / 1_000, self.now % 1_000));
    }
}
