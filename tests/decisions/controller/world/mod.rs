//! Simulates a deployment in virtual time: eight probers, the controller, a store that may fail, and a log of published
//! plans. The invariants are in `checks`.
#![allow(dead_code, unreachable_pub)] // shared with other crates, each of which uses a part of it

pub mod checks;
pub mod store;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use store::{SimulatedStore, StoreFault};
use tidegate_controller::policy::Bundle;
use tidegate_controller::*;
use tidegate_domain::*;

/// Virtual time step.
pub const STEP_MS: u64 = 20;
/// Delivery time of a report.
const GOSSIP_MS: u64 = 40;
const PROBE_MS: u64 = 500;

/// Loads the example configuration with these text replacements.
pub fn payroll(changes: &[(&str, &str)]) -> Candidate {
    candidate(tidegate_config::example_payroll(), changes)
}

/// Loads the documents with these text replacements.
pub fn candidate(mut documents: Vec<(String, String)>, changes: &[(&str, &str)]) -> Candidate {
    for (from, to) in changes {
        let mut hits = 0;
        for (_, text) in &mut documents {
            hits += text.matches(from).count();
            *text = text.replace(from, to);
        }
        assert!(hits > 0, "`{from}` is not in the example");
    }
    let loaded = tidegate_config::load_documents(documents).unwrap_or_else(|f| panic!("{f}"));
    let bundle = Bundle::compile(loaded.policy).unwrap();
    Candidate { fleet: Arc::new(loaded.fleet), bundle: Arc::new(bundle), sources: loaded.sources }
}

#[derive(Debug, Clone)]
struct Prober {
    targets: Vec<ProbedTarget>,
    sequence: u64,
}

#[derive(Debug, Clone, Copy)]
struct ProbedTarget {
    /// Consecutive failed and successful probes.
    failures: u8,
    successes: u8,
    /// Whether a probe that will fail is in flight.
    missed: bool,
    state: TargetState,
}

#[derive(Debug, Clone)]
pub struct Published {
    pub generation: u64,
    pub decision: u64,
    pub fleet: Arc<Fleet>,
    pub plan: Arc<Plan>,
}

#[derive(Debug, Default)]
pub struct World {
    pub candidate: Candidate,
    pub sim_store: SimulatedStore,
    pub controller: Controller,
    /// Milliseconds since the start.
    pub clock: u64,
    /// Offset of the process's monotonic clock. Changes at each restart.
    base: u64,
    /// Regions whose endpoints fail.
    pub dead: BTreeSet<RegionIx>,
    /// Single endpoints that fail.
    pub gone: BTreeSet<EndpointIx>,
    /// Client groups whose public addresses fail.
    pub dead_groups: BTreeSet<String>,
    /// How long a probe of a dead endpoint takes to fail: 0 refused, 400 hung or black-holed.
    pub fail_ms: u64,
    /// A misconfigured health check: every endpoint fails for every prober.
    pub wrong_path: bool,
    /// Probers that send no reports.
    pub silent: BTreeSet<usize>,
    /// Regions that each prober wrongly sees as failing, because of a path failure or a faulty prober.
    pub blind: BTreeMap<usize, BTreeSet<RegionIx>>,
    /// Whether two edges per group send the planned load and report it every second.
    pub edges: bool,
    /// Request error rate per mille by region, whatever the probers see.
    pub error_rates: BTreeMap<RegionIx, u64>,
    /// Response latency in milliseconds by region. The default is 20.
    pub latency_ms: BTreeMap<RegionIx, u64>,
    /// Makes a restarted server ignore stored intents, to test the checks.
    pub ignores_stored_intents: bool,
    /// Stops the probers and the server while the clock keeps running.
    pub stalled: bool,
    probers: Vec<Prober>,
    /// Inputs in flight, by arrival time.
    inbox: BTreeMap<(u64, u64), Input>,
    sent: u64,
    tickets: u64,
    pub answers: BTreeMap<u64, Result<CommandReply, Denial>>,
    pub published: Vec<Published>,
    pub notifications: Vec<(u64, EventNotification)>,
    pub targets: usize,
    /// The swept endpoints that probers were asked to check.
    pub suspects: BTreeSet<EndpointIx>,
    /// Canary plans in order. `None` ends a canary.
    pub canaries: Vec<Option<CanaryPlan>>,
    pub acked: Vec<(u64, Millis)>,
    pub detected: Vec<DetectionLatency>,
    pub stopped: bool,
    /// A write that the store has not answered.
    hung: Option<Effect>,
}

