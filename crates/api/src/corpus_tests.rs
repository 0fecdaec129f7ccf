//! Replays the fuzz corpus for the token file parser.

#[path = "../tests/corpus/mod.rs"]
mod check;
#[path = "../../../fuzz/replay.rs"]
mod replay;

#[test]
fn fuzz_corpus_matches_expected_outcomes() {
    replay::replay("tokens", check::check);
}
