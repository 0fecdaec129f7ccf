//! Converts xDS stream state to API types: the generations sent to, acknowledged by and rejected by each edge.

use tidegate_api::{EdgeLine, EdgeType};
use tidegate_xds::server::{NodeStatus, TypeStatus};

/// Describes a stream at `server` relative to the committed generation.
pub(crate) fn line(server: String, node: &NodeStatus, generation: u64) -> EdgeLine {
    let types: Vec<EdgeType> = node.types.iter().map(|t| of_type(t, generation)).collect();
    let worst_first = ["nacked", "stale", "not sent", "synced"];
    let worst = worst_first.into_iter().find(|state| types.iter().any(|edge_type| edge_type.state == *state));
    EdgeLine {
        node: node.node.id.clone(),
        group: node.node.region.clone(),
        agent: node.node.user_agent.clone(),
        peer: node.node.peer.address.map_or_else(String::new, |a| a.to_string()),
        server,
        state: worst.unwrap_or("not sent").to_owned(),
        types,
    }
}

/// Describes one resource type of a stream. The engine's tags are generations.
fn of_type(status: &TypeStatus, generation: u64) -> EdgeType {
    let synced = status.synced_tag.unwrap_or(0);
    let nack = status.nacked.as_ref();
    let state = if nack.is_some() {
        "nacked"
    } else if synced >= generation {
        "synced"
    } else if status.sent.is_none() {
        "not sent"
    } else {
        "stale"
    };
    let last_answer = nack.map(|nack| nack.generation).or(status.acked);
    EdgeType {
        kind: status.type_url.short().to_owned(),
        state: state.to_owned(),
        sent: status.sent.map_or(0, |sent| sent.tag),
        acked: synced.max(status.acked.map_or(0, |ack| ack.tag)),
        nacked: nack.map(|nack| nack.generation.tag),
        error: nack.map(|nack| nack.message.clone()),
        age_ms: last_answer.map(|answer| answer.age_ms),
    }
}
