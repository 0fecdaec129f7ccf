//! A fleet's cost and carbon configuration: instance pools, tariffs, per-class resource usage, and budgets.
//!
//! A GB is 2³⁰ bytes and a month of storage is 730 hours, matching how providers bill.

use crate::ids::{ClassIx, ProviderIx, RegionIx, ServiceIx};
use crate::time::Millis;
use crate::units::{Bps, MilliRps, PicoDollars};

/// Bytes per billed gigabyte.
pub const GB: u64 = 1 << 30;

/// All inputs to the cost model except the values that come from feeds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Economics {
    /// Interval between cost evaluations. Must be positive.
    pub tick: Millis,
    /// Real duration of one hour of price time. Must be positive; shorter than an hour only in simulations.
    pub hour: Millis,
    /// Price per tonne of CO₂e. If zero, carbon is reported but does not affect decisions.
    pub carbon_price: PicoDollars,
    /// The carbon accounting method. Readings that use another method are rejected.
    pub carbon_method: CarbonMethod,
    /// Sorted by region, at most one each. A region without a pool costs its `cost_per_million`.
    pub pools: Vec<InstancePool>,
    /// The providers' tariffs, then those of regions that differ. A region with neither charges only for instances.
    pub tariffs: Vec<Tariff>,
    /// Sorted by class, at most one each. A class without a workload is routed by rings and `cost_per_million`.
    pub workloads: Vec<Workload>,
    /// Sorted by service, at most one each.
    pub budgets: Vec<Budget>,
    /// A move that is made to save money must be forecast to save more than it costs within this much price time.
    pub payback_window: Option<Millis>,
}

impl Default for Economics {
    fn default() -> Self {
        Self {
            tick: Millis(60_000),
            hour: Millis::HOUR,
            carbon_price: PicoDollars(0),
            carbon_method: CarbonMethod::default(),
            pools: Vec::new(),
            tariffs: Vec::new(),
            workloads: Vec::new(),
            budgets: Vec::new(),
            payback_window: None,
        }
    }
}

impl Economics {
    #[must_use]
    pub fn pool(&self, region: RegionIx) -> Option<&InstancePool> {
        self.pools.binary_search_by_key(&region, |p| p.region).ok().map(|at| &self.pools[at])
    }
    /// The region's own tariff, or else its provider's.
    #[must_use]
    pub fn tariff(&self, provider: ProviderIx, region: RegionIx) -> Option<&Tariff> {
        self.tariffs.iter().rfind(|t| t.provider == provider && t.region.is_none_or(|own| own == region))
    }
    /// A class's resource usage, or `None` if the class is not cost-managed.
    #[must_use]
    pub fn workload(&self, class: ClassIx) -> Option<&Workload> {
        // Fast path: when every class is cost-managed, the class index is the position.
        if let Some(workload) = self.workloads.get(class.at()).filter(|w| w.class == class) {
            return Some(workload);
        }
        self.workloads.binary_search_by_key(&class, |w| w.class).ok().map(|at| &self.workloads[at])
    }
    #[must_use]
    pub fn budget(&self, service: ServiceIx) -> Option<&Budget> {
        self.budgets.binary_search_by_key(&service, |b| b.service).ok().map(|at| &self.budgets[at])
    }
    /// Converts a real duration to price time.
    #[must_use]
    pub fn to_price_time(&self, span: Millis) -> Millis {
        Millis(span.0.saturating_mul(Millis::HOUR.0) / self.hour.0.max(1))
    }
}

/// Method for converting kilowatt-hours to carbon. All are location-based (GHG Protocol, Scope 2 Guidance), so
/// certificates do not count.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub enum CarbonMethod {
    /// Grid average, including the construction and fuel supply of power plants.
    #[default]
    AverageLifecycle,
    /// Grid average, combustion only.
    AverageDirect,
    /// Emissions of the plant that supplies one additional kilowatt-hour.
    Marginal,
}
impl CarbonMethod {
    /// `average-lifecycle`, `average-direct` or `marginal`.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::AverageLifecycle => "average-lifecycle",
            Self::AverageDirect => "average-direct",
            Self::Marginal => "marginal",
        }
    }
}

/// The instances of one region: a single type, bought on demand, as spot, or both.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InstancePool {
    pub region: RegionIx,
    /// On-demand price per instance-hour, used until a feed supplies one. Readings are validated against it.
    pub list_price: PicoDollars,
    /// Share of instances that are spot while spot is available. A share above zero requires a spot price feed.
    pub spot_share: Bps,
    /// Extra spot instances kept as a buffer against evictions, as a share of those needed. They are paid for, but
    /// economic moves do not fill them.
    pub spare: Bps,
    /// Power draw per instance, including its share of data centre overhead.
    pub watts: u32,
    /// Milligrams of CO₂e per kWh, used until a feed supplies a value. If `None` and carbon has a price, a feed is
    /// required.
    pub carbon: Option<u64>,
}

