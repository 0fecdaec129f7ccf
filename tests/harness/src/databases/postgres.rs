//! One PostgreSQL that was made here. It refuses to run as root, so that root lends it another user.

use super::{output, until};
use anyhow::{Context, Result, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, User};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::process::{Child, Command};
use tokio::time::timeout;
use tokio_postgres::{Client, Config, NoTls};

/// As whom PostgreSQL runs when the tests run as root.
const USER: &str = "postgres";
/// Where Debian has each version.
const INSTALLED: &str = "/usr/lib/postgresql";

/// The newest PostgreSQL of this machine.
#[must_use]
pub fn bin() -> Option<PathBuf> {
    let found = std::fs::read_dir(INSTALLED).ok()?.filter_map(|entry| Some(entry.ok()?.path().join("bin")));
    found.filter(|bin| bin.join("postgres").is_file()).max()
}

/// A command that runs as somebody whom PostgreSQL accepts, and gets `last` as a signal when this process ends.
#[must_use]
pub fn lent(program: &Path, last: &str) -> Command {
    let mut command = Command::new("setpriv");
    command.args(unprivileged(program, last)).kill_on_drop(true);
    command
}

/// The arguments of `setpriv` for that.
pub(super) fn unprivileged(program: &Path, last: &str) -> Vec<String> {
    let mut args = vec!["--pdeathsig", last];
    if nix::unistd::geteuid().is_root() {
        args.extend(["--reuid", USER, "--regid", USER, "--clear-groups"]);
    }
    // The caller's home and working directory may be closed to the other user.
    args.extend(["env", "--chdir=/", "HOME=/", "LC_ALL=C.UTF-8"]);
    args.into_iter().map(str::to_owned).chain([program.display().to_string()]).collect()
}

/// The ids of all processes of the PostgreSQL servers whose data is in or below `folder`.
#[must_use]
pub fn processes(folder: &Path) -> Vec<i32> {
    let all = std::fs::read_dir("/proc").into_iter().flatten();
    let pids = all.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
    let below = |pid: i32, link, dir: &Path| {
        std::fs::read_link(format!("/proc/{pid}/{link}")).is_ok_and(|to| to.starts_with(dir))
    };
    pids.filter(|pid| below(*pid, "cwd", folder) && below(*pid, "exe", Path::new(INSTALLED))).collect()
}

/// Sends a signal to each of these.
pub fn signal_all(folder: &Path, signal: Signal) {
    for pid in processes(folder) {
        // It may have ended just now.
        let _ = kill(Pid::from_raw(pid), signal);
    }
}

/// Gives a file or folder to whoever runs PostgreSQL.
///
/// # Errors
/// When there is no such user.
pub fn give(path: &Path) -> Result<()> {
    if nix::unistd::geteuid().is_root() {
        let user = User::from_name(USER)?.with_context(|| format!("this machine has no user `{USER}`"))?;
        nix::unistd::chown(path, Some(user.uid), Some(user.gid))?;
    }
    Ok(())
}

/// Makes an empty database cluster in `data`.
///
/// # Errors
/// With what `initdb` says.
pub async fn init(data: &Path) -> Result<()> {
    let program = bin().context("no PostgreSQL")?.join("initdb");
    let mut command = lent(&program, "KILL");
    command.args(["--no-sync", "--data-checksums", "--auth=trust", "--username=postgres", "--pgdata"]).arg(data);
    // Each promotion begins a segment, and each rewind copies all of them.
    output(command.arg("--wal-segsize=1")).await.map(drop)
}

/// Runs statements in a cluster that nobody serves.
///
/// # Errors
/// With what PostgreSQL says.
pub async fn alone(data: &Path, statements: &str) -> Result<()> {
    let mut command = lent(&bin().context("no PostgreSQL")?.join("postgres"), "KILL");
    command.args(["--single", "-F", "-D"]).arg(data).arg("postgres");
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn()?;
    child.stdin.take().context("no input")?.write_all(format!("{statements}\n").as_bytes()).await?;
    let output = child.wait_with_output().await?;
    let words = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success() && !words.contains("ERROR"), "postgres --single: {words}");
    Ok(())
}

/// A running server.
#[derive(Debug)]
pub struct Postgres {
    child: Child,
    folder: tempfile::TempDir,
}

impl Postgres {
    /// Makes and starts one.
    ///
    /// # Errors
    /// When it does not serve in time.
    pub async fn start() -> Result<Self> {
        let folder = tempfile::tempdir_in("/tmp")?;
        give(folder.path())?;
        let data = folder.path().join("data");
        init(&data).await?;
        let mut command = lent(&bin().context("no PostgreSQL")?.join("postgres"), "QUIT");
        let log = std::fs::File::create(folder.path().join("log"))?;
        command.stdout(log.try_clone()?).stderr(log).arg("-D").arg(&data);
        command.args(["-c", "listen_addresses=", "-c", "fsync=off", "-k"]).arg(folder.path());
        let postgres = Self { child: command.spawn()?, folder };
        until("PostgreSQL serves", Duration::from_secs(30), || async { postgres.client().await.map(drop) }).await?;
        Ok(postgres)
    }

    /// Its socket.
    #[must_use]
    pub fn socket(&self) -> PathBuf {
        self.folder.path().join(".s.PGSQL.5432")
    }

    /// A client at the bare socket.
    ///
    /// # Errors
    /// When it does not serve.
    pub async fn client(&self) -> Result<Client> {
        connect(Config::new().host_path(self.folder.path())).await
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        if let Some(pid) = self.child.id().and_then(|pid| i32::try_from(pid).ok()) {
            let _ = kill(Pid::from_raw(pid), Signal::SIGQUIT);
        }
    }
}

/// A client as the superuser, whose connection lives until it is dropped.
///
/// # Errors
/// When nobody serves there.
pub async fn connect(config: &mut Config) -> Result<Client> {
    if config.get_user().is_none() {
        config.user("postgres");
    }
    // The driver's own limit ends when the port is open: a gate that stands still would be waited for.
    let (client, connection) = timeout(Duration::from_secs(2), config.connect(NoTls)).await??;
    tokio::spawn(connection);
    Ok(client)
}
