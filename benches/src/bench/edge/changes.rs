//! Counts the requests that fail while weights, certificates or the process change.

use super::proxies::{Proxy, Setup, client, get, replace_certificate};
use crate::bench::row;
use crate::bench::testbed::{REGIONS, TIMEOUT};
use crate::schema::BenchRow;
use anyhow::{Context, Result, ensure};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tidegate_harness::ports::free_address;
use tidegate_harness::wait::until_some;
use tokio::task::JoinSet;

const REWEIGHTS: usize = 100;
/// Number of rotations, and of restarts.
const REPEATS: usize = 5;

/// 64 clients that send one request after another. Eight of them open a new connection for each.
struct Load {
    stop: Arc<AtomicBool>,
    /// Each returns its number of requests, and its errors.
    clients: JoinSet<(u64, Vec<reqwest::Error>)>,
}

impl Load {
    fn start(setup: &Setup, proxy: &Proxy) -> Result<Self> {
        let mut load = Self { stop: Arc::default(), clients: JoinSet::new() };
        for i in 0..64 {
            let builder = client().http1_only().tls_danger_accept_invalid_certs(true);
            let client = builder.pool_max_idle_per_host(usize::from(i >= 8)).build()?;
            let (stop, url) = (Arc::clone(&load.stop), setup.url(proxy.address));
            load.clients.spawn(async move {
                let (mut requests, mut errors) = (0, Vec::new());
                while !stop.load(Ordering::Relaxed) {
                    errors.extend(get(&client, &url).await.err());
                    requests += 1;
                }
                (requests, errors)
            });
        }
        Ok(load)
    }

    /// Returns the row `ID.failed`, with one sample for each request.
    async fn finish(self, id: &str) -> BenchRow {
        self.stop.store(true, Ordering::Relaxed);
        let (requests, errors): (Vec<u64>, Vec<_>) = self.clients.join_all().await.into_iter().unzip();
        let errors: Vec<_> = errors.into_iter().flatten().collect();
        errors.iter().take(3).for_each(|error| eprintln!("{id}: {error:?}"));
        let requests = requests.iter().sum::<u64>() as usize;
        row(format!("{id}.failed"), vec![errors.len() as f64], "requests", None).with_samples(requests)
    }
}

/// Changes the weights ten times a second, by draining and restoring a region in turn.
pub(super) async fn reweights(setup: &Setup) -> Result<Vec<BenchRow>> {
    let mut rows = Vec::new();
    for name in ["edge", "envoy"] {
        let proxy = setup.proxy(name).await?;
        let (load, before, begun) = (Load::start(setup, &proxy)?, assignments(&proxy).await?, Instant::now());
        let mut ticks = tokio::time::interval(Duration::from_millis(100));
        for i in 0..REWEIGHTS {
            ticks.tick().await;
            if i % 2 == 0 {
                setup.testbed.drain(REGIONS[0], 0).await?;
            } else {
                setup.testbed.restore(REGIONS[0], 0).await?;
            }
        }
        ticks.tick().await;
        let rate = (assignments(&proxy).await? - before) / begun.elapsed().as_secs_f64();
        rows.push(load.finish(&format!("reweights.{name}")).await);
        rows.push(row(format!("reweights.{name}.applied"), vec![rate], "per s", None));
        ensure!(rate > 0.0, "{name} applied no new weights");
    }
    Ok(rows)
}

/// The number of endpoint assignments that the edge or Envoy has applied.
async fn assignments(proxy: &Proxy) -> Result<f64> {
    let (path, words) = match proxy.process.spec.name.as_str() {
        "edge" => ("metrics", ["tidegate_edge_ads_updates_total{", "\"ack\"", "\"eds\""]),
        _ => ("stats", ["cluster.", "s0", ".update_success:"]),
    };
    let text = client().build()?.get(format!("http://{}/{path}", proxy.admin)).send().await?.text().await?;
    let text = text.to_lowercase();
    let line = text.lines().find(|line| words.iter().all(|word| line.contains(word)));
    Ok(line.and_then(|line| line.rsplit(' ').next()).context("no count of EDS updates")?.parse()?)
}

/// Replaces the certificate, each time until a client that trusts only the new one is served.
pub(super) async fn rotation(setup: &Setup) -> Result<Vec<BenchRow>> {
    let mut rows = Vec::new();
    for name in ["edge", "envoy"] {
        let proxy = setup.proxy(name).await?;
        let (load, url) = (Load::start(setup, &proxy)?, setup.url(proxy.address));
        for _ in 0..REPEATS {
            let client = client().tls_certs_only([replace_certificate(&setup.testbed)?]).build()?;
            let served = || async { get(&client, &url).await.ok() };
            until_some(&format!("{name} serves the new certificate"), Duration::from_secs(30), served).await?;
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        rows.push(load.finish(&format!("rotation.{name}")).await);
    }
    Ok(rows)
}

/// Starts a new edge on the same port, and stops the old one once the new one is ready.
pub(super) async fn restart(setup: &Setup) -> Result<Vec<BenchRow>> {
    let (mut proxy, http) = (setup.proxy("edge").await?, client().build()?);
    let load = Load::start(setup, &proxy)?;
    for i in 0..REPEATS {
        let admin = free_address()?;
        let (next, ready) = (setup.edge(&format!("edge-{i}"), proxy.address, admin)?, format!("http://{admin}/ready"));
        until_some("the new edge is ready", TIMEOUT, || async { get(&http, &ready).await.ok() }).await?;
        std::mem::replace(&mut proxy.process, next).stop(TIMEOUT).await;
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    Ok(vec![load.finish("restart.edge").await])
}
