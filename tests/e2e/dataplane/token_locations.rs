//! Tokens in a header, cookie or query parameter, with nested and array claims, on WebSockets and in redirects.

use super::certificates::Authority;
use super::{Proxies, get, send, with_files};
use anyhow::{Result, ensure};
use base64::Engine;
use jsonwebtoken::{Algorithm, EncodingKey, Header};
use rcgen::KeyPair;
use serde_json::{Value, json};
use std::net::SocketAddr;
use tidegate_e2e::until_value;
use tidegate_identity::ca::generate_key;

/// `app` takes tokens from everywhere, and `api` only from the header. `safe` has a redirect from plain HTTP.
const SERVICES: &str = r#"
apiVersion: tidegate/v1
kind: Service
name: app
spec:
  listener: { LISTEN(front) }
  domains: [app.test]
  routes:
    - { prefix: /stream, timeout: none, perTryTimeout: none, retries: 0 }
    - { prefix: /old, requestRedirect: { path: { replaceFullPath: /new } } }
    - { prefix: /, maxBodySize: 1 KiB }
  healthCheck: { http: { path: /healthz }, CHECK }
  jwt:
    issuer: "https://id.test"
    jwks: JWKS
    from: { cookie: session, queryParam: access_token }
    allowedOrigins: ["https://page.test", "https://*.pages.test"]
  classes:
    - { name: wide, permitted: [BE, DE], match: { jwtClaim: { path: [org, regions], contains: wide } }, CLASS }
    - { name: west, permitted: [DE, FR], match: { jwtClaim: { path: [org, regions], contains: west } }, CLASS }
    - { name: de, permitted: [DE], match: { jwtClaim: { path: [org, regions], contains: de } }, CLASS }
  endpoints: [ENDPOINTS]
---
apiVersion: tidegate/v1
kind: Service
name: api
spec:
  listener: { LISTEN(plain) }
  domains: [api.test]
  routes:
    - { prefix: /stream, timeout: none, perTryTimeout: none, retries: 0 }
    - { prefix: /, maxBodySize: 1 KiB }
  healthCheck: { http: { path: /healthz }, CHECK }
  jwt: { issuer: "https://id.test", jwks: JWKS }
  classes: [{ name: de, permitted: [DE], match: { jwtClaim: { name: region, value: de } }, CLASS }]
  endpoints: [ENDPOINTS]
---
apiVersion: tidegate/v1
kind: Service
name: safe
spec:
  listener: { LISTEN(secure), tls: { certificates: [PAIR(safe)], redirectPort: PORT(redirect) } }
  domains: [safe.test]
  routes: [{ prefix: / }]
  healthCheck: { http: { path: /healthz }, CHECK }
  jwt: { issuer: "https://id.test", jwks: JWKS, from: { queryParam: access_token } }
  classes: [{ name: de, permitted: [DE], match: { jwtClaim: { name: region, value: de } }, CLASS }]
  endpoints: [ENDPOINTS]
"#;

