//! How long each promise lasts, and how long whoever relies on its end must wait.

use tidegate_domain::Millis;

/// The lengths that a database's driver and all its agents must share. What waits is worked out from what runs, so that the
/// two cannot be set against each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Times {
    /// How long a primary may serve by one renewal, or by the confirmations of all its members: from before it asked. One length
    /// for both, so that a member that joins meanwhile, and promised nothing, is covered by the wait for the lease.
    pub lease: Millis,
    /// How long the guard may take to stop PostgreSQL after a lease has ended.
    pub guard: Millis,
    /// How wrong any clock may run, in millionths.
    pub drift_ppm: u64,
}
impl Times {
    /// A lease of 4 s, half a second for the guard, clocks that lose or gain a second in a quarter of an hour.
    pub const DEFAULT: Self = Self { lease: Millis(4000), guard: Millis(500), drift_ppm: 1000 };

    /// How long a driver waits after the fence was recorded: then the slowest clock has ended the lease, and the guard has acted.
    #[must_use]
    pub fn wait(&self) -> Millis {
        self.outlasts(self.lease, self.guard)
    }
    /// How long an agent keeps a promise, from when it was asked: longer than the asking primary may rely on it.
    #[must_use]
    pub fn promise(&self) -> Millis {
        self.outlasts(self.lease, Millis(0))
    }
    /// The shortest wait W with W (1 − ρ) ≥ run (1 + ρ) + more.
    fn outlasts(&self, run: Millis, more: Millis) -> Millis {
        let (million, drift) = (1_000_000, self.drift_ppm.min(500_000));
        let needed = run.0.saturating_mul(million + drift).saturating_add(more.0.saturating_mul(million));
        Millis(needed.div_ceil(million - drift))
    }
}

/// What a driver accepts, and for how long it waits for others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Limits {
    /// The most that a candidate may lack: the age of its newest heartbeat at the primary's last sign of life.
    pub lag: Millis,
    /// How long the primary may have lived after it last recorded how far it was.
    pub recorded: Millis,
    /// How long after the fence candidates may still answer before the best of those that did is taken, or nobody is.
    pub answer: Millis,
    /// How long a candidate may take from the order to its first lease.
    pub promotion: Millis,
    /// A member whose agent is silent for so long, or whose PostgreSQL is gone, is asked to leave the members.
    pub silence: Millis,
}
impl Limits {
    /// 10 s of lag and of silence, one second for answers, a minute for a promotion: it replays all that was received.
    pub const DEFAULT: Self = Self {
        lag: Millis(10_000),
        recorded: Millis(10_000),
        answer: Millis(1000),
        promotion: Millis(60_000),
        silence: Millis(10_000),
    };

    /// The usual ones, with another limit of lag. Time in which the primary recorded nothing may be as long.
    #[must_use]
    pub fn with_lag(lag: Millis) -> Self {
        Self { lag, recorded: lag.max(Self::DEFAULT.recorded), ..Self::DEFAULT }
    }
}
