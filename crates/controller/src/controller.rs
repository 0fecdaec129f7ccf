//! The controller's state and its two entry points: `handle` applies inputs and `step` decides.

use crate::observe::economy::Economy;
use crate::observe::observations::Observations;
use crate::protocol::effect::{Denial, DenialKind, Effect, Identity};
use crate::protocol::input::{Ask, Input, Led, LoadIn, Loaded, Now, StoreState, Stored, Tried};
use crate::reconcile::committer::{Committer, NextStep, WriteResult};
use crate::reconcile::cycle::{Urgency, standing};
use crate::reconcile::election::{Election, Takeover};
use crate::reconcile::findings::Senses;
use crate::reconcile::reload::{self, Reload};
use crate::reconcile::rollouts::Rollouts;
use crate::reconcile::transaction::{self, Bodies, EncodeFailure, Outcome, Pending, Transaction, summary};
use crate::reconcile::{overrides, recovery, requests};
use crate::state::change::{Asked, Asker, Change, Turn, Waiting};
use crate::state::context::Context;
use crate::state::current::{Current, Live};
use crate::state::decisions::Decisions;
use crate::state::model::Model;
use crate::state::schedule::Schedule;
use crate::state::stages::Word;
use crate::storage::outbox::Outbox;
use std::collections::VecDeque;
use std::sync::Arc;
use tidegate_domain::{Alarm, CycleInput, CycleOutput, Fleet, Millis, Mono};
use tidegate_planner::weigh::Scene;
use tidegate_store::record::{Driver, EventKind};

/// Maximum queued commands. Further commands are rejected.
const ASKS_MAX: usize = 64;

/// The state machine that owns all decided state.
#[derive(Debug, Default)]
pub struct Controller {
    current: Current,
    decisions: Decisions,
    observed: Observations,
    schedule: Schedule,
    election: Election,
    committer: Committer,
    /// Submitted configurations and the running canary.
    rollouts: Rollouts,
    senses: Senses,
    asks: VecDeque<Waiting>,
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
    pub fn among(me: Identity) -> Self {
        let mut follower = Self { election: Election::among(me), ..Self::default() };
        follower.out.journal.abandon();
        follower
    }

    /// Applies one input without deciding. Call [`Self::step`] once after all ready inputs.
    pub fn handle(&mut self, input: Input, now: Now) -> Vec<Effect> {
        match input {
            Input::Loaded(loaded) => self.load(*loaded, now),
            Input::Report(report) => {
                if let Some(live) = &self.current.live {
                    self.schedule.dirty |= self.observed.reports.take(&live.fleet, report, now.mono) == Ok(true);
                }
            }
            Input::Cluster(update) => self.observed.clusters.update(update, now.mono),
            Input::Readings(readings) => {
                if let Some(fleet) = self.current.fleet() {
                    self.schedule.dirty |= self.observed.read(fleet, &readings, now);
                }
            }
            Input::Books(kept) => {
                if let Some(fleet) = self.current.fleet() {
                    self.observed.reopen(fleet, &kept);
                }
            }
            Input::Load(load) => self.load_report(None, &load, now.mono),
            Input::LoadElsewhere { server, at, load } => self.load_report(Some(&server), &load, at.min(now.mono)),
            Input::Ask { ticket, by, reason, ask } => {
                let asker = Asker { ticket: Some(ticket), by, reason, asked: ask.noun() };
                self.enqueue(asker, ask, now);
            }
            Input::Refused { by, reason, asked, why } => {
                self.out.note(now, &by, &reason, EventKind::Refused { asked, why });
            }
            Input::Joined { vantage } => {
                self.out.note(now, vantage.as_str(), "", EventKind::ProberJoined { vantage: vantage.clone() });
            }
            Input::Noticed { by, reason, endpoint, lasting } => self.noticed(&by, &reason, &endpoint, lasting, now),
            Input::Found { about, finding, evidence } => {
                self.out.note(now, "server", "", EventKind::FindingChanged { about, finding, stands: true, evidence });
            }
            Input::Stored { number, answer } => {
                let result = self.committer.stored(number, answer, &mut self.asks, &mut self.out, now);
                self.finish_write(result, now);
            }
            Input::Head { number, head } => {
                let result = self.committer.head(number, &head, &mut self.out, now);
                self.finish_write(result, now);
            }
            Input::Nacked { node, resource_type, generation, words } => {
                self.nacked(node, resource_type, generation, words, now);
            }
            Input::Members(heard) => {
                let none = Fleet::default();
                let fleet = self.current.fleet().unwrap_or(&none);
                self.schedule.dirty |= self.observed.members.take(fleet, heard, now.mono);
            }
            Input::Progress { generation, acked, outstanding } => {
                self.decisions.progress(generation, acked, &outstanding, &mut self.out, now)
            }
            Input::Trial { id, seen } => self.tried(id, seen, now),
            Input::Followed(loaded) => self.followed(*loaded, now),
            Input::Driver { revision, driver } => self.election.heard_driver(revision, driver, now),
            Input::Led(answer) => self.led(answer, now),
            Input::Looked(store) => self.looked(store),
            Input::Beaten { number, answer } => self.beaten(number, &answer, now),
            Input::Tick => {}
        }
        self.out.take()
    }

