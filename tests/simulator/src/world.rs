//! A fleet in virtual time: probers, servers, edges, backends and one event queue.
//!
//! Every process runs production code: gossip, the prober, and the controller with its planner. All randomness comes
//! from the seed.

mod dns;
mod findings;
mod inject;
mod leadership;
mod observe;
mod outcomes;
mod store_calls;
mod subscriptions;
mod sweeps;
mod traffic;

use crate::bandwidth::BandwidthMeter;
use crate::burst_loss::exponential;
use crate::clock::Clock;
use crate::edges::dns::Dns;
use crate::edges::{ACK_LATENCY, Edges};
use crate::faults::{self, Backend, PlannedFault};
use crate::monitor::Monitor;
use crate::network::Network;
use crate::prober;
use crate::quorum::Quorum;
use crate::regions::{server_regions, store_regions};
use crate::scenario::{FaultKind, Scenario, Stalls};
use crate::server::Server;
use crate::servers::{PausePoint, ServerIoEvent, StoreCallRequest};
use crate::store::SimStore;
use crate::subscribers::{self, EdgeEvent, Subscriber};
use crate::trace::Trace;
use crate::units::{MILLI, Nanos, SECOND};
use anyhow::{Context, Result};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use sweeps::Sweep;
use tidegate_controller::{Candidate, Controller, Effect, IncomingReport, IncomingSweep, Input, Now};
use tidegate_detector::gossip::{
    CONFIRM_ATTEMPTS, Config, Effect as Gossip, Event, GossipOutput, Keyring, Node, ReceivedReport, Role, next_start,
};
use tidegate_detector::probe::{
    Effect as ProberEffect, Event as ProberEvent, ProbeKind, ProbeResult, ProbeTimeouts, Prober, SweepAnswer,
    SweepProbe,
};
use tidegate_domain::{EndpointIx, Fleet, Mono, Name, RegionIx, Vantage, VantageIx, Wall};
use tidegate_proto::v1::Suspects;

/// The wall clock at which every run begins (2023-11-14), in Unix milliseconds.
const START_MS: i64 = 1_700_000_000_000;
const KEY: &str = "00112233445566778899aabbccddeeff00112233445566778899aabbccddeeff";
/// Datagrams that a paused process's socket can hold.
const SOCKET_MAX: usize = 400;
/// Latency of a write to a single server's disk.
const WRITE_LATENCY: Nanos = 8 * MILLI;
/// Interval of the membership convergence and leadership checks.
const CHECK_INTERVAL: Nanos = 50 * MILLI;

/// An event for a process.
#[derive(Debug)]
pub(crate) enum ProcessEvent {
    Wake,
    Datagram {
        from: SocketAddr,
        bytes: Vec<u8>,
    },
    ProberEvent(Box<ProberEvent>),
    /// A probe of the sweep has ended.
    Swept {
        probe: SweepProbe,
        answer: SweepAnswer,
    },
    Suspects(Suspects),
    SweepUpdate(Box<IncomingSweep>),
    Confirmed {
        number: u64,
        reached: bool,
    },
    Fed(Box<Input>),
    /// For the I/O task of one of several servers.
    Io(ServerIoEvent),
}

#[derive(Debug)]
pub(crate) enum WorldEvent {
    /// For one incarnation of a process.
    To {
        process: usize,
        incarnation: u64,
        next: ProcessEvent,
    },
    Begin(usize),
    End(usize),
    Stall(usize),
    Resume(usize),
    Second,
    /// Check whether membership has converged.
    CheckConvergence,
    /// A request arrives at the shared store.
    Store(Box<StoreCallRequest>),
    /// An event for an edge.
    Edge(EdgeEvent),
    /// Check whether there is a leader.
    CheckLeadership,
}

