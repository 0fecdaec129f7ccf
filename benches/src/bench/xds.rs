//! `bench xds`: the server's CPU and memory with many delta streams, beside an older server.
//!
//! It drains one of 100 clusters. CPU is the median of 21 drains, until 300 ms after the last delta stream has the
//! update. Subscribers ping every 2 s, or every 60 s on both sides of the rows with 10,000 streams, because the machine
//! could not keep 10,000 connected otherwise.
//!
//! With 1,000 streams, 41 MiB of the resident memory are pages of files, 40 MiB of them from the executable. The kernel
//! can reclaim those. By heaptrack with the system allocator, the heap peaks at 50 MiB. Of that, the `h2` crate takes
//! 28 MiB for its three fixed buffers per connection, and the subscriptions take 4 MiB. A buffer is resident only as far
//! as it has been used, so the streams add about 24 MiB in all. These and the pages of files already take 65 MiB of
//! the target's 70.
//!
//! A server without any stream has about 35 MiB of anonymous memory. With `MIMALLOC_PURGE_DELAY=0` it has 8 MiB less,
//! so that much is free memory that the allocator keeps.

use super::testbed::{BenchTestbed, GROUP, REGIONS, TIMEOUT, median_row, memory_mib, ratio_row};
use super::{BenchOptions, BenchRunner};
use crate::schema::BenchRow;
use anyhow::{Context, Result, ensure};
use serde_json::json;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tidegate_harness::process::Process;
use tidegate_harness::raw::{ReceivedResponse, read_lines};
use tidegate_harness::subscribers::SubscriberSpec;
use tidegate_harness::wait::until_some;
use tokio::time::sleep;

/// The sections that can be run alone. The second also measures 1,000 streams, to compare with them.
pub(super) const PARTS: [&str; 2] = ["streams-1000", "streams-10000"];
const CLUSTERS: u8 = 100;
const ENDPOINTS: u8 = 20;
/// Time for the server to handle the acknowledgements, which counts as part of a drain.
const SETTLE: Duration = Duration::from_millis(300);

pub(super) async fn run(runner: &mut BenchRunner, options: &BenchOptions) -> Result<Vec<BenchRow>> {
    runner.isolate(options, "true")?;
    ensure!(options.runs() <= CLUSTERS.into(), "--runs is at most {CLUSTERS}: each round drains another cluster");
    let mut rows = Vec::new();
    if options.includes(PARTS[0]) {
        let baseline =
            options.baseline.as_deref().context("--baseline is required; `cargo xtask bench xds` builds it")?;
        let [ours, theirs] =
            compare(runner, options, [("current", 1_000, None), ("baseline", 1_000, Some(baseline))], None).await?;
        rows.extend(ours.rows("streams-1000"));
        rows.push(ratio_row("streams-1000.cpu", &ours.cpu, "baseline", &theirs.cpu));
        rows.extend(theirs.rows("streams-1000.baseline"));
    }
    if options.includes(PARTS[1]) {
        // A small machine cannot answer the pings of 10,000 edges within their usual two seconds.
        let timeouts = Some(Duration::from_secs(60));
        let [many, few] = compare(runner, options, [("many", 10_000, None), ("few", 1_000, None)], timeouts).await?;
        rows.extend(many.rows("streams-10000"));
        rows.push(ratio_row("streams-10000.cpu", &many.cpu, "1000", &few.cpu));
        rows.push(ratio_row("streams-10000.memory", &many.memory, "1000", &few.memory));
    }
    Ok(rows)
}

/// CPU time in milliseconds and resident memory in MiB.
#[derive(Default)]
struct Samples {
    /// For each drain.
    cpu: Vec<f64>,
    /// After each drain.
    memory: Vec<f64>,
    memory_without_streams: f64,
    memory_peak: f64,
}

impl Samples {
    fn rows(&self, id: &str) -> [BenchRow; 4] {
        [
            median_row(format!("{id}.cpu"), &self.cpu, "ms"),
            super::row(format!("{id}.memory"), self.memory.clone(), "MiB", None),
            median_row(format!("{id}.memory_peak"), &[self.memory_peak], "MiB"),
            median_row(format!("{id}.memory_without_streams"), &[self.memory_without_streams], "MiB"),
        ]
    }
}

/// A name, a number of streams, and the server's program unless it is this version's.
type Side<'a> = (&'a str, usize, Option<&'a Path>);

