//! Synthetic fleets for traces that come without one: one instance per service, ample capacity, and single-step moves.

use crate::from_dollars;
use tidegate_domain::{
    Area, Bps, CheckKind, CheckOptions, Class, ClassMatch, ClientGroup, Demand, Economics, Endpoint, Fleet, GB,
    HealthCheck, InstancePool, Jurisdiction, Listener, MilliRps, Millis, Name, Permitted, PicoDollars, PriceTier,
    Provider, Region, RegionName, Service, Tariff, Vantage, Workload,
};

/// On-demand price of an instance-hour, in dollars.
pub const ON_DEMAND: f64 = 3.06;
/// Spot price as a fraction of on-demand.
pub const SPOT: f64 = 0.3;
/// Migration costs in dollars. A good rule must do well across all of them.
pub const MIGRATIONS: [f64; 5] = [0.1, 0.5, 2.0, 8.0, 24.0];
/// Capacity of one instance, and demand of one service.
const LOAD: MilliRps = MilliRps(100_000);
/// Region name prefixes by country.
const COUNTRIES: &[(&str, &[&str])] = &[
    ("US", &["us-", "eastus", "westus", "centralus", "northcentralus", "southcentralus", "westcentralus"]),
    ("CA", &["ca-central-1", "ca-west-1", "northamerica-northeast", "canada"]),
    ("MX", &["mx-central-1", "northamerica-south1", "mexico"]),
    ("BR", &["sa-east-1", "southamerica-east1", "brazil"]),
    ("CL", &["southamerica-west1", "chile"]),
    ("DE", &["eu-central-1", "europe-west3", "europe-west10", "germany"]),
    ("NL", &["europe-west4", "westeurope"]),
    ("BE", &["europe-west1", "belgium"]),
    ("IE", &["eu-west-1", "northeurope"]),
    ("GB", &["eu-west-2", "europe-west2", "uksouth", "ukwest"]),
    ("FR", &["eu-west-3", "europe-west9", "france"]),
    ("CH", &["eu-central-2", "europe-west6", "switzerland"]),
    ("IT", &["eu-south-1", "europe-west8", "europe-west12", "italy"]),
    ("ES", &["eu-south-2", "europe-southwest1", "spain"]),
    ("SE", &["eu-north-1", "europe-north2", "sweden"]),
    ("FI", &["europe-north1"]),
    ("NO", &["norway"]),
    ("PL", &["europe-central2", "poland"]),
    ("IL", &["il-central-1", "me-west1", "israel"]),
    ("AE", &["me-central-1", "uae"]),
    ("BH", &["me-south-1"]),
    ("QA", &["me-central1", "qatar"]),
    ("SA", &["me-central2"]),
    ("ZA", &["af-south-1", "africa-south1", "southafrica"]),
    ("IN", &["ap-south-1", "ap-south-2", "asia-south1", "asia-south2", "centralindia", "southindia", "westindia"]),
    ("SG", &["ap-southeast-1", "asia-southeast1", "southeastasia"]),
    ("MY", &["ap-southeast-5", "malaysia"]),
    ("TH", &["ap-southeast-7"]),
    ("NZ", &["ap-southeast-6", "newzealand"]),
    ("ID", &["ap-southeast-3", "asia-southeast2", "indonesia"]),
    ("CN", &["cn-", "china"]),
    ("HK", &["ap-east-1", "asia-east2", "eastasia"]),
    ("TW", &["ap-east-2", "asia-east1"]),
    ("KR", &["ap-northeast-2", "asia-northeast3", "korea"]),
    ("JP", &["ap-northeast-1", "ap-northeast-3", "asia-northeast1", "asia-northeast2", "japan"]),
    ("AU", &["ap-southeast-2", "ap-southeast-4", "australia"]),
];

/// Converts any text to the closest valid name.
pub(crate) fn name(text: &str) -> Name {
    let plain: String =
        text.chars().take(56).map(|c| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '-' }).collect();
    Name::new(plain.trim_matches('-')).unwrap_or_else(|_| name("site"))
}

