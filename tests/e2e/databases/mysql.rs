//! A real MySQL group behind both proxies. The demo's scenario `mysql-failover` covers the loss of the primary.

#[cfg(feature = "slow")]
mod data;
#[cfg(feature = "slow")]
mod drill;
#[cfg(feature = "slow")]
mod operations;

use crate::databases::fault_test::DATABASE_PERMITS;
use anyhow::{Context, Result, ensure};
use mysql_async::prelude::Queryable;
use tidegate_api::DatabaseLine;
use tidegate_e2e::{skip, until};
use tidegate_harness::databases::mysql::{AppSession, MysqlMember, TestGroup, mysqld};
use tidegate_harness::databases::{DATABASE, DatabaseTestbed, TIMEOUT, now_ns};

/// Whether the primary serves, and every member could replace it.
fn is_whole(line: &DatabaseLine) -> bool {
    line.serves && line.outlook.is_empty() && line.members.iter().all(|member| member.counted)
}

async fn wait_for_warning(group: &TestGroup, text: &str) -> Result<DatabaseLine> {
    group.db.wait_for(text, |line| line.warnings.iter().any(|warning| warning.contains(text))).await
}

async fn switch_over(group: &TestGroup, to: &str) -> Result<String> {
    group.db.tidegate(&["switchover", DATABASE, "--to", to, "--reason", "test"]).await
}

async fn lag_refuses_a_switchover(group: &TestGroup) -> Result<()> {
    let mut lock = group.db.members[1].root().await?;
    lock.query_drop("lock tables app.written read").await?;
    group.db.wait_for("my-b lags", |line| line.members[1].lag_ms > Some(3_000)).await?;
    let refusal = switch_over(group, "my-b").await.err().context("the switchover was accepted")?.to_string();
    ensure!(refusal.contains("my-b is missing the last") && refusal.contains("exit status: 6"), "{refusal}");
    lock.disconnect().await?;
    group.steady().await?;

    // A backup's lock refuses it before any lag has built up, and `offline_mode` does not stay on.
    group.db.members[1].execute("set global offline_mode = ON").await?;
    let mut lock = group.db.members[1].root().await?;
    lock.query_drop("flush tables with read lock").await?;
    let is_refused =
        |line: &DatabaseLine| line.members[1].lag_ms.is_none() && line.warnings.concat().contains("read lock");
    group.db.wait_for("the lock is reported", is_refused).await?;
    // The agent may have read its variables just before the change, and then corrects it in its next round.
    let admits_clients = || async {
        let mut session = group.db.members[1].root().await?;
        ensure!(session.query_first("select @@offline_mode").await? == Some(false));
        Ok(())
    };
    until("offline_mode is off", TIMEOUT, admits_clients).await?;
    Ok(lock.disconnect().await?)
}

/// The country of my-b, which is primary, becomes forbidden.
async fn narrowing_evicts_the_primary(group: &TestGroup) -> Result<()> {
    let (folder, began) = (group.db.testbed.folder().to_string_lossy(), now_ns());
    let (fleet, file) = (format!("{folder}/fleet"), format!("{folder}/fleet/service.yaml"));
    let wide = std::fs::read_to_string(&file)?;
    let apply = ["config", "apply", &fleet, "--at-once", "--yes", "--accept-gap", "--reason", "test"];
    std::fs::write(&file, wide.replace("[DE, NL]", "[DE]"))?;
    let check = group.db.tidegate(&["config", "check", &fleet, "--databases", &folder]).await;
    ensure!(check.as_ref().is_err_and(|error| error.to_string().contains("my-b is in NL, where")), "{check:?}");
    let preview = group.db.tidegate(&["config", "reload", "--dry-run", "--accept-gap", "--reason", "test"]).await;
    ensure!(format!("{preview:?}").contains("must leave: member:payroll/my-b"), "{preview:?}");
    group.db.tidegate(&apply).await?;
    group.writes_resume(1, began).await?;
    group.db.wait_for("my-b has left", |line| line.members[1].runs == "offline").await?;
    // While it is out, an administrator writes to it before the agent makes it read-only again.
    let write = "set global super_read_only = 0; insert into app.written values (-1)";
    until("the write succeeds", TIMEOUT, || group.db.members[1].execute(write)).await?;
    group.db.wait_for("the write is noticed", |line| !line.warnings.is_empty()).await?;
    std::fs::write(&file, wide)?;
    group.db.tidegate(&apply).await.map(drop)
}

