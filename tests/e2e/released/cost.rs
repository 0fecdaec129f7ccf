//! The cost state, the history of readings and costs, and the economic decisions of a price spike.

use super::V0_2;
use super::backup::Backup;
use anyhow::{Context, Result};
use tidegate_domain::{CostTerm, FeedFact, FeedValue, Millis, PicoDollars, Wall};
use tidegate_feeds::RingReader;
use tidegate_store::record::{decode_cost_state, sha256};

/// The hour of the run.
const FROM: Wall = Wall(499_593 * 3_600_000);
const TO: Wall = Wall(FROM.0 + 3_600_000);

fn cents(amount: i128) -> PicoDollars {
    PicoDollars(amount * 10_000_000_000)
}

#[test]
fn cost_state_keeps_the_move_and_the_spending() -> Result<()> {
    let file = std::fs::read(V0_2.fixture("cost/books"))?;
    let (checksum, record) = file.split_first_chunk::<32>().context("no checksum")?;
    assert_eq!(*checksum, sha256(record));
    let saved = decode_cost_state(record)?;
    let [account] = &saved.cost_state.accounts[..] else { panic!("{:?}", saved.cost_state.accounts) };
    assert_eq!(saved.fleet.classes[account.class.at()].name.as_str(), "eu");
    assert_eq!(account.totals.moves, 1);
    assert_eq!(account.totals.moving, PicoDollars(341_186_301_368));
    assert_eq!(saved.cost_state.spent[0].moves, account.totals.moving);
    assert_eq!(account.totals.paid, PicoDollars(3_560_930_518_418));
    assert_eq!(account.totals.elapsed, Millis(75 * 60_000));
    Ok(())
}

#[test]
fn history_keeps_every_reading_and_cost_record() -> Result<()> {
    let history = RingReader::new(&V0_2.fixture("cost/history"));
    let readings = history.readings(FROM, TO)?;
    assert_eq!(readings.len(), 1_202);
    let mut spot_prices = Vec::new();
    for reading in readings {
        if let FeedFact::Region(region, FeedValue::Spot(price)) = reading.fact
            && region.to_string() == "azure/westeurope"
        {
            spot_prices.push(price);
        }
    }
    spot_prices.dedup();
    assert_eq!(spot_prices, [12, 36, 12, 36, 12].map(cents));

    let costs = history.costs(FROM, TO)?;
    assert_eq!(costs.len(), 22);
    let compute = costs.iter().filter(|record| record.term == CostTerm::Compute);
    assert_eq!(compute.map(|record| record.cost.0).sum::<i128>(), 2_332_466_400_000);
    Ok(())
}

#[test]
fn economic_decisions_replay_identically() -> Result<()> {
    let decisions = Backup::read(V0_2, "cost/store.backup")?.replay_journal(38)?;
    assert_eq!(decisions.len(), 3);
    assert!(decisions[1..].iter().all(|decision| decision.summary.starts_with("economic (moving to aws/eu-central-1")));
    Ok(())
}
