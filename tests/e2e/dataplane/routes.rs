//! Route matching, rewrites, redirects, limits, session affinity and TCP services.

use super::requests::check;
use super::{Connection, EXTRA, Proxies, get, send};
use anyhow::{Context, Result, ensure};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use tidegate_e2e::until_value;

const SERVICES: &str = r#"
apiVersion: tidegate/v1
kind: Service
name: app
spec:
  listener: { LISTEN(front), maxHeaderSize: 4 KB, headersTimeout: 1s }
  domains: [app.test]
  routes:
    - { path: /exact, responseHeaderModifier: { set: [{ name: x-route, value: exact }] } }
    - { prefix: /m, methods: [PUT, DELETE], headers: [{ name: X-Beta, value: "1" }], responseHeaderModifier: { set: [{ name: x-route, value: beta }] } }
    - prefix: /edit
      requestHeaderModifier: { set: [{ name: x-a, value: "100%" }], add: [{ name: x-b, value: two }], remove: [x-c] }
      responseHeaderModifier: { add: [{ name: x-route, value: edit }], remove: [x-version] }
    - { prefix: /v1, urlRewrite: { hostname: inner.test, path: { replacePrefixMatch: / } } }
    - { prefix: /v2/, urlRewrite: { path: { replacePrefixMatch: /new } } }
    - { prefix: /whole, urlRewrite: { path: { replaceFullPath: /one } } }
    - { prefix: /old, requestRedirect: { path: { replacePrefixMatch: /new }, statusCode: 301 } }
    - { prefix: /away, requestRedirect: { scheme: https, hostname: other.test, port: 8443, path: { replaceFullPath: /there } } }
    - { prefix: /upload, maxBodySize: 8 B }
    - { prefix: /rpc, backendRef: { name: rpc } }
    - { prefix: /stream, timeout: none }
    - { prefix: / }
  healthCheck: { http: { path: /healthz }, CHECK }
  upstream: { circuitBreaker: { maxStreams: 1 }, ejection: { consecutiveFailures: 0 }, connectTimeout: 5s }
  classes: [{ name: eu, permitted: [DE], CLASS }]
  endpoints: [ENDPOINTS]
---
apiVersion: tidegate/v1
kind: Service
name: sticky
spec:
  listener: { LISTEN(front), maxHeaderSize: 4 KB, headersTimeout: 1s }
  domains: [sticky.test]
  routes: [{ prefix: / }]
  healthCheck: { http: { path: /healthz }, CHECK }
  upstream: { sessionAffinity: { cookie: Session, absoluteTimeout: 1h } }
  classes:
    - { name: eu, permitted: [DE], match: { header: { name: x-class, value: eu } }, CLASS }
    - { name: split, permitted: [anywhere], match: { header: { name: x-class, value: split } }, providerShareMax: 50 %, CLASS }
  endpoints: [ENDPOINTS]
---
apiVersion: tidegate/v1
kind: Service
name: raw
spec:
  listener: { LISTEN(raw), protocol: TCP }
  healthCheck: { tcp: {}, CHECK }
  classes: [{ name: all, permitted: [BE, DE], CLASS }]
  endpoints: [ENDPOINTS]
"#;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn routes_limits_affinity_and_tcp_work_alike() -> Result<()> {
    let Some(proxies) = Proxies::with(SERVICES, &[("front", "front"), ("raw", "raw")]).await? else { return Ok(()) };
    for (name, proxy) in proxies.at("front") {
        matching_and_rewriting(proxy).await.context(name)?;
        limits(proxy).await.context(name)?;
        affinity(proxy).await.context(name)?;
    }
    ensure!(proxies.germany.hits("/upload?large") == 0, "an oversized body reached the backend");
    let mut sessions = Vec::new();
    for (name, proxy) in proxies.at("raw") {
        let mut session = Connection::open(proxy).await?;
        check(
            &session.send(&get("/%7e/../a", "host: any")).await?,
            "200 country=BE target=/%7e/../a seen-x-forwarded-for=-",
        )
        .context(name)?;
        sessions.push((name, proxy, session));
    }
    proxies.apply(EXTRA, ("permitted: [BE, DE]", "permitted: [DE]"), &["--at-once"])?;
    for (name, proxy, mut session) in sessions {
        tokio::time::timeout(std::time::Duration::from_secs(10), async {
            while session.send(&get("/", "host: any")).await.is_ok() {}
        })
        .await
        .with_context(|| format!("{name} keeps a session to a forbidden country"))?;
        let country = || async { Ok(send(proxy, &get("/", "host: any")).await?.field("country")) };
        until_value("new sessions go to Germany", country, |country| country == "DE").await?;
    }
    Ok(())
}

