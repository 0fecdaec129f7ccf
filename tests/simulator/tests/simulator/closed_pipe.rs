//! A reader that closes the pipe early is not an error.

use std::process::{Command, Stdio};

#[test]
fn output_that_nobody_reads_ends_quietly() {
    let short = concat!(env!("CARGO_MANIFEST_DIR"), "/scenarios/mesh-far-quiet.yaml");
    for args in [["--list", "--seeds=0..1"], ["--seeds=0..1", &format!("--scenario={short}")]] {
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        let mut simulate = Command::new(env!("CARGO_BIN_EXE_tidegate-simulate"));
        let ended = simulate.args(args).stdout(writer).stderr(Stdio::piped()).output().unwrap();
        assert_eq!((ended.status.code(), String::from_utf8_lossy(&ended.stderr).as_ref()), (Some(0), ""), "{args:?}");
    }
}
