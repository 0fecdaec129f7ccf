//! Tests of whole configurations: the example, error reporting, revisions, the reload guard and the schema.

mod access;
mod aliases;
mod applications;
mod batches;
mod cells;
mod check_options;
mod corpus;
mod defaults;
mod dns;
mod economics;
mod files;
mod fleet;
mod hops;
mod kubernetes;
mod large;
mod modes;
mod narrowing;
mod proxies;
mod public_edge;
mod raw_paths;
mod residency;
mod revisions;
mod upstream;
mod user_path;
mod yaml;

use super::*;
use proptest::prelude::*;
use std::collections::BTreeSet;
use tidegate_domain::{Bps, CheckKind, Millis, Region, RegionName, Revision};

const SERVICE: &str = "service.yaml";
/// The part of the examples' listeners that names their gateway.
const GATEWAY: &str = ", trustedHops: [10.0.9.0/24]";

/// The text of one of `files`.
fn text_of<'a>(files: &'a mut [(String, String)], name: &str) -> &'a mut String {
    &mut files.iter_mut().find(|file| file.0 == name).expect("a file of the example").1
}

fn example_text(name: &str) -> String {
    text_of(&mut example_payroll(), name).clone()
}

/// Loads a configuration that must be valid.
fn load(files: Vec<(String, String)>) -> Loaded {
    load_documents(files).unwrap_or_else(|errors| panic!("{errors}"))
}

/// The fleet of the example after `edits`.
fn fleet(edits: &[(&str, &str, &str)]) -> Fleet {
    load(edited(edits)).fleet
}

/// The example with `from` replaced by `to` in `file`. Panics if `from` is missing, so that tests cannot go stale.
fn edited(edits: &[(&str, &str, &str)]) -> Vec<(String, String)> {
    let mut files = example_payroll();
    for (file, from, to) in edits {
        let text = text_of(&mut files, file);
        assert!(text.contains(from), "{file} has no `{from}`");
        *text = text.replacen(from, to, 1);
    }
    files
}

fn diagnostics(edits: &[(&str, &str, &str)]) -> Vec<String> {
    match load_documents(edited(edits)) {
        Ok(loaded) => loaded.warnings.iter().map(|w| format!("warning {w}")).collect(),
        Err(errors) => errors.diagnostics.iter().map(ToString::to_string).collect(),
    }
}

#[track_caller]
fn assert_one_diagnostic(edits: &[(&str, &str, &str)], expected: &str) {
    let got = diagnostics(edits);
    assert!(got.len() == 1 && got[0].contains(expected), "expected one diagnostic with `{expected}`, got {got:#?}");
}

#[test]
fn example_has_no_diagnostics() {
    let loaded = load(example_payroll());
    assert_eq!(loaded.warnings, []);
    let fleet = &loaded.fleet;
    assert_eq!((fleet.providers.len(), fleet.regions.len(), fleet.endpoints.len()), (4, 10, 18));
    assert_eq!((fleet.vantages.len(), fleet.references.len(), fleet.groups.len()), (8, 3, 2));
    let classes: Vec<String> = (0..5).map(|i| fleet.class_name(i.into())).collect();
    assert_eq!(classes, ["payroll/eu", "payroll/us-ca", "payroll/us", "payroll/apac", "payroll/open"]);
    assert_eq!(fleet.classes[0].provider_share_max, Bps::clamped(6_000));
    assert_eq!(fleet.rules.min_dwell, Millis(1_800_000));
    assert_eq!(fleet.services[0].routes[0].timeout, Millis(0));
    let total: u64 = fleet.classes.iter().flat_map(|c| &c.demand).map(|d| d.load.0).sum();
    assert_eq!(total, 400_000);
}

/// Verifies the example's claim that every class still fits after losing any provider.
#[test]
fn example_survives_loss_of_any_provider() {
    let fleet = fleet(&[]);
    for lost in 0..fleet.providers.len() {
        let usable = |r: &Region| if r.provider.at() == lost { 0 } else { r.safe_utilisation.of(r.capacity.0) };
        let mut headroom: Vec<u64> = fleet.regions.iter().map(usable).collect();
        // The strictest classes come first, and each takes capacity where it is permitted.
        for (i, class) in fleet.classes.iter().enumerate() {
            let mut need: u64 = class.demand.iter().map(|d| d.load.0).sum();
            for (_, left) in headroom.iter_mut().enumerate().filter(|(r, _)| fleet.permits(i.into(), (*r).into())) {
                let take = need.min(*left);
                need -= take;
                *left -= take;
            }
            assert_eq!(need, 0, "class {} without provider {lost}", class.name);
        }
    }
}

