//! Starts, signals and waits for child processes, each with its own log. Processes are always addressed by pid, never
//! by name.

use crate::ledger::Slot;
use crate::network::Network;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::fs::OpenOptions;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;
use tokio::process::{Child, ChildStdin, Command};

/// Everything needed to start or restart a process.
#[derive(Debug, Clone)]
pub(crate) struct ProcessSpec {
    /// For example `backend aws/us-east-1`.
    pub name: String,
    pub site: String,
    pub program: PathBuf,
    pub args: Vec<String>,
    /// Variables added to the harness's environment.
    pub env: Vec<(String, String)>,
    /// File that its output is appended to.
    pub log: PathBuf,
}

/// A running process, killed on drop.
#[derive(Debug)]
pub struct ChildProcess {
    pub(crate) spec: ProcessSpec,
    child: Child,
    pub(crate) stdin: Option<ChildStdin>,
}

impl ProcessSpec {
    /// Turns off colour codes, so that the log can be parsed.
    pub(crate) fn without_colour(mut self) -> Self {
        self.env.push(("NO_COLOR".to_owned(), "1".to_owned()));
        self
    }

    /// Starts the process and records it for cleanup.
    pub(crate) fn start(&self, network: &Network, slot: &Arc<Slot>) -> anyhow::Result<ChildProcess> {
        let log = OpenOptions::new().create(true).append(true).open(&self.log)?;
        let mut argv = network.prefix(&self.site);
        argv.push(self.program.display().to_string());
        argv.extend(self.args.iter().cloned());
        let mut command = Command::new(&argv[0]);
        // No cloud SDK may reach a real metadata service. Nothing can listen on port 0.
        command.env("AWS_EC2_METADATA_DISABLED", "true").env("GCE_METADATA_HOST", "127.0.0.1:0");
        command.args(&argv[1..]).envs(self.env.iter().cloned());
        command.stdin(Stdio::piped()).stdout(log.try_clone()?).stderr(log).kill_on_drop(true);
        let mut child = command.spawn().map_err(|e| anyhow::anyhow!("{}: {e}", self.program.display()))?;
        if let Some(pid) = child.id() {
            slot.process(pid);
        }
        Ok(ChildProcess { spec: self.clone(), stdin: child.stdin.take(), child })
    }
}

impl ChildProcess {
    /// The pid, while the process runs.
    pub(crate) fn pid(&self) -> Option<u32> {
        self.child.id()
    }
    /// The exit status, if the process has exited.
    pub(crate) fn exit_status(&mut self) -> Option<String> {
        self.child.try_wait().ok().flatten().map(|s| s.to_string())
    }
    /// Sends a signal, unless the process has exited.
    pub fn signal(&self, signal: Signal) {
        if let Some(pid) = self.child.id().and_then(|p| i32::try_from(p).ok()) {
            let _ = kill(Pid::from_raw(pid), signal);
        }
    }
    /// Sends SIGSTOP and waits up to a second for all threads to stop. They keep running until one of them receives the
    /// signal.
    pub(crate) fn freeze(&self) {
        self.signal(Signal::SIGSTOP);
        let Some(pid) = self.child.id() else { return };
        let runs = |task: std::fs::DirEntry| {
            std::fs::read_to_string(task.path().join("stat")).is_ok_and(|stat| !stat.contains(") T "))
        };
        let tasks = || std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
        let begun = std::time::Instant::now();
        while tasks().any(runs) && begun.elapsed() < Duration::from_secs(1) {
            std::thread::yield_now();
        }
    }
    /// Kills the process and waits for it to exit.
    pub async fn kill(&mut self) {
        self.signal(Signal::SIGCONT);
        self.signal(Signal::SIGKILL);
        let _ = tokio::time::timeout(Duration::from_secs(5), self.child.wait()).await;
    }
    /// Waits up to `limit` for the process to exit.
    pub(crate) async fn wait_for_exit(&mut self, limit: Duration) {
        let _ = tokio::time::timeout(limit, self.child.wait()).await;
    }
    /// Sends SIGTERM, then SIGKILL after `grace`.
    pub(crate) async fn stop(&mut self, grace: Duration) {
        self.signal(Signal::SIGTERM);
        if tokio::time::timeout(grace, self.child.wait()).await.is_err() {
            self.kill().await;
        }
    }
    /// The last lines of its log, for diagnostics.
    pub(crate) fn log_tail(&self) -> String {
        let log = std::fs::read(&self.spec.log).unwrap_or_default();
        let text = String::from_utf8_lossy(&log);
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(12)..].join("\n")
    }
}
