//! Pure conversions between the store's types and etcd's.

use etcd_client::{Compare, CompareOp, KeyValue, TxnOp};
use tidegate_store::record::Row;
use tidegate_store::{Condition, Op, StoreError};

/// The key layout under a store's prefix.
#[derive(Debug, Clone)]
pub(crate) struct Keys {
    prefix: String,
}
impl Keys {
    pub(crate) fn new(prefix: &str) -> Self {
        Self { prefix: prefix.to_owned() }
    }
    pub(crate) fn key(&self, key: &str) -> String {
        format!("{}/k/{key}", self.prefix)
    }
    pub(crate) fn blob(&self, hash: impl std::fmt::Display) -> String {
        format!("{}/b/{hash}", self.prefix)
    }
    pub(crate) fn format(&self) -> String {
        format!("{}/format", self.prefix)
    }
    pub(crate) fn fence(&self) -> String {
        format!("{}/fence", self.prefix)
    }
    /// Strips the prefix from an etcd key.
    pub(crate) fn strip_prefix(&self, key: &[u8]) -> Result<String, StoreError> {
        let stripped = key.strip_prefix(self.key("").as_bytes()).and_then(|rest| std::str::from_utf8(rest).ok());
        stripped.map(str::to_owned).ok_or_else(|| StoreError::Corrupt {
            file: format!("etcd under {}", self.prefix),
            what: format!("the key {}", String::from_utf8_lossy(key)),
            hint: "Tidegate did not write it: delete it",
        })
    }
    pub(crate) fn compare(&self, key: &str, condition: &Condition) -> Compare {
        let key = self.key(key);
        match condition {
            Condition::Absent => Compare::version(key, CompareOp::Equal, 0),
            Condition::Present => Compare::version(key, CompareOp::Greater, 0),
            // etcd treats an absent key as modified at revision 0, but this condition must fail for an absent key.
            Condition::Modified(0) => Compare::mod_revision(key, CompareOp::Equal, i64::MAX),
            Condition::Modified(revision) => Compare::mod_revision(key, CompareOp::Equal, signed(*revision)),
            Condition::Value(value) => Compare::value(key, CompareOp::Equal, value.clone()),
        }
    }
    pub(crate) fn op(&self, op: Op) -> TxnOp {
        match op {
            Op::Put { key, value } => TxnOp::put(self.key(&key), value, None),
            Op::Delete { key } => TxnOp::delete(self.key(&key), None),
        }
    }
}

/// etcd's revisions are positive `i64`s. A larger number maps to one that matches nothing.
pub(crate) fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}
pub(crate) fn unsigned(number: i64) -> u64 {
    u64::try_from(number).unwrap_or(0)
}

pub(crate) fn row(found: &KeyValue) -> Row {
    Row {
        value: found.value().to_vec(),
        created: unsigned(found.create_revision()),
        modified: unsigned(found.mod_revision()),
        version: unsigned(found.version()),
        lease: None,
    }
}

/// The first key after all that begin with `prefix`.
pub(crate) fn end_of(prefix: &str) -> Vec<u8> {
    let mut end = prefix.as_bytes().to_vec();
    // UTF-8 has no byte 0xff, so the last byte can always be incremented.
    if let Some(last) = end.last_mut() {
        *last += 1;
    }
    end
}
