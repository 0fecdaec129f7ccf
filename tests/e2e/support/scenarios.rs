//! Runs the harness's scenarios through `tidegate-stage`, as a user would.

use crate::{Process, program, skip_unsupported};
use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal;
use serde_json::Value;
use std::fs;
use std::path::Path;
use std::time::Duration;
use tidegate_harness::schema::DemoJson;

/// Time allowed for `verify-run`.
const VERIFY_TIMEOUT: Duration = Duration::from_secs(30);

/// Runs `demo --headless` with additional arguments, keeping raw files in `dir/runs`. Returns its JSON.
/// Fails after `limit` or on an invariant violation.
///
/// The demo sends requests on a schedule, which a starved machine cannot keep. If the demo measured such starvation, and
/// only checks that it could explain have failed, the test is reported as skipped and this returns `None`.
pub async fn demo(args: &[&str], dir: &Path, limit: Duration) -> Result<Option<Value>> {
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
    let summary = json(&dir.join("demo.json")).with_context(|| format!("the demo ended with {ended}"))?;
    if serde_json::from_value::<DemoJson>(summary.clone())?.is_inconclusive() {
        skip_unsupported("the demo was starved of CPU, so only its safety checks count, and they passed")?;
        return Ok(None);
    }
    ensure!(ended.success(), "{ended}");
    Ok(Some(summary))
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
