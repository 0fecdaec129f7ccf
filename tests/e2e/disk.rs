//! With the store's disk full, the server keeps running and rejects operator requests, but an outage still moves
//! traffic. With a proxy's disk full, a narrowing still holds after its restart.

use crate::refusals::refused;
use anyhow::{Context, Result, ensure};
use std::fs;
use std::time::Duration;
use tidegate_e2e::testbed::{TIMEOUT, admin_page, shop_request};
use tidegate_e2e::{Backend, Testbed, until, until_every};
use tidegate_harness::disk::SmallDisk;

const MEBIBYTE: u64 = 1024 * 1024;

/// Writes until the store reports that it is full. redb has some free space inside its file.
async fn until_refused(testbed: &Testbed) -> Result<()> {
    let path = testbed.file("fleet/service.yaml");
    let good = fs::read_to_string(&path)?;
    let filler = "0123456789abcdef".repeat(256);
    let round = std::cell::Cell::new(0_u64);
    // Each attempt fills the store further, so the pauses stay short.
    until_every(Duration::from_millis(25), "a write is refused", TIMEOUT, || async {
        round.set(round.get() + 1);
        // Change the demand and add unique text, so that revisions cannot be deduplicated.
        let n = round.get();
        let demand = format!("edge-de: {} rps", 100 + n % 2);
        let comment: String = (0..48).map(|line| format!("# {n} {line} {filler}\n")).collect();
        fs::write(&path, good.replace("edge-de: 100 rps", &demand) + &comment)?;
        let out = testbed.cli(&["config", "reload", "--reason", "growing"])?;
        let stderr = String::from_utf8_lossy(&out.stderr);
        ensure!(!out.status.success(), "the write still succeeded");
        ensure!(stderr.contains("TG-3001"), "refused for another reason: {stderr}");
        Ok(())
    })
    .await?;
    Ok(fs::write(&path, good)?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_disk_rejects_intents_but_still_records_an_outage() -> Result<()> {
    let disk_dir = tempfile::tempdir()?;
    let Some(disk) = SmallDisk::mount(disk_dir.path(), 48)? else { return Ok(()) };
    let mut testbed = Testbed::on_store(&disk_dir.path().join("store")).await?;
    let envoy = testbed.envoy().await?;
    let full = disk.fill("others-1", u64::MAX)?;
    until_refused(&testbed).await?;
    // Consume part of the space freed by the reserve, so that the store does not consider itself recovered.
    let more = disk.fill("others-2", 8 * MEBIBYTE)?;
    eprintln!("filler files took {} and then {} KiB", full / 1024, more / 1024);
    refused(&testbed.cli(&["drain", "one", "--reason", "on a full disk"])?, 1, &["TG-3001", "free space"])?;
    let status = testbed.status().await?;
    ensure!(status.drains.is_empty() && status.store.starts_with("FULL"), "{status:?}");
    if envoy.is_some() {
        ensure!(testbed.request().await?.0 == 200, "the proxy stopped serving");
    }
    let before = status.generation;
    let dead: Vec<_> = testbed.one.iter().map(|b| b.address).collect();
    testbed.one.clear();
    until("an outage still moves the traffic", TIMEOUT, || async {
        let status = testbed.status().await?;
        ensure!(testbed.share("one/a").await? == 0 && status.generation > before, "{status:?}");
        ensure!(status.edges_acked == status.edges, "{status:?}");
        ensure!(status.store.starts_with("FULL"), "a full disk must not be reported as healthy: {}", status.store);
        Ok(())
    })
    .await?;
    disk.free("others-1")?;
    disk.free("others-2")?;
    testbed.await_status("the store is healthy again", |status| status.store == "ok").await?;
    for address in dead {
        testbed.one.push(Backend::start("one/a", address).await.context("the backend's address")?);
    }
    testbed.await_healthy().await?;
    testbed.tidegate(&["drain", "one", "--reason", "there is room"])?;
    ensure!(testbed.status().await?.drains.len() == 1);
    testbed.verify_records()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn proxy_with_a_full_disk_is_named_and_its_restart_does_not_undo_a_narrowing() -> Result<()> {
    let mut testbed = Testbed::start().await?;
    let state_dir = testbed.file("state-edge-1");
    let Some(disk) = SmallDisk::mount(&state_dir, 1)? else { return Ok(()) };
    let mut edge = testbed.edge().await?;
    let saved = state_dir.join("last-known-good");
    until("the proxy has saved its state", TIMEOUT, || async { Ok(fs::metadata(&saved).map(drop)?) }).await?;
    // The second name keeps the old file's space in use, so the narrowed state cannot be saved either.
    fs::hard_link(&saved, state_dir.join("copy"))?;
    disk.fill("others", u64::MAX)?;

    let service = testbed.file("fleet/service.yaml");
    let narrowed = fs::read_to_string(&service)?.replace("permitted: [DE, NL]", "permitted: [DE]");
    fs::write(&service, narrowed.replace("providerShareMax: 60 %", "providerShareMax: 100 %"))?;
    testbed.tidegate(&["config", "reload", "--reason", "an audit", "--accept-gap", "--yes-remove"])?;
    testbed.await_acks(1).await?;
    let names_proxy = |alarm: &String| alarm.contains("proxy edge-1 cannot write") && alarm.contains("No space left");
    testbed.await_status("an alarm names the proxy", |status| status.alarms.iter().any(names_proxy)).await?;

    testbed.stop_server().await?;
    edge.process.stop(TIMEOUT).await;
    edge.restart()?;
    until("the proxy has started", TIMEOUT, || admin_page(edge.admin, "/metrics")).await?;
    for _ in 0..20 {
        let Ok(response) = shop_request(edge.listener)?.send().await else { continue };
        let body = response.text().await?;
        ensure!(!body.contains("two/b"), "a request was served in the Netherlands: {body}");
    }

    disk.free("others")?;
    testbed.restart_server()?;
    until("the proxy has saved its state again", TIMEOUT, || async { Ok(fs::metadata(&saved).map(drop)?) }).await?;
    testbed.await_status("the alarm ends", |status| !status.alarms.iter().any(names_proxy)).await
}
