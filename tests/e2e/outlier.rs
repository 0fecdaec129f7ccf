//! An endpoint or a region fails requests while passing health checks. A real Envoy and our edge detect it, and only
//! what fails is left.

use anyhow::{Context, Result, ensure};
use std::fs;
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use tidegate_e2e::testbed::{TIMEOUT, client};
use tidegate_e2e::{Load, Testbed, record_time, until, until_true};

/// The server follows a verdict of `edge-proxy` after 30 s, or after two minutes if a busy machine slows every probe.
const LASTING_VERDICT_TIMEOUT: Duration = Duration::from_secs(240);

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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_envoy_leaves_an_endpoint_that_answers_500_at_once() -> Result<()> {
    let testbed = Testbed::start().await?;
    let Some((_envoy, _)) = testbed.envoy().await? else { return Ok(()) };
    writes_leave_the_broken_endpoint(&testbed, testbed.at.listener).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_edge_proxy_leaves_an_endpoint_that_answers_500_at_once() -> Result<()> {
    let testbed = Testbed::start().await?;
    let edge = testbed.edge().await?;
    writes_leave_the_broken_endpoint(&testbed, edge.listener).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_envoy_leaves_a_region_that_fails_every_write() -> Result<()> {
    let testbed = Testbed::start().await?;
    let Some((_envoy, _)) = testbed.envoy().await? else { return Ok(()) };
    let _loads = writes_to_first_region(&testbed, testbed.at.listener).await?;
    testbed.one.iter().for_each(|backend| backend.fail_requests_with(500));
    await_no_share(&testbed).await?;
    testbed.verify_records()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_edge_proxy_detours_failing_writes_and_then_the_weights_follow() -> Result<()> {
    let testbed = Testbed::start().await?;
    let edge = testbed.edge().await?;
    let loads = writes_to_first_region(&testbed, edge.listener).await?;
    testbed.one.iter().for_each(|backend| backend.fail_requests_with(500));
    until("the detour is explained", TIMEOUT, || async {
        let explanation = testbed.tidegate(&["explain", "service", "shop"])?;
        ensure!(explanation.contains("because proxies found writes failing"), "{explanation}");
        Ok(())
    })
    .await?;
    await_no_share(&testbed).await?;
    for load in loads {
        let (sent, failed) = load.end().await?;
        ensure!(failed * 20 <= sent, "{failed} of {sent} failed");
    }
    testbed.verify_records()
}

/// The clients give up before the route's timeout, so Envoy counts no error.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hang_behind_envoy_shows_in_status_and_moves_the_weights() -> Result<()> {
    let testbed = with_default_timeouts().await?;
    let Some((_envoy, _)) = testbed.envoy().await? else { return Ok(()) };
    let _loads = writes_to_first_region(&testbed, testbed.at.listener).await?;
    ensure!(testbed.status().await?.failing.is_empty());
    testbed.one.iter().for_each(|backend| backend.delay_requests(600_000));
    testbed.await_status("the service is failing", |status| !status.failing.is_empty()).await?;
    await_no_share(&testbed).await?;
    testbed.verify_records()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn removed_endpoint_returns_when_its_sibling_hangs() -> Result<()> {
    let testbed = with_default_timeouts().await?;
    let Some((_envoy, _)) = testbed.envoy().await? else { return Ok(()) };
    let _loads = remove_broken_endpoint(&testbed, testbed.at.listener).await?;
    let (recovered, hung) = (&testbed.one[0], &testbed.one[1]);
    recovered.serve_requests();
    hung.delay_requests(600_000);
    let (served, received) = (recovered.count(), hung.count());
    until_true("the recovered endpoint serves", || recovered.count() > served).await?;
    // The clients send four requests a second while they hang, and the removal would last for a minute.
    ensure!(hung.count() - received < 100, "{} requests hung", hung.count() - received);
    testbed.verify_records()
}

async fn with_default_timeouts() -> Result<Testbed> {
    let testbed = Testbed::edited(false, None, |dir, _| {
        let file = dir.join("service.yaml");
        let text = fs::read_to_string(&file)?;
        let timeouts = ", timeout: 2s, perTryTimeout: 250ms, retries: 2";
        ensure!(text.contains(timeouts), "{text}");
        Ok(fs::write(&file, text.replace(timeouts, ""))?)
    })
    .await?;
    testbed.await_healthy().await?;
    Ok(testbed)
}

async fn await_no_share(testbed: &Testbed) -> Result<()> {
    until("the first region has no share", LASTING_VERDICT_TIMEOUT, || async {
        let share = testbed.share("one/a").await?;
        ensure!(share == 0, "it has {share}");
        Ok(())
    })
    .await
}

/// Starts four clients that write and give up after a second. Returns once every endpoint of the first region serves them.
async fn writes_to_first_region(testbed: &Testbed, listener: SocketAddr) -> Result<Vec<Load>> {
    let write = || -> Result<Load> {
        let request =
            client()?.post(format!("http://{listener}/x")).header("host", "shop.test").header("x-class", "eu");
        Ok(Load::repeat(request.timeout(Duration::from_secs(1)), Duration::from_millis(50)))
    };
    let loads = (0..4).map(|_| write()).collect::<Result<Vec<Load>>>()?;
    until_true("every endpoint of the region serves", || testbed.one.iter().all(|b| b.count() >= 100)).await?;
    Ok(loads)
}

async fn writes_leave_the_broken_endpoint(testbed: &Testbed, listener: SocketAddr) -> Result<()> {
    let before = testbed.splits().await?;
    let _loads = remove_broken_endpoint(testbed, listener).await?;
    until("the server has a verdict too", LASTING_VERDICT_TIMEOUT, || async {
        ensure!(testbed.verdict("endpoint", "shop-a-0").await? == "degraded");
        Ok(())
    })
    .await?;
    ensure!(testbed.splits().await?.splits == before.splits, "the region lost weight");
    testbed.verify_records()
}

/// Breaks the first endpoint under a load of writes, and waits until it gets none. Returns that load.
///
/// Writes are not retried, so every one that reaches it fails for its user. Its sibling takes longer, which makes the broken
/// one the least loaded.
async fn remove_broken_endpoint(testbed: &Testbed, listener: SocketAddr) -> Result<Vec<Load>> {
    let (broken, sibling) = (&testbed.one[0], &testbed.one[1]);
    testbed.one.iter().for_each(|backend| backend.delay_requests(50));
    let loads = writes_to_first_region(testbed, listener).await?;
    broken.fail_requests_with(500);
    until("the sibling serves a hundred writes in a row", TIMEOUT, || async {
        let (failed, served) = (broken.count(), sibling.count());
        until_true("the sibling serves", || sibling.count() >= served + 100).await?;
        ensure!(broken.count() == failed, "{} more writes failed", broken.count() - failed);
        Ok(())
    })
    .await
    .with_context(|| testbed.server.printed())?;
    Ok(loads)
}
