//! The plan under construction, which the tiers of one cycle share.
//!
//! A *tier* is one step of the cycle that moves load: first `safety`, then each kind of paced move in `pace`.

pub(crate) mod ledger;
pub(crate) mod plan;

use crate::context::previous::ramp;
use crate::context::{PlanningContext, SplitMode};
use ledger::{Ledger, LoadedPlan};
use std::collections::BTreeMap;
use tidegate_domain::{Mono, MoveKind, PidState, Ramp, RampPhase, Reason};

/// The working state that the tiers modify.
#[derive(Debug)]
pub(crate) struct Draft {
    /// The active plan.
    pub(crate) before: Ledger,
    /// The plan being built.
    pub(crate) now: Ledger,
    /// By split: it has no weights yet.
    pub(crate) fresh: Vec<bool>,
    /// By split: the safety tier moved it in this cycle.
    pub(crate) touched: Vec<bool>,
    /// By split: it lost a region that is Down or not permitted.
    pub(crate) vacated: Vec<bool>,
    /// By split: its step ended a detour.
    pub(crate) returned: Vec<bool>,
    /// By split: the reasons it is waiting.
    pub(crate) waits: Vec<Vec<Reason>>,
    /// Regions that some split's goal would fill further.
    pub(crate) pending: Vec<bool>,
    /// The goal of the paced tiers, once they have run.
    pub(crate) goal: Option<Ledger>,
    /// The step of this cycle, by split.
    steps: Vec<Option<MoveKind>>,
    /// Keyed by split.
    pub(crate) ramps: BTreeMap<usize, Ramp>,
    pub(crate) wake: Option<Mono>,
    clock: Mono,
}

impl Draft {
    pub(crate) fn new(cx: &PlanningContext) -> Self {
        let LoadedPlan { ledger: before, fresh } = ledger::of_active_plan(cx);
        let splits = cx.splits();
        Self {
            now: before.clone(),
            before,
            fresh,
            touched: vec![false; splits],
            vacated: vec![false; splits],
            returned: vec![false; splits],
            waits: vec![Vec::new(); splits],
            pending: vec![false; cx.regions],
            goal: None,
            steps: vec![None; splits],
            ramps: BTreeMap::new(),
            wake: None,
            clock: cx.q.now,
        }
    }
    /// Whether the split differs from the active plan.
    pub(crate) fn changed(&self, split: usize) -> bool {
        self.before.row(split) != self.now.row(split) || self.before.unplaced[split] != self.now.unplaced[split]
    }
    /// Must run last, so that no tier fills the headroom that rounding needs.
    pub(crate) fn round_down(&mut self, cx: &PlanningContext) {
        for split in &cx.sequence {
            if self.changed(*split) {
                self.now.round_down(cx, *split);
                if cx.safety_on && cx.mode[*split] == SplitMode::Open {
                    self.now.shave(cx, *split);
                }
            }
        }
    }
    /// Whether the safety tier moved the split in this cycle.
    pub(crate) fn was_moved(&self, split: usize) -> bool {
        self.touched[split] && (self.fresh[split] || self.vacated[split] || self.changed(split))
    }
    /// Whether the split took a paced step in this cycle.
    pub(crate) fn has_stepped(&self, split: usize) -> bool {
        self.steps[split].is_some()
    }
    /// The kind of paced step that the split took in this cycle.
    pub(crate) fn step_of(&self, split: usize) -> Option<MoveKind> {
        self.steps[split]
    }
    pub(crate) fn step_count(&self) -> usize {
        self.steps.iter().flatten().count()
    }
    /// Requests a cycle at `at`, if that is in the future.
    pub(crate) fn wake_at(&mut self, at: Option<Mono>) {
        let at = at.filter(|a| *a > self.clock);
        self.wake = self.wake.into_iter().chain(at).min();
    }
    pub(crate) fn wait(&mut self, split: usize, reason: Reason, until: Option<Mono>) {
        self.waits[split].push(reason);
        self.wake_at(until);
    }
    /// Records a paced step. If `more` is set, the ramp continues with that controller state.
    pub(crate) fn stepped(&mut self, cx: &PlanningContext, split: usize, kind: MoveKind, more: Option<PidState>) {
        self.steps[split] = Some(kind);
        let class = cx.class_of(split);
        let group = cx.group_of(split);
        // The ramp may have been recorded as waiting earlier in this cycle.
        self.ramps.remove(&split);
        if let Some(pid) = more {
            let started = ramp(cx, split, kind).map_or(cx.q.now, |running| running.started);
            let phase = RampPhase::Settling;
            self.ramps.insert(split, Ramp { class, group, kind, started, stepped: cx.q.now, phase, pid });
        }
    }
    /// Keeps a running ramp of this kind while it waits. It remains one move however long it is held.
    pub(crate) fn keep_ramp(&mut self, cx: &PlanningContext, split: usize, kind: MoveKind) {
        let paused = cx.q.view.intents.ramps_paused;
        let phase = if paused { RampPhase::Held } else { RampPhase::Settling };
        if let Some(running) = ramp(cx, split, kind) {
            self.ramps.entry(split).or_insert(Ramp { phase, ..*running });
        }
    }
    /// The kind of this cycle's change of a split.
    pub(crate) fn kind(&self, split: usize) -> MoveKind {
        self.steps[split].unwrap_or(MoveKind::Safety)
    }
}
