//! Reads files that hold keys, tokens and passwords, and refuses those that other users can access.

use nix::unistd::{Gid, getegid, getgroups};
use std::fs::{File, Metadata};
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

const SIZE_MAX: u64 = 16 << 20;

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

/// Reads a file that only its owner can access, or that root shares read-only with a group of this process.
pub fn read(path: &Path) -> Result<String, SecretError> {
    read_checked(path, |metadata| is_private(metadata.mode(), metadata.uid() == 0, is_own_group(metadata.gid().into())))
}

/// Like [`read`], but without the exception for root's files.
pub fn read_owner_only(path: &Path) -> Result<String, SecretError> {
    read_checked(path, |metadata| is_private(metadata.mode(), false, false))
}

fn read_checked(path: &Path, is_allowed: fn(&Metadata) -> bool) -> Result<String, SecretError> {
    let unreadable = |error| SecretError::Unreadable { path: path.to_owned(), error };
    // Checking the open file, not the path, leaves no gap in which the file could be replaced.
    let file = File::open(path).map_err(unreadable)?;
    let metadata = file.metadata().map_err(unreadable)?;
    if !is_allowed(&metadata) {
        return Err(SecretError::Exposed { path: path.to_owned(), mode: metadata.mode() & 0o777 });
    }
    let mut text = String::new();
    if file.take(SIZE_MAX + 1).read_to_string(&mut text).map_err(unreadable)? as u64 > SIZE_MAX {
        return Err(unreadable(io::Error::other("it is larger than 16 MiB")));
    }
    Ok(text)
}

/// Whether only the owner has access. As in PostgreSQL, a file of root may also be readable by its group, if this
/// process belongs to that group: Kubernetes mounts Secrets that way for a pod with `fsGroup`.
fn is_private(mode: u32, owned_by_root: bool, in_own_group: bool) -> bool {
    let forbidden = if owned_by_root && in_own_group { 0o037 } else { 0o077 };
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
    fn only_root_may_share_a_secret_with_a_group_of_the_process() {
        assert!(is_private(0o600, false, false) && is_private(0o440, true, true) && is_private(0o640, true, true));
        assert!(!is_private(0o440, false, true) && !is_private(0o440, true, false));
        assert!([0o660, 0o650, 0o644, 0o602].iter().all(|mode| !is_private(*mode, true, true)));
    }

    #[test]
    fn exposed_and_oversized_files_are_refused() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, "key\n").unwrap();
        assert_eq!(read(file.path()).unwrap(), "key\n");
        file.as_file().set_len(SIZE_MAX + 1).unwrap();
        assert!(matches!(read(file.path()), Err(SecretError::Unreadable { .. })));
        fs::set_permissions(&file, fs::Permissions::from_mode(0o644)).unwrap();
        assert!(matches!(read(file.path()), Err(SecretError::Exposed { mode: 0o644, .. })));
    }
}
