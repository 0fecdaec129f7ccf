//! One planning cycle: takes complete observations and returns a complete plan with its explanation.
//!
//! Runs the tiers in order and builds the state for the next cycle. The same input always gives the same output, and
//! repeating a cycle with unchanged observations does not change the plan.

use crate::capacity;
use crate::context::pods::Assume;
use crate::context::{PlanQuery, PlanningContext, SplitMode};
use crate::draft::{Draft, plan};
use crate::edges::{self, Traffic};
use crate::explain;
use crate::health::{self, hold_down};
use crate::measured;
use crate::pace::{self, detour, failback, follow, reversals};
use crate::safety;
use tidegate_domain::{
    Alarm, CycleInput, CycleOutput, EdgeState, EndpointIx, Mono, Move, MoveKind, PlannerState, Subject, WeightSnapshot,
};

/// Evaluates health, plans and explains the result. Depends only on `input`.
#[must_use]
pub fn cycle(input: &CycleInput) -> CycleOutput {
    let output = evaluate_and_decide(input);
    // An endpoint that flaps is held Down for longer. If a class cannot be served without it, plan again without that
    // delay.
    match hold_down::waived(input, &output) {
        Some(without_hold_down) => make_room(&without_hold_down, evaluate_and_decide(&without_hold_down)),
        None => make_room(input, output),
    }
}

/// The least reduction in shedding, in basis points summed over all splits, that ends hold-downs.
const ROOM_GAIN_MIN: u64 = 100;

/// Replaces `output` with a plan without the hold-downs of a shed class's neighbours, if that sheds less.
fn make_room(input: &CycleInput, output: CycleOutput) -> CycleOutput {
    let Some(without_hold_downs) = hold_down::waived_for_neighbours(input, &output) else { return output };
    let trial = evaluate_and_decide(&without_hold_downs);
    if total_shed(&trial) + ROOM_GAIN_MIN <= total_shed(&output) { trial } else { output }
}

fn total_shed(output: &CycleOutput) -> u64 {
    let shed = |alarm: &Alarm| if let Alarm::Shedding { shed, .. } = alarm { u64::from(shed.get()) } else { 0 };
    output.report.alarms.iter().map(shed).sum()
}

fn evaluate_and_decide(input: &CycleInput) -> CycleOutput {
    let CycleInput { fleet, mask, state, view, now } = input;
    let assessment = health::evaluate(fleet, mask, view, state, *now);
    let output = decide(PlanQuery::new(input, &assessment, Assume::ReadyPods));
    // A pool that intentionally has no pods fails its probes. That is no outage, so its verdict is not reported.
    let idle = assessment.idle_endpoints(fleet);
    let mut verdicts = assessment.verdicts;
    if !idle.is_empty() {
        verdicts.retain(|verdict| !matches!(verdict.subject, Subject::Endpoint(e) if idle.contains(&e.at())));
    }
    CycleOutput { verdicts, edge_verdicts: assessment.edge_verdicts, ..output }
}

/// The part of the cycle after health evaluation. Its output does not include the verdicts.
pub(crate) fn decide(q: PlanQuery) -> CycleOutput {
    let Traffic { mut output, clients } = edges::plan(q, plan_weights);
    let q = PlanQuery { demand: &clients.demand, ..q };
    if !q.fleet.kubernetes.clusters.is_empty() {
        capacity::size(q, &clients, &mut output, plan_weights);
    }
    measured::apply(q, &clients, &mut output);
    output
}

/// The DNS answers and the weights, without replicas.
pub(crate) fn plan_traffic(q: PlanQuery) -> CycleOutput {
    edges::plan(q, plan_weights).output
}

/// The weights alone, for the demand in `q`.
fn plan_weights(q: PlanQuery) -> CycleOutput {
    let output = plan_once(q);
    // A region is returning from the time it is Down or drained until a ramp has refilled it.
    let is_still_returning = |region| output.state.returning.binary_search(region).is_ok();
    let any_returned = !q.state.returning.iter().all(is_still_returning);
    if !any_returned || !output.report.moves.is_empty() {
        return output;
    }
    // Some regions that no longer need a ramp were still treated as returning. Plan again now, or the next cycle would
    // give a different plan for the same observations.
    let state = PlannerState { returning: output.state.returning, ..q.state.clone() };
    plan_once(PlanQuery { state: &state, ..q })
}

