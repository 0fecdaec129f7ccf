//! Compares the verdicts of `config check`, the edge's TLS code and a real Envoy on the corpus in `key_material.sh`.
//!
//! Envoy loads some files only in part, so a proxy's verdict is whether OpenSSL completes a verified handshake with it.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Stdio;
use tidegate_e2e::testbed::{LISTEN_IP, TIMEOUT, admin_page, free};
use tidegate_e2e::{Process, until_value};
use tidegate_identity::traffic::{KeyPairPaths, ListenerSettings, ListenerTls};
use tokio::io::AsyncReadExt;
use tokio::net::TcpListener;
use tokio::process::Command;

/// The cases that Envoy serves but the check refuses, because the edge cannot use them.
const ONLY_ENVOY: [&str; 9] = [
    "ca/trusted",
    "ca/trusted-second",
    "pair/pkcs8-as-pkcs1",
    "pair/pkcs8-as-sec1",
    "pair/rsa-exponent-3",
    "pair/sec1-compressed",
    "pair/sec1-no-public",
    "pair/trusted",
    "pair/version-1",
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_check_accepts_exactly_the_key_material_that_both_proxies_serve() -> Result<()> {
    let Some(program) = tidegate_e2e::process::envoy() else { return tidegate_e2e::skip(tidegate_e2e::NO_ENVOY) };
    let temporary = tempfile::tempdir()?;
    let dir = temporary.path();
    let cases = write_corpus(dir).await?;
    let (_envoy, envoy_addresses) = start_envoy(&program, dir, &cases).await?;
    let mut disagreements = Vec::new();
    for (case, settings) in &cases {
        let envoy_serves = match envoy_addresses.get(case) {
            Some(address) => serves(dir, settings, *address).await?,
            None => false,
        };
        let edge = ListenerTls::new(settings.clone())?;
        match edge.check_files() {
            Ok(()) if !envoy_serves => disagreements.push(format!("{case}: accepted, but Envoy does not serve it")),
            Ok(()) => {
                if !edge_serves(dir, settings, edge).await? {
                    disagreements.push(format!("{case}: accepted, but the edge does not serve it"));
                }
            }
            Err(error) => {
                let error = error.to_string();
                ensure!(error.contains(case) && error.contains("; "), "{case}: no file or no fix in: {error}");
                if envoy_serves && !ONLY_ENVOY.contains(&case.as_str()) {
                    disagreements.push(format!("{case}: Envoy serves it, but {error}"));
                }
            }
        }
    }
    ensure!(envoy_addresses.contains_key("pair/plain"), "Envoy loaded only {envoy_addresses:?}");
    ensure!(disagreements.is_empty(), "{disagreements:#?}");
    Ok(())
}

/// Returns the settings of a listener for each case.
async fn write_corpus(dir: &Path) -> Result<BTreeMap<String, ListenerSettings>> {
    let written = Command::new("sh").args(["-c", include_str!("key_material.sh")]).current_dir(dir).output().await?;
    ensure!(written.status.success(), "{}", String::from_utf8_lossy(&written.stderr));
    let mut cases = BTreeMap::new();
    for kind in ["pair", "ca"] {
        for entry in fs::read_dir(dir.join(kind))? {
            let case = format!("{kind}/{}", entry?.file_name().to_string_lossy());
            let is_bundle = kind == "ca";
            let pair = dir.join(if is_bundle { "pair/plain" } else { case.as_str() }).display().to_string();
            let paths = KeyPairPaths { certificate: format!("{pair}/cert.pem"), key: format!("{pair}/key.pem") };
            let settings = ListenerSettings {
                certificates: vec![paths],
                client_ca_file: is_bundle.then(|| format!("{}/{case}/ca.pem", dir.display())),
                client_certificate_required: is_bundle,
                alpn: Vec::new(),
            };
            cases.insert(case, settings);
        }
    }
    Ok(cases)
}

/// Starts one Envoy with a listener for each case, and returns the addresses of those that it accepts.
async fn start_envoy(
    program: &Path,
    dir: &Path,
    cases: &BTreeMap<String, ListenerSettings>,
) -> Result<(Process, BTreeMap<String, SocketAddr>)> {
    let admin = free(LISTEN_IP)?;
    let [listeners, bootstrap] = ["listeners.json", "envoy.json"].map(|name| dir.join(name));
    let resources: Vec<Value> = cases.iter().map(|(case, settings)| envoy_listener(case, settings)).collect();
    fs::write(&listeners, json!({ "resources": resources }).to_string())?;
    // A bad static listener would stop Envoy. With LDS, it rejects that listener alone.
    let config = json!({
        "node": { "id": "corpus", "cluster": "corpus" },
        "admin": { "address": { "socket_address": { "address": admin.ip(), "port_value": admin.port() } } },
        "dynamic_resources": { "lds_config": { "path_config_source": { "path": listeners } } },
    });
    fs::write(&bootstrap, config.to_string())?;
    let bootstrap = bootstrap.display().to_string();
    let args = ["-c", bootstrap.as_str(), "--concurrency", "1", "--disable-hot-restart"].map(str::to_owned);
    let process = Process::start(program, &args, &dir.join("envoy.log"))?;
    let ready = until_value("Envoy is ready", || admin_page(admin, "/ready"), |page| page.contains("LIVE"));
    ready.await.with_context(|| process.log_tail())?;
    let mut addresses = BTreeMap::new();
    for line in admin_page(admin, "/listeners").await?.lines() {
        let (case, address) = line.split_once("::").with_context(|| format!("no listener in `{line}`"))?;
        addresses.insert(case.to_owned(), address.parse()?);
    }
    Ok((process, addresses))
}

fn envoy_listener(case: &str, settings: &ListenerSettings) -> Value {
    let pair = &settings.certificates[0];
    // The server also adds Ed25519, which Envoy lacks by default.
    let signatures = ["ecdsa_secp256r1_sha256", "ecdsa_secp384r1_sha384", "ed25519", "rsa_pss_rsae_sha256"];
    let mut common = json!({
        "tls_certificates": [
            { "certificate_chain": { "filename": pair.certificate }, "private_key": { "filename": pair.key } },
        ],
        "tls_params": { "signature_algorithms": signatures },
    });
    if let Some(path) = &settings.client_ca_file {
        common["validation_context"] = json!({ "trusted_ca": { "filename": path } });
    }
    let tls = json!({
        "@type": "type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.DownstreamTlsContext",
        "common_tls_context": common,
        "require_client_certificate": settings.client_certificate_required,
    });
    let echo = json!({ "@type": "type.googleapis.com/envoy.extensions.filters.network.echo.v3.Echo" });
    json!({
        "@type": "type.googleapis.com/envoy.config.listener.v3.Listener",
        "name": case,
        "address": { "socket_address": { "address": "127.0.0.1", "port_value": 0 } },
        "filter_chains": [{
            "transport_socket": { "name": "tls", "typed_config": tls },
            "filters": [{ "name": "echo", "typed_config": echo }],
        }],
    })
}

async fn edge_serves(dir: &Path, settings: &ListenerSettings, tls: ListenerTls) -> Result<bool> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    let server = tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            if let Ok(mut stream) = tls.acceptor().accept(socket).await {
                // The client closes first, so that it sees no error.
                let _ = stream.read_to_end(&mut Vec::new()).await;
            }
        }
    });
    let verdict = serves(dir, settings, address).await;
    server.abort();
    verdict
}

/// Whether the listener presents a whole chain and, if it has a bundle, admits a client of each CA in it.
async fn serves(dir: &Path, settings: &ListenerSettings, address: SocketAddr) -> Result<bool> {
    if settings.client_ca_file.is_none() {
        return handshake(dir, address, "").await;
    }
    // With TLS 1.3, the client's handshake would end before the server has checked its certificate.
    let client = |ca: &str| format!("-tls1_2 -cert {ca}-client.pem -key {ca}-client.key");
    Ok(handshake(dir, address, &client("root")).await? && handshake(dir, address, &client("other")).await?)
}

async fn handshake(dir: &Path, address: SocketAddr, flags: &str) -> Result<bool> {
    let args = format!("s_client -connect {address} -CAfile root.pem -verify_return_error -purpose any {flags}");
    let mut openssl = Command::new("openssl");
    openssl.args(args.split_whitespace()).current_dir(dir).stdin(Stdio::null()).kill_on_drop(true);
    Ok(tokio::time::timeout(TIMEOUT, openssl.output()).await??.status.success())
}
