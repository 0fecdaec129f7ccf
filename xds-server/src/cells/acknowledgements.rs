//! Finds out when all of this cell's edges have acknowledged the published generation.
//!
//! A cell confirms a revision, a deny or a drain only then. An edge keeps routing when it loses its server, so an edge
//! that is merely absent may still use the old routes, and the constants below say how long it is waited for.

use super::Cells;
use crate::runtime::{clock, progress_interval};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tidegate_cells::Acknowledged;
use tidegate_controller::{CellInput, ConnectedEdges, DrainPhase, Model};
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
    /// The edges' names, and the servers whose edges are unknown because they are unreachable.
    fn connected_edges(&self) -> ConnectedEdges;
    fn have_acknowledged(&self, generation: u64) -> bool;
}

/// An edge when it was last connected.
#[derive(Debug)]
struct LastSeen {
    /// The generation that it had acknowledged.
    acked: u64,
    at: Mono,
}

/// The edges that have been connected within [`LISTED_FOR`], by name.
#[derive(Debug, Default)]
struct Edges(BTreeMap<String, LastSeen>);

impl Edges {
    /// Records the `connected` edges, each with the generation that it has acknowledged. Returns the edges that have
    /// vanished without acknowledging `generation`, or `None` while any edge is awaited.
    fn missing(&mut self, connected: Vec<(String, u64)>, generation: u64, now: Mono) -> Option<Vec<String>> {
        self.0.extend(connected.into_iter().map(|(edge, acked)| (edge, LastSeen { acked, at: now })));
        self.0.retain(|_, seen| now.since(seen.at) < LISTED_FOR);
        let behind = self.0.iter().filter(|(_, seen)| seen.acked < generation);
        if behind.clone().any(|(_, seen)| now.since(seen.at) < RECONNECT_TIME) {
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
        let streams = cell_edges.streams();
        let acked = streams.iter().map(|stream| (stream.node.id.clone(), acked_generation(stream)));
        let missing = edges.missing(acked.collect(), model.generation, now);
        let connected = cell_edges.connected_edges();
        // After an outage of this server, all of its edges may be backing off while they still use old routes. So if
        // it has served before and has seen none yet, they get the longer time to return.
        let expects_edges = has_served && edges.0.is_empty() && !model.fleet.groups.is_empty();
        let connect_time = if expects_edges { RECONNECT_TIME } else { CONNECT_TIME };
        let is_complete = now.since(started) >= connect_time
            && connected.unreachable_servers.is_empty()
            && engine.tag() == Some(model.generation)
            && cell_edges.have_acknowledged(model.generation);
        let acknowledged = match missing {
            Some(missing_edges) if is_complete => {
                let drains = finished_drains(&model, &connected, now).collect();
                Some((model.generation, Acknowledged { drains, missing_edges }))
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
fn finished_drains(model: &Model, connected: &ConnectedEdges, now: Mono) -> impl Iterator<Item = u64> {
    let drains = model.intents.drains.iter();
    drains
        .filter(move |drain| model.drain_progress(drain, connected, now).phase == DrainPhase::Done)
        .map(|drain| drain.id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn vanished_edge_is_awaited_then_named_then_forgotten() {
        let mut edges = Edges::default();
        let at = |ms| Mono(0) + Millis(ms);
        let connected = |acked: &[(&str, u64)]| acked.iter().map(|(edge, at)| ((*edge).to_owned(), *at)).collect();
        assert_eq!(edges.missing(connected(&[("a", 1), ("b", 1)]), 1, at(0)), Some(vec![]));
        assert_eq!(edges.missing(connected(&[("a", 2)]), 2, at(14_000)), None);
        assert_eq!(edges.missing(connected(&[("a", 2)]), 2, at(15_000)), Some(vec!["b".to_owned()]));
        assert_eq!(edges.missing(connected(&[("a", 2)]), 3, at(60_000)), None, "a connected edge is always awaited");
        assert_eq!(edges.missing(connected(&[("a", 3)]), 3, at(600_000)), Some(vec![]));
    }
}
