//! Unusual clients get the same treatment from both proxies, and logs and backends learn what happened and to whom.

use super::certificates::Authority;
use super::requests::check;
use super::{Connection, Proxies, get, metric, send, with_files};
use anyhow::{Context, Result, ensure};
use axum::body::Body;
use axum::http::Request;
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::{Value, json};
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::path::Path;
use tidegate_e2e::testbed::{TIMEOUT, admin_page};
use tidegate_e2e::{until, until_value};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// Each proxy has the same log file. The test's clients are no trusted hops.
const SERVICES: &str = r#"
apiVersion: tidegate/v1
kind: Service
name: web
spec:
  listener: { LISTEN(web), trustedHops: [192.0.2.1], accessLog: DIR/access.log }
  domains: [web.test]
  routes:
    - { prefix: /stream, timeout: none, perTryTimeout: none, retries: 0 }
    - { prefix: /slow/events, timeout: 1s, perTryTimeout: none, retries: 0 }
    - { prefix: /, timeout: 20s, perTryTimeout: 10s }
  healthCheck: { http: { path: /healthz }, CHECK }
  classes: [{ name: eu, permitted: [DE], CLASS }]
  endpoints: [ENDPOINTS]
---
apiVersion: tidegate/v1
kind: Service
name: mutual
spec:
  listener: { LISTEN(mutual), accessLog: DIR/access.log, tls: { certificates: [PAIR(server)], clientValidation: { caFile: DIR/ca.pem, optional: true } } }
  domains: [mutual.test]
  routes: [{ prefix: / }]
  healthCheck: { http: { path: /healthz }, CHECK }
  classes: [{ name: eu, permitted: [DE], CLASS }]
  endpoints: [ENDPOINTS]
---
apiVersion: tidegate/v1
kind: Service
name: raw
spec:
  listener: { LISTEN(raw), protocol: TCP, accessLog: DIR/access.log }
  healthCheck: { tcp: {}, CHECK }
  classes: [{ name: eu, permitted: [DE], CLASS }]
  endpoints: [{ region: one/a, host: 127.0.71.1, port: RAW_BACKEND }]
---
apiVersion: tidegate/v1
kind: Service
name: socket
spec:
  listener: { LISTEN(socket), accessLog: DIR/access.log }
  domains: [socket.test]
  routes: [{ prefix: /, timeout: none, perTryTimeout: none, retries: 0 }]
  healthCheck: { tcp: {}, CHECK }
  classes: [{ name: eu, permitted: [DE], CLASS }]
  endpoints: [{ region: one/a, host: 127.0.71.1, port: RAW_BACKEND }]
"#;

/// What a proxy makes of a backend's reset of a WebSocket.
struct WebSocketEnding {
    /// The result of the client's next read.
    read: Result<usize, ErrorKind>,
    /// The reason in the access log.
    reason: Option<&'static str>,
}

const EDGE_ENDING: WebSocketEnding =
    WebSocketEnding { read: Err(ErrorKind::ConnectionReset), reason: Some("backend-reset") };
/// Envoy does not tell a reset from an orderly close. The references for the data plane and for access logs say so.
const ENVOY_ENDING: WebSocketEnding = WebSocketEnding { read: Ok(0), reason: None };

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unusual_clients_are_served_alike_and_logged() -> Result<()> {
    let ca = Authority::new()?;
    ca.issue("server", &["mutual.test"])?;
    ca.issue("caller", &["spiffe://test/caller", "caller.test"])?;
    let backend = TcpListener::bind("127.0.71.1:0").await?;
    let services = with_files(SERVICES, &ca).replace("RAW_BACKEND", &backend.local_addr()?.port().to_string());
    let (sender, mut sessions) = mpsc::channel(1);
    let mut tasks = JoinSet::new();
    tasks.spawn(accept_sessions(backend, sender));
    let listeners = [("web", "web"), ("mutual", "mutual"), ("raw", "raw"), ("socket", "socket")];
    let Some(proxies) = Proxies::with(&services, &listeners).await? else { return Ok(()) };
    let log = ca.dir.path().join("access.log");
    let [_, (_, edge)] = proxies.at("web");
    latency_histogram(edge, proxies.edge.admin).await.context("edge-proxy: the latency histogram")?;
    let mut expected = Vec::new();
    for (name, proxy) in proxies.at("web") {
        headers(proxy).await.context(name)?;
        expected.extend(outcomes(name, proxy).await.context(name)?);
    }
    for (name, proxy) in proxies.at("mutual") {
        expected.push(identity(name, proxy, &ca).await.context(name)?);
    }
    // The length of the first message tells the proxies' log entries apart.
    for ((name, proxy), message) in proxies.at("raw").into_iter().zip(["envoy", "edge"]) {
        expected.push(resets(proxy, message, &mut sessions).await.context(name)?);
    }
    for ((name, proxy), ending) in proxies.at("socket").into_iter().zip([ENVOY_ENDING, EDGE_ENDING]) {
        let read = websocket_reset(name, proxy, &mut sessions).await;
        let read = read.with_context(|| format!("{name}: a WebSocket that its backend resets"))?;
        ensure!(read == ending.read, "{name}: the backend reset a WebSocket, and its client read {read:?}");
        expected.push(json!({ "listener": "socket", "request_id": name, "status": 101, "reason": ending.reason }));
    }
    for fields in &expected {
        logged(&log, fields).await?;
    }
    ensure!(!std::fs::read_to_string(&log)?.contains("secret"), "a query or a token was logged");
    half_close(edge).await.context("edge-proxy: a half-closed client")
}

