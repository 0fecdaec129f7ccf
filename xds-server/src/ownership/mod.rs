//! Keeps the servers of other fleets out of a store (`docs/concepts/high-availability.md`).
//!
//! [`admit`] judges a server before its first write. A [`Keeper`] then keeps the store's record current.
//!
//! The record has fingerprints of the gossip keys, CAs and configuration directories. A directory matches if it has an
//! endpoint and a prober in common with the active configuration, of which one is more than a pool's name or a prober
//! on loopback.
//!
//! The record is part of every backup, and running servers write it back into an emptied etcd. A store of an older
//! version gains it when an upgraded server hears a prober. If that server's directory does not match, it must first
//! lead for ten minutes. Until then the store admits any server.

mod claimant;
mod keeper;
mod marks;
mod record;
#[cfg(test)]
mod tests;

pub(crate) use claimant::{CellClaim, Claimant};
pub(crate) use keeper::Keeper;

use crate::flags::Serve;
use anyhow::{Result, bail};
use keeper::Directory;
use marks::{Likeness, Marks, Verdict};
use record::{Owner, StoredOwner};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tidegate_controller::{keys, persist};
use tidegate_domain::Fleet;
use tidegate_store::record::decode_fleet;
use tidegate_store::{Store, StoreError};

/// Every live server renews its row in the member list within this time.
const RENEWAL_WINDOW: Duration = Duration::from_secs(3);

/// The identity of the fleet that owns the store, if one has claimed it.
pub(crate) fn fleet_id(store: &dyn Store) -> Result<Option<String>, StoreError> {
    let owner = store.get(keys::OWNER)?.and_then(|row| serde_json::from_slice::<Owner>(&row.value).ok());
    Ok(owner.map(|owner| owner.id))
}

/// Fails if the store belongs to another fleet or to a later release. Call this before anything is written.
pub(crate) async fn admit(flags: &Serve, store: &Arc<dyn Store>) -> Result<Keeper> {
    let claimant = Claimant::new(flags);
    let dir = flags.config.clone();
    let store = Arc::clone(store);
    let judge = move || {
        // The owner's record may know this directory by the revision that an earlier release computed.
        let directory = dir.and_then(|dir| tidegate_config::ConfigFiles::read(&dir).load_as_stored().ok());
        admit_with(claimant, directory.as_ref().map(|loaded| &loaded.fleet), &store)
    };
    tokio::task::spawn_blocking(judge).await?
}

/// Like [`admit`], for a server whose directory holds the fleet `directory`, if it is valid. Blocks.
fn admit_with(claimant: Claimant, directory: Option<&Fleet>, store: &Arc<dyn Store>) -> Result<Keeper> {
    let revisions = Vec::from_iter(directory.map(|fleet| fleet.revision.to_string()));
    let marks = Marks { revisions: revisions.clone(), ..claimant.marks() };
    let records = tidegate_global::over(Arc::clone(store));
    let mut own_directory = Directory { revisions, has_other_fleet: false };
    // Another server may change the record meanwhile, and this one is then judged again.
    let owner = loop {
        persist::layout(&**store)?;
        // No server starts on a partly restored store. Loading it gives the error.
        if store.get(keys::RESTORING)?.is_some() {
            break None;
        }
        let found = StoredOwner::read(&*records, keys::OWNER)?;
        let fleet = Likeness::of_fleets(committed_fleet(&**store).as_ref(), directory);
        own_directory.has_other_fleet = fleet == Likeness::Different;
        let Some(owner) = &found.owner else {
            if directory.is_none() || !may_claim(&**store, &claimant, fleet)? {
                break None;
            }
            let owner = Owner::new(marks.clone())?;
            match found.replace(&*records, &owner) {
                Ok(false) => continue,
                // A server must start on a full store too. The keeper repeats the write.
                Ok(true) | Err(_) => break Some(owner),
            }
        };
        let comparison = owner.marks.compare(&marks, fleet);
        let belongs = match comparison.verdict() {
            Verdict::Belongs => true,
            Verdict::BelongsIfAlone => {
                tracing::warn!("the store knows none of this server's gossip keys; checking that no other server runs");
                !has_live_server(&**store)?
            }
            Verdict::Foreign => false,
        };
        if belongs {
            let mut owner = owner.clone();
            owner.marks.add(&own_directory.marks_to_record(&claimant));
            match found.replace(&*records, &owner) {
                Ok(false) => continue,
                Ok(true) | Err(_) => break Some(owner),
            }
        }
        // The live server may have started just now with the same new keys, and recorded them.
        if StoredOwner::read(&*records, keys::OWNER)?.owner != found.owner {
            continue;
        }
        if !claimant.adopts(owner) {
            bail!(claimant::refusal("--store", owner, comparison));
        }
        let adopted = owner.adopted_by(&claimant.name, marks.clone())?;
        if found.replace(&*records, &adopted)? {
            tracing::warn!(former = owner.id, identity = adopted.id, "adopted the store because of --adopt-store");
            break Some(adopted);
        }
    };
    Ok(Keeper::new(claimant, own_directory, owner, records))
}

/// Whether a server may claim a store that has no owner at once.
///
/// If a foreign server claimed a store that older servers use, it would lock them out at their upgrade. So such a store is
/// claimed here only with the same fleet and without other servers. Otherwise the [`Keeper`] waits for proof.
fn may_claim(store: &dyn Store, claimant: &Claimant, fleet: Likeness) -> Result<bool, StoreError> {
    if store.get(keys::PLAN)?.is_none() {
        return Ok(true);
    }
    let own_row = format!("{}{}", keys::SERVERS, claimant.name);
    Ok(fleet == Likeness::Same && member_rows(store)?.keys().all(|key| *key == own_row))
}

/// The fleet of the committed plan. If it cannot be read, the rest of the startup reports why.
fn committed_fleet(store: &dyn Store) -> Option<Fleet> {
    let plan = persist::committed(store).ok()??;
    decode_fleet(&persist::body(store, plan.fleet_blob).ok()?).ok()
}

/// The store revision of each row in the member list, by key.
fn member_rows(store: &dyn Store) -> Result<BTreeMap<String, u64>, StoreError> {
    let (_, rows) = store.range(keys::SERVERS)?;
    Ok(rows.into_iter().map(|(key, row)| (key, row.modified)).collect())
}

/// Waits to see whether any server renews its row. Rows outlive their servers, so their presence proves nothing.
fn has_live_server(store: &dyn Store) -> Result<bool, StoreError> {
    let before = member_rows(store)?;
    if before.is_empty() {
        return Ok(false);
    }
    #[expect(clippy::disallowed_methods, reason = "runs on a blocking thread, and only time shows a silence")]
    std::thread::sleep(RENEWAL_WINDOW);
    Ok(member_rows(store)?.iter().any(|(key, revision)| before.get(key) != Some(revision)))
}
