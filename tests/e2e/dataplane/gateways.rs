//! Other proxies in front of Tidegate's and behind them.

use super::{Proxies, get, send};
use anyhow::{Result, ensure};

const SERVICE: &str = r#"
apiVersion: tidegate/v1
kind: Service
name: app
spec:
  listener:
    { LISTEN(front), trustedHops: [127.0.0.0/8, 203.0.113.0/24], chainedHops: true, addresses: { deny: [192.0.2.9/32] } }
  healthCheck: { http: { path: /healthz }, CHECK }
  classes: [{ name: all, permitted: [anywhere] }]
  endpoints: [ENDPOINTS]
"#;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_is_found_behind_chained_hops() -> Result<()> {
    let Some(proxies) = Proxies::with(SERVICE, &[("front", "front")]).await? else { return Ok(()) };
    let padded = format!("{}192.0.2.9, 203.0.113.1", "192.0.2.1, ".repeat(30));
    for (proxy, address) in proxies.at("front") {
        for (entries, status) in [
            ("192.0.2.1, 203.0.113.1", 200),
            ("192.0.2.9, 203.0.113.1, 203.0.113.2:80", 403),
            ("192.0.2.9, 192.0.2.1, 203.0.113.1", 200),
            ("192.0.2.1, 192.0.2.9", 403),
            ("192.0.2.9, ::ffff:203.0.113.1", 403),
            ("unknown, 203.0.113.1", 403),
            ("203.0.113.1", 200),
            (&padded, 403),
        ] {
            let reply = send(address, &get("/", &format!("host: app\nx-forwarded-for: {entries}"))).await?;
            ensure!(reply.status == status, "{proxy}, {entries}: {reply:?}");
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn forwarding_loop_ends() -> Result<()> {
    let Some(proxies) = Proxies::with(SERVICE, &[("front", "front")]).await? else { return Ok(()) };
    for (proxy, address) in proxies.at("front") {
        let mut marks = send(address, &get("/", "host: app")).await?.field("seen-cdn-loop");
        ensure!(marks == "tidegate-app", "{proxy}: {marks}");
        for _ in 1..8 {
            let reply = send(address, &get("/", &format!("host: app\ncdn-loop: {marks}"))).await?;
            ensure!(reply.status == 200, "{proxy}: {reply:?}");
            ensure!(reply.field("seen-cdn-loop").contains("tidegate-app"), "{proxy}: {reply:?}");
            marks.push_str(", tidegate-app");
        }
        let separate_lines = "\ncdn-loop: tidegate-app".repeat(8);
        for headers in [format!("host: app\ncdn-loop: {marks}"), format!("host: app{separate_lines}")] {
            let reply = send(address, &get("/", &headers)).await?;
            ensure!(reply.status == 508 && reply.field("tidegate-refusal") == "loop", "{proxy}: {reply:?}");
            ensure!(reply.header("x-envoy-ratelimited") == "true", "{proxy}: {reply:?}");
        }
    }
    Ok(())
}
