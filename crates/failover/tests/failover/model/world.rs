//! The model's state: nodes, coordinators, client writes and one store. The production state machines make every
//! decision.
//!
//! Time advances in ticks of one millisecond. The agents' clock stays fixed and their stored times move into the past
//! instead, so equivalent situations are equal states. Message loss, partitions and pauses need no events of their own:
//! the affected events simply do not occur.

use crate::model::disks::{Backup, DiskFault};
use crate::model::mutations::Mutation;
use tidegate_domain::{
    DatabaseMembership, DatabaseRecord, Epoch, EpochStamp, FailoverPhase, FencedBy, Incarnation, Lsn, MemberId,
    MemberSet, Millis, Mono, PrimarySample, SyncMode, WalPosition, Wall,
};
use tidegate_failover::core::agent::{
    Agent, AgentEffect, AgentEvent, AgentSettings, GateAccess, GateSession, Lease, PostgresRole,
};
use tidegate_failover::core::{AgentStatus, FailoverLimits, LeaseTimes, RecordSummary, ReplicaStatus, StageTimer};

pub(crate) const NODES: usize = 3;
pub(crate) const WRITES: usize = 2;
/// The current time on every agent's clock.
pub(crate) const NOW: Mono = Mono(8 * TICK);
pub(crate) const TICK: u64 = 1_000_000;
/// A lease of two ticks, no clock drift, and no time for the watchdog, which only affects unacknowledged writes.
pub(crate) const TIMES: LeaseTimes = LeaseTimes { lease: Millis(2), watchdog: Millis(0), drift_ppm: 0 };
/// Timeouts are effectively disabled, because the model has explicit events for them.
pub(crate) const LIMITS: FailoverLimits = FailoverLimits {
    lag: Millis(10),
    record_age: Millis(10),
    response: Millis(0),
    promotion: Millis(1_000_000),
    silence: Millis(1),
    restart_grace: Millis(1),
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
    pub(crate) coordinators: usize,
    /// No failover begins above this epoch.
    pub(crate) epoch_max: u64,
    /// Total crashes of agents and of PostgreSQL.
    pub(crate) crashes: u8,
    pub(crate) writes: usize,
    /// The number of standbys that a write waits for.
    pub(crate) quorum: u8,
    /// The number of membership changes. If it is not zero, the third node starts as a non-member.
    pub(crate) membership_changes: u8,
    /// Whether the store is restored, which happens at most once.
    pub(crate) restores: Restores,
    /// What happens to one member's disk, at most once.
    pub(crate) disk_fault: Option<DiskFault>,
    /// How often the first primary sees a standby disconnect.
    pub(crate) disconnections: u8,
    /// Primaries request confirmations from their members. If false, the store is never unreachable for long.
    pub(crate) confirmations: bool,
    /// There is no gate, and clients come through one proxy ([`FencedBy::Routes`]).
    pub(crate) proxy: bool,
    /// Operators request switchovers and no member is suspected. No write may be lost, even if asynchronous.
    pub(crate) switchovers: bool,
    pub(crate) mutations: &'static [Mutation],
}
impl Bounds {
    pub(crate) fn has_mutation(&self, mutation: Mutation) -> bool {
        self.mutations.contains(&mutation)
    }
}

/// A client's write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Write {
    New,
    /// The gate let it through.
    Forwarded(MemberId, GateSession),
    /// PostgreSQL has committed it. The flag is set if a newer epoch had already committed.
    Committed(MemberId, GateSession, bool),
    /// PostgreSQL has replied, and the gate has the reply.
    Replied(MemberId, GateSession, bool),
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
    /// Its disk was replaced, and it has not copied the database yet.
    pub(crate) is_empty: bool,
    /// While it is disconnected, the last position that it acknowledged.
    pub(crate) departed_at: Option<Lsn>,
    /// The standbys that its PostgreSQL waits for.
    pub(crate) waits_for: MemberSet,
    /// The store's response to a renewal, while it is in flight.
    pub(crate) renewed: Option<(Mono, RecordSummary)>,
    /// Confirmations in flight to it, for the request sent at that time.
    pub(crate) confirming: Option<(Mono, MemberSet)>,
}

