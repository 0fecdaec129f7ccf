//! Test fixture: one feed polling a fake provider.

use std::path::Path;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use tempfile::TempDir;
use tidegate_domain::{CarbonMethod, Fact, MilliRps, Millis, Name, PicoDollars, Reading, RegionName, Signal, Wall};
use tidegate_feeds::fake::FakeFeeds;
use tidegate_feeds::{Batch, Cause, FeedStatus, Feeds, Kind, Settings, SettingsError, Trouble};
use tokio::sync::mpsc::Receiver;

pub(crate) const REGION: &str = "cloud/north-1";
pub(crate) const FRESH: Millis = Millis(600_000);
pub(crate) const BOUND: Duration = Duration::from_secs(40);
const ON_DEMAND: Signal = Signal::OnDemand(PicoDollars(115_200_000_000));
const SPOT: Signal = Signal::Spot(PicoDollars(41_600_000_000));
const AVERAGE: Signal = Signal::Carbon(302_500, CarbonMethod::AverageLifecycle);
const MARGINAL: Signal = Signal::Carbon(453_590, CarbonMethod::Marginal);

pub(crate) fn now() -> Wall {
    Wall(SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as i64)
}

pub(crate) async fn until<T>(what: &str, mut found: impl AsyncFnMut() -> Option<T>) -> T {
    let start = Instant::now();
    loop {
        if let Some(it) = found().await {
            return it;
        }
        assert!(start.elapsed() < BOUND, "never: {what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

pub(crate) fn load(directory: &Path, spec: &str) -> Result<Settings, SettingsError> {
    let file = directory.join("signals.yaml");
    std::fs::write(&file, format!("apiVersion: tidegate/v1\nkind: Signals\nname: test\nspec:\n  {spec}\n")).unwrap();
    Settings::load(&file)
}

pub(crate) fn of_region(signal: Signal) -> Fact {
    Fact::Region(RegionName::new(REGION).unwrap(), signal)
}

/// The facts that a fixture of this kind should report.
pub(crate) fn truth(kind: Kind) -> Vec<Fact> {
    match kind {
        Kind::AwsSpot => vec![of_region(SPOT)],
        Kind::AwsOnDemand => vec![of_region(ON_DEMAND)],
        Kind::AzurePrices | Kind::GcpPrices => vec![of_region(ON_DEMAND), of_region(SPOT)],
        Kind::ElectricityMaps => vec![of_region(AVERAGE)],
        Kind::WattTime => vec![of_region(MARGINAL)],
        Kind::AwsNotices | Kind::AzureNotices | Kind::GcpNotices => vec![Fact::Eviction { endpoint: "web-1".into() }],
        Kind::PrometheusAvailability => vec![of_region(Signal::Available(true))],
        Kind::PrometheusDemand => {
            vec![Fact::Demand { class: "payroll/eu".into(), group: Name::new("de").unwrap(), load: MilliRps(120_250) }]
        }
    }
}

/// The expected facts, with every value scaled by `tenths` / 10.
pub(crate) fn scaled(kind: Kind, tenths: u64) -> Vec<Fact> {
    let mut all = truth(kind);
    for fact in &mut all {
        match fact {
            Fact::Region(_, Signal::OnDemand(price) | Signal::Spot(price)) => *price = price.part(tenths, 10),
            Fact::Region(_, Signal::Carbon(n, _)) | Fact::Demand { load: MilliRps(n), .. } => *n = *n * tenths / 10,
            Fact::Region(_, Signal::Available(is)) => *is = tenths > 0,
            Fact::Eviction { .. } => {}
        }
    }
    all
}

pub(crate) fn facts(readings: &[Reading]) -> Vec<Fact> {
    readings.iter().map(|reading| reading.fact.clone()).collect()
}

/// Runs a test for all of them side by side, on one thread.
pub(crate) async fn each<T, F: Future<Output = ()> + 'static>(all: impl IntoIterator<Item = T>, test: impl Fn(T) -> F) {
    let local = tokio::task::LocalSet::new();
    let tasks: Vec<_> = all.into_iter().map(|one| local.spawn_local(test(one))).collect();
    for task in tasks {
        local.run_until(task).await.unwrap();
    }
}

pub(crate) struct Rig {
    pub(crate) fake: FakeFeeds,
    pub(crate) directory: TempDir,
    pub(crate) batches: Receiver<Batch>,
    feeds: Feeds,
}

impl Rig {
    /// `edits` are applied to the settings file. Tests are single-threaded, so nothing is polled until the caller next
    /// awaits.
    pub(crate) async fn new(kind: Kind, edits: &[(&str, &str)]) -> Self {
        let subject = match kind {
            Kind::PrometheusDemand => "payroll/eu@de",
            _ if kind.is_notices() => "web-1",
            _ => REGION,
        };
        Self::of(kind, &[subject], edits).await
    }

    pub(crate) async fn of(kind: Kind, subjects: &[&str], edits: &[(&str, &str)]) -> Self {
        let (fake, directory) = (FakeFeeds::start().await.unwrap(), tempfile::tempdir().unwrap());
        for signal in [ON_DEMAND, SPOT, AVERAGE, MARGINAL, Signal::Available(true)] {
            fake.set(REGION, signal);
        }
        fake.set("cloud/south-1", Signal::Spot(PicoDollars::DOLLAR));
        fake.set_demand("payroll/eu@de", MilliRps(120_250));
        fake.evict("web-1", Millis(120_000));
        let file = fake.write_settings(directory.path(), &[(kind, subjects)], Millis(200), FRESH).unwrap();
        let mut text = std::fs::read_to_string(&file).unwrap();
        for (old, new) in edits {
            assert!(text.contains(old), "{old}");
            text = text.replace(old, new);
        }
        std::fs::write(&file, text).unwrap();
        let (feeds, batches) = Feeds::start(&Settings::load(&file).unwrap().feeds).unwrap();
        Self { fake, directory, batches, feeds }
    }

    /// The feed's status. Also asserts that no key appears in debug output.
    pub(crate) fn status(&self) -> FeedStatus {
        assert!(!format!("{:?}", self.feeds).contains("fake-secret"));
        self.feeds.status().remove(0)
    }

    pub(crate) async fn next(&mut self) -> Vec<Reading> {
        let batch = tokio::time::timeout(BOUND, self.batches.recv()).await;
        batch.unwrap_or_else(|_| panic!("nothing came: {:?}", self.status())).unwrap().readings
    }

    /// Readings from a poll that began after this call.
    pub(crate) async fn anew(&mut self) -> Vec<Reading> {
        while self.batches.try_recv().is_ok() {}
        self.next().await;
        self.next().await
    }

    pub(crate) async fn fails(&self, cause: Cause) -> Trouble {
        let what = format!("{} fails as {cause:?}", self.status().name);
        until(&what, async || self.status().failing.into_values().find(|trouble| trouble.cause == cause)).await
    }
}
