//! Both proxies apply address lists and rates, and `edge-proxy` also limits a client's connections.
//!
//! Clients get their addresses from a PROXY protocol header or from a trusted hop. No test depends on how fast it runs: a
//! bucket regains one request a second, so a loop of requests empties it.

use super::http_evidence::logged;
use super::refused_load::refusals_are_not_load;
use super::{Connection, Proxies, Reply, get};
use anyhow::{Context, Result, bail, ensure};
use serde_json::json;
use std::net::SocketAddr;
use tidegate_e2e::testbed::LISTEN_IP;
use tidegate_e2e::until_value;

const SERVICES: &str = r#"
apiVersion: tidegate/v1
kind: Service
name: limited
spec:
  listener:
    { LISTEN(front), healthPort: PORT(health), proxyProtocol: { from: [127.0.0.0/8] }, trustedHops: [192.0.2.1/32],
      clientLimits: { requests: { perSecond: 1, burst: 5 }, connections: 20 },
      addresses: { allow: [10.0.0.0/8, 192.0.2.1/32, "2001:db8::/32"], deny: [10.1.0.0/16] } }
  domains: [limited.test, slow.limited.test]
  routes:
    - { prefix: /stream, timeout: none, perTryTimeout: none, retries: 0 }
    - { prefix: /a, timeout: 20s, perTryTimeout: 10s }
    - { prefix: /, timeout: 20s, perTryTimeout: 10s }
  healthCheck: { http: { path: /healthz }, CHECK }
  classes:
    - { name: eu, permitted: [DE], match: { host: limited.test }, CLASS }
    - { name: slow, permitted: [DE], match: { host: slow.limited.test }, rateLimit: { perSecond: 1, burst: 5 }, CLASS }
  endpoints: [ENDPOINTS]
---
apiVersion: tidegate/v1
kind: Service
name: relayed
spec:
  listener:
    { LISTEN(tcp), protocol: TCP, accessLog: LOG_FILE, proxyProtocol: { from: [127.0.0.0/8] },
      addresses: { allow: [10.0.0.0/8], deny: [10.1.0.0/16] } }
  healthCheck: { tcp: {}, CHECK }
  classes: [{ name: eu, permitted: [DE], CLASS }]
  endpoints: [ENDPOINTS]
"#;

pub(super) const HOP: &str = "192.0.2.1";
pub(super) const HOST: &str = "host: limited.test";
const CONNECTIONS_MAX: usize = 20;
/// The requests after which a bucket of five must be empty.
const FLOOD: usize = 200;

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lists_and_limits_refuse_only_their_own_clients() -> Result<()> {
    let listeners = [("front", "front"), ("health", "front/health"), ("tcp", "tcp")];
    let directory = tempfile::tempdir()?;
    let log = directory.path().join("access.log");
    let services = SERVICES.replace("LOG_FILE", &log.to_string_lossy());
    let Some(proxies) = Proxies::with(&services, &listeners).await? else { return Ok(()) };
    for (name, proxy) in proxies.at("front") {
        address_lists(&proxies, proxy).await.with_context(|| format!("{name}: address lists"))?;
        client_rate(proxy).await.with_context(|| format!("{name}: client rate"))?;
        class_rate(proxy).await.with_context(|| format!("{name}: class rate"))?;
        refusals_are_not_load(&proxies.testbed, proxy).await.with_context(|| format!("{name}: reported load"))?;
    }
    for (name, proxy) in proxies.at("tcp") {
        tcp_lists(proxy).await.with_context(|| format!("{name}: TCP"))?;
    }
    let refusal = json!({ "client": "10.1.0.1", "reason": "address" });
    logged(&log, &refusal).await.context("edge-proxy: a refused TCP connection")?;
    let [_, (_, edge)] = proxies.at("front");
    client_connections(edge).await.context("edge-proxy: connections")?;
    health_urls(&proxies).await
}

