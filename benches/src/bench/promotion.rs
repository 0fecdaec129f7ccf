//! `bench promotion`: the impact of each database fault on writers, under Tidegate and under Patroni in turn, on one
//! three-member etcd. The faults are injected in [`comparison`].
//!
//! Patroni 5.0.0 shares the etcd, with its shortest timers (`ttl` 20, `loop_wait` 1, `retry_timeout` 3), failsafe mode
//! and quorum commit.
//!
//! Three PostgreSQL 15 members use one synchronous standby. An etcd member fails with the primary's machine, but the
//! server survives. Times include no client timeouts.
//!
//! With an optimised 0.4.0 on an EPYC, none of 19,014 synchronous rows was lost, and the 81 asynchronous rows lost in
//! one kill were within the recorded bound. Two gates were never open together, and no write failed while the store was
//! down for 30 s.
//!
//! `postgres-killed` depends on the disk, and has missed its target on some (0.506 times Patroni's time).

mod comparison;

use super::{BenchOptions, BenchRunner, host_info, load_average, row};
use crate::schema::BenchRow;
use anyhow::{Context, Result, ensure};
use comparison::{Disruption, Outage, PEER_TIMEOUT, PatroniComparison, Side, WriterImpact};
use std::time::{Duration, Instant};
use tidegate_harness::databases::{
    ALL_PROCESSES, DatabaseTestbed, TestDatabase, TestDatabaseSpec, WriteEvidence, app, postgres,
};
use tidegate_harness::timeline::Timeline;

/// Parts that can be run alone.
pub(crate) const PARTS: [&str; 9] = [
    "machine-killed",
    "black-holed",
    "gray",
    "postgres-killed",
    "switchover",
    "pauses",
    "store-dead",
    "asynchronous",
    "gate",
];
/// Outages, each with the divisor applied to `--runs`.
const OUTAGES: [(&str, Outage, u32); 5] = [
    ("machine-killed", Outage::MachineKilled, 1),
    ("black-holed", Outage::BlackHoled, 4),
    ("gray", Outage::Gray, 4),
    ("postgres-killed", Outage::PostgresKilled, 4),
    ("switchover", Outage::Switchover, 4),
];
/// Patroni takes three times as long, so it runs each fault only about this often.
const PEER_RUNS: u32 = 5;
const PEER: &str = "Patroni 5.0.0";
const SECOND: Duration = Duration::from_secs(1);

pub(super) async fn run(runner: &mut BenchRunner, options: &BenchOptions) -> Result<Vec<BenchRow>> {
    ensure!(options.runs() > 0, "--runs must be at least 1");
    let wanted = |part: &str| options.includes(part);
    let parts: String = options.parts.iter().map(|part| format!(" --only {part}")).collect();
    runner.timeline.always(&format!(
        "cargo xtask bench promotion --runs {}{parts}\n\
         peer: {PEER}; ttl 20, loop_wait 1, retry_timeout 3, failsafe_mode, quorum commit; ratio = ours / peer",
        options.runs()
    ));
    let mut bench = Bench { timeline: &runner.timeline, runs: options.runs(), rows: Vec::new() };
    let (load, mut network) = (load_average(), "loopback");
    if wanted("gate") {
        bench.gate().await?;
    }
    if wanted("asynchronous") {
        let mut db = TestDatabase::start(DatabaseTestbed::on_loopback()?, &TestDatabaseSpec::asynchronous()).await?;
        bench.asynchronous(&mut db).await.with_context(|| db.logs())?;
    }
    if OUTAGES.iter().any(|(part, ..)| wanted(part)) || wanted("pauses") || wanted("store-dead") {
        let testbed = DatabaseTestbed::with_namespaces()?;
        ensure!(testbed.can_cut() || !wanted("black-holed"), "`black-holed` needs root: leave it out with --only");
        network = testbed.network.name();
        let mut comparison = PatroniComparison::start(testbed).await?;
        // Still report the rows measured so far.
        if let Err(error) = bench.side_by_side(&mut comparison, wanted).await {
            runner.timeline.always(&format!("{}benchmark aborted: {error:#}", comparison.logs()));
            runner.invariants_held = false;
        }
    }
    runner.machine = Some(host_info(load, network));
    Ok(bench.rows)
}

