//! Three cells in virtual time: a real controller and store for each, one global store, and modelled clusters.
//!
//! Every step checks that no pool is sent more than its pods can take, and that the worker never runs twice.

mod tests;

use super::cluster::FakeCluster;
use super::world::{STEP_MS, candidate};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tidegate_cells::global::{self, Proposer};
use tidegate_cells::workers::LOCK;
use tidegate_cells::{Acknowledged, Author, Configuration};
use tidegate_controller::*;
use tidegate_domain::*;
use tidegate_global::GlobalStore;
use tidegate_global::lock::Lock;
use tidegate_store::{Clock, Memory};

const CELLS: [&str; 3] = ["aws", "azure", "gcp"];
/// Adds a second client group and a second prober in each cell. Cell `azure` has no edges.
const DOCUMENTS: &str = "kind: ClientGroup\nname: edge-nl\nspec: { area: europe, jurisdiction: NL }
---\napiVersion: tidegate/v1\nkind: Vantage\nname: aws-2\nspec: { region: aws/eu-central-1, gossip: '192.0.2.6:7946' }
---\napiVersion: tidegate/v1\nkind: Vantage\nname: gcp-2\nspec: { region: gcp/europe-west1, gossip: '192.0.2.7:7946' }
---\napiVersion: tidegate/v1\nkind: Cell\nname: aws\nspec: { providers: [aws], clientGroups: [edge], servers: ['http://192.0.2.1:1'] }
---\napiVersion: tidegate/v1\nkind: Cell\nname: azure\nspec: { providers: [azure], servers: ['http://192.0.2.2:1'] }
---\napiVersion: tidegate/v1\nkind: Cell\nname: gcp\nspec: { providers: [gcp], clientGroups: [edge-nl], servers: ['http://192.0.2.3:1'] }
---\napiVersion: tidegate/v1\nkind: Rules";

fn fleet(edits: &[(&str, &str)]) -> Candidate {
    let cells = [("kind: Rules", DOCUMENTS), ("edge: 400 rps", "edge: 400 rps, edge-nl: 200 rps")];
    candidate(&[&cells, edits].concat()).unwrap()
}

struct Server {
    controller: Controller,
    store: Memory,
    lock: Lock,
    published: Option<(Arc<Fleet>, Arc<Plan>, u64)>,
    /// What its edges follow: the publication of one step ago.
    applied: Option<(Arc<Fleet>, Arc<Plan>, u64)>,
    writes: usize,
}

struct World {
    now: Arc<AtomicU64>,
    global: Arc<dyn GlobalStore>,
    servers: BTreeMap<&'static str, Server>,
    clusters: BTreeMap<Name, FakeCluster>,
    /// By cluster: the highest term that its agent has obeyed.
    terms: BTreeMap<Name, u64>,
    /// Cells whose provider is cut off from all others and from the global store.
    isolated: BTreeSet<&'static str>,
    /// Cells whose servers do not run. Their edges and clusters do.
    stopped: BTreeSet<&'static str>,
    /// Cells whose edges see a tenth of their requests fail, in every region.
    seeing_errors: BTreeSet<&'static str>,
    global_down: bool,
    demand_percent: u64,
    answer: Option<Result<CommandReply, Denial>>,
    events: Vec<String>,
}

impl World {
    fn new(edits: &[(&str, &str)]) -> Self {
        let (now, candidate) = (Arc::new(AtomicU64::new(0)), fleet(edits));
        let time = Arc::clone(&now);
        let clock: Clock = Arc::new(move || Mono(0) + Millis(time.load(Ordering::Relaxed)));
        let global = tidegate_global::over(Arc::new(Memory::new(8)));
        let server = |name| Server {
            controller: Controller::new().in_cell(name, name),
            store: Memory::new(8),
            lock: Lock::new(Arc::clone(&global), LOCK, name, Arc::clone(&clock)),
            published: None,
            applied: None,
            writes: 0,
        };
        let mut world = Self {
            now,
            servers: CELLS.map(|name| (name, server(name))).into(),
            global,
            clusters: candidate
                .fleet
                .kubernetes
                .clusters
                .iter()
                .map(|c| (c.name.clone(), FakeCluster::default()))
                .collect(),
            terms: BTreeMap::new(),
            isolated: BTreeSet::new(),
            stopped: BTreeSet::new(),
            seeing_errors: BTreeSet::new(),
            global_down: false,
            demand_percent: 100,
            answer: None,
            events: Vec::new(),
        };
        for cell in CELLS {
            let loaded = persist::load(&world.servers[cell].store, candidate.clone(), "simulated").unwrap();
            world.feed(cell, vec![Input::Loaded(Box::new(loaded))]);
        }
        world
    }

