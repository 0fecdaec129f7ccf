//! Runs the whole deployment with latency from the shipped synthetic matrix and 1% UDP loss. Distance must cause no
//! false positives, and a failed provider must be detected and evacuated. `cargo xtask bench latency` checks how fast.

use anyhow::{Context, Result, ensure};
use std::path::Path;
use std::time::Duration;
use tidegate_e2e::extras::exclusive_host;
use tidegate_e2e::process::envoy;
use tidegate_e2e::{NO_ENVOY, scenarios, skip, skip_unsupported};

const MATRIX: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/simulator/scenarios/latency/invented.csv");
const LIMIT: Duration = Duration::from_secs(180);

/// The longest round trip of the matrix, in milliseconds.
fn max_round_trip_ms(path: &Path) -> Result<i64> {
    let text = std::fs::read_to_string(path).with_context(|| path.display().to_string())?;
    let cells = text.lines().filter(|l| !l.starts_with('#')).flat_map(|l| l.split(',').skip(1));
    cells.filter_map(|cell| cell.parse().ok()).max().context("no round trip in the matrix")
}

const TUN: &str = "/dev/net/tun";

/// The prerequisite that this host lacks, if any.
fn missing_prerequisite(envoy: bool, root: bool, tun: &Path) -> Option<&'static str> {
    // No setup step can provide a device or a privilege.
    match (envoy, root, tun.exists()) {
        (false, ..) => Some(NO_ENVOY),
        (_, false, _) => Some("link emulation needs root"),
        (.., false) => Some("link emulation needs /dev/net/tun: `modprobe tun`, or give the container the device"),
        (true, true, true) => None,
    }
}

#[test]
fn missing_prerequisites_are_reported() {
    let (there, gone) = (Path::new("/dev/null"), Path::new("/dev/net/no-such-device"));
    assert_eq!(missing_prerequisite(true, true, there), None);
    for (envoy, root, tun, fragment) in
        [(false, true, there, "Envoy"), (true, false, there, "root"), (true, true, gone, "tun")]
    {
        assert!(missing_prerequisite(envoy, root, tun).is_some_and(|text| text.contains(fragment)), "{fragment}");
    }
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn latency_causes_no_false_positives_and_outage_is_detected() -> Result<()> {
    if let Some(missing) = missing_prerequisite(envoy().is_some(), nix::unistd::geteuid().is_root(), Path::new(TUN)) {
        return if missing == NO_ENVOY { skip(missing) } else { skip_unsupported(missing) };
    }
    let _host_lock = exclusive_host().await;
    let dir = tempfile::tempdir()?;
    // Use a low rate, because every packet passes through one unoptimised thread. This tests probes and gossip, not
    // load.
    let args = ["--links", MATRIX, "--rate", "60", "--loss", "1", "--single-endpoints", "--scenario", "far-places"];
    let Some(summary) = scenarios::demo(&args, dir.path(), LIMIT).await? else { return Ok(()) };
    ensure!(summary["network"] == "namespaces with late links", "{summary:#}");
    let scenario = summary["stories"].as_array().and_then(|s| s.first()).context("no scenario")?;
    ensure!(scenario["broken"] == serde_json::json!([]) && scenario["skipped"].is_null(), "{scenario:#}");
    // Check that the scenario actually made its assertions: 30 s without a failed probe, verdict or lost member, and no
    // false positives after the outage.
    let marks = std::fs::read_to_string(dir.path().join("runs/marks.jsonl"))?;
    for claim in
        ["none failed", "nothing is marked unhealthy while everything is up", "no live member is reported lost"]
    {
        ensure!(marks.contains(claim), "the scenario did not assert that {claim}");
    }
    let far = max_round_trip_ms(Path::new(MATRIX))?;
    ensure!(far >= 200, "the matrix has no long round trip");
    for time in ["fault_to_verdict_ms", "fault_to_all_acked_ms"] {
        ensure!(scenario[time].is_i64(), "no {time} in {scenario:#}");
    }
    Ok(())
}
