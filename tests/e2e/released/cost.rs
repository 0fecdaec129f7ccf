//! The cost state, the history of readings and costs, and the economic decisions of a change in prices.

use super::backup::Backup;
use super::{Release, V0_2, V0_4};
use anyhow::{Context, Result};
use tidegate_domain::{CostTerm, FeedFact, FeedValue, Millis, PicoDollars, Wall};
use tidegate_feeds::RingReader;
use tidegate_store::record::{SavedCostState, decode_cost_state, sha256};

/// The hour of the run.
const FROM: Wall = Wall(499_593 * 3_600_000);
const TO: Wall = Wall(FROM.0 + 3_600_000);

fn cents(amount: i128) -> PicoDollars {
    PicoDollars(amount * 10_000_000_000)
}

fn cost_state(release: Release) -> Result<SavedCostState> {
    let file = std::fs::read(release.fixture("cost/books"))?;
    let (checksum, record) = file.split_first_chunk::<32>().context("no checksum")?;
    assert_eq!(*checksum, sha256(record));
    Ok(decode_cost_state(record)?)
}

#[test]
fn cost_state_keeps_the_move_and_the_spending() -> Result<()> {
    let saved = cost_state(V0_2)?;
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
fn cost_state_keeps_measured_and_assumed_savings_apart() -> Result<()> {
    let saved = cost_state(V0_4)?;
    let [account] = &saved.cost_state.accounts[..] else { panic!("{:?}", saved.cost_state.accounts) };
    assert_eq!((account.totals.moves, account.totals.paid), (5, PicoDollars(12_576_666_666_651)));
    let measured = account.savings.as_ref().context("no measured savings")?;
    assert_eq!((measured.elapsed, measured.moves), (Millis(4_140_000), PicoDollars(2_166_666_666_663)));
    let assumed = account.assumed_savings.as_ref().context("no assumed savings")?;
    assert_eq!((assumed.elapsed, assumed.running), (Millis(360_000), cents(30)));
    Ok(())
}

#[test]
fn history_keeps_the_readings_of_a_price_file() -> Result<()> {
    let history = RingReader::new(&V0_4.fixture("cost/history"));
    let from = Wall(499_850 * 3_600_000);
    let to = from + Millis::HOUR;
    let readings = history.readings(from, to)?;
    assert_eq!(readings.len(), 168);
    let mut prices = Vec::new();
    for reading in readings {
        if let FeedFact::Region(region, FeedValue::OnDemand(price)) = reading.fact
            && region.to_string() == "gcp/europe-west4"
        {
            prices.push(price);
        }
    }
    prices.dedup();
    assert_eq!(prices, [40, 51, 150].map(cents));
    assert_eq!(history.costs(from, to)?.len(), 5);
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
fn economic_decisions_replay() -> Result<()> {
    let decisions = Backup::read(V0_2, "cost/store.backup")?.replay_journal(38)?;
    assert_eq!(decisions.len(), 3);
    assert!(decisions[1..].iter().all(|decision| decision.summary.starts_with("economic (moving to aws/eu-central-1")));

    let decisions = Backup::read(V0_4, "cost/store.backup")?.replay_journal(37)?;
    assert_eq!(decisions.len(), 8);
    assert!(decisions[2..5].iter().all(|decision| decision.summary.starts_with("economic (moving to azure/")));
    Ok(())
}