struct Bench<'a> {
    timeline: &'a Timeline,
    runs: u32,
    rows: Vec<BenchRow>,
}

impl Bench<'_> {
    async fn side_by_side(&mut self, comparison: &mut PatroniComparison, wanted: impl Fn(&str) -> bool) -> Result<()> {
        for (part, outage, share) in OUTAGES.into_iter().filter(|(part, ..)| wanted(part)) {
            self.outages(comparison, part, outage, self.runs.div_ceil(share).max(self.runs.min(PEER_RUNS))).await?;
        }
        if wanted("store-dead") {
            for (metric, evicted) in [("all_reachable", false), ("one_struck", true)] {
                let failed = comparison.store_dead(30 * SECOND, evicted).await?;
                self.timeline.always(&format!("store-dead, {metric}: {failed} writes failed"));
                self.sum(&format!("store-dead.{metric}.failed_writes"), "writes", &[failed as f64]);
            }
        }
        // Read before the pauses: a statement in flight while a whole instance is suspended may commit late.
        let late = comparison.late_commits;
        if wanted("pauses") {
            self.pauses(comparison).await?;
            self.sum("pauses.commits_on_waking", "commits", &[comparison.late_commits.saturating_sub(late) as f64]);
        }
        self.sum("synchronous.commits_after_lease", "commits", &[late as f64]);
        self.sum("synchronous.acked_rows", "rows", &comparison.acked);
        self.sum("synchronous.lost_rows", "rows", &comparison.lost);
        comparison.split_brain.iter().for_each(|sign| self.timeline.always(sign));
        self.sum("synchronous.split_brain", "signs", &[comparison.split_brain.len() as f64]);
        Ok(())
    }

    async fn outages(&mut self, both: &mut PatroniComparison, part: &str, outage: Outage, runs: u32) -> Result<()> {
        let (mut ours, mut theirs) = (Vec::new(), Vec::new());
        for run in 0..runs {
            let ms = both.outage(Side::Tidegate, outage, run).await?.context("writes never resumed")?;
            self.timeline.always(&format!("{part} {} of {runs}: {ms} ms", run + 1));
            ours.push(ms as f64);
            if run % (runs / PEER_RUNS).max(1) == 0 {
                let ms = both.outage(Side::Patroni, outage, run).await?;
                let never = || format!("no commit within {PEER_TIMEOUT:?}; recording the timeout as its result");
                self.timeline.always(&format!("{part}, {PEER}: {}", ms.map_or_else(never, |ms| format!("{ms} ms"))));
                theirs.push(ms.map_or(PEER_TIMEOUT.as_millis() as f64, |ms| ms as f64));
            }
        }
        let metric = if outage == Outage::Switchover { "writes_paused_ms" } else { "first_commit_ms" };
        let (p50, peer, samples) = (median(&mut ours), median(&mut theirs), ours.len() as u64);
        self.rows.extend([
            with_peer(row(format!("{part}.{metric}.max"), ours, "ms", theirs.last().copied())),
            BenchRow { samples, ..with_peer(row(format!("{part}.{metric}.p50"), vec![p50], "ms", Some(peer))) },
            BenchRow { samples: theirs.len() as u64, ..row(format!("{part}.of_peer"), vec![p50 / peer], "×", None) },
        ]);
        Ok(())
    }

    async fn pauses(&mut self, comparison: &mut PatroniComparison) -> Result<()> {
        let paused =
            [Disruption::Postgres, Disruption::Agent, Disruption::Watchdog, Disruption::Machine, Disruption::Store];
        let short = [&paused[..], &[Disruption::StoreLeaderKilled, Disruption::Fsync]].concat();
        for (seconds, disruptions) in [(2, &short[..]), (4, &paused[..])] {
            let mut all = Vec::new();
            for disruption in disruptions.repeat(self.runs.div_ceil(20) as usize) {
                let [ours, theirs] = comparison.disrupt(disruption, seconds * SECOND).await?;
                self.timeline.always(&format!("pauses, {disruption:?} for {seconds} s: {ours:?}; {PEER}: {theirs:?}"));
                all.push([ours, theirs]);
            }
            for (metric, impact) in [("self_fences", WriterImpact::SelfFence), ("failovers", WriterImpact::Failover)] {
                let [ours, theirs] = [0, 1].map(|side| all.iter().filter(|both| both[side] == impact).count() as f64);
                let counted = with_peer(row(format!("pauses.{seconds}s.{metric}"), vec![ours], "times", Some(theirs)));
                self.rows.push(counted.with_samples(all.len()));
            }
        }
        Ok(())
    }

    /// Replication is paused for a second before each kill, so that there is data loss to compare with the bound.
    async fn asynchronous(&mut self, db: &mut TestDatabase) -> Result<()> {
        let (mut lost, mut beyond, mut shares, mut signs) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
        for _ in 0..self.runs.div_ceil(7) {
            let (old, load) = (db.steady().await?, db.load());
            load.run_for(2 * SECOND).await?;
            let primary = &db.members[old];
            let others: Vec<&str> = db.members.iter().map(|m| m.name.as_str()).filter(|n| *n != primary.name).collect();
            primary.pause_walsenders(&others).await?;
            let before = primary.diverged("bytes of log");
            load.run_for(SECOND).await?;
            db.members[old].kill(ALL_PROCESSES).await;
            load.first(|ack| ack.member != old).await?;
            db.members[old].start()?;
            db.steady().await?;
            let promotion = db.coordinator().await?.1.last_promotion.context("the server reports no promotion")?;
            let evidence = WriteEvidence::gather(db, &load).await?;
            let (rows, bytes) = (evidence.lost().count(), db.members[old].diverged("bytes of log") - before);
            self.timeline.always(&format!("asynchronous: {rows} rows and {bytes} bytes lost; {}", promotion.message()));
            lost.push(rows as f64);
            beyond.push(evidence.lost_beyond(promotion.safe_until_ms) as f64);
            shares.push(bytes as f64 / promotion.bound_bytes.unwrap_or(0).max(1) as f64);
            signs.push(evidence.split_brain().len() as f64);
        }
        self.sum("asynchronous.lost_rows", "rows", &lost);
        self.sum("asynchronous.lost_rows_beyond_bound", "rows", &beyond);
        self.rows.push(row("asynchronous.lost_bytes_of_bound.max".to_owned(), shares, "×", None));
        self.sum("asynchronous.split_brain", "signs", &signs);
        Ok(())
    }

    /// Alternates between direct and gated queries so that background load affects both equally.
    async fn gate(&mut self) -> Result<()> {
        const QUERIES: usize = 20_000;
        let db = TestDatabase::start(DatabaseTestbed::on_loopback()?, &TestDatabaseSpec::default()).await?;
        let primary = &db.members[db.steady().await?];
        primary.superuser().await?.batch_execute("alter role app reset log_min_duration_statement").await?;
        let (socket, endpoint) = (primary.file("run"), primary.writer);
        let measure = async move {
            let clients =
                [postgres::connect(tokio_postgres::Config::new().host_path(socket)).await?, app(endpoint).await?];
            let select = [clients[0].prepare("select 1").await?, clients[1].prepare("select 1").await?];
            let mut latencies = [Vec::new(), Vec::new()];
            for path in [0, 1].repeat(QUERIES) {
                let begun = Instant::now();
                clients[path].query_one(&select[path], &[]).await?;
                latencies[path].push(begun.elapsed().as_secs_f64() * 1e6);
            }
            anyhow::Ok(latencies.map(|mut latencies| median(&mut latencies)))
        };
        // Use one thread to avoid cross-thread wakeups in the client.
        let run = move || tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(measure);
        let [bare, gated] = tokio::task::spawn_blocking(run).await??;
        for (metric, value) in [("bare_socket", bare), ("through_gate", gated), ("added", gated - bare)] {
            self.rows.push(row(format!("gate.{metric}_us.p50"), vec![value], "µs", None).with_samples(QUERIES));
        }
        Ok(())
    }

    fn sum(&mut self, id: &str, unit: &str, samples: &[f64]) {
        self.rows.push(row(id.to_owned(), vec![samples.iter().sum()], unit, None).with_samples(samples.len()));
    }
}

fn with_peer(row: BenchRow) -> BenchRow {
    BenchRow { peer: Some(PEER.to_owned()), ..row }
}

/// The lower median of `samples`, which must not be empty. Sorts them in place.
fn median(samples: &mut [f64]) -> f64 {
    samples.sort_by(f64::total_cmp);
    samples[(samples.len() - 1) / 2]
}
