//! Migrates the store's layout to this build's version: a backup first, then one step at a time.
//!
//! A build also reads the previous layout, so servers can be upgraded one by one, and the last one migrates the store.
//! Each batch of a step is conditional on the step's starting layout, so an interrupted migration resumes and
//! concurrent ones apply it only once.
//!
//! An upgrade does not change the revision hash of a configuration that uses no newer key. A server before 0.3.0 cannot
//! read a plan that sheds by measured load, nor the input of a decision that used it. In a fleet with Placements, it
//! may also be unable to replay other decisions of 0.3.0, including those made mid-upgrade.

use crate::backup::BackupOperationError;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use tidegate_controller::keys::{self, CURRENT_LAYOUT};
use tidegate_store::record::BackupHeader;
use tidegate_store::{Condition, Op, Store, Txn};

struct MigrationStep {
    to: u32,
    /// Returns the next batch of changes, or none when the step is complete. Called again after each batch, possibly by
    /// another server.
    next: fn(&dyn Store) -> Result<Vec<Op>, BackupOperationError>,
}

/// All steps in order. Unversioned stores are layout 0. The first step only adds the version, which locks out older
/// builds.
const STEPS: &[MigrationStep] = &[MigrationStep { to: 1, next: |_| Ok(Vec::new()) }];

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MigrationOutcome {
    /// The store already has this build's layout.
    Current,
    /// The store keeps this older layout, which this build can read, because no backup folder was given.
    Skipped(u32),
    /// The store was migrated from this layout, after a backup to this path.
    Migrated(u32, PathBuf),
}

/// Returns the store's layout, or `None` if it is empty.
pub fn layout(store: &dyn Store) -> Result<Option<u32>, BackupOperationError> {
    if let Some(row) = store.get(keys::LAYOUT)? {
        // A value that this build cannot read counts as a newer layout.
        return Ok(Some(row.value.try_into().map_or(u32::MAX, u32::from_be_bytes)));
    }
    let has_journal = store.get(keys::END)?.is_some();
    // A store that has data but no version is layout 0.
    Ok(has_journal.then_some(0))
}

/// Migrates the store to this build's layout, after writing a backup to `folder`. Without a folder, an older layout is
/// left as it is. Nothing changes if the backup fails; after a store failure, call again to resume.
pub fn migrate(
    store: &dyn Store,
    folder: Option<&Path>,
    head: &BackupHeader,
) -> Result<MigrationOutcome, BackupOperationError> {
    run_steps(store, folder, head, CURRENT_LAYOUT, STEPS)
}

/// Migrates to the layout `last`, which `steps` lead to.
fn run_steps(
    store: &dyn Store,
    folder: Option<&Path>,
    head: &BackupHeader,
    last: u32,
    steps: &[MigrationStep],
) -> Result<MigrationOutcome, BackupOperationError> {
    let Some(found) = layout(store)? else {
        // The store is new. Another server may be initialising it with the same version.
        store.txn(Txn::of(vec![Op::put(keys::LAYOUT, last.to_be_bytes())]).when(keys::LAYOUT, Condition::Absent))?;
        return Ok(MigrationOutcome::Current);
    };
    if found > last {
        return Err(BackupOperationError::Newer { found, known: last });
    }
    if found == last {
        return Ok(MigrationOutcome::Current);
    }
    let Some(folder) = folder else { return Ok(MigrationOutcome::Skipped(found)) };
    let file = backup(store, folder, head, found)?;
    for step in steps.iter().filter(|step| step.to > found) {
        let starting_layout = || match step.to - 1 {
            0 => Condition::Absent,
            number => Condition::Value(number.to_be_bytes().to_vec()),
        };
        loop {
            let mut ops = (step.next)(store)?;
            let done = ops.is_empty();
            if done {
                ops.push(Op::put(keys::LAYOUT, step.to.to_be_bytes()));
            }
            let outcome = store.txn(Txn::of(ops).when(keys::LAYOUT, starting_layout()))?;
            // If the condition fails, another server has already completed this step.
            if done || !outcome.succeeded {
                break;
            }
        }
    }
    Ok(MigrationOutcome::Migrated(found, file))
}

