//! The node's sessions and mounts, and the directory through which the proxy and the watchdog share them.

use crate::pod::Target;
use anyhow::Context;
use nix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;
use std::{fs, io};
use tidegate_domain::{Millis, Mono};
use tidegate_volumes::NodeLease;

const HEARTBEAT_AGE_MAX: Millis = Millis(2000);

/// Reads `CLOCK_BOOTTIME`, which all processes on a node share. If that fails, every lease counts as expired.
pub(crate) fn now() -> Mono {
    match clock_gettime(ClockId::CLOCK_BOOTTIME) {
        Ok(time) => Mono(Duration::from(time).as_nanos() as u64),
        // Later than every deadline, but small enough that durations can be added to it.
        Err(_) => Mono(u64::MAX / 2),
    }
}

/// The fencing token of a managed claim.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Token {
    pub(crate) workload: String,
    pub(crate) epoch: u64,
}

/// This node's lease for one token, from its first request until its release.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Session {
    pub(crate) token: Token,
    /// When the last granted or confirmed request was sent. `None` before the first grant.
    pub(crate) renewed_ns: Option<u64>,
    pub(crate) lease_ms: u64,
    /// URLs by cluster name.
    pub(crate) witnesses: BTreeMap<String, String>,
    pub(crate) witness_version: u64,
    /// Final: the session is never renewed again, and its writers must stop.
    pub(crate) ended: bool,
    /// A server's reason, if it ended the session.
    pub(crate) denial: Option<String>,
    /// The session has ended, and nothing can write under it.
    pub(crate) stopped: bool,
    /// The page cache may hold its writes, because it ended with a volume mounted or a flush failed.
    pub(crate) unflushed: bool,
    pub(crate) released: bool,
    /// A session without mounts normally ends, but not before this time. It is needed earlier than its first mount:
    /// while a CSI call waits for the lease, and between the kubelet's calls to stage a volume and to publish it.
    #[serde(skip)]
    pub(crate) held_until: Mono,
    /// Why the last renewal failed.
    #[serde(skip)]
    pub(crate) error: String,
}

impl Session {
    pub(crate) fn lease(&self) -> NodeLease {
        let mut lease = NodeLease::default();
        if let Some(sent) = self.renewed_ns {
            lease.grant(Mono(sent), Millis(self.lease_ms));
        }
        lease
    }

