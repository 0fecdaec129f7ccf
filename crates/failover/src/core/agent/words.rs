//! The agent's input events and output effects.

use crate::core::{Answer, Claim, Replica, Runs, Standing};
use tidegate_domain::{MemberId, Members, Mono, Sample, Stamp, SyncMode, Wall};

/// A primary's request, while the store is unreachable, that a member promise not to become primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Call {
    /// The requesting primary.
    pub from: MemberId,
    /// The stamp under which it serves.
    pub stamp: Stamp,
    /// The time just before the first copy was sent, by the requester's clock. It is echoed in the response, and only
    /// the requester interprets it.
    pub sent: Mono,
    /// The time of its latest heartbeat. A later lag check uses it as a sign of life.
    pub alive: Option<Wall>,
}

/// The status of a PostgreSQL that accepts writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Senses {
    /// Its WAL position.
    pub sample: Option<Sample>,
    /// The standbys that it was waiting for at the time of reading.
    pub waits_for: Members,
    /// The streaming standbys that had all of its flushed WAL at the time of reading.
    pub caught_up: Members,
    /// Its effective settings make commits wait for fewer standbys than the database's configuration file specifies.
    pub overridden: bool,
}

/// An input to the agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event {
    /// A deadline may have passed: [`super::Agent::deadline`].
    Tick,
    /// Sent every half second while PostgreSQL accepts writes.
    Beat(Senses),
    /// The store accepted the claim that was sent at `sent`.
    Renewed {
        /// As in [`Effect::Claim`].
        sent: Mono,
        /// The new record.
        standing: Standing,
    },
    /// The record was read: after [`Effect::Read`], or because it changed.
    Recorded(Standing),
    /// A coordinator announces the current stamp. Respond with [`super::Agent::word`] once the effects have run.
    Seal(Stamp),
    /// Like `Seal`, for a switchover: a serving primary sends all of its WAL before it stops.
    HandOver(Stamp),
    /// A coordinator instructs this member to become primary.
    Promote(Stamp),
    /// A primary requests a confirmation.
    Called(Call),
    /// A member confirmed the request that was sent at `sent`.
    Confirmed {
        from: MemberId,
        /// As in its [`Call`].
        stamp: Stamp,
        /// As in its [`Call`].
        sent: Mono,
    },
    /// PostgreSQL has stopped.
    Stopped,
}

/// An action for the I/O task. Effects run in order. A failed one is retried at the next event, and nothing after a
/// failed [`Effect::Keep`] may run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// Write the stamp to disk, and make it durable before continuing.
    Keep(Stamp),
    /// Close the writers' sessions, and drop the replies that were held for them.
    Cut,
    /// Stop PostgreSQL at once (`immediate`), then send [`Event::Stopped`].
    Stop,
    /// Let PostgreSQL send all of its WAL to its standbys and exit (`fast`), then send [`Event::Stopped`]. The
    /// watchdog's deadline still applies.
    ShutDown,
    /// Read the store's record, then send [`Event::Recorded`].
    Read,
    /// Start PostgreSQL as a standby of the current primary.
    StartStandby,
    /// Restart PostgreSQL as primary.
    StartPrimary,
    /// Call `pg_promote()` if it is still in recovery. The new timeline needs a number that no other member has used.
    /// By default PostgreSQL takes the next one that it knows of, so two candidates in one failover would give
    /// different histories the same number.
    Promote,
    /// Make PostgreSQL wait for these standbys. With a quorum but no standbys, writes must block, so the I/O task names
    /// a nonexistent standby; an empty `synchronous_standby_names` would not wait at all.
    WaitFor(SyncMode),
    /// Allow PostgreSQL to run as primary until this time, by extending the watchdog's deadline.
    Guard(Mono),
    /// Renew the lease: compute the record with `kernel::promote::renew`, store it by compare-and-set, then send
    /// [`Event::Renewed`].
    Claim {
        claim: Claim,
        /// The time from which the lease will run.
        sent: Mono,
    },
    /// Send the confirmation request to these members.
    Call(Call, Members),
    /// Confirm this request.
    Confirm(Call),
}

/// The status that an agent reports to a coordinator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Word {
    /// The latest stamp that it has seen.
    pub seen: Stamp,
    /// It has an outstanding promise not to become primary.
    pub promised: bool,
    /// It holds a lease.
    pub leased: bool,
    /// Its PostgreSQL accepts writes, or is about to.
    pub primary: bool,
    /// When a primary that requested a confirmation from it was last alive.
    pub alive: Option<Wall>,
}
impl Word {
    /// Converts this report to the form that the planner evaluates. `asked` and `heard` are by the coordinator's clock.
    /// `replica` is the standby's status, which must be read after this report was made.
    #[must_use]
    pub fn answer(self, asked: Mono, heard: Mono, replica: Option<Replica>) -> Answer {
        let runs = match replica {
            _ if self.primary => Runs::Primary,
            Some(replica) => Runs::Standby(replica),
            None => Runs::Nothing,
        };
        Answer { asked, heard, seen: self.seen, promised: self.promised, leased: self.leased, runs }
    }
}