#[test]
fn belgium_is_the_cheapest_and_aws_the_cheapest_of_the_permitted() {
    let fleet = fleet(&[]);
    let serving: Vec<_> = fleet.regions.iter().filter(|r| !r.vantage_only).collect();
    let cheapest = serving.iter().min_by_key(|r| r.cost_per_million).expect("regions");
    assert_eq!(cheapest.name, RegionName::new("gcp/europe-west1").expect("name"));
    for class in fleet.classes.iter().filter(|c| c.name.as_str() != "open") {
        let permitted = serving.iter().filter(|r| class.permitted.contains(r.jurisdiction));
        let cheapest = permitted.min_by_key(|r| r.cost_per_million).expect("a region");
        assert_eq!(cheapest.name.provider.as_str(), "aws", "{}", class.name);
    }
}

#[test]
fn all_errors_are_reported_at_once() {
    let got = diagnostics(&[
        ("clients.yaml", "area: america, jurisdiction: US", "area: america, jurisdiction: US, zoneless: true"),
        ("places.yaml", "SG, area: asia, capacity: 160 rps", "SG, area: asia, capacity: 0 rps"),
        ("places.yaml", "[[asia], [europe, america]]", "[[europe], [america]]"),
        ("places.yaml", "capacity: 120 rps", "capacity: 120 requests"),
        ("policy.yaml", "shareCap: 34 %", "shareCap: 134 %"),
        ("policy.yaml", "files: [policy/residency.rego]", "files: [policy/residenz.rego]"),
        ("senses.yaml", "127.0.53.1:9000", "127.0.33.101:9000"),
        ("senses.yaml", "region: aws/us-east-1", "region: aws/us-east-9"),
        (SERVICE, "unhealthyAfter: 2", "unhealthyAfter: 0"),
        (SERVICE, "timeout: 400ms", "timeout: 1400ms"),
        (SERVICE, "permitted: [DE, NL]", "permitted: []"),
        (SERVICE, "value: us-ca }", "value: us }"),
        (SERVICE, "edge-de: 45 rps, edge-us: 65 rps", "edge-df: 45 rps, edge-us: 65 rps"),
        (SERVICE, "region: azure/eastus", "region: outside/frankfurt"),
    ]);
    let expected = [
        "clients.yaml:11: spec.zoneless: unknown key `zoneless`; use one of `addresses`, `area`, `hostname`",
        "spec.capacity: a region with a capacity of 0 can serve no traffic",
        "spec.rings: the first ring does not contain `asia` itself",
        "spec.capacity: cannot parse `120 requests`; write a load such as `200 rps`, three decimals at most",
        "spec.shareCap: cannot parse `134 %`",
        "spec.files[0]: there is no file `policy/residenz.rego`",
        "spec.address: the reference is inside the fleet: vantage `gcp-2` has the same host",
        "spec.region: there is no Region `aws/us-east-9`",
        "spec.healthCheck.unhealthyAfter: the count must not be 0; write 1 or more",
        "spec.healthCheck.timeout: 1.4 s is more than twice the interval of 500 ms: probes would pile up",
        "spec.classes[0].permitted: an empty set permits no region",
        "spec.classes[2].match: class `us-ca` has the same match: this class is unreachable",
        "spec.classes[2].demand.edge-df: there is no ClientGroup `edge-df`",
        "spec.endpoints[8].region: `outside/frankfurt` is a vantage-only region",
        "policy/residency.rego: no Policy lists this file",
    ];
    for fragment in expected {
        assert!(got.iter().any(|line| line.contains(fragment)), "missing: {fragment}\ngot {got:#?}");
    }
    assert_eq!(got.len(), expected.len(), "{got:#?}");
}

#[test]
fn diagnostic_shows_file_line_key_problem_and_hint() {
    let got = diagnostics(&[(SERVICE, "interval: 500ms", "intervall: 500ms")]);
    assert_eq!(got, ["service.yaml:20: spec.healthCheck.intervall: unknown key `intervall`; did you mean `interval`?"]);
    let got = diagnostics(&[(SERVICE, "unhealthyAfter: 2", "unhealthyAfter: two")]);
    assert!(got[0].starts_with("service.yaml:22: spec.healthCheck.unhealthyAfter: "), "{got:?}");
}

#[test]
fn structural_errors_do_not_hide_other_documents() {
    let got = diagnostics(&[
        ("places.yaml", "kind: Region\nname: aws/us-east-1", "kind: Regio\nname: aws/us-east-1"),
        ("senses.yaml", "gossip: \"127.0.11.101:7946\"", "gossip: 7946"),
        ("clients.yaml", "apiVersion: tidegate/v1", "apiVersion: tidegate/v0"),
    ]);
    assert!(got.iter().any(|line| line.contains("unknown kind `Regio`; did you mean `Region`?")), "{got:#?}");
    assert!(got.iter().any(|line| line.contains("unknown version `tidegate/v0`")), "{got:#?}");
    assert!(got.iter().any(|line| line.contains("`7946` is not a valid address")), "{got:#?}");
    // These errors cause no dangling references.
    assert_eq!(got.len(), 3, "{got:#?}");
}

