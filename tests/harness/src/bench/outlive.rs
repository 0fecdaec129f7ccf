//! `bench outlive`: three servers and three etcd members, one of each per provider. Measures four kinds of outage of
//! the leader's provider, a leader crash, a rolling upgrade, and 1,000 subscribers moving to another server.

use super::{BenchOptions, Stage, per_cent, row, usual};
use crate::cast::Options;
use crate::shape::{BenchRow, Measures, Servers, StoryRow};
use crate::stories::{DEAD_CLOUD, DEAD_DRIVER, Fault, ROLLING_UPGRADE, WAYS, dead_cloud, dead_driver, rolling_upgrade};
use crate::topology::ControlPlane;

/// Number of synthetic subscribers in addition to the proxies.
const SUBSCRIBERS: usize = 50;
/// Number of subscribers that move.
const MOVING: usize = 1_000;

/// Name of the part in which subscribers move.
const MOVE: &str = "move-of-1000";

/// Parts that can be run alone.
pub(crate) const PARTS: [&str; 4] = [DEAD_CLOUD, DEAD_DRIVER, ROLLING_UPGRADE, MOVE];

/// Failure mode for run `n` of the provider outage, and whether the etcd leader is in that provider. Modes rotate, and
/// each includes the etcd leader every other time.
fn death(ways: &[Fault], n: usize) -> (Fault, bool) {
    let (round, place) = (n / ways.len(), n % ways.len());
    (ways[place], (round + place).is_multiple_of(2))
}

pub(super) async fn measured(stage: &mut Stage, options: &BenchOptions) -> anyhow::Result<Vec<BenchRow>> {
    let wanted = |part: &str| options.parts.is_empty() || options.parts.iter().any(|p| p == part);
    let servers = ControlPlane::EachProvider;
    let several = Options { servers, hasty: true, rate: servers.rate(), ..usual() };
    let cast = Options { subscribers: SUBSCRIBERS, ..several.clone() };
    let crowd = Options { subscribers: MOVING, together: true, ..several };
    let ways = options.way.map_or(WAYS.to_vec(), |way| vec![way]);
    let deaths: Vec<(Fault, bool)> = (0..options.runs as usize).map(|n| death(&ways, n)).collect();
    let (mut rows, mut moves) = (Vec::new(), Vec::new());
    for (i, deaths) in deaths.chunks(WAYS.len()).enumerate() {
        let done = i * WAYS.len();
        stage.timeline.always(&format!("runs {} to {} of {}", done + 1, done + deaths.len(), options.runs));
        let mut stories = vec![rolling_upgrade(), dead_driver()];
        stories.extend(deaths.iter().map(|(way, store_leads)| dead_cloud(*way, *store_leads)));
        stories.retain(|story| wanted(story.name));
        if !stories.is_empty() {
            rows.extend(stage.play(&cast, &stories).await?);
        }
        if wanted(MOVE) {
            moves.extend(stage.play(&crowd, &[dead_driver()]).await?);
        }
    }
    let both_ways = moves.iter().filter_map(|story| story.measures.servers.as_ref()?.moved_bytes).max();
    if let Some(bytes) = both_ways.filter(|bytes| *bytes > 1_000_000) {
        let gated = "the target only covers what the servers send";
        stage.timeline.always(&format!("{MOVE}: both directions together are over 1 MB, {bytes} bytes; {gated}"));
    }
    let mut out = rows_of(&rows, &moves);
    out.retain(|row| row.id.split_once('.').is_some_and(|(part, _)| wanted(part)));
    Ok(out)
}

