//! The reasons a promotion is blocked, with their messages and remedies.

use crate::database_ids::{MemberId, MemberSet};
use crate::ids::Jurisdiction;
use crate::lease::LeaseTimes;
use crate::time::Millis;
use crate::units::MilliRps;
use crate::verdict::Health;
use std::fmt;

/// The duration of a standby's promise, to the second. Agents report only whether one is running.
const PROMISE_SECONDS: u64 = LeaseTimes::DEFAULT.lease.0 / 1_000;

/// One reason to reject a promotion candidate. In the comments below, "it" is the candidate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum CandidateRejection {
    /// This data is not permitted in the candidate's jurisdiction. Only changing the permitted set clears this.
    Forbidden(Jurisdiction),
    /// It is down, or its health is unknown.
    Unhealthy(Health),
    /// The primary never acknowledged it, so it may have made no promises to the primary and may have none of its data.
    Unacknowledged,
    /// Its agent has not responded since the fence was proven.
    Unresponsive,
    /// Its agent has promised the old primary to wait, or has just started.
    Promised,
    /// Its PostgreSQL is not running as a standby, or cannot report its received WAL position.
    NoPosition,
    /// It is a copy of another database: its system identifier is `actual`, and the primary's is `expected`.
    OtherSystem { actual: u64, expected: u64 },
    /// Its WAL diverged: it is on timeline `actual`, and the primary was on `expected`.
    OtherTimeline { actual: u32, expected: u32 },
    /// The primary never recorded its WAL position in the store.
    NothingRecorded,
    /// The primary was seen alive for `age` after it last recorded its WAL position, which exceeds `limit`.
    RecordTooOld { age: Millis, limit: Millis },
    /// It has no heartbeat row from the primary.
    LagUnknown,
    /// Its replication lag is too high.
    Lagging {
        /// Age of its latest heartbeat when the primary was last seen alive.
        lag: Millis,
        /// The maximum accepted lag.
        limit: Millis,
        /// Bytes of recorded WAL that it is missing.
        bytes: u64,
    },
    /// The synchronous standby `of` is ahead of it by `bytes` of WAL. `bytes` is 0 if `of` is on a later timeline.
    Behind { of: MemberId, bytes: u64 },
    /// Its capacity or the required load is unknown.
    CapacityUnknown,
    /// Its `capacity` is less than the load that the database `needs` to carry.
    TooSmall { capacity: MilliRps, needs: MilliRps },
    /// It is declared with `promote: false`.
    NeverPromoted,
    /// Its MySQL is not online in the group.
    NotInGroup,
    /// Its MySQL group did not elect it when asked to.
    NotElected,
    /// Its MySQL has this many transactions that the group lacks.
    Errant(u64),
}
impl CandidateRejection {
    /// Whether an operator can override this by accepting data loss. Residency and fencing can never be overridden.
    #[must_use]
    pub fn is_overridable(&self) -> bool {
        match self {
            Self::RecordTooOld { .. } | Self::LagUnknown | Self::Lagging { .. } | Self::Behind { .. } => true,
            // Without a recorded sample, the system identifier cannot be checked either.
            Self::NothingRecorded
            | Self::Forbidden(_)
            | Self::Unhealthy(_)
            | Self::Unacknowledged
            | Self::Unresponsive
            | Self::Promised
            | Self::NoPosition
            | Self::OtherSystem { .. }
            | Self::OtherTimeline { .. }
            | Self::CapacityUnknown
            | Self::TooSmall { .. }
            | Self::NeverPromoted
            | Self::NotInGroup
            | Self::NotElected
            | Self::Errant(_) => false,
        }
    }

