//! The inputs to one step of the failover coordinator.

use super::evict::Evictions;
use super::table::FailoverStage;
use tidegate_domain::{
    DatabaseRecord, EpochStamp, Health, Incarnation, Jurisdiction, LossBound, Lsn, MemberId, MilliRps, Millis, Mono,
    WalPosition, Wall,
};

/// The time since which one coordinator has observed one stage of one epoch, by its own clock. It is kept only in
/// memory, so a coordinator that takes over starts waiting again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StageTimer {
    store: Incarnation,
    stamp: EpochStamp,
    stage: FailoverStage,
    /// When the store responded, either to the write that began the stage or to the read that found it.
    pub since: Mono,
}
impl StageTimer {
    /// Starts timing `record`, whose write or read the store has just completed.
    #[must_use]
    pub fn begin(record: &DatabaseRecord, store: Incarnation, now: Mono) -> Self {
        Self { store, stamp: record.stamp, stage: FailoverStage::of(&record.phase).for_timer(), since: now }
    }
    /// Keeps this timer if `record` is still in the same stage, and otherwise starts a new one.
    #[must_use]
    pub fn continued(self, record: &DatabaseRecord, store: Incarnation, now: Mono) -> Self {
        if self.is_of(record, store) { self } else { Self::begin(record, store, now) }
    }
    pub(crate) fn is_of(self, record: &DatabaseRecord, store: Incarnation) -> bool {
        self == Self::begin(record, store, self.since)
    }
}

/// The replication status of a standby.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReplicaStatus {
    pub system_id: u64,
    /// The timeline that it follows.
    pub timeline: u32,
    /// `pg_last_wal_receive_lsn()`. It resets to the start of a segment when the standby restarts.
    pub received: Option<Lsn>,
    /// `pg_last_wal_replay_lsn()`.
    pub replayed: Option<Lsn>,
    /// The timestamp of its latest heartbeat row, by the primary's clock.
    pub heartbeat: Option<Wall>,
    /// It has not caught up since it started: see [`super::agent::Agent::may_be_old_copy`].
    pub may_be_old_copy: bool,
}
impl ReplicaStatus {
    /// The end of its WAL. Promotion replays everything that was received.
    #[must_use]
    pub fn position(&self) -> Option<WalPosition> {
        let lsn = self.received.max(self.replayed)?;
        Some(WalPosition { timeline: self.timeline, lsn })
    }
}

/// The state of the PostgreSQL server that an agent manages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum PostgresState {
    Stopped,
    /// A standby. Its position is read after the agent has committed to its response, until two readings match.
    Standby(ReplicaStatus),
    /// PostgreSQL accepts writes, or is about to.
    Primary,
}

/// An agent's status response.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AgentStatus {
    /// The time just before the request was sent, by the coordinator's clock.
    pub sent_at: Mono,
    /// The time the response arrived, by the coordinator's clock.
    pub received_at: Mono,
    /// The latest stamp that it has seen, persisted on its disk. It confirms nothing older.
    pub seen: EpochStamp,
    /// It has promised a primary to wait, or acts as if it had because it has just started.
    pub promised: bool,
    /// It holds a lease.
    pub leased: bool,
    pub postgres: PostgresState,
}
impl AgentStatus {
    /// Whether it holds no lease and its PostgreSQL accepts no writes.
    #[must_use]
    pub fn reports_stop(&self) -> bool {
        !self.leased && self.postgres != PostgresState::Primary
    }
}

/// The known state of one configured member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MemberFacts {
    pub id: MemberId,
    pub jurisdiction: Jurisdiction,
    /// Whether this data is permitted there. False if unknown.
    pub permitted: bool,
    /// False for a standby that is declared never to become primary.
    pub promotable: bool,
    /// The probers' verdict on it.
    pub health: Health,
    /// The load that it can serve.
    pub capacity: Option<MilliRps>,
    /// Time since its agent last reported a running PostgreSQL.
    pub silent: Millis,
    /// An operator has attested that it is destroyed and will never return with its old state.
    pub destroyed: bool,
    /// Its agent's latest response.
    pub status: Option<AgentStatus>,
    /// The arrival time of the first response in the current unbroken run that has the latest stamp and reports a stop.
    /// Later responses must not advance this, or no position could ever be read after the proof.
    pub stopped: Option<Mono>,
}

/// The number of configured proxies, and their confirmations.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct ProxyConfirmations {
    /// Number of configured proxies.
    pub all: u32,
    /// The stamp under which the confirmations were given.
    pub stamp: EpochStamp,
    /// Number that have confirmed closing their sessions to the old primary.
    pub cut: u32,
    /// When the last of those confirmations arrived, by the coordinator's clock.
    pub cut_at: Mono,
    /// Number that route writers to the new primary.
    pub switched: u32,
}
impl ProxyConfirmations {
    pub(crate) fn routed(&self, stamp: EpochStamp) -> bool {
        self.stamp == stamp && self.switched >= self.all
    }
}

/// An operator's acceptance of data loss. Valid for one epoch; never overrides residency or an unproven fence.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BreakGlass {
    /// The blocked epoch.
    pub stamp: EpochStamp,
    /// The loss that the operator accepted.
    pub bound: LossBound,
}

/// Everything that the coordinator knows about one database.
#[derive(Debug, Clone, Copy)]
pub struct FailoverFacts<'a> {
    /// The store's current incarnation.
    pub store: Incarnation,
    /// The configured members, most preferred first.
    pub members: &'a [MemberFacts],
    /// The load that the primary was serving.
    pub load: Option<MilliRps>,
    /// The latest time at which any member saw the primary alive, by the primary's clock. Agents learn it from the
    /// primary's requests.
    pub alive: Option<Wall>,
    pub proxies: ProxyConfirmations,
    /// The loss that an operator has accepted, if any.
    pub break_glass: Option<BreakGlass>,
    /// An operator has paused safety moves, so no failover starts automatically. A running one continues.
    pub paused: bool,
    /// When the primary last reported that it is shutting down, and that its remaining WAL still reaches a standby.
    pub draining_at: Option<Mono>,
    /// The last primary that a record named. After a restore of the store, the record names none.
    pub last_primary: Option<MemberId>,
    pub evictions: Evictions,
}
impl FailoverFacts<'_> {
    #[must_use]
    pub fn member(&self, id: MemberId) -> Option<&MemberFacts> {
        self.members.iter().find(|m| m.id == id)
    }
}