fn rows_of(rows: &[StoryRow], moves: &[StoryRow]) -> Vec<BenchRow> {
    let of = |name: &str| rows.iter().filter(|r| r.name == name).map(|r| &r.measures).collect::<Vec<_>>();
    let (dead, killed, renewed) = (of(DEAD_CLOUD), of(DEAD_DRIVER), of(ROLLING_UPGRADE));
    let moved: Vec<&Measures> = moves.iter().map(|r| &r.measures).collect();
    let acked = |m: &Measures| m.fault_to_all_acked_ms;
    let mut out = vec![most(DEAD_CLOUD, "fault_to_all_acked_ms", "ms", &dead, acked)];
    let mut median = out[0].clone();
    median.id = format!("{DEAD_CLOUD}.fault_to_all_acked_ms.p50");
    median.value = median.p50.unwrap_or(median.value);
    out.push(median);
    for way in WAYS.map(Fault::word) {
        let died = |m: &&Measures| m.servers.as_ref().and_then(|s| s.way.as_deref()) == Some(way);
        let dead: Vec<&Measures> = dead.iter().copied().filter(died).collect();
        if dead.is_empty() {
            continue;
        }
        out.push(most(&format!("{DEAD_CLOUD}.{way}"), "fault_to_all_acked_ms", "ms", &dead, acked));
    }
    let takeover = |m: &Measures| m.servers.as_ref()?.takeover_ms;
    let failed = |m: &Measures| i64::try_from(m.failed_get + m.failed_post + m.failed_in_flight).ok();
    let count = |get: fn(&Servers) -> Option<u64>| {
        move |m: &Measures| m.servers.as_ref().and_then(get).and_then(|n| i64::try_from(n).ok())
    };
    // The run counts only if all subscribers started on the killed server.
    let all_moved = |m: &Measures| m.servers.clone().filter(|s| s.moved >= MOVING as u64);
    let changed = count(|s| Some(s.changed_resources));
    out.extend([
        most(DEAD_CLOUD, "takeover_ms", "ms", &dead, takeover),
        most(DEAD_CLOUD, "fault_to_verdict_ms", "ms", &dead, |m| m.fault_to_verdict_ms),
        most(DEAD_CLOUD, "failed", "requests", &dead, failed),
        share("spared_share", &dead, |m| (10_000 - m.servers.as_ref().map_or(0, |s| s.dead_share_bps), 10_000)),
        share("failed_share", &dead, |m| (m.failed_10s, m.requests_10s)),
        share("failed_get_share", &dead, |m| (m.failed_get_10s, m.get_10s)),
        most(DEAD_DRIVER, "takeover_ms", "ms", &killed, takeover),
        most(DEAD_DRIVER, "failed", "requests", &killed, failed),
        most(DEAD_DRIVER, "changed_resources", "resources", &killed, changed),
        most(ROLLING_UPGRADE, "failed", "requests", &renewed, failed),
        most(ROLLING_UPGRADE, "changed_resources", "resources", &renewed, changed),
        most(MOVE, "all_served_ms", "ms", &moved, |m| all_moved(m)?.moved_ms),
        most(MOVE, "bytes", "bytes", &moved, |m| i64::try_from(all_moved(m)?.moved_bytes?).ok()),
        most(MOVE, "bytes_from_servers", "bytes", &moved, count(|s| s.moved_bytes_from_servers)),
        most(
            MOVE,
            "bytes_to_servers",
            "bytes",
            &moved,
            count(|s| s.moved_bytes?.checked_sub(s.moved_bytes_from_servers?)),
        ),
    ]);
    out
}

/// Maximum over all runs. A missing value counts as infinite.
fn most(of: &str, what: &str, unit: &str, all: &[&Measures], get: impl Fn(&Measures) -> Option<i64>) -> BenchRow {
    let samples = all.iter().map(|m| get(m).map_or(f64::from(u32::MAX), |v| v as f64)).collect();
    row(format!("{of}.{what}.max"), samples, unit, None)
}

fn share(what: &str, dead: &[&Measures], get: impl Fn(&Measures) -> (u64, u64)) -> BenchRow {
    let samples = dead.iter().map(|m| get(m)).map(|(failed, all)| per_cent(failed, all));
    row(format!("{DEAD_CLOUD}.{what}.max"), samples.collect(), "%", None)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    #[test]
    fn a_cloud_dies_in_each_way_with_and_without_the_leader() {
        let mut all: BTreeMap<(Fault, bool), u32> = BTreeMap::new();
        (0..20).for_each(|n| *all.entry(death(&WAYS, n)).or_default() += 1);
        assert_eq!(all.len(), 8);
        assert!(all.values().all(|n| (2..=3).contains(n)), "{all:?}");
        assert_eq!(all.iter().filter(|((_, leads), _)| *leads).map(|(_, n)| n).sum::<u32>(), 10);
        let alone = [0, 1, 2].map(|n| death(&[Fault::Hung], n));
        assert_eq!(alone, [true, false, true].map(|leads| (Fault::Hung, leads)));
    }
    #[test]
    fn a_run_in_which_nobody_took_over_meets_no_target() {
        let story = |name: &str, acked, takeover_ms| StoryRow {
            name: name.to_owned(),
            measures: Measures {
                fault_to_all_acked_ms: acked,
                servers: Some(Servers { way: Some("hung".to_owned()), takeover_ms, ..Servers::default() }),
                ..Measures::default()
            },
            anchor: None,
            skipped: None,
            broken: Vec::new(),
        };
        let rows = [story(DEAD_CLOUD, Some(3_000), Some(2_000)), story(DEAD_CLOUD, Some(5_000), Some(2_500))];
        let found = rows_of(&rows, &[]);
        let value = |id: &str| found.iter().find(|r| r.id == id).map(|r| r.value);
        assert_eq!(value("server-in-dead-cloud.fault_to_all_acked_ms.max"), Some(5_000.0));
        assert_eq!(value("server-in-dead-cloud.fault_to_all_acked_ms.p50"), Some(3_000.0));
        assert_eq!(value("server-in-dead-cloud.hung.fault_to_all_acked_ms.max"), Some(5_000.0));
        let none = rows_of(&[story(DEAD_DRIVER, None, None)], &[]);
        assert!(none.iter().any(|r| r.id == "driver-killed.takeover_ms.max" && r.value > 1e9));
    }
}