/// The country of a zone such as `US-CAL-CISO`, or `ZZ` if it names none.
pub(crate) fn country(zone: &str) -> Jurisdiction {
    Jurisdiction::new(zone.split('-').next().unwrap_or_default()).unwrap_or_else(|_| country("ZZ"))
}

/// A region and the country that its name suggests, or `ZZ` if unknown.
#[must_use]
pub fn site(provider: &str, region: &str) -> (RegionName, Jurisdiction) {
    let region = name(region);
    let known = COUNTRIES.iter().find(|(_, prefixes)| prefixes.iter().any(|prefix| has_prefix(&region, prefix)));
    let code = known.map_or("ZZ", |(code, _)| *code);
    (RegionName { provider: name(provider), region }, country(code))
}

/// Whether the region's name starts with `prefix`. A prefix must not end in the middle of a number, or `europe-west1`
/// (Belgium) would match `europe-west12` (Italy).
fn has_prefix(region: &Name, prefix: &str) -> bool {
    let Some(rest) = region.as_str().strip_prefix(prefix) else { return false };
    let is_digit = |c: char| c.is_ascii_digit();
    let splits_a_number = prefix.ends_with(is_digit) && rest.starts_with(is_digit);
    !splits_a_number
}

/// A note for each site whose country is unknown, since rules about its real country would not apply.
pub(crate) fn unknown_country_notes(fleet: &Fleet) -> impl Iterator<Item = String> {
    let unknown = fleet.regions.iter().filter(|r| !r.vantage_only && r.jurisdiction.as_str() == "ZZ");
    unknown.map(|r| format!("The country of {} is unknown: the policy is evaluated for ZZ.", r.name))
}

/// A fleet with one service per entry of `migrations` (dollars), all starting at site `home`. The sites are its first
/// regions.
#[must_use]
pub fn synthetic(sites: &[(RegionName, Jurisdiction)], home: usize, migrations: &[f64], tick: Millis) -> Fleet {
    let mut fleet = Fleet::default();
    fleet.rules.share_cap = Bps::FULL;
    fleet.areas.push(Area { name: name("world"), rings: vec![vec![0.into()]] });
    fleet.groups.push(ClientGroup { name: name("clients"), area: 0.into(), jurisdiction: sites[home].1 });
    let vantage_sites = ["outside-a", "outside-b"].map(|provider| site(provider, "vantage"));
    for (at, (mut region_name, jurisdiction)) in sites.iter().cloned().chain(vantage_sites).enumerate() {
        if fleet.region(&region_name).is_some() {
            region_name.region = name(&format!("c{at}-{}", region_name.region));
        }
        let provider = fleet.provider(&region_name.provider).unwrap_or_else(|| {
            fleet.providers.push(Provider { name: region_name.provider.clone() });
            (fleet.providers.len() - 1).into()
        });
        let vantage_only = at >= sites.len();
        if vantage_only {
            fleet.vantages.push(Vantage {
                name: region_name.provider.clone(),
                region: at.into(),
                gossip: String::new(),
            });
        }
        fleet.regions.push(Region {
            is_estimated: false,
            name: region_name,
            provider,
            jurisdiction,
            area: 0.into(),
            zone: None,
            capacity: MilliRps(if vantage_only { 0 } else { 10 * LOAD.0 * migrations.len() as u64 }),
            safe_utilisation: Bps::clamped(8_000),
            // The first plan is made before any price is known, and goes by this figure. Making `home` the cheapest
            // starts every service there.
            cost_per_million: from_dollars(if at == home { 1.0 } else { 2.0 + at as f64 }),
            vantage_only,
            address_ranges: Vec::new(),
        });
    }
    for migration in migrations {
        add_service(&mut fleet, sites.len(), from_dollars(*migration));
    }
    fleet.economics = Some(synthetic_economics(&fleet, tick));
    fleet
}