/// Atomically writes a backup under a unique name.
fn backup(store: &dyn Store, folder: &Path, head: &BackupHeader, found: u32) -> Result<PathBuf, BackupOperationError> {
    fs::create_dir_all(folder)?;
    let file = folder.join(format!("layout-{found}-{}.backup", head.at.0));
    let mut temporary = tempfile::NamedTempFile::new_in(folder)?;
    crate::backup::write(&*store.snapshot()?, head, std::io::BufWriter::new(temporary.as_file_mut()))?;
    temporary.as_file().sync_all()?;
    temporary.persist(&file).map_err(|error| error.error)?;
    File::open(folder)?.sync_all()?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;
    use tidegate_domain::Wall;
    use tidegate_store::Memory;
    use tidegate_store::record::ChainLink;

    fn head() -> BackupHeader {
        BackupHeader { at: Wall(1_700_000_000_000), version: "0.2.0".to_owned() }
    }

    /// An unversioned store with 250 keys that a later layout moves.
    fn old() -> Memory {
        let store = Memory::new(8);
        let end = keys::encode_end(&ChainLink { sequence: 0, hash: [0; 32] });
        store.txn(Txn::of(vec![Op::put(keys::END, end)])).unwrap();
        for n in 0..250 {
            store.txn(Txn::of(vec![Op::put(format!("old/{n:03}"), "x")])).unwrap();
        }
        store
    }

    thread_local! {
        /// Batches until the injected failure. -1 means never.
        static LEFT: Cell<i32> = const { Cell::new(-1) };
    }

    /// Moves the keys under `old/`, forty at a time.
    fn moves(store: &dyn Store) -> Result<Vec<Op>, BackupOperationError> {
        if LEFT.replace(LEFT.get() - 1) == 0 {
            return Err(BackupOperationError::Io(std::io::Error::other("killed here")));
        }
        let (_, rows) = store.range("old/")?;
        let both = |(key, row): (String, tidegate_store::record::Row)| {
            [Op::put(key.replace("old/", "new/"), row.value), Op::delete(key)]
        };
        Ok(rows.into_iter().take(40).flat_map(both).collect())
    }
    const LATER: &[MigrationStep] =
        &[MigrationStep { to: 1, next: |_| Ok(Vec::new()) }, MigrationStep { to: 2, next: moves }];

    fn count(store: &dyn Store, prefix: &str) -> usize {
        store.range(prefix).unwrap().1.len()
    }

    #[test]
    fn older_store_is_backed_up_then_migrated() {
        let dir = tempfile::tempdir().unwrap();
        let store = old();
        let MigrationOutcome::Migrated(0, file) = run_steps(&store, Some(dir.path()), &head(), 2, LATER).unwrap()
        else {
            panic!("expected a migration from layout 0")
        };
        assert_eq!((count(&store, "old/"), count(&store, "new/"), layout(&store).unwrap()), (0, 250, Some(2)));
        let restored = Memory::new(8);
        crate::backup::restore_from(&file, &restored, head().at, "0.1.0").unwrap();
        assert_eq!((count(&restored, "old/"), layout(&restored).unwrap()), (250, Some(0)), "the backup's layout");
        assert_eq!(run_steps(&store, Some(dir.path()), &head(), 2, LATER).unwrap(), MigrationOutcome::Current);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1, "exactly one backup, and no partial file");
    }

    #[test]
    fn interrupted_migration_resumes() {
        let dir = tempfile::tempdir().unwrap();
        let store = old();
        LEFT.set(3);
        assert!(run_steps(&store, Some(dir.path()), &head(), 2, LATER).is_err());
        assert_eq!((count(&store, "old/"), layout(&store).unwrap()), (130, Some(1)));
        LEFT.set(-1);
        let resumed = run_steps(&store, Some(dir.path()), &head(), 2, LATER).unwrap();
        assert!(matches!(resumed, MigrationOutcome::Migrated(1, _)));
        assert_eq!((count(&store, "new/"), layout(&store).unwrap()), (250, Some(2)));
    }

    #[test]
    fn without_a_backup_nothing_changes_and_a_newer_store_is_left_alone() {
        let dir = tempfile::tempdir().unwrap();
        let store = old();
        let file = dir.path().join("file");
        fs::write(&file, "").unwrap();
        assert!(run_steps(&store, Some(&file.join("folder")), &head(), 2, LATER).is_err());
        assert_eq!((count(&store, "old/"), layout(&store).unwrap()), (250, Some(0)));
        assert_eq!(run_steps(&store, None, &head(), 2, LATER).unwrap(), MigrationOutcome::Skipped(0));
        run_steps(&store, Some(dir.path()), &head(), 2, LATER).unwrap();
        let refused = migrate(&store, None, &head()).unwrap_err();
        assert!(refused.to_string().contains("layout 2"), "{refused}");
        assert!(matches!(refused, BackupOperationError::Newer { .. }), "{refused}");
        let empty = Memory::new(8);
        assert_eq!(layout(&empty).unwrap(), None);
        assert_eq!(migrate(&empty, None, &head()).unwrap(), MigrationOutcome::Current);
        assert_eq!(layout(&empty).unwrap(), Some(CURRENT_LAYOUT));
    }
}
