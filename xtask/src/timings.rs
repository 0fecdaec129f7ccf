//! `cargo xtask bench timings`: compares the times that end-to-end tests measure with their targets.
//!
//! The tests check what happens, and must pass on a busy machine, so they only print how long it took (`record_time` in
//! `tests/e2e/support`). This benchmark runs them one at a time and judges the times. The targets are for the
//! unoptimised programs that tests use.

use crate::run::ALL;
use crate::shell::{command, root};
use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};
use std::fs;
use std::process::Stdio;

/// A row of the benchmark, and the test that measures it.
struct Timing {
    row: &'static str,
    test: &'static str,
}

const TIMINGS: &[Timing] = &[
    Timing { row: "backends-hung.moved_ms", test: "detection::backends_that_accept_and_never_answer_are_down" },
    Timing {
        row: "automation-resumed.moved_ms",
        test: "detection::paused_automation_reports_outage_and_acts_when_resumed",
    },
    Timing { row: "cloud-killed.acked_ms", test: "edge::a_dead_cloud_loses_its_traffic" },
    Timing {
        row: "endpoint-failing.removed_ms",
        test: "outlier::failing_endpoint_is_removed_and_its_region_keeps_weight",
    },
    Timing {
        row: "leader-killed.takeover_ms",
        test: "multi_server::killed_leader_is_replaced_without_failed_requests",
    },
    Timing {
        row: "leader-and-region-killed.moved_ms",
        test: "multi_server::region_that_dies_with_the_leader_is_evacuated",
    },
    Timing { row: "etcd.slowest_commit_ms", test: "etcd::commit_latency_on_etcd_and_embedded" },
    Timing {
        row: "etcd-member-paused.answered_ms",
        test: "etcd_faults::paused_member_is_abandoned_and_its_queued_writes_never_apply",
    },
    Timing { row: "etcd-down.refused_ms", test: "etcd_faults::store_recovers_after_all_members_restart" },
    Timing {
        row: "etcd-member-down.first_write_ms",
        test: "etcd_faults::member_down_at_startup_is_used_once_it_starts",
    },
    Timing { row: "writes-failing.served_ms", test: "everyday::two_clouds_leave_a_region_that_fails_its_writes" },
    Timing { row: "wrong-rewrite.served_ms", test: "everyday::canary_undoes_a_wrong_rewrite_without_an_operator" },
    Timing {
        row: "cloud-hung-in-canary.served_ms",
        test: "everyday::two_clouds_leave_a_cloud_that_hangs_during_a_canary",
    },
    Timing { row: "worker-blocked.returned_ms", test: "real_apps::traffic_returns_after_the_only_worker_was_blocked" },
    Timing { row: "cloud-hung.streams_closed_ms", test: "real_apps::edge_proxy_closes_silent_streams_of_a_hung_cloud" },
    Timing {
        row: "cloud-cut-off.streams_closed_ms",
        test: "real_apps::both_proxies_close_silent_streams_of_a_cloud_that_drops_packets",
    },
];

pub(crate) fn bench(args: &[String]) -> Result<()> {
    let json_file = match args {
        [] => None,
        [flag, file] if flag == "--json" => Some(file),
        _ => bail!("`cargo xtask bench timings` takes --json FILE and nothing else"),
    };
    let targets = read_targets()?;
    crate::setup::real_apps(false)?;
    crate::run::cargo("build", &["--bins"])?;
    let load = crate::prober::load()?;
    let mut rows = Vec::new();
    for timing in TIMINGS {
        let printed = run_test(timing.test)?;
        let milliseconds = recorded_time(&printed, timing.row)
            .with_context(|| format!("`{}` recorded no `{}`: it was skipped or renamed", timing.test, timing.row))?;
        rows.push(judge(timing.row, milliseconds, &targets));
    }
    print_table(&rows);
    if let Some(file) = json_file {
        let machine = json!({"cores": std::thread::available_parallelism()?.get(), "load": load, "profile": "debug"});
        let text = serde_json::to_string_pretty(&json!({"bench": "timings", "machine": machine, "rows": rows}))?;
        fs::write(file, text).with_context(|| format!("{file} cannot be written"))?;
    }
    ensure!(rows.iter().all(|row| row["met"] == true), "a target is missed");
    Ok(())
}

