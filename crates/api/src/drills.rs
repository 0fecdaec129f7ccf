//! `/v1/drills`: evacuations that rehearse the loss of a provider or region under real traffic, and their reports.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Not;

/// `POST /v1/drills`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct DrillRequest {
    /// Provider or region, such as `aws` or `aws/us-east-1`.
    pub location: String,
    /// The only service that is drilled; absent if all are.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<String>,
    /// Milliseconds from the start of the drill until the traffic begins to return.
    pub for_ms: u64,
    /// Also switch over the databases whose primary is in the location, and switch them back afterwards.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub databases: bool,
    /// Reason, recorded in the audit log.
    pub reason: String,
    /// Check the drill and predict its result without changing anything.
    #[serde(default)]
    pub dry_run: bool,
}

/// `POST /v1/drills/stop`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct StopDrillRequest {
    /// Reason, recorded in the audit log.
    pub reason: String,
}

/// `GET /v1/drills`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Drills {
    /// `tidegate/v1`.
    pub api_version: String,
    /// Newest first.
    pub drills: Vec<DrillReport>,
}

/// One drill: what was predicted before it, and what has been measured so far.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct DrillReport {
    /// `tidegate/v1`.
    pub api_version: String,
    /// Also the ID of its drain. 0 for a dry run.
    pub id: u64,
    /// Provider or region.
    pub location: String,
    /// The only service that is drilled; absent if all are.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<String>,
    /// The operator who requested it.
    pub by: String,
    pub reason: String,
    /// Start, in Unix milliseconds.
    pub started_ms: i64,
    /// When its time is up, in Unix milliseconds.
    pub until_ms: i64,
    pub phase: DrillPhase,
    /// Absent until the traffic begins to return.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub end: Option<DrillEnd>,
    /// Absent if another cell started the drill, or the leader died while it did.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub predicted: Option<DrillFigures>,
    pub measured: DrillFigures,
    /// Requests that proxies reported during the drill and the return, retries included.
    pub requests: u64,
    /// The part of the failed requests that proxies reported during a switchover or just after it.
    pub failed_during_switchovers: u64,
    /// The requests that proxies sent to each region until the drill ended.
    #[serde(default)]
    pub regions: BTreeMap<String, DrillRequests>,
    /// The rates at the client groups that have a public address; absent without DNS names.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub edges: BTreeMap<String, DrillRates>,
    /// Milliseconds from the end until the traffic was back; absent if that was not seen.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub returned_ms: Option<u64>,
    /// The databases that the drill switches over.
    pub databases: Vec<DrilledDatabase>,
    /// The workloads and databases that stay in the location, each with the reason.
    pub not_drilled: Vec<String>,
    /// The limits of what this report shows.
    pub notes: Vec<String>,
}

/// The requests to one region, retries included.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct DrillRequests {
    pub sent: u64,
    pub failed: u64,
}

/// The requests at one edge that did not fail, in thousandths per second.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct DrillRates {
    pub before_milli_rps: u64,
    /// In the last seconds before the drill ended.
    pub during_milli_rps: u64,
}

/// The figures of a drill, either predicted or measured.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct DrillFigures {
    /// Milliseconds until the location was measured to be empty; null if that did not happen.
    pub evacuation_ms: Option<u64>,
    /// Additional ready pods outside the location, standby included.
    pub pods_started: u32,
    /// Requests that failed at a backend or were shed. An attempt that fails counts even if its retry succeeds.
    pub failed_requests: u64,
    /// The longest time in which a database took no writes, in milliseconds; null if unknown or none was moved. The
    /// prediction is the figure of the last drill that moved the same databases.
    pub write_pause_ms: Option<u64>,
    /// The cost of serving the moved traffic elsewhere while the location's capacity is kept, in millionths of a US
    /// dollar. It is computed from prices and weights, and is not a bill.
    pub cost_micros: i64,
}

/// The progress of a drill.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "lowercase")]
pub enum DrillPhase {
    /// Traffic is leaving the location.
    #[default]
    Evacuating,
    /// The location gets no traffic.
    Holding,
    /// The drill has ended, and traffic and databases are moving back.
    Returning,
    /// The report is final.
    Finished,
}

/// How a drill ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct DrillEnd {
    /// Unix milliseconds.
    pub at_ms: i64,
    pub outcome: DrillOutcome,
    /// The cause, such as `gcp is down`.
    pub why: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "lowercase")]
pub enum DrillOutcome {
    /// The location was evacuated, and held until the time was up.
    Completed,
    /// The time was up before the traffic had left, there was too little of it to tell, or a database did not move.
    Incomplete,
    /// More requests failed than before the drill, a region failed most of its requests, or users could not get in.
    Errors,
    /// A real outage began.
    Outage,
    /// An operator ended it, or it ended for a cause that this cell did not see.
    Stopped,
}

/// The switchovers of one database.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct DrilledDatabase {
    pub name: String,
    /// The primary before the drill.
    pub from: String,
    /// The member outside the location that takes over.
    pub to: String,
    /// The switchover to `to`; absent until it has been tried.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub away: Option<DrillSwitchover>,
    /// The switchover back to `from`; absent until it has been tried.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub back: Option<DrillSwitchover>,
}

/// The result of one switchover.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(tag = "result", rename_all = "lowercase")]
pub enum DrillSwitchover {
    Done {
        /// Milliseconds from the request until the new primary served writes and had its routes. Writes paused for at
        /// most this long. Null if the leader changed meanwhile.
        pause_ms: Option<u64>,
    },
    Failed {
        why: String,
    },
}

impl DrillReport {
    /// The outcome once the report is final, and the phase until then.
    #[must_use]
    pub fn state(&self) -> &'static str {
        match (self.phase, &self.end) {
            (DrillPhase::Evacuating, _) => "evacuating",
            (DrillPhase::Holding, _) => "holding",
            (DrillPhase::Returning, _) => "returning",
            (DrillPhase::Finished, None) => "finished",
            (DrillPhase::Finished, Some(end)) => end.outcome.name(),
        }
    }

    /// When the drill ended, if it was completed for all services.
    #[must_use]
    pub fn completed_at_ms(&self) -> Option<i64> {
        let end = self.end.as_ref()?;
        (end.outcome == DrillOutcome::Completed && self.service.is_none()).then_some(end.at_ms)
    }
}

impl DrillOutcome {
    /// The name in JSON and text.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Completed => "completed",
            Self::Incomplete => "incomplete",
            Self::Errors => "errors",
            Self::Outage => "outage",
            Self::Stopped => "stopped",
        }
    }
}
