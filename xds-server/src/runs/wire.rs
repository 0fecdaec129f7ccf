//! Converts between the agents' messages and the types of `tidegate-runs`.

use tidegate_domain::DeploymentName;
use tidegate_proto::v1::job_report::Phase;
use tidegate_proto::v1::{CronJobReport, CronJobSpec, DesiredCronJob, JobOrder, JobReport, cron_job_spec, job_order};
use tidegate_runs::{Action, Concurrency, CronJob, Job, JobState, Order, Record, Report, Run};

pub(super) fn report(report: &CronJobReport) -> Report {
    Report { cron_job: report.spec.as_ref().map(cron_job), jobs: report.jobs.iter().map(job).collect() }
}

fn cron_job(spec: &CronJobSpec) -> CronJob {
    let milliseconds = |seconds: u64| i64::from(u32::try_from(seconds).unwrap_or(u32::MAX)) * 1_000;
    CronJob {
        schedule: spec.schedule.clone(),
        time_zone: non_empty(&spec.time_zone),
        concurrency: match spec.concurrency() {
            cron_job_spec::Concurrency::Allow => Concurrency::Allow,
            cron_job_spec::Concurrency::Forbid => Concurrency::Forbid,
            cron_job_spec::Concurrency::Replace => Concurrency::Replace,
        },
        starting_deadline_ms: spec.starting_deadline_seconds.map(milliseconds),
        suspended: spec.is_suspended,
        template_suspended: spec.is_template_suspended,
        has_volume_claims: spec.has_volume_claims,
        queue: non_empty(&spec.other_queue),
    }
}

fn job(report: &JobReport) -> Job {
    Job {
        name: report.name.clone(),
        uid: report.uid.clone(),
        scheduled_ms: report.scheduled_ms,
        created_ms: report.created_ms,
        state: match report.phase() {
            Phase::Unstarted => JobState::Waiting,
            Phase::Withdrawn => JobState::Withdrawn,
            // A phase that only a later release knows must not let another copy start.
            Phase::Running | Phase::Unspecified => JobState::Running,
            Phase::Suspended => JobState::Suspended,
            Phase::Succeeded => JobState::Succeeded,
            Phase::Failed => JobState::Failed,
        },
        parallelism: report.parallelism,
        is_idle: report.is_idle,
        is_only_edited: report.is_only_edited,
        queue: non_empty(&report.other_queue),
    }
}

fn non_empty(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}

/// The part of a batch's `orders` that is for `cluster`.
pub(super) fn desired(cron_job: &DeploymentName, cluster: &str, record: &Record, orders: &[Order]) -> DesiredCronJob {
    // Until the winner has started, the other copies must count as waiting: the servers may die before it does.
    let has_started_elsewhere =
        |run: &&Run| run.holder().is_some_and(|grant| grant.choice.cluster != cluster && grant.job.has_started());
    DesiredCronJob {
        namespace: cron_job.namespace.clone(),
        name: cron_job.name.clone(),
        orders: orders.iter().filter(|order| order.cluster == cluster).map(encode_order).collect(),
        granted_elsewhere: record.runs.iter().filter(has_started_elsewhere).map(|run| run.name.clone()).collect(),
    }
}

fn encode_order(order: &Order) -> JobOrder {
    let action = match order.action {
        Action::Start => job_order::Action::Start,
        Action::Suspend => job_order::Action::Suspend,
        Action::Delete => job_order::Action::DeleteUnstarted,
    };
    JobOrder { uid: order.uid.clone(), action: action.into() }
}