/// One process: a prober, or a server.
pub(crate) struct Process {
    pub(crate) node: Option<Node>,
    prober: Option<Prober>,
    pub(crate) sweep: Option<Sweep>,
    address: SocketAddr,
    incarnation: u64,
    /// The number of its last start, as persisted on its disk or in the store.
    last_start: Option<u64>,
    pub(crate) clock: Clock,
    /// Number of active pauses.
    pub(crate) paused: u32,
    /// The store call at which it will pause.
    pub(crate) pause_at: Option<PausePoint>,
    pub(crate) held: Vec<ProcessEvent>,
    wake_at: Option<Nanos>,
}

impl Process {
    fn begin(&mut self, wall: Wall) -> u64 {
        *self.last_start.insert(next_start(self.last_start, u64::try_from(wall.0).unwrap_or(0)))
    }
}

pub(crate) struct World {
    pub(crate) now: Nanos,
    pub(crate) fleet: Arc<Fleet>,
    pub(crate) processes: Vec<Process>,
    pub(crate) servers: Vec<Server>,
    /// Each server's region.
    pub(crate) server_regions: Vec<RegionIx>,
    pub(crate) store: SimStore,
    pub(crate) candidate: Candidate,
    /// The members of the shared store, with several servers.
    pub(crate) quorum: Option<Quorum>,
    /// The edges' subscriptions, where there are several servers.
    pub(crate) subscribers: Vec<Subscriber>,
    pub(crate) network: Network,
    pub(crate) faults: Vec<PlannedFault>,
    pub(crate) trace: Trace,
    pub(crate) monitor: Monitor,
    /// Pending events by time, then by the order in which they were scheduled.
    queue: BTreeMap<(Nanos, u64), WorldEvent>,
    order: u64,
    by_address: BTreeMap<SocketAddr, usize>,
    stalls: Option<Stalls>,
    /// Number of stalls so far.
    pub(crate) stalled: u64,
    pub(crate) bytes: BandwidthMeter,
    pub(crate) edges: Edges,
    pub(crate) dns: Dns,
    /// Process index of the first server. There are no servers in gossip-only runs.
    server_at: usize,
    pub(crate) rng: StdRng,
    seed: u64,
}

impl World {
    pub(crate) fn new(scenario: &Scenario, candidate: Candidate, seed: u64, trace_lines: bool) -> Result<Self> {
        let fleet = Arc::clone(&candidate.fleet);
        let mut rng = StdRng::seed_from_u64(seed);
        let mut regions: Vec<RegionIx> = fleet.vantages.iter().map(|v| v.region).collect();
        let servers = server_regions(scenario, &fleet)?;
        let has_servers = !scenario.spec.gossip_only;
        regions.extend(servers.iter().filter(|_| has_servers));
        let gossip_address = |v: &Vantage| v.gossip.parse().with_context(|| format!("vantage `{}`: gossip", v.name));
        let mut addresses = fleet.vantages.iter().map(gossip_address).collect::<Result<Vec<SocketAddr>>>()?;
        let server_numbers = (1..).zip(&servers).filter(|_| has_servers);
        addresses.extend(server_numbers.map(|(n, _)| SocketAddr::from(([10, 255, 0, n], 8402))));
        let network = Network::new(&scenario.spec.network, &fleet, regions, &scenario.folder, seed ^ 0x006e_6574)?;
        let faults = faults::plan(scenario, &fleet, &servers, &mut rng)?;
        let quorum = store_regions(scenario, &fleet)?.map(|regions| Quorum::new(regions, &mut rng));
        let several = if quorum.is_some() { servers.len() } else { 0 };
        let edges = Edges::new(&fleet, &scenario.spec)?;
        let process = |address: &SocketAddr| Process {
            node: None,
            prober: None,
            sweep: None,
            address: *address,
            incarnation: 0,
            last_start: None,
            clock: Clock::default(),
            paused: 0,
            pause_at: None,
            held: Vec::new(),
            wake_at: None,
        };
        let mut world = Self {
            now: 0,
            monitor: Monitor::new(scenario, &fleet, &servers, &faults),
            processes: addresses.iter().map(process).collect(),
            by_address: addresses.iter().enumerate().map(|(i, a)| (*a, i)).collect(),
            servers: (0..servers.len()).map(Server::numbered).collect(),
            store: SimStore::new(servers.len()),
            server_regions: servers,
            candidate,
            subscribers: subscribers::all(edges.ids.len(), several, &mut rng),
            quorum,
            network,
            trace: Trace::new(trace_lines),
            queue: BTreeMap::new(),
            order: 0,
            stalls: scenario.spec.stalls.clone(),
            stalled: 0,
            bytes: BandwidthMeter::new(addresses.len(), &faults),
            edges,
            dns: Dns::new(&fleet),
            server_at: fleet.vantages.len(),
            faults,
            rng,
            seed,
            fleet,
        };
        world.begin()?;
        Ok(world)
    }

