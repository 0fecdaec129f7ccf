//! The leases that nodes may hold, and the proof that they have all ended.
//!
//! A server renews a node's lease. So that an outage of the servers does not stop the workload, a node that reaches
//! none may extend its lease if all of its witnesses confirm its epoch. To end such a lease, the coordinator raises the
//! epoch, which stops the servers, and waits until one witness is sealed: it has stored the new epoch, and confirms no
//! older one.
//!
//! Fencing by lease needs one of the two `csi-gate` processes. A frozen node that resumes may write for 50 ms, which no
//! other cluster sees.
//!
//! After a node crashes, the next planned move pauses for one more `lease`, and until then no new witness counts.

use crate::facts::Facts;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::{LeaseTimes, Millis};

/// Represents sessions whose names are not known. Nobody releases it, so only waiting proves the fence.
pub(crate) const UNKNOWN_SESSIONS: &str = "*";
/// A node that crashes never releases its session, so the set could grow without end. Beyond this many, sessions are
/// replaced by [`UNKNOWN_SESSIONS`].
const SESSIONS_MAX: usize = 256;

/// The sessions and witnesses under which the holder's nodes may be writing. It is reset only when the holder changes,
/// because until then nothing proves that old leases have ended.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub struct Fence {
    /// The sessions that were granted a lease and have not been released, as `NODE/ID`.
    pub sessions: BTreeSet<String>,
    /// The duration of new leases.
    pub lease_ms: u64,
    /// The longest duration that was ever granted. If the configuration shortens the lease, nodes may still hold a
    /// longer one, so the fence waits for this.
    pub longest_ms: u64,
    /// The witnesses of new leases, with their URLs.
    pub witnesses: BTreeMap<String, String>,
    /// Rises whenever `witnesses` changes.
    pub witness_version: u64,
    /// The sessions that have not yet reported `witness_version`, and so may still ask the earlier witnesses.
    pub outdated: BTreeSet<String>,
    /// The witnesses that are common to every lease that has any. A node needs all of its witnesses to confirm, so
    /// sealing one of these stops every node from extending its lease.
    pub counted: BTreeSet<String>,
    /// Nodes that ran a pod without a session, and so may write whatever the leases say.
    pub unfenced: Vec<String>,
    /// Nodes that have released a session, until they have no pod. The Kubernetes API still lists a fenced pod as
    /// running, so without this its node would count as unfenced.
    pub released: BTreeSet<String>,
}

/// Why no lease was granted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LeaseError {
    /// The node must stop the writer.
    #[error("{0}")]
    Denied(String),
    /// Nothing is known about the lease. Nothing was changed.
    #[error("{0}")]
    Unavailable(String),
}

pub(crate) fn node_of(session: &str) -> &str {
    session.split('/').next().unwrap_or(session)
}

impl Fence {
    /// Takes the lease's duration and the witnesses from the configuration (rule 6). A node may not have received a new
    /// list of witnesses, and sealing one that it never asks would not stop it. So a new witness counts only once no
    /// session is outdated.
    pub(crate) fn configure(&mut self, facts: &Facts, holder: &str) {
        self.lease_ms = facts.settings.lease.0;
        self.longest_ms = self.longest_ms.max(self.lease_ms);
        if self.outdated.is_empty() {
            self.counted = self.witnesses.keys().cloned().collect();
        }
        let mut wanted = facts.witnesses(holder);
        if !wanted.keys().any(|name| self.counted.contains(name)) {
            // None of the wanted witnesses counts yet. Dropping the old ones now would leave no witness that all leases
            // share, so they stay until a new one counts.
            wanted.extend(self.witnesses.clone().into_iter().filter(|(name, _)| self.counted.contains(name)));
        }
        if wanted != self.witnesses {
            let counts = |name: &&String| self.counted.is_empty() || self.counted.contains(*name);
            self.counted = wanted.keys().filter(counts).cloned().collect();
            self.witnesses = wanted;
            self.outdated = self.sessions.clone();
            self.witness_version += 1;
        }
    }

    /// Notes which of the nodes that run pods have had no session.
    pub(crate) fn observe(&mut self, writer_nodes: &[String]) {
        self.released.retain(|node| writer_nodes.contains(node));
        let has_gate = |node: &str| self.released.contains(node) || self.sessions.iter().any(|s| node_of(s) == node);
        self.unfenced = writer_nodes.iter().filter(|node| !has_gate(node)).cloned().collect();
    }

    /// Records a session that is being granted a lease, and the witnesses that it knows.
    pub(crate) fn admit(&mut self, session: &str, witness_version: u64) {
        let is_new = !self.sessions.contains(session);
        if is_new && self.sessions.len() >= SESSIONS_MAX {
            self.sessions = [UNKNOWN_SESSIONS.to_owned()].into();
            self.outdated = self.sessions.clone();
        }
        self.sessions.insert(session.to_owned());
        if witness_version == self.witness_version {
            self.outdated.remove(session);
        } else if is_new && witness_version > 0 {
            self.outdated.insert(session.to_owned());
        }
    }

    /// The time after which a lease that can be neither renewed nor confirmed has ended.
    #[must_use]
    pub fn wait(&self) -> Millis {
        LeaseTimes { lease: Millis(self.longest_ms), ..LeaseTimes::DEFAULT }.wait()
    }
}
