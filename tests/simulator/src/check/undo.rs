//! I19: a class makes at most four optional moves that undo earlier ones within 30 settle times.
//! The return after a short fault is not one of them.

use super::detour;
use super::paced::MoveKinds;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::{
    Bps, ClassIx, ClassSplit, CycleInput, GroupIx, Health, Millis, Mono, MoveKind, Plan, PlannerState, RegionIx,
    Revision, Serving,
};

/// Length of the window, in settle times.
const WINDOW_SETTLES: u64 = 30;
const REVERSALS_MAX: usize = 4;
/// Smaller changes of a weight, in basis points, are rounding.
const STEP_MIN: u16 = 100;

/// Tracks where each split recently lowered its weight, and each class's optional reversals.
#[derive(Debug, Clone, Default)]
pub struct UndoChecker {
    /// The term and fleet that the history belongs to. A leader keeps its own history only in memory.
    scope: (u64, Revision),
    lowered: BTreeMap<(ClassIx, GroupIx), BTreeMap<RegionIx, Mono>>,
    reversals: BTreeMap<ClassIx, Vec<Mono>>,
}

/// The regions in which `to` has more weight than `from`.
fn raised(from: &ClassSplit, to: &ClassSplit) -> Vec<RegionIx> {
    let gains = to.weights.iter().filter(|w| w.share.get() >= from.share(w.region).get() + STEP_MIN);
    gains.map(|w| w.region).collect()
}

impl UndoChecker {
    /// Checks a decision made in `term`, given its input, the state it `found`, the plans before and after, and its
    /// recorded moves.
    pub fn decided(
        &mut self,
        term: u64,
        (input, found): (&CycleInput, &PlannerState),
        (before, after): (&Plan, &Plan),
        kinds: &MoveKinds,
    ) -> Result<(), String> {
        let (fleet, now) = (&*input.fleet, input.now);
        if self.scope != (term, fleet.revision) {
            *self = Self { scope: (term, fleet.revision), ..Self::default() };
        }
        let window = Millis(fleet.rules.settle.0 * WINDOW_SETTLES);
        let mut reversed = BTreeSet::new();
        for new in after.splits.iter().filter(|split| !split.weights.is_empty()) {
            let Some(old) = before.split(new.class, new.group).filter(|old| !old.weights.is_empty()) else { continue };
            let service = fleet.classes[new.class.at()].service;
            let is_drained = |region: RegionIx| {
                let mut drains = input.view.intents.drains.iter();
                drains.any(|d| d.scope.covers(fleet, region) && d.service.is_none_or(|s| s == service))
            };
            let returns_errors = |region: RegionIx| {
                let mut here = found.passive_failures.iter().filter(|f| (f.service, f.region) == (service, region));
                here.any(|f| f.health != Health::Healthy)
            };
            let lowered = self.lowered.entry((new.class, new.group)).or_default();
            lowered.retain(|region, at| *at + window > now && !is_drained(*region));
            if raised(old, new).iter().any(|region| lowered.contains_key(region)) {
                lowered.clear();
                let kind = kinds.get(&(new.class, new.group));
                let forced = kind == Some(&MoveKind::Safety)
                    || (kind == Some(&MoveKind::Voluntary) && detour::is_return(input, found, old, new))
                    || [old, new].iter().any(|split| split.serving != Serving::Routed { shed: Bps::ZERO })
                    || old.weights.iter().any(|w| is_drained(w.region) || returns_errors(w.region));
                reversed.extend((!forced).then_some(new.class));
            }
            lowered.extend(raised(new, old).into_iter().filter(|r| !is_drained(*r)).map(|region| (region, now)));
        }
        let mut result = Ok(());
        for class in reversed {
            let times = self.reversals.entry(class).or_default();
            times.retain(|at| *at + window > now);
            times.push(now);
            if times.len() > REVERSALS_MAX {
                let (name, count) = (fleet.class_name(class), times.len());
                result = Err(format!("I19: {name} made {count} optional moves that undo earlier ones within {window}"));
            }
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::example_fleet;
    use std::sync::Arc;
    use tidegate_domain::Weight;

    /// One class split over two regions, with `second` basis points in the second.
    fn plan(second: u64) -> Plan {
        let weight = |region: u16, share: u64| Weight { region: RegionIx(region), share: Bps::clamped(share) };
        let (serving, weights) =
            (Serving::Routed { shed: Bps::ZERO }, vec![weight(0, 10_000 - second), weight(1, second)]);
        let split = ClassSplit { class: ClassIx(0), group: GroupIx(0), serving, weights, spill: Vec::new() };
        Plan { splits: vec![split], ..Plan::default() }
    }

    /// The number of the first move that violates I19, when the second region's weight goes through `shares`.
    fn first_violation(shares: &[u64], every: Millis, kind: MoveKind, term: fn(u64) -> u64) -> Option<usize> {
        let (fleet, mut checker) = (Arc::new(example_fleet()), UndoChecker::default());
        let kinds = MoveKinds::from([((ClassIx(0), GroupIx(0)), kind)]);
        shares.windows(2).zip(1..).find_map(|(step, number)| {
            let (mask, state, view) = Default::default();
            let now = Mono(0) + Millis(every.0 * number);
            let input = CycleInput { fleet: Arc::clone(&fleet), mask, state, view, now };
            let checked =
                checker.decided(term(number), (&input, &input.state), (&plan(step[0]), &plan(step[1])), &kinds);
            checked.is_err().then_some(number as usize)
        })
    }

    #[test]
    fn i19_detects_fifth_optional_reversal_in_window() {
        let (swings, ramps) = ([1_000, 3_000].repeat(6), [1_000, 2_000, 3_000, 2_000].repeat(4));
        let (often, voluntary, one_term) = (Millis(10_000), MoveKind::Voluntary, |_| 1);
        assert_eq!(first_violation(&swings, often, voluntary, one_term), Some(6));
        assert_eq!(first_violation(&ramps, often, voluntary, one_term), Some(11), "a ramp reverses once");
        assert_eq!(first_violation(&swings, Millis(74_999), voluntary, one_term), Some(6));
        assert_eq!(first_violation(&swings, Millis(75_000), voluntary, one_term), None, "four in each window");
        assert_eq!(first_violation(&swings, often, MoveKind::Safety, one_term), None);
        assert_eq!(first_violation(&swings, often, voluntary, |number| number / 5), None, "new leaders");
        assert_eq!(first_violation(&[1_000, 1_099].repeat(6), often, voluntary, one_term), None, "rounding");
    }
}
