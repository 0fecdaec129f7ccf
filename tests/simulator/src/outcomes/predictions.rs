//! Asks the product what a loss would do just before it happens, and compares the answers with the plan that follows.

use super::failover::check_detects;
use super::ground_truth::GroundTruth;
use crate::faults::{FaultTarget, PlannedFault};
use crate::units::{Nanos, SECOND, moment};
use tidegate_controller::{Model, Now};
use tidegate_domain::{Bps, Fleet, Plan, Serving, Subject};
use tidegate_planner::Gap;

/// Time from a loss to the comparison. It is shorter than the settle time, so no voluntary step has followed.
const COMPARED_AFTER: Nanos = 6 * SECOND;
/// The server's state is a fair basis for a prediction this long after the last fault began or ended.
const QUIET: Nanos = 8 * SECOND;
/// Tolerated difference between the predicted and the real unserved share, in basis points of all demand.
const TOLERANCE: u64 = 200;

#[derive(Debug)]
pub(super) struct Prediction {
    /// The command that makes it.
    pub(super) source: &'static str,
    pub(super) gaps: Vec<String>,
    pub(super) plan: Option<Plan>,
}

#[derive(Debug)]
pub(crate) struct PredictionChecker {
    limit: u64,
    /// The last loss, its time and its predictions, until they are compared.
    pub(super) pending: Option<(FaultTarget, Nanos, Vec<Prediction>)>,
    pub(crate) compared: u64,
    wrong: Vec<String>,
}

/// The share of all declared demand that is shed or sent to dead regions, in basis points, rounded up.
fn unserved(fleet: &Fleet, truth: &GroundTruth, plan: &Plan) -> u64 {
    let (mut lost, mut all) = (0, 0);
    for split in &plan.splits {
        let Serving::Routed { shed } = split.serving else { continue };
        let demand = fleet.demand(split.class, split.group).0;
        let dead = split.weights.iter().filter(|w| truth.is_dead(fleet, split.class, w.region));
        lost += shed.of(demand) + dead.map(|w| w.share.of(demand - shed.of(demand))).sum::<u64>();
        all += demand;
    }
    (lost * 10_000).div_ceil(all.max(1))
}

/// Whether any split sheds or has weight in a dead region, even one without declared demand.
pub(super) fn has_gap(fleet: &Fleet, truth: &GroundTruth, plan: &Plan) -> bool {
    plan.splits.iter().any(|split| {
        let sheds = matches!(split.serving, Serving::Routed { shed } if shed > Bps::ZERO);
        sheds || split.weights.iter().any(|w| truth.is_dead(fleet, split.class, w.region))
    })
}

impl PredictionChecker {
    pub(super) fn new(limit: u64) -> Self {
        Self { limit, pending: None, compared: 0, wrong: Vec::new() }
    }

    /// Takes the predictions for a fault that has just begun. `truth` and the leader's state are from before it.
    pub(super) fn fault_changed(
        &mut self,
        fault: &PlannedFault,
        truth: &GroundTruth,
        leader: Option<(Model, Now)>,
        now: Nanos,
    ) {
        self.pending = None;
        let is_quiet = truth.changed.is_none_or(|changed| changed + QUIET <= now);
        let Some((model, at)) = leader.filter(|_| is_quiet && fault.active && fault.fault.what.is_outage()) else {
            return;
        };
        let (fleet, target) = (&*model.fleet, fault.target);
        let lost = match target {
            FaultTarget::Provider(provider) => Subject::Provider(provider),
            FaultTarget::Region(region) => Subject::Region(region),
            _ => return,
        };
        // A loss that is reported as undetectable has no promised plan.
        if !check_detects(fleet, target) {
            return;
        }
        let live = model.what_if(&[target.name(fleet)], at).ok();
        let mut all =
            Vec::from_iter(live.map(|p| Prediction { source: "status", gaps: Gap::messages(&p.gaps), plan: p.after }));
        // The offline check assumes a fleet that has had no fault.
        if truth.changed.is_none() {
            let offline = tidegate_planner::contingencies(fleet, &model.mask, &[vec![lost]]).into_iter();
            all.extend(offline.map(|p| Prediction {
                source: "config check",
                gaps: Gap::messages(&p.gaps),
                plan: p.plan,
            }));
        }
        self.pending = Some((target, now, all));
    }

    /// Compares the pending predictions with the current plan, once they are due.
    pub(super) fn observe(&mut self, fleet: &Fleet, truth: &GroundTruth, plan: &Plan, now: Nanos) {
        let Some((lost, at, all)) = self.pending.take_if(|(_, at, _)| *at + COMPARED_AFTER <= now) else { return };
        let (real, has_gap) = (unserved(fleet, truth, plan), has_gap(fleet, truth, plan));
        for Prediction { source, gaps, plan } in all {
            self.compared += 1;
            let predicted = plan.map(|plan| unserved(fleet, truth, &plan));
            let claim = match (gaps.first(), predicted) {
                (None, _) if has_gap => "no gap".to_owned(),
                (Some(gap), _) if !has_gap => format!("a gap ({gap})"),
                (_, Some(share)) if share.abs_diff(real) > TOLERANCE => format!("{share} of 10,000 unserved"),
                _ => continue,
            };
            let (at, lost) = (moment(at), lost.name(fleet));
            self.wrong.push(format!(
                "{at}: wrong prediction: `{source}` predicted {claim} for losing {lost}, but {real} of 10,000 went unserved"
            ));
        }
    }

    pub(super) fn unmet(&self) -> Vec<String> {
        if self.wrong.len() as u64 > self.limit { self.wrong.clone() } else { Vec::new() }
    }
}
