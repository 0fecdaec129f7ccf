//! Which endpoints are probed at the full rate.
//!
//! A fleet of up to [`HealthCheck::TARGETS_MAX`](crate::HealthCheck::TARGETS_MAX) targets probes all of them at the
//! interval of their checks. A larger fleet does so only for a sample, which decides the verdicts on regions and
//! providers. Its other endpoints are swept: each is probed in turn, within a budget.

use crate::ids::EndpointIx;

/// The sample and the probe budget of a fleet.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Probing {
    /// The configured number of probes per second for each prober.
    pub budget: Option<u32>,
    /// The endpoints that are probed at the full rate, sorted. Empty if all are. It is chosen once for each revision
    /// and stored with the fleet, because reports are indexed by it.
    pub sample: Vec<EndpointIx>,
}

impl Probing {
    /// The largest number of endpoints in a fleet.
    pub const ENDPOINTS_MAX: usize = 120_000;
    /// Probes per second for each prober, unless the fleet sets its own budget.
    pub const DEFAULT_BUDGET: u32 = 2_000;

    /// Whether some endpoints are only swept.
    #[must_use]
    pub fn has_sweep(&self) -> bool {
        !self.sample.is_empty()
    }

    /// Whether the endpoint is outside the sample. It then has a verdict of its own, but counts in none on its region
    /// or provider.
    #[must_use]
    pub fn is_swept(&self, endpoint: EndpointIx) -> bool {
        self.has_sweep() && self.sample.binary_search(&endpoint).is_err()
    }

    /// Probes per second for each prober. It applies only to a fleet with a sweep.
    #[must_use]
    pub fn budget_or_default(&self) -> u32 {
        self.budget.unwrap_or(Self::DEFAULT_BUDGET)
    }

    /// The probes per second that the full-rate targets leave for the sweep. Never 0, so that every sweep ends.
    #[must_use]
    pub fn sweep_rate(budget: u32, full_rate_probes_per_second: u32) -> u32 {
        budget.saturating_sub(full_rate_probes_per_second).max(1)
    }
}
