//! `GET /v1/endpoints`: the endpoints of all services, a page at a time.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// One page of the selected endpoints: those that are down, then degraded, unknown and healthy ones.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Endpoints {
    /// `tidegate/v1`.
    pub api_version: String,
    /// Number of selected endpoints on all pages.
    pub total: usize,
    /// Number of endpoints of each health, among those that the filters other than `health` select.
    pub by_health: BTreeMap<String, usize>,
    pub endpoints: Vec<EndpointLine>,
}

/// One endpoint. `GET /v1/explain/endpoint/{name}` has its votes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct EndpointLine {
    pub name: String,
    pub service: String,
    /// `provider/region`.
    pub region: String,
    /// `HOST:PORT`; absent if it represents a workload's pods in one cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// `healthy`, `degraded`, `down` or `unknown`.
    pub health: String,
    /// Time in this state, in milliseconds; absent while it is `unknown`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub for_ms: Option<u64>,
    /// Whether the committed plan takes this endpoint out of routing. Its region may get no traffic either way.
    pub excluded: bool,
}
