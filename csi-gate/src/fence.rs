//! Stops the writers whose lease has ended. The watchdog and the proxy both run this.
//!
//! It kills the pod's processes, and *covers* the volume: an empty, read-only directory is mounted over it, so that the
//! containers which the kubelet restarts cannot write to it.

use crate::pod::{self, Target};
use crate::state::{Phase, State, StateDir, now};
use nix::errno::Errno;
use nix::sys::signal::{Signal, kill};
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::io;
use std::time::Duration;

/// A tenth of the time between a deadline and the end of its lease.
pub(crate) const TICK: Duration = Duration::from_millis(50);

#[derive(Debug)]
pub(crate) struct Fence {
    directory: StateDir,
    /// Covered mounts whose pod has since been seen without a process. Later containers get only the cover.
    sealed: BTreeSet<Target>,
    /// The errors of this pass.
    errors: BTreeSet<String>,
    /// The errors of the previous pass.
    logged: BTreeSet<String>,
}

/// A mount that must stop, and whose pod may still have processes.
struct StoppingMount<'a> {
    target: &'a Target,
    phase: Phase,
    /// No new container can get the volume, because it is covered or not published.
    cannot_restart: bool,
}

impl Fence {
    pub(crate) fn new(directory: StateDir) -> Self {
        Self { directory, sealed: BTreeSet::new(), errors: BTreeSet::new(), logged: BTreeSet::new() }
    }

    /// Logs an error, unless it also occurred in the previous pass.
    pub(crate) fn check<T>(&mut self, action: &str, result: Result<T, impl std::fmt::Display>) -> Option<T> {
        let error = match result {
            Ok(value) => return Some(value),
            Err(error) => format!("cannot {action}: {error:#}"),
        };
        if !self.logged.contains(&error) {
            tracing::error!("{error}");
        }
        self.errors.insert(error);
        None
    }

    /// Covers and kills. Returns the mounts that must stop and can no longer be written.
    pub(crate) fn enforce(&mut self, state: &State) -> BTreeSet<Target> {
        self.logged = std::mem::take(&mut self.errors);
        let now = now();
        let sealed = std::mem::take(&mut self.sealed);
        let mut pending = Vec::new();
        for (target, mount) in state.mounts.iter().filter(|(_, mount)| state.must_stop(mount, now)) {
            if mount.phase != Phase::Published {
                pending.push(StoppingMount { target, phase: mount.phase, cannot_restart: true });
                continue;
            }
            // `Some(true)` if this pass added a cover, `Some(false)` if all was covered already, `None` on failure.
            let covered = self.check(&format!("cover {}", target.path().display()), target.cover(&self.directory.0));
            if covered == Some(true) {
                tracing::warn!(path = %target.path().display(), session = mount.session, "lease ended; volume covered");
            }
            if covered == Some(false) && sealed.contains(target) {
                self.sealed.insert(target.clone());
            } else {
                pending.push(StoppingMount { target, phase: mount.phase, cannot_restart: covered.is_some() });
            }
        }
        let uids: Vec<_> = pending.iter().map(|mount| mount.target.pod_uid()).collect();
        let running = self.check("kill a pod's processes", kill_pods(&uids));
        let mut stopped = self.sealed.clone();
        for StoppingMount { target, phase, cannot_restart } in pending {
            let has_no_process = running.as_ref().is_some_and(|uids| !uids.contains(target.pod_uid()));
            if cannot_restart && has_no_process {
                stopped.insert(target.clone());
                if phase == Phase::Published {
                    self.sealed.insert(target.clone());
                }
            }
        }
        stopped
    }
}

/// Sends SIGKILL to every process of these pods, and returns the pods that had any.
fn kill_pods<'a>(uids: &[&'a str]) -> io::Result<BTreeSet<&'a str>> {
    let processes = pod::processes(uids)?;
    // Signal all of them before looking at errors. `ESRCH` only means that a process has already exited.
    let results: Vec<_> = processes.iter().map(|(pid, _)| kill(*pid, Signal::SIGKILL)).collect();
    match results.into_iter().filter_map(Result::err).find(|error| *error != Errno::ESRCH) {
        Some(error) => Err(error.into()),
        None => Ok(processes.into_iter().map(|(_, uid)| uid).collect()),
    }
}

/// Uncovers a mount that may be written again, and kills the containers that have started on the cover.
pub(crate) fn restore(target: &Target) -> io::Result<()> {
    if target.is_covered() {
        target.uncover()?;
        tracing::info!(path = %target.path().display(), "volume uncovered; restarting its pod's containers");
        kill_pods(&[target.pod_uid()])?;
    }
    Ok(())
}

/// The watchdog. If the state becomes unreadable, it enforces the last one that it read.
pub(crate) async fn watch(directory: StateDir) -> Infallible {
    let mut fence = Fence::new(directory.clone());
    let mut state = State::default();
    loop {
        if let Some(loaded) = fence.check("load the state", directory.load()) {
            state = loaded;
            fence.check("write the heartbeat", directory.write_heartbeat());
        }
        fence.enforce(&state);
        tokio::time::sleep(TICK).await;
    }
}
