//! Tests the summary on small hand-written runs, in which every count traces to a specific line.

use super::*;
use crate::raw::RequestOutcome::{Failed, Refused451, Shed};
use crate::raw::{LineWriter, ServerLine};
use crate::topology::tests::{several, topology};

const MS: u64 = 1_000_000;
const FAULT: u64 = 5_000 * MS;

fn lines(dir: &Path, file: &str) -> LineWriter {
    LineWriter::append(&dir.join(file)).expect("the file opens")
}

fn summarise(dir: &Path) -> DemoJson {
    RunRecords::read(dir).expect("the run is readable").summarise()
}

/// A temporary directory that `write_run` has filled.
fn run_dir(write_run: fn(&Path)) -> tempfile::TempDir {
    let dir = tempfile::tempdir().expect("dir");
    write_run(dir.path());
    dir
}

fn write_metadata(dir: &Path, proxies: &[&str], subscribers: u64, scenario: &str) {
    let (proxies, scenarios) = (proxies.iter().map(|name| (*name).to_owned()).collect(), vec![scenario.to_owned()]);
    let envoy_version = "1.40.0".into();
    let metadata = RunMetadata { version: 2, envoy_version, topology: topology(), proxies, subscribers, scenarios };
    std::fs::write(dir.join(RUN_FILE), serde_json::to_vec(&metadata).expect("json")).expect("write");
}

fn attempts_to_aws(t_ms: u64, proxy: &str, tries: u64) -> AttemptsLine {
    AttemptsLine { t_ns: t_ms * MS, proxy: proxy.into(), provider: "aws".into(), tries, begun: tries }
}

fn sent(
    proxy: &str,
    at_ms: u64,
    took_ms: u64,
    class: &str,
    method: &str,
    id: &str,
    outcome: RequestOutcome,
) -> LoadLine {
    LoadLine::Request(SentRequest {
        proxy: proxy.into(),
        t_sched_ns: at_ms * MS,
        t_done_ns: (at_ms + took_ms) * MS,
        class: class.into(),
        method: method.into(),
        id: id.into(),
        status: if outcome == RequestOutcome::Ok { 200 } else { 503 },
        endpoint: if outcome == RequestOutcome::Ok { "payroll-azure-westeurope-0".into() } else { String::new() },
        outcome,
        ..SentRequest::default()
    })
}

fn served(at_ms: u64, endpoint: &str, id: &str, forbidden: bool) -> BackendLine {
    BackendLine::Request(ServedRequest {
        t_ns: at_ms * MS,
        endpoint: endpoint.into(),
        class: "eu".into(),
        method: "POST".into(),
        id: id.into(),
        proxy: "envoy".into(),
        status: if forbidden { 421 } else { 200 },
        forbidden,
        caller: String::new(),
    })
}

/// Writes the server's records of the outage: an old verdict, a plan that still includes the failed provider, and
/// finally the new plan.
fn write_server_lines(dir: &Path) {
    let server = lines(dir, "server.jsonl");
    let names = |list: &[&str]| list.iter().map(|n| (*n).to_owned()).collect::<Vec<_>>();
    let verdict = |t_ms: u64, down| ServerLine::Verdict { t_ns: t_ms * MS, provider: "aws".into(), down };
    let plan = |t_ms: u64, carries| ServerLine::Plan { t_ns: t_ms * MS, generation: 2, carries: names(carries) };
    let edges = |t_ms: u64, synced, all| ServerLine::Edges { t_ns: t_ms * MS, synced: names(synced), all };
    for line in [
        verdict(4_000, true),
        verdict(4_500, false),
        verdict(6_400, true),
        plan(6_410, &["aws/eu-central-1", "azure/westeurope"]),
        edges(6_415, &["envoy", "edge"], 203),
        plan(6_420, &["azure/westeurope"]),
        edges(6_500, &["envoy"], 100),
        edges(6_600, &["edge"], 202),
        edges(6_700, &["envoy", "edge"], 203),
    ] {
        server.write(&line);
    }
}

