//! Tests how an agent carries out volume orders. The tests play Velero, the snapshot controller and the provisioner.

use crate::kubernetes::fake_server::FakeServer;
use crate::kubernetes::fixture::{Agent, Cluster, MANIFESTS, Namespace, deployment, eventually, object};
use anyhow::{Result, ensure};
use serde_json::{Value, json};
use std::time::{SystemTime, UNIX_EPOCH};
use tidegate_e2e::testbed::{LISTEN_IP, free};
use tidegate_e2e::{NO_KUBERNETES, skip};
use tidegate_harness::kubernetes;
use tidegate_identity::ca::{CA, CertificateAuthority};
use tidegate_identity::{ComponentId, ComponentRole, Identity, TlsArgs, connect_to_cluster};
use tidegate_proto::v1::task_report::State;
use tidegate_proto::v1::volume_order::Task;
use tidegate_proto::v1::volume_witness_client::VolumeWitnessClient;
use tidegate_proto::v1::workload_problem::Kind;
use tidegate_proto::v1::{
    BackupTask, BucketAddress, DesiredWorkload, LeaseRequest, RestoreTask, Scaler, TaskReport, VolumeClaim,
    VolumeOrder, VolumeReport,
};
use tonic::Code;

const CLAIM: &str = "data-db-0";
const DRIVER: &str = "disk.example";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn agent_carries_out_volume_orders() -> Result<()> {
    if !kubernetes::is_installed() {
        return skip(NO_KUBERNETES);
    }
    let cluster = Cluster::start().await?;
    let mut class = json!({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "disk"}});
    (class["provisioner"], class["volumeBindingMode"]) = (json!(DRIVER), json!("WaitForFirstConsumer"));
    // Agents must leave this one out of their reports.
    let mut in_tree = class.clone();
    in_tree["metadata"]["name"] = json!("in-tree");
    in_tree["provisioner"] = json!("kubernetes.io/aws-ebs");
    let velero = cluster.namespace("velero", &[class, in_tree]).await?;
    cluster.plane.apply(&kubernetes::volume_crds()?).await?;
    velero.kubectl("wait crd --all --for=condition=Established --timeout=150s").await?;
    let spec = json!({"provider": "aws", "objectStorage": {"bucket": "eu"}});
    let mut location = object("velero.io/v1", "BackupStorageLocation", "eu", &spec);
    location["status"] = json!({"phase": "Available"});
    velero.create(&[location]).await?;
    velero.kubectl(&format!("apply -f {MANIFESTS}/volumes-rbac.yaml -f {MANIFESTS}/volumes-policy.yaml")).await?;
    concurrently!(
        claims_are_marked_before_scaling_and_stale_orders_are_ignored(&cluster),
        witness_confirms_only_current_epochs(&cluster),
        backup_succeeds_only_with_the_data_of_every_claim(&cluster),
        restore_replaces_claims_and_retains_their_volumes(&cluster),
        snapshots_are_taken_and_imported(&cluster),
        replaced_volume_and_its_acceptance_are_reported(&cluster),
        backups_do_not_expire_and_are_deleted_only_by_order(&cluster),
        volume_is_reported_after_its_workload_and_claim_are_gone(&cluster),
    )
}

fn claim_spec() -> Value {
    json!({"accessModes": ["ReadWriteOnce"], "storageClassName": "disk", "resources": {"requests": {"storage": "1Gi"}}})
}

fn stateful_set() -> Value {
    let mut set = deployment("db", 0);
    set["kind"] = json!("StatefulSet");
    set["spec"]["volumeClaimTemplates"] = json!([{"metadata": {"name": "data"}, "spec": claim_spec()}]);
    set
}

fn claim(labels: &Value) -> Value {
    let mut claim = object("v1", "PersistentVolumeClaim", CLAIM, &claim_spec());
    claim["metadata"]["labels"] = labels.clone();
    claim
}

