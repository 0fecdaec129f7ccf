//! Tests of `config diff`, `apply`, `history` and `rollback` against a mock server.

use crate::cells::cells;
use crate::server::{Reply, RequestLog, json, start};
use crate::{assert_exit, code, fleet, golden, run, run_at, shown, stderr, stdout};
use std::path::Path;
use std::process::Stdio;
use tidegate_api::{Cells, Configuration, Document, Done, RolloutBegun, RolloutLine, Rollouts, VERSION};

/// The example fleet as the active configuration.
fn live() -> Configuration {
    let documents =
        tidegate_config::example_payroll().into_iter().map(|(name, text)| Document { name, text }).collect();
    Configuration { api_version: VERSION.to_owned(), revision: "86bcabd88c77".to_owned(), documents }
}

fn line(id: u64, stage: &str, why: &str) -> RolloutLine {
    RolloutLine {
        id,
        at_ms: 1_700_000_000_000 + i64::try_from(id).expect("a small number") * 60_000,
        by: "anna".to_owned(),
        reason: "more room".to_owned(),
        from: "86bcabd88c77".to_owned(),
        to: format!("{id:012x}"),
        documents: format!("{:012x}", id * 3),
        changes: vec!["Region gcp/europe-west1 capacity: 120.000 req/s -> 121.000 req/s".to_owned()],
        edge: "edge-de-1".to_owned(),
        stage: stage.to_owned(),
        why: why.to_owned(),
        ended_ms: (!matches!(stage, "trying" | "watched")).then_some(1_700_000_012_000),
        active: false,
    }
}

/// Runs `config apply` with a small capacity change, against a rollout that goes through `stages`.
fn apply(more: &[&str], stages: Vec<fn() -> Reply>) -> (std::process::Output, Vec<String>) {
    apply_edit(("places.yaml", "capacity: 120 rps", "capacity: 121 rps"), more, stages, Stdio::piped())
}

fn apply_edit(
    edit: (&str, &str, &str),
    more: &[&str],
    stages: Vec<fn() -> Reply>,
    stdout: Stdio,
) -> (std::process::Output, Vec<String>) {
    let (server, requests) = start(move |n, request| match request {
        "GET /v1/config" => json(&live()),
        "POST /v1/config/rollouts" => json(&RolloutBegun {
            api_version: VERSION.to_owned(),
            id: if n == 1 { 0 } else { 7 },
            changed: n != 1,
            narrowed_to: None,
            messages: vec!["edge edge-de-1 tries it first".to_owned()],
        }),
        _ => stages[(n - 3).min(stages.len() - 1)](),
    });
    let home = tempfile::tempdir().expect("temporary folder");
    let new = fleet(home.path(), "new", &[edit]);
    let args = [&["config", "apply", shown(&new), "--reason", "more room", "--server", &server], more].concat();
    (crate::tidegate(&args).stdout(stdout).output().expect("the program starts"), requests.all())
}

const DROPS_A_CLASS: (&str, &str, &str) = ("service.yaml", "name: us-ca", "name: us-west");

#[test]
fn confirmed_removal_prints_success_and_no_warning() {
    let (out, _) =
        apply_edit(DROPS_A_CLASS, &["--yes", "--yes-remove"], vec![|| json(&line(7, "taken", ""))], Stdio::piped());
    assert!(code(&out) == 0 && stdout(&out).ends_with("+ ok applied revision 000000000007 (rollout 7)\n"), "{out:?}");
    assert!(!stdout(&out).contains("--yes-remove"), "{out:?}");
}

#[test]
fn closed_stdout_does_not_turn_an_unapplied_change_into_success() {
    for (flags, exit, posts) in [(&["--yes"][..], 0, 2), (&[], 2, 1), (&["--dry-run"], 3, 1)] {
        let (_, closed) = std::io::pipe().expect("a pipe");
        let (out, requests) = apply_edit(DROPS_A_CLASS, flags, vec![|| json(&line(7, "taken", ""))], closed.into());
        assert_eq!((code(&out), requests.iter().filter(|r| r.starts_with("POST")).count()), (exit, posts), "{out:?}");
    }
}

