//! The model's state: nodes, coordinators, client writes and one store. The production state machines make every
//! decision.
//!
//! Time advances in ticks of one millisecond. The agents' clock stays fixed and their stored times move into the past
//! instead, so equivalent situations are equal states. Message loss, partitions and pauses need no events of their own:
//! the affected events simply do not occur.

use crate::model::lies::Lie;
use tidegate_domain::{
    Epoch, FencedBy, Incarnation, Lsn, MemberId, Members, Millis, Mono, Phase, Position, Record, Roster, Sample, Stamp,
    SyncMode, Wall,
};
use tidegate_failover::core::agent::{Agent, Door, Effect, Event, Lease, Postgres, Session, Settings};
use tidegate_failover::core::{Answer, Limits, Replica, Standing, Times, Watch};

pub(crate) const NODES: usize = 3;
pub(crate) const WRITES: usize = 2;
/// The current time on every agent's clock.
pub(crate) const NOW: Mono = Mono(8 * TICK);
pub(crate) const TICK: u64 = 1_000_000;
/// A lease of two ticks, no clock drift, and no time for the watchdog, which only affects writes that are never
/// acknowledged.
pub(crate) const TIMES: Times = Times { lease: Millis(2), guard: Millis(0), drift_ppm: 0 };
/// Timeouts are effectively disabled, because the model has explicit events for them.
pub(crate) const LIMITS: Limits = Limits {
    lag: Millis(10),
    recorded: Millis(10),
    answer: Millis(0),
    promotion: Millis(1_000_000),
    silence: Millis(1),
};

/// When the backup that the store is restored from was taken.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Restores {
    Never,
    /// At any time.
    Once,
    /// During a failover, so that the same epoch is fenced twice.
    WhileFencing,
}

/// The bounds of one search.
#[derive(Debug, Clone)]
pub(crate) struct Bounds {
    pub(crate) nodes: u8,
    pub(crate) drivers: usize,
    /// No failover begins above this epoch.
    pub(crate) top: u64,
    /// Total crashes of agents and of PostgreSQL.
    pub(crate) crashes: u8,
    pub(crate) writes: usize,
    /// The number of standbys that a write waits for.
    pub(crate) quorum: u8,
    /// The number of membership changes. If it is not zero, the third node starts as a non-member.
    pub(crate) musters: u8,
    /// The store is restored once.
    pub(crate) restores: Restores,
    /// Primaries request confirmations from their members. If false, the store is never unreachable for long.
    pub(crate) calls: bool,
    /// There is no gate, and clients come through one proxy: `route_fenced`.
    pub(crate) proxy: bool,
    /// Operators request switchovers and no member is suspected. No write may then be lost, even with asynchronous
    /// replication.
    pub(crate) switchovers: bool,
    pub(crate) lies: &'static [Lie],
}
impl Bounds {
    pub(crate) fn lie(&self, lie: Lie) -> bool {
        self.lies.contains(&lie)
    }
}

/// A client's write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Write {
    New,
    /// The gate let it through.
    Forwarded(MemberId, Session),
    /// PostgreSQL has committed it. The flag is set if a newer epoch had already committed.
    Committed(MemberId, Session, bool),
    /// PostgreSQL has replied, and the gate has the reply.
    Replied(MemberId, Session, bool),
    Acknowledged,
    /// The client was cut off and does not know the outcome.
    Unknown,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Node {
    pub(crate) agent: Agent,
    /// The epoch whose primary last wrote to this node's log.
    pub(crate) timeline: u32,
    /// The writes in its log, as bits.
    pub(crate) log: u8,
    /// The standbys that its PostgreSQL waits for.
    pub(crate) waits_for: Members,
    /// The store's response to a renewal, while it is in flight.
    pub(crate) renewed: Option<(Mono, Standing)>,
    /// Confirmations in flight to it, for the request sent at that time.
    pub(crate) confirming: Option<(Mono, Members)>,
}

