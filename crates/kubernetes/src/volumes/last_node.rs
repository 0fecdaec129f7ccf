//! Follows which node may have a volume mounted (rule 18 of `tidegate_volumes`).
//!
//! A kubelet lists a volume in its Node's `status.volumesInUse` from before it mounts it until it has unstaged it. That
//! list is lost with a deleted Node, and a kubelet that restarts after a forced detach drops the entry. So the
//! PersistentVolume remembers its *last node*, as `NAME/UID`, until that node has reported the unmount while Ready.

use crate::claims::Volume;
use crate::object::{Condition, Entry, Kind, Object, Projection, is_true};
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::collections::BTreeSet;
use std::sync::Arc;
use tidegate_volumes::marks::LAST_NODE_ANNOTATION;

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct RawStatus {
    conditions: Vec<Condition>,
    volumes_in_use: Vec<String>,
    volumes_attached: Vec<RawAttached>,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default)]
struct RawAttached {
    name: String,
}

/// What a Node says about its volumes.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct NodeVolumes {
    name: String,
    /// `NAME/UID`. A Node that registers again under its name has another.
    id: String,
    is_ready: bool,
    in_use: Vec<String>,
    attached: Vec<String>,
}

impl Projection for NodeVolumes {
    type Raw = Object<IgnoredAny, RawStatus>;
    const KIND: Kind = Kind::new("", "v1", "nodes");

    fn project(Object { metadata, status, .. }: Self::Raw) -> Entry<Self> {
        let node = Self {
            name: metadata.name.clone(),
            id: format!("{}/{}", metadata.name, metadata.uid),
            is_ready: is_true(&status.conditions, "Ready"),
            in_use: status.volumes_in_use,
            attached: status.volumes_attached.into_iter().map(|volume| volume.name).collect(),
        };
        metadata.entry(String::new(), node)
    }
}

/// A claim and its PersistentVolume.
#[derive(Debug)]
pub(super) struct ClaimVolume {
    pub(super) claim: String,
    pub(super) volume: Arc<Volume>,
}

impl ClaimVolume {
    /// The volume's name in a Node's status.
    fn unique_name(&self) -> String {
        format!("kubernetes.io/csi/{}^{}", self.volume.driver, self.volume.handle)
    }

    /// The nodes that list the volume as in use.
    fn users<'a>(&self, nodes: &'a [Arc<NodeVolumes>]) -> Vec<&'a NodeVolumes> {
        let name = self.unique_name();
        nodes.iter().map(|node| &**node).filter(|node| node.in_use.contains(&name)).collect()
    }

    /// The value that the annotation should have now. Empty if no node can have the volume mounted.
    pub(super) fn last_node(&self, nodes: &[Arc<NodeVolumes>]) -> String {
        let name = self.unique_name();
        let users = self.users(nodes);
        // Attaching the volume to a node has ended the access of the previous one.
        if let Some(node) = users.iter().find(|node| node.attached.contains(&name)) {
            return node.id.clone();
        }
        let noted = &self.volume.last_node;
        let has_unmounted = nodes.iter().any(|node| node.id == *noted && node.is_ready && !node.in_use.contains(&name));
        if !noted.is_empty() && !has_unmounted {
            return noted.clone();
        }
        users.first().map(|node| node.id.clone()).unwrap_or_default()
    }

    /// Why no node could ever show the unmount, if there is a reason.
    pub(super) fn unprovable(&self, unattached_drivers: &BTreeSet<String>) -> Option<String> {
        let claim = &self.claim;
        if self.volume.driver.is_empty() || unattached_drivers.contains(&self.volume.driver) {
            return Some(format!(
                "the driver of claim {claim} does not attach volumes, so no node reports its unmount; use csi-gate"
            ));
        }
        self.volume.is_shared.then(|| format!("claim {claim} can be mounted on several nodes; use csi-gate"))
    }

    /// Describes a node that may have the volume mounted, and cannot report otherwise.
    pub(super) fn lost_node(&self, nodes: &[Arc<NodeVolumes>]) -> Option<String> {
        let claim = &self.claim;
        let last = self.last_node(nodes);
        let last_node = nodes.iter().map(|node| &**node).find(|node| node.id == last);
        if let Some(node) = self.users(nodes).into_iter().chain(last_node).find(|node| !node.is_ready) {
            return Some(format!(
                "node {} may have claim {claim} mounted, and is not Ready; repair it, or delete its machine and \
                 its Node",
                node.name
            ));
        }
        if last.is_empty() || last_node.is_some() {
            return None;
        }
        let name = last.split_once('/').map_or(last.as_str(), |(name, _)| name);
        Some(format!(
            "node {name} was deleted while it had claim {claim} mounted; if its machine is off, run `kubectl annotate \
             pv {} {LAST_NODE_ANNOTATION}-`",
            self.volume.name
        ))
    }

    /// Describes a node that may have the volume mounted.
    pub(super) fn mounting_node(&self, nodes: &[Arc<NodeVolumes>]) -> Option<String> {
        self.lost_node(nodes).or_else(|| {
            let node = self.users(nodes).into_iter().next()?;
            Some(format!("node {} has not unmounted claim {}", node.name, self.claim))
        })
    }
}

