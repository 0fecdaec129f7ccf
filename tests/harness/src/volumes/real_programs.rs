//! Runs the real Velero, snapshot controller and CSI sidecars as pods. Only the driver behind them is a fake.
//!
//! Velero runs as `velero install` sets it up, with its node agent and Kopia. It is built with `k8s.io/cli-runtime`
//! v0.33.13 instead of v0.33.12, and looks for expired backups every 10 s instead of every hour. Its other timers have
//! their defaults. The sidecars are `csi-snapshotter`, `csi-provisioner` and `node-driver-registrar`. The hostpath
//! driver and `external-attacher` could not be obtained as Go modules, so the fake driver's volumes are directories and
//! it has its own attacher. `csi-sanity` runs against that driver directly and through `csi-gate`, for a volume that
//! Tidegate does not manage.

use super::fake_csi::DRIVER_SOCKET;
use super::fake_csi::registration::REGISTRY;
use crate::interop::{self, IMAGE};
use crate::kubernetes::ControlPlane;
use crate::process::output;
use anyhow::{Context, Result};
use serde_json::{Value, json};
use std::path::Path;
use tokio::process::Command;

/// Shell commands for the node that keep its pods' logs, which would end with its mount namespace.
pub(super) const KEEP_POD_LOGS: &str = "mkdir pod-logs /var/log/pods\nmount --bind pod-logs /var/log/pods\n";
/// The flags that the how-to names come first. Velero's timers keep their defaults, apart from the hourly collection.
const INSTALL_FLAGS: [&str; 7] = [
    "--features=EnableCSI",
    "--use-node-agent",
    "--no-default-backup-location",
    "--use-volume-snapshots=false",
    "--garbage-collection-frequency=10s",
    "--dry-run",
    "--output=json",
];
/// Velero mounts an empty directory over its default one, for a plugin's image to fill.
const PLUGIN_FLAG: &str = "--plugin-dir=/velero-plugins";

/// Starts the pods in a cluster that has the CRDs. `endpoint` is the socket that the kubelet calls.
pub(super) async fn start(control_plane: &ControlPlane, dir: &Path, endpoint: &str) -> Result<()> {
    let mut items = velero_objects(control_plane, dir).await?;
    items.push(sidecars(endpoint));
    for item in &mut items {
        let containers = item.pointer_mut("/spec/template/spec/containers").and_then(Value::as_array_mut);
        for container in containers.into_iter().flatten() {
            add_environment(container, control_plane);
        }
    }
    control_plane.apply(&json!({ "apiVersion": "v1", "kind": "List", "items": items }).to_string()).await?;
    for name in ["deployment/csi-sidecars", "deployment/velero", "daemonset/node-agent"] {
        control_plane.kubectl(&["rollout", "status", "-n", "velero", name, "--timeout=180s"]).await?;
    }
    Ok(())
}

/// What `velero install` would create, without the CRDs.
async fn velero_objects(control_plane: &ControlPlane, dir: &Path) -> Result<Vec<Value>> {
    let credentials = dir.join("s3-credentials");
    std::fs::write(&credentials, super::s3::AWS_CREDENTIALS)?;
    let mut command = Command::new(interop::program("velero")?);
    command.env("KUBECONFIG", control_plane.kubeconfig());
    command.arg("install").args(INSTALL_FLAGS).arg(format!("--image={IMAGE}")).arg("--secret-file").arg(credentials);
    let list: Value = serde_json::from_str(&output(&mut command).await?)?;
    let mut items = list["items"].as_array().context("`velero install` printed no list")?.clone();
    items.retain(|item| item["kind"] != "CustomResourceDefinition");
    let server = items.iter_mut().find(|item| item["kind"] == "Deployment").context("Velero has no Deployment")?;
    let args = server.pointer_mut("/spec/template/spec/containers/0/args").and_then(Value::as_array_mut);
    args.context("Velero's server has no arguments")?.push(PLUGIN_FLAG.into());
    Ok(items)
}

/// They use Velero's service account, which may do everything.
fn sidecars(endpoint: &str) -> Value {
    let mounts = json!([
        { "name": "socket", "mountPath": DRIVER_SOCKET },
        { "name": "registry", "mountPath": "/registration" },
    ]);
    let container = |name: &str, args: &[&str]| json!({ "name": name, "image": IMAGE, "command": [format!("/{name}")], "args": args, "volumeMounts": mounts });
    let driver = format!("--csi-address={DRIVER_SOCKET}");
    let pod = json!({
        "serviceAccountName": "velero",
        "containers": [
            container("snapshot-controller", &[]),
            container("csi-snapshotter", &[&driver]),
            container("csi-provisioner", &[&driver]),
            container("csi-node-driver-registrar", &[&driver, &format!("--kubelet-registration-path={endpoint}")]),
        ],
        "volumes": [
            { "name": "socket", "hostPath": { "path": DRIVER_SOCKET, "type": "Socket" } },
            { "name": "registry", "hostPath": { "path": REGISTRY, "type": "Directory" } },
        ],
    });
    let labels = json!({ "app": "csi-sidecars" });
    json!({
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": { "name": "csi-sidecars", "namespace": "velero" },
        "spec": { "selector": { "matchLabels": labels }, "template": { "metadata": { "labels": labels }, "spec": pod } },
    })
}

/// The node implements no Services, so pods get the API server's own address. Velero's transfer pods inherit it.
fn add_environment(container: &mut Value, control_plane: &ControlPlane) {
    let api = control_plane.address();
    let mut all = container["env"].as_array().cloned().unwrap_or_default();
    all.push(json!({ "name": "KUBERNETES_SERVICE_HOST", "value": api.ip().to_string() }));
    all.push(json!({ "name": "KUBERNETES_SERVICE_PORT", "value": api.port().to_string() }));
    all.push(json!({ "name": "AWS_EC2_METADATA_DISABLED", "value": "true" }));
    container["env"] = all.into();
}
