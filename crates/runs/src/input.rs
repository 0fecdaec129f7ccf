//! Checks that the clusters' CronJobs can share their runs.

use crate::facts::{ClusterFacts, Facts};
use crate::job::{Concurrency, CronJob, JobState};
use crate::record::{Record, Run};

/// Each message continues a sentence whose subject is the CronJob or Job.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InputError {
    #[error("does not exist")]
    MissingCronJob,
    #[error("is suspended, so it creates no Jobs")]
    CronJobSuspended,
    #[error("has the schedule {schedule}, but in cluster {other_cluster} it has {other_schedule}")]
    SchedulesDiffer { schedule: String, other_cluster: String, other_schedule: String },
    #[error("has no time zone, so clusters may disagree on when it is due")]
    NoTimeZone,
    #[error("has a template that is not suspended, so its Jobs start without a grant")]
    TemplateNotSuspended,
    #[error("has not been reported with a suspended template, so its Jobs may start without a grant")]
    Unchecked,
    #[error("has an `@every` schedule, which each cluster counts from a different moment")]
    IntervalSchedule,
    #[error("has `concurrencyPolicy: Replace`, which cannot be enforced across clusters")]
    Replace,
    #[error("mounts a volume claim, whose data stays in one cluster")]
    VolumeClaims,
    #[error("is managed by another queue, `{0}`")]
    OtherQueue(String),
    #[error("is left suspended from a finished run, so under `Forbid` its cluster creates no more Jobs")]
    LeftoverJob,
    #[error("gets no new runs, because a node there is in a country that its class forbids")]
    ForbiddenNode,
}

impl InputError {
    /// The other errors only take one cluster out of the choice, or yield to an attestation.
    #[must_use]
    pub fn blocks_grants(&self) -> bool {
        !matches!(
            self,
            Self::MissingCronJob | Self::CronJobSuspended | Self::LeftoverJob | Self::ForbiddenNode | Self::Unchecked
        )
    }

    #[must_use]
    pub fn fix(&self) -> &'static str {
        match self {
            Self::MissingCronJob => "Deploy the CronJob there, with `spec.jobTemplate.spec.suspend: true`.",
            Self::CronJobSuspended => "Set `spec.jobTemplate.spec.suspend: true` and `spec.suspend: false`.",
            Self::SchedulesDiffer { .. } => "Use the same `spec.schedule` and `spec.timeZone` in every cluster.",
            Self::LeftoverJob => "Delete the Job. The agent may delete only Jobs that never started.",
            Self::ForbiddenNode => "Remove the node, or correct its label `topology.kubernetes.io/region`.",
            Self::NoTimeZone => "Set `spec.timeZone`, for example to `Etc/UTC`, and name no zone in `spec.schedule`.",
            Self::IntervalSchedule => "Give `spec.schedule` fixed times, such as `0 * * * *`.",
            Self::Unchecked => "Connect the cluster's agent and let it list CronJobs and Jobs, or remove the cluster.",
            Self::TemplateNotSuspended => "Set `spec.jobTemplate.spec.suspend: true`.",
            Self::Replace => "Set `spec.concurrencyPolicy` to `Forbid` or `Allow`.",
            Self::VolumeClaims => "Remove the claim, and keep the data in a database or an object store.",
            Self::OtherQueue(_) => "Remove the label `kueue.x-k8s.io/queue-name` and `managedBy`, or the Placement.",
        }
    }
}

pub(crate) struct BadInput<'a> {
    pub(crate) cluster: &'a str,
    pub(crate) job: Option<&'a str>,
    pub(crate) error: InputError,
}

