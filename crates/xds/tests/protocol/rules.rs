//! Black-box tests of the delta xDS protocol rules. A test named `row_NN_…` checks row NN of the list in `main.rs`.

use std::sync::Arc;
use std::time::{Duration, Instant};
use tidegate_xds::message;

use envoy_types::pb::envoy::config::core::v3::Node;
use envoy_types::pb::envoy::service::discovery::v3::DeltaDiscoveryRequest;
use tidegate_xds::TypeUrl::{Cds, Eds, Lds, Rds};
use tidegate_xds::server::{
    Admission, AdmissionError, ChannelObserver, EngineConfig, Event, Limits, NodeInfo, PublishError, Resource,
    Snapshot, Variant,
};
use tonic::Code;

use crate::support::*;

const AB: [Item<'static>; 4] = [(Cds, "a", "ca"), (Cds, "b", "cb"), (Eds, "a", "ea"), (Eds, "b", "eb")];

/// Starts a server that publishes [`AB`], and opens a stream to it as node `n`.
async fn open_on_ab(first: DeltaDiscoveryRequest) -> (Server, RawStream) {
    let server = server(&AB).await;
    let raw = RawStream::open(&server, "n", first).await;
    (server, raw)
}

/// Subscribes to the assignments `{prefix}0`, `{prefix}1` and so on.
fn subscribe_to_many(prefix: &str, count: usize) -> DeltaDiscoveryRequest {
    let resource_names_subscribe = (0..count).map(|i| format!("{prefix}{i}")).collect();
    message!(DeltaDiscoveryRequest { resource_names_subscribe, ..request(Eds) })
}

#[tokio::test]
async fn row_01_and_16_wildcard_empty_or_star_gets_all_and_quiet_after_ack() {
    let server = server(&AB).await;
    for first in [request(Cds), subscribe(Cds, &["*"])] {
        let mut raw = RawStream::open(&server, "n", first).await;
        assert_eq!(names(&raw.accept(Cds).await), ["a", "b"]);
        raw.assert_quiet().await;
    }
}

/// The residency report takes a first stream for proof that the client's open requests have ended.
#[tokio::test]
async fn empty_request_shows_a_start_only_if_there_was_something_to_hold() {
    for (type_url, is_first_stream) in [(Cds, true), (Lds, false)] {
        let (server, mut raw) = open_on_ab(request(type_url)).await;
        raw.accept(type_url).await;
        assert_eq!(server.engine.nodes()[0].node.is_first_stream, is_first_stream, "{type_url:?}");
    }
}

#[tokio::test]
async fn row_02_and_03_named_subscription_gets_only_those_resources() {
    let (server, mut raw) = open_on_ab(subscribe(Eds, &["a"])).await;
    assert_eq!(names(&raw.accept(Eds).await), ["a"]);
    server.engine.publish(snapshot(&[AB[0], AB[1], AB[2], (Eds, "b", "new")]), 2).unwrap();
    raw.assert_quiet().await;
    // An empty first request is a wildcard for clusters and listeners only.
    let mut nothing = RawStream::open(&server, "m", request(Eds)).await;
    nothing.assert_quiet().await;
}

#[tokio::test]
async fn row_04_13_and_17_only_the_change_is_pushed_with_new_version_nonce_and_identifier() {
    let (server, mut raw) = open_on_ab(subscribe(Eds, &["a", "b"])).await;
    let first = raw.accept(Eds).await;
    assert_eq!(first.control_plane.as_ref().unwrap().identifier, "gate-1");
    assert_eq!(first.system_version_info, "1");
    server.engine.publish(snapshot(&[(Eds, "a", "new"), AB[3]]), 2).unwrap();
    let second = raw.next_of(Eds).await;
    assert_eq!(names(&second), ["a"]);
    assert_eq!(second.resources[0].version, version("new"));
    assert_eq!(second.system_version_info, "2");
    assert_ne!(second.nonce, first.nonce);
}

#[tokio::test]
async fn row_05_and_25_nacked_resource_is_resent_only_after_a_change() {
    let (server, mut raw) = open_on_ab(subscribe(Eds, &["a", "b"])).await;
    let first = raw.next_of(Eds).await;
    raw.nack(&first, "bad weights").await;
    raw.assert_quiet().await;
    server.engine.publish(snapshot(&[(Eds, "a", "fixed"), AB[3]]), 2).unwrap();
    assert_eq!(names(&raw.next_of(Eds).await), ["a"]);
}

#[tokio::test]
async fn row_07_and_09_added_name_is_served_and_a_missing_one_blocks_nothing() {
    let (_server, mut raw) = open_on_ab(subscribe(Eds, &["a", "nope"])).await;
    let first = raw.accept(Eds).await;
    assert_eq!((names(&first), &first.removed_resources[..]), (vec!["a"], &["nope".to_owned()][..]));
    raw.send(subscribe(Eds, &["b"])).await;
    assert_eq!(names(&raw.next_of(Eds).await), ["b"]);
}

#[tokio::test]
async fn row_08_and_21_resume_sends_only_the_difference() {
    let versions = [("a", &*version("ea")), ("b", "outdated")];
    let (server, mut raw) = open_on_ab(with_versions(subscribe(Eds, &["a", "b"]), &versions)).await;
    assert_eq!(names(&raw.next_of(Eds).await), ["b"]);
    let same = [("a", &*version("ea"))];
    let mut raw = RawStream::open(&server, "n", with_versions(subscribe(Eds, &["a"]), &same)).await;
    raw.assert_quiet().await;
}

#[tokio::test]
async fn row_10_and_20_unsubscribe_stops_pushes_without_becoming_a_wildcard() {
    let (server, mut raw) = open_on_ab(subscribe(Cds, &["a"])).await;
    raw.accept(Cds).await;
    raw.send(unsubscribe(Cds, &["a", "phantom"])).await;
    raw.assert_quiet().await;
    server.engine.publish(snapshot(&[(Cds, "a", "new"), AB[1]]), 2).unwrap();
    raw.assert_quiet().await;
    raw.send(subscribe(Cds, &["b"])).await;
    assert_eq!(names(&raw.next_of(Cds).await), ["b"]);
}

#[tokio::test]
async fn row_11_star_then_a_leaves_the_wildcard() {
    let (server, mut raw) = open_on_ab(subscribe(Cds, &["*"])).await;
    raw.accept(Cds).await;
    raw.send(message!(DeltaDiscoveryRequest {
        resource_names_unsubscribe: vec!["*".into()],
        ..subscribe(Cds, &["a"])
    }))
    .await;
    server.engine.publish(snapshot(&[(Cds, "a", "new"), (Cds, "b", "new")]), 2).unwrap();
    let mut seen = Vec::new();
    loop {
        let response = raw.accept(Cds).await;
        seen.extend(names(&response).into_iter().map(str::to_owned));
        if response.resources.iter().any(|r| r.version == version("new")) {
            break;
        }
    }
    assert!(!seen.contains(&"b".to_owned()), "{seen:?}");
    raw.assert_quiet().await;
}

#[tokio::test]
async fn row_12_unknown_type_does_not_kill_the_stream() {
    let type_url = "type.googleapis.com/no.such.Type".into();
    let (_server, mut raw) = open_on_ab(message!(DeltaDiscoveryRequest { type_url, ..subscribe(Eds, &["x"]) })).await;
    raw.assert_quiet().await;
    raw.send(subscribe(Eds, &["a"])).await;
    assert_eq!(names(&raw.next_of(Eds).await), ["a"]);
}

#[tokio::test]
async fn row_14_first_request_without_node_is_refused() {
    let server = server(&AB).await;
    for node in [None, Some(Node::default())] {
        let mut raw = RawStream::open_bare(&server).await.unwrap();
        raw.send(message!(DeltaDiscoveryRequest { node, ..request(Cds) })).await;
        assert_eq!(raw.end().await.code(), Code::InvalidArgument);
    }
}

#[tokio::test]
async fn row_15_node_is_sent_once_and_cannot_change() {
    let (_server, mut raw) = open_on_ab(request(Cds)).await;
    raw.accept(Cds).await;
    raw.send(subscribe(Eds, &["a"])).await;
    assert_eq!(names(&raw.next_of(Eds).await), ["a"]);
    raw.send(message!(DeltaDiscoveryRequest { node: node("other"), ..subscribe(Eds, &["b"]) })).await;
    assert_eq!(raw.end().await.code(), Code::InvalidArgument);
}

#[tokio::test]
async fn row_18_missing_name_is_answered_by_removed_resources() {
    let (_server, mut raw) = open_on_ab(subscribe(Eds, &["nope"])).await;
    let response = raw.accept(Eds).await;
    assert_eq!((response.resources.len(), &response.removed_resources[..]), (0, &["nope".to_owned()][..]));
    raw.assert_quiet().await;
}

#[tokio::test]
async fn row_19_resubscribe_is_resent_though_unchanged() {
    let (_server, mut raw) = open_on_ab(subscribe(Eds, &["a"])).await;
    let first = raw.accept(Eds).await;
    raw.send(subscribe(Eds, &["a"])).await;
    let again = raw.next_of(Eds).await;
    assert_eq!(again.resources, first.resources);
}

#[tokio::test]
async fn row_22_initial_version_of_a_gone_resource_is_removed() {
    let known = [("a", &*version("ca")), ("b", &*version("cb")), ("gone", "1")];
    let (_server, mut raw) = open_on_ab(with_versions(request(Cds), &known)).await;
    let response = raw.next_of(Cds).await;
    assert_eq!((response.resources.len(), &response.removed_resources[..]), (0, &["gone".to_owned()][..]));
}

#[tokio::test]
async fn row_23_subscription_with_a_stale_nonce_is_honoured() {
    let (_server, mut raw) = open_on_ab(subscribe(Eds, &["a"])).await;
    raw.accept(Eds).await;
    raw.send(message!(DeltaDiscoveryRequest { response_nonce: "bogus".into(), ..subscribe(Eds, &["b"]) })).await;
    assert_eq!(names(&raw.next_of(Eds).await), ["b"]);
}

#[tokio::test]
async fn row_24_unsubscribed_name_under_a_wildcard_is_answered() {
    let (_server, mut raw) = open_on_ab(subscribe(Cds, &["*", "a"])).await;
    raw.accept(Cds).await;
    raw.send(unsubscribe(Cds, &["a"])).await;
    assert_eq!(names(&raw.next_of(Cds).await), ["a"]);
}

#[tokio::test]
async fn row_27_and_28_removal_recreation_and_late_creation() {
    let (server, mut raw) = open_on_ab(subscribe(Eds, &["a", "late"])).await;
    raw.accept(Eds).await;
    server.engine.publish(snapshot(&[AB[3]]), 2).unwrap();
    let gone = raw.accept(Eds).await;
    assert_eq!((gone.resources.len(), &gone.removed_resources[..]), (0, &["a".to_owned()][..]));
    server.engine.publish(snapshot(&[AB[2], (Eds, "late", "here")]), 3).unwrap();
    assert_eq!(names(&raw.next_of(Eds).await), ["a", "late"]);
}

#[tokio::test]
async fn row_29_endpoints_are_resent_when_their_cluster_changed() {
    let (server, mut raw) = open_on_ab(request(Cds)).await;
    raw.accept(Cds).await;
    raw.send(subscribe(Eds, &["a", "b"])).await;
    raw.accept(Eds).await;
    server.engine.publish(snapshot(&[(Cds, "a", "new"), AB[1], AB[2], AB[3]]), 2).unwrap();
    assert_eq!(names(&raw.next_of(Cds).await), ["a"]);
    let again = raw.next_of(Eds).await;
    assert_eq!(names(&again), ["a"]);
    assert_eq!(again.resources[0].version, version("ea"));
}

/// A server that publishes [`BASE`], and a stream that has ACKed all four types.
async fn settled() -> (Server, RawStream) {
    let server = server(&BASE).await;
    let mut raw = RawStream::open(&server, "n", request(Cds)).await;
    raw.send(subscribe(Eds, &["a"])).await;
    raw.send(request(Lds)).await;
    raw.send(subscribe(Rds, &["r"])).await;
    for _ in 0..4 {
        raw.accept_any().await;
    }
    raw.assert_quiet().await;
    (server, raw)
}

const BASE: [Item<'static>; 4] = [(Cds, "a", "c"), (Eds, "a", "e"), (Lds, "l", "l"), (Rds, "r", "to a")];
const GROWN: [Item<'static>; 6] =
    [BASE[0], BASE[1], (Cds, "new", "c"), (Eds, "new", "e"), BASE[2], (Rds, "r", "to new")];

#[tokio::test]
async fn row_30_make_before_break_and_removal_reversed() {
    let (server, mut raw) = settled().await;
    server.engine.publish(snapshot(&GROWN), 2).unwrap();
    let clusters = raw.next_of(Cds).await;
    raw.assert_quiet().await; // the route waits for the ACK
    raw.send(subscribe(Eds, &["new"])).await;
    raw.ack(&clusters).await;
    let endpoints = raw.next_of(Eds).await;
    assert_eq!(names(&endpoints), ["new"]);
    raw.assert_quiet().await; // and for the new cluster's endpoints
    raw.ack(&endpoints).await;
    raw.accept(Rds).await;

    server.engine.publish(snapshot(&BASE), 3).unwrap();
    let routes = raw.next_of(Rds).await;
    raw.assert_quiet().await; // the cluster stays while the route that used it may still be in use
    raw.ack(&routes).await;
    let mut removed = Vec::new();
    for _ in 0..2 {
        removed.extend(raw.accept_any().await.removed_resources);
    }
    assert_eq!(removed, ["new", "new"]);
}

#[tokio::test]
async fn row_31_route_to_a_refused_cluster_is_never_sent() {
    let (server, mut raw) = settled().await;
    server.engine.publish(snapshot(&GROWN), 2).unwrap();
    let clusters = raw.next_of(Cds).await;
    raw.nack(&clusters, "Error adding/updating cluster(s) new: no").await;
    raw.assert_quiet().await;
    // A later publication that keeps the refused cluster still holds that route, and only that one.
    let mut third = GROWN.to_vec();
    third[4] = (Lds, "l", "changed");
    server.engine.publish(snapshot(&third), 3).unwrap();
    raw.accept(Lds).await;
    raw.assert_quiet().await;
    assert_eq!(server.engine.acked_by_all(3).outstanding, ["n"]);
    third[2] = (Cds, "new", "fixed");
    server.engine.publish(snapshot(&third), 4).unwrap();
    let clusters = raw.next_of(Cds).await;
    raw.assert_quiet().await;
    raw.ack(&clusters).await;
    assert_eq!(names(&raw.next_of(Rds).await), ["r"]);
}

/// A client NACKs one of two assignments in a response. It may have stopped there, so the other is resent.
#[tokio::test]
async fn resources_not_named_in_a_nack_are_resent() {
    let (server, mut raw) = open_on_ab(subscribe(Eds, &["a", "b"])).await;
    raw.accept(Eds).await;
    server.engine.publish(snapshot(&[(Eds, "a", "good"), (Eds, "b", "bad")]), 2).unwrap();
    let both = raw.next_of(Eds).await;
    assert_eq!(names(&both), ["a", "b"]);
    raw.nack(&both, "assignment `b`: bad").await;
    let again = raw.accept(Eds).await;
    assert_eq!((names(&again), &again.resources[0].version), (vec!["a"], &version("good")));
    raw.assert_quiet().await;
    assert_eq!(server.engine.acked_by_all(2).outstanding, ["n"], "the NACK is unresolved");
    let shown = server.engine.nodes()[0].types[0].nacked.as_ref().map(|n| n.message.clone());
    assert_eq!(shown.as_deref(), Some("assignment `b`: bad"), "ACKing the other resource does not clear the NACK");
    server.engine.publish(snapshot(&[(Eds, "a", "good"), (Eds, "b", "fixed")]), 3).unwrap();
    assert_eq!(names(&raw.accept(Eds).await), ["b"]);
    until("3 is acked by all", || server.engine.acked_by_all(3).acked == 1).await;
}

/// Envoy opens no listener until it has a CDS response, so it needs an empty one if there are no clusters.
#[tokio::test]
async fn a_new_wildcard_is_answered_once_even_if_there_is_nothing() {
    let server = server(&[(Lds, "l", "l")]).await;
    for first in [request(Cds), subscribe(Cds, &["*"])] {
        let mut raw = RawStream::open(&server, "n", first).await;
        let nothing = raw.accept(Cds).await;
        assert_eq!((nothing.resources.len(), nothing.removed_resources.len()), (0, 0));
        assert!(!nothing.nonce.is_empty());
        raw.assert_quiet().await;
        raw.send(request(Lds)).await;
        assert_eq!(names(&raw.accept(Lds).await), ["l"]);
        until("acked", || server.engine.acked_by_all(1).is_complete()).await;
    }
}

/// The fleet shrinks while a client is disconnected. Removed resources that it held do not count as unknown names.
#[tokio::test]
async fn removed_resources_do_not_count_towards_the_unknown_name_limit() {
    let limits = Limits { unknown_names_max: 50, ..Limits::default() };
    let server = server_with(limits, &AB).await;
    let many: Vec<String> = (0..200).map(|i| format!("n{i}")).collect();
    let held: Vec<(&str, &str)> = many.iter().map(|n| (n.as_str(), "1")).collect();
    let mut raw = RawStream::open(&server, "n", with_versions(request(Cds), &held)).await;
    raw.send(with_versions(subscribe_to_many("n", 200), &held)).await;
    let mut removed = 0;
    while removed < 400 {
        removed += raw.accept_any().await.removed_resources.len();
    }
    // Names that never existed still count.
    raw.send(subscribe_to_many("x", 51)).await;
    assert_eq!(raw.end().await.code(), Code::InvalidArgument);
}

/// A stream takes a slot when it opens, and loses it if it sends no request.
#[tokio::test]
async fn silent_stream_holds_a_slot_until_it_times_out() {
    let limits = Limits { streams_max: 2, first_request_ms: 300, ..Limits::default() };
    let server = server_with(limits, &AB).await;
    let mut silent = RawStream::open_bare(&server).await.unwrap();
    let mut active = RawStream::open(&server, "n", request(Cds)).await;
    let all = active.next().await;
    assert_eq!(RawStream::open_bare(&server).await.err().unwrap().code(), Code::ResourceExhausted);
    assert_eq!(silent.end().await.code(), Code::DeadlineExceeded);
    active.ack(&all).await;
    let mut next = RawStream::open(&server, "m", request(Cds)).await;
    assert_eq!(names(&next.next().await), ["a", "b"]);
    active.assert_quiet().await;
}

#[tokio::test]
async fn row_34_streams_of_one_node_are_independent() {
    let (server, mut one) = open_on_ab(request(Cds)).await;
    let mut two = RawStream::open(&server, "n", request(Cds)).await;
    let (first, second) = (one.next().await, two.next().await);
    one.nack(&first, "no").await;
    two.ack(&second).await;
    server.engine.publish(snapshot(&[(Cds, "a", "new"), AB[1]]), 2).unwrap();
    assert_eq!(names(&two.next().await), ["a"]);
    drop(one);
    until("the first stream is closed", || server.engine.connected() == 1).await;
    let nodes = server.engine.nodes();
    assert_eq!((nodes.len(), nodes[0].connected), (1, true), "a node with one open stream is still connected");
}

#[tokio::test]
async fn row_38_changes_while_an_ack_is_outstanding_are_sent_once_in_their_latest_form() {
    let (server, mut raw) = open_on_ab(subscribe(Eds, &["a"])).await;
    let first = raw.next_of(Eds).await;
    for tag in 2..52 {
        server.engine.publish(snapshot(&[(Eds, "a", &format!("v{tag}"))]), tag).unwrap();
    }
    raw.assert_quiet().await;
    raw.ack(&first).await;
    let last = raw.accept(Eds).await;
    assert_eq!((&*last.system_version_info, &*last.resources[0].version), ("51", &*version("v51")));
    raw.assert_quiet().await;
}

#[tokio::test]
async fn row_39_and_41_restart_or_another_replica_keeps_versions() {
    let (one, mut raw) = open_on_ab(request(Cds)).await;
    let all = raw.next_of(Cds).await;
    let versions: Vec<(&str, &str)> = all.resources.iter().map(|r| (&*r.name, &*r.version)).collect();
    drop(one);
    let (two, mut raw) = open_on_ab(with_versions(request(Cds), &versions)).await;
    let nothing = raw.accept(Cds).await;
    assert_eq!((nothing.resources.len(), nothing.removed_resources.len()), (0, 0));
    raw.assert_quiet().await;
    until("it counts as acked without content", || two.engine.acked_by_all(1).acked == 1).await;
}

#[tokio::test]
async fn row_40_nothing_is_served_before_the_first_publication() {
    let server = serve(config()).await;
    let refused = RawStream::open_bare(&server).await.err().unwrap();
    assert_eq!(refused.code(), Code::Unavailable);
    assert!(refused.message().contains("not ready"));
    assert_eq!(server.engine.publish(Snapshot::builder().build(), 1), Err(PublishError::Empty));
    server.engine.publish(snapshot(&AB), 5).unwrap();
    assert_eq!(server.engine.publish(snapshot(&AB), 4), Err(PublishError::Backwards { offered: 4, published: 5 }));
    let mut raw = RawStream::open(&server, "n", request(Cds)).await;
    assert_eq!(raw.next().await.resources.len(), 2);
}

#[tokio::test]
async fn row_42_and_43_nacks_are_shown_observed_and_cleared() {
    let (observer, mut events) = ChannelObserver::new(16);
    let server = serve(EngineConfig { observer, ..config() }).await;
    server.engine.publish(snapshot(&AB), 7).unwrap();
    let mut raw = RawStream::open(&server, "n", request(Cds)).await;
    let all = raw.next().await;
    raw.nack(&all, "cluster a: no such thing").await;
    assert!(matches!(events.recv().await, Some(Event::Connected(node, _)) if node.id == "n"));
    let Some(Event::Nacked(nack)) = events.recv().await else { panic!("no NACK event") };
    assert_eq!((nack.answer.tag, nack.answer.type_url, &*nack.message), (7, Cds, "cluster a: no such thing"));

    let nodes = server.engine.nodes();
    let status = &nodes[0].types[0];
    let shown = status.nacked.as_ref().unwrap();
    assert_eq!((shown.generation.tag, &*shown.message), (7, "cluster a: no such thing"));
    assert_eq!((&*shown.resources[0].0, &*shown.resources[0].1), ("a", &*version("ca")));
    assert_eq!((status.sent.unwrap().tag, status.acked, status.nacked_count), (7, None, 1));
    assert_eq!(server.engine.acked_by_all(7).outstanding, ["n"]);

    server.engine.publish(snapshot(&[(Cds, "a", "fixed"), AB[1]]), 8).unwrap();
    raw.accept(Cds).await;
    assert!(matches!(events.recv().await, Some(Event::Acked(ack)) if ack.tag == 8));
    until("8 is acked by all", || server.engine.acked_by_all(8).is_complete()).await;
    let status = server.engine.nodes()[0].types[0].clone();
    assert_eq!((status.acked.unwrap().tag, status.synced_tag, status.nacked), (8, Some(8), None));

    // Nothing changes for this subscriber, but it still counts as having ACKed.
    server.engine.publish(snapshot(&[(Cds, "a", "fixed"), AB[1], (Rds, "r", "x")]), 9).unwrap();
    until("9 is acked by all", || server.engine.acked_by_all(9).acked == 1).await;
    drop(raw);
    assert!(matches!(events.recv().await, Some(Event::Disconnected(..))));
    assert!(!server.engine.nodes()[0].connected);
    assert_eq!(server.engine.acked_by_all(9).acked, 0);
}

#[tokio::test]
async fn row_44_large_state_is_split_and_a_resource_too_large_is_refused() {
    let limits = Limits { response_bytes_max: 4096, resource_bytes_max: 8192, ..Limits::default() };
    let big = "x".repeat(1000);
    let items: Vec<(String, String)> = (0..20).map(|i| (format!("c{i:02}"), format!("{i}{big}"))).collect();
    let items: Vec<Item<'_>> = items.iter().map(|(n, c)| (Cds, n.as_str(), c.as_str())).collect();
    let server = server_with(limits, &items).await;
    let mut raw = RawStream::open(&server, "n", request(Cds)).await;
    let mut got = Vec::new();
    while got.len() < 20 {
        let part = raw.next().await;
        assert!(prost::Message::encoded_len(&part) < 4096 + 256);
        got.extend(names(&part).into_iter().map(str::to_owned));
        assert_eq!(server.engine.acked_by_all(1).acked, 0);
        raw.ack(&part).await;
    }
    got.dedup();
    assert_eq!(got.len(), 20);
    until("all parts are acked", || server.engine.acked_by_all(1).acked == 1).await;
    let huge = "x".repeat(9000);
    let refused = server.engine.publish(snapshot(&[(Cds, "huge", &huge)]), 2).unwrap_err();
    assert!(matches!(refused, PublishError::TooLarge { .. }), "{refused}");
}

#[tokio::test]
async fn resource_above_the_response_limit_is_sent_alone() {
    let limits = Limits { response_bytes_max: 4096, ..Limits::default() };
    let large = "x".repeat(5000);
    let server = server_with(limits, &[(Cds, "a", large.as_str()), (Cds, "b", "small")]).await;
    let mut raw = RawStream::open(&server, "n", request(Cds)).await;
    for name in ["a", "b"] {
        let part = raw.next().await;
        assert_eq!(names(&part), [name]);
        raw.ack(&part).await;
    }
    until("both parts are acked", || server.engine.acked_by_all(1).acked == 1).await;
}

pub(crate) struct ByCluster;

impl Admission for ByCluster {
    fn admit(&self, node: &NodeInfo) -> Result<Variant, AdmissionError> {
        assert!(node.peer.address.unwrap().ip().is_loopback());
        match node.cluster.as_str() {
            "forbidden" => Err(AdmissionError::Permission("not allowed".into())),
            "anonymous" => Err(AdmissionError::Unauthenticated("no certificate".into())),
            cluster => Ok(Variant::new(cluster)),
        }
    }
}

#[tokio::test]
async fn row_45_admission_decides_before_anything_is_sent() {
    let server = serve(EngineConfig::new("gate-1", Arc::new(ByCluster))).await;
    let mut builder = Snapshot::builder();
    for group in ["de", "us"] {
        let resource = Resource::from_any_bytes(Cds, &format!("only-{group}"), b"x").unwrap();
        builder.insert(&Variant::new(group), resource);
    }
    server.engine.publish(builder.build(), 1).unwrap();
    let open = async |cluster: &str| {
        let mut raw = RawStream::open_bare(&server).await.unwrap();
        let node = Some(message!(Node { id: "n".into(), cluster: cluster.into() }));
        raw.send(message!(DeltaDiscoveryRequest { node, ..request(Cds) })).await;
        raw
    };
    assert_eq!(names(&open("de").await.next().await), ["only-de"]);
    assert_eq!(names(&open("us").await.next().await), ["only-us"]);
    assert_eq!(open("forbidden").await.end().await.code(), Code::PermissionDenied);
    assert_eq!(open("anonymous").await.end().await.code(), Code::Unauthenticated);
    assert_eq!(open("no-such-group").await.end().await.code(), Code::Unavailable);
}

#[tokio::test]
async fn row_46_a_flood_of_requests_ends_its_own_stream_only() {
    let limits = Limits { requests_burst: 50, requests_per_second: 10, ..Limits::default() };
    let server = server_with(limits, &AB).await;
    let mut other = RawStream::open(&server, "bystander", subscribe(Eds, &["a"])).await;
    other.accept(Eds).await;
    let mut raw = RawStream::open(&server, "flood", request(Cds)).await;
    for _ in 0..1000 {
        raw.send(subscribe(Eds, &["a"])).await;
    }
    assert_eq!(raw.end().await.code(), Code::ResourceExhausted);
    server.engine.publish(snapshot(&[(Eds, "a", "new")]), 2).unwrap();
    assert_eq!(names(&other.next().await), ["a"]);
}

#[tokio::test]
async fn row_48_shutdown_ends_streams_spread_and_refuses_new_ones() {
    let server = server(&AB).await;
    let mut raws = Vec::new();
    for n in 0..8 {
        let mut raw = RawStream::open(&server, &format!("n{n}"), request(Cds)).await;
        raw.accept(Cds).await;
        raws.push(raw);
    }
    server.engine.shutdown(Duration::from_millis(800));
    assert_eq!(RawStream::open_bare(&server).await.err().unwrap().code(), Code::Unavailable);
    let began = Instant::now();
    let mut ends = tokio::task::JoinSet::new();
    for mut raw in raws {
        ends.spawn(async move {
            assert_eq!(raw.end().await.code(), Code::Unavailable);
            began.elapsed()
        });
    }
    let mut times = ends.join_all().await;
    times.sort();
    assert!(times[7] - times[0] > Duration::from_millis(300), "all at once: {times:?}");
    until("all are gone", || server.engine.connected() == 0).await;
}

#[tokio::test]
async fn row_50_hostile_input_is_refused() {
    let limits = Limits { names_max: 100, unknown_names_max: 50, request_bytes_max: 100_000, ..Limits::default() };
    let server = server_with(limits, &AB).await;
    let long = "x".repeat(2000);
    let mut cases = vec![subscribe(Eds, &[""]), subscribe(Eds, &[&long]), with_versions(request(Cds), &[(&long, "1")])];
    cases.extend([51, 101, 100_000].map(|count| subscribe_to_many("n", count)));
    cases.push(message!(DeltaDiscoveryRequest { type_url: String::new(), ..request(Eds) }));
    for case in cases {
        let mut raw = RawStream::open(&server, "n", case).await;
        let status = raw.end().await;
        assert_eq!(status.code(), Code::InvalidArgument, "{status:?}");
    }
    until("all streams are closed", || server.engine.connected() == 0).await;
}

#[tokio::test]
async fn row_50_malformed_requests_are_rejected() {
    // Field 2 (type_url) with a byte that is not UTF-8, and a field cut off.
    let delta = [&b"\x12\x01\xff"[..], &b"\x12\x7f"[..]].map(|message| ("Delta", message));
    // The same for state of the world, where type_url is field 4.
    let sotw = [&b"\x22\x01\xff"[..], &b"\x22\x7f"[..]].map(|message| ("Stream", message));
    for (method, message) in delta.into_iter().chain(sotw) {
        let server = server(&AB).await;
        let channel = tonic::transport::Endpoint::from_shared(format!("http://{}", server.address)).unwrap();
        let mut channel = channel.connect().await.unwrap();
        let mut framed = vec![0, 0, 0, 0, message.len() as u8];
        framed.extend_from_slice(message);
        let path = format!("/envoy.service.discovery.v3.AggregatedDiscoveryService/{method}AggregatedResources");
        let request = http::Request::post(format!("http://{}{path}", server.address))
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .body(tonic::body::Body::new(http_body_util::Full::new(bytes::Bytes::from(framed))))
            .unwrap();
        tower::ServiceExt::ready(&mut channel).await.unwrap();
        let response = tower::Service::call(&mut channel, request).await.unwrap();
        let collected = http_body_util::BodyExt::collect(response.into_body()).await.unwrap();
        assert_eq!(collected.trailers().unwrap()["grpc-status"], "3");
    }
}

#[tokio::test]
async fn row_49_client_that_names_every_resource_gets_only_those() {
    let server = server(&[&GROWN[..], &[(Lds, "other", "l")]].concat()).await;
    let mut raw = RawStream::open(&server, "n", subscribe(Lds, &["l"])).await;
    assert_eq!(names(&raw.accept(Lds).await), ["l"]);
    for (type_url, name) in [(Rds, "r"), (Cds, "new"), (Eds, "new")] {
        raw.send(subscribe(type_url, &[name])).await;
        assert_eq!(names(&raw.accept(type_url).await), [name]);
    }
    until("the client is synced", || server.engine.acked_by_all(1).acked == 1).await;
}

#[tokio::test]
async fn row_37_stalled_client_does_not_pin_old_publications() {
    let server = server(&AB).await;
    let mut stuck = RawStream::open(&server, "stuck", subscribe(Eds, &["a"])).await;
    let mut reader = RawStream::open(&server, "reader", subscribe(Eds, &["a"])).await;
    reader.accept(Eds).await;
    // The stuck client ACKs without reading, so only flow control stops the server. 100 × 256 KiB overflow its window.
    let mut published = Vec::new();
    for tag in 2..102_u64 {
        let content = format!("{tag}{}", "x".repeat(256 << 10));
        server.engine.publish(snapshot(&[(Eds, "a", &content)]), tag).unwrap();
        published.push(Arc::downgrade(&server.engine.published().unwrap()));
        assert_eq!(reader.accept(Eds).await.system_version_info, tag.to_string());
        stuck.send(message!(DeltaDiscoveryRequest { response_nonce: (tag - 1).to_string(), ..request(Eds) })).await;
    }
    let alive = || published.iter().filter(|p| p.upgrade().is_some()).count();
    until("old publications are freed", || alive() <= 3).await;
    assert_eq!(server.engine.connected(), 2);
}
