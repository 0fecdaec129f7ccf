//! Configurations that were sent: a row for each, which is their history and the way back to an earlier one.

use crate::record::blob::BlobHash;
use crate::record::codec::{RecordError, Wire, hash, record};
use crate::record::scalars::{revision, stage, stage_out};
use tidegate_domain::{Revision, RolloutStage, Subject, Wall};
use tidegate_proto::record as w;

/// One configuration on its way, or what came of it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rollout {
    /// Rises with every one.
    pub id: u64,
    /// When it was sent.
    pub at: Wall,
    /// Who sent it.
    pub by: Subject,
    /// Why.
    pub reason: String,
    /// The fleet that stood then; zeros before the first.
    pub from: Revision,
    /// Its own.
    pub to: Revision,
    /// Root of its documents.
    pub documents: BlobHash,
    /// What it changes, in lines for people.
    pub changes: Vec<String>,
    /// The edge that tries it before all others; empty: it was given to all at once.
    pub edge: String,
    /// Its client group.
    pub group: String,
    /// The decision that made the trial's plan; 0: there was no trial.
    pub decision: u64,
    /// Where that decision stands in the journal.
    pub sequence: u64,
    /// Root of that plan, encoded as a committed one.
    pub plan: Option<BlobHash>,
    /// How far it is.
    pub stage: RolloutStage,
    /// Why it is there, in a sentence.
    pub why: String,
    /// When it was taken by all, or taken back.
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
            stage: far,
            why,
            ended,
        } = msg;
        Ok(Self {
            id,
            at: Wall(at),
            by: Subject(by),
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
            stage: stage("rollout.stage", far)?,
            why,
            ended: ended.map(Wall),
        })
    }
}
