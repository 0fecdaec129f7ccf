//! Starts, restarts and stops the child processes of `dev`.

use crate::failure::Failure;
use futures::future::{join_all, select_all};
use nix::sys::signal::{Signal, kill};
use nix::unistd::{AccessFlags, Pid, access, getppid};
use serde::Serialize;
use std::ffi::OsString;
use std::fs::{self, File};
use std::net::SocketAddr;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;
use std::{env, io};
use tidegate_domain::Fleet;
use tokio::process::Command;
use tokio::time::{Instant, sleep, timeout};

const STOP_TIMEOUT: Duration = Duration::from_secs(5);
const RESTART_DELAY: Duration = Duration::from_secs(1);
/// A process that exits more often than this, each time within `STABLE_AFTER` of its start, ends the session.
const RESTARTS_MAX: u32 = 5;
const STABLE_AFTER: Duration = Duration::from_secs(30);
const LOG_TAIL_LINES: usize = 5;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Role {
    Server,
    Prober,
    Edge,
    Dns,
    Backend,
}

impl Role {
    pub(super) fn program(self) -> &'static str {
        match self {
            Self::Server => "xds-server",
            Self::Prober => "health-prober",
            Self::Edge => "edge-proxy",
            Self::Dns => "dns-server",
            Self::Backend => "sample-backend",
        }
    }
}

/// A child as `dev.json` describes it.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct ProcessLine {
    pub(crate) role: Role,
    /// For a backend, its region.
    pub(crate) name: String,
    pub(super) address: Option<SocketAddr>,
    pub(super) pid: u32,
    pub(crate) log: PathBuf,
}

struct Child {
    line: ProcessLine,
    command: Command,
    process: tokio::process::Child,
    started: Instant,
    restarts: u32,
}

pub(crate) struct Children {
    pub(super) logs: PathBuf,
    running: Vec<Child>,
}

impl Children {
    pub(super) fn new(logs: PathBuf) -> Self {
        Self { logs, running: Vec::new() }
    }

    pub(crate) fn lines(&self) -> Vec<ProcessLine> {
        self.running.iter().map(|child| child.line.clone()).collect()
    }

    pub(super) fn start(
        &mut self,
        role: Role,
        name: &str,
        address: Option<SocketAddr>,
        flags: &[(&str, String)],
    ) -> Result<(), Failure> {
        let failed = |error: io::Error| Failure::new(format!("cannot start {}: {error}", role.program()), "");
        let own = env::current_exe().map_err(failed)?;
        let mut command = Command::new(&own);
        // Each child starts through this program's `dev-exec`, which makes it die with this process (see `exec`).
        command.args(["dev-exec", &std::process::id().to_string(), "--"]);
        let log_name = if let (Role::Backend, Some(address)) = (role, address) {
            command.arg(own).arg(role.program());
            address.to_string()
        } else {
            command.arg(find(role.program())?);
            name.to_owned()
        };
        command.args(flags.iter().map(|(flag, value)| format!("{flag}={value}")));
        // Certificates and endpoints in the shell's variables belong to another installation, so the child does not
        // inherit them.
        for (name, _) in env::vars_os() {
            if name.to_str().is_some_and(|name| name.starts_with("TIDEGATE_") && name != "TIDEGATE_LOG") {
                command.env_remove(name);
            }
        }
        let log = self.logs.join(format!("{}-{log_name}.log", role.program()));
        let output = fs::create_dir_all(&self.logs).and_then(|()| File::create(&log)).map_err(failed)?;
        command.stdin(Stdio::null()).stdout(output.try_clone().map_err(failed)?).stderr(output);
        // In a group of its own, a child does not get the terminal's Ctrl-C and look as if it had crashed.
        let process = command.process_group(0).kill_on_drop(true).spawn().map_err(failed)?;
        let line = ProcessLine { role, name: name.to_owned(), address, pid: process.id().unwrap_or_default(), log };
        self.running.push(Child { line, command, process, started: Instant::now(), restarts: 0 });
        Ok(())
    }

    pub(crate) fn check_running(&mut self) -> Result<(), Failure> {
        self.running.iter_mut().try_for_each(|child| match child.process.try_wait() {
            Ok(Some(status)) => Err(child.failure(status)),
            Ok(None) | Err(_) => Ok(()),
        })
    }

