//! Benchmark rows for a provider outage. The failing provider serves from static endpoints; only the receiver is a
//! cluster.

use super::setup::{Bench, DEPLOYMENTS, ReadyEndpoints, TIMEOUT, fleet, names, wait_for_ready_pods};
use super::{COLD, OVERHEAD, SCALE_WRITES, WARM};
use crate::bench::row;
use crate::schema::BenchRow;
use anyhow::{Context, Result, ensure};
use futures::{StreamExt, TryStreamExt};
use k8s_openapi::api::apps::v1::Deployment;
use kube::ResourceExt;
use kube::runtime::{WatchStreamExt, watcher};
use std::collections::BTreeMap;
use std::time::Duration;
use tidegate_harness::clock::{ms_between, now_ns};
use tidegate_harness::deployment::TestDeployment;
use tidegate_harness::fleet_dir::clusters::{RECEIVER, SOURCE};
use tidegate_harness::kubernetes::{Cluster, Rates};
use tidegate_harness::wait::until_some;

const PROVIDER: &str = "aws";
const COLD_SETTINGS: &str = "scaledBy: tidegate";

/// The times of one outage, in nanoseconds.
struct Outage {
    fault: u64,
    verdict: u64,
    done: u64,
}

impl Outage {
    /// Kills the provider that carries all traffic, waits for `goal`, and shuts the deployment down.
    async fn run(mut tidegate: TestDeployment, goal: impl AsyncFnOnce(&TestDeployment) -> Result<()>) -> Result<Self> {
        all_traffic_on(&tidegate, SOURCE).await?;
        // Probers need a few rounds to have a result for every endpoint.
        tokio::time::sleep(Duration::from_secs(3)).await;
        let (victims, fault) = (tidegate.processes_at(PROVIDER), now_ns());
        tidegate.kill(&victims).await;
        goal(&tidegate).await?;
        let done = now_ns();
        let first_verdict = || async {
            [PROVIDER, SOURCE].into_iter().filter_map(|subject| tidegate.event_log.provider_down(subject, fault)).min()
        };
        let verdict = until_some("the verdict", Duration::from_secs(10), first_verdict).await?;
        tidegate.close().await;
        Ok(Self { fault, verdict, done })
    }
    fn since_fault_ms(&self) -> f64 {
        ms_between(self.fault, self.done) as f64
    }
    fn since_verdict_ms(&self) -> f64 {
        ms_between(self.verdict, self.done) as f64
    }
}

/// Waits until every class goes wholly to `region` with nothing shed, and every proxy has acknowledged that.
async fn all_traffic_on(tidegate: &TestDeployment, region: &str) -> Result<()> {
    until_some(&format!("all traffic is on {region}"), TIMEOUT, || async {
        let (_, splits) = tidegate.server.splits().await.ok()?;
        let complete = |split: &&tidegate_harness::server_api::Split| {
            split.group == "edge-de" && split.shed_bps == 0 && split.shares.keys().eq([region])
        };
        (splits.iter().filter(complete).count() == DEPLOYMENTS as usize).then_some(())
    })
    .await?;
    tidegate.await_edges().await
}

/// Waits until traffic has moved and `pods` are ready. Shedding follows the real load, which is small, so it ends before
/// the last pods are ready. It must not end while a Deployment has none.
async fn wait_for_move(tidegate: &TestDeployment, pods: u32) -> Result<()> {
    all_traffic_on(tidegate, RECEIVER).await?;
    let workloads = tidegate.server.workloads().await?;
    let with_pods = workloads.iter().filter(|workload| workload.clusters.iter().any(|pool| pool.ready > 0)).count();
    ensure!(with_pods == DEPLOYMENTS as usize, "all traffic moved while only {with_pods} Deployments had a ready pod");
    wait_for_ready_pods(tidegate, pods).await
}

pub(super) async fn warm(bench: &Bench<'_>, cluster: &Cluster) -> Result<BenchRow> {
    let pods = bench.size(12_000);
    bench.note(&format!(
        "{WARM}: from the kill until Envoy and an edge have acknowledged weights on {pods} standby pods"
    ));
    let config = fleet(&names(), pods, "gateway", "scaledBy: tidegate, standby: 100 %")?;
    let sample = async || {
        let tidegate = bench.deploy(&config, cluster, true).await?;
        wait_for_ready_pods(&tidegate, pods).await?;
        Ok(Outage::run(tidegate, async |tidegate| wait_for_move(tidegate, pods).await).await?.since_fault_ms())
    };
    timed_row(bench, WARM, sample).await
}

/// Takes one sample in milliseconds per run, and prints each.
async fn timed_row(bench: &Bench<'_>, id: &str, sample: impl AsyncFn() -> Result<f64>) -> Result<BenchRow> {
    let mut samples = Vec::new();
    for _ in 0..bench.runs {
        let ms = sample().await?;
        bench.note(&format!("  {ms} ms"));
        samples.push(ms);
    }
    Ok(row(id.to_owned(), samples, "ms", None))
}

pub(super) async fn scale_writes(bench: &Bench<'_>) -> Result<BenchRow> {
    let pods = bench.size(12_000);
    bench.note(&format!("{SCALE_WRITES}: from the verdict until {DEPLOYMENTS} Deployments ask for {pods} pods"));
    let sample = async || {
        let (cluster, tidegate) = deploy_cold(bench, Rates::Default, pods).await?;
        Ok(Outage::run(tidegate, async |_| replicas_written(&cluster, pods).await).await?.since_verdict_ms())
    };
    timed_row(bench, SCALE_WRITES, sample).await
}

