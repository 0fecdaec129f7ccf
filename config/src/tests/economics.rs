//! Tests of cost documents: units, contradictions, built-in tariffs, and that every key affects the revision and the
//! diff.

use super::{GATEWAY, SERVICE, edited, load};
use crate::{Diagnostics, EXAMPLE_PRICES, Loaded, compare, example_payroll, load_dir, load_documents, shipped_tariffs};
use tidegate_domain::{GB, Millis, PicoDollars, RegionName};

const OWN_TARIFF: &str = "---\napiVersion: tidegate/v1\nkind: Tariff\nname: aws\nspec:\n  \
    internet: { price: $0.04, tiers: [{ from: 1 TB, price: $0.03 }], source: contract, date: 2026-03-01 }\n";

fn priced(from: &str, to: &str) -> Result<Loaded, Diagnostics> {
    let text = format!("{EXAMPLE_PRICES}{OWN_TARIFF}");
    assert!(text.contains(from), "there is no `{from}`");
    load_documents([example_payroll(), vec![("prices.yaml".to_owned(), text.replacen(from, to, 1))]].concat())
}

#[test]
fn example_revisions_are_stable() {
    let revision = |name: &str| {
        let loaded = load_dir(&std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("examples").join(name)).unwrap();
        assert_eq!(loaded.warnings, []);
        loaded.fleet.revision.to_string()
    };
    let with_prices = |prices: String| {
        load([edited(&[(SERVICE, GATEWAY, "")]), vec![("prices.yaml".to_owned(), prices)]].concat())
            .fleet
            .revision
            .to_string()
    };
    assert_eq!(revision("payroll"), "86bcabd88c77");
    let priced = load([example_payroll(), vec![("prices.yaml".to_owned(), EXAMPLE_PRICES.to_owned())]].concat());
    assert_eq!(revision("payroll-priced"), priced.fleet.revision.to_string());
    // These hashes are of releases whose example named no gateway.
    assert_eq!(with_prices(EXAMPLE_PRICES.replace("2026-12.3", "2026-12.2")), "c1c1486ee0cc");
    let released = EXAMPLE_PRICES.replace("2026-12.3", "2026-12").replace("paybackWindow", "# paybackWindow");
    assert_eq!(with_prices(released), "dbf0e1f93721");
}

/// The priced example with the tariffs of `edition`, in which the region `from` is renamed to `to`.
fn with_region(edition: &str, from: &str, to: &str) -> Loaded {
    let mut files = example_payroll();
    files.push(("prices.yaml".to_owned(), EXAMPLE_PRICES.replace("2026-12.3", edition)));
    for (_, text) in &mut files {
        *text = text.replace(from, to);
    }
    load_documents(files).unwrap()
}

#[test]
fn google_prices_transfers_from_europe_by_their_destination() {
    for (destination, expected) in [("gcp/asia-southeast1", "$0.08"), ("gcp/australia-southeast1", "$0.10")] {
        let fleet = with_region("2026-12.3", "gcp/asia-southeast1", destination).fleet;
        let region = |name: &str| fleet.region(&RegionName::new(name).unwrap()).unwrap();
        let source = region("gcp/europe-west4");
        let tariff = fleet.economics.as_ref().unwrap().tariff(fleet.provider_of(source), source).unwrap();
        let (_, price) = tariff.to_regions.iter().find(|(to, _)| *to == region(destination)).unwrap();
        assert_eq!(price.to_string(), expected);
    }
}

#[test]
fn region_outside_the_us_and_europe_has_its_own_row_or_a_warning() {
    let warnings = |edition: &str, region: &str| {
        let loaded = with_region(edition, "aws/ap-southeast-1", region);
        let all = loaded.warnings.iter().map(ToString::to_string);
        all.filter(|warning| warning.contains("spec.tariffs")).collect::<String>()
    };
    for region in ["aws/ap-south-2", "aws/il-central-1", "aws/ap-southeast-5"] {
        assert_eq!(warnings("2026-12.3", region), "");
        assert!(warnings("2026-12.2", region).contains("write `2026-12.3`"), "{region}");
    }
    let unknown = warnings("2026-12.3", "aws/ap-southeast-7");
    assert!(unknown.contains("declare a Tariff named `aws/ap-southeast-7`"), "{unknown}");
}

