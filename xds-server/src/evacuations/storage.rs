//! Stores the evacuations, the ledger and the known proxies. Only the leader writes them.
//!
//! An evacuation is cut into at most [`CHUNKS`] values. Items beyond that are left out, the least urgent first, and the
//! next leader observes them again. The result is always that of all items.

use super::holder::Identity;
use super::record::Record;
use crate::runtime::EvacuationsById;
use aws_lc_rs::digest::{SHA256, digest};
use std::collections::BTreeMap;
use std::sync::Arc;
use tidegate_api::evacuations::RESIDENCY;
use tidegate_api::tokens::hex;
use tidegate_controller::keys;
use tidegate_store::{Condition, Op, Store, StoreError, Txn, VALUE_MAX};

const CHUNKS: usize = 4;

#[derive(Debug, Default)]
pub(super) struct Stored {
    pub(super) records: BTreeMap<String, Record>,
    pub(super) holders: Vec<Identity>,
    pub(super) proxies: Vec<u8>,
}

pub(super) fn short_hash(text: &str) -> String {
    hex(&digest(&SHA256, text.as_bytes()).as_ref()[..16])
}

fn read_records(store: &dyn Store) -> Result<BTreeMap<String, Record>, StoreError> {
    let mut joined: BTreeMap<String, Vec<u8>> = BTreeMap::new();
    for (key, row) in store.range(keys::EVACUATION)?.1 {
        if let Some((id, _chunk)) = key[keys::EVACUATION.len()..].split_once('/') {
            joined.entry(id.to_owned()).or_default().extend(row.value);
        }
    }
    Ok(joined.into_iter().filter_map(|(id, bytes)| Some((id.clone(), decode(&id, &bytes)?))).collect())
}

/// A damaged row must not keep the others from being read.
fn decode<T: serde::de::DeserializeOwned>(name: &str, bytes: &[u8]) -> Option<T> {
    serde_json::from_slice(bytes).inspect_err(|error| tracing::error!("cannot read {name}: {error}")).ok()
}

pub(super) fn read(store: &dyn Store) -> Result<Stored, StoreError> {
    let (_, rows) = store.range(keys::HOLDER)?;
    Ok(Stored {
        records: read_records(store)?,
        holders: rows.iter().filter_map(|(key, row)| decode(key, &row.value)).collect(),
        proxies: store.get(keys::UNCONFIRMED_NARROWINGS)?.map(|row| row.value).unwrap_or_default(),
    })
}

/// The evacuations of drains, for a follower.
pub(crate) fn read_drains(store: &dyn Store) -> Result<EvacuationsById, StoreError> {
    let drains = read_records(store)?.into_iter().filter(|(id, _)| id != RESIDENCY);
    Ok(drains.map(|(id, record)| (id, Arc::new(record.evacuation))).collect())
}

/// The operations that store a record, or delete it.
pub(super) fn record_ops(id: &str, record: Option<&Record>) -> Vec<Op> {
    let bytes = record.cloned().map(encode_what_fits).unwrap_or_default();
    let mut chunks = bytes.chunks(VALUE_MAX);
    let op = |index: usize| {
        let key = format!("{}{id}/{index}", keys::EVACUATION);
        match chunks.next() {
            Some(chunk) => Op::put(key, chunk),
            None => Op::delete(key),
        }
    };
    (0..CHUNKS).map(op).collect()
}

fn encode_what_fits(mut record: Record) -> Vec<u8> {
    loop {
        let bytes = serde_json::to_vec(&record).unwrap_or_default();
        let items = &mut record.evacuation.items;
        if bytes.len() <= CHUNKS * VALUE_MAX || items.is_empty() {
            return bytes;
        }
        items.truncate(items.len() * 3 / 4);
    }
}

/// An ID can be longer than a key.
pub(super) fn holder_op(id: &str, holder: Option<&Identity>) -> Op {
    let key = format!("{}{}", keys::HOLDER, short_hash(id));
    match holder {
        Some(holder) => Op::put(key, serde_json::to_vec(holder).unwrap_or_default()),
        None => Op::delete(key),
    }
}

/// Writes each batch in one transaction, unless `term` has ended. A narrowing may use a full store's reserve, and so
/// may its record.
pub(crate) fn write(store: &dyn Store, batches: Vec<Vec<Op>>, term: u64) -> Result<(), StoreError> {
    for ops in batches {
        let txn = Txn::of(ops).when(keys::TERM, Condition::Value(term.to_be_bytes().to_vec())).urgent();
        if !store.txn(txn)?.succeeded {
            return Err(StoreError::Invalid { what: format!("an evacuation from term {term}, which has ended") });
        }
    }
    Ok(())
}
