//! How an edge accepts and rejects control-plane responses.

use crate::resources::{self as xds, at};
use crate::support::*;
use edge_proxy::{Args, Edge};
use std::time::Duration;
use tokio::net::TcpListener;

const OPEN: &str = "payroll/open";
const CLAIM_OPEN: (&str, &str) = ("x-residency-class", "open");

/// The message of the unresolved NACK, if any.
pub(crate) fn refusal(server: &Server) -> Option<String> {
    let nodes = server.engine.nodes();
    nodes.iter().flat_map(|n| &n.types).find_map(|t| t.nacked.as_ref().map(|n| n.message.clone()))
}

async fn is_served_by(backend: &Backend, edge: &Edge, claim: (&str, &str)) -> bool {
    get(public(edge), "/x", &[claim]).await.body.starts_with(&backend.address.to_string())
}

/// One response moves two classes, one of them to a forbidden country. The other still moves, and once the first is
/// fixed the server sees everything as ACKed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bad_assignment_does_not_block_other_classes() {
    let (a, b) = (Backend::healthy().await, Backend::healthy().await);
    let server = Server::start().await;
    let german = |to: &Backend| [aws(10_000, to.address)];
    server.payroll(&german(&a));
    server.set(OPEN, &xds::cluster(OPEN, &["*"]));
    server.set(OPEN, &xds::assignment(OPEN, &german(&a), 0));
    server.set("public", &xds::routes("public", &[EU, OPEN], &[], xds::TIMES));
    server.publish();
    let (_state, edge) = fresh_edge(&server).await;
    assert_eq!(get(public(&edge), "/x", &[CLAIM_OPEN]).await.status, 200);

    server.set(EU, &xds::assignment(EU, &[at("gcp/europe-west1", "BE", 1, &[b.address])], 0));
    server.set(OPEN, &xds::assignment(OPEN, &german(&b), 0));
    let tag = server.publish();
    until("the refusal reaches the server", || async { refusal(&server).is_some() }).await;
    let message = refusal(&server).unwrap();
    assert!(message.contains("assignment `payroll/eu`") && !message.contains("payroll/open"), "{message}");
    until("the other class has moved", || is_served_by(&b, &edge, CLAIM_OPEN)).await;
    assert!(is_served_by(&a, &edge, CLAIM).await, "the last good assignment stays");
    assert_eq!(server.engine.acked_by_all(tag).outstanding, ["edge-1"]);

    server.set(EU, &xds::assignment(EU, &german(&b), 0));
    server.publish_and_wait().await;
    assert_eq!(refusal(&server), None);
    assert!(is_served_by(&b, &edge, CLAIM).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_listener_whose_port_is_taken_listens_when_it_is_free() {
    let a = Backend::healthy().await;
    let server = Server::start().await;
    server.payroll(&[aws(10_000, a.address)]);
    server.set("other", &xds::listener("other", "127.0.0.1:0".parse().unwrap()));
    server.set("other", &xds::routes("other", &[EU], &[], xds::TIMES));
    server.publish();
    let occupant = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let taken = occupant.local_addr().unwrap();
    let state = tempfile::tempdir().unwrap();
    let args = Args { listen_overrides: vec![("public".into(), taken)], ..args(server.address, state.path()) };
    let edge = Edge::start(&args).await.unwrap();
    let expected = format!("listener `public` cannot be bound to {taken}: ");
    let is_reported =
        || async { dump(&edge).await["unbound"][0].as_str().is_some_and(|why| why.starts_with(&expected)) };
    until("the bind error is reported", is_reported).await;
    assert_eq!(metric(&edge, &["listeners_unbound "]).await, 1);
    until("the other listener does not wait for it", || async { edge.listeners().contains_key("other") }).await;
    assert_eq!(get(edge.listeners()["other"], "/x", &[CLAIM]).await.status, 200);
    until("the configuration is ACKed", || async { server.engine.acked_by_all(1).acked == 1 }).await;
    drop(occupant);
    until("it listens", || async { edge.listeners().get("public") == Some(&taken) }).await;
    assert_eq!(get_eu(&edge).await.status, 200);
    until("the bind error is cleared", || async { metric(&edge, &["listeners_unbound "]).await == 0 }).await;
    assert_eq!(dump(&edge).await["unbound"].as_array().map(Vec::len), Some(0));
}

/// Nothing changed while the edge was down. The server confirms that, and the saved state's timestamp is refreshed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_that_has_nothing_new_confirms_the_state_from_disk() {
    let a = Backend::healthy().await;
    let server = Server::with_payroll(&[aws(10_000, a.address)]).await;
    let (state, first) = fresh_edge(&server).await;
    assert!(first.shutdown(Duration::from_secs(5)).await);
    let file = state.path().join("last-known-good");
    let before = std::fs::read(&file).unwrap();
    let second = Edge::start(&args(server.address, state.path())).await.unwrap();
    until("the server confirms", || async { dump(&second).await["booted_from_disk"] == false }).await;
    assert_eq!(metric(&second, &["booted_from_disk "]).await, 0);
    assert_eq!(metric(&second, &["ads_updates_total", "\"EDS\""]).await, 0, "nothing was sent again");
    until("the state on disk is rewritten", || async { std::fs::read(&file).unwrap() != before }).await;
}

