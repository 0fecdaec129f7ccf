//! Fuzzes the messages that PostgreSQL sends through its gate.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    replica_agent::gate::fuzzing::frames(data);
});
