//! `bench latency`: how long it takes to detect and leave a failed provider when regions are continents apart and 1% of
//! UDP packets are lost.

use super::{BenchOptions, BenchRunner, worst};
use crate::schema::BenchRow;
use anyhow::Result;
use std::collections::BTreeMap;
use tidegate_harness::deployment::{DeploymentOptions, LinkEmulation};
use tidegate_harness::scenarios::{self, FAR};
use tidegate_harness::schema::ScenarioRow;

/// The targets in `benches/targets.toml` follow from the longest round trip in this file.
const MATRIX: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/simulator/scenarios/latency/invented.csv");
/// Requests per second per proxy. It is low, because this measures probes and gossip, and one thread relays every packet.
const RATE: u64 = 60;

pub(super) async fn run(runner: &mut BenchRunner, options: &BenchOptions) -> Result<Vec<BenchRow>> {
    let links = LinkEmulation { matrix: MATRIX.into(), names: BTreeMap::new(), loss_bps: 100, single_endpoints: false };
    let deployment = DeploymentOptions { links: Some(links), rate: RATE, ..DeploymentOptions::default() };
    let runs = runner.repeat(&deployment, &[scenarios::far()], options.runs()).await?;
    let runs: Vec<&ScenarioRow> = runs.iter().collect();
    Ok(vec![
        worst(FAR, "fault_to_verdict_ms", &runs, |measures| measures.fault_to_verdict_ms),
        worst(FAR, "fault_to_all_acked_ms", &runs, |measures| measures.fault_to_all_acked_ms),
    ])
}