    fn begin(&mut self) -> Result<()> {
        for process in 0..self.processes.len() {
            self.processes[process].clock = Clock::new(self.rng.random_range(SECOND..1_000_000 * SECOND));
            self.start(process)?;
            self.next_stall(process);
        }
        for i in 0..self.faults.len() {
            let PlannedFault { begins, ends, .. } = self.faults[i];
            self.push(begins, WorldEvent::Begin(i));
            if ends > begins {
                self.push(ends, WorldEvent::End(i));
            }
        }
        self.push(SECOND, WorldEvent::Second);
        if self.is_clustered() {
            self.subscribe();
            self.push(CHECK_INTERVAL, WorldEvent::CheckLeadership);
        }
        Ok(())
    }

    pub(crate) fn push(&mut self, at: Nanos, due: WorldEvent) {
        self.order += 1;
        self.queue.insert((at.max(self.now), self.order), due);
    }

    pub(crate) fn send(&mut self, after: Nanos, process: usize, next: ProcessEvent) {
        let incarnation = self.processes[process].incarnation;
        self.push(self.now + after, WorldEvent::To { process, incarnation, next });
    }

    pub(crate) fn server_at(&self) -> usize {
        self.server_at
    }

    /// A process's incarnation number.
    pub(crate) fn incarnation(&self, process: usize) -> u64 {
        self.processes.get(process).map_or(0, |p| p.incarnation)
    }

    pub(crate) fn mono(&self, process: usize) -> Mono {
        Mono(self.processes[process].clock.mono(self.now))
    }

    pub(crate) fn wall(&self, process: usize) -> Wall {
        Wall(START_MS + self.processes[process].clock.wall_ms(self.now))
    }

    /// The current time on a server's clocks.
    pub(crate) fn server_now(&self, server: usize) -> Now {
        let process = self.server_at + server;
        Now { mono: self.mono(process), wall: self.wall(process) }
    }

    /// Starts a new incarnation of a process.
    pub(crate) fn start(&mut self, process: usize) -> Result<()> {
        let (now, wall) = (self.mono(process), self.wall(process));
        let server = process.checked_sub(self.server_at);
        let name = match server {
            None => self.fleet.vantages[process].name.clone(),
            Some(server) => Name::new(&format!("server-{}", server + 1))?,
        };
        let mut seed = [0; 32];
        seed[..8].copy_from_slice(&self.seed.to_be_bytes());
        seed[8..16].copy_from_slice(&(process as u64).to_be_bytes());
        seed[16..24].copy_from_slice(&self.processes[process].incarnation.to_be_bytes());
        let config = Config {
            name,
            incarnation: self.processes[process].begin(wall),
            wall_ms: u64::try_from(wall.0).unwrap_or(0),
            advertise: self.processes[process].address,
            seeds: self.processes.iter().map(|p| p.address).collect(),
            keyring: Keyring::parse(KEY)?,
            role: if server.is_some() { Role::Observer } else { Role::Prober },
            seed,
        };
        let fleet = Arc::clone(&self.fleet);
        let (has_servers, several) = (self.processes.len() > self.server_at, self.is_clustered());
        if let Some(server) = server {
            self.monitor.server_started(server);
        }
        let state = &mut self.processes[process];
        state.node = Some(Node::new(config, now));
        state.incarnation += 1;
        state.wake_at = None;
        match server {
            Some(server) if several => self.start_clustered(server)?,
            Some(server) => {
                self.servers[server].controller = Controller::new();
                let loaded = self.store.load(&self.candidate)?;
                self.feed(server, Input::Loaded(Box::new(loaded)))?;
            }
            None if has_servers => {
                let (prober, list) = prober::new_prober(&fleet, VantageIx::from(process), now)?;
                let sweep = Sweep::new(fleet.vantages[process].name.as_str(), &list);
                state.prober = Some(prober);
                state.sweep = sweep;
            }
            None => {}
        }
        self.rewake(process);
        Ok(())
    }

