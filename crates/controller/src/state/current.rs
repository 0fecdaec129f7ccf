//! The configuration, intents and planner state that are in effect.

use std::sync::Arc;
use tidegate_domain::{Fleet, Mask};

/// Fleet, policy and what follows from both.
#[derive(Debug, Clone)]
pub(crate) struct Live {
    pub(crate) fleet: Arc<Fleet>,
    pub(crate) mask: Arc<Mask>,
    /// Losses without a plan that serves everything, in sentences.
    pub(crate) gaps: Arc<Vec<String>>,
}
