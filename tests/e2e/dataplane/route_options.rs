//! CORS, query matches, idle timeouts, weights with affinity, and encoded paths on a service with path classes.

use super::requests::check;
use super::selectors::{jwks, token};
use super::{Connection, Proxies, Reply, get, send};
use anyhow::{Context, Result, ensure};
use serde_json::json;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use tidegate_e2e::testbed::TIMEOUT;
use tidegate_identity::ca::generate_key;
use tokio::io::AsyncReadExt;
use tokio::time::timeout;

/// `api` refuses a request without a token, because its classes share no strictest one. The backends of `rpc` speak
/// HTTP/2, which shows which backend served a request.
const SERVICES: &str = r#"
apiVersion: tidegate/v1
kind: Service
name: api
spec:
  listener: { LISTEN(front), trustedHops: [127.0.0.0/8] }
  domains: [api.test]
  routes:
    - prefix: /beta
      methods: [PUT]
      headers: [{ name: x-beta, value: "1" }]
      cors: { allowOrigins: ["*"], allowMethods: ["*"], allowHeaders: ["*"] }
    - prefix: /api
      cors:
        allowOrigins: ["https://app.test", "https://*.preview.test", "capacitor://localhost"]
        allowMethods: [PUT, DELETE]
        allowHeaders: [authorization]
        exposeHeaders: [x-country]
        allowCredentials: true
        maxAge: 60
    - { prefix: / }
  healthCheck: { http: { path: /healthz }, CHECK }
  jwt: { issuer: "https://id.test", audiences: [app], jwks: JWKS }
  classes:
    - { name: fr, permitted: [DE, FR], match: { jwtClaim: { name: "https://id.test/region", value: fr } }, CLASS }
    - { name: be, permitted: [BE, DE], match: { jwtClaim: { name: "https://id.test/region", value: be } }, CLASS }
  endpoints: [ENDPOINTS]
---
apiVersion: tidegate/v1
kind: Service
name: app
spec:
  listener: { LISTEN(front), trustedHops: [127.0.0.0/8] }
  domains: [app.test]
  routes:
    - { prefix: /find, queryParams: [{ name: q, value: "a%20b" }], responseHeaderModifier: { set: [{ name: x-route, value: query }] } }
    - { prefix: /once, timeout: none, idleTimeout: 300ms, retries: 0 }
    - { prefix: /upload, idleTimeout: 300ms }
    - { prefix: /stream, timeout: none, idleTimeout: 300ms }
    - { prefix: /shared, backendRefs: [{ name: app }, { name: rpc }] }
    - { prefix: / }
  healthCheck: { http: { path: /healthz }, CHECK }
  upstream: { sessionAffinity: { cookie: Session } }
  classes: [{ name: eu, permitted: [DE], CLASS }]
  endpoints: [ENDPOINTS]
---
apiVersion: tidegate/v1
kind: Service
name: files
spec:
  listener: { LISTEN(front), trustedHops: [127.0.0.0/8] }
  domains: [files.test]
  routes: [{ prefix: / }]
  healthCheck: { http: { path: /healthz }, CHECK }
  unmatched: open
  classes:
    - { name: eu, permitted: [DE], match: { pathPrefix: /eu }, CLASS }
    - { name: open, permitted: [anywhere], match: { pathPrefix: /open }, CLASS }
  endpoints: [ENDPOINTS]
"#;

const APP: &str = "https://app.test";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cors_queries_idle_timeouts_sessions_and_encoded_paths_work_alike() -> Result<()> {
    let key = generate_key()?;
    let services = SERVICES.replace("JWKS", &jwks(&key).to_string());
    let Some(proxies) = Proxies::with_stored(&services, &[("front", "front")]).await? else { return Ok(()) };
    let valid_token = token(&key, &json!("fr"), &json!({}));
    for (name, proxy) in proxies.at("front") {
        preflights(proxy).await.context(name)?;
        cors_responses(proxy, &valid_token).await.context(name)?;
        queries_and_paths(proxy).await.context(name)?;
        idle_timeouts(proxy).await.context(name)?;
        sessions(proxy).await.context(name)?;
    }
    for target in ["/api/preflight", "/beta/preflight"] {
        ensure!(proxies.germany.hits(target) + proxies.belgium.hits(target) == 0, "{target} reached a backend");
    }
    Ok(())
}

/// The status, `Vary` and the CORS headers of a response, without `access-control-` in their names.
fn cors_summary(reply: &Reply) -> String {
    let mut parts = vec![reply.status.to_string(), format!("vary={}", reply.header("vary"))];
    for name in ["allow-origin", "allow-credentials", "expose-headers", "allow-methods", "allow-headers", "max-age"] {
        let value = reply.header(&format!("access-control-{name}"));
        if value != "-" {
            parts.push(format!("{name}={value}"));
        }
    }
    parts.join(" ")
}

/// The summary of a response of `/api` to an allowed origin.
fn granted(status: u16, origin: &str) -> String {
    format!("{status} vary=Origin allow-origin={origin} allow-credentials=true expose-headers=x-country")
}

