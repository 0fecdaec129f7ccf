//! Three cells with their edges, clusters and network, in virtual time. A seed determines the whole run.
//!
//! The cells run the shipped state machines, called as the controller calls them. The rest is a model, which assumes:
//!
//! - An edge that is cut off keeps its plan and is awaited. No edge vanishes while it still sends traffic.
//! - An agent's orders and reports may be lost for any time, but those that arrive are current.
//! - An evicted cell's edges and agents stay away from it until it has joined again.
//! - While the owner of a resource has forgotten what two restored cells use, their load on it is not checked.
//! - A change is lost if every store that had it is restored, wiped or evicted.

mod checks;
mod faults;
mod operator;
mod server;
mod store;

pub(crate) use checks::Invariant;
pub(crate) use faults::Fault;
pub(crate) use operator::Request;

use crate::rules::{Rule, Rules};
use crate::{CellState, Message, codec};
use checks::Truth;
use server::Server;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use store::Global;
use tidegate_domain::Wall;

pub(crate) const CELLS: [&str; 3] = ["a", "b", "c"];
/// Three regions, each with one cluster and in its own country, then a pool of pods in the first region.
const RESOURCES: [&str; 4] = ["a/1", "b/1", "c/1", "a/1:web"];
const COUNTRIES: [&str; 3] = ["DE", "FR", "US"];
const POOL: usize = 3;
const LIMIT: u64 = 80;
const CAPACITY: u64 = 100;
const WORKER: &str = "mailer";
const REPLICAS: u32 = 2;
const TICK_MS: u64 = 500;
pub(crate) const TEN_MINUTES: u64 = 600_000 / TICK_MS;

/// A deliberate mistake.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mutation {
    Without(Rule),
    SendBeforeStoring,
}

/// The first invariant that a run broke, and how.
pub(crate) type Outcome<T = ()> = Result<T, (Invariant, String)>;

/// SplitMix64, so that pinned seeds do not depend on a library's version.
struct Random(u64);

impl Random {
    fn below(&mut self, end: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let z = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (z ^ (z >> 31)) % end
    }

    fn percent(&mut self, chance: u64) -> bool {
        self.below(100) < chance
    }

    fn index(&mut self, len: usize) -> usize {
        self.below(len as u64) as usize
    }
}

