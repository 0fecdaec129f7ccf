//! Money, carbon, feeds and notices of eviction. `_micros` are millionths of a US dollar, by the model: no bill is read.
//!
//! Every server answers from its own feeds and books.

use crate::{RegionShare, SplitLine};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// How the fleet counts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Accounting {
    /// `average-lifecycle`, `average-direct` or `marginal`; all are location-based.
    pub carbon_method: String,
    /// Of a tonne of CO2e.
    pub carbon_price_micros: i64,
    /// How long an hour of prices lasts: less than an hour in rehearsals.
    pub hour_ms: u64,
}

/// `GET /v1/cost/explain/{service}`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CostExplanation {
    /// `tidegate/v1`.
    pub api_version: String,
    /// How it is counted.
    pub accounting: Accounting,
    /// Of each weighed class and its clients.
    pub sheets: Vec<CostSheet>,
    /// Classes without a workload.
    pub unweighed: Vec<String>,
}

/// The full cost of one class for some clients.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CostSheet {
    /// `payroll/eu`.
    pub class: String,
    /// The client group; none: all together, as one site.
    pub group: Option<String>,
    /// What is priced.
    pub demand_milli_rps: u64,
    /// An hour of it as it is spread now.
    pub hourly_micros: i64,
    /// Every region with an endpoint of the service.
    pub regions: Vec<RegionCost>,
    /// Of the last weighing; none before the first under this configuration.
    pub ruling: Option<RulingLine>,
}

/// One region of a sheet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RegionCost {
    /// `azure/westeurope`.
    pub region: String,
    /// What it carries.
    pub share_bps: u16,
    /// The most that money may put there.
    pub room_bps: u16,
    /// An hour, if it carried everything; by the last figures, stale or not.
    pub hourly: Cost,
    /// CO2e of such an hour.
    pub carbon_mg: u64,
    /// Moving everything there that stands elsewhere.
    pub moving: Cost,
    /// Measured from near the clients.
    pub rtt_ms: Option<u64>,
    /// Why money may put nothing more there.
    pub barred: Option<String>,
    /// The term in which it differs most from what stands.
    pub decides: Option<String>,
}

/// A sum and its parts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Cost {
    /// All together.
    pub total_micros: i64,
    /// Every term that such a cost can have, always in the same order.
    pub terms: Vec<CostTerm>,
}

/// One part of a cost.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CostTerm {
    /// `compute`, `egress`, `nat`, `dns`, `replication`, `snapshots`, `double-running`, `migration`, `carbon` or `latency`.
    pub term: String,
    /// How much.
    pub micros: i64,
}

/// What money says of a split.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RulingLine {
    /// `moves`, `best`, or what refuses: `evidence`, `regret`, `return-budget`, `residency`, `budget`, `stale`, `held`.
    pub outcome: String,
    /// With its numbers.
    pub sentence: String,
    /// The best other shares.
    pub goal: Vec<RegionShare>,
    /// For going there.
    pub evidence: Option<EvidenceLine>,
}

/// The numbers of a move, made or not.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EvidenceLine {
    /// What speaks for it.
    pub has_micros: i64,
    /// What must.
    pub needs_micros: i64,
    /// What staying has cost so far.
    pub regret_micros: i64,
    /// Of the move.
    pub cost_micros: i64,
    /// Forecast for the horizon, before the cost of the move.
    pub saving_micros: i64,
    /// The longer of four hours and the expected stay.
    pub horizon_ms: u64,
}

/// `GET /v1/cost/report`: since the books were opened.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CostReport {
    /// `tidegate/v1`.
    pub api_version: String,
    /// How it is counted.
    pub accounting: Accounting,
    /// Of each weighed class and its clients.
    pub accounts: Vec<AccountLine>,
    /// Of each weighed service, in this calendar month (UTC).
    pub month: Vec<SpentLine>,
}

/// What was paid, and what others would have; carbon and latency count at their prices.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AccountLine {
    /// `payroll/eu`.
    pub class: String,
    /// The client group; none: all together, as one site.
    pub group: Option<String>,
    /// In time of prices. While a figure is stale, nothing is booked.
    pub booked_ms: u64,
    /// Running and moves.
    pub paid_micros: i64,
    /// Of that, moves.
    pub moving_micros: i64,
    /// Of any kind.
    pub moves: u32,
    /// By the best sequence of the permitted layouts that were weighed, in hindsight.
    pub best_micros: i64,
    /// The certificate: what `paid` cannot pass, whatever the forecasts said.
    pub bound_micros: i64,
    /// Of the bound: stays that rules forced, and moves that were not for money.
    pub allowance_micros: i64,
    /// What moves with enough evidence would have saved while rules refused them, before their cost.
    pub forgone_micros: i64,
    /// CO2e.
    pub carbon_mg: u64,
}

/// What a service has spent in the month: the terms that are billed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SpentLine {
    /// Whose.
    pub service: String,
    /// Running and moves.
    pub total_micros: i64,
    /// What that may be.
    pub total_budget_micros: Option<i64>,
    /// Of that, moves.
    pub moves_micros: i64,
    /// What that may be.
    pub moves_budget_micros: Option<i64>,
    /// Either is above its budget.
    pub passed: bool,
}

