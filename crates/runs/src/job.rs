//! An agent's report of one CronJob and its Jobs.

use serde::{Deserialize, Serialize};

/// The identity that a run's copies share across clusters.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RunId {
    /// The Job's scheduled time.
    Scheduled(i64),
    /// The name of a Job that an operator created from the CronJob.
    Manual(String),
}

/// A Job never returns to `Waiting`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum JobState {
    /// Suspended since its creation.
    #[default]
    Waiting,
    /// Never started, and no command can start it: it was revoked while waiting, or the agent saw it deleted so.
    Withdrawn,
    /// Unfinished, and either not suspended or with pods that have yet to end.
    Running,
    /// Suspended after it started.
    Suspended,
    Succeeded,
    Failed,
}

impl JobState {
    #[must_use]
    pub fn has_started(self) -> bool {
        !matches!(self, Self::Waiting | Self::Withdrawn)
    }

    #[must_use]
    pub fn has_finished(self) -> bool {
        matches!(self, Self::Succeeded | Self::Failed)
    }

    /// Whether the Job has pods, or a command could give it some.
    #[must_use]
    pub fn may_run(self) -> bool {
        matches!(self, Self::Waiting | Self::Running)
    }
}

/// One cluster's copy of a run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Job {
    pub name: String,
    pub uid: String,
    /// `None` if an operator created the Job.
    pub scheduled_ms: Option<i64>,
    pub created_ms: i64,
    pub state: JobState,
    /// It is `Running`, but none of its pods is.
    pub is_idle: bool,
    /// It is `Suspended`, and a change of its spec is the only sign of a start.
    pub is_only_edited: bool,
    /// The pods that run at once.
    pub parallelism: u32,
    /// Another queue that manages the Job.
    pub queue: Option<String>,
}

impl Job {
    #[must_use]
    pub fn run_id(&self) -> RunId {
        self.scheduled_ms.map_or_else(|| RunId::Manual(self.name.clone()), RunId::Scheduled)
    }

    pub(crate) fn is_copy_of(&self, run: &RunId) -> bool {
        match run {
            RunId::Scheduled(at_ms) => self.scheduled_ms == Some(*at_ms),
            RunId::Manual(name) => self.scheduled_ms.is_none() && self.name == *name,
        }
    }
}

/// `spec.concurrencyPolicy`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub enum Concurrency {
    #[default]
    Allow,
    Forbid,
    Replace,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct CronJob {
    pub schedule: String,
    pub time_zone: Option<String>,
    pub concurrency: Concurrency,
    pub starting_deadline_ms: Option<i64>,
    /// `spec.suspend`: the cluster creates no Jobs.
    pub suspended: bool,
    /// `spec.jobTemplate.spec.suspend`.
    pub template_suspended: bool,
    pub has_volume_claims: bool,
    /// Another queue that the template names.
    pub queue: Option<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Report {
    /// `None` if the cluster has no such CronJob.
    pub cron_job: Option<CronJob>,
    /// All its Jobs. A Job that was deleted finished or withdrawn should stay listed for a while, because its absence
    /// proves nothing.
    pub jobs: Vec<Job>,
}
