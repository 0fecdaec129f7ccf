//! Stores the input and the plan of each decision. In a fleet with a sweep, each is a delta against the one before.
//!
//! A chain of deltas begins with a checkpoint, which holds the whole value. Smaller fleets store whole values only.
//!
//! A fleet with more than 4,000 targets is stored like this:
//!
//! - The fleet and the policy's answers: once for each configuration, in blobs of 512 KiB, which fit etcd's default
//!   limits.
//! - A decision's input and plan: as compressed deltas against those of the previous decision.
//! - Checkpoints, which hold a whole input or plan: after 64 deltas (16 for a plan) or 2 MiB of them, and with the
//!   first decision of a new configuration, leader or process.
//! - Round trips, and request counts of services without a problem: left out if planning without them gives the same
//!   output. A decision with over 32 moves keeps both, and a fleet with prices keeps its round trips.
//! - Verdicts on endpoints: as events only for a problem that the endpoint's region does not have, and for its end.
//!   Beyond 64 new ones in a cycle, or 2,048 at a time, one event counts the rest.
//!
//! A delta holds everything that changed since the previous decision. The first one after the probers' first sweep is
//! therefore large. Retention keeps every checkpoint and delta that a retained decision needs, and each archive file
//! has its own copy of them.

use crate::record::blob::{BlobError, BlobHash, Chunked, DELTAS_MAX, DeltaLinks, chunk, delta};
use crate::record::diff::diff;
use crate::record::fleet::encode_fleet;
use crate::record::input::{ChunkedInput, InputParts, chunk_input, encode_input_parts};
use crate::record::journal::{CommittedPlan, encode_committed_plan};
use crate::record::observed::encode_mask;
use crate::record::patch::PatchBuilder;
use std::sync::Arc;
use tidegate_domain::{CycleInput, Fleet, PolicyMask};

/// A chain whose deltas have reached this many bytes ends early, because every archive file repeats its current chain.
const DELTA_BYTES_MAX: usize = 2 << 20;
/// Chains of plans are shorter than those of inputs. A follower or a new leader without a chain in its cache reads it
/// from etcd one delta after another, while a failover waits.
const PLAN_DELTAS_MAX: usize = 16;

/// The values of the last decision, which the next one refers to instead of storing them again.
///
/// They must still be in the store, and only those of the committed plan's decision are never pruned. So record a
/// decision with a clone, keep the clone only once its plan is committed, and start with a new recorder if another
/// server may have written.
#[derive(Debug, Clone, Default)]
pub struct Recorder {
    /// `None` for a fleet without a sweep.
    config: Option<StoredConfig>,
    input: Chain,
    plan: Chain,
}

#[derive(Debug, Clone)]
struct StoredConfig {
    fleet: Arc<Fleet>,
    fleet_root: BlobHash,
    mask: Arc<PolicyMask>,
    mask_root: BlobHash,
}

impl Recorder {
    /// Returns the blobs of a decision's input, without those that earlier decisions have stored.
    pub fn add_input(&mut self, input: &CycleInput) -> Result<ChunkedInput, BlobError> {
        let CycleInput { fleet, mask, state, view, now } = input;
        if !fleet.probing.has_sweep() {
            *self = Self::default();
            return chunk_input(input);
        }
        let mut blobs = Vec::new();
        // A deny changes the fleet but not its revision, so the values are compared. That is free for equal pointers.
        let config = match self.config.take() {
            Some(stored) if stored.fleet == *fleet && stored.mask == *mask => stored,
            Some(_) | None => {
                // Retention relies on all inputs of a chain having the same fleet and mask.
                *self = Self::default();
                StoredConfig::store(input, &mut blobs)?
            }
        };
        let StoredConfig { fleet_root, mask_root, .. } = config;
        let state = state.clone();
        let view = view.clone();
        let parts = InputParts { fleet: fleet_root, mask: mask_root, state, view, now: *now };
        let own = self.input.add(encode_input_parts(&parts), &[fleet_root, mask_root], DELTAS_MAX)?;
        self.config = Some(config);
        blobs.extend(own.blobs);
        Ok(ChunkedInput { root: own.root, fleet: fleet_root, blobs })
    }

    /// Returns the blobs of the plan that was made from the last input.
    pub fn add_plan(&mut self, plan: &CommittedPlan) -> Result<Chunked, BlobError> {
        let bytes = encode_committed_plan(plan);
        if self.config.is_none() { chunk(&bytes) } else { self.plan.add(bytes, &[], PLAN_DELTAS_MAX) }
    }
}

impl StoredConfig {
    fn store(input: &CycleInput, blobs: &mut Vec<(BlobHash, Vec<u8>)>) -> Result<Self, BlobError> {
        let fleet = chunk(&encode_fleet(&input.fleet))?;
        let mask = chunk(&encode_mask(&input.mask))?;
        blobs.extend(fleet.blobs);
        blobs.extend(mask.blobs);
        Ok(Self {
            fleet: Arc::clone(&input.fleet),
            fleet_root: fleet.root,
            mask: Arc::clone(&input.mask),
            mask_root: mask.root,
        })
    }
}

/// The versions of one value since its checkpoint.
#[derive(Debug, Clone, Default)]
struct Chain {
    /// The root of the newest version. `None` before the first.
    root: Option<BlobHash>,
    newest: Arc<Vec<u8>>,
    deltas: usize,
    delta_bytes: usize,
}

impl Chain {
    /// Stores the next version. `uses` are the roots of the values that it refers to.
    fn add(&mut self, bytes: Vec<u8>, uses: &[BlobHash], deltas_max: usize) -> Result<Chunked, BlobError> {
        let stored = match self.next_delta(&bytes, uses, deltas_max) {
            Some(stored) => {
                self.deltas += 1;
                self.delta_bytes += stored.blobs.iter().map(|(_, blob)| blob.len()).sum::<usize>();
                stored
            }
            None => {
                *self = Self::default();
                checkpoint(&bytes, uses)?
            }
        };
        self.root = Some(stored.root);
        self.newest = Arc::new(bytes);
        Ok(stored)
    }

    /// `None` if a checkpoint is due, or if the change does not fit in one blob.
    fn next_delta(&self, bytes: &[u8], uses: &[BlobHash], deltas_max: usize) -> Option<Chunked> {
        let base = self.root?;
        if self.deltas >= deltas_max || self.delta_bytes >= DELTA_BYTES_MAX {
            return None;
        }
        let patch = diff(&self.newest, bytes).finish()?;
        delta(&DeltaLinks { base: Some(base), uses: uses.to_vec() }, patch)
    }
}

/// Stores a whole value: compressed if it then fits in one blob, and otherwise in chunks.
fn checkpoint(bytes: &[u8], uses: &[BlobHash]) -> Result<Chunked, BlobError> {
    let mut patch = PatchBuilder::default();
    patch.insert(bytes);
    let links = DeltaLinks { base: None, uses: uses.to_vec() };
    match patch.finish().and_then(|patch| delta(&links, patch)) {
        Some(compressed) => Ok(compressed),
        None => chunk(bytes),
    }
}
