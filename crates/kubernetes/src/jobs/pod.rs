//! The unfinished pods of Jobs.
//!
//! They are found by their labels, which outlast both `kubectl delete job --cascade=orphan` and a restart of the agent.
//! Kubernetes does not label the pods of a Job with `manualSelector`, so those are not seen.

use crate::cluster::Cluster;
use crate::object::{Entry, Projection, items, text};
use crate::pods::Pod;
use crate::watch::{Source, Watch};
use serde_json::Value;
use std::sync::Arc;

const JOB_NAME: &str = "batch.kubernetes.io/job-name";
const JOB_UID: &str = "batch.kubernetes.io/controller-uid";

/// Grouped by the UID of its Job.
#[derive(Debug, PartialEq)]
pub(super) struct JobPod {
    pub(super) job_name: String,
    pub(super) job_uid: String,
    pub(super) is_working: bool,
}

pub(super) fn watch(cluster: &Cluster, namespace: &str) -> Watch<JobPod> {
    let mut source = Source::new(Pod::KIND, Some(namespace), |raw: Value| project(&raw));
    source.field_selector = Pod::FIELD_SELECTOR;
    source.label_selector = Some(JOB_UID.to_owned());
    // A large run changes thousands of pods. The periodic pass is soon enough, and a change of the Job starts one.
    source.is_urgent = |_| false;
    Watch::start_from(cluster.client.kube.clone(), source, Arc::clone(&cluster.changed))
}

fn project(raw: &Value) -> Entry<JobPod> {
    let metadata = &raw["metadata"];
    let status = &raw["status"];
    let is_initialising = items(&status["initContainerStatuses"]).any(|init| init["state"]["running"].is_object());
    let pod = JobPod {
        job_name: text(&metadata["labels"][JOB_NAME]),
        job_uid: text(&metadata["labels"][JOB_UID]),
        is_working: is_initialising || status["phase"] == "Running",
    };
    let resource_version = text(&metadata["resourceVersion"]);
    Entry { key: text(&metadata["name"]), group: pod.job_uid.clone(), resource_version, value: pod }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn pod_without_an_owner_names_its_job_and_works_once_a_container_runs() {
        for (status, is_working) in [
            (json!({"phase": "Pending"}), false),
            (json!({"phase": "Pending", "initContainerStatuses": [{"state": {"running": {}}}]}), true),
            (json!({"phase": "Running"}), true),
        ] {
            let raw = json!({"metadata": {"labels": {JOB_NAME: "may", JOB_UID: "u1"}}, "status": status});
            assert_eq!(project(&raw).value, JobPod { job_name: "may".into(), job_uid: "u1".into(), is_working });
        }
    }
}
