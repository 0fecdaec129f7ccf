//! A listener trusts no hop and normalises paths, unless it says otherwise.

use super::requests::check;
use super::{EXTRA, Proxies, get, send};
use anyhow::{Context, Result, ensure};
use std::net::SocketAddr;
use tidegate_e2e::until_value;

/// The test's clients are not at the gateway's address.
const GUARDED: &str = "
apiVersion: tidegate/v1
kind: Service
name: guarded
spec:
  listener: { LISTEN(front), trustedHops: [192.0.2.1] }
  healthCheck: { http: { path: /healthz }, CHECK }
  classes: [{ name: eu, permitted: [DE], match: { header: { name: x-class, value: eu } }, clientCanSet: false }]
  endpoints: [ENDPOINTS]
";

const BUCKETS: &str = "
apiVersion: tidegate/v1
kind: Service
name: buckets
spec:
  listener: { LISTEN(s3), normalizePath: false }
  domains: [s3.test]
  routes: [{ prefix: / }]
  healthCheck: { http: { path: /healthz }, CHECK }
  classes: [{ name: eu, permitted: [DE], CLASS }]
  endpoints: [ENDPOINTS]
---
apiVersion: tidegate/v1
kind: Service
name: streams
spec:
  listener: { LISTEN(s3), normalizePath: false }
  domains: [h2.test]
  healthCheck: { http: { path: /healthz }, CHECK }
  upstream: { protocol: http2 }
  classes: [{ name: eu, permitted: [DE], CLASS }]
  endpoints: [ENDPOINTS]
";

const FORGED: &str =
    "x-real-ip: 10.0.0.1\nforwarded: for=10.0.0.1\nx-forwarded-host: a.test\nx-forwarded-for: 10.0.0.1";

async fn await_service(proxy: SocketAddr, host: &str) -> Result<()> {
    let status = || async { Ok(send(proxy, &get("/", &format!("host: {host}"))).await?.status) };
    until_value("the service answers", status, |status| status == 200).await
}

async fn forwarding_headers_are_removed(proxy: SocketAddr) -> Result<()> {
    let reply = send(proxy, &get("/", &format!("host: shop.test\nx-class: eu\n{FORGED}"))).await?;
    check(&reply, "200 country=DE seen-x-class=eu seen-x-real-ip=- seen-forwarded=- seen-x-forwarded-host=-")?;
    ensure!(!reply.field("seen-x-forwarded-for").contains("10.0.0.1"), "{reply:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn omitted_hops_trust_nobody_and_clients_set_only_the_classes_that_allow_it() -> Result<()> {
    let Some(mut proxies) = Proxies::with(GUARDED, &[("front", "front")]).await? else { return Ok(()) };
    for (name, proxy) in proxies.both() {
        forwarding_headers_are_removed(proxy).await.context(name)?;
    }
    for (name, proxy) in proxies.at("front") {
        await_service(proxy, "a.test").await.context(name)?;
        check(&send(proxy, &get("/", "host: a.test\nx-class: eu")).await?, "451").context(name)?;
    }
    let refusal = proxies.refused(EXTRA, (", trustedHops: [192.0.2.1]", ""), &[])?;
    ensure!(refusal.contains("listener `front` does not state `trustedHops`"), "{refusal}");

    // The stored documents must not be taken for those of an earlier release.
    let revision = proxies.testbed.status().await?.fleet;
    proxies.testbed.server.sigkill()?;
    proxies.testbed.restart_server()?;
    proxies.testbed.await_status("the server is back", |status| super::is_ready(&status)).await?;
    let status = proxies.testbed.status().await?;
    ensure!(status.fleet == revision && status.alarms.is_empty(), "{status:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn paths_are_forwarded_as_sent_only_by_a_listener_that_keeps_them() -> Result<()> {
    let Some(proxies) = Proxies::with(BUCKETS, &[("s3", "s3")]).await? else { return Ok(()) };
    for (name, proxy) in proxies.at("s3") {
        for host in ["s3.test", "h2.test"] {
            await_service(proxy, host).await.context(name)?;
            for path in ["/b/./x", "/b/a/./b", "/b/a/../b?x=./y", "/b/a//b", "/b/%7Ea%2e%2Fb", "/../b", "/b/.."] {
                let reply = send(proxy, &get(path, &format!("host: {host}"))).await?;
                ensure!(reply.field("target") == path, "{name} changed {host}{path}: {reply:?}");
            }
        }
        let absolute = send(proxy, &get("http://s3.test/b/a/../b", "host: s3.test")).await?;
        check(&absolute, "200 target=/b/a/../b").context(name)?;
    }
    for (name, proxy) in proxies.both() {
        check(&send(proxy, &get("/b/a/../b", "host: shop.test")).await?, "200 target=/b/b").context(name)?;
    }
    let refusal = proxies.refused(EXTRA, ("[{ prefix: / }]", "[{ prefix: /public }]"), &[])?;
    ensure!(refusal.contains("spec.listener.normalizePath"), "{refusal}");
    Ok(())
}
