//! Holds back cost moves until a price file has been read.
//!
//! A pool without a reading uses its configured price and carbon, which never go stale. A price file exists to overrule
//! those. A server that restarted with a broken file would otherwise move traffic back to a region that the file had
//! made expensive.

use tidegate_domain::{FeedFact, FeedReading, FeedValue, Fleet, Quote, Wall};
use tidegate_feeds::{Feed, FileValue};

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
