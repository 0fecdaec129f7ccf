//! Fuzzes vantage reports.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    tidegate_detector::gossip::fuzzing::report(data);
});