#[test]
fn apply_survives_server_restart() {
    let stages: Vec<fn() -> Reply> = vec![
        || json(&line(7, "trying", "")),
        || Reply::Nothing,
        || json(&line(7, "watched", "the edge has taken it, and its requests are watched")),
        || json(&line(7, "taken", "the edge's requests fared as before, and all edges take it")),
    ];
    let (out, requests) = apply(&["--yes", "-o", "json"], stages);
    assert_exit(&out, 0, "edge-de-1: canary starting");
    assert_exit(&out, 0, "proxy edge-de-1: canary running\n");
    golden("config-apply.json", stdout(&out));
    assert_eq!(requests[..3], ["GET /v1/config", "POST /v1/config/rollouts", "POST /v1/config/rollouts"]);
}

#[test]
fn apply_with_cells_reports_the_enforcement_of_its_own_revision() {
    let previous = || json(&Cells { revision: "86bcabd88c77".to_owned(), ..cells(true) });
    let (out, _) = apply(&["--yes"], vec![|| json(&line(7, "taken", "")), previous, || json(&cells(true))]);
    let expected = "(rollout 7)\n+ ok revision 000000000007: enforced in all 2 cells\n  disconnected without";
    assert!(code(&out) == 0 && stdout(&out).contains(expected), "{out:?}");
}

#[test]
fn rolled_back_apply_fails_with_edge_error() {
    let rolled_back = || json(&line(7, "rolled back", "the edge refused it: LDS: cannot bind '192.0.2.1:80'"));
    let (out, _) = apply(&["--yes"], vec![rolled_back]);
    assert_exit(&out, 1, "TG-2012");
    assert_exit(&out, 1, "LDS: cannot bind '192.0.2.1:80'");
    assert!(stdout(&out).contains("capacity: 120.000 req/s -> 121.000 req/s"), "what changes is shown: {out:?}");
}

#[test]
fn apply_requires_confirmation() {
    let (out, requests) = apply(&[], vec![|| Reply::Nothing]);
    assert_exit(&out, 2, "--yes");
    assert_eq!(requests, ["GET /v1/config", "POST /v1/config/rollouts"], "the second was a dry run");
    let (out, requests) = apply(&["--dry-run"], vec![|| Reply::Nothing]);
    assert_eq!((code(&out), requests.len()), (3, 2), "{out:?}");
}

#[test]
fn preview_prints_a_widening_once() {
    const WIDENING: &str = "payroll/eu: now permitted in BE too";
    let (server, _) = start(|_, request| match request {
        "GET /v1/config" => json(&live()),
        _ => json(&RolloutBegun {
            api_version: VERSION.to_owned(),
            id: 0,
            changed: false,
            narrowed_to: None,
            messages: vec![format!("WIDENS {WIDENING}"), "WIDENS what only the server knows".to_owned()],
        }),
    });
    let home = tempfile::tempdir().expect("temporary folder");
    let wide = fleet(home.path(), "wide", &[WIDENS]);
    let out = run(&["config", "apply", shown(&wide), "--dry-run", "--reason", "test", "--server", &server]);
    assert_exit(&out, 3, "WIDENS what only the server knows\nthis change WIDENS residency");
    assert_eq!([stdout(&out), stderr(&out)].concat().matches(WIDENING).count(), 1, "{out:?}");
}

