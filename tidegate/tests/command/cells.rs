//! Tests of `cells`, `deny` and `cell evict` against a mock server.

use crate::server::{Reply, json, start};
use crate::{assert_exit, code, run_at, stdout};
use serde_json::Value;
use tidegate_api::evacuations::{Evacuation, EvacuationItem, EvacuationResult, ItemKind, ItemState};
use tidegate_api::{ApiError, CellLine, Cells, Code, DenyAnswer, DenyLine, Done, Enforcement, QuotaLine, VERSION};

const PENDING: &str = "committed; confirmed by 1 of 2 cells; aws silent for 40 s";
const ENFORCED: &str = "enforced in all 2 cells";

fn enforcement(enforced: bool) -> Enforcement {
    Enforcement {
        enforced,
        waiting_for: if enforced { Vec::new() } else { vec!["aws".to_owned()] },
        missing_edges: vec!["gcp/edge-2".to_owned()],
        summary: if enforced { ENFORCED } else { PENDING }.to_owned(),
        ..Default::default()
    }
}

fn deny(enforced: bool) -> DenyLine {
    let (id, country, by, reason) = ("7".to_owned(), "NL".to_owned(), "anna".to_owned(), "x\nforged\x1b".to_owned());
    DenyLine { id, country, scope: None, by, reason, at_ms: 0, enforcement: enforcement(enforced) }
}

pub(crate) fn cells(enforced: bool) -> Cells {
    let cell = |name: &str, state: &str| CellLine {
        name: name.to_owned(),
        state: state.to_owned(),
        last_seen_ms: Some(40_000),
        ..Default::default()
    };
    let quota = QuotaLine {
        region: "gcp/europe-west4".to_owned(),
        owner: "gcp".to_owned(),
        cell: "aws".to_owned(),
        quota_milli_rps: 60_000,
        used_milli_rps: 50_000,
        limit_milli_rps: 96_000,
        lent_milli_rps: 4_500,
    };
    Cells {
        api_version: VERSION.to_owned(),
        here: Some("gcp".to_owned()),
        cells: vec![cell("aws", "silent"), cell("gcp", "active")],
        revision: "000000000007".to_owned(),
        enforcement: enforcement(enforced),
        quotas: vec![quota],
        denies: vec![deny(enforced)],
        limitations: vec!["cannot get more quota from aws".to_owned()],
        problems: vec!["cell aws is silent".to_owned()],
    }
}

fn answer(deny: Option<DenyLine>) -> Reply {
    let messages = vec!["payroll/eu leaves NL".to_owned()];
    json(&DenyAnswer { api_version: VERSION.to_owned(), changed: deny.is_some(), deny, messages })
}

fn done(changed: bool) -> Reply {
    json(&Done { api_version: VERSION.to_owned(), changed, messages: vec!["stored".to_owned()] })
}

#[test]
fn cells_shows_silence_enforcement_loans_and_limitations() {
    let (server, _) = start(|_, _| json(&cells(false)));
    let out = run_at(&server, "cells");
    let text = stdout(&out).lines().map(|l| l.split_whitespace().collect::<Vec<_>>().join(" ")).collect::<Vec<_>>();
    for line in [
        "aws silent unknown 40.0 s ago unknown not in sync",
        &format!("! warning revision 000000000007: {PENDING}"),
        &format!("! warning deny 7 of NL for all services: {PENDING}"),
        r"by anna at 1970-01-01 00:00:00.000Z: x\nforged\u001b",
        "gcp/europe-west4 gcp aws 60.000 req/s 50.000 req/s 96.000 req/s 4.500 req/s",
        "cannot get more quota from aws",
        "x alarm cell aws is silent",
    ] {
        assert!(text.iter().any(|shown| shown == line), "`{line}` is missing: {text:#?}");
    }
    let out = run_at(&server, "cells -o json");
    assert_eq!(serde_json::from_str::<Cells>(stdout(&out)).expect("JSON"), cells(false));
}

#[test]
fn cells_answers_in_one_line_without_cells() {
    let out = run_at(&start(|_, _| json(&Cells::default())).0, "cells");
    assert!(code(&out) == 0 && stdout(&out).starts_with("this fleet has no cells"), "{out:?}");
    assert_eq!(stdout(&out).lines().count(), 1);
}

