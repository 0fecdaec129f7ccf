//! From a cycle's output to a committed plan: authorise, write ahead, and only then publish.
//!
//! Owns what is written together and when the next try is due. Refuses to publish what the store has not kept.

use crate::controller::Controller;
use crate::protocol::effect::{Answer, Denial, DenialKind, Effect, Told};
use crate::protocol::input::{Now, StoreState};
use crate::reconcile::rollouts::OnTrial;
use crate::reconcile::stored::Phase;
use crate::state::change::{Asker, Change, Turn};
use crate::state::current::Live;
use crate::state::stages::Word;
use crate::storage::journal::{Draft, clip};
use crate::storage::keys;
use std::sync::Arc;
use tidegate_domain::{Alarm, CycleInput, CycleOutput, Intents, Millis, Mono, MoveKind, Plan, State};
use tidegate_store::record::{
    BlobError, BlobHash, CommittedPlan, Decision, Link, MoveSummary, NamedIntents, Rollout, UnderWay, chunk,
    chunk_input, encode_committed_plan, encode_named_intents, output_hash,
};

/// After the store refused a write that is no safety move, the next try waits so long.
pub(crate) const HOLD: Millis = Millis(5_000);
/// After it refused a safety move, so long: short, but no storm.
pub(crate) const HOLD_SAFETY: Millis = Millis(500);
/// A decision names so many moves at most: its entry must fit behind one key. A replay shows all.
const MOVES_MAX: usize = 128;
/// The reason of a named move, in bytes at most.
const WHY_MAX: usize = 200;
/// The one-line summary of a decision, in bytes at most.
const SUMMARY_MAX: usize = 2_000;

/// Until when writes wait after a refusal.
#[derive(Debug, Default)]
pub(crate) struct Hold {
    pub(crate) ordinary: Option<Mono>,
    pub(crate) safety: Option<Mono>,
}
impl Hold {
    /// Whether writes that are not for safety wait.
    pub(crate) fn ordinary(&self, now: Now) -> bool {
        self.ordinary.is_some_and(|until| until > now.mono)
    }
    fn holds(&self, safety: bool, now: Now) -> bool {
        if safety { self.safety.is_some_and(|until| until > now.mono) } else { self.ordinary(now) }
    }
}

/// A write under way: what becomes true when it is kept.
#[derive(Debug)]
pub(crate) struct Pending {
    pub(crate) number: u64,
    pub(crate) phase: Phase,
    pub(crate) end: Link,
    pub(crate) told: Vec<Told>,
    pub(crate) turn: Option<Turn>,
    pub(crate) intents: Option<Intents>,
    pub(crate) output: Option<CycleOutput>,
    pub(crate) decision: Option<Decision>,
    /// What one edge may have then.
    pub(crate) trial: Option<Box<OnTrial>>,
    /// Configurations that were sent, as they stand then.
    pub(crate) rows: Vec<Rollout>,
    /// When the cycle ran that it comes of.
    pub(crate) cycled: Mono,
    pub(crate) documents: bool,
    pub(crate) asked: Option<(Asker, Answer)>,
    pub(crate) safety: bool,
    /// The senses went on while it was in doubt: what they know is newer than its output.
    pub(crate) sensed: bool,
}

/// A cycle that was run, and what is to become of it.
pub(crate) struct Outcome {
    pub(crate) live: Live,
    pub(crate) input: CycleInput,
    pub(crate) output: CycleOutput,
    pub(crate) moved: bool,
    pub(crate) safety: bool,
    /// One edge tries it: the generation that all have stands on.
    pub(crate) tries: Option<String>,
}

/// Blobs and the roots that name them.
#[derive(Default)]
pub(crate) struct Bodies(Vec<(BlobHash, Vec<u8>)>);
impl Bodies {
    pub(crate) fn keep(&mut self, bytes: &[u8]) -> Result<BlobHash, BlobError> {
        let chunked = chunk(bytes)?;
        self.0.extend(chunked.blobs);
        Ok(chunked.root)
    }

    /// Roots of the input and of its fleet.
    fn keep_input(&mut self, input: &CycleInput) -> Result<(BlobHash, BlobHash), BlobError> {
        let chunked = chunk_input(input)?;
        self.0.extend(chunked.blobs);
        Ok((chunked.root, chunked.fleet))
    }
}

