//! Tests of the update exchange between servers, with simulated time and no network.

use crate::cluster::follow::not_older;
use crate::cluster::fuzzing;
use crate::cluster::rebalance::EdgeRebalancer;
use crate::cluster::service::{LocalServer, Peers};
use crate::cluster::table::PeerTable;
use crate::cluster::updates::UpdateLog;
use prost::Message;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use tidegate_api::tokens::hex;
use tidegate_controller::{ClassLoad, EndpointLoad, EndpointLoads, Input, LoadEvent, Now, RegionLoad, keys};
use tidegate_domain::{EndpointIx, Millis, Mono, Revision, Wall};
use tidegate_proto::v1::{PeerDnsServer, ServerHealth, ServerRow, UpdatesReply, UpdatesRequest};
use tidegate_readiness::control_plane::ComponentHealth;
use tidegate_store::{Memory, Store};
use tidegate_xds::TypeUrl;
use tidegate_xds::server::{GenerationAge, NackStatus, NodeInfo, NodeStatus, PeerInfo, Progress, TypeStatus, Variant};

#[path = "../../../fuzz/replay.rs"]
mod replay;

/// Both clocks at `ms` into the test.
fn at(ms: u64) -> Now {
    Now { mono: Mono(90_000_000_000) + Millis(ms), wall: Wall(1_700_000_000_000) + Millis(ms) }
}

/// An edge that acknowledged `synced` and rejected `nacked`.
fn node(stream: u64, name: &str, synced: u64, nacked: Option<u64>) -> NodeStatus {
    let mark = |tag| GenerationAge { tag, age_ms: 40 };
    let refused =
        |tag| NackStatus { generation: mark(tag), message: "no such cluster".to_owned(), resources: Vec::new() };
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
    NodeStatus {
        node,
        stream,
        variant,
        connected: true,
        age_ms: 900,
        types: [TypeUrl::Cds, TypeUrl::Eds, TypeUrl::Lds, TypeUrl::Rds].map(one).to_vec(),
    }
}

/// A one-second load report for `classes` classes, each in `region_count` regions with two endpoints.
fn report(edge: &str, stream: u64, (classes, region_count): (u32, u32)) -> LoadEvent {
    let load = RegionLoad {
        region: String::new(),
        issued: 25,
        errors: 1,
        open: 2,
        timed: 24,
        took: Millis(480),
        successful: None,
        judgement: None,
    };
    let region_load = |p: u32| RegionLoad { region: format!("aws/region-{p}"), ..load };
    let class = |c: u32| ClassLoad {
        class: format!("payroll/class-{c}"),
        interval: Millis(1_000),
        dropped: 0,
        regions: (0..region_count).map(region_load).collect(),
    };
    let endpoint = |e: u32| EndpointLoad { endpoint: EndpointIx(e), issued: 12, errors: 0, is_failing: false };
    let rows = (0..2 * classes * region_count).map(endpoint).collect();
    let (classes, endpoints) = ((0..classes).map(class).collect(), EndpointLoads { revision: Revision([7; 32]), rows });
    LoadEvent::Reported { edge: edge.to_owned(), group: "edge-de".to_owned(), stream, classes, endpoints }
}

fn opened(edge: &str, stream: u64) -> LoadEvent {
    LoadEvent::Opened { edge: edge.to_owned(), stream }
}

fn row(name: &str) -> ServerRow {
    let (api, grpc) = ("http://192.0.2.2:8400".to_owned(), "http://192.0.2.2:8401".to_owned());
    let (name, version, wall_ms) = (name.to_owned(), "0.1.0".to_owned(), at(0).wall.0);
    ServerRow { name, api, grpc, version, wall_ms, layout: 1, start: 1_700_000_000_007, health: None }
}

/// A peer table that lists server-2 but has not polled it.
fn peer_table() -> PeerTable {
    let mut others = PeerTable::default();
    assert!(others.update_members(vec![(5, row("server-2"))], at(0).mono).is_empty());
    others
}

/// Polls once at `ms`.
fn poll(others: &mut PeerTable, updates: &mut UpdateLog, ms: u64) -> Vec<Input> {
    let response = updates.respond(&others.next_request("server-2"), 7, at(ms));
    others.apply_response("server-2", response, 7, at(ms), at(ms)).unwrap().inputs
}

