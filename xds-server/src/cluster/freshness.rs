//! Confirms that this server is not behind before it changes an edge that came from another server
//! (`docs/concepts/high-availability.md`).
//!
//! Envoy accepts whatever it is sent, so a stale server could roll back its routes. A server therefore confirms with
//! the store that its plan is current before it changes a reconnecting Envoy, and sends its proxies elsewhere if it
//! cannot. `edge-proxy` rejects older plans itself.
//!
//! There are two gaps. Addresses from host names can be 5 s out of date on a follower. A store that was rolled back
//! goes unnoticed while every server that has seen a newer plan is unreachable.

use crate::cluster::ServerContext;
use std::sync::Arc;
use std::time::Duration;
use tidegate_controller::persist;
use tidegate_xds::server::FreshnessBound;

/// Minimum interval between checks, because each result wakes all streams.
const PAUSE: Duration = Duration::from_millis(50);

/// Never returns. One check serves all waiting streams.
pub async fn confirm_freshness(server: Arc<impl ServerContext>) {
    let engine = &server.peers().engine;
    // After a failed check, streams are still waiting, so the next check does not wait for a request.
    let mut is_confirmed = true;
    loop {
        if is_confirmed {
            engine.freshness_requested().await;
        }
        // Capture the streams before the read, which proves nothing about streams that open later.
        let streams = engine.streams();
        let context = Arc::clone(&server);
        let tag = tokio::task::spawn_blocking(move || newest(&*context)).await.ok().flatten();
        if let Some(tag) = tag {
            engine.confirm_freshness(FreshnessBound { streams, tag });
        }
        is_confirmed = tag.is_some();
        tokio::time::sleep(PAUSE).await;
    }
}

/// The latest generation that any edge can have; `None` if unknown or if a route or key is unpublished. Blocks.
///
/// Plans are stored before they are published, so the store is authoritative unless it was rolled back. Other servers
/// are not: the only one that published a plan may have died.
fn newest(server: &impl ServerContext) -> Option<u64> {
    let published = server.peers().latest_published();
    let Ok(Some(plan)) = persist::committed(&*server.peers().store) else { return None };
    let stored = plan.generation;
    (stored >= published && server.routes_are_current() && server.token_keys_are_current()).then_some(stored)
}
