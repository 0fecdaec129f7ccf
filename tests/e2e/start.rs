//! Conditions that do and do not prevent a server from starting.

use anyhow::{Context, Result, ensure};
use std::fs;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use tidegate_e2e::testbed::{TIMEOUT, free_server_addresses};
use tidegate_e2e::{Testbed, until, until_value};

async fn stop(testbed: &mut Testbed) -> Result<()> {
    let ended = testbed.stop_server().await?;
    ensure!(ended.success(), "{ended}: {}", testbed.server.printed());
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn truncated_store_is_refused_with_path_and_hint() -> Result<()> {
    let mut testbed = Testbed::start().await?;
    let before = testbed.splits().await?;
    stop(&mut testbed).await?;
    let file = testbed.store().join("store.redb");
    let whole = fs::read(&file)?;
    ensure!(whole.len() > 8_192, "{} bytes", whole.len());
    for len in [0, 100, whole.len() / 2, whole.len() - 4_096] {
        fs::write(&file, &whole[..len])?;
        let already = testbed.server.printed().len();
        testbed.restart_server()?;
        let ended = testbed.server.wait_for_exit(TIMEOUT).await?;
        let printed = testbed.server.printed();
        let output = &printed[already..];
        ensure!(!ended.success(), "truncated to {len} of {} bytes, it exited successfully: {output}", whole.len());
        ensure!(output.contains(&file.display().to_string()), "cut to {len}: the file is not named: {output}");
        ensure!(output.contains("restore a backup"), "cut to {len}: no hint: {output}");
        ensure!(fs::read(&file)?.len() == len, "cut to {len}: it wrote into a damaged file");
    }
    fs::write(&file, &whole)?;
    testbed.restart_server()?;
    until_value("the restored store serves the same plan", || testbed.splits(), |after| after.splits == before.splits)
        .await?;
    testbed.verify_records()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn port_in_use_is_reported_with_its_purpose() -> Result<()> {
    let testbed = Testbed::start().await?;
    let taken = [("API", testbed.api), ("xDS", testbed.xds), ("gossip", testbed.gossip)];
    for (i, (what, address)) in taken.into_iter().enumerate() {
        let mut addresses = free_server_addresses()?;
        addresses[i] = address;
        let mut other = testbed.other_server(&format!("store-{what}"), addresses)?;
        let ended = other.wait_for_exit(TIMEOUT).await.with_context(|| format!("with the {what} port taken"))?;
        let printed = other.printed();
        let wanted = format!("{what} port {address}");
        ensure!(!ended.success() && printed.contains(&wanted), "{what}: {ended}: {printed}");
    }
    ensure!(testbed.status().await?.summary == "ok", "the first server must be unaffected");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn prober_reports_the_port_it_cannot_bind() -> Result<()> {
    let mut testbed = Testbed::start().await?;
    testbed.probers[0].sigkill()?;
    let (gossip, metrics) = (testbed.at.gossip[0], testbed.prober_metrics[0]);
    let mut expect_failure = async |address: SocketAddr| {
        testbed.restart_prober(0)?;
        let (ended, output) = (testbed.probers[0].wait_for_exit(TIMEOUT).await?, testbed.probers[0].printed());
        ensure!(!ended.success() && output.contains(&address.to_string()), "{address}: {ended}: {output}");
        anyhow::Ok(())
    };
    let held = UdpSocket::bind(gossip)?;
    expect_failure(gossip).await?;
    drop(held);
    let held = TcpListener::bind(metrics)?;
    expect_failure(metrics).await?;
    drop(held);
    testbed.restart_prober(0)?;
    testbed.await_healthy().await
}

const BROKEN_POLICY: &str =
    "---\napiVersion: tidegate/v1\nkind: Policy\nname: broken\nspec:\n  files: [policy/broken.rego]\n";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broken_configuration_at_restart_keeps_previous_fleet() -> Result<()> {
    let mut testbed = Testbed::start().await?;
    let (fleet, before) = (testbed.status().await?.fleet, testbed.splits().await?);
    let path = testbed.file("fleet/service.yaml");
    let good = fs::read_to_string(&path)?;
    fs::create_dir_all(testbed.file("fleet/policy"))?;
    let dir = testbed.file("fleet").display().to_string();
    let cases = [
        (good.replace("permitted: [DE, NL]", "permited: [DE, NL]"), "permited"),
        (format!("{good}{BROKEN_POLICY}"), &*dir),
    ];
    for (broken, fragment) in cases {
        stop(&mut testbed).await?;
        fs::write(&path, broken)?;
        if fragment == dir {
            fs::write(testbed.file("fleet/policy/broken.rego"), "package tidegate.residency\n\ndecision := {")?;
        }
        let already = testbed.server.printed().len();
        testbed.restart_server()?;
        until("the server serves the previous configuration", TIMEOUT, || async {
            let status = testbed.status().await?;
            ensure!(status.fleet == fleet, "another fleet: {}", status.fleet);
            ensure!(testbed.splits().await?.splits == before.splits);
            ensure!(status.vantages_eligible == 4, "{status:?}");
            Ok(())
        })
        .await
        .with_context(|| testbed.server.printed()[already..].to_owned())?;
        let printed = testbed.server.printed();
        let output = &printed[already..];
        ensure!(output.contains("the committed configuration stays active") && output.contains(fragment), "{output}");
    }
    testbed.verify_records()
}
