//! Judges whether the clusters that take over after a loss can start the pods for it.
//!
//! The agent reads no Secrets, so the evidence that a pod can start is as old as the standby pod.

mod evidence;
mod pods;
mod receivers;
mod report;
mod scale_up;
#[cfg(test)]
mod tests;

pub use evidence::{CapacityEvidence, Outcome, PoolEvidence, Prerequisites, QuotaCharge, Rehearsal};

use crate::loss::Loss;
use receivers::Receiver;
use scale_up::Demand;
use tidegate_api::readiness::{ItemKind, ItemState, ReadinessItem};
use tidegate_domain::{Millis, Mono};

/// An agent that restarts or is upgraded reports again within this time.
const AGENT_RESTART: Millis = Millis(45_000);

/// The items of the kinds `Capacity` and `Pods`.
#[must_use]
pub fn items(loss: &Loss, evidence: &CapacityEvidence, now: Mono) -> Vec<ReadinessItem> {
    let receivers = receivers::of(loss, evidence);
    let demand = Demand::of(loss.fleet, &receivers);
    let in_doubt = receivers.iter().any(|receiver| casts_doubt(receiver, now));
    let mut items = Vec::new();
    for receiver in &receivers {
        let subject = loss.fleet.pool_name(receiver.pool);
        let mut add = |kind, state| items.push(ReadinessItem::new(kind, subject.clone(), state));
        let Some(report) = receiver.report.filter(|report| report.is_current(now)) else {
            let cluster = &loss.fleet.cluster_of(receiver.pool).name;
            let reason = format!("cluster {cluster} has sent no current report; see `tidegate clusters`");
            add(ItemKind::Capacity, ItemState::Unverified { reason });
            continue;
        };
        // A limit explains a shortfall only if no other cluster is about to make up for it.
        let reached_limit = if in_doubt { None } else { scale_up::reached_limit(loss, receiver, report) };
        if let Some(state) = reached_limit.or_else(|| scale_up::judge(loss.fleet, receiver, report, &demand, now)) {
            add(ItemKind::Capacity, state);
        }
        let missing = pods::missing_member(loss.fleet, receiver.pool, report, evidence);
        let image = pods::different_image(loss, receiver.pool, report, evidence, now);
        if let Some(state) = report::worst([missing, image, pods::judge(loss.fleet, receiver, report, now)]) {
            add(ItemKind::Pods, state);
        }
    }
    items.extend(unplaced_workers(loss, in_doubt));
    items
}

/// Whether a shortfall in the plan for this loss may be only for the moment.
///
/// The planner counts on no new pod in a cluster whose agent is restarting, or whose objects are being replaced. The
/// plan then sheds demand that it would serve a few seconds later.
#[must_use]
pub fn is_in_doubt(loss: &Loss, evidence: &CapacityEvidence, now: Mono) -> bool {
    receivers::of(loss, evidence).iter().any(|receiver| casts_doubt(receiver, now))
}

fn casts_doubt(receiver: &Receiver, now: Mono) -> bool {
    if !receiver.falls_short {
        return false;
    }
    match receiver.report {
        None => true,
        Some(report) if report.is_current(now) => report.has_new_problem(now),
        Some(report) => now.since(report.observed) < AGENT_RESTART,
    }
}

/// Workers take no requests, so the plan's gaps do not show that some of their replicas have nowhere to go.
fn unplaced_workers(loss: &Loss, in_doubt: bool) -> Vec<ReadinessItem> {
    let mut items = Vec::new();
    for (index, placement) in loss.fleet.kubernetes.placements.iter().enumerate() {
        let unplaced = receivers::unplaced_replicas(loss, index.into());
        if unplaced == 0 || loss.is_accepted_by(&placement.classes) {
            continue;
        }
        let subject = format!("replicas of {}", placement.name);
        let problem = format!("no other cluster can take {unplaced} of the replicas of {}", placement.name);
        items.push(if in_doubt {
            ReadinessItem::unverified(ItemKind::Capacity, subject, format!("for the moment, {problem}"))
        } else {
            let fix = "add capacity in another permitted cluster; `tidegate workloads` shows each one's problems";
            ReadinessItem::failed(ItemKind::Capacity, subject, problem, fix)
        });
    }
    items
}
