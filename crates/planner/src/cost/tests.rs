//! Checks the price of a backend's traffic with its edge and its database against bills worked out in the comments.

use super::model::RemoteDatabase;
use super::{CostModel, EdgeLoad, InstancePrice};
use tidegate_domain::{
    AreaIx, Bps, ClassIx, CostTerm, DatabaseTraffic, Economics, Fleet, GB, Jurisdiction, MilliRps, PicoDollars,
    PriceTier, ProviderIx, Region, RegionIx, RegionName, Tariff, Wall, Workload,
};

const AWS_FRANKFURT: RegionIx = RegionIx(0);
const AWS_IRELAND: RegionIx = RegionIx(1);
const GCP: RegionIx = RegionIx(2);
/// Its provider has no tariff.
const OWN_RACK: RegionIx = RegionIx(3);

/// With responses of 1 MB, this load sends 1,024 × 3,600 MB = 3,600 GB an hour, or 2,628,000 GB in 730 hours.
const LOAD: MilliRps = MilliRps(1_024_000);

fn cents(count: u64) -> PicoDollars {
    PicoDollars::DOLLAR.mul_div(count, 100)
}

fn region(name: &str, provider: u16) -> Region {
    Region {
        name: RegionName::new(name).unwrap(),
        provider: ProviderIx(provider),
        jurisdiction: Jurisdiction::new("DE").unwrap(),
        area: AreaIx(0),
        zone: None,
        capacity: LOAD,
        safe_utilisation: Bps::FULL,
        cost_per_million: PicoDollars::ZERO,
        vantage_only: false,
        is_estimated: false,
        address_ranges: Vec::new(),
    }
}

fn tariff(provider: u16, internet: Vec<PriceTier>) -> Tariff {
    Tariff {
        provider: ProviderIx(provider),
        region: None,
        internet,
        base_gb: 0,
        same_area: cents(2),
        other_area: cents(8),
        to_regions: Vec::new(),
        between_zones: Some(cents(1)),
        nat_per_gb: cents(4),
        nat_hourly: PicoDollars::ZERO,
        dns_per_million: PicoDollars::ZERO,
        address_hourly: PicoDollars::ZERO,
        snapshot_per_gb: PicoDollars::ZERO,
    }
}

/// Applies `price` to a model of [`LOAD`], which has no charge but egress.
///
/// AWS charges 9 cents a GB for the first half of the month's volume and 7 for the second, so 8 on average. GCP charges
/// 6 cents throughout. Both charge 2 cents to their own regions.
fn priced(price: impl FnOnce(CostModel) -> PicoDollars) -> PicoDollars {
    let regions = vec![region("aws/frankfurt", 0), region("aws/ireland", 0), region("gcp/west", 1), region("own/a", 2)];
    let fleet = Fleet { regions, ..Fleet::default() };
    let aws = vec![PriceTier { from_gb: 0, per_gb: cents(9) }, PriceTier { from_gb: 1_314_000, per_gb: cents(7) }];
    let gcp = vec![PriceTier { from_gb: 0, per_gb: cents(6) }];
    let economics = Economics { tariffs: vec![tariff(0, aws), tariff(1, gcp)], ..Economics::default() };
    let workload =
        Workload { response_bytes: GB / 1_024, behind_nat: true, ..Workload::compute_only(ClassIx(0), LOAD) };
    price(CostModel { fleet: &fleet, economics: &economics, workload: &workload, demand: LOAD, class_demand: LOAD })
}

/// The bill for an hour of [`LOAD`] in `backend`.
fn egress(backend: RegionIx, edges: &[EdgeLoad]) -> PicoDollars {
    let free = PicoDollars::ZERO;
    let price = InstancePrice { with_spot: free, without_spot: free, available: true, carbon: 0, until: Wall(0) };
    priced(|model| {
        let terms = model.hourly(backend, Some(&price), None, edges);
        assert_eq!(terms.total(), terms[CostTerm::Egress], "responses pass no NAT gateway");
        terms[CostTerm::Egress]
    })
}

#[test]
fn backend_outside_its_databases_region_pays_for_queries_and_results() {
    let traffic = DatabaseTraffic { query_bytes: GB / 2_048, result_bytes: GB / 1_024 };
    let database = RemoteDatabase { region: AWS_FRANKFURT, traffic };
    let from = |backend: RegionIx| priced(|model| model.database_traffic(backend, database));
    assert_eq!(from(AWS_FRANKFURT), PicoDollars::ZERO);
    // Within AWS: (1,800 + 3,600) GB × $0.02 = $108.
    assert_eq!(from(AWS_IRELAND), cents(10_800));
    // Queries leave GCP: 1,800 GB × $0.06 = $108. Results leave AWS: 3,600 GB × $0.08 = $288.
    assert_eq!(from(GCP), cents(39_600));
}

#[test]
fn backend_outside_its_edges_region_pays_for_both_hops() {
    let edge = [EdgeLoad { region: AWS_FRANKFURT, load: LOAD }];
    // To the clients only: 3,600 GB × $0.08 = $288.
    assert_eq!(egress(AWS_FRANKFURT, &edge), cents(28_800));
    // Within AWS to the edge: 3,600 GB × $0.02 = $72, and the $288.
    assert_eq!(egress(AWS_IRELAND, &edge), cents(36_000));
    // From GCP over the internet to the edge: 3,600 GB × $0.06 = $216, and the $288.
    assert_eq!(egress(GCP, &edge), cents(50_400));
    // The rack sends for free, but the edge still pays the $288.
    assert_eq!(egress(OWN_RACK, &edge), cents(28_800));
}

#[test]
fn load_without_an_edge_region_pays_once_at_the_backend() {
    assert_eq!(egress(AWS_FRANKFURT, &[]), cents(28_800));
    assert_eq!(egress(GCP, &[]), cents(21_600));
}

#[test]
fn each_edge_is_charged_for_its_own_part_of_the_load() {
    let edges = [
        EdgeLoad { region: AWS_FRANKFURT, load: MilliRps(LOAD.0 / 2) },
        EdgeLoad { region: OWN_RACK, load: MilliRps(LOAD.0 / 4) },
    ];
    // Through Frankfurt: 1,800 GB × ($0.06 + $0.08) = $252. Through the rack: 900 GB × $0.06 = $54. The last quarter
    // has no known edge: 900 GB × $0.06 = $54.
    assert_eq!(egress(GCP, &edges), cents(36_000));
}
