//! Configurations go to one real canary edge first. A good one then reaches all edges and a bad one no others. Also
//! covers a server dying mid-rollout.

use anyhow::{Context, Result, ensure};
use std::fs;
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};
use tidegate_api::Rollouts;
use tidegate_e2e::parts::Edge;
use tidegate_e2e::stand::{PATIENCE, client};
use tidegate_e2e::{Load, Process, Stand, program, until};

/// Copies the fleet to a new directory, replacing `from` with `to` in all its files.
fn fleet(stand: &Stand, name: &str, (from, to): (&str, &str)) -> Result<PathBuf> {
    let dir = stand.file(name);
    fs::create_dir_all(&dir)?;
    let mut hits = 0;
    for entry in fs::read_dir(stand.file("fleet"))? {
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

fn said(out: &Output) -> String {
    format!("{}{}", String::from_utf8_lossy(&out.stdout), String::from_utf8_lossy(&out.stderr))
}

async fn history(stand: &Stand) -> Result<Rollouts> {
    Ok(serde_json::from_str(&stand.get("/v1/config/rollouts").await?)?)
}

/// A Pingora edge and, if installed, an Envoy, both under load.
struct Cast {
    stand: Stand,
    edge: Edge,
    _envoy: Option<Process>,
    loads: Vec<Load>,
}

impl Cast {
    async fn start() -> Result<Self> {
        let stand = Stand::start().await?;
        let envoy = stand.envoy().await?.map(|(process, _)| process);
        let edge = stand.edge().await?;
        let mut loads = vec![Load::start(edge.listener)?];
        if envoy.is_some() {
            loads.push(Load::start(stand.at.listener)?);
        }
        let cast = Self { stand, edge, _envoy: envoy, loads };
        cast.synced().await?;
        Ok(cast)
    }

    /// Waits until all edges have the current configuration.
    async fn synced(&self) -> Result<()> {
        until("every edge has the current configuration", PATIENCE, || async {
            let edges = self.stand.edges().await?.edges;
            ensure!(edges.len() == self.loads.len() && edges.iter().all(|e| e.state == "synced"), "{edges:?}");
            Ok(())
        })
        .await
    }

    /// Prefers Envoy, which rejects what it cannot apply.
    fn canary(&self) -> &'static str {
        if self.loads.len() > 1 { "envoy-1" } else { "edge-1" }
    }

    /// How many updates the Pingora edge was sent.
    async fn updates(&self) -> Result<u64> {
        let page = client()?.get(format!("http://{}/metrics", self.edge.admin)).send().await?.text().await?;
        let counts = page.lines().filter(|l| l.starts_with("tidegate_edge_ads_updates_total"));
        Ok(counts.filter_map(|l| l.rsplit(' ').next()?.parse::<u64>().ok()).sum())
    }

    async fn end(self) -> Result<()> {
        for load in self.loads {
            let (sent, failed) = load.end().await?;
            ensure!(sent > 0 && failed == 0, "{failed} of {sent} requests failed");
        }
        self.stand.records_hold()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_good_configuration_goes_to_all_and_comes_back_on_request() -> Result<()> {
    let cast = Cast::start().await?;
    let stand = &cast.stand;
    let old = stand.status().await?.fleet;
    let dir = fleet(stand, "cheaper", ("$0.30", "$0.29"))?;
    let dir = dir.to_str().context("UTF-8")?;
    let out = stand.cli(&["config", "diff", dir])?;
    ensure!(out.status.code() == Some(3) && said(&out).contains("Region two/b"), "{}", said(&out));
    let out = stand.cli(&apply(dir, cast.canary()))?;
    ensure!(out.status.success(), "{}", said(&out));
    ensure!(said(&out).contains(&format!("{}: watched", cast.canary())), "{}", said(&out));
    let new = stand.status().await?.fleet;
    ensure!(new != old, "the fleet is still {new}");
    cast.synced().await?;
    stand.whole().await?;
    let out = stand.cli(&apply(dir, cast.canary()))?;
    ensure!(out.status.success() && said(&out).contains("no change"), "{}", said(&out));
    // Roll back through a canary too, letting the server choose the edge.
    let out = stand.cli(&["config", "rollback", "--yes", "--reason", "it was better"])?;
    ensure!(out.status.success(), "{}", said(&out));
    ensure!(stand.status().await?.fleet == old);
    let found = history(stand).await?.rollouts;
    let stages: Vec<(&str, bool)> = found.iter().map(|r| (r.stage.as_str(), r.stands)).collect();
    ensure!(stages == [("taken", false), ("taken", false), ("taken", true)], "{found:#?}");
    ensure!(found[1].changes.iter().any(|c| c.contains("two/b")) && found[1].by == "admin-person", "{found:#?}");
    cast.end().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_an_envoy_refuses_no_other_edge_sees() -> Result<()> {
    let cast = Cast::start().await?;
    if cast.loads.len() < 2 {
        return tidegate_e2e::left_out(tidegate_e2e::NO_ENVOY);
    }
    let stand = &cast.stand;
    let (old, updates) = (stand.status().await?.fleet, cast.updates().await?);
    // An unassigned address passes every check, but nothing can listen on it.
    let listener = format!("address: {}", stand.at.listener.ip());
    let dir = fleet(stand, "nowhere", (&listener, "address: 192.0.2.1"))?;
    let out = stand.cli(&apply(dir.to_str().context("UTF-8")?, "envoy-1"))?;
    let words = said(&out);
    ensure!(out.status.code() == Some(1) && words.contains("TG-2012"), "{words}");
    ensure!(words.contains("the edge refused it: LDS") && words.contains("192.0.2.1"), "{words}");
    eprintln!("{words}");
    ensure!(stand.status().await?.fleet == old, "it was applied anyway");
    cast.synced().await?;
    ensure!(cast.updates().await? == updates, "the other edge received an update");
    let last = history(stand).await?.rollouts.pop().context("a row")?;
    ensure!(last.stage == "rolled back" && last.edge == "envoy-1" && !last.stands, "{last:?}");
    cast.end().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_makes_requests_fail_is_taken_back_from_the_one_edge() -> Result<()> {
    let cast = Cast::start().await?;
    let stand = &cast.stand;
    let old = stand.status().await?.fleet;
    // Ports on which nothing listens.
    let text = fs::read_to_string(stand.file("fleet/service.yaml"))?;
    let dir = fleet(stand, "deaf", ("port: ", "port: "))?;
    let ports = stand.at.one.iter().chain(&stand.at.two);
    let deaf = ports.fold(text, |text, at| text.replace(&format!("port: {} }}", at.port()), "port: 9 }"));
    fs::write(dir.join("service.yaml"), deaf)?;
    let mut args = apply(dir.to_str().context("UTF-8")?, "edge-1");
    args.extend(["--yes-remove", "--accept-gap"]);
    let out = stand.cli(&args)?;
    let words = said(&out);
    ensure!(out.status.code() == Some(1) && words.contains("requests got worse"), "{words}");
    eprintln!("{words}");
    ensure!(stand.status().await?.fleet == old, "it was applied anyway");
    cast.synced().await?;
    let splits = stand.splits().await?;
    ensure!(splits.splits.iter().all(|s| s.weights.len() == 2), "a region lost weight because of the canary: {splits:?}");
    let Cast { stand, loads, .. } = cast;
    for (load, tried) in loads.into_iter().zip([true, false]) {
        let (sent, failed) = load.end().await?;
        eprintln!("{failed} of {sent} requests failed{}", if tried { " at the canary" } else { "" });
        ensure!((failed > 0) == tried, "{failed} of {sent}");
    }
    stand.records_hold()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_that_dies_in_the_middle_leaves_the_old_one() -> Result<()> {
    let mut cast = Cast::start().await?;
    let old = cast.stand.status().await?.fleet;
    let dir = fleet(&cast.stand, "cheaper", ("$0.30", "$0.29"))?;
    let mut applying = Command::new(program("tidegate")?)
        .args(apply(dir.to_str().context("UTF-8")?, cast.canary()))
        .env("TIDEGATE_SERVER", format!("http://{}", cast.stand.api))
        .env("TIDEGATE_TOKEN_FILE", cast.stand.file("token-admin"))
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    until("the canary has accepted it", PATIENCE, || async {
        let last = history(&cast.stand).await?.rollouts.pop().context("a row")?;
        ensure!(last.stage == "watched", "{last:?}");
        Ok(())
    })
    .await?;
    cast.stand.server.kill_nine()?;
    ensure!(applying.try_wait()?.is_none(), "it did not wait for the end");
    cast.stand.restart_server()?;
    // The command keeps polling and gets the result from the restarted server.
    let out = tokio::task::spawn_blocking(move || applying.wait_with_output()).await??;
    let words = said(&out);
    ensure!(out.status.code() == Some(1) && words.contains("the server that started it stopped"), "{words}");
    cast.stand.whole().await?;
    ensure!(cast.stand.status().await?.fleet == old);
    cast.synced().await?;
    cast.end().await
}
