//! Follows `docs/how-to/gateway.md` with a real Traefik. Only the guide's addresses and paths are replaced.
//!
//! Traefik describes its middlewares in `docs/content/reference/routing-configuration/http/middlewares` of its source.

use anyhow::{Context, Result, ensure};
use axum::Router;
use axum::http::{HeaderMap, HeaderName, StatusCode};
use reqwest::{Certificate, Client, RequestBuilder, Response};
use std::fs;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;
use tidegate_e2e::fleet::Addresses;
use tidegate_e2e::testbed::{LISTEN_IP, TIMEOUT, client, free};
use tidegate_e2e::{Load, Process, Testbed, skip, until, until_true};
use tidegate_harness::paths::tools;
use tokio::net::TcpListener;

const GUIDE: &str = include_str!("../../../docs/how-to/gateway.md");
const HOST: &str = "shop.test";
const SESSION: &str = "session=valid";
/// Traefik connects from 127.0.0.1, so neither user is a trusted hop.
const USER: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 73, 1));
const OTHER_USER: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 73, 2));
/// Long enough for Traefik to compress it.
const PAGE_BYTES: usize = 8192;

/// `shop` has the guide's settings. The endpoint of `loop` is the gateway.
const SERVICES: &str = "
apiVersion: tidegate/v1
kind: Service
name: shop
spec:
SETTINGS
  healthCheck: { http: { path: /healthz }, interval: 500ms, timeout: 1s }
  classes: [{ name: eu, permitted: [DE, NL], match: { header: { name: x-class, value: eu } } }]
  endpoints: [ENDPOINTS]
---
apiVersion: tidegate/v1
kind: Service
name: loop
spec:
LISTENER
  domains: [loop.test]
  healthCheck: { tcp: {} }
  classes: [{ name: all, permitted: [anywhere] }]
  endpoints: [GATEWAY]
";

/// The mistake that the guide warns of. The authorisation service counts the rounds.
const LOOPING_ROUTER: &str = "
http:
  routers:
    loop: { rule: Host(`loop.test`), middlewares: [authorise], service: tidegate }
";

/// The guide's YAML block number `index`, with these replacements.
fn guide_block(index: usize, replacements: &[(&str, String)]) -> Result<String> {
    let rest = GUIDE.split("```yaml\n").nth(index + 1).context("the guide lacks a block")?;
    let (block, _) = rest.split_once("```").context("the block does not end")?;
    let mut block = block.replace("shop.example.org", HOST);
    for (from, to) in replacements {
        ensure!(block.contains(from), "the guide has no {from}");
        block = block.replace(from, to);
    }
    Ok(block)
}

/// Serves until the test ends.
async fn serve(router: Router) -> Result<SocketAddr> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    let address = listener.local_addr()?;
    tokio::spawn(async move { axum::serve(listener, router).await });
    Ok(address)
}

/// Answers with `x-region`, and with each request header as `x-seen-NAME`.
fn application(region: &'static str, is_hung: Arc<AtomicBool>) -> Router {
    Router::new().fallback(move |headers: HeaderMap| {
        let hangs = is_hung.load(Ordering::Relaxed);
        async move {
            if hangs {
                std::future::pending::<()>().await;
            }
            let mut seen = HeaderMap::new();
            for (name, value) in &headers {
                if let Ok(name) = HeaderName::try_from(format!("x-seen-{name}")) {
                    seen.append(name, value.clone());
                }
            }
            (seen, [("x-region", region)], "a".repeat(PAGE_BYTES))
        }
    })
}

fn authorisation_service(checks: Arc<AtomicUsize>) -> Router {
    Router::new().fallback(move |headers: HeaderMap| {
        checks.fetch_add(1, Ordering::Relaxed);
        let is_signed_in = headers.get("cookie").is_some_and(|cookie| cookie == SESSION);
        let status = if is_signed_in { StatusCode::OK } else { StatusCode::UNAUTHORIZED };
        async move { (status, [("x-class", "eu")]) }
    })
}

