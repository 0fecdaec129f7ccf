//! Cells, their quotas, and emergency denies.

use serde::{Deserialize, Serialize};

/// `GET /v1/cells`: all cells as the answering server sees them. The lists are empty for a fleet without cells.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Cells {
    /// `tidegate/v1`.
    pub api_version: String,
    /// The cell of the answering server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub here: Option<String>,
    pub cells: Vec<CellLine>,
    /// The revision of the configuration that this cell runs.
    pub revision: String,
    /// Which cells have confirmed that revision.
    pub enforcement: Enforcement,
    pub quotas: Vec<QuotaLine>,
    pub denies: Vec<DenyLine>,
    /// The actions that this cell cannot take now, each with the cause.
    pub limitations: Vec<String>,
    /// The active alarms about cells.
    pub problems: Vec<String>,
}

/// One cell.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct CellLine {
    pub name: String,
    /// `active`, `silent`, `joining`, `evicted`, `removed` or `not started`.
    pub state: String,
    /// Its leader when it last reported; empty if unknown.
    pub leader: String,
    /// The time since it was last heard, directly or through another cell; absent if this server never heard it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_seen_ms: Option<u64>,
    /// The revision that it last reported running; empty if unknown.
    pub revision: String,
    /// Whether it last reported the same drains, pauses and denies as this cell has.
    pub in_sync: bool,
    pub client_groups: Vec<String>,
    pub regions: Vec<String>,
}

/// How far a committed change is in force. It is enforced once every cell that is not evicted has confirmed it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Enforcement {
    pub enforced: bool,
    /// The cells whose edges have acknowledged it.
    pub confirmed: Vec<String>,
    /// The cells that have not confirmed it.
    pub waiting_for: Vec<String>,
    /// Edges that recently disconnected without acknowledging, as `CELL/EDGE`. They keep their old routes if they run.
    pub missing_edges: Vec<String>,
    /// For example `committed; confirmed by 2 of 3 cells; aws silent for 40 s`, or `enforced in all 3 cells`.
    pub summary: String,
}

/// One cell's share of one region. Loads are in thousandths of a request per second.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct QuotaLine {
    pub region: String,
    /// The cell that grants the region's capacity.
    pub owner: String,
    /// The cell that holds this quota.
    pub cell: String,
    pub quota_milli_rps: u64,
    /// The load that the holder plans to send there, rounded up.
    pub used_milli_rps: u64,
    /// The region's capacity at its safe utilisation.
    pub limit_milli_rps: u64,
    /// How far all quotas of the region together exceed that limit, because of a loan. The same in each of its lines.
    pub lent_milli_rps: u64,
}

/// One emergency deny.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct DenyLine {
    pub id: String,
    /// ISO 3166 code.
    pub country: String,
    /// The service or class that it covers; absent if it covers all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scope: Option<String>,
    pub by: String,
    pub reason: String,
    /// Unix milliseconds.
    pub at_ms: i64,
    pub enforcement: Enforcement,
}

/// `POST /v1/denies`: forbid a country at once. Needs the role `operator`, and no other cell or store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct DenyRequest {
    /// ISO 3166 code.
    pub country: String,
    /// A service (`payroll`) or a class (`payroll/eu`). By default, every class.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scope: Option<String>,
    #[serde(default)]
    pub dry_run: bool,
    pub reason: String,
}

/// The answer to a [`DenyRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct DenyAnswer {
    /// `tidegate/v1`.
    pub api_version: String,
    /// The deny, new or already active; absent in a preview of a new one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deny: Option<DenyLine>,
    pub changed: bool,
    /// Its effects, such as the classes that have no permitted region left.
    pub messages: Vec<String>,
}

/// `POST /v1/denies/{id}/lift` and `POST /v1/cells/{name}/evict`. Both need the role `admin` and the global store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct ReasonRequest {
    pub reason: String,
}
