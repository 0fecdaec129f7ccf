//! Admits the calls that mount a volume, and keeps the record of mounts current.

use crate::csi::{self, Capability};
use crate::driver::Driver;
use crate::fence::{self, Fence};
use crate::pod::{self, Target};
use crate::state::{Mount, Phase, State, StateDir, Token, now};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use std::{fs, io};
use tidegate_domain::{Millis, Mono};
use tidegate_kubernetes::{VolumeIndex, VolumeMarks};
use tokio::sync::watch;
use tokio::task::{block_in_place, spawn_blocking};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tonic::Status;

/// How long a call waits for a lease.
const LEASE_WAIT: Duration = Duration::from_secs(4);
/// How long a session is kept for a publish that has not arrived.
const HOLD: Millis = Millis(5000);
const FLUSH_TIMEOUT: Duration = Duration::from_secs(30);
const CLASSIFY_EVERY: Duration = Duration::from_millis(250);

#[derive(Debug)]
pub(crate) struct Gate {
    pub(crate) node: String,
    pub(crate) directory: StateDir,
    pub(crate) index: VolumeIndex,
    /// Changed only by [`Self::update`].
    pub(crate) state: watch::Sender<State>,
    pub(crate) refusals: AtomicU64,
}

fn token(marks: VolumeMarks) -> Option<Token> {
    let VolumeMarks::Managed { workload, epoch } = marks else { return None };
    Some(Token { workload, epoch })
}

fn refusal(token: &Token, reason: &str) -> Status {
    Status::failed_precondition(format!("csi-gate: {} in epoch {}: {reason}", token.workload, token.epoch))
}

fn record(state: &mut State, target: &Target, volume_id: &str, phase: Phase) {
    let new = Mount { volume_id: volume_id.to_owned(), phase, classified: false, token: None, session: None };
    let mount = state.mounts.entry(target.clone()).or_insert(new);
    if mount.phase != Phase::Published {
        mount.phase = phase;
    }
}

impl Gate {
    /// Changes the state. The watchdog reads it from disk, so the change is discarded if it cannot be saved there.
    pub(crate) fn update<T>(&self, change: impl FnOnce(&mut State) -> T) -> Result<T, Status> {
        let mut result = Err(Status::unavailable(""));
        self.state.send_if_modified(|state| {
            let mut next = state.clone();
            result = Ok(change(&mut next));
            next.settle(now());
            if next == *state {
                return false;
            }
            if let Err(error) = self.directory.save(&next) {
                result = Err(Status::unavailable(format!("csi-gate: cannot write to --state-dir: {error}")));
                return false;
            }
            *state = next;
            true
        });
        result
    }

    /// The token of a volume's claim, or `None` if it is unmanaged. Fails if that cannot be told, because a
    /// managed volume must never be mounted without a lease.
    async fn look_up(&self, volume_id: &str) -> Result<Option<Token>, Status> {
        if csi::is_inline(volume_id) && self.index.cached(volume_id) == VolumeMarks::Unclaimed {
            return Ok(None);
        }
        let read = self.index.read(volume_id).await;
        let state = self.state.borrow();
        let recorded = state.mounts.values().find(|mount| mount.classified && mount.volume_id == volume_id);
        let recorded_token = recorded.and_then(|mount| mount.token.clone());
        let error = match read {
            Ok(VolumeMarks::Unclaimed) => return Ok(recorded_token),
            Ok(marks) => return Ok(token(marks)),
            Err(error) => error,
        };
        // The API did not answer. The volume is managed if an earlier mount or the watch shows it to be.
        if recorded_token.is_some() {
            return Ok(recorded_token);
        }
        match self.index.cached(volume_id) {
            VolumeMarks::Unclaimed if recorded.is_none() => Err(Status::unavailable(format!(
                "csi-gate: unknown whether the volume is managed: {error}. Check the API server and csi-gate's ClusterRole"
            ))),
            marks => Ok(token(marks)),
        }
    }

    /// Decides a stage, or a publish at `path`. Returns the mount that it has recorded.
    pub(crate) async fn admit(
        &self,
        volume_id: &str,
        capability: Option<Capability>,
        path: Option<String>,
    ) -> Result<Option<Target>, Status> {
        let block = capability.is_some_and(|capability| capability.block.is_some());
        self.decide(volume_id, block, path.map(Target::try_from).transpose()).await.inspect_err(|status| {
            self.refusals.fetch_add(1, Ordering::Relaxed);
            tracing::warn!(volume_id, reason = status.message(), "mount refused");
        })
    }

