//! Black-box tests of state-of-the-world subscriptions, versions, admission and limits. A test named `row_NN_…`
//! checks row NN of the list in `main.rs`.

use std::sync::Arc;
use std::time::Duration;
use tidegate_xds::message;

use envoy_types::pb::envoy::config::core::v3::Node;
use envoy_types::pb::envoy::service::discovery::v3::DiscoveryRequest;
use tidegate_xds::TypeUrl::{Cds, Eds, Lds, Rds};
use tidegate_xds::server::{EngineConfig, FreshnessBound, Limits, Resource, Snapshot, Variant};
use tonic::Code;

use crate::rules::ByCluster;
use crate::sotw_support::*;
use crate::support::{Server, config, node, serve, server_with, until};

const AB: World<'static> = [&["a1", "b1"], &["a1", "b1"], &[], &[]];

async fn open_on_ab(first: DiscoveryRequest) -> (Server, SotwStream) {
    let server = server_of(AB).await;
    let stream = SotwStream::open(&server, first).await;
    (server, stream)
}

#[tokio::test]
async fn row_01_13_and_16_wildcard_gets_everything_and_nothing_after_the_ack() {
    for names in [&[][..], &["*"]] {
        let (server, mut stream) = open_on_ab(listing(Cds, names)).await;
        let all = stream.accept(Cds, &["a1", "b1"]).await;
        assert_eq!(all.control_plane.unwrap().identifier, "gate-1");
        stream.list(Lds, names).await;
        stream.accept(Lds, &[]).await;
        publish(&server, AB);
        stream.raw.assert_quiet().await;
    }
}

#[tokio::test]
async fn row_02_03_04_and_17_only_changed_subscribed_assignments_are_pushed() {
    let (server, mut stream) = open_on_ab(listing(Eds, &[])).await;
    stream.list(Eds, &["a", "c"]).await;
    stream.accept(Eds, &["a1"]).await;
    publish(&server, [&[], &["a1", "b2", "c1"], &[], &[]]);
    let before = stream.accept(Eds, &["c1"]).await;
    publish(&server, [&[], &["a1", "b3", "c1"], &[], &[]]);
    stream.raw.assert_quiet().await;
    publish(&server, [&[], &["a2", "b3", "c1"], &[], &[]]);
    let after = stream.expect(Eds, &["a2"]).await;
    assert!(after.version_info != before.version_info && after.nonce != before.nonce);
}

#[tokio::test]
async fn row_05_25_42_and_43_nack_is_shown_and_not_resent_until_a_change() {
    for type_url in [Cds, Eds] {
        let (server, mut stream) = open_on_ab(listing(type_url, &["a"])).await;
        let status = || server.engine.nodes()[0].types[0].clone();
        let first = stream.expect(type_url, &["a1"]).await;
        stream.nack(&first, "invalid").await;
        until("the NACK is shown", || status().nacked.is_some_and(|nack| nack.message == "invalid")).await;
        stream.raw.assert_quiet().await;
        assert_eq!((status().sent.unwrap().tag, status().acked, status().nacked_count), (1, None, 1));
        assert_eq!(server.engine.acked_by_all(1).outstanding, ["n"]);
        publish(&server, [&["a2"], &["a2"], &[], &[]]);
        stream.accept(type_url, &["a2"]).await;
        until("the fix is ACKed", || server.engine.acked_by_all(2).acked == 1).await;
        assert_eq!((status().acked.unwrap().tag, status().nacked), (2, None));
    }
}

#[tokio::test]
async fn nack_ends_when_the_rejected_route_is_removed() {
    let server = server_of([&[], &[], &[], &["r1"]]).await;
    let mut stream = SotwStream::open(&server, listing(Rds, &["r"])).await;
    let routes = stream.expect(Rds, &["r1"]).await;
    stream.nack(&routes, "invalid").await;
    let nacked = || server.engine.nodes()[0].types[0].nacked.is_some();
    until("the NACK is shown", nacked).await;
    publish(&server, AB);
    until("the node is synced", || !nacked() && server.engine.acked_by_all(2).acked == 1).await;
}

