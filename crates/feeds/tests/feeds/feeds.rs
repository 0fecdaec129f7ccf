//! Feeds with healthy providers.

use crate::fixture::{FRESH, FeedFixture, REGION, TIMEOUT, each, expected_facts, facts, of_region, scaled, until};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tidegate_domain::{CarbonMethod, FeedFact, FeedValue, Millis, PicoDollars};
use tidegate_feeds::fake::{Failure, FakeFeeds};
use tidegate_feeds::{Feed, FeedErrorKind, FeedKind, Feeds, KeyGuard, Settings};

#[tokio::test]
async fn values_are_exact_and_a_spike_is_accepted_immediately() {
    each(FeedKind::REMOTE, async |kind| {
        let mut fixture = FeedFixture::new(kind, &[("timeout: 5s", "timeout: 30s")]).await;
        assert_eq!(facts(&fixture.next().await), expected_facts(kind));
        for fact in scaled(kind, 30) {
            match fact {
                FeedFact::Region(_, signal) => fixture.fake.set(REGION, signal),
                FeedFact::Demand { load, .. } => fixture.fake.set_demand("payroll/eu@de", load),
                FeedFact::Eviction { .. } => {}
            }
        }
        assert_eq!(facts(&fixture.next_fresh().await), scaled(kind, 30));
        assert_eq!(fixture.status().last_error, None);
    })
    .await;
}

#[tokio::test]
async fn zones_sizes_names_and_methods_follow_the_settings() {
    let direct = FeedValue::Carbon(0, CarbonMethod::AverageDirect);
    let two_zones = FeedValue::Spot(PicoDollars(43_680_000_000));
    // $0.0432 a core and $0.0036 a GiB.
    let smaller = FeedValue::OnDemand(PicoDollars(56_700_000_000));
    let cases = [
        (FeedKind::AwsSpot, "machine:", "zones: [north-1b, north-1c], machine:", two_zones),
        (FeedKind::AzurePrices, "machine:", "providerRegion: south-1, machine:", FeedValue::Spot(PicoDollars::DOLLAR)),
        (FeedKind::GcpPrices, "cores: 2, gib: 8", "cores: 1, gib: 3.75", smaller),
        (FeedKind::ElectricityMaps, "timeout: 5s", "method: average-direct", direct),
    ];
    each(cases, |(kind, old, new, signal)| async move {
        let mut fixture = FeedFixture::new(kind, &[(old, new)]).await;
        fixture.fake.set(REGION, direct);
        assert_eq!(fixture.next().await[0].fact, of_region(signal));
    })
    .await;
}

#[tokio::test]
async fn region_without_a_value_is_reported_and_blocks_no_other() {
    let regional = FeedKind::REMOTE.into_iter().filter(|kind| matches!(expected_facts(*kind)[0], FeedFact::Region(..)));
    each(regional, async |kind| {
        let mut fixture = FeedFixture::of(kind, &["cloud/nowhere", REGION], &[]).await;
        fixture.fails(FeedErrorKind::Missing).await;
        assert_eq!(facts(&fixture.next_fresh().await), expected_facts(kind));
        assert_eq!(fixture.status().failing.into_keys().collect::<Vec<_>>(), ["cloud/nowhere"]);
    })
    .await;
}

#[tokio::test]
async fn zero_ram_price_rejects_spot_but_not_on_demand() {
    let mut fixture =
        FeedFixture::failing(FeedKind::GcpPrices, Failure::Edited("\"nanos\":1300000,".into(), String::new())).await;
    assert_eq!(facts(&fixture.next().await), expected_facts(FeedKind::AwsOnDemand));
    fixture.fails(FeedErrorKind::Implausible).await;
}

#[tokio::test]
async fn rotated_key_is_used_unless_readable_by_others() {
    each(
        FeedKind::REMOTE.into_iter().filter(|kind| !kind.is_notices() && *kind != FeedKind::AzurePrices),
        async |kind| {
            let mut fixture = FeedFixture::new(kind, &[]).await;
            let file = fixture.directory.path().join(format!("{}.key", kind.as_str()));
            fixture.next().await;
            fixture.fake.rotate_keys();
            fixture.fails(FeedErrorKind::Key).await;
            fixture.fake.write_keys(fixture.directory.path()).unwrap();
            std::fs::set_permissions(&file, PermissionsExt::from_mode(0o644)).unwrap();
            until("chmod", async || fixture.fails(FeedErrorKind::Key).await.fix.starts_with("chmod 600").then_some(()))
                .await;
            std::fs::set_permissions(&file, PermissionsExt::from_mode(0o600)).unwrap();
            assert_eq!(facts(&fixture.next_fresh().await), expected_facts(kind));
        },
    )
    .await;
}

#[derive(Debug)]
struct ForbidAll;

