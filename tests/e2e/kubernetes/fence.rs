//! Tests the manifests for `volumes.fencing: unmount`, and the agent's steps under them.

use crate::kubernetes::fake_server::FakeServer;
use crate::kubernetes::fixture::{Agent, Cluster, MANIFESTS, Namespace, deployment, eventually, object};
use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tidegate_e2e::{NO_KUBERNETES, skip};
use tidegate_harness::kubernetes;
use tidegate_proto::v1::{DesiredWorkload, FenceStep, Scaler, UnmountReport, VolumeOrder};

const CLOSED: &str = "Tidegate has closed claim";
const LEDGER: &str = "fence.tidegate/ledger";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn policy_closes_claims_and_the_agent_proves_the_unmount() -> Result<()> {
    if !kubernetes::is_installed() {
        return skip(NO_KUBERNETES);
    }
    let cluster = Cluster::start().await?;
    let velero = cluster.namespace("velero", &[]).await?;
    apply(&velero, &["volumes-rbac", "volumes-policy", "fence-rbac"]).await?;

    let mut holder = Holder::start(&cluster).await?;
    holder.order(FenceStep::Check, 0);
    holder.until(|found| !found.is_closed && found.problem.contains("tidegate-fence is not in force")).await?;
    apply(&velero, &["fence-policy"]).await?;
    concurrently!(
        agent_closes_proves_and_opens(holder),
        only_closed_claims_are_refused(&cluster),
        probe_shows_the_annotation(&cluster),
        agent_changes_only_its_annotations(&cluster),
        others_can_empty_the_annotation_but_not_drop_it(&cluster),
    )
}

async fn apply(ns: &Namespace<'_>, files: &[&str]) -> Result<()> {
    for file in files {
        ns.kubectl(&format!("apply -f {MANIFESTS}/{file}.yaml")).await?;
    }
    Ok(())
}

fn fails_with<T: std::fmt::Debug>(result: &Result<T>, text: &str) -> Result<()> {
    ensure!(result.as_ref().is_err_and(|error| error.to_string().contains(text)), "no `{text}` in {result:?}");
    Ok(())
}

fn pod(claim: &str) -> Value {
    let volumes =
        json!([{"name": "tmp", "emptyDir": {}}, {"name": "v", "persistentVolumeClaim": {"claimName": claim}}]);
    let spec = json!({"containers": [{"name": "app", "image": "registry.invalid/app"}], "volumes": volumes});
    object("v1", "Pod", "debug", &spec)
}

/// A namespace in which the agent has the Roles for volumes and their fence.
struct Fenced<'a> {
    ns: Namespace<'a>,
    name: &'static str,
    /// The flag that makes kubectl use the agent's account.
    as_agent: String,
}

impl<'a> Fenced<'a> {
    async fn create(cluster: &'a Cluster, name: &'static str, objects: &[Value]) -> Result<Self> {
        let ns = cluster.namespace(name, objects).await?;
        apply(&ns, &["volume-role", "fence-role"]).await?;
        Ok(Self { ns, name, as_agent: format!("--kubeconfig={}", cluster.kubeconfig.display()) })
    }

    /// Patches the metadata of a Namespace as the agent does.
    async fn patch(&self, namespace: &str, metadata: &Value, dry_run: &str) -> Result<String> {
        let flags = format!("--type=merge --patch-file=/dev/stdin --field-manager=tidegate --dry-run={dry_run}");
        let args = format!("patch namespace {namespace} {flags} {}", self.as_agent);
        self.ns.kubectl_with_input(&args, &json!({"metadata": metadata}).to_string()).await
    }

    /// Tries until the Role has taken effect.
    async fn annotate(&self, annotations: &Value) -> Result<()> {
        let metadata = json!({"annotations": annotations});
        eventually(async || self.patch(self.name, &metadata, "none").await.map(drop)).await
    }

    async fn dry_run(&self, object: &Value) -> Result<String> {
        self.ns.kubectl_with_input("create --validate=false --dry-run=server -f -", &object.to_string()).await
    }

    async fn dry_run_as_agent(&self, object: &Value) -> Result<String> {
        let args = format!("create --validate=false --dry-run=server -f - {}", self.as_agent);
        self.ns.kubectl_with_input(&args, &object.to_string()).await
    }

