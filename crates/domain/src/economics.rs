//! What a fleet declares of money and carbon: machines, tariffs, what each class consumes, budgets.
//!
//! A GB is 2³⁰ bytes and a month of storage 730 hours, as the providers bill them.

use crate::ids::{ClassIx, ProviderIx, RegionIx, ServiceIx};
use crate::time::Millis;
use crate::units::{Bps, MilliRps, PicoDollars};

/// Bytes of a billed gigabyte.
pub const GB: u64 = 1 << 30;

/// Everything that the full cost is made of, but the figures of the feeds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Economics {
    /// Between two weighings; above zero.
    pub tick: Millis,
    /// How long an hour of prices lasts; above zero. Shorter than an hour in rehearsals only.
    pub hour: Millis,
    /// Of a tonne of CO₂e. Zero: carbon is reported and decides nothing.
    pub carbon_price: PicoDollars,
    /// The one way in which carbon is counted: readings of another are refused.
    pub carbon_method: CarbonMethod,
    /// By rising region, one each at most. A region without one costs its `cost_per_million`.
    pub pools: Vec<Pool>,
    /// By rising provider, one each at most. A provider without one charges for machines alone.
    pub tariffs: Vec<Tariff>,
    /// By rising class, one each at most. A class without one follows rings and `cost_per_million`.
    pub workloads: Vec<Workload>,
    /// By rising service, one each at most.
    pub budgets: Vec<Budget>,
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
        }
    }
}

impl Economics {
    /// The machines of a region.
    #[must_use]
    pub fn pool(&self, region: RegionIx) -> Option<&Pool> {
        self.pools.binary_search_by_key(&region, |p| p.region).ok().map(|at| &self.pools[at])
    }
    /// What a provider charges besides.
    #[must_use]
    pub fn tariff(&self, provider: ProviderIx) -> Option<&Tariff> {
        self.tariffs.iter().find(|t| t.provider == provider)
    }
    /// What a class consumes; none: it is not weighed.
    #[must_use]
    pub fn workload(&self, class: ClassIx) -> Option<&Workload> {
        // Where every class is weighed there is nothing to search.
        if let Some(workload) = self.workloads.get(class.at()).filter(|w| w.class == class) {
            return Some(workload);
        }
        self.workloads.binary_search_by_key(&class, |w| w.class).ok().map(|at| &self.workloads[at])
    }
    /// What a service may spend.
    #[must_use]
    pub fn budget(&self, service: ServiceIx) -> Option<&Budget> {
        self.budgets.binary_search_by_key(&service, |b| b.service).ok().map(|at| &self.budgets[at])
    }
    /// The time of prices that passes in so much time of clocks.
    #[must_use]
    pub fn priced(&self, span: Millis) -> Millis {
        Millis(span.0.saturating_mul(Millis::HOUR.0) / self.hour.0.max(1))
    }
}

/// How a kilowatt-hour is turned into carbon. All are location-based (GHG Protocol, Scope 2 Guidance): no certificate counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub enum CarbonMethod {
    /// The grid's mean, with building and fuelling its plants.
    #[default]
    AverageLifecycle,
    /// The grid's mean, of burning alone.
    AverageDirect,
    /// Of the plant that answers one kilowatt-hour more.
    Marginal,
}
impl CarbonMethod {
    /// `average-lifecycle`, `average-direct` or `marginal`.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::AverageLifecycle => "average-lifecycle",
            Self::AverageDirect => "average-direct",
            Self::Marginal => "marginal",
        }
    }
}

/// The machines of one region: one type, bought on demand, as spot, or mixed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pool {
    /// Where.
    pub region: RegionIx,
    /// Of a machine-hour on demand, until a feed says another. Readings are held against it.
    pub list_price: PicoDollars,
    /// The part of the machines that are spot while spot is to be had. Above zero it needs a feed of spot prices.
    pub spot_share: Bps,
    /// Spot machines kept beyond need against evictions, as a part of those needed: paid for, and not filled for money.
    pub spare: Bps,
    /// What a machine draws, with its part of the building.
    pub watts: u32,
    /// Milligrams of CO₂e per kWh until a feed says another; none: a feed must, where carbon has a price.
    pub carbon: Option<u64>,
}

/// One step of a price that falls with the month's volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Tier {
    /// From so many GB a month on.
    pub from_gb: u64,
    /// Of each of them.
    pub per_gb: PicoDollars,
}

/// What one provider charges beside machines.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tariff {
    /// Whose.
    pub provider: ProviderIx,
    /// To clients and to other providers; by rising volume, the first from 0.
    pub internet: Vec<Tier>,
    /// GB a month that the account sends anyway: the tiers are entered there.
    pub base_gb: u64,
    /// Of a GB to its own regions in the same area.
    pub same_area: PicoDollars,
    /// Of a GB to its own regions elsewhere.
    pub other_area: PicoDollars,
    /// Of a GB through NAT.
    pub nat_per_gb: PicoDollars,
    /// Of an hour of a NAT gateway.
    pub nat_hourly: PicoDollars,
    /// Of a million DNS queries.
    pub dns_per_million: PicoDollars,
    /// Of an hour of a public IPv4 address.
    pub address_hourly: PicoDollars,
    /// Of a GB of snapshots for a month.
    pub snapshot_per_gb: PicoDollars,
}

/// What a class consumes wherever it runs, and what moving it takes beside `Class::migration_cost`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Workload {
    /// Which.
    pub class: ClassIx,
    /// What one machine carries; above zero.
    pub per_machine: MilliRps,
    /// It holds state: money moves it whole, for all client groups, to one region.
    pub one_site: bool,
    /// Bytes to the client, per request.
    pub response_bytes: u64,
    /// Bytes through NAT, per request.
    pub nat_bytes: u64,
    /// Replication and copies to other providers pass the sender's NAT.
    pub behind_nat: bool,
    /// The part of the requests that ask DNS.
    pub dns_share: Bps,
    /// Public IPv4 addresses.
    pub addresses: u32,
    /// Bytes of state: kept as a snapshot, copied by a move.
    pub volume: u64,
    /// Bytes an hour to each replica.
    pub replication_bytes: u64,
    /// Where its replicas stand.
    pub replicas: Vec<RegionIx>,
    /// What replicating takes beyond its machines, as a part of them.
    pub replication_cpu: Bps,
    /// For so long a move runs both sides.
    pub overlap: Millis,
    /// Of a millisecond of round trip, per million requests.
    pub latency_price: PicoDollars,
    /// Money moves it to no region whose measured round trip is longer; none: to no farther ring than it needs.
    pub rtt_max: Option<Millis>,
    /// Nor to shares whose mean round trip is longer.
    pub rtt_mean_max: Option<Millis>,
}

impl Workload {
    /// One that consumes machines and nothing else.
    #[must_use]
    pub fn plain(class: ClassIx, per_machine: MilliRps) -> Self {
        Self {
            class,
            per_machine,
            one_site: false,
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
        }
    }
}

/// What a service may spend in a calendar month (UTC). No budget holds a safety move.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Budget {
    /// Whose.
    pub service: ServiceIx,
    /// On moves: an economic one that would pass it is refused.
    pub moves: Option<PicoDollars>,
    /// In all: passing it is reported, and no request is refused for it.
    pub total: Option<PicoDollars>,
}