fn services(at: &Addresses, [one, two]: [SocketAddr; 2], gateway: SocketAddr) -> Result<String> {
    let address = format!("{}, port: {}", at.listener.ip(), at.listener.port());
    let settings = guide_block(0, &[("0.0.0.0, port: 8080", address), ("10.0.9.0/24", "127.0.0.1/32".to_owned())])?;
    let endpoint =
        |region: &str, at: SocketAddr| format!("{{ region: {region}, host: {}, port: {} }}", at.ip(), at.port());
    Ok(SERVICES
        .replace("SETTINGS", &settings)
        .replace("LISTENER", settings.lines().next().context("no listener")?)
        .replace("ENDPOINTS", &[endpoint("one/a", one), endpoint("two/b", two)].join(", "))
        .replace("GATEWAY", &endpoint("two/b", gateway)))
}

struct Gateway {
    process: Process,
    /// Takes both HTTPS and HTTP.
    address: SocketAddr,
    certificate: Certificate,
    /// The number of requests to the authorisation service.
    checks: Arc<AtomicUsize>,
}

impl Gateway {
    async fn start(program: &Path, dir: &Path, address: SocketAddr, edge: SocketAddr) -> Result<Self> {
        let checks = Arc::new(AtomicUsize::new(0));
        let authorisation = serve(authorisation_service(Arc::clone(&checks))).await?;
        let replacements = [
            ("tidegate-edge.tidegate.svc:8080", edge.to_string()),
            ("auth.shop.svc", authorisation.to_string()),
            ("/etc/traefik", dir.display().to_string()),
        ];
        fs::create_dir(dir)?;
        fs::write(dir.join("shop.yaml"), guide_block(1, &replacements)?)?;
        fs::write(dir.join("loop.yaml"), LOOPING_ROUTER)?;
        let issued = tidegate_harness::self_signed([HOST.to_owned()])?;
        fs::write(dir.join("shop.pem"), issued.cert.pem())?;
        fs::write(dir.join("shop-key.pem"), issued.signing_key.serialize_pem())?;
        let args = [
            format!("--entryPoints.web.address={address}"),
            format!("--providers.file.directory={}", dir.display()),
            "--providers.file.watch=false".to_owned(),
            "--global.checkNewVersion=false".to_owned(),
            "--global.sendAnonymousUsage=false".to_owned(),
        ];
        let process = Process::start(program, &args, &dir.join("traefik.log"))?;
        Ok(Self { process, address, certificate: Certificate::from_der(issued.cert.der())?, checks })
    }

    /// A request of a user who is not signed in, and who trusts only the gateway's certificate.
    fn get(&self, user: IpAddr, path: &str) -> Result<RequestBuilder> {
        let client = Client::builder()
            .no_proxy()
            .timeout(TIMEOUT)
            .local_address(user)
            .resolve(HOST, self.address)
            .tls_certs_only([self.certificate.clone()])
            .build()?;
        Ok(client.get(format!("https://{HOST}:{}{path}", self.address.port())))
    }

    fn signed_in(&self) -> Result<RequestBuilder> {
        Ok(self.get(USER, "/")?.header("cookie", SESSION))
    }

    async fn await_region(&self, region: &str) -> Result<()> {
        let served = until("the expected region answers", TIMEOUT, || async {
            let response = self.signed_in()?.send().await?;
            ensure!(header(&response, "x-region") == region, "{response:?}");
            Ok(())
        });
        served.await.with_context(|| self.process.printed())
    }
}