#[tokio::test]
async fn row_06_request_with_a_stale_nonce_gets_no_response() {
    let (server, mut stream) = open_on_ab(listing(Eds, &["a"])).await;
    let old = stream.accept(Eds, &["a1"]).await;
    let stale = message!(DiscoveryRequest { response_nonce: old.nonce, ..listing(Eds, &["a", "b"]) });
    publish(&server, [&[], &["a2", "b1"], &[], &[]]);
    let new = stream.expect(Eds, &["a2"]).await;
    stream.raw.send(stale.clone()).await;
    stream.raw.assert_quiet().await;
    assert_eq!(server.engine.acked_by_all(2).outstanding, ["n"], "a stale request is not an ACK");
    stream.ack(&new).await;
    stream.raw.send(stale).await;
    stream.raw.assert_quiet().await;
}

#[tokio::test]
async fn name_dropped_and_listed_again_during_a_response_is_resent() {
    let (server, mut stream) = open_on_ab(listing(Eds, &["a", "b"])).await;
    stream.accept(Eds, &["a1", "b1"]).await;
    publish(&server, [&[], &["a2", "b1"], &[], &[]]);
    let crossed = stream.expect(Eds, &["a2"]).await;
    stream.list(Eds, &["a"]).await;
    stream.list(Eds, &["a", "b"]).await;
    stream.ack(&crossed).await;
    stream.expect(Eds, &["b1"]).await;
}

#[tokio::test]
async fn row_07_09_and_28_added_and_late_names_are_served_and_missing_ones_block_nothing() {
    let (server, mut stream) = open_on_ab(listing(Eds, &["a", "z"])).await;
    stream.accept(Eds, &["a1"]).await;
    stream.list(Eds, &["a", "b", "z"]).await;
    stream.accept(Eds, &["b1"]).await;
    stream.list(Cds, &["a", "z"]).await;
    stream.accept(Cds, &["a1"]).await;
    stream.accept(Eds, &["a1"]).await;
    publish(&server, [AB[0], &["a1", "b1", "z1"], &[], &[]]);
    stream.accept(Eds, &["z1"]).await;
    stream.list(Eds, &[]).await;
    stream.list(Cds, &["a", "b", "z"]).await;
    stream.expect(Cds, &["a1", "b1"]).await;
}

#[tokio::test]
async fn row_08_39_and_41_version_is_the_same_on_another_server_and_hides_no_resource() {
    let (_one, mut stream) = open_on_ab(listing(Eds, &["a"])).await;
    let first = stream.expect(Eds, &["a1"]).await;
    let two = server_of([&[], &["a0"], &[], &[]]).await;
    publish(&two, AB);
    // Some clients also repeat the nonce of their previous stream.
    let (version_info, response_nonce) = (first.version_info.clone(), "77".to_owned());
    let resumed = message!(DiscoveryRequest { version_info, response_nonce, ..listing(Eds, &["a"]) });
    let again = SotwStream::open(&two, resumed.clone()).await.expect(Eds, &["a1"]).await;
    assert_eq!(again.version_info, first.version_info);
    let other_name = message!(DiscoveryRequest { resource_names: vec!["b".into()], ..resumed });
    SotwStream::open(&two, other_name).await.expect(Eds, &["b1"]).await;
}

#[tokio::test]
async fn row_41_resumed_client_gets_nothing_until_freshness_is_confirmed() {
    let server = server_with(Limits { freshness_wait_ms: 50, ..Limits::default() }, &items(AB)).await;
    server.engine.confirm_freshness(FreshnessBound::default());
    let mut empty = SotwStream::open(&server, listing(Cds, &[])).await;
    let version_info = empty.accept(Cds, AB[0]).await.version_info;
    let mut same = SotwStream::open(&server, message!(DiscoveryRequest { version_info, ..listing(Cds, &[]) })).await;
    let newer = message!(DiscoveryRequest { version_info: "newer".into(), ..listing(Cds, &[]) });
    let refused = SotwStream::open(&server, newer).await.raw.responses.message().await.unwrap_err();
    assert!(refused.message().contains("may be older"), "{refused}");
    same.raw.assert_quiet().await;
    // The version in an ACK does not make a client a resumed one.
    empty.list(Eds, &["a"]).await;
    empty.expect(Eds, &["a1"]).await;
    server.engine.confirm_freshness(FreshnessBound { streams: server.engine.streams(), tag: 1 });
    same.expect(Cds, AB[0]).await;
}

