//! What the store holds, taken for what stands: at a start, after another server's write, and when this one takes over.
//!
//! Owns the joining of a committed plan with what this server has sensed itself. Refuses to forget the senses: whoever takes
//! over must be able to decide at once.

use crate::controller::Controller;
use crate::protocol::effect::Effect;
use crate::protocol::input::{Candidate, Loaded, Now};
use crate::state::current::Live;
use crate::state::decisions::LastDecision;
use crate::storage::persist;
use std::sync::Arc;
use tidegate_domain::{ClassIx, Fleet, Mask, Pid, Plan, Ramp, RampPhase, State};
use tidegate_store::record::{BlobHash, CommittedPlan, UnderWay};

impl Controller {
    /// Takes what the store holds, and publishes its plan where that is news. Returns the drains whose place is gone.
    pub(crate) fn stand(&mut self, loaded: Loaded, now: Now) -> Vec<u64> {
        let Loaded { end_revision, end, committed, fleet_then, decision_sequence, decision, rollout, trial, .. } =
            loaded;
        self.election.observe_term(loaded.term);
        self.committer.end_revision = end_revision;
        self.out.journal.end = end;
        // A trial has a decision too, and no plan that stands.
        let (tried, sequence) = rollout.as_ref().map_or((0, 0), |r| (r.decision, r.sequence));
        self.decisions.last_decision_sequence = decision_sequence.max(sequence);
        self.rollouts.newest = rollout;
        if let Some(d) = decision.filter(|d| self.decisions.last_decision.as_ref().is_none_or(|l| l.id != d.id)) {
            self.decisions.last_decision =
                Some(LastDecision { id: d.id, at: d.at, mono: None, summary: d.summary, acked: None });
        }
        let (fleet, mask) = self.configuration(loaded.candidate, loaded.documents);
        let old = self.current.live.as_ref().map(|live| Arc::clone(&live.fleet));
        let stays = self.current.live.as_ref().is_some_and(|l| l.fleet.revision == fleet.revision && l.mask == mask);
        if !stays {
            let gaps = Arc::new(tidegate_planner::gaps(&fleet, &mask));
            self.turn(&Live { fleet: Arc::clone(&fleet), mask, gaps });
        }
        let mut gone = Vec::new();
        // One that knows of a plan, and finds none, fills a store that was emptied.
        self.current.intents_stored = loaded.intents.is_some() || committed.is_some() || self.decisions.generation == 0;
        if let Some(named) = loaded.intents {
            (self.current.intents, gone) = named.resolve(&fleet);
        }
        let sensed = match &old {
            Some(old) if old.revision != fleet.revision => {
                tidegate_planner::carry_over(old, &self.current.state, &fleet)
            }
            Some(_) | None => (*self.current.state).clone(),
        };
        let Some(committed) = committed else {
            self.current.state = Arc::new(sensed);
            return gone;
        };
        let news = self.decisions.published.is_none() || committed.generation != self.decisions.generation || !stays;
        let decision = committed.decision;
        (self.decisions.generation, self.decisions.decision_id) = (committed.generation, decision.max(tried));
        self.decisions.remember(committed.generation, decision);
        let same_fleet = fleet_then.as_ref().is_none_or(|then| then.revision == fleet.revision);
        let state = joined(sensed, committed, fleet_then.as_ref().filter(|_| !same_fleet), &fleet, now);
        self.current.state = Arc::new(state);
        if let Some(plan) = self.current.state.plan.clone().filter(|p| news && same_fleet && p.fleet == fleet.revision)
        {
            // What stood before stands again at once: edges that ask must find the last good plan, not wait for news.
            let plan = Arc::new(plan);
            self.decisions.published = Some(Arc::clone(&plan));
            Arc::make_mut(&mut self.observed.loads).set(&fleet, &plan);
            self.out.push(Effect::Publish { fleet, plan, generation: self.decisions.generation, decision });
        }
        let trial = trial.filter(|_| !self.drives());
        self.rollouts.follow_trial(trial, self.current.fleet(), &mut self.out, now);
        gone
    }

    /// The configuration that goes with a store whose documents are `stored`. One that was emptied has none: then what stands here goes
    /// on, for the candidate is of this server's start, and may permit what was forbidden since.
    fn configuration(&mut self, candidate: Candidate, stored: Option<BlobHash>) -> (Arc<Fleet>, Arc<Mask>) {
        if let Some(live) =
            self.current.live.as_ref().filter(|_| stored.is_none() && !self.current.documents.is_empty())
        {
            self.current.documents_stored = false;
            return (Arc::clone(&live.fleet), Arc::clone(&live.mask));
        }
        let Candidate { fleet, bundle, sources } = candidate;
        let root = persist::root_of(&sources);
        self.current.documents_stored = root.is_some() && root == stored;
        self.current.documents = sources;
        let mask = Arc::new(bundle.mask(&fleet, None).mask);
        (fleet, mask)
    }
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
