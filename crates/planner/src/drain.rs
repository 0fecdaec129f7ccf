//! Previews a drain before it is requested: its steps and final plan, or why it would be refused.
//!
//! Every refusal names the rule behind it and the remedy.

use crate::context::{LocationStatus, PlanQuery, PlanningContext, SplitMode};
use crate::cycle::plan_weights;
use crate::health::HealthAssessment;
use crate::pods::Assume;
use std::fmt;
use tidegate_domain::{
    ClassIx, ClassSplit, CycleReport, Drain, Fleet, GroupIx, Millis, Mono, Move, MoveKind, Observations, Plan,
    PlannerState, PolicyMask, Reason, RegionIx, Scope,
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
    /// The explanation of that plan.
    pub report: CycleReport,
}

/// The reason a drain is refused. Nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DrainError {
    /// There is no plan yet. Retry later.
    NoPlan,
    /// A class would have no region left.
    NoRegionLeft {
        /// `service/class`.
        class: String,
        /// The client group.
        group: String,
    },
    /// No other region of a class is known to be healthy, because there are no verdicts. Retry once there are.
    HealthUnknown {
        /// `service/class`.
        class: String,
        /// The client group.
        group: String,
    },
    /// Fewer regions would serve than `minRegionsOn` requires.
    TooFewRegions {
        /// `service/class`.
        class: String,
        /// The required number of regions.
        required: usize,
        /// The number that would remain.
        left: usize,
    },
    /// The other regions cannot take the load without shedding.
    DoesNotFit {
        /// `service/class`.
        class: String,
        /// The client group.
        group: String,
        /// Basis points of its weights that would stay behind.
        left_bps: u32,
    },
    /// A rule or an operator is blocking all paced moves.
    Held {
        /// A message that describes the blocker.
        reason: String,
    },
}
impl fmt::Display for DrainError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoPlan => f.write_str("there is no plan yet; retry after the first health verdicts"),
            Self::NoRegionLeft { class, group } => {
                write!(
                    f,
                    "{class} for {group} would have no healthy, permitted region left; restore a drained region, or wait until another one is healthy"
                )
            }
            Self::HealthUnknown { class, group } => write!(
                f,
                "no other region of {class} for {group} is known to be healthy: too few vantages are reporting; retry when probers report from two providers"
            ),
            Self::TooFewRegions { class, required, left } => write!(
                f,
                "{class} must keep {required} serving regions and would keep {left}; restore another region or lower \
                 `minRegionsOn`"
            ),
            Self::DoesNotFit { class, group, left_bps } => write!(
                f,
                "the other regions cannot hold {class} for {group}: {}.{:02} % would stay behind; add capacity, lower the demand or drain less",
                left_bps / 100,
                left_bps % 100
            ),
            Self::Held { reason } => write!(f, "voluntary moves are blocked: {reason}; retry when that has ended"),
        }
    }
}
impl std::error::Error for DrainError {}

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
    let mut indefinite = drain.clone();
    indefinite.until = None;
    view.intents.drains.push(indefinite);
    let mut state = state.clone();
    let Some(first) = state.plan.clone() else { return Err(DrainError::NoPlan) };
    // A drain starts the pods that it needs, so the current pod count is no reason to refuse it.
    let (assessment, assume) = (HealthAssessment::from_state(&state), Assume::PodsStarted);
    check_remaining_regions(&PlanningContext::build(PlanQuery {
        fleet,
        mask,
        state: &state,
        view: &view,
        health: &assessment,
        now,
        assume,
    }))?;
    let inside = |s: &ClassSplit, r: RegionIx| covers(fleet, drain, s.class, r);
    let mut steps: Vec<DrainStep> = Vec::new();
    let mut last = (first, CycleReport::default());
    let mut clock = now;
    for _ in 0..STEPS_MAX {
        let out = plan_weights(PlanQuery {
            fleet,
            mask,
            state: &state,
            view: &view,
            health: &assessment,
            now: clock,
            assume,
        });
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
    let inside = match drain.scope {
        Scope::Provider(p) => fleet.provider_of(region) == p,
        Scope::Region(r) => r == region,
    };
    inside && drain.service.is_none_or(|s| s == fleet.classes[class.at()].service)
}

/// The split with the largest share still in the drained location, and that share.
fn largest_remainder(plan: &Plan, inside: impl Fn(&ClassSplit, RegionIx) -> bool) -> Option<(ClassIx, GroupIx, u32)> {
    let left = |s: &ClassSplit| -> u32 {
        s.weights.iter().filter(|w| inside(s, w.region)).map(|w| u32::from(w.share.get())).sum()
    };
    let each = plan.splits.iter().map(|s| (s.class, s.group, left(s))).filter(|s| s.2 > 0);
    each.max_by_key(|(c, g, left)| (*left, std::cmp::Reverse((*c, *g))))
}

/// Describes a rule or operator action that blocks the split. Normal pacing does not count.
fn blocker(fleet: &Fleet, report: &CycleReport, class: ClassIx, group: GroupIx) -> Option<String> {
    let split = report.splits.iter().find(|s| (s.class, s.group) == (class, group))?;
    let blocks = |w: &&Reason| matches!(w, Reason::Frozen { .. } | Reason::RampHeld | Reason::ApiImpaired { .. });
    split.waits.iter().find(blocks).map(|w| crate::why::reason_message(w, fleet))
}

/// Checks that every class keeps at least one region, and as many as `minRegionsOn` requires.
fn check_remaining_regions(g: &PlanningContext) -> Result<(), DrainError> {
    for split in &g.sequence {
        let permitted = || (0..g.regions).map(RegionIx::from).filter(|r| g.may(*split, *r, MoveKind::Voluntary));
        let stays = |r: &RegionIx| {
            let location = g.location(*split, *r);
            location.drain.is_none() && matches!(location.status, LocationStatus::Healthy)
        };
        let drained = (0..g.regions).map(RegionIx::from).any(|r| {
            let location = g.location(*split, r);
            location.drain.is_some() && location.status != LocationStatus::Empty && g.is_candidate(*split, r)
        });
        let left = permitted().filter(stays).count();
        let class = || g.q.fleet.class_name(g.class_of(*split));
        if drained && (left == 0 || g.mode[*split] == SplitMode::AllDown) {
            let group = g.q.fleet.groups[g.group_of(*split).at()].name.to_string();
            let mut others = permitted().map(|r| g.location(*split, r)).filter(|p| p.drain.is_none());
            return Err(match others.any(|p| p.status == LocationStatus::Unknown) {
                true => DrainError::HealthUnknown { class: class(), group },
                false => DrainError::NoRegionLeft { class: class(), group },
            });
        }
        if drained && left < g.min_regions(*split) {
            return Err(DrainError::TooFewRegions { class: class(), required: g.min_regions(*split), left });
        }
    }
    Ok(())
}
