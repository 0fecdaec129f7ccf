//! Chooses the nodes for which a restore provisions its volumes.
//!
//! A `WaitForFirstConsumer` class provisions nothing without a node, and no pod may start before the restore ends, so
//! the agent selects one. Velero then runs its download on that node, without the workload's tolerations.
//!
//! A cloud's disk can be attached to any node of its zone. So the download can use an untainted node, or a full one,
//! and the workload's pod mounts the disk on another node later. An autoscaler adds that node once the pod is pending.
//!
//! That holds for disks of AWS, Google and Azure. A StatefulSet's replicas are spread over the zones of the nodes that
//! qualify.
//!
//! Velero 1.18 finds a download's node by the label `kubernetes.io/hostname`, which must equal the node's name.

use super::Context;
use crate::capacity::{Candidate, Fit};
use crate::claims::StorageClass;
use crate::cluster::{Cluster, has_view};
use crate::pods::{Pod, active_nodes};
use crate::watch::Watch;
use std::collections::HashMap;
use std::sync::Arc;
use tidegate_proto::v1::{RestoreNodes, VolumeClaim, VolumeOrder};

/// The drivers whose volumes belong to a zone. Those of an unknown driver may belong to one node.
const ZONAL_DRIVERS: [&str; 4] =
    ["ebs.csi.aws.com", "ebs.csi.eks.amazonaws.com", "pd.csi.storage.gke.io", "disk.csi.azure.com"];
/// Velero's download tolerates only these taints, and only if its node agent does.
const INHERITED_TOLERATIONS: [&str; 2] = ["CriticalAddonsOnly", "kubernetes.azure.com/scalesetpriority"];
/// The label `name` of the pods that start Velero's downloads, and their group in the watch.
const NODE_AGENT: &str = "node-agent";
/// The most nodes in a report.
const REPORTED_MAX: usize = 16;

const NO_NODE: &str = "no ready node fits the pods and the StorageClass; add one";
const ONLY_TAINTED: &str = "the pods fit only on tainted nodes, on which Velero cannot download; add an untainted node \
    that fits them, or for a cloud's disks any untainted node in their zone";
const NO_DOWNLOAD: &str = "Velero can download on no node that fits the pods; run its node agent there, which \
    `velero install --use-node-agent` adds, and leave room for one more pod";
const NEEDS_TOLERATION: &str = "the pods fit only on tainted nodes, so Velero's node agent must tolerate their taints";
const NEEDS_AUTOSCALER: &str =
    "no node fits the pods now, so the autoscaler must add one in the zone of the restored volumes";

pub(super) fn watch_node_agents(cluster: &Cluster) -> Arc<Watch<Pod>> {
    cluster.watch_selected_pods(&cluster.settings.velero_namespace, &format!("name={NODE_AGENT}"), NODE_AGENT)
}

#[derive(Debug, Clone, Copy)]
struct Circumstances<'a> {
    by_velero: bool,
    /// The nodes on which Velero's node agent runs. `None` if they are not known.
    node_agents: Option<&'a [String]>,
    has_zonal_disks: bool,
    node_autoscaling: bool,
}

#[derive(Debug, Default, PartialEq, Eq)]
struct Choice {
    /// Sorted. With a `problem` they are the last resort of a failover.
    nodes: Vec<String>,
    /// Why the restore is expected to fail. Empty if it is not.
    problem: &'static str,
    /// A condition that cannot be checked. Empty if there is none.
    warning: &'static str,
}

