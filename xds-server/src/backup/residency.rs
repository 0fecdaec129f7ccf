//! Compares a restored configuration with a directory's, and stores the [`RestoreLimits`] that follow.
//!
//! Without `--config` on the restore, the first server to start uses its own files, which `config apply` does not
//! update. `config reload` confirms residency too. Until the confirmation:
//!
//! - A renamed class is found by its selector, and a renamed service by its domains. A class that cannot be found gets
//!   the countries that all classes of its service share, and keeps the backup's only if the files lack that service.
//! - If the files have moved a region to a forbidden country, its whole country in the backup is withheld.
//! - `status` has an alarm for each difference, and the residency report is `incomplete`.
//! - No pod is removed, and no primary or volume moves.
//!
//! `--confirm-residency` records any difference as a widening.
//!
//! Cells take their configuration from the global store, so it is that store's restore which limits them. The restore
//! cannot write the limits itself, because a cell that has kept its own store may hold a newer head. It only leaves its
//! files there, and the limits become a new head once the cells [know that none does](global::awaits_comparison).

use anyhow::{Context, Result, anyhow};
use std::path::Path;
use tidegate_cells::{Author, Configuration, Head, global};
use tidegate_config::Loaded;
use tidegate_controller::policy::Bundle;
use tidegate_controller::{history, keys, persist};
use tidegate_domain::{Fleet, Principal, RestoreLimits, Wall};
use tidegate_global::GlobalStore;
use tidegate_store::record::{AuditRecord, Entry, EntryBody, Event, EventKind, chunk, encode_entry};
use tidegate_store::{Condition, Op, Store, Txn, Urgency};

/// What ends the limits.
pub(crate) const HOW_TO_CONFIRM: &str =
    "an admin confirms by applying the right files with `tidegate config apply DIR --reason ...`";
/// The value of [`keys::UNCOMPARED_RESTORE`] if the operator has vouched for the backup's countries.
const CONFIRMED: &str = "confirmed";
/// The most widenings that one journal entry lists.
const WIDENINGS_MAX: usize = 100;

/// Names and contents.
type Documents = Vec<(String, Vec<u8>)>;

/// Lets the backup's countries hold whatever the files say. The comparison then journals a widening.
pub(crate) fn confirm(store: &dyn Store) -> Result<()> {
    store.txn(Txn::of(vec![Op::put(keys::UNCOMPARED_RESTORE, CONFIRMED)]))?;
    Ok(())
}

/// Compares once after each restore, and does nothing at other times. Returns lines for the operator.
pub(crate) fn compare_with_files(store: &dyn Store, dir: &Path, now: Wall) -> Result<Vec<String>> {
    let Some(marker) = store.get(keys::UNCOMPARED_RESTORE)? else { return Ok(Vec::new()) };
    let mut ops = vec![Op::delete(keys::UNCOMPARED_RESTORE)];
    let mut lines = Vec::new();
    // A cell serves nothing after a restore until it has the configuration of the global store.
    if let Some(backup) = stored_configuration(store)?.filter(|backup| backup.fleet.cells.is_empty()) {
        let is_confirmed = marker.value == CONFIRMED.as_bytes();
        let limits = match limits_of_directory(&backup, dir) {
            Err(_) if is_confirmed => RestoreLimits::default(),
            compared => compared?,
        };
        if is_confirmed {
            let widenings = widenings(&limits);
            lines.extend(widenings.iter().map(|widening| format!("WIDENS {widening}")));
            ops.extend(journal(store, &backup.fleet, widenings, now)?);
            ops.push(store_limits(store, backup, None)?);
        } else {
            lines = describe(&backup.fleet, &limits);
            ops.push(store_limits(store, backup, Some(&limits))?);
        }
    }
    // Of several servers that start together, the first decides.
    let txn = Txn::of(ops).when(keys::UNCOMPARED_RESTORE, Condition::Modified(marker.modified));
    Ok(if store.txn(txn)?.succeeded { lines } else { Vec::new() })
}

/// Whether the stored configuration is that of a fleet with cells.
pub(crate) fn has_cells(store: &dyn Store) -> Result<bool> {
    Ok(stored_configuration(store)?.is_some_and(|stored| !stored.fleet.cells.is_empty()))
}

/// Loads the files with which a backup is to be compared. Fails if they or their policy cannot be used.
pub(crate) fn load_files(dir: &Path) -> Result<Loaded> {
    let unusable = || format!("the configuration in {} cannot be used", dir.display());
    let files = tidegate_config::load_dir(dir).with_context(unusable)?;
    under_policy(&files).with_context(unusable)?;
    Ok(files)
}

/// Leaves `files` in a restored global store for [`limit_head`]. Returns the lines that it would give for the
/// backup's head.
pub(crate) fn leave_files_for_cells(store: &dyn GlobalStore, files: Loaded) -> Result<Vec<String>> {
    global::save_restore_files(store, &keys::encode_documents(&files.sources))?;
    let head = global::head(store)?;
    if !head.has_cells() {
        return Ok(Vec::new());
    }
    let backup = configuration_of(store, &head)?;
    Ok(describe(&backup.fleet, &limits(&backup, files)?))
}

