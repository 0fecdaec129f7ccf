//! A proxy's listener certificate nears its expiry, expires and is renewed, and then the proxy stops. The metrics, the
//! alarms and the readiness model must follow.

use anyhow::{Context, Result, ensure};
use rcgen::CertificateParams;
use std::fs;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tidegate_api::{ItemKind, Protection, Readiness, Status};
use tidegate_e2e::fleet::Addresses;
use tidegate_e2e::testbed::{LISTEN_IP, TIMEOUT, admin_page, free};
use tidegate_e2e::{Testbed, until};
use tidegate_identity::ca::generate_key;

const DAY: Duration = Duration::from_secs(86_400);
/// Long enough for a proxy on a busy host to read the file, because it never loads an expired certificate.
const SHORT_LIFETIME: Duration = Duration::from_secs(10);
/// Covers that lifetime and the grace period.
const EXPIRY_TIMEOUT: Duration = Duration::from_secs(90);

/// Replaces `file` with a certificate and its key. Returns the expiry in Unix seconds.
fn issue(file: &Path, lifetime: Duration) -> Result<u64> {
    let ends = (SystemTime::now().duration_since(UNIX_EPOCH)? + lifetime).as_secs();
    let key = generate_key()?;
    let mut params = CertificateParams::new(vec!["pay.test".to_owned()])?;
    params.not_after = rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(ends);
    let draft = file.with_extension("draft");
    fs::write(&draft, params.self_signed(&key)?.pem() + &key.serialize_pem())?;
    fs::rename(draft, file)?;
    Ok(ends)
}

/// Adds a copy of the service, on a listener of its own that uses `certificate`.
fn add_tls_service(fleet: &Path, at: &Addresses, certificate: &Path) -> Result<()> {
    let plain = format!("name: public, address: {}, port: {}", at.listener.ip(), at.listener.port());
    let port = free(LISTEN_IP)?.port();
    let file = certificate.display();
    let tls = format!("tls: {{ certificates: [{{ certificateFile: {file}, keyFile: {file} }}] }}");
    let secure = format!("name: secure, address: {LISTEN_IP}, port: {port}, {tls}");
    let service = fs::read_to_string(fleet.join("service.yaml"))?;
    ensure!(service.contains(&plain), "{service}");
    Ok(fs::write(fleet.join("pay.yaml"), service.replace("shop", "pay").replace(&plain, &secure))?)
}

/// Waits until the items of `kind` give this protection against losing provider `one`.
async fn await_items(testbed: &Testbed, kind: ItemKind, expected: Protection) -> Result<()> {
    until(&format!("the {} items are {expected:?}", kind.name()), EXPIRY_TIMEOUT, || async {
        let readiness: Readiness = testbed.json("/v1/readiness?location=one").await?;
        let loss = readiness.losses.first().context("no loss")?;
        let items: Vec<_> = loss.items.iter().filter(|item| item.kind == kind).cloned().collect();
        ensure!(!items.is_empty() && Protection::of(&items) == expected, "{loss:?}");
        Ok(())
    })
    .await
}

async fn await_metric(testbed: &Testbed, line: &str) -> Result<()> {
    until(line, TIMEOUT, || async {
        let page = testbed.get("/metrics").await?;
        ensure!(page.lines().any(|found| found == line), "{page}");
        Ok(())
    })
    .await
}

fn has_alarm(status: &Status, text: &str) -> bool {
    status.alarms.iter().any(|alarm| alarm.contains(text))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn listener_certificate_raises_an_alarm_before_it_expires_and_fails_the_loss_after() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let certificate = dir.path().join("listener.pem");
    let ends = issue(&certificate, 2 * DAY)?;
    let testbed = Testbed::edited(false, None, |fleet, at| add_tls_service(fleet, at, &certificate)).await?;
    let edge = testbed.edge().await?;
    for kind in [ItemKind::Plan, ItemKind::Receivers, ItemKind::Proxies] {
        await_items(&testbed, kind, Protection::Protected).await?;
    }
    testbed.await_status("the expiry is announced", |status| has_alarm(&status, "edge-1 expires on")).await?;
    let page = admin_page(edge.admin, "/metrics").await?;
    ensure!(page.contains(&format!("tidegate_certificate_ends_timestamp_seconds{{of=\"listener\"}} {ends}")), "{page}");

    issue(&certificate, SHORT_LIFETIME)?;
    await_items(&testbed, ItemKind::Proxies, Protection::Unprotected).await?;
    let status = testbed.status().await?;
    ensure!(has_alarm(&status, "edge-1 expired on"), "{status:?}");
    ensure!(status.unprotected.iter().any(|line| line.contains("has expired")), "{status:?}");
    await_metric(&testbed, "tidegate_loss_protection{location=\"one\",protection=\"unprotected\"} 1").await?;
    await_metric(&testbed, "tidegate_loss_failed_items{kind=\"proxies\",location=\"one\"} 1").await?;

    issue(&certificate, 90 * DAY)?;
    await_items(&testbed, ItemKind::Proxies, Protection::Protected).await?;
    testbed.await_status("the alarm ends", |status| !has_alarm(&status, "certificate")).await?;

    // Without a proxy there is no evidence either way.
    drop(edge);
    await_items(&testbed, ItemKind::Proxies, Protection::Unverified).await
}
