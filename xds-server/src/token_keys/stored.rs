//! The last good key set of each source, in the store. A row holds a time in decimal, a line feed and the set.

use super::fetch::Source;
use aws_lc_rs::digest::{SHA256, digest};
use std::collections::BTreeSet;
use tidegate_api::tokens::hex;
use tidegate_controller::keys;
use tidegate_domain::Wall;
use tidegate_identity::jwks::KeySet;
use tidegate_store::{Condition, Op, Store, StoreError, Txn};

/// A key set that an issuer served. Of two records, the greater replaces the other.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct KeyRecord {
    /// When the first fetch that returned this set began.
    pub(super) first_seen: Wall,
    /// The output of [`KeySet::to_json`].
    pub(super) json: String,
}

impl KeyRecord {
    fn encode(&self) -> Vec<u8> {
        format!("{}\n{}", self.first_seen.0, self.json).into_bytes()
    }

    /// The set is validated again, because Envoy would reject the keys of all services for one that is damaged.
    fn decode(bytes: &[u8]) -> Option<Self> {
        let (time, json) = std::str::from_utf8(bytes).ok()?.split_once('\n')?;
        KeySet::parse(json).ok()?;
        Some(Self { first_seen: Wall(time.parse().ok()?), json: json.to_owned() })
    }
}

/// A hash, because a URL may be longer than a key of the store.
fn key_of(source: &Source) -> String {
    let Source { issuer, jwks_uri, ca_file } = source;
    let identity = serde_json::json!([issuer, jwks_uri, ca_file]).to_string();
    format!("{}{}", keys::TOKEN_KEYS, hex(digest(&SHA256, identity.as_bytes()).as_ref()))
}

/// Stores `own` if it is newer than the stored record, and returns the newer of the two. Blocks.
///
/// Fails only if the store cannot be read. After a failed write the row still differs, so the next call writes again.
pub(super) fn exchange(
    store: &dyn Store,
    source: &Source,
    own: Option<KeyRecord>,
) -> Result<Option<KeyRecord>, StoreError> {
    let key = key_of(source);
    let row = store.get(&key)?;
    let stored = row.as_ref().and_then(|row| KeyRecord::decode(&row.value));
    if let Some(record) = &own
        && own > stored
    {
        // Another server may have stored a newer record since the read.
        let unchanged = row.map_or(Condition::Absent, |row| Condition::Modified(row.modified));
        let txn = Txn::of(vec![Op::put(key.as_str(), record.encode())]).when(key.as_str(), unchanged);
        if let Err(error) = store.txn(txn) {
            tracing::debug!(issuer = source.issuer, "cannot store the issuer's keys: {error}");
        }
    }
    Ok(own.max(stored))
}

/// Deletes the records of all other sources. Blocks.
pub(super) fn retain(store: &dyn Store, sources: &[Source]) -> Result<(), StoreError> {
    let wanted: BTreeSet<String> = sources.iter().map(key_of).collect();
    let (_, rows) = store.range(keys::TOKEN_KEYS)?;
    for (key, _) in rows {
        if !wanted.contains(&key) {
            store.txn(Txn::of(vec![Op::delete(key)]))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use tidegate_store::Memory;

    fn source(issuer: &str) -> Source {
        Source { issuer: issuer.to_owned(), jwks_uri: None, ca_file: None }
    }

    fn record(first_seen: i64, key_id: &str) -> Option<KeyRecord> {
        let x = "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo";
        let set = json!({ "keys": [{ "kty": "OKP", "crv": "Ed25519", "kid": key_id, "x": x }] });
        Some(KeyRecord { first_seen: Wall(first_seen), json: set.to_string() })
    }

    #[test]
    fn newer_record_reaches_other_servers_and_an_older_one_never_replaces_it() {
        let store = Memory::new(8);
        let source = source("https://id.test");
        let offer = |own| exchange(&store, &source, own).unwrap();
        assert_eq!(offer(None), None);
        assert_eq!(offer(record(1, "old")), record(1, "old"));
        assert_eq!(offer(record(2, "new")), record(2, "new"));
        assert_eq!(offer(record(1, "old")), record(2, "new"), "a stale server learns the new set");
        assert_eq!(offer(None), record(2, "new"), "so does one that cannot fetch");
    }

    #[test]
    fn damaged_row_counts_as_absent_and_is_replaced() {
        let store = Memory::new(8);
        let source = source("https://id.test");
        store.txn(Txn::of(vec![Op::put(key_of(&source), "9\n{}")])).unwrap();
        assert_eq!(exchange(&store, &source, None).unwrap(), None);
        exchange(&store, &source, record(1, "a")).unwrap();
        assert_eq!(exchange(&store, &source, None).unwrap(), record(1, "a"));
    }

    #[test]
    fn records_of_unused_sources_are_deleted() {
        let store = Memory::new(8);
        let sources = [source("https://used.test"), source("https://unused.test")];
        for source in &sources {
            exchange(&store, source, record(1, "a")).unwrap();
        }
        retain(&store, &sources[..1]).unwrap();
        assert_eq!(exchange(&store, &sources[0], None).unwrap(), record(1, "a"));
        assert_eq!(exchange(&store, &sources[1], None).unwrap(), None);
    }
}