#[test]
fn broken_yaml_gives_one_error() {
    let got = diagnostics(&[("clients.yaml", "spec: { area: europe, jurisdiction: DE }", "spec: { area: europe")]);
    assert_eq!(got.len(), 1, "{got:#?}");
    assert!(got[0].starts_with("clients.yaml:"), "{got:#?}");
}

#[test]
fn each_semantic_error_is_detected() {
    for (from, to, expected) in [
        ("domains: [payroll.example]", "domains: [Payroll.example]", "is not a valid domain"),
        ("prefix: /stream", "prefix: /", "unreachable: the earlier prefix `/` matches all such requests"),
        ("perTryTimeout: 250ms", "perTryTimeout: 6s", "exceeds the request timeout"),
        ("port: 10000", "port: 0", "0 is not a valid port"),
        ("host: 127.0.34.12", "host: 127.0.34.11", "is already used by endpoint `payroll-gcp-asia-southeast1-0`"),
        ("region: azure/eastus", "region: outside/frankfurt", "is a vantage-only region"),
        ("interval: 500ms", "interval: 5ms", "would flood the endpoint"),
        ("interval: 500ms", "interval: 11m", "an interval of 11 min is too long"),
        ("timeout: 400ms", "timeout: 5ms", "too short for any network"),
        ("path: /healthz", "path: /health z", "not allowed in an HTTP request line"),
        ("  routes:", "  unmatched: eux\n  routes:", "the service has no class `eux`; did you mean `eu`?"),
        (
            "header: { name: x-residency-class, value: open }",
            "header: { name: x-other, value: open }",
            "can match the same request",
        ),
    ] {
        assert_one_diagnostic(&[(SERVICE, from, to)], expected);
    }
    let elsewhere = diagnostics(&[(SERVICE, "permitted: [US]", "permitted: [FR]")]);
    assert!(elsewhere.iter().any(|line| line.contains("no region with endpoints")), "{elsewhere:#?}");
    let slow = [(SERVICE, "interval: 500ms", "interval: 60s"), (SERVICE, "timeout: 400ms", "timeout: 61s")];
    assert_one_diagnostic(&slow, "is too long to detect an outage");
    assert_one_diagnostic(&[("senses.yaml", "127.0.41.102:7946", "127.0.41.101:7946")], "has the same gossip address");
    let same_name = ("senses.yaml", "name: outside-2", "name: outside-1");
    assert_one_diagnostic(&[same_name], "is declared twice, first at senses.yaml:35");
    assert_one_diagnostic(&[("policy.yaml", "settle: 10s", "settle: 0s")], "a duration of 0 would disable the rule");
    let no_cost =
        ("places.yaml", "area: asia, capacity: 160 rps, costPerMillion: $0.34", "area: asia, capacity: 160 rps");
    assert_one_diagnostic(&[no_cost], "spec.costPerMillion: missing");
    let freeze = "freeze: [{ from: 2026-12-27T00:00:00Z, until: 2026-12-24T00:00:00Z, reason: x }]\n  settle: 10s";
    assert_one_diagnostic(&[("policy.yaml", "settle: 10s", freeze)], "the window ends before it begins");
}

/// Loads the example with the given class and endpoint in block style, and returns the diagnostics.
fn block_style(class: &str, endpoint: &str) -> String {
    let mut files = example_payroll();
    let text = text_of(&mut files, SERVICE);
    let (head, rest) = text.split_once("  classes:\n").expect("classes");
    let (_, endpoints) = rest.split_once("  endpoints:\n").expect("endpoints");
    *text = format!("{head}  classes:\n{class}  endpoints:\n{endpoint}{endpoints}");
    load_documents(files)
        .map_or_else(|f| f.to_string(), |l| l.warnings.iter().map(|w| format!("warning: {w}\n")).collect())
}

#[test]
fn semantic_errors_point_at_the_key() {
    let first = example_text(SERVICE).lines().position(|line| line == "  classes:").unwrap() + 2;
    let class = "    - name: eu\n      priority: 0\n      permitted:\n        - DE\n        - NL\n      match:\n        header:\n          name: x\n          value: eu\n      clientCanSet: false\n      demand:\n        edge-us: 1 rps\n      providerShareMax: 20 %\n    - name: open\n      permitted: [anywhere]\n      priority: 1\n      clientCanSet: true\n      match:\n        header: { name: y, value: b }\n";
    let endpoint = "    - name: other\n      host: 127.0.11.11\n      port: 8080\n      region: outside/frankfurt\n";
    let got = block_style(class, endpoint);
    for (offset, key) in [
        (11, "spec.classes[0].demand.edge-us: clients of `edge-us` are in US"),
        (12, "spec.classes[0].providerShareMax: 20 %"),
        (18, "spec.classes[1].match: class `eu` can match the same request"),
        (23, "spec.endpoints[0].region: `outside/frankfurt` is a vantage-only region"),
    ] {
        let expected = format!("service.yaml:{}: {key}", first + offset);
        assert!(got.contains(&expected), "missing {expected}\ngot\n{got}");
    }
}

