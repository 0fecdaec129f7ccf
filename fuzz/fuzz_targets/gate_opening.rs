//! Fuzzes a client's first bytes to a database gate.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    replica_agent::gate::fuzzing::opening(data);
});