async fn preflights(proxy: SocketAddr) -> Result<()> {
    let listed = |origin: &str| {
        format!("{} allow-methods=PUT, DELETE allow-headers=authorization max-age=60", granted(200, origin))
    };
    let repeated = format!("200 vary=Origin allow-origin={APP} allow-methods=PUT allow-headers=x-beta max-age=5");
    let denied = || "200 vary=Origin".to_owned();
    let unanswered = || "451 vary=-".to_owned();
    for (target, origin, method, expected) in [
        ("/api/preflight", APP, "PUT", listed(APP)),
        ("/api/preflight", "https://a.b.preview.test", "PUT", listed("https://a.b.preview.test")),
        ("/api/preflight", "https://preview.test", "PUT", denied()),
        ("/api/preflight", "https://app.test.other.test", "PUT", denied()),
        ("/api/preflight", "null", "PUT", denied()),
        ("/api/preflight", "capacitor://localhost", "PUT", listed("capacitor://localhost")),
        ("/api/preflight", "http://localhost", "PUT", denied()),
        ("/beta/preflight", APP, "PUT", repeated),
        ("/beta/preflight", APP, "DELETE", unanswered()),
        ("/other", APP, "PUT", unanswered()),
    ] {
        let announced = format!("access-control-request-method: {method}\naccess-control-request-headers: x-beta");
        let request = format!("OPTIONS {target} HTTP/1.1\nhost: api.test\norigin: {origin}\n{announced}\n\n");
        let summary = cors_summary(&send(proxy, &request).await?);
        ensure!(summary == expected, "preflight for {method} {target} from {origin}: {summary}");
    }
    Ok(())
}

async fn cors_responses(proxy: SocketAddr, valid_token: &str) -> Result<()> {
    let bearer = format!("authorization: Bearer {valid_token}");
    for (target, headers, expected) in [
        ("/api", format!("origin: {APP}\n{bearer}"), granted(200, APP)),
        ("/api", format!("origin: {APP}\nauthorization: Bearer nonsense"), granted(401, APP)),
        ("/api", format!("origin: {APP}"), granted(451, APP)),
        ("/api", format!("origin: https://other.test\n{bearer}"), "200 vary=Origin".to_owned()),
        ("/api", format!("origin: {APP}\norigin: {APP}\n{bearer}"), "200 vary=Origin".to_owned()),
        ("/api", bearer.clone(), "200 vary=Origin".to_owned()),
        ("/other", format!("origin: {APP}\n{bearer}"), "200 vary=-".to_owned()),
    ] {
        let summary = cors_summary(&send(proxy, &get(target, &format!("host: api.test\n{headers}"))).await?);
        ensure!(summary == expected, "{target} with {headers}: {summary}");
    }
    Ok(())
}

async fn queries_and_paths(proxy: SocketAddr) -> Result<()> {
    for (host, target, expected) in [
        ("app", "/find?q=a%20b", "200 route=query"),
        ("app", "/find?x&q=a%20b&q=c", "200 route=query"),
        ("app", "/find?q=c&q=a%20b", "200 route=-"),
        ("app", "/find?q=a+b", "200 route=-"),
        ("app", "/find?%71=a%20b", "200 route=-"),
        ("app", "/find", "200 route=-"),
        ("files", "/eu/files/50%25.pdf", "200 country=DE target=/eu/files/50%25.pdf"),
        ("files", "/eu/a%2Fb;c//d%2520e", "200 country=DE target=/eu/a%2Fb;c//d%2520e"),
        ("files", "/europe%2Fa", "200 target=/europe%2Fa"),
        ("files", "/open/..%2Feu", "400"),
        ("files", "/open/%252e%252E/eu", "400"),
        ("files", "/open/%2525%2532e./eu", "400"),
        ("files", "/%%36%35u/a", "400"),
        ("files", "/e%2575/a", "400"),
    ] {
        check(&send(proxy, &get(target, &format!("host: {host}.test"))).await?, expected).context(target)?;
    }
    Ok(())
}

async fn idle_timeouts(proxy: SocketAddr) -> Result<()> {
    check(&send(proxy, &get("/once", "host: app.test")).await?, "504").context("a silent backend")?;
    let stalled_upload = "POST /upload HTTP/1.1\nhost: app.test\ncontent-length: 9\n\n1234";
    check(&send(proxy, stalled_upload).await?, "408").context("a stalled upload")?;
    let mut socket = Connection::open(proxy).await?;
    let opened = socket.send(&get("/stream", "host: app.test\nconnection: upgrade\nupgrade: websocket")).await?;
    ensure!(opened.status == 101, "{opened:?}");
    let read = timeout(TIMEOUT, socket.0.read_u8()).await.context("an idle WebSocket stays open")?;
    ensure!(read.is_err(), "an idle WebSocket got data");
    Ok(())
}

async fn sessions(proxy: SocketAddr) -> Result<()> {
    for (scheme, is_secure) in [("https", true), ("http", false)] {
        let reply = send(proxy, &get("/", &format!("host: app.test\nx-forwarded-proto: {scheme}"))).await?;
        let cookie = reply.header("set-cookie");
        ensure!(cookie.starts_with("Session=") && cookie.contains("; Secure;") == is_secure, "{scheme}: {cookie}");
    }
    let mut backends = BTreeSet::new();
    for session in 0..30 {
        let request = get("/shared", &format!("host: app.test\ncookie: Session=user-{session}"));
        let mut own_backends = BTreeSet::new();
        for _ in 0..3 {
            let reply = send(proxy, &request).await?;
            check(&reply, "200 country=DE")?;
            own_backends.insert(reply.field("version"));
        }
        ensure!(own_backends.len() == 1, "session {session} changed its backend");
        backends.extend(own_backends);
    }
    ensure!(backends.len() == 2, "all sessions went to {backends:?}");
    Ok(())
}
