//! `tidegate patroni promote` against two real Patroni clusters, of which one is the other's standby.

use anyhow::{Context, Result, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;
use tidegate_e2e::{skip, until};
use tidegate_harness::databases::patroni::Mode;
use tidegate_harness::databases::{DatabaseTestbed, Patroni, TIMEOUT, WriteLoad, output};
use tokio::process::Command;

const CONFIG: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../config/examples/payroll");
const EU: &str = "--class payroll/eu --login-file login";

async fn promote(testbed: &DatabaseTestbed, from: &Patroni, to: &Patroni, flags: &str) -> Result<Value> {
    let urls =
        |all: &Patroni| all.nodes.iter().map(|node| format!("http://{}", node.api)).collect::<Vec<_>>().join(",");
    let mut command = Command::new(testbed.program("tidegate")?);
    command.args(["patroni", "promote", "-o", "json", "--config", CONFIG]).args(flags.split(' '));
    command.args(["--primary", &urls(from), "--standby", &urls(to)]).current_dir(testbed.folder());
    Ok(serde_json::from_str(&output(&mut command).await?)?)
}

fn refused(outcome: Result<Value>, code: u8, reason: &str) -> Result<()> {
    let message = outcome.err().with_context(|| format!("not refused for `{reason}`"))?.to_string();
    ensure!(message.contains(&format!("exit status: {code}")) && message.contains(reason), "not `{reason}`: {message}");
    Ok(())
}

async fn takes_writes(cluster: &Patroni) -> Result<bool> {
    let leader = cluster.nodes[cluster.steady().await?].superuser().await?;
    Ok(leader.query_one("select not pg_is_in_recovery()", &[]).await?.get(0))
}

/// Runs a scenario with a primary cluster of `nodes` nodes and a one-node standby cluster, once a dry run passes.
async fn run_scenario(
    nodes: usize,
    scenario: impl AsyncFnOnce(&DatabaseTestbed, &mut Patroni, &Patroni) -> Result<()>,
) -> Result<()> {
    if !Patroni::is_available() {
        return skip("Patroni, PostgreSQL and etcd are required: run `cargo xtask setup`");
    }
    let _permit = crate::databases::fault_test::DATABASE_PERMITS.acquire().await?;
    let testbed = DatabaseTestbed::on_loopback()?;
    let store = testbed.etcd(1).await?;
    let mut old = Patroni::start(&testbed, &store, "old", nodes, Mode::Asynchronous).await?;
    let source = Mode::StandbyOf(old.nodes[old.steady().await?].postgres);
    let new = Patroni::start(&testbed, &store, "new", 1, source).await?;
    for node in old.nodes.iter().chain(&new.nodes) {
        node.reconfigure(|config| {
            config["tags"] = json!({ "tidegate_region": "azure/westeurope" });
            config["restapi"]["authentication"] = json!({ "username": "operator", "password": "of:a test" });
        })?;
    }
    let login = testbed.folder().join("login");
    std::fs::write(&login, "operator:of:a test\n")?;
    std::fs::set_permissions(&login, PermissionsExt::from_mode(0o600))?;
    until("a dry run passes", TIMEOUT, || promote(&testbed, &old, &new, "--class payroll/eu --dry-run")).await?;
    scenario(&testbed, &mut old, &new).await.with_context(|| old.logs() + &new.logs())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn live_cluster_is_demoted_first_and_loses_no_acknowledged_row() -> Result<()> {
    run_scenario(2, async |testbed, old, new| {
        let load = WriteLoad::start(old.nodes.iter().chain(&new.nodes).map(|node| node.postgres));
        load.run_for(Duration::from_secs(1)).await?;
        let lenient = format!("{EU} --max-lag 60s");
        let done = promote(testbed, old, new, &lenient).await?;
        ensure!(done["leader"] == "new-0" && done["fence_proof"] == "demoted" && done["bound_bytes"] == 0, "{done}");
        let first = load.first(|ack| ack.member == 2).await?;
        let last = load.acks().iter().filter(|ack| ack.member != 2).map(|ack| ack.acked_ns).max().context("no row")?;
        ensure!(last < first.sent_ns && !takes_writes(old).await?, "both clusters took writes");
        ensure!(load.lost(&new.nodes[0].superuser().await?).await?.is_empty());
        println!("writes paused for {} ms", (first.acked_ns - last) / 1_000_000);
        ensure!(promote(testbed, old, new, EU).await?["fence_proof"].is_null(), "a second run must do nothing");

        // The switch back is interrupted after the demotion request.
        refused(promote(testbed, new, old, &format!("{lenient} --timeout 0ms")).await, 1, "may be demoted")?;
        let back = until("a later run finishes it", TIMEOUT, || promote(testbed, new, old, &lenient)).await?;
        let again = load.first(|ack| ack.member != 2 && ack.sent_ns > first.acked_ns).await?;
        ensure!(back["bound_bytes"] == 0 && !takes_writes(new).await?, "{back}");
        ensure!(load.lost(&old.nodes[again.member].superuser().await?).await?.is_empty());
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn operator_can_override_lag_and_fencing_but_not_residency() -> Result<()> {
    run_scenario(1, async |testbed, old, new| {
        let (primary, standby) = (old.nodes[0].superuser().await?, new.nodes[0].superuser().await?);
        primary.batch_execute("create table kept ()").await?;
        until("a commit is replayed", TIMEOUT, || async { Ok(standby.batch_execute("table kept").await?) }).await?;
        refused(promote(testbed, old, new, "--class payroll/us-ca").await, 4, "new-0 is in azure/westeurope")?;
        refused(promote(testbed, old, new, "--class payroll/eu").await, 1, "401 Unauthorized")?;

        let sender = primary.query_one("select pid from pg_stat_replication where state = 'streaming'", &[]).await?;
        kill(Pid::from_raw(sender.get(0)), Signal::SIGSTOP)?;
        let now = "select (extract(epoch from clock_timestamp()) * 1000)::int8";
        let before_the_loss: i64 = primary.query_one(now, &[]).await?.get(0);
        primary.batch_execute("create table lost ()").await?;
        refused(promote(testbed, old, new, &format!("{EU} --max-lag 1s")).await, 6, "bytes of log after")?;
        ensure!(takes_writes(old).await?, "a refused promotion demoted the primary");

        old.nodes[0].kill_machine().await;
        let with = async |flags: &str| promote(testbed, old, new, &format!("{EU} {flags}")).await;
        refused(with("--loss-bound unknown").await, 6, "no fence")?;
        refused(with("--fenced").await, 6, "the lag is unknown")?;
        refused(with("--fenced --loss-bound 500ms").await, 6, "raise --loss-bound")?;
        with("--fenced --loss-bound 1h --dry-run").await?;
        ensure!(!takes_writes(new).await?, "a refusal or a dry run promoted the standby");

        let done = with("--fenced --loss-bound 1h").await?;
        ensure!(done["fence_proof"] == "vouched" && done["bound_bytes"].is_null(), "{done}");
        ensure!(done["safe_until_ms"].as_i64().is_some_and(|until| until <= before_the_loss), "{done}");
        let promoted = new.nodes[0].superuser().await?;
        Ok(promoted.batch_execute("insert into kept default values; create table lost ()").await?)
    })
    .await
}
