//! Tests of commands that contact a server: waiting, retries, failover and JSON output.

use crate::server::{Reply, json, start};
use crate::{code, golden, run, samples, stderr, stdout, tidegate};
use std::io::{BufRead, BufReader, Read};
use std::os::unix::fs::PermissionsExt;
use std::process::Stdio;
use tidegate_api::{
    Audit, BlockerLine, CheckLine, Checks, DatabaseLine, Databases, DecisionDetail, DecisionLine, DrainAnswer,
    DrainState, EdgeLine, Edges, EventLine, Explanation, FindingLine, JoinToken, LocationLine, RegionShare, Replay,
    ReplicaLine, SplitLine, VERSION, VerdictLine, Verdicts, VoteLine, WhatIf,
};

fn refusal(code: tidegate_api::Code) -> Reply {
    let error = tidegate_api::ApiError::new(code, "as the test wants it", "nothing");
    Reply::Json(code.status(), serde_json::to_string(&error).expect("JSON"))
}

fn answer() -> DrainAnswer {
    DrainAnswer {
        api_version: VERSION.to_owned(),
        id: 7,
        steps: vec!["aws leaves payroll/eu at edge-de in 2 steps".to_owned()],
        splits: Vec::new(),
        changed: true,
    }
}

fn drain(phase: &str) -> DrainState {
    DrainState {
        id: 7,
        location: "aws".to_owned(),
        service: None,
        by: "anna".to_owned(),
        reason: "maintenance".to_owned(),
        until_ms: None,
        grace_ms: 300_000,
        left: Vec::new(),
        edges_behind: Vec::new(),
        new_requests_milli_rps: Some(0),
        in_progress: Some(0),
        waits: Vec::new(),
        phase: phase.to_owned(),
    }
}

const WAIT: [&str; 5] = ["drain", "aws", "--reason", "maintenance", "--wait"];

/// Runs `drain aws --wait`. The server answers the POST, then returns `states` in order, repeating the last.
fn waited(more: &[&str], states: Vec<fn() -> Reply>) -> (std::process::Output, Vec<String>) {
    let (server, requests) = start(move |n, request| match request {
        "POST /v1/drains" => json(&answer()),
        _ => states[(n - 1).min(states.len() - 1)](),
    });
    let out = run(&[&WAIT[..], more, &["--server", &server]].concat());
    let requests = requests.lock().expect("no panic").clone();
    (out, requests)
}

#[test]
fn drain_wait_survives_server_restart() {
    let (out, requests) = waited(
        &["-o", "json"],
        vec![
            || json(&drain("stepping")),
            || Reply::Nothing,
            || refusal(tidegate_api::Code::NotReady),
            || json(&drain("emptying")),
            || json(&drain("done")),
        ],
    );
    assert_eq!(code(&out), 0, "{out:?}");
    assert!(stderr(&out).contains("retrying"), "{out:?}");
    // The output is one document, and `done` must be seen twice.
    golden("drain-wait.json", stdout(&out));
    assert_eq!(requests.len(), 1 + 6, "{requests:?}");
}

#[test]
fn restore_dry_run_reports_pending_changes() {
    let (server, _) = start(|_, _| json(&DrainAnswer { id: 0, changed: false, ..answer() }));
    let restore = ["restore", "aws", "--reason", "done", "--server", &server];
    assert_eq!(code(&run(&[&restore[..], &["--dry-run"]].concat())), 3);
    assert_eq!(code(&run(&restore)), 0);
}

#[test]
fn drain_wait_fails_if_drain_is_removed() {
    let (out, _) = waited(&[], vec![|| json(&drain("stepping")), || refusal(tidegate_api::Code::NotFound)]);
    assert_eq!(code(&out), 1, "{out:?}");
    assert!(stderr(&out).contains("drain #7 ended before it finished"), "{out:?}");
}

#[test]
fn drain_wait_times_out() {
    let (out, _) = waited(&["--timeout", "300ms"], vec![|| Reply::Nothing]);
    assert_eq!(code(&out), 5, "{out:?}");
    assert!(stderr(&out).contains("tidegate restore aws --reason"), "{out:?}");
}

