//! Tracks recent moves that have not settled. No new move starts towards a region that they affect.
//!
//! Interference is tracked by class and by receiving region, never for the fleet as a whole.

use crate::context::previous::{is_displaced, is_ramping};
use crate::context::{Action, PlanningContext};
use crate::draft::Draft;
use crate::draft::ledger::drained;
use tidegate_domain::{Millis, Mono, MoveKind, RegionIx, Wall};

/// An operator's drain or restore waits for other moves for at most this many settle times.
const WAIT_MAX_SETTLES: u64 = 3;

/// The moves made within the settle time, and those that are about to be made.
#[derive(Debug)]
pub(super) struct UnsettledMoves {
    /// Per class: its latest non-economic move. Steps of economic moves do not delay other moves.
    class: Vec<Option<Mono>>,
    /// Per region: the latest Down of an endpoint there, or non-economic move of a class that has load there.
    region: Vec<Option<Mono>>,
    /// Per region: a shed split may use it.
    wanted: Vec<bool>,
    /// Per region: the latest move of a class that has left it because its service fails there.
    vacated: Vec<Option<Mono>>,
    /// No economic move may begin or go on anywhere.
    all_blocked: bool,
}

impl UnsettledMoves {
    /// Collects the safety tier's moves in this cycle, and those from earlier cycles.
    pub(super) fn of(cx: &PlanningContext, draft: &Draft) -> Self {
        let settle = cx.q.fleet.rules.settle;
        let recent = |at: &Mono| *at + settle > cx.q.now;
        let mut class: Vec<Option<Mono>> = vec![None; cx.q.fleet.classes.len()];
        for (to, at) in class.iter_mut().zip(&cx.q.state.forced) {
            *to = at.filter(recent);
        }
        let mut wanted = vec![false; cx.regions];
        for split in cx.sequence.iter().copied() {
            if draft.was_moved(split) && !draft.fresh[split] {
                class[cx.class_of(split).at()] = Some(cx.q.now);
            }
            if draft.now.unplaced[split] > 0 {
                for region in cx.ranked(split).iter().filter(|r| cx.may(split, **r, MoveKind::Safety)) {
                    wanted[region.at()] = true;
                }
            }
        }
        let mut region: Vec<Option<Mono>> = vec![None; cx.regions];
        for (e, at) in cx.q.health.recent_downs.iter().filter(|d| recent(&d.1)) {
            if let Some(e) = cx.q.fleet.endpoints.get(e.at()) {
                region[e.region.at()] = region[e.region.at()].max(Some(*at));
            }
        }
        for split in cx.sequence.iter().copied() {
            let Some(at) = class[cx.class_of(split).at()] else { continue };
            for (region, _) in region.iter_mut().zip(draft.now.row(split)).filter(|(_, b)| **b > 0) {
                *region = (*region).max(Some(at));
            }
        }
        // A drain is over once its last step has settled.
        let has_drain =
            |s: usize| cx.ranked(s).iter().any(|r| cx.is_candidate(s, *r) && cx.location(s, *r).drain.is_some());
        let is_settling = |s: usize| class[cx.class_of(s).at()].is_some();
        let is_draining = |s: &usize| drained(cx, &draft.now, *s) > 0 || (is_settling(*s) && has_drain(*s));
        let draining = !cx.q.view.intents.drains.is_empty() && cx.sequence.iter().any(is_draining);
        // In a stall, endpoints are Unknown at random, and every goal with them.
        let stalls = cx.q.health.slowdowns.iter().any(|slowdown| slowdown.stalled_until > cx.q.now);
        let quiet = cx.safety_on && cx.held_services.is_empty() && cx.resuming.is_empty() && !draining && !stalls;
        Self { class, region, wanted, vacated: vacated_regions(cx, draft), all_blocked: !quiet }
    }

    /// The time until which the headroom in `gains` is kept for a class that an outage has displaced. That class needs
    /// it again after the repair, so whatever took it would have to move twice.
    pub(super) fn reserved_until(&self, cx: &PlanningContext, gains: &[RegionIx]) -> Option<Mono> {
        let newest = gains.iter().filter_map(|region| self.vacated[region.at()]).max()?;
        let until = newest + cx.q.fleet.rules.min_dwell;
        (until > cx.q.now).then_some(until)
    }

    /// The time until which moves affecting the split's class or destinations are still settling.
    pub(super) fn until(&self, cx: &PlanningContext, split: usize, gains: &[RegionIx]) -> Option<Mono> {
        let at_destinations = gains.iter().filter_map(|r| self.region[r.at()]);
        let newest = at_destinations.chain(self.class[cx.class_of(split).at()]).max()?;
        let until = newest + cx.q.fleet.rules.settle;
        (until > cx.q.now).then_some(until)
    }

    /// The time until which a drain or restore requested at `since` must wait to begin. One that is already running
    /// continues, and the wait is bounded.
    pub(super) fn delays(
        &self,
        cx: &PlanningContext,
        split: usize,
        gains: &[RegionIx],
        since: Option<Wall>,
    ) -> Option<Mono> {
        if is_ramping(cx, split, MoveKind::Voluntary) {
            return None;
        }
        let settled = self.until(cx, split, gains)?;
        let Some(since) = since else { return Some(settled) };
        let deadline = since + Millis(cx.q.fleet.rules.settle.0 * WAIT_MAX_SETTLES);
        let until = settled.min(cx.q.now + (deadline - cx.q.view.wall));
        (until > cx.q.now).then_some(until)
    }

    /// Whether economic moves are blocked by something without a known end: a mass-failure hold, a drain, shed load
    /// that could use the same regions, or recovering endpoints that are about to change their capacity.
    pub(super) fn forbids(&self, cx: &PlanningContext, split: usize, gains: &[RegionIx]) -> bool {
        self.all_blocked
            || cx.has_recovering_location(cx.service_of(split))
            || gains.iter().any(|r| self.wanted[r.at()] || cx.region_is_recovering(*r))
    }
}

/// See [`UnsettledMoves::vacated`].
fn vacated_regions(cx: &PlanningContext, draft: &Draft) -> Vec<Option<Mono>> {
    let mut vacated = vec![None; cx.regions];
    if !cx.any_unavailable {
        return vacated;
    }
    for split in cx.sequence.iter().copied() {
        let forced = cx.q.state.forced.get(cx.class_of(split).at()).copied().flatten();
        let moved = if draft.was_moved(split) { Some(cx.q.now) } else { forced };
        if moved.is_none() {
            continue;
        }
        let view = cx.split_view(split);
        // Nothing can move into a region that is Down as a whole.
        for region in cx.all_regions().filter(|region| !cx.region_is_down(*region)) {
            let has_left = || draft.before.get(split, region) > 0 || is_displaced(cx, split, region);
            if view.location(region).status.permits(Action::LeaveAtOnce) && has_left() {
                vacated[region.at()] = vacated[region.at()].max(moved);
            }
        }
    }
    vacated
}
