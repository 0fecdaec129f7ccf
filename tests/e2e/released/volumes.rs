//! The record and lock of a workload's volumes during and after a move, and the state of `csi-gate` on its new node.

use super::backup::Backup;
use super::{Release, V0_2, V0_3, V0_4, Workspace};
use anyhow::{Context, Result};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use tidegate_domain::Fencing;
use tidegate_e2e::testbed::{LISTEN_IP, TIMEOUT};
use tidegate_global::lock::{self, LockRecord};
use tidegate_proto::v1::volume_leases_server::{VolumeLeases, VolumeLeasesServer};
use tidegate_proto::v1::{LeaseGrant, LeaseReleased, LeaseRequest};
use tidegate_volumes::{Cause, Phase, RecordStore, VolumeRecord};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tonic::{Request, Response, Status};

const WORKLOAD: &str = "payroll/ledger";
const SOURCE: &str = "aws-de-1";
const TARGET: &str = "gcp-nl-1";
const FINAL_BACKUP: &str = "payroll-ledger-7a77f7c6-1798537604-9";
/// The session of the target's node.
const SESSION: &str = "node/91d9ba8d846375f8";

fn record(store: &Backup) -> Result<VolumeRecord> {
    let stored = RecordStore { store, workload: WORKLOAD }.read()?;
    stored.current().cloned().context("no record")
}

fn move_lock(store: &Backup) -> Result<LockRecord> {
    let found = lock::list(store)?.into_iter().find(|(name, _)| name == "volume/payroll/ledger");
    Ok(found.context("no lock")?.1)
}

fn only(name: &str) -> BTreeSet<String> {
    BTreeSet::from([name.to_owned()])
}

#[test]
fn record_keeps_a_move_in_progress() -> Result<()> {
    let store = Backup::read(V0_2, "volumes/restoring.backup")?;
    let record = record(&store)?;
    assert_eq!((record.phase, record.epoch), (Phase::Restoring, 2));
    assert_eq!((record.holder.as_str(), record.holder_epoch), (SOURCE, 1));
    assert_eq!(record.backups.len(), 3);
    assert_eq!(record.task.context("no restore")?.name, "payroll-ledger-7a77f7c6-1798537605-10");
    let migration = record.migration.context("no move")?;
    assert_eq!((migration.from.as_str(), migration.to.as_str()), (SOURCE, TARGET));
    assert_eq!(migration.cause, Cause::Operator("demo: demo".to_owned()));
    assert_eq!(migration.fenced_ms, Some(1_798_537_604_032));
    assert_eq!(migration.source.context("no backup to restore")?.name, FINAL_BACKUP);

    let lock = move_lock(&store)?;
    assert_eq!((lock.owner.as_deref(), lock.token), (Some("server-1"), 4));
    assert_eq!(lock.possible_holders, Some(only(SOURCE)));
    Ok(())
}

#[test]
fn record_keeps_the_holder_and_its_lease_after_a_move() -> Result<()> {
    let store = Backup::read(V0_2, "volumes/moved.backup")?;
    let record = record(&store)?;
    assert_eq!((record.phase, record.holder.as_str(), record.holder_epoch), (Phase::Serving, TARGET, 2));
    assert_eq!((&record.fence.sessions, record.fence.longest_ms), (&only(SESSION), 5_000));
    assert_eq!(record.fence.counted, only(SOURCE));
    let claims: Vec<_> = record.claims.iter().map(|claim| (claim.name.as_str(), claim.bytes)).collect();
    assert_eq!(claims, [("data-ledger-0", 64 << 20)]);
    assert_eq!(record.backups[0].name, FINAL_BACKUP);
    let outcome = record.last.context("no finished move")?;
    assert_eq!((outcome.error, outcome.migration.copy_ms), (None, 1_994));

    let lock = move_lock(&store)?;
    assert_eq!((lock.owner, lock.token, lock.last_move_ms), (None, 4, Some(1_798_537_606_026)));
    assert_eq!(lock.possible_holders, Some(only(TARGET)));
    Ok(())
}

#[test]
fn decisions_of_a_move_replay() -> Result<()> {
    let decisions = Backup::read(V0_2, "volumes/moved.backup")?.replay_journal(23)?;
    assert_eq!(decisions.len(), 2);
    assert!(decisions[1].summary.contains("moves 100 % of payroll/ledger"));
    Ok(())
}

#[test]
fn unmount_record_keeps_a_move_that_is_closing_its_clusters() -> Result<()> {
    let record = record(&Backup::read(V0_3, "volumes/closing.backup")?)?;
    assert_eq!((record.fencing, record.phase, record.epoch), (Fencing::Unmount, Phase::Closing, 1));
    assert_eq!((record.claims.len(), record.volumes.len()), (4, 4));
    assert_eq!(record.volumes["journal-ledger-1"], "vol-654d60bf1a0b");
    assert_eq!(record.backup_series, Some(1_798_836_040_989));
    let backups: Vec<_> = record.backups.iter().map(|backup| (backup.bytes, backup.is_kept)).collect();
    assert_eq!(backups, [(10_490_374, true), (10_485_804, true)]);
    let migration = record.migration.context("no move")?;
    assert_eq!((migration.from.as_str(), migration.to.as_str(), migration.fenced_ms), (SOURCE, TARGET, None));
    Ok(())
}

