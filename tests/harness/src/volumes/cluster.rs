//! A cluster with a real node, the shipped permissions, Velero, and the fake CSI driver with or without `csi-gate`.

use super::evidence::StepLog;
use super::fake_csi::{DRIVER, DRIVER_SOCKET, GATE_SOCKET};
use super::fake_storage::FakeStorage;
use super::fake_velero::FakeVelero;
use super::objects::{CLAIM, Objects, POD, SNAPSHOT_CLASS, STORAGE_CLASS, is_ready, text};
use super::observer::Observer;
use super::velero::Velero;
use super::{APP, ClusterPlan, Gate, Programs, Setup, TIMEOUT, Workload, real_programs};
use crate::deployment::TestDeployment;
use crate::kubernetes::{Cluster, ControlPlane, Rates, real_node, volume_crds};
use crate::topology::DATA_PORT;
use crate::wait::until;
use crate::{interop, programs};
use anyhow::{Result, ensure};
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use tokio::task::JoinSet;

pub(super) const STORAGE_CLASS_NAME: &str = "standard";
pub(super) const SNAPSHOT_CLASS_NAME: &str = "snapshots";
const AGENT_MANIFESTS: [&str; 2] = [
    include_str!("../../../../deploy/kubernetes/volumes-rbac.yaml"),
    include_str!("../../../../deploy/kubernetes/volumes-policy.yaml"),
];
const VOLUME_ROLE: &str = include_str!("../../../../deploy/kubernetes/volume-role.yaml");
const GATE_MANIFEST: &str = include_str!("../../../../deploy/kubernetes/csi-gate.yaml");
const FENCE_MANIFESTS: [&str; 2] = [
    include_str!("../../../../deploy/kubernetes/fence-policy.yaml"),
    include_str!("../../../../deploy/kubernetes/fence-rbac.yaml"),
];
const FENCE_ROLE: &str = include_str!("../../../../deploy/kubernetes/fence-role.yaml");
/// The watchdog starts once this file in the cluster's directory is gone.
const NO_WATCHDOG: &str = "no-watchdog";

pub(super) struct VolumeCluster {
    pub plan: ClusterPlan,
    pub objects: Objects,
    pub velero: Velero,
    storage: FakeStorage,
    workload: Workload,
    dir: PathBuf,
    _tasks: JoinSet<()>,
    pub cluster: Cluster,
}

impl VolumeCluster {
    /// Starts the cluster, with the workload at zero replicas.
    pub(super) async fn start(
        tidegate: &TestDeployment,
        setup: &Setup,
        plan: ClusterPlan,
        s3_url: &str,
        log: &StepLog,
    ) -> Result<Self> {
        let (name, dir) = (plan.name, tidegate.paths.file(plan.name));
        let control_plane =
            ControlPlane::start_on(tidegate.cluster_host(name, plan.last)?, &dir, Rates::Default).await?;
        let manifests = manifests(setup.workload, plan, &tidegate.paths.program("tidegate-stage")?);
        let mut cluster = Cluster::new(name, plan.region, control_plane, &manifests).await?;
        let gate_kubeconfig = install(&cluster.control_plane, setup.programs).await?;
        if plan.gate == Gate::Absent {
            install_fence(&cluster.control_plane).await?;
        }
        let provider = plan.region.split('/').next().unwrap_or_default();
        let disks = tidegate.paths.file(&format!("disks-{provider}"));
        std::fs::create_dir_all(dir.join("node"))?;
        let mut services = node_services(tidegate, plan, setup.programs, &disks, &gate_kubeconfig)?;
        if setup.programs == Programs::Real {
            std::os::unix::fs::symlink(interop::image_archive()?, dir.join("node/extra-image.tar"))?;
            services += real_programs::KEEP_POD_LOGS;
        }
        std::fs::write(dir.join("node/services.sh"), services)?;
        if plan.gate == Gate::WithoutWatchdog {
            std::fs::write(dir.join(NO_WATCHDOG), "")?;
        }
        cluster.add_real_node(plan.last + 1..=plan.last + 50).await?;
        let objects = Objects(cluster.control_plane.client());
        let storage = FakeStorage { objects: objects.clone(), disks, log: log.of(name) };
        let mut tasks = JoinSet::new();
        tasks.spawn(storage.clone().run_attacher());
        tasks.spawn(Observer { objects: objects.clone(), log: log.of(name) }.run());
        let fake = (setup.programs == Programs::Fake).then(|| FakeVelero::new(storage.clone()));
        if let Some(fake) = &fake {
            tasks.spawn(storage.clone().run());
            tasks.spawn(fake.clone().run());
            cluster.control_plane.apply(&fake_node_agent()).await?;
        } else {
            real_programs::start(&cluster.control_plane, &dir, plan.gate.endpoint()).await?;
        }
        let velero = Velero { objects: objects.clone(), fake };
        velero.create_location(s3_url).await?;
        let this = Self { plan, objects, velero, storage, workload: setup.workload, dir, _tasks: tasks, cluster };
        this.create_storage_class().await?;
        let metadata =
            json!({ "name": SNAPSHOT_CLASS_NAME, "labels": { "velero.io/csi-volumesnapshot-class": "true" } });
        let class = json!({ "metadata": metadata, "driver": DRIVER, "deletionPolicy": "Delete" });
        this.objects.create(SNAPSHOT_CLASS, class).await?;
        Ok(this)
    }