impl Controller {
    /// One cycle under the change; writes whatever came of it.
    pub(crate) fn decide(&mut self, change: Change, now: Now) {
        let Some(old) = self.current.live.clone() else { return };
        let (input, live) = self.context().cycle_input(&old, &change, now);
        self.senses.keep_edges(&input.view, &mut self.observed.reports.accusers, change.turn.is_some(), now.mono);
        // Made again where it is refused, which is rare: a copy would cost every cycle.
        let cycle = || tidegate_planner::cycle(&input);
        self.schedule.unmark(now);
        let output = match tidegate_planner::authorize(&input, cycle()) {
            Ok(authorized) => authorized.into_inner(),
            Err(refusal) => return self.not_authorised(change, &input, cycle(), refusal.to_string(), now),
        };
        // A plan that is not published yet, or that the senses alone have changed, is urgent; a wish or its end is not.
        let unpublished = self.decisions.published.is_none();
        let moved = output.state.plan != input.state.plan || change.turn.is_some() || unpublished;
        let moves = &output.report.moves;
        let sensed = moves.is_empty() && change.intents.is_none() && !only_scales_down(&input, &output);
        let urgent = unpublished || sensed || moves.iter().any(|m| m.kind == MoveKind::Safety);
        let safety = moved && urgent && change.asked.is_none();
        // What nobody asked for and is not urgent waits for the seconds of a trial: it would end it.
        let can_wait = !urgent && change.intents.is_none() && self.rollouts.trial.is_some();
        if moved && change.asked.is_none() && (can_wait || self.hold.holds(safety, now)) {
            // Or the store has just refused such a write: verdicts go on, the weights wait. Counted when it is refused.
            return self.adopt(standing(&input, output), now);
        }
        if !moved && change.intents.is_none() {
            self.adopt(output, now);
            return self.flush(now);
        }
        self.write(change, Outcome { live, input, output, moved, safety, tries: None }, now);
    }

    /// The linter found a fault: a request is refused whole, else the standing plan goes on, with an alarm.
    fn not_authorised(&mut self, change: Change, input: &CycleInput, output: CycleOutput, fault: String, now: Now) {
        self.decisions.refused += 1;
        if let Some((asker, _)) = change.asked {
            self.schedule.mark();
            let lift =
                "nothing was changed; ask for less at a time, and report this: the planner and its checker disagree";
            return self.refuse(&asker, Denial::new(DenialKind::Checker, fault, lift), now);
        }
        let mut still = standing(input, output);
        still.report.alarms.push(Alarm::PlanRefused { fault });
        still.report.alarms.sort();
        self.adopt(still, now);
        self.flush(now);
    }

    /// Judges without moving: a write is under way and nothing can be kept.
    pub(crate) fn sense(&mut self, now: Now) {
        let Some(live) = self.current.live.clone() else { return };
        let (input, _) = self.context().cycle_input(&live, &Change::default(), now);
        self.senses.keep_edges(&input.view, &mut self.observed.reports.accusers, false, now.mono);
        let output = tidegate_planner::cycle(&input);
        self.schedule.unmark(now);
        self.adopt(standing(&input, output), now);
    }

    fn write(&mut self, change: Change, outcome: Outcome, now: Now) {
        let Change { turn, intents, rollout, events, asked } = change;
        let by_trial = asked.as_ref().is_some_and(|(asker, _)| asker.ticket.is_none());
        if outcome.moved && !by_trial && self.rollouts.trial.is_some() {
            // Before its record: to be served as all others are needs none, and the row then goes with this write.
            let why = summary(&outcome.live, outcome.input.state.plan.as_ref(), &outcome.output);
            self.said(Word::Overtaken, &why, now);
        }
        // A store that was emptied under this server has forgotten what people asked for.
        let intents = intents.or_else(|| (!self.current.intents_stored).then(|| self.current.intents.clone()));
        let mut draft = self.out.journal.draft(now, events);
        let filled = self.fill(&mut draft, turn.as_ref(), intents.as_ref(), &outcome);
        let Outcome { input, output, safety, .. } = outcome;
        let (bodies, decision, documents) = match filled {
            Ok(filled) => filled,
            Err(error) => {
                self.hold.ordinary = Some(now.mono + HOLD);
                self.hold.safety = Some(now.mono + HOLD_SAFETY);
                let (change, fault) =
                    (Change { asked, ..Change::default() }, format!("it cannot be recorded: {error}"));
                return self.not_authorised(change, &input, output, fault, now);
            }
        };
        let cycled = input.now;
        let output = Some(output);
        let pending = Pending {
            turn,
            intents,
            output,
            decision,
            cycled,
            documents,
            asked,
            safety,
            rows: rollout.into_iter().collect(),
            ..Pending::of_events(self.out.number())
        };
        self.send(draft, bodies, pending, now);
    }

