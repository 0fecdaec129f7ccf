//! HTTPS from clients and mTLS to backends: SNI, ALPN, classes by certificate, rotation and bad certificates.

use super::certificates::Authority;
use super::echo::Echo;
use super::requests::check;
use super::{Connection, Origin, Proxies, get, send};
use anyhow::{Context, Result, ensure};
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustls::crypto::aws_lc_rs::kx_group::{SECP256R1, SECP384R1, X25519, X25519MLKEM768};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use tidegate_e2e::until_value;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

/// Two services share an HTTPS listener. The backends of both require a client certificate, also from probers.
const SERVICES: &str = r#"
apiVersion: tidegate/v1
kind: Service
name: bank
spec:
  listener: { LISTEN(secure), tls: { certificates: [PAIR(bank)], clientValidation: { caFile: DIR/ca.pem, optional: true }, redirectPort: PORT(redirect) } }
  domains: [bank.test]
  routes: [{ prefix: / }]
  healthCheck: { http: { path: /healthz }, CHECK }
  upstream: { tls: { caFile: DIR/ca.pem, hostname: backend.test, clientCertificate: PAIR(proxy) } }
  unmatched: open
  classes:
    - { name: eu, permitted: [DE], match: { clientCertificate: "spiffe://test/eu/*" }, CLASS }
    - { name: be, permitted: [BE, DE], match: { clientCertificate: "*.be.test" }, CLASS }
    - { name: open, permitted: [anywhere], match: { pathPrefix: /open }, CLASS }
  endpoints: [SECURE]
---
apiVersion: tidegate/v1
kind: Service
name: vault
spec:
  listener: { LISTEN(secure), tls: { certificates: [PAIR(vault)], clientValidation: { caFile: DIR/ca.pem, optional: true }, redirectPort: PORT(redirect) } }
  domains: [vault.test]
  routes: [{ prefix: / }]
  healthCheck: { grpc: {}, CHECK }
  upstream: { tls: { caFile: DIR/ca.pem, subjectAltNames: ["spiffe://test/backend"], clientCertificate: PAIR(proxy) } }
  classes: [{ name: eu, permitted: [DE], CLASS }]
  endpoints: [SECURE]
"#;

async fn start(ca: &Authority, services: &str, origin: Origin) -> Result<Option<(Proxies, [Echo; 2])>> {
    ca.issue("bank", &["bank.test"])?;
    ca.issue("vault", &["vault.test"])?;
    ca.issue("proxy", &["spiffe://test/proxy"])?;
    ca.issue("backend", &["backend.test", "spiffe://test/backend"])?;
    let tls = || ca.acceptor("backend").map(Some);
    let backends =
        [Echo::with_tls("DE", "127.0.71.1", tls()?).await?, Echo::with_tls("BE", "127.0.0.1", tls()?).await?];
    let services = services.replace("SECURE", &super::endpoints(backends.each_ref().map(|echo| echo.address)));
    let listeners = [("secure", "secure"), ("redirect", "secure/redirect")];
    let proxies = Proxies::launch(super::SERVICES, &super::with_files(&services, ca), &listeners, origin).await?;
    Ok(proxies.map(|proxies| (proxies, backends)))
}

async fn handshake(client: &TlsConnector, to: SocketAddr, host: &str) -> Result<TlsStream<TcpStream>> {
    let socket = TcpStream::connect(to).await?;
    socket.set_nodelay(true)?;
    Ok(client.connect(host.to_owned().try_into()?, socket).await?)
}

