//! The store is backed up while running, lost and restored. Edges accept the restored plan without manual intervention.

use anyhow::{Result, ensure};
use std::fs;
use std::process::Command;
use tidegate_e2e::process::program;
use tidegate_e2e::stand::PATIENCE;
use tidegate_e2e::{Stand, until};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_store_comes_back_from_a_backup_and_edges_take_it() -> Result<()> {
    let mut stand = Stand::start().await?;
    let _edge = stand.edge().await?;
    stand.tidegate(&["drain", "one", "--reason", "practice", "--wait", "--grace", "100ms", "--timeout", "30s"])?;
    let (backup, before) = (stand.file("store.backup"), stand.splits().await?);
    let shown = backup.display().to_string();
    ensure!(stand.tidegate(&["store", "backup", &shown])?.contains("is complete"));
    let again = stand.cli(&["store", "backup", &shown])?;
    ensure!(again.status.code() == Some(2), "a backup must not overwrite an existing file: {again:?}");
    ensure!(stand.cli_as("token-viewer", &["store", "backup", &format!("{shown}.2")])?.status.code() == Some(1));

    // Changes after the backup are lost with the store, but the edges have already seen them.
    stand.tidegate(&["restore", "one", "--reason", "practice"])?;
    let lost = until("a later plan", PATIENCE, || async {
        let now = stand.splits().await?;
        ensure!(now.generation > before.generation, "{}", now.generation);
        Ok(now.generation)
    })
    .await?;
    stand.server.kill_nine()?;
    fs::remove_dir_all(stand.store())?;
    let restore = || -> Result<(bool, String)> {
        let done = Command::new(program("xds-server")?)
            .arg("--store")
            .arg(stand.store())
            .arg("--restore")
            .arg(&backup)
            .output()?;
        Ok((done.status.success(), String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned()))
    };
    let (done, said) = restore()?;
    ensure!(done && said.contains("is now generation"), "{said}");
    let (done, said) = restore()?;
    ensure!(!done && said.contains("not empty"), "a non-empty store must not be overwritten: {said}");

    stand.restart_server()?;
    until("the drain is active again, and the edge has acknowledged it", PATIENCE, || async {
        let (status, after) = (stand.status().await?, stand.splits().await?);
        ensure!(after.splits == before.splits && status.drains.len() == 1, "{status:?}");
        ensure!(after.generation > lost, "generation {} is not newer than the edge's {lost}", after.generation);
        ensure!(status.edges == 1 && status.edges_acked == 1, "{status:?}");
        Ok(())
    })
    .await?;
    ensure!(stand.tidegate(&["events"])?.contains("restored from a backup"));
    stand.records_hold()
}