#[test]
fn deny_waits_through_a_restart_and_a_stale_follower() {
    let (server, _) = start(|n, request| match n {
        _ if request == GET_EVACUATION => evacuation(&[ItemState::Gone]),
        0 => answer(Some(deny(false))),
        1 => json(&Cells { denies: Vec::new(), ..cells(true) }),
        2 => Reply::Nothing,
        n => json(&cells(n > 3)),
    });
    let out = run_at(&server, "deny NL --reason x --wait");
    assert_exit(&out, 0, "waiting for aws");
    assert!(stdout(&out).starts_with("payroll/eu leaves NL\n+ ok deny 7 of NL"), "{out:?}");
    assert!(stdout(&out).ends_with("old routes: gcp/edge-2\n"), "{out:?}");
}

const GET_EVACUATION: &str = "GET /v1/evacuations/residency";

fn evacuation(states: &[ItemState]) -> Reply {
    let item = |state: &ItemState| EvacuationItem::new("member:payroll/pg-a", ItemKind::DatabaseMember, *state, "why");
    let items = Vec::from_iter(states.iter().map(item));
    json(&Evacuation { result: EvacuationResult::of(&items), items, ..Evacuation::default() })
}

#[test]
fn enforced_deny_waits_for_its_evacuation_and_prints_what_remains() {
    for (state, exit) in [(ItemState::Moving, 5), (ItemState::Unknown, 5), (ItemState::Staying, 0)] {
        let (server, _) =
            start(
                move |_, request| {
                    if request == GET_EVACUATION { evacuation(&[state]) } else { answer(Some(deny(true))) }
                },
            );
        let remains = format!("remains: member:payroll/pg-a is {}: why", state.as_str());
        assert_exit(&run_at(&server, "deny NL --reason x --wait --timeout 1s"), exit, &remains);
        assert_exit(&run_at(&server, "deny NL --reason x"), 0, &remains);
    }
}

#[test]
fn unenforced_deny_fails_only_with_wait() {
    let (server, _) =
        start(|_, request| if request == "POST /v1/denies" { answer(Some(deny(false))) } else { json(&cells(false)) });
    let out = run_at(&server, "deny NL --reason x");
    assert!(code(&out) == 0 && stdout(&out).contains(PENDING), "{out:?}");
    let out = run_at(&server, "deny NL --reason x --wait --timeout 1s -o json");
    assert_exit(&out, 5, "tidegate deny --lift 7 --reason");
    let printed: Value = serde_json::from_str(stdout(&out)).expect("one JSON document");
    assert_eq!(printed["deny"]["enforcement"]["enforced"], false);
}

#[test]
fn deny_that_is_lifted_while_waiting_fails() {
    let (server, _) = start(|n, _| match n {
        0 => answer(Some(deny(false))),
        1 => json(&cells(false)),
        _ => json(&Cells { denies: Vec::new(), ..cells(true) }),
    });
    assert_exit(&run_at(&server, "deny NL --reason x --wait"), 1, "was lifted before it was enforced");
}

#[test]
fn deny_preview_does_not_wait() {
    let (server, requests) = start(|_, _| answer(None));
    assert_exit(&run_at(&server, "deny NL --class payroll/eu --reason x --dry-run --wait"), 3, "nothing was changed");
    assert_eq!(requests.all(), ["POST /v1/denies"]);
}

#[test]
fn lift_and_evict_post_to_their_routes_and_bad_arguments_send_nothing() {
    let (server, requests) = start(|_, _| done(true));
    for line in ["deny", "deny NL --lift 7", "deny --lift 7 --dry-run", "deny NL --service a --class a/b"] {
        assert_eq!(code(&run_at(&server, &format!("{line} --reason x"))), 2, "{line}");
    }
    for line in ["deny --lift 7", "cell evict aws", "cell evict aws/us-east-1"] {
        assert_eq!(stdout(&run_at(&server, &format!("{line} --reason x"))), "+ done stored\n", "{line}");
    }
    let routes = ["POST /v1/denies/7/lift", "POST /v1/cells/aws/evict", "POST /v1/cells/aws%2Fus-east-1/evict"];
    assert_eq!(requests.all(), routes);
}

#[test]
fn reload_reports_enforcement_only_with_cells() {
    let reload = |cells: fn() -> Reply| {
        let (server, _) = start(move |n, request| match n {
            0 => done(true),
            _ if request == GET_EVACUATION => evacuation(&[]),
            _ => cells(),
        });
        let out = run_at(&server, "config reload --reason x");
        assert!(code(&out) == 0 && out.stderr.is_empty(), "{out:?}");
        stdout(&out).to_owned()
    };
    assert!(reload(|| json(&cells(false))).contains(&format!("\n! warning revision 000000000007: {PENDING}\n")));
    assert_eq!(reload(|| json(&Cells::default())), "+ done stored\n");
    let older_server = || Reply::Json(404, serde_json::json!(ApiError::new(Code::NotFound, "", "")).to_string());
    assert_eq!(reload(older_server), "+ done stored\n");
}
