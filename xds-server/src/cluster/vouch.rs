//! Finds out whether this server is behind the edges that have come from another one
//! (`docs/decisions/0108-a-server-vouches-before-it-changes-an-edge.md`).

use crate::cluster::Home;
use std::sync::Arc;
use std::time::Duration;
use tidegate_controller::persist;
use tidegate_xds::server::Vouched;

/// Between two questions: each answer wakes all streams.
const PAUSE: Duration = Duration::from_millis(50);

/// Runs for ever. One answer serves all that wait.
pub async fn vouch(home: Arc<impl Home>) {
    let (engine, mut settled) = (&home.peers().engine, true);
    loop {
        if settled {
            engine.doubted().await;
        }
        // Before the read: it says nothing of who comes later.
        let (streams, asking) = (engine.streams(), Arc::clone(&home));
        let tag = tokio::task::spawn_blocking(move || newest(&*asking)).await.ok().flatten();
        settled = tag.map(|tag| engine.vouch(Vouched { streams, tag })).is_some();
        tokio::time::sleep(PAUSE).await;
    }
}

/// The newest generation that any edge can hold; none: that is not known, or a route is still to be published. Blocks.
///
/// A plan is kept before it is published, so the store knows, unless it has gone back. Other servers do not: the only one that
/// had published a plan may be the one that died.
fn newest(home: &impl Home) -> Option<u64> {
    let told = home.peers().told();
    let stands = persist::committed(&*home.peers().store).ok()??.generation;
    (stands >= told && home.routes_are_current()).then_some(stands)
}