/// A volume that binds to the namespace's claim.
fn volume(name: &str, namespace: &str) -> Value {
    let spec = json!({
        "accessModes": ["ReadWriteOnce"], "storageClassName": "disk", "capacity": {"storage": "1Gi"},
        "csi": {"driver": DRIVER, "volumeHandle": name}, "persistentVolumeReclaimPolicy": "Delete",
        "claimRef": {"namespace": namespace, "name": CLAIM},
    });
    object("v1", "PersistentVolume", name, &spec)
}

/// A DataUpload or DataDownload of the task `name`.
fn transfer(kind: &str, name: &str, namespace: &str, status: &Value) -> Value {
    let (label, mut spec) = match kind {
        "DataUpload" => ("velero.io/backup-name", json!({"snapshotType": "CSI", "sourcePVC": CLAIM})),
        _ => {
            let target = json!({"namespace": namespace, "pvc": CLAIM, "pv": ""});
            ("velero.io/restore-name", json!({"snapshotID": "1", "targetVolume": target}))
        }
    };
    for (key, value) in [("backupStorageLocation", "eu"), ("operationTimeout", "1m"), ("sourceNamespace", namespace)] {
        spec[key] = json!(value);
    }
    let mut transfer = object("velero.io/v2alpha1", kind, name, &spec);
    (transfer["metadata"]["labels"], transfer["status"]) = (json!({label: name}), status.clone());
    transfer
}

fn phase(name: &str) -> Value {
    json!({"phase": name})
}

fn backup(name: &str, snapshots: bool) -> Task {
    Task::Backup(BackupTask { name: name.into(), snapshots, keep_ms: 3_600_000, timeout_ms: 3_600_000 })
}

fn restore(name: &str, snapshots: bool, claims: &[VolumeClaim]) -> Task {
    let (name, backup, claims) = (name.into(), "synced".into(), claims.to_vec());
    Task::Restore(RestoreTask { name, backup, snapshots, claims, timeout_ms: 60_000 })
}

/// The StatefulSet `db` at 0 replicas with one bound claim, and an agent of its own.
struct Fixture<'a> {
    ns: Namespace<'a>,
    velero: Namespace<'a>,
    server: FakeServer,
    agent: Agent,
    order: VolumeOrder,
    claims: Vec<VolumeClaim>,
}

impl<'a> Fixture<'a> {
    /// The volume is named after the namespace.
    async fn start(cluster: &'a Cluster, name: &'static str) -> Result<Self> {
        let ns = cluster.namespace(name, &[stateful_set(), claim(&json!({})), volume(name, name)]).await?;
        ns.kubectl(&format!("apply -f {MANIFESTS}/volume-role.yaml")).await?;
        let (agent, server) = cluster.agent().await?;
        server.send(1, 1, &[DesiredWorkload { stateful_set: true, ..ns.worker("db", Scaler::Tidegate, None) }]);
        let has_volume = |claim: &VolumeClaim| claim.bound && claim.volume_handle == name;
        let claims = server.until("db", |w| w.report.claims.iter().any(has_volume)).await?.report.claims;
        let order = VolumeOrder {
            incarnation: 1,
            epoch: 1,
            holder: "test".into(),
            holder_epoch: 1,
            backup_location: "eu".into(),
            bucket: "eu".into(),
            snapshot_class: "snap".into(),
            ..VolumeOrder::default()
        };
        Ok(Self { ns, velero: cluster.existing("velero"), server, agent, order, claims })
    }

    fn send(&self, order: &VolumeOrder) {
        let workload = self.ns.worker("db", Scaler::Tidegate, Some(7));
        self.server.send(1, 1, &[DesiredWorkload { stateful_set: true, volumes: Some(order.clone()), ..workload }]);
    }

    fn next(&mut self, change: impl FnOnce(&mut VolumeOrder)) {
        self.order.revision += 1;
        change(&mut self.order);
        self.send(&self.order);
    }

    async fn until(&self, condition: impl Fn(&VolumeReport) -> bool) -> Result<VolumeReport> {
        let workload = self.server.until("db", |w| w.report.volumes.as_ref().is_some_and(&condition)).await?;
        Ok(workload.report.volumes.unwrap_or_default())
    }

    async fn run(&mut self, task: Task, state: State, text: &str) -> Result<TaskReport> {
        self.next(|order| order.task = Some(task));
        self.until_task(state, text).await
    }

