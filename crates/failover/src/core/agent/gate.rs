//! The gate between clients and PostgreSQL. It admits writers, replication and readers under different rules.
//!
//! INVARIANT: no reply reaches a writer unless the lease of its session's epoch is still valid. See counterexamples 10
//! and 11 in `tests/failover/model`.

use super::{Agent, PostgresRole};
use tidegate_domain::{EpochStamp, Mono};

/// The kind of access that a client requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum GateAccess {
    /// Writes. Open while the lease is valid.
    Writer,
    /// WAL streaming. Open while PostgreSQL is primary of the latest epoch known here. It needs no lease and stays open
    /// during a switchover, so that standbys still receive the last writes after writers are cut.
    Replication,
    /// Possibly stale reads. Open on a standby, which accepts no writes. On a primary a reader could write, so it is
    /// treated as a writer.
    Reader,
}

/// An admitted client connection. It belongs to one epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GateSession {
    pub access: GateAccess,
    /// The stamp under which it was admitted.
    pub stamp: EpochStamp,
}

/// The reason a client was not admitted. Nothing was changed, and it may retry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, thiserror::Error)]
pub enum GateClosedError {
    #[error("this member is not the primary")]
    NotPrimary,
    #[error("this primary has no lease now")]
    NoLease,
    #[error("PostgreSQL is not running on this member")]
    NotRunning,
}

impl Agent {
    /// Admits a client. The session gives its effective access, which may differ from what it requested.
    pub fn admit(&self, access: GateAccess, now: Mono) -> Result<GateSession, GateClosedError> {
        let stamp = match (access, self.postgres) {
            (_, PostgresRole::Stopped) => return Err(GateClosedError::NotRunning),
            (GateAccess::Reader, PostgresRole::Standby) => self.last_primary_stamp,
            (GateAccess::Writer | GateAccess::Replication, PostgresRole::Standby) => {
                return Err(GateClosedError::NotPrimary);
            }
            (GateAccess::Replication, PostgresRole::Primary(stamp)) if stamp == self.seen || self.handing_over => stamp,
            (GateAccess::Replication, PostgresRole::Primary(_)) => return Err(GateClosedError::NotPrimary),
            (GateAccess::Writer | GateAccess::Reader, PostgresRole::Primary(_)) => match self.lease {
                Some(lease) if lease.until > now => {
                    return Ok(GateSession { access: GateAccess::Writer, stamp: lease.stamp });
                }
                Some(_) | None => return Err(GateClosedError::NoLease),
            },
        };
        Ok(GateSession { access, stamp })
    }

    /// Whether data may pass for `session`. Call this before each forward, **and again before relaying PostgreSQL's
    /// reply**. A process that was suspended in between would otherwise acknowledge a write that its successor does not
    /// have.
    #[must_use]
    pub fn passes(&self, session: &GateSession, now: Mono) -> bool {
        self.admit(session.access, now) == Ok(*session)
    }
}
