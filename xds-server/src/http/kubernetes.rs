//! Clusters and workloads, as this server observes them.

use super::auth::Caller;
use super::{JsonResult, Shared};
use crate::app::App;
use axum::Json;
use tidegate_api as api;
use tidegate_controller::Model;
use tidegate_domain::{
    Alarm, Fleet, FollowerSize, Leader, Placement, PlacementIx, PoolIx, PoolObservation, PoolStatus, ProblemKind,
    Reach, WorkloadRole,
};

#[cfg_attr(feature = "openapi", utoipa::path(get, path = "/v1/clusters", responses((status = 200, body = api::Clusters))))]
pub(super) async fn clusters(_: Caller, app: Shared) -> JsonResult<api::Clusters> {
    let model = app.model()?;
    let fleet = &model.fleet;
    let lines = fleet.kubernetes.clusters.iter().enumerate().map(|(i, cluster)| {
        let agent = app.discovery.agent(&cluster.name);
        let observed = model.pods.clusters.get(i).cloned().unwrap_or_default();
        let pools = || fleet.pools().filter(|(_, pool)| pool.cluster.at() == i).map(|(pool, _)| pool);
        // Several pools may watch one Deployment, whose pods must count only once.
        let ready: std::collections::BTreeMap<_, u32> = pools()
            .filter_map(|p| {
                Some((&fleet.placement_of(p).deployment, pods(&model, p, model.pods.pools.get(p.at())?.ready)))
            })
            .collect();
        let wanted = pools().filter_map(|pool| Some(pods(&model, pool, model.plan.as_ref()?.replicas_of(pool)?)));
        let state = if agent.connected && observed.is_current() {
            "ok"
        } else if agent.connected && !observed.api_error.is_empty() {
            "api_unreachable"
        } else {
            "agent_unreachable"
        };
        let region = &fleet.regions[cluster.region.at()];
        api::ClusterLine {
            name: cluster.name.to_string(),
            region: region.name.to_string(),
            jurisdiction: region.jurisdiction.to_string(),
            reach: if cluster.reach == Reach::Pods { "pods" } else { "gateway" }.to_owned(),
            state: state.to_owned(),
            api_age_ms: observed.age.0,
            api_error: observed.api_error,
            agent_version: agent.version,
            pods_max: cluster.pods_max,
            wanted: wanted.fold(0, u32::saturating_add),
            ready: ready.into_values().fold(0, u32::saturating_add),
            free: agent.free.map(|f| api::FreeCapacity {
                nodes: f.nodes,
                pods: f.pods,
                cpu_millis: f.cpu_millis,
                memory_bytes: f.memory_bytes,
            }),
        }
    });
    Ok(Json(api::Clusters { api_version: api::VERSION.to_owned(), clusters: lines.collect() }))
}

/// The pods of a pool with `count` replicas. Every member of a label selector has that many.
fn pods(model: &Model, pool: PoolIx, count: u32) -> u32 {
    count.saturating_mul(model.pods.pools.get(pool.at()).map_or(1, PoolObservation::workloads))
}

#[cfg_attr(feature = "openapi", utoipa::path(get, path = "/v1/workloads", responses((status = 200, body = api::Workloads))))]
pub(super) async fn workloads(_: Caller, app: Shared) -> JsonResult<api::Workloads> {
    let model = app.model()?;
    let placements = model.fleet.kubernetes.placements.iter().enumerate();
    let workloads = placements.map(|(i, placement)| workload(&app, &model, i, placement)).collect();
    Ok(Json(api::Workloads { api_version: api::VERSION.to_owned(), workloads }))
}

