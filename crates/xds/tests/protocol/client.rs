//! The client against the server, over loopback.

use std::time::Duration;

use tidegate_xds::TypeUrl::{Cds, Eds};
use tidegate_xds::client::{AdsClient, ClientConfig, ClientError, ClientEvent, NodeIdentity, Update};
use tidegate_xds::server::{FreshnessBound, PeerGeneration};
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::support::*;

fn client_config(servers: &[&Server], id: &str) -> ClientConfig {
    let addresses = servers.iter().map(|s| format!("http://{}", s.address)).collect();
    let mut config = ClientConfig::new(addresses, NodeIdentity { id: id.into(), ..NodeIdentity::default() });
    config.from_first = true;
    (config.backoff_min, config.backoff_max) = (Duration::from_millis(10), Duration::from_millis(50));
    config.subscriptions = vec![(Cds, vec!["*".into()])];
    config
}

async fn next(events: &mut mpsc::Receiver<ClientEvent>) -> ClientEvent {
    timeout(SOON, events.recv()).await.expect("no event came").expect("the client ended")
}

async fn update(events: &mut mpsc::Receiver<ClientEvent>) -> Update {
    loop {
        if let ClientEvent::Update(update) = next(events).await {
            return update;
        }
    }
}

fn has_nack(server: &Server, message: &str) -> bool {
    server.engine.nodes().iter().flat_map(|n| &n.types).filter_map(|t| t.nacked.as_ref()).any(|n| n.message == message)
}

fn added(update: &Update) -> Vec<(&str, &[u8])> {
    update.added.iter().map(|r| (r.name.as_str(), &r.value[..])).collect()
}

#[tokio::test]
async fn caller_acks_updates_and_changes_subscriptions() {
    let server = server(&[(Cds, "a", "ca"), (Eds, "a", "ea"), (Eds, "b", "eb")]).await;
    let (client, mut events, task) = AdsClient::spawn(client_config(&[&server], "edge")).unwrap();
    assert!(matches!(next(&mut events).await, ClientEvent::Connected { connection: 1, .. }));
    let clusters = update(&mut events).await;
    assert_eq!((added(&clusters), clusters.tag), (vec![("a", &b"ca"[..])], Some(1)));
    assert_eq!(clusters.control_plane, "gate-1");
    client.nack(&clusters.token, "invalid cluster").await.unwrap();
    until("the NACK is recorded", || has_nack(&server, "invalid cluster")).await;

    client.subscribe(Eds, vec!["a".into()]).await.unwrap();
    let endpoints = update(&mut events).await;
    assert_eq!(added(&endpoints), [("a", &b"ea"[..])]);
    client.ack(&endpoints.token).await.unwrap();
    client.unsubscribe(Eds, vec!["a".into()]).await.unwrap();
    client.subscribe(Eds, vec!["b".into()]).await.unwrap();
    assert_eq!(added(&update(&mut events).await), [("b", &b"eb"[..])]);

    drop(client);
    timeout(SOON, task).await.expect("the client ends with its handle").unwrap();
}

#[tokio::test]
async fn failover_resumes_with_the_known_versions() {
    let items = [(Cds, "a", "ca"), (Cds, "b", "cb")];
    let (one, two) = (server(&items).await, server(&[items[0], (Cds, "b", "newer")]).await);
    let (client, mut events, _task) = AdsClient::spawn(client_config(&[&one, &two], "edge")).unwrap();
    let all = update(&mut events).await;
    assert_eq!(all.added.len(), 2);
    client.ack(&all.token).await.unwrap();
    until("acked", || one.engine.acked_by_all(1).acked == 1).await;
    one.engine.shutdown(Duration::ZERO);
    let difference = update(&mut events).await;
    assert_eq!(added(&difference), [("b", &b"newer"[..])], "only what differs on the other server");
    client.ack(&difference.token).await.unwrap();
    until("the second server has the ACK", || two.engine.acked_by_all(1).acked == 1).await;
}

/// Index of the server that the client connects to next.
async fn next_server(events: &mut mpsc::Receiver<ClientEvent>, servers: &[Server]) -> usize {
    loop {
        if let ClientEvent::Connected { server, .. } = next(events).await {
            let is_connected = |candidate: &Server| server == format!("http://{}", candidate.address);
            return servers.iter().position(is_connected).expect("a configured server");
        }
    }
}

#[tokio::test]
async fn node_id_selects_first_server_and_failover_continues_from_it() {
    let items = [(Cds, "a", "ca")];
    let servers = [server(&items).await, server(&items).await, server(&items).await];
    let client = |id: &str| {
        AdsClient::spawn(ClientConfig { from_first: false, ..client_config(&servers.each_ref(), id) }).unwrap()
    };
    let mut first_choices = [0; 3];
    for n in 0..20 {
        let (_client, mut events, _task) = client(&format!("edge-{n}"));
        first_choices[next_server(&mut events, &servers).await] += 1;
    }
    assert!(first_choices.iter().all(|n| *n >= 3), "{first_choices:?}");
    let (_client, mut events, _task) = client("edge-7");
    let (_again, mut again, _task) = client("edge-7");
    let first = next_server(&mut events, &servers).await;
    assert_eq!(next_server(&mut again, &servers).await, first, "the same node id picks the same server");
    servers[first].engine.shutdown(Duration::ZERO);
    assert_ne!(next_server(&mut events, &servers).await, first);
}

