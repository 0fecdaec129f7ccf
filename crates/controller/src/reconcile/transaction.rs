//! Builds one store transaction: journal entries, blobs and keys, and the state that takes effect once it is committed.

use crate::protocol::effect::{CommandReply, Denial, DenialKind, EventNotification};
use crate::protocol::input::Now;
use crate::reconcile::rollouts::RunningCanary;
use crate::reconcile::{cell_drills, widening};
use crate::state::change::{ConfigSwitch, Requester, StateChange, ValidatedConfig};
use crate::state::context::Context;
use crate::state::current::ActiveConfig;
use crate::storage::journal::{Draft, clip};
use crate::storage::{keys, persist};
use std::sync::Arc;
use tidegate_cells::CellState;
use tidegate_domain::RolloutStage::CanarySent;
use tidegate_domain::{CycleInput, CycleOutput, Fleet, Intents, Mono, Move, MoveKind, Plan};
use tidegate_store::record::{
    BlobError, BlobHash, ChainLink, CommittedPlan, CommittedRamp, Decision, EventKind, MoveSummary, NamedIntents,
    Recorder, Rollout, chunk, encode_named_intents, output_hash,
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
    pub(crate) blobs: BlobBatch,
    pub(crate) pending: PendingWrite,
}

/// A write in flight, with the changes to apply once it is durable.
#[derive(Debug, Default)]
pub(crate) struct PendingWrite {
    pub(crate) number: u64,
    pub(crate) phase: WritePhase,
    pub(crate) end: ChainLink,
    pub(crate) notifications: Vec<EventNotification>,
    pub(crate) config_change: Option<ConfigSwitch>,
    pub(crate) intents: Option<Intents>,
    pub(crate) cell: Option<Arc<CellState>>,
    pub(crate) output: Option<CycleOutput>,
    pub(crate) decision: Option<Decision>,
    /// The base of the next decision's deltas, if this write commits a plan.
    pub(crate) recorder: Option<Recorder>,
    /// The canary to start.
    pub(crate) canary: Option<Box<RunningCanary>>,
    /// Updated rollout rows.
    pub(crate) rows: Vec<Rollout>,
    /// Time of the cycle that produced this write.
    pub(crate) cycled: Mono,
    /// Whether the write includes the configuration's documents.
    pub(crate) documents: bool,
    pub(crate) reply: Option<(Requester, CommandReply)>,
    pub(crate) safety: bool,
    /// Observations advanced while the outcome was unknown, so they are newer than `output`.
    pub(crate) observed_since: bool,
}

/// The state of a pending write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WritePhase {
    /// In flight since this time.
    InFlight(Mono),
    /// In flight for too long. Only the store's response ends this phase, because reading the head proves nothing while
    /// the write is in flight.
    Overdue,
    /// The outcome is unknown and the head is being read.
    ReadingHead,
    /// The outcome is unknown. The head is read again at this time.
    RetryHeadAt(Mono),
}

impl Default for WritePhase {
    fn default() -> Self {
        Self::InFlight(Mono(0))
    }
}

/// A completed cycle and how to commit it.
pub(crate) struct CycleOutcome {
    pub(crate) live: ActiveConfig,
    pub(crate) input: CycleInput,
    pub(crate) output: CycleOutput,
    pub(crate) moved: bool,
    pub(crate) safety: bool,
    /// The canary edge, if any. The other edges stay on the current generation.
    pub(crate) canary_edge: Option<String>,
}

/// Blobs to write, with their hashes.
#[derive(Default)]
pub(crate) struct BlobBatch(pub(crate) Vec<(BlobHash, Vec<u8>)>);

impl BlobBatch {
    fn add(&mut self, bytes: &[u8]) -> Result<BlobHash, BlobError> {
        let chunked = chunk(bytes)?;
        self.0.extend(chunked.blobs);
        Ok(chunked.root)
    }
}

/// A decision that was added to a draft.
struct DraftedDecision {
    decision: Decision,
    plan_root: BlobHash,
    recorder: Recorder,
}

/// Why a cycle's result could not be encoded, and what is needed to report it.
pub(crate) struct EncodeFailure {
    pub(crate) error: BlobError,
    pub(crate) reply: Option<(Requester, CommandReply)>,
    pub(crate) outcome: CycleOutcome,
}

