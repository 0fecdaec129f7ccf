//! Starts, signals and waits for child processes, each with its own log. Processes are always addressed by pid, never
//! by name.

use crate::ledger::Slot;
use crate::network::Network;
use crate::paths::Paths;
use crate::wait::{until, until_every};
use anyhow::{Context, Result, anyhow, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::fs::OpenOptions;
use std::future::ready;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;
use tokio::process::ChildStdin;

/// Number of lines in [`Process::log_tail`].
const TAIL_LINES: usize = 12;
/// Time allowed for a command that takes seconds on an idle host.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(180);

/// Everything needed to start or restart a process.
#[derive(Debug, Clone)]
pub struct ProcessSpec {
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

impl Paths {
    /// A process at `site` that writes to the log called `name`.
    pub fn process(&self, name: &str, site: &str, program: PathBuf, args: Vec<String>) -> ProcessSpec {
        let log = self.log(name);
        ProcessSpec { name: name.to_owned(), site: site.to_owned(), program, args, env: Vec::new(), log }
    }
}

impl ProcessSpec {
    /// Turns off colour codes, so that the log can be parsed.
    pub fn without_colour(mut self) -> Self {
        self.env.push(("NO_COLOR".to_owned(), "1".to_owned()));
        self
    }

    /// Starts the process at its site of `network`, and records it for cleanup.
    pub(crate) fn start(&self, network: &Network, slot: &Slot) -> Result<Process> {
        let mut process = self.spawn(network.prefix(&self.site), Stdio::piped())?;
        slot.process(process.child.id());
        process.stdin = process.child.stdin.take().map(ChildStdin::from_std).transpose()?;
        Ok(process)
    }

    /// Starts the program through the command `prefix`, which may be empty.
    fn spawn(&self, prefix: Vec<String>, stdin: Stdio) -> Result<Process> {
        let log = OpenOptions::new().create(true).append(true).open(&self.log)?;
        let mut argv = prefix;
        argv.push(self.program.display().to_string());
        argv.extend(self.args.iter().cloned());
        let mut command = Command::new(&argv[0]);
        // No cloud SDK may reach a real metadata service. Nothing can listen on port 0.
        command.env("AWS_EC2_METADATA_DISABLED", "true").env("GCE_METADATA_HOST", "127.0.0.1:0");
        command.args(&argv[1..]).envs(self.env.iter().cloned());
        command.stdin(stdin).stdout(log.try_clone()?).stderr(log);
        let child = command.spawn().map_err(|error| anyhow!("{}: {error}", self.program.display()))?;
        Ok(Process { log: self.log.clone(), spec: self.clone(), stdin: None, child, is_reaped: false })
    }
}

/// A child process. Dropping it kills the process and waits for its exit.
#[derive(Debug)]
pub struct Process {
    /// File that its output is appended to.
    pub log: PathBuf,
    pub spec: ProcessSpec,
    pub stdin: Option<ChildStdin>,
    child: Child,
    /// Whether its exit status was collected. From then on, its pid may belong to another process.
    is_reaped: bool,
}

impl Process {
    /// Starts `program` in the caller's own network, without input. Its output is appended to `log`.
    pub fn start(program: &Path, args: &[String], log: &Path) -> Result<Self> {
        Self::start_with(program, args, &[], log)
    }

    /// Like [`Self::start`], with additional environment variables.
    pub fn start_with(program: &Path, args: &[String], env: &[(String, String)], log: &Path) -> Result<Self> {
        let spec = ProcessSpec {
            name: log.display().to_string(),
            site: String::new(),
            program: program.to_owned(),
            args: args.to_vec(),
            env: env.to_vec(),
            log: log.to_owned(),
        };
        spec.spawn(Vec::new(), Stdio::null())
    }

    /// The pid, until the process is known to have exited.
    pub fn pid(&self) -> Option<u32> {
        if self.is_reaped { None } else { Some(self.child.id()) }
    }

    /// The exit status, if the process has exited.
    pub(crate) fn exit_status(&mut self) -> Option<ExitStatus> {
        let status = self.child.try_wait().ok().flatten()?;
        self.is_reaped = true;
        Some(status)
    }

    /// Sends a signal. Fails if the process is known to have exited.
    pub fn signal(&self, signal: Signal) -> Result<()> {
        let pid = self.pid().with_context(|| format!("{} has exited", self.spec.name))?;
        Ok(kill(Pid::from_raw(pid.try_into()?), signal)?)
    }

    /// Sends a signal, unless the process has exited.
    pub(crate) fn signal_if_running(&self, signal: Signal) {
        let _ = self.signal(signal);
    }

    /// Sends SIGSTOP and waits up to a second for all threads to stop. They keep running until one of them receives the
    /// signal.
    pub fn freeze(&self) {
        self.signal_if_running(Signal::SIGSTOP);
        let Some(pid) = self.pid() else { return };
        let runs = |task: std::fs::DirEntry| {
            std::fs::read_to_string(task.path().join("stat")).is_ok_and(|stat| !stat.contains(") T "))
        };
        let tasks = || std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
        let begun = std::time::Instant::now();
        while tasks().any(runs) && begun.elapsed() < Duration::from_secs(1) {
            std::thread::yield_now();
        }
    }

    /// Sends SIGKILL and blocks until the process has exited.
    pub fn sigkill(&mut self) -> Result<()> {
        self.child.kill()?;
        self.child.wait()?;
        self.is_reaped = true;
        Ok(())
    }

    /// Like [`Self::sigkill`], but lets other tasks run meanwhile, and waits for at most five seconds.
    pub async fn kill(&mut self) {
        self.signal_if_running(Signal::SIGCONT);
        self.signal_if_running(Signal::SIGKILL);
        // A fault often kills several processes in turn, and they should die at nearly the same time.
        let pause = Duration::from_millis(1);
        let has_exited = || ready(self.exit_status().context("still running"));
        let _ = until_every(pause, "the exit", Duration::from_secs(5), has_exited).await;
    }

    /// Waits up to `limit` for the process to exit.
    pub async fn wait_for_exit(&mut self, limit: Duration) -> Result<ExitStatus> {
        let what = format!("the exit of {}", self.spec.name);
        until(&what, limit, || ready(self.exit_status().context("still running"))).await
    }

    /// Sends SIGTERM, then SIGKILL after `grace`.
    pub async fn stop(&mut self, grace: Duration) {
        self.signal_if_running(Signal::SIGTERM);
        if self.wait_for_exit(grace).await.is_err() {
            self.kill().await;
        }
    }

    /// A memory figure from `/proc/PID/status`, such as `VmRSS`, in KiB.
    pub fn memory_kib(&self, field: &str) -> Result<u64> {
        let pid = self.pid().context("the process has exited")?;
        let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
        let kib = status.lines().find_map(|line| line.strip_prefix(field)?.split_whitespace().nth(1));
        Ok(kib.with_context(|| self.log_tail())?.parse()?)
    }

    /// The user and system CPU time of all threads so far, in seconds.
    pub fn cpu_seconds(&self) -> Result<f64> {
        let pid = Pid::from_raw(self.pid().context("the process has exited")?.try_into()?);
        Ok(Duration::from(nix::time::clock_getcpuclockid(pid)?.now()?).as_secs_f64())
    }

    /// Its output so far.
    #[must_use]
    pub fn printed(&self) -> String {
        read_log(&self.log)
    }

    /// The last lines of its log, for diagnostics.
    #[must_use]
    pub fn log_tail(&self) -> String {
        let printed = self.printed();
        let lines: Vec<&str> = printed.lines().collect();
        lines[lines.len().saturating_sub(TAIL_LINES)..].join("\n")
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.sigkill();
    }
}

/// Runs a command and returns its standard output. On failure, the error has its exit status and all its output.
pub async fn output(command: &mut tokio::process::Command) -> Result<String> {
    let shown = format!("{:?}", command.as_std());
    let done =
        tokio::time::timeout(COMMAND_TIMEOUT, command.kill_on_drop(true).output()).await.context(shown.clone())?;
    let done = done.context(shown.clone())?;
    let [out, err] = [&done.stdout, &done.stderr].map(|bytes| String::from_utf8_lossy(bytes).into_owned());
    ensure!(done.status.success(), "{shown}: {}\n{out}{err}", done.status);
    Ok(out)
}

/// The name and the last log lines of each process, for diagnostics.
pub fn log_tails<'a>(processes: impl IntoIterator<Item = &'a Process>) -> String {
    processes.into_iter().map(|process| format!("{}:\n{}\n", process.spec.name, process.log_tail())).collect()
}

/// The text of a log, which is empty if the file does not exist yet.
pub(crate) fn read_log(path: &Path) -> String {
    String::from_utf8_lossy(&std::fs::read(path).unwrap_or_default()).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(script: &str, dir: &Path) -> Process {
        Process::start(Path::new("sh"), &["-c".to_owned(), script.to_owned()], &dir.join("log")).unwrap()
    }

    #[tokio::test]
    async fn exited_process_has_its_output_and_gets_no_signal() {
        let dir = tempfile::tempdir().unwrap();
        let mut process = shell("echo out; echo err >&2; exit 3", dir.path());
        assert_eq!(process.wait_for_exit(Duration::from_secs(60)).await.unwrap().code(), Some(3));
        assert_eq!(process.printed(), "out\nerr\n");
        assert!(process.signal(Signal::SIGCONT).is_err());
    }

    #[test]
    fn dropping_kills_a_paused_process() {
        let dir = tempfile::tempdir().unwrap();
        let process = shell("exec sleep 60", dir.path());
        let entry = PathBuf::from(format!("/proc/{}", process.pid().unwrap()));
        process.freeze();
        drop(process);
        assert!(!entry.exists());
    }
}
