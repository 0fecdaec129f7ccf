//! Atomic and durable replacement of a file.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// The permission bits of a new file, which the umask may reduce.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Mode(u32);

impl Mode {
    /// Only the umask restricts access, as with [`File::create`].
    pub const DEFAULT: Self = Self(0o666);
    /// Anyone may read the file, and only its owner may write it. For certificates.
    pub const PUBLIC: Self = Self(0o644);
    /// Only the owner may read or write the file. For keys, tokens and passwords.
    pub const PRIVATE: Self = Self(0o600);
}

/// Creates or replaces the file at `path`, whose directory must exist.
///
/// A reader sees all of the old contents or all of the new, even after a power cut. After `Ok` the new contents are on
/// disk. After an error the old contents remain, unless only the final sync of the directory failed.
///
/// The call waits for two syncs, so keep it away from requests and lease renewals. It writes to [`temporary_path`]
/// first, so the caller must ensure that `path` has one writer at a time.
pub fn replace_file(path: &Path, contents: impl AsRef<[u8]>, mode: Mode) -> io::Result<()> {
    replace_file_with(path, mode, |file| file.write_all(contents.as_ref()))
}

/// Like [`replace_file`], for contents that `write` produces in pieces. If it uses a buffer, it must flush that.
pub fn replace_file_with<T>(path: &Path, mode: Mode, write: impl FnOnce(&mut File) -> io::Result<T>) -> io::Result<T> {
    let temporary = temporary_path(path);
    // A file left by a crash could have any mode, so it is not reused.
    remove_if_present(&temporary)?;
    let mut file = File::options().write(true).create_new(true).mode(mode.0).open(&temporary)?;
    let written = write(&mut file).and_then(|value| file.sync_all().map(|()| value));
    drop(file);
    let value = written.inspect_err(|_| {
        // If the disk is full, the partial file must not keep it so.
        let _ = fs::remove_file(&temporary);
    })?;
    fs::rename(&temporary, path)?;
    File::open(directory_of(path))?.sync_all()?;
    Ok(value)
}

/// The file that is renamed to `path` when it is complete. Its name is fixed, so crashes leave at most one behind.
#[must_use]
pub fn temporary_path(path: &Path) -> PathBuf {
    path.with_added_extension("new")
}

/// Removes a file. It is no error if there is none.
pub fn remove_if_present(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

/// The directory that contains `path`. For a bare file name it is `.`, because the empty path cannot be opened.
#[must_use]
pub fn directory_of(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn old_contents_stay_until_the_new_are_complete() -> io::Result<()> {
        let dir = tempfile::tempdir()?;
        let path = dir.path().join("state");
        replace_file(&path, "the old contents", Mode::DEFAULT)?;
        let meanwhile = replace_file_with(&path, Mode::DEFAULT, |file| {
            file.write_all(b"new")?;
            fs::read_to_string(&path)
        })?;
        assert_eq!(meanwhile, "the old contents");
        assert_eq!(fs::read_to_string(&path)?, "new");
        assert_eq!(fs::read_dir(dir.path())?.count(), 1);
        Ok(())
    }

    #[test]
    fn failed_write_keeps_the_old_file_and_leaves_no_other() -> io::Result<()> {
        let dir = tempfile::tempdir()?;
        let path = dir.path().join("state");
        fs::write(&path, "old")?;
        let result: io::Result<()> = replace_file_with(&path, Mode::DEFAULT, |file| {
            file.write_all(b"ne")?;
            Err(io::ErrorKind::StorageFull.into())
        });
        assert_eq!(result.map_err(|error| error.kind()), Err(io::ErrorKind::StorageFull));
        assert_eq!(fs::read_to_string(&path)?, "old");
        assert_eq!(fs::read_dir(dir.path())?.count(), 1);
        Ok(())
    }

    #[test]
    fn secret_is_private_before_its_first_byte_despite_readable_leftovers() -> io::Result<()> {
        let dir = tempfile::tempdir()?;
        let path = dir.path().join("ca.key");
        for leftover in [path.clone(), temporary_path(&path)] {
            fs::write(&leftover, "old")?;
            fs::set_permissions(&leftover, fs::Permissions::from_mode(0o666))?;
        }
        let while_writing = replace_file_with(&path, Mode::PRIVATE, |file| file.metadata())?;
        assert_eq!(while_writing.permissions().mode() & 0o777, 0o600);
        assert_eq!(fs::metadata(&path)?.permissions().mode() & 0o777, 0o600);
        Ok(())
    }

    #[test]
    fn files_with_one_stem_have_different_temporary_files() {
        assert_ne!(temporary_path(Path::new("ca.key")), temporary_path(Path::new("ca.pem")));
    }

    #[test]
    fn bare_file_name_is_in_the_current_directory() {
        assert_eq!(directory_of(Path::new("state")), Path::new("."));
        assert_eq!(directory_of(Path::new("/var/state")), Path::new("/var"));
    }
}
