//! Lease and promise durations, and how long to wait before relying on their expiry.

use crate::time::Millis;

/// The durations that a coordinator and all of its agents must share. Waits are derived from the lease, so
/// the two cannot be configured inconsistently.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LeaseTimes {
    /// How long a primary may serve on one renewal, or on confirmations from all of its members, counted from before
    /// the request. Both use the same duration, so the wait for the lease also covers a member that joined meanwhile
    /// and made no promise.
    pub lease: Millis,
    /// How long the watchdog may take to stop the writer after a lease expires.
    pub watchdog: Millis,
    /// Maximum clock drift, in parts per million.
    pub drift_ppm: u64,
}
impl LeaseTimes {
    /// A 4 s lease, 0.5 s for the watchdog, and clocks that drift by about one second in 15 minutes.
    pub const DEFAULT: Self = Self { lease: Millis(4000), watchdog: Millis(500), drift_ppm: 1000 };

    /// How long a coordinator waits after the fence is recorded. By then the lease has expired on the slowest clock,
    /// and the watchdog has acted.
    #[must_use]
    pub fn wait(&self) -> Millis {
        self.outlasts(self.lease, self.watchdog)
    }
    /// How long an agent keeps a promise, counted from the request. This is longer than the primary may rely on it.
    #[must_use]
    pub fn promise(&self) -> Millis {
        self.outlasts(self.lease, Millis(0))
    }
    /// The shortest wait W with W (1 − drift) ≥ duration (1 + drift) + margin.
    fn outlasts(&self, duration: Millis, margin: Millis) -> Millis {
        let million = 1_000_000;
        let drift = self.drift_ppm.min(500_000);
        let needed = duration.0.saturating_mul(million + drift).saturating_add(margin.0.saturating_mul(million));
        Millis(needed.div_ceil(million - drift))
    }
}
