//! Tests of how `readiness`, `status`, `check` and `plan` show the readiness model.

use crate::server::{json, start};
use crate::{assert_exit, code, run_at, stdout, tidegate};
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tidegate_api::{CheckLine, Checks, ItemKind, LossReadiness, Protection, Readiness, ReadinessItem, VERSION, WhatIf};

fn loss(location: &str, items: Vec<ReadinessItem>) -> LossReadiness {
    LossReadiness {
        location: location.to_owned(),
        protection: Protection::of(&items),
        items,
        last_drilled_ms: None,
        accepted_gaps: Vec::new(),
    }
}

fn verified() -> ReadinessItem {
    ReadinessItem::verified(ItemKind::Probers, "quorum", "3 of 3 vote", 1_500)
}

fn unverified() -> ReadinessItem {
    ReadinessItem::unverified(ItemKind::Pods, "web", "the agent is silent")
}

fn failed() -> ReadinessItem {
    ReadinessItem::failed(ItemKind::Store, "etcd", "member c\nis dead", "replace the member")
}

/// Runs a command against a server that answers every request with `body`.
fn run_with(body: Value, line: &str) -> std::process::Output {
    run_at(&start(move |_, _| json(&body)).0, line)
}

#[test]
fn only_a_failed_item_changes_the_exit_code() {
    for (item, exit) in [(verified(), 0), (unverified(), 0), (failed(), 6)] {
        let loss = loss("aws", vec![item]);
        let is_proved = loss.protection == Protection::Protected;
        let verdict = format!("{}  if aws fails", loss.protection.name());
        let readiness = Readiness { api_version: VERSION.to_owned(), losses: vec![loss.clone()] };
        let plan = WhatIf { readiness: Some(loss), ..WhatIf::default() };
        for out in [run_with(json!(readiness), "readiness aws"), run_with(json!(plan), "plan --lose aws")] {
            assert!(code(&out) == exit && stdout(&out).contains(&verdict), "{out:?}");
            assert!(is_proved || !stdout(&out).contains("everything is served"), "{out:?}");
        }
    }
}

#[test]
fn overview_lists_one_cause_once_with_its_fix() {
    let losses = vec![loss("aws", vec![failed()]), loss("azure", vec![failed()]), loss("gcp", vec![verified()])];
    let out = run_with(json!(Readiness { api_version: VERSION.to_owned(), losses }), "readiness");
    for text in [r"member c\nis dead", "fix: replace the member", "affects: aws, azure", "+ protected"] {
        assert_eq!(stdout(&out).matches(text).count(), 1, "{text}: {out:?}");
    }
}

#[test]
fn invalid_location_is_not_sent() {
    assert_exit(&run_with(Value::Null, "readiness aws&local=true"), 2, "PROVIDER/REGION");
}

/// The output of `status` for a minimal status with these changes.
fn status(changes: &Value) -> String {
    let mut status = json!({
        "api_version": VERSION, "server_version": "1.0.0", "summary": "ok", "unwell": [], "term": 1, "generation": 1,
        "fleet": "f", "policy": "p", "automation_safety": { "on": true }, "automation_economic": { "on": true },
        "drains": [], "waits": [], "alarms": [], "unprotected": [], "vantages_eligible": 3, "vantages_configured": 3,
        "edges": 1, "edges_acked": 1, "shed": [], "insecure_plaintext": false, "store": "ok", "last_cycle_age_ms": 5,
    });
    for (key, value) in changes.as_object().expect("an object") {
        status[key] = value.clone();
    }
    stdout(&run_with(status, "status")).to_owned()
}

#[test]
fn status_claims_protection_only_if_every_loss_is_protected() {
    let claim = "can lose any one provider";
    let proved = status(&json!({ "losses": [{ "location": "aws", "protection": "protected", "last_drilled_ms": 0 }] }));
    assert!(proved.contains(claim) && proved.contains("drilled      aws at 1970-01-01"), "{proved}");
    let losses = json!([{ "location": "aws", "protection": "unverified" }]);
    let open = status(&json!({ "losses": losses, "unverified": ["if aws fails, the agent is silent"] }));
    assert!(!open.contains(claim) && open.contains("unverified   if aws fails"), "{open}");
    let unassessed = status(&json!({}));
    assert!(!unassessed.contains(claim) && unassessed.contains("unverified   every loss"), "{unassessed}");
}

#[test]
fn status_leads_with_failing_requests() {
    let shown =
        status(&json!({ "failing": [{ "service": "shop", "requests": 40, "errors": 40, "error_bps": 10_000 }] }));
    let below_summary = shown.lines().nth(1).expect("a second line");
    assert!(below_summary.starts_with("failing      100 % of the requests to shop"), "{shown}");
}

#[test]
fn status_without_a_leader_shows_an_alarm_and_no_term() {
    let shown = status(&json!({ "summary": "alarm", "term": 1, "driver": { "here": false, "name": "", "api": "" } }));
    assert!(shown.contains("alarms       no server leads") && !shown.contains("term 1"), "{shown}");
    assert!(shown.contains("unless the store has lost its quorum"), "{shown}");
}

#[test]
fn check_waits_until_the_failover_plan_is_verified() {
    let polls = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&polls);
    let (server, _) = start(move |_, request| {
        if !request.contains("/v1/readiness") {
            return json(&Checks { api_version: VERSION.to_owned(), checks: Vec::new(), dns: None });
        }
        let plan = match counted.fetch_add(1, Ordering::Relaxed) {
            0 | 1 => ReadinessItem::unverified(ItemKind::Plan, "failover plan", "shop has nowhere to go"),
            _ => ReadinessItem::verified(ItemKind::Plan, "failover plan", "it serves all demand", 0),
        };
        json(&Readiness { api_version: VERSION.to_owned(), losses: vec![loss("aws", vec![plan, unverified()])] })
    });
    assert_eq!(code(&run_at(&server, "check --wait 5min")), 0);
    assert_eq!(polls.load(Ordering::Relaxed), 3);

    polls.store(0, Ordering::Relaxed);
    assert_eq!(code(&run_at(&server, "check --wait 200ms")), 0, "a plan that stays unverified fails nothing");
}

#[test]
fn check_fits_the_width_even_in_a_pipe() {
    let long = "several words ".repeat(20);
    let line = CheckLine { name: "vantages vote".into(), grade: "warning".into(), found: long.clone(), hint: long };
    let checks = Checks { api_version: VERSION.to_owned(), checks: vec![line], dns: None };
    let (server, _) = start(move |_, _| json(&checks));
    for (columns, width) in [("80", 80), ("", 120)] {
        let out = tidegate(&["check", "--server", &server]).env("COLUMNS", columns).output().expect("it starts");
        assert_eq!(stdout(&out).matches("several").count(), 40, "{out:?}");
        assert!(stdout(&out).lines().all(|line| line.len() <= width), "{out:?}");
    }
}