    pub(crate) fn kill(&mut self, process: usize) {
        let state = &mut self.processes[process];
        (state.node, state.prober, state.wake_at) = (None, None, None);
        state.sweep = None;
        state.incarnation += 1;
        state.held.clear();
        if let Some(server) = process.checked_sub(self.server_at) {
            self.servers[server].io.end();
        }
    }

    fn next_stall(&mut self, process: usize) {
        if let Some(every) = self.stalls.as_ref().map(|s| s.every.0) {
            let after = exponential(&mut self.rng, every as f64);
            self.push(self.now + after, WorldEvent::Stall(process));
        }
    }

    /// Processes events up to `end`.
    pub(crate) fn run_until(&mut self, end: Nanos) -> Result<()> {
        while let Some(entry) = self.queue.first_entry().filter(|entry| entry.key().0 <= end) {
            let ((at, _), due) = entry.remove_entry();
            self.now = self.now.max(at);
            self.dispatch(due)?;
        }
        self.now = end;
        Ok(())
    }

    fn dispatch(&mut self, due: WorldEvent) -> Result<()> {
        match due {
            WorldEvent::To { process, incarnation, next } => {
                let state = &mut self.processes[process];
                if state.incarnation != incarnation || state.node.is_none() {
                    return Ok(());
                }
                if state.paused == 0 {
                    return self.deliver(process, next);
                }
                // Internal events are never lost, but the socket buffer is bounded.
                let fits = !matches!(next, ProcessEvent::Datagram { .. }) || state.held.len() < SOCKET_MAX;
                if fits && !matches!(next, ProcessEvent::Wake) {
                    state.held.push(next);
                }
            }
            WorldEvent::Begin(i) => self.toggle_fault(i, true)?,
            WorldEvent::End(i) => self.toggle_fault(i, false)?,
            WorldEvent::Stall(process) => {
                self.next_stall(process);
                let Some(span) = self.stalls.as_ref().map(|s| s.lasts) else { return Ok(()) };
                let lasts = self.rng.random_range(span.from..=span.to);
                self.stalled += u64::from(self.processes[process].node.is_some());
                self.processes[process].paused += 1;
                self.push(self.now + lasts, WorldEvent::Resume(process));
            }
            WorldEvent::Resume(process) => self.resume(process)?,
            WorldEvent::Second => {
                self.push(self.now + SECOND, WorldEvent::Second);
                self.bytes.end_second(self.now);
                self.traffic();
                self.query_dns_servers()?;
                self.feed_members()?;
                (0..self.servers.len()).for_each(|server| self.findings(server));
                self.check_outcomes();
                self.second();
            }
            WorldEvent::CheckConvergence => self.check_convergence(),
            WorldEvent::Store(request) => self.at_store(request),
            WorldEvent::Edge(event) => self.handle_edge_event(event),
            WorldEvent::CheckLeadership => {
                self.observe_leadership();
                self.compare();
                self.push(self.now + CHECK_INTERVAL, WorldEvent::CheckLeadership);
            }
        }
        Ok(())
    }

