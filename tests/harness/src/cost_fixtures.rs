//! The fake price feeds and the database that run beside the deployment of a cost scenario.

use crate::databases::{TestDatabase, WriteLoad};
use crate::scenarios::cost::POOL;
use anyhow::Result;
use std::path::Path;
use tidegate_domain::{CarbonMethod, FeedValue, Fleet, Millis, PicoDollars};
use tidegate_feeds::{FeedKind, fake::FakeFeeds};

/// Made-up spot prices, in cents per instance-hour.
const SPOT: [(&str, u64); 8] = [
    ("aws/ap-southeast-1", 17),
    ("aws/eu-central-1", 15),
    ("aws/us-east-1", 12),
    ("azure/eastus", 16),
    (POOL, 12),
    ("gcp/asia-southeast1", 19),
    ("gcp/europe-west4", 17),
    ("gcp/us-east4", 14),
];

/// Fixtures that run alongside the deployment.
#[derive(Debug)]
pub(crate) struct CostFixtures {
    pub feeds: FakeFeeds,
    pub database: Option<(WriteLoad, TestDatabase)>,
    /// Id of the decision that responded to the outage.
    pub decision: u64,
}

/// Loads prices into the fake feeds and writes the server's feed settings. Returns the path of that file.
pub(crate) fn populate_feeds(feeds: &FakeFeeds, fleet: &Fleet, dir: &Path) -> Result<String> {
    for pool in fleet.economics.iter().flat_map(|economics| &economics.pools) {
        let region = fleet.regions[pool.region.at()].name.to_string();
        feeds.set(&region, FeedValue::OnDemand(pool.list_price));
        feeds.set(&region, FeedValue::Carbon(pool.carbon.unwrap_or(0), CarbonMethod::AverageLifecycle));
    }
    set_spot(feeds, "", 1);
    let serves = |name: &&str| fleet.regions.iter().any(|r| !r.vantage_only && r.name.to_string() == *name);
    let serving = || SPOT.iter().map(|spot| spot.0).filter(serves);
    let regions_of = |provider| serving().filter(|region| region.starts_with(provider)).collect::<Vec<_>>();
    let [aws, azure, gcp] = ["aws", "azure", "gcp"].map(regions_of);
    let all = [
        (FeedKind::AwsSpot, &aws[..]),
        (FeedKind::AzurePrices, &azure),
        (FeedKind::GcpPrices, &gcp),
        (FeedKind::ElectricityMaps, &azure),
    ];
    std::fs::create_dir_all(dir)?;
    Ok(feeds.write_settings(dir, &all, Millis(1_000), Millis(30_000))?.display().to_string())
}

/// Sets the spot prices of `provider` to `times` normal.
pub(crate) fn set_spot(feeds: &FakeFeeds, provider: &str, times: u64) {
    for (region, cents) in SPOT.into_iter().filter(|spot| spot.0.starts_with(provider)) {
        feeds.set(region, FeedValue::Spot(PicoDollars::DOLLAR.mul_div(cents * times, 100)));
    }
}
