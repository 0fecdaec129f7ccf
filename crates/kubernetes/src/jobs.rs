//! Watches CronJobs and their Jobs, and reports them. `write` changes a Job.

mod cron_job;
mod job;
mod pod;
mod write;

pub use job::{Job, JobChange};

use crate::access::PatchAccess;
use crate::cluster::Cluster;
use crate::limits::Quota;
use crate::object::Projection;
use crate::scalable::Template;
use crate::store::ListState;
use crate::watch::{Source, Watch};
use cron_job::CronJob;
use dashmap::DashMap;
use pod::JobPod;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tidegate_proto::v1::job_report::Phase;
use tidegate_proto::v1::{CronJobReport, JobReport};

/// A deleted Job is reported for this long. With `ttlSecondsAfterFinished: 0`, no server would otherwise see it end.
const DELETED_JOB_TTL: Duration = Duration::from_mins(10);
/// Beyond this many Jobs of one CronJob, a report leaves out the oldest, beginning with those that cannot run.
const REPORTED_JOBS_MAX: usize = 200;
const ROLE_FIX: &str =
    "apply deploy/kubernetes/batch-policy.yaml and batch-role.yaml, or extend the chart's `batch.namespaces`";

#[derive(Debug)]
struct DeletedJob {
    job: Arc<Job>,
    at: Instant,
}

/// The Jobs of one namespace.
#[derive(Debug)]
pub struct JobWatch {
    live: Watch<Job>,
    /// By UID.
    deleted: Arc<DashMap<String, DeletedJob>>,
}

impl JobWatch {
    /// Returns the namespace's running watch, or starts one.
    #[must_use]
    pub fn shared(cluster: &Cluster, namespace: &str) -> Arc<Self> {
        cluster.share(namespace, || Self::start(cluster, namespace))
    }

    fn start(cluster: &Cluster, namespace: &str) -> Self {
        let deleted: Arc<DashMap<String, DeletedJob>> = Arc::default();
        let recent = Arc::clone(&deleted);
        let mut source = Source::new(Job::KIND, Some(namespace), Job::project);
        source.on_delete = Some(Box::new(move |job: Job| {
            recent.retain(|_, earlier| earlier.at.elapsed() < DELETED_JOB_TTL);
            if let Some(job) = job.into_deleted() {
                let uid = job.report.uid.clone();
                recent.insert(uid, DeletedJob { job: Arc::new(job), at: Instant::now() });
            }
        }));
        let live = Watch::start_from(cluster.client.kube.clone(), source, Arc::clone(&cluster.changed));
        Self { live, deleted }
    }

    /// The existing Jobs of all CronJobs.
    #[must_use]
    pub fn all(&self) -> Vec<Arc<Job>> {
        let mut jobs = Vec::new();
        self.live.for_each(|job| jobs.push(Arc::clone(job)));
        jobs.retain(|job| !job.cron_job.is_empty());
        jobs
    }

    fn of_cron_job(&self, name: &str) -> Vec<Arc<Job>> {
        // A Job enters `deleted` before it leaves `live`, so reading in this order never misses it.
        let mut jobs: Vec<Arc<Job>> = self.live.read(name, |group| group.items.values().cloned().collect());
        for deleted in self.deleted.iter() {
            if deleted.job.cron_job == name && deleted.at.elapsed() < DELETED_JOB_TTL {
                jobs.retain(|job| job.report.uid != deleted.job.report.uid);
                jobs.push(Arc::clone(&deleted.job));
            }
        }
        jobs
    }
}

/// The state of one CronJob.
#[derive(Debug)]
pub struct CronJobObservation {
    pub report: CronJobReport,
    /// All its Jobs, including recently deleted ones.
    pub jobs: Vec<Arc<Job>>,
}

/// Keeps the watches of one CronJob running.
#[derive(Debug)]
pub struct CronJobTracker {
    namespace: String,
    name: String,
    cron_jobs: Arc<Watch<CronJob>>,
    jobs: Arc<JobWatch>,
    pods: Arc<Watch<JobPod>>,
    quotas: Arc<Watch<Quota>>,
    access: Option<Arc<PatchAccess>>,
}

impl CronJobTracker {
    #[must_use]
    pub fn new(cluster: &Cluster, namespace: &str, name: &str) -> Self {
        Self {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            cron_jobs: cluster.watch(namespace),
            jobs: JobWatch::shared(cluster, namespace),
            pods: cluster.share(namespace, || pod::watch(cluster, namespace)),
            quotas: cluster.watch(namespace),
            access: None,
        }
    }