    /// Checks whether membership has converged since the last partition healed.
    fn check_convergence(&mut self) {
        let Some((_, converged @ None)) = self.monitor.heals.last_mut() else { return };
        let running: Vec<&Process> = self.processes.iter().filter(|p| p.node.is_some()).collect();
        let all = running.iter().filter_map(|p| p.node.as_ref()).all(|n| n.members().len() + 1 == running.len());
        if all {
            *converged = Some(self.now);
        } else {
            self.push(self.now + CHECK_INTERVAL, WorldEvent::CheckConvergence);
        }
    }

    /// Resumes a process: its timers fire first, then its queued events are delivered.
    pub(crate) fn resume(&mut self, process: usize) -> Result<()> {
        let state = &mut self.processes[process];
        state.paused = state.paused.saturating_sub(1);
        if state.paused > 0 || state.node.is_none() {
            return Ok(());
        }
        let held = std::mem::take(&mut state.held);
        self.deliver(process, ProcessEvent::Wake)?;
        held.into_iter().try_for_each(|next| self.deliver(process, next))
    }

    fn deliver(&mut self, process: usize, next: ProcessEvent) -> Result<()> {
        match next {
            ProcessEvent::Wake => {
                self.trace.event(self.now, "wake", process, &[]);
                self.gossip(process, Event::Tick)?;
                self.feed_prober(process, ProberEvent::Tick)?;
                if let Some(trust) = self.processes[process].prober.as_ref().map(Prober::trust) {
                    self.tick_sweep(process, trust)?;
                }
                if let Some(server) = process.checked_sub(self.server_at)
                    && self.servers[server].controller.next_deadline().is_some_and(|d| d <= self.mono(process))
                {
                    self.feed(server, Input::Tick)?;
                }
            }
            ProcessEvent::Datagram { from, bytes } => {
                self.trace.event(self.now, "datagram", process, &bytes);
                self.gossip(process, Event::Datagram { from, bytes: &bytes })?;
            }
            ProcessEvent::Confirmed { number, reached } => {
                self.gossip(process, Event::Confirmed { number, reached })?
            }
            ProcessEvent::ProberEvent(event) => {
                if let ProberEvent::Probed { target, kind, ended, .. } = &*event {
                    let probe = 2 * target + usize::from(*kind == ProbeKind::UserPath);
                    self.trace.event(self.now, ended.as_str(), process, &probe.to_be_bytes());
                }
                self.feed_prober(process, *event)?;
                // The prober only reports on a tick.
                self.feed_prober(process, ProberEvent::Tick)?;
            }
            ProcessEvent::Swept { probe, answer } => {
                let now = self.mono(process);
                if let Some(sweep) = &mut self.processes[process].sweep {
                    // The outcome is needed only for the prober's metrics.
                    let _ = sweep.sweeper.record(&probe, Ok(answer), now);
                }
            }
            ProcessEvent::Suspects(suspects) => {
                if let Some(sweep) = &mut self.processes[process].sweep {
                    sweep.sweeper.suspect(&suspects);
                }
            }
            ProcessEvent::SweepUpdate(update) => {
                let server = process - self.server_at;
                let now = self.mono(process);
                self.monitor.swept(&self.fleet, server, &update, now);
                self.feed(server, Input::Sweep(*update))?;
            }
            ProcessEvent::Fed(input) => self.feed(process - self.server_at, *input)?,
            ProcessEvent::Io(event) => self.handle_io_event(process - self.server_at, event)?,
        }
        self.rewake(process);
        Ok(())
    }

