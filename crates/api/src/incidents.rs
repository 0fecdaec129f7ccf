//! Incidents with their timelines, and the markers that charts show. All times are Unix milliseconds.

use crate::problems::{ProblemSeverity, Reference};
use serde::{Deserialize, Serialize};

/// `GET /v1/incidents`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Incidents {
    /// `tidegate/v1`.
    pub api_version: String,
    /// The open ones first, and then the newest first.
    pub incidents: Vec<IncidentLine>,
    /// Number of further incidents that a higher `limit` would list.
    pub omitted: u32,
}

/// One cause, from its first symptom to the recovery.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct IncidentLine {
    /// The same on every server that shares the store. Treat it as opaque.
    pub id: String,
    /// The current diagnosis of an open incident, and afterwards the one that held longest.
    pub title: String,
    pub cause: String,
    /// The worst that it has been: `major` or `critical`.
    pub severity: ProblemSeverity,
    /// The time of the first symptom.
    pub started_ms: i64,
    /// When Tidegate first listed a problem for it.
    pub detected_ms: i64,
    /// When its last problem was gone; absent while it is open.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended_ms: Option<i64>,
    /// When it was last journaled. The impact is counted up to this time.
    pub updated_ms: i64,
    pub impact: IncidentImpact,
    /// While it is open, the IDs of its problems in `GET /v1/problems`; at most 8.
    pub problems: Vec<String>,
    /// The things that it concerns, the main one first; at most 48.
    pub references: Vec<Reference>,
}

/// The effect of an incident on users, as far as it is known.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct IncidentImpact {
    /// A sentence or two.
    pub summary: String,
    /// The services whose requests failed, those with most failures first; at most 20.
    pub services: Vec<IncidentService>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct IncidentService {
    pub service: String,
    /// The highest share of its requests that failed, in basis points.
    pub peak_error_bps: u16,
    /// An estimate from the rates that proxies reported while the service counted as failing.
    pub failed_requests: u64,
}

/// `GET /v1/incidents/{id}`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct IncidentDetail {
    /// `tidegate/v1`.
    pub api_version: String,
    /// Its ID differs from the requested one if that incident was merged into this one.
    pub incident: IncidentLine,
    /// Oldest first. It begins with the changes that operators made shortly before the first symptom.
    pub timeline: Vec<TimelineEntry>,
    /// Number of entries left out. Of a kind with too many, the first and the last are kept.
    pub omitted: u32,
    /// All of this as a CommonMark document for a postmortem.
    pub markdown: String,
}

/// `GET /v1/markers`: verdicts, moves, rollouts, drains and database failovers in a period.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Markers {
    /// `tidegate/v1`.
    pub api_version: String,
    pub from_ms: i64,
    pub to_ms: i64,
    /// Oldest first.
    pub markers: Vec<TimelineEntry>,
    /// Number of markers left out. Of a kind with too many, the first and the last are kept.
    pub omitted: u32,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct TimelineEntry {
    pub at_ms: i64,
    pub kind: TimelineKind,
    /// Plain text. It includes who acted and why.
    pub text: String,
    /// The operator or program that acted; absent if Tidegate did.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
    /// The position in the journal. The first symptom has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sequence: Option<u64>,
    /// For a move or an acknowledgement, an ID for `GET /v1/decisions/{id}`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub decision: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "lowercase")]
pub enum TimelineKind {
    /// The first sign of the incident.
    Symptom,
    /// Tidegate names the cause, or names another.
    Diagnosis,
    /// The health of a provider, a region, an edge or a service has changed.
    Verdict,
    /// The health of one endpoint has changed.
    Endpoint,
    /// A decision, or a step in a move of volumes.
    Move,
    /// Proxies have accepted or rejected their configuration.
    Acknowledgement,
    /// A step of a database failover or switchover.
    Database,
    /// A change of the configuration.
    Rollout,
    /// A drain or a drill begins or ends.
    Drain,
    /// Any other action of an operator, or its refusal.
    Action,
    /// A server has started or become the leader.
    Server,
    Recovery,
}

impl TimelineKind {
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Symptom => "symptom",
            Self::Diagnosis => "diagnosis",
            Self::Verdict => "verdict",
            Self::Endpoint => "endpoint",
            Self::Move => "move",
            Self::Acknowledgement => "acknowledgement",
            Self::Database => "database",
            Self::Rollout => "rollout",
            Self::Drain => "drain",
            Self::Action => "action",
            Self::Server => "server",
            Self::Recovery => "recovery",
        }
    }
}

impl IncidentLine {
    /// The time from the first symptom to the recovery; `None` while it is open.
    #[must_use]
    pub fn duration_ms(&self) -> Option<u64> {
        let duration = self.ended_ms?.saturating_sub(self.started_ms);
        Some(u64::try_from(duration).unwrap_or(0))
    }
}
