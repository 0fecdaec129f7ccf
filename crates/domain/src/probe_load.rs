//! How many probes a prober sends at the full rate, and how soon they find a failure.

use crate::fleet::{Fleet, HealthCheck};
use crate::ids::EndpointIx;
use crate::time::Millis;

impl HealthCheck {
    /// Probes of one target in 1,000 seconds at the full rate, including those of the user path.
    fn probes_per_kilosecond(&self) -> u64 {
        let rate = |interval: Millis| 1_000_000_u64.div_ceil(interval.0.max(1));
        rate(self.interval) + self.user_path.as_ref().map_or(0, |path| rate(path.interval))
    }

    /// The longest time from the first probe of a dead target until the prober reports it as failing.
    #[must_use]
    pub fn confirmation_time(&self) -> Millis {
        let repetitions = u64::from(self.unhealthy_after.saturating_sub(1));
        let spacing = self.interval.max(self.timeout);
        Millis(repetitions * spacing.0 + self.timeout.0)
    }

    /// The longest time from the death of a target until a prober that probes it at the full rate reports it.
    #[must_use]
    pub fn full_rate_detection_time(&self) -> Millis {
        Millis(self.interval.0 + self.confirmation_time().0)
    }
}

impl Fleet {
    #[must_use]
    pub fn check_of(&self, endpoint: EndpointIx) -> &HealthCheck {
        &self.services[self.endpoints[endpoint.at()].service.at()].check
    }

    /// Probes per second of a prober that probes `endpoints`, all provider APIs and all edges at the full rate.
    #[must_use]
    pub fn full_rate_probes(&self, endpoints: &[EndpointIx]) -> u32 {
        let mut per_kilosecond: u64 = 0;
        for endpoint in endpoints {
            per_kilosecond += self.check_of(*endpoint).probes_per_kilosecond();
        }
        for api in &self.apis {
            per_kilosecond += api.check.probes_per_kilosecond();
        }
        for target in self.ingress.targets() {
            per_kilosecond += target.public.check.probes_per_kilosecond();
        }
        u32::try_from(per_kilosecond.div_ceil(1_000)).unwrap_or(u32::MAX)
    }
}
