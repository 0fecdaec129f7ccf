//! Fuzzes the encoding of datagram contents and members.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    tidegate_detector::gossip::fuzzing::codec(data);
});