/// The load events among `inputs`, each with its age at `ms`.
fn loads(inputs: &[Input], ms: u64) -> Vec<(u64, LoadEvent)> {
    let load = |input: &Input| match input {
        Input::RemoteLoad { at: update, load, .. } => Some((at(ms).mono.since(*update).0, load.clone())),
        _ => None,
    };
    inputs.iter().filter_map(load).collect()
}

fn nacks(inputs: &[Input]) -> usize {
    inputs.iter().filter(|input| matches!(input, Input::Nacked { .. })).count()
}

#[test]
fn older_server_counts_as_unable_to_lead_only_after_the_migration() {
    let mut others = peer_table();
    let mut condition_on = |layout| {
        others.mark_shut_out(layout, at(0).mono);
        others.servers(&ServerHealth::default(), at(0).mono).remove(0).member.condition
    };
    assert!(!matches!(condition_on(1), ComponentHealth::Broken { .. }));
    assert!(matches!(condition_on(2), ComponentHealth::Broken { .. }));
}

#[test]
fn remote_reports_arrive_once_with_their_age() {
    let (mut updates, mut others) = (UpdateLog::new("server-2".to_owned(), 1), peer_table());
    let reported = [opened("edge-1", 1), report("edge-1", 1, (2, 3))];
    reported.iter().for_each(|load| updates.load(load.clone(), at(0).mono));
    updates.edges(&[node(1, "edge-1", 7, None)], at(0).mono);
    let update = poll(&mut others, &mut updates, 300);
    assert_eq!(loads(&update, 300), reported.map(|load| (300, load)));
    assert!(poll(&mut others, &mut updates, 400).is_empty(), "once");
    let gone = LoadEvent::Gone { edge: "edge-1".to_owned(), stream: 1 };
    updates.load(gone.clone(), at(450).mono);
    assert_eq!(loads(&poll(&mut others, &mut updates, 500), 500), [(50, gone)]);
    let shown = &others.nodes(at(500).mono)[0];
    assert_eq!((shown.0.as_str(), shown.1.node.id.as_str(), shown.1.age_ms), ("server-2", "edge-1", 1_400));
    assert_eq!(shown.1.types[0].acked, Some(GenerationAge { tag: 7, age_ms: 540 }));
    updates.edges(&[], at(600).mono);
    poll(&mut others, &mut updates, 600);
    assert!(others.nodes(at(600).mono).is_empty(), "the edge has left");
}

#[test]
fn late_reader_gets_recent_reports_and_no_duplicate_nacks() {
    let (mut updates, mut others) = (UpdateLog::new("server-2".to_owned(), 1), peer_table());
    for second in 0..30 {
        updates.load(report("edge-1", 1, (1, 1)), at(second * 1_000).mono);
    }
    updates.edges(&[node(1, "edge-1", 6, Some(7)), node(2, "edge-2", 7, None)], at(29_000).mono);
    let first = poll(&mut others, &mut updates, 29_500);
    let ages: Vec<u64> = loads(&first, 29_500).into_iter().map(|(age, _)| age).collect();
    assert_eq!(ages, (0..12).rev().map(|s| s * 1_000 + 500).collect::<Vec<_>>(), "a full window, at once");
    assert_eq!(nacks(&first), 1);
    // The reader is away for longer than the retention, and one edge leaves meanwhile.
    updates.edges(&[node(1, "edge-1", 6, Some(7))], at(30_000).mono);
    for second in 40..60 {
        updates.load(report("edge-1", 1, (1, 1)), at(second * 1_000).mono);
    }
    let again = poll(&mut others, &mut updates, 59_000);
    assert_eq!((loads(&again, 59_000).len(), nacks(&again)), (13, 0));
    assert_eq!(others.nodes(at(59_000).mono).len(), 1);
    // A new process with the same name has different streams.
    let mut after = UpdateLog::new("server-2".to_owned(), 2);
    after.edges(&[node(1, "edge-3", 6, Some(7))], at(59_500).mono);
    assert_eq!(nacks(&poll(&mut others, &mut after, 60_000)), 1);
    assert_eq!(others.nodes(at(60_000).mono)[0].1.node.id, "edge-3");
}

