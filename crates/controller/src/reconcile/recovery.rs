//! Loads persisted state at startup, after another server writes, and on becoming leader.
//!
//! The committed plan is merged with this server's own observations, so that a new leader can decide immediately.

use crate::policy::Bundle;
use crate::protocol::input::{Candidate, Now};
use crate::state::current::Current;
use crate::state::decisions::{Decisions, LastDecision};
use crate::storage::persist;
use std::sync::Arc;
use tidegate_domain::{ClassIx, EdgeState, Fleet, PidState, Plan, PlannerState, PolicyMask, Ramp, RampPhase};
use tidegate_store::record::{BlobHash, CommittedPlan, CommittedRamp, Decision, NamedIntents, Rollout};

/// Chooses the configuration to run, given the root hash of the stored documents. A wiped store has none. The active
/// configuration then stays, because the candidate dates from this server's start and may permit more.
pub(crate) fn configuration(
    current: &mut Current,
    candidate: Candidate,
    stored: Option<BlobHash>,
) -> (Arc<Fleet>, Arc<Bundle>, Arc<PolicyMask>) {
    if stored.is_none()
        && !current.documents.is_empty()
        && let Some(live) = &current.live
    {
        current.documents_stored = false;
        return (Arc::clone(&live.whole), Arc::clone(&live.bundle), Arc::clone(&live.mask));
    }
    let Candidate { fleet, bundle, sources } = candidate;
    // A follower comes here for every new plan, so it hashes and evaluates only what has changed.
    let same_documents = current.documents == sources;
    if !same_documents || current.documents_root.is_none() {
        current.documents_root = persist::root_of(&sources);
    }
    current.documents_stored = stored.is_some() && current.documents_root == stored;
    current.documents = sources;
    // A question that the policy failed to answer is asked again, because the failure may have passed.
    let is_reusable = |mask: &PolicyMask| mask.bundle == bundle.hash() && mask.unanswered.is_empty();
    let mask = match &current.live {
        Some(live) if same_documents && live.whole == fleet && is_reusable(&live.mask) => Arc::clone(&live.mask),
        Some(_) | None => Arc::new(bundle.mask(&fleet, None).mask),
    };
    (fleet, bundle, mask)
}

/// Restores the newest decision. Returns the ID of the newest canary's decision, or 0.
pub(crate) fn restore_decision(
    decisions: &mut Decisions,
    decision: Option<Decision>,
    decision_sequence: u64,
    rollout: Option<&Rollout>,
) -> u64 {
    // A canary has a decision too, but no committed plan.
    let (canary_decision, sequence) = rollout.map_or((0, 0), |r| (r.decision, r.sequence));
    decisions.last_decision_sequence = decision_sequence.max(sequence);
    let known_id = decisions.last_decision.as_ref().map(|last| last.id);
    if let Some(stored) = decision
        && known_id != Some(stored.id)
    {
        decisions.last_decision =
            Some(LastDecision { id: stored.id, at: stored.at, mono: None, summary: stored.summary, acked: None });
    }
    canary_decision
}

/// Restores the intents. Returns the IDs of drains whose location the fleet no longer has.
pub(crate) fn restore_intents(
    current: &mut Current,
    stored: Option<NamedIntents>,
    fleet: &Fleet,
    has_plan: bool,
    generation: u64,
) -> Vec<u64> {
    // A server that has seen a plan but finds neither plan nor intents is on a wiped store, and must write its intents
    // again.
    let is_wiped = stored.is_none() && !has_plan && generation > 0;
    current.intents_stored = !is_wiped;
    let Some(named) = stored else { return Vec::new() };
    let (intents, gone) = named.resolve(fleet);
    current.intents = intents;
    gone
}

/// Returns this server's planner state, remapped to `fleet` if it was built for another revision.
pub(crate) fn observed_state(current: &Current, old: Option<&Fleet>, fleet: &Fleet) -> PlannerState {
    match old {
        Some(old) if old.revision != fleet.revision => tidegate_planner::remap_state(old, &current.state, fleet),
        Some(_) | None => (*current.state).clone(),
    }
}

/// Merges a committed plan into the planner's state. Returns the plan if it can be published for `fleet`.
pub(crate) fn restore_plan<'a>(
    current: &'a mut Current,
    observed: PlannerState,
    committed: CommittedPlan,
    committed_fleet: Option<&Fleet>,
    fleet: &Fleet,
    now: Now,
) -> Option<&'a Plan> {
    let same_fleet = committed_fleet.is_none_or(|stored| stored.revision == fleet.revision);
    current.is_stored_plan_assumed = committed_fleet.is_some_and(Fleet::is_observing);
    let plan_fleet = if same_fleet { None } else { committed_fleet };
    let state = merge_committed(observed, committed, plan_fleet, fleet, now);
    current.state = Arc::new(state);
    current.state.plan.as_ref().filter(|p| same_fleet && p.fleet == fleet.revision)
}

/// Merges the committed plan with local observations. `plan_fleet` is set if it differs from the current fleet.
/// Move times are not stored, so a class's waits restart in full unless this server saw its last move.
fn merge_committed(
    observed: PlannerState,
    committed: CommittedPlan,
    plan_fleet: Option<&Fleet>,
    fleet: &Fleet,
    now: Now,
) -> PlannerState {
    let ramp = |r: &CommittedRamp| Ramp {
        class: r.class,
        group: r.group,
        kind: r.kind,
        started: now.mono,
        stepped: now.mono,
        phase: RampPhase::Settling,
        pid: PidState::default(),
    };
    let mut persisted = PlannerState {
        plan: Some(committed.plan),
        returning: committed.returning,
        displaced: committed.displaced,
        ramps: committed.ramps.iter().map(ramp).collect(),
        ..PlannerState::default()
    };
    if let Some(plan_fleet) = plan_fleet {
        persisted = tidegate_planner::remap_state(plan_fleet, &persisted, fleet);
    }
    let PlannerState { plan, returning, displaced, ramps, .. } = persisted;
    let mut moved = vec![Some(now.mono); fleet.classes.len()];
    let mut forced = moved.clone();
    for class in (0..fleet.classes.len()).map(ClassIx::from) {
        if let (Some(seen), Some(committed)) = (&observed.plan, &plan)
            && same_shares(seen, committed, class)
        {
            moved[class.at()] = observed.moved.get(class.at()).copied().unwrap_or(Some(now.mono));
            forced[class.at()] = observed.forced.get(class.at()).copied().unwrap_or(Some(now.mono));
        }
    }
    // A DNS name without a recorded step waits in full before its next one.
    let edges = EdgeState { steps: Vec::new(), ..observed.edges };
    // Another server may have moved the traffic since this one began a detour.
    let detours = Vec::new();
    PlannerState { plan, returning, displaced, detours, ramps, moved, forced, edges, ..observed }
}

/// Whether a class has the same splits in both plans.
fn same_shares(a: &Plan, b: &Plan, class: ClassIx) -> bool {
    let range = |plan: &Plan| {
        plan.splits.partition_point(|s| s.class < class)..plan.splits.partition_point(|s| s.class <= class)
    };
    a.fleet == b.fleet && a.splits[range(a)] == b.splits[range(b)]
}
