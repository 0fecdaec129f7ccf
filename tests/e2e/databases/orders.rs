//! Operator commands through the real CLI: switchovers, a manual promotion, and the epoch trigger.

use crate::databases::trial::{CELLS, MISSING};
use anyhow::{Context, Result, ensure};
use std::time::Duration;
use tidegate_harness::databases::{Cell, Ground, MACHINE, Plan, left_out, output};
use tokio::process::Command;

async fn run(cell: &Cell, line: &str) -> Result<String> {
    cell.tidegate(&line.split(' ').collect::<Vec<_>>()).await
}

async fn says(cell: &Cell, line: &str, words: &str) -> Result<()> {
    let told = run(cell, line).await?;
    println!("$ tidegate {line}\n{told}");
    ensure!(told.contains(words), "{line}: {told}");
    Ok(())
}

async fn refused(cell: &Cell, line: &str, words: &str) -> Result<()> {
    let told = format!("{:#}", run(cell, line).await.err().with_context(|| format!("`{line}` was not refused"))?);
    println!("$ tidegate {line}\n{told}");
    ensure!(told.contains(words), "{line}: {told}");
    Ok(())
}

/// Whether a session that declares `epoch` may write.
async fn may_write(cell: &Cell, epoch: u64) -> Result<bool> {
    let write = format!("set tidegate.epoch = {epoch}; delete from written where false");
    match cell.writer().await?.batch_execute(&write).await {
        Err(error) if error.code().is_some_and(|code| code.code() == "TG001") => Ok(false),
        written => Ok(written.map(|()| true)?),
    }
}

/// Replication is asynchronous here, so only the handover preserves the writes.
async fn switchovers(cell: &Cell) -> Result<()> {
    let mut install = Command::new(cell.ground.program("replica-agent")?);
    install.args(["epoch-trigger", "--dbname", "postgres", "--table", "public.written", "--run"]);
    output(install.arg(cell.members[0].file("run"))).await?;
    let load = cell.load();
    refused(cell, "switchover payroll --to mars --reason test", "its members are pg-a in").await?;
    refused(cell, "promote payroll --reason test", "the primary is serving").await?;
    says(cell, "switchover payroll --to pg-a --reason test", "is there already").await?;
    says(cell, "switchover payroll --to pg-c --dry-run", "nothing was changed").await?;
    for (epoch, to) in [(2, 2), (3, 0)] {
        cell.wait_for("all standbys are promotable", |line| line.serves && line.outlook.is_empty()).await?;
        ensure!(may_write(cell, epoch - 1).await?);
        let order = format!("switchover payroll --to {} --reason maintenance", cell.members[to].region.name);
        says(cell, &order, "fence: confirmed-stop; no acknowledged write is lost").await?;
        ensure!(load.goes_on_for(Duration::from_millis(300)).await?.door == to && cell.steady().await? == to);
        ensure!(may_write(cell, epoch).await? && !may_write(cell, epoch - 1).await?);
    }
    let pause = load.acks().windows(2).map(|pair| pair[1].acked_ns.saturating_sub(pair[0].acked_ns)).max();
    println!("longest pause: {} ms", pause.unwrap_or_default() / 1_000_000);
    ensure!(load.lost(&cell.writer().await?).await?.is_empty());
    says(cell, "audit", "ordered a switchover of payroll").await
}

async fn by_hand(cell: &mut Cell) -> Result<()> {
    run(cell, "automation pause --reason test").await?;
    cell.members[0].kill(MACHINE).await;
    cell.wait_for("the primary is reported down", |line| !line.serves).await?;
    refused(cell, "switchover payroll --to pg-b --reason test", "no primary to switch over from").await?;
    says(cell, "promote payroll --to pg-c --reason test", "pg-c replaces pg-a in epoch 4; fence: lease-waited-out")
        .await?;
    cell.members[0].start()?;
    ensure!(cell.steady().await? == 2);
    says(cell, "explain database payroll", "all writes acknowledged before").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn people_move_the_primary_and_are_told_what_came_of_it() -> Result<()> {
    if !Cell::is_possible() {
        return left_out(MISSING);
    }
    let _turn = CELLS.acquire().await?;
    let mut cell = Cell::start(Ground::on_loopback()?, &Plan { writes_wait_for: 0, ..Plan::default() }).await?;
    switchovers(&cell).await.with_context(|| cell.words())?;
    by_hand(&mut cell).await.with_context(|| cell.words())
}