    /// Puts the heads that change into the draft; gives their bodies, the decision, and whether documents are among them.
    fn fill(
        &self,
        draft: &mut Draft,
        turn: Option<&Turn>,
        intents: Option<&Intents>,
        outcome: &Outcome,
    ) -> Result<(Bodies, Option<Decision>, bool), BlobError> {
        let mut bodies = Bodies::default();
        let documents =
            turn.map(|t| &t.documents).or((!self.current.documents_stored).then_some(&self.current.documents));
        if let Some(documents) = documents {
            let root = bodies.keep(&keys::encode_documents(documents))?;
            draft.puts.push((keys::DOCUMENTS.to_owned(), root.0.to_vec()));
        }
        if let Some(intents) = intents {
            let named = NamedIntents::of(intents, &outcome.live.fleet);
            draft.puts.push((keys::INTENTS.to_owned(), encode_named_intents(&named)));
        }
        let mut decision = None;
        if outcome.moved {
            let (made, root) = self.draft_decision(outcome, draft, &mut bodies)?;
            draft.puts.push((keys::PLAN.to_owned(), root.0.to_vec()));
            decision = Some(made);
        }
        Ok((bodies, decision, documents.is_some()))
    }

    /// The decision as the last entry of the draft, and the root of its plan.
    pub(crate) fn draft_decision(
        &self,
        outcome: &Outcome,
        draft: &mut Draft,
        bodies: &mut Bodies,
    ) -> Result<(Decision, BlobHash), BlobError> {
        let Outcome { live, input, output, tries, .. } = outcome;
        let mut summary = summary(live, input.state.plan.as_ref(), output);
        if let Some(edge) = tries {
            summary = clip(&format!("edge {edge} tries configuration {}: {summary}", live.fleet.revision), SUMMARY_MAX);
        }
        let moves = output.report.moves.iter().take(MOVES_MAX).map(|m| MoveSummary {
            class: live.fleet.class_name(m.class),
            group: live.fleet.groups[m.group.at()].name.clone(),
            kind: m.kind,
            share: m.share,
            why: clip(&tidegate_planner::why::sentence(&m.cause, &live.fleet), WHY_MAX),
        });
        let (input_root, fleet_blob) = bodies.keep_input(input)?;
        let decision = Decision {
            id: self.decisions.decision_id + 1,
            at: input.view.wall,
            generation: self.decisions.generation + u64::from(tries.is_none()),
            term: self.election.term,
            parent_generation: self.decisions.generation,
            input: input_root,
            input_range: (self.decisions.last_decision_sequence + 1, draft.end.sequence),
            fleet: live.fleet.revision,
            policy: input.mask.bundle,
            kernel_version: tidegate_planner::VERSION.to_owned(),
            seed: 0,
            output_hash: output_hash(output),
            moves: moves.collect(),
            summary,
        };
        draft.decide(&decision);
        let plan = CommittedPlan {
            generation: decision.generation,
            term: self.election.term,
            fleet: live.fleet.revision,
            decision: decision.id,
            plan: output.state.plan.clone().unwrap_or_default(),
            fleet_blob,
            returning: output.state.returning.clone(),
            displaced: output.state.displaced.clone(),
            ramps: output
                .state
                .ramps
                .iter()
                .map(|r| UnderWay { class: r.class, group: r.group, kind: r.kind })
                .collect(),
        };
        let root = bodies.keep(&encode_committed_plan(&plan))?;
        Ok((decision, root))
    }

    /// Writes waiting events when nothing else is to be written.
    pub(crate) fn flush(&mut self, now: Now) {
        if self.out.journal.is_empty() || self.pending.is_some() || self.hold.ordinary(now) {
            return;
        }
        let draft = self.out.journal.draft(now, Vec::new());
        let number = self.out.number();
        self.send(draft, Bodies::default(), Pending::of_events(number), now);
    }

    /// Hands the write to the store: every one takes the term along and moves the end.
    pub(crate) fn send(&mut self, mut draft: Draft, bodies: Bodies, mut pending: Pending, now: Now) {
        // One that has its store alone takes its term with its first write; others have taken theirs.
        let term = (!self.election.is_alone()).then_some(self.election.term);
        if term.is_none() {
            draft.puts.push((keys::TERM.to_owned(), self.election.term.to_be_bytes().to_vec()));
        }
        draft.puts.push((keys::END.to_owned(), keys::encode_end(&draft.end)));
        draft.puts.extend(self.rollouts.config_rows(&mut pending.rows, pending.documents, self.context(), now));
        self.out.journal.sent(&draft);
        (pending.end, pending.told, pending.phase) = (draft.end, draft.told, Phase::UnderWay(now.mono));
        let (number, safety, end_revision) = (pending.number, pending.safety, self.end_revision);
        self.pending = Some(pending);
        self.out.push(Effect::Persist { number, end_revision, puts: draft.puts, blobs: bodies.0, safety, term });
    }

