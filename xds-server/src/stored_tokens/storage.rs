//! Reads and changes the tokens in the global store, and the list of the servers that cache them. Every function blocks.

use super::survey::ServerAddress;
use crate::runtime::random_id;
use std::collections::BTreeMap;
use tidegate_access::stored_tokens::{Change, StoredToken, Table};
use tidegate_api::{ApiError, Code};
use tidegate_global::access_tokens::{SERVERS, TOKENS, VERSION};
use tidegate_global::{GlobalStore, incarnation, incarnation_is};
use tidegate_store::{Condition, Op, StoreError, Txn, WriteEffect};

/// A change is decided again this often if other changes come between its read and its write.
const ATTEMPTS: usize = 5;

/// A stored change, and the table that it was decided on.
#[derive(Debug)]
pub(crate) struct Committed {
    pub(crate) before: Table,
    pub(crate) change: Change,
}

pub(super) fn version(store: &dyn GlobalStore) -> Result<Option<Vec<u8>>, StoreError> {
    Ok(store.get(VERSION)?.map(|row| row.value))
}

/// The version is read before the tokens. If a change comes between, the table therefore counts as out of date.
pub(super) fn read(store: &dyn GlobalStore) -> Result<Table, StoreError> {
    let incarnation = incarnation(store)?;
    let version = version(store)?;
    let mut by_hash = BTreeMap::new();
    for (key, row) in store.range(TOKENS)? {
        match serde_json::from_slice::<StoredToken>(&row.value) {
            Ok(token) => {
                by_hash.insert(token.hash.clone(), token);
            }
            Err(error) => tracing::warn!(key, "a stored token cannot be read, and is not accepted: {error}"),
        }
    }
    Ok(Table { version, incarnation, by_hash })
}

/// Stores the change that `decide` makes to the present tokens, as a whole or not at all.
pub(super) fn commit(
    store: &dyn GlobalStore,
    decide: impl Fn(&Table) -> Result<Change, Box<ApiError>>,
) -> Result<Committed, Box<ApiError>> {
    for _ in 0..ATTEMPTS {
        let before = read(store).map_err(|error| refusal(&error))?;
        let change = decide(&before)?;
        if change.written.is_empty() && change.forgotten_servers.is_empty() {
            return Ok(Committed { before, change });
        }
        let internal = |error: anyhow::Error| ApiError::new(Code::Internal, error.to_string(), "check the server log");
        let next_version = random_id().map_err(internal)?;
        let txn = transaction(&before, &change, &next_version).map_err(internal)?;
        let is_stored = match store.txn(txn) {
            Ok(outcome) => outcome.succeeded,
            Err(error) if error.changed() == WriteEffect::Perhaps => {
                settle(store, &before, &next_version, &error)?;
                true
            }
            Err(error) => return Err(refusal(&error)),
        };
        if is_stored {
            return Ok(Committed { before, change });
        }
    }
    let why = "other requests kept changing the tokens at the same time";
    Err(Box::new(ApiError::new(Code::TokenRefused, why, "try again").retryable()))
}

fn transaction(before: &Table, change: &Change, next_version: &str) -> anyhow::Result<Txn> {
    let mut ops = vec![Op::put(VERSION, next_version)];
    for token in &change.written {
        ops.push(Op::put(format!("{TOKENS}{}", token.id), serde_json::to_vec(token)?));
    }
    ops.extend(change.pruned.iter().map(|id| Op::delete(format!("{TOKENS}{id}"))));
    ops.extend(change.forgotten_servers.iter().map(|server| Op::delete(format!("{SERVERS}{server}"))));
    let is_unchanged = before.version.clone().map_or(Condition::Absent, Condition::Value);
    let mut txn = Txn::of(ops).when(VERSION, is_unchanged);
    txn.compares.push(incarnation_is(before.incarnation));
    // A full disk must not keep a leaked token valid.
    let is_revocation = change.written.iter().all(|token| token.revoked_ms.is_some());
    Ok(if is_revocation { txn.urgent() } else { txn })
}

/// Succeeds if a write that failed with `error` has taken effect after all.
fn settle(store: &dyn GlobalStore, before: &Table, next: &str, error: &StoreError) -> Result<(), Box<ApiError>> {
    match version(store) {
        Ok(found) if found.as_deref() == Some(next.as_bytes()) => Ok(()),
        Ok(found) if found == before.version => Err(refusal(error)),
        Ok(_) | Err(_) => {
            let why = format!("the change may or may not be stored: {error}");
            let remedy = "look at `tidegate token list`; a revocation can safely be repeated";
            Err(Box::new(ApiError { state_changed: true, ..ApiError::new(Code::StoreUnavailable, why, remedy) }))
        }
    }
}

/// The error for a request that changed nothing.
fn refusal(error: &StoreError) -> Box<ApiError> {
    let code = if matches!(error, StoreError::Full { .. }) { Code::StoreFull } else { Code::StoreUnavailable };
    let why = format!("no token was changed: {error}");
    Box::new(ApiError::new(code, why, "try again when the store works, or through another server").retryable())
}

/// Lists `server` among those that cache tokens.
pub(super) fn register(store: &dyn GlobalStore, server: &str, url: &str) -> Result<(), StoreError> {
    let key = format!("{SERVERS}{server}");
    let is_listed = store.get(&key)?.is_some_and(|row| row.value == url.as_bytes());
    if !is_listed {
        store.txn(Txn::of(vec![Op::put(key, url)]).urgent())?;
    }
    Ok(())
}

/// Removes `server` from that list, unless its successor at another address has replaced the row.
pub(super) fn unregister(store: &dyn GlobalStore, server: &str, url: &str) -> Result<(), StoreError> {
    let key = format!("{SERVERS}{server}");
    let is_own = Condition::Value(url.as_bytes().to_vec());
    store.txn(Txn::of(vec![Op::delete(key.as_str())]).when(key, is_own))?;
    Ok(())
}

/// The servers that may have tokens in their cache.
pub(super) fn registered(store: &dyn GlobalStore) -> Result<Vec<ServerAddress>, StoreError> {
    let mut servers = Vec::new();
    for (key, row) in store.range(SERVERS)? {
        let name = key.strip_prefix(SERVERS).map(str::to_owned);
        servers.push(ServerAddress { name, url: String::from_utf8_lossy(&row.value).into_owned() });
    }
    Ok(servers)
}
