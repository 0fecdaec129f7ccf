//! `bench kubernetes`: how fast pods and their traffic move, on real control planes with fake nodes.
//!
//! Both sides of `cold-overhead` vary by up to 2 s between runs, more than its margin. Of `endpoint-change`, 0.66 s (p99)
//! pass before Kubernetes changes an EndpointSlice. In both rows, the harness polls Tidegate or Envoy only after that
//! change, so that it takes no processor time from Kubernetes.
//!
//! Each proxy carries only 20 requests/s, and standby pods start without the scheduler. `cold-500` has Kubernetes'
//! default rate limits, and `cold-overhead` 2,000/s. In the simulated `cold-12000`, pods serve after 604 s at 20
//! pods/s, and after 34 s at 400.
//!
//! With an optimised 0.4.0 on an EPYC, ten Deployments had requested 12,000 pods by the time of the provider's verdict.
//! With 100,000 endpoints and without watching pods, the agent peaked at 49 MiB and the server at 99 MiB.

mod application;
mod endpoints;
mod outage;
mod setup;

use super::{BenchOptions, BenchRunner};
use crate::schema::BenchRow;
use anyhow::{Context, Result};
use setup::Bench;
use tidegate_harness::scenarios::application::APPLICATION_MOVE;

const WARM: &str = "warm-12000";
const SCALE_WRITES: &str = "scale-writes";
const COLD: &str = "cold-500";
const OVERHEAD: &str = "cold-overhead";
const ENDPOINT_CHANGE: &str = "endpoint-change";
const ENDPOINTS: &str = "endpoints-100000";
/// The rows that can be run alone.
pub(super) const ROWS: [&str; 7] = [WARM, SCALE_WRITES, COLD, OVERHEAD, ENDPOINT_CHANGE, ENDPOINTS, APPLICATION_MOVE];

pub(super) async fn run(runner: &mut BenchRunner, options: &BenchOptions) -> Result<Vec<BenchRow>> {
    // Makes all 131,072 pod addresses local.
    runner.isolate(options, &format!("ip route add local {}/15 dev lo", setup::POD_NETWORK))?;
    let bench = Bench::new(runner, options);
    bench.note("The control planes, the agent and the proxies are real. Nodes, pods and gateways are fakes, and a pod");
    bench.note("is ready once it is bound. Declared demand sets the number of pods; the real load is small.");
    let wanted = |part: &str| options.includes(part);
    let mut rows = Vec::new();
    if wanted(APPLICATION_MOVE) {
        // The row is a count over a whole drain and not a time, so one sample is the default.
        let runs = options.runs.unwrap_or(1);
        rows.push(application::unserved_requests(&bench, runs).await.context(APPLICATION_MOVE)?);
    }
    if wanted(SCALE_WRITES) {
        rows.push(outage::scale_writes(&bench).await.context(SCALE_WRITES)?);
    }
    if wanted(COLD) {
        rows.push(outage::cold(&bench).await.context(COLD)?);
    }
    if wanted(OVERHEAD) {
        rows.push(outage::overhead(&bench).await.context(OVERHEAD)?);
    }
    if wanted(ENDPOINTS) {
        rows.extend(endpoints::memory(&bench).await.context(ENDPOINTS)?);
    }
    if wanted(WARM) || wanted(ENDPOINT_CHANGE) {
        let cluster = bench.warm_cluster().await?;
        if wanted(WARM) {
            rows.push(outage::warm(&bench, &cluster).await.context(WARM)?);
        }
        if wanted(ENDPOINT_CHANGE) {
            rows.extend(endpoints::change(&bench, &cluster).await.context(ENDPOINT_CHANGE)?);
        }
    }
    rows.sort_by_key(|row| ROWS.iter().position(|id| row.id.starts_with(id)));
    if options.scale_down > 1 {
        bench.note(&format!("Every size was divided by {}, so no target is checked.", options.scale_down));
        rows.iter_mut().for_each(|row| row.id = format!("{}.scaled-down-{}x", row.id, options.scale_down));
    }
    Ok(rows)
}