    /// The write is durable: now it is true.
    pub(crate) fn kept(&mut self, pending: Pending, revision: u64, now: Now) {
        self.end_revision = revision;
        self.hold.safety = None;
        if !(pending.safety && matches!(self.store, StoreState::Full { .. })) {
            // A safety move from the reserve does not make a full disk well.
            self.store = StoreState::Well;
            self.hold.ordinary = None;
        }
        self.out.journal.kept(pending.end);
        self.current.documents_stored |= pending.documents;
        self.rollouts.kept(&pending.rows);
        self.out.extend(pending.told.into_iter().map(Effect::Tell));
        let newer = pending.sensed && pending.turn.is_none();
        if let Some(Turn { live: new, documents }) = pending.turn {
            self.current.documents = documents;
            self.turn(&new);
            // What is published next is for all, the edge on trial included.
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
}

impl Pending {
    /// Waiting events and nothing else.
    pub(crate) fn of_events(number: u64) -> Self {
        Self {
            number,
            phase: Phase::UnderWay(Mono(0)),
            end: Link::default(),
            told: Vec::new(),
            turn: None,
            intents: None,
            output: None,
            decision: None,
            trial: None,
            rows: Vec::new(),
            cycled: Mono(0),
            documents: false,
            asked: None,
            safety: false,
            sensed: false,
        }
    }
}

/// Whether the new plan differs from the old one in nothing but fewer replicas.
fn only_scales_down(input: &CycleInput, output: &CycleOutput) -> bool {
    let (Some(old), Some(new)) = (&input.state.plan, &output.state.plan) else { return false };
    let lower = new.replicas != old.replicas && new.replicas.iter().all(|r| old.replicas_of(r.pool) >= Some(r.count));
    lower && (&old.splits, &old.endpoints_out) == (&new.splits, &new.endpoints_out)
}

/// The output's senses with the weights that stood before.
fn standing(input: &CycleInput, output: CycleOutput) -> CycleOutput {
    let CycleOutput { state, verdicts, mut report, wake } = output;
    let before = &input.state;
    let state = State {
        plan: before.plan.clone(),
        ramps: before.ramps.clone(),
        moved: before.moved.clone(),
        forced: before.forced.clone(),
        returning: before.returning.clone(),
        displaced: before.displaced.clone(),
        ..state
    };
    report.moves.clear();
    CycleOutput { state, verdicts, report, wake }
}

/// A decision in one line: its moves, gathered by kind and cause.
fn summary(live: &Live, before: Option<&Plan>, output: &CycleOutput) -> String {
    let fleet = &live.fleet;
    let moves = &output.report.moves;
    if moves.is_empty() {
        // Indexes of another fleet cannot be compared: then the whole plan is new.
        let comparable = before.zip(output.state.plan.as_ref()).filter(|(b, a)| b.fleet == a.fleet);
        let besides = comparable.map(|(b, a)| tidegate_planner::why::change_sentence(b, a, fleet)).unwrap_or_default();
        return match (before, besides.as_str()) {
            (None, _) => "the first plan is set".to_owned(),
            (Some(_), "") => "the plan is set anew; no weight moves".to_owned(),
            (Some(_), besides) => format!("no weight moves: {}", clip(besides, SUMMARY_MAX)),
        };
    }
    let mut causes: Vec<(MoveKind, String, Vec<String>)> = Vec::new();
    for m in moves {
        let why = tidegate_planner::why::sentence(&m.cause, fleet);
        let what = format!("{} at {} {}", fleet.class_name(m.class), fleet.groups[m.group.at()].name, m.share);
        match causes.iter_mut().find(|(kind, cause, _)| *kind == m.kind && *cause == why) {
            Some((_, _, list)) => list.push(what),
            None => causes.push((m.kind, why, vec![what])),
        }
    }
    let mut parts: Vec<String> =
        causes.into_iter().map(|(kind, why, list)| format!("{} ({why}): {}", kind.word(), list.join(", "))).collect();
    let plans = before.zip(output.state.plan.as_ref());
    parts.extend(plans.and_then(|(before, after)| tidegate_planner::why::scaling_sentence(before, after, fleet)));
    clip(&parts.join("; "), SUMMARY_MAX)
}
