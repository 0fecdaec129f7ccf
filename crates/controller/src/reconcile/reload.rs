//! Validates a new configuration and applies it atomically, either to all edges or to a canary edge first.

use crate::observe::canary;
use crate::observe::config_diff::{self, Changed};
use crate::protocol::effect::{Answer, Denial, DenialKind};
use crate::protocol::input::{Candidate, EdgeHere, First, Now};
use crate::reconcile::rollouts::Rollouts;
use crate::state::change::{Asked, Asker, Change, Passed, Turn};
use crate::state::context::Context;
use crate::state::current::Live;
use crate::state::intents::{REASON_MAX, SUBJECT_MAX};
use crate::state::stages::{self, Word};
use crate::storage::journal::{clip, event};
use crate::storage::persist;
use std::sync::Arc;
use tidegate_domain::RolloutStage::Taken;
use tidegate_domain::{Fleet, Revision, RolloutStage, Subject};
use tidegate_store::record::{Event, EventKind, NamedIntents, Rollout};

/// Maximum ended drains listed in the journal. The reply lists all of them.
const NAMED_MAX: usize = 8;
/// Minimum requests in the window for a change to count as exercised. This many must fail before a canary is rolled
/// back.
const TRIED_BY: u64 = 5;
/// Maximum unexercised changes listed.
const UNTRIED_MAX: usize = 8;
/// Maximum lines of changes in a rollout row, and bytes per line. The row must fit in one store value.
const CHANGES_MAX: usize = 64;
const CHANGE_MAX: usize = 300;

/// Options of a reload command.
#[derive(Debug, Clone)]
pub(crate) struct Reload {
    /// The revision that the I/O task compared with.
    pub(crate) from: Revision,
    pub(crate) removals: Vec<String>,
    pub(crate) yes_remove: bool,
    pub(crate) accept_gap: bool,
    pub(crate) changes: Vec<String>,
    pub(crate) first: First,
    pub(crate) dry_run: bool,
}

/// Builds a warning about changes that the canary will not exercise.
fn warning(edge: &str, untried: &[&str]) -> Option<String> {
    let named = untried.chunks(UNTRIED_MAX).next()?;
    let more = untried.len() - named.len();
    let more = if more > 0 { format!(" and {more} more") } else { String::new() };
    Some(format!("not tried: edge {edge} has too few requests for {}{more}", named.join(", ")))
}

pub(crate) fn ask_reload(
    cx: Context,
    rollouts: &Rollouts,
    live: &Live,
    asker: &Asker,
    candidate: Candidate,
    how: Reload,
    now: Now,
) -> Result<Asked, Denial> {
    let Candidate { fleet, bundle, sources } = candidate;
    let outcome = bundle.mask(&fleet, None);
    if !outcome.faults.is_empty() {
        let lift = "fix the policy; the current configuration stays active";
        let mut denial = Denial::new(DenialKind::BadRequest, "the policy does not answer every question", lift);
        denial.details = outcome.faults.iter().map(|f| format!("{} to {}: {}", f.class, f.place, f.what)).collect();
        return Err(denial);
    }
    let mask = Arc::new(outcome.mask);
    if how.from != live.fleet.revision {
        let why =
            format!("revision {} was applied meanwhile; this one was compared with {}", live.fleet.revision, how.from);
        return Err(Denial::new(DenialKind::Raced, why, "check the current configuration, then try again"));
    }
    if !how.removals.is_empty() && !how.yes_remove {
        let why = "the new configuration removes too much";
        let denial = Denial::new(DenialKind::Removes, why, "if this is intended, pass --yes-remove");
        return Err(Denial { details: how.removals, ..denial });
    }
    if fleet.revision == live.fleet.revision && mask == live.mask {
        let sentences = vec![format!("revision {} and its policy are already active", fleet.revision)];
        return Ok(Asked::Told(Answer::unchanged(sentences)));
    }
    let changed = config_diff::between(&live.fleet, &fleet);
    let edge = first(cx, rollouts, (&live.fleet, &fleet), &changed, &how.first, now)?;
    let gaps = tidegate_planner::gaps(&fleet, &mask);
    if !gaps.is_empty() && !how.accept_gap {
        let why = format!("under revision {} {} losses have no authorised plan", fleet.revision, gaps.len());
        let lift = "add capacity or a permitted place for these classes, or accept the gap with --accept-gap";
        return Err(Denial { details: gaps, ..Denial::new(DenialKind::Gap, why, lift) });
    }
    let lifted = crate::policy::lifted((&live.fleet, &live.mask), (&fleet, &mask));
    let widens: Vec<String> = lifted.iter().map(|sentence| format!("WIDENS {sentence}")).collect();
    let row = row_of(cx, live, &fleet.revision, &sources, asker, ([widens.clone(), how.changes].concat(), edge), now)?;
    let turn = Turn { live: Live { fleet, mask, gaps: Arc::new(gaps) }, documents: sources };
    let passed = Passed { turn, row, yes_remove: how.yes_remove, accept_gap: how.accept_gap };
    let (change, mut answer) = turning(cx, live, asker, passed.clone(), now);
    answer.sentences.extend(widens);
    if !passed.row.edge.is_empty() {
        answer.sentences.insert(0, format!("edge {} tries it first", passed.row.edge));
        answer.sentences.extend(warning(&passed.row.edge, &untried(cx, &changed, &passed.row.edge, now)));
    }
    if how.dry_run {
        return Ok(Asked::Told(Answer::unchanged(answer.sentences)));
    }
    if passed.row.edge.is_empty() {
        return Ok(Asked::Changes(Box::new(change), answer));
    }
    Ok(Asked::Tries(Box::new((passed, change)), answer))
}

