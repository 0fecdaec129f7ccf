//! Residency rules apply to pods as well as requests.

use super::workload::{PODS, REACTION_TIME, Spec, requests};
use super::{A, B, Fleet, Options};
use crate::kubernetes::fixture::{Cluster, deployment, eventually, object};
use anyhow::{Context, Result, ensure};

const STRAY: Spec = Spec { permitted: "DE", ..Spec::named("strays") };
const WIDE: Spec = Spec { share_max: 50, extra: "standby: 100 %", ..Spec::named("narrowed") };
pub(super) const SPECS: &[Spec] = &[STRAY, WIDE];

pub(super) async fn stray_pods_are_removed_and_get_no_traffic(fleet: &Fleet, clusters: [&Cluster; 2]) -> Result<()> {
    let (workload, ns) = (fleet.workload(STRAY), clusters[B].existing(STRAY.name));
    workload.serve(clusters).await?;
    let load = workload.load();
    let forbidden = workload.deploy_with(clusters[B], &[deployment("api", 2)]).await?;
    eventually(async || {
        let stray = ns.get("deployment/api").await?;
        ensure!(stray["spec"]["replicas"] == 0, "{stray}");
        Ok(())
    })
    .await?;
    workload.holds(REACTION_TIME, "a keeps the traffic", |view| view.served_by(A)).await?;
    ensure!(requests(&forbidden) == 0);
    workload.until_no_problem().await?;
    workload.expect_no_failure(load).await
}

/// Half of the traffic is in each cluster, and each has standby pods for the other's.
pub(super) async fn narrowing_empties_the_cluster(fleet: &Fleet, clusters: [&Cluster; 2]) -> Result<()> {
    let workload = fleet.workload(WIDE);
    workload.deploy(clusters[A]).await?;
    let narrowed = workload.deploy(clusters[B]).await?;
    // The cluster that is ready first may get everything. Spreading that is an economic move, which waits while other
    // scenarios shed load in the same regions. A restore does not wait.
    if workload.until("both have pods", |view| view.has(A, PODS) && view.has(B, PODS)).await?.shares[B] == 0 {
        workload.drain().await?;
        workload.until("b serves", |view| view.shares[A] == 0).await?;
        fleet.tidegate(&format!("restore one --service {} --reason test", WIDE.name)).await?;
        workload.until("a serves again", |view| view.shares[A] > 0).await?;
    }
    workload.until("both serve", |view| view.shares[B] > 0 && view.has(A, PODS) && view.has(B, PODS)).await?;
    fleet.until_acknowledged().await?;
    let load = workload.load();
    eventually(async || (requests(&narrowed) > 0).then_some(()).context("b gets no request")).await?;

    Spec { permitted: "DE", share_max: 100, ..WIDE }.write(&fleet.testbed.file("fleet"), fleet.testbed.at.listener)?;
    fleet.tidegate("config reload --accept-gap --reason test").await?;
    workload.until("b is forbidden", |view| !view.pools[B].permitted && view.shares[B] == 0).await?;
    workload.until_moved_to(A).await?;
    let received = requests(&narrowed);
    ensure!(workload.successes_of_50().await? == 50 && requests(&narrowed) == received);
    workload.until_no_problem().await?;
    workload.expect_no_failure(load).await
}

/// The files forbid the second cluster, and the backup does not.
pub(crate) async fn restore_and_report_stop_no_pod(clusters: [&Cluster; 2]) -> Result<()> {
    let mut fleet = Fleet::start(clusters, Options { workloads: &[WIDE], ..Options::default() }).await?;
    fleet.workload(WIDE).deploy(clusters[A]).await?;
    let dutch = fleet.workload(WIDE).deploy(clusters[B]).await?;
    fleet.workload(WIDE).until("both have pods", |view| view.has(A, PODS) && view.has(B, PODS)).await?;
    let backup = fleet.testbed.file("store.backup");
    fleet.tidegate(&format!("store backup {}", backup.display())).await?;
    Spec { permitted: "DE", share_max: 100, ..WIDE }.write(&fleet.testbed.file("fleet"), fleet.testbed.at.listener)?;
    fleet.testbed.server.kill().await;
    std::fs::remove_dir_all(fleet.testbed.store())?;
    let mut restore = std::process::Command::new(tidegate_e2e::program("xds-server")?);
    let restored = restore.arg("--store").arg(fleet.testbed.store()).arg("--restore").arg(backup).output()?;
    ensure!(restored.status.success(), "{restored:?}");
    fleet.testbed.restart_server()?;

    let workload = fleet.workload(WIDE);
    workload.until_served_by(A).await?;
    fleet.until_cluster(B, "ok").await?;
    fleet.until_acknowledged().await?;
    let received = requests(&dutch);
    workload.holds(3 * REACTION_TIME, "a serves", |view| view.served_by(A)).await?;
    ensure!(workload.successes_of_50().await? == 50 && requests(&dutch) == received);
    let namespace = clusters[B].existing(WIDE.name);
    ensure!(namespace.get("deployment/api").await?["spec"]["replicas"] == PODS, "pods were removed");
    let report = ["report", "residency", "--from", "2000-01-01", "--to", "now", "-o", "json"];
    ensure!(fleet.testbed.tidegate(&report)?.contains("\"incomplete\""));

    fleet.tidegate("config reload --accept-gap --reason test").await?;
    workload.until_moved_to(A).await?;
    namespace.create(&[object("v1", "Pod", "batch", &deployment("batch", 1)["spec"]["template"]["spec"])]).await?;
    eventually(async || {
        let printed = String::from_utf8(fleet.testbed.cli(&report)?.stdout)?;
        ensure!(printed.contains("unmanaged pods of Jobs or other owners"), "{printed}");
        Ok(())
    })
    .await?;
    namespace.get("pod/batch").await.map(drop)
}