#[tokio::test]
async fn row_10_19_and_20_empty_list_after_names_unsubscribes() {
    let (server, mut stream) = open_on_ab(listing(Cds, &["a"])).await;
    stream.accept(Cds, &["a1"]).await;
    stream.list(Cds, &[]).await;
    stream.raw.assert_quiet().await;
    stream.list(Cds, &["a"]).await;
    stream.accept(Cds, &["a1"]).await;
    stream.list(Cds, &[]).await;
    stream.raw.assert_quiet().await;
    publish(&server, [&["a2", "b2"], &[], &[], &[]]);
    stream.raw.assert_quiet().await;
    stream.list(Cds, &["a"]).await;
    stream.expect(Cds, &["a2"]).await;
}

#[tokio::test]
async fn row_11_and_24_wildcard_is_kept_beside_names_and_ends_when_it_is_not_listed() {
    let (server, mut stream) = open_on_ab(listing(Cds, &[])).await;
    stream.accept(Cds, AB[0]).await;
    for (names, expected) in [(&["*", "a"][..], AB[0]), (&["*"], AB[0]), (&["a"], &["a1"])] {
        stream.list(Cds, names).await;
        stream.accept(Cds, expected).await;
    }
    publish(&server, [&["a1", "b2"], &[], &[], &[]]);
    stream.raw.assert_quiet().await;
}

#[tokio::test]
async fn row_12_14_and_15_unknown_type_is_ignored_and_the_node_is_required_and_fixed() {
    let unknown =
        message!(DiscoveryRequest { type_url: "type.googleapis.com/no.such.Type".into(), ..listing(Eds, &["a"]) });
    let (server, mut stream) = open_on_ab(unknown).await;
    stream.list(Eds, &["a"]).await;
    stream.expect(Eds, &["a1"]).await;
    stream.raw.send(message!(DiscoveryRequest { node: node("other"), ..listing(Cds, &[]) })).await;
    assert_eq!(stream.raw.end().await.code(), Code::InvalidArgument);
    let mut anonymous = SotwStream::open_bare(&server).await.unwrap();
    anonymous.list(Cds, &[]).await;
    assert_eq!(anonymous.raw.responses.message().await.unwrap_err().code(), Code::InvalidArgument);
}

#[tokio::test]
async fn row_18_22_26_and_27_cluster_is_deleted_by_absence_and_an_assignment_silently() {
    let (server, mut stream) = open_on_ab(listing(Cds, &[])).await;
    let both = stream.accept(Cds, AB[0]).await;
    stream.list(Eds, &["a", "b"]).await;
    stream.accept(Eds, AB[1]).await;
    publish(&server, [&["a1"], &["a1"], &[], &[]]);
    stream.accept(Cds, &["a1"]).await;
    stream.raw.assert_quiet().await;
    until("the removal is synced", || server.engine.acked_by_all(2).acked == 1).await;
    let resumed = message!(DiscoveryRequest { version_info: both.version_info.clone(), ..listing(Cds, &[]) });
    SotwStream::open(&server, resumed).await.expect(Cds, &["a1"]).await;
    SotwStream::open(&server, listing(Cds, &["b"])).await.expect(Cds, &[]).await;
    publish(&server, AB);
    assert_eq!(stream.expect(Cds, AB[0]).await.version_info, both.version_info);
    stream.expect(Eds, &["b1"]).await;
}

#[tokio::test]
async fn row_34_37_and_38_silent_stream_delays_no_other_and_then_gets_only_the_latest_state() {
    let (server, mut silent) = open_on_ab(listing(Eds, &["a"])).await;
    let first = silent.expect(Eds, &["a1"]).await;
    let mut other = SotwStream::open(&server, listing(Eds, &["a"])).await;
    other.accept(Eds, &["a1"]).await;
    let mut published = Vec::new();
    for n in 2..12 {
        publish(&server, [&[], &[&format!("a{n}")], &[], &[]]);
        published.push(Arc::downgrade(&server.engine.published().unwrap()));
        other.accept(Eds, &[&format!("a{n}")]).await;
    }
    until("old publications are freed", || published.iter().filter(|p| p.strong_count() > 0).count() == 1).await;
    silent.nack(&first, "invalid").await;
    silent.accept(Eds, &["a11"]).await;
    until("both streams are synced", || server.engine.acked_by_all(11).acked == 2).await;
}

#[tokio::test]
async fn row_40_and_48_streams_are_refused_before_the_first_publication_and_after_shutdown() {
    let server = serve(config()).await;
    assert_eq!(SotwStream::open_bare(&server).await.err().unwrap().code(), Code::Unavailable);
    publish(&server, AB);
    let mut stream = SotwStream::open(&server, listing(Cds, &[])).await;
    stream.accept(Cds, AB[0]).await;
    server.engine.shutdown(Duration::from_millis(50));
    assert_eq!(SotwStream::open_bare(&server).await.err().unwrap().code(), Code::Unavailable);
    assert_eq!(stream.raw.end().await.code(), Code::Unavailable);
}