/// Describes one of the `writer_nodes` that lists none of the volumes. If its entries have another form than expected,
/// their absence later would pass for an unmount.
pub(super) fn unlisted_writer(
    writer_nodes: &[String],
    volumes: &[ClaimVolume],
    nodes: &[Arc<NodeVolumes>],
) -> Option<String> {
    let users: Vec<&NodeVolumes> = volumes.iter().flat_map(|volume| volume.users(nodes)).collect();
    let writer = writer_nodes.iter().find(|writer| users.iter().all(|user| user.name != **writer))?;
    Some(format!(
        "node {writer} runs a pod, but reports none of its volumes in use, so it could not report their unmount"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object::project;
    use serde_json::json;

    const DISK: &str = "kubernetes.io/csi/disk.example^vol-1";

    /// `flags` names what holds for the node: `ready`, `uses` and `attached`.
    fn node(id: &str, flags: &str) -> Arc<NodeVolumes> {
        let (name, uid) = id.split_once('/').unwrap();
        let status = json!({
            "conditions": [{"type": "Ready", "status": if flags.contains("ready") { "True" } else { "Unknown" }}],
            "volumesInUse": [if flags.contains("uses") { DISK } else { "other" }],
            "volumesAttached": [{"name": if flags.contains("attached") { DISK } else { "other" }}],
        });
        let raw = json!({"metadata": {"name": name, "uid": uid}, "spec": {}, "status": status});
        Arc::new(project::<NodeVolumes>(raw).value)
    }

    fn volume_with(last_node: &str, access_mode: &str) -> ClaimVolume {
        let metadata = json!({"name": "pv", "annotations": {LAST_NODE_ANNOTATION: last_node}});
        let spec = json!({"accessModes": [access_mode], "csi": {"driver": "disk.example", "volumeHandle": "vol-1"}});
        let volume = project::<Volume>(json!({"metadata": metadata, "spec": spec})).value;
        ClaimVolume { claim: "data".to_owned(), volume: Arc::new(volume) }
    }

    fn volume(last_node: &str) -> ClaimVolume {
        volume_with(last_node, "ReadWriteOnce")
    }

    #[test]
    fn last_node_stays_until_it_has_unmounted_or_another_has_the_volume_attached() {
        assert_eq!(volume("").last_node(&[node("a/1", "ready uses")]), "a/1");
        let after = |nodes: &[Arc<NodeVolumes>]| volume("a/1").last_node(nodes);
        assert_eq!(after(&[node("a/1", "ready")]), "");
        assert_eq!(after(&[node("a/1", "")]), "a/1");
        assert_eq!(after(&[node("a/2", "ready")]), "a/1");
        assert_eq!(after(&[node("b/1", "ready uses")]), "a/1");
        assert_eq!(after(&[node("b/1", "ready uses attached")]), "b/1");
    }

    #[test]
    fn only_a_ready_node_of_the_same_uid_confirms_the_unmount() {
        let finding = |nodes: &[Arc<NodeVolumes>]| volume("a/1").mounting_node(nodes).unwrap_or_default();
        assert_eq!(finding(&[node("a/1", "ready")]), "");
        assert_eq!(finding(&[node("a/1", "ready uses")]), "node a has not unmounted claim data");
        assert!(finding(&[node("a/1", "")]).contains("node a may have claim data mounted, and is not Ready"));
        assert!(finding(&[node("a/1", "ready"), node("b/1", "uses")]).contains("node b may have"));
        assert!(finding(&[node("a/2", "ready")]).starts_with("node a was deleted"));
        assert!(finding(&[]).ends_with("`kubectl annotate pv pv tidegate/last-node-`"));
    }

    #[test]
    fn volume_must_be_attached_to_one_node_and_listed_there() {
        let unattached = BTreeSet::from(["disk.example".to_owned()]);
        assert!(volume("").unprovable(&unattached).unwrap().contains("does not attach"));
        assert!(volume_with("", "ReadOnlyMany").unprovable(&BTreeSet::new()).unwrap().contains("several nodes"));
        assert_eq!(volume_with("", "ReadWriteOncePod").unprovable(&BTreeSet::new()), None);

        let unlisted = |flags: &str| unlisted_writer(&["a".to_owned()], &[volume("")], &[node("a/1", flags)]);
        assert_eq!(unlisted("ready uses"), None);
        assert!(unlisted("ready").unwrap().starts_with("node a runs a pod"));
    }
}
