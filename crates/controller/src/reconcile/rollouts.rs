//! Canary rollout of a configuration: one edge runs it first, then it is promoted to all edges or rolled back.
//!
//! Tracks the running canary and the rollout history. A canary never delays other work: any other change to what edges
//! are served ends it. Rolling back needs no store access.

use crate::observe::canary::{self, Aftermath};
use crate::observe::window::Window;
use crate::protocol::effect::{Answer, Denial, DenialKind, Effect, Trial};
use crate::protocol::input::{LoadIn, Now, Tried};
use crate::state::change::{Asked, Asker, Passed};
use crate::state::context::Context;
use crate::state::stages::{self, Word};
use crate::storage::journal::{clip, told_decision};
use crate::storage::outbox::Outbox;
use crate::storage::{keys, persist};
use std::collections::BTreeMap;
use std::sync::Arc;
use tidegate_domain::RolloutStage::{Back, Taken, Watched};
use tidegate_domain::{Fleet, Millis, Mono, Plan, Revision, Subject};
use tidegate_planner::trial::{Fare, breaks, worse};
use tidegate_store::record::{CommittedPlan, Decision, EventKind, Rollout, encode_rollout};

/// Time allowed for the canary edge to acknowledge the configuration.
const PATIENCE: Millis = Millis(10_000);
/// The canary is watched for the settle time, but at least this long, because reports arrive once a second.
const WATCH_MIN: Millis = Millis(5_000);
/// For this long after a canary ends, its edge's reports still cover it.
const AFTER: Millis = Millis(3_000);
/// A canary run by another server expires this long after the last update about it.
const LED: Millis = Millis(60_000);
/// Maximum bytes of a stage's explanation.
const WHY_MAX: usize = 600;

/// Rollout history and the running canary.
#[derive(Debug, Default)]
pub(crate) struct Rollouts {
    /// The newest row.
    pub(crate) newest: Option<Rollout>,
    pub(crate) trial: Option<OnTrial>,
    /// Rows with changes that are not persisted yet.
    due: Vec<Rollout>,
    /// Rollouts completed and rolled back since startup.
    pub(crate) ended: (u64, u64),
    after: Option<Aftermath>,
    /// Expiry of a canary run by another server, whose edge may be connected here.
    led: Option<Mono>,
}

/// Builds the canary plan for the edge of `row`.
fn served(row: &Rollout, fleet: Arc<Fleet>, plan: Arc<Plan>) -> Trial {
    let Rollout { id, edge, group, .. } = row.clone();
    Trial { id, edge, group, fleet, plan }
}

/// The plan served to a canary edge.
#[derive(Debug)]
pub(crate) struct OnTrial {
    pub(crate) passed: Passed,
    plan: Arc<Plan>,
    /// When the configuration was sent to the edge, and when the edge acknowledged it.
    sent: Mono,
    taken: Option<Mono>,
    /// The edge's request statistics before and since the acknowledgement.
    before: Fare,
    since: Fare,
    /// The same pair for each class that the edge served before.
    classes: BTreeMap<String, (Fare, Fare)>,
    /// Whether the canary has been healthy for long enough.
    pub(crate) passes: bool,
}

impl OnTrial {
    fn worse(&self, after: Millis) -> Option<String> {
        let mut classes = self.classes.iter();
        let one = || classes.find_map(|(class, (before, since))| Some(format!("{class}: {}", breaks(before, since)?)));
        worse(&self.before, &self.since, after).or_else(one)
    }

    pub(crate) fn new(passed: Passed, plan: Arc<Plan>, now: Now) -> Self {
        Self {
            passed,
            plan,
            sent: now.mono,
            taken: None,
            before: Fare::default(),
            since: Fare::default(),
            classes: BTreeMap::new(),
            passes: false,
        }
    }
}

impl Rollouts {
    /// Makes `row` the newest and queues it for writing.
    fn is_now(&mut self, row: &Rollout) {
        self.due.retain(|d| d.id != row.id);
        self.due.push(row.clone());
        self.newest = Some(row.clone());
    }

    /// Drops unwritten rows, because another server now writes them.
    pub(crate) fn forget(&mut self) {
        self.due.clear();
    }

    /// Marks these rows as persisted.
    pub(crate) fn kept(&mut self, rows: &[Rollout]) {
        for row in rows {
            // A persisted promotion is final, whatever was assumed while the write's outcome was unknown.
            self.due.retain(|d| d.id != row.id || (d != row && row.stage != Taken));
            if self.newest.as_ref().is_none_or(|n| n.id < row.id || row.stage == Taken) {
                self.newest = Some(row.clone());
            }
        }
    }

