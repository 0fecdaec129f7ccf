//! Reloads that are rejected atomically (a broken or failing policy, an uncovered provider loss), and one that switches
//! a region to host names.

use anyhow::{Result, ensure};
use std::fs;
use std::net::Ipv4Addr;
use std::process::Output;
use tidegate_e2e::stand::PATIENCE;
use tidegate_e2e::{Backend, Load, Stand, until};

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
    ("answers nonsense", "package tidegate.residency\n\ndecision := \"certainly\"\n", "shop/eu"),
    ("does not answer", "package tidegate.residency\n\nother := 1\n", ""),
];

fn reload(stand: &Stand, more: &[&str]) -> Result<Output> {
    stand.cli(&[&["config", "reload", "--reason", "test"], more].concat())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broken_policy_is_refused_and_changes_nothing() -> Result<()> {
    let stand = Stand::start().await?;
    let (before, splits) = (stand.status().await?, stand.splits().await?);
    fs::create_dir_all(stand.file("fleet/policy"))?;
    fs::write(stand.file("fleet/policy.yaml"), POLICY)?;
    for (what, text, word) in BROKEN {
        fs::write(stand.file("fleet/policy/test.rego"), text)?;
        let out = reload(&stand, &[])?;
        let said = String::from_utf8_lossy(&out.stderr);
        ensure!(out.status.code() == Some(4), "{what}: exit {:?}: {said}", out.status.code());
        ensure!(said.contains("TG-2004") && said.contains(word) && said.contains("next:"), "{what}: {said}");
        let now = stand.status().await?;
        ensure!(now.policy == before.policy && now.fleet == before.fleet, "{what}: it was applied anyway");
        ensure!(stand.splits().await? == splits, "{what}: traffic moved");
        let check = stand.cli(&["policy", "check", &stand.file("fleet").display().to_string()])?;
        ensure!(check.status.code() == Some(4), "{what}: `policy check` says {check:?}");
    }
    // A valid policy is accepted, which shows that the errors above were not caused by how it is supplied.
    fs::write(stand.file("fleet/policy/test.rego"), ALLOWS)?;
    let out = reload(&stand, &[])?;
    ensure!(out.status.success(), "{out:?}");
    ensure!(stand.status().await?.policy != before.policy);
    stand.records_hold()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_loss_without_a_plan_is_refused_unless_accepted_and_then_listed() -> Result<()> {
    let stand = Stand::start().await?;
    let before = stand.status().await?;
    ensure!(before.unprotected.is_empty(), "{:?}", before.unprotected);
    let path = stand.file("fleet/places.yaml");
    let good = fs::read_to_string(&path)?;
    // Demand is 100 rps, and a 60 rps region at 80% carries 48, so losing the other region leaves a gap.
    let small = good.replacen(
        "capacity: 1000 rps\n  safeUtilisation: 80 %\n  costPerMillion: $0.30",
        "capacity: 60 rps\n  safeUtilisation: 80 %\n  costPerMillion: $0.30",
        1,
    );
    ensure!(small != good);
    fs::write(&path, small)?;
    let out = reload(&stand, &[])?;
    let said = String::from_utf8_lossy(&out.stderr);
    ensure!(out.status.code() == Some(6), "exit {:?}: {said}", out.status.code());
    ensure!(said.contains("TG-2005") && said.contains("--accept-gap") && said.contains("one"), "{said}");
    ensure!(stand.status().await?.fleet == before.fleet, "a refused reload changed the fleet");
    let out = reload(&stand, &["--accept-gap"])?;
    ensure!(out.status.success(), "{out:?}");
    let status = stand.status().await?;
    ensure!(status.fleet != before.fleet);
    ensure!(status.unprotected.iter().any(|u| u.starts_with("losing one")), "{:?}", status.unprotected);
    let shown = stand.tidegate(&["status"])?;
    ensure!(shown.lines().any(|l| l.starts_with("unprotected") && l.contains("losing one")), "{shown}");
    fs::write(&path, good)?;
    let out = reload(&stand, &[])?;
    ensure!(out.status.success(), "{out:?}");
    ensure!(stand.status().await?.unprotected.is_empty());
    stand.records_hold()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_place_that_moves_to_host_names_is_never_without_an_address() -> Result<()> {
    let stand = Stand::start().await?;
    let edge = stand.edge().await?;
    let load = Load::start(edge.listener)?;
    let path = stand.file("fleet/service.yaml");
    let (mut text, mut named) = (fs::read_to_string(&path)?, Vec::new());
    for old in &stand.at.one {
        // On most hosts `localhost` also has an IPv6 address, where nothing listens.
        let new = Backend::start("one/a", (Ipv4Addr::LOCALHOST, 0).into()).await?;
        let from = format!("host: {}, port: {} ", old.ip(), old.port());
        ensure!(text.contains(&from), "`{from}` is not in: {text}");
        text = text.replace(&from, &format!("host: localhost, port: {} ", new.address.port()));
        named.push(new);
    }
    fs::write(&path, &text)?;
    let out = reload(&stand, &["--yes-remove"])?;
    ensure!(out.status.success(), "{out:?}");
    until("requests go to the names", PATIENCE, || async {
        let counts: Vec<u64> = named.iter().map(Backend::count).collect();
        ensure!(counts.iter().all(|count| *count >= 20), "{counts:?}");
        Ok(())
    })
    .await?;
    let log = stand.server.printed();
    ensure!(!log.contains("has no address"), "{log}");
    // An unresolvable name is reported before the configuration is applied.
    fs::write(&path, text.replace("host: localhost", "host: no-such-host.invalid"))?;
    let out = reload(&stand, &["--yes-remove", "--dry-run"])?;
    let said = String::from_utf8_lossy(&out.stdout);
    ensure!(out.status.code() == Some(3) && said.contains("until they are: no-such-host.invalid"), "{out:?}");
    let (sent, failed) = load.end().await?;
    ensure!(sent > 0 && failed == 0, "{failed} of {sent} requests failed");
    stand.records_hold()
}