/// The configuration of a restored head, with the limits among its documents.
#[derive(Debug)]
pub(crate) struct LimitedHead {
    pub(crate) configuration: Configuration,
    /// Encoded for the global store.
    pub(crate) documents: Vec<u8>,
    /// For the operator.
    pub(crate) lines: Vec<String>,
}

/// Compares a restored head with the files that the restore has left, or else with those in `dir`.
pub(crate) fn limit_head(store: &dyn GlobalStore, head: &Head, dir: &Path) -> Result<LimitedHead> {
    let backup = configuration_of(store, head)?;
    let files = match global::restore_files(store)? {
        Some(encoded) => tidegate_config::load_new_documents(decode(&encoded)?)?,
        None => load_files(dir)?,
    };
    let limits = limits(&backup, files)?;
    let lines = describe(&backup.fleet, &limits);
    let documents = keys::encode_documents(&with_limits(backup.sources, Some(&limits)));
    let author = Author { by: "restore".to_owned(), reason: "the global store was restored".to_owned() };
    let configuration = Configuration::of(&backup.fleet, &documents, author);
    Ok(LimitedHead { configuration, documents, lines })
}

fn configuration_of(store: &dyn GlobalStore, head: &Head) -> Result<Loaded> {
    Ok(tidegate_config::load_documents(decode(&global::documents(store, head)?)?)?)
}

fn decode(encoded: &[u8]) -> Result<Vec<(String, String)>> {
    Ok(texts(keys::decode_documents(encoded).context("the documents in the global store are damaged")?))
}

fn texts(documents: Documents) -> Vec<(String, String)> {
    documents.into_iter().map(|(name, text)| (name, String::from_utf8_lossy(&text).into_owned())).collect()
}

/// `None` if there is none that this version can use. A server then runs its own files or nothing.
fn stored_configuration(store: &dyn Store) -> Result<Option<Loaded>> {
    let Some(documents) = persist::documents(store)? else { return Ok(None) };
    Ok(tidegate_config::load_documents(texts(documents)).ok())
}

fn limits_of_directory(backup: &Loaded, dir: &Path) -> Result<RestoreLimits> {
    let files = tidegate_config::load_dir(dir).map_err(|errors| anyhow!("{errors}"));
    files.and_then(|files| limits(backup, files)).with_context(|| {
        format!(
            "the restored configuration cannot be compared with the one in {}: correct those files, or restore again \
             with --confirm-residency",
            dir.display()
        )
    })
}

fn limits(backup: &Loaded, files: Loaded) -> Result<RestoreLimits> {
    let files = under_policy(&files.or_bundle_of(&backup.policy))?;
    let mut limits = tidegate_config::restore_limits(&under_policy(backup)?, &files);
    // The backup may have been taken while an earlier restore was unconfirmed.
    limits.withheld.extend(RestoreLimits::among(&backup.policy).withheld);
    Ok(limits)
}

fn describe(backup: &Fleet, limits: &RestoreLimits) -> Vec<String> {
    let mut lines = limits.describe();
    lines.extend(unserved_classes(backup, limits));
    lines.push(format!("the permitted countries are not confirmed: {HOW_TO_CONFIRM}"));
    lines
}

fn under_policy(loaded: &Loaded) -> Result<Fleet> {
    let mask = Bundle::compile(loaded.policy.clone())?.mask(&loaded.fleet, None).mask;
    Ok(loaded.fleet.restricted(&mask, &[]))
}

/// One line for each class that the limits leave without an endpoint.
fn unserved_classes(fleet: &Fleet, limits: &RestoreLimits) -> Vec<String> {
    let mut lines = Vec::new();
    for (index, class) in fleet.classes.iter().enumerate() {
        let name = fleet.class_name(index.into());
        let endpoints = fleet.endpoints.iter().filter(|endpoint| endpoint.service == class.service);
        let countries = endpoints.map(|endpoint| fleet.regions[endpoint.region.at()].jurisdiction);
        let mut permitted = countries.filter(|country| class.permitted.contains(*country)).peekable();
        if permitted.peek().is_some() && permitted.all(|country| limits.withheld.contains(&(name.clone(), country))) {
            lines.push(format!("{name} STOPS: no country with its endpoints is left"));
        }
    }
    lines
}

fn widenings(limits: &RestoreLimits) -> Vec<String> {
    let listed = limits.withheld.iter().take(WIDENINGS_MAX);
    let mut lines: Vec<String> =
        listed.map(|(class, country)| format!("{class}: permitted in {country} by the backup only")).collect();
    if limits.withheld.len() > WIDENINGS_MAX {
        lines.push(format!("and {} more", limits.withheld.len() - WIDENINGS_MAX));
    }
    lines
}