/// Writes a run in which AWS fails after 5 s.
fn write_outage_run(dir: &Path) {
    write_metadata(dir, &["envoy", "edge", "anchor"], 203, "provider-refused");
    let marks = lines(dir, "marks.jsonl");
    let mark = |t_ms: u64, what: MarkKind| {
        marks.write(&Mark { t_ns: t_ms * MS, scenario: "provider-refused".into(), what });
    };
    mark(1_000, MarkKind::Begin);
    mark(5_000, MarkKind::Fault { providers: vec!["aws".into()] });
    // The summary must ignore the runner's own marks for these.
    mark(5_001, MarkKind::Verdict);
    mark(5_002, MarkKind::AllAcked { subscribers: 203 });
    mark(25_000, MarkKind::End);
    write_server_lines(dir);
    let load = lines(dir, "load.jsonl");
    for line in [
        sent("envoy", 4_000, 5, "eu", "GET", "before", Failed),
        sent("envoy", 5_100, 300, "eu", "GET", "late", RequestOutcome::Ok),
        sent("envoy", 5_200, 5, "eu", "GET", "failed", Failed),
        sent("envoy", 20_000, 5, "open", "POST", "long after", Failed),
        sent("edge", 5_300, 5, "open", "GET", "shed", Shed),
        sent("edge", 5_400, 5, "us-ca", "GET", "451", Refused451),
        sent("edge", 5_450, 5, "us-ca", "GET", "answered in DE", RequestOutcome::Ok),
        sent("anchor", 5_500, 5, "eu", "GET", "anchor", Failed),
        LoadLine::Stalled { proxy: "edge".into(), t_ns: 6_000 * MS, left_out: 7 },
    ] {
        load.write(&line);
    }
    let backend = lines(dir, "backend-azure.jsonl");
    backend.write(&served(5_050, "payroll-azure-westeurope-0", "once", false));
    backend.write(&served(5_060, "payroll-azure-westeurope-0", "twice", false));
    backend.write(&served(5_070, "payroll-gcp-europe-west4-0", "twice", false));
    backend.write(&served(5_080, "payroll-gcp-europe-west1-0", "belgium", true));
    // 300 requests in one second to a region with a limit of 280.
    for n in 0..300 {
        backend.write(&served(8_000 + n, "payroll-azure-westeurope-1", &format!("rush-{n}"), false));
    }
    let proxies = lines(dir, "proxies.jsonl");
    for (t_ms, proxy, tries) in [
        (4_900, "envoy", 100),
        (6_000, "envoy", 120),
        (6_510, "envoy", 130),
        (9_000, "envoy", 131),
        (4_900, "anchor", 50),
        (9_000, "anchor", 75),
    ] {
        proxies.write(&attempts_to_aws(t_ms, proxy, tries));
    }
}

