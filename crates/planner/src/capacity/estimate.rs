//! Estimates for a hypothetical outage: which pods would have to start, and when the last one would serve traffic.
//!
//! `moveWithin` is compared with detection time + pods ÷ `startRate` + `startTime`, which excludes the time to add
//! nodes.

use tidegate_domain::{
    ClusterObservation, CycleOutput, Fleet, Millis, Observations, Plan, PodPool, PodStart, PodView, PoolIx,
    PoolObservation, Scaler,
};

/// Time for probe reports to form a quorum, and for proxies to apply new weights.
const PROPAGATION: Millis = Millis(2_000);

/// Observations in which every cluster is reachable and every pool has the replicas of `plan` ready. Pools that
/// Tidegate does not scale are assumed to have enough.
pub(crate) fn assumed_view(fleet: &Fleet, plan: Option<&Plan>) -> Observations {
    let observe = |(pool, config): (PoolIx, &PodPool)| {
        let unlimited = fleet.cluster_of(pool).pods_max;
        let replicas = plan.and_then(|plan| plan.replicas_of(pool)).unwrap_or(0);
        let placement = fleet.placement_of(pool);
        let serves = config.endpoint.is_some() || fleet.has_serving_leader(config);
        let observed_only = (placement.scaled_by == Scaler::Nobody || placement.volumes.is_some()) && serves;
        let ready = if observed_only { unlimited } else { replicas };
        PoolObservation { fresh: true, replicas, ready, running: replicas, has_address: true, ..Default::default() }
    };
    let clusters = vec![ClusterObservation::default(); fleet.kubernetes.clusters.len()];
    let pods = PodView { clusters, pools: fleet.pools().map(observe).collect(), ..Default::default() };
    Observations { pods, ..Default::default() }
}

/// The pods that `output` needs for displaced load and that `view` does not have. Standby does not count.
pub(crate) fn pod_starts(fleet: &Fleet, view: &Observations, output: &CycleOutput) -> Vec<PodStart> {
    let missing = |(pool, _): (PoolIx, &PodPool)| {
        let report = output.report.pools.get(pool.at())?;
        let ready = view.pods.pools.get(pool.at())?.ready;
        let wanted = output.state.plan.as_ref()?.replicas_of(pool)?;
        let pods = (report.serving + report.incoming).min(wanted).saturating_sub(ready);
        (pods > 0).then_some(PodStart { pool, ready, pods, duration: Millis(0) })
    };
    let starts: Vec<PodStart> = fleet.pools().filter_map(missing).collect();
    // All workloads are scaled at once, so they share their cluster's start rate.
    let cluster_at = |pool: PoolIx| fleet.kubernetes.pools[pool.at()].cluster.at();
    let mut queues = vec![0_u64; fleet.kubernetes.clusters.len()];
    for start in &starts {
        let workloads = view.pods.pools[start.pool.at()].workloads();
        queues[cluster_at(start.pool)] += u64::from(start.pods) * u64::from(workloads);
    }
    let timed = |start: &PodStart| {
        let placement = fleet.placement_of(start.pool);
        let cluster = fleet.cluster_of(start.pool);
        let queue = queues[cluster_at(start.pool)];
        // A shared follower has the classes of several services.
        let detections = placement.classes.iter().map(|class| {
            let check = &fleet.services[fleet.classes[class.at()].service.at()].check;
            check.interval.0 * (u64::from(check.unhealthy_after) + 1) + check.timeout.0
        });
        let detection = detections.max().unwrap_or(0);
        let starting = (queue * 1_000).div_ceil(u64::from(cluster.start_rate.max(1))) + placement.start_time.0;
        PodStart { duration: Millis(detection + starting + PROPAGATION.0), ..*start }
    };
    starts.iter().map(timed).collect()
}

/// The starts that miss their workload's `moveWithin`, as messages.
pub(crate) fn late(fleet: &Fleet, starts: &[PodStart]) -> Vec<String> {
    let message = |start: &PodStart| {
        let placement = fleet.placement_of(start.pool);
        let limit = placement.move_within.filter(|limit| start.duration > *limit)?;
        Some(format!(
            "{}: starting {} pods in {} takes about {}, longer than moveWithin ({limit}); raise `standby` or the cluster's start rate",
            placement.name,
            start.pods,
            fleet.cluster_of(start.pool).name,
            start.duration
        ))
    };
    starts.iter().filter_map(message).collect()
}