#[test]
fn reads_fail_over_but_interrupted_writes_do_not() {
    // Accepts connections but never responds.
    let hung = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let (live, requests) = start(|_, request| match request {
        "GET /v1/verdicts" => json(&samples::verdicts()),
        _ => Reply::Lines(event(1, "verdict")),
    });
    let servers = format!("http://{},{live}", hung.local_addr().expect("an address"));
    let query = |verb: &str| {
        let mut command = tidegate(&[verb, "--server", &servers]);
        command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("the program starts")
    };
    for child in [query("verdicts"), query("events")] {
        let out = child.wait_with_output().expect("it ends");
        assert_eq!(code(&out), 0, "{out:?}");
    }
    assert_eq!(requests.lock().expect("no panic").len(), 2);

    let (broken, _) = start(|_, _| Reply::Nothing);
    let out = run(&["drain", "aws", "--reason", "maintenance", "--server", &format!("{broken},{live}")]);
    assert_eq!(code(&out), 1, "{out:?}");
    assert!(stderr(&out).contains("may have been applied"), "{out:?}");
    assert_eq!(requests.lock().expect("no panic").len(), 2, "a write is not sent twice");
}

/// One of several servers has lost the store or is starting.
#[test]
fn write_skips_server_without_leader() {
    for idle in [tidegate_api::Code::NotLeader, tidegate_api::Code::NotReady] {
        let (cut_off, _) = start(move |_, _| refusal(idle));
        let (leader, requests) = start(|_, _| json(&answer()));
        let run_drain = |servers: String| run(&["drain", "aws", "--reason", "maintenance", "--server", &servers]);
        let out = run_drain(format!("{cut_off},{leader}"));
        assert_eq!((code(&out), requests.lock().expect("no panic").len()), (0, 1), "{out:?}");
        // With no server left, the error from the one that responded is preferred over a connection failure.
        let out = run_drain(format!("{cut_off},http://127.0.0.1:1"));
        assert!(code(&out) == 1 && stderr(&out).contains(idle.text()), "{out:?}");
    }
}

#[test]
fn remote_plaintext_token_requires_insecure_flag() {
    let home = tempfile::tempdir().expect("temporary folder");
    let token = home.path().join("token");
    std::fs::write(&token, "secret").expect("a file");
    std::fs::set_permissions(&token, std::fs::Permissions::from_mode(0o600)).expect("its mode");
    let (leader, requests) = start(|_, _| json(&samples::verdicts()));
    // This address is not recognized as local, but still reaches the test server.
    let far = leader.replace("127.0.0.1", "[::ffff:127.0.0.1]");
    let elsewhere = tidegate_api::ApiError::new(tidegate_api::Code::NotLeader, "another server drives", "ask that one")
        .with_redirect(Some(far.clone()));
    let follows = serde_json::to_string(&elsewhere).expect("JSON");
    let (follower, _) = start(move |_, _| Reply::Json(503, follows.clone()));
    let token = token.to_str().expect("UTF-8");
    for server in [&far, &follower] {
        let before = requests.lock().expect("no panic").len();
        let query = ["verdicts", "--server", server, "--token-file", token];
        let out = run(&query);
        assert!(code(&out) == 2 && stderr(&out).contains("--insecure-plaintext"), "{out:?}");
        assert_eq!(requests.lock().expect("no panic").len(), before, "nothing was sent");
        let out = run(&[&query[..], &["--insecure-plaintext"]].concat());
        assert_eq!((code(&out), requests.lock().expect("no panic").len()), (0, before + 1), "{out:?}");
    }
}

#[test]
fn join_token_goes_to_stdout_and_instructions_to_stderr() {
    let made = JoinToken {
        api_version: VERSION.to_owned(),
        vantage: "aws-3".to_owned(),
        token: "t0ken".to_owned(),
        until_ms: 1_700_000_000_000,
    };
    let (server, _) = start(move |_, _| json(&made));
    let out = run(&["join-token", "aws-3", "--reason", "a third machine", "--server", &server]);
    assert_eq!((code(&out), stdout(&out)), (0, "t0ken\n"));
    // A remote prober is rejected without certificates, and one without a state directory restarts its sequence
    // numbers.
    for word in ["mode 0600", "--name aws-3", "--state-dir", "--tls-cert", "--tls-ca", "https://"] {
        assert!(stderr(&out).contains(word), "{word}: {out:?}");
    }
}

/// Following the redirect would leak the token.
#[test]
fn a_redirect_is_not_followed() {
    let (trap, requests) = start(|_, _| json(&samples::verdicts()));
    let (server, _) = start(move |_, _| Reply::Redirect(trap.clone()));
    let out = run(&["verdicts", "--server", &server]);
    assert_eq!((code(&out), requests.lock().expect("no panic").len()), (1, 0), "{out:?}");
}