#[tokio::test]
async fn the_clients_of_a_lost_server_spread_over_all_others() {
    let items = [(Cds, "a", "ca")];
    let servers = [server(&items).await, server(&items).await, server(&items).await];
    let mut clients = Vec::new();
    for n in 0..40 {
        let config = ClientConfig { connect_timeout: SOON, ..client_config(&servers.each_ref(), &format!("edge-{n}")) };
        let (client, mut events, _task) = AdsClient::spawn(config).unwrap();
        assert_eq!(next_server(&mut events, &servers).await, 0);
        clients.push((client, events));
    }
    servers[0].engine.shutdown(Duration::ZERO);
    let mut counts = [0; 3];
    for (_, events) in &mut clients {
        counts[next_server(events, &servers).await] += 1;
    }
    assert!(counts[1] >= 12 && counts[2] >= 12, "{counts:?}");
}

#[tokio::test]
async fn leave_delivers_the_nack_and_tries_the_next_server() {
    let (one, two) = (server(&[(Cds, "a", "old")]).await, server(&[(Cds, "a", "new")]).await);
    let (client, mut events, _task) = AdsClient::spawn(client_config(&[&one, &two], "edge")).unwrap();
    let old = update(&mut events).await;
    client.nack(&old.token, "outdated").await.unwrap();
    client.leave(&old.token, "outdated").await.unwrap();
    let left = next(&mut events).await;
    assert!(matches!(&left, ClientEvent::Disconnected { reason, .. } if reason == "outdated"), "{left:?}");
    assert_eq!(added(&update(&mut events).await), [("a", &b"new"[..])]);
    until("the first server records the NACK", || has_nack(&one, "outdated") && !one.engine.nodes()[0].connected).await;
}

#[tokio::test]
async fn lagging_server_withholds_stale_config_and_redirects_clients() {
    let (one, two) = (server(&[(Cds, "a", "old")]).await, server(&[(Cds, "a", "new")]).await);
    let resuming_config = |id: &str, servers: &[&Server]| {
        let known = [(Cds, [("a".to_owned(), version("new"))].into())].into();
        ClientConfig { known, ..client_config(servers, id) }
    };
    // Another server has a generation that has not reached this one yet.
    one.engine.set_peer_generation(PeerGeneration { tag: 2, lag_persists: false });
    let (_client, mut resuming, _task) = AdsClient::spawn(resuming_config("resuming", &[&one])).unwrap();
    until("it is connected", || one.engine.connected() == 1).await;
    let (client, mut fresh, _task) = AdsClient::spawn(client_config(&[&one, &two], "fresh")).unwrap();
    let old = update(&mut fresh).await;
    assert_eq!(added(&old), [("a", &b"old"[..])], "an empty client is served");
    client.ack(&old.token).await.unwrap();
    let sent = |id: &str| {
        let nodes = one.engine.nodes();
        nodes.iter().filter(|n| n.node.id == id).flat_map(|n| &n.types).filter(|t| t.sent.is_some()).count()
    };
    assert_eq!((sent("fresh"), sent("resuming")), (1, 0), "a client with resources may have newer ones");
    one.engine.publish(snapshot(&[(Cds, "a", "newest")]), 2).unwrap();
    assert_eq!(added(&update(&mut resuming).await), [("a", &b"newest"[..])]);
    assert_eq!(added(&update(&mut fresh).await), [("a", &b"newest"[..])]);

    // The lag persists: open streams are closed, and clients with resources are rejected.
    one.engine.set_peer_generation(PeerGeneration { tag: 3, lag_persists: true });
    assert_eq!(added(&update(&mut fresh).await), [("a", &b"new"[..])], "served by the other server");
    let (_client, mut late, _task) = AdsClient::spawn(resuming_config("late", &[&one])).unwrap();
    let refused = loop {
        if let ClientEvent::Disconnected { reason, .. } = next(&mut late).await {
            break reason;
        }
    };
    assert!(refused.contains("this server has generation 2 and another has 3"), "{refused}");
    until("all streams are closed", || one.engine.connected() == 0).await;
    one.engine.set_peer_generation(PeerGeneration { tag: 2, lag_persists: false });
    until("clients are accepted again", || one.engine.connected() == 2).await;
}

