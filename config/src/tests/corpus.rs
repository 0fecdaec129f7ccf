//! Replays the fuzz corpus for the configuration loader.

mod invariants;
#[path = "../../../fuzz/replay.rs"]
mod replay;

#[test]
fn fuzz_corpus_matches_expected_outcomes() {
    replay::replay("config", invariants::check);
}
