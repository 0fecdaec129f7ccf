//! The controller's state and its two entry points: `handle` applies inputs and `step` decides.

mod commands;

use crate::observe::economy::Economy;
use crate::observe::observations::Observers;
use crate::protocol::effect::{Denial, DenialKind, Effect, ServerIdentity};
use crate::protocol::input::{
    CampaignResult, CanaryEdgeState, Input, LoadEvent, LoadedState, Now, StoreState, WriteResult,
};
use crate::reconcile::cell::{self, CellSync};
use crate::reconcile::committer::{CommitOutcome, Committer, NextStep};
use crate::reconcile::cycle::{Urgency, with_previous_weights};
use crate::reconcile::election::{Election, Takeover};
use crate::reconcile::findings::Findings;
use crate::reconcile::rollouts::Rollouts;
use crate::reconcile::transaction::{self, BlobBatch, CycleOutcome, EncodeFailure, PendingWrite, Transaction, summary};
use crate::reconcile::{overrides, recovery, reload};
use crate::state::change::{CommandQueue, ConfigSwitch, Requester, StateChange};
use crate::state::context::Context;
use crate::state::current::{ActiveConfig, Current, own_part};
use crate::state::decisions::Decisions;
use crate::state::model::{CellSnapshot, Model};
use crate::state::schedule::Schedule;
use crate::state::stages::CanaryEvent;
use crate::storage::outbox::Outbox;
use std::sync::Arc;
use tidegate_cells::global::GlobalError;
use tidegate_cells::{CellState, Head, Inbox, Phase};
use tidegate_domain::{Alarm, CycleInput, CycleOutput, Fleet, Millis, Mono, RolloutStage};
use tidegate_planner::cost::CostInput;
use tidegate_store::record::{EventKind, LeaderRow};

/// The state machine that owns all decided state.
#[derive(Debug, Default)]
pub struct Controller {
    current: Current,
    decisions: Decisions,
    observed: Observers,
    schedule: Schedule,
    election: Election,
    committer: Committer,
    /// Submitted configurations and the running canary.
    rollouts: Rollouts,
    findings: Findings,
    cell: CellSync,
    commands: CommandQueue,
    out: Outbox,
}

impl Controller {
    /// Creates an empty controller that serves nothing until `Input::Loaded`.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a controller for a shared store. It starts as a follower.
    #[must_use]
    pub fn clustered(me: ServerIdentity) -> Self {
        let mut follower = Self { election: Election::follower(me), ..Self::default() };
        follower.out.journal.abandon();
        follower
    }

    /// Makes this the controller of `server` in the cell `name`.
    #[must_use]
    pub fn in_cell(mut self, name: &str, server: &str) -> Self {
        self.cell.names = Some((name.to_owned(), server.to_owned()));
        self
    }

