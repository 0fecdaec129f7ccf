//! A cell's leader: the calls that the controller and the server make, with a planner that sends what it may.

use super::{CAPACITY, CELLS, COUNTRIES, LIMIT, POOL, REPLICAS, RESOURCES, WORKER};
use super::{Documents, Mutation, Outcome, Packet, Plan, World, region_of};
use crate::global::{self, Proposer};
use crate::workers::{LOCK, Layout, SiteFacts, Worker};
use crate::{Acknowledged, Author, CellState, Configuration, Facts, Head, HeadChange, Inbox, Message, Phase};
use crate::{Resource, Want, codec};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use tidegate_domain::{Incarnation, Wall};
use tidegate_global::lock::{Guard, Lock, LockState};

/// The controller's timeouts, in ticks.
const REACHABLE_WITHIN: u64 = 6;
const LEND_AFTER: u64 = 20;
const FIRST_PLAN_WAIT: u64 = 30;

/// Everything that a crash loses.
pub(super) struct Server {
    pub(super) started: u64,
    pub(super) outgoing: Option<Rc<Message>>,
    pub(super) heard: [Option<u64>; 3],
    /// A head that it has read or committed, and not yet adopted.
    pub(super) head: Option<(Head, Documents)>,
    /// Its next write of a layout is held up for this long.
    pub(super) pause: u64,
    inbox: Inbox,
    received: Vec<Rc<Message>>,
    /// The facts under which `advance` last changed nothing. It is pure, so the call need not be repeated.
    settled: Option<Facts>,
    first_plan_due: Option<u64>,
    lock: Lock,
    layouts: Option<BTreeMap<String, Layout>>,
    /// The layout that it is about to write, and when.
    writing: Option<(u64, Guard, Layout, Incarnation)>,
}

impl Server {
    pub(super) fn receive(&mut self, packet: &Packet) {
        self.heard = [0, 1, 2].map(|cell| self.heard[cell].max(packet.heard[cell]));
        // Skips a message that it has just received. A real connection does not carry the same state twice in a row
        // either.
        if !self.received.iter().any(|message| Rc::ptr_eq(message, &packet.message)) {
            self.received.insert(0, Rc::clone(&packet.message));
            self.received.truncate(2);
            if self.inbox.receive((*packet.message).clone()) {
                self.settled = None;
            }
        }
    }
}

impl Documents {
    pub(super) fn configuration(&self) -> (Configuration, Vec<u8>) {
        let bytes = serde_json::to_vec(self).unwrap();
        let regions = |cell| (0..3).filter(|r| self.owners[*r] == cell).map(|r| RESOURCES[r].to_owned()).collect();
        let cells = (0..3).map(|cell| (CELLS[cell].to_owned(), regions(cell))).collect();
        let (revision, documents) = (self.number.to_string(), codec::digest(&bytes));
        (Configuration { revision, documents, cells, author: Author::default(), approval: None }, bytes)
    }
}

pub(super) fn forbidden(state: &CellState, documents: &Documents) -> [bool; 3] {
    [0, 1, 2].map(|country| {
        documents.narrowings.iter().any(|(_, narrowed)| *narrowed == country)
            || state.denies().any(|(.., deny)| deny.country.as_str() == COUNTRIES[country])
    })
}

impl World {
    pub(super) fn server(&mut self, cell: usize) -> &mut Server {
        self.cells[cell].server.as_mut().unwrap()
    }

    pub(super) fn serve(&mut self, cell: usize) -> Outcome {
        if self.cells[cell].server.is_none() && self.cells[cell].stopped_until <= self.tick {
            self.start(cell);
        }
        for task in [Self::follow_head, Self::sync_layouts, Self::adopt, Self::advance] {
            if self.cells[cell].server.is_some() && self.happens() {
                task(self, cell)?;
            }
        }
        Ok(())
    }

    fn start(&mut self, at: usize) {
        let (rules, cell) = (self.rules(), &mut self.cells[at]);
        let stored = codec::decode(&codec::encode(&*cell.stored.state)).unwrap();
        let mut state = CellState::load(Some(stored), CELLS[at], true, cell.store_incarnation);
        (state.rules, cell.stored.term) = (rules, cell.stored.term + 1);
        cell.server = Some(Server {
            started: self.tick,
            outgoing: state.message().map(Rc::new),
            heard: [None; 3],
            head: None,
            pause: 0,
            inbox: Inbox::default(),
            received: Vec::new(),
            settled: None,
            first_plan_due: None,
            lock: Lock::new(self.global.clone(), LOCK, CELLS[at], self.global.clock()),
            layouts: None,
            writing: None,
        });
        cell.stored.state = Rc::new(state);
    }

    /// Prepares the global store for calls from `cell`.
    pub(super) fn connect(&mut self, cell: usize) {
        let calls = if self.random.percent(self.noise / 4) { self.random.below(6) } else { u64::MAX };
        self.global.allow(if self.global_cut_until[cell] > self.tick { 0 } else { calls });
    }

