//! The watchdog: a separate process that stops PostgreSQL when the agent goes silent.
//!
//! It never talks to the store. The I/O layer runs PostgreSQL as its child, so PostgreSQL dies if the watchdog does.

use tidegate_domain::Mono;

/// The deadline until which PostgreSQL may run as primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Watchdog {
    until: Option<Mono>,
}
impl Watchdog {
    /// Extends the deadline ([`super::AgentEffect::ExtendWatchdog`]). A late, older extension never shortens it.
    pub fn allow(&mut self, until: Mono) {
        self.until = self.until.max(Some(until));
    }
    /// Clears the deadline, because PostgreSQL was stopped or is running as a standby.
    pub fn disarm(&mut self) {
        self.until = None;
    }
    /// When to check again.
    #[must_use]
    pub fn deadline(&self) -> Option<Mono> {
        self.until
    }
    /// Whether PostgreSQL must be stopped now, unconditionally.
    #[must_use]
    pub fn must_stop(&self, now: Mono) -> bool {
        self.until.is_some_and(|until| until <= now)
    }
}