    /// Applies one input without deciding. Call [`Self::step`] once after all ready inputs.
    pub fn handle(&mut self, input: Input, now: Now) -> Vec<Effect> {
        match input {
            Input::Loaded(loaded) => self.load(*loaded, now),
            Input::Report(report) => {
                if let Some(live) = &self.current.live {
                    self.schedule.dirty |= self.observed.reports.record(&live.fleet, report, now.mono) == Ok(true);
                }
            }
            Input::Cluster(update) => self.observed.clusters.update(update, now.mono),
            Input::Volumes(holders) => self.schedule.dirty |= self.observed.clusters.set_holders(holders),
            Input::Readings(readings) => {
                if let Some(fleet) = self.current.fleet() {
                    self.schedule.dirty |= self.observed.apply_readings(fleet, &readings, now);
                }
            }
            Input::CostState(saved) => {
                if let Some(fleet) = self.current.fleet() {
                    self.observed.restore_cost_state(fleet, &saved);
                }
            }
            Input::HealthQuery(failing) => self.schedule.dirty |= self.observed.signals.record_query(failing, now.mono),
            Input::Load(load) => self.load_report(None, &load, now.mono),
            Input::RemoteLoad { server, at, load } => self.load_report(Some(&server), &load, at.min(now.mono)),
            Input::Command { ticket, by, reason, command } => {
                let requester = Requester { ticket: Some(ticket), by, reason, description: command.description() };
                self.enqueue(requester, command, now);
            }
            Input::Refused { by, reason, request, why } => {
                self.out.note(now, &by, &reason, EventKind::Refused { request, why });
            }
            Input::Joined { vantage } => {
                self.out.note(now, vantage.as_str(), "", EventKind::ProberJoined { vantage: vantage.clone() });
            }
            Input::EvictionNotice { by, reason, endpoint, duration } => {
                self.out.note(now, &by, &reason, eviction_notice(&by, &endpoint, duration));
            }
            Input::Finding { about, finding, evidence } => {
                self.out.note(now, "server", "", EventKind::FindingChanged { about, finding, active: true, evidence });
            }
            Input::Stored { number, answer } => {
                let result = self.committer.on_write_result(number, answer, &mut self.commands, &mut self.out, now);
                self.finish_write(result, now);
            }
            Input::Head { number, head } => {
                let result =
                    self.committer.on_head_read(number, &head, self.election.is_standalone(), &mut self.out, now);
                self.finish_write(result, now);
            }
            Input::Nacked { node, resource_type, generation, message } => {
                self.nacked(node, resource_type, generation, message, now);
            }
            Input::Members(reachable) => self.on_members(reachable, now),
            Input::Progress { generation, acked, outstanding } => {
                self.decisions.on_progress(generation, acked, &outstanding, &mut self.out, now)
            }
            Input::Canary { id, state } => self.on_canary_edge_state(id, state, now),
            Input::Followed(loaded) => self.on_followed(*loaded, now),
            Input::Leader { revision, leader } => self.election.on_leader_row(revision, leader, now),
            Input::CampaignResult(answer) => self.on_campaign_result(answer, now),
            Input::StoreHealth(store) => self.on_store_health(store),
            Input::HeartbeatResult { number, answer } => self.on_heartbeat_result(number, &answer, now),
            Input::Cell(input) => self.schedule.dirty |= self.observed.cells.record(input, now.mono),
            Input::HeadCommitted { number, result } => self.on_head_committed(number, result, now),
            Input::Tick => {}
        }
        self.out.take()
    }

    fn on_members(&mut self, reachable: Vec<String>, now: Now) {
        let empty = Fleet::default();
        let fleet = self.current.fleet().unwrap_or(&empty);
        self.schedule.dirty |= self.observed.members.update(fleet, reachable, now.mono);
    }

    /// Runs one decision and returns its effects. Decides nothing while a write is in flight.
    pub fn step(&mut self, now: Now) -> Vec<Effect> {
        if self.current.live.is_some() && !self.election.stopped {
            if self.schedule.due(now)
                && let Some(live) = &self.current.live
            {
                self.observed.refresh(&live.fleet, &self.current.state.passive_failures, now.mono);
            }
            self.election.run_election(&self.observed.reports, &self.schedule, &mut self.out, now);
            self.update_costs(now);
            self.advance(now);
            if let Some(cell) = &self.current.cell {
                self.cell.answer(cell, &mut self.out, now);
            }
            if let (Some(fleet), Some(plan)) = (self.current.fleet(), &self.decisions.published) {
                self.observed.note_drains(fleet, plan, &self.current.intents, self.decisions.is_acknowledged(), now);
            }
        }
        self.out.take()
    }

