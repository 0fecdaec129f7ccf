//! Tests latency baselines against given samples and times.

use super::*;

const PLACE: Key = (GroupIx(0), ServiceIx(0), RegionIx(2));
const S: u64 = 1_000;

fn at(ms: u64) -> Mono {
    Mono(1_000_000_000_000) + Millis(ms)
}

/// Learns as the controller does from `from` to `to` seconds, with 200 responses of `ms` each per window.
fn seconds(times: &mut LatencyBaselines, from: u64, to: u64, ms: u64) {
    for s in from..to {
        if times.is_due(at(s * S)) {
            times.learn(&BTreeMap::from([(PLACE, (200, 200 * ms))]), at(s * S));
        }
    }
}

fn baseline_ms(times: &LatencyBaselines) -> u64 {
    times.baselines[&PLACE].us / 1_000
}

#[test]
fn slow_needs_three_times_baseline_and_fifty_ms_more() {
    // (baseline, current latency, whether that is slow)
    let cases = [
        (20, 71, true),
        (20, 70, false),
        (20, 61, false),
        (100, 301, true),
        (100, 300, false),
        (1, 52, true),
        (1, 51, false),
    ];
    for (usual, now, is_slow) in cases {
        let mut times = LatencyBaselines::default();
        seconds(&mut times, 0, 40, usual);
        let found = slow(times.known(PLACE), (20, 20 * now));
        let expected = Slowness { requests: 20, took: Millis(20 * now), baseline: Millis(20 * usual) };
        assert_eq!(found, is_slow.then_some(expected), "{usual} {now}");
        assert_eq!(slow(times.known((PLACE.0, PLACE.1, RegionIx(3))), (20, 20 * now)), None, "another place");
    }
}

#[test]
fn too_few_samples_or_windows_are_never_slow() {
    let mut times = LatencyBaselines::default();
    // Windows are learned at 0, 5, 10, 15 and 20 s: one fewer than required.
    seconds(&mut times, 0, 25, 20);
    let later = |times: &LatencyBaselines, n: u64| slow(times.known(PLACE), (n, n * 900)).is_some();
    assert!(!later(&times, 20));
    seconds(&mut times, 25, 26, 20);
    assert!(later(&times, 20) && !later(&times, 19));
    times.learn(&BTreeMap::from([((PLACE.0, PLACE.1, RegionIx(3)), (19, 19))]), at(40 * S));
    assert_eq!(times.baselines.len(), 1, "too few samples are not learned");
}

#[test]
fn sustained_latency_becomes_the_baseline() {
    let mut times = LatencyBaselines::default();
    seconds(&mut times, 0, 400, 20);
    assert!(slow(times.known(PLACE), (20, 20 * 400)).is_some());
    // No health check fails, perhaps because everything is equally slow, so it eventually becomes the baseline.
    seconds(&mut times, 400, 460, 400);
    assert!((20..40).contains(&baseline_ms(&times)), "{}", baseline_ms(&times));
    assert!(slow(times.known(PLACE), (20, 20 * 400)).is_some());
    seconds(&mut times, 460, 1_100, 400);
    assert_eq!(slow(times.known(PLACE), (20, 20 * 400)), None, "{}", baseline_ms(&times));
}

#[test]
fn early_spike_barely_moves_the_baseline() {
    let mut times = LatencyBaselines::default();
    seconds(&mut times, 0, 30, 20);
    seconds(&mut times, 30, 36, 2_000);
    assert!(baseline_ms(&times) < 40, "{}", baseline_ms(&times));
}

#[test]
fn baselines_are_reindexed_by_name() {
    let old = tidegate_config::load_documents(tidegate_config::example_payroll()).unwrap().fleet;
    let mut new = old.clone();
    new.regions.swap(2, 3);
    let mut times = LatencyBaselines::default();
    seconds(&mut times, 0, 40, 20);
    times.reindex(&old, &new);
    let keys: Vec<_> = times.baselines.keys().copied().collect();
    assert_eq!(keys, [(PLACE.0, PLACE.1, RegionIx(3))]);
}
