//! Recognises the return of traffic after a short fault, which I9, I10, I16 and I19 exempt.
//!
//! It reads the findings, but not the planner's own list of detours. A move that it does not recognise is held to the
//! usual rules.

use super::paced::load_share;
use std::collections::BTreeMap;
use tidegate_domain::{
    ClassIx, ClassSplit, CycleInput, GroupIx, Health, Millis, Mono, PlannerState, RegionIx, ServiceIx, ShortFault,
};

/// A fault of this length is no longer short.
const MINUTE: Millis = Millis(60_000);
/// Rounding tolerance, in hundred-millionths of the demand.
const ROUNDING: u64 = 40 * 10_000;

/// The regions that carry more in `new` than in `old`.
pub(super) fn gaining(old: &ClassSplit, new: &ClassSplit) -> Vec<RegionIx> {
    let regions = new.weights.iter().map(|weight| weight.region);
    regions.filter(|region| load_share(new, *region) > load_share(old, *region) + ROUNDING).collect()
}

/// Whether nothing is paused, and only regions whose short fault has ended gain a share.
pub(super) fn is_return(input: &CycleInput, found: &PlannerState, old: &ClassSplit, new: &ClassSplit) -> bool {
    let wall = input.view.wall;
    let intents = &input.view.intents;
    let is_automatic = intents.automation.safety.is_on(wall) && intents.automation.economic.is_on(wall);
    let are_ramps_held = intents.ramps_paused || intents.ramps_aborted_until.is_some_and(|until| until > wall);
    let service = input.fleet.classes[new.class.at()].service;
    let raised = new.weights.iter().filter(|weight| weight.share > old.share(weight.region));
    let mut gains = gaining(old, new);
    if gains.is_empty() {
        // A share too small to tell from rounding.
        gains = raised.map(|weight| weight.region).collect();
    }
    let has_ended = |region: &RegionIx| ended_fault(input, found, service, *region).is_some();
    is_automatic && !are_ramps_held && !gains.is_empty() && gains.iter().all(has_ended)
}

/// The service's fault in the region, if it was short, is over, and no request speaks against the region.
fn ended_fault(input: &CycleInput, found: &PlannerState, service: ServiceIx, region: RegionIx) -> Option<ShortFault> {
    let fault = *found.short_faults.iter().find(|fault| (fault.service, fault.region) == (service, region))?;
    let length = fault.passing_since?.since(fault.since);
    let passed = input.now.since(fault.passing_since?);
    let has_passed = passed >= input.fleet.rules.up_after && passed.0 >= length.0 / 2;
    let mut failures = found.passive_failures.iter().filter(|f| (f.service, f.region) == (service, region));
    let mut rows = input.view.traffic.iter().filter(|row| (row.service, row.region) == (service, region));
    let requests_fail = failures.any(|f| f.health != Health::Healthy) || rows.any(|row| row.degraded + row.failing > 0);
    let primary_has_moved = input.view.moved_primaries.iter().any(|m| m.service == service && m.at >= fault.since);
    (length < MINUTE && has_passed && !requests_fail && !primary_has_moved).then_some(fault)
}

/// The last time that a split gave up load in a region, and the most that it had there shortly before.
#[derive(Debug, Clone, Copy)]
struct Departure {
    at: Mono,
    share: u64,
}

/// Remembers what each split gave up, to check that no more than that returns.
#[derive(Debug, Clone, Default)]
pub(super) struct Departures(BTreeMap<(ClassIx, GroupIx, RegionIx), Departure>);

impl Departures {
    pub(super) fn record(&mut self, old: &ClassSplit, new: &ClassSplit, now: Mono) {
        for region in old.weights.iter().map(|weight| weight.region) {
            let share = load_share(old, region);
            if load_share(new, region) >= share {
                continue;
            }
            let key = (old.class, old.group, region);
            let earlier = self.0.get(&key).filter(|earlier| now < earlier.at + MINUTE);
            let share = earlier.map_or(share, |earlier| earlier.share.max(share));
            self.0.insert(key, Departure { at: now, share });
        }
    }

    /// Whether each gaining region gets back at most what it lost since its short fault began.
    pub(super) fn cover(&self, input: &CycleInput, found: &PlannerState, old: &ClassSplit, new: &ClassSplit) -> bool {
        let service = input.fleet.classes[new.class.at()].service;
        gaining(old, new).into_iter().all(|region| {
            let Some(departure) = self.0.get(&(new.class, new.group, region)) else { return false };
            let left_for_it = ended_fault(input, found, service, region).is_some_and(|f| f.since <= departure.at);
            left_for_it && load_share(new, region) <= departure.share + ROUNDING
        })
    }
}
