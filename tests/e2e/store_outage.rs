//! Pauses or kills the etcd that three servers share, while Envoy and `edge-proxy` are under load. The published
//! plan keeps being served, commands that cannot be persisted are rejected, and missed events are acted on when the
//! store returns.

use anyhow::{Result, ensure};
use std::time::{Duration, Instant};
use tidegate_api::Splits;
use tidegate_e2e::testbed::TIMEOUT;
use tidegate_e2e::{Load, TestEtcd, Testbed, until};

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

async fn inject(remote: &mut TestEtcd, fault: StoreFault) -> Result<()> {
    let leader = remote.etcd.leader().await?;
    let paused = match fault {
        StoreFault::AllPaused => vec![0, 1, 2],
        StoreFault::LeaderPaused => vec![leader],
        StoreFault::LeaderDead => Vec::new(),
    };
    if fault == StoreFault::LeaderDead {
        remote.etcd.kill(leader).await;
    }
    paused.iter().for_each(|i| remote.etcd.freeze(*i));
    tokio::time::sleep(BRIEF_FAULT).await;
    paused.iter().for_each(|i| remote.etcd.thaw(*i));
    if fault == StoreFault::LeaderDead {
        remote.etcd.start(leader)?;
    }
    Ok(())
}

/// Waits until each edge has been sent `requests` more requests.
async fn await_requests(loads: &[Load], requests: u64) -> Result<()> {
    let before: Vec<u64> = loads.iter().map(|load| load.counts().0).collect();
    until("requests go on", TIMEOUT, || async {
        let more: Vec<u64> = loads.iter().zip(&before).map(|(load, before)| load.counts().0 - before).collect();
        ensure!(more.iter().all(|more| *more >= requests), "{more:?} of {requests}");
        Ok(())
    })
    .await
}

/// Checks that the command is rejected with a reason and a remedy.
fn refused(testbed: &Testbed, command: &[&str]) -> Result<()> {
    let out = testbed.cli(command)?;
    let stderr = String::from_utf8_lossy(&out.stderr);
    let why = stderr.contains("TG-3002") && stderr.contains("the store did not answer");
    ensure!(out.status.code() == Some(1) && why && stderr.contains("\nnext: "), "{stderr}");
    Ok(())
}

/// Retries the command until it is accepted. It is rejected while another server takes over.
async fn await_accepted(testbed: &Testbed, command: &[&str]) -> Result<()> {
    until("a command is accepted again", TIMEOUT, || async { testbed.tidegate(command) }).await?;
    Ok(())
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
    let Some(mut remote) = TestEtcd::start_unlocked(None).await? else { return Ok(()) };
    let testbed = Testbed::with_three_servers(&remote).await?;
    let Some((_envoy, _)) = testbed.envoy().await? else { return Ok(()) };
    let edge = testbed.edge().await?;
    let loads = [Load::start(testbed.at.listener)?, Load::start(edge.listener)?];
    await_requests(&loads, 100).await?;
    let before = testbed.splits().await?;
    inject(&mut remote, fault).await?;
    let woken = Instant::now();
    await_accepted(&testbed, &PAUSE).await?;
    let took = woken.elapsed();
    // By now any takeover has either happened or been abandoned.
    await_requests(&loads, 200).await?;
    for api in testbed.apis() {
        let after: Splits = serde_json::from_str(&testbed.get_at(api, "/v1/splits").await?)?;
        // This also compares the generation, so no weight moved and came back.
        ensure!(after == before, "at {api}: {after:?}, and was {before:?}");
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
    let Some(mut remote) = TestEtcd::start_unlocked(None).await? else { return Ok(()) };
    let mut testbed = Testbed::with_three_servers(&remote).await?;
    let Some((_envoy, _)) = testbed.envoy().await? else { return Ok(()) };
    let edge = testbed.edge().await?;
    let loads = [Load::start(testbed.at.listener)?, Load::start(edge.listener)?];
    await_requests(&loads, 100).await?;
    let (before, outage_began) = (testbed.splits().await?, Instant::now());
    for i in 0..3 {
        remote.etcd.kill(i).await;
    }
    until("the leader notices that its store is unavailable", TIMEOUT, || async {
        let store = testbed.status().await?.store;
        ensure!(store.starts_with("does not answer"), "{store}");
        Ok(())
    })
    .await?;
    refused(&testbed, &DRAIN)?;
    await_requests(&loads, 100).await?;
    let at_death = loads.each_ref().map(Load::counts);
    ensure!(
        at_death.iter().all(|(_, failed)| *failed == 0),
        "requests failed while the store was down; (sent, failed) per proxy: {at_death:?}"
    );
    testbed.one.clear();
    until("the outage is detected without a store", TIMEOUT, || async {
        let verdict = testbed.verdict("region", "one/a").await?;
        ensure!(verdict == "down", "{verdict}");
        Ok(())
    })
    .await?;
    tokio::time::sleep(OUTAGE.saturating_sub(outage_began.elapsed())).await;
    ensure!(testbed.splits().await? == before, "a plan was served without being persisted");
    (0..3).try_for_each(|i| remote.etcd.start(i))?;
    remote.etcd.leader().await?;
    let back = Instant::now();
    until("the failed region has no weight", TIMEOUT, || testbed.check_no_weight("one/a")).await?;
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
