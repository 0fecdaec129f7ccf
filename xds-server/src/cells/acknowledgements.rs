//! Finds out when all of this cell's edges have acknowledged the published generation.
//!
//! A cell confirms a revision, a deny or a drain only then. An edge keeps routing when it loses its server, so an edge
//! that is merely absent may still use the old routes, and the constants below say how long it is waited for. The DNS
//! servers that follow this cell are treated like its edges.
//!
//! A proxy that disconnects without acknowledging delays the confirmation by 15 s and is then named, because it may
//! still use its old routes.
//!
//! A cell waits for its DNS servers in the same way. If the change takes an edge from a DNS name, the cell then waits
//! for that name's TTL, because resolvers may still hold the old answer. The proxies of a client group that is down,
//! withdrawn from DNS and reports no load are named without the delay.

use super::Cells;
use crate::runtime::{EvacuationWatch, clock, progress_interval};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tidegate_api::evacuations::{EvacuationResult, ItemKind};
use tidegate_cells::Acknowledged;
use tidegate_controller::{CellInput, ConnectedEdges, Model};
use tidegate_domain::{Millis, Mono};
use tidegate_xds::server::{Engine, NodeStatus};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A server that has just started has no edges, so every generation would look acknowledged. It reports nothing for
/// this long, so that they can connect.
const CONNECT_TIME: Millis = Millis(3_000);
/// An edge that disconnects without acknowledging may only be moving to another server, so it delays the
/// confirmation for this long.
const RECONNECT_TIME: Millis = Millis(15_000);
/// After that, the cell confirms without the edge, but lists it as missing until this long after it was last seen.
const LISTED_FOR: Millis = Millis(600_000);
/// Maximum missing edges that are listed.
const LISTED_MAX: usize = 20;

/// The edges of all reachable servers of this cell.
pub(crate) trait CellEdges: Send + Sync {
    /// The state of each edge's xDS stream.
    fn streams(&self) -> Vec<NodeStatus>;
    /// The generation that each connected DNS server has acknowledged, by a name that no edge has.
    fn dns_servers(&self) -> BTreeMap<String, u64>;
    /// The edges' names, and the servers whose edges are unknown because they are unreachable.
    fn connected_edges(&self) -> ConnectedEdges;
    fn have_acknowledged(&self, generation: u64) -> bool;
}

/// An edge when it was last connected.
#[derive(Debug)]
struct LastSeen {
    /// Its client group. A DNS server has none.
    group: Option<String>,
    /// The generation that it had acknowledged.
    acked: u64,
    at: Mono,
}

/// The edges that have been connected within [`LISTED_FOR`], by name.
#[derive(Debug, Default)]
struct Edges(BTreeMap<String, LastSeen>);

impl Edges {
    /// Records the edges and DNS servers that are connected.
    fn record(&mut self, cell_edges: &dyn CellEdges, now: Mono) {
        for stream in cell_edges.streams() {
            let seen = LastSeen { group: Some(stream.node.region.clone()), acked: acked_generation(&stream), at: now };
            self.0.insert(stream.node.id.clone(), seen);
        }
        for (name, acked) in cell_edges.dns_servers() {
            self.0.insert(name, LastSeen { group: None, acked, at: now });
        }
    }

    /// Returns the edges that have vanished without acknowledging `generation`, or `None` while any edge is awaited.
    /// Those of `lost_groups` are not moving to another server, so they are listed at once.
    fn missing(&mut self, generation: u64, lost_groups: &BTreeSet<String>, now: Mono) -> Option<Vec<String>> {
        self.0.retain(|_, seen| now.since(seen.at) < LISTED_FOR);
        let behind = self.0.iter().filter(|(_, seen)| seen.acked < generation);
        let is_lost = |seen: &LastSeen| seen.group.as_ref().is_some_and(|group| lost_groups.contains(group));
        if behind.clone().any(|(_, seen)| now.since(seen.at) < RECONNECT_TIME && !is_lost(seen)) {
            return None;
        }
        Some(behind.map(|(edge, _)| edge.clone()).take(LISTED_MAX).collect())
    }
}

