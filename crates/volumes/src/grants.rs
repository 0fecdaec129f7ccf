//! Grants and releases the leases of a record, and finds out whether a witness is sealed.

use crate::facts::Facts;
use crate::fence::{LeaseError, UNKNOWN_SESSIONS, node_of};
use crate::record::VolumeRecord;
use tidegate_proto::v1::{LeaseGrant, LeaseRequest};

impl VolumeRecord {
    /// Grants a lease (rules 2 and 3). Also returns the next record, if it changes. That must be stored before the
    /// grant is sent, or a fence could be proven without waiting for this session.
    pub fn renew(&self, incarnation: u64, request: &LeaseRequest) -> Result<(LeaseGrant, Option<Self>), LeaseError> {
        let LeaseRequest { cluster, workload, epoch, session, unprotected, witness_version } = request;
        if incarnation != self.incarnation {
            let why = format!("the store was restored, and not every cluster of {workload} has reported yet");
            return Err(LeaseError::Unavailable(why));
        }
        if *cluster != self.holder {
            return Err(LeaseError::Denied(format!("cluster {} holds the volumes of {workload}", self.holder)));
        }
        if *epoch != self.epoch || self.holder_epoch != self.epoch {
            let why = format!("epoch {epoch} of {workload} may not be written; the current epoch is {}", self.epoch);
            return Err(LeaseError::Denied(why));
        }
        // An `unprotected` node has a volume mounted that no deadline covers yet. If this answer is lost, it never gets
        // one, and waiting out its lease would prove nothing. So its session is recorded only at a later request, which
        // shows that the answer arrived.
        let mut fence = self.fence.clone();
        if !unprotected {
            fence.admit(session, *witness_version);
        }
        let witnesses = fence.witnesses.clone().into_iter().collect();
        let grant = LeaseGrant { lease_ms: fence.lease_ms, witnesses, witness_version: fence.witness_version };
        let changed = (fence != self.fence).then(|| Self { fence, ..self.clone() });
        Ok((grant, changed))
    }

    /// The record without this session, or `None` if it has no such session.
    #[must_use]
    pub fn release(&self, request: &LeaseRequest) -> Option<Self> {
        let is_own = request.cluster == self.holder && request.session != UNKNOWN_SESSIONS;
        if !is_own || !self.fence.sessions.contains(&request.session) {
            return None;
        }
        let mut next = self.clone();
        next.fence.sessions.remove(&request.session);
        next.fence.outdated.remove(&request.session);
        next.fence.released.insert(node_of(&request.session).to_owned());
        Some(next)
    }

    /// Whether no lease of an earlier epoch can be extended any more: a witness that counts has stored the current
    /// epoch, or the leases have no witnesses.
    pub(crate) fn is_sealed(&self, facts: &Facts) -> bool {
        let is_sealed = |name: &String| facts.report(name).is_some_and(|(_, report)| report.epoch >= self.epoch);
        self.fence.counted.is_empty() || self.fence.counted.iter().any(is_sealed)
    }
}
