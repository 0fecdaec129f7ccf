//! `bench kubernetes`: how fast pods and their traffic move, on real control planes with fake nodes.

mod endpoints;
mod outage;
mod setup;

use super::{BenchOptions, BenchRunner, host_info, load_average};
use crate::schema::BenchRow;
use anyhow::{Context, Result, ensure};
use setup::Bench;
use std::os::unix::process::CommandExt;

const WARM: &str = "warm-12000";
const SCALE_WRITES: &str = "scale-writes";
const COLD: &str = "cold-500";
const OVERHEAD: &str = "cold-overhead";
const ENDPOINT_CHANGE: &str = "endpoint-change";
const ENDPOINTS: &str = "endpoints-100000";
/// The rows that can be run alone.
pub(super) const ROWS: [&str; 6] = [WARM, SCALE_WRITES, COLD, OVERHEAD, ENDPOINT_CHANGE, ENDPOINTS];

/// Set in the process that runs inside the benchmark's network namespace.
const ISOLATED: &str = "TIDEGATE_BENCH_ISOLATED";

pub(super) async fn run(runner: &mut BenchRunner, options: &BenchOptions) -> Result<Vec<BenchRow>> {
    isolate()?;
    ensure!(options.runs() > 0, "--runs must be at least 1");
    runner.machine = Some(host_info(load_average(), "loopback, in a network namespace"));
    let bench = Bench::new(runner, options);
    bench.note("The control planes, the agent and the proxies are real. Nodes, pods and gateways are fakes, and a pod");
    bench.note("is ready once it is bound. Declared demand sets the number of pods; the real load is small.");
    let wanted = |part: &str| options.includes(part);
    let mut rows = Vec::new();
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
            rows.push(endpoints::change(&bench, &cluster).await.context(ENDPOINT_CHANGE)?);
        }
    }
    rows.sort_by_key(|row| ROWS.iter().position(|id| row.id.starts_with(id)));
    if options.scale_down > 1 {
        bench.note(&format!("Every size was divided by {}, so no target is checked.", options.scale_down));
        rows.iter_mut().for_each(|row| row.id = format!("{}.scaled-down-{}x", row.id, options.scale_down));
    }
    Ok(rows)
}

/// Restarts this program in a network namespace of its own, in which all 131,072 pod addresses are local.
fn isolate() -> Result<()> {
    if std::env::var_os(ISOLATED).is_some() {
        return Ok(());
    }
    ensure!(nix::unistd::geteuid().is_root(), "`bench kubernetes` needs root: it runs in its own network namespace");
    let script = format!("ip link set lo up && ip route add local {}/15 dev lo && exec \"$@\"", setup::POD_NETWORK);
    let mut command = std::process::Command::new("unshare");
    command.args(["--net", "sh", "-c", &script, "-"]).arg(std::env::current_exe()?).args(std::env::args_os().skip(1));
    Err(command.env(ISOLATED, "1").exec()).context("cannot run unshare")
}
