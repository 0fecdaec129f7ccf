//! A host with clock skew is reported, along with the peer it was compared with and the offset.

use anyhow::{Context, Result, ensure};
use tidegate_api::{Checks, Members};
use tidegate_e2e::testbed::TIMEOUT;
use tidegate_e2e::{Testbed, until};

/// Returns the grade and finding of the clock check.
async fn clocks(testbed: &Testbed) -> Result<(String, String)> {
    let checks: Checks = serde_json::from_str(&testbed.get("/v1/checks").await?)?;
    let line = checks.checks.into_iter().find(|c| c.name == "the clocks agree").context("there is no such check")?;
    Ok((line.grade, line.found))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn prober_with_clock_skew_is_reported() -> Result<()> {
    let mut testbed = Testbed::start().await?;
    until("every prober has reported its clock", TIMEOUT, || async {
        let members: Members = serde_json::from_str(&testbed.get("/v1/members").await?)?;
        let reported = members.members.iter().filter(|m| m.ahead_ms.is_some_and(|ms| ms.abs() < 250));
        ensure!(reported.count() == 4, "{members:?}");
        Ok(())
    })
    .await?;
    let (grade, found) = clocks(&testbed).await?;
    ensure!(grade == "ok", "processes on one host must agree on the time: {found}");
    if !testbed.restart_prober_ahead(1, 900)? {
        return Ok(());
    }
    // A slow handshake gives a less precise estimate, and the next one comes 30 s later.
    until("the skewed clock is reported", 3 * TIMEOUT, || async {
        let (grade, found) = clocks(&testbed).await?;
        // The message may name any of the other members, since they share one clock.
        let ms = found.strip_prefix("two-1 is at least ").and_then(|rest| rest.split_once(" ms ahead of "));
        ensure!(grade == "warning" && matches!(ms.map(|(ms, _)| ms.parse()), Some(Ok(600..=901))), "{grade}: {found}");
        Ok(())
    })
    .await?;
    let version = testbed.tidegate(&["version"])?;
    ensure!(version.lines().any(|l| l.starts_with("probers")) && !version.contains("mixed versions"), "{version}");
    testbed.probers[1].sigkill()?;
    testbed.restart_prober(1)?;
    until("the clock is right again", TIMEOUT, || async {
        let (grade, found) = clocks(&testbed).await?;
        ensure!(grade == "ok", "{found}");
        Ok(())
    })
    .await
}
