//! Previews a drain before it is requested: its steps and final plan, or why it would be refused.
//!
//! Every refusal names the rule behind it and the remedy.
//!
//! A `split: usize` is the [`PlanningContext`]'s index of one class and client group. `cx.q` holds the planner's
//! inputs.
//!
//! Unlike a failover, a drain moves no class out of another's way. Recent moves at the receiving regions can delay its
//! start by three `settle` periods.

mod dns;
mod endpoint;
mod error;

pub use error::DrainError;

use crate::context::pods::Assume;
use crate::context::{LocationStatus, PlanQuery, PlanningContext, SplitMode, active_demand};
use crate::cycle::plan_traffic;
use crate::health;
use tidegate_domain::{
    AutomationSwitch, ClassIx, ClassSplit, CycleReport, Drain, Fleet, GroupIx, Health, Millis, Mono, Move, MoveKind,
    Observations, Plan, PlannerState, PolicyMask, Reason, RegionIx, Scope,
};

/// One step of a drain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DrainStep {
    /// Time since the start of the drain.
    pub after: Millis,
    pub moves: Vec<Move>,
}

/// One step in which a drain moves clients to other edges.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DnsStep {
    /// Time since the start of the drain.
    pub after: Millis,
    /// Like `points eu.example at edge-de (16 %) and edge-nl (84 %)`.
    pub message: String,
}

/// The effect of a drain, assuming that nothing else changes meanwhile.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct DrainPreview {
    /// The steps in order. Empty if the location carries no traffic.
    pub steps: Vec<DrainStep>,
    /// The steps of DNS names, in order. Empty if no name leads to an edge in the location.
    pub dns_steps: Vec<DnsStep>,
    /// Describes the clients that stay in the location, in sentences without a full stop.
    pub dns_notes: Vec<String>,
    /// Names the local data that stays in the location.
    pub data_note: Option<String>,
    /// The plan after the last step. The drained location is normally empty in it. The exception is a break-glass drain
    /// of a location that is not known to be alive: weight that no other region can take stays there.
    pub plan: Plan,
    pub report: CycleReport,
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
    let mut view_without_drain = view.clone();
    if let Scope::Endpoint(_) = drain.scope {
        // A drained endpoint leaves routing at once, and safety moves take away the load that its region then cannot
        // hold. The check looks for those moves. While they are paused it would find none, and miss the overload.
        view_without_drain.intents.automation.safety = AutomationSwitch::On;
    }
    let mut view_with_drain = view_without_drain.clone();
    view_with_drain.intents.drains.retain(|d| d.id != drain.id);
    view_with_drain.intents.drains.push(Drain { until: None, ..drain.clone() });
    // A drain starts the pods that it needs, so the current pod count is no reason to refuse it.
    let health = &health::evaluate(fleet, mask, view, state, now);
    let assume = Assume::PodsStarted;
    let demand = active_demand(state);
    let query_without_drain = PlanQuery { fleet, mask, state, view: &view_without_drain, health, now, assume, demand };
    let query_with_drain = PlanQuery { view: &view_with_drain, ..query_without_drain };
    if let Scope::Endpoint(endpoint) = drain.scope {
        return endpoint::check(query_without_drain, query_with_drain, drain, endpoint);
    }
    let cx = PlanningContext::build(query_with_drain);
    check_remaining_regions(&cx, drain)?;
    simulate(&cx, drain)
}

/// Runs planner cycles on a virtual clock until the drained location is empty, or fails when nothing more can leave it.
/// A drain that is still advancing after [`STEPS_MAX`] cycles is accepted, with the steps so far.
fn simulate(cx: &PlanningContext, drain: &Drain) -> Result<DrainPreview, DrainError> {
    let fleet = cx.q.fleet;
    let now = cx.q.now;
    let mut view = cx.q.view.clone();
    let mut state = cx.q.state.clone();
    let mut clock = now;
    let mut preview = DrainPreview::default();
    for _ in 0..STEPS_MAX {
        let out = plan_traffic(PlanQuery { state: &state, view: &view, now: clock, ..cx.q });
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
        preview.dns_steps.extend(dns::step(fleet, drain, &before, &plan, clock.since(now)));
        state = out.state;
        preview.plan = plan;
        preview.report = out.report;
        let next_for_weights = next_cycle_at(cx, drain, &preview, clock, out.wake)?;
        let names_move_on = dns::has_steps_left(fleet, drain, &preview.plan, &preview.report)?;
        let next_for_names = if names_move_on { out.wake } else { None };
        let Some(next) = next_for_weights.or(next_for_names) else { break };
        let passed = next.since(clock).max(Millis(1));
        clock = clock + passed;
        view.wall = view.wall + passed;
    }
    preview.dns_notes = dns::notes(fleet, drain, &preview.plan)?;
    preview.data_note =
        cx.q.state.plan.as_ref().and_then(|active| crate::why::data_left_message(active, &preview.plan, fleet));
    Ok(preview)
}