#[test]
fn drain_wait_continues_after_stdout_fails() {
    let states: Vec<fn() -> Reply> = vec![|| json(&drain("stepping")), || json(&drain("done"))];
    let (server, requests) = start(move |n, request| match request {
        "POST /v1/drains" => json(&answer()),
        _ => states[(n - 1).min(states.len() - 1)](),
    });
    let (reader, writer) = std::io::pipe().expect("a pipe");
    drop(reader);
    let out = tidegate(&WAIT).args(["--server", &server]).stdout(writer).output().expect("the program starts");
    assert_eq!(code(&out), 0, "{out:?}");
    assert_eq!(requests.lock().expect("no panic").len(), 1 + 3);
    // A full disk fails the command, but only after the drain is done.
    let full = std::fs::OpenOptions::new().write(true).open("/dev/full").expect("/dev/full");
    let out = tidegate(&WAIT).args(["--server", &server]).stdout(full).output().expect("the program starts");
    assert_eq!(code(&out), 1, "{out:?}");
    assert!(stderr(&out).contains("drain #7 of aws: done"), "{out:?}");
}

#[test]
fn check_wait_retries_only_transient_failures() {
    let (server, requests) = start(|_, _| refusal(tidegate_api::Code::Unauthenticated));
    let out = run(&["check", "--wait", "1h", "--server", &server]);
    assert_eq!(code(&out), 1, "{out:?}");
    assert_eq!(requests.lock().expect("no panic").len(), 1);

    let (server, _) = start(|_, _| refusal(tidegate_api::Code::NotReady));
    let out = run(&["check", "--wait", "300ms", "--server", &server]);
    assert_eq!(code(&out), 5, "{out:?}");

    let checks = |grade: &str| {
        let line = |name: &str, grade: &str| CheckLine {
            name: name.to_owned(),
            grade: grade.to_owned(),
            found: "3 of 8".to_owned(),
            hint: "`tidegate members` says why each does not vote".to_owned(),
        };
        json(&Checks { api_version: VERSION.to_owned(), checks: vec![line("vantages vote", grade)] })
    };
    let (server, _) = start(move |n, _| match n {
        0 => Reply::Nothing,
        1 => checks("failed"),
        _ => checks("ok"),
    });
    let out = run(&["check", "--wait", "1h", "--server", &server]);
    assert_eq!(code(&out), 0, "{out:?}");
    let (server, _) = start(move |_, _| checks("failed"));
    let out = run(&["check", "--server", &server]);
    assert!(code(&out) == 1 && stdout(&out).contains("docs/runbooks/prober-not-eligible.md"), "{out:?}");
}

fn event(sequence: u64, kind: &str) -> String {
    let event = EventLine {
        sequence,
        at_ms: 1_000 * i64::try_from(sequence).expect("small"),
        mono_ns: 0,
        kind: kind.to_owned(),
        decision: None,
        about: "aws".to_owned(),
        by: None,
        text: format!("event {sequence}"),
    };
    serde_json::to_string(&event).expect("JSON") + "\n"
}

#[test]
fn followed_events_resume_after_interruption() {
    let (server, requests) = start(|n, _| match n {
        0 => Reply::Stream(event(4, "verdict") + &event(5, "decision")),
        1 => Reply::Nothing,
        2 => Reply::Stream(event(6, "verdict")),
        _ => refusal(tidegate_api::Code::Unauthenticated),
    });
    let out = run(&["events", "--follow", "-o", "json", "--server", &server]);
    // The command follows until the token expires, and then fails.
    assert_eq!(code(&out), 1, "{out:?}");
    golden("events.json", stdout(&out));
    assert!(
        stderr(&out).contains("cut off after event 5") && stderr(&out).contains("cut off after event 6"),
        "{out:?}"
    );
    let requests = requests.lock().expect("no panic").clone();
    assert!(requests[0].ends_with("/v1/events?last=50&follow=true"), "{requests:?}");
    assert!(
        requests[1].contains("from=5") && requests[2].contains("from=5") && requests[3].contains("from=6"),
        "{requests:?}"
    );
}