/// A coordinator, with its knowledge of the fence that it is watching, if any.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub(crate) struct Driver {
    pub(crate) watch: Option<Watch>,
    /// Ticks since its timer started. It stops once the longest wait has passed.
    pub(crate) clock: u64,
    pub(crate) answers: [Option<Answer>; NODES],
    /// The proxy confirmed the cut.
    pub(crate) cut: Option<Mono>,
}
impl Driver {
    pub(crate) fn now(&self) -> Mono {
        Mono(self.clock * TICK)
    }
    pub(crate) fn watches(&self, record: &Record, store: Incarnation) -> bool {
        self.watch.is_some_and(|watch| watch.go_on(record, store, Mono(u64::MAX)) == watch)
    }
    /// Reads the record, or learns that it was written.
    pub(crate) fn read(&mut self, record: &Record, store: Incarnation) {
        if !self.watches(record, store) {
            *self = Self { watch: Some(Watch::begin(record, store, Mono(0))), ..Self::default() };
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct World {
    pub(crate) store: Incarnation,
    pub(crate) record: Record,
    pub(crate) snapshot: Option<Record>,
    pub(crate) nodes: [Node; NODES],
    pub(crate) drivers: Vec<Driver>,
    /// The member to which the proxy routes writers.
    pub(crate) route: Option<MemberId>,
    /// Promote commands. They may arrive at any time, and more than once.
    pub(crate) orders: Vec<(Stamp, MemberId)>,
    pub(crate) writes: [Write; WRITES],
    /// The latest epochs under which a gate forwarded, and under which PostgreSQL committed.
    pub(crate) forwarded: Epoch,
    pub(crate) committed: Epoch,
    /// By epoch: the member that opened its gate.
    pub(crate) opened: [Option<MemberId>; 6],
    pub(crate) crashes: u8,
    pub(crate) musters: u8,
}

/// The member id of a node index.
pub(crate) fn id(node: usize) -> MemberId {
    MemberId(u8::try_from(node).expect("a small list"))
}

impl World {
    pub(crate) fn first(bounds: &Bounds) -> Self {
        let all: Members = (0..bounds.nodes).map(MemberId).collect();
        let members = if bounds.musters > 0 { all.but(Members::only(MemberId(2))) } else { all };
        let stamp = Stamp { incarnation: Incarnation(1), epoch: Epoch(1) };
        let standbys = members.but(Members::only(MemberId(0)));
        let roster = Roster { members, acknowledged: members, leaving: Members::NONE };
        let record = Record {
            stamp,
            phase: Phase::Steady,
            primary: Some(MemberId(0)),
            tried: Members::NONE,
            roster,
            sample: Some(sample(1)),
            sync: SyncMode { quorum: bounds.quorum, of: standbys },
            fenced_by: if bounds.proxy { FencedBy::Routes } else { FencedBy::Lease },
            glass: None,
            heir: None,
            choice: None,
            peak_rate: 0,
        };
        let node = |n: usize| {
            let sync = SyncMode { quorum: bounds.quorum, of: all };
            let settings = Settings { me: id(n), times: TIMES, sync };
            let postgres = if n == 0 { Postgres::Primary(stamp) } else { Postgres::Standby };
            let (mut agent, _) = Agent::start(settings, stamp, postgres, NOW);
            agent.promised = Mono(0);
            let mut waits_for = Members::NONE;
            if n == 0 {
                agent.lease = Some(Lease { stamp, until: NOW + TIMES.lease });
                (agent.roster, agent.counts, waits_for) = (roster, members, standbys);
            }
            let member = members.has(id(n));
            Node { agent, timeline: u32::from(member), log: 0, waits_for, renewed: None, confirming: None }
        };
        let mut world = Self {
            store: stamp.incarnation,
            record,
            snapshot: None,
            nodes: [node(0), node(1), node(2)],
            drivers: vec![Driver::default(); bounds.drivers],
            route: Some(MemberId(0)).filter(|_| bounds.proxy),
            orders: Vec::new(),
            writes: [Write::New; WRITES],
            forwarded: stamp.epoch,
            committed: stamp.epoch,
            opened: [None; 6],
            crashes: bounds.crashes,
            musters: bounds.musters,
        };
        world.opened[1] = Some(MemberId(0));
        world
    }

    /// Applies an agent's local effects immediately, and returns its messages to others, which may be lost.
    pub(crate) fn obey(&mut self, n: usize, effects: Vec<Effect>) -> Vec<Effect> {
        let mut messages = Vec::new();
        for effect in effects {
            match effect {
                Effect::Stop => {
                    self.stop_postgres(n);
                }
                Effect::WaitFor(sync) => self.nodes[n].waits_for = sync.of,
                Effect::Promote => {
                    let Postgres::Primary(stamp) = self.nodes[n].agent.postgres else { continue };
                    self.nodes[n].timeline = u32::try_from(stamp.epoch.0).expect("a small epoch");
                }
                Effect::Claim { .. } | Effect::Call(..) | Effect::Confirm(_) => messages.push(effect),
                // Held replies stay in place, so that only the second lease check stops them. The watchdog only affects
                // writes that are never acknowledged.
                Effect::Keep(_)
                | Effect::Cut
                | Effect::ShutDown
                | Effect::Read
                | Effect::StartStandby
                | Effect::StartPrimary
                | Effect::Guard(_) => {}
            }
        }
        messages
    }

    /// Stops PostgreSQL. Writes that it had not replied to get an unknown outcome.
    pub(crate) fn stop_postgres(&mut self, n: usize) {
        for write in &mut self.writes {
            match write {
                Write::Forwarded(at, _) | Write::Committed(at, ..) if *at == id(n) => *write = Write::Unknown,
                Write::New
                | Write::Forwarded(..)
                | Write::Committed(..)
                | Write::Replied(..)
                | Write::Acknowledged
                | Write::Unknown => {}
            }
        }
        let _ = self.nodes[n].agent.handle(Event::Stopped, NOW);
    }

    /// The proxy closes its sessions, and their clients never learn the outcome.
    pub(crate) fn close_sessions(&mut self) {
        let open = |w: &&mut Write| matches!(w, Write::Forwarded(..) | Write::Committed(..) | Write::Replied(..));
        self.writes.iter_mut().filter(open).for_each(|write| *write = Write::Unknown);
    }

    pub(crate) fn gate(&self, n: usize) -> Option<Session> {
        self.nodes[n].agent.admit(Door::Writer, NOW).ok()
    }

    /// A standby's replication status. Its LSN is its number of writes, since logs only grow within one timeline.
    pub(crate) fn replica(&self, n: usize) -> Option<Replica> {
        let node = &self.nodes[n];
        let lsn = Lsn(u64::from(node.log.count_ones()));
        (node.agent.postgres == Postgres::Standby).then_some(Replica {
            system: 1,
            timeline: node.timeline,
            received: Some(lsn),
            replayed: None,
            heartbeat: Some(Wall(0)),
        })
    }

    /// The properties that hold in every state: one open gate, one primary per epoch, and no acknowledged write lost.
    pub(crate) fn check(&mut self, bounds: &Bounds) -> Result<(), &'static str> {
        let mut open = None;
        for n in 0..NODES {
            let Some(session) = self.gate(n) else { continue };
            let epoch = usize::try_from(session.stamp.epoch.0).expect("a small epoch");
            if *self.opened[epoch].get_or_insert(id(n)) != id(n) {
                return Err("I2");
            }
            if open.replace(n).is_some() && !bounds.proxy {
                return Err("G");
            }
        }
        let Some(primary) = open.filter(|_| bounds.quorum > 0 || bounds.switchovers) else { return Ok(()) };
        let missing =
            |(w, write): (usize, &Write)| *write == Write::Acknowledged && self.nodes[primary].log & (1 << w) == 0;
        let newest = self.opened.iter().rposition(Option::is_some);
        let is_newest = newest.and_then(|e| self.opened[e]) == Some(id(primary));
        if is_newest && self.writes.iter().enumerate().any(missing) { Err("LOST") } else { Ok(()) }
    }

    /// Advances time by one tick for every node and coordinator. Expired times saturate.
    pub(crate) fn tick(&mut self) {
        let back = |at: &mut Mono| at.0 = at.0.saturating_sub(TICK);
        for node in &mut self.nodes {
            back(&mut node.agent.promised);
            back(&mut node.agent.claimed);
            node.agent.lease.iter_mut().for_each(|lease| back(&mut lease.until));
            node.agent.round.iter_mut().for_each(|round| back(&mut round.sent));
            node.renewed.iter_mut().for_each(|(sent, _)| back(sent));
            node.confirming.iter_mut().for_each(|(sent, _)| back(sent));
        }
        for driver in self.drivers.iter_mut().filter(|driver| driver.watch.is_some()) {
            driver.clock = (driver.clock + 1).min(TIMES.wait().0 + 1);
        }
    }

    /// Normalises the state, so that states that no state machine can distinguish become equal.
    pub(crate) fn settle(&mut self, bounds: &Bounds) {
        let useless = |sent: Mono| sent + TIMES.lease <= NOW;
        for node in &mut self.nodes {
            let agent = &mut node.agent;
            // This only affects readers, which the model does not include.
            agent.led = Stamp::default();
            if !matches!(agent.postgres, Postgres::Primary(_)) {
                node.waits_for = Members::NONE;
            }
            if node.renewed.is_some_and(|(_, standing)| standing.stamp != agent.seen) {
                node.renewed = None;
            }
            for at in [&mut agent.promised].into_iter().chain(agent.lease.as_mut().map(|lease| &mut lease.until)) {
                if *at <= NOW {
                    *at = Mono(0);
                }
            }
            if useless(agent.round.map_or(NOW, |round| round.sent)) && !bounds.lie(Lie::ConfirmedFromReceipt) {
                agent.round = None;
            }
            if agent.round.is_none_or(|round| node.confirming.is_some_and(|(sent, _)| sent != round.sent)) {
                node.confirming = None;
            }
            if useless(node.renewed.map_or(NOW, |(sent, _)| sent)) && !bounds.lie(Lie::LeaseFromReceipt) {
                node.renewed = None;
            }
            if node.renewed.is_none_or(|(sent, _)| sent != agent.claimed) {
                agent.claimed = Mono(0);
            }
        }
        if matches!(self.record.phase, Phase::Routing | Phase::Rebuilding) {
            // Steady, Routing and Rebuilding all renew leases and handle a lost primary in the same way.
            self.record.phase = Phase::Steady;
        }
        // This is only shown to operators.
        self.record.choice = None;
        let seen = |member: MemberId| self.nodes[usize::from(member.0)].agent.seen;
        self.orders.retain(|(stamp, to)| stamp.follows(seen(*to)));
        self.orders.sort_unstable();
        let fencing = matches!(self.record.phase, Phase::Fencing | Phase::Blocked(_));
        for driver in &mut self.drivers {
            // Responses and waits count only for the fence that is being watched.
            let foreign = self.record.stamp.incarnation != self.store;
            let watches = driver.watches(&self.record, self.store) && (fencing || foreign);
            let may_again = self.snapshot.as_ref().is_some_and(|old| driver.watches(old, self.store));
            if !watches && !may_again {
                *driver = Driver::default();
            }
        }
    }
}

pub(crate) fn sample(timeline: u32) -> Sample {
    Sample { position: Position { timeline, lsn: Lsn(0) }, system: 1, taken: Wall(0) }
}