/// The writes that append a widening to the journal. No server has written there since the restore.
fn journal(store: &dyn Store, fleet: &Fleet, changes: Vec<String>, now: Wall) -> Result<Vec<Op>> {
    if changes.is_empty() {
        return Ok(Vec::new());
    }
    let record = AuditRecord::Widened { revision: fleet.revision.to_string(), changes, canary_edge: None };
    let event = Event {
        subject: Principal("restore".to_owned()),
        reason: "restored with --confirm-residency".to_owned(),
        kind: EventKind::Audit(record),
        decision: None,
    };
    let entry = Entry::following(&history::end(store)?, now, EntryBody::Event(event));
    let end = Op::put(keys::END, keys::encode_end(&entry.link()));
    Ok(vec![Op::put(keys::journal(entry.sequence), encode_entry(&entry)), end])
}

/// Replaces any limits among `documents`. They stay sorted as a loaded configuration has them, because a cell recognises
/// its head's documents by their digest.
fn with_limits(mut documents: Documents, limits: Option<&RestoreLimits>) -> Documents {
    documents.retain(|(name, _)| name != RestoreLimits::FILE);
    if let Some(limits) = limits {
        documents.push((RestoreLimits::FILE.to_owned(), limits.text().into_bytes()));
        documents.sort();
    }
    documents
}

/// Stores the backup's documents with these limits, and returns the write that makes them the active ones.
fn store_limits(store: &dyn Store, backup: Loaded, limits: Option<&RestoreLimits>) -> Result<Op> {
    let chunked = chunk(&keys::encode_documents(&with_limits(backup.sources, limits)))?;
    for (_, blob) in &chunked.blobs {
        store.put_blob(blob, Urgency::Ordinary)?;
    }
    Ok(Op::put(keys::DOCUMENTS, chunked.root.0.to_vec()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::directory_of;
    use std::collections::BTreeSet;
    use std::sync::Arc;
    use tidegate_cells::global::Proposer;
    use tidegate_cells::{CellState, HeadChange, codec};
    use tidegate_domain::Jurisdiction;
    use tidegate_store::Memory;

    const CELL: &str = "apiVersion: tidegate/v1\nkind: Cell\nname: all\n\
        spec: { providers: [aws, azure, gcp], clientGroups: [edge-de, edge-us], servers: ['http://127.0.0.1:1'] }\n";
    const WITHHELD: &str = "payroll/eu is not served in DE";

    /// The example in one cell, with these lines in place of the name and countries of its class `eu`.
    fn files(class: &str) -> Vec<(String, String)> {
        let mut all = tidegate_config::example_payroll();
        for (_, text) in &mut all {
            *text = text.replace("name: eu\n      permitted: [DE, NL]", class);
        }
        all.push(("cell.yaml".to_owned(), CELL.to_owned()));
        all
    }

    fn old_files() -> Vec<(String, String)> {
        files("name: eu\n      permitted: [DE, NL]")
    }

    fn renamed_and_narrowed_files() -> Vec<(String, String)> {
        files("name: europe\n      permitted: [NL]")
    }

    /// A global store whose head has the old files.
    fn global_store() -> Result<Arc<dyn GlobalStore>> {
        let store = tidegate_global::over(Arc::new(Memory::new(8)));
        let old = tidegate_config::load_documents(old_files())?;
        let documents = keys::encode_documents(&old.sources);
        let change = HeadChange::Configure(Configuration::of(&old.fleet, &documents, Author::default()));
        let state = CellState::load(None, "all", true, 0);
        let proposer = Proposer { state: &state, agreeing: &BTreeSet::new(), wall: Wall(1) };
        global::commit(&*store, proposer, change, Some(&documents))?;
        Ok(store)
    }

    #[test]
    fn limited_head_withholds_the_country_of_a_renamed_class_and_loads_with_its_digest() -> Result<()> {
        let store = global_store()?;
        let head = global::head(&*store)?;
        let dir = directory_of(renamed_and_narrowed_files())?;
        let limited = limit_head(&*store, &head, dir.path())?;
        assert_eq!(limited.configuration.revision, head.configuration.revision);

        let loaded = tidegate_config::load_documents(decode(&limited.documents)?)?;
        assert_eq!(codec::digest(&keys::encode_documents(&loaded.sources)), limited.configuration.documents);
        let served = under_policy(&loaded)?;
        let eu = &served.classes[0].permitted;
        assert!(!eu.contains(Jurisdiction::new("DE")?), "{eu:?}");
        assert!(eu.contains(Jurisdiction::new("NL")?), "{eu:?}");
        Ok(())
    }

    #[test]
    fn files_of_the_restore_take_the_place_of_a_servers_old_ones() -> Result<()> {
        let store = global_store()?;
        let head = global::head(&*store)?;
        let own = directory_of(old_files())?;
        let withholds = |lines: &[String]| lines.iter().any(|line| line.starts_with(WITHHELD));
        assert!(!withholds(&limit_head(&*store, &head, own.path())?.lines));

        let current = directory_of(renamed_and_narrowed_files())?;
        assert!(withholds(&leave_files_for_cells(&*store, load_files(current.path())?)?));
        assert!(withholds(&limit_head(&*store, &head, own.path())?.lines));
        Ok(())
    }
}
