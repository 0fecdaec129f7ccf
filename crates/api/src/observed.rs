//! `GET /v1/observed`: what Tidegate would have done if its mode had let it act. All times are Unix milliseconds.

use crate::cost::{CostDecisionLine, SavingsLine};
use crate::incidents::IncidentLine;
use crate::mode::FleetMode;
use crate::runs::RunLine;
use serde::{Deserialize, Serialize};

/// The latest period of observation, and the fleet's present risks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ObservedReport {
    /// `tidegate/v1`.
    pub api_version: String,
    /// The current mode.
    pub mode: FleetMode,
    /// Null if the retained journal has no decision that was made while observing.
    pub period: Option<ObservedPeriod>,
    /// The incidents of the period, oldest first. They include failures of Tidegate's own components.
    pub outages: Vec<IncidentLine>,
    /// The period's latest 100 decisions that would have moved traffic, oldest first.
    pub intended_moves: Vec<IntendedMove>,
    /// Number of earlier such decisions.
    pub omitted_moves: usize,
    /// The recent runs of CronJobs that would have been granted, newest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub intended_runs: Vec<RunLine>,
    /// Whether any class is evaluated for cost.
    pub has_prices: bool,
    /// As in `GET /v1/cost/report`. It states its own period, because each server keeps its own cost state.
    pub would_have_saved: Option<SavingsLine>,
    /// In mode `failover`, the cost and carbon moves that are worthwhile now.
    pub withheld_moves: Vec<WithheldMove>,
    /// In mode `failover`, the saving that the mode or other rules have prevented since cost tracking began. It includes
    /// priced carbon and latency, and not the cost of the moves.
    pub forgone_micros: Option<i64>,
    /// The losses that would be unprotected now even if Tidegate acted, with the causes.
    pub unprotected: Vec<String>,
    /// The other losses for which some prerequisite could not be checked.
    pub unverified: Vec<String>,
    /// The pods that run in a forbidden country now.
    pub forbidden_pods: Vec<PodLocation>,
    /// The pods of restricted classes whose country is not known.
    pub unlocated_pods: Vec<PodLocation>,
    /// The inputs that were not measured, and may still be examples.
    pub assumptions: Vec<String>,
}

/// The time that the report's outages and moves cover.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ObservedPeriod {
    pub from_ms: i64,
    pub to_ms: i64,
    /// The observation may have begun earlier, in history that was not read.
    pub is_truncated: bool,
    /// When a server started or took over. Nothing was recorded while no server led.
    pub resumed_ms: Vec<i64>,
}

/// A decision that was not carried out.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct IntendedMove {
    pub at_ms: i64,
    /// An ID for `GET /v1/decisions/{id}`.
    pub decision: u64,
    pub summary: String,
}

/// A cost or carbon move that is only reported.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct WithheldMove {
    /// Class name, such as `payroll/eu`.
    pub class: String,
    /// The client group.
    pub group: String,
    pub decision: CostDecisionLine,
}

/// Some pods of a class. At most three locations are named in each country.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct PodLocation {
    /// Class name, such as `payroll/eu`.
    pub class: String,
    pub country: Option<String>,
    /// The cluster or node, and the reason if the country is not known.
    pub location: String,
}
