//! Sends the same traffic through a real Envoy and through `edge-proxy`, and checks what clients and backends see.
//!
//! The fleet has one region in Germany and a cheaper one in Belgium, so a request goes to Belgium whenever its class
//! permits that. With `unmatched: open`, a request that loses its class therefore shows there. Only a stored revision
//! can have that fault.

#[cfg(feature = "slow")]
mod application_errors;
#[cfg(feature = "slow")]
mod browser;
mod certificates;
#[cfg(feature = "slow")]
mod check_options;
mod defaults;
mod echo;
#[cfg(feature = "slow")]
mod gateway_api;
#[cfg(feature = "slow")]
mod gateways;
mod http_evidence;
#[cfg(feature = "slow")]
mod key_material;
#[cfg(feature = "slow")]
mod key_rotation;
mod limits_clients;
#[cfg(feature = "slow")]
mod listener_defaults;
#[cfg(feature = "slow")]
mod load;
#[cfg(feature = "slow")]
mod pairs;
#[cfg(feature = "slow")]
mod policy;
#[cfg(feature = "slow")]
mod protocols;
#[cfg(feature = "slow")]
mod redirects;
mod refused_load;
#[cfg(feature = "slow")]
mod renewal;
mod requests;
mod residency;
#[cfg(feature = "slow")]
mod route_options;
#[cfg(feature = "slow")]
mod routes;
#[cfg(feature = "slow")]
mod selectors;
#[cfg(feature = "slow")]
mod sidecars;
mod stored;
#[cfg(feature = "slow")]
mod tls;
#[cfg(feature = "slow")]
mod token_locations;
#[cfg(feature = "slow")]
mod withdrawal;

use anyhow::{Context, Result, ensure};
use echo::Echo;
use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use tidegate_api::Status;
use tidegate_e2e::extras::Edge;
use tidegate_e2e::fleet::Addresses;
use tidegate_e2e::testbed::{LISTEN_IP, TIMEOUT, free};
use tidegate_e2e::{Process, Testbed, until_value};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// Three services on one listener. `shop` selects its class by header, `site` by host, and `rpc` has HTTP/2 backends.
const SERVICES: &str = r#"
apiVersion: tidegate/v1
kind: Service
name: shop
spec:
  listener: LISTENER
  domains: ["*"]
  routes:
    - { prefix: /stream, timeout: none, perTryTimeout: none, retries: 0 }
    - { prefix: /once, timeout: 60s, perTryTimeout: 200ms, retries: 0 }
    - { prefix: /slow, timeout: 2s, perTryTimeout: 250ms, retries: 7 }
    - { prefix: /, timeout: 20s, perTryTimeout: 10s, retries: 7 }
  healthCheck: { http: { path: /healthz }, CHECK }
  unmatched: eu
  classes:
    - { name: eu, permitted: [DE], match: { header: { name: x-class, value: eu } }, CLASS }
    - { name: wide, permitted: [BE, DE], match: { header: { name: x-class, value: wide } }, CLASS }
    - { name: open, permitted: [anywhere], match: { header: { name: x-class, value: open } }, CLASS }
  endpoints: [ENDPOINTS]
---
apiVersion: tidegate/v1
kind: Service
name: site
spec:
  listener: LISTENER
  domains: ["*.site.test"]
  routes: [{ prefix: /, timeout: 20s, perTryTimeout: 10s, retries: 1 }]
  healthCheck: { http: { path: /healthz }, CHECK }
  unmatched: eu
  classes:
    - { name: eu, permitted: [DE], match: { host: eu.site.test }, CLASS }
    - { name: open, permitted: [anywhere], match: { host: open.site.test }, CLASS }
  endpoints: [ENDPOINTS]
---
apiVersion: tidegate/v1
kind: Service
name: rpc
spec:
  listener: LISTENER
  domains: [rpc.test]
  routes: [{ prefix: /, timeout: none, perTryTimeout: none, retries: 1 }]
  healthCheck: { grpc: {}, CHECK }
  classes:
    - { name: eu, permitted: [DE], match: { host: rpc.test }, CLASS }
  endpoints: [ENDPOINTS]
