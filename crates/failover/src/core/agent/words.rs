//! What goes into an agent and what comes out.

use crate::core::{Answer, Claim, Replica, Runs, Standing};
use tidegate_domain::{MemberId, Members, Mono, Sample, Stamp, SyncMode, Wall};

/// A primary's question to its members while the store is away: do you hold still for me?
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Call {
    /// Who asks.
    pub from: MemberId,
    /// Under which stamp it serves.
    pub stamp: Stamp,
    /// By the asker's clock, before the first copy was sent. It comes back in the answer, and nobody else reads it.
    pub sent: Mono,
    /// The time of its newest heartbeat: a sign of life for whoever judges a lag later.
    pub alive: Option<Wall>,
}

/// What a PostgreSQL that accepts writes says of itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Senses {
    /// How far it is.
    pub sample: Option<Sample>,
    /// For whom it waited when this was read.
    pub waits_for: Members,
    /// The standbys that stream from it and hold all that it had flushed when this was read.
    pub caught_up: Members,
    /// Its settings in force let commits wait for fewer standbys than the database's file says.
    pub overridden: bool,
}

/// What an agent reacts to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event {
    /// A deadline may have passed: [`super::Agent::deadline`].
    Tick,
    /// Every half second while PostgreSQL accepts writes.
    Beat(Senses),
    /// The store took the claim that was sent then.
    Renewed {
        /// As in [`Effect::Claim`].
        sent: Mono,
        /// What the new record says.
        standing: Standing,
    },
    /// The record was read: after [`Effect::Read`], or because it changed.
    Recorded(Standing),
    /// A driver says that this stamp is in force. The answer is [`super::Agent::word`], once the effects have run.
    Seal(Stamp),
    /// The same in a switchover: a primary that serves sends its whole log before it stops.
    HandOver(Stamp),
    /// A driver tells this member to become primary.
    Promote(Stamp),
    /// A primary asks.
    Called(Call),
    /// A member said yes to the call that was sent then.
    Confirmed {
        /// Who.
        from: MemberId,
        /// As in its [`Call`].
        stamp: Stamp,
        /// As in its [`Call`].
        sent: Mono,
    },
    /// No PostgreSQL runs here any more.
    Stopped,
}

/// What the shell does, in this order. What fails is tried again at the next event; nothing after a failed [`Effect::Keep`] is done.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// Write the stamp to disk, and have it there before going on.
    Keep(Stamp),
    /// Close the writers' sessions, and drop the replies that were held for them.
    Cut,
    /// Stop PostgreSQL at once (`immediate`), then say [`Event::Stopped`].
    Stop,
    /// Let PostgreSQL send its standbys all that it has and end (`fast`), then say [`Event::Stopped`]. The guard's deadline stands.
    ShutDown,
    /// Read the store's record, then say [`Event::Recorded`].
    Read,
    /// Start PostgreSQL as a standby of whoever is primary.
    StartStandby,
    /// Start PostgreSQL as the primary that it was.
    StartPrimary,
    /// `pg_promote()`, if it is still in recovery. The new timeline needs a number that no other member ever took: PostgreSQL takes
    /// the next one that it knows of, so that two candidates of one failover would both call different histories by one number.
    Promote,
    /// Have PostgreSQL wait for these. With a quorum and nobody in it, writes wait until there is somebody: the shell names a
    /// standby that does not exist, since an empty `synchronous_standby_names` would wait for nobody.
    WaitFor(SyncMode),
    /// Tell the guard that PostgreSQL may run as primary until then.
    Guard(Mono),
    /// Renew the lease: the record by `kernel::promote::renew`, kept by compare-and-set, then [`Event::Renewed`].
    Claim {
        /// What is claimed.
        claim: Claim,
        /// From when the lease will run.
        sent: Mono,
    },
    /// Send the call to these members.
    Call(Call, Members),
    /// Say yes to this call.
    Confirm(Call),
}

/// What an agent says of itself to a driver.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Word {
    /// The newest stamp that it has seen.
    pub seen: Stamp,
    /// It must hold still for now.
    pub promised: bool,
    /// It holds a lease.
    pub leased: bool,
    /// Its PostgreSQL takes writes, or is about to.
    pub primary: bool,
    /// The newest sign of life of a primary that called it.
    pub alive: Option<Wall>,
}
impl Word {
    /// The answer as the kernel judges it. `asked` and `heard` are by the driver's clock. `replica` is how far the standby is, read
    /// after this word was given.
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
