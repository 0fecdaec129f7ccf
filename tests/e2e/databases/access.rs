//! What the gate does in PostgreSQL's place, and what `tidegate check` finds out beforehand.

use crate::databases::fault_test::FaultTest;
use anyhow::{Context, Result, ensure};
use tidegate_e2e::until;
use tidegate_harness::databases::{TIMEOUT, TestDatabaseSpec};

/// Gives the role `anna` a password, and puts `rules` at the top of the primary's `pg_hba.conf`.
pub(crate) async fn require_password(test: &mut FaultTest, rules: &str) -> Result<()> {
    let (file, owner) = (test.old().data().join("pg_hba.conf"), test.old().superuser().await?);
    std::fs::write(&file, format!("local all anna scram-sha-256\n{rules}\n{}", std::fs::read_to_string(&file)?))?;
    owner.batch_execute("create role anna login password 'right'; select pg_reload_conf()").await?;
    let writer = test.old().writer;
    until("the gate binds the channel", TIMEOUT, || {
        test.psql(writer, "user=anna password=right channel_binding=require", "select")
    })
    .await
    .map(drop)
}

async fn addresses_and_channel_binding_are_enforced(test: &mut FaultTest) -> Result<()> {
    let roles = "create role staff; create role bo login in role staff; create role cy login; create role di login";
    test.old().superuser().await?.batch_execute(roles).await?;
    let rules = "host all +staff 127.0.0.0/8 reject\nhost all cy 10.0.0.0/8 reject\nhost all cy ::/0 reject\n\
        hostnossl all di all reject\nhost template1 di all reject";
    require_password(test, rules).await?;
    let writer = test.old().writer;
    for (parameters, refusal) in [
        ("user=anna password=right channel_binding=disable", None),
        ("user=anna password=wrong channel_binding=require", Some("password authentication failed")),
        ("user=bo", Some("pg_hba.conf does not admit host \"127.0.0.1\", user \"bo\"")),
        ("user=cy", None),
        ("user=di", None),
        ("user=di sslmode=disable", Some("no encryption")),
        ("user=di dbname=template1", Some("database \"template1\"")),
        ("user=tidegate_standby", Some("reserved for the database's members")),
    ] {
        let error = test.psql(writer, parameters, "select").await.err().map(|error| error.to_string());
        ensure!(error.is_some() == refusal.is_some(), "{parameters}: {error:?}");
        ensure!(error.iter().zip(refusal).all(|(error, text)| error.contains(text)), "{parameters}: {error:?}");
    }
    // With a rule for remote clients, one that matches no rule is refused.
    let only = "local all all trust\nlocal replication all trust\nhost all cy 127.0.0.0/8 trust\n";
    std::fs::write(test.old().data().join("pg_hba.conf"), format!("{only}host all app all trust\n"))?;
    test.configure(test.primary, &[]).await?;
    until("di is refused", TIMEOUT, || async {
        test.psql(writer, "user=di", "select").await.err().context("admitted")
    })
    .await?;
    let pid = test.psql(writer, "user=cy", "select pg_backend_pid()").await?;
    let log = test.db.testbed.log("pg-a agent");
    let has = |fields: &str| log.lines().any(|line| line.contains("from=127.0.0.1:") && line.contains(fields));
    ensure!(has(&format!("user=\"cy\" database=\"postgres\" pid={}", pid.trim())) && has("user=\"bo\""), "{log}");
    Ok(())
}

async fn check_warns_before_a_failover(test: &mut FaultTest) -> Result<()> {
    let (primary, standby) = (test.old().superuser().await?, test.db.members[1].superuser().await?);
    primary.batch_execute("alter role cy set synchronous_commit = off").await?;
    primary.batch_execute("select pg_create_logical_replication_slot('cdc', 'pgoutput')").await?;
    standby.batch_execute("select pg_wal_replay_pause()").await?;
    test.configure(2, &["full_page_writes = off", "max_connections = 120"]).await?;
    test.check_reports(&[
        "pg-a: a failover can lose the writes of role cy",
        "pg-a: replication slot cdc will be lost in a failover",
        "pg-b: WAL replay is paused",
        "pg-c: full_page_writes is off",
        "pg-c: a restart would change max_connections",
    ])
    .await?;
    Ok(standby.batch_execute("select pg_wal_replay_resume()").await?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn gate_enforces_logins_and_check_reports_hazards() -> Result<()> {
    FaultTest::run(
        TestDatabaseSpec { settings: &["wal_level = logical"], ..TestDatabaseSpec::default() },
        async |test| {
            let line = test.db.coordinator().await?.1;
            ensure!(line.warnings.is_empty(), "a sound database has warnings: {:?}", line.warnings);
            addresses_and_channel_binding_are_enforced(test).await?;
            check_warns_before_a_failover(test).await
        },
    )
    .await
}
