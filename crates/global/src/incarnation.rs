//! The store's incarnation, which every restore raises.

use crate::GlobalStore;
use tidegate_domain::Incarnation;
use tidegate_store::record::INCARNATION;
use tidegate_store::{Compare, Condition, StoreError};

/// Reads the incarnation. Call this before other reads, so that a write based on them fails after a restore.
pub fn incarnation(store: &dyn GlobalStore) -> Result<Incarnation, StoreError> {
    Ok(store.get(INCARNATION)?.map_or(Incarnation(0), |row| decode(&row.value)))
}

pub(crate) fn decode(value: &[u8]) -> Incarnation {
    Incarnation(value.try_into().map_or(0, u64::from_be_bytes))
}

/// A compare that holds until the store is restored.
#[must_use]
pub fn incarnation_is(incarnation: Incarnation) -> Compare {
    let condition = match incarnation {
        Incarnation(0) => Condition::Absent,
        Incarnation(number) => Condition::Value(number.to_be_bytes().to_vec()),
    };
    Compare { key: INCARNATION.to_owned(), condition }
}
