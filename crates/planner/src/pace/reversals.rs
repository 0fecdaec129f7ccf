//! Bounds the moves that undo each other (I19).
//!
//! A move is a reversal if it raises a weight that the split lowered within the window, since its previous reversal.
//! Every oscillation consists of reversals, whatever causes it. Moves away from a region that is down, drained or
//! returns errors are never counted or delayed.
//!
//! The window is 30 settle times, and allows four reversals. Restores and the ends of detours are not counted either.

use crate::context::PlanningContext;
use crate::context::pauses::Blocker;
use crate::draft::Draft;
use tidegate_domain::{
    ClassSplit, Health, LoweredWeight, Millis, Mono, MoveKind, PassiveFailure, Plan, Reason, RegionIx, Reversal, Weight,
};

/// Maximum optional reversals of one class within the window.
const REVERSALS_MAX: usize = 4;
/// Length of the window, in settle times.
const WINDOW_SETTLES: u64 = 30;
/// Smaller changes of a weight, in basis points, are rounding.
const CHANGE_MIN: u16 = 100;

fn window(cx: &PlanningContext) -> Millis {
    Millis(cx.q.fleet.rules.settle.0.saturating_mul(WINDOW_SETTLES))
}

/// The reason a paced step that fills `gains` must wait, and until when.
pub(crate) fn blocker(cx: &PlanningContext, split: usize, gains: &[RegionIx]) -> Option<Blocker> {
    let class = cx.class_of(split);
    let all = &cx.q.state.reversals;
    let start = all.partition_point(|r| r.class < class);
    let end = all.partition_point(|r| r.class <= class);
    let own = &all[start..end];
    // The limit holds until the oldest of the class's last `REVERSALS_MAX` reversals leaves the window.
    let oldest_counted = own.len().checked_sub(REVERSALS_MAX)?;
    let until = own[oldest_counted].at + window(cx);
    if until <= cx.q.now || !reverses(cx, split, gains.iter().copied()) || !is_optional(cx, split) {
        return None;
    }
    let window = window(cx);
    let left = until.since(cx.q.now);
    let rule =
        format!("at most {REVERSALS_MAX} moves in {window} may undo earlier ones; the next may follow in {left}");
    Some(Blocker { reason: Reason::Assertion { rule }, until: Some(until) })
}

/// The lowered weights and the reversals after this cycle. Expired entries are dropped at the next move.
pub(crate) fn record(cx: &PlanningContext, draft: &Draft, plan: &Plan) -> (Vec<LoweredWeight>, Vec<Reversal>) {
    let mut lowered = Vec::new();
    let mut reversals = cx.q.state.reversals.clone();
    let at = cx.q.now;
    let mut reversed = vec![false; cx.splits()];
    for (split, new) in plan.splits.iter().enumerate().filter(|(split, _)| draft.changed(*split)) {
        let Some(old) = cx.active_split(split).filter(|old| !old.weights.is_empty()) else { continue };
        let class = new.class;
        let group = new.group;
        lowered.extend(higher(old, new).map(|region| LoweredWeight { class, group, region, at }));
        reversed[split] = reverses(cx, split, higher(new, old));
        let is_exempt = draft.kind(split) == MoveKind::Safety || draft.returned[split];
        if reversed[split] && !is_exempt && is_optional(cx, split) {
            reversals.push(Reversal { class, at });
        }
    }
    let split_of = |l: &LoweredWeight| l.class.at() * cx.groups + l.group.at();
    let moved = !lowered.is_empty();
    let is_recent = |time: Mono| !moved || time + window(cx) > at;
    let is_known = |l: &LoweredWeight| split_of(l) < cx.splits() && l.region.at() < cx.regions;
    lowered.extend(cx.q.state.lowered.iter().filter(|l| is_known(l) && !reversed[split_of(l)] && is_recent(l.at)));
    // An operator's restore does not count as undoing the drain.
    lowered.retain(|l| is_known(l) && cx.location(split_of(l), l.region).drain.is_none());
    // The sort is stable, so this cycle's entry for a weight is the one that stays.
    lowered.sort_by_key(|l| (l.class, l.group, l.region));
    lowered.dedup_by_key(|l| (l.class, l.group, l.region));
    reversals.retain(|r| is_recent(r.at));
    reversals.sort();
    reversals.dedup();
    (lowered, reversals)
}

/// The regions that have more weight in `a` than in `b`.
fn higher<'a>(a: &'a ClassSplit, b: &'a ClassSplit) -> impl Iterator<Item = RegionIx> + 'a {
    let is_higher = |w: &&Weight| w.share.get() >= b.share(w.region).get() + CHANGE_MIN;
    a.weights.iter().filter(is_higher).map(|w| w.region)
}

/// Whether raising these weights undoes a recent move of the split.
fn reverses(cx: &PlanningContext, split: usize, mut raised: impl Iterator<Item = RegionIx>) -> bool {
    let class = cx.class_of(split);
    let group = cx.group_of(split);
    let all = &cx.q.state.lowered;
    raised.any(|region| {
        let found = all.binary_search_by_key(&(class, group, region), |l| (l.class, l.group, l.region));
        found.is_ok_and(|i| all[i].at + window(cx) > cx.q.now)
    })
}

/// Whether the split could stay where it is: none of its regions is drained or returns errors.
fn is_optional(cx: &PlanningContext, split: usize) -> bool {
    let must_leave = |region: RegionIx| {
        let has_errors = |f: &PassiveFailure| f.region == region && f.health != Health::Healthy;
        cx.location(split, region).drain.is_some() || cx.passive_failures(cx.service_of(split)).iter().any(has_errors)
    };
    !cx.weighted_regions(split).filter(|region| region.at() < cx.regions).any(must_leave)
}
