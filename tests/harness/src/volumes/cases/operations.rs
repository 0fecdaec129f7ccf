//! An abort, a change of leader and a change of residency, with two servers on etcd.

use crate::fleet_dir;
use crate::timeline::Icon;
use crate::volumes::app::Client;
use crate::volumes::testbed::VolumeTestbed;
use crate::volumes::{APP, TIMEOUT};
use crate::wait::until;
use anyhow::{Result, ensure};
use std::path::PathBuf;
use tidegate_domain::{Jurisdiction, Permitted};

const COPY_ALARM: &str = "which residency forbids, has a copy";

impl VolumeTestbed<'_> {
    pub(super) async fn operations(&mut self, client: &Client) -> Result<()> {
        let old = self.clusters[0].volumes().await?;
        self.abort_move(client).await?;
        self.change_leader_during_move().await?;
        self.check_moved(client, &old, 1).await?;
        self.forbid_old_copy(client, &old).await
    }

    async fn abort_move(&self, client: &Client) -> Result<()> {
        let workload = format!("payroll/{APP}");
        let abort = ["migrate", &workload, "--abort", "--reason", "demo"];
        self.begin_held_move(1).await?;
        self.show(&abort).await?;
        self.clusters[1].velero.resume_sync().await?;
        let error = self.await_serving(0).await?.last.and_then(|last| last.error).unwrap_or_default();
        self.check(&format!("the move has ended as aborted: {error}"), error.contains("aborted by"));
        self.check_nothing_lost(client, 0).await?;
        self.check("the target has started no pod", self.clusters[1].pods().await?.is_empty());
        self.check_error(self.show(&abort).await, &["no move is in progress"]);
        Ok(())
    }

    /// Kills the leader while the writers are stopped. It restarts only after the other server has finished the move.
    async fn change_leader_during_move(&mut self) -> Result<()> {
        self.begin_held_move(1).await?;
        let leader = self.tidegate.leader().await?;
        let killed = [self.tidegate.topology.servers[leader].name.clone()];
        self.tidegate.kill(&killed).await;
        self.tidegate.query_live_server(&[], &killed);
        self.timeline.log(Icon::Fault, &format!("the leader, {}, is killed in `restoring`", killed[0]));
        until("the other server leads", TIMEOUT, || async {
            ensure!(self.tidegate.leader().await? != leader, "{} is still named as the leader", killed[0]);
            Ok(())
        })
        .await?;
        self.clusters[1].velero.resume_sync().await?;
        self.await_serving(1).await?;
        self.tidegate.restart(&killed)?;
        self.tidegate.await_server(leader).await
    }

    /// Forbids the country of the first cluster, in which the move has left the volumes `old`.
    async fn forbid_old_copy(&mut self, client: &Client, old: &[PathBuf]) -> Result<()> {
        self.await_alarm(COPY_ALARM, false).await?;
        let countries = [Jurisdiction::new("DE")?, Jurisdiction::new("NL")?];
        self.tidegate.fleet.classes[0].permitted = Permitted::Only(countries.into());
        let dir = self.tidegate.paths.file("narrowed");
        fleet_dir::write(&dir, &fleet_dir::documents(&self.tidegate.fleet, &self.tidegate.policy)?)?;
        let dir = dir.display().to_string();
        let apply = ["config", "apply", &dir, "--yes", "--yes-remove", "--accept-gap", "--at-once", "--reason", "demo"];
        self.show(&apply).await?;
        self.await_alarm(COPY_ALARM, true).await?;
        self.show(&["volumes"]).await?;
        self.check_nothing_lost(client, 1).await?;
        self.check_kept(0, old).await?;
        self.check("its claims are still bound to them", self.clusters[0].volumes().await? == old);

        self.timeline.log(Icon::Act, "an operator deletes the old claims and volumes");
        self.clusters[0].kubectl(&["delete", "pvc", "--all", "--all-namespaces"]).await?;
        self.clusters[0].kubectl(&["delete", "pv", "--all"]).await?;
        self.await_alarm(COPY_ALARM, false).await
    }
}
