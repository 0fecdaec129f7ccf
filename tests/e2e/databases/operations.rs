//! Operator procedures: switchover, upgrade, store restore, and the demo's scenarios.

use crate::databases::trial::{CELLS, MISSING, SECOND, Trial};
use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tidegate_harness::databases::postgres::give;
use tidegate_harness::databases::{Cell, DATABASE, Ground, MACHINE, PATIENCE, Plan, left_out, output, until};
use tokio::process::Command;

async fn shell(line: &str) -> Result<String> {
    output(Command::new("sh").args(["-c", line])).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_upgrade_and_a_backup_from_before_it_lose_nothing() -> Result<()> {
    Trial::run(Plan::default(), async |t| {
        let (backup, first) = (t.cell.ground.folder().join("store.backup"), t.primary);
        t.cell.tidegate(&["store", "backup", &backup.to_string_lossy()]).await?;
        let (key, record) = (format!("/tidegate/k/databases/of/{DATABASE}"), backup.with_extension("record"));
        let mut etcdctl = format!("ETCDCTL_API=3 etcdctl --endpoints {}", t.cell.store.clients()[0]);
        // etcdctl appends a newline to its output.
        shell(&format!("{etcdctl} get {key} --print-value-only | head -c -1 > {}", record.display())).await?;
        let heir = &t.cell.members[t.standbys()[0]].name;
        t.cell.tidegate(&["switchover", DATABASE, "--to", heir, "--reason", "upgrade"]).await?;
        t.recover("a switchover").await?;
        t.cell.members[first].stop().await;
        t.cell.members[first].start()?;
        t.cell.steady().await?;
        t.undisturbed(SECOND).await?;

        // Mimic restoring an etcd snapshot, where the store does not know that it lost an epoch.
        let epoch = t.cell.driver().await?.1.epoch;
        t.cell.servers[0].kill().await;
        etcdctl += &format!(" put {key} < {}", record.display());
        shell(&etcdctl).await?;
        until("the primary stops, and nobody follows the old record", PATIENCE, || async {
            let refuses = |name: &str| t.cell.ground.log(&format!("{name} agent")).contains("ignores the older record");
            ensure!(t.cell.members[t.primary].postgres().is_empty(), "it runs");
            ensure!(t.cell.members.iter().all(|member| refuses(&member.name)), "not all have read it");
            Ok(())
        })
        .await?;

        // The backup has an old epoch and the wrong primary.
        t.cell.restore_store(&backup).await?;
        t.recover("a restore").await?;
        ensure!(t.cell.driver().await?.1.epoch > epoch, "an epoch was reused");

        let backup = backup.with_extension("newer");
        t.cell.tidegate(&["store", "backup", &backup.to_string_lossy()]).await?;
        t.old().kill(MACHINE).await;
        t.cell.restore_store(&backup).await?;
        t.standbys().into_iter().try_for_each(|i| t.cell.members[i].start())?;
        t.cell.servers[0].start()?;
        let destroyed = t.old().name.clone();
        t.blocked(&format!("restored, and {destroyed} ha")).await?;
        let vouched =
            t.cell.tidegate(&["promote", DATABASE, "--destroyed", &destroyed, "--reason", "burnt down"]).await;
        // The new server may still be waiting for its probers, and then continues on its own.
        vouched.or_else(|said| if said.to_string().contains("is fenced") { Ok(String::new()) } else { Err(said) })?;
        t.fails_over().await?;
        // A new instance replaces it.
        std::fs::remove_dir_all(t.old().data())?;
        Ok(std::fs::remove_dir_all(t.old().file("state"))?)
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_door_shows_a_renewed_certificate_and_no_write_fails() -> Result<()> {
    Trial::run(Plan::default(), async |t| {
        let (member, authority) = (&t.cell.members[t.primary], t.cell.ground.folder());
        let (file, door) = (member.file("own.pem"), member.writer);
        let new = file.with_extension("new");
        std::fs::copy(&file, &new)?;
        let mut rotate = Command::new(t.cell.ground.program("tidegate")?);
        output(rotate.args(["pki", "rotate", "--dir"]).arg(authority).arg(&new)).await?;
        let wanted = shell(&format!("openssl x509 -serial -noout < {}", new.display())).await?;
        let shown =
            format!("openssl s_client -starttls postgres -connect {door} < /dev/null | openssl x509 -serial -noout");
        ensure!(shell(&shown).await? != wanted);
        give(&new)?;
        std::fs::rename(new, file)?;
        until("the listener presents it", PATIENCE, || async {
            (shell(&shown).await? == wanted).then_some(()).context("the old one")
        })
        .await?;
        t.undisturbed(SECOND).await
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_driver_s_questions_start_no_process_at_a_standby() -> Result<()> {
    Trial::run(Plan::default(), async |t| {
        let standby = t.cell.members[t.standbys()[0]].superuser().await?;
        t.undisturbed(3 * SECOND).await?;
        let kept = "select 1 from pg_stat_activity where application_name = 'replica-agent' \
            and query like '%from tidegate.heartbeat' and query_start > backend_start + interval '1 s'";
        // During a query, the session's last statement is a different one, so retry.
        for _ in 0..20 {
            if !standby.query(kept, &[]).await?.is_empty() {
                return Ok(());
            }
            tokio::time::sleep(SECOND / 10).await;
        }
        anyhow::bail!("no connection was reused for a second query")
    })
    .await
}

#[tokio::test]
async fn the_demo_s_stories_hold_and_their_files_give_the_same_summary() -> Result<()> {
    if !Cell::is_possible() {
        return left_out(MISSING);
    }
    let _turn = CELLS.acquire().await?;
    let ground = Ground::on_loopback()?;
    let stage = async |args: &[&str]| {
        let mut command = Command::new(ground.program("tidegate-stage")?);
        output(command.current_dir(ground.folder()).args(args).args(["--json", "summary.json"])).await?;
        anyhow::Ok(serde_json::from_slice::<Value>(&std::fs::read(ground.folder().join("summary.json"))?)?)
    };
    for (name, loses) in [
        ("database-failover", false),
        ("database-switchover", false),
        ("lag-refused", true),
        ("forbidden-candidate", true),
    ] {
        let summary = stage(&["demo", "--story", name, "--runs", name]).await?;
        ensure!(summary == stage(&["verify-run", name]).await?, "the raw files give another summary than {summary:#}");
        let story = &summary["stories"][0];
        let some = |key: &str| story[key].as_u64().map(|n| n > 0).with_context(|| format!("no {key} in {story:#}"));
        ensure!(
            some("kill_to_first_commit_ms")? && some("acked_rows")? && story["fence_proof"].is_string(),
            "{story:#}"
        );
        ensure!(some("lost_rows")? == loses && some("bound_bytes")? == loses, "{story:#}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_primary_follows_its_class_to_where_it_is_cheap_and_stays_where_a_person_puts_it() -> Result<()> {
    Trial::run(Plan::default(), async |t| {
        let documents = [
            ("Economics", "economics", "tariffs: none, tick: 200ms"),
            ("Rules", "rules", "minResidency: 1s, settle: 1s, shareCap: 100 %"),
            ("Workload", "payroll/eu", "perMachine: 1 rps, oneSite: true"),
            ("Pool", "aws/eu-central-1", "listPrice: $3"),
            ("Pool", "azure/westeurope", "listPrice: $2"),
            ("Pool", "gcp/europe-west3", "listPrice: $1"),
            ("Pool", "azure/eastus", "listPrice: $0"),
        ];
        let text = documents.map(|(kind, name, spec)| {
            format!("---\napiVersion: tidegate/v1\nkind: {kind}\nname: {name}\nspec: {{ {spec} }}\n")
        });
        let fleet = t.cell.ground.folder().join("fleet");
        std::fs::write(fleet.join("prices.yaml"), text.concat())?;
        t.cell
            .tidegate(&["config", "apply", &fleet.to_string_lossy(), "--at-once", "--yes", "--reason", "prices"])
            .await?;
        t.cell.wait_for("the primary follows", |line| line.primary.as_deref() == Some("pg-c")).await?;
        t.recover("an economic move").await?;
        t.cell.tidegate(&["switchover", DATABASE, "--to", "pg-b", "--reason", "maintenance"]).await?;
        t.recover("a switchover").await?;
        t.undisturbed(2 * SECOND).await?;
        let status = t.cell.tidegate(&["status"]).await.unwrap_or_else(|alarmed| format!("{alarmed:#}"));
        ensure!(status.contains("its primary is in azure/westeurope, and its class in gcp/europe-west3"), "{status}");
        Ok(())
    })
    .await
}
