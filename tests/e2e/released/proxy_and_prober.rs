//! `edge-proxy` and `health-prober` start from the state directories of each release, while no server answers.

use super::{Release, V0_2, V0_3, V0_4, Workspace, enter_own_network, free_address};
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::net::SocketAddr;
use tidegate_e2e::testbed::{TIMEOUT, admin_page, shop_request};
use tidegate_e2e::{Backend, until};
use tokio::net::TcpListener;

/// The fleet's endpoints and reference hosts, by the last octet of their address.
const HOSTS: [(&str, u8); 6] =
    [("one/a", 1), ("two/b", 2), ("two/c", 3), ("reference", 11), ("reference", 12), ("reference", 13)];

/// Starts the backends at the addresses in the state files, which cannot be changed. The test gets a network of its own
/// for them, so call this before opening any socket.
///
/// On the host's network, a test that finds an address taken waits for the test that holds it to end. All bind in the
/// same order, and so cannot wait for each other.
async fn start_backends() -> Result<Vec<Backend>> {
    enter_own_network()?;
    let mut backends = Vec::new();
    for (region, octet) in HOSTS {
        let address = SocketAddr::from(([127, 0, 98, octet], 18_080));
        backends.push(until(&format!("{address} is free"), 3 * TIMEOUT, || Backend::start(region, address)).await?);
    }
    Ok(backends)
}

#[tokio::test]
async fn proxy_serves_its_last_known_good_routes() -> Result<()> {
    let _backends = start_backends().await?;
    for (release, generation) in [(V0_2, 11), (V0_3, 15), (V0_4, 15)] {
        check_proxy(release, generation).await?;
    }
    Ok(())
}

async fn check_proxy(release: Release, generation: u64) -> Result<()> {
    let workspace = Workspace::new(release)?;
    workspace.copy("proxy", "state")?;
    let silent_server = TcpListener::bind(free_address()?).await?;
    let listener = free_address()?;
    let admin = free_address()?;
    let args = format!(
        "--node proxy --group edge-de --state-dir ./state --server http://{} --admin {admin} \
         --listen-override public={listener}",
        silent_server.local_addr()?
    );
    let proxy = workspace.start("edge-proxy", &args)?;
    let region = until("the proxy serves", TIMEOUT, || async {
        Ok(shop_request(listener)?.send().await?.error_for_status()?.text().await?)
    });
    let region = region.await.with_context(|| proxy.printed())?;
    assert!(["one/a", "two/c"].contains(&region.as_str()), "{region}");

    let dump: Value = serde_json::from_str(&admin_page(admin, "/config_dump").await?)?;
    assert_eq!(dump["booted_from_disk"], true);
    assert_eq!(dump["generation"], generation);
    let mut clusters = dump["clusters"].as_object().context("no clusters")?.values();
    let cluster = clusters.find(|cluster| cluster["class"] == "shop/eu").with_context(|| dump.to_string())?;
    assert_eq!(cluster["permitted"], json!(["DE", "FR", "NL"]));
    let localities = cluster["places"].as_array().context("no localities")?;
    let weighted = localities.iter().filter(|locality| locality["priority"] == 0);
    let shares: Value = weighted.map(|locality| json!([locality["region"], locality["wanted_bps"]])).collect();
    assert_eq!(shares, json!([["one/a", 6_000], ["two/c", 4_000]]));
    Ok(())
}

#[tokio::test]
async fn prober_probes_its_cached_targets() -> Result<()> {
    let _backends = start_backends().await?;
    for (release, incarnation) in [(V0_2, 1_798_537_716_134), (V0_3, 1_798_835_747_062), (V0_4, 1_799_463_374_931)] {
        check_prober(release, incarnation).await?;
    }
    Ok(())
}

async fn check_prober(release: Release, saved_incarnation: u64) -> Result<()> {
    let workspace = Workspace::new(release)?;
    workspace.copy("prober", "state")?;
    workspace.copy("server/keyring", "keyring")?;
    let metrics = free_address()?;
    let args = format!(
        "--name one-1 --state-dir ./state --keyring ./keyring --gossip {} --metrics {metrics}",
        free_address()?
    );
    let prober = workspace.start("health-prober", &args)?;
    let probing = until("the prober reaches every endpoint and reference host", TIMEOUT, || async {
        let page = admin_page(metrics, "/metrics").await?;
        for expected in ["tidegate_prober_targets{state=\"ok\"} 3", "tidegate_prober_references_reached 3"] {
            ensure!(page.lines().any(|line| line == expected), "{page}");
        }
        Ok(())
    });
    probing.await.with_context(|| prober.printed())?;
    let incarnation: u64 = std::fs::read_to_string(workspace.path("state/incarnation"))?.parse()?;
    assert!(incarnation > saved_incarnation, "peers would ignore a prober whose incarnation does not rise");
    Ok(())
}