    fn ms(&self) -> u64 {
        self.now.load(Ordering::Relaxed)
    }

    fn clocks(&self) -> Now {
        Now { mono: Mono(1 << 50) + Millis(self.ms()), wall: Wall(1_800_000_000_000) + Millis(self.ms()) }
    }

    fn model(&self, cell: &str) -> Model {
        self.servers[cell].controller.model().unwrap()
    }

    fn reaches(&self, from: &str, to: &str) -> bool {
        from == to || !(self.isolated.contains(from) || self.isolated.contains(to))
    }

    fn reaches_global(&self, cell: &str) -> bool {
        !self.global_down && !self.isolated.contains(cell)
    }

    fn request(&mut self, cell: &'static str, command: OperatorCommand) -> Result<CommandReply, Denial> {
        let (by, reason) = ("sre".to_owned(), "test".to_owned());
        self.feed(cell, vec![Input::Command { ticket: Ticket(self.ms()), by, reason, command }]);
        self.until(10, "an answer", |world| world.answer.is_some());
        self.answer.take().unwrap()
    }

    fn run(&mut self, seconds: u64) {
        (0..seconds * 1_000 / STEP_MS).for_each(|_| self.step());
    }

    #[track_caller]
    fn until(&mut self, seconds: u64, what: &str, done: impl Fn(&Self) -> bool) {
        let end = self.ms() + seconds * 1_000;
        while !done(self) {
            assert!(
                self.ms() < end,
                "no {what} within {seconds} s; {:?}\n{}",
                self.replicas("eu"),
                self.events.join("\n")
            );
            self.step();
        }
    }

    /// By cluster: `aws-de`, `azure-nl`, `gcp-be`, `gcp-nl`.
    fn replicas(&self, deployment: &str) -> Vec<u32> {
        let of = |c: &FakeCluster| {
            c.deployments.iter().find(|(name, _)| name.name == deployment).map_or(0, |(_, d)| d.replicas)
        };
        self.clusters.values().map(of).collect()
    }

    fn demand(&self, fleet: &Fleet, split: &ClassSplit) -> u64 {
        fleet.demand(split.class, split.group).0 * self.demand_percent / 100
    }

    fn sent(&self, fleet: &Fleet, split: &ClassSplit, region: RegionIx) -> u64 {
        let Serving::Routed { shed } = split.serving else { return 0 };
        split.share(region).of(self.demand(fleet, split) - shed.of(self.demand(fleet, split)))
    }

    /// The requests per second that a cell's edges send for `shop/eu` to the regions whose name starts with `prefix`.
    fn rps(&self, cell: &str, prefix: &str) -> u64 {
        let Some((fleet, plan, _)) = &self.servers[cell].applied else { return 0 };
        let regions = (0..fleet.regions.len()).filter(|r| fleet.regions[*r].name.to_string().starts_with(prefix));
        let splits = || plan.splits.iter().filter(|split| split.class.at() == 0);
        regions.flat_map(|r| splits().map(move |split| self.sent(fleet, split, r.into()))).sum::<u64>().div_ceil(1_000)
    }

    fn step(&mut self) {
        self.now.fetch_add(STEP_MS, Ordering::Relaxed);
        self.servers.values_mut().for_each(|server| server.applied.clone_from(&server.published));
        let running: Vec<&'static str> = CELLS.into_iter().filter(|cell| !self.stopped.contains(cell)).collect();
        running.iter().for_each(|cell| self.scale(cell));
        let fleet = self.model("aws").whole_fleet;
        let now = self.ms();
        for declared in &fleet.kubernetes.clusters {
            let cluster = self.clusters.get_mut(&declared.name).unwrap();
            for placement in &fleet.kubernetes.placements {
                cluster.deployments.entry(placement.deployment.clone()).or_default();
            }
            cluster.create_pods(now, STEP_MS, declared.start_rate, |_| 2_000);
            cluster.reported =
                (now, cluster.deployments.iter_mut().map(|(name, d)| (name.clone(), d.observe(now))).collect());
        }
        for cell in running.iter().copied() {
            let model = self.model(cell);
            let mut inputs = [self.observations(cell, &model), self.poll_global_store(cell, &model)]
                .into_iter()
                .flatten()
                .collect::<Vec<_>>();
            for other in running.iter().filter(|other| **other != cell && self.reaches(cell, other)) {
                let message = self.model(other).cell.unwrap().state.message().map(Box::new);
                inputs.push(Input::Cell(CellInput::Gossip { message, ages: vec![((*other).to_owned(), Millis(0))] }));
            }
            self.feed(cell, inputs);
        }
        self.check(&fleet);
    }

