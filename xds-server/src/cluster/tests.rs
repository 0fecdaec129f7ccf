//! Tests of the update exchange between servers, with simulated time and no network.

use crate::cluster::follow::not_older;
use crate::cluster::fuzzing;
use crate::cluster::news::News;
use crate::cluster::others::Others;
use crate::cluster::share::Share;
use crate::cluster::shell::{Me, Peers};
use prost::Message;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use tidegate_controller::{ClassLoad, EndpointLoad, EndpointLoads, Input, LoadIn, Now, PlaceLoad, keys};
use tidegate_domain::{EndpointIx, Millis, Mono, Revision, Wall};
use tidegate_proto::v1::{NewsAsked, NewsTold, ServerRow};
use tidegate_store::{Memory, Store};
use tidegate_xds::TypeUrl;
use tidegate_xds::server::{
    AdmitAll, Engine, EngineConfig, Limits, Mark, NackStatus, NoObserver, NodeInfo, NodeStatus, PeerInfo, Progress,
    TokioClock, TypeStatus, Variant,
};

#[path = "../../../fuzz/replay.rs"]
mod replay;

/// Both clocks at `ms` into the test.
fn at(ms: u64) -> Now {
    Now { mono: Mono(90_000_000_000) + Millis(ms), wall: Wall(1_700_000_000_000) + Millis(ms) }
}

/// An edge that acknowledged `synced` and rejected `nacked`.
fn node(stream: u64, name: &str, synced: u64, nacked: Option<u64>) -> NodeStatus {
    let mark = |tag| Mark { tag, age_ms: 40 };
    let refused = |tag| NackStatus { mark: mark(tag), message: "no such cluster".to_owned(), resources: Vec::new() };
    let one = |type_url| TypeStatus {
        type_url,
        wildcard: true,
        sent: Some(mark(nacked.unwrap_or(synced))),
        acked: Some(mark(synced)),
        synced_tag: Some(synced),
        nacked: nacked.filter(|_| type_url == TypeUrl::Cds).map(refused),
        sent_count: 3,
        acked_count: 2,
        nacked_count: 1,
    };
    let info = NodeInfo {
        id: name.to_owned(),
        region: "edge-de".to_owned(),
        user_agent: "envoy/1.40.0".to_owned(),
        peer: PeerInfo { address: "192.0.2.7:40000".parse().ok(), identity: None },
        ..NodeInfo::default()
    };
    let (node, variant) = (Arc::new(info), Variant::new("edge-de"));
    NodeStatus { node, stream, variant, connected: true, age_ms: 900, types: TypeUrl::ALL.map(one).to_vec() }
}

/// A one-second load report for `classes` classes, each in `places` regions with two endpoints.
fn report(edge: &str, stream: u64, (classes, places): (u32, u32)) -> LoadIn {
    let place = |p: u32| PlaceLoad {
        region: format!("aws/region-{p}"),
        issued: 25,
        errors: 1,
        open: 2,
        timed: 24,
        took: Millis(480),
    };
    let class = |c: u32| ClassLoad {
        class: format!("payroll/class-{c}"),
        interval: Millis(1_000),
        dropped: 0,
        places: (0..places).map(place).collect(),
    };
    let endpoint =
        |e: u32| EndpointLoad { endpoint: EndpointIx(e), issued: 12, errors: 0, timed: 12, took: Millis(240) };
    LoadIn::Reported {
        edge: edge.to_owned(),
        group: "edge-de".to_owned(),
        stream,
        classes: (0..classes).map(class).collect(),
        endpoints: EndpointLoads {
            revision: Revision([7; 32]),
            rows: (0..2 * classes * places).map(endpoint).collect(),
        },
    }
}

fn opened(edge: &str, stream: u64) -> LoadIn {
    LoadIn::Opened { edge: edge.to_owned(), stream }
}

fn row(name: &str) -> ServerRow {
    let (api, grpc) = ("http://192.0.2.2:8400".to_owned(), "http://192.0.2.2:8401".to_owned());
    let (name, version, wall_ms) = (name.to_owned(), "0.1.0".to_owned(), at(0).wall.0);
    ServerRow { name, api, grpc, version, wall_ms, layout: 1, start: 1_700_000_000_007 }
}