/// Connects through a load balancer, as the client at `address`.
pub(super) async fn connect(proxy: SocketAddr, address: &str) -> Result<Connection> {
    let addresses =
        if address.contains(':') { format!("TCP6 {address} ::1") } else { format!("TCP4 {address} 127.0.0.1") };
    let mut connection = Connection::open(proxy).await?;
    connection.write(&format!("PROXY {addresses} 40000 80\n")).await?;
    Ok(connection)
}

pub(super) async fn send_from(proxy: SocketAddr, address: &str, request: &str) -> Result<Reply> {
    connect(proxy, address).await?.send(request).await
}

fn forwarded_for(client: &str) -> String {
    get("/", &format!("{HOST}\nx-forwarded-for: {client}"))
}

/// The status and the reason, such as `403 address` or `200 -`.
pub(super) fn outcome(reply: &Reply) -> String {
    format!("{} {}", reply.status, reply.field("tidegate-refusal"))
}

/// Sends the request of each step until one is refused for `reason`. Returns how many passed.
async fn flood(proxy: SocketAddr, reason: &str, step: impl Fn(usize) -> (String, String)) -> Result<usize> {
    for passed in 0..FLOOD {
        let (address, request) = step(passed);
        let reply = send_from(proxy, &address, &request).await?;
        if reply.status != 200 {
            ensure!(outcome(&reply) == format!("429 {reason}") && reply.header("retry-after") == "1", "{reply:?}");
            return Ok(passed);
        }
    }
    bail!("none of {FLOOD} requests was refused")
}

async fn address_lists(proxies: &Proxies, proxy: SocketAddr) -> Result<()> {
    for (client, expected) in [
        ("10.0.0.1", "200 -"),
        ("::ffff:10.0.0.2", "200 -"),
        ("2001:db8::1", "200 -"),
        ("10.1.0.1", "403 address"),
        ("::ffff:10.1.0.1", "403 address"),
        ("198.51.100.1", "403 address"),
        ("2001:db9::1", "403 address"),
    ] {
        let direct = send_from(proxy, client, &get("/", HOST)).await?;
        ensure!(outcome(&direct) == expected, "{client}: {direct:?}");
        let forwarded = send_from(proxy, HOP, &forwarded_for(client)).await?;
        ensure!(outcome(&forwarded) == expected, "{client} through a hop: {forwarded:?}");
    }
    // The hop itself is allowed, so none of these may be taken for its own request.
    for (entries, expected) in [
        ("10.1.0.1, 10.0.0.3:4711", "200 -"),
        ("[2001:db8:2::1]:4711", "200 -"),
        ("10.1.0.1:4711", "403 address"),
        ("[2001:db9::1]:4711", "403 address"),
        ("[2001:db9::1]", "403 address"),
        ("é, 10.1.0.1", "403 address"),
        ("10.0.0.3, unknown", "403 address"),
        ("10.0.0.3,", "403 address"),
        ("", "403 address"),
    ] {
        let reply = send_from(proxy, HOP, &forwarded_for(entries)).await?;
        ensure!(outcome(&reply) == expected, "`{entries}` through a hop: {reply:?}");
    }
    let own = send_from(proxy, HOP, &get("/", HOST)).await?;
    ensure!(own.status == 200, "the hop's own request: {own:?}");
    let claimed = send_from(proxy, "10.1.0.1", &forwarded_for("10.0.0.1")).await?;
    ensure!(outcome(&claimed) == "403 address", "a client that is no hop named its address: {claimed:?}");
    // The group has no public address yet, so this path belongs to the backend.
    let private = send_from(proxy, "10.1.0.1", &get("/.tidegate/alive", HOST)).await?;
    ensure!(private.status == 403 && proxies.germany.hits("/.tidegate/alive") == 0, "{private:?}");
    Ok(())
}