fn add_service(fleet: &mut Fleet, sites: usize, migration_cost: PicoDollars) {
    let at = fleet.services.len();
    let service_name = format!("service-{}", at + 1);
    let second = Millis(1_000);
    fleet.services.push(Service {
        name: name(&service_name),
        listener: Listener {
            name: name("public"),
            address: "0.0.0.0".to_owned(),
            port: 443,
            settings: Default::default(),
        },
        domains: vec![service_name.clone()],
        routes: Vec::new(),
        classes: vec![at.into()],
        unmatched: Some(at.into()),
        accepted_gaps: Vec::new(),
        upstream: Default::default(),
        jwt: None,
        check: HealthCheck {
            kind: CheckKind::Tcp,
            interval: second,
            timeout: second,
            unhealthy_after: 2,
            healthy_after: 3,
            user_path: None,
            options: CheckOptions::default(),
        },
    });
    fleet.endpoints.extend((0..sites).map(|site| Endpoint {
        name: name(&format!("{service_name}-{site}")),
        service: at.into(),
        region: site.into(),
        host: format!("{site}.invalid"),
        port: 443,
    }));
    fleet.classes.push(Class {
        name: name("any"),
        service: at.into(),
        permitted: Permitted::Anywhere,
        matched_by: ClassMatch::Host(service_name),
        client_can_set: false,
        priority: 0,
        demand: vec![Demand { group: 0.into(), load: LOAD }],
        provider_share_max: Bps::FULL,
        migration_cost,
        rate_limit: None,
    });
}

/// One-kilowatt spot instances everywhere, and no other costs.
pub(crate) fn synthetic_economics(fleet: &Fleet, tick: Millis) -> Economics {
    let pool = |at: usize| InstancePool {
        region: at.into(),
        list_price: from_dollars(ON_DEMAND),
        spot_share: Bps::FULL,
        spare: Bps::ZERO,
        watts: 1_000,
        carbon: None,
    };
    Economics {
        tick,
        pools: (0..fleet.regions.len()).filter(|at| !fleet.regions[*at].vantage_only).map(pool).collect(),
        workloads: (0..fleet.classes.len()).map(|class| Workload::compute_only(class.into(), LOAD)).collect(),
        ..Economics::default()
    }
}

/// A region in each zone, with every term of the full cost. Half of the services must stay in the first two zones' countries.
pub(crate) fn synthetic_world(zones: &[String], tick: Millis) -> Fleet {
    let providers = ["aws", "azure", "gcp"].into_iter().cycle();
    let sites: Vec<_> =
        zones.iter().zip(providers).map(|(zone, provider)| (site(provider, zone).0, country(zone))).collect();
    let mut fleet = synthetic(&sites, 0, &[MIGRATIONS, MIGRATIONS].concat(), tick);
    for class in &mut fleet.classes[..MIGRATIONS.len()] {
        class.name = name("eu");
        class.permitted = Permitted::Only(sites.iter().take(2).map(|(_, country)| *country).collect());
    }
    let tariff = |provider: usize| Tariff {
        provider: provider.into(),
        internet: vec![PriceTier { from_gb: 0, per_gb: from_dollars(0.08 + 0.01 * provider as f64) }],
        base_gb: 0,
        same_area: from_dollars(0.02),
        other_area: from_dollars(0.05),
        nat_per_gb: from_dollars(0.045),
        nat_hourly: from_dollars(0.045),
        dns_per_million: from_dollars(0.4),
        address_hourly: from_dollars(0.005),
        snapshot_per_gb: from_dollars(0.05),
        region: None,
        to_regions: Vec::new(),
        between_zones: None,
    };
    let workload = |class: usize| Workload {
        response_bytes: 4_096,
        nat_bytes: 512,
        dns_share: Bps::clamped(500),
        volume: 2 * GB,
        replication_bytes: GB / 4,
        replicas: vec![0.into()],
        overlap: Millis(120_000),
        latency_price: from_dollars(0.003),
        ..Workload::compute_only(class.into(), LOAD)
    };
    let tariffs = (0..3).map(tariff).collect();
    let workloads = (0..fleet.classes.len()).map(workload).collect();
    fleet.economics =
        Some(Economics { carbon_price: from_dollars(200.0), tariffs, workloads, ..synthetic_economics(&fleet, tick) });
    fleet
}
