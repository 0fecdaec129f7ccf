//! Upgrades from the last release in the order of `docs/how-to/upgrade.md`. Clients and the database are the judges.
//!
//! `cargo xtask bench upgrade` builds that release and runs the ignored tests. Run it after any change to what programs
//! send or store.

mod fake_node;
mod fleet;

use crate::databases::fault_test::{LEASE, switch_over};
use anyhow::{Context, Result, ensure};
use fleet::{Fleet, SERVERS, Version};
use nix::sys::signal::Signal;
use prost::Message;
use std::time::{Duration, Instant};
use tidegate_api::Status;
use tidegate_e2e::installation::{Installation, ServerOptions};
use tidegate_e2e::{TestEtcd, until};
use tidegate_harness::databases::{TIMEOUT, WriteLoad, output};
use tidegate_proto::v1::ServerRow;
use tidegate_store::{Op, Store, Txn};
use tokio::task::block_in_place;

/// The index of `pg-c`, which is in DE like the first primary.
const NEXT_PRIMARY: usize = 2;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the last release: run `cargo xtask bench upgrade`"]
async fn rolling_upgrade_loses_no_request_row_or_lease() -> Result<()> {
    let mut fleet = Fleet::start().await?;
    rolling_upgrade(&mut fleet).await.with_context(|| fleet.db.logs())?;
    // `cargo xtask bench upgrade` fails without this line, so that a test that did not run does not pass.
    println!("the upgrade completed");
    Ok(())
}

async fn rolling_upgrade(fleet: &mut Fleet) -> Result<()> {
    fleet.start_edge("forgotten-edge").await?;
    fleet.start_edge("old-edge").await?;
    fleet.install(Version::New)?;
    let old_edge = fleet.proxies.pop().context("no edge")?;
    fleet.start_edge("new-edge").await?;
    old_edge.retire().await?;
    upgrade_probers(fleet).await?;
    upgrade_database_agents(fleet).await?;

    // The planned switchover has ended its clients' sessions. From here on, no write may fail.
    fleet.writes.first(|ack| ack.member == NEXT_PRIMARY).await?;
    fleet.writes.reset_failures();
    let routed_writes = WriteLoad::start([fleet.routes.writer]);
    routed_writes.run_for(Duration::ZERO).await?;

    // A StatefulSet replaces its pods from the last to the first, each once the one before is ready.
    for server in (1..SERVERS).rev() {
        fleet.replace_server(server).await?;
        ensure!(fleet.backup_of(server).is_file(), "the new server wrote no backup");
    }
    fleet.leader_among(&[0]).await?;
    let requests_in_nl = fleet.narrow_residency(0).await?;
    ensure!(!fleet.is_migrated()?, "the store was migrated while an old server used it");
    fleet.replace_server(0).await?;
    let leader = fleet.leader_among(&[0, 1, 2]).await?;
    ensure!(fleet.is_migrated()?, "a new server leads on the old layout");

    return_old_server(fleet, (leader + 1) % SERVERS).await?;
    let names_only_the_edge = |status: &Status| status.other_versions == ["proxy forgotten-edge runs 0.4.0"];
    fleet.await_status(leader, "status names the forgotten edge", names_only_the_edge).await?;
    let printed = fleet.db.tidegate(&["status"]).await?;
    ensure!(printed.contains("proxy forgotten-edge runs 0.4.0"), "{printed}");

    // The new leader ends a drain of the old one, and the journal of both versions is one chain.
    fleet.db.tidegate(&["restore", "aws", "--reason=after the upgrade"]).await?;
    routed_writes.run_for(LEASE).await?;
    fleet.db.tidegate(&["audit"]).await?;
    fleet.db.tidegate(&["replay", "all"]).await?;

    ensure!(routed_writes.failed() == 0, "{} writes through Envoy failed", routed_writes.failed());
    fleet.end_requests().await?;
    ensure!(fleet.requests_in_nl() == requests_in_nl, "requests reached NL after the narrowing");
    let lost = routed_writes.lost(&fleet.db.writer().await?).await?;
    ensure!(lost.is_empty(), "writes through Envoy were lost: {lost:?}");
    fleet.check_database(&[0, NEXT_PRIMARY]).await
}

