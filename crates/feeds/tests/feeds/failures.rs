//! Every feed against every failure.

use crate::fixture::{FRESH, FeedFixture, each, expected_facts, facts, now, scaled, until};
use std::time::{Duration, Instant};
use tidegate_domain::Millis;
use tidegate_feeds::fake::{Failure, FakeFeeds};
use tidegate_feeds::{FeedErrorKind, FeedKind};

const PRICES: [FeedKind; 4] = [FeedKind::AwsSpot, FeedKind::AwsOnDemand, FeedKind::AzurePrices, FeedKind::GcpPrices];
const DATED: [FeedKind; 4] =
    [FeedKind::ElectricityMaps, FeedKind::WattTime, FeedKind::PrometheusDemand, FeedKind::PrometheusAvailability];
const THREE_HOURS: Millis = Millis(3 * 3_600_000);

/// Checks that the failure is reported, no reading is delivered and the feed recovers, both at startup and after login.
async fn assert_fails_and_recovers(kind: FeedKind, failure: Failure, cause: FeedErrorKind) {
    let timeout = if failure == Failure::Slow { "timeout: 1s" } else { "timeout: 30s" };
    let mut fixture = FeedFixture::new(kind, &[("timeout: 5s", timeout)]).await;
    for round in 0..2 {
        fixture.fake.fail(kind, failure.clone());
        fixture.fails(cause).await;
        while let Ok(earlier) = fixture.batches.try_recv() {
            assert_eq!((round, facts(&earlier.readings)), (1, expected_facts(kind)), "{kind:?} {failure:?}");
        }
        fixture.fake.clear_failure(kind);
        assert_eq!(facts(&fixture.next().await), expected_facts(kind));
        let status = fixture.status();
        assert!(status.failing.is_empty() && status.failures[&cause] > round, "{status:?}");
        assert!(status.last_success.unwrap() >= status.last_error.unwrap().0);
    }
}

#[tokio::test]
async fn broken_response_is_reported_and_feed_recovers() {
    let failures = [
        (Failure::Throttled(0), FeedErrorKind::Throttled),
        (Failure::ServerError, FeedErrorKind::Server),
        (Failure::Slow, FeedErrorKind::Slow),
        (Failure::Truncated, FeedErrorKind::Malformed),
        (Failure::Html, FeedErrorKind::Malformed),
    ];
    let all = FeedKind::REMOTE.into_iter().flat_map(|kind| failures.clone().map(|failure| (kind, failure)));
    each(all, |(kind, (failure, cause))| assert_fails_and_recovers(kind, failure, cause)).await;
}

#[tokio::test]
async fn retry_after_is_waited_for() {
    each(FeedKind::REMOTE, async |kind| {
        let (mut fixture, start) = (FeedFixture::new(kind, &[]).await, Instant::now());
        fixture.fake.fail(kind, Failure::Throttled(2));
        fixture.fails(FeedErrorKind::Throttled).await;
        fixture.fake.clear_failure(kind);
        fixture.next().await;
        assert!(start.elapsed() >= Duration::from_secs(2), "{kind:?}");
    })
    .await;
}

#[tokio::test]
async fn implausible_zero_is_rejected() {
    each(FeedKind::REMOTE, async |kind| {
        if PRICES.contains(&kind) || kind == FeedKind::ElectricityMaps {
            return assert_fails_and_recovers(kind, Failure::Zero, FeedErrorKind::Implausible).await;
        }
        let mut fixture = FeedFixture::failing(kind, Failure::Zero).await;
        assert_eq!(facts(&fixture.next().await), scaled(kind, 0));
    })
    .await;
}

#[tokio::test]
async fn clock_skew_is_measured_and_corrected() {
    each(
        FeedKind::REMOTE.into_iter().flat_map(|kind| [(kind, 7_200_000), (kind, -7_200_000)]),
        async |(kind, skew)| {
            let mut fixture = FeedFixture::failing(kind, Failure::Skew(skew)).await;
            let readings = fixture.next().await;
            assert_eq!(facts(&readings), expected_facts(kind));
            let first = &readings[0];
            assert!(first.at <= first.available_at && now() - first.at < Millis(30_000), "{kind:?} {first:?}");
            assert!((FRESH.0..FRESH.0 + 122_000).contains(&(first.fresh_until - first.at).0), "{kind:?} {first:?}");
            until("the skew is shown", async || ((fixture.status().skew_ms - skew).abs() < 3000).then_some(())).await;
        },
    )
    .await;
}

#[tokio::test]
async fn revised_value_keeps_its_timestamp() {
    each(FeedKind::REMOTE, async |kind| {
        let mut fixture = FeedFixture::new(kind, &[]).await;
        let mut timestamps = vec![fixture.next().await[0].at];
        fixture.fake.fail(kind, Failure::Revised);
        if !DATED.contains(&kind) {
            return assert_eq!(facts(&fixture.next_fresh().await), scaled(kind, 11));
        }
        until("a revision", async || (fixture.status().revised == 1).then_some(())).await;
        while let Ok(batch) = fixture.batches.try_recv() {
            timestamps.extend(batch.readings.iter().filter(|r| expected_facts(kind).contains(&r.fact)).map(|r| r.at));
        }
        let revised = fixture.next().await;
        assert_eq!((facts(&revised), Some(&revised[0].at)), (scaled(kind, 11), timestamps.last()));
        assert_eq!(fixture.status().revised, 1);
    })
    .await;
}

