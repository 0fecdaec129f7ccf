//! Tests latency baselines against given samples and times.

use super::*;
use crate::observe::fixtures::{at, fleet};

const SITE: Key = (GroupIx(0), ServiceIx(0), RegionIx(2));
const S: u64 = 1_000;

fn sum(requests: u64, total_ms: u64) -> LatencySum {
    LatencySum { requests, total_ms }
}

/// Learns as the controller does from `from` to `to` seconds, with 200 responses of `ms` each per window.
fn learn_between(baselines: &mut LatencyBaselines, from: u64, to: u64, ms: u64) {
    for s in from..to {
        if baselines.is_due(at(s * S)) {
            baselines.learn(&BTreeMap::from([(SITE, sum(200, 200 * ms))]), at(s * S));
        }
    }
}

fn baseline_ms(baselines: &LatencyBaselines) -> u64 {
    baselines.baselines[&SITE].us / 1_000
}

#[test]
fn slow_needs_three_times_baseline_and_fifty_ms_more() {
    // (baseline, current latency, whether that is slow)
    let at_20_ms = [(20, 71, true), (20, 70, false), (20, 61, false)];
    let others = [(100, 301, true), (100, 300, false), (1, 52, true), (1, 51, false)];
    for (baseline, now, is_slow) in at_20_ms.into_iter().chain(others) {
        let mut baselines = LatencyBaselines::default();
        learn_between(&mut baselines, 0, 40, baseline);
        let found = slow(baselines.known(SITE), sum(20, 20 * now));
        let expected = Slowness { requests: 20, took: Millis(20 * now), baseline: Millis(20 * baseline) };
        assert_eq!(found, is_slow.then_some(expected), "{baseline} {now}");
        assert_eq!(slow(baselines.known((SITE.0, SITE.1, RegionIx(3))), sum(20, 20 * now)), None, "another site");
    }
}

#[test]
fn too_few_samples_or_windows_are_never_slow() {
    let mut baselines = LatencyBaselines::default();
    // Windows are learned at 0, 5, 10, 15 and 20 s: one fewer than required.
    learn_between(&mut baselines, 0, 25, 20);
    let later = |baselines: &LatencyBaselines, n: u64| slow(baselines.known(SITE), sum(n, n * 900)).is_some();
    assert!(!later(&baselines, 20));
    learn_between(&mut baselines, 25, 26, 20);
    assert!(later(&baselines, 20) && !later(&baselines, 19));
    baselines.learn(&BTreeMap::from([((SITE.0, SITE.1, RegionIx(3)), sum(19, 19))]), at(40 * S));
    assert_eq!(baselines.baselines.len(), 1, "too few samples are not learned");
}

#[test]
fn sustained_latency_becomes_the_baseline() {
    let mut baselines = LatencyBaselines::default();
    learn_between(&mut baselines, 0, 400, 20);
    assert!(slow(baselines.known(SITE), sum(20, 20 * 400)).is_some());
    // No health check fails, perhaps because everything is equally slow, so it eventually becomes the baseline.
    learn_between(&mut baselines, 400, 460, 400);
    assert!((20..40).contains(&baseline_ms(&baselines)), "{}", baseline_ms(&baselines));
    assert!(slow(baselines.known(SITE), sum(20, 20 * 400)).is_some());
    learn_between(&mut baselines, 460, 1_100, 400);
    assert_eq!(slow(baselines.known(SITE), sum(20, 20 * 400)), None, "{}", baseline_ms(&baselines));
}

#[test]
fn early_spike_barely_moves_the_baseline() {
    let mut baselines = LatencyBaselines::default();
    learn_between(&mut baselines, 0, 30, 20);
    learn_between(&mut baselines, 30, 36, 2_000);
    assert!(baseline_ms(&baselines) < 40, "{}", baseline_ms(&baselines));
}

#[test]
fn baselines_are_reindexed_by_name() {
    let old = fleet();
    let mut new = old.clone();
    new.regions.swap(2, 3);
    let mut baselines = LatencyBaselines::default();
    learn_between(&mut baselines, 0, 40, 20);
    baselines.reindex(&old, &new);
    let keys: Vec<_> = baselines.baselines.keys().copied().collect();
    assert_eq!(keys, [(SITE.0, SITE.1, RegionIx(3))]);
}
