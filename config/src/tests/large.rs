//! Tests of fleets with more targets than a prober can probe at the full rate.

use super::*;
use tidegate_domain::{Endpoint, HealthCheck, RegionIx};

const REGIONS: [&str; 2] = ["aws/us-east-1", "azure/eastus"];
const HOSTS_PER_REGION: usize = 50;

/// A service with one endpoint on each host of each region. All such services share their hosts and their listener.
fn service(number: usize) -> String {
    let mut text = format!(
        "---\napiVersion: tidegate/v1\nkind: Service\nname: s{number}\nspec:\n  \
         listener: {{ name: many, address: 0.0.0.0, port: 20000 }}\n  domains: [s{number}.example]\n  endpoints:\n"
    );
    let port = 1_000 + number;
    for (network, region) in REGIONS.iter().enumerate() {
        for host in 0..HOSTS_PER_REGION {
            text += &format!("    - {{ region: {region}, host: 10.9.{network}.{host}, port: {port} }}\n");
        }
    }
    text
}

/// The example with 40 more services, and so with 4,018 endpoints.
fn large(edits: &[(&str, &str, &str)]) -> Vec<(String, String)> {
    let mut files = edited(edits);
    files.push(("many.yaml".to_owned(), (0..40).map(service).collect()));
    files
}

fn with_budget(budget: u32) -> Vec<(String, String)> {
    large(&[("policy.yaml", "settle: 10s", &format!("probeBudget: {budget}\n  settle: 10s"))])
}

fn sampled(fleet: &Fleet, region: RegionIx) -> Vec<&Endpoint> {
    let all = fleet.probing.sample.iter().map(|endpoint| &fleet.endpoints[endpoint.at()]);
    all.filter(|endpoint| endpoint.region == region).collect()
}

fn large_region(fleet: &Fleet) -> RegionIx {
    fleet.region(&RegionName::new(REGIONS[0]).unwrap()).unwrap()
}

fn sampled_addresses(fleet: &Fleet) -> BTreeSet<(String, u16)> {
    let all = fleet.probing.sample.iter().map(|endpoint| &fleet.endpoints[endpoint.at()]);
    all.map(|endpoint| (endpoint.host.clone(), endpoint.port)).collect()
}

#[test]
fn sample_is_spread_and_survives_the_removal_of_a_swept_endpoint() {
    let mut files = large(&[]);
    let before = load(files.clone()).fleet;
    assert!(before.targets() > HealthCheck::TARGETS_MAX);
    assert!(before.probing.sample.is_sorted());
    for region in (0..before.regions.len()).map(RegionIx::from) {
        let all = before.endpoints.iter().filter(|endpoint| endpoint.region == region).count();
        assert_eq!(sampled(&before, region).len(), all.min(16));
    }
    let chosen = sampled(&before, large_region(&before));
    assert_eq!(chosen.iter().map(|endpoint| endpoint.service).collect::<BTreeSet<_>>().len(), 16);
    assert_eq!(chosen.iter().map(|endpoint| &endpoint.host).collect::<BTreeSet<_>>().len(), 16);

    let addresses = sampled_addresses(&before);
    let is_swept = |host: &String| !addresses.contains(&(host.clone(), 1_000));
    let swept = (0..HOSTS_PER_REGION).map(|host| format!("10.9.0.{host}")).find(is_swept).unwrap();
    let line = format!("    - {{ region: {}, host: {swept}, port: 1000 }}\n", REGIONS[0]);
    let text = text_of(&mut files, "many.yaml");
    *text = text.replace(&line, "");
    let after = load(files).fleet;
    assert_eq!(after.endpoints.len(), before.endpoints.len() - 1);
    assert_eq!(sampled_addresses(&after), addresses);
}

#[test]
fn small_budget_shrinks_the_sample_to_half_of_it() {
    let fleet = load(with_budget(140)).fleet;
    assert!((5..16).contains(&sampled(&fleet, large_region(&fleet)).len()));
    assert!(fleet.full_rate_probes(&fleet.probing.sample) <= 70);
}

#[test]
fn budget_below_the_smallest_sample_is_refused() {
    let errors = load_documents(with_budget(20)).map(drop).unwrap_err();
    assert_eq!(errors.errors(), 1, "{errors}");
    assert!(errors.to_string().contains("spec.probeBudget: a budget of 20 probes per second leaves nothing"));
    let errors = load_documents(with_budget(1)).map(drop).unwrap_err().to_string();
    assert!(errors.contains("of 1 probe per second") && errors.contains("so that half is left"), "{errors}");
}

#[test]
fn budget_changes_the_revision_but_gives_a_small_fleet_no_sample() {
    let plain = fleet(&[]);
    let budgeted = fleet(&[("policy.yaml", "settle: 10s", "probeBudget: 1\n  settle: 10s")]);
    assert!(!plain.probing.has_sweep() && !budgeted.probing.has_sweep());
    assert_ne!(plain.revision, budgeted.revision);
    assert_eq!(compare(&plain, &budgeted).changes, ["Rules probeBudget: none -> 1"]);
    assert_one_diagnostic(&[("policy.yaml", "settle: 10s", "probeBudget: 0\n  settle: 10s")], "write 1 to 1000000");
}

#[test]
fn services_with_the_same_domain_get_one_error_each() {
    let with_same_domain = |number: usize| service(number).replace(&format!("s{number}.example"), "same.example");
    let mut files = example_payroll();
    files.push(("many.yaml".to_owned(), (0..5).map(with_same_domain).collect()));
    let errors = load_documents(files).map(drop).unwrap_err();
    assert_eq!(errors.errors(), 4, "{errors}");
}

#[test]
fn every_cell_has_the_sample_and_the_revision_of_the_whole_fleet() {
    let mut files = large(&[]);
    files.push(("cells.yaml".to_owned(), super::cells::CELLS.to_owned()));
    let fleet = load_documents(files).unwrap().fleet;
    assert!(fleet.probing.has_sweep() && fleet.cells.len() == 2);
    for cell in &fleet.cells {
        let own = fleet.for_cell(&cell.name, &[]);
        assert_eq!((&own.probing, own.revision, &own.cells), (&fleet.probing, fleet.revision, &fleet.cells));
    }
}