    async fn until_closed(&self, claim: &str) -> Result<()> {
        eventually(async || fails_with(&self.dry_run(&pod(claim)).await, CLOSED)).await
    }

    async fn until_open(&self, claim: &str) -> Result<()> {
        eventually(async || self.dry_run(&pod(claim)).await.map(drop)).await
    }
}

async fn only_closed_claims_are_refused(cluster: &Cluster) -> Result<()> {
    let fenced = Fenced::create(cluster, "claims", &[]).await?;
    fenced.until_open("shared").await?;
    fenced.annotate(&json!({LEDGER: "1/42 shared data-ledger-*", "fence.tidegate/cache": "1/2 cache"})).await?;
    for claim in ["shared", "data-ledger-0", "data-ledger-12", "cache"] {
        fenced.until_closed(claim).await?;
    }
    for claim in ["shared-1", "data-ledger-x", "data-ledger-2-0", "other"] {
        fenced.dry_run(&pod(claim)).await?;
    }
    let mut without_volumes = pod("shared");
    without_volumes["spec"]["volumes"] = Value::Null;
    fenced.dry_run(&without_volumes).await?;
    Fenced::create(cluster, "neighbour", &[]).await?.until_open("shared").await?;

    // A standby cluster is always closed, and the agent must still be able to rehearse its pods.
    apply(&fenced.ns, &["rehearsal-role"]).await?;
    eventually(async || fenced.dry_run_as_agent(&pod("shared")).await).await?;

    fenced.annotate(&json!({LEDGER: null})).await?;
    fenced.until_open("shared").await?;
    fenced.until_closed("cache").await
}

async fn probe_shows_the_annotation(cluster: &Cluster) -> Result<()> {
    let fenced = Fenced::create(cluster, "probe", &[]).await?;
    let lease = object("coordination.k8s.io/v1", "Lease", "tidegate-ledger", &json!({}));
    eventually(async || fails_with(&fenced.dry_run_as_agent(&lease).await, "tidegate fence []")).await?;
    fenced.dry_run(&lease).await?;

    let create = format!("create --validate=false -f - {}", fenced.as_agent);
    fenced.ns.kubectl_with_input(&create, &lease.to_string()).await?;
    fenced.annotate(&json!({LEDGER: "1/42 data"})).await?;
    eventually(async || fails_with(&fenced.dry_run_as_agent(&lease).await, "tidegate fence [1/42 data]")).await
}

async fn agent_changes_only_its_annotations(cluster: &Cluster) -> Result<()> {
    let fenced = Fenced::create(cluster, "narrowed", &[]).await?;
    fenced.ns.kubectl("annotate namespace narrowed owner=shop").await?;
    for metadata in [
        json!({"labels": {"pod-security.kubernetes.io/enforce": "privileged"}}),
        json!({"annotations": {"other": "x"}}),
        json!({"annotations": {"owner": null}}),
        json!({"finalizers": ["example.com/keep"]}),
    ] {
        eventually(async || {
            fails_with(&fenced.patch("narrowed", &metadata, "server").await, "the agent may change only")
        })
        .await?;
    }
    let own = json!({"annotations": {LEDGER: "1/1 data"}});
    fenced.patch("narrowed", &own, "server").await?;
    fails_with(&fenced.patch("velero", &own, "server").await, "forbidden")
}

async fn others_can_empty_the_annotation_but_not_drop_it(cluster: &Cluster) -> Result<()> {
    const KEEP: &str = "keeps pods away from outdated data";
    let fenced = Fenced::create(cluster, "guarded", &[]).await?;
    let ns = &fenced.ns;
    fenced.annotate(&json!({LEDGER: "1/42 data"})).await?;
    for change in [format!("{LEDGER}-"), format!("{LEDGER}=1/42")] {
        let args = format!("annotate --overwrite --dry-run=server namespace guarded {change}");
        eventually(async || fails_with(&ns.kubectl(&args).await, KEEP)).await?;
    }
    let manifest = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "guarded"}}).to_string();
    fails_with(&ns.kubectl_with_input("replace -f -", &manifest).await, KEEP)?;
    ns.kubectl_with_input("apply -f -", &manifest).await?;
    ns.kubectl("label namespace guarded team=shop").await?;
    fenced.until_closed("data").await?;

    ns.kubectl(&format!("annotate --overwrite namespace guarded {LEDGER}=")).await?;
    fenced.until_open("data").await?;
    ns.kubectl(&format!("annotate namespace guarded {LEDGER}-")).await.map(drop)
}