impl World {
    pub fn new(candidate: Candidate) -> Self {
        let mut world = Self { candidate, base: 1_000_000_000_000, ..Self::default() };
        world.reset_probers();
        world
    }

    /// Starts a server and runs until verdicts are stable and the first plan is published.
    pub fn settled(candidate: Candidate) -> Self {
        let mut world = Self::new(candidate);
        world.start();
        world.run(15_000);
        assert!(!world.published.is_empty());
        world
    }

    pub fn fleet(&self) -> Arc<Fleet> {
        Arc::clone(&self.candidate.fleet)
    }

    fn reset_probers(&mut self) {
        let healthy = ProbedTarget { failures: 0, successes: 3, missed: false, state: TargetState::Ok };
        let prober = Prober { targets: vec![healthy; self.candidate.fleet.endpoints.len()], sequence: 0 };
        self.probers = vec![prober; self.candidate.fleet.vantages.len()];
    }

    pub fn now(&self) -> Now {
        Now { mono: Mono(self.base) + Millis(self.clock), wall: Wall(1_700_000_000_000) + Millis(self.clock) }
    }

    /// Starts a server from the stored state.
    pub fn start(&mut self) {
        self.controller = Controller::new();
        let mut loaded = self.sim_store.load(self.candidate.clone());
        if self.ignores_stored_intents {
            loaded.intents = None;
        }
        self.feed(vec![Input::Loaded(Box::new(loaded))]);
    }

    /// Kills the server, losing its memory and pending inputs, and starts another.
    pub fn restart(&mut self) {
        self.inbox.retain(|_, input| matches!(input, Input::Report(_)));
        self.base = self.base / 2 + 77_000_000_000;
        self.stopped = false;
        // A new process serves no canary.
        self.canaries.clear();
        self.start();
    }

    /// Applies the inputs, steps once, and runs the effects.
    pub fn feed(&mut self, inputs: Vec<Input>) {
        let now = self.now();
        let mut effects: Vec<Effect> = inputs.into_iter().flat_map(|i| self.controller.handle(i, now)).collect();
        effects.extend(self.controller.step(now));
        for effect in effects {
            self.run_effect(effect);
        }
    }

    fn send(&mut self, after: u64, input: Input) {
        self.sent += 1;
        self.inbox.insert((self.clock + after, self.sent), input);
    }

    fn run_effect(&mut self, effect: Effect) {
        match effect {
            hung @ Effect::Persist { .. } if self.sim_store.fault == StoreFault::Hung => self.hung = Some(hung),
            Effect::Persist { number, end_revision, puts, blobs, safety, .. } => {
                let answer = self.sim_store.write(end_revision, puts, &blobs, safety);
                self.send(STEP_MS, Input::Stored { number, answer });
            }
            Effect::ReadHead { number } => {
                let head = self.sim_store.head();
                self.send(STEP_MS, Input::Head { number, head });
            }
            Effect::Publish { fleet, plan, generation, decision } => {
                checks::publish(&self.sim_store, generation, &plan).unwrap();
                checks::generation_is_monotonic(self.published.last().map(|p| p.generation), generation).unwrap();
                checks::permitted(&fleet, &plan).unwrap();
                self.published.push(Published { generation, decision, fleet, plan });
            }
            Effect::Canary(canary) => self.canaries.push(canary),
            Effect::Targets(_) => self.targets += 1,
            Effect::Suspects(request) => self.suspects.extend(request.endpoints),
            Effect::Notify(notification) => self.notifications.push((self.clock, notification)),
            Effect::Reply { ticket, answer } => {
                assert!(self.answers.insert(ticket.0, answer).is_none(), "each command gets one reply");
            }
            Effect::Detected(detected) => self.detected.push(detected),
            Effect::Acked { decision, after } => self.acked.push((decision, after)),
            Effect::Stop { .. } => self.stopped = true,
            Effect::Campaign { .. } | Effect::Heartbeat { .. } | Effect::Follow | Effect::CommitHead(_) => {
                panic!("this server is standalone")
            }
        }
    }