    /// The agents of a cell's clusters apply what it tells them.
    fn scale(&mut self, cell: &str) {
        let model = self.model(cell);
        let Some(plan) = &model.plan else { return };
        for (pool, _) in model.fleet.pools() {
            let (cluster, deployment) = model.fleet.pool_key(pool);
            let Some(term) = scaling_term(&model, model.fleet.cluster_of(pool).region) else { continue };
            let highest = self.terms.entry(cluster.clone()).or_default();
            *highest = term.max(*highest);
            if let Some(count) = replicas_to_run(&model, pool, plan.replicas_of(pool)).filter(|_| term == *highest) {
                self.clusters.get_mut(&cluster).unwrap().deployments.entry(deployment).or_default().scale(count);
            }
        }
    }

    fn observations(&self, cell: &str, model: &Model) -> Vec<Input> {
        let (fleet, now, mut inputs) = (&*model.fleet, self.ms(), Vec::new());
        let provider = |region: RegionIx| fleet.providers[fleet.provider_of(region).at()].name.as_str();
        for declared in fleet.kubernetes.clusters.iter().filter(|c| self.reaches(cell, provider(c.region))) {
            let (cluster, pools) =
                (declared.name.clone(), self.clusters[&declared.name].reported.1.clone().into_iter().collect());
            let (api_age, api_error) = (Some(Millis(0)), String::new());
            inputs.push(Input::Cluster(ClusterUpdate { cluster, first: false, api_age, api_error, pools }));
        }
        for vantage in
            fleet.vantages.iter().filter(|v| now.is_multiple_of(500) && self.reaches(cell, provider(v.region)))
        {
            let mut targets = vec![TargetState::Unseen; fleet.endpoints.len()];
            for (pool, endpoint) in fleet.pools().filter_map(|(index, pool)| Some((index, pool.endpoint?))) {
                let (cluster, deployment) = fleet.pool_key(pool);
                let is_reached = self.reaches(provider(vantage.region), provider(fleet.cluster_of(pool).region));
                if self.clusters[&cluster].deployments[&deployment].ready(now) > 0 {
                    targets[endpoint.at()] = if is_reached { TargetState::Ok } else { TargetState::Failing };
                }
            }
            let references = if self.isolated.contains(provider(vantage.region)) { 0 } else { 3 };
            inputs.push(Input::Report(IncomingReport {
                is_signed: false,
                vantage: vantage.name.to_string(),
                incarnation: 1,
                sequence: now,
                revision: fleet.revision.short(),
                local_health: VantageHealth {
                    references_reached: references,
                    reference_networks: references,
                    unreliable: false,
                },
                rtt: vec![RttClass(3); targets.len()],
                targets,
                causes: Vec::new(),
            }));
        }
        let Some((fleet, plan, generation)) = &self.servers[cell].applied else { return inputs };
        inputs.push(Input::Progress { generation: *generation, acked: 1, outstanding: Vec::new() });
        inputs.push(Input::Cell(CellInput::Acknowledged(Some((*generation, Acknowledged::default())))));
        let class = |split: &ClassSplit| {
            let load = |region: RegionIx| {
                let issued = self.sent(fleet, split, region) / 1_000;
                let failed_there = if self.seeing_errors.contains(cell) { issued / 10 } else { 0 };
                let errors = if self.reaches(cell, provider(region)) { failed_there } else { issued };
                RegionLoad {
                    region: fleet.regions[region.at()].name.to_string(),
                    issued,
                    errors,
                    ..RegionLoad::default()
                }
            };
            let regions: Vec<RegionLoad> = split.receivers().map(load).collect();
            let dropped = (self.demand(fleet, split) / 1_000).saturating_sub(regions.iter().map(|r| r.issued).sum());
            ClassLoad { class: fleet.class_name(split.class), interval: Millis(1_000), dropped, regions }
        };
        for group in fleet.groups.iter().filter(|_| now.is_multiple_of(1_000)) {
            let (edge, group, classes) =
                (group.name.to_string(), group.name.to_string(), plan.splits.iter().map(class).collect());
            inputs.push(Input::Load(LoadEvent::Reported {
                edge,
                group,
                stream: 1,
                classes,
                endpoints: EndpointLoads::default(),
            }));
        }
        inputs
    }

