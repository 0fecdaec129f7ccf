//! Pods, grouped by workload, and their counts.

pub(crate) mod holders;

use crate::addresses::{PodId, stable_hash};
use crate::kinds::ScalableKind;
use crate::object::{Condition, Entry, Kind, Meta, Object, Projection, is_true};
use crate::resources::{PodSpec, Requirements, Resources};
use crate::store::Group;
use k8s_openapi::jiff::Timestamp;
use serde::Deserialize;
use std::collections::BTreeSet;
use std::net::IpAddr;

/// A crashing container is in `CrashLoopBackOff` only between attempts; after this many restarts it always counts.
const CRASH_RESTARTS: u32 = 3;

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct RawStatus {
    phase: String,
    #[serde(rename = "podIPs")]
    pod_ips: Vec<RawIp>,
    conditions: Vec<Condition>,
    container_statuses: Vec<RawContainer>,
    init_container_statuses: Vec<RawContainer>,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default)]
struct RawIp {
    ip: String,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct RawContainer {
    name: String,
    ready: bool,
    restart_count: u32,
    state: RawState,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default)]
struct RawState {
    waiting: RawWaiting,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default)]
struct RawWaiting {
    reason: String,
}

/// Why the named container does not start.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum StartFailure {
    Image(String),
    Config(String),
    Crash(String),
}

impl RawContainer {
    fn failure(&self) -> Option<StartFailure> {
        let failure = match self.state.waiting.reason.as_str() {
            "ErrImagePull" | "ImagePullBackOff" | "InvalidImageName" | "ErrImageNeverPull" => StartFailure::Image,
            "CreateContainerConfigError" | "CreateContainerError" => StartFailure::Config,
            "CrashLoopBackOff" | "RunContainerError" => StartFailure::Crash,
            _ if !self.ready && self.restart_count >= CRASH_RESTARTS => StartFailure::Crash,
            _ => return None,
        };
        Some(failure(self.name.clone()))
    }
}

/// A pod that has not finished.
#[derive(Debug, PartialEq)]
pub(crate) struct Pod {
    pub(crate) id: PodId,
    pub(crate) ips: Box<[IpAddr]>,
    /// Its addresses are those of its node, and other pods share them.
    pub(crate) host_network: bool,
    /// In RFC 3339 and UTC, so that texts sort by time.
    pub(crate) created: Box<str>,
    /// Empty until it is bound.
    pub(crate) node: String,
    pub(crate) requests: Resources,
    /// In phase Running, and not terminating.
    active: bool,
    pub(crate) ready: bool,
    pub(crate) terminating: bool,
    pub(crate) unschedulable: bool,
    failure: Option<StartFailure>,
}

pub(crate) fn group(kind: &ScalableKind, namespace: &str, workload: &str) -> String {
    format!("{kind}/{namespace}/{workload}")
}

/// The sorted names of the workloads besides `own` that have scheduled pods in `namespace`. Pods that belong to no
/// Deployment or StatefulSet have the empty name.
pub(crate) fn other_owners(pods: &crate::store::Store<Pod>, namespace: &str, own: &str) -> Vec<String> {
    let mut names = BTreeSet::new();
    pods.for_each_group(|group, pods| {
        let mut parts = group.rsplit('/');
        let name = parts.next().unwrap_or_default();
        if group != own && parts.next() == Some(namespace) && pods.items.values().any(|pod| !pod.node.is_empty()) {
            names.insert(name.to_owned());
        }
    });
    names.into_iter().collect()
}

/// The sorted nodes of the pods that are running and not terminating.
pub(crate) fn active_nodes(pods: &Group<Pod>) -> Vec<String> {
    let nodes: BTreeSet<_> = pods.items.values().filter(|pod| pod.active).map(|pod| &pod.node).collect();
    nodes.into_iter().cloned().collect()
}

/// The name of the pod's Deployment, taken from its ReplicaSet's name, which is `DEPLOYMENT-HASH`. Matching the
/// Deployment's selector instead would lose the pods that remain after the Deployment has been deleted.
fn deployment_of(pod: &Meta) -> Option<&str> {
    let replica_set = pod.owner_references.iter().find(|owner| owner.kind == "ReplicaSet")?;
    let hash = pod.labels.get("pod-template-hash")?;
    let without_hash = replica_set.name.strip_suffix(hash.as_str())?;
    without_hash.strip_suffix('-')
}

/// The [`group`] of the pod's StatefulSet or Deployment.
pub(crate) fn workload_group(pod: &Meta) -> String {
    match pod.owner_references.iter().find(|owner| owner.kind == "StatefulSet") {
        Some(owner) => group(&ScalableKind::StatefulSet, &pod.namespace, &owner.name),
        None => group(&ScalableKind::Deployment, &pod.namespace, deployment_of(pod).unwrap_or_default()),
    }
}

impl Projection for Pod {
    type Raw = Object<PodSpec, RawStatus>;
    const KIND: Kind = Kind::new("", "v1", "pods");
    const FIELD_SELECTOR: Option<&'static str> = Some("status.phase!=Succeeded,status.phase!=Failed");

