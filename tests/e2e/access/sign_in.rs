//! Single sign-on in real Chromium and with `tidegate login`, at a real OpenID Connect provider.
//!
//! The steps are in `sign-in.js` and `sessions.js` of `console/tests`, which also run the provider and add it to the fleet.

use crate::console::browse_with;
use anyhow::Result;
use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use tidegate_e2e::fleet::Addresses;
use tidegate_e2e::testbed::TIMEOUT;
use tidegate_e2e::{TestEtcd, Testbed, skip, until};
use tidegate_harness::paths::write_private;
use tidegate_harness::ports::reserve;

const NO_PACKAGES: &str = "the npm packages in tests/e2e/browser are missing: run `cargo xtask setup`";

fn has_packages() -> bool {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("browser/node_modules").is_dir()
}

/// Writes the provider's certificate and key, and returns the variables that name them.
fn provider_files(testbed: &Testbed) -> Result<Vec<(&'static str, PathBuf)>> {
    let provider = rcgen::generate_simple_self_signed(["localhost".to_owned()])?;
    let certificate_file = testbed.file("provider.pem");
    let key_file = testbed.file("provider-key.pem");
    fs::write(&certificate_file, provider.cert.pem())?;
    fs::write(&key_file, provider.signing_key.serialize_pem())?;
    Ok(vec![("CERTIFICATE_FILE", certificate_file), ("KEY_FILE", key_file)])
}

/// Runs `script` with a leader and a follower that share a `--sign-in` file, to which the script adds its provider.
pub(crate) async fn browse_with_sessions(script: &str, programs: &[(&'static str, PathBuf)]) -> Result<()> {
    if !has_packages() {
        return skip(NO_PACKAGES);
    }
    let Some(cluster) = TestEtcd::start().await? else { return Ok(()) };
    let mut testbed = Testbed::on_store(Path::new(&cluster.etcd.store_url("/cell"))).await?;
    let file = testbed.file("sign-in.yaml");
    write_private(&file, &format!("issuer: https://other.test\nsessionKeys: [{}]\n", "ab".repeat(32)))?;
    let flags = [format!("--sign-in={}", file.display())];
    testbed.server_flags = flags.to_vec();
    testbed.stop_server().await?;
    testbed.restart_server()?;
    testbed.await_healthy().await?;
    testbed.add_server_with(2, &flags)?;
    let follower = testbed.others[0].api;
    until("the follower is ready", TIMEOUT, || testbed.get_at(follower, "/readyz")).await?;

    let free_port = || reserve(Ipv4Addr::LOCALHOST.into()).map(|address| address.port());
    let ports = [free_port()?, free_port()?];
    let addresses = serde_json::json!({ "follower": format!("http://{follower}"), "ports": ports });
    let addresses_file = testbed.file("addresses.json");
    fs::write(&addresses_file, addresses.to_string())?;

    let mut env = provider_files(&testbed)?;
    env.push(("ADDRESSES_FILE", addresses_file));
    env.extend_from_slice(programs);
    let api = testbed.api;
    browse_with(&mut testbed, api, script, &env).await
}

#[tokio::test(flavor = "multi_thread")]
async fn sessions_renew_on_every_server_until_the_user_is_disabled() -> Result<()> {
    browse_with_sessions("sessions", &[]).await
}

/// A second service in the regions of `shop`, so that an operator of `shop` may not drain them.
fn blog(at: &Addresses) -> String {
    format!(
        "apiVersion: tidegate/v1\nkind: Service\nname: blog\nspec:
  listener: {{ name: public, address: {}, port: {} }}
  domains: [blog.test]
  routes: [{{ prefix: /, timeout: 2s, perTryTimeout: 250ms, retries: 2 }}]
  healthCheck: {{ http: {{ path: /healthz }}, interval: 1s, timeout: 1s, unhealthyAfter: 2, healthyAfter: 1 }}
  classes:
    - {{ name: eu, permitted: [DE, NL], match: {{ header: {{ name: x-class, value: eu }} }}, clientCanSet: true }}
  endpoints: [{{ region: one/a, host: {}, port: {} }}, {{ region: two/b, host: {}, port: {} }}]\n",
        at.listener.ip(),
        at.listener.port(),
        at.one[0].ip(),
        at.one[0].port(),
        at.two[0].ip(),
        at.two[0].port()
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn users_sign_in_until_their_session_expires_and_tokens_work_without_the_provider() -> Result<()> {
    if !has_packages() {
        return skip(NO_PACKAGES);
    }
    let mut testbed = Testbed::edited(false, None, |dir, at| Ok(fs::write(dir.join("blog.yaml"), blog(at))?)).await?;
    testbed.await_healthy().await?;

    let api = testbed.api;
    let env = provider_files(&testbed)?;
    browse_with(&mut testbed, api, "sign-in", &env).await
}