#[test]
fn denied_filter_shows_only_denials() {
    let (server, _) = start(|n, _| match n {
        0 => Reply::Lines(event(1, "verdict") + &event(2, "refused")),
        _ => Reply::Stream(event(3, "nacked") + &event(4, "verdict")),
    });
    let mut child = tidegate(&["events", "--follow", "--denied", "--server", &server])
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .expect("the program starts");
    let mut lines = BufReader::new(child.stdout.take().expect("piped")).lines();
    let mut next = || lines.next().expect("a line").expect("UTF-8");
    let (first, second) = (next(), next());
    child.kill().expect("it runs");
    child.wait().expect("it ends");
    assert!(first.contains("event 2") && second.contains("event 3"), "{first}\n{second}");
    let mut rest = String::new();
    let _ = child.stderr.take().map(|mut e| e.read_to_string(&mut rest));
}

#[test]
fn denied_filter_searches_the_whole_journal() {
    let (server, requests) =
        start(|_, _| Reply::Lines((1..=9).map(|n| event(n, "refused")).collect::<String>() + &event(10, "verdict")));
    let out = run(&["events", "--denied", "--last", "2", "--server", &server]);
    assert_eq!(code(&out), 0, "{out:?}");
    let shown = stdout(&out);
    assert_eq!(shown.lines().count(), 2, "{shown}");
    assert!(shown.contains("event 8") && shown.contains("event 9"), "{shown}");
    assert!(requests.lock().expect("no panic")[0].contains("from=0&denied=true"));
}

/// A minimal decision with this ID.
fn decision_of(id: u64) -> DecisionDetail {
    DecisionDetail {
        api_version: VERSION.to_owned(),
        line: DecisionLine { id, at_ms: 1_000, generation: id, summary: format!("decision {id} was made") },
        moves: Vec::new(),
        term: 1,
        fleet: String::new(),
        policy: String::new(),
        planner: String::new(),
        input: String::new(),
        output: String::new(),
        verdicts: Vec::new(),
        locations: Vec::new(),
        same_planner: true,
        acked_after_ms: None,
    }
}

/// Serves decisions 1 to 5, two per page, and a three-page audit log whose second page is broken.
fn paged(request: &str) -> Reply {
    if let Some(after) = request.strip_prefix("GET /v1/decisions?after=") {
        let after: u64 = after.parse().expect("a number");
        let page: Vec<DecisionDetail> = (after + 1..=5).take(2).map(decision_of).collect();
        return json(&serde_json::json!({ "api_version": VERSION, "decisions": page }));
    }
    if let Some(id) = request.strip_prefix("POST /v1/decisions/").and_then(|r| r.strip_suffix("/replay")) {
        return json(&Replay {
            api_version: VERSION.to_owned(),
            id: id.parse().expect("a number"),
            same: true,
            expected: "ee".to_owned(),
            got: "ee".to_owned(),
            bytes: 99,
            other_planner: None,
        });
    }
    let (entries, chain_error, next) = match request {
        "GET /v1/audit" => (4, None, Some(4)),
        "GET /v1/audit?after=4" => (4, Some("entry 6 does not follow"), Some(8)),
        "GET /v1/audit?after=8" => (1, None, None),
        other => return Reply::Json(404, format!("no {other}")),
    };
    json(&Audit {
        api_version: VERSION.to_owned(),
        chain_intact: chain_error.is_none(),
        chain_error: chain_error.map(str::to_owned),
        entries_checked: entries,
        actions: vec![serde_json::from_str(&event(next.unwrap_or(9), "drain")).expect("an event")],
        next,
    })
}

#[test]
fn list_commands_fetch_all_pages() {
    let (server, _) = start(|_, request| paged(request));
    let out = run(&["decisions", "--server", &server]);
    for id in 1..=5 {
        assert!(stdout(&out).contains(&format!("decision {id} was made")), "{out:?}");
    }
    let out = run(&["replay", "all", "--server", &server]);
    assert_eq!((code(&out), stdout(&out).lines().count()), (0, 5), "{out:?}");
    let out = run(&["audit", "--server", &server]);
    assert_eq!((code(&out), stdout(&out).lines().count()), (1, 3), "{out:?}");
    assert!(stderr(&out).contains("entry 6 does not follow"), "{out:?}");
}

