//! `tidegate patroni promote` against two real Patroni clusters, of which one is the other's standby.

use anyhow::{Context, Result, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;
use tidegate_harness::databases::patroni::Mode;
use tidegate_harness::databases::{Ground, Load, PATIENCE, Patroni, left_out, output, until};
use tokio::process::Command;

const CONFIG: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../config/examples/payroll");
const EU: &str = "--class payroll/eu --login-file login";

async fn promote(ground: &Ground, from: &Patroni, to: &Patroni, flags: &str) -> Result<Value> {
    let urls = |of: &Patroni| of.nodes.iter().map(|node| format!("http://{}", node.api)).collect::<Vec<_>>().join(",");
    let mut command = Command::new(ground.program("tidegate")?);
    command.args(["patroni", "promote", "-o", "json", "--config", CONFIG]).args(flags.split(' '));
    command.args(["--primary", &urls(from), "--standby", &urls(to)]).current_dir(ground.folder());
    Ok(serde_json::from_str(&output(&mut command).await?)?)
}

fn refused(outcome: Result<Value>, code: u8, reason: &str) -> Result<()> {
    let said = outcome.err().with_context(|| format!("not refused for `{reason}`"))?.to_string();
    ensure!(said.contains(&format!("exit status: {code}")) && said.contains(reason), "not `{reason}`: {said}");
    Ok(())
}

async fn takes_writes(cluster: &Patroni) -> Result<bool> {
    let leader = cluster.nodes[cluster.steady().await?].superuser().await?;
    Ok(leader.query_one("select not pg_is_in_recovery()", &[]).await?.get(0))
}

/// Runs a scenario with a primary cluster of `nodes` nodes and a one-node standby cluster, once a dry run passes.
async fn played(nodes: usize, story: impl AsyncFnOnce(&Ground, &mut Patroni, &Patroni) -> Result<()>) -> Result<()> {
    if !Patroni::is_possible() {
        return left_out("Patroni, PostgreSQL and etcd are required: run `cargo xtask setup`");
    }
    let _turn = crate::databases::trial::CELLS.acquire().await?;
    let ground = Ground::on_loopback()?;
    let store = ground.etcd(1).await?;
    let mut old = Patroni::start(&ground, &store, "old", nodes, Mode::Asynchronous).await?;
    let source = Mode::StandbyOf(old.nodes[old.steady().await?].postgres);
    let new = Patroni::start(&ground, &store, "new", 1, source).await?;
    for node in old.nodes.iter().chain(&new.nodes) {
        node.reconfigure(|config| {
            config["tags"] = json!({ "tidegate_region": "azure/westeurope" });
            config["restapi"]["authentication"] = json!({ "username": "operator", "password": "of:a test" });
        })?;
    }
    let login = ground.folder().join("login");
    std::fs::write(&login, "operator:of:a test\n")?;
    std::fs::set_permissions(&login, PermissionsExt::from_mode(0o600))?;
    until("a dry run passes", PATIENCE, || promote(&ground, &old, &new, "--class payroll/eu --dry-run")).await?;
    story(&ground, &mut old, &new).await.with_context(|| old.words() + &new.words())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_living_cluster_is_demoted_first_and_no_acknowledged_row_is_lost() -> Result<()> {
    played(2, async |ground, old, new| {
        let load = Load::start(old.nodes.iter().chain(&new.nodes).map(|node| node.postgres));
        load.goes_on_for(Duration::from_secs(1)).await?;
        let patient = format!("{EU} --max-lag 60s");
        let done = promote(ground, old, new, &patient).await?;
        ensure!(done["leader"] == "new-0" && done["fence_proof"] == "demoted" && done["bound_bytes"] == 0, "{done}");
        let first = load.first(|ack| ack.door == 2).await?;
        let last = load.acks().iter().filter(|ack| ack.door != 2).map(|ack| ack.acked_ns).max().context("no row")?;
        ensure!(last < first.sent_ns && !takes_writes(old).await?, "both clusters took writes");
        ensure!(load.lost(&new.nodes[0].superuser().await?).await?.is_empty());
        println!("writes paused for {} ms", (first.acked_ns - last) / 1_000_000);
        ensure!(promote(ground, old, new, EU).await?["fence_proof"].is_null(), "a second run does nothing");

        // The switch back is interrupted after the demotion request.
        refused(promote(ground, new, old, &format!("{patient} --timeout 0ms")).await, 1, "may be demoted")?;
        let back = until("a later run finishes it", PATIENCE, || promote(ground, new, old, &patient)).await?;
        let again = load.first(|ack| ack.door != 2 && ack.sent_ns > first.acked_ns).await?;
        ensure!(back["bound_bytes"] == 0 && !takes_writes(new).await?, "{back}");
        ensure!(load.lost(&old.nodes[again.door].superuser().await?).await?.is_empty());
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn residency_lag_and_an_unproven_fence_are_refused_until_a_person_answers_for_the_last_two() -> Result<()> {
    played(1, async |ground, old, new| {
        let (primary, standby) = (old.nodes[0].superuser().await?, new.nodes[0].superuser().await?);
        primary.batch_execute("create table kept ()").await?;
        until("a commit is replayed", PATIENCE, || async { Ok(standby.batch_execute("table kept").await?) }).await?;
        refused(promote(ground, old, new, "--class payroll/us-ca").await, 4, "new-0 is in azure/westeurope")?;
        refused(promote(ground, old, new, "--class payroll/eu").await, 1, "401 Unauthorized")?;

        let sender = primary.query_one("select pid from pg_stat_replication where state = 'streaming'", &[]).await?;
        kill(Pid::from_raw(sender.get(0)), Signal::SIGSTOP)?;
        let now = "select (extract(epoch from clock_timestamp()) * 1000)::int8";
        let before_the_loss: i64 = primary.query_one(now, &[]).await?.get(0);
        primary.batch_execute("create table lost ()").await?;
        refused(promote(ground, old, new, &format!("{EU} --max-lag 1s")).await, 6, "bytes of log after")?;
        ensure!(takes_writes(old).await?, "a refusal has demoted it");

        old.nodes[0].kill_machine().await;
        let with = async |flags: &str| promote(ground, old, new, &format!("{EU} {flags}")).await;
        refused(with("--loss-bound unknown").await, 6, "no fence")?;
        refused(with("--fenced").await, 6, "the lag is unknown")?;
        refused(with("--fenced --loss-bound 500ms").await, 6, "raise --loss-bound")?;
        with("--fenced --loss-bound 1h --dry-run").await?;
        ensure!(!takes_writes(new).await?, "a refusal or a dry run has promoted it");

        let done = with("--fenced --loss-bound 1h").await?;
        ensure!(done["fence_proof"] == "vouched" && done["bound_bytes"].is_null(), "{done}");
        ensure!(done["safe_until_ms"].as_i64().is_some_and(|until| until <= before_the_loss), "{done}");
        Ok(new.nodes[0]
            .superuser()
            .await?
            .batch_execute("insert into kept default values; create table lost ()")
            .await?)
    })
    .await
}