#[test]
fn fleet_wide_errors_point_at_last_document_of_the_kind() {
    let last = example_text("senses.yaml").lines().position(|line| line == "name: reference-3").unwrap() + 1;
    let moved = ["network: south", "network: west"].map(|from| ("senses.yaml", from, "network: north"));
    assert_one_diagnostic(&moved, &format!("senses.yaml:{last}: Reference: all references are in one network"));
}

#[test]
fn class_header_that_proxies_remove_is_refused() {
    for name in ["x-envoy-internal", "x-forwarded-client-cert", "te"] {
        let errors = diagnostics(&[(SERVICE, "name: x-residency-class", &format!("name: {name}"))]).concat();
        assert!(errors.contains(&format!("match.header.name: proxies remove or rewrite `{name}`")), "{errors}");
    }
}

#[test]
fn countries_are_those_of_iso_3166() {
    for (to, expected) in [
        ("permitted: [DE, NL, UK]", "spec.classes[0].permitted[2]: `UK` is not a country code; did you mean `GB`?"),
        ("permitted: [DE, NL, XX]", "`XX` is not a country code; write a two-letter upper-case ISO 3166-1 code"),
    ] {
        assert_one_diagnostic(&[(SERVICE, "permitted: [DE, NL]", to)], expected);
    }
    let lower_case = ("clients.yaml", "jurisdiction: DE", "jurisdiction: de");
    assert_one_diagnostic(&[lower_case], "`de` is not a country code; write it in upper case: `DE`");
    assert_one_diagnostic(&[("places.yaml", "jurisdiction: BE", "jurisdiction: EU")], "the EU is not a country");
}

#[test]
fn single_reference_in_second_network_warns() {
    let expected = "spec.network: without reference `reference-1`, all others are in one network";
    assert_one_diagnostic(&[("senses.yaml", "network: west", "network: south")], expected);
}

#[test]
fn number_errors_are_readable() {
    let expected = "spec.endpoints[1].port: invalid value; write a number from 1 to 65535";
    assert_one_diagnostic(&[(SERVICE, "host: 127.0.11.12, port: 8080", "host: 127.0.11.12, port: 100000")], expected);
    let expected = "spec.routes[1].retries: invalid value; write a whole number from 0 to 255";
    assert_one_diagnostic(&[(SERVICE, "retries: 7", "retries: 400")], expected);
    let edit = (SERVICE, "clientCanSet: false\n      priority: 2", "clientCanSet: maybe\n      priority: 2");
    assert_one_diagnostic(&[edit], "spec.classes[4].clientCanSet: ");
}

#[test]
fn warnings_do_not_reject_the_configuration() {
    let without_belgium = (SERVICE, "permitted: [anywhere]", "permitted: [US, DE, NL, SG]");
    assert_one_diagnostic(&[without_belgium], "warning service.yaml:");
    assert_one_diagnostic(&[(SERVICE, "demand: { edge-de: 90 rps }", "demand: { edge-us: 90 rps }")], "get HTTP 451");
    let expected = "30 % at each of 3 providers adds up to less than 100 %";
    assert_one_diagnostic(&[(SERVICE, "providerShareMax: 60 %", "providerShareMax: 30 %")], expected);
}

#[test]
fn too_few_vantages_and_references_are_rejected() {
    let mut files = example_payroll();
    let text = text_of(&mut files, "senses.yaml");
    let remaining: Vec<_> = text.split("---\n").filter(|d| d.contains("name: reference-1")).collect();
    *text = remaining.join("---\n");
    let got = load_documents(files).expect_err("too few").diagnostics;
    let got: Vec<String> = got.iter().map(ToString::to_string).collect();
    assert!(got.iter().any(|line| line.contains("the fleet has no vantage")), "{got:#?}");
    assert!(got.iter().any(|line| line.contains("1 reference is too few")), "{got:#?}");
}

