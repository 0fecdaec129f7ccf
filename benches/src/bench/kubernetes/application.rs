//! The benchmark row that drains a whole application.

use super::setup::Bench;
use crate::bench::row;
use crate::schema::BenchRow;
use anyhow::{Context, Result, ensure};
use tidegate_harness::deployment::DeploymentOptions;
use tidegate_harness::pod_scenarios::application;
use tidegate_harness::scenarios::application::{APPLICATION_MOVE, SLOW_START_SECONDS};
use tidegate_harness::summary::RunRecords;

pub(super) async fn unserved_requests(bench: &Bench<'_>, runs: u32) -> Result<BenchRow> {
    bench.note(&format!(
        "{APPLICATION_MOVE}: requests that fail or are shed while five Deployments are drained to a cluster without \
         pods. Each request needs all five, one takes {SLOW_START_SECONDS} s to start, and proxies do not retry."
    ));
    let mut samples = Vec::new();
    for _ in 0..runs {
        samples.push(drain_once(bench).await? as f64);
    }
    Ok(row(APPLICATION_MOVE.to_owned(), samples, "requests", None))
}

async fn drain_once(bench: &Bench<'_>) -> Result<u64> {
    let dir = bench.directory("application");
    let options = DeploymentOptions { runs: dir.clone(), subscribers: 0, ..DeploymentOptions::default() };
    application::drain(options, bench.timeline).await?;
    let summary = RunRecords::read(&dir)?.summarise();
    let scenario = summary.scenarios.first().context("the drain did not run")?;
    let measures = &scenario.measures;
    let unserved = measures.failed_get + measures.failed_post + measures.failed_in_flight + measures.shed;
    bench.note(&format!("  {unserved} of {} requests", measures.requests));

    let findings = [&summary.inconsistencies[..], &scenario.violations, &scenario.inconclusive].concat().join("; ");
    // A drain that never moved anything also fails no request, so zero counts only if every check passed.
    ensure!(summary.ok || unserved > 0, "the drain failed its checks: {findings}");
    if !summary.ok {
        bench.note(&format!("  {findings}"));
    }
    Ok(unserved)
}
