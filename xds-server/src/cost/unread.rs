//! Holds back cost moves until a price file has been read.
//!
//! A pool without a reading uses its configured price and carbon, which never go stale. A price file exists to overrule
//! those. A server that restarted with a broken file would otherwise move traffic back to a region that the file had
//! made expensive.

use tidegate_domain::{FeedFact, FeedReading, FeedValue, Fleet, Quote, Wall};
use tidegate_feeds::{Feed, FileValue, History};

/// How far back a restarted server looks for carbon readings.
const CARBON_RECALL_MS: i64 = 24 * 60 * 60 * 1_000;

/// The configured value of each figure that a file should give but `quotes` lacks, as a reading that expired at `since`.
/// Any reading from the file replaces it. A missing spot price counts as stale without this.
pub(super) fn expired_defaults(feeds: &[Feed], fleet: &Fleet, quotes: &[Quote], since: Wall) -> Vec<FeedReading> {
    let Some(economics) = &fleet.economics else { return Vec::new() };
    let mut facts = Vec::new();
    for pool in &economics.pools {
        let region = &fleet.regions[pool.region.at()].name;
        let quote = quotes.get(pool.region.at()).copied().unwrap_or_default();
        let is_in_file = |value| feeds.iter().any(|feed| feed.reads_from_file(region, value));
        if quote.on_demand.is_none() && is_in_file(FileValue::OnDemand) {
            facts.push(FeedFact::Region(region.clone(), FeedValue::OnDemand(pool.list_price)));
        }
        if let Some(carbon) = pool.carbon
            && quote.carbon.is_none()
            && is_in_file(FileValue::Carbon)
        {
            facts.push(FeedFact::Region(region.clone(), FeedValue::Carbon(carbon, economics.carbon_method)));
        }
    }
    facts.into_iter().map(|fact| FeedReading { fact, at: since, available_at: since, fresh_until: since }).collect()
}

/// The recorded readings of price files that were still fresh when the server `started`, newest first.
pub(super) async fn last_good(feeds: &[Feed], history: &History, started: Wall) -> Vec<FeedReading> {
    let Some(fresh_for) = feeds.iter().filter_map(Feed::file_fresh_for).max() else { return Vec::new() };
    let from = Wall(started.0.saturating_sub(i64::try_from(fresh_for.as_millis()).unwrap_or(i64::MAX)).max(0));
    let mut readings = history.readings(from, started).await.unwrap_or_else(|error| {
        tracing::warn!("the prices from before the restart cannot be read from the history: {error}");
        Vec::new()
    });
    readings.retain(|reading| reading.fresh_until > started && is_from_file(feeds, &reading.fact));
    // With their own times they would be older than the expired defaults, and be rejected as late.
    readings.into_iter().rev().map(|reading| FeedReading { at: started, available_at: started, ..reading }).collect()
}

/// The recorded carbon readings of the feeds that are still declared, newest first. Failovers use them at any age.
pub(super) async fn last_carbon(feeds: &[Feed], history: &History, started: Wall) -> Vec<FeedReading> {
    if feeds.is_empty() {
        return Vec::new();
    }
    let from = Wall((started.0 - CARBON_RECALL_MS).max(0));
    let readings = history.readings(from, started).await.unwrap_or_else(|error| {
        tracing::warn!("the carbon readings from before the restart cannot be read from the history: {error}");
        Vec::new()
    });
    let is_declared = |reading: &FeedReading| match &reading.fact {
        FeedFact::Region(region, FeedValue::Carbon(..)) => feeds.iter().any(|feed| feed.reads_carbon(region)),
        _ => false,
    };
    readings.into_iter().rev().filter(is_declared).map(|reading| expired_at(reading, started)).collect()
}

/// A reading that replaces an expired default, but justifies no cost move and yields to any answer of its feed.
fn expired_at(reading: FeedReading, started: Wall) -> FeedReading {
    FeedReading { at: Wall(started.0 - 1), available_at: started, fresh_until: started, ..reading }
}

fn is_from_file(feeds: &[Feed], fact: &FeedFact) -> bool {
    let FeedFact::Region(region, value) = fact else { return false };
    let value = match value {
        FeedValue::OnDemand(_) => FileValue::OnDemand,
        FeedValue::Spot(_) => FileValue::Spot,
        FeedValue::Carbon(..) => FileValue::Carbon,
        FeedValue::Available(_) => return false,
    };
    feeds.iter().any(|feed| feed.reads_from_file(region, value))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_domain::{CarbonMethod, RegionName};
    use tidegate_feeds::Settings;

    const SIGNALS: &str = "
apiVersion: tidegate/v1
kind: Signals
name: feeds
spec:
  feeds:
    - { kind: file, path: prices.json, values: [carbon], subjects: [{ region: aws/a }] }
";

    #[tokio::test]
    async fn restart_recalls_the_stale_carbon_of_declared_feeds_without_making_it_fresh() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("signals.yaml");
        std::fs::write(&file, SIGNALS).unwrap();
        let settings = Settings::load(&file).unwrap();
        let history = History::open(&settings.history, &dir.path().join("history"), "server");
        let started = Wall(1_800_000_000_000);
        let reading = |region: &str, milligrams: u64, hours_ago: i64| {
            let value = FeedValue::Carbon(milligrams, CarbonMethod::default());
            let fact = FeedFact::Region(RegionName::new(region).unwrap(), value);
            let at = Wall(started.0 - hours_ago * 3_600_000);
            FeedReading { fact, at, available_at: at, fresh_until: Wall(at.0 + 1_000) }
        };
        let recorded = [reading("aws/a", 50_000, 9), reading("aws/a", 700_000, 8), reading("gcp/b", 10_000, 7)];
        history.record_readings(&recorded);
        history.flush().await.unwrap();

        let recalled = last_carbon(&settings.feeds, &history, started).await;
        assert_eq!(recalled.len(), 2);
        assert_eq!(recalled[0].fact, recorded[1].fact);
        assert_eq!(recalled[0].fresh_until, started);
    }
}
