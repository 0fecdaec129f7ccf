//! Takes stored state into use: at startup, after a write, and on becoming the leader.

use super::Controller;
use crate::protocol::effect::Effect;
use crate::protocol::input::{LoadedState, Now};
use crate::reconcile::recovery;
use crate::state::current::{ActiveConfig, own_part};
use std::sync::Arc;
use tidegate_cells::{CellState, Inbox, Phase};
use tidegate_domain::{Fleet, Plan, RestoreLimits, Serving};
use tidegate_store::record::{EventKind, Recorder};

impl Controller {
    pub(super) fn load(&mut self, loaded: LoadedState, now: Now) {
        if self.current.live.is_some() {
            return;
        }
        self.observed.cells.since = now.mono;
        let term = loaded.term;
        let version = loaded.version.clone();
        let orphaned_drains = self.apply_loaded(loaded, now);
        self.out.note(now, "server", "", EventKind::Started { version });
        if self.election.is_standalone() {
            self.take_term("server", term + 1, &orphaned_drains, now);
        }
        self.schedule.mark_dirty();
    }

    /// Applies another server's write. A leader ignores this: it knows its own writes, and learns of others' through
    /// write conflicts.
    pub(super) fn on_followed(&mut self, loaded: LoadedState, now: Now) {
        let is_outdated = loaded.committed.as_ref().is_some_and(|c| c.generation < self.decisions.generation);
        if self.current.live.is_none() || self.is_leader() || is_outdated {
            return;
        }
        self.apply_loaded(loaded, now);
        self.schedule.mark_dirty();
    }

    /// Applies persisted state and publishes its plan if it is new. Returns the drains whose location no longer exists.
    pub(super) fn apply_loaded(&mut self, loaded: LoadedState, now: Now) -> Vec<u64> {
        self.election.observe_term(loaded.term);
        self.committer.end_revision = loaded.end_revision;
        self.out.journal.end = loaded.end;
        // Another leader may have pruned the values that this server stored last.
        self.decisions.recorder = Recorder::default();
        let LoadedState { committed, committed_fleet, decision, decision_sequence, rollout, canary, .. } = loaded;
        let known_id = self.decisions.last_decision.as_ref().map(|last| last.id);
        let is_known_decision = decision.as_ref().is_some_and(|stored| Some(stored.id) == known_id);
        let canary_decision =
            recovery::restore_decision(&mut self.decisions, decision, decision_sequence, rollout.as_ref());
        self.rollouts.newest = rollout;
        let (whole, bundle, mask) = recovery::configuration(&mut self.current, loaded.candidate, loaded.documents);
        if let Some(identity) = &self.cell.identity {
            let has_cells = !whole.cells.is_empty();
            let cell = CellState::load(loaded.cell, &identity.cell, has_cells, loaded.store_incarnation);
            self.set_cell(Arc::new(cell));
        }
        // The plan of a backup predates these limits. The first cycle replaces it if it breaks them.
        let has_restore_limits = !RestoreLimits::among(bundle.files()).is_empty();
        let fleet = own_part(&whole, &mask, self.current.cell.as_deref());
        let old = self.current.live.as_ref().map(|live| Arc::clone(&live.fleet));
        // A deny narrows the classes without a new revision, so equal revisions do not prove that the fleet is the
        // same.
        let unchanged = self.current.live.as_ref().is_some_and(|live| {
            live.fleet.has_same_configuration(&fleet) && live.fleet.classes == fleet.classes && live.mask == mask
        });
        if !unchanged {
            let gaps = Arc::new(tidegate_planner::declared_gaps(&whole, &mask));
            self.switch_config(&ActiveConfig { fleet: Arc::clone(&fleet), whole, bundle, mask, gaps });
        }
        if !is_known_decision && let Some(input) = &loaded.decision_input {
            Arc::make_mut(&mut self.observed.economy).recall(&fleet, input, now.wall);
        }
        let has_plan = committed.is_some();
        let generation = self.decisions.generation;
        let orphaned_drains =
            recovery::restore_intents(&mut self.current, loaded.intents, &fleet, has_plan, generation);
        let observed_state = recovery::observed_state(&self.current, old.as_deref(), &fleet);
        let Some(committed) = committed else {
            self.current.state = Arc::new(observed_state);
            return orphaned_drains;
        };
        let is_new =
            self.decisions.published.is_none() || committed.generation != self.decisions.generation || !unchanged;
        let may_publish = self.current.cell.as_ref().is_none_or(|cell| cell.may_publish());
        let decision = committed.decision;
        self.decisions.generation = committed.generation;
        self.decisions.decision_id = decision.max(canary_decision);
        self.decisions.remember_decision(committed.generation, decision);
        let plan =
            recovery::restore_plan(&mut self.current, observed_state, committed, committed_fleet.as_ref(), &fleet, now);
        if let Some(plan) = &plan {
            self.observed.clusters.set_plan(&fleet, plan, now.mono);
        }
        if is_new
            && may_publish
            && let Some(plan) = plan
            && !(has_restore_limits && uses_forbidden_country(&fleet, plan))
        {
            // Publish immediately, so that connecting edges get the last good plan without waiting for a change.
            let plan = Arc::new(plan.clone()).enforced();
            Arc::make_mut(&mut self.observed.loads).set_plan(&fleet, &plan);
            self.decisions.publish(fleet, plan, decision, &mut self.out);
        }
        let serves_remote_canary = !self.is_leader() && self.decisions.published.is_some();
        let canary = if serves_remote_canary { canary } else { None };
        self.rollouts.follow_canary(canary, self.current.fleet(), &mut self.out, now);
        orphaned_drains
    }

    pub(super) fn set_cell(&mut self, cell: Arc<CellState>) {
        if !cell.may_publish() {
            self.decisions.published = None;
        }
        if cell.phase == Phase::Standalone {
            // The fleet has no cells. Gossip from former cells must not be merged if cells are declared again.
            self.observed.cells.inbox = Inbox::default();
        }
        self.current.cell = Some(cell);
    }

    /// Switches to another fleet or mask, carrying over what was learned under the previous one.
    pub(super) fn switch_config(&mut self, new: &ActiveConfig) {
        self.out.push(Effect::Targets(new.probed_fleet()));
        self.schedule.set_fleet_size(new.fleet.endpoints.len());
        let old = self.current.live.replace(new.clone());
        self.observed.reindex(old.as_ref().map(|old| &*old.fleet), &new.fleet, &new.bundle);
        if let Some(old) = old {
            self.findings.reindex(&old.fleet, &new.fleet);
        }
    }
}

fn uses_forbidden_country(fleet: &Fleet, plan: &Plan) -> bool {
    plan.splits.iter().filter(|split| split.serving != Serving::WrongJurisdiction).any(|split| {
        let mut regions = split.receivers().chain(split.spill.iter().flatten().copied());
        !fleet.permits_group(split.class, split.group) || regions.any(|region| !fleet.permits(split.class, region))
    })
}
