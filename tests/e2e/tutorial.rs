//! Tests of a first run: the commands of `docs/tutorial.md`, `demo`, `dev`, and `init` from clusters.

mod clusters;
mod demo;
mod dev;
mod prices;

use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal;
use std::fs;
use std::net::Ipv4Addr;
use std::path::Path;
use std::process::Output;
use std::time::Duration;
use tempfile::TempDir;
use tidegate_e2e::{Process, program, skip, until};

const TUTORIAL: &str = include_str!("../../docs/tutorial.md");
/// Ends each of the tutorial's commands that must fail.
const REFUSED_MARK: &str = "# is refused";
const TIMEOUT: Duration = Duration::from_secs(120);
/// Shortens the waits between the steps of a drain.
const FAST_RULES: &str = "apiVersion: tidegate/v1\nkind: Rules\nname: fast\nspec: { settle: 1s }\n";

/// An empty home directory, and a shell with the programs on its PATH and no other variables.
struct User {
    home: TempDir,
    /// The first of the nine ports that `init` or `demo` hands out.
    port: u16,
    environment: Vec<String>,
}

impl User {
    fn new() -> Result<Self> {
        let (home, built) = (tempfile::tempdir()?, program("tidegate")?);
        let path = format!("PATH={}:{}", built.parent().context("no directory")?.display(), std::env::var("PATH")?);
        let environment = vec!["-i".to_owned(), path, format!("HOME={}", home.path().display())];
        let mut ports = Vec::new();
        loop {
            ports.push(tidegate_harness::ports::reserve(Ipv4Addr::LOCALHOST.into())?.port());
            if let Some(run) = ports.last_chunk::<9>().filter(|run| run.windows(2).all(|pair| pair[0] + 1 == pair[1])) {
                return Ok(Self { home, port: run[0], environment });
            }
        }
    }

    fn shell_args(&self, line: &str) -> Vec<String> {
        [self.environment.clone(), vec!["sh".to_owned(), "-c".to_owned(), format!("cd && {line}")]].concat()
    }

    async fn output(&self, line: &str) -> Result<Output> {
        let mut shell = tokio::process::Command::new("env");
        Ok(tokio::time::timeout(TIMEOUT, shell.args(self.shell_args(line)).kill_on_drop(true).output()).await??)
    }

    /// Runs a command that must succeed, and returns its stdout.
    async fn run(&self, line: &str) -> Result<String> {
        let output = self.output(line).await?;
        ensure!(output.status.success(), "{line}: {output:?}");
        Ok(String::from_utf8(output.stdout)?)
    }

    async fn expect_error(&self, line: &str, error: &str) -> Result<()> {
        let output = self.output(line).await?;
        ensure!(!output.status.success() && String::from_utf8_lossy(&output.stderr).contains(error), "{output:?}");
        Ok(())
    }

    async fn until_prints(&self, line: &str, expected: &str) -> Result<()> {
        until(line, TIMEOUT, || async {
            let printed = self.run(line).await?;
            printed.contains(expected).then_some(()).context(printed)
        })
        .await
    }

    fn spawn(&self, line: &str) -> Result<Process> {
        let log = self.home.path().join("dev.log");
        fs::write(&log, "")?;
        Process::start(Path::new("env"), &self.shell_args(&format!("exec {line}")), &log)
    }

    /// Starts a `dev` command and waits until it is ready.
    async fn start(&self, line: &str) -> Result<Process> {
        let dev = self.spawn(line)?;
        let has_ended = |printed: String| printed.contains("Ctrl-C") || printed.contains("tidegate: ");
        until(line, TIMEOUT, || async { has_ended(dev.printed()).then_some(()).context(dev.printed()) }).await?;
        ensure!(dev.printed().contains("Ready."), "{}", dev.printed());
        Ok(dev)
    }

    fn write(&self, file: &str, text: &str) -> Result<()> {
        Ok(fs::write(self.home.path().join(file), text)?)
    }

    fn read(&self, file: &str) -> Result<String> {
        Ok(fs::read_to_string(self.home.path().join(file))?)
    }
}

fn has_curl() -> bool {
    std::process::Command::new("curl").arg("--version").output().is_ok()
}

/// Runs each `sh` block. A `text` block is what the command before it must print.
#[tokio::test]
async fn tutorial_commands_print_what_it_shows() -> Result<()> {
    if !has_curl() {
        return skip("the tutorial needs curl");
    }
    let user = User::new()?;
    let text = TUTORIAL.replace("10000", &user.port.to_string());
    let (mut dev, mut last) = (None::<Process>, "");
    for (language, body) in text.split("```").skip(1).step_by(2).filter_map(|block| block.split_once('\n')) {
        if language == "text" && last.ends_with(REFUSED_MARK) {
            user.expect_error(last, body).await?;
            continue;
        }
        if language == "text" {
            user.until_prints(last, body).await?;
            continue;
        }
        for line in body.lines() {
            last = line;
            if line.starts_with("tidegate init") {
                user.run(&format!("{line} --port {}", user.port)).await?;
            } else if line.starts_with("tidegate dev") {
                dev = Some(user.start(&format!("{line} --api-port 0")).await?);
            } else if line == "kill PID" {
                let printed = dev.as_ref().context("dev is not running")?.printed();
                user.run(printed.lines().find(|hint| hint.starts_with("  kill ")).context("no kill command")?).await?;
                user.until_prints("tidegate verdicts", "x down").await?;
            } else if line.ends_with(REFUSED_MARK) {
                ensure!(!user.output(line).await?.status.success(), "{line} was not refused");
            } else {
                user.run(line).await?;
            }
        }
    }
    let mut dev = dev.context("the tutorial does not run dev")?;
    let printed = dev.printed();
    let console = printed.split_whitespace().find(|word| word.contains("/console/#token=")).context("no console")?;
    ensure!(user.run(&format!("curl -sf '{console}'")).await?.contains("<html"));
    dev.signal(Signal::SIGINT)?;
    ensure!(dev.wait_for_exit(TIMEOUT).await?.success(), "{}", dev.printed());
    user.expect_error("tidegate context current", "no current context").await
}
