//! Tests of the DNS checks of `check`, against name servers on loopback.

use crate::dns::{provider_sample, sample};
use crate::name_servers::Zones;
use crate::server::{json, start};
use crate::{assert_exit, code, run_at, stdout};
use tidegate_api::{CheckLine, Checks, Dns, VERSION};

/// Runs `check`, and asserts that it exits with 1 exactly if a line has failed.
fn check_with(dns: Dns, zones: Zones, flags: Option<&str>) -> Vec<CheckLine> {
    let checks = Checks { api_version: VERSION.to_owned(), checks: Vec::new(), dns: Some(dns) };
    let (server, _) = start(move |_, _| json(&checks));
    let addresses = zones.start();
    let own_servers = format!("--resolver {} --dns-port {}", addresses.resolver, addresses.port);
    let out = run_at(&server, &format!("check -o json {}", flags.unwrap_or(&own_servers)));
    let found: Checks = serde_json::from_str(stdout(&out)).unwrap_or_else(|error| panic!("{error}: {out:?}"));
    let has_failed = found.checks.iter().any(|line| line.grade == "failed");
    assert_eq!(code(&out), i32::from(has_failed), "{out:?}");
    found.checks
}

fn check(zones: Zones) -> Vec<CheckLine> {
    check_with(sample(), zones, None)
}

#[track_caller]
fn assert_line(lines: &[CheckLine], grade: &str, found: &str, hint: &str) {
    let is_match = |line: &CheckLine| line.grade == grade && line.found.contains(found) && line.hint.contains(hint);
    assert!(lines.iter().any(is_match), "expected {grade}, `{found}` and `{hint}`: {lines:#?}");
}

#[test]
fn right_records_pass_and_name_only_the_edges_that_were_seen() {
    for truncates in [false, true] {
        let lines = check(Zones { truncates, ..Zones::default() });
        assert_eq!(lines.len(), 2, "{lines:#?}");
        assert_line(&lines, "ok", "gslb.shop.test: its parent lists its 1 declared server", "");
        assert_line(&lines, "ok", "eu.shop.test: saw edge-de, edge-nl in ", "");
    }
}

#[test]
fn forbidden_edge_is_found_although_the_resolver_has_cached_a_permitted_one() {
    let answers = &["192.0.2.10", "192.0.2.10", "192.0.2.20", "192.0.2.10", "192.0.2.30"];
    let lines = check(Zones { answers, ..Zones::default() });
    assert_line(&lines, "failed", "leads to edge-us in US, which is forbidden", "delete every record");
}

#[test]
fn undeclared_address_and_missing_record_fail() {
    let lines = check(Zones { answers: &["192.0.2.10", "192.0.2.99"], ..Zones::default() });
    assert_line(&lines, "failed", "leads to 192.0.2.99, which is no declared edge", "add the address");
    let lines = check(Zones { answers: &[], ..Zones::default() });
    assert_line(&lines, "failed", "eu.shop.test: has no address", "tidegate dns records");
}

#[test]
fn load_balancer_is_recognised_by_its_name_and_by_its_address() {
    let mut dns = provider_sample();
    dns.edges[2].addresses.clear();
    dns.edges[2].hostname = Some("lb.cloud.test".to_owned());
    for answers in [&["192.0.2.10", "lb.cloud.test"], &["192.0.2.10", "192.0.2.50"]] {
        let lines = check_with(dns.clone(), Zones { answers, ..Zones::default() }, None);
        assert_line(&lines, "failed", "leads to edge-us", "");
    }
}

#[test]
fn unknown_address_only_warns_if_no_forbidden_load_balancer_could_have_it() {
    let mut dns = provider_sample();
    dns.edges[3].addresses.clear();
    dns.edges[3].hostname = Some("lb.cloud.test".to_owned());
    let zones = Zones { answers: &["192.0.2.51"], ..Zones::default() };
    assert_line(&check_with(dns.clone(), zones, None), "warning", "192.0.2.51", "alias");
    dns.edges[2].hostname = Some("us.cloud.test".to_owned());
    assert_line(&check_with(dns, zones, None), "failed", "may belong to the forbidden edge-us", "use a CNAME");
}

#[test]
fn load_balancer_without_an_address_fails() {
    let mut dns = sample();
    dns.edges[3].addresses.clear();
    dns.edges[3].hostname = Some("gone.cloud.test".to_owned());
    let lines = check_with(dns, Zones { answers: &["gone.cloud.test"], ..Zones::default() }, None);
    assert_line(&lines, "failed", "edge-fr at gone.cloud.test, which did not resolve", "hostname");
}

#[test]
fn permitted_edge_that_the_name_does_not_list_warns() {
    let mut dns = sample();
    dns.names[0].edges.retain(|edge| edge.group != "edge-nl");
    assert_line(&check_with(dns, Zones::default(), None), "warning", "leads to edge-nl", "add edge-nl");
}

#[test]
fn each_wrong_delegation_fails_with_its_fix() {
    let right = Zones::default();
    let set_ns = "set its NS records to ns1.gslb.shop.test";
    let set_glue = "records of ns1.gslb.shop.test to 127.0.0.2";
    for (zones, found, hint) in [
        (Zones { delegated_to: None, ..right }, "its parent does not delegate it", set_ns),
        (Zones { delegated_to: Some("ns.other.test"), ..right }, "delegates it to ns.other.test", set_ns),
        (Zones { glue: None, ..right }, "glue in the parent zone is missing", set_glue),
        (Zones { glue: Some("192.0.2.53"), ..right }, "glue in the parent zone is 192.0.2.53", set_glue),
        (Zones { has_ds: true, ..right }, "has a DS record", "delete the DS record"),
        (Zones { is_lame: true, ..right }, "dns-aws at 127.0.0.2 is lame", "check that dns-server runs"),
    ] {
        assert_line(&check(zones), "failed", found, hint);
    }
}

#[test]
fn host_is_not_called_ok_on_a_cached_answer_alone() {
    let lines = check_with(provider_sample(), Zones { is_lame: true, ..Zones::default() }, None);
    assert_eq!(lines.len(), 1, "{lines:#?}");
    assert_line(&lines, "warning", "saw only the resolver's answer for eu.gslb.shop.test", "");
}

#[test]
fn skipped_check_warns_and_resolver_must_be_an_address() {
    let lines = check_with(sample(), Zones::default(), Some("--skip-dns"));
    assert_line(&lines, "warning", "not checked", "without --skip-dns");
    let (server, _) = start(|_, _| json(&()));
    assert_exit(&run_at(&server, "check --resolver dns.test"), 2, "expected an IP address");
}
