//! API types for cost, carbon, feeds and eviction notices. `_micros` fields are millionths of a US dollar, estimated by
//! the cost model and not read from bills.
//!
//! Each server answers from its own feeds and cost state.

use crate::{RegionShare, SplitLine};
use serde::{Deserialize, Serialize};

/// The fleet's accounting settings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Accounting {
    /// Carbon accounting method: `average-lifecycle`, `average-direct` or `marginal`. All are location-based.
    pub carbon_method: String,
    /// Price per tonne of CO2e.
    pub carbon_price_micros: i64,
    /// Real duration of one pricing hour. Shorter than an hour in rehearsals.
    pub hour_ms: u64,
}

/// `GET /v1/cost/explain/{service}`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct CostExplanation {
    /// `tidegate/v1`.
    pub api_version: String,
    pub accounting: Accounting,
    /// One cost breakdown per cost-evaluated class and its clients.
    #[serde(rename = "sheets")]
    pub breakdowns: Vec<CostBreakdown>,
    /// Classes that are not evaluated because they have no workload.
    #[serde(rename = "unweighed")]
    pub unevaluated: Vec<String>,
}

/// Cost breakdown of one class for a set of clients.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema), schema(as = CostSheet))]
pub struct CostBreakdown {
    /// Class name, such as `payroll/eu`.
    pub class: String,
    /// Client group; null if all groups are evaluated as one site.
    pub group: Option<String>,
    /// Demand being priced, in thousandths of a request per second.
    pub demand_milli_rps: u64,
    /// Hourly cost of the current split.
    pub hourly_micros: i64,
    /// Every region with an endpoint of the service.
    pub regions: Vec<RegionCost>,
    /// Latest cost decision; null until the first evaluation under this configuration.
    #[serde(rename = "ruling")]
    pub decision: Option<CostDecisionLine>,
}

/// One region of a cost breakdown.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RegionCost {
    /// Region name, such as `azure/westeurope`.
    pub region: String,
    /// Current share of traffic, in basis points.
    pub share_bps: u16,
    /// Largest share that a cost move may place here, in basis points.
    #[serde(rename = "room_bps")]
    pub max_share_bps: u16,
    /// Hourly cost if the region served all traffic, using the latest figures even if stale.
    pub hourly: Cost,
    /// Milligrams of CO2e emitted in that hour.
    pub carbon_mg: u64,
    /// Cost of moving all remaining traffic here.
    pub moving: Cost,
    /// Round-trip time measured from near the clients.
    pub rtt_ms: Option<u64>,
    /// Reason why cost moves may not add traffic here.
    pub barred: Option<String>,
    /// The cost term that differs most from the current split.
    pub decides: Option<String>,
}

/// A total cost and its terms.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Cost {
    /// Sum of all terms.
    pub total_micros: i64,
    /// Every term that applies to this kind of cost, in a fixed order.
    pub terms: Vec<CostTerm>,
}

/// One term of a cost.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct CostTerm {
    /// `compute`, `egress`, `nat`, `dns`, `replication`, `snapshots`, `double-running`, `migration`, `carbon` or `latency`.
    pub term: String,
    /// Amount in millionths of a US dollar.
    pub micros: i64,
}

/// The cost decision for a split.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema), schema(as = RulingLine))]
pub struct CostDecisionLine {
    /// `moves`, `best`, or the rule that blocks the move: `evidence`, `regret`, `return-budget`, `budget`, `stale`,
    /// `held`, `payback`, `vetoed`, `carbon-ceiling`, or `residency`, which here means the dwell time.
    pub outcome: String,
    /// Explanation of the outcome, with figures.
    #[serde(rename = "sentence")]
    pub message: String,
    /// The same in short, as `tidegate status` has it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub summary: String,
    /// The best alternative split.
    pub goal: Vec<RegionShare>,
    /// Evidence for moving to the alternative.
    pub evidence: Option<EvidenceLine>,
}

/// Figures behind a move, whether or not it was made.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct EvidenceLine {
    /// Savings observed so far that count towards the move.
    pub has_micros: i64,
    /// The value of `has_micros` at which the move is made.
    pub needs_micros: i64,
    /// Extra cost of staying so far.
    pub regret_micros: i64,
    /// Cost of the move.
    pub cost_micros: i64,
    /// Forecast saving over the horizon, before the cost of the move.
    pub saving_micros: i64,
    /// Forecast horizon: the longer of four hours and the expected stay.
    pub horizon_ms: u64,
}

/// `GET /v1/cost/report`: totals since cost tracking began.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct CostReport {
    /// `tidegate/v1`.
    pub api_version: String,
    pub accounting: Accounting,
    /// Absent in mode `full`. In mode `observe`, spending and moves are those that the plan would have had.
    #[serde(default, skip_serializing_if = "crate::FleetMode::is_full")]
    pub mode: crate::FleetMode,
    /// The saving of all accounts against never having moved, while traffic followed the plan. Absent if it never did.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub savings: Option<SavingsLine>,
    /// The same for the time in which Tidegate only observed, or no proxy reported requests. It was not really saved.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub would_have_saved: Option<SavingsLine>,
    /// One account per cost-evaluated class and its clients.
    pub accounts: Vec<AccountLine>,
    /// Spending per cost-evaluated service in the current calendar month (UTC).
    pub month: Vec<SpentLine>,
}

