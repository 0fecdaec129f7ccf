//! Per-node overrides: one node is served a canary variant and then returns to the shared one.

use std::collections::BTreeSet;
use std::time::Duration;

use tidegate_xds::TypeUrl::Cds;
use tidegate_xds::client::{AdsClient, ClientConfig, ClientEvent, NodeIdentity, Update};
use tidegate_xds::server::{Resource, Snapshot, Variant};
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::support::*;

type Events = mpsc::Receiver<ClientEvent>;

fn edge(server: &Server, id: &str) -> (AdsClient, Events) {
    let node = NodeIdentity { id: id.into(), ..NodeIdentity::default() };
    let mut config = ClientConfig::new(vec![format!("http://{}", server.address)], node);
    config.subscriptions = vec![(Cds, vec!["*".into()])];
    let (client, events, _) = AdsClient::spawn(config).unwrap();
    (client, events)
}

async fn update(events: &mut Events, within: Duration) -> Option<Update> {
    let updated = async {
        loop {
            if let ClientEvent::Update(update) = events.recv().await.expect("the client is running") {
                return update;
            }
        }
    };
    timeout(within, updated).await.ok()
}

/// The shared variant, plus a canary for node `two` with different content for `b`.
fn with_canary(items: &[Item<'_>], b: &str) -> Snapshot {
    let (all, canary) = (variant(), Variant::new("all/canary"));
    let mut builder = Snapshot::builder();
    for (type_url, name, content) in items {
        let resource = |content: &str| Resource::from_any_bytes(*type_url, name, content.as_bytes()).unwrap();
        builder.insert(&all, resource(content));
        builder.insert(&canary, resource(if *name == "b" { b } else { content }));
    }
    builder.override_node("two", &all, &canary);
    builder.build()
}

#[tokio::test]
async fn override_is_served_to_one_node_under_the_same_tag_and_reverts() {
    let items = [(Cds, "a", "ca"), (Cds, "b", "cb")];
    let server = server(&items).await;
    let ((one, mut at_one), (two, mut at_two)) = (edge(&server, "one"), edge(&server, "two"));
    for (client, events) in [(&one, &mut at_one), (&two, &mut at_two)] {
        let all = update(events, SOON).await.expect("the initial response");
        client.ack(&all.token).await.unwrap();
    }
    until("both nodes ACK", || server.engine.acked_by_all(1).acked == 2).await;
    let synced = |name: &str| {
        let nodes = server.engine.nodes();
        let node = nodes.iter().find(|n| n.node.id == "two").unwrap();
        node.variant.as_str() == name && node.types.iter().all(|t| t.synced_tag == Some(1))
    };

    server.engine.publish(with_canary(&items, "other"), 1).unwrap();
    let canary_update = update(&mut at_two, SOON).await.expect("the difference");
    let names = |u: &Update| u.added.iter().map(|r| (r.name.clone(), r.value.to_vec())).collect::<Vec<_>>();
    assert_eq!((names(&canary_update), canary_update.tag), (vec![("b".to_owned(), b"other".to_vec())], Some(1)));
    assert!(!synced("all/canary"), "the canary is not ACKed yet; earlier ACKs were for another variant");
    assert!(update(&mut at_one, QUIET).await.is_none(), "other nodes get no update");
    two.ack(&canary_update.token).await.unwrap();
    until("the canary is fully ACKed", || synced("all/canary")).await;

    server.engine.publish(snapshot(&items), 1).unwrap();
    let back = update(&mut at_two, SOON).await.expect("the previous content");
    assert_eq!(names(&back), [("b".to_owned(), b"cb".to_vec())]);
    two.ack(&back.token).await.unwrap();
    until("the node is back on the shared variant", || synced("all")).await;
    assert!(update(&mut at_one, QUIET).await.is_none());
}

#[tokio::test]
async fn nacked_override_does_not_block_the_revert() {
    let items = [(Cds, "a", "ca"), (Cds, "b", "cb")];
    let server = server(&items).await;
    let (two, mut events) = edge(&server, "two");
    let all = update(&mut events, SOON).await.expect("the initial response");
    two.ack(&all.token).await.unwrap();
    until("the node ACKs", || server.engine.acked_by_all(1).acked == 1).await;
    server.engine.publish(with_canary(&items, "bad"), 1).unwrap();
    let bad = update(&mut events, SOON).await.expect("the difference");
    two.nack(&bad.token, "b: no").await.unwrap();
    until("the NACK is recorded", || server.engine.acked_by_all(1).outstanding == ["two"]).await;
    server.engine.publish(snapshot(&items), 1).unwrap();
    let back = update(&mut events, SOON).await.expect("the previous content");
    two.ack(&back.token).await.unwrap();
    until("all subscribers have ACKed", || server.engine.acked_by_all(1).is_complete()).await;
}

/// Why the client's stream ended, if it does in time.
async fn end(events: &mut Events, within: Duration) -> Option<String> {
    let ended = async {
        loop {
            if let ClientEvent::Disconnected { reason, .. } = events.recv().await.expect("the client is running") {
                return reason;
            }
        }
    };
    timeout(within, ended).await.ok()
}

#[tokio::test]
async fn rebalance_closes_listed_streams_except_canaries() {
    let items = [(Cds, "a", "ca"), (Cds, "b", "cb")];
    let server = server(&items).await;
    server.engine.publish(with_canary(&items, "other"), 1).unwrap();
    let [mut named, mut canary, mut other] = ["one", "two", "three"].map(|id| edge(&server, id));
    until("all clients are connected", || server.engine.connected() == 3).await;
    let nodes = server.engine.nodes();
    let streams: BTreeSet<u64> = nodes.iter().filter(|n| n.node.id != "three").map(|n| n.stream).collect();
    assert_eq!(streams.len(), 2);
    server.engine.rebalance(streams, Duration::ZERO);
    let reason = end(&mut named.1, SOON).await.expect("the stream is closed");
    assert!(reason.contains("other servers have fewer subscribers"), "{reason}");
    assert_eq!((end(&mut canary.1, QUIET).await, end(&mut other.1, QUIET).await), (None, None));
    // The canary has ended, and the stream is still listed for rebalancing.
    server.engine.publish(snapshot(&items), 1).unwrap();
    assert!(end(&mut canary.1, SOON).await.is_some());
    // The client has reconnected on a new stream, which is not listed.
    until("all clients have reconnected", || server.engine.connected() == 3).await;
    assert_eq!(end(&mut named.1, QUIET).await, None);
}

#[test]
fn node_of_another_variant_cannot_claim_an_override_by_its_id() {
    let (snapshot, other) = (with_canary(&[(Cds, "b", "cb")], "canary"), Variant::new("other"));
    assert_eq!(snapshot.served("two", &variant()), &Variant::new("all/canary"));
    assert_eq!(snapshot.served("two", &other), &other);
}
