//! Previews a drain before it is requested: its steps and final plan, or why it would be refused.
//!
//! Every refusal names the rule behind it and the remedy.

mod endpoint;

use crate::context::pods::Assume;
use crate::context::{LocationStatus, PlanQuery, PlanningContext, SplitMode};
use crate::cycle::plan_weights;
use crate::health;
use tidegate_domain::{
    AutomationSwitch, Bps, ClassIx, ClassSplit, CycleReport, Drain, Fleet, GroupIx, Health, Millis, Mono, Move,
    MoveKind, Observations, Plan, PlannerState, PolicyMask, Reason, RegionIx, Scope,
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
    /// The plan after the last step. Only a break-glass drain of a location that is not known to be alive may leave
    /// weight there, where no other region can take it.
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
         more probers report"
    )]
    HealthUnknown { class: String, group: String },
    /// The other regions have no Down verdict, but probers see each of them failing.
    #[error(
        "{class} for {group} would have no working region left: probers see {regions} failing; retry when another \
         region has recovered"
    )]
    OthersFailing { class: String, group: String, regions: String },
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
    #[error(
        "no other endpoint of {service} in {region} is alive and undrained; drain the region with \
         `tidegate drain {region} --service {service} --reason \"...\"`"
    )]
    LastEndpoint { service: String, region: String },
    #[error(
        "without the endpoint, {share} of {class} would move at once, and `shareCap` is {cap}; drain its region, \
         which moves traffic in steps"
    )]
    OverShareCap { class: String, share: Bps, cap: Bps },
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
    if state.plan.is_none() {
        return Err(DrainError::NoPlan);
    }
    let mut without = view.clone();
    if let Scope::Endpoint(_) = drain.scope {
        // A pause of safety moves would hide the overload that the drain causes.
        without.intents.automation.safety = AutomationSwitch::On;
    }
    let mut with = without.clone();
    with.intents.drains.retain(|d| d.id != drain.id);
    with.intents.drains.push(Drain { until: None, ..drain.clone() });
    // A drain starts the pods that it needs, so the current pod count is no reason to refuse it.
    let health = &health::evaluate(fleet, mask, view, state, now);
    let assume = Assume::PodsStarted;
    let without = PlanQuery { fleet, mask, state, view: &without, health, now, assume };
    let with = PlanQuery { view: &with, ..without };
    if let Scope::Endpoint(endpoint) = drain.scope {
        return endpoint::check(without, with, drain, endpoint);
    }
    let cx = PlanningContext::build(with);
    check_remaining_regions(&cx, drain)?;
    simulate(&cx, drain)
}

/// Runs cycles until the drained location is empty or nothing more can leave it.
fn simulate(cx: &PlanningContext, drain: &Drain) -> Result<DrainPreview, DrainError> {
    let fleet = cx.q.fleet;
    let now = cx.q.now;
    let mut view = cx.q.view.clone();
    let mut state = cx.q.state.clone();
    let mut clock = now;
    let must_be_empty = |s: &ClassSplit, r: RegionIx| must_empty(cx, drain, s.class.at() * cx.groups + s.group.at(), r);
    let mut preview = DrainPreview { steps: Vec::new(), plan: Plan::default(), report: CycleReport::default() };
    for _ in 0..STEPS_MAX {
        let out = plan_weights(PlanQuery { state: &state, view: &view, now: clock, ..cx.q });
        let before = state.plan.unwrap_or_default();
        let plan = out.state.plan.clone().unwrap_or_default();
        let leaves = |m: &&Move| {
            let share = |plan: &Plan| plan.split(m.class, m.group).map_or(0, |s| drained_share(fleet, drain, s));
            share(&plan) < share(&before)
        };
        let moves: Vec<Move> = out.report.moves.iter().filter(leaves).cloned().collect();
        if !moves.is_empty() {
            preview.steps.push(DrainStep { after: clock.since(now), moves });
        }
        state = out.state;
        preview.plan = plan;
        preview.report = out.report;
        // A break-glass drain does not wait between steps, so it is planned again at once while anything moves.
        let next = if drain.break_glass && !preview.report.moves.is_empty() {
            clock + Millis(1)
        } else {
            let Some(Remainder { class, group, left_bps }) = largest_remainder(&preview.plan, must_be_empty) else {
                break;
            };
            if !drain.break_glass
                && let Some(reason) = blocker(fleet, &preview.report, class, group)
            {
                return Err(DrainError::Held { reason });
            }
            let stuck = |w: &Reason| matches!(w, Reason::Assertion { .. });
            let split = preview.report.splits.iter().find(|s| (s.class, s.group) == (class, group));
            let goes_on = !drain.break_glass && split.is_some_and(|s| !s.waits.iter().any(stuck));
            match out.wake {
                Some(wake) if goes_on && wake > clock => wake,
                Some(_) | None => {
                    let group = fleet.groups[group.at()].name.to_string();
                    return Err(DrainError::DoesNotFit { class: fleet.class_name(class), group, left_bps });
                }
            }
        };
        let passed = next.since(clock).max(Millis(1));
        clock = clock + passed;
        view.wall = view.wall + passed;
    }
    Ok(preview)
}

