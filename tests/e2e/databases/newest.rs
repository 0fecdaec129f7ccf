//! What differs on the newest supported PostgreSQL.

use crate::databases::access::require_password;
use crate::databases::fault_test::FaultTest;
use anyhow::{Result, ensure};
use tidegate_e2e::until;
use tidegate_harness::databases::{ALL_PROCESSES, DATABASE, TIMEOUT, TestDatabaseSpec};

/// Waits until `member` has a usable copy of the slot `cdc`.
async fn slot_is_copied_to(test: &FaultTest, member: usize) -> Result<()> {
    until("the slot is copied", TIMEOUT, || async {
        // A copy becomes usable only once the consumer has passed the point at which it was made.
        let advance = "select pg_log_standby_snapshot(), pg_replication_slot_advance('cdc', pg_current_wal_lsn())";
        test.db.members[test.primary].superuser().await?.batch_execute(advance).await?;
        let usable = "select from pg_replication_slots where slot_name = 'cdc' and synced and not temporary";
        Ok(test.db.members[member].superuser().await?.query_one(usable, &[]).await.map(drop)?)
    })
    .await
}

async fn logical_slot_follows_a_switchover(test: &mut FaultTest) -> Result<()> {
    let create = "select pg_create_logical_replication_slot('cdc', 'test_decoding', failover => true)";
    test.old().superuser().await?.batch_execute(create).await?;
    slot_is_copied_to(test, 1).await?;
    test.db.writer().await?.batch_execute("insert into written values (7)").await?;
    let switchover = ["switchover", DATABASE, "--to", "pg-b", "--reason", "test"];
    until("the server knows of the copy", TIMEOUT, || test.db.tidegate(&switchover)).await?;
    test.recover("a switchover").await?;
    let unread = "select from pg_logical_slot_get_changes('cdc', null, null) where data like '%id[bigint]:7'";
    test.old().superuser().await?.query_one(unread, &[]).await?;
    slot_is_copied_to(test, 0).await
}

async fn divergence_report_counts_copied_rows(test: &mut FaultTest) -> Result<()> {
    let (old, owner) = (test.primary, test.old().superuser().await?);
    owner.batch_execute("create table lost (n int)").await?;
    let file: u32 = owner.query_one("select pg_relation_filenode('lost')", &[]).await?.get(0);
    test.old().stop_replication(&["pg-a", "pg-c"]).await?;
    let local = "set synchronous_commit = local; insert into lost select generate_series(1, 5); \
        copy lost from program 'seq 1000'";
    owner.batch_execute(local).await?;
    test.old().kill(ALL_PROCESSES).await;
    test.fails_over().await?;
    test.recover("a failover").await?;
    let report = std::fs::read_dir(test.db.members[old].file("state/diverged"))?.flatten().map(|dir| dir.path());
    let report: String = report.flat_map(|dir| std::fs::read_to_string(dir.join("report.txt"))).collect();
    ensure!(report.contains(&format!("/{file}: 1005 inserted")), "{report}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn direct_tls_logical_slots_and_divergence_report_work() -> Result<()> {
    let settings = &["wal_level = logical", "transaction_timeout = '2min'"];
    FaultTest::run(TestDatabaseSpec { newest: true, settings, ..TestDatabaseSpec::default() }, async |test| {
        require_password(test, "").await?;
        let direct =
            "user=anna password=right channel_binding=require sslnegotiation=direct max_protocol_version=latest";
        let version = test.psql(test.db.members[0].writer, direct, "show server_version").await?;
        ensure!(version.starts_with("18."), "{version}");
        logical_slot_follows_a_switchover(test).await?;
        divergence_report_counts_copied_rows(test).await
    })
    .await
}
