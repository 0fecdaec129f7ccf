//! Request and response types of the write endpoints. Every write needs a reason and is audited under the token's
//! subject.

use serde::{Deserialize, Serialize};
use std::ops::Not;

/// Maximum length of a reason, in bytes. The audit log records all of it.
pub const REASON_MAX_BYTES: usize = 1_024;

/// `POST /v1/drains`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct DrainRequest {
    /// Provider, region, endpoint or client group, such as `aws`, `aws/us-east-1`, `endpoint:web-1` or `group:edge-de`.
    #[serde(rename = "place")]
    pub location: String,
    /// Limit the drain to this service.
    #[serde(default)]
    pub service: Option<String>,
    /// Expire the drain after this many milliseconds.
    #[serde(default)]
    pub for_ms: Option<u64>,
    /// Grace period for open streams, in milliseconds.
    #[serde(default)]
    pub grace_ms: Option<u64>,
    /// Move the traffic at once, despite freeze windows and the share cap. Never bypasses residency or capacity.
    /// Requires the admin role.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub break_glass: bool,
    /// Leave the databases' primaries where they are. Otherwise a new drain of a provider or region for all services
    /// switches them over.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub keep_databases: bool,
    /// Reason, recorded in the audit log.
    pub reason: String,
    /// Preview the result without changing anything.
    #[serde(default)]
    pub dry_run: bool,
}

/// `POST /v1/joins`: creates a join token for a new prober.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "openapi", schema(as = JoinAsked))]
pub struct JoinTokenRequest {
    /// The vantage that the prober joins as.
    pub vantage: String,
    /// Token lifetime in milliseconds, from one second to one day.
    pub for_ms: u64,
    /// Reason, recorded in the audit log.
    pub reason: String,
}

/// A join token. It is shown only once.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct JoinToken {
    /// `tidegate/v1`.
    pub api_version: String,
    /// The vantage that the token is for.
    pub vantage: String,
    /// The token for `health-prober --join-token FILE`. Valid only at this server.
    pub token: String,
    /// Expiry time, in Unix milliseconds.
    pub until_ms: i64,
}

/// `POST /v1/restores`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct RestoreRequest {
    /// Provider, region, endpoint or client group, such as `aws`, `aws/us-east-1`, `endpoint:web-1` or `group:edge-de`.
    #[serde(rename = "place")]
    pub location: String,
    /// Limit the restore to this service.
    #[serde(default)]
    pub service: Option<String>,
    /// End this operator's drains instead of the caller's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// End every operator's drains.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub all: bool,
    /// Reason, recorded in the audit log.
    pub reason: String,
    /// Preview the result without changing anything.
    #[serde(default)]
    pub dry_run: bool,
}

/// Response to a drain or restore request.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct DrainAnswer {
    /// `tidegate/v1`.
    pub api_version: String,
    /// Drain ID; 0 for a dry run.
    pub id: u64,
    /// One message per step.
    pub steps: Vec<String>,
    /// Shares before the first step and after the last.
    pub splits: Vec<SplitChange>,
    /// The DNS names whose answers change.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub names: Vec<crate::NameChange>,
    /// Everything in the location, and what the drain does with it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub items: Vec<crate::evacuations::EvacuationItem>,
    /// Risks that do not prevent the drain.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// Whether anything was changed.
    pub changed: bool,
}

/// How one split changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SplitChange {
    pub class: String,
    /// Client group.
    pub group: String,
    /// Shares before the change.
    pub before: Vec<crate::RegionShare>,
    /// Shares after the last step.
    pub after: Vec<crate::RegionShare>,
}