    /// Returns whether the report is from a current or just-ended canary edge, in which case it counts only towards the
    /// canary.
    pub(crate) fn speaks_of_trial(&mut self, load: &LoadIn, at: Mono) -> bool {
        let LoadIn::Reported { edge, classes, .. } = load else { return false };
        if let Some(trial) = self.trial.as_mut().filter(|t| t.passed.row.edge == *edge) {
            let fare = canary::fare(classes);
            if trial.taken.is_some_and(|taken| taken + fare.over <= at) {
                trial.since.then(fare);
                for of in classes {
                    if let Some((_, since)) = trial.classes.get_mut(&of.class) {
                        since.then(canary::fare(std::slice::from_ref(of)));
                    }
                }
            }
            return true;
        }
        self.after.as_ref().is_some_and(|a| a.edge == *edge && at < a.until)
    }

    /// Applies a canary event according to the transition table.
    pub(crate) fn said(&mut self, word: Word, how: &str, out: &mut Outbox, now: Now) {
        let Some(trial) = &mut self.trial else { return };
        let Some(step) = stages::next(trial.passed.row.stage, word) else { return };
        let how = if how.is_empty() { String::new() } else { format!(": {how}") };
        trial.passed.row.stage = step.to;
        trial.passed.row.why = clip(&format!("{}{how}", step.sentence), WHY_MAX);
        trial.taken = Some(now.mono);
        let mut row = trial.passed.row.clone();
        if step.to == Back {
            row.ended = Some(now.wall);
            self.ended.1 += 1;
            self.end_trial(out, now);
        }
        self.stands(row, out, now);
    }

    /// Serves the canary plan now that it is recorded as `decision` at journal entry `sequence`.
    pub(crate) fn begin_trial(
        &mut self,
        mut trial: OnTrial,
        (decision, sequence): (&Decision, u64),
        fleet: Option<&Fleet>,
        window: &Window,
        out: &mut Outbox,
        now: Now,
    ) {
        let served = served(&trial.passed.row, Arc::clone(&trial.passed.turn.live.fleet), Arc::clone(&trial.plan));
        (trial.sent, trial.before) = (now.mono, window.fare(&served.edge, now.mono));
        let before = fleet.into_iter().flat_map(|fleet| window.fares(fleet, &served.edge, now.mono));
        trial.classes = before.map(|(class, fare)| (class, (fare, Fare::default()))).collect();
        self.trial = Some(trial);
        out.push(Effect::Try(Some(served)));
        out.push(Effect::Tell(told_decision(sequence, now.mono, decision)));
    }

    /// Returns the canary edge to the common plan.
    pub(crate) fn end_trial(&mut self, out: &mut Outbox, now: Now) {
        let Some(trial) = self.trial.take() else { return };
        self.after = Some(Aftermath { edge: trial.passed.row.edge, until: now.mono + AFTER });
        out.push(Effect::Try(None));
    }

    /// Records a rollout's new stage and announces it.
    fn stands(&mut self, row: Rollout, out: &mut Outbox, now: Now) {
        self.is_now(&row);
        let Rollout { id, to, edge, stage, why: words, decision, .. } = row;
        out.note_of(now, "server", Some(decision), EventKind::RolloutMoved { id, to, edge, stage, words });
    }

    /// Rolls back a canary started by the previous leader, because its measurements are lost. No edge here is served
    /// it, since the persisted state was loaded first.
    pub(crate) fn take_back_orphan(&mut self, out: &mut Outbox, now: Now) {
        let orphan = self.newest.clone().filter(|_| self.trial.is_none());
        if let Some(row) = orphan
            && let Some(step) = stages::next(row.stage, Word::Orphaned)
        {
            let why = step.sentence.to_owned();
            self.stands(Rollout { stage: step.to, why, ended: Some(now.wall), ..row }, out, now);
        }
    }

    /// Serves a canary run by another server, whose edge may be connected here.
    pub(crate) fn follow_trial(
        &mut self,
        trial: Option<(CommittedPlan, Fleet)>,
        fleet: Option<&Fleet>,
        out: &mut Outbox,
        now: Now,
    ) {
        let led = self.newest.as_ref().zip(trial);
        let led = led.map(|(row, (plan, fleet))| served(row, Arc::new(fleet), Arc::new(plan.plan)));
        if led.is_some() || self.led.is_some() {
            let settle = fleet.map_or(Millis(0), |fleet| fleet.rules.settle);
            self.led = led.as_ref().map(|_| now.mono + LED + settle);
            out.push(Effect::Try(led));
        }
    }