#[test]
fn listeners_do_not_clash() {
    let second = |listener: &str, domain: &str| {
        let mut files = example_payroll();
        let text = example_text(SERVICE);
        let text = text.replace("name: payroll\n", "name: people\n").replace("payroll.example", domain);
        files.push(("people.yaml".to_owned(), text.replace("name: public, address: 0.0.0.0, port: 10000", listener)));
        load_documents(files).map_or_else(|f| f.to_string(), |_| String::new())
    };
    let same_port = second("name: other, address: 127.0.0.1, port: 10000", "a.example");
    assert!(same_port.contains("is already used by listener"));
    let same_name = second("name: public, address: 0.0.0.0, port: 10001", "a.example");
    assert!(same_name.contains("use the same address and port"));
    assert!(second("name: public, address: 0.0.0.0, port: 10000", "payroll.example").contains("on the same listener"));
    assert_eq!(second("name: public, address: 0.0.0.0, port: 10000", "a.example"), "");
}

#[test]
fn a_directory_is_read_and_an_empty_one_refused() {
    let dir = tempfile::tempdir().expect("temporary folder");
    assert!(load_dir(dir.path()).expect_err("empty").to_string().contains("there is no configuration here"));
    for (path, text) in example_payroll() {
        let path = dir.path().join(path);
        std::fs::create_dir_all(path.parent().expect("parent")).expect("folder");
        std::fs::write(path, text).expect("file");
    }
    let loaded = load_dir(dir.path()).unwrap_or_else(|f| panic!("{f}"));
    assert_eq!(loaded, load(example_payroll()));
    std::fs::write(dir.path().join("bad.yaml"), [0xff_u8]).expect("file");
    assert!(load_dir(dir.path()).expect_err("not UTF-8").to_string().contains("bad.yaml: cannot be read"));
}

#[test]
fn revision_depends_only_on_content() {
    let base = fleet(&[]);
    // Put every document in its own file, in reverse order, with extra comments and blank lines.
    let mut files: Vec<(String, String)> = Vec::new();
    for (path, text) in example_payroll() {
        if path.ends_with(".rego") {
            files.push((path, text));
            continue;
        }
        for (i, document) in text.split("---\n").enumerate() {
            files.push((format!("{:03}-{path}", 900 - files.len() - i), format!("\n# moved\n---\n{document}\n\n")));
        }
    }
    assert_eq!(base, load(files).fleet);
    let with_cost = |cost| fleet(&[("places.yaml", "costPerMillion: $0.30", cost)]);
    assert_ne!(base.revision, with_cost("costPerMillion: $0.300000000001").revision);
    assert_eq!(base, with_cost("costPerMillion: $0.3"));
}

#[test]
fn reload_with_large_removals_is_rejected() {
    let old = fleet(&[]);
    assert!(compare(&old, &old).same);
    let without = |count: usize| {
        let text = example_text(SERVICE);
        let endpoints = text.split_inclusive('\n').filter(|l| l.contains("- { region:") && l.contains(".12, port"));
        fleet(&endpoints.take(count).map(|line| (SERVICE, line, "")).collect::<Vec<_>>())
    };
    assert_eq!(guard(&compare(&old, &without(4)), false), Ok(()));
    let change = compare(&old, &without(5));
    assert_eq!(change.removed_endpoints.len(), 5);
    let refused = guard(&change, false).expect_err("5 of 18 are more than a quarter");
    let what = "endpoints: the reload removes 5 of 18 endpoints, more than 25 %";
    assert_eq!(refused[0].to_string(), format!("{what}; restore it, or repeat with --yes-remove"));
    assert_eq!(guard(&change, true), Ok(()));

    let renamed = fleet(&[(SERVICE, "- name: us-ca", "- name: us-west")]);
    let change = compare(&old, &renamed);
    assert_eq!(change.dropped_classes, ["payroll/us-ca"]);
    assert_eq!(guard(&change, false).expect_err("a class is dropped").len(), 1);

    let permit_belgium = (SERVICE, "permitted: [DE, NL]", "permitted: [DE, NL, BE]");
    let wider = fleet(&[permit_belgium, (SERVICE, "  routes:", "  unmatched: open\n  routes:")]);
    let change = compare(&old, &wider);
    let unmatched = "payroll: requests that match no class are now served as payroll/open (anywhere) and were refused";
    assert_eq!(change.widenings, ["payroll/eu: now permitted in BE too", unmatched]);
    assert_eq!(guard(&change, false), Ok(()));
    let unmatched = "payroll: requests that match no class are now refused and were served as payroll/open (anywhere)";
    assert_eq!(compare(&wider, &old).narrowings, ["payroll/eu: no longer permitted in BE", unmatched]);
}

/// The diff lines between the example and an edited copy.
fn diff_lines(edits: &[(&str, &str, &str)]) -> Vec<String> {
    compare(&fleet(&[]), &fleet(edits)).to_string().lines().map(str::to_owned).collect()
}

