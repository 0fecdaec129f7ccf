//! Pauses or kills the etcd that three servers share, while Envoy and `edge-proxy` are under load. The published
//! plan keeps being served, commands that cannot be persisted are rejected, and missed events are acted on when the
//! store returns.

use crate::refusals::refused;
use anyhow::{Result, ensure};
use std::time::{Duration, Instant};
use tidegate_api::Splits;
use tidegate_e2e::testbed::TIMEOUT;
use tidegate_e2e::{Load, TestEtcd, Testbed, until, until_true, until_value};

/// Duration of a brief fault, long enough to miss a leader heartbeat.
const BRIEF_FAULT: Duration = Duration::from_secs(2);
/// Duration of an outage, longer than any store timeout.
const OUTAGE: Duration = Duration::from_secs(15);
const DRAIN: [&str; 4] = ["drain", "one", "--reason", "practice"];
/// A command that affects no weight.
const PAUSE: [&str; 6] = ["automation", "pause", "--only", "economic", "--reason", "practice"];

/// A brief fault of the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum StoreFault {
    /// All members are paused.
    AllPaused,
    /// The etcd leader is paused. A hung disk looks the same to its peers, because it stops sending heartbeats.
    LeaderPaused,
    /// The etcd leader is killed.
    LeaderDead,
}

async fn inject(cluster: &mut TestEtcd, fault: StoreFault) -> Result<()> {
    let leader = cluster.etcd.leader().await?;
    let paused = match fault {
        StoreFault::AllPaused => vec![0, 1, 2],
        StoreFault::LeaderPaused => vec![leader],
        StoreFault::LeaderDead => {
            cluster.etcd.kill(leader).await;
            tokio::time::sleep(BRIEF_FAULT).await;
            return cluster.etcd.start(leader);
        }
    };
    paused.iter().for_each(|i| cluster.etcd.freeze(*i));
    tokio::time::sleep(BRIEF_FAULT).await;
    paused.iter().for_each(|i| cluster.etcd.thaw(*i));
    Ok(())
}

/// Waits until each edge has been sent `requests` more requests.
async fn await_requests(loads: &[Load], requests: u64) -> Result<()> {
    let before: Vec<u64> = loads.iter().map(|load| load.counts().0).collect();
    let enough = || loads.iter().zip(&before).all(|(load, before)| load.counts().0 - before >= requests);
    until_true("more requests are sent", enough).await
}

/// Retries the command until it is accepted. It is rejected while another server takes over.
async fn await_accepted(testbed: &Testbed, command: &[&str]) -> Result<()> {
    until("a command is accepted again", TIMEOUT, || async { testbed.tidegate(command) }).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn store_paused_for_two_seconds_moves_no_weight() -> Result<()> {
    moves_no_weight(StoreFault::AllPaused).await
}
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn paused_etcd_leader_moves_no_weight() -> Result<()> {
    moves_no_weight(StoreFault::LeaderPaused).await
}
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_etcd_leader_moves_no_weight() -> Result<()> {
    moves_no_weight(StoreFault::LeaderDead).await
}

async fn moves_no_weight(fault: StoreFault) -> Result<()> {
    let Some(mut cluster) = TestEtcd::start_unlocked(None).await? else { return Ok(()) };
    let testbed = Testbed::with_three_servers(&cluster).await?;
    let Some((_proxies, loads)) = testbed.proxies_under_load().await? else { return Ok(()) };
    await_requests(&loads, 100).await?;
    let before = testbed.splits().await?;
    inject(&mut cluster, fault).await?;
    let woken = Instant::now();
    await_accepted(&testbed, &PAUSE).await?;
    let took = woken.elapsed();
    // By now any takeover has either happened or been abandoned.
    await_requests(&loads, 200).await?;
    for api in testbed.apis() {
        let after: Splits = testbed.json_at(api, "/v1/splits").await?;
        // This also compares the generation, so no weight moved and came back.
        ensure!(after == before, "at {api}: {before:?} became {after:?}");
    }
    let leader = testbed.leader_at(testbed.api).await?.name;
    eprintln!("{fault:?}: a command was accepted {} ms after it ended; {leader} is the leader", took.as_millis());
    for load in loads {
        let (sent, failed) = load.end().await?;
        ensure!(failed == 0, "{failed} of {sent} GETs failed");
    }
    testbed.verify_records()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn region_lost_during_store_outage_is_evacuated_on_recovery() -> Result<()> {
    let Some(mut cluster) = TestEtcd::start_unlocked(None).await? else { return Ok(()) };
    let mut testbed = Testbed::with_three_servers(&cluster).await?;
    let Some((_proxies, loads)) = testbed.proxies_under_load().await? else { return Ok(()) };
    await_requests(&loads, 100).await?;
    let (before, outage_began) = (testbed.splits().await?, Instant::now());
    for i in 0..3 {
        cluster.etcd.kill(i).await;
    }
    testbed.await_status("the store is reported down", |status| status.store.starts_with("does not answer")).await?;
    refused(&testbed.cli(&DRAIN)?, 1, &["TG-3002", "the store did not answer", "\nnext: "])?;
    await_requests(&loads, 100).await?;
    let at_death = loads.each_ref().map(Load::counts);
    let none_failed = at_death.iter().all(|(_, failed)| *failed == 0);
    ensure!(none_failed, "requests failed while the store was down; (sent, failed) per proxy: {at_death:?}");
    testbed.one.clear();
    let verdict = || testbed.verdict("region", "one/a");
    until_value("the outage is detected without a store", verdict, |verdict| verdict == "down").await?;
    tokio::time::sleep(OUTAGE.saturating_sub(outage_began.elapsed())).await;
    ensure!(testbed.splits().await? == before, "a plan was served without being persisted");
    (0..3).try_for_each(|i| cluster.etcd.start(i))?;
    cluster.etcd.leader().await?;
    let back = Instant::now();
    testbed.await_share("one/a", |share| share == 0).await?;
    eprintln!("the region was evacuated {} ms after the store was back", back.elapsed().as_millis());
    ensure!(testbed.status().await?.drains.is_empty(), "a rejected command took effect");
    await_accepted(&testbed, &DRAIN).await?;
    for (load, (before, _)) in loads.into_iter().zip(at_death) {
        let (sent, failed) = load.end().await?;
        let since = sent - before;
        eprintln!("{failed} of {since} GETs failed since the region died");
        ensure!(failed * 100 <= since, "{failed} of {since} GETs failed");
    }
    testbed.verify_records()
}