    /// Expires another server's canary when its end cannot be seen because the store is unavailable.
    pub(crate) fn leave_trial(&mut self, out: &mut Outbox, now: Now) {
        if self.led.take_if(|until| *until <= now.mono).is_some() {
            out.push(Effect::Try(None));
        }
    }

    /// Handles a change in the canary edge's state.
    pub(crate) fn tried(&self, id: u64, seen: Tried) -> Option<(Word, String)> {
        self.trial.as_ref().filter(|t| t.passed.row.id == id).map(|_| match seen {
            Tried::Taken => (Word::Took, String::new()),
            Tried::Untold { words } => (Word::Untold, words),
            Tried::Gone => (Word::Left, String::new()),
        })
    }

    /// If `node` is the canary edge, returns the decision that planned the canary.
    pub(crate) fn on_trial(&self, node: &str) -> Option<u64> {
        let row = self.trial.as_ref().map(|t| &t.passed.row);
        row.filter(|r| r.edge == node).map(|r| r.decision)
    }

    /// Checks the canary's request statistics, and rolls back immediately on a regression.
    pub(crate) fn watch_trial(&mut self, fleet: Option<&Fleet>, now: Now) -> Option<(Word, String)> {
        let watch = fleet.map_or(WATCH_MIN, |fleet| fleet.rules.settle.max(WATCH_MIN));
        // Keep checking after it has passed, because promotion may have to wait for the store.
        let trial = self.trial.as_mut()?;
        let taken = trial.taken.filter(|_| trial.passed.row.stage == Watched);
        match taken {
            None if trial.sent + PATIENCE > now.mono => None,
            None => Some((Word::Silent, format!("no answer for {PATIENCE}"))),
            Some(taken) => match trial.worse(now.mono.since(taken)) {
                None => {
                    trial.passes = taken + watch <= now.mono;
                    None
                }
                Some(how) => Some((Word::Worse, how)),
            },
        }
    }

    /// Ends the canary at an operator's request.
    pub(crate) fn ask_withdraw(
        &mut self,
        asker: &Asker,
        id: Option<u64>,
        out: &mut Outbox,
        now: Now,
    ) -> Result<Asked, Denial> {
        let row = self.trial.as_ref().map(|t| &t.passed.row).filter(|r| id.is_none_or(|id| id == r.id));
        let Some(Rollout { id, to, edge, .. }) = row else {
            let lift = "`tidegate config history` shows the outcome of each rollout";
            return Err(Denial::new(DenialKind::NotFound, "no edge is trying that configuration", lift));
        };
        let sentences = vec![format!("configuration {to} is taken back at edge {edge}; no other edge has seen it")];
        let answer = Answer::applied(*id, sentences);
        self.said(Word::Withdrawn, &format!("{}: {}", asker.by, asker.reason), out, now);
        Ok(Asked::Told(answer))
    }

    /// Returns the rollout rows to include in a write. If there is no history yet, the current configuration becomes
    /// its first row.
    pub(crate) fn config_rows(
        &self,
        rows: &mut Vec<Rollout>,
        documents: bool,
        cx: Context,
        now: Now,
    ) -> Vec<(String, Vec<u8>)> {
        let Rollouts { newest, due, .. } = self;
        let own: Vec<u64> = rows.iter().map(|r| r.id).collect();
        rows.extend(due.iter().filter(|d| !own.contains(&d.id)).cloned());
        if newest.is_none() && rows.is_empty() && (cx.current.documents_stored || documents) {
            rows.extend(Self::first_row(cx, now));
        }
        rows.sort_by_key(|r| r.id);
        let mut puts: Vec<_> = rows.iter().map(|r| (keys::config(r.id), encode_rollout(r))).collect();
        if let Some(last) = rows.last() {
            let last = newest.as_ref().filter(|n| n.id > last.id).unwrap_or(last);
            puts.push((keys::ROLLOUT.to_owned(), encode_rollout(last)));
        }
        puts
    }

    fn first_row(cx: Context, now: Now) -> Option<Rollout> {
        Some(Rollout {
            id: cx.journal.end.sequence + 1,
            at: now.wall,
            by: Subject("server".to_owned()),
            reason: String::new(),
            from: Revision::default(),
            to: cx.current.live.as_ref()?.fleet.revision,
            documents: persist::root_of(&cx.current.documents)?,
            changes: Vec::new(),
            edge: String::new(),
            group: String::new(),
            decision: 0,
            sequence: 0,
            plan: None,
            stage: Taken,
            why: "it was active when this history began".to_owned(),
            ended: Some(now.wall),
        })
    }
}
