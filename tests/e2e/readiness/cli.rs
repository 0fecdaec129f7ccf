//! The CLI and the HTTP API show the readiness model, and put failing requests first. The examples fail over under `dev`.

use anyhow::{Context, Result, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;
use std::fs;
use std::net::Ipv4Addr;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use tidegate_api::tokens::Tokens;
use tidegate_api::{Readiness, Splits, Status, WhatIf};
use tidegate_e2e::testbed::TIMEOUT;
use tidegate_e2e::{Process, Testbed, program, until};

const DEV_TIMEOUT: Duration = Duration::from_secs(120);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_share_one_model_and_show_failing_requests_first() -> Result<()> {
    let testbed = Testbed::start().await?;
    undeclared_control_plane_is_unverified_everywhere(&testbed).await?;
    let unknown = testbed.cli(&["readiness", "nowhere"])?;
    ensure!(!unknown.status.success() && String::from_utf8_lossy(&unknown.stderr).contains("one/a"), "{unknown:?}");

    let Some((_proxies, _loads)) = testbed.proxies_under_load().await? else { return Ok(()) };
    testbed.await_status("requests succeed", |status| status.error_bps == Some(0) && status.failing.is_empty()).await?;
    testbed.one.iter().chain(&testbed.two).for_each(|backend| backend.fail_requests());
    let is_outage = |status: Status| status.failing.first().is_some_and(|failing| failing.error_bps > 9_000);
    testbed.await_status("nearly every request fails", is_outage).await?;
    until("status leads with the failing requests", TIMEOUT, || async {
        let shown = testbed.tidegate(&["status"])?;
        let mut lines = shown.lines();
        ensure!(lines.next().is_some_and(|summary| summary.starts_with("x ")), "{shown}");
        ensure!(lines.next().is_some_and(|line| line.starts_with("failing") && line.contains("shop")), "{shown}");
        Ok(())
    })
    .await
}

/// The fleet does not say where its server runs. No command may claim protection, and none may fail because of it.
async fn undeclared_control_plane_is_unverified_everywhere(testbed: &Testbed) -> Result<()> {
    let is_open = |status: Status| status.unverified.iter().any(|line| line.starts_with("if one fails,"));
    testbed.await_status("the loss is unverified", is_open).await?;
    let readiness: Readiness = serde_json::from_str(&testbed.tidegate(&["readiness", "one", "-o", "json"])?)?;
    let plan: WhatIf = serde_json::from_str(&testbed.tidegate(&["plan", "--lose", "one", "-o", "json"])?)?;
    let planned = plan.readiness.context("the plan has no readiness")?;
    ensure!(readiness.losses.len() == 1, "{readiness:?}");
    for loss in [&readiness.losses[0], &planned] {
        ensure!(loss.location == "one" && loss.protection.name() == "unverified", "{loss:?}");
    }
    let checked = testbed.tidegate(&["check"])?;
    ensure!(checked.contains("! warning expected: every single loss is protected"), "{checked}");
    Ok(())
}

#[cfg(feature = "slow")]
#[test]
fn token_is_written_to_a_new_private_file() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let file = dir.path().join("token");
    let mut command = Command::new(program("xds-server")?);
    command.args(["token", "--subject", "anna", "--role", "admin", "--token-file"]).arg(&file);
    let first = command.output()?;
    let token = fs::read_to_string(&file)?;
    ensure!(file.metadata()?.permissions().mode() & 0o777 == 0o600);
    ensure!(!String::from_utf8(first.stderr)?.contains(token.trim()), "the token was also printed");
    let tokens = Tokens::parse(&String::from_utf8(first.stdout)?)?;
    ensure!(tokens.admit(Some(token.trim()), None, tidegate_domain::Wall(0)).is_ok());

    let second = command.output()?;
    ensure!(!second.status.success() && second.stdout.is_empty(), "{second:?}");
    ensure!(fs::read_to_string(&file)? == token, "the first token was replaced");
    Ok(())
}

/// Runs `tidegate` with the contexts of `home`, and returns its output.
fn tidegate_in(home: &Path, args: &[&str]) -> Result<String> {
    let mut command = Command::new(program("tidegate")?);
    let out = command.env_clear().env("HOME", home).current_dir(home).args(args).output()?;
    ensure!(out.status.success(), "{out:?}");
    Ok(String::from_utf8(out.stdout)?)
}

/// Writes an example to `fleet`. Other tests use its addresses, so it is moved to a subnet of this process.
fn write_example(home: &Path, name: &str, subnet: u32) -> Result<()> {
    tidegate_in(home, &["init", "fleet", "--example", name])?;
    let port = tidegate_harness::ports::reserve(Ipv4Addr::LOCALHOST.into())?.port();
    for entry in fs::read_dir(home.join("fleet"))? {
        let path = entry?.path();
        if path.is_file() {
            let text = fs::read_to_string(&path)?.replace("127.0.", &format!("127.{subnet}."));
            fs::write(&path, text.replace("port: 10000", &format!("port: {port}")))?;
        }
    }
    Ok(())
}

async fn example_fails_over(name: &str, subnet: u32) -> Result<()> {
    let dir = tempfile::tempdir()?;
    let home = dir.path();
    write_example(home, name, subnet)?;
    let own_home = format!("HOME={}", home.display());
    let tidegate = program("tidegate")?.display().to_string();
    let fleet = home.join("fleet").display().to_string();
    let args = ["-i", &own_home, &tidegate, "dev", &fleet, "--api-port=0"].map(str::to_owned);
    let dev = Process::start(Path::new("env"), &args, &home.join("dev.log"))?;
    until("dev is ready", DEV_TIMEOUT, || async {
        ensure!(dev.printed().contains("Ctrl-C"), "{}", dev.printed());
        Ok(())
    })
    .await?;
    until("the fleet is healthy", DEV_TIMEOUT, || async {
        let status: Status = serde_json::from_str(&tidegate_in(home, &["status", "-o", "json"])?)?;
        ensure!(status.vantages_eligible == 8 && status.unhealthy.is_empty(), "{status:?}");
        Ok(())
    })
    .await?;

    let serving = serving_regions(home)?;
    let lost = serving.first().context("no region serves")?;
    let report: Value = serde_json::from_str(&fs::read_to_string(home.join("fleet/.tidegate/dev.json"))?)?;
    for process in report["processes"].as_array().context("no processes")? {
        if process["role"] == "backend" && process["name"] == lost.as_str() {
            let pid = process["pid"].as_i64().context("no process id")?;
            kill(Pid::from_raw(i32::try_from(pid)?), Signal::SIGKILL)?;
        }
    }
    until("the traffic leaves the region", DEV_TIMEOUT, || async {
        let serving = serving_regions(home)?;
        ensure!(!serving.is_empty() && !serving.contains(lost), "{serving:?}");
        Ok(())
    })
    .await
}

fn serving_regions(home: &Path) -> Result<Vec<String>> {
    let splits: Splits = serde_json::from_str(&tidegate_in(home, &["splits", "-o", "json"])?)?;
    let weights = splits.splits.into_iter().flat_map(|split| split.weights);
    Ok(weights.filter(|weight| weight.share_bps > 0).map(|weight| weight.region).collect())
}

/// `payroll-priced` is `payroll` with prices, so it covers both.
#[cfg(feature = "slow")]
#[tokio::test]
async fn examples_with_reference_hosts_fail_over_under_dev() -> Result<()> {
    let subnet = 20 + std::process::id() % 100 * 2;
    example_fails_over("payroll-priced", subnet).await?;
    example_fails_over("payroll-dns", subnet + 1).await
}
