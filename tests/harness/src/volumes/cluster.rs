//! A cluster with a real node, the shipped permissions, `csi-gate` in front of the fake CSI driver, and the fake Velero.

use super::evidence::CopyLog;
use super::fake_csi::{DRIVER, DRIVER_SOCKET, GATE_SOCKET};
use super::fake_storage::FakeStorage;
use super::fake_velero::FakeVelero;
use super::objects::{CLAIM, LOCATION, Objects, POD, SNAPSHOT_CLASS, STORAGE_CLASS, text};
use super::{APP, BUCKET, ClusterPlan, Setup, TIMEOUT, Workload};
use crate::deployment::TestDeployment;
use crate::kubernetes::{Cluster, ControlPlane, Rates, real_node, volume_crds};
use crate::programs;
use crate::topology::DATA_PORT;
use crate::wait::until;
use anyhow::{Context, Result};
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::task::JoinSet;

pub(super) const STORAGE_CLASS_NAME: &str = "standard";
pub(super) const SNAPSHOT_CLASS_NAME: &str = "snapshots";
const AGENT_MANIFESTS: [&str; 2] = [
    include_str!("../../../../deploy/kubernetes/volumes-rbac.yaml"),
    include_str!("../../../../deploy/kubernetes/volumes-policy.yaml"),
];
const VOLUME_ROLE: &str = include_str!("../../../../deploy/kubernetes/volume-role.yaml");
const GATE_MANIFEST: &str = include_str!("../../../../deploy/kubernetes/csi-gate.yaml");

pub(super) struct VolumeCluster {
    pub plan: ClusterPlan,
    pub objects: Objects,
    pub velero: FakeVelero,
    workload: Workload,
    _fakes: JoinSet<()>,
    pub cluster: Cluster,
}

impl VolumeCluster {
    /// Starts the cluster, with the workload at zero replicas.
    pub(super) async fn start(
        tidegate: &TestDeployment,
        setup: &Setup,
        plan: ClusterPlan,
        s3_url: &str,
        log: &CopyLog,
    ) -> Result<Self> {
        let (name, dir) = (plan.name, tidegate.paths.file(plan.name));
        let control_plane =
            ControlPlane::start_on(tidegate.cluster_host(name, plan.last)?, &dir, Rates::Default).await?;
        let manifests = manifests(setup.workload, name, &tidegate.paths.program("tidegate-stage")?);
        let mut cluster = Cluster::new(name, plan.region, control_plane, &manifests).await?;
        let gate_kubeconfig = install(&cluster.control_plane).await?;
        let provider = plan.region.split('/').next().unwrap_or_default();
        let disks = tidegate.paths.file(&format!("disks-{provider}"));
        std::fs::create_dir_all(dir.join("node"))?;
        std::fs::write(dir.join("node/services.sh"), node_services(tidegate, name, &disks, &gate_kubeconfig)?)?;
        cluster.add_real_node(plan.last + 1..=plan.last + 50).await?;
        let objects = Objects(cluster.control_plane.client());
        let storage = FakeStorage { objects: objects.clone(), disks, log: log.of(name) };
        let (velero, mut fakes) = (FakeVelero { storage: storage.clone(), transfers: Arc::default() }, JoinSet::new());
        fakes.spawn(storage.run());
        fakes.spawn(velero.clone().run());
        let this = Self { plan, objects, velero, workload: setup.workload, _fakes: fakes, cluster };
        this.create_storage_class().await?;
        let class =
            json!({ "metadata": { "name": SNAPSHOT_CLASS_NAME }, "driver": DRIVER, "deletionPolicy": "Delete" });
        this.objects.create(SNAPSHOT_CLASS, class).await?;
        let spec = json!({
            "provider": "aws",
            "objectStorage": { "bucket": BUCKET },
            "config": { "s3Url": s3_url },
            "backupSyncPeriod": "1s",
            "validationFrequency": "1s",
        });
        this.objects.create(LOCATION, json!({ "metadata": { "name": super::LOCATION_NAME }, "spec": spec })).await?;
        Ok(this)
    }

    /// Its volumes are deleted with their claims, unless Tidegate retains them.
    pub(super) async fn create_storage_class(&self) -> Result<()> {
        let mode = if self.workload == Workload::StatefulSet { "WaitForFirstConsumer" } else { "Immediate" };
        let class =
            json!({ "metadata": { "name": STORAGE_CLASS_NAME }, "provisioner": DRIVER, "volumeBindingMode": mode });
        self.objects.create(STORAGE_CLASS, class).await.map(drop)
    }

    pub(super) async fn kubectl(&self, args: &[&str]) -> Result<String> {
        self.cluster.control_plane.kubectl(args).await
    }

    pub(super) async fn scale(&self, replicas: u32) -> Result<()> {
        let (target, replicas) =
            (format!("{}/{APP}", self.workload.key().to_lowercase()), format!("--replicas={replicas}"));
        self.kubectl(&["scale", "-n", Cluster::NAMESPACE, &target, &replicas]).await.map(drop)
    }

    pub(super) async fn pods(&self) -> Result<Vec<Value>> {
        self.objects.list(POD, &format!("app={APP}")).await
    }

    /// Waits for a ready pod, and returns its address.
    pub(super) async fn ready_pod(&self) -> Result<SocketAddr> {
        until(&format!("a pod is ready in {}", self.plan.name), TIMEOUT, || async {
            let pods = self.pods().await?;
            let pod = pods.iter().find(|pod| pod["status"]["containerStatuses"][0]["ready"] == true);
            let pod = pod.with_context(|| json!(pods.first().map(|pod| &pod["status"])).to_string())?;
            Ok(SocketAddr::new(text(pod, "/status/podIP").parse()?, DATA_PORT))
        })
        .await
    }