impl Node {
    /// Its LSN is its number of records, so two different logs can have the same position.
    pub(crate) fn position(&self) -> WalPosition {
        WalPosition { timeline: self.timeline, lsn: Lsn(u64::from(self.log.count_ones())) }
    }
}

/// A coordinator, with its knowledge of the fence that it is watching, if any.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub(crate) struct ModelCoordinator {
    pub(crate) timer: Option<StageTimer>,
    /// Ticks since its timer started. It stops once the longest wait has passed.
    pub(crate) clock: u64,
    pub(crate) statuses: [Option<AgentStatus>; NODES],
    /// The proxy confirmed the cut.
    pub(crate) cut: Option<Mono>,
}
impl ModelCoordinator {
    pub(crate) fn now(&self) -> Mono {
        Mono(self.clock * TICK)
    }
    pub(crate) fn watches(&self, record: &DatabaseRecord, store: Incarnation) -> bool {
        self.timer.is_some_and(|timer| timer.continued(record, store, Mono(u64::MAX)) == timer)
    }
    /// Reads the record, or learns that it was written.
    pub(crate) fn read(&mut self, record: &DatabaseRecord, store: Incarnation) {
        if !self.watches(record, store) {
            *self = Self { timer: Some(StageTimer::begin(record, store, Mono(0))), ..Self::default() };
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct World {
    pub(crate) store: Incarnation,
    pub(crate) record: DatabaseRecord,
    pub(crate) snapshot: Option<DatabaseRecord>,
    pub(crate) backup: Option<Backup>,
    /// The member whose disk was restored or emptied.
    pub(crate) replaced: Option<MemberId>,
    pub(crate) nodes: [Node; NODES],
    pub(crate) coordinators: Vec<ModelCoordinator>,
    /// The member to which the proxy routes writers.
    pub(crate) route: Option<MemberId>,
    /// Promote commands. They may arrive at any time, and more than once.
    pub(crate) promote_commands: Vec<(EpochStamp, MemberId)>,
    pub(crate) writes: [Write; WRITES],
    /// The latest epochs under which a gate forwarded, and under which PostgreSQL committed.
    pub(crate) forwarded: Epoch,
    pub(crate) committed: Epoch,
    /// By epoch: the member that opened its gate.
    pub(crate) opened: [Option<MemberId>; 6],
    pub(crate) disconnections: u8,
    pub(crate) crashes: u8,
    pub(crate) membership_changes: u8,
}

/// The member id of a node index.
pub(crate) fn id(node: usize) -> MemberId {
    MemberId(u8::try_from(node).expect("a small list"))
}

impl World {
    pub(crate) fn first(bounds: &Bounds) -> Self {
        let all: MemberSet = (0..bounds.nodes).map(MemberId).collect();
        let members = if bounds.membership_changes > 0 { all.difference(MemberSet::only(MemberId(2))) } else { all };
        let stamp = EpochStamp { incarnation: Incarnation(1), epoch: Epoch(1) };
        let standbys = members.difference(MemberSet::only(MemberId(0)));
        let membership = DatabaseMembership { members, acknowledged: members, ..DatabaseMembership::default() };
        let record = DatabaseRecord {
            stamp,
            phase: FailoverPhase::Steady,
            primary: Some(MemberId(0)),
            tried: MemberSet::NONE,
            membership,
            sample: Some(sample(WalPosition { timeline: 1, lsn: Lsn(0) })),
            sync: SyncMode { quorum: bounds.quorum, standbys },
            fenced_by: if bounds.proxy { FencedBy::Routes } else { FencedBy::Lease },
            accepted_loss: None,
            switchover_target: None,
            last_promotion: None,
            peak_rate: 0,
            notes: tidegate_domain::FailoverNotes::default(),
        };
        let node = |n: usize| {
            let sync = SyncMode { quorum: bounds.quorum, standbys: all };
            let settings = AgentSettings { me: id(n), times: TIMES, sync };
            let postgres = if n == 0 { PostgresRole::Primary(stamp) } else { PostgresRole::Standby };
            let (mut agent, _) = Agent::start(settings, stamp, postgres, NOW);
            agent.promised = Mono(0);
            agent.recorded_at_start = Some(WalPosition::default());
            let mut waits_for = MemberSet::NONE;
            if n == 0 {
                agent.lease = Some(Lease { stamp, until: NOW + TIMES.lease });
                (agent.membership, agent.required, waits_for) = (membership, members, standbys);
            }
            let member = members.contains(id(n));
            Node {
                agent,
                timeline: u32::from(member),
                log: 0,
                is_empty: false,
                departed_at: None,
                waits_for,
                renewed: None,
                confirming: None,
            }
        };
        let mut world = Self {
            store: stamp.incarnation,
            record,
            snapshot: None,
            backup: None,
            replaced: None,
            nodes: [node(0), node(1), node(2)],
            coordinators: vec![ModelCoordinator::default(); bounds.coordinators],
            route: bounds.proxy.then_some(MemberId(0)),
            promote_commands: Vec::new(),
            writes: [Write::New; WRITES],
            forwarded: stamp.epoch,
            committed: stamp.epoch,
            opened: [None; 6],
            crashes: bounds.crashes,
            disconnections: bounds.disconnections,
            membership_changes: bounds.membership_changes,
        };
        world.opened[1] = Some(MemberId(0));
        world
    }

    /// Applies an agent's local effects immediately, and returns its messages to others, which may be lost.
    pub(crate) fn apply_effects(&mut self, n: usize, effects: Vec<AgentEffect>) -> Vec<AgentEffect> {
        let mut messages = Vec::new();
        for effect in effects {
            match effect {
                AgentEffect::Stop => {
                    self.stop_postgres(n);
                }
                AgentEffect::WaitFor(sync) => {
                    self.nodes[n].waits_for = sync.standbys.difference(self.nodes[n].agent.excluded)
                }
                AgentEffect::Promote => {
                    let PostgresRole::Primary(stamp) = self.nodes[n].agent.postgres else { continue };
                    self.nodes[n].timeline = u32::try_from(stamp.epoch.0).expect("a small epoch");
                }
                AgentEffect::Claim { .. } | AgentEffect::RequestConfirmation(..) | AgentEffect::Confirm(_) => {
                    messages.push(effect)
                }
                // Held replies stay in place, so that only the second lease check stops them. The watchdog only affects
                // writes that are never acknowledged.
                AgentEffect::Persist(_)
                | AgentEffect::Cut
                | AgentEffect::ShutDown
                | AgentEffect::Read
                | AgentEffect::StartStandby
                | AgentEffect::StartPrimary
                | AgentEffect::ExtendWatchdog(_) => {}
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
        let _ = self.nodes[n].agent.handle(AgentEvent::Stopped, NOW);
    }

    /// The proxy closes its sessions, and their clients never learn the outcome.
    pub(crate) fn close_sessions(&mut self) {
        let open = |w: &&mut Write| matches!(w, Write::Forwarded(..) | Write::Committed(..) | Write::Replied(..));
        self.writes.iter_mut().filter(open).for_each(|write| *write = Write::Unknown);
    }

    pub(crate) fn gate(&self, n: usize) -> Option<GateSession> {
        self.nodes[n].agent.admit(GateAccess::Writer, NOW).ok()
    }

    /// A standby's replication status.
    pub(crate) fn replica(&self, n: usize) -> Option<ReplicaStatus> {
        let node = &self.nodes[n];
        let position = node.position();
        (node.agent.postgres == PostgresRole::Standby && !node.is_empty).then_some(ReplicaStatus {
            system_id: 1,
            timeline: node.timeline,
            received: Some(position.lsn),
            replayed: None,
            heartbeat: Some(Wall(0)),
            may_be_old_copy: node.agent.may_be_old_copy(Some(position)),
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
            back(&mut node.agent.departed_since);
            node.agent.lease.iter_mut().for_each(|lease| back(&mut lease.until));
            node.agent.round.iter_mut().for_each(|round| back(&mut round.sent));
            node.renewed.iter_mut().for_each(|(sent, _)| back(sent));
            node.confirming.iter_mut().for_each(|(sent, _)| back(sent));
        }
        for coordinator in self.coordinators.iter_mut().filter(|coordinator| coordinator.timer.is_some()) {
            coordinator.clock = (coordinator.clock + 1).min(TIMES.wait().0 + 1);
        }
    }

    /// Normalises the state, so that states that no state machine can distinguish become equal.
    pub(crate) fn normalise(&mut self, bounds: &Bounds) {
        let has_expired = |sent: Mono| sent + TIMES.lease <= NOW;
        for node in &mut self.nodes {
            let position = node.position();
            let agent = &mut node.agent;
            let is_behind = agent.postgres == PostgresRole::Standby && agent.may_be_old_copy(Some(position));
            if !is_behind || bounds.disk_fault.is_none() {
                agent.recorded_at_start = Some(WalPosition::default());
            }
            // This only affects readers, which the model does not include.
            agent.last_primary_stamp = EpochStamp::default();
            if !matches!(agent.postgres, PostgresRole::Primary(_)) {
                node.waits_for = MemberSet::NONE;
            }
            if node.renewed.is_some_and(|(_, summary)| summary.stamp != agent.seen) {
                node.renewed = None;
            }
            for at in [&mut agent.promised].into_iter().chain(agent.lease.as_mut().map(|lease| &mut lease.until)) {
                if *at <= NOW {
                    *at = Mono(0);
                }
            }
            if has_expired(agent.round.map_or(NOW, |round| round.sent))
                && !bounds.has_mutation(Mutation::ConfirmedFromReceipt)
            {
                agent.round = None;
            }
            if agent.round.is_none_or(|round| node.confirming.is_some_and(|(sent, _)| sent != round.sent)) {
                node.confirming = None;
            }
            if has_expired(node.renewed.map_or(NOW, |(sent, _)| sent))
                && !bounds.has_mutation(Mutation::LeaseFromReceipt)
            {
                node.renewed = None;
            }
            if agent.departed == agent.excluded || node.renewed.is_none_or(|(sent, _)| sent >= agent.departed_since) {
                agent.departed_since = Mono(0);
            }
            if node.renewed.is_none_or(|(sent, _)| sent != agent.claimed) {
                agent.claimed = Mono(0);
            }
        }
        if matches!(self.record.phase, FailoverPhase::Routing | FailoverPhase::Rebuilding) {
            // Steady, Routing and Rebuilding all renew leases and handle a lost primary in the same way.
            self.record.phase = FailoverPhase::Steady;
        }
        // This is only shown to operators.
        self.record.last_promotion = None;
        let seen = |member: MemberId| self.nodes[usize::from(member.0)].agent.seen;
        self.promote_commands.retain(|(stamp, to)| stamp.follows(seen(*to)));
        self.promote_commands.sort_unstable();
        let fencing = matches!(self.record.phase, FailoverPhase::Fencing | FailoverPhase::Blocked(_));
        for coordinator in &mut self.coordinators {
            // Responses and waits count only for the fence that is being watched.
            let restored = self.record.stamp.incarnation != self.store;
            let watches = coordinator.watches(&self.record, self.store) && (fencing || restored);
            let watches_backup = self.snapshot.as_ref().is_some_and(|old| coordinator.watches(old, self.store));
            if !watches && !watches_backup {
                *coordinator = ModelCoordinator::default();
            }
        }
    }
}

pub(crate) fn sample(position: WalPosition) -> PrimarySample {
    PrimarySample { position, system_id: 1, taken_at: Wall(0) }
}
