//! What a driver knows when it steps. Collected by the executor; nothing is judged here.

use super::table::Stage;
use tidegate_domain::{
    Health, Incarnation, Jurisdiction, LossBound, Lsn, MemberId, MilliRps, Millis, Mono, Position, Record, Stamp, Wall,
};

/// Since when one driver has watched one stage of one epoch, by its own clock. Kept in its memory alone, so that whoever takes
/// over waits anew.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Watch {
    store: Incarnation,
    stamp: Stamp,
    stage: Stage,
    /// When the store's answer was there: to the write that began the stage, or to the read that found it.
    pub since: Mono,
}
impl Watch {
    /// Begins to watch `record`, whose write or read the store has just answered.
    #[must_use]
    pub fn begin(record: &Record, store: Incarnation, now: Mono) -> Self {
        Self { store, stamp: record.stamp, stage: Stage::of(&record.phase).watched(), since: now }
    }
    /// The same watch if `record` is still what it watches, otherwise a new one.
    #[must_use]
    pub fn go_on(self, record: &Record, store: Incarnation, now: Mono) -> Self {
        if self.is_of(record, store) { self } else { Self::begin(record, store, now) }
    }
    pub(crate) fn is_of(self, record: &Record, store: Incarnation) -> bool {
        self == Self::begin(record, store, self.since)
    }
}

/// How far a standby is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Replica {
    /// Its system identifier.
    pub system: u64,
    /// The timeline that it follows.
    pub timeline: u32,
    /// `pg_last_wal_receive_lsn()`; starts again at a segment's begin when the standby does.
    pub received: Option<Lsn>,
    /// `pg_last_wal_replay_lsn()`.
    pub replayed: Option<Lsn>,
    /// The newest heartbeat row that it holds, by the primary's clock.
    pub heartbeat: Option<Wall>,
}
impl Replica {
    /// All that it holds: promotion replays whatever was received.
    #[must_use]
    pub fn position(&self) -> Option<Position> {
        let lsn = self.received.max(self.replayed)?;
        Some(Position { timeline: self.timeline, lsn })
    }
}

/// What runs beside an agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Runs {
    /// No PostgreSQL.
    Nothing,
    /// A standby. Its position is read after the agent's word was given, until two readings are equal.
    Standby(Replica),
    /// A PostgreSQL that takes writes, or is about to.
    Primary,
}

/// An agent's answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Answer {
    /// By the driver's clock, before the question was sent.
    pub asked: Mono,
    /// By the driver's clock, when the answer was there.
    pub heard: Mono,
    /// The newest stamp that it has seen, kept on its disk. It confirms nothing older.
    pub seen: Stamp,
    /// It has promised a primary to wait, or behaves so because it has just started.
    pub promised: bool,
    /// It holds a lease.
    pub leased: bool,
    /// What runs beside it.
    pub runs: Runs,
}
impl Answer {
    /// It holds no lease, and nothing beside it takes writes.
    #[must_use]
    pub fn tells_of_a_stop(&self) -> bool {
        !self.leased && self.runs != Runs::Primary
    }
}

/// What is known of one member that the configuration names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MemberFacts {
    /// Who.
    pub id: MemberId,
    /// Where it stands.
    pub place: Jurisdiction,
    /// Whether this data may be there. What is not known is no.
    pub permitted: bool,
    /// The electorate's verdict on it.
    pub health: Health,
    /// What it can carry.
    pub capacity: Option<MilliRps>,
    /// Since its agent last told of a PostgreSQL that runs.
    pub silent: Millis,
    /// A person vouches that it is gone and never comes back as it was.
    pub destroyed: bool,
    /// Its agent's newest answer.
    pub answer: Option<Answer>,
    /// When the first answer was there that had the newest one's stamp and told of a stop, if all since have: later answers must not
    /// move the proof on, or no position would ever be read after it.
    pub stopped: Option<Mono>,
}

/// How many proxies the configuration names, and what they confirmed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Proxies {
    /// All of them.
    pub all: u32,
    /// Under which stamp the confirmations were given.
    pub stamp: Stamp,
    /// How many closed their sessions to the old primary and then said so.
    pub cut: u32,
    /// When the last of these was heard, by the driver's clock.
    pub cut_at: Mono,
    /// How many lead writers to the new primary.
    pub led: u32,
}
impl Proxies {
    pub(crate) fn routed(&self, stamp: Stamp) -> bool {
        self.stamp == stamp && self.led >= self.all
    }
}

/// A person's word that a loss is accepted: for one epoch, and never for where data may be nor for an unproven fence.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BreakGlass {
    /// The epoch that is blocked.
    pub stamp: Stamp,
    /// How much may be lost, as it was typed.
    pub bound: LossBound,
}

/// All that is known.
#[derive(Debug, Clone, Copy)]
pub struct Facts<'a> {
    /// Which life the store is in.
    pub store: Incarnation,
    /// The members that the configuration names, the most preferred first.
    pub members: &'a [MemberFacts],
    /// What the primary carried.
    pub load: Option<MilliRps>,
    /// The newest sign of life of the primary that anybody has, by its own clock: agents have it with its questions.
    pub alive: Option<Wall>,
    /// What proxies confirmed.
    pub proxies: Proxies,
    /// The loss that a person accepts.
    pub glass: Option<BreakGlass>,
    /// People have switched safety moves off: no failover begins by itself. One that has begun goes on.
    pub paused: bool,
}
impl Facts<'_> {
    /// What is known of `id`.
    #[must_use]
    pub fn member(&self, id: MemberId) -> Option<&MemberFacts> {
        self.members.iter().find(|m| m.id == id)
    }
}
