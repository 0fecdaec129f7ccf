//! Runs two versions in one control plane under load, with edges and probers of both. The older server leads first,
//! then the newer one.
//!
//! `cargo xtask bench upgrade` builds the older programs and passes their directory. Without it, the test runs with
//! this version alone so that it stays working.

use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tidegate_api::Members;
use tidegate_e2e::parts::Edge;
use tidegate_e2e::stand::{PATIENCE, client};
use tidegate_e2e::{Backend, Load, Remote, Stand, until};
use tidegate_store::{Op, Store, Txn};

/// Environment variable with the directory of the previous version's programs.
const BEFORE: &str = "TIDEGATE_BEFORE";

/// Passive health check failures are honoured for a minute, even if probes recover immediately.
const BLAMED: Duration = Duration::from_secs(90);

/// Counters that a component increments when it cannot use a peer's message.
const REFUSED: [&str; 10] = [
    "tidegate_gossip_dropped_total{reason=\"old_format\"}",
    "tidegate_gossip_dropped_total{reason=\"version\"}",
    "tidegate_gossip_dropped_total{reason=\"malformed\"}",
    "tidegate_gossip_dropped_total{reason=\"forged\"}",
    "tidegate_gossip_dropped_total{reason=\"unknown_key\"}",
    "tidegate_gossip_reports_total{outcome=\"other_format\"}",
    "tidegate_gossip_reports_total{outcome=\"malformed\"}",
    "tidegate_edge_ads_updates_total{answer=\"nack\"",
    "tidegate_nacks_total",
    "tidegate_plans_refused_total",
];

/// Counts by component, phase and series. A restarted component counts from zero.
#[derive(Default)]
struct Refused(BTreeMap<(String, u32, String), u64>);

impl Refused {
    /// Reads every component's counters. `start` numbers the phase, within which nothing is restarted.
    async fn read(&mut self, start: u32, parts: &[(String, SocketAddr)]) -> Result<()> {
        for (part, at) in parts {
            let page = client()?.get(format!("http://{at}/metrics")).send().await?.error_for_status()?.text().await?;
            ensure!(page.contains("tidegate_"), "{part} shows no metrics");
            for line in page.lines().filter(|l| REFUSED.iter().any(|name| l.starts_with(name))) {
                let (series, count) = line.rsplit_once(' ').context("a series without a value")?;
                self.0.insert((part.clone(), start, series.to_owned()), count.parse()?);
            }
        }
        Ok(())
    }

    fn told(&self) -> Vec<String> {
        let some = self.0.iter().filter(|(_, count)| **count > 0);
        some.map(|((part, start, series), count)| format!("{part}, phase {start}: {series} {count}")).collect()
    }
}

struct Cast {
    stand: Stand,
    edges: Vec<Edge>,
    refused: Refused,
}

impl Cast {
    fn parts(&self) -> Vec<(String, SocketAddr)> {
        let part = |name: String, at: &SocketAddr| (name, *at);
        let servers = [self.stand.api].into_iter().chain(self.stand.others.iter().map(|o| o.api));
        let mut all: Vec<_> = servers.enumerate().map(|(i, at)| (format!("server-{}", i + 1), at)).collect();
        all.extend(self.stand.prober_metrics.iter().enumerate().map(|(i, at)| part(format!("prober {i}"), at)));
        all.extend(self.edges.iter().enumerate().map(|(i, edge)| part(format!("edge {i}"), &edge.admin)));
        all
    }

    /// Waits until both servers see each other, serve the same plan, and have votes from every prober.
    async fn together(&self, driver: &str) -> Result<()> {
        until("both servers agree", PATIENCE, || async {
            let mut generations = Vec::new();
            for api in [self.stand.api, self.stand.others[0].api] {
                let members: Members = serde_json::from_str(&self.stand.get_at(api, "/v1/members").await?)?;
                ensure!(members.servers.len() == 2, "{members:?}");
                ensure!(
                    members.servers.iter().all(|s| s.state == "alive" && s.drives == (s.name == driver)),
                    "{members:?}"
                );
                ensure!(members.members.iter().filter(|m| m.eligible).count() == 4, "{members:?}");
                generations.extend(members.servers.iter().map(|s| s.generation));
            }
            ensure!(generations.iter().all(|g| *g == generations[0]), "{generations:?}");
            Ok(())
        })
        .await
    }

    async fn share(&self, region: &str, wanted: impl Fn(u16) -> bool) -> Result<()> {
        until(&format!("the share of {region}"), BLAMED, || async {
            let share = self.stand.share(region).await?;
            ensure!(wanted(share), "{share}");
            Ok(())
        })
        .await
        .with_context(|| self.stand.server.printed())
    }

