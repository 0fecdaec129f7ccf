//! One case for each behaviour that Gateway API's core conformance tests of `HTTPRoute` check with traffic.
//!
//! Here a listener is a Gateway, a `Service` is an `HTTPRoute`, and a configuration file is a namespace. Routes are
//! tried in order, so they are written in Gateway API's order of precedence. Its `PathPrefix` is a `path` and a `prefix`.

use super::certificates::Authority;
use super::requests::check;
use super::{Connection, Proxies, get, send, with_files};
use anyhow::{Context, Result, ensure};
use std::net::SocketAddr;
use tokio::net::TcpStream;

/// `TAG(name)` makes a route add `x-route: name`. The service `rpc` is in another file, and its backends speak HTTP/2.
const SERVICES: &str = r#"
apiVersion: tidegate/v1
kind: Service
name: main
spec:
  listener: LISTENER
  domains: [main.test]
  routes:
    - { path: /red, TAG(red) }
    - { path: /docs/guide/start, TAG(start) }
    - { path: /docs, TAG(docs) }
    - { prefix: /docs/guide/, TAG(guide) }
    - { prefix: /docs/, TAG(docs) }
    - { prefix: /team, headers: [{ name: Tier, value: gold }, { name: zone, value: north }], TAG(both) }
    - { prefix: /team, headers: [{ name: Tier, value: gold }], TAG(gold) }
    - { prefix: /team, headers: [{ name: zone, value: south }], TAG(south) }
    - prefix: /edit
      requestHeaderModifier: { set: [{ name: X-Set, value: new }], add: [{ name: x-add, value: two }], remove: [X-Drop] }
    - { prefix: /moved, requestRedirect: { hostname: elsewhere.example } }
    - { prefix: /gone, requestRedirect: { hostname: elsewhere.example, statusCode: 301 } }
    - { prefix: /granted, backendRef: { name: rpc } }
    - { prefix: /named, backendRef: { name: wildcard } }
    - { prefix: /split, backendRefs: [{ name: main, weight: 3 }, { name: rpc, weight: 1 }] }
    - { prefix: /zero, backendRefs: [{ name: main, weight: 0 }, { name: rpc }] }
    - { prefix: /, headers: [{ name: edition, value: docs }], TAG(docs) }
  healthCheck: { http: { path: /healthz }, CHECK }
  classes: [{ name: eu, permitted: [DE], CLASS }]
  endpoints: [ENDPOINTS]
---
apiVersion: tidegate/v1
kind: Service
name: wildcard
spec:
  listener: { LISTEN(second) }
  domains: ["*.zone.test", main.test]
  routes: [{ prefix: /, TAG(wildcard) }]
  healthCheck: { http: { path: /healthz }, CHECK }
  classes: [{ name: eu, permitted: [DE], CLASS }]
  endpoints: [ENDPOINTS]
---
apiVersion: tidegate/v1
kind: Service
name: specific
spec:
  listener: { LISTEN(second) }
  domains: [one.zone.test, two.test]
  routes: [{ prefix: /own, TAG(specific) }, { prefix: /, backendRef: { name: rpc }, TAG(passed) }]
  healthCheck: { http: { path: /healthz }, CHECK }
  classes: [{ name: eu, permitted: [DE], CLASS }]
  endpoints: [ENDPOINTS]
---
apiVersion: tidegate/v1
kind: Service
name: secure
spec:
  listener: { LISTEN(secure), tls: { certificates: [PAIR(secure)] } }
  domains: [secure.test]
  routes: [{ prefix: /, TAG(secure) }]
  healthCheck: { http: { path: /healthz }, CHECK }
  upstream: { sessionAffinity: { cookie: Session } }
  classes: [{ name: eu, permitted: [DE], CLASS }]
  endpoints: [ENDPOINTS]
"#;

/// The behaviour, a path, the headers besides `host: main.test`, and the expected result.
const ON_FIRST_LISTENER: &[(&str, &str, &str, &str)] = &[
    ("a route from another namespace attaches", "/red", "", "200 route=red"),
    ("exact paths", "/red?a", "", "200 route=red"),
    ("exact paths", "/red/", "", "404"),
    ("exact paths", "/Red", "", "404"),
    ("exact paths", "/redder", "", "404"),
    ("prefix or header", "/docs", "", "200 route=docs"),
    ("prefix or header", "/docs/", "", "200 route=docs"),
    ("prefix or header", "/docsets", "", "404"),
    ("prefix or header", "/old/docs/", "", "404"),
    ("prefix or header", "/any", "edition: docs", "200 route=docs"),
    ("order of paths", "/docs/guide/start", "", "200 route=start"),
    ("order of paths", "/docs/guide/start/more", "", "200 route=guide"),
    ("order of paths", "/docs/other", "", "200 route=docs"),
    ("headers", "/team", "TIER: gold", "200 route=gold"),
    ("headers", "/team", "tier: gold\nzone: north", "200 route=both"),
    ("headers", "/team", "tier: gold\nzone: south", "200 route=gold"),
    ("headers", "/team", "zone: south", "200 route=south"),
    ("headers", "/team", "tier: Gold\nzone: north", "404"),
    ("header edits", "/edit", "", "200 seen-x-set=new seen-x-add=two"),
    ("header edits", "/edit", "x-set: a\nX-Add: one\nx-drop: a", "200 seen-x-set=new seen-x-add=one|two seen-x-drop=-"),
    ("a backend in another namespace", "/granted", "", "200 version=HTTP/2.0"),
    ("backends with listed addresses", "/named", "", "200 country=DE version=HTTP/1.1"),
];

