//! A health check's own port, headers and expected statuses.

use super::*;
use tidegate_domain::{CheckOptions, Header};

const CHECK: &str = "http: { path: /healthz }";

fn http(keys: &str) -> String {
    format!("http: {{ path: /healthz, {keys} }}")
}

#[test]
fn options_are_read_and_each_changes_the_revision() {
    let options = |check: &str| fleet(&[(SERVICE, CHECK, check)]).services.remove(0).check.options;
    let keys = ["port: 9000", "httpHeaders: [{ name: Accept, value: a/b }]", "expectedStatuses: [302, 200, 302]"];
    let headers = vec![Header { name: "accept".to_owned(), value: "a/b".to_owned() }];
    let expected = CheckOptions { port: Some(9_000), headers, expected_statuses: vec![200, 302] };
    assert_eq!(options(&http(&keys.join(", "))), expected);
    assert_eq!(options("tcp: { port: 9000 }").port, Some(9_000));
    assert_eq!(options("grpc: { port: 9000 }").port, Some(9_000));
    for key in keys {
        let change = compare(&fleet(&[]), &fleet(&[(SERVICE, CHECK, &http(key))]));
        assert!(!change.same && change.changes[0].starts_with("Service payroll healthCheck."), "{change}");
    }
}

#[test]
fn invalid_options_are_reported() {
    let many: Vec<String> = (0..17).map(|i| format!("{{ name: x-{i}, value: a }}")).collect();
    for (keys, expected) in [
        ("port: 0", "http.port: 0 is not a valid port"),
        ("expectedStatuses: []", "no probe could pass"),
        ("expectedStatuses: [101]", "101 is not a final HTTP status"),
        ("httpHeaders: [{ name: Host, value: a }]", "set the host with `host`"),
        ("httpHeaders: [{ name: x-a, value: \"a\\nb\" }]", "httpHeaders[0].value: the value cannot be sent"),
        ("httpHeaders: [{ name: x-a, value: a }, { name: X-A, value: b }]", "`x-a` is listed twice"),
        (&format!("httpHeaders: [{}]", many.join(", ")), "there are too many headers"),
    ] {
        assert_one_diagnostic(&[(SERVICE, CHECK, &http(keys))], expected);
    }
}
