//! Compares the time and peak memory of backtests on a month and on a year of hourly prices in 30 regions.

use crate::gates::Gates;
use rand::RngExt;
use std::error::Error;
use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Instant;
use tidegate_backtest::{Against, Options, Policy, Traces, backtest, seeded};
use tidegate_process::timestamp::format_millis;

const REGIONS: usize = 30;
const MONTH_DAYS: u32 = 30;
const YEAR_DAYS: u32 = 365;
/// Runs of each length. The fastest counts, since other processes can only slow a run down.
const RUNS: usize = 2;

pub(crate) fn all(gates: &mut Gates) -> Result<(), Box<dyn Error>> {
    let (month, year) = (measure(MONTH_DAYS)?, measure(YEAR_DAYS)?);
    let what = format!("hourly prices in {REGIONS} regions, a year over a month");
    gates.at_most(&format!("{what}: time ({:.1} s, {:.1} s)", year[0], month[0]), year[0] / month[0], 15.0);
    let linear = (f64::from(YEAR_DAYS) / f64::from(MONTH_DAYS) * 100.0).floor() / 100.0;
    gates.at_most(
        &format!("{what}: peak memory ({:.0} MiB, {:.0} MiB)", year[1], month[1]),
        year[1] / month[1],
        linear,
    );
    Ok(())
}

/// Seconds and peak MiB of a backtest on `days` days. Each run has its own process, and so its own peak.
fn measure(days: u32) -> Result<[f64; 2], Box<dyn Error>> {
    let file = tempfile::NamedTempFile::new()?;
    write_prices(file.as_file(), days)?;
    let mut least = [f64::MAX; 2];
    for _ in 0..RUNS {
        let mut child = Command::new(std::env::current_exe()?);
        let output = child.args(["--bench", "--measure"]).arg(file.path()).stderr(Stdio::inherit()).output()?;
        let [seconds, mib]: [f64; 2] = serde_json::from_slice(&output.stdout)?;
        least = [least[0].min(seconds), least[1].min(mib)];
    }
    Ok(least)
}

/// Random walks that return to $0.90, in the text format of the AWS CLI.
fn write_prices(file: &File, days: u32) -> std::io::Result<()> {
    let (mut out, mut rng, mut levels) = (BufWriter::new(file), seeded(1), [0.0_f64; REGIONS]);
    for hour in 0..i64::from(days) * 24 {
        let time = format_millis(1_735_689_600_000 + hour * 3_600_000);
        for (region, level) in levels.iter_mut().enumerate() {
            *level = 0.98 * *level + rng.random_range(-0.07..0.07);
            let price = 0.9 * level.exp();
            writeln!(out, "SPOTPRICEHISTORY\tus-made-{region}a\tm5.metal\tLinux/UNIX\t{price:.6}\t{time}")?;
        }
    }
    out.flush()
}

/// Does what `tidegate backtest --traces FILE` does, and prints the seconds and the peak resident MiB.
pub(crate) fn run_measured(file: &Path) -> Result<(), Box<dyn Error>> {
    let began = Instant::now();
    let report = backtest(&Traces::read(file)?, &Options::default(), &Policy::shipped()?, &Against::baselines())?;
    std::hint::black_box(report.to_string());
    let seconds = began.elapsed().as_secs_f64();
    let status = std::fs::read_to_string("/proc/self/status")?;
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).ok_or("no VmHWM in /proc/self/status")?;
    println!("[{seconds}, {}]", peak.trim_end_matches("kB").trim().parse::<f64>()? / 1024.0);
    Ok(())
}