fn verdict(kind: &str, name: &str, health: &str) -> VerdictLine {
    let vote = |vantage: &str| VoteLine {
        vantage: vantage.to_owned(),
        location: "azure/westeurope".to_owned(),
        vote: "up".to_owned(),
        why: None,
        age_ms: Some(250),
    };
    VerdictLine {
        kind: kind.to_owned(),
        name: name.to_owned(),
        health: health.to_owned(),
        for_ms: 61_000,
        voters: 6,
        eligible: 6,
        agreeing: 6,
        agreeing_providers: 3,
        votes: vec![vote("azure-1"), vote("outside-1")],
    }
}

#[test]
fn a_region_is_explained_with_the_votes_on_it_and_its_provider() {
    let explanation = || Explanation {
        api_version: VERSION.to_owned(),
        about: "region aws/us-east-1".to_owned(),
        messages: Vec::new(),
        locations: Vec::new(),
        verdicts: vec![
            verdict("provider", "aws", "healthy"),
            verdict("region", "aws/us-east-1", "healthy"),
            verdict("endpoint", "payroll-aws-us-east-1-0", "healthy"),
        ],
        would_change: vec!["it is down when 4 of its 6 see it failing".to_owned()],
        recent_events: vec![serde_json::from_str(&event(7, "verdict")).expect("an event")],
    };
    let (server, requests) = start(move |_, _| json(&explanation()));
    let out = run(&["explain", "region", "aws/us-east-1", "--server", &server]);
    let shown = stdout(&out);
    assert!(shown.contains("votes on provider aws: azure-1 (azure/westeurope) up 250 ms"), "{shown}");
    assert!(shown.contains("6 of 6") && shown.contains("6, from 3 providers"), "{shown}");
    assert!(shown.contains("votes on region aws/us-east-1: ") && !shown.contains("votes on endpoint"), "{shown}");
    assert_eq!(*requests.lock().expect("no panic"), ["GET /v1/explain/region/aws/us-east-1"]);
    assert!(shown.contains("  what would change it: it is down when") && shown.contains("\nhistory\n"), "{shown}");
    for (kind, name) in [("provider", "aws"), ("endpoint", "payroll-aws-us-east-1-0")] {
        let out = run(&["explain", kind, name, "--server", &server]);
        assert!(stdout(&out).contains("votes on provider aws: "), "{out:?}");
        assert_eq!(requests.lock().expect("no panic").last(), Some(&format!("GET /v1/explain/{kind}/{name}")));
    }
    let out = run(&["explain", "service", "payroll", "--server", &server]);
    assert!(!stdout(&out).contains("votes on"), "{out:?}");
}

fn cut_off() -> FindingLine {
    FindingLine {
        kind: "prober".to_owned(),
        name: "aws-1".to_owned(),
        finding: "cut off".to_owned(),
        for_ms: 61_000,
        evidence: "reaches only 1 references".to_owned(),
    }
}

#[test]
fn findings_are_listed_below_verdicts() {
    let (server, _) = start(|_, _| {
        json(&Verdicts { api_version: VERSION.to_owned(), verdicts: Vec::new(), findings: vec![cut_off()] })
    });
    let out = run(&["verdicts", "--server", &server]);
    let found = "prober aws-1 is cut off for 61.0 s: reaches only 1 references";
    assert!(stdout(&out).contains(found), "{out:?}");
}

#[test]
fn several_servers_are_listed_and_mixed_versions_warned_of() {
    let edge = |node: &str, agent: &str| EdgeLine {
        node: node.to_owned(),
        group: "edge-de".to_owned(),
        agent: agent.to_owned(),
        peer: String::new(),
        server: "server-1".to_owned(),
        state: "synced".to_owned(),
        types: Vec::new(),
    };
    let (server, _) = start(move |_, request| match request {
        "GET /v1/edges" => json(&Edges {
            api_version: VERSION.to_owned(),
            generation: 7,
            edges: vec![edge("gate-1", "tidegate-edge/0.2.0"), edge("envoy-1", "envoy/1.40.0")],
        }),
        _ => json(&samples::members()),
    });
    let members = run(&["members", "--server", &server]);
    for fragment in ["SERVER", "-812 ms ±9", "+13 ms ±2", "! unheard: tcp connect error", "x silent"] {
        assert!(stdout(&members).contains(fragment), "{fragment}: {}", stdout(&members));
    }
    let versions = run(&["version", "--server", &server]);
    assert_eq!(code(&versions), 0, "{versions:?}");
    let lines: Vec<&str> = stdout(&versions).lines().collect();
    // Dead servers and Envoys do not count towards mixed versions.
    let expected = ["servers  0.1.0 (server-1, server-3), 0.2.0 (server-2)", "probers  0.1.0", "edges    0.2.0"];
    assert_eq!(lines[1..4], expected, "{lines:?}");
    assert!(lines[0].starts_with("tidegate ") && lines[4].starts_with("! warning mixed versions"), "{lines:?}");
}

