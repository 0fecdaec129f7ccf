//! Replays the fuzz corpus.

use crate::fuzzing;

#[path = "../../fuzz/replay.rs"]
mod replay;

#[test]
fn corpus_entries_are_accepted_or_rejected_as_named() {
    replay::replay("target_list", fuzzing::target_list);
    replay::replay("probe_status", fuzzing::probe_status);
}