/// A configuration.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
struct Documents {
    number: u64,
    /// The revision that made each narrowing, and the country that it forbids.
    narrowings: BTreeSet<(u64, usize)>,
    /// By region.
    owners: [usize; 3],
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Plan {
    generation: u64,
    revised: u64,
    /// By country.
    forbidden: [bool; 3],
    /// By resource.
    loads: [u64; 4],
}

/// The contents of a cell's own store.
#[derive(Clone)]
struct Stored {
    state: Rc<CellState>,
    documents: Documents,
    plan: Plan,
    /// Rises with each start of its server.
    term: u64,
    /// The entries of the shared set that this store has seen end.
    ended: BTreeSet<String>,
}

#[derive(Default)]
struct Edge {
    plan: Plan,
    acknowledged: u64,
    cut_until: u64,
}

struct Cell {
    stored: Stored,
    store_incarnation: u64,
    backups: Vec<Stored>,
    server: Option<Server>,
    stopped_until: u64,
    /// The next state that it computes is lost in a crash.
    crashes: bool,
    /// Its edges are off, and no agent obeys it.
    is_shut_off: bool,
    edges: [Edge; 2],
    /// By resource.
    demand: [u64; 4],
}

#[derive(Default)]
struct Cluster {
    /// The highest ownership and term that its agent has obeyed.
    fence: (u64, u64),
    workers_requested: u32,
    workers: u32,
}

struct Packet {
    to: usize,
    due: u64,
    message: Rc<Message>,
    /// By cell: when the sender last heard it.
    heard: [Option<u64>; 3],
}

pub(crate) struct World {
    random: Random,
    mutation: Option<Mutation>,
    tick: u64,
    /// Source of generations and ids.
    counter: u64,
    /// The percentage of steps that are skipped, and of messages that are lost, delayed or repeated.
    noise: u64,
    cells: Vec<Cell>,
    clusters: [Cluster; 3],
    pods_requested: u64,
    pods: u64,
    /// By cluster: the replicas of the worker that the planners want.
    placement: [u32; 3],
    global: Arc<Global>,
    global_backups: Vec<Vec<u8>>,
    packets: Vec<Packet>,
    /// When each link heals: by sender and receiver, by cell, and by cell and cluster.
    cut_until: [[u64; 3]; 3],
    global_cut_until: [u64; 3],
    agent_cut_until: [[u64; 3]; 3],
    truth: Truth,
    pub(crate) partitions: u64,
    /// Prints every fault, request and stored state.
    pub(crate) traces: bool,
}

fn region_of(resource: usize) -> usize {
    if resource == POOL { 0 } else { resource }
}

impl Stored {
    fn empty(cell: usize) -> Self {
        Self {
            state: Rc::new(CellState::load(None, CELLS[cell], true, 0)),
            documents: Documents { number: 0, narrowings: BTreeSet::new(), owners: [0, 1, 2] },
            plan: Plan::default(),
            term: 0,
            ended: BTreeSet::new(),
        }
    }
}

impl World {
    pub(crate) fn new(seed: u64, mutation: Option<Mutation>) -> Self {
        let cell = |cell| Cell {
            stored: Stored::empty(cell),
            store_incarnation: 0,
            backups: Vec::new(),
            server: None,
            stopped_until: 0,
            crashes: false,
            is_shut_off: false,
            edges: Default::default(),
            demand: [25, 25, 25, 3],
        };
        Self {
            random: Random(seed),
            mutation,
            tick: 0,
            counter: 0,
            noise: 0,
            cells: (0..3).map(cell).collect(),
            clusters: Default::default(),
            pods_requested: 0,
            pods: 0,
            placement: [REPLICAS, 0, 0],
            global: Global::new(),
            global_backups: Vec::new(),
            packets: Vec::new(),
            cut_until: Default::default(),
            global_cut_until: Default::default(),
            agent_cut_until: Default::default(),
            truth: Truth::default(),
            partitions: 0,
            traces: false,
        }
    }

    /// By cluster: the worker's running replicas.
    pub(crate) fn workers(&self) -> [u32; 3] {
        self.clusters.each_ref().map(|cluster| cluster.workers)
    }

    /// The most that the edges of `cell` may be sending to a resource. Any one of them may get all its clients.
    pub(crate) fn load(&self, cell: usize, resource: usize) -> u64 {
        self.cells[cell].edges.iter().map(|edge| edge.plan.loads[resource]).max().unwrap_or(0)
    }

    pub(crate) fn state(&self, cell: usize) -> &CellState {
        &self.cells[cell].stored.state
    }

    pub(crate) fn lock_holder(&self) -> Option<usize> {
        self.truth.token.map(|(_, cell)| cell)
    }

    pub(crate) fn run(&mut self, ticks: u64) -> Outcome {
        (0..ticks).try_for_each(|_| self.step())
    }

    fn step(&mut self) -> Outcome {
        self.tick += 1;
        self.global.set_time(self.tick * TICK_MS);
        let first = self.random.index(3);
        for cell in (first..first + 3).map(|cell| cell % 3) {
            self.deliver(cell);
            self.serve(cell)?;
            self.send(cell);
            self.readmit(cell);
            self.update_edges(cell);
            self.update_clusters(cell)?;
            self.check_world()?;
        }
        self.update_pods();
        self.check_world()
    }

    fn rules(&self) -> Rules {
        match self.mutation {
            Some(Mutation::Without(rule)) => Rules::without(rule),
            Some(Mutation::SendBeforeStoring) | None => Rules::default(),
        }
    }