/// The transaction that commits `change` together with the cycle that was run under it.
pub(crate) fn prepare(
    cx: Context,
    term: u64,
    change: StateChange,
    outcome: CycleOutcome,
    now: Now,
) -> Result<Transaction, Box<EncodeFailure>> {
    let StateChange { config_change, intents, ended_drill, cell, rollout, events, reply, is_narrowing: _ } = change;
    // If the store was wiped while this server ran, the intents must be written again.
    let intents = intents.or_else(|| (!cx.current.intents_stored).then(|| cx.current.intents.clone()));
    let mut draft = cx.journal.draft(now, events);
    let (blobs, filled) = match fill(cx, term, &mut draft, config_change.as_ref(), intents.as_ref(), &outcome) {
        Ok(filled) => filled,
        Err(error) => return Err(Box::new(EncodeFailure { error, reply, outcome })),
    };
    draft.puts.extend(cell.iter().flat_map(|cell| persist::cell_rows(cell)));
    let ended_drill = ended_drill.or_else(|| cell_drills::ended_elsewhere(cx, intents.as_ref()?, now.wall));
    draft.puts.extend(ended_drill.map(|ended| (keys::DRILL_END.to_owned(), ended.encode())));
    let pending = PendingWrite {
        config_change,
        intents,
        cell,
        cycled: outcome.input.now,
        safety: outcome.safety,
        output: Some(outcome.output),
        reply,
        rows: rollout.into_iter().collect(),
        ..filled
    };
    Ok(Transaction { draft, blobs, pending })
}

/// Plans with a validated configuration, records the plan, and starts a canary on one edge.
pub(crate) fn propose_canary(
    cx: Context,
    term: u64,
    old: &ActiveConfig,
    validated: ValidatedConfig,
    change: &StateChange,
    requester: &Requester,
    now: Now,
) -> Result<Transaction, Denial> {
    let (input, live) = cx.cycle_input(old, change, now);
    let remedy = "nothing was changed; report this: the planner and its checker disagree";
    let output = tidegate_planner::authorize(&input, tidegate_planner::cycle(&input))
        .map_err(|refusal| Denial::new(DenialKind::Checker, refusal.to_string(), remedy))?
        .into_inner();
    let Rollout { id, to, edge, .. } = validated.row.clone();
    let kind = EventKind::RolloutMoved { id, to, edge: edge.clone(), stage: CanarySent, message: String::new() };
    let mut events = vec![requester.event(kind)];
    events.extend(widening::events(&validated, requester, Some(edge.clone())));
    let mut draft = cx.journal.draft(now, events);
    let mut blobs = BlobBatch::default();
    let outcome = CycleOutcome { live, input, output, moved: true, safety: false, canary_edge: Some(edge) };
    // The rollout's row already holds this blob's hash, from `persist::root_of`, and the documents are read back
    // through the row. `keys::DOCUMENTS` stays as it is, because the other edges keep the old configuration.
    let documents = blobs.add(&keys::encode_documents(&validated.config_change.documents));
    let drafted = documents.and_then(|_| draft_decision(cx, term, &outcome, &mut draft, &mut blobs));
    // Retention may delete what a canary stored, so later decisions do not build on it.
    let DraftedDecision { decision, plan_root: root, recorder: _ } = drafted.map_err(|error| {
        let remedy = "nothing was changed; split the fleet, or shorten its files";
        Denial::new(DenialKind::BadRequest, format!("the decision cannot be recorded: {error}"), remedy)
    })?;
    // The decision is the draft's last entry.
    let id = decision.id;
    let sequence = draft.end.sequence;
    let row = Rollout { decision: id, sequence, plan: Some(root), stage: CanarySent, ended: None, ..validated.row };
    let plan = Arc::new(outcome.output.state.plan.unwrap_or_default());
    let canary = RunningCanary::new(ValidatedConfig { row: row.clone(), ..validated }, plan, now);
    let pending = PendingWrite {
        canary: Some(Box::new(canary)),
        decision: Some(decision),
        rows: vec![row],
        ..PendingWrite::default()
    };
    Ok(Transaction { draft, blobs, pending })
}

/// Adds the changed head keys to the draft. Returns their blobs, and a write that describes them.
fn fill(
    cx: Context,
    term: u64,
    draft: &mut Draft,
    config_change: Option<&ConfigSwitch>,
    intents: Option<&Intents>,
    outcome: &CycleOutcome,
) -> Result<(BlobBatch, PendingWrite), BlobError> {
    let mut blobs = BlobBatch::default();
    let documents = match config_change {
        Some(switch) => Some(&switch.documents),
        None if !cx.current.documents_stored => Some(&cx.current.documents),
        None => None,
    };
    if let Some(documents) = documents {
        let root = blobs.add(&keys::encode_documents(documents))?;
        draft.puts.push((keys::DOCUMENTS.to_owned(), root.0.to_vec()));
    }
    if let Some(intents) = intents {
        let named = NamedIntents::of(intents, &outcome.live.fleet);
        draft.puts.push((keys::INTENTS.to_owned(), encode_named_intents(&named)));
    }
    let mut pending = PendingWrite { documents: documents.is_some(), ..PendingWrite::default() };
    if outcome.moved {
        let drafted = draft_decision(cx, term, outcome, draft, &mut blobs)?;
        draft.puts.push((keys::PLAN.to_owned(), drafted.plan_root.0.to_vec()));
        pending.decision = Some(drafted.decision);
        pending.recorder = Some(drafted.recorder);
    }
    Ok((blobs, pending))
}

