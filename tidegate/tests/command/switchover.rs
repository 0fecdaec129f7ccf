//! How `switchover` waits for its outcome.

use crate::server::{json, start};
use crate::{assert_exit, code, run_at, stderr, stdout};
use tidegate_api::{BlockerLine, DatabaseAnswer, DatabaseLine, Databases, VERSION};

const COMMAND: &str = "switchover payroll --to pg-b --reason test";

fn in_phase(phase: &str) -> DatabaseLine {
    DatabaseLine { name: "payroll".to_owned(), phase: phase.to_owned(), epoch: 2, ..DatabaseLine::default() }
}

fn blocked() -> DatabaseLine {
    let blocker = BlockerLine {
        member: None,
        why: "too few positions".to_owned(),
        remedy: "pg-a reports".to_owned(),
        runbook: "blocked-too-few".to_owned(),
    };
    DatabaseLine { blockers: vec![blocker], ..in_phase("blocked") }
}

fn served_by(member: &str) -> DatabaseLine {
    DatabaseLine { serves: true, primary: Some(member.to_owned()), ..in_phase("rebuilding") }
}

/// Starts a server that accepts the switchover, and then shows `states` in turn. The last one stays.
fn server(states: Vec<DatabaseLine>) -> String {
    let to = Some("pg-b".to_owned());
    let answer = DatabaseAnswer { api_version: VERSION.to_owned(), epoch: Some(2), to, steps: Vec::new() };
    let (address, _) = start(move |number, request| {
        if request.starts_with("POST") {
            return json(&answer);
        }
        let state = states[number.min(states.len()) - 1].clone();
        json(&Databases { api_version: VERSION.to_owned(), databases: vec![state], elsewhere: [].into() })
    });
    address
}

#[test]
fn block_that_clears_is_shown_once_and_is_no_failure() {
    let out = run_at(&server(vec![blocked(), blocked(), in_phase("promoting"), served_by("pg-b")]), COMMAND);
    assert_eq!(code(&out), 0, "{out:?}");
    let notice = "payroll is BLOCKED; waiting for this to clear:\n  too few positions; clears when: pg-a reports";
    assert_eq!(stderr(&out).matches(notice).count(), 1, "{out:?}");
    assert!(!stdout(&out).contains("BLOCKED"), "{out:?}");
}

#[test]
fn old_primary_that_resumes_after_a_block_is_a_failure() {
    let out = run_at(&server(vec![blocked(), served_by("pg-a")]), COMMAND);
    assert_exit(&out, 6, "pg-b did not become primary");
}

#[test]
fn block_that_outlasts_the_timeout_exits_with_6() {
    let out = run_at(&server(vec![blocked()]), &format!("{COMMAND} --timeout 5s"));
    assert_exit(&out, 6, "tidegate explain database payroll");
    assert!(stdout(&out).contains("payroll  BLOCKED"), "{out:?}");
}

#[test]
fn timeout_after_a_block_has_cleared_is_not_reported_as_blocked() {
    let out = run_at(&server(vec![blocked(), in_phase("promoting")]), &format!("{COMMAND} --timeout 5s"));
    assert_exit(&out, 5, "still not accepting writes");
}
