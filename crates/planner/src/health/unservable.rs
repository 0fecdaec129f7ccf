//! Finds the classes that have lost every permitted region.

use super::{HealthAssessment, transition};
use tidegate_domain::{Backends, ClassIx, Fleet, Health, RegionIx};

/// The endpoints of one backend in one region.
#[derive(Debug, Clone, Copy, Default)]
struct EndpointCounts {
    all: u32,
    down: u32,
    unknown: u32,
    /// Those that have ever had a verdict.
    known: u32,
}

impl HealthAssessment {
    /// Derives [`Self::all_down`] and [`Self::all_unknown`] from the verdicts on endpoints and regions.
    pub(crate) fn update_unservable_classes(&mut self, fleet: &Fleet) {
        self.all_down.clear();
        self.all_unknown.clear();
        if self.endpoints.iter().all(|e| !matches!(e.health, Health::Down | Health::Unknown)) {
            return;
        }
        let width = fleet.regions.len();
        let backends = Backends::of(fleet);
        let idle = self.idle_endpoints(fleet);
        let mut counts = vec![EndpointCounts::default(); backends.count() * width];
        for (i, e, backend) in backends.members(fleet).filter(|(i, ..)| !idle.contains(i)) {
            let count = &mut counts[backend * width + e.region.at()];
            let verdict = &self.endpoints[i];
            count.all += 1;
            count.down += u32::from(verdict.health == Health::Down);
            count.unknown += u32::from(verdict.health == Health::Unknown);
            count.known += u32::from(!transition::never_had_quorum(verdict));
        }
        'classes: for class in (0..fleet.classes.len()).map(ClassIx::from) {
            let backend = backends.of_class(class);
            let mut any_down = false;
            let mut any_known = false;
            for r in (0..width).filter(|r| fleet.permits(class, RegionIx::from(*r))) {
                let EndpointCounts { all, down, unknown, known } = counts[backend * width + r];
                let (region_health, _) = self.regions[r];
                let is_down = region_health == Health::Down || (all > 0 && down == all);
                let can_serve = all > 0 && !is_down && region_health != Health::Unknown && down + unknown < all;
                if can_serve {
                    continue 'classes;
                }
                any_down |= all > 0 && is_down;
                any_known |= known > 0;
            }
            if any_down {
                self.all_down.push(class);
            } else if any_known {
                self.all_unknown.push(class);
            }
        }
    }
}