/// The table `timings` of the targets file.
fn read_targets() -> Result<toml::Value> {
    let text = fs::read_to_string(root().join("benches/targets.toml")).context("benches/targets.toml")?;
    let mut tables: toml::Table = text.parse().context("benches/targets.toml")?;
    tables.remove("timings").context("benches/targets.toml has no table `timings`")
}

/// Runs one end-to-end test, and returns its standard output.
fn run_test(name: &str) -> Result<String> {
    eprintln!("running {name}");
    let selection = ["--quiet", "--test", "e2e", "--", name, "--exact", "--include-ignored", "--nocapture"];
    let output = command("cargo", &[&["test"], ALL, &selection].concat())
        .env("TIDEGATE_REAL_PARTS", "required")
        .stderr(Stdio::inherit())
        .output()
        .context("`cargo` could not be started")?;
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    ensure!(output.status.success(), "`{name}` failed:\n{printed}");
    Ok(printed)
}

/// The milliseconds that a test recorded for `row`.
fn recorded_time(printed: &str, row: &str) -> Option<f64> {
    let (_, rest) = printed.split_once(&format!("timing: {row} "))?;
    rest.lines().next()?.parse().ok()
}

/// Builds a row of the result. A row without a target counts as missed, so a typo cannot disable a check.
fn judge(row: &str, milliseconds: f64, targets: &toml::Value) -> Value {
    let target = targets.get(row).and_then(toml::Value::as_integer);
    let is_met = target.is_some_and(|target| milliseconds <= target as f64);
    json!({
        "id": row, "value": milliseconds, "unit": "ms", "target": target, "met": is_met,
        "peer": null, "peer_value": null, "ratio": null, "samples": 1,
    })
}

fn print_table(rows: &[Value]) {
    println!("{:<36} {:>8} {:>8}", "row", "ms", "target");
    for row in rows {
        let id = row["id"].as_str().unwrap_or_default();
        let verdict = if row["met"] == true { "met" } else { "MISSED" };
        println!("{id:<36} {:>8} {:>8} {verdict}", row["value"].to_string(), row["target"].to_string());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_is_read_from_the_line_of_its_row() {
        let printed = "running 1 test\ntest a ... timing: hung.moved_ms 2104.5\nok\n";
        assert_eq!(recorded_time(printed, "hung.moved_ms"), Some(2104.5));
        assert_eq!(recorded_time(printed, "hung.moved"), None);
        assert_eq!(recorded_time("running 0 tests\n", "hung.moved_ms"), None);
    }

    #[test]
    fn row_is_missed_above_its_target_or_without_one() {
        let targets = toml::Value::Table("moved_ms = 4_000".parse().unwrap());
        assert_eq!(judge("moved_ms", 3_999.9, &targets)["met"], true);
        assert_eq!(judge("moved_ms", 4_000.1, &targets)["met"], false);
        assert_eq!(judge("misspelt_ms", 0.0, &targets)["met"], false);
    }

    /// The benchmark runs rarely, so a renamed test or row would otherwise be noticed late.
    #[test]
    fn every_row_has_a_target_and_a_test_that_records_it() {
        let targets = read_targets().unwrap();
        assert_eq!(targets.as_table().unwrap().len(), TIMINGS.len());
        for Timing { row, test } in TIMINGS {
            assert_eq!(judge(row, 0.0, &targets)["met"], true, "{row} has no target");
            let (module, function) = test.split_once("::").unwrap();
            let source = fs::read_to_string(root().join(format!("tests/e2e/{module}.rs"))).unwrap();
            let (_, rest) = source.split_once(&format!("async fn {function}(")).expect(test);
            let (body, _) = rest.split_once("\n}\n").unwrap();
            assert!(body.contains(&format!("record_time(\"{row}\"")), "{test} does not record {row}");
        }
    }
}
