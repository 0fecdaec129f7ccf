//! Fuzzes the table of dns-server.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    tidegate_dns::fuzzing::table(data);
});
