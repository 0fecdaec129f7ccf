//! Times how long a condition lasted, and how soon it was detected.

use crate::units::{MILLI, Nanos, SECOND};

/// How far a verdict may lag the truth: the time for a repaired location to be declared healthy.
pub(crate) const LAG: Nanos = 15 * SECOND;

/// A condition, and when it last ended.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct RecentFlag {
    pub(crate) active: bool,
    /// When it last became false.
    ceased: Option<Nanos>,
}
impl RecentFlag {
    pub(crate) fn set(&mut self, active: bool, now: Nanos) {
        if self.active && !active {
            self.ceased = Some(now);
        }
        self.active = active;
    }
    /// Whether it holds now or did recently.
    pub(crate) fn was(self, now: Nanos) -> bool {
        self.active || self.ceased.is_some_and(|at| now < at + LAG)
    }
}

/// How long a condition lasted and how long it took to detect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Detection {
    pub lasted: Nanos,
    /// Time from its start to its detection. `None` if it was not detected while it lasted.
    pub found: Option<Nanos>,
}
/// Formats a reaction time for a message.
pub(crate) fn after_or_never(took: Option<Nanos>) -> String {
    took.map_or("never".to_owned(), |took| format!("after {} ms", took / MILLI))
}

impl Detection {
    /// A condition that held between `from` and `to`, and was detected at `found_at`.
    pub(crate) fn between(from: Nanos, to: Nanos, found_at: Option<Nanos>) -> Self {
        Self { lasted: to.saturating_sub(from), found: found_at.map(|at| at - from) }
    }

    /// Whether it lasted at least `limit` and was not detected by then.
    pub(crate) fn is_late(&self, limit: Nanos) -> bool {
        self.lasted >= limit && self.found.is_none_or(|after| after > limit)
    }
}
