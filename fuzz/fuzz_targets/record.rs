//! Fuzzes every record decoder, with the same check that the crate's tests run over the corpus.
#![no_main]

#[path = "../../crates/store/tests/store/record/corpus/mod.rs"]
mod corpus;

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    corpus::check(data);
});
