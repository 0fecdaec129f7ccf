//! Sends transactions to the store, and applies each one once it is durable.

use super::Controller;
use crate::protocol::effect::{Denial, DenialKind, Effect};
use crate::protocol::input::Now;
use crate::reconcile::cell;
use crate::reconcile::committer::CommitOutcome;
use crate::reconcile::transaction::{self, BlobBatch, CycleOutcome, EncodeFailure, PendingWrite, Transaction, summary};
use crate::state::change::{ConfigSwitch, StateChange};
use crate::state::decisions::DecisionTimes;
use crate::state::stages::CanaryEvent;
use std::sync::Arc;
use tidegate_domain::RolloutStage;

impl Controller {
    pub(super) fn write(&mut self, change: StateChange, outcome: CycleOutcome, now: Now) {
        // Only the promotion of a canary has a requester without a ticket.
        let promotes_canary = change.reply.as_ref().is_some_and(|(requester, _)| requester.ticket.is_none());
        if outcome.moved && !promotes_canary && self.rollouts.canary.is_some() {
            // A new plan goes to all edges, the canary's included, so the canary is ended first. Its edge can return to
            // the common plan without a record, and the rollout's new row is stored with this write.
            let why = summary(&outcome.live, outcome.input.state.plan.as_ref(), &outcome.output);
            self.on_canary_event(CanaryEvent::Overtaken, &why, now);
        }
        match transaction::prepare(self.context(), self.election.term, change, outcome, now) {
            Ok(transaction) => self.send(transaction, now),
            Err(failure) => {
                let EncodeFailure { error, reply, outcome: CycleOutcome { input, output, .. } } = *failure;
                self.committer.hold_all(now);
                let violation = format!("the decision cannot be recorded: {error}");
                self.not_authorised(StateChange { reply, ..StateChange::default() }, &input, output, violation, now);
            }
        }
    }

    /// Writes queued events when there is nothing else to write.
    pub(super) fn flush(&mut self, now: Now) {
        if self.out.journal.is_empty() || self.committer.pending.is_some() || self.committer.backoff.ordinary(now) {
            return;
        }
        let draft = self.out.journal.draft(now, Vec::new());
        self.send(Transaction { draft, blobs: BlobBatch::default(), pending: PendingWrite::default() }, now);
    }

    /// Adds the unsaved rollout rows to a transaction and sends it to the store.
    pub(super) fn send(&mut self, mut transaction: Transaction, now: Now) {
        let PendingWrite { rows, documents, .. } = &mut transaction.pending;
        let rows = self.rollouts.config_rows(rows, *documents, self.context(), now);
        self.committer.send(transaction, rows, &self.election, &mut self.out, now);
    }

    pub(super) fn finish_write(&mut self, result: Option<CommitOutcome>, now: Now) {
        let Some(result) = result else { return };
        match result {
            CommitOutcome::Committed(pending) => self.on_persisted(pending, now),
            CommitOutcome::Conflict(pending) => self.on_write_conflict(pending, now),
            CommitOutcome::Rejected(Some((requester, denial))) => self.refuse(&requester, denial, now),
            CommitOutcome::Rejected(None) | CommitOutcome::Unknown => {}
        }
        self.schedule.mark_dirty();
    }

    /// Applies a write that is now durable.
    fn on_persisted(&mut self, pending: PendingWrite, now: Now) {
        self.out.journal.on_persisted(pending.end);
        self.current.documents_stored |= pending.documents;
        if let Some(recorder) = pending.recorder {
            self.decisions.recorder = recorder;
        }
        self.rollouts.on_persisted(&pending.rows);
        self.out.extend(pending.notifications.into_iter().map(Effect::Notify));
        let has_newer_observations = pending.observed_since && pending.config_change.is_none();
        if let Some(ConfigSwitch { live: new, documents }) = pending.config_change {
            self.current.documents = documents;
            self.current.documents_root = None;
            self.switch_config(&new);
            // The next publication goes to all edges, including the canary.
            self.rollouts.canary = None;
            // A deny also switches the fleet, but has no rollout, and must not be counted as one.
            if pending.rows.iter().any(|row| row.stage == RolloutStage::Complete) {
                self.rollouts.completed += 1;
            }
        }
        if let (Some(after), Some(before)) = (pending.cell, &self.current.cell) {
            cell::announce(before, &after, &mut self.out, now);
            self.set_cell(after);
        }
        if let Some(intents) = pending.intents {
            self.current.intents = intents;
            self.current.intents_stored = true;
        }
        if let (Some(canary), Some(decision)) = (pending.canary, &pending.decision) {
            let fleet = self.current.fleet();
            self.decisions.decision_id = decision.id;
            self.decisions.last_decision_sequence = pending.end.sequence;
            self.rollouts.begin_canary(*canary, decision, fleet, &self.observed.window, &mut self.out, now);
        }
        if let Some(mut output) = pending.output {
            let plan = output.state.plan.clone();
            if has_newer_observations {
                output = self.findings.with_newer_observations(output, &self.current.state, self.schedule.wake);
            }
            self.adopt(output, now);
            if let (Some(decision), Some(plan), Some(live)) = (pending.decision, plan, &self.current.live) {
                Arc::make_mut(&mut self.observed.loads).set_plan(&live.fleet, &plan);
                self.observed.clusters.set_plan(&live.fleet, &plan, now.mono);
                let fleet = Arc::clone(&live.fleet);
                let times = DecisionTimes { sequence: pending.end.sequence, cycled: pending.cycled };
                self.decisions.on_committed(&decision, fleet, Arc::new(plan), times, &mut self.out, now);
            }
        }
        if let Some((requester, answer)) = pending.reply {
            requester.grant(answer, &mut self.out);
        }
    }

    /// Handles a write by another server: steps down, or stops permanently if this server was standalone.
    fn on_write_conflict(&mut self, pending: PendingWrite, now: Now) {
        if !self.election.is_standalone() {
            return self.step_down(Some(pending), now);
        }
        let why = "another server has written to this store: this one has lost its term and stops deciding";
        self.election.stopped = true;
        let denial = Denial::new(DenialKind::Unavailable, why, "send the request to the other server");
        self.deny_all(Some(pending), &denial);
        self.out.push(Effect::Stop { why: why.to_owned() });
    }
}
