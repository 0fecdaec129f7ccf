//! How `switchover` waits for its outcome.

use crate::server::{Reply, json, start};
use crate::{assert_exit, code, run_at, stderr, stdout};
use tidegate_api::{BlockerLine, DatabaseAnswer, DatabaseLine, Databases, PromotionLine, VERSION};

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

/// The state after pg-b was promoted in `epoch`, with a loss of at most `bound_ms`.
fn promoted(epoch: u64, planned: bool, bound_ms: Option<u64>) -> DatabaseLine {
    let promotion = PromotionLine {
        epoch,
        from: Some("pg-a".to_owned()),
        to: "pg-b".to_owned(),
        planned,
        fence_proof: "lease-waited-out".to_owned(),
        bound_bytes: bound_ms.map(|_| 4096),
        bound_ms,
        safe_until_ms: None,
        passed_over: Vec::new(),
    };
    DatabaseLine { last_promotion: Some(promotion), ..served_by("pg-b") }
}

fn accepted() -> Reply {
    let to = Some("pg-b".to_owned());
    json(&DatabaseAnswer { api_version: VERSION.to_owned(), epoch: Some(2), to, steps: Vec::new() })
}

/// Starts a server that accepts the switchover, and then shows `states` in turn. The last one stays.
fn server(states: Vec<DatabaseLine>) -> String {
    let (address, _) = start(move |number, request| {
        if request.starts_with("POST") {
            return accepted();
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

#[test]
fn block_with_a_new_cause_is_shown_again() {
    let mut other = blocked();
    other.blockers[0].why = "no majority".to_owned();
    other.blockers[0].runbook = "blocked-no-majority".to_owned();
    let out = run_at(&server(vec![blocked(), other, served_by("pg-b")]), COMMAND);
    assert!(stderr(&out).contains("too few positions"), "{out:?}");
    assert!(stderr(&out).contains("no majority"), "{out:?}");
}

#[test]
fn failover_that_may_have_lost_writes_is_a_failure() {
    for (bound_ms, loss) in [(Some(2000), "of writes may be lost"), (None, "the amount of data lost is unknown")] {
        let out = run_at(&server(vec![blocked(), promoted(2, false, bound_ms)]), &format!("{COMMAND} -o json"));
        assert_exit(&out, 6, "the switchover became a failover: pg-b replaces pg-a");
        assert!(stderr(&out).contains(loss), "{out:?}");
        let printed: Databases = serde_json::from_str(stdout(&out)).unwrap();
        assert!(printed.databases[0].serves, "{out:?}");
    }
}

#[test]
fn other_promotions_of_the_target_are_a_success() {
    let lossless_failover = promoted(2, false, Some(0));
    let to_an_unverified_mysql_member = promoted(2, true, None);
    let earlier_failover = promoted(1, false, None);
    for state in [lossless_failover, to_an_unverified_mysql_member, earlier_failover] {
        let out = run_at(&server(vec![state]), COMMAND);
        assert_eq!(code(&out), 0, "{out:?}");
    }
}

#[test]
fn promote_accepts_a_loss_and_does_not_wait_while_blocked() {
    let command = "promote payroll --to pg-b --reason test";
    let out = run_at(&server(vec![promoted(2, false, Some(2000))]), command);
    assert_eq!(code(&out), 0, "{out:?}");
    let out = run_at(&server(vec![blocked(), served_by("pg-b")]), command);
    assert_exit(&out, 6, "payroll is BLOCKED");
}

#[test]
fn server_that_stops_answering_leaves_the_outcome_unknown() {
    let (address, _) = start(|number, _| if number == 0 { accepted() } else { Reply::Nothing });
    let out = run_at(&address, &format!("{COMMAND} --timeout 5s"));
    assert_exit(&out, 5, "the outcome for payroll is unknown");
}
