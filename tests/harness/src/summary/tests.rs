//! Tests the summary on small hand-written runs, in which every count traces to a specific line.

use super::*;
use crate::raw::{Lines, ServerLine};
use crate::topology::tests::{several, topology};

const MS: u64 = 1_000_000;
const FAULT: u64 = 5_000 * MS;

fn sent(proxy: &str, at_ms: u64, took_ms: u64, class: &str, method: &str, id: &str, outcome: Outcome) -> LoadLine {
    LoadLine::Request(Sent {
        proxy: proxy.into(),
        t_sched_ns: at_ms * MS,
        t_done_ns: (at_ms + took_ms) * MS,
        class: class.into(),
        method: method.into(),
        id: id.into(),
        slow: false,
        status: if outcome == Outcome::Ok { 200 } else { 503 },
        error: String::new(),
        refusal: String::new(),
        endpoint: if outcome == Outcome::Ok { "payroll-azure-westeurope-0".into() } else { String::new() },
        outcome,
    })
}

fn served(at_ms: u64, endpoint: &str, id: &str, forbidden: bool) -> BackendLine {
    BackendLine::Request(Served {
        t_ns: at_ms * MS,
        endpoint: endpoint.into(),
        class: "eu".into(),
        method: "POST".into(),
        id: id.into(),
        proxy: "envoy".into(),
        status: if forbidden { 421 } else { 200 },
        forbidden,
    })
}

