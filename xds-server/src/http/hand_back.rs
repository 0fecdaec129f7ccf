//! Reports which workloads may gain or lose pods when their counts are handed back.
//!
//! The agents are gone by then, so none of this depends on their reports.

use super::auth::Caller;
use super::{JsonResult, Shared};
use axum::Json;
use std::collections::BTreeMap;
use tidegate_api::hand_back::{HandBackBlocker, HandBackCluster, HandBackEvidence, HandBackKind, HandBackWorkload};
use tidegate_api::{ApiError, Code};
use tidegate_controller::{Model, StoreState};
use tidegate_domain::{ClassIx, Name, Placement, Plan, PodView, PoolIx, RegionIx, WorkloadRole};

#[cfg_attr(feature = "openapi", utoipa::path(get, path = "/v1/hand-back", responses((status = 200, body = HandBackEvidence))))]
pub(super) async fn evidence(_: Caller, app: Shared) -> JsonResult<HandBackEvidence> {
    let model = app.model()?;
    // A server that is cut off may have missed a narrowing of residency, or a move of traffic.
    let has_store = matches!(model.store, StoreState::Healthy | StoreState::Full { .. });
    if !has_store || model.is_leaderless() {
        let message = "this server has no store or no leader, so its view of the fleet may be outdated";
        return Err(ApiError::new(Code::NotReady, message, "`tidegate problems` shows the cause").into());
    }
    let kubernetes = &model.fleet.kubernetes;
    let clusters = kubernetes.clusters.iter().map(|cluster| HandBackCluster {
        name: cluster.name.to_string(),
        id: app.discovery.cluster_id(&cluster.name),
        is_agent_connected: app.discovery.agent(&cluster.name).connected,
        workloads: workloads(&model, &cluster.name),
    });
    let kinds = kubernetes.kinds.iter().map(|kind| HandBackKind {
        group: kind.group.clone(),
        version: kind.version.clone(),
        resource: kind.resource.clone(),
        kind: kind.kind.clone(),
        replicas_path: kind.replicas_path.clone(),
    });
    let api_version = tidegate_api::VERSION.to_owned();
    let cron_jobs = kubernetes.batches.iter().map(|batch| batch.cron_job.to_string()).collect();
    Ok(Json(HandBackEvidence { api_version, clusters: clusters.collect(), kinds: kinds.collect(), cron_jobs }))
}

/// Includes the workloads that have no pool in the cluster, so that none is taken for a member of a label selector.
fn workloads(model: &Model, cluster: &Name) -> Vec<HandBackWorkload> {
    let fleet = &model.fleet;
    let mut by_name = BTreeMap::<_, Vec<PoolIx>>::new();
    for (index, placement) in fleet.kubernetes.placements.iter().enumerate() {
        let here = fleet.pools_of(index.into()).filter(|pool| fleet.cluster_of(*pool).name == *cluster);
        by_name.entry((&placement.deployment, placement.stateful_set)).or_default().extend(here);
    }
    let mut all = Vec::new();
    for ((workload, is_stateful_set), mut pools) in by_name {
        // Placements for different countries may share a name. The object belongs to the one that is permitted here.
        if pools.iter().any(|pool| is_permitted(model, *pool)) {
            pools.retain(|pool| is_permitted(model, *pool));
        }
        let unplaced = pools.is_empty().then_some(HandBackBlocker::NotInFleet);
        all.push(HandBackWorkload {
            namespace: workload.namespace.clone(),
            name: workload.name.clone(),
            is_stateful_set,
            raise_blocker: pools.iter().find_map(|pool| raise_blocker(model, *pool)).or(unplaced),
            lower_blocker: pools.iter().find_map(|pool| lower_blocker(model, *pool)).or(unplaced),
        });
    }
    all
}

fn is_permitted(model: &Model, pool: PoolIx) -> bool {
    !tidegate_planner::is_forbidden(&model.fleet, &model.mask, pool) && !model.mask.withholds_pool(&model.fleet, pool)
}

