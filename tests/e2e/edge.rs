//! A real Envoy follows a drain and an outage, and its own rejections are reported.

use anyhow::{Context, Result, ensure};
use std::time::{Duration, Instant};
use tidegate_e2e::testbed::{TIMEOUT, client};
use tidegate_e2e::{Load, Testbed, until};

fn counts(testbed: &Testbed) -> (u64, u64) {
    let sum = |list: &[tidegate_e2e::Backend]| list.iter().map(tidegate_e2e::Backend::count).sum();
    (sum(&testbed.one), sum(&testbed.two))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drain_reweights_a_real_envoy_and_loses_nothing() -> Result<()> {
    let testbed = Testbed::start().await?;
    let Some((_envoy, admin)) = testbed.envoy().await? else { return Ok(()) };
    let load = Load::start(testbed.at.listener)?;
    until("the split shows in requests", TIMEOUT, || async {
        let (one, two) = counts(&testbed);
        ensure!(one + two >= 200, "{one} and {two} requests");
        ensure!(one > two && two > 0, "60 to 40 should show: {one} and {two}");
        Ok(())
    })
    .await?;
    weights_agree(&testbed, admin, 2).await?;
    let dry = testbed.cli(&["drain", "one", "--reason", "practice", "--dry-run"])?;
    ensure!(dry.status.code() == Some(3), "a dry run with pending steps exits with 3: {dry:?}");
    testbed.tidegate(&["drain", "one", "--reason", "practice", "--wait", "--grace", "1s", "--timeout", "30s"])?;
    ensure!(testbed.share("one/a").await? == 0);
    let (before, _) = counts(&testbed);
    until("200 more requests", TIMEOUT, || async {
        let (one, two) = counts(&testbed);
        ensure!(one == before, "the drained region received a new request");
        ensure!(two >= 200, "{two}");
        Ok(())
    })
    .await?;
    agrees_with_envoy(&testbed, admin).await?;
    weights_agree(&testbed, admin, 1).await?;
    testbed.tidegate(&["restore", "one", "--reason", "practice is over"])?;
    until("the region carries traffic again", TIMEOUT, || async {
        ensure!(testbed.share("one/a").await? >= 5000);
        Ok(())
    })
    .await?;
    let (sent, failed) = load.end().await?;
    ensure!(failed == 0, "{failed} of {sent} requests failed");
    let audit = testbed.tidegate(&["audit"])?;
    ensure!(audit.contains("practice is over") && audit.contains("admin-person"), "{audit}");
    ensure!(testbed.tidegate(&["replay", "all"])?.lines().all(|l| l.starts_with("+ ok")));
    Ok(())
}

/// Checks that Envoy's admin pages agree with `tidegate edges` and `splits`.
async fn agrees_with_envoy(testbed: &Testbed, admin: std::net::SocketAddr) -> Result<()> {
    let clusters = client()?.get(format!("http://{admin}/clusters?format=json")).send().await?.text().await?;
    let clusters: serde_json::Value = serde_json::from_str(&clusters)?;
    let clusters = clusters["cluster_statuses"].as_array().context("no clusters")?;
    let shop = clusters.iter().find(|c| c["name"] == "shop/eu").context("no cluster shop/eu")?;
    // A drained host may stay listed, but must not accept new requests.
    let hosts = shop["host_statuses"].as_array().context("no hosts")?;
    let taking: Vec<_> = hosts.iter().filter(|h| h["health_status"]["eds_health_status"] == "HEALTHY").collect();
    ensure!(
        taking.iter().all(|h| h["locality"]["region"] == "two/b"),
        "the drained region accepts requests: {taking:?}"
    );
    ensure!(taking.len() == testbed.two.len(), "{taking:?} in Envoy");
    let edges = testbed.edges().await?;
    let edge = edges.edges.iter().find(|e| e.node == "envoy-1").context("the Envoy is not listed")?;
    ensure!(edge.state == "synced", "{edge:?}");
    ensure!(edge.types.iter().all(|t| t.acked >= edges.generation), "{edge:?}");
    Ok(())
}

/// Checks that Envoy's `/config_dump` matches `splits` to the basis point across `places` regions, and that every class
/// has a cluster and a route.
async fn weights_agree(testbed: &Testbed, admin: std::net::SocketAddr, regions: usize) -> Result<()> {
    let dump = client()?.get(format!("http://{admin}/config_dump?include_eds")).send().await?.text().await?;
    let dump: serde_json::Value = serde_json::from_str(&dump)?;
    let of = |kind: &str| {
        let all = dump["configs"].as_array().into_iter().flatten();
        all.clone()
            .find(|c| c["@type"].as_str().is_some_and(|t| t.ends_with(&format!(".{kind}"))))
            .cloned()
            .unwrap_or_default()
    };
    let (endpoints, clusters, routes) =
        (of("EndpointsConfigDump"), of("ClustersConfigDump"), of("RoutesConfigDump").to_string());
    let assignments: Vec<_> =
        endpoints["dynamic_endpoint_configs"].as_array().into_iter().flatten().map(|e| &e["endpoint_config"]).collect();
    let active: Vec<_> = clusters["dynamic_active_clusters"].as_array().into_iter().flatten().collect();
    let splits = testbed.splits().await?;
    let group = testbed.edges().await?.edges.into_iter().find(|e| e.node == "envoy-1").context("no Envoy")?.group;
    let mine: Vec<_> = splits.splits.iter().filter(|s| s.group == group && s.serving == "routed").collect();
    ensure!(!mine.is_empty(), "{splits:?}");
    for split in mine {
        let found = assignments.iter().find(|a| a["cluster_name"] == split.class.as_str());
        let found = found.with_context(|| format!("Envoy has no assignment of {}", split.class))?;
        let held: std::collections::BTreeMap<String, u64> = found["endpoints"]
            .as_array()
            .into_iter()
            .flatten()
            .filter(|locality| locality["priority"].as_u64().unwrap_or(0) == 0)
            .filter_map(|p| Some((p["locality"]["region"].as_str()?.to_owned(), p["load_balancing_weight"].as_u64()?)))
            .collect();
        let wanted: std::collections::BTreeMap<String, u64> =
            split.weights.iter().map(|w| (w.region.clone(), u64::from(w.share_bps))).filter(|w| w.1 > 0).collect();
        ensure!(held == wanted && held.len() == regions, "{}: Envoy {held:?}, splits {wanted:?}", split.class);
        ensure!(active.iter().any(|c| c["cluster"]["name"] == split.class.as_str()), "{} is not active", split.class);
        ensure!(routes.contains(&format!("\"cluster\":\"{}\"", split.class)), "no route leads to {}", split.class);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dead_cloud_loses_its_traffic_within_seconds() -> Result<()> {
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
    let took = died.elapsed();
    let (sent, failed) = load.end().await?;
    let verdicts = testbed.tidegate(&["verdicts"])?;
    ensure!(verdicts.lines().any(|l| l.contains("one") && l.contains("down")), "{verdicts}");
    eprintln!("moved {} ms after the death; {failed} of {sent} GETs failed", took.as_millis());
    ensure!(took < Duration::from_secs(4), "{took:?}");
    ensure!(failed * 100 <= sent, "{failed} of {sent} failed");
    Ok(())
}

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
    let (status, _) = testbed.request("eu").await?;
    ensure!(status == 200, "the last good listener must stay");
    std::fs::write(&good, text)?;
    testbed.tidegate(&["config", "reload", "--reason", "back"])?;
    until("the NACK is cleared", TIMEOUT, || async {
        let edges = testbed.edges().await?;
        ensure!(edges.edges.iter().all(|e| e.state == "synced"), "{edges:?}");
        Ok(())
    })
    .await
}