fn workload(app: &App, model: &Model, index: usize, placement: &Placement) -> api::WorkloadLine {
    let fleet = &model.fleet;
    let (sizing, classes) = match placement.role {
        WorkloadRole::Server { per_pod, standby, .. } => (
            format!("{per_pod} per pod, {standby} standby, at least {} per cluster", placement.min_replicas),
            &placement.classes[..],
        ),
        WorkloadRole::Worker { replicas, safe_to_run_twice } => {
            let twice = if safe_to_run_twice { "safe to run twice" } else { "never run twice" };
            (format!("a worker with {replicas} replicas, {twice}"), &[][..])
        }
        WorkloadRole::Follower { ref leaders } => {
            let sizes: Vec<String> = leaders.iter().map(|leader| follower_size(fleet, leader)).collect();
            (format!("{}, at least {} per cluster", sizes.join(" plus "), placement.min_replicas), &[][..])
        }
    };
    let splits = model.report.splits.iter().filter(|split| classes.contains(&split.class));
    let waits = splits.filter(|split| fleet.permits_group(split.class, split.group)).flat_map(|split| {
        let name = format!("{} at {}", fleet.class_name(split.class), fleet.groups[split.group.at()].name);
        split.waits.iter().map(move |wait| format!("{name}: {}", tidegate_planner::why::reason_message(wait, fleet)))
    });
    let name_of = |placement: PlacementIx| fleet.kubernetes.placements[placement.at()].name.clone();
    api::WorkloadLine {
        name: placement.name.clone(),
        classes: placement.classes.iter().map(|class| fleet.class_name(*class)).collect(),
        namespace: placement.deployment.namespace.clone(),
        deployment: placement.deployment.name.clone(),
        scaled_by: placement.scaled_by.as_str().to_owned(),
        sizing,
        waits: waits.collect(),
        clusters: fleet.pools_of(index.into()).map(|pool| pool_line(app, model, pool)).collect(),
        follows: placement.leaders().iter().map(|leader| name_of(leader.placement)).collect(),
        followers: fleet.followers_of(index.into()).map(|(follower, _)| name_of(follower)).collect(),
    }
}

fn follower_size(fleet: &Fleet, leader: &Leader) -> String {
    let name = &fleet.kubernetes.placements[leader.placement.at()].name;
    match leader.size {
        FollowerSize::FIXED => format!("fixed, for any load of {name}"),
        FollowerSize::PerPod(load) => format!("1 pod per {load} of {name}"),
        FollowerSize::Ratio(FollowerSize::RATIO_UNIT) => format!("1 pod per pod of {name}"),
        FollowerSize::Ratio(ratio) => {
            format!("{} pods per pod of {name}", f64::from(ratio) / f64::from(FollowerSize::RATIO_UNIT))
        }
    }
}

fn pool_line(app: &App, model: &Model, pool: PoolIx) -> api::PodPoolLine {
    let fleet = &model.fleet;
    let cluster = model.fleet.cluster_of(pool);
    let (live, addresses) = app.discovery.report(&fleet.pool_key(pool)).unwrap_or_default();
    let report = model.report.pools.get(pool.at());
    let status = report.map_or(PoolStatus::Unreachable, |report| report.status);
    let alarms = model.alarms.iter().filter_map(|line| match &line.alarm {
        Alarm::Workload { pool: affected, problem } if *affected == pool => Some(problem),
        _ => None,
    });
    let observed = if status == PoolStatus::Forbidden { None } else { model.pods.pools.get(pool.at()) };
    let warnings =
        observed.into_iter().flat_map(|o| &o.problems).filter(|problem| problem.kind == ProblemKind::Warning);
    let problems = alarms
        .chain(warnings)
        .map(|p| api::ProblemLine { kind: p.kind.as_str().to_owned(), message: p.message.clone() });
    let idle = model.state.pools.get(pool.at()).is_some_and(|state| state.idle);
    api::PodPoolLine {
        cluster: cluster.name.to_string(),
        region: fleet.regions[cluster.region.at()].name.to_string(),
        permitted: !tidegate_planner::is_forbidden(fleet, &model.mask, pool),
        wanted: model.plan.as_ref().and_then(|plan| plan.replicas_of(pool)),
        replicas: live.replicas,
        ready: live.ready,
        unschedulable: live.unschedulable,
        terminating: live.terminating,
        addresses: if idle { 0 } else { addresses as u32 },
        serving: report.map_or(0, |report| report.serving),
        incoming: report.map_or(0, |report| report.incoming),
        standby: report.map_or(0, |report| report.standby),
        state: status.as_str().to_owned(),
        reason: tidegate_planner::why::pool_message(status, fleet.placement_of(pool)),
        problems: problems.collect(),
        members: model.pods.pools.get(pool.at()).map(|observed| observed.members.clone()).unwrap_or_default(),
    }
}
