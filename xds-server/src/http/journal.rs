//! Serves the journal in its stored form, from the archive and the store, for clients that make reports from it.
//!
//! A client that verifies the hash chain itself must fetch every page.

use super::auth::Caller;
use super::extract::QueryParams;
use super::history::read;
use super::{JsonResult, Shared};
use crate::retention::Retention;
use anyhow::Result;
use axum::Json;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use tidegate_api::residency::{JournalEnd, JournalHead, JournalPage};
use tidegate_api::tokens::hex;
use tidegate_controller::StoreState;
use tidegate_controller::history::{self, SLICE_MAX};
use tidegate_store::archive::decision_in;
use tidegate_store::record::{assemble, encode_entry, input_values};
use tidegate_store::{BlobHash, Store};

/// A page ends after this many decisions, because each takes a request to the store, which may be far away.
const DECISIONS_MAX: usize = 32;
/// A page also ends once its blobs are this large, without those of its first decision, which include the fleet.
const BLOB_BYTES_MAX: usize = 2 << 20;

type Blobs = BTreeMap<BlobHash, Vec<u8>>;
type BlobLookup<'a> = dyn Fn(BlobHash) -> Option<Vec<u8>> + 'a;

#[cfg_attr(feature = "openapi", utoipa::path(get, path = "/v1/journal/head", responses((status = 200, body = JournalEnd))))]
pub(super) async fn journal_head(_: Caller, app: Shared) -> JsonResult<JournalEnd> {
    let model = app.model()?;
    let is_leaderless = app.store.is_shared() && model.is_leaderless();
    let recording = !is_leaderless && app.control_plane.store_state(&model) == StoreState::Healthy;
    let end = read(&app, |store| Ok(history::end(store)?)).await?;
    let head = JournalHead { sequence: end.sequence, hash: hex(&end.hash) };
    let fleet_id = read(&app, |store| Ok(crate::ownership::fleet_id(store)?)).await?;
    let server = app.flags.name.clone();
    Ok(Json(JournalEnd { api_version: tidegate_api::VERSION.to_owned(), head, recording, fleet_id, server }))
}

/// The position of a page of the journal.
#[derive(Debug, Clone, Copy, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(super) struct JournalQuery {
    /// Return the entries after this sequence number.
    #[serde(default)]
    after: u64,
}

#[cfg_attr(feature = "openapi", utoipa::path(get, path = "/v1/journal", params(JournalQuery), responses((status = 200, body = JournalPage))))]
pub(super) async fn journal_page(_: Caller, app: Shared, query: QueryParams<JournalQuery>) -> JsonResult<JournalPage> {
    let retention = Arc::clone(&app.retention);
    let after = query.0.after;
    Ok(Json(read(&app, move |store| page(&retention, store, after)).await?))
}

fn page(retention: &Retention, store: &dyn Store, after: u64) -> Result<JournalPage> {
    let verified = retention.verified_page(store, after, SLICE_MAX)?;
    let mut next = verified.next;
    let mut entries = Vec::new();
    let mut blobs = Blobs::new();
    let mut decisions = 0;
    let mut first_decision_bytes = 0;
    let mut source: Option<Box<BlobLookup<'_>>> = None;
    for entry in &verified.entries {
        let blob_bytes: usize = blobs.values().map(Vec::len).sum();
        if decisions == 1 {
            first_decision_bytes = blob_bytes;
        }
        if decisions == DECISIONS_MAX || blob_bytes - first_decision_bytes >= BLOB_BYTES_MAX {
            next = Some(entry.sequence.saturating_sub(1));
            break;
        }
        entries.push(STANDARD.encode(encode_entry(entry)));
        let Some(decision) = decision_in(entry) else { continue };
        decisions += 1;
        // A page lies within one archive file or in the store, so one source serves it, unless it is pruned meanwhile.
        let is_copied = source.as_deref().is_some_and(|source| add_input(decision.input, source, &mut blobs));
        if !is_copied && let Some((_, found)) = retention.decision(store, decision.id)? {
            add_input(decision.input, &*found, &mut blobs);
            source = Some(found);
        }
    }
    // The client checks the chain of the entries that it gets, but cannot know why it got none.
    let unreadable = if entries.is_empty() { verified.chain_error } else { None };
    let blobs = blobs.values().map(|bytes| STANDARD.encode(bytes)).collect();
    Ok(JournalPage { api_version: tidegate_api::VERSION.to_owned(), entries, blobs, unreadable, next })
}

/// Adds the blobs of a decision's input, and returns whether `source` has the input. The client reports missing blobs.
fn add_input(root: BlobHash, source: &BlobLookup<'_>, blobs: &mut Blobs) -> bool {
    let blobs = RefCell::new(blobs);
    let copy = |hash: BlobHash| {
        let bytes = source(hash)?;
        blobs.borrow_mut().insert(hash, bytes.clone());
        Some(bytes)
    };
    let Ok(values) = input_values(root, copy) else { return false };
    for value in values {
        // Decisions share their fleet and mask.
        let is_copied = blobs.borrow().contains_key(&value);
        if !is_copied {
            let _ = assemble(value, copy);
        }
    }
    true
}
