//! The coordinator's part of the protocol. Phases in which it only waits for a backup or for pods are left out.

use super::agent::{Order, Report, Step};
use super::rules::{Rule, Rules};
use std::hash::Hash;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(super) enum Site {
    #[default]
    A,
    B,
}

impl Site {
    pub(super) const ALL: [Self; 2] = [Self::A, Self::B];

    pub(super) fn other(self) -> Self {
        match self {
            Self::A => Self::B,
            Self::B => Self::A,
        }
    }

    pub(super) fn at(self) -> usize {
        self as usize
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(super) enum Phase {
    #[default]
    Serving,
    Closing,
    Fencing,
    /// The final backup and the restore. Nobody may write.
    Restoring,
}

/// The wait for `lease`, which the leader keeps in memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Wait {
    /// By site: its API servers lagged when the wait began, and still do. The wait ends once none is left, which is
    /// the earliest time at which `lease` can have passed.
    lagging: [bool; 2],
}

/// The stored state of a coordinator.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(super) struct Stage {
    pub(super) revision: u8,
    pub(super) holder: Site,
    pub(super) phase: Phase,
    /// The migration in progress is a failover without the source's proof.
    pub(super) skips_proof: bool,
}

/// An operator's request. A failover has an attestation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Command {
    Move,
    Failover,
    Abort,
}

/// A coordinator under the search: the one that is modelled here, or the real one.
pub(super) trait Protocol: Clone + Eq + Hash {
    /// `A` holds the volumes.
    fn initial() -> Self;
    fn stage(&self) -> Stage;
    fn order(&self, site: Site, rules: Rules) -> Order;
    /// `None` if it is refused.
    fn command(&mut self, command: Command, rules: Rules) -> Option<()>;
    /// `lagging` only determines how long a wait lasts. The real coordinator cannot see it.
    fn step(&mut self, reports: [Report; 2], lagging: [bool; 2], rules: Rules);
    fn change_leader(&mut self);
    /// Lets time pass: `lagging` says by site whether its API servers still lag.
    fn observe_lag(&mut self, lagging: [bool; 2]);
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(super) struct Coordinator {
    stage: Stage,
    wait: Option<Wait>,
}

impl Coordinator {
    fn enter(&mut self, phase: Phase, rules: Rules) {
        self.stage.revision += 1;
        self.stage.phase = phase;
        self.stage.skips_proof &= phase == Phase::Restoring;
        if rules.has(Rule::WaitIsForOneRevision) {
            self.wait = None;
        }
    }

    /// Begins the wait, unless it is running, and returns whether it has ended.
    fn has_waited(&mut self, lagging: [bool; 2], rules: Rules) -> bool {
        let wait = self.wait.get_or_insert(Wait { lagging });
        wait.lagging == [false; 2] || !rules.has(Rule::ClosingWaits)
    }
}

impl Protocol for Coordinator {
    fn initial() -> Self {
        Self::default()
    }

    fn stage(&self) -> Stage {
        self.stage
    }

    fn command(&mut self, command: Command, rules: Rules) -> Option<()> {
        let is_serving = self.stage.phase == Phase::Serving;
        match command {
            Command::Move if is_serving => self.enter(Phase::Closing, rules),
            Command::Abort if !is_serving => self.enter(Phase::Serving, rules),
            Command::Failover if is_serving => {
                self.enter(Phase::Fencing, rules);
                self.stage.skips_proof = true;
            }
            Command::Move | Command::Abort | Command::Failover => return None,
        }
        Some(())
    }

    fn order(&self, site: Site, rules: Rules) -> Order {
        let is_holder = site == self.stage.holder;
        let step = match self.stage.phase {
            Phase::Serving if is_holder || !rules.has(Rule::FormerHolderStaysClosed) => Step::Open,
            Phase::Fencing if is_holder && !self.stage.skips_proof => Step::Prove,
            Phase::Restoring if !is_holder => Step::Restore,
            Phase::Serving | Phase::Closing | Phase::Fencing | Phase::Restoring => Step::Close,
        };
        Order { revision: self.stage.revision, step }
    }

    fn change_leader(&mut self) {
        self.wait = None;
    }

    fn observe_lag(&mut self, lagging: [bool; 2]) {
        if let Some(wait) = &mut self.wait {
            for site in Site::ALL {
                wait.lagging[site.at()] &= lagging[site.at()];
            }
        }
    }

    fn step(&mut self, reports: [Report; 2], lagging: [bool; 2], rules: Rules) {
        let source = reports[self.stage.holder.at()];
        let target = reports[self.stage.holder.other().at()];
        let revision = self.stage.revision;
        let is_current = |report: Report| report.revision == revision || !rules.has(Rule::ReportIsCurrent);
        let is_closed = |report: Report| is_current(report) && report.is_closed;
        match self.stage.phase {
            Phase::Serving => {}
            Phase::Closing => {
                let is_target_closed = is_closed(target) || !rules.has(Rule::TargetClosesToo);
                if is_closed(source) && is_target_closed && self.has_waited(lagging, rules) {
                    self.enter(Phase::Fencing, rules);
                }
            }
            Phase::Fencing if self.stage.skips_proof => {
                if !rules.has(Rule::FailoverWaitsForTarget) || (is_closed(target) && self.has_waited(lagging, rules)) {
                    self.enter(Phase::Restoring, rules);
                }
            }
            Phase::Fencing => {
                if is_closed(source) && source.is_unmounted {
                    self.enter(Phase::Restoring, rules);
                }
            }
            Phase::Restoring => {
                // A task's name is never reused, so this needs no rule of its own.
                if target.revision == revision && target.is_restored {
                    self.stage.holder = self.stage.holder.other();
                    self.enter(Phase::Serving, rules);
                }
            }
        }
    }
}
