//! A node's lease on the volumes of one workload.

use tidegate_domain::{LeaseTimes, Millis, Mono};

/// The lease of one session. Times are those of the node's own clock, which must keep running during suspend.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct NodeLease {
    until: Mono,
    duration: Millis,
}

impl NodeLease {
    /// Applies a server's grant. `sent` must be from before the request. The answer may arrive long after the server
    /// gave it, and a lease that was timed from its arrival could outlast the coordinator's wait.
    pub fn grant(&mut self, sent: Mono, duration: Millis) {
        self.until = self.until.max(sent + duration);
        self.duration = duration;
    }

    /// Applies confirmations from all witnesses, of which there must be at least one. `sent` is from before the first
    /// request. They extend a valid lease, but never revive one: only a server, which records the session, may begin a
    /// lease (rule 4).
    pub fn confirm(&mut self, sent: Mono, now: Mono) {
        if self.is_valid(now) {
            self.until = self.until.max(sent + self.duration);
        }
    }

    /// When the watchdog must begin to stop the writer, so that it has stopped before the lease ends.
    #[must_use]
    pub fn deadline(&self) -> Mono {
        let Mono(watchdog_nanos) = Mono(0) + LeaseTimes::DEFAULT.watchdog;
        Mono(self.until.0.saturating_sub(watchdog_nanos))
    }

    /// Whether volumes may be mounted and written.
    #[must_use]
    pub fn is_valid(&self, now: Mono) -> bool {
        now < self.deadline()
    }
}
