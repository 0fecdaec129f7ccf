//! Configurations go to one real canary edge first. A good one then reaches all edges and a bad one no others. Also
//! covers a server dying mid-rollout.

use anyhow::{Context, Result, ensure};
use std::fs;
use std::path::PathBuf;
use std::process::{Output, Stdio};
use tidegate_api::{Edges, Rollouts};
use tidegate_e2e::extras::Edge;
use tidegate_e2e::testbed::admin_page;
use tidegate_e2e::{Load, Process, Testbed, until_value};

/// Copies the fleet to a new directory, replacing `from` with `to` in all its files.
fn fleet(testbed: &Testbed, name: &str, (from, to): (&str, &str)) -> Result<PathBuf> {
    let dir = testbed.file(name);
    fs::create_dir_all(&dir)?;
    let mut hits = 0;
    for entry in fs::read_dir(testbed.file("fleet"))? {
        let path = entry?.path();
        let text = fs::read_to_string(&path)?;
        hits += text.matches(from).count();
        fs::write(dir.join(path.file_name().context("a name")?), text.replace(from, to))?;
    }
    ensure!(hits > 0, "`{from}` is not in the fleet");
    Ok(dir)
}

fn apply<'a>(dir: &'a str, edge: &'a str) -> Vec<&'a str> {
    vec!["config", "apply", dir, "--edge", edge, "--yes", "--reason", "a test"]
}

fn output_text(out: &Output) -> String {
    format!("{}{}", String::from_utf8_lossy(&out.stdout), String::from_utf8_lossy(&out.stderr))
}

async fn history(testbed: &Testbed) -> Result<Rollouts> {
    testbed.json("/v1/config/rollouts").await
}

/// An `edge-proxy` and, if installed, an Envoy, both under load.
struct RolloutFixture {
    testbed: Testbed,
    edge: Edge,
    _envoy: Option<Process>,
    loads: Vec<Load>,
}

impl RolloutFixture {
    async fn start() -> Result<Self> {
        let testbed = Testbed::start().await?;
        let envoy = testbed.envoy().await?.map(|(process, _)| process);
        let edge = testbed.edge().await?;
        let mut loads = vec![Load::start(edge.listener)?];
        if envoy.is_some() {
            loads.push(Load::start(testbed.at.listener)?);
        }
        let fixture = Self { testbed, edge, _envoy: envoy, loads };
        fixture.synced().await?;
        Ok(fixture)
    }

    /// Waits until all edges have the current configuration.
    async fn synced(&self) -> Result<()> {
        let synced = |all: Edges| all.edges.len() == self.loads.len() && all.edges.iter().all(|e| e.state == "synced");
        until_value("every edge has the current configuration", || self.testbed.edges(), synced).await
    }