#[test]
fn large_response_is_split_without_duplicates() {
    let (mut updates, mut others) = (UpdateLog::new("server-2".to_owned(), 1), peer_table());
    updates.edges(&[node(1, "edge-1", 7, None)], at(0).mono);
    for edge in 0..9_000 {
        updates.load(report(&format!("edge-{edge}"), edge, (2, 5)), at(1).mono);
    }
    let (mut seen, mut parts, mut more) = (0, 0, true);
    while more {
        let response = updates.respond(&others.next_request("server-2"), 7, at(10));
        assert!(response.encoded_len() < 2 << 20, "{}", response.encoded_len());
        let update = others.apply_response("server-2", response, 7, at(10), at(10)).unwrap();
        (seen, parts, more) = (seen + update.inputs.len(), parts + 1, update.more);
    }
    assert!(seen == 9_000 && parts > 1, "{seen} in {parts}");
}

#[test]
fn dns_servers_of_a_reachable_server_are_known() {
    let mut updates = UpdateLog::new("server-2".to_owned(), 1);
    let mut others = peer_table();
    let stream = PeerDnsServer { name: "ns1".to_owned(), ..PeerDnsServer::default() };
    updates.dns_servers = vec![stream.clone()];
    poll(&mut others, &mut updates, 0);
    assert_eq!(others.dns_servers(at(0).mono), [("server-2".to_owned(), stream)]);
    assert!(others.dns_servers(at(2_000).mono).is_empty());
}

#[test]
fn progress_includes_edges_of_all_servers() {
    let (mut updates, mut others) = (UpdateLog::new("server-2".to_owned(), 1), peer_table());
    updates.edges(&[node(1, "edge-1", 6, None), node(2, "edge-2", 7, None)], at(0).mono);
    poll(&mut others, &mut updates, 0);
    let progress = |outstanding_here: &[&str], ms: u64| {
        let own = Progress { acked: 3, outstanding: outstanding_here.iter().map(|node| (*node).to_owned()).collect() };
        let found = others.progress(own, 7, at(ms).mono);
        (found.acked, found.outstanding)
    };
    assert_eq!(progress(&[], 0), (4, vec!["edge-1".to_owned()]));
    // edge-2 has just moved there, and its old stream here has not timed out yet.
    assert_eq!(progress(&["edge-2"], 0), (4, vec!["edge-1".to_owned()]));
    // An unreachable server's edges are not counted, and it is listed as unreachable.
    assert_eq!(progress(&[], 2_000), (3, vec![]));
    assert_eq!(others.unreachable(at(2_000).mono), ["server-2"]);
}

#[test]
fn summaries_cover_the_streams_of_reachable_servers() {
    let mut updates = UpdateLog::new("server-2".to_owned(), 1);
    let mut others = peer_table();
    updates.edges(&[node(1, "edge-1", 6, Some(7)), node(2, "edge-2", 7, None)], at(0).mono);
    poll(&mut others, &mut updates, 0);
    let nodes = others.nodes(at(500).mono);
    let mut expected = nodes.iter().map(|(_, status)| status);
    others.for_each_stream(at(500).mono, |summary| {
        let status = expected.next().unwrap();
        let nack = status.types[0].nacked.as_ref();
        assert_eq!(summary.node, status.node.id);
        assert_eq!(summary.variant, status.variant.as_str());
        assert_eq!(summary.age_ms, status.age_ms);
        assert_eq!(summary.synced_tag, status.types[0].synced_tag);
        assert_eq!(summary.nack_message, nack.map(|nack| nack.message.as_str()));
    });
    assert!(expected.next().is_none());
    others.for_each_stream(at(2_000).mono, |summary| panic!("the server of {} is unreachable", summary.node));
}

#[test]
fn clocks_are_compared_by_half_the_round_trip() {
    let (mut updates, mut others) = (UpdateLog::new("server-2".to_owned(), 1), peer_table());
    updates.load(opened("edge-1", 1), at(0).mono);
    let ahead = Now { wall: at(100).wall + Millis(750), ..at(100) };
    let response = updates.respond(&others.next_request("server-2"), 6, ahead);
    let update = others.apply_response("server-2", response, 7, at(80), at(120)).unwrap();
    assert_eq!(loads(&update.inputs, 120), [(120, opened("edge-1", 1))], "100 ms there, 20 ms on the way");
    let line = &others.lines(at(120).mono)[0];
    assert_eq!((line.ahead_ms, line.ahead_error_ms, line.state.as_str()), (Some(750), 21, "alive"));
    // It keeps serving a different generation from this server.
    let response = updates.respond(&others.next_request("server-2"), 6, at(4_000));
    others.apply_response("server-2", response, 7, at(4_000), at(4_000)).unwrap();
    assert_eq!(others.lines(at(4_000).mono)[0].diverged_ms, 3_880);
}

