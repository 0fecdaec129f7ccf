//! Read access to the controller's latest snapshot.

use std::fmt;
use std::sync::Arc;
use tidegate_api::{ApiError, Code};
use tidegate_controller::Model;
use tokio::sync::watch;

/// The receiving end of the channel on which the main loop publishes a snapshot after each batch of inputs.
#[derive(Clone)]
pub(crate) struct ModelWatch(watch::Receiver<Option<Arc<Model>>>);

impl ModelWatch {
    pub(crate) fn new(sender: &watch::Sender<Option<Arc<Model>>>) -> Self {
        Self(sender.subscribe())
    }

    /// The latest snapshot, or `None` until the store is loaded.
    pub(crate) fn latest(&self) -> Option<Arc<Model>> {
        self.0.borrow().clone()
    }

    /// The latest snapshot, or a not-ready error.
    pub(crate) fn require(&self) -> Result<Arc<Model>, Box<ApiError>> {
        self.latest().ok_or_else(|| {
            let why = "the store or the configuration is not loaded yet";
            Box::new(ApiError::new(Code::NotReady, why, "try again in a moment").retryable())
        })
    }

    /// The current term if this server is the leader.
    pub(crate) fn leader_term(&self) -> Option<u64> {
        let model = self.latest()?;
        model.is_leader.then_some(model.term)
    }

    /// Whether this server may coordinate databases and volumes.
    pub(crate) fn may_coordinate(&self) -> bool {
        self.latest().is_some_and(|model| model.may_coordinate())
    }
}

impl fmt::Debug for ModelWatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ModelWatch").finish_non_exhaustive()
    }
}

/// Fails on a follower, because only the leader knows the state of databases and may move volumes.
pub(crate) fn require_leader(model: &Model) -> Result<(), Box<ApiError>> {
    if model.is_leader {
        return Ok(());
    }
    let leader = model.leader.as_ref();
    let who = leader.map_or("nobody", |leader| leader.name.as_str());
    let why = format!("this server is a follower; the leader ({who}) manages databases and volumes");
    let error = ApiError::new(Code::NotLeader, why, "send the request to the leader");
    Err(Box::new(error.with_redirect(leader.map(|leader| leader.api.clone())).retryable()))
}