/// Writes the server's records of the outage: an old verdict, a plan that still includes the failed provider, and
/// finally the new plan.
fn said(dir: &Path) {
    let server = Lines::append(&dir.join("server.jsonl")).expect("server");
    let names = |of: &[&str]| of.iter().map(|n| (*n).to_owned()).collect::<Vec<_>>();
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

fn write(dir: &Path) {
    let facts = RunFacts {
        version: 2,
        envoy_version: "1.40.0".into(),
        topology: topology(),
        proxies: ["envoy", "edge", "anchor"].map(str::to_owned).to_vec(),
        subscribers: 203,
        stories: vec!["provider-refused".into()],
    };
    std::fs::write(dir.join(RUN_FILE), serde_json::to_vec(&facts).expect("json")).expect("write");
    let marks = Lines::append(&dir.join("marks.jsonl")).expect("marks");
    let mark = |t_ms: u64, what: MarkKind| {
        marks.write(&Mark { t_ns: t_ms * MS, story: "provider-refused".into(), what });
    };
    mark(1_000, MarkKind::Begin);
    mark(5_000, MarkKind::Fault { providers: vec!["aws".into()] });
    // The summary must ignore the runner's own marks for these.
    mark(5_001, MarkKind::Verdict);
    mark(5_002, MarkKind::AllAcked { subscribers: 203 });
    mark(25_000, MarkKind::End);
    said(dir);
    let load = Lines::append(&dir.join("load.jsonl")).expect("load");
    for line in [
        sent("envoy", 4_000, 5, "eu", "GET", "before", Outcome::Failed),
        sent("envoy", 5_100, 300, "eu", "GET", "late", Outcome::Ok),
        sent("envoy", 5_200, 5, "eu", "GET", "failed", Outcome::Failed),
        sent("envoy", 20_000, 5, "open", "POST", "long after", Outcome::Failed),
        sent("edge", 5_300, 5, "open", "GET", "shed", Outcome::Shed),
        sent("edge", 5_400, 5, "us-ca", "GET", "451", Outcome::Refused451),
        sent("edge", 5_450, 5, "us-ca", "GET", "answered in DE", Outcome::Ok),
        sent("anchor", 5_500, 5, "eu", "GET", "anchor", Outcome::Failed),
        LoadLine::Stalled { proxy: "edge".into(), t_ns: 6_000 * MS, left_out: 7 },
    ] {
        load.write(&line);
    }
    let backend = Lines::append(&dir.join("backend-azure.jsonl")).expect("backend");
    backend.write(&served(5_050, "payroll-azure-westeurope-0", "once", false));
    backend.write(&served(5_060, "payroll-azure-westeurope-0", "twice", false));
    backend.write(&served(5_070, "payroll-gcp-europe-west4-0", "twice", false));
    backend.write(&served(5_080, "payroll-gcp-europe-west1-0", "belgium", true));
    // 300 requests in one second to a region with a limit of 280.
    for n in 0..300 {
        backend.write(&served(8_000 + n, "payroll-azure-westeurope-1", &format!("rush-{n}"), false));
    }
    let proxies = Lines::append(&dir.join("proxies.jsonl")).expect("proxies");
    for (t_ms, proxy, tries) in [
        (4_900, "envoy", 100),
        (6_000, "envoy", 120),
        (6_510, "envoy", 130),
        (9_000, "envoy", 131),
        (4_900, "anchor", 50),
        (9_000, "anchor", 75),
    ] {
        proxies.write(&Tries { t_ns: t_ms * MS, proxy: proxy.into(), provider: "aws".into(), tries, begun: tries });
    }
}

#[test]
fn a_recorded_run_is_counted_from_its_lines_alone() {
    let dir = tempfile::tempdir().expect("dir");
    write(dir.path());
    let json = Run::read(dir.path()).expect("run").summarise();
    assert_eq!(json.stories.len(), 1);
    let row = &json.stories[0];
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
    let anchor = row.anchor.as_ref().expect("anchor");
    assert_eq!((anchor.requests, anchor.failed_get, anchor.reached_dead_before_ack), (1, 1, 25));
    for (fault, word) in
        row.broken.iter().zip(["forbidden for their class", "executed twice", "over its limit", "were shed", "invalidates the run"])
    {
        assert!(fault.contains(word), "{fault}");
    }
    assert!(!json.ok && row.broken.len() == 5, "{:?}", row.broken);
    assert_eq!(FAULT, 5_000 * MS);
}

#[test]
fn what_waited_for_a_machine_that_stood_still_is_no_load_of_its_moment() {
    let over_limit_ms = |last_ms: u64, due_apart_ms: u64| {
        let dir = tempfile::tempdir().expect("dir");
        whole(dir.path());
        let load = Lines::append(&dir.path().join("load.jsonl")).expect("load");
        let backend = Lines::append(&dir.path().join("backend-all.jsonl")).expect("backend");
        // 300 requests arrive within a second at a region with a limit of 280.
        for n in 0..300 {
            let id = format!("edge-waited-{n}");
            let due = last_ms - n * due_apart_ms;
            load.write(&sent("edge", due, 8_300 - due, "eu", "POST", &id, Outcome::Ok));
            backend.write(&served(8_000 + n, "payroll-azure-westeurope-1", &id, false));
        }
        Run::read(dir.path()).expect("run").summarise().stories[0].measures.over_limit_ms
    };
    assert_eq!(over_limit_ms(8_000, 8), 0, "125 were due in each second");
    assert_eq!(over_limit_ms(4_999, 8), 0, "they were due before the scenario");
    assert_eq!(over_limit_ms(8_000, 1), 1_000, "all were due in one second");
}

#[test]
fn a_run_that_is_cut_short_says_so() {
    let dir = tempfile::tempdir().expect("dir");
    write(dir.path());
    let marks = std::fs::read_to_string(dir.path().join("marks.jsonl")).expect("read");
    let cut: Vec<&str> = marks.lines().filter(|l| !l.contains("\"end\"")).collect();
    std::fs::write(dir.path().join("marks.jsonl"), cut.join("\n")).expect("write");
    let json = Run::read(dir.path()).expect("run").summarise();
    assert!(json.stories[0].broken.iter().any(|b| b.contains("did not run to completion")));
}

/// Writes a consistent run: every region started, and every response came from a backend.
fn whole(dir: &Path) {
    let topology = topology();
    let facts = RunFacts {
        version: 2,
        envoy_version: "1.40.0".into(),
        topology: topology.clone(),
        proxies: vec!["edge".into()],
        subscribers: 1,
        stories: vec!["recovery".into()],
    };
    std::fs::write(dir.join(RUN_FILE), serde_json::to_vec(&facts).expect("json")).expect("write");
    let marks = Lines::append(&dir.join("marks.jsonl")).expect("marks");
    for (t_ms, what) in [(1_000, MarkKind::Begin), (20_000, MarkKind::End)] {
        marks.write(&Mark { t_ns: t_ms * MS, story: "recovery".into(), what });
    }
    let load = Lines::append(&dir.join("load.jsonl")).expect("load");
    let backend = Lines::append(&dir.join("backend-all.jsonl")).expect("backend");
    for region in &topology.regions {
        let (region, jurisdiction) = (region.name.clone(), region.jurisdiction.clone());
        backend.write(&BackendLine::Started { t_ns: MS, region, jurisdiction, pid: 1 });
    }
    for n in 0..5 {
        let id = format!("edge-{n}");
        load.write(&sent("edge", 2_000 + n, 5, "eu", "POST", &id, Outcome::Ok));
        backend.write(&served(2_001 + n, "payroll-azure-westeurope-0", &id, false));
    }
}

#[test]
fn files_that_were_changed_or_lost_are_not_believed() {
    let judged = |tamper: &dyn Fn(&Path)| {
        let dir = tempfile::tempdir().expect("dir");
        whole(dir.path());
        tamper(dir.path());
        Run::read(dir.path()).expect("run").summarise()
    };
    let edit = |file: &'static str, from: &'static str, to: &'static str| {
        move |dir: &Path| {
            let text = std::fs::read_to_string(dir.join(file)).expect("read");
            assert!(text.contains(from), "{file} has no {from}");
            std::fs::write(dir.join(file), text.replace(from, to)).expect("write");
        }
    };
    let untouched = judged(&|_| {});
    assert!(untouched.ok && untouched.faults.is_empty(), "{:?} {:?}", untouched.faults, untouched.stories);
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
    for (word, tamper) in cases {
        let json = judged(&tamper);
        assert!(!json.ok && json.faults.iter().any(|f| f.contains(word)), "{word}: {:?}", json.faults);
    }
}

