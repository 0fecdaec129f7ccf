//! Feeds arbitrary bytes to every decoder. Shared by the fuzz target and the test that replays its corpus.

use tidegate_store::record::*;

type Reencode = fn(&[u8]) -> Result<Vec<u8>, RecordError>;

/// Each entry decodes and re-encodes. Append new ones, because the corpus refers to them by index.
const DECODERS: [Reencode; 22] = [
    |data| decode_fleet(data).map(|value| encode_fleet(&value)),
    |data| decode_mask(data).map(|value| encode_mask(&value)),
    |data| decode_view(data).map(|value| encode_view(&value)),
    |data| decode_state(data).map(|value| encode_state(&value)),
    |data| decode_plan(data).map(|value| encode_plan(&value)),
    |data| decode_report(data).map(|value| encode_report(&value)),
    |data| decode_verdict(data).map(|value| encode_verdict(&value)),
    |data| decode_intents(data).map(|value| encode_intents(&value)),
    |data| decode_cycle_input(data).map(|value| encode_cycle_input(&value)),
    |data| decode_input_parts(data).map(|value| encode_input_parts(&value)),
    |data| decode_cycle_output(data).map(|value| encode_cycle_output(&value)),
    |data| decode_decision(data).map(|value| encode_decision(&value)),
    |data| decode_committed_plan(data).map(|value| encode_committed_plan(&value)),
    |data| decode_entry(data).map(|value| encode_entry(&value)),
    |data| decode_batch(data).map(|value| encode_batch(&value)),
    |data| decode_lease(data).map(|value| encode_lease(&value)),
    |data| decode_named_intents(data).map(|value| encode_named_intents(&value)),
    |data| decode_row(data).map(|value| encode_row(&value)),
    |data| decode_leader_row(data).map(|value| encode_leader_row(&value)),
    |data| backup(data).map_err(|error| RecordError::Malformed(error.to_string())),
    |data| decode_rollout(data).map(|value| encode_rollout(&value)),
    |data| decode_database(data).map(|value| encode_database(&value)),
];

fn backup(data: &[u8]) -> Result<Vec<u8>, BackupError> {
    let mut reader = BackupReader::begin(data)?;
    let mut writer = BackupWriter::begin(Vec::new(), reader.head())?;
    while let Some(part) = reader.part()? {
        writer.part(&part)?;
    }
    Ok(writer.end()?)
}

/// Decodes the record after the first byte, which selects the decoder. An accepted record must re-encode to the same
/// bytes, apart from retired fields. Returns whether it was accepted.
pub(crate) fn check(bytes: &[u8]) -> bool {
    let Some((which, data)) = bytes.split_first() else { return false };
    let again = DECODERS[usize::from(*which) % DECODERS.len()](data);
    if let Ok(again) = &again {
        assert_eq!(*again, without_retired_fields(data), "a record has one form");
    }
    again.is_ok()
}

/// Returns the index of the decoder that a corpus file selects.
#[allow(dead_code)] // Used by the tests but not by the fuzz target.
pub(crate) fn decoder_of(bytes: &[u8]) -> Option<usize> {
    bytes.first().map(|which| usize::from(*which) % DECODERS.len())
}

#[allow(dead_code)]
pub(crate) const COUNT: usize = DECODERS.len();
