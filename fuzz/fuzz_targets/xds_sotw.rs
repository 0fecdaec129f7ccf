//! Fuzzes a state-of-the-world client's input: gRPC framing, requests, and the state machine that answers them.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    tidegate_xds::server::fuzzing::inbound_sotw(data);
});
