//! The runs of CronJobs, and the cluster that each was granted to. All times are Unix milliseconds.

use serde::{Deserialize, Serialize};

/// `GET /v1/runs`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Runs {
    /// `tidegate/v1`.
    pub api_version: String,
    /// In mode `observe`, Tidegate starts no Job.
    pub mode: crate::mode::FleetMode,
    /// The Placements that have `target.cronJob`.
    pub batches: Vec<BatchLine>,
    /// Their recent runs, newest first.
    pub runs: Vec<RunLine>,
}

/// One CronJob, in all its clusters.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct BatchLine {
    /// The Placement's name.
    pub name: String,
    /// `NAMESPACE/NAME`.
    pub cron_job: String,
    pub safe_to_run_twice: bool,
    /// No new run is granted that was scheduled at or before this time. Null until the CronJob is adopted.
    pub mark_ms: Option<i64>,
    /// Problems of the CronJob and its runs, each with its fix.
    pub problems: Vec<String>,
}

/// One run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RunLine {
    /// The Placement's name.
    pub batch: String,
    /// The Job's name, which is the same in every cluster.
    pub job: String,
    /// Null for a Job that an operator created.
    pub scheduled_ms: Option<i64>,
    /// When its first Job was reported.
    pub seen_ms: i64,
    pub state: RunState,
    /// Why it is not running, if it waits for something or for an operator.
    pub detail: Option<String>,
    /// Oldest first, except that the one in force is last. A Job that something else started is listed too.
    pub grants: Vec<RunGrant>,
    /// The grant that it would have got, had the mode not been `observe`.
    pub intended: Option<RunGrant>,
}

impl RunLine {
    /// The cluster of the grant in force.
    #[must_use]
    pub fn cluster(&self) -> Option<&str> {
        self.grants.last().map(|grant| grant.cluster.as_str())
    }
}

/// How far a run has got.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum RunState {
    /// Its Jobs are suspended, and no cluster has the grant.
    #[default]
    Waiting,
    /// A cluster has the grant, and has not yet reported that the Job started.
    Granted,
    Running,
    /// The cluster that has the grant does not report the Job running or ended. It may still run there.
    Stalled,
    Succeeded,
    Failed,
    /// It starts only on an admin's attestation.
    Skipped,
    /// Its Jobs were deleted before any had finished.
    Deleted,
}

impl RunState {
    /// The name in JSON and text.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Waiting => "waiting",
            Self::Granted => "granted",
            Self::Running => "running",
            Self::Stalled => "stalled",
            Self::Succeeded => "succeeded",
            Self::Failed => "failed",
            Self::Skipped => "skipped",
            Self::Deleted => "deleted",
        }
    }
}

/// One cluster's permission to start a run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RunGrant {
    pub cluster: String,
    /// The cluster's country at the time.
    pub country: Option<String>,
    pub granted_ms: i64,
    /// When the run ended or the grant was replaced.
    pub ended_ms: Option<i64>,
    /// Why the run went to this cluster.
    pub reason: String,
    /// Estimated cost so far, in millionths of a dollar. Null without a price.
    pub cost_micros: Option<i64>,
    /// Estimated emissions so far, in grams of CO2 equivalent. Null without a carbon intensity.
    pub carbon_grams: Option<u64>,
}

/// `POST /v1/runs/{batch}/{job}/attest`: an admin's statement that a run has stopped, so that it may start elsewhere.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct AttestRunRequest {
    /// The cluster in which it has stopped. It must have the grant, so that a repeated request moves nothing again.
    /// Empty if no cluster has the grant, as for a skipped run.
    #[serde(default)]
    pub stopped_in: String,
    /// How the admin knows. It is recorded in the audit log.
    pub reason: String,
}

/// Response to an attestation that was recorded.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct AttestRunAnswer {
    /// `tidegate/v1`.
    pub api_version: String,
    pub batch: String,
    pub job: String,
    pub stopped_in: String,
}