#[test]
fn rematching_to_a_wider_class_is_a_widening() {
    let eu = "header: { name: x-residency-class, value: eu }";
    let open = "header: { name: x-residency-class, value: open }";
    let temporary = "header: { name: x, value: y }";
    let swapped = diff_lines(&[(SERVICE, eu, temporary), (SERVICE, open, eu), (SERVICE, temporary, open)]);
    let both = [
        "WIDENS  payroll: requests with header `x-residency-class: eu` are now served as payroll/open (anywhere) and were served as payroll/eu (DE, NL)",
        "narrows payroll: requests with header `x-residency-class: open` are now served as payroll/eu (DE, NL) and were served as payroll/open (anywhere)",
    ];
    for expected in both {
        assert!(swapped.iter().any(|l| l == expected), "missing {expected}\ngot {swapped:#?}");
    }
    // Requests whose selector no longer matches a class go to the `unmatched` class.
    let lost = diff_lines(&[
        (SERVICE, eu, "header: { name: x-residency-class, value: europe }"),
        (SERVICE, "  routes:", "  unmatched: open\n  routes:"),
    ]);
    let widening = "WIDENS  payroll: requests with header `x-residency-class: eu` are now served as payroll/open";
    assert!(lost.iter().any(|line| line.starts_with(widening)), "{lost:#?}");
    // Removing a class can widen where unmatched requests may be served.
    let text = example_text(SERVICE);
    let apac = &text[text.find("    - name: apac").expect("apac")..text.find("    - name: open").expect("open")];
    let us_ca = &text[text.find("    - name: us-ca").expect("us-ca")..text.find("    - name: us\n").expect("us")];
    let fewer = diff_lines(&[(SERVICE, apac, ""), (SERVICE, us_ca, "")]);
    assert!(fewer.iter().any(|l| l == "WIDENS  payroll: requests that match no class are now served where every class may be (DE, NL) and were refused"), "{fewer:#?}");
}

#[test]
fn every_key_is_compared() {
    let assert_diff = |edit: (&str, &str, &str), expected: &str| {
        let got = diff_lines(&[edit]);
        assert!(got.iter().any(|line| line.starts_with(expected)), "missing {expected}\ngot {got:#?}");
    };
    let edit = (SERVICE, "clientCanSet: false\n      priority: 2", "clientCanSet: true\n      priority: 2");
    assert_diff(edit, "WIDENS  payroll/open: a client may now choose this class by itself");
    assert_diff((SERVICE, "priority: 2", "priority: 3"), "changes class payroll/open priority: 2 -> 3");
    let edit = (SERVICE, "demand: { edge-de: 90 rps }", "demand: { edge-de: 91 rps }");
    assert_diff(edit, "changes class payroll/eu demand: edge-de 90.000 req/s -> edge-de 91.000 req/s");
    let edit = (SERVICE, "providerShareMax: 60 % # so", "providerShareMax: 61 % # so");
    assert_diff(edit, "changes class payroll/eu providerShareMax: 60 % -> 61 %");
    let edit = (SERVICE, "port: 10000", "port: 10001");
    assert_diff(edit, "changes Service payroll listener: public at 0.0.0.0:10000 -> public at 0.0.0.0:10001");
    assert_diff((SERVICE, "retries: 7", "retries: 3"), "changes Service payroll routes: ");
    let edit = (SERVICE, "path: /healthz", "path: /health");
    assert_diff(edit, "changes Service payroll healthCheck: http:///healthz -> http:///health");
    let edit = ("places.yaml", "capacity: 120 rps", "capacity: 121 rps");
    assert_diff(edit, "changes Region gcp/europe-west1 capacity: 120.000 req/s -> 121.000 req/s");
    let edit = ("places.yaml", "costPerMillion: $0.18", "costPerMillion: $0.185");
    assert_diff(edit, "changes Region gcp/europe-west1 costPerMillion: $0.18 -> $0.185");
    let edit = ("places.yaml", "jurisdiction: BE", "jurisdiction: NL");
    assert_diff(edit, "WIDENS  gcp/europe-west1: its jurisdiction is now NL and was BE");
    let edit = ("clients.yaml", "area: europe, jurisdiction: DE", "area: europe, jurisdiction: NL");
    assert_diff(edit, "WIDENS  clients of edge-de: their jurisdiction is now NL and was DE");
    assert_diff(("policy.yaml", "shareCap: 34 %", "shareCap: 50 %"), "changes Rules shareCap: 34 % -> 50 %");
    let edit = ("policy.yaml", "minDwell: 30min", "minDwell: 1ms");
    assert_diff(edit, "changes Rules minDwell: 1800000 ms -> 1 ms");
    assert_diff(("senses.yaml", "name: outside-2", "name: outside-3"), "adds    Vantage outside-3");
    let edit = ("senses.yaml", "network: north", "network: east");
    assert_diff(edit, "changes Reference reference-1 network: north -> east");
    let edit = (SERVICE, "host: 127.0.34.12, port: 8080", "host: 127.0.34.12, port: 8080, name: last");
    assert_diff(edit, "changes endpoint 127.0.34.12:8080 of payroll in gcp/asia-southeast1 name: ");
    // Class order is part of the revision, so the diff must show it.
    let text = example_text(SERVICE);
    let us_ca = &text[text.find("    - name: us-ca").expect("us-ca")..text.find("    - name: us\n").expect("us")];
    let at_end = format!("{us_ca}  # An endpoint without");
    let moved = diff_lines(&[(SERVICE, us_ca, ""), (SERVICE, "  # An endpoint without", &at_end)]);
    let expected = "changes Service payroll classes in order: eu, us-ca, us, apac, open -> eu, us, apac, open, us-ca";
    assert_eq!(moved, [expected]);
}