    fn project(Object { metadata, spec, status }: Self::Raw) -> Entry<Self> {
        let terminating = metadata.deletion_timestamp.is_some();
        let mut containers = status.init_container_statuses.iter().chain(&status.container_statuses);
        let unschedulable = status.conditions.iter().any(|c| c.name == "PodScheduled" && c.reason == "Unschedulable");
        let pod = Self {
            id: stable_hash(&metadata.uid),
            ips: status.pod_ips.iter().filter_map(|entry| entry.ip.parse().ok()).collect(),
            host_network: spec.host_network,
            created: metadata.creation_timestamp.as_deref().unwrap_or_default().into(),
            requests: spec.total(Requirements::requests),
            active: !terminating && status.phase == "Running",
            ready: !terminating && is_true(&status.conditions, "Ready"),
            terminating,
            unschedulable: unschedulable && !terminating && spec.node_name.is_empty(),
            failure: if terminating { None } else { containers.find_map(RawContainer::failure) },
            node: spec.node_name,
        };
        let group = workload_group(&metadata);
        metadata.entry(group, pod)
    }

    /// A pod of no workload, such as a Job's, only takes capacity until it has an address that another may have had.
    fn is_urgent(entry: &Entry<Self>) -> bool {
        let has_workload = !entry.group.ends_with('/');
        has_workload || !entry.value.ips.is_empty()
    }
}

/// The pods of one workload.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct PodCounts {
    revision: u64,
    pub(crate) total: u32,
    pub(crate) ready: u32,
    /// Pods that are bound to a node and have not finished, including terminating ones. Reports call these `running`.
    pub(crate) scheduled: u32,
    pub(crate) unschedulable: u32,
    pub(crate) terminating: u32,
    /// When the newest ready pod was created, in Unix seconds.
    pub(crate) newest_ready: Option<i64>,
    /// The failure that sorts first, so that it does not depend on the pods' order.
    pub(crate) failure: Option<StartFailure>,
}

impl PodCounts {
    pub(crate) fn update(&mut self, pods: &Group<Pod>) {
        if self.revision == pods.revision {
            return;
        }
        let failure = pods.items.values().filter_map(|pod| pod.failure.as_ref()).min().cloned();
        let newest = pods.items.values().filter(|pod| pod.ready).map(|pod| &pod.created).max();
        let newest_ready = newest.and_then(|text| text.parse().ok()).map(Timestamp::as_second);
        *self = Self { revision: pods.revision, failure, newest_ready, ..Self::default() };
        for pod in pods.items.values() {
            self.total += 1;
            self.ready += u32::from(pod.ready);
            self.scheduled += u32::from(!pod.node.is_empty());
            self.unschedulable += u32::from(pod.unschedulable);
            self.terminating += u32::from(pod.terminating);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object::project;
    use crate::store::Store;
    use serde_json::json;

    #[test]
    fn pod_of_a_job_is_urgent_only_once_it_has_an_address() {
        for (kind, addresses, expected) in
            [("Job", json!([]), false), ("Job", json!([{"ip": "10.0.0.1"}]), true), ("StatefulSet", json!([]), true)]
        {
            let metadata = json!({"name": "a", "namespace": "pay", "ownerReferences": [{"kind": kind, "name": "b"}]});
            let entry = project::<Pod>(json!({"metadata": metadata, "spec": {}, "status": {"podIPs": addresses}}));
            assert_eq!(Pod::is_urgent(&entry), expected, "{entry:?}");
        }
    }

    #[test]
    fn pods_are_counted_for_their_own_deployment_only() {
        let ready = json!({"conditions": [{"type": "Ready", "status": "True"}]});
        let pending = json!({"conditions": [{"type": "PodScheduled", "status": "False", "reason": "Unschedulable"}]});
        let crashing = json!({"containerStatuses": [{"name": "app", "restartCount": 4, "state": {"running": {}}}]});
        let store = Store::<Pod>::default();
        for (name, owner, node, deleted, status) in [
            ("a", "api-h1", "n", None, &ready),
            ("b", "api-h1", "n", Some("2026-01-01T00:00:00Z"), &ready),
            ("c", "api-h1", "", None, &pending),
            ("d", "api-h1", "n", None, &crashing),
            ("e", "api-v2-h1", "n", None, &ready),
        ] {
            let metadata = json!({
                "name": name, "namespace": "shop", "deletionTimestamp": deleted, "labels": {"pod-template-hash": "h1"},
                "ownerReferences": [{"kind": "ReplicaSet", "name": owner}],
            });
            store.insert(project(json!({"metadata": metadata, "spec": {"nodeName": node}, "status": status})));
        }
        let mut counts = PodCounts::default();
        store.read("Deployment/shop/api", |pods| counts.update(pods));
        let PodCounts { total, ready, scheduled, unschedulable, terminating, .. } = counts;
        assert_eq!([total, ready, scheduled, unschedulable, terminating], [4, 1, 3, 1, 1]);
        assert_eq!(counts.failure, Some(StartFailure::Crash("app".into())));
    }
}
