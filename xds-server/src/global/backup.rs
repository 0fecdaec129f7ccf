//! `--backup-global` and `--restore-global`.

use crate::backup::residency;
use crate::runtime::clock;
use anyhow::{Context, Result};
use std::fs::File;
use std::path::Path;
use tidegate_api::render::counted;
use tidegate_global::{GlobalStore, access_tokens, backup};
use tidegate_store::record::BackupHeader;

/// Writes a new file with mode 0600, which appears only when it is complete. Blocks.
pub(super) fn write(store: &dyn GlobalStore, path: &Path) -> Result<()> {
    let unwritable = || format!("{} cannot be written: name a new file in a writable directory", path.display());
    let file = tempfile::NamedTempFile::new_in(path.parent().unwrap_or(path)).with_context(unwritable)?;
    let head = BackupHeader { at: clock::wall(), version: env!("CARGO_PKG_VERSION").to_owned() };
    let failed = "the global store cannot be backed up";
    let has_tokens = store.get(access_tokens::VERSION).context(failed)?.is_some();
    let records = backup::write(store, &head, file.as_file()).context(failed)?;
    file.as_file().sync_all().with_context(unwritable)?;
    file.persist_noclobber(path).map_err(|failed| failed.error).with_context(unwritable)?;
    let tokens = if has_tokens { " and the stored access tokens" } else { "" };
    println!("wrote {}{tokens} to {}", counted(records, "database record"), path.display());
    Ok(())
}

/// `config` is the directory with the operator's current files. Blocks.
pub(super) fn restore(store: &dyn GlobalStore, path: &Path, config: Option<&Path>) -> Result<()> {
    // Files that cannot be used are reported while the store is still empty.
    let files = config.map(residency::load_files).transpose().context("nothing was restored")?;
    let failed = || format!("{} cannot be restored", path.display());
    let records = backup::restore(File::open(path).with_context(failed)?, store, clock::wall()).with_context(failed)?;
    if let Some(files) = files {
        let unfinished = "the restore did not finish: run it again with an unused prefix";
        for line in residency::leave_files_for_cells(store, files).context(unfinished)? {
            println!("unless a cell has kept its store, {line}");
        }
    } else if tidegate_cells::global::head(store).is_ok_and(|head| head.has_cells()) {
        println!(
            "unless a cell has kept its store, the first to join will withhold each country that its --config does not \
             permit"
        );
    }
    println!("restored {}; start the agents and servers with this store", counted(records, "database record"));
    // The restore is complete, so a failed read must not make it look failed. `tidegate check` has the notice too.
    if matches!(store.get(access_tokens::VERSION), Ok(Some(_))) {
        println!("{}", access_tokens::SUSPENSION_NOTICE);
    }
    Ok(())
}