    /// Schedules a wakeup for the process's next deadline.
    fn rewake(&mut self, process: usize) {
        let state = &self.processes[process];
        let Some(node) = &state.node else { return };
        let role_deadline = match (&state.prober, process.checked_sub(self.server_at)) {
            (Some(prober), _) => prober.next_deadline(),
            (None, Some(server)) => self.servers[server].controller.next_deadline(),
            (None, None) => None,
        };
        let sweep_deadline = state.sweep.as_ref().and_then(|sweep| sweep.sweeper.next_deadline());
        let Some(next) = [node.next_deadline(), role_deadline, sweep_deadline].into_iter().flatten().min() else {
            return;
        };
        let at = state.clock.when(next.0).max(self.now + 1);
        if state.wake_at.is_none_or(|w| w > at || w <= self.now) {
            self.processes[process].wake_at = Some(at);
            self.send(at - self.now, process, ProcessEvent::Wake);
        }
    }

    pub(crate) fn gossip(&mut self, process: usize, event: Event<'_>) -> Result<()> {
        let now = self.mono(process);
        let Some(node) = self.processes[process].node.as_mut() else { return Ok(()) };
        for effect in node.handle(event, now) {
            match effect {
                Gossip::Send { to, bytes } => {
                    self.bytes.sent(process, bytes.len());
                    let Some(to) = self.by_address.get(&to).copied() else { continue };
                    for after in self.network.datagram(process, to, self.now) {
                        let from = self.processes[process].address;
                        self.send(after, to, ProcessEvent::Datagram { from, bytes: bytes.clone() });
                    }
                }
                Gossip::Confirm { to, number } => self.confirm(process, to, number),
                Gossip::Output(GossipOutput::Report(report)) if process >= self.server_at => {
                    self.report(process - self.server_at, to_controller_report(report))?;
                }
                Gossip::Output(GossipOutput::MemberDown(name)) => self.member(process, &name, false),
                Gossip::Output(GossipOutput::MemberUp(name)) => self.member(process, &name, true),
                Gossip::Output(GossipOutput::Report(_)) => {}
            }
        }
        Ok(())
    }

    /// Delivers a vantage's report to a server. One of several servers queues it until it has loaded.
    pub(crate) fn report(&mut self, server: usize, report: IncomingReport) -> Result<()> {
        if self.is_clustered() && !self.servers[server].io.loaded {
            self.servers[server].io.early.push(report);
            return Ok(());
        }
        let (fleet, now) = (Arc::clone(&self.fleet), self.server_now(server).mono);
        self.monitor.reported(&fleet, server, &report, now);
        self.feed(server, Input::Report(report))
    }

    /// Simulates a direct TCP check. A paused process still accepts the connection; a dead one refuses it.
    fn confirm(&mut self, process: usize, to: SocketAddr, number: u64) {
        let Some(to) = self.by_address.get(&to).copied() else { return };
        let attempts = CONFIRM_ATTEMPTS.map(|after| after.0 * MILLI);
        let opened = |begun| Some(begun + self.network.connect(process, to, self.now + begun)?);
        let Some(after) = attempts.into_iter().filter_map(opened).min() else { return };
        let reached = self.processes[to].node.is_some();
        self.send(after, process, ProcessEvent::Confirmed { number, reached });
    }