    /// `None` until CronJobs, Jobs and pods have been listed, or found forbidden.
    pub fn observe(&mut self, cluster: &Cluster, read_only: bool) -> Option<CronJobObservation> {
        let states = [self.cron_jobs.state(), self.jobs.live.state()];
        if states.contains(&ListState::Pending) || self.pods.state() == ListState::Pending {
            return None;
        }
        let cron_job = self.cron_jobs.first(&self.name);
        // An access review is a POST, which an observing agent must not send.
        let needs_patch = cron_job.is_some() && !read_only;
        self.access = needs_patch.then(|| cluster.patch_access_to(Job::KIND, &self.namespace, ""));
        let jobs = self.jobs.of_cron_job(&self.name);
        let report = CronJobReport {
            namespace: self.namespace.clone(),
            name: self.name.clone(),
            is_current: states.iter().all(|state| *state == ListState::Current),
            spec: cron_job.as_ref().map(|cron_job| cron_job.spec.clone()),
            jobs: bounded(jobs.iter().map(|job| self.job_report(job)).collect()),
            headroom: cron_job.and_then(|cron_job| self.headroom(cluster, &cron_job.pod)),
            access_error: self.access_error().unwrap_or_default(),
            write_error: String::new(),
            deleted_with_pods: self.deleted_with_pods(),
        };
        Some(CronJobObservation { report, jobs })
    }

    fn job_report(&self, job: &Job) -> JobReport {
        let sees_pods = self.pods.state() == ListState::Current && !job.has_manual_selector;
        let is_working = self.pods.read(&job.report.uid, |pods| pods.items.values().any(|pod| pod.is_working));
        let is_idle = job.report.phase() == Phase::Running && sees_pods && !is_working;
        JobReport { is_idle, ..job.report.clone() }
    }

    fn deleted_with_pods(&self) -> Vec<String> {
        let mut existing = BTreeSet::new();
        self.jobs.live.for_each(|job| {
            existing.insert(job.report.uid.clone());
        });
        let mut names = BTreeSet::new();
        self.pods.for_each(|pod| {
            if !existing.contains(&pod.job_uid) {
                names.insert(pod.job_name.clone());
            }
        });
        names.into_iter().take(REPORTED_JOBS_MAX).collect()
    }

    fn headroom(&self, cluster: &Cluster, pod: &Template) -> Option<u32> {
        let on_nodes = cluster.capacity.load_full().map(|capacity| capacity.headroom(&pod.scheduling));
        let in_quotas =
            self.quotas.read_ungrouped(|all| all.items.values().filter_map(|quota| quota.replicas_max(pod, 0)).min());
        on_nodes.into_iter().chain(in_quotas).min()
    }

    fn access_error(&self) -> Option<String> {
        let is_patch_denied = self.access.as_ref().is_some_and(|access| access.is_denied() == Some(true));
        let (verb, kind) = match (self.cron_jobs.state(), self.jobs.live.state()) {
            (ListState::Denied(verb), _) => (verb, CronJob::KIND),
            (_, ListState::Denied(verb)) => (verb, Job::KIND),
            _ if is_patch_denied => ("patch", Job::KIND),
            _ => return None,
        };
        Some(format!("the agent may not {verb} {} in namespace {}: {ROLE_FIX}", kind.qualified(), self.namespace))
    }
}

/// At most [`REPORTED_JOBS_MAX`] of the Jobs, sorted by name.
fn bounded(mut jobs: Vec<JobReport>) -> Vec<JobReport> {
    jobs.sort_by_key(|job| Reverse((job.phase() == Phase::Running, job.phase() == Phase::Unstarted, job.created_ms)));
    jobs.truncate(REPORTED_JOBS_MAX);
    jobs.sort_by(|a, b| (&a.name, &a.uid).cmp(&(&b.name, &b.uid)));
    jobs
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_history_displaces_no_job_that_may_run() {
        let job = |created_ms: i64, phase: Phase| JobReport { created_ms, phase: phase.into(), ..JobReport::default() };
        let mut jobs: Vec<JobReport> = (2..500).map(|at| job(at, Phase::Succeeded)).collect();
        jobs.extend([job(0, Phase::Running), job(1, Phase::Unstarted)]);
        let times: Vec<i64> = bounded(jobs).iter().map(|job| job.created_ms).collect();
        assert_eq!(times.len(), REPORTED_JOBS_MAX);
        assert_eq!([0, 1, 2, 499].map(|at| times.contains(&at)), [true, true, false, true]);
    }
}