#[test]
fn diff_highlights_widening_of_active_configuration() {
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

fn history() -> Rollouts {
    let mut rollouts = vec![
        line(3, "taken", ""),
        line(5, "taken", ""),
        line(6, "rolled back", "the edge refused it"),
        line(9, "taken", "the edge's requests fared as before, and all edges take it"),
    ];
    // The same files were applied again.
    rollouts[3].documents = rollouts[1].documents.clone();
    rollouts[3].active = true;
    Rollouts { api_version: VERSION.to_owned(), rollouts }
}

#[test]
fn rollback_uses_previous_or_named_revision() {
    for (named, wanted) in [(None, 3), (Some("6"), 6), (Some("000000000005"), 5)] {
        let (server, requests) = start(|_, request| match request {
            "GET /v1/config/rollouts" => json(&history()),
            _ => json(&live()),
        });
        let mut args = vec!["config", "rollback", "--reason", "it was better", "--server", &server];
        args.extend(named);
        let out = run(&args);
        // It equals the active configuration, so nothing is sent.
        assert_eq!(code(&out), 0, "{out:?}");
        let documents = format!("GET /v1/config/rollouts/{wanted}/documents");
        assert_eq!(requests.all(), ["GET /v1/config/rollouts", &documents, "GET /v1/config"]);
    }
    let (server, _) = start(|_, _| json(&history()));
    let out = run_at(&server, "config rollback nothing --reason x");
    assert_eq!(code(&out), 2, "{out:?}");
    let out = run_at(&server, "config history -o json");
    golden("config-history.json", stdout(&out));
    let out = run_at(&server, "config history");
    assert!(stdout(&out).contains("x rolled back (the edge refused it)"), "{out:?}");
}

#[test]
fn rollback_previews_and_withdraws_running_canary() {
    let (server, requests) = start(|_, request| match request {
        "GET /v1/config/rollouts" => {
            let mut all = history();
            all.rollouts.push(line(11, "watched", ""));
            json(&all)
        }
        _ => json(&Done { api_version: VERSION.to_owned(), changed: true, messages: vec!["taken back".to_owned()] }),
    });
    let dry = run_at(&server, "config rollback --reason x --dry-run");
    assert!(code(&dry) == 3 && stdout(&dry).starts_with("would withdraw rollout 11,"), "{dry:?}");
    let out = run(&["config", "rollback", "--reason", "not now", "--server", &server]);
    assert_eq!(code(&out), 0, "{out:?}");
    assert_eq!(requests.all(), ["GET /v1/config/rollouts", "GET /v1/config/rollouts", "POST /v1/config/withdraw"]);
}

const WIDENS: (&str, &str, &str) = ("service.yaml", "permitted: [DE, NL]", "permitted: [DE, NL, BE]");

/// A server that applies whatever it is sent. Its last applied rollout has the ID `last_applied`.
fn accepting_server(last_applied: u64) -> (String, RequestLog) {
    start(move |_, request| match request {
        "GET /v1/config" => json(&live()),
        "GET /v1/config/rollouts" => {
            let rollouts = vec![line(last_applied, "taken", ""), line(last_applied + 1, "rolled back", "")];
            json(&Rollouts { api_version: VERSION.to_owned(), rollouts })
        }
        "GET /v1/config/rollouts/9/documents" => {
            let mut wide = live();
            for document in &mut wide.documents {
                document.text = document.text.replacen(WIDENS.1, WIDENS.2, 1);
            }
            json(&wide)
        }
        "POST /v1/config/rollouts" => json(&RolloutBegun {
            api_version: VERSION.to_owned(),
            id: 20,
            changed: true,
            narrowed_to: None,
            messages: Vec::new(),
        }),
        _ => json(&line(20, "taken", "")),
    })
}

#[test]
fn approval_covers_one_revision_and_policy_once() {
    let home = tempfile::tempdir().expect("temporary folder");
    let apply_to = |server: &str, dir: &Path, flag: &str| {
        run(&["config", "apply", shown(dir), "--yes", "--reason=git", flag, "--server", server])
    };
    let (server, requests) = accepting_server(9);
    let wide = fleet(home.path(), "wide", &[WIDENS]);
    let refused = apply_to(&server, &wide, "--require-approval");
    assert_exit(&refused, 4, "payroll/eu: now permitted in BE too");
    let mut words = stderr(&refused).split([' ', ',']).skip_while(|word| *word != "--approve-widening");
    let approval = format!("--approve-widening={}", words.nth(1).expect("an approval"));

    let other_revision = fleet(home.path(), "more", &[WIDENS, ("places.yaml", "120 rps", "121 rps")]);
    assert_exit(&apply_to(&server, &other_revision, &approval), 4, "is for another change");
    let other_policy =
        fleet(home.path(), "policy", &[WIDENS, ("policy/residency.rego", "\npackage ", "\n# Edited.\npackage ")]);
    assert_exit(&apply_to(&server, &other_policy, &approval), 4, "is for another change");
    let (narrowed_since, _) = accepting_server(12);
    assert_exit(&apply_to(&narrowed_since, &wide, &approval), 4, "was used before");
    let rollback = run_at(&server, "config rollback 9 --yes --reason=git --require-approval");
    assert_exit(&rollback, 4, "widens residency");
    assert!(requests.all().iter().all(|request| request.starts_with("GET")), "{:?}", requests.all());

    let approved = apply_to(&server, &wide, &approval);
    assert!(code(&approved) == 0 && stdout(&approved).contains("(rollout 20)"), "{approved:?}");
    let larger = fleet(home.path(), "larger", &[("places.yaml", "120 rps", "121 rps")]);
    let unrelated = apply_to(&narrowed_since, &larger, &approval);
    assert_eq!(code(&unrelated), 0, "an old approval stops no change that needs none: {unrelated:?}");
}

#[test]
fn apply_waits_for_a_server_and_for_a_running_canary() {
    let home = tempfile::tempdir().expect("temporary folder");
    let same = fleet(home.path(), "same", &[]);
    let apply_to = |server: &str, limit: &str| {
        run(&["config", "apply", shown(&same), "--yes", "--reason=git", "--wait-for-server", limit, "--server", server])
    };
    let with_stage = |stage| json(&Rollouts { api_version: VERSION.to_owned(), rollouts: vec![line(11, stage, "")] });
    let (server, requests) = start(move |n, _| match n {
        0 => Reply::Nothing,
        1 => with_stage("watched"),
        2 | 4 => with_stage("rolled back"),
        // A new server has no configuration in its store before its first plan.
        3 => Reply::Nothing,
        _ => json(&live()),
    });
    assert_exit(&apply_to(&server, "10m"), 0, "rollout 11 is still running; waiting");
    assert_eq!(requests.all()[5..], ["GET /v1/config"; 2]);
    let (busy, _) = start(move |_, _| with_stage("watched"));
    assert_exit(&apply_to(&busy, "1s"), 5, "rollout 11 is still running");
}

#[test]
fn get_prints_the_active_files_or_writes_them_exactly() {
    let (server, _) = start(|_, _| json(&live()));
    let all = run_at(&server, "config get");
    let one = run_at(&server, "config get service.yaml");
    assert!(stdout(&one).contains(WIDENS.1), "{one:?}");
    assert!(stdout(&all).contains(&format!("--- # service.yaml\n{}", stdout(&one))), "{all:?}");
    assert_exit(&run_at(&server, "config get other.yaml"), 2, "service.yaml");

    let home = tempfile::tempdir().expect("temporary folder");
    let dir = home.path().join("fleet");
    let save = ["config", "get", "--dir", shown(&dir), "--server", &server];
    assert_exit(&run(&save), 0, "");
    for Document { name, text } in live().documents {
        assert_eq!(std::fs::read_to_string(dir.join(name)).expect("the file"), text);
    }
    assert_exit(&run(&save), 2, "name a new directory");
}

#[test]
fn get_writes_no_file_outside_the_directory() {
    let (server, _) = start(|_, _| {
        let mut active = live();
        active.documents.push(Document { name: "../outside.yaml".to_owned(), text: String::new() });
        json(&active)
    });
    let home = tempfile::tempdir().expect("temporary folder");
    let out = run(&["config", "get", "--dir", shown(&home.path().join("fleet")), "--server", &server]);
    assert_exit(&out, 1, "nothing was written");
    assert_eq!(std::fs::read_dir(home.path()).expect("the folder").count(), 0);
}
