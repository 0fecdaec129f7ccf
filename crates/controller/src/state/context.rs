//! A read-only view of the controller's state, from which requests are validated and planner inputs are built.

use crate::observe::observations::Observers;
use crate::protocol::input::Now;
use crate::state::change::{ConfigSwitch, StateChange};
use crate::state::current::{ActiveConfig, Current};
use crate::state::decisions::Decisions;
use crate::storage::drill_end::EndCause;
use crate::storage::journal::Journal;
use std::sync::Arc;
use tidegate_domain::{CycleInput, Intents, Observations, Scope};
use tidegate_planner::health::shared_fault;

/// The state that a cycle or a request reads.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Context<'a> {
    pub(crate) current: &'a Current,
    pub(crate) decisions: &'a Decisions,
    pub(crate) observed: &'a Observers,
    pub(crate) journal: &'a Journal,
}

impl Context<'_> {
    /// The planner's view of the observations, under `intents`.
    pub(crate) fn view(&self, intents: &Intents, now: Now) -> Observations {
        let mut view = self.whole_view(intents, now);
        if let (Some(fleet), Some(cell)) = (self.current.fleet(), &self.current.cell) {
            self.observed.cells.restrict(&mut view, fleet, cell, self.current.state.plan.as_ref());
        }
        if let Some(ActiveConfig { fleet, mask, .. }) = &self.current.live {
            self.observed.clusters.hide_removed_pods(fleet, &mut view.pods, now.mono);
            tidegate_planner::assume_plan_followed(fleet, mask, &self.current.state, &mut view, now.mono);
        }
        view
    }

    /// Like [`Self::view`], with the capacity and pods of all cells.
    pub(crate) fn whole_view(&self, intents: &Intents, now: Now) -> Observations {
        self.observed.view(self.current.fleet(), intents, self.decisions.is_acknowledged(), now)
    }

    /// The location of the drill that `change` ends because users are harmed. Another cell does not always say why it
    /// ended a drill early, so any such end counts too.
    fn aborted_drill(&self, change: &StateChange, now: Now) -> Option<Scope> {
        let drill = self.current.intents.drains.iter().find(|drain| drain.drill)?;
        let goes_on = change.intents.as_ref()?.drains.iter().any(|drain| drain.id == drill.id);
        if goes_on || change.config_change.is_some() {
            return None;
        }
        let is_aborted = match &change.ended_drill {
            Some(ended) => ended.cause == EndCause::Errors,
            None => drill.is_active(now.wall),
        };
        is_aborted.then_some(drill.scope)
    }

    /// The planner's input with `change` applied, and the configuration that it uses.
    pub(crate) fn cycle_input(&self, old: &ActiveConfig, change: &StateChange, now: Now) -> (CycleInput, ActiveConfig) {
        let mut view = self.whole_view(change.intents.as_ref().unwrap_or(&self.current.intents), now);
        let (live, mut state) = match &change.config_change {
            None => (old.clone(), (*self.current.state).clone()),
            Some(ConfigSwitch { live: new, .. }) => {
                // Until the change is durable, reports still arrive under the current fleet.
                view.reports = self.observed.reports.reindexed(&old.fleet, &new.fleet);
                let mut demand = self.observed.demand.clone();
                demand.reindex(&old.fleet, &new.fleet);
                let economy = self.observed.economy.reindexed(&old.fleet, &new.fleet, &new.bundle);
                view.measured_demand = economy.with_demand(demand.measured(), now.wall);
                view.measured_load = economy.with_load(demand.loads(&new.fleet, now.mono), now.wall);
                view.cost = economy.evaluation.clone();
                // These use the old fleet's indexes, and are measured again within seconds.
                view.traffic.clear();
                view.endpoints.clear();
                view.needed_outliers.clear();
                view.entries = self.observed.entries.view(&new.fleet, now.mono);
                // A lockout names edges by the old fleet's indexes. If those still hold, the next cycle adopts it.
                view.entries.lockouts.clear();
                view.pods = self.observed.clusters.view(&new.fleet, now.mono);
                (new.clone(), tidegate_planner::remap_state(&old.fleet, &self.current.state, &new.fleet))
            }
        };
        shared_fault::end_delays(&live.fleet, &mut state, now.mono);
        view.entries.aborted_drill = self.aborted_drill(change, now);
        if let Some(cell) = change.cell.as_ref().or(self.current.cell.as_ref()) {
            self.observed.cells.restrict(&mut view, &live.fleet, cell, state.plan.as_ref());
        }
        self.observed.clusters.hide_removed_pods(&live.fleet, &mut view.pods, now.mono);
        tidegate_planner::assume_plan_followed(&live.fleet, &live.mask, &state, &mut view, now.mono);
        let mut input =
            CycleInput { fleet: Arc::clone(&live.fleet), mask: Arc::clone(&live.mask), state, view, now: now.mono };
        if old.fleet.is_observing() && !live.fleet.is_observing() {
            tidegate_planner::start_from_pods(&mut input, |_| true);
            // The switch itself moves no healthy traffic: economic moves wait for the dwell time.
            input.state.moved = vec![Some(now.mono); live.fleet.classes.len()];
        }
        (input, live)
    }
}