    async fn decide(
        &self,
        volume_id: &str,
        block: bool,
        target: Result<Option<Target>, String>,
    ) -> Result<Option<Target>, Status> {
        let token = self.look_up(volume_id).await?;
        let mounted = matches!(&target, Ok(Some(target)) if target.is_mounted());
        let add = |state: &mut State| {
            if let Ok(Some(target)) = &target {
                record(state, target, volume_id, if mounted { Phase::Published } else { Phase::Publishing });
                state.classify(target, token.clone(), &self.node);
            }
        };
        let Some(token) = &token else {
            // An unmanaged volume passes even if it cannot be recorded.
            let is_recorded = self.update(add).is_ok();
            return Ok(if is_recorded { target.ok().flatten() } else { None });
        };
        let problem = match &target {
            _ if block => "a managed volume cannot be a block device: use `volumeMode: Filesystem`",
            Err(error) => error,
            Ok(Some(target)) if !target.directory().exists() => {
                "the pod's directory is not visible: mount the kubelet's directory at the same path in csi-gate"
            }
            _ if !self.directory.watchdog_is_alive() => {
                "no watchdog is running: start `csi-gate watchdog` with the same --state-dir"
            }
            _ => return self.with_lease(token, add).await.map(|()| target.clone().ok().flatten()),
        };
        Err(refusal(token, problem))
    }

    /// Waits for a valid lease, and applies `change` while it is valid.
    async fn with_lease(&self, token: &Token, change: impl Fn(&mut State)) -> Result<(), Status> {
        let deadline = Instant::now() + LEASE_WAIT;
        let mut changes = self.state.subscribe();
        loop {
            let (id, valid) = self.update(|state| {
                let id = state.open(token, &self.node);
                let valid = match state.sessions.get_mut(&id) {
                    Some(session) => {
                        session.held_until = now() + HOLD;
                        session.is_valid(now())
                    }
                    None => false,
                };
                if valid {
                    change(state);
                }
                (id, valid)
            })?;
            if valid {
                return Ok(());
            }
            let decided = |state: &State| state.sessions.get(&id).is_none_or(|s| s.ended || s.is_valid(now()));
            let timed_out = timeout_at(deadline, changes.wait_for(decided)).await.is_err();
            let session = self.state.borrow().sessions.get(&id).cloned().unwrap_or_default();
            if let Some(denial) = session.denial {
                return Err(refusal(token, &format!("the lease is denied: {denial}. See `tidegate volumes`")));
            }
            if timed_out {
                return Err(refusal(token, &format!("no server grants a lease; check --server. {}", session.error)));
            }
        }
    }

    /// Records the driver's answer to a publish. An error replaces that answer.
    pub(crate) fn published(&self, target: &Target, succeeded: bool) -> Result<(), Status> {
        let managed = self.state.borrow().mounts.get(target).is_none_or(|mount| mount.token.is_some());
        let expired = self.update(|state| {
            match state.mounts.get_mut(target) {
                Some(mount) if succeeded => mount.phase = Phase::Published,
                Some(mount) if mount.phase == Phase::Publishing => mount.phase = Phase::Unpublished,
                _ => {}
            }
            state.mounts.get(target).is_none_or(|mount| state.must_stop(mount, now()))
        });
        if managed && succeeded && expired? {
            // After this code the kubelet assumes that the volume may be mounted, and unpublishes it eventually.
            return Err(Status::unavailable("csi-gate: the lease ended while the driver mounted the volume"));
        }
        Ok(())
    }

    /// Prepares an unpublish, which is forwarded whatever happens here.
    pub(crate) async fn unpublishing(&self, target: &Target) {
        self.leave(target, Phase::Unpublishing);
        let session = self.state.borrow().mounts.get(target).and_then(|mount| mount.session.clone());
        if let Some(id) = session {
            // The final backup may follow the release at once, before the unstage writes out the page cache.
            let path = target.path().to_owned();
            let flush = spawn_blocking(move || io::Result::Ok(nix::unistd::syncfs(fs::File::open(path)?)?));
            let result = timeout(FLUSH_TIMEOUT, flush).await;
            if !matches!(result, Ok(Ok(Ok(())))) {
                tracing::warn!(path = %target.path().display(), ?result, "cannot flush the volume");
                let _ = self.update(|state| state.sessions.get_mut(&id).map(|session| session.unflushed = true));
            }
        }
    }

    pub(crate) fn unpublished(&self, target: &Target) {
        self.leave(target, Phase::Unpublished);
    }

    fn leave(&self, target: &Target, phase: Phase) {
        let saved = self.update(|state| {
            let Some(mount) = state.mounts.get_mut(target) else { return };
            mount.phase = phase;
            if let Some(session) = mount.session.as_ref().and_then(|id| state.sessions.get_mut(id)) {
                session.held_until = Mono(0);
            }
        });
        if let Err(error) = saved.map_err(io::Error::other).and(target.uncover()) {
            tracing::error!(path = %target.path().display(), %error, "cannot prepare the unpublish");
        }
    }