/// Actual cost compared with staying in the regions that served the load when the comparison began. Only billed terms
/// count, and all figures are estimates from list prices.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SavingsLine {
    /// When the comparison began, in Unix milliseconds.
    pub since_ms: i64,
    /// The longest time compared for any account, in pricing time. Time with a stale price is left out.
    pub compared_ms: u64,
    /// `compute_saved_micros` less extra egress, moves and standby. Negative if moving has cost more than it saved.
    pub saved_micros: i64,
    /// Cost of never having moved.
    pub never_moved_micros: i64,
    /// Saving on instances and the other running costs, except egress. May be negative.
    pub compute_saved_micros: i64,
    /// Egress beyond that of never having moved. May be negative.
    pub extra_egress_micros: i64,
    /// Cost of moves of any kind, failovers included.
    pub moves_micros: i64,
    /// Cost of pods in regions that get none of their workload's traffic.
    pub standby_micros: i64,
    /// Milligrams of CO2e saved, net of standby. May be negative.
    pub carbon_saved_mg: i64,
}

/// Actual cost compared with the best possible cost. Carbon and latency count at their configured prices.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct AccountLine {
    /// Class name, such as `payroll/eu`.
    pub class: String,
    /// Client group; null if all groups are evaluated as one site.
    pub group: Option<String>,
    /// Time accounted for, in pricing time. Nothing is recorded while a figure is stale.
    pub booked_ms: u64,
    /// Total cost of running and moves.
    pub paid_micros: i64,
    /// Portion of the total spent on moves.
    pub moving_micros: i64,
    /// Number of moves of any kind.
    pub moves: u32,
    /// Cost of the best sequence of evaluated, permitted layouts, in hindsight.
    pub best_micros: i64,
    /// Guaranteed upper bound on `paid`, however wrong the forecasts were.
    pub bound_micros: i64,
    /// Portion of the bound due to stays forced by rules and to moves not made for cost.
    pub allowance_micros: i64,
    /// Savings missed while rules blocked moves that had enough evidence, before the cost of those moves.
    pub forgone_micros: i64,
    /// Milligrams of CO2e emitted.
    pub carbon_mg: u64,
    /// Its part of the report's saving against never having moved.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub saved_micros: Option<i64>,
}

/// A service's spending this month, counting billed terms only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SpentLine {
    pub service: String,
    /// Total cost of running and moves.
    pub total_micros: i64,
    /// Monthly budget for the total.
    pub total_budget_micros: Option<i64>,
    /// Portion of the total spent on moves.
    pub moves_micros: i64,
    /// Monthly budget for moves.
    pub moves_budget_micros: Option<i64>,
    /// Whether either budget is exceeded.
    #[serde(rename = "passed")]
    pub over_budget: bool,
}

/// `GET /v1/cost/feeds`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct CostFeeds {
    /// `tidegate/v1`.
    pub api_version: String,
    /// Feeds, in the order of the server's feeds file.
    pub feeds: Vec<FeedLine>,
    /// Accepted figures for each pool.
    pub pools: Vec<PoolLine>,
    /// Active eviction notices.
    pub notices: Vec<NoticeLine>,
    /// Readings accepted since startup.
    #[serde(rename = "believed")]
    pub accepted: u64,
    /// Rejected readings by reason: `unknown`, `absurd`, `other_method`, `late`, `future`.
    #[serde(rename = "unbelieved")]
    pub rejected: std::collections::BTreeMap<String, u64>,
    /// One message per figure whose latest reading was rejected.
    #[serde(rename = "doubted")]
    pub suspect_figures: Vec<String>,
    /// Errors persisting cost state or price history; empty if there are none.
    #[serde(rename = "unkept")]
    pub persistence_errors: Vec<String>,
}

/// Status of a feed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct FeedLine {
    pub name: String,
    /// Feed kind, such as `azure-prices`.
    pub kind: String,
    /// Time since the last successful poll.
    pub success_age_ms: Option<u64>,
    /// Polls since startup.
    pub polls: u64,
    /// Polls that failed.
    pub failures: u64,
    /// Current error and hint for each failing subject.
    pub failing: Vec<String>,
    /// Problems of subjects that still have a value, such as a zone without a price.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// A pool's figures, from feeds if available and otherwise from the configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct PoolLine {
    /// The pool's region.
    pub region: String,
    /// On-demand price per instance-hour.
    pub on_demand_micros: i64,
    /// Spot price per instance-hour.
    pub spot_micros: Option<i64>,
    /// False if a feed reports that no spot capacity is available, or pods that use spot nodes stay pending.
    pub spot_available: bool,
    /// Share of the region's managed pods that agents see on spot nodes, in basis points.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_spot_bps: Option<u16>,
    /// Carbon intensity of the region's grid.
    pub carbon_mg_per_kwh: Option<u64>,
    /// Age of the oldest figure; null if no feed has reported.
    pub age_ms: Option<u64>,
    /// A required figure is too old or missing, so no cost moves to or from this pool are made.
    pub stale: bool,
}

