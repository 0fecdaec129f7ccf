//! The leases that nodes may hold, and the proof that they have all ended.

use crate::facts::Facts;
use crate::record::VolumeRecord;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::{LeaseTimes, Millis};
use tidegate_proto::v1::{LeaseGrant, LeaseRequest};

/// Represents sessions whose names are not known. Nobody releases it, so only waiting proves the fence.
pub(crate) const UNKNOWN_SESSIONS: &str = "*";
/// Beyond this many, sessions are replaced by [`UNKNOWN_SESSIONS`].
const SESSIONS_MAX: usize = 256;

/// Everything under which the holder's nodes may be writing. It is reset only with another holder.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub struct Fence {
    /// The sessions that were granted a lease and have not been released, as `NODE/ID`.
    pub sessions: BTreeSet<String>,
    /// The duration of new leases.
    pub lease_ms: u64,
    /// The longest duration that was ever granted.
    pub longest_ms: u64,
    /// The witnesses of new leases, with their URLs.
    pub witnesses: BTreeMap<String, String>,
    /// Rises whenever `witnesses` changes.
    pub witness_version: u64,
    /// The sessions that have not yet reported `witness_version`.
    pub outdated: BTreeSet<String>,
    /// The witnesses of every lease that had any. Sealing one of them ends all confirmations.
    pub counted: BTreeSet<String>,
    /// Nodes that ran a pod without a session, and so may write whatever the leases say.
    pub unfenced: Vec<String>,
    /// Nodes that have released a session, until they have no pod. The API lists a fenced pod as running.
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

fn node_of(session: &str) -> &str {
    session.split('/').next().unwrap_or(session)
}

impl Fence {
    /// Follows the configuration, as far as earlier leases can still be fenced (rule 6).
    pub(crate) fn configure(&mut self, facts: &Facts, holder: &str) {
        self.lease_ms = facts.settings.lease.0;
        self.longest_ms = self.longest_ms.max(self.lease_ms);
        if self.outdated.is_empty() {
            self.counted = self.witnesses.keys().cloned().collect();
        }
        let mut wanted = facts.witnesses(holder);
        if !wanted.keys().any(|name| self.counted.contains(name)) {
            // The old witnesses stay until a new one counts.
            wanted.extend(self.witnesses.clone().into_iter().filter(|(name, _)| self.counted.contains(name)));
        }
        if wanted != self.witnesses {
            let counts = |name: &&String| self.counted.is_empty() || self.counted.contains(*name);
            self.counted = wanted.keys().filter(counts).cloned().collect();
            (self.witnesses, self.outdated) = (wanted, self.sessions.clone());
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
    fn admit(&mut self, session: &str, witness_version: u64) {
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

impl VolumeRecord {
    /// Grants a lease (rules 2 and 3). Also returns the record that must be stored first, if it changes.
    pub fn renew(&self, incarnation: u64, request: &LeaseRequest) -> Result<(LeaseGrant, Option<Self>), LeaseError> {
        let LeaseRequest { cluster, workload, epoch, session, unprotected, witness_version } = request;
        if incarnation != self.incarnation {
            let why = format!("the store was restored, and not every cluster of {workload} has reported yet");
            return Err(LeaseError::Unavailable(why));
        }
        let why = if *cluster != self.holder {
            format!("cluster {} holds the volumes of {workload}", self.holder)
        } else if *epoch != self.epoch || self.holder_epoch != self.epoch {
            format!("epoch {epoch} of {workload} may not be written; the current epoch is {}", self.epoch)
        } else {
            // The node may never get this answer, and then has no deadline.
            let mut fence = self.fence.clone();
            if !unprotected {
                fence.admit(session, *witness_version);
            }
            let witnesses = fence.witnesses.clone().into_iter().collect();
            let grant = LeaseGrant { lease_ms: fence.lease_ms, witnesses, witness_version: fence.witness_version };
            return Ok((grant, (fence != self.fence).then(|| Self { fence, ..self.clone() })));
        };
        Err(LeaseError::Denied(why))
    }

    /// The record without this session, or `None` if it has no such session.
    #[must_use]
    pub fn release(&self, request: &LeaseRequest) -> Option<Self> {
        let mut next = self.clone();
        let is_own = request.cluster == self.holder && request.session != UNKNOWN_SESSIONS;
        next.fence.outdated.remove(&request.session);
        next.fence.released.insert(node_of(&request.session).to_owned());
        (is_own && next.fence.sessions.remove(&request.session)).then_some(next)
    }

    /// Whether no lease of an earlier epoch can be extended any more.
    pub(crate) fn is_sealed(&self, facts: &Facts) -> bool {
        let is_sealed = |name: &String| facts.report(name).is_some_and(|(_, report)| report.epoch >= self.epoch);
        self.fence.counted.is_empty() || self.fence.counted.iter().any(is_sealed)
    }
}