/// One blocked database, and one whose record is not loaded yet.
fn databases() -> Databases {
    let member = |name: &str, number, runs: &str| ReplicaLine {
        name: name.to_owned(),
        number,
        region: "aws/eu-central-1".to_owned(),
        health: if runs == "standby" { "healthy" } else { "down" }.to_owned(),
        runs: runs.to_owned(),
        counted: true,
        leased: false,
        position: (runs == "standby").then(|| "0/3000148 on timeline 1".to_owned()),
        lag_ms: (runs == "standby").then_some(12_000),
        last_seen_ms: (runs == "standby").then_some(120),
    };
    let database = |name: &str, phase: &str| DatabaseLine {
        name: name.to_owned(),
        phase: phase.to_owned(),
        epoch: 4,
        primary: Some("pg-a".to_owned()),
        ..DatabaseLine::default()
    };
    let blocked = DatabaseLine {
        blockers: vec![BlockerLine {
            member: Some("pg-b".to_owned()),
            why: "lacks the last 12.0 s (limit 10.0 s)".to_owned(),
            remedy: "the old primary comes back".to_owned(),
            runbook: "blocked-lag".to_owned(),
        }],
        remedies: vec!["pg-b: the old primary comes back".to_owned()],
        members: vec![member("pg-a", 0, "unheard"), member("pg-b", 1, "standby")],
        ..database("payroll", "blocked")
    };
    Databases { api_version: VERSION.to_owned(), databases: vec![blocked, database("ledger", "unread")] }
}

#[test]
fn blocked_database_shows_blockers_and_remedies() {
    let (server, _) = start(|_, _| json(&databases()));
    let out = run(&["replicas", "--server", &server]);
    for expected in [
        "payroll  BLOCKED · epoch 4 · primary pg-a",
        "pg-b (1)",
        "12.0 s",
        "pg-b lacks the last 12.0 s (limit 10.0 s); clears when: the old primary comes back",
        "ledger  unread",
    ] {
        assert!(stdout(&out).contains(expected), "{expected}: {}", stdout(&out));
    }
    let none = run(&["replicas", "other", "--server", &server]);
    assert_eq!(code(&none), 2, "{none:?}");
    assert!(stderr(&none).contains("managed databases: payroll, ledger"), "{none:?}");
}

#[test]
fn online_commands_match_golden_json() {
    let line = || DecisionLine { id: 3, at_ms: 1_000, generation: 4, summary: "safety: aws is down".to_owned() };
    let decision = move || DecisionDetail {
        api_version: VERSION.to_owned(),
        line: line(),
        moves: vec!["payroll/eu at edge-de left aws/eu-central-1".to_owned()],
        term: 1,
        fleet: "aa".to_owned(),
        policy: "bb".to_owned(),
        planner: "0.1.0".to_owned(),
        input: "cc".to_owned(),
        output: "dd".to_owned(),
        verdicts: Vec::new(),
        locations: vec![LocationLine {
            class: "payroll/eu".to_owned(),
            group: "edge-de".to_owned(),
            region: "aws/eu-central-1".to_owned(),
            jurisdiction: "DE".to_owned(),
            share_bps: 0,
            disposition: "excluded".to_owned(),
            reasons: vec!["down".to_owned()],
        }],
        same_planner: true,
        acked_after_ms: Some(12),
    };
    let replay = || Replay {
        api_version: VERSION.to_owned(),
        id: 3,
        same: true,
        expected: "ee".to_owned(),
        got: "ee".to_owned(),
        bytes: 99,
        other_planner: None,
    };
    let (server, _) = start(move |_, request| match request {
        "GET /v1/decisions/3" => json(&decision()),
        "POST /v1/decisions/3/replay" => json(&replay()),
        "GET /v1/verdicts" => json(&samples::verdicts()),
        "GET /v1/members" => json(&samples::members()),
        "GET /v1/databases" => json(&databases()),
        "GET /v1/audit" => json(&Audit {
            api_version: VERSION.to_owned(),
            chain_intact: true,
            chain_error: None,
            entries_checked: 9,
            actions: Vec::new(),
            next: None,
        }),
        other => Reply::Json(404, format!("no {other}")),
    });
    let cases: &[(&str, &[&str])] = &[
        ("explain-decision.json", &["explain", "decision", "#3"]),
        ("replay.json", &["replay", "#3"]),
        ("verdicts.json", &["verdicts"]),
        ("members.json", &["members"]),
        ("replicas.json", &["replicas", "payroll"]),
        ("audit.json", &["audit"]),
    ];
    for (name, verb) in cases {
        let out = run(&[*verb, &["-o", "json", "--server", &server]].concat());
        assert_eq!(code(&out), 0, "{verb:?}: {out:?}");
        golden(name, stdout(&out));
    }
}

