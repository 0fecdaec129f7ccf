//! Reads the readiness model just before a loss, and compares it with the failover that follows.

use super::failover::check_detects;
use super::ground_truth::GroundTruth;
use super::predictions::has_gap;
use crate::faults::{FaultTarget, PlannedFault};
use crate::units::{Nanos, SECOND, moment};
use tidegate_api::{ItemState, LossReadiness, Protection};
use tidegate_controller::{Model, Now};
use tidegate_domain::{Fleet, Plan};
use tidegate_readiness::control_plane::FaultHistory;
use tidegate_readiness::{Evidence, Grace, assess, plan_losses};

const ASSESSED_EVERY: Nanos = 2 * SECOND;
/// Time from a loss to the comparison. It covers a new leader and the slowest detection.
const COMPARED_AFTER: Nanos = 20 * SECOND;

/// The number of compared losses, by what the model had said.
#[derive(Debug, Clone, Copy, Default)]
pub struct ReadinessCounts {
    pub protected: u64,
    /// Unverified or unprotected, and the failover did fail.
    pub warned_and_failed: u64,
    /// Unverified or unprotected, but the failover worked.
    pub warned_needlessly: u64,
}

#[derive(Debug)]
struct Claim {
    readiness: LossReadiness,
    lost_at: Nanos,
    /// The fleet had had no fault, `config check` promises to detect the loss, and traffic had to move. A warning is
    /// then true only if the failover fails.
    must_be_exact: bool,
}

/// The state that one server's readiness task keeps.
#[derive(Debug, Default)]
struct Assessor {
    server: usize,
    faults: FaultHistory,
    grace: Grace,
}

#[derive(Debug, Default)]
pub(crate) struct ReadinessChecker {
    limit: u64,
    assessor: Assessor,
    assessed_at: Nanos,
    latest: Vec<LossReadiness>,
    pending: Option<Claim>,
    pub(crate) counts: ReadinessCounts,
    wrong: Vec<String>,
}

impl ReadinessChecker {
    pub(super) fn new(limit: u64) -> Self {
        Self { limit, ..Self::default() }
    }

    /// Notes what the model says of a loss that has just begun. `truth` and `plan` are from before it.
    pub(super) fn fault_changed(
        &mut self,
        fleet: &Fleet,
        fault: &PlannedFault,
        truth: &GroundTruth,
        plan: Option<&Plan>,
        now: Nanos,
    ) {
        self.pending = None;
        let is_location = matches!(fault.target, FaultTarget::Provider(_) | FaultTarget::Region(_));
        if !is_location || !fault.active || !fault.fault.what.is_outage() {
            return;
        }
        let location = fault.target.name(fleet);
        let Some(readiness) = self.latest.iter().find(|loss| loss.location == location) else { return };
        let mut weights = plan.iter().flat_map(|plan| &plan.splits).flat_map(|split| &split.weights);
        let had_traffic = weights.any(|weight| fault.target.has_region(fleet, weight.region));
        let must_be_exact = truth.changed.is_none() && had_traffic && check_detects(fleet, fault.target);
        self.pending = Some(Claim { readiness: readiness.clone(), lost_at: now, must_be_exact });
    }

    /// Compares the pending claim with the current plan, once it is due.
    pub(super) fn observe(&mut self, fleet: &Fleet, truth: &GroundTruth, plan: &Plan, now: Nanos) {
        let Some(claim) = self.pending.take_if(|claim| claim.lost_at + COMPARED_AFTER <= now) else { return };
        let has_failed = has_gap(fleet, truth, plan);
        let at = moment(claim.lost_at);
        let location = &claim.readiness.location;
        if claim.readiness.protection == Protection::Protected {
            self.counts.protected += 1;
            if has_failed {
                self.wrong.push(format!("{at}: falsely protected: the failover from {location} left demand unserved"));
            }
        } else if has_failed {
            self.counts.warned_and_failed += 1;
        } else {
            self.counts.warned_needlessly += 1;
            if claim.must_be_exact {
                let mut items = claim.readiness.items.iter();
                let item = items.find(|item| !matches!(item.state, ItemState::Verified { .. }));
                self.wrong.push(format!("{at}: false alarm: the failover from {location} worked despite {item:?}"));
            }
        }
    }

    pub(super) fn unmet(&self) -> Vec<String> {
        if self.wrong.len() as u64 > self.limit { self.wrong.clone() } else { Vec::new() }
    }

    /// Whether the next assessment is due. If so, the previous one no longer counts.
    pub(crate) fn begin_assessment(&mut self, now: Nanos) -> bool {
        if now < self.assessed_at + ASSESSED_EVERY {
            return false;
        }
        self.assessed_at = now;
        self.latest.clear();
        true
    }

    pub(crate) fn assess(&mut self, server: usize, model: &Model, mut evidence: Evidence, now: Now) {
        // Each server keeps its own history, by its own clock.
        if self.assessor.server != server {
            self.assessor = Assessor { server, ..Assessor::default() };
        }
        self.assessor.faults.apply(&mut evidence.control_plane, now.mono);
        let losses = plan_losses(model, &[], now);
        self.latest = losses.iter().map(|planned| assess(&planned.loss(), &evidence, now.mono)).collect();
        self.assessor.grace.apply(&mut self.latest, &evidence, now.mono);
    }
}