    /// Repairs [`Gate::WithoutWatchdog`].
    pub(super) fn start_watchdog(&self) -> Result<()> {
        Ok(std::fs::remove_file(self.dir.join(NO_WATCHDOG))?)
    }

    /// Its volumes are deleted with their claims, unless Tidegate retains them.
    pub(super) async fn create_storage_class(&self) -> Result<()> {
        let mode = if self.workload == Workload::Deployment { "Immediate" } else { "WaitForFirstConsumer" };
        let class =
            json!({ "metadata": { "name": STORAGE_CLASS_NAME }, "provisioner": DRIVER, "volumeBindingMode": mode });
        self.objects.create(STORAGE_CLASS, class).await.map(drop)
    }

    pub(super) async fn kubectl(&self, args: &[&str]) -> Result<String> {
        self.cluster.control_plane.kubectl(args).await
    }

    pub(super) async fn scale(&self, replicas: usize) -> Result<()> {
        let (target, replicas) =
            (format!("{}/{APP}", self.workload.key().to_lowercase()), format!("--replicas={replicas}"));
        self.kubectl(&["scale", "-n", Cluster::NAMESPACE, &target, &replicas]).await.map(drop)
    }

    pub(super) async fn pods(&self) -> Result<Vec<Value>> {
        self.objects.list(POD, &format!("app={APP}")).await
    }

    /// Waits until all replicas are ready, and returns the address of the first.
    pub(super) async fn ready_pod(&self) -> Result<SocketAddr> {
        until(&format!("the pods are ready in {}", self.plan.name), TIMEOUT, || async {
            let pods = self.pods().await?;
            let ready: Vec<&Value> = pods.iter().filter(|pod| is_ready(pod)).collect();
            ensure!(ready.len() >= self.workload.replicas(), "{}", json!(pods.last().map(|pod| &pod["status"])));
            Ok(SocketAddr::new(text(ready[0], "/status/podIP").parse()?, DATA_PORT))
        })
        .await
    }

    /// The directories behind the workload's current claims, in the order of [`Workload::claims`].
    pub(super) async fn volumes(&self) -> Result<Vec<PathBuf>> {
        let mut all = Vec::new();
        for claim in self.workload.claims() {
            all.push(self.storage.directory(&self.objects.get(CLAIM, claim).await?).await?);
        }
        Ok(all)
    }
}

/// An idle pod that looks like Velero's node agent, for which Tidegate's agent checks.
fn fake_node_agent() -> String {
    let labels = json!({ "name": "node-agent" });
    let container = json!({ "name": "idle", "image": real_node::IMAGE, "imagePullPolicy": "Never" });
    let pod = json!({ "automountServiceAccountToken": false, "dnsPolicy": "Default", "containers": [container] });
    let spec =
        json!({ "selector": { "matchLabels": labels }, "template": { "metadata": { "labels": labels }, "spec": pod } });
    let metadata = json!({ "name": "fake-node-agent", "namespace": "velero" });
    json!({ "apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": metadata, "spec": spec }).to_string()
}

/// Creates the CRDs and the shipped permissions. Returns the kubeconfig of `csi-gate`.
async fn install(control_plane: &ControlPlane, programs: Programs) -> Result<PathBuf> {
    let namespace = "apiVersion: v1\nkind: Namespace\nmetadata: { name: velero }\n";
    let crds = if programs == Programs::Real { interop::crds()? } else { volume_crds()? };
    let is_rbac = |document: &&str| !document.contains("kind: DaemonSet");
    let documents =
        [namespace, &crds].into_iter().chain(AGENT_MANIFESTS).chain(GATE_MANIFEST.split("---\n").filter(is_rbac));
    control_plane.apply(&documents.collect::<Vec<_>>().join("---\n")).await?;
    control_plane
        .kubectl_with_input(&["apply", "--server-side", "-n", Cluster::NAMESPACE, "-f", "-"], VOLUME_ROLE)
        .await?;
    control_plane.service_account_kubeconfig("tidegate", "csi-gate").await
}

