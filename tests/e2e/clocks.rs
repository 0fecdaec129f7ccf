//! A host with clock skew is reported, along with the peer it was compared with and the offset.

use anyhow::{Context, Result, ensure};
use tidegate_api::{Checks, Members};
use tidegate_e2e::stand::PATIENCE;
use tidegate_e2e::{Stand, until};

/// Returns the grade and finding of the clock check.
async fn clocks(stand: &Stand) -> Result<(String, String)> {
    let checks: Checks = serde_json::from_str(&stand.get("/v1/checks").await?)?;
    let line = checks.checks.into_iter().find(|c| c.name == "the clocks agree").context("there is no such check")?;
    Ok((line.grade, line.found))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_prober_whose_clock_is_off_is_named() -> Result<()> {
    let mut stand = Stand::start().await?;
    until("every prober has reported its clock", PATIENCE, || async {
        let members: Members = serde_json::from_str(&stand.get("/v1/members").await?)?;
        let told = members.members.iter().filter(|m| m.ahead_ms.is_some_and(|ms| ms.abs() < 250));
        ensure!(told.count() == 4, "{members:?}");
        Ok(())
    })
    .await?;
    let (grade, found) = clocks(&stand).await?;
    ensure!(grade == "ok", "one machine, one clock: {found}");
    if !stand.restart_prober_ahead(1, 900)? {
        return Ok(());
    }
    // A slow handshake gives a less precise estimate, and the next one comes 30 s later.
    until("the skewed clock is reported", 3 * PATIENCE, || async {
        let (grade, found) = clocks(&stand).await?;
        // The message may name any of the other members, since they share one clock.
        let ms = found.strip_prefix("two-1 is ").and_then(|rest| rest.split_once(" ms ahead of "));
        ensure!(grade == "warning" && matches!(ms.map(|(ms, _)| ms.parse()), Some(Ok(600..=901))), "{grade}: {found}");
        Ok(())
    })
    .await?;
    let version = stand.tidegate(&["version"])?;
    ensure!(version.lines().any(|l| l.starts_with("probers")) && !version.contains("mixed versions"), "{version}");
    stand.probers[1].kill_nine()?;
    stand.restart_prober(1)?;
    until("the clock is right again", PATIENCE, || async {
        let (grade, found) = clocks(&stand).await?;
        ensure!(grade == "ok", "{found}");
        Ok(())
    })
    .await
}