fn raise_blocker(model: &Model, pool: PoolIx) -> Option<HandBackBlocker> {
    let placement = model.fleet.placement_of(pool);
    if !is_permitted(model, pool) {
        Some(HandBackBlocker::Forbidden)
    } else if placement.volumes.is_some() {
        Some(HandBackBlocker::Fenced)
    } else if matches!(placement.role, WorkloadRole::Worker { safe_to_run_twice: false, .. }) {
        Some(HandBackBlocker::RunsOnce)
    } else {
        None
    }
}

fn lower_blocker(model: &Model, pool: PoolIx) -> Option<HandBackBlocker> {
    let fleet = &model.fleet;
    let placement = fleet.placement_of(pool);
    if placement.volumes.is_some() || placement.has_local_data {
        return Some(HandBackBlocker::HoldsData);
    }
    match model.plan.as_deref() {
        Some(plan) if plan.fleet == fleet.revision && sees_all_use(model, placement) => {
            traffic_blocker(plan, &model.pods, &placement.classes, fleet.cluster_of(pool).region)
        }
        Some(_) | None => Some(HandBackBlocker::Unmeasured),
    }
}

/// A worker gets no requests, a cell sees only its own proxies, and the plan of an observing fleet routes nothing.
fn sees_all_use(model: &Model, placement: &Placement) -> bool {
    !placement.is_worker() && model.whole_fleet.cells.is_empty() && !model.fleet.is_observing()
}

/// `None` only if the proxies carry requests of `classes`, and send none of them to `region`.
fn traffic_blocker(plan: &Plan, pods: &PodView, classes: &[ClassIx], region: RegionIx) -> Option<HandBackBlocker> {
    let splits = plan.splits.iter().filter(|split| classes.contains(&split.class));
    let has_weight = splits.flat_map(|split| &split.weights).any(|weight| weight.region == region);
    let mut used = pods.receiving.iter().chain(&pods.in_flight);
    if has_weight || used.any(|(class, at)| *at == region && classes.contains(class)) {
        return Some(HandBackBlocker::Serving);
    }
    // If the proxies see no requests, users may already reach the pods another way.
    let is_carried = |class: &ClassIx| pods.receiving.iter().any(|(carried, _)| carried == class);
    let is_measured = pods.silent_groups.is_empty() && classes.iter().all(is_carried);
    (!is_measured).then_some(HandBackBlocker::Unmeasured)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_domain::{Bps, ClassSplit, GroupIx, Serving, Weight};

    #[test]
    fn region_is_idle_only_while_proxies_report_that_the_requests_go_elsewhere() {
        let class = ClassIx::from(0_usize);
        let group = GroupIx::from(0_usize);
        let active = RegionIx::from(0_usize);
        let standby = RegionIx::from(1_usize);
        let weights = vec![Weight { region: active, share: Bps::FULL }];
        let serving = Serving::Routed { shed: Bps::ZERO };
        let splits = vec![ClassSplit { class, group, serving, weights, spill: Vec::new() }];
        let plan = Plan { splits, ..Plan::default() };
        let blocker = |pods: &PodView, region| traffic_blocker(&plan, pods, &[class], region);

        assert_eq!(blocker(&PodView::default(), active), Some(HandBackBlocker::Serving));
        assert_eq!(blocker(&PodView::default(), standby), Some(HandBackBlocker::Unmeasured));
        let measured = PodView { receiving: vec![(class, active)], ..PodView::default() };
        assert_eq!(blocker(&measured, standby), None);
        let streaming = PodView { in_flight: vec![(class, standby)], ..measured.clone() };
        assert_eq!(blocker(&streaming, standby), Some(HandBackBlocker::Serving));
        let silent = PodView { silent_groups: vec![group], ..measured };
        assert_eq!(blocker(&silent, standby), Some(HandBackBlocker::Unmeasured));
    }
}
