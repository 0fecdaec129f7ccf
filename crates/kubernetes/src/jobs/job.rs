//! A Job's phase, and the changes that each phase permits.
//!
//! A suspended Job counts as started once its spec has changed at all. Its status is no proof: the Job controller
//! creates pods before it records them. So an edit of a waiting Job, such as of its `parallelism`, counts as a start.

use crate::object::{Entry, Kind, Projection, items, saturate, text};
use crate::scalable::TERM;
use k8s_openapi::jiff::Timestamp;
use serde_json::Value;
use tidegate_proto::v1::JobReport;
use tidegate_proto::v1::job_report::Phase;

/// The agent's last change: [`STARTED`], [`REVOKED`] or [`ELSEWHERE`].
pub(super) const RUN: &str = "tidegate/run";
pub(super) const STARTED: &str = "started";
pub(super) const REVOKED: &str = "revoked";
pub(super) const ELSEWHERE: &str = "elsewhere";
/// Keeps a Job in the reports after `kubectl delete cronjob --cascade=orphan` has removed its owner.
pub(super) const CRON_JOB: &str = "tidegate/cron-job";
const SCHEDULED: &str = "batch.kubernetes.io/cronjob-scheduled-timestamp";
const INSTANTIATE: &str = "cronjob.kubernetes.io/instantiate";
const KUEUE_LABEL: &str = "kueue.x-k8s.io/queue-name";
const BUILT_IN_CONTROLLER: &str = "kubernetes.io/job-controller";

/// A write to a Job, the most urgent first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum JobChange {
    /// Suspends it, and refuses every later start.
    Suspend,
    Start,
    DeleteUnstarted,
    /// Notes that another cluster has the run. The Job can still be started.
    MarkGrantedElsewhere,
}

/// One cluster's copy of a run.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Job {
    pub namespace: String,
    pub report: JobReport,
    /// Empty if it belongs to none.
    pub(super) cron_job: String,
    /// The term of the agent's last write, or 0.
    pub(super) term: u64,
    pub(super) has_manual_selector: bool,
    /// The value of [`RUN`].
    mark: String,
    is_suspended: bool,
    is_deleted: bool,
}

impl Job {
    pub(super) fn of(raw: &Value) -> Self {
        let metadata = &raw["metadata"];
        let annotations = &metadata["annotations"];
        let owner = items(&metadata["ownerReferences"]).find(|owner| owner["kind"] == "CronJob");
        let end = condition(raw, "Complete").or_else(|| condition(raw, "Failed"));
        let report = JobReport {
            name: text(&metadata["name"]),
            uid: text(&metadata["uid"]),
            phase: phase(raw).into(),
            scheduled_ms: if annotations[INSTANTIATE] == "manual" { None } else { unix_ms(&annotations[SCHEDULED]) },
            created_ms: unix_ms(&metadata["creationTimestamp"]).unwrap_or(0),
            started_ms: unix_ms(&raw["status"]["startTime"]),
            finished_ms: end.and_then(|end| unix_ms(&end["lastTransitionTime"])),
            other_queue: other_queue(raw),
            parallelism: parallelism(raw),
            is_idle: false,
            is_only_edited: phase(raw) == Phase::Suspended && !has_sign_of_start(raw),
        };
        Self {
            namespace: text(&metadata["namespace"]),
            report,
            cron_job: text(owner.map_or(&annotations[CRON_JOB], |owner| &owner["name"])),
            term: text(&annotations[TERM]).parse().unwrap_or(0),
            has_manual_selector: raw["spec"]["manualSelector"].as_bool().unwrap_or(false),
            mark: text(&annotations[RUN]),
            is_suspended: is_suspended(raw),
            is_deleted: metadata["deletionTimestamp"].is_string(),
        }
    }

    /// `NAMESPACE/NAME`, which is the same for all copies of a run.
    #[must_use]
    pub fn run_name(&self) -> String {
        format!("{}/{}", self.namespace, self.report.name)
    }

    /// Whether it may ever have had pods.
    #[must_use]
    pub fn has_started(&self) -> bool {
        !matches!(self.report.phase(), Phase::Unstarted | Phase::Withdrawn)
    }

    /// Whether it waits for Tidegate, and no other cluster is known to have its run.
    #[must_use]
    pub fn is_waiting(&self) -> bool {
        self.needs(JobChange::Start) && self.mark != ELSEWHERE
    }

    /// Whether the run would be late without another copy. Unlike [`Self::is_waiting`], it includes an edited Job.
    #[must_use]
    pub fn is_pending(&self) -> bool {
        self.is_waiting() || (self.report.is_only_edited && self.mark != ELSEWHERE)
    }