/// When to run the next simulated cycle, after the one at `clock` that produced `preview` and asked to run again at
/// `wake`. `None` if the drain is finished, and an error if it cannot finish.
fn next_cycle_at(
    cx: &PlanningContext,
    drain: &Drain,
    preview: &DrainPreview,
    clock: Mono,
    wake: Option<Mono>,
) -> Result<Option<Mono>, DrainError> {
    let fleet = cx.q.fleet;
    // A break-glass drain does not wait between steps, so it is planned again at once while anything moves.
    if drain.break_glass && !preview.report.moves.is_empty() {
        return Ok(Some(clock + Millis(1)));
    }
    let must_be_empty = |split: &ClassSplit, region: RegionIx| {
        let split_index = cx.splits_of(split.class).start + split.group.at();
        must_empty(cx, drain, split_index, region)
    };
    let Some(Remainder { class, group, left_bps }) = largest_remainder(&preview.plan, must_be_empty) else {
        return Ok(None);
    };
    // Weight is left. A break-glass drain has already moved all that it can, but a paced one may only be between steps.
    if !drain.break_glass {
        if let Some(reason) = blocker(fleet, &preview.report, class, group) {
            return Err(DrainError::Held { reason });
        }
        if is_between_steps(&preview.report, class, group)
            && let Some(wake) = wake
            && wake > clock
        {
            return Ok(Some(wake));
        }
    }
    let group = fleet.groups[group.at()].name.to_string();
    Err(DrainError::DoesNotFit { class: fleet.class_name(class), group, left_bps })
}

/// Whether only pacing holds the split back. [`Reason::Assertion`] says instead that its next step would break a safety
/// rule, typically because the other regions have no headroom. The preview takes that as final.
fn is_between_steps(report: &CycleReport, class: ClassIx, group: GroupIx) -> bool {
    let Some(split) = report.splits.iter().find(|s| (s.class, s.group) == (class, group)) else { return false };
    !split.waits.iter().any(|wait| matches!(wait, Reason::Assertion { .. }))
}

/// Whether the drain must take all of the split's weight out of the region. That holds for every region that it covers,
/// with two exceptions: a drill skips some workloads, and break-glass moves only what it can out of a location that is
/// not known to be alive.
fn must_empty(cx: &PlanningContext, drain: &Drain, split: usize, region: RegionIx) -> bool {
    let alive = matches!(cx.location(split, region).status, LocationStatus::Healthy | LocationStatus::Degraded);
    let placement = cx.backends.placement(cx.backend_of(split));
    let is_skipped = placement.is_some_and(|placement| drain.skips(cx.q.fleet, &cx.q.view.pods, placement));
    drain.covers(cx.q.fleet, cx.service_of(split), region) && !is_skipped && (alive || !drain.break_glass)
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
    // `sequence` lists every split that is routed.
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
        if cx.backends.placement(cx.backend_of(split)).is_some_and(|placement| fleet.is_single_cluster(placement)) {
            return Err(DrainError::NoWholeCluster { class: fleet.class_name(cx.class_of(split)) });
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

/// Names the regions that could take the split's traffic, if probers see every one of them failing. This only chooses
/// the message of a refusal: such regions have no Down verdict, so the operator needs to be told why they do not count.
fn failing_alternatives(cx: &PlanningContext, split: usize) -> Option<String> {
    let PlanQuery { fleet, state, view, health, now, .. } = cx.q;
    let failures = health::Failures::of(fleet, state, &view.reports, now);
    let alternatives: Vec<RegionIx> = cx.all_regions().filter(|region| is_alternative(cx, split, *region)).collect();
    if alternatives.is_empty() {
        return None;
    }
    // A backend is the set of endpoints that serves a class: those of its placement, or else of its service.
    let own_backend = cx.backend_of(split);
    for (index, endpoint, backend) in cx.backends.members(fleet) {
        if backend != own_backend || !alternatives.contains(&endpoint.region) {
            continue;
        }
        // This evaluation can be one cycle ahead of the state.
        let is_failing = health.endpoints[index].health == Health::Down
            || failures.for_group(index.into(), cx.group_of(split)).is_some();
        if !is_failing {
            return None;
        }
    }
    let names: Vec<String> = alternatives.iter().map(|r| fleet.regions[r.at()].name.to_string()).collect();
    Some(names.join(", "))
}

/// Whether a drain could move the split's traffic to the region, if the region worked.
fn is_alternative(cx: &PlanningContext, split: usize, region: RegionIx) -> bool {
    let location = cx.location(split, region);
    let can_have_weight = cx.is_candidate(split, region);
    let accepts_voluntary_moves = cx.may(split, region, MoveKind::Voluntary);
    // A region that only this split's clients cannot reach is Unreachable, not Down, so it counts.
    let is_down = location.status == LocationStatus::Down;
    can_have_weight && accepts_voluntary_moves && location.drain.is_none() && !is_down
}