    /// Runs one decision and returns its effects. Decides nothing while a write is in flight.
    pub fn step(&mut self, now: Now) -> Vec<Effect> {
        if self.current.live.is_some() && !self.election.stopped {
            if self.schedule.due(now)
                && let Some(live) = &self.current.live
            {
                self.observed.refresh(&live.fleet, &self.current.state.blamed, now.mono);
            }
            self.election.play_part(&self.observed.reports, &self.schedule, &mut self.out, now);
            self.keep_books(now);
            self.advance(now);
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
            Some(pending) => pending.again_at(self.schedule.beat()),
            // A command is queued, so the next step is due immediately.
            None if !self.asks.is_empty() => self.schedule.cycled,
            None => self.schedule.beat(),
        };
        let weighs = self.weighs_at().map(|at| at.max(self.schedule.cycled));
        [Some(next), self.election.part_due(), weighs].into_iter().flatten().min()
    }

    /// Returns the read snapshot, or `None` before the store is loaded.
    #[must_use]
    pub fn model(&self) -> Option<Model> {
        let live = self.current.live.as_ref()?;
        Some(Model {
            fleet: Arc::clone(&live.fleet),
            mask: Arc::clone(&live.mask),
            plan: self.decisions.published.clone(),
            generation: self.decisions.generation,
            term: self.election.term,
            drives: self.drives(),
            driver: self.driver(),
            state: Arc::clone(&self.current.state),
            verdicts: Arc::clone(&self.senses.verdicts),
            report: Arc::clone(&self.senses.report),
            reports: Arc::new(self.observed.reports.newest.clone()),
            at_edges: Arc::clone(&self.senses.at_edges),
            pods: Arc::clone(&self.senses.pods),
            economy: Arc::clone(&self.observed.economy),
            loads: Arc::clone(&self.observed.loads),
            intents: Arc::new(self.current.intents.clone()),
            decision: self.decisions.last_decision.clone(),
            rollout: self.rollouts.newest.clone(),
            rollouts: self.rollouts.ended,
            alarms: self.senses.alarms.clone(),
            gaps: Arc::clone(&live.gaps),
            cycled: self.schedule.cycled,
            cycled_at: self.schedule.cycled_at,
            cycles: self.schedule.cycles,
            refused: self.decisions.refused,
            held: self.committer.held,
            superseded: self.decisions.superseded,
            lost_members: self.observed.members.lost(&live.fleet),
            unused: self.observed.reports.unused.clone(),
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
    pub fn drives(&self) -> bool {
        self.election.drives()
    }

    /// The leader as of the last cycle. `None` if there is none or this server is standalone.
    #[must_use]
    pub fn driver(&self) -> Option<Driver> {
        self.election.driver(&self.schedule)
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
    fn load_report(&mut self, server: Option<&Arc<str>>, load: &LoadIn, at: Mono) {
        let Some(live) = &self.current.live else { return };
        let new = Arc::make_mut(&mut self.observed.loads).take(server, load, at);
        if let (true, LoadIn::Reported { group, classes, .. }) = (new, load) {
            self.observed.demand.take(&self.observed.names, group, classes, at);
            if !self.rollouts.speaks_of_trial(load, at) {
                self.observed.window.take(&live.fleet, &self.observed.names, load, at);
            }
        }
    }

    /// Journals a rejected xDS resource, and rolls back the canary if its edge rejected it.
    fn nacked(&mut self, node: String, resource_type: String, generation: u64, words: String, now: Now) {
        let version = format!("generation {generation}");
        let tries = self.rollouts.on_trial(&node);
        let decision = tries.or_else(|| self.decisions.of_generation(generation));
        let said = format!("{resource_type}: {words}");
        self.out.note_of(now, "edge", decision, EventKind::Nacked { node, resource_type, version, words });
        if tries.is_some() {
            self.said(Word::Refused, &said, now);
        }
    }

    fn noticed(&mut self, by: &str, reason: &str, endpoint: &str, lasting: Millis, now: Now) {
        let (about, stands) = (format!("endpoint {endpoint}"), lasting.0 > 0);
        let (finding, evidence) = (format!("eviction notice reported by {by}"), format!("for {lasting}"));
        self.out.note(now, by, reason, EventKind::FindingChanged { about, finding, stands, evidence });
    }

    /// When the next cost evaluation is due. `None` if there is nothing to evaluate, or a write in flight may change
    /// the plan.
    fn weighs_at(&self) -> Option<Mono> {
        self.current.live.as_ref()?.fleet.economics.as_ref()?;
        (self.current.state.plan.is_some() && self.committer.pending.is_none()).then_some(self.observed.economy.next)
    }

    /// Expires eviction notices and evaluates cost if that is due.
    fn keep_books(&mut self, now: Now) {
        let Some(live) = self.current.live.clone() else { return };
        self.schedule.dirty |= self.observed.expire_notices(&live.fleet, now);
        let due = self.weighs_at().filter(|at| *at <= now.mono);
        let (Some(due), Some(economics)) = (due, &live.fleet.economics) else { return };
        let (view, tick) = (self.context().view(&self.current.intents, now), economics.tick);
        let scene = Scene {
            fleet: &live.fleet,
            mask: &live.mask,
            state: &self.current.state,
            view: &view,
            quotes: &[],
            now: now.mono,
        };
        Arc::make_mut(&mut self.observed.economy).tick(scene, due, tick, now);
        self.schedule.mark();
    }

    fn advance(&mut self, now: Now) {
        if !self.drives() {
            self.rollouts.leave_trial(&mut self.out, now);
            if self.schedule.due(now) {
                self.sense(now);
            }
            return;
        }
        let first = self.current.live.as_ref().filter(|_| self.current.state.plan.is_none() && self.asks.is_empty());
        if self.committer.pending.is_none()
            && first.is_some_and(|live| self.observed.clusters.are_awaited(&live.fleet, now.mono))
        {
            if self.schedule.due(now) {
                let view = self.context().view(&self.current.intents, now);
                self.senses.keep_edges(&view, &mut self.observed.reports.accusers, false, now.mono);
                self.schedule.unmark(now);
            }
            return;
        }
        if let Some((word, how)) = self.rollouts.watch_trial(self.current.fleet(), now) {
            self.said(word, &how, now);
        }
        if self.committer.pending.is_some() {
            let due = self.schedule.due(now);
            if self.committer.wait_for_store(due, &mut self.asks, &mut self.out, now) == NextStep::Observe {
                self.sense(now);
            }
            return;
        }
        self.current.announce(&mut self.out, now);
        let waits = self.committer.hold.ordinary(now) || self.rollouts.trial.is_some();
        let expiry = if waits { None } else { overrides::expiry(&self.current, now) };
        if expiry.is_some() || self.schedule.due(now) {
            // Run a due cycle first, so that safety moves never wait behind commands.
            self.decide(expiry.unwrap_or_default(), now);
        } else if self.asks.is_empty() {
            self.flush(now);
        }
        // Handle one command per step, because each replans. The next step follows immediately.
        if self.committer.pending.is_none()
            && !self.give_to_all(now)
            && let Some(waiting) = self.asks.pop_front()
        {
            self.begin_ask(waiting, now);
        }
    }

    /// Queues a request, or rejects it at once.
    fn enqueue(&mut self, asker: Asker, ask: Ask, now: Now) {
        if let Some(denial) = self.election.not_here(&self.committer.store, now) {
            return asker.deny(denial, &mut self.out);
        }
        match self.no_ear() {
            Some(denial) if self.current.live.is_none() || self.election.stopped => asker.deny(denial, &mut self.out),
            Some(denial) => self.refuse(&asker, denial, now),
            None => self.asks.push_back(Waiting { asker, ask }),
        }
    }

    /// Returns the reason that a command cannot be queued, if any.
    fn no_ear(&self) -> Option<Denial> {
        let away = "check the store in `status`, then try again";
        if self.election.stopped {
            let why = "another server has written to this store, so this server has stopped making decisions";
            Some(Denial::new(DenialKind::Unavailable, why, "send the request to the other server"))
        } else if self.current.live.is_none() {
            Some(Denial::new(DenialKind::NotReady, "the store is not loaded yet", "try again in a moment"))
        } else if self.committer.pending.as_ref().is_some_and(Pending::in_doubt) {
            let why = "the store did not answer the last write, and it is not yet known whether it was persisted";
            Some(Denial::new(DenialKind::Unavailable, why, away))
        } else if self.asks.len() >= ASKS_MAX {
            let why = format!("{ASKS_MAX} requests are waiting for the store");
            Some(Denial::new(DenialKind::Unavailable, why, away))
        } else {
            None
        }
    }

    fn begin_ask(&mut self, Waiting { asker, ask }: Waiting, now: Now) {
        let Some(live) = self.current.live.clone() else { return };
        let cx = self.context();
        let change = match ask {
            Ask::Drain { place, service, lasting, grace, dry_run } => {
                requests::ask_drain(cx, &live, &asker, (&place, service.as_deref()), (lasting, grace), dry_run, now)
            }
            Ask::Restore { place, service, dry_run } => {
                requests::ask_restore(cx, &live, &asker, (&place, service.as_deref()), dry_run, now)
            }
            Ask::Automation { pause, safety, economic, lasting } => {
                overrides::ask_automation(cx, &asker, pause, (safety, economic), lasting.map(|l| now.wall + l))
            }
            Ask::Invite { vantage, lasting } => {
                requests::ask_invite(&live.fleet, &asker, &vantage, now.wall + lasting, &mut self.out, now)
            }
            Ask::ProviderApi { provider, trouble, lasting } => {
                overrides::ask_provider_api(cx, &live, &asker, &provider, trouble, (lasting, now.wall))
            }
            Ask::Database { database, order } => Ok(requests::ask_database(cx, &asker, database, order)),
            Ask::Ramp(ramp) => Ok(overrides::ask_ramp(cx, &asker, ramp, now)),
            Ask::Reload { candidate, from, removals, yes_remove, accept_gap, changes, first, dry_run } => {
                let how = Reload { from, removals, yes_remove, accept_gap, changes, first, dry_run };
                reload::ask_reload(cx, &self.rollouts, &live, &asker, *candidate, how, now)
            }
            Ask::Withdraw { id } => self.rollouts.ask_withdraw(&asker, id, &mut self.out, now),
        };
        match change {
            Ok(Asked::Told(answer)) => asker.grant(answer, &mut self.out),
            Ok(Asked::Changes(change, answer)) => self.decide(Change { asked: Some((asker, answer)), ..*change }, now),
            Ok(Asked::Tries(tries, answer)) => {
                let (passed, change) = *tries;
                match transaction::try_first(self.context(), self.election.term, &live, passed, &change, &asker, now) {
                    Ok(mut transaction) => {
                        transaction.pending.asked = Some((asker, answer));
                        self.send(transaction, now);
                    }
                    Err(denial) => self.refuse(&asker, denial, now),
                }
            }
            Err(denial) => self.refuse(&asker, denial, now),
        }
    }

    /// Rejects a request. A canary's promotion has no caller to answer, so the canary is rolled back instead.
    fn refuse(&mut self, asker: &Asker, denial: Denial, now: Now) {
        if asker.ticket.is_none() {
            return self.said(Word::Declined, &denial.describe(), now);
        }
        asker.refuse(denial, &mut self.out, now);
    }

    /// Rejects the request of an abandoned write and all queued requests.
    fn deny_all(&mut self, pending: Option<Pending>, denial: &Denial) {
        let askers = pending.and_then(|p| p.asked).map(|(asker, _)| asker).into_iter();
        for asker in askers.chain(self.asks.drain(..).map(|w| w.asker)) {
            asker.deny(denial.clone(), &mut self.out);
        }
    }

    fn tried(&mut self, id: u64, seen: Tried, now: Now) {
        if let Some((word, how)) = self.rollouts.tried(id, seen) {
            self.said(word, &how, now);
        }
    }

    /// Reports an event to the canary, unless its promotion is being written.
    fn said(&mut self, word: Word, how: &str, now: Now) {
        // While the promotion is being written, only its rejection matters.
        let given = self.committer.pending.as_ref().is_some_and(|p| p.turn.is_some());
        if given && word != Word::Declined {
            return;
        }
        self.rollouts.said(word, how, &mut self.out, now);
    }

    /// Promotes a canary that has passed to all edges. Returns whether a promotion was started.
    fn give_to_all(&mut self, now: Now) -> bool {
        let Some(change) = reload::promotion(self.context(), &self.rollouts, now) else { return false };
        self.decide(change, now);
        true
    }

    /// Runs one cycle with the change applied and writes the result.
    fn decide(&mut self, change: Change, now: Now) {
        let Some(old) = self.current.live.clone() else { return };
        let (input, live) = self.context().cycle_input(&old, &change, now);
        self.senses.keep_edges(&input.view, &mut self.observed.reports.accusers, change.turn.is_some(), now.mono);
        // Rerun the cycle if authorisation fails. That is rare, whereas a copy would cost every cycle.
        let cycle = || tidegate_planner::cycle(&input);
        self.schedule.unmark(now);
        let output = match tidegate_planner::authorize(&input, cycle()) {
            Ok(authorized) => authorized.into_inner(),
            Err(refusal) => return self.not_authorised(change, &input, cycle(), refusal.to_string(), now),
        };
        let Urgency { moved, urgent, safety } = Urgency::of(&input, &output, &change, &self.decisions);
        // Non-urgent automatic moves wait a few seconds for a running canary, because they would end it.
        let can_wait = !urgent && change.intents.is_none() && self.rollouts.trial.is_some();
        if moved && change.asked.is_none() && (can_wait || self.committer.hold.holds(safety, now)) {
            // This also covers backoff after a rejected write: verdicts advance, weights wait. Held moves are counted
            // at rejection.
            return self.adopt(standing(&input, output), now);
        }
        if !moved && change.intents.is_none() {
            self.adopt(output, now);
            return self.flush(now);
        }
        self.write(change, Outcome { live, input, output, moved, safety, tries: None }, now);
    }

    /// Handles a plan that failed the checker: a command is rejected, otherwise the current plan stays and an alarm is
    /// raised.
    fn not_authorised(&mut self, change: Change, input: &CycleInput, output: CycleOutput, fault: String, now: Now) {
        self.decisions.refused += 1;
        if let Some((asker, _)) = change.asked {
            self.schedule.mark();
            let lift =
                "nothing was changed; try a smaller change, and report this as a bug: the planner and its checker disagree";
            return self.refuse(&asker, Denial::new(DenialKind::Checker, fault, lift), now);
        }
        let mut still = standing(input, output);
        still.report.alarms.push(Alarm::PlanRefused { fault });
        still.report.alarms.sort();
        self.adopt(still, now);
        self.flush(now);
    }

    /// Updates verdicts without moving traffic, for use while nothing can be persisted.
    fn sense(&mut self, now: Now) {
        let Some(live) = self.current.live.clone() else { return };
        let (input, _) = self.context().cycle_input(&live, &Change::default(), now);
        self.senses.keep_edges(&input.view, &mut self.observed.reports.accusers, false, now.mono);
        let output = tidegate_planner::cycle(&input);
        self.schedule.unmark(now);
        self.adopt(standing(&input, output), now);
    }

    /// Makes a cycle's output the current state.
    fn adopt(&mut self, output: CycleOutput, now: Now) {
        // The first decision made with this verdict known: the one just persisted, or the next.
        let decision = self.decisions.decision_id
            + 1
            + u64::from(self.committer.pending.as_ref().is_some_and(|p| p.decision.is_some()));
        self.schedule.wake = output.wake;
        self.senses.adopt(output, &mut self.current, &self.observed.reports.accusers, decision, &mut self.out, now);
    }

    fn write(&mut self, change: Change, outcome: Outcome, now: Now) {
        let by_trial = change.asked.as_ref().is_some_and(|(asker, _)| asker.ticket.is_none());
        if outcome.moved && !by_trial && self.rollouts.trial.is_some() {
            // End the canary first. Returning its edge to the common plan needs no record, and the row then joins this
            // write.
            let why = summary(&outcome.live, outcome.input.state.plan.as_ref(), &outcome.output);
            self.said(Word::Overtaken, &why, now);
        }
        match transaction::prepare(self.context(), self.election.term, change, outcome, now) {
            Ok(transaction) => self.send(transaction, now),
            Err(failure) => {
                let EncodeFailure { error, asked, outcome: Outcome { input, output, .. } } = *failure;
                self.committer.hold_all(now);
                let (change, fault) =
                    (Change { asked, ..Change::default() }, format!("it cannot be recorded: {error}"));
                self.not_authorised(change, &input, output, fault, now);
            }
        }
    }

    /// Writes queued events when there is nothing else to write.
    fn flush(&mut self, now: Now) {
        if self.out.journal.is_empty() || self.committer.pending.is_some() || self.committer.hold.ordinary(now) {
            return;
        }
        let draft = self.out.journal.draft(now, Vec::new());
        self.send(Transaction { draft, bodies: Bodies::default(), pending: Pending::of_events() }, now);
    }

    /// Adds the unsaved rollout rows to a transaction and sends it to the store.
    fn send(&mut self, mut transaction: Transaction, now: Now) {
        let Pending { rows, documents, .. } = &mut transaction.pending;
        let rows = self.rollouts.config_rows(rows, *documents, self.context(), now);
        self.committer.send(transaction, rows, &self.election, &mut self.out, now);
    }

    /// Acts on the outcome of a write.
    fn finish_write(&mut self, result: Option<WriteResult>, now: Now) {
        let Some(result) = result else { return };
        match result {
            WriteResult::Committed(pending) => self.kept(pending, now),
            WriteResult::Conflict(pending) => self.lost(pending, now),
            WriteResult::Rejected(Some((asker, denial))) => self.refuse(&asker, denial, now),
            WriteResult::Rejected(None) | WriteResult::Unknown => {}
        }
        self.schedule.mark();
    }

    /// Applies a write that is now durable.
    fn kept(&mut self, pending: Pending, now: Now) {
        self.out.journal.kept(pending.end);
        self.current.documents_stored |= pending.documents;
        self.rollouts.kept(&pending.rows);
        self.out.extend(pending.told.into_iter().map(Effect::Tell));
        let newer = pending.sensed && pending.turn.is_none();
        if let Some(Turn { live: new, documents }) = pending.turn {
            self.current.documents = documents;
            self.turn(&new);
            // The next publication goes to all edges, including the canary.
            self.rollouts.trial = None;
            self.rollouts.ended.0 += 1;
        }
        if let Some(intents) = pending.intents {
            (self.current.intents, self.current.intents_stored) = (intents, true);
        }
        if let (Some(trial), Some(decision)) = (pending.trial, &pending.decision) {
            let (sequence, fleet) = (pending.end.sequence, self.current.fleet());
            (self.decisions.decision_id, self.decisions.last_decision_sequence) = (decision.id, sequence);
            self.rollouts.begin_trial(*trial, (decision, sequence), fleet, &self.observed.window, &mut self.out, now);
        }
        if let Some(output) = pending.output {
            let plan = output.state.plan.clone();
            let (state, wake) = (&self.current.state, self.schedule.wake);
            self.adopt(if newer { self.senses.under_newer_senses(output, state, wake) } else { output }, now);
            if let (Some(decision), Some(plan), Some(live)) = (pending.decision, plan, &self.current.live) {
                Arc::make_mut(&mut self.observed.loads).set(&live.fleet, &plan);
                let (fleet, written) = (Arc::clone(&live.fleet), (pending.end.sequence, pending.cycled));
                self.decisions.committed(&decision, fleet, Arc::new(plan), written, &mut self.out, now);
            }
        }
        if let Some((asker, answer)) = pending.asked {
            asker.grant(answer, &mut self.out);
        }
    }

    /// Handles a write by another server: steps down, or stops permanently if this server was standalone.
    fn lost(&mut self, pending: Pending, now: Now) {
        if !self.election.is_alone() {
            return self.step_down(Some(pending), now);
        }
        let why = "another server has written to this store: this one has lost its term and stops deciding";
        self.election.stopped = true;
        self.deny_all(Some(pending), &Denial::new(DenialKind::Unavailable, why, "send the request to the other server"));
        self.out.push(Effect::Stop { why: why.to_owned() });
    }

    fn load(&mut self, loaded: Loaded, now: Now) {
        if self.current.live.is_some() {
            return;
        }
        let (term, version) = (loaded.term, loaded.version.clone());
        let gone = self.stand(loaded, now);
        self.out.note(now, "server", "", EventKind::Started { version });
        if self.election.is_alone() {
            self.take_term("server", term + 1, &gone, now);
        }
        self.schedule.mark();
    }

    /// Applies another server's write. A leader ignores this: it knows its own writes, and learns of others' through
    /// write conflicts.
    fn followed(&mut self, loaded: Loaded, now: Now) {
        let older = loaded.committed.as_ref().is_some_and(|c| c.generation < self.decisions.generation);
        if self.current.live.is_none() || self.drives() || older {
            return;
        }
        self.stand(loaded, now);
        self.schedule.mark();
    }

    /// Records store health on a follower. A leader learns it from its own writes and heartbeats.
    fn looked(&mut self, store: StoreState) {
        if !self.drives() {
            self.committer.store = store;
        }
    }

    /// Loads the stored state and starts a term after winning an election.
    fn led(&mut self, answer: Led, now: Now) {
        let Some(Takeover { who, term, loaded }) = self.election.led(answer, self.decisions.generation, now) else {
            return;
        };
        let bare = loaded.committed.is_none();
        let gone = self.stand(*loaded, now);
        if bare {
            // An empty store has no record of what edges were served, so the next cycle writes the whole plan and the
            // intents.
            self.decisions.published = None;
        }
        self.take_term(&who, term, &gone, now);
        self.senses.anew = true;
        // Restart all settle times, because nobody watched the last moves meanwhile. Safety moves are not delayed.
        let all = vec![Some(now.mono); self.current.state.moved.len()];
        let state = Arc::make_mut(&mut self.current.state);
        (state.moved, state.forced) = (all.clone(), all);
        self.schedule.mark();
    }

    /// Starts a term, in which this server writes the journal.
    fn take_term(&mut self, who: &str, term: u64, gone: &[u64], now: Now) {
        self.election.term = term;
        self.election.observe_term(term);
        self.out.journal.elsewhere = false;
        self.out.note(now, who, "", EventKind::TermTaken { term });
        self.rollouts.take_back_orphan(&mut self.out, now);
        for id in gone {
            let alarm = format!("drain #{id} has ended: the fleet no longer has its place");
            self.out.note(now, "server", "", EventKind::AlarmRaised { alarm });
        }
    }

    /// Handles a heartbeat's result, which is how an idle leader learns the store's health.
    fn beaten(&mut self, number: u64, answer: &Stored, now: Now) {
        if !self.election.beaten(number, answer) {
            return;
        }
        match answer {
            Stored::Lost => self.step_down(None, now),
            Stored::Done { .. } | Stored::Full { .. } | Stored::Unavailable { .. } => self.committer.beaten(answer),
        }
    }

    /// Becomes a follower because another server is the leader, and reloads persisted state.
    fn step_down(&mut self, pending: Option<Pending>, now: Now) {
        if !self.election.step_down(now) {
            return;
        }
        // Write failures are now the new leader's concern.
        self.committer.store = StoreState::Well;
        let pending = pending.or_else(|| self.committer.pending.take());
        // The new leader rolls the canary back and records that.
        self.rollouts.end_trial(&mut self.out, now);
        self.rollouts.forget();
        self.out.journal.abandon();
        let why = "another server has taken over before this was recorded";
        self.deny_all(pending, &Denial::new(DenialKind::Follows, why, "nothing was changed; try again"));
        self.out.push(Effect::Follow);
        self.schedule.mark();
    }

    /// Applies persisted state and publishes its plan if it is new. Returns the drains whose location no longer exists.
    fn stand(&mut self, loaded: Loaded, now: Now) -> Vec<u64> {
        let Loaded { end_revision, end, committed, fleet_then, decision_sequence, decision, rollout, trial, .. } =
            loaded;
        self.election.observe_term(loaded.term);
        self.committer.end_revision = end_revision;
        self.out.journal.end = end;
        let tried = recovery::restore_decision(&mut self.decisions, decision, decision_sequence, rollout.as_ref());
        self.rollouts.newest = rollout;
        let (fleet, mask) = recovery::configuration(&mut self.current, loaded.candidate, loaded.documents);
        let old = self.current.live.as_ref().map(|live| Arc::clone(&live.fleet));
        let stays = self.current.live.as_ref().is_some_and(|l| l.fleet.revision == fleet.revision && l.mask == mask);
        if !stays {
            let gaps = Arc::new(tidegate_planner::gaps(&fleet, &mask));
            self.turn(&Live { fleet: Arc::clone(&fleet), mask, gaps });
        }
        let (has_plan, generation) = (committed.is_some(), self.decisions.generation);
        let gone = recovery::restore_intents(&mut self.current, loaded.intents, &fleet, has_plan, generation);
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
        let plan = recovery::restore_plan(&mut self.current, sensed, committed, fleet_then.as_ref(), &fleet, now);
        if let Some(plan) = plan.filter(|_| news).cloned() {
            // Publish immediately, so that connecting edges get the last good plan without waiting for a change.
            let plan = Arc::new(plan);
            self.decisions.published = Some(Arc::clone(&plan));
            Arc::make_mut(&mut self.observed.loads).set(&fleet, &plan);
            self.out.push(Effect::Publish { fleet, plan, generation: self.decisions.generation, decision });
        }
        let trial = trial.filter(|_| !self.drives());
        self.rollouts.follow_trial(trial, self.current.fleet(), &mut self.out, now);
        gone
    }

    /// Switches to another fleet or mask, carrying over what was learned under the previous one.
    fn turn(&mut self, new: &Live) {
        self.out.push(Effect::Targets(Arc::clone(&new.fleet)));
        let old = self.current.live.replace(new.clone());
        self.observed.turn(old.as_ref().map(|old| &*old.fleet), &new.fleet);
        if let Some(old) = old {
            self.senses.turn(&old.fleet, &new.fleet);
        }
    }
}
