//! A machine whose clock is off is named, with whom it was compared and by how much.

use anyhow::{Context, Result, ensure};
use tidegate_api::{Checks, Members};
use tidegate_e2e::stand::PATIENCE;
use tidegate_e2e::{Stand, until};

/// Grade and finding of the check.
async fn clocks(stand: &Stand) -> Result<(String, String)> {
    let checks: Checks = serde_json::from_str(&stand.get("/v1/checks").await?)?;
    let line = checks.checks.into_iter().find(|c| c.name == "the clocks agree").context("there is no such check")?;
    Ok((line.grade, line.found))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_prober_whose_clock_is_off_is_named() -> Result<()> {
    let mut stand = Stand::start().await?;
    until("every prober has told its clock", PATIENCE, || async {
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
    // A greeting that is long on its way tells less, and the next comes half a minute later.
    until("the clock that is off is named", 3 * PATIENCE, || async {
        let (grade, found) = clocks(&stand).await?;
        // The rest of the sentence may name any of the others: theirs is the same clock.
        let ms = found.strip_prefix("two-1 is ").and_then(|rest| rest.split_once(" ms ahead of "));
        ensure!(grade == "warning" && matches!(ms.map(|(ms, _)| ms.parse()), Some(Ok(600..=901))), "{grade}: {found}");
        Ok(())
    })
    .await?;
    let version = stand.tidegate(&["version"])?;
    ensure!(version.lines().any(|l| l.starts_with("probers")) && !version.contains("more than one"), "{version}");
    stand.probers[1].kill_nine()?;
    stand.restart_prober(1)?;
    until("the clock is right again", PATIENCE, || async {
        let (grade, found) = clocks(&stand).await?;
        ensure!(grade == "ok", "{found}");
        Ok(())
    })
    .await
}
