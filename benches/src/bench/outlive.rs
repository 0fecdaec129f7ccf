//! `bench outlive`: three servers and three etcd members, one of each per provider. Measures four kinds of outage of
//! the leader's provider, a leader crash, a rolling upgrade, and 1,000 subscribers moving to another server.
//!
//! The change of servers has a target for the bytes that servers send. There is no target for both directions, because
//! delta xDS makes each subscriber list everything that it holds. In the test suite, a server with 1,000 proxies (two
//! classes in three regions) sends each other server about 160 kB/s, plus 110 kB per generation.
//!
//! There are 50 subscribers. With an optimised 0.4.0 on an EPYC, the dying cloud carried over 66% of the traffic, and
//! at worst 13 requests (0.68%) failed in one of 20 outages, none of them a GET. In five runs, no request failed in a
//! takeover or rolling restart, and 1,000 subscribers moved within 585 ms, for 0.27 MB from the servers and 1.33 MB in
//! both directions.

use super::{BenchOptions, BenchRunner, percent, row};
use crate::schema::BenchRow;
use tidegate_harness::deployment::DeploymentOptions;
use tidegate_harness::scenarios::{
    DEAD_CLOUD, FailureMode, LEADER_KILLED, PROVIDER_FAILURE_MODES, ROLLING_UPGRADE, dead_cloud, leader_killed,
    rolling_upgrade,
};
use tidegate_harness::schema::{Measures, ScenarioRow, ServerMeasures};
use tidegate_harness::topology::ControlPlane;

/// Number of synthetic subscribers in addition to the proxies.
const SUBSCRIBERS: usize = 50;
/// Number of subscribers that move.
const MOVING_SUBSCRIBERS: usize = 1_000;

/// Name of the part in which subscribers move.
const MOVE: &str = "move-of-1000";

/// Parts that can be run alone.
pub(crate) const PARTS: [&str; 4] = [DEAD_CLOUD, LEADER_KILLED, ROLLING_UPGRADE, MOVE];

/// Failure mode for run `n` of the provider outage, and whether the etcd leader is in that provider. Modes rotate, and
/// each includes the etcd leader every other time.
fn outage_for_run(modes: &[FailureMode], n: usize) -> (FailureMode, bool) {
    let (round, index) = (n / modes.len(), n % modes.len());
    (modes[index], (round + index).is_multiple_of(2))
}

pub(super) async fn run(runner: &mut BenchRunner, options: &BenchOptions) -> anyhow::Result<Vec<BenchRow>> {
    let wanted = |part: &str| options.includes(part);
    let servers = ControlPlane::EachProvider;
    let several =
        DeploymentOptions { servers, fast_recovery: true, rate: servers.rate(), ..DeploymentOptions::default() };
    let base_options = DeploymentOptions { subscribers: SUBSCRIBERS, ..several.clone() };
    let mass_move = DeploymentOptions { subscribers: MOVING_SUBSCRIBERS, same_first_server: true, ..several };
    let modes = options.failure_mode.map_or(PROVIDER_FAILURE_MODES.to_vec(), |mode| vec![mode]);
    let outages: Vec<(FailureMode, bool)> = (0..options.runs() as usize).map(|n| outage_for_run(&modes, n)).collect();
    let (mut rows, mut moves) = (Vec::new(), Vec::new());
    for (i, outages) in outages.chunks(PROVIDER_FAILURE_MODES.len()).enumerate() {
        let done = i * PROVIDER_FAILURE_MODES.len();
        runner.timeline.always(&format!("runs {} to {} of {}", done + 1, done + outages.len(), options.runs()));
        let mut scenarios = vec![rolling_upgrade(), leader_killed()];
        scenarios.extend(outages.iter().map(|(mode, store_leads)| dead_cloud(*mode, *store_leads)));
        scenarios.retain(|scenario| wanted(scenario.name));
        if !scenarios.is_empty() {
            rows.extend(runner.run_once(&base_options, &scenarios).await?);
        }
        if wanted(MOVE) {
            moves.extend(runner.run_once(&mass_move, &[leader_killed()]).await?);
        }
    }
    let most_bytes = moves.iter().filter_map(|scenario| scenario.measures.servers.as_ref()?.moved_bytes).max();
    if let Some(bytes) = most_bytes.filter(|bytes| *bytes > 1_000_000) {
        runner.timeline.always(&format!("{MOVE}: {bytes} bytes both ways; only what servers send has a target"));
    }
    let mut out = rows_of(&rows, &moves);
    out.retain(|row| row.id.split_once('.').is_some_and(|(part, _)| wanted(part)));
    Ok(out)
}

