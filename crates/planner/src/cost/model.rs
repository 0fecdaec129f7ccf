//! The cost model: the full cost of running a load in a region for an hour, and of moving it.
//!
//! Every term is linear in a region's share: instances are counted fractionally, and price tiers are blended at the
//! volume of the whole load.
//!
//! | Term | Per hour | Per move |
//! |---|---|---|
//! | Compute | Instances needed (demand ÷ `perInstance`, and those of followers) × the price of the region's mix of on-demand, spot and spare instances | |
//! | Egress | Responses to the edge's region and from there to clients, at the month's volume tier, traffic between zones, and traffic with an external database in another region | Copying the stored data (`volume`), at the rate between the two regions. Managed volumes come from their bucket |
//! | NAT | Bytes, gateway and public addresses | That copy, if `behindNat` |
//! | DNS | Queries | |
//! | Replication | Bytes to each replica, and their CPU. A replica in the same region counts as in another zone | That CPU during the overlap |
//! | Snapshots | Storing `volume` | A second snapshot for a day |
//! | Double running | | Running in the second region for `overlap`, at list price |
//! | Migration | | The class's `migrationCost` |
//! | Carbon | Instances × power × grid intensity × `carbonPrice` | |
//! | Latency | Requests × round-trip time × `latencyPrice` | |
//!
//! A GB is 2³⁰ bytes and a month is 730 hours.
//!
//! Without the client group's `region`, egress is charged once at the backend's price, and `config check` warns.
//!
//! For managed volumes, a move costs at least the egress of the claims' observed size, and running twice for three
//! times the copy time. With Velero, that egress is from the bucket to the target, or from the source if the bucket has
//! no tariff. Scheduled backups and Velero's temporary disks are not priced.
//!
//! A class that declares its peak demand is priced at its peak. Carbon uses the local grid's intensity. Round-trip
//! times are measured in powers of two, so they can be off by half.

use super::prices::InstancePrice;
use tidegate_domain::{
    CostTerm, CostTerms, DatabaseTraffic, Economics, Fleet, GB, GroupIx, MilliRps, Millis, PicoDollars, PlacementIx,
    RegionIx, Tariff, Workload,
};

/// Hours in a billed month.
const MONTH: u64 = 730;
/// Hours for which the snapshot of a move is kept.
const SNAPSHOT_HOURS: u64 = 24;
/// Milligrams per tonne.
pub(super) const TONNE: u64 = 1_000_000_000;

/// The part of a class to be priced.
#[derive(Debug, Clone, Copy)]
pub struct CostModel<'a> {
    pub fleet: &'a Fleet,
    pub economics: &'a Economics,
    pub workload: &'a Workload,
    /// The load of this part.
    pub demand: MilliRps,
    /// The load of the whole class. Fixed costs are divided in proportion to it.
    pub class_demand: MilliRps,
}

/// The load that arrives through edges in one region.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EdgeLoad {
    pub region: RegionIx,
    pub load: MilliRps,
}

impl EdgeLoad {
    /// `None` if the group declares no region.
    #[must_use]
    pub fn of(fleet: &Fleet, group: GroupIx, load: MilliRps) -> Option<Self> {
        let edge = fleet.edge_of(group)?;
        Some(Self { region: fleet.ingress.edges[edge.at()].region?, load })
    }
}

/// The writer of an external database, which stays where it is when its class moves.
#[derive(Debug, Clone, Copy)]
pub(super) struct RemoteDatabase {
    pub(super) region: RegionIx,
    pub(super) traffic: DatabaseTraffic,
}

/// The cost of sending data from one region to another.
#[derive(Debug, Clone, Copy, Default)]
struct TransferCost {
    egress: PicoDollars,
    nat: PicoDollars,
}

