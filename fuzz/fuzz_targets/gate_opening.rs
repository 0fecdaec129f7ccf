//! What a client sends first to the gate of a database.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    replica_agent::gate::fuzzing::opening(data);
});
