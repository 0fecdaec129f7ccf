//! Checks every cost term against a bill worked out by hand.

use crate::economy::fixture::*;
use crate::economy::support::rps;
use tidegate_domain::*;
use tidegate_planner::cost::CostModel;

pub(super) fn stateful_fleet() -> Fleet {
    let mills = |n| PicoDollars::DOLLAR.mul_div(n, 1_000);
    let tariff = |provider| Tariff {
        provider: ProviderIx(provider),
        internet: vec![PriceTier { from_gb: 0, per_gb: mills(90) }, PriceTier { from_gb: 10_240, per_gb: mills(50) }],
        base_gb: 0,
        same_area: mills(20),
        other_area: mills(80),
        nat_per_gb: mills(45),
        nat_hourly: mills(45),
        dns_per_million: mills(400),
        address_hourly: mills(5),
        snapshot_per_gb: mills(73),
        region: None,
        to_regions: Vec::new(),
        between_zones: None,
    };
    let mut fleet = fleet(1);
    let e = economics_mut(&mut fleet);
    (e.tariffs, e.carbon_price) = ((0..3).map(tariff).collect(), cents(10_000));
    let pool = &mut e.pools[0];
    (pool.spot_share, pool.spare, pool.carbon) = (Bps::clamped(5_000), Bps::clamped(2_000), Some(400_000));
    e.workloads[0] = Workload {
        response_bytes: GB / 8_192,
        behind_nat: true,
        dns_share: Bps::clamped(1_000),
        addresses: 2,
        volume: 2_048 * GB,
        replication_bytes: 2 * GB,
        replicas: vec![GCP],
        replication_cpu: Bps::clamped(500),
        overlap: Millis(1_800_000),
        latency_price: cents(1),
        ..Workload::compute_only(ClassIx(0), rps(25))
    };
    fleet
}

fn printed(terms: &CostTerms) -> String {
    let each = CostTerm::ALL.into_iter().filter(|t| terms[*t].0 != 0).map(|t| format!("{} {}", t.as_str(), terms[t]));
    each.collect::<Vec<_>>().join(", ")
}

#[test]
fn breakdown_lists_every_term_barred_regions_and_the_deciding_term() {
    let fixture = crate::economy::after(stateful_fleet(), [100, 100, 0, 10], 3);
    let lines = fixture.model().cost_breakdowns(Some(ServiceIx(0)), fixture.now()).remove(0).lines;
    // Four instances at 1.50 + 0.60; 32,080 GB a month, 10,240 of them at 9 cents and the rest at 5.
    let hour = "compute $8.40, egress $2.76, nat $0.1450, dns $0.0144, replication $0.60, snapshots $0.2048, carbon $0.16, \
                latency $0.0432";
    assert_eq!((printed(&lines[0].hourly).as_str(), lines[0].carbon), (hour, 1_600_000));
    let moving =
        "egress $184.32, nat $92.16, replication $0.30, snapshots $4.92, double-running $6.00, migration $2.00";
    assert_eq!((printed(&lines[1].moving).as_str(), lines[1].deciding_term), (moving, Some(CostTerm::Compute)));
    assert_eq!(lines[2].barred.as_deref(), Some("no feed has reported its spot price or carbon intensity"));
    assert_eq!(lines[3].barred.as_deref(), Some("BE is outside the class's permitted set"));
}

#[test]
fn a_copy_is_priced_by_its_pair_and_by_the_tier_that_the_account_has_reached() {
    let egress = |change: fn(&mut Fleet), to| {
        let mut fleet = stateful_fleet();
        change(&mut fleet);
        let economics = fleet.economics.as_ref().unwrap();
        let (fleet, workload) = (&fleet, &economics.workloads[0]);
        CostModel { fleet, economics, workload, demand: rps(1), class_demand: rps(1) }.moving(GCP, to)[CostTerm::Egress]
    };
    assert_eq!(egress(|_| {}, BELGIUM), cents(2_048 * 2));
    assert_eq!(egress(|f| f.regions[3].area = AreaIx(1), BELGIUM), cents(2_048 * 8));
    assert_eq!(egress(|f| economics_mut(f).tariffs[2].base_gb = 9_216, AWS), cents(1_024 * 9 + 1_024 * 5));
}