async fn errant_member_stays_out_until_it_is_rebuilt(group: &mut TestGroup) -> Result<()> {
    let is_errant =
        |line: &DatabaseLine| matches!(&line.outlook[..], [only] if only.why.contains("1 errant transaction"));
    let line = group.db.wait_for("my-b is refused", is_errant).await?;
    ensure!(line.warnings.concat().contains("my-b may not rejoin") && line.members[1].runs == "offline", "{line:?}");
    let joins = group.db.testbed.log("my-b agent").matches("starting to join").count();
    ensure!(joins == 1, "it tried to join {joins} times");
    group.db.members[1].kill().await;
    group.db.members[1].replace_data().await
}

async fn all_members_crash_and_return(group: &mut TestGroup) -> Result<()> {
    let (_, before) = group.db.coordinator().await?;
    let primary = before.primary.context("no primary")?;
    for member in &mut group.db.members {
        member.kill().await;
    }
    // A standby may have a write that the primary never stored, and would stay out if the group started without it. On a
    // busy host it can start too late for that, so the primary's agent waits for it.
    group.db.members.iter_mut().try_for_each(MysqlMember::start_server)?;
    group.db.members.iter_mut().filter(|member| member.name != primary).try_for_each(MysqlMember::start)?;
    let are_back = |line: &DatabaseLine| line.members.iter().all(|own| own.name == primary || own.runs == "offline");
    group.db.wait_for("the standbys are back", are_back).await?;
    group.supervise_until("the group starts again", |line| line.epoch > before.epoch && line.serves).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn group_obeys_lag_residency_and_errant_checks_and_survives_a_total_outage() -> Result<()> {
    if mysqld().is_none() {
        return skip("MySQL is required: run `cargo xtask setup`");
    }
    let _permit = DATABASE_PERMITS.acquire().await?;
    let mut group = TestGroup::start(DatabaseTestbed::on_loopback()?, "2s").await?;
    let result = async {
        lag_refuses_a_switchover(&group).await?;
        group.steady().await?;
        let (mut session, _) = AppSession::connect(group.db.members[0].address).await?;
        // On a busy host my-b's lag can exceed the limit again, and an agent can answer late.
        let causes = ["blocked-lag", "did not say in time"];
        let is_transient = |error: &anyhow::Error| causes.iter().any(|cause| error.to_string().contains(cause));
        let attempt = || async {
            match switch_over(&group, "my-b").await {
                Err(error) if is_transient(&error) => Err(error),
                result => Ok(result),
            }
        };
        until("my-b has caught up", TIMEOUT, attempt).await??;
        let ended = tokio::time::timeout(TIMEOUT, session.conn.query_drop("do sleep(80)")).await?;
        ensure!(ended.is_err(), "a session outlived its primary");
        ensure!(group.steady().await? == 1);
        narrowing_evicts_the_primary(&group).await?;
        errant_member_stays_out_until_it_is_rebuilt(&mut group).await?;
        all_members_crash_and_return(&mut group).await?;
        let evidence = group.evidence(group.steady().await?).await?;
        let (lost, signs) = (evidence.lost().count(), evidence.split_brain());
        ensure!(lost == 0 && signs.is_empty(), "{lost} rows were lost; {signs:?}");
        Ok(())
    };
    result.await.with_context(|| group.logs())
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_that_would_start_writable_and_a_dead_group_are_reported() -> Result<()> {
    if mysqld().is_none() {
        return skip("MySQL is required: run `cargo xtask setup`");
    }
    let _permit = DATABASE_PERMITS.acquire().await?;
    let mut group = TestGroup::start(DatabaseTestbed::on_loopback()?, "10s").await?;
    let warns = |line: &DatabaseLine| line.warnings.concat().contains("lacks super_read_only");
    ensure!(!warns(&group.db.coordinator().await?.1));
    group.db.members[2].stop().await;
    group.db.members[2].options.push("--super-read-only=OFF".to_owned());
    group.supervise_until("the setting is missed", warns).await?;
    for member in &mut group.db.members {
        member.kill().await;
    }
    group.db.wait_for("the outage is seen", |line| line.outage.is_some()).await?;
    let shown = group.db.tidegate(&["replicas"]).await.unwrap_or_else(|failed| failed.to_string());
    ensure!(shown.contains("my-a") && !shown.contains("steady"), "{shown}");
    Ok(())
}
