//! Every feed against every failure.

use crate::rig::{FRESH, Rig, each, facts, now, scaled, truth, until};
use std::time::{Duration, Instant};
use tidegate_domain::Millis;
use tidegate_feeds::fake::{Failure, FakeFeeds};
use tidegate_feeds::{Cause, Kind};

const PRICES: [Kind; 4] = [Kind::AwsSpot, Kind::AwsOnDemand, Kind::AzurePrices, Kind::GcpPrices];
const DATED: [Kind; 4] = [Kind::ElectricityMaps, Kind::WattTime, Kind::PrometheusDemand, Kind::PrometheusAvailability];
const THREE_HOURS: Millis = Millis(3 * 3_600_000);

/// Checks that the failure is reported, no reading is delivered and the feed recovers, both at startup and after login.
async fn refused(kind: Kind, failure: Failure, cause: Cause) {
    let timeout = if failure == Failure::Slow { "timeout: 1s" } else { "timeout: 30s" };
    let mut rig = Rig::new(kind, &[("timeout: 5s", timeout)]).await;
    for round in 0..2 {
        rig.fake.fail(kind, failure.clone());
        rig.fails(cause).await;
        while let Ok(earlier) = rig.batches.try_recv() {
            assert_eq!((round, facts(&earlier.readings)), (1, truth(kind)), "{kind:?} {failure:?}");
        }
        rig.fake.mend(kind);
        assert_eq!(facts(&rig.next().await), truth(kind));
        let status = rig.status();
        assert!(status.failing.is_empty() && status.failures[&cause] > round, "{status:?}");
        assert!(status.last_success.unwrap() >= status.last_error.unwrap().0);
    }
}

#[tokio::test]
async fn a_broken_answer_is_named_yields_nothing_and_is_got_over() {
    let failures = [
        (Failure::Throttled(0), Cause::Throttled),
        (Failure::ServerError, Cause::Server),
        (Failure::Slow, Cause::Slow),
        (Failure::Truncated, Cause::Malformed),
        (Failure::Html, Cause::Malformed),
    ];
    let all = Kind::ALL.into_iter().flat_map(|kind| failures.clone().map(|failure| (kind, failure)));
    each(all, |(kind, (failure, cause))| refused(kind, failure, cause)).await;
}

#[tokio::test]
async fn retry_after_is_waited_for() {
    each(Kind::ALL, async |kind| {
        let (mut rig, start) = (Rig::new(kind, &[]).await, Instant::now());
        rig.fake.fail(kind, Failure::Throttled(2));
        rig.fails(Cause::Throttled).await;
        rig.fake.mend(kind);
        rig.next().await;
        assert!(start.elapsed() >= Duration::from_secs(2), "{kind:?}");
    })
    .await;
}

#[tokio::test]
async fn zero_is_refused_where_it_cannot_be_true() {
    each(Kind::ALL, async |kind| {
        if PRICES.contains(&kind) || kind == Kind::ElectricityMaps {
            return refused(kind, Failure::Zero, Cause::Implausible).await;
        }
        let mut rig = Rig::new(kind, &[]).await;
        rig.fake.fail(kind, Failure::Zero);
        assert_eq!(facts(&rig.next().await), scaled(kind, 0));
    })
    .await;
}

#[tokio::test]
async fn a_clock_that_is_hours_off_is_measured_and_taken_out() {
    each(Kind::ALL.into_iter().flat_map(|kind| [(kind, 7_200_000), (kind, -7_200_000)]), async |(kind, skew)| {
        let mut rig = Rig::new(kind, &[]).await;
        rig.fake.fail(kind, Failure::Skew(skew));
        let readings = rig.next().await;
        assert_eq!(facts(&readings), truth(kind));
        let first = &readings[0];
        assert!(first.at <= first.available_at && now() - first.at < Millis(30_000), "{kind:?} {first:?}");
        assert!((FRESH.0..FRESH.0 + 122_000).contains(&(first.fresh_until - first.at).0), "{kind:?} {first:?}");
        until("the skew is shown", async || ((rig.status().skew_ms - skew).abs() < 3000).then_some(())).await;
    })
    .await;
}

#[tokio::test]
async fn a_revised_figure_is_handed_on_for_the_same_moment() {
    each(Kind::ALL, async |kind| {
        let mut rig = Rig::new(kind, &[]).await;
        let mut moments = vec![rig.next().await[0].at];
        rig.fake.fail(kind, Failure::Revised);
        if !DATED.contains(&kind) {
            return assert_eq!(facts(&rig.anew().await), scaled(kind, 11));
        }
        until("a revision", async || (rig.status().revised == 1).then_some(())).await;
        while let Ok(batch) = rig.batches.try_recv() {
            moments.extend(batch.readings.iter().filter(|r| truth(kind).contains(&r.fact)).map(|r| r.at));
        }
        let revised = rig.next().await;
        assert_eq!((facts(&revised), Some(&revised[0].at)), (scaled(kind, 11), moments.last()));
        assert_eq!(rig.status().revised, 1);
    })
    .await;
}

