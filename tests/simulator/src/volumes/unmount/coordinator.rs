//! The coordinator's part of the protocol. Phases in which it only waits for a backup or for pods are left out.

use super::agent::{Order, Report, Step};
use super::rules::{Rule, Rules};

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

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(super) struct Coordinator {
    pub(super) revision: u8,
    pub(super) holder: Site,
    pub(super) phase: Phase,
    /// The migration in progress is a failover without the source's proof.
    pub(super) skips_proof: bool,
    wait: Option<Wait>,
}

impl Coordinator {
    pub(super) fn order(&self, site: Site, rules: Rules) -> Order {
        let is_holder = site == self.holder;
        let step = match self.phase {
            Phase::Serving if is_holder || !rules.has(Rule::FormerHolderStaysClosed) => Step::Open,
            Phase::Fencing if is_holder && !self.skips_proof => Step::Prove,
            Phase::Restoring if !is_holder => Step::Restore,
            Phase::Serving | Phase::Closing | Phase::Fencing | Phase::Restoring => Step::Close,
        };
        Order { revision: self.revision, step }
    }

    pub(super) fn enter(&mut self, phase: Phase, rules: Rules) {
        self.revision += 1;
        self.phase = phase;
        self.skips_proof &= phase == Phase::Restoring;
        if rules.has(Rule::WaitIsForOneRevision) {
            self.wait = None;
        }
    }

    pub(super) fn change_leader(&mut self) {
        self.wait = None;
    }

    /// Lets time pass: `lagging` says by site whether its API servers still lag.
    pub(super) fn observe_lag(&mut self, lagging: [bool; 2]) {
        if let Some(wait) = &mut self.wait {
            for site in Site::ALL {
                wait.lagging[site.at()] &= lagging[site.at()];
            }
        }
    }

    /// Begins the wait, unless it is running, and returns whether it has ended.
    fn has_waited(&mut self, lagging: [bool; 2], rules: Rules) -> bool {
        let wait = self.wait.get_or_insert(Wait { lagging });
        wait.lagging == [false; 2] || !rules.has(Rule::ClosingWaits)
    }

    /// `lagging` only determines how long a wait lasts. The real coordinator cannot see it.
    pub(super) fn step(&mut self, reports: [Report; 2], lagging: [bool; 2], rules: Rules) {
        let source = reports[self.holder.at()];
        let target = reports[self.holder.other().at()];
        let revision = self.revision;
        let is_current = |report: Report| report.revision == revision || !rules.has(Rule::ReportIsCurrent);
        let is_closed = |report: Report| is_current(report) && report.is_closed;
        match self.phase {
            Phase::Serving => {}
            Phase::Closing => {
                let is_target_closed = is_closed(target) || !rules.has(Rule::TargetClosesToo);
                if is_closed(source) && is_target_closed && self.has_waited(lagging, rules) {
                    self.enter(Phase::Fencing, rules);
                }
            }
            Phase::Fencing if self.skips_proof => {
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
                    self.holder = self.holder.other();
                    self.enter(Phase::Serving, rules);
                }
            }
        }
    }
}
