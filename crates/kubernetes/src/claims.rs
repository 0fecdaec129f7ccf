//! PersistentVolumeClaims, and their volumes and classes.

use crate::cluster::Cluster;
use crate::mounts::Mounts;
use crate::object::{Entry, Kind, Labels, Projection, items, parse, text};
use crate::resources::millis;
use crate::store::ListState;
use crate::watch::Watch;
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::Arc;
use tidegate_proto::v1::VolumeClaim;
use tidegate_volumes::marks::{EPOCH_ANNOTATION, LAST_NODE_ANNOTATION, REPLACES_ANNOTATION, WORKLOAD_LABEL};

/// Tells a `WaitForFirstConsumer` class where to provision. Normally the scheduler sets it.
pub(crate) const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";
const NO_PROVISIONER: &str = "kubernetes.io/no-provisioner";
/// The start of the names of Kubernetes' own provisioners.
const IN_TREE_PREFIX: &str = "kubernetes.io/";

fn entry<T>(raw: &Value, group: &str, value: T) -> Entry<T> {
    let key = text(&raw["metadata"]["name"]);
    let resource_version = text(&raw["metadata"]["resourceVersion"]);
    Entry { key, group: group.to_owned(), resource_version, value }
}

#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Claim {
    pub(crate) name: String,
    pub(crate) version: String,
    pub(crate) labels: Labels,
    /// `None` if the annotation is missing or malformed.
    pub(crate) epoch: Option<u64>,
    pub(crate) selected_node: String,
    pub(crate) volume: String,
    pub(crate) class: String,
    pub(crate) bound: bool,
    pub(crate) deleting: bool,
    bytes: u64,
    block: bool,
    access_modes: Vec<String>,
    replaces: String,
}

impl Claim {
    pub(crate) fn of(raw: &Value) -> Self {
        let metadata = &raw["metadata"];
        let spec = &raw["spec"];
        let status = &raw["status"];
        let size = status["capacity"]["storage"].as_str().or(spec["resources"]["requests"]["storage"].as_str());
        Self {
            name: text(&metadata["name"]),
            version: text(&metadata["resourceVersion"]),
            labels: parse(&metadata["labels"]),
            epoch: text(&metadata["annotations"][EPOCH_ANNOTATION]).parse().ok(),
            selected_node: text(&metadata["annotations"][SELECTED_NODE]),
            volume: text(&spec["volumeName"]),
            class: text(&spec["storageClassName"]),
            bound: status["phase"] == "Bound",
            deleting: metadata["deletionTimestamp"].is_string(),
            bytes: size.map_or(0, |size| millis(size).div_ceil(1000)),
            block: spec["volumeMode"] == "Block",
            access_modes: parse(&spec["accessModes"]),
            replaces: text(&metadata["annotations"][REPLACES_ANNOTATION]),
        }
    }

    pub(crate) fn has_label(&self, key: &str, value: &str) -> bool {
        self.labels.get(key).is_some_and(|found| found == value)
    }

    /// The workload that manages this claim, unless that is `workload`.
    pub(crate) fn other_workload(&self, workload: &str) -> Option<&String> {
        self.labels.get(WORKLOAD_LABEL).filter(|name| *name != workload)
    }

    fn report(&self, mounts: &Mounts, volume: Option<&Volume>, class: Option<&StorageClass>) -> VolumeClaim {
        // Why the claim cannot be moved, as a phrase that follows its name. Empty if it can.
        let pinned = match volume.map(|volume| volume.source) {
            Some(Source::Local) => "is a local volume, which cannot be snapshotted",
            Some(Source::Other) => "is not a CSI volume, so it cannot be snapshotted or fenced",
            _ if class.is_some_and(|class| class.provisioner == NO_PROVISIONER) => {
                "has a StorageClass that cannot provision volumes"
            }
            _ if self.block => "has `volumeMode: Block`, which csi-gate cannot fence",
            _ if mounts.deleted_on_scale_down => {
                "would be deleted when its pod stops, because the StatefulSet has `whenScaled: Delete`"
            }
            _ => "",
        };
        VolumeClaim {
            name: self.name.clone(),
            bytes: self.bytes,
            storage_class: self.class.clone(),
            bound: self.bound,
            pinned: pinned.to_owned(),
            access_modes: self.access_modes.clone(),
            volume_handle: volume.map(|volume| volume.handle.clone()).unwrap_or_default(),
            replaces: self.replaces.clone(),
            ..VolumeClaim::default()
        }
    }
}

