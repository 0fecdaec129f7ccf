//! The metrics of clusters and workloads.

use super::{SERIES_MAX, int};
use prometheus::Result;
use tidegate_controller::Model;
use tidegate_domain::Alarm;
use tidegate_process::metrics::Registry;

/// Series of `workload_pods` for each pool, one for each state.
const SERIES_PER_POOL: usize = 6;

pub(super) fn export(make: &Registry, model: &Model) -> Result<()> {
    let fleet = &model.fleet;
    let help = "Time since the cluster's API last answered its agent.";
    let age = make.gauges("cluster_api_age_milliseconds", help, &["cluster"])?;
    for (cluster, observed) in fleet.kubernetes.clusters.iter().zip(&model.pods.clusters) {
        age.with_label_values(&[cluster.name.as_str()]).set(int(observed.age.0));
    }
    let help = "Pods of a workload in a cluster: wanted, ready, running, and needed as serving, incoming or standby.";
    let pods = make.gauges("workload_pods", help, &["workload", "cluster", "state"])?;
    let pools = fleet.pools().zip(&model.pods.pools).zip(&model.report.pools);
    for (((pool, _), observed), report) in pools.take(SERIES_MAX / SERIES_PER_POOL) {
        let counts = [
            ("wanted", model.plan.as_ref().and_then(|plan| plan.replicas_of(pool))),
            ("ready", Some(observed.ready)),
            ("running", Some(observed.running)),
            ("serving", Some(report.serving)),
            ("incoming", Some(report.incoming)),
            ("standby", Some(report.standby)),
        ];
        let workload = fleet.placement_of(pool).name.as_str();
        let cluster = fleet.cluster_of(pool).name.as_str();
        for (state, count) in counts {
            let Some(count) = count else { continue };
            pods.with_label_values(&[workload, cluster, state]).set(count.into());
        }
    }
    let problems =
        make.gauges("workload_problems", "Problems of a workload in a cluster.", &["workload", "cluster", "kind"])?;
    for line in model.alarms.iter().take(SERIES_MAX) {
        if let Alarm::Workload { pool, problem } = &line.alarm {
            let workload = &fleet.placement_of(*pool).name;
            let cluster = &fleet.cluster_of(*pool).name;
            problems.with_label_values(&[workload, cluster.as_str(), problem.kind.as_str()]).inc();
        }
    }
    Ok(())
}
