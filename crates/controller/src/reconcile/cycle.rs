//! Classifies the result of a planning cycle: whether it changes the plan, and whether that may wait.

use crate::state::change::StateChange;
use crate::state::decisions::Decisions;
use std::sync::Arc;
use tidegate_domain::{
    Alarm, Bps, CycleInput, CycleOutput, EdgeShare, EdgeState, EdgeStatus, MoveKind, Plan, PlannerState,
};

/// The effect of a cycle on the plan.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Urgency {
    /// There is a new plan to publish.
    pub(crate) moved: bool,
    /// The plan must not wait for a canary.
    pub(crate) urgent: bool,
    /// The write may use the reserve of a full store.
    pub(crate) safety: bool,
}

impl Urgency {
    pub(crate) fn of(input: &CycleInput, output: &CycleOutput, change: &StateChange, decisions: &Decisions) -> Self {
        // A plan is urgent if it is unpublished or was changed by observations alone. Adding or expiring an intent is
        // not urgent.
        let unpublished = decisions.published.is_none();
        // While observing, a cycle may start from a newly measured layout instead of the committed plan.
        let has_new_layout = input.fleet.is_observing()
            && output.state.plan.clone().map(|plan| Arc::new(plan).enforced()) != decisions.published;
        let moved =
            output.state.plan != input.state.plan || change.config_change.is_some() || unpublished || has_new_layout;
        let moves = &output.report.moves;
        let is_voluntary = only_scales_down(input, output) || only_shifts_names(input, output);
        let observation_driven = moves.is_empty() && change.intents.is_none() && !is_voluntary;
        let has_safety_move = moves.iter().any(|m| m.kind == MoveKind::Safety)
            || withdraws_an_edge(input, output)
            || undoes_a_lockout(input, output);
        let urgent = unpublished || observation_driven || has_safety_move;
        // Another cell may be waiting for quota from this one to make a safety move, and gets only stored answers. So a
        // change of the cell's state may use the reserve too.
        let needs_reserve = (moved && urgent) || change.cell.is_some();
        let is_automatic = change.reply.is_none();
        // Other commands can wait until the store has space, but data must be able to leave a country at any time.
        // Nor may a full store keep a drill running.
        let safety = (needs_reserve && is_automatic) || change.is_narrowing || change.ended_drill.is_some();
        Self { moved, urgent, safety }
    }
}

/// Whether the new plan differs from the old one only by having fewer replicas.
fn only_scales_down(input: &CycleInput, output: &CycleOutput) -> bool {
    let (Some(old), Some(new)) = (&input.state.plan, &output.state.plan) else { return false };
    let lower = new.replicas != old.replicas && new.replicas.iter().all(|r| old.replicas_of(r.pool) >= Some(r.count));
    lower && (&old.splits, &old.excluded_endpoints, &old.dns) == (&new.splits, &new.excluded_endpoints, &new.dns)
}

/// Whether the new plan differs from the old one only in its DNS part, and changes the shares of a name, as a step of a
/// drain or a failback does.
fn only_shifts_names(input: &CycleInput, output: &CycleOutput) -> bool {
    let (Some(old), Some(new)) = (&input.state.plan, &output.state.plan) else { return false };
    old.dns.names != new.dns.names && Plan { dns: old.dns.clone(), ..new.clone() } == *old
}

/// Whether the new plan takes clients off an edge or an address that cannot serve them.
fn withdraws_an_edge(input: &CycleInput, output: &CycleOutput) -> bool {
    let (Some(old), Some(new)) = (&input.state.plan, &output.state.plan) else { return false };
    let excludes_address = new.dns.excluded_targets.iter().any(|target| !old.dns.excluded_targets.contains(target));
    let is_withdrawn = |before: &EdgeShare, after: &EdgeShare| match after.status {
        EdgeStatus::NoRoute | EdgeStatus::Down | EdgeStatus::Forbidden => {
            after.share < before.share || (before.is_offered() && !after.is_offered())
        }
        EdgeStatus::Usable | EdgeStatus::Drained => false,
    };
    let withdraws_edge = new.dns.names.iter().any(|name| {
        let Some(old_name) = old.dns.name(name.name) else { return false };
        name.edges.iter().any(|after| old_name.edge(after.edge).is_some_and(|before| is_withdrawn(before, after)))
    });
    excludes_address || withdraws_edge
}

