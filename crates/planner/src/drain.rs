//! Previews a drain before it is requested: its steps and final plan, or why it would be refused.
//!
//! Every refusal names the rule behind it and the remedy.

use crate::cycle::plan_weights;
use crate::health::Judgement;
use crate::place::{Case, Ground, Question, Stand};
use crate::pods::Assume;
use std::fmt;
use tidegate_domain::{
    ClassIx, ClassSplit, Drain, Fleet, GroupIx, Mask, Millis, Mono, Move, MoveKind, Plan, Reason, RegionIx, Report,
    Scope, State, View,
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
    pub report: Report,
}

/// The reason a drain is refused. Nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DrainRefusal {
    /// There is no plan yet. Retry later.
    NoPlan,
    /// A class would have no region left.
    NoPlaceLeft {
        /// `service/class`.
        class: String,
        /// The client group.
        group: String,
    },
    /// No other region of a class is known to be healthy, because there are no verdicts. Retry once there are.
    NothingKnown {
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
        keep: usize,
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
        why: String,
    },
}
impl fmt::Display for DrainRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoPlan => f.write_str("there is no plan yet; retry after the first health verdicts"),
            Self::NoPlaceLeft { class, group } => {
                write!(
                    f,
                    "{class} for {group} would have no healthy, permitted region left; restore a drained region, or wait until another one is healthy"
                )
            }
            Self::NothingKnown { class, group } => write!(
                f,
                "no other region of {class} for {group} is known to be healthy: too few vantages are reporting; retry when probers report from two providers"
            ),
            Self::TooFewRegions { class, keep, left } => write!(
                f,
                "{class} must keep {keep} serving regions and would keep {left}; restore another region or lower \
                 `minRegionsOn`"
            ),
            Self::DoesNotFit { class, group, left_bps } => write!(
                f,
                "the other regions cannot hold {class} for {group}: {}.{:02} % would stay behind; add capacity, lower the demand or drain less",
                left_bps / 100,
                left_bps % 100
            ),
            Self::Held { why } => write!(f, "voluntary moves are blocked: {why}; retry when that has ended"),
        }
    }
}
impl std::error::Error for DrainRefusal {}

/// More steps than any drain needs at the smallest sensible cap.
const STEPS_MAX: usize = 128;

/// Simulates a drain under the current verdicts and returns its steps.
///
/// # Errors
/// When the drain would leave a class without a region, violate a safety rule or require shedding, or when a rule or an
/// operator currently blocks it.
pub fn drain_check(
    fleet: &Fleet,
    mask: &Mask,
    state: &State,
    view: &View,
    drain: &Drain,
    now: Mono,
) -> Result<DrainPreview, DrainRefusal> {
    let mut view = view.clone();
    view.intents.drains.retain(|d| d.id != drain.id);
    let mut lasting = drain.clone();
    lasting.until = None;
    view.intents.drains.push(lasting);
    let mut state = state.clone();
    let Some(first) = state.plan.clone() else { return Err(DrainRefusal::NoPlan) };
    // A drain starts the pods that it needs, so the current pod count is no reason to refuse it.
    let (judged, assume) = (Judgement::remembered(&state), Assume::PodsStarted);
    leaves_enough(&Ground::lay(Question { fleet, mask, state: &state, view: &view, judged: &judged, now, assume }))?;
    let inside = |s: &ClassSplit, r: RegionIx| covers(fleet, drain, s.class, r);
    let mut steps: Vec<DrainStep> = Vec::new();
    let mut last = (first, Report::default());
    let mut clock = now;
    for _ in 0..STEPS_MAX {
        let out =
            plan_weights(Question { fleet, mask, state: &state, view: &view, judged: &judged, now: clock, assume });
        let moves: Vec<Move> = out.report.moves.iter().filter(|m| is_ours(m, drain)).cloned().collect();
        if !moves.is_empty() {
            steps.push(DrainStep { after: clock.since(now), moves });
        }
        state = out.state;
        last = (state.plan.clone().unwrap_or_default(), out.report);
        let Some((class, group, left_bps)) = rest(&last.0, inside) else {
            return Ok(DrainPreview { steps, plan: last.0, report: last.1 });
        };
        if let Some(why) = held(fleet, &last.1, class, group) {
            return Err(DrainRefusal::Held { why });
        }
        let stuck = |w: &Reason| matches!(w, Reason::Assertion { .. });
        let split = last.1.splits.iter().find(|s| (s.class, s.group) == (class, group));
        let next = out.wake.filter(|w| *w > clock && split.is_some_and(|s| !s.waits.iter().any(stuck)));
        let Some(next) = next else {
            let group = fleet.groups[group.at()].name.to_string();
            return Err(DrainRefusal::DoesNotFit { class: fleet.class_name(class), group, left_bps });
        };
        let passed = next.since(clock).max(Millis(1));
        clock = clock + passed;
        view.wall = view.wall + passed;
    }
    Ok(DrainPreview { steps, plan: last.0, report: last.1 })
}

fn is_ours(m: &Move, drain: &Drain) -> bool {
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
fn rest(plan: &Plan, inside: impl Fn(&ClassSplit, RegionIx) -> bool) -> Option<(ClassIx, GroupIx, u32)> {
    let left = |s: &ClassSplit| -> u32 {
        s.weights.iter().filter(|w| inside(s, w.region)).map(|w| u32::from(w.share.get())).sum()
    };
    let each = plan.splits.iter().map(|s| (s.class, s.group, left(s))).filter(|s| s.2 > 0);
    each.max_by_key(|(c, g, left)| (*left, std::cmp::Reverse((*c, *g))))
}

/// Describes a rule or operator action that blocks the split. Normal pacing does not count.
fn held(fleet: &Fleet, report: &Report, class: ClassIx, group: GroupIx) -> Option<String> {
    let split = report.splits.iter().find(|s| (s.class, s.group) == (class, group))?;
    let holds = |w: &&Reason| matches!(w, Reason::Frozen { .. } | Reason::RampHeld | Reason::ApiTrouble { .. });
    split.waits.iter().find(holds).map(|w| crate::why::sentence(w, fleet))
}

/// Checks that every class keeps at least one region, and as many as `minRegionsOn` requires.
fn leaves_enough(g: &Ground) -> Result<(), DrainRefusal> {
    for split in &g.sequence {
        let lawful = || (0..g.regions).map(RegionIx::from).filter(|r| g.may(*split, *r, MoveKind::Voluntary));
        let stays = |r: &RegionIx| {
            let place = g.place(*split, *r);
            place.drain.is_none() && matches!(place.stand, Stand::Fit)
        };
        let drained = (0..g.regions).map(RegionIx::from).any(|r| {
            let place = g.place(*split, r);
            place.drain.is_some() && place.stand != Stand::Empty && g.lawful(*split, r)
        });
        let left = lawful().filter(stays).count();
        let class = || g.q.fleet.class_name(g.class_of(*split));
        if drained && (left == 0 || g.case[*split] == Case::AllDown) {
            let group = g.q.fleet.groups[g.group_of(*split).at()].name.to_string();
            let mut others = lawful().map(|r| g.place(*split, r)).filter(|p| p.drain.is_none());
            return Err(match others.any(|p| p.stand == Stand::Unsure) {
                true => DrainRefusal::NothingKnown { class: class(), group },
                false => DrainRefusal::NoPlaceLeft { class: class(), group },
            });
        }
        if drained && left < g.keep_on(*split) {
            return Err(DrainRefusal::TooFewRegions { class: class(), keep: g.keep_on(*split), left });
        }
    }
    Ok(())
}
