//! Metrics exposed during an outage, and the alert rules that use them.

use anyhow::{Context, Result, ensure};
use std::collections::BTreeSet;
use std::net::UdpSocket;
use std::path::PathBuf;
use std::process::Command;
use tidegate_e2e::testbed::{TIMEOUT, admin_page};
use tidegate_e2e::{Testbed, skip, until};

fn rules(name: &str) -> Result<PathBuf> {
    tidegate_e2e::paging::shipped(&format!("prometheus/{name}"))
}

/// All Tidegate metric names that the rules mention.
pub(crate) fn metrics_in_rules() -> Result<BTreeSet<String>> {
    let text = std::fs::read_to_string(rules("alerts.yml")?)?;
    let words = text.split(|c: char| !(c.is_ascii_alphanumeric() || c == '_'));
    let found: BTreeSet<String> = words.filter(|word| word.starts_with("tidegate_")).map(str::to_owned).collect();
    ensure!(found.len() > 10, "the rules only use {found:?}");
    Ok(found)
}

/// Whether only a fleet with edges exports the metric. tests/e2e/dns/authoritative.rs checks those.
pub(crate) fn is_about_dns(name: &str) -> bool {
    let of_edges = ["tidegate_group_health", "tidegate_group_unserved_names", "tidegate_name_users_missing"];
    of_edges.contains(&name) || name.starts_with("tidegate_dns_")
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn alert_rule_metrics_are_exported_during_an_outage() -> Result<()> {
    // Use TLS, because certificates have their own metrics.
    let mut testbed = Testbed::with_tls().await?;
    let edge = testbed.edge().await?;
    let noise = UdpSocket::bind("127.0.0.1:0")?;
    // Losing all regions raises an alarm in addition to the verdicts.
    testbed.one.clear();
    testbed.two.clear();
    let shown = until("both regions are shown as down, with an alarm", TIMEOUT, || async {
        noise.send_to(&[7; 200], testbed.at.gossip[3])?;
        let page = testbed.get("/metrics").await?;
        for region in ["one/a", "two/b"] {
            let line = format!("tidegate_region_down{{region=\"{region}\"}} 1");
            ensure!(page.contains(&line), "{line} is missing: {page}");
        }
        ensure!(page.lines().any(|l| l.starts_with("tidegate_alarms{kind=\"all_down\"}")), "no alarm: {page}");
        // The probers' certificates may be listed later than their first verdict.
        ensure!(page.contains("\ntidegate_vantage_certificate_ends_timestamp_seconds{"), "no certificate: {page}");
        Ok(page)
    })
    .await?;
    ensure!(shown.contains("tidegate_automation_on{kind=\"safety\"} 1"), "{shown}");
    let prober = admin_page(testbed.prober_metrics[3], "/metrics").await?;
    let pages = shown + &prober + &admin_page(edge.admin, "/metrics").await?;
    let names: BTreeSet<&str> =
        pages.lines().filter(|l| !l.starts_with('#')).filter_map(|l| l.split(['{', ' ']).next()).collect();
    // This fleet has no cluster. tests/e2e/kubernetes/fleet/residency.rs checks these two.
    let of_clusters = ["tidegate_cluster_api_age_milliseconds", "tidegate_workload_problems"];
    // tests/e2e/batch/admission.rs checks these.
    let of_agents = ["tidegate_cluster_agent_run_waiting_seconds", "tidegate_cluster_agent_run_started"];
    let of_clusters = [of_clusters, of_agents].concat();
    let is_shown = |name: &str| names.contains(name) || of_clusters.contains(&name) || is_about_dns(name);
    let missing: Vec<String> = metrics_in_rules()?.into_iter().filter(|name| !is_shown(name)).collect();
    ensure!(missing.is_empty(), "the rules use metrics that nothing exports: {missing:?}; exported: {names:?}");
    Ok(())
}

#[cfg(feature = "slow")]
#[test]
fn the_alert_rules_pass_promtool() -> Result<()> {
    for (verb, file) in [("check", "alerts.yml"), ("test", "alerts_test.yml"), ("test", "cost_alerts_test.yml")] {
        let out = match Command::new("promtool").args([verb, "rules"]).arg(rules(file)?).output() {
            Ok(out) => out,
            Err(error) => return skip(&format!("promtool cannot be run ({error}): run `cargo xtask setup`")),
        };
        let output = [out.stdout, out.stderr].concat();
        ensure!(out.status.success(), "promtool {verb} rules {file}: {}", String::from_utf8_lossy(&output));
    }
    metrics_in_rules().map(|_| ()).context("deploy/prometheus/alerts.yml")
}