    async fn until_task(&self, state: State, text: &str) -> Result<TaskReport> {
        let matches = |task: &TaskReport| task.state() == state && task.message.contains(text);
        let report = self.until(|v| v.revision == self.order.revision && v.task.as_ref().is_some_and(matches)).await?;
        Ok(report.task.unwrap_or_default())
    }

    async fn set_status(&self, object: &str, status: &Value) -> Result<()> {
        self.velero.patch(object, &json!({"status": status})).await
    }

    async fn until_annotation(&self, claim: &str, key: &str, condition: impl Fn(&str) -> bool) -> Result<()> {
        eventually(async || {
            let metadata = &self.ns.get(&format!("pvc/{claim}")).await?["metadata"];
            ensure!(metadata["annotations"][key].as_str().is_some_and(&condition), "{}", metadata["annotations"]);
            Ok(())
        })
        .await
    }
}

async fn claims_are_marked_before_scaling_and_stale_orders_are_ignored(cluster: &Cluster) -> Result<()> {
    let mut f = Fixture::start(cluster, "marks").await?;
    let VolumeClaim { name, bytes, storage_class, pinned, .. } = f.claims[0].clone();
    ensure!((name, bytes, storage_class, pinned) == (CLAIM.into(), 1 << 30, "disk".into(), String::new()));
    f.send(&f.order);
    f.until(|v| v.storage_classes == ["disk"] && v.epoch == 0).await?;
    ensure!(f.ns.kubectl("get leases -o name").await?.is_empty());

    f.next(|order| (order.revision, order.epoch, order.holder_epoch, order.replicas) = (5, 3, 3, Some(1)));
    f.server.until("db", |w| w.report.replicas == 1).await?;
    let marked = &f.ns.get(&format!("pvc/{CLAIM}")).await?["metadata"];
    ensure!(marked["annotations"]["tidegate/epoch"] == "3" && marked["labels"]["tidegate/workload"] == "db");
    ensure!(f.ns.get("pv/marks").await?["spec"]["persistentVolumeReclaimPolicy"] == "Retain");
    f.until(|v| v.writer_nodes.len() == 1 && v.problem.is_empty() && v.backup_problem.is_empty()).await?;
    f.ns.create(&[object("v1", "PersistentVolumeClaim", "data-db-1", &claim_spec())]).await?;
    f.until_annotation("data-db-1", "tidegate/epoch", |epoch| epoch == "3").await?;

    // The seal outlives the agent.
    f.agent.terminate().await?;
    (f.agent, f.server) = cluster.agent().await?;
    let task = Some(backup("stale", false));
    f.send(&VolumeOrder { revision: 4, epoch: 9, holder_epoch: 9, replicas: Some(0), task, ..f.order.clone() });
    f.until(|v| (v.revision, v.epoch, v.holder_epoch) == (5, 3, 3) && v.task.is_none()).await?;
    f.next(|order| (order.incarnation, order.epoch, order.holder_epoch, order.replicas) = (2, 2, 2, None));
    f.until(|v| (v.incarnation, v.epoch) == (2, 3)).await?;
    f.run(backup("unbound", false), State::Failed, "claim data-db-1 is not bound").await?;
    f.until_annotation(CLAIM, "tidegate/epoch", |epoch| epoch == "3").await?;

    let policy = json!({"spec": {"persistentVolumeClaimRetentionPolicy": {"whenScaled": "Delete"}}});
    f.ns.kubectl("delete pvc data-db-1").await?;
    f.ns.patch("statefulset/db", &policy).await?;
    f.server.until_problem("db", Kind::WriteRefused, "StatefulSet marks/db down would delete").await?;
    f.order.replicas = Some(0);
    f.run(backup("pinned", false), State::Failed, "whenScaled: Delete").await?;
    f.agent.until_metric("writes_total{result=\"ok\"} 0").await?;
    ensure!(f.ns.get("statefulset/db").await?["spec"]["replicas"] == 1);

    // kubectl reads an object before it patches it.
    f.ns.kubectl("create clusterrole reader --verb=get --resource=persistentvolumes").await?;
    f.ns.kubectl("create clusterrolebinding reader --clusterrole=reader --serviceaccount=tidegate:cluster-agent")
        .await?;
    let as_agent = format!("--kubeconfig={} --dry-run=server", cluster.kubeconfig.display());
    for (object, patch, text) in [
        ("pv/marks", json!({"spec": {"persistentVolumeReclaimPolicy": "Delete"}}), "only to Retain"),
        ("pv/marks", json!({"spec": {"claimRef": null}}), "only its own fields"),
        ("statefulset/db", json!({"spec": {"minReadySeconds": 1}}), "only the replica number"),
    ] {
        eventually(async || {
            let result = f.ns.patch(&format!("{object} {as_agent}"), &patch).await;
            ensure!(result.as_ref().is_err_and(|error| error.to_string().contains(text)), "{patch}: {result:?}");
            Ok(())
        })
        .await?;
    }
    Ok(())
}