/// The Deployment `ledger` at 0 replicas, with the claim `data` on the volume `disk`, and an agent.
struct Holder<'a> {
    fenced: Fenced<'a>,
    server: FakeServer,
    _agent: Agent,
    revision: u64,
}

impl<'a> Holder<'a> {
    async fn start(cluster: &'a Cluster) -> Result<Self> {
        let mut ledger = deployment("ledger", 0);
        ledger["spec"]["template"]["spec"]["volumes"] = pod("data")["spec"]["volumes"].clone();
        let claim = json!({
            "accessModes": ["ReadWriteOnce"], "storageClassName": "", "volumeName": "disk",
            "resources": {"requests": {"storage": "1Gi"}},
        });
        let volume = json!({
            "accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"},
            "csi": {"driver": "disk.example", "volumeHandle": "disk"},
        });
        let claim = object("v1", "PersistentVolumeClaim", "data", &claim);
        let volume = object("v1", "PersistentVolume", "disk", &volume);
        let fenced = Fenced::create(cluster, "holder", &[ledger, claim, volume]).await?;
        let (agent, server) = cluster.agent().await?;
        Ok(Self { fenced, server, _agent: agent, revision: 0 })
    }

    fn order(&mut self, step: FenceStep, replicas: u32) {
        self.revision += 1;
        let order = VolumeOrder {
            revision: self.revision,
            epoch: 1,
            holder: "test".into(),
            holder_epoch: 1,
            replicas: Some(replicas),
            backup_location: "eu".into(),
            fence_step: step.into(),
            ..VolumeOrder::default()
        };
        let workload = self.fenced.ns.worker("ledger", Scaler::Tidegate, None);
        self.server.send(1, 1, &[DesiredWorkload { volumes: Some(order), ..workload }]);
    }

    /// Waits for findings under the last order.
    async fn until(&self, condition: impl Fn(&UnmountReport) -> bool) -> Result<()> {
        let holds = |found: &UnmountReport| found.revision == self.revision && condition(found);
        let reported = self.server.until("ledger", |workload| {
            let volumes = workload.report.volumes.as_ref();
            volumes.and_then(|volumes| volumes.unmount.as_ref()).is_some_and(holds)
        });
        reported.await.map(drop)
    }

    async fn until_blocked(&self, text: &str) -> Result<()> {
        self.until(|found| found.is_closed && !found.is_unmounted && found.blocker.contains(text)).await
    }
}

async fn agent_closes_proves_and_opens(mut holder: Holder<'_>) -> Result<()> {
    holder.until(|found| found.is_closed && found.problem.is_empty()).await?;
    holder.fenced.until_closed("data").await?;

    holder.order(FenceStep::Open, 0);
    holder.fenced.until_open("data").await?;
    // No node has this label, so the pod stays Pending.
    let mut foreign = pod("data");
    foreign["spec"]["nodeSelector"] = json!({"pool": "none"});
    let spec = json!({"attacher": "disk.example", "nodeName": "old", "source": {"persistentVolumeName": "disk"}});
    holder.fenced.ns.create(&[foreign, object("storage.k8s.io/v1", "VolumeAttachment", "stuck", &spec)]).await?;
    holder.order(FenceStep::Check, 0);
    holder.until_blocked("pod debug mounts claim data, and is not part of the workload").await?;

    holder.fenced.ns.kubectl("annotate pv disk tidegate/last-node=old/1").await?;
    holder.until_blocked("node old was deleted while it had claim data mounted").await?;
    holder.order(FenceStep::Prove, 0);
    for (blocker, fix) in [
        ("node old was deleted", "annotate pv disk tidegate/last-node-"),
        ("pod debug still mounts claim data", "delete pod debug"),
        ("claim data is still attached to node old", "delete volumeattachment stuck"),
    ] {
        holder.until_blocked(blocker).await?;
        holder.fenced.ns.kubectl(fix).await?;
    }
    holder.until(|found| found.is_closed && found.is_unmounted).await?;

    holder.order(FenceStep::Close, 0);
    holder.until(|found| found.is_closed && !found.is_unmounted).await?;
    // The volumes are fenced by leases again, and this cluster is to run the pods.
    holder.order(FenceStep::Unspecified, 1);
    holder.fenced.until_open("data").await
}
