//! What another server says of its edges.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    xds_server::cluster::fuzzing::news(data);
});