async fn witness_confirms_only_current_epochs(cluster: &Cluster) -> Result<()> {
    let (pki, now) = (cluster.paths.file("pki"), SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs() as i64);
    let issuer = CertificateAuthority::init(&pki, "test.example", now, 2)?;
    for name in ["test", "other"] {
        issuer.issue(&ComponentId::new(ComponentRole::Cluster, name)?, &[], now, 1, &pki.join(name))?;
    }
    let mut f = Fixture::start(cluster, "witness").await?;
    let (address, dir) = (free(LISTEN_IP)?, pki.display());
    // This agent never gets an order, because its server refuses streams.
    let absent = FakeServer::start(None).await?;
    let flags = format!("--server={} --witness={address} --tls-cert={dir}/test --tls-ca={dir}/{CA}", absent.url);
    let _witness = cluster.agent_with(&flags.split(' ').collect::<Vec<_>>())?;
    let tls = TlsArgs { tls_cert: Some(pki.join("other")), tls_ca: Some(pki.join(CA)), ..TlsArgs::default() };
    let identity = Identity::open(&tls, ComponentRole::Cluster, None)?;
    let connect = async |name: &str| -> Result<_> {
        Ok(connect_to_cluster(name, format!("https://{address}").parse()?, identity.as_deref()).await?)
    };
    let client = VolumeWitnessClient::new(eventually(async || connect("test").await).await?);
    ensure!(connect("third").await.is_err_and(|error| error.to_string().contains("not of `cluster/third`")));
    let confirm = async |cluster: &str, epoch| {
        let request =
            LeaseRequest { cluster: cluster.into(), workload: "witness/db".into(), epoch, ..Default::default() };
        client.clone().confirm(request).await.map_or_else(|status| status.code(), |_| Code::Ok)
    };
    ensure!(confirm("other", 1).await == Code::NotFound);
    for epoch in [1, 2] {
        f.next(|order| (order.epoch, order.holder) = (epoch, "other".into()));
        f.until(|v| v.epoch == epoch).await?;
        ensure!(confirm("other", epoch - 1).await == Code::FailedPrecondition);
        ensure!((confirm("other", epoch).await, confirm("other", epoch + 1).await) == (Code::Ok, Code::Ok));
    }
    ensure!(confirm("third", 2).await == Code::PermissionDenied);
    f.until_annotation(CLAIM, "tidegate/epoch", |epoch| epoch == "0").await?;

    f.ns.kubectl("delete rolebinding tidegate-volumes").await?;
    f.until(|v| v.problem.contains("may not get leases") && v.epoch == 2).await?;
    ensure!(confirm("other", 2).await == Code::Unavailable);
    Ok(())
}

