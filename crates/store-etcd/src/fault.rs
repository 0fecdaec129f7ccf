//! Classifies etcd and transport errors, including whether the request may have taken effect.

use etcd_client::Error;
use std::error::Error as _;
use tidegate_store::{Changed, Reason, StoreError};
use tonic::{Code, Status};

/// A failed etcd request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Fault {
    /// The requested revision is compacted.
    Compacted,
    /// The requested revision does not exist yet.
    Future,
    /// The lease does not exist.
    NoLease,
    /// The member's database is at its quota.
    Full,
    /// The request is invalid.
    Refused(String),
    /// This member did not answer; another may.
    Away { reason: Reason, why: String, changed: Changed },
}

impl Fault {
    pub(crate) fn away(reason: Reason, why: impl Into<String>, changed: Changed) -> Self {
        Self::Away { reason, why: why.into(), changed }
    }
    /// Converts to a store error, for callers that need no lease or revision details.
    pub(crate) fn plain(self) -> StoreError {
        match self {
            Self::Compacted | Self::Future => {
                let why = "its history moved on while it was read";
                StoreError::unavailable(Reason::TimedOut, why, Changed::No)
            }
            Self::NoLease => StoreError::NoLease { lease: 0 },
            Self::Full => StoreError::Full {
                works: "at its quota etcd takes no write; make room or raise the quota, then disarm its alarm NOSPACE \
                        (`tidegate explain runbook store-full`)",
            },
            Self::Refused(what) => StoreError::Invalid { what: format!("this request, according to etcd: {what}") },
            Self::Away { reason, why, changed } => StoreError::Unavailable { reason, why, changed },
        }
    }
    pub(crate) fn of_lease(self, lease: u64) -> StoreError {
        match self {
            Self::NoLease => StoreError::NoLease { lease },
            other => other.plain(),
        }
    }
}

impl From<Error> for Fault {
    fn from(error: Error) -> Self {
        match &error {
            Error::GRpcStatus(status) => of_status(status),
            Error::LeaseKeepAliveError(why) if why.contains("not found") => Self::NoLease,
            Error::InvalidArgs(_) | Error::InvalidUri(_) | Error::InvalidMetadataValue(_) => {
                Self::Refused(error.to_string())
            }
            _ => Self::away(Reason::Unreachable, chain(&error), Changed::Perhaps),
        }
    }
}

/// Matches etcd's errors by their text (see its `rpctypes/error.go`), because several share one status code.
fn of_status(status: &Status) -> Fault {
    let said = status.message();
    if never_sent(status) || said.starts_with("Service was not ready") {
        return Fault::away(Reason::Unreachable, chain(status), Changed::No);
    }
    let of_access = ["auth", "user name", "permission denied"].iter().any(|w| said.contains(w));
    match status.code() {
        Code::OutOfRange if said.contains("compacted") => Fault::Compacted,
        Code::OutOfRange if said.contains("future") => Fault::Future,
        Code::NotFound if said.contains("lease not found") => Fault::NoLease,
        Code::ResourceExhausted if said.contains("space exceeded") => Fault::Full,
        Code::Unauthenticated | Code::PermissionDenied => Fault::away(Reason::Denied, said, Changed::No),
        Code::InvalidArgument | Code::FailedPrecondition if of_access => Fault::away(Reason::Denied, said, Changed::No),
        Code::InvalidArgument => Fault::Refused(said.to_owned()),
        // A member without a leader, or with too many proposals in flight, returns these before proposing anything.
        Code::Unavailable if said.ends_with("no leader") => Fault::away(Reason::NoLeader, said, Changed::No),
        Code::ResourceExhausted if said.contains("too many requests") => {
            Fault::away(Reason::TimedOut, said, Changed::No)
        }
        _ if said.contains("raft proposal dropped") => Fault::away(Reason::NoLeader, said, Changed::No),
        _ if said.contains("timed out") || said.contains("deadline") => {
            Fault::away(Reason::TimedOut, said, Changed::Perhaps)
        }
        _ if said.contains("leader") => Fault::away(Reason::NoLeader, said, Changed::Perhaps),
        _ => Fault::away(Reason::Unreachable, chain(status), Changed::Perhaps),
    }
}

/// Whether the connection was never established.
fn never_sent(status: &Status) -> bool {
    let mut cause = status.source();
    while let Some(error) = cause {
        if error.is::<tonic::ConnectError>() {
            return true;
        }
        cause = error.source();
    }
    false
}

/// Returns the root cause, which is the useful part: `Connection refused`, `invalid peer certificate`.
fn chain(error: &(dyn std::error::Error + 'static)) -> String {
    let mut last = error;
    while let Some(cause) = last.source() {
        last = cause;
    }
    last.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_etcd_says_is_understood() {
        let of = |code, said: &str| Fault::from(Error::GRpcStatus(Status::new(code, said)));
        let away = |fault: Fault| match fault {
            Fault::Away { reason, changed, .. } => (reason, changed),
            other => panic!("{other:?}"),
        };
        assert_eq!(of(Code::OutOfRange, "etcdserver: mvcc: required revision has been compacted"), Fault::Compacted);
        assert_eq!(of(Code::OutOfRange, "etcdserver: mvcc: required revision is a future revision"), Fault::Future);
        assert_eq!(of(Code::NotFound, "etcdserver: requested lease not found"), Fault::NoLease);
        assert_eq!(of(Code::ResourceExhausted, "etcdserver: mvcc: database space exceeded"), Fault::Full);
        assert!(matches!(of(Code::InvalidArgument, "etcdserver: request is too large"), Fault::Refused(_)));
        for (code, said, expected) in [
            (Code::Unavailable, "etcdserver: no leader", (Reason::NoLeader, Changed::No)),
            (Code::Unavailable, "etcdserver: leader changed", (Reason::NoLeader, Changed::Perhaps)),
            (Code::Unavailable, "etcdserver: request timed out", (Reason::TimedOut, Changed::Perhaps)),
            (
                Code::Unavailable,
                "etcdserver: request timed out, possibly due to previous leader failure",
                (Reason::TimedOut, Changed::Perhaps),
            ),
            (Code::Unavailable, "etcdserver: server stopped", (Reason::Unreachable, Changed::Perhaps)),
            (Code::ResourceExhausted, "etcdserver: too many requests", (Reason::TimedOut, Changed::No)),
            (Code::Unknown, "raft proposal dropped", (Reason::NoLeader, Changed::No)),
            (Code::PermissionDenied, "etcdserver: permission denied", (Reason::Denied, Changed::No)),
            (Code::Unauthenticated, "etcdserver: invalid auth token", (Reason::Denied, Changed::No)),
            (
                Code::InvalidArgument,
                "etcdserver: authentication failed, invalid user ID or password",
                (Reason::Denied, Changed::No),
            ),
            (Code::InvalidArgument, "etcdserver: user name is empty", (Reason::Denied, Changed::No)),
            (Code::FailedPrecondition, "etcdserver: authentication is not enabled", (Reason::Denied, Changed::No)),
        ] {
            assert_eq!(away(of(code, said)), expected, "{said}");
        }
    }
}