#[test]
fn a_grpc_check_is_read() {
    let http = "http: { path: /healthz }";
    let fleet = |settings| fleet(&[(SERVICE, http, settings)]);
    let kind = |settings| fleet(settings).services[0].check.kind.clone();
    assert_eq!(kind("grpc: {}"), CheckKind::Grpc { service: String::new(), tls: false, host: None });
    let (service, host) = ("payroll.v1.Payroll".to_owned(), Some("payroll.example".to_owned()));
    let settings = "grpc: { service: payroll.v1.Payroll, tls: true, host: payroll.example }";
    assert_eq!(kind(settings), CheckKind::Grpc { service, tls: true, host });
    let each = ["tcp: {}", "grpc: {}", "grpc: { service: a }", "grpc: { tls: true }", "grpc: { host: a }"];
    let revisions: BTreeSet<Revision> = each.into_iter().map(|settings| fleet(settings).revision).collect();
    assert_eq!(revisions.len(), each.len(), "each has a different revision");
    let lines = diff_lines(&[(SERVICE, http, "grpc: { service: a.B, tls: true, host: c }")]);
    assert_eq!(lines, ["changes Service payroll healthCheck: http:///healthz -> grpc a.B over TLS for host c"]);
    let expect_error = |settings, expected| assert_one_diagnostic(&[(SERVICE, http, settings)], expected);
    let expected = "spec.healthCheck.grpc.service: `two words` is not a valid gRPC service name";
    expect_error("grpc: { service: two words }", expected);
    expect_error("grpc: { host: no host }", "spec.healthCheck.grpc.host: `no host` is not a valid host");
    expect_error("grpc: {}\n    tcp: {}", "spec.healthCheck.grpc: `tcp` and `grpc` are set together");
    expect_error("tcp: {}\n    http: { path: / }\n    grpc: {}", "`tcp` and `http` and `grpc` are set together");
    expect_error("", "spec.healthCheck: none of `tcp`, `http` or `grpc` is set");
}

const AWS_PROVIDER: &str = "name: aws\nspec: {}";

/// [`AWS_PROVIDER`] with these `apiStatus` settings.
fn with_api_status(settings: &str) -> String {
    format!("name: aws\nspec: {{ apiStatus: {{ {settings} }} }}")
}

#[test]
fn provider_api_status_is_parsed() {
    let plain = fleet(&[]);
    let fleet = |settings| fleet(&[("places.yaml", AWS_PROVIDER, &with_api_status(settings))]);
    let defaults = fleet("url: \"https://api.aws.example/ping\"");
    assert_ne!(defaults.revision, plain.revision);
    assert_eq!((defaults.targets(), defaults.apis[0].provider.at()), (defaults.endpoints.len() + 1, 0));
    let (api, kind) = (&defaults.apis[0], |tls, path: &str| CheckKind::Http { path: path.to_owned(), tls, host: None });
    assert_eq!((api.host.as_str(), api.port, &api.check.kind), ("api.aws.example", 443, &kind(true, "/ping")));
    assert_eq!((api.check.interval, api.check.timeout), (Millis(5_000), Millis(3_000)));
    assert_eq!((api.check.unhealthy_after, api.check.healthy_after), (3, 3));
    let other = fleet("url: \"http://[2001:db8::1]:8080\", interval: 30s, timeout: 1s, unhealthyAfter: 2");
    let api = &other.apis[0];
    assert_eq!((api.host.as_str(), api.port, &api.check.kind), ("2001:db8::1", 8080, &kind(false, "/")));
    assert_eq!((api.check.interval, api.check.unhealthy_after), (Millis(30_000), 2));
    for (settings, expected) in [
        ("url: api.aws.example", "`api.aws.example` is not a URL; write `https://host/path`"),
        ("url: \"ftp://api.aws.example\"", "is not a URL"),
        ("url: \"https://key:secret@api.aws.example\"", "must not contain credentials"),
        ("url: \"https://api aws\"", "is not a valid host"),
        ("url: \"https://api.aws.example/a b\"", "not allowed in an HTTP request line"),
        ("url: \"https://api.aws.example\", interval: 100ms", "100 ms is out of range; write 1.0 s to 10 min"),
        ("url: \"https://api.aws.example\", healthyAfter: 0", "the count must not be 0"),
    ] {
        assert_one_diagnostic(&[("places.yaml", AWS_PROVIDER, &with_api_status(settings))], expected);
    }
    let lines = diff_lines(&[("places.yaml", AWS_PROVIDER, &with_api_status("url: \"https://api.aws.example/ping\""))]);
    let change = "changes Provider aws apiStatus: none -> https://api.aws.example:443/ping (every 5000 ms, within 3000 ms, \
                  failing after 3, healthy after 3)";
    assert_eq!(lines, [change]);
}