impl KeyGuard for ForbidAll {
    fn forbids(&self, _: &Path, _: &str) -> bool {
        true
    }
}

#[tokio::test]
async fn forbidden_key_never_reaches_the_provider() {
    let kind = FeedKind::ElectricityMaps;
    // Dropping the rest of the fixture stops its own feed before the first poll.
    let FeedFixture { fake, directory, .. } = FeedFixture::new(kind, &[]).await;
    let mut settings = Settings::load(&directory.path().join("signals.yaml")).unwrap();
    assert_eq!(settings.key_files(), [directory.path().join("electricity-maps.key")]);
    settings.guard_keys(Arc::new(ForbidAll));
    let (feeds, _batches) = Feeds::start(&settings.feeds);
    let (_, error) = until("the feed fails", async || feeds.status().remove(0).last_error).await;
    assert!(error.what.contains("a secret of the server"), "{}", error.what);
    assert_eq!(fake.requests(kind), 0);
}

#[tokio::test]
async fn feed_recovers_when_its_key_file_appears() {
    each(
        FeedKind::REMOTE.into_iter().filter(|kind| !kind.is_notices() && *kind != FeedKind::AzurePrices),
        async |kind| {
            let mut fixture = FeedFixture::new(kind, &[(".key", ".later"), ("every: 200ms", "every: 5m")]).await;
            assert!(fixture.fails(FeedErrorKind::Key).await.what.contains(".later cannot be read"));
            let file = fixture.directory.path().join(format!("{}.key", kind.as_str()));
            std::fs::set_permissions(&file, PermissionsExt::from_mode(0o440)).unwrap();
            std::fs::rename(&file, file.with_extension("later")).unwrap();
            assert_eq!(facts(&fixture.next().await), expected_facts(kind));
        },
    )
    .await;
}

#[tokio::test]
async fn subjects_share_one_rate_limit_and_one_login() {
    let start = Instant::now();
    let edits = [("Minute: 60000", "Minute: 240"), ("every: 200ms", "every: 5m")];
    let mut fixture =
        FeedFixture::of(FeedKind::WattTime, &["a/north-1", "b/north-1", "c/north-1", "d/north-1"], &edits).await;
    for _ in 0..4 {
        fixture.next().await;
    }
    assert_eq!(fixture.fake.requests(FeedKind::WattTime), 5);
    assert!(start.elapsed() >= Duration::from_secs(1));
}

#[tokio::test]
async fn notice_applies_to_its_own_instance_and_outlasts_its_deadline() {
    let notices = [(FeedKind::AwsNotices, 120_000), (FeedKind::AzureNotices, 120_000), (FeedKind::GcpNotices, 30_000)];
    each(notices, async |(kind, left)| {
        let mut fixture = FeedFixture::of(kind, &["web-2"], &[]).await;
        until("a poll", async || fixture.status().last_success).await;
        assert!(fixture.batches.is_empty(), "{kind:?}");
        // An expired IMDSv2 token is replaced.
        fixture.fake.rotate_keys();
        fixture.fake.evict("web-2", Millis(left));
        let notice = fixture.next().await.remove(0);
        assert_eq!(notice.fact, FeedFact::Eviction { endpoint: "web-2".into() });
        assert!((notice.fresh_until - notice.at).0.abs_diff(left + FRESH.0) < 20_000, "{notice:?}");
    })
    .await;
}

#[tokio::test]
async fn notice_that_disappears_is_withdrawn() {
    each(
        [(FeedKind::AzureNotices, "Preempt", "Freeze"), (FeedKind::GcpNotices, "TRUE", "FALSE")],
        async |(kind, old, new)| {
            let mut fixture = FeedFixture::new(kind, &[]).await;
            let mut reading = fixture.next().await.remove(0);
            fixture.fake.fail(kind, tidegate_feeds::fake::Failure::Edited(old.into(), new.into()));
            while reading.fresh_until > reading.at {
                reading = fixture.next().await.remove(0);
            }
            assert_eq!(vec![reading.fact], expected_facts(kind));
        },
    )
    .await;
}

#[tokio::test]
async fn a_watcher_needs_no_file_and_ends_when_it_is_dropped() {
    let (fake, kind) = (FakeFeeds::start().await.unwrap(), FeedKind::AzureNotices);
    fake.evict("web-1", Millis(0));
    let feed = Feed::notices(kind, "web-1", Some(&fake.notices_url(kind, "web-1"))).unwrap();
    let (feeds, mut batches) = Feeds::start(&[feed]);
    let batch = tokio::time::timeout(TIMEOUT, batches.recv()).await.unwrap().unwrap();
    assert_eq!(facts(&batch.readings), expected_facts(kind));
    drop(feeds);
    until("the end", async || batches.is_closed().then_some(())).await;
    assert!(Feed::notices(FeedKind::AwsSpot, "web-1", None).is_err());
}
