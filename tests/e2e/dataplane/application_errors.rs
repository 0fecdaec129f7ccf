//! An application's own errors reach no more users and backends than they must.

use super::{Connection, EXTRA, Proxies, get, send};
use anyhow::{Result, ensure};
use std::time::Duration;
use tidegate_e2e::testbed::TIMEOUT;
use tidegate_e2e::until_value;
use tokio::io::AsyncReadExt;

const SERVICE: &str = r#"
apiVersion: tidegate/v1
kind: Service
name: app
spec:
  listener: { LISTEN(front) }
  routes: [{ prefix: /, retryStatuses: [503], retryBufferSize: 8 MB }]
  upstream: { sessionAffinity: { header: x-user } }
  healthCheck: { http: { path: /healthz }, CHECK }
  classes: [{ name: all, permitted: [anywhere] }]
  endpoints: [ENDPOINTS]
"#;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_listed_statuses_are_retried_and_none_moves_a_session() -> Result<()> {
    let Some(proxies) = Proxies::with(SERVICE, &[("front", "front")]).await? else { return Ok(()) };
    let bystander = get("/", "host: app\nx-user: anna");
    for (proxy, address) in proxies.at("front") {
        let home = send(address, &bystander).await?.field("country");
        for (status, tries) in [(500, 1), (503, 3)] {
            let target = format!("/status/{status}?{proxy}");
            for _ in 0..3 {
                ensure!(send(address, &get(&target, "host: app\nx-user: ben")).await?.status == status, "{proxy}");
            }
            let hits = proxies.germany.hits(&target) + proxies.belgium.hits(&target);
            ensure!(hits == 3 * tries, "{proxy}: {hits} tries for {status}");
            ensure!(
                send(address, &bystander).await?.field("country") == home,
                "{proxy} moved a session after {status}"
            );
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_upload_fails_over_within_its_retry_buffer() -> Result<()> {
    let service = SERVICE.replace("sessionAffinity: { header: x-user }", "ejection: { consecutiveFailures: 0 }");
    let Some(proxies) = Proxies::with(&service, &[("front", "front")]).await? else { return Ok(()) };
    let addresses = proxies.at("front");
    let serving = send(addresses[0].1, &get("/", "host: app")).await?.field("country");
    if serving == "DE" {
        drop(proxies.germany)
    } else {
        drop(proxies.belgium)
    }
    let body = "x".repeat(4_000_000);
    let upload = format!("POST /upload HTTP/1.1\nhost: app\ncontent-length: {}\n\n{body}", body.len());
    for (proxy, address) in addresses {
        let moved = |reply: super::Reply| reply.status == 200 && reply.field("country") != serving;
        let request = get("/", "host: app");
        until_value(proxy, || send(address, &request), moved).await?;
        for _ in 0..4 {
            let reply = send(address, &upload).await?;
            ensure!(reply.status == 200, "{proxy}: {reply:?}");
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_refusals_need_approval() -> Result<()> {
    let Some(proxies) = Proxies::with(SERVICE, &[("front", "front")]).await? else { return Ok(()) };
    let mut clients = tokio::task::JoinSet::new();
    for (_, address) in proxies.at("front") {
        clients.spawn(async move {
            let mut ticks = tokio::time::interval(std::time::Duration::from_millis(50));
            loop {
                ticks.tick().await;
                let _ = send(address, &get("/", "host: app")).await;
            }
        });
    }
    let change = ("retryStatuses: [503]", "urlRewrite: { path: { replaceFullPath: /status/403 } }");
    let error = proxies.refused(EXTRA, change, &[])?;
    ensure!(error.contains("with 4xx") && error.contains("--accept-refusals"), "{error}");
    proxies.apply(EXTRA, change, &["--accept-refusals"])?;
    let status = proxies.testbed.tidegate(&["status"])?;
    ensure!(status.contains("got 4xx"), "{status}");
    Ok(())
}

/// The two fleets have the same revision, so this fails wherever a server compares only that.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stating_a_timeout_of_15_seconds_is_a_change() -> Result<()> {
    let Some(proxies) = Proxies::with(super::defaults::SERVICE, &[("front", "front")]).await? else { return Ok(()) };
    proxies.apply(EXTRA, ("{ prefix: / }", "{ prefix: /, timeout: 15s }"), &["--at-once"])?;
    proxies.testbed.await_acks(2).await?;
    let cut = proxies.at("front").map(|(proxy, address)| async move {
        let mut events = Connection::open(address).await?;
        ensure!(events.send(&get("/slow/events", "host: app")).await?.status == 200);
        let ended =
            tokio::time::timeout(Duration::from_secs(15) + TIMEOUT, events.0.read_to_end(&mut Vec::new())).await;
        ensure!(ended.is_ok(), "{proxy} keeps the stream open");
        Ok(())
    });
    futures::future::try_join_all(cut).await.map(drop)
}