    pub fn run(&mut self, ms: u64) {
        let end = self.clock + ms;
        while self.clock < end {
            self.clock += STEP_MS;
            if self.stalled {
                continue;
            }
            self.probe();
            self.report_load();
            let later = self.inbox.split_off(&(self.clock + 1, 0));
            let mut batch: Vec<Input> = std::mem::replace(&mut self.inbox, later).into_values().collect();
            if batch.is_empty() && self.controller.next_deadline().is_some_and(|d| d <= self.now().mono) {
                batch.push(Input::Tick);
            }
            if !batch.is_empty() {
                self.feed(batch);
            }
        }
    }

    /// Runs until `done`, at most `ms`; returns how long it took.
    #[track_caller]
    pub fn until(&mut self, ms: u64, what: &str, done: impl Fn(&Self) -> bool) -> u64 {
        let start = self.clock;
        while !done(self) {
            assert!(self.clock - start < ms, "timed out after {ms} ms waiting for: {what}\n{:#?}", self.model().alarms);
            self.run(STEP_MS);
        }
        self.clock - start
    }

    fn sees(&self, v: usize, e: usize) -> bool {
        let region = self.candidate.fleet.endpoints[e].region;
        let blind = self.blind.get(&v).is_some_and(|b| b.contains(&region));
        !(self.wrong_path || blind || self.dead.contains(&region) || self.gone.contains(&EndpointIx::from(e)))
    }

    /// Every prober starts a round each half second at its own phase, and reports its results.
    fn probe(&mut self) {
        for v in 0..self.probers.len() {
            let phase = v as u64 * 60;
            // A timeout is known later than a response.
            let good_round = self.clock >= phase && (self.clock - phase).is_multiple_of(PROBE_MS);
            let late = phase + self.fail_ms;
            let bad_round = self.clock >= late && (self.clock - late).is_multiple_of(PROBE_MS);
            if !(good_round || bad_round) || self.is_dead(v) || self.silent.contains(&v) {
                continue;
            }
            for e in 0..self.candidate.fleet.endpoints.len() {
                let good = self.sees(v, e);
                let target = &mut self.probers[v].targets[e];
                if good_round && good {
                    (target.failures, target.successes, target.missed) = (0, target.successes.saturating_add(1), false);
                } else if good_round {
                    // A probe fails if the target was dead when it began, and the result is known when it ends.
                    target.missed = true;
                }
                if bad_round && std::mem::take(&mut target.missed) {
                    (target.successes, target.failures) = (0, target.failures.saturating_add(1));
                }
                if target.failures >= 2 {
                    target.state = TargetState::Failing;
                } else if target.successes >= 3 {
                    target.state = TargetState::Ok;
                }
            }
            self.probers[v].sequence += 1;
            let report = self.report(v);
            self.send(GOSSIP_MS, Input::Report(report));
        }
    }

    /// Every edge reports what it sent in the last second.
    fn report_load(&mut self) {
        let Some(plan) = self.published.last().map(|p| Arc::clone(&p.plan)) else { return };
        if !self.edges || !self.clock.is_multiple_of(1_000) {
            return;
        }
        let fleet = self.fleet();
        for (g, group) in fleet.groups.iter().enumerate() {
            let routed = plan.splits.iter().filter(|s| s.group == GroupIx::from(g) && !s.weights.is_empty());
            let regions = |s: &ClassSplit| s.weights.iter().map(|w| self.region_load(&fleet, s, *w)).collect();
            let classes: Vec<ClassLoad> = routed.map(|s| class_load(fleet.class_name(s.class), regions(s))).collect();
            for edge in [1, 2] {
                self.send(GOSSIP_MS, Input::Load(load_report(group.name.as_str(), edge, classes.clone())));
            }
        }
    }

    fn region_load(&self, fleet: &Fleet, s: &ClassSplit, w: Weight) -> RegionLoad {
        let issued = fleet.demand(s.class, s.group).0 * u64::from(w.share.get()) / 10_000 / 1_000 / 2;
        let errors = issued * self.error_rates.get(&w.region).copied().unwrap_or(0) / 1_000;
        let (region, timed) = (fleet.regions[w.region.at()].name.to_string(), issued - errors);
        let took = Millis(timed * self.latency_ms.get(&w.region).copied().unwrap_or(20));
        RegionLoad { region, issued, errors, timed, took, ..RegionLoad::default() }
    }

