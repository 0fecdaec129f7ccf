//! One endpoint fails requests while passing health checks. A real Envoy and our edge detect it, and only that endpoint
//! is removed.

use anyhow::{Context, Result, ensure};
use std::time::{Duration, Instant};
use tidegate_e2e::stand::PATIENCE;
use tidegate_e2e::{Load, Stand, until};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_lying_endpoint_is_left_and_its_place_stays() -> Result<()> {
    let stand = Stand::start().await?;
    let Some((_envoy, _)) = stand.envoy().await? else { return Ok(()) };
    let edge = stand.edge().await?;
    let loads = [Load::start(stand.at.listener)?, Load::start(edge.listener)?];
    let before = stand.splits().await?;
    until("every endpoint of the region serves", PATIENCE, || async {
        ensure!(stand.one.iter().all(|b| b.count() >= 50));
        Ok(())
    })
    .await?;
    stand.one[0].lie();
    let began = Instant::now();
    until("the endpoint is detected and removed", PATIENCE, || async {
        let found = stand.verdict("endpoint", "shop-a-0").await?;
        ensure!(found == "down" || found == "degraded", "{found}");
        let status = stand.status().await?;
        ensure!(status.edges == 2 && status.edges_acked == 2, "{status:?}");
        Ok(())
    })
    .await
    .with_context(|| stand.server.printed())?;
    let took = began.elapsed();
    let count = stand.one[0].count();
    let sibling = stand.one[1].count();
    until("its sibling carries on", PATIENCE, || async {
        ensure!(stand.one[1].count() >= sibling + 200);
        Ok(())
    })
    .await?;
    // Allow for requests in flight when the last edge applied the assignment.
    ensure!(stand.one[0].count() <= count + 5, "{} requests after it was removed", stand.one[0].count() - count);
    ensure!(stand.splits().await?.splits == before.splits, "the region lost weight");
    ensure!(stand.verdict("region", "one/a").await? == "healthy");
    let told = stand.tidegate(&["verdicts", "--all"])?;
    ensure!(told.contains("endpoint shop-a-0 is"), "{told}");
    for load in loads {
        let (sent, failed) = load.end().await?;
        eprintln!("removed after {} ms; {failed} of {sent} GETs failed", took.as_millis());
        ensure!(failed * 100 <= sent, "{failed} of {sent} failed");
    }
    ensure!(took < Duration::from_secs(10), "{took:?}");
    stand.records_hold()
}
