//! Tests of commands that contact a server: waiting, retries, failover and JSON output.

use crate::server::{Reply, RequestLog, json, start};
use crate::{assert_exit, code, golden, run, run_at, samples, stderr, stdout, tidegate};
use std::io::{BufRead, BufReader};
use std::os::unix::fs::PermissionsExt;
use std::process::Stdio;
use tidegate_api::{
    ApiError, Audit, BlockerLine, CheckLine, Checks, Code, DatabaseAnswer, DatabaseLine, Databases, DecisionDetail,
    DecisionLine, DrainAnswer, DrainState, EdgeLine, Edges, EventLine, Explanation, FindingLine, JoinToken,
    LocationLine, RegionShare, Replay, ReplicaLine, SplitLine, VERSION, VerdictLine, Verdicts, VoteLine, WhatIf,
};

fn refusal(code: Code) -> Reply {
    let error = ApiError::new(code, "injected by the test", "no remedy");
    Reply::Json(code.status(), serde_json::to_string(&error).expect("JSON"))
}

fn answer() -> DrainAnswer {
    let steps = vec!["aws leaves payroll/eu at edge-de in 2 steps".to_owned()];
    DrainAnswer { api_version: VERSION.to_owned(), id: 7, steps, changed: true, ..Default::default() }
}

fn drain(phase: &str) -> DrainState {
    DrainState {
        id: 7,
        location: "aws".to_owned(),
        by: "anna".to_owned(),
        reason: "maintenance".to_owned(),
        grace_ms: 300_000,
        new_requests_milli_rps: Some(0),
        in_progress: Some(0),
        phase: phase.to_owned(),
        ..Default::default()
    }
}

const WAIT: &str = "drain aws --reason maintenance --wait";

/// Starts a server that accepts a drain and then returns `states` in order, repeating the last.
fn drain_server(states: Vec<fn() -> Reply>) -> (String, RequestLog) {
    start(move |n, request| match request {
        "POST /v1/drains" => json(&answer()),
        _ => states[(n - 1).min(states.len() - 1)](),
    })
}

#[test]
fn drain_wait_survives_server_restart() {
    let (server, requests) = drain_server(vec![
        || json(&drain("stepping")),
        || Reply::Nothing,
        || refusal(Code::NotReady),
        || json(&drain("emptying")),
        || json(&drain("done")),
    ]);
    let out = run_at(&server, &format!("{WAIT} -o json"));
    assert_exit(&out, 0, "retrying");
    // The output is one document, and `done` must be seen twice.
    golden("drain-wait.json", stdout(&out));
    assert_eq!(requests.all().len(), 1 + 6, "{:?}", requests.all());
}

#[test]
fn drain_wait_output_does_not_grow_with_the_fleet() {
    let (server, _) = start(|poll, _| match poll {
        0 => json(&answer()),
        1..=3 => json(&DrainState {
            waits: (0..40).map(|follower| format!("waiting for the pods of follower-{follower}")).collect(),
            edges_behind: (poll..40).map(|proxy| format!("proxy-{proxy}")).collect(),
            ..drain("stepping")
        }),
        _ => json(&drain("done")),
    });
    let out = run_at(&server, WAIT);
    assert_exit(&out, 0, "follower-0; `tidegate drains` shows 39 more");
    assert_eq!(stderr(&out).matches("lowering weights").count(), 1, "{out:?}");
    assert!(stderr(&out).lines().all(|line| line.len() < 200), "{out:?}");
}

#[test]
fn drain_warning_changes_no_exit_code() {
    let (server, requests) = start(|_, _| json(&DrainAnswer { id: 0, warnings: vec!["one cloud".into()], ..answer() }));
    assert_exit(&run_at(&server, "drain aws --reason x --dry-run"), 3, "warning: one cloud");
    assert_exit(&run_at(&server, "drain aws --reason x -o json"), 0, "warning: one cloud");
    assert_eq!(requests.all().len(), 2);
}

#[test]
fn restore_dry_run_reports_pending_changes() {
    let (server, _) = start(|_, _| json(&DrainAnswer { id: 0, changed: false, ..answer() }));
    assert_eq!(code(&run_at(&server, "restore aws --reason done --dry-run")), 3);
    assert_eq!(code(&run_at(&server, "restore aws --reason done")), 0);
}

