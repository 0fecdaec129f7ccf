//! Classifies etcd and transport errors, including whether the request may have taken effect.

use etcd_client::Error;
use std::error::Error as _;
use tidegate_store::{StoreError, UnavailableReason, WriteEffect};
use tonic::{Code, Status};

/// A failed etcd request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum EtcdCallError {
    /// The requested revision is compacted.
    Compacted,
    /// The requested revision does not exist yet.
    Future,
    /// The member's database is at its quota.
    Full,
    /// The request is invalid.
    Refused(String),
    /// This member did not answer; another may.
    Unavailable { reason: UnavailableReason, why: String, changed: WriteEffect },
}

impl EtcdCallError {
    pub(crate) fn unavailable(reason: UnavailableReason, why: impl Into<String>, changed: WriteEffect) -> Self {
        Self::Unavailable { reason, why: why.into(), changed }
    }
    /// Converts to a store error, for callers that need no revision details.
    pub(crate) fn into_store_error(self) -> StoreError {
        match self {
            Self::Compacted | Self::Future => {
                let why = "the revision being read is no longer available";
                StoreError::unavailable(UnavailableReason::TimedOut, why, WriteEffect::No)
            }
            Self::Full => StoreError::Full {
                works: "etcd has reached its quota and rejects writes; free space or raise the quota, then \
                        disarm the NOSPACE alarm (`tidegate explain runbook store-full`)",
            },
            Self::Refused(what) => StoreError::Invalid { what: format!("this request, according to etcd: {what}") },
            Self::Unavailable { reason, why, changed } => StoreError::Unavailable { reason, why, changed },
        }
    }
}

impl From<Error> for EtcdCallError {
    fn from(error: Error) -> Self {
        match &error {
            Error::GRpcStatus(status) => classify_status(status),
            Error::InvalidArgs(_) | Error::InvalidUri(_) | Error::InvalidMetadataValue(_) => {
                Self::Refused(error.to_string())
            }
            _ => Self::unavailable(UnavailableReason::Unreachable, root_cause(&error), WriteEffect::Perhaps),
        }
    }
}

/// Matches etcd's errors by their text (see its `rpctypes/error.go`), because several share one status code.
fn classify_status(status: &Status) -> EtcdCallError {
    use UnavailableReason::{Denied, NoLeader, TimedOut, Unreachable};
    let message = status.message();
    if never_sent(status) || message.starts_with("Service was not ready") {
        return EtcdCallError::unavailable(Unreachable, root_cause(status), WriteEffect::No);
    }
    let is_auth_error = ["auth", "user name", "permission denied"].iter().any(|text| message.contains(text));
    let not_applied = |reason| EtcdCallError::unavailable(reason, message, WriteEffect::No);
    let outcome_unknown = |reason| EtcdCallError::unavailable(reason, message, WriteEffect::Perhaps);
    match status.code() {
        Code::OutOfRange if message.contains("compacted") => EtcdCallError::Compacted,
        Code::OutOfRange if message.contains("future") => EtcdCallError::Future,
        Code::ResourceExhausted if message.contains("space exceeded") => EtcdCallError::Full,
        Code::Unauthenticated | Code::PermissionDenied => not_applied(Denied),
        Code::InvalidArgument | Code::FailedPrecondition if is_auth_error => not_applied(Denied),
        Code::InvalidArgument => EtcdCallError::Refused(message.to_owned()),
        // A member without a leader, or with too many proposals in flight, returns these before proposing anything.
        Code::Unavailable if message.ends_with("no leader") => not_applied(NoLeader),
        Code::ResourceExhausted if message.contains("too many requests") => not_applied(TimedOut),
        _ if message.contains("raft proposal dropped") => not_applied(NoLeader),
        _ if message.contains("timed out") || message.contains("deadline") => outcome_unknown(TimedOut),
        _ if message.contains("leader") => outcome_unknown(NoLeader),
        _ => EtcdCallError::unavailable(Unreachable, root_cause(status), WriteEffect::Perhaps),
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
fn root_cause(error: &(dyn std::error::Error + 'static)) -> String {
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
    fn etcd_errors_are_classified() {
        let classify = |code, message: &str| EtcdCallError::from(Error::GRpcStatus(Status::new(code, message)));
        let unavailable = |error: EtcdCallError| match error {
            EtcdCallError::Unavailable { reason, changed, .. } => (reason, changed),
            other => panic!("{other:?}"),
        };
        assert_eq!(
            classify(Code::OutOfRange, "etcdserver: mvcc: required revision has been compacted"),
            EtcdCallError::Compacted
        );
        assert_eq!(
            classify(Code::OutOfRange, "etcdserver: mvcc: required revision is a future revision"),
            EtcdCallError::Future
        );
        assert_eq!(classify(Code::ResourceExhausted, "etcdserver: mvcc: database space exceeded"), EtcdCallError::Full);
        assert!(matches!(
            classify(Code::InvalidArgument, "etcdserver: request is too large"),
            EtcdCallError::Refused(_)
        ));
        use UnavailableReason::{Denied, NoLeader, TimedOut, Unreachable};
        use WriteEffect::{No, Perhaps};
        for (code, message, expected) in [
            (Code::Unavailable, "etcdserver: no leader", (NoLeader, No)),
            (Code::Unavailable, "etcdserver: leader changed", (NoLeader, Perhaps)),
            (Code::Unavailable, "etcdserver: request timed out", (TimedOut, Perhaps)),
            (
                Code::Unavailable,
                "etcdserver: request timed out, possibly due to previous leader failure",
                (TimedOut, Perhaps),
            ),
            (Code::Unavailable, "etcdserver: server stopped", (Unreachable, Perhaps)),
            (Code::ResourceExhausted, "etcdserver: too many requests", (TimedOut, No)),
            (Code::Unknown, "raft proposal dropped", (NoLeader, No)),
            (Code::PermissionDenied, "etcdserver: permission denied", (Denied, No)),
            (Code::Unauthenticated, "etcdserver: invalid auth token", (Denied, No)),
            (Code::InvalidArgument, "etcdserver: authentication failed, invalid user ID or password", (Denied, No)),
            (Code::InvalidArgument, "etcdserver: user name is empty", (Denied, No)),
            (Code::FailedPrecondition, "etcdserver: authentication is not enabled", (Denied, No)),
        ] {
            assert_eq!(unavailable(classify(code, message)), expected, "{message}");
        }
    }
}