#[test]
fn units_parse_and_fleet_tariffs_override_built_in_ones() {
    let loaded = priced("1 GB", "1.5 TiB").unwrap();
    let economics = loaded.fleet.economics.unwrap();
    let (eu, aws, pool) = (&economics.workloads[0], &economics.tariffs[0], &economics.pools[1]);
    assert_eq!((eu.volume, eu.response_bytes, economics.tick), (1_536 * GB, 4_096, Millis(60_000)));
    assert_eq!((pool.watts, pool.carbon), (120, Some(350_000)));
    let tiers: Vec<_> = aws.internet.iter().map(|tier| format!("{} {}", tier.from_gb, tier.per_gb)).collect();
    assert_eq!(tiers, ["0 $0.04", "1024 $0.03"]);
    assert_eq!((aws.base_gb, aws.nat_per_gb), (100, PicoDollars(45_000_000_000)));
    assert_eq!(loaded.tariffs[0].source, "contract");
    assert_eq!(loaded.tariffs[1..27], shipped_tariffs()[1..27]);
}

#[test]
fn regional_prices_override_the_providers_and_a_contract_overrides_both() {
    let prices = |loaded: Loaded| {
        let (fleet, region) = (&loaded.fleet, RegionName::new("aws/ap-southeast-1").unwrap());
        let region = fleet.region(&region).unwrap();
        let tariff = fleet.economics.as_ref().unwrap().tariff(fleet.provider_of(region), region).unwrap();
        let internet = tariff.internet.iter().find(|tier| tier.per_gb > PicoDollars::ZERO).unwrap().per_gb;
        format!("{internet} {} {} {}", tariff.other_area, tariff.nat_per_gb, tariff.between_zones.unwrap())
    };
    assert_eq!(prices(priced(OWN_TARIFF, "").unwrap()), "$0.12 $0.09 $0.0450 $0.02");
    assert_eq!(prices(priced("", "").unwrap()), "$0.04 $0.09 $0.0450 $0.02");
    let regional = OWN_TARIFF.replace("name: aws", "name: aws/ap-southeast-1").replace("$0.04", "$0.05");
    assert_eq!(prices(priced(OWN_TARIFF, &format!("{OWN_TARIFF}{regional}")).unwrap()), "$0.05 $0.09 $0.0450 $0.02");
}

#[test]
fn every_key_changes_the_revision_and_is_one_line_of_the_diff() {
    let old = priced("", "").unwrap().fleet;
    for (from, to, line) in [
        ("$100", "$101", "Economics carbonPrice: $100.00 -> $101.00"),
        ("average-lifecycle", "marginal", "carbonMethod"),
        ("$100", "$100\n  tick: 5min", "tick"),
        ("$100", "$100\n  tick: 1min\n  hour: 10min", "hour"),
        ("$0.40", "$0.400001", "Pool aws/eu-central-1 listPrice: $0.40 -> $0.400001"),
        ("80 %", "70 %", "spotShare"),
        ("10 %", "11 %", "spare"),
        ("120 W", "121 W", "power"),
        (", carbon: 350 g/kWh", "", "carbon: 350.000 g/kWh -> none"),
        ("5 rps", "6 rps", "perInstance"),
        ("4 KB", "4097 B", "Workload payroll/eu response: 4 KB -> 4097 B"),
        ("512 B", "0 B", "nat: 512 B -> 0 B"),
        ("2 %", "3 %", "dnsShare"),
        ("addresses: 2", "addresses: 3", "addresses"),
        ("1 GB", "2 GB", "volume"),
        ("[aws/eu-central-1]", "[azure/westeurope]", "replicas"),
        ("200 MB", "1 GB", "replicationPerHour"),
        ("8min", "9min", "overlap"),
        ("8min", "8min\n  behindNat: true", "behindNat"),
        ("8min", "8min\n  replicationCpu: 5 %", "replicationCpu"),
        ("8min", "8min\n  latencyPrice: $1", "latencyPrice"),
        ("8min", "8min\n  rttMax: 50ms", "rttMax"),
        ("8min", "8min\n  rttMeanMax: 50ms", "rttMeanMax"),
        ("8min", "8min\n  betweenZones: 2 KB", "betweenZones"),
        ("8min", "8min\n  carbonCeiling: 300 g/kWh", "carbonCeiling"),
        ("Window: 4h", "Window: 5h", "paybackWindow"),
        ("$200", "$0", "Budget payroll moves"),
        ("$15000", "$300", "total"),
        ("1 TB", "2 TB", "Tariff aws internet"),
        ("  internet:", "  baseVolume: 5 TB\n  internet:", "baseVolume"),
        ("  internet:", "  dns: { price: $1, source: x, date: 2026-01-01 }\n  internet:", "dns: $0.40 -> $1.00"),
    ] {
        let change = compare(&old, &priced(from, to).unwrap().fleet);
        // Regional tariffs inherit their provider's rows.
        let own: Vec<_> = change.changes.iter().filter(|line| !line.contains("Tariff aws/")).collect();
        assert!(!change.same && own.len() == 1 && own[0].contains(line), "{to}: {change}");
    }
    assert!(compare(&old, &priced("2026-03-01", "2026-04-01").unwrap().fleet).same);
}

