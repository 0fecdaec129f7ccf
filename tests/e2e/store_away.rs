//! The etcd under three servers is paused, killed or down, with a real Envoy and our edge under load. The published
//! plan keeps being served, commands that cannot be persisted are rejected, and missed events are acted on when the
//! store returns.

use anyhow::{Result, ensure};
use std::time::{Duration, Instant};
use tidegate_api::Splits;
use tidegate_e2e::stand::PATIENCE;
use tidegate_e2e::{Load, Remote, Stand, until};

/// Duration of a brief fault, long enough to miss a leader heartbeat.
const STILL: Duration = Duration::from_secs(2);
/// Duration of an outage, longer than any store timeout.
const AWAY: Duration = Duration::from_secs(15);
const DRAIN: [&str; 4] = ["drain", "one", "--reason", "practice"];
/// A command that affects no weight.
const PAUSE: [&str; 6] = ["automation", "pause", "--only", "economic", "--reason", "practice"];

/// A brief fault of the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Trouble {
    /// All members are paused.
    Still,
    /// The etcd leader is paused. A hung disk looks the same to its peers, because it stops sending heartbeats.
    LeaderStill,
    /// The etcd leader is killed.
    LeaderDead,
}

async fn suffer(remote: &mut Remote, trouble: Trouble) -> Result<()> {
    let leader = remote.etcd.leader().await?;
    let still = match trouble {
        Trouble::Still => vec![0, 1, 2],
        Trouble::LeaderStill => vec![leader],
        Trouble::LeaderDead => Vec::new(),
    };
    if trouble == Trouble::LeaderDead {
        remote.etcd.kill(leader).await;
    }
    still.iter().for_each(|i| remote.etcd.freeze(*i));
    tokio::time::sleep(STILL).await;
    still.iter().for_each(|i| remote.etcd.thaw(*i));
    if trouble == Trouble::LeaderDead {
        remote.etcd.start(leader)?;
    }
    Ok(())
}

/// Waits until each edge has been sent `requests` more requests.
async fn go_on(loads: &[Load], requests: u64) -> Result<()> {
    let before: Vec<u64> = loads.iter().map(|load| load.so_far().0).collect();
    until("requests go on", PATIENCE, || async {
        let more: Vec<u64> = loads.iter().zip(&before).map(|(load, before)| load.so_far().0 - before).collect();
        ensure!(more.iter().all(|more| *more >= requests), "{more:?} of {requests}");
        Ok(())
    })
    .await
}

/// Checks that the command is rejected with a reason and a remedy.
fn refused(stand: &Stand, order: &[&str]) -> Result<()> {
    let out = stand.cli(order)?;
    let said = String::from_utf8_lossy(&out.stderr);
    let why = said.contains("TG-3002") && said.contains("the store did not answer");
    ensure!(out.status.code() == Some(1) && why && said.contains("\nnext: "), "{said}");
    Ok(())
}

/// Retries the command until it is accepted. It is rejected while another server takes over.
async fn taken(stand: &Stand, order: &[&str]) -> Result<()> {
    until("a command is accepted again", PATIENCE, || async { stand.tidegate(order) }).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_that_stands_still_for_two_seconds_moves_no_weight() -> Result<()> {
    moves_no_weight(Trouble::Still).await
}
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_whose_leader_hangs_on_its_disk_moves_no_weight() -> Result<()> {
    moves_no_weight(Trouble::LeaderStill).await
}
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_whose_leader_is_killed_moves_no_weight() -> Result<()> {
    moves_no_weight(Trouble::LeaderDead).await
}

async fn moves_no_weight(trouble: Trouble) -> Result<()> {
    let Some(mut remote) = Remote::beside(None).await? else { return Ok(()) };
    let stand = Stand::several(&remote).await?;
    let Some((_envoy, _)) = stand.envoy().await? else { return Ok(()) };
    let edge = stand.edge().await?;
    let loads = [Load::start(stand.at.listener)?, Load::start(edge.listener)?];
    go_on(&loads, 100).await?;
    let before = stand.splits().await?;
    suffer(&mut remote, trouble).await?;
    let woken = Instant::now();
    taken(&stand, &PAUSE).await?;
    let took = woken.elapsed();
    // By now any takeover has either happened or been abandoned.
    go_on(&loads, 200).await?;
    for api in stand.apis() {
        let after: Splits = serde_json::from_str(&stand.get_at(api, "/v1/splits").await?)?;
        // This also compares the generation, so no weight moved and came back.
        ensure!(after == before, "at {api}: {after:?}, and was {before:?}");
    }
    let driver = stand.driver_at(stand.api).await?.name;
    eprintln!("{trouble:?}: a command was accepted {} ms after it ended; {driver} is the leader", took.as_millis());
    for load in loads {
        let (sent, failed) = load.end().await?;
        ensure!(failed == 0, "{failed} of {sent} GETs failed");
    }
    stand.records_hold()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_place_that_dies_while_the_store_is_away_is_left_when_it_is_back() -> Result<()> {
    let Some(mut remote) = Remote::beside(None).await? else { return Ok(()) };
    let mut stand = Stand::several(&remote).await?;
    let Some((_envoy, _)) = stand.envoy().await? else { return Ok(()) };
    let edge = stand.edge().await?;
    let loads = [Load::start(stand.at.listener)?, Load::start(edge.listener)?];
    go_on(&loads, 100).await?;
    let (before, went) = (stand.splits().await?, Instant::now());
    for i in 0..3 {
        remote.etcd.kill(i).await;
    }
    until("the leader notices that its store is unavailable", PATIENCE, || async {
        let store = stand.status().await?.store;
        ensure!(store.starts_with("does not answer"), "{store}");
        Ok(())
    })
    .await?;
    refused(&stand, &DRAIN)?;
    go_on(&loads, 100).await?;
    let at_death = loads.each_ref().map(Load::so_far);
    ensure!(at_death.iter().all(|(_, failed)| *failed == 0), "sent and failed without a store: {at_death:?}");
    stand.one.clear();
    until("the outage is detected without a store", PATIENCE, || async {
        let verdict = stand.verdict("region", "one/a").await?;
        ensure!(verdict == "down", "{verdict}");
        Ok(())
    })
    .await?;
    tokio::time::sleep(AWAY.saturating_sub(went.elapsed())).await;
    ensure!(stand.splits().await? == before, "a plan was served without being persisted");
    (0..3).try_for_each(|i| remote.etcd.start(i))?;
    remote.etcd.leader().await?;
    let back = Instant::now();
    until("the failed region has no weight", PATIENCE, || async {
        let share = stand.share("one/a").await?;
        ensure!(share == 0, "{share}");
        Ok(())
    })
    .await?;
    eprintln!("the region was evacuated {} ms after the store was back", back.elapsed().as_millis());
    ensure!(stand.status().await?.drains.is_empty(), "a rejected command took effect");
    taken(&stand, &DRAIN).await?;
    for (load, (before, _)) in loads.into_iter().zip(at_death) {
        let (sent, failed) = load.end().await?;
        let since = sent - before;
        eprintln!("{failed} of {since} GETs failed since the region died");
        ensure!(failed * 100 <= since, "{failed} of {since} GETs failed");
    }
    stand.records_hold()
}
