//! A fleet with a sweep on etcd. Its decisions are stored as deltas, which other servers must be able to read.

use anyhow::{Context, Result, ensure};
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tidegate_api::DecisionDetail;
use tidegate_e2e::testbed::TIMEOUT;
use tidegate_e2e::{Backend, TestEtcd, Testbed, until, until_value};
use tidegate_store::Store;
use tidegate_store::record::{BlobHash, base_of};

/// Each service lists every backend. With those of the small fleet, that makes 4,004 endpoints.
const SERVICES: usize = 40;
const BACKENDS_PER_REGION: usize = 50;
/// On a busy host, an unoptimised server can need more than the usual timeout to load this fleet.
const START_TIMEOUT: Duration = Duration::from_secs(120);

/// Adds the services to the small fleet, with a budget that keeps the probers' load low.
fn enlarge(dir: &Path, listener: SocketAddr, backends: &[(&str, Backend)]) -> Result<()> {
    let mut text = String::new();
    for number in 0..SERVICES {
        text += &format!("---\napiVersion: tidegate/v1\nkind: Service\nname: s{number}\nspec:\n");
        text += &format!("  listener: {{ name: public, address: {}, port: {} }}\n", listener.ip(), listener.port());
        text += &format!("  domains: [s{number}.test]\n  endpoints:\n");
        for (region, backend) in backends {
            let at = backend.address;
            text += &format!("    - {{ region: {region}, host: {}, port: {} }}\n", at.ip(), at.port());
        }
    }
    fs::write(dir.join("many.yaml"), text)?;
    let small = fs::read_to_string(dir.join("places.yaml"))?;
    fs::write(dir.join("places.yaml"), small.replace("  settle:", "  probeBudget: 200\n  settle:"))?;
    Ok(())
}

/// Waits until the server at `api` has run its first cycle. It exports its generation only from then on.
async fn await_start(testbed: &Testbed, api: SocketAddr) -> Result<()> {
    until("the server has loaded the fleet", START_TIMEOUT, || async {
        let metrics = testbed.get_at(api, "/metrics").await?;
        ensure!(metrics.contains("\ntidegate_generation "), "it has not run a cycle");
        Ok(())
    })
    .await
}

/// Drains the provider `one`. The command is retried, because a leader may refuse it until it has enough reports.
async fn drain_one(testbed: &Testbed) -> Result<()> {
    let command = || async { testbed.tidegate(&["drain", "one", "--reason", "a decision to store"]) };
    until("the drain is accepted", TIMEOUT, command).await?;
    testbed.await_share("one/a", |share| share == 0).await
}

async fn ensure_newest_decision_is_a_delta(testbed: &Testbed, store: &dyn Store) -> Result<()> {
    let id = testbed.status().await?.decision.context("there is no decision")?.id;
    let decision: DecisionDetail = testbed.json(&format!("/v1/decisions/{id}")).await?;
    let input = BlobHash::parse(&decision.input).context("the decision names no input")?;
    let base = tokio::task::block_in_place(|| base_of(input, |hash| store.get_blob(hash).ok().flatten()))?;
    ensure!(base.is_some(), "decision {id} is stored whole");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deltas_survive_a_change_of_leader_and_a_restart() -> Result<()> {
    let Some(cluster) = TestEtcd::start_unlocked(None).await? else { return Ok(()) };
    let mut backends = Vec::new();
    for (region, host) in [("one/a", [127, 0, 61, 1]), ("two/b", [127, 0, 62, 1])] {
        for _ in 0..BACKENDS_PER_REGION {
            backends.push((region, Backend::start(region, SocketAddr::from((host, 0))).await?));
        }
    }
    let url = PathBuf::from(cluster.etcd.store_url("/large"));
    let mut testbed = Testbed::edited(false, Some(url), |dir, at| enlarge(dir, at.listener, &backends)).await?;
    let store = cluster.open("/large")?;
    await_start(&testbed, testbed.api).await?;
    testbed.await_status("every prober votes", |status| status.vantages_eligible == 4).await?;
    testbed.await_share("one/a", |share| share > 0).await?;
    let sweeps = || testbed.check("the probers' sweeps arrive");
    until_value("the first server gets every sweep", sweeps, |(grade, _)| grade == "ok").await?;

    // The probers were started with the first server only.
    testbed.add_server(2)?;
    let second = testbed.others[0].api;
    await_start(&testbed, second).await?;
    let is_missing = |page: String| page.contains("tidegate_vantage_sweep_missing{vantage=\"one-1\"} 1");
    until_value("the second server misses a sweep", || testbed.get_at(second, "/metrics"), is_missing).await?;

    drain_one(&testbed).await?;
    ensure_newest_decision_is_a_delta(&testbed, &*store).await?;
    let generation = testbed.status().await?.generation;
    testbed.server.sigkill()?;
    until_value("the second server leads", || testbed.leader_at(second), |leader| leader.here).await?;
    ensure!(testbed.status_at(second).await?.generation >= generation, "the committed plan was lost");
    testbed.restart_server()?;
    await_start(&testbed, testbed.api).await?;
    testbed.await_status("the restarted server has the plan", |status| status.generation >= generation).await?;
    ensure!(testbed.share("one/a").await? == 0, "the drained region has weight again");

    // The new leader starts a chain of its own, which the restarted server follows.
    testbed.tidegate(&["restore", "one", "--reason", "a decision to store"])?;
    testbed.await_share("one/a", |share| share > 0).await?;
    drain_one(&testbed).await?;
    ensure_newest_decision_is_a_delta(&testbed, &*store).await?;
    testbed.verify_records()
}
