//! The uncached reads that show whether anything in the cluster uses a workload's volumes (rules 17 and 19 of
//! `tidegate_volumes`). A watch can lag by any time, so none takes part.

use super::Context;
use super::api::{Api, Result};
use super::last_node::{ClaimVolume, NodeVolumes};
use crate::claims::{Claim, Volume};
use crate::mounts::Mounts;
use crate::object::{Kind, Object, Projection};
use crate::pods::{Pod, workload_group};
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::collections::BTreeSet;
use std::sync::Arc;
use tidegate_proto::v1::VolumeOrder;

const ATTACHMENTS: Kind = Kind::new("storage.k8s.io", "v1", "volumeattachments");
const DRIVERS: Kind = Kind::new("storage.k8s.io", "v1", "csidrivers");

#[derive(Default, Deserialize)]
#[serde(default)]
struct PodSpec {
    volumes: Vec<PodVolume>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct PodVolume {
    persistent_volume_claim: Option<ClaimSource>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ClaimSource {
    claim_name: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct PodStatus {
    phase: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct AttachmentSpec {
    node_name: String,
    source: AttachmentSource,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct AttachmentSource {
    persistent_volume_name: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct DriverSpec {
    attach_required: Option<bool>,
}

/// A pod that has not finished, and one of the workload's claims that it mounts.
pub(super) struct MountingPod {
    pub(super) name: String,
    pub(super) claim: String,
    /// Identifies its Deployment or StatefulSet.
    pub(super) group: String,
}

/// Whether the workload mounts a claim of this name, in this cluster or in the holder.
pub(super) fn is_own(claim: &str, order: &VolumeOrder, mounts: &Mounts) -> bool {
    mounts.contains(claim) || order.claims.iter().any(|own| own.name == claim)
}

impl Context {
    /// The CSI drivers whose volumes no kubelet lists as in use. One without a CSIDriver object attaches.
    pub(super) async fn unattached_drivers(&self) -> Result<BTreeSet<String>> {
        let drivers: Vec<Object<DriverSpec, IgnoredAny>> = Api::new(&self.client, DRIVERS, None).list_as().await?;
        let unattached = drivers.into_iter().filter(|driver| driver.spec.attach_required == Some(false));
        Ok(unattached.map(|driver| driver.metadata.name).collect())
    }

    pub(super) async fn mounting_pods(&self, order: &VolumeOrder, mounts: &Mounts) -> Result<Vec<MountingPod>> {
        let api = Api::new(&self.client, Pod::KIND, Some(&self.namespace));
        let pods: Vec<Object<PodSpec, PodStatus>> = api.list_as().await?;
        let mut found = Vec::new();
        for pod in pods {
            let has_finished = matches!(pod.status.phase.as_str(), "Succeeded" | "Failed");
            let mut sources = pod.spec.volumes.into_iter().filter_map(|volume| volume.persistent_volume_claim);
            if !has_finished && let Some(source) = sources.find(|source| is_own(&source.claim_name, order, mounts)) {
                let group = workload_group(&pod.metadata);
                found.push(MountingPod { name: pod.metadata.name, claim: source.claim_name, group });
            }
        }
        Ok(found)
    }

    /// `None` if there is no PersistentVolume `name`. Also returns its `resourceVersion`.
    pub(super) async fn read_volume(&self, claim: &str, name: &str) -> Result<Option<(ClaimVolume, String)>> {
        let Some(raw) = self.volumes_api().get(name).await? else { return Ok(None) };
        let entry = Volume::project(raw);
        Ok(Some((ClaimVolume { claim: claim.to_owned(), volume: Arc::new(entry.value) }, entry.resource_version)))
    }

    /// Tries the proof once, in a closed cluster. Returns what may still write, or `None` if nothing can.
    ///
    /// The order of the reads matters. Without a pod, no volume is attached again. Without an attachment, no kubelet
    /// can begin a mount, not even for a deleted pod that it still knows. Only then do the Nodes list every mount.
    pub(super) async fn find_possible_writer(
        &self,
        order: &VolumeOrder,
        mounts: &Mounts,
        unattached_drivers: &BTreeSet<String>,
    ) -> Result<Option<String>> {
        if let Some(pod) = self.mounting_pods(order, mounts).await?.first() {
            return Ok(Some(format!("pod {} still mounts claim {}", pod.name, pod.claim)));
        }

        let mut claims: Vec<Claim> = self.claims_api().list("").await?.iter().map(Claim::of).collect();
        claims.retain(|claim| is_own(&claim.name, order, mounts) && !claim.volume.is_empty());
        if claims.is_empty() {
            return Ok(Some(format!("{self} has no bound claim in this cluster")));
        }
        let api = Api::new(&self.client, ATTACHMENTS, None);
        let attachments: Vec<Object<AttachmentSpec, IgnoredAny>> = api.list_as().await?;
        for Object { spec, .. } in attachments {
            if let Some(claim) = claims.iter().find(|claim| claim.volume == spec.source.persistent_volume_name) {
                return Ok(Some(format!("claim {} is still attached to node {}", claim.name, spec.node_name)));
            }
        }

        let api = Api::new(&self.client, NodeVolumes::KIND, None);
        let listed: Vec<<NodeVolumes as Projection>::Raw> = api.list_as().await?;
        let nodes: Vec<_> = listed.into_iter().map(|raw| Arc::new(NodeVolumes::project(raw).value)).collect();
        for claim in &claims {
            let Some((volume, _)) = self.read_volume(&claim.name, &claim.volume).await? else {
                return Ok(Some(format!("volume {} of claim {} does not exist", claim.volume, claim.name)));
            };
            if let Some(why) = volume.unprovable(unattached_drivers).or_else(|| volume.mounting_node(&nodes)) {
                return Ok(Some(why));
            }
        }
        Ok(None)
    }
}