async fn client_rate(proxy: SocketAddr) -> Result<()> {
    let direct = |address: String| (address, get("/", HOST));
    let passed = flood(proxy, "client-rate", |_| direct("::ffff:10.2.0.1".to_owned())).await?;
    ensure!(passed >= 5, "only {passed} requests of the burst passed");
    flood(proxy, "client-rate", |i| direct(format!("2001:db8:0:1::{i}"))).await.context("one IPv6 network")?;
    flood(proxy, "client-rate", |_| (HOP.to_owned(), forwarded_for("10.2.0.2"))).await.context("through a hop")?;
    for i in 1..20 {
        for (address, request) in [
            direct(format!("::ffff:10.3.0.{i}")),
            direct(format!("2001:db8:1:{i}::1")),
            (HOP.to_owned(), forwarded_for(&format!("10.4.0.{i}"))),
        ] {
            let reply = send_from(proxy, &address, &request).await?;
            ensure!(reply.status == 200, "another client, {address}: {reply:?}");
        }
    }
    Ok(())
}

async fn class_rate(proxy: SocketAddr) -> Result<()> {
    let step = |i: usize| (format!("10.5.0.{i}"), get(["/a", "/"][i % 2], "host: slow.limited.test"));
    let passed = flood(proxy, "class-rate", step).await?;
    ensure!(passed >= 5, "only {passed} requests of the burst passed");
    let other = send_from(proxy, "10.5.1.1", &get("/", HOST)).await?;
    ensure!(other.status == 200, "another class: {other:?}");
    Ok(())
}

async fn tcp_lists(proxy: SocketAddr) -> Result<()> {
    for (client, is_served) in
        [("10.0.0.1", true), ("::ffff:10.0.0.1", true), ("10.1.0.1", false), ("198.51.100.1", false), ("::1", false)]
    {
        let reply = send_from(proxy, client, &get("/", HOST)).await;
        ensure!(reply.is_ok() == is_served, "{client}: {reply:?}");
    }
    Ok(())
}

/// Opens connections that the edge has counted, because it has responded on each.
async fn hold(edge: SocketAddr, address: &str, count: usize) -> Result<Vec<Connection>> {
    let mut held = Vec::new();
    for _ in 0..count {
        let mut connection = connect(edge, address).await?;
        let reply = connection.send(&forwarded_for("10.6.0.9")).await?;
        ensure!(outcome(&reply) != "429 client-connections", "connection {} of {address}", held.len());
        held.push(connection);
    }
    Ok(held)
}

async fn client_connections(edge: SocketAddr) -> Result<()> {
    let held = hold(edge, "10.6.0.1", CONNECTIONS_MAX).await?;
    let excess = send_from(edge, "10.6.0.1", &get("/", HOST)).await?;
    ensure!(outcome(&excess) == "429 client-connections", "{excess:?}");
    hold(edge, "10.6.0.2", 1).await?;
    hold(edge, HOP, 2 * CONNECTIONS_MAX).await?;
    drop(held);
    let status = || async { Ok(send_from(edge, "10.6.0.1", &get("/", HOST)).await?.status) };
    until_value("closed connections no longer count", status, |status| status == 200).await?;
    Ok(())
}

/// The probers' addresses are not on the allow list either.
async fn health_urls(proxies: &Proxies) -> Result<()> {
    let private = "name: edge-de\nspec: { area: europe, jurisdiction: DE }";
    let public = format!(
        "name: edge-de\nspec: {{ area: europe, jurisdiction: DE, addresses: [{LISTEN_IP}], probe: {{ listener: front }} }}"
    );
    // A canary would be rolled back, because the traffic of the earlier checks has just stopped.
    proxies.apply("places.yaml", (private, &public), &["--at-once"])?;
    let request = get("/.tidegate/alive", HOST);
    for (name, proxy) in proxies.at("front") {
        let status = || async { Ok(send_from(proxy, "10.1.0.1", &request).await?.status) };
        until_value(&format!("{name} answers a denied client's health check"), status, |status| status == 200).await?;
        for _ in 0..20 {
            let reply = send_from(proxy, "10.7.0.1", &request).await?;
            ensure!(reply.status == 200, "{name}: a health check was refused: {reply:?}");
        }
    }
    let [_, (_, edge)] = proxies.at("front");
    let _held = hold(edge, "10.7.0.2", CONNECTIONS_MAX).await?;
    let reply = send_from(edge, "10.7.0.2", &request).await?;
    ensure!(reply.status == 200, "edge-proxy: a health check beyond the connection limit: {reply:?}");
    Ok(())
}
