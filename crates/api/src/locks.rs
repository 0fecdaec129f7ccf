//! API types for the locks in the global store.

use serde::{Deserialize, Serialize};

/// `GET /v1/locks`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Locks {
    /// `tidegate/v1`.
    pub api_version: String,
    pub locks: Vec<LockLine>,
}

/// One lock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct LockLine {
    /// For example `database/payroll`.
    pub name: String,
    /// The server that took it last; absent if that server released it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// The fencing token, which increases whenever the lock is taken.
    pub token: u64,
    /// The sites that the owner has recorded as possibly holding the resource; absent if a restore has made that
    /// unknown. A database's primary is in its own record instead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub possible_holders: Option<Vec<String>>,
    /// The last move of the resource that the owner has recorded, in Unix milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_move_ms: Option<i64>,
    /// Why the owner's work cannot proceed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub blocked_by: Option<String>,
}