#[test]
fn summary_is_computed_from_raw_lines_alone() {
    let dir = run_dir(write_outage_run);
    let json = summarise(dir.path());
    assert_eq!(json.scenarios.len(), 1);
    let row = &json.scenarios[0];
    let m = &row.measures;
    assert_eq!((m.fault_to_verdict_ms, m.fault_to_all_acked_ms), (Some(1_400), Some(1_700)));
    assert_eq!(m.fault_to_last_failed_request_ms, LastFailed { envoy: Some(15_000), edge: Some(0) });
    assert_eq!((m.requests, m.failed_get, m.failed_post, m.shed, m.refused_451), (6, 1, 1, 1, 1));
    assert_eq!((m.get_10s, m.failed_get_10s, m.over_200ms_get, m.over_200ms_get_10s), (4, 1, 1, 1), "one is a 451");
    assert_eq!(m.double_posts, 1);
    assert_eq!(m.forbidden_requests, 2, "one refused in Belgium, one answered through a proxy in DE");
    assert_eq!(m.failed_high, 1, "eu is the highest class");
    assert_eq!(m.over_limit_ms, 1_000);
    assert_eq!((m.reached_dead_before_ack, m.reached_dead_after_ack), (30, 1));
    assert_eq!(m.left_out, 7);
    let baseline = row.baseline.as_ref().expect("anchor");
    assert_eq!((baseline.requests, baseline.failed_get, baseline.reached_dead_before_ack), (1, 1, 25));
    let expected =
        ["forbidden for their class", "executed twice", "over its limit", "were shed", "invalidates the run"];
    for (violation, fragment) in row.violations.iter().chain(&row.inconclusive).zip(expected) {
        assert!(violation.contains(fragment), "{violation}");
    }
    // The generator's stall shows that the machine was starved, which could explain the last three.
    assert_eq!((json.ok, row.starved_ms, row.violations.len(), row.inconclusive.len()), (false, Some(500), 2, 3));
    let mut only_violations = json.clone();
    only_violations.inconsistencies.clear();
    assert!(!only_violations.is_inconclusive(), "starvation explains no violation");
    let mut only_inconsistent = json.clone();
    only_inconsistent.scenarios[0].violations.clear();
    assert!(!only_inconsistent.is_inconclusive(), "starvation explains no response that no backend recorded");
    only_inconsistent.inconsistencies.clear();
    assert!(only_inconsistent.is_inconclusive());
    assert_eq!(FAULT, 5_000 * MS);
}

#[test]
fn backlog_after_host_stall_does_not_count_as_overload() {
    let over_limit_ms = |last_ms: u64, due_apart_ms: u64| {
        let dir = run_dir(write_consistent_run);
        let load = lines(dir.path(), "load.jsonl");
        let backend = lines(dir.path(), "backend-all.jsonl");
        // 300 requests arrive within a second at a region with a limit of 280.
        for n in 0..300 {
            let id = format!("edge-waited-{n}");
            let due = last_ms - n * due_apart_ms;
            load.write(&sent("edge", due, 8_300 - due, "eu", "POST", &id, RequestOutcome::Ok));
            backend.write(&served(8_000 + n, "payroll-azure-westeurope-1", &id, false));
        }
        summarise(dir.path()).scenarios[0].measures.over_limit_ms
    };
    assert_eq!(over_limit_ms(8_000, 8), 0, "125 were due in each second");
    assert_eq!(over_limit_ms(4_999, 8), 0, "they were due before the scenario");
    assert_eq!(over_limit_ms(8_000, 1), 1_000, "all were due in one second");
}

#[test]
fn truncated_run_is_reported() {
    let dir = run_dir(write_outage_run);
    let marks = std::fs::read_to_string(dir.path().join("marks.jsonl")).expect("read");
    let cut: Vec<&str> = marks.lines().filter(|l| !l.contains("\"end\"")).collect();
    std::fs::write(dir.path().join("marks.jsonl"), cut.join("\n")).expect("write");
    let json = summarise(dir.path());
    assert!(json.scenarios[0].violations.iter().any(|b| b.contains("did not run to completion")));
}

/// Writes a consistent run: every region started, and every response came from a backend.
fn write_consistent_run(dir: &Path) {
    write_metadata(dir, &["edge"], 1, "recovery");
    let marks = lines(dir, "marks.jsonl");
    for (t_ms, what) in [(1_000, MarkKind::Begin), (20_000, MarkKind::End)] {
        marks.write(&Mark { t_ns: t_ms * MS, scenario: "recovery".into(), what });
    }
    let load = lines(dir, "load.jsonl");
    let backend = lines(dir, "backend-all.jsonl");
    for region in &topology().regions {
        let (region, jurisdiction) = (region.name.clone(), region.jurisdiction.clone());
        backend.write(&BackendLine::Started { t_ns: MS, region, jurisdiction, pid: 1 });
    }
    for n in 0..5 {
        let id = format!("edge-{n}");
        load.write(&sent("edge", 2_000 + n, 5, "eu", "POST", &id, RequestOutcome::Ok));
        backend.write(&served(2_001 + n, "payroll-azure-westeurope-0", &id, false));
    }
}

