//! Nodes on a simulated network: seeded loss and delay, no real time.

use crate::gossip::identity::{Id, WireCodec};
use crate::gossip::{
    CONFIRM_ATTEMPTS, Config, Counters, DropReason, Effect, Event, GossipOutput, Keyring, Node, OwnReport, Role,
};
use foca::{Codec, Header, Message};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::Range;
use tidegate_domain::{Millis, Mono, Name};

pub(crate) const KEY: &str = "00112233445566778899aabbccddeeff00112233445566778899aabbccddeeff";
pub(crate) const OTHER_KEY: &str = "ff112233445566778899aabbccddeeff00112233445566778899aabbccddeeff";
pub(crate) const START_MS: u64 = 1_790_000_000_000;

pub(crate) fn addr(i: usize) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, 1], 1000 + i as u16))
}
/// The index of the node at `addr`. Unknown addresses map past the last node.
fn node_index(addr: SocketAddr) -> usize {
    usize::from(addr.port()).wrapping_sub(1000)
}
pub(crate) fn name(i: usize) -> Name {
    Name::new(&format!("v{i}")).unwrap()
}

pub(crate) fn keyring(text: &str) -> Keyring {
    Keyring::parse(text).unwrap()
}

/// The identity of prober `i`.
pub(crate) fn prober_id(i: usize, generation: u64) -> Id {
    Id { name: name(i).as_str().into(), addr: addr(i), generation, role: Role::Prober, salt: 0 }
}

/// Encodes a message header as foca would.
pub(crate) fn encode_header(src: &Id, src_incarnation: u16, dst: &Id, message: Message<Id>) -> Vec<u8> {
    let mut bytes = Vec::new();
    let header = Header { src: src.clone(), src_incarnation, dst: dst.clone(), message };
    WireCodec.encode_header(&header, &mut bytes).unwrap();
    bytes
}

/// Datagrams dropped for any reason.
pub(crate) fn dropped(counters: &Counters) -> u64 {
    DropReason::ALL.iter().map(|reason| counters.dropped(*reason)).sum()
}

pub(crate) fn node(i: usize, incarnation: u64, seed: u64, now: Mono) -> Node {
    node_as(Role::Prober, i, incarnation, seed, now)
}

pub(crate) fn node_as(role: Role, i: usize, incarnation: u64, seed: u64, now: Mono) -> Node {
    let mut bytes = [0_u8; 32];
    bytes[..8].copy_from_slice(&seed.to_be_bytes());
    bytes[8..16].copy_from_slice(&(i as u64).to_be_bytes());
    bytes[16..24].copy_from_slice(&incarnation.to_be_bytes());
    let (name, advertise, seeds, keyring) = (name(i), addr(i), vec![addr(0), addr(1)], keyring(KEY));
    Node::new(Config { name, incarnation, wall_ms: incarnation, advertise, seeds, keyring, role, seed: bytes }, now)
}

/// A message in flight to a node.
pub(crate) enum Delivery {
    Datagram { from: SocketAddr, bytes: Vec<u8> },
    Answer { number: u64, reached: bool },
}
impl Delivery {
    fn event(&self) -> Event<'_> {
        match self {
            Self::Datagram { from, bytes } => Event::Datagram { from: *from, bytes },
            Self::Answer { number, reached } => Event::Confirmed { number: *number, reached: *reached },
        }
    }
}

pub(crate) struct World {
    pub(crate) now: Mono,
    pub(crate) nodes: Vec<Option<Node>>,
    pub(crate) outputs: Vec<(Mono, usize, GossipOutput)>,
    /// Whether datagrams from the first node to the second are dropped.
    pub(crate) cut: Box<dyn Fn(usize, usize) -> bool>,
    /// Whether TCP still gets through where `cut` drops datagrams.
    pub(crate) tcp_passes: bool,
    /// One-way latency. `None` means 0.2 to 2 ms.
    pub(crate) one_way: Option<Millis>,
    /// The first `servers` nodes are servers.
    servers: usize,
    paused: Option<usize>,
    held: Vec<Delivery>,
    wire: BTreeMap<(Mono, u64), (usize, Delivery)>,
    sent: u64,
    /// Number of timer wakeups.
    pub(crate) ticks: u64,
    seed: u64,
    loss: u32,
    rng: StdRng,
}

