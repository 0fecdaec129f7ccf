//! Migrates the store to this build's layout, which shuts the servers of earlier layouts out
//! (`docs/decisions/0138-lead-only-on-the-current-layout.md`).
//!
//! A server backs up a store of an earlier layout when it starts, while it can still exit without having changed
//! anything. The migration itself is one transaction, so it adds no time without a leader.

use crate::backup::BackupOperationError;
use std::fs::{self, File};
use std::io::BufWriter;
use std::path::{Path, PathBuf};
use tempfile::NamedTempFile;
use tidegate_controller::keys::{self, CURRENT_LAYOUT};
use tidegate_controller::persist;
use tidegate_global::GlobalStore;
use tidegate_global::backup::GlobalBackupError;
use tidegate_store::record::BackupHeader;
use tidegate_store::{Condition, Op, Store, Txn};

/// Backs up a store of an earlier layout to `folder`, and `global` with it. Returns the files, which replace the
/// earlier backups of that layout, so that a server that keeps restarting does not fill its disk.
pub fn back_up(
    store: &dyn Store,
    global: Option<&dyn GlobalStore>,
    folder: &Path,
    head: &BackupHeader,
) -> Result<Vec<PathBuf>, BackupOperationError> {
    let Some(found) = persist::layout(store)?.filter(|found| *found < CURRENT_LAYOUT) else { return Ok(Vec::new()) };
    fs::create_dir_all(folder)?;
    let own = NamedTempFile::new_in(folder)?;
    crate::backup::write(&*store.snapshot()?, head, BufWriter::new(own.as_file()))?;
    let mut written = vec![(own, format!("layout-{found}.backup"))];
    if let Some(global) = global {
        let file = NamedTempFile::new_in(folder)?;
        match tidegate_global::backup::write(global, head, file.as_file()) {
            Ok(_) => written.push((file, format!("layout-{found}-global.backup"))),
            Err(GlobalBackupError::NoRecords) => {}
            Err(error) => return Err(BackupOperationError::Global(error)),
        }
    }
    // Another server may have migrated the store meanwhile. The copies may then be of no use to the earlier release,
    // and must not replace ones that are.
    if persist::layout(store)? != Some(found) {
        return Ok(Vec::new());
    }
    let mut paths = Vec::new();
    for (file, name) in written {
        let path = folder.join(name);
        file.as_file().sync_all()?;
        file.persist(&path).map_err(|failed| failed.error)?;
        paths.push(path);
    }
    File::open(folder)?.sync_all()?;
    Ok(paths)
}

/// The last term that any server has taken, in whichever layout; 0 before the first.
pub(super) fn last_term(store: &dyn Store) -> Result<u64, BackupOperationError> {
    let before_layout_2 = persist::term_of(store.get(keys::TERM_BEFORE_LAYOUT_2)?.as_ref())?;
    Ok(persist::term(store)?.max(before_layout_2))
}