async fn https(client: &TlsConnector, to: SocketAddr, target: &str, headers: &str) -> Result<super::Reply> {
    let request = get(target, format!("host: bank.test\n{headers}").trim_end());
    Connection::over(handshake(client, to, "bank.test").await?).send(&request).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn https_and_mtls_carry_requests_and_certificates_rotate_under_load() -> Result<()> {
    let ca = Authority::new()?;
    let Some((proxies, _backends)) = start(&ca, SERVICES, Origin::Stored).await? else { return Ok(()) };
    for ((name, proxy), (_, plain)) in proxies.at("secure").into_iter().zip(proxies.at("redirect")) {
        requests_and_classes(&ca, proxy).await.context(name)?;
        post_quantum_key_exchange_is_preferred(&ca, proxy).await.context(name)?;
        let redirect = send(plain, &get("/a?b", "host: bank.test:81")).await?;
        let wanted = format!("https://bank.test:{}/a?b", proxies.at("secure")[0].1.port());
        ensure!(redirect.status == 308 && redirect.header("location") == wanted, "{name}: {redirect:?}");
    }
    let (client, done) = (&ca.connector(None, "http/1.1")?, &AtomicBool::new(false));
    let load = async |(name, proxy): (&'static str, SocketAddr)| {
        while !done.load(Ordering::Relaxed) {
            check(&https(client, proxy, "/", "").await.context(name)?, "200").context(name)?;
        }
        anyhow::Ok(())
    };
    let rotate = async {
        let new = ca.issue("bank", &["bank.test"])?;
        ca.issue("proxy", &["spiffe://test/renewed"])?;
        for (name, proxy) in proxies.at("secure") {
            let is_new = || async {
                Ok(handshake(client, proxy, "bank.test").await?.get_ref().1.peer_certificates()
                    == Some(std::slice::from_ref(&new)))
            };
            until_value(&format!("{name} presents the new certificate"), is_new, |is_new| is_new).await?;
            // The backend closes its connection after this path, so the next request needs a new handshake.
            let caller = || async { Ok(https(client, proxy, "/close", "").await?.field("caller")) };
            until_value(&format!("{name} presents its new client certificate"), caller, |id| {
                id == "spiffe://test/renewed"
            })
            .await?;
        }
        done.store(true, Ordering::Relaxed);
        anyhow::Ok(())
    };
    let [envoy, edge] = proxies.at("secure");
    tokio::try_join!(load(envoy), load(edge), rotate)?;
    no_key_left_its_file(&ca, &proxies)
}

async fn requests_and_classes(ca: &Authority, proxy: SocketAddr) -> Result<()> {
    let anonymous = ca.connector(None, "http/1.1")?;
    let country = || async { Ok(https(&anonymous, proxy, "/", "").await?.field("country")) };
    until_value("a request without a class goes to Belgium", country, |country| country == "BE").await?;
    let forged =
        "x-forwarded-proto: http\nx-tidegate-client-names: ,spiffe://test/eu/a,\nx-forwarded-client-cert: URI=a";
    let expected = "200 country=BE seen-x-forwarded-proto=https seen-x-forwarded-client-cert=- caller=spiffe://test/proxy sni=backend.test";
    check(&https(&anonymous, proxy, "/", forged).await?, expected)?;
    for (names, target, expected) in [
        (&["spiffe://test/eu/a"][..], "/", "200 country=DE seen-x-tidegate-client-names=-"),
        (&["spiffe://test/eu/a"], "/open", "200 country=DE"),
        (&["other.test", "spiffe://test/other", "spiffe://test/eu/a"], "/", "200 country=DE"),
        (&["spiffe://test/europe"], "/", "200 country=BE"),
        (&["a.be.test", "spiffe://test/eu/a"], "/open", "451"),
    ] {
        ca.issue("client", names)?;
        let client = ca.connector(Some((ca, "client")), "http/1.1")?;
        check(&https(&client, proxy, target, "").await?, expected).with_context(|| format!("{names:?} {target}"))?;
    }
    // Neither proxy asks for this type of key, so the client sends no certificate and gets no class.
    ca.issue("p521-client", &["spiffe://test/eu/a"])?;
    let client = ca.connector(Some((ca, "p521-client")), "http/1.1")?;
    check(&https(&client, proxy, "/", "").await?, "200 country=BE")?;

    let other_ca = Authority::new()?;
    other_ca.issue("client", &["spiffe://test/eu/a"])?;
    let foreign = https(&ca.connector(Some((&other_ca, "client")), "http/1.1")?, proxy, "/", "").await;
    ensure!(foreign.is_err(), "another CA's certificate was accepted: {foreign:?}");

    let stream = handshake(&ca.connector(None, "h2")?, proxy, "vault.test").await?;
    ensure!(stream.get_ref().1.alpn_protocol() == Some(&b"h2"[..]));
    let (mut sender, driver) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await?;
    tokio::spawn(driver);
    let response = sender.send_request(hyper::Request::get("https://vault.test/").body(String::new())?).await?;
    ensure!(response.headers().get("x-version").is_some_and(|version| version == "HTTP/2.0"), "{response:?}");
    Ok(())
}

/// Checks both sides of the proxy, and that clients without the post-quantum group still connect.
async fn post_quantum_key_exchange_is_preferred(ca: &Authority, proxy: SocketAddr) -> Result<()> {
    let groups = [X25519MLKEM768, X25519, SECP256R1, SECP384R1];
    // The proxies rank the classical groups differently, so each of those is offered alone.
    for offered in std::iter::once(&groups[..]).chain(groups.chunks(1)) {
        let expected = offered[0];
        let stream = handshake(&ca.connector_offering(offered)?, proxy, "bank.test").await?;
        let group = stream.get_ref().1.negotiated_key_exchange_group().context("no key exchange")?;
        ensure!(group.name() == expected.name(), "the proxy chose {group:?} instead of {expected:?}");
        let reply = Connection::over(stream).send(&get("/", "host: bank.test")).await?;
        check(&reply, "200 key-exchange=X25519MLKEM768")?;
    }
    Ok(())
}

/// Searches the store, the edge's saved state and every log.
fn no_key_left_its_file(ca: &Authority, proxies: &Proxies) -> Result<()> {
    let key = std::fs::read_to_string(ca.path("vault-key"))?;
    let secret = key.lines().nth(2).context("the key is too short")?;
    let search =
        std::process::Command::new("grep").args(["-rlF", "--", secret]).arg(proxies.testbed.file("")).output()?;
    ensure!(search.status.code() == Some(1), "{search:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bad_certificates_are_refused_and_the_last_good_configuration_keeps_serving() -> Result<()> {
    let ca = Authority::new()?;
    // A wider fallback would refuse every change before a canary saw it.
    let services = SERVICES.replace("unmatched: open", "unmatched: eu");
    let Some((proxies, _backends)) = start(&ca, &services, Origin::Files).await? else { return Ok(()) };
    ca.issue_until("expired", &["bank.test"], 2001)?;
    let client = ca.connector(None, "http/1.1")?;
    for (canary, (from, to), error) in [
        ("edge-1", ("/bank", "/expired"), "expired.pem expired on 2001-01-01; renew it"),
        ("edge-1", ("/bank-key", "/vault-key"), "vault-key.pem is not the key of the first certificate in"),
        ("edge-1", ("/bank", "/missing"), "missing.pem cannot be read"),
        ("envoy-1", ("/bank", "/missing"), "missing.pem"),
        ("envoy-1", ("/proxy", "/missing"), "missing.pem"),
        (
            "edge-1",
            ("hostname: backend.test", "hostname: wrong.test"),
            "not for [wrong.test]; correct `upstream.tls.hostname`",
        ),
    ] {
        let refusal = proxies
            .refused(super::EXTRA, (from, to), &["--edge", canary, "--skip-probes"])
            .with_context(|| format!("{to} on {canary}"))?;
        ensure!(refusal.contains(error), "{canary}: {refusal}");
        proxies.testbed.await_acks(2).await?;
        for (name, proxy) in proxies.at("secure") {
            check(&https(&client, proxy, "/", "").await?, "200")
                .with_context(|| format!("{name} after {to} on {canary}"))?;
        }
    }
    // Without a canary or probes, Envoy and the probers find a wrong name only when they connect. No request gets through.
    proxies.apply(super::EXTRA, ("spiffe://test/backend", "spiffe://test/other"), &["--at-once", "--skip-probes"])?;
    let (_, envoy) = proxies.at("secure")[0];
    let status = || async {
        let stream = handshake(&client, envoy, "vault.test").await?;
        Ok(Connection::over(stream).send(&get("/", "host: vault.test")).await?.status)
    };
    until_value("Envoy refuses the backend", status, |status| status == 503).await
}
