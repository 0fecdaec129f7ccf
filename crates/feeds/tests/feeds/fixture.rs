//! Test fixture: one feed polling a fake provider.

use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tempfile::TempDir;
use tidegate_domain::{
    CarbonMethod, FeedFact, FeedReading, FeedValue, MilliRps, Millis, Name, PicoDollars, RegionName, Wall,
};
use tidegate_feeds::fake::{Failure, FakeFeeds};
use tidegate_feeds::{FeedError, FeedErrorKind, FeedKind, FeedStatus, Feeds, ReadingBatch, Settings, SettingsError};
use tokio::sync::mpsc::Receiver;

pub(crate) const REGION: &str = "cloud/north-1";
pub(crate) const FRESH: Millis = Millis(600_000);
pub(crate) const TIMEOUT: Duration = Duration::from_secs(40);
const ON_DEMAND: FeedValue = FeedValue::OnDemand(PicoDollars(115_200_000_000));
const SPOT: FeedValue = FeedValue::Spot(PicoDollars(41_600_000_000));
const AVERAGE: FeedValue = FeedValue::Carbon(302_500, CarbonMethod::AverageLifecycle);
const MARGINAL: FeedValue = FeedValue::Carbon(453_590, CarbonMethod::Marginal);

pub(crate) fn now() -> Wall {
    Wall(SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as i64)
}

pub(crate) async fn until<T>(what: &str, found: impl AsyncFn() -> Option<T>) -> T {
    tidegate_wait::until_some(what, TIMEOUT, || async { found().await }).await.unwrap()
}

pub(crate) fn load(directory: &Path, spec: &str) -> Result<Settings, SettingsError> {
    let file = directory.join("signals.yaml");
    std::fs::write(&file, format!("apiVersion: tidegate/v1\nkind: Signals\nname: test\nspec:\n  {spec}\n")).unwrap();
    Settings::load(&file)
}

pub(crate) fn of_region(signal: FeedValue) -> FeedFact {
    FeedFact::Region(RegionName::new(REGION).unwrap(), signal)
}

/// The facts that a fixture of this kind should report.
pub(crate) fn expected_facts(kind: FeedKind) -> Vec<FeedFact> {
    match kind {
        FeedKind::AwsSpot => vec![of_region(SPOT)],
        FeedKind::AwsOnDemand | FeedKind::File => vec![of_region(ON_DEMAND)],
        FeedKind::AzurePrices | FeedKind::GcpPrices => vec![of_region(ON_DEMAND), of_region(SPOT)],
        FeedKind::ElectricityMaps => vec![of_region(AVERAGE)],
        FeedKind::WattTime => vec![of_region(MARGINAL)],
        FeedKind::AwsNotices | FeedKind::AzureNotices | FeedKind::GcpNotices => {
            vec![FeedFact::Eviction { endpoint: "web-1".into() }]
        }
        FeedKind::PrometheusAvailability => vec![of_region(FeedValue::Available(true))],
        FeedKind::PrometheusDemand => {
            let group = Name::new("de").unwrap();
            vec![FeedFact::Demand { class: "payroll/eu".into(), group, load: MilliRps(120_250) }]
        }
    }
}

/// The expected facts, with every value scaled by `tenths` / 10.
pub(crate) fn scaled(kind: FeedKind, tenths: u64) -> Vec<FeedFact> {
    let mut all = expected_facts(kind);
    for fact in &mut all {
        match fact {
            FeedFact::Region(_, FeedValue::OnDemand(price) | FeedValue::Spot(price)) => {
                *price = price.mul_div(tenths, 10)
            }
            FeedFact::Region(_, FeedValue::Carbon(n, _)) | FeedFact::Demand { load: MilliRps(n), .. } => {
                *n = *n * tenths / 10
            }
            FeedFact::Region(_, FeedValue::Available(is)) => *is = tenths > 0,
            FeedFact::Eviction { .. } => {}
        }
    }
    all
}

pub(crate) fn facts(readings: &[FeedReading]) -> Vec<FeedFact> {
    readings.iter().map(|reading| reading.fact.clone()).collect()
}

/// Runs a test for every item concurrently, on one thread.
pub(crate) async fn each<T, F: Future<Output = ()> + 'static>(all: impl IntoIterator<Item = T>, test: impl Fn(T) -> F) {
    let local = tokio::task::LocalSet::new();
    let tasks: Vec<_> = all.into_iter().map(|one| local.spawn_local(test(one))).collect();
    for task in tasks {
        local.run_until(task).await.unwrap();
    }
}

pub(crate) struct FeedFixture {
    pub(crate) fake: FakeFeeds,
    pub(crate) directory: TempDir,
    pub(crate) batches: Receiver<ReadingBatch>,
    feeds: Feeds,
}

impl FeedFixture {
    /// `edits` are applied to the settings file. Tests are single-threaded, so nothing is polled until the caller next
    /// awaits.
    pub(crate) async fn new(kind: FeedKind, edits: &[(&str, &str)]) -> Self {
        let subject = match kind {
            FeedKind::PrometheusDemand => "payroll/eu@de",
            _ if kind.is_notices() => "web-1",
            _ => REGION,
        };
        Self::of(kind, &[subject], edits).await
    }

    /// A feed whose provider fails from the first poll on.
    pub(crate) async fn failing(kind: FeedKind, failure: Failure) -> Self {
        let fixture = Self::new(kind, &[]).await;
        fixture.fake.fail(kind, failure);
        fixture
    }

    pub(crate) async fn of(kind: FeedKind, subjects: &[&str], edits: &[(&str, &str)]) -> Self {
        let (fake, directory) = (FakeFeeds::start().await.unwrap(), tempfile::tempdir().unwrap());
        for signal in [ON_DEMAND, SPOT, AVERAGE, MARGINAL, FeedValue::Available(true)] {
            fake.set(REGION, signal);
        }
        fake.set("cloud/south-1", FeedValue::Spot(PicoDollars::DOLLAR));
        fake.set_demand("payroll/eu@de", MilliRps(120_250));
        fake.evict("web-1", Millis(120_000));
        let file = fake.write_settings(directory.path(), &[(kind, subjects)], Millis(200), FRESH).unwrap();
        let mut text = std::fs::read_to_string(&file).unwrap();
        for (old, new) in edits {
            assert!(text.contains(old), "{old}");
            text = text.replace(old, new);
        }
        std::fs::write(&file, text).unwrap();
        let (feeds, batches) = Feeds::start(&Settings::load(&file).unwrap().feeds);
        Self { fake, directory, batches, feeds }
    }

    /// The feed's status. Also asserts that no key appears in debug output.
    pub(crate) fn status(&self) -> FeedStatus {
        assert!(!format!("{:?}", self.feeds).contains("fake-secret"));
        self.feeds.status().remove(0)
    }

    pub(crate) async fn next(&mut self) -> Vec<FeedReading> {
        let batch = tokio::time::timeout(TIMEOUT, self.batches.recv()).await;
        batch.unwrap_or_else(|_| panic!("no batch arrived: {:?}", self.status())).unwrap().readings
    }

    /// Readings from a poll that began after this call.
    pub(crate) async fn next_fresh(&mut self) -> Vec<FeedReading> {
        while self.batches.try_recv().is_ok() {}
        self.next().await;
        self.next().await
    }

    pub(crate) async fn fails(&self, cause: FeedErrorKind) -> FeedError {
        let what = format!("{} fails as {cause:?}", self.status().name);
        until(&what, async || self.status().failing.into_values().find(|error| error.cause == cause)).await
    }
}
