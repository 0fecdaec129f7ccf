//! A configuration on its way: one edge tries it, then all take it, or it goes back (decision 0094).
//!
//! Owns the trial that is under way, and the rows of all that were sent. Refuses to keep anything waiting that is due: whatever
//! else changes what edges are told ends the trial. Taking it back needs no store.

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

/// The edge has so long to take it.
const PATIENCE: Millis = Millis(10_000);
/// Its requests are watched for a settle time, and for so long at the least: reports come once a second.
const WATCH_MIN: Millis = Millis(5_000);
/// For so long after a trial its edge still reports what it did under it.
const AFTER: Millis = Millis(3_000);
/// One that another server leads is believed in for so long after the last word on it.
const LED: Millis = Millis(60_000);
/// The words of a stage, in bytes at most.
const WHY_MAX: usize = 600;

/// What is known of configurations that were sent.
#[derive(Debug, Default)]
pub(crate) struct Rollouts {
    /// The newest row.
    pub(crate) newest: Option<Rollout>,
    pub(crate) trial: Option<OnTrial>,
    /// Rows that the store does not hold as they are now.
    due: Vec<Rollout>,
    /// Taken by all, and taken back, since the start.
    pub(crate) ended: (u64, u64),
    after: Option<Aftermath>,
    /// Another server leads a trial, whose edge may be connected here: until when it is believed in.
    led: Option<Mono>,
}

/// What the edge of `row` is served.
fn served(row: &Rollout, fleet: Arc<Fleet>, plan: Arc<Plan>) -> Trial {
    let Rollout { id, edge, group, .. } = row.clone();
    Trial { id, edge, group, fleet, plan }
}

/// What one edge tries.
#[derive(Debug)]
pub(crate) struct OnTrial {
    pub(crate) passed: Passed,
    plan: Arc<Plan>,
    /// When it was sent to the edge, and when the edge had taken it.
    sent: Mono,
    taken: Option<Mono>,
    /// The edge's requests before, and since it has taken it.
    before: Fare,
    since: Fare,
    /// The same two of each class that it had before.
    classes: BTreeMap<String, (Fare, Fare)>,
    /// It fared well for long enough.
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
    /// What stands from now on.
    fn is_now(&mut self, row: &Rollout) {
        self.due.retain(|d| d.id != row.id);
        self.due.push(row.clone());
        self.newest = Some(row.clone());
    }

    /// Another server keeps the rows.
    pub(crate) fn forget(&mut self) {
        self.due.clear();
    }

    /// These rows are in the store.
    pub(crate) fn kept(&mut self, rows: &[Rollout]) {
        for row in rows {
            // What was taken is taken, whatever was believed while nobody knew whether it had been kept.
            self.due.retain(|d| d.id != row.id || (d != row && row.stage != Taken));
            if self.newest.as_ref().is_none_or(|n| n.id < row.id || row.stage == Taken) {
                self.newest = Some(row.clone());
            }
        }
    }

    /// A report of the edge on trial, or just after: it speaks of the trial alone.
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

    /// Takes what is said of the trial, and does what the table says.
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

    /// The trial's plan is recorded, as `decision`, in the journal's entry `sequence`: the edge may have it.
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

    /// The edge is served as all others from now on.
    pub(crate) fn end_trial(&mut self, out: &mut Outbox, now: Now) {
        let Some(trial) = self.trial.take() else { return };
        self.after = Some(Aftermath { edge: trial.passed.row.edge, until: now.mono + AFTER });
        out.push(Effect::Try(None));
    }

    /// Keeps how a rollout stands, and tells it.
    fn stands(&mut self, row: Rollout, out: &mut Outbox, now: Now) {
        self.is_now(&row);
        let Rollout { id, to, edge, stage, why: words, decision, .. } = row;
        out.note_of(now, "server", Some(decision), EventKind::RolloutMoved { id, to, edge, stage, words });
    }

    /// A trial that was led by whoever drove before is taken back: what was seen of it is lost. No edge here is served it: what stands
    /// was taken first.
    pub(crate) fn take_back_orphan(&mut self, out: &mut Outbox, now: Now) {
        let orphan = self.newest.clone().filter(|_| self.trial.is_none());
        if let Some(row) = orphan
            && let Some(step) = stages::next(row.stage, Word::Orphaned)
        {
            let why = step.sentence.to_owned();
            self.stands(Rollout { stage: step.to, why, ended: Some(now.wall), ..row }, out, now);
        }
    }

    /// What an edge tries that another server leads: it may be connected here.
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

    /// Who leads a trial ends it in time. One whose end cannot be seen, because the store is away, is over.
    pub(crate) fn leave_trial(&mut self, out: &mut Outbox, now: Now) {
        if self.led.take_if(|until| *until <= now.mono).is_some() {
            out.push(Effect::Try(None));
        }
    }

    /// What the shell sees of the edge on trial.
    pub(crate) fn tried(&self, id: u64, seen: Tried) -> Option<(Word, String)> {
        self.trial.as_ref().filter(|t| t.passed.row.id == id).map(|_| match seen {
            Tried::Taken => (Word::Took, String::new()),
            Tried::Untold { words } => (Word::Untold, words),
            Tried::Gone => (Word::Left, String::new()),
        })
    }

    /// Whether `node` tries a configuration; the decision that planned it.
    pub(crate) fn on_trial(&self, node: &str) -> Option<u64> {
        let row = self.trial.as_ref().map(|t| &t.passed.row);
        row.filter(|r| r.edge == node).map(|r| r.decision)
    }

    /// Looks how the edge fares. What got worse is taken back at once.
    pub(crate) fn watch_trial(&mut self, fleet: Option<&Fleet>, now: Now) -> Option<(Word, String)> {
        let watch = fleet.map_or(WATCH_MIN, |fleet| fleet.rules.settle.max(WATCH_MIN));
        // Also once it has passed: it may have to wait for the store.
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

    /// A person ends the trial.
    pub(crate) fn ask_withdraw(
        &mut self,
        asker: &Asker,
        id: Option<u64>,
        out: &mut Outbox,
        now: Now,
    ) -> Result<Asked, Denial> {
        let row = self.trial.as_ref().map(|t| &t.passed.row).filter(|r| id.is_none_or(|id| id == r.id));
        let Some(Rollout { id, to, edge, .. }) = row else {
            let lift = "`tidegate config history` shows what came of each";
            return Err(Denial::new(DenialKind::NotFound, "no edge is trying that configuration", lift));
        };
        let sentences = vec![format!("configuration {to} is taken back at edge {edge}; no other edge has seen it")];
        let answer = Answer::applied(*id, sentences);
        self.said(Word::Withdrawn, &format!("{}: {}", asker.by, asker.reason), out, now);
        Ok(Asked::Told(answer))
    }

    /// The rows that go with a write, as puts. What stood before there were any begins the history.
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
            why: "it stood when this history began".to_owned(),
            ended: Some(now.wall),
        })
    }
}