async fn upgrade_probers(fleet: &mut Fleet) -> Result<()> {
    for index in 0..fleet.db.fleet.probers.len() {
        let prober = &mut fleet.db.fleet.probers[index];
        prober.stop(TIMEOUT).await;
        *prober = fleet.db.testbed.spawn(&prober.spec)?;
        let upgraded = format!("\"prober-{index}\": \"{}\"", env!("CARGO_PKG_VERSION"));
        until("the old server hears the new prober", TIMEOUT, || async {
            let versions = fleet.db.tidegate(&["version", "--output=json"]).await?;
            ensure!(versions.contains(&upgraded), "{versions}");
            Ok(())
        })
        .await?;
        fleet
            .await_status(0, "all probers vote", |status| status.vantages_eligible == status.vantages_configured)
            .await?;
    }
    Ok(())
}

async fn upgrade_database_agents(fleet: &mut Fleet) -> Result<()> {
    for member in [1, NEXT_PRIMARY, 0] {
        if member == 0 {
            switch_over(&fleet.db, "pg-c", "upgrade").await?;
            fleet.db.steady().await?;
        }
        fleet.db.members[member].stop().await;
        fleet.db.members[member].start()?;
        fleet.db.steady().await?;
    }
    Ok(())
}

/// Starts the old program in place of a server, which must refuse the store, and then the new one again.
async fn return_old_server(fleet: &mut Fleet, index: usize) -> Result<()> {
    fleet.install(Version::Old)?;
    let server = &mut fleet.db.servers[index];
    server.stop().await;
    server.start()?;
    ensure!(!server.wait_for_exit().await?.success());
    let log = fleet.db.testbed.log(&fleet.db.servers[index].name);
    ensure!(log.contains("use the newer build, or restore a backup"), "{log}");
    fleet.install(Version::New)?;
    fleet.replace_server(index).await
}

/// Only the servers are upgraded here, so the new ones also serve old probers and agents.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the last release: run `cargo xtask bench upgrade`"]
async fn mixed_servers_outlive_their_leaders_and_the_fleet_can_go_back() -> Result<()> {
    let mut fleet = Fleet::start().await?;
    let outcome = async {
        let upgraded = lose_both_old_leaders(&mut fleet).await?;
        go_back(&mut fleet, upgraded).await
    };
    outcome.await.with_context(|| fleet.db.logs())?;
    println!("the upgrade completed");
    Ok(())
}

/// Returns the index of an upgraded server.
async fn lose_both_old_leaders(fleet: &mut Fleet) -> Result<usize> {
    fleet.start_edge("edge").await?;
    fleet.install(Version::New)?;
    let first_leader = fleet.leader_among(&[0, 1, 2]).await?;
    let upgraded = (first_leader + 1) % SERVERS;
    let last_old = (first_leader + 2) % SERVERS;
    fleet.replace_server(upgraded).await?;

    // With two old servers left, the other one takes over.
    fleet.db.servers[first_leader].kill().await;
    ensure!(fleet.leader_among(&[upgraded, last_old]).await? == last_old, "a new server leads beside an old one");
    fleet.replace_server(first_leader).await?;
    ensure!(!fleet.is_migrated()?, "the store was migrated while an old server used it");

    // The last one hangs, so it neither leaves the member list nor learns of the migration.
    let new_servers = [upgraded, first_leader];
    fleet.db.servers[last_old].signal(Signal::SIGSTOP);
    let hung_at = Instant::now();
    let leader = fleet.leader_among(&new_servers).await?;
    println!("a new server led {:.1?} after the last old one hung", hung_at.elapsed());
    ensure!(fleet.is_migrated()?, "a new server leads on the old layout");
    fleet.db.servers[last_old].signal(Signal::SIGCONT);
    let follows = |status: &Status| status.leader.as_ref().is_some_and(|leader| !leader.here && !leader.is_vacant());
    fleet.await_status(last_old, "the old leader steps down", follows).await?;
    let woken = format!("server-{last_old} runs 0.4.0");
    fleet.await_status(leader, "status names the old server", |status| status.other_versions.contains(&woken)).await?;

    // It does not lead even when no other server does.
    for server in new_servers {
        fleet.db.servers[server].stop().await;
    }
    let leader_row = fleet.stored("driver")?;
    let journal_end = fleet.stored("end")?;
    fleet.writes.run_for(LEASE).await?;
    ensure!(fleet.stored("driver")? == leader_row, "the old server leads again");
    ensure!(fleet.stored("end")? == journal_end, "the old server has written to the journal");
    fleet.replace_server(upgraded).await?;
    fleet.leader_among(&[upgraded]).await?;

    fleet.end_requests().await?;
    fleet.check_database(&[0]).await?;
    Ok(upgraded)
}