/// `GET /v1/drains/{id}`, and each entry of `GET /v1/drains`: an active drain and its progress.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct DrainState {
    pub id: u64,
    /// Provider, region, endpoint or client group, such as `aws/us-east-1`, `endpoint:web-1` or `group:edge-de`.
    #[serde(rename = "place")]
    pub location: String,
    /// The service that the drain is limited to, if any.
    pub service: Option<String>,
    /// The operator who requested it.
    pub by: String,
    /// The reason given.
    pub reason: String,
    /// Expiry time, in Unix milliseconds.
    pub until_ms: Option<i64>,
    /// Grace period for open streams, in milliseconds.
    pub grace_ms: u64,
    /// Whether it is a break-glass drain; absent if not.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub break_glass: bool,
    /// Whether it belongs to a drill; absent if not.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub drill: bool,
    /// Shares that the location still receives, by class and group.
    pub left: Vec<crate::ClassShare>,
    /// Shares of DNS answers that the drained client groups still have.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub names_left: Vec<NameShare>,
    /// Edges that have not acknowledged the newest generation.
    pub edges_behind: Vec<String>,
    /// Request rate that edges still send there, in thousandths of a request per second; null if no edge reports load.
    pub new_requests_milli_rps: Option<u64>,
    /// Requests and streams in progress there, according to load reports.
    pub in_progress: Option<u64>,
    /// Conditions that the drain is waiting for and, once it is done, the first of the items that stay.
    pub waits: Vec<String>,
    /// `stepping` (lowering weights), `acking` (waiting for edges), `emptying` (waiting for the rest of its
    /// evacuation) or `done`.
    pub phase: String,
}

/// The share of a name's answers that a drained client group still has.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct NameShare {
    pub name: String,
    /// Client group.
    pub group: String,
    /// Share in basis points.
    pub share_bps: u16,
}

/// `GET /v1/drains`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Drains {
    /// `tidegate/v1`.
    pub api_version: String,
    /// Active drains.
    pub drains: Vec<DrainState>,
}

/// `POST /v1/automation`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct AutomationRequest {
    /// `pause` or `resume`.
    pub action: String,
    /// `safety`, `economic` or `all`.
    pub kind: String,
    /// End the pause after this many milliseconds.
    #[serde(default)]
    pub for_ms: Option<u64>,
    /// Reason, recorded in the audit log.
    pub reason: String,
}

/// `POST /v1/providers/{name}/api`: overrides the probed health of a provider's API.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct ProviderApiRequest {
    /// `trouble` marks the API impaired, so only safety moves change the provider's traffic; `well` marks it healthy;
    /// `forget` clears the override.
    #[serde(rename = "word")]
    pub state: String,
    /// Duration of the override in milliseconds, from 1 s to 7 d. Defaults to 4 h.
    #[serde(default)]
    pub for_ms: Option<u64>,
    /// Reason, recorded in the audit log.
    pub reason: String,
}

/// `POST /v1/ramp`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct RampRequest {
    /// `pause`, `resume` or `abort`.
    pub action: String,
    /// Reason, recorded in the audit log.
    pub reason: String,
}

/// `POST /v1/config/reload`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct ReloadRequest {
    /// File names and contents. If empty, the server rereads its configuration directory.
    #[serde(default)]
    pub documents: Vec<Document>,
    /// Allows dropping a class or more than a quarter of the endpoints.
    #[serde(default)]
    pub yes_remove: bool,
    /// Allows a revision under which a failure scenario has no authorised plan.
    #[serde(default)]
    pub accept_gap: bool,
    /// Commit without first probing new and changed endpoints.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub skip_probes: bool,
    /// Allows files that permit something which a later revision has forbidden.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub undo_narrowing: bool,
    /// Preview the result without changing anything.
    #[serde(default)]
    pub dry_run: bool,
    /// Reason, recorded in the audit log.
    pub reason: String,
}

/// A configuration file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct Document {
    /// File name, such as `services/payroll.yaml`.
    pub name: String,
    /// File contents.
    pub text: String,
}

/// Generic response to a write.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Done {
    /// `tidegate/v1`.
    pub api_version: String,
    /// Whether anything changed.
    pub changed: bool,
    /// Messages describing the result.
    #[serde(rename = "sentences")]
    pub messages: Vec<String>,
}