async fn matching_and_rewriting(proxy: SocketAddr) -> Result<()> {
    for (line, headers, expected) in [
        ("GET /exact?a", "", "200 route=exact"),
        ("GET /exact/a", "", "200 route=-"),
        ("DELETE /m", "x-beta: 1\n", "200 route=beta"),
        ("DELETE /m", "x-beta: 2\n", "200 route=-"),
        ("GET /m", "x-beta: 1\n", "200 route=-"),
        (
            "GET /edit",
            "x-a: 0\nx-b: one\nx-c: 3\n",
            "200 seen-x-a=100% seen-x-b=one|two seen-x-c=- route=edit version=-",
        ),
        ("GET /v1/a?b", "", "200 target=/a?b seen-host=inner.test"),
        ("GET /v1?b", "", "200 target=/?b"),
        ("GET /v1../a", "", "200 target=/v1../a seen-host=app.test"),
        ("GET /v2/a", "", "200 target=/new/a"),
        ("GET /whole/a?b", "", "200 target=/one?b"),
        ("GET /rpc", "", "200 country=DE version=HTTP/2.0"),
    ] {
        check(&send(proxy, &format!("{line} HTTP/1.1\nhost: app.test\n{headers}\n")).await?, expected).context(line)?;
    }
    for (target, status, location) in
        [("/old/a?b", 301, "http://app.test:81/new/a?b"), ("/away/a?b", 302, "https://other.test:8443/there?b")]
    {
        let reply = send(proxy, &get(target, "host: app.test:81")).await?;
        ensure!(reply.status == status && reply.header("location") == location, "{target}: {reply:?}");
    }
    Ok(())
}

async fn limits(proxy: SocketAddr) -> Result<()> {
    for (target, rest, expected) in [
        ("/upload", "content-length: 8\n\n12345678", "200 length=8"),
        ("/upload?large", "content-length: 9\n\n123456789", "413"),
        ("/upload", "transfer-encoding: chunked\n\n4\n1234\n4\n5678\n0\n\n", "200 length=8"),
        ("/upload?large", "transfer-encoding: chunked\n\n4\n1234\n5\n56789\n0\n\n", "413"),
        ("/", &format!("cookie: {}\n\n", "a".repeat(5_000)), "431"),
        ("/", "x-unfinished: a", "408"),
    ] {
        let reply = send(proxy, &format!("POST {target} HTTP/1.1\nhost: app.test\n{rest}")).await.context(expected)?;
        check(&reply, expected).with_context(|| rest.chars().take(40).collect::<String>())?;
    }
    let mut open = Connection::open(proxy).await?;
    ensure!(open.send(&get("/stream", "host: app.test\nconnection: upgrade\nupgrade: websocket")).await?.status == 101);
    check(&send(proxy, &get("/stream", "host: app.test")).await?, "503").context("a second stream")?;
    check(&send(proxy, &get("/", "host: app.test")).await?, "200")
}

async fn affinity(proxy: SocketAddr) -> Result<()> {
    let request = async |headers: String| send(proxy, &get("/", &format!("host: sticky.test\n{headers}"))).await;
    let mut countries = BTreeSet::new();
    for _ in 0..40 {
        let first = request("x-class: split".to_owned()).await?;
        let set_cookie = first.header("set-cookie");
        let (cookie, attributes) = set_cookie.split_once("; ").with_context(|| format!("{first:?}"))?;
        ensure!(cookie.starts_with("Session=") && attributes == "Max-Age=3600; Path=/; HttpOnly", "{set_cookie}");
        let again = request(format!("x-class: split\ncookie: a=b; {cookie}")).await?;
        ensure!(again.field("country") == first.field("country") && again.header("set-cookie") == "-", "{again:?}");
        check(&request(format!("x-class: eu\ncookie: {cookie}")).await?, "200 country=DE")?;
        countries.insert(first.field("country"));
    }
    ensure!(countries.len() == 2, "all sessions went to {countries:?}");
    Ok(())
}
