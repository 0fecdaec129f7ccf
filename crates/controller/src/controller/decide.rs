//! Runs one planning cycle, and chooses whether its result is written, held back or refused.

use super::Controller;
use crate::protocol::effect::{Denial, DenialKind};
use crate::protocol::input::Now;
use crate::reconcile::cell;
use crate::reconcile::cycle::{Urgency, keep_measured_shed, with_previous_weights};
use crate::reconcile::recorded_input::drop_unused_measurements;
use crate::reconcile::transaction::CycleOutcome;
use crate::state::change::StateChange;
use crate::state::current::ActiveConfig;
use crate::state::stages::CanaryEvent;
use tidegate_domain::{Alarm, CycleInput, CycleOutput};
use tidegate_planner::health::shared_fault;

impl Controller {
    /// Runs one cycle with the change applied and writes the result.
    pub(super) fn decide(&mut self, mut change: StateChange, now: Now) {
        let Some(old) = self.current.live.clone() else { return };
        if let Err(denial) = cell::complete(self.context(), &mut change, now) {
            if let Some((requester, _)) = change.reply {
                self.refuse(&requester, denial, now);
            }
            return;
        }
        let (mut input, live) = self.context().cycle_input(&old, &change, now);
        let reconfigures = change.config_change.is_some();
        self.save_measurements(&input.view, reconfigures, now);
        // `authorize` consumes the output, which is needed again if the plan is refused. Refusals are rare, so the
        // cycle is then run a second time, instead of copying every output.
        let cycle = || tidegate_planner::cycle(&input);
        self.schedule.mark_cycled(now);
        if !self.may_publish(&change) {
            let output = cycle();
            return self.keep_weights(change, live, input, output, now);
        }
        let mut output = match tidegate_planner::authorize(&input, cycle()) {
            Ok(authorized) => authorized.into_inner(),
            Err(refusal) => return self.not_authorised(change, &input, cycle(), refusal.to_string(), now),
        };
        // A server that has just started would shed by the declared demand until it knows the load.
        let is_plain_cycle = !reconfigures && change.intents.is_none() && change.cell.is_none();
        if is_plain_cycle && self.decisions.published.is_some() && self.observed.demand.is_starting(now.mono) {
            keep_measured_shed(&input, &mut output);
        }
        let Urgency { moved, urgent, safety } = Urgency::of(&input, &output, &change, &self.decisions);
        // Non-urgent automatic moves wait a few seconds for a running canary, because they would end it.
        let can_wait = !urgent && change.intents.is_none() && self.rollouts.canary.is_some();
        let is_automatic_move = moved && change.reply.is_none();
        if is_automatic_move && urgent && self.forget_canary_failures() {
            // A move that does not depend on those failures is made now, and ends the canary by itself.
            self.decide(change, now);
            if self.committer.pending.is_none() {
                self.on_canary_event(CanaryEvent::Worse, "they fail where a prober reports a failure too", now);
            }
            return;
        }
        if is_automatic_move && (can_wait || self.committer.backoff.is_active(safety, now)) {
            // Verdicts advance while the weights wait. The committer has already counted a move held by backoff.
            let change = if can_wait { change } else { StateChange::default() };
            return self.keep_weights(change, live, input, output, now);
        }
        if !moved && change.intents.is_none() && change.cell.is_none() {
            self.adopt(output, now);
            return self.flush(now);
        }
        if moved {
            drop_unused_measurements(&mut input, &output);
        }
        self.write(change, CycleOutcome { live, input, output, moved, safety, canary_edge: None }, now);
    }

    /// Drops the failures of a canary's requests, which its configuration may cause. Returns whether there were any.
    fn forget_canary_failures(&mut self) -> bool {
        let canary = self.rollouts.canary.as_ref();
        canary.is_some_and(|canary| self.observed.signals.forget_failures(&canary.config.row.edge))
    }

    /// Whether plans may be published once `change` is applied. A cell that has not finished joining may not know of a
    /// deny or a quota, so its plans are not.
    fn may_publish(&self, change: &StateChange) -> bool {
        let cell = change.cell.as_ref().or(self.current.cell.as_ref());
        cell.is_none_or(|cell| cell.may_publish())
    }

    /// Advances the verdicts and stores the cell's state, if it has changed, without a new plan.
    fn keep_weights(
        &mut self,
        change: StateChange,
        live: ActiveConfig,
        input: CycleInput,
        output: CycleOutput,
        now: Now,
    ) {
        let mut output = with_previous_weights(&input, output);
        if !self.may_publish(&change) {
            // The alarms describe the plan of this cycle, which no edge will get, so they would be false.
            output.report.alarms.clear();
        }
        if change.cell.is_none() {
            return self.adopt(output, now);
        }
        self.write(change, CycleOutcome { live, input, output, moved: false, safety: true, canary_edge: None }, now);
    }

    /// Handles a plan that failed the checker: a command is rejected, otherwise the current plan stays and an alarm is
    /// raised.
    pub(super) fn not_authorised(
        &mut self,
        change: StateChange,
        input: &CycleInput,
        output: CycleOutput,
        violation: String,
        now: Now,
    ) {
        self.decisions.refused += 1;
        if let Some((requester, _)) = change.reply {
            self.schedule.mark_dirty();
            let remedy = "nothing was changed; try a smaller change, and report this as a bug: the planner and its checker disagree";
            return self.refuse(&requester, Denial::new(DenialKind::Checker, violation, remedy), now);
        }
        let mut held_output = match self.current.live.clone().filter(|live| *live.fleet != *input.fleet) {
            // Another cell's change was refused, and its output has the indexes of a fleet that is not in use.
            Some(live) => {
                let (input, _) = self.context().cycle_input(&live, &StateChange::default(), now);
                with_previous_weights(&input, tidegate_planner::cycle(&input))
            }
            None => with_previous_weights(input, output),
        };
        held_output.report.alarms.push(Alarm::PlanRefused { violation });
        held_output.report.alarms.sort();
        self.adopt(held_output, now);
        self.flush(now);
    }

    /// Updates verdicts without moving traffic, for use while nothing can be persisted.
    pub(super) fn observe_only(&mut self, now: Now) {
        let Some(live) = self.current.live.clone() else { return };
        let (input, _) = self.context().cycle_input(&live, &StateChange::default(), now);
        self.save_measurements(&input.view, false, now);
        let output = tidegate_planner::cycle(&input);
        self.schedule.mark_cycled(now);
        self.adopt(with_previous_weights(&input, output), now);
    }

    /// Makes a cycle's output the current state.
    pub(super) fn adopt(&mut self, output: CycleOutput, now: Now) {
        // Events name the first decision that can reflect them: the one just persisted, or else the next.
        let in_flight = self.committer.pending.as_ref().is_some_and(|p| p.decision.is_some());
        let decision = self.decisions.decision_id + 1 + u64::from(in_flight);
        let has_delays_to_end =
            self.current.fleet().is_some_and(|fleet| shared_fault::has_delays_to_end(fleet, &output.state, now.mono));
        self.schedule.wake = if has_delays_to_end { Some(now.mono) } else { output.wake };
        self.findings.adopt(output, &mut self.current, &self.observed.reports.onsets, decision, &mut self.out, now);
    }
}