    /// The directory behind the workload's current claim.
    pub(super) async fn volume(&self) -> Result<PathBuf> {
        self.velero.storage.directory(&self.objects.get(CLAIM, self.workload.claim()).await?).await
    }
}

/// Creates the CRDs and the shipped permissions. Returns the kubeconfig of `csi-gate`.
async fn install(control_plane: &ControlPlane) -> Result<PathBuf> {
    let namespace = "apiVersion: v1\nkind: Namespace\nmetadata: { name: velero }\n";
    let (crds, is_rbac) = (volume_crds()?, |document: &&str| !document.contains("kind: DaemonSet"));
    let documents =
        [namespace, &crds].into_iter().chain(AGENT_MANIFESTS).chain(GATE_MANIFEST.split("---\n").filter(is_rbac));
    control_plane.apply(&documents.collect::<Vec<_>>().join("---\n")).await?;
    control_plane
        .kubectl_with_input(&["apply", "--server-side", "-n", Cluster::NAMESPACE, "-f", "-"], VOLUME_ROLE)
        .await?;
    control_plane.service_account_kubeconfig("tidegate", "csi-gate").await
}

/// The shell commands that start the driver and `csi-gate` in the node's namespaces, as a DaemonSet would.
fn node_services(tidegate: &TestDeployment, cluster: &str, disks: &Path, kubeconfig: &Path) -> Result<String> {
    let paths = &tidegate.paths;
    let (stage, gate) = (paths.program("tidegate-stage")?, paths.program("csi-gate")?);
    let (stage, gate, disks, kubeconfig) = (stage.display(), gate.display(), disks.display(), kubeconfig.display());
    let servers = programs::servers(paths, &tidegate.topology, cluster).join(" ");
    let [driver_log, watchdog_log, proxy_log] =
        ["fake-csi", "watchdog", "gate"].map(|name| paths.log(&format!("{name} {cluster}")).display().to_string());
    Ok(format!(
        "export NO_COLOR=1\nmkdir /run/csi-gate\n\
         '{stage}' fake-csi {disks} >{driver_log} 2>&1 &\n\
         '{gate}' watchdog --state-dir /run/csi-gate >{watchdog_log} 2>&1 &\n\
         '{gate}' proxy --listen {GATE_SOCKET} --driver {DRIVER_SOCKET} --state-dir /run/csi-gate --cluster {cluster} \
         --node node --kubeconfig {kubeconfig} {servers} >{proxy_log} 2>&1 &\n"
    ))
}

/// The pod runs the harness's own program, mounted from the machine with its libraries.
fn manifests(workload: Workload, cluster: &str, program: &Path) -> String {
    let libraries = ["/lib", "/lib64", "/usr/lib"].map(|dir| (Path::new(dir), dir));
    let files = [(program, "/app")].into_iter().chain(libraries).filter(|(from, _)| from.exists());
    let mount = |(i, (from, to))| {
        let name = format!("host-{i}");
        (
            json!({ "name": name, "hostPath": { "path": from } }),
            json!({ "name": name, "mountPath": to, "readOnly": true }),
        )
    };
    let (mut volumes, mut mounts): (Vec<_>, Vec<_>) = files.enumerate().map(mount).unzip();
    mounts.push(json!({ "name": "data", "mountPath": "/data" }));
    let namespace = Cluster::NAMESPACE;
    let (metadata, labels) = (json!({ "name": APP, "namespace": namespace }), json!({ "app": APP }));
    let claim = json!({
        "accessModes": ["ReadWriteOnce"], "storageClassName": STORAGE_CLASS_NAME, "resources": { "requests": { "storage": "64Mi" } },
    });
    let service = json!({ "selector": labels, "ports": [{ "port": DATA_PORT }] });
    let driver = json!({ "attachRequired": false, "fsGroupPolicy": "None" });
    let mut items = vec![
        json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": namespace } }),
        json!({ "apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": service }),
        json!({ "apiVersion": "storage.k8s.io/v1", "kind": "CSIDriver", "metadata": { "name": DRIVER }, "spec": driver }),
    ];
    let mut spec = json!({ "replicas": 0, "selector": { "matchLabels": labels } });
    if workload == Workload::StatefulSet {
        spec["serviceName"] = APP.into();
        spec["volumeClaimTemplates"] = json!([{ "metadata": { "name": "data" }, "spec": claim }]);
    } else {
        spec["strategy"] = json!({ "type": "Recreate" });
        volumes.push(json!({ "name": "data", "persistentVolumeClaim": { "claimName": workload.claim() } }));
        let metadata = json!({ "name": workload.claim(), "namespace": namespace });
        items.push(json!({ "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata, "spec": claim }));
    }
    let container = json!({
        "name": APP,
        "image": real_node::IMAGE,
        "imagePullPolicy": "Never",
        "command": ["/app", "ledger", cluster],
        "volumeMounts": mounts,
        "readinessProbe": { "httpGet": { "path": "/healthz", "port": DATA_PORT }, "periodSeconds": 1, "timeoutSeconds": 5 },
    });
    let pod = json!({
        "automountServiceAccountToken": false, "dnsPolicy": "Default", "containers": [container], "volumes": volumes,
    });
    spec["template"] = json!({ "metadata": { "labels": labels }, "spec": pod });
    items.push(json!({ "apiVersion": "apps/v1", "kind": format!("{workload:?}"), "metadata": metadata, "spec": spec }));
    json!({ "apiVersion": "v1", "kind": "List", "items": items }).to_string()
}
