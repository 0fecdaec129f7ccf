//! API types for the policy bundle.

use crate::Document;
use serde::{Deserialize, Serialize};

/// `GET /v1/bundle`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct BundleStatus {
    /// `tidegate/v1`.
    pub api_version: String,
    /// The URL that the leader polls, without its query.
    pub url: Option<String>,
    /// Time of the bundle server's last successful response, in Unix milliseconds.
    pub downloaded_ms: Option<i64>,
    /// Why the last poll failed.
    pub error: Option<String>,
    /// Absent if the configuration's own policy is active.
    pub active: Option<ActiveBundle>,
    /// The bundle on the bundle server, if it is valid and not active.
    pub offered: Option<OfferedBundle>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ActiveBundle {
    /// The policy hash, as 64 hex digits.
    pub id: String,
    /// The revision in the bundle's manifest.
    pub revision: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct OfferedBundle {
    /// The policy hash, as 64 hex digits.
    pub id: String,
    /// The revision in the bundle's manifest.
    pub revision: String,
    /// `pending` (not checked against the fleet yet), `waiting` (for an admin) or `refused`.
    pub state: String,
    /// Why it waits or was refused.
    pub reasons: Vec<String>,
    /// The Rego modules and the merged data.
    pub files: Vec<Document>,
}

/// `POST /v1/bundle/approve`: rolls out the offered bundle.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct BundleApproval {
    /// The offered bundle's ID, or at least its first 12 digits. The request fails if another bundle is offered.
    pub id: String,
    /// Apply to all edges at once, without a canary.
    #[serde(default)]
    pub at_once: bool,
    /// Allows a bundle under which a failure scenario has no authorised plan.
    #[serde(default)]
    pub accept_gap: bool,
    /// Preview the result without changing anything.
    #[serde(default)]
    pub dry_run: bool,
    /// Reason, recorded in the audit log.
    pub reason: String,
}