    /// The cells' clocks differ by seconds.
    fn wall(&self, cell: usize) -> Wall {
        Wall(1_800_000_000_000 + (self.tick * TICK_MS) as i64 + [0, 7_100, -4_200][cell])
    }

    fn next_number(&mut self) -> u64 {
        self.counter += 1;
        self.counter
    }

    fn happens(&mut self) -> bool {
        !self.random.percent(self.noise)
    }

    fn trace(&self, text: impl FnOnce() -> String) {
        if self.traces {
            println!("{:4} {}", self.tick, text());
        }
    }

    fn send(&mut self, from: usize) {
        let Some(server) = &self.cells[from].server else { return };
        let (Some(mut message), mut heard) = (server.outgoing.clone(), server.heard) else { return };
        heard[from] = Some(self.tick);
        if self.random.below(200) == 0 {
            message = Rc::new(codec::decode(&codec::encode(&*message)).unwrap());
        }
        for to in (0..3).filter(|to| *to != from) {
            let copies = if self.happens() { 1 } else { self.random.below(3) };
            for _ in (0..copies).filter(|_| self.cut_until[from][to] <= self.tick) {
                let longest = if self.random.percent(10) { 60 } else { 4 };
                let delay = if self.random.percent(self.noise) { self.random.below(longest) } else { 0 };
                self.packets.push(Packet { to, due: self.tick + delay, message: Rc::clone(&message), heard });
            }
        }
    }

    fn deliver(&mut self, cell: usize) {
        for packet in self.packets.extract_if(.., |packet| packet.to == cell && packet.due <= self.tick) {
            if let Some(server) = &mut self.cells[cell].server {
                server.receive(&packet);
            }
        }
    }

    fn update_edges(&mut self, at: usize) {
        for edge in 0..2 {
            let (receives, acknowledges, cell) = (self.happens(), self.happens(), &mut self.cells[at]);
            let edge = &mut cell.edges[edge];
            if cell.server.is_none() || cell.is_shut_off || edge.cut_until > self.tick {
                continue;
            }
            if acknowledges {
                edge.acknowledged = edge.plan.generation;
            }
            if receives && cell.stored.state.may_publish() {
                edge.plan = cell.stored.plan.clone();
            }
        }
    }

    /// The agents take the orders of `cell` for the clusters that it believes it owns.
    fn update_clusters(&mut self, cell: usize) -> Outcome {
        if self.cells[cell].server.is_none() || self.cells[cell].is_shut_off {
            return Ok(());
        }
        let (term, state) = (self.cells[cell].stored.term, Rc::clone(&self.cells[cell].stored.state));
        for (at, name) in RESOURCES[..3].iter().enumerate() {
            let Some(fence) = state.own_tenure(name).map(|tenure| (tenure, term)) else { continue };
            if !self.reaches_agent(cell, at) || fence < self.clusters[at].fence || !self.happens() {
                continue;
            }
            self.clusters[at].fence = fence;
            if let Some(count) = state.worker_replicas(WORKER, name, name) {
                self.check_order(at, &state.layouts[WORKER], count)?;
                self.clusters[at].workers_requested = count;
            }
            if let Some(pods) = state.pods_to_run(RESOURCES[POOL]).filter(|_| at == region_of(POOL)) {
                (self.pods_requested, self.pods) = (pods, self.pods.min(pods));
            }
        }
        Ok(())
    }

    fn reaches_agent(&self, cell: usize, cluster: usize) -> bool {
        self.agent_cut_until[cell][cluster] <= self.tick
    }

    /// Workers start at once and stop slowly, and serving pods do the opposite. That is the worst case for both.
    fn update_pods(&mut self) {
        for cluster in &mut self.clusters {
            let stopped = u32::from(self.random.percent(40));
            cluster.workers = cluster.workers_requested.max(cluster.workers.saturating_sub(stopped));
        }
        self.pods = self.pods_requested.min(self.pods + self.random.below(6));
    }
}