/// One tier of a price that falls with monthly volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PriceTier {
    /// Monthly volume in GB at which the tier starts.
    pub from_gb: u64,
    /// Price per GB in this tier.
    pub per_gb: PicoDollars,
}

/// The charges of a provider or of one of its regions, other than for instances.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tariff {
    pub provider: ProviderIx,
    /// `None` covers the provider's regions that have no tariff of their own.
    pub region: Option<RegionIx>,
    /// Egress to clients and other providers. Sorted by volume; the first tier starts at 0.
    pub internet: Vec<PriceTier>,
    /// GB per month that the cloud account sends apart from this fleet. Tier lookup starts from this volume.
    pub base_gb: u64,
    /// Price per GB to the provider's own regions in the same area.
    pub same_area: PicoDollars,
    /// Price per GB to the provider's own regions in other areas.
    pub other_area: PicoDollars,
    /// Prices per GB to particular regions, which replace the other transfer prices. Sorted by region.
    pub to_regions: Vec<(RegionIx, PicoDollars)>,
    /// Price per GB between two zones of a region: the sender's and the receiver's charges together.
    pub between_zones: Option<PicoDollars>,
    /// Price per GB through NAT.
    pub nat_per_gb: PicoDollars,
    /// Price per NAT gateway per hour.
    pub nat_hourly: PicoDollars,
    /// Price per million DNS queries.
    pub dns_per_million: PicoDollars,
    /// Price per public IPv4 address per hour.
    pub address_hourly: PicoDollars,
    /// Price per GB of snapshots per month.
    pub snapshot_per_gb: PicoDollars,
}

/// The resources that a class uses wherever it runs, and its move costs in addition to `Class::migration_cost`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Workload {
    pub class: ClassIx,
    /// Load that one instance can serve. Must be positive.
    pub per_instance: MilliRps,
    /// The class is stateful: an economic move takes all of it, for all client groups, to one region.
    pub single_site: bool,
    /// Bytes to the client, per request.
    pub response_bytes: u64,
    /// Bytes through NAT, per request.
    pub nat_bytes: u64,
    /// Replication and copies to other providers go through the sender's NAT.
    pub behind_nat: bool,
    /// Share of requests that make a DNS query.
    pub dns_share: Bps,
    /// Number of public IPv4 addresses.
    pub addresses: u32,
    /// Bytes of state, stored as a snapshot and copied on each move.
    pub volume: u64,
    /// Bytes per hour sent to each replica.
    pub replication_bytes: u64,
    /// Regions that host its replicas.
    pub replicas: Vec<RegionIx>,
    /// Extra compute for replication, as a share of the class's instances.
    pub replication_cpu: Bps,
    /// How long both the source and the destination run during a move.
    pub overlap: Millis,
    /// Price per millisecond of round-trip time, per million requests.
    pub latency_price: PicoDollars,
    /// Economic moves avoid regions with a longer measured round-trip time. If `None`, they use no farther ring than
    /// necessary.
    pub rtt_max: Option<Millis>,
    /// Economic moves avoid layouts with a longer mean round-trip time.
    pub rtt_mean_max: Option<Millis>,
    /// Bytes between the zones of a region, per request.
    pub zone_bytes: u64,
    /// Economic moves leave and avoid regions whose grid emits more milligrams of CO₂e per kWh.
    pub carbon_ceiling: Option<u64>,
}

impl Workload {
    /// A workload that uses only instances.
    #[must_use]
    pub fn compute_only(class: ClassIx, per_instance: MilliRps) -> Self {
        Self {
            class,
            per_instance,
            single_site: false,
            response_bytes: 0,
            nat_bytes: 0,
            behind_nat: false,
            dns_share: Bps::ZERO,
            addresses: 0,
            volume: 0,
            replication_bytes: 0,
            replicas: Vec::new(),
            replication_cpu: Bps::ZERO,
            overlap: Millis(0),
            latency_price: PicoDollars(0),
            rtt_max: None,
            rtt_mean_max: None,
            zone_bytes: 0,
            carbon_ceiling: None,
        }
    }
}

/// A service's budget per calendar month (UTC). Budgets never block a safety move.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Budget {
    pub service: ServiceIx,
    /// Limit on move costs. An economic move that would exceed it is rejected.
    pub moves: Option<PicoDollars>,
    /// Limit on total cost. Exceeding it is reported, but no request is refused.
    pub total: Option<PicoDollars>,
}
