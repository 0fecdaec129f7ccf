//! Rollout rows, one per submitted configuration. They form the history and allow rolling back to an earlier one.

use crate::record::blob::BlobHash;
use crate::record::codec::{RecordError, Wire, hash, record};
use crate::record::scalars::{revision, stage, stage_out};
use tidegate_domain::{Principal, Revision, RolloutStage, Wall};
use tidegate_proto::record as w;

/// One configuration's rollout, in progress or finished.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rollout {
    /// Increases with every rollout.
    pub id: u64,
    /// When it was sent.
    pub at: Wall,
    /// The submitter.
    pub by: Principal,
    /// The submitter's reason.
    pub reason: String,
    /// The previous fleet revision. Zeros for the first.
    pub from: Revision,
    /// The new fleet revision.
    pub to: Revision,
    /// Root of its documents.
    pub documents: BlobHash,
    /// Human-readable list of changes.
    pub changes: Vec<String>,
    /// The canary edge. Empty if all edges got the configuration at once.
    pub edge: String,
    /// Its client group.
    pub group: String,
    /// The decision that made the canary's plan, or 0 if there was no canary.
    pub decision: u64,
    /// Journal sequence of that decision.
    pub sequence: u64,
    /// Root of that plan, encoded as a committed one.
    pub plan: Option<BlobHash>,
    pub stage: RolloutStage,
    /// Human-readable reason for the current stage.
    pub why: String,
    /// When it was promoted or rolled back.
    pub ended: Option<Wall>,
}

record! {
    encode_rollout, decode_rollout, Rollout, Rollout, "rollout";
}

impl Wire for Rollout {
    type Msg = w::Rollout;
    fn to_wire(&self) -> w::Rollout {
        let Self { id, at, by, reason, from, to, documents, changes, edge, group, .. } = self;
        let Self { decision, sequence, plan, stage, why, ended, .. } = self;
        w::Rollout {
            id: *id,
            at: at.0,
            by: by.0.clone(),
            reason: reason.clone(),
            from: from.0.to_vec(),
            to: to.0.to_vec(),
            documents: documents.0.to_vec(),
            changes: changes.clone(),
            edge: edge.clone(),
            group: group.clone(),
            sequence: *sequence,
            decision: *decision,
            plan: plan.map(|p| p.0.to_vec()),
            stage: stage_out(*stage),
            why: why.clone(),
            ended: ended.map(|e| e.0),
        }
    }
    fn from_wire(msg: w::Rollout) -> Result<Self, RecordError> {
        let w::Rollout {
            id,
            at,
            by,
            reason,
            from,
            to,
            documents,
            changes,
            edge,
            group,
            decision,
            sequence,
            plan,
            stage: number,
            why,
            ended,
        } = msg;
        Ok(Self {
            id,
            at: Wall(at),
            by: Principal(by),
            reason,
            from: revision("rollout.from", &from)?,
            to: revision("rollout.to", &to)?,
            documents: BlobHash(hash("rollout.documents", &documents)?),
            changes,
            edge,
            group,
            decision,
            sequence,
            plan: plan.map(|p| hash("rollout.plan", &p).map(BlobHash)).transpose()?,
            stage: stage("rollout.stage", number)?,
            why,
            ended: ended.map(Wall),
        })
    }
}
