//! Builds one store transaction: journal entries, blobs and keys, and the state that takes effect once it is committed.

use crate::protocol::effect::{Answer, Denial, DenialKind, Told};
use crate::protocol::input::Now;
use crate::reconcile::rollouts::OnTrial;
use crate::state::change::{Asker, Change, Passed, Turn};
use crate::state::context::Context;
use crate::state::current::Live;
use crate::storage::journal::{Draft, clip, event};
use crate::storage::keys;
use std::sync::Arc;
use tidegate_domain::RolloutStage::Trying;
use tidegate_domain::{CycleInput, CycleOutput, Intents, Mono, MoveKind, Plan};
use tidegate_store::record::{
    BlobError, BlobHash, CommittedPlan, Decision, EventKind, Link, MoveSummary, NamedIntents, Rollout, UnderWay, chunk,
    chunk_input, encode_committed_plan, encode_named_intents, output_hash,
};

/// Maximum moves listed in a decision, so that its entry fits in one store value. A replay shows all moves.
const MOVES_MAX: usize = 128;
/// Maximum bytes of a listed move's reason.
const WHY_MAX: usize = 200;
/// Maximum bytes of a decision's one-line summary.
const SUMMARY_MAX: usize = 2_000;

/// A write that is ready to be sent.
pub(crate) struct Transaction {
    pub(crate) draft: Draft,
    pub(crate) bodies: Bodies,
    pub(crate) pending: Pending,
}

/// A write in flight, with the changes to apply once it is durable.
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
    /// The canary to start.
    pub(crate) trial: Option<Box<OnTrial>>,
    /// Updated rollout rows.
    pub(crate) rows: Vec<Rollout>,
    /// Time of the cycle that produced this write.
    pub(crate) cycled: Mono,
    pub(crate) documents: bool,
    pub(crate) asked: Option<(Asker, Answer)>,
    pub(crate) safety: bool,
    /// Observations advanced while the outcome was unknown, so they are newer than `output`.
    pub(crate) sensed: bool,
}

