//! Feeds with healthy providers.

use crate::rig::{BOUND, FRESH, REGION, Rig, each, facts, of_region, scaled, truth, until};
use std::os::unix::fs::PermissionsExt;
use std::time::{Duration, Instant};
use tidegate_domain::{CarbonMethod, Fact, Millis, PicoDollars, Signal};
use tidegate_feeds::fake::{Failure, FakeFeeds};
use tidegate_feeds::{Cause, Feed, Feeds, Kind};

#[tokio::test]
async fn every_figure_comes_exactly_and_a_tripling_passes_at_once() {
    each(Kind::ALL, async |kind| {
        let mut rig = Rig::new(kind, &[("timeout: 5s", "timeout: 30s")]).await;
        assert_eq!(facts(&rig.next().await), truth(kind));
        for fact in scaled(kind, 30) {
            match fact {
                Fact::Region(_, signal) => rig.fake.set(REGION, signal),
                Fact::Demand { load, .. } => rig.fake.set_demand("payroll/eu@de", load),
                Fact::Eviction { .. } => {}
            }
        }
        assert_eq!(facts(&rig.anew().await), scaled(kind, 30));
        assert_eq!(rig.status().last_error, None);
    })
    .await;
}

#[tokio::test]
async fn zones_sizes_names_and_methods_are_those_of_the_file() {
    let direct = Signal::Carbon(0, CarbonMethod::AverageDirect);
    let cases = [
        (Kind::AwsSpot, "machine:", "zones: [north-1b, north-1c], machine:", Signal::Spot(PicoDollars(43_680_000_000))),
        (Kind::AzurePrices, "machine:", "providerRegion: south-1, machine:", Signal::Spot(PicoDollars::DOLLAR)),
        // $0.0432 a core and $0.0036 a GiB.
        (Kind::GcpPrices, "cores: 2, gib: 8", "cores: 1, gib: 3.75", Signal::OnDemand(PicoDollars(56_700_000_000))),
        (Kind::ElectricityMaps, "timeout: 5s", "method: average-direct", direct),
    ];
    each(cases, |(kind, old, new, signal)| async move {
        let mut rig = Rig::new(kind, &[(old, new)]).await;
        rig.fake.set(REGION, direct);
        assert_eq!(rig.next().await[0].fact, of_region(signal));
    })
    .await;
}

#[tokio::test]
async fn a_region_without_a_figure_is_named_and_holds_up_no_other() {
    each(Kind::ALL.into_iter().filter(|kind| matches!(truth(*kind)[0], Fact::Region(..))), async |kind| {
        let mut rig = Rig::of(kind, &["cloud/nowhere", REGION], &[]).await;
        rig.fails(Cause::Missing).await;
        assert_eq!(facts(&rig.anew().await), truth(kind));
        assert_eq!(rig.status().failing.into_keys().collect::<Vec<_>>(), ["cloud/nowhere"]);
    })
    .await;
}

#[tokio::test]
async fn free_memory_spoils_the_spot_price_and_not_its_neighbour() {
    let mut rig = Rig::new(Kind::GcpPrices, &[]).await;
    rig.fake.fail(Kind::GcpPrices, Failure::Edited("\"nanos\":1300000,".into(), String::new()));
    assert_eq!(facts(&rig.next().await), truth(Kind::AwsOnDemand));
    rig.fails(Cause::Implausible).await;
}

#[tokio::test]
async fn a_rotated_key_is_taken_up_unless_others_can_read_it() {
    each(Kind::ALL.into_iter().filter(|kind| !kind.is_notices() && *kind != Kind::AzurePrices), async |kind| {
        let mut rig = Rig::new(kind, &[]).await;
        let file = rig.directory.path().join(format!("{}.key", kind.word()));
        rig.next().await;
        rig.fake.rotate_keys();
        rig.fails(Cause::Key).await;
        rig.fake.write_keys(rig.directory.path()).unwrap();
        std::fs::set_permissions(&file, PermissionsExt::from_mode(0o640)).unwrap();
        until("chmod", async || rig.fails(Cause::Key).await.fix.starts_with("chmod 600").then_some(())).await;
        std::fs::set_permissions(&file, PermissionsExt::from_mode(0o600)).unwrap();
        assert_eq!(facts(&rig.anew().await), truth(kind));
    })
    .await;
}

#[tokio::test]
async fn subjects_share_one_rate_limit_and_one_login() {
    let start = Instant::now();
    let edits = [("Minute: 60000", "Minute: 240"), ("every: 200ms", "every: 5m")];
    let mut rig = Rig::of(Kind::WattTime, &["a/north-1", "b/north-1", "c/north-1", "d/north-1"], &edits).await;
    for _ in 0..4 {
        rig.next().await;
    }
    assert_eq!(rig.fake.requests(Kind::WattTime), 5);
    assert!(start.elapsed() >= Duration::from_secs(1));
}

#[tokio::test]
async fn a_notice_is_of_its_own_machine_and_outlasts_its_deadline() {
    each(
        [(Kind::AwsNotices, 120_000), (Kind::AzureNotices, 120_000), (Kind::GcpNotices, 30_000)],
        async |(kind, left)| {
            let mut rig = Rig::of(kind, &["web-2"], &[]).await;
            until("a poll", async || rig.status().last_success).await;
            assert!(rig.batches.is_empty(), "{kind:?}");
            // An expired IMDSv2 token is replaced.
            rig.fake.rotate_keys();
            rig.fake.evict("web-2", Millis(left));
            let notice = rig.next().await.remove(0);
            assert_eq!(notice.fact, Fact::Eviction { endpoint: "web-2".into() });
            assert!((notice.fresh_until - notice.at).0.abs_diff(left + FRESH.0) < 20_000, "{notice:?}");
        },
    )
    .await;
}

#[tokio::test]
async fn a_watcher_needs_no_file_and_ends_when_it_is_dropped() {
    let (fake, kind) = (FakeFeeds::start().await.unwrap(), Kind::AzureNotices);
    fake.evict("web-1", Millis(0));
    let feed = Feed::notices(kind, "web-1", Some(&fake.notices_url(kind, "web-1"))).unwrap();
    let (feeds, mut batches) = Feeds::start(&[feed]).unwrap();
    assert_eq!(facts(&tokio::time::timeout(BOUND, batches.recv()).await.unwrap().unwrap().readings), truth(kind));
    drop(feeds);
    until("the end", async || batches.is_closed().then_some(())).await;
    assert!(Feed::notices(Kind::AwsSpot, "web-1", None).is_err());
}