impl Projection for Claim {
    type Raw = Value;
    const KIND: Kind = Kind::new("", "v1", "persistentvolumeclaims");

    fn project(raw: Value) -> Entry<Self> {
        entry(&raw, "", Self::of(&raw))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Source {
    Csi,
    Local,
    Other,
}

#[derive(Debug, PartialEq)]
pub(crate) struct Volume {
    pub(crate) name: String,
    /// The claim that has it, or had it last. Both are empty if there is none.
    claim_namespace: String,
    claim_name: String,
    /// Empty unless it is a CSI volume.
    pub(crate) driver: String,
    source: Source,
    retained: bool,
    /// The CSI driver's ID. Unlike the object's name, it changes when another disk is put in its place.
    pub(crate) handle: String,
    /// It has an access mode that allows several nodes.
    pub(crate) is_shared: bool,
    /// The annotation `tidegate/last-node`.
    pub(crate) last_node: String,
}

impl Projection for Volume {
    type Raw = Value;
    const KIND: Kind = Kind::new("", "v1", "persistentvolumes");

    fn project(raw: Value) -> Entry<Self> {
        let has = |field: &str| raw["spec"][field].is_object();
        let source = if has("csi") {
            Source::Csi
        } else if has("local") || has("hostPath") {
            Source::Local
        } else {
            Source::Other
        };
        let retained = raw["spec"]["persistentVolumeReclaimPolicy"] == "Retain";
        let handle = text(&raw["spec"]["csi"]["volumeHandle"]);
        let name = text(&raw["metadata"]["name"]);
        let modes: Vec<String> = parse(&raw["spec"]["accessModes"]);
        let volume = Self {
            name: name.clone(),
            claim_namespace: text(&raw["spec"]["claimRef"]["namespace"]),
            claim_name: text(&raw["spec"]["claimRef"]["name"]),
            driver: text(&raw["spec"]["csi"]["driver"]),
            source,
            retained,
            handle,
            is_shared: modes.iter().any(|mode| mode != "ReadWriteOnce" && mode != "ReadWriteOncePod"),
            last_node: text(&raw["metadata"]["annotations"][LAST_NODE_ANNOTATION]),
        };
        entry(&raw, &name, volume)
    }
}

#[derive(Debug, PartialEq)]
pub(crate) struct StorageClass {
    name: String,
    pub(crate) provisioner: String,
    pub(crate) waits_for_consumer: bool,
    /// `allowedTopologies`: node labels and their values, of which one term must match.
    topologies: Vec<Vec<(String, Vec<String>)>>,
}

impl StorageClass {
    /// The volumes of an in-tree provisioner have no `spec.csi`, even if a CSI driver does the work, so they
    /// would be pinned.
    pub(crate) fn is_in_tree(&self) -> bool {
        self.provisioner.starts_with(IN_TREE_PREFIX)
    }

    pub(crate) fn allows(&self, node: &Labels) -> bool {
        let holds = |(key, values): &(String, Vec<String>)| node.get(key).is_some_and(|value| values.contains(value));
        self.topologies.is_empty() || self.topologies.iter().any(|term| term.iter().all(holds))
    }
}

impl Projection for StorageClass {
    type Raw = Value;
    const KIND: Kind = Kind::new("storage.k8s.io", "v1", "storageclasses");

    fn project(raw: Value) -> Entry<Self> {
        let term = |term: &Value| {
            items(&term["matchLabelExpressions"]).map(|rule| (text(&rule["key"]), parse(&rule["values"]))).collect()
        };
        let class = Self {
            name: text(&raw["metadata"]["name"]),
            provisioner: text(&raw["provisioner"]),
            waits_for_consumer: raw["volumeBindingMode"] == "WaitForFirstConsumer",
            topologies: items(&raw["allowedTopologies"]).map(term).collect(),
        };
        entry(&raw, &class.name.clone(), class)
    }
}

/// The watches that describe the claims of one namespace.
#[derive(Debug, Clone)]
pub(crate) struct Storage {
    claims: Arc<Watch<Claim>>,
    volumes: Arc<Watch<Volume>>,
    classes: Arc<Watch<StorageClass>>,
}

impl Storage {
    pub(crate) fn watch(cluster: &Cluster, namespace: &str) -> Self {
        Self { claims: cluster.watch(namespace), volumes: cluster.watch_all(), classes: cluster.watch_all() }
    }

    pub(crate) fn states(&self) -> [(Kind, ListState); 3] {
        [
            (Claim::KIND, self.claims.state()),
            (Volume::KIND, self.volumes.state()),
            (StorageClass::KIND, self.classes.state()),
        ]
    }

    /// Sorted by name.
    pub(crate) fn claims(&self, mounts: &Mounts) -> Vec<Arc<Claim>> {
        self.claims
            .read_ungrouped(|all| all.items.values().filter(|claim| mounts.contains(&claim.name)).cloned().collect())
    }

    pub(crate) fn class(&self, name: &str) -> Option<Arc<StorageClass>> {
        self.classes.first(name)
    }

    pub(crate) fn volume(&self, claim: &Claim) -> Option<Arc<Volume>> {
        self.volumes.first(&claim.volume)
    }

    pub(crate) fn class_names(&self) -> Vec<String> {
        self.sorted_class_names(|class| !class.is_in_tree())
    }

    pub(crate) fn class_names_of(&self, drivers: &BTreeSet<String>) -> Vec<String> {
        self.sorted_class_names(|class| drivers.contains(&class.provisioner))
    }

    fn sorted_class_names(&self, is_wanted: impl Fn(&StorageClass) -> bool) -> Vec<String> {
        let mut names = Vec::new();
        self.classes.for_each(|class| {
            if is_wanted(class) {
                names.push(class.name.clone());
            }
        });
        names.sort();
        names
    }

    /// The sorted names of the volumes whose claim in `namespace` is, or was, one that `is_own` accepts.
    pub(crate) fn volume_names(&self, namespace: &str, is_own: impl Fn(&str) -> bool) -> Vec<String> {
        let mut names = Vec::new();
        self.volumes.for_each(|volume| {
            if volume.claim_namespace == namespace && is_own(&volume.claim_name) {
                names.push(volume.name.clone());
            }
        });
        names.sort();
        names
    }

    pub(crate) fn has_driver(&self, claim: &Claim, driver: &str) -> bool {
        self.volumes.first(&claim.volume).is_some_and(|volume| volume.driver == driver)
    }

    /// Whether a working watch has yet to deliver the claim's volume. Until then, a report cannot say if it is pinned.
    pub(crate) fn awaits_volume(&self, claim: &Claim) -> bool {
        self.volumes.state() == ListState::Current && self.volumes.first(&claim.volume).is_none()
    }

    /// Whether deleting the claim would delete its volume.
    pub(crate) fn needs_retain(&self, claim: &Claim) -> bool {
        claim.bound && self.volumes.first(&claim.volume).is_some_and(|volume| !volume.retained)
    }

    pub(crate) fn report(&self, claim: &Claim, mounts: &Mounts) -> VolumeClaim {
        claim.report(mounts, self.volumes.first(&claim.volume).as_deref(), self.class(&claim.class).as_deref())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object::project;
    use serde_json::json;

    #[test]
    fn claim_is_pinned_unless_it_is_a_provisioned_csi_file_system() {
        let pinned = |mode: &str, source: &str, provisioner: &str, deleted_on_scale_down| {
            let claim = Claim::of(&json!({"spec": {"volumeMode": mode}}));
            let (volume, class) =
                (project(json!({"spec": {source: {}}})), project(json!({"provisioner": provisioner})));
            let mut mounts = Mounts::default();
            mounts.deleted_on_scale_down = deleted_on_scale_down;
            claim.report(&mounts, Some(&volume.value), Some(&class.value)).pinned
        };
        assert_eq!(pinned("Filesystem", "csi", "disk", false), "");
        assert!(pinned("Filesystem", "hostPath", "disk", false).contains("local volume"));
        assert!(pinned("Filesystem", "nfs", "disk", false).contains("not a CSI volume"));
        assert!(pinned("Filesystem", "csi", NO_PROVISIONER, false).contains("cannot provision"));
        assert!(pinned("Block", "csi", "disk", false).contains("Block"));
        assert!(pinned("Filesystem", "csi", "disk", true).contains("whenScaled"));
    }
}