    /// Enforces deadlines beside the watchdog, and does what only the proxy may: uncover, and forget mounts.
    pub(crate) async fn enforce(self: Arc<Self>) {
        let mut fence = Fence::new(self.directory.clone());
        let mut changes = self.state.subscribe();
        loop {
            let state = changes.borrow_and_update().clone();
            block_in_place(|| self.enforce_once(&mut fence, &state));
            let _ = timeout(fence::TICK, changes.changed()).await;
        }
    }

    fn enforce_once(&self, fence: &mut Fence, seen: &State) {
        let stopped = fence.enforce(seen);
        let mut gone = Vec::new();
        for (target, mount) in &seen.mounts {
            if mount.phase == Phase::Unpublished || matches!(target.directory().try_exists(), Ok(false)) {
                gone.push(target);
            } else if mount.phase == Phase::Published && seen.may_write(mount, now()) {
                fence.check(&format!("uncover {}", target.path().display()), fence::restore(target));
            }
        }
        let uids: Vec<_> = gone.iter().filter(|t| seen.mounts[**t].session.is_some()).map(|t| t.pod_uid()).collect();
        let running = fence.check("list a pod's processes", pod::processes(&uids));
        // A container keeps its own copy of a mount, so the mount is forgotten only once its pod has no process.
        gone.retain(|target| {
            running.as_ref().is_some_and(|found| found.iter().all(|(_, uid)| *uid != target.pod_uid()))
        });
        // The findings above are about `seen`, and do not hold for a mount that a call has changed since.
        let is_unchanged = |target: &Target, mount: &Mount| seen.mounts.get(target) == Some(mount);
        let saved = self.update(|state| {
            state.mounts.retain(|target, mount| !(gone.contains(&target) && is_unchanged(target, mount)));
            for (id, session) in &mut state.sessions {
                let mut mounts = state.mounts.iter().filter(|(_, mount)| mount.session.as_ref() == Some(id));
                let ended = seen.sessions.get(id).is_some_and(|session| session.ended);
                session.stopped |=
                    ended && mounts.all(|(target, mount)| stopped.contains(target) && is_unchanged(target, mount));
            }
        });
        fence.check("save the state", saved);
    }

    /// Follows the marks of mounted claims. The watch may lag, so it only prompts a read from the API.
    pub(crate) async fn classify(self: Arc<Self>) {
        loop {
            sleep(CLASSIFY_EVERY).await;
            let mounts = self.state.borrow().mounts.clone();
            for (target, mount) in mounts {
                let cached = self.index.cached(&mount.volume_id);
                if cached == VolumeMarks::Unclaimed || (mount.classified && token(cached) == mount.token) {
                    continue;
                }
                let read = self.index.read(&mount.volume_id).await;
                let Ok(marks @ (VolumeMarks::Unmanaged | VolumeMarks::Managed { .. })) = read else { continue };
                let token = token(marks);
                if mount.classified && token == mount.token {
                    continue;
                }
                tracing::info!(path = %target.path().display(), ?token, "mounted claim classified");
                // A failure is retried in the next round, and so is a mount that a publish has changed meanwhile.
                let _ = self.update(|state| {
                    if state.mounts.get(&target) == Some(&mount) {
                        state.classify(&target, token, &self.node);
                    }
                });
            }
        }
    }

    /// Records the driver's mounts that are older than the state.
    pub(crate) async fn discover(self: Arc<Self>, driver: Driver, kubelet: PathBuf) {
        let add = |state: &mut State, name: &str| {
            for (target, volume_id) in kubelet_volumes(&kubelet, name) {
                if !state.mounts.contains_key(&target) && target.is_mounted() {
                    record(state, &target, &volume_id, Phase::Published);
                }
            }
        };
        loop {
            if let Some(name) = driver.name().await {
                let saved = self.update(|state| add(state, &name));
                if saved.is_ok() {
                    return;
                }
            }
            sleep(CLASSIFY_EVERY).await;
        }
    }
}

/// The target paths and volume IDs that the kubelet has noted for a driver.
fn kubelet_volumes(kubelet: &Path, driver: &str) -> Vec<(Target, String)> {
    let list = |path: PathBuf| fs::read_dir(path).into_iter().flatten().flatten().map(|entry| entry.path());
    let volume = |directory: PathBuf| {
        let bytes = fs::read(directory.join(pod::VOLUME_DATA)).ok()?;
        let data: serde_json::Value = serde_json::from_slice(&bytes).ok()?;
        let path = directory.join("mount").to_str()?.to_owned();
        let target = Target::try_from(path).ok()?;
        let volume_id = data["volumeHandle"].as_str()?.to_owned();
        (data["driverName"] == driver).then_some((target, volume_id))
    };
    list(kubelet.join("pods")).flat_map(|pod| list(pod.join("volumes/kubernetes.io~csi"))).filter_map(volume).collect()
}
