//! The steps that both kinds of restore share: checks, retiring old claims, and choosing nodes for new ones.

use super::api::{Result, StepError, fail};
use super::unmount::fence_step;
use super::{Context, done, running};
use crate::claims::{Claim, SELECTED_NODE};
use crate::mounts::Mounts;
use serde_json::json;
use std::time::Duration;
use tidegate_proto::v1::{FenceStep, RestoreTask, TaskReport, VolumeClaim, VolumeOrder};

/// An annotation on a volume whose claim was replaced: the name of that restore.
const RETIRED: &str = "tidegate/retired";

/// One pass of a restore.
pub(super) struct Restore<'a> {
    pub(super) context: &'a Context,
    pub(super) order: &'a VolumeOrder,
    pub(super) task: &'a RestoreTask,
    mounts: &'a Mounts,
    stopped: bool,
    /// The time since this agent received the task.
    pub(super) age: Duration,
}

impl Context {
    pub(super) async fn restore(
        &self,
        order: &VolumeOrder,
        task: &RestoreTask,
        mounts: &Mounts,
        stopped: bool,
        age: Duration,
    ) -> Result<TaskReport> {
        if task.claims.is_empty() {
            return fail(format!("backup {} lists no claims: take a new backup", task.backup));
        }
        for VolumeClaim { name, storage_class, .. } in &task.claims {
            if !mounts.contains(name) {
                return fail(format!("{self} does not mount claim {name} in this cluster: deploy the same manifest"));
            } else if self.storage.class(storage_class).is_none_or(|class| class.is_in_tree()) {
                return fail(format!(
                    "this cluster has no StorageClass `{storage_class}` with a CSI provisioner for claim {name}: create it"
                ));
            }
        }
        let restore = Restore { context: self, order, task, mounts, stopped, age };
        if task.snapshots { restore.with_snapshots().await } else { restore.with_velero().await }
    }
}

impl Restore<'_> {
    pub(super) fn includes(&self, claim: &str) -> bool {
        self.task.claims.iter().any(|wanted| wanted.name == claim)
    }

    /// The workload's claims: those whose `label` names this restore, and the others. The others have old data, also
    /// if the backup has no claim of their name.
    pub(super) async fn claims(&self, label: &str) -> Result<(Vec<Claim>, Vec<Claim>)> {
        let claims = self.context.read_claims(self.mounts).await?.into_iter();
        Ok(claims.partition(|claim| claim.has_label(label, &self.task.name)))
    }

    /// Deletes claims, but keeps their volumes. Returns what the restore must wait for, if anything.
    pub(super) async fn retire(&self, old: &[Claim]) -> Result<Option<TaskReport>> {
        let context = self.context;
        if !self.stopped {
            let fix = "delete any that stay";
            return Ok(Some(running(format!("waiting until {context} has no pods in this cluster: {fix}"))));
        }
        // A pod from before the cluster was closed may be Pending, and would mount the restored volume (rule 19).
        if fence_step(self.order) != FenceStep::Unspecified
            && let Some(pod) = context.mounting_pods(self.order, self.mounts).await?.first()
        {
            return Ok(Some(running(format!("waiting until pod {} no longer mounts claim {}", pod.name, pod.claim))));
        }
        for claim in old.iter().filter(|claim| !claim.deleting) {
            if !claim.volume.is_empty() {
                let patch = json!({
                    "metadata": {"annotations": {RETIRED: self.task.name}},
                    "spec": {"persistentVolumeReclaimPolicy": "Retain"},
                });
                match context.volumes_api().patch(&claim.volume, &patch).await {
                    // The claim has lost its volume, or names one that never existed.
                    Err(StepError::Outdated) if !claim.bound => {}
                    result => drop(result?),
                }
            }
            context.claims_api().delete(&claim.name, &claim.version).await?;
            tracing::info!(workload = %context, claim.name, claim.volume, "deleted a claim and retained its volume");
        }
        Ok(old.first().map(|claim| {
            running(format!("waiting until the old claim {} is gone: delete any pod that still uses it", claim.name))
        }))
    }

    /// Gives a node to the claims that are not provisioned without one. Returns what the restore must wait for, if
    /// anything.
    pub(super) async fn select_nodes(&self, claims: &[Claim]) -> Result<Option<TaskReport>> {
        let context = self.context;
        let waits = |claim: &Claim| context.storage.class(&claim.class).is_some_and(|class| class.waits_for_consumer);
        let needs_node = |claim: &Claim| !claim.bound && claim.selected_node.is_empty() && waits(claim);
        if !claims.iter().any(needs_node) {
            return Ok(None);
        }
        let mut nodes = context.nodes_to_select(self.order, &self.task.claims, !self.task.snapshots);
        rotate_for(&context.to_string(), &mut nodes);
        // Each choice is noted in this copy, so that the other claims of the same pod follow it.
        let mut claims = claims.to_vec();
        for index in 0..claims.len() {
            let claim = &claims[index];
            if !needs_node(claim) {
                continue;
            }
            let Some(node) = choose_node(claim, &claims, self.mounts, &nodes).cloned() else {
                let fix = "add a node, and check that the agent may list nodes and pods";
                return Ok(Some(running(format!("waiting for a ready node that fits the pods of {context}: {fix}"))));
            };
            let metadata = json!({"resourceVersion": claim.version, "annotations": {SELECTED_NODE: node}});
            context.claims_api().patch(&claim.name, &json!({"metadata": metadata})).await?;
            claims[index].selected_node = node;
        }
        Ok(None)
    }

    /// The result once the data has been copied into `claims`.
    pub(super) fn finish(&self, claims: &[Claim]) -> TaskReport {
        let has_volume = |claim: &Claim| claim.bound && !claim.deleting && !self.context.storage.awaits_volume(claim);
        let is_bound = |name: &str| claims.iter().any(|claim| claim.name == name && has_volume(claim));
        match self.task.claims.iter().find(|wanted| !is_bound(&wanted.name)) {
            Some(VolumeClaim { name, .. }) => {
                let fix = format!("see `kubectl -n {} describe pvc {name}`", self.context.namespace);
                running(format!("waiting until claim {name} is bound: {fix}"))
            }
            None => done(claims.iter().map(|claim| self.context.storage.report(claim, self.mounts)).collect()),
        }
    }
}

