//! Tracks recent moves that have not settled. No new move starts towards a region that they affect.
//!
//! Interference is tracked by class and by receiving region, never for the fleet as a whole.

use crate::ledger::drained;
use crate::place::Ground;
use crate::previous::is_ramping;
use crate::work::Work;
use tidegate_domain::{Millis, Mono, MoveKind, RegionIx, Wall};

/// An operator's drain or restore waits for other moves for at most this many settle times.
const PATIENCE: u64 = 3;

/// The moves made within the settle time, and those that are about to be made.
#[derive(Debug)]
pub(crate) struct Unrest {
    /// Per class: its latest non-economic move. Steps of economic moves do not delay other moves.
    class: Vec<Option<Mono>>,
    /// Per region: the latest Down of an endpoint there, or non-economic move of a class that has load there.
    region: Vec<Option<Mono>>,
    /// Per region: a shed split may use it.
    wanted: Vec<bool>,
    /// No economic move may begin or go on anywhere.
    everywhere: bool,
}

impl Unrest {
    /// Collects the safety tier's moves in this cycle, and those from earlier cycles.
    pub(crate) fn of(g: &Ground, work: &Work) -> Self {
        let settle = g.q.fleet.rules.settle;
        let recent = |at: &Mono| *at + settle > g.q.now;
        let mut class: Vec<Option<Mono>> = vec![None; g.q.fleet.classes.len()];
        for (to, at) in class.iter_mut().zip(&g.q.state.forced) {
            *to = at.filter(recent);
        }
        let mut wanted = vec![false; g.regions];
        for split in g.sequence.iter().copied() {
            if work.was_moved(split) && !work.fresh[split] {
                class[g.class_of(split).at()] = Some(g.q.now);
            }
            if work.now.loose[split] > 0 {
                for region in g.ranked(split).iter().filter(|r| g.may(split, **r, MoveKind::Safety)) {
                    wanted[region.at()] = true;
                }
            }
        }
        let mut region: Vec<Option<Mono>> = vec![None; g.regions];
        for (e, at) in g.q.judged.recent_downs.iter().filter(|d| recent(&d.1)) {
            if let Some(e) = g.q.fleet.endpoints.get(e.at()) {
                region[e.region.at()] = region[e.region.at()].max(Some(*at));
            }
        }
        for split in g.sequence.iter().copied() {
            let Some(at) = class[g.class_of(split).at()] else { continue };
            for (region, _) in region.iter_mut().zip(work.now.row(split)).filter(|(_, b)| **b > 0) {
                *region = (*region).max(Some(at));
            }
        }
        // A drain is over once its last step has settled.
        let drains = |s: usize| g.ranked(s).iter().any(|r| g.lawful(s, *r) && g.place(s, *r).drain.is_some());
        let draining = |s: &usize| drained(g, &work.now, *s) > 0 || (class[s / g.groups].is_some() && drains(*s));
        let draining = !g.q.view.intents.drains.is_empty() && g.sequence.iter().any(draining);
        let calm = g.safety_on && g.doubted.is_empty() && g.waking.is_empty() && !draining;
        Self { class, region, wanted, everywhere: !calm }
    }

    /// The time until which moves affecting the split's class or destinations are still settling.
    pub(crate) fn until(&self, g: &Ground, split: usize, gains: &[RegionIx]) -> Option<Mono> {
        let there = gains.iter().filter_map(|r| self.region[r.at()]);
        let newest = there.chain(self.class[g.class_of(split).at()]).max()?;
        Some(newest + g.q.fleet.rules.settle).filter(|until| *until > g.q.now)
    }

    /// The time until which a drain or restore requested at `since` must wait to begin. One that is already running
    /// continues, and the wait is bounded.
    pub(crate) fn delays(&self, g: &Ground, split: usize, gains: &[RegionIx], since: Option<Wall>) -> Option<Mono> {
        if is_ramping(g, split, MoveKind::Voluntary) {
            return None;
        }
        let settled = self.until(g, split, gains)?;
        let Some(since) = since else { return Some(settled) };
        let patience = since + Millis(g.q.fleet.rules.settle.0 * PATIENCE);
        let last = g.q.now + (patience - g.q.view.wall);
        Some(settled.min(last)).filter(|until| *until > g.q.now)
    }

    /// Whether economic moves are blocked by something without a known end: a mass-failure hold, a drain, shed load
    /// that could use the same regions, or recovering endpoints that are about to change their capacity.
    pub(crate) fn forbids(&self, g: &Ground, split: usize, gains: &[RegionIx]) -> bool {
        self.everywhere
            || g.service_is_rising(g.service_of(split))
            || gains.iter().any(|r| self.wanted[r.at()] || g.region_is_rising(*r))
    }
}
