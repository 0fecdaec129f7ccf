//! Read access to the evacuations.

use std::collections::BTreeMap;
use std::sync::Arc;
use tidegate_api::evacuations::Evacuation;
use tokio::sync::watch;

/// By ID.
pub(crate) type EvacuationsById = BTreeMap<String, Arc<Evacuation>>;

/// On the leader it has the latest observation, and on a follower the stored evacuations of active drains.
#[derive(Debug, Clone)]
pub(crate) struct EvacuationWatch(watch::Receiver<EvacuationsById>);

impl EvacuationWatch {
    pub(crate) fn new(sender: &watch::Sender<EvacuationsById>) -> Self {
        Self(sender.subscribe())
    }

    /// `None` until the leader has listed the drain's items.
    pub(crate) fn of_drain(&self, id: u64) -> Option<Arc<Evacuation>> {
        self.0.borrow().get(&id.to_string()).cloned()
    }
}
