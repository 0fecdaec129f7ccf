//! Kubernetes objects as JSON, for the fake controllers and the scenarios.

use crate::kubernetes::Cluster;
use anyhow::{Context, Result};
use futures::StreamExt;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use kube::api::{
    ApiResource, DeleteParams, DynamicObject, GroupVersionKind, ListParams, Patch, PatchParams, PostParams,
};
use kube::runtime::{WatchStreamExt, watcher};
use serde_json::{Value, json};
use std::collections::HashSet;
use std::time::Duration;
use tokio::task::JoinSet;

/// A resource type: its group, version and kind, and the namespace in which the scenarios use it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Kind(&'static str, &'static str, pub &'static str, Option<&'static str>);

const APP: Option<&str> = Some(Cluster::NAMESPACE);
const VELERO: Option<&str> = Some("velero");
pub(super) const SNAPSHOT_GROUP: &str = "snapshot.storage.k8s.io";

pub(super) const NODE: Kind = Kind("", "v1", "Node", None);
pub(super) const POD: Kind = Kind("", "v1", "Pod", APP);
pub(super) const EVENT: Kind = Kind("", "v1", "Event", APP);
pub(super) const CLAIM: Kind = Kind("", "v1", "PersistentVolumeClaim", APP);
pub(super) const VOLUME: Kind = Kind("", "v1", "PersistentVolume", None);
pub(super) const STORAGE_CLASS: Kind = Kind("storage.k8s.io", "v1", "StorageClass", None);
pub(super) const ATTACHMENT: Kind = Kind("storage.k8s.io", "v1", "VolumeAttachment", None);
pub(super) const SNAPSHOT: Kind = Kind(SNAPSHOT_GROUP, "v1", "VolumeSnapshot", APP);
pub(super) const SNAPSHOT_CONTENT: Kind = Kind(SNAPSHOT_GROUP, "v1", "VolumeSnapshotContent", None);
pub(super) const SNAPSHOT_CLASS: Kind = Kind(SNAPSHOT_GROUP, "v1", "VolumeSnapshotClass", None);
pub(super) const BACKUP: Kind = Kind("velero.io", "v1", "Backup", VELERO);
pub(super) const RESTORE: Kind = Kind("velero.io", "v1", "Restore", VELERO);
pub(super) const DELETION: Kind = Kind("velero.io", "v1", "DeleteBackupRequest", VELERO);
pub(super) const LOCATION: Kind = Kind("velero.io", "v1", "BackupStorageLocation", VELERO);
pub(super) const UPLOAD: Kind = Kind("velero.io", "v2alpha1", "DataUpload", VELERO);
pub(super) const DOWNLOAD: Kind = Kind("velero.io", "v2alpha1", "DataDownload", VELERO);

/// Interval at which a fake controller checks what it is waiting for.
pub(super) const POLL: Duration = Duration::from_millis(50);

/// The string at a JSON pointer, or an empty one.
pub(super) fn text<'a>(object: &'a Value, pointer: &str) -> &'a str {
    object.pointer(pointer).and_then(Value::as_str).unwrap_or("")
}

pub(super) fn name(object: &Value) -> &str {
    text(object, "/metadata/name")
}

/// Whether a Backup or Restore has reached its last phase.
pub(super) fn is_finished(object: &Value) -> bool {
    matches!(text(object, "/status/phase"), "Completed" | "PartiallyFailed" | "Failed" | "FailedValidation")
}

pub(super) fn is_ready(pod: &Value) -> bool {
    pod["status"]["containerStatuses"][0]["ready"] == true
}

/// The current time, as Kubernetes writes it.
pub(super) fn timestamp() -> Value {
    json!(Time(Timestamp::now()))
}

/// An administrator's access to one cluster.
#[derive(Clone)]
pub(super) struct Objects(pub kube::Client);

