//! Judges whether a cluster accepts a workload's scale-up and has room for it.
//!
//! The item fails if:
//!
//! - RBAC, an admission policy or a webhook refuses the count that the loss needs, twice in a row;
//! - a ResourceQuota is too small for one workload, or for all that move into the namespace;
//! - the autoscaler's maximum is too low, or the ScaledObject is paused, is rejected by KEDA, or has
//!   `idleReplicaCount`;
//! - the pods do not fit on the nodes, by an estimate;
//! - an object or a permission has been missing for 20 s.
//!
//! It is unverified if:
//!
//! - the dry run gets no answer, a webhook does not support dry runs, or there is no result for 3 minutes;
//! - the ScaledObject is not `Ready` for another reason;
//! - the pods fit only after `nodeAutoscaling` adds nodes, or each workload fits but all together may not;
//! - a real write was refused, or another client keeps undoing the writes;
//! - the agent has not reported for 5 s.
//!
//! A failure is shown as unverified for its first 20 s, because a deploy takes up quota and nodes for a moment. If the
//! ready pods can already take the load, the item needs only a current report. A worker that is not safe to run twice
//! is never replaced in an outage, and has no item.

use super::evidence::{Outcome, PoolEvidence, Prerequisites};
use super::receivers::Receiver;
use super::report::{failed, no_checks, unverified, worst};
use crate::loss::Loss;
use std::collections::BTreeMap;
use tidegate_api::readiness::ItemState;
use tidegate_domain::{Fleet, Mono, Name, PoolIx, ProblemKind, Scaler};

/// All of the free capacity of a cluster's nodes, in the unit of [`Demand::nodes`].
const WHOLE: u64 = 1_000_000;

/// One limit of one ResourceQuota.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct QuotaLimit<'a> {
    cluster: &'a Name,
    namespace: &'a str,
    quota: &'a str,
    resource: &'a str,
}

/// The needs of all scale-ups after one loss. They happen at once, and each may fit although not all of them do.
#[derive(Debug, Default)]
pub(super) struct Demand<'a> {
    /// In thousandths.
    quotas: BTreeMap<QuotaLimit<'a>, u64>,
    /// By cluster: the sum, over its workloads, of the new pods as a share of those that would fit.
    nodes: BTreeMap<&'a Name, u64>,
}

impl<'a> Demand<'a> {
    pub(super) fn of(fleet: &'a Fleet, receivers: &[Receiver<'a>]) -> Self {
        let mut demand = Self::default();
        for receiver in receivers {
            let Some(replicas) = receiver.scales_to else { continue };
            let Some(report) = receiver.report else { continue };
            let observation = &report.observation;
            let cluster = &fleet.cluster_of(receiver.pool).name;
            let unscheduled = u64::from(replicas.saturating_sub(observation.running));
            let headroom = u64::from(observation.node_headroom.unwrap_or(0));
            *demand.nodes.entry(cluster).or_default() += (unscheduled * WHOLE).checked_div(headroom).unwrap_or(0);

            // A quota is charged for a pod from its creation on.
            let uncharged = u64::from(replicas.saturating_sub(observation.running.max(observation.replicas)));
            let namespace = &fleet.placement_of(receiver.pool).deployment.namespace;
            for charge in report.prerequisites.iter().flat_map(|prerequisites| &prerequisites.quotas) {
                let limit = QuotaLimit { cluster, namespace, quota: &charge.quota, resource: &charge.resource };
                let total = demand.quotas.entry(limit).or_default();
                *total = total.saturating_add(uncharged.saturating_mul(charge.per_pod));
            }
        }
        demand
    }
}

/// For a workload that falls short, the limit at which this pool stops growing, if it is one of the cluster's.
pub(super) fn reached_limit(loss: &Loss, receiver: &Receiver, report: &PoolEvidence) -> Option<ItemState> {
    let planned = loss.after?.replicas_of(receiver.pool)?;
    let one_more = planned.saturating_add(1);
    if receiver.falls_short { exceeded_limit(loss.fleet, receiver.pool, report, one_more) } else { None }
}

/// `None` for a pool that takes over nothing, for no reason that its cluster knows of.
pub(super) fn judge(
    fleet: &Fleet,
    receiver: &Receiver,
    report: &PoolEvidence,
    demand: &Demand,
    now: Mono,
) -> Option<ItemState> {
    let report_age = now.since(report.observed);
    let blockers = [ProblemKind::Missing, ProblemKind::Permission, ProblemKind::Quota];
    let blocker = worst(blockers.map(|kind| report.failure(kind, now)));
    let Some(replicas) = receiver.scales_to else {
        if receiver.falls_short {
            return worst([blocker, report.failure(ProblemKind::WriteRefused, now), refused_growth(report, now)]);
        }
        if report.observation.ready == 0 {
            // The load goes to another cluster of the region, or to its listed endpoints.
            return None;
        }
        let evidence = format!("its ready pods ({}) can take the load, so none has to start", report.observation.ready);
        return Some(ItemState::Verified { evidence, age_ms: report_age.0 });
    };
    let limit = exceeded_limit(fleet, receiver.pool, report, replicas);
    let Some(prerequisites) = &report.prerequisites else { return worst([blocker, limit, Some(no_checks())]) };
    let dry_run = if fleet.is_observing() {
        Some(unverified("an observing agent makes no dry run of the scale-up"))
    } else {
        rehearsal(prerequisites, replicas, now)
    };
    let finding = worst([
        blocker,
        limit,
        dry_run,
        prerequisites.autoscaler.as_ref().and_then(Outcome::finding),
        shared_quotas(fleet, receiver.pool, prerequisites, demand),
        nodes(fleet, receiver.pool, report, replicas, demand),
        // A rule may let dry runs pass and refuse real writes. It may also refuse only a scale-down.
        report.doubt(ProblemKind::WriteRefused),
        // The agent overrides a conflict in an outage, but the other client may undo that too.
        report.doubt(ProblemKind::Conflict),
    ]);
    finding.or_else(|| {
        let rehearsal_age = now.since(prerequisites.scale_up.as_ref()?.at);
        let evidence = format!("a dry run shows that it can be scaled to {replicas}, and quotas and nodes have room");
        Some(ItemState::Verified { evidence, age_ms: report_age.max(rehearsal_age).0 })
    })
}