#[test]
fn successful_requests_reach_the_other_server() {
    let mut sent = report("edge-1", 1, (1, 2));
    let LoadEvent::Reported { classes, .. } = &mut sent else { unreachable!() };
    classes[0].regions.iter_mut().zip(20..).for_each(|(region, count)| region.successful = Some(count));
    let (mut updates, mut others) = (UpdateLog::new("server-2".to_owned(), 1), peer_table());
    updates.load(sent.clone(), at(0).mono);
    let response = updates.respond(&others.next_request("server-2"), 6, at(0));
    let update = others.apply_response("server-2", response, 7, at(0), at(0)).unwrap();
    let (LoadEvent::Reported { classes: sent, .. }, Some((_, LoadEvent::Reported { classes, .. }))) =
        (sent, loads(&update.inputs, 0).pop())
    else {
        unreachable!()
    };
    assert_eq!(classes, sent);
}

#[test]
fn response_from_wrong_server_is_rejected() {
    let (mut updates, mut others) = (UpdateLog::new("server-1".to_owned(), 1), peer_table());
    updates.load(opened("edge-1", 1), at(0).mono);
    let response = updates.respond(&others.next_request("server-2"), 7, at(0));
    let why = others.apply_response("server-2", response, 7, at(0), at(0)).unwrap_err().to_string();
    assert!(why.contains("leads to server-1") && why.contains("--xds-url"), "{why}");
    assert!(others.mark_unreachable("server-2", why.clone()));
    assert!(!others.mark_unreachable("server-2", why), "it is reported only once");
    let line = &others.lines(at(0).mono)[0];
    assert!(line.state == "unheard" && line.why_not.contains("server-1"), "{line:?}");
}

#[test]
fn server_that_stops_renewing_is_removed() {
    let (mut others, now) = (peer_table(), at(0).mono);
    let refresh =
        |others: &mut PeerTable, written, ms| others.update_members(vec![(written, row("server-2"))], at(ms).mono);
    for _ in 0..4 {
        assert!(refresh(&mut others, 5, 0).is_empty());
    }
    assert_eq!(others.live(now).len(), 1);
    refresh(&mut others, 5, 0);
    assert_eq!((others.live(now).len(), others.lines(now)[0].state.as_str()), (0, "silent"));
    refresh(&mut others, 6, 0);
    assert_eq!(others.live(now).len(), 1, "it has come back");
    // A server cut off from the store still serves its edges, so it is polled while reachable.
    poll(&mut others, &mut UpdateLog::new("server-2".to_owned(), 1), 1_000);
    for _ in 0..70 {
        assert!(refresh(&mut others, 6, 2_000).is_empty());
    }
    assert_eq!((others.live(at(2_000).mono).len(), others.lines(at(2_000).mono)[0].state.as_str()), (1, "alive"));
    assert_eq!(refresh(&mut others, 6, 3_000), [("server-2".to_owned(), 6)]);
    others.update_members(Vec::new(), at(3_000).mono);
    assert!(others.lines(at(3_000).mono).is_empty());
}

/// Simulates edge streams on mutually reachable servers, in one-second steps.
struct EdgeSimulation {
    /// Edge names by server and stream.
    edges: Vec<BTreeMap<u64, String>>,
    rebalancers: Vec<EdgeRebalancer>,
    streams: u64,
    seconds: u64,
}

impl EdgeSimulation {
    fn of(counts: &[usize]) -> Self {
        let rebalancers = counts.iter().map(|_| EdgeRebalancer::default()).collect();
        let mut sim = Self { edges: vec![BTreeMap::new(); counts.len()], rebalancers, streams: 0, seconds: 0 };
        for (server, count) in counts.iter().enumerate() {
            (0..*count).for_each(|edge| sim.open(server, format!("edge-{server}-{edge}")));
        }
        sim
    }

    fn open(&mut self, server: usize, edge: String) {
        self.streams += 1;
        self.edges[server].insert(self.streams, edge);
    }

    fn counts(&self) -> Vec<usize> {
        self.edges.iter().map(BTreeMap::len).collect()
    }