/// Appends the decision to the draft, and its input and plan to the blobs.
fn draft_decision(
    cx: Context,
    term: u64,
    outcome: &CycleOutcome,
    draft: &mut Draft,
    blobs: &mut BlobBatch,
) -> Result<DraftedDecision, BlobError> {
    let CycleOutcome { live, input, output, canary_edge: canary, .. } = outcome;
    let mut summary = summary(live, input.state.plan.as_ref(), output);
    if live.fleet.is_observing() {
        summary = clip(&format!("not carried out: {summary}"), SUMMARY_MAX);
    }
    if let Some(edge) = canary {
        summary = clip(&format!("edge {edge} tries configuration {}: {summary}", live.fleet.revision), SUMMARY_MAX);
    }
    let moves = output.report.moves.iter().take(MOVES_MAX).map(|m| MoveSummary {
        class: live.fleet.class_name(m.class),
        group: live.fleet.groups[m.group.at()].name.clone(),
        kind: m.kind,
        share: m.share,
        why: clip(&tidegate_planner::why::reason_message(&m.cause, &live.fleet), WHY_MAX),
    });
    let mut recorder = cx.decisions.recorder.clone();
    let stored_input = recorder.add_input(input)?;
    blobs.0.extend(stored_input.blobs);
    // A cell whose store was wiped has forgotten the generation that its edges hold, and they may refuse an older one.
    let generation_min = cx.current.cell.as_ref().map_or(0, |cell| cell.generation_min());
    let next = (cx.decisions.generation + 1).max(generation_min);
    let decision = Decision {
        id: cx.decisions.decision_id + 1,
        at: input.view.wall,
        generation: if canary.is_none() { next } else { cx.decisions.generation },
        term,
        parent_generation: cx.decisions.generation,
        input: stored_input.root,
        input_range: (cx.decisions.last_decision_sequence + 1, draft.end.sequence),
        fleet: live.fleet.revision,
        policy: input.mask.bundle,
        planner_version: tidegate_planner::VERSION.to_owned(),
        // The planner uses no randomness, which the record expresses as 0.
        seed: 0,
        output_hash: output_hash(output),
        moves: moves.collect(),
        summary,
    };
    draft.decide(&decision);
    let ramps = output.state.ramps.iter().map(|r| CommittedRamp { class: r.class, group: r.group, kind: r.kind });
    let plan = CommittedPlan {
        generation: decision.generation,
        term,
        fleet: live.fleet.revision,
        decision: decision.id,
        plan: output.state.plan.clone().unwrap_or_default(),
        fleet_blob: stored_input.fleet,
        returning: output.state.returning.clone(),
        displaced: output.state.displaced.clone(),
        ramps: ramps.collect(),
    };
    let stored_plan = recorder.add_plan(&plan)?;
    blobs.0.extend(stored_plan.blobs);
    Ok(DraftedDecision { decision, plan_root: stored_plan.root, recorder })
}

/// Summarises a decision in one line, grouping its moves by kind and cause.
pub(crate) fn summary(live: &ActiveConfig, before: Option<&Plan>, output: &CycleOutput) -> String {
    let fleet = &live.fleet;
    let moves = &output.report.moves;
    if moves.is_empty() {
        let Some(before) = before else { return "the first plan is set".to_owned() };
        // Indexes of different fleets are not comparable, so the whole plan counts as new.
        let other_changes = match &output.state.plan {
            Some(after) if after.fleet == before.fleet => tidegate_planner::why::change_message(before, after, fleet),
            Some(_) | None => String::new(),
        };
        if other_changes.is_empty() {
            return "the plan is rebuilt; no weight moves".to_owned();
        }
        return format!("no weight moves: {}", clip(&other_changes, SUMMARY_MAX));
    }
    // Each item is a kind, a cause, and the moves that have both.
    let mut causes: Vec<(MoveKind, String, Vec<String>)> = Vec::new();
    for m in moves {
        let why = tidegate_planner::why::reason_message(&m.cause, fleet);
        let what = describe_move(fleet, m);
        match causes.iter_mut().find(|(kind, cause, _)| *kind == m.kind && *cause == why) {
            Some((_, _, list)) => list.push(what),
            None => causes.push((m.kind, why, vec![what])),
        }
    }
    let mut parts: Vec<String> =
        causes.into_iter().map(|(kind, why, list)| format!("{} ({why}): {}", kind.as_str(), list.join(", "))).collect();
    let plans = before.zip(output.state.plan.as_ref());
    if let Some((before, after)) = plans
        && before.fleet == after.fleet
    {
        parts.extend(tidegate_planner::why::data_left_message(before, after, fleet));
        parts.extend(tidegate_planner::why::dns_change_message(before, after, fleet));
    }
    parts.extend(plans.and_then(|(before, after)| tidegate_planner::why::scaling_message(before, after, fleet)));
    clip(&parts.join("; "), SUMMARY_MAX)
}

/// Describes a move by its class, client group and share.
pub(crate) fn describe_move(fleet: &Fleet, made: &Move) -> String {
    format!("moves {} of {} for {}", made.share, fleet.class_name(made.class), fleet.groups[made.group.at()].name)
}
