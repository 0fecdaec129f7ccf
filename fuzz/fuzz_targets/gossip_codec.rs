//! Contents of datagrams and members, in their byte forms.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    tidegate_detector::gossip::fuzzing::codec(data);
});