/// `GET /v1/cost/feeds`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CostFeeds {
    /// `tidegate/v1`.
    pub api_version: String,
    /// In the order of the server's file.
    pub feeds: Vec<FeedLine>,
    /// What is believed of each pool.
    pub pools: Vec<PoolLine>,
    /// Notices of eviction that stand.
    pub notices: Vec<NoticeLine>,
    /// Readings since the start.
    pub believed: u64,
    /// The others, by reason: `unknown`, `absurd`, `other_method`, `late`, `future`.
    pub unbelieved: std::collections::BTreeMap<String, u64>,
    /// Figures whose newest reading is not believed, each in a sentence.
    pub doubted: Vec<String>,
    /// Why books or history are not kept; empty: they are.
    pub unkept: Vec<String>,
}

/// How a feed fares.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FeedLine {
    /// Its name.
    pub name: String,
    /// `azure-prices`.
    pub kind: String,
    /// Since its last poll without trouble.
    pub success_age_ms: Option<u64>,
    /// Since the start.
    pub polls: u64,
    /// Of those, with trouble.
    pub failures: u64,
    /// What is wrong now, and the mend, for each subject.
    pub failing: Vec<String>,
}

/// The figures of a pool: those of feeds, else those of the configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PoolLine {
    /// Where.
    pub region: String,
    /// Of a machine-hour.
    pub on_demand_micros: i64,
    /// The same as spot.
    pub spot_micros: Option<i64>,
    /// No feed says that there is none.
    pub spot_available: bool,
    /// Of its grid.
    pub carbon_mg_per_kwh: Option<u64>,
    /// Of its oldest figure; none: no feed has spoken.
    pub age_ms: Option<u64>,
    /// A figure that counts is too old or missing: money moves nothing to or from there.
    pub stale: bool,
}

/// A machine that is being taken away.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NoticeLine {
    /// An endpoint, or a host.
    pub endpoint: String,
    /// For so long it carries nothing.
    pub left_ms: u64,
}

/// `POST /v1/notices`, to every server: none tells another.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NoticeRequest {
    /// An endpoint's name, or a host, which means every endpoint on it.
    pub endpoint: String,
    /// For so long it carries nothing, an hour at most; 0 withdraws the notice.
    pub for_ms: u64,
    /// Why; stands in the audit.
    pub reason: String,
    /// Only say whether it would be taken.
    #[serde(default)]
    pub dry_run: bool,
}

/// What money would do in the day after a what-if, if nothing else changed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CostOutlook {
    /// As they were asked: `azure/westeurope=3x`.
    pub prices: Vec<String>,
    /// An hour of all weighed classes.
    pub hourly_now_micros: i64,
    /// The same after what follows at once.
    pub hourly_at_once_micros: i64,
    /// And at the end of the day.
    pub hourly_end_micros: i64,
    /// In order.
    pub moves: Vec<LaterMove>,
    /// What is still refused at the end, in sentences.
    pub refused: Vec<String>,
    /// What stands then.
    pub end: Vec<SplitLine>,
}

/// A move for money that would begin.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LaterMove {
    /// In time of prices.
    pub after_ms: u64,
    /// `payroll/eu`.
    pub class: String,
    /// The client group.
    pub group: String,
    /// Where to, and on what evidence.
    pub ruling: RulingLine,
}

/// Reads `azure/westeurope=3x` as the place, and the per cent of its price now.
///
/// # Errors
/// In words, with the form that is wanted.
pub fn repriced(text: &str) -> Result<(String, u32), String> {
    let read = || {
        let (place, factor) = text.strip_suffix('x')?.split_once('=')?;
        let (whole, part) = factor.split_once('.').unwrap_or((factor, "0"));
        let digits = |t: &str, most| (1..=most).contains(&t.len()) && t.bytes().all(|b| b.is_ascii_digit());
        let named = place.splitn(2, '/').all(|name| tidegate_domain::Name::new(name).is_ok());
        let per_cent = format!("{whole}{part:0<2}").parse().ok()?;
        (named && digits(whole, 3) && digits(part, 2)).then(|| (place.to_owned(), per_cent))
    };
    read().ok_or_else(|| {
        format!("`{text}` is no price: write a place and 0x to 999.99x, as azure/westeurope=3x or aws=0.5x")
    })
}

#[cfg(test)]
mod tests {
    use super::repriced;

    #[test]
    fn a_price_is_a_place_and_a_factor() {
        for (text, per_cent) in [("a/b=3x", 300), ("a=0.5x", 50), ("a=1.05x", 105), ("a=0x", 0)] {
            assert_eq!(repriced(text).map(|read| read.1), Ok(per_cent));
        }
        for text in ["a=3", "=3x", "a=x", "a=+3x", "a=1.234x", "a=1000x", "a&b=1x", "a/b/c=1x"] {
            assert!(repriced(text).is_err(), "{text}");
        }
    }
}
