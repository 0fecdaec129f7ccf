//! Operator procedures: switchover, upgrade, store restore, and the demo's scenarios.

use crate::databases::fault_test::{DATABASE_PERMITS, FaultTest, MISSING, SECOND, switch_over};
use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal;
use serde_json::Value;
use tidegate_e2e::{skip, until};
use tidegate_harness::databases::postgres::chown_to_postgres;
use tidegate_harness::databases::{
    ALL_PROCESSES, DATABASE, DatabaseTestbed, TIMEOUT, TestDatabase, TestDatabaseSpec, output,
};
use tidegate_harness::fleet_builder::FleetBuilder;
use tokio::process::Command;

async fn shell(line: &str) -> Result<String> {
    output(Command::new("sh").args(["-c", line])).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_upgrade_and_a_backup_from_before_it_lose_nothing() -> Result<()> {
    FaultTest::run(TestDatabaseSpec::default(), async |test| {
        let (backup, first) = (test.db.testbed.folder().join("store.backup"), test.primary);
        test.db.tidegate(&["store", "backup", &backup.to_string_lossy()]).await?;
        let (key, record) = (format!("/tidegate/k/databases/of/{DATABASE}"), backup.with_extension("record"));
        let mut etcdctl = format!("ETCDCTL_API=3 etcdctl --endpoints {}", test.db.store.clients()[0]);
        // etcdctl appends a newline to its output.
        shell(&format!("{etcdctl} get {key} --print-value-only | head -c -1 > {}", record.display())).await?;
        let target = &test.db.members[test.standbys()[0]].name;
        switch_over(&test.db, target, "upgrade").await?;
        test.recover("a switchover").await?;
        test.db.members[first].stop().await;
        test.db.members[first].start()?;
        test.db.steady().await?;
        test.undisturbed(SECOND).await?;

        // Mimic restoring an etcd snapshot, where the store does not know that it lost an epoch.
        let epoch = test.db.coordinator().await?.1.epoch;
        test.db.servers[0].kill().await;
        etcdctl += &format!(" put {key} < {}", record.display());
        shell(&etcdctl).await?;
        until("the primary stops and every agent ignores the old record", TIMEOUT, || async {
            let refuses =
                |name: &str| test.db.testbed.log(&format!("{name} agent")).contains("ignores the older record");
            ensure!(test.db.members[test.primary].postgres().is_empty(), "the primary is still running");
            ensure!(test.db.members.iter().all(|member| refuses(&member.name)), "not every agent has read the record");
            Ok(())
        })
        .await?;

        // The backup has an old epoch and the wrong primary.
        test.db.restore_store(&backup).await?;
        test.recover("a restore").await?;
        ensure!(test.db.coordinator().await?.1.epoch > epoch, "an epoch was reused");

        let backup = backup.with_extension("newer");
        test.db.tidegate(&["store", "backup", &backup.to_string_lossy()]).await?;
        test.old().kill(ALL_PROCESSES).await;
        test.db.restore_store(&backup).await?;
        test.standbys().into_iter().try_for_each(|i| test.db.members[i].start())?;
        test.db.servers[0].start()?;
        let destroyed = test.old().name.clone();
        test.blocked(&format!("restored, and {destroyed} ha")).await?;
        let attested =
            test.db.tidegate(&["promote", DATABASE, "--destroyed", &destroyed, "--reason", "burnt down"]).await;
        // The new server may still be waiting for its probers, and then continues on its own.
        attested
            .or_else(|error| if error.to_string().contains("is fenced") { Ok(String::new()) } else { Err(error) })?;
        test.fails_over().await?;
        // A new instance replaces it.
        std::fs::remove_dir_all(test.old().data())?;
        Ok(std::fs::remove_dir_all(test.old().file("state"))?)
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn gate_presents_renewed_certificate_without_failed_writes() -> Result<()> {
    FaultTest::run(TestDatabaseSpec::default(), async |test| {
        let (member, ca_dir) = (&test.db.members[test.primary], test.db.testbed.folder());
        let (file, listener) = (member.file("own.pem"), member.writer);
        let new = file.with_extension("new");
        std::fs::copy(&file, &new)?;
        let mut rotate = Command::new(test.db.testbed.program("tidegate")?);
        output(rotate.args(["pki", "rotate", "--dir"]).arg(ca_dir).arg(&new)).await?;
        let wanted = shell(&format!("openssl x509 -serial -noout < {}", new.display())).await?;
        let shown = format!(
            "openssl s_client -starttls postgres -connect {listener} < /dev/null | openssl x509 -serial -noout"
        );
        ensure!(shell(&shown).await? != wanted);
        chown_to_postgres(&new)?;
        std::fs::rename(new, file)?;
        until("the listener presents it", TIMEOUT, || async {
            (shell(&shown).await? == wanted).then_some(()).context("the old certificate is still presented")
        })
        .await?;
        test.undisturbed(SECOND).await
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn coordinator_queries_reuse_the_standby_connection() -> Result<()> {
    FaultTest::run(TestDatabaseSpec::default(), async |test| {
        let standby = test.db.members[test.standbys()[0]].superuser().await?;
        test.undisturbed(3 * SECOND).await?;
        let reused = "select 1 from pg_stat_activity where application_name = 'replica-agent' \
            and query like '%from tidegate.heartbeat' and query_start > backend_start + interval '1 s'";
        // During a query, the session's last statement is a different one, so retry.
        for _ in 0..20 {
            if !standby.query(reused, &[]).await?.is_empty() {
                return Ok(());
            }
            tokio::time::sleep(SECOND / 10).await;
        }
        anyhow::bail!("no connection was reused for a second query")
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn switchover_outlasts_an_old_primary_that_is_slow_to_report() -> Result<()> {
    FaultTest::run(TestDatabaseSpec::asynchronous(), async |test| {
        // The agent cannot write `standby.signal`, so PostgreSQL does not start again and has no position to report.
        let in_the_way = test.old().data().join("standby.signal.new");
        std::fs::create_dir(&in_the_way)?;
        let target = test.standbys()[0];
        let switchover = switch_over(&test.db, &test.db.members[target].name, "a slow disk");
        let repair = async {
            test.db.wait_for("the switchover is blocked", |line| line.phase == "blocked").await?;
            anyhow::Ok(std::fs::remove_dir(&in_the_way)?)
        };
        tokio::try_join!(switchover, repair)?;
        ensure!(test.fails_over().await? == target, "another member became primary");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn switchover_fails_if_the_old_primary_dies_before_it_reports() -> Result<()> {
    FaultTest::run(TestDatabaseSpec::asynchronous(), async |test| {
        // The agent cannot write `standby.signal`, so PostgreSQL does not start again and has no position to report.
        let in_the_way = test.old().data().join("standby.signal.new");
        std::fs::create_dir(&in_the_way)?;
        let target = test.standbys()[0];
        let switchover = switch_over(&test.db, &test.db.members[target].name, "a dying disk");
        let death = async {
            test.db.wait_for("the switchover is blocked", |line| line.phase == "blocked").await?;
            test.db.members[test.primary].signal(ALL_PROCESSES, Signal::SIGKILL);
            anyhow::Ok(())
        };
        let (outcome, died) = tokio::join!(switchover, death);
        died?;
        let failure = outcome.err().context("the switchover was reported as a success")?.to_string();
        ensure!(failure.contains("the switchover became a failover"), "{failure}");
        test.fails_over().await?;

        // Reap the killed processes, so that the member can start again.
        test.old().kill(ALL_PROCESSES).await;
        Ok(std::fs::remove_dir(&in_the_way)?)
    })
    .await
}

#[tokio::test]
async fn demo_scenarios_pass_and_raw_files_reproduce_summary() -> Result<()> {
    if !TestDatabase::is_available() {
        return skip(MISSING);
    }
    let _permit = DATABASE_PERMITS.acquire().await?;
    let testbed = DatabaseTestbed::on_loopback()?;
    let harness = async |args: &[&str]| {
        let mut command = Command::new(testbed.program("tidegate-stage")?);
        output(command.current_dir(testbed.folder()).args(args).args(["--json", "summary.json"])).await?;
        anyhow::Ok(serde_json::from_slice::<Value>(&std::fs::read(testbed.folder().join("summary.json"))?)?)
    };
    for (name, loses) in [
        ("database-failover", false),
        ("database-switchover", false),
        ("lag-refused", true),
        ("forbidden-candidate", true),
        ("mysql-failover", false),
    ] {
        let summary = harness(&["demo", "--scenario", name, "--runs", name]).await?;
        let recomputed = harness(&["verify-run", name]).await?;
        ensure!(summary == recomputed, "the raw files give a different summary:\n{summary:#}\n{recomputed:#}");
        let scenario = &summary["stories"][0];
        let nonzero =
            |key: &str| scenario[key].as_u64().map(|n| n > 0).with_context(|| format!("no {key} in {scenario:#}"));
        ensure!(scenario["fence_proof"].is_string(), "{scenario:#}");
        ensure!(nonzero("kill_to_first_commit_ms")? && nonzero("acked_rows")?, "{scenario:#}");
        ensure!(nonzero("lost_rows")? == loses && nonzero("bound_bytes")? == loses, "{scenario:#}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn primary_follows_cost_moves_and_respects_manual_placement() -> Result<()> {
    FaultTest::run(TestDatabaseSpec::default(), async |test| {
        let documents = [
            ("Economics", "economics", "tariffs: none, tick: 200ms"),
            ("Rules", "rules", "minResidency: 1s, settle: 1s, shareCap: 100 %"),
            ("Workload", "payroll/eu", "perMachine: 1 rps, oneSite: true"),
            ("Pool", "aws/eu-central-1", "listPrice: $3"),
            ("Pool", "azure/westeurope", "listPrice: $2"),
            ("Pool", "gcp/europe-west3", "listPrice: $1"),
            ("Pool", "azure/eastus", "listPrice: $0"),
        ];
        let mut prices = FleetBuilder::default();
        for (kind, name, spec) in documents {
            prices.document(kind, name, format!("{{ {spec} }}"));
        }
        let fleet = test.db.testbed.folder().join("fleet");
        std::fs::write(fleet.join("prices.yaml"), prices.text())?;
        test.db
            .tidegate(&["config", "apply", &fleet.to_string_lossy(), "--at-once", "--yes", "--reason", "prices"])
            .await?;
        test.db.wait_for("the primary follows", |line| line.primary.as_deref() == Some("pg-c")).await?;
        test.recover("an economic move").await?;
        // Until pg-b reports a heartbeat of the new primary, the pause of that move counts as its backlog.
        until("pg-b has caught up", TIMEOUT, || async {
            match switch_over(&test.db, "pg-b", "maintenance").await {
                Err(refusal) if refusal.to_string().contains("has not replayed") => Err(refusal),
                outcome => Ok(outcome),
            }
        })
        .await??;
        test.recover("a switchover").await?;
        test.undisturbed(2 * SECOND).await?;
        let status = test.db.tidegate(&["status"]).await.unwrap_or_else(|alarmed| format!("{alarmed:#}"));
        ensure!(status.contains("its primary is in azure/westeurope, and its class in gcp/europe-west3"), "{status}");
        Ok(())
    })
    .await
}
