//! A fleet turns unsigned reports off. A prober then votes only with a valid certificate.

use anyhow::{Result, ensure};
use std::fs;
use tidegate_e2e::{Testbed, pki, until_value};

const CHECK: &str = "reports are signed";

async fn await_check(testbed: &Testbed, grade: &str, fragment: &str) -> Result<()> {
    let holds = |(graded, found): (String, String)| graded == grade && found.contains(fragment);
    until_value(fragment, || testbed.check(CHECK), holds).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn required_signature_ends_the_vote_of_an_untrusted_prober() -> Result<()> {
    let mut testbed = Testbed::with_tls().await?;
    await_check(&testbed, "ok", "--require-signed-reports").await?;
    testbed.server_flags.push("--require-signed-reports".to_owned());
    testbed.stop_server().await?;
    testbed.restart_server()?;
    testbed.await_healthy().await?;
    until_value("every prober signs", || testbed.check(CHECK), |(_, found)| found == "required").await?;

    // The prober keeps the gossip key and its target list, but loads a certificate from another CA.
    let other = testbed.file("other");
    fs::create_dir_all(&other)?;
    pki::pki(&other, &["init"])?;
    pki::pki(&other, &["issue", "prober", "one-1"])?;
    fs::rename(other.join("pki/one-1.pem"), testbed.file("pki/one-1.pem"))?;
    await_check(&testbed, "warning", "one-1 (the certificate of").await?;
    testbed.await_status("the prober has lost its vote", |status| status.vantages_eligible == 3).await?;

    // A valid certificate restores the vote without a restart. This one is short, so `check` warns about it.
    pki::pki(&testbed.file(""), &["rotate", "pki/one-1.pem", "--days", "10"])?;
    testbed.await_healthy().await?;
    let expiry = || testbed.check("the probers' certificates last");
    until_value("the expiry is announced", expiry, |(_, found)| found.contains("one-1 on ")).await?;
    let page = testbed.get("/metrics").await?;
    ensure!(page.contains("tidegate_vantage_certificate_ends_timestamp_seconds{vantage=\"one-1\"}"), "{page}");
    Ok(())
}
