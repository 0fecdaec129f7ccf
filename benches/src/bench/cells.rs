//! `bench cells`: how fast cells reroute, enforce and converge, and how fast one takes over another's migration.
//!
//! Three providers, 40 ms apart, each have a cell with one server, etcd, a Consul member, two probers, an Envoy and an
//! `edge-proxy`. The peer is one stretched etcd that loses both leaders.
//!
//! In the worst of three runs with an optimised 0.4.0 on an EPYC, a deny was enforced in 0.25 s, and cells converged
//! 0.72 s after a 12 s partition with changes on both sides. A switchover resumed 3.6 s after its lock's owner was
//! killed on etcd, and 3.5 s on Consul.

use super::{BenchOptions, BenchRunner, host_info, load_average, row};
use crate::schema::BenchRow;
use anyhow::{Context, Result, bail, ensure};
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;
use tidegate_harness::cells::{CELLS, PROVIDERS, STRETCHED};
use tidegate_harness::clock::{ms_between, now_ns};
use tidegate_harness::databases::{DATABASE, DatabaseTestbed, TIMEOUT, TestDatabase, TestDatabaseSpec, WriteEvidence};
use tidegate_harness::deployment::{DeploymentOptions, TestDeployment};
use tidegate_harness::topology::ControlPlane;
use tidegate_harness::wait::until_some;

pub(super) const PARTS: [&str; 2] = ["traffic", "lock-takeover"];
const ROUND_TRIP_MS: u64 = 40;
const PEER: &str = "one stretched etcd";
const STRETCHED_ROW: &str = "provider-lost.stretched";
/// Longer than the silence after which a cell lends quota, so that there are loans to take back.
const PARTITION: Duration = Duration::from_secs(12);

/// Milliseconds by row.
#[derive(Debug, Default)]
struct Samples(BTreeMap<String, Vec<f64>>);

impl Samples {
    fn add(&mut self, id: &str, from_ns: u64, to_ns: u64, runner: &BenchRunner) {
        runner.timeline.always(&format!("{id}: {} ms", ms_between(from_ns, to_ns)));
        self.0.entry(id.to_owned()).or_default().push(ms_between(from_ns, to_ns) as f64);
    }
}

pub(super) async fn run(runner: &mut BenchRunner, options: &BenchOptions) -> Result<Vec<BenchRow>> {
    ensure!(options.runs() > 0, "--runs must be at least 1");
    runner.machine = Some(host_info(load_average(), "namespaces with late links"));
    let mut samples = Samples::default();
    for run in (1..=options.runs()).filter(|_| options.includes(PARTS[0])) {
        runner.timeline.always(&format!("run {run} of {}", options.runs()));
        let cells = open(runner, run, false).await?;
        partition(&cells, &mut samples, runner).await?;
        let lost = lose_provider(cells, CELLS).await?;
        samples.add("provider-lost", lost.start, lost.end, runner);
        let lost = lose_provider(open(runner, run, true).await?, STRETCHED).await?;
        samples.add(STRETCHED_ROW, lost.start, lost.end, runner);
    }
    for store in ["etcd", "consul"].into_iter().filter(|_| options.includes(PARTS[1])) {
        let testbed = DatabaseTestbed::with_round_trip(Duration::from_millis(ROUND_TRIP_MS))?;
        let consul = if store == "consul" { Some(testbed.consul().await?) } else { None };
        let spec = TestDatabaseSpec { servers: 2, store_members: 3, ..TestDatabaseSpec::default() };
        let mut db = TestDatabase::start_in_cells(testbed, &spec, consul.as_ref()).await?;
        take_overs(&mut db, store, options.runs(), &mut samples, runner).await.with_context(|| db.logs())?;
    }
    Ok(rows(samples))
}

fn rows(Samples(mut all): Samples) -> Vec<BenchRow> {
    let both = ["etcd", "consul"].iter().filter_map(|store| all.get(&format!("lock-takeover.{store}")));
    let both: Vec<f64> = both.flatten().copied().collect();
    all.extend((!both.is_empty()).then(|| ("lock-takeover".to_owned(), both)));
    let mut rows: Vec<BenchRow> = all.iter().map(|(id, times)| row(id.clone(), times.clone(), "ms", None)).collect();
    let worst_stretched = rows.iter().find(|row| row.id == STRETCHED_ROW).map(|row| row.value);
    rows.extend(all.remove("provider-lost").map(|times| {
        let id = "provider-lost.against_stretched".to_owned();
        BenchRow { peer: Some(PEER.to_owned()), ..row(id, times, "ms", worst_stretched) }
    }));
    rows
}

async fn open(runner: &BenchRunner, run: u32, is_stretched: bool) -> Result<TestDeployment> {
    let folder =
        if is_stretched { tidegate_harness::cells::STRETCHED_FOLDER } else { tidegate_harness::cells::CELLS_FOLDER };
    let runs = runner.base.join(format!("run-{run:02}")).join(folder);
    let servers = ControlPlane::Cells { is_stretched, round_trip_ms: ROUND_TRIP_MS };
    let options = DeploymentOptions { runs, servers, ..DeploymentOptions::default() };
    let deployment = TestDeployment::open_cells(options, &runner.timeline).await?;
    ensure!(deployment.envoy.is_some(), "Envoy not found: run `cargo xtask setup` or set TIDEGATE_ENVOY");
    Ok(deployment)
}