/// A peer table that lists server-2 but has not polled it.
fn listener() -> Others {
    let mut others = Others::default();
    assert!(others.roster(vec![(5, row("server-2"))], at(0).mono).is_empty());
    others
}

/// Polls once at `ms`.
fn ask(others: &mut Others, news: &mut News, ms: u64) -> Vec<Input> {
    let told = news.tell(&others.question("server-2"), 7, at(ms));
    others.told("server-2", told, 7, (at(ms), at(ms))).unwrap().inputs
}

/// The load events among `inputs`, each with its age at `ms`.
fn loads(inputs: &[Input], ms: u64) -> Vec<(u64, LoadIn)> {
    let load = |input: &Input| match input {
        Input::LoadElsewhere { at: heard, load, .. } => Some((at(ms).mono.since(*heard).0, load.clone())),
        _ => None,
    };
    inputs.iter().filter_map(load).collect()
}

fn refusals(inputs: &[Input]) -> usize {
    inputs.iter().filter(|input| matches!(input, Input::Nacked { .. })).count()
}

#[test]
fn what_edges_say_there_is_heard_here_once_and_as_old_as_it_is() {
    let (mut news, mut others) = (News::new("server-2".to_owned(), 1), listener());
    let said = [opened("edge-1", 1), report("edge-1", 1, (2, 3))];
    said.iter().for_each(|load| news.load(load.clone(), at(0).mono));
    news.edges(&[node(1, "edge-1", 7, None)], at(0).mono);
    let heard = ask(&mut others, &mut news, 300);
    assert_eq!(loads(&heard, 300), said.map(|load| (300, load)));
    assert!(ask(&mut others, &mut news, 400).is_empty(), "once");
    let gone = LoadIn::Gone { edge: "edge-1".to_owned(), stream: 1 };
    news.load(gone.clone(), at(450).mono);
    assert_eq!(loads(&ask(&mut others, &mut news, 500), 500), [(50, gone)]);
    let shown = &others.nodes(at(500).mono)[0];
    assert_eq!((shown.0.as_str(), shown.1.node.id.as_str(), shown.1.age_ms), ("server-2", "edge-1", 1_400));
    assert_eq!(shown.1.types[0].acked, Some(Mark { tag: 7, age_ms: 540 }));
    news.edges(&[], at(600).mono);
    ask(&mut others, &mut news, 600);
    assert!(others.nodes(at(600).mono).is_empty(), "the edge has left");
}

#[test]
fn who_comes_late_finds_the_last_seconds_and_no_refusal_is_told_twice() {
    let (mut news, mut others) = (News::new("server-2".to_owned(), 1), listener());
    for second in 0..30 {
        news.load(report("edge-1", 1, (1, 1)), at(second * 1_000).mono);
    }
    news.edges(&[node(1, "edge-1", 6, Some(7)), node(2, "edge-2", 7, None)], at(29_000).mono);
    let first = ask(&mut others, &mut news, 29_500);
    let ages: Vec<u64> = loads(&first, 29_500).into_iter().map(|(age, _)| age).collect();
    assert_eq!(ages, (0..12).rev().map(|s| s * 1_000 + 500).collect::<Vec<_>>(), "a full window, at once");
    assert_eq!(refusals(&first), 1);
    // The reader is away for longer than the retention, and one edge leaves meanwhile.
    news.edges(&[node(1, "edge-1", 6, Some(7))], at(30_000).mono);
    for second in 40..60 {
        news.load(report("edge-1", 1, (1, 1)), at(second * 1_000).mono);
    }
    let again = ask(&mut others, &mut news, 59_000);
    assert_eq!((loads(&again, 59_000).len(), refusals(&again)), (13, 0));
    assert_eq!(others.nodes(at(59_000).mono).len(), 1);
    // A new process with the same name has different streams.
    let mut after = News::new("server-2".to_owned(), 2);
    after.edges(&[node(1, "edge-3", 6, Some(7))], at(59_500).mono);
    assert_eq!(refusals(&ask(&mut others, &mut after, 60_000)), 1);
    assert_eq!(others.nodes(at(60_000).mono)[0].1.node.id, "edge-3");
}

