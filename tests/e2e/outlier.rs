//! One endpoint fails requests while passing health checks. A real Envoy and our edge detect it, and only that endpoint
//! is removed.

use anyhow::{Context, Result, ensure};
use std::time::Instant;
use tidegate_e2e::testbed::TIMEOUT;
use tidegate_e2e::{Testbed, record_time, until, until_true};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failing_endpoint_is_removed_and_its_region_keeps_weight() -> Result<()> {
    let testbed = Testbed::start().await?;
    let Some((_proxies, loads)) = testbed.proxies_under_load().await? else { return Ok(()) };
    let before = testbed.splits().await?;
    // The server ignores errors for 5 s after an endpoint becomes healthy. Each gets about 100 requests a second.
    until_true("every endpoint of the region serves", || testbed.one.iter().all(|b| b.count() >= 600)).await?;
    testbed.one[0].fail_requests();
    let began = Instant::now();
    until("the endpoint is detected and removed", TIMEOUT, || async {
        let found = testbed.verdict("endpoint", "shop-a-0").await?;
        ensure!(found == "down" || found == "degraded", "{found}");
        let status = testbed.status().await?;
        ensure!(status.edges == 2 && status.edges_acked == 2, "{status:?}");
        Ok(())
    })
    .await
    .with_context(|| testbed.server.printed())?;
    record_time("endpoint-failing.removed_ms", began.elapsed());
    let count = testbed.one[0].count();
    let sibling = testbed.one[1].count();
    until_true("the other endpoint keeps serving", || testbed.one[1].count() >= sibling + 200).await?;
    // Allow for requests in flight when the last edge applied the assignment.
    ensure!(testbed.one[0].count() <= count + 5, "{} requests after it was removed", testbed.one[0].count() - count);
    ensure!(testbed.splits().await?.splits == before.splits, "the region lost weight");
    ensure!(testbed.verdict("region", "one/a").await? == "healthy");
    let verdicts = testbed.tidegate(&["verdicts", "--all"])?;
    ensure!(verdicts.contains("endpoint shop-a-0 is"), "{verdicts}");
    for load in loads {
        let (sent, failed) = load.end().await?;
        eprintln!("{failed} of {sent} GETs failed");
        ensure!(failed * 100 <= sent, "{failed} of {sent} failed");
    }
    testbed.verify_records()
}