#[test]
fn drain_wait_fails_if_drain_is_removed() {
    let (server, _) = drain_server(vec![|| json(&drain("stepping")), || refusal(Code::NotFound)]);
    assert_exit(&run_at(&server, WAIT), 1, "drain #7 ended before it finished");
}

#[test]
fn drain_wait_times_out() {
    let (server, _) = drain_server(vec![|| Reply::Nothing]);
    assert_exit(&run_at(&server, &format!("{WAIT} --timeout 300ms")), 5, "tidegate restore aws --reason");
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
    assert_eq!(requests.all().len(), 2);

    let (broken, _) = start(|_, request| match request {
        "GET /healthz" => Reply::Lines("alive\n".to_owned()),
        _ => Reply::Nothing,
    });
    let out = run(&["drain", "aws", "--reason", "maintenance", "--server", &format!("{broken},{live}")]);
    assert_exit(&out, 1, "may have been applied");
    assert_eq!(requests.all().len(), 2, "a write is not sent twice");

    let (previewing, previews) = start(|_, _| json(&answer()));
    let out = run_at(&format!("{broken},{previewing}"), "drain aws --reason maintenance --dry-run");
    assert!(!stderr(&out).contains("may have been applied"), "{out:?}");
    assert_eq!(previews.all(), ["GET /healthz", "POST /v1/drains"], "a dry run moves on");
}

#[test]
fn write_is_never_sent_to_a_server_that_hangs() {
    let hung = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let (live, requests) = start(|_, _| json(&answer()));
    let servers = format!("http://{},{live}", hung.local_addr().expect("an address"));
    let out = run_at(&servers, "drain aws --reason maintenance");
    assert_eq!(code(&out), 0, "{out:?}");
    assert_eq!(requests.all(), ["GET /healthz", "POST /v1/drains"]);

    // This is what the server finds if it wakes up.
    hung.set_nonblocking(true).expect("a socket");
    let connections = std::iter::from_fn(|| hung.accept().ok());
    let received: Vec<String> =
        connections.map(|(stream, _)| std::io::read_to_string(stream).expect("a request")).collect();
    assert!(received.len() == 1 && received[0].starts_with("GET /healthz "), "{received:?}");
}

