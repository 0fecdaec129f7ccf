//! Retention's rows in the store: the cut, the sealed segments, and how far each server has archived.
//!
//! Values are text that begins with the format number, 1.

use anyhow::{Context, Result, ensure};
use tidegate_controller::keys;
use tidegate_domain::Wall;
use tidegate_store::archive::{Position, Span};
use tidegate_store::{Compare, Condition, Op, Row, Store, Txn, Urgency};

/// A segment whose extent is final. It is listed in the store until it is pruned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Sealed {
    pub(super) span: Span,
    /// Size of its rows and blobs. A blob that several segments share counts in each.
    pub(super) bytes: u64,
    /// Time of its newest entry.
    pub(super) newest: Wall,
}

impl Sealed {
    pub(super) fn key(&self) -> String {
        format!("{}{:016x}", keys::SEGMENT, self.span.last.link.sequence)
    }

    pub(super) fn encode(&self) -> String {
        format!("1 {} {} {}", self.span.file_name(), self.bytes, self.newest.0)
    }

    fn decode(text: &str) -> Option<Self> {
        let ["1", name, bytes, newest] = text.split(' ').collect::<Vec<_>>()[..] else { return None };
        Some(Self { span: Span::from_file_name(name)?, bytes: bytes.parse().ok()?, newest: Wall(newest.parse().ok()?) })
    }
}

pub(super) fn encode_position(position: Position) -> String {
    format!("1 {position}")
}

fn decode_position(text: &str) -> Option<Position> {
    Position::parse(text.strip_prefix("1 ")?)
}

fn decoded<T>(key: &str, row: &Row, decode: fn(&str) -> Option<T>) -> Result<T> {
    let value = std::str::from_utf8(&row.value).ok().and_then(decode);
    value.with_context(|| format!("`{key}` in the store is damaged, or was written by a newer version"))
}

pub(super) fn get<T>(store: &dyn Store, key: &str, decode: fn(&str) -> Option<T>) -> Result<Option<T>> {
    store.get(key)?.map(|row| decoded(key, &row, decode)).transpose()
}

/// The last pruned position. History up to here is in the archive.
pub(crate) fn cut(store: &dyn Store) -> Result<Position> {
    Ok(get(store, keys::CUT, decode_position)?.unwrap_or_default())
}

/// The sealed segments after the cut, oldest first.
pub(super) fn sealed(store: &dyn Store) -> Result<Vec<Sealed>> {
    store.range(keys::SEGMENT)?.1.iter().map(|(key, row)| decoded(key, row, Sealed::decode)).collect()
}

pub(super) fn archived_key(server: &str) -> String {
    format!("{}{server}", keys::ARCHIVED)
}

/// The position up to which `server` has every sealed segment in its archive.
pub(super) fn archived_by(store: &dyn Store, server: &str) -> Result<Position> {
    Ok(get(store, &archived_key(server), decode_position)?.unwrap_or_default())
}

/// The names that follow `prefix` in the store's keys.
pub(super) fn names(store: &dyn Store, prefix: &str) -> Result<Vec<String>> {
    Ok(store.range(prefix)?.1.into_iter().map(|(key, _)| key[prefix.len()..].to_owned()).collect())
}

/// Holds while `term` is current, and so fences a former leader.
pub(super) fn in_term(term: u64) -> Compare {
    Compare { key: keys::TERM.to_owned(), condition: Condition::Value(term.to_be_bytes().to_vec()) }
}

/// Commits `ops` if the compares hold. These small writes may use the reserve, because they lead to freeing space.
pub(super) fn commit(store: &dyn Store, compares: Vec<Compare>, ops: Vec<Op>) -> Result<()> {
    let outcome = store.txn(Txn { compares, ops, urgency: Urgency::Safety })?;
    ensure!(outcome.succeeded, "another server became the leader");
    Ok(())
}
