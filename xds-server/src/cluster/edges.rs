//! Converts xDS stream state to API types: the generations sent to, acknowledged by and rejected by each edge.

use tidegate_api::{EdgeLine, EdgeType};
use tidegate_xds::server::{NodeStatus, TypeStatus};

/// Describes a stream at `server` relative to the committed generation.
pub(crate) fn line(server: String, node: &NodeStatus, generation: u64) -> EdgeLine {
    let types: Vec<EdgeType> = node.types.iter().map(|t| of_type(t, generation)).collect();
    let worst = ["nacked", "stale", "not sent", "synced"].into_iter().find(|w| types.iter().any(|t| t.state == *w));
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

fn of_type(t: &TypeStatus, generation: u64) -> EdgeType {
    let synced = t.synced_tag.unwrap_or(0);
    let state = match (&t.nacked, t.sent, synced >= generation) {
        (Some(_), _, _) => "nacked",
        (None, _, true) => "synced",
        (None, None, false) => "not sent",
        (None, Some(_), false) => "stale",
    };
    let age = t.nacked.as_ref().map(|n| n.generation.age_ms).or(t.acked.map(|a| a.age_ms));
    EdgeType {
        kind: t.type_url.short().to_owned(),
        state: state.to_owned(),
        sent: t.sent.map_or(0, |m| m.tag),
        acked: synced.max(t.acked.map_or(0, |m| m.tag)),
        nacked: t.nacked.as_ref().map(|n| n.generation.tag),
        error: t.nacked.as_ref().map(|n| n.message.clone()),
        age_ms: age,
    }
}
