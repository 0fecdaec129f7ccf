//! What the store holds, taken for what stands: at a start, after another server's write, and when this one takes over.
//!
//! Owns the joining of a committed plan with what this server has sensed itself. Refuses to forget the senses: whoever takes
//! over must be able to decide at once.

use crate::protocol::input::{Candidate, Now};
use crate::state::current::Current;
use crate::state::decisions::{Decisions, LastDecision};
use crate::storage::persist;
use std::sync::Arc;
use tidegate_domain::{ClassIx, Fleet, Mask, Pid, Plan, Ramp, RampPhase, State};
use tidegate_store::record::{BlobHash, CommittedPlan, Decision, NamedIntents, Rollout, UnderWay};

/// The configuration that goes with a store whose documents are `stored`. One that was emptied has none: then what stands here goes
/// on, for the candidate is of this server's start, and may permit what was forbidden since.
pub(crate) fn configuration(
    current: &mut Current,
    candidate: Candidate,
    stored: Option<BlobHash>,
) -> (Arc<Fleet>, Arc<Mask>) {
    if let Some(live) = current.live.as_ref().filter(|_| stored.is_none() && !current.documents.is_empty()) {
        current.documents_stored = false;
        return (Arc::clone(&live.fleet), Arc::clone(&live.mask));
    }
    let Candidate { fleet, bundle, sources } = candidate;
    let root = persist::root_of(&sources);
    current.documents_stored = root.is_some() && root == stored;
    current.documents = sources;
    let mask = Arc::new(bundle.mask(&fleet, None).mask);
    (fleet, mask)
}

/// Restores the newest decision. Returns the ID of the newest canary's decision, or 0.
pub(crate) fn restore_decision(
    decisions: &mut Decisions,
    decision: Option<Decision>,
    decision_sequence: u64,
    rollout: Option<&Rollout>,
) -> u64 {
    // A trial has a decision too, and no plan that stands.
    let (tried, sequence) = rollout.map_or((0, 0), |r| (r.decision, r.sequence));
    decisions.last_decision_sequence = decision_sequence.max(sequence);
    if let Some(d) = decision.filter(|d| decisions.last_decision.as_ref().is_none_or(|l| l.id != d.id)) {
        decisions.last_decision =
            Some(LastDecision { id: d.id, at: d.at, mono: None, summary: d.summary, acked: None });
    }
    tried
}

/// Restores the intents. Returns the IDs of drains whose location the fleet no longer has.
pub(crate) fn restore_intents(
    current: &mut Current,
    stored: Option<NamedIntents>,
    fleet: &Fleet,
    has_plan: bool,
    generation: u64,
) -> Vec<u64> {
    let mut gone = Vec::new();
    // One that knows of a plan, and finds none, fills a store that was emptied.
    current.intents_stored = stored.is_some() || has_plan || generation == 0;
    if let Some(named) = stored {
        (current.intents, gone) = named.resolve(fleet);
    }
    gone
}

/// Merges a committed plan into the planner's state. Returns the plan if it can be published for `fleet`.
pub(crate) fn restore_plan<'a>(
    current: &'a mut Current,
    sensed: State,
    committed: CommittedPlan,
    fleet_then: Option<&Fleet>,
    fleet: &Fleet,
    now: Now,
) -> Option<&'a Plan> {
    let same_fleet = fleet_then.is_none_or(|then| then.revision == fleet.revision);
    let state = joined(sensed, committed, fleet_then.filter(|_| !same_fleet), fleet, now);
    current.state = Arc::new(state);
    current.state.plan.as_ref().filter(|p| same_fleet && p.fleet == fleet.revision)
}

/// The committed plan and what belongs to it, beside what was sensed here. `then` is the fleet that it was made for, where
/// that is another one. When a class last moved is known to whoever saw it move: else every wait starts again, in full.
fn joined(sensed: State, committed: CommittedPlan, then: Option<&Fleet>, fleet: &Fleet, now: Now) -> State {
    let ramp = |r: &UnderWay| Ramp {
        class: r.class,
        group: r.group,
        kind: r.kind,
        started: now.mono,
        stepped: now.mono,
        phase: RampPhase::Settling,
        pid: Pid::default(),
    };
    let mut stood = State {
        plan: Some(committed.plan),
        returning: committed.returning,
        displaced: committed.displaced,
        ramps: committed.ramps.iter().map(ramp).collect(),
        ..State::default()
    };
    if let Some(then) = then {
        stood = tidegate_planner::carry_over(then, &stood, fleet);
    }
    let State { plan, returning, displaced, ramps, .. } = stood;
    let moved = (0..fleet.classes.len()).map(ClassIx::from).map(|class| {
        let stays = sensed.plan.as_ref().zip(plan.as_ref()).is_some_and(|(was, is)| same_shares(was, is, class));
        let known = sensed.moved.get(class.at()).copied().filter(|_| stays);
        let forced = sensed.forced.get(class.at()).copied().filter(|_| stays);
        (known.unwrap_or(Some(now.mono)), forced.unwrap_or(Some(now.mono)))
    });
    let (moved, forced) = moved.unzip();
    State { plan, returning, displaced, ramps, moved, forced, ..sensed }
}

/// Whether a class has the same splits in both plans.
fn same_shares(a: &Plan, b: &Plan, class: ClassIx) -> bool {
    let of = |plan: &Plan| {
        plan.splits.partition_point(|s| s.class < class)..plan.splits.partition_point(|s| s.class <= class)
    };
    a.fleet == b.fleet && a.splits[of(a)] == b.splits[of(b)]
}