#[test]
fn invalid_values_are_reported_with_their_key() {
    let general = EXAMPLE_PRICES.split("---").next().unwrap();
    for (from, to, expected) in [
        (general, "", "requires a document of kind Economics"),
        ("tariffs: 2026-12.3", "tariffs: latest", "prices.yaml:7: spec.tariffs: there is no built-in table `latest`"),
        ("$100", "$100\n  tick: 0s", "spec.tick"),
        ("$100", "$100\n  tick: 16min", "spec.tick"),
        ("$100", "$100\n  hour: 0s", "spec.hour"),
        ("Window: 4h", "Window: 0s", "spec.paybackWindow: 0 ms is out of range"),
        ("name: aws\n", "name: aws/ap-south-east-1\n", "did you mean `aws/ap-southeast-1`"),
        ("  internet:", "  alsoFor: [aws/mars-1]\n  internet:", "spec.alsoFor"),
        (
            "  internet:",
            "  toRegion: { gcp/mars: { price: $1, source: x, date: 2026-01-01 } }\n  internet:",
            "spec.toRegion",
        ),
        ("average-lifecycle", "market", "spec.carbonMethod"),
        ("name: aws/us-east-1", "name: aws/us-east-2", "did you mean `aws/us-east-1`"),
        ("name: aws/us-east-1", "name: outside/frankfurt", "vantage-only"),
        ("$0.40", "$0", "every spot price would be rejected"),
        (", power: 120 W", "", "spec.power: required"),
        ("350 g/kWh", "3500 g/kWh", "spec.carbon"),
        ("payroll/apac", "payroll/apec", "did you mean `payroll/apac`"),
        ("5 rps", "0 rps", "spec.perInstance"),
        ("512 B", "0.1 KB", "spec.nat"),
        ("8min", "8min\n  oneSite: true", "the class allows 60 %"),
        ("8min", "8min\n  rttMax: 0ms", "spec.rttMax"),
        ("[aws/eu-central-1]", "[gcp/europe-west1]", "is in BE, which the class does not permit"),
        ("[aws/eu-central-1]", "[]", "no replicas to send it to"),
        ("$15000", "$100", "spec.moves"),
        ("1 TB", "0 GB", "spec.internet.tiers[0]"),
        ("  internet:", "  nat:", "only `internet` has tiers"),
        ("2026-03-01", "2026-02-30", "spec.internet.date"),
    ] {
        let errors = priced(from, to).map(drop).expect_err(to);
        assert!(errors.errors() == 1 && errors.to_string().contains(expected), "{to}: {errors}");
    }
    for (from, to, expected) in [
        ("tariffs: 2026-12.3", "tariffs: none", "`azure` has no tariff"),
        (EXAMPLE_PRICES.split("---").nth(1).unwrap(), "\n", "`aws/eu-central-1` has no pool"),
        (", overlap: 10min", "", "a move costs nothing"),
        ("$100", "$100\n  hour: 1min", "rehearsal"),
    ] {
        let warnings = priced(from, to).unwrap().warnings;
        assert!(warnings.iter().any(|w| w.to_string().contains(expected)), "{to}: {warnings:?}");
    }
    let old_edition = vec![("prices.yaml".to_owned(), EXAMPLE_PRICES.replace("2026-12.3", "2026-12"))];
    let warnings = load_documents([example_payroll(), old_edition].concat()).unwrap().warnings;
    let regions = ["`aws/ap-southeast-1`", "`gcp/asia-southeast1`"];
    assert_eq!(warnings.len(), regions.len(), "{warnings:?}");
    assert!(regions.iter().all(|region| warnings.iter().any(|w| w.to_string().contains(region))), "{warnings:?}");
}
