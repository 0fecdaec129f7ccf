//! Black-box tests of make-before-break ordering on a state-of-the-world stream, where leaving out a cluster or
//! listener deletes it. Test resources name the cluster that they use: `r to Y` is a route to the cluster `Y`.

use envoy_types::pb::envoy::service::discovery::v3::DiscoveryRequest;
use tidegate_xds::TypeUrl::{Cds, Eds, Lds, Rds};
use tidegate_xds::message;
use tidegate_xds::server::{Resource, Snapshot, Variant};

use crate::sotw_support::*;
use crate::support::{Server, until, variant};

const BASE: World<'static> = [&["X1"], &["X1"], &["l to X", "m1"], &["r to X"]];

/// A server that publishes [`BASE`], and a stream that has ACKed all of it.
async fn settled() -> (Server, SotwStream) {
    let server = server_of(BASE).await;
    let mut stream = SotwStream::open(&server, listing(Cds, &[])).await;
    stream.accept(Cds, BASE[0]).await;
    for (type_url, names) in [(Eds, &["X"][..]), (Lds, &[]), (Rds, &["r"])] {
        stream.list(type_url, names).await;
        stream.accept(type_url, BASE[type_url.index()]).await;
    }
    (server, stream)
}

#[tokio::test]
async fn row_29_endpoints_are_resent_only_for_the_cluster_that_changed() {
    let server = server_of([&["X1", "Y1"], &["X1", "Y1"], &[], &[]]).await;
    let mut stream = SotwStream::open(&server, listing(Cds, &[])).await;
    stream.accept(Cds, &["X1", "Y1"]).await;
    stream.list(Eds, &["X", "Y"]).await;
    let before = stream.accept(Eds, &["X1", "Y1"]).await;
    publish(&server, [&["X2", "Y1"], &["X1", "Y1"], &[], &[]]);
    // Envoy sends its CDS ACK only after warming, so the endpoints must not wait for it.
    stream.expect(Cds, &["X2", "Y1"]).await;
    assert_eq!(stream.expect(Eds, &["X1"]).await.version_info, before.version_info);
}

#[tokio::test]
async fn row_30_replaced_cluster_stays_in_the_full_state_until_its_route_has_moved() {
    let (server, mut stream) = settled().await;
    publish(&server, [&["Y1"], &["Y1"], &["m1"], &["r to Y"]]);
    let both = stream.expect(Cds, &["X1", "Y1"]).await;
    stream.accept(Lds, &["m1"]).await;
    stream.list(Eds, &["X", "Y"]).await;
    stream.ack(&both).await;
    let endpoints = stream.expect(Eds, &["Y1"]).await;
    stream.raw.assert_quiet().await;
    stream.ack(&endpoints).await;
    let routes = stream.expect(Rds, &["r to Y"]).await;
    stream.raw.assert_quiet().await;
    stream.ack(&routes).await;
    let last = stream.expect(Cds, &["Y1"]).await;
    assert_ne!(last.version_info, both.version_info);
    assert_eq!(server.engine.acked_by_all(2).outstanding, ["n"]);
    stream.ack(&last).await;
    until("the node is synced", || server.engine.acked_by_all(2).acked == 1).await;
}

#[tokio::test]
async fn row_31_users_of_a_rejected_cluster_keep_their_old_version() {
    let (server, mut stream) = settled().await;
    publish(&server, [&["X1", "Y1"], &["X1"], &["l to Y", "m2"], &["r to Y"]]);
    let clusters = stream.expect(Cds, &["X1", "Y1"]).await;
    stream.nack(&clusters, "cluster Y: invalid").await;
    stream.accept(Lds, &["l to X", "m2"]).await;
    stream.raw.assert_quiet().await;
    publish(&server, [&["X1", "Y2"], &["X1"], &["l to Y", "m2"], &["r to Y"]]);
    stream.accept(Cds, &["X1", "Y2"]).await;
    stream.accept(Lds, &["l to Y", "m2"]).await;
    stream.accept(Rds, &["r to Y"]).await;
}

#[tokio::test]
async fn resumed_client_gets_no_listeners_while_one_is_held_back() {
    let server = server_of(BASE).await;
    let resumed = |type_url| message!(DiscoveryRequest { version_info: "earlier".into(), ..listing(type_url, &[]) });
    let mut stream = SotwStream::open(&server, resumed(Cds)).await;
    stream.raw.send(resumed(Lds)).await;
    let clusters = stream.expect(Cds, &["X1"]).await;
    stream.nack(&clusters, "cluster X: invalid").await;
    stream.raw.assert_quiet().await;
    publish(&server, [&["X2"], BASE[1], BASE[2], BASE[3]]);
    stream.accept(Cds, &["X2"]).await;
    stream.expect(Lds, BASE[2]).await;
}

#[tokio::test]
async fn repeated_nack_of_one_cluster_is_not_blamed_on_a_later_change() {
    let (server, mut stream) = settled().await;
    publish(&server, [&["X2"], &[], BASE[2], BASE[3]]);
    let clusters = stream.expect(Cds, &["X2"]).await;
    stream.nack(&clusters, "cluster X: invalid").await;
    publish(&server, [&["X2", "Y1"], &[], BASE[2], &["r to Y"]]);
    let clusters = stream.expect(Cds, &["X2", "Y1"]).await;
    stream.nack(&clusters, "cluster X: invalid").await;
    stream.accept(Rds, &["r to Y"]).await;
    assert_eq!(server.engine.acked_by_all(3).outstanding, ["n"]);
}

/// Envoy drops a whole response if one resource fails validation, so the other change may take effect only later.
#[tokio::test]
async fn endpoints_are_resent_for_every_change_since_the_last_cluster_ack() {
    let (server, mut stream) = settled().await;
    publish(&server, [&["X2", "Y1"], BASE[1], BASE[2], BASE[3]]);
    let clusters = stream.expect(Cds, &["X2", "Y1"]).await;
    stream.accept(Eds, &["X1"]).await;
    stream.nack(&clusters, "cluster Y: invalid").await;
    publish(&server, [&["X2", "Y2"], BASE[1], BASE[2], BASE[3]]);
    stream.expect(Cds, &["X2", "Y2"]).await;
    stream.expect(Eds, &["X1"]).await;
}

#[tokio::test]
async fn rejected_canary_is_rolled_back() {
    let (server, mut stream) = settled().await;
    let (canary, mut builder) = (Variant::new("all/canary"), Snapshot::builder());
    for (variant, world) in [(&variant(), BASE), (&canary, [&["X1", "Y1"], BASE[1], BASE[2], &["r to Y"]])] {
        for (type_url, name, content) in items(world) {
            builder.insert(variant, Resource::from_any_bytes(type_url, name, content.as_bytes()).unwrap());
        }
    }
    builder.override_node("n", &variant(), &canary);
    server.engine.publish(builder.build(), 1).unwrap();
    let clusters = stream.expect(Cds, &["X1", "Y1"]).await;
    stream.nack(&clusters, "cluster Y: invalid").await;
    let status = || server.engine.nodes().remove(0);
    until("the canary's NACK is shown", || status().variant == canary && status().types[0].nacked.is_some()).await;
    server.engine.publish(snapshot_of(BASE), 1).unwrap();
    stream.accept(Cds, &["X1"]).await;
    until("the node is synced", || server.engine.acked_by_all(1).acked == 1).await;
    assert_eq!((status().variant, &status().types[0].nacked), (variant(), &None));
}