    pub(crate) fn is_valid(&self, now: Mono) -> bool {
        !self.ended && self.lease().is_valid(now)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Phase {
    /// The kubelet has not seen a success, so it starts no container.
    Publishing,
    Published,
    /// The kubelet starts no container without publishing again.
    Unpublishing,
    /// Forgotten once the pod has no process, because a container keeps its own copy of the mount.
    Unpublished,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Mount {
    pub(crate) volume_id: String,
    pub(crate) phase: Phase,
    /// False for a discovered mount until its claim has been read.
    pub(crate) classified: bool,
    /// `None` if the claim is unmanaged.
    pub(crate) token: Option<Token>,
    /// The session under which it is written. After a change of token, this is the old one until the new one has a lease.
    pub(crate) session: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct State {
    boot_id: String,
    pub(crate) sessions: BTreeMap<String, Session>,
    pub(crate) mounts: BTreeMap<Target, Mount>,
}

impl State {
    fn session_of(&self, mount: &Mount) -> Option<&Session> {
        self.sessions.get(mount.session.as_ref()?)
    }

    /// A mount that became managed while in use has no deadline before its first grant.
    pub(crate) fn must_stop(&self, mount: &Mount, now: Mono) -> bool {
        let Some(session) = self.session_of(mount) else { return false };
        let has_deadline = session.renewed_ns.is_some();
        session.ended || (has_deadline && !session.is_valid(now))
    }

    /// A mount with a session needs its lease. One without may write once its claim has been read and found unmanaged.
    pub(crate) fn may_write(&self, mount: &Mount, now: Mono) -> bool {
        self.session_of(mount).map_or(mount.classified, |session| session.is_valid(now))
    }

    /// Returns the ID of the token's session, which is new if none is open.
    pub(crate) fn open(&mut self, token: &Token, node: &str) -> String {
        if let Some((id, _)) = self.sessions.iter().find(|(_, session)| !session.ended && session.token == *token) {
            return id.clone();
        }
        let id = format!("{node}/{:016x}", fastrand::u64(..));
        let mut session = Session { token: token.clone(), ..Session::default() };
        // Epoch 0 marks a claim that may not be written, so the session is denied without calling a server.
        if token.epoch == 0 {
            session.ended = true;
            session.released = true;
            session.denial = Some("this cluster does not hold the workload's volumes".to_owned());
        }
        self.sessions.insert(id.clone(), session);
        id
    }

    /// Applies the current token of a mount's claim.
    pub(crate) fn classify(&mut self, target: &Target, token: Option<Token>, node: &str) {
        let Some(mut mount) = self.mounts.remove(target) else { return };
        let session = token.as_ref().map(|token| self.open(token, node));
        // A mount that is still managed keeps its session, and so its deadline, until `settle` finds the new one valid.
        // One that has become unmanaged, and so has no token, loses its session at once.
        if session.is_none() || mount.session.is_none() {
            mount.session = session;
        }
        self.mounts.insert(target.clone(), Mount { classified: true, token, ..mount });
    }

    /// Moves mounts to the valid session of their token, and ends the sessions that nothing needs.
    pub(crate) fn settle(&mut self, now: Mono) {
        for (id, session) in self.sessions.iter_mut().filter(|(_, session)| session.is_valid(now)) {
            let mounts = self.mounts.values_mut().filter(|mount| mount.token.as_ref() == Some(&session.token));
            mounts.for_each(|mount| mount.session = Some(id.clone()));
        }
        self.sessions.retain(|id, session| {
            // A mount is written under this session.
            let used = self.mounts.values().any(|mount| mount.session.as_ref() == Some(id));
            // A mount has this session's token, and moves here once the lease is granted.
            let awaited = self.mounts.values().any(|mount| mount.token.as_ref() == Some(&session.token));
            let held = now < session.held_until;
            session.ended |= !(used || awaited || held);
            // An ended session has stopped once no mount is left under it. If one is left, the page cache may still
            // hold its writes.
            session.stopped |= session.ended && !used;
            session.unflushed |= session.ended && used;
            // Keep the session until it has been released and nothing refers to it.
            !session.released || used || held
        });
    }
}

/// `--state-dir`. It has no lock around the state, so that a frozen process cannot block the other.
#[derive(Debug, Clone)]
pub(crate) struct StateDir(pub(crate) PathBuf);

impl StateDir {
    pub(crate) fn create(path: PathBuf) -> anyhow::Result<Self> {
        fs::create_dir_all(&path).with_context(|| format!("--state-dir {}", path.display()))?;
        Ok(Self(path))
    }

    pub(crate) fn load(&self) -> anyhow::Result<State> {
        let path = self.0.join("state.json");
        let mut state = match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(State::default()),
            read => read.and_then(|bytes| Ok(serde_json::from_slice::<State>(&bytes)?)),
        }
        .with_context(|| format!("cannot read {}; drain the node, then delete this file", path.display()))?;
        let boot_id = fs::read_to_string("/proc/sys/kernel/random/boot_id").context("reading the boot ID")?;
        if state.boot_id != boot_id.trim() {
            // A reboot has stopped every writer and reset the clock.
            state.boot_id = boot_id.trim().to_owned();
            state.mounts.clear();
            state.sessions.values_mut().for_each(|session| session.ended = true);
        }
        Ok(state)
    }

    pub(crate) fn save(&self, state: &State) -> io::Result<()> {
        self.replace("state.json", &serde_json::to_vec(state)?)
    }

    /// Replaces a file atomically, without a sync: a lease renewal or the watchdog must not wait for the disk.
    fn replace(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        let temporary = self.0.join(format!("{name}.{}", std::process::id()));
        fs::write(&temporary, bytes)?;
        fs::rename(temporary, self.0.join(name))
    }

    pub(crate) fn write_heartbeat(&self) -> io::Result<()> {
        self.replace("heartbeat", now().0.to_string().as_bytes())
    }

    /// Notes that the kubelet has connected to the proxy. It does so when the socket is registered, and then not until
    /// it needs a volume, so a restarted proxy must be able to find this out.
    pub(crate) fn mark_registered(&self) -> io::Result<()> {
        if self.is_registered() { Ok(()) } else { self.replace("registered", b"") }
    }

    pub(crate) fn is_registered(&self) -> bool {
        self.0.join("registered").exists()
    }

    pub(crate) fn watchdog_is_alive(&self) -> bool {
        let written = fs::read_to_string(self.0.join("heartbeat")).ok().and_then(|text| text.parse().ok());
        written.is_some_and(|at| (Mono(at)..Mono(at) + HEARTBEAT_AGE_MAX).contains(&now()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn session_needs_a_flush_only_if_it_ends_with_a_mounted_volume() {
        let path = format!("/pods/{}/volumes/kubernetes.io~csi/data/mount", "a".repeat(32));
        let (target, mut state) = (Target::try_from(path).unwrap(), State::default());
        let mount =
            Mount { volume_id: "v".into(), phase: Phase::Published, classified: false, token: None, session: None };
        state.mounts.insert(target.clone(), mount);
        state.classify(&target, Some(Token { workload: "shop/db".into(), epoch: 1 }), "n1");
        let unflushed = |mut state: State| {
            state.sessions.values_mut().for_each(|session| session.ended = true);
            state.settle(now());
            state.sessions.values().all(|session| session.unflushed)
        };
        assert!(unflushed(state.clone()));
        state.mounts.clear();
        assert!(!unflushed(state));
    }
}
