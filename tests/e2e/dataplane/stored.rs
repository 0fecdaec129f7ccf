//! Gives a server a revision with faults, which it accepts only from its store.

use anyhow::Result;
use std::path::Path;
use std::sync::Arc;
use tidegate_controller::keys;
use tidegate_domain::Mono;
use tidegate_store::record::chunk;
use tidegate_store::{Clock, Embedded, Op, Options, Store, Txn, Urgency};

/// Creates a store in `store_dir` whose active revision is the one in `fleet_dir`.
pub(super) fn commit_files(fleet_dir: &Path, store_dir: &Path) -> Result<()> {
    let loaded = tidegate_config::load_dir(fleet_dir)?.with_stated_hops()?;
    let documents = chunk(&keys::encode_documents(&loaded.sources))?;
    std::fs::create_dir_all(store_dir)?;
    let clock: Clock = Arc::new(|| Mono(0));
    let store = Embedded::open(store_dir, Options::default(), clock)?;
    for (_, blob) in &documents.blobs {
        store.put_blob(blob, Urgency::Ordinary)?;
    }
    store.txn(Txn::of(vec![Op::put(keys::DOCUMENTS, documents.root.0.to_vec())]))?;
    Ok(())
}
