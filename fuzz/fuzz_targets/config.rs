//! Fuzzes configuration files, with the same check that the crate's tests run over the corpus.
#![no_main]

#[path = "../../config/src/tests/corpus/invariants.rs"]
mod corpus;

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    corpus::check(data);
});
