//! Classes by path and token, trusted hops, the PROXY protocol, and the access log that records the result.

use super::requests::check;
use super::{Connection, EXTRA, Proxies, Reply, get};
use anyhow::{Context, Result, ensure};
use base64::Engine;
use jsonwebtoken::{Algorithm, EncodingKey, Header};
use rcgen::KeyPair;
use serde_json::{Value, json};
use std::net::SocketAddr;
use tidegate_e2e::extras::SeededRng;
use tidegate_e2e::until_value;
use tidegate_identity::ca::generate_key;

const CLIENT: &str = "127.0.72.1";
const GATEWAY: &str = "127.0.72.2";
const BALANCER: &str = "127.0.72.3";

const SERVICES: &str = r#"
apiVersion: tidegate/v1
kind: Service
name: app
spec:
  listener: { LISTEN(front), trustedHops: [127.0.72.2], accessLog: LOG }
  domains: ["*.app.test"]
  routes: [{ prefix: / }]
  healthCheck: { http: { path: /healthz }, CHECK }
  jwt: { issuer: "https://id.test", audiences: [app], jwks: JWKS }
  unmatched: open
  classes:
    - { name: header-eu, permitted: [DE], match: { header: { name: x-class, value: eu } }, CLASS }
    - { name: host-eu, permitted: [DE], match: { host: eu.app.test }, CLASS }
    - { name: path-eu, permitted: [DE, FR], match: { pathPrefix: /eu }, CLASS }
    - { name: token-eu, permitted: [DE], match: { jwtClaim: { name: "https://id.test/region", value: eu } }, CLASS }
    - { name: token-be, permitted: [BE, DE], match: { jwtClaim: { name: "https://id.test/region", value: be } }, CLASS }
    - { name: open, permitted: [anywhere], match: { host: open.app.test }, CLASS }
  endpoints: [ENDPOINTS]
---
apiVersion: tidegate/v1
kind: Service
name: balanced
spec:
  listener: { LISTEN(behind), trustedHops: [192.0.2.0/24], proxyProtocol: { from: [127.0.72.3] } }
  domains: ["*"]
  routes: [{ prefix: / }]
  healthCheck: { http: { path: /healthz }, CHECK }
  classes: [{ name: eu, permitted: [DE], match: { header: { name: x-class, value: eu } }, CLASS }]
  endpoints: [ENDPOINTS]
"#;

pub(super) fn jwks(key: &KeyPair) -> Value {
    let encode = |bytes: &[u8]| base64::engine::general_purpose::URL_SAFE_NO_PAD.encode(bytes);
    let (x, y) = key.public_key_raw()[1..].split_at(32);
    json!({ "keys": [{ "kty": "EC", "crv": "P-256", "x": encode(x), "y": encode(y) }] })
}

/// A token with valid standard claims, except for those that `claims` replaces.
pub(super) fn token(key: &KeyPair, region: &Value, claims: &Value) -> String {
    let mut all =
        json!({ "iss": "https://id.test", "aud": "app", "exp": 4_000_000_000_u64, "https://id.test/region": region });
    claims.as_object().into_iter().flatten().for_each(|(name, value)| all[name] = value.clone());
    jsonwebtoken::encode(&Header::new(Algorithm::ES256), &all, &EncodingKey::from_ec_der(key.serialized_der())).unwrap()
}

