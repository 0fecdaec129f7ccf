//! Finds the patch between two encoded records.
//!
//! A large record is mostly long lists of nearly equal elements, in which a search for matching bytes loses its
//! position. The comparison therefore follows the fields of the protobuf encoding. It needs no schema, and only equal
//! bytes are ever copied, so mistaking a string for a message can make the patch larger but never wrong.

use crate::record::patch::PatchBuilder;
use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::ops::Range;

/// A changed field with a shorter payload is stored whole.
const LARGE_PAYLOAD: usize = 128;
/// Large payloads that begin with this many equal bytes are compared with each other, wherever they are.
const PREFIX_BYTES: usize = 16;
/// Within a string, fewer equal bytes are cheaper to repeat than to copy.
const COPY_MIN: usize = 8;
/// Payloads that are nested deeper are compared as strings.
const DEPTH_MAX: usize = 8;

/// Returns the patch that turns `old` into `new`.
pub(crate) fn diff(old: &[u8], new: &[u8]) -> PatchBuilder {
    let mut comparison = Comparison { old, new, patch: PatchBuilder::default(), old_payloads: OnceCell::new() };
    comparison.payloads(0..old.len(), 0..new.len(), 0);
    comparison.patch
}

/// The position of one encoded field in its record.
#[derive(Debug, Clone, Copy)]
struct WireField {
    /// The field's number and wire type.
    key: u64,
    start: usize,
    /// The position after the key and the length.
    payload_start: usize,
    end: usize,
}

impl WireField {
    fn whole(&self) -> Range<usize> {
        self.start..self.end
    }
    fn header(&self) -> Range<usize> {
        self.start..self.payload_start
    }
    fn payload(&self) -> Range<usize> {
        self.payload_start..self.end
    }
    fn is_large(&self) -> bool {
        self.payload().len() >= LARGE_PAYLOAD
    }
}

fn read_varint(bytes: &[u8], position: &mut usize) -> Option<u64> {
    let mut value = 0;
    for shift in (0..64).step_by(7) {
        let byte = *bytes.get(*position)?;
        *position += 1;
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

/// Lists the fields of a message. `None` if the range holds no message, or if it is nested too deeply.
fn fields(record: &[u8], message: Range<usize>, depth: usize) -> Option<Vec<WireField>> {
    if depth >= DEPTH_MAX {
        return None;
    }
    let bytes = &record[..message.end];
    let mut position = message.start;
    let mut found = Vec::new();
    while position < bytes.len() {
        let start = position;
        let key = read_varint(bytes, &mut position)?;
        let number = key >> 3;
        if number == 0 {
            return None;
        }
        let length = match key & 7 {
            0 => read_varint(bytes, &mut position).map(|_| 0)?,
            1 => 8,
            2 => usize::try_from(read_varint(bytes, &mut position)?).ok()?,
            5 => 4,
            _ => return None,
        };
        let end = position.checked_add(length).filter(|end| *end <= bytes.len())?;
        found.push(WireField { key, start, payload_start: position, end });
        position = end;
    }
    Some(found)
}

/// Large payloads by their first bytes.
type PayloadIndex<'a> = BTreeMap<&'a [u8], Range<usize>>;

fn index_payloads<'a>(record: &'a [u8], message: Range<usize>, depth: usize, index: &mut PayloadIndex<'a>) {
    for field in fields(record, message, depth).into_iter().flatten().filter(WireField::is_large) {
        let payload = &record[field.payload()];
        index.entry(&payload[..PREFIX_BYTES]).or_insert(field.payload());
        index_payloads(record, field.payload(), depth + 1, index);
    }
}

fn equal_prefix(old: &[u8], new: &[u8]) -> usize {
    old.iter().zip(new).take_while(|(a, b)| a == b).count()
}

struct Comparison<'a> {
    old: &'a [u8],
    new: &'a [u8],
    patch: PatchBuilder,
    /// Built on first use.
    old_payloads: OnceCell<PayloadIndex<'a>>,
}