/// Empty if the header is missing.
fn header<'a>(response: &'a Response, name: &str) -> &'a str {
    response.headers().get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn traefik_keeps_its_features_and_loses_no_request_in_a_failover() -> Result<()> {
    let traefik = tools().join("traefik/bin/traefik");
    if !traefik.exists() {
        return skip("no `traefik`: run `cargo xtask setup`");
    }
    let is_hung = Arc::new(AtomicBool::new(false));
    let one = serve(application("one/a", Arc::clone(&is_hung))).await?;
    let two = serve(application("two/b", Arc::default())).await?;
    let address = free(LISTEN_IP)?;
    let write = |dir: &Path, at: &Addresses| -> Result<()> {
        Ok(fs::write(dir.join("service.yaml"), services(at, [one, two], address)?)?)
    };
    let testbed = Testbed::edited(false, None, write).await?;
    let edge = testbed.edge().await?;
    let gateway = Gateway::start(&traefik, &testbed.file("traefik"), address, edge.listener).await?;
    gateway.await_region("one/a").await?;

    application_sees_the_users_address_and_scheme(&gateway).await?;
    authorisation_service_admits_and_classifies(&gateway).await?;
    pages_are_compressed(&gateway).await?;
    login_is_limited_for_each_user(&gateway).await?;
    loop_ends(&gateway).await?;

    testbed.await_share("one/a", |share| share > 0).await?;
    let load = Load::repeat(gateway.signed_in()?, Duration::from_millis(10));
    until_true("requests flow", || load.counts().0 > 10).await?;
    is_hung.store(true, Ordering::Relaxed);
    testbed.await_share("one/a", |share| share == 0).await?;
    gateway.await_region("two/b").await?;
    let (sent, _) = load.counts();
    until_true("requests still flow", || load.counts().0 > sent + 10).await?;
    load.expect_no_failure().await
}

async fn application_sees_the_users_address_and_scheme(gateway: &Gateway) -> Result<()> {
    let response = gateway.signed_in()?.header("x-forwarded-for", "192.0.2.1").send().await?;
    let hops: Vec<&str> = header(&response, "x-seen-x-forwarded-for").split(',').map(str::trim).collect();
    ensure!(hops.join(" ") == format!("{USER} 127.0.0.1"), "{response:?}");
    ensure!(header(&response, "x-seen-x-forwarded-proto") == "https", "{response:?}");
    Ok(())
}

async fn authorisation_service_admits_and_classifies(gateway: &Gateway) -> Result<()> {
    let refused = gateway.get(USER, "/")?.send().await?;
    ensure!(refused.status() == 401, "{refused:?}");
    let admitted = gateway.signed_in()?.header("x-class", "open").send().await?;
    ensure!(header(&admitted, "x-seen-x-class") == "eu", "{admitted:?}");
    let login = gateway.get(OTHER_USER, "/login")?.header("x-class", "eu").send().await?;
    ensure!(login.status() == 200 && header(&login, "x-seen-x-class").is_empty(), "{login:?}");
    Ok(())
}

async fn pages_are_compressed(gateway: &Gateway) -> Result<()> {
    let response = gateway.signed_in()?.header("accept-encoding", "zstd").send().await?;
    ensure!(header(&response, "content-encoding") == "zstd", "{response:?}");
    let body = response.bytes().await?;
    let page = zstd::decode_all(&body[..])?;
    ensure!(body.len() < PAGE_BYTES && page.len() == PAGE_BYTES);
    Ok(())
}

async fn login_is_limited_for_each_user(gateway: &Gateway) -> Result<()> {
    for (user, status) in [(USER, 200_u16), (USER, 200), (USER, 200), (USER, 429), (OTHER_USER, 200)] {
        let response = gateway.get(user, "/login")?.send().await?;
        ensure!(response.status() == status, "{user} should get {status}: {response:?}");
    }
    let other_route = gateway.signed_in()?.send().await?;
    ensure!(other_route.status() == 200, "{other_route:?}");
    Ok(())
}

async fn loop_ends(gateway: &Gateway) -> Result<()> {
    gateway.checks.store(0, Ordering::Relaxed);
    let request = client()?.get(format!("http://{}/", gateway.address)).timeout(TIMEOUT);
    let response = request.header("host", "loop.test").header("cookie", SESSION).send().await?;
    ensure!(response.status() == 508, "{response:?}");
    // The proxy forwards the request eight times, refuses the ninth, and retries none.
    let rounds = gateway.checks.load(Ordering::Relaxed);
    ensure!(rounds == 9, "the request passed the gateway {rounds} times");
    Ok(())
}
