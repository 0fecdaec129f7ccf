//! Tests of `config diff`, `apply`, `history` and `rollback` against a mock server.

use crate::server::{Asked, Reply, start};
use crate::{code, fleet, golden, run, shown, stderr, stdout};
use tidegate_api::{Configuration, Document, Done, RolloutBegun, RolloutLine, Rollouts, VERSION};

fn json<T: serde::Serialize>(value: &T) -> Reply {
    Reply::Json(200, serde_json::to_string(value).expect("JSON"))
}

/// The example fleet as the active configuration.
fn live() -> Configuration {
    let documents = tidegate_config::example_payroll();
    let document = |(name, text)| Document { name, text };
    let documents = documents.into_iter().map(document).collect();
    Configuration { api_version: VERSION.to_owned(), revision: "eed4364bb840".to_owned(), documents }
}

fn line(id: u64, stage: &str, why: &str) -> RolloutLine {
    RolloutLine {
        id,
        at_ms: 1_700_000_000_000 + i64::try_from(id).expect("a small number") * 60_000,
        by: "anna".to_owned(),
        reason: "more room".to_owned(),
        from: "eed4364bb840".to_owned(),
        to: format!("{id:012x}"),
        documents: format!("{:012x}", id * 3),
        changes: vec!["Region gcp/europe-west1 capacity: 120.000 req/s -> 121.000 req/s".to_owned()],
        edge: "edge-de-1".to_owned(),
        stage: stage.to_owned(),
        why: why.to_owned(),
        ended_ms: (!matches!(stage, "trying" | "watched")).then_some(1_700_000_012_000),
        stands: false,
    }
}

/// Runs `config apply` with a small capacity change, against a rollout that goes through `stages`.
fn applied(more: &[&str], stages: Vec<fn() -> Reply>) -> (std::process::Output, Vec<String>) {
    let (server, asked) = start(move |n, request| match request {
        "GET /v1/config" => json(&live()),
        "POST /v1/config/rollouts" => json(&RolloutBegun {
            api_version: VERSION.to_owned(),
            id: if n == 1 { 0 } else { 7 },
            changed: n != 1,
            sentences: vec!["edge edge-de-1 tries it first".to_owned()],
        }),
        _ => stages[(n - 3).min(stages.len() - 1)](),
    });
    let home = tempfile::tempdir().expect("temporary folder");
    let new = fleet(home.path(), "new", &[("places.yaml", "capacity: 120 rps", "capacity: 121 rps")]);
    let out = run(&[&["config", "apply", shown(&new), "--reason", "more room", "--server", &server], more].concat());
    (out, list(&asked))
}

fn list(asked: &Asked) -> Vec<String> {
    asked.lock().expect("no panic").clone()
}

#[test]
fn a_rollout_is_seen_through_a_restart_of_the_server() {
    let stages: Vec<fn() -> Reply> = vec![
        || json(&line(7, "trying", "")),
        || Reply::Nothing,
        || json(&line(7, "watched", "the edge has taken it, and its requests are watched")),
        || json(&line(7, "taken", "the edge's requests fared as before, and all edges take it")),
    ];
    let (out, asked) = applied(&["--yes", "-o", "json"], stages);
    assert_eq!(code(&out), 0, "{out:?}");
    let said = stderr(&out);
    assert!(said.contains("edge-de-1: trying") && said.contains("edge-de-1: watched (the edge has taken it"), "{said}");
    golden("config-apply.json", stdout(&out));
    assert_eq!(asked[..3], ["GET /v1/config", "POST /v1/config/rollouts", "POST /v1/config/rollouts"]);
}

#[test]
fn what_was_rolled_back_is_a_failure_with_the_edges_words() {
    let stages: Vec<fn() -> Reply> =
        vec![|| json(&line(7, "rolled back", "the edge refused it: LDS: cannot bind '192.0.2.1:80'"))];
    let (out, _) = applied(&["--yes"], stages);
    assert_eq!(code(&out), 1, "{out:?}");
    let said = stderr(&out);
    assert!(said.contains("TG-2012") && said.contains("LDS: cannot bind '192.0.2.1:80'"), "{said}");
    assert!(stdout(&out).contains("capacity: 120.000 req/s -> 121.000 req/s"), "what changes is shown: {out:?}");
}

