//! Reloads that are rejected atomically (a broken or failing policy, an uncovered provider loss), and one that switches
//! a region to host names.

#[cfg(feature = "slow")]
mod narrowings;

use crate::refusals::refused;
use anyhow::{Context, Result, ensure};
use std::fs;
use std::net::Ipv4Addr;
use std::process::Output;
use tidegate_e2e::{Backend, Load, Testbed, until_true};

pub(crate) const POLICY: &str =
    "apiVersion: tidegate/v1\nkind: Policy\nname: residency\nspec:\n  files: [policy/test.rego]\n";
pub(crate) const ALLOWS: &str = "package tidegate.residency\n\ndecision := {\"allow\": true, \"reason\": \"\"}\n";

/// Case name, Rego text, and a fragment that the error must contain.
const BROKEN: &[(&str, &str, &str)] = &[
    ("does not compile", "package tidegate.residency\n\ndecision := {\"allow\": true", "test.rego"),
    (
        "throws",
        "package tidegate.residency\n\nimport rego.v1\n\ndecision := {\"allow\": true, \"reason\": \"\"} if true\n\n\
         decision := {\"allow\": false, \"reason\": \"no\"} if true\n",
        "shop/eu",
    ),
    ("returns the wrong type", "package tidegate.residency\n\ndecision := \"certainly\"\n", "shop/eu"),
    ("returns no decision", "package tidegate.residency\n\nother := 1\n", ""),
];

fn reload(testbed: &Testbed, more: &[&str]) -> Result<Output> {
    testbed.cli(&[&["config", "reload", "--reason", "test"], more].concat())
}

fn expect_reload(testbed: &Testbed, more: &[&str]) -> Result<()> {
    testbed.tidegate(&[&["config", "reload", "--reason", "test"], more].concat()).map(drop)
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broken_policy_is_refused_and_changes_nothing() -> Result<()> {
    let testbed = Testbed::start().await?;
    let (before, splits) = (testbed.status().await?, testbed.splits().await?);
    fs::create_dir_all(testbed.file("fleet/policy"))?;
    fs::write(testbed.file("fleet/policy.yaml"), POLICY)?;
    for (what, text, fragment) in BROKEN {
        fs::write(testbed.file("fleet/policy/test.rego"), text)?;
        refused(&reload(&testbed, &[])?, 4, &["TG-2004", fragment, "next:"]).context(*what)?;
        let now = testbed.status().await?;
        ensure!(now.policy == before.policy && now.fleet == before.fleet, "{what}: it was applied anyway");
        ensure!(testbed.splits().await? == splits, "{what}: traffic moved");
        let check = testbed.cli(&["policy", "check", &testbed.file("fleet").display().to_string()])?;
        ensure!(check.status.code() == Some(4), "{what}: `policy check` says {check:?}");
    }
    // A valid policy is accepted, which shows that the errors above were not caused by how it is supplied.
    fs::write(testbed.file("fleet/policy/test.rego"), ALLOWS)?;
    expect_reload(&testbed, &[])?;
    ensure!(testbed.status().await?.policy != before.policy);
    testbed.verify_records()
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn capacity_gap_is_refused_unless_accepted_and_then_listed() -> Result<()> {
    let testbed = Testbed::start().await?;
    let before = testbed.status().await?;
    ensure!(before.unprotected.is_empty(), "{:?}", before.unprotected);
    let path = testbed.file("fleet/places.yaml");
    let good = fs::read_to_string(&path)?;
    // Demand is 100 rps, and a 60 rps region at 80% carries 48, so losing the other region leaves a gap.
    let region = |rps: u32| format!("capacity: {rps} rps\n  safeUtilisation: 80 %\n  costPerMillion: $0.30");
    let small = good.replacen(&region(1000), &region(60), 1);
    ensure!(small != good);
    fs::write(&path, small)?;
    refused(&reload(&testbed, &[])?, 6, &["TG-2005", "--accept-gap", "one"])?;
    ensure!(testbed.status().await?.fleet == before.fleet, "a refused reload changed the fleet");
    expect_reload(&testbed, &["--accept-gap"])?;
    let status = testbed.status().await?;
    ensure!(status.fleet != before.fleet);
    ensure!(status.unprotected.iter().any(|u| u.starts_with("if one fails")), "{:?}", status.unprotected);
    let shown = testbed.tidegate(&["status"])?;
    ensure!(shown.lines().any(|l| l.starts_with("unprotected") && l.contains("if one fails")), "{shown}");
    fs::write(&path, good)?;
    expect_reload(&testbed, &[])?;
    ensure!(testbed.status().await?.unprotected.is_empty());
    testbed.verify_records()
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn region_switching_to_host_names_always_has_an_address() -> Result<()> {
    let testbed = Testbed::start().await?;
    let edge = testbed.edge().await?;
    let load = Load::start(edge.listener)?;
    let path = testbed.file("fleet/service.yaml");
    let (mut text, mut named) = (fs::read_to_string(&path)?, Vec::new());
    for old in &testbed.at.one {
        // On most hosts `localhost` also has an IPv6 address, where nothing listens.
        let new = Backend::start("one/a", (Ipv4Addr::LOCALHOST, 0).into()).await?;
        let from = format!("host: {}, port: {} ", old.ip(), old.port());
        ensure!(text.contains(&from), "`{from}` is not in: {text}");
        text = text.replace(&from, &format!("host: localhost, port: {} ", new.address.port()));
        named.push(new);
    }
    fs::write(&path, &text)?;
    expect_reload(&testbed, &["--yes-remove"])?;
    until_true("requests go to the host names", || named.iter().all(|backend| backend.count() >= 20)).await?;
    let log = testbed.server.printed();
    ensure!(!log.contains("has no address"), "{log}");
    // An unresolvable name is reported before the configuration is applied.
    fs::write(&path, text.replace("host: localhost", "host: no-such-host.invalid"))?;
    let out = reload(&testbed, &["--yes-remove", "--dry-run"])?;
    let message = String::from_utf8_lossy(&out.stdout);
    ensure!(out.status.code() == Some(3) && message.contains("until they resolve: no-such-host.invalid"), "{out:?}");
    load.expect_no_failure().await?;
    testbed.verify_records()
}