    /// Feeds an event to a prober and performs its effects.
    fn feed_prober(&mut self, process: usize, event: ProberEvent) -> Result<()> {
        let started = self.mono(process);
        let Some(prober) = self.processes[process].prober.as_mut() else { return Ok(()) };
        for effect in prober.handle(event, started) {
            match effect {
                ProberEffect::Report(report) => self.gossip(process, Event::Publish(report))?,
                ProberEffect::Probe { list, target, kind, timeouts, .. } => {
                    let index = EndpointIx::from(prober::target_at(&self.fleet, target));
                    let (after, ended, opened) = self.probe(process, (index, kind), timeouts);
                    let took = Duration::from_nanos(after);
                    let event = ProberEvent::Probed { list, target, kind, started, ended, took, opened };
                    self.send(after, process, ProcessEvent::ProberEvent(Box::new(event)));
                }
                ProberEffect::Connect { list, target, timeout, .. } => {
                    let index = EndpointIx::from(prober::target_at(&self.fleet, target));
                    let timeouts = ProbeTimeouts { connect: timeout, answer: timeout };
                    let (after, ended, opened) = self.probe(process, (index, ProbeKind::Health), timeouts);
                    let event =
                        ProberEvent::Connected { list, target, started, failure: opened.is_none().then_some(ended) };
                    let after = opened.map_or(after, |opened| opened.as_nanos() as Nanos);
                    self.send(after, process, ProcessEvent::ProberEvent(Box::new(event)));
                }
                ProberEffect::Reference { list, index, timeout, .. } => {
                    let limit = timeout.0 * MILLI;
                    let reached = self.network.outside(process, self.now).filter(|t| *t <= limit);
                    let event = ProberEvent::Reference { list, index, started, reached: reached.is_some() };
                    self.send(reached.unwrap_or(limit), process, ProcessEvent::ProberEvent(Box::new(event)));
                }
                // Simulated fleets use addresses, so names never resolve.
                ProberEffect::Resolve { host } => {
                    let event = ProberEvent::Resolved { host, addresses: Vec::new() };
                    self.send(MILLI, process, ProcessEvent::ProberEvent(Box::new(event)));
                }
                ProberEffect::Counted { .. } | ProberEffect::Skipped(..) | ProberEffect::Paused => {}
            }
        }
        Ok(())
    }

    /// A probe's duration, result and connect time.
    pub(crate) fn probe(
        &mut self,
        process: usize,
        (target, kind): (EndpointIx, ProbeKind),
        timeouts: ProbeTimeouts,
    ) -> (Nanos, ProbeResult, Option<Duration>) {
        let all = self.fleet.endpoints.len();
        let (latency, backend) = match self.fleet.endpoints.get(target.at()) {
            Some(endpoint) => {
                let latency = self.network.exchange(process, endpoint.region, self.now);
                (latency, faults::backend(&self.faults, &self.fleet, target, kind))
            }
            None if target.at() >= self.fleet.first_edge_target() => {
                let edge = self.fleet.ingress.targets()[target.at() - self.fleet.first_edge_target()].edge;
                let latency = match self.fleet.ingress.edges[edge.at()].region {
                    Some(region) => self.network.exchange(process, region, self.now),
                    None => self.network.outside(process, self.now),
                };
                (latency, faults::edge(&self.faults, &self.fleet, edge))
            }
            // Provider APIs follow the endpoints in the target list.
            None => {
                let provider = self.fleet.apis.get(target.at() - all).map(|a| a.provider);
                let backend = provider.map_or(Backend::Refuses, |p| faults::api(&self.faults, p));
                (self.network.outside(process, self.now), backend)
            }
        };
        let work = self.rng.random_range(faults::WORK);
        let stalled = faults::stall_delay(&self.faults, self.now, &mut self.rng);
        let connect_limit = timeouts.connect.0 * MILLI;
        let connected = latency.map(|latency| latency / 2).filter(|connected| *connected < connect_limit);
        let limit = connected.map_or(connect_limit, |connected| connected + timeouts.answer.0 * MILLI);
        let (after, ended) = match (latency, backend) {
            (None, _) | (_, Backend::Hangs) => (limit, ProbeResult::Timeout),
            (Some(latency), Backend::Refuses) => (latency / 2, ProbeResult::Refused),
            (Some(latency), Backend::Errors) => (latency + work, ProbeResult::Status(503)),
            (Some(latency), Backend::Serves { times, error_ppm }) => {
                let good = self.rng.random_range(0..1_000_000) >= error_ppm;
                (
                    latency + work * u64::from(times) + stalled,
                    if good { ProbeResult::Ok } else { ProbeResult::Status(503) },
                )
            }
        };
        let (after, ended) = if after >= limit { (limit, ProbeResult::Timeout) } else { (after, ended) };
        let refused = ended == ProbeResult::Refused;
        let opened = if refused { None } else { connected.map(Duration::from_nanos) };
        (after, ended, opened)
    }