#[test]
fn a_large_answer_comes_in_parts_and_each_report_once() {
    let (mut news, mut others) = (News::new("server-2".to_owned(), 1), listener());
    news.edges(&[node(1, "edge-1", 7, None)], at(0).mono);
    for edge in 0..9_000 {
        news.load(report(&format!("edge-{edge}"), edge, (2, 5)), at(1).mono);
    }
    let (mut seen, mut parts, mut more) = (0, 0, true);
    while more {
        let told = news.tell(&others.question("server-2"), 7, at(10));
        assert!(told.encoded_len() < 2 << 20, "{}", told.encoded_len());
        let heard = others.told("server-2", told, 7, (at(10), at(10))).unwrap();
        (seen, parts, more) = (seen + heard.inputs.len(), parts + 1, heard.more);
    }
    assert!(seen == 9_000 && parts > 1, "{seen} in {parts}");
}

#[test]
fn a_generation_counts_as_held_when_the_edges_of_all_hold_it() {
    let (mut news, mut others) = (News::new("server-2".to_owned(), 1), listener());
    news.edges(&[node(1, "edge-1", 6, None), node(2, "edge-2", 7, None)], at(0).mono);
    ask(&mut others, &mut news, 0);
    let own = |outstanding: &[&str]| Progress {
        acked: 3,
        outstanding: outstanding.iter().map(|node| (*node).to_owned()).collect(),
    };
    let of = |others: &Others, own: Progress, ms: u64| {
        let found = others.progress(own, 7, at(ms).mono);
        (found.acked, found.outstanding)
    };
    assert_eq!(of(&others, own(&[]), 0), (4, vec!["edge-1".to_owned()]));
    // edge-2 has just moved there, and its old stream here has not timed out yet.
    assert_eq!(of(&others, own(&["edge-2"]), 0), (4, vec!["edge-1".to_owned()]));
    // An unreachable server's edges are not counted, and it is listed as unreachable.
    assert_eq!(of(&others, own(&[]), 2_000), (3, vec![]));
    assert_eq!(others.unheard(at(2_000).mono), ["server-2"]);
}

#[test]
fn clocks_are_compared_by_half_the_round_trip() {
    let (mut news, mut others) = (News::new("server-2".to_owned(), 1), listener());
    news.load(opened("edge-1", 1), at(0).mono);
    let ahead = Now { wall: at(100).wall + Millis(750), ..at(100) };
    let told = news.tell(&others.question("server-2"), 6, ahead);
    let heard = others.told("server-2", told, 7, (at(80), at(120))).unwrap();
    assert_eq!(loads(&heard.inputs, 120), [(120, opened("edge-1", 1))], "100 ms there, 20 ms on the way");
    let line = &others.lines(at(120).mono)[0];
    assert_eq!((line.ahead_ms, line.ahead_error_ms, line.state.as_str()), (Some(750), 21, "alive"));
    // It keeps serving a different generation from this server.
    let told = news.tell(&others.question("server-2"), 6, at(4_000));
    others.told("server-2", told, 7, (at(4_000), at(4_000))).unwrap();
    assert_eq!(others.lines(at(4_000).mono)[0].apart_ms, 3_880);
}

#[test]
fn an_address_that_leads_elsewhere_is_not_believed() {
    let (mut news, mut others) = (News::new("server-1".to_owned(), 1), listener());
    news.load(opened("edge-1", 1), at(0).mono);
    let told = news.tell(&others.question("server-2"), 7, at(0));
    let why = others.told("server-2", told, 7, (at(0), at(0))).unwrap_err();
    assert!(why.contains("leads to server-1") && why.contains("--xds-url"), "{why}");
    assert!(others.silent("server-2", why.clone()) && !others.silent("server-2", why), "reported once");
    let line = &others.lines(at(0).mono)[0];
    assert!(line.state == "unheard" && line.why_not.contains("server-1"), "{line:?}");
}

