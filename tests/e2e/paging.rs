//! An outage pages the on-call, both through a real Prometheus and Alertmanager with the shipped configuration, and
//! directly from the server when Prometheus is down.

use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal;
use serde_json::Value;
use std::path::Path;
use tidegate_api::Checks;
use tidegate_e2e::testbed::TIMEOUT;
use tidegate_e2e::{Backend, OnCall, Testbed, until};

/// Returns the grade and finding of the Alertmanager check.
async fn check(testbed: &Testbed) -> Result<(String, String)> {
    let checks: Checks = serde_json::from_str(&testbed.get("/v1/checks").await?)?;
    let line = checks.checks.into_iter().find(|c| c.name == "alerts reach the Alertmanagers");
    line.map(|l| (l.grade, l.found)).context("there is no such check")
}

async fn await_check(testbed: &Testbed, grade: &str, fragment: &str) -> Result<()> {
    until(&format!("`tidegate check` says {grade}: {fragment}"), TIMEOUT, || async {
        let (is, found) = check(testbed).await?;
        ensure!(is == grade && found.contains(fragment), "{is}: {found}");
        Ok(())
    })
    .await
}

fn named(alert: &Value, name: &str) -> bool {
    alert["labels"]["alertname"] == name
}

/// Waits for the provider-down alert that has the label `by`, and checks its runbook.
async fn await_page(on_call: &OnCall, by: &str) -> Result<()> {
    let alert = until(&format!("the on-call is paged by {by}"), TIMEOUT, || async {
        let received = on_call.received("/on-call");
        let found = received.iter().find(|a| named(a, "TidegateProviderDown") && a["labels"][by].is_string());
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
    until("Prometheus fires the alert too, in the same group", TIMEOUT, || async {
        let groups = on_call.groups().await?;
        let has = |group: &Value, by: &str| {
            let all = group["alerts"].as_array();
            all.is_some_and(|all| all.iter().any(|a| named(a, "TidegateProviderDown") && a["labels"][by].is_string()))
        };
        ensure!(groups.iter().any(|g| has(g, "server") && has(g, "instance")), "{groups:?}");
        Ok(())
    })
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
    until("the alert is resolved", TIMEOUT, || async {
        let alerts = on_call.alerts().await?;
        // Resolved alerts are no longer listed.
        ensure!(alerts.iter().all(|a| !named(a, "TidegateProviderDown")), "{alerts:?}");
        Ok(())
    })
    .await?;
    await_check(&testbed, "ok", "1 of 1").await
}