/// Tells the controller whenever the published generation becomes acknowledged, or stops being so. Never returns.
pub(super) async fn watch(cells: Arc<Cells>, engine: Engine, cell_edges: Arc<dyn CellEdges>) {
    let started = clock::mono();
    let mut edges = Edges::default();
    let mut sent = None;
    let mut has_served = None;
    loop {
        tokio::time::sleep(POLL_INTERVAL + progress_interval(&engine)).await;
        let Some(model) = cells.deps.model.latest() else { continue };
        let now = clock::mono();
        // A plan in the very first snapshot was published before this process started.
        let has_served = *has_served.get_or_insert(model.generation > 0);
        if model.fleet.cells.is_empty() {
            continue;
        }
        edges.record(&*cell_edges, now);
        let missing = edges.missing(model.generation, model.lost_groups(), now);
        let connected = cell_edges.connected_edges();
        // After an outage of this server, all of its edges may be backing off while they still use old routes. So if
        // it has served before and has seen none yet, they get the longer time to return.
        let has_seen_edge = edges.0.values().any(|seen| seen.group.is_some());
        let has_seen_dns_server = edges.0.values().any(|seen| seen.group.is_none());
        let expects_edges = !has_seen_edge && !model.fleet.groups.is_empty();
        let expects_dns_servers = !has_seen_dns_server && !model.fleet.ingress.zones.is_empty();
        let is_expecting = has_served && (expects_edges || expects_dns_servers);
        let connect_time = if is_expecting { RECONNECT_TIME } else { CONNECT_TIME };
        let is_complete = now.since(started) >= connect_time
            && connected.unreachable_servers.is_empty()
            && engine.tag() == Some(model.generation)
            && cell_edges.have_acknowledged(model.generation);
        let acknowledged = match missing {
            Some(missing_edges) if is_complete => {
                let drains = finished_drains(&model, &cells.deps.evacuations);
                Some((model.generation, Acknowledged { drains, missing_edges, ..Acknowledged::default() }))
            }
            _ => None,
        };
        if sent != acknowledged {
            sent.clone_from(&acknowledged);
            cells.send(CellInput::Acknowledged(acknowledged)).await;
        }
    }
}

/// The generation that a stream has acknowledged for all of its resource types.
fn acked_generation(stream: &NodeStatus) -> u64 {
    stream.types.iter().map(|t| t.synced_tag.unwrap_or(0)).min().unwrap_or(0)
}

/// The IDs of the drains that are done in this cell.
fn finished_drains(model: &Model, evacuations: &EvacuationWatch) -> BTreeSet<u64> {
    let is_done_here = |id: &u64| {
        let Some(evacuation) = evacuations.of_drain(*id) else { return false };
        let own = evacuation.items.iter().filter(|item| item.kind != ItemKind::Cell);
        EvacuationResult::of(own) == EvacuationResult::Done
    };
    model.intents.drains.iter().map(|drain| drain.id).filter(is_done_here).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Mono {
        Mono(0) + Millis(ms)
    }

    /// Records an edge that is the only one of its group, and is named like it.
    fn see(edges: &mut Edges, name: &str, acked: u64, at: Mono) {
        edges.0.insert(name.to_owned(), LastSeen { group: Some(name.to_owned()), acked, at });
    }

    #[test]
    fn vanished_edge_is_awaited_then_named_then_forgotten() {
        let mut edges = Edges::default();
        let none_lost = BTreeSet::new();
        see(&mut edges, "a", 1, at(0));
        see(&mut edges, "b", 1, at(0));
        assert_eq!(edges.missing(1, &none_lost, at(0)), Some(vec![]));
        see(&mut edges, "a", 2, at(14_000));
        assert_eq!(edges.missing(2, &none_lost, at(14_000)), None);
        assert_eq!(edges.missing(2, &none_lost, at(15_000)), Some(vec!["b".to_owned()]));
        see(&mut edges, "a", 2, at(60_000));
        assert_eq!(edges.missing(3, &none_lost, at(60_000)), None, "a connected edge is always awaited");
        see(&mut edges, "a", 3, at(600_000));
        assert_eq!(edges.missing(3, &none_lost, at(600_000)), Some(vec![]));
    }

    #[test]
    fn edge_of_a_lost_group_is_named_without_a_wait() {
        let mut edges = Edges::default();
        see(&mut edges, "a", 2, at(0));
        see(&mut edges, "b", 1, at(0));
        let lost = BTreeSet::from(["b".to_owned()]);
        assert_eq!(edges.missing(2, &lost, at(0)), Some(vec!["b".to_owned()]));
    }

    /// A cell with no edge, and one DNS server that has acknowledged this generation.
    struct OneDnsServer(u64);

    impl CellEdges for OneDnsServer {
        fn streams(&self) -> Vec<NodeStatus> {
            Vec::new()
        }
        fn dns_servers(&self) -> BTreeMap<String, u64> {
            BTreeMap::from([("dns-server ns1".to_owned(), self.0)])
        }
        fn connected_edges(&self) -> ConnectedEdges {
            ConnectedEdges::default()
        }
        fn have_acknowledged(&self, generation: u64) -> bool {
            self.0 >= generation
        }
    }

    #[test]
    fn dns_server_is_awaited_and_named_like_an_edge() {
        let mut edges = Edges::default();
        let none_lost = BTreeSet::new();
        edges.record(&OneDnsServer(1), at(0));
        assert_eq!(edges.missing(2, &none_lost, at(0)), None);
        assert_eq!(edges.missing(2, &none_lost, at(15_000)), Some(vec!["dns-server ns1".to_owned()]));
        edges.record(&OneDnsServer(2), at(16_000));
        assert_eq!(edges.missing(2, &none_lost, at(16_000)), Some(vec![]));
    }
}
