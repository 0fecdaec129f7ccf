//! Tests of the user-path probe.

use super::{SERVICE, assert_one_diagnostic, diagnostics, diff_lines, fleet};
use std::collections::BTreeSet;
use tidegate_domain::{Millis, UserPath};

const CHECK_END: &str = "healthyAfter: 3\n";

/// The end of the example's health check, with this `userPath` appended.
fn with_user_path(settings: &str) -> String {
    format!("{CHECK_END}    userPath: {{ {settings} }}\n")
}

fn read(settings: &str) -> UserPath {
    fleet(&[(SERVICE, CHECK_END, &with_user_path(settings))]).services[0].check.user_path.clone().unwrap()
}

#[test]
fn user_path_inherits_defaults_from_health_check() {
    let defaults = UserPath {
        path: "/payroll/ping".to_owned(),
        tls: false,
        host: None,
        header: None,
        interval: Millis(2_000),
        timeout: Millis(1_000),
    };
    assert_eq!(read("path: /payroll/ping"), defaults);
    let header = Some(("x-residency-class".to_owned(), "open".to_owned()));
    let (interval, timeout) = (Millis(5_000), Millis(3_000));
    let whole = "path: /payroll/ping, tls: true, host: payroll.example, header: { name: x-residency-class, value: open }, \
                 interval: 5s, timeout: 3s";
    let host = Some("payroll.example".to_owned());
    assert_eq!(read(whole), UserPath { tls: true, host: host.clone(), header, interval, timeout, ..defaults.clone() });
    let https = "http: { path: /healthz, tls: true, host: payroll.example }";
    let edits =
        [(SERVICE, "http: { path: /healthz }", https), (SERVICE, CHECK_END, &with_user_path("path: /payroll/ping"))];
    assert_eq!(fleet(&edits).services[0].check.user_path, Some(UserPath { tls: true, host, ..defaults }));
}

#[test]
fn user_path_errors_name_key_and_hint() {
    for (settings, expected) in [
        ("path: ping", "service.yaml:24: spec.healthCheck.userPath.path: `ping` is not a valid path; start with `/`"),
        ("path: /a b", "spec.healthCheck.userPath.path: `/a b` contains a space"),
        ("path: /, host: no host", "spec.healthCheck.userPath.host: `no host` is not a valid host"),
        ("path: /, interval: 10ms", "spec.healthCheck.userPath.interval: 10 ms is out of range; write 50 ms to 10 min"),
        ("path: /, timeout: 2min", "spec.healthCheck.userPath.timeout: 2 min is out of range"),
        ("path: /, timeout: 5s", "spec.healthCheck.userPath.timeout: 5.0 s is more than twice the interval of 2.0 s"),
        ("path: /, interval: 100ms", "spec.healthCheck.userPath.timeout: 1.0 s is more than twice the interval"),
        ("path: /, header: { name: X-A, value: b }", "userPath.header.name: a probe cannot add the header `X-A`"),
        ("path: /, header: { name: host, value: b }", "set the host with `host`"),
        ("path: /, header: { name: x-a, value: \" b\" }", "userPath.header.value: ` b` is not a valid header value"),
        ("path: /, interwal: 1s", "unknown key `interwal`; did you mean `interval`?"),
        (
            "path: /, header: { name: x-residency-class, value: eu }",
            "warning service.yaml:24: spec.healthCheck.userPath.header.value: it selects class payroll/eu, which is not permitted in",
        ),
    ] {
        assert_one_diagnostic(&[(SERVICE, CHECK_END, &with_user_path(settings))], expected);
    }
    let open = "path: /, header: { name: x-residency-class, value: open }";
    let found = diagnostics(&[(SERVICE, CHECK_END, &with_user_path(open))]);
    assert!(found.is_empty(), "the class is permitted anywhere: {found:?}");
}

#[test]
fn user_path_affects_revision_and_diff() {
    let mut revisions = BTreeSet::from([fleet(&[]).revision]);
    for settings in ["path: /a", "path: /b", "path: /a, tls: true", "path: /a, host: a", "path: /a, interval: 3s"] {
        let revision = fleet(&[(SERVICE, CHECK_END, &with_user_path(settings))]).revision;
        assert!(revisions.insert(revision), "`{settings}` must give a different revision");
    }
    let settings = with_user_path("path: /a, header: { name: x-a, value: b c }");
    let change =
        "changes Service payroll healthCheck.userPath: none -> http:///a with x-a: b c (every 2000 ms, within 1000 ms)";
    assert_eq!(diff_lines(&[(SERVICE, CHECK_END, &settings)]), [change]);
}
