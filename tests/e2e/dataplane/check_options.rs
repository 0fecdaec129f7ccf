//! Probers and both proxies send a health check's headers, and probers use its port and expected statuses.

use super::{Proxies, get, send};
use anyhow::{Context, Result};
use axum::Router;
use axum::http::{HeaderMap, StatusCode};
use std::net::{Ipv4Addr, SocketAddr};
use tidegate_e2e::testbed::LISTEN_IP;
use tidegate_e2e::until_value;
use tidegate_proto::backend_check;
use tokio::net::TcpListener;

/// The fleet becomes ready only if both checks pass.
const SERVICES: &str = "
apiVersion: tidegate/v1
kind: Service
name: keyed
spec:
  listener: { LISTEN(front) }
  domains: [keyed.test]
  healthCheck: { http: { path: /up, OPTIONS }, CHECK }
  classes: [{ name: eu, permitted: [DE], CLASS }]
  endpoints: [{ region: one/a, host: 127.0.0.1, port: BACKEND }]
---
apiVersion: tidegate/v1
kind: Service
name: managed
spec:
  listener: { LISTEN(front) }
  domains: [managed.test]
  healthCheck: { http: { path: /up, port: BACKEND, OPTIONS }, CHECK }
  classes: [{ name: eu, permitted: [DE], CLASS }]
  endpoints: [{ region: one/a, host: 127.0.0.1, port: SERVING }]
";
const OPTIONS: &str = "httpHeaders: [{ name: X-Key, value: 100% right }], expectedStatuses: [302]";
const PRIVATE_GROUP: &str = "name: edge-de\nspec: { area: europe, jurisdiction: DE }";

/// Redirects a request that has the key, and never answers any other.
async fn backend() -> Result<SocketAddr> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    let address = listener.local_addr()?;
    let router = Router::new().fallback(|headers: HeaderMap| async move {
        if headers.get("x-key").is_none_or(|key| key != "100% right") {
            std::future::pending::<()>().await;
        }
        StatusCode::FOUND
    });
    tokio::spawn(async move { axum::serve(listener, router).await });
    Ok(address)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn checks_pass_only_with_their_port_headers_and_statuses() -> Result<()> {
    let backend = backend().await?;
    // It closes each connection without an answer.
    let serving = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    let services = SERVICES
        .replace("OPTIONS", OPTIONS)
        .replace("BACKEND", &backend.port().to_string())
        .replace("SERVING", &serving.local_addr()?.port().to_string());
    tokio::spawn(async move { while serving.accept().await.is_ok() {} });
    let Some(proxies) = Proxies::with(&services, &[("front", "front")]).await? else { return Ok(()) };

    let name = |service: &str| {
        let spec = format!("{{ host: {service}.test, groups: [{{ edge-de: 1 }}] }}");
        format!("\n---\napiVersion: tidegate/v1\nkind: DnsName\nname: {service}.gslb.test\nspec: {spec}")
    };
    let public = format!("DE, addresses: [{LISTEN_IP}], probe: {{ listener: front }}");
    let documents = [PRIVATE_GROUP.replace("DE", &public), name("keyed"), name("managed")].concat();
    proxies.apply("places.yaml", (PRIVATE_GROUP, &documents), &["--at-once"])?;
    for (name, proxy) in proxies.at("front") {
        for service in ["keyed", "managed"] {
            let request =
                get(&format!("{}/{service}.gslb.test", backend_check::PATH), &format!("host: {service}.test"));
            let results = || async { Ok(send(proxy, &request).await?.header(backend_check::HEADER)) };
            let all_pass = |header: String| header.contains("=1") && !header.contains("=0");
            until_value(&format!("the backend checks of {service} pass"), results, all_pass).await.context(name)?;
        }
    }
    Ok(())
}
