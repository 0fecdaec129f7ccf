//! Makes room for a base backup, which needs an empty data directory, WAL directory and tablespace directories.

use crate::clock;
use std::fs;
use std::io::{self, Error};
use std::path::{Path, PathBuf};
use tidegate_process::file::{Mode, replace_file};

/// File in the state directory with the target of the link `pg_wal`, which must outlast a failed copy.
const WAL_DIR: &str = "wal-directory";
/// File in the state directory with the tablespaces that were empty when the unfinished copy began. `pg_basebackup` does not
/// clean them up.
const FILLING: &str = "copying-into";

/// The directories outside the data directory that a base backup will fill.
pub(super) struct Volumes {
    pub(super) wal: Option<PathBuf>,
}

/// A directory that is missing or unreadable counts as empty.
fn is_empty(dir: &Path) -> bool {
    !fs::read_dir(dir).is_ok_and(|mut files| files.next().is_some())
}

fn move_aside(dir: &Path, suffix: &str) -> io::Result<PathBuf> {
    let aside = dir.with_added_extension(suffix);
    fs::rename(dir, &aside).map_err(|error| {
        Error::other(format!("{} needs a new base backup but cannot be moved aside ({error}): empty it", dir.display()))
    })?;
    tracing::warn!(kept = %aside.display(), "the data cannot follow the primary and was moved aside: delete it when it is no longer needed");
    Ok(aside)
}

/// Moves aside the directory that `link` points to, and updates the link to follow it.
fn move_target(link: &Path, suffix: &str) -> io::Result<()> {
    let Some(target) = fs::read_link(link).ok().filter(|to| to.is_absolute() && !is_empty(to)) else { return Ok(()) };
    // An earlier attempt may have come this far.
    if target.extension().is_some_and(|last| last.to_string_lossy().starts_with("before-")) {
        return Ok(());
    }
    let aside = move_aside(&target, suffix)?;
    fs::remove_file(link)?;
    std::os::unix::fs::symlink(aside, link)
}

impl Volumes {
    /// Moves aside `data` and the directories that it links to, so that the old copy stays whole. Other directories are
    /// never touched, even if the primary has a tablespace there.
    pub(super) fn make_room<'a>(
        data: &Path,
        state: &Path,
        tablespaces: impl Iterator<Item = &'a str>,
    ) -> io::Result<Self> {
        let suffix = format!("before-{}", clock::wall().0);
        let wal_link = data.join("pg_wal");
        if !is_empty(data) {
            if !state.join(WAL_DIR).exists() && wal_link.is_symlink() {
                let wal_dir = data.join(fs::read_link(&wal_link)?);
                replace_file(&state.join(WAL_DIR), wal_dir.to_string_lossy().as_bytes(), Mode::DEFAULT)?;
            }
            for link in fs::read_dir(data.join("pg_tblspc")).into_iter().flatten() {
                move_target(&link?.path(), &suffix)?;
            }
            if let Err(error) = move_target(&wal_link, &suffix) {
                tracing::warn!("the new copy keeps its WAL in the data directory, because {error}");
            }
            move_aside(data, &suffix)?;
        }
        // Remove what an unfinished copy left in the tablespaces.
        let partly_filled = fs::read_to_string(state.join(FILLING)).unwrap_or_default();
        for partial in partly_filled.lines().flat_map(fs::read_dir).flatten() {
            fs::remove_dir_all(partial?.path())?;
        }
        let empty_tablespaces: Vec<&str> = tablespaces.filter(|dir| is_empty(Path::new(dir))).collect();
        replace_file(&state.join(FILLING), empty_tablespaces.join("\n"), Mode::DEFAULT)?;
        let wal_dir = fs::read_to_string(state.join(WAL_DIR)).ok().map(PathBuf::from);
        Ok(Self { wal: wal_dir.filter(|wal| is_empty(wal)) })
    }

    /// Records that the copy is complete.
    pub(super) fn mark_complete(state: &Path) -> io::Result<()> {
        replace_file(&state.join(FILLING), "", Mode::DEFAULT)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn linked_directories_move_with_the_data_and_others_stay() {
        let root = tempfile::tempdir().unwrap();
        let at = |name: &str| root.path().join(name);
        for dir in ["data/pg_tblspc", "fast/PG_15", "wal/archive_status", "foreign/PG_15"] {
            fs::create_dir_all(at(dir)).unwrap();
        }
        std::os::unix::fs::symlink(at("fast"), at("data/pg_tblspc/16400")).unwrap();
        std::os::unix::fs::symlink(at("wal"), at("data/pg_wal")).unwrap();
        let tablespaces = [at("fast"), at("foreign")];
        for _attempt in 0..2 {
            let volumes =
                Volumes::make_room(&at("data"), root.path(), tablespaces.iter().flat_map(|dir| dir.to_str())).unwrap();
            assert_eq!(volumes.wal, Some(at("wal")));
            assert!(["data", "fast", "wal"].iter().all(|dir| is_empty(&at(dir))));
            fs::create_dir_all(at("fast/partial")).unwrap();
        }
        assert!(at("foreign/PG_15").exists());
        let mut all = fs::read_dir(root.path()).unwrap().map(|entry| entry.unwrap().path());
        let old = all.find(|dir| dir.join("pg_tblspc").exists()).unwrap();
        assert!(old.join("pg_tblspc/16400/PG_15").exists() && old.join("pg_wal/archive_status").exists());
    }
}
