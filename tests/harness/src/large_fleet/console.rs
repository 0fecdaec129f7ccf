//! The requests of a console that shows the overview. The intervals are those of `console/src/live.ts`.

use crate::server_api::ApiClient;
use anyhow::Result;
use futures::future::try_join_all;
use serde::de::IgnoredAny;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

const POLL_INTERVAL: Duration = Duration::from_secs(3);
const SLOW_POLL_INTERVAL: Duration = Duration::from_secs(15);
/// The frame and the traffic map each load the regions.
const POLLED: [&str; 11] = [
    "/v1/status?quick=true",
    "/v1/problems",
    "/v1/regions",
    "/v1/regions",
    "/v1/cells",
    "/v1/volumes",
    "/v1/dns",
    "/v1/readiness?local=true",
    "/v1/impact?recent=true&limit=1",
    "/v1/impact/history",
    "/v1/markers",
];
const SLOWLY_POLLED: [&str; 8] = [
    "/v1/clusters",
    "/v1/databases",
    "/v1/runs",
    "/v1/whoami",
    "/v1/sign-in",
    "/v1/servers",
    "/v1/services?limit=0",
    "/v1/services?limit=30",
];

/// Polls for `duration`. Fails at the first request that fails.
pub(super) async fn show_overview(api: &ApiClient, duration: Duration) -> Result<()> {
    let end = Instant::now() + duration;
    let often = POLLED.map(|path| poll(api, path, POLL_INTERVAL, end));
    let slowly = SLOWLY_POLLED.map(|path| poll(api, path, SLOW_POLL_INTERVAL, end));
    try_join_all(often.into_iter().chain(slowly)).await?;
    Ok(())
}

async fn poll(api: &ApiClient, path: &str, interval: Duration, end: Instant) -> Result<()> {
    while Instant::now() < end {
        api.get::<IgnoredAny>(path).await?;
        sleep_until(end.min(Instant::now() + interval)).await;
    }
    Ok(())
}