/// Whether the drain is refused unless the split can leave the region. Break-glass moves what it can out of a location
/// that is not known to be alive.
fn must_empty(cx: &PlanningContext, drain: &Drain, split: usize, region: RegionIx) -> bool {
    let alive = matches!(cx.location(split, region).status, LocationStatus::Healthy | LocationStatus::Degraded);
    drain.covers(cx.q.fleet, cx.service_of(split), region) && (alive || !drain.break_glass)
}

/// The split's share in the drained location, in basis points.
fn drained_share(fleet: &Fleet, drain: &Drain, split: &ClassSplit) -> u16 {
    let inside = |r: RegionIx| drain.covers(fleet, fleet.classes[split.class.at()].service, r);
    split.weights.iter().filter(|w| inside(w.region)).map(|w| w.share.get()).sum()
}

/// The share that a split still has in the drained location.
struct Remainder {
    class: ClassIx,
    group: GroupIx,
    left_bps: u32,
}

/// The largest remainder of any split, if there is one. Among equals, that of the first split.
fn largest_remainder(plan: &Plan, inside: impl Fn(&ClassSplit, RegionIx) -> bool) -> Option<Remainder> {
    let left = |s: &ClassSplit| -> u32 {
        s.weights.iter().filter(|w| inside(s, w.region)).map(|w| u32::from(w.share.get())).sum()
    };
    let remainders = plan.splits.iter().map(|s| Remainder { class: s.class, group: s.group, left_bps: left(s) });
    remainders.filter(|r| r.left_bps > 0).max_by_key(|r| (r.left_bps, std::cmp::Reverse((r.class, r.group))))
}

/// Describes a rule or operator action that blocks the split. Normal pacing does not count.
fn blocker(fleet: &Fleet, report: &CycleReport, class: ClassIx, group: GroupIx) -> Option<String> {
    let split = report.splits.iter().find(|s| (s.class, s.group) == (class, group))?;
    let blocks = |w: &&Reason| matches!(w, Reason::Frozen { .. } | Reason::RampHeld | Reason::ApiImpaired { .. });
    split.waits.iter().find(blocks).map(|w| crate::why::reason_message(w, fleet))
}

/// Checks that every class that loses a region keeps at least one, and as many as `minRegionsOn` requires.
fn check_remaining_regions(cx: &PlanningContext, drain: &Drain) -> Result<(), DrainError> {
    let fleet = cx.q.fleet;
    let view = cx.q.view;
    for split in cx.sequence.iter().copied() {
        // A region that is dead or already drained is no loss.
        let is_lost = |r: RegionIx| {
            let mut others = view.intents.drains.iter().filter(|d| d.id != drain.id && d.is_active(view.wall));
            must_empty(cx, drain, split, r)
                && cx.is_candidate(split, r)
                && cx.location(split, r).status != LocationStatus::Down
                && !others.any(|d| d.covers(fleet, cx.service_of(split), r))
        };
        if !cx.all_regions().any(is_lost) {
            continue;
        }
        let count = |status: LocationStatus| {
            let permitted = cx.all_regions().filter(|r| cx.may(split, *r, MoveKind::Voluntary));
            let permitted = permitted.filter(|r| cx.failed_path(split, *r).is_none());
            permitted.map(|r| cx.location(split, r)).filter(|l| l.drain.is_none() && l.status == status).count()
        };
        let healthy = count(LocationStatus::Healthy);
        let unknown = count(LocationStatus::Unknown);
        let left = if drain.break_glass { healthy + unknown + count(LocationStatus::Degraded) } else { healthy };
        let class = fleet.class_name(cx.class_of(split));
        if left == 0 || (cx.mode[split] == SplitMode::AllDown && !drain.break_glass) {
            let group = fleet.groups[cx.group_of(split).at()].name.to_string();
            if let Some(regions) = failing_alternatives(cx, split) {
                return Err(DrainError::OthersFailing { class, group, regions });
            }
            return Err(match unknown {
                0 => DrainError::NoRegionLeft { class, group },
                _ => DrainError::HealthUnknown { class, group },
            });
        }
        if left < cx.min_regions(split) && !drain.break_glass {
            return Err(DrainError::TooFewRegions { class, required: cx.min_regions(split), left });
        }
    }
    Ok(())
}

/// Names the regions that could take the split's traffic, if probers see every one of them failing.
fn failing_alternatives(cx: &PlanningContext, split: usize) -> Option<String> {
    let PlanQuery { fleet, state, view, health, now, .. } = cx.q;
    let failing = health::unconfirmed_failures(fleet, state, &view.reports, now);
    let is_failing = |r: &RegionIx| {
        let mut endpoints =
            cx.backends.members(fleet).filter(|(_, e, backend)| e.region == *r && *backend == cx.backend_of(split));
        cx.failed_path(split, *r).is_some()
            || endpoints.all(|(i, ..)| failing.contains(&i.into()) || health.endpoints[i].health == Health::Down)
    };
    let is_alternative = |r: &RegionIx| {
        let location = cx.location(split, *r);
        cx.is_candidate(split, *r)
            && cx.may(split, *r, MoveKind::Voluntary)
            && location.drain.is_none()
            && (location.status != LocationStatus::Down || cx.is_cut(split, *r))
    };
    let others: Vec<RegionIx> = cx.all_regions().filter(is_alternative).collect();
    let names: Vec<String> = others.iter().map(|r| fleet.regions[r.at()].name.to_string()).collect();
    (!others.is_empty() && others.iter().all(is_failing)).then(|| names.join(", "))
}
