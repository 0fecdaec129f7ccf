//! A PostgreSQL database whose record moves from etcd to Consul, where two independent servers contend for it.

use crate::databases::fault_test::{DATABASE_PERMITS, FaultTest};
use anyhow::{Context, Result, ensure};
use tidegate_api::{LockLine, Locks};
use tidegate_e2e::until;
use tidegate_harness::databases::proxy::{Routes, start_edge};
use tidegate_harness::databases::{
    ALL_PROCESSES, DatabaseTestbed, Member, TIMEOUT, TestDatabase, TestDatabaseSpec, app, output,
};
use tokio::process::Command;

/// Follows `docs/concepts/global-store.md`. `server-0` stays on etcd, and `server-1` gets an embedded store and the lock.
async fn move_record(db: &mut TestDatabase, url: &str) -> Result<()> {
    let file = |name: &str| db.testbed.folder().join(name).display().to_string();
    let (backup, embedded) = (file("store.backup"), file("embedded"));
    for server in &mut db.servers {
        server.kill().await;
        server.flags.push(format!("--global-store={url}"));
    }
    for member in &mut db.members {
        member.kill(ALL_PROCESSES).await;
        url.clone_into(&mut member.store);
    }
    let mut save = Command::new(db.testbed.program("xds-server")?);
    output(save.args(["--global-store", &db.store.store_url("/tidegate"), "--backup-global", &backup])).await?;
    let mut restore = Command::new(db.testbed.program("xds-server")?);
    output(restore.args(["--global-store", url, "--restore-global", &backup])).await?;
    db.servers[1].flags.push(format!("--store={embedded}"));
    db.servers[1].start()?;
    db.members.iter_mut().try_for_each(Member::start)?;
    until("server-1 coordinates", TIMEOUT, || db.coordinator()).await.map(drop)
}

async fn lock(db: &TestDatabase) -> Result<LockLine> {
    let found: Locks = serde_json::from_str(&db.tidegate(&["locks", "-o", "json"]).await?)?;
    found.locks.into_iter().find(|lock| lock.name == "database/payroll").context("no lock")
}

async fn prints(db: &TestDatabase, command: &[&str], text: &str) -> Result<()> {
    until(text, TIMEOUT, || async {
        let printed = db.tidegate(command).await?;
        ensure!(printed.contains(text), "{printed}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn database_in_consul_fails_over_and_stays_routed_without_it() -> Result<()> {
    let _permit = DATABASE_PERMITS.acquire().await?;
    let (testbed, dir) = (DatabaseTestbed::on_loopback()?, tempfile::tempdir()?);
    let Some(consul) = crate::global::consul::start(dir.path(), &serde_json::json!({})).await? else { return Ok(()) };
    let (routes, url) = (Routes::free(&testbed)?, consul.store_url("/global"));
    let spec = TestDatabaseSpec { servers: 2, routes: Some(routes), ..TestDatabaseSpec::default() };
    FaultTest::run_on(testbed, spec, async |test| {
        move_record(&mut test.db, &url).await?;
        test.recover("the move to Consul").await?;
        for (file, store) in [("consul", &url), ("etcd", &test.db.store.store_url("/tidegate"))] {
            let mut backup = Command::new(test.db.testbed.program("xds-server")?);
            backup.args(["--global-store", store, "--backup-global", file]).current_dir(dir.path());
            ensure!(output(&mut backup).await?.contains("1 database record") && output(&mut backup).await.is_err());
        }

        let stale = dir.path().join("stale").display().to_string();
        until("server-0 backs up its own store", TIMEOUT, || async {
            test.db.tidegate(&["store", "backup", &stale]).await
        })
        .await?;
        let mut restore = Command::new(test.db.testbed.program("xds-server")?);
        restore.args(["--global-store", &consul.store_url("/unused"), "--restore-global", &stale]);
        let refusal = output(&mut restore).await.err().context("the record from before the move was restored")?;
        ensure!(format!("{refusal:#}").contains("use a separate global store"), "{refusal:#}");

        // server-0 answers the commands. On a stalled host, it may have taken the lock.
        let (before, owner) = until("server-0 names the owner", TIMEOUT, || async {
            let (lock, printed) = (lock(&test.db).await?, test.db.tidegate(&["replicas"]).await?);
            let owner = usize::from(lock.owner.as_deref().context("no owner")? == "server-1");
            ensure!(owner == 0 || printed.contains("payroll is coordinated by server-1"), "{printed}");
            Ok((lock, owner))
        })
        .await?;
        test.db.servers[owner].kill().await;
        test.old().kill(ALL_PROCESSES).await;
        test.fails_over().await?;
        let after = until("the lock is listed", TIMEOUT, || lock(&test.db)).await?;
        ensure!(after.owner == Some(format!("server-{}", 1 - owner)) && after.token > before.token, "{after:?}");
        test.recover("the death of the primary and of the lock's owner").await?;

        let mut edge = start_edge(&test.db.testbed, &test.db.servers[0], routes)?;
        until("the edge routes writers", TIMEOUT, || app(routes.writer)).await?;
        consul.freeze(0);
        edge.kill().await;
        test.db.servers[0].kill().await;
        test.db.servers[0].start()?;
        // An edge never restores a writer route from disk, so this one comes from the restarted server.
        let _edge = start_edge(&test.db.testbed, &test.db.servers[0], routes)?;
        until("the edge routes writers without Consul", TIMEOUT, || app(routes.writer)).await?;
        prints(&test.db, &["status", "-o", "json"], "global store unreachable").await?;
        prints(&test.db, &["status"], "server-0 (this server)").await?;
        consul.thaw(0);
        Ok(())
    })
    .await
}
