//! Tests of `init --prices`, and of `dev` with its file feed.

use super::{TIMEOUT, User};
use anyhow::{Result, ensure};
use tidegate_api::CostFeeds;
use tidegate_e2e::until;

const PRICES: &str = "fleet/prices.json";
const SIGNALS: &str = "fleet/signals.yaml";

async fn await_feeds(user: &User, what: &str, is_expected: impl Fn(&CostFeeds) -> bool) -> Result<CostFeeds> {
    until(what, TIMEOUT, || async {
        let feeds = serde_json::from_str(&user.run("tidegate cost feeds -o json").await?)?;
        ensure!(is_expected(&feeds), "{feeds:?}");
        Ok(feeds)
    })
    .await
}

fn has_fresh_price(feeds: &CostFeeds, micros: i64) -> bool {
    feeds.pools.iter().any(|pool| pool.on_demand_micros == micros && !pool.stale)
}

#[tokio::test]
async fn half_written_file_keeps_the_last_prices_until_they_are_stale() -> Result<()> {
    let user = User::new()?;
    user.run(&format!("tidegate init fleet --yes --prices --port {}", user.port)).await?;
    let signals = user.read(SIGNALS)?.replace("every: 1s", "every: 1s\n      freshFor: 15s");
    user.write("elsewhere.yaml", &signals.replace("prices.json", PRICES))?;
    // Unlike the list price, this one can only have come from the file.
    let prices = user.read(PRICES)?.replace("0.20", "0.21");
    user.write(PRICES, &prices)?;
    let _dev = user.start("tidegate dev fleet --free-ports --signals elsewhere.yaml").await?;
    await_feeds(&user, "the file's price", |feeds| has_fresh_price(feeds, 210_000)).await?;

    let raised = prices.replace("0.21", "0.95");
    user.write(PRICES, &raised[..raised.len() / 2])?;
    let failing = await_feeds(&user, "the feed fails", |feeds| !feeds.feeds[0].failing.is_empty()).await?;
    ensure!(has_fresh_price(&failing, 210_000) && failing.feeds[0].failing[0].contains("cut off"), "{failing:?}");
    await_feeds(&user, "the prices go stale", |feeds| feeds.pools.iter().all(|pool| pool.stale)).await?;

    user.write(PRICES, &raised)?;
    await_feeds(&user, "the new price", |feeds| has_fresh_price(feeds, 950_000)).await.map(drop)
}

#[tokio::test]
async fn server_that_starts_with_a_bad_file_does_not_trust_list_prices() -> Result<()> {
    let user = User::new()?;
    user.run(&format!("tidegate init fleet --yes --prices --port {}", user.port)).await?;
    let prices = user.read(PRICES)?;
    user.write(PRICES, "[")?;
    let dev = user.start("tidegate dev fleet --free-ports").await?;
    ensure!(dev.printed().contains("prices.json is cut off"), "{}", dev.printed());
    let feeds = await_feeds(&user, "the pools are listed", |feeds| feeds.pools.len() == 3).await?;
    ensure!(feeds.pools.iter().all(|pool| pool.stale), "{feeds:?}");
    user.write(PRICES, &prices)?;
    await_feeds(&user, "fresh prices", |feeds| feeds.pools.iter().all(|pool| !pool.stale)).await.map(drop)
}

#[tokio::test]
async fn last_good_prices_survive_a_restart() -> Result<()> {
    let user = User::new()?;
    user.run(&format!("tidegate init fleet --yes --prices --port {}", user.port)).await?;
    user.write(SIGNALS, &user.read(SIGNALS)?.replace("every: 1s", "every: 1s\n      freshFor: 10m"))?;
    user.write(PRICES, &user.read(PRICES)?.replace("0.20", "0.21"))?;
    let mut dev = user.start("tidegate dev fleet --free-ports").await?;
    await_feeds(&user, "the file's price", |feeds| has_fresh_price(feeds, 210_000)).await?;
    dev.signal(super::Signal::SIGINT)?;
    dev.wait_for_exit(TIMEOUT).await?;
    user.write(PRICES, "[")?;
    let _dev = user.start("tidegate dev fleet --free-ports").await?;
    await_feeds(&user, "the earlier price", |feeds| has_fresh_price(feeds, 210_000)).await.map(drop)
}

#[tokio::test]
async fn config_check_and_dev_report_errors_in_the_feeds() -> Result<()> {
    let user = User::new()?;
    user.run(&format!("tidegate init fleet --yes --prices --port {}", user.port)).await?;
    ensure!(!user.run("tidegate config check fleet").await?.contains("not read"));
    user.run(&format!("tidegate config check {SIGNALS}")).await?;
    user.run(&format!("sed -i 's/0.30/30/; s/northeurope/north/' {PRICES} {SIGNALS}")).await?;
    let warnings = user.run("tidegate config check fleet").await?;
    ensure!(warnings.contains("too far from its `listPrice`") && warnings.contains("no Pool"), "{warnings}");
    user.write(PRICES, "[")?;
    user.expect_error("tidegate config check fleet", "prices.json is cut off").await?;
    user.write(SIGNALS, &user.read(SIGNALS)?.replace("every: 1s", "every: soon"))?;
    user.expect_error(&format!("tidegate config check {SIGNALS}"), "spec.feeds[0].every").await?;
    user.expect_error("tidegate dev fleet", "nothing was started").await
}

#[tokio::test]
async fn fleet_for_real_machines_gets_no_rehearsal_settings() -> Result<()> {
    let user = User::new()?;
    user.run("tidegate init fleet --yes --prices --address 127.0.0.2,127.0.0.3,127.0.0.4").await?;
    let files = user.run("cat fleet/*").await?;
    ensure!(files.contains("kind: Pool"), "{files}");
    ensure!(!["hour:", "minDwell", "demand:"].iter().any(|key| files.contains(key)), "{files}");
    Ok(())
}
