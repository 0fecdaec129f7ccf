//! Finds the claim of a CSI volume, and Tidegate's marks on it.

use crate::client::Client;
use crate::object::{Entry, Kind, Labels, Projection};
use crate::store::ListState;
use crate::watch::Watch;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::sync::Arc;
use std::time::Duration;
use tidegate_volumes::marks::{EPOCH_ANNOTATION, WORKLOAD_LABEL};

const READ_TIMEOUT: Duration = Duration::from_secs(2);

/// The marks on the claim that is bound to a volume. Of several claims, the greatest counts.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum VolumeMarks {
    /// No PersistentVolume has the handle, or no claim is bound to it.
    Unclaimed,
    Unmanaged,
    /// `workload` is `NAMESPACE/NAME`. `epoch` is 0 if the annotation is missing or malformed.
    Managed {
        workload: String,
        epoch: u64,
    },
}

/// The API did not answer a read of a volume or claim.
#[derive(Debug, thiserror::Error)]
#[error("cannot read volumes and claims from the Kubernetes API: {0}")]
pub struct VolumeReadError(String);

/// The fields in use of both a PersistentVolume and a claim.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
struct Raw {
    metadata: Metadata,
    spec: Spec,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Metadata {
    name: String,
    namespace: String,
    resource_version: String,
    labels: Labels,
    annotations: Labels,
    owner_references: Vec<Owner>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
struct Owner {
    kind: String,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Spec {
    csi: Csi,
    claim_ref: Option<Metadata>,
    volume_name: String,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Csi {
    volume_handle: String,
}

#[derive(Deserialize)]
struct List {
    items: Vec<Raw>,
}

/// Grouped by CSI volume handle.
#[derive(Debug, PartialEq)]
struct Volume {
    name: String,
    /// Namespace and name.
    claim: Option<(String, String)>,
}

impl Projection for Volume {
    type Raw = Raw;
    const KIND: Kind = Kind::new("", "v1", "persistentvolumes");

    fn project(Raw { metadata, spec }: Raw) -> Entry<Self> {
        let value = Self { name: metadata.name.clone(), claim: spec.claim_ref.map(|c| (c.namespace, c.name)) };
        Entry { key: metadata.name, group: spec.csi.volume_handle, resource_version: metadata.resource_version, value }
    }
}

/// Grouped by `NAMESPACE/NAME`.
#[derive(Debug, PartialEq)]
struct Claim {
    volume: String,
    marks: VolumeMarks,
}

impl Projection for Claim {
    type Raw = Raw;
    const KIND: Kind = Kind::new("", "v1", "persistentvolumeclaims");

    fn project(Raw { metadata, spec }: Raw) -> Entry<Self> {
        // Velero downloads into a temporary claim, to which it copies the labels of the claim that it restores.
        let is_download = metadata.owner_references.iter().any(|owner| owner.kind == "DataDownload");
        let workload = if is_download { None } else { metadata.labels.get(WORKLOAD_LABEL) };
        let marks = workload.map_or(VolumeMarks::Unmanaged, |name| VolumeMarks::Managed {
            workload: format!("{}/{name}", metadata.namespace),
            epoch: metadata.annotations.get(EPOCH_ANNOTATION).and_then(|text| text.parse().ok()).unwrap_or(0),
        });
        let key = format!("{}/{}", metadata.namespace, metadata.name);
        let value = Self { volume: spec.volume_name, marks };
        Entry { group: key.clone(), key, resource_version: metadata.resource_version, value }
    }
}

/// A live view of all PersistentVolumes and claims of a cluster.
#[derive(Debug)]
pub struct VolumeIndex {
    client: Client,
    volumes: Watch<Volume>,
    claims: Watch<Claim>,
}

impl VolumeIndex {
    /// Starts the watches.
    #[must_use]
    pub fn start(client: Client) -> Self {
        let volumes = Watch::start(client.kube.clone(), None, Arc::default());
        Self { volumes, claims: Watch::start(client.kube.clone(), None, Arc::default()), client }
    }

    /// Whether RBAC keeps it from watching volumes or claims.
    #[must_use]
    pub fn is_denied(&self) -> bool {
        [self.volumes.state(), self.claims.state()].iter().any(|state| matches!(state, ListState::Denied(_)))
    }

    fn volumes(&self, handle: &str) -> Vec<Arc<Volume>> {
        self.volumes.read(handle, |group| group.items.values().cloned().collect())
    }

    /// The marks as last watched, which may be stale. `Unclaimed` also means that they are not known yet.
    #[must_use]
    pub fn cached(&self, handle: &str) -> VolumeMarks {
        let marks = |volume: &Arc<Volume>| {
            let (namespace, name) = volume.claim.as_ref()?;
            let claim = self.claims.first(&format!("{namespace}/{name}"))?;
            (claim.volume == volume.name).then(|| claim.marks.clone())
        };
        self.volumes(handle).iter().filter_map(marks).max().unwrap_or(VolumeMarks::Unclaimed)
    }

    /// Reads the current marks from the API.
    pub async fn read(&self, handle: &str) -> Result<VolumeMarks, VolumeReadError> {
        let marks = self.read_claims(&self.volumes(handle)).await?;
        if marks != VolumeMarks::Unclaimed {
            return Ok(marks);
        }
        // The volume is new or was rebound, and the API cannot select by handle.
        let list = self.get::<List>("/api/v1/persistentvolumes").await?;
        let list = list.ok_or_else(|| VolumeReadError("404".to_owned()))?;
        let entries = list.items.into_iter().map(Volume::project);
        let volumes: Vec<_> = entries.filter(|entry| entry.group == handle).map(|e| Arc::new(e.value)).collect();
        self.read_claims(&volumes).await
    }

    async fn read_claims(&self, volumes: &[Arc<Volume>]) -> Result<VolumeMarks, VolumeReadError> {
        let mut marks = VolumeMarks::Unclaimed;
        for volume in volumes {
            let Some((namespace, name)) = &volume.claim else { continue };
            let raw = self.get(&format!("/api/v1/namespaces/{namespace}/persistentvolumeclaims/{name}")).await?;
            let Some(raw) = raw else { continue };
            let claim = Claim::project(raw).value;
            // A volume may still refer to a claim that has since been created again for another volume.
            if claim.volume == volume.name {
                marks = marks.max(claim.marks);
            }
        }
        Ok(marks)
    }

    async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<Option<T>, VolumeReadError> {
        let failed = |error: &dyn std::fmt::Display| VolumeReadError(error.to_string());
        let request = http::Request::get(path).body(Vec::new()).map_err(|e| failed(&e))?;
        match tokio::time::timeout(READ_TIMEOUT, self.client.kube.request_text(request)).await {
            Ok(Ok(text)) => serde_json::from_str(&text).map(Some).map_err(|e| failed(&e)),
            Ok(Err(kube::Error::Api(status))) if status.code == 404 => Ok(None),
            Ok(Err(error)) => Err(failed(&error)),
            Err(_) => Err(failed(&"no answer in time")),
        }
    }
}
