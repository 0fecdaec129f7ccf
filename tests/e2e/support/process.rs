//! A child process with a log file, stopped by pid.

use anyhow::{Context, Result};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

/// Path of a built workspace program or tool.
pub fn program(name: &str) -> Result<PathBuf> {
    let exe = std::env::current_exe()?;
    let dir = exe.parent().and_then(Path::parent).context("the test binary is not in target/*/deps")?;
    let path = dir.join(name);
    anyhow::ensure!(path.exists(), "{} is not built: run `cargo build --workspace` first", path.display());
    Ok(path)
}

/// Finds a program on PATH. If it is missing, [skips](crate::skip) the test and returns `None`.
pub(crate) fn installed(name: &str) -> Result<Option<PathBuf>> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let found = std::env::split_paths(&path).map(|dir| dir.join(name)).find(|file| file.is_file());
    if found.is_none() {
        crate::skip(&format!("{name} is not on PATH: run `cargo xtask setup`"))?;
    }
    Ok(found)
}

/// The real Envoy, from PATH or `target/tools`.
#[must_use]
pub fn envoy() -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    let own = std::env::current_exe().ok()?.ancestors().nth(3)?.join("tools");
    std::env::split_paths(&path).chain([own]).map(|d| d.join("envoy")).find(|p| p.is_file())
}

#[derive(Debug)]
pub struct Process {
    child: Child,
    pub log: PathBuf,
}

impl Process {
    /// Starts `program`; output goes to `log`.
    pub fn start(program: &Path, args: &[String], log: &Path) -> Result<Self> {
        Self::start_with(program, args, &[], log)
    }

    /// Like [`Self::start`], with additional environment variables.
    pub fn start_with(program: &Path, args: &[String], env: &[(String, String)], log: &Path) -> Result<Self> {
        let out = File::options().create(true).append(true).open(log)?;
        let mut command = Command::new(program);
        // No cloud SDK may reach a real metadata service. Nothing can listen on port 0.
        command.env("AWS_EC2_METADATA_DISABLED", "true").env("GCE_METADATA_HOST", "127.0.0.1:0");
        command.args(args).envs(env.iter().cloned()).stdin(Stdio::null()).stdout(out.try_clone()?).stderr(out);
        let child = command.spawn().with_context(|| format!("{} could not be started", program.display()))?;
        Ok(Self { child, log: log.to_owned() })
    }

    pub fn signal(&self, signal: Signal) -> Result<()> {
        Ok(kill(Pid::from_raw(self.child.id().try_into()?), signal)?)
    }

    /// Sends SIGKILL and waits for the process to exit.
    pub fn sigkill(&mut self) -> Result<()> {
        self.child.kill()?;
        self.child.wait()?;
        Ok(())
    }

    /// Waits up to `limit` for the process to exit.
    pub async fn wait_for_exit(&mut self, limit: Duration) -> Result<ExitStatus> {
        let log = self.log.clone();
        crate::until(&format!("the exit of {}", log.display()), limit, || {
            let ended = self.child.try_wait();
            async move { ended?.context("still running") }
        })
        .await
    }

    /// Its output so far.
    #[must_use]
    pub fn printed(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap_or_default()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // It may be paused or may already have exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