/// A server with an older store cannot roll the edge back, unless an operator allows it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn older_generation_is_rejected_without_accept_older() {
    let (a, b) = (Backend::healthy().await, Backend::healthy().await);
    let (newer, older) = (Server::start().await, Server::start().await);
    newer.payroll(&[aws(10_000, a.address)]);
    older.payroll(&[azure(10_000, b.address)]);
    newer.publish();
    newer.publish();
    let state = tempfile::tempdir().unwrap();
    let mut both = args(newer.address, state.path());
    both.servers.push(format!("http://{}", older.address));
    let edge = Edge::start(&both).await.unwrap();
    until("the edge listens", || async { edge.listeners().contains_key("public") }).await;
    assert_eq!(get_eu(&edge).await.status, 200);
    // The older server had nothing to serve until now, so the edge is on the newer one whichever it tried first.
    older.publish();
    newer.engine.shutdown(Duration::ZERO);
    until("the older server is refused", || async { metric(&edge, &["older_generation_refused_total"]).await >= 1 })
        .await;
    until("the older server gets the reason", || async {
        refusal(&older).is_some_and(|w| w.starts_with("generation 1 is older than 2, which this edge holds"))
    })
    .await;
    assert_gets(&edge, 20, 200).await;
    assert_eq!((a.count(), b.count()), (21, 0));
    // Once it catches up, it is accepted like any other.
    older.publish();
    until("its state is accepted", || is_served_by(&b, &edge, CLAIM)).await;
    assert!(edge.shutdown(Duration::from_secs(5)).await);

    // The store is deliberately restored from a backup, so the state on disk is newer.
    let restored = Server::with_payroll(&[aws(10_000, a.address)]).await;
    let edge = Edge::start(&Args { accept_older: true, ..args(restored.address, state.path()) }).await.unwrap();
    until("the older state is accepted", || is_served_by(&a, &edge, CLAIM)).await;
    assert_eq!(dump(&edge).await["generation"], 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn setting_that_the_edge_does_not_implement_is_rejected_by_name() {
    let a = Backend::healthy().await;
    let server = Server::with_payroll(&[aws(10_000, a.address)]).await;
    let (_state, edge) = fresh_edge(&server).await;
    let rejected = async |setting: &str| {
        server.publish();
        let expected = format!("the setting `{setting}` is not supported");
        until(&expected, || async { refusal(&server).is_some_and(|why| why.contains(&expected)) }).await;
        assert_eq!(get_eu(&edge).await.status, 200);
        server.payroll(&[aws(10_000, a.address)]);
        server.publish_and_wait().await;
    };
    let mut cluster = xds::cluster(EU, &["DE", "NL"]);
    cluster.close_connections_on_host_health_failure = true;
    server.set(EU, &cluster);
    rejected("Cluster.close_connections_on_host_health_failure").await;
    let mut routes = xds::routes("public", &[EU], &[], xds::TIMES);
    routes.virtual_hosts[0].request_headers_to_remove.push("cookie".to_owned());
    server.set("public", &routes);
    rejected("VirtualHost.request_headers_to_remove").await;
    let mut listener = xds::listener("public", "127.0.0.1:0".parse().unwrap());
    listener.listener_filters.push(Default::default());
    server.set("public", &listener);
    rejected("Listener.listener_filters").await;
}
