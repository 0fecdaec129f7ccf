//! Lists a cluster's pods, and ends those of Jobs.

use crate::clock::ticks;
use crate::kubernetes::FakeNodes;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::api::{ListParams, Patch, PatchParams};
use kube::{Api, ResourceExt};
use serde_json::json;
use std::time::Duration;

/// The CronJob starts a run every minute, so most evacuations of its cluster meet one.
const RUN_LENGTH: SignedDuration = SignedDuration::from_secs(40);
const JOB_LABEL: &str = "batch.kubernetes.io/job-name";

pub(super) fn is_of_job(pod: &Pod) -> bool {
    pod.labels().contains_key(JOB_LABEL)
}

pub(super) async fn running_pods(pods: &Api<Pod>) -> Vec<Pod> {
    let listed = pods.list(&ListParams::default().fields("status.phase=Running")).await;
    listed.map(|list| list.items).unwrap_or_default()
}

/// Stands in for the containers of the Jobs, which fake nodes do not run.
pub(super) async fn finish_runs(pods: Api<Pod>) {
    let succeed = Patch::Merge(json!({"metadata": {"annotations": {(FakeNodes::SUCCEED_ANNOTATION): "true"}}}));
    let mut ticks = ticks(Duration::from_secs(2));
    loop {
        ticks.tick().await;
        for pod in running_pods(&pods).await {
            let is_due = pod.creation_timestamp().is_some_and(|at| Timestamp::now().duration_since(at.0) > RUN_LENGTH);
            if is_due && is_of_job(&pod) {
                // A patch that fails is repeated at the next tick.
                let _ = pods.patch(&pod.name_any(), &PatchParams::default(), &succeed).await;
            }
        }
    }
}
