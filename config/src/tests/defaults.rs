//! Tests of omitted keys: their defaults, and the report of those that have none.

use super::*;
use tidegate_domain::{ClassMatch, HealthCheck, Permitted};

const MINIMAL: &str = include_str!("../../examples/minimal/fleet.yaml");
const CHECK: &str = "  healthCheck:\n    http: { path: /healthz }\n";

fn minimal(edits: &[(&str, &str)]) -> Result<Loaded, Diagnostics> {
    let text = edits.iter().fold(MINIMAL.to_owned(), |text, (from, to)| {
        assert!(text.contains(from), "the example has no `{from}`");
        text.replacen(from, to, 1)
    });
    load_documents(vec![("fleet.yaml".to_owned(), text)])
}

/// The line, key and problem of each error.
fn errors(edits: &[(&str, &str)]) -> Vec<String> {
    let errors = minimal(edits).unwrap_err().diagnostics.into_iter().filter(|d| d.severity == Severity::Error);
    errors.map(|d| format!("{}: {}: {}", d.line.unwrap_or(0), d.key, d.what)).collect()
}

#[test]
fn minimal_fleet_equals_one_that_states_the_defaults() {
    let stated = "  domains: ['*']
  routes: [{ prefix: /, perTryTimeout: none, retries: 2 }]
  classes: [{ name: default, permitted: [anywhere], priority: 0 }]
  healthCheck: { http: { path: /healthz }, interval: 500ms, timeout: 1s, unhealthyAfter: 2, healthyAfter: 3 }\n";
    let explicit = minimal(&[(CHECK, stated), ("name: aws\n", "name: aws\nspec: {}\n")]).unwrap();
    let implicit = minimal(&[]).unwrap();
    assert_eq!(implicit.fleet, explicit.fleet);
    let class = &implicit.fleet.classes[0];
    assert_eq!((&class.permitted, &class.matched_by), (&Permitted::Anywhere, &ClassMatch::All));
    let is_reported = |loaded: &Loaded| {
        loaded.warnings.iter().any(|w| w.what.contains("`shop` has no classes, so it is unrestricted"))
    };
    assert!(is_reported(&implicit) && !is_reported(&explicit));
}

#[test]
fn omitted_timeout_limits_only_the_headers_and_keeps_its_revision() {
    let implicit = minimal(&[]).unwrap().fleet;
    let route = &implicit.services[0].routes[0];
    assert_eq!((route.timeout, route.options.response_headers_timeout), (Millis(0), Some(Millis(60_000))));
    let stated = minimal(&[(CHECK, &format!("{CHECK}  routes: [{{ prefix: /, timeout: 15s }}]\n"))]).unwrap().fleet;
    let route = &stated.services[0].routes[0];
    assert_eq!((route.timeout, route.options.response_headers_timeout), (Millis(15_000), None));
    assert_eq!(implicit.revision, stated.revision, "released versions gave both this revision");
    assert!(!crate::compare(&implicit, &stated).same);
}

#[test]
fn default_probe_timing_fits_the_stated_half() {
    let check = |text: &str| minimal(&[(CHECK, text)]).unwrap().fleet.services.remove(0).check;
    let timing = |HealthCheck { interval, timeout, .. }| (interval.0, timeout.0);
    assert_eq!(check("").kind, CheckKind::Tcp);
    assert_eq!(timing(check("  healthCheck: { tcp: {}, interval: 100ms }\n")), (100, 200));
    assert_eq!(timing(check("  healthCheck: { tcp: {}, interval: 1m30s }\n")), (90_000, 1_000));
    assert_eq!(timing(check("  healthCheck: { tcp: {}, timeout: 5s }\n")), (2_500, 5_000));
}

#[test]
fn declared_classes_never_default_to_unrestricted() {
    assert_eq!(errors(&[(CHECK, "  classes: [{ name: eu }]\n")]), ["36: spec.classes[0].permitted: missing"]);
    for empty in ["  classes:\n", "  classes: []\n", "  classes: [{ name: eu, permitted: }]\n"] {
        assert!(errors(&[(CHECK, empty)])[0].contains("spec.classes"), "{empty}");
    }
    assert_eq!(errors(&[(CHECK, "  clases: []\n")]), ["36: spec.clases: unknown key `clases`"]);
}

#[test]
fn all_missing_keys_are_reported_at_once_at_their_own_path() {
    let classes = "  healthCheck: { http: {} }
  classes: [{ name: a }, { permited: [NL], match: { header: { name: x } } }]\n";
    let got = errors(&[
        ("spec: { rings: [[europe]] }", "# no spec"),
        ("{ jurisdiction: IE, area: europe, capacity: 200 rps, costPerMillion: $0.30 }", "{ area: europe }"),
        ("apiVersion: tidegate/v1\nkind: ClientGroup\nname: edge", "\nkind: ClientGroup\n"),
        (", address: 127.0.0.1, port: 10000", ""),
        (CHECK, classes),
        (", host: 127.0.21.11, port: 8080", ""),
    ]);
    let missing = [
        "10: spec.rings",
        "18: spec.capacity",
        "18: spec.costPerMillion",
        "18: spec.jurisdiction",
        "26: apiVersion",
        "26: name",
        "35: spec.listener.address",
        "35: spec.listener.port",
        "36: spec.healthCheck.http.path",
        "37: spec.classes[0].match",
        "37: spec.classes[0].permitted",
        "37: spec.classes[1].clientCanSet",
        "37: spec.classes[1].match.header.value",
        "37: spec.classes[1].name",
        "40: spec.endpoints[1].host",
        "40: spec.endpoints[1].port",
    ];
    let mut expected = missing.map(|key| format!("{key}: missing")).to_vec();
    expected.insert(14, "37: spec.classes[1].permited: unknown key `permited`".to_owned());
    assert_eq!(got, expected);
}

#[test]
fn broken_service_also_reports_missing_endpoints_and_wrong_shapes() {
    let endpoints = &MINIMAL
        [MINIMAL.find("  endpoints:").unwrap()..MINIMAL.find("---\napiVersion: tidegate/v1\nkind: Vantage").unwrap()];
    let got = errors(&[(endpoints, "  domains: shop.example\n"), ("port: 10000", "port: http")]);
    let expected = [
        "33: spec.endpoints: the service has no endpoints",
        "35: spec.listener.port: invalid value",
        "38: spec.domains: expected a list",
    ];
    assert_eq!(got, expected);
}

#[test]
fn no_break_space_is_named() {
    let got = errors(&[("name: azure\n", "name:\u{a0}azure\n")]);
    assert!(got.contains(&"8: : the line has a no-break space (U+00A0)".to_owned()), "{got:#?}");
}
