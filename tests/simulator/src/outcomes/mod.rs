//! Checks what a user sees: traffic leaves dead locations, pages are true, the plan settles, and predictions hold.
//!
//! The checkers compare plans and alarms with the injected faults. They never look at verdicts or findings, so they
//! do not depend on how a failure is detected.

mod failover;
mod ground_truth;
mod pages;
mod predictions;
mod readiness;
mod settling;
#[cfg(test)]
mod tests;

use crate::edges::{ACK_LATENCY, RequestHistory};
use crate::faults::PlannedFault;
use crate::scenario::{Expect, FaultKind};
use crate::units::Nanos;
use failover::FailoverChecker;
use ground_truth::GroundTruth;
use pages::PageChecker;
use predictions::PredictionChecker;
use readiness::ReadinessChecker;
pub use readiness::ReadinessCounts;
use settling::SettlingChecker;
use tidegate_controller::{Controller, Model, Now};
use tidegate_domain::{Fleet, Plan};

/// The checkers that a scenario's expectations enable.
#[derive(Debug, Default)]
pub(crate) struct OutcomeCheckers {
    truth: GroundTruth,
    pub(crate) failover: Option<FailoverChecker>,
    pages: Option<PageChecker>,
    settling: Option<SettlingChecker>,
    pub(crate) predictions: Option<PredictionChecker>,
    pub(crate) readiness: Option<ReadinessChecker>,
}

impl OutcomeCheckers {
    /// Moves before `settled` count as startup.
    pub(crate) fn new(fleet: &Fleet, expect: &Expect, settled: Nanos) -> Self {
        Self {
            truth: GroundTruth::new(fleet),
            failover: expect.failover_within.map(|limit| FailoverChecker::new(limit.0)),
            pages: expect.false_pages.map(PageChecker::new),
            settling: expect.settled_within.map(|limit| SettlingChecker::new(limit.0, settled)),
            predictions: expect.wrong_predictions.map(PredictionChecker::new),
            readiness: expect.wrong_readiness.map(ReadinessChecker::new),
        }
    }

    /// Messages for the expectations that a run ending at `end` did not meet.
    pub(crate) fn unmet(&self, fleet: &Fleet, end: Nanos) -> Vec<String> {
        let failover = self.failover.iter().flat_map(|checker| checker.unmet(fleet, end));
        let pages = self.pages.iter().flat_map(PageChecker::unmet);
        let settling = self.settling.iter().flat_map(SettlingChecker::unmet);
        failover
            .chain(pages)
            .chain(settling)
            .chain(self.predictions.iter().flat_map(PredictionChecker::unmet))
            .chain(self.readiness.iter().flat_map(ReadinessChecker::unmet))
            .collect()
    }

    /// Records that `fault`, which is one of `faults`, began or ended.
    pub(crate) fn fault_changed(
        &mut self,
        fleet: &Fleet,
        faults: &[PlannedFault],
        fault: &PlannedFault,
        plan: Option<&Plan>,
        leader: Option<(Model, Now)>,
        now: Nanos,
    ) {
        let Self { truth, failover, settling, predictions, readiness, .. } = self;
        if let Some(readiness) = readiness {
            readiness.fault_changed(fleet, fault, truth, plan, now);
        }
        if let Some(predictions) = predictions {
            predictions.fault_changed(fault, truth, leader, now);
        }
        truth.update(fleet, faults, now);
        if let Some(settling) = settling {
            let is_stall = matches!(fault.fault.what, FaultKind::Stall | FaultKind::Pause);
            // Nothing can tell a stall of the only live region from its outage.
            settling.fault_changed(is_stall && truth.has_regions_to_compare(fleet), now);
        }
        if let Some(failover) = failover.as_mut().filter(|_| fault.active && fault.fault.what.is_outage()) {
            failover.outage_began(fleet, truth, now);
        }
    }

    /// Checks the current plan and the leader's alarms.
    pub(crate) fn observe(
        &mut self,
        fleet: &Fleet,
        plan: &Plan,
        leader: &Controller,
        requests: &RequestHistory,
        now: Nanos,
    ) {
        let Self { truth, failover, pages, predictions, readiness, .. } = self;
        if let Some(readiness) = readiness {
            readiness.observe(fleet, truth, plan, now);
        }
        if let Some(failover) = failover {
            failover.observe(fleet, truth, plan, now);
        }
        if let Some(predictions) = predictions {
            predictions.observe(fleet, truth, plan, now);
        }
        if let Some(pages) = pages
            && let Some(model) = leader.model()
        {
            pages.observe(fleet, (truth, requests), &model.alarms, now);
        }
    }

    /// Records a published plan, which proxies apply a moment later.
    pub(crate) fn published(&mut self, fleet: &Fleet, before: Option<&Plan>, plan: &Plan, now: Nanos) {
        if let Some(failover) = &mut self.failover {
            failover.observe(fleet, &self.truth, plan, now + ACK_LATENCY);
        }
        if let (Some(settling), Some(before)) = (&mut self.settling, before) {
            settling.published(fleet, before, plan, now);
        }
    }
}