/// An instance that is being evicted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct NoticeLine {
    /// Endpoint name or host.
    pub endpoint: String,
    /// Remaining time during which it receives no traffic.
    pub left_ms: u64,
}

/// `POST /v1/notices`. Send it to every server: notices are not forwarded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct NoticeRequest {
    /// An endpoint name, or a host to cover all endpoints on it.
    pub endpoint: String,
    /// How long it receives no traffic, at most one hour. 0 withdraws the notice.
    pub for_ms: u64,
    /// Reason, recorded in the audit log.
    pub reason: String,
    /// Validate the notice without applying it.
    #[serde(default)]
    pub dry_run: bool,
}

/// The `reason` of a notice that a watcher relays. Only such a notice ends when a [`WatcherReport`] is `clear`.
pub const METADATA_NOTICE_REASON: &str = "reported by its metadata service";

/// `POST /v1/notices/watchers`: the state of an instance's notice watcher, sent to every server every 10 seconds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct WatcherReport {
    /// An endpoint name or a host, as in its notices.
    pub endpoint: String,
    /// Feed kind, such as `aws-notices`.
    pub kind: String,
    /// The metadata service answers and has no notice. This ends a notice that came from it.
    pub clear: bool,
    /// Error and hint, if the metadata service cannot be read.
    pub error: Option<String>,
}

/// Cost moves expected in the day after a what-if, assuming nothing else changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct CostOutlook {
    /// Price changes as requested, such as `azure/westeurope=3x`.
    pub prices: Vec<String>,
    /// Current hourly cost of all cost-evaluated classes.
    pub hourly_now_micros: i64,
    /// Hourly cost after the immediate changes.
    pub hourly_at_once_micros: i64,
    /// Hourly cost at the end of the day.
    pub hourly_end_micros: i64,
    /// Expected moves, in order.
    pub moves: Vec<LaterMove>,
    /// Messages describing moves still blocked at the end of the day.
    pub refused: Vec<String>,
    /// Splits at the end of the day.
    pub end: Vec<SplitLine>,
}

/// A cost move expected to start later.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct LaterMove {
    /// Delay in pricing time.
    pub after_ms: u64,
    /// Class name, such as `payroll/eu`.
    pub class: String,
    /// The client group.
    pub group: String,
    /// The move's target and evidence.
    #[serde(rename = "ruling")]
    pub decision: CostDecisionLine,
}

/// A malformed price change. The message shows the expected form.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct PriceChangeError(String);

/// Splits `LOCATION=FACTORx`. The factor has up to three digits before the point and two after it.
fn location_and_percent(text: &str) -> Option<(String, u32)> {
    let without_suffix = text.strip_suffix('x')?;
    let (location, factor) = without_suffix.split_once('=')?;
    let (whole, fraction) = factor.split_once('.').unwrap_or((factor, "0"));
    let is_number = |digits: &str, max_len: usize| {
        (1..=max_len).contains(&digits.len()) && digits.bytes().all(|b| b.is_ascii_digit())
    };
    let is_factor = is_number(whole, 3) && is_number(fraction, 2);
    let is_location = location.splitn(2, '/').all(|name| tidegate_domain::Name::new(name).is_ok());
    // With two decimals and no point, the factor is its percentage: `1.5` becomes `150`.
    let percent: u32 = format!("{whole}{fraction:0<2}").parse().ok()?;
    (is_location && is_factor).then(|| (location.to_owned(), percent))
}

/// Parses `azure/westeurope=3x` into a location and a percentage of its current price.
pub fn parse_price_change(text: &str) -> Result<(String, u32), PriceChangeError> {
    location_and_percent(text).ok_or_else(|| {
        PriceChangeError(format!("invalid price `{text}`: expected a provider or region and a factor from 0x to 999.99x, such as azure/westeurope=3x or aws=0.5x"))
    })
}

#[cfg(test)]
mod tests {
    use super::parse_price_change;

    #[test]
    fn price_change_parses_location_and_factor() {
        for (text, percent) in [("a/b=3x", 300), ("a=0.5x", 50), ("a=1.05x", 105), ("a=0x", 0)] {
            assert_eq!(parse_price_change(text).map(|read| read.1), Ok(percent));
        }
        for text in ["a=3", "=3x", "a=x", "a=+3x", "a=1.234x", "a=1000x", "a&b=1x", "a/b/c=1x"] {
            assert!(parse_price_change(text).is_err(), "{text}");
        }
    }
}
