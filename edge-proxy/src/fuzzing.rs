//! Entry points for fuzzers and corpus replay tests. Behind the `fuzzing` feature, which no binary enables.
//!
//! Each accepts arbitrary bytes, returns whether they were valid, and signals a bug only by panicking.

use crate::balance::{Cluster, Judges, Picked, TriedUpstreams};
use crate::lkg::{self, SavedState};
use crate::metrics::Metrics;
use crate::model::{self, Assignment, ClusterSpec, RequestHeaders, RetryBudget};
use crate::shared::Shared;
use crate::state::State;
use envoy_types::pb::envoy::config::cluster::v3::Cluster as WireCluster;
use envoy_types::pb::envoy::config::endpoint::v3::ClusterLoadAssignment;
use envoy_types::pb::envoy::config::listener::v3::Listener;
use envoy_types::pb::envoy::config::route::v3::RouteConfiguration;
use envoy_types::pb::envoy::service::discovery::v3::DeltaDiscoveryResponse;
use prost::Message;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tidegate_balance::{Access, Client, Kind, Request};
use tidegate_xds::TypeUrl;
use tidegate_xds::client::{AdsClientState, NodeIdentity};

const GROUP: &str = "edge-de";

/// The first byte selects the input type: 0 cluster, 1 assignment, 2 listener, 3 routes, 4 server response, 5 last
/// known good file, 6 that file's body.
pub fn model(data: &[u8]) -> bool {
    let Some((kind, data)) = data.split_first() else { return false };
    match kind {
        0 => WireCluster::decode(data).is_ok_and(|message| cluster(&message.name, data)),
        1 => ClusterLoadAssignment::decode(data).is_ok_and(|message| assignment(&message.cluster_name, data)),
        2 => Listener::decode(data).is_ok_and(|message| model::listener(&message.name, data).is_ok()),
        3 => RouteConfiguration::decode(data).is_ok_and(|message| routes(&message.name, data)),
        4 => response(data),
        5 => lkg::decode(data, GROUP).is_ok_and(|saved| restored(&saved)),
        6 => saved(data),
        _ => false,
    }
}

fn cluster(name: &str, data: &[u8]) -> bool {
    let Ok(spec) = model::cluster(name, data) else { return false };
    assert_eq!(spec.name, name);
    // The assignment's name defaults to the cluster's, so a nameless cluster may have none.
    if !name.is_empty() {
        assert!(!spec.connect_timeout.is_zero(), "a zero timeout is replaced by the default");
        assert!(!spec.assignment.is_empty(), "the cluster names its assignment");
    }
    assert!(spec.ejection.as_ref().is_none_or(|e| e.rules.failures > 0 && e.rules.wait_max >= e.rules.wait_min));
    assert!(spec.permitted.is_none() || !spec.permits(""), "an empty jurisdiction is permitted only if all are");
    true
}

fn assignment(name: &str, data: &[u8]) -> bool {
    let Ok(assignment) = model::assignment(name, data) else { return false };
    for permitted in [None, Some(BTreeSet::from(["DE".to_owned()]))] {
        picks_are_permitted(name, permitted, &assignment);
    }
    true
}

/// Checks that no request goes to a forbidden jurisdiction or a draining endpoint.
fn picks_are_permitted(name: &str, permitted: Option<BTreeSet<String>>, assignment: &Assignment) {
    let spec = ClusterSpec {
        tls: None,
        tls_endpoints: Default::default(),
        forbidden_regions: Default::default(),
        http2: false,
        idle_timeout: None,
        streams_max: 1024,
        name: name.to_owned(),
        class: name.to_owned(),
        permitted,
        connect_timeout: Duration::from_millis(300),
        ejection: None,
        requests_max: 8,
        per_host_max: 8,
        budget: RetryBudget::Fixed(3),
        assignment: name.to_owned(),
    };
    let Ok(metrics) = Metrics::new() else { return };
    let spec = Arc::new(spec);
    let cluster = Cluster::build(Arc::clone(&spec), assignment, None, &Judges::default(), &metrics, Default::default());
    // Any result is valid. These are called only to see that they do not panic.
    let _ = cluster.should_shed();
    let _ = cluster.wanted_bps();
    let mut tried = TriedUpstreams::default();
    for _ in 0..8 {
        let Ok(Picked { locality: locality_index, host, .. }) = cluster.pick(&any_request(), &tried, Duration::ZERO)
        else {
            continue;
        };
        let locality = &cluster.localities[locality_index];
        assert!(spec.permits(&locality.jurisdiction), "{} in {}", host.address, locality.jurisdiction);
        let is_picked_locality =
            |l: &&model::Locality| *l.region == *locality.region && l.priority == locality.priority;
        // A locality's `endpoints` leave out the draining ones.
        let is_listed =
            assignment.localities.iter().filter(is_picked_locality).any(|l| l.endpoints.contains(&host.address));
        assert!(is_listed, "{} is draining or was never assigned", host.address);
        tried.hosts.push(host.address);
        tried.providers.push(Arc::clone(&locality.provider));
    }
}

