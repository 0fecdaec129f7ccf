//! Reads files that hold keys, tokens and passwords, and refuses those that other users can access.

use crate::text;
use nix::unistd::{Gid, getegid, getgroups};
use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// A secret file cannot be used. The message never contains the file's content.
#[derive(Debug, thiserror::Error)]
pub enum SecretError {
    /// The file is missing, unreadable, too large or not UTF-8.
    #[error("{path} cannot be read: {error}")]
    Unreadable { path: PathBuf, error: io::Error },
    /// The file's mode gives other users access.
    #[error("{path} can be read by others: chmod 600 {path}")]
    Exposed { path: PathBuf, mode: u32 },
}

/// Reads a text file that only its owner can access, or that is deliberately shared with its group for reading.
pub fn read(path: &Path) -> Result<String, SecretError> {
    let unreadable = |error| SecretError::Unreadable { path: path.to_owned(), error };
    // Checking the open file, not the path, leaves no gap in which the file could be replaced.
    let file = File::open(path).map_err(unreadable)?;
    let metadata = file.metadata().map_err(unreadable)?;
    let shared_by_root = metadata.uid() == 0 && is_own_group(metadata.gid().into());
    if !is_private(metadata.mode(), shared_by_root) {
        return Err(SecretError::Exposed { path: path.to_owned(), mode: metadata.mode() & 0o777 });
    }
    text::read_limited(file, text::SIZE_MAX).and_then(|bytes| text::decode(&bytes)).map_err(unreadable)
}

/// Whether the mode is at most 0700 or 0440, which Kubernetes Secrets and systemd credentials use. Mode 0640 is what a
/// umask leaves by accident. As in PostgreSQL, it is allowed only if root shares the file with a group of this process.
fn is_private(mode: u32, shared_by_root: bool) -> bool {
    let is_read_only = mode & 0o200 == 0;
    let group_may_read = is_read_only || shared_by_root;
    let forbidden = if group_may_read { 0o037 } else { 0o077 };
    mode & forbidden == 0
}

fn is_own_group(group: Gid) -> bool {
    group == getegid() || getgroups().is_ok_and(|groups| groups.contains(&group))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn group_may_read_a_read_only_secret_or_one_that_root_shares() {
        assert!(is_private(0o600, false) && is_private(0o440, false) && is_private(0o640, true));
        assert!(!is_private(0o640, false));
        assert!([0o660, 0o460, 0o650, 0o644, 0o444, 0o602].iter().all(|mode| !is_private(*mode, true)));
    }

    #[test]
    fn mounted_secret_with_a_byte_order_mark_is_read() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, "\u{feff}one\rtwo\r").unwrap();
        fs::set_permissions(&file, fs::Permissions::from_mode(0o440)).unwrap();
        assert_eq!(read(file.path()).unwrap(), "one\ntwo\n");
    }

    #[test]
    fn exposed_and_oversized_files_are_refused() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, "key\n").unwrap();
        assert_eq!(read(file.path()).unwrap(), "key\n");
        file.as_file().set_len(text::SIZE_MAX as u64 + 1).unwrap();
        assert!(read(file.path()).unwrap_err().to_string().ends_with("it exceeds the limit of 16 MiB"));
        fs::set_permissions(&file, fs::Permissions::from_mode(0o644)).unwrap();
        assert!(matches!(read(file.path()), Err(SecretError::Exposed { mode: 0o644, .. })));
    }
}
