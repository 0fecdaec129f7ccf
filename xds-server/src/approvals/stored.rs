//! Reads and writes requests in the store. Every function blocks.

use anyhow::{Result, ensure};
use tidegate_access::approvals::{Action, Request, Situation};
use tidegate_controller::keys;
use tidegate_domain::Wall;
use tidegate_store::{BlobHash, Condition, Op, Store, Txn, Urgency};

/// Maximum open requests. Closed ones are deleted when the next is stored.
pub(crate) const OPEN_MAX: usize = 32;

/// A request as it was read.
#[derive(Debug, Clone)]
pub(crate) struct StoredRequest {
    pub(crate) request: Request,
    /// The store revision that wrote it.
    modified: u64,
}

#[derive(Debug)]
pub(crate) enum Insertion {
    Stored,
    /// This open request asks for the same, so nothing was stored.
    Repeated(Box<Request>),
    /// [`OPEN_MAX`] is reached.
    Full,
}

fn key(request: &Request) -> String {
    format!("{}{}", keys::APPROVALS, request.id)
}

/// Returns the requests, oldest first. One that only a later release can read is left out.
pub(crate) fn list(store: &dyn Store) -> Result<Vec<StoredRequest>> {
    let (_, rows) = store.range(keys::APPROVALS)?;
    let mut all = Vec::new();
    for (_, row) in rows {
        if let Ok(request) = serde_json::from_slice(&row.value) {
            all.push(StoredRequest { request, modified: row.modified });
        }
    }
    all.sort_by_key(|stored| stored.request.at_ms);
    Ok(all)
}

/// The roots of the files that requests still need, which garbage collection must keep.
pub(crate) fn document_roots(store: &dyn Store, now: Wall) -> Result<Vec<BlobHash>> {
    let mut roots = Vec::new();
    for StoredRequest { request, .. } in list(store)? {
        if let Action::Rollout(rollout) = &request.action
            && now.0 < request.until_ms
        {
            roots.push(BlobHash(rollout.documents));
        }
    }
    Ok(roots)
}

/// Stores a request with the blobs of its files, which the caller has pinned. Pins protect them only from this
/// server's garbage collection, so `term` must still be current.
pub(crate) fn insert(
    store: &dyn Store,
    request: &Request,
    blobs: &[(BlobHash, Vec<u8>)],
    situation: &Situation,
    term: u64,
) -> Result<Insertion> {
    let all = list(store)?.into_iter().map(|stored| stored.request);
    let (open, closed): (Vec<Request>, Vec<Request>) = all.partition(|other| other.state(situation).is_open());
    if let Some(same) = open.iter().find(|other| other.is_repeated_by(request)) {
        return Ok(Insertion::Repeated(Box::new(same.clone())));
    }
    if open.len() >= OPEN_MAX {
        return Ok(Insertion::Full);
    }
    store.put_blobs(blobs, Urgency::Ordinary)?;
    let mut ops: Vec<Op> = closed.iter().take(OPEN_MAX).map(|other| Op::delete(key(other))).collect();
    ops.push(Op::put(key(request), serde_json::to_vec(request)?));
    let txn = Txn::of(ops).when(keys::TERM, Condition::Value(term.to_be_bytes().to_vec()));
    ensure!(store.txn(txn)?.succeeded, "another server has become the leader");
    Ok(Insertion::Stored)
}

/// Replaces a request. Returns `None` if it has changed since it was read.
pub(crate) fn replace(store: &dyn Store, old: &StoredRequest, request: Request) -> Result<Option<StoredRequest>> {
    let put = Op::put(key(&request), serde_json::to_vec(&request)?);
    let outcome = store.txn(if_unchanged(old, put))?;
    Ok(outcome.succeeded.then_some(StoredRequest { request, modified: outcome.revision }))
}

/// Deletes a request. Returns `false` if it has changed since it was read.
pub(crate) fn remove(store: &dyn Store, old: &StoredRequest) -> Result<bool> {
    let delete = Op::delete(key(&old.request));
    Ok(store.txn(if_unchanged(old, delete))?.succeeded)
}

fn if_unchanged(old: &StoredRequest, op: Op) -> Txn {
    Txn::of(vec![op]).when(key(&old.request), Condition::Modified(old.modified))
}
