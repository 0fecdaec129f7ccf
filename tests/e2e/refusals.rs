//! Rejected commands state the reason and the remedy.

use anyhow::{Result, ensure};
use std::fs;
use std::process::Output;
use tidegate_e2e::Testbed;
use tidegate_e2e::testbed::TIMEOUT;

/// Checks a command's exit code, and that its error output contains all `fragments`.
pub(crate) fn refused(out: &Output, exit: i32, fragments: &[&str]) -> Result<()> {
    let text = String::from_utf8_lossy(&out.stderr);
    ensure!(out.status.code() == Some(exit), "exit {:?}, expected {exit}: {text}", out.status.code());
    for fragment in fragments {
        ensure!(text.contains(fragment), "`{fragment}` is not in: {text}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refusals_state_reason_and_remedy() -> Result<()> {
    let testbed = Testbed::start().await?;
    let before = testbed.splits().await?;
    let why = ["--reason", "test"];
    let with = |args: &[&'static str]| [args, &why].concat();
    refused(&testbed.cli_as("token-viewer", &with(&["drain", "one"]))?, 1, &["TG-1002", "operator", "viewer"])?;
    refused(&testbed.cli_as("token-operator", &with(&["config", "reload"]))?, 1, &["TG-1002", "admin"])?;
    refused(&testbed.cli(&with(&["drain", "nowhere"]))?, 2, &["TG-1004", "one/a"])?;
    fs::write(testbed.file("token-wrong"), "tg_0000")?;
    fs::set_permissions(testbed.file("token-wrong"), std::os::unix::fs::PermissionsExt::from_mode(0o600))?;
    refused(&testbed.cli_as("token-wrong", &["status"])?, 1, &["TG-1001"])?;
    fs::set_permissions(testbed.file("token-wrong"), std::os::unix::fs::PermissionsExt::from_mode(0o644))?;
    refused(&testbed.cli_as("token-wrong", &["status"])?, 2, &["chmod 600"])?;
    // Draining the second of two providers is refused, because the class would have no region left.
    testbed.tidegate(&["drain", "one", "--reason", "first", "--wait", "--grace", "100ms", "--timeout", "30s"])?;
    refused(&testbed.cli(&with(&["drain", "two"]))?, 6, &["TG-2001", "shop/eu"])?;
    testbed.tidegate(&["restore", "one", "--reason", "done"])?;
    reloads_are_atomic(&testbed).await?;
    let audit = testbed.tidegate(&["audit"])?;
    ensure!(audit.contains("viewer-person"), "refused attempts must be audited: {audit}");
    ensure!(before.splits.len() == testbed.splits().await?.splits.len());
    Ok(())
}

async fn reloads_are_atomic(testbed: &Testbed) -> Result<()> {
    let fleet = testbed.status().await?.fleet;
    let path = testbed.file("fleet/service.yaml");
    let good = fs::read_to_string(&path)?;
    fs::write(&path, good.replace("permitted: [DE, NL]", "permited: [DE, NL]"))?;
    refused(&testbed.cli(&["config", "reload", "--reason", "test"])?, 1, &["TG-2003", "service.yaml", "permited"])?;
    let fewer: String = good.lines().filter(|l| !l.contains("shop-b-")).map(|l| format!("{l}\n")).collect();
    fs::write(&path, fewer)?;
    refused(&testbed.cli(&["config", "reload", "--reason", "test"])?, 6, &["TG-2002", "--yes-remove"])?;
    fs::write(&path, good)?;
    ensure!(testbed.status().await?.fleet == fleet, "a refused reload changed the fleet");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_servers_never_share_a_store() -> Result<()> {
    let testbed = Testbed::start().await?;
    let mut second = testbed.second_server()?;
    let ended = second.wait_for_exit(TIMEOUT).await?;
    ensure!(!ended.success());
    ensure!(second.printed().contains("two servers must not share one store"), "{}", second.printed());
    ensure!(testbed.status().await?.summary == "ok", "the first server must be unaffected");
    Ok(())
}
