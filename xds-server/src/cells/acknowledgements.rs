//! Finds out when all of this cell's edges have acknowledged the published generation.

use super::send;
use crate::app::App;
use crate::runtime::clock;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tidegate_cells::Acknowledged;
use tidegate_controller::{CellInput, DrainPhase};
use tidegate_domain::{Millis, Mono};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// After this server starts, edges have this long to connect before their absence counts for anything.
const CONNECT_TIME: Millis = Millis(3_000);
/// An edge that disconnects without acknowledging is waited for this long. It may be moving to another server.
const RECONNECT_TIME: Millis = Millis(15_000);
/// After that it is only named, for this long.
const NAMED_FOR: Millis = Millis(600_000);
const NAMED_MAX: usize = 20;

/// By edge: the generation that it had acknowledged when it was last seen, and when that was.
#[derive(Debug, Default)]
struct Edges(BTreeMap<String, (u64, Mono)>);

impl Edges {
    /// Returns the edges that have vanished without acknowledging `generation`, or `None` while any edge is awaited.
    fn missing(&mut self, connected: Vec<(String, u64)>, generation: u64, now: Mono) -> Option<Vec<String>> {
        self.0.extend(connected.into_iter().map(|(edge, acked)| (edge, (acked, now))));
        self.0.retain(|_, (_, seen)| now.since(*seen) < NAMED_FOR);
        let behind = self.0.iter().filter(|(_, (acked, _))| *acked < generation);
        let is_awaited = behind.clone().any(|(_, (_, seen))| now.since(*seen) < RECONNECT_TIME);
        (!is_awaited).then(|| behind.map(|(edge, _)| edge.clone()).take(NAMED_MAX).collect())
    }
}

/// Never returns.
pub(super) async fn watch(app: Arc<App>) {
    let started = clock::mono();
    let mut edges = Edges::default();
    let mut sent = None;
    let mut has_served = None;
    loop {
        tokio::time::sleep(POLL_INTERVAL + crate::observations::progress_interval(&app)).await;
        let (Some(model), now) = (app.model.load_full(), clock::mono()) else { continue };
        let has_served = *has_served.get_or_insert(model.generation > 0);
        if model.fleet.cells.is_empty() {
            continue;
        }
        let nodes = app.peers.nodes().into_iter().map(|(_, node)| {
            (node.node.id.clone(), node.types.iter().map(|t| t.synced_tag.unwrap_or(0)).min().unwrap_or(0))
        });
        let missing = edges.missing(nodes.collect(), model.generation, now);
        let connected = app.peers.connected();
        // If none has connected, they may all be backing off after an outage of this server.
        let expects_edges = has_served && edges.0.is_empty() && !model.fleet.groups.is_empty();
        let is_complete = now.since(started) >= if expects_edges { RECONNECT_TIME } else { CONNECT_TIME }
            && connected.unreachable_servers.is_empty()
            && app.engine.tag() == Some(model.generation)
            && app.peers.progress(model.generation).is_complete();
        let acknowledged = missing.filter(|_| is_complete).map(|missing_edges| {
            let done = model
                .intents
                .drains
                .iter()
                .filter(|d| model.drain_progress(d, &connected, now).phase == DrainPhase::Done);
            (model.generation, Acknowledged { drains: done.map(|drain| drain.id).collect(), missing_edges })
        });
        if sent != acknowledged {
            sent.clone_from(&acknowledged);
            send(&app, CellInput::Acknowledged(acknowledged)).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn vanished_edge_is_awaited_then_named_then_forgotten() {
        let (mut edges, at) = (Edges::default(), |ms| Mono(0) + Millis(ms));
        let connected = |acked: &[(&str, u64)]| acked.iter().map(|(edge, at)| ((*edge).to_owned(), *at)).collect();
        assert_eq!(edges.missing(connected(&[("a", 1), ("b", 1)]), 1, at(0)), Some(vec![]));
        assert_eq!(edges.missing(connected(&[("a", 2)]), 2, at(14_000)), None);
        assert_eq!(edges.missing(connected(&[("a", 2)]), 2, at(15_000)), Some(vec!["b".to_owned()]));
        assert_eq!(edges.missing(connected(&[("a", 2)]), 3, at(60_000)), None, "a connected edge is always awaited");
        assert_eq!(edges.missing(connected(&[("a", 3)]), 3, at(600_000)), Some(vec![]));
    }
}