fn plan_once(q: PlanQuery) -> CycleOutput {
    let mut context = PlanningContext::build(q);
    let before_downs = before_downs(&q);
    let fallback_plan = before_downs.first().map(|s| &s.plan);
    safety::resume_after_all_down(&mut context, fallback_plan);
    let mut draft = Draft::new(&context);
    safety::run(&context, &mut draft, fallback_plan);
    pace_all(&mut context, &mut draft);
    draft.round_down(&context);
    let plan = plan::write(&context, &draft.before, &draft.now, &draft.vacated);
    let report = explain::report(&context, &draft, &plan);
    schedule_next_cycle(&context, &mut draft);
    let LastMoves { moved, forced } = last_moves(&q, &report.moves);
    let returning = failback::returning(&context, &draft);
    let displaced = failback::displaced(&context, &draft);
    let (lowered, reversals) = reversals::record(&context, &draft, &plan);
    let state = PlannerState {
        endpoints: q.health.endpoints.clone(),
        regions: q.health.regions.clone(),
        providers: q.health.providers.clone(),
        recent_downs: q.health.recent_downs.clone(),
        plan: Some(plan),
        before_downs,
        ramps: draft.ramps.values().copied().collect(),
        moved,
        forced,
        returning,
        displaced,
        detours: detour::record(&context, &draft),
        lowered,
        reversals,
        cut_off: q.health.cut_off.clone(),
        paths: q.health.paths.clone(),
        ended_paths: q.health.ended_paths.clone(),
        passive_failures: q.health.passive_failures.clone(),
        outliers: q.health.outliers.clone(),
        apis: q.health.apis.clone(),
        partition: q.health.partition.clone(),
        suspected_paths: q.health.suspected_paths.clone(),
        low_visibility: q.health.low_visibility.clone(),
        diversions: follow::diversions(&context, &draft),
        followed_failures: q.health.followed_failures.clone(),
        slowdowns: q.health.slowdowns.clone(),
        short_faults: q.health.short_faults.clone(),
        pools: q.state.pools.clone(),
        edges: EdgeState { targets: q.health.edge_targets.clone(), steps: Vec::new() },
    };
    CycleOutput { state, verdicts: Vec::new(), edge_verdicts: Vec::new(), report, wake: draft.wake }
}

/// Requests a cycle for the first time at which an alarm is due, a wait ends or a verdict could change.
fn schedule_next_cycle(context: &PlanningContext, draft: &mut Draft) {
    let health = context.q.health;
    for (_, alarm) in explain::unknown_alarm_times(context) {
        draft.wake_at(Some(alarm));
    }
    let cut_off = health.cut_off.iter().map(|prober| prober.since);
    let impaired = health.apis.iter().map(|api| api.since);
    let partitioned = health.partition.iter().map(|partition| partition.since);
    for since in cut_off.chain(impaired).chain(partitioned) {
        draft.wake_at(Some(since + context.q.fleet.rules.unknown_alarm));
    }
    for resuming in &context.resuming {
        if context.mode[resuming.split] == SplitMode::AllDown {
            draft.wake_at(Some(resuming.until));
        }
    }
    draft.wake_at(context.next_spill_join());
    draft.wake_at(health.wake);
}

/// Runs the paced tiers, and repeats them when a region no longer needs a ramp. A split that had no usable destination
/// can then move there now, as it would in the next cycle.
fn pace_all(context: &mut PlanningContext, draft: &mut Draft) {
    pace::run(context, draft);
    while context.returning.contains(&true) {
        let returning = failback::returning(context, draft);
        let has_changed = context.update_returning(&returning, |split| draft.now.row(split));
        if !has_changed {
            break;
        }
        pace::run(context, draft);
    }
}

/// When each class last moved.
struct LastMoves {
    /// By any kind of move.
    moved: Vec<Option<Mono>>,
    /// By a move that was not economic.
    forced: Vec<Option<Mono>>,
}

fn last_moves(q: &PlanQuery, moves: &[Move]) -> LastMoves {
    let mut moved = q.state.moved.clone();
    let mut forced = q.state.forced.clone();
    moved.resize(q.fleet.classes.len(), None);
    forced.resize(q.fleet.classes.len(), None);
    for m in moves {
        moved[m.class.at()] = Some(q.now);
        if m.kind != MoveKind::Economic {
            forced[m.class.at()] = Some(q.now);
        }
    }
    LastMoves { moved, forced }
}

/// Maximum number of pre-Down snapshots. Beyond that the second is dropped, because the first is the one in use.
const SNAPSHOTS_MAX: usize = 8;

/// Snapshots of the plan from before each Down in the mass-failure window. One is taken at each Down if the weights
/// changed since the previous one, and is dropped when that Down leaves the window.
///
/// The first is the fallback: if all of a class's regions go Down one after another, the class returns to the weights
/// that it had before any of them did.
fn before_downs(q: &PlanQuery) -> Vec<WeightSnapshot> {
    let downs = &q.health.recent_downs;
    let Some(earliest_down) = downs.iter().map(|(_, at)| *at).min() else { return Vec::new() };
    let mut snapshots = q.state.before_downs.clone();
    let known_downs = &q.state.recent_downs;
    let is_new =
        |(endpoint, _): &(EndpointIx, Mono)| known_downs.binary_search_by_key(endpoint, |(known, _)| *known).is_err();
    if let Some(plan) = &q.state.plan
        && downs.iter().any(is_new)
    {
        let is_same = |s: &WeightSnapshot| s.plan.fleet == plan.fleet && s.plan.splits == plan.splits;
        if !snapshots.last().is_some_and(is_same) {
            snapshots.push(WeightSnapshot { at: q.now, plan: plan.clone() });
        }
    }
    // The last snapshot at or before the earliest Down is the fallback, so those before it are dropped.
    let obsolete = snapshots.iter().skip(1).take_while(|snapshot| snapshot.at <= earliest_down).count();
    snapshots.drain(..obsolete);
    if snapshots.len() > SNAPSHOTS_MAX {
        snapshots.remove(1);
    }
    snapshots
}
