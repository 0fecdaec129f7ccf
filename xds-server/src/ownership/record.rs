//! The record that names a store's owner.

use super::marks::Marks;
use crate::runtime::{clock, random_id};
use anyhow::Result;
use serde::{Deserialize, Serialize};
use tidegate_global::GlobalStore;
use tidegate_store::{Condition, Op, StoreError, Txn};

/// Stored as JSON. Other versions read it, so only add fields.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Owner {
    /// Random. Only an adoption changes it.
    pub(super) id: String,
    /// When the store was first claimed, in Unix milliseconds.
    pub(super) since_ms: i64,
    pub(super) marks: Marks,
    /// An adoption that no leader has written to the audit log yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) adoption: Option<Adoption>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Adoption {
    /// The server that was started with `--adopt-store`.
    pub(super) server: String,
    pub(super) former_id: String,
}

impl Owner {
    pub(super) fn new(marks: Marks) -> Result<Self> {
        Ok(Self { id: random_id()?, since_ms: clock::wall().0, marks, adoption: None })
    }

    /// The owner after `server`, which has these marks, has adopted the store.
    pub(super) fn adopted_by(&self, server: &str, marks: Marks) -> Result<Self> {
        let adoption = Some(Adoption { server: server.to_owned(), former_id: self.id.clone() });
        Ok(Self { id: random_id()?, since_ms: self.since_ms, marks, adoption })
    }
}

/// One read of the record.
#[derive(Debug)]
pub(super) struct StoredOwner {
    key: &'static str,
    /// `None` if the record is absent or damaged. A damaged one must not lock every server out.
    pub(super) owner: Option<Owner>,
    unchanged: Condition,
}

impl StoredOwner {
    pub(super) fn read(store: &dyn GlobalStore, key: &'static str) -> Result<Self, StoreError> {
        let row = store.get(key)?;
        let owner = row.as_ref().and_then(|row| serde_json::from_slice(&row.value).ok());
        let unchanged = row.map_or(Condition::Absent, |row| Condition::Modified(row.modified));
        Ok(Self { key, owner, unchanged })
    }

    /// Writes `owner`, unless it is stored already. Returns false if the record has changed since it was read.
    pub(super) fn replace(&self, store: &dyn GlobalStore, owner: &Owner) -> Result<bool> {
        if self.owner.as_ref() == Some(owner) {
            return Ok(true);
        }
        let txn = Txn::of(vec![Op::put(self.key, serde_json::to_vec(owner)?)]);
        Ok(store.txn(txn.when(self.key, self.unchanged.clone()))?.succeeded)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encoding_is_stable() {
        let text = r#"{"id":"b","since_ms":7,"marks":{"keys":["k"],"cas":["c"],"revisions":["r"]},"adoption":{"server":"s","former_id":"a"}}"#;
        let owner: Owner = serde_json::from_str(text).unwrap();
        assert_eq!(serde_json::to_string(&owner).unwrap(), text);
    }
}
