//! Runs two versions in one control plane under load, with edges and probers of both. The older server leads first,
//! then the newer one.
//!
//! `cargo xtask bench upgrade` builds the older programs and passes their directory. Without it, the test runs with
//! this version alone so that it stays working.
//!
//! The older programs get the testbed's flags and fleet, so those may use only what 0.1.0 accepts. The test knows a
//! process's version by the directory that it was started from, because the programs of 0.2.0 print `0.1.0`.

use anyhow::{Context, Result, ensure};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tidegate_api::{Members, Replay};
use tidegate_e2e::extras::Edge;
use tidegate_e2e::testbed::{TIMEOUT, admin_page};
use tidegate_e2e::{Backend, Load, TestEtcd, Testbed, until, until_value};
use tidegate_store::record::release_of;
use tidegate_store::{Op, Store, Txn};

/// Environment variable with the directory of the previous version's programs.
const BEFORE: &str = "TIDEGATE_BEFORE";
/// Environment variable that is `true` if that version's probers sign their reports, as they do since 0.3.0.
const BEFORE_SIGNS: &str = "TIDEGATE_BEFORE_SIGNS";

/// Passive health check failures are honoured for a minute, even if probes recover immediately.
const PASSIVE_HOLD_TIMEOUT: Duration = Duration::from_secs(90);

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
struct RejectionCounts(BTreeMap<(String, u32, String), u64>);

impl RejectionCounts {
    /// Reads the counters in every component's page of metrics. Nothing is restarted within a `phase`.
    fn read(&mut self, phase: u32, pages: &BTreeMap<String, String>) -> Result<()> {
        for (component, page) in pages {
            ensure!(page.contains("tidegate_"), "{component} shows no metrics");
            for line in page.lines().filter(|l| REFUSED.iter().any(|name| l.starts_with(name))) {
                let (series, count) = line.rsplit_once(' ').context("a series without a value")?;
                self.0.insert((component.clone(), phase, series.to_owned()), count.parse()?);
            }
        }
        Ok(())
    }

    fn nonzero(&self) -> Vec<String> {
        let nonzero = self.0.iter().filter(|(_, count)| **count > 0);
        nonzero.map(|((name, phase, series), count)| format!("{name}, phase {phase}: {series} {count}")).collect()
    }
}

/// JSON output of `tidegate replay`.
#[derive(Deserialize)]
struct Replayed {
    replays: Vec<Replay>,
}

/// Whether this version's planner may decide differently from the one that made the decision. It has corrections that
/// 0.1.0 lacks, and an unreleased planner can be anything, but it must reproduce every decision of 0.2.0 and 0.3.0.
fn may_differ(replay: &Replay) -> bool {
    let Some(planner) = &replay.other_planner else { return false };
    !matches!(release_of(planner), Some("bef1a716" | "42b15ad7"))
}

struct UpgradeFixture {
    testbed: Testbed,
    edges: Vec<Edge>,
    refused: RejectionCounts,
}

impl UpgradeFixture {
    /// Each component's page of metrics, by its name.
    async fn metrics(&self) -> Result<BTreeMap<String, String>> {
        let mut pages = BTreeMap::new();
        for (number, api) in (1..).zip(self.testbed.apis()) {
            pages.insert(format!("server-{number}"), self.testbed.get_at(api, "/metrics").await?);
        }
        for (i, address) in self.testbed.prober_metrics.iter().enumerate() {
            pages.insert(format!("prober {i}"), admin_page(*address, "/metrics").await?);
        }
        for (i, edge) in self.edges.iter().enumerate() {
            pages.insert(format!("edge {i}"), admin_page(edge.admin, "/metrics").await?);
        }
        Ok(pages)
    }

    /// Waits until both servers see each other, serve the same plan, and have votes from every prober.
    async fn await_agreement(&self, leader: &str) -> Result<()> {
        until("both servers agree", TIMEOUT, || async {
            let mut generations = Vec::new();
            for api in [self.testbed.api, self.testbed.others[0].api] {
                let members: Members = self.testbed.json_at(api, "/v1/members").await?;
                ensure!(members.servers.len() == 2, "{members:?}");
                let as_expected =
                    members.servers.iter().all(|s| s.state == "alive" && s.is_leader == (s.name == leader));
                ensure!(as_expected, "{members:?}");
                ensure!(members.members.iter().filter(|m| m.eligible).count() == 4, "{members:?}");
                generations.extend(members.servers.iter().map(|s| s.generation));
            }
            ensure!(generations.iter().all(|g| *g == generations[0]), "{generations:?}");
            Ok(())
        })
        .await
    }