impl World {
    pub(crate) fn new(n: usize, loss_percent: u32, seed: u64) -> Self {
        let now = Mono(1_000_000_000);
        Self {
            now,
            nodes: (0..n).map(|i| Some(node(i, START_MS, seed, now))).collect(),
            outputs: Vec::new(),
            cut: Box::new(|_, _| false),
            tcp_passes: false,
            one_way: None,
            servers: 0,
            paused: None,
            held: Vec::new(),
            wire: BTreeMap::new(),
            sent: 0,
            ticks: 0,
            seed,
            loss: loss_percent,
            rng: StdRng::seed_from_u64(seed),
        }
    }

    /// Like `new`, but runs until all nodes know each other.
    pub(crate) fn converged(n: usize, loss_percent: u32, seed: u64) -> Self {
        let mut world = Self::new(n, loss_percent, seed);
        world.run_until_converged(if n < 32 { 10_000 } else { 20_000 });
        world
    }

    pub(crate) fn node(&self, i: usize) -> &Node {
        self.nodes[i].as_ref().unwrap()
    }

    /// The sum of one counter over all live nodes.
    pub(crate) fn total(&self, counter: fn(&Counters) -> u64) -> u64 {
        self.live().map(|(_, node)| counter(node.counters())).sum()
    }

    /// Like `new`, but the first `servers` nodes are servers.
    pub(crate) fn with_servers(n: usize, servers: usize, loss_percent: u32, seed: u64) -> Self {
        let mut world = Self::new(n, loss_percent, seed);
        world.servers = servers;
        for i in 0..servers {
            world.nodes[i] = Some(node_as(Role::Observer, i, START_MS, seed, world.now));
        }
        world
    }

    pub(crate) fn restart(&mut self, i: usize) {
        let role = if i < self.servers { Role::Observer } else { Role::Prober };
        self.nodes[i] = Some(node_as(role, i, START_MS + self.now.0 / 1_000_000, self.seed, self.now));
    }

    pub(crate) fn event(&mut self, i: usize, event: Event<'_>) {
        if self.paused == Some(i) {
            match event {
                Event::Datagram { from, bytes } => self.held.push(Delivery::Datagram { from, bytes: bytes.to_vec() }),
                Event::Confirmed { number, reached } => self.held.push(Delivery::Answer { number, reached }),
                _ => {}
            }
            return;
        }
        let Some(node) = self.nodes.get_mut(i).and_then(Option::as_mut) else { return };
        let effects = node.handle(event, self.now);
        self.perform(i, effects);
    }

    /// Performs the effects of node `i`.
    pub(crate) fn perform(&mut self, i: usize, effects: Vec<Effect>) {
        for effect in effects {
            match effect {
                Effect::Output(output) => self.outputs.push((self.now, i, output)),
                Effect::Send { to, bytes } => {
                    assert!(bytes.len() <= crate::gossip::MAX_DATAGRAM);
                    let to = node_index(to);
                    if !self.lost(i, to) {
                        self.carry(to, Delivery::Datagram { from: addr(i), bytes });
                    }
                }
                Effect::Confirm { to, number } => self.connect(i, node_index(to), number),
            }
        }
    }

    fn lost(&mut self, from: usize, to: usize) -> bool {
        self.rng.random_range(0..100) < self.loss || (self.cut)(from, to)
    }

