//! Converts the streams of proxies and DNS servers to evidence for the readiness model.

use crate::cluster::Peers;
use crate::dns::DnsConnection;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_controller::{Model, Now};
use tidegate_domain::{DnsServer, Millis};
use tidegate_readiness::ingress::{DnsServerEvidence, DnsServerState};
use tidegate_readiness::traffic::{ProxyState, ProxyStream};
use tidegate_translate::names;
use tidegate_xds::server::StreamSummary;

/// The time that a client has to acknowledge a plan. Without it, every decision would make every loss unverified for a
/// moment.
const ACK_TIME: Millis = Millis(5_000);

/// The generation that every client has had time to acknowledge.
fn due_generation(model: &Model, now: Now) -> u64 {
    let is_recent = model.decision.as_ref().is_some_and(|decision| now.wall - decision.at < ACK_TIME);
    model.generation.saturating_sub(u64::from(is_recent))
}

/// Leaves out the streams that have only just opened, and have not received their configuration yet.
pub(crate) fn proxies(model: &Model, peers: &Peers, now: Now) -> Vec<ProxyStream> {
    let due = due_generation(model, now);
    let certificates = peers.listener_certificates();
    let expired = certificates.iter().filter(|certificate| certificate.ends < now.wall.0.div_euclid(1_000));
    let expired: BTreeSet<&str> = expired.map(|certificate| certificate.node.as_str()).collect();
    let mut proxies = Vec::new();
    peers.for_each_stream(|stream| {
        let Some(state) = proxy_state(&stream, due) else { return };
        proxies.push(ProxyStream {
            node: stream.node.to_owned(),
            group: stream.region.to_owned(),
            is_edge: names::is_edge_variant(stream.variant),
            state,
            has_expired_certificate: expired.contains(stream.node),
            observed_at: now.mono,
        });
    });
    proxies
}

fn proxy_state(stream: &StreamSummary<'_>, due: u64) -> Option<ProxyState> {
    if let Some(message) = stream.nack_message {
        return Some(ProxyState::Rejecting(message.to_owned()));
    }
    // A client that has subscribed to nothing routes nothing.
    if !stream.has_subscription {
        return None;
    }
    if stream.synced_tag.is_some_and(|synced| synced >= due) {
        return Some(ProxyState::Synced);
    }
    (stream.age_ms >= ACK_TIME.0).then_some(ProxyState::Behind)
}

/// The state of each declared DNS server, except those that may follow another cell.
pub(crate) fn dns_servers(
    model: &Model,
    connections: &[DnsConnection],
    now: Now,
) -> BTreeMap<String, DnsServerEvidence> {
    let due = due_generation(model, now);
    let mut all = BTreeMap::new();
    for server in model.fleet.ingress.zones.iter().flat_map(|zone| &zone.servers) {
        let state = match connections.iter().find(|connection| connection.name == server.name.as_str()) {
            Some(connection) if connection.error.is_some() => DnsServerState::Rejecting,
            Some(connection) if connection.is_current(due) => DnsServerState::Synced,
            Some(_) => DnsServerState::Behind,
            None if may_follow_other_cell(model, server) => continue,
            None => DnsServerState::Disconnected,
        };
        all.insert(server.name.to_string(), DnsServerEvidence { state, observed_at: now.mono });
    }
    all
}

/// A DNS server follows one cell, and the others never hear of it. A cell expects only those in its own regions.
fn may_follow_other_cell(model: &Model, server: &DnsServer) -> bool {
    let mut cells = model.whole_fleet.cells.iter();
    let own = cells.find(|cell| Some(&cell.name) == model.fleet.local_cell.as_ref());
    own.is_some_and(|own| server.region.is_none_or(|region| !own.regions.contains(&region)))
}
