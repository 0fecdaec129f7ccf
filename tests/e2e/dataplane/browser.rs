//! A web application in real Chromium, with tokens from a real OpenID Connect provider that replaces its signing key.
//!
//! The page, the provider, the backends and the checks are in `tests/e2e/browser`. This side runs the fleet.

use super::certificates::Authority;
use super::{Proxies, endpoints, with_files};
use crate::own_network::enter_own_network;
use anyhow::{Context, Result, ensure};
use serde::Deserialize;
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use tidegate_e2e::{program, skip};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};

const SERVICE: &str = r#"
apiVersion: tidegate/v1
kind: Service
name: orders
spec:
  listener: { LISTEN(front), tls: { certificates: [PAIR(site)] } }
  domains: [api.example.test, open.example.test]
  routes:
    - { prefix: /socket, timeout: none, retries: 0 }
    - prefix: /
      retries: 0
      cors:
        allowOrigins: ["ORIGIN"]
        allowMethods: [GET, PUT]
        allowHeaders: [authorization, content-type]
        exposeHeaders: [x-country]
        allowCredentials: true
  healthCheck: { http: { path: /healthz }, CHECK }
  upstream: { connectTimeout: 5s }
  jwt:
    issuer: "ISSUER"
    audiences: [shop-api]
    discovery: true
    caFile: DIR/ca.pem
    refreshInterval: 1s
    from: { cookie: session, queryParam: access_token }
    allowedOrigins: ["ORIGIN"]
  unmatched: open
  classes:
    - { name: eu, permitted: [DE], match: { jwtClaim: { path: [org, regions], contains: eu } }, CLASS }
    - { name: open, permitted: [anywhere], match: { host: open.example.test }, CLASS }
  endpoints: [BACKENDS]
"#;

/// The script prints this once its servers listen.
#[derive(Deserialize)]
struct FleetRequest {
    issuer: String,
    /// The origin of the application's page.
    origin: String,
    /// In Germany and in Belgium.
    backends: [SocketAddr; 2],
}

/// Looks among the tools that `cargo xtask setup` installs, and then on `PATH`.
fn find_program(name: &str) -> Result<Option<PathBuf>> {
    let installed = program("tidegate")?.parent().context("no directory")?.join("../tools/node/bin");
    let path = std::env::var_os("PATH").unwrap_or_default();
    let dirs = std::iter::once(installed).chain(std::env::split_paths(&path));
    let found = dirs.map(|dir| dir.join(name)).find(|file| file.is_file());
    Ok(found)
}

async fn start_fleet(request: &FleetRequest, ca: &Authority) -> Result<Option<Proxies>> {
    let service = SERVICE
        .replace("ISSUER", &request.issuer)
        .replace("ORIGIN", &request.origin)
        .replace("BACKENDS", &endpoints(request.backends));
    Proxies::with_stored(&with_files(&service, ca), &[("front", "front")]).await
}

fn describe((name, address): (&str, SocketAddr)) -> Value {
    json!({ "name": name, "ip": address.ip().to_string(), "port": address.port() })
}

#[tokio::test]
async fn page_on_another_origin_loses_no_request_while_its_provider_rotates_keys() -> Result<()> {
    let scripts = Path::new(env!("CARGO_MANIFEST_DIR")).join("browser");
    let has_packages = scripts.join("node_modules").is_dir();
    let (Some(node), Some(chromium), true) = (find_program("node")?, find_program("chromium")?, has_packages) else {
        return skip("Node.js, Chromium or the npm packages in tests/e2e/browser are missing: run `cargo xtask setup`");
    };
    // Chromium aborts its requests whenever the host gains or loses an address, and other tests add addresses.
    enter_own_network()?;
    let ca = Authority::new()?;
    ca.issue("site", &["localhost", "*.example.test"])?;
    let mut script = tokio::process::Command::new(node)
        .arg(scripts.join("rotation.js"))
        .env("CHROMIUM", chromium)
        .env("CERTIFICATE_FILE", ca.path("site"))
        .env("KEY_FILE", ca.path("site-key"))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;
    let mut input = script.stdin.take().context("the script has no input")?;
    let mut lines = BufReader::new(script.stdout.take().context("the script has no output")?).lines();

    let request = loop {
        let line = lines.next_line().await?.context("the script ended before its servers listened")?;
        if let Some(request) = line.strip_prefix("fleet: ") {
            break serde_json::from_str::<FleetRequest>(request)?;
        }
    };
    let Some(proxies) = start_fleet(&request, &ca).await? else { return Ok(()) };
    let addresses = json!(proxies.at("front").map(describe));
    input.write_all(format!("{addresses}\n").as_bytes()).await?;

    while let Some(line) = lines.next_line().await? {
        println!("{line}");
    }
    let status = script.wait().await?;
    ensure!(status.success(), "rotation.js failed; the server logged:\n{}", proxies.testbed.server.printed());
    Ok(())
}