/// Lets each workload begin at another node. By default Velero runs one download at a time on a node, and after an
/// outage all workloads are restored at once.
fn rotate_for(workload: &str, nodes: &mut [String]) {
    let sum: usize = workload.bytes().map(usize::from).sum();
    let first = sum.checked_rem(nodes.len()).unwrap_or(0);
    nodes.rotate_left(first);
}

/// The claims of one pod get the same node, and the pods of a StatefulSet are spread over `nodes`.
fn choose_node<'a>(claim: &Claim, all: &'a [Claim], mounts: &Mounts, nodes: &'a [String]) -> Option<&'a String> {
    let ordinal = |claim: &Claim| mounts.ordinal(&claim.name).unwrap_or(0);
    let sibling = all.iter().find(|other| ordinal(other) == ordinal(claim) && !other.selected_node.is_empty());
    if let Some(sibling) = sibling {
        return Some(&sibling.selected_node);
    }
    let index = ordinal(claim).checked_rem(nodes.len())?;
    nodes.get(index)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn workloads_begin_at_different_nodes() {
        let first = |workload: &str| {
            let mut nodes = ["a", "b"].map(String::from);
            rotate_for(workload, &mut nodes);
            nodes[0].clone()
        };
        assert_ne!(first("pay/db1"), first("pay/db2"));
        rotate_for("pay/db1", &mut []);
    }

    #[test]
    fn claims_of_one_pod_share_a_node_and_pods_are_spread() {
        let templates = ["data", "log"].map(|name| json!({"metadata": {"name": name}}));
        let mounts = Mounts::of("db", &json!({"volumeClaimTemplates": templates}));
        let claim = |name: &str, node: &str| {
            Claim::of(&json!({"metadata": {"name": name, "annotations": {SELECTED_NODE: node}}}))
        };
        let (placed, nodes) = ([claim("data-db-0", "full")], ["a", "b"].map(String::from));
        let node = |name, nodes| choose_node(&claim(name, ""), &placed, &mounts, nodes).map(String::as_str);
        assert_eq!(node("log-db-0", &nodes), Some("full"));
        assert_eq!([node("log-db-1", &nodes), node("log-db-2", &nodes)], [Some("b"), Some("a")]);
        assert_eq!(node("log-db-1", &[]), None);
    }
}