fn choose(all: &[Candidate], circumstances: Circumstances<'_>) -> Choice {
    let names = |wanted: &dyn Fn(&Candidate) -> bool| -> Vec<String> {
        all.iter().filter(|node| wanted(node)).map(|node| node.name.clone()).collect()
    };
    let has_agent = |node: &Candidate| circumstances.node_agents.is_none_or(|agents| agents.contains(&node.name));
    let can_download = |node: &Candidate| has_agent(node) && node.has_pod_slot;
    let can_restore = |node: &Candidate| !circumstances.by_velero || (node.taints.is_empty() && can_download(node));
    let shares_zone = |node: &Candidate, fit: Fit| all.iter().any(|other| other.fit == fit && other.zone == node.zone);

    let mut nodes = names(&|node| node.fit == Fit::Fits && can_restore(node));
    if nodes.is_empty() && circumstances.has_zonal_disks {
        nodes = names(&|node| can_restore(node) && shares_zone(node, Fit::Fits));
    }
    if !nodes.is_empty() {
        return Choice { nodes, ..Choice::default() };
    }

    let is_inherited = |taint: &String| INHERITED_TOLERATIONS.contains(&taint.as_str());
    let nodes = names(&|node| node.fit == Fit::Fits && can_download(node) && node.taints.iter().all(is_inherited));
    if !nodes.is_empty() {
        return Choice { nodes, warning: NEEDS_TOLERATION, ..Choice::default() };
    }
    let nodes = names(&|node| node.fit == Fit::Fits && node.taints.is_empty());
    if !nodes.is_empty() {
        return Choice { nodes, problem: NO_DOWNLOAD, ..Choice::default() };
    }
    let nodes = names(&|node| node.fit == Fit::Fits);
    if !nodes.is_empty() {
        return Choice { nodes, problem: ONLY_TAINTED, ..Choice::default() };
    }

    // A full node shows that the workload's node pool has this zone. If the pool has no node, any zone is a guess.
    let is_pool_empty = all.iter().all(|node| node.fit == Fit::Excluded);
    let nodes = names(&|node| can_restore(node) && (is_pool_empty || shares_zone(node, Fit::Full)));
    if !nodes.is_empty() && circumstances.has_zonal_disks && circumstances.node_autoscaling {
        return Choice { nodes, warning: NEEDS_AUTOSCALER, ..Choice::default() };
    }
    Choice { problem: NO_NODE, ..Choice::default() }
}

/// Reorders nodes so that neighbours are in different zones where possible. A StatefulSet's replicas get neighbours, and
/// a disk ties its pod to the zone for good.
fn alternate_zones(nodes: Vec<Candidate>) -> Vec<Candidate> {
    let mut counts: HashMap<Option<String>, usize> = HashMap::new();
    let mut ranked = Vec::new();
    for node in nodes {
        let rank_in_zone = counts.entry(node.zone.clone()).or_default();
        ranked.push(((*rank_in_zone, node.zone.clone()), node));
        *rank_in_zone += 1;
    }
    ranked.sort_by(|(a, _), (b, _)| a.cmp(b));
    ranked.into_iter().map(|(_, node)| node).collect()
}

/// The nodes and the StorageClasses that a restore would have.
struct Destination {
    candidates: Vec<Candidate>,
    classes: Vec<Arc<StorageClass>>,
    node_agents: Option<Vec<String>>,
    node_autoscaling: bool,
}

impl Destination {
    fn choose(&self, by_velero: bool) -> Choice {
        let waiting: Vec<_> = self.classes.iter().filter(|class| class.waits_for_consumer).collect();
        let node_agents = self.node_agents.as_deref();
        if waiting.is_empty() {
            // Velero chooses the node itself.
            let has_no_agent = by_velero && node_agents.is_some_and(<[String]>::is_empty);
            return Choice { problem: if has_no_agent { NO_DOWNLOAD } else { "" }, ..Choice::default() };
        }
        let has_zonal_disks = waiting.iter().all(|class| ZONAL_DRIVERS.contains(&class.provisioner.as_str()));
        let node_autoscaling = self.node_autoscaling;
        choose(&self.candidates, Circumstances { by_velero, node_agents, has_zonal_disks, node_autoscaling })
    }
}

impl Context {
    /// The nodes on which Velero's node agent runs. `None` while they are not known.
    pub(super) fn nodes_with_agent(&self) -> Option<Vec<String>> {
        has_view(&self.node_agents.state()).then(|| self.node_agents.read(NODE_AGENT, active_nodes))
    }

    /// `None` while the nodes or the workload are not known.
    fn destination(&self, order: &VolumeOrder, claims: &[VolumeClaim]) -> Option<Destination> {
        let capacity = self.capacity.load_full()?;
        let workload = self.workload.load_full()?;
        let classes: Vec<_> = claims.iter().filter_map(|claim| self.storage.class(&claim.storage_class)).collect();
        let pod = &workload.template.scheduling;
        let candidates = capacity.candidates(pod, |labels| classes.iter().all(|class| class.allows(labels)));
        let node_agents = self.nodes_with_agent();
        Some(Destination { candidates, classes, node_agents, node_autoscaling: order.node_autoscaling })
    }