    pub(super) fn agreeing(&self, cell: usize) -> BTreeSet<String> {
        let (server, state) = (self.cells[cell].server.as_ref().unwrap(), self.state(cell));
        let agrees = |other: &usize| {
            server.heard[*other].is_some_and(|at| self.tick < at + REACHABLE_WITHIN)
                && server.inbox.report(CELLS[*other]).is_some_and(|report| report.head <= state.head.sequence)
        };
        (0..3).filter(agrees).map(|other| CELLS[other].to_owned()).collect()
    }

    fn follow_head(&mut self, cell: usize) -> Outcome {
        self.connect(cell);
        let (state, agreeing) = (Rc::clone(&self.cells[cell].stored.state), self.agreeing(cell));
        // A server that has just become the leader has read the head as a follower.
        let polled = if self.server(cell).started == self.tick {
            global::head(&*self.global)
        } else {
            let proposer = Proposer { state: &state, agreeing: &agreeing, wall: self.wall(cell) };
            let running = &self.cells[cell].stored.documents;
            if global::awaits_comparison(&*self.global, &state).unwrap_or(false) {
                // There are no files to compare with, so nothing is withheld.
                let (configuration, documents) = running.configuration();
                global::commit(&*self.global, proposer, HeadChange::Configure(configuration), Some(&documents))
            } else {
                global::poll(&*self.global, proposer, || Ok(running.configuration()))
            }
        };
        if let Some(head) = polled.ok().filter(|head| state.is_behind(head))
            && let Ok(documents) = global::documents(&*self.global, &head)
        {
            self.server(cell).head = Some((head, serde_json::from_slice(&documents).unwrap()));
        }
        Ok(())
    }

    fn adopt(&mut self, cell: usize) -> Outcome {
        let Some((head, documents)) = self.server(cell).head.take() else { return Ok(()) };
        if !self.state(cell).is_behind(&head) {
            return Ok(());
        }
        let next = self.state(cell).with_head(head, &BTreeMap::new());
        self.store(cell, next, Some(documents)).map(drop)
    }

    fn resource(&self, at: usize, resource: usize) -> Resource {
        let (cell, state, region) = (&self.cells[at], self.state(at), region_of(resource));
        let demand = if forbidden(state, &cell.stored.documents)[region] { 0 } else { cell.demand[resource] };
        let used = if state.has_planned { cell.stored.plan.loads[resource] } else { 0 };
        let idle = if resource == POOL { demand } else { demand + 10 };
        let tiers = [(0, used.min(demand)), (1, demand), (Want::FIRST_IDLE_RANK, idle)].into();
        let (limit, margin) = if resource == POOL {
            let wanted = state.wanted_elsewhere(RESOURCES[POOL]) + demand;
            (self.reaches_agent(at, region).then_some(self.pods.min(wanted)), self.pods.saturating_sub(wanted))
        } else {
            (Some(LIMIT), CAPACITY - LIMIT)
        };
        Resource { region: RESOURCES[region].to_owned(), limit, margin, step: 0, want: Some(Want { used, tiers }) }
    }

    fn facts(&self, at: usize) -> Facts {
        let (cell, server) = (&self.cells[at], self.cells[at].server.as_ref().unwrap());
        let generation = cell.stored.plan.generation;
        let is_acknowledged = generation > 0 && cell.edges.iter().all(|edge| edge.acknowledged == generation);
        let is_silent = |other: &usize| self.tick >= server.heard[*other].unwrap_or(server.started) + LEND_AFTER;
        let silent = (0..3).filter(is_silent).map(|other| CELLS[other].to_owned());
        Facts {
            leader: format!("{}-{}", CELLS[at], server.started),
            resources: (0..4).map(|resource| (RESOURCES[resource].to_owned(), self.resource(at, resource))).collect(),
            acknowledged: is_acknowledged.then(Acknowledged::default),
            silent: silent.filter(|name| self.state(at).others().any(|(other, _)| other == name)).collect(),
            layouts: server.layouts.clone(),
            wall: Wall(0),
        }
    }

    fn advance(&mut self, cell: usize) -> Outcome {
        let (mut facts, state) = (self.facts(cell), Rc::clone(&self.cells[cell].stored.state));
        let (tick, wall, server) = (self.tick, self.wall(cell), self.server(cell));
        if server.settled.as_ref() == Some(&facts) && state.has_planned {
            return Ok(());
        }
        facts.wall = wall;
        let mut next = state.advance(&server.inbox, &facts);
        if next.phase == Phase::Active && !next.has_planned {
            let is_due = *server.first_plan_due.get_or_insert(tick + FIRST_PLAN_WAIT) <= tick;
            next.has_planned = is_due || (state.phase == Phase::Active && next.has_enough_quota());
        } else {
            server.first_plan_due = None;
        }
        if next == *state {
            server.settled = Some(Facts { wall: Wall(0), ..facts });
        } else if self.store(cell, next, None)? {
            self.note_loans(cell, !facts.silent.is_empty());
        }
        Ok(())
    }

