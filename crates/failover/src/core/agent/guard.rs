//! The guard: a process of its own that stops PostgreSQL when the agent is silent.
//!
//! It never talks to the store. When it dies PostgreSQL dies with it, which is the shell's part: PostgreSQL is its child.

use tidegate_domain::Mono;

/// Until when PostgreSQL may run as primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Guard {
    until: Option<Mono>,
}
impl Guard {
    /// The agent's word, [`super::Effect::Guard`]. An older one that comes late shortens nothing.
    pub fn allow(&mut self, until: Mono) {
        self.until = self.until.max(Some(until));
    }
    /// PostgreSQL was stopped, or runs as a standby.
    pub fn rest(&mut self) {
        self.until = None;
    }
    /// When to look again.
    #[must_use]
    pub fn deadline(&self) -> Option<Mono> {
        self.until
    }
    /// PostgreSQL must be stopped now, without asking anybody.
    #[must_use]
    pub fn must_stop(&self, now: Mono) -> bool {
        self.until.is_some_and(|until| until <= now)
    }
}
