//! The controller's state and its two entry points: `handle` applies inputs and `step` decides.

mod commands;
mod decide;
mod leadership;
mod loading;
mod observing;
mod previews;
mod writes;

use crate::observe::economy::Economy;
use crate::observe::observations::Observers;
use crate::protocol::effect::{Effect, ServerIdentity};
use crate::protocol::input::{CanaryEdgeState, Input, LoadEvent, Now};
use crate::reconcile::cell::{CellIdentity, CellSync};
use crate::reconcile::committer::{Committer, NextStep};
use crate::reconcile::election::Election;
use crate::reconcile::findings::Findings;
use crate::reconcile::rollouts::Rollouts;
use crate::reconcile::{drills, overrides, reload};
use crate::state::change::{CommandQueue, Requester, StateChange};
use crate::state::context::Context;
use crate::state::current::Current;
use crate::state::decisions::Decisions;
use crate::state::model::{CellSnapshot, Model};
use crate::state::schedule::Schedule;
use crate::state::stages::CanaryEvent;
use crate::storage::outbox::Outbox;
use std::sync::Arc;
use tidegate_cells::Head;
use tidegate_cells::global::GlobalError;
use tidegate_domain::{Fleet, Millis, Mono};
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
        self.cell.identity = Some(CellIdentity { cell: name.to_owned(), server: server.to_owned() });
        self
    }

    /// Applies one input without deciding. Call [`Self::step`] once after all ready inputs.
    pub fn handle(&mut self, input: Input, now: Now) -> Vec<Effect> {
        match input {
            Input::Loaded(loaded) => self.load(*loaded, now),
            Input::Report(report) => {
                if let Some(live) = &self.current.live {
                    let changed = self.observed.reports.record(&live.fleet, report, now.mono).unwrap_or(false);
                    self.schedule.dirty |= changed;
                }
            }
            Input::Sweep(sweep) => {
                if let Some(fleet) = self.current.fleet() {
                    self.schedule.dirty |= self.observed.record_sweep(fleet, &self.current.state, &sweep, now.mono);
                }
            }
            Input::Entries(report) => self.observed.entries.record(report, now.mono),
            Input::EdgeRates(rates) => Arc::make_mut(&mut self.observed.entries.rates).record_remote(rates, now.mono),
            Input::Cluster(update) => self.schedule.dirty |= self.observed.clusters.update(update, now.mono),
            Input::Volumes(holders) => self.schedule.dirty |= self.observed.clusters.set_holders(holders),
            Input::Readings(readings) => {
                if let Some(fleet) = self.current.fleet() {
                    self.schedule.dirty |= self.observed.apply_readings(fleet, &readings, now);
                }
            }
            Input::DatabaseWriters(writers) => Arc::make_mut(&mut self.observed.economy).writers = writers,
            Input::PrimaryMoved { class } => {
                self.observed.moved_primaries.insert(class, now.mono);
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
            Input::StoreAdopted { by, store, evidence } => {
                let finding = "adopted from another fleet".to_owned();
                self.out.note(
                    now,
                    &by,
                    "",
                    EventKind::FindingChanged { about: store, finding, active: true, evidence },
                );
            }
            Input::Audit { by, record } => self.out.note(now, &by, "", EventKind::Audit(record)),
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
            Input::Statuses(statuses) => {
                self.observed.errors.record_statuses(&statuses, now.mono);
                self.rollouts.record_statuses(statuses, now.mono);
            }
            Input::CertificateExpired(expired) => self.election.certificate_expired = expired,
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
            if let Some(fleet) = self.current.fleet() {
                self.schedule.dirty |=
                    self.observed.watch_entries(fleet, &self.current.state, &self.current.intents, now);
            }
            if self.schedule.due(now)
                && let Some(live) = &self.current.live
            {
                self.observed.refresh(&live.fleet, &self.current.state, now.mono);
                self.observed.forget_probed_failures(&live.fleet, now.mono);
            }
            let is_drilling = self.current.intents.drains.iter().any(|drain| drain.drill);
            self.observed.errors.expire(is_drilling, now.mono);
            self.observed.note_acknowledged(self.decisions.generation, now.mono);
            self.election.run_election(&self.observed.reports, &self.schedule, &mut self.out, now);
            self.follow_real_layout(now);
            self.update_costs(now);
            self.advance(now);
            self.send_suspects(now);
            self.observed.reports.share(now.mono);
            if let Some(cell) = &self.current.cell {
                self.cell.answer(cell, &mut self.out, now);
            }
            if let (Some(fleet), Some(plan)) = (self.current.fleet(), &self.decisions.published) {
                let is_acknowledged = self.decisions.is_acknowledged();
                self.observed.note_drains(
                    fleet,
                    plan,
                    &self.findings.pods,
                    &self.current.intents,
                    is_acknowledged,
                    now,
                );
            }
        }
        self.out.take()
    }

    /// Has the probers check the swept endpoints that may have failed.
    fn send_suspects(&mut self, now: Now) {
        let Some(fleet) = self.current.fleet() else { return };
        let Observers { suspects, reports, .. } = &mut self.observed;
        for request in suspects.take_due(fleet, &self.current.state, &reports.newest, now.mono) {
            reports.note_request(fleet, &request, now.mono);
            self.out.push(Effect::Suspects(request));
        }
    }

    /// When to call `step` if no input arrives. `None` means that only an input can make progress.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Mono> {
        if self.current.live.is_none() || self.election.stopped {
            return None;
        }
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
            active_term: self.election.active_term(&self.observed.reports, &self.schedule),
            state: Arc::clone(&self.current.state),
            verdicts: Arc::clone(&self.findings.verdicts),
            edge_verdicts: Arc::clone(&self.findings.edges.verdicts),
            report: Arc::clone(&self.findings.report),
            reports: self.observed.reports.snapshot(),
            edge_measurements: Arc::clone(&self.findings.edge_measurements),
            pods: Arc::clone(&self.findings.pods),
            economy: Arc::clone(&self.observed.economy),
            loads: Arc::clone(&self.observed.loads),
            failing_sites: self.observed.failing_sites.all(),
            entries: Arc::clone(&self.observed.entries.names),
            edge_rates: Arc::clone(&self.observed.entries.rates),
            missing_users: self.observed.entries.arrivals.missing(&live.fleet, self.current.state.plan.as_ref()),
            awaited_names: self.observed.entries.arrivals.awaited_names(),
            requests: self.observed.errors.totals,
            drill_requests: Arc::clone(&self.observed.errors.by_region),
            intents: Arc::new(self.current.intents.clone()),
            decision: self.decisions.last_decision.clone(),
            rollout: self.rollouts.newest.clone(),
            is_rollback_confirmed: self.rollouts.is_rollback_confirmed(),
            rollouts: (self.rollouts.completed, self.rollouts.rolled_back),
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
        if accepted && let LoadEvent::Reported { edge, group, classes, endpoints, .. } = load {
            let until = self.observed.loads.covered_until(edge).unwrap_or(at);
            self.observed.demand.record(&self.observed.names, group, classes, until);
            if self.observed.entries.is_cut_off(group) && self.rollouts.canary.is_none() {
                return;
            }
            self.observed.record_errors(&live.fleet, classes, at, until);
            // A canary's errors may come from its configuration. They still raise suspicion and confirm a prober, but
            // `decide` rolls the canary back before they move traffic.
            let Observers { names, suspects, window, .. } = &mut self.observed;
            suspects.record_load(&live.fleet, &self.current.state, names, classes, endpoints, at);
            if !self.rollouts.take_canary_report(load, at) {
                window.record(&live.fleet, names, load, at);
            }
            self.schedule.dirty |= self.observed.record_signals(&live.fleet, edge, group, classes, at);
            if self.rollouts.has_just_left(edge, at) {
                self.observed.signals.forget_failures(edge);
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
        let fleet = self.current.fleet()?;
        let is_complete = self.current.state.plan.as_ref()?.splits.len() == fleet.classes.len() * fleet.groups.len();
        let has_settled_plan = is_complete && self.committer.pending.is_none();
        (fleet.economics.is_some() && has_settled_plan).then_some(self.observed.economy.next)
    }

    /// Expires eviction notices and evaluates cost if that is due. Between ticks, it keeps the price order current.
    fn update_costs(&mut self, now: Now) {
        let Some(live) = self.current.live.clone() else { return };
        self.schedule.dirty |= self.observed.expire_notices(&live.fleet, now);
        let Some(economics) = &live.fleet.economics else { return };
        let Some(due) = self.next_cost_evaluation() else { return };
        let is_due = due <= now.mono;
        if !is_due && !self.observed.economy.is_order_outdated {
            return;
        }
        let view = self.context().view(&self.current.intents, now);
        let input = CostInput {
            fleet: &live.fleet,
            mask: &live.mask,
            state: &self.current.state,
            view: &view,
            // `Economy` puts in its own quotes, and the bundle's rule.
            quotes: &[],
            writers: &[],
            policy: None,
            now: now.mono,
        };
        let economy = Arc::make_mut(&mut self.observed.economy);
        if is_due {
            economy.tick(input, &live.bundle, due, economics.tick, now);
            self.schedule.mark_dirty();
        } else if economy.update_order(input) {
            self.schedule.mark_dirty();
        }
    }

    /// Does the next piece of work. A follower only updates its verdicts. A leader waits for its write in flight, or
    /// else runs a cycle that is due and then starts one command.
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
                self.save_measurements(&view, false, now);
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
        let expiry = self.drill_end(now).or(expiry);
        if expiry.is_some() || self.schedule.due(now) {
            // Run a due cycle first, so that safety moves never wait behind commands.
            let change = expiry.or_else(|| self.cell_change(now));
            self.decide(change.unwrap_or_default(), now);
        } else if self.commands.is_empty() {
            self.flush(now);
        }
        // Handle one command per step, because each replans. The next step follows immediately.
        if self.committer.pending.is_some() {
            return;
        }
        let promotion_started = self.promote_canary(now);
        if promotion_started {
            return;
        }
        if let Some((requester, command)) = self.commands.pop_front() {
            self.begin_command(requester, command, now);
        }
    }

    fn on_head_committed(&mut self, number: u64, result: Result<Box<Head>, GlobalError>, now: Now) {
        if let Some((requester, denial)) = self.cell.on_commit(number, result, now) {
            self.refuse(&requester, denial, now);
        }
        self.schedule.mark_dirty();
    }

    /// The end of the running drill, if it is due. It is written like a safety move, so it waits only for that backoff.
    fn drill_end(&self, now: Now) -> Option<StateChange> {
        if self.committer.backoff.is_active(true, now) {
            return None;
        }
        drills::automatic_end(self.context(), &self.findings, now)
    }

    /// The next change of this cell's state. It is written like a safety move, so it waits only for that backoff.
    fn cell_change(&mut self, now: Now) -> Option<StateChange> {
        if self.committer.backoff.is_active(true, now) {
            return None;
        }
        let Self { current, decisions, observed, out, .. } = self;
        let cx = Context { current, decisions, observed, journal: &out.journal };
        self.cell.next_change(cx, &self.findings.report, self.rollouts.canary.is_some(), now)
    }

    /// Whether the first plan should wait for cluster agents that have not reported yet.
    ///
    /// This wait stops all writes, and a cell must keep storing its answers to other cells. A cell therefore does not
    /// wait here: [`CellSync::next_change`] holds back its first plan instead.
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
        if self.cell.is_proposing() {
            return false;
        }
        let Some((requester, action)) = reload::promotion(self.context(), &self.rollouts, now) else { return false };
        let Some(live) = self.current.live.clone() else { return false };
        self.act(&live, requester, Ok(action), now);
        true
    }
}

fn eviction_notice(by: &str, endpoint: &impl std::fmt::Display, duration: Millis) -> EventKind {
    let about = format!("endpoint {endpoint}");
    let finding = format!("under an eviction notice reported by {by}");
    EventKind::FindingChanged { about, finding, active: duration.0 > 0, evidence: format!("for {duration}") }
}