impl Pending {
    /// A write that holds only queued events.
    pub(crate) fn of_events() -> Self {
        Self {
            number: 0,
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

/// The state of a pending write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    /// In flight since this time.
    UnderWay(Mono),
    /// In flight for too long. Only the store's response ends this phase, because reading the head proves nothing while
    /// the write is in flight.
    Overdue,
    /// The outcome is unknown and the head is being read.
    HeadAsked,
    /// The outcome is unknown. The head is read again at this time.
    HeadLater(Mono),
}

/// A completed cycle and how to commit it.
pub(crate) struct Outcome {
    pub(crate) live: Live,
    pub(crate) input: CycleInput,
    pub(crate) output: CycleOutput,
    pub(crate) moved: bool,
    pub(crate) safety: bool,
    /// The canary edge, if any. The other edges stay on the current generation.
    pub(crate) tries: Option<String>,
}

/// Blobs to write, with their hashes.
#[derive(Default)]
pub(crate) struct Bodies(pub(crate) Vec<(BlobHash, Vec<u8>)>);

impl Bodies {
    fn keep(&mut self, bytes: &[u8]) -> Result<BlobHash, BlobError> {
        let chunked = chunk(bytes)?;
        self.0.extend(chunked.blobs);
        Ok(chunked.root)
    }

    /// Returns the root hashes of the input and of its fleet.
    fn keep_input(&mut self, input: &CycleInput) -> Result<(BlobHash, BlobHash), BlobError> {
        let chunked = chunk_input(input)?;
        self.0.extend(chunked.blobs);
        Ok((chunked.root, chunked.fleet))
    }
}

/// Why a cycle's result could not be encoded, and what is needed to report it.
pub(crate) struct EncodeFailure {
    pub(crate) error: BlobError,
    pub(crate) asked: Option<(Asker, Answer)>,
    pub(crate) outcome: Outcome,
}

/// The transaction that commits `change` together with the cycle that was run under it.
pub(crate) fn prepare(
    cx: Context,
    term: u64,
    change: Change,
    outcome: Outcome,
    now: Now,
) -> Result<Transaction, Box<EncodeFailure>> {
    let Change { turn, intents, rollout, events, asked } = change;
    // If the store was wiped while this server ran, the intents must be written again.
    let intents = intents.or_else(|| (!cx.current.intents_stored).then(|| cx.current.intents.clone()));
    let mut draft = cx.journal.draft(now, events);
    let (bodies, decision, documents) = match fill(cx, term, &mut draft, turn.as_ref(), intents.as_ref(), &outcome) {
        Ok(filled) => filled,
        Err(error) => return Err(Box::new(EncodeFailure { error, asked, outcome })),
    };
    let Outcome { input, output, safety, .. } = outcome;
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
        ..Pending::of_events()
    };
    Ok(Transaction { draft, bodies, pending })
}

/// Plans with a validated configuration, records the plan, and starts a canary on one edge.
pub(crate) fn try_first(
    cx: Context,
    term: u64,
    old: &Live,
    passed: Passed,
    change: &Change,
    asker: &Asker,
    now: Now,
) -> Result<Transaction, Denial> {
    let (input, live) = cx.cycle_input(old, change, now);
    let output = match tidegate_planner::authorize(&input, tidegate_planner::cycle(&input)) {
        Ok(authorized) => authorized.into_inner(),
        Err(refusal) => {
            let lift = "nothing was changed; report this: the planner and its checker disagree";
            return Err(Denial::new(DenialKind::Checker, refusal.to_string(), lift));
        }
    };
    let Rollout { id, to, edge, .. } = passed.row.clone();
    let kind = EventKind::RolloutMoved { id, to, edge: edge.clone(), stage: Trying, words: String::new() };
    let mut draft = cx.journal.draft(now, vec![event(&asker.by, &asker.reason, kind)]);
    let mut bodies = Bodies::default();
    let outcome = Outcome { live, input, output, moved: true, safety: false, tries: Some(edge) };
    let documents = bodies.keep(&keys::encode_documents(&passed.turn.documents));
    let (decision, root) = match documents.and_then(|_| draft_decision(cx, term, &outcome, &mut draft, &mut bodies)) {
        Ok(made) => made,
        Err(error) => {
            let lift = "nothing was changed; split the fleet, or shorten its files";
            let why = format!("it cannot be recorded: {error}");
            return Err(Denial::new(DenialKind::BadRequest, why, lift));
        }
    };
    // The decision is the draft's last entry.
    let (id, sequence) = (decision.id, draft.end.sequence);
    let row = Rollout { decision: id, sequence, plan: Some(root), stage: Trying, ended: None, ..passed.row };
    let plan = Arc::new(outcome.output.state.plan.unwrap_or_default());
    let trial = OnTrial::new(Passed { row: row.clone(), ..passed }, plan, now);
    let mut pending = Pending::of_events();
    (pending.trial, pending.rows) = (Some(Box::new(trial)), vec![row]);
    pending.decision = Some(decision);
    Ok(Transaction { draft, bodies, pending })
}

/// Adds the changed head keys to the draft. Returns their blobs, the decision, and whether documents are included.
fn fill(
    cx: Context,
    term: u64,
    draft: &mut Draft,
    turn: Option<&Turn>,
    intents: Option<&Intents>,
    outcome: &Outcome,
) -> Result<(Bodies, Option<Decision>, bool), BlobError> {
    let mut bodies = Bodies::default();
    let documents = turn.map(|t| &t.documents).or((!cx.current.documents_stored).then_some(&cx.current.documents));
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
        let (made, root) = draft_decision(cx, term, outcome, draft, &mut bodies)?;
        draft.puts.push((keys::PLAN.to_owned(), root.0.to_vec()));
        decision = Some(made);
    }
    Ok((bodies, decision, documents.is_some()))
}

/// Appends the decision to the draft. Returns it with the root hash of its plan.
fn draft_decision(
    cx: Context,
    term: u64,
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
        id: cx.decisions.decision_id + 1,
        at: input.view.wall,
        generation: cx.decisions.generation + u64::from(tries.is_none()),
        term,
        parent_generation: cx.decisions.generation,
        input: input_root,
        input_range: (cx.decisions.last_decision_sequence + 1, draft.end.sequence),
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
        term,
        fleet: live.fleet.revision,
        decision: decision.id,
        plan: output.state.plan.clone().unwrap_or_default(),
        fleet_blob,
        returning: output.state.returning.clone(),
        displaced: output.state.displaced.clone(),
        ramps: output.state.ramps.iter().map(|r| UnderWay { class: r.class, group: r.group, kind: r.kind }).collect(),
    };
    let root = bodies.keep(&encode_committed_plan(&plan))?;
    Ok((decision, root))
}

/// Summarises a decision in one line, grouping its moves by kind and cause.
pub(crate) fn summary(live: &Live, before: Option<&Plan>, output: &CycleOutput) -> String {
    let fleet = &live.fleet;
    let moves = &output.report.moves;
    if moves.is_empty() {
        // Indexes of different fleets are not comparable, so the whole plan counts as new.
        let comparable = before.zip(output.state.plan.as_ref()).filter(|(b, a)| b.fleet == a.fleet);
        let besides = comparable.map(|(b, a)| tidegate_planner::why::change_sentence(b, a, fleet)).unwrap_or_default();
        return match (before, besides.as_str()) {
            (None, _) => "the first plan is set".to_owned(),
            (Some(_), "") => "the plan is rebuilt; no weight moves".to_owned(),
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
