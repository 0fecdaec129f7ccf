//! Failure detection: dead probers do not take healthy regions down, one faulty prober moves nothing, and a hung
//! backend counts as down.

use anyhow::{Result, ensure};
use std::time::{Duration, Instant};
use tidegate_api::{Splits, Status};
use tidegate_e2e::testbed::TIMEOUT;
use tidegate_e2e::{Backend, Testbed, record_time, until, until_value};

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dead_prober_minority_causes_no_missed_or_false_verdict() -> Result<()> {
    let mut testbed = Testbed::wide().await?;
    ensure!(testbed.share("one/a").await? > 0 && testbed.share("two/b").await? > 0);
    // The provider fails with its two probers, and two more die elsewhere, leaving four of eight.
    testbed.one.clear();
    for i in [0, 1, 3] {
        testbed.probers[i].sigkill()?;
    }
    await_evacuation(&testbed, "provider", "one").await?;
    testbed.probers[7].sigkill()?;
    testbed.await_status("four votes are left", |status| status.vantages_eligible == 4).await?;
    let seen = testbed.status().await?.generation;
    until("the verdict has held for two more seconds", TIMEOUT, || async {
        let status = testbed.status().await?;
        let dead = status.unhealthy.iter().any(|u| u.what == "provider one" && u.health == "down" && u.for_ms > 4_000);
        ensure!(dead, "{:?}", status.unhealthy);
        ensure!(status.unhealthy.iter().all(|u| !u.what.contains("two") && !u.what.contains("three")), "{status:?}");
        Ok(())
    })
    .await?;
    ensure!(testbed.share("one/a").await? == 0, "the failed region got weight again");
    let (two, three) = (testbed.share("two/b").await?, testbed.share("three/c").await?);
    ensure!(two > 0 && two + three == 10_000, "the healthy regions lost weight: {two} and {three}");
    ensure!(testbed.status().await?.generation == seen, "a dead prober moved traffic");
    testbed.verify_records()
}

/// Waits until each of `liars` is eligible and votes `region` down.
async fn await_false_votes(testbed: &Testbed, region: &str, liars: &[usize]) -> Result<()> {
    until("the false reports count as votes", TIMEOUT, || async {
        let verdicts = testbed.verdicts().await?.verdicts;
        let votes: Vec<_> =
            verdicts.iter().filter(|v| v.kind == "region" && v.name == region).flat_map(|v| &v.votes).collect();
        for liar in liars {
            let name = testbed.vantage(*liar);
            ensure!(votes.iter().any(|v| v.vantage == name && v.vote == "down"), "{name} does not vote: {votes:?}");
        }
        let status = testbed.status().await?;
        ensure!(status.vantages_eligible == status.vantages_configured, "a faulty prober has no vote: {status:?}");
        Ok(())
    })
    .await
}

/// Checks for two seconds that nothing is globally down and the splits are unchanged. A path lost by one provider's
/// probers may be reported, but moves no weight.
async fn nothing_moves(testbed: &Testbed, before: &Splits) -> Result<()> {
    let began = Instant::now();
    while began.elapsed() < Duration::from_secs(2) {
        let status = testbed.status().await?;
        let for_all = status.unhealthy.iter().filter(|u| !u.what.starts_with("path from"));
        ensure!(for_all.clone().all(|u| u.health != "down"), "a false report became a verdict: {:?}", status.unhealthy);
        ensure!(testbed.splits().await? == *before, "a false report moved traffic");
        tokio::time::sleep(Duration::from_millis(25)).await;
    }
    Ok(())
}

