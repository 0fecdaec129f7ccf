//! One planning cycle: takes complete observations and returns a complete plan with its explanation.
//!
//! Runs the tiers in order and builds the state for the next cycle. The same input always gives the same output, and
//! repeating a cycle with unchanged observations does not change the plan.

use crate::capacity;
use crate::explain;
use crate::failback;
use crate::follow;
use crate::health;
use crate::ledger;
use crate::pace;
use crate::place::{Case, Ground, Question};
use crate::pods::Assume;
use crate::safety;
use crate::work::Work;
use tidegate_domain::{Accused, CycleInput, CycleOutput, EndpointIx, Mono, Move, MoveKind, State, WeightSnapshot};

/// Evaluates health, plans and explains the result. Depends only on `input`.
#[must_use]
pub fn cycle(input: &CycleInput) -> CycleOutput {
    let CycleInput { fleet, mask, state, view, now } = input;
    let judged = health::judge(fleet, mask, view, state, *now);
    let output = decide(Question { fleet, mask, state, view, judged: &judged, now: *now, assume: Assume::ReadyPods });
    let idle = judged.idle_endpoints(fleet);
    let mut verdicts = judged.verdicts;
    if !idle.is_empty() {
        verdicts.retain(|verdict| !matches!(verdict.accused, Accused::Endpoint(e) if idle.contains(&e.at())));
    }
    CycleOutput { verdicts, ..output }
}

/// The part of the cycle after health evaluation. Its output does not include the verdicts.
pub(crate) fn decide(q: Question) -> CycleOutput {
    let mut output = plan_weights(q);
    if !q.fleet.kubernetes.clusters.is_empty() {
        capacity::size(q, &mut output, plan_weights);
    }
    output
}

/// The weights alone, without replicas.
pub(crate) fn plan_weights(q: Question) -> CycleOutput {
    let output = plan_once(q);
    let over = q.state.returning.iter().any(|r| output.state.returning.binary_search(r).is_err());
    if !over || !output.report.moves.is_empty() {
        return output;
    }
    // Some regions that no longer need a ramp were still treated as returning. Plan again now, or the next cycle would
    // give a different plan for the same observations.
    let state = State { returning: output.state.returning, ..q.state.clone() };
    plan_once(Question { state: &state, ..q })
}

fn plan_once(q: Question) -> CycleOutput {
    let mut ground = Ground::lay(q);
    let before_downs = before_downs(&q);
    let before_down = before_downs.first().map(|s| &s.plan);
    safety::wake_up(&mut ground, before_down);
    let mut work = Work::new(&ground);
    safety::run(&ground, &mut work, before_down);
    pace_all(&mut ground, &mut work);
    work.round_down(&ground);
    let plan = ledger::write(&ground, &work.before, &work.now, &work.vacated);
    let report = explain::report(&ground, &work, &plan);
    for (_, alarm) in explain::unknown_since(&ground) {
        work.wake_at(Some(alarm));
    }
    let began = q.judged.cut_off.iter().map(|c| c.since).chain(q.judged.apis.iter().map(|a| a.since));
    let began = began.chain(q.judged.partition.iter().map(|p| p.since));
    for since in began {
        work.wake_at(Some(since + q.fleet.rules.unknown_alarm));
    }
    for (split, until) in &ground.waking {
        work.wake_at(Some(*until).filter(|_| ground.case[*split] == Case::AllDown));
    }
    work.wake_at(ground.next_entry());
    work.wake_at(q.judged.wake);
    let (moved, forced) = last_moves(&q, &report.moves);
    let (returning, displaced) = (failback::returning(&ground, &work), failback::displaced(&ground, &work));
    let state = State {
        endpoints: q.judged.endpoints.clone(),
        regions: q.judged.regions.clone(),
        providers: q.judged.providers.clone(),
        recent_downs: q.judged.recent_downs.clone(),
        plan: Some(plan),
        before_downs,
        ramps: work.ramps.values().copied().collect(),
        moved,
        forced,
        returning,
        displaced,
        cut_off: q.judged.cut_off.clone(),
        paths: q.judged.paths.clone(),
        blamed: q.judged.blamed.clone(),
        outliers: q.judged.outliers.clone(),
        apis: q.judged.apis.clone(),
        partition: q.judged.partition.clone(),
        suspected_paths: q.judged.suspected_paths.clone(),
        unheard: q.judged.unheard.clone(),
        received: follow::received(&ground, &work),
        followed: q.judged.followed.clone(),
        pools: q.state.pools.clone(),
    };
    CycleOutput { state, verdicts: Vec::new(), report, wake: work.wake }
}

/// Runs the paced tiers, and repeats them when a region no longer needs a ramp. A split that had no usable destination
/// can then move there now, as it would in the next cycle.
fn pace_all(ground: &mut Ground, work: &mut Work) {
    pace::run(ground, work);
    while ground.returning.contains(&true)
        && ground.have_returned(&failback::returning(ground, work), |split| work.now.row(split))
    {
        pace::run(ground, work);
    }
}

/// By class: the time of the last move, and of the last non-economic move.
fn last_moves(q: &Question, moves: &[Move]) -> (Vec<Option<Mono>>, Vec<Option<Mono>>) {
    let (mut moved, mut forced) = (q.state.moved.clone(), q.state.forced.clone());
    moved.resize(q.fleet.classes.len(), None);
    forced.resize(q.fleet.classes.len(), None);
    for m in moves {
        moved[m.class.at()] = Some(q.now);
        if m.kind != MoveKind::Economic {
            forced[m.class.at()] = Some(q.now);
        }
    }
    (moved, forced)
}

/// Maximum number of pre-Down snapshots. Beyond that the second is dropped, because the first is the one in use.
const SNAPSHOTS_MAX: usize = 8;

/// Snapshots of the plan from before each Down in the mass-failure window. One is taken at each Down if the weights
/// changed since the previous one, and is dropped when that Down leaves the window. The first is the fallback.
fn before_downs(q: &Question) -> Vec<WeightSnapshot> {
    let downs = &q.judged.recent_downs;
    let Some(first) = downs.iter().map(|d| d.1).min() else { return Vec::new() };
    let mut kept = q.state.before_downs.clone();
    let is_new = |d: &(EndpointIx, Mono)| q.state.recent_downs.binary_search_by_key(&d.0, |k| k.0).is_err();
    if let Some(plan) = q.state.plan.as_ref().filter(|_| downs.iter().any(is_new)) {
        let same = |s: &&WeightSnapshot| s.plan.fleet == plan.fleet && s.plan.splits == plan.splits;
        if kept.last().filter(same).is_none() {
            kept.push(WeightSnapshot { at: q.now, plan: plan.clone() });
        }
    }
    let passed = kept.iter().skip(1).take_while(|s| s.at <= first).count();
    kept.drain(..passed);
    if kept.len() > SNAPSHOTS_MAX {
        kept.remove(1);
    }
    kept
}