#[test]
fn modified_or_missing_files_invalidate_the_run() {
    let summary_after = |tamper: &dyn Fn(&Path)| {
        let dir = run_dir(write_consistent_run);
        tamper(dir.path());
        summarise(dir.path())
    };
    let edit = |file: &'static str, from: &'static str, to: &'static str| {
        move |dir: &Path| {
            let text = std::fs::read_to_string(dir.join(file)).expect("read");
            assert!(text.contains(from), "{file} has no {from}");
            std::fs::write(dir.join(file), text.replace(from, to)).expect("write");
        }
    };
    let untouched = summary_after(&|_| {});
    assert!(untouched.ok && untouched.inconsistencies.is_empty(), "{untouched:?}");
    type Tamper = Box<dyn Fn(&Path)>;
    let cases: [(&str, Tamper); 6] = [
        ("recorded its start", Box::new(|dir| std::fs::remove_file(dir.join("backend-all.jsonl")).expect("remove"))),
        ("has no end", Box::new(|dir| std::fs::write(dir.join("marks.jsonl"), "").expect("write"))),
        ("outcome contradicts", Box::new(edit("load.jsonl", "\"status\":200", "\"status\":503"))),
        (
            "wrong `forbidden` flag",
            Box::new(edit("backend-all.jsonl", "payroll-azure-westeurope-0", "payroll-gcp-europe-west1-0")),
        ),
        ("no backend sent", Box::new(edit("load.jsonl", "\"id\":\"edge-3\"", "\"id\":\"edge-33\""))),
        ("list its scenarios", Box::new(edit(RUN_FILE, "[\"recovery\"]", "[]"))),
    ];
    for (fragment, tamper) in cases {
        let json = summary_after(&tamper);
        assert!(!json.ok && json.inconsistencies.iter().any(|f| f.contains(fragment)), "{fragment}: {json:?}");
    }
}

#[test]
fn handles_counter_resets_and_separates_in_flight_failures() {
    let dir = run_dir(write_outage_run);
    let load = lines(dir.path(), "load.jsonl");
    load.write(&sent("envoy", 4_990, 40, "eu", "POST", "in flight", Failed));
    let proxies = lines(dir.path(), "proxies.jsonl");
    for (t_ms, tries) in [(4_950, 70), (5_500, 80), (7_000, 3), (9_000, 4)] {
        proxies.write(&attempts_to_aws(t_ms, "edge", tries));
    }
    let m = &summarise(dir.path()).scenarios[0].measures;
    assert_eq!(m.failed_in_flight, 1);
    assert_eq!(m.failed_post, 1, "only the `long after` request");
    // Before the edge acknowledged: 10, plus 3 after its restart. After that: 1.
    assert_eq!(m.by_proxy["edge"].reached_dead_before_ack, 13);
    assert_eq!(m.by_proxy["edge"].reached_dead_after_ack, 1);
}

fn write_run_without_marks_or_load(dir: &Path) {
    write_outage_run(dir);
    std::fs::remove_file(dir.join("marks.jsonl")).expect("remove");
    std::fs::remove_file(dir.join("load.jsonl")).expect("remove");
}

