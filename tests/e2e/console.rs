//! The web console in a real browser. The browser's steps are in `console/tests`, and ask this side to inject faults.

mod browser;
#[cfg(feature = "slow")]
mod incidents;
mod staging;

use anyhow::{Result, bail, ensure};
use browser::{Browser, Tools};
use serde_json::Value;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;
use tidegate_e2e::testbed::client;
use tidegate_e2e::{TestEtcd, Testbed, until};

/// Runs `console/tests/SCRIPT.js` against the server at `api`.
async fn browse(testbed: &mut Testbed, api: SocketAddr, script: &str) -> Result<()> {
    browse_with(testbed, api, script, &[]).await
}

/// Like [`browse`], with environment variables that name further files.
pub(crate) async fn browse_with(
    testbed: &mut Testbed,
    api: SocketAddr,
    script: &str,
    files: &[(&str, PathBuf)],
) -> Result<()> {
    let Some(tools) = Tools::find()? else { return Ok(()) };
    let cli = testbed.command("token-operator")?;
    let mut command = tools.command(script, api, &testbed.file(""));
    command.envs(cli.get_envs().filter_map(|(name, value)| Some((name, value?))));
    command.envs(files.iter().cloned());
    let mut browser = Browser::start(&mut command)?;
    while let Some(request) = browser.next_request().await? {
        match request.as_str() {
            "kill one/a" => testbed.one.clear(),
            "kill the server" => testbed.server.sigkill()?,
            "restart the server" => testbed.restart_server()?,
            other => bail!("unknown request `{other}`"),
        }
        browser.reply().await?;
    }
    Ok(())
}

/// A service with one endpoint in two/b, which only the Netherlands may serve.
fn service(i: u32, listener: SocketAddr, backend: SocketAddr, interval: &str) -> String {
    format!(
        "apiVersion: tidegate/v1\nkind: Service\nname: app-{i:03}\nspec:
  listener: {{ name: public, address: {}, port: {} }}
  domains: [host-{i:03}.test]
  routes: [{{ prefix: /, timeout: 2s, perTryTimeout: 250ms, retries: 2 }}]
  healthCheck: {{ http: {{ path: /healthz }}, interval: {interval}, timeout: 1s, unhealthyAfter: 2, healthyAfter: 1 }}
  classes:
    - {{ name: nl, permitted: [NL], match: {{ header: {{ name: x-class, value: nl }} }}, clientCanSet: true }}
  endpoints: [{{ region: two/b, host: {}, port: {} }}]\n",
        listener.ip(),
        listener.port(),
        backend.ip(),
        backend.port()
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn operator_drains_restores_and_watches_an_outage() -> Result<()> {
    let mut testbed = Testbed::start().await?;
    let _edge = testbed.edge().await?;
    let api = testbed.api;
    browse(&mut testbed, api, "operate").await
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread")]
async fn follower_previews_a_drain_and_passes_it_to_the_leader() -> Result<()> {
    let Some(etcd) = TestEtcd::start().await? else { return Ok(()) };
    let mut testbed = Testbed::with_three_servers(&etcd).await?;
    let follower = testbed.others[0].api;
    browse(&mut testbed, follower, "follower").await?;
    until("the leader has the drain", tidegate_e2e::testbed::TIMEOUT, || async {
        ensure!(testbed.status().await?.drains.len() == 1);
        Ok(())
    })
    .await
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread")]
async fn thousand_services_can_be_paged_and_searched() -> Result<()> {
    let mut testbed = Testbed::edited(false, None, |dir, at| {
        let service = |i| service(i, at.listener, at.two[0], "60s");
        Ok(std::fs::write(dir.join("apps.yaml"), (1..1_000).map(service).collect::<Vec<_>>().join("---\n"))?)
    })
    .await?;
    let api = testbed.api;
    browse(&mut testbed, api, "large-fleet").await
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread")]
async fn healthy_region_is_down_for_a_service_that_fails_there() -> Result<()> {
    let closed = tidegate_harness::ports::reserve(Ipv4Addr::LOCALHOST.into())?;
    let testbed = Testbed::edited(false, None, |dir, at| {
        Ok(std::fs::write(dir.join("app.yaml"), service(1, at.listener, closed, "1s"))?)
    })
    .await?;
    let health = async |query: &str| -> Result<Value> {
        let regions: Value = testbed.json(&format!("/v1/regions{query}")).await?;
        Ok(regions["regions"][1]["health"].clone())
    };
    until("two/b is down for app-001 alone", Duration::from_secs(60), || async {
        let seen = [health("?traffic=app-001").await?, health("?traffic=shop").await?, health("").await?];
        ensure!(seen == ["down", "healthy", "healthy"], "{seen:?}");
        Ok(())
    })
    .await
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread")]
async fn files_are_public_and_revalidated_but_data_needs_a_token() -> Result<()> {
    let testbed = Testbed::edited(false, None, |_, _| Ok(())).await?;
    let (client, url) = (client()?, |path: &str| format!("http://{}{path}", testbed.api));
    let page = client.get(url("/")).send().await?.error_for_status()?;
    let policy = page.headers()["content-security-policy"].to_str()?;
    assert_eq!(page.url().path(), "/console/");
    for directive in ["default-src 'none';", "script-src 'self';", "frame-ancestors 'none';"] {
        assert!(policy.contains(directive), "{policy}");
    }
    assert_eq!(page.headers()["x-content-type-options"], "nosniff");
    let again = client.get(url("/console/")).header("if-none-match", &page.headers()["etag"]).send().await?;
    assert_eq!(again.status(), 304);
    assert_eq!(client.get(url("/console/missing.js")).send().await?.status(), 404);
    for path in ["/v1/whoami", "/v1/regions", "/v1/services", "/v1/services/shop/history"] {
        assert_eq!(client.get(url(path)).send().await?.status(), 401, "{path}");
    }
    Ok(())
}
