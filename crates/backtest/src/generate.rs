//! Generates synthetic traces for users who have none. They resemble real ones but prove nothing about any cloud.

use crate::seeded;
use crate::traces::{Availability, Grid, Intensity, SiteCounts, Traces};
use rand::RngExt;
use tidegate_domain::{Millis, Wall};

impl Traces {
    /// Thirty days of six sites.
    #[must_use]
    pub fn generated(seed: u64) -> Self {
        Self { availability: vec![Availability::generated(seed, 6, 30, Millis(600_000))], ..Self::default() }
    }
}

impl Availability {
    /// Alternating periods with and without instances. Their lengths are heavy-tailed (Lomax), so the longer one has
    /// lasted, the longer it is expected to continue.
    #[must_use]
    pub fn generated(seed: u64, sites: usize, days: u64, tick: Millis) -> Self {
        let mut rng = seeded(seed);
        let mut trace = Self { name: format!("generated-{seed}"), generated: true, tick, sites: Vec::new() };
        let ticks = trace.ticks_of(days);
        for site in 0..sites {
            let mut counts = Vec::new();
            let mut up = rng.random_bool(0.5);
            let uptime_share = rng.random_range(0.3..0.8);
            while counts.len() < ticks {
                let scale = 3.0 * if up { uptime_share } else { 1.0 - uptime_share };
                let hours = scale * (rng.random_range(0.005..1.0_f64).powf(-0.8) - 1.0);
                let period_ticks = (hours * Millis::HOUR.0 as f64 / tick.0 as f64) as usize + 1;
                counts.resize(ticks.min(counts.len() + period_ticks), u32::from(up));
                up = !up;
            }
            let name = format!("us-made-{}{}", site / 3 + 1, ["a", "b", "c"][site % 3]);
            trace.sites.push(SiteCounts { name, counts });
        }
        trace
    }
}

impl Grid {
    /// Two months of daily cycles and weather noise around a mean derived from the zone's name.
    pub(crate) fn generated(zone: &str) -> Self {
        let mut rng = seeded(zone.bytes().fold(0, |seed: u64, byte| seed.rotate_left(8) ^ u64::from(byte)));
        let mean = rng.random_range(50e3..450e3);
        let noon = rng.random_range(0.0..24.0);
        let mut noise = 0.0_f64;
        let hour = |hour: u32| {
            noise = 0.98 * noise + rng.random_range(-0.07..0.07);
            let sun = ((f64::from(hour) - noon) / 24.0 * std::f64::consts::TAU).cos();
            let mg = (mean * (1.0 - 0.25 * sun) * noise.exp()) as u64;
            Intensity { direct: mg * 3 / 4, lifecycle: mg }
        };
        Self { zone: zone.to_owned(), start: Wall(0), recorded_hours: 0, hours: (0..1_440).map(hour).collect() }
    }
}
