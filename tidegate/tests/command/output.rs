//! Tests of the output layer: escaping, and closed pipes.

use crate::server::{Reply, json, start};
use crate::{code, fleet, run, run_at, shown, stderr, stdout, tidegate};
use serde_json::{Value, json};
use tidegate_api::{ApiError, Audit, Code, DrainState, Drains, EventLine, JoinToken, VERSION, WhatIf};

const HOSTILE: &str = "x\nforged\r\x1b[31m\u{9b}\u{202e}";
const ESCAPED: &str = r"x\nforged\r\u001b[31m\u009b\u202e";

fn hostile_server() -> String {
    let text = || HOSTILE.to_owned();
    let drain = move || DrainState { reason: text(), phase: "done".to_owned(), ..Default::default() };
    let event = move || EventLine { text: text(), ..Default::default() };
    let answer = move |_, request: &str| match request.split('?').next().unwrap_or_default() {
        "GET /v1/drains" => json(&Drains { api_version: VERSION.to_owned(), drains: vec![drain()] }),
        "GET /v1/audit" => json(&Audit { chain_intact: true, actions: vec![event()], ..Default::default() }),
        "GET /v1/events" => Reply::Lines(json!(event()).to_string() + "\n"),
        "GET /v1/splits" => {
            let split = json!({ "class": HOSTILE, "group": "g", "serving": "routed", "shed_bps": 0, "weights": [] });
            json(&json!({ "api_version": VERSION, "generation": 1, "splits": [split] }))
        }
        "GET /v1/plan" => json(&WhatIf { gaps: vec![text()], ..Default::default() }),
        "POST /v1/joins" => json(&JoinToken { api_version: text(), vantage: text(), token: text(), until_ms: 0 }),
        _ => Reply::Json(404, json!(ApiError::new(Code::NotFound, text(), text())).to_string()),
    };
    start(answer).0
}

#[test]
fn outside_text_is_escaped_in_lines_tables_and_errors() {
    let server = hostile_server();
    for line in ["drains", "audit", "events", "splits", "plan --lose aws", "drain aws --reason x"] {
        let out = run_at(&server, line);
        let printed = format!("{}{}", stdout(&out), stderr(&out));
        assert!(
            printed.contains(ESCAPED) && !printed.contains(['\r', '\x1b', '\u{9b}', '\u{202e}']),
            "{line}: {out:?}"
        );
        assert!(!printed.contains("\nforged"), "{line}: {out:?}");
    }
}

#[test]
fn json_is_escaped_and_keeps_its_values() {
    let server = hostile_server();
    for (line, pointer) in [("drains -o json", "/drains/0/reason"), ("events -o json", "/text")] {
        let out = run_at(&server, line);
        assert!(stdout(&out).contains(ESCAPED), "{out:?}");
        assert_eq!(serde_json::from_str::<Value>(stdout(&out)).expect("JSON").pointer(pointer), Some(&json!(HOSTILE)));
    }
}

#[test]
fn closed_pipes_keep_the_exit_code_and_end_endless_commands() {
    let server = hostile_server();
    for (line, exit) in [
        ("plan --lose aws", 6),
        ("drain aws --reason x", 2),
        ("join-token aws-1 --reason x", 1),
        ("audit", 0),
        ("drains -w", 0),
        ("events --follow", 0),
    ] {
        let (reader, writer) = std::io::pipe().expect("a pipe");
        drop(reader);
        let mut command = tidegate(&line.split(' ').chain(["--server", &server]).collect::<Vec<_>>());
        let out = command.stdout(writer.try_clone().expect("a handle")).stderr(writer).output().expect("it starts");
        assert_eq!(code(&out), exit, "{line}");
    }
}

#[test]
fn text_from_configuration_files_cannot_add_lines() {
    let home = tempfile::tempdir().expect("temporary folder");
    let freeze = r#"  freeze: [{ from: 2030-01-01T00:00:00Z, until: 2030-01-02T00:00:00Z, reason: "x\nforged" }]"#;
    let old = fleet(home.path(), "old", &[]);
    for (name, edit) in [("reason", freeze), ("key", r#"  "x\nforged": 1"#)] {
        let new = fleet(home.path(), name, &[("policy.yaml", "  # freeze:", &format!("{edit}\n  #"))]);
        let out = run(&["config", "diff", shown(&old), shown(&new)]);
        assert!(format!("{}{}", stdout(&out), stderr(&out)).contains(r"x\nforged"), "{out:?}");
    }
}