async fn backup_succeeds_only_with_the_data_of_every_claim(cluster: &Cluster) -> Result<()> {
    let mut f = Fixture::start(cluster, "backup").await?;
    f.order.bucket = "us".into();
    let refused = f.run(backup("abroad", false), State::Failed, "points to bucket `eu`").await?;
    f.until(|v| v.backup_problem == refused.message).await?;
    ensure!(f.velero.get("backups.velero.io/abroad").await.is_err());
    f.order.bucket = "eu".into();
    let address = f.until(|v| v.address.is_some()).await?.address.unwrap_or_default();
    f.order.address = Some(BucketAddress { account: "germany".into(), ..address.clone() });
    f.run(backup("other-account", false), State::Failed, "has account `` instead of `germany`").await?;
    ensure!(f.velero.get("backups.velero.io/other-account").await.is_err());
    f.order.address = Some(address);
    for (name, status, text) in [
        ("invalid", json!({"phase": "FailedValidation", "validationErrors": ["bad-ttl"]}), "bad-ttl"),
        ("failed", json!({"phase": "Failed", "failureReason": "restarted"}), "restarted"),
        ("partial", phase("PartiallyFailed"), "is PartiallyFailed"),
        ("waiting", phase("WaitingForPluginOperationsPartiallyFailed"), "OperationsPartiallyFailed"),
        ("finalizing", phase("FinalizingPartiallyFailed"), "is FinalizingPartiallyFailed"),
        ("empty", phase("Completed"), "without the data of claim data-db-0"),
    ] {
        f.run(backup(name, false), State::Running, "until Velero starts").await?;
        f.set_status(&format!("backups.velero.io/{name}"), &status).await?;
        f.until_task(State::Failed, text).await?;
    }
    let failed = transfer("DataUpload", "upload", "backup", &json!({"phase": "Failed", "message": "disk full"}));
    let copied = json!({"phase": "Completed", "progress": {"bytesDone": 5, "totalBytes": 5}});
    let mut sibling = transfer("DataUpload", "upload", "backup", &phase("Prepared"));
    sibling["metadata"]["name"] = "sibling".into();
    f.velero.create(&[failed, sibling, transfer("DataUpload", "good", "backup", &copied)]).await?;
    f.run(backup("upload", false), State::Failed, "disk full").await?;
    ensure!(f.velero.get("dataupload/sibling").await?["spec"]["cancel"] == true);
    ensure!(f.run(backup("good", false), State::Running, "until Velero starts").await?.bytes_done == 5);

    f.agent.terminate().await?;
    f.set_status("backups.velero.io/good", &phase("Completed")).await?;
    (f.agent, f.server) = cluster.agent().await?;
    f.send(&f.order);
    ensure!(f.until_task(State::Done, "").await?.claims == f.claims);
    let spec = &f.velero.get("backups.velero.io/good").await?["spec"];
    ensure!(spec["snapshotMoveData"] == true && spec["labelSelector"]["matchLabels"]["tidegate/workload"] == "db");
    ensure!(spec["defaultVolumesToFsBackup"] == false && spec["csiSnapshotTimeout"] == "600000ms");
    ensure!(spec["ttl"] == "3600000ms", "the server orders no deletions");
    Ok(())
}

async fn backups_do_not_expire_and_are_deleted_only_by_order(cluster: &Cluster) -> Result<()> {
    // The admission policy lets the agent delete only backups with names of this form.
    const OLD: &str = "retention-0000abcd-1800000000-1";
    const NEWEST: &str = "retention-0000abcd-1800000000-2";
    let mut f = Fixture::start(cluster, "retention").await?;
    f.order.backup_series = Some(1);
    for (name, began) in [(OLD, "2027-01-01T00:00:00Z"), (NEWEST, "2027-01-02T00:00:00Z")] {
        ensure!(f.run(backup(name, false), State::Running, "until Velero starts").await?.is_kept);
        let created = format!("backups.velero.io/{name}");
        ensure!(f.velero.get(&created).await?["spec"]["ttl"] == "876000h");
        f.set_status(&created, &json!({"phase": "Completed", "startTimestamp": began})).await?;
    }
    f.order.recovery_points = vec![NEWEST.into(), OLD.into(), "unsynced".into()];
    f.next(|order| order.task = None);
    f.until(|v| v.backups.as_ref().is_some_and(|backups| backups.visible == [NEWEST, OLD])).await?;
    let is_deleted = async |name: &str| f.velero.get(&format!("deletebackuprequests/{name}")).await.is_ok();
    ensure!(!is_deleted(OLD).await);

    let recovery_points = vec![NEWEST.to_owned()];
    let revision = f.order.revision + 1;
    f.send(&VolumeOrder { revision, recovery_points, delete_older_than_ms: Some(3_600_000), ..f.order.clone() });
    f.until(|v| v.backups.as_ref().is_some_and(|backups| backups.visible == [NEWEST])).await?;
    ensure!(is_deleted(OLD).await && !is_deleted(NEWEST).await);
    Ok(())
}