fn any_request() -> Request {
    Request { kind: Kind::of("GET", "/"), client: Client::of(0), access: Access::Read }
}

/// A request with one header of each kind that routes look at.
struct SampleRequest;

impl RequestHeaders for SampleRequest {
    fn any_value(&self, name: &model::FieldName, predicate: &mut dyn FnMut(&[u8]) -> bool) -> Option<bool> {
        let name = name.as_str();
        match name {
            ":method" => Some(predicate(b"GET")),
            ":path" => Some(predicate(b"/a?b")),
            "x-residency-class" => Some(predicate(b"eu") || predicate(b"\xff")),
            _ => None,
        }
    }
}

fn routes(name: &str, data: &[u8]) -> bool {
    let Ok(table) = model::route_table(name, data) else { return false };
    for host in ["payroll.example:443", "a.wide.example", "[::1]:80", "", ":", "\u{e9}"] {
        for path in ["/", "/stream/a?b#c", "", "\u{e9}"] {
            let action = table.find(host, path, &SampleRequest);
            let to = table.clusters().collect::<BTreeSet<_>>();
            if let Some(model::Action::Forward(forward)) = action {
                assert!(to.contains(forward.cluster.as_str()), "the route's cluster is listed by the table");
            }
        }
    }
    true
}

/// Processes `data` as the subscription would. Returns true if something was accepted and nothing rejected.
fn response(data: &[u8]) -> bool {
    let Ok(response) = DeltaDiscoveryResponse::decode(data) else { return false };
    let mut client = AdsClientState::new(NodeIdentity { id: "edge-1".into(), ..NodeIdentity::default() });
    for type_url in TypeUrl::ALL {
        client.subscribe(type_url, &["*".to_owned()]);
    }
    client.on_connected();
    let keep_content = true;
    let Some(update) = client.on_response(response, keep_content) else { return false };
    let added = &update.added;
    let change = State::default().validate(update.token.type_url, added, &update.removed);
    let refused: BTreeSet<String> = change.refused.keys().cloned().collect();
    let clean = refused.is_empty();
    client.nack_partial(&update.token, &refused, "no".to_owned());
    if let Some(accepted) = client.known(update.token.type_url) {
        for name in accepted.keys() {
            assert!(added.iter().any(|resource| resource.name == *name), "`{name}` is accepted but was never sent");
        }
    }
    clean && !added.is_empty()
}

fn saved(data: &[u8]) -> bool {
    let Ok(saved) = SavedState::decode(data) else { return false };
    let again = lkg::decode(&lkg::encode(&saved), &saved.group);
    assert_eq!(again.ok().as_ref(), Some(&saved), "the saved state round-trips");
    restored(&saved)
}

/// Restores the state as at startup. A valid state must apply, and must still be valid after being saved again.
fn restored(saved: &SavedState) -> bool {
    let Ok(change) = State::restore(saved) else { return false };
    let Ok(metrics) = Metrics::new() else { return false };
    let mut state = State::default();
    let shared = Shared::new(Arc::new(metrics));
    state.commit_all(change, &shared);
    assert!(state.is_complete());
    let table = shared.table.load();
    for slot in table.clusters.values() {
        let cluster = slot.load();
        if let Ok(Picked { locality: locality_index, .. }) =
            cluster.pick(&any_request(), &TriedUpstreams::default(), Duration::ZERO)
        {
            assert!(cluster.spec.permits(&cluster.localities[locality_index].jurisdiction));
        }
    }
    let resaved = state.save(&saved.group, &saved.server, saved.generation);
    let file = lkg::encode(&resaved);
    let reloaded = lkg::decode(&file, &saved.group);
    assert!(reloaded.is_ok_and(|saved| State::restore(&saved).is_ok()), "a valid state survives saving and loading");
    true
}