    /// Feeds an input to a server's control loop and performs its effects.
    pub(crate) fn feed(&mut self, server: usize, input: Input) -> Result<()> {
        let now = self.server_now(server);
        for effect in self.servers[server].feed(input, now) {
            self.effect(server, effect)?;
        }
        self.rewake(self.server_at + server);
        Ok(())
    }

    pub(crate) fn effect(&mut self, server: usize, effect: Effect) -> Result<()> {
        let process = self.server_at + server;
        match effect {
            Effect::Persist { .. }
            | Effect::ReadHead { .. }
            | Effect::Campaign { .. }
            | Effect::Heartbeat { .. }
            | Effect::Follow
                if self.is_clustered() =>
            {
                self.clustered_effect(server, effect)?;
            }
            Effect::Persist { number, end_revision, puts, blobs, safety, .. } => {
                let answer = self.store.write(end_revision, puts, &blobs, safety);
                self.send(self.write_latency(), process, ProcessEvent::Fed(Box::new(Input::Stored { number, answer })));
            }
            Effect::ReadHead { number } => {
                let head = self.store.head()?;
                self.send(self.write_latency(), process, ProcessEvent::Fed(Box::new(Input::Head { number, head })));
            }
            Effect::Publish { fleet, plan, generation, decision } => {
                self.trace.event(self.now, "publish", server, &generation.to_be_bytes());
                if self.is_clustered() {
                    self.check_shared_publication(server, &plan, generation);
                    return Ok(());
                }
                let acked = u32::try_from(fleet.groups.len()).unwrap_or(u32::MAX);
                let progress = Input::Progress { generation, acked, outstanding: Vec::new() };
                self.send(ACK_LATENCY, process, ProcessEvent::Fed(Box::new(progress)));
                self.published(&plan, generation, decision);
            }
            Effect::Notify(notice) => {
                self.trace.event(self.now, notice.kind, server, notice.text.as_bytes());
                let several = self.is_clustered();
                self.trace.note(self.now, || {
                    let who = if several { format!("server-{}: ", server + 1) } else { String::new() };
                    format!("{who}{} {}", notice.kind, notice.text)
                });
                match notice.kind {
                    "verdict" => self.verdicts(server),
                    "finding" => self.findings(server),
                    _ => self.check_outcomes(),
                }
            }
            Effect::Stop { why } => self.monitor.violation(self.now, &format!("the server stopped: {why}")),
            Effect::CommitHead(_) => self.monitor.violation(self.now, "a fleet without cells used the global store"),
            Effect::Campaign { .. } | Effect::Heartbeat { .. } | Effect::Follow => {
                self.monitor.violation(self.now, "a single server attempted leader election");
            }
            // Simulated edges do not run canaries.
            Effect::Canary(_) => {}
            Effect::Suspects(request) => self.send_suspects(server, &request),
            Effect::Targets(_) | Effect::Acked { .. } | Effect::Detected { .. } | Effect::Reply { .. } => {}
        }
        Ok(())
    }

    /// Write latency of a single server's disk.
    fn write_latency(&self) -> Nanos {
        let stalls = self.faults.iter().filter(|f| f.active && f.fault.what == FaultKind::StoreStall);
        stalls.map(|f| f.ends.saturating_sub(self.now)).max().unwrap_or(0) + WRITE_LATENCY
    }
}

fn to_controller_report(report: ReceivedReport) -> IncomingReport {
    let ReceivedReport { vantage, incarnation, sequence, revision_short, own, states, rtt, causes, is_signed } = report;
    let (vantage, revision) = (vantage.to_string(), revision_short);
    IncomingReport {
        is_signed,
        vantage,
        incarnation,
        sequence,
        revision,
        local_health: own,
        targets: states,
        rtt,
        causes,
    }
}