#[test]
fn counters_that_start_anew_go_on_and_what_was_in_flight_is_told_apart() {
    let dir = tempfile::tempdir().expect("dir");
    write(dir.path());
    let load = Lines::append(&dir.path().join("load.jsonl")).expect("load");
    load.write(&sent("envoy", 4_990, 40, "eu", "POST", "in flight", Outcome::Failed));
    let proxies = Lines::append(&dir.path().join("proxies.jsonl")).expect("proxies");
    for (t_ms, tries) in [(4_950, 70), (5_500, 80), (7_000, 3), (9_000, 4)] {
        proxies.write(&Tries { t_ns: t_ms * MS, proxy: "edge".into(), provider: "aws".into(), tries, begun: tries });
    }
    let m = &Run::read(dir.path()).expect("run").summarise().stories[0].measures;
    assert_eq!(m.failed_in_flight, 1);
    assert_eq!(m.failed_post, 1, "only the `long after` request");
    // Before the edge acknowledged: 10, plus 3 after its restart. After that: 1.
    assert_eq!(m.by_proxy["edge"].reached_dead_before_ack, 13);
    assert_eq!(m.by_proxy["edge"].reached_dead_after_ack, 1);
}

/// A gray region whose weight falls after 4 s, reaches zero after 14 s and recovers after the repair. `relapse` makes
/// it fall again.
fn ailing(dir: &Path, late: bool, relapse: bool) -> StoryRow {
    write(dir);
    std::fs::remove_file(dir.join("marks.jsonl")).expect("remove");
    std::fs::remove_file(dir.join("load.jsonl")).expect("remove");
    let marks = Lines::append(&dir.join("marks.jsonl")).expect("marks");
    let mark = |t_ms: u64, what: MarkKind| marks.write(&Mark { t_ns: t_ms * MS, story: "gray".into(), what });
    mark(1_000, MarkKind::Begin);
    mark(5_000, MarkKind::Fault { providers: Vec::new() });
    mark(5_000, MarkKind::Ailing { region: "aws/eu-central-1".into() });
    mark(60_000, MarkKind::Repaired);
    mark(160_000, MarkKind::End);
    let server = Lines::append(&dir.join("server.jsonl")).expect("server");
    let first = if late { 16_000 } else { 9_000 };
    let mut weights = vec![(4_900, 6_000), (first, 2_600), (19_000, 0), (121_000, 3_400), (131_000, 6_000)];
    if relapse {
        weights.insert(4, (125_000, 0));
    }
    for (t_ms, bps) in weights {
        server.write(&ServerLine::Weight { t_ns: t_ms * MS, region: "aws/eu-central-1".into(), bps });
    }
    let load = Lines::append(&dir.join("load.jsonl")).expect("load");
    for n in 0..2_000 {
        load.write(&sent("envoy", 5_000 + n, 5, "eu", "GET", &format!("g-{n}"), Outcome::Ok));
    }
    for (at_ms, method, id) in [(5_100, "GET", "one"), (5_200, "POST", "two"), (49_500, "POST", "after the window")] {
        load.write(&sent("envoy", at_ms, 5, "eu", method, id, Outcome::Failed));
    }
    let backend = Lines::append(&dir.join("backend-aws.jsonl")).expect("backend");
    for (at_ms, status) in [(5_100, 500), (19_900, 200), (20_100, 200)] {
        let mut line = served(at_ms, "payroll-aws-eu-central-1-0", "x", false);
        if let BackendLine::Request(s) = &mut line {
            s.status = status;
        }
        backend.write(&line);
    }
    Run::read(dir).expect("run").summarise().stories.remove(0)
}