/// Chooses the canary edge. An empty name means that all edges get the configuration at once.
fn first(
    cx: Context,
    rollouts: &Rollouts,
    fleets: (&Fleet, &Fleet),
    changed: &[Changed],
    first: &First,
    now: Now,
) -> Result<EdgeHere, Denial> {
    let First::Edge { named, edges } = first else { return Ok(EdgeHere::default()) };
    if let Some(trial) = &rollouts.trial {
        let Rollout { id, to, edge, .. } = &trial.passed.row;
        let why = format!("edge {edge} is trying configuration {to} (rollout {id})");
        let lift = "wait until `tidegate config history` shows its end, or end it with `tidegate config rollback --reason WHY`";
        return Err(Denial::new(DenialKind::OnTrial, why, lift));
    }
    let fare = |edge: &str| cx.observed.window.fare(edge, now.mono);
    let untried = |edge: &str| untried(cx, changed, edge, now).len();
    canary::choose(fleets, named.as_deref(), edges, fare, untried).cloned()
}

/// Returns the changes that a canary on `edge` would not exercise.
fn untried<'a>(cx: Context, changed: &'a [Changed], edge: &str, now: Now) -> Vec<&'a str> {
    let too_few = |which| cx.observed.window.issued(edge, which, now.mono) < TRIED_BY;
    changed.iter().filter(|c| c.met_by.is_none_or(too_few)).map(|c| c.what.as_str()).collect()
}

fn row_of(
    cx: Context,
    live: &Live,
    to: &Revision,
    documents: &[(String, Vec<u8>)],
    asker: &Asker,
    (changes, edge): (Vec<String>, EdgeHere),
    now: Now,
) -> Result<Rollout, Denial> {
    let too_long = || {
        let why = "the configuration is too large to store";
        Denial::new(DenialKind::BadRequest, why, "split the fleet, or shorten its files")
    };
    let left = changes.len().saturating_sub(CHANGES_MAX);
    let mut changes: Vec<String> = changes.iter().take(CHANGES_MAX).map(|c| clip(c, CHANGE_MAX)).collect();
    changes.extend((left > 0).then(|| format!("and {left} more")));
    Ok(Rollout {
        // The journal sequence grows with every persisted rollout, so ids are unique.
        id: cx.journal.end.sequence + 1,
        at: now.wall,
        by: Subject(clip(&asker.by, SUBJECT_MAX)),
        reason: clip(&asker.reason, REASON_MAX),
        from: live.fleet.revision,
        to: *to,
        documents: persist::root_of(documents).ok_or_else(too_long)?,
        changes,
        edge: edge.name,
        group: edge.group,
        decision: 0,
        sequence: 0,
        plan: None,
        stage: RolloutStage::Taken,
        why: String::new(),
        ended: Some(now.wall),
    })
}

/// Builds the change that applies a configuration to all edges, and its reply.
fn turning(cx: Context, live: &Live, asker: &Asker, passed: Passed, now: Now) -> (Change, Answer) {
    let Passed { turn, row, yes_remove, accept_gap } = passed;
    let (from, to) = (live.fleet.revision, turn.live.fleet.revision);
    let gaps = turn.live.gaps.to_vec();
    let mut sentences = vec![format!("revision {to} replaces {from}")];
    sentences.extend(gaps.iter().map(|f| format!("not protected: {f}")));
    let named = NamedIntents::of(&cx.current.intents, &live.fleet);
    let (intents, gone) = named.resolve(&turn.live.fleet);
    sentences.extend(gone.iter().map(|id| format!("drain #{id} ends: its place is gone")));
    let kind = EventKind::ConfigReloaded { from, to, yes_remove, accept_gap, gaps };
    let mut events = vec![event(&asker.by, &asker.reason, kind)];
    let ended = named.drains.into_iter().filter(|d| gone.contains(&d.id)).take(NAMED_MAX);
    events.extend(ended.map(|d| {
        let kind = EventKind::DrainExpired { id: d.id, place: d.place, service: d.service };
        event(&asker.by, "the new configuration no longer has its place", kind)
    }));
    let answer = Answer::applied(row.id, sentences);
    let rollout = Some(Rollout { stage: RolloutStage::Taken, ended: Some(now.wall), ..row });
    (Change { turn: Some(turn), intents: Some(intents), rollout, events, ..Change::default() }, answer)
}

/// The change that promotes a canary to all edges, once it has passed.
pub(crate) fn promotion(cx: Context, rollouts: &Rollouts, now: Now) -> Option<Change> {
    let mut passed = rollouts.trial.as_ref().filter(|t| t.passes)?.passed.clone();
    let live = cx.current.live.as_ref()?;
    let Rollout { by, reason, to, .. } = &passed.row;
    let asked = format!("the configuration {to}");
    let asker = Asker { ticket: None, by: by.0.clone(), reason: reason.clone(), asked };
    passed.row.why = stages::next(passed.row.stage, Word::Well).map_or("", |step| step.sentence).to_owned();
    let Rollout { id, to, edge, why: words, decision, .. } = passed.row.clone();
    let (mut change, answer) = turning(cx, live, &asker, passed, now);
    let kind = EventKind::RolloutMoved { id, to, edge, stage: Taken, words };
    change.events.push(Event { decision: Some(decision), ..event("server", "", kind) });
    Some(Change { asked: Some((asker, answer)), ..change })
}