    async fn await_share(&self, region: &str, wanted: impl Fn(u16) -> bool) -> Result<()> {
        until(&format!("the share of {region}"), PASSIVE_HOLD_TIMEOUT, || async {
            let share = self.testbed.share(region).await?;
            ensure!(wanted(share), "{share}");
            Ok(())
        })
        .await
        .with_context(|| self.testbed.server.printed())
    }

    /// Exercises a drain, a restore and an outage. Recovery from the outage is checked by the next phase.
    async fn run_phase(&mut self, phase: u32, leader: &str) -> Result<()> {
        self.await_agreement(leader).await?;
        self.await_share("two/b", |share| share >= 3_000).await?;
        self.testbed.tidegate(&["drain", "two", "--reason", "an upgrade"])?;
        self.await_share("two/b", |share| share == 0).await?;
        self.testbed.tidegate(&["restore", "two", "--reason", "an upgrade"])?;
        self.await_share("two/b", |share| share >= 3_000).await?;
        let addresses = self.testbed.at.two.clone();
        let began = Instant::now();
        self.testbed.two.clear();
        self.await_share("two/b", |share| share == 0).await?;
        println!("phase {phase}, led by {leader}: a failed region was evacuated after {:?}", began.elapsed());
        for address in addresses {
            self.testbed.two.push(Backend::start("two/b", address).await?);
        }
        let pages = self.metrics().await?;
        self.refused.read(phase, &pages)
    }

    /// Checks that the journal's hash chain is intact, and replays the decisions of both versions.
    fn verify_records(&self) -> Result<()> {
        self.testbed.tidegate(&["audit"])?;
        let output = self.testbed.cli(&["replay", "all", "--output", "json"])?;
        let Replayed { replays } = serde_json::from_slice(&output.stdout).with_context(|| format!("{output:?}"))?;
        ensure!(output.status.success(), "a decision counts as altered, or broke residency: {output:?}");
        ensure!(!replays.is_empty(), "no decision was replayed");
        for replay in &replays {
            ensure!(replay.same || may_differ(replay), "a decision replays differently: {replay:?}");
        }
        let identical = replays.iter().filter(|replay| replay.same).count();
        println!("{identical} of {} decisions replay identically", replays.len());
        Ok(())
    }

    /// Waits until `check` says `fragment` about the probers' signatures.
    async fn await_signatures(&self, fragment: &str) -> Result<()> {
        let check = || self.testbed.check("reports are signed");
        until_value(fragment, check, |(_, found)| found.contains(fragment)).await
    }

    fn upgrade_probers(&mut self, which: [usize; 2]) -> Result<()> {
        for i in which {
            self.testbed.probers[i].sigkill()?;
            self.testbed.restart_prober(i)?;
        }
        Ok(())
    }
}

/// Starts the older version as leader, alongside a newer server, two newer probers and a newer edge.
async fn begin(cluster: &TestEtcd, tls: bool, before: Option<PathBuf>) -> Result<UpgradeFixture> {
    let store_url = cluster.etcd.store_url("/upgrade");
    let mut testbed = Testbed::on_store_with_programs(Path::new(&store_url), tls, before.clone()).await?;
    testbed.programs = None;
    testbed.add_server(2)?;
    let mut fixture = UpgradeFixture { testbed, edges: Vec::new(), refused: RejectionCounts::default() };
    fixture.upgrade_probers([1, 3])?;
    fixture.testbed.await_healthy().await?;
    fixture.testbed.programs = before;
    fixture.edges.push(fixture.testbed.edge_as("edge-before").await?);
    fixture.testbed.programs = None;
    fixture.edges.push(fixture.testbed.edge_as("edge-now").await?);
    Ok(fixture)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mixed_versions_run_without_failed_requests() -> Result<()> {
    upgrade(false).await
}

/// A cluster with a subset serves nothing from the unlabelled hosts of an earlier server, so the two must never meet.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mixed_versions_take_turns_serving_an_envoy_under_load() -> Result<()> {
    let before = std::env::var_os(BEFORE).map(PathBuf::from);
    let dir = tempfile::tempdir()?;
    let mut testbed = Testbed::on_store_with_programs(&dir.path().join("store"), false, before.clone()).await?;
    testbed.programs = None;
    let Some(_envoy) = testbed.envoy().await? else { return Ok(()) };
    let loads: Vec<Load> = (0..8).map(|_| Load::start(testbed.at.listener)).collect::<Result<_>>()?;
    for programs in [None, before].iter().cycle().take(7) {
        testbed.stop_server().await?;
        testbed.programs.clone_from(programs);
        testbed.restart_server()?;
        testbed.await_healthy().await?;
        testbed.await_acks(1).await?;
    }
    for load in loads {
        let (sent, failed) = load.end().await?;
        println!("{failed} of {sent} requests failed");
        ensure!(sent > 0 && failed == 0, "{failed} of {sent} requests failed");
    }
    println!("the upgrade completed");
    Ok(())
}