#[tokio::test]
async fn frozen_cache_yields_no_values_but_still_delivers_notices() {
    each(FeedKind::REMOTE, async |kind| {
        if !kind.is_notices() {
            return assert_fails_and_recovers(kind, Failure::Frozen(THREE_HOURS), FeedErrorKind::Frozen).await;
        }
        let mut fixture = FeedFixture::failing(kind, Failure::Frozen(THREE_HOURS)).await;
        fixture.fails(FeedErrorKind::Frozen).await;
        assert!(fixture.next().await[0].fresh_until > now());
    })
    .await;
}

#[tokio::test]
async fn an_old_measurement_is_frozen_and_an_old_price_is_confirmed() {
    each(FeedKind::REMOTE, async |kind| {
        if DATED.contains(&kind) {
            return assert_fails_and_recovers(kind, Failure::Stuck(THREE_HOURS), FeedErrorKind::Frozen).await;
        }
        let mut fixture = FeedFixture::failing(kind, Failure::Stuck(THREE_HOURS)).await;
        assert!(fixture.next().await[0].at < fixture.next_fresh().await[0].at);
    })
    .await;
}

#[tokio::test]
async fn feed_that_freezes_goes_stale() {
    each(FeedKind::REMOTE, async |kind| {
        let mut fixture = FeedFixture::new(kind, &[("600000ms", "500ms")]).await;
        fixture.next().await;
        fixture.fake.fail(kind, Failure::Frozen(Millis(0)));
        fixture.fails(FeedErrorKind::Frozen).await;
    })
    .await;
}

#[tokio::test]
async fn pages_and_bodies_are_bounded() {
    let endless = PRICES.map(|kind| (kind, Failure::Endless, "50 pages"));
    let huge = [(FeedKind::GcpPrices, Failure::Huge, "32 MiB"), (FeedKind::GcpNotices, Failure::Huge, "4 MiB")];
    each(endless.into_iter().chain(huge), async |(kind, failure, fragment)| {
        let fixture = FeedFixture::failing(kind, failure).await;
        assert!(fixture.fails(FeedErrorKind::Malformed).await.what.contains(fragment));
        assert!(fixture.batches.is_empty());
    })
    .await;
}

#[tokio::test]
async fn no_redirect_and_no_link_leads_to_another_host() {
    each(FeedKind::REMOTE, async |kind| {
        let other = FakeFeeds::start().await.unwrap();
        assert_fails_and_recovers(kind, Failure::Redirect(other.url(kind)), FeedErrorKind::Refused).await;
        if kind == FeedKind::AzurePrices {
            let mut fixture = FeedFixture::new(kind, &[]).await;
            fixture.fake.fail(kind, Failure::Edited(fixture.fake.url(kind), other.url(kind)));
            assert_eq!(facts(&fixture.next().await), expected_facts(kind));
        }
        assert_eq!(other.requests(kind), 0);
    })
    .await;
}

#[tokio::test]
async fn wrong_unit_method_region_or_range_is_rejected() {
    let edits = [
        (FeedKind::AwsSpot, ">0.0416<", ">0.0<"),
        (FeedKind::AwsSpot, ">0.0416<", ">41600<"),
        (FeedKind::AwsOnDemand, "USD", "CNY"),
        (FeedKind::AzurePrices, "USD", "EUR"),
        (FeedKind::AzurePrices, "1 Hour", "1/Month"),
        (FeedKind::GcpPrices, "USD", "EUR"),
        (FeedKind::GcpPrices, "GiBy.h", "GiBy.mo"),
        (FeedKind::ElectricityMaps, "lifecycle", "direct"),
        (FeedKind::ElectricityMaps, "north-1", "FR"),
        (FeedKind::ElectricityMaps, ":302.5", ":302500"),
        (FeedKind::ElectricityMaps, "datetime\":\"20", "datetime\":\"24"),
        (FeedKind::WattTime, "co2_moer", "co2_aoer"),
        (FeedKind::WattTime, "lbs_co2_per_mwh", "percentile"),
        (FeedKind::PrometheusDemand, "\"120.25", "\"NaN"),
        (FeedKind::PrometheusDemand, "\"120.25", "\"-1"),
    ];
    each(edits, |(kind, old, new)| {
        assert_fails_and_recovers(kind, Failure::Edited(old.into(), new.into()), FeedErrorKind::Implausible)
    })
    .await;
}

#[tokio::test]
async fn key_echoed_in_a_response_is_not_quoted() {
    let echo = Failure::Edited("\"skus\":".into(), "\"skus\":\"fake-secret-0\",\"rest\":".into());
    assert_fails_and_recovers(FeedKind::GcpPrices, echo, FeedErrorKind::Malformed).await;
}