/// Gives the store this build's layout, unless it has it. Fails if it has a later one.
///
/// Afterwards no server of an earlier layout can lead, even if it was paused or cut off and never sees the version:
///
/// - Every write of a leader compares the term, and the migration ends that term.
/// - From layout 2 on, a server reads the version together with the term that it wants to succeed.
/// - Earlier servers read the version only when they start. They take a term of 0 to mean that its key is absent, and
///   campaign on that condition. A key that is present and holds 0 therefore makes each of their campaigns fail.
pub fn migrate(store: &dyn Store) -> Result<(), BackupOperationError> {
    const COMPARED: [&str; 3] = [keys::LAYOUT, keys::TERM, keys::TERM_BEFORE_LAYOUT_2];
    loop {
        // These are read first, so the transaction fails if anything that is read below has changed since.
        let rows = store.get_all(&COMPARED)?;
        let found = persist::layout(store)?;
        if found == Some(CURRENT_LAYOUT) {
            return Ok(());
        }
        let mut ops = vec![
            Op::put(keys::LAYOUT, CURRENT_LAYOUT.to_be_bytes()),
            Op::put(keys::TERM_BEFORE_LAYOUT_2, 0_u64.to_be_bytes()),
        ];
        if found.is_some() {
            ops.push(Op::put(keys::TERM, (last_term(store)? + 1).to_be_bytes()));
        }
        // A full store needs a leader too.
        let mut txn = Txn::of(ops).urgent();
        for (key, row) in COMPARED.into_iter().zip(rows) {
            txn = txn.when(key, row.map_or(Condition::Absent, |row| Condition::Modified(row.modified)));
        }
        if store.txn(txn)?.succeeded {
            if let Some(from) = found {
                tracing::info!(from, to = CURRENT_LAYOUT, "the store has this version's layout now");
            }
            return Ok(());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use tidegate_domain::Wall;
    use tidegate_store::Memory;
    use tidegate_store::record::{BackupPart, BackupReader, ChainLink, DATABASES};

    const HEAD: BackupHeader = BackupHeader { at: Wall(1_700_000_000_000), version: String::new() };

    /// A store in term 7, with the version `layout` if it has one.
    fn store_of(layout: Option<u32>) -> Memory {
        let store = Memory::new(8);
        let end = keys::encode_end(&ChainLink::default());
        let mut ops = vec![Op::put(keys::END, end), Op::put(keys::TERM_BEFORE_LAYOUT_2, 7_u64.to_be_bytes())];
        ops.extend(layout.map(|layout| Op::put(keys::LAYOUT, layout.to_be_bytes())));
        store.txn(Txn::of(ops)).unwrap();
        store
    }

    fn value_in(backup: &Path, wanted: &str) -> Option<Vec<u8>> {
        let mut reader = BackupReader::begin(File::open(backup).unwrap()).unwrap();
        let mut rows = Vec::new();
        while let Some(part) = reader.part().unwrap() {
            if let BackupPart::Keys(keys) = part {
                rows.extend(keys);
            }
        }
        rows.into_iter().find(|(key, _)| key == wanted).map(|(_, value)| value)
    }

    #[test]
    fn every_earlier_layout_is_migrated_once_and_its_term_ends() {
        for layout in [None, Some(1)] {
            let store = store_of(layout);
            migrate(&store).unwrap();
            assert_eq!(persist::layout(&store).unwrap(), Some(CURRENT_LAYOUT));
            assert_eq!(persist::term(&store).unwrap(), 8);
            let revision = store.revision().unwrap();
            migrate(&store).unwrap();
            assert_eq!(store.revision().unwrap(), revision);
        }
    }

    #[test]
    fn empty_store_gets_the_layout_without_a_backup_or_a_term() {
        let dir = tempfile::tempdir().unwrap();
        let store = Memory::new(8);
        assert!(back_up(&store, None, dir.path(), &HEAD).unwrap().is_empty());
        migrate(&store).unwrap();
        assert_eq!(persist::layout(&store).unwrap(), Some(CURRENT_LAYOUT));
        assert_eq!(store.get(keys::TERM).unwrap(), None);
    }

    #[test]
    fn later_layout_is_refused() {
        let store = store_of(Some(CURRENT_LAYOUT + 1));
        let revision = store.revision().unwrap();
        let refusal = migrate(&store).unwrap_err().to_string();
        assert!(refusal.contains("use the newer build"), "{refusal}");
        assert_eq!(store.revision().unwrap(), revision);
    }

    #[test]
    fn backups_of_both_stores_are_replaced_only_before_the_migration() {
        let dir = tempfile::tempdir().unwrap();
        let store = store_of(Some(1));
        let global = tidegate_global::over(Arc::new(Memory::new(8)));
        let back_up = || back_up(&store, Some(&*global), dir.path(), &HEAD).unwrap();
        let own_file = dir.path().join("layout-1.backup");
        let global_file = dir.path().join("layout-1-global.backup");
        assert_eq!(back_up(), [own_file.as_path()], "the global store has no record yet");

        let record = format!("{DATABASES}payroll");
        global.txn(Txn::of(vec![Op::put(record.as_str(), "record")])).unwrap();
        assert_eq!(back_up(), [own_file.as_path(), global_file.as_path()]);
        migrate(&store).unwrap();
        assert!(back_up().is_empty());

        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 2);
        assert_eq!(value_in(&own_file, keys::LAYOUT), Some(1_u32.to_be_bytes().to_vec()));
        assert_eq!(value_in(&global_file, &record), Some(b"record".to_vec()));
    }
}