    /// Returns the current report of prober `v`.
    pub fn report(&self, v: usize) -> IncomingReport {
        let Prober { targets, sequence } = &self.probers[v];
        let fleet = &self.candidate.fleet;
        let gossiped = (0..targets.len()).filter(|index| !fleet.probing.is_swept(EndpointIx::from(*index)));
        let mut states: Vec<TargetState> = gossiped.map(|index| targets[index].state).collect();
        append_edges(fleet, &mut states, |edge| {
            self.dead_groups.contains(edge.group.as_str()) || edge.region.is_some_and(|r| self.dead.contains(&r))
        });
        vantage_report(fleet, v, *sequence, states)
    }

    /// A prober dies with its whole provider.
    fn is_dead(&self, v: usize) -> bool {
        let fleet = &self.candidate.fleet;
        let cloud = fleet.provider_of(fleet.vantages[v].region);
        let of_cloud = |r: &usize| fleet.regions[*r].provider == cloud && !fleet.regions[*r].vantage_only;
        let mut all = (0..fleet.regions.len()).filter(of_cloud).peekable();
        all.peek().is_some() && all.all(|r| self.dead.contains(&RegionIx::from(r)))
    }

    pub fn provider(&self, name: &str) -> ProviderIx {
        self.candidate.fleet.provider(&Name::new(name).unwrap()).unwrap()
    }
    pub fn region(&self, name: &str) -> RegionIx {
        self.candidate.fleet.region(&RegionName::new(name).unwrap()).unwrap()
    }
    /// The cloud dies: its endpoints and its probers.
    pub fn kill(&mut self, cloud: &str) {
        let cloud = self.provider(cloud);
        let fleet = self.fleet();
        self.dead.extend((0..fleet.regions.len()).map(RegionIx::from).filter(|r| fleet.provider_of(*r) == cloud));
    }

    /// Sends a command and waits for the reply.
    #[track_caller]
    pub fn command(&mut self, command: OperatorCommand) -> Result<CommandReply, Denial> {
        let ticket = self.send_command(command);
        self.until(2_000, "answered", |w| w.answers.contains_key(&ticket));
        self.answers[&ticket].clone()
    }
    /// Sends a command without waiting, and returns its ticket.
    pub fn send_command(&mut self, command: OperatorCommand) -> u64 {
        self.tickets += 1;
        self.feed(vec![command_input(self.tickets, command)]);
        self.tickets
    }
    /// Submits a configuration as `config reload` does.
    pub fn reload(&mut self, candidate: &Candidate) -> Result<CommandReply, Denial> {
        let answer = self.command(reload(candidate, self.model().fleet.revision));
        if answer.is_ok() {
            self.candidate = candidate.clone();
            self.reset_probers_keeping_sequence();
        }
        answer
    }
    fn reset_probers_keeping_sequence(&mut self) {
        let counts: Vec<u64> = self.probers.iter().map(|p| p.sequence).collect();
        self.reset_probers();
        for (p, n) in self.probers.iter_mut().zip(counts) {
            p.sequence = n + 1;
        }
    }

    pub fn model(&self) -> Model {
        self.controller.model().unwrap()
    }
    pub fn plan(&self) -> Arc<Plan> {
        Arc::clone(&self.published.last().unwrap().plan)
    }
    pub fn split(&self, class: &str, group: &str) -> ClassSplit {
        let fleet = self.fleet();
        let c = (0..fleet.classes.len()).find(|c| fleet.class_name(ClassIx::from(*c)) == class).unwrap();
        let g = fleet.group(&Name::new(group).unwrap()).unwrap();
        self.plan().split(ClassIx::from(c), g).unwrap().clone()
    }
    /// The published share of a region or provider, in basis points.
    pub fn share(&self, class: &str, group: &str, location: &str) -> u16 {
        let fleet = self.fleet();
        let inside = |r: RegionIx| {
            let region = &fleet.regions[r.at()];
            region.name.to_string() == location || fleet.providers[region.provider.at()].name.as_str() == location
        };
        self.split(class, group).weights.iter().filter(|w| inside(w.region)).map(|w| w.share.get()).sum()
    }
    /// The cloud's published weight, in basis points summed over all splits.
    pub fn carried(&self, cloud: &str) -> u32 {
        provider_weight(&self.fleet(), &self.plan(), self.provider(cloud))
    }
    /// Runs until the cloud has no weight, at most `ms`. Returns how long that took.
    #[track_caller]
    pub fn until_empty(&mut self, ms: u64, cloud: &str) -> u64 {
        self.until(ms, &format!("{cloud} has no weight"), |w| w.carried(cloud) == 0)
    }
    pub fn generation(&self) -> u64 {
        self.published.last().unwrap().generation
    }
    pub fn notifications_of(&self, kind: &str) -> Vec<&EventNotification> {
        self.notifications.iter().map(|t| &t.1).filter(|t| t.kind == kind).collect()
    }
    /// Unblocks the disk, completing the hung write.
    pub fn unhang(&mut self) {
        self.sim_store.fault = StoreFault::None;
        if let Some(effect) = self.hung.take() {
            self.run_effect(effect);
        }
    }
    pub fn fault(&mut self, fault: StoreFault) {
        self.sim_store.fault = fault;
    }
}

