//! Replays a decision: the same input through the same code must give the same bytes.

use crate::record::blob::{BlobError, BlobHash, sha256};
use crate::record::codec::RecordError;
use crate::record::input::{InputError, read_input};
use crate::record::journal::Decision;
use crate::record::planned::encode_cycle_output;
use tidegate_domain::{CycleInput, CycleOutput};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplayOutcome {
    /// Whether the replayed output has the same bytes as the recorded one.
    pub same: bool,
    /// SHA-256 of the recorded output.
    pub expected_hash: [u8; 32],
    /// SHA-256 of the replayed output.
    pub got_hash: [u8; 32],
    /// The planner version that made the decision, if it differs from this one. A mismatch then proves nothing.
    pub other_planner: Option<String>,
    pub output: CycleOutput,
}

/// Why a decision could not be replayed. Nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReplayError {
    /// A blob of its input is missing or damaged.
    #[error("the input of decision {id} cannot be read: {error}")]
    Input { id: u64, error: BlobError },
    /// This build cannot decode its input.
    #[error("the input of decision {id} cannot be decoded: {error}")]
    Decode { id: u64, error: RecordError },
    /// The input's fleet revision or policy differs from the decision's.
    #[error("decision {id} and its stored input disagree about the {what}")]
    Mismatch {
        id: u64,
        /// `fleet revision` or `policy`.
        what: &'static str,
    },
}

/// Computes the output hash that a decision records.
#[must_use]
pub fn output_hash(output: &CycleOutput) -> [u8; 32] {
    sha256(&encode_cycle_output(output))
}

/// Replays `decision` on its recorded input with `run`, the cycle of planner version `version`.
pub fn replay(
    decision: &Decision,
    blobs: impl Fn(BlobHash) -> Option<Vec<u8>>,
    version: &str,
    run: impl Fn(&CycleInput) -> CycleOutput,
) -> Result<ReplayOutcome, ReplayError> {
    let id = decision.id;
    let input = read_input(decision.input, blobs).map_err(|error| match error {
        InputError::Blob(error) => ReplayError::Input { id, error },
        InputError::Record(error) => ReplayError::Decode { id, error },
    })?;
    if input.fleet.revision != decision.fleet {
        return Err(ReplayError::Mismatch { id, what: "fleet revision" });
    }
    if input.mask.bundle != decision.policy {
        return Err(ReplayError::Mismatch { id, what: "policy" });
    }
    let output = run(&input);
    let expected_hash = decision.output_hash;
    let other_planner = (decision.planner_version != version).then(|| decision.planner_version.clone());
    let got_hash = output_hash(&output);
    Ok(ReplayOutcome { same: got_hash == expected_hash, expected_hash, got_hash, other_planner, output })
}