fn split(weights: &[(&str, u16)]) -> SplitLine {
    let share = |(region, share_bps): &(&str, u16)| RegionShare { region: (*region).to_owned(), share_bps: *share_bps };
    SplitLine {
        class: "payroll/eu".to_owned(),
        group: "edge-de".to_owned(),
        serving: "routed".to_owned(),
        shed_bps: 0,
        weights: weights.iter().map(share).collect(),
    }
}

#[test]
fn plan_without_config_queries_server() {
    let (server, requests) = start(|_, _| {
        let gaps = vec!["payroll/open would shed 12 %".to_owned()];
        let (before, after) =
            (vec![split(&[("aws/eu-central-1", 10_000)])], vec![split(&[("azure/westeurope", 10_000)])]);
        let lost = vec!["aws".to_owned(), "gcp/europe-west4".to_owned()];
        json(&WhatIf {
            api_version: VERSION.to_owned(),
            lost,
            before,
            after,
            gaps,
            databases: Vec::new(),
            cost: None,
            pod_starts: Vec::new(),
        })
    });
    let verb = ["plan", "--lose", "aws", "--lose", "gcp/europe-west4", "--server", &server];
    let table = run(&verb);
    assert_eq!(code(&table), 6, "a gap is unsafe: {table:?}");
    let shown = stdout(&table);
    for word in ["NOW", "WITHOUT aws, gcp/europe-west4", "azure/westeurope 100", "payroll/open would shed 12 %"] {
        assert!(shown.contains(word), "no `{word}` in\n{shown}");
    }
    golden("plan-live.json", stdout(&run(&[&verb[..], &["-o", "json"]].concat())));
    assert_eq!(requests.lock().expect("no panic").first().expect("one"), "GET /v1/plan?lose=aws,gcp/europe-west4");

    let none = run(&["plan", "--server", &server]);
    assert!(code(&none) == 2 && stderr(&none).contains("--lose"), "{none:?}");
    let bad = run(&["plan", "--lose", "a b&c", "--server", &server]);
    assert!(code(&bad) == 2 && stderr(&bad).contains("PROVIDER/REGION"), "{bad:?}");
    assert_eq!(requests.lock().expect("no panic").len(), 2, "an invalid location is not sent");
}

#[test]
fn provider_api_sends_exactly_one_override() {
    let done = || tidegate_api::Done {
        api_version: VERSION.to_owned(),
        changed: true,
        messages: vec!["aws keeps its traffic; nothing but safety moves changes what it carries".to_owned()],
    };
    let (server, requests) = start(move |_, _| json(&done()));
    let set_override = |more: &[&str]| run(&[&["provider", "api", "aws", "--server", &server][..], more].concat());
    let out = set_override(&["--trouble", "--for", "2h", "--reason", "their status page"]);
    assert_eq!(
        (code(&out), stdout(&out)),
        (0, "+ done aws keeps its traffic; nothing but safety moves changes what it carries\n")
    );
    assert_eq!(*requests.lock().expect("no panic"), ["POST /v1/providers/aws/api"]);
    golden("provider-api.json", stdout(&set_override(&["--forget", "--reason", "over", "-o", "json"])));
    for wrong in [&["--reason", "x"][..], &["--trouble", "--well", "--reason", "x"], &["--well"]] {
        assert_eq!(code(&set_override(wrong)), 2, "{wrong:?}");
    }
    let region = run(&["provider", "api", "aws/us-east-1", "--well", "--reason", "x", "--server", &server]);
    assert!(code(&region) == 2 && stderr(&region).contains("use `aws`"), "{region:?}");
    assert_eq!(requests.lock().expect("no panic").len(), 2, "invalid arguments are not sent");
}
