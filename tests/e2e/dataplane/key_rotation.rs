//! Keys that the server fetches from an issuer: rotation, bad responses and restarts.

use super::certificates::Authority;
use super::{Connection, Proxies, get, send};
use anyhow::{Context, Result, ensure};
use base64::Engine;
use jsonwebtoken::{Algorithm, EncodingKey, Header};
use rcgen::KeyPair;
use rustls::ServerConfig;
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject;
use serde_json::{Value, json};
use std::sync::Arc;
use tidegate_api::Status;
use tidegate_e2e::until_value;
use tidegate_identity::ca::generate_key;
use tidegate_identity::crypto::provider;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;

/// Neither class lies within the other, so a request whose token is ignored gets 451.
const SERVICE: &str = r#"
apiVersion: tidegate/v1
kind: Service
name: app
spec:
  listener: { LISTEN(front) }
  domains: ["*"]
  routes: [{ prefix: /, timeout: none, perTryTimeout: none, retries: 0 }]
  healthCheck: { http: { path: /healthz }, CHECK }
  jwt: { issuer: "ISSUER_URL", discovery: true, caFile: "CA_FILE", refreshInterval: 1s }
  classes:
    - { name: eu, permitted: [DE, FR], match: { jwtClaim: { name: region, value: eu } }, CLASS }
    - { name: be, permitted: [BE, DE], match: { jwtClaim: { name: region, value: be } }, CLASS }
  endpoints: [ENDPOINTS]
"#;

/// The issuer's whole HTTP responses. An empty one is never sent.
#[derive(Clone, Default)]
struct Responses {
    discovery: String,
    /// For any other path.
    keys: String,
}

/// An identity provider on loopback, which serves whatever the test sets.
struct Issuer {
    url: String,
    ca: Authority,
    responses: watch::Sender<Responses>,
    _server: JoinSet<()>,
}

impl Issuer {
    async fn start() -> Result<Self> {
        let ca = Authority::new()?;
        let certificate = ca.issue("issuer", &["localhost"])?;
        let key = PrivateKeyDer::from_pem_file(ca.path("issuer-key"))?;
        let config = ServerConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()?
            .with_no_client_auth()
            .with_single_cert(vec![certificate], key)?;
        let acceptor = TlsAcceptor::from(Arc::new(config));
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let url = format!("https://localhost:{}", listener.local_addr()?.port());
        let (responses, current) = watch::channel(Responses::default());
        let mut server = JoinSet::new();
        server.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((socket, _)) = listener.accept().await {
                let responses = current.borrow().clone();
                connections.spawn(respond(acceptor.clone(), socket, responses));
            }
        });
        Ok(Self { url, ca, responses, _server: server })
    }

    /// A valid discovery document, and this response for the key set.
    fn with_keys(&self, keys: String) -> Responses {
        Responses { discovery: discovery(&self.url, &format!("{}/keys", self.url)), keys }
    }

    fn publish(&self, keys: &[&KeyPair]) {
        self.responses.send_replace(self.with_keys(ok(&key_set(keys))));
    }

    /// A request of the class `eu`, with a token that `key` has signed.
    fn request(&self, key: &KeyPair, more_headers: &str) -> Result<String> {
        let claims = json!({ "iss": self.url, "exp": 4_000_000_000_u64, "region": "eu" });
        let key = EncodingKey::from_ec_der(key.serialized_der());
        let token = jsonwebtoken::encode(&Header::new(Algorithm::ES256), &claims, &key)?;
        Ok(get("/", &format!("host: app.test\nauthorization: Bearer {token}{more_headers}")))
    }
}

async fn respond(acceptor: TlsAcceptor, socket: TcpStream, responses: Responses) -> Result<()> {
    let mut stream = BufReader::new(acceptor.accept(socket).await?);
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        ensure!(stream.read_line(&mut head).await? > 0);
    }
    let is_discovery = head.starts_with("GET /.well-known/openid-configuration ");
    let response = if is_discovery { responses.discovery } else { responses.keys };
    stream.write_all(response.as_bytes()).await?;
    stream.flush().await?;
    // The client closes the connection, or gives up.
    stream.read_line(&mut head).await?;
    Ok(())
}

