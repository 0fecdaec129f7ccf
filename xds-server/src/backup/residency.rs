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
//! `--confirm-residency` records any difference as a widening. Cells take their configuration from the global store,
//! and are not compared.

use anyhow::{Context, Result, anyhow};
use std::path::Path;
use tidegate_config::Loaded;
use tidegate_controller::policy::Bundle;
use tidegate_controller::{history, keys, persist};
use tidegate_domain::{Fleet, Principal, RestoreLimits, Wall};
use tidegate_store::record::{AuditRecord, Entry, EntryBody, Event, EventKind, chunk, encode_entry};
use tidegate_store::{Condition, Op, Store, Txn, Urgency};

/// What ends the limits.
pub(crate) const HOW_TO_CONFIRM: &str =
    "an admin confirms by applying the right files with `tidegate config apply DIR --reason ...`";
/// The value of [`keys::UNCOMPARED_RESTORE`] if the operator has vouched for the backup's countries.
const CONFIRMED: &str = "confirmed";
/// The most widenings that one journal entry lists.
const WIDENINGS_MAX: usize = 100;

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
        let limits = match limits(&backup, dir) {
            Err(_) if is_confirmed => RestoreLimits::default(),
            compared => compared?,
        };
        if is_confirmed {
            let widenings = widenings(&limits);
            lines.extend(widenings.iter().map(|widening| format!("WIDENS {widening}")));
            ops.extend(journal(store, &backup.fleet, widenings, now)?);
            ops.push(store_limits(store, backup, None)?);
        } else {
            lines = limits.describe();
            lines.extend(unserved_classes(&backup.fleet, &limits));
            lines.push(format!("the permitted countries are not confirmed: {HOW_TO_CONFIRM}"));
            ops.push(store_limits(store, backup, Some(&limits))?);
        }
    }
    // Of several servers that start together, the first decides.
    let txn = Txn::of(ops).when(keys::UNCOMPARED_RESTORE, Condition::Modified(marker.modified));
    Ok(if store.txn(txn)?.succeeded { lines } else { Vec::new() })
}

/// `None` if there is none that this version can use. A server then runs its own files or nothing.
fn stored_configuration(store: &dyn Store) -> Result<Option<Loaded>> {
    let Some(documents) = persist::documents(store)? else { return Ok(None) };
    let texts = documents.into_iter().map(|(name, text)| (name, String::from_utf8_lossy(&text).into_owned()));
    Ok(tidegate_config::load_documents(texts.collect()).ok())
}

fn limits(backup: &Loaded, dir: &Path) -> Result<RestoreLimits> {
    let files = tidegate_config::load_dir(dir).map_err(|errors| anyhow!("{errors}"));
    let files = files.and_then(|files| under_policy(&files.or_bundle_of(&backup.policy))).with_context(|| {
        format!(
            "the restored configuration cannot be compared with the one in {}: correct those files, or restore again \
             with --confirm-residency",
            dir.display()
        )
    })?;
    let mut limits = tidegate_config::restore_limits(&under_policy(backup)?, &files);
    // The backup may have been taken while an earlier restore was unconfirmed.
    limits.withheld.extend(RestoreLimits::among(&backup.policy).withheld);
    Ok(limits)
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

/// Stores the backup's documents with these limits, and returns the write that makes them the active ones.
fn store_limits(store: &dyn Store, backup: Loaded, limits: Option<&RestoreLimits>) -> Result<Op> {
    let mut documents = backup.sources;
    documents.retain(|(name, _)| name != RestoreLimits::FILE);
    if let Some(limits) = limits {
        documents.push((RestoreLimits::FILE.to_owned(), limits.text().into_bytes()));
        documents.sort();
    }
    let chunked = chunk(&keys::encode_documents(&documents))?;
    for (_, blob) in &chunked.blobs {
        store.put_blob(blob, Urgency::Ordinary)?;
    }
    Ok(Op::put(keys::DOCUMENTS, chunked.root.0.to_vec()))
}