/// One of several servers has lost the store or is starting.
#[test]
fn write_skips_server_without_leader() {
    for not_ready in [Code::NotLeader, Code::NotReady] {
        let (cut_off, _) = start(move |_, _| refusal(not_ready));
        let (leader, requests) = start(|_, _| json(&answer()));
        let run_drain = |servers: String| run_at(&servers, "drain aws --reason maintenance");
        let out = run_drain(format!("{cut_off},{leader}"));
        assert_eq!(code(&out), 0, "{out:?}");
        assert_eq!(requests.all(), ["GET /healthz", "POST /v1/drains"]);
        // With no server left, the error from the one that responded is preferred over a connection failure.
        let out = run_drain(format!("{cut_off},http://127.0.0.1:1"));
        assert!(code(&out) == 1 && stderr(&out).contains(not_ready.text()), "{out:?}");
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
    let remote = leader.replace("127.0.0.1", "[::ffff:127.0.0.1]");
    let elsewhere =
        ApiError::new(Code::NotLeader, "another server leads", "use that one").with_redirect(Some(remote.clone()));
    let follows = serde_json::to_string(&elsewhere).expect("JSON");
    let (follower, _) = start(move |_, _| Reply::Json(503, follows.clone()));
    let token = token.to_str().expect("UTF-8");
    for server in [&remote, &follower] {
        let before = requests.all().len();
        let query = ["verdicts", "--server", server, "--token-file", token];
        let out = run(&query);
        assert_exit(&out, 2, "--insecure-plaintext");
        assert_eq!(requests.all().len(), before, "nothing was sent");
        let out = run(&[&query[..], &["--insecure-plaintext"]].concat());
        assert_eq!((code(&out), requests.all().len()), (0, before + 1), "{out:?}");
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
    let out = run_at(&server, "verdicts");
    assert_eq!((code(&out), requests.all().len()), (1, 0), "{out:?}");
}

#[test]
fn drain_wait_continues_after_stdout_fails() {
    let (server, requests) = drain_server(vec![|| json(&drain("stepping")), || json(&drain("done"))]);
    let args: Vec<&str> = WAIT.split(' ').chain(["--server", &server]).collect();
    let (reader, writer) = std::io::pipe().expect("a pipe");
    drop(reader);
    let out = tidegate(&args).stdout(writer).output().expect("the program starts");
    assert_eq!(code(&out), 0, "{out:?}");
    assert_eq!(requests.all().len(), 1 + 3);
    // A full disk fails the command, but only after the drain is done.
    let full = std::fs::OpenOptions::new().write(true).open("/dev/full").expect("/dev/full");
    let out = tidegate(&args).stdout(full).output().expect("the program starts");
    assert_exit(&out, 1, "drain #7 of aws: done");
}

#[test]
fn check_wait_retries_only_transient_failures() {
    let (server, requests) = start(|_, _| refusal(Code::Unauthenticated));
    let out = run_at(&server, "check --wait 1h");
    assert_eq!(code(&out), 1, "{out:?}");
    assert_eq!(requests.all().len(), 1);

    let (server, _) = start(|_, _| refusal(Code::NotReady));
    let out = run_at(&server, "check --wait 300ms");
    assert_eq!(code(&out), 5, "{out:?}");

    let checks = |grade: &str| {
        let hint = "`tidegate members` says why each does not vote".into();
        let line = CheckLine { name: "vantages vote".into(), grade: grade.into(), found: "3 of 8".into(), hint };
        json(&Checks { api_version: VERSION.to_owned(), checks: vec![line], dns: None })
    };
    let (server, _) = start(move |n, _| match n {
        0 => Reply::Nothing,
        1 => checks("failed"),
        _ => checks("ok"),
    });
    let out = run_at(&server, "check --wait 1h");
    assert_eq!(code(&out), 0, "{out:?}");
    let (server, _) = start(move |_, _| checks("failed"));
    let out = run_at(&server, "check");
    assert!(code(&out) == 1 && stdout(&out).contains("docs/runbooks/prober-not-eligible.md"), "{out:?}");
}

fn event(sequence: u64, kind: &str) -> String {
    let event = EventLine {
        sequence,
        at_ms: 1_000 * i64::try_from(sequence).expect("small"),
        kind: kind.to_owned(),
        about: "aws".to_owned(),
        text: format!("event {sequence}"),
        ..Default::default()
    };
    serde_json::to_string(&event).expect("JSON") + "\n"
}

#[test]
fn followed_events_resume_after_interruption() {
    let (server, requests) = start(|n, _| match n {
        0 => Reply::Stream(event(4, "verdict") + &event(5, "decision")),
        1 => Reply::Nothing,
        2 => Reply::Stream(event(6, "verdict")),
        _ => refusal(Code::Unauthenticated),
    });
    let out = run_at(&server, "events --follow -o json");
    // The command follows until the token expires, and then fails.
    assert_exit(&out, 1, "cut off after event 5");
    assert_exit(&out, 1, "cut off after event 6");
    golden("events.json", stdout(&out));
    let requests = requests.all();
    assert!(requests[0].ends_with("/v1/events?last=50&follow=true"), "{requests:?}");
    assert!((1..).zip(["from=5", "from=5", "from=6"]).all(|(n, from)| requests[n].contains(from)), "{requests:?}");
}

#[test]
fn denied_filter_shows_only_denials() {
    let (server, _) = start(|n, _| match n {
        0 => Reply::Lines(event(1, "verdict") + &event(2, "refused")),
        _ => Reply::Stream(event(3, "nacked") + &event(4, "verdict")),
    });
    let mut command = tidegate(&["events", "--follow", "--denied", "--server", &server]);
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().expect("the program starts");
    let mut lines = BufReader::new(child.stdout.take().expect("piped")).lines();
    let mut next = || lines.next().expect("a line").expect("UTF-8");
    let (first, second) = (next(), next());
    child.kill().expect("it runs");
    child.wait().expect("it ends");
    assert!(first.contains("event 2") && second.contains("event 3"), "{first}\n{second}");
}

#[test]
fn denied_filter_searches_the_whole_journal() {
    let (server, requests) =
        start(|_, _| Reply::Lines((1..=9).map(|n| event(n, "refused")).collect::<String>() + &event(10, "verdict")));
    let out = run_at(&server, "events --denied --last 2");
    assert_eq!(code(&out), 0, "{out:?}");
    let shown = stdout(&out);
    assert_eq!(shown.lines().count(), 2, "{shown}");
    assert!(shown.contains("event 8") && shown.contains("event 9"), "{shown}");
    assert!(requests.all()[0].contains("from=0&denied=true"));
}

fn decision_of(id: u64) -> DecisionDetail {
    let line = DecisionLine { id, at_ms: 1_000, generation: id, summary: format!("decision {id} was made") };
    DecisionDetail { api_version: VERSION.to_owned(), line, term: 1, same_planner: true, ..Default::default() }
}

fn identical_replay(id: u64) -> Reply {
    let (api_version, expected, got) = (VERSION.to_owned(), "ee".to_owned(), "ee".to_owned());
    json(&Replay {
        api_version,
        id,
        same: true,
        expected,
        got,
        bytes: 99,
        other_planner: None,
        residency_violations: None,
    })
}

/// Serves decisions 1 to 5, two per page, and a three-page audit log whose second page is broken.
fn paged(request: &str) -> Reply {
    if let Some(after) = request.strip_prefix("GET /v1/decisions?after=") {
        let after: u64 = after.trim_end_matches("&archived=true").parse().expect("a number");
        let page: Vec<DecisionDetail> = (after + 1..=5).take(2).map(decision_of).collect();
        return json(&serde_json::json!({ "api_version": VERSION, "decisions": page }));
    }
    if let Some(id) = request.strip_prefix("POST /v1/decisions/").and_then(|r| r.strip_suffix("/replay")) {
        return identical_replay(id.parse().expect("a number"));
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
    let out = run_at(&server, "decisions");
    for id in 1..=5 {
        assert!(stdout(&out).contains(&format!("decision {id} was made")), "{out:?}");
    }
    let out = run_at(&server, "replay all");
    assert_eq!((code(&out), stdout(&out).lines().count()), (0, 5), "{out:?}");
    let out = run_at(&server, "audit");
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
        verdicts: vec![
            verdict("provider", "aws", "healthy"),
            verdict("region", "aws/us-east-1", "healthy"),
            verdict("endpoint", "payroll-aws-us-east-1-0", "healthy"),
        ],
        would_change: vec!["it is down when 4 of its 6 see it failing".to_owned()],
        recent_events: vec![serde_json::from_str(&event(7, "verdict")).expect("an event")],
        ..Default::default()
    };
    let (server, requests) = start(move |_, _| json(&explanation()));
    let out = run_at(&server, "explain region aws/us-east-1");
    let shown = stdout(&out);
    assert!(shown.contains("votes on provider aws: azure-1 (azure/westeurope) up 250 ms ago"), "{shown}");
    assert!(shown.contains("6 of 6") && shown.contains("6, from 3 providers"), "{shown}");
    assert!(shown.contains("votes on region aws/us-east-1: ") && !shown.contains("votes on endpoint"), "{shown}");
    assert_eq!(requests.all(), ["GET /v1/explain/region/aws/us-east-1"]);
    assert!(shown.contains("  what would change it: it is down when") && shown.contains("\nhistory\n"), "{shown}");
    for (kind, name) in [("provider", "aws"), ("endpoint", "payroll-aws-us-east-1-0")] {
        let out = run(&["explain", kind, name, "--server", &server]);
        assert!(stdout(&out).contains("votes on provider aws: "), "{out:?}");
        assert_eq!(requests.all().last(), Some(&format!("GET /v1/explain/{kind}/{name}")));
    }
    let out = run_at(&server, "explain service payroll");
    assert!(!stdout(&out).contains("votes on"), "{out:?}");
}

#[test]
fn findings_are_listed_below_verdicts() {
    let finding = FindingLine {
        kind: "prober".to_owned(),
        name: "aws-1".to_owned(),
        finding: "cut off".to_owned(),
        for_ms: 61_000,
        evidence: "reaches only 1 references".to_owned(),
    };
    let verdicts = Verdicts {
        api_version: VERSION.to_owned(),
        verdicts: Vec::new(),
        findings: vec![finding],
        omitted: Default::default(),
    };
    let (server, _) = start(move |_, _| json(&verdicts));
    let out = run_at(&server, "verdicts");
    let found = "prober aws-1 is cut off for 61.0 s: reaches only 1 references";
    assert!(stdout(&out).contains(found), "{out:?}");
}

#[test]
fn several_servers_are_listed_and_mixed_versions_warned_of() {
    let edge = |node: &str, agent: &str| EdgeLine {
        node: node.to_owned(),
        group: "edge-de".to_owned(),
        agent: agent.to_owned(),
        server: "server-1".to_owned(),
        state: "synced".to_owned(),
        ..Default::default()
    };
    let (server, _) = start(move |_, request| match request {
        "GET /v1/edges" => json(&Edges {
            api_version: VERSION.to_owned(),
            generation: 7,
            edges: vec![edge("gate-1", "tidegate-edge/0.2.0"), edge("envoy-1", "envoy/1.40.0")],
        }),
        _ => json(&samples::members()),
    });
    let members = run_at(&server, "members");
    for fragment in ["SERVER", "-812 ms ±9", "+13 ms ±2", "! unreachable: tcp connect error", "x not running"] {
        assert!(stdout(&members).contains(fragment), "{fragment}: {}", stdout(&members));
    }
    let versions = run_at(&server, "version");
    assert_eq!(code(&versions), 0, "{versions:?}");
    let lines: Vec<&str> = stdout(&versions).lines().collect();
    // Dead servers and Envoys do not count towards mixed versions.
    let expected = ["servers  0.1.0 (server-1, server-3), 0.2.0 (server-2)", "probers  0.1.0", "proxies  0.2.0"];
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
        data: None,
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
    Databases {
        api_version: VERSION.to_owned(),
        databases: vec![blocked, database("ledger", "unread")],
        elsewhere: [].into(),
    }
}

#[test]
fn blocked_database_shows_blockers_and_remedies() {
    let (server, _) = start(|_, _| json(&databases()));
    let out = run_at(&server, "replicas");
    for expected in [
        "payroll  BLOCKED · epoch 4 · primary pg-a",
        "pg-b (1)",
        "12.0 s",
        "pg-b lacks the last 12.0 s (limit 10.0 s); clears when: the old primary comes back",
        "ledger  unread",
    ] {
        assert!(stdout(&out).contains(expected), "{expected}: {}", stdout(&out));
    }
    let none = run_at(&server, "replicas other");
    assert_exit(&none, 2, "managed databases: payroll, ledger");
}

#[test]
fn steady_database_shows_its_outage() {
    let mut found = databases();
    found.databases[1].phase = "steady".to_owned();
    found.databases[1].outage = Some("writes are waiting".to_owned());
    let (server, _) = start(move |_, _| json(&found));
    for line in ["replicas", "explain database ledger"] {
        let out = run_at(&server, line);
        assert!(stdout(&out).contains("x outage writes are waiting"), "{line}: {out:?}");
    }
}

/// Starts a server on which a promotion fences the primary and ends blocked.
fn promotion_server() -> String {
    let steps = vec!["epoch 4: pg-a is fenced".to_owned()];
    let answer = DatabaseAnswer { api_version: VERSION.to_owned(), epoch: Some(4), to: None, steps };
    start(move |_, request| if request.starts_with("POST") { json(&answer) } else { json(&databases()) }).0
}

#[test]
fn database_dry_run_is_conditional_and_exits_with_0() {
    let out = run_at(&promotion_server(), "promote payroll --dry-run");
    assert_eq!((code(&out), stdout(&out)), (0, "this would happen:\nepoch 4: pg-a is fenced\nnothing was changed\n"));
}

#[test]
fn break_glass_that_ends_blocked_names_the_next_step() {
    let (server, line) = (promotion_server(), "promote payroll --reason x");
    assert_exit(&run_at(&server, line), 6, "tidegate explain database payroll");
    assert_exit(&run_at(&server, &format!("{line} --break-glass --loss-bound 30s")), 6, "run this command again");
}

#[test]
fn online_commands_match_golden_json() {
    let decision = || DecisionDetail {
        line: DecisionLine { id: 3, at_ms: 1_000, generation: 4, summary: "safety: aws is down".to_owned() },
        moves: vec!["payroll/eu at edge-de left aws/eu-central-1".to_owned()],
        fleet: "aa".to_owned(),
        policy: "bb".to_owned(),
        planner: "0.1.0".to_owned(),
        input: "cc".to_owned(),
        output: "dd".to_owned(),
        locations: vec![LocationLine {
            class: "payroll/eu".to_owned(),
            group: "edge-de".to_owned(),
            region: "aws/eu-central-1".to_owned(),
            jurisdiction: "DE".to_owned(),
            share_bps: 0,
            disposition: "excluded".to_owned(),
            reasons: vec!["down".to_owned()],
        }],
        acked_after_ms: Some(12),
        ..decision_of(3)
    };
    let audit =
        || Audit { api_version: VERSION.to_owned(), chain_intact: true, entries_checked: 9, ..Default::default() };
    let (server, _) = start(move |_, request| match request {
        "GET /v1/decisions/3" => json(&decision()),
        "POST /v1/decisions/3/replay" => identical_replay(3),
        "GET /v1/verdicts" => json(&samples::verdicts()),
        "GET /v1/members" => json(&samples::members()),
        "GET /v1/databases" => json(&databases()),
        "GET /v1/audit" => json(&audit()),
        other => Reply::Json(404, format!("no {other}")),
    });
    for (name, line) in [
        ("explain-decision.json", "explain decision #3"),
        ("replay.json", "replay #3"),
        ("verdicts.json", "verdicts"),
        ("members.json", "members"),
        ("replicas.json", "replicas payroll"),
        ("audit.json", "audit"),
    ] {
        let out = run_at(&server, &format!("{line} -o json"));
        assert_eq!(code(&out), 0, "{line}: {out:?}");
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
        json(&WhatIf { api_version: VERSION.to_owned(), lost, before, after, gaps, ..Default::default() })
    });
    let verb = ["plan", "--lose", "aws", "--lose", "gcp/europe-west4", "--server", &server];
    let table = run(&verb);
    assert_eq!(code(&table), 6, "a gap is unsafe: {table:?}");
    let shown = stdout(&table);
    for word in ["NOW", "WITHOUT aws, gcp/europe-west4", "azure/westeurope 100", "payroll/open would shed 12 %"] {
        assert!(shown.contains(word), "no `{word}` in\n{shown}");
    }
    golden("plan-live.json", stdout(&run(&[&verb[..], &["-o", "json"]].concat())));
    assert_eq!(requests.all().first().expect("one"), "GET /v1/plan?lose=aws,gcp/europe-west4");

    let none = run_at(&server, "plan");
    assert_exit(&none, 2, "--lose");
    let bad = run(&["plan", "--lose", "a b&c", "--server", &server]);
    assert_exit(&bad, 2, "PROVIDER/REGION");
    assert_eq!(requests.all().len(), 2, "an invalid location is not sent");
}

#[test]
fn provider_api_sends_exactly_one_override() {
    const MESSAGE: &str = "aws keeps its traffic; nothing but safety moves changes what it carries";
    let done = tidegate_api::Done { api_version: VERSION.to_owned(), changed: true, messages: vec![MESSAGE.into()] };
    let (server, requests) = start(move |_, _| json(&done));
    let set_override = |more: &[&str]| run(&[&["provider", "api", "aws", "--server", &server][..], more].concat());
    let out = set_override(&["--impaired", "--for", "2h", "--reason", "their status page"]);
    assert_eq!((code(&out), stdout(&out)), (0, format!("+ done {MESSAGE}\n").as_str()));
    assert_eq!(requests.all(), ["POST /v1/providers/aws/api"]);
    golden("provider-api.json", stdout(&set_override(&["--forget", "--reason", "over", "-o", "json"])));
    for wrong in [&["--reason", "x"][..], &["--impaired", "--healthy", "--reason", "x"], &["--healthy"]] {
        assert_eq!(code(&set_override(wrong)), 2, "{wrong:?}");
    }
    let region = run_at(&server, "provider api aws/us-east-1 --healthy --reason x");
    assert_exit(&region, 2, "use `aws`");
    assert_eq!(requests.all().len(), 2, "invalid arguments are not sent");
}

#[test]
fn backup_that_cannot_be_created_names_the_cause() {
    let (server, requests) = start(|_, _| Reply::Nothing);
    let home = tempfile::tempdir().unwrap();
    std::fs::write(home.path().join("left.part"), "").unwrap();
    for (file, cause) in [
        ("nodir/x", "the directory nodir does not exist"),
        ("left.part/x", "left.part is not a directory"),
        ("left", "if an interrupted backup left this file, delete it"),
    ] {
        let mut backup = tidegate(&["store", "backup", file, "--server", &server]);
        assert_exit(&backup.current_dir(home.path()).output().unwrap(), 1, cause);
    }
    assert!(requests.all().is_empty());
}