    /// Exercises a drain, a restore and an outage. Recovery from the outage is checked by the next phase.
    async fn work(&mut self, phase: u32, driver: &str) -> Result<()> {
        self.together(driver).await?;
        self.share("two/b", |share| share >= 3_000).await?;
        self.stand.tidegate(&["drain", "two", "--reason", "an upgrade"])?;
        self.share("two/b", |share| share == 0).await?;
        self.stand.tidegate(&["restore", "two", "--reason", "an upgrade"])?;
        self.share("two/b", |share| share >= 3_000).await?;
        let (places, began) = (self.stand.at.two.clone(), Instant::now());
        self.stand.two.clear();
        self.share("two/b", |share| share == 0).await?;
        println!("phase {phase}, leader {driver}: a failed region was evacuated after {} ms", began.elapsed().as_millis());
        for address in places {
            self.stand.two.push(Backend::start("two/b", address).await?);
        }
        let parts = self.parts();
        self.refused.read(phase, &parts).await
    }

    fn renew_probers(&mut self, which: [usize; 2]) -> Result<()> {
        for i in which {
            self.stand.probers[i].kill_nine()?;
            self.stand.restart_prober(i)?;
        }
        Ok(())
    }
}

/// Starts the older version as leader, alongside a newer server, two newer probers and a newer edge.
async fn begin(remote: &Remote, before: Option<PathBuf>) -> Result<Cast> {
    let place = remote.etcd.place("/upgrade");
    let mut stand = Stand::on_store_by(Path::new(&place), before.clone()).await?;
    stand.programs = None;
    stand.add_server(2)?;
    let mut cast = Cast { stand, edges: Vec::new(), refused: Refused::default() };
    cast.renew_probers([1, 3])?;
    cast.stand.whole().await?;
    cast.stand.programs = before;
    cast.edges.push(cast.stand.edge_as("edge-before").await?);
    cast.stand.programs = None;
    cast.edges.push(cast.stand.edge_as("edge-now").await?);
    Ok(cast)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_versions_run_one_control_plane_and_no_request_notices() -> Result<()> {
    let before = std::env::var_os(BEFORE).map(PathBuf::from);
    let Some(remote) = Remote::beside(None).await? else { return Ok(()) };
    let mut cast = begin(&remote, before.clone()).await?;
    let Some((_envoy, _)) = cast.stand.envoy().await? else { return Ok(()) };
    let at = [cast.stand.at.listener, cast.edges[0].listener, cast.edges[1].listener];
    let loads = at.map(Load::start).into_iter().collect::<Result<Vec<_>>>()?;
    cast.work(1, "server-1").await?;
    // The older server restarts gracefully as a follower, and reads what the newer one writes.
    cast.stand.server.signal(Signal::SIGTERM)?;
    cast.stand.server.end(PATIENCE).await?;
    cast.stand.programs = before;
    cast.stand.restart_server()?;
    cast.stand.programs = None;
    cast.work(2, "server-2").await?;
    // Upgrade the rest.
    cast.stand.server.signal(Signal::SIGTERM)?;
    cast.stand.server.end(PATIENCE).await?;
    cast.stand.restart_server()?;
    cast.renew_probers([0, 2])?;
    cast.work(3, "server-2").await?;
    let (mut all, mut bad) = (0, 0);
    for (load, proxy) in loads.into_iter().zip(["Envoy", "the old edge", "the new edge"]) {
        let (sent, failed) = load.end().await?;
        println!("{proxy}: {failed} of {sent} GETs failed");
        (all, bad) = (all + sent, bad + failed);
    }
    let refused = cast.refused.told();
    println!("failed requests: {bad} of {all}; refused messages: {}", refused.len());
    ensure!(refused.is_empty(), "refused: {refused:#?}");
    ensure!(all > 1_000 && bad == 0, "{bad} of {all} GETs failed");
    cast.stand.records_hold()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_store_is_brought_up_after_a_backup_and_not_while_an_older_server_lives() -> Result<()> {
    let Some(remote) = Remote::beside(None).await? else { return Ok(()) };
    let mut stand = Stand::on_store(Path::new(&remote.etcd.place("/layout"))).await?;
    let (store, backups) = (remote.open("/layout")?, stand.file("backups"));
    stand.server_flags = vec!["--store-backups".to_owned(), backups.display().to_string()];
    let write = |op: Op| tokio::task::block_in_place(|| store.txn(Txn::of(vec![op])));
    let mut restart = async || {
        stand.server.signal(Signal::SIGTERM)?;
        stand.server.end(PATIENCE).await?;
        stand.restart_server()?;
        until("it serves", PATIENCE, || stand.splits()).await.with_context(|| stand.server.printed())?;
        let numbered = tokio::task::block_in_place(|| store.get("tidegate/v1/layout"))?.is_some();
        anyhow::Ok((numbered, backups.read_dir().map_or(0, Iterator::count)))
    };
    // Mimic the version without a layout number: no layout key, and a member list entry with only a name.
    write(Op::delete("tidegate/v1/layout"))?;
    let older = async {
        while write(Op::put("tidegate/v1/server/old", b"\x0a\x03old".to_vec())).is_ok() {
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
    };
    tokio::select! {
        found = restart() => ensure!(found? == (false, 0), "the store was migrated while an older server was running"),
        () = older => anyhow::bail!("cannot write the member list entry"),
    }
    ensure!(restart().await? == (true, 1), "the store was not migrated, or no backup was made");
    Ok(())
}
