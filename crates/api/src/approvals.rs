//! API types for the changes that wait for a second admin.

use crate::rollouts::ConfigDiff;
use serde::{Deserialize, Serialize};

/// A requested change. It is no longer listed once it is approved or rejected; the audit log records both.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ApprovalLine {
    pub id: String,
    /// `pending`, `applying` (an approval is being carried out), `expired`, or `outdated` (the configuration has
    /// changed, or the deny has ended). Only a pending request can be approved.
    pub state: String,
    /// `rollout` or `lift`.
    pub kind: String,
    /// The change with its options, such as `the configuration c03b5e1f7a92 with --at-once`.
    pub description: String,
    /// The requester, as the audit log names them.
    pub by: String,
    /// The accountable user, who cannot approve the request. For a stored token, that is its creator.
    pub user: String,
    /// The requester's reason.
    pub reason: String,
    /// When it was requested, in Unix milliseconds.
    pub at_ms: i64,
    /// When it expires, in Unix milliseconds.
    pub until_ms: i64,
    /// The revision against which it was requested.
    pub from: String,
    /// The parts of the change that need a second admin. After 32, a last line counts the rest.
    pub changes: Vec<String>,
}

/// `GET /v1/approvals`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Approvals {
    /// `tidegate/v1`.
    pub api_version: String,
    /// Whether the active configuration requires a second admin for a widening of residency.
    pub required: bool,
    /// Oldest first.
    pub requests: Vec<ApprovalLine>,
}

/// `GET /v1/approvals/{id}`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ApprovalDetail {
    /// `tidegate/v1`.
    pub api_version: String,
    pub request: ApprovalLine,
    /// The whole change to the active configuration. Null unless the request is a pending rollout.
    pub diff: Option<ConfigDiff>,
}
