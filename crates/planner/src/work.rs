//! The plan under construction, which the tiers of one cycle share.

use crate::ledger::{self, Ledger};
use crate::place::{Case, Ground};
use crate::previous::ramp;
use std::collections::BTreeMap;
use tidegate_domain::{Mono, MoveKind, Pid, Ramp, RampPhase, Reason};

/// What the tiers work on.
#[derive(Debug)]
pub(crate) struct Work {
    /// The standing plan.
    pub(crate) before: Ledger,
    /// The plan being made.
    pub(crate) now: Ledger,
    /// Stands nowhere yet.
    pub(crate) fresh: Vec<bool>,
    /// Moved by the safety tier in this cycle.
    pub(crate) touched: Vec<bool>,
    /// Lost a place that is Down or unlawful.
    pub(crate) vacated: Vec<bool>,
    /// What a split waits for.
    pub(crate) waits: Vec<Vec<Reason>>,
    /// Regions that some split's goal would fill further.
    pub(crate) pending: Vec<bool>,
    /// What the paced tiers are after, once they have run.
    pub(crate) goal: Option<Ledger>,
    /// The step of this cycle, by split.
    steps: Vec<Option<MoveKind>>,
    /// By split.
    pub(crate) ramps: BTreeMap<usize, Ramp>,
    pub(crate) wake: Option<Mono>,
    clock: Mono,
}

impl Work {
    pub(crate) fn new(g: &Ground) -> Self {
        let (before, fresh) = ledger::standing(g);
        let n = g.splits();
        Self {
            now: before.clone(),
            before,
            fresh,
            touched: vec![false; n],
            vacated: vec![false; n],
            waits: vec![Vec::new(); n],
            pending: vec![false; g.regions],
            goal: None,
            steps: vec![None; n],
            ramps: BTreeMap::new(),
            wake: None,
            clock: g.q.now,
        }
    }
    /// Differs from the standing plan.
    pub(crate) fn changed(&self, split: usize) -> bool {
        self.before.row(split) != self.now.row(split) || self.before.loose[split] != self.now.loose[split]
    }
    /// Last of all, so that nobody fills what rounding needs.
    pub(crate) fn round_down(&mut self, g: &Ground) {
        for split in &g.sequence {
            if self.changed(*split) {
                self.now.round_down(g, *split);
                if g.safety_on && g.case[*split] == Case::Open {
                    self.now.shave(g, *split);
                }
            }
        }
    }
    /// The safety tier has moved it in this cycle.
    pub(crate) fn was_moved(&self, split: usize) -> bool {
        self.touched[split] && (self.fresh[split] || self.vacated[split] || self.changed(split))
    }
    /// Took its paced step in this cycle.
    pub(crate) fn has_stepped(&self, split: usize) -> bool {
        self.steps[split].is_some()
    }
    /// The paced step that it took in this cycle.
    pub(crate) fn step_of(&self, split: usize) -> Option<MoveKind> {
        self.steps[split]
    }
    pub(crate) fn step_count(&self) -> usize {
        self.steps.iter().flatten().count()
    }
    /// Asks for a cycle at `at`, if that is still to come.
    pub(crate) fn wake_at(&mut self, at: Option<Mono>) {
        let at = at.filter(|a| *a > self.clock);
        self.wake = self.wake.into_iter().chain(at).min();
    }
    pub(crate) fn wait(&mut self, split: usize, reason: Reason, until: Option<Mono>) {
        self.waits[split].push(reason);
        self.wake_at(until);
    }
    /// Notes a paced step; `more`: the ramp goes on, with this memory.
    pub(crate) fn stepped(&mut self, g: &Ground, split: usize, kind: MoveKind, more: Option<Pid>) {
        self.steps[split] = Some(kind);
        let (class, group) = (g.class_of(split), g.group_of(split));
        // it may have waited at first in this very cycle
        self.ramps.remove(&split);
        if let Some(pid) = more {
            let running = ramp(g, split, kind);
            let started = running.map_or(g.q.now, |r| r.started);
            self.ramps
                .insert(split, Ramp { class, group, kind, started, stepped: g.q.now, phase: RampPhase::Settling, pid });
        }
    }
    /// A ramp of this kind, if one runs, only waits and goes on: it is one move, however long something holds it.
    pub(crate) fn keep_ramp(&mut self, g: &Ground, split: usize, kind: MoveKind) {
        let paused = g.q.view.intents.ramps_paused;
        let phase = if paused { RampPhase::Held } else { RampPhase::Settling };
        if let Some(running) = ramp(g, split, kind) {
            self.ramps.entry(split).or_insert(Ramp { phase, ..*running });
        }
    }
    /// The kind of this cycle's change of a split.
    pub(crate) fn kind(&self, split: usize) -> MoveKind {
        self.steps[split].unwrap_or(MoveKind::Safety)
    }
}