    /// Prefers Envoy, which rejects what it cannot apply.
    fn canary(&self) -> &'static str {
        if self.loads.len() > 1 { "envoy-1" } else { "edge-1" }
    }

    /// The number of xDS updates that `edge-proxy` has received.
    async fn updates(&self) -> Result<u64> {
        let page = admin_page(self.edge.admin, "/metrics").await?;
        let counts = page.lines().filter(|l| l.starts_with("tidegate_edge_ads_updates_total"));
        Ok(counts.filter_map(|l| l.rsplit(' ').next()?.parse::<u64>().ok()).sum())
    }

    async fn end(self) -> Result<()> {
        for load in self.loads {
            load.expect_no_failure().await?;
        }
        self.testbed.verify_records()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn good_configuration_reaches_all_and_can_be_rolled_back() -> Result<()> {
    let fixture = RolloutFixture::start().await?;
    let testbed = &fixture.testbed;
    let old = testbed.status().await?.fleet;
    let dir = fleet(testbed, "cheaper", ("$0.30", "$0.29"))?;
    let dir = dir.to_str().context("the path is not UTF-8")?;
    let out = testbed.cli(&["config", "diff", dir])?;
    ensure!(out.status.code() == Some(3) && output_text(&out).contains("Region two/b"), "{}", output_text(&out));
    let out = testbed.cli(&apply(dir, fixture.canary()))?;
    ensure!(out.status.success(), "{}", output_text(&out));
    ensure!(output_text(&out).contains(&format!("{}: canary running", fixture.canary())), "{}", output_text(&out));
    let new = testbed.status().await?.fleet;
    ensure!(new != old, "the fleet is still {new}");
    fixture.synced().await?;
    testbed.await_healthy().await?;
    let out = testbed.cli(&apply(dir, fixture.canary()))?;
    ensure!(out.status.success() && output_text(&out).contains("no change"), "{}", output_text(&out));
    // Roll back through a canary too, letting the server choose the edge.
    testbed.tidegate(&["config", "rollback", "--yes", "--reason", "it was better"])?;
    ensure!(testbed.status().await?.fleet == old);
    let found = history(testbed).await?.rollouts;
    let stages: Vec<(&str, bool)> = found.iter().map(|r| (r.stage.as_str(), r.active)).collect();
    ensure!(stages == [("taken", false), ("taken", false), ("taken", true)], "{found:#?}");
    ensure!(found[1].changes.iter().any(|c| c.contains("two/b")) && found[1].by == "admin-person", "{found:#?}");
    fixture.end().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn configuration_rejected_by_envoy_reaches_no_other_edge() -> Result<()> {
    let fixture = RolloutFixture::start().await?;
    if fixture.loads.len() < 2 {
        return tidegate_e2e::skip(tidegate_e2e::NO_ENVOY);
    }
    let testbed = &fixture.testbed;
    let (old, updates) = (testbed.status().await?.fleet, fixture.updates().await?);
    // An unassigned address passes every check, but nothing can listen on it.
    let listener = format!("address: {}", testbed.at.listener.ip());
    let dir = fleet(testbed, "nowhere", (&listener, "address: 192.0.2.1"))?;
    let out = testbed.cli(&apply(dir.to_str().context("the path is not UTF-8")?, "envoy-1"))?;
    let message = output_text(&out);
    ensure!(out.status.code() == Some(1) && message.contains("TG-2012"), "{message}");
    ensure!(message.contains("the edge refused it: LDS") && message.contains("192.0.2.1"), "{message}");
    eprintln!("{message}");
    ensure!(testbed.status().await?.fleet == old, "it was applied anyway");
    fixture.synced().await?;
    ensure!(fixture.updates().await? == updates, "the other edge received an update");
    let last = history(testbed).await?.rollouts.pop().context("no rollout is recorded")?;
    ensure!(last.stage == "rolled back" && last.edge == "envoy-1" && !last.active, "{last:?}");
    fixture.end().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn configuration_that_fails_requests_is_rolled_back_on_canary() -> Result<()> {
    let fixture = RolloutFixture::start().await?;
    let testbed = &fixture.testbed;
    let old = testbed.status().await?.fleet;
    // Ports on which nothing listens.
    let text = fs::read_to_string(testbed.file("fleet/service.yaml"))?;
    let dir = fleet(testbed, "deaf", ("port: ", "port: "))?;
    let ports = testbed.at.one.iter().chain(&testbed.at.two);
    let closed_ports = ports.fold(text, |text, at| text.replace(&format!("port: {} }}", at.port()), "port: 9 }"));
    fs::write(dir.join("service.yaml"), closed_ports)?;
    let mut args = apply(dir.to_str().context("the path is not UTF-8")?, "edge-1");
    args.extend(["--yes-remove", "--accept-gap", "--skip-probes"]);
    let out = testbed.cli(&args)?;
    let message = output_text(&out);
    ensure!(out.status.code() == Some(1) && message.contains("requests got worse"), "{message}");
    eprintln!("{message}");
    ensure!(testbed.status().await?.fleet == old, "it was applied anyway");
    fixture.synced().await?;
    let splits = testbed.splits().await?;
    ensure!(splits.splits.iter().all(|s| s.weights.len() == 2), "the canary cost a region its weight: {splits:?}");
    let RolloutFixture { testbed, loads, .. } = fixture;
    for (load, is_canary) in loads.into_iter().zip([true, false]) {
        let (sent, failed) = load.end().await?;
        eprintln!("{failed} of {sent} requests failed{}", if is_canary { " at the canary" } else { "" });
        ensure!((failed > 0) == is_canary, "{failed} of {sent}");
    }
    testbed.verify_records()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn server_crash_during_rollout_keeps_old_configuration() -> Result<()> {
    let mut fixture = RolloutFixture::start().await?;
    let old = fixture.testbed.status().await?.fleet;
    let dir = fleet(&fixture.testbed, "cheaper", ("$0.30", "$0.29"))?;
    let mut command = fixture.testbed.command("token-admin")?;
    command.args(apply(dir.to_str().context("the path is not UTF-8")?, fixture.canary()));
    let mut applying = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    let watched = |all: Rollouts| all.rollouts.last().is_some_and(|last| last.stage == "watched");
    until_value("the canary has accepted the configuration", || history(&fixture.testbed), watched).await?;
    fixture.testbed.server.sigkill()?;
    ensure!(applying.try_wait()?.is_none(), "the command exited before the rollout ended");
    fixture.testbed.restart_server()?;
    // The command keeps polling and gets the result from the restarted server.
    let out = tokio::task::spawn_blocking(move || applying.wait_with_output()).await??;
    let message = output_text(&out);
    ensure!(out.status.code() == Some(1) && message.contains("the server that started it stopped"), "{message}");
    fixture.testbed.await_healthy().await?;
    ensure!(fixture.testbed.status().await?.fleet == old);
    fixture.synced().await?;
    fixture.end().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wrong_port_and_health_check_are_refused_by_the_probers() -> Result<()> {
    let testbed = Testbed::start().await?;
    let old = testbed.status().await?.fleet;
    // Bound but not listening, so the port stays closed.
    let (standby, socket) = (testbed.at.two[0], tokio::net::TcpSocket::new_v4()?);
    socket.bind((standby.ip(), 0).into())?;
    let closed = socket.local_addr()?;
    let [from, to] = [standby, closed].map(|at| format!("host: {}, port: {} ", at.ip(), at.port()));
    for (edit, cause) in [
        ((from.as_str(), to.as_str()), format!("({closed}/healthz): connection refused (from ")),
        (("path: /healthz", "path: /healthz, tls: true"), "/healthz): no response within 250 ms (from ".to_owned()),
    ] {
        let dir = fleet(&testbed, "wrong", edit)?;
        let out = testbed.cli(&["config", "reload", "--dir", &dir.to_string_lossy(), "--reason", "a test"])?;
        crate::refusals::refused(&out, 1, &["TG-2020", "endpoint shop-b-0 ", &cause, "--skip-probes"])?;
        ensure!(testbed.status().await?.fleet == old, "it was applied anyway");
    }
    testbed.verify_records()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn narrowing_stays_when_the_canary_fails() -> Result<()> {
    let mut testbed = Testbed::start().await?;
    let edge = testbed.edge().await?;
    testbed.await_acks(1).await?;
    let narrowed = fleet(&testbed, "narrowed", ("permitted: [DE, NL]", "permitted: [DE]"))?;
    let dir = fleet(&testbed, "both", ("permitted: [DE, NL]", "permitted: [DE]"))?;
    let text = fs::read_to_string(dir.join("service.yaml"))?;
    fs::write(dir.join("service.yaml"), text.replace("domains: [", "domains: [wrong.test] # ["))?;
    let load = Load::start(edge.listener)?;
    let out = testbed.cli(&[&apply(&dir.to_string_lossy(), "edge-1")[..], &["--accept-gap"]].concat())?;
    crate::refusals::refused(&out, 1, &["TG-2012", "requests got worse", "the narrowing of residency stays"])?;
    load.end().await?;
    ensure!(testbed.share("two/b").await? == 0, "the Netherlands still serve");
    testbed.server.sigkill()?;
    testbed.restart_server()?;
    testbed.await_status("the server is back", |_| true).await?;
    ensure!(testbed.tidegate(&["config", "diff", &narrowed.to_string_lossy()])? == "no change\n");
    testbed.verify_records()
}
