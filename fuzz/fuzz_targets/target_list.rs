//! Fuzzes target lists in wire, cache and JSON form.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    health_prober::fuzzing::target_list(data);
});
