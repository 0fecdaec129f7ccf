//! Rollout rows, one per submitted configuration. They form the history and allow rolling back to an earlier one.

use crate::record::blob::BlobHash;
use crate::record::codec::{mirror, record};
use tidegate_domain::{Principal, Revision, RolloutStage, Wall};
use tidegate_proto::record as w;

/// One configuration's rollout, in progress or finished.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rollout {
    /// Increases with every rollout.
    pub id: u64,
    /// When the configuration was submitted.
    pub at: Wall,
    /// The submitter.
    pub by: Principal,
    /// The submitter's reason.
    pub reason: String,
    /// The previous fleet revision. Zeros for the first.
    pub from: Revision,
    /// The new fleet revision.
    pub to: Revision,
    /// Root blob of the configuration documents.
    pub documents: BlobHash,
    /// Human-readable list of changes.
    pub changes: Vec<String>,
    /// The canary edge. Empty if all edges got the configuration at once.
    pub edge: String,
    /// The canary edge's client group.
    pub group: String,
    /// The decision that made the canary's plan, or 0 if there was no canary.
    pub decision: u64,
    /// Journal sequence of that decision.
    pub sequence: u64,
    /// Root blob of the canary's plan, encoded as a committed plan.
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

mirror! {
    Rollout => w::Rollout { id, at, by, reason, from, to, documents, changes, edge, group, decision, sequence, plan,
        stage, why, ended }
}
