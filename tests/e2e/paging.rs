//! An outage pages the on-call, both through a real Prometheus and Alertmanager with the shipped configuration, and
//! directly from the server when Prometheus is down.

use crate::references::items;
use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal;
use serde_json::Value;
use std::path::Path;

use tidegate_e2e::testbed::TIMEOUT;
use tidegate_e2e::{Backend, OnCall, Testbed, until, until_value};

async fn await_check(testbed: &Testbed, grade: &str, fragment: &str) -> Result<()> {
    let what = format!("`tidegate check` reports {grade}: {fragment}");
    let check = || testbed.check("alerts reach the Alertmanagers");
    until_value(&what, check, |(actual, finding)| actual == grade && finding.contains(fragment)).await
}

fn named(alert: &Value, name: &str) -> bool {
    alert["labels"]["alertname"] == name
}

/// The server sets the label `server` on its alerts, and Prometheus sets `instance`.
fn is_provider_down(alert: &Value, label: &str) -> bool {
    named(alert, "TidegateProviderDown") && alert["labels"][label].is_string()
}

/// Waits for the provider-down alert that has the label `by`, and checks its runbook.
async fn await_page(on_call: &OnCall, by: &str) -> Result<()> {
    let alert = until(&format!("the on-call is paged by {by}"), TIMEOUT, || async {
        let received = on_call.received("/on-call");
        let found = received.iter().find(|alert| is_provider_down(alert, by));
        found.cloned().with_context(|| format!("received: {received:?}"))
    })
    .await?;
    ensure!(alert["labels"]["provider"] == "one" && alert["status"] == "firing", "{alert}");
    let runbook = alert["annotations"]["runbook"].as_str().context("no runbook")?;
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(runbook);
    ensure!(page.ends_with("provider-down.md") && page.is_file(), "{runbook}");
    ensure!(alert["annotations"]["summary"].as_str().is_some_and(|s| s.contains("one is down")), "{alert}");
    Ok(())
}

async fn on_call(testbed: &mut Testbed) -> Result<Option<OnCall>> {
    let Some(on_call) = OnCall::start().await? else { return Ok(None) };
    testbed.server.sigkill()?;
    testbed.server_flags = vec!["--alertmanager".to_owned(), format!("http://{}", on_call.address)];
    testbed.restart_server()?;
    testbed.await_healthy().await?;
    await_check(testbed, "ok", "1 of 1").await?;
    Ok(Some(on_call))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn outage_pages_via_server_and_prometheus() -> Result<()> {
    let mut testbed = Testbed::start().await?;
    let Some(on_call) = on_call(&mut testbed).await? else { return Ok(()) };
    let Some(prometheus) = on_call.prometheus(testbed.api)? else { return Ok(()) };
    testbed.one.clear();
    await_page(&on_call, "server").await?;
    // Both alerts are in one notification, so nobody is paged twice.
    let has = |group: &Value, label| items(&group["alerts"]).any(|alert| is_provider_down(alert, label));
    let has_both = |groups: Vec<Value>| groups.iter().any(|group| has(group, "server") && has(group, "instance"));
    until_value("Prometheus fires in the same group", || on_call.groups(), has_both)
        .await
        .with_context(|| prometheus.printed())?;
    // The provider's alert inhibits its region's.
    let received = on_call.received("/on-call");
    ensure!(received.iter().all(|a| !named(a, "TidegateRegionDown")), "{received:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn recovered_alertmanager_receives_firing_and_resolved_alerts() -> Result<()> {
    let mut testbed = Testbed::start().await?;
    let Some(mut on_call) = on_call(&mut testbed).await? else { return Ok(()) };
    on_call.alertmanager.sigkill()?;
    let addresses = testbed.at.one.clone();
    testbed.one.clear();
    await_check(&testbed, "failed", "refused").await?;
    on_call.restart().await?;
    await_page(&on_call, "server").await?;
    await_check(&testbed, "ok", "1 of 1").await?;
    // Alertmanager hangs while the outage ends.
    on_call.alertmanager.signal(Signal::SIGSTOP)?;
    for address in addresses {
        testbed.one.push(Backend::start("one/a", address).await?);
    }
    testbed.await_healthy().await?;
    await_check(&testbed, "failed", "timed out").await?;
    on_call.alertmanager.signal(Signal::SIGCONT)?;
    // Resolved alerts are no longer listed.
    let resolved = |alerts: Vec<Value>| alerts.iter().all(|alert| !named(alert, "TidegateProviderDown"));
    until_value("the alert is resolved", || on_call.alerts(), resolved).await?;
    await_check(&testbed, "ok", "1 of 1").await
}
