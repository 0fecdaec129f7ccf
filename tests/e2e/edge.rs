//! A real Envoy follows a drain and an outage, and its own rejections are reported.

use crate::references::items;
use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Instant;
use tidegate_e2e::testbed::{TIMEOUT, admin_page};
use tidegate_e2e::{Backend, Load, Testbed, record_time, until, until_value};

/// The requests that `one/a` and `two/b` have answered.
fn counts(testbed: &Testbed) -> (u64, u64) {
    let sum = |list: &[Backend]| list.iter().map(Backend::count).sum();
    (sum(&testbed.one), sum(&testbed.two))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drain_reweights_a_real_envoy_and_loses_nothing() -> Result<()> {
    let testbed = Testbed::start().await?;
    let Some((_envoy, admin)) = testbed.envoy().await? else { return Ok(()) };
    let load = Load::start(testbed.at.listener)?;
    let shows_split = |(one, two): (u64, u64)| one + two >= 200 && one > two && two > 0;
    until_value("requests follow the split of 60 to 40", || async { Ok(counts(&testbed)) }, shows_split).await?;
    weights_agree(&testbed, admin, 2).await?;
    let dry = testbed.cli(&["drain", "one", "--reason", "practice", "--dry-run"])?;
    ensure!(dry.status.code() == Some(3), "a dry run with pending steps exits with 3: {dry:?}");
    testbed.tidegate(&["drain", "one", "--reason", "practice", "--wait", "--grace", "1s", "--timeout", "30s"])?;
    ensure!(testbed.share("one/a").await? == 0);
    let (before, _) = counts(&testbed);
    let only_two_serves = |(one, two): (u64, u64)| one == before && two >= 200;
    until_value("only the other region gets requests", || async { Ok(counts(&testbed)) }, only_two_serves).await?;
    agrees_with_envoy(&testbed, admin).await?;
    weights_agree(&testbed, admin, 1).await?;
    testbed.tidegate(&["restore", "one", "--reason", "practice is over"])?;
    testbed.await_share("one/a", |share| share >= 5000).await?;
    let (sent, failed) = load.end().await?;
    ensure!(failed == 0, "{failed} of {sent} requests failed");
    let audit = testbed.tidegate(&["audit"])?;
    ensure!(audit.contains("practice is over") && audit.contains("admin-person"), "{audit}");
    ensure!(testbed.tidegate(&["replay", "all"])?.lines().all(|l| l.starts_with("+ ok")));
    Ok(())
}

/// Checks that Envoy's admin pages agree with `tidegate edges` and `splits`.
async fn agrees_with_envoy(testbed: &Testbed, admin: std::net::SocketAddr) -> Result<()> {
    let clusters: Value = serde_json::from_str(&admin_page(admin, "/clusters?format=json").await?)?;
    let clusters = clusters["cluster_statuses"].as_array().context("no clusters")?;
    let shop = clusters.iter().find(|c| c["name"] == "shop/eu").context("no cluster shop/eu")?;
    // A drained host may stay listed, but must not accept new requests.
    let hosts = shop["host_statuses"].as_array().context("no hosts")?;
    let healthy: Vec<_> = hosts.iter().filter(|h| h["health_status"]["eds_health_status"] == "HEALTHY").collect();
    ensure!(healthy.iter().all(|h| h["locality"]["region"] == "two/b"), "a drained host is healthy: {healthy:?}");
    ensure!(healthy.len() == testbed.two.len(), "{healthy:?} in Envoy");
    let edges = testbed.edges().await?;
    let edge = edges.edges.iter().find(|e| e.node == "envoy-1").context("the Envoy is not listed")?;
    ensure!(edge.state == "synced", "{edge:?}");
    ensure!(edge.types.iter().all(|t| t.acked >= edges.generation), "{edge:?}");
    Ok(())
}

/// Checks that Envoy's `/config_dump` has the weights of `splits` for exactly this many regions, and that every class
/// has a cluster and a route.
async fn weights_agree(testbed: &Testbed, admin: std::net::SocketAddr, regions: usize) -> Result<()> {
    let dump: Value = serde_json::from_str(&admin_page(admin, "/config_dump?include_eds").await?)?;
    let section = |kind: &str| {
        let is_kind = |config: &&Value| config["@type"].as_str().is_some_and(|url| url.ends_with(&format!(".{kind}")));
        items(&dump["configs"]).find(is_kind).cloned().unwrap_or_default()
    };
    let (endpoints, clusters, routes) =
        (section("EndpointsConfigDump"), section("ClustersConfigDump"), section("RoutesConfigDump").to_string());
    let assignments: Vec<_> = items(&endpoints["dynamic_endpoint_configs"]).map(|e| &e["endpoint_config"]).collect();
    let active: Vec<_> = items(&clusters["dynamic_active_clusters"]).collect();
    let splits = testbed.splits().await?;
    let group = testbed.edges().await?.edges.into_iter().find(|e| e.node == "envoy-1").context("no Envoy")?.group;
    let routed: Vec<_> = splits.splits.iter().filter(|s| s.group == group && s.serving == "routed").collect();
    ensure!(!routed.is_empty(), "{splits:?}");
    for split in routed {
        let cluster = active.iter().map(|c| &c["cluster"]).find(|c| c["name"] == split.class.as_str());
        let own_name = cluster.and_then(|c| c["eds_cluster_config"]["service_name"].as_str());
        let found = assignments.iter().find(|a| a["cluster_name"] == own_name.unwrap_or(&split.class));
        let found = found.with_context(|| format!("Envoy has no assignment of {}", split.class))?;
        let held: BTreeMap<String, u64> = items(&found["endpoints"])
            .filter(|locality| locality["priority"].as_u64().unwrap_or(0) == 0)
            .filter_map(|p| Some((p["locality"]["region"].as_str()?.to_owned(), p["load_balancing_weight"].as_u64()?)))
            .collect();
        let wanted: BTreeMap<String, u64> =
            split.weights.iter().map(|w| (w.region.clone(), u64::from(w.share_bps))).filter(|w| w.1 > 0).collect();
        ensure!(held == wanted && held.len() == regions, "{}: Envoy {held:?}, splits {wanted:?}", split.class);
        ensure!(active.iter().any(|c| c["cluster"]["name"] == split.class.as_str()), "{} is not active", split.class);
        ensure!(routes.contains(&format!("\"cluster\":\"{}\"", split.class)), "no route leads to {}", split.class);
    }
    Ok(())
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dead_cloud_loses_its_traffic() -> Result<()> {
    let mut testbed = Testbed::start().await?;
    let Some((_envoy, _)) = testbed.envoy().await? else { return Ok(()) };
    let load = Load::start(testbed.at.listener)?;
    testbed.one.clear();
    testbed.probers[0].sigkill()?;
    let died = Instant::now();
    until("nothing goes to the failed region", TIMEOUT, || async {
        ensure!(testbed.share("one/a").await? == 0);
        let status = testbed.status().await?;
        ensure!(status.edges == 1 && status.edges_acked == 1, "the Envoy has not acknowledged");
        Ok(())
    })
    .await?;
    record_time("cloud-killed.acked_ms", died.elapsed());
    let (sent, failed) = load.end().await?;
    let verdicts = testbed.tidegate(&["verdicts"])?;
    ensure!(verdicts.lines().any(|l| l.contains("one") && l.contains("down")), "{verdicts}");
    eprintln!("{failed} of {sent} GETs failed");
    ensure!(failed * 100 <= sent, "{failed} of {sent} failed");
    Ok(())
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn envoy_nack_is_reported_and_last_good_config_stays() -> Result<()> {
    let testbed = Testbed::start().await?;
    let Some((_envoy, _)) = testbed.envoy().await? else { return Ok(()) };
    let good = testbed.file("fleet/service.yaml");
    let text = std::fs::read_to_string(&good)?;
    // A documentation address (RFC 5737) passes our validation, but Envoy cannot listen on it.
    let (ip, port) = (testbed.at.listener.ip(), testbed.at.listener.port());
    let bad = text.replace(&format!("address: {ip}, port: {port}"), &format!("address: 192.0.2.1, port: {port}"));
    ensure!(bad != text);
    std::fs::write(&good, bad)?;
    testbed.tidegate(&["config", "reload", "--reason", "a listener elsewhere"])?;
    let message = until("the NACK is reported", TIMEOUT, || async {
        let edges = testbed.edges().await?;
        let lds = edges.edges.iter().flat_map(|e| &e.types).find(|t| t.kind == "LDS" && t.state == "nacked");
        lds.and_then(|t| t.error.clone()).context("no NACK yet")
    })
    .await?;
    ensure!(message.contains("192.0.2.1"), "{message}");
    let shown = testbed.tidegate(&["edges"])?;
    ensure!(shown.contains("192.0.2.1"), "{shown}");
    let (status, _) = testbed.request().await?;
    ensure!(status == 200, "the last good listener must stay");
    std::fs::write(&good, text)?;
    testbed.tidegate(&["config", "reload", "--reason", "back"])?;
    until_value("the NACK is cleared", || testbed.edges(), |edges| edges.edges.iter().all(|e| e.state == "synced"))
        .await
}
