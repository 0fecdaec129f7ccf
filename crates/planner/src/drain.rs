//! Previews a drain before it is requested: its steps and final plan, or why it would be refused.
//!
//! Every refusal names the rule behind it and the remedy.

use crate::context::{LocationStatus, PlanQuery, PlanningContext, SplitMode};
use crate::cycle::plan_weights;
use crate::health::HealthAssessment;
use crate::pods::Assume;
use tidegate_domain::{
    ClassIx, ClassSplit, CycleReport, Drain, Fleet, GroupIx, Millis, Mono, Move, MoveKind, Observations, Plan,
    PlannerState, PolicyMask, Reason, RegionIx,
};

/// One step of a drain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DrainStep {
    /// Time since the start of the drain.
    pub after: Millis,
    pub moves: Vec<Move>,
}

/// The effect of a drain, assuming that nothing else changes meanwhile.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DrainPreview {
    /// The steps in order. Empty if the location carries no traffic.
    pub steps: Vec<DrainStep>,
    /// The plan after the last step.
    pub plan: Plan,
    pub report: CycleReport,
}

/// The reason a drain is refused. Nothing was changed. `class` is `service/class`, and `group` names a client group.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DrainError {
    #[error("there is no plan yet; retry after the first health verdicts")]
    NoPlan,
    #[error(
        "{class} for {group} would have no healthy, permitted region left; restore a drained region, or wait until \
         another one is healthy"
    )]
    NoRegionLeft { class: String, group: String },
    #[error(
        "no other region of {class} for {group} is known to be healthy: too few vantages are reporting; retry when \
         probers report from two providers"
    )]
    HealthUnknown { class: String, group: String },
    #[error(
        "{class} must keep {required} serving regions and would keep {left}; restore another region or lower \
         `minRegionsOn`"
    )]
    TooFewRegions { class: String, required: usize, left: usize },
    /// `left_bps` basis points of the split's weights could not move without shedding.
    #[error(
        "the other regions cannot hold {class} for {group}: {}.{:02} % would stay behind; add capacity, lower the \
         demand or drain less",
        .left_bps / 100,
        .left_bps % 100
    )]
    DoesNotFit { class: String, group: String, left_bps: u32 },
    /// A rule or an operator is blocking all paced moves.
    #[error("voluntary moves are blocked: {reason}; retry when that has ended")]
    Held { reason: String },
}

/// More steps than any drain needs at the smallest sensible cap.
const STEPS_MAX: usize = 128;

/// Simulates a drain under the current verdicts and returns its steps.
pub fn drain_check(
    fleet: &Fleet,
    mask: &PolicyMask,
    state: &PlannerState,
    view: &Observations,
    drain: &Drain,
    now: Mono,
) -> Result<DrainPreview, DrainError> {
    let mut view = view.clone();
    view.intents.drains.retain(|d| d.id != drain.id);
    view.intents.drains.push(Drain { until: None, ..drain.clone() });
    let mut state = state.clone();
    let Some(first) = state.plan.clone() else { return Err(DrainError::NoPlan) };
    // A drain starts the pods that it needs, so the current pod count is no reason to refuse it.
    let (health, assume) = (&HealthAssessment::from_state(&state), Assume::PodsStarted);
    let query = PlanQuery { fleet, mask, state: &state, view: &view, health, now, assume };
    check_remaining_regions(&PlanningContext::build(query))?;
    let inside = |s: &ClassSplit, r: RegionIx| covers(fleet, drain, s.class, r);
    let mut steps: Vec<DrainStep> = Vec::new();
    let mut last = (first, CycleReport::default());
    let mut clock = now;
    for _ in 0..STEPS_MAX {
        let out = plan_weights(PlanQuery { fleet, mask, state: &state, view: &view, health, now: clock, assume });
        let moves: Vec<Move> = out.report.moves.iter().filter(|m| is_caused_by(m, drain)).cloned().collect();
        if !moves.is_empty() {
            steps.push(DrainStep { after: clock.since(now), moves });
        }
        state = out.state;
        last = (state.plan.clone().unwrap_or_default(), out.report);
        let Some((class, group, left_bps)) = largest_remainder(&last.0, inside) else {
            return Ok(DrainPreview { steps, plan: last.0, report: last.1 });
        };
        if let Some(reason) = blocker(fleet, &last.1, class, group) {
            return Err(DrainError::Held { reason });
        }
        let stuck = |w: &Reason| matches!(w, Reason::Assertion { .. });
        let split = last.1.splits.iter().find(|s| (s.class, s.group) == (class, group));
        let next = out.wake.filter(|w| *w > clock && split.is_some_and(|s| !s.waits.iter().any(stuck)));
        let Some(next) = next else {
            let group = fleet.groups[group.at()].name.to_string();
            return Err(DrainError::DoesNotFit { class: fleet.class_name(class), group, left_bps });
        };
        let passed = next.since(clock).max(Millis(1));
        clock = clock + passed;
        view.wall = view.wall + passed;
    }
    Ok(DrainPreview { steps, plan: last.0, report: last.1 })
}