async fn send_from(source: &str, to: SocketAddr, request: &str) -> Result<Reply> {
    let socket = tokio::net::TcpSocket::new_v4()?;
    socket.bind(format!("{source}:0").parse()?)?;
    Connection::over(socket.connect(to).await?).send(request).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn strictest_selector_wins_and_only_trusted_hops_set_the_class_header() -> Result<()> {
    let (key, log) = (generate_key()?, tempfile::NamedTempFile::new()?);
    let services = SERVICES.replace("LOG", &log.path().to_string_lossy()).replace("JWKS", &jwks(&key).to_string());
    let Some(proxies) = Proxies::with_stored(&services, &[("front", "front"), ("behind", "behind")]).await? else {
        return Ok(());
    };
    for (name, proxy) in proxies.at("front") {
        let country = || async { Ok(send_from(CLIENT, proxy, &get("/", "host: a.app.test")).await?.field("country")) };
        until_value("a request without a class goes to Belgium", country, |country| country == "BE").await?;
        hops_and_hosts(proxy).await.context(name)?;
        tokens(proxy, &key).await.context(name)?;
        misplaced_tokens(proxy, &key).await.context(name)?;
        path_spellings(proxy).await.context(name)?;
        let headers =
            format!("host: eu.app.test\nx-request-id: {name}\nx-forwarded-for: 198.51.100.7\ntraceparent: 00-a-b-01");
        check(&send_from(GATEWAY, proxy, &get("/a?secret", &headers)).await?, "200 seen-traceparent=00-a-b-01")?;
    }
    for (name, proxy) in proxies.at("behind") {
        proxy_protocol(proxy).await.context(name)?;
    }
    for (name, _) in proxies.both() {
        let expected = json!({
            "listener": "front", "client": "198.51.100.7", "method": "GET", "host": "eu.app.test", "path": "/a", "status": 200,
            "class": "app/host-eu", "region": "one/a", "country": "DE", "endpoint": proxies.germany.address.to_string(),
            "request_id": name, "traceparent": "00-a-b-01", "time": "2026-01-01T00:00:00.000Z".len(), "duration_ms": true,
            "reason": null, "grpc_status": null, "client_identity": null, "bytes_received": 0, "bytes_sent": 2,
        });
        let logged = || async {
            let text = std::fs::read_to_string(log.path())?;
            let mut entry: Value = serde_json::from_str(text.lines().find(|line| line.contains(name)).unwrap_or("{}"))?;
            (entry["time"], entry["duration_ms"]) =
                (entry["time"].as_str().map(str::len).into(), entry["duration_ms"].is_number().into());
            Ok(entry)
        };
        until_value(&format!("{name} logs {expected}"), logged, |entry| entry == expected).await?;
    }
    named_cookie(&proxies).await
}

/// A token that proxies do not verify might select `eu`, so its request must not be served as a wider class.
async fn misplaced_tokens(proxy: SocketAddr, key: &KeyPair) -> Result<()> {
    let for_eu = token(key, &json!("eu"), &json!({}));
    let bearer = format!("authorization: Bearer {for_eu}");
    for (host, query, header, expected) in [
        ("a", "access_token", "accept: */*", "451 tidegate-refusal=no-class"),
        ("a", "a=1&Access%5Ftoken", "accept: */*", "451"),
        ("a", "access_%74oken", "accept: */*", "451"),
        ("open", "access_token", "accept: */*", "451"),
        ("eu", "access_token", "accept: */*", "200 country=DE"),
        ("a", "access_token", &bearer, "200 country=DE"),
        ("a", "my_access_token", "accept: */*", "200 country=BE"),
        ("a", "filter%5Ba%5D=access_token%61", "cookie: session=a", "200 country=BE"),
    ] {
        let request = get(&format!("/?{query}={for_eu}"), &format!("host: {host}.app.test\n{header}"));
        check(&send_from(CLIENT, proxy, &request).await?, expected).with_context(|| format!("{host} {query}"))?;
    }
    Ok(())
}

/// Once the service names its token's cookie, that cookie is treated like `access_token`.
async fn named_cookie(proxies: &Proxies) -> Result<()> {
    let applied = proxies.apply(EXTRA, ("audiences: [app]", "audiences: [app], cookie: session"), &["--at-once"])?;
    ensure!(applied.contains("jwt.cookie"), "{applied}");
    for (name, proxy) in proxies.at("front") {
        let with = async |cookies: &str| {
            send_from(CLIENT, proxy, &get("/", &format!("host: a.app.test\ncookie: {cookies}"))).await
        };
        let status = || async { Ok(with("session=a").await?.status) };
        until_value(&format!("{name} refuses the cookie"), status, |status| status == 451).await?;
        for (cookies, expected) in [
            ("a=b; session=a", "451"),
            ("a=b\ncookie: session=a", "451"),
            ("old-session=a; a=session", "200 country=BE"),
        ] {
            check(&with(cookies).await?, expected).with_context(|| format!("{name}: {cookies}"))?;
        }
    }
    Ok(())
}

async fn hops_and_hosts(proxy: SocketAddr) -> Result<()> {
    for (source, host, target, header, expected) in [
        (GATEWAY, "a", "/", "x-class: eu", "200 country=DE seen-x-class=eu"),
        (GATEWAY, "open", "/", "x-class: eu", "200 country=DE"),
        (GATEWAY, "open", "/", "x-class: other", "451"),
        (GATEWAY, "a", "/", "x-forwarded-proto: https", "200 country=BE seen-x-forwarded-proto=https"),
        (CLIENT, "a", "/", "x-forwarded-proto: https", "200 country=BE seen-x-forwarded-proto=http"),
        (CLIENT, "a", "/", "x-class: eu", "451"),
        (CLIENT, "a", "/", "x-class:", "451"),
        (CLIENT, "a", "/", "x_class: eu", "451"),
        (CLIENT, "a", "/", "x-class: eu\nx-forwarded-for: 127.0.72.2", "451"),
        (CLIENT, "a", "/eu", "x-class: eu", "451"),
        (CLIENT, "eu", "/", "x-class: open", "200 country=DE seen-x-class=-"),
        (CLIENT, "open", "/eu?a", "accept: */*", "200 country=DE"),
        (CLIENT, "a", "/europe?a=//;%2F", "accept: */*", "200 country=BE"),
    ] {
        let reply = send_from(source, proxy, &get(target, &format!("host: {host}.app.test\n{header}"))).await?;
        check(&reply, expected).with_context(|| format!("{source} {host} {target} {header}"))?;
    }
    Ok(())
}

async fn tokens(proxy: SocketAddr, key: &KeyPair) -> Result<()> {
    let [eu, be, none] = [json!("eu"), json!("be"), json!({})];
    let [for_eu, for_be] = [&eu, &be].map(|region| token(key, region, &none));
    let forged = jsonwebtoken::encode(
        &Header::default(),
        &json!({ "iss": "https://id.test", "aud": "app" }),
        &EncodingKey::from_secret(key.public_key_raw()).unwrap(),
    )?;
    for (target, authorization, expected) in [
        ("/", format!("Bearer {for_eu}"), "200 country=DE"),
        ("/", format!("Bearer {for_eu}\nx-class: other"), "200 country=DE seen-x-class=-"),
        ("/", format!("Bearer {for_be}"), "200 country=BE"),
        ("/eu", format!("Bearer {for_be}"), "451"),
        ("/", format!("bearer {for_eu}"), "200 country=DE"),
        ("/", format!("Token {for_eu}"), "451"),
        ("/", format!("Bearer {for_be}\nauthorization: Bearer {for_eu}"), "401"),
        ("/", format!("Bearer {}", token(key, &json!("EU"), &none)), "451"),
        ("/", format!("Bearer {}", token(key, &json!(["eu"]), &none)), "451"),
        ("/", format!("Bearer {}", token(key, &Value::Null, &none)), "451"),
        ("/", format!("Bearer {}", token(key, &eu, &json!({ "exp": 1_000 }))), "401"),
        ("/", format!("Bearer {}", token(key, &eu, &json!({ "iss": "https://other.test" }))), "401"),
        ("/", format!("Bearer {}", token(&generate_key()?, &eu, &none)), "401"),
        ("/", format!("Bearer {forged}"), "401"),
        ("/", "Bearer nonsense".to_owned(), "401"),
    ] {
        let reply =
            send_from(CLIENT, proxy, &get(target, &format!("host: a.app.test\nauthorization: {authorization}")))
                .await?;
        check(&reply, expected).with_context(|| authorization)?;
    }
    let other_audience =
        format!("host: a.app.test\nauthorization: Bearer {}", token(key, &eu, &json!({ "aud": "other" })));
    ensure!(matches!(send_from(CLIENT, proxy, &get("/", &other_audience)).await?.status, 401 | 403));
    Ok(())
}

/// Paths that some backend reads as `/eu/a`.
async fn path_spellings(proxy: SocketAddr) -> Result<()> {
    let (mut random, mut served) = (SeededRng::new()?, 0);
    let mut pick = |choices: &[&'static str]| choices[random.below(choices.len() as u64) as usize];
    for _ in 0..300 {
        let before = pick(&[
            "/",
            "/",
            "/",
            "//",
            "/./",
            "/x/../",
            "/x/%2e%2E/",
            "/x/..;/",
            "/x/..%2f",
            "/x%5C..%5c",
            "/%2F",
            "/x\\..\\",
            "/;a/",
            "/%252e/",
        ]);
        let name = pick(&["eu", "eu", "EU", "%65u", "e%55", "%2565u"]);
        let after =
            pick(&["", "/", "/a", "?a", ";v=1/a", "%3Bv/a", "%2Fa", "\\a", "./a", ".json", "%20/a", "//a", "/a#b"]);
        let target = [before, name, after].concat();
        let reply = send_from(CLIENT, proxy, &get(&target, "host: open.app.test")).await?;
        ensure!(
            reply.status == 400 || (reply.status, reply.field("country")) == (200, "DE".to_owned()),
            "{target}: {reply:?}"
        );
        served += usize::from(reply.status == 200);
    }
    ensure!(served > 0, "every spelling was refused");
    Ok(())
}

async fn proxy_protocol(proxy: SocketAddr) -> Result<()> {
    let request = get("/", "host: a.test\nx-class: eu");
    let from = |client: &str| format!("PROXY TCP4 {client} 10.0.0.1 4000 80\n{request}");
    check(&send_from(BALANCER, proxy, &from("192.0.2.9")).await?, "200 country=DE seen-x-forwarded-for=192.0.2.9")?;
    check(&send_from(BALANCER, proxy, &from("198.51.100.7")).await?, "451")?;
    ensure!(
        send_from(CLIENT, proxy, &from("192.0.2.9")).await.is_err(),
        "a client that is no load balancer was served"
    );
    ensure!(send_from(BALANCER, proxy, &request).await.is_err(), "a connection without the header was served");
    let socket = tokio::net::TcpSocket::new_v4()?;
    socket.bind(format!("{BALANCER}:0").parse()?)?;
    let mut socket = socket.connect(proxy).await?;
    let version_2 = b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c\xc0\0\x02\x0a\x0a\0\0\x01\x0f\xa0\0\x50";
    tokio::io::AsyncWriteExt::write_all(&mut socket, version_2).await?;
    check(&Connection::over(socket).send(&request).await?, "200 seen-x-forwarded-for=192.0.2.10")
}
