//! Records the namespaces and processes that a run creates, before they are used, so that the next run can clean up
//! after a killed one.
//!
//! Each run holds a slot, a small number that separates concurrent runs on one host. Only resources recorded in the
//! slot's file are ever removed.

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::fs::{File, OpenOptions, TryLockError};
use std::io::{Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::time::{Duration, Instant};

/// Maximum number of concurrent runs on one host.
const SLOTS: u8 = 16;

/// A slot, held by a file lock that is released when the process exits.
#[derive(Debug)]
pub struct Slot {
    pub number: u8,
    file: Mutex<File>,
}

impl Slot {
    /// Takes the first free slot under `dir` and cleans up after its previous owner.
    pub(crate) fn take(dir: &Path) -> anyhow::Result<Self> {
        std::fs::create_dir_all(dir)?;
        for number in 0..SLOTS {
            let path = dir.join(format!("slot-{number}"));
            let mut file = OpenOptions::new().read(true).write(true).create(true).truncate(false).open(&path)?;
            match file.try_lock() {
                Ok(()) => {}
                Err(TryLockError::WouldBlock) => continue,
                Err(TryLockError::Error(e)) => return Err(e.into()),
            }
            let mut left = String::new();
            file.read_to_string(&mut left)?;
            remove(&left);
            file.set_len(0)?;
            file.seek(SeekFrom::Start(0))?;
            return Ok(Self { number, file: Mutex::new(file) });
        }
        anyhow::bail!("all {SLOTS} slots in {} are in use by other runs", dir.display())
    }
    fn record(&self, line: &str) {
        let mut file = crate::lock(&self.file);
        // A lost line only means that a later run cannot clean it up.
        let _ = file.write_all(format!("{line}\n").as_bytes());
    }
    pub(crate) fn namespace(&self, name: &str) {
        self.record(&format!("netns {name}"));
    }
    pub(crate) fn link(&self, name: &str) {
        self.record(&format!("link {name}"));
    }
    pub(crate) fn cgroup(&self, path: &Path) {
        self.record(&format!("cgroup {}", path.display()));
    }
    pub fn process(&self, pid: u32) {
        if let Some(start) = start_time(pid) {
            self.record(&format!("pid {pid} {start}"));
        }
    }
}

impl Drop for Slot {
    /// Removes all recorded resources, including on panic.
    fn drop(&mut self) {
        let mut file = crate::lock(&self.file);
        let mut left = String::new();
        if file.seek(SeekFrom::Start(0)).is_ok() && file.read_to_string(&mut left).is_ok() {
            remove(&left);
            let _ = file.set_len(0);
        }
    }
}

/// Directory of slots, shared by all runs of this user.
pub fn home() -> PathBuf {
    let shared = Path::new("/run/tidegate-stage");
    if nix::unistd::geteuid().is_root() {
        return shared.to_path_buf();
    }
    std::env::temp_dir().join(format!("tidegate-stage-{}", nix::unistd::geteuid()))
}

/// Removes the resources listed in a slot's file: processes first, then their cgroups and networks.
fn remove(record: &str) {
    let entries = || record.lines().filter_map(|line| line.split_once(' '));
    for (pid, start) in entries().filter(|(kind, _)| *kind == "pid").filter_map(|(_, rest)| rest.split_once(' ')) {
        // The pid may have been reused, so compare start times.
        if let Ok(pid) = pid.parse::<u32>()
            && start_time(pid).as_deref() == Some(start)
            && let Ok(raw) = i32::try_from(pid)
        {
            let _ = kill(Pid::from_raw(raw), Signal::SIGKILL);
        }
    }
    entries().filter(|(kind, _)| *kind == "cgroup").for_each(|(_, path)| remove_cgroup(Path::new(path)));
    for (kind, name) in entries().filter(|(kind, _)| matches!(*kind, "netns" | "link")) {
        let _ = Command::new("ip").args([kind, "del", name]).stdout(Stdio::null()).stderr(Stdio::null()).status();
    }
}

/// Removes a cgroup and those below it. That fails until their killed processes have exited, so it is retried.
fn remove_cgroup(path: &Path) {
    fn remove_tree(path: &Path) {
        let children = std::fs::read_dir(path).into_iter().flatten().flatten().map(|entry| entry.path());
        children.filter(|child| child.is_dir()).for_each(|child| remove_tree(&child));
        let _ = std::fs::remove_dir(path);
    }
    let begun = Instant::now();
    while path.exists() && begun.elapsed() < Duration::from_secs(5) {
        remove_tree(path);
        std::thread::yield_now();
    }
}

/// Field 22 of `/proc/PID/stat`. Together with the pid it identifies a process uniquely.
fn start_time(pid: u32) -> Option<String> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // The parenthesised name may contain spaces.
    let (_, rest) = stat.rsplit_once(')')?;
    rest.split_whitespace().nth(19).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn taking_a_slot_locks_it_and_removes_leftovers() {
        let dir = tempfile::tempdir().expect("dir");
        let mut sleeper = Command::new("sleep").arg("60").spawn().expect("sleep");
        let start = start_time(sleeper.id()).expect("start");
        std::fs::write(dir.path().join("slot-0"), format!("pid {} {start}\n", sleeper.id())).expect("write");
        let first = Slot::take(dir.path()).expect("first");
        assert_eq!(first.number, 0);
        assert!(!sleeper.wait().expect("wait").success(), "a killed run's process is killed");
        assert_eq!(Slot::take(dir.path()).expect("second").number, 1, "slot 0 is held");
    }
    #[test]
    fn reused_pid_is_not_killed() {
        let mut sleeper = Command::new("sleep").arg("60").spawn().expect("sleep");
        remove(&format!("pid {} 1\n", sleeper.id()));
        assert!(sleeper.try_wait().expect("alive").is_none());
        sleeper.kill().expect("kill");
        sleeper.wait().expect("wait");
    }
}
