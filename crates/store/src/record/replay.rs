//! Replays a decision: the same input through the same code must give the same bytes.

use crate::record::blob::{BlobError, BlobHash, sha256};
use crate::record::codec::RecordError;
use crate::record::input::{InputError, read_input};
use crate::record::journal::Decision;
use crate::record::planned::encode_cycle_output;
use tidegate_domain::{CycleInput, CycleOutput, MoveKind, PlannerState, Reason, SharedSlowdown};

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

/// The planner version of release 0.1.0.
const PLANNER_0_1: &str = "kernel-0.1.0+e3f27e164d136e16";
/// The planner version of release 0.2.0. Its programs call themselves 0.1.0, so only the hash tells the two apart.
const PLANNER_0_2: &str = "kernel-0.1.0+d61aa6d515f157c0";
/// The planner version of release 0.3.0.
const PLANNER_0_3: &str = "kernel-0.3.0+4bf23126574de281";

/// Removes the histories of flapping and slowdowns, which planners before 0.2.0 did not keep. They matter only to later
/// cycles.
fn clear_histories(state: &mut PlannerState) {
    state.endpoints.iter_mut().for_each(|endpoint| endpoint.recoveries = 0);
    state.lowered = Default::default();
    state.reversals = Default::default();
    state.slowdowns = Default::default();
    state.ended_paths = Default::default();
}

/// Marks every service's wait for a shared slowdown as over. The planner of 0.1.0 did not wait, so its records have none.
fn skip_onsets(input: &mut CycleInput) {
    input.state.slowdowns = (0..input.fleet.services.len()).map(|s| SharedSlowdown::after_onset(s.into())).collect();
}

/// Gives each move out of a region without endpoints the cause that 0.1.0 and 0.2.0 recorded: a denial by policy that
/// has no reason. The move itself is the same.
fn use_released_causes(output: &mut CycleOutput) {
    for made in &mut output.report.moves {
        if made.cause == Reason::NoEndpoint {
            made.cause = Reason::DeniedByPolicy { kind: MoveKind::Safety, reason: String::new() };
        }
    }
}

/// The commit of the release that contains this version of the planner, if it is an earlier one.
#[must_use]
pub fn release_of(planner_version: &str) -> Option<&'static str> {
    match planner_version {
        PLANNER_0_1 => Some("3ed9be9"),
        PLANNER_0_2 => Some("bef1a716"),
        PLANNER_0_3 => Some("42b15ad7"),
        _ => None,
    }
}

/// Replays `decision` on its recorded input with `run`, the cycle of planner version `version`.
pub fn replay(
    decision: &Decision,
    blobs: impl Fn(BlobHash) -> Option<Vec<u8>>,
    version: &str,
    run: impl Fn(&CycleInput) -> CycleOutput,
) -> Result<ReplayOutcome, ReplayError> {
    let id = decision.id;
    let mut input = read_input(decision.input, blobs).map_err(|error| match error {
        InputError::Blob(error) => ReplayError::Input { id, error },
        InputError::Record(error) => ReplayError::Decode { id, error },
    })?;
    if input.fleet.revision != decision.fleet {
        return Err(ReplayError::Mismatch { id, what: "fleet revision" });
    }
    if input.mask.bundle != decision.policy {
        return Err(ReplayError::Mismatch { id, what: "policy" });
    }
    if decision.planner_version == PLANNER_0_1 {
        skip_onsets(&mut input);
    }
    let mut output = run(&input);
    if matches!(decision.planner_version.as_str(), PLANNER_0_1 | PLANNER_0_2) {
        use_released_causes(&mut output);
    }
    let expected_hash = decision.output_hash;
    let other_planner = (decision.planner_version != version).then(|| decision.planner_version.clone());
    // The planners of these releases recorded their histories, so clearing them could only hide a real difference.
    let has_histories = matches!(decision.planner_version.as_str(), PLANNER_0_2 | PLANNER_0_3);
    let may_lack_histories = other_planner.is_some() && !has_histories;
    if may_lack_histories && output_hash(&output) != expected_hash {
        clear_histories(&mut output.state);
    }
    let got_hash = output_hash(&output);
    Ok(ReplayOutcome { same: got_hash == expected_hash, expected_hash, got_hash, other_planner, output })
}