/// A gray region whose weight falls after 4 s, reaches zero after 14 s and recovers after the repair. `relapse` makes
/// it fall again.
fn degraded(late: bool, relapse: bool) -> ScenarioRow {
    let run = run_dir(write_run_without_marks_or_load);
    let dir = run.path();
    let marks = lines(dir, "marks.jsonl");
    let mark = |t_ms: u64, what: MarkKind| marks.write(&Mark { t_ns: t_ms * MS, scenario: "gray".into(), what });
    mark(1_000, MarkKind::Begin);
    mark(5_000, MarkKind::Fault { providers: Vec::new() });
    mark(5_000, MarkKind::Degraded { region: "aws/eu-central-1".into() });
    mark(60_000, MarkKind::Repaired);
    mark(160_000, MarkKind::End);
    let server = lines(dir, "server.jsonl");
    let first = if late { 16_000 } else { 9_000 };
    let mut weights = vec![(4_900, 6_000), (first, 2_600), (19_000, 0), (121_000, 3_400), (131_000, 6_000)];
    if relapse {
        weights.insert(4, (125_000, 0));
    }
    for (t_ms, bps) in weights {
        server.write(&ServerLine::Weight { t_ns: t_ms * MS, region: "aws/eu-central-1".into(), bps });
    }
    let load = lines(dir, "load.jsonl");
    for n in 0..2_000 {
        load.write(&sent("envoy", 5_000 + n, 5, "eu", "GET", &format!("g-{n}"), RequestOutcome::Ok));
    }
    for (at_ms, method, id) in [(5_100, "GET", "one"), (5_200, "POST", "two"), (49_500, "POST", "after the window")] {
        load.write(&sent("envoy", at_ms, 5, "eu", method, id, Failed));
    }
    let backend = lines(dir, "backend-aws.jsonl");
    for (at_ms, status) in [(5_100, 500), (19_900, 200), (20_100, 200)] {
        let mut line = served(at_ms, "payroll-aws-eu-central-1-0", "x", false);
        if let BackendLine::Request(s) = &mut line {
            s.status = status;
        }
        backend.write(&line);
    }
    summarise(dir).scenarios.remove(0)
}

#[test]
fn degraded_region_is_measured_from_server_and_backend_lines() {
    let row = degraded(false, false);
    let a = row.measures.degraded.as_ref().expect("a degraded region");
    assert_eq!((a.weight_before_bps, a.weight_falls_ms, a.weight_gone_ms), (6_000, Some(4_000), Some(14_000)));
    assert_eq!((a.get, a.failed_get, a.post, a.failed_post), (2_001, 1, 1, 1), "counted for 44 s after the fault");
    assert_eq!((a.answered_there, a.errors_there, a.reached_after_15s), (3, 1, 1));
    assert_eq!((a.back_after_repair_ms, a.falls_after_repair), (Some(71_000), 0));
    let baseline = row.baseline.as_ref().and_then(|m| m.degraded.as_ref()).expect("anchor");
    assert_eq!((baseline.weight_falls_ms, baseline.window_ms), (None, 44_000), "the baseline uses the same window");
    let reports = |row: &ScenarioRow, fragment: &str| row.violations.iter().any(|b| b.contains(fragment));
    assert!(reports(&row, "1 requests reached aws/eu-central-1 later than 15 s"), "{:?}", row.violations);
    assert!(!["flaps", "not within 10 s", "among GETs"].iter().any(|text| reports(&row, text)), "{:?}", row.violations);
}

#[test]
fn late_or_flapping_weight_fails_the_scenario() {
    let row = degraded(true, true);
    for fragment in ["fell after 11000 ms, not within 10 s", "fell 1 times after the repair"] {
        assert!(row.violations.iter().any(|b| b.contains(fragment)), "{fragment}: {:?}", row.violations);
    }
}