/// Runs two servers side by side, and drains them in turn.
async fn compare(
    runner: &BenchRunner,
    options: &BenchOptions,
    sides: [Side<'_>; 2],
    timeouts: Option<Duration>,
) -> Result<[Samples; 2]> {
    let mut servers =
        [Server::start(runner, sides[0], timeouts).await?, Server::start(runner, sides[1], timeouts).await?];
    for round in 0..options.runs() as usize {
        for i in [round % 2, 1 - round % 2] {
            servers[i].drain(round).await.context(sides[i].0.to_owned())?;
        }
    }
    Ok(servers.map(|server| server.samples))
}

pub(super) struct Server {
    streams: Streams,
    process: Process,
    pub testbed: BenchTestbed,
    samples: Samples,
}

impl Server {
    pub(super) async fn start(
        runner: &BenchRunner,
        (name, streams, program): Side<'_>,
        timeouts: Option<Duration>,
    ) -> Result<Self> {
        runner.timeline.always(&format!("starting the server `{name}` with {streams} streams"));
        let mut testbed = BenchTestbed::new(runner, name)?;
        let mut services: Vec<_> =
            (0..CLUSTERS).map(|i| testbed.service(i, &format!("s{i}.test"), ENDPOINTS)).collect();
        // Frequent probes of 2,000 endpoints would overload a small machine, and their timeouts would change clusters.
        let check = json!({"tcp": {}, "interval": "20s", "timeout": "40s", "unhealthyAfter": 3, "healthyAfter": 1});
        services.iter_mut().for_each(|service| service["healthCheck"] = check.clone());
        let process = testbed.start_server(&services, program).await?;
        let samples = Samples { memory_without_streams: memory_mib(&process, "VmRSS")?, ..Samples::default() };
        let streams = Streams::open(&testbed, "subscribers", testbed.at.ads, streams, timeouts).await?;
        Ok(Self { streams, process, testbed, samples })
    }

    pub(super) async fn drain(&mut self, service: usize) -> Result<()> {
        let cpu_ms = self.streams.cpu_ms_for(&self.process, self.testbed.drain(REGIONS[0], service)).await?;
        self.samples.cpu.push(cpu_ms);
        self.samples.memory.push(memory_mib(&self.process, "VmRSS")?);
        self.samples.memory_peak = memory_mib(&self.process, "VmHWM")?;
        Ok(())
    }

    /// The CPU time of each drain so far.
    pub(super) fn cpu_ms(&self) -> &[f64] {
        &self.samples.cpu
    }
}

/// Synthetic subscribers of one server, in a process of their own.
pub(super) struct Streams {
    _subscribers: Process,
    count: usize,
    /// The subscribers' record of responses.
    raw: PathBuf,
}

impl Streams {
    /// Connects `count` subscribers to `server`, and waits until they have every resource.
    pub(super) async fn open(
        testbed: &BenchTestbed,
        name: &str,
        server: SocketAddr,
        count: usize,
        timeouts: Option<Duration>,
    ) -> Result<Self> {
        let raw = testbed.write(&format!("{name}-responses.jsonl"), "")?;
        let spec = SubscriberSpec {
            servers: vec![server],
            together: true,
            count,
            groups: vec![GROUP.to_owned()],
            raw: raw.clone(),
            traffic: testbed.paths.file(&format!("{name}-traffic.jsonl")),
            timeouts,
        };
        let spec = testbed.write(&format!("{name}.json"), serde_json::to_vec(&spec)?)?;
        let subscribers = testbed.start(name, "tidegate-stage", "subscribers", &[("", &spec)])?;
        // Each stream gets one response of each type: CDS, EDS, LDS and RDS.
        responses(&raw, 4 * count).await.with_context(|| subscribers.log_tail())?;
        sleep(Duration::from_secs(2)).await;
        Ok(Self { _subscribers: subscribers, count, raw })
    }

    /// The CPU time that `server` takes for `change`, which must send exactly one assignment to each stream.
    pub(super) async fn cpu_ms_for<T>(&self, server: &Process, change: impl Future<Output = Result<T>>) -> Result<f64> {
        std::fs::File::create(&self.raw)?;
        let before = server.cpu_seconds()?;
        change.await?;
        responses(&self.raw, self.count).await?;
        sleep(SETTLE).await;
        let cpu_ms = (server.cpu_seconds()? - before) * 1e3;
        let all: Vec<ReceivedResponse> = read_lines(&self.raw)?;
        let only_one = all.len() == self.count && all.iter().all(|r| r.kind == "EDS" && r.resources.len() == 1);
        ensure!(only_one, "the change did not send exactly one assignment to each stream: {} responses", all.len());
        Ok(cpu_ms)
    }
}

/// Waits until the subscribers have recorded `count` responses.
async fn responses(raw: &Path, count: usize) -> Result<()> {
    let (mut file, mut lines, mut bytes) = (std::fs::File::open(raw)?, 0, Vec::new());
    until_some("every stream has its responses", TIMEOUT * 3, || {
        bytes.clear();
        let _ = std::io::Read::read_to_end(&mut file, &mut bytes);
        lines += bytes.iter().filter(|byte| **byte == b'\n').count();
        std::future::ready((lines >= count).then_some(()))
    })
    .await
}
