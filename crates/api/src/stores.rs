//! `GET /v1/store/members`: the stores that a server uses, and their members.

use serde::{Deserialize, Serialize};

/// The stores as the queried server last saw them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Stores {
    /// `tidegate/v1`.
    pub api_version: String,
    /// Absent until it has been observed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub store: Option<StoreLine>,
    /// Absent unless the global store is a separate one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub global_store: Option<StoreLine>,
}

/// One store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct StoreLine {
    /// Whether it accepts writes: `ok`, `failed` or `unknown`.
    pub state: String,
    /// The reason for a state other than `ok`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    /// Age of the observation, in milliseconds.
    pub age_ms: u64,
    /// The voting members, of which a majority is needed. The embedded store has none.
    pub members: Vec<StoreMemberLine>,
    /// Describes the members whose version is not supported.
    pub outdated: Vec<String>,
}

/// One member of a store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct StoreMemberLine {
    pub name: String,
    /// `HOST:PORT`, or empty.
    pub address: String,
    /// `provider/region`; absent unless the fleet's `ControlPlane` gives its location.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// `ok`, `failed` or `unknown`.
    pub state: String,
    /// The reason for a state other than `ok`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    /// Time since it failed, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failed_for_ms: Option<u64>,
}