/// Whether the new plan is the first to return the users that a step has locked out.
fn undoes_a_lockout(input: &CycleInput, output: &CycleOutput) -> bool {
    let (Some(old), Some(new)) = (&input.state.plan, &output.state.plan) else { return false };
    new.dns.lockouts.iter().any(|lockout| old.dns.lockout(lockout.name).is_none())
}

/// Keeps the output's observations but restores the previous weights.
pub(crate) fn with_previous_weights(input: &CycleInput, output: CycleOutput) -> CycleOutput {
    let CycleOutput { mut state, verdicts, edge_verdicts, mut report, wake } = output;
    let before = &input.state;
    // No agent is asked for the new replicas, so the time that their pods get to become ready has not begun.
    for wanted in state.plan.iter().flat_map(|plan| &plan.replicas) {
        let is_new = before.plan.as_ref().and_then(|plan| plan.replicas_of(wanted.pool)) != Some(wanted.count);
        if is_new && let Some(pool) = state.pools.get_mut(wanted.pool.at()) {
            pool.progress = before.pools.get(wanted.pool.at()).and_then(|pool| pool.progress);
        }
    }
    let state = PlannerState {
        plan: before.plan.clone(),
        ramps: before.ramps.clone(),
        moved: before.moved.clone(),
        forced: before.forced.clone(),
        returning: before.returning.clone(),
        displaced: before.displaced.clone(),
        detours: before.detours.clone(),
        lowered: before.lowered.clone(),
        reversals: before.reversals.clone(),
        edges: EdgeState { steps: before.edges.steps.clone(), ..state.edges },
        ..state
    };
    report.moves.clear();
    CycleOutput { state, verdicts, edge_verdicts, report, wake }
}

/// Keeps the previous plan if the new one differs only in shedding by demand where the load is not known.
pub(crate) fn keep_measured_shed(input: &CycleInput, output: &mut CycleOutput) {
    let (Some(old), Some(new)) = (&input.state.plan, &mut output.state.plan) else { return };
    if old.measured_shed.iter().all(|entry| input.view.load_of(entry.class, entry.group).is_some()) {
        return;
    }
    let kept = Plan { measured_shed: old.measured_shed.clone(), ..new.clone() };
    if kept != *old {
        return;
    }
    *new = kept;
    output.report.alarms.retain_mut(|alarm| {
        let Alarm::Shedding { class, group, shed } = alarm else { return true };
        if let Some(entry) = old.measured_shed.iter().find(|entry| (entry.class, entry.group) == (*class, *group)) {
            *shed = entry.shed;
        }
        *shed > Bps::ZERO
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_domain::{Mono, Observations, PoolIx, PoolState, Replicas};

    fn state(count: u32, progress: Option<(Mono, u32)>) -> PlannerState {
        let plan = Plan { replicas: vec![Replicas { pool: PoolIx(0), count }], ..Plan::default() };
        let pools = vec![PoolState { progress, ..PoolState::default() }];
        PlannerState { plan: Some(plan), pools, ..PlannerState::default() }
    }

    #[test]
    fn scale_up_that_was_not_published_cannot_stall() {
        let view = Observations::default();
        let input =
            CycleInput { fleet: Arc::default(), mask: Arc::default(), state: state(2, None), view, now: Mono(1) };
        let progress_after = |count| {
            let output = CycleOutput { state: state(count, Some((Mono(1), 1))), ..CycleOutput::default() };
            with_previous_weights(&input, output).state.pools[0].progress
        };
        assert_eq!(progress_after(3), None);
        assert_eq!(progress_after(2), Some((Mono(1), 1)), "these pods were asked for");
    }
}
