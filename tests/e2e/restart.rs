//! After SIGKILL at any time, the store still has what was published, and edges and probers keep working.

use anyhow::{Result, ensure};
use tidegate_e2e::extras::await_serving;
use tidegate_e2e::testbed::{TIMEOUT, admin_page, shop_request};
use tidegate_e2e::{Testbed, until, until_value};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_server_restarts_with_its_published_plan() -> Result<()> {
    let mut testbed = Testbed::start().await?;
    let envoy = testbed.envoy().await?;
    testbed.tidegate(&["automation", "pause", "--only", "economic", "--reason", "practice"])?;
    testbed.tidegate(&["drain", "one", "--reason", "practice", "--wait", "--grace", "100ms", "--timeout", "30s"])?;
    let before = testbed.splits().await?;
    testbed.server.sigkill()?;
    if envoy.is_some() {
        for _ in 0..20 {
            let (status, region) = testbed.request().await?;
            ensure!(status == 200 && region == "two/b", "without a server: {status} {region}");
        }
    }
    testbed.restart_server()?;
    until("the server is back with the plan", TIMEOUT, || async {
        let after = testbed.splits().await?;
        ensure!(after.generation >= before.generation, "an older generation: {}", after.generation);
        ensure!(after.splits == before.splits, "{after:?}");
        let status = testbed.status().await?;
        ensure!(status.vantages_eligible == 4, "{status:?}");
        ensure!(!status.automation_economic.on && status.drains.len() == 1, "an intent was lost: {status:?}");
        ensure!(status.term == 2, "{}", status.term);
        Ok(())
    })
    .await?;
    if envoy.is_some() {
        testbed.await_acks(1).await?;
    }
    ensure!(testbed.cli(&["audit"])?.status.success(), "the journal's hash chain must survive the kill");
    ensure!(testbed.tidegate(&["replay", "all"])?.lines().all(|l| l.starts_with("+ ok")));
    Ok(())
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_prober_changes_no_verdict() -> Result<()> {
    let mut testbed = Testbed::start().await?;
    let before = testbed.splits().await?;
    testbed.probers[2].sigkill()?;
    testbed.await_status("its vote is gone", |status| status.vantages_eligible == 3).await?;
    let after = testbed.splits().await?;
    ensure!(before == after, "{after:?}");
    ensure!(testbed.status().await?.unhealthy.is_empty());
    Ok(())
}

/// The start of an edge's on-disk state, which follows two header lines.
#[derive(prost::Message)]
struct PersistedEdgeState {
    #[prost(uint64, tag = "3")]
    generation: u64,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_edge_restarted_without_any_server_serves_from_its_disk() -> Result<()> {
    let mut testbed = Testbed::start().await?;
    let mut edge = testbed.edge().await?;
    testbed.tidegate(&["drain", "one", "--reason", "practice", "--wait", "--grace", "100ms", "--timeout", "30s"])?;
    let before = testbed.splits().await?;
    until("the edge has persisted the plan, which happens after its ACK", TIMEOUT, || async {
        let file = std::fs::read(testbed.file("state-edge-1/last-known-good"))?;
        let persisted =
            <PersistedEdgeState as prost::Message>::decode(file.splitn(3, |b| *b == b'\n').nth(2).unwrap_or_default())?;
        ensure!(persisted.generation >= before.generation, "{persisted:?}");
        Ok(())
    })
    .await?;
    testbed.server.sigkill()?;
    edge.process.sigkill()?;
    edge.restart()?;
    await_serving(edge.listener).await?;
    let region = async || anyhow::Ok(shop_request(edge.listener)?.send().await?.error_for_status()?.text().await?);
    for _ in 0..50 {
        ensure!(region().await? == "two/b", "an edge that started from disk sent a request to the drained region");
    }
    // One of the two hosts dies while no server can report it. The edge fails over by itself.
    testbed.two.pop();
    for _ in 0..50 {
        ensure!(region().await? == "two/b");
    }
    testbed.restart_server()?;
    until("the edge has the server's plan, and it is not older", TIMEOUT, || async {
        ensure!(region().await? == "two/b", "an older snapshot was sent");
        let status = testbed.status().await?;
        ensure!(status.edges == 1 && status.edges_acked == 1 && status.generation >= before.generation, "{status:?}");
        Ok(())
    })
    .await?;
    testbed.verify_records()
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn prober_restarted_without_server_uses_cached_targets() -> Result<()> {
    let mut testbed = Testbed::start().await?;
    testbed.server.sigkill()?;
    testbed.probers[2].sigkill()?;
    testbed.restart_prober(2)?;
    let is_zero = |page: &str, state| page.contains(&format!("tidegate_prober_targets{{state=\"{state}\"}} 0"));
    let metrics = || admin_page(testbed.prober_metrics[2], "/metrics");
    until_value("all targets are probed", metrics, |page| is_zero(&page, "unseen") && is_zero(&page, "failing"))
        .await?;
    // An outage that began while no server was running is known as soon as one starts.
    testbed.one.clear();
    testbed.restart_server()?;
    crate::detection::await_evacuation(&testbed, "region", "one/a").await?;
    testbed.verify_records()
}