/// The behaviour, a host, a path, and the expected result.
const ON_SECOND_LISTENER: &[(&str, &str, &str, &str)] = &[
    ("one route and one backend", "a.zone.test", "/", "200 country=DE target=/"),
    ("several gateways", "main.test", "/red", "200 route=wildcard"),
    ("hosts of listeners", "one.zone.test", "/own", "200 route=specific"),
    ("hosts of listeners", "a.b.zone.test", "/own", "200 route=wildcard"),
    ("hosts of listeners", "unknown.test", "/", "404"),
    ("intersection of hosts", "one.zone.test:8080", "/own", "200 route=specific"),
    ("intersection of hosts", "a.one.zone.test", "/own", "200 route=wildcard"),
    ("intersection of hosts", "zone.test", "/own", "404"),
    ("matches across routes", "two.test", "/own", "200 route=specific version=HTTP/1.1"),
    ("matches across routes", "two.test", "/other", "200 route=passed version=HTTP/2.0"),
];

fn with_tags(documents: &str) -> String {
    let mut parts = documents.split("TAG(");
    let mut expanded = parts.next().unwrap_or_default().to_owned();
    for (tag, rest) in parts.filter_map(|part| part.split_once(')')) {
        expanded += &format!("responseHeaderModifier: {{ set: [{{ name: x-route, value: {tag} }}] }}{rest}");
    }
    expanded
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn both_proxies_have_the_core_traffic_behaviour_of_gateway_api() -> Result<()> {
    let ca = Authority::new()?;
    ca.issue("secure", &["secure.test"])?;
    let services = with_files(&with_tags(SERVICES), &ca);
    let Some(proxies) = Proxies::with(&services, &[("second", "second"), ("secure", "secure")]).await? else {
        return Ok(());
    };
    for (name, proxy) in proxies.both() {
        for (behaviour, path, headers, expected) in ON_FIRST_LISTENER {
            let reply = send(proxy, &get(path, format!("host: main.test\n{headers}").trim_end())).await?;
            check(&reply, expected).with_context(|| format!("{name}, {behaviour}: {path} {headers:?}"))?;
        }
        redirects(proxy).await.with_context(|| format!("{name}, redirects"))?;
        weights(proxy).await.with_context(|| format!("{name}, weights"))?;
    }
    for (name, proxy) in proxies.at("second") {
        for (behaviour, host, path, expected) in ON_SECOND_LISTENER {
            let reply = send(proxy, &get(path, &format!("host: {host}"))).await?;
            check(&reply, expected).with_context(|| format!("{name}, {behaviour}: {host}{path}"))?;
        }
    }
    for (name, proxy) in proxies.at("secure") {
        https(&ca, proxy).await.with_context(|| format!("{name}, an HTTPS listener"))?;
    }
    Ok(())
}

async fn redirects(proxy: SocketAddr) -> Result<()> {
    for (host, target, status, location) in [
        ("main.test", "/moved/a?b", 302, "http://elsewhere.example/moved/a?b"),
        ("main.test:8080", "/gone", 301, "http://elsewhere.example:8080/gone"),
    ] {
        let reply = send(proxy, &get(target, &format!("host: {host}"))).await?;
        ensure!(reply.status == status && reply.header("location") == location, "{host}{target}: {reply:?}");
    }
    Ok(())
}

/// How many of `count` requests reach the service `rpc`.
async fn served_by_rpc(proxy: SocketAddr, path: &str, count: usize) -> Result<usize> {
    let mut connection = Connection::open(proxy).await?;
    let mut served = 0;
    for _ in 0..count {
        let reply = connection.send(&get(path, "host: main.test")).await?;
        check(&reply, "200 country=DE")?;
        served += usize::from(reply.field("version") == "HTTP/2.0");
    }
    Ok(served)
}

async fn weights(proxy: SocketAddr) -> Result<()> {
    // The standard deviation is under 9, and equal shares would give 200.
    let served = served_by_rpc(proxy, "/split", 400).await?;
    ensure!(served.abs_diff(100) < 50, "a quarter of 400 requests was {served}");
    ensure!(served_by_rpc(proxy, "/zero", 30).await? == 30, "a backend with weight 0 got a request");
    Ok(())
}

async fn https(ca: &Authority, proxy: SocketAddr) -> Result<()> {
    let socket = TcpStream::connect(proxy).await?;
    let stream = ca.connector(None, "http/1.1")?.connect("secure.test".try_into()?, socket).await?;
    let mut connection = Connection::over(stream);
    let reply = connection.send(&get("/", "host: secure.test")).await?;
    check(&reply, "200 route=secure seen-x-forwarded-proto=https")?;
    ensure!(reply.header("set-cookie").ends_with("; Path=/; Secure; HttpOnly"), "{reply:?}");
    check(&connection.send(&get("/", "host: unknown.test")).await?, "404")
}