/// Denies a country, cuts aws off, changes something on both sides, and heals the partition.
async fn partition(cells: &TestDeployment, samples: &mut Samples, runner: &BenchRunner) -> Result<()> {
    let operate = async |cell, args: &[&str]| cells.tidegate(cell, &[args, &["--reason", "bench"]].concat()).await;
    cells.await_converged(CELLS).await?;
    cells.await_using(CELLS, &["aws/eu-west-1", "azure", "gcp"]).await?;
    let denied = now_ns();
    operate(0, &["deny", "IE"]).await?;
    cells.await_cells("enforced", CELLS, |view| view.denies.iter().any(|deny| deny.enforcement.enforced)).await?;
    samples.add("deny-enforced", denied, now_ns(), runner);

    let cut = now_ns();
    cells.isolate(PROVIDERS[0])?;
    cells.await_avoiding(0..1, &PROVIDERS[1..]).await?;
    samples.add("isolated", cut, now_ns(), runner);
    operate(0, &["deny", "FR"]).await?;
    operate(1, &["drain", "gcp/europe-west4"]).await?;
    tokio::time::sleep(PARTITION.saturating_sub(Duration::from_nanos(now_ns() - cut))).await;

    let healed = now_ns();
    cells.network.drop_packets(PROVIDERS[0], false)?;
    cells.await_cells("both denies are known", CELLS, |view| view.denies.len() == 2).await?;
    cells.await_converged(CELLS).await?;
    samples.add("converged", healed, now_ns(), runner);
    Ok(())
}

/// Drops the packets of aws and kills all its processes. With a stretched etcd, both leaders are there. Returns the time
/// from then until the other providers' proxies have left it.
async fn lose_provider(deployment: TestDeployment, servers: Range<usize>) -> Result<Range<u64>> {
    deployment.await_healthy(servers.clone()).await?;
    deployment.await_using(servers.clone(), &PROVIDERS).await?;
    if servers == STRETCHED {
        let leaders = (deployment.leader().await?, deployment.store_leader().await?);
        ensure!(leaders == (servers.start, 0), "a leader has left aws before the fault");
    }
    // The fault must not be in step with the probes.
    tokio::time::sleep(Duration::from_millis(2_000 + rand::random_range(0..500))).await;
    let (lost, processes) = (now_ns(), deployment.processes_at(PROVIDERS[0]));
    deployment.network.drop_packets(PROVIDERS[0], true)?;
    deployment.signal(&processes, nix::sys::signal::Signal::SIGKILL);
    deployment.await_avoiding(servers.start + 1..servers.end, &PROVIDERS[..1]).await?;
    let rerouted = now_ns();
    deployment.close().await;
    Ok(lost..rerouted)
}

/// Kills the owner of the database's lock as soon as it reports that a switchover has begun, `runs` times.
async fn take_overs(
    db: &mut TestDatabase,
    store: &str,
    runs: u32,
    samples: &mut Samples,
    runner: &BenchRunner,
) -> Result<()> {
    let load = db.load();
    for _ in 0..runs {
        let (primary, (owner, _)) = (db.steady().await?, db.coordinator().await?);
        let (target, api) = (&db.members[(primary + 1) % db.members.len()].name, db.servers[owner].api);
        let (target, url) = (format!("--to={target}"), format!("--server=http://{api}"));
        let switchover = ["switchover", DATABASE, &target, &url, "--reason=bench"];
        let begun = until_some("the switchover begins", TIMEOUT, || async {
            db.coordinator().await.ok().filter(|(_, line)| line.phase != "steady")
        });
        // The previous run's primary may still be catching up, or bound by a promise.
        let ended = until_some("the target has caught up", TIMEOUT, || async {
            let result = db.tidegate(&switchover).await;
            (!result.as_ref().is_err_and(|error| error.to_string().contains("TG-2013"))).then_some(result)
        });
        let (_, interrupted) = tokio::select! {
            ended = ended => bail!("the switchover ended before it was interrupted: {ended:?}"),
            begun = begun => begun?,
        };
        let killed = now_ns();
        db.servers[owner].kill().await;
        until_some("the other cell takes the next step", TIMEOUT, || async {
            let (_, line) = db.coordinator().await.ok()?;
            (![interrupted.phase.as_str(), "unread", "blocked"].contains(&line.phase.as_str())).then_some(())
        })
        .await?;
        samples.add(&format!("lock-takeover.{store}"), killed, now_ns(), runner);
        let first = load.first(|ack| ack.sent_ns > killed && ack.member != primary).await?;
        samples.add(&format!("lock-takeover.{store}.first_commit"), killed, first.acked_ns, runner);
        db.servers[owner].start()?;
        let knows_lock = async || db.tidegate(&["locks", &url]).await.ok();
        until_some("the killed server is back", TIMEOUT, knows_lock).await?;
    }
    db.steady().await?;
    let evidence = WriteEvidence::gather(db, &load).await?;
    let (lost, signs) = (evidence.lost().count(), evidence.split_brain());
    ensure!(lost == 0 && signs.is_empty(), "{lost} rows were lost; signs of two writers: {signs:?}");
    Ok(())
}