#[test]
fn an_ailing_place_is_judged_from_the_servers_words_and_the_backends_lines() {
    let dir = tempfile::tempdir().expect("dir");
    let row = ailing(dir.path(), false, false);
    let a = row.measures.ailing.as_ref().expect("ailing");
    assert_eq!((a.weight_before_bps, a.weight_falls_ms, a.weight_gone_ms), (6_000, Some(4_000), Some(14_000)));
    assert_eq!((a.get, a.failed_get, a.post, a.failed_post), (2_001, 1, 1, 1), "44 s from the fault on");
    assert_eq!((a.answered_there, a.errors_there, a.reached_after_15s), (3, 1, 1));
    assert_eq!((a.back_after_repair_ms, a.falls_after_repair), (Some(71_000), 0));
    let anchor = row.anchor.as_ref().and_then(|m| m.ailing.as_ref()).expect("anchor");
    assert_eq!((anchor.weight_falls_ms, anchor.judged_ms), (None, 44_000), "the baseline is not steered but uses the same window");
    let said = |row: &StoryRow, words: &str| row.broken.iter().any(|b| b.contains(words));
    assert!(said(&row, "1 requests reached aws/eu-central-1 later than 15 s"), "{:?}", row.broken);
    assert!(!said(&row, "flaps") && !said(&row, "not within 10 s") && !said(&row, "among GETs"), "{:?}", row.broken);
}

#[test]
fn an_ailing_place_that_is_left_late_or_flaps_is_held_against_the_story() {
    let dir = tempfile::tempdir().expect("dir");
    let row = ailing(dir.path(), true, true);
    for words in ["fell after 11000 ms, not within 10 s", "fell 1 times after the repair"] {
        assert!(row.broken.iter().any(|b| b.contains(words)), "{words}: {:?}", row.broken);
    }
}