    fn poll_global_store(&mut self, cell: &str, model: &Model) -> Vec<Input> {
        let (answers, wall, snapshot) = (self.reaches_global(cell), self.clocks().wall, model.cell.as_ref().unwrap());
        let (mut inputs, mut layouts) = (vec![CellInput::GlobalStore { answers }], (None, false));
        if answers {
            let server = self.servers.get_mut(cell).unwrap();
            let running = || {
                let documents = keys::encode_documents(&persist::documents(&server.store).unwrap().unwrap());
                Ok((Configuration::of(&model.whole_fleet, &documents, Author::default()), documents))
            };
            let head = global::poll(
                &*self.global,
                Proposer { state: &snapshot.state, agreeing: &snapshot.agreeing, wall },
                running,
            );
            if let Some(head) = head.ok().filter(|head| snapshot.state.is_behind(head)) {
                let documents = keys::decode_documents(&global::documents(&*self.global, &head).unwrap()).unwrap();
                let texts = documents.into_iter().map(|(name, text)| (name, String::from_utf8(text).unwrap()));
                let loaded = tidegate_config::load_documents(texts.collect()).unwrap();
                let bundle = Arc::new(policy::Bundle::compile(loaded.policy).unwrap());
                let candidate = Candidate { fleet: Arc::new(loaded.fleet), bundle, sources: loaded.sources };
                inputs.push(CellInput::Head(Box::new(head), Some(candidate)));
            }
            layouts = sync_layouts(&*self.global, model, &mut server.lock).unwrap();
        }
        inputs.push(CellInput::Layouts { layouts: layouts.0, holds_lock: layouts.1 });
        inputs.into_iter().map(Input::Cell).collect()
    }

    fn feed(&mut self, cell: &'static str, inputs: Vec<Input>) {
        let (now, ms, mut inputs) = (self.clocks(), self.ms(), VecDeque::from(inputs));
        let server = self.servers.get_mut(cell).unwrap();
        for round in 0.. {
            assert!(round < 100, "cell {cell} keeps writing\n{}", self.events.join("\n"));
            let mut effects: Vec<Effect> =
                inputs.drain(..).flat_map(|input| server.controller.handle(input, now)).collect();
            effects.extend(server.controller.step(now));
            for effect in effects {
                match effect {
                    Effect::Persist { number, end_revision, puts, blobs, safety, term } => {
                        let answer = persist::write(&server.store, end_revision, puts, &blobs, safety, term);
                        inputs.push_back(Input::Stored { number, answer });
                        server.writes += 1;
                    }
                    Effect::CommitHead(proposal) => {
                        let HeadProposal { number, state, agreeing, change, documents } = *proposal;
                        let proposer = Proposer { state: &state, agreeing: &agreeing, wall: now.wall };
                        let result =
                            global::commit(&*self.global, proposer, change, documents.as_deref()).map(Box::new);
                        inputs.push_back(Input::HeadCommitted { number, result });
                    }
                    Effect::Publish { fleet, plan, generation, .. } => {
                        server.published = Some((fleet, plan, generation))
                    }
                    Effect::Notify(event) if event.kind != "acked" => {
                        assert!(!event.text.contains("the plan was refused"), "{}", event.text);
                        self.events.push(format!("{ms:>7} {cell} {} {}", event.kind, event.text));
                    }
                    Effect::Reply { answer, .. } => self.answer = Some(answer),
                    _ => {}
                }
            }
            if inputs.is_empty() {
                return;
            }
        }
    }

    fn check(&self, fleet: &Fleet) {
        let workers: u32 = self.replicas("mailer").iter().sum();
        assert!(workers <= 6, "the worker runs twice: {:?}\n{}", self.replicas("mailer"), self.events.join("\n"));
        // Weights follow a change of demand only once it has been measured.
        for (pool, _) in
            fleet.pools().filter(|(pool, _)| self.demand_percent <= 100 && fleet.placement_of(*pool).name == "shop/eu")
        {
            let ((cluster, deployment), region) = (fleet.pool_key(pool), fleet.cluster_of(pool).region);
            let sent: u64 = CELLS.iter().map(|cell| self.rps(cell, &fleet.regions[region.at()].name.to_string())).sum();
            let ready = u64::from(self.clusters[&cluster].deployments[&deployment].ready(self.ms()));
            let is_first_start = ready == 0 && self.ms() < 20_000;
            assert!(
                sent <= ready * 10 + 2 || is_first_start,
                "{cluster} gets {sent} rps for {ready} pods\n{}",
                self.events.join("\n")
            );
        }
    }
}
