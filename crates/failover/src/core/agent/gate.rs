//! The gate between clients and PostgreSQL, with three doors.
//!
//! INVARIANT: no reply reaches a writer unless the lease of its session's epoch still runs: counterexamples 10 and 11
//! of `tests/model`.

use super::{Agent, Postgres};
use std::fmt;
use tidegate_domain::{Mono, Stamp};

/// What a client comes for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Door {
    /// To write: open while the lease runs.
    Writer,
    /// To follow the log: open while PostgreSQL is primary of the newest epoch known here. It needs no lease, and stays open
    /// during a switchover, so that standbys still get what was written when writers are cut.
    Replication,
    /// To read what may be old: open at a standby, which takes no writes. At a primary a reader could write, and is a writer.
    Reader,
}

/// A client that was let in. It belongs to one epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Session {
    /// Through which door.
    pub door: Door,
    /// Under which stamp.
    pub stamp: Stamp,
}

/// Why a client was not let in. Nothing has happened; it may try again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Closed {
    /// This member is not primary.
    NotPrimary,
    /// It is, and has no lease.
    NoLease,
    /// PostgreSQL does not run.
    NotRunning,
}
impl fmt::Display for Closed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NotPrimary => "this member is not the primary",
            Self::NoLease => "this primary has no lease now",
            Self::NotRunning => "PostgreSQL does not run here",
        })
    }
}
impl std::error::Error for Closed {}

impl Agent {
    /// Lets a client in. The session says what it may do from now on, which is not always what it came for.
    ///
    /// # Errors
    /// Says why the door is closed.
    pub fn admit(&self, door: Door, now: Mono) -> Result<Session, Closed> {
        let stamp = match (door, self.postgres) {
            (_, Postgres::Stopped) => return Err(Closed::NotRunning),
            (Door::Reader, Postgres::Standby) => self.led,
            (Door::Writer | Door::Replication, Postgres::Standby) => return Err(Closed::NotPrimary),
            (Door::Replication, Postgres::Primary(stamp)) if stamp == self.seen || self.hands_over => stamp,
            (Door::Replication, Postgres::Primary(_)) => return Err(Closed::NotPrimary),
            (Door::Writer | Door::Reader, Postgres::Primary(_)) => match self.lease {
                Some(lease) if lease.until > now => return Ok(Session { door: Door::Writer, stamp: lease.stamp }),
                Some(_) | None => return Err(Closed::NoLease),
            },
        };
        Ok(Session { door, stamp })
    }

    /// Whether anything may pass for `session`. To be asked before each forward, **and again after PostgreSQL's reply before it
    /// is relayed**: whoever slept in between would acknowledge a write that its successor does not have.
    #[must_use]
    pub fn passes(&self, session: &Session, now: Mono) -> bool {
        self.admit(session.door, now) == Ok(*session)
    }
}