    /// Whether more than an edit shows that it started.
    #[must_use]
    pub fn has_run(&self) -> bool {
        self.has_started() && !self.report.is_only_edited
    }

    /// Whether the change is permitted, and has not been made yet. The model check of `tidegate-runs` assumes that this
    /// permits no more than its `Action::applies_to`.
    #[must_use]
    pub fn needs(&self, change: JobChange) -> bool {
        if self.is_deleted || !self.report.other_queue.is_empty() {
            return false;
        }
        let phase = self.report.phase();
        match change {
            JobChange::Suspend => phase == Phase::Unstarted || (phase == Phase::Running && !self.is_suspended),
            JobChange::Start => phase == Phase::Unstarted,
            JobChange::DeleteUnstarted => !self.has_started(),
            JobChange::MarkGrantedElsewhere => self.is_waiting(),
        }
    }

    /// The Job as it is reported after its deletion. `None` if it was interrupted, because its pods may outlive it.
    pub(super) fn into_deleted(mut self) -> Option<Self> {
        if self.cron_job.is_empty() || matches!(self.report.phase(), Phase::Running | Phase::Suspended) {
            return None;
        }
        if !self.has_started() {
            self.report.set_phase(Phase::Withdrawn);
        }
        self.is_deleted = true;
        Some(self)
    }
}

impl Projection for Job {
    type Raw = Value;
    const KIND: Kind = Kind::new("batch", "v1", "jobs");

    fn project(raw: Value) -> Entry<Self> {
        let job = Self::of(&raw);
        let resource_version = text(&raw["metadata"]["resourceVersion"]);
        Entry { key: job.report.name.clone(), group: job.cron_job.clone(), resource_version, value: job }
    }
}

fn phase(job: &Value) -> Phase {
    let metadata = &job["metadata"];
    let is_deleted = metadata["deletionTimestamp"].is_string();
    // A deletion that waits for finalizers raises the generation too.
    let has_first_spec = metadata["generation"].as_u64() == Some(1 + u64::from(is_deleted));
    let mark = &metadata["annotations"][RUN];
    if condition(job, "Complete").is_some() {
        Phase::Succeeded
    } else if condition(job, "Failed").is_some() {
        Phase::Failed
    } else if !is_suspended(job) || has_pods(job) {
        Phase::Running
    } else if !has_first_spec || has_sign_of_start(job) {
        Phase::Suspended
    } else if is_deleted || *mark == REVOKED {
        Phase::Withdrawn
    } else {
        Phase::Unstarted
    }
}

fn has_sign_of_start(job: &Value) -> bool {
    let has_ended_pods = ["succeeded", "failed"].into_iter().any(|field| job["status"][field].as_u64() > Some(0));
    has_ended_pods || job["metadata"]["annotations"][RUN] == STARTED || job["status"]["startTime"].is_string()
}

/// A pod leaves `active` as soon as it is deleted, but may work until its grace period ends.
fn has_pods(job: &Value) -> bool {
    let count = |field: &str| job["status"][field].as_u64().unwrap_or(0);
    count("active") > 0 || count("terminating") > 0
}

fn condition<'a>(job: &'a Value, name: &str) -> Option<&'a Value> {
    items(&job["status"]["conditions"]).find(|found| found["type"] == name && found["status"] == "True")
}

fn unix_ms(time: &Value) -> Option<i64> {
    time.as_str()?.parse().ok().map(Timestamp::as_millisecond)
}

/// `spec.suspend` of a Job, a Job template or a CronJob.
pub(super) fn is_suspended(object: &Value) -> bool {
    object["spec"]["suspend"].as_bool().unwrap_or(false)
}

/// The most pods that a Job, or one of this template, runs at once.
pub(super) fn parallelism(job: &Value) -> u32 {
    let completions = job["spec"]["completions"].as_u64().unwrap_or(u64::MAX);
    saturate(job["spec"]["parallelism"].as_u64().unwrap_or(1).min(completions))
}

