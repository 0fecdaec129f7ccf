//! API types for managed volumes.

use crate::tokens::Role;
use serde::{Deserialize, Serialize};
use tidegate_domain::Millis;

/// `GET /v1/volumes`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Volumes {
    /// `tidegate/v1`.
    pub api_version: String,
    /// The workloads whose Placement has `volumes`.
    pub volumes: Vec<VolumeLine>,
    /// A message for each other workload that mounts claims, and so cannot be moved.
    pub pinned: Vec<String>,
}

/// The volumes of one workload.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct VolumeLine {
    /// The Placement's name.
    pub name: String,
    /// `NAMESPACE/NAME` of the Deployment or StatefulSet.
    pub workload: String,
    /// The only cluster that may write the volumes. Absent until all clusters have reported.
    pub holder: Option<String>,
    /// The fencing token.
    pub epoch: u64,
    /// `lease` or `unmount`, as in force now. With `unmount`, a failover needs an admin's attestation. Absent until the
    /// holder is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fencing: Option<String>,
    /// `unknown`, `serving`, `copying`, `closing`, `stopping`, `fencing`, `final_backup`, `restoring`, `starting` or
    /// `routing`.
    pub phase: String,
    /// Why the volumes cannot get to where they are needed.
    pub blocked: Option<String>,
    /// The size of all claims.
    pub bytes: u64,
    pub claims: Vec<ClaimLine>,
    /// Where the backups are stored, such as `payroll-eu in gcp/europe-west4 (NL)`.
    pub bucket: String,
    /// The newest backup that a failover could restore.
    pub backup: Option<String>,
    /// The age of that backup's data.
    pub recovery_point_age_ms: Option<u64>,
    /// The most that a failover may lose without a break-glass.
    pub loss_max_ms: u64,
    /// The move or failover in progress.
    pub migration: Option<MigrationLine>,
    /// The last one that ended.
    pub last: Option<MigrationLine>,
    /// Problems that would prevent a failover or break residency, each with its fix.
    pub risks: Vec<String>,
}

/// A PersistentVolumeClaim in the holder.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ClaimLine {
    pub name: String,
    pub bytes: u64,
    pub storage_class: String,
    /// Why it cannot be moved.
    pub pinned: Option<String>,
}

/// A move or failover.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct MigrationLine {
    /// `move` or `failover`.
    pub kind: String,
    /// `velero` or `snapshots`.
    pub method: String,
    pub from: String,
    pub to: String,
    pub reason: String,
    /// For a failover without the source's proof: how an admin knows that the source's nodes are off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub attestation: Option<String>,
    /// Unix milliseconds. It identifies the migration.
    pub began_ms: i64,
    pub ended_ms: Option<i64>,
    /// What the running backup or restore is doing, or what the migration waits for.
    pub progress: Option<String>,
    pub bytes_done: u64,
    pub bytes_total: u64,
    /// The backup that is restored.
    pub backup: Option<String>,
    /// For a failover: the newer backups that could not be restored.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failed_backups: Vec<String>,
    /// The time from stopping the source until the end, or until now. Null if the servers' clock was set back past the stop.
    pub write_pause_ms: Option<u64>,
    /// The part of the pause that the final backup and the restore took.
    pub copy_ms: u64,
    /// For a failover: at most this period of writes is lost.
    pub loss_ms: Option<u64>,
    /// Why it was abandoned. The source still holds the volumes.
    pub error: Option<String>,
}

/// `POST /v1/volumes/{namespace}/{name}/migrate`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct MigrateRequest {
    pub action: MigrateAction,
    /// Recorded in the audit log.
    pub reason: String,
    /// Checks and estimates only.
    #[serde(default)]
    pub dry_run: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum MigrateAction {
    /// Moves the volumes to this cluster without losing a write.
    Move { to: String },
    /// Fences the holder, and restores the newest backup in this cluster.
    Failover {
        to: String,
        /// A break-glass that replaces `lossMax`.
        accept_loss_ms: Option<u64>,
        /// For `fencing: unmount`: attests that the holder's nodes are off and will stay off, and says how that is
        /// known. At most 400 bytes.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        fenced: Option<String>,
    },
    /// Abandons the migration in progress, and restarts the source.
    Abort,
}

impl MigrateRequest {
    /// Required role. Accepting more loss than configured, or attesting a fence, needs admin.
    #[must_use]
    pub fn role(&self) -> Role {
        match self.action {
            _ if self.dry_run => Role::Viewer,
            MigrateAction::Failover { accept_loss_ms: Some(_), .. } => Role::Admin,
            MigrateAction::Failover { fenced: Some(_), .. } => Role::Admin,
            MigrateAction::Move { .. } | MigrateAction::Failover { .. } | MigrateAction::Abort => Role::Operator,
        }
    }

    /// Describes the request for the audit log.
    #[must_use]
    pub fn description(&self, workload: &str) -> String {
        match &self.action {
            MigrateAction::Move { to } => format!("a move of the volumes of {workload} to {to}"),
            MigrateAction::Failover { to, accept_loss_ms, fenced } => {
                let accepted = accept_loss_ms.map(|ms| Millis(ms).upper_bound());
                let loss = accepted.map(|period| format!(" by break-glass, accepting a loss of {period}"));
                let fence = fenced.as_ref().map(|how| format!(", attesting that the holder is fenced: {}", how.trim()));
                let overrides = [loss.unwrap_or_default(), fence.unwrap_or_default()].concat();
                format!("a failover of the volumes of {workload} to {to}{overrides}")
            }
            MigrateAction::Abort => format!("an abort of the move of {workload}"),
        }
    }
}

/// The answer to a [`MigrateRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct MigrateAnswer {
    /// `tidegate/v1`.
    pub api_version: String,
    pub dry_run: bool,
    /// The migration that has begun or was aborted, or would be.
    pub migration: MigrationLine,
    /// Absent for an abort.
    pub estimate: Option<MigrationEstimate>,
    /// Faults of the target that could make the restore fail, and what could not be checked.
    #[serde(default)]
    pub warnings: Vec<String>,
    /// The kinds of files and attributes that the copy leaves out without an error. Empty for snapshots.
    #[serde(default)]
    pub not_preserved: Vec<String>,
}

/// The expected effects of a migration. The times exclude the time to stop and start pods.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct MigrationEstimate {
    pub bytes: u64,
    pub duration_ms: u64,
    pub write_pause_ms: u64,
    /// The period of writes that may be lost.
    pub loss_ms: u64,
    /// The times come from the last backup's duration and size. Otherwise they assume full claims and `copyRate`.
    #[serde(default)]
    pub is_measured: bool,
    /// Such as `$1.80`. Absent if the fleet has no prices.
    pub cost: Option<String>,
}
