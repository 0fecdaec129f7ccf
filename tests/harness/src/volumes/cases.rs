//! Cases of volume moves that run only as tests. Each has its own deployment, and a client that writes throughout.
//! None has a time target.
//!
//! - **With `csi-gate`.** A StatefulSet with two replicas and two claims each moves and moves back. Its cluster is then
//!   cut off, and keeps running. Expected: a sparse file stays sparse. The preview names exactly the sample files that
//!   were not preserved, one of each kind. It fails over by itself.
//! - **Without `csi-gate`.** The same with `fencing: unmount`. The source is scaled up after the final backup, while
//!   its agent is frozen. Expected: the same holds for the files. The admission policy refuses the pod. The failover
//!   waits for `--fenced`, which is refused while the holder reports ready pods.
//! - **Operations.** With two servers on etcd, a move is aborted, and the leader is killed in the next one. The
//!   source's country is then forbidden. Expected: the other server finishes the move. An alarm names the old volume,
//!   which stays until an operator deletes it.
//! - **Retention.** The target's `csi-gate` has no watchdog at first. Later the holder is cut off, and a failover would
//!   exceed `lossMax`. Expected: the gate raises an alarm and refuses a move. Old backups are deleted. The last one
//!   outlives `keepFor`, and `--accept-loss` restores it.
//! - **Cells.** The volume moves to the cluster of another cell, which is then cut off. Expected: it fails over by
//!   itself.
//! - **Contract.** Without Tidegate, backups are taken, synced, restored, canceled and deleted. Expected: Velero's
//!   phases, labels, queue and treatment of the sample files are as Tidegate expects.

mod operations;
mod retention;
mod round_trip;

use super::app::Client;
use super::objects::BACKUP;
use super::testbed::VolumeTestbed;
use super::{ClusterPlan, GERMANY, Gate, NETHERLANDS, Programs, Servers, Setup, TIMEOUT, TWO_PROVIDERS, Workload};
use crate::deployment::DeploymentOptions;
use crate::timeline::Timeline;
use crate::wait::until;
use anyhow::{Context, Result, ensure};
use std::path::{Path, PathBuf};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Case {
    /// Two replicas with two claims each move, move back and fail over, behind `csi-gate`.
    WithGate,
    /// The same with `fencing: unmount`. The source is scaled up during the move, and an admin attests the failover.
    WithoutGate,
    /// One move is aborted, and another outlasts its leader. Then the country of the old copy is forbidden.
    Operations,
    /// The target's gate has no watchdog at first. Old backups are deleted, but the last one outlives `keepFor` while
    /// a failover is blocked, until an admin accepts the loss.
    Retention,
    /// The volume moves to the cluster of another cell, and fails over from there.
    Cells,
    /// Velero does what Tidegate relies on. Tidegate does not run.
    Contract,
}

impl Case {
    fn setup(self, programs: Programs) -> Setup {
        let without_gate = [GERMANY, NETHERLANDS].map(|plan| ClusterPlan { gate: Gate::Absent, ..plan });
        let setup = match self {
            Self::WithGate if programs == Programs::Real => Setup {
                workload: Workload::Replicated,
                schedule: "backupEvery: 3min, failoverAfter: 15s, lossMax: 15min",
                ..TWO_PROVIDERS
            },
            Self::WithGate => Setup { workload: Workload::Replicated, ..TWO_PROVIDERS },
            Self::WithoutGate => Setup {
                clusters: without_gate,
                workload: Workload::Replicated,
                schedule: "fencing: unmount, backupEvery: 1h, failoverAfter: 10s, lossMax: 2h",
                ..TWO_PROVIDERS
            },
            Self::Operations => Setup {
                clusters: [ClusterPlan { name: "aws-us-1", region: "aws/us-east-1", ..GERMANY }, NETHERLANDS],
                schedule: "backupEvery: 1h, failoverAfter: 10min, lossMax: 2h",
                servers: Servers::OnEtcd,
                ..TWO_PROVIDERS
            },
            Self::Retention => Setup {
                clusters: [GERMANY, ClusterPlan { gate: Gate::WithoutWatchdog, ..NETHERLANDS }],
                schedule: retention::SCHEDULE,
                ..TWO_PROVIDERS
            },
            Self::Cells => Setup { servers: Servers::Cells, ..TWO_PROVIDERS },
            Self::Contract => Setup { clusters: without_gate, ..TWO_PROVIDERS },
        };
        Setup { programs, ..setup }
    }