fn exceeded_limit(fleet: &Fleet, pool: PoolIx, report: &PoolEvidence, replicas: u32) -> Option<ItemState> {
    let observation = &report.observation;
    let placement = fleet.placement_of(pool);
    let deployment = &placement.deployment;
    let cluster = fleet.cluster_of(pool);
    if let Some(max) = observation.replicas_max.filter(|max| *max < replicas) {
        let problem = format!("cluster {} limits the replicas of {deployment} to {max}", cluster.name);
        let mut fix = format!("raise the ResourceQuota of namespace {}", deployment.namespace);
        if matches!(placement.scaled_by, Scaler::Hpa | Scaler::Keda) {
            fix.push_str(", or the autoscaler's maximum");
        }
        return Some(failed(problem, fix));
    }
    let fitting = observation.running.saturating_add(observation.node_headroom?);
    if fitting < replicas && !cluster.node_autoscaling {
        let problem = format!("the nodes of cluster {} fit only {fitting} of the pods of {deployment}", cluster.name);
        return Some(failed(problem, "add or uncordon nodes, or set the Cluster's `nodeAutoscaling` if it has that"));
    }
    None
}

fn rehearsal(prerequisites: &Prerequisites, replicas: u32, now: Mono) -> Option<ItemState> {
    let Some(rehearsal) = &prerequisites.scale_up else {
        return Some(unverified("the agent has not yet made a dry run of the scale-up"));
    };
    if let Some(stale) = rehearsal.staleness(now) {
        return Some(stale);
    }
    if replicas <= prerequisites.accepted_replicas {
        return None;
    }
    let untried = || unverified(format!("the agent has not yet made a dry run of {replicas} replicas"));
    Some(rehearsal.outcome.finding().unwrap_or_else(untried))
}

/// The refusal of even one more replica. A dry run often finds a cause, such as a missing permission, before the agent
/// reports it as a problem. The item must stay failed during that problem's grace period.
fn refused_growth(report: &PoolEvidence, now: Mono) -> Option<ItemState> {
    let one_more = report.observation.scaled_count().saturating_add(1);
    let finding = rehearsal(report.prerequisites.as_ref()?, one_more, now)?;
    matches!(finding, ItemState::Failed { .. }).then_some(finding)
}

fn shared_quotas(fleet: &Fleet, pool: PoolIx, prerequisites: &Prerequisites, demand: &Demand) -> Option<ItemState> {
    let cluster = &fleet.cluster_of(pool).name;
    let namespace = &fleet.placement_of(pool).deployment.namespace;
    let exceeded = prerequisites.quotas.iter().find(|charge| {
        let limit = QuotaLimit { cluster, namespace, quota: &charge.quota, resource: &charge.resource };
        demand.quotas.get(&limit).is_some_and(|needed| *needed > charge.remaining)
    })?;
    let quota = format!("ResourceQuota {namespace}/{} of cluster {cluster}", exceeded.quota);
    let problem = format!("{quota} has too little `{}` left for all workloads that move there", exceeded.resource);
    Some(failed(problem, "raise it"))
}

fn nodes(fleet: &Fleet, pool: PoolIx, report: &PoolEvidence, replicas: u32, demand: &Demand) -> Option<ItemState> {
    let cluster = &fleet.cluster_of(pool).name;
    let Some(headroom) = report.observation.node_headroom else {
        let fix = "apply the ClusterRole of deploy/kubernetes/rbac.yaml";
        return Some(unverified(format!("the agent cannot list the nodes and pods of cluster {cluster}; {fix}")));
    };
    if report.observation.running.saturating_add(headroom) < replicas {
        let cause = format!("the pods need more nodes than cluster {cluster} has");
        return Some(unverified(format!("{cause}, and nothing proves that its autoscaler can get them")));
    }
    // The workloads may use different nodes or resources, so this proves no shortage.
    let may_be_short = demand.nodes.get(cluster).is_some_and(|share| *share > WHOLE);
    let reason =
        || format!("each workload fits on the nodes of cluster {cluster}, but all together may not; add nodes");
    may_be_short.then(|| unverified(reason()))
}
