//! Runs the `sh` blocks of `docs/tutorial.md` as one script.

use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal;
use std::net::Ipv4Addr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use tidegate_e2e::{Process, program, skip};

const TUTORIAL: &str = include_str!("../../docs/tutorial.md");

/// Stops at the first failed command, and on exit ends the shell's own jobs by process id.
const PRELUDE: &str = "set -eux\ntrap 'kill -KILL $(jobs -p) 2>/dev/null || true' EXIT\n";

#[tokio::test]
async fn tutorial_commands_succeed() -> Result<()> {
    if ["python3", "curl"].iter().any(|tool| Command::new(tool).arg("--version").output().is_err()) {
        return skip("the tutorial needs python3 and curl");
    }
    let blocks = TUTORIAL.split("```sh\n").skip(1).filter_map(|rest| rest.split("```").next());
    let mut script: String = [PRELUDE].into_iter().chain(blocks).collect();
    // Reserved ports lie below these, so no replacement is replaced again.
    for port in 28_400..=28_412 {
        let free = tidegate_harness::ports::reserve(Ipv4Addr::LOCALHOST.into())?;
        script = script.replace(&port.to_string(), &free.port().to_string());
    }
    let (dir, built) = (tempfile::tempdir()?, program("tidegate")?);
    let path = format!("{}:{}", built.parent().context("no directory")?.display(), std::env::var("PATH")?);
    let env = [("PATH".to_owned(), path), ("TMPDIR".to_owned(), dir.path().display().to_string())];
    let mut shell = Process::start_with(Path::new("bash"), &["-c".to_owned(), script], &env, &dir.path().join("log"))?;
    let status = shell.wait_for_exit(Duration::from_secs(180)).await;
    if status.is_err() {
        // SIGKILL would skip the trap and leave the fleet running.
        shell.signal(Signal::SIGTERM)?;
        shell.wait_for_exit(Duration::from_secs(10)).await?;
    }
    ensure!(status.is_ok_and(|status| status.success()), "the tutorial failed or timed out:\n{}", shell.printed());
    Ok(())
}