async fn volume_is_reported_after_its_workload_and_claim_are_gone(cluster: &Cluster) -> Result<()> {
    let mut f = Fixture::start(cluster, "leftover").await?;
    f.order.claims = f.claims.clone();
    f.next(|order| order.holder = "other".into());
    let has_node = |v: &VolumeReport| v.restore_nodes.as_ref().is_some_and(|nodes| !nodes.pod_nodes.is_empty());
    f.until(has_node).await?;
    f.until_annotation(CLAIM, "tidegate/epoch", |epoch| epoch == "0").await?;
    f.ns.kubectl(&format!("delete statefulset/db pvc/{CLAIM} rolebinding/tidegate-volumes")).await?;
    f.until(|v| !v.problem.is_empty() && v.restore_nodes.is_none() && v.persistent_volumes == ["leftover"]).await?;
    Ok(())
}

async fn restore_replaces_claims_and_retains_their_volumes(cluster: &Cluster) -> Result<()> {
    let mut f = Fixture::start(cluster, "restore").await?;
    let claims = f.claims.clone();
    let named = |name: &str| {
        let mut claim = claim(&json!({"tidegate/workload": "db"}));
        claim["metadata"]["name"] = json!(name);
        claim
    };
    f.ns.create(&[named("data-db-7"), named("unmounted")]).await?;
    f.next(|order| order.replicas = Some(1));
    f.server.until("db", |w| w.report.running == 1).await?;
    ensure!(f.ns.get("pvc/unmounted").await?["metadata"]["labels"].is_null());
    f.order.holder = "other".into();
    let fast = [VolumeClaim { storage_class: "fast".into(), ..claims[0].clone() }];
    f.run(restore("classless", false, &fast), State::Failed, "no StorageClass `fast`").await?;
    let in_tree = [VolumeClaim { storage_class: "in-tree".into(), ..claims[0].clone() }];
    f.run(restore("in-tree", false, &in_tree), State::Failed, "`in-tree` with a CSI provisioner").await?;
    f.run(restore("skipped", false, &claims), State::Running, "has synced Backup synced").await?;
    let mut synced = object("velero.io/v1", "Backup", "synced", &json!({"storageLocation": "eu"}));
    synced["status"] = phase("Completed");
    f.velero.create(&[synced]).await?;
    f.until_task(State::Running, "has no pods").await?;
    f.next(|order| order.replicas = Some(0));
    f.until_task(State::Running, "until Velero starts").await?;
    ensure!(f.ns.get("pvc/data-db-7").await.is_err(), "an old claim that the backup lacks was kept");
    let retired = f.ns.get("pv/restore").await?;
    ensure!(retired["spec"]["persistentVolumeReclaimPolicy"] == "Retain");
    ensure!(retired["metadata"]["annotations"]["tidegate/retired"] == "skipped");
    f.velero.create(&[transfer("DataDownload", "skipped", "restore", &phase("InProgress"))]).await?;
    f.ns.create(&[claim(&json!({}))]).await?;
    f.until_task(State::Failed, "stop GitOps tools").await?;

    f.run(restore("restored", false, &claims), State::Running, "canceled DataDownload skipped").await?;
    ensure!(f.velero.get("datadownload/skipped").await?["spec"]["cancel"] == true);
    ensure!(
        f.ns.get(&format!("pvc/{CLAIM}")).await.is_err(),
        "the download could still be waiting for this claim's node"
    );
    f.set_status("datadownload/skipped", &phase("Canceled")).await?;
    f.until_task(State::Running, "until Velero starts").await?;
    ensure!(f.velero.get("restore/restored").await?["spec"]["uploaderConfig"]["writeSparseFiles"] == true);
    f.ns.create(&[claim(&json!({"velero.io/restore-name": "restored"}))]).await?;
    f.until_annotation(CLAIM, "volume.kubernetes.io/selected-node", |node| !node.is_empty()).await?;
    f.velero.create(&[transfer("DataDownload", "restored", "restore", &phase("Completed"))]).await?;
    f.set_status("restore/restored", &phase("Completed")).await?;
    f.until_task(State::Running, "is bound").await?;
    f.until_annotation(CLAIM, "tidegate/restored", |restore| restore == "restored").await?;
    f.ns.create(&[volume("restored", "restore")]).await?;
    ensure!(without_handles(&f.until_task(State::Done, "").await?.claims) == without_handles(&claims));
    f.until_annotation(CLAIM, "tidegate/epoch", |epoch| epoch == "0").await
}