#[tokio::test]
async fn resuming_client_gets_nothing_until_freshness_is_confirmed() {
    let one = server(&[(Cds, "a", "old"), (Cds, "removed", "since")]).await;
    one.engine.confirm_freshness(FreshnessBound::default());
    let holding = |content: &str, features: &[&str]| {
        let mut config = client_config(&[&one], content);
        config.known = [(Cds, [("a".to_owned(), version(content))].into())].into();
        config.node.features = features.iter().map(|&feature| feature.to_owned()).collect();
        AdsClient::spawn(config).unwrap()
    };
    let engine = one.engine.clone();
    tokio::spawn(async move {
        loop {
            engine.freshness_requested().await;
            engine.confirm_freshness(FreshnessBound { streams: engine.streams(), tag: 3 });
        }
    });
    let is_redirected = async |events: &mut mpsc::Receiver<ClientEvent>| {
        assert!(matches!(next(events).await, ClientEvent::Connected { .. }));
        let event = next(events).await;
        assert!(matches!(&event, ClientEvent::Disconnected { reason, .. } if reason.contains("older")), "{event:?}");
    };
    let (_client, mut comparing, _task) = holding("own", &[tidegate_xds::REFUSES_OLDER]);
    let served = update(&mut comparing).await;
    assert_eq!(served.tag, Some(1), "a client that compares generations is served without confirmation");
    let (_client, mut same, _task) = holding("old", &[]);
    let (_client, mut other, _task) = holding("new", &[]);
    is_redirected(&mut other).await;
    one.engine.publish(snapshot(&[(Cds, "a", "between")]), 1).unwrap();
    is_redirected(&mut same).await;
    one.engine.publish(snapshot(&[(Cds, "a", "newest")]), 3).unwrap();
    for events in [&mut same, &mut other] {
        assert_eq!(added(&update(events).await), [("a", &b"newest"[..])]);
    }
}

#[tokio::test]
async fn versions_seeded_from_disk_are_not_sent_again() {
    let server = server(&[(Cds, "a", "ca"), (Cds, "b", "cb")]).await;
    let mut config = client_config(&[&server], "edge");
    let known = [("a".to_owned(), version("ca")), ("gone".to_owned(), "1".to_owned())];
    config.known = [(Cds, known.into_iter().collect())].into_iter().collect();
    let (_client, mut events, _task) = AdsClient::spawn(config).unwrap();
    let first = update(&mut events).await;
    let seen: Vec<String> = first.added.into_iter().map(|r| r.name).chain(first.removed).collect();
    assert!(!seen.contains(&"a".to_owned()), "{seen:?}");
    assert!(seen.contains(&"b".to_owned()), "{seen:?}");
}

#[tokio::test]
async fn client_retries_until_a_server_is_ready() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let dead = format!("http://{}", listener.local_addr().unwrap());
    drop(listener);
    let late = serve(config()).await;
    let mut config = client_config(&[&late], "edge");
    config.servers.insert(0, dead);
    let (_client, mut events, _task) = AdsClient::spawn(config).unwrap();
    for _ in 0..6 {
        let event = next(&mut events).await;
        assert!(matches!(event, ClientEvent::Disconnected { .. }), "{event:?}");
    }
    late.engine.publish(snapshot(&[(Cds, "a", "ca")]), 1).unwrap();
    assert_eq!(update(&mut events).await.added.len(), 1);
}

#[tokio::test]
async fn client_fails_over_from_a_hung_server() {
    // This listener accepts connections and never responds.
    let hung = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let server = server(&[(Cds, "a", "ca")]).await;
    let mut config = client_config(&[&server], "edge");
    config.servers.insert(0, format!("http://{}", hung.local_addr().unwrap()));
    config.connect_timeout = Duration::from_millis(200);
    let (_client, mut events, _task) = AdsClient::spawn(config).unwrap();
    assert_eq!(update(&mut events).await.added.len(), 1);
}

#[tokio::test]
async fn two_hundred_light_clients_follow_a_change() {
    let names: Vec<String> = (0..20).map(|i| format!("c{i}")).collect();
    let make = |content: &str| snapshot(&names.iter().map(|name| (Cds, name.as_str(), content)).collect::<Vec<_>>());
    let server = serve(config()).await;
    server.engine.publish(make("one"), 1).unwrap();
    let mut clients = Vec::new();
    for n in 0..200 {
        let config = ClientConfig { light: true, ..client_config(&[&server], &format!("n{n}")) };
        let (client, mut events, _task) = AdsClient::spawn(config).unwrap();
        let reader = tokio::spawn(async move { while events.recv().await.is_some() {} });
        clients.push((client, reader));
    }
    until("all clients ACK generation 1", || server.engine.acked_by_all(1).acked == 200).await;
    server.engine.publish(make("two"), 2).unwrap();
    until("all clients ACK generation 2", || server.engine.acked_by_all(2).acked == 200).await;
    assert!(server.engine.acked_by_all(2).is_complete());
}

#[tokio::test]
async fn invalid_addresses_are_rejected() {
    let make = |servers: &[&str]| {
        let servers = servers.iter().map(|s| (*s).to_owned()).collect();
        AdsClient::new(ClientConfig::new(servers, NodeIdentity::default())).err()
    };
    assert!(matches!(make(&[]), Some(ClientError::NoServer)));
    assert!(matches!(make(&["not an address"]), Some(ClientError::Address { .. })));
}
