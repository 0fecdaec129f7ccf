//! Copies between clusters of one provider: VolumeSnapshots in the source, imported by their handles in the target.

use super::api::{Api, Result, StepError, fail};
use super::restore::Restore;
use super::{Context, done, running};
use crate::object::{Kind, text};
use serde_json::{Value, json};
use tidegate_proto::v1::{BackupTask, TaskReport, VolumeClaim, VolumeOrder};
use tidegate_volumes::marks::{EPOCH_ANNOTATION, WORKLOAD_LABEL};

const GROUP: &str = "snapshot.storage.k8s.io";
const SNAPSHOTS: Kind = Kind::new(GROUP, "v1", "volumesnapshots");
const CONTENTS: Kind = Kind::new(GROUP, "v1", "volumesnapshotcontents");
/// A label on a claim: the name of the restore that created it.
const RESTORE_LABEL: &str = "tidegate/restore";

/// The name of the snapshot's content, once it is ready to use.
fn ready_content(snapshot: &Value) -> Result<Option<&str>> {
    let name = text(&snapshot["metadata"]["name"]);
    let status = &snapshot["status"];
    if status["readyToUse"] == true {
        return Ok(status["boundVolumeSnapshotContentName"].as_str());
    }
    // The snapshot controller also records its own write conflicts here, and retries them.
    match status["error"]["message"].as_str().filter(|error| !error.contains("the object has been modified")) {
        // It retries other errors too, so the task fails only if one persists.
        Some(error) => Err(StepError::Refused(format!(
            "VolumeSnapshot {name} failed; check its class and the CSI driver: {error}"
        ))),
        None => Ok(None),
    }
}

fn waiting(snapshot: &str) -> TaskReport {
    running(format!("waiting until VolumeSnapshot {snapshot} is ready to use"))
}

impl Context {
    /// Creates the object unless it exists.
    async fn ensure(&self, api: &Api<'_>, kind: &str, name: &str, spec: Value) -> Result<Value> {
        let metadata = json!({"name": name, "labels": {WORKLOAD_LABEL: self.name}});
        match api.get(name).await? {
            Some(object) => Ok(object),
            None => api.create(kind, json!({"metadata": metadata, "spec": spec})).await,
        }
    }

    async fn ensure_snapshot(&self, name: &str, spec: Value) -> Result<Value> {
        self.ensure(&Api::new(&self.client, SNAPSHOTS, Some(&self.namespace)), "VolumeSnapshot", name, spec).await
    }

    pub(super) async fn take_snapshots(
        &self,
        order: &VolumeOrder,
        task: &BackupTask,
        mut claims: Vec<VolumeClaim>,
    ) -> Result<TaskReport> {
        if order.snapshot_class.is_empty() {
            return fail(
                "this cluster has no snapshot class: set `snapshots.class` in its Cluster document".to_owned(),
            );
        }
        let mut pending = None;
        for claim in &mut claims {
            let name = format!("{}-{}", task.name, claim.name);
            let source = json!({"persistentVolumeClaimName": claim.name});
            let spec = json!({"volumeSnapshotClassName": order.snapshot_class, "source": source});
            let snapshot = self.ensure_snapshot(&name, spec).await?;
            let content = match ready_content(&snapshot)? {
                Some(content) => Api::new(&self.client, CONTENTS, None).get(content).await?.unwrap_or_default(),
                None => Value::Null,
            };
            claim.driver = text(&content["spec"]["driver"]);
            claim.snapshot_handle = text(&content["status"]["snapshotHandle"]);
            if claim.snapshot_handle.is_empty() {
                pending.get_or_insert(name);
            }
        }
        Ok(pending.map_or_else(|| done(claims), |name| waiting(&name)))
    }
}

impl Restore<'_> {
    pub(super) async fn with_snapshots(&self) -> Result<TaskReport> {
        let (created, old) = self.claims(RESTORE_LABEL).await?;
        if created.len() == self.task.claims.len() {
            let waiting_for_node = self.select_nodes(&created).await?;
            return Ok(waiting_for_node.unwrap_or_else(|| self.finish(&created)));
        }
        let missing = || self.task.claims.iter().filter(|wanted| created.iter().all(|claim| claim.name != wanted.name));
        // Old claims stay until this cluster is known to reach every snapshot.
        let mut pending = None;
        for claim in missing() {
            let snapshot = self.import(claim).await?;
            if ready_content(&snapshot)?.is_none() {
                pending.get_or_insert(self.snapshot_name(claim));
            }
        }
        if let Some(name) = pending {
            return Ok(waiting(&name));
        }
        if let Some(report) = self.retire(&old).await? {
            return Ok(report);
        }
        for claim in missing() {
            match self.context.claims_api().create("PersistentVolumeClaim", self.claim(claim)).await {
                // The next pass finds out who created it.
                Err(StepError::Outdated) => {}
                result => drop(result?),
            }
        }
        Ok(running("waiting until the new claims are bound".to_owned()))
    }

    fn snapshot_name(&self, claim: &VolumeClaim) -> String {
        format!("{}-{}", self.task.name, claim.name)
    }

    /// Makes the source's snapshot known here. Deleting these objects leaves it in place.
    async fn import(&self, claim: &VolumeClaim) -> Result<Value> {
        let context = self.context;
        let name = self.snapshot_name(claim);
        let mut content = json!({
            "deletionPolicy": "Retain",
            "driver": claim.driver,
            "source": {"snapshotHandle": claim.snapshot_handle},
            "sourceVolumeMode": "Filesystem",
            "volumeSnapshotRef": {"namespace": context.namespace, "name": name},
        });
        if !self.order.snapshot_class.is_empty() {
            content["volumeSnapshotClassName"] = json!(self.order.snapshot_class);
        }
        context.ensure(&Api::new(&context.client, CONTENTS, None), "VolumeSnapshotContent", &name, content).await?;
        context.ensure_snapshot(&name, json!({"source": {"volumeSnapshotContentName": name}})).await
    }

    fn claim(&self, claim: &VolumeClaim) -> Value {
        json!({
            "metadata": {
                "name": claim.name,
                "labels": {WORKLOAD_LABEL: self.context.name, RESTORE_LABEL: self.task.name},
                "annotations": {EPOCH_ANNOTATION: "0"},
            },
            "spec": {
                "accessModes": claim.access_modes,
                "storageClassName": claim.storage_class,
                "resources": {"requests": {"storage": claim.bytes.to_string()}},
                "dataSource": {"apiGroup": GROUP, "kind": "VolumeSnapshot", "name": self.snapshot_name(claim)},
            },
        })
    }
}