    /// Kills the children of this role and name at once, as a power cut would. They are not restarted.
    pub(crate) async fn kill(&mut self, role: Role, name: &str) -> Result<(), Failure> {
        for mut child in self.running.extract_if(.., |child| child.line.role == role && child.line.name == name) {
            let killed = child.process.kill().await;
            killed.map_err(|error| Failure::new(format!("cannot kill {} {name}: {error}", role.program()), ""))?;
        }
        Ok(())
    }

    /// Waits until a child exits. A backend stays down, because killing one is how a user causes an outage.
    pub(super) async fn supervise(&mut self) -> Result<(), Failure> {
        let failed = |error: io::Error| Failure::new(format!("cannot supervise a child process: {error}"), "");
        let (status, at, _) = select_all(self.running.iter_mut().map(|child| Box::pin(child.process.wait()))).await;
        let status = status.map_err(failed)?;
        let child = &mut self.running[at];
        let ProcessLine { role, name, address, log, .. } = &child.line;
        if let (Role::Backend, Some(address)) = (role, address) {
            eprintln!("The backend in {name} has stopped. To bring it back, run:");
            eprintln!("  tidegate sample-backend --region {name} --listen {address}");
            self.running.remove(at);
            return Ok(());
        }
        child.restarts = if child.started.elapsed() < STABLE_AFTER { child.restarts + 1 } else { 1 };
        if child.restarts > RESTARTS_MAX {
            return Err(child.failure(status));
        }
        eprintln!("{} {name} exited ({status}); restarting it. See {}", role.program(), log.display());
        sleep(RESTART_DELAY).await;
        child.process = child.command.spawn().map_err(failed)?;
        child.line.pid = child.process.id().unwrap_or_default();
        child.started = Instant::now();
        Ok(())
    }

    pub(super) async fn stop(&mut self) {
        join_all(self.running.iter_mut().map(async |Child { process, .. }| {
            // A child that has been reaped has no id, so a reused one is never signalled.
            if let Some(pid) = process.id().and_then(|pid| i32::try_from(pid).ok()) {
                let _ = kill(Pid::from_raw(pid), Signal::SIGTERM);
            }
            if timeout(STOP_TIMEOUT, process.wait()).await.is_err() {
                let _ = process.kill().await;
            }
        }))
        .await;
    }
}

impl Child {
    fn failure(&self, status: ExitStatus) -> Failure {
        let ProcessLine { role, name, log, .. } = &self.line;
        let text = tidegate_process::text::read_lossy(log).unwrap_or_default();
        let tail = text.lines().skip(text.lines().count().saturating_sub(LOG_TAIL_LINES));
        let tail: String = tail.map(|line| format!("\n  {line}")).collect();
        Failure::new(format!("{} {name} exited ({status}){tail}", role.program()), format!("see {}", log.display()))
    }
}

pub(super) fn check_installed(fleet: &Fleet) -> Result<(), Failure> {
    let mut roles = vec![Role::Server, Role::Prober, Role::Edge];
    if !fleet.ingress.zones.is_empty() {
        roles.push(Role::Dns);
    }
    roles.into_iter().try_for_each(|role| find(role.program()).map(drop))
}

/// Finds a program beside this one, where it has the same version, or else on PATH.
fn find(program: &str) -> Result<PathBuf, Failure> {
    let beside = env::current_exe().ok().map(|own| own.with_file_name(program));
    let path = env::var_os("PATH").unwrap_or_default();
    let mut candidates = beside.into_iter().chain(env::split_paths(&path).map(|dir| dir.join(program)));
    candidates.find(|file| file.is_file() && access(file, AccessFlags::X_OK).is_ok()).ok_or_else(|| {
        let install = "keep the programs of the Tidegate package together, or run `cargo xtask install` in a checkout";
        Failure::new(format!("{program} is neither beside this program nor on PATH"), install)
    })
}

/// Replaces this process with `command`, which the kernel kills when `parent` dies, even of SIGKILL. Requesting that
/// between fork and exec would need unsafe code.
pub(crate) fn exec(parent: i32, command: &[OsString]) -> Failure {
    let Some((program, args)) = command.split_first() else { return Failure::usage("no program to run", "") };
    if let Err(error) = nix::sys::prctl::set_pdeathsig(Signal::SIGKILL) {
        return Failure::new(format!("cannot tie this process to its parent: {error}"), "");
    }
    // If the parent died before the request above, no signal will come.
    if getppid().as_raw() != parent {
        return Failure::new("the parent process has exited", "");
    }
    let error = std::process::Command::new(program).args(args).exec();
    Failure::new(format!("cannot run {}: {error}", program.display()), "")
}