    /// Advances time. Each second, each server closes one of its chosen streams and the edge moves to server `next`.
    /// Returns the number of moves. `in_sync` is whether all servers serve the same generation.
    fn pass(&mut self, seconds: u64, in_sync: bool, next: impl Fn(usize) -> usize) -> usize {
        let mut moved = 0;
        for _ in 0..seconds {
            self.seconds += 1;
            let (counts, now) = (self.counts(), at(self.seconds * 1_000).mono);
            for server in 0..counts.len() {
                let mut others = counts.clone();
                let (own, open) = (others.remove(server), &self.edges[server]);
                let streams = || open.iter().map(|(stream, edge)| (*stream, edge.clone())).collect();
                let going = self.rebalancers[server].update(own, in_sync.then_some(&others[..]), now, streams);
                let gone = going.iter().find_map(|stream| self.edges[server].remove(stream));
                moved += usize::from(gone.is_some());
                gone.into_iter().for_each(|edge| self.open(next(server), edge));
            }
        }
        moved
    }
}

#[test]
fn rebalancing_converges_after_server_joins() {
    let mut sim = EdgeSimulation::of(&[45, 45, 0]);
    let next = |server| (server + 1) % 3;
    assert_eq!(sim.pass(100, true, next), 0, "more servers may be about to join");
    assert!(sim.pass(500, true, next) <= 60, "each edge moves at most twice");
    assert_eq!(sim.counts(), [30, 30, 30]);
    assert_eq!(sim.pass(7_200, true, next), 0);
    // Small counts cannot be split evenly.
    let other = |server| 1 - server;
    for (counts, moves) in [([2, 1], 0), ([3, 0], 1), ([11, 9], 0), ([0, 0], 0)] {
        assert_eq!(EdgeSimulation::of(&counts).pass(7_200, true, other), moves, "{counts:?}");
    }
}

#[test]
fn rebalancing_pauses_on_divergence_and_limits_disconnects() {
    let mut sim = EdgeSimulation::of(&[10, 0]);
    assert_eq!(sim.pass(600, false, |server| 1 - server), 0);
    // These edges know only this server.
    assert_eq!(sim.pass(3_600, true, |server| server), 20, "each is disconnected twice");
    // A new generation pauses the remaining moves.
    let mut sim = EdgeSimulation::of(&[40, 0]);
    let moved = sim.pass(130, true, |server| 1 - server);
    assert!(moved > 0 && moved < 20, "{moved}");
    assert_eq!(sim.pass(10, false, |server| 1 - server), 0);
}

#[test]
fn edge_counts_require_reachable_servers_in_sync() {
    let (mut updates, mut others) = (UpdateLog::new("server-2".to_owned(), 1), peer_table());
    assert_eq!(others.shares(7, at(0).mono), None, "not polled yet");
    updates.edges(&[node(1, "edge-1", 7, None), node(2, "edge-2", 7, None)], at(0).mono);
    poll(&mut others, &mut updates, 0);
    assert_eq!(others.shares(7, at(0).mono), Some(vec![2]));
    assert_eq!((others.shares(8, at(0).mono), others.shares(7, at(2_000).mono)), (None, None));
}

#[test]
fn rolled_back_store_is_detected() {
    for (stored, served, leader, seen, older) in [
        (Some(7), 7, 900, 890, None),
        (Some(9), 7, 900, 890, None),
        (Some(6), 7, 900, 890, Some("generation 6, but edges were sent 7")),
        (Some(7), 7, 500, 890, Some("revision 500, but had 890")),
        // The leader resigned; the store was restored from a backup; the store was emptied.
        (Some(7), 7, 0, 890, None),
        (Some(17_000_000_000), 7, 5, 890, None),
        (None, 7, 5, 890, None),
    ] {
        let reported = not_older(stored, served, leader, seen).map_err(|error| error.to_string());
        match older {
            None => assert_eq!(reported, Ok(())),
            Some(what) => assert!(reported.is_err_and(|why| why.contains(what) && why.contains("--restore")), "{what}"),
        }
    }
}

/// Copying one host's flags to another is enough to cause a duplicate name.
#[tokio::test]
async fn duplicate_name_stops_later_server_but_not_a_restart() {
    let store: Arc<dyn Store> = Arc::new(Memory::new(100));
    let engine = crate::tests::engine();
    let server = |host: &str| {
        let (name, api, grpc) = ("server-1".to_owned(), format!("http://{host}:8400"), format!("http://{host}:8401"));
        let me = LocalServer { name, api, grpc, identity: None, insecure_plaintext: true };
        Peers::new(me, Arc::clone(&store), engine.clone(), || at(0))
    };
    let renew = |by: &Peers, start: u64| by.renew_membership(start).unwrap().map(|other| other.api);
    // The previous process was killed, and its last write arrives late.
    let (before, first) = (server("192.0.2.1"), server("192.0.2.1"));
    assert_eq!([renew(&before, 4), renew(&first, 5), renew(&before, 4)], [None, None, None]);
    assert!((0..5).all(|_| renew(&first, 5).is_none()), "the restarted server continues");

    let second = server("192.0.2.2");
    let conflicts: Vec<Option<String>> =
        (0..3).map(|_| (renew(&second, 6), renew(&first, 5))).map(|(second, first)| second.or(first)).collect();
    assert_eq!(conflicts, [None, None, Some("http://192.0.2.1:8400".to_owned())]);
    // The duplicate must not delete the other server's row.
    second.leave().unwrap();
    assert_eq!(store.range(keys::SERVERS).unwrap().1.len(), 1);
    assert!((0..5).all(|_| renew(&first, 5).is_none()));
}

