//! Tests of `services`, `regions`, `endpoints`, `workloads` and `whoami` against a mock server.

use crate::server::{json, start};
use crate::{assert_exit, code, run_at, stdout};
use serde_json::{Value, json};
use std::process::Output;
use tidegate_api::VERSION;

/// Runs a command that must get `path`, and nothing else.
fn run_with(line: &str, path: &str, mut answer: Value) -> Output {
    answer["api_version"] = VERSION.into();
    let (server, requests) = start(move |_, _| json(&answer));
    let out = run_at(&server, line);
    assert_eq!(code(&out), 0, "{out:?}");
    assert_eq!(requests.all(), [format!("GET {path}")]);
    out
}

/// Compares without the padding of tables.
#[track_caller]
fn assert_prints(out: &Output, expected: &str) {
    let words: Vec<&str> = stdout(out).split_whitespace().collect();
    assert!(words.join(" ").contains(expected), "{out:?}");
}

#[test]
fn services_encodes_the_search_and_counts_what_is_not_listed() {
    let shop = json!({
        "name": "shop", "domains": [], "classes": [], "endpoints": 4, "endpoints_healthy": 2, "endpoints_unknown": 1,
        "shares": [{ "region": "aws/a", "share_bps": 10_000 }],
    });
    let out = run_with("services a&b", "/v1/services?search=a%26b", json!({ "total": 3, "services": [shop] }));
    assert_prints(&out, "shop 2 of 4, 1 unknown - - aws/a 100 %");
    assert_exit(&out, 0, "listed 1 of 3");
}

#[test]
fn services_prints_the_notes_on_its_figures() {
    let shop = json!({
        "name": "shop", "domains": [], "classes": [], "endpoints": 1, "endpoints_healthy": 1, "endpoints_unknown": 0,
        "shares": [],
    });
    let answer = json!({ "total": 1, "services": [shop], "notes": ["no proxy is connected now"] });
    assert_exit(&run_with("services", "/v1/services", answer), 0, "note: no proxy is connected now");
}

#[test]
fn regions_shows_where_a_service_is_forbidden() {
    let region = json!({
        "name": "aws/a", "jurisdiction": "US", "health": "healthy", "share_bps": 2_500, "milli_rps": 1_500,
        "capacity_milli_rps": 100_000, "forbidden_classes": 1,
    });
    let answer = json!({ "classes": 2, "regions": [region], "groups": [], "has_prices": false });
    let out = run_with("regions --service shop", "/v1/regions?traffic=shop", answer);
    assert_prints(&out, "aws/a US + healthy 25 % 1.5 rps 100.0 rps forbidden for 1 of 2 classes");
}

#[test]
fn endpoints_are_filtered_by_the_server() {
    let endpoint = json!({ "name": "web-1", "service": "shop", "region": "aws/a", "health": "down", "excluded": true });
    let answer = json!({ "total": 1, "by_health": {}, "endpoints": [endpoint] });
    let path = "/v1/endpoints?location=aws%2Fa&health=down&limit=100";
    let out = run_with("endpoints --location aws/a --health down", path, answer);
    assert_prints(&out, "web-1 shop aws/a pods x down - yes");
}

#[test]
fn whoami_shows_limited_roles() {
    let grants = json!([{ "role": "operator", "services": ["shop"] }, { "role": "viewer" }]);
    let token =
        json!({ "subject": "ci", "role": "viewer", "user": "anna", "grants": grants, "method": "stored_token" });
    let out = run_with("whoami", "/v1/whoami", token);
    assert_prints(&out, "name ci created by anna roles operator of");
    assert_prints(&out, "and viewer credential stored token");
}

#[test]
fn workloads_abridges_warnings_but_never_alarms() {
    let mut problems = Vec::new();
    for number in 0..22 {
        problems.push(json!({ "kind": "warning", "message": format!("web-{number} is at its floor: lower it") }));
    }
    problems.push(json!({ "kind": "warning", "message": "cart is paused: resume it" }));
    problems.extend(vec![json!({ "kind": "quota", "message": "over its quota" }); 7]);
    let pool = json!({
        "cluster": "nl", "region": "gcp/europe-west4", "permitted": true, "replicas": 1, "ready": 1,
        "unschedulable": 0, "terminating": 0, "addresses": 0, "serving": 1, "incoming": 0, "standby": 0,
        "state": "steady", "reason": "", "problems": problems, "members": [],
    });
    let workload = json!({
        "name": "shop", "classes": [], "namespace": "shop", "deployment": "web", "scaled_by": "tidegate",
        "sizing": "", "waits": [], "clusters": [pool], "followers": [],
    });
    for (line, warnings) in [("workloads", 1), ("workloads --all", 22)] {
        let out = run_with(line, "/v1/workloads", json!({ "workloads": [workload] }));
        assert_eq!(stdout(&out).matches("at its floor").count(), warnings, "{out:?}");
        assert_eq!(stdout(&out).matches("over its quota").count(), 7, "{out:?}");
        assert_eq!(stdout(&out).contains("and 21 more"), warnings == 1, "{out:?}");
        assert_prints(&out, "cart is paused");
    }
}