/// Creates the shipped admission policy and permissions for `fencing: unmount`.
async fn install_fence(control_plane: &ControlPlane) -> Result<()> {
    control_plane.apply(&FENCE_MANIFESTS.join("---\n")).await?;
    let apply = ["apply", "--server-side", "-n", Cluster::NAMESPACE, "-f", "-"];
    control_plane.kubectl_with_input(&apply, FENCE_ROLE).await.map(drop)
}

/// The shell commands that start the driver and `csi-gate` in the node's namespaces, as a DaemonSet would. They run in
/// the node's directory, which is in the cluster's.
fn node_services(
    tidegate: &TestDeployment,
    plan: ClusterPlan,
    others: Programs,
    disks: &Path,
    kubeconfig: &Path,
) -> Result<String> {
    let paths = &tidegate.paths;
    let cluster = plan.name;
    let (stage, gate) = (paths.program("tidegate-stage")?, paths.program("csi-gate")?);
    let (stage, gate, disks, kubeconfig) = (stage.display(), gate.display(), disks.display(), kubeconfig.display());
    let servers = programs::servers(paths, &tidegate.topology, cluster).join(" ");
    let [driver_log, watchdog_log, proxy_log] =
        ["fake-csi", "watchdog", "gate"].map(|name| paths.log(&format!("{name} {cluster}")).display().to_string());
    // The real programs include a registrar.
    let registered = if others == Programs::Fake { plan.gate.endpoint() } else { "" };
    let driver = format!("'{stage}' fake-csi {disks} {registered} >{driver_log} 2>&1 &\n");
    if plan.gate == Gate::Absent {
        return Ok(driver);
    }
    Ok(format!(
        "export NO_COLOR=1\nmkdir /run/csi-gate\n{driver}\
         (while [ -e ../{NO_WATCHDOG} ]; do sleep 0.2; done; \
         exec '{gate}' watchdog --state-dir /run/csi-gate) >{watchdog_log} 2>&1 &\n\
         '{gate}' proxy --listen {GATE_SOCKET} --driver {DRIVER_SOCKET} --state-dir /run/csi-gate --cluster {cluster} \
         --node node --kubeconfig {kubeconfig} {servers} >{proxy_log} 2>&1 &\n"
    ))
}

/// The pod runs the harness's own program, mounted from the machine with its libraries.
fn manifests(workload: Workload, plan: ClusterPlan, program: &Path) -> String {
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
    mounts.extend(workload.mounts().iter().map(|name| json!({ "name": name, "mountPath": format!("/{name}") })));
    let namespace = Cluster::NAMESPACE;
    let (metadata, labels) = (json!({ "name": APP, "namespace": namespace }), json!({ "app": APP }));
    let claim = json!({
        "accessModes": ["ReadWriteOnce"], "storageClassName": STORAGE_CLASS_NAME, "resources": { "requests": { "storage": "64Mi" } },
    });
    let service = json!({ "selector": labels, "ports": [{ "port": DATA_PORT }] });
    // Nodes report the unmount only of volumes that are attached.
    let driver = json!({ "attachRequired": plan.gate == Gate::Absent, "fsGroupPolicy": "None" });
    let mut items = vec![
        json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": namespace } }),
        json!({ "apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": service }),
        json!({ "apiVersion": "storage.k8s.io/v1", "kind": "CSIDriver", "metadata": { "name": DRIVER }, "spec": driver }),
    ];
    let mut spec = json!({ "replicas": 0, "selector": { "matchLabels": labels } });
    let kind = if workload == Workload::Deployment {
        let name = workload.claims()[0];
        spec["strategy"] = json!({ "type": "Recreate" });
        volumes.push(json!({ "name": "data", "persistentVolumeClaim": { "claimName": name } }));
        let metadata = json!({ "name": name, "namespace": namespace });
        items.push(json!({ "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata, "spec": claim }));
        "Deployment"
    } else {
        let templates = workload.mounts().iter().map(|name| json!({ "metadata": { "name": name }, "spec": claim }));
        spec["serviceName"] = APP.into();
        spec["volumeClaimTemplates"] = templates.collect();
        "StatefulSet"
    };
    let container = json!({
        "name": APP,
        "image": real_node::IMAGE,
        "imagePullPolicy": "Never",
        "command": ["/app", "ledger", plan.name],
        "volumeMounts": mounts,
        "readinessProbe": { "httpGet": { "path": "/healthz", "port": DATA_PORT }, "periodSeconds": 1, "timeoutSeconds": 5 },
    });
    let pod = json!({
        "automountServiceAccountToken": false, "dnsPolicy": "Default", "containers": [container], "volumes": volumes,
    });
    spec["template"] = json!({ "metadata": { "labels": labels }, "spec": pod });
    items.push(json!({ "apiVersion": "apps/v1", "kind": kind, "metadata": metadata, "spec": spec }));
    json!({ "apiVersion": "v1", "kind": "List", "items": items }).to_string()
}