#[tokio::test]
async fn a_cache_frozen_for_three_hours_yields_no_figure_and_hides_no_notice() {
    each(Kind::ALL, async |kind| {
        if !kind.is_notices() {
            return refused(kind, Failure::Frozen(THREE_HOURS), Cause::Frozen).await;
        }
        let mut rig = Rig::new(kind, &[]).await;
        rig.fake.fail(kind, Failure::Frozen(THREE_HOURS));
        rig.fails(Cause::Frozen).await;
        assert!(rig.next().await[0].fresh_until > now());
    })
    .await;
}

#[tokio::test]
async fn an_old_measurement_is_frozen_and_an_old_price_is_confirmed() {
    each(Kind::ALL, async |kind| {
        if DATED.contains(&kind) {
            return refused(kind, Failure::Stuck(THREE_HOURS), Cause::Frozen).await;
        }
        let mut rig = Rig::new(kind, &[]).await;
        rig.fake.fail(kind, Failure::Stuck(THREE_HOURS));
        assert!(rig.next().await[0].at < rig.anew().await[0].at);
    })
    .await;
}

#[tokio::test]
async fn what_freezes_while_it_is_watched_goes_stale() {
    each(Kind::ALL, async |kind| {
        let mut rig = Rig::new(kind, &[("600000ms", "500ms")]).await;
        rig.next().await;
        rig.fake.fail(kind, Failure::Frozen(Millis(0)));
        rig.fails(Cause::Frozen).await;
    })
    .await;
}

#[tokio::test]
async fn pages_and_bodies_are_bounded() {
    let endless = PRICES.map(|kind| (kind, Failure::Endless, "50 pages"));
    let huge = [(Kind::GcpPrices, Failure::Huge, "32 MiB"), (Kind::GcpNotices, Failure::Huge, "4 MiB")];
    each(endless.into_iter().chain(huge), async |(kind, failure, words)| {
        let rig = Rig::new(kind, &[]).await;
        rig.fake.fail(kind, failure);
        assert!(rig.fails(Cause::Malformed).await.what.contains(words));
        assert!(rig.batches.is_empty());
    })
    .await;
}

#[tokio::test]
async fn no_redirect_and_no_link_leads_to_another_host() {
    each(Kind::ALL, async |kind| {
        let other = FakeFeeds::start().await.unwrap();
        refused(kind, Failure::Redirect(other.url(kind)), Cause::Refused).await;
        if kind == Kind::AzurePrices {
            let mut rig = Rig::new(kind, &[]).await;
            rig.fake.fail(kind, Failure::Edited(rig.fake.url(kind), other.url(kind)));
            assert_eq!(facts(&rig.next().await), truth(kind));
        }
        assert_eq!(other.requests(kind), 0);
    })
    .await;
}

#[tokio::test]
async fn another_unit_method_or_place_and_what_is_absurd_are_refused() {
    let edits = [
        (Kind::AwsSpot, ">0.0416<", ">0.0<"),
        (Kind::AwsSpot, ">0.0416<", ">41600<"),
        (Kind::AwsOnDemand, "USD", "CNY"),
        (Kind::AzurePrices, "USD", "EUR"),
        (Kind::AzurePrices, "1 Hour", "1/Month"),
        (Kind::GcpPrices, "USD", "EUR"),
        (Kind::GcpPrices, "GiBy.h", "GiBy.mo"),
        (Kind::ElectricityMaps, "lifecycle", "direct"),
        (Kind::ElectricityMaps, "north-1", "FR"),
        (Kind::ElectricityMaps, ":302.5", ":302500"),
        (Kind::ElectricityMaps, "datetime\":\"20", "datetime\":\"24"),
        (Kind::WattTime, "co2_moer", "co2_aoer"),
        (Kind::WattTime, "lbs_co2_per_mwh", "percentile"),
        (Kind::PrometheusDemand, "\"120.25", "\"NaN"),
        (Kind::PrometheusDemand, "\"120.25", "\"-1"),
    ];
    each(edits, |(kind, old, new)| refused(kind, Failure::Edited(old.into(), new.into()), Cause::Implausible)).await;
}

#[tokio::test]
async fn a_key_that_an_answer_repeats_is_not_quoted() {
    let echo = Failure::Edited("\"skus\":".into(), "\"skus\":\"fake-secret-0\",\"rest\":".into());
    refused(Kind::GcpPrices, echo, Cause::Malformed).await;
}
