//! Why nobody is promoted, in types and in sentences, and what would change it.

use crate::database::{MemberId, Members};
use crate::ids::Jurisdiction;
use crate::time::Millis;
use crate::units::MilliRps;
use crate::verdict::Health;
use std::fmt;

/// One thing that speaks against one candidate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Refusal {
    /// It stands where this data may not be. Nothing lifts it but another permitted set.
    Forbidden(Jurisdiction),
    /// It is down, or nobody knows.
    Unwell(Health),
    /// The primary never counted it, so it may confirm nothing to it and hold nothing of it.
    Unacknowledged,
    /// Its agent has not answered since the fence was proven.
    Silent,
    /// Its agent has promised the old primary to wait, or has just started.
    Promised,
    /// Its PostgreSQL does not run as a standby, or cannot say how far it has received.
    NoPosition,
    /// It is a copy of another database.
    OtherSystem {
        /// Its system identifier.
        has: u64,
        /// The primary's.
        wants: u64,
    },
    /// Its log left the primary's.
    OtherTimeline {
        /// Its timeline.
        has: u32,
        /// The primary's.
        wants: u32,
    },
    /// The primary never told the store how far it was.
    NothingRecorded,
    /// The primary lived on for long after it last told the store how far it was.
    RecordedTooEarly {
        /// Between the recorded position and the last sign of life.
        age: Millis,
        /// The most that is accepted.
        limit: Millis,
    },
    /// It holds no heartbeat of the primary.
    LagUnknown,
    /// It lacks too much.
    Lagging {
        /// The age of its newest heartbeat at the primary's last sign of life.
        lag: Millis,
        /// The most that is accepted.
        limit: Millis,
        /// How much of the recorded log it lacks.
        bytes: u64,
    },
    /// A standby that counts for acknowledged writes is further.
    Behind {
        /// Which one.
        of: MemberId,
        /// By how many bytes of log; 0 when it is a timeline ahead.
        bytes: u64,
    },
    /// Nobody knows what it can carry, or what it would have to.
    CapacityUnknown,
    /// It cannot carry the load.
    TooSmall {
        /// What it can carry.
        has: MilliRps,
        /// What it would have to.
        needs: MilliRps,
    },
}
impl Refusal {
    /// Whether a person who accepts a loss can lift it. Never where the data may be, nor what belongs to the fence.
    #[must_use]
    pub fn is_about_loss(&self) -> bool {
        match self {
            Self::RecordedTooEarly { .. } | Self::LagUnknown | Self::Lagging { .. } | Self::Behind { .. } => true,
            // without a record nobody knows either which database it is a copy of
            Self::NothingRecorded
            | Self::Forbidden(_)
            | Self::Unwell(_)
            | Self::Unacknowledged
            | Self::Silent
            | Self::Promised
            | Self::NoPosition
            | Self::OtherSystem { .. }
            | Self::OtherTimeline { .. }
            | Self::CapacityUnknown
            | Self::TooSmall { .. } => false,
        }
    }