fn web(target: &str, headers: &str) -> String {
    get(target, &format!("host: web.test\n{headers}"))
}

/// Must send the first requests of the class `web/eu`, because it compares totals.
async fn latency_histogram(edge: SocketAddr, admin: SocketAddr) -> Result<()> {
    // Only a GET opens a WebSocket, so this request is not forwarded and must not be counted.
    let handshake = web("/", "connection: upgrade\nupgrade: websocket").replace("GET", "POST");
    check(&send(edge, &handshake).await?, "403")?;
    for target in ["/", "/", "/slow"] {
        check(&send(edge, &web(target, "accept: */*")).await?, "200").context(target)?;
    }
    // The edge counts a request after it has sent the response.
    until("the histogram has the three forwarded requests", TIMEOUT, || async {
        let page = admin_page(admin, "/metrics").await?;
        let value = |series: &str| metric(&page, &format!("tidegate_edge_request_duration_seconds_{series}"));
        let count = value(r#"count{class="web/eu"}"#)?;
        ensure!(count == 3.0, "it has {count}");
        // The backend holds `/slow` for 400 ms. The others have no upper limit, because the host may be busy.
        let fast = value(r#"bucket{class="web/eu",le="0.25"}"#)?;
        ensure!(fast <= 2.0, "{fast} requests took at most 250 ms");
        let seconds = value(r#"sum{class="web/eu"}"#)?;
        ensure!(seconds >= 0.4, "they took {seconds} s in all");
        Ok(())
    })
    .await
}

async fn headers(proxy: SocketAddr) -> Result<()> {
    // The host is one more field.
    let fields = |count: usize| vec!["cookie: a=1"; count - 1].join("\n");
    let forwarding = "forwarded: for=192.0.2.7\nx-real-ip: 192.0.2.7\nx_real-ip: 192.0.2.7\nx-forwarded-host: other";
    for (headers, expected) in [
        ("connection: Upgrade\nupgrade: TLS/1.2", "200 seen-upgrade=-"),
        ("connection: Upgrade\nupgrade: web, websockets", "200 seen-upgrade=-"),
        ("connection: Upgrade\nupgrade: TLS/1.2, WebSocket", "101"),
        (forwarding, "200 seen-forwarded=- seen-x-real-ip=- seen-x_real-ip=- seen-x-forwarded-host=-"),
        (fields(101).as_str(), "431"),
        (fields(300).as_str(), "431"),
    ] {
        check(&send(proxy, &web("/", headers)).await?, expected).with_context(|| format!("{headers:.60}"))?;
    }
    // The test backend has a limit of its own, so this request is one that the proxy answers.
    check(&send(proxy, &get("/", &format!("host: other.test\n{}", fields(100)))).await?, "404")?;
    let reply = send(proxy, &web("/", "x-forwarded-for: 192.0.2.7")).await?;
    ensure!(!reply.field("seen-x-forwarded-for").contains("192.0.2.7"), "{reply:?}");
    Ok(())
}

/// Sends requests that end in different ways. Returns the fields of their log entries.
async fn outcomes(name: &str, proxy: SocketAddr) -> Result<Vec<Value>> {
    let id = format!("x-request-id: {name}\nauthorization: Bearer secret");
    send(proxy, &format!("POST /a?secret HTTP/1.1\nhost: web.test\n{id}\ncontent-length: 3\n\nabc")).await?;

    let mut events = Connection::open(proxy).await?;
    events.send(&web("/slow/events", &id)).await?;
    timeout(TIMEOUT, events.0.read_to_end(&mut Vec::new())).await?.context("the response that times out")?;

    let mut websocket = Connection::open(proxy).await?;
    websocket.send(&web("/stream", &format!("{id}\nconnection: upgrade\nupgrade: websocket"))).await?;
    websocket.ping().await?;
    drop(websocket);

    let socket = TokioIo::new(TcpStream::connect(proxy).await?);
    let (mut sender, driver) = hyper::client::conn::http2::handshake(TokioExecutor::new(), socket).await?;
    tokio::spawn(driver);
    let call = Request::post("http://other.test/a.B/C").header("content-type", "application/grpc");
    sender.send_request(call.header("x-request-id", name).body(Body::empty())?).await?;

    Ok(vec![
        json!({ "request_id": name, "path": "/a", "status": 200, "reason": null, "bytes_received": 3, "bytes_sent": 2 }),
        json!({ "request_id": name, "path": "/slow/events", "status": 200, "reason": "timeout", "country": "DE" }),
        json!({ "request_id": name, "status": 101, "reason": null, "bytes_received": 1, "bytes_sent": 1 }),
        json!({ "request_id": name, "path": "/a.B/C", "grpc_status": 12, "reason": "no-route" }),
    ])
}

async fn identity(name: &str, proxy: SocketAddr, ca: &Authority) -> Result<Value> {
    let request = get("/", &format!("host: mutual.test\nx-request-id: {name}\nx-forwarded-client-cert: URI=forged"));
    let seen = async |own: Option<(&Authority, &str)>| {
        let socket = TcpStream::connect(proxy).await?;
        let stream = ca.connector(own, "http/1.1")?.connect("mutual.test".try_into()?, socket).await?;
        anyhow::Ok(Connection::over(stream).send(&request).await?.field("seen-x-forwarded-client-cert"))
    };
    let anonymous = seen(None).await?;
    ensure!(anonymous == "-", "without a certificate: {anonymous}");
    let verified = seen(Some((ca, "caller"))).await?;
    let (hash, names) = verified.split_once(';').with_context(|| verified.clone())?;
    ensure!(hash.len() == "Hash=".len() + 64 && names == "URI=spiffe://test/caller;DNS=caller.test", "{verified}");
    Ok(json!({ "request_id": name, "client_identity": "spiffe://test/caller" }))
}

/// Hands over each connection that sends something. Those of health checks do not.
async fn accept_sessions(listener: TcpListener, sessions: mpsc::Sender<TcpStream>) {
    let mut waiting = JoinSet::new();
    while let Ok((socket, _)) = listener.accept().await {
        let sessions = sessions.clone();
        waiting.spawn(async move {
            if matches!(socket.peek(&mut [0]).await, Ok(1)) {
                drop(sessions.send(socket).await);
            }
        });
    }
}

/// Resets one session at the backend and one at the client. Returns the fields of the first one's log entry.
async fn resets(proxy: SocketAddr, message: &str, sessions: &mut mpsc::Receiver<TcpStream>) -> Result<Value> {
    for backend_resets in [true, false] {
        let mut client = TcpStream::connect(proxy).await?;
        client.write_all(message.as_bytes()).await?;
        let mut backend = timeout(TIMEOUT, sessions.recv()).await?.context("no session")?;
        backend.read_exact(&mut vec![0; message.len()]).await?;
        let (resetting, mut other) = if backend_resets { (backend, client) } else { (client, backend) };
        resetting.set_zero_linger()?;
        drop(resetting);
        let read = timeout(TIMEOUT, other.read(&mut [0])).await?.map_err(|error| error.kind());
        ensure!(read == Err(ErrorKind::ConnectionReset), "the backend resets: {backend_resets}; read {read:?}");
    }
    Ok(json!({ "listener": "raw", "reason": "backend-reset", "bytes_received": message.len(), "bytes_sent": 0 }))
}

/// Opens a WebSocket and resets it at the backend. Returns the result of the client's next read.
async fn websocket_reset(
    name: &str,
    proxy: SocketAddr,
    sessions: &mut mpsc::Receiver<TcpStream>,
) -> Result<Result<usize, ErrorKind>> {
    let mut client = Connection::open(proxy).await?;
    let headers = format!("host: socket.test\nx-request-id: {name}\nconnection: upgrade\nupgrade: websocket");
    client.write(&get("/", &headers)).await?;
    let mut backend = timeout(TIMEOUT, sessions.recv()).await?.context("no session")?;
    let mut handshake = Vec::new();
    while !handshake.ends_with(b"\r\n\r\n") {
        handshake.push(timeout(TIMEOUT, backend.read_u8()).await??);
    }
    backend.write_all(b"HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n").await?;
    let reply = client.reply().await?;
    ensure!(reply.status == 101, "{reply:?}");
    // Once a byte has passed, the reset cannot be taken for a failed handshake.
    client.0.write_u8(7).await?;
    ensure!(timeout(TIMEOUT, backend.read_u8()).await?? == 7);
    backend.set_zero_linger()?;
    drop(backend);
    let read = timeout(TIMEOUT, client.0.read(&mut [0])).await?;
    Ok(read.map_err(|error| error.kind()))
}

async fn half_close(edge: SocketAddr) -> Result<()> {
    let mut connection = Connection::open(edge).await?;
    connection.write(&web("/slow", "accept: */*")).await?;
    connection.0.shutdown().await?;
    check(&connection.reply().await?, "200")
}

/// Waits for an entry that has all of `fields`.
pub(super) async fn logged(log: &Path, fields: &Value) -> Result<()> {
    let wanted = fields.as_object().context("not an object")?;
    let has_fields = |line: &str| {
        let entry: Value = serde_json::from_str(line).unwrap_or_default();
        wanted.iter().all(|(key, value)| entry.get(key) == Some(value))
    };
    let read = || async { Ok(std::fs::read_to_string(log)?) };
    until_value(&format!("an entry has {fields}"), read, |text: String| text.lines().any(has_fields)).await?;
    Ok(())
}
