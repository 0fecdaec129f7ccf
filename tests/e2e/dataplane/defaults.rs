//! What both proxies do for a service that sets nothing but its listener.

use super::{Connection, Proxies, get, send};
use anyhow::{Context, Result, ensure};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

pub(super) const SERVICE: &str = r#"
apiVersion: tidegate/v1
kind: Service
name: app
spec:
  listener: { LISTEN(front), trustedHops: [127.0.0.0/8] }
  upstream: { idleTimeout: 5min }
  routes:
    - { prefix: /limited, timeout: 2s, maxBodySize: 1 KB }
    - { prefix: / }
  healthCheck: { http: { path: /healthz }, CHECK }
  classes: [{ name: all, permitted: [anywhere] }]
  endpoints: [ENDPOINTS]
"#;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ordinary_requests_need_no_setting() -> Result<()> {
    let Some(proxies) = Proxies::with(SERVICE, &[("front", "front")]).await? else { return Ok(()) };
    for (proxy, address) in proxies.at("front") {
        let broken_page = format!("/status/500?{proxy}");
        ensure!(send(address, &get(&broken_page, "host: app")).await?.status == 500);
        let runs = proxies.germany.hits(&broken_page) + proxies.belgium.hits(&broken_page);
        ensure!(runs == 1, "{proxy}: the page ran {runs} times");
        websockets_outlast_their_route(address).await.context(proxy)?;
        for scheme in ["NTLM", "negotiate"] {
            signed_in_connection_stays_private(address, scheme).await.with_context(|| format!("{proxy}: {scheme}"))?;
        }
    }
    direct_client_stays_signed_in(proxies.edge.listener).await
}

async fn websockets_outlast_their_route(proxy: SocketAddr) -> Result<()> {
    let mut sockets = Vec::new();
    for path in ["/", "/limited"] {
        let mut socket = Connection::open(proxy).await?;
        let reply = socket.send(&get(path, "host: app\nconnection: upgrade\nupgrade: websocket")).await?;
        ensure!(reply.status == 101, "{path}: {reply:?}");
        sockets.push(socket);
    }
    // The route's timeout must have passed, and no event shows that.
    tokio::time::sleep(Duration::from_millis(2_200)).await;
    for mut socket in sockets {
        socket.ping().await?;
    }
    let oversized = get("/limited", "host: app\nupgrade: websocket\ncontent-length: 2000") + &"x".repeat(2_000);
    ensure!(send(proxy, &oversized).await?.status == 413, "`Upgrade` alone lifts the body limit");
    Ok(())
}

/// The backend names the connection on which each request arrived.
async fn signed_in_connection_stays_private(proxy: SocketAddr, scheme: &str) -> Result<()> {
    let credentials = format!("authorization: {scheme} TlRMTVNTUAAB");
    let from = |client: &str, header: &str| get("/", &format!("host: app\nx-forwarded-for: {client}\n{header}"));
    let mut gateway = Connection::open(proxy).await?;
    let signed_in = gateway.send(&from("192.0.2.1", &credentials)).await?.field("connection");
    let second_step = gateway.send(&from("192.0.2.1", &credentials)).await?.field("connection");
    ensure!(signed_in != "-" && signed_in == second_step, "the handshake used {signed_in} and {second_step}");
    let mut others = BTreeSet::new();
    // Two users may share one address.
    for header in ["accept: */*", &format!("authorization: {scheme}x")] {
        others.insert(gateway.send(&from("192.0.2.1", header)).await?.field("connection"));
    }
    for header in ["accept: */*", &credentials] {
        // Envoy has a pool for each of its threads.
        for _ in 0..16 {
            others.insert(send(proxy, &from("192.0.2.1", header)).await?.field("connection"));
        }
        others.insert(gateway.send(&from("192.0.2.2", header)).await?.field("connection"));
    }
    ensure!(!others.contains(&signed_in), "another client was served on {signed_in}");
    let mut shared = BTreeSet::new();
    for client in 1..=8 {
        shared.insert(
            gateway
                .send(&from(&format!("198.51.100.{client}"), "authorization: Basic eDp5"))
                .await?
                .field("connection"),
        );
    }
    ensure!(shared.len() < 8, "other clients no longer share connections");
    Ok(())
}

/// This listener trusts no hop, so only a request's headers show a gateway.
async fn direct_client_stays_signed_in(edge: SocketAddr) -> Result<()> {
    let with = |header: &str| get("/", &format!("host: shop.test\n{header}"));
    let mut client = Connection::open(edge).await?;
    // The backend's connection is closed after 1.5 s without use, which a busy machine can take.
    for _ in 0..20 {
        let signed_in = client.send(&with("authorization: NTLM TlRMTVNTUAAB")).await?.field("connection");
        ensure!(client.send(&with("via: 1.1 gateway")).await?.field("connection") != signed_in);
        if client.send(&with("accept: */*")).await?.field("connection") == signed_in {
            return Ok(());
        }
    }
    anyhow::bail!("the client must sign in again for each request")
}
