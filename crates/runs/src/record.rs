//! The stored record of one batch.

use crate::choice::Choice;
use crate::job::{Job, JobState, RunId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;

const FORMAT: u32 = 1;
/// How long a started Job may have no running pod. A cluster needs time to add nodes and pull images.
pub(crate) const STALLED_AFTER_MS: i64 = 4 * 60_000;
const HOUR_MS: u128 = 3_600_000;

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Record {
    pub incarnation: u64,
    pub observing: bool,
    /// No run that is scheduled at or before this time gets a first grant.
    pub mark_ms: i64,
    /// The record may lack grants for Jobs that were created at or before this time. It is the mark of manual runs.
    pub horizon_ms: i64,
    /// Clusters whose CronJob, when last reported, started its Jobs by itself.
    pub unsuspended: BTreeSet<String>,
    /// Clusters that were permitted at the hand-over, and have not reported since.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unreported: BTreeSet<String>,
    /// In the order in which they were first seen.
    pub runs: Vec<Run>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Run {
    pub id: RunId,
    /// The name of its Jobs.
    pub name: String,
    pub state: RunState,
    pub parallelism: u32,
    pub seen_ms: i64,
    pub ended_ms: Option<i64>,
    /// Whether the run may have grants that the record lacks. Only an attestation then starts a copy.
    pub uncertain: bool,
    /// Clusters that had an unfinished copy when they last reported.
    pub copies: BTreeSet<String>,
    /// Clusters that had pods of its deleted Job when they last reported. One that is silent and down is forgotten, so
    /// that a lost cloud cannot hold every later run.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub leftover_pods: BTreeSet<String>,
    /// Oldest first.
    pub grants: Vec<Grant>,
    /// An attestation that no grant has used yet.
    pub attestation: Option<Attestation>,
    /// In observe mode, the cluster that would have got the grant.
    pub would_choose: Option<Choice>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RunState {
    Waiting(Wait),
    /// Granted, and not yet reported running.
    Starting,
    Running,
    /// The run pages, and keeps its Jobs until an operator decides.
    Held(Hold),
    Succeeded,
    Failed,
    /// All its Jobs were deleted before any was reported finished.
    Deleted,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Wait {
    /// A better cluster has yet to create its copy, or any has yet to reconnect to a new server.
    BetterCopy,
    NoCandidate,
    /// `concurrencyPolicy: Forbid`.
    OtherRun,
    BadInput,
    /// By the server's clock, the scheduled time has not come.
    Clock,
    Observing,
    /// Only in a problem: the run is not in the record.
    Unrecorded,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Hold {
    /// The run is behind the mark, was open when the store was restored, or may have run in an unchecked cluster.
    Skipped,
    PastDeadline,
    /// A silent cluster may start its copy without a grant.
    UncheckedCluster,
    ClusterDown,
    /// The granted Job is gone, and its outcome unknown.
    JobMissing,
    /// A narrowing of residency or an operator suspended the granted Job.
    Suspended,
    /// The granted Job has long had no running pod.
    Stalled,
    /// A waiting Job was edited, so nothing proves that it never started.
    Edited,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Grant {
    pub choice: Choice,
    pub uid: String,
    pub cause: Cause,
    pub granted_ms: i64,
    /// When the Job was first reported started.
    pub started_ms: Option<i64>,
    /// When the Job was reported stopped or gone, or the grant was revoked.
    pub ended_ms: Option<i64>,
    /// Since when the cluster has not reported, if the Job may be running.
    pub silent_since_ms: Option<i64>,
    /// Since when the started Job has had no running pod.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub idle_since_ms: Option<i64>,
    /// The total length of its past stalls.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stalled_ms: Option<i64>,
    /// The Job's last reported state.
    pub job: JobState,
    /// Whether the Job must be suspended when its cluster reports.
    pub revoked: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Cause {
    First,
    /// The previous grant's Job is proven never to start.
    NeverStarted,
    /// `safeToRunTwice`, and the previous cluster was down.
    Rerun,
    Attested(Attestation),
    /// The Job started before adoption or a store restore, or in observe mode.
    Found,
    /// Someone else started the Job.
    Ungranted,
    /// The Job was edited while it waited, and may have started unseen.
    Edited,
}

/// An admin's statement that no copy of the run is running, and that it may start from the beginning.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Attestation {
    pub by: String,
    pub reason: String,
    pub at_ms: i64,
}

/// `None` is unknown.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Estimate {
    pub microdollars: Option<u64>,
    pub milligrams: Option<u64>,
}

#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    #[error("the record of runs is damaged: {0}")]
    Damaged(#[from] serde_json::Error),
    #[error("the record of runs has format {0}, which this server cannot read; upgrade the server")]
    Format(u32),
}

#[derive(Serialize, Deserialize)]
struct Envelope<T> {
    format: u32,
    record: T,
}

impl Record {
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(&Envelope { format: FORMAT, record: self }).expect("a record has only string keys")
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let header: Envelope<serde::de::IgnoredAny> = serde_json::from_slice(bytes)?;
        if header.format != FORMAT {
            return Err(DecodeError::Format(header.format));
        }
        Ok(serde_json::from_slice::<Envelope<Self>>(bytes)?.record)
    }

    pub(crate) fn run_of(&self, job: &Job) -> Option<&Run> {
        self.runs.iter().find(|run| job.is_copy_of(&run.id))
    }

    pub(crate) fn is_behind_mark(&self, job: &Job) -> bool {
        job.scheduled_ms.map_or(job.created_ms <= self.horizon_ms, |at_ms| at_ms <= self.mark_ms)
    }
}

impl Run {
    /// The grant in force. If Jobs were started by hand there can be several, and an unfinished one comes first.
    #[must_use]
    pub fn holder(&self) -> Option<&Grant> {
        let in_force = self.grants.iter().filter(|grant| grant.is_in_force());
        in_force
            .max_by_key(|grant| (grant.job.may_run(), grant.job == JobState::Succeeded, grant.cause != Cause::Edited))
    }

    /// Whether a `safeToRunTwice` run still has its one automatic rerun.
    #[must_use]
    pub fn may_rerun(&self) -> bool {
        !self.uncertain && self.grants.iter().all(|grant| grant.cause != Cause::Rerun)
    }

    /// When it ended, or when a further copy was found to have started, if that was later. `None` while it is open.
    #[must_use]
    pub fn settled_ms(&self) -> Option<i64> {
        let granted_ms = self.grants.iter().map(|grant| grant.granted_ms);
        Some(granted_ms.fold(self.ended_ms?, i64::max))
    }

    pub(crate) fn grant_of(&self, cluster: &str, job: &Job) -> Option<&Grant> {
        self.grants.iter().find(|grant| grant.uid == job.uid && grant.choice.cluster == cluster)
    }

    pub(crate) fn has_finished(&self) -> bool {
        matches!(self.state, RunState::Succeeded | RunState::Failed)
    }

    /// Whether an operator created `job` under the name of this run after it had finished.
    pub(crate) fn is_name_reused_by(&self, job: &Job) -> bool {
        let is_later = self.ended_ms.is_some_and(|ended_ms| job.created_ms > ended_ms);
        self.has_finished() && job.scheduled_ms.is_none() && is_later
    }
}

impl RunState {
    #[must_use]
    pub fn has_ended(self) -> bool {
        matches!(self, Self::Succeeded | Self::Failed | Self::Deleted)
    }
}

impl Grant {
    pub(crate) fn new(choice: Choice, job: &Job, cause: Cause, now_ms: i64) -> Self {
        Self {
            choice,
            uid: job.uid.clone(),
            cause,
            granted_ms: now_ms,
            started_ms: None,
            ended_ms: None,
            silent_since_ms: None,
            idle_since_ms: None,
            stalled_ms: None,
            job: JobState::Waiting,
            revoked: false,
        }
    }

    pub(crate) fn is_in_force(&self) -> bool {
        !self.revoked && self.job != JobState::Withdrawn
    }

    pub(crate) fn revoke(&mut self, now_ms: i64) {
        self.revoked = true;
        self.ended_ms.get_or_insert(now_ms);
    }

    /// The length of the present stall, if there is one.
    pub(crate) fn stall_ms(&self, now_ms: i64) -> Option<i64> {
        let idle_ms = self.ended_ms.unwrap_or(now_ms).saturating_sub(self.idle_since_ms?);
        (idle_ms >= STALLED_AFTER_MS).then_some(idle_ms)
    }

    /// Cost and carbon so far, at the rates of the time of the grant, as if all its pods ran except in stalls.
    #[must_use]
    pub fn estimate(&self, now_ms: i64) -> Estimate {
        let until_ms = self.ended_ms.unwrap_or(now_ms);
        let elapsed_ms = self.started_ms.map_or(0, |started_ms| until_ms.saturating_sub(started_ms));
        let stalled_ms = self.stalled_ms.unwrap_or(0).saturating_add(self.stall_ms(now_ms).unwrap_or(0));
        let pod_ms = u128::try_from(elapsed_ms.saturating_sub(stalled_ms)).unwrap_or(0) * u128::from(self.choice.pods);
        let total = |rate: u64| u64::try_from(pod_ms.saturating_mul(rate.into()) / HOUR_MS).unwrap_or(u64::MAX);
        Estimate {
            microdollars: self.choice.rates.microdollars_per_pod_hour.map(total),
            milligrams: self.choice.rates.milligrams_per_pod_hour.map(total),
        }
    }
}

impl fmt::Display for RunState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Waiting(_) => "waiting",
            Self::Starting => "starting",
            Self::Running => "running",
            Self::Held(_) => "held",
            Self::Succeeded => "succeeded",
            Self::Failed => "failed",
            Self::Deleted => "deleted",
        })
    }
}

impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::BetterCopy => "another cluster has yet to report its Job",
            Self::NoCandidate => "no permitted, healthy and undrained cluster has an unstarted Job",
            Self::OtherRun => "another run is active, and `concurrencyPolicy` is `Forbid`",
            Self::BadInput => "the CronJob cannot be used as it is",
            Self::Clock => "by the server's clock, its scheduled time has not come",
            Self::Unrecorded => "no leader has recorded it",
            Self::Observing => "Tidegate is only observing",
        })
    }
}

impl fmt::Display for Hold {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Skipped => {
                "it dates from before adoption, a store restore, a later run or a cluster's first report, and may \
                 already have run"
            }
            Self::PastDeadline => "`startingDeadlineSeconds` has passed",
            Self::UncheckedCluster => "a silent cluster is not known to suspend its Jobs, and may be running it",
            Self::ClusterDown => "its cluster is down, and may still be running it",
            Self::Stalled => "its Job was started, but has no running pod",
            Self::Edited => "its Job was edited while it waited, so nothing proves that it never started",
            Self::JobMissing => "its Job is gone, and the outcome is unknown",
            Self::Suspended => {
                "its Job was suspended after it started, by hand or because residency forbade its cluster"
            }
        })
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::First => "first grant",
            Self::NeverStarted => "the previous Job never started",
            Self::Rerun => "rerun, because the previous cluster was down",
            Self::Attested(attestation) => return write!(f, "attested by {}", attestation.by),
            Self::Edited => "its Job was edited, and counts as used",
            Self::Found => "no grant on record",
            Self::Ungranted => "started without a grant",
        })
    }
}