/// With mutual TLS, the newer probers sign their reports. Programs before 0.3.0 know no signatures. From 0.3.0 on,
/// the server of each version must accept the signatures of the other's probers.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mixed_versions_run_with_signed_and_unsigned_reports() -> Result<()> {
    upgrade(true).await
}

async fn upgrade(tls: bool) -> Result<()> {
    let before = std::env::var_os(BEFORE).map(PathBuf::from);
    let Some(cluster) = TestEtcd::start_unlocked(None).await? else { return Ok(()) };
    let has_older_programs = before.is_some();
    let older_probers_sign = std::env::var(BEFORE_SIGNS).is_ok_and(|value| value == "true");
    let mut fixture = begin(&cluster, tls, before.clone()).await?;
    let Some((_envoy, _)) = fixture.testbed.envoy().await? else { return Ok(()) };
    let at = [fixture.testbed.at.listener, fixture.edges[0].listener, fixture.edges[1].listener];
    let loads = at.map(Load::start).into_iter().collect::<Result<Vec<_>>>()?;
    fixture.run_phase(1, "server-1").await?;
    if tls && older_probers_sign {
        fixture.await_signatures("every prober signs").await?;
    }
    // The older server restarts gracefully as a follower, and reads what the newer one writes.
    fixture.testbed.stop_server().await?;
    fixture.testbed.programs = before;
    fixture.testbed.restart_server()?;
    fixture.testbed.programs = None;
    fixture.run_phase(2, "server-2").await?;
    // Upgrade the rest.
    fixture.testbed.stop_server().await?;
    fixture.testbed.restart_server()?;
    if tls && has_older_programs {
        fixture.testbed.await_status("every prober votes", |status| status.vantages_eligible == 4).await?;
        let expected = if older_probers_sign { "every prober signs" } else { "before you require them" };
        fixture.await_signatures(expected).await?;
    }
    fixture.upgrade_probers([0, 2])?;
    if tls {
        fixture.await_signatures("every prober signs").await?;
    }
    fixture.run_phase(3, "server-2").await?;
    let mut all = 0;
    let mut bad = 0;
    for (load, proxy) in loads.into_iter().zip(["Envoy", "the old edge", "the new edge"]) {
        let (sent, failed) = load.end().await?;
        println!("{proxy}: {failed} of {sent} GETs failed");
        all += sent;
        bad += failed;
    }
    let refused = fixture.refused.nonzero();
    println!("failed requests: {bad} of {all}; refused messages: {}", refused.len());
    ensure!(refused.is_empty(), "refused: {refused:#?}");
    ensure!(all > 1_000 && bad == 0, "{bad} of {all} GETs failed");
    fixture.verify_records()?;
    // `cargo xtask bench upgrade` fails without this line, so that a skipped test does not pass.
    println!("the upgrade completed");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn store_migrates_after_backup_and_only_without_older_servers() -> Result<()> {
    let Some(cluster) = TestEtcd::start_unlocked(None).await? else { return Ok(()) };
    let mut testbed = Testbed::on_store(Path::new(&cluster.etcd.store_url("/layout"))).await?;
    let store = cluster.open("/layout")?;
    let backups = testbed.file("backups");
    testbed.server_flags = vec!["--store-backups".to_owned(), backups.display().to_string()];
    let write = |op: Op| tokio::task::block_in_place(|| store.txn(Txn::of(vec![op])));
    let mut restart = async || {
        testbed.stop_server().await?;
        testbed.restart_server()?;
        until("it serves", TIMEOUT, || testbed.splits()).await.with_context(|| testbed.server.printed())?;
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