    /// When to call `step` if no input arrives. `None` means that only an input can make progress.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Mono> {
        self.current.live.as_ref().filter(|_| !self.election.stopped)?;
        let next = match &self.committer.pending {
            Some(pending) => pending.next_deadline(self.schedule.next_cycle()),
            // A command is queued, so the next step is due immediately.
            None if !self.commands.is_empty() => self.schedule.cycled,
            None => self.schedule.next_cycle(),
        };
        let cost_evaluation_at = self.next_cost_evaluation().map(|at| at.max(self.schedule.cycled));
        [Some(next), self.election.election_deadline(), cost_evaluation_at].into_iter().flatten().min()
    }

    /// Returns the read snapshot, or `None` before the store is loaded.
    #[must_use]
    pub fn model(&self) -> Option<Model> {
        let live = self.current.live.as_ref()?;
        Some(Model {
            fleet: Arc::clone(&live.fleet),
            whole_fleet: Arc::clone(&live.whole),
            cell: self.current.cell.as_ref().map(|state| CellSnapshot {
                state: Arc::clone(state),
                heard: self.observed.cells.heard.clone(),
                since: self.observed.cells.since,
                agreeing: self.observed.cells.agreeing(state, self.schedule.cycled),
            }),
            bundle: Arc::clone(&live.bundle),
            mask: Arc::clone(&live.mask),
            plan: self.decisions.published.clone(),
            generation: self.decisions.generation,
            term: self.election.term,
            is_leader: self.is_leader(),
            leader: self.leader(),
            state: Arc::clone(&self.current.state),
            verdicts: Arc::clone(&self.findings.verdicts),
            report: Arc::clone(&self.findings.report),
            reports: Arc::new(self.observed.reports.newest.clone()),
            edge_measurements: Arc::clone(&self.findings.edge_measurements),
            pods: Arc::clone(&self.findings.pods),
            economy: Arc::clone(&self.observed.economy),
            loads: Arc::clone(&self.observed.loads),
            intents: Arc::new(self.current.intents.clone()),
            decision: self.decisions.last_decision.clone(),
            rollout: self.rollouts.newest.clone(),
            rollouts: self.rollouts.ended,
            alarms: self.findings.alarms.clone(),
            gaps: Arc::clone(&live.gaps),
            cycled: self.schedule.cycled,
            cycled_at: self.schedule.cycled_at,
            cycles: self.schedule.cycles,
            refused: self.decisions.refused,
            held: self.committer.held,
            superseded: self.decisions.superseded,
            lost_members: self.observed.members.lost(&live.fleet),
            discarded_reports: self.observed.reports.discarded.clone(),
            journal_dropped: self.out.journal.dropped,
            store: self.committer.store.clone(),
        })
    }

    /// Returns market data and cost state without building a whole [`crate::Model`].
    #[must_use]
    pub fn economy(&self) -> &Economy {
        &self.observed.economy
    }

    /// Whether this server makes decisions. A follower serves edges and evaluates health, but rejects commands.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.election.is_leader()
    }

    /// The leader as of the last cycle. `None` if there is none or this server is standalone.
    #[must_use]
    pub fn leader(&self) -> Option<LeaderRow> {
        self.election.leader(&self.schedule)
    }

    fn context(&self) -> Context<'_> {
        Context {
            current: &self.current,
            decisions: &self.decisions,
            observed: &self.observed,
            journal: &self.out.journal,
        }
    }

    /// Applies a load report received by `server` at `at`. `None` means this server.
    fn load_report(&mut self, server: Option<&Arc<str>>, load: &LoadEvent, at: Mono) {
        let Some(live) = &self.current.live else { return };
        let accepted = Arc::make_mut(&mut self.observed.loads).record(server, load, at);
        if let (true, LoadEvent::Reported { edge, group, classes, .. }) = (accepted, load) {
            let until = self.observed.loads.covered_until(edge).unwrap_or(at);
            self.observed.demand.record(&self.observed.names, group, classes, until);
            if !self.rollouts.take_canary_report(load, at) {
                self.observed.window.record(&live.fleet, &self.observed.names, load, at);
                self.schedule.dirty |= self.observed.record_signals(&live.fleet, (edge, group), classes, at);
            }
        }
    }

    /// Journals a rejected xDS resource, and rolls back the canary if its edge rejected it.
    fn nacked(&mut self, node: String, resource_type: String, generation: u64, message: String, now: Now) {
        let version = format!("generation {generation}");
        let canary_decision = self.rollouts.canary_decision(&node);
        let decision = canary_decision.or_else(|| self.decisions.of_generation(generation));
        let detail = format!("{resource_type}: {message}");
        self.out.note_of(now, "edge", decision, EventKind::Nacked { node, resource_type, version, message });
        if canary_decision.is_some() {
            self.on_canary_event(CanaryEvent::Refused, &detail, now);
        }
    }

    /// When the next cost evaluation is due. `None` if there is nothing to evaluate, or a write in flight may change
    /// the plan.
    fn next_cost_evaluation(&self) -> Option<Mono> {
        self.current.live.as_ref()?.fleet.economics.as_ref()?;
        (self.current.state.plan.is_some() && self.committer.pending.is_none()).then_some(self.observed.economy.next)
    }

    /// Expires eviction notices and evaluates cost if that is due.
    fn update_costs(&mut self, now: Now) {
        let Some(live) = self.current.live.clone() else { return };
        self.schedule.dirty |= self.observed.expire_notices(&live.fleet, now);
        let due = self.next_cost_evaluation().filter(|at| *at <= now.mono);
        let (Some(due), Some(economics)) = (due, &live.fleet.economics) else { return };
        let view = self.context().view(&self.current.intents, now);
        let tick = economics.tick;
        let fleet = &live.fleet;
        let mask = &live.mask;
        let state = &self.current.state;
        let input = CostInput { fleet, mask, state, view: &view, quotes: &[], policy: None, now: now.mono };
        Arc::make_mut(&mut self.observed.economy).tick(input, &live.bundle, due, tick, now);
        self.schedule.mark_dirty();
    }

    fn advance(&mut self, now: Now) {
        if !self.is_leader() {
            self.rollouts.expire_remote_canary(&mut self.out, now);
            if self.schedule.due(now) {
                self.observe_only(now);
            }
            return;
        }
        if self.awaits_cluster_agents(now) {
            if self.schedule.due(now) {
                let view = self.context().view(&self.current.intents, now);
                self.findings.save_edge_measurements(&view, &mut self.observed.reports.onsets, false, now.mono);
                self.schedule.mark_cycled(now);
            }
            return;
        }
        if let Some((event, detail)) = self.rollouts.watch_canary(self.current.fleet(), now) {
            self.on_canary_event(event, &detail, now);
        }
        if self.committer.pending.is_some() {
            let due = self.schedule.due(now);
            if self.committer.wait_for_store(due, &mut self.commands, &mut self.out, now) == NextStep::Observe {
                self.observe_only(now);
            }
            return;
        }
        self.current.announce_expiries(&mut self.out, now);
        let postponed = self.committer.backoff.ordinary(now) || self.rollouts.canary.is_some();
        let expiry = if postponed { None } else { overrides::expiry(&self.current, now) };
        if expiry.is_some() || self.schedule.due(now) {
            // Run a due cycle first, so that safety moves never wait behind commands.
            let change = expiry.or_else(|| self.cell_change(now));
            self.decide(change.unwrap_or_default(), now);
        } else if self.commands.is_empty() {
            self.flush(now);
        }
        // Handle one command per step, because each replans. The next step follows immediately.
        if self.committer.pending.is_none()
            && !self.promote_canary(now)
            && let Some((requester, command)) = self.commands.pop_front()
        {
            self.begin_command(requester, command, now);
        }
    }

    fn on_head_committed(&mut self, number: u64, result: Result<Box<Head>, GlobalError>, now: Now) {
        if let Some((requester, denial)) = self.cell.on_commit(number, result, now) {
            self.refuse(&requester, denial, now);
        }
        self.schedule.mark_dirty();
    }

    fn cell_change(&mut self, now: Now) -> Option<StateChange> {
        let Self { current, decisions, observed, out, .. } = self;
        let cx = Context { current, decisions, observed, journal: &out.journal };
        let may_write = !self.committer.backoff.is_active(true, now);
        may_write.then(|| self.cell.next_change(cx, &self.findings.report, self.rollouts.canary.is_some(), now))?
    }

    /// Whether the first plan should wait for cluster agents that have not reported yet. A cell waits by itself,
    /// because it must answer other cells meanwhile.
    fn awaits_cluster_agents(&self, now: Now) -> bool {
        let idle = self.current.state.plan.is_none() && self.commands.is_empty() && self.committer.pending.is_none();
        idle && self.current.own_cell().is_none()
            && self.current.fleet().is_some_and(|fleet| self.observed.clusters.are_awaited(fleet, now.mono))
    }

    fn on_canary_edge_state(&mut self, id: u64, edge_state: CanaryEdgeState, now: Now) {
        if let Some((event, detail)) = self.rollouts.edge_event(id, edge_state) {
            self.on_canary_event(event, &detail, now);
        }
    }

    /// Reports an event to the canary, unless its promotion is being written.
    fn on_canary_event(&mut self, event: CanaryEvent, detail: &str, now: Now) {
        // While the promotion is being written, only its rejection matters.
        let promoting = self.committer.pending.as_ref().is_some_and(|p| p.config_change.is_some());
        if promoting && event != CanaryEvent::Declined {
            return;
        }
        self.rollouts.on_event(event, detail, &mut self.out, now);
    }

    /// Promotes a canary that has passed to all edges. Returns whether a promotion was started.
    fn promote_canary(&mut self, now: Now) -> bool {
        let promotion = reload::promotion(self.context(), &self.rollouts, now).filter(|_| !self.cell.is_proposing());
        let (Some((requester, action)), Some(live)) = (promotion, self.current.live.clone()) else { return false };
        self.act(&live, requester, Ok(action), now);
        true
    }

    /// Runs one cycle with the change applied and writes the result.
    fn decide(&mut self, mut change: StateChange, now: Now) {
        let Some(old) = self.current.live.clone() else { return };
        if let Err(denial) = cell::complete(self.context(), &mut change, now) {
            return change.reply.into_iter().for_each(|(requester, _)| self.refuse(&requester, denial.clone(), now));
        }
        let (input, live) = self.context().cycle_input(&old, &change, now);
        let reconfigures = change.config_change.is_some();
        self.findings.save_edge_measurements(&input.view, &mut self.observed.reports.onsets, reconfigures, now.mono);
        // Rerun the cycle if authorisation fails. That is rare, whereas a copy would cost every cycle.
        let cycle = || tidegate_planner::cycle(&input);
        self.schedule.mark_cycled(now);
        if change.cell.as_ref().or(self.current.cell.as_ref()).is_some_and(|cell| !cell.may_publish()) {
            let output = cycle();
            return self.keep_weights(change, live, input, output, now);
        }
        let output = match tidegate_planner::authorize(&input, cycle()) {
            Ok(authorized) => authorized.into_inner(),
            Err(refusal) => return self.not_authorised(change, &input, cycle(), refusal.to_string(), now),
        };
        let Urgency { moved, urgent, safety } = Urgency::of(&input, &output, &change, &self.decisions);
        // Non-urgent automatic moves wait a few seconds for a running canary, because they would end it.
        let can_wait = !urgent && change.intents.is_none() && self.rollouts.canary.is_some();
        if moved && change.reply.is_none() && (can_wait || self.committer.backoff.is_active(safety, now)) {
            // Verdicts advance while the weights wait. The committer has already counted a move held by backoff.
            let change = if can_wait { change } else { StateChange::default() };
            return self.keep_weights(change, live, input, output, now);
        }
        if !moved && change.intents.is_none() && change.cell.is_none() {
            self.adopt(output, now);
            return self.flush(now);
        }
        self.write(change, CycleOutcome { live, input, output, moved, safety, canary_edge: None }, now);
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
        if change.cell.as_ref().or(self.current.cell.as_ref()).is_some_and(|cell| !cell.may_publish()) {
            // They are about a plan that is never published.
            output.report.alarms.clear();
        }
        if change.cell.is_none() {
            return self.adopt(output, now);
        }
        self.write(change, CycleOutcome { live, input, output, moved: false, safety: true, canary_edge: None }, now);
    }

    /// Handles a plan that failed the checker: a command is rejected, otherwise the current plan stays and an alarm is
    /// raised.
    fn not_authorised(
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
    fn observe_only(&mut self, now: Now) {
        let Some(live) = self.current.live.clone() else { return };
        let (input, _) = self.context().cycle_input(&live, &StateChange::default(), now);
        self.findings.save_edge_measurements(&input.view, &mut self.observed.reports.onsets, false, now.mono);
        let output = tidegate_planner::cycle(&input);
        self.schedule.mark_cycled(now);
        self.adopt(with_previous_weights(&input, output), now);
    }

    /// Makes a cycle's output the current state.
    fn adopt(&mut self, output: CycleOutput, now: Now) {
        // Events name the first decision that can reflect them: the one just persisted, or else the next.
        let in_flight = self.committer.pending.as_ref().is_some_and(|p| p.decision.is_some());
        let decision = self.decisions.decision_id + 1 + u64::from(in_flight);
        self.schedule.wake = output.wake;
        self.findings.adopt(output, &mut self.current, &self.observed.reports.onsets, decision, &mut self.out, now);
    }

    fn write(&mut self, change: StateChange, outcome: CycleOutcome, now: Now) {
        let by_canary = change.reply.as_ref().is_some_and(|(requester, _)| requester.ticket.is_none());
        if outcome.moved && !by_canary && self.rollouts.canary.is_some() {
            // End the canary first. Returning its edge to the common plan needs no record, and the row then joins this
            // write.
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
    fn flush(&mut self, now: Now) {
        if self.out.journal.is_empty() || self.committer.pending.is_some() || self.committer.backoff.ordinary(now) {
            return;
        }
        let draft = self.out.journal.draft(now, Vec::new());
        self.send(Transaction { draft, blobs: BlobBatch::default(), pending: PendingWrite::default() }, now);
    }

    /// Adds the unsaved rollout rows to a transaction and sends it to the store.
    fn send(&mut self, mut transaction: Transaction, now: Now) {
        let PendingWrite { rows, documents, .. } = &mut transaction.pending;
        let rows = self.rollouts.config_rows(rows, *documents, self.context(), now);
        self.committer.send(transaction, rows, &self.election, &mut self.out, now);
    }

    fn finish_write(&mut self, result: Option<CommitOutcome>, now: Now) {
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
        self.rollouts.on_persisted(&pending.rows);
        self.out.extend(pending.notifications.into_iter().map(Effect::Notify));
        let has_newer_observations = pending.observed_since && pending.config_change.is_none();
        if let Some(ConfigSwitch { live: new, documents }) = pending.config_change {
            self.current.documents = documents;
            self.switch_config(&new);
            // The next publication goes to all edges, including the canary.
            self.rollouts.canary = None;
            // A deny changes the fleet without a rollout.
            self.rollouts.ended.0 += u64::from(pending.rows.iter().any(|row| row.stage == RolloutStage::Complete));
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
            let sequence = pending.end.sequence;
            let fleet = self.current.fleet();
            self.decisions.decision_id = decision.id;
            self.decisions.last_decision_sequence = sequence;
            self.rollouts.begin_canary(*canary, (decision, sequence), fleet, &self.observed.window, &mut self.out, now);
        }
        if let Some(mut output) = pending.output {
            let plan = output.state.plan.clone();
            if has_newer_observations {
                output = self.findings.with_newer_observations(output, &self.current.state, self.schedule.wake);
            }
            self.adopt(output, now);
            if let (Some(decision), Some(plan), Some(live)) = (pending.decision, plan, &self.current.live) {
                Arc::make_mut(&mut self.observed.loads).set_plan(&live.fleet, &plan);
                let fleet = Arc::clone(&live.fleet);
                let written = (pending.end.sequence, pending.cycled);
                self.decisions.on_committed(&decision, fleet, Arc::new(plan), written, &mut self.out, now);
            }
        }
        if let Some((requester, answer)) = pending.reply {
            requester.grant(answer, &mut self.out);
        }
    }

    fn set_cell(&mut self, cell: Arc<CellState>) {
        if !cell.may_publish() {
            self.decisions.published = None;
        }
        if cell.phase == Phase::Standalone {
            // It is about cells that no longer exist.
            self.observed.cells.inbox = Inbox::default();
        }
        self.current.cell = Some(cell);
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

    fn load(&mut self, loaded: LoadedState, now: Now) {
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
    fn on_followed(&mut self, loaded: LoadedState, now: Now) {
        let older = loaded.committed.as_ref().is_some_and(|c| c.generation < self.decisions.generation);
        if self.current.live.is_none() || self.is_leader() || older {
            return;
        }
        self.apply_loaded(loaded, now);
        self.schedule.mark_dirty();
    }

    /// Records store health on a follower. A leader learns it from its own writes and heartbeats.
    fn on_store_health(&mut self, store: StoreState) {
        if !self.is_leader() {
            self.committer.store = store;
        }
    }

    /// Loads the stored state and starts a term after winning an election.
    fn on_campaign_result(&mut self, answer: CampaignResult, now: Now) {
        let takeover = self.election.on_campaign_result(answer, self.decisions.generation, now);
        let Some(Takeover { name, term, loaded }) = takeover else { return };
        let store_empty = loaded.committed.is_none();
        let orphaned_drains = self.apply_loaded(*loaded, now);
        if store_empty {
            // An empty store has no record of what edges were served, so the next cycle writes the whole plan and the
            // intents.
            self.decisions.published = None;
        }
        self.take_term(&name, term, &orphaned_drains, now);
        self.findings.reannounce = true;
        // Restart all settle times, because no leader has watched the last moves. This does not delay safety moves.
        let all = vec![Some(now.mono); self.current.state.moved.len()];
        let state = Arc::make_mut(&mut self.current.state);
        state.moved = all.clone();
        state.forced = all;
        self.schedule.mark_dirty();
    }

    /// Starts a term, in which this server writes the journal.
    fn take_term(&mut self, name: &str, term: u64, orphaned_drains: &[u64], now: Now) {
        self.election.term = term;
        self.election.observe_term(term);
        self.out.journal.read_only = false;
        self.out.note(now, name, "", EventKind::TermTaken { term });
        self.rollouts.roll_back_orphaned_canary(&mut self.out, now);
        for id in orphaned_drains {
            let alarm = format!("drain #{id} has ended: its location is no longer in the fleet");
            self.out.note(now, "server", "", EventKind::AlarmRaised { alarm });
        }
    }

    /// Handles a heartbeat's result, which is how an idle leader learns the store's health.
    fn on_heartbeat_result(&mut self, number: u64, answer: &WriteResult, now: Now) {
        if !self.election.on_heartbeat_result(number, answer) {
            return;
        }
        match answer {
            WriteResult::Conflict => self.step_down(None, now),
            WriteResult::Done { .. } | WriteResult::Full { .. } | WriteResult::Unavailable { .. } => {
                self.committer.on_heartbeat_result(answer)
            }
        }
    }

    /// Becomes a follower because another server is the leader, and reloads persisted state.
    fn step_down(&mut self, pending: Option<PendingWrite>, now: Now) {
        if !self.election.step_down(now) {
            return;
        }
        // Write failures are now the new leader's concern.
        self.committer.store = StoreState::Healthy;
        let pending = pending.or_else(|| self.committer.pending.take());
        // The new leader rolls the canary back and records that.
        self.rollouts.end_canary(&mut self.out, now);
        self.rollouts.drop_unwritten();
        self.out.journal.abandon();
        let why = "another server has taken over before this was recorded";
        self.deny_all(pending, &Denial::new(DenialKind::NotLeader, why, "nothing was changed; try again"));
        self.out.push(Effect::Follow);
        self.schedule.mark_dirty();
    }

    /// Applies persisted state and publishes its plan if it is new. Returns the drains whose location no longer exists.
    fn apply_loaded(&mut self, loaded: LoadedState, now: Now) -> Vec<u64> {
        self.election.observe_term(loaded.term);
        self.committer.end_revision = loaded.end_revision;
        self.out.journal.end = loaded.end;
        let LoadedState { committed, committed_fleet, decision, decision_sequence, rollout, canary, .. } = loaded;
        let canary_decision =
            recovery::restore_decision(&mut self.decisions, decision, decision_sequence, rollout.as_ref());
        self.rollouts.newest = rollout;
        let (whole, bundle, mask) = recovery::configuration(&mut self.current, loaded.candidate, loaded.documents);
        if let Some((name, _)) = &self.cell.names {
            self.set_cell(Arc::new(CellState::load(
                loaded.cell,
                name,
                !whole.cells.is_empty(),
                loaded.store_incarnation,
            )));
        }
        let fleet = own_part(&whole, self.current.cell.as_deref());
        let old = self.current.live.as_ref().map(|live| Arc::clone(&live.fleet));
        // Denies change the classes within one revision.
        let is_same = |l: &ActiveConfig| l.fleet.revision == fleet.revision && l.fleet.classes == fleet.classes;
        let unchanged = self.current.live.as_ref().is_some_and(|l| is_same(l) && l.mask == mask);
        if !unchanged {
            let gaps = Arc::new(tidegate_planner::gaps(&whole, &mask));
            self.switch_config(&ActiveConfig { fleet: Arc::clone(&fleet), whole, bundle, mask, gaps });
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
        let is_new = is_new && self.current.cell.as_ref().is_none_or(|cell| cell.may_publish());
        let decision = committed.decision;
        self.decisions.generation = committed.generation;
        self.decisions.decision_id = decision.max(canary_decision);
        self.decisions.remember_decision(committed.generation, decision);
        let plan =
            recovery::restore_plan(&mut self.current, observed_state, committed, committed_fleet.as_ref(), &fleet, now);
        if let Some(plan) = plan.filter(|_| is_new).cloned() {
            // Publish immediately, so that connecting edges get the last good plan without waiting for a change.
            let plan = Arc::new(plan);
            self.decisions.published = Some(Arc::clone(&plan));
            Arc::make_mut(&mut self.observed.loads).set_plan(&fleet, &plan);
            self.out.push(Effect::Publish { fleet, plan, generation: self.decisions.generation, decision });
        }
        let canary = canary.filter(|_| !self.is_leader() && self.decisions.published.is_some());
        self.rollouts.follow_canary(canary, self.current.fleet(), &mut self.out, now);
        orphaned_drains
    }

    /// Switches to another fleet or mask, carrying over what was learned under the previous one.
    fn switch_config(&mut self, new: &ActiveConfig) {
        self.out.push(Effect::Targets(Arc::clone(&new.fleet)));
        let old = self.current.live.replace(new.clone());
        self.observed.reindex(old.as_ref().map(|old| &*old.fleet), &new.fleet);
        if let Some(old) = old {
            self.findings.reindex(&old.fleet, &new.fleet);
        }
    }
}

fn eviction_notice(by: &str, endpoint: &impl std::fmt::Display, duration: Millis) -> EventKind {
    let about = format!("endpoint {endpoint}");
    let finding = format!("under an eviction notice reported by {by}");
    EventKind::FindingChanged { about, finding, active: duration.0 > 0, evidence: format!("for {duration}") }
}