/// The leader's provider fails after 5 s. Azure's server takes over, and the only subscriber moves to it.
fn several_servers(dir: &Path) {
    let text = std::fs::read(dir.join(RUN_FILE)).expect("read");
    let mut facts: RunFacts = serde_json::from_slice(&text).expect("json");
    facts.topology = several();
    std::fs::write(dir.join(RUN_FILE), serde_json::to_vec(&facts).expect("json")).expect("write");
    let marks = Lines::append(&dir.join("marks.jsonl")).expect("marks");
    let mark = |what| marks.write(&Mark { t_ns: FAULT, story: "recovery".into(), what });
    mark(MarkKind::Fault { providers: vec!["aws".into()] });
    mark(MarkKind::Way { way: "hung".into() });
    let server = Lines::append(&dir.join("server.jsonl")).expect("server");
    let drives = |t_ms: u64, server: &str, term| ServerLine::Drives { t_ns: t_ms * MS, server: server.into(), term };
    for line in [
        drives(500, "server-gcp", 1),
        ServerLine::StoreLed { t_ns: 600 * MS, place: "aws".into() },
        drives(4_000, "server-aws", 2),
        drives(7_100, "server-azure", 3),
        drives(30_000, "server-gcp", 4),
    ] {
        server.write(&line);
    }
    let backend = Lines::append(&dir.join("backend-more.jsonl")).expect("backend");
    for n in 0..10 {
        let at = if n < 6 { "payroll-aws-eu-central-1-0" } else { "payroll-azure-westeurope-0" };
        backend.write(&served(4_000 + n, at, &format!("before-{n}"), false));
    }
    let subscribers = Lines::append(&dir.join("subscribers.jsonl")).expect("subscribers");
    let ads: Vec<String> = facts.topology.servers.iter().map(|s| format!("http://{}", s.ads)).collect();
    for (t_ms, kind, names, versions) in [
        (2_000, "CDS", vec!["eu"], vec!["a"]),
        (2_001, "LDS", vec!["public"], vec!["a"]),
        (2_002, "EDS", vec!["eu"], vec!["a"]),
        (8_000, "CDS", vec!["eu"], vec!["a"]),
        (8_500, "LDS", vec![], vec![]),
        (8_600, "EDS", vec!["eu"], vec!["b"]),
    ] {
        let texts = |of: Vec<&str>| of.into_iter().map(str::to_owned).collect::<Vec<_>>();
        subscribers.write(&Received {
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
    let traffic = Lines::append(&dir.join("traffic.jsonl")).expect("traffic");
    for (t_ms, read, written) in [(2_100, 9_000, 500), (8_100, 9_100, 700), (8_580, 9_200, 750), (9_000, 20_000, 800)] {
        traffic.write(&Traffic { t_ns: t_ms * MS, read, written });
    }
}

#[test]
fn what_several_servers_did_is_taken_from_their_own_words_and_what_subscribers_got() {
    let dir = tempfile::tempdir().expect("dir");
    whole(dir.path());
    assert_eq!(Run::read(dir.path()).expect("run").summarise().stories[0].measures.servers, None, "one server");
    several_servers(dir.path());
    let json = Run::read(dir.path()).expect("run").summarise();
    let servers = json.stories[0].measures.servers.as_ref().expect("several servers");
    let expected = crate::shape::Servers {
        way: Some("hung".into()),
        driver: "server-aws".into(),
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
fn rollout(dir: &Path, leaks: bool) -> StoryRow {
    write(dir);
    std::fs::remove_file(dir.join("marks.jsonl")).expect("remove");
    std::fs::remove_file(dir.join("load.jsonl")).expect("remove");
    let marks = Lines::append(&dir.join("marks.jsonl")).expect("marks");
    for (t_ms, what) in [
        (1_000, MarkKind::Begin),
        (5_000, MarkKind::Fault { providers: Vec::new() }),
        (5_000, MarkKind::Applied),
        (20_000, MarkKind::Applied),
        (40_000, MarkKind::End),
    ] {
        marks.write(&Mark { t_ns: t_ms * MS, story: "bad-rollout".into(), what });
    }
    let server = Lines::append(&dir.join("server.jsonl")).expect("server");
    for (t_ms, edge, stage) in [
        (5_300, "edge", "trying"),
        (5_400, "edge", "watched"),
        (8_200, "edge", "rolled back"),
        (20_300, "envoy", "watched"),
        (30_600, "envoy", "taken"),
    ] {
        server.write(&ServerLine::Rollout { t_ns: t_ms * MS, edge: edge.into(), stage: stage.into() });
    }
    let names = Lines::append(&dir.join("names.jsonl")).expect("names");
    for (t_ms, edge, envoy) in [
        (5_200, false, false),
        (5_350, true, false),
        (8_100, true, leaks),
        (8_250, false, false),
        (20_350, false, true),
        (30_650, true, true),
    ] {
        for (proxy, knows) in [("edge", edge), ("envoy", envoy)] {
            names.write(&Named { t_ns: t_ms * MS, proxy: proxy.into(), knows });
        }
    }
    let load = Lines::append(&dir.join("load.jsonl")).expect("load");
    let late = if leaks { Outcome::Failed } else { Outcome::Ok };
    for (proxy, at_ms, outcome) in [
        ("edge", 5_290, Outcome::Failed),
        ("edge", 8_190, Outcome::Failed),
        ("envoy", 8_190, late),
        ("edge", 8_400, late),
        ("anchor", 8_400, Outcome::Failed),
    ] {
        load.write(&sent(proxy, at_ms, 5, "eu", "GET", &format!("{proxy}-{at_ms}"), outcome));
    }
    Run::read(dir).expect("run").summarise().stories.remove(0)
}

#[test]
fn a_bad_configuration_is_judged_by_who_had_it_and_whose_requests_failed() {
    let dir = tempfile::tempdir().expect("dir");
    let row = rollout(dir.path(), false);
    let expected = crate::shape::Rollout {
        edge: "edge".into(),
        tried_ms: 300,
        rolled_back_ms: Some(3_200),
        failed_there: 2,
        failed_elsewhere: 0,
        told_elsewhere: Vec::new(),
        taken_ms: Some(10_600),
        all_have_ms: Some(10_650),
    };
    assert_eq!(row.measures.rollout.as_ref(), Some(&expected));
    let said = |row: &StoryRow| row.broken.iter().filter(|b| b.contains("bad configuration")).count();
    assert_eq!(said(&row), 0, "{:?}", row.broken);
    let dir = tempfile::tempdir().expect("dir");
    let row = rollout(dir.path(), true);
    let leaked = crate::shape::Rollout { failed_elsewhere: 2, told_elsewhere: vec!["envoy".into()], ..expected };
    assert_eq!(row.measures.rollout.as_ref(), Some(&leaked));
    assert_eq!(said(&row), 2, "{:?}", row.broken);
}