impl Comparison<'_> {
    fn payloads(&mut self, old: Range<usize>, new: Range<usize>, depth: usize) {
        if self.old[old.clone()] == self.new[new.clone()] {
            return self.patch.copy(old);
        }
        let old_fields = fields(self.old, old.clone(), depth);
        let new_fields = fields(self.new, new.clone(), depth);
        let (Some(old_fields), Some(new_fields)) = (old_fields, new_fields) else {
            return self.strings(old, new);
        };
        let same_key = |a: &WireField, b: &WireField| a.key == b.key;
        let old_lists: BTreeMap<u64, &[WireField]> =
            old_fields.chunk_by(same_key).map(|list| (list[0].key, list)).collect();
        for new_list in new_fields.chunk_by(same_key) {
            let old_list = old_lists.get(&new_list[0].key).copied().unwrap_or_default();
            self.lists(old_list, new_list, depth);
        }
    }

    /// Compares the occurrences of one field: by position if their number is the same, and otherwise by content.
    fn lists(&mut self, old_list: &[WireField], new_list: &[WireField], depth: usize) {
        if old_list.len() == new_list.len() {
            for (old_field, new_field) in old_list.iter().zip(new_list) {
                self.elements(old_field, new_field, depth);
            }
            return;
        }
        let old = self.old;
        let new = self.new;
        let by_content: BTreeMap<&[u8], Range<usize>> =
            old_list.iter().map(|field| (&old[field.whole()], field.whole())).collect();
        for new_field in new_list {
            match by_content.get(&new[new_field.whole()]) {
                Some(equal) => self.patch.copy(equal.clone()),
                None => self.added(new_field, depth),
            }
        }
    }

    fn elements(&mut self, old: &WireField, new: &WireField, depth: usize) {
        if self.old[old.whole()] == self.new[new.whole()] {
            self.patch.copy(old.whole());
        } else if new.is_large() {
            self.patch.insert(&self.new[new.header()]);
            self.payloads(old.payload(), new.payload(), depth + 1);
        } else {
            self.patch.insert(&self.new[new.whole()]);
        }
    }

    /// Adds a field that has no counterpart. It may still contain a copy of another field, as a snapshot of the plan
    /// does.
    fn added(&mut self, field: &WireField, depth: usize) {
        let new = self.new;
        if !field.is_large() {
            return self.patch.insert(&new[field.whole()]);
        }
        self.patch.insert(&new[field.header()]);
        let payload = &new[field.payload()];
        if let Some(similar) = self.similar_payload(payload) {
            return self.payloads(similar, field.payload(), depth + 1);
        }
        let Some(children) = fields(new, field.payload(), depth + 1) else {
            return self.patch.insert(payload);
        };
        for child in &children {
            self.added(child, depth + 1);
        }
    }

    fn similar_payload(&self, payload: &[u8]) -> Option<Range<usize>> {
        let index = self.old_payloads.get_or_init(|| {
            let mut index = PayloadIndex::new();
            index_payloads(self.old, 0..self.old.len(), 0, &mut index);
            index
        });
        index.get(&payload[..PREFIX_BYTES]).cloned()
    }

    /// Compares strings of bytes or packed numbers: by position if their length is the same, and otherwise by their
    /// beginning and end.
    fn strings(&mut self, old_range: Range<usize>, new_range: Range<usize>) {
        let Range { start, end } = old_range;
        let old = &self.old[start..end];
        let new = &self.new[new_range];
        if old.len() != new.len() {
            let prefix = equal_prefix(old, new);
            let from_the_end = old[prefix..].iter().rev().zip(new[prefix..].iter().rev());
            let suffix = from_the_end.take_while(|(a, b)| a == b).count();
            self.patch.copy(start..start + prefix);
            self.patch.insert(&new[prefix..new.len() - suffix]);
            self.patch.copy(end - suffix..end);
            return;
        }
        let mut written = 0;
        let mut position = 0;
        while position < new.len() {
            let equal = equal_prefix(&old[position..], &new[position..]);
            if equal >= COPY_MIN {
                self.patch.insert(&new[written..position]);
                written = position + equal;
                self.patch.copy(start + position..start + written);
            }
            position += equal + 1;
        }
        self.patch.insert(&new[written..]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::patch::apply;
    use proptest::collection::vec;
    use proptest::prelude::*;
    use prost::Message;
    use tidegate_proto::record as w;

    fn patched(old: &[u8], new: &[u8]) -> Vec<u8> {
        apply(old, &diff(old, new).finish().unwrap(), 1 << 20).unwrap()
    }

    fn state(excluded: &[u32], times: &[u64], snapshots: u64) -> Vec<u8> {
        let plan = w::Plan { fleet: vec![3; 32], excluded_endpoints: excluded.to_vec(), ..w::Plan::default() };
        let health = |since: &u64| w::EndpointHealth { since: *since, ..w::EndpointHealth::default() };
        let state = w::State {
            endpoints: times.iter().map(health).collect(),
            before_downs: (0..snapshots).map(|at| w::WeightSnapshot { at, plan: Some(plan.clone()) }).collect(),
            plan: Some(plan),
            ..w::State::default()
        };
        state.encode_to_vec()
    }

    fn any_state() -> impl Strategy<Value = Vec<u8>> {
        let excluded = prop_oneof![Just(vec![300_u32; 100]), vec(299_u32..301, 99..102)];
        let parts = (excluded, vec(126_u64..129, 40..42), 0_u64..3);
        parts.prop_map(|(excluded, times, snapshots)| state(&excluded, &times, snapshots))
    }

    proptest! {
        #[test]
        fn patch_rebuilds_any_bytes(old in vec(0_u8..20, 0..40), new in vec(0_u8..20, 0..40)) {
            prop_assert_eq!(patched(&old, &new), new);
        }

        #[test]
        fn patch_rebuilds_any_record(old in any_state(), new in any_state()) {
            prop_assert_eq!(patched(&old, &new), new);
        }
    }

    #[test]
    fn copy_of_another_field_is_not_stored_again() {
        let excluded: Vec<u32> = (0..5_000).map(|n| n * n).collect();
        let old = state(&excluded, &[1], 0);
        let new = state(&excluded, &[1], 2);
        assert_eq!(patched(&old, &new), new);
        let size = diff(&old, &new).finish().unwrap().len();
        assert!(size < 100, "{size} bytes");
    }
}
