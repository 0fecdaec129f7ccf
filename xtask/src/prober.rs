//! `cargo xtask bench prober`: start lateness and CPU use of one prober with 500 targets at 500 ms.
//!
//! `health-prober measure` does the measuring. This file converts its output to the row format that all benchmarks
//! share.
//!
//! With `health-prober measure --by grpc`, probes started 4.0 ms late at p99, and took 21.9% of a core.

use crate::install::optimised_dir;
use crate::shell::{output, root};
use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};
use std::path::Path;

/// Measurement time in seconds, after the warm-up.
const SECONDS: &str = "20";
const TARGETS: &str = "500";

/// The results of `health-prober measure`.
#[derive(Debug, PartialEq)]
struct ProberMeasurement {
    probes: u64,
    p50_ms: f64,
    p99_ms: f64,
    cpu_percent: f64,
}

pub(crate) fn bench(args: &[String]) -> Result<()> {
    let json_file = match args {
        [] => None,
        [flag, file] if flag == "--json" => Some(file),
        _ => bail!("`cargo xtask bench prober` takes --json FILE and nothing else"),
    };
    let program = optimised_dir(&["health-prober"])?.join("health-prober");
    let load = load()?;
    let printed = output(&program.to_string_lossy(), &["measure", "--targets", TARGETS, "--seconds", SECONDS])?;
    print!("{printed}");
    let found = read(&printed).context("cannot parse the output of `health-prober measure`")?;
    let text = std::fs::read_to_string(root().join("benches/targets.toml"))?;
    let rows = rows(&found, &text.parse()?);
    println!("{:<30} {:>8} {:>8}   target", "", "p50", "p99");
    for row in &rows {
        let p50 = row["p50"].as_f64().map_or("-".to_owned(), |v| format!("{v:.1}"));
        let id = row["id"].as_str().unwrap_or_default();
        let value = &row["value"];
        let unit = row["unit"].as_str();
        let label = if row["met"] == true { "met" } else { "MISSED" };
        println!("{id:<30} {p50:>8} {value:>8}   {} {} {label}", row["target"], unit.unwrap_or_default());
    }
    if let Some(file) = json_file {
        let machine = json!({"cpus": std::thread::available_parallelism()?.get(), "load": load});
        let text = serde_json::to_string_pretty(&json!({"bench": "prober", "machine": machine, "rows": rows}))?;
        std::fs::write(Path::new(file), text).with_context(|| format!("{file} cannot be written"))?;
    }
    ensure!(rows.iter().all(|row| row["met"] == true), "a target is missed");
    Ok(())
}

/// The load average of the last minute.
pub(crate) fn load() -> Result<f64> {
    Ok(std::fs::read_to_string("/proc/loadavg")?.split(' ').next().unwrap_or_default().parse()?)
}

/// Builds the result rows. A row without a target counts as missed, so a typo cannot disable a check.
fn rows(found: &ProberMeasurement, targets: &toml::Table) -> Vec<Value> {
    let row = |id: &str, value: f64, p50: Option<f64>, unit: &str| {
        let target = targets.get("prober").and_then(|t| t.get(id)).and_then(toml::Value::as_float);
        json!({
            "id": id, "value": value, "p50": p50, "unit": unit, "target": target,
            "met": target.is_some_and(|t| value <= t), "peer": null, "peer_value": null, "ratio": null,
            "samples": found.probes,
        })
    };
    vec![
        row("start_lateness_ms.p99", found.p99_ms, Some(found.p50_ms), "ms"),
        row("cpu_percent_of_a_core", found.cpu_percent, None, "%"),
    ]
}

fn read(printed: &str) -> Option<ProberMeasurement> {
    let line = |begin: &str| printed.lines().find(|l| l.starts_with(begin));
    let after = |line: &str, label: &str| -> Option<f64> {
        let mut tokens = line.split_whitespace().skip_while(|w| *w != label).skip(1);
        tokens.next()?.parse().ok()
    };
    let lateness = line("start lateness")?;
    let probes = line("targets ")?.split(" · ").find_map(|part| part.strip_suffix(" probes started"))?;
    Some(ProberMeasurement {
        probes: probes.trim().parse().ok().filter(|n| *n > 0)?,
        p50_ms: after(lateness, "p50")?,
        p99_ms: after(lateness, "p99")?,
        cpu_percent: after(line("cpu ")?, "cpu")?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const OUTPUT: &str = "targets 500 · interval 500 ms · 20 s · 20000 probes started\n\
                        start lateness  p50 0.3 ms  p99 1.9 ms  max 4.0 ms\ncpu  6.1 % of one core\n  ok  20000\n";

    #[test]
    fn measure_output_is_parsed() {
        let found = ProberMeasurement { probes: 20_000, p50_ms: 0.3, p99_ms: 1.9, cpu_percent: 6.1 };
        assert_eq!(read(OUTPUT), Some(found));
        assert_eq!(read(&OUTPUT.replace("20000 probes", "0 probes")), None);
        assert_eq!(read("nothing"), None);
    }

    #[test]
    fn the_shipped_targets_gate_every_row() {
        let path = root().join("benches/targets.toml");
        let targets: toml::Table = std::fs::read_to_string(path).expect("targets").parse().expect("TOML");
        let good = read(OUTPUT).expect("readable");
        assert!(rows(&good, &targets).iter().all(|r| r["met"] == true));
        let late = ProberMeasurement { p99_ms: 51.0, ..read(OUTPUT).expect("readable") };
        let costly = ProberMeasurement { cpu_percent: 10.1, ..read(OUTPUT).expect("readable") };
        for bad in [late, costly] {
            assert_eq!(rows(&bad, &targets).iter().filter(|r| r["met"] == false).count(), 1, "{bad:?}");
        }
        assert!(rows(&good, &toml::Table::new()).iter().all(|r| r["met"] == false));
    }
}