/// Follows the restore runbook with the old programs, and the backup that `upgraded` wrote by itself.
async fn go_back(fleet: &mut Fleet, upgraded: usize) -> Result<()> {
    for server in &mut fleet.db.servers {
        server.stop().await;
    }
    for member in &mut fleet.db.members {
        member.stop().await;
    }
    fleet.install(Version::Old)?;
    let store = fleet.db.store.store_url("/before-the-upgrade");
    let mut restore = tokio::process::Command::new(fleet.db.testbed.program("xds-server")?);
    restore.args(["--store", &store]).arg("--restore").arg(fleet.backup_of(upgraded));
    output(restore.arg("--config").arg(fleet.config_dir())).await?;
    for server in &mut fleet.db.servers {
        server.flags.push(format!("--store={store}"));
        server.start()?;
    }
    for member in &mut fleet.db.members {
        member.store.clone_from(&store);
        member.start()?;
    }
    fleet.writes.run_for(Duration::ZERO).await?;
    let lost = fleet.writes.lost(&fleet.db.writer().await?).await?;
    ensure!(lost.is_empty(), "going back lost rows: {lost:?}");
    fleet.db.tidegate(&["audit"]).await.map(drop)
}

/// Needs no old program: the test renews the member list entry of one, and then lets it lapse.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn store_migrates_after_backup_and_only_without_older_servers() -> Result<()> {
    let Some(cluster) = TestEtcd::start().await? else { return Ok(()) };
    let installation = Installation::new()?;
    let options = ServerOptions::on(&cluster.etcd.store_url("/layout"));
    installation.start("server-1", &options).await?.process.stop(TIMEOUT).await;

    let store = cluster.open("/layout")?;
    let write = |op: Op| block_in_place(|| store.txn(Txn::of(vec![op])));
    let is_migrated = || anyhow::Ok(block_in_place(|| store.get("tidegate/v1/layout"))?.is_some());
    // The oldest stores have no version.
    write(Op::delete("tidegate/v1/layout"))?;
    let row = ServerRow { name: "old".to_owned(), ..ServerRow::default() };
    let renew = || write(Op::put("tidegate/v1/server/old", row.encode_to_vec()));
    renew()?;
    let server = installation.spawn("server-1", &options)?;
    until("the server waits for the older one", TIMEOUT, || async {
        renew()?;
        let log = server.process.printed();
        ensure!(log.contains("still use the store: old"), "{log}");
        Ok(())
    })
    .await?;
    ensure!(installation.file("store-backups/layout-0.backup").is_file(), "no backup was made");
    ensure!(!is_migrated()?, "the store was migrated while an older server was running");

    server.await_json(&["status"], |status: Status| status.leader.is_some_and(|leader| leader.here)).await?;
    ensure!(is_migrated()?, "the server leads on the old layout");
    Ok(())
}