#[test]
fn nothing_is_sent_without_a_word() {
    let (out, asked) = applied(&[], vec![|| Reply::Nothing]);
    assert_eq!(code(&out), 2, "{out:?}");
    assert!(stderr(&out).contains("--yes"), "{out:?}");
    assert_eq!(asked, ["GET /v1/config", "POST /v1/config/rollouts"], "the second was a dry run");
    let (out, asked) = applied(&["--dry-run"], vec![|| Reply::Nothing]);
    assert_eq!((code(&out), asked.len()), (3, 2), "{out:?}");
}

#[test]
fn a_widening_of_what_runs_stands_out() {
    let (server, _) = start(|_, _| json(&live()));
    let home = tempfile::tempdir().expect("temporary folder");
    let wide = fleet(home.path(), "wide", &[("service.yaml", "permitted: [DE, NL]", "permitted: [DE, NL, BE]")]);
    let out = run(&["config", "diff", shown(&wide), "--server", &server]);
    assert_eq!(code(&out), 3, "{out:?}");
    let text = stdout(&out);
    assert!(text.starts_with("! WIDENS  payroll/eu: now permitted in BE too\n"), "{text}");
    assert!(text.contains("NOW (ALL HEALTHY)") && text.contains("gcp/europe-west1"), "shares follow: {text}");
    let same = fleet(home.path(), "same", &[]);
    let out = run(&["config", "diff", shown(&same), "--server", &server]);
    assert_eq!((code(&out), stdout(&out)), (0, "no change\n"));
}

fn sent() -> Rollouts {
    let mut rollouts = vec![
        line(3, "taken", ""),
        line(5, "taken", ""),
        line(6, "rolled back", "the edge refused it"),
        line(9, "taken", "the edge's requests fared as before, and all edges take it"),
    ];
    // The same files were applied again.
    rollouts[3].documents = rollouts[1].documents.clone();
    rollouts[3].stands = true;
    Rollouts { api_version: VERSION.to_owned(), rollouts }
}

#[test]
fn a_rollback_sends_what_stood_before_or_what_is_named() {
    for (named, wanted) in [(None, 3), (Some("6"), 6), (Some("000000000005"), 5)] {
        let (server, asked) = start(|_, request| match request {
            "GET /v1/config/rollouts" => json(&sent()),
            _ => json(&live()),
        });
        let mut args = vec!["config", "rollback", "--reason", "it was better", "--server", &server];
        args.extend(named);
        let out = run(&args);
        // It equals the active configuration, so nothing is sent.
        assert_eq!(code(&out), 0, "{out:?}");
        let documents = format!("GET /v1/config/rollouts/{wanted}/documents");
        assert_eq!(list(&asked), ["GET /v1/config/rollouts", &documents, "GET /v1/config"]);
    }
    let (server, _) = start(|_, _| json(&sent()));
    let out = run(&["config", "rollback", "nothing", "--reason", "x", "--server", &server]);
    assert_eq!(code(&out), 2, "{out:?}");
    let out = run(&["config", "history", "-o", "json", "--server", &server]);
    golden("config-history.json", stdout(&out));
    let out = run(&["config", "history", "--server", &server]);
    assert!(stdout(&out).contains("x rolled back (the edge refused it)"), "{out:?}");
}

#[test]
fn a_rollback_ends_a_trial_first() {
    let (server, asked) = start(|_, request| match request {
        "GET /v1/config/rollouts" => {
            let mut all = sent();
            all.rollouts.push(line(11, "watched", ""));
            json(&all)
        }
        _ => json(&Done { api_version: VERSION.to_owned(), changed: true, sentences: vec!["taken back".to_owned()] }),
    });
    let out = run(&["config", "rollback", "--reason", "not now", "--server", &server]);
    assert_eq!(code(&out), 0, "{out:?}");
    assert_eq!(list(&asked), ["GET /v1/config/rollouts", "POST /v1/config/withdraw"]);
}