    /// Plays the case and prints its steps, with raw files in `runs`. Check [`super::unsupported`] first.
    pub async fn play(self, programs: Programs, runs: &Path) -> Result<()> {
        let timeline = Timeline::new(false);
        let options = DeploymentOptions { runs: runs.to_owned(), ..DeploymentOptions::default() };
        // The futures are boxed, because a test's thread has a small stack.
        let setup = self.setup(programs);
        let mut testbed = match self {
            Self::Contract => Box::pin(VolumeTestbed::prepare(setup, options, &timeline)).await?,
            _ => Box::pin(VolumeTestbed::start(setup, options, &timeline)).await?,
        };
        let result = Box::pin(testbed.play(self)).await;
        let mut problems = testbed.take_violations();
        problems.extend(result.err().map(|error| format!("{error:#}")));
        problems.extend(testbed.tidegate.unexpected_exits(&[]));
        ensure!(problems.is_empty(), "{}\n{}", problems.join("\n"), testbed.diagnostics().await);
        testbed.close().await;
        Ok(())
    }
}

impl VolumeTestbed<'_> {
    async fn play(&mut self, case: Case) -> Result<()> {
        match case {
            Case::WithGate => self.round_trip_with_gate(&self.begin_writing().await?).await,
            Case::WithoutGate => self.round_trip_without_gate(&self.begin_writing().await?).await,
            Case::Operations => self.operations(&self.begin_writing().await?).await,
            Case::Retention => self.retention(&self.begin_writing().await?).await,
            Case::Cells => {
                let client = self.begin_writing().await?;
                self.move_to(&client, 1).await?;
                self.fail_over_automatically(&client, 0).await
            }
            Case::Contract => self.check_contract().await,
        }
    }

    async fn begin_writing(&self) -> Result<Client> {
        let client = self.client("case")?;
        self.await_writes(&client, 0).await?;
        Ok(client)
    }

    /// Begins a move that waits in `restoring`, with its writers stopped, until the sync in cluster `to` is resumed.
    /// Needs a long `backupEvery`, because the move begins only while the target knows a recent backup.
    async fn begin_held_move(&self, to: usize) -> Result<()> {
        let target = &self.clusters[to];
        self.await_movable(to, true).await?;
        until("the target has found the newest backup", self.setup.timeout(), || async {
            let newest = self.status().await?.backup.context("there is no backup")?;
            target.objects.get(BACKUP, &newest).await
        })
        .await?;
        target.velero.pause_sync().await?;
        self.migrate(to, &[]).await?;
        self.await_status("the move waits for the target's Velero", |status| status.phase == "restoring").await?;
        Ok(())
    }

    /// Cuts the holder off, and checks that cluster `to` takes over by itself.
    async fn fail_over_automatically(&self, client: &Client, to: usize) -> Result<()> {
        let from = 1 - to;
        let old = self.clusters[from].volumes().await?;
        self.await_backup().await?;
        // The edge cannot reach a cluster that is cut off, so only a local client shows when its writes end.
        let local = self.client_of("local", self.clusters[from].ready_pod().await?)?;
        local.await_writes(self.setup.clusters[from].name).await?;
        self.cut_off(from)?;
        self.check_failed_over(&[client, &local], &old, to).await
    }

    /// Waits until cluster `to` has taken over from the volumes `old`, and checks the loss. The first of `clients`
    /// uses the edge.
    async fn check_failed_over(&self, clients: &[&Client], old: &[PathBuf], to: usize) -> Result<()> {
        let status = self.await_serving(to).await?;
        self.await_writes(clients[0], to).await?;
        self.show(&["volumes"]).await?;
        self.check_kept(1 - to, old).await?;
        self.check_one_history(clients, old, to, &status).await.map(drop)
    }

    /// Waits until the workload is blocked for a reason that contains `fragment`.
    async fn await_blocked(&self, fragment: &str) -> Result<()> {
        let what = format!("it is blocked, and the reason has `{fragment}`");
        self.await_status(&what, |status| status.blocked.as_ref().is_some_and(|why| why.contains(fragment))).await?;
        self.show(&["volumes"]).await.map(drop)
    }

    /// Waits until `tidegate status` has an alarm that contains `fragment`, or with `wanted` false, until it has none.
    async fn await_alarm(&self, fragment: &str, wanted: bool) -> Result<()> {
        let what = format!("{} alarm has `{fragment}`", if wanted { "an" } else { "no" });
        until(&what, TIMEOUT, || async {
            let alarms = self.tidegate.server.status().await?.alarms;
            ensure!(alarms.iter().any(|alarm| alarm.contains(fragment)) == wanted, "{alarms:?}");
            Ok(())
        })
        .await?;
        self.check(&what, true);
        Ok(())
    }
}