#[test]
fn who_does_not_sign_is_missed_and_then_struck_off() {
    let (mut others, now) = (listener(), at(0).mono);
    let look = |others: &mut Others, written, ms| others.roster(vec![(written, row("server-2"))], at(ms).mono);
    for _ in 0..4 {
        assert!(look(&mut others, 5, 0).is_empty());
    }
    assert_eq!(others.there(now).len(), 1);
    look(&mut others, 5, 0);
    assert_eq!((others.there(now).len(), others.lines(now)[0].state.as_str()), (0, "silent"));
    look(&mut others, 6, 0);
    assert_eq!(others.there(now).len(), 1, "it has come back");
    // A server cut off from the store still serves its edges, so it is polled while reachable.
    ask(&mut others, &mut News::new("server-2".to_owned(), 1), 1_000);
    for _ in 0..70 {
        assert!(look(&mut others, 6, 2_000).is_empty());
    }
    assert_eq!((others.there(at(2_000).mono).len(), others.lines(at(2_000).mono)[0].state.as_str()), (1, "alive"));
    assert_eq!(look(&mut others, 6, 3_000), [("server-2".to_owned(), 6)]);
    others.roster(Vec::new(), at(3_000).mono);
    assert!(others.lines(at(3_000).mono).is_empty());
}

/// Simulates edge streams on mutually reachable servers, in one-second steps.
struct Crowd {
    at: Vec<BTreeMap<u64, String>>,
    shares: Vec<Share>,
    streams: u64,
    seconds: u64,
}

impl Crowd {
    fn of(counts: &[usize]) -> Self {
        let (at, shares) = (vec![BTreeMap::new(); counts.len()], counts.iter().map(|_| Share::default()).collect());
        let mut crowd = Self { at, shares, streams: 0, seconds: 0 };
        for (server, count) in counts.iter().enumerate() {
            (0..*count).for_each(|edge| crowd.open(server, format!("edge-{server}-{edge}")));
        }
        crowd
    }

    fn open(&mut self, server: usize, edge: String) {
        self.streams += 1;
        self.at[server].insert(self.streams, edge);
    }

    fn counts(&self) -> Vec<usize> {
        self.at.iter().map(BTreeMap::len).collect()
    }

    /// Advances time. Each second, each server closes one of its chosen streams and the edge moves to server `next`.
    /// Returns the number of moves. `level` is whether all servers serve the same generation.
    fn pass(&mut self, seconds: u64, level: bool, next: impl Fn(usize) -> usize) -> usize {
        let mut went = 0;
        for _ in 0..seconds {
            self.seconds += 1;
            let (counts, now) = (self.counts(), at(self.seconds * 1_000).mono);
            for server in 0..counts.len() {
                let mut others = counts.clone();
                let (own, open) = (others.remove(server), &self.at[server]);
                let streams = || open.iter().map(|(stream, edge)| (*stream, edge.clone())).collect();
                let going = self.shares[server].look(own, level.then_some(&others[..]), now, streams);
                let gone = going.iter().find_map(|stream| self.at[server].remove(stream));
                went += usize::from(gone.is_some());
                gone.into_iter().for_each(|edge| self.open(next(server), edge));
            }
        }
        went
    }
}

#[test]
fn a_server_that_joins_takes_its_share_and_then_nobody_moves() {
    let mut crowd = Crowd::of(&[45, 45, 0]);
    let next = |server| (server + 1) % 3;
    assert_eq!(crowd.pass(100, true, next), 0, "more servers may be about to join");
    assert!(crowd.pass(500, true, next) <= 60, "each edge moves at most twice");
    assert_eq!(crowd.counts(), [30, 30, 30]);
    assert_eq!(crowd.pass(7_200, true, next), 0);
    // Small counts cannot be split evenly.
    let other = |server| 1 - server;
    for (counts, moves) in [([2, 1], 0), ([3, 0], 1), ([11, 9], 0), ([0, 0], 0)] {
        assert_eq!(Crowd::of(&counts).pass(7_200, true, other), moves, "{counts:?}");
    }
}

