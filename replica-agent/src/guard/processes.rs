//! PostgreSQL's processes: started so that they end with the guard, and ended to the last one.
//!
//! Each of them stands in the data folder and runs the program `postgres`: so they are found, whoever their parent is by now. Killing the
//! first alone would leave the others to end a statement, and to keep it.

use nix::sys::prctl::set_pdeathsig;
use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, getppid};
use std::io;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use tokio::process::{Child, Command};
use tokio::time::{Instant, sleep};

/// In the data folder: names the process that the others follow.
pub(crate) const LOCK: &str = "postmaster.pid";
/// Between two looks at what still runs.
const LOOK: Duration = Duration::from_millis(5);
/// For an orderly end, when people stop the guard.
const SHUT_DOWN: Duration = Duration::from_secs(20);

/// One PostgreSQL on this machine.
#[derive(Debug, Clone)]
pub struct Cluster {
    /// Where its programs are.
    pub bin: PathBuf,
    /// Its data.
    pub data: PathBuf,
    /// Where its unix socket is. Whoever can enter this folder passes by the gate.
    pub run: PathBuf,
    /// This program, which has the verb that calls [`exec`].
    pub own: PathBuf,
}

impl Cluster {
    /// Starts it, reachable by its unix socket alone, whatever its configuration says.
    pub(super) fn start(&self) -> io::Result<Child> {
        free_dead_lock(&self.data.join(LOCK));
        free_dead_lock(&self.run.join(".s.PGSQL.5432.lock"));
        let mut command = Command::new(&self.own);
        command
            .arg("exec")
            .arg(std::process::id().to_string())
            .arg(self.bin.join("postgres"))
            .arg("-D")
            .arg(&self.data);
        command.args(["-c", "listen_addresses=", "-c", "port=5432", "-c", "unix_socket_permissions=0700", "-k"]);
        command.arg(&self.run).stdin(Stdio::null()).spawn()
    }

    /// Ends it at once; after `patience` by force. Returns when no process is left.
    pub(super) async fn end(&self, patience: Duration) {
        signal(&self.data, Signal::SIGQUIT);
        let begun = Instant::now();
        loop {
            let left = processes(&self.data);
            if left.is_empty() {
                return;
            }
            if begun.elapsed() >= patience {
                for pid in left {
                    let _ = kill(pid, Signal::SIGKILL);
                }
            }
            sleep(LOOK).await;
        }
    }

    /// Lets it write down what it has, and end. Clients are cut.
    pub(super) async fn shut_down(&self) {
        signal(&self.data, Signal::SIGINT);
        let begun = Instant::now();
        while begun.elapsed() < SHUT_DOWN && !processes(&self.data).is_empty() {
            sleep(LOOK).await;
        }
    }
}

/// All that run in `data`.
fn processes(data: &Path) -> Vec<Pid> {
    let data = data.canonicalize().unwrap_or_else(|_| data.to_owned());
    let Ok(all) = std::fs::read_dir("/proc") else { return Vec::new() };
    let pids = all.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse::<i32>().ok());
    pids.filter(|pid| is_of(*pid, &data)).map(Pid::from_raw).collect()
}

/// Whom one of PostgreSQL's lock files names.
fn holder(lock: &Path) -> Option<Pid> {
    std::fs::read_to_string(lock).ok()?.lines().next()?.trim().parse().ok().map(Pid::from_raw)
}

/// Removes a lock file whose process is no PostgreSQL any more. PostgreSQL asks only whether its user has a process of that id, and
/// would never start: in a container without an init, or after a boot that gave the id to the agent.
pub(crate) fn free_dead_lock(lock: &Path) {
    if holder(lock).is_some_and(is_no_postgres) {
        tracing::info!(lock = %lock.display(), "the process that this file names is no PostgreSQL any more");
        // where it stays, PostgreSQL says so
        let _ = std::fs::remove_file(lock);
    }
}

/// It has ended and nobody has collected it, or its id is another program's by now.
fn is_no_postgres(pid: Pid) -> bool {
    // `PID (NAME) STATE …`, by proc(5)
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    let told = stat.split_once('(').and_then(|(_, rest)| rest.rsplit_once(") "));
    told.is_some_and(|(name, state)| state.starts_with('Z') || !["postgres", "postmaster"].contains(&name))
}

/// Tells the one that the others follow.
fn signal(data: &Path, signal: Signal) {
    let first = holder(&data.join(LOCK));
    // An old file may name a process that is another's by now.
    if let Some(first) = first.filter(|pid| processes(data).contains(pid)) {
        // it may have ended just now
        let _ = kill(first, signal);
    }
}

/// Has the PostgreSQL in `data` read its configuration again, if it runs.
pub fn reload(data: &Path) {
    signal(data, Signal::SIGHUP);
}

/// Whether `pid` runs `postgres` in `data`. A process that has ended, and waits for its parent to notice, does not.
fn is_of(pid: i32, data: &Path) -> bool {
    let link = |name: &str| std::fs::read_link(format!("/proc/{pid}/{name}")).ok();
    // An upgrade may have replaced the file: then the kernel says ` (deleted)` behind its name.
    let runs = |exe: PathBuf| exe.file_name().is_some_and(|name| name.to_string_lossy().starts_with("postgres"));
    link("cwd").is_some_and(|cwd| cwd == data) && link("exe").is_some_and(runs)
}

/// Becomes `program`, which gets SIGQUIT when `guard`, the process that called this one, dies: PostgreSQL then ends at once, with all its
/// children.
///
/// # Errors
/// When that cannot be arranged, or the program does not start. It returns in no other case.
pub fn exec(guard: u32, program: &Path, args: &[String]) -> io::Error {
    if let Err(error) = set_pdeathsig(Signal::SIGQUIT) {
        return error.into();
    }
    // Had it died before that, no signal would ever come.
    if u32::try_from(getppid().as_raw()) != Ok(guard) {
        return io::Error::other("the guard has ended meanwhile");
    }
    std::process::Command::new(program).args(args).exec()
}
