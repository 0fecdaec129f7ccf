//! Tests of the user-path probe.

use super::{assert_one_diagnostic, diagnostics, diff_lines, edited};
use crate::{example_payroll, load_documents};
use tidegate_domain::{Millis, UserPath};

const FILE: &str = "service.yaml";
const LAST: &str = "healthyAfter: 3\n";

/// The end of the example's health check, with this `userPath` appended.
fn with(stated: &str) -> String {
    format!("{LAST}    userPath: {{ {stated} }}\n")
}

fn read(stated: &str) -> UserPath {
    let fleet = load_documents(edited(&[(FILE, LAST, &with(stated))])).unwrap_or_else(|f| panic!("{f}")).fleet;
    fleet.services[0].check.user_path.clone().expect("it was stated")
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
    let edits = [(FILE, "http: { path: /healthz }", https), (FILE, LAST, &with("path: /payroll/ping"))];
    let fleet = load_documents(edited(&edits)).unwrap_or_else(|f| panic!("{f}")).fleet;
    assert_eq!(fleet.services[0].check.user_path, Some(UserPath { tls: true, host, ..defaults }));
}

#[test]
fn user_path_errors_name_key_and_hint() {
    for (stated, expected) in [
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
        assert_one_diagnostic(&[(FILE, LAST, &with(stated))], expected);
    }
    let open = "path: /, header: { name: x-residency-class, value: open }";
    assert_eq!(diagnostics(&[(FILE, LAST, &with(open))]), Vec::<String>::new(), "the class is permitted anywhere");
}

#[test]
fn user_path_affects_revision_and_diff() {
    let plain = load_documents(example_payroll()).unwrap_or_else(|f| panic!("{f}")).fleet;
    let mut revisions = vec![plain.revision];
    for stated in ["path: /a", "path: /b", "path: /a, tls: true", "path: /a, host: a", "path: /a, interval: 3s"] {
        let edit = with(stated);
        revisions.push(load_documents(edited(&[(FILE, LAST, &edit)])).unwrap_or_else(|f| panic!("{f}")).fleet.revision);
    }
    let all = revisions.len();
    revisions.sort_unstable();
    revisions.dedup();
    assert_eq!(revisions.len(), all, "each has a different revision");
    let stated = with("path: /a, header: { name: x-a, value: b c }");
    let change =
        "changes Service payroll healthCheck.userPath: none -> http:///a with x-a: b c (every 2000 ms, within 1000 ms)";
    assert_eq!(diff_lines(&[(FILE, LAST, &stated)]), [change]);
}
