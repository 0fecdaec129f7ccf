//! Stores a decision's input. The fleet and the mask are separate blobs, shared by all decisions made under them.
//!
//! Inputs stored as one value by older versions are still read, so that their decisions keep replaying.

use crate::record::blob::{BlobError, BlobHash, assemble, chunk, links_of};
use crate::record::codec::{RecordError, mirror, parse, record};
use crate::record::fleet::{decode_fleet, encode_fleet};
use crate::record::observed::{decode_mask, encode_mask};
use crate::record::planned::decode_cycle_input;
use prost::Message;
use std::sync::Arc;
use tidegate_domain::{CycleInput, Mono, Observations, PlannerState};
use tidegate_proto::record as w;

/// A cycle's input, with hashes in place of the fleet and the mask.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InputParts {
    /// Root of the fleet.
    pub fleet: BlobHash,
    /// Root of the mask.
    pub mask: BlobHash,
    pub state: PlannerState,
    pub view: Observations,
    /// Time of the cycle.
    pub now: Mono,
}

record! {
    encode_input_parts, decode_input_parts, InputParts, InputParts, "decision's input";
}

mirror! {
    InputParts => w::InputParts { fleet, mask, now; state, view }
}

/// An input as blobs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChunkedInput {
    /// The hash that identifies the whole input.
    pub root: BlobHash,
    /// The fleet's hash, which other inputs may share.
    pub fleet: BlobHash,
    /// Blobs to store, each before any blob that refers to it.
    pub blobs: Vec<(BlobHash, Vec<u8>)>,
}

/// Splits an input into blobs, with separate ones for the fleet and the mask.
pub fn chunk_input(input: &CycleInput) -> Result<ChunkedInput, BlobError> {
    let CycleInput { fleet, mask, state, view, now } = input;
    let fleet = chunk(&encode_fleet(fleet))?;
    let mask = chunk(&encode_mask(mask))?;
    let state = state.clone();
    let view = view.clone();
    let parts = InputParts { fleet: fleet.root, mask: mask.root, state, view, now: *now };
    let rest = chunk(&encode_input_parts(&parts))?;
    let blobs = fleet.blobs.into_iter().chain(mask.blobs).chain(rest.blobs).collect();
    Ok(ChunkedInput { root: rest.root, fleet: fleet.root, blobs })
}

/// Why an input could not be read. Nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InputError {
    /// A blob is missing or damaged.
    #[error(transparent)]
    Blob(#[from] BlobError),
    /// This build cannot decode the input.
    #[error(transparent)]
    Record(#[from] RecordError),
}

/// Returns the roots of the other values that an input refers to: its base if it is a delta, its fleet and its mask. It
/// ignores the rest of the input, so it also works for one that a newer version wrote.
pub fn input_values(root: BlobHash, get: impl Fn(BlobHash) -> Option<Vec<u8>>) -> Result<Vec<BlobHash>, InputError> {
    if let Some(links) = links_of(root, &get)? {
        return Ok(links.base.into_iter().chain(links.uses).collect());
    }
    let record = w::Record::decode(assemble(root, get)?.as_slice());
    match record.map_err(|error| RecordError::Malformed(error.to_string()))?.body {
        Some(w::record::Body::InputParts(parts)) => {
            Ok(vec![parse("InputParts.fleet", parts.fleet)?, parse("InputParts.mask", parts.mask)?])
        }
        Some(w::record::Body::CycleInput(_)) => Ok(Vec::new()),
        _ => Err(RecordError::Kind { expected: "decision's input" }.into()),
    }
}

/// Reassembles the input with hash `root`, verifying every hash.
pub fn read_input(root: BlobHash, get: impl Fn(BlobHash) -> Option<Vec<u8>>) -> Result<CycleInput, InputError> {
    let bytes = assemble(root, &get)?;
    let InputParts { fleet, mask, state, view, now } = match decode_input_parts(&bytes) {
        // Older versions stored the input as one value.
        Err(RecordError::Kind { .. }) => return Ok(decode_cycle_input(&bytes)?),
        parts => parts?,
    };
    let fleet_bytes = assemble(fleet, &get)?;
    let fleet = Arc::new(decode_fleet(&fleet_bytes)?);
    let mask_bytes = assemble(mask, &get)?;
    let mask = Arc::new(decode_mask(&mask_bytes)?);
    Ok(CycleInput { fleet, mask, state, view, now })
}
