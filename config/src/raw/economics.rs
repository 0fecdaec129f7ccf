//! The documents of money and carbon. They stand beside regions and services, so that prices can be one file with an owner of its own.

use super::{At, CarbonText, DayText, DurationText, LoadText, MoneyText, PowerText, ShareText, SizeText};
use schemars::JsonSchema;
use serde::Deserialize;

/// Has moves weighed by their full cost. At most one; pools, workloads, tariffs and budgets need it.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct EconomicsSpec {
    /// The shipped table of tariffs, `2026-12`, or `none`. It is named, so that no upgrade changes a price.
    pub(crate) tariffs: At<String>,
    /// Of a tonne of CO2e; $0 where absent: carbon is reported and decides nothing.
    pub(crate) carbon_price: Option<At<MoneyText>>,
    /// `average-lifecycle` (where absent), `average-direct` or `marginal`. Readings of another are refused.
    pub(crate) carbon_method: Option<At<String>>,
    /// Between two weighings, from 100ms to a quarter of `hour`; a sixtieth of `hour` where absent.
    pub(crate) tick: Option<At<DurationText>>,
    /// How long an hour of prices lasts, from 6s to 1h. Less than 1h is for rehearsals.
    pub(crate) hour: Option<At<DurationText>>,
}

/// The machines of the region of this name.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct PoolSpec {
    /// Of a machine-hour on demand. A feed is believed from a fiftieth of it to ten times as much.
    pub(crate) list_price: At<MoneyText>,
    /// The part of the machines that are spot; 0 % where absent. More needs a feed of spot prices.
    pub(crate) spot_share: Option<At<ShareText>>,
    /// Spot machines kept against evictions, as a part of those needed; 0 % where absent.
    pub(crate) spare: Option<At<ShareText>>,
    /// What a machine draws, with its part of the building. Required where carbon has a price.
    pub(crate) power: Option<At<PowerText>>,
    /// Of the grid, until a feed says another.
    pub(crate) carbon: Option<At<CarbonText>>,
}

/// What the class of this name, `service/class`, consumes. What is absent is nothing.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct WorkloadSpec {
    /// What one machine carries.
    pub(crate) per_machine: At<LoadText>,
    /// It holds state: money moves it whole, for all client groups, to one region.
    pub(crate) one_site: Option<At<bool>>,
    /// To the client, per request.
    pub(crate) response: Option<At<SizeText>>,
    /// Through NAT, per request.
    pub(crate) nat: Option<At<SizeText>>,
    /// Replication and copies to other providers pass the sender's NAT.
    #[serde(default)]
    pub(crate) behind_nat: bool,
    /// The part of the requests that ask DNS.
    pub(crate) dns_share: Option<At<ShareText>>,
    /// Public IPv4 addresses.
    pub(crate) addresses: Option<u16>,
    /// State: kept as a snapshot, copied by a move.
    pub(crate) volume: Option<At<SizeText>>,
    /// To each replica.
    pub(crate) replication_per_hour: Option<At<SizeText>>,
    /// The regions of its replicas.
    #[serde(default)]
    pub(crate) replicas: Vec<At<String>>,
    /// What replicating takes beyond its machines, as a part of them.
    pub(crate) replication_cpu: Option<At<ShareText>>,
    /// For so long a move runs both sides.
    pub(crate) overlap: Option<At<DurationText>>,
    /// Of a millisecond of round trip, per million requests.
    pub(crate) latency_price: Option<At<MoneyText>>,
    /// Money moves it to no region with a longer measured round trip. Absent: to no farther ring than it needs.
    pub(crate) rtt_max: Option<At<DurationText>>,
    /// Nor to shares whose mean round trip is longer.
    pub(crate) rtt_mean_max: Option<At<DurationText>>,
}

/// What the service of this name may spend in a calendar month (UTC). No budget holds a safety move.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct BudgetSpec {
    /// On moves: an economic one that would pass it is refused.
    pub(crate) moves: Option<At<MoneyText>>,
    /// In all: passing it is reported, and no request is refused for it.
    pub(crate) total: Option<At<MoneyText>>,
}

/// What the provider of this name charges beside machines. Each row takes the place of the shipped one.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct TariffSpec {
    /// What the account sends to the internet in a month anyway, in whole GB: the tiers are entered there.
    pub(crate) base_volume: Option<At<SizeText>>,
    /// A GB to clients and to other providers.
    pub(crate) internet: Option<RowSpec>,
    /// A GB to its own regions in the same area.
    pub(crate) same_area: Option<RowSpec>,
    /// A GB to its own regions elsewhere.
    pub(crate) other_area: Option<RowSpec>,
    /// A GB through NAT.
    pub(crate) nat: Option<RowSpec>,
    /// An hour of a NAT gateway.
    pub(crate) nat_gateway: Option<RowSpec>,
    /// A million DNS queries.
    pub(crate) dns: Option<RowSpec>,
    /// An hour of a public IPv4 address.
    pub(crate) address: Option<RowSpec>,
    /// A GB of snapshots for a month.
    pub(crate) snapshot: Option<RowSpec>,
}

/// One price, and where it comes from.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct RowSpec {
    /// Of a unit, up to the first tier.
    pub(crate) price: At<MoneyText>,
    /// Other prices by rising volume; of `internet` alone.
    #[serde(default)]
    pub(crate) tiers: Vec<TierSpec>,
    /// A page or a contract.
    pub(crate) source: At<String>,
    /// When it was taken from there.
    pub(crate) date: At<DayText>,
    /// It was not compared with the provider's own word.
    #[serde(default)]
    pub(crate) unverified: bool,
}

/// A price from some volume on.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct TierSpec {
    /// In a month, in whole GB.
    pub(crate) from: At<SizeText>,
    /// Of each GB beyond that.
    pub(crate) price: At<MoneyText>,
}
