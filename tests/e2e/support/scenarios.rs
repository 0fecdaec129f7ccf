//! Runs the harness's scenarios through `tidegate-stage`, as a user would.

use crate::{Process, program, until};
use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal;
use serde_json::Value;
use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

/// Time allowed for `verify-run`.
const VERIFY_TIMEOUT: Duration = Duration::from_secs(30);
/// The longest wait for a free core.
const FREE_CORE_TIMEOUT: Duration = Duration::from_secs(180);
/// The time over which the host's idle time is measured.
const IDLE_WINDOW: Duration = Duration::from_secs(2);
/// The unit of the times in `/proc/stat`.
const CLOCK_TICK_MS: u64 = 10;

/// Waits until the host has most of a core to spare. The demo sends requests on a schedule, and fails as inconclusive
/// without one. If the host stays busy, this only prints that, and the demo's own result decides.
pub async fn await_free_core() {
    let free = until("a core is free", FREE_CORE_TIMEOUT, || async {
        let began = Instant::now();
        let before = idle_time()?;
        tokio::time::sleep(IDLE_WINDOW).await;
        let idle = idle_time()?.saturating_sub(before);
        let elapsed = began.elapsed();
        ensure!(idle >= elapsed.mul_f64(0.9), "the cores were idle for {idle:?} in {elapsed:?}");
        Ok(())
    });
    if let Err(error) = free.await {
        eprintln!("{error:#}");
    }
}

/// The idle time of all cores together since the host started.
fn idle_time() -> Result<Duration> {
    let statistics = fs::read_to_string("/proc/stat")?;
    // The first line starts with `cpu`, and the times for user, nice, system and idle.
    let ticks: u64 = statistics.split_whitespace().nth(4).context("/proc/stat has no idle time")?.parse()?;
    Ok(Duration::from_millis(ticks * CLOCK_TICK_MS))
}

/// Runs `demo --headless` with additional arguments, keeping raw files in `dir/runs`. Returns its JSON and its output.
/// Fails after `limit` or on an invariant violation.
pub async fn demo(args: &[&str], dir: &Path, limit: Duration) -> Result<(Value, String)> {
    let text = |name: &str| dir.join(name).display().to_string();
    let files = ["--json", &text("demo.json"), "--runs", &text("runs")].map(str::to_owned);
    let args: Vec<String> = ["demo", "--headless"].iter().chain(args).map(|a| (*a).to_owned()).chain(files).collect();
    let mut demo = Process::start(&program("tidegate-stage")?, &args, &dir.join("demo.log"))?;
    let ended = match demo.wait_for_exit(limit).await {
        Ok(ended) => ended,
        Err(error) => {
            // SIGTERM lets it stop its own child processes.
            demo.signal(Signal::SIGTERM)?;
            let _ = demo.wait_for_exit(Duration::from_secs(10)).await;
            return Err(error.context(demo.printed()));
        }
    };
    eprintln!("{}", demo.printed());
    ensure!(ended.success(), "{ended}");
    Ok((json(&dir.join("demo.json"))?, demo.printed()))
}

/// Recomputes the summary of a [`demo`] run in `dir` from its raw files. Fails if they show a violation.
pub async fn verify(dir: &Path) -> Result<Value> {
    let text = |name: &str| dir.join(name).display().to_string();
    let args = ["verify-run", &text("runs"), "--json", &text("again.json")].map(str::to_owned);
    let mut again = Process::start(&program("tidegate-stage")?, &args, &dir.join("verify.log"))?;
    let ended = again.wait_for_exit(VERIFY_TIMEOUT).await?;
    ensure!(ended.success(), "{ended}: {}", again.printed());
    json(&dir.join("again.json"))
}

fn json(path: &Path) -> Result<Value> {
    let text = fs::read_to_string(path).with_context(|| path.display().to_string())?;
    Ok(serde_json::from_str(&text)?)
}