impl Objects {
    fn api(&self, Kind(group, version, kind, namespace): Kind) -> kube::Api<DynamicObject> {
        let resource = ApiResource::from_gvk(&GroupVersionKind::gvk(group, version, kind));
        match namespace {
            Some(namespace) => kube::Api::namespaced_with(self.0.clone(), namespace, &resource),
            None => kube::Api::all_with(self.0.clone(), &resource),
        }
    }

    pub(super) async fn find(&self, kind: Kind, name: &str) -> Result<Option<Value>> {
        Ok(self.api(kind).get_opt(name).await?.map(|object| json!(object)))
    }

    pub(super) async fn get(&self, kind: Kind, name: &str) -> Result<Value> {
        self.find(kind, name).await?.with_context(|| format!("{} \"{name}\" not found", kind.2))
    }

    /// The objects that match a label selector, which may be empty.
    pub(super) async fn list(&self, kind: Kind, labels: &str) -> Result<Vec<Value>> {
        Ok(self.api(kind).list(&ListParams::default().labels(labels)).await?.iter().map(|item| json!(item)).collect())
    }

    /// Creates `object`, which needs no `apiVersion` or `kind`.
    pub(super) async fn create(&self, kind: Kind, mut object: Value) -> Result<Value> {
        object["apiVersion"] = format!("{}/{}", kind.0, kind.1).trim_start_matches('/').into();
        object["kind"] = kind.2.into();
        Ok(json!(self.api(kind).create(&PostParams::default(), &serde_json::from_value(object)?).await?))
    }

    /// Merges `patch` into the object.
    pub(super) async fn patch(&self, kind: Kind, name: &str, patch: Value) -> Result<Value> {
        Ok(json!(self.api(kind).patch(name, &PatchParams::default(), &Patch::Merge(patch)).await?))
    }

    /// Merges `status` into the object's. Velero's resources have no status subresource.
    pub(super) async fn set_status(&self, kind: Kind, name: &str, status: Value) -> Result<Value> {
        let patch = json!({ "status": status });
        if kind.3 == VELERO {
            return self.patch(kind, name, patch).await;
        }
        Ok(json!(self.api(kind).patch_status(name, &PatchParams::default(), &Patch::Merge(patch)).await?))
    }

    /// Deletes the object, if it exists.
    pub(super) async fn delete(&self, kind: Kind, name: &str) -> Result<()> {
        match self.api(kind).delete(name, &DeleteParams::default()).await {
            Err(kube::Error::Api(status)) if status.code == 404 => Ok(()),
            result => Ok(result.map(drop)?),
        }
    }

    /// Calls `handle` with each version of each object, and with whether the object has been deleted. Never returns.
    pub(super) async fn watch(&self, kind: Kind, mut handle: impl FnMut(Value, bool)) {
        let mut events = watcher(self.api(kind), watcher::Config::default()).default_backoff().boxed();
        while let Some(event) = events.next().await {
            match event {
                Ok(watcher::Event::Apply(object) | watcher::Event::InitApply(object)) => handle(json!(object), false),
                Ok(watcher::Event::Delete(object)) => handle(json!(object), true),
                _ => {}
            }
        }
    }

    /// Runs `handle` once for each object, from when it first satisfies `wanted`. Errors are printed. Never returns.
    pub(super) async fn for_each<F>(&self, kind: Kind, wanted: fn(&Value) -> bool, handle: impl Fn(Value) -> F)
    where
        F: Future<Output = Result<()>> + Send + 'static,
    {
        let (mut seen, mut tasks) = (HashSet::new(), JoinSet::new());
        let mut changes =
            watcher(self.api(kind), watcher::Config::default()).default_backoff().applied_objects().boxed();
        while let Some(change) = changes.next().await {
            let Ok(object) = change.map(|object| json!(object)) else { continue };
            if wanted(&object) && seen.insert(text(&object, "/metadata/uid").to_owned()) {
                let (what, handled) = (format!("{} {}", kind.2, name(&object)), handle(object));
                tasks.spawn(async move { handled.await.inspect_err(|e| eprintln!("fake controller: {what}: {e:#}")) });
            }
        }
    }
}