    /// The nodes that a restore of `claims` may select, in a fixed order.
    pub(super) fn nodes_to_select(&self, order: &VolumeOrder, claims: &[VolumeClaim], by_velero: bool) -> Vec<String> {
        let Some(destination) = self.destination(order, claims) else { return Vec::new() };
        let names = destination.choose(by_velero).nodes;
        let chosen = destination.candidates.into_iter().filter(|node| names.binary_search(&node.name).is_ok());
        alternate_zones(chosen.collect()).into_iter().map(|node| node.name).collect()
    }

    /// What a restore of the holder's claims would find now.
    pub(super) fn restore_nodes(&self, order: &VolumeOrder) -> Option<RestoreNodes> {
        let destination = self.destination(order, &order.claims)?;
        let fitting = destination.candidates.iter().filter(|node| node.fit == Fit::Fits);
        let by_velero = destination.choose(true);
        Some(RestoreNodes {
            pod_nodes: fitting.take(REPORTED_MAX).map(|node| node.name.clone()).collect(),
            velero_problem: by_velero.problem.to_owned(),
            snapshot_problem: destination.choose(false).problem.to_owned(),
            warning: by_velero.warning.to_owned(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLOUD: Circumstances<'_> =
        Circumstances { by_velero: true, node_agents: None, has_zonal_disks: true, node_autoscaling: true };

    /// The node's zone is the first letter of its name.
    fn node(name: &str, fit: Fit, taints: &[&str]) -> Candidate {
        let taints = taints.iter().map(|taint| (*taint).to_owned()).collect();
        Candidate { name: name.to_owned(), zone: Some(name[..1].to_owned()), taints, fit, has_pod_slot: true }
    }

    #[test]
    fn download_needs_the_node_agent_and_room_for_a_pod() {
        let crowded = Candidate { has_pod_slot: false, ..node("a3", Fit::Full, &[]) };
        let all = [node("a1", Fit::Fits, &[]), node("a2", Fit::Fits, &[]), crowded];
        let with_agent_on = |name: &str| choose(&all, Circumstances { node_agents: Some(&[name.to_owned()]), ..CLOUD });
        assert_eq!(with_agent_on("a2"), Choice { nodes: vec!["a2".into()], ..Choice::default() });
        assert_eq!(
            with_agent_on("a3"),
            Choice { nodes: vec!["a1".into(), "a2".into()], problem: NO_DOWNLOAD, warning: "" }
        );
    }

    #[test]
    fn consecutive_replicas_get_different_zones() {
        let sorted = ["a1", "a2", "a3", "b1", "c1", "c2"].map(|name| node(name, Fit::Fits, &[]));
        let names: Vec<String> = alternate_zones(sorted.into()).into_iter().map(|node| node.name).collect();
        assert_eq!(names, ["a1", "b1", "c1", "a2", "c2", "a3"]);
    }

    #[test]
    fn download_for_a_tainted_node_uses_an_untainted_one_in_its_zone() {
        let all = [node("a1", Fit::Excluded, &[]), node("b1", Fit::Excluded, &[]), node("b2", Fit::Fits, &["db"])];
        assert_eq!(choose(&all, CLOUD), Choice { nodes: vec!["b1".into()], ..Choice::default() });
        assert_eq!(choose(&all, Circumstances { by_velero: false, ..CLOUD }).nodes, ["b2"]);
        let last_resort = Choice { nodes: vec!["b2".into()], problem: ONLY_TAINTED, warning: "" };
        assert_eq!(choose(&all, Circumstances { has_zonal_disks: false, ..CLOUD }), last_resort);
    }

    #[test]
    fn taint_that_velero_can_inherit_is_only_a_warning() {
        let choice = choose(&[node("a1", Fit::Fits, &["CriticalAddonsOnly"])], CLOUD);
        assert_eq!(choice, Choice { nodes: vec!["a1".into()], problem: "", warning: NEEDS_TOLERATION });
    }

    #[test]
    fn node_without_capacity_is_used_only_if_an_autoscaler_can_add_one_beside_it() {
        let all = [node("a1", Fit::Excluded, &[]), node("b1", Fit::Full, &[])];
        assert_eq!(choose(&all, CLOUD), Choice { nodes: vec!["b1".into()], problem: "", warning: NEEDS_AUTOSCALER });
        assert_eq!(choose(&all[..1], CLOUD).nodes, ["a1"]);
        assert_eq!(choose(&all, Circumstances { node_autoscaling: false, ..CLOUD }).problem, NO_NODE);
        assert_eq!(choose(&all, Circumstances { has_zonal_disks: false, ..CLOUD }).problem, NO_NODE);
    }
}
