//! Holds back cost moves until a price file has been read.
//!
//! A pool without a reading uses its configured price and carbon, which never go stale. A price file exists to overrule
//! those. A server that restarted with a broken file would otherwise move traffic back to a region that the file had
//! made expensive.

use tidegate_domain::{FeedFact, FeedReading, FeedValue, Fleet, Quote, Wall};
use tidegate_feeds::{Feed, FileValue, History};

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
