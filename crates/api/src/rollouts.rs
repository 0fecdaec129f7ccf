//! API types for configuration rollouts and their history.

use crate::Document;
use serde::{Deserialize, Serialize};

/// `GET /v1/config`, `GET /v1/config/rollouts/{id}/documents`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Configuration {
    /// `tidegate/v1`.
    pub api_version: String,
    /// Revision, as 12 hex digits.
    pub revision: String,
    /// Configuration files.
    pub documents: Vec<Document>,
}

/// `POST /v1/config/rollouts`: applies a configuration to one canary edge, then to all edges.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct RolloutRequest {
    /// File names and contents.
    pub documents: Vec<Document>,
    /// Expected active revision. The request fails if a different one is active.
    #[serde(default)]
    pub from: Option<String>,
    /// The canary edge; defaults to the one with the lowest impact.
    #[serde(default)]
    pub edge: Option<String>,
    /// Apply to all edges at once, without a canary.
    #[serde(default)]
    pub at_once: bool,
    /// Allows dropping a class or more than a quarter of the endpoints.
    #[serde(default)]
    pub yes_remove: bool,
    /// Allows a revision under which a failure scenario has no authorised plan.
    #[serde(default)]
    pub accept_gap: bool,
    /// Commit without first probing new and changed endpoints.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub skip_probes: bool,
    /// The change is meant to refuse or redirect requests, so more 3xx and 4xx responses do not roll the canary back.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accept_refusals: bool,
    /// Use the documents' own policy. By default, an active OPA bundle stays unless the documents contain one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub drop_bundle: bool,
    /// Preview the result without changing anything.
    #[serde(default)]
    pub dry_run: bool,
    /// Reason, recorded in the audit log.
    pub reason: String,
}

/// Response to a rollout request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RolloutBegun {
    /// `tidegate/v1`.
    pub api_version: String,
    /// Rollout ID for `GET /v1/config/rollouts/{id}`; 0 if no rollout was started.
    pub id: u64,
    /// Whether anything changed.
    pub changed: bool,
    /// The revision with which a narrowing of residency was applied first. It stays if the rollout is rolled back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub narrowed_to: Option<String>,
    /// Messages describing the result.
    #[serde(rename = "sentences")]
    pub messages: Vec<String>,
}

/// `POST /v1/config/withdraw`: rolls back the running canary.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct WithdrawRequest {
    /// Rollout ID; defaults to the running rollout.
    #[serde(default)]
    pub id: Option<u64>,
    /// Reason, recorded in the audit log.
    pub reason: String,
}

/// `GET /v1/config/rollouts/{id}`: one rollout.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RolloutLine {
    pub id: u64,
    /// Submission time, in Unix milliseconds.
    pub at_ms: i64,
    /// The operator who submitted it.
    pub by: String,
    /// The reason given.
    pub reason: String,
    /// The previously active revision; empty for the first rollout.
    pub from: String,
    /// The submitted revision.
    pub to: String,
    /// Hash of the files, as 12 hex digits. Unlike the revision, it includes the policy.
    pub documents: String,
    /// One line per change.
    pub changes: Vec<String>,
    /// The canary edge; empty if all edges were updated at once.
    pub edge: String,
    /// `trying` (sent to the canary), `watched` (running on the canary), `taken` (applied everywhere) or `rolled back`.
    pub stage: String,
    /// Reason for the current stage.
    pub why: String,
    /// Time it was applied to all edges or rolled back, in Unix milliseconds.
    pub ended_ms: Option<i64>,
    /// Whether this is the active configuration.
    #[serde(rename = "stands")]
    pub active: bool,
}

/// `GET /v1/config/rollouts`: rollout history, oldest first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Rollouts {
    /// `tidegate/v1`.
    pub api_version: String,
    /// One entry per rollout.
    pub rollouts: Vec<RolloutLine>,
}

/// The differences between two configurations.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ConfigDiff {
    /// One line per change, as `tidegate config diff` prints it. The first word is `WIDENS`, `narrows`, `drops`,
    /// `adds`, `removes` or `changes`. Widenings come first. At most 2,000.
    pub changes: Vec<String>,
    /// The number of changes beyond that limit.
    pub omitted: usize,
    /// The names of the files that were added, removed or edited. At most 2,000.
    pub files: Vec<String>,
}

/// `GET /v1/config/rollouts/{id}/diff`: one rollout, compared with the configuration that was active before it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RolloutDiff {
    /// `tidegate/v1`.
    pub api_version: String,
    pub rollout: RolloutLine,
    /// The ID of the rollout that was active before; null if the history does not have it.
    pub base: Option<u64>,
    /// Null if the two cannot be compared. `rollout.changes` then has the first changes, as they were recorded.
    pub diff: Option<ConfigDiff>,
    /// The reason why `diff` is null.
    pub unavailable: Option<String>,
}
