//! Finds the classes that have lost every permitted region.

use crate::inputs::swept_flags;
use crate::transition;
use crate::votes::idle;
use std::collections::BTreeSet;
use tidegate_domain::{Backends, ClassIx, EndpointHealth, Fleet, Health, Mono, RegionIx};

/// The endpoints of one backend in one region.
#[derive(Debug, Clone, Copy, Default)]
struct EndpointCounts {
    all: u32,
    down: u32,
    unknown: u32,
    responding: u32,
    /// Those that have ever had a verdict.
    known: u32,
}

/// The classes for which every permitted region is Down or Unknown.
#[derive(Debug, Default)]
pub(crate) struct UnservableClasses {
    /// At least one such region is Down.
    pub(crate) all_down: Vec<ClassIx>,
    /// None is Down, and one has had a verdict.
    pub(crate) all_unknown: Vec<ClassIx>,
}

impl UnservableClasses {
    /// `is_unsuspected` tells whether no prober sees a problem with the endpoint of that index.
    pub(crate) fn of(
        fleet: &Fleet,
        endpoints: &[EndpointHealth],
        regions: &[(Health, Mono)],
        idle_pools: &[bool],
        is_unsuspected: impl Fn(usize) -> bool,
    ) -> Self {
        let mut found = Self::default();
        if endpoints.iter().all(|e| !matches!(e.health, Health::Down | Health::Unknown)) {
            return found;
        }
        let width = fleet.regions.len();
        let swept = swept_flags(fleet);
        let backends = Backends::of(fleet);
        let idle: BTreeSet<usize> = idle::endpoints(fleet, idle_pools).collect();
        let mut counts = vec![EndpointCounts::default(); backends.count() * width];
        for (i, e, backend) in backends.members(fleet).filter(|(i, ..)| !idle.contains(i)) {
            let count = &mut counts[backend * width + e.region.at()];
            let verdict = &endpoints[i];
            count.all += 1;
            count.down += u32::from(verdict.health == Health::Down);
            // A swept endpoint without a result is presumed to serve, also after the results have expired.
            let awaits_sweep = || !transition::has_failed(verdict) && is_unsuspected(i) && swept[i];
            count.unknown += u32::from(verdict.health == Health::Unknown && !awaits_sweep());
            count.responding += u32::from(matches!(verdict.health, Health::Healthy | Health::Degraded));
            count.known += u32::from(!transition::never_had_quorum(verdict));
        }
        'classes: for class in (0..fleet.classes.len()).map(ClassIx::from) {
            let backend = backends.of_class(class);
            let mut any_down = false;
            let mut any_known = false;
            for r in (0..width).filter(|r| fleet.permits(class, RegionIx::from(*r))) {
                let EndpointCounts { all, down, unknown, responding, known } = counts[backend * width + r];
                let (region_health, _) = regions[r];
                let is_down = region_health == Health::Down || (all > 0 && down == all);
                // Another service's failure can make the region Unknown while all these endpoints respond.
                let is_doubted = region_health == Health::Unknown && responding < all;
                let can_serve = all > 0 && !is_down && !is_doubted && down + unknown < all;
                if can_serve {
                    continue 'classes;
                }
                any_down |= all > 0 && is_down;
                any_known |= known > 0;
            }
            if any_down {
                found.all_down.push(class);
            } else if any_known {
                found.all_unknown.push(class);
            }
        }
        found
    }
}