/// The setting that gives a Job or a Job template to another queue. Empty if there is none.
pub(super) fn other_queue(job: &Value) -> String {
    if let Some(queue) = job["metadata"]["labels"][KUEUE_LABEL].as_str() {
        return format!("{KUEUE_LABEL}={queue}");
    }
    let manager = job["spec"]["managedBy"].as_str().filter(|manager| *manager != BUILT_IN_CONTROLLER);
    manager.map(|manager| format!("managedBy={manager}")).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::JobChange::{DeleteUnstarted, MarkGrantedElsewhere, Start, Suspend};
    use super::*;
    use serde_json::json;

    /// A new copy with further fields. Suspension is specified in <https://www.kubernetes.dev/resources/keps/2232/>.
    fn job(fields: &Value) -> Job {
        let metadata = json!({"generation": 1, "ownerReferences": [{"kind": "CronJob", "name": "monthly"}]});
        let mut raw = json!({"metadata": metadata, "spec": {"suspend": true}});
        for (section, values) in fields.as_object().unwrap() {
            for (key, value) in values.as_object().unwrap() {
                raw[section][key] = value.clone();
            }
        }
        Job::of(&raw)
    }

    fn annotated(annotations: &Value) -> Value {
        json!({"metadata": {"annotations": annotations}})
    }

    fn ended(kind: &str) -> Value {
        json!({"spec": {"suspend": false}, "status": {"conditions": [{"type": kind, "status": "True"}]}})
    }

    #[test]
    fn each_phase_permits_only_its_changes() {
        let all = [Suspend, Start, DeleteUnstarted, MarkGrantedElsewhere];
        let time = "2027-01-01T00:00:00Z";
        for (fields, phase, changes) in [
            (json!({}), Phase::Unstarted, all.to_vec()),
            (json!({"spec": {"managedBy": BUILT_IN_CONTROLLER}}), Phase::Unstarted, all.to_vec()),
            (json!({"spec": {"managedBy": "kueue.x-k8s.io/multikueue"}}), Phase::Unstarted, vec![]),
            (json!({"metadata": {"labels": {KUEUE_LABEL: "main"}}}), Phase::Unstarted, vec![]),
            (annotated(&json!({RUN: ELSEWHERE})), Phase::Unstarted, vec![Suspend, Start, DeleteUnstarted]),
            (annotated(&json!({RUN: REVOKED})), Phase::Withdrawn, vec![DeleteUnstarted]),
            (json!({"metadata": {"generation": 2, "deletionTimestamp": time}}), Phase::Withdrawn, vec![]),
            (json!({"spec": {"suspend": false}}), Phase::Running, vec![Suspend]),
            (json!({"status": {"active": 1}}), Phase::Running, vec![]),
            (json!({"status": {"terminating": 1}}), Phase::Running, vec![]),
            (annotated(&json!({RUN: STARTED})), Phase::Suspended, vec![]),
            (json!({"metadata": {"generation": 3}}), Phase::Suspended, vec![]),
            (json!({"status": {"startTime": time}}), Phase::Suspended, vec![]),
            (ended("Complete"), Phase::Succeeded, vec![]),
            (ended("Failed"), Phase::Failed, vec![]),
        ] {
            let job = job(&fields);
            let needed: Vec<JobChange> = all.into_iter().filter(|change| job.needs(*change)).collect();
            assert_eq!((job.report.phase(), needed), (phase, changes), "{fields}");
        }
    }

    #[test]
    fn scheduled_time_is_an_instant_and_a_manual_job_has_none() {
        let mut annotations = json!({SCHEDULED: "1970-01-01T01:01:00+01:00"});
        assert_eq!(job(&annotated(&annotations)).report.scheduled_ms, Some(60_000));
        annotations[INSTANTIATE] = json!("manual");
        assert_eq!(job(&annotated(&annotations)).report.scheduled_ms, None);
    }

    #[test]
    fn edit_is_told_from_a_known_start() {
        assert!(job(&json!({"metadata": {"generation": 2}})).report.is_only_edited);
        assert!(!job(&json!({"metadata": {"generation": 3}, "status": {"failed": 1}})).report.is_only_edited);
    }

    #[test]
    fn edited_job_is_still_pending_and_has_not_run() {
        let edited = job(&json!({"metadata": {"generation": 2}}));
        assert!(edited.is_pending() && !edited.has_run());
        let elsewhere = job(&json!({"metadata": {"generation": 2, "annotations": {RUN: ELSEWHERE}}}));
        assert!(!elsewhere.is_pending() && !elsewhere.has_run());
        let stopped = job(&json!({"metadata": {"generation": 3}, "status": {"failed": 1}}));
        assert!(!stopped.is_pending() && stopped.has_run());
    }

    #[test]
    fn orphaned_job_keeps_its_cron_job() {
        assert_eq!(Job::of(&annotated(&json!({CRON_JOB: "monthly"}))).cron_job, "monthly");
    }

    #[test]
    fn deletion_is_evidence_only_for_an_unstarted_or_finished_job() {
        let after_deletion = |fields: &Value| job(fields).into_deleted().map(|job| job.report.phase());
        assert_eq!(after_deletion(&json!({})), Some(Phase::Withdrawn));
        assert_eq!(after_deletion(&ended("Complete")), Some(Phase::Succeeded));
        assert_eq!(after_deletion(&json!({"spec": {"suspend": false}})), None);
    }
}
