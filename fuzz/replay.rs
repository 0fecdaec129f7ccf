//! Replays a fuzz target's corpus. Included by the tests of the crate that owns the decoder.
//!
//! A file must be accepted unless its name begins with `refused-`. A file newly written by a fuzzer (named by its
//! SHA-1) may be either until it is renamed or deleted.

use std::path::{Path, PathBuf};

/// The target's corpus directory, found from any package in the workspace.
pub(crate) fn folder(target: &str) -> PathBuf {
    let own = Path::new(env!("CARGO_MANIFEST_DIR"));
    let root = own.ancestors().find(|dir| dir.join("fuzz/corpus").is_dir()).unwrap_or(own);
    root.join("fuzz/corpus").join(target)
}

/// Passes every corpus file to `entry_point`, and asserts that the results match the file names and that at least one
/// is accepted.
pub(crate) fn replay(target: &str, entry_point: fn(&[u8]) -> bool) {
    let (mut accepted, mut wrong) = (0, Vec::new());
    for entry in std::fs::read_dir(folder(target)).expect("a corpus") {
        let path = entry.expect("a file").path();
        let name = path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
        let was_accepted = entry_point(&std::fs::read(&path).expect("a file's content"));
        if name.len() == 40 && name.bytes().all(|b| b.is_ascii_hexdigit()) {
            continue;
        }
        if was_accepted == name.starts_with("refused-") {
            wrong.push(format!("{target}/{name} is {}", if was_accepted { "taken" } else { "refused" }));
        }
        accepted += usize::from(was_accepted);
    }
    assert_eq!(wrong, Vec::<String>::new(), "results do not match the file names");
    assert!(accepted > 0, "{target}: no input was accepted");
}