fn rows_of(rows: &[ScenarioRow], moves: &[ScenarioRow]) -> Vec<BenchRow> {
    let runs_of = |name: &str| rows.iter().filter(|r| r.name == name).map(|r| &r.measures).collect::<Vec<_>>();
    let (dead, killed, upgraded) = (runs_of(DEAD_CLOUD), runs_of(LEADER_KILLED), runs_of(ROLLING_UPGRADE));
    let moved: Vec<&Measures> = moves.iter().map(|r| &r.measures).collect();
    let acked = |m: &Measures| m.fault_to_all_acked_ms;
    let mut out = vec![max_row(DEAD_CLOUD, "fault_to_all_acked_ms", "ms", &dead, acked)];
    let mut median = out[0].clone();
    median.id = format!("{DEAD_CLOUD}.fault_to_all_acked_ms.p50");
    median.value = median.p50.unwrap_or(median.value);
    out.push(median);
    for mode in PROVIDER_FAILURE_MODES.map(FailureMode::name) {
        let died = |m: &&Measures| m.servers.as_ref().and_then(|s| s.failure_mode.as_deref()) == Some(mode);
        let dead: Vec<&Measures> = dead.iter().copied().filter(died).collect();
        if !dead.is_empty() {
            out.push(max_row(&format!("{DEAD_CLOUD}.{mode}"), "fault_to_all_acked_ms", "ms", &dead, acked));
        }
    }
    let takeover = |m: &Measures| m.servers.as_ref()?.takeover_ms;
    let failed = |m: &Measures| i64::try_from(m.failed_get + m.failed_post + m.failed_in_flight).ok();
    let count = |get: fn(&ServerMeasures) -> Option<u64>| {
        move |m: &Measures| m.servers.as_ref().and_then(get).and_then(|n| i64::try_from(n).ok())
    };
    // The run counts only if all subscribers started on the killed server.
    let all_moved = |m: &Measures| m.servers.clone().filter(|s| s.moved >= MOVING_SUBSCRIBERS as u64);
    let changed = count(|s| Some(s.changed_resources));
    let to_servers = count(|s| s.moved_bytes?.checked_sub(s.moved_bytes_from_servers?));
    out.extend([
        max_row(DEAD_CLOUD, "takeover_ms", "ms", &dead, takeover),
        max_row(DEAD_CLOUD, "fault_to_verdict_ms", "ms", &dead, |m| m.fault_to_verdict_ms),
        max_row(DEAD_CLOUD, "failed", "requests", &dead, failed),
        share("spared_share", &dead, |m| (10_000 - m.servers.as_ref().map_or(0, |s| s.dead_share_bps), 10_000)),
        share("failed_share", &dead, |m| (m.failed_10s, m.requests_10s)),
        share("failed_get_share", &dead, |m| (m.failed_get_10s, m.get_10s)),
        max_row(LEADER_KILLED, "takeover_ms", "ms", &killed, takeover),
        max_row(LEADER_KILLED, "failed", "requests", &killed, failed),
        max_row(LEADER_KILLED, "changed_resources", "resources", &killed, changed),
        max_row(ROLLING_UPGRADE, "failed", "requests", &upgraded, failed),
        max_row(ROLLING_UPGRADE, "changed_resources", "resources", &upgraded, changed),
        max_row(MOVE, "all_served_ms", "ms", &moved, |m| all_moved(m)?.moved_ms),
        max_row(MOVE, "bytes", "bytes", &moved, |m| i64::try_from(all_moved(m)?.moved_bytes?).ok()),
        max_row(MOVE, "bytes_from_servers", "bytes", &moved, count(|s| s.moved_bytes_from_servers)),
        max_row(MOVE, "bytes_to_servers", "bytes", &moved, to_servers),
    ]);
    out
}

/// Maximum over all runs. A missing value counts as infinite.
fn max_row(id: &str, metric: &str, unit: &str, all: &[&Measures], get: impl Fn(&Measures) -> Option<i64>) -> BenchRow {
    let samples = all.iter().map(|m| get(m).map_or(f64::from(u32::MAX), |v| v as f64)).collect();
    row(format!("{id}.{metric}.max"), samples, unit, None)
}

fn share(metric: &str, dead: &[&Measures], get: impl Fn(&Measures) -> (u64, u64)) -> BenchRow {
    let samples = dead.iter().map(|m| get(m)).map(|(failed, all)| percent(failed, all));
    row(format!("{DEAD_CLOUD}.{metric}.max"), samples.collect(), "%", None)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    #[test]
    fn outages_cover_each_mode_with_and_without_etcd_leader() {
        let mut all: BTreeMap<(FailureMode, bool), u32> = BTreeMap::new();
        (0..20).for_each(|n| *all.entry(outage_for_run(&PROVIDER_FAILURE_MODES, n)).or_default() += 1);
        assert_eq!(all.len(), 8);
        assert!(all.values().all(|n| (2..=3).contains(n)), "{all:?}");
        assert_eq!(all.iter().filter(|((_, leads), _)| *leads).map(|(_, n)| n).sum::<u32>(), 10);
        let alone = [0, 1, 2].map(|n| outage_for_run(&[FailureMode::Hung], n));
        assert_eq!(alone, [true, false, true].map(|leads| (FailureMode::Hung, leads)));
    }
    #[test]
    fn run_without_takeover_misses_targets() {
        let scenario = |name: &str, fault_to_all_acked_ms, takeover_ms| {
            let servers = Some(ServerMeasures { failure_mode: Some("hung".into()), takeover_ms, ..Default::default() });
            let measures = Measures { fault_to_all_acked_ms, servers, ..Default::default() };
            ScenarioRow { name: name.to_owned(), measures, ..Default::default() }
        };
        let rows = [scenario(DEAD_CLOUD, Some(3_000), Some(2_000)), scenario(DEAD_CLOUD, Some(5_000), Some(2_500))];
        let found = rows_of(&rows, &[]);
        let value = |id: &str| found.iter().find(|r| r.id == id).map(|r| r.value);
        assert_eq!(value("server-in-dead-cloud.fault_to_all_acked_ms.max"), Some(5_000.0));
        assert_eq!(value("server-in-dead-cloud.fault_to_all_acked_ms.p50"), Some(3_000.0));
        assert_eq!(value("server-in-dead-cloud.hung.fault_to_all_acked_ms.max"), Some(5_000.0));
        let none = rows_of(&[scenario(LEADER_KILLED, None, None)], &[]);
        assert!(none.iter().any(|r| r.id == "driver-killed.takeover_ms.max" && r.value > 1e9));
    }
}
