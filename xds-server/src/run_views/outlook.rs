//! Predicts what a loss would do to the runs of each CronJob, for previews and for the readiness model.
//!
//! A CronJob without `safeToRunTwice` needs an admin only for a run that the loss interrupts, so between its runs it
//! counts as protected.

use super::{UNREAD, region_of};
use crate::runs::Snapshot;
use tidegate_api::WhatIf;
use tidegate_domain::{Fleet, Mono, RegionIx};
use tidegate_readiness::data::{Outcome, Prediction};
use tidegate_runs::{
    Facts, InputError, ProblemKind, Record, Rejection, RunId, choose, choose_copy, exclusion, problems,
    unchecked_cluster,
};

const CLUSTER_FIX: &str = "deploy the CronJob to another permitted cluster, and keep that one healthy and undrained";
const ATTESTATION_FIX: &str = "after such a loss, make sure that the run has stopped, and use \
     the `rerun` command that `tidegate runs` then prints";
const HAND_OVER_FIX: &str = "set `spec.jobTemplate.spec.suspend: true` there, and let its agent report the CronJob";
const STORE_FIX: &str = "`tidegate problems` shows the state of the store";

/// The effect of a loss on each CronJob that has a cluster there, unless its service accepts the loss.
pub(crate) fn predictions(
    fleet: &Fleet,
    snapshot: &Snapshot,
    is_lost: &dyn Fn(RegionIx) -> bool,
    now: Mono,
) -> Vec<Prediction> {
    let is_cluster_lost = |cluster: &str| region_of(fleet, cluster).is_some_and(is_lost);
    let mut predictions = Vec::new();
    for batch in &fleet.kubernetes.batches {
        let is_exposed = batch.clusters.iter().any(|cluster| is_lost(fleet.kubernetes.clusters[cluster.at()].region));
        if !is_exposed || fleet.accepts_loss(&[batch.class], is_lost) {
            continue;
        }
        let name = batch.cron_job.to_string();
        let outcome = match snapshot.get(batch.name.as_str()) {
            None => Outcome::Unknown { reason: format!("{name}: {UNREAD}") },
            Some(state) => match &state.store_error {
                Some(error) => stops(&name, error, STORE_FIX),
                None => outcome(&name, &state.record, &state.facts, &is_cluster_lost, now),
            },
        };
        predictions.push(Prediction { name, outcome });
    }
    predictions
}

fn outcome(cron_job: &str, record: &Record, facts: &Facts, is_lost: &dyn Fn(&str) -> bool, now: Mono) -> Outcome {
    let mut after = facts.clone();
    for cluster in after.clusters.iter_mut().filter(|cluster| is_lost(&cluster.name)) {
        cluster.down = true;
        cluster.report = None;
    }
    let mut outcome = next_run(cron_job, record, &after, now);
    for run in record.runs.iter().filter(|run| !run.state.has_ended()) {
        let Some(grant) = run.holder().filter(|grant| is_lost(&grant.choice.cluster)) else { continue };
        let job = &run.name;
        let Some(choice) = choose_copy(run, &after) else {
            let problem = format!("no other cluster could take the run {job} of {cron_job}");
            // A Job that an operator creates is never a copy of a scheduled run, so it would do the work a second time.
            let fix = match run.id {
                RunId::Manual(_) => "create a Job of the same name from the CronJob in another cluster",
                RunId::Scheduled(_) => CLUSTER_FIX,
            };
            return manual(problem, fix, outcome);
        };
        if !facts.safe_to_run_twice || !run.may_rerun() || !grant.job.may_run() {
            let holder = &grant.choice.cluster;
            let problem = format!("the run {job} of {cron_job} leaves {holder} only on an admin's attestation");
            return manual(problem, ATTESTATION_FIX, outcome);
        }
        if let Outcome::Recovers { how, .. } = &mut outcome {
            *how = format!("{how}; {job} would start again from the beginning in {}", choice.cluster);
        }
    }
    outcome
}

/// The next run is taken to be as large as the last.
fn next_run(cron_job: &str, record: &Record, after: &Facts, now: Mono) -> Outcome {
    let found = problems(record, after);
    for problem in &found {
        if let ProblemKind::Input(error) = &problem.kind
            && error.blocks_grants()
        {
            return stops(cron_job, &problem.message(cron_job), error.fix());
        }
    }
    if let Some(cluster) = unchecked_cluster(record, after) {
        let why = format!("cluster {} has not reported a suspended template", cluster.name);
        return stops(cron_job, &why, HAND_OVER_FIX);
    }
    let leftovers =
        Vec::from_iter(found.iter().filter(|problem| problem.kind == ProblemKind::Input(InputError::LeftoverJob)));
    let mut unblocked = after.clusters.clone();
    unblocked.retain(|cluster| leftovers.iter().all(|problem| problem.cluster.as_ref() != Some(&cluster.name)));
    let pods = record.runs.last().map_or(1, |run| run.parallelism);
    if let Some(choice) = choose(&unblocked, pods) {
        let mut how = format!("new runs of {cron_job} would go to {} ({})", choice.cluster, choice.reason);
        if choice.pods < pods {
            how = format!("{how}, which has room for {} of {pods} pods", choice.pods);
        }
        return Outcome::Recovers { how, observed_at: now };
    }
    if let Some(problem) = leftovers.first() {
        return stops(cron_job, &problem.message(cron_job), InputError::LeftoverJob.fix());
    }
    match after.clusters.iter().find(|cluster| exclusion(cluster) == Some(Rejection::Silent)) {
        Some(silent) => Outcome::Unknown { reason: format!("cluster {} is not reporting {cron_job}", silent.name) },
        None => stops(cron_job, "no remaining cluster can take it", CLUSTER_FIX),
    }
}

fn stops(cron_job: &str, why: &str, fix: &str) -> Outcome {
    Outcome::Stops { problem: format!("Tidegate would start no run of {cron_job}: {why}"), fix: fix.to_owned() }
}

fn manual(problem: String, fix: &str, afterwards: Outcome) -> Outcome {
    Outcome::Manual { problem, fix: fix.to_owned(), afterwards: Box::new(afterwards) }
}

pub(crate) fn add_to_preview(fleet: &Fleet, snapshot: &Snapshot, now: Mono, plan: &mut WhatIf) {
    let is_lost = |region: RegionIx| {
        let own = fleet.regions[region.at()].name.to_string();
        let provider = fleet.providers[fleet.provider_of(region).at()].name.to_string();
        plan.lost.contains(&own) || plan.lost.contains(&provider)
    };
    let predicted = predictions(fleet, snapshot, &is_lost, now);
    for prediction in predicted {
        add_outcome(prediction.outcome, plan);
    }
}

fn add_outcome(outcome: Outcome, plan: &mut WhatIf) {
    match outcome {
        Outcome::Unaffected => {}
        Outcome::Recovers { how, .. } => plan.runs.push(how),
        Outcome::Unknown { reason } => plan.runs.push(reason),
        Outcome::Stops { problem, .. } => plan.gaps.push(problem),
        Outcome::Manual { problem, afterwards, .. } => {
            plan.gaps.push(problem);
            add_outcome(*afterwards, plan);
        }
    }
}