/// A provider's weight, in basis points summed over all splits.
pub fn provider_weight(fleet: &Fleet, plan: &Plan, provider: ProviderIx) -> u32 {
    let weights = plan.splits.iter().flat_map(|s| &s.weights).filter(|w| fleet.provider_of(w.region) == provider);
    weights.map(|w| u32::from(w.share.get())).sum()
}

/// Adds the states of the edges' addresses to those of the endpoints. Provider APIs stay unseen.
pub fn append_edges(fleet: &Fleet, states: &mut Vec<TargetState>, is_dead: impl Fn(&Edge) -> bool) {
    for (index, target) in fleet.ingress.targets().iter().enumerate() {
        states.resize(fleet.first_edge_target() + index, TargetState::default());
        let edge = &fleet.ingress.edges[target.edge.at()];
        states.push(if is_dead(edge) { TargetState::Failing } else { TargetState::Ok });
    }
}

/// A report from a healthy prober.
pub fn vantage_report(fleet: &Fleet, vantage: usize, sequence: u64, targets: Vec<TargetState>) -> IncomingReport {
    IncomingReport {
        is_signed: false,
        vantage: fleet.vantages[vantage].name.to_string(),
        incarnation: 1,
        sequence,
        revision: fleet.revision.short(),
        local_health: VantageHealth { references_reached: 3, reference_networks: 3, unreliable: false },
        rtt: vec![RttClass(4); targets.len()],
        targets,
        causes: Vec::new(),
    }
}
/// One second of a class's requests.
pub fn class_load(class: String, regions: Vec<RegionLoad>) -> ClassLoad {
    ClassLoad { class, interval: Millis(1_000), dropped: 0, regions }
}
/// A report from the edge named `{group}-{edge}`.
pub fn load_report(group: &str, edge: u8, classes: Vec<ClassLoad>) -> LoadEvent {
    let (edge, group) = (format!("{group}-{edge}"), group.to_owned());
    LoadEvent::Reported { edge, group, stream: 1, classes, endpoints: EndpointLoads::default() }
}

pub fn command_input(ticket: u64, command: OperatorCommand) -> Input {
    Input::Command { ticket: Ticket(ticket), by: "ann".to_owned(), reason: "test".to_owned(), command }
}
pub fn drain(location: &str) -> OperatorCommand {
    drain_for(location, None)
}
pub fn drain_for(location: &str, duration: Option<Millis>) -> OperatorCommand {
    OperatorCommand::Drain(DrainCommand { location: location.to_owned(), duration, ..DrainCommand::default() })
}
/// Builds a reload that was compared with revision `from` and removes nothing.
pub fn reload(candidate: &Candidate, from: Revision) -> OperatorCommand {
    reload_with(candidate, ReloadCommand { from, ..ReloadCommand::default() })
}
pub fn reload_with(candidate: &Candidate, options: ReloadCommand) -> OperatorCommand {
    let (candidate, changes) = (candidate.clone(), vec!["it is new".to_owned()]);
    OperatorCommand::Reload(Box::new(ReloadCommand { candidate, changes, ..options }))
}
/// Like `reload`, but with a canary on one of `edges`.
pub fn reload_with_canary(candidate: &Candidate, from: Revision, edges: Vec<ConnectedEdge>) -> OperatorCommand {
    let mode = RolloutMode::Canary { named: None, edges };
    reload_with(candidate, ReloadCommand { from, mode, ..ReloadCommand::default() })
}
pub fn restore(location: &str) -> OperatorCommand {
    OperatorCommand::Restore(RestoreCommand { location: location.to_owned(), ..RestoreCommand::default() })
}