    /// The fact that would lift it.
    #[must_use]
    pub fn lifted_by(&self) -> String {
        match self {
            Self::Forbidden(place) => format!("leave for this data to be in {place}"),
            Self::Unwell(_) => "the probers see it serve".to_owned(),
            Self::Unacknowledged => "it follows a primary that serves".to_owned(),
            Self::Silent => "its agent answers".to_owned(),
            Self::Promised => "its promise runs out, which takes seconds".to_owned(),
            Self::NoPosition => "its PostgreSQL runs as a standby".to_owned(),
            Self::OtherSystem { .. } | Self::OtherTimeline { .. } => "it is built anew from the old primary".to_owned(),
            Self::NothingRecorded => "the old primary comes back and records how far it is".to_owned(),
            Self::RecordedTooEarly { .. } | Self::LagUnknown | Self::Lagging { .. } | Self::Behind { .. } => {
                "it catches up, the old primary comes back, or a person accepts the loss".to_owned()
            }
            Self::CapacityUnknown => "its capacity and the load are known".to_owned(),
            Self::TooSmall { needs, .. } => format!("it can carry {needs}"),
        }
    }
}
impl fmt::Display for Refusal {
    /// What speaks against it, as a sentence without its subject and full stop.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Forbidden(place) => write!(f, "stands in {place}, where this data may not be"),
            Self::Unwell(Health::Unknown) => f.write_str("is not known to serve"),
            Self::Unwell(health) => write!(f, "is {}", health.word()),
            Self::Unacknowledged => f.write_str("is not counted by the primary"),
            Self::Silent => f.write_str("has an agent that has not answered since the fence was proven"),
            Self::Promised => f.write_str("has promised the old primary to wait, or has just started"),
            Self::NoPosition => f.write_str("cannot say how far it has received"),
            Self::OtherSystem { has, wants } => {
                write!(f, "is a copy of another database: system identifier {has}, not {wants}")
            }
            Self::OtherTimeline { has, wants } => write!(f, "follows timeline {has}, and the primary wrote {wants}"),
            Self::NothingRecorded => f.write_str("cannot be judged: the primary never recorded how far it was"),
            Self::RecordedTooEarly { age, limit } => write!(
                f,
                "cannot be judged: the primary lived for {age} after it last recorded how far it was (limit {limit})"
            ),
            Self::LagUnknown => f.write_str("holds no heartbeat of the primary, so its lag is unknown"),
            Self::Lagging { lag, limit, bytes } => {
                write!(f, "lacks the last {lag} (limit {limit}), {bytes} bytes of the recorded log")
            }
            Self::Behind { of, bytes: 0 } => write!(f, "is a timeline behind {of}, which may hold acknowledged writes"),
            Self::Behind { of, bytes } => write!(f, "is {bytes} bytes behind {of}, which may hold acknowledged writes"),
            Self::CapacityUnknown => f.write_str("cannot be judged: its capacity or the load is unknown"),
            Self::TooSmall { has, needs } => write!(f, "can carry {has}, and {needs} are needed"),
        }
    }
}

/// Why a database is blocked.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Obstacle {
    /// The store was restored, and these members have not said which epochs they saw.
    Unheard(Members),
    /// There is no gate, and so many proxies have not confirmed that they cut the old primary's clients.
    Uncut(u32),
    /// Replication is synchronous, and too few of the standbys that may hold acknowledged writes have said how far they are.
    TooFewRead {
        /// How many have.
        read: u32,
        /// How many must.
        needed: u32,
        /// Who has not.
        silent: Members,
    },
    /// Something speaks against every candidate: all of it, per candidate.
    NoCandidate(Vec<(MemberId, Vec<Refusal>)>),
}
impl Obstacle {
    /// The smallest set of facts that would lift it, each as a sentence without full stop.
    #[must_use]
    pub fn lifted_by(&self) -> Vec<String> {
        match self {
            Self::Unheard(silent) => silent
                .iter()
                .map(|m| format!("the agent of {m} answers, or a person vouches that {m} is destroyed"))
                .collect(),
            Self::Uncut(proxies) => vec![format!("{proxies} more proxies confirm the cut, or the old primary's stop")],
            Self::TooFewRead { read, needed, silent } => {
                let more = needed.saturating_sub(*read);
                vec![format!("{more} more of {silent} say how far they are, or a person accepts the loss")]
            }
            Self::NoCandidate(all) => {
                let nearest = all.iter().min_by_key(|(_, refusals)| refusals.len());
                let facts = |(m, refusals): &(MemberId, Vec<Refusal>)| {
                    refusals.iter().map(|r| format!("{m}: {}", r.lifted_by())).collect()
                };
                nearest.map_or_else(|| vec!["the database has a second member".to_owned()], facts)
            }
        }
    }
}
impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unheard(silent) => write!(f, "the store was restored, and {silent} have not said what they saw"),
            Self::Uncut(proxies) => {
                write!(f, "{proxies} proxies have not confirmed that they cut the old primary's clients")
            }
            Self::TooFewRead { read, needed, .. } => {
                write!(
                    f,
                    "{read} standbys have said how far they are, and acknowledged writes are sure to be on one of {needed}"
                )
            }
            Self::NoCandidate(all) if all.is_empty() => f.write_str("there is no other member"),
            Self::NoCandidate(all) => {
                let each = all.iter().map(|(m, refusals)| {
                    let words: Vec<String> = refusals.iter().map(ToString::to_string).collect();
                    format!("{m} {}", words.join(", and "))
                });
                f.write_str(&each.collect::<Vec<_>>().join("; "))
            }
        }
    }
}
