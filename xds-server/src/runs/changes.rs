//! The effects of a change of configuration on batches.

use super::Snapshot;
use tidegate_domain::{Batch, Fleet};
use tidegate_runs::{ClusterFacts, Grant, JobState};

const TAKE_BACK: &str = "docs/how-to/batch.md#take-it-back";

/// Describes each CronJob of both fleets whose Jobs may need Tidegate to start them.
pub(crate) fn dependent_cron_jobs(active: &Fleet, new: &Fleet, snapshot: &Snapshot) -> Vec<String> {
    let mut found = Vec::new();
    for batch in active.kubernetes.batches.iter().filter(|batch| successor(batch, new).is_some()) {
        let cron_job = &batch.cron_job;
        let clusters = clusters_of(batch, snapshot);
        if clusters.is_empty() {
            found.push(format!("CronJob {cron_job} has not been reported yet"));
        }
        for cluster in clusters {
            let name = &cluster.name;
            let spec = cluster.report.as_ref().and_then(|report| report.cron_job.as_ref());
            if spec.is_some_and(|spec| spec.template_suspended) {
                found.push(format!("CronJob {cron_job} has a suspended template in cluster {name}"));
            } else if cluster.permitted && cluster.report.is_none() {
                found.push(format!("CronJob {cron_job} may have a suspended template in the silent cluster {name}"));
            }
        }
    }
    found
}

/// Warns of the Jobs that a change suspends or leaves suspended. `new` is restricted by its policy.
pub(crate) fn suspension_warnings(active: &Fleet, new: &Fleet, snapshot: &Snapshot) -> Vec<String> {
    let mut warnings = Vec::new();
    for batch in &active.kubernetes.batches {
        let cron_job = &batch.cron_job;
        let Some(next) = successor(batch, new) else {
            warnings.push(format!(
                "later Jobs of CronJob {cron_job} stay suspended while its template is: see {TAKE_BACK}"
            ));
            continue;
        };
        for cluster in clusters_of(batch, snapshot) {
            if new.is_observing() || !is_forbidden(new, next, &cluster.name) {
                continue;
            }
            for job in running_jobs(batch, cluster, snapshot) {
                warnings.push(format!(
                    "suspends the running Job {job} of CronJob {cron_job}, because cluster {cluster} is no longer \
                     permitted. The run then waits for \
                     `tidegate rerun {placement} {job} --stopped-in {cluster} --reason WHY`",
                    placement = next.name,
                    cluster = cluster.name
                ));
            }
        }
    }
    warnings
}

/// The names of the Jobs that run in `cluster`. If it is silent, those that it was last granted.
fn running_jobs<'a>(batch: &Batch, cluster: &'a ClusterFacts, snapshot: &'a Snapshot) -> Vec<&'a str> {
    if let Some(report) = &cluster.report {
        let running = report.jobs.iter().filter(|job| job.state == JobState::Running);
        return running.map(|job| job.name.as_str()).collect();
    }
    let runs_here = |grant: &Grant| grant.choice.cluster == cluster.name && grant.job.may_run();
    let runs = snapshot.get(batch.name.as_str()).into_iter().flat_map(|state| &state.record.runs);
    let held = runs.filter(|run| !run.state.has_ended() && run.holder().is_some_and(runs_here));
    held.map(|run| run.name.as_str()).collect()
}

fn successor<'a>(batch: &Batch, new: &'a Fleet) -> Option<&'a Batch> {
    new.kubernetes.batches.iter().find(|next| next.cron_job == batch.cron_job)
}

fn clusters_of<'a>(batch: &Batch, snapshot: &'a Snapshot) -> &'a [ClusterFacts] {
    snapshot.get(batch.name.as_str()).map_or(&[], |state| &state.facts.clusters)
}

/// False for a cluster that has left the fleet, because it gets no more orders.
fn is_forbidden(fleet: &Fleet, batch: &Batch, name: &str) -> bool {
    let clusters = &fleet.kubernetes.clusters;
    let Some(index) = clusters.iter().position(|cluster| cluster.name.as_str() == name) else { return false };
    let is_listed = batch.clusters.iter().any(|listed| listed.at() == index);
    !is_listed || !fleet.permits(batch.class, clusters[index].region)
}