fn ok(body: &str) -> String {
    format!("HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}", body.len())
}

fn discovery(issuer: &str, jwks_uri: &str) -> String {
    ok(&json!({ "issuer": issuer, "jwks_uri": jwks_uri }).to_string())
}

fn key_set(keys: &[&KeyPair]) -> String {
    let encode = |bytes: &[u8]| base64::engine::general_purpose::URL_SAFE_NO_PAD.encode(bytes);
    let mut all: Vec<Value> = Vec::new();
    for key in keys {
        let (x, y) = key.public_key_raw()[1..].split_at(32);
        all.push(json!({ "kty": "EC", "crv": "P-256", "x": encode(x), "y": encode(y) }));
    }
    json!({ "keys": all }).to_string()
}

async fn start_proxies(issuer: &Issuer) -> Result<Option<Proxies>> {
    let service = SERVICE.replace("ISSUER_URL", &issuer.url).replace("CA_FILE", &issuer.ca.path("ca"));
    Proxies::with(&service, &[("front", "front")]).await
}

/// Waits until both proxies answer `request` with `status`, which comes from Germany if it is 200.
async fn await_response(proxies: &Proxies, case: &str, request: &str, status: u16) -> Result<()> {
    for (proxy, address) in proxies.at("front") {
        let what = format!("{proxy}: {case} gets {status}");
        let holds = |reply: super::Reply| reply.status == status && (status != 200 || reply.field("country") == "DE");
        until_value(&what, || send(address, request), holds).await?;
    }
    Ok(())
}