#[test]
fn unmount_record_keeps_the_attestation_of_a_failover() -> Result<()> {
    let record = record(&Backup::read(V0_3, "volumes/attested.backup")?)?;
    assert_eq!((record.fencing, record.phase, record.epoch), (Fencing::Unmount, Phase::Restoring, 4));
    assert_eq!((record.holder.as_str(), record.holder_epoch), (SOURCE, 3));
    let failover = record.migration.context("no failover")?;
    assert_eq!(failover.attestation.as_deref(), Some("its node is off"));
    assert_eq!((failover.loss_ms, failover.loss_max_ms), (Some(34_104), Some(7_200_000)));
    assert_eq!(failover.source.context("no backup to restore")?.name, "payroll-ledger-7a77f7c6-1798836100-18");
    let outcome = record.last.context("no finished move")?;
    assert_eq!((outcome.error, outcome.migration.copy_ms), (None, 16_657));
    Ok(())
}

#[test]
fn decisions_of_moves_without_the_gate_replay() -> Result<()> {
    let decisions = Backup::read(V0_3, "volumes/attested.backup")?.replay_journal(97)?;
    assert_eq!(decisions.len(), 3);
    assert!(decisions[1..].iter().all(|decision| decision.summary.contains("moves 100 % of payroll/ledger")));
    Ok(())
}

#[test]
fn record_of_two_replicas_keeps_a_move_in_progress() -> Result<()> {
    let store = Backup::read(V0_4, "volumes/restoring.backup")?;
    let record = record(&store)?;
    assert_eq!((record.phase, record.epoch, record.claims.len()), (Phase::Restoring, 2, 4));
    let migration = record.migration.context("no move")?;
    assert_eq!((migration.from.as_str(), migration.to.as_str()), (SOURCE, TARGET));
    assert!(migration.fenced_ms.is_some() && migration.source.is_some(), "{migration:?}");
    assert_eq!(move_lock(&store)?.possible_holders, Some(only(SOURCE)));
    Ok(())
}

#[test]
fn record_of_two_replicas_keeps_the_holder_and_its_lease() -> Result<()> {
    let record = record(&Backup::read(V0_4, "volumes/moved.backup")?)?;
    assert_eq!((record.phase, record.holder.as_str(), record.holder_epoch), (Phase::Serving, TARGET, 2));
    assert_eq!(record.fence.sessions, only(&saved_session(&gate_state(V0_4)?)?));
    assert_eq!(record.last.context("no finished move")?.error, None);
    Ok(())
}

fn gate_state(release: Release) -> Result<Value> {
    Ok(serde_json::from_slice(&std::fs::read(release.fixture("volumes/state.json"))?)?)
}

fn saved_session(state: &Value) -> Result<String> {
    let sessions = state["sessions"].as_object().context("no sessions")?;
    sessions.keys().next().cloned().context("no session")
}

/// A server that passes on the releases that it gets.
struct ReleaseRecorder(mpsc::Sender<LeaseRequest>);

#[tonic::async_trait]
impl VolumeLeases for ReleaseRecorder {
    async fn renew(&self, _: Request<LeaseRequest>) -> Result<Response<LeaseGrant>, Status> {
        Err(Status::unavailable("this server grants no lease"))
    }

    async fn release(&self, request: Request<LeaseRequest>) -> Result<Response<LeaseReleased>, Status> {
        self.0.send(request.into_inner()).await.map_err(|_| Status::unavailable("the test has ended"))?;
        Ok(Response::new(LeaseReleased::default()))
    }
}

#[tokio::test]
async fn csi_gate_releases_its_saved_session_after_a_reboot() -> Result<()> {
    check_gate(V0_2).await?;
    check_gate(V0_4).await
}

async fn check_gate(release: Release) -> Result<()> {
    let listener = TcpListener::bind((LISTEN_IP, 0)).await?;
    let url = format!("http://{}", listener.local_addr()?);
    let (releases, mut released) = mpsc::channel(1);
    let leases = VolumeLeasesServer::new(ReleaseRecorder(releases));
    // It is also the Kubernetes API, and answers 404 there.
    let routes = axum::Router::new().route_service("/tidegate.v1.VolumeLeases/{method}", leases);
    let server = tokio::spawn(axum::serve(listener, routes).into_future());

    // Within the same boot, `csi-gate` would fence the saved mount, whose path is outside the workspace. After a reboot
    // it parses the mount and then forgets it.
    let mut state = gate_state(release)?;
    let session = saved_session(&state)?;
    state["boot_id"] = json!("an earlier boot");
    let workspace = Workspace::new(release)?;
    workspace.write("state/state.json", state.to_string())?;
    let kubeconfig = json!({
        "current-context": "fake",
        "contexts": [{"name": "fake", "context": {"cluster": "fake"}}],
        "clusters": [{"name": "fake", "cluster": {"server": url}}],
    });
    workspace.write("kubeconfig", kubeconfig.to_string())?;
    let args = format!(
        "proxy --state-dir ./state --listen ./gate.sock --driver ./driver.sock --kubelet-dir ./kubelet \
         --kubeconfig ./kubeconfig --cluster {TARGET} --node node --server {url}"
    );
    let gate = workspace.start("csi-gate", &args)?;

    let request = tokio::time::timeout(TIMEOUT, released.recv()).await.with_context(|| gate.printed())?;
    let request = request.context("the server has stopped")?;
    assert_eq!((request.workload.as_str(), request.epoch, request.session), (WORKLOAD, 2, session));
    server.abort();
    Ok(())
}
