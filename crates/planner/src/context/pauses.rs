//! The switches, freeze windows and waits that hold moves back, and the break-glass drains that override them.
//!
//! Weights, replicas and cost decisions obey the same holds, so each of those steps looks them up here.

use super::PlanningContext;
use tidegate_domain::{AutomationSwitch, ClassIx, Drain, Mono, MoveKind, PoolIx, Reason, RegionIx};

/// The reason that a move must wait.
#[derive(Debug, Clone)]
pub(crate) struct Blocker {
    pub(crate) reason: Reason,
    /// When the wait ends, if that is known.
    pub(crate) until: Option<Mono>,
}

/// The pause of automation for this kind of move, if any.
pub(crate) fn paused(cx: &PlanningContext, kind: MoveKind) -> Option<Blocker> {
    let view = cx.q.view;
    let automation = match kind {
        MoveKind::Safety => &view.intents.automation.safety,
        MoveKind::Economic => &view.intents.automation.economic,
        MoveKind::Voluntary => return None,
    };
    let AutomationSwitch::Paused { until, .. } = automation else { return None };
    let resumes_at = until.map(|until| cx.q.now + (until - view.wall));
    if automation.is_on(view.wall) {
        return None;
    }
    Some(Blocker { reason: Reason::AutomationPaused { kind }, until: resumes_at })
}

/// An operator's pause or abort of the ramps, and when it ends.
pub(crate) fn ramps_held(cx: &PlanningContext) -> Option<Blocker> {
    let view = cx.q.view;
    if view.intents.ramps_paused {
        return Some(Blocker { reason: Reason::RampHeld, until: None });
    }
    let until = view.intents.ramps_aborted_until.filter(|u| *u > view.wall)?;
    Some(Blocker { reason: Reason::RampHeld, until: Some(cx.q.now + (until - view.wall)) })
}

/// The pause or freeze window that holds paced steps everywhere, and when it ends.
pub(crate) fn steps_paused(cx: &PlanningContext) -> Option<Blocker> {
    if let Some(blocker) = ramps_held(cx) {
        return Some(blocker);
    }
    let view = cx.q.view;
    let window = cx.q.fleet.rules.freeze.iter().find(|w| w.from <= view.wall && view.wall < w.until)?;
    let reason = Reason::Frozen { reason: window.reason.clone() };
    Some(Blocker { reason, until: Some(cx.q.now + (window.until - view.wall)) })
}

/// The reason the split cannot take a paced step now, and when that ends.
pub(crate) fn step_blocker(cx: &PlanningContext, split: usize) -> Option<Blocker> {
    steps_paused(cx).or_else(|| last_step_settling(cx, split))
}

/// The wait for the split's last step to settle, if any.
pub(crate) fn last_step_settling(cx: &PlanningContext, split: usize) -> Option<Blocker> {
    let next = cx.next_step(split)?;
    let reason = Reason::ShareCap { cap: cx.q.fleet.rules.share_cap, left: next.since(cx.q.now) };
    Some(Blocker { reason, until: Some(next) })
}

/// Whether an active break-glass drain covers the location.
pub(crate) fn has_break_glass(cx: &PlanningContext, class: ClassIx, region: RegionIx) -> bool {
    let view = cx.q.view;
    let service = cx.q.fleet.classes[class.at()].service;
    let applies = |d: &Drain| d.break_glass && d.is_active(view.wall) && d.covers(cx.q.fleet, service, region);
    view.intents.drains.iter().any(applies)
}

/// The active drains that take the pool's region away from its workload.
pub(crate) fn drains_of_pool<'a>(cx: &PlanningContext<'a>, pool: PoolIx) -> impl Iterator<Item = &'a Drain> + use<'a> {
    let fleet = cx.q.fleet;
    let view = cx.q.view;
    let placement = fleet.kubernetes.pools[pool.at()].placement;
    let service = fleet.classes[fleet.placement_of(pool).classes[0].at()].service;
    let region = fleet.cluster_of(pool).region;
    view.intents.drains.iter().filter(move |drain| {
        drain.is_active(view.wall) && drain.covers(fleet, service, region) && !drain.skips(fleet, &view.pods, placement)
    })
}