/// Checks the documented volume of traffic between servers.
#[test]
fn peer_traffic_for_thousand_edges_is_bounded() {
    let (mut updates, mut others) = (UpdateLog::new("server-2".to_owned(), 1), peer_table());
    let names: Vec<String> = (0..1_000).map(|edge| format!("edge-de-{edge}")).collect();
    let nodes = |generation| -> Vec<NodeStatus> {
        names.iter().zip(1..).map(|(name, stream)| node(stream, name, generation, None)).collect()
    };
    updates.edges(&nodes(7), at(0).mono);
    let mut exchange = |updates: &mut UpdateLog, ms: u64| {
        let request = others.next_request("server-2");
        let response = updates.respond(&request, 7, at(ms));
        let bytes = request.encoded_len() + response.encoded_len();
        others.apply_response("server-2", response, 7, at(ms), at(ms)).unwrap();
        bytes
    };
    exchange(&mut updates, 0);
    let mut second = 0;
    for (part, names) in (1..).zip(names.chunks(100)) {
        names.iter().for_each(|name| updates.load(report(name, 1, (2, 3)), at(part * 100).mono));
        second += exchange(&mut updates, part * 100);
    }
    updates.edges(&nodes(8), at(1_100).mono);
    let generation = exchange(&mut updates, 1_100);
    println!("{second} bytes per second, {generation} bytes per acknowledged generation");
    assert!(second < 200_000 && generation < 200_000, "{second}, {generation}");
}

/// Golden bytes of every message. After an intended change, run `UPDATE_GOLDEN=1 cargo test -p xds-server golden`, and
/// bump the version if an older server could not read the result.
#[test]
fn golden_bytes() {
    let mut updates = UpdateLog::new("server-2".to_owned(), 1_700_000_000_000);
    updates.edges(&[node(1, "edge-1", 6, Some(7)), node(2, "edge-2", 7, None)], at(0).mono);
    updates.edges(&[node(1, "edge-1", 6, Some(7))], at(10).mono);
    let gone = LoadEvent::Gone { edge: "edge-1".to_owned(), stream: 1 };
    for load in [opened("edge-1", 1), report("edge-1", 1, (1, 2)), gone] {
        updates.load(load, at(20).mono);
    }
    let request = UpdatesRequest { format: 1, after: 300, process: 1_700_000_000_000, clock: None };
    let made = [
        ("row", row("server-2").encode_to_vec()),
        ("asked", request.encode_to_vec()),
        ("told", updates.respond(&UpdatesRequest::default(), 7, at(50)).encode_to_vec()),
    ];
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
    assert_eq!(UpdatesReply::decode(newer.as_slice()).unwrap(), UpdatesReply::decode(made[2].1.as_slice()).unwrap());
}

#[test]
fn fuzz_corpus_matches_expected_outcomes() {
    replay::replay("server_news", fuzzing::news);
}

#[test]
fn verdicts_of_an_edge_reach_other_servers() {
    let mut sent = report("edge-1", 1, (1, 2));
    let LoadEvent::Reported { classes, endpoints, .. } = &mut sent else { unreachable!() };
    let judgement = tidegate_controller::Judgement { endpoints: 2, failing: 1, are_errors_isolated: true };
    classes[0].regions[1].judgement = Some(judgement);
    endpoints.rows[2].is_failing = true;
    let mut updates = UpdateLog::new("server-2".to_owned(), 1);
    updates.load(sent.clone(), at(20).mono);
    let reply = updates.respond(&UpdatesRequest::default(), 7, at(50));
    let (_, received) = crate::cluster::wire::loads(&reply).unwrap().remove(0);
    assert_eq!(received, sent);
}
