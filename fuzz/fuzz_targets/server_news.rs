//! Fuzzes another server's updates about its edges.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    xds_server::cluster::fuzzing::news(data);
});
