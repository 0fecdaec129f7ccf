//! Replays the fuzz corpus.

use crate::gossip::fuzzing;

#[path = "../../../../../fuzz/replay.rs"]
mod replay;

#[test]
fn corpus_entries_are_accepted_or_rejected_as_named() {
    replay::replay("gossip_datagram", fuzzing::datagram);
    replay::replay("gossip_report", fuzzing::report);
    replay::replay("gossip_codec", fuzzing::codec);
    replay::replay("gossip_keyring", fuzzing::keyring);
    replay::replay("gossip_join", fuzzing::join);
}
