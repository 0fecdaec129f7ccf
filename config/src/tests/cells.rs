//! Tests of the `Cell` document.

use super::*;

pub(super) const CELLS: &str = "\
apiVersion: tidegate/v1
kind: Cell
name: east
spec:
  providers: [aws]
  regions: [gcp/us-east4]
  clientGroups: [edge-us]
  servers: [https://10.0.0.2:8401, https://10.0.0.1:8401]
---
apiVersion: tidegate/v1
kind: Cell
name: west
spec:
  providers: [azure]
  regions: [gcp/europe-west1, gcp/europe-west4, gcp/asia-southeast1]
  clientGroups: [edge-de]
  servers: [https://west.example:8401]
";

fn with_cells(mut files: Vec<(String, String)>, cells: &str) -> Result<Loaded, Diagnostics> {
    files.push(("cells.yaml".to_owned(), cells.to_owned()));
    load_documents(files)
}

fn changed(from: &str, to: &str) -> Result<Loaded, Diagnostics> {
    assert!(CELLS.contains(from), "there is no `{from}`");
    with_cells(example_payroll(), &CELLS.replacen(from, to, 1))
}

fn cell(name: &str, spec: &str) -> String {
    format!("---\napiVersion: tidegate/v1\nkind: Cell\nname: {name}\nspec: {{ {spec} }}\n")
}

#[test]
fn cell_owns_its_regions_and_those_of_its_providers() {
    let Loaded { fleet, warnings, .. } = with_cells(example_payroll(), CELLS).unwrap();
    let east = fleet.cell("east").unwrap();
    let regions: Vec<String> = east.regions.iter().map(|r| fleet.regions[r.at()].name.to_string()).collect();
    assert_eq!(regions, ["aws/ap-southeast-1", "aws/eu-central-1", "aws/us-east-1", "gcp/us-east4"]);
    assert_eq!(east.servers, ["https://10.0.0.1:8401", "https://10.0.0.2:8401"]);
    assert_eq!((east.groups[0].as_str(), east.groups.len(), &fleet.local_cell), ("edge-us", 1, &None));
    assert_eq!(warnings, []);
}

#[test]
fn each_mistake_is_one_error() {
    for (from, to, expected) in [
        ("[aws]", "[awz]", "5: spec.providers: there is no Provider `awz`"),
        ("[gcp/us-east4]", "[gcp/us-east5]", "6: spec.regions: there is no Region"),
        ("[edge-us]", "[edge-uk]", "7: spec.clientGroups: there is no ClientGroup"),
        ("[gcp/us-east4]", "[]", "region gcp/us-east4 is in no cell"),
        ("[edge-us]", "[]", "client group edge-us is in no cell"),
        ("[edge-de]", "[edge-de, edge-us]", "16: spec.clientGroups: client group edge-us is also in Cell `east`"),
        ("west1,", "west1, aws/us-east-1,", "15: spec.regions: region aws/us-east-1 is also in Cell `east`"),
        ("[https://west.example:8401]", "[]", "17: spec.servers: the list is empty"),
        ("https://west.example:8401", "west.example:8401", "is not a server URL"),
        ("west.example:8401", "west.example", "is not a server URL"),
        ("west.example:8401", "west.example:8401/xds", "is not a server URL"),
        ("west.example:8401", "10.0.0.1:8401/", "server https://10.0.0.1:8401/ is also in Cell `east`"),
        ("clientGroups", "groups", "spec.groups: unknown key"),
    ] {
        let errors = changed(from, to).unwrap_err();
        assert!(errors.errors() == 1 && errors.to_string().contains(expected), "{expected}:\n{errors}");
    }
}

#[test]
fn at_most_sixteen_cells() {
    let spare = |i| cell(&format!("c{i}"), &format!("servers: ['https://[::1]:{}']", 8000 + i));
    let load = |more: u16| with_cells(example_payroll(), &(0..more).map(spare).fold(CELLS.to_owned(), |a, b| a + &b));
    assert_eq!(load(14).unwrap().fleet.cells.len(), 16);
    assert!(load(15).unwrap_err().to_string().contains("17 cells exceed the limit of 16"));
}

#[test]
fn one_site_needs_all_client_groups_in_one_cell() {
    let prices = EXAMPLE_PRICES.replacen("  perInstance:", "  oneSite: true\n  perInstance:", 1);
    let files = || [example_payroll(), vec![("prices.yaml".to_owned(), prices.clone())]].concat();
    // The example's share limit rules `oneSite` out too.
    let is_refused = |cells: &str| with_cells(files(), cells).unwrap_err().to_string().contains("each cell moves only");
    assert!(is_refused(CELLS));
    assert!(!is_refused(&CELLS.replace("[edge-us]", "[]").replace("[edge-de]", "[edge-de, edge-us]")));
}

#[test]
fn cell_with_client_groups_and_one_prober_is_a_warning() {
    let aws = cell("aws", "providers: [aws], clientGroups: [edge], servers: ['http://127.0.0.1:1']");
    let azure = cell("azure", "providers: [azure], servers: ['http://127.0.0.1:2']");
    let short = vec![("fleet.yaml".to_owned(), super::fleet::SHORT.to_owned())];
    let warnings = with_cells(short, &(aws + &azure)).unwrap().warnings;
    let lines: Vec<_> = warnings.iter().filter(|w| w.what.contains("fewer than two probers")).map(|w| w.line).collect();
    assert_eq!(lines, [Some(4)]);
}

#[test]
fn every_key_changes_the_revision_and_shows_in_the_comparison() {
    let old = with_cells(example_payroll(), CELLS).unwrap().fleet;
    assert_eq!(compare(&fleet(&[]), &old).added, ["Cell east", "Cell west"]);
    let swapped = CELLS.replace("edge-us", "other").replace("edge-de", "edge-us").replace("other", "edge-de");
    for (new, key) in [
        (changed("[aws]", "[aws, outside]"), "Cell east regions: "),
        (changed("west.example", "w.example"), "Cell west servers: "),
        (with_cells(example_payroll(), &swapped), "Cell east clientGroups: [edge-us] -> [edge-de]"),
    ] {
        let change = compare(&old, &new.unwrap().fleet);
        assert!(!change.same && change.changes[0].starts_with(key), "{change}");
    }
}

#[test]
fn narrowing_keeps_the_old_cells() {
    let old = with_cells(example_payroll(), CELLS).unwrap();
    let files = edited(&[(SERVICE, "permitted: [DE, NL]", "permitted: [DE]")]);
    let new = with_cells(files.clone(), &CELLS.replace("west.example", "w.example")).unwrap();
    let narrowing = Narrowing::between(&old.fleet, &new.fleet, false).unwrap();
    let narrowed = narrowing.apply((&old.fleet, &old.sources), (&new.fleet, &new.sources)).unwrap();
    assert_eq!(narrowed.fleet, with_cells(files, CELLS).unwrap().fleet);
}