#[test]
fn nobody_is_sent_on_while_servers_differ_and_nobody_for_ever_who_comes_back() {
    let mut crowd = Crowd::of(&[10, 0]);
    assert_eq!(crowd.pass(600, false, |server| 1 - server), 0);
    // These edges know only this server.
    assert_eq!(crowd.pass(3_600, true, |server| server), 20, "each is disconnected twice");
    // A new generation pauses the remaining moves.
    let mut crowd = Crowd::of(&[40, 0]);
    let went = crowd.pass(130, true, |server| 1 - server);
    assert!(went > 0 && went < 20, "{went}");
    assert_eq!(crowd.pass(10, false, |server| 1 - server), 0);
}

#[test]
fn shares_are_known_while_all_are_heard_and_serve_the_same() {
    let (mut news, mut others) = (News::new("server-2".to_owned(), 1), listener());
    assert_eq!(others.shares(7, at(0).mono), None, "not polled yet");
    news.edges(&[node(1, "edge-1", 7, None), node(2, "edge-2", 7, None)], at(0).mono);
    ask(&mut others, &mut news, 0);
    assert_eq!(others.shares(7, at(0).mono), Some(vec![2]));
    assert_eq!((others.shares(8, at(0).mono), others.shares(7, at(2_000).mono)), (None, None));
}

#[test]
fn a_store_that_was_put_back_from_an_older_copy_is_known() {
    for (stands, served, driver, seen, older) in [
        (Some(7), 7, 900, 890, None),
        (Some(9), 7, 900, 890, None),
        (Some(6), 7, 900, 890, Some("generation 6, but edges were sent 7")),
        (Some(7), 7, 500, 890, Some("revision 500, but had 890")),
        // The leader resigned; the store was restored from a backup; the store was emptied.
        (Some(7), 7, 0, 890, None),
        (Some(17_000_000_000), 7, 5, 890, None),
        (None, 7, 5, 890, None),
    ] {
        let said = not_older(stands, served, driver, seen).map_err(|error| error.to_string());
        match older {
            None => assert_eq!(said, Ok(())),
            Some(what) => assert!(said.is_err_and(|why| why.contains(what) && why.contains("--restore")), "{what}"),
        }
    }
}

/// Copying one host's flags to another is enough to cause a duplicate name.
#[tokio::test]
async fn of_two_servers_with_one_name_the_later_one_goes_and_a_restart_does_not() {
    let store: Arc<dyn Store> = Arc::new(Memory::new(Arc::new(|| at(0).mono), 100));
    let engine = Engine::new(EngineConfig {
        identifier: "server-1".to_owned(),
        limits: Limits::default(),
        clock: Arc::new(TokioClock::default()),
        admission: Arc::new(AdmitAll(Variant::new("edge-de"))),
        observer: Arc::new(NoObserver),
    });
    let server = |host: &str| {
        let (name, api, grpc) = ("server-1".to_owned(), format!("http://{host}:8400"), format!("http://{host}:8401"));
        let me = Me { name, api, grpc, identity: None, insecure_plaintext: true };
        Peers::new(me, Arc::clone(&store), engine.clone(), || at(0))
    };
    let signed = |by: &Peers, start: u64| by.sign(start).unwrap().map(|other| other.api);
    // The previous process was killed, and its last write arrives late.
    let (before, first) = (server("192.0.2.1"), server("192.0.2.1"));
    assert_eq!([signed(&before, 4), signed(&first, 5), signed(&before, 4)], [None, None, None]);
    assert!((0..5).all(|_| signed(&first, 5).is_none()), "the restarted server continues");

    let second = server("192.0.2.2");
    let went: Vec<Option<String>> =
        (0..3).map(|_| (signed(&second, 6), signed(&first, 5))).map(|(second, first)| second.or(first)).collect();
    assert_eq!(went, [None, None, Some("http://192.0.2.1:8400".to_owned())]);
    // The duplicate must not delete the other server's row.
    second.leave().unwrap();
    assert_eq!(store.range(keys::SERVERS).unwrap().1.len(), 1);
    assert!((0..5).all(|_| signed(&first, 5).is_none()));
}