/// The leader's provider fails after 5 s. Azure's server takes over, and the only subscriber moves to it.
fn several_servers(dir: &Path) {
    let text = std::fs::read(dir.join(RUN_FILE)).expect("read");
    let mut metadata: RunMetadata = serde_json::from_slice(&text).expect("json");
    metadata.topology = several();
    std::fs::write(dir.join(RUN_FILE), serde_json::to_vec(&metadata).expect("json")).expect("write");
    let marks = lines(dir, "marks.jsonl");
    let mark = |what| marks.write(&Mark { t_ns: FAULT, scenario: "recovery".into(), what });
    mark(MarkKind::Fault { providers: vec!["aws".into()] });
    mark(MarkKind::FailureMode { way: "hung".into() });
    let server = lines(dir, "server.jsonl");
    let elected =
        |t_ms: u64, server: &str, term| ServerLine::LeaderElected { t_ns: t_ms * MS, server: server.into(), term };
    for line in [
        elected(500, "server-gcp", 1),
        ServerLine::StoreLeader { t_ns: 600 * MS, place: "aws".into() },
        elected(4_000, "server-aws", 2),
        elected(7_100, "server-azure", 3),
        elected(30_000, "server-gcp", 4),
    ] {
        server.write(&line);
    }
    let backend = lines(dir, "backend-more.jsonl");
    for n in 0..10 {
        let at = if n < 6 { "payroll-aws-eu-central-1-0" } else { "payroll-azure-westeurope-0" };
        backend.write(&served(4_000 + n, at, &format!("before-{n}"), false));
    }
    let subscribers = lines(dir, "subscribers.jsonl");
    let ads: Vec<String> = metadata.topology.servers.iter().map(|s| format!("http://{}", s.ads)).collect();
    for (t_ms, kind, names, versions) in [
        (2_000, "CDS", vec!["eu"], vec!["a"]),
        (2_001, "LDS", vec!["public"], vec!["a"]),
        (2_002, "EDS", vec!["eu"], vec!["a"]),
        (8_000, "CDS", vec!["eu"], vec!["a"]),
        (8_500, "LDS", vec![], vec![]),
        (8_600, "EDS", vec!["eu"], vec!["b"]),
    ] {
        let texts = |list: Vec<&str>| list.into_iter().map(str::to_owned).collect::<Vec<_>>();
        subscribers.write(&ReceivedResponse {
            t_ns: t_ms * MS,
            node: "subscriber-000".into(),
            kind: kind.into(),
            generation: Some(1),
            server: ads[usize::from(t_ms > 5_000)].clone(),
            resources: texts(names),
            versions: texts(versions),
            empty: Vec::new(),
            removed: Vec::new(),
        });
    }
    let traffic = lines(dir, "traffic.jsonl");
    for (t_ms, read, written) in [(2_100, 9_000, 500), (8_100, 9_100, 700), (8_580, 9_200, 750), (9_000, 20_000, 800)] {
        traffic.write(&Traffic { t_ns: t_ms * MS, read, written });
    }
}

#[test]
fn takeover_is_measured_from_server_and_subscriber_lines() {
    let dir = run_dir(write_consistent_run);
    assert_eq!(summarise(dir.path()).scenarios[0].measures.servers, None, "one server");
    several_servers(dir.path());
    let json = summarise(dir.path());
    let servers = json.scenarios[0].measures.servers.as_ref().expect("several servers");
    let expected = crate::schema::ServerMeasures {
        failure_mode: Some("hung".into()),
        leader: "server-aws".into(),
        store_leader_died: true,
        dead_share_bps: 4_000,
        takeover_ms: Some(2_100),
        terms: 1,
        changed_resources: 1,
        moved: 1,
        moved_ms: Some(3_500),
        moved_bytes: Some(450),
        moved_bytes_from_servers: Some(200),
    };
    assert_eq!(*servers, expected, "five earlier requests went elsewhere");
}

/// The edge is the canary for a bad configuration from 5.3 s to 8.2 s, and Envoy for a good one from 20.3 s. With
/// `leaks`, Envoy also gets the bad one and the edge does not recover.
fn rollout(leaks: bool) -> ScenarioRow {
    let run = run_dir(write_run_without_marks_or_load);
    let dir = run.path();
    let marks = lines(dir, "marks.jsonl");
    for (t_ms, what) in [
        (1_000, MarkKind::Begin),
        (5_000, MarkKind::Fault { providers: Vec::new() }),
        (5_000, MarkKind::Applied),
        (20_000, MarkKind::Applied),
        (40_000, MarkKind::End),
    ] {
        marks.write(&Mark { t_ns: t_ms * MS, scenario: "bad-rollout".into(), what });
    }
    let server = lines(dir, "server.jsonl");
    for (t_ms, edge, stage) in [
        (5_300, "edge", "trying"),
        (5_400, "edge", "watched"),
        (8_200, "edge", "rolled back"),
        (20_300, "envoy", "watched"),
        (30_600, "envoy", "taken"),
    ] {
        server.write(&ServerLine::Rollout { t_ns: t_ms * MS, edge: edge.into(), stage: stage.into() });
    }
    let names = lines(dir, "names.jsonl");
    for (t_ms, edge, envoy) in [
        (5_200, false, false),
        (5_350, true, false),
        (8_100, true, leaks),
        (8_250, false, false),
        (20_350, false, true),
        (30_650, true, true),
    ] {
        for (proxy, recognised) in [("edge", edge), ("envoy", envoy)] {
            names.write(&DomainCheck { t_ns: t_ms * MS, proxy: proxy.into(), recognised });
        }
    }
    let load = lines(dir, "load.jsonl");
    let late = if leaks { Failed } else { RequestOutcome::Ok };
    for (proxy, at_ms, outcome) in [
        ("edge", 5_290, Failed),
        ("edge", 8_190, Failed),
        ("envoy", 8_190, late),
        ("edge", 8_400, late),
        ("anchor", 8_400, Failed),
    ] {
        load.write(&sent(proxy, at_ms, 5, "eu", "GET", &format!("{proxy}-{at_ms}"), outcome));
    }
    summarise(dir).scenarios.remove(0)
}