    /// Stores `next` with the plan that is made under it. Returns false if the server crashed first.
    pub(super) fn store(&mut self, at: usize, next: CellState, new: Option<Documents>) -> Outcome<bool> {
        let server = self.server(at);
        (server.outgoing, server.settled) = (next.message().map(Rc::new), None);
        if std::mem::take(&mut self.cells[at].crashes) {
            if self.mutation == Some(Mutation::SendBeforeStoring) {
                self.send(at);
            }
            self.trace(|| format!("{} crashes", CELLS[at]));
            self.stop(at, 1);
            return Ok(false);
        }
        let (generation, cell) = (self.next_number(), &mut self.cells[at]);
        let before = cell.stored.clone();
        cell.stored.documents = new.unwrap_or_else(|| before.documents.clone());
        let forbidden = forbidden(&next, &cell.stored.documents);
        let load = |r: usize| if forbidden[region_of(r)] { 0 } else { cell.demand[r].min(next.quota(RESOURCES[r])) };
        let plan = Plan { revised: next.head.revised, forbidden, loads: [0, 1, 2, 3].map(load), ..before.plan };
        if next.may_publish() && (plan != before.plan || !before.state.may_publish()) {
            cell.stored.plan = Plan { generation, ..plan };
        }
        cell.stored.state = Rc::new(next);
        self.trace(|| self.describe(at));
        self.check_transition(at, &before).map(|()| true)
    }

    pub(super) fn stop(&mut self, cell: usize, ticks: u64) {
        let cell = &mut self.cells[cell];
        (cell.server, cell.stopped_until) = (None, cell.stopped_until.max(self.tick + ticks));
        cell.edges.iter_mut().for_each(|edge| edge.acknowledged = 0);
    }

    fn describe(&self, cell: usize) -> String {
        let (state, own) = (self.state(cell), &self.state(cell).own);
        let quotas = own.quotas.values().map(|quota| format!("{}/{}", quota.amount, quota.held));
        let ledgers = own.ledgers.iter().map(|(name, ledger)| {
            let grants = ledger.grants.iter().map(|(cell, g)| format!("{cell} {}/{}", g.amount, g.reserved));
            format!("{name}: {}", Vec::from_iter(grants).join(", "))
        });
        let (quotas, ledgers) = (Vec::from_iter(quotas).join(" "), Vec::from_iter(ledgers).join("; "));
        let (phase, layout) = ((state.phase, state.has_planned), own.layouts.get(WORKER).map(|v| (v.token, v.step)));
        let (name, life, shared) = (&state.name, own.version.incarnation % 1_000_000, &own.shared[..6]);
        format!("{name}@{life} {phase:?} head {} set {shared} layout {layout:?} [{quotas}] {ledgers}", own.head)
    }

    fn worker(&self, cell: usize) -> Worker {
        let state = self.state(cell);
        let site = |(at, cluster): (usize, &super::Cluster)| {
            let owner = state.site_owner(WORKER, RESOURCES[at]);
            let running = self.reaches_agent(cell, at).then_some(cluster.workers.max(cluster.workers_requested));
            let facts = SiteFacts { wanted: Some(self.placement[at]), running, owner, is_forbidden: false };
            (RESOURCES[at].to_owned(), facts)
        };
        let sites = self.clusters.iter().enumerate().map(site).collect();
        Worker { replicas: REPLICAS, safe_to_run_twice: false, sites }
    }

    fn sync_layouts(&mut self, cell: usize) -> Outcome {
        self.connect(cell);
        let (state, store, tick) = (Rc::clone(&self.cells[cell].stored.state), self.global.clone(), self.tick);
        if self.server(cell).writing.is_none() {
            let (worker, server) = (self.worker(cell), self.server(cell));
            if !state.may_publish() {
                server.layouts = None;
                let _ = server.lock.release();
                return Ok(());
            }
            let (Ok(held), Ok((layouts, incarnation))) = (server.lock.acquire(), global::layouts(&*store)) else {
                server.layouts = None;
                return Ok(());
            };
            let recorded = layouts.get(WORKER).cloned();
            server.layouts = Some(layouts);
            let LockState::Held(guard, _) = held else { return Ok(()) };
            let (token, next) = (guard.token(), Layout::next(recorded.as_ref(), &worker, guard.token(), state.rules));
            server.writing = next.map(|next| (tick + std::mem::take(&mut server.pause), guard, next, incarnation));
            self.truth.token = self.truth.token.max(Some((token, cell)));
        }
        let Some((_, guard, layout, incarnation)) = self.server(cell).writing.take_if(|(due, ..)| *due <= tick) else {
            return Ok(());
        };
        let written = global::record_layout(&*store, &state, &guard, WORKER, &layout, incarnation);
        self.server(cell).layouts = (written == Ok(true)).then(|| [(WORKER.to_owned(), layout.clone())].into());
        self.check_layout(cell, layout)
    }
}