/// Checks the documented volume of traffic between servers.
#[test]
fn a_thousand_edges_cost_the_other_server_so_many_bytes_a_second() {
    let (mut news, mut others) = (News::new("server-2".to_owned(), 1), listener());
    let names: Vec<String> = (0..1_000).map(|edge| format!("edge-de-{edge}")).collect();
    let nodes = |generation| -> Vec<NodeStatus> {
        names.iter().zip(1..).map(|(name, stream)| node(stream, name, generation, None)).collect()
    };
    news.edges(&nodes(7), at(0).mono);
    let mut ask = |news: &mut News, ms: u64| {
        let asked = others.question("server-2");
        let told = news.tell(&asked, 7, at(ms));
        let bytes = asked.encoded_len() + told.encoded_len();
        others.told("server-2", told, 7, (at(ms), at(ms))).unwrap();
        bytes
    };
    ask(&mut news, 0);
    let mut second = 0;
    for (part, names) in (1..).zip(names.chunks(100)) {
        names.iter().for_each(|name| news.load(report(name, 1, (2, 3)), at(part * 100).mono));
        second += ask(&mut news, part * 100);
    }
    news.edges(&nodes(8), at(1_100).mono);
    let generation = ask(&mut news, 1_100);
    println!("{second} bytes per second, {generation} bytes per acknowledged generation");
    assert!(second < 200_000 && generation < 200_000, "{second}, {generation}");
}

/// Golden bytes of every message. After an intended change, run `UPDATE_GOLDEN=1 cargo test -p tidegate-peers golden`,
/// and bump the version if an older server could not read the result.
#[test]
fn golden_bytes() {
    let mut news = News::new("server-2".to_owned(), 1_700_000_000_000);
    news.edges(&[node(1, "edge-1", 6, Some(7)), node(2, "edge-2", 7, None)], at(0).mono);
    news.edges(&[node(1, "edge-1", 6, Some(7))], at(10).mono);
    for load in
        [opened("edge-1", 1), report("edge-1", 1, (1, 2)), LoadIn::Gone { edge: "edge-1".to_owned(), stream: 1 }]
    {
        news.load(load, at(20).mono);
    }
    let asked = NewsAsked { format: 1, after: 300, process: 1_700_000_000_000 };
    let made = [
        ("row", row("server-2").encode_to_vec()),
        ("asked", asked.encode_to_vec()),
        ("told", news.tell(&NewsAsked::default(), 7, at(50)).encode_to_vec()),
    ];
    let hex = |bytes: &[u8]| bytes.iter().map(|b| format!("{b:02x}")).collect::<String>();
    let text: String = made.iter().map(|(name, bytes)| format!("{name} {}\n", hex(bytes))).collect();
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("golden/messages.txt");
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(&path, &text).unwrap();
        std::fs::write(replay::folder("server_news").join("told"), &made[2].1).unwrap();
    }
    assert_eq!(text, std::fs::read_to_string(&path).unwrap_or_default());
    // An older server's row has no incarnation.
    let older = made[0].1.strip_suffix(&[0x38, 0x87, 0xd0, 0x95, 0xff, 0xbc, 0x31][..]).unwrap();
    assert_eq!(ServerRow::decode(older).unwrap(), ServerRow { start: 0, ..row("server-2") });
    // Fields added by a newer server are ignored.
    let newer = [made[2].1.as_slice(), &[0xf8, 0x06, 0x01]].concat();
    assert_eq!(NewsTold::decode(newer.as_slice()).unwrap(), NewsTold::decode(made[2].1.as_slice()).unwrap());
}

#[test]
fn the_corpus_is_taken_or_refused_as_its_names_say() {
    replay::replay("server_news", fuzzing::news);
}