    fn carry(&mut self, to: usize, delivery: Delivery) {
        let near = self.rng.random_range(200_000..2_000_000);
        let delay = self.one_way.map_or(near, |ms| ms.0 * 1_000_000);
        self.sent += 1;
        self.wire.insert((Mono(self.now.0 + delay), self.sent), (to, delivery));
    }

    /// Simulates a direct TCP check. A lost segment counts as no answer, since its retransmission would be too late.
    /// Dead even-numbered members refuse (the process died) and odd ones are silent (the host died). A stalled process
    /// is reachable, because its kernel accepts the connection.
    fn connect(&mut self, from: usize, to: usize, number: u64) {
        let lost = CONFIRM_ATTEMPTS.iter().all(|_| self.lost(from, to) || self.lost(to, from));
        let reached = self.nodes.get(to).is_some_and(Option::is_some);
        if (reached || to.is_multiple_of(2)) && (self.tcp_passes || !lost) {
            self.carry(from, Delivery::Answer { number, reached });
        }
    }

    pub(crate) fn publish(&mut self, i: usize, report: &OwnReport) {
        self.event(i, Event::Publish(report.clone()));
    }

    /// Publishes `report` from each of these nodes every 250 ms, for `ms`.
    pub(crate) fn keep_publishing(&mut self, nodes: Range<usize>, report: &OwnReport, ms: u64) {
        for _ in 0..ms / 250 {
            nodes.clone().for_each(|i| self.publish(i, report));
            self.run(250);
        }
    }

    /// Processes events in order up to `until`.
    pub(crate) fn run_until(&mut self, until: Mono) {
        loop {
            let node = self.nodes.iter().enumerate();
            let node = node.filter(|(i, _)| self.paused != Some(*i));
            let node = node.filter_map(|(i, n)| Some((n.as_ref()?.next_deadline()?, i))).min();
            let wire = self.wire.keys().next().map(|key| key.0);
            let Some(next) = node.map(|n| n.0).into_iter().chain(wire).min().filter(|at| *at <= until) else { break };
            self.now = self.now.max(next);
            if wire == Some(next) {
                if let Some((_, (to, delivery))) = self.wire.pop_first() {
                    self.event(to, delivery.event());
                }
            } else if let Some((_, i)) = node {
                self.ticks += 1;
                self.event(i, Event::Tick);
            }
        }
        self.now = until;
    }

    pub(crate) fn run(&mut self, ms: u64) {
        self.run_until(self.now + Millis(ms));
    }

    /// Stalls node `i` for `ms`, like a stopped process whose datagrams queue in its socket.
    pub(crate) fn pause(&mut self, i: usize, ms: u64) {
        self.paused = Some(i);
        self.run(ms);
        self.paused = None;
        for delivery in std::mem::take(&mut self.held) {
            self.event(i, delivery.event());
        }
    }

    pub(crate) fn live(&self) -> impl Iterator<Item = (usize, &Node)> {
        self.nodes.iter().enumerate().filter_map(|(i, n)| Some((i, n.as_ref()?)))
    }

    /// Whether every live node has all other live ones as members.
    pub(crate) fn is_converged(&self) -> bool {
        let live = self.live().count();
        self.live().all(|(_, node)| node.members().len() + 1 == live)
    }

    pub(crate) fn run_until_converged(&mut self, within_ms: u64) -> u64 {
        let start = self.now;
        while !self.is_converged() {
            assert!(self.now.since(start).0 < within_ms, "not converged within {within_ms} ms (seed {})", self.seed);
            self.run(50);
        }
        self.now.since(start).0
    }

    pub(crate) fn downs(&self) -> Vec<(Mono, usize, Name)> {
        let down = |(at, i, output): &(Mono, usize, GossipOutput)| match output {
            GossipOutput::MemberDown(name) => Some((*at, *i, name.clone())),
            GossipOutput::MemberUp(_) | GossipOutput::Report(_) => None,
        };
        self.outputs.iter().filter_map(down).collect()
    }
}