fn is_caused_by(m: &Move, drain: &Drain) -> bool {
    m.kind == MoveKind::Voluntary && m.cause == Reason::Drained { id: drain.id }
}

fn covers(fleet: &Fleet, drain: &Drain, class: ClassIx, region: RegionIx) -> bool {
    drain.scope.covers(fleet, region) && drain.service.is_none_or(|s| s == fleet.classes[class.at()].service)
}

/// The split with the largest share still in the drained location, and that share.
fn largest_remainder(plan: &Plan, inside: impl Fn(&ClassSplit, RegionIx) -> bool) -> Option<(ClassIx, GroupIx, u32)> {
    let left = |s: &ClassSplit| -> u32 {
        s.weights.iter().filter(|w| inside(s, w.region)).map(|w| u32::from(w.share.get())).sum()
    };
    let each = plan.splits.iter().map(|s| (s.class, s.group, left(s))).filter(|s| s.2 > 0);
    each.max_by_key(|(class, group, left)| (*left, std::cmp::Reverse((*class, *group))))
}

/// Describes a rule or operator action that blocks the split. Normal pacing does not count.
fn blocker(fleet: &Fleet, report: &CycleReport, class: ClassIx, group: GroupIx) -> Option<String> {
    let split = report.splits.iter().find(|s| (s.class, s.group) == (class, group))?;
    let blocks = |w: &&Reason| matches!(w, Reason::Frozen { .. } | Reason::RampHeld | Reason::ApiImpaired { .. });
    split.waits.iter().find(blocks).map(|w| crate::why::reason_message(w, fleet))
}

/// Checks that every class keeps at least one region, and as many as `minRegionsOn` requires.
fn check_remaining_regions(cx: &PlanningContext) -> Result<(), DrainError> {
    for split in &cx.sequence {
        let permitted = || cx.all_regions().filter(|r| cx.may(*split, *r, MoveKind::Voluntary));
        let stays = |r: &RegionIx| {
            let location = cx.location(*split, *r);
            location.drain.is_none() && matches!(location.status, LocationStatus::Healthy)
        };
        let drained = cx.all_regions().any(|r| {
            let location = cx.location(*split, r);
            location.drain.is_some() && location.status != LocationStatus::Empty && cx.is_candidate(*split, r)
        });
        let left = permitted().filter(stays).count();
        let class = || cx.q.fleet.class_name(cx.class_of(*split));
        if drained && (left == 0 || cx.mode[*split] == SplitMode::AllDown) {
            let group = cx.q.fleet.groups[cx.group_of(*split).at()].name.to_string();
            let mut others = permitted().map(|r| cx.location(*split, r)).filter(|p| p.drain.is_none());
            return Err(match others.any(|p| p.status == LocationStatus::Unknown) {
                true => DrainError::HealthUnknown { class: class(), group },
                false => DrainError::NoRegionLeft { class: class(), group },
            });
        }
        if drained && left < cx.min_regions(*split) {
            return Err(DrainError::TooFewRegions { class: class(), required: cx.min_regions(*split), left });
        }
    }
    Ok(())
}