async fn await_alarm(proxies: &Proxies, text: &str) -> Result<()> {
    let has_alarm = |status: Status| status.alarms.iter().any(|alarm| alarm.contains(text));
    proxies.testbed.await_status(&format!("an alarm has `{text}`"), has_alarm).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rotation_revokes_the_old_key_and_cuts_no_websocket() -> Result<()> {
    let issuer = Issuer::start().await?;
    let old_key = generate_key()?;
    let new_key = generate_key()?;
    issuer.publish(&[&old_key]);
    let Some(mut proxies) = start_proxies(&issuer).await? else { return Ok(()) };
    let old = issuer.request(&old_key, "")?;
    let new = issuer.request(&new_key, "")?;
    await_response(&proxies, "the old key", &old, 200).await?;
    await_response(&proxies, "an unpublished key", &new, 401).await?;

    let upgrade = issuer.request(&old_key, "\nconnection: upgrade\nupgrade: websocket")?;
    let mut open = Vec::new();
    for (proxy, address) in proxies.at("front") {
        let mut websocket = Connection::open(address).await?;
        let reply = websocket.send(&upgrade).await?;
        ensure!(reply.status == 101, "{proxy}: {reply:?}");
        let mut connection = Connection::open(address).await?;
        ensure!(connection.send(&old).await?.status == 200, "{proxy}");
        open.push((proxy, websocket, connection));
    }

    issuer.publish(&[&old_key, &new_key]);
    await_response(&proxies, "the new key", &new, 200).await?;
    await_response(&proxies, "the old key beside the new", &old, 200).await?;
    issuer.publish(&[&new_key]);
    await_response(&proxies, "the withdrawn key", &old, 401).await?;
    for (proxy, websocket, connection) in &mut open {
        websocket.ping().await.with_context(|| format!("{proxy} closed the WebSocket"))?;
        let reply = connection.send(&new).await?;
        ensure!(reply.status == 200, "{proxy}: the new key on an old connection: {reply:?}");
        // Envoy would ask the client to close the connection if it were draining the listener.
        ensure!(reply.header("connection") != "close", "{proxy} drains the listener");
        ensure!(connection.send(&old).await?.status == 401, "{proxy}: the withdrawn key on an old connection");
    }

    // The edge starts from its saved state, and then the server from its store, while the issuer is broken.
    issuer.responses.send_replace(issuer.with_keys(ok("broken")));
    proxies.testbed.stop_server().await?;
    proxies.edge.process.kill().await;
    proxies.edge.restart()?;
    await_response(&proxies, "the new key without a server", &new, 200).await?;
    proxies.testbed.restart_server()?;
    await_alarm(&proxies, "The last good keys stay in use").await?;
    proxies.testbed.await_acks(2).await?;
    await_response(&proxies, "the new key after a restart", &new, 200).await?;
    await_response(&proxies, "the withdrawn key after a restart", &old, 401).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refusals_at_either_proxy_fetch_a_key_that_was_not_announced() -> Result<()> {
    let issuer = Issuer::start().await?;
    issuer.publish(&[&generate_key()?]);
    let service = SERVICE.replace("ISSUER_URL", &issuer.url).replace("CA_FILE", &issuer.ca.path("ca"));
    let service = service.replace("refreshInterval: 1s", "refreshInterval: 24h");
    let Some(proxies) = Proxies::with(&service, &[("front", "front")]).await? else { return Ok(()) };
    for (proxy, address) in proxies.at("front") {
        let key = generate_key()?;
        issuer.publish(&[&key]);
        let request = issuer.request(&key, "")?;
        until_value(proxy, || send(address, &request), |reply: super::Reply| reply.status == 200).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bad_responses_keep_the_last_good_keys_and_without_keys_tokens_are_refused() -> Result<()> {
    let issuer = Issuer::start().await?;
    let good_key = generate_key()?;
    let other_key = generate_key()?;
    issuer.publish(&[&good_key]);
    let Some(proxies) = start_proxies(&issuer).await? else { return Ok(()) };
    let good = issuer.request(&good_key, "")?;
    let other = issuer.request(&other_key, "")?;

    let url = &issuer.url;
    let other_set = key_set(&[&other_key]);
    let redirect = format!("HTTP/1.1 302 Found\r\nlocation: {url}/keys\r\ncontent-length: 0\r\n\r\n");
    let server_error = ok(&other_set).replace("200 OK", "500 Internal Server Error");
    // A fetch that has read the previous, good discovery document must not find usable keys. One that follows a bad
    // document raises the wrong alarm.
    let discovering = |discovery: String| Responses { discovery, keys: server_error.clone() };
    let cases = [
        ("invalid key set", issuer.with_keys(ok(r#"{"keys": []}"#))),
        ("HTTP 500", issuer.with_keys(server_error.clone())),
        ("redirects are not followed", discovering(redirect)),
        ("larger than 1 MiB", issuer.with_keys(ok(&format!("{other_set}{}", " ".repeat(1 << 20))))),
        ("must be exactly", discovering(discovery(&format!("{url}/other"), &format!("{url}/keys")))),
        ("is not HTTPS", discovering(discovery(url, &url.replace("https:", "http:")))),
        ("no complete response", issuer.with_keys(String::new())),
    ];
    for (expected, responses) in cases {
        issuer.responses.send_replace(responses);
        await_alarm(&proxies, expected).await?;
        await_response(&proxies, &format!("the good key after `{expected}`"), &good, 200).await?;
        await_response(&proxies, &format!("another key after `{expected}`"), &other, 401).await?;
    }
    let (grade, found) = proxies.testbed.check("the token issuers' keys arrive").await?;
    ensure!(grade == "failed" && found.contains(url.as_str()), "{grade}: {found}");
    ensure!(proxies.testbed.get("/metrics").await?.contains("\ntidegate_token_keys_failing 1\n"));

    // Another CA file makes it another source, which has no keys. That CA did not sign the issuer's certificate.
    issuer.publish(&[&good_key]);
    let other_ca = Authority::new()?;
    let old_path = issuer.ca.path("ca");
    let new_path = other_ca.path("ca");
    let change = (old_path.as_str(), new_path.as_str());
    let refusal = proxies.refused(super::EXTRA, change, &[])?;
    ensure!(refusal.contains("a new source of token keys gives none"), "{refusal}");
    proxies.apply(super::EXTRA, change, &["--skip-probes"])?;
    await_alarm(&proxies, "its tokens are refused").await?;
    await_response(&proxies, "a token without any keys", &good, 401).await?;

    std::fs::copy(issuer.ca.path("ca"), other_ca.path("ca"))?;
    await_response(&proxies, "the good key after the repair", &good, 200).await?;
    proxies.testbed.await_status("the alarm ends", |status| status.alarms.is_empty()).await
}