pub(crate) fn check<'a>(record: &Record, facts: &'a Facts) -> Vec<BadInput<'a>> {
    let mut found = Vec::new();
    for cluster in &facts.clusters {
        let mut add = |job, error| found.push(BadInput { cluster: &cluster.name, job, error });
        if cluster.report.is_some() && record.unsuspended.contains(&cluster.name) {
            add(None, InputError::TemplateNotSuspended);
        }
        // Agents need a moment to learn of a new batch.
        if is_unchecked(record, cluster) && facts.now_ms > record.horizon_ms {
            add(None, InputError::Unchecked);
        }
        for job in cluster.jobs().iter().filter(|job| job.state.may_run()) {
            if let Some(queue) = &job.queue {
                add(Some(job.name.as_str()), InputError::OtherQueue(queue.clone()));
            }
        }
        let forbid = cluster.cron_job().is_some_and(|cron_job| cron_job.concurrency == Concurrency::Forbid);
        for job in cluster.jobs().iter().filter(|job| job.state == JobState::Suspended) {
            if forbid && job.scheduled_ms.is_some() && record.run_of(job).is_none_or(Run::has_finished) {
                add(Some(job.name.as_str()), InputError::LeftoverJob);
            }
        }
        if cluster.permitted && cluster.report.is_some() {
            check_cron_job(cluster, facts).into_iter().for_each(|error| add(None, error));
        }
    }
    found
}

fn is_unchecked(record: &Record, cluster: &ClusterFacts) -> bool {
    let is_unreported = cluster.permitted && record.unreported.contains(&cluster.name);
    cluster.report.is_none() && (is_unreported || record.unsuspended.contains(&cluster.name))
}

/// A cluster because of which each new run needs an attestation (rule 10).
#[must_use]
pub fn unchecked_cluster<'a>(record: &Record, facts: &'a Facts) -> Option<&'a ClusterFacts> {
    let may_run_twice = |cluster: &ClusterFacts| facts.safe_to_run_twice && cluster.down;
    facts.clusters.iter().find(|cluster| is_unchecked(record, cluster) && !may_run_twice(cluster))
}

/// Whether a leftover Job blocks every permitted CronJob that is known to create Jobs. No run then appears, so none
/// becomes late.
pub(crate) fn is_blocked_everywhere(found: &[BadInput<'_>], facts: &Facts) -> bool {
    let creates_jobs = |cluster: &&ClusterFacts| cluster.cron_job().is_some_and(|cron_job| !cron_job.suspended);
    let is_blocked = |cluster: &ClusterFacts| {
        found.iter().any(|bad| bad.cluster == cluster.name && bad.error == InputError::LeftoverJob)
    };
    let mut sources = facts.clusters.iter().filter(|cluster| cluster.permitted).filter(creates_jobs).peekable();
    sources.peek().is_some() && sources.all(is_blocked)
}

fn check_cron_job(cluster: &ClusterFacts, facts: &Facts) -> Vec<InputError> {
    let Some(cron_job) = cluster.cron_job() else { return vec![InputError::MissingCronJob] };
    let errors = [
        cron_job.suspended.then_some(InputError::CronJobSuspended),
        cron_job.time_zone.is_none().then_some(InputError::NoTimeZone),
        cron_job.schedule.contains("@every").then_some(InputError::IntervalSchedule),
        (cron_job.concurrency == Concurrency::Replace).then_some(InputError::Replace),
        cron_job.has_volume_claims.then_some(InputError::VolumeClaims),
        cron_job.queue.clone().map(InputError::OtherQueue),
        compare_schedule(cron_job, facts),
        cluster.has_forbidden_node.then_some(InputError::ForbiddenNode),
    ];
    errors.into_iter().flatten().collect()
}

fn compare_schedule(cron_job: &CronJob, facts: &Facts) -> Option<InputError> {
    let first = facts.clusters.iter().find(|cluster| cluster.permitted && cluster.cron_job().is_some())?;
    let other = first.cron_job()?;
    let zones_differ = matches!((&cron_job.time_zone, &other.time_zone), (Some(ours), Some(theirs)) if ours != theirs);
    let describe = |spec: &CronJob| format!("`{}` ({})", spec.schedule, spec.time_zone.as_deref().unwrap_or("local"));
    (zones_differ || cron_job.schedule != other.schedule).then(|| InputError::SchedulesDiffer {
        schedule: describe(cron_job),
        other_cluster: first.name.clone(),
        other_schedule: describe(other),
    })
}