    /// Describes the condition that would clear this rejection.
    #[must_use]
    pub fn remedy(&self) -> String {
        match self {
            Self::Forbidden(country) => format!("this data is permitted in {country}"),
            Self::Unhealthy(_) => "its agent answers".to_owned(),
            Self::Unacknowledged => "it replicates from a serving primary".to_owned(),
            Self::Unresponsive => "its agent answers".to_owned(),
            Self::Promised => format!(
                "{PROMISE_SECONDS} s have passed since its agent started, and since the primary last asked it to wait"
            ),
            Self::NoPosition => "its PostgreSQL runs as a standby".to_owned(),
            Self::OtherSystem { .. } | Self::OtherTimeline { .. } => "it is rebuilt from the old primary".to_owned(),
            Self::NothingRecorded => "the old primary comes back and records its WAL position".to_owned(),
            Self::RecordTooOld { .. } | Self::LagUnknown | Self::Lagging { .. } | Self::Behind { .. } => {
                "it catches up, the old primary comes back, or an operator accepts the loss".to_owned()
            }
            Self::CapacityUnknown => "its capacity and the load are known".to_owned(),
            Self::TooSmall { needs, .. } => format!("it can carry {needs}"),
            Self::NeverPromoted => "`promote: false` is removed from the database's file".to_owned(),
            Self::NotInGroup => "its MySQL and its agent run, and it has joined the group".to_owned(),
            Self::NotElected => "the group accepts the request, which is repeated every 70 s".to_owned(),
            Self::Errant(_) => "it is rebuilt from an empty data directory".to_owned(),
        }
    }
}
impl fmt::Display for CandidateRejection {
    /// Formats the reason as a sentence without a subject or full stop.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Forbidden(country) => write!(f, "is in {country}, where this data is not permitted"),
            Self::Unhealthy(Health::Unknown) => f.write_str("has unknown health"),
            Self::Unhealthy(health) => write!(f, "is {}", health.as_str()),
            Self::Unacknowledged => f.write_str("has not been acknowledged by the primary"),
            Self::Unresponsive => f.write_str("has an agent that has not answered since the fence was proven"),
            Self::Promised => write!(f, "must wait up to {PROMISE_SECONDS} s for the primary's lease to end"),
            Self::NoPosition => f.write_str("cannot report its WAL position"),
            Self::OtherSystem { actual, expected } => {
                write!(f, "is a copy of another database: system identifier {actual}, not {expected}")
            }
            Self::OtherTimeline { actual, expected } => {
                write!(f, "is on timeline {actual}, but the primary was on timeline {expected}")
            }
            Self::NothingRecorded => f.write_str("cannot be evaluated: the primary never recorded its WAL position"),
            Self::RecordTooOld { age, limit } => write!(
                f,
                "cannot be evaluated: the primary ran for {} after it last recorded its WAL position (limit {})",
                age.upper_bound(),
                limit.upper_bound()
            ),
            Self::LagUnknown => f.write_str("has no heartbeat from the primary, so its lag is unknown"),
            Self::Lagging { lag, limit, bytes } => {
                // An admin who accepts the printed lag must not be refused again.
                write!(f, "is missing the last {} (limit {})", lag.upper_bound(), limit.upper_bound())?;
                if *bytes == 0 { Ok(()) } else { write!(f, ", {bytes} bytes of the recorded WAL") }
            }
            Self::Behind { of, bytes: 0 } => write!(f, "is a timeline behind {of}, which may hold acknowledged writes"),
            Self::Behind { of, bytes } => write!(f, "is {bytes} bytes behind {of}, which may hold acknowledged writes"),
            Self::CapacityUnknown => f.write_str("cannot be evaluated: its capacity or the load is unknown"),
            Self::TooSmall { capacity, needs } => write!(f, "can carry {capacity}, but {needs} are needed"),
            Self::NeverPromoted => f.write_str("is declared with `promote: false`"),
            Self::NotInGroup => f.write_str("is not online in the group"),
            Self::NotElected => f.write_str("was not elected by the group"),
            Self::Errant(1) => f.write_str("has 1 errant transaction, which other members lack"),
            Self::Errant(count) => write!(f, "has {count} errant transactions, which other members lack"),
        }
    }
}

/// The reason a database failover is blocked.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum FailoverBlocker {
    /// The store was restored, and these members have not reported which epochs they saw.
    MembersUnreachable(MemberSet),
    /// There is no gate, and this many proxies have not confirmed closing the old primary's sessions.
    ProxiesUnconfirmed(u32),
    /// Of the synchronous standbys that may have acknowledged writes, only `read` have reported their position, and
    /// `needed` must. The `silent` ones have not reported.
    TooFewPositions { read: u32, needed: u32, silent: MemberSet },
    /// Every candidate was rejected. Lists all reasons for each.
    NoCandidate(Vec<(MemberId, Vec<CandidateRejection>)>),
    /// No majority of a MySQL group names one primary. These members are not online in a working group.
    NoMajority(MemberSet),
}
impl FailoverBlocker {
    /// The smallest set of conditions that would unblock the failover, each as a sentence without a full stop.
    #[must_use]
    pub fn remedies(&self) -> Vec<String> {
        match self {
            Self::MembersUnreachable(silent) => silent
                .iter()
                .map(|m| format!("the agent of {m} answers, or an operator attests that {m} is destroyed"))
                .collect(),
            Self::ProxiesUnconfirmed(proxies) => {
                vec![format!("{proxies} more proxies confirm the cut, or the old primary is confirmed stopped")]
            }
            Self::TooFewPositions { read, needed, silent } => {
                let more = needed.saturating_sub(*read);
                vec![format!("{more} more of {silent} report their WAL position, or an operator accepts the loss")]
            }
            Self::NoMajority(absent) => {
                vec![format!("MySQL and the agent run on {absent}, or an operator attests which members are destroyed")]
            }
            Self::NoCandidate(all) => {
                let nearest = all.iter().min_by_key(|(_, rejections)| rejections.len());
                let remedies = |(m, rejections): &(MemberId, Vec<CandidateRejection>)| {
                    rejections.iter().map(|r| format!("{m}: {}", r.remedy())).collect()
                };
                nearest.map_or_else(|| vec!["the database has a second member".to_owned()], remedies)
            }
        }
    }
}
impl fmt::Display for FailoverBlocker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::MembersUnreachable(silent) => {
                write!(f, "the store was restored, and {silent} have not reported which epochs they saw")
            }
            Self::ProxiesUnconfirmed(proxies) => {
                write!(f, "{proxies} proxies have not confirmed that they cut the old primary's clients")
            }
            Self::TooFewPositions { read, needed, .. } => write!(
                f,
                "{read} standbys have reported their WAL position, but {needed} are needed to find every acknowledged write"
            ),
            Self::NoMajority(absent) => write!(f, "no majority of the group names a primary; not online: {absent}"),
            Self::NoCandidate(all) if all.is_empty() => f.write_str("there is no other member"),
            Self::NoCandidate(all) => {
                let each = all.iter().map(|(m, rejections)| {
                    let messages: Vec<String> = rejections.iter().map(ToString::to_string).collect();
                    format!("{m} {}", messages.join(", and "))
                });
                f.write_str(&each.collect::<Vec<_>>().join("; "))
            }
        }
    }
}