#[test]
fn bad_rollout_is_measured_by_reach_and_failed_requests() {
    let row = rollout(false);
    let expected = crate::schema::RolloutMeasures {
        edge: "edge".into(),
        tried_ms: 300,
        rolled_back_ms: Some(3_200),
        failed_there: 2,
        failed_elsewhere: 0,
        leaked_to: Vec::new(),
        taken_ms: Some(10_600),
        all_have_ms: Some(10_650),
    };
    assert_eq!(row.measures.rollout.as_ref(), Some(&expected));
    let reports = |row: &ScenarioRow| {
        row.violations.iter().filter(|b| b.contains("bad configuration") || b.contains("the canary on")).count()
    };
    assert_eq!(reports(&row), 0, "{:?}", row.violations);
    let row = rollout(true);
    let leaked = crate::schema::RolloutMeasures { failed_elsewhere: 2, leaked_to: vec!["envoy".into()], ..expected };
    assert_eq!(row.measures.rollout.as_ref(), Some(&leaked));
    assert_eq!(reports(&row), 2, "{:?}", row.violations);
}

#[test]
fn cell_scenario_counts_only_what_its_marks_do_not_allow() {
    let dir = tempfile::tempdir().expect("dir");
    write_metadata(dir.path(), &["envoy"], 1, "cell-isolated");
    let forbidden = |group: Option<&str>| MarkKind::Forbidden { country: "NL".into(), group: group.map(Into::into) };
    let marks = [
        (0, MarkKind::Begin),
        (1_000, MarkKind::Outage { lasts: true }),
        (2_000, MarkKind::Outage { lasts: false }),
        (3_000, forbidden(Some("edge-us"))),
        (4_000, forbidden(None)),
        (5_000, MarkKind::Permitted { country: "NL".into() }),
        (6_000, MarkKind::End),
    ];
    for (ms, what) in marks {
        lines(dir.path(), "marks.jsonl").write(&Mark { t_ns: ms * MS, scenario: "cell-isolated".into(), what });
    }
    let (load, backend) = (lines(dir.path(), "load.jsonl"), lines(dir.path(), "backend-azure.jsonl"));
    for (ms, outcome) in [(500, Failed), (950, Failed), (1_500, Shed), (2_500, Shed)] {
        load.write(&sent("envoy", ms, 100, "eu", "GET", &ms.to_string(), outcome));
    }
    for ms in [3_500, 3_950, 4_500, 5_500] {
        load.write(&sent("envoy", ms, 100, "eu", "POST", &ms.to_string(), RequestOutcome::Ok));
        backend.write(&served(ms + 90, "payroll-azure-westeurope-0", &ms.to_string(), false));
    }
    let row = summarise(dir.path()).scenarios.remove(0);
    assert_eq!((row.measures.lost_outside_outages, row.measures.forbidden_requests), (Some(2), 1));
    assert_eq!(row.violations.len(), 2, "{:?}", row.violations);
}
