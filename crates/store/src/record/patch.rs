//! A patch builds a value from ranges of an older value and from new bytes. It is stored compressed.

use crate::record::codec::{RecordError, bad};
use prost::Message;
use std::ops::Range;
use tidegate_proto::record as w;

/// Patches are written while a failover waits, so speed matters most.
const ZSTD_LEVEL: i32 = 1;

/// Collects the pieces of the new value, in order.
#[derive(Debug, Default)]
pub(crate) struct PatchBuilder {
    patch: w::Patch,
    /// Bytes inserted since the last copy.
    inserted: u64,
    /// The position in the old value at which the last copy ended.
    position: usize,
}

impl PatchBuilder {
    pub(crate) fn insert(&mut self, bytes: &[u8]) {
        self.patch.literals.extend_from_slice(bytes);
        self.inserted += bytes.len() as u64;
    }

    pub(crate) fn copy(&mut self, old: Range<usize>) {
        if old.is_empty() {
            return;
        }
        let length = old.len() as u64;
        let continues_last = self.inserted == 0 && old.start == self.position;
        if continues_last && let Some(last) = self.patch.copies.last_mut() {
            *last += length;
        } else {
            self.patch.inserts.push(std::mem::take(&mut self.inserted));
            self.patch.skips.push(old.start as i64 - self.position as i64);
            self.patch.copies.push(length);
        }
        self.position = old.end;
    }

    /// Returns the stored form, or `None` if it cannot be compressed.
    pub(crate) fn finish(self) -> Option<Vec<u8>> {
        zstd::bulk::compress(&self.patch.encode_to_vec(), ZSTD_LEVEL).ok()
    }
}

/// Builds the new value from `old` and a stored patch. Neither the patch nor the value may exceed `limit` bytes.
pub(crate) fn apply(old: &[u8], stored: &[u8], limit: usize) -> Result<Vec<u8>, RecordError> {
    let encoded = zstd::bulk::decompress(stored, limit).map_err(|error| RecordError::Malformed(error.to_string()))?;
    let patch = w::Patch::decode(encoded.as_slice()).map_err(|error| RecordError::Malformed(error.to_string()))?;
    run_steps(old, &patch, limit).ok_or_else(|| bad("Delta.patch", "steps that do not fit its base"))
}

fn run_steps(old: &[u8], patch: &w::Patch, limit: usize) -> Option<Vec<u8>> {
    let w::Patch { inserts, skips, copies, literals } = patch;
    if inserts.len() != copies.len() || skips.len() != copies.len() {
        return None;
    }
    let mut value = Vec::with_capacity(old.len() + literals.len());
    let mut literals = literals.as_slice();
    let mut position: usize = 0;
    for ((insert, skip), copy) in inserts.iter().zip(skips).zip(copies) {
        let (inserted, rest) = literals.split_at_checked(usize::try_from(*insert).ok()?)?;
        value.extend_from_slice(inserted);
        literals = rest;
        let start = position.checked_add_signed(isize::try_from(*skip).ok()?)?;
        position = start.checked_add(usize::try_from(*copy).ok()?)?;
        value.extend_from_slice(old.get(start..position)?);
        if value.len() > limit {
            return None;
        }
    }
    value.extend_from_slice(literals);
    (value.len() <= limit).then_some(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patch_is_refused_if_it_exceeds_its_base_or_the_limit() {
        let old = [7_u8; 100];
        let mut builder = PatchBuilder::default();
        builder.copy(50..100);
        builder.insert(&[1, 2]);
        builder.copy(0..100);
        let patch = builder.finish().unwrap();
        assert_eq!(apply(&old, &patch, 152).unwrap().len(), 152);
        assert!(apply(&old, &patch, 151).is_err());
        assert!(apply(&old[..99], &patch, 152).is_err());
        assert!(apply(&old, &patch[..patch.len() - 1], 152).is_err());
    }
}