"#;

/// The file with a test's own documents.
const EXTRA: &str = "extra.yaml";

/// Where the server finds its first revision.
#[derive(Clone, Copy)]
enum Origin {
    Files,
    /// In its store, as after an upgrade.
    Stored,
}

/// The fleet with both proxies.
struct Proxies {
    testbed: Testbed,
    germany: Echo,
    belgium: Echo,
    edge: Edge,
    #[cfg_attr(not(feature = "slow"), expect(dead_code, reason = "only a slow test replaces it"))]
    envoy: Process,
    /// The addresses of further listeners on Envoy and on the edge.
    listeners: BTreeMap<&'static str, [SocketAddr; 2]>,
}

impl Proxies {
    /// Returns `None` if Envoy is missing and not required.
    async fn start() -> Result<Option<Self>> {
        Self::with("", &[]).await
    }

    /// Like [`Self::start`], on a stored revision in which requests without a class go to Belgium.
    async fn start_with_wide_fallbacks() -> Result<Option<Self>> {
        let services = SERVICES.replace("unmatched: eu", "unmatched: open");
        Self::launch(&services, "", &[], Origin::Stored).await
    }

    /// Adds these documents. Each of `listeners` is a key and an xDS name. In the documents, `LISTEN(key)` is replaced by
    /// that listener's name, address and port, and `PORT(key)` for its port.
    async fn with(documents: &str, listeners: &[(&'static str, &str)]) -> Result<Option<Self>> {
        Self::launch(SERVICES, documents, listeners, Origin::Files).await
    }

    /// Like [`Self::with`], for documents that have faults.
    async fn with_stored(documents: &str, listeners: &[(&'static str, &str)]) -> Result<Option<Self>> {
        Self::launch(SERVICES, documents, listeners, Origin::Stored).await
    }

    async fn launch(
        services: &str,
        documents: &str,
        listeners: &[(&'static str, &str)],
        origin: Origin,
    ) -> Result<Option<Self>> {
        let (mut documents, mut overrides, mut addresses) = (documents.to_owned(), Vec::new(), BTreeMap::new());
        for (key, name) in listeners {
            let [envoy, edge] = [free(LISTEN_IP)?, free(LISTEN_IP)?];
            documents = documents
                .replace(&format!("LISTEN({key})"), &format!("name: {name}, address: {LISTEN_IP}, port: PORT({key})"));
            documents = documents.replace(&format!("PORT({key})"), &envoy.port().to_string());
            overrides.push(format!("--listen-override={name}={edge}"));
            addresses.insert(*key, [envoy, edge]);
        }
        // `localhost` resolves to the Belgian backend, like a wrong DNS record would.
        let (germany, belgium) = (Echo::start("DE", "127.0.71.1").await?, Echo::start("BE", "127.0.0.1").await?);
        let backends = [germany.address, belgium.address];
        let write = |dir: &Path, at: &Addresses| {
            fs::write(dir.join(EXTRA), expand(&documents, at, &endpoints(backends)))?;
            write_fleet(dir, at, backends, services)?;
            match origin {
                Origin::Files => Ok(()),
                Origin::Stored => stored::commit_files(dir, &dir.with_file_name("store")),
            }
        };
        let testbed = Testbed::edited(false, None, write).await?;
        testbed.await_status("every vantage votes and all is healthy", |status| is_ready(&status)).await?;
        let Some((envoy, _)) = testbed.envoy().await? else { return Ok(None) };
        let edge = testbed.edge_with("edge-1", &overrides).await?;
        let proxies = Self { edge, testbed, germany, belgium, envoy, listeners: addresses };
        proxies.testbed.await_acks(2).await?;
        for (_, proxy) in proxies.both() {
            let request = get("/", "host: shop.test\nx-class: open");
            let country = || async { Ok(send(proxy, &request).await?.field("country")) };
            until_value("a request of the class `open` goes to Belgium", country, |country| country == "BE").await?;
        }
        Ok(Some(proxies))
    }

    fn both(&self) -> [(&'static str, SocketAddr); 2] {
        [("Envoy", self.testbed.at.listener), ("edge-proxy", self.edge.listener)]
    }

    fn at(&self, listener: &str) -> [(&'static str, SocketAddr); 2] {
        let [envoy, edge] = self.listeners[listener];
        [("Envoy", envoy), ("edge-proxy", edge)]
    }

    /// Like [`Self::apply`] for a change that must fail. Restores the file, and returns the error.
    fn refused(&self, file: &str, change: (&str, &str), flags: &[&str]) -> Result<String> {
        let path = self.testbed.file("fleet").join(file);
        let (before, applied) = (fs::read(&path)?, self.apply(file, change, flags));
        fs::write(path, before)?;
        applied.map_or_else(|error| Ok(error.to_string()), |printed| anyhow::bail!("it was applied: {printed}"))
    }

    /// Replaces a text in a configuration file, and applies the configuration with these extra `flags`.
    fn apply(&self, file: &str, (from, to): (&str, &str), flags: &[&str]) -> Result<String> {
        let (dir, path) = (self.testbed.file("fleet"), self.testbed.file("fleet").join(file));
        let text = fs::read_to_string(&path)?;
        ensure!(text.contains(from), "{file} has no `{from}`");
        fs::write(&path, text.replace(from, to))?;
        let apply = ["config", "apply", &dir.to_string_lossy(), "--reason", "a test", "--accept-gap", "--yes"];
        let output = self.testbed.cli(&[&apply, flags].concat())?;
        let printed = String::from_utf8([output.stdout, output.stderr].concat())?;
        ensure!(output.status.success(), printed);
        Ok(printed)
    }
}

/// Whether the fleet is healthy, apart from any faults that a test has put into its configuration.
fn is_ready(status: &Status) -> bool {
    let is_fault = |alarm: &String| alarm.contains("has a fault");
    let has_only_faults = !status.alarms.is_empty() && status.alarms.iter().all(is_fault);
    let is_healthy = status.summary == "ok" || (has_only_faults && status.unhealthy.is_empty());
    is_healthy && status.vantages_eligible == status.vantages_configured
}

fn write_fleet(dir: &Path, at: &Addresses, backends: [SocketAddr; 2], services: &str) -> Result<()> {
    let places = fs::read_to_string(dir.join("places.yaml"))?;
    fs::write(
        dir.join("places.yaml"),
        places.replace("jurisdiction: NL", "jurisdiction: BE").replace("$0.30", "$0.10"),
    )?;
    Ok(fs::write(dir.join("service.yaml"), expand(services, at, &endpoints(backends)))?)
}

/// The endpoints of the German and the Belgian backend.
fn endpoints([germany, belgium]: [SocketAddr; 2]) -> String {
    let endpoint =
        |(region, at): (&str, SocketAddr)| format!("{{ region: {region}, host: {}, port: {} }}", at.ip(), at.port());
    [("one/a", germany), ("two/b", belgium)].map(endpoint).join(", ")
}

fn expand(documents: &str, at: &Addresses, endpoints: &str) -> String {
    documents
        .replace(
            "LISTENER",
            &format!("{{ name: public, address: {}, port: {} }}", at.listener.ip(), at.listener.port()),
        )
        .replace("CHECK", "interval: 500ms, timeout: 1s, unhealthyAfter: 20, healthyAfter: 1")
        .replace("CLASS", "clientCanSet: true, priority: 0, demand: { edge-de: 10 rps }, migrationCost: $0")
        .replace("ENDPOINTS", endpoints)
}

/// Replaces `PAIR(name)` with the files of that certificate, and `DIR` with the authority's directory.
fn with_files(documents: &str, ca: &certificates::Authority) -> String {
    let pair = |(name, rest): (&str, &str)| {
        format!("{{ certificateFile: DIR/{name}.pem, keyFile: DIR/{name}-key.pem }}{rest}")
    };
    let mut parts = documents.split("PAIR(");
    let start = parts.next().unwrap_or_default().to_owned();
    (start + &parts.filter_map(|part| part.split_once(')').map(pair)).collect::<String>())
        .replace("DIR", &ca.dir.path().to_string_lossy())
}

/// The value of `series`, which includes its labels, on a page of Prometheus metrics.
fn metric(page: &str, series: &str) -> Result<f64> {
    let value = page.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
    Ok(value.with_context(|| format!("there is no {series}"))?.parse()?)
}

/// An HTTP/1.1 GET. `headers` are separated by line feeds.
fn get(target: &str, headers: &str) -> String {
    format!("GET {target} HTTP/1.1\n{headers}\n\n")
}

/// The head of an HTTP/1 response.
#[derive(Debug)]
struct Reply {
    status: u16,
    headers: Vec<(String, String)>,
}

impl Reply {
    /// The values of the header `x-NAME`, or `-` if there are none.
    fn field(&self, name: &str) -> String {
        self.header(&format!("x-{name}"))
    }

    fn header(&self, name: &str) -> String {
        let values = self.headers.iter().filter(|(key, _)| key == name);
        values.map(|(_, value)| value.clone()).reduce(|all, next| format!("{all}|{next}")).unwrap_or("-".to_owned())
    }
}

/// An HTTP/1 client that sends exactly the given text, except that line feeds become CRLF.
struct Connection(BufReader<Box<dyn Duplex>>);

trait Duplex: AsyncRead + AsyncWrite + Unpin + Send {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send> Duplex for T {}

impl Connection {
    async fn open(to: SocketAddr) -> Result<Self> {
        let socket = TcpStream::connect(to).await?;
        socket.set_nodelay(true)?;
        Ok(Self::over(socket))
    }

    fn over(stream: impl Duplex + 'static) -> Self {
        Self(BufReader::new(Box::new(stream)))
    }

    async fn send(&mut self, request: &str) -> Result<Reply> {
        self.write(request).await?;
        self.reply().await
    }

    async fn write(&mut self, text: &str) -> Result<()> {
        Ok(self.0.write_all(text.replace('\n', "\r\n").as_bytes()).await?)
    }

    /// Reads the next response head, and discards a body of known length.
    async fn reply(&mut self) -> Result<Reply> {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            ensure!(timeout(TIMEOUT, self.0.read_line(&mut head)).await?? > 0, "closed after {head:?}");
        }
        let status = head.split(' ').nth(1).context("no status")?.parse()?;
        let fields = head.lines().skip(1).filter_map(|line| line.split_once(": "));
        let headers: Vec<_> = fields.map(|(name, value)| (name.to_ascii_lowercase(), value.to_owned())).collect();
        let length = headers.iter().find(|(name, _)| name == "content-length").map_or(Ok(0), |(_, n)| n.parse())?;
        timeout(TIMEOUT, self.0.read_exact(&mut vec![0; length])).await??;
        Ok(Reply { status, headers })
    }

    /// Opens a WebSocket of `class`, and returns it with the country of its backend.
    async fn websocket(to: SocketAddr, class: &str) -> Result<(Self, String)> {
        let mut connection = Self::open(to).await?;
        let headers = format!("host: shop.test\nx-class: {class}\nconnection: upgrade\nupgrade: websocket");
        connection.write(&get("/stream", &headers)).await?;
        let reply = connection.reply().await?;
        ensure!(reply.status == 101, "{reply:?}");
        connection.ping().await.context("the WebSocket closed right after its handshake")?;
        Ok((connection, reply.field("country")))
    }

    /// Sends a byte through a WebSocket and waits for its echo.
    async fn ping(&mut self) -> Result<()> {
        self.0.write_u8(7).await?;
        ensure!(timeout(TIMEOUT, self.0.read_u8()).await?? == 7);
        Ok(())
    }
}

/// Sends one request on a new connection.
async fn send(to: SocketAddr, request: &str) -> Result<Reply> {
    Connection::open(to).await?.send(request).await
}