/// A target, headers, and the expected status and country. `<a b>` means a token with these values, and
/// `WEBSOCKET` for the headers of an upgrade.
type Case = (&'static str, &'static str, &'static str);

const APP_CASES: &[Case] = &[
    ("/", "authorization: Bearer <wide>", "200 BE"),
    ("/", "cookie: a=b; session=<wide>", "200 BE"),
    ("/", "cookie: a=b\ncookie: session=\"<wide>\"", "200 BE"),
    ("/?a=1&access_token=<wide>", "accept: */*", "200 BE"),
    ("/?access%5Ftoken=<wide>", "accept: */*", "200 BE"),
    ("/", "cookie: old-session=a; a=session", "200 DE"),
    // Several values or tokens
    ("/", "cookie: session=<other wide>", "200 BE"),
    ("/", "cookie: session=<wide de>", "200 DE"),
    ("/", "cookie: session=<wide west>", "451 -"),
    ("/", "cookie: session=<wide west de>", "200 DE"),
    ("/", "authorization: Bearer <wide>\ncookie: session=<de>", "200 DE"),
    ("/?access_token=<west>", "cookie: session=<wide>", "451 -"),
    ("/", "authorization: Bearer <wide>\ncookie: session=<other>", "451 -"),
    ("/", "authorization: Basic YTpi\ncookie: session=<wide>", "451 -"),
    ("/", "authorization: Basic YTpi\nauthorization: Bearer <de>\ncookie: session=<wide>", "451 -"),
    // Tokens that are invalid, or that only a backend would read
    ("/", "authorization: Bearer <wide>\ncookie: session=a.b.c", "401 -"),
    ("/?access_token=", "cookie: session=<wide>", "401 -"),
    ("/", "cookie: session=<wide>; session=<de>", "401 -"),
    ("/", "cookie: session=<wide>\ncookie: session=<de>", "401 -"),
    ("/", "cookie: a=b,session=<de>", "401 -"),
    ("/", "cookie: Session=<de>", "401 -"),
    ("/?access_token=<wide>&access_token=<de>", "accept: */*", "401 -"),
    ("/?a=1;access_token=<de>", "accept: */*", "401 -"),
    // WebSockets
    ("/stream", "WEBSOCKET\nauthorization: Bearer <wide>", "101"),
    ("/stream?access_token=<wide>", "WEBSOCKET\norigin: https://other.test", "101"),
    ("/stream", "WEBSOCKET\ncookie: session=<de>\norigin: https://page.test", "101"),
    ("/stream", "WEBSOCKET\ncookie: session=<de>\norigin: https://a.pages.test", "101"),
    ("/stream", "WEBSOCKET\ncookie: session=<de>\norigin: http://a.pages.test", "403 -"),
    ("/stream", "WEBSOCKET\ncookie: session=<de>\norigin: https://other-pages.test", "403 -"),
    ("/stream", "WEBSOCKET\ncookie: session=<de>\norigin: https://other.test/.pages.test", "403 -"),
    ("/stream", "WEBSOCKET\ncookie: session=<de>\norigin: null\norigin: https://page.test", "403 -"),
    ("/stream", "WEBSOCKET\ncookie: session=<de>", "403 -"),
    ("/", "WEBSOCKET\nauthorization: Bearer <de>", "101"),
    ("/", "WEBSOCKET\nauthorization: Bearer a.b.c", "401 -"),
];

const API_CASES: &[Case] = &[
    ("/stream", "WEBSOCKET\nauthorization: Bearer <de>", "101"),
    ("/stream", "WEBSOCKET\nauthorization: Bearer <other>", "451 -"),
    ("/stream", "WEBSOCKET\nauthorization: Bearer a.b.c", "401 -"),
    ("/", "WEBSOCKET\nauthorization: Bearer <de>", "101"),
    ("/", "WEBSOCKET\nauthorization: Bearer a.b.c", "401 -"),
];

/// The key, after one that must be skipped.
fn jwks(key: &KeyPair) -> Value {
    let encode = |bytes: &[u8]| base64::engine::general_purpose::URL_SAFE_NO_PAD.encode(bytes);
    let (x, y) = key.public_key_raw()[1..].split_at(32);
    let unusable = json!({ "kty": "EC", "crv": "P-521", "alg": "ES512", "x": "AQAB", "y": "AQAB" });
    json!({ "keys": [unusable, { "kty": "EC", "crv": "P-256", "x": encode(x), "y": encode(y) }] })
}

/// Replaces the placeholders of a [`Case`].
fn expand(text: &str, key: &KeyPair) -> Result<String> {
    let mut text = text.replace("WEBSOCKET", "connection: upgrade\nupgrade: websocket");
    while let (Some(start), Some(end)) = (text.find('<'), text.find('>')) {
        let values: Vec<&str> = text[start + 1..end].split(' ').collect();
        let claims = json!({ "iss": "https://id.test", "region": values[0], "org": { "regions": values } });
        let private_key = EncodingKey::from_ec_der(key.serialized_der());
        let token = jsonwebtoken::encode(&Header::new(Algorithm::ES256), &claims, &private_key)?;
        text.replace_range(start..=end, &token);
    }
    Ok(text)
}

/// A line for each case that fails.
async fn failures(proxy: SocketAddr, host: &str, cases: &[Case], key: &KeyPair) -> Result<Vec<String>> {
    let mut failed = Vec::new();
    for (target, headers, expected) in cases {
        let reply = send(proxy, &expand(&get(target, &format!("host: {host}\n{headers}")), key)?).await?;
        if !format!("{} {}", reply.status, reply.field("country")).starts_with(expected) {
            failed.push(format!("{host} {target} {headers:?}: expected {expected}, got {reply:?}"));
        }
    }
    // The body limit applies although the class depends on the token, and does not hide a refusal.
    for (value, length, expected) in [("de", 9, 200), ("de", 2_000, 413), ("other", 9, 451)] {
        let head = format!("POST / HTTP/1.1\nhost: {host}\nauthorization: Bearer <{value}>\ncontent-length: {length}");
        let reply = send(proxy, &expand(&format!("{head}\n\n{}", "a".repeat(length)), key)?).await?;
        if reply.status != expected {
            failed.push(format!("{host} {value} with {length} bytes: expected {expected}, got {reply:?}"));
        }
    }
    Ok(failed)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_token_is_verified_and_the_strictest_class_wins() -> Result<()> {
    let key = generate_key()?;
    let ca = Authority::new()?;
    ca.issue("safe", &["safe.test"])?;
    let services = with_files(SERVICES, &ca).replace("JWKS", &jwks(&key).to_string());
    let listeners = [("front", "front"), ("plain", "plain"), ("secure", "secure"), ("redirect", "secure/redirect")];
    let Some(proxies) = Proxies::with(&services, &listeners).await? else { return Ok(()) };
    for (name, proxy) in proxies.at("front") {
        let wide = expand(&get("/", "host: app.test\nauthorization: Bearer <wide>"), &key)?;
        let country = || async { Ok(send(proxy, &wide).await?.field("country")) };
        until_value(&format!("{name} sends the wide class to Belgium"), country, |country| country == "BE").await?;
        let failed = failures(proxy, "app.test", APP_CASES, &key).await?;
        ensure!(failed.is_empty(), "{name}:\n{}", failed.join("\n"));
        for (target, end) in [("/old?a=1", "/new?a=1"), ("/old?a=1&access%5Ftoken=<de>", "/new")] {
            let reply = send(proxy, &expand(&get(target, "host: app.test"), &key)?).await?;
            ensure!(reply.header("location").ends_with(end), "{name} {target}: {reply:?}");
        }
    }
    for (name, proxy) in proxies.at("plain") {
        let failed = failures(proxy, "api.test", API_CASES, &key).await?;
        ensure!(failed.is_empty(), "{name}:\n{}", failed.join("\n"));
    }
    for (name, proxy) in proxies.at("redirect") {
        for (target, end) in [("/a?b=1", "/a?b=1"), ("/a?b=1&access_token=c", "/a"), ("/a?access%5Ftoken=c", "/a")] {
            let reply = send(proxy, &get(target, "host: safe.test")).await?;
            ensure!(reply.status == 308 && reply.header("location").ends_with(end), "{name} {target}: {reply:?}");
        }
        let reply = send(proxy, "POST /a?access_token=c HTTP/1.1\nhost: safe.test\ncontent-length: 0\n\n").await?;
        ensure!(reply.status == 451, "{name} redirects a body without its token: {reply:?}");
    }
    Ok(())
}
