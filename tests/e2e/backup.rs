//! The store is backed up while running, lost and restored. Edges accept the restored plan without manual intervention.

use anyhow::{Result, ensure};
use std::fs;
use std::process::Command;
use tidegate_e2e::process::program;
use tidegate_e2e::testbed::TIMEOUT;
use tidegate_e2e::{Testbed, until};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lost_store_is_restored_from_backup_and_edges_accept_it() -> Result<()> {
    let mut testbed = Testbed::start().await?;
    let _edge = testbed.edge().await?;
    testbed.tidegate(&["drain", "one", "--reason", "practice", "--wait", "--grace", "100ms", "--timeout", "30s"])?;
    let (backup, before) = (testbed.file("store.backup"), testbed.splits().await?);
    let shown = backup.display().to_string();
    ensure!(testbed.tidegate(&["store", "backup", &shown])?.contains("is complete"));
    let again = testbed.cli(&["store", "backup", &shown])?;
    ensure!(again.status.code() == Some(2), "a backup must not overwrite an existing file: {again:?}");
    ensure!(testbed.cli_as("token-viewer", &["store", "backup", &format!("{shown}.2")])?.status.code() == Some(1));

    // Changes after the backup are lost with the store, but the edges have already seen them.
    testbed.tidegate(&["restore", "one", "--reason", "practice"])?;
    let lost = until("a later plan is committed", TIMEOUT, || async {
        let now = testbed.splits().await?;
        ensure!(now.generation > before.generation, "{}", now.generation);
        Ok(now.generation)
    })
    .await?;
    testbed.server.sigkill()?;
    fs::remove_dir_all(testbed.store())?;
    let restore = || -> Result<(bool, String)> {
        let mut server = Command::new(program("xds-server")?);
        let done = server.arg("--store").arg(testbed.store()).arg("--restore").arg(&backup).output()?;
        Ok((done.status.success(), String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned()))
    };
    let (done, output) = restore()?;
    ensure!(done && output.contains("is now generation"), "{output}");
    let (done, output) = restore()?;
    ensure!(!done && output.contains("not empty"), "a non-empty store must not be overwritten: {output}");

    testbed.restart_server()?;
    until("the drain is active again, and the edge has acknowledged it", TIMEOUT, || async {
        let (status, after) = (testbed.status().await?, testbed.splits().await?);
        ensure!(after.splits == before.splits && status.drains.len() == 1, "{status:?}");
        ensure!(after.generation > lost, "generation {} is not newer than the edge's {lost}", after.generation);
        ensure!(status.edges == 1 && status.edges_acked == 1, "{status:?}");
        Ok(())
    })
    .await?;
    ensure!(testbed.tidegate(&["events"])?.contains("restored from a backup"));
    testbed.verify_records()
}