impl CostModel<'_> {
    /// The cost of one hour in `region`, whose instances cost `price`. If `price` is `None`, the region has no pool and
    /// `cost_per_million` includes everything. `edges` are the parts of the demand whose edges' region is known.
    #[must_use]
    pub fn hourly(
        &self,
        region: RegionIx,
        price: Option<&InstancePrice>,
        rtt: Option<Millis>,
        edges: &[EdgeLoad],
    ) -> CostTerms {
        let workload = self.workload;
        let mut terms = CostTerms::default();
        terms[CostTerm::Latency] = self.per_million(workload.latency_price.mul_div(rtt.unwrap_or_default().0, 1));
        let Some(price) = price else {
            terms[CostTerm::Compute] = self.per_million(self.fleet.regions[region.at()].cost_per_million);
            return terms;
        };
        terms[CostTerm::Compute] = self.instances(price.now());
        terms[CostTerm::Replication] = terms[CostTerm::Compute].share(workload.replication_cpu);
        terms[CostTerm::Carbon] = self.instances(self.economics.carbon_price.mul_div(price.carbon, TONNE));
        terms[CostTerm::Egress] = self.monthly_responses(region, edges).mul_div(1, MONTH);
        let Some(tariff) = self.tariff(region) else { return terms };
        let between_zones = tariff.between_zones.unwrap_or_default();
        terms[CostTerm::Egress] += between_zones.mul_div(hourly_bytes(self.demand, workload.zone_bytes), GB);
        terms[CostTerm::Dns] = self.per_million(tariff.dns_per_million.share(workload.dns_share));
        terms[CostTerm::Snapshots] = self.prorate(tariff.snapshot_per_gb.mul_div(workload.volume, GB * MONTH));
        let gateway = tariff.nat_hourly.mul_div(u64::from(workload.behind_nat || workload.nat_bytes > 0), 1);
        let addresses = tariff.address_hourly.mul_div(u64::from(workload.addresses), 1);
        terms[CostTerm::Nat] = tariff.nat_per_gb.mul_div(hourly_bytes(self.demand, workload.nat_bytes), GB)
            + self.prorate(gateway + addresses);
        for replica in &workload.replicas {
            let TransferCost { egress, nat } =
                self.transfer_cost(region, *replica, workload.replication_bytes.saturating_mul(MONTH));
            terms[CostTerm::Replication] += egress.mul_div(1, MONTH);
            terms[CostTerm::Nat] += nat.mul_div(1, MONTH);
        }
        terms
    }

    /// The hourly cost of the queries from `region` to a database, and of their results.
    pub(super) fn database_traffic(&self, region: RegionIx, database: RemoteDatabase) -> PicoDollars {
        if region == database.region {
            return PicoDollars::ZERO;
        }
        let monthly = |bytes_each: u64| hourly_bytes(self.class_demand, bytes_each).saturating_mul(MONTH);
        let queries = self.transfer_cost(region, database.region, monthly(database.traffic.query_bytes));
        let results = self.transfer_cost(database.region, region, monthly(database.traffic.result_bytes));
        (queries.egress + results.egress).mul_div(1, MONTH)
    }

    /// Milligrams of CO₂e per hour.
    #[must_use]
    pub fn carbon(&self, price: &InstancePrice) -> u64 {
        price.carbon.saturating_mul(self.demand.0) / self.workload.per_instance.0.max(1)
    }

    /// The cost of moving the entire load. The destination is charged at its list price, so that the cost of a move
    /// does not fluctuate with the market.
    #[must_use]
    pub fn moving(&self, from: RegionIx, to: RegionIx) -> CostTerms {
        if from == to {
            return CostTerms::default();
        }
        self.moving_with(self.managed_volumes(), from, to)
    }

    /// The placement whose managed volumes are the class's stored data.
    fn managed_volumes(&self) -> Option<PlacementIx> {
        if self.workload.volume == 0 {
            return None;
        }
        let index = self.fleet.kubernetes.placements.iter().position(|placement| {
            placement.volumes.is_some() && !placement.is_worker() && placement.classes.contains(&self.workload.class)
        });
        index.map(PlacementIx::from)
    }

    /// The cost of Velero's download of a placement's volumes, from the most expensive of the bucket's regions. The
    /// scheduled backups have uploaded all but the last changes.
    ///
    /// `None` if snapshots are used instead. Also if the bucket has no tariff, because an unknown price must not make a
    /// move look free.
    fn download_cost(&self, placement: PlacementIx, from: RegionIx, to: RegionIx) -> Option<TransferCost> {
        let fleet = self.fleet;
        let snapshot_scope = |region: RegionIx| {
            let mut clusters = fleet.pools_of(placement).map(|pool| fleet.cluster_of(pool));
            fleet.snapshot_scope(clusters.find(|cluster| cluster.region == region)?)
        };
        if snapshot_scope(from).is_some() && snapshot_scope(from) == snapshot_scope(to) {
            return None;
        }
        let settings = fleet.kubernetes.placements[placement.at()].volumes.as_ref()?;
        let priced = settings.backup_location.regions.iter().filter(|bucket| self.tariff(**bucket).is_some());
        priced.map(|bucket| self.download_from(*bucket, to)).max_by_key(|cost| cost.egress + cost.nat)
    }

    /// A bucket has no zone and no NAT gateway. But a download from another provider passes the receiver's gateway.
    fn download_from(&self, bucket: RegionIx, to: RegionIx) -> TransferCost {
        if bucket == to {
            return TransferCost::default();
        }
        let bytes = self.workload.volume;
        let passes_nat = self.workload.behind_nat && self.fleet.provider_of(bucket) != self.fleet.provider_of(to);
        let nat = match self.tariff(to) {
            Some(tariff) if passes_nat => self.prorate(tariff.nat_per_gb.mul_div(bytes, GB)),
            Some(_) | None => PicoDollars::ZERO,
        };
        TransferCost { egress: self.transfer_cost(bucket, to, bytes).egress, nat }
    }

    /// The cost of a move between two clusters, which takes the managed volumes of a placement with it if there is one.
    pub(super) fn moving_with(&self, volumes: Option<PlacementIx>, from: RegionIx, to: RegionIx) -> CostTerms {
        let workload = self.workload;
        let mut terms = CostTerms::default();
        terms[CostTerm::Migration] = self.migration_cost();
        let download = volumes.and_then(|placement| self.download_cost(placement, from, to));
        let copy = download.unwrap_or_else(|| self.transfer_cost(from, to, workload.volume));
        terms[CostTerm::Egress] = copy.egress;
        terms[CostTerm::Nat] = copy.nat;
        let snapshot = self.tariff(from).map_or(PicoDollars::ZERO, |t| t.snapshot_per_gb.mul_div(workload.volume, GB));
        terms[CostTerm::Snapshots] = self.prorate(snapshot.mul_div(SNAPSHOT_HOURS, MONTH));
        let destination = match self.economics.pool(to) {
            Some(pool) => self.instances(pool.list_price),
            None => self.per_million(self.fleet.regions[to.at()].cost_per_million),
        };
        terms[CostTerm::DoubleRunning] = destination.over(workload.overlap);
        terms[CostTerm::Replication] = terms[CostTerm::DoubleRunning].share(workload.replication_cpu);
        terms
    }

    /// The cost of any move, if it does not depend on the source and destination.
    pub(super) fn flat(&self) -> Option<PicoDollars> {
        (self.workload.volume == 0 && self.workload.overlap == Millis(0)).then(|| self.migration_cost())
    }
    /// The extra hourly cost when spot capacity is unavailable.
    pub(super) fn swing(&self, price: &InstancePrice) -> PicoDollars {
        let instances = self.instances(price.without_spot - price.with_spot);
        instances + instances.share(self.workload.replication_cpu)
    }

    /// A month's cost of sending the responses from `backend` to the clients.
    ///
    /// An edge in another region makes them leave twice: the backend's provider charges for the hop to the edge, and
    /// the edge's provider for the way to the client. Load whose edges have no known region pays once, at the backend.
    fn monthly_responses(&self, backend: RegionIx, edges: &[EdgeLoad]) -> PicoDollars {
        let class_bytes = hourly_bytes(self.class_demand, self.workload.response_bytes).saturating_mul(MONTH);
        let to_clients = |from: RegionIx| self.tariff(from).map_or(PicoDollars::ZERO, |t| tiered(t, class_bytes));
        let mut cost = PicoDollars::ZERO;
        let mut unlocated = self.demand;
        for edge in edges {
            let part = Self { demand: edge.load, ..*self };
            cost += part.prorate(to_clients(edge.region));
            if edge.region != backend {
                // A response travels on the connection that the edge opened, so it passes no NAT gateway.
                cost += part.transfer_cost(backend, edge.region, class_bytes).egress;
            }
            unlocated = MilliRps(unlocated.0.saturating_sub(edge.load.0));
        }
        let rest = Self { demand: unlocated, ..*self };
        cost + rest.prorate(to_clients(backend))
    }

    fn migration_cost(&self) -> PicoDollars {
        self.prorate(self.fleet.classes[self.workload.class.at()].migration_cost)
    }
    /// This part's share of a cost of the whole class.
    fn prorate(&self, of_class: PicoDollars) -> PicoDollars {
        of_class.mul_div(self.demand.0, self.class_demand.0)
    }
    /// The cost of the instances that the load needs, at `each` per instance.
    fn instances(&self, each: PicoDollars) -> PicoDollars {
        each.mul_div(self.demand.0, self.workload.per_instance.0)
    }
    /// The cost of an hour's requests at `price` per million. One milli-request per second is 3.6 requests per hour.
    fn per_million(&self, price: PicoDollars) -> PicoDollars {
        price.mul_div(self.demand.0.saturating_mul(36), 10_000_000)
    }
    fn tariff(&self, region: RegionIx) -> Option<&Tariff> {
        self.economics.tariff(self.fleet.provider_of(region), region)
    }
    /// Egress and NAT cost of sending `bytes` in a month. The sender pays; another provider counts as the internet,
    /// and the same region as another zone.
    fn transfer_cost(&self, from: RegionIx, to: RegionIx, bytes: u64) -> TransferCost {
        let Some(tariff) = self.tariff(from) else { return TransferCost::default() };
        let source = &self.fleet.regions[from.at()];
        let destination = &self.fleet.regions[to.at()];
        let per_gb = match tariff.to_regions.iter().find(|(region, _)| *region == to) {
            _ if from == to => Some(tariff.between_zones.unwrap_or_default()),
            Some((_, price)) => Some(*price),
            None if source.provider != destination.provider => None,
            None => Some(if source.area == destination.area { tariff.same_area } else { tariff.other_area }),
        };
        if let Some(per_gb) = per_gb {
            return TransferCost { egress: self.prorate(per_gb.mul_div(bytes, GB)), nat: PicoDollars::ZERO };
        }
        let nat = tariff.nat_per_gb.mul_div(if self.workload.behind_nat { bytes } else { 0 }, GB);
        TransferCost { egress: self.prorate(tiered(tariff, bytes)), nat: self.prorate(nat) }
    }
}

/// The bytes of an hour's requests, at `each` per request. One milli-request per second is 3.6 requests per hour.
fn hourly_bytes(load: MilliRps, each: u64) -> u64 {
    load.0.saturating_mul(each).saturating_mul(36) / 10
}

/// The cost of `bytes` in a month, on top of the account's base volume.
fn tiered(tariff: &Tariff, bytes: u64) -> PicoDollars {
    let base = tariff.base_gb.saturating_mul(GB);
    let mut top = base.saturating_add(bytes);
    let each = tariff.internet.iter().rev().map(|tier| {
        let within = top.saturating_sub(tier.from_gb.saturating_mul(GB).max(base));
        top -= within;
        tier.per_gb.mul_div(within, GB)
    });
    each.sum()
}