#[test]
fn the_shipped_schema_is_current() {
    let path = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("schemas/tidegate-v1.json");
    let mut generated = serde_json::to_string_pretty(&json_schema()).expect("JSON");
    generated.push('\n');
    if std::env::var_os("UPDATE_SCHEMA").is_some() {
        std::fs::write(&path, &generated).expect("schema written");
    }
    let shipped = std::fs::read_to_string(&path).unwrap_or_default();
    let hint = "run UPDATE_SCHEMA=1 cargo test -p tidegate-config schema";
    assert!(shipped == generated, "schemas/tidegate-v1.json is out of date: {hint}");
}

#[test]
fn schema_lists_every_duration_unit_that_the_parser_accepts() {
    assert_eq!(units::duration("2000us"), Ok(Millis(2)));
    let definitions = &json_schema()["$defs"];
    for (spec, key) in [("HealthCheckSpec", "interval"), ("RouteSpec", "timeout")] {
        let pattern = definitions[spec]["properties"][key]["pattern"].as_str().unwrap();
        assert!(["(us|", "|min|", "|hours|", "|w|"].iter().all(|unit| pattern.contains(unit)), "{pattern}");
    }
}

#[test]
fn diagnostics_are_an_error_with_one_labelled_line_each() {
    let files = edited(&[("policy.yaml", "files: [policy/residency.rego]", "files: [policy/other.rego]")]);
    let error: Box<dyn std::error::Error> = load_documents(files).unwrap_err().into();
    assert!(error.to_string().lines().filter_map(|line| line.split(':').next()).eq(["error", "warning"]), "{error}");
}

#[test]
fn the_example_policy_is_the_shipped_one() {
    let files = example_payroll();
    assert_eq!(example_text("policy/residency.rego"), DEFAULT_POLICY);
    assert_eq!(example_text("policy/residency_test.rego"), DEFAULT_POLICY_TESTS);
    let loaded = load(files.into_iter().filter(|f| !f.0.ends_with(".rego") && f.0 != "policy.yaml").collect());
    assert_eq!(loaded.policy, [("builtin/residency.rego".to_owned(), DEFAULT_POLICY.to_owned())]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]
    /// Any corruption gives a fleet or at least one error, and never a panic.
    #[test]
    fn damaged_file_never_panics(file in 0_usize..7, at in 0_usize..4000, cut in 0_usize..40, with in "[ -~\n]{0,6}") {
        let mut files = example_payroll();
        let text = &mut files[file].1;
        let chars: Vec<char> = text.chars().collect();
        let at = at % chars.len();
        let tail = chars.iter().skip(at + cut);
        *text = chars[..at].iter().copied().chain(with.chars()).chain(tail.copied()).collect();
        if let Err(diagnostics) = load_documents(files) {
            prop_assert!(diagnostics.errors() > 0);
        }
    }
}

#[test]
fn endpoint_at_its_own_listener_warns() {
    let edit = (SERVICE, "127.0.34.12, port: 8080", "127.0.34.12, port: 10000");
    load(edited(&[edit]));
    assert_one_diagnostic(&[edit], "127.0.34.12:10000 is the service's own listener");
}

#[test]
fn invalid_provider_share_has_only_its_error() {
    assert_one_diagnostic(&[(SERVICE, "providerShareMax: 60 %", "providerShareMax: 0.6")], "cannot parse `0.6`");
}

#[test]
fn diff_shows_freezes_as_dates() {
    let freeze = "  freeze: [{ from: 2026-12-24T00:00:00Z, until: 2026-12-27T00:00:00.250Z, reason: x }]\n  #";
    let got = diff_lines(&[("policy.yaml", "  # freeze:", freeze)]);
    assert!(got.iter().any(|line| line.contains("2026-12-24T00:00:00Z to 2026-12-27T00:00:00.250Z (x)")), "{got:#?}");
}
