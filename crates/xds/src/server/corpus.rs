//! Replays the fuzzing corpus.

use super::fuzzing;

#[path = "../../../../fuzz/replay.rs"]
mod replay;

#[test]
fn corpus_inputs_are_accepted_or_rejected_as_named() {
    replay::replay("xds_inbound", fuzzing::inbound);
    replay::replay("xds_sotw", fuzzing::inbound_sotw);
    replay::replay("xds_lrs", fuzzing::lrs);
}