async fn replicas_written(cluster: &Cluster, pods: u32) -> Result<()> {
    let mut changes = watcher(cluster.api::<Deployment>(), watcher::Config::default()).applied_objects().boxed();
    let mut replicas = BTreeMap::new();
    while replicas.values().sum::<i64>() < pods.into() {
        let next = tokio::time::timeout(TIMEOUT, changes.try_next()).await;
        let deployment = next.context("the replicas were not written")??.context("the watch ended")?;
        replicas.insert(deployment.name_any(), deployment.spec.and_then(|spec| spec.replicas).unwrap_or(0).into());
    }
    Ok(())
}

/// Starts Tidegate with a receiving cluster that has room for `pods`, but runs none.
async fn deploy_cold(bench: &Bench<'_>, rates: Rates, pods: u32) -> Result<(Cluster, TestDeployment)> {
    let cluster = bench.cold_cluster(rates, pods).await?;
    let tidegate = bench.deploy(&fleet(&names(), pods, "gateway", COLD_SETTINGS)?, &cluster, true).await?;
    ensure!(cluster.replicas().await?.0 == 0, "the receiver was scaled before the outage");
    Ok((cluster, tidegate))
}

async fn cold_outage(bench: &Bench<'_>, pods: u32) -> Result<Outage> {
    let (_cluster, tidegate) = deploy_cold(bench, Rates::Default, pods).await?;
    Outage::run(tidegate, async |tidegate| wait_for_move(tidegate, pods).await).await
}

pub(super) async fn cold(bench: &Bench<'_>) -> Result<BenchRow> {
    let pods = bench.size(500);
    bench.note(&format!(
        "{COLD}: from the kill until {pods} new pods are ready and get traffic, at Kubernetes' default rates"
    ));
    timed_row(bench, COLD, async || Ok(cold_outage(bench, pods).await?.since_fault_ms())).await
}

pub(super) async fn overhead(bench: &Bench<'_>) -> Result<BenchRow> {
    let pods = bench.size(1_200);
    bench.note(&format!(
        "{OVERHEAD}: from the verdict until {pods} new pods get traffic, divided by the time that plain scaling \
         takes to make them ready in EndpointSlices. Rates are raised, each sample has a new control plane, and plain \
         scaling runs without Tidegate or load."
    ));
    let (mut ours, mut plain) = (Vec::new(), Vec::new());
    for _ in 0..bench.runs {
        let baseline = plain_scaling_ms(bench, pods).await?;
        let ms = managed_scaling_ms(bench, pods).await?;
        bench.note(&format!("  {ms} ms, against {baseline} ms for plain scaling"));
        ours.push(ms);
        plain.push(baseline);
    }
    let (ours, plain) = (median(ours), median(plain));
    Ok(BenchRow {
        peer: Some("plain scaling, in ms".to_owned()),
        peer_value: Some(plain),
        ratio: Some(ours / plain),
        samples: bench.runs.into(),
        ..row(OVERHEAD.to_owned(), vec![ours / plain], "x", None)
    })
}

/// The time from the verdict until the new pods get traffic. Also prints how much of it Kubernetes took, and the
/// processor time that the other programs took from Kubernetes meanwhile, because all share one machine.
async fn managed_scaling_ms(bench: &Bench<'_>, pods: u32) -> Result<f64> {
    let (cluster, tidegate) = deploy_cold(bench, Rates::Raised, pods).await?;
    let mut ready = ReadyEndpoints::watch(&cluster).await?;
    let mut ready_ns = 0;
    let mut cpu_used = String::new();
    let outage = Outage::run(tidegate, async |tidegate| {
        let cpu_before = tidegate.cpu_seconds();
        // Polling the server starts only now, so that it does not slow down Kubernetes.
        ready.reach(pods).await?;
        ready_ns = now_ns();
        cpu_used = describe_cpu_use(&cpu_before, &tidegate.cpu_seconds());
        wait_for_move(tidegate, pods).await
    })
    .await?;
    let kubernetes_ms = ms_between(outage.verdict, ready_ns);
    bench.note(&format!("  the pods were in EndpointSlices after {kubernetes_ms} ms; CPU until then: {cpu_used}"));
    Ok(outage.since_verdict_ms())
}

fn describe_cpu_use(before: &BTreeMap<String, f64>, after: &BTreeMap<String, f64>) -> String {
    let used =
        after.iter().map(|(kind, seconds)| format!("{kind} {:.1} s", seconds - before.get(kind).unwrap_or(&0.0)));
    used.collect::<Vec<_>>().join(", ")
}

async fn plain_scaling_ms(bench: &Bench<'_>, pods: u32) -> Result<f64> {
    let cluster = bench.cold_cluster(Rates::Raised, pods).await?;
    let (mut ready, names) = (ReadyEndpoints::watch(&cluster).await?, names());
    // A new control plane is busy for a moment. In the Tidegate run, startup provides the same delay.
    tokio::time::sleep(Duration::from_secs(5)).await;
    let begun = now_ns();
    futures::future::try_join_all(names.iter().map(|name| cluster.scale(name, pods / DEPLOYMENTS))).await?;
    ready.reach(pods).await?;
    Ok(ms_between(begun, now_ns()) as f64)
}

fn median(mut samples: Vec<f64>) -> f64 {
    samples.sort_by(f64::total_cmp);
    (samples[(samples.len() - 1) / 2] + samples[samples.len() / 2]) / 2.0
}