/// Waits until the provider or region `name` is down and `one/a` has no weight.
pub(crate) async fn await_evacuation(testbed: &Testbed, kind: &str, name: &str) -> Result<()> {
    let state = || async { Ok((testbed.verdict(kind, name).await?, testbed.share("one/a").await?)) };
    until_value("traffic leaves the failed region", state, |(health, share)| health == "down" && share == 0).await
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_lying_vantage_moves_nothing() -> Result<()> {
    let mut testbed = Testbed::start().await?;
    let before = testbed.splits().await?;
    testbed.make_prober_lie(3, &testbed.at.one.clone()).await?;
    await_false_votes(&testbed, "one/a", &[3]).await?;
    nothing_moves(&testbed, &before).await?;
    // Enough votes from two providers do move traffic, which shows that the earlier vote was counted.
    testbed.make_prober_lie(1, &testbed.at.one.clone()).await?;
    await_evacuation(&testbed, "region", "one/a").await
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn isolated_vantage_loses_its_vote() -> Result<()> {
    let mut testbed = Testbed::start().await?;
    let before = testbed.splits().await?;
    testbed.make_prober_lie(3, &testbed.backend_addresses()).await?;
    let liar = testbed.vantage(3);
    until("its vote is discarded", TIMEOUT, || async {
        let verdicts = testbed.verdicts().await?.verdicts;
        let votes: Vec<_> = verdicts.iter().filter(|v| v.kind == "region").flat_map(|v| &v.votes).collect();
        ensure!(votes.iter().any(|v| v.vantage == liar && v.vote == "cut-off"), "{votes:?}");
        Ok(())
    })
    .await?;
    nothing_moves(&testbed, &before).await
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn votes_from_one_provider_alone_move_nothing() -> Result<()> {
    let mut testbed = Testbed::wide().await?;
    let before = testbed.splits().await?;
    let biggest = testbed.at.one.clone();
    ensure!(testbed.share("one/a").await? == 6_000, "the biggest provider must carry 60 %: {before:?}");
    // Both vantages of one provider lose their path to the largest provider but still see everything else.
    for i in [4, 5] {
        testbed.make_prober_lie(i, &biggest).await?;
    }
    await_false_votes(&testbed, "one/a", &[4, 5]).await?;
    nothing_moves(&testbed, &before).await?;
    for i in [2, 3] {
        testbed.make_prober_lie(i, &biggest).await?;
    }
    await_evacuation(&testbed, "region", "one/a").await
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backends_that_accept_and_never_answer_are_down() -> Result<()> {
    let testbed = Testbed::start().await?;
    testbed.one.iter().for_each(Backend::hang);
    let hung = Instant::now();
    testbed.await_share("one/a", |share| share == 0).await?;
    record_time("backends-hung.moved_ms", hung.elapsed());
    ensure!(testbed.verdict("region", "one/a").await? == "down");
    ensure!(testbed.share("two/b").await? == 10_000);
    Ok(())
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn paused_automation_reports_outage_and_acts_when_resumed() -> Result<()> {
    let mut testbed = Testbed::start().await?;
    let before = testbed.splits().await?;
    testbed.tidegate(&["automation", "pause", "--only", "safety", "--reason", "hands off"])?;
    let shown = testbed.tidegate(&["status"])?;
    let says_off = shown.lines().any(|line| line.starts_with("failover") && line.contains("off"));
    ensure!(says_off && testbed.status().await?.summary == "degraded", "{shown}");
    // Keep its prober alive. Without it this small fleet soon cannot confirm that the other provider is healthy, and
    // holds its weights.
    testbed.one.clear();
    let long_down = |status: Status| {
        status.unhealthy.iter().any(|u| u.what == "provider one" && u.health == "down" && u.for_ms > 2_000)
    };
    testbed.await_status("the verdict has held for two seconds", long_down).await?;
    ensure!(testbed.splits().await?.splits == before.splits, "traffic moved while automation was paused");
    let shown = testbed.tidegate(&["status"])?;
    ensure!(shown.contains("hands off") && shown.contains("admin-person"), "{shown}");
    ensure!(shown.lines().any(|l| l.starts_with("down") && l.contains("one")), "{shown}");
    testbed.tidegate(&["automation", "resume", "--only", "safety", "--reason", "go on"])?;
    let resumed = Instant::now();
    testbed.await_share("one/a", |share| share == 0).await?;
    record_time("automation-resumed.moved_ms", resumed.elapsed());
    testbed.verify_records()
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn join_token_admits_a_new_prober_once() -> Result<()> {
    let mut testbed = Testbed::wide().await?;
    let name = testbed.vantage(0).to_owned();
    testbed.probers[0].sigkill()?;
    testbed.await_status("one vote is missing", |now| now.vantages_eligible + 1 == now.vantages_configured).await?;
    let token = testbed.tidegate(&["join-token", &name, "--for", "10m", "--reason", "a new machine"])?;
    let unknown = testbed.cli(&["join-token", "nobody", "--reason", "a typing error"])?;
    ensure!(!unknown.status.success() && String::from_utf8_lossy(&unknown.stderr).contains(&name), "{unknown:?}");
    testbed.probers[0] = testbed.new_prober(0, "new-machine", &token)?;
    testbed.await_healthy().await?;
    // A copy of the token cannot be used again.
    let duplicate = testbed.new_prober(0, "thief", &token)?;
    until_value("the copy is refused", || async { Ok(duplicate.printed()) }, |log| log.contains("used already"))
        .await?;
    let audit = testbed.tidegate(&["audit"])?;
    for expected in [format!("join token for vantage {name}"), format!("vantage {name} joined"), "nobody".to_owned()] {
        ensure!(audit.contains(&expected), "no `{expected}` in\n{audit}");
    }
    ensure!(!audit.contains(token.trim()), "the token must never be stored");
    testbed.verify_records()
}