#[tokio::test]
async fn row_44_large_assignments_are_split_and_a_large_full_state_is_refused() {
    let large = ["a", "b"].map(|name| name.repeat(700));
    let both = [&*large[0], &*large[1]];
    let limits = Limits { response_bytes_max: 1_000, ..Limits::default() };
    let server = server_with(limits, &items([&both, &both, &[], &[]])).await;
    let mut stream = SotwStream::open(&server, listing(Eds, &["a", "b"])).await;
    stream.accept(Eds, &both[..1]).await;
    stream.accept(Eds, &both[1..]).await;
    stream.list(Cds, &[]).await;
    let refused = stream.raw.responses.message().await.unwrap_err();
    assert!(refused.code() == Code::ResourceExhausted && refused.message().contains("DELTA_GRPC"), "{refused}");
}

#[tokio::test]
async fn row_45_admission_decides_before_anything_is_sent() {
    let server = serve(EngineConfig::new("gate-1", Arc::new(ByCluster))).await;
    let mut builder = Snapshot::builder();
    for group in ["de", "us"] {
        builder.insert(&Variant::new(group), Resource::from_any_bytes(Cds, group, group.as_bytes()).unwrap());
    }
    server.engine.publish(builder.build(), 1).unwrap();
    let open = async |cluster: &str| {
        let node = Some(message!(Node { id: "n".into(), cluster: cluster.into() }));
        SotwStream::open(&server, message!(DiscoveryRequest { node, ..listing(Cds, &[]) })).await
    };
    open("de").await.expect(Cds, &["de"]).await;
    assert_eq!(open("forbidden").await.raw.responses.message().await.unwrap_err().code(), Code::PermissionDenied);
}

#[tokio::test]
async fn row_46_flood_of_stale_requests_ends_its_own_stream_only() {
    let limits = Limits { requests_burst: 50, requests_per_second: 10, ..Limits::default() };
    let server = server_with(limits, &items(AB)).await;
    let mut other = SotwStream::open(&server, listing(Eds, &["a"])).await;
    other.accept(Eds, &["a1"]).await;
    let mut flood = SotwStream::open(&server, listing(Cds, &[])).await;
    flood.accept(Cds, AB[0]).await;
    for _ in 0..500 {
        flood.raw.send(message!(DiscoveryRequest { response_nonce: "stale".into(), ..listing(Cds, &[]) })).await;
    }
    assert_eq!(flood.raw.end().await.code(), Code::ResourceExhausted);
    publish(&server, [&[], &["a2"], &[], &[]]);
    other.expect(Eds, &["a2"]).await;
}

#[tokio::test]
async fn row_49_client_that_names_every_resource_gets_only_those() {
    let server = server_of([AB[0], AB[1], &["l1", "m1"], &["r1", "s1"]]).await;
    let mut stream = SotwStream::open(&server, listing(Lds, &["l"])).await;
    stream.accept(Lds, &["l1"]).await;
    for (type_url, content) in [(Rds, "r1"), (Cds, "a1"), (Eds, "a1")] {
        stream.list(type_url, &[&content[..1]]).await;
        stream.accept(type_url, &[content]).await;
    }
    until("the client is synced", || server.engine.acked_by_all(1).acked == 1).await;
}

#[tokio::test]
async fn row_50_requests_over_the_limits_are_refused() {
    let limits = Limits { names_max: 100, unknown_names_max: 50, request_bytes_max: 10_000, ..Limits::default() };
    let server = server_with(limits, &items(AB)).await;
    let missing = |count| {
        message!(DiscoveryRequest {
            resource_names: (0..count).map(|i| format!("n{i}")).collect(),
            ..listing(Eds, &[])
        })
    };
    let names = [listing(Eds, &[""]), listing(Eds, &[&"x".repeat(2_000)]), listing(Eds, &["a"; 101])];
    for case in names.into_iter().chain([missing(51), missing(5_000), DiscoveryRequest::default()]) {
        let status = SotwStream::open(&server, case).await.raw.end().await;
        assert_eq!(status.code(), Code::InvalidArgument, "{status:?}");
    }
}
