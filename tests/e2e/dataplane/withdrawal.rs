//! Both proxies serve the health URLs, and recycle connections while their client group is drained.

use super::echo::Echo;
use super::{Connection, Proxies, get, send};
use anyhow::{Context, Result, ensure};
use axum::body::Body;
use axum::http::Request;
use http_body_util::BodyExt;
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::net::SocketAddr;
use tidegate_e2e::testbed::{LISTEN_IP, TIMEOUT};
use tidegate_e2e::{until, until_value};
use tokio::net::TcpStream;
use tokio::time::timeout;

const SERVICE: &str = r#"
apiVersion: tidegate/v1
kind: Service
name: store
spec:
  listener: { LISTEN(front), healthPort: PORT(health) }
  domains: [store.test]
  routes: [{ prefix: /, timeout: 20s, perTryTimeout: 10s }]
  healthCheck: { http: { path: /healthz }, CHECK }
  classes: [{ name: eu, permitted: [DE], CLASS }]
  endpoints: [ENDPOINTS]
"#;

const PRIVATE_GROUP: &str = "name: edge-de\nspec: { area: europe, jurisdiction: DE }";
const SERVE: &str = "/.tidegate/serve/store.gslb.test";

/// Replaces [`PRIVATE_GROUP`]. The second group is only an address that passes its probes, to take the name over.
fn public_groups(spare: SocketAddr) -> String {
    let spare_ip = spare.ip();
    let spare_port = spare.port();
    format!(
        "name: edge-de
spec: {{ area: europe, jurisdiction: DE, addresses: [{LISTEN_IP}], probe: {{ listener: front }} }}
---
apiVersion: tidegate/v1
kind: ClientGroup
name: spare
spec: {{ area: europe, jurisdiction: DE, addresses: [{spare_ip}], probe: {{ listener: front, port: {spare_port} }} }}
---
apiVersion: tidegate/v1
kind: DnsName
name: store.gslb.test
spec: {{ host: store.test, groups: [{{ edge-de: 1, spare: 1 }}] }}"
    )
}

/// Waits until `request` gets `status`, and its response does or does not close the connection.
async fn await_response(proxy: SocketAddr, request: &str, status: u16, closes: bool) -> Result<()> {
    let outcome = || async {
        let reply = send(proxy, request).await?;
        Ok((reply.status, reply.header("connection") == "close"))
    };
    let what = format!("{request:?} gets {status}, closing the connection: {closes}");
    until_value(&what, outcome, |outcome| outcome == (status, closes)).await
}

async fn health_urls_answer_for_any_host(proxy: SocketAddr) -> Result<()> {
    // The listener and its routes arrive separately. The first request waits for the listener. A service with a wildcard
    // domain answers it under the earlier routes too, so the second waits for the routes.
    await_response(proxy, "GET /.tidegate/alive HTTP/1.0\n\n", 200, true).await?;
    await_response(proxy, "GET / HTTP/1.0\n\n", 400, true).await?;
    for host in ["store.test", "eu.site.test", "192.0.2.10:443", "[2001:db8::1]"] {
        for (path, status) in [
            ("/.tidegate/alive", 200),
            ("/.tidegate/alive/edge-de?from=test", 200),
            ("/.tidegate/alive/spare", 404),
            ("/.tidegate/serve/unknown.test", 503),
        ] {
            let reply = send(proxy, &get(path, &format!("host: {host}"))).await?;
            ensure!(reply.status == status && reply.header("cache-control") == "no-store", "{host}{path}: {reply:?}");
        }
    }
    let url = format!("http://{proxy}/.tidegate/alive");
    ensure!(http2_response(proxy, Request::get(&url).body(Body::empty())?).await?.body == "edge-de\n");
    ensure!(http2_response(proxy, Request::head(&url).body(Body::empty())?).await?.body.is_empty());
    Ok(())
}

/// A successful response, and the connection on which it came.
struct Http2Response {
    body: bytes::Bytes,
    /// Ends when the connection does.
    connection: tokio::task::JoinHandle<hyper::Result<()>>,
    /// Dropping this would close the connection.
    _sender: hyper::client::conn::http2::SendRequest<Body>,
}

async fn http2_response(proxy: SocketAddr, request: Request<Body>) -> Result<Http2Response> {
    let socket = TokioIo::new(TcpStream::connect(proxy).await?);
    let (mut sender, connection) = hyper::client::conn::http2::handshake(TokioExecutor::new(), socket).await?;
    let connection = tokio::spawn(connection);
    let response = timeout(TIMEOUT, sender.send_request(request)).await??;
    ensure!(response.status() == 200, "{response:?}");
    let body = response.into_body().collect().await?.to_bytes();
    Ok(Http2Response { body, connection, _sender: sender })
}

async fn connections_are_recycled(proxy: SocketAddr) -> Result<()> {
    await_response(proxy, &get("/", "host: store.test"), 200, true).await?;
    await_response(proxy, &get(SERVE, "host: store.test"), 503, true).await?;
    ensure!(send(proxy, &get("/.tidegate/alive/edge-de", "host: store.test")).await?.status == 200);
    let mut response = http2_response(proxy, Request::get("http://store.test/slow").body(Body::empty())?).await?;
    timeout(TIMEOUT, &mut response.connection).await.context("no GOAWAY")???;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn drained_group_fails_its_health_url_and_recycles_connections_but_keeps_serving() -> Result<()> {
    let listeners = [("front", "front"), ("health", "front/health")];
    let Some(mut proxies) = Proxies::with(SERVICE, &listeners).await? else { return Ok(()) };
    let spare = Echo::start("DE", "127.0.71.2").await?;
    proxies.apply("places.yaml", (PRIVATE_GROUP, &public_groups(spare.address)), &["--at-once"])?;
    let serve = get(SERVE, "host: store.test");
    for (name, proxy) in [proxies.both(), proxies.at("front"), proxies.at("health")].concat() {
        health_urls_answer_for_any_host(proxy).await.with_context(|| format!("{name} at {proxy}"))?;
        await_response(proxy, &serve, 200, false).await.context(name)?;
    }
    for (name, proxy) in proxies.at("health") {
        ensure!(send(proxy, &get("/", "host: store.test")).await?.status == 404, "{name} forwards on the health port");
    }

    let drain = || async { proxies.testbed.tidegate(&["drain", "group:edge-de", "--reason", "a test"]) };
    until("the probers have seen the spare edge", TIMEOUT, drain).await?;
    for (name, proxy) in proxies.at("front") {
        connections_are_recycled(proxy).await.context(name)?;
    }
    for (name, proxy) in proxies.both() {
        await_response(proxy, &serve, 503, true).await.context(name)?;
        Connection::websocket(proxy, "eu").await.context(name)?;
    }

    proxies.testbed.tidegate(&["restore", "group:edge-de", "--reason", "a test"])?;
    for (name, proxy) in proxies.at("front") {
        await_response(proxy, &serve, 200, false).await.context(name)?;
    }
    proxies.testbed.stop_server().await?;
    for (name, proxy) in proxies.at("front") {
        ensure!(send(proxy, &serve).await?.status == 200, "{name} without a server");
    }
    ensure!(proxies.germany.hits(SERVE) + proxies.belgium.hits(SERVE) == 0, "a health check was forwarded");
    Ok(())
}