async fn snapshots_are_taken_and_imported(cluster: &Cluster) -> Result<()> {
    let mut f = Fixture::start(cluster, "snapshots").await?;
    let snapshot = |task: &str| format!("volumesnapshot/{task}-{CLAIM} --subresource=status");
    f.run(backup("broken", true), State::Running, "ready to use").await?;
    f.ns.patch(&snapshot("broken"), &json!({"status": {"error": {"message": "no-quota"}}})).await?;
    f.until_task(State::Failed, "no-quota").await?;

    f.run(backup("taken", true), State::Running, "ready to use").await?;
    let spec = json!({
        "driver": DRIVER, "deletionPolicy": "Delete", "source": {"volumeHandle": "snapshots"},
        "volumeSnapshotRef": {"namespace": "snapshots", "name": "taken"},
    });
    f.ns.create(&[object("snapshot.storage.k8s.io/v1", "VolumeSnapshotContent", "content", &spec)]).await?;
    f.set_status("volumesnapshotcontent/content --subresource=status", &json!({"snapshotHandle": "id-1"})).await?;
    let ready = json!({"status": {"readyToUse": true, "boundVolumeSnapshotContentName": "content"}});
    f.ns.patch(&snapshot("taken"), &ready).await?;
    let claims = f.until_task(State::Done, "").await?.claims;
    ensure!(claims[0].driver == DRIVER && claims[0].snapshot_handle == "id-1");

    f.run(restore("imported", true, &claims), State::Running, "ready to use").await?;
    let content = &f.ns.get(&format!("volumesnapshotcontent/imported-{CLAIM}")).await?["spec"];
    ensure!(content["deletionPolicy"] == "Retain" && content["source"]["snapshotHandle"] == "id-1");
    f.ns.patch(&snapshot("imported"), &ready).await?;
    f.until_annotation(CLAIM, "volume.kubernetes.io/selected-node", |node| !node.is_empty()).await?;
    ensure!(f.ns.get(&format!("pvc/{CLAIM}")).await?["spec"]["dataSource"]["name"] == format!("imported-{CLAIM}"));
    f.ns.create(&[volume("imported", "snapshots")]).await?;
    ensure!(without_handles(&f.until_task(State::Done, "").await?.claims) == without_handles(&f.claims));
    Ok(())
}

/// A restored claim is like the original, but has a new volume.
fn without_handles(claims: &[VolumeClaim]) -> Vec<VolumeClaim> {
    claims.iter().map(|claim| VolumeClaim { volume_handle: String::new(), ..claim.clone() }).collect()
}

async fn replaced_volume_and_its_acceptance_are_reported(cluster: &Cluster) -> Result<()> {
    let f = Fixture::start(cluster, "replaced").await?;
    f.ns.kubectl(&format!("delete pvc {CLAIM}")).await?;
    f.ns.create(&[claim(&json!({})), volume("from-snapshot", "replaced")]).await?;
    f.ns.kubectl(&format!("annotate pvc {CLAIM} tidegate/replaces=replaced")).await?;
    let is_replacement = |claim: &VolumeClaim| claim.volume_handle == "from-snapshot" && claim.replaces == "replaced";
    f.server.until("db", |w| w.report.claims.iter().any(is_replacement)).await.map(drop)
}
